//! Automatic backups (docs/internals/backup.md). The agent beside the raft leader backs etcd up and copies the files to
//! the agents of other sites. Each has its own [`crate::local_backups`], which `quorate snapshot` reads like any other backup.
//! `quorate_core::backup` decides; this module reads etcd, and writes, copies and audits the files.
//!
//! A bucket that the spec names gets the same files, and is a complete backup of its own.
//!
//! Making backups gives no authority over anything (rule I17). Two agents may do it at once during a leader change: a
//! revision has one content, so their files only overlap.

pub mod access;
mod bucket;
mod evidence;
mod feed;
mod file;
mod gather;
mod keys;
mod moving;
mod overdue;
mod ownership;
mod panics;
mod promotion;
pub mod reader;
mod replicate;
mod save;
mod stage;
mod survey;

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::{self, BoxFuture, OptionFuture};
use quorate_core::backup::{Assignment, Duties, Role};
use quorate_core::controller::{Names, Sender};
use quorate_core::id::Uid;

use crate::adapters::Runtime;
use crate::etcd::EtcdPorts;
use crate::local_backups::LocalBackups;
use crate::peers::FederationPeers;
pub use bucket::open;

/// The parts that automatic backups need.
pub struct Backups<R> {
    /// The site and the federation.
    pub names: Names,
    /// Provides backup files.
    pub runtime: Arc<R>,
    /// Provides the state of the local members.
    pub etcd: Arc<EtcdPorts>,
    /// Receive copies.
    pub peers: FederationPeers,
    /// The local backup store, with the job that the controller has assigned.
    pub local_backups: LocalBackups,
}

impl<R: Runtime> Backups<R> {
    /// Runs until it is dropped with the federation's task.
    pub async fn run(self: Arc<Self>) {
        // A verification may take minutes, and does not depend on which site makes the backups.
        let all = || {
            future::join4(
                self.follow_job(),
                self.follow_keys(),
                self.follow_stage(),
                self.local_backups.maintain(),
            )
        };
        panics::reported(&self.local_backups, all).await;
    }

    async fn follow_job(&self) {
        let mut job = self.local_backups.0.job.subscribe();
        loop {
            let assignment = job.borrow_and_update().assignment.clone();
            let work = future::join_all(self.work(&assignment)).then(|_| future::pending());
            tokio::select! {
                biased;
                // This does not fail: the sender lives as long as `self`.
                _ = job.wait_for(|job| job.assignment != assignment) => {}
                () = work => {}
            }
        }
    }

    /// The parts of an assignment. Boxed: most of a thousand federations need none of them.
    fn work<'a>(&'a self, assignment: &'a Assignment) -> Vec<BoxFuture<'a, ()>> {
        let mut work: Vec<_> =
            assignment.survey.map(|spec| self.survey(assignment, spec).boxed()).into_iter().collect();
        let Some(uid) = assignment.uid else { return work };
        work.extend(assignment.gather.map(|epoch| self.gather(assignment, uid, epoch).boxed()));
        work.extend(self.duties(assignment, uid));
        if matches!(assignment.role, Role::Save(_) | Role::Share) {
            work.extend(assignment.others.iter().map(|site| self.copy(assignment, site).boxed()));
            work.push(self.copy_to_standbys(assignment).boxed());
        }
        match &assignment.role {
            Role::Save(slot) => {
                work.push(self.save(slot).boxed());
                let standby = assignment.standby().filter(|site| **site != self.names.site);
                work.extend(standby.map(|site| self.feed(assignment, slot, site).boxed()));
                work.extend(
                    assignment.spec.store.iter().map(|url| self.upload(assignment, uid, slot, url).boxed()),
                );
                work.extend(
                    assignment
                        .spec
                        .previous_store
                        .iter()
                        .map(|url| self.move_on(assignment, uid, url).boxed()),
                );
            }
            Role::Deleted => work.push(self.label_deleted(assignment).boxed()),
            Role::Hold | Role::Share => {}
        }
        work
    }

    /// The parts that a standby adds at any site.
    fn duties<'a>(&'a self, assignment: &'a Assignment, uid: Uid) -> Vec<BoxFuture<'a, ()>> {
        let Some(Duties { standby, announces, saves }) = assignment.duties.as_deref() else {
            return Vec::from_iter(assignment.bound.then(|| self.local_backups.drop_tail().boxed()));
        };
        let store = assignment.spec.store.as_deref().map(|url| (uid, url));
        let watch = match standby {
            Some(site) if *site == self.names.site => Some(self.local_backups.audit_tail(uid).boxed()),
            Some(site) => {
                let labels = store.map(|store| self.watch_for_promotion(assignment, store, site));
                Some(
                    future::join(self.local_backups.drop_tail(), OptionFuture::from(labels))
                        .map(drop)
                        .boxed(),
                )
            }
            None => None,
        };
        let announce =
            store.zip(announces.as_ref()).map(|(store, own)| self.announce(assignment, store, own).boxed());
        let save = saves.as_ref().map(|member| self.save_late_writes(assignment, uid, member).boxed());
        [watch, announce, save].into_iter().flatten().collect()
    }
}

const fn sender(assignment: &Assignment) -> Sender {
    Sender { uid: assignment.uid, epoch: assignment.epoch }
}
