//! Cases on Kubernetes: agents as pods in three real clusters, or beside a bare API server. `make e2e-kubernetes` starts
//! what they need and runs this; without that it has only the test of its own list.

mod application;
mod bare;
mod bucket;
mod case;
mod cases;
mod cluster;
mod dns;
mod issuer;
mod mesh;
mod namespaces;
mod ports;
mod traefik;
mod users;
mod writer;
mod writes;

use std::process::ExitCode;

use anyhow::{Context as _, Result};
use libtest_mimic::{Arguments, Trial};
use quorate_harness::case::causes;

use crate::cluster::Clusters;

fn main() -> Result<ExitCode> {
    let listed = || cases::baseline_exists().map_err(|error| causes(&error).into());
    let mut trials = vec![Trial::test("kubernetes::tools::every_listed_case_exists", listed)];
    if let Some(all) = Clusters::of_environment() {
        let slice = std::env::var("QUORATE_SLICE").ok().filter(|text| !text.is_empty());
        let only_gate = slice.as_deref() == Some("gate");
        let slice =
            slice.filter(|_| !only_gate).map(|text| text.parse()).transpose().context("QUORATE_SLICE")?;
        let wanted = cases::all()
            .enumerate()
            .filter(|(number, case)| if only_gate { case.gate } else { case.is_in(*number, slice) });
        trials.extend(wanted.map(|(_, case)| {
            let all = all.clone();
            Trial::test(case.test_name(), move || case.run(&all).map_err(|error| causes(&error).into()))
        }));
    }
    Ok(libtest_mimic::run(&Arguments::from_args(), trials).exit_code())
}
