//! Runs work on backups in a subprocess, so that the agent does not need the memory for it.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use quorate_backup::encryption::{Identities, VARIABLE};
use quorate_backup::store::is_meant;
use quorate_core::backup::StagedData;
use serde::{Deserialize, Serialize};
use tokio::process::Command;

use crate::adapters::Variables;
use crate::fault::Fault;

/// The argument of `quorate snapshot job`. Each place is a folder or a URL, and `of` names one backup in it.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[expect(missing_docs, reason = "the fields are the flags of the commands for people")]
pub enum Job {
    /// Verifies the newest backup, and deletes expired ones if it is good.
    Prune { place: String, of: String, keep_changes_hours: u32, max_bytes: Option<u64> },
    /// Builds and verifies the data of a seed.
    Stage { place: String, state: State, file: PathBuf },
    /// Writes the newest state as one file.
    Pack { place: String, of: String, file: PathBuf },
}

/// The state that a seed starts with; by default the newest one of the only backup.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct State {
    /// The backup.
    pub of: Option<String>,
    /// The epoch to which the revision belongs.
    pub epoch: Option<u64>,
    /// The last revision.
    pub revision: Option<u64>,
    /// Instead, a time.
    pub at: Option<String>,
    /// Revisions continue after all of the epochs before this one, and of all backup files.
    pub raise_for_epoch: Option<u64>,
    /// The quota of the new etcd.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quota: Option<u64>,
    /// The folder whose newest backup has the users and roles, if not the state itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub users_from: Option<String>,
}

/// What the subprocess prints.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Answer {
    /// Success.
    Done,
    /// The success of [`Job::Stage`].
    Staged(StagedData),
    /// The error with its causes.
    Failed(String),
}

/// What a job may use.
#[derive(Clone, Copy, Default)]
pub(crate) struct Secrets<'a> {
    pub(crate) identities: Option<&'a Identities>,
    /// None stands for those of the agent.
    pub(crate) credentials: Option<&'a Variables>,
}

/// Sets the credentials of one federation, and removes those of the agent. Other variables, such as `LD_PRELOAD`, would
/// give the owner of a Secret control of the process.
fn only_with(command: &mut Command, variables: &Variables) {
    for (name, _) in std::env::vars_os().filter(|(name, _)| is_meant(name)) {
        command.env_remove(name);
    }
    command.envs(variables.iter().filter(|(name, _)| is_meant(name)).map(|(name, value)| (name, value)));
}

impl Job {
    /// Runs it to its end; `program` is `quorate`. Its temporary files lie in `folder`, and not on etcd's disk.
    pub(crate) async fn run(
        &self,
        program: &Path,
        folder: &Path,
        secrets: Secrets<'_>,
    ) -> Result<Answer, Fault> {
        let job = serde_json::to_string(self).map_err(|error| Fault::from_error(&error))?;
        let mut command = Command::new(program);
        command.args(["snapshot", "job", &job]).env("TMPDIR", folder).stdin(Stdio::null()).kill_on_drop(true);
        command.envs(secrets.identities.map(|identities| (VARIABLE, identities.expose())));
        if let Some(credentials) = secrets.credentials {
            only_with(&mut command, credentials);
        }
        let output = command.output().await.map_err(|error| Fault::from_error(&error))?;
        match serde_json::from_slice(&output.stdout) {
            Ok(Answer::Failed(cause)) => Err(Fault::new(cause)),
            Ok(answer) => Ok(answer),
            Err(_) => {
                let words = String::from_utf8_lossy(&output.stderr);
                Err(Fault::new(format!(
                    "the subprocess has ended without a result ({}) {}",
                    output.status,
                    words.trim()
                )))
            }
        }
    }
}

#[test]
fn only_the_variables_of_a_bucket_reach_the_subprocess() {
    let mut command = Command::new("quorate");
    only_with(
        &mut command,
        &["LD_PRELOAD", "TMPDIR", "AWS_REGION"].map(|name| (name.into(), "given".into())).into(),
    );
    let given = command.as_std().get_envs().filter(|(_, value)| value.is_some_and(|value| value == "given"));
    assert_eq!(given.map(|(name, _)| name).collect::<Vec<_>>(), ["AWS_REGION"]);
}
