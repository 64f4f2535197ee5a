//! The guard before every start: collects the evidence for rule I5, and `quorate-core` decides.
//!
//! This module decides nothing itself. A file that cannot be read for lack of permissions, file handles or memory is no
//! evidence: the start is retried later.

mod database;

use std::fs;
use std::io;
use std::path::PathBuf;

use quorate_core::federation::member::{
    DirFacts, Grant, GrantKind, Incarnation, IncarnationState, Mark, OutsideMark,
};
use quorate_core::id::{ClusterId, IncarnationId, Index, MemberId, Term};
use quorate_core::identity::{self, Evidence, Start};
use quorate_link::durable;
use quorate_snapshot::wal;

use crate::archive;
use crate::volume::Volume;

/// Why the evidence cannot be collected.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file beside the directory, or the mark outside the volume, cannot be read.
    #[error(transparent)]
    Document(#[from] durable::Error),
    /// The directory cannot be read.
    #[error("cannot read {}", path.display())]
    Observation {
        /// The directory.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: io::Error,
    },
    /// The log cannot be read because of an I/O error, not because of its content.
    #[error("cannot read the write-ahead log")]
    Log(#[source] wal::Error),
    /// The directory of an interrupted first start could not be moved away.
    #[error(transparent)]
    Archive(#[from] archive::Error),
}

/// The high-water mark that agents report for an incarnation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Vouched {
    /// The incarnation.
    pub incarnation: IncarnationId,
    /// The mark. A directory that is behind it is an old copy (rule I5).
    pub mark: Mark,
}

/// The state of a data directory and of the files beside it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Findings {
    /// `incarnation.json`.
    pub incarnation: Option<Incarnation>,
    /// The mark from outside the volume.
    pub outside: Option<OutsideMark>,
    /// The directory.
    pub dir: DirFacts,
    /// `desired.json`; ignored if `incarnation.json`, which is written before it, is missing.
    pub grant: Option<Grant>,
    /// Whether the incarnation is fenced.
    pub fenced: bool,
    /// The mark that agents report for this incarnation, if they were asked.
    pub seen: Option<Vouched>,
}

impl Findings {
    /// Collects everything. It reads the whole log: do not call it on a thread that must not block.
    pub fn gather(volume: &Volume, vouched: Option<Vouched>) -> Result<Self, Error> {
        let incarnation = volume.incarnation()?;
        // The record is written before the grant, so a grant without a record shows that files of the volume are
        // missing. Such a grant is ignored: otherwise the loss of one small file would turn an old permission into a
        // new cluster.
        let grant = volume.grant()?.filter(|_| incarnation.is_some());
        let dir = examine(volume)?;
        // A removed and archived incarnation has ended; its grant is used up and the slot is free.
        let spent = incarnation.as_ref().is_some_and(|i| i.state == IncarnationState::Removed)
            && dir == DirFacts::Empty;
        let grant =
            grant.filter(|grant| !(spent && incarnation.as_ref().is_some_and(|i| i.id == grant.incarnation)));
        let fenced = volume.fenced()?;
        let barred = |id| fenced.iter().any(|fenced| fenced.incarnation == id);
        Ok(Self {
            fenced: !spent && incarnation.as_ref().is_some_and(|i| barred(i.id))
                || grant.as_ref().is_some_and(|grant| barred(grant.incarnation)),
            outside: volume.outside()?,
            seen: vouched.filter(|seen| incarnation.as_ref().is_some_and(|i| i.id == seen.incarnation)),
            dir,
            incarnation,
            grant,
        })
    }

    /// The decision of `quorate-core`.
    pub fn decide(&self) -> Start {
        identity::decide(self.evidence())
    }

    fn evidence(&self) -> Evidence<'_> {
        let Self { incarnation, outside, dir, grant, fenced, seen } = self;
        Evidence {
            incarnation: incarnation.as_ref(),
            outside: outside.as_ref(),
            dir,
            grant: grant.as_ref(),
            seen: seen.map_or_default(|seen| seen.mark),
            fenced: *fenced,
        }
    }
}

/// Reads the data directory.
pub fn examine(volume: &Volume) -> Result<DirFacts, Error> {
    match wal::read(&volume.wal()) {
        Ok(Some(facts)) => Ok(DirFacts::Present {
            cluster: ClusterId(facts.cluster_id),
            member: MemberId(facts.member_id),
            term: Term(facts.term),
            index: Index(facts.index),
        }),
        Ok(None) => {
            let data = volume.data();
            let mut entries = match fs::read_dir(&data) {
                Ok(entries) => entries,
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(DirFacts::Empty),
                Err(source) => return Err(Error::Observation { path: data, source }),
            };
            // etcd would use a database that it finds without a log.
            match entries.next() {
                None => Ok(DirFacts::Empty),
                Some(Ok(entry)) => Ok(DirFacts::Unreadable(format!(
                    "{} is there, but no write-ahead log",
                    entry.path().display()
                ))),
                Some(Err(source)) => Err(Error::Observation { path: data, source }),
            }
        }
        Err(error @ wal::Error::Io { .. }) => Err(Error::Log(error)),
        Err(error) => Ok(DirFacts::Unreadable(error.to_string())),
    }
}

/// How etcd may start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StartMode {
    /// With `--initial-cluster-state new`; only for a seed that is not recorded yet.
    New,
    /// With `existing` on an empty directory.
    Join,
    /// On its own directory.
    Resume,
}

/// A permitted start: the decision, and the record that [`Permit::begin`] persists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Permit {
    /// What is permitted.
    pub how: StartMode,
    /// The record.
    pub incarnation: Incarnation,
    /// The grant.
    pub grant: Grant,
}

impl Permit {
    /// Whether this is a seed whose ids are not recorded yet: no client may reach it (docs/internals/agreement.md).
    pub const fn private(&self) -> bool {
        self.incarnation.seed && self.incarnation.cluster.is_none()
    }

    /// Persists the state `Started`, as the last step before etcd is started. From then on an empty directory means
    /// data loss.
    pub fn begin(&self, volume: &Volume) -> Result<(), Error> {
        volume.write_incarnation(&self.incarnation)?;
        Ok(())
    }
}

/// The outcome of the guard.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// etcd may start.
    Start(Box<Permit>),
    /// etcd has to wait.
    Await(quorate_core::reason::Reason),
    /// This incarnation must not start again, unless its agent takes the loss back.
    Refuse(quorate_core::reason::Reason),
}

/// Runs the guard. A refusal is persisted as `Lost`.
pub fn check(volume: &Volume, vouched: Option<Vouched>) -> Result<(Findings, Verdict), Error> {
    judge(volume, Findings::gather(volume, vouched)?)
}

/// Runs the guard after etcd has exited repeatedly with this cause: the database is checked too.
pub fn check_after_exits(
    volume: &Volume,
    vouched: Option<Vouched>,
    cause: &str,
) -> Result<(Findings, Verdict), Error> {
    let mut findings = Findings::gather(volume, vouched)?;
    if matches!(findings.dir, DirFacts::Present { .. })
        && let Some(damage) = database::damage(volume, cause)
    {
        findings.dir = DirFacts::Unreadable(damage);
    }
    judge(volume, findings)
}

fn judge(volume: &Volume, mut findings: Findings) -> Result<(Findings, Verdict), Error> {
    let start = findings.decide();
    let how = match start {
        Start::Await(reason) => return Ok((findings, Verdict::Await(reason))),
        Start::Refuse(reason) => {
            lost(volume, &mut findings)?;
            return Ok((findings, Verdict::Refuse(reason)));
        }
        Start::New => StartMode::New,
        Start::Join => StartMode::Join,
        Start::Resume => StartMode::Resume,
        Start::ClearAndStart => {
            if let Some(incarnation) = &findings.incarnation {
                archive::archive(volume, "unseeded", incarnation.member, incarnation.id)?;
                findings.dir = DirFacts::Empty;
            }
            StartMode::New
        }
    };
    let Some(grant) = findings.grant.clone() else {
        return Ok((findings, Verdict::Await(quorate_core::reason::Code::AwaitingGrant.into())));
    };
    if how == StartMode::New && grant.kind != GrantKind::Seed {
        // After an interrupted seed core returns `New` again, which is valid only with the seed's own grant.
        return Ok((findings, Verdict::Await(quorate_core::reason::Code::AwaitingGrant.into())));
    }
    let known = findings.incarnation.clone().filter(|incarnation| incarnation.id == grant.incarnation);
    let mut incarnation = known.unwrap_or_else(|| planned(&grant));
    incarnation.state = incarnation.state.max(IncarnationState::Started);
    Ok((findings, Verdict::Start(Box::new(Permit { how, incarnation, grant }))))
}

/// The record of an incarnation that was granted but not started yet.
pub fn planned(grant: &Grant) -> Incarnation {
    Incarnation {
        slot: grant.slot.clone(),
        id: grant.incarnation,
        state: if grant.member.is_some() { IncarnationState::Added } else { IncarnationState::Planned },
        epoch: grant.epoch,
        cluster: grant.cluster,
        member: grant.member,
        mark: Mark::default(),
        seed: grant.kind == GrantKind::Seed,
        granted: true,
        archived: false,
    }
}

/// `Lost` stays when the right directory returns: only the agent knows whether the member was replaced since. The mark
/// tells it which directory is the right one.
fn lost(volume: &Volume, findings: &mut Findings) -> Result<(), Error> {
    let known = findings.incarnation.as_ref().map(|incarnation| findings.evidence().known(incarnation.id));
    if let Some((incarnation, known)) = findings.incarnation.as_mut().zip(known)
        && (incarnation.state < IncarnationState::Removing || incarnation.state == IncarnationState::Lost)
    {
        (incarnation.state, incarnation.mark) = (IncarnationState::Lost, known);
        volume.write_incarnation(incarnation)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests;
