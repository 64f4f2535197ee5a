//! Takes an etcd over from etcd-druid, or gives it back, as [`crate::adoption`] decides.

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::ByteString;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Pod, Secret, Service};
use kube::ResourceExt as _;
use kube::api::{DeleteParams, DynamicObject, ListParams, Patch, PatchParams};
use quorate_agent::fault::Fault;
use quorate_api::crd::FederatedEtcd;
use quorate_core::id::ClusterId;
use quorate_kubernetes::members::MemberObjects;
use quorate_kubernetes::{names, objects, secret_files};
use quorate_link::etcd::{EtcdClient, convert};
use quorate_link::pki::Pair;
use quorate_link::tls::{EtcdTls, ExternalTls};
use serde_json::{Value, json};

use super::fence;
use crate::adoption::{self, ADOPT, Act, DruidStatefulSet, REPLICAS};
use crate::api::OPERATION;
use crate::etcd::Pass;
use crate::phase::Phase;
use crate::refusal::{Refusal, Stop};
use crate::report;

/// On the old StatefulSet, from the point of no return on. The policy of the chart guards its spec then.
const REPLACED: &str = "quorate.dev/replaced";
/// Timeout for the requests to an old member.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Where an adoption stands after a pass.
pub(crate) enum Adopted {
    /// The `FederatedEtcd`, and what gardenlet waits for.
    Partly(Box<DynamicObject>, String),
    /// The `Etcd` is on its way back to etcd-druid.
    Not,
    /// It is an `Etcd` like any other.
    Fully,
}

/// The running etcd.
struct Survey {
    /// The files of [`names::adopt`].
    credentials: BTreeMap<String, ByteString>,
    /// `spec.adopt`.
    section: Value,
    minor: String,
    members: usize,
}

fn refuse(text: impl Into<String>) -> Stop {
    Refusal::new("ERR_ADOPTION", text).into()
}

impl Pass<'_> {
    async fn old(&self) -> Result<DruidStatefulSet, Stop> {
        let name = self.etcd.name_any();
        let set = self.api::<StatefulSet>().get_opt(&name).await?;
        let set = set.ok_or_else(|| refuse(format!("etcd-druid has no StatefulSet {name}")))?;
        // After the set: a controller that has seen its last change creates no further pod.
        let theirs = format!("{}=etcd-druid,app.kubernetes.io/part-of={name}", names::MANAGED_BY);
        let pods = self.api::<Pod>().list_metadata(&ListParams::default().labels(&theirs)).await?;
        let mut pods: Vec<String> = pods.iter().map(kube::ResourceExt::name_any).collect();
        let status = set.status.clone().unwrap_or_default();
        if status.observed_generation != set.metadata.generation {
            pods.extend((0..REPLICAS).map(|ordinal| format!("{name}-{ordinal}")));
        }
        Ok(DruidStatefulSet {
            replicas: set.spec.as_ref().and_then(|spec| spec.replicas).unwrap_or(1),
            ready: status.ready_replicas.unwrap_or_default(),
            replaced: set.annotations().contains_key(REPLACED),
            pods,
        })
    }

    /// One file of the Secret that the spec names at `path`.
    async fn file(&self, path: &str, key: &str) -> Result<String, Stop> {
        let reference = self.etcd.data.pointer(path).unwrap_or(&Value::Null);
        let (name, key) = (reference["name"].as_str(), reference["dataKey"].as_str().unwrap_or(key));
        let name = name.ok_or_else(|| refuse(format!("{} must be given", path[1..].replace('/', "."))))?;
        let found =
            self.api::<Secret>().get_opt(name).await?.and_then(|secret| secret_files::text(&secret, key));
        found.ok_or_else(|| refuse(format!("there is no {key} in a Secret {name}")))
    }

    /// The certificate and the key of the authority whose root is the whole `bundle`.
    async fn authority(&self, bundle: &str) -> Result<(String, String), Stop> {
        let all = self.api::<Secret>().list(&ListParams::default().labels("name=ca-etcd-peer")).await?;
        let pair = |secret| secret_files::text(secret, "ca.crt").zip(secret_files::text(secret, "ca.key"));
        let found = all.iter().filter_map(pair).find(|(root, _)| root.trim() == bundle.trim());
        found.ok_or_else(|| {
            refuse("no Secret ca-etcd-peer has the only root of the peers; complete the rotation of the authorities")
        })
    }

    async fn survey(&self) -> Result<Survey, Stop> {
        const CLIENT: &str = "/spec/etcd/clientUrlTls/clientTLSSecretRef";
        let (name, namespace) = (self.etcd.name_any(), self.namespace.name_any());
        let roots = self.file("/spec/etcd/peerUrlTls/tlsCASecretRef", "ca.crt").await?;
        let (root, key) = self.authority(&roots).await?;
        let credentials = [
            ("ca.crt", self.file("/spec/etcd/clientUrlTls/tlsCASecretRef", "ca.crt").await?),
            ("client.crt", self.file(CLIENT, "tls.crt").await?),
            ("client.key", self.file(CLIENT, "tls.key").await?),
            ("peer-ca.crt", root),
            ("peer-ca.key", key),
        ];
        let credentials = credentials.map(|(file, text)| (file.to_owned(), ByteString(text.into()))).into();
        let endpoints: Vec<String> =
            (0..REPLICAS).map(|at| format!("https://{name}-{at}.{name}-peer.{namespace}.svc:2379")).collect();
        let place = self.seed.scratch.join(format!("{namespace}.{name}"));
        let client_files = Secret { data: Some(credentials), ..Secret::default() };
        let asked = async {
            secret_files::write(&place, &client_files)?;
            let (roots, leaf) = (Some(place.join("ca.crt")), Some(Pair::at(&place, "client")));
            let tls = EtcdTls::external(ExternalTls { roots, leaf, unverified: false });
            let tls = tls.map_err(|error| Fault::from_error(&error))?;
            let read = async {
                let client = EtcdClient::connect(&endpoints[0], &tls).await?.with_deadline(REQUEST_TIMEOUT);
                futures::future::try_join(client.status(), client.member_list(false)).await
            };
            read.await.map_err(|error| Fault::from_error(&error))
        };
        let answer = Box::pin(asked).await;
        if let Err(error) = std::fs::remove_dir_all(&place) {
            tracing::warn!(folder = %place.display(), %error, "cannot remove the credentials of a check");
        }
        let (status, list) = answer.map_err(|fault| {
            tracing::warn!(endpoint = endpoints[0], %fault, "no answer of a member of etcd-druid");
            refuse(format!("{} does not answer the agent, whose log has the cause", endpoints[0]))
        })?;
        let version = convert::version(&status.version);
        let minor = format!("{}.{}", version.major, version.minor);
        quorate_core::federation::layout::supported(&minor).map_err(|why| {
            refuse(format!("the version of etcd {why}; etcd-druid's gate UpgradeEtcdVersion upgrades it"))
        })?;
        let section = json!({
            "cluster": self.seed.site, "clusterId": ClusterId(status.header.cluster_id).to_string(),
            "endpoints": endpoints, "peerCA": roots,
        });
        let credentials = client_files.data.unwrap_or_default();
        Ok(Survey { credentials, section, minor, members: list.members.len() })
    }

    /// Whether the adoption of an `Etcd` that etcd-druid still runs is requested. It is refused if it would fail.
    pub(crate) async fn adoptable(&self) -> Result<bool, Stop> {
        if Phase::of(self.namespace, ADOPT)?.is_none_or(|phase| phase == Phase::Abort) {
            return Ok(false);
        }
        if let Some(obstacle) = adoption::obstacle(self.etcd, &self.old().await?) {
            return Err(refuse(obstacle));
        }
        self.translated(None).await?;
        self.open_ports().await?;
        self.survey().await.map(|_| true)
    }

    /// One step with an `Etcd` that is fenced, and still has the finalizer of etcd-druid.
    pub(crate) async fn adopt(&self, before: Option<&DynamicObject>) -> Result<Adopted, Stop> {
        let phase = Phase::of(self.namespace, ADOPT)?.unwrap_or(Phase::Abort);
        let Some(before) = before else { return self.begin(phase).await };
        if before.metadata.deletion_timestamp.is_some() {
            return Ok(Adopted::Not);
        }
        let typed: FederatedEtcd = before.clone().try_parse().map_err(|error| refuse(error.to_string()))?;
        if typed.spec.adopt.is_none() {
            if report::effective(&typed) {
                self.forget_credentials().await?;
                fence::dismiss_druid(self).await?;
            }
            return Ok(Adopted::Fully);
        }
        let (old, spec) = (self.old().await?, &before.data["spec"]);
        let next = adoption::next(phase, &old, &typed);
        self.keep_version(before).await?;
        match next.act {
            Act::Wait => {}
            Act::Stop(replicas) => self.stop(replicas).await?,
            Act::End => return Ok(Adopted::Fully),
            Act::Leave => {
                self.federations.delete(&before.name_any(), &DeleteParams::default()).await?;
                return Ok(Adopted::Not);
            }
        }
        let mut section = spec["adopt"].clone();
        section["mode"] = json!(next.mode);
        let federation = self.adopting(Some(before), section, &spec["version"], &next.lost).await?;
        Ok(Adopted::Partly(Box::new(federation), next.waits(&old)))
    }

    async fn adopting(
        &self,
        before: Option<&DynamicObject>,
        section: Value,
        version: &Value,
        lost: &[String],
    ) -> Result<DynamicObject, Stop> {
        let translated = self.translated(before).await?;
        let (mut federation, bucket) = translated.ok_or_else(|| refuse("the Etcd has no replicas"))?;
        federation["metadata"]["annotations"] = json!({names::INITIAL: names::SPENT});
        let spec = &mut federation["spec"];
        (spec["adopt"], spec["version"]) = (section, version.clone());
        // The old members are stopped only after a verified backup.
        if spec["backup"]["localCopies"] == "None" {
            spec["backup"]["localCopies"] = json!("Newest");
        }
        if !lost.is_empty() {
            spec["clusters"][0]["lostMembers"] = json!(lost);
        }
        self.write(federation, before, bucket.as_ref()).await
    }

    /// Creates the `FederatedEtcd`, or lifts the fence once it is gone.
    async fn begin(&self, phase: Phase) -> Result<Adopted, Stop> {
        let (old, mut survey) = (self.old().await?, self.survey().await?);
        if phase == Phase::Abort && !old.replaced && i32::try_from(survey.members) == Ok(REPLICAS) {
            self.forget_credentials().await?;
            // etcd-druid applies what gardenlet has changed meanwhile.
            let patch = Patch::Merge(json!({"metadata": {"annotations": {OPERATION: "reconcile"}}}));
            let etcd = self.etcds().patch(&self.etcd.name_any(), &PatchParams::default(), &patch).await?;
            fence::lift(&self.etcds(), &etcd, None).await?;
            return Ok(Adopted::Not);
        }
        self.fenced().await?;
        self.apply_secret(&names::adopt(&self.etcd.name_any()), survey.credentials).await?;
        survey.section["mode"] = json!(adoption::mode(phase, &old));
        let federation = self.adopting(None, survey.section, &survey.minor.into(), &[]).await?;
        Ok(Adopted::Partly(Box::new(federation), "the adoption begins".to_owned()))
    }

    async fn fenced(&self) -> Result<(), Stop> {
        let text = "the admission policy of the chart does not keep etcd-druid away from this Etcd";
        if fence::holds(self).await? { Ok(()) } else { Err(refuse(text)) }
    }

    async fn forget_credentials(&self) -> kube::Result<()> {
        match self
            .api::<Secret>()
            .delete(&names::adopt(&self.etcd.name_any()), &DeleteParams::default())
            .await
        {
            Err(kube::Error::Api(status)) if status.code == 404 => Ok(()),
            deleted => deleted.map(drop),
        }
    }

    /// Passes the point of no return, routes clients to the new members, and stops one old pod.
    async fn stop(&self, replicas: i32) -> Result<(), Stop> {
        self.fenced().await?;
        let (name, parameters, sets) =
            (self.etcd.name_any(), PatchParams::default(), self.api::<StatefulSet>());
        // Gardener's webhook derives the pod template from the replicas, so scaling would restart the other pods.
        let strategy = json!({"type": "OnDelete", "rollingUpdate": null});
        let mark =
            json!({"metadata": {"annotations": {REPLACED: "true"}}, "spec": {"updateStrategy": strategy}});
        sets.patch(&name, &parameters, &Patch::Merge(mark)).await?;
        let services = self.api::<Service>();
        let service = MemberObjects::client_service(&services, &name).await?;
        let theirs =
            |service: &Service| service.labels().get(names::MANAGED_BY).is_none_or(|by| by != names::QUORATE);
        if let Some((service, federation)) = service.filter(theirs).zip(name.parse().ok()) {
            let patch = objects::handed_over(&service, &federation);
            services.patch(&service.name_any(), &parameters, &Patch::Merge(patch)).await?;
        }
        sets.patch(&name, &parameters, &Patch::Merge(json!({"spec": {"replicas": replicas}}))).await?;
        tracing::info!(
            namespace = self.etcd.namespace(),
            name,
            replicas,
            "StatefulSet of etcd-druid scaled down"
        );
        Ok(())
    }
}
