//! `quorate check-ways`.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use quorate_link::causes::chain;
use quorate_link::clock::Clock;
use quorate_link::etcd::peer_port::PeerPort;
use quorate_link::tls::{EtcdTls, ExternalTls};

use super::Outcome;
use crate::failure::{Exit, Failure};
use crate::output::print;

/// How long a way may fail: the proxies of a cluster have to learn of a new Service first.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Open a TLS session on each way, as members dial each other, and print a JSON list with the error of each
///
/// `mesh install` runs it in a Job. It has no certificate and verifies none, and it sends nothing after the handshake.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  $ quorate check-ways agent.west.example.com=192.0.2.1:8443,192.0.2.2:8443")]
pub(super) struct Args {
    /// The name for the handshake, and the addresses of which one has to answer
    #[arg(value_name = "NAME=HOST:PORT,...", required = true)]
    ways: Vec<String>,
}

pub(super) async fn run(args: Args) -> Outcome {
    let tls = EtcdTls::external(ExternalTls { unverified: true, ..ExternalTls::default() })
        .context("cannot set up TLS")?;
    let port = |way: &String| {
        let wrong = || Failure::message(Exit::Usage, format!("{way:?} is not NAME=HOST:PORT"));
        let (name, addresses) = way.split_once('=').ok_or_else(wrong)?;
        let mut published: Vec<String> = addresses.split(',').map(str::to_owned).collect();
        let last = published.pop().ok_or_else(wrong)?;
        let port = PeerPort::new(&format!("https://{name}:8443"), tls.clone()).map_err(|_| wrong())?;
        let way = quorate_link::transport::way::Way { published, permits: None, prefers_name: false };
        Ok(port.at(last).by(move || way.clone()))
    };
    let (ports, clock) = (args.ways.iter().map(port).collect::<Result<Vec<_>, Failure>>()?, Clock::start());
    let error = async |port: &PeerPort| loop {
        match port.connect().await {
            Ok(_) => return None,
            Err(error) if clock.elapsed() >= TIMEOUT => return Some(chain(&error)),
            Err(_) => tokio::time::sleep(Duration::from_millis(500)).await,
        }
    };
    let errors = futures::future::join_all(ports.iter().map(error)).await;
    print(&format!("{}\n", serde_json::json!(errors)));
    Ok(ExitCode::SUCCESS)
}
