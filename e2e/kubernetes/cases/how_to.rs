//! Runs the commands of `docs/how-to` for Kubernetes, with the values and the spec that the clusters already have.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures::future::{FutureExt as _, LocalBoxFuture};
use quorate_harness::page::{self, Runner};
use serde_json::{Value, json};

use crate::case::{Case, Measured};
use crate::cluster::{Cluster, SYSTEM, namespace, until};
use crate::mesh::{self, MAIN};
use crate::writes::Writes;

/// How long `doctor` may find errors: some depend on the load of this machine.
const HEALTHY: Duration = Duration::from_mins(3);

/// The cases.
pub(crate) const CASES: &[Case] = &[Case::shared("how_to::every_command_works_as_documented", every_command)];

fn every_command(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        mesh::main(&clusters).await?;
        let done = Writes::start(&clusters, MAIN).await?.done().await?;
        let folder = tempfile::tempdir()?;
        clusters[0].prepare_shell(folder.path()).await?;
        mesh::only_federation(&clusters).await?;
        operate(&clusters, folder.path()).boxed_local().await?;
        back_up(&clusters[0], folder.path(), done.revision).boxed_local().await?;
        done.kept().await
    }
    .boxed_local()
}

async fn operate(clusters: &[Cluster], folder: &Path) -> Result<()> {
    let east = &clusters[0];
    for cluster in clusters {
        let values = mesh::values_beside(clusters, cluster);
        std::fs::write(folder.join(format!("{}.yaml", cluster.name)), values.to_string())?;
    }
    let manifest = mesh::federation(MAIN, clusters, &json!({"members": 3}));
    std::fs::write(folder.join("main.yaml"), format!("{manifest:#}\n"))?;
    for line in page::commands("kubernetes.md", Runner::Kubernetes)? {
        let mut command = in_own_namespace(&line.command);
        for chart in ["quorate-crds", "quorate"] {
            command = command.replace(&format!(" charts/{chart} "), &format!(" {} ", east.chart(chart)));
        }
        if command.contains("quorate doctor") {
            until(&command, HEALTHY, async || east.shell(folder, &command).await.map(Some)).await?;
        } else if command.contains("quorate apply") && !command.contains("--dry-run") {
            // It asks for confirmation, and only on a terminal.
            std::fs::write(folder.join("apply.sh"), &command)?;
            east.shell(folder, "echo y | script -qec 'bash apply.sh' /dev/null >&2").await?;
        } else {
            east.shell(folder, &command).await?;
        }
    }
    Ok(())
}

async fn back_up(east: &Cluster, folder: &Path, revision: i64) -> Result<()> {
    // The page begins with an existing backup, which only the active agent is sure to have.
    east.quorate(&["snapshots", MAIN, "--now", "--context", &east.name]).await?;
    let lease = east.get(SYSTEM, "lease", "quorate").await?.context("no Lease")?;
    let holder = lease["spec"]["holderIdentity"].as_str().context("no active agent")?;
    let pod = holder.split('_').next().unwrap_or_default();
    let service = east.get(namespace(), "service", "main-client").await?.context("no Service for clients")?;
    let address = service["spec"]["clusterIP"].as_str().context("a Service without an address")?;
    for line in page::commands("back-up.md", Runner::Kubernetes)? {
        let command = in_own_namespace(&line.command).replace("quorate-0", pod);
        if command.starts_with("curl ") {
            // From a node, since Services are known only there.
            let on_node = format!(
                "nsenter --net={} {command} --connect-to ::{address}: --noproxy '*' --max-time 120",
                east.network().display()
            );
            let text = east.shell(folder, &on_node).await?;
            let reported: Value = serde_json::from_str(&text).context(text)?;
            ensure!(
                reported["kind"] == "Full" && reported["lastRevision"].as_i64() >= Some(revision),
                "{reported}"
            );
        } else {
            east.shell(folder, &command).await?;
        }
    }
    Ok(())
}

/// A command of a page with the namespace of the case instead of `etcd`.
fn in_own_namespace(command: &str) -> String {
    let places = ["-n etcd", "namespace: etcd", "/etcd.main", "main-client.etcd:"];
    places.iter().fold(command.to_owned(), |command, place| {
        command.replace(place, &place.replace("etcd", namespace()))
    })
}
