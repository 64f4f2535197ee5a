//! Turns what a run has measured into a verdict: the table of limits, and the summary of a run of tests.

pub mod limits;
pub mod report;
pub mod summary;
