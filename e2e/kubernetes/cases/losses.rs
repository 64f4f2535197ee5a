//! Losses in Kubernetes, with a writer: a pod, a volume, a whole cluster, its API server, the agents, the links.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures::future::{FutureExt as _, LocalBoxFuture};
use serde_json::json;

use crate::case::{Case, Measured};
use crate::cluster::{Cluster, namespace, until};
use crate::faults::lose;
use crate::mesh::{self, MAIN};
use crate::writes::Writes;

/// How long it may take until all voters are alive again.
const HEALED: Duration = Duration::from_mins(4);
/// How long a cluster is off: longer than any other component waits for it.
const AWAY: Duration = Duration::from_secs(40);
/// How long an API server is off: longer than kubelets and controllers wait for it.
const LONG_AWAY: Duration = Duration::from_mins(5);

/// The cases.
pub(crate) const CASES: &[Case] = &[
    Case::shared("losses::a_pod_is_deleted", pod).gate(),
    Case::shared("losses::a_volume_is_deleted", volume).gate(),
    Case::healthy("losses::a_cluster_is_switched_off_and_on", cluster),
    Case::healthy("losses::a_cluster_is_cut_off", cut),
    Case::healthy("losses::one_link_of_the_leader_is_cut", one_link),
    Case::healthy("losses::all_agents_are_away", agents),
    Case::healthy("losses::the_agents_of_the_leader_are_away", agents_of_the_leader),
    Case::healthy("losses::an_api_server_is_away_for_longer_than_a_lease", |clusters| {
        apiserver(clusters, AWAY)
    }),
    Case::load("losses::an_api_server_is_away", 1, |clusters| apiserver(clusters, LONG_AWAY)),
];

/// The member of a cluster, as the status reports it: its id, and the uid of its pod.
async fn member(cluster: &Cluster) -> Result<(String, String)> {
    let status = mesh::status(cluster, MAIN).await?;
    let members = status["members"].as_array().context("no members")?;
    let own =
        members.iter().find(|member| member["site"] == cluster.name.as_str()).context("no own member")?;
    let pod = cluster.get(namespace(), "pod", &mesh::pod(cluster)).await?.context("no pod")?;
    let uid = pod["metadata"]["uid"].as_str().context("no uid")?.to_owned();
    Ok((own["id"].as_str().context("no id")?.to_owned(), uid))
}

/// Lets the writer continue for a while: no agent may act only because a site is unreachable, however long.
async fn wait(writes: &Writes, time: Duration) -> Result<()> {
    let clock = quorate_link::clock::Clock::start();
    while clock.elapsed() < time {
        writes.go_on().await?;
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    writes.go_on().await
}

fn pod(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        mesh::main(&clusters).await?;
        let writes = Writes::start(&clusters, MAIN).await?;
        let (west, before) = (&clusters[1], member(&clusters[1]).await?);
        west.kubectl(&["delete", "pod", "-n", namespace(), &mesh::pod(west)]).await?;
        until("another pod with the same member", HEALED, async || {
            let (id, pod) = member(west).await?;
            Ok((id == before.0 && pod != before.1).then_some(()))
        })
        .await?;
        mesh::until_settled(&clusters, MAIN, 3, HEALED).await?;
        writes.kept().await
    }
    .boxed_local()
}

fn volume(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        mesh::main(&clusters).await?;
        let writes = Writes::start(&clusters, MAIN).await?;
        let (north, before) = (&clusters[2], member(&clusters[2]).await?);
        lose(north).await?;
        until("another member in its place", HEALED, async || {
            Ok((member(north).await?.0 != before.0).then_some(()))
        })
        .await?;
        mesh::until_settled(&clusters, MAIN, 3, HEALED).await?;
        writes.kept().await
    }
    .boxed_local()
}

fn cluster(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        mesh::main(&clusters).await?;
        let mut writes = Writes::start(&clusters, MAIN).await?;
        writes.leave_out(&clusters[1]);
        let before = member(&clusters[1]).await?;
        clusters[1].script("stop", &[]).await?;
        wait(&writes, AWAY).await?;
        clusters[1].script("start", &[]).await?;
        mesh::until_settled(&clusters, MAIN, 3, HEALED).await?;
        ensure!(
            member(&clusters[1]).await?.0 == before.0,
            "a member was replaced because its site was unreachable"
        );
        writes.kept().await
    }
    .boxed_local()
}

/// Neither agents nor members of one cluster reach those of the others.
fn cut(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        mesh::main(&clusters).await?;
        let mut writes = Writes::start(&clusters, MAIN).await?;
        writes.leave_out(&clusters[1]);
        let before = member(&clusters[1]).await?;
        clusters[1].script("cut", &[]).await?;
        let away = wait(&writes, AWAY).await;
        clusters[1].script("mend", &[]).await?;
        away?;
        mesh::until_settled(&clusters, MAIN, 3, HEALED).await?;
        ensure!(member(&clusters[1]).await? == before, "the member that was cut off is another one");
        writes.kept().await
    }
    .boxed_local()
}

/// The cluster of the leader, and the two others.
async fn by_role(clusters: &[Cluster]) -> Result<[&Cluster; 3]> {
    let leader = mesh::status(&clusters[0], MAIN).await?["executor"].clone();
    let at = clusters.iter().position(|cluster| leader == cluster.name.as_str()).context("no leader")?;
    Ok([0, 1, 2].map(|offset| &clusters[(at + offset) % 3]))
}

/// The cluster that reaches both others takes over, and all three write.
fn one_link(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        mesh::main(&clusters).await?;
        let [leader, follower, third] = by_role(&clusters).await?;
        leader.script("cut", &[&follower.name]).await?;
        let written = async {
            until("a leader that reaches all, and must not be lost", HEALED, async || {
                let status = mesh::status(third, MAIN).await?;
                let now = &status["arithmetic"];
                Ok((status["executor"] == third.name.as_str()
                    && now["alive"] == 3
                    && now["canLoseMembers"] == 0)
                    .then_some(()))
            })
            .await?;
            let writes = Writes::start(&clusters, MAIN).await?;
            writes.go_on().await.map(|()| writes)
        }
        .await;
        leader.script("mend", &[]).await?;
        mesh::until_settled(&clusters, MAIN, 3, HEALED).await?;
        written?.kept().await
    }
    .boxed_local()
}

/// The other clusters prove the quorum, and make the backups.
fn agents_of_the_leader(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        mesh::main(&clusters).await?;
        let writes = Writes::start(&clusters, MAIN).await?;
        let [leader, other, _] = by_role(&clusters).await?;
        mesh::without_agents(std::slice::from_ref(leader), async {
            let missed = until("the agents to be missed", HEALED, async || {
                let status = mesh::status(other, MAIN).await?;
                Ok((status["reason"]["code"] == "ExecutorUnavailable").then_some(status))
            })
            .await?;
            ensure!(mesh::holds(&missed, "Quorate"), "{missed}");
            until("another backup", HEALED, async || {
                let status = mesh::status(other, MAIN).await?;
                Ok((status["backup"]["revision"].as_u64() > missed["backup"]["revision"].as_u64())
                    .then_some(()))
            })
            .await?;
            until("a leader with an agent", HEALED, async || {
                let executor = mesh::status(other, MAIN).await?["executor"].clone();
                Ok((executor.is_string() && executor != leader.name.as_str()).then_some(()))
            })
            .await
        })
        .await?;
        mesh::until_settled(&clusters, MAIN, 3, HEALED).await?;
        writes.kept().await
    }
    .boxed_local()
}

/// No agent anywhere, and meanwhile a pod dies.
fn agents(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        mesh::main(&clusters).await?;
        let writes = Writes::start(&clusters, MAIN).await?;
        let before = member(&clusters[2]).await?;
        mesh::without_agents(&clusters, async {
            clusters[2].kubectl(&["delete", "pod", "-n", namespace(), &mesh::pod(&clusters[2])]).await?;
            wait(&writes, AWAY).await
        })
        .await?;
        mesh::until_settled(&clusters, MAIN, 3, HEALED).await?;
        ensure!(
            member(&clusters[2]).await?.0 == before.0,
            "a member was replaced although its volume is there"
        );
        writes.kept().await
    }
    .boxed_local()
}

/// etcd must not notice: the same pods, the same members, no failed write, and no gap as long as an election.
fn apiserver(clusters: Vec<Cluster>, time: Duration) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        mesh::main(&clusters).await?;
        let writes = Writes::start(&clusters, MAIN).await?;
        let before = member(&clusters[0]).await?;
        clusters[0].script("stop", &["apiserver"]).await?;
        let away = wait(&writes, time).await;
        clusters[0].script("start", &["apiserver"]).await?;
        away?;
        // The status in the API server may still be the one from before, so the agents themselves are asked.
        for cluster in &clusters {
            until(&format!("an agent in {} that sees all voters", cluster.name), HEALED, async || {
                let status =
                    cluster.quorate(&["status", &mesh::key(MAIN), "--context", &cluster.name]).await?;
                Ok(status.contains("QUORATE: 3 of 3").then_some(()))
            })
            .await?;
        }
        mesh::until_settled(&clusters, MAIN, 3, HEALED).await?;
        ensure!(member(&clusters[0]).await? == before, "the member is not the one that it was");
        ensure!(writes.fewest() == 3, "only {} voters answered at some time", writes.fewest());
        writes.none_failed()?;
        let measured = writes.kept().await?;
        Ok(Measured { figures: json!({"api_server_away_gap_ms": measured.gaps_ms}), ..measured })
    }
    .boxed_local()
}
