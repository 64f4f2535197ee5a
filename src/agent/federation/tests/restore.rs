//! Record and marks are deleted while agents run.

use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_core::condition::ConditionType;
use quorate_core::reason::{Code, Reason};

use super::world::{Sites, site};
use crate::federation::Message;
use crate::ports::Fault;

const THREE: [&str; 3] = ["east", "north", "west"];

fn events(sites: &Sites, name: &str) -> String {
    format!("{:?}", sites.get(name).handle.snapshot().events)
}

fn stored(sites: &Sites, name: &str) -> bool {
    sites.get(name).records.stored.lock().unwrap().0.is_some()
}

#[tokio::test(start_paused = true)]
async fn a_single_site_restores_its_record_without_anybody_to_ask() {
    let mut sites = Sites::none();
    sites.spare("east").await;
    sites.single("east", "").await;
    sites.until("a voter", 30, |s| s.net.cluster().voters() == 1).await;
    sites.until("rest", 30, |s| s.settled(1)).await;
    tokio::time::sleep(Duration::from_secs(20)).await;
    let east = sites.get("east");
    let (record, marks) =
        (east.records.stored.lock().unwrap().0.clone(), east.records.marks.lock().unwrap().clone());
    assert!(!marks.is_empty());
    east.records.delete(Ok(()));
    east.handle.tell(Message::Reconcile).await;
    let took = sites.until("the record", 10, |s| stored(s, "east")).await;
    assert!(took < 3_000, "{took}");
    assert_eq!(sites.get("east").records.stored.lock().unwrap().0, record);
    sites.until("the marks", 3, |s| *s.get("east").records.marks.lock().unwrap() == marks).await;
    assert!(events(&sites, "east").contains("RecordRestored"));
    assert_eq!(sites.get("east").handle.snapshot().missing, None);
}

#[tokio::test(start_paused = true)]
async fn a_record_that_another_replica_may_have_written_is_rebuilt_from_the_other_sites() {
    let sites = Sites::start(&THREE).await;
    sites.until("three voters", 30, |s| s.settled(3)).await;
    let west = sites.get("west");
    west.records.contested.store(true, Ordering::Relaxed);
    west.records.delete(Ok(()));
    west.handle.tell(Message::Reconcile).await;
    let lost = |s: &Sites| {
        let snapshot = s.get("west").handle.snapshot();
        snapshot.missing.is_some()
            && snapshot.status.reason.as_ref().is_some_and(|r| r.code == Code::NoRecord)
    };
    sites.until("a status that says so", 5, lost).await;
    sites.until("the record", 30, |s| stored(s, "west")).await;
    assert!(events(&sites, "west").contains("RecordRecovered"));
    // It counts again: the next step needs the acknowledgement of every agent.
    sites.get("west").runtime.wipe();
    tokio::time::sleep(Duration::from_secs(1)).await;
    sites.until("three voters again", 60, |s| s.settled(3)).await;
    assert_eq!(sites.net.cluster().births, 1);
}

#[tokio::test(start_paused = true)]
async fn what_is_cleared_up_after_the_end_comes_back_only_with_its_federation() {
    let sites = Sites::start(&THREE).await;
    sites.until("three voters", 30, |s| s.settled(3)).await;
    for name in THREE {
        sites.get(name).handle.tell(Message::Deleted).await;
    }
    let rests = |s: &Sites| THREE.iter().all(|name| s.get(name).runtime.running() == 0);
    sites.until("rest", 30, rests).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    sites.get("west").records.delete(Ok(()));
    for _ in 0..30 {
        sites.get("west").handle.tell(Message::Reconcile).await;
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    assert!(!stored(&sites, "west") && sites.get("west").records.marks.lock().unwrap().is_empty());
    sites.apply(&THREE, &THREE).await;
    sites.until("three voters again", 30, |s| s.settled(3)).await;
    assert!(stored(&sites, "west"));
    assert_eq!(sites.net.cluster().births, 1);
}

#[tokio::test(start_paused = true)]
async fn a_namespace_that_is_being_deleted_is_named_and_can_be_made_again() {
    let sites = Sites::start(&THREE).await;
    sites.until("three voters", 30, |s| s.settled(3)).await;
    let ends = || {
        let reason = Reason::new(Code::NamespaceTerminating).place("namespace etcd is being terminated");
        Err(Fault::host(reason))
    };
    sites.get("west").records.delete(ends());
    sites.get("west").handle.tell(Message::Deleted).await;
    let named = |s: &Sites| {
        let status = s.get("west").handle.snapshot().status.clone();
        let ready = status.conditions.into_iter().find(|c| c.kind == ConditionType::Ready).unwrap();
        ready.reason == "NamespaceTerminating" && ready.message.contains("quorate.dev/orphan=true")
    };
    sites.until("a status with the way out", 5, named).await;
    // An agent of another version must be able to read the observation.
    let seen = || {
        let view = sites.get("east").handle.snapshot().view.clone().unwrap();
        let west = view.sites.iter().find(|s| s.name == site("west")).unwrap().observation.clone().unwrap();
        west.hindered.iter().map(|h| h.reason.code).collect::<Vec<_>>()
    };
    sites.until("word of it", 5, |_| seen() == [Code::HostFault]).await;

    // Deleted at every site, it ends here without a record, and the FederatedEtcd can be removed.
    for name in ["east", "north"] {
        sites.get(name).handle.tell(Message::Deleted).await;
    }
    sites.until("the end", 30, |s| s.get("west").handle.snapshot().gone).await;

    // The namespace exists again; its volumes do not.
    sites.get("west").runtime.clear();
    sites.get("west").records.delete(Ok(()));
    sites.apply(&THREE, &THREE).await;
    sites.until("three voters again", 90, |s| s.settled(3)).await;
    assert!(stored(&sites, "west") && !named(&sites));
    assert_eq!(sites.net.cluster().births, 1);
}

#[tokio::test(start_paused = true)]
async fn deleted_with_its_only_namespace_a_federation_begins_anew() {
    let mut sites = Sites::none();
    sites.spare("east").await;
    sites.single("east", "").await;
    sites.until("a voter", 30, |s| s.settled(1)).await;
    let uid = |s: &Sites| s.get("east").handle.snapshot().status.uid;
    let before = uid(&sites);
    sites.get("east").handle.tell(Message::Deleted).await;
    sites.until("the end", 30, |s| s.get("east").handle.snapshot().gone).await;
    sites.get("east").records.delete(Ok(()));
    sites.get("east").runtime.clear();
    sites.net.cluster().members.clear();
    sites.single("east", "").await;
    sites.until("a new voter", 60, |s| uid(s) != before && s.settled(1)).await;
    assert_eq!(sites.net.cluster().births, 2);
}
