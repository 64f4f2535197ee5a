//! Members are added, replaced, moved and removed.

mod address;
mod agent_restart;
mod crash_points;
mod drift;
mod executor;
mod placement;
mod replace;
mod scaling;
mod site_removal;
mod steps;
mod swap;
mod tiebreaker;
mod two_federations;

use quorate_harness::case::Cases;

pub(crate) const CASES: &[Cases] = &[
    address::CASES,
    agent_restart::CASES,
    crash_points::CASES,
    drift::CASES,
    executor::CASES,
    placement::CASES,
    replace::CASES,
    scaling::CASES,
    site_removal::CASES,
    steps::CASES,
    swap::CASES,
    tiebreaker::CASES,
    two_federations::CASES,
];
