//! New etcds from backups: after the loss of all clusters, as a clone, and for a Kubernetes cluster itself.

mod undo;

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures::future::{FutureExt as _, LocalBoxFuture, try_join_all};
use quorate_harness::page::{self, Runner};
use quorate_link::etcd::EtcdClient;
use serde_json::{Value, json};

use crate::bucket::{self, Bucket, PLACE};
use crate::case::{Case, Measured};
use crate::cluster::{Cluster, SYSTEM, namespace, until};
use crate::mesh::{self, MAIN};
use crate::writes::Writes;
use crate::{application, namespaces, users};

const SOON: Duration = Duration::from_mins(4);

/// The cases.
pub(crate) const CASES: &[Case] = &[
    Case::shared("past::a_namespace_is_undone_and_the_etcd_goes_back_and_forward", undo::case)
        .etcd_clusters(3),
    Case::shared("past::an_encrypted_bucket_outlives_all_clusters_and_is_cloned", outlives).etcd_clusters(2),
    Case::fresh("past::a_cluster_without_volumes_starts_on_its_own_backup", own_etcd),
];

async fn client(cluster: &Cluster) -> Result<EtcdClient> {
    users::client(&users::member(cluster).await?, &users::files(cluster, "main-client-tls").await?).await
}

async fn start(clusters: &[Cluster], name: &str, spec: &Value) -> Result<()> {
    let text = mesh::federation(name, clusters, spec).to_string();
    try_join_all(clusters.iter().map(|cluster| cluster.apply(&text))).await?;
    mesh::until_settled(clusters, name, clusters.len().try_into()?, SOON).await
}

fn outlives(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        let (east, folder) = (&clusters[0], tempfile::tempdir()?);
        let (bucket, _server) = Bucket::outside(east)?;
        let public = east.shell(folder.path(), "age-keygen -o key && age-keygen -y key").await?;
        let key = vec![("QUORATE_AGE_IDENTITIES", std::fs::read_to_string(folder.path().join("key"))?)];
        let secrets = async || {
            try_join_all(clusters.iter().map(|cluster| bucket::secret(cluster, namespace(), "bucket", bucket.environment()))).await?;
            let (file, own) = (folder.path().join("key").display().to_string(), format!("-n {}", namespace()));
            let texts = [("main-backup-key", "keys"), ("-n etcd", &own), ("main.key", &file)];
            let [create] = page::adapted("backup/encryption.md", Runner::Kubernetes, &texts)?;
            clusters[1].kubectl(&create.split(' ').skip(1).collect::<Vec<_>>()).await
        };
        let read = async |command: &str, uid: &Value| {
            let of = uid.as_str().map(|uid| format!("--of={uid}"));
            let args: Vec<_> = ["snapshot", command, PLACE, "-o=json"].into_iter().chain(of.as_deref()).collect();
            anyhow::Ok(serde_json::from_str::<Value>(&east.quorate_with(&args, &[bucket.environment(), key.clone()].concat()).await?)?)
        };
        let encryption = json!({"recipients": [public.trim()], "identitySecret": "keys"});
        let mut spec = json!({"members": 3, "backup": {"store": PLACE, "credentials": "bucket", "changesIntervalSeconds": 10, "encryption": encryption}});
        secrets().await?;
        start(&clusters, MAIN, &spec).await?;
        application::put(east, MAIN, "first").await?;
        bucket.stored(PLACE, Writes::start(&clusters, MAIN).await?.done().await?.revision).await?;

        for cluster in &clusters {
            cluster.recreate().await?;
            namespaces::create(cluster, namespace()).await?;
        }
        mesh::ready(&clusters).await?;
        secrets().await?;
        let last = read("hash", &Value::Null).await?;
        spec["bootstrap"] = json!({"from": {"store": PLACE}});
        start(&clusters, MAIN, &spec).await?;
        for cluster in &clusters {
            let live = client(cluster).await?.hash_kv(0).await?;
            ensure!(last["hashKV"] == live.hash && last["revision"] == live.header.revision, "{last} and {live:?}");
        }

        let uid = mesh::status(east, MAIN).await?["uid"].clone();
        until("its first backup in the bucket", SOON, async || Ok(Some(read("hash", &uid).await?))).await?;
        let (files, west) = (read("list", &Value::Null).await?, &clusters[1..2]);
        let from = json!({"federation": MAIN, "identitySecret": "keys"});
        start(west, "copy", &json!({"members": 1, "allowSingleVoter": true, "bootstrap": {"from": from}})).await?;
        until("the key through the new Service", SOON, async || application::get(&west[0], "copy", "first").await.map(Some)).await?;
        application::put(&west[0], "copy", "second").await?;
        east.quorate(&["snapshots", &mesh::key("copy"), "--now", "--context=west"]).await?;
        let local = format!("/var/lib/quorate/backups/{}.{MAIN}", namespace());
        let holder = west[0].kubectl(&["get", "lease/quorate", "-n", SYSTEM, "-o=jsonpath={.spec.holderIdentity}"]).await?;
        let agent = holder.split('_').next().context("no agent")?;
        let listed = west[0].kubectl(&["exec", "-n", SYSTEM, agent, "--", "/quorate", "snapshot", "list", &local, "-o=json"]).await?;
        let stored = |file: &Value| files.as_array().is_some_and(|all| all.contains(file));
        ensure!(serde_json::from_str::<Vec<Value>>(&listed)?.iter().all(stored), "the source has other files: {listed}");
        ensure!(read("list", &Value::Null).await? == files, "the bucket of the source has changed");
        ensure!(last["revision"] == client(east).await?.barrier().await?, "the clone has written to its source");
        mesh::delete(west, "copy").await?;
        mesh::delete(&clusters, MAIN).await.map(|()| Measured::default())
    }
    .boxed_local()
}

/// The commands of the manual, for a single node. The control plane of the tests has no static pods.
fn documented_restore(home: &Path) -> Result<String> {
    let path = |name: &str| home.join(name).display().to_string();
    std::fs::create_dir_all(path("static/manifests"))?;
    std::fs::write(path("static/manifests/etcd.yaml"), "")?;
    let texts: [(&str, &str); 7] = [
        ("./quorate", &path("quorate")),
        ("/var/lib/quorate/cluster-etcd", &path("kept")),
        ("/var/lib/etcd", &path("etcd")),
        ("/etc/kubernetes", &path("static")),
        ("--at 8:00", ""),
        ("--name a", ""),
        ("--initial-cluster a=https://10.0.0.1:2380,b=https://10.0.0.2:2380,c=https://10.0.0.3:2380", ""),
    ];
    Ok(page::adapted::<5>("backup/cluster-etcd.md", Runner::Kubernetes, &texts)?.join("\n"))
}

fn own_etcd(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        let west = &clusters[1];
        let (home, mut values) = (west.folder()?.join(&west.name), mesh::values(west, &[]));
        west.kubectl(&["delete", "storageclass", "--all"]).await?;
        west.kubectl(&["label", "node/west-1", "node-role.kubernetes.io/control-plane="]).await?;
        let tls = json!({"cacert": home.join("pki/ca.crt"), "cert": home.join("pki/admin.crt"), "key": home.join("pki/admin.key")});
        // The disk of this machine may be too full for backups.
        let kept = tempfile::tempdir_in("/dev/shm")?;
        std::os::unix::fs::symlink(kept.path(), home.join("kept"))?;
        values["replicas"] = json!(2);
        values["backups"] = json!({
            "storage": {"hostPath": "/var/lib/quorate/agent"},
            "clusterEtcd": {"enabled": true, "hostPath": kept.path(), "endpoint": "https://127.0.0.1:12381", "tls": tls},
        });
        mesh::install(west, &values).await?;
        west.kubectl(&["exec", "-n", SYSTEM, "quorate-0", "--", "/quorate", "install", "/var/lib/quorate/backups/writable"]).await?;
        let snapshot = async |line: &str| west.shell(&home, &format!("cp -u kept/quorate . && ./quorate snapshot {line}")).await;
        until("a full snapshot", SOON, async || Ok(Some(snapshot("verify kept/backups").await?))).await?;
        let uid = west.kubectl(&["create", "configmap", "kept", "-o=jsonpath={.metadata.uid}"]).await?;
        until("the object in the backup, and its age", SOON, async || {
            snapshot("get kept/backups /registry/configmaps/default/kept -o json").await?;
            let metric = west.shell(&home, &format!("curl -sf --noproxy '*' http://{}:2382/metrics", west.node())).await?;
            Ok(metric.split_whitespace().next_back().and_then(|age| age.parse::<u64>().ok()).filter(|age| *age < 120))
        }).await?;
        ensure!(west.names(SYSTEM, "pvc", "").await?.is_empty(), "a volume is claimed");

        let restore = documented_restore(&home)?;
        west.script("stop", &[]).await?;
        let restored = west.shell(&home, &restore).await;
        west.script("start", &[]).await?;
        restored?;
        ensure!(west.kubectl(&["get", "configmap/kept", "-o=jsonpath={.metadata.uid}"]).await? == uid, "another object");
        until("backups of the restored etcd beside the earlier ones", SOON, async || {
            let files: Vec<Value> = serde_json::from_str(&snapshot("list kept/backups -o json").await?)?;
            Ok(files.iter().any(|file| file["of"] != files[0]["of"]).then(Measured::default))
        }).await
    }
    .boxed_local()
}
