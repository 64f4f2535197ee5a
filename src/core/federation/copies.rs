//! What a site publishes about its backups: those that it holds, and those that it requests.

use std::cmp::Ordering;

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use super::status::Moving;
use crate::id::{Epoch, Revision};
use crate::reason::Reason;

/// What a site holds of a federation's backups.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Copies {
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
    #[serde(default, skip_serializing_if = "is_none")]
    pub keepers: u8,
    /// The backup that is requested at this site now.
    #[serde(default)]
    pub wanted: Wanted,
    /// What blocks backups, as the site that makes them reports.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trouble: Option<Reason>,
    /// The copy from a previous store, as that site reports.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moving: Option<Box<Moving>>,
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
}

impl Wanted {
    /// A request for everything up to a revision of an epoch.
    pub const fn until(epoch: Epoch, revision: Revision, how: Work) -> Self {
        let full = if matches!(how, Work::Full) { revision } else { Revision(0) };
        Self { epoch, any: revision, full }
    }

    /// Both requests combined; a request of an older epoch is void.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        match self.epoch.cmp(&other.epoch) {
            Ordering::Less => other,
            Ordering::Greater => self,
            Ordering::Equal => Self { any: self.any.max(other.any), full: self.full.max(other.full), ..self },
        }
    }

    /// The part of it that is left to do in an epoch, given the revisions that are already backed up.
    pub fn left(self, epoch: Epoch, full: Revision, last: Revision) -> Option<Work> {
        let same = self.epoch == epoch;
        let (all, rest) = (same && self.full > full, same && self.any > last);
        if all { Some(Work::Full) } else { rest.then_some(Work::Changes) }
    }
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde asks for it")]
const fn is_none(keepers: &u8) -> bool {
    *keepers == 0
}

/// The kind of backup that is due.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Work {
    /// A full snapshot.
    Full,
    /// An incremental backup: the changes after the last revision that is backed up.
    Changes,
}
