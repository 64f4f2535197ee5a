//! A namespace is deleted in one of two API servers that share an etcd, and comes back.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Result, ensure};
use futures::future::{self, FutureExt as _, LocalBoxFuture};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use k8s_openapi::api::core::v1::{ConfigMap, Namespace};
use kube::api::{Api, DeleteParams, ListParams, PostParams, WatchEvent, WatchParams};
use kube::{Client, ResourceExt as _};
use quorate_harness::page::{self, Runner};
use quorate_link::clock::Clock;
use serde_json::{Value, from_value, json};

use crate::case::Measured;
use crate::cluster::{Cluster, until};
use crate::mesh::{self, MAIN};
use crate::server;

const HEALED: Duration = Duration::from_mins(5);
const SHOP: &str = "shop";
const OBJECTS: usize = 1_000;

async fn fill(client: &Client, namespace: &str, count: usize) -> Result<Api<ConfigMap>> {
    let (create, objects) = (&PostParams::default(), Api::<ConfigMap>::namespaced(client.clone(), namespace));
    until("an API server that reaches etcd", HEALED, async || Ok(Some(uids(&objects).await?))).await?;
    Api::<Namespace>::all(client.clone())
        .create(create, &from_value(json!({"metadata": {"name": namespace}}))?)
        .await?;
    let one = async |n| {
        let object = json!({"metadata": {"name": format!("item-{n}")}, "data": {"price": "1"}});
        anyhow::Ok(objects.create(create, &from_value(object)?).await.map(drop)?)
    };
    stream::iter(0..count).map(one).buffered(8).try_collect::<()>().await?;
    Ok(objects)
}

/// From the cache of the API server, which its watch of etcd fills.
async fn uids(objects: &Api<ConfigMap>) -> Result<BTreeSet<Option<String>>> {
    Ok(objects
        .list_metadata(&ListParams::default().match_any())
        .await?
        .iter()
        .map(kube::ResourceExt::uid)
        .collect())
}

/// Deletes the namespace as its controller would, which does not run here.
async fn delete(namespaces: &Api<Namespace>, objects: &Api<ConfigMap>) -> Result<()> {
    namespaces.delete(SHOP, &DeleteParams::default()).await?;
    until("an empty namespace", HEALED, async || {
        Ok(Some(objects.delete_collection(&DeleteParams::default(), &ListParams::default()).await?))
    })
    .await?;
    let finalized = Namespace { spec: None, ..namespaces.get(SHOP).await? };
    namespaces.replace_subresource("finalize", SHOP, &PostParams::default(), &finalized).await?;
    ensure!(namespaces.get_opt(SHOP).await?.is_none(), "the namespace is still there");
    Ok(())
}

pub(super) fn case(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        mesh::main(&clusters).await?;
        let (east, key, all) = (&clusters[0], mesh::key(MAIN), &ListParams::default());
        future::try_join_all(clusters[..2].iter().map(|cluster| server::start(cluster, "main-client-tls")))
            .await?;
        let (one, other) = (server::client(east).await?, server::client(&clusters[1]).await?);
        let (objects, beside, theirs) =
            (fill(&one, SHOP, OBJECTS).await?, fill(&one, "shops", 2).await?, fill(&other, SHOP, 5).await?);
        tokio::time::sleep(Duration::from_secs(3)).await;
        let (at, before, namespaces) =
            (format!("--at=@{}", Clock::unix_seconds()), uids(&objects).await?, Api::<Namespace>::all(one));
        let uid = namespaces.get(SHOP).await?.uid();
        delete(&namespaces, &objects).await?;
        for intended in [&beside, &theirs] {
            intended.delete("item-0", &DeleteParams::default()).await?;
        }
        let others = async || anyhow::Ok([beside.list(all).await?.items, theirs.list(all).await?.items]);
        let (unchanged, empty) = (others().await?, objects.list(all).await?);
        ensure!(
            before.len() == OBJECTS && empty.items.is_empty(),
            "the objects were not created or not deleted"
        );

        let version = empty.metadata.resource_version.unwrap_or_default();
        let watch = objects.watch(&WatchParams::default().disable_bookmarks(), &version).await?;
        let added = watch
            .take(OBJECTS)
            .map_ok(|event| if let WatchEvent::Added(object) = event { object.uid() } else { None });
        let texts = [
            ("kubectl quorate ", ""),
            ("etcd/main", &key),
            ("/registry/", &server::prefix(east)),
            ("--at 8:00", &at),
        ];
        let [undo, recover] = page::adapted("backup/go-back.md", Runner::Kubernetes, &texts)?;
        let undo: Vec<_> = undo.split(' ').chain(["--yes", "-o=json"]).collect();
        let (done, seen) =
            tokio::try_join!(east.quorate(&undo), added.err_into().try_collect::<BTreeSet<_>>())?;
        let counts = serde_json::from_str::<Value>(&done)?["counts"].take();
        ensure!(counts == json!({"create": OBJECTS + 1}), "{counts}");
        ensure!(seen == before && uids(&objects).await? == before, "the watch has seen {} uids", seen.len());
        ensure!(
            namespaces.get(SHOP).await?.uid() == uid && others().await? == unchanged,
            "other keys have changed"
        );

        for (state, count) in [(at.as_str(), 5), ("--epoch=1", 4)] {
            let recover = recover.replace(&at, state);
            let recover: Vec<_> = recover.split(' ').chain(["--yes", "--timeout=300"]).collect();
            eprintln!("{}", east.quorate(&recover).await?);
            mesh::until_settled(&clusters, MAIN, 3, HEALED).await?;
            until("API servers that have listed again", HEALED, async || {
                let counts = [uids(&theirs).await?.len(), uids(&beside).await?.len() + 3];
                Ok((counts == [count; 2] && uids(&objects).await? == before).then_some(()))
            })
            .await?;
        }
        ensure!(others().await? == unchanged, "the way forward has led to another state");
        Ok(Measured::default())
    }
    .boxed_local()
}
