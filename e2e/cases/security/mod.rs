//! Untrusted certificates, false messages, a compromised site, other tenants, and etcd's users.

mod attacker;
mod authentication;
mod compromised_site;
mod intruder;
mod tenants;
mod trust;
mod users;
mod wire;

use quorate_harness::case::Cases;

pub(crate) const CASES: &[Cases] = &[
    authentication::CASES,
    compromised_site::CASES,
    intruder::CASES,
    tenants::CASES,
    trust::CASES,
    users::CASES,
    wire::CASES,
];
