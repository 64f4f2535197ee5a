//! Concurrent, repeated and late proposals: each history once broke a rule of docs/internals/agreement.md.

use crate::federation::change::Change::{Promote, Remove};
use crate::federation::layout::default_zone;
use crate::federation::member::{IncarnationState, Process};
use crate::federation::observed::*;
use crate::federation::track::{Frame, Tracker};
use crate::federation::view::View;
use crate::id::*;
use crate::intent::record::{Record, Witness};
use crate::intent::*;
use crate::membership::scenario::Story;
use crate::membership::{plan, step::Decision};
use crate::reason::Code;
use std::sync::Arc;

pub(crate) fn site(n: &str) -> SiteName {
    SiteName::new(n).unwrap()
}
pub(crate) fn key() -> FederationKey {
    serde_json::from_str(r#"{"namespace": "etcd", "name": "main"}"#).unwrap()
}
/// An intent with nothing special about it.
pub(crate) fn intent(
    seq: u64,
    op: u128,
    kind: IntentKind,
    by: &str,
    operation: OperationKind,
) -> Arc<Intent> {
    let operation = Operation { kind: operation, source: None, new: None };
    let plain = Intent::new((Uid(7), Epoch(1)), (Seq(seq), OpId(op)), kind, operation, vec![site(by)]);
    Arc::new(Intent { term: Term(3), ..plain })
}
type Held = Option<Arc<HeldIntent>>;

#[expect(clippy::unnecessary_wraps, reason = "what a record holds is optional")]
fn held(i: &Arc<Intent>, state: IntentState, sent: bool) -> Held {
    Some(Arc::new(HeldIntent::new(i.clone(), state, sent)))
}
pub(crate) fn rec(h: Option<Arc<HeldIntent>>) -> Record {
    let mut r = Record::new(key());
    r.uid = Some(Uid(7));
    r.epoch = Epoch(1);
    r.intent = h;
    r
}
fn with_own_intent(view: &mut View, h: &Held) {
    let me = view.me.clone();
    for s in &mut view.sites {
        if s.name == me {
            let mut o = s.observation.as_deref().unwrap().clone();
            o.record = Arc::new(rec(h.clone()).summary());
            s.observation = Some(Arc::new(o));
        }
    }
}
fn act(r: &Record, name: &str, i: &Arc<Intent>) -> Result<Record, crate::reason::Code> {
    r.propose(i, Witness { site: &site(name), record_missing: false, exception: None, lost_members: &[] })
        .map_err(|e| e.code)
}

/// Number 5: the spec of three sites becomes effective.
pub(crate) fn activation(by: &str) -> Arc<Intent> {
    let clusters = serde_json::json!([{"name": "east"}, {"name": "north"}, {"name": "west"}]);
    let spec: crate::federation::spec::Spec =
        serde_json::from_value(serde_json::json!({ "clusters": clusters })).unwrap();
    let kind =
        IntentKind::ActivateSpec { generation: Generation(2), digest: spec.digest(&key()), timing: None };
    let one = intent(5, 1, kind, by, OperationKind::Activate);
    Arc::new(Intent { spec: Some(Arc::new(spec)), ..one.as_ref().clone() })
}

/// An activation that was closed by a Void does not take effect when its executor announces it later.
#[test]
fn an_activation_that_was_voided_does_not_take_effect() {
    let void = intent(6, 2, IntentKind::Void { closes: OpId(1) }, "east", OperationKind::Activate);
    let (intent, state) = (activation("north"), IntentState::Applied);
    let Intent { uid, epoch, seq, op, .. } = *intent;
    let late = Resolution { uid, epoch, seq, op, state, closed: Vec::new(), intent };
    assert!(rec(None).resolve(&late).effective.is_some());
    assert_eq!(rec(held(&void, state, false)).resolve(&late).effective, None);
}

/// I9's comparison after a promotion is not skipped if another intent followed.
#[test]
fn the_promoted_voter_is_compared_also_after_an_activation() {
    let story = Story::read(
        "wish east west north\noffer north\nmember 1 east leader uncompared\nmember 2 west uncompared",
    );
    let promoted =
        intent(5, 1, IntentKind::Change(Promote { member: MemberId(2) }), "east", OperationKind::ScaleUp);
    let after = intent(
        6,
        2,
        IntentKind::ActivateSpec { generation: Generation(2), digest: Digest([0; 32]), timing: None },
        "east",
        OperationKind::Activate,
    );
    let mut view = story.view();
    with_own_intent(&mut view, &held(&promoted, IntentState::Applied, false));
    let d = plan::next(&view, &story.desired());
    assert!(matches!(d, Decision::Wait(_)), "sanity: {d:?}");
    with_own_intent(&mut view, &held(&after, IntentState::Applied, false));
    let d = plan::next(&view, &story.desired());
    assert!(
        matches!(d, Decision::Wait(_)),
        "next step without the comparison: {:?}",
        d.step().map(ToString::to_string)
    );
}

/// The unplanned leader changes that a tracker counts.
fn changes(tracker: &mut Tracker, now: u64) -> u32 {
    let removed = std::collections::BTreeSet::new();
    let frame = Frame {
        now,
        unix_s: 1,
        cluster: None,
        removed: &removed,
        desired: None,
        expected: &[],
        settle_ms: 5_000,
    };
    tracker.view(frame).leader_changes
}

/// A planned leader move does not count as unplanned at the other agents.
#[test]
fn planned_moves_of_others_do_not_freeze_and_starved_leaders_do() {
    let me = site("north");
    let mut t = Tracker::new(me.clone(), key(), 0);
    let slot = |s: &str| Slot { site: site(s), ordinal: 0, zone: default_zone() };
    let url = |s: &str| PeerUrl(format!("https://main-{s}-0.{s}.quorate.test:2380").into());
    let list = MemberList::new(
        vec![("east", 1), ("west", 2), ("north", 3)]
            .into_iter()
            .map(|(s, id)| ListedMember {
                id: MemberId(id),
                name: "n".into(),
                peer_url: url(s),
                learner: false,
            })
            .collect(),
    );
    let obs = |s: &str, id: u64, leads: Option<u64>, moved: Option<(u64, u64)>| {
        let mut o = SiteObservation::empty(site(s));
        o.members.push(LocalMember {
            slot: slot(s),
            incarnation: IncarnationId(id.into()),
            state: IncarnationState::Voter,
            member: Some(MemberId(id)),
            peer_url: url(s),
            options: None,
            moves_to: None,
            restart: false,
            admitted: false,
            volume: None,
            process: Process::Running,
            status: Some(Status {
                cluster: ClusterId(1),
                member: MemberId(id),
                term: Term(1),
                index: Index(1),
                applied: Index(1),
                revision: Revision(1),
                ready: true,
                ..Status::default()
            }),
            certificates_good: true,
            health: None,
            stuck: false,
        });
        o.moved = moved.map(|(to, term)| (MemberId(to), Term(term)));
        o.leader = leads.map(|t| LeaderClaim {
            member: MemberId(id),
            term: Term(t),
            commit: Index(1),
            list: list.clone(),
            checks: vec![],
        });
        Arc::new(o)
    };
    // Leadership was not moved on purpose: a leader that hangs, for example without disk or CPU, runs and does not
    // answer. If its process has ended, that explains the change that follows.
    for (process, unplanned) in [(Process::Running, 1), (Process::Exited, 0)] {
        let mut starved = Tracker::new(me.clone(), key(), 0);
        starved.receive(obs("east", 1, Some(1), None), 0, 1_000);
        let mut silent = (*obs("east", 1, None, None)).clone();
        (silent.members[0].status, silent.members[0].process) = (None, process.clone());
        // Its agent waits for an answer of etcd and keeps sending meanwhile: its observation gets old.
        starved.receive(Arc::new(silent), 0, 2_000);
        starved.renew(&site("east"), 2_900, 4_900);
        starved.receive(obs("west", 2, Some(2), None), 0, 5_000);
        assert_eq!(changes(&mut starved, 5_100), unplanned, "{process:?}");
    }
    // The site of the leader fails. The others have a new leader before they notice the failure. The site stays away,
    // or is back before it was noticed and then starts its etcd.
    for back in [false, true] {
        let mut bereft = Tracker::new(me.clone(), key(), 0);
        bereft.receive(obs("east", 1, Some(1), None), 0, 1_000);
        bereft.receive(obs("west", 2, Some(2), None), 0, 2_100);
        if back {
            let mut starts = (*obs("east", 1, None, None)).clone();
            (starts.members[0].status, starts.members[0].process) = (None, Process::Starting);
            bereft.receive(Arc::new(starts), 0, 2_900);
            bereft.receive(obs("east", 1, None, None), 0, 3_500);
        }
        assert_eq!(changes(&mut bereft, 4_000), 0, "back: {back}");
    }
    t.receive(obs("east", 1, Some(1), None), 0, 1_000);
    t.receive(obs("west", 2, None, None), 0, 1_000);
    // east's executor: MoveLeader west (I10 before its removal); then west's: MoveLeader east.
    t.receive(obs("west", 2, Some(2), None), 0, 2_000);
    t.receive(obs("east", 1, None, Some((2, 1))), 0, 2_000);
    t.receive(obs("east", 1, Some(3), Some((2, 1))), 0, 3_000);
    t.receive(obs("west", 2, None, Some((1, 2))), 0, 3_000);
    let counted = changes(&mut t, 3_100);
    assert!(counted < 2, "{counted} planned moves freeze this agent for five minutes");
}

/// A rebuilt record only may have acknowledged a step. That doubt ends with the step, or when it is acknowledged.
#[test]
fn a_rebuilt_record_becomes_a_witness_by_its_own_acknowledgement() {
    let remove = IntentKind::Change(Remove { member: MemberId(3), learner: false });
    let step = |seq, op| intent(seq, op, remove.clone(), "east", OperationKind::ReplaceLive);
    for (state, op) in [(IntentState::Open, 1), (IntentState::Void, 2)] {
        let doubtful = HeldIntent { perhaps: vec![OpId(1)], ..HeldIntent::new(step(5, 1), state, false) };
        let next = act(&rec(Some(Arc::new(doubtful))), "west", &step(6, op)).unwrap();
        assert_eq!(next.intent.unwrap().perhaps, []);
    }
}

/// I18: a resolution must not lift a site into a higher epoch.
#[test]
fn a_resolution_of_a_higher_epoch_is_refused() {
    let mut i = intent(
        5,
        1,
        IntentKind::Change(Remove { member: MemberId(3), learner: false }),
        "east",
        OperationKind::ReplaceDead,
    )
    .as_ref()
    .clone();
    i.epoch = Epoch(2);
    let i = Arc::new(i);
    let r = rec(None).resolve(&Resolution {
        uid: Uid(7),
        epoch: Epoch(2),
        seq: Seq(5),
        op: OpId(1),
        state: IntentState::Applied,
        closed: vec![],
        intent: i,
    });
    assert_eq!(r.epoch, Epoch(1), "epoch rises only by ballot or recovery");
}

/// Two sites repeat one op at the same time: each copy names its own proposer only.
#[test]
fn an_executor_is_not_forgotten_at_an_equal_number() {
    let kind = IntentKind::Change(Remove { member: MemberId(5), learner: false });
    let again = |by: &[&str]| {
        let mut i = intent(6, 1, kind.clone(), "south", OperationKind::ReplaceLive).as_ref().clone();
        i.executors.extend(by.iter().map(|by| site(by)));
        Arc::new(i)
    };
    let (by_east, by_west) = (again(&["east"]), again(&["west"]));
    // north acknowledged the copy of west, which sent; east's copy arrives late.
    let north = act(&rec(None), "north", &by_west).unwrap();
    assert_eq!(act(&north, "north", &by_east), Err(crate::reason::Code::IntentConflict));
    assert!(act(&north, "north", &by_west).is_ok());
}

/// A Void closes what its proposer knows; an agent whose record has one more executor refuses it.
#[test]
fn a_void_that_does_not_know_every_executor_is_not_acknowledged() {
    let kind = IntentKind::Change(Remove { member: MemberId(3), learner: false });
    let x = intent(5, 1, kind, "east", OperationKind::ReplaceLive);
    let mut known = x.as_ref().clone();
    known.executors.push(site("west"));
    let north = act(&rec(None), "north", &Arc::new(known.clone())).unwrap();
    let void = |body: &Intent| {
        let mut v = intent(6, 2, IntentKind::Void { closes: OpId(1) }, "east", OperationKind::ReplaceLive)
            .as_ref()
            .clone();
        (v.closes, v.closes_ops) = (vec![Seq(5)], vec![OpId(1)]);
        v.closed = vec![Arc::new(body.clone())];
        Arc::new(v)
    };
    assert_eq!(act(&north, "north", &void(&x)), Err(crate::reason::Code::IntentConflict));
    assert!(act(&north, "north", &void(&known)).is_ok());
}

#[test]
fn an_intent_that_a_site_holds_open_stands_against_every_other_step() {
    let story = Story::read("wish east west north\nmember 1 east leader\nmember 2 west\noffer north");
    let (mut view, desired) = (story.view(), story.desired());
    let Decision::Step(step) = plan::next(&view, &desired) else { panic!("a step") };
    let kind = IntentKind::Change(Remove { member: MemberId(9), learner: true });
    let open = held(&intent(6, 2, kind, "west", OperationKind::DropLearner), IntentState::Open, false);
    view.open = Some((site("west"), open.unwrap()));
    let refused = plan::judge_step(&view, &desired, &step.kind, step.operation).unwrap_err();
    assert_eq!((refused.code, refused.site), (crate::reason::Code::IntentUnresolved, Some(site("west"))));
}

/// A late copy of one Void, which closes less, does not replace the one that closes more.
#[test]
fn a_void_that_leaves_out_what_an_agent_acknowledged_is_refused() {
    let remove = |seq, op, id, by| {
        let kind = IntentKind::Change(Remove { member: MemberId(id), learner: false });
        intent(seq, op, kind, by, OperationKind::ReplaceLive)
    };
    let (one, two) = (remove(4, 1, 2, "east"), remove(5, 2, 3, "north"));
    let void = |bodies: &[&Arc<Intent>]| {
        let void = intent(7, 3, IntentKind::Void { closes: OpId(1) }, "east", OperationKind::ReplaceLive);
        let (seqs, ops) = bodies.iter().map(|body| (body.seq, body.op)).unzip();
        let closed = bodies.iter().map(|body| Arc::clone(body)).collect();
        Arc::new(Intent { closes: seqs, closes_ops: ops, closed, ..void.as_ref().clone() })
    };
    let west = act(&act(&rec(None), "west", &two).unwrap(), "west", &void(&[&one, &two])).unwrap();
    assert_eq!(act(&west, "west", &void(&[&one])), Err(Code::IntentUnresolved));
}
