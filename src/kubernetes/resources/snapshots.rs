//! Handles `EtcdSnapshot`s: each is complete once enough sites hold everything that its etcd contained.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use kube::api::{Api, Patch, PatchParams};
use kube::runtime::watcher;
use kube::{Client, ResourceExt as _};
use quorate_agent::registry::Registry;
use quorate_api::config::Kubernetes;
use quorate_api::crd::{self, EtcdSnapshot, EtcdSnapshotStatus};
use quorate_core::backup;
use quorate_core::condition::{Condition, ConditionStatus};
use quorate_core::id::{FederationKey, ObjectName, Revision};
use quorate_link::causes::chain;
use quorate_link::shutdown::Shutdown;
use serde_json::json;
use tokio::sync::oneshot;

use crate::client::{apis, now};
use crate::names;
use crate::watch::events_of;

/// Interval of checks whether the backup is complete.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Delay before a federation that is not found is looked up again.
const LOOKUP_RETRY: Duration = Duration::from_secs(5);

/// Handles the objects of the configured namespaces until dropped.
pub(crate) async fn answer(
    client: Client,
    section: &Kubernetes,
    registry: Arc<Registry>,
    shutdown: Shutdown,
) {
    let follow = |(_, api)| follow(api, client.clone(), Arc::clone(&registry), shutdown.clone());
    futures::future::join_all(apis::<EtcdSnapshot>(&client, section).into_iter().map(follow)).await;
}

async fn follow(api: Api<EtcdSnapshot>, client: Client, registry: Arc<Registry>, shutdown: Shutdown) {
    let mut events = events_of(api, watcher::Config::default(), "is the chart quorate-crds up to date?");
    // Dropping the sender ends the task of an object: another one may have the same name by then.
    let (mut begun, mut named) = (BTreeMap::new(), BTreeSet::new());
    while let Some(event) = events.next().await {
        match event {
            watcher::Event::Apply(object) | watcher::Event::InitApply(object) => {
                named.insert(object.uid());
                if !saved(&object)
                    && let Entry::Vacant(entry) = begun.entry(object.uid())
                {
                    let (there, gone) = oneshot::channel::<()>();
                    entry.insert(there);
                    let served = serve(client.clone(), Arc::clone(&registry), object);
                    shutdown.spawn_until(async move {
                        tokio::select! {
                            () = served => {}
                            _ = gone => {}
                        }
                    });
                }
            }
            watcher::Event::Delete(object) => {
                named.remove(&object.uid());
                drop(begun.remove(&object.uid()));
            }
            watcher::Event::Init => named.clear(),
            // A new list reports no deletions: objects missing from it were deleted while the watch was interrupted.
            watcher::Event::InitDone => begun.retain(|uid, _| named.contains(uid)),
        }
    }
}

fn saved(object: &EtcdSnapshot) -> bool {
    object
        .status
        .iter()
        .flat_map(|status| &status.conditions)
        .any(|condition| condition.status == ConditionStatus::True)
}

/// Handles one request until the backup is complete or the object is gone.
async fn serve(client: Client, registry: Arc<Registry>, object: EtcdSnapshot) {
    let namespace = object.namespace().unwrap_or_default();
    let (Ok(space), Ok(name)) = (ObjectName::new(&namespace), ObjectName::new(&object.spec.federation))
    else {
        return;
    };
    let key = FederationKey { namespace: space, name };
    let api: Api<EtcdSnapshot> = Api::namespaced(client, &namespace);
    let (mut wanted, mut reported) = (None, None);
    loop {
        // A request ends with its etcd, and with the agent.
        let published = registry.published(&key);
        let etcd = published.as_ref().map(|published| (published.status.uid, published.status.epoch));
        if wanted.is_none_or(|(of, _)| of != etcd) {
            wanted = registry.save(&key).await.map(|report| (etcd, report));
        }
        let view = published.as_ref().and_then(|published| published.view.as_deref());
        let held = view
            .zip(wanted)
            .and_then(|(view, (_, report))| backup::fulfilled(view, report.request, report.revision));
        let revision = wanted.map(|(_, report)| report.revision);
        let next = answered(&key, revision, held.clone());
        if reported.as_ref() != Some(&next) {
            match write(&api, &object, &next).await {
                Ok(()) if held.is_some() => {
                    tracing::info!(federation = %key, ?revision, "EtcdSnapshot complete");
                    return;
                }
                Ok(()) => reported = Some(next),
                // The object was deleted, or replaced by another one of the same name.
                Err(kube::Error::Api(error)) if error.code == 404 || error.code == 409 => return,
                Err(error) => tracing::debug!(federation = %key, error = chain(&error), "no status"),
            }
        }
        tokio::time::sleep(if revision.is_some() { POLL_INTERVAL } else { LOOKUP_RETRY }).await;
    }
}

/// The status for users; `sites` are those that hold everything, once there are enough.
fn answered(
    key: &FederationKey,
    revision: Option<Revision>,
    sites: Option<Vec<String>>,
) -> EtcdSnapshotStatus {
    let (reason, message) = match (revision, &sites) {
        (None, _) => ("NoBackup", format!("this cluster has no FederatedEtcd {key} that keeps backups")),
        (Some(revision), None) => ("Saving", format!("everything up to revision {revision} is on its way")),
        (Some(revision), Some(sites)) => {
            ("Saved", format!("everything up to revision {revision} lies at {}", sites.join(", ")))
        }
    };
    let saved = if sites.is_some() { ConditionStatus::True } else { ConditionStatus::False };
    EtcdSnapshotStatus {
        revision: revision.map(|revision| revision.0),
        sites: sites.unwrap_or_default(),
        conditions: vec![Condition::new("Saved".to_owned(), saved, reason, message)],
    }
}

async fn write(
    api: &Api<EtcdSnapshot>,
    object: &EtcdSnapshot,
    status: &EtcdSnapshotStatus,
) -> kube::Result<()> {
    let mut status = status.clone();
    for condition in &mut status.conditions {
        condition.last_transition_time = Some(now());
    }
    let name = object.name_any();
    let patch = json!({
        "apiVersion": crd::API_VERSION, "kind": "EtcdSnapshot",
        "metadata": {"name": name, "namespace": object.namespace(), "uid": object.uid()},
        "status": status,
    });
    let parameters = PatchParams::apply(names::MANAGER).force();
    api.patch_status(&name, &parameters, &Patch::Apply(patch)).await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_saved_only_once_enough_sites_hold_it() {
        let key = FederationKey {
            namespace: ObjectName::new("etcd").unwrap(),
            name: ObjectName::new("main").unwrap(),
        };
        let reported = |revision, sites| {
            let status = answered(&key, revision, sites);
            let object = EtcdSnapshot {
                status: Some(status.clone()),
                ..EtcdSnapshot::new("a", crd::EtcdSnapshotSpec { federation: "main".to_owned() })
            };
            (saved(&object), status.conditions[0].message.clone())
        };
        assert_eq!(
            reported(None, None),
            (false, "this cluster has no FederatedEtcd etcd/main that keeps backups".to_owned())
        );
        assert_eq!(
            reported(Some(Revision(7)), None),
            (false, "everything up to revision 7 is on its way".to_owned())
        );
        let sites = vec!["east".to_owned(), "west".to_owned()];
        assert_eq!(
            reported(Some(Revision(7)), Some(sites)),
            (true, "everything up to revision 7 lies at east, west".to_owned())
        );
    }
}
