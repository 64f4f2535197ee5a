//! Checks whether an address is reachable from each site, before an external etcd is adopted.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_api::config::Cidr;
use quorate_api::peer::ReachRequest;
use quorate_api::peer::peer_client::PeerClient;
use quorate_api::routes::leads_out;
use quorate_core::controller::Sender;
use quorate_core::id::SiteName;
use quorate_link::transport::Channel;

use super::Mesh;

/// Timeout for a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// Connects to an address (host:port), within peerCIDRs only, so that the agent cannot be misused to scan networks.
/// Without peerCIDRs the address must lead out of this host.
pub(super) async fn dial(allowed: &[Cidr], address: &str) -> Result<(), String> {
    let attempt = async {
        let found = tokio::net::lookup_host(address).await.map_err(|error| error.to_string())?;
        let mut last = "the name has no address".to_owned();
        for candidate in found {
            let ip = candidate.ip();
            if allowed.is_empty() && !leads_out(ip) {
                last = format!("{ip} is no address of another site");
                continue;
            }
            if !allowed.is_empty() && !allowed.iter().any(|cidr| cidr.contains(ip)) {
                last = format!("{ip} is outside peerCIDRs");
                continue;
            }
            match tokio::net::TcpStream::connect(candidate).await {
                Ok(_) => return Ok(()),
                Err(error) => last = error.to_string(),
            }
        }
        Err(last)
    };
    tokio::time::timeout(CONNECT_TIMEOUT, attempt)
        .await
        .unwrap_or_else(|_| Err(format!("no connection within {CONNECT_TIMEOUT:?}")))
}

impl Mesh {
    /// The error of a connection from this site and from each peer to an address; none if it is reachable.
    pub async fn reach(self: &Arc<Self>, address: &str) -> BTreeMap<SiteName, Option<String>> {
        let ask = |(site, channel): (SiteName, Channel)| async move {
            let envelope = Some(self.envelope(None, Sender::default()));
            let mut request = tonic::Request::new(ReachRequest { envelope, address: address.to_owned() });
            request.set_timeout(super::CALL_TIMEOUT);
            let answer = PeerClient::new(channel).reach(request).await;
            let error = match answer {
                Ok(reply) => reply.into_inner().error,
                Err(status) => format!("the agent does not answer: {}", status.message()),
            };
            (site, Some(error).filter(|error| !error.is_empty()))
        };
        let asked = futures::future::join_all(self.channels().into_iter().map(ask));
        let (others, own) = futures::future::join(asked, dial(&self.from, address)).await;
        others.into_iter().chain([(self.site.clone(), own.err())]).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_open_port_is_reached_and_only_where_peers_may_be() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let here: [Cidr; 1] = ["127.0.0.0/8".parse().unwrap()];
        assert_eq!(dial(&here, &address).await, Ok(()));
        let refused = dial(&[], &address).await.unwrap_err();
        assert!(refused.contains("no address of another site"), "{refused}");
        let elsewhere: Cidr = "10.0.0.0/8".parse().unwrap();
        let refused = dial(&[elsewhere], &address).await.unwrap_err();
        assert!(refused.contains("outside peerCIDRs"), "{refused}");
        drop(listener);
        assert!(dial(&here, &address).await.is_err());
        assert!(dial(&[], "no-port").await.is_err());
    }
}
