//! The failures of the scenario list, one by one. Rows without a case are listed with the reason.

mod authentication;
mod busy;
mod capacity;
mod corrupt;
mod executor;
mod identity;
mod large;
mod leases;
mod machine;
mod membership;
mod network;
mod raw;
mod recovery;
mod settings;
mod stage;
mod witness;

use std::process::ExitCode;

use anyhow::Result;
use quorate_e2e::suite::{self, Case, Pending};

const UPGRADE: &str = "is not written yet; upgrades themselves run in make day2";
const DEFRAGMENTATION: &str = "is not written yet; unit tests show that a learner blocks a defragmentation";

/// Rows that need a missing feature.
const PENDING: &[Pending] = &[
    Pending { name: "s33_promotion_not_in_raft", reason: UPGRADE },
    Pending { name: "s34_zombie_members", reason: UPGRADE },
    Pending { name: "s47_defragmentation_during_a_snapshot", reason: DEFRAGMENTATION },
    Pending { name: "s50_ca_rotation", reason: "is not written yet; rotations themselves run in make day2" },
    Pending { name: "s57_upgrade_in_flight", reason: UPGRADE },
];

fn main() -> Result<ExitCode> {
    let cases = [
        identity::CASES,
        membership::CASES,
        executor::CASES,
        network::CASES,
        machine::CASES,
        capacity::CASES,
        recovery::CASES,
        authentication::CASES,
        busy::CASES,
        corrupt::CASES,
        large::CASES,
        leases::CASES,
        settings::CASES,
    ]
    .concat();
    let cases: Vec<Case> = cases;
    suite::main("scenarios", cases.leak(), PENDING)
}
