//! The properties of intents, and each way in which a pending one is resolved.

use super::resolve::{
    Ending, Evidence, attested, closed_permanently, ending, ends_with, pointless, pointless_after,
};
use super::*;
use crate::federation::change::Change::{AddLearner, Promote, Remove, UpdateUrl};
use crate::federation::layout::default_zone;
use crate::federation::observed::RecordSummary;
use crate::id::{FederationKey, IncarnationId, PeerUrl, Slot};
use crate::intent::record::Record;
use crate::membership::scenario::Story;
use crate::reason::Code;

fn site(name: &str) -> SiteName {
    SiteName::new(name).unwrap()
}

fn slot(name: &str) -> Slot {
    Slot { site: site(name), ordinal: 0, zone: default_zone() }
}

fn intent(seq: u64, op: u128, kind: IntentKind, by: &[&str]) -> Arc<Intent> {
    let executors = by.iter().map(|name| site(name)).collect();
    let one = crossings::intent(seq, op, kind, by[0], OperationKind::ScaleUp);
    Arc::new(Intent { executors, ..one.as_ref().clone() })
}

const PROMOTE: IntentKind = IntentKind::Change(Promote { member: MemberId(3) });
const REMOVE: IntentKind = IntentKind::Change(Remove { member: MemberId(3), learner: false });

#[test]
fn each_kind_reports_what_it_changes_and_its_target() {
    let (member, peer_url) = (MemberId(3), PeerUrl("https://west:2380".into()));
    let add = |peer_url| {
        IntentKind::Change(AddLearner { slot: slot("west"), peer_url, incarnation: IncarnationId(1) })
    };
    let reported = [
        (add(peer_url.clone()), true, None, "AddLearner west/default-0 https://west:2380"),
        (add(PeerUrl("".into())), true, None, "AddLearner west/default-0"),
        (PROMOTE, true, Some(member), "Promote 3"),
        (REMOVE, true, Some(member), "Remove 3"),
        (IntentKind::Change(Remove { member, learner: true }), true, Some(member), "Remove learner 3"),
        (
            IntentKind::Change(UpdateUrl { member, peer_url }),
            true,
            Some(member),
            "UpdateUrl 3 https://west:2380",
        ),
    ];
    for (kind, changes, target, text) in reported {
        assert_eq!((kind.changes_membership(), kind.target()), (changes, target), "{kind}");
        assert_eq!(kind.to_string(), text);
    }
    let void = IntentKind::Void { closes: OpId(1) };
    assert_eq!((void.changes_membership(), void.target()), (false, None));
}

#[test]
fn a_member_comes_with_its_addition_and_its_promotion() {
    let peer_url = PeerUrl("https://west:2380".into());
    let outcome = |kind, id, url: &str| {
        let operation = Operation { kind: OperationKind::ScaleUp, source: None, new: None };
        let listed =
            ListedMember { id: MemberId(id), name: "".into(), peer_url: PeerUrl(url.into()), learner: false };
        LastChange { kind, operation }.added_or_promoted(&listed)
    };
    let add = || {
        IntentKind::Change(AddLearner {
            slot: slot("west"),
            peer_url: peer_url.clone(),
            incarnation: IncarnationId(1),
        })
    };
    assert!(outcome(add(), 3, &peer_url.0) && !outcome(add(), 3, "https://east:2380"));
    assert!(outcome(PROMOTE, 3, &peer_url.0) && !outcome(PROMOTE, 2, &peer_url.0));
    assert!(!outcome(REMOVE, 3, &peer_url.0));
}

#[test]
fn of_two_copies_the_newer_one_stays_with_all_who_may_have_sent() {
    let (old, new) = (intent(5, 1, PROMOTE, &["east", "north"]), intent(7, 1, PROMOTE, &["west", "north"]));
    for (one, other) in [(&old, &new), (&new, &old)] {
        let merged = Intent::merged(one, other);
        assert_eq!(
            (merged.seq, &merged.executors),
            (Seq(7), &vec![site("west"), site("north"), site("east")])
        );
    }
    let same = intent(5, 1, PROMOTE, &["south"]);
    assert_eq!(Intent::merged(&old, &same).executors, ["east", "north", "south"].map(site));
    let closing = |seq, closed: &[&Arc<Intent>]| {
        let closed = closed.iter().map(|one| Arc::clone(one)).collect();
        Arc::new(Intent { closed, ..intent(seq, 9, PROMOTE, &["east"]).as_ref().clone() })
    };
    let other = intent(6, 2, REMOVE, &["east"]);
    let merged = Intent::merged(&closing(8, &[&old]), &closing(7, &[&other, &old]));
    assert_eq!(merged.closed, [old, other], "each once");
}

/// What an agent holds: site, intent, state, whether it sent.
type Holds<'a> = (&'a str, &'a Arc<Intent>, IntentState, bool);

fn summaries(held: &[Holds<'_>]) -> Vec<(SiteName, Option<RecordSummary>)> {
    let key: FederationKey = serde_json::from_str(r#"{"namespace": "etcd", "name": "main"}"#).unwrap();
    let summary = |(name, intent, state, sent): &Holds<'_>| {
        let held = HeldIntent::new(Arc::clone(intent), *state, *sent);
        let record = Record { intent: Some(Arc::new(held)), ..Record::new(key.clone()) };
        (site(name), Some(record.summary()))
    };
    held.iter().map(summary).collect()
}

fn with<T>(story: &str, held: &[Holds<'_>], ask: impl FnOnce(Evidence<'_>) -> T) -> T {
    let story = Story::read(story);
    let (view, desired, records) = (story.view(), story.desired(), summaries(held));
    let list = view.list.clone().unwrap();
    ask(Evidence { list: &list, records: &records, view: &view, desired: &desired })
}

const THREE: &str = "wish east west north\nmember 1 east leader\nmember 2 west\nmember 3 north";
use IntentState::{Applied, Open};

#[test]
fn an_addition_that_was_sent_is_sent_again() {
    let peer_url = PeerUrl("https://main-north-0.north.quorate.test:2380".into());
    let kind =
        IntentKind::Change(AddLearner { slot: slot("north"), peer_url, incarnation: IncarnationId(1) });
    let add = intent(5, 1, kind.clone(), &["east"]);
    let end = |story: &str| with(story, &[("east", &add, Open, true)], |e| ending(&add, e));
    let two = "wish east west north\nmember 1 east leader\nmember 2 west";
    assert_eq!(end(two), Ending::Again(kind.clone()));
    assert_eq!(end("wish east west north\nmember 1 east leader"), Ending::Again(kind));
    assert_eq!(
        end("wish east west south\nmember 1 east leader\nmember 2 west"),
        Ending::Voidable,
        "not wished"
    );
    assert_eq!(end(THREE), Ending::Applied);
}

#[test]
fn a_void_is_repeated_once_every_site_attests_or_is_gone() {
    let kind = IntentKind::Void { closes: OpId(9) };
    let void = intent(5, 1, kind.clone(), &["east"]);
    let end = |sent| with(THREE, &[("east", &void, Open, sent)], |e| ending(&void, e));
    assert_eq!([end(false), end(true)], [Ending::Again(kind.clone()), Ending::Yields]);
    let gone = intent(5, 1, kind.clone(), &["north"]);
    let dead = format!("{THREE} dead");
    assert_eq!(with(&dead, &[], |e| ending(&gone, e)), Ending::Again(kind));
}

#[test]
fn a_promotion_waits_for_a_learner_that_is_alive_and_gives_up_another_one() {
    let promote = intent(5, 1, PROMOTE, &["east"]);
    let end = |word: &str| {
        with(&format!("{THREE} learner {word}"), &[("east", &promote, Open, true)], |e| ending(&promote, e))
    };
    assert_eq!(end(""), Ending::Again(PROMOTE));
    assert!(matches!(end("fresh"), Ending::Wait(reason) if reason.code == Code::LearnerLagging));
    let instead = IntentKind::Change(Remove { member: MemberId(3), learner: true });
    assert_eq!(end("unknown"), Ending::Instead(instead));
}

const FIVE: &str = "wish east west north south centre\nmember 1 east leader\nmember 2 west\nmember 3 north\nmember 4 south\n\
                    member 5 centre";

#[test]
fn an_intent_is_overtaken_by_what_others_hold_instead() {
    let open = intent(5, 1, REMOVE, &["east"]);
    let end = |at: &[&str], other: &Arc<Intent>, state| {
        let mut all: Vec<Holds<'_>> = vec![("east", &open, Open, true)];
        all.extend(at.iter().map(|site| (*site, other, state, false)));
        with(FIVE, &all, |e| ending(&open, e)) == Ending::Overtaken
    };
    let two = ["west", "north"];
    let other = intent(5, 2, PROMOTE, &["west"]);
    assert!(end(&two, &other, Applied), "it had its acknowledgements");
    assert!(!end(&["west"], &other, Applied), "one site alone may say anything");
    assert!(!end(&two, &open, Applied), "the same one");
    assert!(!end(&two, &intent(4, 2, PROMOTE, &["west"]), Applied), "a lower number");
    let before = Arc::new(Intent { epoch: Epoch(0), ..other.as_ref().clone() });
    assert!(!end(&two, &before, Applied), "another epoch");
    let closing = Arc::new(Intent { closes_ops: vec![OpId(1)], ..other.as_ref().clone() });
    assert!(!end(&two, &closing, Applied), "it knows of this one");
    assert!(!end(&two, &other, Open), "two of five");
    assert!(end(&["west", "north", "south"], &other, Open), "a quorum");
}

#[test]
fn a_site_that_holds_a_void_and_never_acknowledged_what_it_closes_never_will() {
    let open = intent(5, 1, REMOVE, &["north"]);
    let void = intent(6, 2, IntentKind::Void { closes: OpId(1) }, &["north"]);
    let void =
        Arc::new(Intent { closes_ops: vec![OpId(1)], closed: vec![open.clone()], ..void.as_ref().clone() });
    let end = |acknowledged: &[&str]| {
        let held = ["east", "west", "north", "south"].map(|site| (site, &void, Open, site == "north"));
        with(FIVE, &held, |e| {
            let mut records = e.records.to_vec();
            for (site, record) in &mut records {
                let held = record.as_mut().and_then(|r| r.intent.as_mut()).unwrap();
                if acknowledged.contains(&site.as_str()) {
                    Arc::make_mut(held).before = vec![open.clone()];
                }
            }
            ending(&open, Evidence { records: &records, ..e })
        })
    };
    assert_eq!(end(&["north"]), Ending::Overtaken);
    assert_eq!(end(&["north", "south"]), Ending::Again(REMOVE), "it may have had three");
    assert_eq!(end(&["east", "north"]), Ending::Again(REMOVE));
}

/// Otherwise an attacker with the certificate of one site could trigger any step.
#[test]
fn what_one_site_alone_reports_is_closed_and_never_repeated() {
    let end = |intent: &Arc<Intent>, held: &[Holds<'_>]| with(FIVE, held, |e| ending(intent, e));
    let remove = intent(5, 1, REMOVE, &["west"]);
    let reported = ("west", &remove, Open, true);
    let [north, south] = [("north", &remove, Open, false), ("south", &remove, Open, false)];
    assert_eq!(end(&remove, &[reported, north]), Ending::Again(REMOVE), "two remember it");
    assert_eq!(
        end(&remove, &[reported, ("east", &remove, Open, false)]),
        Ending::Again(REMOVE),
        "the own agent does"
    );
    let other = intent(4, 2, PROMOTE, &["north"]);
    let unaware = [reported, ("north", &other, Applied, false), ("south", &other, Applied, false)];
    assert_eq!(end(&remove, &unaware), Ending::Voidable);
    // Once every agent that answers holds the Void, there is nothing to do but wait.
    let waits = |ending| matches!(ending, Ending::Wait(reason) if reason.code == Code::IntentUnresolved);
    assert!(waits(end(&remove, &[reported])));
    // Another step under an op that other agents know.
    let kind = IntentKind::Change(Remove { member: MemberId(4), learner: false });
    let changed = Arc::new(Intent { kind, ..remove.as_ref().clone() });
    assert!(waits(end(&changed, &[north, south, ("west", &changed, Open, true)])));
    let dead = FIVE.replace("3 north", "3 north dead");
    assert_eq!(with(&dead, &[reported], |e| ending(&remove, e)), Ending::Again(REMOVE), "it goes anyway");

    let (generation, digest) = (Generation(2), Digest([7; 32]));
    let spec = intent(5, 1, IntentKind::ActivateSpec { generation, digest, timing: None }, &["west"]);
    let reported = [("west", &spec, Open, true)];
    assert!(waits(end(&spec, &reported)));
    // Whatever that one site reports: it is what the local file requests.
    let desired = |digest: u8| {
        with(&format!("{FIVE}\nretimed 200"), &reported, |e| {
            let mut desired = e.desired.clone();
            desired.retimed.as_mut().unwrap().digest = Digest([digest; 32]);
            ending(&spec, Evidence { desired: &desired, ..e })
        })
    };
    assert_eq!(desired(7), Ending::Again(spec.kind.clone()));
    assert!(waits(desired(8)));
    let peer_url = PeerUrl("https://elsewhere:2380".into());
    let kind =
        IntentKind::Change(AddLearner { slot: slot("south"), peer_url, incarnation: IncarnationId(1) });
    let add = intent(5, 1, kind, &["west"]);
    assert_eq!(end(&add, &[("west", &add, Open, true)]), Ending::Voidable);
}

#[test]
fn of_two_open_steps_one_ends_with_the_other_if_that_removes_its_learner_or_it_sends_nothing() {
    let gone = |member| IntentKind::Change(Remove { member: MemberId(member), learner: true });
    let void = IntentKind::Void { closes: OpId(1) };
    let pairs = [(&PROMOTE, gone(3)), (&PROMOTE, gone(4)), (&gone(3), PROMOTE), (&void, PROMOTE)];
    assert_eq!(
        pairs.clone().map(|(open, closing)| pointless_after(open, &closing)),
        [true, false, false, false]
    );
    assert_eq!(pairs.map(|(open, repeated)| ends_with(open, &repeated)), [true, false, false, true]);
}

#[test]
fn what_is_closed_permanently_was_never_sent() {
    let (open, closing) = (intent(5, 1, REMOVE, &["east"]), intent(6, 2, PROMOTE, &["west"]));
    let closed = |intent: &Intent, sent: bool, held: &[Holds<'_>]| {
        let acks = [(site("east"), sent)];
        with(THREE, held, |e| closed_permanently(intent, &closing, &acks, e))
            .map_err(|reason| (reason.code, reason.site))
    };
    let unresolved = Err((Code::IntentUnresolved, Some(site("east"))));
    assert_eq!([closed(&open, false, &[]), closed(&open, true, &[])], [Ok(()), unresolved]);
    let unlisted = intent(5, 1, IntentKind::Change(Promote { member: MemberId(9) }), &["east"]);
    assert_eq!(closed(&unlisted, true, &[]), Ok(()), "a removed id can never be promoted");
    let other = intent(5, 3, PROMOTE, &["west"]);
    let held = ["west", "north"].map(|site| (site, &other, Applied, false));
    assert_eq!(closed(&open, true, &held), Ok(()), "overtaken");
}

#[test]
fn a_persons_word_for_a_death_counts_if_the_closing_intent_names_it() {
    let open = intent(5, 1, REMOVE, &["north"]);
    let closed = |facts: &str, lost: &[u64]| {
        let lost_members = lost.iter().map(|id| MemberId(*id)).collect();
        let closing = Intent { lost_members, ..intent(6, 2, PROMOTE, &["west"]).as_ref().clone() };
        with(&format!("{THREE} {facts}"), &[], |e| attested(&open, &closing, &[], e)).is_ok()
    };
    assert!(closed("dead", &[]), "its own agent says so");
    assert!(!closed("unknown\nlost 3", &[]));
    assert!(!closed("unknown\nlost 3", &[2]));
    assert!(closed("unknown\nlost 3", &[3]));
    assert!(!closed("unknown", &[3]));
}

/// An activation is recognised by its effect: the intent itself may have been followed by others at every site.
#[test]
fn an_activation_is_over_where_a_site_holds_its_spec() {
    let (generation, digest) = (Generation(2), Digest([7; 32]));
    let activation = intent(5, 1, IntentKind::ActivateSpec { generation, digest, timing: None }, &["east"]);
    let other = intent(4, 2, PROMOTE, &["west"]);
    let held = ["east", "west", "north"]
        .map(|site| (site, if site == "east" { &activation } else { &other }, Open, false));
    let end = |change: fn(&mut RecordSummary)| {
        with(FIVE, &held, |e| {
            let mut records = e.records.to_vec();
            for record in records[1..].iter_mut().filter_map(|(_, record)| record.as_mut()) {
                (record.uid, record.epoch, record.generation, record.effective) =
                    (Some(Uid(7)), Epoch(1), Generation(2), Some(Digest([7; 32])));
            }
            change(records[1].1.as_mut().unwrap());
            ending(&activation, Evidence { records: &records, ..e }) == Ending::Applied
        })
    };
    assert!(end(|_| {}));
    assert!(!end(|west| west.generation = Generation(1)));
    assert!(!end(|west| west.effective = Some(Digest([8; 32]))));
    assert!(!end(|west| west.epoch = Epoch(0)));
    assert!(!end(|west| west.uid = Some(Uid(8))));
    assert!(!end(|west| west.missing = true));
}

#[test]
fn a_late_copy_changes_nothing_where_its_effect_is_or_its_member_is_not() {
    let (generation, digest) = (Generation(2), Digest([7; 32]));
    let activation = intent(5, 1, IntentKind::ActivateSpec { generation, digest, timing: None }, &["east"]);
    let gone = IntentKind::Change(Remove { member: MemberId(9), learner: false });
    let url = IntentKind::Change(UpdateUrl {
        member: MemberId(9),
        peer_url: PeerUrl("https://elsewhere:2380".into()),
    });
    let reported = |effective: bool| {
        with(THREE, &[("east", &activation, Open, false), ("west", &activation, Open, false)], |e| {
            let mut records = e.records.to_vec();
            for record in records.iter_mut().filter_map(|(_, record)| record.as_mut()).filter(|_| effective) {
                (record.uid, record.epoch, record.generation, record.effective) =
                    (Some(Uid(7)), Epoch(1), generation, Some(digest));
            }
            let e = Evidence { records: &records, ..e };
            [&activation, &intent(5, 1, PROMOTE, &["east"]), &intent(5, 1, REMOVE, &["east"])]
                .map(|step| pointless(step, e))
                .into_iter()
                .chain([gone.clone(), url.clone()].map(|kind| pointless(&intent(5, 1, kind, &["east"]), e)))
                .collect::<Vec<_>>()
        })
    };
    assert_eq!(reported(false), [false, true, false, true, true]);
    assert_eq!(reported(true), [true, true, false, true, true]);
}

/// East led, and has lost the record that would tell whether it announced that the spec is effective.
#[test]
fn an_activation_that_is_effective_nowhere_ends_without_its_executor() {
    let (generation, digest) = (Generation(2), Digest([7; 32]));
    let activation = intent(5, 1, IntentKind::ActivateSpec { generation, digest, timing: None }, &["east"]);
    let closing = intent(6, 2, PROMOTE, &["west"]);
    let ends = |acked: &[&str], change: fn(&mut RecordSummary)| {
        let held = ["east", "west", "north"].map(|site| (site, &activation, Open, site == "east"));
        with(THREE, &held, |e| {
            let mut records = e.records.to_vec();
            for record in records.iter_mut().filter_map(|(_, record)| record.as_mut()) {
                (record.uid, record.epoch, record.generation) = (Some(Uid(7)), Epoch(1), Generation(1));
            }
            change(records[2].1.as_mut().unwrap());
            let acks: Vec<_> = acked.iter().map(|name| (site(name), *name == "east")).collect();
            attested(&activation, &closing, &acks, Evidence { records: &records, ..e }).is_ok()
        })
    };
    let all = ["east", "west", "north"];
    assert!(ends(&all, |_| {}));
    assert!(!ends(&all[..2], |_| {}), "north may still hear of it");
    assert!(!ends(&all, |north| north.generation = Generation(2)), "north has heard of it");
    assert!(!ends(&all, |north| north.uid = Some(Uid(8))));
    assert!(!ends(&all, |north| north.missing = true));
}

#[test]
fn an_executor_is_asked_only_for_what_may_still_come() {
    let peer_url = PeerUrl("https://elsewhere:2380".into());
    let add = IntentKind::Change(AddLearner { slot: slot("south"), peer_url, incarnation: IncarnationId(1) });
    let gone = IntentKind::Change(Remove { member: MemberId(9), learner: false });
    let closes = |kinds: &[&IntentKind]| {
        let steps = (1..).zip(kinds).map(|(op, kind)| intent(5, op, (*kind).clone(), &["north"]));
        let void = intent(6, 7, IntentKind::Void { closes: OpId(1) }, &["north"]);
        let void = Intent { closed: steps.collect(), ..void.as_ref().clone() };
        with(THREE, &[], |e| attested(&void, &void, &[], e)).is_ok()
    };
    assert_eq!([closes(&[&add]), closes(&[&gone]), closes(&[&add, &gone])], [true; 3]);
    assert_eq!([closes(&[&REMOVE]), closes(&[&add, &REMOVE]), closes(&[])], [false; 3]);
}

/// Of four voters three have to acknowledge a step. While there were three voters, two were enough.
#[test]
fn a_step_is_overtaken_once_too_few_are_left_to_acknowledge_it() {
    let four =
        "wish east west north south\nmember 1 east leader\nmember 2 west\nmember 3 north\nmember 4 south";
    let other = intent(6, 2, PROMOTE, &["west"]);
    let ends = |same: bool, others: usize| {
        let held = ["west", "north", "south"].map(|site| (site, &other, Open, false));
        with(four, &held[..others], |e| {
            let list = if same { e.list.digest() } else { Digest([1; 32]) };
            let step = Intent { list, ..intent(5, 1, REMOVE, &["east"]).as_ref().clone() };
            ending(&step, e) == Ending::Overtaken
        })
    };
    assert_eq!([1, 2, 3].map(|others| ends(true, others)), [false, true, true]);
    assert_eq!([1, 2, 3].map(|others| ends(false, others)), [false, false, true]);
}

#[test]
fn what_a_void_closes_ends_with_it_only_if_it_came_to_be() {
    let void = intent(6, 2, IntentKind::Void { closes: OpId(1) }, &["west"]);
    let void = Arc::new(Intent { closes_ops: vec![OpId(1)], ..void.as_ref().clone() });
    let ends = |state| {
        let held = ["west", "north"].map(|site| (site, &void, state, false));
        with(THREE, &held, |e| ending(&intent(5, 1, REMOVE, &["east"]), e) == Ending::Overtaken)
    };
    assert_eq!([ends(Applied), ends(IntentState::Void)], [true, false]);
}
