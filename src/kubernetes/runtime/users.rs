//! Reconciles the `EtcdUser`s of a federation whenever they, or what they depend on, have changed.

use std::sync::Arc;
use std::time::Duration;

use quorate_agent::handle::Handle;
use quorate_link::clock::Clock;

use super::{KubernetesRuntime, client_secret};
use crate::queue::Priority;
use crate::users::Users;
use crate::users::reconcile::{Pass, Reconciler, Situation};

/// An election, or the start of this agent, is over before that and changes the status of no user.
const LEADERLESS_GRACE: Duration = Duration::from_secs(15);

/// What the rest of the runtime needs to know of the users.
#[derive(Default)]
pub(super) struct Published {
    /// Their CAs, PEM; none while they are not read.
    pub(super) roots: Option<String>,
    /// The count of changes of roots with which their Secrets are up to date.
    pub(super) written: Option<u64>,
}

impl KubernetesRuntime {
    /// Runs until dropped.
    pub(crate) async fn follow_users(self: Arc<Self>, users: Users, handle: Handle) {
        let (shared, federation) = (&self.shared, &self.shared.federation);
        let (mut updates, mut changes) = (handle.watch(), users.changes.of(federation));
        let (mut requested, mut progress) =
            (shared.reconciler.requested.subscribe(), shared.reconciler.progress.clone());
        // Most of a thousand federations have no users, and need no memory for them.
        let (mut reconciler, mut leaderless) = (None::<Box<Reconciler>>, None::<Clock>);
        let mut permit = None;
        loop {
            changes.mark_unchanged();
            let (objects, published) = (users.of(federation), Arc::clone(&updates.borrow_and_update()));
            let (requests, scope) = {
                let now = requested.borrow_and_update();
                (now.renewals, now.scope)
            };
            let written = progress.borrow_and_update().client_roots;
            let desired = published.effective.as_ref().and_then(|spec| spec.authentication());
            let has_leader = published.status.leader.is_some();
            leaderless = (!has_leader).then(|| leaderless.unwrap_or_else(Clock::start));
            let grace = leaderless.and_then(|since| LEADERLESS_GRACE.checked_sub(since.elapsed()));
            let mut pause = Duration::MAX;
            match objects {
                None => {
                    shared.users.lock().written = written.filter(|_| users.is_unserved(federation));
                }
                Some(objects) if objects.is_empty() && desired.is_none() && reconciler.is_none() => {
                    self.publish_users(Published { roots: Some(String::new()), written });
                }
                Some(_) if let Some(grace) = grace => pause = grace,
                // After a start all federations get here at the same moment. What was read is stale after the wait.
                Some(_) if reconciler.is_none() && permit.is_none() => {
                    permit = Some(
                        shared.reconciler.context.queue.turn(&federation.namespace, Priority::Routine).await,
                    );
                    continue;
                }
                Some(objects) => {
                    let reconciler = reconciler.get_or_insert_default();
                    let work = async {
                        let situation = Situation {
                            etcd: scope
                                .filter(|_| !published.gone)
                                .map(|scope| (scope, published.status.epoch)),
                            connection: client_secret::connection(&shared.folder),
                            has_leader,
                            authentication: (desired, published.status.authentication),
                            renewals: (requests, written),
                        };
                        // The Secret of the federation is about to be written.
                        if situation.connection.is_none() && has_leader {
                            return Duration::MAX;
                        }
                        let (site, member_objects, view) =
                            (&shared.site, shared.api(), published.view.as_deref());
                        let pause = reconciler
                            .run(&Pass {
                                site,
                                member_objects,
                                federation,
                                objects: &objects,
                                view,
                                situation,
                            })
                            .await;
                        let written = written.filter(|_| reconciler.is_current());
                        self.publish_users(Published { roots: reconciler.roots(), written });
                        pause
                    };
                    pause = Box::pin(work).await;
                }
            }
            drop((published, permit.take()));
            tokio::select! {
                next = updates.changed() => if next.is_err() { return },
                next = progress.changed() => if next.is_err() { return },
                // Neither fails: `self` holds the senders.
                _ = changes.changed() => {}
                _ = requested.changed() => {}
                () = tokio::time::sleep(pause) => {}
            }
        }
    }

    fn publish_users(&self, Published { roots, written }: Published) {
        let mut published = self.shared.users.lock();
        published.written = written;
        if roots.is_some() && published.roots != roots {
            published.roots = roots;
            self.shared.supervisors.facts_changed();
        }
    }
}
