//! The lines about what has happened, and what works badly.

use quorate_api::moment;
use quorate_core::condition::{MemberStatus, Status};
use quorate_core::federation::status::{LeaderChangeStatus, RestartsStatus};

use super::field;
use crate::output::table::table;

fn time(unix_s: u64) -> String {
    moment::show(unix_s.try_into().unwrap_or_default(), &jiff::tz::TimeZone::system())
}

/// Why the leader leads; with `wide` also the last changes.
pub(super) fn leader(status: &Status, wide: bool) -> String {
    let Some(leadership) = &status.leadership else { return String::new() };
    let line = |LeaderChangeStatus { at, member, reason }: &_| {
        field("", &format!("{}: to {member} ({reason})", time(*at)))
    };
    field("leader", &leadership.message)
        + &leadership.changes.iter().filter(|_| wide).map(line).collect::<String>()
}

pub(super) fn warnings(status: &Status) -> String {
    status.warnings.iter().map(|one| field("warning", &one.message) + &field("remedy", &one.remedy)).collect()
}

/// A table of the members whose etcd has ended without a plan.
pub(super) fn restarts(status: &Status) -> String {
    let row = |member: &MemberStatus| {
        let RestartsStatus { count, last_at, last_cause } = member.restarts.as_deref()?;
        Some(vec![member.name.clone(), count.to_string(), time(*last_at), last_cause.clone()])
    };
    let rows: Vec<_> = status.members.iter().filter_map(row).collect();
    if rows.is_empty() {
        String::new()
    } else {
        format!("\n{}", table(2, &["MEMBER", "RESTARTS", "LAST", "CAUSE"], rows))
    }
}
