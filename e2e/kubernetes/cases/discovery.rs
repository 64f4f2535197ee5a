//! Agents that find each other by SRV records in a CoreDNS, on Kubernetes and on machines.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use futures::future::{FutureExt as _, LocalBoxFuture};
use quorate_core::report::SiteReport;
use quorate_link::pki::SitePki;
use serde_json::json;
use tokio::process::Child;

use crate::case::{Case, Measured};
use crate::cluster::{Cluster, SYSTEM, until};
use crate::dns::Dns;
use crate::issuer;
use crate::mesh::{self, MAIN, MESH};
use crate::ports::{MESH_PORT, MOVED_MESH_PORT};
use crate::writes::Writes;

/// How long each step may take.
const SOON: Duration = Duration::from_mins(2);

/// The cases.
pub(crate) const CASES: &[Case] = &[
    Case::shared("discovery::clusters_follow_dns_and_do_without_it", in_clusters).on_node_ports(),
    Case::bare("discovery::machines_follow_dns_and_do_without_it", on_machines),
];

/// Waits until the agent that `target` selects has these peers, with links in both directions, and tries this address of each first.
async fn linked(cluster: &Cluster, target: [&str; 2], expected: &[(&str, &str)]) -> Result<()> {
    until(&format!("links of {target:?} to {expected:?}"), SOON, async || {
        let answer = cluster.quorate(&["ask", "/v1/site", target[0], target[1]]).await?;
        let SiteReport { peers, .. } = serde_json::from_str(answer.split_once('\n').unwrap_or_default().1)?;
        let found = peers
            .iter()
            .map(|peer| (peer.name.as_str(), peer.endpoint.split(',').next().unwrap_or_default()));
        let up = peers.iter().all(|peer| {
            peer.problem.is_none() && peer.version.is_some() && peer.age_ms.is_some_and(|age| age < 5_000)
        });
        ensure!(up && found.eq(expected.iter().copied()), "{peers:?}");
        Ok(Some(()))
    })
    .await
}

async fn restart_agents(cluster: &Cluster) -> Result<()> {
    mesh::without_agents(std::slice::from_ref(cluster), async { Ok(()) }).await
}

fn in_clusters(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        let (east, west) = (&clusters[0], &clusters[1]);
        let mut records = [
            ("east", "10.99.0.11", MESH_PORT),
            ("west", "10.99.0.21", MESH_PORT),
            ("north", "10.99.0.31", MESH_PORT),
        ];
        let mut dns = Dns::start("10.99.0.1", &records)?;
        mesh::change_values(&clusters, |values| {
            (values["mesh"]["peers"], values["replicas"]) = (json!([]), json!(2));
            values["mesh"]["discovery"] = dns.discovery.clone();
        })
        .await?;
        mesh::main(&clusters).await?;
        let writes = Writes::start(&clusters, MAIN).await?;

        let moved = json!({"spec": {"ports": [{"port": 8443, "nodePort": MOVED_MESH_PORT}]}});
        west.kubectl(&["patch", "service", "quorate", "-n", SYSTEM, "-p", &moved.to_string()]).await?;
        restart_agents(west).await?;
        records[1] = ("west", "10.99.0.22", MOVED_MESH_PORT);
        dns.set(&records)?;
        let [at_east, at_west, at_north] = records.map(|(_, address, port)| format!("{address}:{port}"));
        let all_linked = async || {
            linked(east, ["--context", "east"], &[("north", &at_north), ("west", &at_west)]).await?;
            linked(east, ["--context", "north"], &[("east", &at_east), ("west", &at_west)]).await
        };
        all_linked().await?;

        let before = mesh::status(east, MAIN).await?;
        dns.stop().await?;
        until("a failed query", SOON, async || {
            let logs = east
                .kubectl(&["logs", "-n", SYSTEM, "-l", "app.kubernetes.io/name=quorate", "--tail=-1"])
                .await?;
            Ok(logs.contains("discovery fails").then_some(()))
        })
        .await?;
        all_linked().await?;
        restart_agents(east).await?;
        all_linked().await?;
        mesh::until_settled(&clusters, MAIN, 3, SOON).await?;
        let after = mesh::status(east, MAIN).await?;
        ensure!(
            ["intent", "generation", "endpoints"].iter().all(|field| after[field] == before[field]),
            "{before} has become {after}"
        );
        writes.none_failed_but_dropped()?;
        writes.kept().await
    }
    .boxed_local()
}

/// Initializes a site with roots of the company's authority.
async fn init(host: &Cluster, folder: &Path, site: &str, dns: &Dns) -> Result<SitePki> {
    let roots = issuer::roots(host, folder, site).await?;
    let script = format!(
        "kubectl-quorate mesh init --site {site} --mesh {MESH} --trust-domain quorate.test --address 127.0.0.1 --roots {site}-roots \
         --state-dir \"$PWD/{site}\" --manifests \"$PWD/manifests\" --config {site}.yaml; echo 'discovery: {}' >>{site}.yaml",
        dns.discovery
    );
    host.shell(folder, &script).await?;
    let pki = SitePki::open(&folder.join(site), site, "quorate.test")?;
    ensure!(
        pki.roots()?.agent == std::fs::read_to_string(roots.join("agent-ca.crt"))?,
        "{site} has roots of its own"
    );
    Ok(pki)
}

fn on_machines(hosts: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        let (host, folder) = (&hosts[0], tempfile::tempdir()?);
        host.prepare_shell(folder.path()).await?;
        let mut dns = Dns::start(
            "127.0.0.1",
            &[("east", "127.0.1.1", 8443), ("west", "127.0.2.1", 8443), ("untrusted", "127.0.9.1", 8443)],
        )?;
        let (east, west) =
            (init(host, folder.path(), "east", &dns).await?, init(host, folder.path(), "west", &dns).await?);
        let config = |site: &str| folder.path().join(format!("{site}.yaml")).display().to_string();
        let start = |site: &str, address: &str| -> Result<Child> {
            Ok(host
                .program()
                .args(["agent", "--config", &config(site)])
                .env("QUORATE_ADDRESS", address)
                .kill_on_drop(true)
                .spawn()?)
        };
        let sees = async |peers: &[(&str, &str)]| linked(host, ["--config", &config("east")], peers).await;
        let (mut at_east, mut at_west) = (start("east", "127.0.1.1")?, start("west", "127.0.2.1")?);
        sees(&[]).await?;
        east.trust().add("west", &west.roots()?)?;
        west.trust().add("east", &east.roots()?)?;
        sees(&[("west", "127.0.2.1:8443")]).await?;

        // The record of east vanishes, and that of west no longer has its name.
        dns.set(&[("lb-7", "127.0.3.1", 8443)])?;
        at_west.kill().await?;
        let _at_west = start("west", "127.0.3.1")?;
        sees(&[("west", "127.0.3.1:8443")]).await?;
        dns.stop().await?;
        at_east.kill().await?;
        let _at_east = start("east", "127.0.1.1")?;
        sees(&[("west", "127.0.3.1:8443")]).await.map(|()| Measured::default())
    }
    .boxed_local()
}
