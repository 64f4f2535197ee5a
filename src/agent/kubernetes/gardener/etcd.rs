//! One pass over one `Etcd`: applies its `FederatedEtcd`, and writes its status.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Namespace, PersistentVolumeClaim, Secret};
use kube::ResourceExt as _;
use kube::api::{Api, DynamicObject, Patch, PatchParams};
use kube::runtime::controller::Action;
use quorate_core::id::Uid;
use quorate_core::intent::record::Record;
use quorate_link::durable;
use serde_json::{Value, json};

use super::bucket::Bucket;
use super::entry::Entry;
use super::origin::CONFIRM;
use super::translate::{self, translate};
use super::{AGAIN, MANAGER, RESYNC, Refusal, Seed, Stop, report, resource};
use crate::kubernetes::records::RECORD_KEY;
use crate::kubernetes::status::now;
use crate::kubernetes::{cluster, folder, names};
use crate::ports::Fault;
use crate::store::RECORD;

/// gardenlet sets it with each change, and waits until it is gone.
const OPERATION: &str = "gardener.cloud/operation";
/// Timeout for the requests to a bucket.
const PATIENCE: Duration = Duration::from_secs(20);

pub(super) async fn reconcile(etcd: Arc<DynamicObject>, seed: Arc<Seed>) -> kube::Result<Action> {
    let Some(namespace) = seed.opted_in(&etcd).await? else { return Ok(Action::requeue(RESYNC)) };
    let federations = seed.api(etcd.namespace().as_deref(), &cluster::resource());
    let pass = Pass { seed: &seed, etcd: &etcd, namespace: &namespace, federations };
    let before = pass.federations.get_opt(&etcd.name_any()).await?;
    let (federation, refusals) = match Box::pin(pass.apply(before.as_ref())).await {
        Ok(federation) => (federation, Vec::new()),
        Err(Stop::Refused(refusals)) => (before.filter(|before| pass.owns(before)), refusals),
        Err(Stop::Failed(error)) => return Err(error),
    };
    let status = report::of_etcd(&etcd, federation.as_ref(), &refusals, &seed.site, &now());
    let written = seed.report("Etcd", &etcd, status).await?;
    if !refusals.is_empty() {
        return Ok(Action::requeue(AGAIN));
    }
    // Last, and not if gardenlet has changed the object since.
    if written.annotations().contains_key(OPERATION)
        && written.metadata.generation == etcd.metadata.generation
    {
        let metadata =
            json!({"resourceVersion": written.resource_version(), "annotations": {OPERATION: null}});
        let patch = Patch::Merge(json!({"metadata": metadata}));
        let etcds = seed.api(etcd.namespace().as_deref(), &resource("Etcd"));
        match etcds.patch(&etcd.name_any(), &PatchParams::default(), &patch).await {
            Err(kube::Error::Api(status)) if status.code == 409 => {}
            patched => drop(patched?),
        }
    }
    Ok(Action::requeue(RESYNC))
}

struct Pass<'a> {
    seed: &'a Seed,
    etcd: &'a DynamicObject,
    namespace: &'a Namespace,
    federations: Api<DynamicObject>,
}

impl Pass<'_> {
    fn owns(&self, federation: &DynamicObject) -> bool {
        federation.owner_references().iter().any(|owner| Some(&owner.uid) == self.etcd.metadata.uid.as_ref())
    }

    fn secrets(&self) -> Api<Secret> {
        Api::namespaced(self.seed.client.clone(), &self.namespace.name_any())
    }

    /// Returns the `FederatedEtcd`; none as long as the `Etcd` has never had a replica.
    async fn apply(&self, before: Option<&DynamicObject>) -> Result<Option<DynamicObject>, Stop> {
        let name = self.etcd.name_any();
        if before.is_some_and(|before| !self.owns(before)) {
            let text = format!("FederatedEtcd {name} exists, and does not belong to this Etcd");
            return Err(Refusal::new("ERR_NAME_TAKEN", text).into());
        }
        let translated =
            translate(self.etcd, self.namespace, before, &self.seed.site).map_err(Stop::Refused)?;
        let Some((mut federation, bucket)) = translated else { return Ok(None) };
        let bucket = match bucket {
            Some(bucket) => Some((self.seed.variables(&self.namespace.name_any(), &bucket).await?, bucket)),
            None => None,
        };
        let initial = match before {
            Some(before) if bucket.is_some() && !before.data["status"]["clusterId"].is_null() => {
                Some(names::SPENT.to_owned())
            }
            Some(before) => before.annotations().get(names::INITIAL).cloned(),
            None => self.initial(bucket.as_ref()).await?,
        };
        if let Some(initial) = initial {
            federation["metadata"]["annotations"] = json!({names::INITIAL: initial});
        }
        let parameters = PatchParams::apply(MANAGER).force();
        if let Some((variables, _)) = &bucket {
            let name = translate::credentials(&name);
            let metadata = translate::metadata(self.etcd, &name);
            let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata});
            let mut secret: Secret = serde_json::from_value(secret).map_err(kube::Error::SerdeError)?;
            let file = |(name, value): (&String, &String)| {
                (name.clone(), k8s_openapi::ByteString(value.clone().into()))
            };
            secret.data = Some(variables.iter().map(file).collect());
            self.secrets().patch(&name, &parameters, &Patch::Apply(secret)).await?;
        }
        Ok(Some(self.federations.patch(&name, &parameters, &Patch::<Value>::Apply(federation)).await?))
    }

    /// [`names::INITIAL`] of a new federation. It never starts empty where there are data: an API server on an
    /// empty etcd is a shoot without its objects.
    async fn initial(
        &self,
        bucket: Option<&(BTreeMap<String, String>, Bucket)>,
    ) -> Result<Option<String>, Stop> {
        let name = self.etcd.name_any();
        let refuse = |found: String| {
            Refusal::new("ERR_DATA_EXIST", format!("{found}; quorate does not start an empty etcd instead"))
        };
        if let Some(other) = report::other_writer(self.etcd) {
            return Err(refuse(format!("{other} has written the status of this Etcd")).into());
        }
        let template = self.etcd.data["spec"]["volumeClaimTemplate"].as_str().unwrap_or(&name);
        let claim = format!("{template}-{name}-0");
        let claims: Api<PersistentVolumeClaim> =
            Api::namespaced(self.seed.client.clone(), &self.namespace.name_any());
        if claims.get_opt(&claim).await?.is_some() {
            return Err(refuse(format!("etcd-druid has the volume {claim}")).into());
        }
        let Some((variables, bucket)) = bucket else { return Ok(None) };
        let entry = Entry::open(bucket, variables).map_err(|fault| self.unusable(bucket, &fault))?;
        let Some(found) = self.patiently(bucket, entry.newest()).await? else { return Ok(None) };
        // With its record a federation continues on its own volumes.
        if let Some(uid) = self.bootstrapped().await? {
            if uid.to_string() == found.backup.of {
                return Ok(Some(names::SPENT.to_owned()));
            }
            let text = format!(
                "{} has backups of another etcd than the one that has run here; to start from them, delete the \
                 record and the volumes of {name}",
                found.backup.store
            );
            return Err(Refusal::new("ERR_DATA_EXIST", text).into());
        }
        let confirmed = self.namespace.annotations().get(CONFIRM).map(String::as_str);
        // A backup that is refused anyway is not claimed.
        found.permit(false, confirmed)?;
        let uid = self.etcd.uid().unwrap_or_default();
        found.permit(self.patiently(bucket, entry.claim(&found.backup, &uid)).await?, confirmed)?;
        Ok(Some(json!(found.backup).to_string()))
    }

    /// The federation of this name that has had members here, according to its record.
    async fn bootstrapped(&self) -> Result<Option<Uid>, Stop> {
        let name = self.etcd.name_any().parse().map(|name| names::record(&name)).unwrap_or_default();
        let Some(secret) = self.secrets().get_opt(&name).await? else { return Ok(None) };
        let text = folder::text(&secret, RECORD_KEY).unwrap_or_default();
        let record: Record = durable::decode(Path::new(&name), RECORD, text.as_bytes())
            .map_err(|error| Refusal::new("ERR_DATA_EXIST", crate::chain(&error)))?;
        Ok(record.uid.filter(|_| record.seeded.is_some()))
    }

    async fn patiently<T>(
        &self,
        bucket: &Bucket,
        work: impl Future<Output = Result<T, Fault>>,
    ) -> Result<T, Refusal> {
        let done =
            tokio::time::timeout(PATIENCE, work).await.unwrap_or_else(|_| Err(Fault::new("no answer")));
        done.map_err(|fault| self.unusable(bucket, &fault))
    }

    /// The first cause stays: each one has another duration in it, and each new status starts another pass.
    fn unusable(&self, bucket: &Bucket, fault: &Fault) -> Refusal {
        let text = format!("cannot use the bucket of {}: ", bucket.url);
        let before = self.etcd.data["status"]["lastErrors"][0]["description"].as_str();
        let first = before.and_then(|before| Some(before.split_once(&text)?.1.to_owned()));
        Refusal::new("ERR_STORE", format!("{text}{}", first.unwrap_or_else(|| fault.to_string())))
    }
}
