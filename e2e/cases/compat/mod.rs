//! What was released keeps working: stored data, outputs, and older agents beside today's.

mod isolation;
mod json;
mod mixed_versions;
mod stored;

use quorate_harness::case::Cases;

pub(crate) const CASES: &[Cases] = &[isolation::CASES, json::CASES, mixed_versions::CASES, stored::CASES];
