use std::collections::BTreeSet;

use quorate_core::condition::{ConditionStatus, Status};
use quorate_core::federation::spec::Spec;
use serde_json::{Value, json};

use super::*;
use crate::problem::Problem;
use crate::schema::{properties, walk};

/// A spec in which every field is given.
fn full() -> Value {
    json!({
        "members": 3,
        "clusters": [
            {"name": "east", "members": 2, "zones": ["a"], "preferred": true, "role": "Tiebreaker", "lostMembers": ["ab"]},
            {"name": "west", "members": 1},
        ],
        "survive": "Member",
        "update": {"pause": true, "soakSeconds": 5, "allowDowngrade": true},
        "version": "3.6",
        "hibernate": false,
        "primary": "east",
        "standby": {"maxLossSeconds": 5},
        "leader": {"prefer": ["east"]},
        "maintenance": {"defragmentation": "Off", "windows": [{"start": "0 2 * * sat", "hours": 4, "timeZone": "Europe/Berlin"}]},
        "etcd": {
            "quotaBytes": 1, "heartbeatMs": 100, "electionMs": 1000, "autoCompactionMode": "periodic",
            "autoCompactionRetention": "1h", "maxRequestBytes": 1, "maxTxnOps": 1, "snapshotCount": 1000, "flags": {},
            "authentication": true,
        },
        "allowSingleVoter": false,
        "bootstrap": {"skipClusters": ["west"], "abandon": ["01234567-89ab-cdef-0123-456789abcdef"], "from": {
            "store": "s3://backups/old", "credentials": "old", "federation": "old", "of": "old",
            "at": "2026-12-29T08:00:00Z", "revision": 7, "identitySecret": "keys", "raiseRevisions": true,
        }},
        "adopt": {"cluster": "east", "clusterId": "c1", "endpoints": ["https://old:2379"], "peerCA": "pem", "mode": "Extend"},
        "backup": {"store": "s3://backups/main", "credentials": "bucket", "previousStore": "gs://old", "previousCredentials": "old", "maxAgeSeconds": 900, "fullIntervalSeconds": 3600, "changesIntervalSeconds": 60,
            "keepChangesHours": 48, "localCopies": "Newest",
            "encryption": {"recipients": ["age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p"], "identitySecret": "keys"},
        },
        "restore": {
            "mode": "Snapshot", "confirm": "01234567-89ab-cdef-0123-456789abcdef/2", "lostSites": ["west"],
            "revision": 7, "revisionEpoch": 1, "earlierUsers": true, "minRevision": 7,
        },
        "override": {"rule": "I3", "operation": "x", "by": "y"},
    })
}

fn names(value: &Value, path: &str, found: &mut BTreeSet<String>) {
    match value {
        Value::Object(fields) => {
            for (name, value) in fields {
                found.insert(format!("{path}.{name}"));
                names(value, &format!("{path}.{name}"), found);
            }
        }
        Value::Array(items) => items.iter().for_each(|item| names(item, path, found)),
        _ => {}
    }
}

fn schema_names(schema: &Value, path: &str, found: &mut BTreeSet<String>) {
    if let Some(items) = schema.get("items") {
        schema_names(items, path, found);
    }
    for (name, schema) in properties(schema).into_iter().flatten() {
        found.insert(format!("{path}.{name}"));
        schema_names(schema, &format!("{path}.{name}"), found);
    }
}

#[test]
fn the_crd_has_the_fields_of_core_and_no_others() {
    // core refuses unknown fields and returns every known one.
    let spec: Spec = serde_json::from_value(full()).unwrap();
    assert_eq!(serde_json::to_value(&spec).unwrap(), full());
    let (mut ours, mut theirs) = (BTreeSet::new(), BTreeSet::new());
    schema_names(&schema(&definition(), "spec"), "spec", &mut ours);
    // The settings of members on Kubernetes are not part of what the sites agree on.
    ours.retain(|name| !name.split('.').any(|field| field == "kubernetes"));
    names(&full(), "spec", &mut theirs);
    assert_eq!(ours, theirs);
}

#[test]
fn a_spec_comes_through_unchanged() {
    let mut given = full();
    given["kubernetes"] = json!({
        "storage": {"size": "20Gi"}, "resources": {"requests": {"cpu": "2"}},
        "pods": {"tolerations": [{"key": "etcd", "operator": "Exists"}], "labels": {"team": "a"}},
        "clientService": {"type": "LoadBalancer", "names": ["etcd.example.com"]},
    });
    given["clusters"][0]["kubernetes"] = json!({"storage": {"class": "fast"}});
    let cr: FederatedEtcdSpec = serde_json::from_value(given.clone()).unwrap();
    assert_eq!(serde_json::to_value(&cr).unwrap(), given);
    assert_eq!(spec_from_cr(&cr).unwrap(), serde_json::from_value(full()).unwrap());
    let east = "east".parse().unwrap();
    assert_eq!(workloads(&cr).exceptions[&east].storage.as_ref().unwrap().class.as_deref(), Some("fast"));
}

#[test]
fn the_status_of_core_fits_the_schema() {
    let status: Status = serde_json::from_str(include_str!("../testdata/status.json")).unwrap();
    let now = "2026-11-30T12:00:00Z";
    let mut ours = FederatedEtcdStatus::new(status.clone(), Some(4), None, now);
    let json = serde_json::to_value(&ours).unwrap();
    let node = &crate::yaml::documents(&json.to_string()).unwrap()[0];
    let mut problems: Vec<Problem> = Vec::new();
    assert_eq!(
        walk(node, &schema(&definition(), "status"), "status", &mut problems).as_ref(),
        Some(&json),
        "{problems:?}"
    );
    assert_eq!(serde_json::from_value::<FederatedEtcdStatus>(json).unwrap(), ours);

    // Times of conditions change only with their status.
    ours.federation.conditions[0].status = ConditionStatus::Unknown;
    let later = FederatedEtcdStatus::new(status, Some(4), Some(&ours), "2027-01-01T00:00:00Z");
    let times: Vec<_> =
        later.federation.conditions.iter().map(|c| c.last_transition_time.as_deref().unwrap()).collect();
    assert_eq!(times[0], "2027-01-01T00:00:00Z");
    assert!(times[1..].iter().all(|time| *time == now));
}

/// Every schema node has a type; anyOf and oneOf would not be structural.
fn check(schema: &Value, path: &str) {
    assert!(
        schema.get("type").is_some() || schema["x-kubernetes-int-or-string"] == true,
        "{path} has no type: {schema}"
    );
    for key in ["anyOf", "oneOf", "allOf", "not"] {
        assert!(schema.get(key).is_none(), "{path} has {key}");
    }
    // An API server ignores others, with a warning to the user who applies the definition.
    let known = |format: &Value| ["int32", "int64", "date-time"].iter().any(|known| format == known);
    assert!(schema.get("format").is_none_or(known), "{path}: {schema}");
    schema.get("items").into_iter().for_each(|items| check(items, path));
    for (name, field) in properties(schema).into_iter().flatten() {
        check(field, &format!("{path}.{name}"));
    }
}

#[test]
fn the_definition_is_structural() {
    let text = yaml(&definition());
    assert!(!text.contains("$ref"), "{text}");
    assert_eq!(text.matches("default:").count(), 1, "the digest is taken before defaulting");
    let new: FederatedEtcdStatus =
        serde_json::from_value(schema(&definition(), "status")["default"].take()).unwrap();
    assert_eq!(new.observed_generation, Some(-1));
    let json = serde_json::to_value(definition()).unwrap();
    assert_eq!(json["metadata"]["name"], "federatedetcds.quorate.dev");
    assert_eq!(json["spec"]["names"]["shortNames"], json!(["fetcd"]));
    assert_eq!(json["spec"]["names"]["categories"], json!(["quorate"]));
    let version = &json["spec"]["versions"][0];
    assert_eq!(version["subresources"]["scale"]["specReplicasPath"], ".spec.members");
    check(&version["schema"]["openAPIV3Schema"], "");
}

#[test]
fn cel_and_core_use_the_same_words() {
    let rules = serde_json::to_string(&definition()).unwrap();
    let core = include_str!("../../core/federation/layout.rs");
    for words in [
        "must name at least one cluster",
        "must not be empty; leave it out for one zone",
        " must be at least 5 x the heartbeat of ",
        " must be a minor or an exact version of ",
        " cannot be overridden, only I3, I13, I17 and I25",
        "operation and by must be given",
        "must have at least one voter",
        "; use an odd number",
        "one voter survives nothing; set spec.allowSingleVoter: true if that is wanted",
        "the clusters' members add up to ",
        " cannot survive the loss of either: a majority of ",
        " voters sits in one of them; ",
        "add a third cluster with one voter",
        " is not one of spec.clusters",
        " manages the external members; it cannot be skipped",
        "must name a client URL of each external member",
        " must have the form https://host:port",
        "holds a private key; it must hold certificates only",
        "must contain the root certificate of the external peers as PEM",
        " must begin with s3://, gs://, az:// or file:///",
        " is no name of a Secret",
        "credentials are for a store; name it too",
        "previousStore is copied to store, which must be another one",
        "maxAgeSeconds must be at least 2 x changesIntervalSeconds",
    ] {
        assert!(rules.contains(words), "CEL does not say {words:?}");
        assert!(core.contains(words), "core does not say {words:?}");
    }
}
