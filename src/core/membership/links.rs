//! Which voters reach each other, and what can be lost over the links that work.

use crate::federation::observed::{Link, Unreliable};
use crate::federation::view::{MemberView, View};
use crate::id::SiteName;
use crate::membership::quorum::{Domain, quorum};
use crate::reason::{Code, Reason};

/// After so many missed probes in a row a link is down.
pub const DOWN: u32 = 3;

/// Whether the probes of one member from the site of the other one show something, in either direction.
fn shows(view: &View, one: &MemberView, other: &MemberView, fault: impl Fn(&Link) -> bool) -> bool {
    let fails = |from: &MemberView, to: &MemberView| {
        from.site().and_then(|site| view.reachable(site)?.link(to.id)).is_some_and(&fault)
    };
    one.id != other.id && (fails(one, other) || fails(other, one))
}

fn is_cut(view: &View, one: &MemberView, other: &MemberView, misses: u32) -> bool {
    shows(view, one, other, |link| link.misses >= misses)
}

/// Late probes do not count: a slow disk or a busy processor delays them too.
fn is_lossy(link: &Link) -> bool {
    link.unreliable.is_some_and(|unreliable| u32::from(unreliable.lost) >= Unreliable::OUTAGES)
}

/// How many voters a voter reaches in both directions, itself included. A link counts as cut after so many `misses`.
pub fn reach(view: &View, voter: &MemberView, misses: u32) -> usize {
    view.voters().filter(|other| !is_cut(view, voter, other, misses)).count()
}

/// How many of them it reaches over links that neither miss a probe now nor keep losing some.
pub fn steady_reach(view: &View, voter: &MemberView) -> usize {
    view.voters().filter(|other| !shows(view, voter, other, |link| link.misses > 0 || is_lossy(link))).count()
}

/// The reason, if a site does not reach a member that a third site reaches.
pub fn partition(view: &View, from: &SiteName, to: &MemberView) -> Option<Reason> {
    let link = |site: &SiteName| view.reachable(site)?.link(to.id).filter(|link| !link.stale);
    let there = to.site().filter(|there| *there != from)?;
    // All sites lose a member that dies, but not at the same moment: one missed probe is enough to report nothing.
    let mut thirds = view.sites.iter().map(|site| &site.name).filter(|site| ![from, there].contains(site));
    let is_reached = thirds.any(|site| link(site).is_some_and(|link| link.up() && link.misses == 0));
    let reason = || Reason::new(Code::NonTransitivePartition).site(from).member(to.id).detail(there.as_str());
    (is_reached && link(from).is_some_and(|link| !link.up())).then(reason)
}

fn unreliable(leader: &MemberView, m: &MemberView, how: &str) -> Reason {
    Reason::new(Code::LinkUnreliable).maybe_site(leader.site()).member(m.id).detail(how)
}

/// The reason, if a member serves reads although the probes between it and the leader have failed for a while: raft has
/// old connections and small heartbeats.
pub fn only_raft_passes(view: &View, m: &MemberView) -> Option<Reason> {
    let (leader, status) = (view.member(view.leader?)?, view.report(m)?.status.as_ref()?);
    // The last report of a site that has failed is recent for longer than three probes take.
    (status.reads_through() == Some(leader.id) && is_cut(view, leader, m, 2 * DOWN))
        .then(|| unreliable(leader, m, "old connections work, and new ones or large packets fail"))
}

/// The link that explains why a member is not seen alive, although it is not lost.
pub fn explains(view: &View, m: &MemberView) -> Option<Reason> {
    let leader = view.member(view.leader?)?;
    let answers = view.report(m).is_some_and(|local| local.status.is_some());
    let lossy = || {
        (answers && shows(view, leader, m, is_lossy))
            .then(|| unreliable(leader, m, "it keeps losing packets"))
    };
    let cut = || [leader.site()?, &view.me].into_iter().find_map(|from| partition(view, from, m));
    only_raft_passes(view, m).or_else(cut).or_else(lossy)
}

/// The most of these voters that one of them could lead.
fn largest_group(view: &View, voters: &[&MemberView]) -> usize {
    let group = |leader: &&MemberView| voters.iter().filter(|m| !is_cut(view, leader, m, DOWN)).count();
    voters.iter().map(group).max().unwrap_or(0)
}

fn alive(view: &View) -> Vec<&MemberView> {
    view.voters().filter(|m| m.liveness.alive()).collect()
}

/// Whether the alive voters could elect a leader over the links that work, without those that are `lost`.
pub fn is_writable(view: &View, lost: impl Fn(&MemberView) -> bool) -> bool {
    let rest: Vec<_> = alive(view).into_iter().filter(|m| !lost(m)).collect();
    largest_group(view, &rest) >= quorum(view.voters().count())
}

/// The sites, or the zones, whose loss would stop writes, each with the voters that would still be together.
pub fn at_risk(view: &View, zones: bool) -> Vec<(Domain, usize)> {
    let alive = alive(view);
    let domain = |m: &MemberView| {
        m.slot.as_ref().map(|slot| Domain { site: slot.site.clone(), zone: zones.then(|| slot.zone.clone()) })
    };
    let mut domains: Vec<Domain> = alive.iter().filter_map(|m| domain(m)).collect();
    domains.sort();
    domains.dedup();
    let left = |lost: Domain| {
        let rest: Vec<_> = alive.iter().copied().filter(|m| domain(m).as_ref() != Some(&lost)).collect();
        (lost, largest_group(view, &rest))
    };
    domains.into_iter().map(left).filter(|(_, left)| *left < quorum(view.voters().count())).collect()
}

/// How many more voters can fail, whichever they are.
pub fn spare_members(view: &View) -> usize {
    fn spare(view: &View, alive: &[&MemberView], needed: usize) -> Option<usize> {
        if alive.iter().all(|one| alive.iter().all(|other| !is_cut(view, one, other, DOWN))) {
            return alive.len().checked_sub(needed);
        }
        let without = |lost: &&MemberView| {
            let rest: Vec<_> = alive.iter().copied().filter(|m| m.id != lost.id).collect();
            spare(view, &rest, needed).map_or(0, |more| more + 1)
        };
        (largest_group(view, alive) >= needed).then(|| alive.iter().map(without).min().unwrap_or(0))
    }
    spare(view, &alive(view), quorum(view.voters().count())).unwrap_or(0)
}

#[cfg(test)]
pub(crate) mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::federation::observed::Status;
    use crate::membership::scenario::Story;

    /// One voter at each site, led by the first. Each cut names a site and the member that it does not reach.
    pub(crate) fn view(sites: &str, cuts: &[(char, u64)]) -> View {
        let members = sites.chars().zip(1..).map(|(site, id)| format!("member {id} {site}\n"));
        let mut view = Story::read(&members.collect::<Vec<_>>().concat()).view();
        for (site, member) in cuts {
            let site = view.sites.iter_mut().find(|one| one.name.as_str() == site.to_string()).unwrap();
            let links = &mut Arc::make_mut(site.observation.as_mut().unwrap()).links;
            links.iter_mut().find(|link| link.member.0 == *member).unwrap().misses = DOWN;
        }
        view
    }

    #[test]
    fn a_member_behind_a_bad_link_is_not_taken_for_lost() {
        let explained = |me: &str, cuts: &[(char, u64)], misses, change: fn(&mut Status)| {
            let mut view = View { me: SiteName::new(me).unwrap(), ..view("abc", cuts) };
            for site in &mut view.sites {
                let report = Arc::make_mut(site.observation.as_mut().unwrap());
                report.links.iter_mut().filter(|link| link.misses > 0).for_each(|link| link.misses = misses);
                report.members[0].status.iter_mut().for_each(change);
            }
            explains(&view, &view.members[2]).map(|reason| (reason.code, reason.site.unwrap().to_string()))
        };
        let (all, serves) = ([('a', 3), ('b', 3)], |status: &mut Status| status.ready = true);
        assert_eq!(explained("b", &all, 6, serves), Some((Code::LinkUnreliable, "a".to_owned())));
        assert_eq!(explained("b", &all, 5, serves), None);
        assert_eq!(explained("b", &all, 6, |status| status.ready = false), None);
        assert_eq!(explained("b", &all, 6, |status| (status.ready, status.leader) = (true, None)), None);
        assert_eq!(
            explained("b", &[('b', 3)], 6, serves),
            Some((Code::NonTransitivePartition, "b".to_owned()))
        );
        assert_eq!(
            explained("b", &[('a', 3)], 3, serves),
            Some((Code::NonTransitivePartition, "a".to_owned()))
        );
    }

    #[test]
    fn a_link_that_keeps_losing_probes_is_not_steady_and_explains_a_missing_member() {
        let judged = |lost, answers: bool| {
            let mut view = view("abc", &[]);
            let report = Arc::make_mut(view.sites[2].observation.as_mut().unwrap());
            report.links[0].unreliable = Some(Unreliable { lost, late: 20 });
            report.members[0].status.take_if(|_| !answers);
            let reaches: Vec<_> = view.members.iter().map(|m| steady_reach(&view, m)).collect();
            (reaches, explains(&view, &view.members[2]).map(|reason| reason.code))
        };
        assert_eq!(judged(4, true), (vec![3, 3, 3], None));
        assert_eq!(judged(5, true), (vec![2, 3, 2], Some(Code::LinkUnreliable)));
        assert_eq!(judged(5, false).1, None);
    }

    #[test]
    fn a_cut_link_takes_tolerance_although_all_voters_are_alive() {
        let judged = |sites, cuts| {
            let view = view(sites, cuts);
            let risky = at_risk(&view, false).into_iter().map(|(domain, left)| format!("{domain}{left}"));
            (spare_members(&view), risky.collect::<Vec<_>>().concat())
        };
        assert_eq!(judged("abc", &[]), (1, String::new()));
        assert_eq!(judged("abc", &[('b', 3)]), (0, "a1".to_owned()));
        assert_eq!(judged("abcde", &[('b', 3)]), (2, String::new()));
        assert_eq!(judged("abcde", &[('b', 3), ('b', 4)]), (1, String::new()));
    }

    #[test]
    fn either_direction_cuts_a_link() {
        let view = view("abc", &[('b', 3)]);
        assert_eq!(view.voters().map(|m| reach(&view, m, DOWN)).collect::<Vec<_>>(), [3, 2, 2]);
        assert_eq!(reach(&view, &view.members[1], DOWN + 1), 3);
    }
}
