use std::sync::Arc;

use serde_json::json;

use super::*;
use crate::condition::conditions;
use crate::controller::Names;
use crate::federation::observed::{Installed, Version};
use crate::membership::scenario::Story;
use crate::membership::step::Decision;

const SETTLED: &str = "wish east west north\nmember 1 east leader\nmember 2 west\nmember 3 north";
const OWN: Digest = Digest([1; 32]);
const EARLIER: Digest = Digest([2; 32]);

fn published(story: &str, decision: &Decision) -> Published {
    let story = Story::read(story);
    let (mut view, desired) = (story.view(), story.desired());
    view.members.iter_mut().for_each(|m| m.version = Some(Version { major: 3, minor: 6, patch: 16 }));
    let federation = serde_json::from_value(json!({"namespace": "etcd", "name": "main"})).unwrap();
    let mut published = Published::new(&Names { site: view.me.clone(), federation });
    published.status.conditions = conditions(&view, &desired, decision, None);
    (published.status.digest, published.status.reason) = (Some(OWN), decision.reason().cloned());
    published.own = Some((OWN, serde_json::from_value(json!({"clusters": [{"name": "east"}]})).unwrap()));
    Published { view: Some(Arc::new(view)), desired: Some(desired), ..published }
}

/// The conditions that are true, at once and after the grace period.
fn verdicts(published: &Published) -> [String; 2] {
    [0, FAULT_GRACE_MS].map(|ms| {
        let all = Convergence::of(published, OWN).conditions(ms).into_iter();
        all.filter(|c| c.status == ConditionStatus::True)
            .map(|c| format!("{:?}", c.kind))
            .collect::<Vec<_>>()
            .join(" ")
    })
}

#[test]
fn a_ready_etcd_has_not_always_reached_its_spec() {
    let settled = published(SETTLED, &Decision::Done);
    assert_eq!(verdicts(&settled), ["", ""]);
    assert_eq!(verdicts(&published(SETTLED, &Decision::Wait(Code::DefragmentationPending.into()))), ["", ""]);
    let moves = published(&SETTLED.replacen("north", "south", 1), &Decision::Wait(Code::Paused.into()));
    assert_eq!(verdicts(&moves), ["Reconciling"; 2]);
    let edits: [fn(&mut Published); 6] = [
        |p| p.status.digest = Some(EARLIER),
        |p| p.own.as_mut().unwrap().0 = EARLIER,
        |p| p.status.conditions.clear(),
        |p| p.status.maintenance = serde_json::from_value(json!({"due": [{"version": "3.7"}]})).unwrap(),
        |p| spec(p).hibernate = Some(true),
        |p| spec(p).etcd = serde_json::from_value(json!({"authentication": true})).unwrap(),
    ];
    for (number, edit) in edits.iter().enumerate() {
        let mut edited = settled.clone();
        edit(&mut edited);
        assert_eq!(verdicts(&edited), ["Reconciling"; 2], "edit {number}");
    }
}

fn spec(published: &mut Published) -> &mut Spec {
    Arc::make_mut(&mut published.own.as_mut().unwrap().1)
}

#[test]
fn a_refusal_stalls_at_once_and_a_fault_when_it_lasts() {
    let mut refused = published(SETTLED, &Decision::Refuse(Code::UpgradeSkipsMinor.into()));
    assert_eq!(verdicts(&refused), ["Stalled"; 2]);
    refused.status.digest = Some(EARLIER);
    assert_eq!(verdicts(&refused)[0], "Reconciling", "the spec was corrected here first");
    for fault in [
        Decision::Refuse(Code::RemovalWhileDegraded.into()),
        Decision::Wait(Code::QuorumLost.into()),
        Decision::Wait(Code::EtcdOtherVersion.into()),
    ] {
        assert_eq!(verdicts(&published(SETTLED, &fault)), ["Reconciling", "Stalled"]);
    }
}

#[test]
fn another_version_stalls_at_once_if_a_site_has_checked_the_program() {
    let mut refused = published(SETTLED, &Decision::Refuse(Code::EtcdOtherVersion.into()));
    let site = &mut Arc::make_mut(refused.view.as_mut().unwrap()).sites[0];
    let check = Installed { version: "3.7".into(), found: Err(Code::EtcdOtherVersion.into()), asks: false };
    Arc::make_mut(site.observation.as_mut().unwrap()).installed = Some(check.into());
    assert_eq!(verdicts(&refused), ["Stalled"; 2]);
}

#[test]
fn stopped_members_are_the_goal_only_if_the_spec_asks_for_that() {
    let [mut hibernated, mut retired] =
        [Code::Hibernated, Code::Retired].map(|code| published(SETTLED, &Decision::Refuse(code.into())));
    assert_eq!([&hibernated, &retired].map(verdicts), [["Reconciling"; 2]; 2]);
    spec(&mut hibernated).hibernate = Some(true);
    spec(&mut retired).clusters[0].name = "west".parse().unwrap();
    assert_eq!([&hibernated, &retired].map(verdicts), [[""; 2]; 2]);
}

#[test]
fn a_site_that_lacks_the_spec_is_a_problem_before_and_after_the_bootstrap() {
    let found = |code| problems(&Status { reason: Some(Reason::new(code)), ..Status::default() });
    for code in [Code::WaitingForClusters, Code::SpecMismatch, Code::SpecDrift] {
        assert_eq!(found(code), [code.name()]);
    }
    assert_eq!(found(Code::Paused), [""; 0]);
}
