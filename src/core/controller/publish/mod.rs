//! What this agent publishes: its observation to peers, routes to the runtime, and status and events to users.

pub mod events;
mod leadership;
pub(super) mod observation;
pub(super) mod routes;
mod status;
