//! Where the members of other sites are dialled (docs/internals/networking.md). Agents and supervisors use the same routes.

use std::net::IpAddr;

use quorate_core::federation::observed::MemberEndpoint;
use quorate_core::id::{ObjectName, PeerUrl};
use serde::{Deserialize, Serialize};

use crate::config::Cidr;

/// The routes of one federation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Routes {
    /// The `peerCIDRs` of the local site.
    pub networks: Vec<Cidr>,
    /// The members whose sites have published addresses.
    pub members: Vec<Route>,
}

/// What a site has published for one member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Route {
    /// The name of its slot.
    pub slot: String,
    /// Each is `host:port`, with an IP address or a name.
    pub addresses: Vec<String>,
}

impl Route {
    /// Whether it is for the member with this peer URL, whose host begins with the name of its slot.
    pub fn leads_to(&self, url: &PeerUrl) -> bool {
        url.host().split('.').next() == Some(&self.slot)
    }
}

impl Routes {
    /// The routes to the members that other sites have published.
    pub fn new<'a>(
        federation: &ObjectName,
        networks: &[Cidr],
        endpoints: impl IntoIterator<Item = &'a MemberEndpoint>,
    ) -> Self {
        let route = |MemberEndpoint { slot, addresses, hosts, .. }: &MemberEndpoint| Route {
            slot: slot.name(federation).into(),
            addresses: addresses.iter().map(ToString::to_string).chain(hosts.iter().cloned()).collect(),
        };
        Self { networks: networks.to_vec(), members: endpoints.into_iter().map(route).collect() }
    }

    /// The published addresses of a member. While its peer URL gets another port it has both, and each URL leads to its own.
    pub fn to(&self, url: &PeerUrl) -> Option<Vec<String>> {
        let all = &self.members.iter().find(|route| route.leads_to(url))?.addresses;
        let has_port =
            |address: &&String| address.rsplit(':').next().and_then(|port| port.parse().ok()) == url.port();
        let own: Vec<String> = all.iter().filter(has_port).cloned().collect();
        Some(if own.is_empty() { all.clone() } else { own })
    }

    /// The routes of `earlier` to members for which these have none, for example because their agent is down.
    pub fn missing<'a>(&'a self, earlier: &'a Self) -> impl Iterator<Item = &'a Route> {
        earlier.members.iter().filter(|old| self.members.iter().all(|new| new.slot != old.slot))
    }
}

/// Whether an address can belong to another site: never one of this host or its link, which are behind access controls of
/// their own (CVE-2021-25740).
pub fn leads_out(ip: IpAddr) -> bool {
    let ip = ip.to_canonical();
    let local = match ip {
        IpAddr::V4(ip) => ip.is_loopback() || ip.is_link_local() || ip.is_multicast(),
        IpAddr::V6(ip) => ip.is_loopback() || ip.is_unicast_link_local() || ip.is_multicast(),
    };
    !local && !ip.is_unspecified()
}

/// Whether a site at the address `own` may dial one that another site has chosen. Sites on one host use its loopback.
pub fn permits(networks: &[Cidr], own: IpAddr, ip: IpAddr) -> bool {
    (networks.is_empty() || networks.iter().any(|network| network.contains(ip)))
        && (leads_out(ip) || (ip.to_canonical().is_loopback() && own.is_loopback()))
}

#[test]
fn no_site_can_name_an_address_of_this_host_or_outside_the_networks() {
    let permitted = |networks: &[&str], ip: &str| {
        let networks: Vec<Cidr> = networks.iter().map(|text| text.parse().unwrap()).collect();
        permits(&networks, [10, 0, 0, 1].into(), ip.parse().unwrap())
    };
    for local in
        ["127.0.0.1", "::1", "::ffff:127.0.0.1", "169.254.169.254", "::ffff:169.254.169.254", "0.0.0.0"]
    {
        assert!(!permitted(&[], local) && !permitted(&["0.0.0.0/0", "::/0"], local), "{local}");
    }
    assert!(permitted(&[], "192.0.2.1") && permitted(&["192.0.2.0/24"], "192.0.2.1"));
    assert!(!permitted(&["10.0.0.0/8"], "192.0.2.1"));
}

#[test]
fn a_url_leads_to_the_addresses_with_its_port_or_else_to_all() {
    let addresses = vec!["10.0.0.1:2380".to_owned(), "10.0.0.1:2680".to_owned()];
    let routes = Routes {
        networks: Vec::new(),
        members: vec![Route { slot: "a".into(), addresses: addresses.clone() }],
    };
    let to = |url: &str| routes.to(&PeerUrl(url.into()));
    assert_eq!(to("https://a.example.com:2680").as_deref(), addresses.get(1..));
    assert_eq!(to("https://a.example.com:1"), Some(addresses));
    assert_eq!(to("https://b.example.com:2380"), None);
}
