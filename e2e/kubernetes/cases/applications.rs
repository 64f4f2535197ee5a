//! The availability of etcd for applications. In each cluster a real API server stores its data in `main`, as hosted
//! control planes do. Its only endpoint is the Service for clients of its own cluster.

mod healing;
mod patroni;
mod prefixes;
mod standby;
mod tiebreaker;
mod user;

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures::future::{FutureExt as _, LocalBoxFuture};
use serde_json::json;

use crate::case::{Case, Measured};
use crate::cluster::{Cluster, namespace};
use crate::mesh::{self, MAIN};
use crate::server;
use crate::writes::{self, Lost};
use user::User;

/// How long it may take until all voters are alive again.
const HEALED: Duration = Duration::from_mins(5);
/// How long a drained node stays empty and a cluster stays off: longer than any client waits before it connects again.
const AWAY: Duration = Duration::from_secs(20);

/// The cases.
pub(crate) const CASES: &[Case] = &[
    Case::healthy("applications::go_on_while_the_node_of_their_member_is_drained", drained),
    Case::healthy("applications::go_on_while_their_member_is_replaced", replaced),
    Case::healthy("applications::go_on_while_members_are_added_and_removed", scaled),
    Case::healthy("applications::go_on_when_their_member_is_killed", killed),
    Case::healthy("applications::go_on_without_the_cluster_of_the_leader", leader),
    Case::fresh("applications::go_on_with_two_clusters_and_a_tiebreaker", tiebreaker::losses),
    Case::fresh("applications::a_machine_is_rebuilt_rotated_and_removed", tiebreaker::lifecycle),
    Case::alone("applications::go_on_at_a_standby", standby::case).etcd_clusters(2),
    Case::shared("applications::whatever_the_agent_made_comes_back", healing::case).gate(),
    Case::shared("applications::two_api_servers_cannot_read_each_other", prefixes::case),
    Case::shared("applications::patroni_keeps_its_primary_without_a_cluster", patroni::case),
];

/// The name of a figure in the last line, and in `e2e/limits.yaml`.
type Figure = &'static str;

const PLANNED: Figure = "planned_gap_ms";
const DRAINED: Figure = "drained_gap_ms";
const KILLED: Figure = "killed_gap_ms";
const LEADER_OFF: Figure = "leader_cluster_off_gap_ms";

/// The longest gap in each cluster, ms.
type Gaps = BTreeMap<String, u64>;

fn raise(gaps: &mut Gaps, cluster: &str, gap: u64) {
    let longest = gaps.entry(cluster.to_owned()).or_default();
    *longest = gap.max(*longest);
}

/// An API server in each cluster with a user who creates objects all the time.
struct Applications<'a> {
    clusters: &'a [Cluster],
    users: Vec<User>,
    figure: Figure,
    gaps: Gaps,
}

impl<'a> Applications<'a> {
    async fn start(clusters: &'a [Cluster], figure: Figure) -> Result<Self> {
        mesh::main(clusters).await?;
        Self::beside(clusters, figure).await
    }

    /// The same for an existing federation.
    async fn beside(clusters: &'a [Cluster], figure: Figure) -> Result<Self> {
        futures::future::try_join_all(
            clusters.iter().map(|cluster| server::start(cluster, "main-client-tls")),
        )
        .await?;
        let users = futures::future::try_join_all(clusters.iter().map(User::start)).await?;
        Ok(Self { clusters, users, figure, gaps: Gaps::new() })
    }

    /// Waits until all voters are alive and each API server is connected to the member of its own cluster: only then
    /// does the loss of that member affect it.
    async fn at_home(&self) -> Result<()> {
        mesh::until_settled(self.clusters, MAIN, 3, HEALED).await?;
        for (cluster, user) in self.clusters.iter().zip(&self.users) {
            user.go_on().await?;
            server::at_home(cluster, &user.progress).await?;
        }
        Ok(())
    }

    /// Measures the longest gap of each user while something happens, and until all of them create objects again. `off`
    /// is a cluster that is switched off meanwhile, whose user is not measured.
    async fn during(
        &mut self,
        off: Option<&Cluster>,
        something: impl Future<Output = Result<()>>,
    ) -> Result<()> {
        let on = |user: &&User| off.is_none_or(|off| off.name != user.cluster);
        let begun: Vec<Duration> = self.users.iter().map(|user| user.progress.now()).collect();
        let mut result = something.await;
        for user in self.users.iter().filter(on) {
            result = result.and(user.go_on().await);
        }
        for (user, begun) in self.users.iter().zip(begun).filter(|(user, _)| on(user)) {
            let gap = u64::try_from(user.progress.longest_gap(begun).as_millis())?;
            eprintln!("{} in {}: {gap}", self.figure, user.cluster);
            raise(&mut self.gaps, &user.cluster, gap);
        }
        result
    }

    /// Verifies that all acknowledged objects are there, and reports the gaps.
    async fn end(self, result: Result<()>) -> Result<Measured> {
        let (mut lost, mut acknowledged) = (0, 0);
        for user in self.users {
            let cluster = user.cluster.clone();
            acknowledged += user.progress.count();
            let missing = user.missing().await.with_context(|| format!("reading back in {cluster}"))?;
            eprintln!("missing in {cluster}: {missing}");
            lost += missing.lost;
        }
        ensure!(lost == 0, Lost { lost, acknowledged });
        writes::note_read_back(acknowledged);
        result.map(|()| Measured { figures: json!({self.figure: self.gaps}), ..Measured::default() })
    }
}

/// Restarts the member of a cluster, and waits for the next pod.
async fn delete(cluster: &Cluster, how: &[&str]) -> Result<()> {
    let name = mesh::pod(cluster);
    let arguments = [&["delete", "pod", "-n", namespace(), &name], how].concat();
    mesh::replace_pod(cluster, async { cluster.kubectl(&arguments).await.map(drop) }).await
}

fn replaced(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    one_by_one(clusters, PLANNED, async |cluster| delete(cluster, &[]).await)
}

fn killed(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    one_by_one(clusters, KILLED, async |cluster| delete(cluster, &["--grace-period=0", "--force"]).await)
}

/// The member cannot return before the node is uncordoned, because its volume is there.
fn drained(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    one_by_one(clusters, DRAINED, async |cluster| {
        let pod = cluster.get(namespace(), "pod", &mesh::pod(cluster)).await?.context("no pod")?;
        let node = pod["spec"]["nodeName"].as_str().context("no node")?;
        // The API server stays where it is.
        let members = "--pod-selector=app.kubernetes.io/component=member";
        let drained = cluster
            .kubectl(&[
                "drain",
                node,
                members,
                "--ignore-daemonsets",
                "--delete-emptydir-data",
                "--timeout=300s",
            ])
            .await;
        tokio::time::sleep(AWAY).await;
        cluster.kubectl(&["uncordon", node]).await?;
        drained.map(drop)
    })
}

/// Does the same to the member of each cluster in turn.
fn one_by_one(
    clusters: Vec<Cluster>,
    figure: Figure,
    something: impl AsyncFn(&Cluster) -> Result<()> + 'static,
) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        let mut applications = Applications::start(&clusters, figure).await?;
        let mut result = Ok(());
        for cluster in &clusters {
            result = async {
                applications.at_home().await?;
                let done = async {
                    something(cluster).await?;
                    mesh::until_settled(&clusters, MAIN, 3, HEALED).await
                };
                applications.during(None, done).await
            }
            .await;
            if result.is_err() {
                break;
            }
        }
        applications.end(result).await
    }
    .boxed_local()
}

fn scaled(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        let mut applications = Applications::start(&clusters, PLANNED).await?;
        let result = async {
            applications.at_home().await?;
            let there_and_back = async {
                mesh::scale(&clusters, 5).await?;
                mesh::scale(&clusters, 3).await
            };
            applications.during(None, there_and_back).await
        };
        let result = result.await;
        applications.end(result).await
    }
    .boxed_local()
}

fn leader(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        let mut applications = Applications::start(&clusters, LEADER_OFF).await?;
        let result = async {
            applications.at_home().await?;
            let status = mesh::status(&clusters[0], MAIN).await?;
            let members = status["members"].as_array().context("no members")?;
            let leader = members.iter().find(|member| member["leader"] == true).context("no leader")?;
            let cluster = clusters.iter().find(|cluster| leader["site"] == cluster.name.as_str());
            let cluster = cluster.context("a leader in no cluster")?;
            let off_and_on = async {
                cluster.script("stop", &[]).await?;
                tokio::time::sleep(AWAY).await;
                cluster.script("start", &[]).await?;
                mesh::until_settled(&clusters, MAIN, 3, HEALED).await
            };
            applications.during(Some(cluster), off_and_on).await
        };
        let result = result.await;
        applications.end(result).await
    }
    .boxed_local()
}
