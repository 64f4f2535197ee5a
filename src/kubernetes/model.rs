//! A model of Kubernetes for tests without a cluster (docs/internals/testing.md).
//!
//! The real watches, reconcile and status writer of one site run against it. Modelled are the API server ([`server`],
//! [`store`]), the controllers of Kubernetes ([`cluster`], [`collector`]), and the rest of the agent ([`agent`]).

mod accidents;
mod agent;
mod cases;
mod cluster;
mod collector;
mod controller;
mod fields;
mod histories;
mod outcome;
mod reference;
mod rules;
mod server;
mod specs;
mod store;
mod world;
