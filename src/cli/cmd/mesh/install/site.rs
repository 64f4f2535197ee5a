//! Reads what a cluster has, and which objects the chart would give it.

use quorate_kubernetes::network::entrance::Entrance;
use serde_json::{Value, json};

use super::charts;
use crate::cmd::mesh::cluster::{Cluster, items, parsed, text};
use crate::failure::{Exit, Failure};

const GATEWAY_API: &str = "gateway.networking.k8s.io";

/// One cluster of the mesh.
#[derive(Debug, Default)]
pub(super) struct Site {
    pub(super) cluster: Cluster,
    /// The name that the command line gives it.
    pub(super) given_name: Option<String>,
    /// The values of its release; none if it is new.
    pub(super) installed: Option<Value>,
    /// The version of quorate in that release.
    pub(super) version: Option<String>,
    /// What `helm list` prints for its namespace.
    pub(super) releases: Value,
    pub(super) kubernetes: String,
    pub(super) nodes: Value,
    /// The API groups that it serves, which tell of its platform.
    pub(super) groups: Value,
    /// The NetworkPolicies in the namespace of the agents.
    pub(super) policies: Value,
    /// Its gateways of the Gateway API, and the versions of `TLSRoute` that it serves, the best first.
    pub(super) gateways: Value,
    pub(super) route_versions: Vec<String>,
    /// What its agent has published: roots and identity.
    pub(super) bundle: Value,
    /// The values that it gets.
    pub(super) values: Value,
    /// What the chart renders from them.
    pub(super) objects: Vec<Value>,
    /// Where the agents of other clusters reach it; empty while that is not known.
    pub(super) endpoints: Vec<String>,
    /// Whether its release still has the values from before this command. Then its endpoints may not serve yet.
    pub(super) awaits_upgrade: bool,
    /// Whether other sites know it under an earlier address. Machines do so until they join again, after this command.
    pub(super) has_moved: bool,
}

impl Site {
    /// Reads the cluster of `[NAME=]CONTEXT`.
    pub(super) async fn read(place: &Cluster, argument: &str) -> Result<Self, Failure> {
        let (given_name, context) = argument
            .split_once('=')
            .map_or((None, argument), |(name, context)| (Some(name.to_owned()), context));
        let cluster = Cluster { context: context.to_owned(), ..place.clone() };
        let server = cluster.kubectl(&["get", "--raw=/version"], "").await;
        let server = parsed(
            &server.map_err(|failure| failure.hint("`kubectl config get-contexts` lists the contexts"))?,
        )?;
        let releases = parsed(
            &cluster.helm(&["list", "--deployed", "--failed", "--pending", "--output=json"], "").await?,
        )?;
        let version = items(&releases)
            .find(|release| release["name"] == *cluster.release)
            .map(|release| text(&release["app_version"]).to_owned());
        let installed = match version {
            Some(_) => {
                Some(parsed(&cluster.helm(&["get", "values", &cluster.release, "--output=json"], "").await?)?)
            }
            None => None,
        };
        let nodes = cluster.list_if_permitted("", "nodes").await?.unwrap_or_default();
        let groups = parsed(&cluster.kubectl(&["get", "--raw=/apis"], "").await?)?["groups"].take();
        // A user who may not read them has to know about them.
        let policies = cluster.get(&["networkpolicies"]).await.unwrap_or_default()["items"].take();
        let bundle = Self::read_bundle(&cluster).await?;
        let kubernetes = text(&server["gitVersion"]).to_owned();
        let mut site = Self {
            cluster,
            given_name,
            installed,
            version,
            releases,
            kubernetes,
            nodes,
            groups,
            policies,
            bundle,
            ..Self::default()
        };
        site.read_gateways().await?;
        Ok(site)
    }

    /// What the agent of a cluster has published.
    pub(super) async fn read_bundle(cluster: &Cluster) -> Result<Value, Failure> {
        Ok(cluster.get(&["configmaps", "--selector=quorate.dev/kind=bundle"]).await?["items"][0]["data"]
            .clone())
    }

    async fn read_gateways(&mut self) -> Result<(), Failure> {
        let group =
            items(&self.groups).find(|group| group["name"] == GATEWAY_API).cloned().unwrap_or_default();
        for version in ["v1", "v1alpha3", "v1alpha2"] {
            if items(&group["versions"]).any(|served| served["version"] == version) {
                let kinds = self
                    .cluster
                    .kubectl(&["get", &format!("--raw=/apis/{GATEWAY_API}/{version}")], "")
                    .await?;
                let has_routes = items(&parsed(&kinds)?["resources"]).any(|kind| kind["name"] == "tlsroutes");
                self.route_versions.extend(has_routes.then(|| version.to_owned()));
            }
        }
        if !self.route_versions.is_empty() {
            self.gateways =
                self.cluster.list_if_permitted(GATEWAY_API, "gateways").await?.unwrap_or_default();
        }
        Ok(())
    }

    /// Whether it serves an API group.
    pub(super) fn serves(&self, group: &str) -> bool {
        items(&self.groups).any(|served| served["name"] == group)
    }

    /// The rendered configuration of its agents.
    pub(super) fn config(&self) -> Value {
        let parse = |object: &Value| serde_saphyr::from_str(object["data"]["quorate.yaml"].as_str()?).ok();
        self.objects.iter().find_map(parse).unwrap_or_default()
    }

    /// Its name in the mesh, once it has values.
    pub(super) fn name(&self) -> &str {
        text(&self.installed.as_ref().unwrap_or(&self.values)["cluster"]["name"])
    }

    /// The name under which its agent has published roots, and those roots.
    pub(super) fn roots(&self) -> Option<(&str, Value)> {
        let mut files = self.bundle.as_object()?.iter();
        files.find_map(|(file, roots)| {
            Some((file.strip_suffix(".json")?, serde_json::from_str(text(roots)).ok()?))
        })
    }

    /// Renders the chart, which also validates the values.
    pub(super) async fn render(&mut self) -> Result<(), Failure> {
        let Self { cluster, kubernetes, values, .. } = self;
        let args = [
            "template",
            &cluster.release,
            &cluster.chart(charts::AGENTS),
            "--kube-version",
            kubernetes,
            "--values=-",
        ];
        let objects = serde_saphyr::from_multiple(&cluster.helm(&args, &values.to_string()).await?);
        self.objects = objects.map_err(|error| Failure::message(Exit::Bug, error.to_string()))?;
        Ok(())
    }

    /// A rendered object; null if there is none.
    pub(super) fn object(&self, kind: &str, component: &str) -> &Value {
        let found = |object: &&Value| {
            object["kind"] == kind && object["metadata"]["labels"]["app.kubernetes.io/component"] == component
        };
        self.objects.iter().find(found).unwrap_or(&Value::Null)
    }

    /// The name of the agents' objects.
    pub(super) fn agents(&self) -> &str {
        text(&self.object("StatefulSet", "agent")["metadata"]["name"])
    }

    /// The `parentRef` of its routes; null without a gateway of the Gateway API.
    pub(super) fn parent(&self) -> &Value {
        &self.object("TLSRoute", "gateway")["spec"]["parentRefs"][0]
    }

    pub(super) fn has_gateway(&self) -> bool {
        !self.parent().is_null() || !self.object("Service", "gateway").is_null()
    }

    /// The Service at which other clusters enter; null with a gateway of the Gateway API.
    pub(super) fn service(&self) -> &Value {
        self.object("Service", if self.has_gateway() { "gateway" } else { "mesh" })
    }

    /// Where other clusters reach it now.
    pub(super) async fn read_endpoints(&self) -> Result<Vec<String>, Failure> {
        let parent = self.parent();
        let entrance = if parent.is_null() {
            let service = self.cluster.get(&["service", text(&self.service()["metadata"]["name"])]).await?;
            Entrance::of_service(if service.is_null() { self.service() } else { &service }, &self.nodes)
        } else {
            let named = |gateway: &&Value| {
                ["namespace", "name"].iter().all(|field| gateway["metadata"][field] == parent[field])
            };
            items(&self.gateways)
                .find(named)
                .and_then(|gateway| Entrance::of_listener(gateway, text(&parent["sectionName"])))
        };
        let address = self.values["mesh"]["exposure"]["address"]
            .as_str()
            .filter(|host| !host.is_empty() && self.has_gateway());
        Ok(entrance.map_or_default(|entrance| entrance.at(address).endpoints()))
    }

    /// Its line in the output.
    pub(super) fn summary(&self) -> Value {
        let (cluster, parent) = (&self.values["cluster"], self.parent());
        let route =
            (!parent.is_null()).then(|| format!("{}/{}", text(&parent["namespace"]), text(&parent["name"])));
        json!({
            "name": self.name(), "context": self.cluster.context, "endpoint": self.endpoints.first(),
            "zones": cluster.get("zones").cloned().unwrap_or_else(|| json!([cluster["zone"]])),
            "exposure": self.values["mesh"]["exposure"]["mode"].as_str().unwrap_or("PodNetwork"),
            "gateway": route.or_else(|| self.has_gateway().then(|| "chart".to_owned())),
        })
    }
}
