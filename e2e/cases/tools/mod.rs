//! The tools of the tests themselves: the simulator's model of etcd, the writer, and the list of cases.

mod baseline;
mod etcd_model;
mod writer;

use quorate_harness::case::Cases;

pub(crate) const CASES: &[Cases] = &[baseline::CASES, etcd_model::CASES, writer::CASES];
