//! The rules that a refusal names.

use std::fmt;

use serde::{Deserialize, Serialize};

/// An invariant of docs/internals/rules.md.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the names are the rule numbers; `title` says what they mean")]
pub enum Rule {
    I1,
    I2,
    I3,
    I4,
    I5,
    I6,
    I7,
    I8,
    I9,
    I10,
    I11,
    I12,
    I13,
    I14,
    I15,
    I16,
    I17,
    I18,
    I19,
    I20,
    I21,
    I22,
    I23,
    I24,
    I25,
    I26,
    I27,
    I28,
    I29,
    I30,
}

impl Rule {
    /// Every rule, in order.
    pub const ALL: [Self; 30] = [
        Self::I1,
        Self::I2,
        Self::I3,
        Self::I4,
        Self::I5,
        Self::I6,
        Self::I7,
        Self::I8,
        Self::I9,
        Self::I10,
        Self::I11,
        Self::I12,
        Self::I13,
        Self::I14,
        Self::I15,
        Self::I16,
        Self::I17,
        Self::I18,
        Self::I19,
        Self::I20,
        Self::I21,
        Self::I22,
        Self::I23,
        Self::I24,
        Self::I25,
        Self::I26,
        Self::I27,
        Self::I28,
        Self::I29,
        Self::I30,
    ];

    /// The rule in a few words.
    pub const fn title(self) -> &'static str {
        match self {
            Self::I1 => "one membership change at a time",
            Self::I2 => "the new quorum must be alive before the change",
            Self::I3 => "no healthy voter is removed while another one is missing",
            Self::I4 => "the loss of one site or zone must not stop writes",
            Self::I5 => "etcd starts only on the data directory that belongs to it",
            Self::I6 => "a member id is never used twice",
            Self::I7 => "one cluster per federation and epoch",
            Self::I8 => {
                "only the agent beside the raft leader changes membership, with the others' acknowledgement"
            }
            Self::I9 => "a learner is promoted only if it is alive, caught up and equal",
            Self::I10 => "leadership moves away before a member is removed or restarted",
            Self::I11 => "no automatic membership change without quorum",
            Self::I12 => "an even number of voters is only a short intermediate state",
            Self::I13 => "membership changes only on a stable cluster",
            Self::I14 => "a lost answer means unknown, and only the same step may follow",
            Self::I15 => "a step is complete only when every alive voter has applied it",
            Self::I16 => "a peer URL changes only for a voter, one at a time, after a successful probe",
            Self::I17 => "a recent verified backup before a voter is removed",
            Self::I18 => "an agent never accepts a lower number than it has seen",
            Self::I19 => "backups belong to one history, and count only while their files are whole",
            Self::I20 => "no empty etcd starts beside the backups of an earlier one",
            Self::I21 => "trouble ends by waiting, or by the remedy that the status names",
            Self::I22 => {
                "a federation accepts no certificate, name, uid, backup or credential of another one"
            }
            Self::I23 => {
                "a tiebreaker has one voter, serves no application, and leads only if no other voter is as good"
            }
            Self::I24 => "the loss window of a standby is never shown shorter than it is",
            Self::I25 => {
                "no standby is promoted beside an etcd that is known to work, and no promotion goes unnoticed"
            }
            Self::I26 => "the old sites stop when they learn of a promotion, and keep their last writes",
            Self::I27 => "leadership moves to a voter that has been strictly better for a while",
            Self::I28 => "a stuck etcd is restarted before a recovery is considered",
            Self::I29 => "a site changes few etcds at a time, and stops a change that others have rejected",
            Self::I30 => "no member is stopped for a restore before its replacement is proven",
        }
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}
