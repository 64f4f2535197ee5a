//! Compares the permissions in the chart's roles with the requests in the audit logs of the API servers.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, ensure};
use futures::future::{FutureExt as _, LocalBoxFuture};
use serde_json::{Value, json};

use crate::case::{Case, Measured};
use crate::cluster::{Cluster, SYSTEM};

/// It evaluates the requests of the agents in the cases before it, so `.config/nextest.toml` lets it run late.
pub(crate) const CASES: &[Case] =
    &[Case::alone("rights::what_is_granted_is_used_and_nothing_is_missing", used).gate()];

/// The ServiceAccount of the agents.
const AGENT: &str = "system:serviceaccount:quorate-system:quorate";

/// `verb group/resource`.
type Rights = BTreeSet<String>;

fn words(value: &Value) -> impl Iterator<Item = &str> {
    value.as_array().into_iter().flatten().filter_map(Value::as_str)
}

/// The permissions that the rules of some roles grant.
fn granted(roles: &Value) -> Rights {
    let mut found = Rights::new();
    let all = roles["items"].as_array().into_iter().flatten().filter_map(|role| role["rules"].as_array());
    for rule in all.flatten() {
        for group in words(&rule["apiGroups"]) {
            for resource in words(&rule["resources"]) {
                found.extend(words(&rule["verbs"]).map(|verb| format!("{verb} {group}/{resource}")));
            }
        }
    }
    found
}

/// The requests of the agent that were permitted, and those that were refused, from the lines of an audit log
/// since a time.
fn did(log: &str, since: &str) -> Result<(Rights, Rights)> {
    let (mut used, mut missing) = (Rights::new(), Rights::new());
    for line in log.lines() {
        let event: Value = serde_json::from_str(line)?;
        let object = &event["objectRef"];
        let earlier = event["stageTimestamp"].as_str() < Some(since);
        if event["user"]["username"] != AGENT || object.is_null() || earlier {
            continue;
        }
        let word = |name: &str| object[name].as_str().unwrap_or_default();
        let below = object["subresource"].as_str().map(|below| format!("/{below}")).unwrap_or_default();
        let what = format!("{}/{}{below}", word("apiGroup"), word("resource"));
        let verb = event["verb"].as_str().context("an event without a verb")?;
        match event["responseStatus"]["code"].as_u64() {
            // No permission helps in a namespace that is being deleted.
            Some(403)
                if event["responseStatus"]["details"]["causes"][0]["reason"] == "NamespaceTerminating" => {}
            Some(403) => drop(missing.insert(format!("{verb} {what}"))),
            Some(code) => {
                used.insert(format!("{verb} {what}"));
                // Server-side apply of an object that is not there needs the right to create it.
                if verb == "patch" && code == 201 {
                    used.insert(format!("create {what}"));
                }
            }
            None => {}
        }
    }
    Ok((used, missing))
}

async fn rights(cluster: &Cluster) -> Result<Rights> {
    let label = "app.kubernetes.io/name=quorate";
    let roles = cluster.kubectl(&["get", "roles,clusterroles", "-A", "-l", label, "-o", "json"]).await?;
    Ok(granted(&serde_json::from_str(&roles)?))
}

fn used(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        let (mut all, mut used, mut missing) = (Rights::new(), Rights::new(), Rights::new());
        let since = std::env::var("QUORATE_SINCE").context("QUORATE_SINCE")?;
        for cluster in &clusters {
            all.extend(rights(cluster).await?);
            let (did, refused) = did(&cluster.audit()?, &since)?;
            used.extend(did);
            missing.extend(refused);
        }
        let unused: Vec<&String> = all.difference(&used).collect();
        ensure!(missing.is_empty(), "the agents in {SYSTEM} were refused {missing:?}");
        // Only all cases on new clusters need every permission.
        if std::env::var_os("QUORATE_WHOLE").is_none() {
            return Ok(Measured::default());
        }
        ensure!(unused.is_empty(), "nothing needed {unused:?}");
        let figures = json!({"granted": all.len(), "used": used.len(), "unused": unused, "missing": missing});
        Ok(Measured { figures, ..Measured::default() })
    }
    .boxed_local()
}
