//! Queries the agent of a Kubernetes cluster through `kubectl exec`, so every user who may exec into its pod has
//! access. This opens no port and needs only kubectl and its kubeconfig.

use std::ffi::OsStr;
use std::fmt;
use std::process::{ExitCode, Output, Stdio};

use hyper::body::Bytes;
use quorate_core::federation::spec::RestoreSpec;
use quorate_core::id::{FederationKey, SiteName};
use serde_json::json;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

use crate::failure::{Exit, Failure};

/// Path of the program in the image.
const PROGRAM: &str = "/quorate";
/// Path at which the chart mounts the configuration of the agent.
const CONFIG: &str = "/etc/quorate/quorate.yaml";
/// The owner of `spec.restore`: tools that apply the rest of the object leave that field alone.
const RECOVER: &str = "--field-manager=quorate-recover";

/// The agents of one Kubernetes cluster; only the active one answers queries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pod {
    context: String,
    namespace: String,
    /// Name of the Helm release, which is also that of its Lease.
    release: String,
}

impl fmt::Display for Pod {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "context {}", self.context)
    }
}

impl Pod {
    /// `agents` is `NAMESPACE/RELEASE`.
    pub fn new(context: &str, agents: &str) -> Self {
        let (namespace, release) = agents.split_once('/').unwrap_or((agents, "quorate"));
        Self { context: context.to_owned(), namespace: namespace.to_owned(), release: release.to_owned() }
    }

    pub(crate) fn context(&self) -> &str {
        &self.context
    }

    /// `NAMESPACE/RELEASE`.
    pub(crate) fn agents(&self) -> String {
        format!("{}/{}", self.namespace, self.release)
    }

    /// Requests a path of the API from the active agent; returns the status code and the body.
    pub(crate) async fn ask(&self, path: &str, post: bool) -> Result<(u16, Bytes), Failure> {
        let pod = self.active().await?;
        let exec = [&pod, "-c", "agent", "--", PROGRAM, "ask", path];
        let exec = self.beside("exec", &[&exec[..], if post { &["--post"] } else { &[] }].concat());
        let answer = self.kubectl(&exec, b"").await?;
        let line = answer.iter().position(|byte| *byte == b'\n');
        let code = line.and_then(|end| std::str::from_utf8(answer.get(..end)?).ok()?.parse().ok());
        match (code, line) {
            (Some(code), Some(line)) => Ok((code, Bytes::from(answer).slice(line + 1..))),
            _ => Err(Failure::message(Exit::Bug, format!("the agent of {self} has another version"))
                .hint("use the `quorate` that the agent runs")),
        }
    }

    /// Runs this program in the pod of the active agent with its configuration; `output` receives its stdout.
    pub(crate) async fn run(&self, args: &[&str], output: Stdio) -> Result<ExitCode, Failure> {
        self.run_with(args, false, output).await
    }

    /// The same; with the `terminal` it can ask questions and gets Ctrl-C.
    pub(crate) async fn run_with(
        &self,
        args: &[impl AsRef<OsStr>],
        terminal: bool,
        output: Stdio,
    ) -> Result<ExitCode, Failure> {
        let pod = self.active().await?;
        let mut command = self.command(&self.beside("exec", &[&pod, "-c", "agent"]));
        command.args(terminal.then_some("-it")).args(["--", PROGRAM]);
        command.args(args).args(["--config", CONFIG]);
        let status = command
            .stdin(if terminal { Stdio::inherit() } else { Stdio::null() })
            .stdout(output)
            .status()
            .await
            .map_err(missing)?;
        Ok(ExitCode::from(status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(Exit::Bug as u8)))
    }

    /// Runs `kubectl apply` on an object, which contains this namespace.
    pub(crate) async fn apply(&self, object: &str, namespace: &str) -> Result<(), Failure> {
        match self.kubectl(&["apply", "-f", "-"], object.as_bytes()).await {
            Err(failure) if self.lacks(&["namespace", namespace]).await.unwrap_or(false) => {
                Err(failure.hint("--create-namespace creates the namespace"))
            }
            result => result.map(drop),
        }
    }

    /// Whether an object does not exist.
    async fn lacks(&self, object: &[&str]) -> Result<bool, Failure> {
        Ok(self
            .kubectl(&[&["get", "--ignore-not-found", "--output=name"], object].concat(), b"")
            .await?
            .is_empty())
    }

    /// Creates a namespace unless it exists; returns whether it is new.
    pub(crate) async fn create_namespace(&self, name: &str) -> Result<bool, Failure> {
        let new = self.lacks(&["namespace", name]).await?;
        if new {
            self.kubectl(&["create", "namespace", name], b"").await?;
        }
        Ok(new)
    }

    /// Sets or removes `spec.restore` of a `FederatedEtcd`, and changes nothing else of it.
    pub(crate) async fn set_restore(
        &self,
        key: &FederationKey,
        restore: Option<&RestoreSpec>,
        dry_run: bool,
    ) -> Result<(), Failure> {
        // A merge would keep the `lostSites` of an earlier restore.
        let (kind, patch) = match restore {
            Some(restore) => {
                ("--type=json", json!([{"op": "add", "path": "/spec/restore", "value": restore}]))
            }
            None => ("--type=merge", json!({"spec": {"restore": null}})),
        };
        self.patch(key, (kind, patch), dry_run).await
    }

    /// Replaces or removes `spec.primary` and `spec.restore` in one request.
    pub(crate) async fn promote(
        &self,
        key: &FederationKey,
        primary: Option<&SiteName>,
        restore: Option<&RestoreSpec>,
        dry_run: bool,
    ) -> Result<(), Failure> {
        let mut patch = Vec::new();
        for (path, value) in [("/spec/primary", json!(primary)), ("/spec/restore", json!(restore))] {
            // Only a field that exists can be removed.
            patch.push(json!({"op": "add", "path": path, "value": if value.is_null() { json!("") } else { value.clone() }}));
            patch.extend(value.is_null().then(|| json!({"op": "remove", "path": path})));
        }
        self.patch(key, ("--type=json", json!(patch)), dry_run).await
    }

    async fn patch(
        &self,
        key: &FederationKey,
        (kind, patch): (&str, serde_json::Value),
        dry_run: bool,
    ) -> Result<(), Failure> {
        let (object, patch) = (format!("federatedetcds.quorate.dev/{}", key.name), patch.to_string());
        let dry_run = if dry_run { "--dry-run=server" } else { "--dry-run=none" };
        let args = [
            "patch",
            &object,
            "--namespace",
            key.namespace.as_str(),
            kind,
            "--patch",
            &patch,
            RECOVER,
            dry_run,
        ];
        match self.kubectl(&args, b"").await {
            Err(failure)
                if self.lacks(&[&object, "--namespace", key.namespace.as_str()]).await.unwrap_or(false) =>
            {
                Err(failure.hint(format!(
                    "apply the FederatedEtcd {key} in {self} first, the one of the other clusters"
                )))
            }
            result => result.map(drop),
        }
    }

    async fn active(&self) -> Result<String, Failure> {
        let ask = self.beside("get", &["lease", &self.release, "-o", "jsonpath={.spec.holderIdentity}"]);
        let holder = String::from_utf8_lossy(&self.kubectl(&ask, b"").await?).trim().to_owned();
        if holder.is_empty() {
            let message = format!(
                "no agent is active in {self}: Lease {}/{} has no holder",
                self.namespace, self.release
            );
            return Err(Failure::message(Exit::Unreachable, message)
                .hint("etcd keeps running without an agent; check the agent's pods"));
        }
        // The identity is the name of the pod, an underscore and its uid.
        Ok(holder.split('_').next().unwrap_or_default().to_owned())
    }

    /// Arguments for kubectl in the namespace of the agents.
    fn beside<'a>(&'a self, verb: &'a str, args: &[&'a str]) -> Vec<&'a str> {
        [&[verb, "--namespace", &self.namespace], args].concat()
    }

    fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new("kubectl");
        command.args(["--context", &self.context]).args(args).kill_on_drop(true);
        command
    }

    async fn kubectl(&self, args: &[&str], input: &[u8]) -> Result<Vec<u8>, Failure> {
        let output = output_of(self.command(args), input).await.map_err(missing)?;
        if output.status.success() {
            return Ok(output.stdout);
        }
        let text = String::from_utf8_lossy(&output.stderr).trim().to_owned();
        let message = format!("kubectl cannot {} in {self}: {text}", args.first().unwrap_or(&"run"));
        let absent = ["(NotFound)", "could not find the requested resource", "no matches for kind"];
        let hint = if absent.iter().any(|words| text.contains(words)) {
            "if quorate is not installed there, run `kubectl quorate mesh install`, and add --replace SITE if that cluster \
             replaces a lost one; --agents names another namespace and release"
        } else {
            "`kubectl config get-contexts` lists contexts; --agents names the namespace and release of the agents"
        };
        Err(Failure::message(Exit::Unreachable, message).hint(hint))
    }
}

/// Runs a program with this input, and collects its output.
pub(crate) async fn output_of(mut command: Command, input: &[u8]) -> std::io::Result<Output> {
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    if let Some(mut stdin) = child.stdin.take() {
        // If it does not read its input, its stderr contains the reason.
        let _ = stdin.write_all(input).await;
    }
    child.wait_with_output().await
}

fn missing(error: std::io::Error) -> Failure {
    Failure::new(Exit::Usage, anyhow::Error::new(error).context("cannot start kubectl"))
        .hint("install kubectl: --context needs it")
}
