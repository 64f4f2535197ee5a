//! The desired state, the observation of each agent, and the merge of both.

pub mod ballot;
pub mod change;
mod commits;
pub mod copies;
pub mod distance;
pub mod flags;
pub mod hibernation;
pub mod layout;
pub mod leaders;
pub mod member;
pub mod observed;
pub mod quantity;
pub mod seating;
pub mod source;
pub mod spec;
pub mod standby;
pub mod status;
pub mod track;
pub mod view;
pub mod watermark;
pub mod witness;
