//! Why a plan goes one way and not the other, one condition at a time.

use super::*;
use crate::federation::change::Change::{Promote, Remove};
use crate::federation::observed::{Blocker, SiteObservation};
use crate::id::{IncarnationId, PeerUrl};
use crate::intent::LastChange;
use crate::membership::scenario::Story;
use std::sync::Arc;

/// The first step or reason in a story, as text, after a change to the view.
fn first(facts: &str, change: impl FnOnce(&mut View)) -> String {
    let story = Story::read(facts);
    let (mut view, desired) = (story.view(), story.desired());
    change(&mut view);
    match next(&view, &desired) {
        Decision::Step(step) => format!("{} {}", step.kind, step.operation),
        Decision::Wait(reason) | Decision::Refuse(reason) => reason.code.name().to_owned(),
        Decision::Done => "Done".to_owned(),
    }
}

fn observation<'a>(view: &'a mut View, site: &str) -> &'a mut SiteObservation {
    let site = view.sites.iter_mut().find(|s| s.name.as_str() == site).unwrap();
    Arc::make_mut(site.observation.as_mut().unwrap())
}

/// Sets the last change in the local record.
fn changed(view: &mut View, kind: IntentKind, operation: OperationKind, new: Option<u64>) {
    let operation = Operation { kind: operation, source: None, new: new.map(MemberId) };
    let me = view.me.to_string();
    Arc::make_mut(&mut observation(view, &me).record).changed =
        Some(Arc::new(LastChange { kind, operation }));
}

const THREE: &str = "wish east west north\nmember 1 east leader\nmember 2 west\nmember 3 north";

#[test]
fn a_spec_becomes_effective_with_a_quorum_of_voters_and_most_of_its_own_sites() {
    let waits = |facts: &str| {
        let story = Story::read(&format!("{THREE}\n{facts}"));
        let Decision::Wait(reason) = next(&story.view(), &story.desired()) else { panic!("{facts}") };
        assert_eq!(reason.code, Code::ActivationPending);
        (reason.site.unwrap().to_string(), reason.have, reason.need)
    };
    assert_eq!(waits("pending east x y z"), ("x".to_owned(), 1, 3));
    assert_eq!(waits("pending east x"), ("x".to_owned(), 1, 2), "half of them are not most");
    assert_eq!(waits("pending east\ndrift west north"), ("west".to_owned(), 1, 2));
    assert!(first(&format!("{THREE}\npending east west x"), |_| {}).starts_with("ActivateSpec"));
}

#[test]
fn a_spec_that_has_lost_its_primary_is_refused() {
    let story = Story::read("wish a b c\npending a b c\nmember 1 a leader\nmember 2 b\nmember 3 c");
    let is_refused = |unpromoted: Option<&str>, promoted: Option<&str>| {
        let ([unpromoted, promoted], mut desired) =
            ([unpromoted, promoted].map(|name| SiteName::new(name?).ok()), story.desired());
        (desired.pending.as_mut().unwrap().unpromoted, desired.promoted) = (unpromoted, promoted);
        next(&story.view(), &desired).reason().is_some_and(|reason| reason.code == Code::PromotionDropped)
    };
    assert!(is_refused(Some("a"), Some("a")));
    assert!(
        !is_refused(Some("b"), Some("a")) && !is_refused(None, Some("a")) && !is_refused(Some("a"), None)
    );
}

#[test]
fn a_role_is_refused_only_if_no_voter_would_serve() {
    let story = Story::read("wish a b c\npending a b c\nmember 1 a leader\nmember 2 b\nmember 3 c");
    let is_refused = |tiebreakers: &[&str], change: fn(&mut View)| {
        let (mut view, mut desired) = (story.view(), story.desired());
        desired.pending.as_mut().unwrap().tiebreakers =
            tiebreakers.iter().map(|name| SiteName::new(name).unwrap()).collect();
        change(&mut view);
        last_to_serve(&view, &desired.pending.unwrap().tiebreakers).is_some()
    };
    assert!(is_refused(&["a", "b", "c"], |_| {}) && !is_refused(&["a", "b"], |_| {}));
    assert!(is_refused(&["a", "b"], |view| view.members[2].tiebreaker = true));
    assert!(!is_refused(&["a", "b", "c"], |view| {
        view.members[2].slot = Some(crate::id::Slot::external(&view.me, MemberId(3)));
    }));
}

#[test]
fn a_new_voter_whose_data_differ_goes_at_once_and_an_old_one_does_not() {
    assert_eq!(first(&format!("{THREE} different\npromoted 3"), |_| {}), "Remove 3 RollBack/3");
    let old = THREE.replace("2 west", "2 west different");
    assert_eq!(first(&format!("{old}\npromoted 3"), |_| {}), "DivergentData");
    let both = format!("{old} different\npromoted 3");
    assert_eq!(first(&both, |_| {}), "DivergentData", "it is the leader that is alone");
    let later = first(&format!("{THREE} different\npromoted 3"), |view| {
        view.checks.iter_mut().for_each(|check| check.was_equal = true);
    });
    assert_eq!(later, "DivergentData", "it was as it should be once");
}

#[test]
fn data_are_proven_equal_for_a_step_and_not_for_their_own_sake() {
    let uncompared = THREE.replace("2 west", "2 west uncompared");
    assert_eq!(first(&uncompared, |_| {}), "Done");
    assert_eq!(first(&format!("{uncompared}\nmember 4 south"), |_| {}), "DataUnproven");
}

#[test]
fn the_dead_wait_for_a_promotion_that_is_possible() {
    let four =
        "wish a b c d e\nmember 1 a leader\nmember 2 b\nmember 3 c\nmember 4 d dead\nmember 5 e learner";
    assert_eq!(first(four, |_| {}), "Promote 5 ScaleUp/5");
    // Of two dead voters the one without a desired slot is removed first.
    let two = "wish a b c d\nmember 1 a leader\nmember 2 x dead\nmember 3 b dead\nmember 4 c\nmember 5 d";
    assert_eq!(first(two, |_| {}), "Remove 2 ReplaceDead/2");
}

#[test]
fn a_move_that_has_begun_to_remove_ends_before_another_spec_counts() {
    let moving = "member 1 a leader\nmember 2 b\nmember 3 c\nmember 4 d\npending a b c\nremoved";
    let begun = |desired: &str, operation| {
        let remove = IntentKind::Change(Remove { member: MemberId(99), learner: false });
        let step = first(&format!("wish {desired}\n{moving}"), |view| changed(view, remove, operation, None));
        step.split(' ').next().unwrap().to_owned()
    };
    assert_eq!(begun("a b c", OperationKind::ReplaceLive), "Remove");
    assert_eq!(begun("a b c", OperationKind::ReplaceDead), "ActivateSpec");
    assert_eq!(begun("a b e", OperationKind::ReplaceLive), "ActivateSpec", "a voter is missing");
}

#[test]
fn a_learner_goes_when_it_stands_still_or_will_never_be_started() {
    let learner = format!("{THREE} learner");
    let reported = |change: &dyn Fn(&mut View)| first(&learner, change);
    let (promoted, dropped) = ("Promote 3 ScaleUp/3", "Remove learner 3 DropLearner/3");
    assert_eq!(reported(&|_| {}), promoted);
    assert_eq!(reported(&|view| view.learner.as_mut().unwrap().stalled_ms = STUCK_LEARNER_MS), dropped);
    let orphaned = |view: &mut View| {
        let (slot, peer_url) = (view.members[2].slot.clone().unwrap(), view.members[2].peer_url.clone());
        let north = observation(view, "north");
        north.members.clear();
        north.offers = vec![SlotOffer { slot, peer_url, incarnation: IncarnationId(5) }];
    };
    assert_eq!(reported(&orphaned), dropped);
    let but = |change: fn(&mut View)| {
        reported(&|view| {
            let before = view.clone();
            orphaned(view);
            change(view);
            if view.since_change_ms == 0 {
                view.since_change_ms = before.since_change_ms;
                observation(view, "north").members.clone_from(
                    &before.site(&before.sites[1].name).unwrap().observation.as_ref().unwrap().members,
                );
            }
        })
    };
    assert_eq!(but(|view| view.since_change_ms = ORPHAN_MS), promoted, "not yet");
    assert_eq!(but(|view| view.since_change_ms = 0), promoted, "its agent knows it");
    assert_eq!(but(|view| observation(view, "north").offers[0].slot.ordinal = 1), promoted, "another slot");
    assert_eq!(
        but(|view| observation(view, "north").offers[0].peer_url = PeerUrl("".into())),
        promoted,
        "another URL"
    );
}

#[test]
fn a_learner_that_is_too_far_makes_room_for_one_that_could_vote() {
    let far = "member 1 east leader\nmember 2 west\nmember 3 moon learner\ndistance east moon 900\ndistance east mars 900";
    let reported = |facts: &str| first(&format!("{far}\n{facts}"), |_| {});
    assert_eq!(reported("wish east west moon north\noffer north"), "Remove learner 3 DropLearner/3");
    assert_eq!(reported("wish east west moon north"), "TooFar", "north offers nothing");
    assert_eq!(reported("wish east west moon mars\noffer mars"), "TooFar", "mars is no better");
    assert_eq!(reported("wish east west moon\noffer west"), "TooFar", "west has its member");
}

#[test]
fn a_voter_is_replaced_by_the_learner_at_its_own_site() {
    let facts = "wish a y-1 c\nmember 1 a leader\nmember 2 x\nmember 3 y\nmember 4 y-1 learner";
    let story = Story::read(facts);
    let Decision::Step(step) = next(&story.view(), &story.desired()) else { panic!("it is promoted") };
    assert_eq!((step.operation.source, step.operation.new), (Some(MemberId(3)), Some(MemberId(4))));
}

#[test]
fn an_even_state_is_left_backwards_only_for_a_new_voter_that_stays_away() {
    let four = "wish a b d\nmember 1 a leader\nmember 2 b\nmember 3 c\nmember 4 d unknown";
    let back = |facts: &str, operation, change: fn(&mut View)| {
        let story = Story::read(facts);
        let (mut view, desired) = (story.view(), story.desired());
        changed(&mut view, IntentKind::Change(Promote { member: MemberId(4) }), operation, Some(4));
        change(&mut view);
        roll_back(&view, &desired).map(|(kind, _)| kind.to_string())
    };
    let live = OperationKind::ReplaceLive;
    assert_eq!(back(four, live, |_| {}).as_deref(), Some("Remove 4"));
    assert_eq!(back(four, OperationKind::ScaleDown, |_| {}), None);
    assert_eq!(back(four, live, |view| view.since_change_ms = EVEN_STATE_MS - 1), None, "it may still come");
    assert_eq!(back(four, live, |view| view.members[3].liveness = Liveness::Alive), None);
    assert_eq!(back(four, live, |view| view.members[1].liveness = Liveness::Unknown(Code::Starting)), None);
    assert_eq!(back(&format!("{four}\nmember 5 e"), live, |_| {}), None, "the number is odd");
}

#[test]
fn no_member_joins_where_it_is_not_trusted_or_was_just_dropped() {
    let two = "wish east west north\nmember 1 east leader\nmember 2 west\noffer north";
    assert!(first(two, |_| {}).starts_with("AddLearner north"));
    let strange = |view: &mut View| {
        let west = view.members[1].options.as_mut().unwrap();
        west.trusts = ["east", "west"].map(|site| SiteName::new(site).unwrap()).to_vec();
    };
    assert_eq!(first(two, strange), "PeerRootsUnread");
    let north = Slot { site: SiteName::new("north").unwrap(), ..Story::read(two).desired().slots.remove(0) };
    assert_eq!(first(two, |view| view.backing_off = vec![(north, 500)]), "JoinBackoff");
    // The plan foresees that this is resolved, and names what it waits for.
    let story = Story::read(two);
    let (mut view, desired) = (story.view(), story.desired());
    strange(&mut view);
    let (steps, end) = plan(&view, &desired);
    assert_eq!((steps.len(), end), (2, Decision::Done));
    assert_eq!(steps[0].waits.first().map(|reason| reason.code), Some(Code::PeerRootsUnread));
}

#[test]
fn a_plan_goes_on_to_the_end() {
    let planned = |facts: &str, changes: &[u64]| {
        let story = Story::read(facts);
        let (view, mut desired) = (story.view(), story.desired());
        let url = |id: &u64| (MemberId(*id), PeerUrl(format!("https://new-{id}:2380").into()), true);
        desired.url_changes = changes.iter().map(url).collect();
        let (steps, end) = plan(&view, &desired);
        assert_eq!(end, Decision::Done);
        steps.iter().map(|planned| planned.step.kind.name()).collect::<Vec<_>>().join(" ")
    };
    // The next member may get the same id, but its data are compared again.
    let different = planned(&format!("{THREE} learner different\noffer north"), &[]);
    assert_eq!(different, "RemoveLearner AddLearner Promote");
    assert_eq!(planned(THREE, &[2, 3]), "UpdateUrl UpdateUrl");
    // One site offers both of its slots in turn.
    let two = planned("wish east north north-1\nmember 1 east leader", &[]);
    assert_eq!(two, "AddLearner Promote AddLearner Promote");
}

#[test]
fn the_site_of_a_missing_member_reports_why_it_is_missing() {
    let unrecorded = |view: &mut View| Arc::make_mut(&mut observation(view, "north").record).missing = true;
    assert_eq!(first(&format!("{THREE} unknown"), unrecorded), "NoRecord");
    let learner = format!("{THREE} learner unknown");
    assert_eq!(first(&learner, |_| {}), "LearnerNotAlive");
    let exits = Blocker { slot: None, reason: Code::EtcdExits.into() };
    assert_eq!(first(&learner, |view| observation(view, "north").blocked.push(exits)), "EtcdExits");
}

#[test]
fn under_nospace_the_leader_still_hands_over_only_to_a_follower_that_has_caught_up() {
    let hands_over = |lag: u64| {
        let followers = format!("member 2 west lag={lag}\nmember 3 north lag={lag}");
        let story = Story::read(&format!("wish east west north\nmember 1 east leader alarm\n{followers}"));
        let mut view = story.view();
        view.members[0].restart = true;
        hand_over_to_restart(&view, &story.desired()).is_some()
    };
    assert_eq!([safety::TRANSFEREE_LAG, safety::TRANSFEREE_LAG + 1].map(hands_over), [true, false]);
}

#[test]
fn under_nospace_a_learner_stays_only_if_the_freeze_is_overridden() {
    let step = |rule: &str| {
        let story = Story::read(&format!("{THREE} learner alarm\noverride {rule} ScaleUp/3"));
        let view = story.view();
        let Goal::Step(kind, _) = with_learner(&view, &story.desired(), &view.members[2]) else {
            panic!("{rule}")
        };
        kind.name()
    };
    assert_eq!(["I13", "I3"].map(step), ["Promote", "RemoveLearner"]);
}

#[test]
fn only_the_restart_of_one_of_two_voters_needs_an_override_which_names_its_pause() {
    let waits = |second: &str| {
        let facts = "wish east west north\noffer north\nelection 2500\nrestarted 1 2\nmember 1 east leader";
        let story = Story::read(&format!("{facts}\n{second}"));
        let mut view = story.view();
        let last = view.members.last_mut().unwrap();
        (last.restart, last.options.as_mut().unwrap().trusts) = (true, vec![SiteName::new("east").unwrap()]);
        next(&view, &story.desired()).reason().map(|reason| (reason.code, reason.have))
    };
    assert_eq!(waits("member 2 west"), Some((Code::RestartPausesWrites, 11)));
    assert_eq!(waits(""), Some((Code::PeerRootsUnread, 0)));
}

#[test]
fn a_large_database_is_sent_by_a_sound_voter_at_the_site_of_the_learner() {
    use crate::federation::member::VolumeUse;

    let story = Story::read("wish a b c\nmember 1 a leader\nmember 2 b\nmember 3 c");
    let sender = |site: &str, change: fn(&mut View)| {
        let mut view = story.view();
        view.members[0].space.size = LARGE;
        change(&mut view);
        beside_learner(&view, &story.desired(), &SiteName::new(site).unwrap()).map(|id| id.0)
    };
    assert_eq!(["a", "b", "c", "d"].map(|site| sender(site, |_| {})), [None, Some(2), Some(3), None]);
    assert_eq!(sender("c", |view| view.members[0].space.size = LARGE - 1), None);
    assert_eq!(sender("c", |view| view.members[2].restart = true), None);
    assert_eq!(sender("c", |view| view.members[2].admitted = true), None);
    let disks = |view: &mut View| {
        for (m, ms) in view.members.iter_mut().zip([60, 10, 400]) {
            m.space.volume = Some(VolumeUse { size: 1, free: 1, defragmented_s: None, sync_ms: Some(ms) });
        }
    };
    assert_eq!(["b", "c"].map(|site| sender(site, disks)), [Some(2), None]);
    let far = Story::read(
        "wish a b c\nmember 1 a leader\nmember 2 b\nmember 3 c\ndistance a b 10\ndistance a c 80\ndistance b c 80",
    );
    let mut view = far.view();
    view.members[0].space.size = LARGE;
    assert_eq!(beside_learner(&view, &far.desired(), &SiteName::new("c").unwrap()), Some(MemberId(3)));
}
