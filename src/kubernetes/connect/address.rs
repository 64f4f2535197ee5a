//! The address of another cluster's agents if the chart values contain none: a Service in this cluster that leads to
//! the load balancer of the other one. The chart configures this Service as their endpoint.

use std::net::IpAddr;

use k8s_openapi::api::core::v1::{ConfigMap, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::api::{Api, DeleteParams, Patch, PatchParams};
use serde::Deserialize;
use serde_json::{Value, json};

/// Field manager of the objects.
pub(super) const MANAGER: &str = "kubectl-quorate";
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
    pub(super) fn of(service: &Service) -> Option<Self> {
        let balancer = service.status.as_ref()?.load_balancer.as_ref()?;
        let ingress = balancer.ingress.as_deref().unwrap_or_default();
        let ips: Vec<IpAddr> = ingress.iter().filter_map(|one| one.ip.as_deref()?.parse().ok()).collect();
        if !ips.is_empty() {
            return Some(Self::Ips(ips));
        }
        ingress.iter().find_map(|one| one.hostname.clone()).map(Self::Name)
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
pub(super) fn is_wanted(config: &ConfigMap, release: &str, site: &str) -> bool {
    endpoint(config, site).is_some_and(|endpoint| endpoint.starts_with(&format!("{}.", name(release, site))))
}

/// The endpoint of a site in the configuration of a cluster's agents; none if it is no peer.
pub(super) fn endpoint(config: &ConfigMap, site: &str) -> Option<String> {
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
    let text = config.data.iter().flatten().find(|(file, _)| *file == "quorate.yaml").map(|(_, text)| text);
    let known = text.and_then(|text| serde_saphyr::from_str::<PeerConfig>(text).ok());
    known?.peers.into_iter().find(|peer| peer.site == site).map(|peer| peer.endpoint)
}

/// Clients for the Services and EndpointSlices of a cluster.
#[derive(Debug)]
pub(super) struct Objects {
    pub(super) services: Api<Service>,
    pub(super) slices: Api<EndpointSlice>,
}

impl Objects {
    /// Makes the Service `name` lead to an address.
    pub(super) async fn route(&self, name: &str, address: &Address) -> kube::Result<()> {
        let parameters = PatchParams::apply(MANAGER).force();
        self.services.patch(name, &parameters, &Patch::Apply(address.service(name))).await?;
        for family in FAMILIES {
            let of_family = slice_name(name, family);
            if let Some(slice) = address.slice(name, family) {
                self.slices.patch(&of_family, &parameters, &Patch::Apply(slice)).await?;
                continue;
            }
            // An earlier address may have been of this family.
            match self.slices.delete(&of_family, &DeleteParams::default()).await {
                Err(kube::Error::Api(status)) if status.code == 404 => {}
                result => drop(result?),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(ingress: &Value) -> Option<Address> {
        let service = json!({"status": {"loadBalancer": {"ingress": ingress}}});
        Address::of(&serde_json::from_value(service).unwrap())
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
        let config = ConfigMap {
            data: Some([("quorate.yaml".to_owned(), text.to_owned())].into()),
            ..ConfigMap::default()
        };
        let wanted = |release: &str, site: &str| is_wanted(&config, release, site);
        assert_eq!([wanted("quorate", "west"), wanted("quorate", "north")], [true, false]);
        assert!(!wanted("other", "west") && !is_wanted(&ConfigMap::default(), "quorate", "west"));
    }
}
