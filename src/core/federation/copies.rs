//! What a site publishes about its backups: those that it holds, and those that it requests.

use std::cmp::Ordering;

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use super::member::Mark;
use super::status::Moving;
use crate::id::{Digest, Epoch, MemberId, Revision, Uid};
use crate::reason::{Code, Reason};

/// What a site holds of a federation's backups.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Copies {
    /// The federation; none before the site knows one, and from an older agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uid: Option<Uid>,
    /// The epoch of the newest full snapshot.
    pub epoch: Epoch,
    /// The id of the newest full snapshot; none if there is nothing yet.
    pub chain: Option<SmolStr>,
    /// Its revision.
    pub full: Revision,
    /// The last revision in it and its incremental backups.
    pub last: Revision,
    /// When that revision was backed up, in seconds since 1970; for display.
    #[serde(default)]
    pub at_s: u64,
    /// When the full snapshot was taken, likewise; 0 from an older agent.
    #[serde(default)]
    pub full_at_s: u64,
    /// The full snapshot was verified here.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub verified: bool,
    /// The number of other volumes of this site that hold the same.
    #[serde(rename = "keepers", default, skip_serializing_if = "is_none")]
    pub standbys: u8,
    /// The backup that is requested at this site now.
    #[serde(default)]
    pub wanted: Wanted,
    /// What blocks backups, with a code that every agent knows. See [`Copies::problem`].
    #[serde(rename = "trouble", default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<Reason>,
    /// The name of its real code, if that is another one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<SmolStr>,
    /// The copy from a previous store, as the site that makes the backups reports it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moving: Option<Box<Moving>>,
    /// The manifest lists newer data than the files can restore.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub partial: bool,
    /// The last verification of this set has failed here.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub rejected: bool,
    /// The last request after which the files were read; none from an older agent, which does not audit them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub audited: Option<u64>,
    /// The last request that this site has made a backup for, and the revision of etcd then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub covers: Option<(u64, Revision)>,
    /// The member that was backed up last, and how far its log was then (rule I20).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub served: Option<(MemberId, Mark)>,
    /// The last restore for which this site has checked and passed on all its files.
    #[serde(default)]
    pub gathered: Epoch,
    /// The backups of this name, while a bootstrap or a restore may be needed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub survey: Option<Box<Survey>>,
    /// The data that it has prepared for a seed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub staged: Option<Box<Staged>>,
    /// A private key that it lacks for some of its files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing_key: Option<Box<MissingKey>>,
    /// On how many nodes its volumes with copies are, if some share one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nodes: Option<u8>,
    /// The revision up to which the store has backups, if this site supplies it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stored: Option<Revision>,
    /// The costly way to which the backups have fallen back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub costly: Option<SmolStr>,
}

/// The result of a site's attempt to prepare the data that a spec names.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Staged {
    /// The spec.
    pub spec: Digest,
    /// The data, or why they cannot be had.
    pub result: Result<StagedData, SmolStr>,
    /// Why a member at that site could not run them. An older agent reads its text in `result`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unfit: Option<Reason>,
}

/// Verified data for a seed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StagedData {
    /// The federation that they come from, if quorate has made the backup.
    pub uid: Option<Uid>,
    /// Their epoch there, and their revision.
    pub reach: (Epoch, Revision),
    /// Their revision, time and place, for people.
    pub text: SmolStr,
    /// What they need; none from an older agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub needs: Option<Needs>,
    /// The later full snapshot whose users and roles they have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub users: Option<Full>,
}

/// What data need of the etcd that starts with them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Needs {
    /// The oldest minor that reads them; none for any.
    pub minor: Option<u16>,
    /// The size of their database in bytes.
    pub size: u64,
}

/// A full snapshot, in the order of time: its epoch, its revision, its time in seconds since 1970, and its id.
pub type Full = (Epoch, Revision, u64, SmolStr);

/// A private key that a site lacks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissingKey {
    /// Its public key, and what is wrong with the Secret.
    pub text: SmolStr,
    /// The newest backup needs it.
    pub newest: bool,
    /// The spec names private keys. Otherwise the operator keeps them elsewhere.
    pub expected: bool,
}

impl Copies {
    /// With a problem. An older agent could not read an observation with a code that it does not know.
    #[must_use]
    pub fn with_problem(self, problem: Option<Reason>) -> Self {
        let known = |reason: &Reason| matches!(reason.code, Code::BackupFailed | Code::BackupNotCopied);
        let cause = problem.as_ref().filter(|reason| !known(reason)).map(|reason| reason.code.name().into());
        let portable =
            |reason| if known(&reason) { reason } else { Reason { code: Code::BackupFailed, ..reason } };
        Self { problem: problem.map(portable), cause, ..self }
    }

    /// What blocks backups.
    pub fn problem(&self) -> Option<Reason> {
        let problem = self.problem.clone()?;
        Some(Reason { code: self.cause.as_deref().and_then(Code::find).unwrap_or(problem.code), ..problem })
    }

    /// Whether etcd was found without the state of its backups (rule I19).
    pub fn diverged(&self) -> bool {
        self.cause.as_deref() == Some(Code::BackupDiverged.name())
    }
}

/// The backups of a name that a site has found in its folder and in the store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Survey {
    /// The spec that names the store.
    pub spec: Digest,
    /// One entry for each uid and place.
    pub found: Vec<Earlier>,
    /// The place that cannot be read, and why.
    pub unreadable: Option<SmolStr>,
    /// All places were read, or have been waited for long enough.
    pub complete: bool,
}

/// The backups of one federation at one place.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Earlier {
    /// The federation.
    pub uid: Uid,
    /// The epoch of its newest backup.
    pub epoch: Epoch,
    /// The last revision of that.
    pub revision: Revision,
    /// When that was made, in seconds since 1970.
    pub saved_at: u64,
    /// The bytes of all files.
    pub size: u64,
    /// The folder or URL.
    pub place: SmolStr,
    /// When the federation was deleted on purpose, in seconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deleted_at: Option<u64>,
    /// An older agent has written them to a store without their name, so they may be those of another federation.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unnamed: bool,
}

impl Earlier {
    /// A sort key: how recent the data are.
    pub const fn reach(&self) -> (Epoch, Revision) {
        (self.epoch, self.revision)
    }
}

/// The revision up to which an immediate backup is requested.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Wanted {
    /// The epoch of the revisions: the next one may count from the beginning.
    pub epoch: Epoch,
    /// In any backup, full or incremental.
    pub any: Revision,
    /// In one full snapshot.
    pub full: Revision,
    /// A number that rises with each request for the present state of etcd and for an audit of the files. A revision
    /// cannot express that: users and roles change without one.
    #[serde(default)]
    pub request: u64,
}

impl Wanted {
    /// A request for everything up to a revision of an epoch.
    pub const fn until(epoch: Epoch, revision: Revision, how: Work) -> Self {
        let full = if matches!(how, Work::Full) { revision } else { Revision(0) };
        Self { epoch, any: revision, full, request: 0 }
    }

    /// Both requests combined; a request of an older epoch is void.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        let both = match self.epoch.cmp(&other.epoch) {
            Ordering::Less => other,
            Ordering::Greater => self,
            Ordering::Equal => Self { any: self.any.max(other.any), full: self.full.max(other.full), ..self },
        };
        Self { request: self.request.max(other.request), ..both }
    }

    /// The part of it that is left to do in an epoch, given the revisions that are already backed up.
    pub fn left(self, epoch: Epoch, full: Revision, last: Revision) -> Option<Work> {
        let same = self.epoch == epoch;
        let (all, rest) = (same && self.full > full, same && self.any > last);
        if all { Some(Work::Full) } else { rest.then_some(Work::Changes) }
    }
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde asks for it")]
const fn is_none(standbys: &u8) -> bool {
    *standbys == 0
}

/// The kind of backup that is due.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Work {
    /// A full snapshot.
    Full,
    /// An incremental backup: the changes after the last revision that is backed up.
    Changes,
}
