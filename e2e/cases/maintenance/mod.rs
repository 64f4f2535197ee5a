//! Planned work on a running etcd: restarts, upgrades, defragmentation, rotations, hibernation.

mod fleet;
mod hibernate;
mod overlaps;
mod rolling_restart;
mod rotation;
mod settings;
mod space;
mod timing;
mod upgrade;
mod window;

use quorate_harness::case::Cases;

pub(crate) const CASES: &[Cases] = &[
    fleet::CASES,
    hibernate::CASES,
    overlaps::CASES,
    rolling_restart::CASES,
    rotation::CASES,
    settings::CASES,
    space::CASES,
    timing::CASES,
    upgrade::CASES,
    upgrade::RESTORES,
    window::CASES,
];
