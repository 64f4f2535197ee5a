//! Reads what a cluster has, and which objects the chart would give it.

use quorate_kubernetes::network::entrance::Entrance;
use serde_json::{Value, json};

use super::charts;
use super::cluster::{Cluster, items, parsed, text};
use crate::failure::{Exit, Failure};

const GATEWAY_API: &str = "/apis/gateway.networking.k8s.io";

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
    /// Its gateways of the Gateway API, and the version of `TLSRoute` that it serves.
    pub(super) gateways: Value,
    pub(super) route_version: Option<&'static str>,
    /// What its agent has published: roots and identity.
    pub(super) bundle: Value,
    /// The values that it gets.
    pub(super) values: Value,
    /// What the chart renders from them.
    pub(super) objects: Vec<Value>,
    /// Where the agents of other clusters reach it.
    pub(super) endpoint: Option<String>,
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
        let nodes = cluster.get_if_permitted(&["nodes"]).await?.unwrap_or_default()["items"].take();
        let bundles = cluster.get(&["configmaps", "--selector=quorate.dev/kind=bundle"]).await?;
        let bundle = bundles["items"][0]["data"].clone();
        let kubernetes = text(&server["gitVersion"]).to_owned();
        let mut site = Self {
            cluster,
            given_name,
            installed,
            version,
            releases,
            kubernetes,
            nodes,
            bundle,
            ..Self::default()
        };
        site.read_gateways().await?;
        Ok(site)
    }

    async fn read_gateways(&mut self) -> Result<(), Failure> {
        let served = async |path: String| match self.cluster.kubectl(&["get", "--raw", &path], "").await {
            Err(failure) if failure.to_string().contains("(NotFound)") => Ok(Value::Null),
            result => parsed(&result?),
        };
        if served(GATEWAY_API.to_owned()).await?.is_null() {
            return Ok(());
        }
        for version in ["v1", "v1alpha2"] {
            if items(&served(format!("{GATEWAY_API}/{version}")).await?["resources"])
                .any(|kind| kind["name"] == "tlsroutes")
            {
                let all = self
                    .cluster
                    .get_if_permitted(&["gateways.gateway.networking.k8s.io", "--all-namespaces"])
                    .await?;
                (self.gateways, self.route_version) =
                    (all.unwrap_or_default()["items"].take(), Some(version));
                break;
            }
        }
        Ok(())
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
    pub(super) async fn read_endpoint(&self) -> Result<Option<String>, Failure> {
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
        Ok(entrance.and_then(|entrance| entrance.at(address).endpoint()))
    }

    /// Its line in the output.
    pub(super) fn summary(&self) -> Value {
        let (cluster, parent) = (&self.values["cluster"], self.parent());
        let route =
            (!parent.is_null()).then(|| format!("{}/{}", text(&parent["namespace"]), text(&parent["name"])));
        json!({
            "name": self.name(), "context": self.cluster.context, "endpoint": self.endpoint,
            "zones": cluster.get("zones").cloned().unwrap_or_else(|| json!([cluster["zone"]])),
            "exposure": self.values["mesh"]["exposure"]["mode"].as_str().unwrap_or("PodNetwork"),
            "gateway": route.or_else(|| self.has_gateway().then(|| "chart".to_owned())),
        })
    }
}
