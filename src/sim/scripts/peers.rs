//! Which reports of other agents and of supervisors an agent receives, and which it accepts.

use quorate_core::federation::change::Change::Remove;
use quorate_core::federation::observed::{LeaderClaim, MemberList, SiteObservation};
use quorate_core::id::{Digest, Epoch, Generation, Index, OpId, Seq, Term};
use quorate_core::intent::retirement::Retired;
use quorate_core::intent::{Intent, IntentKind, IntentState, Operation, OperationKind, Resolution};

use super::*;

fn all_alive(play: &Play) -> bool {
    THREE.iter().all(|name| play.status(name).arithmetic.alive == 3)
}

/// The supervisors of these sites send a sample every 1.5 s, for a minute.
fn listen(play: &mut Play, sites: &[&str]) {
    for _ in 0..40 {
        for name in sites {
            let (s, agent) = (play.number(name), &play.at(name).agents[0]);
            if let Some(slots) = agent.controller.listens_to() {
                let sampled = play.0.sample(s, slots, false, agent.clock(play.0.now));
                play.send(name, Input::SupervisorSample(Box::new(sampled)));
            }
        }
        assert_eq!(play.run(1_500, |p| !all_alive(p)), None);
    }
}

#[test]
fn idle_etcds_are_listened_to_and_not_polled() {
    let mut play = Play::three(&THREE);
    let polls = |p: &Play| THREE.map(|name| p.at(name).polls);
    listen(&mut play, &THREE);
    let before = polls(&play);
    listen(&mut play, &THREE);
    assert_eq!(polls(&play), before);
    // An older supervisor sends no samples: its etcd is polled instead, and no member counts as missing.
    listen(&mut play, &["east", "north"]);
    let [east, north, west] = polls(&play);
    assert!([east, north] == before[..2] && west > before[2] + 15, "{before:?} {:?}", polls(&play));
}

#[test]
fn idle_sites_never_seem_unreachable() {
    let mut play = Play::three(&THREE);
    play.wait(30);
    let reachable =
        |p: &Play| p.published("east").view.unwrap().sites.iter().all(|site| site.age_ms.unwrap() < 4_500);
    play.keeps(300, |p| reachable(p) && all_alive(p));
}

/// An observation without a spec, with the first number.
fn empty(name: &str) -> Input {
    Input::View {
        site: site(name),
        observation: Arc::new(SiteObservation::empty(site(name))),
        age_ms: 0,
        arrival: 1,
    }
}

#[test]
fn untrusted_peers_are_neither_accepted_nor_answered() {
    let mut play = Play::three(&FOUR);
    assert!(matches!(play.ask("east", "south", Question::Record), Reply::NotAMember));
    play.send("east", empty("south"));
    play.wait(3);
    assert!(play.published("east").view.unwrap().site(&site("south")).is_none());
    assert_eq!(play.log(Some("east"), "counts NotAMember").len(), 2);
}

#[test]
fn an_older_observation_that_comes_later_changes_nothing() {
    let mut play = Play::three(&THREE);
    play.send("east", empty("west"));
    assert!(play.status("east").sites.iter().all(|site| site.spec_digest.is_some()));
}

/// The notice that west was removed from the spec, with its member.
fn notice(play: &mut Play, from: &str) -> Input {
    let (removed, record) = (vec![play.node("west").id], play.record("west").unwrap());
    let notice =
        Retired { uid: record.uid.unwrap(), epoch: record.epoch, generation: Generation(99), removed };
    Input::Retired { site: site(from), notice: Box::new(notice) }
}

#[test]
fn an_outsider_cannot_retire_a_site() {
    let mut play = Play::three(&FOUR);
    let notice = notice(&mut play, "south");
    play.send("west", notice);
    play.keeps(5, |p| {
        p.record("west").is_some_and(|record| record.retired.is_none() && record.removed.is_empty())
    });
    assert!(play.settled(3));
}

#[test]
fn one_site_that_lies_ends_no_member_of_another() {
    let mut play = Play::three(&THREE);
    let (uid, epoch, member) = (play.status("east").uid.unwrap(), Epoch(1), play.node("west").id);
    let (seq, op, term) = (Seq(1_000), OpId(1), Term(1_000));
    let kind = IntentKind::Change(Remove { member, learner: false });
    let operation = Operation { kind: OperationKind::ReplaceLive, source: None, new: None };
    let intent = Arc::new(Intent {
        term,
        ..Intent::new((uid, epoch), (seq, op), kind, operation, vec![site("north")])
    });
    let reply = play.ask("west", "north", Question::Propose(Arc::clone(&intent)));
    assert!(matches!(reply, Reply::Ack(Err(reason)) if reason.code == Code::NotExecutor));
    let resolution =
        Resolution { uid, epoch, seq, op, state: IntentState::Applied, closed: Vec::new(), intent };
    assert!(matches!(
        play.ask("west", "north", Question::Resolve(Arc::new(resolution))),
        Reply::Resolved(Ok(false))
    ));
    let notice = notice(&mut play, "north");
    play.send("west", notice);

    // North claims to be leader and the only member.
    let view = play.published("north").view.unwrap();
    let mut observation = view.site(&site("north")).unwrap().observation.clone().unwrap();
    let (lie, own) = (Arc::make_mut(&mut observation), play.node("north").id);
    let list = MemberList::new(play.listed().into_iter().filter(|listed| listed.id == own).collect());
    lie.leader = Some(LeaderClaim { member: own, term, commit: Index(1_000_000), list, checks: Vec::new() });
    let record = Arc::make_mut(&mut lie.record);
    (record.removed, record.generation, record.effective) =
        (vec![member], Generation(99), Some(Digest([9; 32])));
    for arrival in 1_000_000..1_000_020 {
        let observation = Arc::clone(&observation);
        play.send("west", Input::View { site: site("north"), observation, age_ms: 0, arrival });
        play.wait(1);
    }
    assert_eq!((play.listed().len(), play.running("west"), play.at("west").volumes[0].archived), (3, 1, 0));
}
