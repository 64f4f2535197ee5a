//! Copies the backup files to a bucket or a folder that the spec names, as a complete backup: `quorate snapshot` can
//! restore it when no site is left.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future;
use quorate_backup::journal::folder;
use quorate_backup::store::Store;
use quorate_core::backup::history::{self, Verdict};
use quorate_core::backup::{Assignment, Depth, File, Schedule, Sets};
use quorate_core::id::{FileId, Slot, Uid};
use quorate_core::reason::{Code, Reason};
use quorate_link::backoff::Backoff;
use quorate_link::clock::Clock;
use tokio::sync::Notify;
use uuid::Uuid;

use super::overdue::{OnDrop, bytes, watched};
use super::ownership::Owner;
use super::replicate::Attempts;
use super::{Backups, access};
use crate::adapters::{Runtime, Variables};
use crate::fault::Fault;
use crate::local_backups::listing::Label;
use crate::local_backups::repository::Repository;
use crate::local_backups::{fault, maintain};

/// A store that is open.
pub(super) struct Bucket {
    pub(super) repository: Arc<Repository>,
    /// Its own credentials, if it has any.
    credentials: Option<Variables>,
    /// Whether it separates two writers. Otherwise nothing is ever deleted (docs/internals/backup.md).
    pub(super) excludes: bool,
    /// It has got files.
    supplied: Notify,
    /// It has lost some.
    damaged: Notify,
}

/// What the writer of a store remembers when it opens that again.
struct Writer<'a> {
    attempts: Attempts<'a>,
    /// The last file of the store that was compared with etcd, and whether etcd holds its state.
    compared: Option<(FileId, bool)>,
    /// When its newest set was read last, in seconds since 1970.
    read_s: u64,
    /// It has lost files, and has not got them again.
    damaged: bool,
}

/// Opens a store with these credentials, or with those of the agent.
pub fn open(url: &str, credentials: Option<&Variables>) -> Result<Store, Fault> {
    let opened = match credentials {
        Some(variables) => Store::open_with(url, variables.iter().cloned()),
        None => Store::open(url),
    };
    opened.map_err(|error| fault(&error.into()))
}

impl<R: Runtime> Backups<R> {
    pub(super) async fn opened(&self, assignment: &Assignment, uid: Uid, url: &str) -> Result<Bucket, Fault> {
        let folders = self.folders(assignment, url, assignment.spec.credentials.as_deref()).await?;
        folders.permit(url)?;
        let credentials = folders.credentials.clone();
        // Now, because it may be impossible to prove later whose they are.
        for (store, _) in folders.all.iter().filter(|(_, owner)| matches!(owner, Owner::Unlabelled)) {
            Repository::new(store.clone(), uid, self.names.site.clone())
                .label(Label::name(&self.names.federation))
                .await?;
        }
        let mut store = open(url, credentials.as_ref())?;
        let probe = format!("{}/probe/{}", folder(&uid.to_string()), Uuid::from_u128(crate::ids::uuid()));
        let excludes = store.excludes(&probe).await.map_err(|error| fault(&error.into()))?;
        if !excludes {
            // During a leader change two sites may write; an overwritten entry would break the whole backup set.
            store =
                open(&format!("{}/{}", store.url(), self.names.site), credentials.as_ref())?.of_one_writer();
            folders.permit(store.url())?;
            tracing::warn!(
                url = store.url(),
                "this store does not support conditional writes: each site has its own folder, and nothing is ever deleted"
            );
        }
        let repository = Repository::new(store, uid, self.names.site.clone());
        Ok(Bucket { repository, credentials, excludes, supplied: Notify::new(), damaged: Notify::new() })
    }

    /// Keeps a store supplied with the newest backup set, and audits it. Never returns.
    pub(super) async fn upload(&self, assignment: &Assignment, uid: Uid, slot: &Slot, url: &str) {
        let attempts = Attempts::new(&self.names.site, url);
        let mut writer = Writer { attempts, compared: None, read_s: Clock::unix_seconds(), damaged: false };
        let _forgotten =
            OnDrop(|| self.local_backups.edit_state(|local| (local.stored, local.unpruned) = (None, None)));
        loop {
            let mut used = None;
            let stowed = Box::pin(async {
                let bucket = self.answered(url, 0, Box::pin(self.opened(assignment, uid, url))).await?;
                if !bucket.excludes {
                    self.unpruned(Some(format!(
                        "{url} has no conditional writes, so nothing is deleted there"
                    )));
                }
                used.clone_from(&bucket.credentials);
                future::try_join(
                    self.upload_loop(assignment, slot, &bucket, &mut writer),
                    self.prune_loop(&bucket),
                )
                .await
            });
            let Err(fault) = stowed.await;
            // Tokens expire, and keys are rotated: only a failure with the present ones is reported.
            let present = Box::pin(self.runtime.credentials(url, assignment.spec.credentials.as_deref()));
            if used.is_some() && present.await.is_ok_and(|present| present != used) {
                continue;
            }
            self.failed(&mut writer.attempts, &fault, writer.damaged || access::is_forbidden(&fault)).await;
        }
    }

    /// Runs requests to a store, and reports what it lacks while they hang.
    async fn answered<T>(&self, url: &str, bytes: u64, requests: Pin<Box<impl Future<Output = T>>>) -> T {
        let problem = |age_s| {
            let (stored, last) = (self.local_backups.copies().stored, self.local_backups.copies().last);
            let has = stored.map_or_default(|stored| format!(", and has revision {stored} of {last}"));
            Reason::new(Code::BackupNotCopied)
                .site(&self.names.site)
                .detail(format!("{url} has hung for {age_s} s{has}"))
        };
        watched(&self.local_backups, (url, bytes), problem, requests).await
    }

    fn unpruned(&self, why: Option<String>) {
        self.local_backups.edit_state(|local| local.unpruned = why.map(Into::into));
    }

    async fn upload_loop(
        &self,
        assignment: &Assignment,
        slot: &Slot,
        bucket: &Bucket,
        writer: &mut Writer<'_>,
    ) -> Result<Infallible, Fault> {
        let (there, mut files) = (&bucket.repository, self.local_backups.0.files.subscribe());
        let (every, mut listed) =
            (Duration::from_millis(assignment.schedule().remote_audit_ms()), None::<Clock>);
        loop {
            files.mark_unchanged();
            if listed.is_none_or(|at| at.elapsed() >= every) {
                let now_s = Clock::unix_seconds();
                let due = Schedule::read_all_due(there.uid, writer.read_s, now_s);
                listed = Some(Clock::start());
                // Older sets are not downloaded: they could not be replaced anyway.
                let (depth, size) =
                    if due { (Depth::Newest, bytes(&self.offered())) } else { (Depth::Modified, 0) };
                self.answered(there.store.url(), size, Box::pin(there.audit(depth))).await?;
                writer.read_s = now_s;
                writer.damaged |= there.sets().newest().is_some_and(|set| !set.is_whole());
            }
            if self
                .answered(there.store.url(), 0, Box::pin(self.may_continue(assignment, slot, there, writer)))
                .await?
            {
                self.note_stored(assignment, there);
                Box::pin(self.upload_missing(bucket)).await?;
                self.note_stored(assignment, there);
                writer.damaged = false;
                self.succeeded(&mut writer.attempts);
            }
            tokio::select! {
                _ = files.changed() => {}
                () = bucket.damaged.notified() => {}
                () = tokio::time::sleep(every.saturating_sub(listed.map_or(every, |at| at.elapsed()))) => {}
            }
        }
    }

    fn note_stored(&self, assignment: &Assignment, there: &Repository) {
        let stored = there.sets().current(assignment.epoch).map(|set| set.last().last);
        self.local_backups.edit_state(|local| local.stored = stored);
    }

    /// Rule I19 for the files that only the store has: the whole site may have been put back, with its own backups.
    async fn may_continue(
        &self,
        assignment: &Assignment,
        slot: &Slot,
        there: &Repository,
        writer: &mut Writer<'_>,
    ) -> Result<bool, Fault> {
        let (ours, theirs, key) =
            (self.local_backups.sets()?, there.sets(), format!("{} compared", there.store.url()));
        let Some(own) = ours.current(assignment.epoch).filter(|_| ours.divergence().is_none()) else {
            return Ok(false);
        };
        let unknown = theirs.current(assignment.epoch).filter(|set| ours.file(set.last().id).is_none());
        let Some(set) = unknown else {
            if theirs.divergence().is_some() {
                there.diverged(None).await?;
            }
            self.local_backups.set_problem(&key, None);
            return Ok(true);
        };
        let (last, leader) = (*set.last(), self.local_backups.0.job.borrow().leader);
        let mut diverged = theirs.divergence();
        if let Some(leader) = leader.filter(|_| writer.compared.is_none_or(|(id, _)| id != last.id)) {
            let verdict = history::judge(set, &self.evidence(slot, &leader, Some((there, set))).await?);
            diverged = match verdict {
                Verdict::Holds => None,
                Verdict::Unknown => diverged,
                Verdict::Diverged => Some(last.last),
            };
            if diverged != theirs.divergence() {
                there.diverged(diverged.map(|at| (assignment.epoch, at))).await?;
            }
            // The local backups must not overtake those of the store: a restore takes what gets further.
            if let Some(at) = diverged.filter(|_| !ours.reaches(set)) {
                let here = self.local_backups.repository()?;
                here.diverged(Some((assignment.epoch, at))).await?;
                self.local_backups.found(&here, Ok(()))?;
                Box::pin(self.fetch(assignment, there)).await?;
            }
            writer.compared = Some((last.id, verdict == Verdict::Holds));
        }
        self.local_backups.set_problem(
            &key,
            diverged.map(|at| {
                history::diverged(&self.names.site, &format!("the backups in {}", there.store.url()), at)
            }),
        );
        // A restore applies all later changes to the newest full snapshot, whichever set they belong to.
        let safe = writer.compared == Some((last.id, true)) || own.head.file.last >= last.last;
        if diverged.is_none() && !safe && writer.compared.is_some() {
            self.local_backups.edit_unpublished(|local| local.close(own.head.set));
        }
        Ok(diverged.is_none() && safe)
    }

    /// Copies what the store lacks.
    async fn upload_missing(&self, bucket: &Bucket) -> Result<(), Fault> {
        let (here, there, offered) = (self.local_backups.repository()?, &bucket.repository, self.offered());
        let lacking = there.sets().lacks(&offered.iter().map(|file| file.id).collect::<Vec<_>>());
        let files: Vec<File> = offered.iter().filter(|file| lacking.contains(&file.id)).copied().collect();
        let copied = async {
            if !offered.is_empty() {
                there.label(Label::name(&self.names.federation)).await?;
                // A store with a retention period keeps it; then it is void once there are newer data.
                drop(there.unlabel(|label| matches!(label, Label::Deleted(..))).await);
            }
            for entry in here.entries(&files).await? {
                there.take(&here.store, entry).await?;
            }
            Ok(())
        };
        self.suspecting(self.answered(there.store.url(), bytes(&files), Box::pin(copied)).await).await?;
        bucket.supplied.notify_one();
        Ok(())
    }

    /// Verifies each new set of the store, and deletes what `quorate snapshot prune` does. That downloads the whole set;
    /// new files do not wait for it.
    async fn prune_loop(&self, bucket: &Bucket) -> Result<Infallible, Fault> {
        let (there, mut wait) =
            (&bucket.repository, Backoff::new(maintain::VERIFY_RETRY, maintain::VERIFY_RETRY_MAX));
        let (url, key) = (there.store.url(), format!("{} verified", there.store.url()));
        let hangs = |age_s| {
            Reason::new(Code::BackupUnverified)
                .site(&self.names.site)
                .detail(format!("{url}: that has taken {age_s} s"))
        };
        let unverified = || there.sets().unverified().filter(|_| bucket.excludes);
        loop {
            bucket.supplied.notified().await;
            while let Some(set) = unverified() {
                let pruned =
                    Box::pin(self.local_backups.prune(url, there.uid, None, bucket.credentials.as_ref()));
                // It may wait for its turn behind those of other federations, so it gets an hour more.
                let pruned = watched(
                    &self.local_backups,
                    (&key, bytes(&self.offered()) + (3_600 << 20)),
                    hangs,
                    pruned,
                )
                .await;
                Box::pin(there.audit(if pruned.is_ok() { Depth::Modified } else { Depth::Newest })).await?;
                bucket.damaged.notify_one();
                if unverified() != Some(set) {
                    self.unpruned(pruned.err().map(|fault| format!("nothing is deleted in {url}: {fault}")));
                    continue;
                }
                if let Err(fault) = pruned {
                    let problem = Reason::new(Code::BackupUnverified).site(&self.names.site);
                    self.local_backups.set_problem(&key, Some(problem.detail(format!("{url}: {fault}"))));
                }
                tokio::time::sleep(wait.pause()).await;
            }
            wait.reset();
            self.local_backups.set_problem(&key, None);
            if bucket.excludes {
                Box::pin(there.unlist(Sets::obsolete)).await?;
            }
        }
    }
}
