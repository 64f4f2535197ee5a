//! One address and port for each cluster, and none for a federation within one (docs/operate/network.md).

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures::future::{FutureExt as _, LocalBoxFuture, try_join_all};
use serde_json::{Value, json};

use crate::application;
use crate::case::{Case, Measured};
use crate::cluster::{Cluster, SYSTEM, namespace, until};
use crate::mesh::{self, MAIN};
use crate::traefik::{self, Traefik};
use crate::writes::Writes;

/// How long each step may take.
const SOON: Duration = Duration::from_mins(5);
static NAMES: [&str; 10] = [MAIN, "f1", "f2", "f3", "f4", "f5", "f6", "f7", "f8", "f9"];

/// The cases.
pub(crate) const CASES: &[Case] = &[
    Case::alone("gateway::two_federations_share_that_of_the_chart", |clusters| {
        with_replicas(clusters, &NAMES[..2])
    })
    .on_node_ports(),
    Case::alone("gateway::two_federations_share_a_traefik", |clusters| with_traefik(clusters, &NAMES[..2]))
        .on_node_ports(),
    Case::load("gateway::ten_federations_share_that_of_the_chart", 4, |clusters| {
        with_replicas(clusters, &NAMES)
    })
    .on_node_ports(),
    Case::load("gateway::ten_federations_share_a_traefik", 4, |clusters| with_traefik(clusters, &NAMES))
        .on_node_ports(),
    Case::shared("gateway::members_are_exposed_only_while_another_cluster_needs_them", unexposed),
];

type Names = &'static [&'static str];

fn with_replicas(clusters: Vec<Cluster>, names: Names) -> LocalBoxFuture<'static, Result<Measured>> {
    share(clusters, Vec::new(), names).boxed_local()
}

fn with_traefik(clusters: Vec<Cluster>, names: Names) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        let traefiks = try_join_all(clusters.iter().map(Traefik::start)).await?;
        let result = share(clusters.clone(), traefiks, names).boxed_local().await;
        // A later `mesh install` would choose it.
        let deleted = try_join_all(clusters.iter().map(async |cluster| {
            cluster.kubectl(&["delete", "gateway", traefik::NAME, "-n", namespace()]).await
        }))
        .await;
        result.and_then(|measured| deleted.map(|_| measured))
    }
    .boxed_local()
}

async fn until_entrances(cluster: &Cluster, expected: &[&str]) -> Result<()> {
    until(&format!("only {expected:?} in {}", cluster.name), SOON, async || {
        let found = mesh::entrances(cluster).await?;
        ensure!(found == expected, "there are {found:?}");
        Ok(Some(()))
    })
    .await
}

/// A mesh with node ports changes to gateways while clients write, and gets the other federations.
async fn share(clusters: Vec<Cluster>, mut traefiks: Vec<Traefik>, names: Names) -> Result<Measured> {
    mesh::main(&clusters).await?;
    let writes = Writes::start(&clusters, MAIN).await?;
    let installed = mesh::install_command(&clusters, &["--set", "mesh.exposure.mode=Gateway"]).await?;
    let balancer =
        format!("LoadBalancer {}", if traefiks.is_empty() { "quorate-gateway" } else { traefik::NAME });
    let one_each = async || {
        try_join_all(clusters.iter().map(async |cluster| until_entrances(cluster, &[&balancer]).await)).await
    };
    one_each().await?;
    writes.none_failed_but_dropped().context("during the change of the mode")?;
    let changed = writes.done().await?;

    let others: String =
        names[1..].iter().map(|name| mesh::federation(name, &clusters, &json!({})).to_string()).collect();
    try_join_all(clusters.iter().map(|cluster| cluster.apply(&others))).await?;
    for name in names {
        mesh::until_settled(&clusters, name, 3, SOON).await?;
    }
    one_each().await?;
    only_members(&clusters[0], &installed["clusters"][0]["endpoint"]).await?;
    until("two fallbacks for each federation", SOON, async || {
        Ok((clusters[0].names(namespace(), "endpointslice", "quorate.dev/kind=fallback").await?.len()
            == 2 * names.len())
        .then_some(()))
    })
    .await?;

    let writes = Writes::start(&clusters, MAIN).await?;
    mesh::without_agents(&clusters, fall_back(&clusters, &mut traefiks, &writes, names).boxed_local())
        .await?;
    let measured = writes.kept().await?;
    changed.kept().await?;
    for name in names {
        for (reader, writer) in clusters.iter().zip(clusters.iter().cycle().skip(1)) {
            until("an acknowledged key", SOON, async || {
                application::get(reader, name, &writer.name).await.map(Some)
            })
            .await?;
        }
    }
    mesh::delete_all(&clusters, names).await?;
    Ok(measured)
}

/// Kills a replica of a gateway and stops all members of another cluster. Every cluster still writes to every federation.
async fn fall_back(
    clusters: &[Cluster],
    traefiks: &mut [Traefik],
    writes: &Writes,
    names: Names,
) -> Result<()> {
    let (east, west) = (&clusters[0], &clusters[1]);
    if let Some(traefik) = traefiks.get_mut(1) {
        traefik.kill_one(west).await?;
    } else {
        // It is killed before the end of its drain.
        let pod = west
            .names(SYSTEM, "pod", "app.kubernetes.io/component=gateway")
            .await?
            .pop()
            .context("no gateway")?;
        west.kubectl(&["delete", "pod", &pod, "-n", SYSTEM, "--grace-period=1"]).await?;
    }
    writes.go_on().await?;
    east.kubectl(&["scale", "statefulsets", "--all", "-n", namespace(), "--replicas=0"]).await?;
    until("the end of the members", SOON, async || {
        Ok(east.names(namespace(), "pod", "").await?.is_empty().then_some(()))
    })
    .await?;
    writes.go_on().await?;
    for name in names {
        for cluster in clusters {
            application::put(cluster, name, &cluster.name).await?;
        }
    }
    east.kubectl(&["scale", "statefulsets", "--all", "-n", namespace(), "--replicas=1"]).await.map(drop)
}

/// The gateway of `east` passes the names of its agent and members through, and no other one.
async fn only_members(east: &Cluster, endpoint: &Value) -> Result<()> {
    let (folder, endpoint) = (tempfile::tempdir()?, endpoint.as_str().context("no endpoint")?);
    for (name, root) in [
        ("agent.east.quorate.test".to_owned(), Some("agent")),
        (format!("f1-east-0.{}.svc", namespace()), Some("peer")),
        (format!("f1-client.{}.svc", namespace()), Some("client")),
        (format!("f1-west-0.{}.svc", namespace()), None),
        (format!("writes.{}.svc", namespace()), None),
        ("kubernetes.default.svc".to_owned(), None),
        ("f1-client".to_owned(), None),
    ] {
        let output = east
            .shell(
                folder.path(),
                &format!("timeout 20 openssl s_client -connect {endpoint} -servername {name} 2>&1 || true"),
            )
            .await?;
        let issuer =
            output.lines().find(|line| line.starts_with("issuer=") && !line.contains("TRAEFIK DEFAULT CERT"));
        let right = root.map_or_else(
            || issuer.is_none(),
            |root| issuer.is_some_and(|issuer| issuer.ends_with(&format!("{root} root of east"))),
        );
        ensure!(output.contains("CONNECTED") && right, "{name} is answered with {output}");
    }
    Ok(())
}

fn unexposed(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        let (east, west) = (&clusters[0], &clusters[1]);
        let single = |sites| {
            mesh::federation(MAIN, &[], &json!({"members": 1, "allowSingleVoter": true, "clusters": sites}))
                .to_string()
        };
        let (alone, shared) = (
            single(json!([{"name": "east"}])),
            single(json!([{"name": "east"}, {"name": "west", "members": 0}])),
        );
        east.apply(&alone).await?;
        mesh::until_settled(&clusters[..1], MAIN, 1, SOON).await?;
        let routes = async || east.names(namespace(), "service", "quorate.dev/kind=exposure").await;
        let found = (mesh::entrances(east).await?, routes().await?);
        ensure!(found.0 == ["LoadBalancer quorate-gateway"] && found.1.is_empty(), "there are {found:?}");
        tokio::try_join!(east.apply(&shared), west.apply(&shared))?;
        mesh::until_settled(&clusters[..2], MAIN, 1, SOON).await?;
        // A member accepts the applications of an added cluster from its next start on (docs/reference/clients.md).
        east.kubectl(&["delete", "pod", &mesh::pod(east), "-n", namespace()]).await?;
        until("a write from a cluster without a member", SOON, async || {
            application::put(west, MAIN, "key").await.map(Some)
        })
        .await?;
        tokio::try_join!(east.apply(&alone), west.apply(&alone))?;
        until("the end of its routes", SOON, async || Ok(routes().await?.is_empty().then_some(()))).await?;
        application::get(east, MAIN, "key").await.map(|()| Measured::default())
    }
    .boxed_local()
}
