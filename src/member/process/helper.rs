//! `quorate __etcd -- <pid of the supervisor> <etcd> <arguments>`: replaces itself with etcd, which is killed when its
//! supervisor dies.
//!
//! Without its supervisor etcd would have no guard, and the next supervisor would find its ports and its directory in
//! use. The parent-death signal must be set in the child, between fork and exec. This intermediate program does so
//! without unsafe code. The signal is bound to the *thread* that forked, so the supervisor spawns etcd from its main
//! thread (a current-thread runtime), which exists as long as the process.

use std::ffi::OsString;
use std::io::{self, Write as _};
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use rustix::process::{Pid, Signal};

use super::hosts;

/// The hidden subcommand.
pub const SUBCOMMAND: &str = "__etcd";

/// Replaces this process with etcd; `args` are the arguments after `__etcd`. Returns only if that failed.
pub fn exec_etcd(args: impl IntoIterator<Item = OsString>) -> io::Error {
    match prepare(args) {
        Ok(mut command) => command.exec(),
        Err(error) => error,
    }
}

fn prepare(args: impl IntoIterator<Item = OsString>) -> io::Result<Command> {
    let usage = || io::Error::new(io::ErrorKind::InvalidInput, "only `quorate member` calls this");
    let mut args = args.into_iter().skip_while(|arg| arg == "--");
    let supervisor = args.next().and_then(|pid| pid.to_str()?.parse().ok()).and_then(Pid::from_raw);
    let supervisor = supervisor.ok_or_else(usage)?;
    let etcd = args.next().ok_or_else(usage)?;
    rustix::process::set_parent_process_death_signal(Some(Signal::KILL))?;
    // The supervisor may have died before the line above; then the signal would never be sent.
    if rustix::process::getppid() != Some(supervisor) {
        return Err(io::Error::new(io::ErrorKind::NotFound, "the supervisor is gone"));
    }
    if let Some(file) = std::env::var_os(hosts::VARIABLE)
        && let Err(error) = hosts::mount(file.as_ref())
    {
        // This is the log of etcd. The line must not fail the only start of a joiner.
        let _ =
            writeln!(io::stderr(), "quorate: etcd gets no hosts file of its own, and joins later: {error}");
    }
    let mut command = Command::new(etcd);
    command.args(args);
    Ok(command)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_is_started_without_the_supervisor() {
        let call = |args: &[&str]| exec_etcd(args.iter().map(OsString::from)).kind();
        assert_eq!(call(&[]), io::ErrorKind::InvalidInput);
        assert_eq!(call(&["--", "x", "/bin/true"]), io::ErrorKind::InvalidInput);
        assert_eq!(call(&["--", "12"]), io::ErrorKind::InvalidInput);
        // Our own pid is not that of our parent.
        let own = std::process::id().to_string();
        assert_eq!(call(&["--", &own, "/bin/true"]), io::ErrorKind::NotFound);
        // Resets the signal for the other tests.
        rustix::process::set_parent_process_death_signal(None).unwrap();
    }
}
