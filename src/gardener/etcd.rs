//! One pass over one `Etcd`: applies its `FederatedEtcd`, and writes its status.

mod druid;
mod fence;
mod version;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Namespace, PersistentVolumeClaim, Secret};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::{ByteString, NamespaceResourceScope};
use kube::api::{Api, DynamicObject, Patch, PatchParams};
use kube::runtime::controller::Action;
use kube::{Resource, ResourceExt as _};
use quorate_agent::fault::Fault;
use quorate_agent::store::RECORD;
use quorate_core::intent::record::Record;
use quorate_kubernetes::client::now;
use quorate_kubernetes::names::{self, RECORD_KEY};
use quorate_kubernetes::secret_files;
use quorate_link::causes::chain;
use quorate_link::durable;
use serde_json::{Value, json};

use crate::api::{MANAGER, metadata, resource};
use crate::bucket::Bucket;
use crate::entry::Entry;
use crate::origin::{CONFIRM, Initial};
use crate::refusal::{Refusal, Stop};
use crate::seed::{RECONCILE_RETRY, RESYNC, Seed, acknowledge};
use crate::translate::{self, translate};
use crate::{migration, network, report, tombstone};
use druid::Adopted;

/// Interval of passes during an adoption: the pods of etcd-druid are not watched.
const ADOPTION_INTERVAL: Duration = Duration::from_secs(3);
/// Timeout for the requests to a bucket.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

/// A bucket with the variables for it.
type Store = (BTreeMap<String, String>, Bucket);

/// How often a `FederatedEtcd` is applied again in one pass, after another client has written it.
const CONFLICTS: usize = 5;

pub(crate) async fn reconcile(etcd: Arc<DynamicObject>, seed: Arc<Seed>) -> kube::Result<Action> {
    let etcds = seed.api(etcd.namespace().as_deref(), &resource("Etcd"));
    if etcd.metadata.deletion_timestamp.is_some() && super::api::is_up(&etcd) {
        fence::lift(&etcds, &etcd, None).await?;
        return Ok(Action::requeue(RECONCILE_RETRY));
    }
    let Some(namespace) = seed.opted_in(&etcd).await? else { return Ok(Action::requeue(RESYNC)) };
    let federations = seed.api(etcd.namespace().as_deref(), &quorate_kubernetes::client::resource());
    let pass = Pass { seed: &seed, etcd: &etcd, namespace: &namespace, federations };
    if fence::of_druid(&etcd) && !super::api::is_up(&etcd) {
        match Box::pin(pass.adoptable()).await {
            Ok(true) => {}
            Ok(false) => return fence::lift(&etcds, &etcd, None).await.map(|()| Action::requeue(RESYNC)),
            Err(Stop::Refused(refusals)) => {
                let all: Vec<_> = refusals.into_iter().map(|refusal| refusal.description).collect();
                let why = format!("site {}: {}", seed.site, all.join("; "));
                return fence::lift(&etcds, &etcd, Some(why))
                    .await
                    .map(|()| Action::requeue(RECONCILE_RETRY));
            }
            Err(Stop::Failed(error)) => return Err(error),
        }
    }
    if fence::raise(&etcds, &etcd).await? {
        return Ok(Action::requeue(RECONCILE_RETRY));
    }
    let before = pass.federations.get_opt(&etcd.name_any()).await?;
    let mut adopting = fence::of_druid(&etcd).then(|| "the etcd of etcd-druid is adopted".to_owned());
    let applied = async {
        if before.as_ref().is_some_and(|before| !pass.owns(before)) {
            let text = format!("FederatedEtcd {} exists, and does not belong to this Etcd", etcd.name_any());
            return Err(Refusal::new("ERR_NAME_TAKEN", text).into());
        }
        if adopting.is_some() {
            match pass.adopt(before.as_ref()).await? {
                Adopted::Not => return Ok(None),
                Adopted::Partly(federation, waits) => {
                    adopting = Some(waits);
                    return Ok(Some(Some(*federation)));
                }
                Adopted::Fully => {}
            }
        }
        pass.apply(before.as_ref()).await.map(Some)
    };
    let (federation, refusals) = match Box::pin(applied).await {
        Ok(None) => return Ok(Action::requeue(ADOPTION_INTERVAL)),
        Ok(Some(federation)) => (federation, Vec::new()),
        Err(Stop::Refused(refusals)) => (before.filter(|before| pass.owns(before)), refusals),
        Err(Stop::Failed(error)) => return Err(error),
    };
    let status =
        report::of_etcd(&etcd, federation.as_ref(), &refusals, adopting.as_deref(), &seed.site, &now());
    let written = seed.report(&resource("Etcd"), &etcd, status).await?;
    if !refusals.is_empty() {
        return Ok(Action::requeue(RECONCILE_RETRY));
    }
    acknowledge(&etcds, &etcd, &written).await?;
    Ok(Action::requeue(if adopting.is_some() { ADOPTION_INTERVAL } else { RESYNC }))
}

pub(crate) struct Pass<'a> {
    pub(crate) seed: &'a Seed,
    pub(crate) etcd: &'a DynamicObject,
    pub(crate) namespace: &'a Namespace,
    pub(crate) federations: Api<DynamicObject>,
}

impl Pass<'_> {
    fn owns(&self, federation: &DynamicObject) -> bool {
        federation.owner_references().iter().any(|owner| Some(&owner.uid) == self.etcd.metadata.uid.as_ref())
    }

    pub(crate) fn api<K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>>(&self) -> Api<K> {
        Api::namespaced(self.seed.client.clone(), &self.namespace.name_any())
    }

    pub(crate) fn etcds(&self) -> Api<DynamicObject> {
        self.seed.api(self.etcd.namespace().as_deref(), &resource("Etcd"))
    }

    /// The `FederatedEtcd` for one seed; none as long as the `Etcd` has never had a replica.
    pub(crate) async fn translated(
        &self,
        before: Option<&DynamicObject>,
    ) -> Result<Option<(Value, Option<Store>)>, Stop> {
        let translated =
            translate(self.etcd, self.namespace, before, &self.seed.site).map_err(Stop::Refused)?;
        let Some((federation, bucket)) = translated else { return Ok(None) };
        let Some(bucket) = bucket else { return Ok(Some((federation, None))) };
        let variables = self.seed.variables(&self.namespace.name_any(), &bucket).await?;
        Ok(Some((federation, Some((variables, bucket)))))
    }

    /// Applies the `FederatedEtcd`, if there is to be one.
    async fn apply(&self, before: Option<&DynamicObject>) -> Result<Option<DynamicObject>, Stop> {
        let Some((mut federation, bucket)) = self.translated(before).await? else { return Ok(None) };
        let moves = migration::moving(&mut federation["spec"], self.namespace, before, &self.seed.site)?;
        let initial = match before {
            _ if moves => Some(names::SPENT.to_owned()),
            Some(before) if bucket.is_some() && !before.data["status"]["clusterId"].is_null() => {
                Some(names::SPENT.to_owned())
            }
            Some(before) => before.annotations().get(names::INITIAL).cloned(),
            None => self.initial(bucket.as_ref()).await?,
        };
        let source = initial.as_deref().and_then(|initial| serde_json::from_str::<Initial>(initial).ok());
        if let Some(before) = before {
            self.keep_version(before).await?;
        } else if !moves && let Some(version) = self.first_version(source.as_ref(), bucket.as_ref()).await? {
            federation["spec"]["version"] = json!(version);
        }
        if let Some(initial) = initial {
            // Without a revision: a snapshot of etcd-backup-restore may have more than its name says.
            if let Some(Initial { store, of, .. }) = source {
                federation["spec"]["bootstrap"]["from"] =
                    json!({"store": store, "of": of, "raiseRevisions": true});
            }
            federation["metadata"]["annotations"] = json!({names::INITIAL: initial});
        }
        // Not during a hibernation, in which the operator may hand the data over.
        let runs = federation["spec"]["hibernate"] != true;
        let marked = match before.filter(|_| runs).zip(bucket.as_ref()) {
            Some((before, store)) => self.write_tombstone(before, store).await,
            None => Ok(None),
        };
        if let Ok(Some(folder)) = marked {
            federation["metadata"]["annotations"][tombstone::WRITTEN] = json!(folder);
        }
        // The members get their spec also while the bucket fails.
        let written = self.write(federation, before, bucket.as_ref()).await?;
        marked?;
        Ok(Some(written))
    }

    /// Returns the folder that has the tombstone; none before the bootstrap, until which its backups are current.
    async fn write_tombstone<'a>(
        &self,
        federation: &DynamicObject,
        (variables, bucket): &'a Store,
    ) -> Result<Option<&'a str>, Refusal> {
        if federation.annotations().get(tombstone::WRITTEN) != Some(&bucket.of_druid) {
            if federation.data["status"]["clusterId"].is_null() {
                return Ok(None);
            }
            let write = async { Entry::open(bucket, variables)?.write_tombstone().await };
            self.with_timeout(bucket, write).await?;
        }
        Ok(Some(&bucket.of_druid))
    }

    /// Applies a Secret that is deleted together with the `Etcd`.
    pub(crate) async fn apply_secret(
        &self,
        name: &str,
        files: BTreeMap<String, ByteString>,
    ) -> kube::Result<()> {
        let metadata = metadata(self.etcd, name);
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": files});
        self.api::<Secret>()
            .patch(name, &PatchParams::apply(MANAGER).force(), &Patch::Apply(secret))
            .await
            .map(drop)
    }

    /// Lets the agent and the pods of the `Etcd` reach those pods.
    pub(crate) async fn open_ports(&self) -> kube::Result<()> {
        let Some(policy) = network::policy(self.etcd, self.namespace, &self.seed.namespace) else {
            return Ok(());
        };
        let (name, parameters) =
            (policy["metadata"]["name"].as_str().unwrap_or_default(), PatchParams::apply(MANAGER).force());
        self.api::<NetworkPolicy>().patch(name, &parameters, &Patch::Apply(&policy)).await.map(drop)
    }

    pub(crate) async fn write(
        &self,
        mut federation: Value,
        before: Option<&DynamicObject>,
        bucket: Option<&Store>,
    ) -> Result<DynamicObject, Stop> {
        let (name, applied) = (self.etcd.name_any(), &self.seed.applied);
        let policy = network::policy(self.etcd, self.namespace, &self.seed.namespace);
        let desired = json!([federation, policy, bucket.map(|(variables, _)| variables)]);
        if let Some(before) = before.filter(|before| applied.has(self.etcd, &desired, before)) {
            return Ok(before.clone());
        }
        applied.forget(self.etcd);
        self.open_ports().await?;
        if let Some((variables, _)) = bucket {
            let files =
                variables.iter().map(|(name, value)| (name.clone(), ByteString(value.clone().into())));
            self.apply_secret(&translate::credentials(&name), files.collect()).await?;
        }
        // `localCopies` is taken from the object that was read, and must not replace what an operator has written since.
        let copies = |object: &DynamicObject| object.data["spec"]["backup"]["localCopies"].clone();
        let (mut version, mut attempts) = (before.and_then(DynamicObject::resource_version), 0..CONFLICTS);
        loop {
            if let Some(version) = version {
                federation["metadata"]["resourceVersion"] = json!(version);
            }
            let parameters = PatchParams::apply(MANAGER).force();
            match self.federations.patch(&name, &parameters, &Patch::Apply(&federation)).await {
                // As a rule the agent has written the status.
                Err(kube::Error::Api(status)) if status.code == 409 && attempts.next().is_some() => {
                    let now = self.federations.get(&name).await?;
                    if Some(copies(&now)) != before.map(copies) {
                        return Err(kube::Error::Api(status).into());
                    }
                    version = now.resource_version();
                }
                written => return Ok(written.inspect(|written| applied.note(self.etcd, &desired, written))?),
            }
        }
    }

    /// [`names::INITIAL`] of a new federation. It never starts empty where there are data: an API server on an
    /// empty etcd is a shoot without its objects.
    async fn initial(&self, bucket: Option<&Store>) -> Result<Option<String>, Stop> {
        let name = self.etcd.name_any();
        let refuse = |found: String| {
            Refusal::new("ERR_DATA_EXIST", format!("{found}; quorate does not start an empty etcd instead"))
        };
        // With a record, what etcd-druid has left is from before the adoption.
        let known = self.record().await?.and_then(|record| record.uid);
        if let Some(other) = report::other_writer(self.etcd, None).filter(|_| known.is_none()) {
            return Err(refuse(format!("{other} has written the status of this Etcd")).into());
        }
        let template = self.etcd.data["spec"]["volumeClaimTemplate"].as_str().unwrap_or(&name);
        let claim = format!("{template}-{name}-0");
        if known.is_none() && self.api::<PersistentVolumeClaim>().get_opt(&claim).await?.is_some() {
            return Err(refuse(format!("etcd-druid has the volume {claim}")).into());
        }
        let Some((variables, bucket)) = bucket else { return Ok(None) };
        let entry = Entry::open(bucket, variables).map_err(|fault| self.unusable(bucket, &fault))?;
        let Some(found) = self.with_timeout(bucket, entry.newest()).await? else { return Ok(None) };
        // With its record a federation continues on its own volumes.
        if let Some(uid) = known {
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
        found.permit(self.with_timeout(bucket, entry.claim(&found.backup, &uid)).await?, confirmed)?;
        Ok(Some(json!(found.backup).to_string()))
    }

    /// The record of the federation of this name, if that has had members here.
    async fn record(&self) -> Result<Option<Record>, Stop> {
        let name = self.etcd.name_any().parse().map_or_default(|name| names::record(&name));
        let Some(secret) = self.api::<Secret>().get_opt(&name).await? else { return Ok(None) };
        let text = secret_files::text(&secret, RECORD_KEY).unwrap_or_default();
        let record: Record = durable::decode(Path::new(&name), RECORD, text.as_bytes())
            .map_err(|error| Refusal::new("ERR_DATA_EXIST", chain(&error)))?;
        Ok(Some(record).filter(|record| record.seeded.is_some()))
    }

    async fn with_timeout<T>(
        &self,
        bucket: &Bucket,
        work: impl Future<Output = Result<T, Fault>>,
    ) -> Result<T, Refusal> {
        let done = tokio::time::timeout(REQUEST_TIMEOUT, work)
            .await
            .unwrap_or_else(|_| Err(Fault::new("no answer")));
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
