//! Runs the objects of etcd-druid that gardenlet creates: each `Etcd` gets a `FederatedEtcd` of the same name, whose
//! state goes back into its status (docs/how-to/gardener.md). [`translate`], [`bucket`], [`origin`], [`adoption`],
//! [`seeds`], [`network`] and [`report`] are pure.

mod adoption;
mod bucket;
mod druid;
mod entry;
mod etcd;
mod fence;
mod network;
mod origin;
mod report;
mod seeds;
mod task;
#[cfg(test)]
mod tests;
mod translate;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{self, BoxFuture};
use futures::{FutureExt as _, StreamExt as _};
use k8s_openapi::api::core::v1::{Namespace, Secret};
use kube::api::{Api, ApiResource, DynamicObject, GroupVersionKind, Patch, PatchParams};
use kube::runtime::controller::{Action, Config, Controller, Error};
use kube::runtime::reflector::ObjectRef;
use kube::runtime::watcher;
use kube::{Client, ResourceExt as _};
use quorate_api::config::SiteConfig;
use quorate_core::id::SiteName;
use quorate_link::repeats::Failing;
use serde_json::{Value, json};

use super::index::PAGE;
use super::{cluster, names};
use bucket::Bucket;

const GROUP: &str = "druid.gardener.cloud";
const VERSION: &str = "v1alpha1";
/// The field manager of everything that is written here.
const MANAGER: &str = "quorate-gardener";
/// gardenlet sets it with each change, and waits until it is gone.
const OPERATION: &str = "gardener.cloud/operation";
/// Interval of passes without an event: Secrets are not watched, and namespaces only with the scope of a cluster.
const RESYNC: Duration = Duration::from_mins(5);
/// Delay after a failed request or a refusal.
const RECONCILE_RETRY: Duration = Duration::from_secs(10);
/// Objects that are reconciled at the same time.
const AT_ONCE: u16 = 8;

/// Why an object is not applied; gardenlet shows it to the owner of the shoot.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Refusal {
    code: &'static str,
    description: String,
}

impl Refusal {
    fn new(code: &'static str, description: impl Into<String>) -> Self {
        Self { code, description: description.into() }
    }
}

/// How far the operator wants an adoption or a move to go.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// Two new members join; the old ones keep the majority.
    Join,
    Complete,
    Abort,
}

impl Phase {
    fn of(namespace: &Namespace, annotation: &str) -> Result<Option<Self>, Refusal> {
        let phase = |text: &String| match text.to_ascii_lowercase().trim() {
            "join" => Ok(Self::Join),
            "complete" => Ok(Self::Complete),
            "abort" => Ok(Self::Abort),
            _ => {
                let text = format!("{annotation} of the namespace is {text:?}, not Join, Complete or Abort");
                Err(Refusal::new("ERR_INVALID", text))
            }
        };
        namespace.annotations().get(annotation).map(phase).transpose()
    }
}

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

/// The Kubernetes cluster.
struct Seed {
    client: Client,
    site: SiteName,
    /// The label of the namespaces that have opted in; empty = all.
    label: String,
    /// The namespace of the agent.
    namespace: String,
    /// A folder in memory.
    scratch: PathBuf,
}

type Reconcile = fn(Arc<DynamicObject>, Arc<Seed>) -> BoxFuture<'static, kube::Result<Action>>;

fn resource(kind: &str) -> ApiResource {
    ApiResource::from_gvk(&GroupVersionKind::gvk(GROUP, VERSION, kind))
}

/// The controller, which reconciles until it is dropped. It ends at once unless the configuration asks for it.
pub fn controller(client: Client, config: Arc<SiteConfig>) -> BoxFuture<'static, ()> {
    Box::pin(async move { run(&client, &config).await })
}

async fn run(client: &Client, config: &SiteConfig) {
    let Some(section) = &config.kubernetes else { return };
    let Some(gardener) = &section.gardener else { return };
    let seed = Seed {
        client: client.clone(),
        site: config.site.clone(),
        label: gardener.namespace_label.clone(),
        namespace: section.namespace.to_string(),
        scratch: config.state_dir.join("gardener"),
    };
    let seed = Arc::new(seed);
    let mut namespaces: Vec<_> = section.watch.iter().map(|namespace| Some(namespace.as_str())).collect();
    if namespaces.is_empty() {
        namespaces.push(None);
    }
    let mut all = Vec::new();
    for namespace in namespaces {
        let (etcds, tasks) = (resource("Etcd"), resource("EtcdCopyBackupsTask"));
        let (listed, federations) = (watcher::Config::default().page_size(PAGE), cluster::resource());
        let ours = listed.clone().labels(&format!("{}={}", names::KIND, translate::KIND));
        let etcds = Controller::new_with(seed.api(namespace, &etcds), listed.clone(), etcds);
        let mut etcds = etcds.owns_with(seed.api(namespace, &federations), federations, ours);
        if namespace.is_none() {
            let (all, known) = (Api::<Namespace>::all(client.clone()), etcds.store());
            etcds = etcds.watches(all, listed.clone(), move |changed| {
                let mut within = known.state();
                within.retain(|etcd| etcd.metadata.namespace == changed.metadata.name);
                within.into_iter().map(|etcd| ObjectRef::from_obj_with(&*etcd, resource("Etcd")))
            });
        }
        let tasks = Controller::new_with(seed.api(namespace, &tasks), listed, tasks);
        all.push(follow(etcds, |etcd, seed| etcd::reconcile(etcd, seed).boxed(), Arc::clone(&seed)));
        all.push(follow(tasks, |task, seed| task::reconcile(task, seed).boxed(), Arc::clone(&seed)));
    }
    future::join_all(all).await;
}

async fn follow(controller: Controller<DynamicObject>, reconcile: Reconcile, seed: Arc<Seed>) {
    let controller = controller.with_config(Config::default().concurrency(AT_ONCE));
    let (mut results, failing) = (
        controller.run(reconcile, |_, _, _| Action::requeue(RECONCILE_RETRY), seed).boxed(),
        Failing::default(),
    );
    while let Some(result) = results.next().await {
        match result {
            // The object was deleted.
            Ok(_) | Err(Error::ObjectNotFound(_)) => {}
            Err(error) => {
                let error = crate::chain(&error);
                if failing.is_new(&error) {
                    tracing::warn!(
                        error,
                        "cannot reconcile the objects of gardenlet; is their CRD installed?"
                    );
                }
            }
        }
    }
}

impl Seed {
    fn api(&self, namespace: Option<&str>, resource: &ApiResource) -> Api<DynamicObject> {
        match namespace {
            Some(namespace) => Api::namespaced_with(self.client.clone(), namespace, resource),
            None => Api::all_with(self.client.clone(), resource),
        }
    }

    /// The namespace of an object, unless that object must not be touched. A fenced one has no other controller.
    async fn opted_in(&self, object: &DynamicObject) -> kube::Result<Option<Namespace>> {
        if object.metadata.deletion_timestamp.is_some() {
            return Ok(None);
        }
        let namespaces: Api<Namespace> = Api::all(self.client.clone());
        let found = namespaces.get_opt(&object.namespace().unwrap_or_default()).await?;
        let labelled =
            |found: &Namespace| found.labels().get(&self.label).is_some_and(|value| value == "true");
        Ok(found.filter(|found| self.label.is_empty() || labelled(found) || fence::is_up(object)))
    }

    /// The credentials of a bucket.
    async fn variables(&self, namespace: &str, bucket: &Bucket) -> Result<BTreeMap<String, String>, Stop> {
        let missing = || Refusal::new("ERR_STORE", format!("there is no Secret {}", bucket.secret));
        let secrets: Api<Secret> = Api::namespaced(self.client.clone(), namespace);
        Ok(bucket.variables(&secrets.get_opt(&bucket.secret).await?.ok_or_else(missing)?)?)
    }

    /// Replaces the status of an object of etcd-druid.
    async fn report(&self, kind: &str, object: &DynamicObject, status: Value) -> kube::Result<DynamicObject> {
        let patch = json!({
            "apiVersion": format!("{GROUP}/{VERSION}"), "kind": kind,
            "metadata": {"name": object.name_any(), "uid": object.uid()}, "status": status,
        });
        let api = self.api(object.namespace().as_deref(), &resource(kind));
        api.patch_status(&object.name_any(), &PatchParams::apply(MANAGER).force(), &Patch::Apply(patch)).await
    }
}
