//! The one way to the peer port of a member, for raft and for probes (docs/internals/networking.md).

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::net::TcpStream;

/// The head start of each address over the next one (RFC 8305).
pub(super) const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// Which addresses may be dialled.
pub type Permits = Arc<dyn Fn(IpAddr) -> bool + Send + Sync>;

/// What is tried before the name in a peer URL.
#[derive(Clone, Default)]
pub struct Way {
    /// What the member's site has published, each as `host:port`.
    pub published: Vec<String>,
    /// Which of their addresses may be dialled; none = all.
    pub permits: Option<Permits>,
}

impl Way {
    /// Connects to the first published address that answers, or else to `name` (`host:port`), within `named` if that
    /// is given. It has no deadline of its own.
    ///
    /// Each call begins at another address. So one that accepts connections and leads nowhere fails only some of them.
    pub async fn connect(&self, name: &str, named: Option<&Permits>) -> io::Result<TcpStream> {
        let (head, tail) = self.published.split_at(rand::random_range(0..self.published.len().max(1)));
        let published = tail.iter().chain(head).map(|address| (address.as_str(), self.permits.as_ref()));
        let attempts: Vec<_> =
            published.chain([(name, named)]).map(|(at, permits)| reach(at, permits, at != name)).collect();
        first(attempts).await
    }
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
        let way = Way { published, permits: Some(Arc::new(|ip| ip != IpAddr::from([127, 0, 0, 3]))) };
        let reached = async || way.connect(&name, None).await.unwrap().peer_addr().unwrap().ip().to_string();
        let mut used = std::collections::BTreeSet::new();
        for _ in 0..64 {
            used.insert(reached().await);
        }
        assert!(used.into_iter().eq(["127.0.0.1", "127.0.0.2"]));
        listeners.drain(..2);
        assert_eq!(reached().await, "127.0.0.4");
    }
}
