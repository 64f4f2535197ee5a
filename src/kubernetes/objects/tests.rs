//! Snapshots of the applied objects, so that every change of them shows up as a diff.

use k8s_openapi::ByteString;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use quorate_api::config::{ExposureMode, Kubernetes, SiteConfig, TrafficPolicy, parse};
use quorate_core::federation::layout::default_zone;
use quorate_core::federation::observed::MemberEndpoint;
use quorate_core::id::{FederationKey, ObjectName, SiteName, Slot, ZoneName};
use serde::Serialize;

use super::*;

fn federation() -> FederationKey {
    FederationKey { namespace: ObjectName::new("etcd").unwrap(), name: ObjectName::new("main").unwrap() }
}

fn slot(site: &str, ordinal: u32, zone: Option<&str>) -> Slot {
    let zone = zone.map_or_else(default_zone, |zone| ZoneName::new(zone).unwrap());
    Slot { site: SiteName::new(site).unwrap(), ordinal, zone }
}

fn section() -> Kubernetes {
    let text = "
site: east
trustDomain: t.test
mesh: 6f0c8d1e-0000-4000-8000-000000000001
address: 10.0.0.1
kubernetes:
  namespace: quorate-system
  image: example.com/quorate:1
  etcdImages: {\"3.6\": example.com/etcd:3.6}
  storage: {class: fast}
  backupEndpoints: true
  resources: {requests: {cpu: 100m, memory: 256Mi}, limits: {memory: 1Gi}}
";
    let config: SiteConfig = parse(text).unwrap();
    config.kubernetes.unwrap()
}

fn slices_overlap(one: &EndpointSlice, other: &EndpointSlice) -> bool {
    backends(one).iter().any(|backend| backends(other).contains(backend))
}

fn text(object: &impl Serialize) -> String {
    serde_json::to_string_pretty(object).unwrap()
}

#[test]
fn a_member_has_a_set_a_service_and_a_secret() {
    let (federation, section) = (federation(), section());
    let slot = slot("east", 1, Some("east-b"));
    insta::assert_snapshot!("set", text(&member_set(&federation, &section, &slot, "example.com/etcd:3.6")));
    insta::assert_snapshot!("service", text(&member_service(&federation, &slot)));
    insta::assert_snapshot!("clients", text(&clients(&federation, &section)));
    assert_eq!(
        clients(&federation, &Kubernetes { backup_endpoints: false, ..section.clone() })
            .spec
            .unwrap()
            .ports
            .unwrap()
            .len(),
        1,
        "backups are asked for only where that is offered"
    );
    insta::assert_snapshot!("budget", text(&member_budget(&federation, &slot, false)));
    let spared = member_budget(&federation, &slot, true).spec.unwrap();
    assert_eq!(spared.min_available, Some(IntOrString::Int(0)));
    assert_eq!(spared.unhealthy_pod_eviction_policy.as_deref(), Some("AlwaysAllow"));
    let peers = ["10.99.0.0/16".to_owned()];
    insta::assert_snapshot!("policy", text(&members_policy(&federation, &peers, &section)));
    let files = BTreeMap::from([("member.json".to_owned(), ByteString(b"{}".to_vec()))]);
    insta::assert_snapshot!("secret", text(&member_secret(&federation, &slot, files)));
}

#[test]
fn a_slot_of_the_only_zone_may_run_anywhere() {
    let (federation, section) = (federation(), section());
    let set = member_set(&federation, &section, &slot("east", 0, None), "example.com/etcd:3.6");
    let pod = set.spec.unwrap().template.spec.unwrap();
    assert_eq!(pod.affinity, None);
    assert_eq!(set.metadata.owner_references, None);
    assert_eq!(pod.automount_service_account_token, Some(false));
}

/// All settings that a federation may override for its members.
const OWN: &str = r#"{
    "storage": {"class": "local", "size": "20Gi"},
    "resources": {"requests": {"cpu": 2}},
    "pods": {
        "nodeSelector": {"pool": "etcd"},
        "tolerations": [{"key": "etcd", "operator": "Exists"}],
        "affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [
            {"matchExpressions": [{"key": "disk", "operator": "In", "values": ["nvme"]}]}
        ]}}},
        "topologySpreadConstraints": [{"maxSkew": 1, "topologyKey": "rack", "whenUnsatisfiable": "DoNotSchedule"}],
        "priorityClassName": "etcd", "runtimeClassName": "kata", "serviceAccountName": "etcd",
        "labels": {"team": "platform", "quorate.dev/federation": "not ours to give"},
        "annotations": {"sidecar.istio.io/inject": "false"}
    },
    "clientService": {
        "type": "LoadBalancer", "loadBalancerClass": "internal", "labels": {"team": "platform"},
        "annotations": {"external-dns.alpha.kubernetes.io/hostname": "etcd.example.com"}, "names": ["etcd.example.com"]
    }
}"#;

#[test]
fn a_federation_has_its_own_sizes_and_places() {
    let (federation, section) = (federation(), section());
    let own = section.with(&serde_json::from_str(OWN).unwrap());
    let slot = slot("east", 1, Some("east-b"));
    insta::assert_snapshot!("own_set", text(&member_set(&federation, &own, &slot, "example.com/etcd:3.6")));
    insta::assert_snapshot!("own_clients", text(&clients(&federation, &own)));
}

fn set_of(section: &Kubernetes) -> k8s_openapi::api::apps::v1::StatefulSet {
    let federation = federation();
    member_set(&federation, section, &slot("east", 0, None), "example.com/etcd:3.6")
}

#[test]
fn a_pod_gets_its_user_and_its_variables() {
    let own = r#"{"pods": {
        "securityContext": {"runAsUser": 1000, "fsGroup": 2000},
        "extraEnv": [{"name": "GOMEMLIMIT", "value": "1GiB"}]
    }}"#;
    let own = section().with(&serde_json::from_str(own).unwrap());
    let pod = set_of(&own).spec.unwrap().template.spec.unwrap();
    assert_eq!(pod.containers[0].env.as_ref().unwrap()[0].name, "GOMEMLIMIT");
    let context = pod.security_context.unwrap();
    assert_eq!((context.run_as_user, context.fs_group), (Some(1000), Some(2000)));
    assert_eq!((context.run_as_group, context.run_as_non_root), (Some(65_532), Some(true)));
}

#[test]
fn only_a_new_set_gets_the_settings_of_claims() {
    let own = r#"{"storage": {
        "labels": {"team": "platform", "quorate.dev/federation": "other"},
        "annotations": {"backup": "no"}, "volumeAttributesClassName": "gold"
    }}"#;
    let own = section().with(&serde_json::from_str(own).unwrap());
    let claim = set_of(&own).spec.unwrap().volume_claim_templates.unwrap().remove(0);
    let labels = claim.metadata.labels.unwrap();
    assert_eq!(labels["team"], "platform");
    assert_eq!(labels["quorate.dev/federation"], "main");
    assert_eq!(claim.metadata.annotations.unwrap()["backup"], "no");
    assert_eq!(claim.spec.unwrap().volume_attributes_class_name.as_deref(), Some("gold"));
    for (running, wanted) in [(set_of(&own), section()), (set_of(&section()), own)] {
        let storage = super::set::made_with(running.spec.as_ref().unwrap()).unwrap();
        assert_eq!(set_of(&Kubernetes { storage, ..wanted }), running);
    }
}

#[test]
fn exposing_services_get_the_settings_that_their_type_permits() {
    let (federation, mut exposure) = (federation(), section().exposure);
    exposure.labels.insert("team".to_owned(), "platform".to_owned());
    exposure.labels.insert("quorate.dev/federation".to_owned(), "other".to_owned());
    exposure.load_balancer_source_ranges.push("192.0.2.0/24".to_owned());
    exposure.external_traffic_policy = Some(TrafficPolicy::Cluster);
    for (mode, limited) in [(ExposureMode::LoadBalancerPerMember, true), (ExposureMode::NodePort, false)] {
        exposure.mode = mode;
        let service = exposing_services(&federation, &exposure, &[slot("east", 0, None)]).remove(0);
        let (labels, spec) = (service.metadata.labels.unwrap(), service.spec.unwrap());
        assert_eq!(labels["team"], "platform");
        assert_eq!(labels["quorate.dev/federation"], "main");
        assert_eq!(spec.load_balancer_source_ranges.is_some(), limited);
        assert_eq!(spec.external_traffic_policy.as_deref(), Some("Cluster"));
    }
}

#[test]
fn each_way_of_exposure_has_its_services() {
    let (federation, mut section) = (federation(), section());
    let slots = [slot("east", 0, None), slot("east", 1, None)];
    let modes = [
        ExposureMode::PodNetwork,
        ExposureMode::NodePort,
        ExposureMode::SharedLoadBalancer,
        ExposureMode::LoadBalancerPerMember,
        ExposureMode::External,
    ];
    let all = modes.map(|mode| {
        section.exposure.mode = mode;
        let services = exposing_services(&federation, &section.exposure, &slots);
        for slot in &slots {
            let service = exposing(&section.exposure, &federation.name, slot);
            let named = |service: &String| services.iter().any(|s| s.metadata.name.as_ref() == Some(service));
            assert!(service.is_none_or(|service| named(&service)), "{mode:?}");
        }
        format!("--- {mode:?}\n{}\n", text(&services))
    });
    insta::assert_snapshot!("exposing", all.concat());
}

#[test]
fn a_remote_member_has_a_name_and_a_slice_for_each_port_and_family() {
    let federation = federation();
    let addresses = ["10.99.0.21:30001", "10.99.0.22:30001", "192.0.2.1:2380", "[2001:db8::1]:2380"];
    let addresses = addresses.iter().map(|address| address.parse().unwrap()).collect();
    let clients = vec!["10.99.0.21:30002".parse().unwrap()];
    let endpoint = MemberEndpoint {
        gateway: false,
        slot: slot("west", 0, None),
        seq: 3,
        addresses,
        hosts: Vec::new(),
        clients,
    };
    insta::assert_snapshot!("alias", text(&alias_service(&federation, &endpoint)));
    insta::assert_snapshot!("slices", text(&alias_slices(&federation, &endpoint)));
    insta::assert_snapshot!("fallback", text(&fallback_slices(&federation, &endpoint)));
}

#[test]
fn no_address_of_a_remote_member_is_in_two_slices() {
    let federation = federation();
    let parse = |all: &[&str]| all.iter().map(|address| address.parse().unwrap()).collect();
    let slices = |peers, clients| {
        let (slot, addresses, clients) = (slot("west", 0, None), parse(peers), parse(clients));
        alias_slices(
            &federation,
            &MemberEndpoint { gateway: true, slot, seq: 3, addresses, hosts: Vec::new(), clients },
        )
    };
    let ports = |slices: &[EndpointSlice]| -> Vec<Vec<String>> {
        let names =
            |slice: &EndpointSlice| slice.ports.iter().flatten().filter_map(|p| p.name.clone()).collect();
        slices.iter().map(names).collect()
    };
    let gateway = ["192.0.2.1:8443", "192.0.2.2:8443"];
    let (starting, serving) = (slices(&gateway, &[]), slices(&gateway, &gateway));
    assert_eq!(ports(&starting), [["peer"]]);
    assert_eq!(ports(&serving), [["peer", "client"]]);
    assert_eq!(
        starting[0].metadata.name, serving[0].metadata.name,
        "peers would be without a slice meanwhile"
    );
    assert!(slices_overlap(&starting[0], &serving[0]));

    let moving = slices(&gateway, &["192.0.2.2:8443", "192.0.2.3:8443"]);
    assert_eq!(ports(&moving), [["peer"], ["client"]]);
    assert!(!slices_overlap(&moving[0], &moving[1]));
}

#[test]
fn a_restore_has_the_volume_of_its_member_and_limits_of_its_own() {
    let (federation, mut section) = (federation(), section());
    section.restore_resources.limits.insert("memory".to_owned(), "3Gi".to_owned());
    let job =
        restore_job(&federation, &section, (&slot("east", 1, None), "node-a"), "example.com/etcd:3.6", "{}");
    let deadline_s = job.spec.as_ref().unwrap().active_deadline_seconds;
    let template = serde_json::to_value(job.spec.unwrap().template).unwrap();
    let (pod, container) = (&template["spec"], &template["spec"]["containers"][0]);
    assert_eq!(container["resources"], serde_json::json!({"limits": {"memory": "3Gi"}}));
    assert_eq!(pod["nodeName"], "node-a");
    assert!(pod["volumes"].to_string().contains(r#""claimName":"data-main-east-1-0""#), "{pod}");
    assert!(template["metadata"]["labels"].is_null(), "it is no member");
    let first_probe_s = container["livenessProbe"]["initialDelaySeconds"].as_i64();
    assert!(first_probe_s > deadline_s, "a probe could end it");
}
