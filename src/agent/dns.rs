//! DNS queries whose answers are cached for their TTL.

use std::net::SocketAddr;
use std::sync::OnceLock;
use std::time::Duration;

use hickory_resolver::TokioResolver;
use hickory_resolver::config::{LookupIpStrategy, NameServerConfig, ResolverConfig};
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::proto::rr::RData;

use crate::fault::Fault;

/// The bounds of a TTL. Asking more often than the lower one finds nothing new.
pub const MIN_TTL: Duration = Duration::from_secs(5);
const MAX_TTL: Duration = Duration::from_mins(5);
/// A record that is about to be created should not wait for the negative TTL of its zone.
const MAX_NEGATIVE_TTL: Duration = Duration::from_secs(30);

/// A resolver that is set up at its first query. The default one asks the servers of the system.
#[derive(Default)]
pub struct Dns {
    nameservers: Vec<SocketAddr>,
    resolver: OnceLock<Result<TokioResolver, String>>,
}

impl Dns {
    /// Asks these servers, if there are any.
    pub fn new(nameservers: Vec<SocketAddr>) -> Self {
        Self { nameservers, resolver: OnceLock::new() }
    }

    fn resolver(&self) -> Result<&TokioResolver, Fault> {
        let server = |address: &SocketAddr| {
            let mut server = NameServerConfig::udp_and_tcp(address.ip());
            server.connections.iter_mut().for_each(|connection| connection.port = address.port());
            server
        };
        let build = || {
            let mut builder = if self.nameservers.is_empty() {
                TokioResolver::builder_tokio()?
            } else {
                let config = ResolverConfig::from_name_servers(self.nameservers.iter().map(server).collect());
                TokioResolver::builder_with_config(config, TokioRuntimeProvider::default())
            };
            let options = builder.options_mut();
            (options.positive_min_ttl, options.positive_max_ttl) = (Some(MIN_TTL), Some(MAX_TTL));
            options.negative_max_ttl = Some(MAX_NEGATIVE_TTL);
            options.ip_strategy = LookupIpStrategy::Ipv4AndIpv6;
            builder.build()
        };
        let resolver = self.resolver.get_or_init(|| build().map_err(|error| error.to_string()));
        resolver.as_ref().map_err(|error| Fault::new(format!("cannot set up DNS: {error}")))
    }

    /// The addresses of a host, sorted.
    pub async fn addresses(&self, host: &str, port: u16) -> Result<Vec<SocketAddr>, Fault> {
        let found = Box::pin(self.resolver()?.lookup_ip(host)).await;
        let found = found.map_err(|error| Fault::new(format!("cannot resolve {host}: {error}")))?;
        let mut addresses: Vec<_> = found.iter().map(|ip| SocketAddr::new(ip, port)).collect();
        addresses.sort();
        Ok(addresses)
    }

    /// The hosts and ports of the SRV records of a name, by priority.
    pub async fn targets(&self, name: &str) -> Result<Vec<(String, u16)>, Fault> {
        let found = Box::pin(self.resolver()?.srv_lookup(name)).await;
        let found = found.map_err(|error| Fault::new(format!("cannot resolve {name}: {error}")))?;
        let target = |data: &RData| match data {
            RData::SRV(srv) if !srv.target.is_root() => {
                Some((srv.priority, srv.target.to_lowercase().to_ascii(), srv.port))
            }
            _ => None,
        };
        let mut targets: Vec<_> = found.answers().iter().filter_map(|record| target(&record.data)).collect();
        targets.sort();
        Ok(targets.into_iter().map(|(_, host, port)| (host, port)).collect())
    }
}
