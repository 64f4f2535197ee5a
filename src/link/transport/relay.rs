//! Copies the bytes of one connection to another, unchanged.

use std::cell::Cell;
use std::io;
use std::time::Duration;

use rustix::net::sockopt;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::net::tcp::{ReadHalf, WriteHalf};

/// A buffer of this size stays in the cache of the processor. With `splice` a raft snapshot takes up to a half longer.
const BUFFER_SIZE: usize = 64 << 10;
/// The interval of TCP keepalives, which end the connections of a lost node.
const KEEPALIVE: Duration = Duration::from_secs(15);

thread_local! {
    /// Nearly all of many thousand connections are idle at any moment, so they share an empty buffer.
    static SPARE: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// Sets the options of a socket. With `dead_after` it ends when its other end has accepted nothing for so long, also
/// while it is idle. That does not suit applications, which may pause their reading.
pub fn configure(stream: &TcpStream, dead_after: Option<Duration>) -> io::Result<()> {
    let interval = dead_after.map_or(KEEPALIVE, |limit| (limit / 3).max(Duration::from_secs(1)));
    stream.set_nodelay(true)?;
    sockopt::set_socket_keepalive(stream, true)?;
    sockopt::set_tcp_keepidle(stream, interval)?;
    sockopt::set_tcp_keepintvl(stream, interval)?;
    if let Some(limit) = dead_after {
        sockopt::set_tcp_user_timeout(stream, u32::try_from(limit.as_millis()).unwrap_or(u32::MAX))?;
    }
    Ok(())
}

/// Sends the `first` bytes of the client, and then copies in both directions until one side ends the connection.
pub async fn forward(mut client: TcpStream, mut backend: TcpStream, first: Vec<u8>) -> io::Result<()> {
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
        let mut buffer = SPARE.take();
        buffer.reserve_exact(BUFFER_SIZE);
        let read = from.try_read_buf(&mut buffer);
        // An error or a cancellation drops the buffer, so that no other connection gets its bytes.
        to.write_all(&buffer).await?;
        buffer.clear();
        SPARE.set(buffer);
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
    use tokio::io::AsyncReadExt as _;

    use super::*;

    async fn pair() -> (TcpStream, TcpStream) {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let near = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        near.set_nodelay(true).unwrap();
        (near, listener.accept().await.unwrap().0)
    }

    #[tokio::test]
    async fn the_unsent_bytes_of_a_connection_reach_no_other() {
        for cancelled in [false, true] {
            let ((mut client, front), (back, backend)) = (pair().await, pair().await);
            let mut stuck = Box::pin(forward(front, back, Vec::new()));
            // The backend reads nothing, so the connection keeps the buffer in the end.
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
