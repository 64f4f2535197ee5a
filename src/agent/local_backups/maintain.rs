//! Audits, verifies and prunes the local backups, whichever site makes them (docs/internals/backup.md).

use std::time::Duration;

use futures::future;
use quorate_core::backup::{Assignment, BackupJob, Depth, Role, Schedule, Sets};
use quorate_core::federation::spec::BackupSpec;
use quorate_core::id::{FileId, Uid};
use quorate_link::backoff::Backoff;
use quorate_link::clock::Clock;
use quorate_link::repeats::Failing;
use tokio::sync::Semaphore;

use super::listing::Label;
use super::{LocalBackups, child};
use crate::adapters::Variables;
use crate::fault::Fault;

/// Verifications at the same time, each in a process of 50 MiB: an agent may have a thousand federations.
static AT_ONCE: Semaphore = Semaphore::const_new(2);
/// Pause after a failed verification; doubled each time.
pub(crate) const VERIFY_RETRY: Duration = Duration::from_secs(20);
pub(crate) const VERIFY_RETRY_MAX: Duration = Duration::from_mins(10);
/// Pause after a folder could not be read.
const LIST_RETRY: Duration = Duration::from_secs(5);

/// The uid whose files are looked after, and whether the site is bound to it.
fn maintained(assignment: &Assignment) -> Option<(Uid, bool)> {
    assignment.uid.filter(|_| assignment.role != Role::Deleted).map(|uid| (uid, assignment.bound))
}

/// Whether the newest epoch has replaced another one within the day for which a rollback can be taken back.
fn restored_lately(sets: &Sets, now_s: u64) -> bool {
    let (all, epoch) = (sets.newest_first(), sets.newest().map(|set| set.head.epoch));
    let (after, before): (Vec<_>, Vec<_>) = all.into_iter().partition(|set| Some(set.head.epoch) == epoch);
    !before.is_empty() && after.iter().all(|set| now_s.saturating_sub(set.head.file.made_s) < 24 * 3_600)
}

impl LocalBackups {
    /// Lists, reads, verifies and prunes the files whenever that is due. Never returns.
    pub(crate) async fn maintain(&self) {
        let mut job = self.0.job.subscribe();
        loop {
            let now = maintained(&job.borrow_and_update().assignment);
            let work = async {
                let Some((uid, bound)) = now else { return future::pending().await };
                // Before the site is bound, the backups may be all that is left: nothing of them is deleted.
                let verify = future::OptionFuture::from(bound.then(|| self.verify_loop(uid)));
                future::join3(self.list_loop(bound), self.read_loop(uid), verify).await;
            };
            tokio::select! {
                biased;
                // This does not fail: the sender lives as long as `self`.
                _ = job.wait_for(|job| maintained(&job.assignment) != now) => {}
                () = work => {}
            }
        }
    }

    fn interval(&self) -> Duration {
        Duration::from_millis(self.0.job.borrow().assignment.schedule().audit_ms())
    }

    /// Notices missing files.
    async fn list_loop(&self, bound: bool) {
        let (failing, mut swept, mut asked) = (Failing::default(), !bound, true);
        loop {
            // Boxed, like all work here: this waits most of the time, once for each federation.
            let listed = Box::pin(self.list(bound, &mut swept)).await;
            if asked {
                self.announce();
            }
            if let Some(fault) = listed.as_ref().err().filter(|fault| failing.is_new(&fault.to_string())) {
                tracing::warn!(place = self.path(), %fault, "the backups cannot be audited");
            }
            let pause = if listed.is_ok() { self.interval() } else { LIST_RETRY };
            asked = tokio::time::timeout(pause, self.0.list_now.notified()).await.is_ok();
        }
    }

    async fn list(&self, bound: bool, swept: &mut bool) -> Result<(), Fault> {
        let (repository, begun_ms) = (self.repository()?, self.0.clock.now_ms());
        let listed = repository.list(false).await;
        self.edit_unpublished(|local| local.listed(begun_ms));
        self.found(&repository, listed)?;
        if bound {
            repository.unlabel(|label| matches!(label, Label::Deleted(..))).await?;
        }
        if !std::mem::replace(swept, true) {
            repository.sweep().await?;
        }
        Ok(())
    }

    /// Notices damaged files: the newest set is read after the start and after each request, and all files twice a day.
    async fn read_loop(&self, uid: Uid) {
        let (mut job, mut files) = (self.0.job.subscribe(), self.0.files.subscribe());
        let mut read_all_s = Clock::unix_seconds();
        loop {
            let (request, now_s) = (job.borrow_and_update().wanted.request, Clock::unix_seconds());
            files.mark_unchanged();
            let depth = if !self.edit_unpublished(|local| local.has_audited(request)) {
                Depth::Newest
            } else if Schedule::read_all_due(uid, read_all_s, now_s) {
                Depth::All
            } else {
                Depth::Unread
            };
            let another = |job: &BackupJob| job.wanted.request > request;
            if depth > Depth::Unread || self.sets().is_ok_and(|sets| !sets.to_read(depth).is_empty()) {
                let read = tokio::select! {
                    read = Box::pin(self.scan(depth)) => read,
                    _ = job.wait_for(another), if depth != Depth::Newest => continue,
                };
                if read.is_err() {
                    tokio::time::sleep(LIST_RETRY).await;
                    continue;
                }
            }
            self.edit_state(|local| local.audited(request));
            read_all_s = if depth == Depth::All { now_s } else { read_all_s.min(now_s) };
            tokio::select! {
                _ = job.wait_for(another) => {}
                _ = files.changed() => {}
                () = tokio::time::sleep(self.interval()) => {}
            }
        }
    }

    /// Verifies each new full snapshot, and then deletes expired files.
    async fn verify_loop(&self, uid: Uid) {
        let (mut files, mut wait) = (self.0.files.subscribe(), Backoff::new(VERIFY_RETRY, VERIFY_RETRY_MAX));
        let unverified = || self.edit_unpublished(|local| local.unverified());
        loop {
            files.mark_unchanged();
            let Some(set) = unverified() else {
                wait.reset();
                if self.sets().is_ok_and(|sets| !sets.obsolete().is_empty()) {
                    drop(Box::pin(self.tidy()).await);
                }
                let _ = files.changed().await;
                continue;
            };
            Box::pin(self.verify(uid, set)).await;
            let _ = tokio::time::timeout(wait.pause(), files.wait_for(|()| unverified() != Some(set))).await;
        }
    }

    async fn verify(&self, uid: Uid, set: FileId) {
        // Half of the room is for the next backup set, as long as that is not verified.
        let undoable = self.sets().map_or(true, |sets| restored_lately(&sets, Clock::unix_seconds()));
        let most = if self.keeps_newest_only() && !undoable { 0 } else { self.size_limit() / 2 };
        let verified = self.prune(&self.path(), uid, Some(most), None).await;
        // A bad file is found and replaced; that is no failure of the whole set.
        let scanned = self.scan(if verified.is_ok() { Depth::Modified } else { Depth::Newest }).await;
        match verified {
            Ok(()) if scanned.is_ok() => drop(self.tidy().await),
            Err(fault) if self.edit_unpublished(|local| local.unverified()) == Some(set) => {
                tracing::warn!(%fault, "backups not verified; nothing was deleted");
                self.edit_state(|local| local.reject(set, fault.to_string()));
            }
            _ => {}
        }
    }

    /// Deletes what is left of sets that a verified one has replaced.
    async fn tidy(&self) -> Result<(), Fault> {
        let repository = self.repository()?;
        let tidied = async { repository.unlist(Sets::obsolete).await.and(repository.sweep().await) }.await;
        self.found(&repository, Ok(()))?;
        tidied.inspect_err(|fault| tracing::warn!(%fault, "unusable backup files are not deleted yet"))
    }

    /// Verifies the newest backup of a uid at a place in a subprocess, and deletes expired ones if it is good.
    pub(crate) async fn prune(
        &self,
        place: &str,
        uid: Uid,
        max_bytes: Option<u64>,
        credentials: Option<&Variables>,
    ) -> Result<(), Fault> {
        // The semaphore is never closed.
        let _turn = AT_ONCE.acquire().await;
        let keep_changes_hours =
            self.0.job.borrow().assignment.spec.keep_changes_hours.unwrap_or(BackupSpec::KEEP_CHANGES_H);
        let job =
            child::Job::Prune { place: place.to_owned(), of: uid.to_string(), keep_changes_hours, max_bytes };
        let secrets = child::Secrets { identities: Some(&self.identities()), credentials };
        job.run(&self.0.program, &self.0.folder, secrets).await.map(drop)
    }
}
