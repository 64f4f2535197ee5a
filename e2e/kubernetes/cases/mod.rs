//! The cases, by subject.

mod accidents;
mod admission;
mod applications;
mod backups;
mod bootstrap;
mod changes;
mod cilium;
mod connect;
mod deletion;
mod discovery;
mod disruptions;
mod gateway;
mod gitops;
mod how_to;
mod install;
mod losses;
mod lost_site;
mod maintenance;
mod objects;
mod past;
mod platform;
mod platforms;
mod rights;
mod rollout;
mod tenants;
mod users;

use anyhow::{Result, ensure};

use crate::case::Case;
use crate::rights::USED_ELSEWHERE;

/// All of them.
pub(crate) fn all() -> impl Iterator<Item = &'static Case> {
    let files = [
        accidents::CASES,
        admission::CASES,
        applications::CASES,
        backups::CASES,
        bootstrap::CASES,
        changes::CASES,
        cilium::CASES,
        connect::CASES,
        deletion::CASES,
        disruptions::CASES,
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
        platforms::CASES,
        rollout::CASES,
    ];
    files.into_iter().flatten()
}

/// Checks that each case of `baseline.txt` exists, and each one that is to use a permission.
pub(crate) fn listed_ones_exist() -> Result<()> {
    let lines = include_str!("baseline.txt").lines().filter(|line| !line.starts_with('#'));
    for name in
        lines.filter_map(|line| line.split(' ').next()).chain(USED_ELSEWHERE.iter().map(|(_, case)| *case))
    {
        ensure!(all().any(|case| case.name == name), "there is no case {name}");
    }
    Ok(())
}
