//! The arguments with which etcd is started.

use std::net::SocketAddr;

use quorate_core::comparison;
use quorate_core::federation::{self, member::EtcdOptions};
use quorate_core::reason::{Code, Reason};
use quorate_link::etcd::flags::{self, ClientTls, Flags, Minor, PeerTls, Start};
use quorate_link::host;
use quorate_link::options::Options;
use quorate_link::pki::peer_common_name;

use crate::guard::{Permit, StartMode};
use crate::root;
use crate::volume::Volume;

/// Why no command line can be built.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// There is no free loopback port.
    #[error("cannot find a free loopback port for the first start of a seed")]
    PrivatePort(#[source] std::io::Error),
    /// The arguments cannot be rendered.
    #[error(transparent)]
    Flags(#[from] flags::Error),
}

impl Error {
    /// The reason that the status shows for the host of this site.
    pub fn problem(&self) -> Reason {
        host::problem(self).unwrap_or_else(|| Reason::new(Code::HostFault).detail(self.to_string()))
    }
}

/// Checks that the ports of this start are free: etcd itself would only exit with a line in its log.
pub fn ports_free(options: &Options, permit: &Permit) -> Result<(), Reason> {
    let ports = options.ports;
    let client = (!permit.private()).then_some(ports.client);
    let all = peer_ports(options, permit).into_iter().chain([ports.metrics]).chain(client);
    all.into_iter().try_for_each(|port| host::listens(options.address(port)))
}

/// Where etcd listens for peers: on the port of its slot, unless its peer URL is being changed.
pub(crate) fn peer_ports(options: &Options, permit: &Permit) -> Vec<u16> {
    match permit.grant.settings.peer_ports.as_slice() {
        [] => vec![options.ports.peer],
        ports => ports.to_vec(),
    }
}

/// The arguments for a permitted start.
pub fn arguments(
    options: &Options,
    volume: &Volume,
    minor: Minor,
    permit: &Permit,
) -> Result<Vec<String>, Error> {
    let Permit { how, grant, incarnation: _ } = permit;
    let EtcdOptions { version: _, heartbeat_ms, election_ms, quota_bytes, peer_ports: _, trusts: _, flags } =
        &grant.settings;
    let further = flags.iter().map(|flag| federation::flags::argument(flag, minor == Minor::V3_5));
    let ports = options.ports;
    let tls = &options.certificates;
    let url = |port| format!("https://{}", options.address(port));
    let client = if permit.private() { private_client_url()? } else { url(ports.client) };
    let start = match how {
        StartMode::New => Start::Seed,
        StartMode::Join => {
            let members = grant.initial_cluster.iter().map(|(name, url)| (name.to_string(), url.to_string()));
            Start::Join { members: members.collect() }
        }
        // Without the member list: if the directory disappeared after the guard had checked it, etcd exits instead of
        // starting with empty data under an id that may have voted.
        StartMode::Resume => Start::Resume,
    };
    let flags = Flags {
        minor,
        name: grant.name.to_string(),
        data_dir: volume.data(),
        start,
        token: grant.token(),
        peer_url: grant.peer_url.to_string(),
        listen_peer: peer_ports(options, permit).into_iter().map(url).collect(),
        client_urls: options.client_urls.clone(),
        listen_client: vec![client],
        listen_metrics: Some(format!("http://{}", metrics(options))),
        peer_tls: PeerTls {
            server: tls.peer(),
            client: tls.peer_client(),
            trusted: tls.peer_roots.clone(),
            common_name: (!options.external_peers).then(|| peer_common_name(&grant.uid.to_string())),
        },
        client_tls: ClientTls { server: tls.client(), trusted: root::trusted_roots(options) },
        heartbeat_ms: (*heartbeat_ms).into(),
        election_ms: (*election_ms).into(),
        quota_bytes: Some(*quota_bytes),
        auto_compaction: None,
        snapshot_catchup_entries: None,
        watch_progress: None,
        check_at_start: database(volume).is_none_or(comparison::is_small),
        extensive_metrics: false,
        log_level: "info".to_owned(),
        extra: further.collect(),
    };
    Ok(flags.render()?)
}

/// The variables that make etcd reach its peers through a proxy. Its gRPC clients would use that too: the one behind
/// its JSON API, which calls its own client port, and the one that sends traces.
pub fn through(proxy: SocketAddr, options: &Options, permit: &Permit) -> [(&'static str, String); 2] {
    let flags = permit.grant.settings.flags.iter();
    let traces =
        flags.filter_map(|flag| flag.strip_prefix("distributed-tracing-address=")?.rsplit('/').next());
    let direct: Vec<_> =
        traces.map(str::to_owned).chain([options.address(options.ports.client).to_string()]).collect();
    [("HTTPS_PROXY", format!("http://{proxy}")), ("NO_PROXY", direct.join(","))]
}

/// The size of the existing database.
fn database(volume: &Volume) -> Option<u64> {
    std::fs::metadata(volume.data().join("member/snap/db")).ok().map(|file| file.len())
}

/// A random loopback URL for a seed that is not recorded yet (docs/internals/agreement.md): a higher ballot could discard
/// the seed, and with it everything that clients had written.
fn private_client_url() -> Result<String, Error> {
    Ok(format!("https://{}", crate::rescue::free().map_err(Error::PrivatePort)?))
}

/// etcd's health and metrics port.
pub fn metrics(options: &Options) -> SocketAddr {
    options.address(options.ports.metrics)
}
