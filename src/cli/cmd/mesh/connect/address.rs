//! The address of another cluster's agents if the chart values contain none: a Service in this cluster that leads to
//! the load balancer of the other one. The chart configures this Service as their endpoint.

use std::net::IpAddr;

use serde::Deserialize;
use serde_json::{Value, json};

use crate::cmd::mesh::cluster::{Cluster, items, text};
use crate::failure::Failure;

/// Field manager of the objects.
const MANAGER: &str = "kubectl-quorate";
pub(in crate::cmd::mesh) const MANAGER_FLAG: &str = "--field-manager=kubectl-quorate";
/// The port of the mesh Service in every cluster.
const PORT: u16 = 8443;
/// Address families; each one needs its own EndpointSlice.
const FAMILIES: [&str; 2] = ["IPv4", "IPv6"];

/// The address of a load balancer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Address {
    Name(String),
    Ips(Vec<IpAddr>),
}

impl Address {
    /// The address of a Service, once its cloud provider has assigned one.
    pub(super) fn of(service: &Value) -> Option<Self> {
        let ingress = || items(&service["status"]["loadBalancer"]["ingress"]);
        let ips: Vec<IpAddr> = ingress().filter_map(|one| text(&one["ip"]).parse().ok()).collect();
        if !ips.is_empty() {
            return Some(Self::Ips(ips));
        }
        ingress().find_map(|one| Some(Self::Name(one["hostname"].as_str()?.to_owned())))
    }

    /// Makes the Service `name` of a cluster lead to this address.
    pub(super) async fn route(&self, cluster: &Cluster, name: &str) -> Result<(), Failure> {
        let flags = [MANAGER_FLAG, "--force-conflicts"];
        cluster.apply(&self.service(name), &flags).await?;
        for family in FAMILIES {
            match self.slice(name, family) {
                Some(slice) => drop(cluster.apply(&slice, &flags).await?),
                // An earlier address may have been of this family.
                None => cluster.delete(&format!("endpointslice/{}", slice_name(name, family))).await?,
            }
        }
        Ok(())
    }

    /// The Service `name` that leads to this address.
    fn service(&self, name: &str) -> Value {
        let spec = match self {
            Self::Name(host) => json!({"type": "ExternalName", "externalName": host}),
            Self::Ips(_) => json!({
                "type": "ClusterIP", "ipFamilyPolicy": "PreferDualStack",
                "ports": [{"name": "mesh", "port": PORT, "protocol": "TCP"}],
            }),
        };
        json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name, "labels": labels()}, "spec": spec})
    }

    /// The EndpointSlice of that Service for one address family.
    fn slice(&self, name: &str, family: &str) -> Option<Value> {
        let Self::Ips(all) = self else { return None };
        let ips: Vec<_> = all.iter().filter(|ip| ip.is_ipv4() == (family == "IPv4")).collect();
        let mut labels = labels();
        labels["kubernetes.io/service-name"] = name.into();
        labels["endpointslice.kubernetes.io/managed-by"] = MANAGER.into();
        (!ips.is_empty()).then(|| {
            json!({
                "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
                "metadata": {"name": slice_name(name, family), "labels": labels},
                "addressType": family,
                "ports": [{"name": "mesh", "port": PORT, "protocol": "TCP"}],
                "endpoints": [{"addresses": ips, "conditions": {"ready": true}}],
            })
        })
    }
}

impl std::fmt::Display for Address {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Name(name) => f.write_str(name),
            Self::Ips(ips) => {
                f.write_str(&ips.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "))
            }
        }
    }
}

fn labels() -> Value {
    json!({"quorate.dev/kind": "peer", "app.kubernetes.io/part-of": "quorate"})
}

fn slice_name(service: &str, family: &str) -> String {
    format!("{service}-{}", family.to_lowercase())
}

/// Name of the Service that leads to a site. The chart uses the same name.
pub(super) fn name(release: &str, site: &str) -> String {
    format!("{release}-peer-{site}")
}

/// Whether the agents of a cluster are configured to use that Service.
pub(super) fn is_wanted(config: &Value, release: &str, site: &str) -> bool {
    endpoint(config, site).is_some_and(|endpoint| endpoint.starts_with(&format!("{}.", name(release, site))))
}

/// The endpoint of a site in the configuration of a cluster's agents; none if it is no peer.
pub(super) fn endpoint(config: &Value, site: &str) -> Option<String> {
    #[derive(Deserialize)]
    struct PeerConfig {
        #[serde(default)]
        peers: Vec<Peer>,
    }
    #[derive(Deserialize)]
    struct Peer {
        site: String,
        endpoint: String,
    }
    let known = serde_saphyr::from_str::<PeerConfig>(text(&config["data"]["quorate.yaml"])).ok();
    known?.peers.into_iter().find(|peer| peer.site == site).map(|peer| peer.endpoint)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(ingress: &Value) -> Option<Address> {
        Address::of(&json!({"status": {"loadBalancer": {"ingress": ingress}}}))
    }

    #[test]
    fn a_load_balancer_has_addresses_or_a_name() {
        assert_eq!(address(&json!([])), None);
        let named = address(&json!([{"hostname": "west.elb.example.com"}])).unwrap();
        assert_eq!(named.to_string(), "west.elb.example.com");
        assert_eq!(named.service("quorate-peer-west")["spec"]["externalName"], "west.elb.example.com");
        assert_eq!(named.slice("quorate-peer-west", "IPv4"), None);

        let both = address(&json!([{"ip": "203.0.113.7"}, {"ip": "2001:db8::7"}])).unwrap();
        assert_eq!(both.to_string(), "203.0.113.7, 2001:db8::7");
        let slice = |family| both.slice("quorate-peer-west", family).unwrap();
        assert_eq!(slice("IPv4")["endpoints"][0]["addresses"], json!(["203.0.113.7"]));
        assert_eq!(slice("IPv6")["endpoints"][0]["addresses"], json!(["2001:db8::7"]));
        assert_eq!(slice("IPv6")["metadata"]["name"], "quorate-peer-west-ipv6");
    }

    #[test]
    fn only_who_has_no_address_in_its_values_needs_one() {
        let text = "site: east\npeers:\n  - site: west\n    endpoint: quorate-peer-west.quorate-system.svc:8443\n  \
                    - site: north\n    endpoint: north.example.com:8443\n";
        let config = json!({"data": {"quorate.yaml": text}});
        let wanted = |release: &str, site: &str| is_wanted(&config, release, site);
        assert_eq!([wanted("quorate", "west"), wanted("quorate", "north")], [true, false]);
        assert!(!wanted("other", "west") && !is_wanted(&Value::Null, "quorate", "west"));
    }
}
