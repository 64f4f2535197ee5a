//! The seeded simulator: many short histories of agents, members and a network, with faults before and after every
//! step. After every event the invariants are checked against the true state.
//!
//! The agents run this crate's real tracker, record, ballot, local actions, planner, check and executor. The etcd is a
//! model, which a contract test compares with real processes. The same seed gives the same history on every machine.

mod act;
pub mod agent;
pub mod etcd;
pub mod execute;
pub mod faults;
pub mod history;
mod illegal;
pub mod invariants;
mod liar;
mod limits;
pub mod member;
pub mod network;
mod observe;
mod recover;
pub mod rng;
pub mod run;
pub mod scenario;
mod sent;
pub mod shrink;
pub mod site;
mod strike;
#[cfg(test)]
mod tests;
pub mod truth;
mod wish;
pub mod world;
