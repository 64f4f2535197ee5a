//! The decisions of quorate: pure, without IO, clock, randomness or async.
//!
//! [`controller`] is the state machine of an agent, and uses all the rest. [`federation`] holds specs and observations, [`membership`] decides which step is permitted next, [`ballot`],
//! [`intent`] and [`executor`] implement the agreement between agents, [`recovery`] restores a lost etcd cluster,
//! [`adopt`] adopts an external one, [`identity`] decides whether etcd may start on a data directory, [`joiner`]
//! whether a new member is restarted once, [`node`] what a site does for its local members, [`backup`] when a backup is
//! due, [`deletion`] when members are stopped, [`lease`] which replica of an agent is active, [`condition`] what the
//! status reports.

pub mod adopt;
pub mod backup;
pub mod ballot;
pub mod compaction;
pub mod comparison;
pub mod condition;
pub mod controller;
pub mod deletion;
pub mod doctor;
pub mod executor;
pub mod federation;
pub mod id;
pub mod identity;
pub mod intent;
pub mod isolation;
pub mod joiner;
pub mod lease;
pub mod membership;
pub mod node;
pub mod progress;
pub mod reason;
pub mod recovery;
pub mod remedy;
pub mod report;
pub mod restart;
pub mod returned;
pub mod rotation;
pub mod served;
pub mod timing;
pub mod trust;
pub mod users;
