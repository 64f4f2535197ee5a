//! The chart grants no permission that the agents do not need. That none is missing is checked in every case.

use std::time::Duration;

use anyhow::{Result, ensure};
use futures::future::{FutureExt as _, LocalBoxFuture};
use serde_json::{Value, json};

use crate::case::{Case, Measured};
use crate::cluster::{Cluster, SYSTEM, until};
use crate::mesh::{self, MAIN};
use crate::rights::{Audit, Requests, Rights, USED_ELSEWHERE};

const SOON: Duration = Duration::from_mins(2);

/// The cases.
pub(crate) const CASES: &[Case] =
    &[Case::shared("rights::what_is_granted_is_used_and_nothing_is_missing", used)];

fn words(value: &Value) -> impl Iterator<Item = &str> {
    value.as_array().into_iter().flatten().filter_map(Value::as_str)
}

/// The permissions that the roles of the chart grant.
async fn granted(cluster: &Cluster) -> Result<Rights> {
    let label = "app.kubernetes.io/name=quorate";
    let roles = cluster.kubectl(&["get", "roles,clusterroles", "-A", "-l", label, "-o", "json"]).await?;
    let (roles, mut found): (Value, _) = (serde_json::from_str(&roles)?, Rights::new());
    let all = roles["items"].as_array().into_iter().flatten().filter_map(|role| role["rules"].as_array());
    for rule in all.flatten() {
        for group in words(&rule["apiGroups"]) {
            for resource in words(&rule["resources"]) {
                found.extend(words(&rule["verbs"]).map(|verb| format!("{verb} {group}/{resource}")));
            }
        }
    }
    Ok(found)
}

/// Agents start as in a new cluster, and a federation is bootstrapped and deleted.
fn used(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        let (east, mut audit, mut requests) =
            (&clusters[0], Audit::from_now(&clusters)?, Requests::default());
        let made = ["-n", SYSTEM, "lease/quorate", "configmap/quorate-bundle"];
        east.kubectl(&[&["annotate", "--overwrite"], &made[..], &["quorate.dev/unprotected=true"]].concat())
            .await?;
        let forget = [&["delete"], &made[..]].concat();
        mesh::without_agents(&clusters[..1], async { east.kubectl(&forget).await.map(drop) }).await?;
        mesh::main(&clusters).await?;
        mesh::delete(&clusters, MAIN).await?;

        let mut granted = granted(east).await?;
        let count = granted.len();
        for (right, case) in USED_ELSEWHERE {
            ensure!(granted.remove(*right), "{case} is to use {right}, which the chart does not grant");
        }
        until("a use of each permission", SOON, async || {
            audit.read(&mut requests)?;
            let unused: Vec<_> = granted.difference(&requests.permitted).collect();
            ensure!(
                unused.is_empty(),
                "nothing needed {unused:?}; e2e/kubernetes/rights.rs may name another case"
            );
            Ok(Some(()))
        })
        .await?;
        Ok(Measured { figures: json!({"granted": count}), ..Measured::default() })
    }
    .boxed_local()
}
