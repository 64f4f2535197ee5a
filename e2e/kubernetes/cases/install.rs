//! `mesh install`, `add` and `remove`, typed in a folder outside the checkout.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures::future::{FutureExt as _, LocalBoxFuture, try_join_all};
use quorate_harness::page::{self, Runner};
use quorate_link::clock::Clock;
use serde_json::{Value, json};

use crate::case::{Case, Measured};
use crate::cilium::Cilium;
use crate::cluster::{Cluster, SYSTEM, namespace, until};
use crate::mesh::{self, MAIN};
use crate::terminal::{INSTALL, Terminal};
use crate::writes::Writes;
use crate::{application, issuer};

/// How long each step may take.
const SOON: Duration = Duration::from_mins(5);

/// The cases.
pub(crate) const CASES: &[Case] = &[
    Case::fresh("install::two_commands_give_three_voters_and_one_moves_to_a_fourth_cluster", readme)
        .in_namespace("etcd"),
    Case::fresh("install::through_git_with_the_roots_of_an_own_authority", through_git),
    // Helm deletes the roles while the agents still run.
    Case::fresh("install::nothing_is_left_after_uninstalling", uninstall).loses_rights(),
    Case::shared("install::of_the_last_release_keeps_values_and_objects", upgraded).on_node_ports(),
];

async fn pods(cluster: &Cluster) -> Result<String> {
    cluster
        .kubectl(&[
            "get",
            "pods",
            "-A",
            "-l",
            "app.kubernetes.io/part-of=quorate",
            "-o",
            "jsonpath={.items[*].metadata.uid}",
        ])
        .await
}

fn readme(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        let (east, south) = (&clusters[0], clusters[0].neighbour("south", 4));
        let terminal = Terminal::open(east).await?;
        try_join_all(
            clusters.iter().map(async |cluster| cluster.kubectl(&["delete", "namespace", namespace()]).await),
        )
        .await?;
        what_is_missing(&terminal).boxed_local().await?;

        let mut judges = try_join_all(clusters.iter().map(Cilium::watch)).await?;
        let text = std::fs::read_to_string(east.file("README.md"))?;
        let block = |kind: &str| {
            text.split("```")
                .find_map(|block| block.strip_prefix(kind))
                .context("no such block in the README")
        };
        terminal.write("main.yaml", block("yaml\n")?)?;
        let commands = format!("kubectl {}", block("sh\nkubectl ")?);
        let (commands, clock): (Vec<_>, _) = (commands.lines().collect(), Clock::start());
        ensure!(commands.len() == 2, "the README has {commands:?}");
        for command in commands {
            terminal.run(command).await?;
        }
        until("the first write", SOON, async || application::put(east, MAIN, "first").await.map(Some))
            .await?;
        let figures = json!({"first_write_s": clock.elapsed().as_secs()});
        mesh::until_settled(&clusters, MAIN, 3, SOON).await?;
        for cluster in &clusters {
            let found = mesh::entrances(cluster).await?;
            ensure!(found == ["LoadBalancer quorate-gateway"], "{} has {found:?}", cluster.name);
        }

        try_join_all(judges.iter_mut().map(Cilium::every_port_has_a_backend)).await?;
        drop(judges);

        // The quick start repeats both commands, and so does an upgrade to the same version.
        let before = pods(east).await?;
        terminal.follow("start/kubernetes.md", &["OK\n"]).await?;
        terminal.follow("operate/upgrade-quorate.md", &[env!("CARGO_PKG_VERSION")]).await?;
        ensure!(pods(east).await? == before, "pods were replaced");
        application::get(&clusters[2], MAIN, "greeting").await?;

        south.recreate().await?;
        let moved = move_to(&clusters, &south).boxed_local().await;
        south.script("down", &[]).await?;
        Ok(Measured { figures, ..moved? })
    }
    .boxed_local()
}

async fn what_is_missing(terminal: &Terminal<'_>) -> Result<()> {
    let east = terminal.east;
    let guest = "kubectl create serviceaccount guest; kubectl create clusterrolebinding guest --clusterrole=edit --serviceaccount=default:guest
        kubectl config set-credentials guest --token \"$(kubectl create token guest)\"; kubectl config set-context guest --cluster east --user guest";
    terminal.run(guest).await?;
    terminal.refuses("kubectl quorate mesh install --context guest", "of the necessary rights").await?;
    for (flags, words) in [
        (
            "--set members.storage.class=fast",
            "no storage class fast; set members.storage.class to one of standard",
        ),
        ("--set image.tag=absent --set image.pullPolicy=Never", "cannot pull"),
        (
            "--set mesh.gateway.service.loadBalancerClass=absent --skip-checks --timeout 3",
            "mesh.gateway.service.type=NodePort",
        ),
    ] {
        terminal.refuses(&format!("{INSTALL} {flags}"), words).await?;
        ensure!(east.get("", "namespace", SYSTEM).await?.is_none(), "{flags} has left a namespace");
    }
    Ok(())
}

async fn move_to(clusters: &[Cluster], south: &Cluster) -> Result<Measured> {
    let (terminal, mut writes) =
        (Terminal::open(&clusters[0]).await?, Writes::start(&clusters[..2], MAIN).await?);
    let after = [&clusters[0], &clusters[1], south].map(Clone::clone);
    terminal.write("main.yaml", &mesh::federation(MAIN, clusters, &json!({})).to_string())?;
    terminal.refuses("kubectl quorate mesh remove north --via east", "its member main-north-0").await?;
    terminal.follow("operate/move.md", &["main-south-0"]).await?;
    mesh::until_settled(&after, MAIN, 3, SOON).await?;
    let trusted = south.names(SYSTEM, "configmap", "quorate.dev/kind=peer-bundle").await?;
    ensure!(trusted == ["quorate-bundle-east", "quorate-bundle-west"], "south trusts {trusted:?}");
    writes.go_to(&after, MAIN).await?;
    writes.kept().await
}

fn through_git(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        let (east, terminal) = (&clusters[0], Terminal::open(&clusters[0]).await?);
        let lines = page::commands("operate/gitops.md", Runner::Kubernetes)?;
        let [write, deploy, check] = lines.as_slice() else { anyhow::bail!("the page has {lines:?}") };
        terminal
            .run(&format!("{} -f 'east={}'", write.command, east.file("certs/openssl/values.yaml").display()))
            .await?;
        ensure!(east.get("", "namespace", SYSTEM).await?.is_none(), "--output-dir has changed a cluster");
        east.kubectl(&["create", "namespace", SYSTEM]).await?;
        issuer::sign(east, SYSTEM, "quorate").await?;
        terminal.run(&deploy.command).await?;
        try_join_all(clusters.iter().map(|cluster| mesh::rolled_out(cluster, SYSTEM))).await?;
        until("all roots and addresses", SOON, async || {
            Ok((!terminal.run(&write.command).await?.contains("without")).then_some(()))
        })
        .await?;
        terminal.run(&deploy.command).await?;
        terminal.run("! grep -r -e '-----BEGIN.*PRIVATE KEY' quorate").await?;
        let own: Value = serde_saphyr::from_str(&terminal.run("cat quorate/clusters/west.yaml").await?)?;
        ensure!(own == json!({"cluster": {"name": "west", "zones": clusters[1].zones()}}), "west has {own}");
        let shared: Value = serde_saphyr::from_str(&terminal.run("cat quorate/values.yaml").await?)?;
        terminal.write(
            "root.crt",
            shared["mesh"]["peers"][0]["bundle"]["peer"].as_str().context("no root of east")?,
        )?;
        terminal.run("openssl x509 -in root.crt -noout -issuer | grep company").await?;
        mesh::main(&clusters).await?;
        terminal.run(&check.command).await?;
        Writes::start(&clusters, MAIN).await?.kept().await
    }
    .boxed_local()
}

fn uninstall(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    const KINDS: &str = "all,pvc,secrets,configmaps,namespaces,crds,clusterroles,clusterrolebindings,\
                         validatingadmissionpolicies,validatingadmissionpolicybindings";
    async move {
        mesh::ready(&clusters).await?;
        mesh::main(&clusters).await?;
        Terminal::open(&clusters[0]).await?.follow("operate/uninstall.md", &[]).await?;
        for cluster in &clusters {
            let all = cluster.kubectl(&["get", KINDS, "-A", "-o", "name"]).await?;
            let left: Vec<_> =
                all.lines().filter(|name| name.contains("quorate") || name.contains("main-")).collect();
            ensure!(left.is_empty(), "{} still has {left:?}", cluster.name);
        }
        Ok(Measured::default())
    }
    .boxed_local()
}

fn upgraded(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        let (east, terminal) = (&clusters[0], Terminal::open(&clusters[0]).await?);
        let without_gateway = |values: &mut Value| drop(values["mesh"].as_object_mut().map(|mesh| mesh.remove("gateway")));
        mesh::install_release(&clusters, ("472be08", "released"), without_gateway).await?;
        let spec = json!({"version": "3.6", "etcd": {"quotaBytes": 8_u64 << 30}, "maintenance": {"windows": [{"start": "0 0 * * 0", "hours": 168}]}});
        let object = mesh::federation(MAIN, &clusters, &spec).to_string();
        try_join_all(clusters.iter().map(|cluster| cluster.apply(&object))).await?;
        mesh::until_settled(&clusters, MAIN, 3, SOON).await?;
        let (before, writes) = (mesh::status(east, MAIN).await?, Writes::start(&clusters, MAIN).await?);

        terminal.run(INSTALL).await?;
        let mut values: Value = serde_json::from_str(&east.helm(&["get", "values", "quorate", "-n", SYSTEM, "-o", "json"]).await?)?;
        let peers = values["mesh"]["peers"].as_array_mut().context("no peers")?;
        peers.retain(|peer| peer["name"] != "east");
        peers.reverse();
        let mut usual = mesh::values_beside(&clusters, east);
        without_gateway(&mut usual);
        ensure!(values == usual, "the values have become {values}");
        let respelled = object.replace("8589934592", "\"8Gi\"").replace("\"3.6\"", "\"v3.6\"").replace("0 0 * * 0", "@weekly");
        for text in [object, respelled] {
            east.apply(&text).await?;
            east.kubectl(&["wait", "--for=condition=Reconciling=false", "federatedetcd/main", "-n", namespace(), "--timeout=300s"]).await?;
            let after = mesh::status(east, MAIN).await?;
            ensure!(after["digest"] == before["digest"] && after["clusterId"] == before["clusterId"] && !mesh::holds(&after, "Stalled"), "{after}");
        }
        writes.kept().await
    }
    .boxed_local()
}
