//! Compares the permissions in the chart's roles with the requests in the audit logs of the API servers.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use anyhow::{Context as _, Result, ensure};
use futures::future::{FutureExt as _, LocalBoxFuture};
use serde_json::{Value, json};

use crate::cluster::{Cluster, SYSTEM};
use crate::{Case, Measured, mesh};

/// Evaluates the requests of the agents in all other cases, so it runs last, and only for `make test-rbac`.
pub(crate) fn cases() -> &'static [Case] {
    let asked = std::env::var_os("QUORATE_RIGHTS").is_some();
    if asked { &[("rights::what_is_granted_is_used_and_nothing_is_missing", used)] } else { &[] }
}

/// The result, for the last line.
pub(crate) static FOUND: Mutex<Option<Value>> = Mutex::new(None);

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

/// The requests of the agent that were permitted, and those that were refused, from the lines of an audit log.
fn did(log: &str) -> Result<(Rights, Rights)> {
    let (mut used, mut missing) = (Rights::new(), Rights::new());
    for line in log.lines() {
        let event: Value = serde_json::from_str(line)?;
        let object = &event["objectRef"];
        if event["user"]["username"] != AGENT || object.is_null() {
            continue;
        }
        let word = |name: &str| object[name].as_str().unwrap_or_default();
        let below = object["subresource"].as_str().map(|below| format!("/{below}")).unwrap_or_default();
        let what = format!("{}/{}{below}", word("apiGroup"), word("resource"));
        let verb = event["verb"].as_str().context("an event without a verb")?;
        match event["responseStatus"]["code"].as_u64() {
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
        mesh::ready(&clusters).await?;
        for cluster in &clusters {
            all.extend(rights(cluster).await?);
            let (did, refused) = did(&cluster.audit()?)?;
            used.extend(did);
            missing.extend(refused);
        }
        let unused: Vec<&String> = all.difference(&used).collect();
        let found = json!({"granted": all.len(), "used": used.len(), "unused": unused, "missing": missing});
        *FOUND.lock().unwrap_or_else(PoisonError::into_inner) = Some(found);
        ensure!(missing.is_empty(), "the agents in {SYSTEM} were refused {missing:?}");
        ensure!(unused.is_empty(), "nothing needed {unused:?}");
        Ok(Measured::default())
    }
    .boxed_local()
}
