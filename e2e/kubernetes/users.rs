//! `EtcdUser`s, and clients with their Secrets.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use quorate_link::etcd::{Error, EtcdClient};
use quorate_link::pki::Pair;
use quorate_link::tls::EtcdTls;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::cluster::{Cluster, namespace, until};
use crate::mesh::{self, MAIN};

/// Long enough for a restart of all members.
pub(crate) const SOON: Duration = Duration::from_mins(4);

/// Applies `main` with authentication, and waits for that.
pub(crate) async fn authenticate(clusters: &[Cluster]) -> Result<()> {
    let object = mesh::federation(MAIN, clusters, &json!({"members": 3, "etcd": {"authentication": true}}));
    for cluster in clusters {
        cluster.apply(&object.to_string()).await?;
    }
    mesh::until_settled(clusters, MAIN, 3, SOON).await?;
    until("authentication", SOON, async || {
        Ok((mesh::status(&clusters[0], MAIN).await?["authentication"] == true).then_some(()))
    })
    .await
}

/// Applies a user of `main`, and waits for this reason in its status.
pub(crate) async fn apply(
    cluster: &Cluster,
    namespace: &str,
    name: &str,
    mut spec: Value,
    reason: &str,
) -> Result<()> {
    spec["federation"] = spec.get("federation").cloned().unwrap_or_else(|| MAIN.into());
    let metadata = json!({"name": name, "namespace": namespace});
    cluster.apply(&json!({"apiVersion": "quorate.dev/v1alpha1", "kind": "EtcdUser", "metadata": metadata, "spec": spec}).to_string()).await?;
    until(&format!("{reason} of {name}"), SOON, async || {
        let object = cluster.get(namespace, "etcduser", name).await?.context("no such user")?;
        let ready = &object["status"]["conditions"][0];
        ensure!(
            ready["reason"] == reason && ready["observedGeneration"] == object["metadata"]["generation"],
            "{ready}"
        );
        Ok(Some(()))
    })
    .await
}

/// A copy of a Secret of the case.
pub(crate) async fn files(cluster: &Cluster, secret: &str) -> Result<TempDir> {
    let folder = tempfile::tempdir()?;
    cluster.save_secret(namespace(), secret, folder.path()).await.map(|()| folder)
}

/// An address of the member in a cluster.
pub(crate) async fn member(cluster: &Cluster) -> Result<String> {
    let members = json!({"quorate.dev/federation": MAIN, "app.kubernetes.io/component": "member"});
    let address = cluster.expose("users", &members, 2379).await?;
    until("a route to the member", SOON, async || Ok(Some(tokio::net::TcpStream::connect(&address).await?)))
        .await?;
    Ok(address)
}

/// A client at such an address.
pub(crate) async fn client_with(address: &str, roots: &Path, pair: Pair) -> Result<EtcdClient> {
    let url = format!("https://{MAIN}-client.{}.svc:2379", namespace());
    Ok(EtcdClient::connect_at(&url, Some(address), &EtcdTls::load(roots.to_owned(), pair)?).await?)
}

/// The same with a Secret of the standard layout.
pub(crate) async fn client(address: &str, files: &TempDir) -> Result<EtcdClient> {
    client_with(address, &files.path().join("ca.crt"), Pair::at(files.path(), "tls")).await
}

/// Whether etcd has refused a request for the lack of rights.
pub(crate) const fn denied<T>(answer: &Result<T, Error>) -> bool {
    matches!(answer, Err(Error::Auth { .. }))
}
