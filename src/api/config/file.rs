//! Builds a [`SiteConfig`] from the file, the environment and the flags.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use quorate_core::federation::layout::default_zone;
use quorate_core::id::{BootId, SiteName, ZoneName};
use schemars::JsonSchema;
use serde::Deserialize;

use super::kubernetes::KubernetesFile;
use super::rollouts::RolloutsFile;
use super::{Cidr, ConfigError, Discovery, Peer, Ports, SiteConfig, discovery, duration};
use crate::problem::{Problem, nearest};
use crate::schema;
use crate::yaml::{self, Node};

/// The content of the file. Every field is optional here, because the environment and flags can provide it.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
struct File {
    /// The name of this site, fixed in `<stateDir>/site.json` at the first start. Required.
    site: Option<String>,
    /// The region of this site, for information only.
    region: Option<String>,
    /// The zones of this site. Default: `[default]`.
    zones: Option<Vec<String>>,
    /// The trust domain of the mesh, for example `quorate.example.com`; fixed at the first start. Required.
    trust_domain: Option<String>,
    /// The id of the mesh, a UUID that all sites share; `quorate mesh init` creates one. Fixed at the first start.
    /// Required.
    mesh: Option<String>,
    /// The folder for persistent data: the state of the agent, backups and, outside of Kubernetes, the members.
    /// Default: `/var/lib/quorate`.
    state_dir: Option<String>,
    /// The folder with the FederatedEtcd files (`*.yaml`). Changes are applied without a restart. Default:
    /// `/etc/quorate/federations`.
    manifests: Option<String>,
    /// The IP address on which agent, members and etcd listen. Required.
    address: Option<String>,
    /// The IP address at which other sites reach the ports of this machine, if a router translates it to `address`.
    /// Default: `address`. A change requires a restart of the agent; members keep running.
    public_address: Option<String>,
    /// etcd's peer URLs are `https://<slot>.<peerDomain>:<peer port>`. They need no DNS records: a name that does not
    /// resolve leads to `publicAddress`. `NAMESPACE.svc` names members like those of clusters, with the namespace of
    /// their federation. Default: `<site>.<trustDomain>`.
    peer_domain: Option<String>,
    /// The ports of the agent and of the first federation's member with ordinal 0. Each further member adds 10, each
    /// further federation 100. Existing members keep their ports, which are stored in
    /// `<stateDir>/federations/*/addresses.json`.
    ports: PortsFile,
    /// The folder with `etcd`, `etcd-<minor>/etcd` or `etcd-<version>/etcd`. Default: the `etcd` on the PATH.
    etcd_dir: Option<String>,
    /// The agents of the other sites. On a machine the agent follows changes of this list while it runs.
    peers: Option<Vec<PeerFile>>,
    /// Locates agents by DNS. Each site whose roots are trusted is then a peer; an entry of `peers` takes precedence.
    /// A change requires a restart of the agent; members keep running.
    discovery: Option<DiscoveryFile>,
    /// The address ranges (CIDRs) of other agents and members. Default: any address. A change requires a restart of the
    /// agent; members keep running.
    #[serde(rename = "peerCIDRs")]
    peer_cidrs: Option<Vec<String>>,
    /// How long a better choice must persist before it is applied: other timers for etcd that fit the round-trip times
    /// better, or a leader that is preferred or nearer to a majority. A whole number with `s`, `m` or `h`, at least
    /// `10s`. Default: `10m`.
    /// A change requires a restart of the agent; members keep running.
    placement_after: Option<String>,
    /// How long this site keeps the backups of a federation that was deleted on purpose. A whole number with `s`, `m` or
    /// `h`, such as `720h`. Default: until a living federation needs the room.
    /// A change requires a restart of the agent; members keep running.
    keep_deleted_backups: Option<String>,
    /// Limits for changes of the version or the settings of many etcds. A change requires a restart of the agent; members
    /// keep running.
    rollouts: RolloutsFile,
    /// The log level: `error`, `warn`, `info`, `debug` or `trace`, or a list such as `info,quorate_agent=debug`.
    /// Default: `info`. A change requires a restart of the agent; members keep running.
    log_level: Option<String>,
    /// Settings for an agent in a Kubernetes cluster, where members are pods. Absent: members are processes on this
    /// machine.
    kubernetes: Option<KubernetesFile>,
}

/// See [`Ports`].
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
struct PortsFile {
    /// The port of the agent, for the agents of the other sites. Default: 8443.
    agent: Option<u16>,
    /// The member API, used by the local agent only. Default: 8444.
    member: Option<u16>,
    /// `/livez`, `/readyz` and `/metrics` of the agent. The ports of the members start one above. Default: 8080.
    http: Option<u16>,
    /// etcd's client port. Default: 2379.
    client: Option<u16>,
    /// etcd's peer port, used by the other sites. Default: 2380.
    peer: Option<u16>,
    /// etcd's metrics and health, over plain HTTP: permit access only from this machine and your monitoring. Default:
    /// 2381.
    metrics: Option<u16>,
}

/// The agent of another site.
#[derive(Debug, Clone, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct PeerFile {
    /// The name of its site.
    site: String,
    /// The address of its agent: `host:port`.
    endpoint: String,
    /// Further addresses of that agent, for the time when the first one does not answer.
    alternatives: Option<Vec<String>>,
    /// Whether it runs on a machine. Commands with `--context` then say what has to be done there.
    machine: Option<bool>,
}

/// See [`Discovery`].
#[derive(Debug, Default, Deserialize, JsonSchema)]
struct DiscoveryFile {
    /// The domain with the SRV records `_quorate-agent._tcp.<domain>`, one for each site.
    srv: String,
    /// The IP addresses of the DNS servers, each with an optional port. Default: those of `/etc/resolv.conf`.
    nameservers: Option<Vec<String>>,
}

macro_rules! keys {
    ($($name:ident $yaml:literal $env:literal;)+) => {
        /// What the environment and flags can override.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        #[allow(missing_docs, reason = "the names are those of the file")]
        pub enum Key { $($name,)+ }

        impl Key {
            /// Every key.
            pub const ALL: &'static [Self] = &[$(Self::$name,)+];

            /// The path in the file.
            pub const fn path(self) -> &'static str {
                match self { $(Self::$name => $yaml,)+ }
            }

            /// The environment variable. Lists are separated by commas; peers are `site=host:port`.
            pub const fn variable(self) -> &'static str {
                match self { $(Self::$name => $env,)+ }
            }
        }
    };
}

keys! {
    Site "site" "QUORATE_SITE";
    Region "region" "QUORATE_REGION";
    Zones "zones" "QUORATE_ZONES";
    TrustDomain "trustDomain" "QUORATE_TRUST_DOMAIN";
    Mesh "mesh" "QUORATE_MESH";
    StateDir "stateDir" "QUORATE_STATE_DIR";
    Manifests "manifests" "QUORATE_MANIFESTS";
    Address "address" "QUORATE_ADDRESS";
    PublicAddress "publicAddress" "QUORATE_PUBLIC_ADDRESS";
    PeerDomain "peerDomain" "QUORATE_PEER_DOMAIN";
    PortAgent "ports.agent" "QUORATE_PORT_AGENT";
    PortMember "ports.member" "QUORATE_PORT_MEMBER";
    PortHttp "ports.http" "QUORATE_PORT_HTTP";
    PortClient "ports.client" "QUORATE_PORT_CLIENT";
    PortPeer "ports.peer" "QUORATE_PORT_PEER";
    PortMetrics "ports.metrics" "QUORATE_PORT_METRICS";
    EtcdDir "etcdDir" "QUORATE_ETCD_DIR";
    Peers "peers" "QUORATE_PEERS";
    DiscoverySrv "discovery.srv" "QUORATE_DISCOVERY_SRV";
    DiscoveryNameservers "discovery.nameservers" "QUORATE_DISCOVERY_NAMESERVERS";
    PeerCidrs "peerCIDRs" "QUORATE_PEER_CIDRS";
    PlacementAfter "placementAfter" "QUORATE_PLACEMENT_AFTER";
    KeepDeletedBackups "keepDeletedBackups" "QUORATE_KEEP_DELETED_BACKUPS";
    RolloutsAtOnce "rollouts.atOnce" "QUORATE_ROLLOUTS_AT_ONCE";
    RolloutsHaltAfter "rollouts.haltAfter" "QUORATE_ROLLOUTS_HALT_AFTER";
    RolloutsTrustedNamespaces "rollouts.trustedNamespaces" "QUORATE_ROLLOUTS_TRUSTED_NAMESPACES";
    LogLevel "logLevel" "QUORATE_LOG_LEVEL";
}

/// A value from outside the file: the key that it overrides, and its origin for messages.
struct Given {
    key: Key,
    origin: &'static str,
}

struct Reader {
    root: Option<Node>,
    given: Vec<Given>,
    problems: Vec<Problem>,
}

pub(super) fn schema() -> serde_json::Value {
    schema::of::<File>()
}

pub(super) fn load(
    text: &str,
    environment: &dyn Fn(&str) -> Option<String>,
    flags: &[(Key, String)],
) -> Result<SiteConfig, ConfigError> {
    let mut reader = Reader { root: None, given: Vec::new(), problems: Vec::new() };
    let mut file = reader.file(text);
    for key in Key::ALL.iter().copied() {
        if let Some(value) = environment(key.variable()).filter(|value| !value.is_empty()) {
            reader.set(&mut file, key, key.variable(), &value);
        }
    }
    for (key, value) in flags {
        reader.set(&mut file, *key, "the command line", value);
    }
    let config = reader.check(file);
    reader.problems.sort_by_key(|problem| problem.line.unwrap_or(u64::MAX));
    match config {
        Some(config) if reader.problems.is_empty() => Ok(config),
        _ => Err(ConfigError { problems: reader.problems }),
    }
}

impl Reader {
    fn file(&mut self, text: &str) -> File {
        let documents = match yaml::documents(text) {
            Ok(documents) => documents,
            Err(problem) => {
                self.problems.push(problem);
                return File::default();
            }
        };
        if let Some(second) = documents.get(1) {
            self.problems.push(Problem::new(
                Some(second.line),
                "",
                "a second document; one file configures one site",
            ));
        }
        self.root = documents.into_iter().next();
        let Some(root) = &self.root else { return File::default() };
        let usable = schema::walk(root, &schema(), "", &mut self.problems).unwrap_or_default();
        // The walk has reported and removed every value with a wrong shape.
        serde_json::from_value(usable).unwrap_or_else(|error| {
            self.problems.push(Problem::new(None, "", error.to_string()));
            File::default()
        })
    }

    fn wrong(&mut self, path: &str, message: impl Into<String>) {
        let top = path.split('[').next().unwrap_or(path);
        let problem = match self.given.iter().rev().find(|given| given.key.path() == top) {
            Some(given) => Problem::new(None, given.origin, message),
            None => Problem::new(self.root.as_ref().map(|root| root.line_of(path)), path, message),
        };
        self.problems.push(problem);
    }

    fn set(&mut self, file: &mut File, key: Key, origin: &'static str, value: &str) {
        self.given.push(Given { key, origin });
        let text = || Some(value.to_owned());
        let list = || Some(value.split(',').map(|part| part.trim().to_owned()).collect());
        match key {
            Key::Site => file.site = text(),
            Key::Region => file.region = text(),
            Key::Zones => file.zones = list(),
            Key::TrustDomain => file.trust_domain = text(),
            Key::Mesh => file.mesh = text(),
            Key::StateDir => file.state_dir = text(),
            Key::Manifests => file.manifests = text(),
            Key::Address => file.address = text(),
            Key::PublicAddress => file.public_address = text(),
            Key::PeerDomain => file.peer_domain = text(),
            Key::EtcdDir => file.etcd_dir = text(),
            Key::DiscoverySrv => value.clone_into(&mut file.discovery.get_or_insert_default().srv),
            Key::DiscoveryNameservers => file.discovery.get_or_insert_default().nameservers = list(),
            Key::PeerCidrs => file.peer_cidrs = list(),
            Key::PlacementAfter => file.placement_after = text(),
            Key::KeepDeletedBackups => file.keep_deleted_backups = text(),
            Key::RolloutsAtOnce => file.rollouts.at_once = self.number(key, value, "a number of etcds"),
            Key::RolloutsHaltAfter => file.rollouts.halt_after = self.number(key, value, "a number of etcds"),
            Key::RolloutsTrustedNamespaces => file.rollouts.trusted_namespaces = list(),
            Key::LogLevel => file.log_level = text(),
            Key::PortAgent => file.ports.agent = self.port(key, value),
            Key::PortMember => file.ports.member = self.port(key, value),
            Key::PortHttp => file.ports.http = self.port(key, value),
            Key::PortClient => file.ports.client = self.port(key, value),
            Key::PortPeer => file.ports.peer = self.port(key, value),
            Key::PortMetrics => file.ports.metrics = self.port(key, value),
            Key::Peers => {
                let peers = value.split(',').map(|part| {
                    let part = part.trim();
                    let (site, endpoint) = part.split_once('=').unwrap_or((part, ""));
                    PeerFile {
                        site: site.to_owned(),
                        endpoint: endpoint.to_owned(),
                        alternatives: None,
                        machine: None,
                    }
                });
                file.peers = Some(peers.collect());
            }
        }
    }

    fn port(&mut self, key: Key, value: &str) -> Option<u16> {
        self.number(key, value, "a port")
    }

    fn number(&mut self, key: Key, value: &str, what: &str) -> Option<u16> {
        let number = value.parse().ok();
        if number.is_none() {
            self.wrong(key.path(), format!("{value:?} is not {what}"));
        }
        number
    }

    fn check(&mut self, file: File) -> Option<SiteConfig> {
        let File {
            site,
            region,
            zones,
            trust_domain,
            mesh,
            state_dir,
            manifests,
            address,
            public_address,
            peer_domain,
            ports,
            etcd_dir,
            discovery,
            peers,
            peer_cidrs,
            placement_after,
            keep_deleted_backups,
            rollouts,
            log_level,
            kubernetes,
        } = file;
        let site = self.required("site", site).and_then(|site| self.named("site", SiteName::new(&site)));
        let zones = self.zones(zones);
        let trust_domain =
            self.required("trustDomain", trust_domain).and_then(|d| self.domain("trustDomain", d));
        let mesh = self.required("mesh", mesh).and_then(|mesh| match mesh.parse::<BootId>() {
            Ok(_) => Some(mesh),
            Err(_) => self
                .none("mesh", format!("{mesh:?} is not a UUID in lower case; `quorate mesh init` makes one")),
        });
        let address = self.required("address", address).and_then(|text| self.ip("address", &text));
        let public_address = public_address.and_then(|text| self.ip("publicAddress", &text));
        let default_domain = match (&site, &trust_domain) {
            (Some(site), Some(domain)) => Some(format!("{site}.{domain}")),
            _ => None,
        };
        let peer_domain = match peer_domain {
            Some(domain) if domain == super::CLUSTER_DOMAIN => Some(domain),
            Some(domain) => self.domain("peerDomain", domain),
            None => default_domain,
        };
        let ports = self.ports(&ports);
        let peers = self.peers(peers.unwrap_or_default(), site.as_ref());
        let discovery = discovery.and_then(|section| self.discovery(&section));
        let peer_cidrs = self.cidrs(&peer_cidrs.unwrap_or_default());
        let placement_after = self.placement_after(placement_after);
        let keep_deleted_backups =
            keep_deleted_backups.and_then(|text| self.duration("keepDeletedBackups", &text));
        let log_level = self.level(log_level);
        let kubernetes =
            kubernetes.and_then(|section| section.check(&mut |path, message| self.wrong(path, message)));
        let is_seed = kubernetes.as_ref().is_some_and(|section| section.gardener.is_some());
        let rollouts = rollouts.check(is_seed, &mut |path, message| self.wrong(path, message));
        Some(SiteConfig {
            site: site?,
            region,
            zones,
            trust_domain: trust_domain?,
            mesh: mesh?,
            state_dir: PathBuf::from(state_dir.unwrap_or_else(|| "/var/lib/quorate".to_owned())),
            manifests: PathBuf::from(manifests.unwrap_or_else(|| "/etc/quorate/federations".to_owned())),
            address: address?,
            public_address,
            peer_domain: peer_domain?,
            ports,
            etcd_dir: etcd_dir.map(PathBuf::from),
            peers,
            discovery,
            peer_cidrs,
            placement_after: placement_after?,
            keep_deleted_backups,
            rollouts,
            log_level,
            kubernetes,
        })
    }

    fn none<T>(&mut self, path: &str, message: impl Into<String>) -> Option<T> {
        self.wrong(path, message);
        None
    }

    fn required(&mut self, path: &'static str, value: Option<String>) -> Option<String> {
        // A value that the walk refused is not missing, and an unreadable file needs no further messages.
        if value.is_none() && !self.problems.iter().any(|p| p.path == path || p.path.is_empty()) {
            let variable = Key::ALL.iter().find(|key| key.path() == path).map_or("", |key| key.variable());
            self.problems.push(Problem::new(None, path, format!("must be given (or {variable})")));
        }
        value
    }

    fn named<T, E: std::fmt::Display>(&mut self, path: &str, name: Result<T, E>) -> Option<T> {
        name.map_err(|error| self.wrong(path, error.to_string())).ok()
    }

    fn ip(&mut self, path: &str, text: &str) -> Option<IpAddr> {
        text.parse().ok().or_else(|| self.none(path, format!("{text:?} is not an IP address")))
    }

    fn zones(&mut self, zones: Option<Vec<String>>) -> Vec<ZoneName> {
        let Some(zones) = zones else { return vec![default_zone()] };
        if zones.is_empty() {
            self.wrong("zones", "must not be empty; leave it out for one zone");
        }
        let mut found: Vec<ZoneName> = Vec::new();
        for (i, zone) in zones.iter().enumerate() {
            let path = format!("zones[{i}]");
            match ZoneName::new(zone) {
                Ok(zone) if found.contains(&zone) => self.wrong(&path, format!("{zone:?} is named twice")),
                Ok(zone) => found.push(zone),
                Err(error) => self.wrong(&path, error.to_string()),
            }
        }
        found
    }

    /// A DNS name: labels of lower-case letters, digits and inner hyphens.
    fn domain(&mut self, path: &str, text: String) -> Option<String> {
        if text.len() <= 253 && text.split('.').all(|label| SiteName::new(label).is_ok()) {
            return Some(text);
        }
        self.none(path, format!("{text:?} is not a domain name in lower case"))
    }

    fn ports(&mut self, file: &PortsFile) -> Ports {
        let PortsFile { agent, member, http, client, peer, metrics } = file;
        let default = Ports::default();
        let ports = Ports {
            agent: agent.unwrap_or(default.agent),
            member: member.unwrap_or(default.member),
            http: http.unwrap_or(default.http),
            client: client.unwrap_or(default.client),
            peer: peer.unwrap_or(default.peer),
            metrics: metrics.unwrap_or(default.metrics),
        };
        let all = [ports.agent, ports.member, ports.http, ports.client, ports.peer, ports.metrics];
        if all.contains(&0) {
            self.wrong("ports", "0 is not a port");
        } else if let Some(collision) = ports.collision() {
            self.wrong("ports", format!("{collision}; each member takes the base + 10 x its ordinal"));
        }
        ports
    }

    fn peers(&mut self, peers: Vec<PeerFile>, own: Option<&SiteName>) -> Vec<Peer> {
        let mut found: Vec<Peer> = Vec::new();
        for (i, PeerFile { site, endpoint, alternatives, machine }) in peers.into_iter().enumerate() {
            let path = format!("peers[{i}].site");
            let Some(site) = self.named(&path, SiteName::new(&site)) else { continue };
            if own == Some(&site) {
                self.wrong(&path, format!("{site:?} is this site; list only the others"));
            }
            if found.iter().any(|peer| peer.site == site) {
                self.wrong(&path, format!("{site:?} is named twice"));
            }
            let alternatives = alternatives.unwrap_or_default();
            let further =
                alternatives.iter().enumerate().map(|(k, text)| (format!("alternatives[{k}]"), text));
            for (field, text) in std::iter::once(("endpoint".to_owned(), &endpoint)).chain(further) {
                if !is_endpoint(text) {
                    let message = format!("{text:?} is not host:port, for example \"west.example.com:8443\"");
                    self.wrong(&format!("peers[{i}].{field}"), message);
                }
            }
            found.push(Peer { site, endpoint, alternatives, machine: machine == Some(true) });
        }
        found
    }

    fn discovery(&mut self, DiscoveryFile { srv, nameservers }: &DiscoveryFile) -> Option<Discovery> {
        let servers = nameservers.iter().flatten().enumerate();
        let nameservers = servers
            .filter_map(|(i, text)| {
                self.named(&format!("discovery.nameservers[{i}]"), discovery::nameserver(text))
            })
            .collect();
        let domain = srv.trim_start_matches(discovery::SERVICE).trim_end_matches('.').to_lowercase();
        Some(Discovery { srv: self.domain("discovery.srv", domain)?, nameservers })
    }

    fn cidrs(&mut self, cidrs: &[String]) -> Vec<Cidr> {
        let mut found = Vec::new();
        for (i, text) in cidrs.iter().enumerate() {
            found.extend(self.named(&format!("peerCIDRs[{i}]"), text.parse::<Cidr>()));
        }
        found
    }

    fn placement_after(&mut self, text: Option<String>) -> Option<Duration> {
        // A shorter time contains too few measurements.
        const LEAST: Duration = Duration::from_secs(10);
        let text = text.unwrap_or_else(|| "10m".to_owned());
        match self.duration("placementAfter", &text)? {
            duration if duration >= LEAST => Some(duration),
            _ => self.none("placementAfter", format!("{text:?} is shorter than 10s")),
        }
    }

    fn duration(&mut self, path: &str, text: &str) -> Option<Duration> {
        duration::read(text).or_else(|| {
            self.none(path, format!("{text:?} is not a duration such as \"90s\", \"10m\" or \"1h\""))
        })
    }

    fn level(&mut self, level: Option<String>) -> String {
        const LEVELS: [&str; 6] = ["error", "warn", "info", "debug", "trace", "off"];
        let level = level.unwrap_or_else(|| "info".to_owned());
        for part in level.split(',') {
            let word = part.rsplit('=').next().unwrap_or(part).trim();
            if !LEVELS.contains(&word) {
                let hint = nearest(word, LEVELS.into_iter());
                self.wrong("logLevel", format!("{word:?} is not one of {}{hint}", LEVELS.join(", ")));
            }
        }
        level
    }
}

/// `host:port`, with an IPv6 address in brackets.
pub fn is_endpoint(text: &str) -> bool {
    let Some((host, port)) = text.rsplit_once(':') else { return false };
    let host_ok = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(v6) => v6.parse::<std::net::Ipv6Addr>().is_ok(),
        None => !host.is_empty() && host.split('.').all(|label| SiteName::new(&label.to_lowercase()).is_ok()),
    };
    host_ok && port.parse::<u16>().is_ok_and(|port| port > 0)
}
