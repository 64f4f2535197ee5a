//! Runs the objects of etcd-druid that gardenlet creates: each `Etcd` gets a `FederatedEtcd` of the same name, whose
//! state goes back into its status (docs/gardener/set-up.md). [`translate`], [`bucket`], [`origin`], [`adoption`],
//! [`migration`], [`network`], [`spread`], [`tombstone`] and [`report`] are pure.

mod adoption;
mod api;
mod applied;
mod bucket;
mod entry;
mod etcd;
mod extension;
mod migration;
mod network;
mod origin;
mod phase;
mod refusal;
mod report;
mod seed;
mod spread;
mod task;
#[cfg(test)]
mod tests;
mod tombstone;
mod translate;

use std::sync::Arc;

use futures::future::{self, BoxFuture};
use futures::{FutureExt as _, StreamExt as _};
use k8s_openapi::api::core::v1::Namespace;
use kube::Client;
use kube::api::{Api, ApiResource, DynamicObject};
use kube::runtime::controller::{Action, Config, Controller, Error};
use kube::runtime::reflector::ObjectRef;
use kube::runtime::reflector::store::Writer;
use kube::runtime::{WatchStreamExt as _, watcher};
use quorate_api::config::SiteConfig;
use quorate_kubernetes::names;
use quorate_kubernetes::watch::EXPIRED;
use quorate_kubernetes::watch::index::PAGE;
use quorate_link::causes::chain;
use quorate_link::repeats::Failing;

use api::resource;
use seed::{RECONCILE_RETRY, Seed};

/// Objects that are reconciled at the same time. They share the client with the work on members, which gets nowhere
/// before an `Etcd` has its `FederatedEtcd`; with fewer they would get a small part of the requests.
const AT_ONCE: u16 = 32;

type Reconcile = fn(Arc<DynamicObject>, Arc<Seed>) -> BoxFuture<'static, kube::Result<Action>>;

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
        etcd_version: gardener.etcd_version.clone(),
        namespace: section.namespace.to_string(),
        scratch: config.state_dir.join("gardener"),
        applied: applied::Applied::default(),
    };
    let seed = Arc::new(seed);
    let mut namespaces: Vec<_> = section.watch.iter().map(|namespace| Some(namespace.as_str())).collect();
    if namespaces.is_empty() {
        namespaces.push(None);
    }
    let mut all = Vec::new();
    for namespace in namespaces {
        let (etcds, tasks) = (resource("Etcd"), resource("EtcdCopyBackupsTask"));
        let (listed, federations) =
            (watcher::Config::default().page_size(PAGE), quorate_kubernetes::client::resource());
        let ours = listed.clone().labels(&format!("{}={}", names::KIND, api::KIND));
        let etcds = trimmed(seed.api(namespace, &etcds), &listed, etcds);
        let mut etcds = etcds.owns_with(seed.api(namespace, &federations), federations, ours);
        if namespace.is_none() {
            let (all, known) = (Api::<Namespace>::all(client.clone()), etcds.store());
            etcds = etcds.watches(all, listed.clone(), move |changed| {
                let mut within = known.state();
                within.retain(|etcd| etcd.metadata.namespace == changed.metadata.name);
                within.into_iter().map(|etcd| ObjectRef::from_obj_with(&*etcd, resource("Etcd")))
            });
        }
        let extensions = seed.api(namespace, &extension::resource());
        let extensions = trimmed(extensions, &listed, extension::resource());
        all.push(follow(extensions, |one, seed| extension::reconcile(one, seed).boxed(), Arc::clone(&seed)));
        let tasks = trimmed(seed.api(namespace, &tasks), &listed, tasks);
        all.push(follow(etcds, |etcd, seed| etcd::reconcile(etcd, seed).boxed(), Arc::clone(&seed)));
        all.push(follow(tasks, |task, seed| task::reconcile(task, seed).boxed(), Arc::clone(&seed)));
    }
    future::join_all(all).await;
}

/// A controller that keeps of `managedFields` only who has written and when. The lists of fields are as large as the object.
fn trimmed(
    api: Api<DynamicObject>,
    listed: &watcher::Config,
    kind: ApiResource,
) -> Controller<DynamicObject> {
    let writer = Writer::new(kind.clone());
    let store = writer.as_reader();
    let objects = watcher(api, listed.clone()).modify(|object| {
        object.metadata.managed_fields.iter_mut().flatten().for_each(|entry| entry.fields_v1 = None);
    });
    Controller::for_stream_with(objects.reflect(writer).applied_objects(), store, kind)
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
            Err(Error::QueueError(watcher::Error::WatchError(status))) if status.code == EXPIRED => {}
            Err(error) => {
                let error = chain(&error);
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
