//! The beginning of a connection through the gateway: its name is read, and its backend is dialled.

use std::io;
use std::time::Duration;

use quorate_link::transport::dial::CONNECT_TIMEOUT;
use quorate_link::transport::relay;
use rustls::server::Acceptor;
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;

use super::routes::Hello;

/// Several times the size of a ClientHello with post-quantum keys.
const MAX_HELLO: usize = 16 << 10;
/// The connections of peers end when a side has been silent for so long: raft does not notice a lost node by itself.
const PEER_DEAD_AFTER: Duration = Duration::from_secs(15);
/// How long a peer of a stopped member waits for the end of its connection. etcd has no backoff of its own, and
/// begins a TLS handshake at each attempt because the gateway has accepted the connection.
const PEER_BACKOFF: Duration = Duration::from_secs(2);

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

/// Sets the options of both sockets of a connection.
pub(super) fn configure(both: [&TcpStream; 2], hello: &Hello) -> io::Result<()> {
    both.into_iter()
        .try_for_each(|stream| relay::configure(stream, (!hello.http2).then_some(PEER_DEAD_AFTER)))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tokio::io::AsyncWriteExt as _;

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
            let mut config =
                rustls::ClientConfig::builder_with_provider(quorate_link::tls::crypto::provider())
                    .with_safe_default_protocol_versions()
                    .unwrap()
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
}
