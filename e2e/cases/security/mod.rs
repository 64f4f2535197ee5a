//! Untrusted certificates, false messages, a compromised site, and etcd's authentication.

mod attacker;
mod authentication;
mod compromised_site;
mod intruder;
mod trust;
mod wire;

use quorate_harness::case::Cases;

pub(crate) const CASES: &[Cases] =
    &[authentication::CASES, compromised_site::CASES, intruder::CASES, trust::CASES, wire::CASES];
