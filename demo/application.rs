//! An application on the machine of a site. It gets the endpoints of etcd from `quorate endpoints` and refreshes them
//! regularly, as a timer would. Members that will be removed come last, so the application leaves them in time.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use quorate_harness::mesh::{Mesh, NAMESPACE, Site};
use quorate_harness::writer::Writer;
use quorate_link::clock::Clock;
use quorate_link::etcd::EtcdClient;
use quorate_link::pki::Pair;
use quorate_link::shutdown::Shutdown;
use quorate_link::tls::EtcdTls;
use tokio::process::Command;

use super::FEDERATION;

/// Refresh interval of the endpoints.
const RENEW: Duration = Duration::from_secs(1);
/// The same before the first endpoints are known.
const FIRST: Duration = Duration::from_millis(100);

/// The commands of a user; the output is what `etcdctl` would read.
const SCRIPT: &str = r#"settings=$("$0" endpoints "$1" --state-dir "$2" --shell) && eval "$settings" &&
printf '%s\n' "$ETCDCTL_ENDPOINTS" "$ETCDCTL_CACERT" "$ETCDCTL_CERT" "$ETCDCTL_KEY""#;

/// Where an application runs.
#[derive(Debug, Clone)]
pub(crate) struct Home {
    quorate: PathBuf,
    state: PathBuf,
}

impl Home {
    /// On the machine of `site`.
    pub(crate) fn at(mesh: &Mesh, site: &Site) -> Self {
        Self { quorate: mesh.binary().to_owned(), state: site.state() }
    }

    async fn given(&self) -> Result<Given> {
        let output = Command::new("sh")
            .args(["-c", SCRIPT])
            .arg(&self.quorate)
            .arg(format!("{NAMESPACE}/{FEDERATION}"))
            .arg(&self.state)
            .kill_on_drop(true)
            .output()
            .await?;
        let text = String::from_utf8_lossy(&output.stdout);
        let lines: Vec<&str> = text.lines().collect();
        let [endpoints, root, cert, key] = lines.as_slice() else {
            bail!("`quorate endpoints` printed nothing: {}", String::from_utf8_lossy(&output.stderr).trim());
        };
        let endpoints = endpoints.split(',').map(ToOwned::to_owned).collect();
        Ok(Given { endpoints, root: root.into(), pair: Pair { cert: cert.into(), key: key.into() } })
    }

    /// Waits until `quorate endpoints` lists this number of voters; returns their clients.
    pub(crate) async fn voters(&self, voters: usize, timeout: Duration) -> Result<Vec<EtcdClient>> {
        let clock = Clock::start();
        loop {
            match self.given().await {
                Ok(given) if given.endpoints.len() == voters => return given.clients().await,
                given if clock.elapsed() > timeout => {
                    let given = given.map(|given| given.endpoints);
                    bail!("after {timeout:?} `quorate endpoints` does not list {voters} voters: {given:?}");
                }
                _ => tokio::time::sleep(FIRST).await,
            }
        }
    }
}

/// The output of `quorate endpoints`.
#[derive(Debug, PartialEq, Eq)]
struct Given {
    endpoints: Vec<String>,
    root: PathBuf,
    pair: Pair,
}

impl Given {
    async fn clients(&self) -> Result<Vec<EtcdClient>> {
        let tls = EtcdTls::load(self.root.clone(), self.pair.clone())?;
        let mut clients = Vec::new();
        for url in &self.endpoints {
            clients.push(EtcdClient::connect(url, &tls).await?);
        }
        Ok(clients)
    }
}

/// An application that writes.
#[derive(Debug)]
pub(crate) struct Application {
    /// Its writer.
    pub(crate) writer: Writer,
    renewal: Shutdown,
}

impl Application {
    /// Starts to write as soon as endpoints are known.
    pub(crate) async fn start(home: Home, clock: Clock, timeout: Duration) -> Result<Self> {
        let begun = clock.elapsed();
        let (given, clients) = loop {
            match home.given().await {
                Ok(given) => {
                    let clients = given.clients().await?;
                    break (given, clients);
                }
                Err(error) if clock.elapsed() > begun + timeout => {
                    return Err(error).with_context(|| format!("no etcd after {timeout:?}"));
                }
                Err(_) => tokio::time::sleep(FIRST).await,
            }
        };
        let (writer, renewal) = (Writer::start(clients, clock), Shutdown::new());
        renewal.spawn_until(renew(home, given, writer.clone()));
        Ok(Self { writer, renewal })
    }
}

impl Drop for Application {
    fn drop(&mut self) {
        self.renewal.start();
    }
}

/// Refreshes the endpoints. If that fails, the last ones stay in use.
async fn renew(home: Home, mut known: Given, writer: Writer) {
    loop {
        tokio::time::sleep(RENEW).await;
        let Ok(given) = home.given().await else { continue };
        if given != known
            && let Ok(clients) = given.clients().await
        {
            known = given;
            writer.go_to(clients);
        }
    }
}
