//! The one way to the peer port of a member, for raft and for probes (docs/internals/networking.md).

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use quorate_core::id::PeerUrl;
use tokio::net::TcpStream;

/// The head start of each address over the next one (RFC 8305).
pub(super) const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// Which addresses may be dialled.
pub type Permits = Arc<dyn Fn(IpAddr) -> bool + Send + Sync>;

/// What is tried besides the name in a peer URL.
#[derive(Clone, Default)]
pub struct Way {
    /// What the member's site has published, each as `host:port`.
    pub published: Vec<String>,
    /// Which of their addresses may be dialled; none = all.
    pub permits: Option<Permits>,
    /// Whether only the name is used if it resolves.
    pub prefers_name: bool,
}

impl Way {
    /// The way to a member. The operator of a machine may have given its name another address than the one that it
    /// publishes, such as that of a tunnel. The name of a Service leads nowhere else.
    pub fn to(url: &PeerUrl, published: Vec<String>, permits: Permits) -> Self {
        Self { published, permits: Some(permits), prefers_name: !url.is_service() }
    }

    /// Connects to the first published address that answers, or else to `name` (`host:port`), within `named` if that
    /// is given. It has no deadline of its own.
    ///
    /// Each call begins at another address. So one that accepts connections and leads nowhere fails only some of them.
    pub async fn connect(&self, name: &str, named: Option<&Permits>) -> io::Result<TcpStream> {
        if self.prefers_name && !self.published.is_empty() && resolves(name, ATTEMPT_DELAY).await {
            return reach(name, named, false).await;
        }
        let (head, tail) = self.published.split_at(rand::random_range(0..self.published.len().max(1)));
        let published = tail.iter().chain(head).map(|address| (address.as_str(), self.permits.as_ref()));
        let attempts: Vec<_> =
            published.chain([(name, named)]).map(|(at, permits)| reach(at, permits, at != name)).collect();
        first(attempts).await
    }
}

/// Whether the name in `host:port` gets an address within this time.
pub async fn resolves(name: &str, within: Duration) -> bool {
    Box::pin(tokio::time::timeout(within, tokio::net::lookup_host(name)))
        .await
        .is_ok_and(|found| found.is_ok())
}

/// Connects to `host:port`. A name is resolved each time, since a load balancer may have got other addresses.
async fn reach(address: &str, permits: Option<&Permits>, is_published: bool) -> io::Result<TcpStream> {
    let attempt = async {
        let found = tokio::net::lookup_host(address).await?;
        let permitted = found.filter(|found| permits.is_none_or(|permits| permits(found.ip())));
        first(permitted.map(TcpStream::connect).collect()).await
    };
    let located = |error: io::Error| {
        if is_published { io::Error::new(error.kind(), format!("{address}: {error}")) } else { error }
    };
    Box::pin(attempt).await.map_err(located)
}

/// The first success, or else the first failure. An attempt begins when one before it has failed or is late.
async fn first<T>(attempts: Vec<impl Future<Output = io::Result<T>>>) -> io::Result<T> {
    let (mut waiting, mut running, mut failure) = (attempts.into_iter(), FuturesUnordered::new(), None);
    loop {
        running.extend(waiting.next());
        tokio::select! {
            done = running.next() => match done {
                Some(Ok(success)) => return Ok(success),
                Some(Err(error)) => failure = failure.or(Some(error)),
                None => break,
            },
            () = tokio::time::sleep(ATTEMPT_DELAY), if waiting.len() > 0 => {}
        }
    }
    let outside = "it has no address within peerCIDRs and outside this host";
    Err(failure.unwrap_or_else(|| io::Error::new(io::ErrorKind::PermissionDenied, outside)))
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use tokio::net::TcpListener;

    use super::*;
    use crate::clock::Clock;

    #[tokio::test(start_paused = true)]
    async fn a_refusal_costs_no_time_and_silence_only_a_head_start() {
        let refuses = || std::future::ready(Err(io::Error::other("refused"))).boxed();
        let (clock, answers) = (Clock::start(), std::future::ready(Ok(())).boxed());
        first(vec![refuses(), std::future::pending().boxed(), refuses(), answers]).await.unwrap();
        assert_eq!(clock.elapsed(), ATTEMPT_DELAY);
        assert_eq!(first(vec![refuses(), refuses()]).await.unwrap_err().to_string(), "refused");
    }

    #[tokio::test]
    async fn every_permitted_address_is_used_and_the_name_comes_last() {
        let mut listeners = Vec::new();
        for host in 1..=4 {
            listeners.push(TcpListener::bind(format!("127.0.0.{host}:0")).await.unwrap());
        }
        let mut published: Vec<_> =
            listeners.iter().map(|one| one.local_addr().unwrap().to_string()).collect();
        let name = published.pop().unwrap();
        published[0] = published[0].replace("127.0.0.1", "localhost");
        let way = Way {
            published,
            permits: Some(Arc::new(|ip| ip != IpAddr::from([127, 0, 0, 3]))),
            prefers_name: false,
        };
        let reached = async || way.connect(&name, None).await.unwrap().peer_addr().unwrap().ip().to_string();
        let mut used = std::collections::BTreeSet::new();
        for _ in 0..64 {
            used.insert(reached().await);
        }
        assert!(used.into_iter().eq(["127.0.0.1", "127.0.0.2"]));
        let named = Way { prefers_name: true, ..way.clone() }.connect(&name, None).await.unwrap();
        assert_eq!(named.peer_addr().unwrap().to_string(), name);
        listeners.drain(..2);
        assert_eq!(reached().await, "127.0.0.4");
    }
}
