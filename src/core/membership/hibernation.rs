//! Hibernation (docs/operate/hibernate.md): when members may be stopped, and whether the last backup has every write.
//!
//! The followers stop first. The leader then has no quorum and acknowledges nothing more, so a backup of it is complete.

use std::collections::BTreeSet;

use crate::backup::{self, Wanted};
use crate::federation::hibernation::{Hibernated, Hibernation, Seal};
use crate::federation::member::Mark;
use crate::federation::observed::{AlarmKind, SiteObservation, Status};
use crate::federation::view::{Desired, View};
use crate::id::{Index, Revision, SiteName, Term};
use crate::membership::quorum::quorum;
use crate::membership::safety;
use crate::reason::{Code, Reason};
use crate::restart::token;

fn reachable(view: &View) -> impl Iterator<Item = &SiteObservation> {
    view.sites.iter().filter_map(|site| view.reachable(&site.name))
}

/// Whether the federation is in a state to which it can return. The backup is judged by [`held`].
pub fn gate(view: &View, desired: &Desired) -> Result<(), Reason> {
    safety::i13_spec_drift(view, desired)?;
    let about = |code, id| Reason::new(code).member(id).maybe_site(view.site_of(id));
    if let Some(raised) = view.alarms.iter().find(|alarm| alarm.kind == AlarmKind::Corrupt) {
        return Err(about(Code::AlarmActive, raised.member));
    }
    if let Some(m) = view.divergent().next() {
        return Err(about(Code::DivergentData, m.id));
    }
    if desired.adopts.is_some() {
        return Err(Reason::new(Code::AdoptUnfinished).maybe_site(desired.adopts.as_ref()));
    }
    backup::restorable(view)?;
    let up_to_date =
        view.voters().count() == desired.slots.len() && safety::leaving(view, desired).next().is_none();
    token::nothing_in_flight(view, !up_to_date || desired.pending.is_some())
}

/// Whether two sites, or the only one, have found a whole and verified backup of everything that was requested.
pub fn held(view: &View, desired: &Desired, wanted: Wanted) -> bool {
    let holders = backup::holders(view, wanted.request, wanted.any);
    let verified = holders.iter().filter(|(_, copies)| copies.verified);
    backup::restorable(view).is_ok()
        && verified.count()
            >= desired.slots.iter().map(|slot| &slot.site).collect::<BTreeSet<_>>().len().min(2)
}

/// How far the log of a stopped voter has to be when it starts again (rule I20), given the known ends of all logs.
/// Entries that no majority has were not acknowledged, and the next leader may replace them.
pub fn kept(end: Mark, all: &[Mark], voters: usize) -> Option<Mark> {
    let mut indexes: Vec<Index> = all.iter().map(|end| end.index).collect();
    indexes.sort_unstable();
    let majority = *indexes.get(indexes.len().checked_sub(quorum(voters))?)?;
    Some(Mark { index: end.index.min(majority), ..end })
}

/// Whether the members of a site are stopped for a hibernation, or are about to be.
pub fn stops(view: &View, site: &SiteName) -> bool {
    view.reachable(site).is_some_and(|observation| observation.hibernation.is_some())
}

/// Whether another site has passed the gate: that of the leader, or any if there is no leader.
pub fn begun(view: &View) -> bool {
    match view.leader {
        Some(leader) => view.site_of(leader).is_some_and(|site| stops(view, site)),
        None => view.sites.iter().any(|site| stops(view, &site.name)),
    }
}

/// What a backup would contain of the member that was leader in a term, and has run since; none while it may commit
/// more. A single voter always may: its seal only holds if its log ends there.
pub fn seal(status: &Status, led: Term, voters: usize) -> Option<Seal> {
    let index = if voters == 1 { status.applied } else { Index(u64::MAX) };
    let rests = (voters == 1 || status.leader.is_none()) && status.applied == status.index;
    (rests && status.term == led)
        .then_some(Seal { revision: status.revision, covers: Mark { term: led, index } })
}

/// The revision of the backup that is proven to have every acknowledged write: so many voters have stopped without a
/// later term or entry that the others are no majority.
pub fn sealed(sites: &[&Hibernated], voters: usize) -> Option<Revision> {
    let proven = |seal: &Seal| {
        let ends = sites.iter().flat_map(|site| &site.ends);
        ends.filter(|end| end.max(seal.covers) == seal.covers).count() + quorum(voters) > voters
    };
    sites.iter().filter_map(|site| site.seal).find(proven).map(|seal| seal.revision)
}

/// The reachable sites whose members are stopped. What an unreachable one has said may be over.
pub fn stopped(view: &View) -> Vec<&Hibernated> {
    let stopped = reachable(view).filter_map(|observation| match observation.hibernation.as_ref()? {
        Hibernation::Stopping => None,
        Hibernation::Stopped(hibernated) => Some(&**hibernated),
    });
    stopped.collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::backup::{Copies, Work};
    use crate::id::{MemberId, Uid};
    use crate::membership::plan;
    use crate::membership::scenario::Story;

    const THREE: &str = "wish east west north\nmember 1 east leader\nmember 2 west\nmember 3 north";

    fn observation(view: &mut View, site: usize) -> &mut SiteObservation {
        Arc::make_mut(view.sites[site].observation.as_mut().unwrap())
    }

    fn mark(term: u64, index: u64) -> Mark {
        Mark { term: Term(term), index: Index(index) }
    }

    #[test]
    fn nothing_is_stopped_in_the_middle_of_something_else() {
        for (facts, code) in [
            ("", None),
            (" unknown", None),
            (" alarm", None),
            (" corrupt", Some(Code::AlarmActive)),
            (" different", Some(Code::DivergentData)),
            ("\ndrift west", Some(Code::SpecDrift)),
            ("\nadopts east", Some(Code::AdoptUnfinished)),
            ("\nmember 4 south learner", Some(Code::LearnerPresent)),
            ("\nwish east west south", Some(Code::StepsFirst)),
            ("\nwish east west north south centre", Some(Code::StepsFirst)),
            ("\npending east west north", Some(Code::StepsFirst)),
        ] {
            let story = Story::read(&format!("{THREE}{facts}"));
            assert_eq!(
                gate(&story.view(), &story.desired()).err().map(|reason| reason.code),
                code,
                "{facts}"
            );
        }
    }

    #[test]
    fn two_sites_have_to_hold_a_verified_backup_or_the_only_one() {
        let epoch = Story::read(THREE).view().sites[0].observation.as_ref().unwrap().record.epoch;
        let good = Copies {
            epoch,
            chain: Some("a".into()),
            full: Revision(5),
            last: Revision(9),
            verified: true,
            audited: Some(7),
            covers: Some((7, Revision(9))),
            ..Copies::default()
        };
        let holds = |facts: &str, second: Option<Copies>| {
            let story = Story::read(facts);
            let mut view = story.view();
            observation(&mut view, 0).backup = Some(good.clone());
            if second.is_some() {
                observation(&mut view, 1).backup = second;
            }
            held(
                &view,
                &story.desired(),
                Wanted { request: 7, ..Wanted::until(epoch, Revision(9), Work::Changes) },
            )
        };
        assert!(
            holds(THREE, Some(good.clone())) && holds("wish east east-1 east-2\nmember 1 east leader", None)
        );
        let others = [
            Copies { verified: false, ..good.clone() },
            Copies { epoch: epoch.next(), ..good.clone() },
            Copies { last: Revision(8), ..good.clone() },
            Copies { chain: Some("b".into()), ..good.clone() },
            Copies { audited: Some(6), ..good.clone() },
            Copies { partial: true, ..good.clone() },
            Copies { uid: Some(Uid(99)), ..good.clone() },
        ];
        assert_eq!(others.map(|second| holds(THREE, Some(second))), [false; 7]);
        assert!(!holds(THREE, None) && !holds(&format!("{THREE}\nsilent north"), Some(good.clone())));
    }

    #[test]
    fn a_log_has_to_keep_what_a_majority_has() {
        let ends = [mark(3, 9), mark(3, 7), mark(3, 4)];
        assert_eq!(ends.map(|end| kept(end, &ends, 3)), [mark(3, 7), mark(3, 7), mark(3, 4)].map(Some));
        assert_eq!([1, 3].map(|voters| kept(ends[0], &ends[..1], voters)), [Some(ends[0]), None]);
    }

    #[test]
    fn followers_stop_on_the_word_of_the_leader_and_the_planner_of_a_stopping_site_rests() {
        let story = Story::read(&format!("{THREE}\nwish east west south\noffer south"));
        let with = |site, led: bool| {
            let mut view = story.view();
            observation(&mut view, site).hibernation = Some(Hibernation::Stopping);
            view.leader = view.leader.filter(|_| led);
            (begun(&view), plan::next(&view, &story.desired()).reason().map(|reason| reason.code))
        };
        let rests = (true, Some(Code::Hibernating));
        assert_eq!(
            [with(0, true), with(1, true), with(1, false)],
            [rests, (false, None), (true, Some(Code::QuorumLost))]
        );
        assert!(!begun(&View { leader: None, ..story.view() }));
    }

    #[test]
    fn only_a_leader_that_can_commit_nothing_more_is_sealed() {
        let rests = Status { term: Term(3), index: Index(8), applied: Index(8), ..Status::default() };
        let leads = Status { leader: Some(MemberId(1)), ..rests.clone() };
        let covers = |status: &Status, voters| seal(status, Term(3), voters).map(|seal| seal.covers);
        assert_eq!([covers(&rests, 3), covers(&leads, 1)], [Some(mark(3, u64::MAX)), Some(mark(3, 8))]);
        let (later, behind) =
            (Status { term: Term(4), ..rests.clone() }, Status { index: Index(9), ..rests });
        assert_eq!([leads, later, behind].map(|status| covers(&status, 3)), [None; 3]);
    }

    #[test]
    fn a_seal_holds_if_the_voters_that_may_have_more_are_no_majority() {
        let holds = |ends: &[Mark], voters| {
            let seal = Some(Seal { revision: Revision(7), covers: mark(3, 8) });
            let (last, others) = (
                Hibernated { since_s: 0, ends: Vec::new(), seal },
                Hibernated { since_s: 0, ends: ends.to_vec(), seal: None },
            );
            sealed(&[&others, &last], voters) == Some(Revision(7))
        };
        assert!(holds(&[mark(3, 8), mark(2, 1), mark(4, 9)], 3) && holds(&[mark(3, 8)], 1));
        assert!(
            !holds(&[mark(3, 8), mark(4, 8), mark(3, 9)], 3) && !holds(&[mark(3, 8); 2], 5) && !holds(&[], 1)
        );
    }
}
