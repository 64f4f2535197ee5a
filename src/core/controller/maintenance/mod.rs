//! Planned work: restarts and evictions, upgrades, defragmentation, compaction, hibernation, backups and the
//! place of the leader. Which member restarts next is decided in [`crate::restart`].

pub(super) mod backups;
pub(super) mod hibernate;
mod leader;
pub(super) mod restart;
pub(super) mod rollout;
pub(super) mod space;
pub(super) mod upgrade;
mod upkeep;
