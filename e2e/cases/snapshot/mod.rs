//! `quorate snapshot` on plain etcds, with real stores and with the files and mistakes that users of etcd have reported.

#![expect(clippy::unwrap_used, reason = "a panic fails the case")]

mod after_restore;
mod buckets;
mod connections;
mod damage;
mod etcd_tools;
mod fencing;
mod files;
mod hanging_store;
mod how_to;
mod keep;
mod kills;
mod large;
mod program;
mod proxy;
mod several_hosts;
mod stores;

use quorate_harness::case::Cases;

pub(crate) const CASES: &[Cases] = &[
    after_restore::CASES,
    buckets::CASES,
    connections::CASES,
    damage::CASES,
    etcd_tools::CASES,
    fencing::CASES,
    files::CASES,
    hanging_store::CASES,
    how_to::CASES,
    keep::CASES,
    kills::CASES,
    large::CASES,
    several_hosts::CASES,
    stores::CASES,
];
