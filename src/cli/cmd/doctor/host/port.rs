//! Finds out how far a probe of a peer port comes.

use std::io::ErrorKind;
use std::time::Duration;

use quorate_core::doctor::PortFault;
use quorate_link::causes::chain;
use quorate_link::etcd::peer_port::PeerPort;
use quorate_link::transport::way::Way;
use tokio::time::timeout;

use super::PROBE;

/// The round-trip time, or what has failed.
pub(super) async fn examine(port: PeerPort, way: Way, url: &str) -> Result<Duration, (String, PortFault)> {
    let published = way.clone();
    let port = port.by(move || published.clone());
    // A connection without TLS at the same time tells a silent address from one that stalls later.
    let plain = timeout(PROBE, way.connect(url.trim_start_matches("https://"), None));
    let (probed, plain) = tokio::join!(timeout(PROBE, port.probe()), plain);
    let fault = match plain.map(|connected| connected.map_err(|error| error.kind())) {
        Ok(Ok(_)) if probed.is_err() => PortFault::Stalls,
        Ok(Ok(_)) => PortFault::Certificate,
        Ok(Err(ErrorKind::ConnectionRefused)) => PortFault::Refused,
        Err(_)
        | Ok(Err(ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable | ErrorKind::TimedOut)) => {
            PortFault::Silent
        }
        Ok(Err(_)) => PortFault::Name,
    };
    let probed = probed.map_err(|_| (format!("no answer within {PROBE:?}"), fault))?;
    probed.map(|found| found.rtt).map_err(|error| (chain(&error), fault))
}
