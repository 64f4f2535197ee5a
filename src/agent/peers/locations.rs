//! Which addresses of DNS are tried for which site. Pure.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use quorate_core::id::SiteName;

/// More addresses could not be tried within the timeout of a call.
const MAX_ADDRESSES: usize = 16;

/// The addresses of the agents of other sites, in the order in which they are tried.
pub(super) type Locations = BTreeMap<SiteName, Vec<SocketAddr>>;

/// The target of an SRV record, with its usable addresses.
pub(super) struct Target {
    pub(super) host: String,
    pub(super) addresses: Vec<SocketAddr>,
}

impl Target {
    fn names(&self, site: &SiteName) -> bool {
        self.host.split('.').next() == Some(site.as_str())
    }
}

/// The locations of `peers` after an answer. A target whose first label names a site is that site's. A site without one
/// keeps its addresses, and tries the targets that name no site too: the certificate shows which one is right.
pub(super) fn updated(
    before: &Locations,
    own: &SiteName,
    peers: &[SiteName],
    targets: &[Target],
) -> Locations {
    let addresses = |selects: &dyn Fn(&Target) -> bool| -> Vec<SocketAddr> {
        targets.iter().filter(|target| selects(target)).flat_map(|target| target.addresses.clone()).collect()
    };
    let unnamed = addresses(&|target| !peers.iter().chain([own]).any(|site| target.names(site)));
    let located = |site: &SiteName| {
        let mut found = addresses(&|target| target.names(site));
        if found.is_empty() {
            let last = before.get(site).into_iter().flatten().filter(|address| !unnamed.contains(address));
            found = unnamed.iter().take(MAX_ADDRESSES * 3 / 4).chain(last).copied().collect();
        }
        found.truncate(MAX_ADDRESSES);
        (site.clone(), found)
    };
    peers.iter().map(located).collect()
}

#[test]
fn an_answer_moves_a_site_and_never_removes_one() {
    let [east, west, north] = ["east", "west", "north"].map(|name| SiteName::new(name).unwrap());
    let (peers, mut known) = ([west, north], Locations::new());
    let mut answer = |records: &[(&str, u16)]| {
        let target = |(host, port): &(&str, u16)| Target {
            host: format!("{host}.example.com."),
            addresses: vec![([10, 0, 0, 1], *port).into()],
        };
        known = updated(&known, &east, &peers, &records.iter().map(target).collect::<Vec<_>>());
        peers.each_ref().map(|site| known[site].iter().map(SocketAddr::port).collect::<Vec<_>>())
    };
    assert_eq!(answer(&[("east", 1), ("west", 2), ("north", 3)]), [[2], [3]]);
    assert_eq!(answer(&[("east", 1), ("west", 4)]), [[4], [3]]);
    assert_eq!(answer(&[]), [[4], [3]]);
    for _ in 0..2 {
        assert_eq!(answer(&[("west", 4), ("lb-7", 5)]), [vec![4], vec![5, 3]]);
    }
    assert_eq!(answer(&[("lb-7", 5); 40])[0].last(), Some(&4));
}
