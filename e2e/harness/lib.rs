//! The harness of the end-to-end cases, the benchmarks and the demo: real agents, supervisors and etcds on one machine.
//!
//! A case ([`case`]) gets [`sites::Sites`] in a network of its own ([`net`]), and usually starts a
//! [`federation::TestFederation`] there. An [`observer::Observer`] watches the processes from outside, and every case
//! is held to the same rules at its end.

pub mod admission;
pub mod bare;
pub mod case;
pub mod external;
pub mod federation;
pub mod impostor;
mod lease;
pub mod mesh;
pub mod namespace;
pub mod net;
pub mod observer;
pub mod page;
pub mod process;
pub mod programs;
pub mod progress;
pub mod proxy;
pub mod relay;
pub mod released;
pub mod sites;
pub mod skew;
pub mod slow_disk;
pub mod socket;
pub mod verify;
pub mod wan;
pub mod watch;
pub mod writer;
