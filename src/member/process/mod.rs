//! The etcd process: command line, start and stop, log output, and health probes.
//!
//! [`crate::guard`] decides whether it may start; exit codes have no influence on that.

pub mod child;
pub mod command;
pub(crate) mod fatal;
pub mod helper;
pub(crate) mod hosts;
pub mod logs;
pub mod probe;
pub(crate) mod strain;
