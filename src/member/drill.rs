//! Restore test: whether etcd starts on restored data and has the same content. Only this process can connect to that
//! etcd, since its data may contain secrets.

use std::fs::{self, File};
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_link::clock::Clock;
use quorate_link::etcd::client::HashKv;
use quorate_link::etcd::{self, EtcdClient};
use quorate_link::pki::{self, ETCD_ROOT, Leaf, Pair, Root, SitePki};
use quorate_link::tls::{EtcdTls, store};

use crate::process::child::{Child, Stuck};
use crate::rescue::free;

/// Written at the end, to test that etcd accepts writes.
const KEY: &str = "quorate.dev/drill";

/// A drill.
#[derive(Debug)]
pub struct Drill<'a> {
    /// The program.
    pub etcd: &'a Path,
    /// The data directory of a cluster with one member. It is written to.
    pub data: &'a Path,
    /// A folder that only this user can access, for keys and the log.
    pub scratch: &'a Path,
    /// The revision at which the hash is read.
    pub revision: i64,
}

/// The result of a drill.
#[derive(Debug)]
pub struct Answer {
    /// Its version.
    pub version: String,
    /// Its hash.
    pub hash: HashKv,
    /// The time from its start until it had a leader.
    pub took: Duration,
}

/// Why a drill failed.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages say it")]
pub enum Error {
    #[error("cannot start {program}")]
    Start { program: PathBuf, source: io::Error },
    #[error("etcd does not start on the restored data: {last}")]
    Stuck { last: String, source: Stuck },
    #[error("cannot make certificates")]
    Keys(#[from] pki::Error),
    #[error("the certificates cannot be used")]
    Tls(#[from] store::Error),
    #[error("etcd started, but a request failed")]
    Asked(#[from] etcd::Error),
    #[error("cannot stop etcd")]
    Stop(#[source] io::Error),
}

impl Drill<'_> {
    /// Starts etcd, reads its hash, writes a key, and stops it.
    pub async fn run(&self) -> Result<Answer, Error> {
        let start = |source| Error::Start { program: self.etcd.to_owned(), source };
        let (client, peer) = (free().map_err(start)?, free().map_err(start)?);
        let pki = SitePki::init(self.scratch, "drill", "drill.invalid")?;
        let [server, user] = ["server", "user"].map(|name| Pair::at(self.scratch, name));
        let addresses = vec![client.ip()];
        pki.ensure(&Leaf::EtcdServer { hosts: vec!["localhost".to_owned()], addresses }, &server)?;
        // If the backup has users, `root` has all permissions.
        pki.ensure(&Leaf::User { name: ETCD_ROOT.to_owned() }, &user)?;
        let roots = pki.root_path(Root::Client);
        let log = self.scratch.join("etcd.log");
        let clock = Clock::start();
        let arguments = self.arguments([client, peer], &server, &roots);
        let mut child =
            File::create(&log).and_then(|log| Child::spawn(self.etcd, &arguments, log)).map_err(start)?;
        let tls = EtcdTls::load(roots, user)?;
        let client = EtcdClient::connect(&format!("https://{client}"), &tls).await?;
        let status = child.until(&client, |status| status.leader != 0).await;
        let status = status.map_err(|source| Error::Stuck { last: last(&log), source })?;
        let took = clock.elapsed();
        let hash = client.hash_kv(self.revision).await?;
        client.put(KEY, "written").await?;
        child.stop().await.map_err(Error::Stop)?;
        Ok(Answer { version: status.version, hash, took })
    }

    fn arguments(&self, [client, peer]: [SocketAddr; 2], server: &Pair, roots: &Path) -> Vec<String> {
        let mut arguments = vec![
            format!("--data-dir={}", self.data.display()),
            format!("--listen-client-urls=https://{client}"),
            format!("--advertise-client-urls=https://{client}"),
            format!("--listen-peer-urls=https://{peer}"),
            // The database may be larger than the default quota.
            "--quota-backend-bytes=-1".to_owned(),
            "--log-level=warn".to_owned(),
        ];
        for kind in ["", "peer-"] {
            arguments.extend([
                format!("--{kind}cert-file={}", server.cert.display()),
                format!("--{kind}key-file={}", server.key.display()),
                format!("--{kind}trusted-ca-file={}", roots.display()),
                format!("--{kind}client-cert-auth=true"),
            ]);
        }
        arguments
    }
}

/// The last line of a log.
fn last(log: &Path) -> String {
    let text = fs::read_to_string(log).unwrap_or_default();
    text.lines().last().unwrap_or("its log is empty").to_owned()
}
