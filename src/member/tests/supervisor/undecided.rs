//! A joiner meets a cluster that has not decided its version.
//!
//! A new etcd is in that state for up to four seconds, at random. Here it lasts as long as there is no quorum.

use std::process::Stdio;
use std::time::Duration;

use quorate_core::federation::member::{IncarnationState, Mark, Process};
use quorate_core::id::{ClusterId, IncarnationId, MemberId};
use quorate_link::clock::Clock;
use quorate_link::etcd::peer_port::{PeerPort, PeerProbe};
use quorate_link::tls::EtcdTls;
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};

use crate::site::{Member, Site};

const ID: IncarnationId = IncarnationId(0x3333_3333 << 96);

/// Starts the etcd of a member without a supervisor, and waits for its peer port.
async fn plain(member: &Member, cluster: &str) -> (Child, PeerProbe) {
    let (options, (name, url)) = (&member.options, member.seed(ID).initial_cluster.remove(0));
    let (server, client) = (options.certificates.peer(), options.certificates.peer_client());
    let child = Command::new(options.etcd_dir.join("etcd"))
        .args([
            format!("--name={name}"),
            format!("--data-dir={}", member.data().display()),
            format!("--initial-cluster={cluster}"),
            format!("--initial-advertise-peer-urls={url}"),
            format!("--listen-peer-urls=https://{}", options.address(options.ports.peer)),
            format!("--listen-client-urls=http://{}", options.address(options.ports.client)),
            format!("--advertise-client-urls=http://{}", options.address(options.ports.client)),
            format!("--peer-cert-file={}", server.cert.display()),
            format!("--peer-key-file={}", server.key.display()),
            format!("--peer-client-cert-file={}", client.cert.display()),
            format!("--peer-client-key-file={}", client.key.display()),
            format!("--peer-trusted-ca-file={}", options.certificates.peer_roots.display()),
        ])
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let port = PeerPort::new(&url.0, EtcdTls::of_peer(&options.certificates).unwrap()).unwrap();
    let clock = Clock::start();
    loop {
        match port.probe().await {
            Ok(probe) => return (child, probe),
            Err(error) => assert!(clock.elapsed() < Duration::from_mins(1), "{error}"),
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

pub(crate) async fn joiner_waits() {
    let site = Site::new("east");
    let [first, second, mut joiner] = [0, 1, 2].map(|ordinal| Member::new(&site, ordinal));
    let all = [&first, &second, &joiner].map(|member| member.seed(ID).initial_cluster.remove(0));
    let cluster = all.iter().map(|(name, url)| format!("{name}={url}")).collect::<Vec<_>>().join(",");
    let (paused, _) = plain(&second, &cluster).await;
    let pid = Pid::from_raw(paused.id().unwrap().cast_signed()).unwrap();
    kill_process(pid, Signal::STOP).unwrap();
    let (_running, probe) = plain(&first, &cluster).await;
    assert_eq!(probe.cluster_version, "not_decided");

    let own = probe.members.iter().find(|member| member.peer_urls == [joiner.options.peer_url.to_string()]);
    let mut grant = joiner.join(ID, ClusterId(probe.cluster_id), MemberId(own.unwrap().id), &first.seed(ID));
    grant.initial_cluster = all.to_vec();
    joiner.outside(ID, IncarnationState::Added, Mark::default());
    joiner.start();
    joiner.until("awaiting a grant", |report| report.process == Process::AwaitingGrant).await;
    let resumed = async {
        tokio::time::sleep(Duration::from_secs(2)).await;
        assert!(!joiner.data().join("member").exists(), "etcd has been started");
        kill_process(pid, Signal::CONT).unwrap();
    };
    tokio::join!(joiner.grant(&grant), resumed).0.unwrap();
    joiner.until_running().await;
    assert_eq!(joiner.starts().len(), 1);
}
