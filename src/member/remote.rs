//! A TCP proxy for applications of other sites: it forwards to etcd's client port. TLS is end to end between
//! application and etcd.
//!
//! An application keeps its connection to a remote member even when it has a local member again, and etcd cannot be
//! asked to close it. So these connections go through this proxy, which closes them at a moment without a pending
//! request: the application reconnects and finds the nearest member.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate_core::federation::member::{MemberReport, Process};
use quorate_link::clock::Clock;
use quorate_link::shutdown::Shutdown;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

/// Maximum number of concurrent connections: an API server has some dozens, and a site may have many API servers.
const MOST: usize = 4_096;
/// When a connection is closed, counted from an answer of etcd. A request that crosses the close fails, and an
/// application is least likely to send one right after an answer.
const AFTER_ANSWER_MS: std::ops::Range<u64> = 3..15;
/// A connection without requests for this long is closed at any moment.
const IDLE_MS: u64 = 1_000;
/// Shorter reads are control frames of HTTP/2 in a TLS record, such as a ping: neither a request nor an answer.
const CONTENT: usize = 66;
/// A connection that is never quiet is closed after this time.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(1);
const BUFFER: usize = 32 << 10;

/// Closes all open connections when its number rises.
pub(crate) type Release = watch::Sender<u64>;

/// Forwards connections from `listener` to etcd at `client` while etcd serves clients. When the stop is requested, new
/// connections are no longer directed here; after `after` the open ones are closed gracefully.
pub(crate) async fn serve(
    listener: TcpListener,
    client: SocketAddr,
    report: watch::Receiver<MemberReport>,
    release: watch::Receiver<u64>,
    (shutdown, after): (Shutdown, Duration),
) {
    let end = Shutdown::new();
    let (stops, ends) = (shutdown.clone(), end.clone());
    shutdown.spawn(async move {
        stops.signalled().await;
        tokio::time::sleep(after).await;
        ends.start();
    });
    let places = std::sync::Arc::new(tokio::sync::Semaphore::new(MOST));
    loop {
        let accepted = tokio::select! {
            () = end.signalled() => return,
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok((stream, source)) => {
                // A seed that is not recorded yet listens elsewhere, and no client may write to it.
                let open = report.borrow().process == Process::Running;
                let Ok(place) = std::sync::Arc::clone(&places).try_acquire_owned() else { continue };
                if !open {
                    continue;
                }
                let (release, end) = (release.clone(), end.clone());
                shutdown.spawn(async move {
                    if let Err(error) = lead(stream, client, release, end).await {
                        tracing::debug!(%source, %error, "the connection of a remote client ended");
                    }
                    drop(place);
                });
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept connections of remote clients");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

/// The last request or answer on a connection.
struct LastActivity {
    clock: Clock,
    /// Its time in ms, times two; odd if it was a request.
    moved: AtomicU64,
}

impl LastActivity {
    fn note(&self, request: bool) {
        self.moved.store(self.clock.now_ms() << 1 | u64::from(request), Ordering::Relaxed);
    }

    /// Whether the connection may be closed now.
    fn quiet(&self) -> bool {
        let moved = self.moved.load(Ordering::Relaxed);
        moved & 1 == 0 && is_pause(self.clock.now_ms().saturating_sub(moved >> 1))
    }
}

/// Whether no request is expected so long after the last answer.
fn is_pause(age_ms: u64) -> bool {
    AFTER_ANSWER_MS.contains(&age_ms) || age_ms >= IDLE_MS
}

async fn lead(
    mut application: TcpStream,
    client: SocketAddr,
    mut release: watch::Receiver<u64>,
    end: Shutdown,
) -> io::Result<()> {
    release.mark_unchanged();
    let mut etcd = TcpStream::connect(client).await?;
    for stream in [&application, &etcd] {
        stream.set_nodelay(true)?;
    }
    let last = LastActivity { clock: Clock::start(), moved: AtomicU64::new(1) };
    let (from_application, to_application) = application.split();
    let (from_etcd, to_etcd) = etcd.split();
    let both = async {
        let requests = carry(from_application, to_etcd, || last.note(true));
        let answers = carry(from_etcd, to_application, || last.note(false));
        // Each direction is closed separately, so that data in flight still arrives.
        futures::future::try_join(requests, answers).await.map(drop)
    };
    let ended = async {
        tokio::select! {
            () = end.signalled() => {}
            // The sender exists as long as the supervisor.
            _ = release.changed() => {}
        }
        let clock = Clock::start();
        while !last.quiet() && clock.elapsed() < RELEASE_TIMEOUT {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    tokio::select! {
        done = both => done,
        () = ended => Ok(()),
    }
}

async fn carry(
    mut from: tokio::net::tcp::ReadHalf<'_>,
    mut to: tokio::net::tcp::WriteHalf<'_>,
    moved: impl Fn(),
) -> io::Result<()> {
    let mut buffer = vec![0; BUFFER];
    loop {
        let length = from.read(&mut buffer).await?;
        if length == 0 {
            return to.shutdown().await;
        }
        if length >= CONTENT {
            moved();
        }
        to.write_all(buffer.get(..length).unwrap_or_default()).await?;
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::federation::layout::default_zone;
    use quorate_core::id::{SiteName, Slot};

    use super::*;

    struct Fixture {
        etcd: TcpListener,
        address: SocketAddr,
        report: watch::Sender<MemberReport>,
        release: Release,
        shutdown: Shutdown,
    }

    async fn fixture(process: Process) -> Fixture {
        let [etcd, listener] = [0; 2].map(|_| TcpListener::bind("127.0.0.1:0"));
        let (etcd, listener) = (etcd.await.unwrap(), listener.await.unwrap());
        let slot = Slot { site: SiteName::new("west").unwrap(), ordinal: 0, zone: default_zone() };
        let report = watch::Sender::new(MemberReport { process, ..MemberReport::unknown(slot) });
        let (release, shutdown) = (Release::new(0), Shutdown::new());
        let (address, client) = (listener.local_addr().unwrap(), etcd.local_addr().unwrap());
        shutdown.spawn(serve(
            listener,
            client,
            report.subscribe(),
            release.subscribe(),
            (shutdown.clone(), Duration::ZERO),
        ));
        Fixture { etcd, address, report, release, shutdown }
    }

    #[tokio::test]
    async fn a_connection_ends_after_the_answer_and_not_before() {
        let fixture = fixture(Process::Running).await;
        let mut application = TcpStream::connect(fixture.address).await.unwrap();
        let (mut etcd, _) = fixture.etcd.accept().await.unwrap();
        let mut text = [0; 100];
        application.write_all(&[1; 100]).await.unwrap();
        etcd.read_exact(&mut text).await.unwrap();
        // A control frame of HTTP/2, not an answer.
        etcd.write_all(&[2; 30]).await.unwrap();
        application.read_exact(&mut text[..30]).await.unwrap();
        fixture.release.send_modify(|count| *count += 1);
        // The request is pending for much longer than the quiet period.
        let early = tokio::time::timeout(Duration::from_millis(150), application.read(&mut text)).await;
        assert!(early.is_err(), "ended without the answer");
        etcd.write_all(&[3; 100]).await.unwrap();
        application.read_exact(&mut text).await.unwrap();
        assert_eq!(text, [3; 100]);
        let end = tokio::time::timeout(Duration::from_secs(5), application.read(&mut text)).await;
        assert_eq!(end.unwrap().unwrap(), 0);
        // A later connection stays open.
        let mut next = TcpStream::connect(fixture.address).await.unwrap();
        let (mut etcd, _) = fixture.etcd.accept().await.unwrap();
        etcd.write_all(&[4; 100]).await.unwrap();
        next.read_exact(&mut text).await.unwrap();
        let stays = tokio::time::timeout(Duration::from_millis(150), next.read(&mut text)).await;
        assert!(stays.is_err());
        assert_eq!(fixture.shutdown.finish(Duration::from_secs(5)).await, 0);
    }

    #[test]
    fn a_connection_is_not_closed_when_the_next_request_may_be_on_its_way() {
        assert_eq!([0, 5, 49, 500, 1_000].map(is_pause), [false, true, false, false, true]);
    }

    #[tokio::test]
    async fn no_client_is_admitted_before_etcd_serves() {
        let fixture = fixture(Process::Starting).await;
        let mut text = [0; 1];
        let mut early = TcpStream::connect(fixture.address).await.unwrap();
        assert!(early.read(&mut text).await.map_or(true, |length| length == 0));
        fixture.report.send_modify(|report| report.process = Process::Running);
        let _application = TcpStream::connect(fixture.address).await.unwrap();
        fixture.etcd.accept().await.unwrap();
    }
}
