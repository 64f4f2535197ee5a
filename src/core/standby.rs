//! A site without voters that can take over (docs/internals/standby.md). Pure.
//!
//! [`crate::backup::tail`] keeps it supplied, [`readiness`] decides whether it could take over, and [`promotion`] what the
//! sites do once it has.

pub mod promotion;
pub mod readiness;

use crate::id::Epoch;

/// The folder with the last data of a superseded etcd, in that of the local backups.
pub fn late_writes(epoch: Epoch) -> String {
    format!("superseded/{epoch}")
}
