//! Cases on Kubernetes: agents as pods in three real clusters, or beside a bare API server. `make e2e-kubernetes` starts
//! what they need and runs this; without that it has only the test of its own list.

mod application;
mod balancer;
mod bare;
mod bucket;
mod case;
mod cases;
mod cilium;
mod cluster;
mod dns;
mod faults;
mod issuer;
mod machine;
mod mesh;
mod namespaces;
mod own;
mod ports;
mod rights;
mod rules;
mod server;
mod terminal;
mod traefik;
mod users;
mod writer;
mod writes;

use std::process::ExitCode;

use anyhow::Context as _;
use libtest_mimic::{Arguments, Trial};
use quorate_harness::case::causes;

use crate::cluster::Clusters;

fn main() -> ExitCode {
    let listed = || cases::listed_ones_exist().map_err(|error| causes(&error).into());
    let mut trials = vec![Trial::test("kubernetes::tools::every_listed_case_exists", listed)];
    if let Ok(selection) = std::env::var("QUORATE_KUBERNETES_CASES") {
        trials.extend(cases::all().filter(|case| case.is_in(&selection)).map(|case| {
            Trial::test(case.test_name(), move || {
                let all = Clusters::of_environment().context("no clusters are up: run make e2e-kubernetes");
                all.and_then(|all| case.run(&all)).map_err(|error| causes(&error).into())
            })
        }));
    }
    libtest_mimic::run(&Arguments::from_args(), trials).exit_code()
}
