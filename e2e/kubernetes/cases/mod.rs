//! The cases, by subject.

mod admission;
mod applications;
mod backups;
mod bootstrap;
mod changes;
mod connect;
mod deletion;
mod discovery;
mod disruptions;
mod gateway;
mod gitops;
mod history;
mod how_to;
mod install;
mod losses;
mod lost_site;
mod maintenance;
mod objects;
mod past;
mod platform;
mod rights;
mod tenants;
mod users;

use anyhow::{Result, ensure};

use crate::case::Case;

/// All of them.
pub(crate) fn all() -> impl Iterator<Item = &'static Case> {
    let files = [
        admission::CASES,
        applications::CASES,
        backups::CASES,
        bootstrap::CASES,
        changes::CASES,
        connect::CASES,
        deletion::CASES,
        disruptions::CASES,
        history::CASES,
        how_to::CASES,
        losses::CASES,
        lost_site::CASES,
        maintenance::CASES,
        objects::CASES,
        platform::CASES,
        rights::CASES,
        tenants::CASES,
        users::CASES,
        discovery::CASES,
        gateway::CASES,
        gitops::CASES,
        install::CASES,
        past::CASES,
    ];
    files.into_iter().flatten()
}

/// Checks that each case of `baseline.txt` exists, and runs in any eight consecutive slices.
pub(crate) fn baseline_exists() -> Result<()> {
    let lines = include_str!("baseline.txt").lines().filter(|line| !line.starts_with('#'));
    for name in lines.filter_map(|line| line.split(' ').next()) {
        let runs = |slice| all().enumerate().any(|(n, case)| case.name == name && case.is_in(n, Some(slice)));
        ensure!((0..8).all(|first| (first..first + 8).any(runs)), "eight slices have no case {name}");
    }
    Ok(())
}
