//! The backups that a federation makes by itself, and the recovery from them.

mod audit;
mod automatic;
mod bucket;
mod busy;
mod encryption;
mod history;
mod large;
mod leases;
mod past;
mod proofs;
mod recovery;
mod source;
mod standby;
mod writes;

use quorate_harness::case::Cases;

pub(crate) const CASES: &[Cases] = &[
    audit::CASES,
    automatic::CASES,
    bucket::CASES,
    busy::CASES,
    history::CASES,
    large::CASES,
    leases::CASES,
    recovery::CASES,
    past::CASES,
    proofs::CASES,
    source::CASES,
    standby::CASES,
    encryption::CASES,
    writes::CASES,
];
