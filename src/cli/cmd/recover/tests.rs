use quorate_core::backup::{Copies, Earlier};
use quorate_core::condition::Status;
use quorate_core::federation::member::{IncarnationState, Process};
use quorate_core::federation::observed::{LocalMember, SiteObservation};
use quorate_core::federation::spec::{RestoreMode, RestoreSpec};
use quorate_core::id::{Epoch, IncarnationId, PeerUrl, Revision, SiteName, Uid};

use super::{Loss, Origin, candidates, describe, document};
use crate::cmd::status::tests::{fixture, stopped};

fn restore(confirm: &str) -> RestoreSpec {
    let lost_sites = Some(vec![SiteName::new("north").unwrap()]);
    RestoreSpec {
        mode: RestoreMode::Survivors,
        confirm: confirm.parse().unwrap(),
        lost_sites,
        revision: None,
        revision_epoch: None,
        earlier_users: None,
        min_revision: None,
    }
}

#[test]
fn the_lines_go_into_the_text_of_an_operator() {
    let first = restore("6f0c8d1e-0000-4000-8000-000000000001/2");
    let head = "# ours\napiVersion: quorate.dev/v1alpha1\nkind: FederatedEtcd\nmetadata: {name: main, namespace: etcd}\n";
    let spec = "    # three of them\n    clusters: [{name: east}, {name: north}, {name: west}]\n    version: \"3.6\"\n";
    let text = inserted(&format!("{head}spec:\n{spec}"), &first).unwrap();
    let lines = "    restore:\n      mode: Survivors\n      confirm: 6f0c8d1e-0000-4000-8000-000000000001/2\n      lostSites: [north]\n";
    assert_eq!(text, format!("{head}spec:\n{lines}{spec}"));
    // A second recovery replaces the lines of the first.
    let second = restore("6f0c8d1e-0000-4000-8000-000000000001/3");
    assert_eq!(inserted(&text, &second).unwrap(), text.replace("01/2", "01/3"));
    let windows = |text: &str| text.replace('\n', "\r\n");
    assert_eq!(inserted(&windows(&format!("{head}spec:\n{spec}")), &first).unwrap(), windows(&text));
    assert_eq!(inserted(&format!("{head}spec: {{clusters: [{{name: east}}]}}\n"), &first), None);
}

fn west(saved: Option<i64>) -> SiteObservation {
    let mut site = SiteObservation::empty(SiteName::new("west").unwrap());
    site.backup = saved.map(|last| Copies {
        epoch: Epoch(1),
        chain: Some("c".into()),
        full: Revision(1),
        last: Revision(last),
        at_s: 1_700_000_000,
        full_at_s: 1_700_000_000,
        verified: true,
        ..Copies::default()
    });
    site
}

fn running(revision: i64) -> quorate_core::federation::observed::Status {
    serde_json::from_value(serde_json::json!({
        "cluster": "c1", "member": "a1", "leader": null, "term": 3, "index": 9, "applied": 9, "revision": revision, "db_size": 1,
        "version": {"major": 3, "minor": 6, "patch": 0}, "learner": false, "alarm": false, "faulty": true, "list": null,
        "ready": false, "downgrading": false,
    }))
    .unwrap()
}

#[test]
fn it_reports_what_would_be_lost_and_takes_the_least() {
    let dead = stopped();
    let loss = Loss::of(&dead, &[&west(Some(4_711))], &[], None).unwrap();
    assert_eq!((loss.mode, loss.revisions(), loss.confirm.epoch), (RestoreMode::Snapshot, None, Epoch(2)));
    let text = describe(&loss, "etcd/main");
    assert!(text.contains("revision 4711, made 2023-11-14T22:13:20Z"), "{text}");
    let nothing = Loss::of(&dead, &[&west(None)], &[], None).unwrap_err();
    assert!(nothing.to_string().contains("no reachable site holds a backup"), "{nothing}");
    assert_eq!(Loss::of(&dead, &[], &[], Some(Origin::Nothing.into())).unwrap().mode, RestoreMode::Empty);

    let mut left = west(Some(4_711));
    left.members.push(LocalMember {
        slot: serde_json::from_value(serde_json::json!({"site": "west", "ordinal": 0, "zone": "a"})).unwrap(),
        incarnation: IncarnationId(3),
        state: IncarnationState::Voter,
        member: None,
        peer_url: PeerUrl("https://main-west-0.west:2380".into()),
        process: Process::Running,
        options: None,
        moves_to: None,
        restart: false,
        admitted: false,
        volume: None,
        status: None,
        certificates_good: true,
        health: None,
        stuck: false,
    });
    let silent = Loss::of(&dead, &[&left], &[], None).unwrap_err();
    assert!(
        silent.to_string().contains("west/a-0") && silent.to_string().contains("does not run"),
        "{silent}"
    );
    // The more recent data are used.
    for (revision, mode, lost) in
        [(4_712, RestoreMode::Survivors, None), (4_710, RestoreMode::Snapshot, None)]
    {
        left.members[0].status = Some(running(revision));
        let loss = Loss::of(&dead, &[&left], &[], None).unwrap();
        assert_eq!((loss.mode, loss.revisions()), (mode, lost));
    }
    let loss = Loss::of(&dead, &[&left], &[], Some(Origin::Survivors.into())).unwrap();
    let text = describe(&loss, "etcd/main").replace('\n', " ");
    assert!(text.contains("revision 4710 and everything after it in its log"), "{text}");

    let healthy = Loss::of(&fixture(|_| {}), &[&left], &[], None).unwrap_err();
    assert!(healthy.to_string().contains("has quorum"), "{healthy}");
}

#[test]
fn without_a_record_the_newest_backups_of_the_name_are_restored() {
    let found = |uid, epoch, saved_at, deleted_at| Earlier {
        uid: Uid(uid),
        epoch: Epoch(epoch),
        revision: Revision(40),
        saved_at,
        size: 1,
        place: "s3://backups".into(),
        deleted_at,
        unnamed: uid == 4,
    };
    let new = Status { uid: None, epoch: Epoch(0), ..stopped() };
    assert!(Loss::of(&new, &[], &[], None).unwrap_err().to_string().contains("no record"));
    let earlier = [found(1, 1, 10, None), found(2, 3, 20, None), found(3, 1, 30, Some(31))];
    let shared = [&earlier[..], &[found(4, 1, 40, None)]].concat();
    // An older agent may have written the backups of another federation into the same store.
    assert!(candidates(&new, &shared[3..], None).unwrap_err().to_string().contains("--uid"));
    assert_eq!(candidates(&new, &shared, Some(Uid(4))).unwrap(), shared[3..]);
    let loss = Loss::of(&new, &[], &candidates(&new, &shared, None).unwrap(), None).unwrap();
    assert_eq!((loss.mode, loss.confirm.uid.0, loss.confirm.epoch), (RestoreMode::Snapshot, 2, Epoch(4)));
}

fn inserted(text: &str, restore: &RestoreSpec) -> Option<String> {
    document::Edit { restore: Some(restore), ..document::Edit::default() }.applied_to(text)
}

#[test]
fn a_planned_promotion_replaces_the_primary_and_drops_a_finished_restore() {
    let head = "apiVersion: quorate.dev/v1alpha1\nkind: FederatedEtcd\nmetadata: {name: main}\nspec:\n";
    let rest = "  # Two sites.\n  clusters: [{name: east}, {name: west, role: Standby}]\n";
    let restore =
        "  restore: {mode: Snapshot, confirm: 00000000-0000-4000-8000-000000000001/2, lostSites: [east]}\n";
    let east = SiteName::new("east").unwrap();
    let east = Some(east);
    let edit = document::Edit { primary: Some(&east), ..document::Edit::default() };
    let text = edit.applied_to(&format!("{head}  primary: west\n{restore}{rest}"));
    assert_eq!(text.unwrap(), format!("{head}  primary: \"east\"\n{rest}"));
    let withdrawn = document::Edit { primary: Some(&None), ..document::Edit::default() };
    assert_eq!(
        withdrawn.applied_to(&format!("{head}  primary: west\n{restore}{rest}")).unwrap(),
        format!("{head}{rest}")
    );
}
