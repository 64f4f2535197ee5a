//! Makes one backup file from the local member.

use std::time::Duration;

use futures::StreamExt as _;
use quorate_core::comparison::is_small;
use quorate_core::id::Revision;
use quorate_link::backup::full::Identity;
use quorate_link::backup::incoming::{Incoming, key};
use quorate_snapshot::manifest::{Entry, Hash, Kind, Writer};
use uuid::Uuid;

use super::vault::{Chain, Unlisted};
use super::{Backups, Duty, fault};
use crate::host;
use crate::ports::{Interrupted, Runtime};

/// etcd is asked for a hash once per this many files.
const HASH_EACH: usize = 10;
/// The time limit for that.
const HASH: Duration = Duration::from_mins(1);

impl<R: Runtime> Backups<R> {
    /// Makes a full backup, or an incremental one that continues a backup set. Returns its entry, which is not in the
    /// manifest yet; none if nothing has changed.
    pub(super) async fn file(
        &self,
        duty: &Duty,
        after: Option<&Chain>,
    ) -> Result<Option<(Entry, Unlisted)>, Interrupted> {
        let mut parts = self
            .runtime
            .supervisors()
            .segment(&duty.slot, duty.epoch, after.map(|chain| chain.last), duty.sealing)
            .await?;
        let Some(first) = parts.next().await.transpose()? else { return Ok(None) };
        let (id, federation) = (Uuid::from_u128(host::uuid()).to_string(), duty.uid.to_string());
        let store = self.vault.store()?;
        let mut incoming = Incoming::begin(&store, &federation, &id).await.map_err(|error| fault(&error))?;
        incoming.write(&first).await.map_err(|error| fault(&error))?;
        while let Some(part) = parts.next().await.transpose()? {
            incoming.write(&part).await.map_err(|error| fault(&error))?;
        }
        let (found, sha256) = incoming.finish().await.map_err(|error| fault(&error))?;
        let file = self.vault.unlisted(&federation, &id);
        if let Some(chain) = after
            && found.auth != chain.auth
        {
            return Err(Interrupted::Gone(
                "users or roles were changed, which incremental backups do not contain".to_owned(),
            ));
        }
        let status = self.etcd.status(&duty.slot).await;
        let small = status.as_ref().is_some_and(|status| is_small(status.db_size));
        // A full snapshot has no hash if etcd did not answer, or if it is at the revision of a compaction.
        let due = |chain: &Chain| chain.files.len().is_multiple_of(HASH_EACH) || (small && !chain.hashed);
        let asked = after.is_none_or(due);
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
        Ok(Some((entry, file)))
    }

    pub(super) fn entry(&self, duty: &Duty, kind: Kind) -> Entry {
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
