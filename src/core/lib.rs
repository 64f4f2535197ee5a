//! The decisions of quorate: pure, without IO, clock, randomness or async.
//!
//! | module | decides |
//! | --- | --- |
//! | [`controller`] | what an agent does next; it is the state machine that uses all the rest |
//! | [`federation`] | what specs ask for, and what the observations of all sites add up to |
//! | [`membership`] | which membership change is permitted next |
//! | [`restart`] | which voter is restarted next, and when: upgrades, defragmentation, evictions |
//! | [`ballot`], [`intent`], [`executor`] | how agents agree on a bootstrap and on each change |
//! | [`recovery`], [`adopt`] | how a lost etcd cluster is restored, and an external one adopted |
//! | [`standby`] | whether a standby could take over, and what the old sites do after it has |
//! | [`identity`], [`node`], [`joiner`] | whether etcd may start on a data directory, and what a site does for its members |
//! | [`backup`] | when a backup is due, and what the existing ones prove |
//! | [`rotation`], [`trust`], [`isolation`], [`users`] | which CA roots and users an etcd accepts |
//! | [`deletion`], [`lease`], [`boots`] | when members are stopped, and which agent of a site is active |
//! | [`condition`], [`convergence`], [`warning`], [`reason`], [`remedy`] | what the status reports |

pub mod adopt;
pub mod backup;
pub mod ballot;
pub mod boots;
pub mod compaction;
pub mod comparison;
pub mod condition;
pub mod controller;
pub mod convergence;
pub mod deletion;
pub mod doctor;
pub mod executor;
pub mod federation;
pub mod id;
pub mod identity;
pub mod intent;
pub mod isolation;
pub mod joiner;
pub mod lasting;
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
pub mod standby;
pub mod timing;
pub mod trust;
pub mod users;
pub mod warning;
