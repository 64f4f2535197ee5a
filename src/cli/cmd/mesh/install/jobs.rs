//! The Jobs of the checks. A controller makes their pods, so admission treats them like agents and members. Pure.

use std::net::SocketAddr;

use quorate_core::federation::spec::DEFAULT_VERSION;
use serde_json::{Value, json};

use super::platform::ISTIO_INJECT;
use super::site::Site;
use crate::cmd::mesh::cluster::text;

const LABEL: &str = "quorate.dev/check";
/// The port of each Service for a fallback.
pub(super) const FALLBACK_PORT: u16 = 2379;

/// A volume that a cluster has to provide.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Claim {
    /// The section of the values, which is also the name of the volume.
    pub(super) section: &'static str,
    /// Null for the default one.
    pub(super) class: Value,
    size: Value,
}

/// One for each storage class that the values name; without `all` only for those that are new to the site.
pub(super) fn claims(site: &Site, all: bool) -> Vec<Claim> {
    let agents = &site.object("StatefulSet", "agent")["spec"]["volumeClaimTemplates"][0]["spec"];
    let members = &site.config()["kubernetes"]["storage"];
    let mut claims = vec![
        Claim { section: "members", class: members["class"].clone(), size: members["size"].clone() },
        Claim {
            section: "backups",
            class: agents["storageClassName"].clone(),
            size: agents["resources"]["requests"]["storage"].clone(),
        },
    ];
    let is_known = |claim: &Claim| {
        site.installed
            .as_ref()
            .is_some_and(|before| text(&before[claim.section]["storage"]["class"]) == text(&claim.class))
    };
    claims.retain(|claim| !claim.size.is_null() && (all || !is_known(claim)));
    claims.dedup_by(|one, other| one.class == other.class);
    claims
}

fn agent_pod(site: &Site) -> &Value {
    &site.object("StatefulSet", "agent")["spec"]["template"]["spec"]
}

fn container(site: &Site, name: &str, image: &Value, command: &[&str]) -> Value {
    let agent = &agent_pod(site)["containers"][0];
    // AKS Automatic refuses a container without probes. These never run.
    let probe = json!({"exec": {"command": [command.first(), "--version"]}, "initialDelaySeconds": 86_400});
    json!({
        "name": name, "image": image, "command": command, "imagePullPolicy": agent["imagePullPolicy"],
        "securityContext": agent["securityContext"], "resources": agent["resources"],
        "livenessProbe": probe, "readinessProbe": probe, "terminationMessagePolicy": "FallbackToLogsOnError",
    })
}

/// A Job that removes itself, also if the command is interrupted. `placement` has the node selector and the tolerations.
fn job(site: &Site, name: &str, mut pod: Value, placement: &Value, seconds: u64) -> Value {
    (pod["restartPolicy"], pod["automountServiceAccountToken"]) = ("Never".into(), false.into());
    pod["enableServiceLinks"] = false.into();
    for field in ["imagePullSecrets", "securityContext"] {
        pod[field] = agent_pod(site)[field].clone();
    }
    for field in ["nodeSelector", "tolerations"] {
        pod[field] = placement[field].clone();
    }
    json!({
        "apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name},
        "spec": {
            "backoffLimit": 0, "activeDeadlineSeconds": seconds + 60, "ttlSecondsAfterFinished": 120,
            "template": {"metadata": {"labels": {LABEL: name, ISTIO_INJECT: "false"}}, "spec": pod},
        },
    })
}

/// The selector for the pod of a Job.
pub(super) fn selector(name: &str) -> String {
    format!("--selector={LABEL}={name}")
}

/// Prints the versions of quorate and of the default etcd, with a new volume for each claim.
pub(super) fn images(site: &Site, name: &str, claims: &[Claim], seconds: u64) -> Value {
    let etcd = &site.config()["kubernetes"]["etcdImages"][DEFAULT_VERSION];
    let mut quorate =
        container(site, "quorate", &agent_pod(site)["containers"][0]["image"], &["/quorate", "--version"]);
    let mount = |claim: &Claim| json!({"name": claim.section, "mountPath": format!("/{}", claim.section)});
    quorate["volumeMounts"] = claims.iter().map(mount).collect();
    let etcd = etcd.is_string().then(|| container(site, "etcd", etcd, &["/usr/local/bin/etcd", "--version"]));
    let volume = |Claim { section, class, size }: &Claim| {
        let spec = json!({"accessModes": ["ReadWriteOnce"], "storageClassName": class, "resources": {"requests": {"storage": size}}});
        json!({"name": section, "ephemeral": {"volumeClaimTemplate": {"spec": spec}}})
    };
    let containers: Value = [quorate].into_iter().chain(etcd).collect();
    let pod = json!({"containers": containers, "volumes": claims.iter().map(volume).collect::<Value>()});
    job(site, name, pod, agent_pod(site), seconds)
}

/// Runs `quorate check-ways` where members run. It is suspended until the objects that it needs exist.
pub(super) fn ways(site: &Site, name: &str, ways: &[String], seconds: u64) -> Value {
    let command: Vec<&str> =
        ["/quorate", "check-ways"].into_iter().chain(ways.iter().map(String::as_str)).collect();
    let pod = json!({"containers": [container(site, "quorate", &agent_pod(site)["containers"][0]["image"], &command)]});
    let mut job = job(site, name, pod, &site.config()["kubernetes"]["pods"], seconds);
    job["spec"]["suspend"] = true.into();
    job
}

/// The metadata of an object that is deleted with a Job.
fn owned_by(job: &Value, name: &str) -> Value {
    let Value::Object(metadata) = &job["metadata"] else { return json!({"name": name}) };
    let owner = json!({"apiVersion": "batch/v1", "kind": "Job", "name": metadata.get("name"), "uid": metadata.get("uid")});
    json!({"name": name, "ownerReferences": [owner]})
}

/// Lets the pod of a Job out where traffic is denied by default, as the policy of members does for them.
pub(super) fn policy(job: &Value) -> Value {
    let name = text(&job["metadata"]["name"]);
    json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": owned_by(job, name),
        "spec": {"podSelector": {"matchLabels": {LABEL: name}}, "policyTypes": ["Egress"], "egress": [{}]},
    })
}

/// A Service that leads to an address of another cluster in the way of a client Service without a ready member.
pub(super) fn fallback(job: &Value, name: &str, address: SocketAddr) -> [Value; 2] {
    let mut metadata = owned_by(job, name);
    let spec =
        json!({"ipFamilyPolicy": "PreferDualStack", "ports": [{"name": "client", "port": FALLBACK_PORT}]});
    let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec});
    metadata["labels"] = json!({"kubernetes.io/service-name": name, "endpointslice.kubernetes.io/managed-by": "kubectl-quorate"});
    let slice = json!({
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "metadata": metadata,
        "addressType": if address.is_ipv4() { "IPv4" } else { "IPv6" },
        "ports": [{"name": "client", "port": address.port()}],
        "endpoints": [{"addresses": [address.ip()], "conditions": {"ready": false, "serving": true, "terminating": true}}],
    });
    [service, slice]
}
