//! Trouble that does not end by itself: the status names it, and its remedy ends it (rule I21).

mod diagnosis;
mod hosts;
mod lost_site;
mod options;
mod recovery;

use quorate_harness::case::Cases;

pub(crate) const CASES: &[Cases] =
    &[diagnosis::CASES, hosts::CASES, lost_site::CASES, options::CASES, recovery::CASES];
