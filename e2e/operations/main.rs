//! The whole life cycle of an etcd cluster, each operation with an active writer.

mod absence;
mod address;
mod adopt;
mod audit;
mod birth;
mod bucket;
mod compat;
mod course;
mod cuts;
mod delete;
mod drift;
mod executor;
mod hibernate;
mod history;
mod how_to;
mod lease;
mod operator;
mod outage;
mod placement;
mod planned;
mod pulse;
mod replace;
mod restart;
mod rotation;
mod size;
mod space;
mod swap;
mod timing;
mod upgrade;
mod window;

use std::process::ExitCode;

use anyhow::Result;
use quorate_e2e::suite::{self, Case};

fn main() -> Result<ExitCode> {
    if std::env::var_os(compat::RELEASED).is_some() {
        return suite::main("compat", compat::CASES, &[]);
    }
    // The short form has cases of both suites.
    let full = std::env::var_os("QUORATE_SUITE").is_some_and(|suite| suite == "full");
    let day2 =
        [upgrade::CASES, space::CASES, window::CASES, hibernate::CASES, bucket::CASES, rotation::CASES]
            .concat()
            .leak();
    if std::env::var_os("QUORATE_DAY2").is_some() {
        return suite::main("day2", day2, &[]);
    }
    let cases: Vec<Case> = [
        birth::CASES,
        size::CASES,
        replace::CASES,
        swap::CASES,
        outage::CASES,
        placement::CASES,
        restart::CASES,
        executor::CASES,
        cuts::CASES,
        drift::CASES,
        timing::CASES,
        address::CASES,
        delete::CASES,
        history::CASES,
        absence::CASES,
        audit::CASES,
        adopt::CASES,
        how_to::CASES,
        upgrade::RESTORES,
        if full { &[] } else { day2 },
    ]
    .concat();
    suite::main("operations", cases.leak(), &[])
}
