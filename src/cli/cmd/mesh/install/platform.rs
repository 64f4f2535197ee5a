//! What platforms need, known by the API groups that they serve (docs/reference/platforms.md). Pure.

use std::net::IpAddr;

use quorate_core::doctor::{Finding, Severity};
use serde_json::{Value, json};

use super::overrides::merge;
use super::site::Site;
use super::values::{has_gateway, has_others};
use crate::cmd::mesh::cluster::items;

const AWS_SCHEME: &str = "service.beta.kubernetes.io/aws-load-balancer-scheme";
/// The label or annotation with which a pod declines the sidecar of Istio.
pub(super) const ISTIO_INJECT: &str = "sidecar.istio.io/inject";

/// Whether the AWS Load Balancer Controller or EKS Auto Mode makes its load balancers.
fn has_aws_balancers(site: &Site) -> bool {
    site.serves("elbv2.k8s.aws") || site.serves("eks.amazonaws.com")
}

fn has_istio(site: &Site) -> bool {
    site.serves("networking.istio.io")
}

/// The section of the values for the Service at which other clusters enter.
pub(super) fn entrance_section(values: &Value) -> &'static str {
    if has_gateway(values) { "mesh.gateway.service" } else { "mesh.service" }
}

/// Adds the values that the platform of a site needs, unless they are given. What exists keeps its settings.
pub(super) fn adapt(site: &mut Site) {
    let (mut needed, is_new) = (json!({}), site.installed.is_none());
    if is_new && site.serves("security.openshift.io") {
        // The volumes of an earlier installation belong to the user that its values name.
        let is_again = site.roots().is_some() && site.values["openshift"] == true;
        merge(&mut needed, &json!({"openshift": true, "assignedIds": !is_again}));
    }
    if is_new && has_istio(site) {
        let declined = json!({ISTIO_INJECT: "false"});
        let gateway = json!({"gateway": {"podAnnotations": declined}});
        merge(
            &mut needed,
            &json!({"podLabels": declined, "members": {"podLabels": declined}, "mesh": gateway}),
        );
    }
    let selects_all =
        |policy: &Value| policy["spec"]["podSelector"].as_object().is_some_and(serde_json::Map::is_empty);
    let denies = |policy: &Value| {
        selects_all(policy) && ["ingress", "egress"].iter().all(|rules| policy["spec"][rules].is_null())
    };
    if is_new && items(&site.policies).any(denies) {
        merge(&mut needed, &json!({"networkPolicy": {"enabled": true}, "members": {"networkPolicy": true}}));
    }
    // Other clouds make a load balancer public unless they are told otherwise. Another scheme would replace an existing one.
    let section = entrance_section(&site.values);
    let exists = site
        .installed
        .as_ref()
        .is_some_and(|before| has_others(before) && entrance_section(before) == section);
    if has_aws_balancers(site) && has_others(&site.values) && !exists {
        let service = json!({"annotations": {AWS_SCHEME: "internet-facing"}});
        let given = site.values.pointer(&format!("/{}/annotations", section.replace('.', "/")));
        if given
            .is_none_or(|given| given.get("service.beta.kubernetes.io/aws-load-balancer-internal").is_none())
        {
            merge(&mut needed, &section.rsplit('.').fold(service, |inner, key| json!({key: inner})));
        }
    }
    merge(&mut needed, &site.values);
    site.values = needed;
}

/// The labels of the agents' namespace with which a pod is ready only when its load balancer leads to it.
pub(super) fn namespace_labels(site: &Site) -> Vec<String> {
    let groups = ["elbv2.k8s.aws", "eks.amazonaws.com"].into_iter().filter(|group| site.serves(group));
    groups.map(|group| format!("{group}/pod-readiness-gate-inject=enabled")).collect()
}

/// Whether an address belongs to a private network.
pub(super) fn is_private(ip: IpAddr) -> bool {
    match ip {
        // With the shared addresses of RFC 6598.
        IpAddr::V4(ip) => ip.is_private() || matches!(ip.octets(), [100, 64..=127, ..]),
        IpAddr::V6(ip) => ip.is_unique_local(),
    }
}

/// What to do if the fallback of applications does not work, although pods reach the other cluster directly.
pub(super) fn fallback_remedy(site: &Site) -> String {
    let cause = if site.kubernetes.contains("-eks-") || site.serves("vpcresources.k8s.aws") {
        "add the range of Services to AWS_EXTERNAL_SERVICE_CIDRS of the DaemonSet aws-node, and with IPv6 give the other load balancer that family too"
    } else {
        "let Services lead to addresses outside the cluster, in the IP family of that address"
    };
    format!("{cause}; or give applications no fallback: --set mesh.exposure.clients=Local")
}

/// What no check from one pod can show.
pub(super) fn findings(site: &Site) -> Vec<Finding> {
    let has_fallbacks = has_others(&site.values) && site.values["mesh"]["exposure"]["clients"] != "Local";
    let finding = |message: &str, remedy: &str| Finding {
        severity: Severity::Note,
        check: "platform".to_owned(),
        place: site.name().to_owned(),
        message: message.to_owned(),
        remedy: remedy.to_owned(),
    };
    let istio = has_istio(site).then(|| {
        finding(
            "an application with the sidecar of Istio does not fall back to the members of other clusters",
            "annotate its pods with traffic.sidecar.istio.io/excludeOutboundPorts=2379",
        )
    });
    let eks = site.serves("vpcresources.k8s.aws").then(|| {
        finding(
            "on EKS the fallback of an application depends on the network interface of its pod",
            "unless aws-node has external SNAT, add the range of Services to its variable AWS_EXTERNAL_SERVICE_CIDRS",
        )
    });
    [istio, eks].into_iter().flatten().filter(|_| has_fallbacks).collect()
}
