//! External formats: the CRDs, the protobuf services, and the parsing of configuration files and manifests.
//!
//! Strings are parsed here, once, into the newtypes of `quorate-core`. No IO and no event loops belong here.

pub mod calendar;
mod codec;
pub mod config;
pub mod crd;
pub mod document;
pub mod manifest;
pub mod moment;
pub mod native;
mod problem;
pub mod routes;
mod schema;
pub mod text;
pub mod workload;
mod yaml;

pub use problem::Problem;

/// The generated services between agents of different sites.
#[allow(missing_docs, clippy::pedantic, clippy::all, reason = "generated code")]
pub mod peer {
    tonic::include_proto!("quorate.peer.v1");
}

/// The generated service between an agent and its members.
#[allow(missing_docs, clippy::pedantic, clippy::all, reason = "generated code")]
pub mod member {
    tonic::include_proto!("quorate.member.v1");
}
