//! What the sites have to agree on (docs/internals/agreement.md): who participates, the bootstrap, the desired state, each
//! membership change, and the deletion.

pub(super) mod adopt;
pub(super) mod answer;
pub(super) mod bootstrap;
pub mod bootstrap_limit;
mod deletion;
pub(super) mod desired;
pub(super) mod effects;
pub(super) mod execute;
pub(super) mod participants;
pub(super) mod rebuild_record;
mod restore;
pub(super) mod restore_deleted;
pub(super) mod rounds;
pub(super) mod specs;
mod standby;
