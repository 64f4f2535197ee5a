//! Selects the agent to query and the federation.

use std::path::{Path, PathBuf};

use quorate_api::config::{self, Key};
use quorate_core::condition::Status;

use super::status::inactive;
use crate::client::{Client, socket_in};
use crate::failure::{Exit, Failure};
use crate::pod::Pod;
use crate::text;

/// Default state folder of an agent.
const STATE_DIR: &str = "/var/lib/quorate";

/// Selects the agent to query.
#[derive(Debug, Clone, clap::Args)]
pub(super) struct Target {
    /// Configuration file of the agent to query; it names the state folder, which contains the agent's socket
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// State folder of the agent to query; overrides the configuration [default: /var/lib/quorate]
    #[arg(long, value_name = "DIR", env = "QUORATE_STATE_DIR", hide_env_values = true)]
    state_dir: Option<PathBuf>,
    /// Query the agent of a Kubernetes cluster instead, through kubectl; some commands accept several contexts
    #[arg(long = "context", value_name = "CONTEXT", conflicts_with = "config")]
    contexts: Vec<String>,
    /// Namespace and Helm release of the agents in that Kubernetes cluster
    #[arg(long, value_name = "NAMESPACE/RELEASE", default_value = "quorate-system/quorate")]
    agents: String,
}

impl Target {
    /// The configuration, if one was named.
    pub(super) fn config(&self) -> Result<Option<config::SiteConfig>, Failure> {
        // The variable is set in every pod of an agent.
        let folder = self.state_dir.as_ref().map(|folder| (Key::StateDir, folder.display().to_string()));
        self.config.as_ref().map(|path| load(path, folder.as_slice())).transpose()
    }

    /// The state folder of the agent.
    pub(super) fn state_dir<'a>(&'a self, config: Option<&'a config::SiteConfig>) -> &'a Path {
        let here = self.state_dir.as_deref().unwrap_or_else(|| Path::new(STATE_DIR));
        config.map_or(here, |config| &config.state_dir)
    }

    /// The agent to query; an error if --context names several.
    pub(super) fn client(&self) -> Result<Client, Failure> {
        let mut all = self.clients()?;
        match (all.pop(), all.is_empty()) {
            (Some(client), true) => Ok(client),
            _ => Err(Failure::message(Exit::Usage, "this command accepts only one --context")
                .hint("every agent knows all sites: any of these contexts is enough")),
        }
    }

    /// The agent of each cluster that --context names, or else the one of this machine.
    pub(super) fn clients(&self) -> Result<Vec<Client>, Failure> {
        let pod = |context: &String| Client::in_pod(Pod::new(context, &self.agents));
        if !self.contexts.is_empty() {
            return Ok(self.contexts.iter().map(pod).collect());
        }
        Ok(vec![match self.config()? {
            Some(config) => Client::new(config.socket()),
            None => Client::new(socket_in(self.state_dir(None))),
        }])
    }
}

/// Reads a configuration file, the environment and flags.
pub(super) fn load(path: &Path, flags: &[(config::Key, String)]) -> Result<config::SiteConfig, Failure> {
    let text = text::read(path).map_err(|failure| {
        if path.exists() { failure } else { failure.hint("`quorate mesh init` creates it") }
    })?;
    let environment = |name: &str| std::env::var(name).ok();
    config::load(&text, &environment, flags).map_err(|error| {
        let lines: Vec<String> = error.problems.iter().map(|p| format!("\n  {p}")).collect();
        Failure::message(Exit::Usage, format!("{} cannot be used:{}", path.display(), lines.concat()))
    })
}

/// Finds a federation by `NAMESPACE/NAME`, or by `NAME` if that is unique; without a name, returns all.
pub(super) async fn federations(client: &Client, wanted: Option<&str>) -> Result<Vec<Status>, Failure> {
    let Some(wanted) = wanted else { return client.all().await };
    if let Some((namespace, name)) = wanted.split_once('/')
        && let Some(status) = client.one(namespace, name).await?
    {
        return Ok(vec![status]);
    }
    let all = client.all().await?;
    let same: Vec<&Status> = all.iter().filter(|status| status.name == wanted).collect();
    match same.as_slice() {
        [one] => Ok(vec![(*one).clone()]),
        [] => Err(unknown(wanted, &all)),
        several => {
            let names: Vec<String> = several.iter().map(|status| full_name(status)).collect();
            Err(Failure::message(Exit::Usage, format!("{wanted} is ambiguous: {}", names.join(" and ")))
                .hint("use NAMESPACE/NAME"))
        }
    }
}

/// The same for commands on one federation. The name is optional if only one is active.
pub(super) async fn federation(client: &Client, wanted: Option<&str>) -> Result<Status, Failure> {
    only(federations(client, wanted).await?)
}

fn only(mut all: Vec<Status>) -> Result<Status, Failure> {
    if all.iter().any(|status| !inactive(status)) {
        all.retain(|status| !inactive(status));
    }
    match (all.pop(), all.as_slice()) {
        (Some(status), []) => Ok(status),
        (None, _) => Err(Failure::message(Exit::Usage, "this agent knows no federation")
            .hint("create one with `quorate apply -f FILE`")),
        (Some(last), others) => {
            let names: Vec<String> = others.iter().chain([&last]).map(full_name).collect();
            Err(Failure::message(Exit::Usage, "this command needs the name of one federation")
                .hint(format!("use NAMESPACE/NAME; the agent knows {}", names.join(", "))))
        }
    }
}

pub(super) fn full_name(status: &Status) -> String {
    format!("{}/{}", status.namespace, status.name)
}

fn unknown(wanted: &str, all: &[Status]) -> Failure {
    let names: Vec<String> = all.iter().map(full_name).collect();
    let hint = if names.is_empty() {
        "it knows none; create one with `quorate apply -f FILE`".to_owned()
    } else {
        format!("it knows {}", names.join(", "))
    };
    Failure::message(Exit::Usage, format!("this agent knows no federation {wanted}")).hint(hint)
}

#[cfg(test)]
mod tests {
    use quorate_core::reason::{Code, Reason};

    use super::*;
    use crate::cmd::status::tests::fixture;

    #[test]
    fn what_was_deleted_is_no_reason_to_ask_which() {
        let status = |name: &str, reason: Option<Code>| {
            fixture(|status| (status.name, status.reason) = (name.to_owned(), reason.map(Reason::from)))
        };
        let (alive, deleted) = (|| status("main", None), || status("single", Some(Code::Deleted)));
        assert_eq!(only(vec![alive(), deleted()]).unwrap().name, "main");
        assert_eq!(only(vec![deleted()]).unwrap().name, "single");
        assert!(only(vec![alive(), alive()]).is_err());
    }
}
