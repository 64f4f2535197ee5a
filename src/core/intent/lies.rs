//! False reports of one site about steps, or false denials: they can block steps for a while, and nothing else.

use std::sync::Arc;

use super::crossings::{drive, held, intent, key, rec, site};
use super::record::Record;
use super::*;
use crate::executor::Outcome;
use crate::federation::change::Change::{Promote, Remove};
use crate::membership::scenario::Story;
use crate::reason::{Code, Reason};

/// North claims to have sent a removal that was never proposed: that ends without north's attestation, and no member is
/// removed. The same if north claims that the voter was a learner then.
#[test]
fn a_step_that_one_site_invents_ends_without_its_word() {
    let story = Story::read("wish east west north\nmember 1 east leader\nmember 2 west\nmember 3 north");
    for learner in [false, true] {
        let kind = IntentKind::Change(Remove { member: MemberId(2), learner });
        let lie = intent(5, 1, kind, "north", OperationKind::ReplaceLive);
        let mut records: Vec<_> = ["east", "west"].map(|n| (site(n), rec(None))).to_vec();
        records.push((site("north"), rec(held(&lie, IntentState::Open, true))));
        let ends = [0, 1].map(|n| drive("east", &story, &mut records, &[], 400 + n));
        assert!(
            matches!(&ends[0], Outcome::Interrupted(reason) if reason.site == Some(site("north"))),
            "{ends:?}"
        );
        assert!(matches!(&ends[1], Outcome::Applied(IntentKind::Void { .. }, _)), "{ends:?}");
        assert!(records.iter().all(|(_, r)| !r.intent.as_ref().unwrap().open()), "{records:?}");
    }
}

/// North repeatedly reports a Void that was never proposed: it blocks nothing permanently, and the records do not grow
/// with every attempt.
#[test]
fn a_void_that_one_site_invents_holds_nothing_up() {
    let story = Story::read("wish east west north\nmember 1 east leader\nmember 2 west\nmember 3 north");
    let mut records = ["east", "west", "north"].map(|name| (site(name), rec(None)));
    let mut ends = Vec::new();
    for n in 0..8 {
        let void =
            intent(5 + n, 77, IntentKind::Void { closes: OpId(78) }, "north", OperationKind::ReplaceLive);
        records[2].1 = rec(held(&void, IntentState::Open, true));
        ends.push(drive("east", &story, &mut records, &[], 600 + u128::from(n)));
    }
    let closed: usize = records.iter().map(|(_, r)| r.intent.as_ref().unwrap().intent.closes_ops.len()).sum();
    assert!(closed <= 6, "{closed} ops are closed: {ends:?}");
    assert!(!ends.iter().any(|end| matches!(end, Outcome::Interrupted(_))), "{ends:?}");
}

/// North sent a removal that a Void could not close. South reports the same Void, but with another closed step.
#[test]
fn what_a_void_closes_is_not_forgotten_because_one_site_leaves_it_out() {
    let story = Story::read(
        "wish east west north south centre\nmember 1 east leader\nmember 2 west\nmember 3 north\nmember 4 south\n\
         member 5 centre",
    );
    let kind = IntentKind::Change(Remove { member: MemberId(2), learner: false });
    let step = intent(5, 1, kind, "north", OperationKind::ReplaceLive);
    let void = |seq, body: &Arc<Intent>| {
        let kind = IntentKind::Void { closes: OpId(1) };
        let one = intent(seq, 2, kind, "north", OperationKind::ReplaceLive);
        let closed = vec![body.clone()];
        Arc::new(Intent { closes: vec![Seq(5)], closes_ops: vec![OpId(1)], closed, ..one.as_ref().clone() })
    };
    let other =
        intent(1, 9, IntentKind::Change(Promote { member: MemberId(99) }), "south", OperationKind::ScaleUp);
    let (honest, lie) = (void(6, &step), void(7, &other));
    let mut records = ["east", "west", "north", "centre", "south"].map(|name| {
        let told = if name == "south" { &lie } else { &honest };
        let one = HeldIntent::new(told.clone(), IntentState::Open, name == "north");
        (site(name), rec(Some(Arc::new(HeldIntent { before: vec![step.clone()], ..one }))))
    });
    let end = drive("east", &story, &mut records, &[], 500);
    assert!(
        !matches!(end, Outcome::Applied(IntentKind::Void { .. }, _)),
        "north says that it has sent it: {end:?}"
    );
}

/// North remembers the removal of a healthy voter, and west rebuilt its lost record from that: it is no second witness.
#[test]
fn a_rebuilt_record_is_no_witness_for_what_one_site_invents() {
    let story = Story::read("wish east west north\nmember 1 east leader\nmember 2 west\nmember 3 north");
    let kind = IntentKind::Change(Remove { member: MemberId(2), learner: false });
    let lie = intent(5, 1, kind, "north", OperationKind::ReplaceLive);
    let liar = rec(held(&lie, IntentState::Open, true));
    let west = Record::recover(key(), &site("west"), &[rec(None), liar.clone()], (Epoch(1), Seq(5))).unwrap();
    let mut records = vec![(site("east"), rec(None)), (site("west"), west), (site("north"), liar)];
    for n in 0..3 {
        let end = drive("east", &story, &mut records, &[], 920 + n);
        assert!(
            !matches!(end, Outcome::Interrupted(Reason { code: Code::OutcomeUnknown, .. })),
            "it is sent"
        );
    }
}

/// North invents the promotion of a member that is a voter already: east does not forget what it has sent itself.
#[test]
fn what_was_sent_is_not_forgotten_because_something_else_has_happened() {
    let story = Story::read("wish east west north\nmember 1 east leader\nmember 2 west\nmember 3 north");
    let kind = IntentKind::Change(Remove { member: MemberId(3), learner: false });
    let sent = intent(5, 1, kind, "east", OperationKind::ReplaceLive);
    let lie =
        intent(5, 2, IntentKind::Change(Promote { member: MemberId(2) }), "north", OperationKind::ScaleUp);
    let open = |intent, sent| rec(held(intent, IntentState::Open, sent));
    let mut records =
        [("east", open(&sent, true)), ("west", open(&sent, false)), ("north", open(&lie, false))]
            .map(|(name, record)| (site(name), record));
    for n in 0..3 {
        drive("east", &story, &mut records, &[], 930 + n);
        let east = records[0].1.intent.as_ref().unwrap();
        assert!(east.unended().any(|open| open.op == OpId(1)), "{east:?}");
    }
}
