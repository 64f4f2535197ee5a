//! Two API servers share one etcd, each with an `EtcdUser` for its prefix.

use anyhow::{Result, ensure};
use futures::future::{FutureExt as _, LocalBoxFuture, try_join_all};
use serde_json::json;

use super::user::User;
use crate::case::Measured;
use crate::cluster::{Cluster, namespace};
use crate::server;
use crate::users::{self, denied};

pub(super) fn case(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        users::authenticate(&clusters).await?;
        let (two, member) = (&clusters[..2], users::member(&clusters[2]).await?);
        for cluster in two {
            let prefixes = json!([{"path": server::prefix(cluster) + "/"}, {"path": "compact_rev_key", "access": "Read"}]);
            users::apply(cluster, namespace(), "apiserver", json!({"prefixes": prefixes}), "Ready").await?;
            server::start(cluster, "apiserver-etcd").await?;
        }
        for user in try_join_all(two.iter().map(User::start)).await? {
            user.go_on().await?;
            let missing = user.missing().await?;
            ensure!(missing.lost == 0, "missing: {missing}");
        }
        for (own, other) in two.iter().zip(two.iter().rev()) {
            let log = own.kubectl(&["logs", "applications", "-n", namespace()]).await?;
            let refused = log.lines().find(|line| line.contains("etcdserver: permission denied"));
            ensure!(refused.is_none(), "the API server lacks a right: {refused:?}");
            let secret = users::files(own, "apiserver-etcd").await?;
            let client = users::client(&member, &secret).await?;
            let read = async |prefix: String| client.page(&format!("{prefix}/"), &format!("{prefix}0"), 10).await;
            ensure!(read(server::prefix(own)).await?.len() == 10, "its objects are not under its prefix");
            ensure!(denied(&read(server::prefix(other)).await), "{} reads the keys of {}", own.name, other.name);
            ensure!(denied(&client.put(&(server::prefix(other) + "/key"), "v").await), "it writes there");
        }
        Ok(Measured::default())
    }
    .boxed_local()
}
