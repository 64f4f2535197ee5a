//! One connection through the gateway: its name is read, and its bytes are copied unchanged.

use std::cell::RefCell;
use std::io;
use std::time::Duration;

use rustix::net::sockopt;
use rustls::server::Acceptor;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::net::tcp::{ReadHalf, WriteHalf};

use super::routes::Hello;

/// Several times the size of a ClientHello with post-quantum keys.
const MAX_HELLO: usize = 16 << 10;
const BUFFER_SIZE: usize = 128 << 10;
/// The interval of TCP keepalives, which end the connections of a lost node.
const KEEPALIVE: Duration = Duration::from_secs(15);

thread_local! {
    /// Nearly all of many thousand connections are idle at any moment, so they have no buffers of their own.
    static BUFFER: RefCell<Vec<u8>> = RefCell::new(vec![0; BUFFER_SIZE]);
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
        let unsent = BUFFER.with_borrow_mut(|buffer| {
            let length = from.try_read(buffer)?;
            let bytes = buffer.get(..length).filter(|bytes| !bytes.is_empty());
            // `write_all` below waits if the socket is full, and reports any other error.
            Ok::<_, io::Error>(
                bytes.map(|bytes| bytes.get(to.try_write(bytes).unwrap_or(0)..).unwrap_or_default().to_vec()),
            )
        });
        match unsent {
            Ok(Some(unsent)) => to.write_all(&unsent).await?,
            Ok(None) => return to.shutdown().await,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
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
