//! Watches and parses the `FederatedEtcd`s, and keeps each with a finalizer until its etcd may be deleted.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use kube::api::{Api, DynamicObject};
use kube::core::Status;
use kube::runtime::watcher;
use kube::{Client, ResourceExt as _};
use quorate_agent::manifests::misfit;
use quorate_agent::registry::Registry;
use quorate_api::config::Kubernetes;
use quorate_api::crd;
use quorate_api::manifest::{self, Manifest};
use quorate_core::id::{FederationKey, ObjectName, SiteName, ZoneName};
use quorate_core::reason::{Code, Reason};
use quorate_link::causes::chain;
use quorate_link::repeats::Failing;
use quorate_link::shutdown::Shutdown;
use serde_json::{Value, json};
use tokio::sync::{Mutex, watch};

use super::events::Events;
use super::status::{Observed, Request, StatusWriter, finalizer};
use crate::client::{dynamic_apis, resource};
use crate::members::{MemberObjects, orphans};
use crate::names;
use crate::watch::cache::ClusterCache;
use crate::watch::index::PAGE;
use crate::watch::{Namespaces, events_of};

/// Number of attempts to write the finalizer, and the delay between them.
const TRIES: usize = 5;
const RECONCILE_RETRY: Duration = Duration::from_secs(1);
/// The delay between attempts to orphan the objects of members.
const ORPHAN_RETRY: Duration = Duration::from_secs(5);

/// Passes the spec of each `FederatedEtcd` to the registry, and starts the task that writes its status.
pub(crate) struct SpecWatcher {
    /// Only for the watch and the finalizers. Objects are handled one after the other, so if each waited behind the
    /// requests of all federations, specs and statuses would be minutes behind.
    client: Client,
    member_objects: MemberObjects,
    cache: ClusterCache,
    registry: Arc<Registry>,
    here: (SiteName, Vec<ZoneName>),
    /// Whether NetworkPolicies are enabled for members.
    policies: bool,
    shutdown: Shutdown,
    pub(crate) events: Events,
    /// The last state of each object, and the federations whose status is written.
    known: Arc<Mutex<Watched>>,
}

type Objects = BTreeMap<FederationKey, DynamicObject>;

#[derive(Default)]
struct Watched {
    manifests: BTreeMap<FederationKey, Arc<Manifest>>,
    problems: BTreeMap<FederationKey, (String, Observed)>,
    reporting: BTreeMap<FederationKey, watch::Sender<Observed>>,
    /// The last value of the annotation that requests a full reconcile.
    asked: BTreeMap<FederationKey, Option<String>>,
    listed: Namespaces,
}

/// The objects of a watch, and whether each may be deleted without its members. A new list reports no deletions:
/// objects missing from it were deleted while the watch was interrupted.
#[derive(Default)]
struct Listed {
    there: BTreeMap<FederationKey, bool>,
    /// The objects that the new list has not contained yet.
    pub(crate) before: BTreeMap<FederationKey, bool>,
}

impl Listed {
    /// An interrupted list is read again from the beginning.
    fn begins(&mut self) {
        self.before.append(&mut self.there);
    }

    pub(crate) fn names(&mut self, object: &DynamicObject) {
        if let Some(key) = key(object) {
            self.before.remove(&key);
            self.there.insert(key, orphans(object));
        }
    }
}

/// What an object requests.
enum Declaration {
    /// A valid manifest.
    Present(Box<Manifest>),
    /// Its deletion.
    Go {
        /// Without its members, which keep running.
        orphan: bool,
    },
    /// An invalid object, with its problems.
    Wrong(String),
}

/// Parses the object like a file: with the same fields, the same checks and the same messages.
fn declaration(object: &DynamicObject) -> Declaration {
    if object.metadata.deletion_timestamp.is_some() {
        return Declaration::Go { orphan: orphans(object) };
    }
    let text = json!({
        "apiVersion": crd::API_VERSION,
        "kind": crd::KIND,
        "metadata": {
            "namespace": object.namespace(), "name": object.name_any(),
            "annotations": {manifest::PAUSE: object.annotations().get(manifest::PAUSE)},
        },
        "spec": object.data.get("spec").cloned().unwrap_or(Value::Null),
    });
    match manifest::parse(&text.to_string()).map(|mut manifests| manifests.pop()) {
        Ok(Some(manifest)) => Declaration::Present(Box::new(manifest)),
        Ok(None) => Declaration::Wrong("nothing in it".to_owned()),
        Err(error) => {
            let problems =
                error.problems.iter().map(|problem| format!("{}: {}", problem.path, problem.message));
            Declaration::Wrong(problems.collect::<Vec<_>>().join("; "))
        }
    }
}

fn observed(object: &DynamicObject, request: Request) -> Observed {
    Observed { uid: object.uid(), generation: object.metadata.generation, request }
}

pub(crate) fn key(object: &DynamicObject) -> Option<FederationKey> {
    let namespace = ObjectName::new(&object.namespace()?).ok()?;
    Some(FederationKey { namespace, name: ObjectName::new(&object.name_any()).ok()? })
}

impl SpecWatcher {
    pub(crate) fn new(
        client: Client,
        member_objects: MemberObjects,
        cache: ClusterCache,
        registry: Arc<Registry>,
        here: (SiteName, Vec<ZoneName>),
        policies: bool,
        shutdown: Shutdown,
    ) -> Self {
        let events = Events::new(member_objects.client.clone());
        Self {
            client,
            member_objects,
            cache,
            registry,
            here,
            policies,
            shutdown,
            events,
            known: Arc::default(),
        }
    }

    /// Watches the namespaces of the configuration until dropped.
    pub(crate) async fn watch(&self, section: &Kubernetes) {
        let apis = dynamic_apis(&self.client, section, &resource());
        futures::future::join_all(apis.into_iter().map(|api| self.follow(api))).await;
    }

    /// Whether each valid object of the first list of a namespace has its task.
    pub(crate) async fn has_listed(&self, namespace: &str) -> bool {
        self.known.lock().await.listed.contains(namespace)
    }

    async fn follow(&self, api: Api<DynamicObject>) {
        let config = watcher::Config::default().page_size(PAGE);
        let (mut events, mut listed) =
            (events_of(api.clone(), config, "changes of specs are not seen"), Listed::default());
        // Retried in this loop, so that an attempt never overtakes a newer state of its object.
        let mut failed_orphans = Objects::new();
        let mut retry = tokio::time::interval(ORPHAN_RETRY);
        loop {
            let event = tokio::select! {
                event = events.next() => event,
                _ = retry.tick(), if !failed_orphans.is_empty() => {
                    for (key, object) in std::mem::take(&mut failed_orphans) {
                        self.orphan(key, &object, &mut failed_orphans).await;
                    }
                    retry.reset();
                    continue;
                }
            };
            let Some(event) = event else { return };
            match event {
                watcher::Event::Apply(object) | watcher::Event::InitApply(object) => {
                    listed.names(&object);
                    self.on_apply(&object, &mut failed_orphans).await;
                }
                watcher::Event::Delete(object) => {
                    let Some(key) = key(&object) else { continue };
                    listed.there.remove(&key);
                    failed_orphans.remove(&key);
                    self.on_delete(&key, orphans(&object)).await;
                }
                watcher::Event::Init => {
                    failed_orphans.clear();
                    listed.begins();
                }
                watcher::Event::InitDone => {
                    for (key, orphan) in std::mem::take(&mut listed.before) {
                        self.on_delete(&key, orphan).await;
                    }
                    self.known.lock().await.listed.insert(api.namespace());
                    self.registry.done("manifests are read");
                }
            }
        }
    }

    async fn on_apply(&self, object: &DynamicObject, failed_orphans: &mut Objects) {
        let Some(key) = key(object) else { return };
        failed_orphans.remove(&key);
        let asked = object.annotations().get(names::RECONCILE).cloned();
        let before = self.known.lock().await.asked.insert(key.clone(), asked.clone());
        // A new object is reconciled anyway.
        if asked.is_some() && before.is_some_and(|before| before != asked) {
            tracing::info!(federation = %key, asked, "full reconcile requested");
            self.registry.reconcile(&key).await;
        }
        match declaration(object) {
            Declaration::Present(manifest) => match misfit(&self.here, &manifest) {
                None => self.apply_declaration(object, &key, *manifest).await,
                Some(problem) => self.reject(object, &key, problem).await,
            },
            Declaration::Wrong(problem) => self.reject(object, &key, problem).await,
            Declaration::Go { orphan: true } => {
                tracing::warn!(federation = %key, "deleting the FederatedEtcd without its members, as annotated");
                self.orphan(key, object, failed_orphans).await;
            }
            Declaration::Go { orphan: false } => {
                self.report(&key, observed(object, Request::Deletion)).await;
                self.registry.deleted(&key).await;
                let gone = self.registry.published(&key).is_none_or(|published| published.gone);
                if gone {
                    self.hold(object, false).await;
                }
            }
        }
    }

    /// Lets the object go without its members. If that fails, both stay, and the object is added to `failed`.
    async fn orphan(&self, key: FederationKey, object: &DynamicObject, failed: &mut Objects) {
        let Err(error) = self.member_objects.disown(&key, self.policies).await else {
            return self.hold(object, false).await;
        };
        let reason = Reason::new(Code::OrphanFailed).site(&self.here.0).detail(error.to_string());
        let problem = format!("cannot release its members: {error}");
        self.fail(&key, observed(object, Request::FailedOrphan(Box::new(reason))), problem).await;
        failed.insert(key, object.clone());
    }

    async fn apply_declaration(&self, object: &DynamicObject, key: &FederationKey, manifest: Manifest) {
        let (observed, manifest) = (observed(object, Request::Spec(manifest.digest)), Arc::new(manifest));
        let reconciles = {
            let mut known = self.known.lock().await;
            // It may have been rejected from its creation on, and then owns nothing yet.
            let corrected = known.problems.remove(key).is_some();
            self.report_problems(&known);
            // An object that replaced another one while the watch was interrupted is new, even with the same content.
            let same = known.reporting.get(key).is_some_and(|last| last.borrow().uid == observed.uid);
            if same && !corrected && known.manifests.get(key) == Some(&manifest) {
                drop(known);
                self.report(key, observed).await;
                return;
            }
            let before = known.manifests.insert(key.clone(), Arc::clone(&manifest));
            // The budget of a single voter may be open.
            let single = |manifest: &Manifest| manifest.spec.members == Some(1);
            corrected
                || before.is_some_and(|before| {
                    before.workloads != manifest.workloads || single(&before) != single(&manifest)
                })
        };
        tracing::info!(federation = %key, digest = %manifest.digest.short(), "FederatedEtcd read");
        // A task that is older than its object, such as one for a record, has looked for the object in vain.
        let late = !object.finalizers().iter().any(|held| held == names::FINALIZER)
            && self.registry.published(key).is_some();
        // The finalizer comes first: once members run, the object must not disappear without the agent.
        self.hold(object, true).await;
        self.registry.manifest(manifest).await;
        // Existing objects have the previous `FederatedEtcd` as their owner, or none, and need this one.
        if self.report(key, observed).await || reconciles || late {
            self.registry.reconcile(key).await;
        }
    }

    /// An invalid object changes nothing; the last valid state stays effective.
    async fn reject(&self, object: &DynamicObject, key: &FederationKey, problem: String) {
        let reason = Reason::new(Code::SpecRejected).site(&self.here.0).detail(problem.as_str());
        self.fail(key, observed(object, Request::Rejected(Box::new(reason))), problem).await;
    }

    /// Reports a problem of an object in the log, in the report of the site and in the status.
    async fn fail(&self, key: &FederationKey, observed: Observed, problem: String) {
        let mut known = self.known.lock().await;
        if known.problems.get(key).is_some_and(|(_, last)| *last == observed) {
            return;
        }
        tracing::error!(federation = %key, problem, "cannot apply a FederatedEtcd; nothing is changed");
        known.problems.insert(key.clone(), (problem, observed.clone()));
        self.report_problems(&known);
        drop(known);
        // The task of a federation that is gone may end at any moment.
        if self.registry.published(key).is_some_and(|published| !published.gone || published.own.is_some()) {
            self.report(key, observed).await;
        } else {
            self.shutdown.spawn_until(Box::pin(self.writer(key).reject(self.here.0.clone(), observed)));
        }
    }

    fn writer(&self, key: &FederationKey) -> StatusWriter {
        let api =
            Api::namespaced_with(self.member_objects.client.clone(), key.namespace.as_str(), &resource());
        StatusWriter { api, key: key.clone(), events: self.events.clone(), cache: self.cache.clone() }
    }

    fn report_problems(&self, known: &Watched) {
        let reported = known.problems.iter().map(|(key, (problem, _))| format!("{key}: {problem}"));
        self.registry.set_problems(reported.collect());
    }

    /// Processes a deleted object: its finalizer was removed, by the agent or by the operator.
    async fn on_delete(&self, key: &FederationKey, orphan: bool) {
        let mut known = self.known.lock().await;
        known.manifests.remove(key);
        known.problems.remove(key);
        known.asked.remove(key);
        self.report_problems(&known);
        drop(known);
        // The last state of the object decides: if it was deleted without its members, they keep running.
        if orphan {
            self.registry.undeclared(key).await;
        } else {
            self.registry.deleted(key).await;
        }
    }

    /// Starts writing the status, as long as the federation has a task. Returns whether the object has replaced another one, and so
    /// has no status yet.
    async fn report(&self, key: &FederationKey, observed: Observed) -> bool {
        let mut known = self.known.lock().await;
        if let Some(reporting) = known.reporting.get(key) {
            let another = reporting.borrow().uid != observed.uid;
            reporting.send_if_modified(|last| std::mem::replace(last, observed) != *last);
            return another;
        }
        let (sender, mut object) = watch::channel(observed);
        known.reporting.insert(key.clone(), sender);
        drop(known);
        let mut task = Some(self.registry.federation(key).await);
        let (key, writer) = (key.clone(), self.writer(key));
        let (known, registry) = (Arc::clone(&self.known), Arc::clone(&self.registry));
        self.shutdown.spawn_until(async move {
            while let Some(handle) = task {
                writer.follow(&mut object, handle.watch()).await;
                // Under the lock, so that a new object either finds this writer or starts another.
                let mut known = known.lock().await;
                task = registry.successor(&key).await;
                if task.is_none() {
                    known.reporting.remove(&key);
                }
            }
        });
        false
    }

    /// Adds or removes the finalizer, with a few attempts: a longer outage of the API server is reported elsewhere too.
    async fn hold(&self, object: &DynamicObject, held: bool) {
        let Some(key) = key(object) else { return };
        let api: Api<DynamicObject> =
            Api::namespaced_with(self.client.clone(), key.namespace.as_str(), &resource());
        let failing = Failing::default();
        for _ in 0..TRIES {
            match finalizer(&api, object, held).await {
                Ok(()) => return,
                Err(error) => {
                    let error = chain(&error);
                    if failing.is_new(&error) {
                        tracing::warn!(federation = %key, held, error, "cannot update the finalizer");
                    }
                }
            }
            tokio::time::sleep(RECONCILE_RETRY).await;
        }
    }
}

/// Whether an object was deleted or replaced by another one of the same name, which has another uid.
pub(crate) fn is_another(status: &Status) -> bool {
    let mut causes = status.details.iter().flat_map(|details| &details.causes);
    [404, 409].contains(&status.code) || causes.any(|cause| cause.field == "metadata.uid")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn object(name: &str) -> DynamicObject {
        let mut object = DynamicObject::new(name, &resource()).within("etcd");
        object.annotations_mut().insert(names::ORPHAN.to_owned(), (name == "orphan").to_string());
        object
    }

    #[test]
    fn what_a_new_list_does_not_name_has_gone() {
        let mut listed = Listed::default();
        for name in ["main", "orphan", "other"] {
            listed.names(&object(name));
        }
        listed.begins();
        listed.names(&object("main"));
        // The list was interrupted.
        listed.begins();
        listed.names(&object("other"));
        listed.names(&object("main"));
        let gone: Vec<_> = listed.before.iter().map(|(key, orphan)| (key.name.as_str(), *orphan)).collect();
        assert_eq!(gone, [("orphan", true)]);
    }
}
