//! What a supervisor knows about the other members: the content of `peers.json`. Pure.

use quorate_api::routes::{Route, Routes};
use quorate_core::id::PeerUrl;
use serde::{Deserialize, Serialize};

/// The members of the federation, and their published addresses.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Known {
    /// The peer URLs that etcd lists.
    pub(super) members: Vec<PeerUrl>,
    pub(super) routes: Routes,
}

/// Whether a list has a URL with this host and port.
pub(super) fn contains(list: &[PeerUrl], url: &PeerUrl) -> bool {
    list.iter().any(|one| one.host().eq_ignore_ascii_case(url.host()) && one.port() == url.port())
}

impl Known {
    pub(super) fn lists(&self, url: &PeerUrl) -> bool {
        contains(&self.members, url)
    }

    /// Takes the routes of an agent. Those that it lacks stay for listed members, and are returned.
    ///
    /// An agent of an earlier version sends none. Then all are dropped, since nothing would keep them current.
    pub(super) fn follow(&mut self, routes: Option<Routes>) -> Vec<Route> {
        let before = std::mem::take(&mut self.routes);
        let Some(routes) = routes else { return Vec::new() };
        let listed = |route: &&Route| self.members.iter().any(|url| route.leads_to(url));
        let kept: Vec<Route> = routes.missing(&before).filter(listed).cloned().collect();
        self.routes = routes;
        self.routes.members.extend(kept.iter().cloned());
        self.routes.members.sort_by(|one, other| one.slot.cmp(&other.slot));
        kept
    }
}

#[test]
fn a_route_stays_until_it_is_replaced_or_its_member_is_removed() {
    let url = |site: &str| PeerUrl(format!("https://main-{site}-0.etcd.svc:2380").into());
    let routes = |all: &[(&str, &str)]| {
        let route = |(site, at): &(&str, &str)| Route {
            slot: format!("main-{site}-0"),
            addresses: vec![(*at).into()],
        };
        Routes { networks: Vec::new(), members: all.iter().map(route).collect() }
    };
    let mut known = Known { members: vec![url("north"), url("west")], routes: Routes::default() };
    known.follow(Some(routes(&[("west", "a:1"), ("north", "b:1"), ("south", "c:1")])));
    assert!(!known.lists(&url("south")), "a route alone permits nothing");
    assert_eq!(known.follow(Some(routes(&[("west", "d:1")]))), routes(&[("north", "b:1")]).members);
    assert_eq!(known.routes, routes(&[("north", "b:1"), ("west", "d:1")]));
    known.follow(None);
    assert_eq!(known.routes, Routes::default());
}
