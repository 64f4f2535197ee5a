//! Why the leader leads, for users.

use super::status::name;
use crate::controller::Names;
use crate::federation::leaders::{ELECTION, LEADER_DOWN, LeaderChange};
use crate::federation::status::{LeaderChangeStatus, LeadershipStatus};
use crate::federation::view::{Desired, MemberView, View};
use crate::id::{MemberId, SiteName};
use crate::membership::placement::{self, Cause, Placement};

/// None while nothing is known of any leader.
pub(super) fn status(
    names: &Names,
    view: &View,
    desired: &Desired,
    prefer: &[SiteName],
    placement: Placement,
) -> Option<LeadershipStatus> {
    let label = |id: MemberId| view.member(id).map_or_else(|| id.to_string(), |m| name(names, m));
    let change = |LeaderChange { at_s, to, reason }: &LeaderChange| LeaderChangeStatus {
        at: *at_s,
        member: label(*to),
        reason: reason.to_string(),
    };
    let changes: Vec<_> = view.history.changes.iter().map(change).collect();
    let Some(leader) = view.leader.and_then(|id| view.member(id)) else {
        return (!changes.is_empty())
            .then(|| LeadershipStatus { message: "no leader is known".to_owned(), changes });
    };
    let last =
        view.history.changes.last().filter(|last| last.to == leader.id).map(|last| last.reason.as_str());
    let how = match (last, Cause::ALL.into_iter().find(|cause| Some(cause.name()) == last)) {
        (_, Some(cause)) => format!("took over because it {}", cause.words()[1]),
        (Some(LEADER_DOWN), _) => {
            "was elected when the last leader was down or unreachable from here".to_owned()
        }
        (Some(ELECTION), _) => "was elected while the last leader ran".to_owned(),
        (Some(_), _) => "took over for planned work".to_owned(),
        (None, _) => "leads".to_owned(),
    };
    let others = match placement {
        Placement::Due(one) => {
            format!("{} {}, and is about to take over", label(one.to), one.cause.words()[1])
        }
        Placement::Waits(one, ms) => {
            format!(
                "{} {}, and takes over when that has lasted {} s",
                label(one.to),
                one.cause.words()[1],
                ms / 1_000
            )
        }
        Placement::Stays => passed_over(view, desired, prefer, leader).map_or_else(
            || "no voter is better".to_owned(),
            |(m, why)| format!("the preferred {} {why}", name(names, m)),
        ),
    };
    Some(LeadershipStatus { message: format!("{} {how}; {others}", name(names, leader)), changes })
}

/// A voter at a site that is preferred to that of the leader, and why it does not lead.
fn passed_over<'a>(
    view: &'a View,
    desired: &Desired,
    prefer: &[SiteName],
    leader: &MemberView,
) -> Option<(&'a MemberView, &'static str)> {
    let mut before = prefer.iter().take_while(|site| leader.site() != Some(site));
    let m = before.find_map(|site| view.voters().find(|m| m.site() == Some(site)))?;
    Some((
        m,
        match placement::difference(view, prefer, m, leader) {
            _ if m.site().is_some_and(|site| view.reachable(site).is_none()) => {
                "has an agent that is unreachable"
            }
            _ if !m.liveness.alive() => "is not seen alive",
            Some((cause, false)) => cause.words()[2],
            _ if placement::is_eligible(view, desired, m) => "waits for the agents of a majority",
            _ => "lags, or is about to be restarted or removed",
        },
    ))
}
