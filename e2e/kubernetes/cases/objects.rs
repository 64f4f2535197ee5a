//! What needs only objects, against a bare API server. No pod runs here.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures::future::{FutureExt as _, LocalBoxFuture};
use quorate_core::lease::RENEW_MS;
use serde_json::json;

use crate::bare::{Agent, SOON, apply};
use crate::case::{Case, Measured};
use crate::cluster::{Cluster, admission_policy, namespace, until};
use crate::mesh::MAIN;
use crate::namespaces;

/// Bad files that Kubernetes accepts: a ConfigMap is not a `FederatedEtcd`, but a valid object; and kubectl keeps one
/// of two equal keys, so that the API server never sees the other.
const OTHERS: [&str; 2] = ["not-a-federation.yaml", "duplicate-key.yaml"];

/// The cases.
pub(crate) const CASES: &[Case] = &[
    Case::bare("objects::bad_specs_are_refused_by_the_api_server_too", specs),
    Case::bare("objects::those_of_a_member_come_back_when_they_are_deleted", deleted),
    Case::bare("objects::a_released_federation_leaves_them_without_an_owner", released),
    Case::bare("objects::an_agent_that_cannot_renew_its_lease_does_not_take_the_mesh_service", unrenewed),
];

/// The files that `quorate validate` is tested with: the same verdict on each.
fn specs(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        let server = &clusters[0];
        // The namespace that the files name.
        namespaces::create(server, "etcd").await?;
        let mut other = Vec::new();
        for (folder, good) in [("good", true), ("bad", false)] {
            for entry in std::fs::read_dir(server.file("src/api/testdata").join(folder))? {
                let file = entry?.path().display().to_string();
                let apply = ["apply", "--server-side", "--dry-run=server", "--validate=strict", "-f", &file];
                let verdict = server.kubectl(&apply).await;
                if verdict.is_ok() != good && !OTHERS.iter().any(|other| file.ends_with(other)) {
                    other.push(format!("{file}: {verdict:?}"));
                }
            }
        }
        ensure!(other.is_empty(), "the API server disagrees: {other:#?}");
        Ok(Measured::default())
    }
    .boxed_local()
}

fn deleted(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        let server = &clusters[0];
        let _agent = Agent::start(server)?;
        for (kind, name, before) in apply(server).await? {
            server.kubectl(&["delete", kind, &name, "-n", namespace(), "--wait=false"]).await?;
            let what = format!("another {kind}");
            let after = until(&what, SOON, async || {
                let after = server.get(namespace(), kind, &name).await?;
                Ok(after.filter(|after| after["metadata"]["uid"] != before["metadata"]["uid"]))
            });
            let after = after.await?;
            ensure!(
                after["metadata"]["labels"] == before["metadata"]["labels"],
                "{after} instead of {before}"
            );
        }
        Ok(Measured::default())
    }
    .boxed_local()
}

/// The agent removes its finalizer at once, and leaves nothing that the garbage collector would take.
fn released(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        let server = &clusters[0];
        let _agent = Agent::start(server)?;
        let made = apply(server).await?;
        let object = server.get(namespace(), "federatedetcd", MAIN).await?.context("no FederatedEtcd")?;
        ensure!(object["metadata"]["finalizers"][0].is_string(), "it has no finalizer: {object}");
        server
            .kubectl(&["annotate", "federatedetcd", MAIN, "-n", namespace(), "quorate.dev/orphan=true"])
            .await?;
        server.kubectl(&["delete", "federatedetcd", MAIN, "-n", namespace(), "--timeout=60s"]).await?;
        for (kind, name, _) in made {
            let left = server.get(namespace(), kind, &name).await?.with_context(|| format!("no {kind}"))?;
            ensure!(left["metadata"]["ownerReferences"][0].is_null(), "it still has an owner: {left}");
        }
        Ok(Measured::default())
    }
    .boxed_local()
}

/// Such an agent may have been replaced, as after an outage of the API server.
fn unrenewed(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        let server = &clusters[0];
        // The type of a slice cannot be changed, so the agent keeps trying while this one exists.
        let slice = json!({
            "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv6", "endpoints": [],
            "metadata": {"name": "quorate", "namespace": namespace()},
        });
        server.apply(&slice.to_string()).await?;
        let _agent = Agent::start(server)?;
        let lease = async || server.get(namespace(), "lease", "quorate").await;
        let first = until("a Lease", SOON, lease).await?;
        until("its renewal", SOON, async || Ok(lease().await?.filter(|now| *now != first))).await?;

        let leases = json!({
            "apiGroups": ["coordination.k8s.io"], "apiVersions": ["v1"], "operations": ["UPDATE"],
            "resources": ["leases"], "resourceNames": ["quorate"],
        });
        let rule = format!("request.namespace != '{}'", namespace());
        server.apply(&admission_policy(&leases, &rule)).await?;
        let two_renewals = async || tokio::time::sleep(Duration::from_millis(2 * RENEW_MS)).await;
        until("a Lease that is not renewed", SOON, async || {
            let before = lease().await?;
            two_renewals().await;
            Ok((lease().await? == before).then_some(()))
        })
        .await?;

        server.kubectl(&["delete", "endpointslice", "quorate", "-n", namespace()]).await?;
        two_renewals().await;
        let slice = async || server.get(namespace(), "endpointslice", "quorate").await;
        ensure!(slice().await?.is_none(), "it has taken the Service without a renewal");
        server.kubectl(&["delete", "validatingadmissionpolicybinding", namespace()]).await?;
        until("the Service after a renewal", SOON, slice).await.map(|_| Measured::default())
    }
    .boxed_local()
}
