//! Starts this program again as a child process, for work that has to end with its process.

use std::io;
use std::path::PathBuf;

use tokio::process::Command;

/// A command for the running program. Since its start an upgrade may have replaced or removed its file: then its path
/// leads to another version, or nowhere.
pub(crate) fn command() -> io::Result<Command> {
    let own =
        if cfg!(target_os = "linux") { PathBuf::from("/proc/self/exe") } else { std::env::current_exe()? };
    let mut command = Command::new(own);
    command.arg0("quorate");
    Ok(command)
}
