//! The seeded simulator: many short histories of agents, members and a network, with faults before and after every
//! step. After every event the invariants are checked against the true state.
//!
//! The agents run the [`Controller`](quorate_core::controller::Controller) of the product. The etcd is a model, which a contract
//! test compares with real processes. The same seed gives the same history on every machine.

pub mod agent;
mod backups;
mod call;
mod claims;
mod disaster;
mod epilogue;
pub mod etcd;
pub mod faults;
pub mod files;
mod forge;
pub mod half_broken;
mod hibernation;
pub mod history;
mod host;
mod illegal;
pub mod invariants;
pub mod lasting;
mod liar;
mod limits;
pub mod member;
pub mod network;
mod observe;
mod operator;
mod perform;
pub mod rng;
mod rollback;
pub mod roots;
pub mod run;
pub mod scenario;
#[cfg(test)]
mod scripts;
mod sent;
pub mod setup;
pub mod shrink;
pub mod site;
mod space;
mod standby;
mod strike;
#[cfg(test)]
mod tests;
mod tiebreaker;
mod tokens;
pub mod truth;
mod versions;
pub mod world;
