//! Planned work: restarts and evictions, upgrades, defragmentation, compaction, hibernation and backups. Which member
//! restarts next is decided in [`crate::restart`].

pub(super) mod backups;
pub(super) mod hibernate;
pub(super) mod restart;
pub(super) mod space;
pub(super) mod upgrade;
mod upkeep;
