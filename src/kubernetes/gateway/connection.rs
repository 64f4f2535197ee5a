//! One connection through the gateway: its name is read, and its bytes are copied unchanged.

use std::cell::Cell;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::time::Duration;

use quorate_link::transport::dial::CONNECT_TIMEOUT;
use rustix::net::sockopt;
use rustix::pipe::{self, PipeFlags, SpliceFlags};
use rustls::server::Acceptor;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, Interest};
use tokio::net::TcpStream;
use tokio::net::tcp::{ReadHalf, WriteHalf};

use super::routes::Hello;

/// Several times the size of a ClientHello with post-quantum keys.
const MAX_HELLO: usize = 16 << 10;
const PIPE_SIZE: usize = 256 << 10;
/// The interval of TCP keepalives, which end the connections of a lost node.
const KEEPALIVE: Duration = Duration::from_secs(15);
/// How long a peer of a stopped member waits for the end of its connection. etcd has no backoff of its own, and
/// begins a TLS handshake at each attempt because the gateway has accepted the connection.
const PEER_BACKOFF: Duration = Duration::from_secs(2);

thread_local! {
    /// Nearly all of many thousand connections are idle at any moment, so they share an empty pipe.
    static SPARE: Cell<Option<Pipe>> = const { Cell::new(None) };
}

/// Takes bytes from one socket to another without a copy.
struct Pipe {
    reader: OwnedFd,
    writer: OwnedFd,
}

impl Pipe {
    fn new() -> io::Result<Self> {
        let (reader, writer) = pipe::pipe_with(PipeFlags::CLOEXEC | PipeFlags::NONBLOCK)?;
        // The kernel limits the pipes of a user, and a smaller one works too.
        pipe::fcntl_setpipe_size(&writer, PIPE_SIZE).ok();
        Ok(Self { reader, writer })
    }
}

fn splice(from: impl AsFd, to: impl AsFd) -> io::Result<usize> {
    Ok(pipe::splice(from, None, to, None, PIPE_SIZE, SpliceFlags::NONBLOCK)?)
}

/// Reads the ClientHello. Returns it with all bytes that were read.
pub(super) async fn hello(client: &mut TcpStream) -> io::Result<(Hello, Vec<u8>)> {
    let (mut acceptor, mut bytes) = (Acceptor::default(), Vec::with_capacity(2 << 10));
    while bytes.len() < MAX_HELLO {
        let known = bytes.len();
        if client.read_buf(&mut bytes).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let mut new = bytes.get(known..).unwrap_or_default();
        while !new.is_empty() && acceptor.read_tls(&mut new)? > 0 {
            if let Some(accepted) = acceptor.accept().map_err(|(error, _)| io::Error::other(error))? {
                let hello = accepted.client_hello();
                let name = hello.server_name().unwrap_or_default().to_lowercase();
                let http2 = hello.alpn().into_iter().flatten().any(|protocol| protocol == b"h2");
                return Ok((Hello { name, http2 }, bytes));
            }
        }
    }
    Err(io::Error::other("the ClientHello is too long"))
}

/// Connects to a backend. A peer never learns of a failure that is over: etcd would take the member for disconnected
/// although its streams work by then, and refuse changes of membership until one of them connects again.
pub(super) async fn connect(backend: &str, hello: &Hello) -> io::Result<TcpStream> {
    let attempt = || async { tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(backend)).await? };
    match attempt().await {
        // gRPC clients have their own backoff, and may have another address to try.
        Err(_) if !hello.http2 => {
            tokio::time::sleep(PEER_BACKOFF).await;
            attempt().await
        }
        result => result,
    }
}

/// Sends the `first` bytes of the client, and then copies in both directions until the backend ends the connection.
pub(super) async fn forward(mut client: TcpStream, mut backend: TcpStream, first: Vec<u8>) -> io::Result<()> {
    for stream in [&client, &backend] {
        stream.set_nodelay(true)?;
        sockopt::set_socket_keepalive(stream, true)?;
        sockopt::set_tcp_keepidle(stream, KEEPALIVE)?;
        sockopt::set_tcp_keepintvl(stream, KEEPALIVE)?;
    }
    backend.write_all(&first).await?;
    drop(first);
    let ((from_client, to_client), (from_backend, to_backend)) = (client.split(), backend.split());
    let (mut requests, mut answers) =
        (std::pin::pin!(copy(from_client, to_backend)), std::pin::pin!(copy(from_backend, to_client)));
    // The other direction gets time for its last bytes, but no side can keep a half-closed connection.
    let rest = tokio::select! {
        done = &mut requests => done.map(|()| answers),
        done = &mut answers => done.map(|()| requests),
    };
    tokio::time::timeout(KEEPALIVE, rest?).await?
}

async fn copy(from: ReadHalf<'_>, mut to: WriteHalf<'_>) -> io::Result<()> {
    loop {
        from.readable().await?;
        let (source, target, pipe) = (from.as_ref(), to.as_ref(), SPARE.take().map_or_else(Pipe::new, Ok)?);
        let read = source.try_io(Interest::READABLE, || splice(source, &pipe.writer));
        let mut unsent = *read.as_ref().unwrap_or(&0);
        // An error or a cancellation closes the pipe, so that no other connection gets its bytes.
        while unsent > 0 {
            unsent -= target.async_io(Interest::WRITABLE, || splice(&pipe.reader, target)).await?;
        }
        SPARE.set(Some(pipe));
        match read {
            Ok(0) => return to.shutdown().await,
            Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Err(error),
            _ => {}
        }
        // A raft snapshot must not delay the heartbeats of other federations.
        tokio::task::consume_budget().await;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    async fn pair() -> (TcpStream, TcpStream) {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let near = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        near.set_nodelay(true).unwrap();
        (near, listener.accept().await.unwrap().0)
    }

    #[tokio::test]
    async fn a_peer_reaches_a_member_that_starts_while_it_waits() {
        let member = tokio::net::TcpSocket::new_v4().unwrap();
        member.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = member.local_addr().unwrap().to_string();
        let [peer, client] = [false, true].map(|http2| Hello { name: String::new(), http2 });
        let start = async {
            connect(&address, &client).await.unwrap_err();
            member.listen(1).unwrap()
        };
        let (connected, _listener) = tokio::join!(biased; connect(&address, &peer), start);
        connected.unwrap();
    }

    #[tokio::test]
    async fn a_hello_is_read_however_it_is_split() {
        for (record, segment) in [(None, usize::MAX), (None, 3), (Some(64), 100)] {
            let mut config = rustls::ClientConfig::builder()
                .with_root_certificates(rustls::RootCertStore::empty())
                .with_no_client_auth();
            (config.max_fragment_size, config.alpn_protocols) = (record, vec![b"h2".to_vec()]);
            let mut tls =
                rustls::ClientConnection::new(Arc::new(config), "Main.etcd.svc".try_into().unwrap()).unwrap();
            let ((mut client, mut gateway), mut bytes) = (pair().await, Vec::new());
            while tls.write_tls(&mut bytes).unwrap() > 0 {}
            let write = async {
                for part in bytes.chunks(segment) {
                    client.write_all(part).await.unwrap();
                    tokio::task::yield_now().await;
                }
            };
            let read = tokio::join!(hello(&mut gateway), write).0.unwrap();
            assert_eq!(read, (Hello { name: "main.etcd.svc".to_owned(), http2: true }, bytes));
        }
        let (mut client, mut gateway) = pair().await;
        client.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
        assert!(hello(&mut gateway).await.is_err());
    }

    #[tokio::test]
    async fn the_unsent_bytes_of_a_connection_reach_no_other() {
        for cancelled in [false, true] {
            let ((mut client, front), (back, backend)) = (pair().await, pair().await);
            let mut stuck = Box::pin(forward(front, back, Vec::new()));
            // The backend reads nothing, so the connection keeps the pipe in the end.
            let fill = async {
                let chunk = vec![1; 1 << 20];
                while let Ok(written) =
                    tokio::time::timeout(Duration::from_millis(200), client.write_all(&chunk)).await
                {
                    written.unwrap();
                }
            };
            tokio::select! {
                ended = &mut stuck => panic!("{ended:?}"),
                () = fill => {}
            }
            drop(backend);
            assert!(cancelled || (&mut stuck).await.is_err());
            drop(stuck);

            let ((mut client, mut front), (mut back, mut backend)) = (pair().await, pair().await);
            client.write_all(b"own").await.unwrap();
            drop(client);
            let mut received = Vec::new();
            tokio::try_join!(copy(front.split().0, back.split().1), backend.read_to_end(&mut received))
                .unwrap();
            assert!(received == b"own");
        }
    }

    #[tokio::test]
    async fn all_bytes_arrive_at_a_slow_reader() {
        let ((mut client, front), (back, mut backend)) = (pair().await, pair().await);
        sockopt::set_socket_send_buffer_size(&back, 64 << 10).unwrap();
        let sent: Vec<u8> = (0..1_u32 << 20).flat_map(u32::to_le_bytes).collect();
        let ((mut from, mut to), mut received) = (client.split(), Vec::new());
        let echo = async move {
            let (mut from, mut to) = backend.split();
            tokio::io::copy(&mut from, &mut to).await
        };
        let write = async { to.write_all(&sent[10..]).await.and(to.shutdown().await) };
        tokio::try_join!(
            forward(front, back, sent[..10].to_vec()),
            echo,
            write,
            from.read_to_end(&mut received)
        )
        .unwrap();
        assert!(received == sent);
    }
}
