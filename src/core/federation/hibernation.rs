//! What a site stores and publishes about a hibernation.

use serde::{Deserialize, Serialize};

use crate::federation::member::Mark;
use crate::id::Revision;

/// How far a site is with a hibernation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Hibernation {
    /// The gate is passed, and its members are being stopped.
    Stopping,
    /// They are stopped.
    Stopped(Box<Hibernated>),
}

/// The stopped members of a site.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Hibernated {
    /// When the last one was stopped, in seconds since 1970; for display.
    pub since_s: u64,
    /// The term and the last index of each voter whose log was read after its stop.
    pub ends: Vec<Mark>,
    /// The last backup, if this site has made it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seal: Option<Seal>,
}

/// A backup of the last member that ran.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Seal {
    /// Its revision.
    pub revision: Revision,
    /// It has every write that was committed up to this term and this index.
    pub covers: Mark,
}
