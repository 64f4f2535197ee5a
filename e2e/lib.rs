//! The harness of the end-to-end tests and benchmarks, which use real processes.

mod crash;
pub mod field;
pub mod foreign;
pub mod net;
pub mod page;
pub mod progress;
pub mod relay;
pub mod released;
pub mod skew;
pub mod stranger;
pub mod suite;
pub mod wan;
