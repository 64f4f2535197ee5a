//! Steps that the planner never proposes in this form, judged by each rule alone: good except for one thing.

use std::sync::Arc;

use super::*;
use crate::federation::change::Change::{AddLearner, Promote, Remove, UpdateUrl};
use crate::federation::observed::SiteObservation;
use crate::membership::scenario::Story;

const PROMOTE: StepKind = StepKind::Change(Promote { member: MemberId(3) });
const OPERATION: Operation = Operation { kind: OperationKind::ScaleUp, source: None, new: None };

type Rule = fn(Proposed<'_>) -> Verdict;

/// The verdict of a rule on a step in a good world after a change to that world.
fn verdict(rule: Rule, kind: &StepKind, change: impl FnOnce(&mut View, &mut Desired)) -> Result<(), Code> {
    let story =
        Story::read("wish east west north\nmember 1 east leader\nmember 2 west\nmember 3 north learner");
    let (mut view, mut desired) = (story.view(), story.desired());
    change(&mut view, &mut desired);
    rule(Proposed { view: &view, desired: &desired, kind, operation: OPERATION })
        .map_err(|reason| reason.code)
}

fn third(view: &mut View) -> &mut MemberView {
    view.members.iter_mut().find(|m| m.id == MemberId(3)).unwrap()
}

fn observation(view: &mut View) -> &mut SiteObservation {
    Arc::make_mut(view.sites.iter_mut().find_map(|site| site.observation.as_mut()).unwrap())
}

#[test]
fn a_learner_is_promoted_only_if_nothing_at_all_is_wrong_with_it() {
    assert_eq!(verdict(i9_promotable, &PROMOTE, |_, _| {}), Ok(()));
    let judged =
        |change: fn(&mut MemberView)| verdict(i9_promotable, &PROMOTE, |view, _| change(third(view)));
    assert_eq!(judged(|m| m.linked_ms = PROVEN_MS - 1), Err(Code::LearnerUnreachable));
    assert_eq!(judged(|m| m.certificates_good = false), Err(Code::CertificateExpiring));
    assert_eq!(judged(|m| m.version.as_mut().unwrap().minor -= 1), Err(Code::LearnerTooOld));
    assert_eq!(judged(|m| m.learner = false), Err(Code::LearnerNotAlive));
    let of_another =
        verdict(i9_promotable, &PROMOTE, |view, _| view.learner.as_mut().unwrap().member = MemberId(9));
    assert_eq!(of_another, Err(Code::LearnerLagging));
    let removed = verdict(i6_no_id_reuse, &PROMOTE, |view, _| view.removed = Arc::new([MemberId(3)].into()));
    assert_eq!(removed, Err(Code::IdRemoved));
}

#[test]
fn nothing_changes_while_something_else_goes_on() {
    let freeze: Rule = i13_freeze;
    assert_eq!(verdict(freeze, &PROMOTE, |_, _| {}), Ok(()));
    let maintained = verdict(freeze, &PROMOTE, |view, _| observation(view).maintenance = true);
    assert_eq!(maintained, Err(Code::MaintenanceRunning));
    let blind = verdict(freeze, &PROMOTE, |view, _| observation(view).links.clear());
    assert_eq!(blind, Err(Code::MatrixStale));
    let settled: Rule = |p| i15_settled(p.view);
    assert_eq!(verdict(settled, &PROMOTE, |_, _| {}), Ok(()));
    let starting = verdict(settled, &PROMOTE, |view, _| view.members[1].ready = false);
    assert_eq!(starting, Err(Code::PromotionNotSettled));
}

#[test]
fn a_voter_of_which_nothing_is_known_is_not_one_of_three_to_give_up() {
    let remove = StepKind::Change(Remove { member: MemberId(3), learner: false });
    let verdict = |liveness| {
        verdict(i3_no_healthy_removal_while_degraded, &remove, |view, _| {
            (third(view).learner, third(view).liveness) = (false, liveness);
        })
    };
    assert_eq!(verdict(Liveness::DeadAttested), Ok(()));
    assert_eq!(verdict(Liveness::Unknown(Code::PeerUnreachable)), Err(Code::LostMemberUnconfirmed));
}

#[test]
fn what_came_may_go_again_although_one_voter_is_left() {
    let facts = "wish east west north\nmember 1 east leader\nmember 2 west";
    let remove = StepKind::Change(Remove { member: MemberId(2), learner: false });
    let verdict = |operation| {
        judged(facts, &remove, operation, i3_no_healthy_removal_while_degraded).map_err(|reason| reason.code)
    };
    assert_eq!(verdict(OperationKind::DropLearner), Ok(()), "it was a learner when that was agreed on");
    assert_eq!(verdict(OperationKind::ReplaceLive), Err(Code::SingleVoterNotAllowed));
}

#[test]
fn a_learner_with_a_wrong_url_is_added_again_and_never_updated() {
    let url = PeerUrl("https://new:2380".into());
    let update = StepKind::Change(UpdateUrl { member: MemberId(3), peer_url: url.clone() });
    let verdict = |learner| {
        verdict(i16_updates_are_for_voters, &update, |view, desired| {
            third(view).learner = learner;
            desired.url_changes = vec![(MemberId(3), url.clone(), true)];
        })
    };
    assert_eq!([verdict(false), verdict(true)], [Ok(()), Err(Code::UpdateOfLearner)]);
}

/// The verdict of a rule on a step in a story.
fn judged(facts: &str, kind: &StepKind, operation: OperationKind, rule: Rule) -> Verdict {
    let story = Story::read(facts);
    let (view, desired) = (story.view(), story.desired());
    let operation = Operation { kind: operation, source: None, new: None };
    rule(Proposed { view: &view, desired: &desired, kind, operation })
}

#[test]
fn an_exception_is_for_one_rule_and_one_operation() {
    const ACTIVATE: StepKind = StepKind::ActivateSpec {
        generation: crate::id::Generation(2),
        digest: crate::id::Digest([0; 32]),
        timing: None,
    };
    let reported = |facts: &str, kind: &StepKind, operation: OperationKind| {
        let story = Story::read(&format!(
            "wish east west north\nmember 1 east leader\nmember 2 west\nmember 3 north learner\n{facts}"
        ));
        let (view, desired) = (story.view(), story.desired());
        let operation = Operation { kind: operation, source: None, new: None };
        let step = Proposed { view: &view, desired: &desired, kind, operation };
        (step.exempt(crate::reason::Rule::I13), step.exempt(crate::reason::Rule::I3), step.needs_exception())
    };
    let (stable, restless) = ("override I13 ScaleUp", "override I13 ScaleUp\nelections 2");
    assert_eq!(reported(restless, &PROMOTE, OperationKind::ScaleUp), (true, false, true));
    assert_eq!(reported(stable, &PROMOTE, OperationKind::ScaleUp), (true, false, false));
    assert_eq!(reported(restless, &PROMOTE, OperationKind::ScaleDown), (false, false, false));
    assert_eq!(reported("elections 2", &PROMOTE, OperationKind::ScaleUp), (false, false, false));
    assert_eq!(
        reported(restless, &ACTIVATE, OperationKind::ScaleUp),
        (true, false, false),
        "no rule of these is asked"
    );
}

#[test]
fn a_missing_quorum_names_who_is_missing() {
    let facts = "wish east west north\nmember 1 east leader\nmember 2 west\nmember 3 north unknown";
    let remove = StepKind::Change(Remove { member: MemberId(2), learner: false });
    let reason = judged(facts, &remove, OperationKind::ScaleDown, i2_new_quorum_first).unwrap_err();
    assert_eq!((reason.code, reason.member), (Code::NewQuorumNotAlive, Some(MemberId(3))));
    let facts = facts.replace("member 2 west", "member 2 west unknown");
    let reason =
        judged(&facts, &remove, OperationKind::ScaleDown, |p| i11_quorum_lost_hands_off(p.view)).unwrap_err();
    assert_eq!((reason.code, reason.member), (Code::QuorumLost, Some(MemberId(2))));
}

#[test]
fn what_a_layout_promises_is_counted_from_three_domains_on() {
    let promised =
        |desired: &str| desired_concentration(&Story::read(&format!("wish {desired}")).desired(), false);
    assert_eq!([promised("a a-1 b"), promised("a b c"), promised("a b c d e")], [None, Some(0), Some(-1)]);
}

#[test]
fn a_removal_may_keep_a_concentration_that_no_other_removal_would_end() {
    let story = Story::read("wish a b c\nmember 1 a leader\nmember 2 a-1\nmember 3 b\nmember 4 b-1");
    let kind = &StepKind::Change(Remove { member: MemberId(4), learner: false });
    assert_eq!(
        i4_domain_bound(Proposed {
            view: &story.view(),
            desired: &story.desired(),
            kind,
            operation: OPERATION
        }),
        Ok(())
    );
}

#[test]
fn a_follower_reports_whether_it_reaches_the_executor() {
    let verdict = |age_ms| {
        verdict(
            |p| i8_only_the_executor(p.view),
            &PROMOTE,
            |view, _| (view.own_leads, view.sites[0].age_ms) = (false, age_ms),
        )
    };
    assert_eq!([verdict(Some(0)), verdict(None)], [Err(Code::NotExecutor), Err(Code::ExecutorUnavailable)]);
}

#[test]
fn only_corruption_excuses_a_voter_that_is_not_ready() {
    let judged = |kind| {
        let alarms = vec![crate::federation::observed::Alarm { member: MemberId(2), kind }];
        verdict(
            |p| i15_settled(p.view),
            &PROMOTE,
            |view, _| (view.members[1].ready, view.alarms) = (false, alarms),
        )
    };
    assert_eq!(
        [judged(AlarmKind::Corrupt), judged(AlarmKind::NoSpace)],
        [Ok(()), Err(Code::PromotionNotSettled)]
    );
}

#[test]
fn only_the_freed_url_has_to_rest() {
    let url = PeerUrl("https://north:2380".into());
    let slot = crate::id::Slot { ordinal: 1, ..Story::read("wish north").desired().slots.remove(0) };
    let add = StepKind::Change(AddLearner {
        slot,
        peer_url: url.clone(),
        incarnation: crate::id::IncarnationId(1),
    });
    let verdict =
        |url: &PeerUrl, age| verdict(i6_no_id_reuse, &add, |view, _| view.freed = vec![(url.clone(), age)]);
    assert_eq!(
        [verdict(&url, URL_REST_MS - 1), verdict(&url, URL_REST_MS)],
        [Err(Code::UrlTooFresh), Ok(())]
    );
    assert_eq!(verdict(&PeerUrl("https://west:2380".into()), 0), Ok(()));
}

#[test]
fn a_learner_that_is_not_promoted_learns_why() {
    let alive =
        |code| verdict(i9_promotable, &PROMOTE, |view, _| third(view).liveness = Liveness::Unknown(code));
    assert_eq!(alive(Code::LearnerUnreachable), Err(Code::LearnerUnreachable));
    assert_eq!(alive(Code::LearnerLagging), Err(Code::LearnerLagging));
    assert_eq!(alive(Code::PeerUnreachable), Err(Code::LearnerNotAlive));
    let proven = |good_samples, good_ms| {
        verdict(i9_promotable, &PROMOTE, |view, _| {
            let track = view.learner.as_mut().unwrap();
            (track.good_samples, track.good_ms) = (good_samples, good_ms);
        })
    };
    assert_eq!(proven(GOOD_SAMPLES, PROVEN_MS), Ok(()));
    assert_eq!(proven(GOOD_SAMPLES - 1, PROVEN_MS), Err(Code::LearnerLagging));
    assert_eq!(proven(GOOD_SAMPLES, PROVEN_MS - 1), Err(Code::LearnerLagging));
}

#[test]
fn leadership_leaves_the_site_that_is_about_to_have_two_voters() {
    let promote = StepKind::Change(Promote { member: MemberId(9) });
    let verdict = |voters: &str, learner: &str, operation| {
        let facts = format!("wish a b c\nmember 1 a leader\n{voters}\nmember 9 {learner} learner");
        judged(&facts, &promote, operation, i10_leader_out_of_the_way).map_err(|reason| reason.code)
    };
    let (three, live) = ("member 2 b\nmember 3 c", OperationKind::ReplaceLive);
    let five = format!("{three}\nmember 4 d\nmember 5 e");
    assert_eq!(verdict(three, "a-1", live), Err(Code::LeaderInTheWay));
    assert_eq!(verdict(&five, "a-1", live), Err(Code::LeaderInTheWay));
    assert_eq!(verdict(&format!("{three}\nmember 4 d"), "a-1", live), Ok(()), "the number is odd afterwards");
    assert_eq!(verdict(three, "b-1", live), Ok(()));
    assert_eq!(verdict(three, "a-1", OperationKind::ScaleUp), Ok(()));
    let last = StepKind::Change(Remove { member: MemberId(1), learner: false });
    let alone =
        judged("wish a\nmember 1 a leader", &last, OperationKind::ScaleDown, i10_leader_out_of_the_way);
    assert_eq!(alone, Ok(()), "nobody else could lead");
}

#[test]
fn leadership_goes_to_a_close_voter_with_a_future() {
    let next = |facts: &str| {
        let story = Story::read(&format!("wish a b c\nmember 1 a leader\n{facts}"));
        transferee(&story.view(), &story.desired(), None).map(|m| m.id.0)
    };
    assert_eq!(next("member 2 x\nmember 3 b lag=9"), Some(3));
    assert_eq!(next("member 2 x"), Some(2), "better than nobody");
    let story = Story::read("wish a b c\nmember 1 a leader\nmember 2 b\nmember 3 c lag=9");
    let mut view = story.view();
    view.members[1].tiebreaker = true;
    assert_eq!(transferee(&view, &story.desired(), None).map(|m| m.id.0), Some(3));
    let moved = |to, change: fn(&mut MemberView)| {
        let step = StepKind::MoveLeader { to: MemberId(to) };
        verdict(i10_transferee, &step, |view, _| {
            change(view.members.iter_mut().find(|m| m.id.0 == to).unwrap());
        })
    };
    assert_eq!(moved(2, |_| {}), Ok(()));
    assert_eq!(moved(3, |_| {}), Err(Code::NoTransferee), "a learner");
    assert_eq!(moved(2, |m| m.lag = Some(TRANSFEREE_LAG + 1)), Err(Code::NoTransferee));
    assert_eq!(moved(2, |m| m.liveness = Liveness::Unknown(Code::Starting)), Err(Code::NoTransferee));
}

#[test]
fn every_voter_was_compared_as_one() {
    let settled: Rule = |p| i15_settled(p.view);
    let checked = |change: fn(&mut DataCheck)| {
        verdict(settled, &PROMOTE, |view, _| {
            change(view.checks.iter_mut().find(|c| c.member == MemberId(2)).unwrap());
        })
    };
    assert_eq!(checked(|_| {}), Ok(()));
    assert_eq!(checked(|c| c.as_voter = false), Err(Code::DataUnproven));
    assert_eq!(checked(|c| c.member = MemberId(9)), Err(Code::DataUnproven));
    assert_eq!(checked(|c| c.equal = false), Err(Code::DivergentData));
}

#[test]
fn a_voter_that_is_cut_off_by_its_old_url_gets_the_new_one_while_all_others_live() {
    let url = PeerUrl("https://new:2380".into());
    let update = StepKind::Change(UpdateUrl { member: MemberId(2), peer_url: url.clone() });
    let verdict = |missing: usize| {
        verdict(i16_updates_are_for_voters, &update, |view, desired| {
            third(view).learner = false;
            view.members[missing].liveness = Liveness::Unknown(Code::PeerUnreachable);
            desired.url_changes = vec![(MemberId(2), url.clone(), true)];
        })
    };
    assert_eq!([verdict(1), verdict(2)], [Ok(()), Err(Code::UpdateWhileDegraded)]);
}

#[test]
fn other_data_are_passed_over_by_the_removal_of_their_member() {
    let facts = "wish east west north\nmember 1 east leader\nmember 2 west\nmember 3 north different";
    let verdict = |member, operation| {
        let remove = StepKind::Change(Remove { member: MemberId(member), learner: false });
        judged(facts, &remove, operation, settled).map_err(|reason| reason.code)
    };
    assert_eq!(verdict(3, OperationKind::RollBack), Ok(()));
    assert_eq!(verdict(3, OperationKind::DropLearner), Ok(()), "it was promoted meanwhile");
    assert_eq!(verdict(2, OperationKind::RollBack), Err(Code::DivergentData));
    assert_eq!(verdict(3, OperationKind::ScaleDown), Err(Code::DivergentData));
    let story = Story::read(facts);
    let (mut view, desired) = (story.view(), story.desired());
    view.members[2].list = None;
    let kind = &StepKind::Change(Remove { member: MemberId(3), learner: false });
    let operation = Operation { kind: OperationKind::RollBack, source: None, new: None };
    let reason = settled(Proposed { view: &view, desired: &desired, kind, operation }).unwrap_err();
    assert_eq!(reason.code, Code::NotSettled);
}

#[test]
fn leadership_waits_until_a_site_has_followed_the_new_url_of_its_member() {
    let moved = |to: fn(&MemberView) -> crate::id::PeerUrl| {
        verdict(i10_transferee, &StepKind::MoveLeader { to: MemberId(3) }, |view, _| {
            let m = third(view);
            (m.learner, m.moves_to) = (false, Some(to(m)));
        })
    };
    assert_eq!(moved(|_| crate::id::PeerUrl("https://elsewhere:2380".into())), Ok(()));
    assert_eq!(moved(|m| m.peer_url.clone()), Err(Code::NoTransferee));
}

#[test]
fn a_lost_quorum_names_a_voter_that_does_not_run() {
    let mut view = Story::read("wish east west\nmember 1 east leader\nmember 2 west unknown").view();
    (view.leader, view.members[0].liveness) = (None, Liveness::Unknown(Code::QuorumLost));
    assert_eq!(i11_quorum_lost_hands_off(&view).unwrap_err().member, Some(MemberId(2)));
}

#[test]
fn a_learner_may_be_removed_during_a_freeze() {
    let remove = |learner| {
        let kind = StepKind::Change(Remove { member: MemberId(3), learner });
        verdict(i13_freeze, &kind, |view, _| view.leader_changes = 2)
    };
    assert_eq!([true, false].map(remove), [Ok(()), Err(Code::LeaderUnstable)]);
}

#[test]
fn an_external_leader_is_in_the_way_of_a_backup_only_if_a_desired_voter_can_lead() {
    let verdict = |lag| {
        verdict(
            i17_backup_first,
            &StepKind::Change(Remove { member: MemberId(1), learner: false }),
            |view, desired| {
                view.members[0].slot = Some(crate::id::Slot::external(&view.me, MemberId(1)));
                (view.members[1].lag, desired.max_backup_age_s) = (Some(lag), Some(60));
            },
        )
    };
    assert_eq!([0, TRANSFEREE_LAG + 1].map(verdict), [Err(Code::LeaderInTheWay), Err(Code::BackupTooOld)]);
}
