//! One Kubernetes cluster, through kubectl and helm.

use std::path::PathBuf;

use serde_json::Value;
use tokio::process::Command;

use crate::client::Client;
use crate::failure::{Exit, Failure};
use crate::pod::{Pod, output_of};

/// The place of one release.
#[derive(Debug, Clone, Default)]
pub(super) struct Cluster {
    pub(super) context: String,
    pub(super) namespace: String,
    pub(super) release: String,
    /// The folder with the charts.
    pub(super) charts: PathBuf,
}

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

    /// The same for what only a user of the whole cluster may read; none for other users.
    pub(super) async fn get_if_permitted(&self, what: &[&str]) -> Result<Option<Value>, Failure> {
        match self.get(what).await {
            Err(failure) if failure.to_string().contains("(Forbidden)") => Ok(None),
            result => result.map(Some),
        }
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
