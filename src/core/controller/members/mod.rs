//! The local members: their starts and stops, addresses, CA roots and high-water marks.

pub(super) mod client_auth;
pub(super) mod crashes;
pub(super) mod local;
mod relocate;
pub(super) mod repair;
pub(super) mod trust;
pub(super) mod vouch;
mod watermark;
