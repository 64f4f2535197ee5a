//! A TCP proxy for applications of other sites: it forwards to etcd's client port. TLS is end to end between
//! application and etcd.
//!
//! An application keeps its connection to a remote member even when it has a local member again, and etcd cannot be
//! asked to close it. So these connections go through this proxy, which closes them at a moment without a pending
//! request: the application reconnects and finds the nearest member.

mod closing;

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_core::federation::member::{MemberReport, Process};
use quorate_link::clock::Clock;
use quorate_link::shutdown::Shutdown;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use self::closing::{Step, Traffic};

/// Maximum number of concurrent connections: an API server has some dozens, and a site may have many API servers.
const MOST: usize = 4_096;
/// How long an application may take to close its side.
const LINGER: Duration = Duration::from_secs(1);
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
                    if let Err(error) = forward(stream, client, release, end).await {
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

async fn forward(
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
    let released = async {
        tokio::select! {
            () = end.signalled() => {}
            // The sender exists as long as the supervisor.
            _ = release.changed() => {}
        }
    };
    let traffic = Mutex::new(Traffic::default());
    let (mut from_application, to_application) = application.split();
    let (from_etcd, to_etcd) = etcd.split();
    tokio::select! {
        biased;
        Err(error) = requests(&mut from_application, to_etcd, &traffic) => return Err(error),
        done = answers(from_etcd, to_application, &traffic, released) => done?,
    }
    // Unread bytes would turn the close into a reset, which can discard the last answer.
    let _ =
        tokio::time::timeout(LINGER, tokio::io::copy(&mut from_application, &mut tokio::io::sink())).await;
    Ok(())
}

async fn requests(
    from: &mut ReadHalf<'_>,
    mut to: WriteHalf<'_>,
    traffic: &Mutex<Traffic>,
) -> io::Result<()> {
    let mut buffer = Vec::with_capacity(BUFFER);
    while from.read_buf(&mut buffer).await? > 0 {
        traffic.lock().request(&buffer);
        to.write_all(&buffer).await?;
        buffer.clear();
    }
    to.shutdown().await
}

/// Forwards until etcd closes the connection, or until a suitable moment after the `release`.
async fn answers(
    mut from: ReadHalf<'_>,
    mut to: WriteHalf<'_>,
    traffic: &Mutex<Traffic>,
    release: impl Future<Output = ()>,
) -> io::Result<()> {
    let (clock, mut release, mut released) = (Clock::start(), std::pin::pin!(release), None);
    let mut unsent = Vec::with_capacity(BUFFER);
    loop {
        let known = unsent.len();
        tokio::select! {
            biased;
            () = &mut release, if released.is_none() => released = Some(clock.now_ms()),
            read = from.read_buf(&mut unsent) => if !matches!(read, Ok(1..)) { break },
            () = tokio::time::sleep(POLL_INTERVAL), if released.is_some() => {}
        }
        traffic.lock().answer(unsent.get(known..).unwrap_or_default(), clock.now_ms());
        let step = traffic.lock().step(unsent.len(), released, clock.now_ms());
        match step {
            Step::Forward => {
                to.write_all(&unsent).await?;
                unsent.clear();
            }
            Step::Hold => {}
            Step::Close => break,
        }
    }
    // Puts the end of the answer and the FIN into one segment.
    #[cfg(target_os = "linux")]
    rustix::net::sockopt::set_tcp_cork(to.as_ref(), true)?;
    to.write_all(&unsent).await?;
    to.shutdown().await
}

#[cfg(test)]
mod tests {
    use quorate_core::federation::layout::default_zone;
    use quorate_core::id::{SiteName, Slot};

    use super::closing::tests::record;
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
        application.write_all(&record(100)).await.unwrap();
        etcd.read_exact(&mut text).await.unwrap();
        // A control frame of HTTP/2, not an answer.
        etcd.write_all(&record(30)).await.unwrap();
        application.read_exact(&mut text[..30]).await.unwrap();
        fixture.release.send_modify(|count| *count += 1);
        // The request is pending for much longer than the quiet period.
        let early = tokio::time::timeout(Duration::from_millis(150), application.read(&mut text)).await;
        assert!(early.is_err(), "ended without the answer");
        etcd.write_all(&record(100)).await.unwrap();
        application.read_exact(&mut text).await.unwrap();
        assert_eq!(text[..], record(100));
        let end = tokio::time::timeout(Duration::from_secs(5), application.read(&mut text)).await;
        assert_eq!(end.unwrap().unwrap(), 0);
        // A later connection stays open.
        let mut next = TcpStream::connect(fixture.address).await.unwrap();
        let (mut etcd, _) = fixture.etcd.accept().await.unwrap();
        etcd.write_all(&record(100)).await.unwrap();
        next.read_exact(&mut text).await.unwrap();
        let stays = tokio::time::timeout(Duration::from_millis(150), next.read(&mut text)).await;
        assert!(stays.is_err());
        assert_eq!(fixture.shutdown.finish(Duration::from_secs(5)).await, 0);
    }

    #[tokio::test]
    async fn the_close_arrives_with_the_last_answer() {
        let fixture = fixture(Process::Running).await;
        let mut application = TcpStream::connect(fixture.address).await.unwrap();
        let (mut etcd, _) = fixture.etcd.accept().await.unwrap();
        fixture.release.send_modify(|count| *count += 1);
        etcd.write_all(&record(100)).await.unwrap();
        application.read_exact(&mut [0; 100]).await.unwrap();
        // This read does not wait: there is no moment in which the application would send its next request.
        assert_eq!(io::Read::read(&mut application.into_std().unwrap(), &mut [0]).unwrap(), 0);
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
