//! One Kubernetes cluster, through kubectl and helm: only they know all that a kubeconfig and the variables for proxies
//! can say. Decisions rest on objects and exit codes, never on their messages.

use std::collections::BTreeSet;
use std::path::PathBuf;

use serde_json::{Value, json};
use tokio::process::Command;

use crate::client::Client;
use crate::failure::{Exit, Failure};
use crate::pod::{Pod, output_of};

/// The place of one release.
#[derive(Debug, Clone, Default)]
pub(super) struct Cluster {
    pub(super) context: String,
    /// None = the one that kubectl uses.
    pub(super) kubeconfig: Option<PathBuf>,
    pub(super) namespace: String,
    pub(super) release: String,
    /// The folder with the charts.
    pub(super) charts: PathBuf,
}

/// A verb, an API group, a resource, and a namespace that is empty for the whole cluster.
pub(super) type Right = [String; 4];

/// The entries of a JSON list; none of anything else.
pub(super) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// A JSON text; empty for anything else.
pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// The JSON that a program has printed; null for nothing.
pub(super) fn parsed(output: &str) -> Result<Value, Failure> {
    if output.trim().is_empty() {
        Ok(Value::Null)
    } else {
        serde_json::from_str(output).map_err(|error| Failure::new(Exit::Bug, error))
    }
}

impl Cluster {
    pub(super) async fn kubectl(&self, args: &[&str], input: &str) -> Result<String, Failure> {
        self.run("kubectl", &["--request-timeout=60s", "--context"], args, input).await
    }

    pub(super) async fn helm(&self, args: &[&str], input: &str) -> Result<String, Failure> {
        self.run("helm", &["--kube-context"], args, input).await
    }

    /// An object or a list; null if there is none.
    pub(super) async fn get(&self, what: &[&str]) -> Result<Value, Failure> {
        parsed(&self.kubectl(&[&["get"], what, &["--ignore-not-found", "--output=json"]].concat(), "").await?)
    }

    /// All objects of a kind in the whole cluster; none if the user may not list them.
    pub(super) async fn list_if_permitted(
        &self,
        group: &str,
        resource: &str,
    ) -> Result<Option<Value>, Failure> {
        match self.get(&[format!("{resource}.{group}").trim_end_matches('.'), "--all-namespaces"]).await {
            Ok(list) => Ok(Some(list["items"].clone())),
            Err(failure) => {
                let right = ["list", group, resource, ""].map(str::to_owned);
                let is_denied = self.denied([right].into()).await.is_ok_and(|denied| !denied.is_empty());
                if is_denied { Ok(None) } else { Err(failure) }
            }
        }
    }

    /// Applies an object on the server with these flags, and returns the result.
    pub(super) async fn apply(&self, object: &Value, flags: &[&str]) -> Result<Value, Failure> {
        let args = [&["apply", "--server-side", "--validate=false", "--filename=-", "--output=json"], flags]
            .concat();
        parsed(&self.kubectl(&args, &object.to_string()).await?)
    }

    pub(super) async fn delete(&self, object: &str) -> Result<(), Failure> {
        self.kubectl(&["delete", object, "--ignore-not-found", "--wait=false"], "").await.map(drop)
    }

    /// Those of the rights that the user lacks.
    pub(super) async fn denied(&self, rights: BTreeSet<Right>) -> Result<Vec<Right>, Failure> {
        let review = |[verb, group, resource, namespace]: &Right| {
            let (resource, subresource) = resource.split_once('/').unwrap_or((resource, ""));
            let asked = json!({"verb": verb, "group": group, "resource": resource, "subresource": subresource, "namespace": namespace});
            json!({"apiVersion": "authorization.k8s.io/v1", "kind": "SelfSubjectAccessReview", "spec": {"resourceAttributes": asked}}).to_string()
        };
        let args =
            ["create", "--validate=false", "--filename=-", r#"--output=jsonpath={.status.allowed}{"\n"}"#];
        let answers = self.kubectl(&args, &rights.iter().map(review).collect::<String>()).await?;
        Ok(rights
            .into_iter()
            .zip(answers.lines())
            .filter(|(_, allowed)| *allowed != "true")
            .map(|(right, _)| right)
            .collect())
    }

    /// The folder of a chart.
    pub(super) fn chart(&self, name: &str) -> String {
        self.charts.join(name).display().to_string()
    }

    /// The API of the active agent of the `StatefulSet` with this name.
    pub(super) fn agent(&self, name: &str) -> Client {
        Client::in_pod(Pod::new(&self.context, &format!("{}/{name}", self.namespace)))
    }

    /// `flags` end with the one that takes the context.
    async fn run(
        &self,
        program: &str,
        flags: &[&str],
        args: &[&str],
        input: &str,
    ) -> Result<String, Failure> {
        let mut command = Command::new(program);
        command.envs(self.kubeconfig.iter().map(|file| ("KUBECONFIG", file)));
        command.args(flags).args([&self.context, "--namespace", &self.namespace]).args(args);
        let output = output_of(command, input.as_bytes()).await.map_err(|error| {
            Failure::message(Exit::Usage, format!("cannot start {program}: {error}"))
                .hint("this command needs kubectl and helm on the PATH")
        })?;
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
        }
        let (cause, verb) = (String::from_utf8_lossy(&output.stderr), args.first().unwrap_or(&""));
        let message = format!("`{program} {verb}` has failed in context {}: {}", self.context, cause.trim());
        Err(Failure::message(if *verb == "template" { Exit::Usage } else { Exit::Unreachable }, message))
    }
}
