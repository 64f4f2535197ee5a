use std::collections::BTreeMap;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{Namespace, Secret};
use kube::ResourceExt as _;
use kube::api::DynamicObject;
use quorate_api::crd::{self, FederatedEtcd};
use quorate_core::condition::MemberStatus;
use quorate_core::id::{MemberId, SiteName};
use quorate_core::reason::{Code, Reason};
use quorate_snapshot::catalogue::Listed;
use serde_json::{Value, json};

use crate::adoption::{self, Act, DruidStatefulSet, Next};
use crate::api::{MANAGER, OPERATION, REFUSED};
use crate::bucket::Bucket;
use crate::origin::NewestBackup;
use crate::phase::Phase;
use crate::refusal::Refusal;
use crate::translate::translate;
use crate::{migration, network, report};

const NOW: &str = "2026-01-01T00:00:00Z";

fn site() -> SiteName {
    SiteName::new("east").unwrap()
}

fn object(value: Value) -> DynamicObject {
    serde_json::from_value(value).unwrap()
}

fn store(provider: &str) -> Value {
    json!({"provider": provider, "container": "seed", "prefix": "shoot--1/etcd-main", "secretRef": {"name": "etcd-backup"}})
}

fn etcd(replicas: u64) -> DynamicObject {
    let tls = json!({
        "tlsCASecretRef": {"name": "ca-1", "dataKey": "bundle.crt"}, "serverTLSSecretRef": {"name": "server-1"},
    });
    object(json!({
        "apiVersion": "druid.gardener.cloud/v1alpha1", "kind": "Etcd",
        "metadata": {"name": "etcd-main", "namespace": "shoot", "uid": "1", "generation": 4},
        "spec": {
            "replicas": replicas, "storageCapacity": "25Gi", "priorityClassName": "",
            "etcd": {"quota": "8Gi", "clientUrlTls": tls, "defragmentationSchedule": "7 3 * * *"},
            "backup": {"tls": tls, "port": 8080, "deltaSnapshotPeriod": "5m0s", "store": store("aws")},
        },
    }))
}

fn translated(etcd: &DynamicObject, before: Option<&DynamicObject>) -> Option<DynamicObject> {
    translate(etcd, &Namespace::default(), before, &site()).unwrap().map(|(federation, _)| object(federation))
}

/// The `FederatedEtcd` of an `Etcd`, with all work done.
fn running(etcd: &DynamicObject) -> DynamicObject {
    let mut federation = translated(etcd, None).unwrap();
    let (key, spec) = crd::from_cr(&federation.clone().try_parse::<FederatedEtcd>().unwrap()).unwrap();
    let good = |kind| json!({"type": kind, "status": "True", "reason": "Good", "message": ""});
    let replicas = &etcd.data["spec"]["replicas"];
    let mut status = json!(crd::FederatedEtcdStatus::default());
    status["digest"] = json!(spec.digest(&key));
    status["conditions"] =
        json!(["Quorate", "AllMembersReady", "AllMembersUpdated", "BackupReady"].map(good));
    status["arithmetic"]["voters"] = replicas.clone();
    status["arithmetic"]["alive"] = replicas.clone();
    let tls = &federation.data["spec"]["kubernetes"]["clientService"]["tls"];
    status["clientTls"] = json!({"observed": tls, "reason": "Ready"});
    federation.data["status"] = status;
    federation
}

fn status(etcd: &DynamicObject, federation: &DynamicObject) -> Value {
    report::of_etcd(etcd, Some(federation), &[], None, &site(), NOW)
}

fn condition<'a>(status: &'a Value, kind: &str) -> Option<&'a str> {
    status["conditions"].as_array()?.iter().find(|found| found["type"] == kind)?["status"].as_str()
}

#[test]
fn no_replicas_are_a_hibernation_with_the_same_members() {
    assert!(translated(&etcd(0), None).is_none());
    let three = translated(&etcd(3), None).unwrap();
    let mut asleep = translated(&etcd(0), Some(&three)).unwrap();
    assert_eq!(asleep.data["spec"].as_object_mut().unwrap().remove("hibernate"), Some(json!(true)));
    assert_eq!(asleep.data, three.data);
}

#[test]
fn only_a_single_voter_waits_for_the_schedule_of_defragmentation() {
    let spec = |replicas| translated(&etcd(replicas), None).unwrap().data["spec"].take();
    assert_eq!(spec(1)["maintenance"]["windows"][0]["start"], "7 3 * * *");
    assert_eq!(spec(3)["maintenance"], Value::Null);
    assert_eq!(spec(3)["etcd"]["quotaBytes"], 8_u64 << 30);
    assert_eq!(spec(3)["backup"]["changesIntervalSeconds"], 300);
}

#[test]
fn a_quota_is_read_as_kubernetes_writes_it() {
    for (quota, bytes) in
        [("1.1Gi", 1_181_116_006), ("1181116006400m", 1_181_116_006), ("2e9", 2_000_000_000)]
    {
        let mut etcd = etcd(1);
        etcd.data["spec"]["etcd"]["quota"] = json!(quota);
        assert_eq!(translated(&etcd, None).unwrap().data["spec"]["etcd"]["quotaBytes"], bytes, "{quota}");
    }
}

#[test]
fn every_field_that_would_be_ignored_is_named() {
    let mut wrong = etcd(1);
    wrong.data["spec"]["etcd"]["bootstrapWithExistingCluster"] = json!({});
    wrong.data["spec"]["ofALaterVersion"] = json!(1);
    wrong.data["spec"]["backup"]["port"] = json!(8081);
    wrong.data["spec"]["backup"]["store"] = store("openstack");
    let refusals = translate(&wrong, &Namespace::default(), None, &site()).unwrap_err();
    let status = report::of_etcd(&wrong, None, &refusals, None, &site(), NOW);
    for named in
        ["spec.etcd.bootstrapWithExistingCluster", "spec.ofALaterVersion", "spec.backup.port", "openstack"]
    {
        assert!(status["lastErrors"].to_string().contains(named), "{status}");
    }
    assert_eq!(status["observedGeneration"], Value::Null);
    assert_eq!(translate(&etcd(2), &Namespace::default(), None, &site()).unwrap_err()[0].code, "ERR_INVALID");
}

#[test]
fn an_empty_storage_class_is_the_default_one() {
    for (given, class) in [("", Value::Null), ("fast", json!("fast"))] {
        let mut etcd = etcd(1);
        etcd.data["spec"]["storageClass"] = json!(given);
        assert_eq!(translated(&etcd, None).unwrap().data["spec"]["kubernetes"]["storage"]["class"], class);
    }
}

fn variables_of(store: &Value, files: &[(&str, &str)]) -> Result<BTreeMap<String, String>, String> {
    let files = files.iter().map(|(key, text)| ((*key).to_owned(), ByteString(text.as_bytes().to_vec())));
    let (bucket, data) = (Bucket::of(store, "store").unwrap(), Some(files.collect()));
    assert!(bucket.url.ends_with("://seed/shoot--1/quorate-main"), "{}", bucket.url);
    bucket.variables(&Secret { data, ..Secret::default() }).map_err(|refusal| refusal.description)
}

#[test]
fn the_domain_of_azure_is_its_endpoint() {
    for domain in ["blob.core.windows.net", "blob.core.chinacloudapi.cn"] {
        let files = [("storageAccount", "seed"), ("storageKey", "a2V5"), ("domain", domain)];
        assert_eq!(
            variables_of(&store("azure"), &files).unwrap()["AZURE_STORAGE_ENDPOINT"],
            format!("https://seed.{domain}")
        );
    }
}

#[test]
fn partitions_and_regional_buckets_have_their_own_endpoints() {
    for (provider, region, given, endpoint) in [
        ("aws", "eu-west-1", "", None),
        ("aws", "cn-north-1", "", Some("https://s3.cn-north-1.amazonaws.com.cn")),
        ("aws", "eusc-de-east-1", "", Some("https://s3.eusc-de-east-1.amazonaws.eu")),
        ("aws", "cn-north-1", "https://s3.test", Some("https://s3.test")),
        ("stackit", "eu01", "https://s3.test", Some("https://s3.test")),
    ] {
        let files = [("accessKeyID", "a"), ("secretAccessKey", "b"), ("region", region), ("endpoint", given)];
        assert_eq!(
            variables_of(&store(provider), &files).unwrap().remove("AWS_ENDPOINT").as_deref(),
            endpoint
        );
    }
    let mut regional = store("gcp");
    regional["endpointOverride"] = json!("https://storage.test/storage/v1/");
    let variables = variables_of(&regional, &[("serviceaccount.json", "{}")]).unwrap();
    assert_eq!(variables["GOOGLE_BASE_URL"], "https://storage.test");
}

#[test]
fn workload_identity_needs_its_token() {
    let aws = [("token", "jwt"), ("roleARN", "arn"), ("region", "cn-north-1")];
    let gcp = [("token", "jwt"), ("serviceaccount.json", r#"{"type": "external_account"}"#)];
    for (provider, files, variable) in
        [("aws", &aws[..], "AWS_WEB_IDENTITY_TOKEN"), ("gcp", &gcp, "GOOGLE_SUBJECT_TOKEN")]
    {
        assert_eq!(variables_of(&store(provider), files).unwrap()[variable], "jwt");
        assert!(variables_of(&store(provider), &files[1..]).unwrap_err().ends_with("has no token"));
    }
    assert_eq!(
        variables_of(&store("aws"), &aws).unwrap()["AWS_ENDPOINT_URL_STS"],
        "https://sts.cn-north-1.amazonaws.com.cn"
    );
}

#[test]
fn only_a_new_etcd_gets_fewer_local_copies() {
    let mut events = etcd(1);
    events.data["spec"]["backup"].as_object_mut().unwrap().remove("store");
    let copies =
        |etcd, before| translated(etcd, before).unwrap().data["spec"]["backup"]["localCopies"].clone();
    let (main, without, released) =
        (etcd(1), translated(&events, None), object(json!({"spec": {"members": 1}})));
    assert_eq!(
        [copies(&main, None), copies(&events, None), copies(&main, without.as_ref())],
        ["Newest", "None", "Newest"]
    );
    assert!(copies(&events, Some(&released)).is_null());
}

#[test]
fn the_secrets_of_providers_become_variables() {
    let variables = |provider, files: &[(&str, &str)]| variables_of(&store(provider), files);
    let s3 = [("accessKeyID", "a\n"), ("secretAccessKey", "b"), ("region", "c"), ("sseCustomerKey", "d")];
    assert_eq!(variables("aws", &s3[..3]).unwrap()["AWS_ACCESS_KEY_ID"], "a");
    assert_eq!(variables("aws", &s3[..2]).unwrap_err(), "Secret etcd-backup has no region");
    assert!(variables("aws", &s3).unwrap_err().starts_with("sseCustomerKey"));
    assert_eq!(
        variables("gcp", &[("serviceaccount.json", "{}")]).unwrap()["GOOGLE_SERVICE_ACCOUNT_KEY"],
        "{}"
    );
    assert_eq!(variables("azure", &[("storageAccount", "a"), ("storageKey", "b")]).unwrap().len(), 2);
}

#[test]
fn the_status_of_an_earlier_spec_never_ends_the_wait_of_gardenlet() {
    let (one, old) = (etcd(1), running(&etcd(1)));
    let good = status(&one, &old);
    assert_eq!((condition(&good, "AllMembersUpdated"), &good["ready"]), (Some("True"), &json!(true)));
    let mut rotated = one.clone();
    for (section, field) in [("etcd", "clientUrlTls"), ("backup", "tls")] {
        rotated.data["spec"][section][field]["tlsCASecretRef"]["name"] = json!("ca-2");
    }
    for next in [etcd(3), rotated] {
        let mut lagging = translated(&next, Some(&old)).unwrap();
        lagging.data["status"] = old.data["status"].clone();
        assert_eq!(condition(&status(&next, &lagging), "AllMembersUpdated"), Some("False"));
        assert_eq!(condition(&status(&next, &running(&next)), "AllMembersUpdated"), Some("True"));
    }
}

#[test]
fn only_the_wait_for_the_first_backup_is_no_failure() {
    let (mut etcd, mut federation) = (etcd(1), running(&etcd(1)));
    let good = status(&etcd, &federation);
    let mut reported = |etcd: &DynamicObject, reason| {
        federation.data["status"]["conditions"][3] =
            json!({"type": "BackupReady", "status": "False", "reason": reason, "message": ""});
        condition(&status(etcd, &federation), "BackupReady").map(str::to_owned)
    };
    assert_eq!(reported(&etcd, "NoBackup"), None);
    assert_eq!(reported(&etcd, "BackupTooOld").as_deref(), Some("False"));
    etcd.data["status"] = good;
    assert_eq!(reported(&etcd, "NoBackup").as_deref(), Some("False"));
}

#[test]
fn a_pass_without_news_changes_nothing_and_another_writer_is_named() {
    let (mut etcd, federation) = (etcd(3), running(&etcd(3)));
    let refusals = [Refusal::new("ERR_STORE", "no answer")];
    let pass =
        |etcd: &DynamicObject, now| report::of_etcd(etcd, Some(&federation), &refusals, None, &site(), now);
    etcd.data["status"] = pass(&etcd, NOW);
    assert_eq!(pass(&etcd, "2027-01-01T00:00:00Z"), etcd.data["status"]);
    let entries =
        json!([{"manager": MANAGER, "subresource": "status"}, {"manager": "druid", "subresource": "status"}]);
    etcd.metadata.managed_fields = serde_json::from_value(entries).unwrap();
    assert!(pass(&etcd, NOW)["conditions"].to_string().contains("druid writes this status too"));
}

/// Backups whose files are a key, a last revision and a time, beside a mark for revision 9.
fn found(files: &[(&str, u64, i64)]) -> NewestBackup {
    let file = |&(key, last, created): &(&str, u64, i64)| Listed {
        key: key.to_owned(),
        full: key.starts_with("Full"),
        epoch: 1,
        first: 0,
        last,
        created,
        size: 1,
        ..Listed::default()
    };
    let files: Vec<_> = files.iter().map(file).collect();
    NewestBackup::of("s3://seed", "uid", &files, &["q1/uid/final/9".to_owned()]).unwrap()
}

#[test]
fn only_an_unused_final_snapshot_is_restored_without_a_confirmation() {
    for last in [found(&[("Incr", 9, 1), ("Full", 9, 2)]), found(&[("Full.gz.final", 7, 1)])] {
        assert_eq!(last.permit(false, None), Ok(()));
        assert!(last.permit(true, None).unwrap_err().description.contains("another etcd has started"));
    }
    for other in [
        found(&[("Full", 10, 1)]),
        found(&[("Full", 9, 1), ("Incr", 10, 2)]),
        found(&[("Full.gz.final", 7, 1), ("Incr", 10, 2)]),
    ] {
        assert!(other.permit(false, Some("9")).unwrap_err().description.ends_with("restore-revision=10"));
        assert_eq!(other.permit(true, Some("10")), Ok(()));
    }
}

#[test]
fn a_final_snapshot_of_an_earlier_etcd_or_of_another_history_is_not_the_end() {
    let newest =
        |all: &[NewestBackup]| NewestBackup::newest(all).map(|found| (found.backup.revision, found.is_final));
    let marked = found(&[("Full", 9, 5)]);
    assert_eq!(newest(&[marked.clone(), found(&[("Full", 4, 1)])]), Some((9, true)));
    assert_eq!(newest(&[marked.clone(), found(&[("Full", 12, 6)])]), Some((12, false)));
    assert_eq!(newest(&[marked.clone(), found(&[("Full", 12, 1)])]), Some((9, false)));
    assert_eq!(newest(&[marked, found(&[("Full", 2, 6)])]), Some((2, false)));
}

fn annotated(pairs: &[(&str, &str)]) -> Namespace {
    let annotations: BTreeMap<_, _> = pairs.iter().copied().collect();
    serde_json::from_value(json!({"metadata": {"annotations": annotations}})).unwrap()
}

/// Makes the spec effective, and reports members with the ids 1, 2, ...: an ordinal of etcd-druid, or a site.
fn with_members(mut federation: DynamicObject, members: &[&str]) -> DynamicObject {
    let (key, spec) = crd::from_cr(&federation.clone().try_parse::<FederatedEtcd>().unwrap()).unwrap();
    let member = |(at, id): (&&str, u64)| {
        let host = if at.len() == 1 { format!("{at}.etcd-main-peer") } else { format!("{at}-{id}") };
        MemberStatus {
            id: MemberId(id).to_string(),
            site: (*at).to_owned(),
            role: "voter".to_owned(),
            state: "alive".to_owned(),
            peer_url: format!("https://etcd-main-{host}.shoot.svc:2380"),
            ..MemberStatus::default()
        }
    };
    let status = &mut federation.data["status"];
    status["members"] = json!(members.iter().zip(1..).map(member).collect::<Vec<_>>());
    (status["digest"], status["clusterId"], status["leader"]) =
        (json!(spec.digest(&key)), json!("c"), json!("1"));
    federation
}

/// An adoption whose planner waits for the stop of one member.
fn adopting(mode: &str, members: &[&str], named: u64) -> DynamicObject {
    let mut federation = running(&etcd(3));
    federation.data["spec"]["adopt"] = json!({
        "cluster": "east", "clusterId": "c", "endpoints": ["https://old:2379"], "peerCA": "-----BEGIN CERTIFICATE-----",
        "mode": mode,
    });
    federation.data["status"]["reason"] = json!(Reason::new(Code::AdoptMemberRuns).member(MemberId(named)));
    with_members(federation, members)
}

fn step(phase: Phase, (replicas, pods): (i32, i32), federation: &DynamicObject) -> Next {
    let pods = (0..pods).map(|ordinal| format!("etcd-main-{ordinal}")).collect();
    let old = DruidStatefulSet { replicas, ready: replicas, replaced: replicas < 3, pods };
    adoption::next(phase, &old, &federation.clone().try_parse().unwrap())
}

const SIX: [&str; 6] = ["0", "1", "2", "east", "east", "east"];

#[test]
fn an_old_pod_is_stopped_only_when_nothing_else_is_missing() {
    let ready = adopting("ReplaceStopped", &SIX, 3);
    assert_eq!(step(Phase::Complete, (3, 3), &ready).act, Act::Stop(2));
    assert_eq!(step(Phase::Abort, (3, 3), &ready).act, Act::Wait);
    assert_eq!(
        step(Phase::Complete, (2, 3), &ready).act,
        Act::Wait,
        "the status is from before the last stop"
    );
    for (path, value) in [
        ("/status/members/4/state", json!("unknown")),
        ("/status/members/2/role", json!("learner")),
        ("/status/reason/code", json!(Code::TooSoon)),
        ("/status/reason/member", json!(MemberId(2))),
        ("/status/conditions/0/status", json!("False")),
        ("/status/conditions/3/status", json!("False")),
        ("/spec/members", json!(5)),
    ] {
        let mut other = ready.clone();
        *other.data.pointer_mut(path).unwrap() = value;
        assert_eq!(step(Phase::Complete, (3, 3), &other).act, Act::Wait, "{path}");
    }
}

#[test]
fn an_old_member_is_lost_only_if_its_pod_is_gone_and_is_not_created_again() {
    let lost = |set| step(Phase::Complete, set, &adopting("ReplaceStopped", &SIX, 3)).lost;
    assert_eq!([lost((3, 2)), lost((2, 3))], [[""; 0]; 2]);
    assert_eq!([lost((2, 2)), lost((2, 0))], [[MemberId(3).to_string()], [MemberId(3).to_string()]]);
}

#[test]
fn an_adoption_ends_either_way_only_without_the_other_members() {
    let act =
        |phase, replicas, mode, members| step(phase, (replicas, replicas), &adopting(mode, members, 9)).act;
    assert_eq!(act(Phase::Abort, 3, "Return", &SIX[..3]), Act::Leave);
    assert_eq!(act(Phase::Abort, 3, "Return", &[]), Act::Leave, "it has never begun");
    assert_eq!(act(Phase::Abort, 3, "Return", &SIX[..4]), Act::Wait);
    assert_eq!(act(Phase::Abort, 3, "Extend", &SIX[..3]), Act::Wait, "a learner may be added at any moment");
    assert_eq!(act(Phase::Abort, 0, "ReplaceStopped", &SIX[3..]), Act::End, "it is too late to abort");
    assert_eq!(act(Phase::Complete, 0, "ReplaceStopped", &["0", "east", "east", "east"]), Act::Wait);
}

/// The spec for a move from east to west; none if there is no move at that site.
fn moved(phase: &str, at: &str, before: Option<&DynamicObject>) -> Result<Option<Value>, String> {
    let namespace = annotated(&[
        ("quorate.dev/move", phase),
        ("quorate.dev/move-from", "east"),
        ("quorate.dev/move-to", "west"),
    ]);
    let (mut etcd, site) = (etcd(3), SiteName::new(at).unwrap());
    etcd.data["spec"]["backup"]["store"]["container"] = json!(at);
    let mut spec = translate(&etcd, &namespace, before, &site).unwrap().unwrap().0["spec"].take();
    let moves =
        migration::moving(&mut spec, &namespace, before, &site).map_err(|refusal| refusal.description)?;
    Ok(moves.then_some(spec))
}

#[test]
fn both_seeds_hold_the_same_spec_until_all_members_are_at_one() {
    let holding = |spec: &Value, members: &[&str]| {
        let mut federation = running(&etcd(3));
        federation.data["spec"] = spec.clone();
        with_members(federation, members)
    };
    let source = with_members(running(&etcd(3)), &["east"; 3]);
    let join = moved("Join", "east", Some(&source)).unwrap().unwrap();
    assert_eq!(moved("Join", "west", None), Ok(Some(join.clone())));
    let five = ["east", "east", "east", "west", "west"];
    for (phase, end, other) in [("Complete", "west", "east"), ("Abort", "east", "west")] {
        let spec = moved(phase, other, Some(&holding(&join, &five))).unwrap().unwrap();
        assert_eq!(spec["clusters"], json!([{"name": end}]));
        for before in [holding(&join, &five), holding(&spec, &five)] {
            assert_eq!(moved(phase, end, Some(&before)), Ok(Some(spec.clone())));
        }
        assert_eq!(moved(phase, end, Some(&holding(&spec, &[end; 3]))), Ok(None));
    }
}

#[test]
fn a_move_never_bootstraps_an_etcd() {
    assert!(moved("Complete", "west", None).unwrap_err().contains("has not joined"));
    assert!(moved("Complete", "west", Some(&running(&etcd(3)))).unwrap_err().contains("has not joined"));
    assert!(moved("Join", "east", None).unwrap_err().contains("no etcd runs here"));
    assert!(moved("Join", "north", None).unwrap_err().contains("one of them north"));
    assert!(moved("Finish", "west", None).unwrap_err().contains("not Join, Complete or Abort"));
}

#[test]
fn only_a_seed_that_was_removed_reports_that_its_etcd_has_moved_away() {
    let mut federation = running(&etcd(3));
    assert_eq!(condition(&status(&etcd(3), &federation), "MovedAway"), None);
    federation.data["status"]["reason"] = json!(Reason::new(Code::Retired));
    assert_eq!(condition(&status(&etcd(3), &federation), "MovedAway"), Some("True"));
}

#[test]
fn a_refused_move_permits_the_deletion_only_where_no_member_has_run() {
    let moved_away = |federation: Option<&DynamicObject>| {
        let refusals = [Refusal::new(REFUSED, "")];
        condition(&report::of_etcd(&etcd(3), federation, &refusals, None, &site(), NOW), "MovedAway")
            .is_some()
    };
    let mut federation = running(&etcd(3));
    federation.data["status"]["clusterId"] = json!("78601b952368f36d");
    assert!(moved_away(None));
    assert!(!moved_away(Some(&federation)));
}

#[test]
fn a_policy_opens_a_closed_namespace_and_to_other_seeds_only_during_a_move() {
    let mut etcd = etcd(3);
    etcd.data["spec"]["labels"] = json!({"app": "etcd-statefulset", "role": "main"});
    let from_anywhere = |mut namespace: Namespace| {
        assert_eq!(network::policy(&etcd, &namespace, "agents"), None);
        namespace.labels_mut().insert("gardener.cloud/role".to_owned(), "shoot".to_owned());
        let rules = network::policy(&etcd, &namespace, "agents").unwrap()["spec"]["ingress"].take();
        rules.as_array().unwrap().iter().any(|rule| rule["from"].is_null())
    };
    assert!(!from_anywhere(Namespace::default()));
    assert!(from_anywhere(annotated(&[("quorate.dev/move", "Join")])));
}

#[test]
fn an_operation_that_etcd_druid_has_given_up_is_no_obstacle_to_an_adoption() {
    let obstacle = |state: &str, asked: bool| {
        let mut etcd = etcd(3);
        etcd.data["spec"]["etcd"]["peerUrlTls"] = json!({});
        etcd.data["status"] =
            json!({"observedGeneration": etcd.metadata.generation, "lastOperation": {"state": state}});
        etcd.metadata.annotations = asked.then(|| [(OPERATION.to_owned(), "reconcile".to_owned())].into());
        adoption::obstacle(&etcd, &DruidStatefulSet { replicas: 3, ready: 3, ..DruidStatefulSet::default() })
    };
    assert_eq!([obstacle("Succeeded", false), obstacle("Requeue", false)], [None, None]);
    assert!(obstacle("Requeue", true).is_some() && obstacle("Processing", false).is_some());
}
