//! Patroni with PostgreSQL on a node of two clusters, each with an `EtcdUser`. The third cluster has etcd's leader, and
//! is switched off.

use std::fs::{self, File};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures::future::{FutureExt as _, LocalBoxFuture};
use quorate_link::clock::Clock;
use serde_json::json;
use tempfile::TempDir;
use tokio::process::{Child, Command};

use crate::case::Measured;
use crate::cluster::{Cluster, namespace, until};
use crate::mesh::{self, MAIN};
use crate::users::{self, SOON};

/// Longer than Patroni's default lifetime of the leader key, 30 s, and one of its cycles.
const AWAY: Duration = Duration::from_secs(45);
/// Changes if the primary is demoted or restarted.
const STATE: &str = "select pg_is_in_recovery(), pg_postmaster_start_time()";

/// It ends when this is dropped.
struct Patroni {
    _process: Child,
    folder: TempDir,
}

impl Patroni {
    async fn start(cluster: &Cluster) -> Result<Self> {
        let spec = json!({"prefixes": [{"path": "/service/orders/"}], "login": "Password"});
        users::apply(cluster, namespace(), "orders", spec, "Ready").await?;
        let folder = users::files(cluster, "orders-etcd").await?;
        let (file, node) = (|name| folder.path().join(name), cluster.node());
        let host = format!("{MAIN}-client.{}.svc", namespace());
        let service = cluster.get(namespace(), "service", "main-client").await?.context("no Service")?;
        let address = service["spec"]["clusterIP"].as_str().context("no address")?;
        fs::write(file("hosts"), format!("127.0.0.1 localhost\n{address} {host}\n"))?;
        let config = json!({
            "scope": "orders", "name": cluster.name,
            "restapi": {"listen": format!("{node}:8008"), "connect_address": format!("{node}:8008")},
            "etcd3": {
                "hosts": format!("{host}:2379"), "protocol": "https", "use_proxies": true,
                "cacert": file("ca.crt"), "cert": file("tls.crt"), "key": file("tls.key"),
                "username": fs::read_to_string(file("username"))?, "password": fs::read_to_string(file("password"))?,
            },
            "bootstrap": {"dcs": {}, "initdb": ["no-sync", {"locale": "C"}]},
            "postgresql": {
                "listen": format!("{node}:5432"), "connect_address": format!("{node}:5432"),
                "data_dir": file("data"), "pgpass": file("pgpass"), "basebackup": {"checkpoint": "fast"},
                "authentication": {"superuser": {"username": "postgres"}, "replication": {"username": "replicator"}},
                "parameters": {"unix_socket_directories": folder.path()},
                "pg_hba": ["local all all trust", "host all all 10.99.0.0/24 trust", "host replication all 10.99.0.0/24 trust"],
            },
        });
        fs::write(file("patroni.yaml"), config.to_string())?;
        let (mut command, log) = (Command::new("nsenter"), File::create(file("log"))?);
        command
            .arg(format!("--net={}", cluster.network().display()))
            .arg(cluster.file("e2e/stack/patroni.sh"));
        let process =
            command.arg(folder.path()).stdout(log.try_clone()?).stderr(log).kill_on_drop(true).spawn()?;
        Ok(Self { _process: process, folder })
    }

    fn log(&self) -> String {
        fs::read_to_string(self.folder.path().join("log")).unwrap_or_default()
    }

    async fn sql(&self, query: &str) -> Result<String> {
        let output = Command::new("psql")
            .args(["-XAt", "-U", "postgres", "-c", query, "-h"])
            .arg(self.folder.path())
            .output()
            .await?;
        ensure!(output.status.success(), "{}\n{}", String::from_utf8_lossy(&output.stderr), self.log());
        Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
    }

    async fn has_rows(&self, rows: usize) -> Result<()> {
        let expected = format!("t|{rows}");
        let found = async || self.sql("select pg_is_in_recovery(), count(*) from orders").await;
        until("a replica with all rows", SOON, async || Ok((found().await? == expected).then_some(()))).await
    }
}

pub(super) fn case(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        users::authenticate(&clusters).await?;
        let leader = mesh::status(&clusters[0], MAIN).await?["executor"].clone();
        let (lost, stay): (Vec<_>, Vec<_>) =
            clusters.iter().partition(|cluster| leader == cluster.name.as_str());
        let (lost, primary) = (lost.first().context("no leader")?, Patroni::start(stay[0]).await?);
        until("a primary", SOON, async || primary.sql("create table orders (id int)").await.map(Some))
            .await?;
        let replica = Patroni::start(stay[1]).await?;
        replica.has_rows(0).await?;

        let renewals = || primary.log().matches("the leader with the lock").count();
        let state = primary.sql(STATE).await?;
        lost.script("stop", &[]).await?;
        let (clock, before, mut rows) = (Clock::start(), renewals(), 0);
        while clock.elapsed() < AWAY {
            primary.sql("insert into orders values (1)").await?;
            rows += 1;
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
        ensure!(primary.sql(STATE).await? == state && renewals() >= before + 3, "{}", primary.log());
        replica.has_rows(rows).await?;
        eprintln!("{rows} rows without the cluster {}", lost.name);
        lost.script("start", &[]).await?;
        mesh::until_settled(&clusters, MAIN, 3, SOON).await.map(|()| Measured::default())
    }
    .boxed_local()
}
