//! Cilium's own control plane for Services as a judge: it watches a cluster, and shows the backends of each port. It
//! forwards no packet. What it shows depends on the order of the changes, so it has to run while they are made.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use quorate_harness::programs;
use serde_json::Value;
use tempfile::TempDir;
use tokio::io::AsyncWriteExt as _;
use tokio::process::{Child, Command};

use crate::cluster::{Cluster, namespace, until};
use crate::mesh::MAIN;

const SOON: Duration = Duration::from_mins(2);
/// Cilium collects changes for half a second before it applies them.
const BATCH: Duration = Duration::from_secs(2);

/// It ends when this is dropped.
pub(crate) struct Cilium<'a> {
    cluster: &'a Cluster,
    console: Child,
    folder: TempDir,
}

impl<'a> Cilium<'a> {
    pub(crate) async fn watch(cluster: &'a Cluster) -> Result<Self> {
        let folder = tempfile::tempdir()?;
        fs::copy(programs::built("cilium")?.join("load-balancer"), folder.path().join("load-balancer"))?;
        fs::write(folder.path().join("kubeconfig"), fs::read(cluster.own_kubeconfig()?)?)?;
        std::os::unix::fs::chown(folder.path(), Some(65_534), None)?;
        fs::set_permissions(folder.path(), Permissions::from_mode(0o700))?;
        // It needs a terminal, and as root it would create BPF maps in the kernel.
        let line = "exec setpriv --reuid=65534 --regid=65534 --clear-groups ./load-balancer --k8s-kubeconfig-path=kubeconfig";
        let mut command = Command::new("unshare");
        command
            .args(["--pid", "--fork", "--kill-child", "script", "-qfc", line, "log"])
            .current_dir(folder.path());
        let console = command.stdin(Stdio::piped()).stdout(Stdio::null()).kill_on_drop(true).spawn()?;
        let mut cilium = Self { cluster, console, folder };
        cilium.enter("hive/start").await?;
        let started = until("Cilium's first list of Services", SOON, async || {
            Ok(cilium.frontends().await?.contains("kube-system/").then_some(()))
        });
        let started = started.await;
        started.with_context(|| fs::read_to_string(cilium.folder.path().join("log")).unwrap_or_default())?;
        Ok(cilium)
    }

    async fn enter(&mut self, line: &str) -> Result<()> {
        let input = self.console.stdin.as_mut().context("no input")?;
        Ok(input.write_all(format!("{line}\r").as_bytes()).await?)
    }

    /// A line for each port of a Service: its address, the Service, and the backends.
    async fn frontends(&mut self) -> Result<String> {
        let file = self.folder.path().join(format!("frontends-{:x}", rand::random::<u64>()));
        self.enter(&format!(
            "db/show frontends --columns=Address,ServiceName,Backends --out={}",
            file.display()
        ))
        .await?;
        until("the table of Cilium", Duration::from_secs(10), async || {
            Ok(Some(fs::read_to_string(&file)?).filter(|table| table.ends_with('\n')))
        })
        .await
    }

    /// Each port of a Service of `main` as `NAME:PORT`, with the number of its backends.
    async fn backends(&mut self) -> Result<Vec<(String, usize)>> {
        let ours = format!("quorate.dev/federation={MAIN}");
        let list =
            self.cluster.kubectl(&["get", "services", "-n", namespace(), "-l", &ours, "-o", "json"]).await?;
        let (list, table): (Value, _) = (serde_json::from_str(&list)?, self.frontends().await?);
        let mut found = Vec::new();
        for service in list["items"].as_array().into_iter().flatten() {
            let (name, spec) = (service["metadata"]["name"].as_str().unwrap_or_default(), &service["spec"]);
            for port in spec["ports"].as_array().into_iter().flatten().map(|port| &port["port"]) {
                let address = format!("{}:{port}/TCP ", spec["clusterIP"].as_str().unwrap_or_default());
                let row = table.lines().find_map(|row| row.strip_prefix(&address)).unwrap_or_default();
                found.push((format!("{name}:{port}"), row.matches("/TCP").count()));
            }
        }
        Ok(found)
    }

    /// Waits until every port has a backend, and applications have their local member and both other clusters. That has
    /// to hold twice in a row: the peer port of a remote member has a backend until its port for clients is published.
    pub(crate) async fn every_port_has_a_backend(&mut self) -> Result<()> {
        let (site, clients) = (self.cluster.name.clone(), format!("{MAIN}-client:2379"));
        until(&format!("a backend for every port in {site}"), SOON, async || {
            for pause in [BATCH, Duration::ZERO] {
                let found = self.backends().await?;
                let peers = found.iter().filter(|(port, _)| port.ends_with("-0:2380")).count();
                let fallbacks = found.iter().any(|(port, backends)| *port == clients && *backends >= 3);
                ensure!(
                    peers == 3 && fallbacks && found.iter().all(|(_, backends)| *backends > 0),
                    "{found:?}"
                );
                eprintln!("Cilium's backends in {site}: {found:?}");
                tokio::time::sleep(pause).await;
            }
            Ok(Some(()))
        })
        .await
    }
}
