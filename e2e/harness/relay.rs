//! A link between two sites that can be cut and healed while both sides run.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, Result};
use quorate_link::shutdown::Shutdown;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

/// One direction of a link: forwards connections from `address` to a target while the link is open.
#[derive(Debug)]
pub struct Relay {
    /// The address to connect to.
    pub address: SocketAddr,
    open: watch::Sender<bool>,
    shutdown: Shutdown,
}

impl Relay {
    /// Listens at `address` for `target`. The link is cut at first: new connections are closed immediately.
    pub async fn cut_off(address: SocketAddr, target: SocketAddr) -> Result<Self> {
        let listener =
            TcpListener::bind(address).await.with_context(|| format!("cannot listen at {address}"))?;
        let (open, state) = watch::channel(false);
        let shutdown = Shutdown::new();
        shutdown.spawn_until(accept(listener, target, state, shutdown.clone()));
        Ok(Self { address, open, shutdown })
    }

    /// Opens the link.
    pub fn heal(&self) {
        self.open.send_replace(true);
    }

    /// Cuts the link: closes all connections, and forwards no new ones.
    pub fn cut(&self) {
        self.open.send_replace(false);
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.shutdown.start();
    }
}

async fn accept(
    listener: TcpListener,
    target: SocketAddr,
    mut open: watch::Receiver<bool>,
    shutdown: Shutdown,
) {
    loop {
        let Ok((mut from, _)) = listener.accept().await else {
            // For example, there are no free file descriptors: wait before the next attempt.
            tokio::time::sleep(Duration::from_millis(100)).await;
            continue;
        };
        if !*open.borrow_and_update() {
            continue;
        }
        let mut open = open.clone();
        shutdown.spawn_until(async move {
            let Ok(mut to) = TcpStream::connect(target).await else { return };
            tokio::select! {
                _ = copy_bidirectional(&mut from, &mut to) => {}
                _ = open.wait_for(|open| !open) => {}
            }
        });
    }
}
