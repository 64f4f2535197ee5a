//! Runs `quorate snapshot` as a subprocess, so that the agent does not need the memory for it.

use std::path::Path;
use std::process::Stdio;

use quorate_backup::store::is_meant;
use tokio::process::Command;

use crate::adapters::Variables;
use crate::fault::Fault;

/// The command, without arguments. Its temporary files lie beside the backups, and not on etcd's disk.
pub(crate) fn snapshot(program: &Path, folder: &Path) -> Command {
    let mut command = Command::new(program);
    command.arg("snapshot").env("TMPDIR", folder).stdin(Stdio::null()).kill_on_drop(true);
    command
}

/// Sets the credentials of one federation, and removes those of the agent. Other variables, such as `LD_PRELOAD`, would
/// give the owner of a Secret control of the process.
pub(crate) fn only_with(command: &mut Command, variables: &Variables) {
    for (name, _) in std::env::vars_os().filter(|(name, _)| is_meant(name)) {
        command.env_remove(name);
    }
    command.envs(variables.iter().filter(|(name, _)| is_meant(name)).map(|(name, value)| (name, value)));
}

/// Runs the command to its end; its error output becomes the fault.
pub(crate) async fn run(command: &mut Command) -> Result<(), Fault> {
    output(command).await.map(drop)
}

/// Runs the subprocess, and returns what it has printed.
pub(crate) async fn output(command: &mut Command) -> Result<String, Fault> {
    let output = command.output().await.map_err(|error| Fault::from_error(&error))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    Err(Fault::new(String::from_utf8_lossy(&output.stderr).trim().to_owned()))
}

#[test]
fn only_the_variables_of_a_bucket_reach_the_subprocess() {
    let mut command = snapshot(Path::new("quorate"), Path::new("/backups"));
    only_with(
        &mut command,
        &["LD_PRELOAD", "TMPDIR", "AWS_REGION"].map(|name| (name.into(), "given".into())).into(),
    );
    let given = command.as_std().get_envs().filter(|(_, value)| value.is_some_and(|value| value == "given"));
    assert_eq!(given.map(|(name, _)| name).collect::<Vec<_>>(), ["AWS_REGION"]);
}
