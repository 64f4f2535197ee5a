//! Single requests of an application, through the Service and with the Secret of its cluster. None is repeated.

use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use quorate_harness::net;
use quorate_link::etcd::EtcdClient;
use quorate_link::pki::Pair;
use quorate_link::tls::EtcdTls;

use crate::cluster::{Cluster, client_address, namespace};

pub(crate) async fn put(cluster: &Cluster, federation: &str, key: &str) -> Result<()> {
    request(cluster, federation, async |client| Ok(client.put(key, "written").await.map(drop)?)).await
}

/// Fails unless the key exists.
pub(crate) async fn get(cluster: &Cluster, federation: &str, key: &str) -> Result<()> {
    request(cluster, federation, async |client| {
        ensure!(client.page(key, &format!("{key}\0"), 1).await?.len() == 1, "{key} is lost");
        Ok(())
    })
    .await
}

async fn request(
    cluster: &Cluster,
    federation: &str,
    send: impl AsyncFnOnce(EtcdClient) -> Result<()> + Send,
) -> Result<()> {
    let (name, folder) = (format!("{federation}-client"), tempfile::tempdir()?);
    cluster.save_secret(namespace(), &format!("{name}-tls"), folder.path()).await?;
    let [roots, cert, key] = ["ca.crt", "tls.crt", "tls.key"].map(|file| folder.path().join(file));
    let tls = EtcdTls::load(roots, Pair { cert, key })?;
    let service = cluster.get(namespace(), "service", &name).await?.context("no Service for clients")?;
    let address = client_address(&service)?;
    let url = format!("https://{name}.{}.svc:2379", namespace());
    // A thread has one network namespace.
    let in_node = || {
        net::enter(&cluster.network())?;
        tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
            send(
                EtcdClient::connect_at(&url, Some(&address), &tls)
                    .await?
                    .with_deadline(Duration::from_secs(10)),
            )
            .await
        })
    };
    let result = std::thread::scope(|scope| scope.spawn(in_node).join())
        .map_err(|_| anyhow!("a thread has panicked"))?;
    result.with_context(|| format!("{federation} in {}", cluster.name))
}
