//! Backs up the local member, while it is leader.

use std::time::Duration;

use futures::StreamExt as _;
use quorate_core::backup::{self, Past, Work, due};
use quorate_core::comparison::is_small;
use quorate_core::id::Revision;
use quorate_core::reason::{Code, Reason};
use quorate_link::backup::full::Identity;
use quorate_link::backup::incoming::{Incoming, key};
use quorate_link::clock::Clock;
use quorate_snapshot::manifest::{Break, Entry, Hash, Kind, Writer};
use uuid::Uuid;

use super::vault::Chain;
use super::{Backups, Duty, fault, leading};
use crate::host::ThreadRng;
use crate::ports::{Etcd as _, Interrupted, Rng as _, Runtime};

/// How often it is checked whether a backup is due.
const BEAT: Duration = Duration::from_secs(1);
/// After an error; doubled each time.
const AGAIN: Duration = Duration::from_secs(5);
const AGAIN_MAX: Duration = Duration::from_mins(5);
/// etcd is asked for a hash once per this many files.
const HASH_EACH: usize = 10;
/// The time limit for that.
const HASH: Duration = Duration::from_mins(1);

impl<R: Runtime> Backups<R> {
    /// Makes every backup that is due. Never returns.
    pub(super) async fn save(&self, duty: &Duty) {
        // Since when the next changes wait, and since when there are changes without a backup, if that is known.
        let (mut pace, mut safe, mut wait) = (Clock::start(), None, AGAIN);
        // How long they had waited before: the interval continues through a change of leader, agent or spec.
        let mut before_ms = None;
        // Full snapshots because of missing changes become ever less frequent: each reads everything.
        let mut rest = AGAIN;
        // The changes after the last file are not available, or something else may have changed too.
        let mut broken = false;
        loop {
            self.vault.open(duty.uid).await;
            let chain = self.vault.chain(duty.epoch).await;
            let snapshot = self.federation.snapshot();
            let status = leading(&snapshot, &self.names.site).map(|(_, status)| status);
            let (revision, size) =
                status.map_or((Revision(0), 0), |status| (status.revision, status.db_size));
            let moved = chain.as_ref().is_none_or(|chain| revision > chain.last);
            let last_s = chain.as_ref().map_or(u64::MAX, |chain| chain.last_s);
            let before =
                *before_ms.get_or_insert_with(|| Clock::unix_seconds().saturating_sub(last_s) * 1_000);
            if !moved {
                (pace, before_ms) = (Clock::start(), Some(0));
                safe = Some(pace);
            }
            if let (Some(chain), Some(since)) = (&chain, safe) {
                self.vault.cover(&chain.id, since).await;
            }
            let wanted = snapshot.view.as_ref().map(backup::wanted).unwrap_or_default();
            let (full, last) = chain.as_ref().map(|chain| (chain.full, chain.last)).unwrap_or_default();
            let past = Past {
                full_s: chain.as_ref().filter(|_| !broken).map(|chain| chain.made_s),
                changes: chain.as_ref().is_some_and(|chain| chain.files.len() > 1),
                moved,
                since_ms: pace.now_ms().saturating_add(before),
                wanted: wanted.left(duty.epoch, full, last),
            };
            let Some(work) = due(duty.uid, duty.schedule, Clock::unix_seconds(), past) else {
                tokio::time::sleep(BEAT).await;
                continue;
            };
            let after = chain.as_ref().filter(|_| work == Work::Changes);
            let begun = Clock::start();
            let saved = match self.vault.room_for(work == Work::Full, size).await {
                // Boxed: this waits most of the time, once for each federation.
                Ok(()) => Box::pin(self.segment(duty, after)).await,
                Err(full) => Err(full.into()),
            };
            match saved {
                Ok(()) => {
                    (broken, wait, pace, safe, before_ms) = (false, AGAIN, begun, Some(begun), Some(0));
                    rest = if work == Work::Changes { AGAIN } else { rest };
                    self.vault.trouble(self.names.site.as_str(), None);
                }
                Err(Interrupted::Gone(why)) => {
                    tracing::info!(federation = %self.names.federation, why, "a full backup follows");
                    broken = true;
                    let after_rev = chain.map_or(0, |chain| chain.last.0.cast_unsigned());
                    let gap = Some(Break { after_rev, reason: "Gap".to_owned() });
                    // For operators: the gap also shows in the files themselves.
                    drop(self.vault.keep(Entry { gap, ..self.entry(duty, Kind::Break) }).await);
                    tokio::time::sleep(rest).await;
                    rest = (rest * 2).min(AGAIN_MAX);
                }
                Err(Interrupted::Fault(fault)) => {
                    let trouble = Reason::new(Code::BackupFailed).site(&self.names.site);
                    self.vault.trouble(self.names.site.as_str(), Some(trouble.place(fault.to_string())));
                    tokio::time::sleep(wait).await;
                    wait = (wait * 2).min(AGAIN_MAX);
                }
            }
        }
    }

    /// Makes a full backup, or an incremental one that continues a backup set.
    async fn segment(&self, duty: &Duty, after: Option<&Chain>) -> Result<(), Interrupted> {
        let mut parts = self.runtime.segment(&duty.slot, duty.epoch, after.map(|chain| chain.last)).await?;
        let Some(first) = parts.next().await.transpose()? else { return Ok(()) };
        let (id, federation) = (Uuid::from_u128(ThreadRng.uuid()).to_string(), duty.uid.to_string());
        let store = self.vault.store()?;
        let mut incoming = Incoming::begin(&store, &federation, &id).await.map_err(|error| fault(&error))?;
        incoming.write(&first).await.map_err(|error| fault(&error))?;
        while let Some(part) = parts.next().await.transpose()? {
            incoming.write(&part).await.map_err(|error| fault(&error))?;
        }
        let (found, sha256) = incoming.finish().await.map_err(|error| fault(&error))?;
        if let Some(chain) = after
            && found.auth != chain.auth
        {
            self.vault.discard(&federation, &id).await;
            return Err(Interrupted::Gone(
                "users or roles were changed, which incremental backups do not contain".to_owned(),
            ));
        }
        let status = self.etcd.status(&duty.slot).await;
        let asked = after.is_none_or(|chain| chain.files.len().is_multiple_of(HASH_EACH));
        let small = status.as_ref().is_some_and(|status| is_small(status.db_size));
        let hash = if asked { self.hash(duty, found.revision, small).await } else { None };
        let chain = after.map_or_else(|| id.clone(), |chain| chain.id.clone());
        let segment = found.describe(id.clone(), key(&id), chain, &sha256, hash);
        let kind = if after.is_none() { Kind::Full } else { Kind::Delta };
        let mut entry = Entry { segment: Some(segment), ..self.entry(duty, kind) };
        entry.etcd.cluster_id = found.header.cluster_id;
        if let Some(status) = status {
            entry.etcd.version = status.version.to_string();
            let (member, raft_term) = (status.member.0, status.term.0);
            entry.writer = Writer { member, raft_term, ..entry.writer };
        }
        Ok(self.vault.keep(entry).await?)
    }

    fn entry(&self, duty: &Duty, kind: Kind) -> Entry {
        let epoch = u32::try_from(duty.epoch.0).unwrap_or(u32::MAX);
        let identity = Identity { epoch, ..Identity::of(0, self.names.site.to_string()) };
        Entry { federation: duty.uid.to_string(), ..identity.entry(kind, None) }
    }

    /// The hash of all data up to `saved`. A large etcd would have to read everything: it is asked for a hash in
    /// memory, of the data before some compaction. These have to be in the backup.
    async fn hash(&self, duty: &Duty, saved: u64, small: bool) -> Option<Hash> {
        let (revision, hash) = if small {
            let at = Revision(i64::try_from(saved).ok()?);
            (at, self.etcd.hash(&duty.slot, at, HASH).await?)
        } else {
            self.etcd.remembered(&duty.slot).await?
        };
        let rev = u64::try_from(revision.0).ok().filter(|revision| *revision <= saved)?;
        Some(Hash { rev, hash: hash.hash, compact_rev: hash.compacted.0 })
    }
}
