//! What the API server and the agents prevent.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures::future::{FutureExt as _, LocalBoxFuture};
use serde_json::json;

use crate::cluster::{Cluster, NAMESPACE, until};
use crate::issuer;
use crate::mesh::{self, MAIN};
use crate::writes::Writes;
use crate::{Case, Measured};

const SOON: Duration = Duration::from_mins(2);
/// The namespace of an agent that has access to no other one.
const ALONE: &str = "alone";

/// Bad files that Kubernetes accepts: a ConfigMap is not a `FederatedEtcd`, but a valid object; and kubectl keeps one
/// of two equal keys, so that the API server never sees the other.
const OTHERS: [&str; 2] = ["not-a-federation.yaml", "duplicate-key.yaml"];

/// The cases.
pub(crate) const CASES: &[Case] = &[
    ("bounds::bad_specs_are_refused_by_the_api_server_too", specs),
    ("bounds::what_belongs_to_a_member_is_protected_and_put_back", objects),
    ("bounds::an_agent_of_one_namespace_sees_no_other_and_has_roots_of_cert_manager", scope),
];

/// The files that `quorate validate` is tested with: the same verdict on each.
fn specs(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        mesh::ready(&clusters).await?;
        let mut other = Vec::new();
        for (folder, good) in [("good", true), ("bad", false)] {
            for entry in std::fs::read_dir(clusters[0].testdata().join(folder))? {
                let path = entry?.path();
                let file = path.display().to_string();
                // After `kubectl scale`, a field of `main` has another manager.
                let apply = ["apply", "--server-side", "--force-conflicts", "--dry-run=server"];
                let verdict =
                    clusters[0].kubectl(&[&apply[..], &["--validate=strict", "-f", &file]].concat()).await;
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

/// An operator deletes objects of the agent: an annotation is needed for that, and the agent creates them again.
fn objects(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        mesh::main(&clusters).await?;
        let writes = Writes::start(&clusters, MAIN).await?;
        let (west, name) = (&clusters[1], format!("{MAIN}-{}-0", clusters[1].name));
        for kind in ["service", "statefulset", "secret", "poddisruptionbudget"] {
            let name = if kind == "secret" { format!("{name}-quorate") } else { name.clone() };
            let delete = ["delete", kind, &name, "-n", NAMESPACE, "--wait=false"];
            let refused = west.kubectl(&delete).await.err().context("it may be deleted by mistake")?;
            ensure!(format!("{refused:?}").contains("quorate.dev/unprotected=true"), "{refused:?}");
            let before = west.get(NAMESPACE, kind, &name).await?.context("it is not there")?;
            west.kubectl(&["annotate", kind, &name, "-n", NAMESPACE, "quorate.dev/unprotected=true"]).await?;
            west.kubectl(&delete).await?;
            // Not every deletion notifies the agent, so a reconcile is requested.
            let now = format!("quorate.dev/reconcile={kind}");
            west.kubectl(&["annotate", "--overwrite", "federatedetcd", MAIN, "-n", NAMESPACE, &now]).await?;
            until(&format!("another {kind}"), SOON, async || {
                let after = west.get(NAMESPACE, kind, &name).await?;
                Ok(after.filter(|after| after["metadata"]["uid"] != before["metadata"]["uid"]).map(drop))
            })
            .await?;
        }
        mesh::until_settled(&clusters, MAIN, 3, SOON).await?;
        writes.kept().await
    }
    .boxed_local()
}

fn scope(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        mesh::ready(&clusters).await?;
        let east = &clusters[0];
        mesh::namespace(east, ALONE).await?;
        let mut values = mesh::values(east, &[]);
        values["cluster"]["name"] = json!(ALONE);
        values["scope"] = json!("Namespace");
        values["protection"]["enabled"] = json!(false);
        values["mesh"]["service"] = json!({"type": "ClusterIP"});
        values["mesh"]["exposure"] = json!({"mode": "PodNetwork"});
        if let Some(fields) = values.as_object_mut() {
            fields.remove("namespaces");
        }
        // Its roots are signed by an external issuer.
        values["mesh"]["issuerRef"] = json!({"name": "company", "kind": "ClusterIssuer"});
        issuer::sign(east, ALONE, &format!("{ALONE}-quorate")).await?;
        mesh::release(east, ALONE, ALONE, &values).await?;
        let user = format!("system:serviceaccount:{ALONE}:{ALONE}-quorate");
        for (verb, what, namespace, may) in [
            ("list", "secrets", ALONE, true),
            ("list", "secrets", NAMESPACE, false),
            ("get", "federatedetcds.quorate.dev", NAMESPACE, false),
            ("list", "nodes", "", false),
            ("create", "clusterroles.rbac.authorization.k8s.io", "", false),
        ] {
            // It exits with 1 where the answer is no.
            let args = ["auth", "can-i", verb, what, "--as", &user, "-n", namespace];
            let can = east.kubectl(&args).await.is_ok();
            ensure!(can == may, "{user} may {verb} {what} in {namespace:?}: {can}");
        }
        let spec = json!({"clusters": [{"name": ALONE}], "members": 1, "allowSingleVoter": true});
        let mut single = mesh::federation("single", &[], &spec);
        single["metadata"]["namespace"] = json!(ALONE);
        east.apply(&single.to_string()).await?;
        until("its etcd", SOON, async || {
            let object = east.get(ALONE, "federatedetcd", "single").await?.context("no such object")?;
            Ok(mesh::holds(&object["status"], "Quorate").then_some(()))
        })
        .await?;
        east.kubectl(&["delete", "federatedetcd", "single", "-n", ALONE, "--timeout=120s"]).await?;
        east.helm(&["uninstall", ALONE, "--namespace", ALONE, "--wait"]).await?;
        east.kubectl(&["delete", "namespace", ALONE, "--timeout=120s"]).await?;
        Ok(Measured::default())
    }
    .boxed_local()
}
