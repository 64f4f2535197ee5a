//! Incremental backups: writes the changes of a live etcd to a backup file.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, Write};
use std::path::Path;

use quorate_link::clock::Clock;
use quorate_link::etcd::EtcdClient;
use quorate_link::etcd::database::{Moment, Pages};
use quorate_link::etcd::history::{Event, WatchMessage};
use quorate_snapshot::bolt::{Db, Source as _};
use quorate_snapshot::inspect::Member;
use quorate_snapshot::mvcc::{self, Change, Revision};
use quorate_snapshot::segment::{DeltaWriter, Header, Kind as Content, Lease, Sidecar, Written};
use quorate_snapshot::timeline::Timeline;

use crate::full::{Identity, asked};
use crate::{Error, work};

/// More revisions or leases are read from the database itself. A watch would make etcd read all revisions at once,
/// under a lock that blocks every write, and each lease needs a request that etcd forwards to its leader.
const FEW: usize = 10_000;

/// The rows of an incremental backup: all changes after a revision.
pub(crate) struct Rows<W> {
    writer: DeltaWriter<W>,
    /// The last revision so far, and the ordinal of its last change.
    pub(crate) revision: u64,
    sub: u64,
    /// Whether that revision is complete: etcd sends a large one in several parts.
    pub(crate) whole: bool,
}

impl<W: Write> Rows<W> {
    pub(crate) fn new(out: W, header: &Header, after: u64) -> Result<Self, quorate_snapshot::Error> {
        Ok(Self { writer: DeltaWriter::new(out, header)?, revision: after, sub: 0, whole: true })
    }

    /// Bytes so far, before compression.
    pub(crate) fn length(&self) -> u64 {
        self.writer.length()
    }

    pub(crate) fn add(&mut self, events: &[Event], last: bool) -> Result<(), quorate_snapshot::Error> {
        self.whole = last;
        for event in events {
            let main = event.mod_revision.cast_unsigned();
            self.sub = if main == self.revision { self.sub + 1 } else { 0 };
            self.revision = main;
            let (key, value) = change(event).row(self.sub);
            self.writer.row(&key, &value)?;
        }
        Ok(())
    }

    /// Adds all later changes from a database. Returns its leases, or the compaction revision if changes are gone.
    fn read(mut self, pages: &Pages) -> Result<Result<(Self, Leases), i64>, quorate_snapshot::Error> {
        let db = Db::open(pages, pages.size()?)?;
        let buckets = db.buckets()?;
        let compacted = mvcc::compaction(&db, &buckets)?.revision();
        if u64::try_from(compacted).is_ok_and(|at| at > self.revision) {
            return Ok(Err(compacted));
        }
        let after = self.revision;
        mvcc::after(&db, &buckets, after, |key, value| {
            self.revision = Revision::parse(key).map_err(quorate_snapshot::Error::Damaged)?.main;
            self.writer.row(key, value)
        })?;
        let leases = Leases(mvcc::leases(&db, &buckets)?);
        Ok(Ok((self, leases)))
    }

    pub(crate) fn finish(
        self,
        sidecar: &Sidecar,
        compacted: i64,
    ) -> Result<(Written, W), quorate_snapshot::Error> {
        self.writer.finish(Some(sidecar), compacted)
    }
}

/// The granted TTL of each known lease. It never changes, so a caller that keeps it requests only new leases.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Leases(BTreeMap<i64, i64>);

impl Leases {
    /// Reads the file that [`Leases::write`] wrote; empty if it is unreadable.
    pub fn read(path: &Path) -> Self {
        let text = fs::read(path).unwrap_or_default();
        Self(serde_json::from_slice::<Vec<(i64, i64)>>(&text).unwrap_or_default().into_iter().collect())
    }

    /// Stores them for the next backup. The file is not synced: etcd's log is on the same disk and would wait.
    pub fn write(&self, path: &Path) -> io::Result<()> {
        let new = path.with_extension("new");
        fs::write(&new, serde_json::to_vec(&self.0.iter().collect::<Vec<_>>())?)?;
        fs::rename(&new, path)
    }

    /// Collects the metadata beside the data: leases, auth revision and members.
    pub(crate) async fn sidecar(&mut self, client: &EtcdClient, times: Timeline) -> Result<Sidecar, Error> {
        let ids: BTreeSet<_> = asked(client, client.leases().await)?.into_iter().collect();
        // An expiring lease may leave the list before its keys are deleted. The later barrier covers that.
        let rev = asked(client, client.barrier().await)?.cast_unsigned();
        let new: Vec<_> = ids.iter().copied().filter(|id| !self.0.contains_key(id)).collect();
        self.0.extend(granted(client, &new).await?);
        self.0.retain(|id, _| ids.contains(id));
        self.at(client, rev, times).await
    }

    /// The sidecar for a revision whose leases are known.
    async fn at(&self, client: &EtcdClient, rev: u64, mut times: Timeline) -> Result<Sidecar, Error> {
        if !times.is_empty() {
            times.record(Clock::unix_millis(), rev);
        }
        let list = asked(client, client.member_list(false).await)?;
        let members = list.members.into_iter().map(|member| Member {
            id: member.id,
            name: member.name,
            peer_urls: member.peer_urls,
            learner: member.is_learner,
        });
        let (_, auth_revision) = asked(client, client.auth().await)?;
        Ok(Sidecar {
            format: Sidecar::FORMAT.into(),
            rev,
            leases: self.0.iter().map(|(id, ttl)| Lease(*id, *ttl)).collect(),
            auth_revision,
            members: members.collect(),
            cluster_version: String::new(),
            times,
        })
    }
}

/// The TTL in seconds with which each of these leases was granted; `leases` must be sorted.
async fn granted(client: &EtcdClient, leases: &[i64]) -> Result<BTreeMap<i64, i64>, Error> {
    if leases.len() > FEW
        && let Some(moment) = asked(client, client.moment().await)?
    {
        let all = with_database(client, moment, |pages| {
            let db = Db::open(pages, pages.size()?)?;
            Ok(mvcc::leases(&db, &db.buckets()?)?)
        });
        let mut all = all.await?;
        all.retain(|id, _| leases.binary_search(id).is_ok());
        return Ok(all);
    }
    Ok(asked(client, client.granted(leases).await)?.into_iter().collect())
}

/// Runs `find` on the database of a moment, and releases the moment afterwards.
async fn with_database<T: Send + 'static>(
    client: &EtcdClient,
    moment: Moment,
    find: impl FnOnce(&Pages) -> Result<T, quorate_snapshot::Error> + Send + 'static,
) -> Result<T, Error> {
    let pages = moment.pages();
    let found = work(move || find(&pages)).await;
    let found = found.map_err(|source| Error::File { name: "etcd's database".to_owned(), source })?;
    asked(client, moment.over().await)?;
    Ok(found)
}

/// Writes everything after a revision to a backup file; none if nothing changed. Fails with [`Error::Gap`] if the
/// changes are gone. Requests only leases that are not `known`.
pub async fn since<W: Write + Send + 'static>(
    client: &EtcdClient,
    identity: &Identity,
    after: u64,
    out: W,
    known: &mut Leases,
    times: Timeline,
) -> Result<Option<(Written, W)>, Error> {
    since_of(client, identity, after, (out, known), times, FEW as u64).await
}

/// Like [`since`], but reads more revisions than `few` from the database itself.
pub async fn since_of<W: Write + Send + 'static>(
    client: &EtcdClient,
    identity: &Identity,
    after: u64,
    (out, known): (W, &mut Leases),
    times: Timeline,
    few: u64,
) -> Result<Option<(Written, W)>, Error> {
    let gap = |why: String| Error::Gap { after, why };
    let now = asked(client, client.barrier().await)?.cast_unsigned();
    match now.checked_sub(after) {
        None => return Err(gap(format!("etcd is at revision {now} only"))),
        Some(0) => return Ok(None),
        Some(_) => {}
    }
    let cluster = asked(client, client.status().await)?.header.cluster_id;
    let failed = |source| Error::File { name: format!("changes after revision {after}"), source };
    let mut rows = Rows::new(out, &identity.header(Content::Delta, cluster, 0), after).map_err(failed)?;
    let mut moment = if now - after > few { asked(client, client.moment().await)? } else { None };
    if moment.is_none() {
        let mut changes = asked(client, client.whole_changes(after.saturating_add(1).cast_signed()).await)?;
        while rows.revision < now && moment.is_none() {
            let error = match changes.next().await {
                Ok(WatchMessage::Events { events, last }) => {
                    rows.add(&events, last).map_err(failed)?;
                    continue;
                }
                Ok(WatchMessage::Compacted(at)) => {
                    return Err(gap(format!("etcd was compacted at revision {at}")));
                }
                Ok(WatchMessage::Ended(message)) => quorate_link::etcd::Error::unreachable(message),
                Err(error) => error,
            };
            // The next revisions may be too large for a message: the rest is read from the database.
            moment = Some(asked(client, client.moment().await.ok().flatten().ok_or(error))?);
        }
    }
    let Some(moment) = moment else {
        let sidecar = known.sidecar(client, times).await?;
        return rows.finish(&sidecar, -1).map(Some).map_err(failed);
    };
    let read = with_database(client, moment, |pages| rows.read(pages)).await?;
    let (rows, leases) = read.map_err(|at| gap(format!("etcd was compacted at revision {at}")))?;
    *known = leases;
    let sidecar = known.at(client, rows.revision, times).await?;
    rows.finish(&sidecar, -1).map(Some).map_err(failed)
}

pub(crate) fn change(event: &Event) -> Change<'_> {
    Change {
        key: &event.key,
        create_revision: event.create_revision.cast_unsigned(),
        mod_revision: event.mod_revision.cast_unsigned(),
        version: event.version.cast_unsigned(),
        value: &event.value,
        lease: event.lease,
        deleted: event.deleted,
    }
}
