//! Records that are lost, rolled back, or deleted while their agent runs.

use quorate_core::controller::Failure;
use quorate_core::reason::Reason;

use super::*;

/// The agent of west starts again, and finds this record.
fn restart_with(play: &mut Play, record: Option<Arc<Record>>) {
    play.set("west").store.record = record;
    play.0.truth.forgive(play.number("west"));
    play.restart("west");
}

/// Deletes record and marks; see [`SiteSetup::record_gone`](crate::setup::SiteSetup::record_gone).
fn delete_record(play: &mut Play, name: &str, then: Result<bool, Failure>) {
    play.0.truth.forgive(play.number(name));
    let site = play.set(name);
    (site.store.record, site.setup.record_gone) = (None, Some(then));
    site.volumes.iter_mut().for_each(|volume| volume.outside = None);
}

#[test]
fn a_lost_record_is_asked_back_and_never_invented() {
    let mut play = Play::three(&THREE);
    let facts = |p: &Play| p.record("west").map(|r| (r.uid, r.epoch, r.seq(), r.incarnations[0].id));
    let before = facts(&play);
    play.set("west").setup.agent_cut = true;
    restart_with(&mut play, None);
    play.keeps(60, |p| p.record("west").is_none());
    assert!(matches!(play.ask("west", "east", Question::Record), Reply::Record(summary) if summary.missing));
    play.set("west").setup.agent_cut = false;
    play.until(60, |p| p.record("west").is_some() && p.settled(3));
    assert_eq!(facts(&play), before);
}

/// A whole host was restored: only the other sites know how far its etcd was (rule I5).
#[test]
fn a_supervisor_that_asks_before_a_start_receives_what_the_others_have_seen() {
    let mut play = Play::three(&THREE);
    let old = play.at("west").store.record.clone();
    let written = old.as_ref().unwrap().incarnations[0].mark.index.0;
    play.wait(120);
    let mut answer = |alone: bool| {
        play.set("west").setup.agent_cut = alone;
        play.end("west", Process::Unknown);
        restart_with(&mut play, old.clone());
        play.returns("west");
        let known = play.log(Some("west"), "vouches").len();
        play.until(2, |p| p.log(Some("west"), "vouches").len() > known);
        let index = play.log(Some("west"), "vouches for index ")[known].parse::<u64>().unwrap();
        play.wait(5);
        index
    };
    assert!(answer(false) > written);
    assert_eq!(answer(true), written, "without other sites the answer comes in time from what is known here");
}

/// Its etcd is down for a moment, or its supervisor has not reported yet: neither is a loss.
#[test]
fn a_rebuilt_record_attests_no_loss_of_an_etcd_that_starts_again() {
    for process in [Process::Starting, Process::Exited, Process::Unknown] {
        let mut play = Play::three(&THREE);
        let incarnation = |p: &Play| p.record("west")?.incarnations.first().map(|i| (i.id, i.state));
        let before = incarnation(&play);
        play.end("west", process.clone());
        restart_with(&mut play, None);
        if process == Process::Unknown {
            play.keeps(30, |p| incarnation(p).is_none());
        } else {
            play.until(30, |p| incarnation(p).is_some());
        }
        play.returns("west");
        play.until(30, |p| p.settled(3) && incarnation(p) == before);
        assert_eq!(play.calls().len(), 4, "{process:?}: nothing had to be replaced");
    }
}

#[test]
fn a_site_that_forgot_everything_does_not_begin_again() {
    for member_is_alive in [true, false] {
        let mut play = Play::three(&THREE);
        if !member_is_alive {
            play.0.lose_volume(play.number("west"), 0);
        }
        // The agent finds neither a record nor a volume.
        let volumes = std::mem::take(&mut play.set("west").volumes);
        restart_with(&mut play, None);
        play.set("west").volumes = volumes;
        play.until(10, |p| !p.log(Some("west"), "RecordRecovered").is_empty());
        play.until(60, |p| p.settled(3) && p.running("west") == 1);
        assert_eq!((play.bootstrap_limit(), play.calls().contains(&"Remove")), (1, !member_is_alive));
    }
}

#[test]
fn an_old_copy_of_the_record_is_recognised() {
    let mut play = Play::of(&THREE);
    play.apply(&THREE, &over(&THREE));
    play.until(3, |p| p.bootstrap_limit() == 1);
    let old = play.at("west").store.record.clone();
    play.settle(3, 25);
    let newest = play.record("west").map(Record::seq);
    restart_with(&mut play, old);
    play.until(10, |p| !p.log(Some("west"), "RecordRecovered").is_empty());
    assert_eq!(play.record("west").map(Record::seq), newest);
    play.settle(3, 30);
    assert_eq!(play.bootstrap_limit(), 1);
}

#[test]
fn a_single_site_restores_its_record_without_anybody_to_ask() {
    let mut play = Play::of(&["east"]);
    play.apply(&["east"], &single());
    play.settle(1, 30);
    play.until(5, |p| !p.log(None, "MemberVotes").is_empty());
    let before = play.record("east").cloned();
    delete_record(&mut play, "east", Ok(false));
    play.send("east", Input::Reconcile);
    assert_eq!(play.record("east").cloned(), before);
    assert!(play.volume("east").outside.is_some() && play.published("east").missing.is_none());
    assert_eq!(play.log(None, "RecordRestored").len(), 1);
}

#[test]
fn a_record_that_another_replica_may_have_written_is_rebuilt_from_the_other_sites() {
    let mut play = Play::three(&THREE);
    delete_record(&mut play, "west", Ok(true));
    play.send("west", Input::Reconcile);
    assert_eq!(play.reason("west"), Some(Code::NoRecord));
    play.until(30, |p| p.record("west").is_some());
    assert_eq!(play.log(Some("west"), "RecordRecovered").len(), 1);
    // It counts again: the next step needs the acknowledgement of every agent.
    play.wipe("west");
    play.wait(3);
    play.settle(3, 60);
    assert_eq!(play.bootstrap_limit(), 1);
}

#[test]
fn what_is_cleared_up_after_the_end_comes_back_only_with_its_federation() {
    let mut play = Play::three(&THREE);
    play.delete(&THREE);
    play.until(30, |p| THREE.iter().all(|name| p.running(name) == 0));
    play.wait(5);
    delete_record(&mut play, "west", Ok(false));
    for _ in 0..30 {
        play.send("west", Input::Reconcile);
        play.wait(1);
    }
    assert!(play.record("west").is_none() && play.volume("west").outside.is_none());
    play.apply(&THREE, &over(&THREE));
    play.settle(3, 30);
    assert!(play.record("west").is_some() && play.bootstrap_limit() == 1);
}

#[test]
fn a_namespace_that_is_being_deleted_is_named_and_can_be_made_again() {
    let mut play = Play::three(&THREE);
    let problem = Reason::new(Code::NamespaceTerminating).detail("namespace etcd is being terminated");
    delete_record(&mut play, "west", Err(Failure { text: problem.to_string(), problem: Some(problem) }));
    play.delete(&["west"]);
    let named = |p: &Play| {
        let ready = p.condition("west", ConditionType::Ready);
        ready.reason == "NamespaceTerminating" && ready.message.contains("quorate.dev/orphan=true")
    };
    play.until(5, named);
    // An agent of another version must be able to read the observation.
    play.until(5, |p| {
        let west =
            p.published("east").view.unwrap().site(&site("west")).unwrap().observation.clone().unwrap();
        west.blocked.iter().map(|blocker| json!(blocker)["reason"]["code"].clone()).eq([json!("HostFault")])
    });

    // Deleted at every site, it ends here without a record, and the FederatedEtcd can be removed.
    play.delete(&["east", "north"]);
    play.until(30, |p| p.published("west").gone);

    // The namespace exists again; its volumes do not.
    play.0.lose_volume(play.number("west"), 0);
    delete_record(&mut play, "west", Ok(false));
    play.apply(&THREE, &over(&THREE));
    play.until(90, |p| p.settled(3) && p.running("west") == 1);
    assert!(play.record("west").is_some() && !named(&play) && play.bootstrap_limit() == 1);
}

#[test]
fn a_new_namespace_gets_no_record_before_it_has_the_object() {
    let mut play = Play::three(&THREE);
    let problem = Reason::new(Code::NamespaceTerminating).detail("namespace etcd is being terminated");
    delete_record(&mut play, "west", Err(Failure { text: problem.to_string(), problem: Some(problem) }));
    play.delete(&["west"]);
    play.wait(5);
    delete_record(&mut play, "west", Ok(true));
    play.keeps(30, |p| p.record("west").is_none());
    play.apply(&THREE, &over(&THREE));
    play.until(30, |p| p.record("west").is_some());
}

#[test]
fn deleted_with_its_only_namespace_a_federation_begins_again() {
    let mut play = Play::of(&["east"]);
    play.apply(&["east"], &single());
    play.settle(1, 30);
    let before = play.status("east").uid;
    play.delete(&["east"]);
    play.until(30, |p| p.published("east").gone);
    delete_record(&mut play, "east", Ok(false));
    // For the invariants the next etcd is the first one.
    play.set("east").volumes.clear();
    (play.0.clusters, play.0.truth) = (Vec::new(), crate::truth::Truth::new(1));
    play.apply(&["east"], &single());
    play.until(60, |p| p.settled(1) && p.status("east").uid != before);
}

#[test]
fn the_task_of_a_deleted_federation_does_not_wait_for_a_removed_site() {
    let (both, mut shared) = (["east", "west"], single());
    shared["clusters"] = json!([{"name": "east"}, {"name": "west", "members": 0}]);
    let mut play = Play::of(&both);
    play.apply(&both, &shared);
    play.settle(1, 30);
    play.apply(&both, &single());
    play.until(60, |p| p.reason("west") == Some(Code::Retired));
    play.delete(&both);
    play.until(30, |p| p.published("east").gone);
    play.wait(10);
    delete_record(&mut play, "east", Ok(false));
    play.until(60, |p| !p.log(Some("east"), "TaskEnded: ").is_empty());
}
