//! The decisions about automatic backups (docs/internals/backup.md). The agent and the simulator drive the same code.
//!
//! The controller assigns a [`BackupJob`] to the local site. [`BackupState`] holds what the site knows of its files, and
//! decides what is backed up next. [`history`] decides whether an etcd may continue a backup set (rule I19), and
//! [`earlier`] whether an empty etcd may start beside older backups (rule I20). Holding backups gives a site no influence
//! on membership (rule I17).

pub mod earlier;
pub mod history;
mod job;
pub mod maker;
mod saver;
mod schedule;
mod sets;
pub mod staging;
mod state;
pub mod status;
pub mod tail;
#[cfg(test)]
mod tests;

pub use crate::federation::copies::{
    Copies, Earlier, MissingKey, Needs, Staged, StagedData, Survey, Wanted, Work,
};
pub use crate::federation::status::Moving;
pub use job::{Assignment, BackupJob, Duties, Leader, Role, Run, SITES, needs_standbys};
pub use saver::{Now, Outcome, Plan, Reading, Round};
pub use schedule::Schedule;
pub use sets::{Auth, Depth, File, FileState, Listed, Set, Sets, fingerprint};
pub use state::{BackupState, StandbyFacts};
pub use status::{
    ON_ITS_WAY, age_s, fulfilled, holders, moving, newest, next_request, reachable, ready, reports,
    restorable, restores, status, wanted,
};
