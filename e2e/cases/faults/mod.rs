//! Sites, links, machines and disks fail, and no write is lost.

mod agents;
mod capacity;
mod corrupt;
mod cuts;
mod data;
mod half_broken;
mod host;
mod machine;
mod network;
mod outage;

use quorate_harness::case::Cases;

pub(crate) const CASES: &[Cases] = &[
    agents::CASES,
    capacity::CASES,
    corrupt::CASES,
    cuts::CASES,
    data::CASES,
    half_broken::CASES,
    host::CASES,
    machine::CASES,
    network::CASES,
    outage::CASES,
];
