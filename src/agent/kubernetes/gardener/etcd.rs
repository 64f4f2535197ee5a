//! One pass over one `Etcd`: applies its `FederatedEtcd`, and writes its status.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Namespace, PersistentVolumeClaim, Secret};
use kube::ResourceExt as _;
use kube::api::{Api, DynamicObject, Patch, PatchParams};
use kube::runtime::controller::Action;
use serde_json::{Value, json};

use super::bucket::Bucket;
use super::translate::{self, translate};
use super::{AGAIN, MANAGER, RESYNC, Refusal, Seed, report, resource};
use crate::kubernetes::status::now;
use crate::kubernetes::{cluster, names};

/// gardenlet sets it with each change, and waits until it is gone.
const OPERATION: &str = "gardener.cloud/operation";
/// Timeout for the listing of a bucket.
const PATIENCE: Duration = Duration::from_secs(20);

/// Why a pass ends early.
enum Stop {
    Refused(Vec<Refusal>),
    Failed(kube::Error),
}

impl From<kube::Error> for Stop {
    fn from(error: kube::Error) -> Self {
        match error {
            // The schema of the `FederatedEtcd`: only another spec helps.
            kube::Error::Api(status) if status.code == 422 => {
                Refusal::new("ERR_INVALID", status.message).into()
            }
            error => Self::Failed(error),
        }
    }
}

impl From<Refusal> for Stop {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(vec![refusal])
    }
}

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
        let Some((federation, bucket)) = translated else { return Ok(None) };
        let bucket = match bucket {
            Some(bucket) => Some((self.variables(&bucket).await?, bucket)),
            None => None,
        };
        if before.is_none() {
            self.unused(bucket.as_ref()).await?;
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

    async fn variables(&self, bucket: &Bucket) -> Result<BTreeMap<String, String>, Stop> {
        let missing = || Refusal::new("ERR_STORE", format!("there is no Secret {}", bucket.secret));
        let secret = self.secrets().get_opt(&bucket.secret).await?.ok_or_else(missing)?;
        Ok(bucket.variables(&secret)?)
    }

    /// Refuses to bootstrap an empty etcd where there are data: etcd-druid would start from them, and an API server on
    /// an empty etcd is a shoot without its objects.
    async fn unused(&self, bucket: Option<&(BTreeMap<String, String>, Bucket)>) -> Result<(), Stop> {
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
        let Some((variables, bucket)) = bucket else { return Ok(()) };
        // With its record a federation continues on its own volumes.
        let record = name.parse().map(|name| names::record(&name)).unwrap_or_default();
        let own = self.secrets().get_opt(&record).await?.is_none().then_some(&bucket.url);
        let variables: Vec<(OsString, OsString)> =
            variables.iter().map(|(name, value)| (name.into(), value.into())).collect();
        for url in [Some(&bucket.of_druid), own].into_iter().flatten() {
            let unreadable = |why: String| {
                // The first cause stays: each one has another duration in it, and each new status starts another pass.
                let text = format!("cannot list {url}: ");
                let before = self.etcd.data["status"]["lastErrors"][0]["description"].as_str();
                let first = before.and_then(|before| Some(before.split_once(&text)?.1));
                Refusal::new("ERR_STORE", format!("{text}{}", first.unwrap_or(&why)))
            };
            let store =
                crate::backup::open(url, Some(&variables)).map_err(|fault| unreadable(fault.to_string()))?;
            let listed = tokio::time::timeout(PATIENCE, store.list("")).await;
            let listed = listed.map_err(|_| unreadable("no answer".to_owned()))?;
            if !listed.map_err(|error| unreadable(crate::chain(&error)))?.is_empty() {
                return Err(refuse(format!("{url} has backups")).into());
            }
        }
        Ok(())
    }
}
