//! One address and port for each cluster, and none for a federation within one (docs/how-to/network.md).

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
const NAMES: [&str; 10] = [MAIN, "f1", "f2", "f3", "f4", "f5", "f6", "f7", "f8", "f9"];

/// The cases.
pub(crate) const CASES: &[Case] = &[
    Case::alone("gateway::ten_federations_share_that_of_the_chart", |clusters| {
        ten(clusters, Vec::new()).boxed_local()
    }),
    Case::alone("gateway::ten_federations_share_a_traefik", with_traefik),
    Case::shared("gateway::members_are_exposed_only_while_another_cluster_needs_them", unexposed),
];

fn with_traefik(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        let traefiks = try_join_all(clusters.iter().map(Traefik::start)).await?;
        let result = ten(clusters.clone(), traefiks).boxed_local().await;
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

/// A mesh with node ports changes to gateways while clients write, and gets nine more federations.
async fn ten(clusters: Vec<Cluster>, mut traefiks: Vec<Traefik>) -> Result<Measured> {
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

    // With the default heartbeat, 27 idle members take a whole processor.
    let quiet = json!({"etcd": {"heartbeatMs": 500, "electionMs": 2500}});
    // On two processors, 27 pods at once do not always start within the deadline.
    for names in NAMES[1..].chunks(3) {
        let file: String =
            names.iter().map(|name| mesh::federation(name, &clusters, &quiet).to_string()).collect();
        try_join_all(clusters.iter().map(|cluster| cluster.apply(&file))).await?;
        for name in names {
            mesh::until_settled(&clusters, name, 3, SOON).await?;
        }
    }
    mesh::until_settled(&clusters, MAIN, 3, SOON).await?;
    one_each().await?;
    only_members(&clusters[0], &installed["clusters"][0]["endpoint"]).await?;
    until("two fallbacks for each federation", SOON, async || {
        Ok((clusters[0].names(namespace(), "endpointslice", "quorate.dev/kind=fallback").await?.len()
            == 2 * NAMES.len())
        .then_some(()))
    })
    .await?;

    let writes = Writes::start(&clusters, MAIN).await?;
    let mut measured = Measured::default();
    let work = async { fall_back(&clusters, &mut traefiks, writes).await.map(|result| measured = result) };
    mesh::without_agents(&clusters, work.boxed_local()).await?;
    changed.kept().await?;
    for name in NAMES {
        for (reader, writer) in clusters.iter().zip(clusters.iter().cycle().skip(1)) {
            until("an acknowledged key", SOON, async || {
                application::get(reader, name, &writer.name).await.map(Some)
            })
            .await?;
        }
    }
    eprintln!("each acknowledged key is there");
    // Until its own end, a member looks up the names of its deleted peers many times a second.
    for names in NAMES.chunks(2) {
        mesh::delete_all(&clusters, names).await?;
    }
    Ok(measured)
}

/// Kills a replica of a gateway and stops each member of another cluster. Every cluster still writes to every federation.
async fn fall_back(clusters: &[Cluster], traefiks: &mut [Traefik], writes: Writes) -> Result<Measured> {
    let west = &clusters[1];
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
    without_members(clusters, &[MAIN], writes.go_on()).await?;
    // The writers take half a processor, which the agents need for their start.
    let measured = writes.kept().await?;
    // Traefik does not slow the peers of a stopped member down (docs/how-to/network.md): the attempts of all peers
    // overload two slow processors.
    let at_once = if traefiks.is_empty() { NAMES.len() } else { std::thread::available_parallelism()?.get() };
    for names in NAMES[1..].chunks(at_once) {
        without_members(clusters, names, async { Ok(()) }).await?;
    }
    Ok(measured)
}

/// Every cluster writes to these federations while the first one has no member of them.
async fn without_members(
    clusters: &[Cluster],
    names: &[&str],
    meanwhile: impl Future<Output = Result<()>>,
) -> Result<()> {
    let east = &clusters[0];
    let sets: Vec<_> = names.iter().map(|name| format!("statefulset/{name}-east-0")).collect();
    let mut scale = vec!["scale", "-n", namespace(), "--replicas=0"];
    scale.extend(sets.iter().map(String::as_str));
    east.kubectl(&scale).await?;
    until("the end of the members", SOON, async || {
        Ok((east.names(namespace(), "pod", "").await?.len() == NAMES.len() - names.len()).then_some(()))
    })
    .await?;
    meanwhile.await?;
    for name in names {
        for cluster in clusters {
            application::put(cluster, name, &cluster.name).await?;
        }
    }
    // On two processors, ten members and six agents that start at once miss the deadline for the agents.
    for set in sets {
        east.kubectl(&["scale", &set, "-n", namespace(), "--replicas=1"]).await?;
        east.kubectl(&[
            "wait",
            &set,
            "-n",
            namespace(),
            "--for=jsonpath={.status.readyReplicas}=1",
            "--timeout=180s",
        ])
        .await?;
    }
    Ok(())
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
        let found = mesh::entrances(east).await?;
        ensure!(found == ["NodePort quorate"], "there are {found:?}");
        tokio::try_join!(east.apply(&shared), west.apply(&shared))?;
        mesh::until_settled(&clusters[..2], MAIN, 1, SOON).await?;
        // A member accepts the applications of an added cluster from its next start on (docs/how-to/kubernetes.md).
        east.kubectl(&["delete", "pod", &mesh::pod(east), "-n", namespace()]).await?;
        until("a write from a cluster without a member", SOON, async || {
            application::put(west, MAIN, "key").await.map(Some)
        })
        .await?;
        tokio::try_join!(east.apply(&alone), west.apply(&alone))?;
        until_entrances(east, &["NodePort quorate"]).await?;
        application::get(east, MAIN, "key").await.map(|()| Measured::default())
    }
    .boxed_local()
}
