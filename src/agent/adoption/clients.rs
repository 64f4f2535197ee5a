//! What the clients of an external etcd use, and what they need once its members are gone (rule I30). Pure.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use quorate_core::id::FederationKey;

use super::checks::{Check, missing, ok, warn};

/// What can be seen of the clients. etcd names neither their addresses nor their certificates.
#[derive(Debug, Default)]
pub struct Clients {
    /// The connections to the members on this host, by their source.
    pub connections: BTreeMap<IpAddr, usize>,
    /// The open streams for watches at all members.
    pub watches: u64,
    /// The writes with the v2 API since the members were started.
    pub v2_requests: u64,
    /// The keys at the top of the v2 store, if a member serves that API.
    pub v2_keys: Option<Vec<String>>,
    /// It has keys of kube-apiserver.
    pub kubernetes: bool,
}

/// The sum of all series of a metric.
fn sum(metrics: &str, name: &str) -> u64 {
    let values =
        metrics.lines().filter_map(|line| line.strip_prefix(name)?.rsplit_once(' ')?.1.parse::<f64>().ok());
    format!("{:.0}", values.sum::<f64>()).parse().unwrap_or(0)
}

/// An address and a port as `/proc/net/tcp` and `tcp6` print them.
fn socket(text: &str) -> Option<(IpAddr, u16)> {
    let (address, port) = text.split_once(':')?;
    let word = |at: usize| Some(u32::from_str_radix(address.get(at..at + 8)?, 16).ok()?.to_ne_bytes());
    let bytes = (0..address.len()).step_by(8).map(word).collect::<Option<Vec<_>>>()?.concat();
    let six = || Some(Ipv6Addr::from(<[u8; 16]>::try_from(&bytes[..]).ok()?).to_canonical());
    let address =
        <[u8; 4]>::try_from(&bytes[..]).ok().map(|four| Ipv4Addr::from(four).into()).or_else(six)?;
    Some((address, u16::from_str_radix(port, 16).ok()?))
}

impl Clients {
    /// Takes the metrics of one member.
    pub fn add_metrics(&mut self, metrics: &str) {
        self.watches += sum(metrics, "etcd_debugging_mvcc_watch_stream_total");
        // `quorate adopt` itself sends a GET.
        self.v2_requests += ["PUT", "POST", "DELETE"]
            .map(|method| sum(metrics, &format!("etcd_http_received_total{{method=\"{method}\"}}")))
            .iter()
            .sum::<u64>();
    }

    /// Takes the answer of one member to `/v2/keys`.
    pub fn add_v2(&mut self, answer: &str) {
        let answer: serde_json::Value = serde_json::from_str(answer).unwrap_or_default();
        let nodes = answer["node"]["nodes"].as_array().into_iter().flatten();
        self.v2_keys = Some(nodes.filter_map(|node| node["key"].as_str().map(str::to_owned)).collect());
    }

    /// Takes the established connections to a local address from the kernel's table.
    pub fn add_connections(&mut self, table: &str, to: (IpAddr, u16)) {
        for line in table.lines() {
            if let [_, local, remote, "01", ..] = line.split_whitespace().collect::<Vec<_>>()[..]
                && let Some(((address, port), (from, _))) = socket(local).zip(socket(remote))
                && port == to.1
                && (address == to.0 || address.is_loopback())
            {
                *self.connections.entry(from).or_default() += 1;
            }
        }
    }

    fn v2(&self, drops: bool) -> Check {
        let keys = self.v2_keys.as_deref().unwrap_or_default();
        if keys.is_empty() && self.v2_requests == 0 {
            return ok("v2 API", "not in use");
        }
        let found = format!(
            "it has accepted {} writes, and has the keys {keys:?}; the new members do not serve it, and no backup has these keys",
            self.v2_requests
        );
        if drops {
            return warn("v2 API", found, "they are gone with the last old member");
        }
        missing(
            "v2 API",
            found,
            "move these clients to the v3 API (Patroni: etcd3), and then repeat this with --drop-v2",
        )
    }

    /// The checks. `replaces`: the old members go without a further step; `drops_v2`: the operator gives up that API.
    pub fn checks(&self, key: &FederationKey, replaces: bool, drops_v2: bool) -> Vec<Check> {
        let sources: Vec<_> =
            self.connections.iter().map(|(from, count)| format!("{count} from {from}")).collect();
        let sources = if sources.is_empty() {
            String::new()
        } else {
            format!("; connections on this host: {}", sources.join(", "))
        };
        let found = format!(
            "{} watch streams are open{sources}. Their endpoints and certificates do not work at the new members",
            self.watches
        );
        let then = if replaces {
            "the old members are removed about half a minute after the new ones have joined"
        } else {
            "the old members stay until you set spec.adopt.mode to Replace at every site"
        };
        let remedy = format!(
            "give all clients the URLs of the new members (`quorate endpoints {key}`) and credentials of `quorate user issue`; {then}"
        );
        let mut all = vec![self.v2(drops_v2), warn("clients", found, remedy)];
        all.extend(self.kubernetes.then(|| {
            let flags = "--etcd-servers=URLS --etcd-cafile=DIR/ca.crt --etcd-certfile=DIR/tls.crt --etcd-keyfile=DIR/tls.key";
            let issue = format!("quorate user issue kube-apiserver --federation {key} --prefix /registry/ --prefix compact_rev_key --to DIR");
            warn("kube-apiserver", "it has keys below /registry/", format!("once the new members have joined, run `{issue}`, and start it with {flags}, where URLS is the content of DIR/endpoints"))
        }));
        all
    }
}

#[test]
fn the_use_of_v2_has_to_be_given_up_and_local_connections_are_counted() {
    let mut clients = Clients::default();
    let verdicts = |clients: &Clients| [false, true].map(|drops| clients.v2(drops).verdict);
    clients.add_v2(r#"{"action":"get","node":{"dir":true}}"#);
    assert_eq!(verdicts(&clients), [super::checks::Verdict::Ok; 2]);
    clients.add_metrics(
        "etcd_http_received_total{method=\"PUT\"} 2\netcd_debugging_mvcc_watch_stream_total 1e+01\n",
    );
    assert_eq!(
        (verdicts(&clients), clients.watches),
        ([super::checks::Verdict::Missing, super::checks::Verdict::Warn], 10)
    );
    let hex = |address: [u8; 4]| format!("{:08X}", u32::from_ne_bytes(address));
    let line = |port: u16, state| {
        format!("0: {}:{port:04X} {}:9C40 {state} 0\n", hex([10, 0, 0, 1]), hex([10, 0, 0, 7]))
    };
    clients.add_connections(
        &[line(2379, "01"), line(2379, "06"), line(2380, "01")].concat(),
        ([10, 0, 0, 1].into(), 2379),
    );
    assert_eq!(clients.connections, BTreeMap::from([([10, 0, 0, 7].into(), 1)]));
}
