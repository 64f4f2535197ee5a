//! The command line and the files of an operator, the how-to pages, and the demo.

mod copied_manifest;
mod demo;
mod encodings;
mod how_to;
mod operator_day;
mod spec;

use quorate_harness::case::Cases;

pub(crate) const CASES: &[Cases] =
    &[copied_manifest::CASES, demo::CASES, encodings::CASES, how_to::CASES, operator_day::CASES, spec::CASES];
