//! Loopback ports for processes that a test starts.

use std::net::{TcpListener, UdpSocket};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU16, Ordering};

/// Each socket reserves one port. Other tests on this machine see it as long as this test runs.
static CLAIMS: Mutex<Vec<UdpSocket>> = Mutex::new(Vec::new());
static NEXT: AtomicU16 = AtomicU16::new(0);

/// A TCP port on which no process listens, and which no other test gets before this one has ended: the process of this
/// test may start late, or again.
///
/// It is below the range for outgoing connections, which could take a port from there before etcd binds it. The UDP
/// port with the same number is the reservation, because etcd only binds the TCP port.
pub fn free_port() -> u16 {
    let base = std::process::id() % 700 * 16;
    loop {
        let nth = u32::from(NEXT.fetch_add(1, Ordering::Relaxed));
        let Ok(port) = u16::try_from(20_000 + (base + nth) % 12_000) else { continue };
        let Ok(claim) = UdpSocket::bind(("127.0.0.1", port)) else { continue };
        if TcpListener::bind(("127.0.0.1", port)).is_ok() {
            CLAIMS.lock().unwrap_or_else(std::sync::PoisonError::into_inner).push(claim);
            return port;
        }
    }
}
