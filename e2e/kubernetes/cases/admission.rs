//! What the API server and the agents prevent.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures::future::{FutureExt as _, LocalBoxFuture};
use serde_json::json;

use crate::bare::{self, Agent};
use crate::case::{Case, Measured};
use crate::cluster::{Cluster, SYSTEM, namespace, until};
use crate::mesh::{self, MAIN};
use crate::writes::Writes;
use crate::{issuer, namespaces};

const SOON: Duration = Duration::from_mins(2);
/// The release and site of an agent that has access to no namespace but its own.
const ALONE: &str = "alone";

/// The cases.
pub(crate) const CASES: &[Case] = &[
    Case::bare("admission::what_belongs_to_a_member_is_protected_and_put_back", objects),
    Case::shared("admission::an_agent_of_one_namespace_sees_no_other_and_has_roots_of_cert_manager", scope)
        .loses_rights(),
];

/// An operator deletes objects of the agent: an annotation is needed for that, and the agent creates them again.
/// `applications::whatever_the_agent_made_comes_back` shows that etcd goes on meanwhile.
fn objects(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        let server = &clusters[0];
        let _agent = Agent::start(server)?;
        let made = bare::apply(server).await?;
        bare::protect(server).await?;
        for (kind, name, before) in made {
            let delete = ["delete", kind, &name, "-n", namespace(), "--wait=false"];
            bare::is_protected(server.kubectl(&delete).await).context(kind)?;
            server
                .kubectl(&["annotate", kind, &name, "-n", namespace(), "quorate.dev/unprotected=true"])
                .await?;
            server.kubectl(&delete).await?;
            until(&format!("another {kind}"), bare::SOON, async || {
                let after = server.get(namespace(), kind, &name).await?;
                Ok(after.filter(|after| after["metadata"]["uid"] != before["metadata"]["uid"]).map(drop))
            })
            .await?;
        }
        Ok(Measured::default())
    }
    .boxed_local()
}

fn scope(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        let east = &clusters[0];
        let own = &format!("{}-own", namespace());
        namespaces::create(east, own).await?;
        // The usual agents serve only the namespace of the case, so that another one may have its own.
        let mut values = mesh::values_beside(&clusters, east);
        (values["scope"], values["namespaces"]) = (json!("Namespaces"), json!([namespace()]));
        values["protection"] = json!({"enabled": true});
        mesh::release(east, SYSTEM, "quorate", &values).await?;
        mesh::main(&clusters).await?;
        let writes = Writes::start(&clusters, MAIN).await?;
        let mut values = mesh::values(east, &[]);
        values["cluster"]["name"] = json!(ALONE);
        values["scope"] = json!("Namespace");
        values["mesh"]["service"] = json!({"type": "ClusterIP"});
        values["mesh"]["exposure"] = json!({"mode": "PodNetwork"});
        // Its roots are signed by an external issuer.
        let example: serde_json::Value =
            serde_saphyr::from_str(include_str!("../../../certs/cert-manager/values.yaml"))?;
        values["mesh"]["issuerRef"] = example["mesh"]["issuerRef"].clone();
        issuer::define(east).await?;
        issuer::sign(east, own, &format!("{ALONE}-quorate")).await?;
        mesh::release(east, own, ALONE, &values).await?;
        let user = format!("system:serviceaccount:{own}:{ALONE}-quorate");
        for (verb, what, place, may) in [
            ("list", "secrets", own.as_str(), true),
            ("list", "secrets", namespace(), false),
            ("get", "federatedetcds.quorate.dev", namespace(), false),
            ("list", "nodes", "", false),
            ("create", "clusterroles.rbac.authorization.k8s.io", "", false),
        ] {
            // It exits with 1 where the answer is no.
            let args = ["auth", "can-i", verb, what, "--as", &user, "-n", place];
            let can = east.kubectl(&args).await.is_ok();
            ensure!(can == may, "{user} may {verb} {what} in {place:?}: {can}");
        }
        let spec = json!({"clusters": [{"name": ALONE}], "members": 1, "allowSingleVoter": true});
        let mut single = mesh::federation("single", &[], &spec);
        single["metadata"]["namespace"] = json!(own);
        east.apply(&single.to_string()).await?;
        until("its etcd", SOON, async || {
            let object = east.get(own, "federatedetcd", "single").await?.context("no such object")?;
            Ok(mesh::holds(&object["status"], "Quorate").then_some(()))
        })
        .await?;
        east.kubectl(&["delete", "federatedetcd", "single", "-n", own, "--timeout=120s"]).await?;
        east.helm(&["uninstall", ALONE, "--namespace", own, "--wait"]).await?;
        writes.kept().await
    }
    .boxed_local()
}
