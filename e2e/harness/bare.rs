//! The baseline for comparison: three etcd processes with the same binary, timers and TLS, without quorate.

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use quorate_link::clock::Clock;
use quorate_link::etcd::EtcdClient;
use quorate_link::pki::{Leaf, Pair, Root, SitePki};
use quorate_link::tls::EtcdTls;
use quorate_plain_etcd::{Flags, Tls};

use crate::mesh::{CLIENT_PORT, TRUST_DOMAIN, free};
use crate::process::{Kind, Process, Run, log_file};

const PEER_PORT: u16 = 2380;
const MEMBERS: u8 = 3;

/// The timers of etcd.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Timers {
    /// `--heartbeat-interval`.
    pub heartbeat: String,
    /// `--election-timeout`.
    pub election: String,
}

impl Timers {
    /// The timers of a running etcd: those on its command line, or etcd's defaults.
    pub fn of(etcd: &Process) -> Self {
        let value = |name, default: &str| etcd.flag(name).unwrap_or(default).to_owned();
        Self { heartbeat: value("heartbeat-interval", "100"), election: value("election-timeout", "1000") }
    }
}

/// An etcd cluster of three members.
pub struct Bare {
    folder: PathBuf,
    etcd: PathBuf,
    network: u8,
    pki: SitePki,
    timers: Timers,
}

fn name(number: u8) -> String {
    format!("bare-{number}")
}

impl Bare {
    /// Starts it in `run`, at `127.<network>.11.1` and the two after it.
    pub fn start(run: &Run, etcd: PathBuf, network: u8, timers: Timers) -> Result<Self> {
        let folder = run.folder().join("bare");
        std::fs::create_dir_all(&folder)?;
        let pki = SitePki::init(&folder, "bare", TRUST_DOMAIN)?;
        let bare = Self { folder, etcd, network, pki, timers };
        for number in 1..=MEMBERS {
            free(bare.address(number), &[CLIENT_PORT, PEER_PORT])?;
            // Connections over loopback come from 127.0.0.1, and etcd compares that address with the certificate.
            let addresses = vec![bare.address(number).into(), Ipv4Addr::LOCALHOST.into()];
            let leaf = Leaf::EtcdServer { hosts: vec![name(number)], addresses };
            bare.pki.ensure(&leaf, &bare.pair(number))?;
        }
        for number in 1..=MEMBERS {
            bare.spawn(run, number)?;
        }
        Ok(bare)
    }

    fn address(&self, number: u8) -> Ipv4Addr {
        Ipv4Addr::new(127, self.network, 10 + number, 1)
    }

    fn pair(&self, number: u8) -> Pair {
        Pair::at(&self.folder, &name(number))
    }

    /// Starts one member, for the first time or again.
    pub fn spawn(&self, run: &Run, number: u8) -> Result<()> {
        let own = name(number);
        let url = |number, port| format!("https://{}:{port}", self.address(number));
        let cluster: Vec<String> =
            (1..=MEMBERS).map(|other| format!("{}={}", name(other), url(other, PEER_PORT))).collect();
        let Pair { cert, key } = self.pair(number);
        let tls = Some(Tls { cert, key, root: self.pki.root_path(Root::Client) });
        let alone =
            Flags::alone(&own, &self.folder.join(&own), &url(number, CLIENT_PORT), &url(number, PEER_PORT));
        let flags = Flags { cluster, token: "bare".to_owned(), tls, ..alone };
        let log = log_file(&self.folder.join(format!("{own}.log")))?;
        let mut command = run.command(&self.etcd.join("etcd"), &own);
        command.args(flags.args());
        command.args([
            "--heartbeat-interval",
            &self.timers.heartbeat,
            "--election-timeout",
            &self.timers.election,
        ]);
        command.args(["--tls-min-version=TLS1.3", "--quota-backend-bytes=8589934592", "--log-level=warn"]);
        command.stdout(log.try_clone()?).stderr(log);
        command.spawn().context("cannot start etcd")?;
        Ok(())
    }

    /// The client URLs of its members, with the trusted root and a client certificate.
    pub fn user(&self) -> Result<(Vec<String>, PathBuf, Pair)> {
        let pair = Pair::at(&self.folder, "user");
        self.pki.ensure(&Leaf::User { name: "demo".to_owned() }, &pair)?;
        let url = |number| format!("https://{}:{CLIENT_PORT}", self.address(number));
        Ok(((1..=MEMBERS).map(url).collect(), self.pki.root_path(Root::Client), pair))
    }

    /// A client of each member.
    pub async fn clients(&self) -> Result<Vec<EtcdClient>> {
        let (urls, root, pair) = self.user()?;
        let tls = EtcdTls::load(root, pair)?;
        let mut clients = Vec::new();
        for url in urls {
            clients.push(EtcdClient::connect(&url, &tls).await?);
        }
        Ok(clients)
    }

    /// Waits until all three answer and agree on a leader; returns its number.
    pub async fn healthy(&self, timeout: Duration) -> Result<u8> {
        let clients = self.clients().await?;
        let clock = Clock::start();
        loop {
            let mut leaders = Vec::new();
            let mut own = None;
            for (number, client) in (1..).zip(&clients) {
                if let Ok(status) = client.with_deadline(Duration::from_secs(1)).status().await {
                    leaders.push(status.leader);
                    if status.leader == status.header.member_id {
                        own = Some(number);
                    }
                }
            }
            let agreed = leaders.iter().all(|leader| Some(leader) == leaders.first());
            if let Some(leader) = own.filter(|_| agreed && leaders.len() == usize::from(MEMBERS)) {
                return Ok(leader);
            }
            if clock.elapsed() > timeout {
                bail!("the bare etcd cluster is not healthy after {timeout:?}: leaders {leaders:?}");
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Kills one member (SIGKILL).
    pub fn kill(&self, run: &Run, number: u8) {
        run.kill(&name(number), Kind::Etcd);
    }

    /// Waits until a killed member has exited.
    pub async fn gone(&self, run: &Run, number: u8, timeout: Duration) -> Result<()> {
        run.gone(&name(number), &[Kind::Etcd], timeout).await
    }

    /// Kills all of it.
    pub fn stop(&self, run: &Run) {
        (1..=MEMBERS).for_each(|number| self.kill(run, number));
    }
}
