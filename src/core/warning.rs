//! What works badly or is about to fail, while the conditions are still good: `status.warnings`. Pure.

use crate::backup;
use crate::condition::{Condition, ConditionStatus, ConditionType, Warning};
use crate::federation::member::Health;
use crate::federation::observed::{Link, Unreliable};
use crate::federation::view::{MemberView, View};
use crate::membership::{links, placement};
use crate::reason::{Code, Reason};

/// The reasons that a warning can have.
pub const REASONS: [Code; 9] = [
    Code::OnlyTiebreakers,
    Code::DuplicateAgent,
    Code::MemberStuck,
    Code::EtcdRestarts,
    Code::LeaderUnstable,
    Code::MemberSlow,
    Code::HostLimit,
    Code::LinkUnreliable,
    Code::BackupCostly,
];

/// For so long an exit counts, s.
const RECENT_S: u64 = 3_600;

impl From<Reason> for Warning {
    fn from(reason: Reason) -> Self {
        let (name, remedy) = (reason.code.name().to_owned(), reason.code.remedy().to_owned());
        Self { reason: name, message: reason.to_string(), remedy }
    }
}

/// The condition `Degraded`, with the first warning as its reason.
pub fn condition(warnings: &[Warning]) -> Condition {
    let Some(first) = warnings.first() else {
        let message = "there is no warning".to_owned();
        return Condition::new(ConditionType::Degraded, ConditionStatus::False, "NoWarning", message);
    };
    let more = if warnings.len() > 1 { "; status.warnings has more" } else { "" };
    let message = format!("{}; {}{more}", first.message, first.remedy);
    Condition::new(ConditionType::Degraded, ConditionStatus::True, &first.reason, message)
}

fn about(code: Code, m: &MemberView) -> Reason {
    Reason::new(code).member(m.id).maybe_site(m.site())
}

/// The warnings that follow from a view, the most serious first. `unix_s` is the wall clock.
pub fn of(view: &View, unix_s: u64) -> Vec<Reason> {
    let reports = || view.members.iter().filter_map(|m| Some((m, view.report(m)?)));
    let mut all = Vec::new();
    if view.voters().all(|m| m.tiebreaker) {
        all.extend(view.voters().next().map(|m| about(Code::OnlyTiebreakers, m)));
    }
    // A member that is cut off from a majority has a better explanation.
    let is_linked = |m: &MemberView| links::reach(view, m, links::DOWN) * 2 > view.voters().count();
    let stuck = reports().filter(|(m, local)| local.stuck && (local.status.is_none() || is_linked(m)));
    all.extend(stuck.map(|(m, _)| about(Code::MemberStuck, m)));
    all.extend(restarts(view, unix_s));
    if view.leader_changes >= 2 {
        all.push(Reason::new(Code::LeaderUnstable).numbers(view.leader_changes.into(), 1));
    }
    let fastest = view.voters().filter_map(MemberView::sync_ms).min().unwrap_or(0);
    let slow = view.slow.iter().filter_map(|id| view.member(*id));
    all.extend(
        slow.map(|m| about(Code::MemberSlow, m).numbers(m.sync_ms().unwrap_or(0).into(), fastest.into())),
    );
    let limits = reports().filter_map(|(m, local)| Some((m, local.health.as_ref()?.limit.clone()?)));
    all.extend(limits.map(|(m, limit)| about(Code::HostLimit, m).detail(limit)));
    all.extend(view.members.iter().filter_map(|m| links::only_raft_passes(view, m)));
    for site in view.sites.iter().filter_map(|site| view.reachable(&site.name)) {
        let bad = site.links.iter().filter_map(|link| Some((link.member, unreliable(view, link, unix_s)?)));
        all.extend(
            bad.map(|(to, how)| Reason::new(Code::LinkUnreliable).site(&site.site).member(to).detail(how)),
        );
    }
    let costly = backup::reachable(view).filter_map(|(site, copies)| Some((site, copies.costly.clone()?)));
    all.extend(costly.map(|(site, how)| Reason::new(Code::BackupCostly).site(site).detail(how)));
    all
}

fn recent(health: &Health, unix_s: u64) -> usize {
    health.exited_s.iter().filter(|at| unix_s.saturating_sub(**at) < RECENT_S).count()
}

/// The exits of all members count together: what kills one leader may kill the next.
fn restarts(view: &View, unix_s: u64) -> Option<Reason> {
    let all = || view.members.iter().filter_map(|m| Some((m, view.report(m)?.health.as_deref()?)));
    let count: usize = all().map(|(_, health)| recent(health, unix_s)).sum();
    let (m, last) = all().max_by_key(|(_, health)| health.exited_s.last())?;
    // One loss of power ends all members at once.
    let repeats = all().any(|(_, health)| recent(health, unix_s) > 1);
    (count >= Health::TIMES && repeats)
        .then(|| about(Code::EtcdRestarts, m).numbers(count as u64, 0).detail(last.cause.clone()))
}

/// What is wrong with a link. The exits of a member explain its lost probes, and its slow disk the late ones.
fn unreliable(view: &View, link: &Link, unix_s: u64) -> Option<String> {
    if link.refuses_new {
        return Some("old connections work, and new ones fail".to_owned());
    }
    let member = view.member(link.member)?;
    let has_exited = view
        .report(member)
        .and_then(|local| local.health.as_deref())
        .is_some_and(|own| recent(own, unix_s) > 0);
    let is_slow = member.sync_ms() > Some(placement::SLOW_MS);
    let Unreliable { lost, late } =
        link.unreliable.filter(|found| !has_exited && (found.lost > 0 || !is_slow))?;
    Some(format!("of the last {} probes {lost} were lost, and {late} were late", Unreliable::OF))
}

#[test]
fn exits_are_reported_if_they_repeat_within_an_hour() {
    let reported = |exits: [&[u64]; 3]| {
        let mut view = links::tests::view("abc", &[]);
        for (site, times) in view.sites.iter_mut().zip(exits) {
            let member = &mut std::sync::Arc::make_mut(site.observation.as_mut().unwrap()).members[0];
            for at in times {
                member.health.get_or_insert_default().exited(*at, &format!("cause {at}"));
            }
        }
        of(&view, 4_000).iter().map(ToString::to_string).collect::<Vec<_>>().concat()
    };
    assert_eq!(reported([&[500], &[500], &[500]]), "");
    assert_eq!(reported([&[400, 500], &[600], &[]]), "");
    let text = "EtcdRestarts: etcd has ended 3 times or more within an hour, last at site b: cause 600";
    assert_eq!(reported([&[401, 500], &[600], &[]]), text);
}
