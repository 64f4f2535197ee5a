//! Makes one backup file from the local member.

use futures::StreamExt as _;
use futures::future::OptionFuture;
use jiff::Timestamp;
use quorate_backup::incoming::{Incoming, key};
use quorate_backup::location::created;
use quorate_core::backup::{Reading, Round, Set};
use quorate_core::comparison::is_small;
use quorate_core::id::{FileId, Revision, Slot};
use quorate_snapshot::manifest::{Entry, Hash, Kind, Segment, Served, Writer};

use super::Backups;
use super::evidence::HASH_TIMEOUT;
use crate::adapters::Runtime;
use crate::fault::Interrupted;
use crate::local_backups::fault;
use crate::local_backups::repository::{Arriving, revision};

/// etcd is asked for a hash once per this many files.
const HASH_EACH: usize = 10;

/// Which file is to be made.
#[derive(Clone, Copy)]
pub(super) struct FileRequest<'a> {
    pub(super) slot: &'a Slot,
    pub(super) round: &'a Round,
    pub(super) reading: &'a Reading,
    /// The set that it continues; none for a full snapshot.
    pub(super) after: Option<&'a Set>,
}

/// A file that is not in the manifest yet.
pub(super) struct NewFile {
    pub(super) entry: Entry,
    pub(super) arriving: Arriving,
    /// How many entries its making has added to etcd's log.
    pub(super) own_entries: u64,
}

impl<R: Runtime> Backups<R> {
    /// Makes a full backup, or an incremental one; none if nothing has changed.
    pub(super) async fn file(&self, order: FileRequest<'_>) -> Result<Option<NewFile>, Interrupted> {
        let FileRequest { slot, round, reading, after } = order;
        let (leader, last) = (round.leader, after.map(|set| set.last().last));
        let watching = OptionFuture::from(last.map(|_| self.local_backups.0.watching.lock())).await;
        let mut parts = self.runtime.supervisors().segment(slot, round.epoch, last, leader.sealing).await?;
        let Some(first) = parts.next().await.transpose()? else { return Ok(None) };
        let repository = self.local_backups.repository()?;
        let arriving = repository.arriving(FileId(crate::ids::uuid()));
        let id = arriving.id.to_string();
        let incoming = Incoming::begin(&repository.store, &repository.uid.to_string(), &id).await;
        // A change of the keys ends this work, and begins a new set.
        let recipients = self.local_backups.0.job.borrow().assignment.spec.recipients().to_vec();
        let mut incoming =
            incoming.and_then(|incoming| incoming.encrypted(&recipients)).map_err(|error| fault(&error))?;
        incoming.write(&first).await.map_err(|error| fault(&error))?;
        while let Some(part) = parts.next().await.transpose()? {
            incoming.write(&part).await.map_err(|error| fault(&error))?;
        }
        drop(watching);
        let (found, sha256) = incoming.finish().await.map_err(|error| fault(&error))?;
        // Beside a full snapshot the keys are saved all the same, and the next round finds the change.
        let current =
            |set: &Set| round.set() == Some(set) && reading.auth.is_none_or(|auth| auth == set.head.auth);
        if after.is_some_and(|set| found.auth != set.head.auth.revision && current(set)) {
            return Err(Interrupted::Gone(
                "users or roles were changed, which incremental backups do not contain".to_owned(),
            ));
        }
        let small = is_small(leader.db_size);
        // A full snapshot has no hash if etcd did not answer, or if it is at the revision of a compaction.
        let due =
            |set: &Set| set.files().len().is_multiple_of(HASH_EACH) || (small && set.head.hash.is_none());
        let hash = if after.is_none_or(due) { self.hash(slot, found.revision, small).await } else { None };
        let set = after.map_or_else(|| id.clone(), |set| set.head.set.to_string());
        let (member, term) = (leader.run.member.0, leader.run.term.0);
        // The request for the users and roles came after that index, and is committed.
        let served = reading.auth.map(|_| Served { member, term, index: reading.applied.0 });
        let segment = Segment { served, ..found.describe(id.clone(), key(&id), set, &sha256, hash) };
        let kind = if after.is_none() { Kind::Full } else { Kind::Delta };
        let mut entry = Entry { segment: Some(segment), ..repository.blank(kind, round.epoch) };
        entry.etcd.cluster_id = found.header.cluster_id;
        entry.etcd.version = self.etcd.brief(slot).await.map_or_default(|status| status.version.to_string());
        entry.writer = Writer { member, raft_term: term, ..entry.writer };
        // Of two full snapshots of one revision a restore takes the later one, whatever the clocks of their sites say.
        let twin = round.set().map(|set| set.head.file).filter(|file| file.last == revision(found.revision));
        let later = twin.and_then(|file| i64::try_from(file.made_s).ok()).filter(|at| *at > created(&entry));
        entry.at = later.and_then(|at| Timestamp::from_second(at).ok()).map_or(entry.at, |at| at.to_string());
        Ok(Some(NewFile { entry, arriving, own_entries: found.sidecar.into() }))
    }

    /// The hash of all data up to `saved`. A large etcd would have to read everything: it is asked for a hash in
    /// memory, of the data before some compaction. These have to be in the backup.
    async fn hash(&self, slot: &Slot, saved: u64, small: bool) -> Option<Hash> {
        let (revision, hash) = if small {
            let at = Revision(i64::try_from(saved).ok()?);
            (at, self.etcd.hash(slot, at, HASH_TIMEOUT).await?)
        } else {
            self.etcd.remembered(slot).await?
        };
        let rev = u64::try_from(revision.0).ok().filter(|revision| *revision <= saved)?;
        Some(Hash { rev, hash: hash.hash, compact_rev: hash.compacted.0 })
    }
}
