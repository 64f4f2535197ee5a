//! Continuous backup: writes the changes of a live etcd as they happen.
//!
//! A backup file ends between two revisions. The next one continues there only once the manifest contains its entry:
//! after an earlier failure the same changes are written again.

use std::ops::RangeInclusive;
use std::time::Duration;

use quorate_link::clock::Clock;
use quorate_link::etcd::EtcdClient;
use quorate_link::etcd::client::Status;
use quorate_link::etcd::history::{Changes, WatchMessage};
use quorate_link::etcd::remembered::Compactions;
use quorate_snapshot::manifest::{Break, Entry, Hash, Kind};
use quorate_snapshot::segment::Kind as Content;
use quorate_snapshot::timeline::Timeline;

use crate::Error;
use crate::changes::{Leases, Rows};
use crate::full::{Identity, asked, hash, to_store};
use crate::incoming::Incoming;
use crate::journal::Journal;
use crate::store::Store;

/// How long a backup that is stopped waits for the changes that etcd has acknowledged and not sent yet.
const CATCH_UP: Duration = Duration::from_secs(10);

/// How often the changes are written, and how large a backup file becomes.
#[derive(Debug, Clone, Copy)]
pub struct Pace {
    /// The longest time between two backup files, if anything changed.
    pub every: Duration,
    /// The size in bytes at which a backup file ends earlier.
    pub size: u64,
    /// A hash is requested once in this many backup files, because it costs the live etcd time.
    pub hash_each: u32,
}

/// A continuous backup.
pub struct Follow<'a> {
    client: &'a EtcdClient,
    store: &'a Store,
    identity: &'a Identity,
    journal: Journal,
    /// The id of the etcd cluster.
    cluster: u64,
    /// The id of the full snapshot, and the last revision that is backed up.
    chain: String,
    last: u64,
    auth: u64,
    leases: Leases,
    compactions: Compactions,
    written: u32,
    /// The revision of etcd when the backup was stopped.
    stopped_at: u64,
}

/// The result of [`Follow::write`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WriteOutcome {
    /// An incremental backup; none if nothing changed.
    Written(Option<Box<Entry>>),
    /// The next changes are gone; a full snapshot has to follow.
    Broken(String),
}

impl<'a> Follow<'a> {
    /// Starts with a full snapshot.
    pub async fn begin(
        client: &'a EtcdClient,
        store: &'a Store,
        identity: &'a Identity,
        on_progress: &(dyn Fn(u64, u64) + Send + Sync),
    ) -> Result<(Self, Entry), Error> {
        let mut journal = Journal::read(store, &identity.federation.to_string()).await?;
        let entry = to_store(client, store, &mut journal, identity, on_progress).await?;
        let segment = entry.segment.as_ref().map(|s| (s.chain.clone(), s.last_rev, s.auth_rev));
        let (chain, last, auth) = segment.unwrap_or_default();
        let (cluster, leases, compactions) =
            (entry.etcd.cluster_id, Leases::default(), Compactions::default());
        let follow = Self {
            client,
            store,
            identity,
            journal,
            cluster,
            chain,
            last,
            auth,
            leases,
            compactions,
            written: 0,
            stopped_at: 0,
        };
        Ok((follow, entry))
    }

    /// Watches everything after the last revision that is backed up.
    pub async fn changes(&self) -> Result<Changes, Error> {
        let from = i64::try_from(self.last + 1).unwrap_or(i64::MAX);
        asked(self.client, self.client.changes(from).await)
    }

    /// Collects changes at the given pace and writes them. When `stop` ends, it writes all that were acknowledged
    /// until then.
    pub async fn write(
        &mut self,
        changes: &mut Changes,
        pace: Pace,
        stop: impl Future<Output = ()>,
    ) -> Result<WriteOutcome, Error> {
        let status = asked(self.client, self.client.status().await)?;
        // A restored etcd may use the same endpoint: its revisions are different ones.
        if status.header.cluster_id != self.cluster {
            return Err(Error::Another { endpoint: self.client.endpoint().to_owned() });
        }
        let header = self.identity.header(Content::Delta, status.header.cluster_id, 0);
        let last = self.last;
        let failed = |source| Error::File { name: format!("changes after revision {last}"), source };
        let mut rows = Rows::new(Vec::new(), &header, last).map_err(failed)?;
        let end = tokio::time::sleep(pace.every);
        tokio::pin!(end, stop);
        // `owed` is the revision at the time of the stop.
        let (mut over, mut owed) = (false, None);
        let (mut times, mut latest) = (Timeline::default(), (Clock::unix_millis(), last));
        times.record(latest.0, latest.1);
        // The changes of one revision may arrive in several parts, and stay together.
        while !rows.whole
            || !over && owed.map_or_else(|| rows.length() < pace.size, |owed| rows.revision < owed)
        {
            let message = tokio::select! {
                message = changes.next() => asked(self.client, message)?,
                () = &mut end, if !over => { over = true; continue }
                () = &mut stop, if !over && owed.is_none() => {
                    end.set(tokio::time::sleep(CATCH_UP));
                    // Without a quorum the changes that have arrived are all there is.
                    self.stopped_at = self.client.barrier().await.map_or(0, i64::cast_unsigned);
                    owed = Some(self.stopped_at);
                    continue
                }
            };
            match message {
                WatchMessage::Events { events, last } => {
                    rows.add(&events, last).map_err(failed)?;
                    // The last revision of each second.
                    let before = std::mem::replace(&mut latest, (Clock::unix_millis(), rows.revision));
                    if before.0 / 1_000 != latest.0 / 1_000 {
                        times.record(before.0, before.1);
                    }
                }
                WatchMessage::Compacted(at) => {
                    return self.broken("Compacted", &format!("compacted at {at}"), &status).await;
                }
                WatchMessage::Ended(why) => {
                    let source = quorate_link::etcd::Error::unreachable(why);
                    return asked(self.client, Err(source));
                }
            }
        }
        let revision = rows.revision;
        if revision == self.last {
            return Ok(WriteOutcome::Written(None));
        }
        times.record(latest.0, latest.1);
        let sidecar = self.leases.sidecar(self.client, times).await?;
        if sidecar.auth_revision != self.auth {
            return self
                .broken(
                    "AuthChanged",
                    "users or roles were changed, which incremental backups do not contain",
                    &status,
                )
                .await;
        }
        self.written += 1;
        let asked = self.written.is_multiple_of(pace.hash_each.max(1));
        let now = if asked { hash(self.client, revision, &status).await } else { None };
        let compacted = now.map_or(-1, |hash| hash.compact_rev);
        let hashkv = if asked && now.is_none() { self.remembered(revision).await } else { now };
        let (_, bytes) = rows.finish(&sidecar, compacted).map_err(failed)?;
        let (id, key, target) = self.identity.segment();
        let mut out = Incoming::new(self.store, self.store.upload(&target).await?, target)
            .encrypted(&self.identity.recipients)?;
        out.write(&bytes).await?;
        let (found, sha256) = out.finish().await?;
        let segment = found.describe(id, key, self.chain.clone(), &sha256, hashkv);
        let entry = Entry { segment: Some(segment), ..self.identity.entry(Kind::Delta, Some(&status)) };
        let entry = self.journal.append(entry).await?;
        self.last = revision;
        Ok(WriteOutcome::Written(Some(Box::new(entry))))
    }

    /// The revisions that etcd had acknowledged when the backup was stopped, and that it did not get in time.
    pub fn missed(&self) -> RangeInclusive<u64> {
        self.last + 1..=self.stopped_at
    }

    /// The hash that etcd keeps in memory for a revision before a compaction, if this backup contains that revision.
    async fn remembered(&mut self, saved: u64) -> Option<Hash> {
        let (revision, hash) = self.compactions.hash(self.client).await.ok()??;
        let rev = u64::try_from(revision).ok().filter(|revision| *revision <= saved)?;
        Some(Hash { rev, hash: hash.hash, compact_rev: hash.compact_revision })
    }

    async fn broken(&mut self, reason: &str, why: &str, status: &Status) -> Result<WriteOutcome, Error> {
        let gap = Some(Break { after_rev: self.last, reason: reason.into() });
        self.journal.append(Entry { gap, ..self.identity.entry(Kind::Break, Some(status)) }).await?;
        Ok(WriteOutcome::Broken(format!("after revision {}: {why}", self.last)))
    }
}
