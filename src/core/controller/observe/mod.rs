//! What this agent finds out: polls of local members, probes of peer ports, comparisons of data, and checks of what other
//! sites claim.

mod compare;
mod links;
pub(super) mod poll;
pub(super) mod verify_claims;
