//! The command line of quorate. A library, because the demo and the end-to-end tests use parts of it too.

pub mod client;
pub mod cmd;
pub mod failure;
pub mod output;
pub mod pod;
mod polling;
mod text;
