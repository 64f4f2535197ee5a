//! The independent check of a planned step. It shares no code with the planner: it reads the raw observations again,
//! with arithmetic of its own, and imports only ids, raw observations and plain types. A plan that fails here is a bug.

use crate::federation::change::Change::{AddLearner, Promote, Remove, UpdateUrl};
use crate::federation::member::IncarnationState;
use crate::federation::observed::{
    AgedObservation, Alarm, AlarmKind, LeaderClaim, ListedMember, LocalMember, SiteObservation,
};
use crate::federation::view::Desired;
use crate::id::{MemberId, SiteName};
use crate::membership::step::StepKind;

/// Why a step must not be taken.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    /// The local member does not lead, or its claim is old.
    #[error("the local member does not lead")]
    NotLeader,
    /// A second learner would be added.
    #[error("a learner is listed already")]
    SecondLearner,
    /// The voters after the step would not have an alive majority.
    #[error("after the step {alive} of {voters} voters would be alive")]
    NoMajority {
        /// Alive voters after the step.
        alive: usize,
        /// Voters after the step.
        voters: usize,
    },
    /// A voter that is not proven dead would be removed while another one is not seen alive.
    #[error("voter {0} would be removed while another one is not seen alive")]
    HealthyRemoval(MemberId),
    /// The last voter would be removed, or the last but one without permission.
    #[error("too few voters would be left")]
    TooFew,
    /// The leader would be removed.
    #[error("voter {0} leads")]
    Leader(MemberId),
    /// The learner was not seen alive and equal.
    #[error("learner {0} was not seen alive and equal")]
    NotPromotable(MemberId),
    /// The target does not match the step.
    #[error("member {0} does not match the step")]
    WrongTarget(MemberId),
    /// An alarm is active.
    #[error("an alarm is active")]
    Alarm,
    /// Reachable agents hold different specs.
    #[error("agents hold different specs")]
    Drift,
    /// The URL or slot is in use.
    #[error("the peer URL is in use")]
    UrlInUse,
}

/// An observation that is older proves nothing. The constant is separate from the planner's on purpose.
const OLD_MS: u64 = 5_000;
const LAG: u64 = 1_000;

/// Judges a step on raw observations. `overridden`: the operator has overridden I3 or I13 for it.
pub fn verify(
    raw: &[(SiteName, AgedObservation)],
    me: &SiteName,
    desired: &Desired,
    kind: &StepKind,
    overridden: bool,
) -> Result<(), Violation> {
    let own = raw.iter().find(|(site, received)| site == me && received.age_ms < OLD_MS);
    let own =
        own.and_then(|(_, received)| Some((&*received.observation, received.observation.leader.as_ref()?)));
    let Some((own, claim)) = own else { return Err(Violation::NotLeader) };
    let newer = |o: &SiteObservation| o.leader.as_ref().is_some_and(|other| other.term > claim.term);
    if raw.iter().any(|(_, received)| received.age_ms < OLD_MS && newer(&received.observation)) {
        return Err(Violation::NotLeader);
    }
    let facts = Facts { raw, own, claim, desired };
    match kind {
        StepKind::Change(AddLearner { peer_url, .. }) => {
            facts.stable(kind, overridden)?;
            if claim.list.learners().next().is_some() {
                return Err(Violation::SecondLearner);
            }
            if claim.list.by_url(peer_url).is_some() {
                return Err(Violation::UrlInUse);
            }
            facts.majority(|m| !m.learner)
        }
        StepKind::Change(Promote { member }) => {
            facts.stable(kind, overridden)?;
            let learner =
                claim.list.get(*member).filter(|m| m.learner).ok_or(Violation::WrongTarget(*member))?;
            let equal = claim.checks.iter().any(|c| c.member == *member && c.equal);
            let differs = claim.checks.iter().any(|c| c.member == *member && !c.equal);
            if !facts.alive(learner) || !equal || differs {
                return Err(Violation::NotPromotable(*member));
            }
            facts.majority(|m| !m.learner || m.id == *member)
        }
        StepKind::Change(Remove { member, learner }) => {
            let target = claim.list.get(*member).filter(|m| m.learner == *learner);
            let target = target.ok_or(Violation::WrongTarget(*member))?;
            if *learner {
                return Ok(());
            }
            facts.stable(kind, overridden)?;
            facts.removal(target, overridden)
        }
        StepKind::Change(UpdateUrl { member, .. }) => {
            facts.stable(kind, overridden)?;
            let voter =
                claim.list.get(*member).filter(|m| !m.learner).ok_or(Violation::WrongTarget(*member))?;
            if claim.list.voters().any(|m| m.id != voter.id && !facts.alive(m)) {
                return Err(Violation::HealthyRemoval(voter.id));
            }
            facts.majority(|m| !m.learner)
        }
        StepKind::MoveLeader { to } => {
            let voter = claim.list.get(*to).filter(|m| !m.learner).ok_or(Violation::WrongTarget(*to))?;
            if facts.alive(voter) { Ok(()) } else { Err(Violation::WrongTarget(*to)) }
        }
        StepKind::ActivateSpec { .. } | StepKind::Snapshot => Ok(()),
    }
}

/// The report of a site on a member that it is responsible for: the slot is at that site, and the URL is the listed
/// one. For a member that quorate did not create only the site that the spec names is responsible.
fn reported_for<'a>(
    site: &'a SiteObservation,
    member: &ListedMember,
    adopts: Option<&SiteName>,
) -> Option<&'a LocalMember> {
    let may =
        |m: &LocalMember| m.slot.site == site.site && (!m.slot.is_external() || adopts == Some(&site.site));
    let own = |m: &&LocalMember| m.member == Some(member.id) && may(m);
    site.members.iter().find(own).filter(|m| m.peer_url == member.peer_url)
}

struct Facts<'a> {
    raw: &'a [(SiteName, AgedObservation)],
    own: &'a SiteObservation,
    claim: &'a LeaderClaim,
    desired: &'a Desired,
}

impl Facts<'_> {
    fn fresh(&self) -> impl Iterator<Item = &SiteObservation> {
        self.raw
            .iter()
            .filter(|(_, received)| received.age_ms < OLD_MS)
            .map(|(_, received)| received.observation.as_ref())
    }

    fn alive(&self, member: &ListedMember) -> bool {
        let seen = self.fresh().any(|site| {
            let reported = reported_for(site, member, self.desired.adopts.as_ref());
            let Some(status) = reported.and_then(|m| m.status.as_ref()) else { return false };
            let mut leaders =
                self.fresh().filter(|o| o.leader.as_ref().is_some_and(|c| c.term == self.claim.term));
            let sees =
                |o: &SiteObservation, id: MemberId| o.links.iter().any(|l| l.member == id && l.misses < 3);
            let linked = member.id == self.claim.member
                || (sees(site, self.claim.member) && leaders.any(|o| sees(o, member.id)));
            status.leader == Some(self.claim.member)
                && status.term == self.claim.term
                && !status.faulty
                && self.claim.commit.0.saturating_sub(status.applied.0) <= LAG
                && linked
        });
        seen && !self.attested(member)
    }

    fn attested(&self, member: &ListedMember) -> bool {
        let adopts = self.desired.adopts.as_ref();
        let mut all =
            self.raw.iter().filter_map(|(_, received)| reported_for(&received.observation, member, adopts));
        all.any(|m| m.state == IncarnationState::Lost && !m.slot.is_external())
    }

    fn dead(&self, member: &ListedMember) -> bool {
        self.attested(member) || (self.desired.lost_members.contains(&member.id) && !self.alive(member))
    }

    fn majority(&self, is_voter: impl Fn(&ListedMember) -> bool) -> Result<(), Violation> {
        let voters: Vec<&ListedMember> = self.claim.list.iter().filter(|m| is_voter(m)).collect();
        let alive = voters.iter().filter(|m| self.alive(m)).count();
        if alive * 2 > voters.len() {
            Ok(())
        } else {
            Err(Violation::NoMajority { alive, voters: voters.len() })
        }
    }

    fn removal(&self, target: &ListedMember, overridden: bool) -> Result<(), Violation> {
        let rest: Vec<&ListedMember> = self.claim.list.voters().filter(|m| m.id != target.id).collect();
        // The voter that was added last may be removed again: one voter was enough before.
        let newest = self.own.record.changed.as_ref().is_some_and(|last| last.added_or_promoted(target));
        let permitted = self.dead(target) || newest || self.desired.slots.len() < 2;
        if rest.is_empty() || (rest.len() == 1 && !permitted) {
            return Err(Violation::TooFew);
        }
        if self.claim.member == target.id {
            return Err(Violation::Leader(target.id));
        }
        if !self.dead(target) && !overridden && rest.iter().any(|m| !self.alive(m)) {
            return Err(Violation::HealthyRemoval(target.id));
        }
        self.majority(|m| !m.learner && m.id != target.id)
    }

    fn stable(&self, kind: &StepKind, overridden: bool) -> Result<(), Violation> {
        if overridden {
            return Ok(());
        }
        // The site of a removed member may keep reporting its last status.
        let listed = |m: &&LocalMember| m.member.is_some_and(|id| self.claim.list.get(id).is_some());
        let mut reachable =
            self.fresh().flat_map(|o| &o.members).filter(listed).filter_map(|m| m.status.as_ref());
        // CORRUPT blocks all writes until the member that it names is removed; under NOSPACE a dead one may go.
        let ends = |alarm: &Alarm| {
            // etcd 3.5 names no member: then it is one whose data differ.
            let differs = |id| self.claim.checks.iter().any(|c| c.member == id && !c.equal);
            let named = |id| if alarm.member.0 == 0 { differs(id) } else { id == alarm.member };
            let StepKind::Change(Remove { member, .. }) = kind else { return false };
            match alarm.kind {
                AlarmKind::Corrupt => named(*member),
                AlarmKind::NoSpace => self.claim.list.get(*member).is_some_and(|m| self.dead(m)),
            }
        };
        if reachable.any(|status| !status.alarms().all(|alarm| ends(&alarm))) {
            return Err(Violation::Alarm);
        }
        let concerned = |o: &&SiteObservation| self.desired.slots.iter().any(|slot| slot.site == o.site);
        let mut specs = self.fresh().filter(concerned).map(|o| o.spec);
        let first = specs.next();
        if specs.any(|spec| Some(spec) != first) { Err(Violation::Drift) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::{IncarnationId, PeerUrl, Slot};
    use crate::membership::scenario::Story;

    fn remove(id: u64) -> StepKind {
        StepKind::Change(Remove { member: MemberId(id), learner: false })
    }

    fn add(site: &str) -> StepKind {
        let site = SiteName::new(site).unwrap();
        let peer_url = PeerUrl(format!("https://main-{site}-0.{site}.quorate.test:2380").into());
        let zone = crate::federation::layout::default_zone();
        StepKind::Change(AddLearner {
            slot: Slot { site, ordinal: 0, zone },
            peer_url,
            incarnation: IncarnationId(1),
        })
    }

    /// Steps of a planner without one of the rules; the check alone must refuse each.
    #[test]
    fn planted_planner_bugs_are_caught_by_the_check_alone() {
        let three = "wish east west north\nmember 1 east leader\nmember 2 west\n";
        let promote = StepKind::Change(Promote { member: MemberId(3) });
        let cases: Vec<(&str, String, StepKind, Violation)> = vec![
            (
                "I1: a second learner",
                format!("{three}member 3 north learner"),
                add("south"),
                Violation::SecondLearner,
            ),
            (
                "I2: no alive majority afterwards",
                format!("{three}member 3 north dead\nmember 4 south unknown"),
                remove(2),
                Violation::HealthyRemoval(MemberId(2)),
            ),
            (
                "I2: an add without a majority",
                "wish east west north\nmember 1 east leader\nmember 2 west unknown\nmember 3 north unknown"
                    .to_owned(),
                add("south"),
                Violation::NoMajority { alive: 1, voters: 3 },
            ),
            (
                "I3: a healthy voter removed while another one is silent",
                format!("{three}member 3 north unknown\nmember 4 south"),
                remove(4),
                Violation::HealthyRemoval(MemberId(4)),
            ),
            (
                "I9: a dead learner promoted",
                format!("{three}member 3 north learner unknown"),
                promote.clone(),
                Violation::NotPromotable(MemberId(3)),
            ),
            (
                "I9: an empty learner promoted",
                format!("{three}member 3 north learner different"),
                promote.clone(),
                Violation::NotPromotable(MemberId(3)),
            ),
            (
                "I10: the leader removed",
                format!("{three}member 3 north"),
                remove(1),
                Violation::Leader(MemberId(1)),
            ),
            (
                "I13: an alarm",
                format!("{three}member 3 north alarm\nmember 4 south alarm"),
                remove(3),
                Violation::Alarm,
            ),
            (
                "I13: specs differ",
                format!("{three}member 3 north dead\ndrift west"),
                remove(3),
                Violation::Drift,
            ),
            (
                "a voter promoted",
                format!("{three}member 3 north"),
                promote,
                Violation::WrongTarget(MemberId(3)),
            ),
            (
                "the last but one removed",
                "wish east west north\nmember 1 east leader\nmember 2 west".to_owned(),
                remove(2),
                Violation::TooFew,
            ),
            (
                "I16: a URL changed while another voter is silent",
                format!("{three}member 3 north unknown"),
                StepKind::Change(UpdateUrl {
                    member: MemberId(2),
                    peer_url: PeerUrl("https://other:2380".into()),
                }),
                Violation::HealthyRemoval(MemberId(2)),
            ),
            ("a URL added twice", format!("{three}member 3 north"), add("north"), Violation::UrlInUse),
        ];
        for (name, story, step, violation) in cases {
            assert_eq!(Story::read(&story).check(&step), Err(violation), "{name}");
        }
    }

    #[test]
    fn corruption_permits_only_the_removal_of_the_member_that_differs() {
        let four = "wish east west north\nmember 1 east leader\nmember 2 west\nmember 3 north\nmember 4 south different";
        for named in [4, 0] {
            let story = Story::read(four);
            let mut raw = story.raw();
            let status =
                std::sync::Arc::make_mut(&mut raw[0].1.observation).members[0].status.as_mut().unwrap();
            status.alarms = vec![Alarm { member: MemberId(named), kind: AlarmKind::Corrupt }];
            let verdict = |id| verify(&raw, &raw[0].0, &story.desired(), &remove(id), false);
            assert_eq!([verdict(3), verdict(4)], [Err(Violation::Alarm), Ok(())], "{named}");
        }
    }

    #[test]
    fn of_two_voters_only_the_one_that_came_last_may_go() {
        let two = "wish east west north\nmember 1 east leader\nmember 2 west\npromoted";
        assert_eq!(Story::read(&format!("{two} 2")).check(&remove(2)), Ok(()));
        assert_eq!(Story::read(&format!("{two} 1")).check(&remove(2)), Err(Violation::TooFew));
        let desired = two.replace(" north", "");
        assert_eq!(Story::read(&format!("{desired} 1")).check(&remove(2)), Err(Violation::TooFew));
    }

    #[test]
    fn an_agent_without_the_lead_may_do_nothing() {
        let story =
            "wish east west north\nmember 1 east leader\nmember 2 west\nmember 3 north dead\nsilent east";
        assert_eq!(Story::read(story).check(&remove(3)), Err(Violation::NotLeader));
    }

    /// The verdict on moving leadership to member 2, after a change to the reports of the sites.
    fn reported(change: impl Fn(&str, &mut AgedObservation)) -> Result<(), Violation> {
        judged(&StepKind::MoveLeader { to: MemberId(2) }, change)
    }

    fn judged(step: &StepKind, change: impl Fn(&str, &mut AgedObservation)) -> Result<(), Violation> {
        let story = Story::read("wish east west north\nmember 1 east leader\nmember 2 west\nmember 3 north");
        let mut raw = story.raw();
        for (site, received) in &mut raw {
            change(site.as_str(), received);
        }
        let east = SiteName::new("east").unwrap();
        verify(&raw, &east, &story.desired(), step, false)
    }

    fn at<T>(
        place: &'static str,
        change: impl Fn(&mut SiteObservation) -> T,
    ) -> impl Fn(&str, &mut AgedObservation) {
        move |site, received| {
            if site == place {
                change(std::sync::Arc::make_mut(&mut received.observation));
            }
        }
    }

    #[test]
    fn alive_is_only_who_was_seen_in_every_way() {
        use crate::federation::observed::Status;
        use crate::id::Index;
        let missed = Err(Violation::WrongTarget(MemberId(2)));
        assert_eq!(reported(|_, _| {}), Ok(()));
        let status = |change: fn(&mut Status)| {
            reported(at("west", move |o| change(o.members[0].status.as_mut().unwrap())))
        };
        assert_eq!(status(|s| s.leader = Some(MemberId(3))), missed);
        assert_eq!(status(|s| s.term.0 += 1), missed);
        assert_eq!(status(|s| s.faulty = true), missed);
        assert_eq!(status(|s| s.applied = Index(0)), missed);
        let unseen = |site, member: u64| {
            reported(at(site, move |o| {
                o.links.iter_mut().find(|l| l.member == MemberId(member)).unwrap().misses = 3;
            }))
        };
        assert_eq!([unseen("west", 1), unseen("east", 2), unseen("west", 3)], [missed, missed, Ok(())]);
        let old = |place: &'static str| {
            reported(move |site, received| {
                received.age_ms = if site == place { OLD_MS } else { received.age_ms }
            })
        };
        assert_eq!([old("west"), old("east"), old("north")], [missed, Err(Violation::NotLeader), Ok(())]);
    }

    #[test]
    fn the_alarm_of_a_removed_member_holds_nothing_up() {
        let alarm = |member: u64| {
            judged(
                &add("south"),
                at("north", move |o| {
                    o.members[0].member = Some(MemberId(member));
                    o.members[0].status.as_mut().unwrap().alarm = true;
                }),
            )
        };
        assert_eq!([alarm(3), alarm(9)], [Err(Violation::Alarm), Ok(())]);
    }

    #[test]
    fn a_leader_of_a_higher_term_ends_the_own_claim_while_it_is_reachable() {
        let two = |age_ms| {
            reported(move |site, received| {
                if site == "north" {
                    received.age_ms = age_ms;
                    let o = std::sync::Arc::make_mut(&mut received.observation);
                    let (list, checks) =
                        (crate::federation::observed::MemberList::new(Vec::new()), Vec::new());
                    let (term, commit) = (crate::id::Term(99), crate::id::Index(1));
                    o.leader = Some(LeaderClaim { member: MemberId(3), term, commit, list, checks });
                }
            })
        };
        assert_eq!([two(500), two(OLD_MS)], [Err(Violation::NotLeader), Ok(())]);
    }

    #[test]
    fn who_is_promoted_was_compared_and_leaves_a_majority() {
        let promote = StepKind::Change(Promote { member: MemberId(3) });
        let verdict = |west: &str, learner: &str| {
            let story = format!(
                "wish east west north\nmember 1 east leader\nmember 2 west {west}\nmember 3 north learner {learner}"
            );
            Story::read(&story).check(&promote)
        };
        assert_eq!(verdict("", ""), Ok(()));
        assert_eq!(verdict("", "uncompared"), Err(Violation::NotPromotable(MemberId(3))), "another one was");
        assert_eq!(verdict("different", ""), Ok(()), "another one differs");
        let four = "wish a b c d e\nmember 1 a leader\nmember 2 b unknown\nmember 4 c unknown\nmember 5 d unknown\n\
                    member 3 e learner";
        assert_eq!(Story::read(four).check(&promote), Err(Violation::NoMajority { alive: 2, voters: 5 }));
        let half = "wish a b c d e\nmember 1 a leader\nmember 2 b\nmember 3 c unknown\nmember 4 d unknown";
        assert_eq!(Story::read(half).check(&add("e")), Err(Violation::NoMajority { alive: 2, voters: 4 }));
    }

    #[test]
    fn an_operator_can_only_declare_dead_who_is_not_seen_alive() {
        let five = "wish a b c d e\nlost 5\nmember 1 a leader\nmember 2 b\nmember 3 c\nmember 4 d unknown\nmember 5 e";
        assert_eq!(Story::read(five).check(&remove(5)), Err(Violation::HealthyRemoval(MemberId(5))));
        assert_eq!(Story::read(&format!("{five} unknown")).check(&remove(5)), Ok(()));
    }

    /// The check must not depend on what it checks.
    #[test]
    fn it_imports_nothing_of_the_planner() {
        let source = include_str!("check.rs");
        let product = source.split("#[cfg(test)]").next().unwrap();
        let imports: Vec<&str> = product.lines().filter(|l| l.starts_with("use ")).collect();
        assert_eq!(imports.len(), 6, "{imports:?}");
        for import in imports {
            let allowed = [
                "federation::change",
                "federation::member",
                "federation::observed",
                "federation::view::Desired",
                "id::",
                "step::StepKind",
            ];
            assert!(allowed.iter().any(|a| import.contains(a)), "{import}");
        }
        for forbidden in ["plan::", "safety::", "quorum::", "View", "arithmetic"] {
            assert!(
                !product.contains(&format!("{forbidden}(")) && !product.contains(&format!("::{forbidden}")),
                "{forbidden}"
            );
        }
    }
}
