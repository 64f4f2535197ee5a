//! An external etcd: plain members with a CA of their own, and its adoption with `quorate adopt`.

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::Output;
use std::time::Duration;

use crate::mesh::{NAMESPACE, Site};
use crate::process::log_file;
use crate::writer::Writer;
use anyhow::{Context as _, Result, bail};
use quorate_link::clock::Clock;
use quorate_link::etcd::EtcdClient;
use quorate_link::pki::{Leaf, Pair, Root, SitePki};
use quorate_link::tls::EtcdTls;
use quorate_plain_etcd::{Flags, Tls};
use tokio::process::Command;

use crate::programs::{binary, etcd};
use crate::sites::{FEDERATION, PACE, Sites, UP};

/// The name of its processes, and of its site in a network.
pub const NAME: &str = "old";

/// The external etcd. All members run on one machine.
pub struct ExternalEtcd {
    /// The address of this machine.
    pub address: Ipv4Addr,
    /// Number of members.
    pub members: u16,
    network: PathBuf,
    folder: PathBuf,
    pki: SitePki,
}

impl ExternalEtcd {
    /// Starts it at its site in the network of these sites. It is not part of the mesh.
    pub async fn start(sites: &Sites, members: u16) -> Result<Self> {
        let (address, network) = (sites.net()?.address(NAME)?, sites.net()?.path(NAME)?);
        let folder = sites.folder().join("external");
        std::fs::create_dir_all(&folder)?;
        // One CA for everything, as is common.
        let pki = SitePki::init(&folder, NAME, "old.example.com")?;
        let external = Self { address, members, network, folder, pki };
        // etcd compares the addresses in the client certificate of a peer with the source address.
        let addresses = vec![address.into()];
        let leaf = Leaf::EtcdServer { hosts: vec!["old.example.com".to_owned()], addresses };
        external.pki.ensure(&leaf, &external.pair("member"))?;
        external.pki.ensure(&Leaf::User { name: "root".to_owned() }, &external.pair("user"))?;
        let program = etcd(sites.minor)?.join("etcd");
        for number in 0..members {
            external.spawn(sites, &program, number)?;
        }
        external.healthy().await?;
        sites.observer.include(external.clients().await?);
        Ok(external)
    }

    fn pair(&self, name: &str) -> Pair {
        Pair::at(&self.folder, name)
    }

    /// The client certificate of its user `root`.
    pub fn user(&self) -> Pair {
        self.pair("user")
    }

    /// Its CA, with the key.
    pub fn ca(&self) -> Pair {
        Pair::at(self.pki.folder(), "client-ca")
    }

    fn url(&self, base: u16, number: u16) -> String {
        format!("https://{}:{}", self.address, base + 10 * number)
    }

    /// The client URL of a member.
    pub fn endpoint(&self, number: u16) -> String {
        self.url(2379, number)
    }

    fn spawn(&self, sites: &Sites, program: &std::path::Path, number: u16) -> Result<()> {
        let name = |number: u16| format!("{NAME}-{number}");
        let cluster: Vec<String> =
            (0..self.members).map(|other| format!("{}={}", name(other), self.url(2380, other))).collect();
        let Pair { cert, key } = self.pair("member");
        let (own, tls) = (name(number), Some(Tls { cert, key, root: self.pki.root_path(Root::Client) }));
        let alone =
            Flags::alone(&own, &self.folder.join(&own), &self.endpoint(number), &self.url(2380, number));
        let flags = Flags { cluster, token: NAME.to_owned(), tls, ..alone };
        let log = log_file(&self.folder.join(format!("{own}.log")))?;
        let site = sites.mesh.sites.first().context("no sites")?;
        let mut command = sites.mesh.spawn_other(NAME, site, Some(&self.network), program);
        command.args(flags.args());
        command.stdout(log.try_clone()?).stderr(log).spawn().context("cannot start etcd")?;
        Ok(())
    }

    /// A client of each member.
    pub async fn clients(&self) -> Result<Vec<EtcdClient>> {
        let tls = EtcdTls::load(self.pki.root_path(Root::Client), self.pair("user"))?;
        let mut clients = Vec::new();
        for number in 0..self.members {
            clients.push(EtcdClient::connect(&self.endpoint(number), &tls).await?);
        }
        Ok(clients)
    }

    /// The id of its cluster.
    pub async fn cluster_id(&self) -> Result<String> {
        let clients = self.clients().await?;
        let status = clients.first().context("no member")?.status().await?;
        Ok(format!("{:x}", status.header.cluster_id))
    }

    async fn healthy(&self) -> Result<()> {
        let (clients, clock) = (self.clients().await?, Clock::start());
        loop {
            let mut good = 0;
            for client in &clients {
                let status = client.with_deadline(Duration::from_secs(1)).status().await;
                good += u16::from(status.is_ok_and(|status| status.leader != 0));
            }
            if good == self.members {
                return Ok(());
            }
            if clock.elapsed() > UP {
                bail!("{good} of {} members of the external etcd are healthy after {UP:?}", self.members);
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Runs `quorate adopt` at the site that adopts it.
    pub async fn adopt(&self, site: &Site, peer_ca: &std::path::Path, more: &[&str]) -> Result<Output> {
        let Pair { cert, key } = self.pair("user");
        let mut command = Command::new(binary()?);
        command
            .args(["adopt", &format!("{NAMESPACE}/{FEDERATION}"), "-o", "json"])
            .args(["--endpoints", &self.endpoint(0)])
            .arg("--cacert")
            .arg(self.pki.root_path(Root::Client))
            .arg("--cert")
            .arg(cert)
            .arg("--key")
            .arg(key)
            .arg("--peer-ca")
            .arg(peer_ca)
            .arg("--config")
            .arg(site.config())
            .args(more);
        Ok(command.output().await?)
    }

    /// A writer that uses its members and the future ones of all sites.
    pub async fn writer(&self, sites: &Sites) -> Result<Writer> {
        let mut clients = self.clients().await?;
        clients.extend(sites.clients().await?);
        let writer = Writer::paced(clients, sites.clock, PACE);
        sites.next_write(&writer).await?;
        Ok(writer)
    }

    /// Runs `quorate adopt --yes` at a site, with the key of the CA. Returns the manifest, applied only there so far.
    pub async fn hand_over(&self, site: &Site) -> Result<String> {
        let ca = self.ca();
        let key = ca.key.display().to_string();
        let output = self.adopt(site, &ca.cert, &["--peer-ca-key", &key, "--replace", "--yes"]).await?;
        let answer = report(&output)?;
        if !output.status.success() {
            bail!("quorate adopt: {}", serde_json::to_string_pretty(&answer)?);
        }
        let manifest = answer.pointer("/manifest").and_then(serde_json::Value::as_str);
        Ok(manifest.context("quorate adopt returned no manifest")?.to_owned())
    }
}

/// The name of the manifest that `quorate adopt` writes.
pub fn file() -> String {
    format!("{NAMESPACE}.{FEDERATION}")
}

/// The output of `quorate adopt -o json`.
pub fn report(output: &Output) -> Result<serde_json::Value> {
    let reported = || String::from_utf8_lossy(&output.stderr).into_owned();
    serde_json::from_slice(&output.stdout).with_context(reported)
}
