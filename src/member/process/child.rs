//! One running etcd.

use std::fs::File;
use std::io;
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use quorate_link::clock::Clock;
use quorate_link::etcd::EtcdClient;
use quorate_link::etcd::client::Status;
use rustix::process::{Pid, Signal};

use super::helper::SUBCOMMAND;
use crate::subprocess;

/// How long etcd may take to exit after SIGTERM: enough to transfer leadership and close the database.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// How long etcd may take to read a database of some GiB and replay the entries after it.
const REPLAY_TIMEOUT: Duration = Duration::from_mins(10);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Why etcd did not reach the expected state.
#[derive(Debug, thiserror::Error)]
pub enum Stuck {
    /// It exited.
    #[error("etcd exited ({0}); see its log")]
    Ended(ExitStatus),
    /// It took too long.
    #[error("etcd was not ready after {REPLAY_TIMEOUT:?}")]
    Late,
    /// Its exit status cannot be read.
    #[error("cannot wait for etcd")]
    Wait(#[from] io::Error),
}

/// Whether etcd gets a variable of the supervisor. It would read `ETCD_*` as flags, and reach its peers through a proxy that
/// is meant for the backup store.
fn inherited(name: &str) -> bool {
    let proxy = ["HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY", "NO_PROXY"]
        .iter()
        .any(|proxy| name.eq_ignore_ascii_case(proxy));
    !proxy && !name.starts_with("ETCD_")
}

/// An etcd process. It is killed when this value is dropped.
#[derive(Debug)]
pub struct Child {
    child: tokio::process::Child,
    pid: u32,
}

impl Child {
    /// Starts etcd through the helper. Call it on the main thread: the parent-death signal is bound to the calling
    /// thread.
    pub fn spawn(etcd: &Path, args: &[String], log: File) -> io::Result<Self> {
        Self::spawn_with(etcd, args, &[], log)
    }

    /// The same with further variables.
    pub fn spawn_with(
        etcd: &Path,
        args: &[String],
        variables: &[(&str, String)],
        log: File,
    ) -> io::Result<Self> {
        let errors = log.try_clone()?;
        let child = subprocess::command()?
            .args([SUBCOMMAND, "--", &std::process::id().to_string()])
            .arg(etcd)
            .args(args)
            .env_clear()
            .envs(std::env::vars_os().filter(|(name, _)| inherited(&name.to_string_lossy())))
            .envs(variables.iter().cloned())
            .stdin(Stdio::null())
            .stdout(log)
            .stderr(errors)
            // Ctrl-C in a terminal must reach only the supervisor, which stops etcd gracefully.
            .process_group(0)
            .kill_on_drop(true)
            .spawn()?;
        let pid = child.id().ok_or_else(|| io::Error::other("etcd exited immediately"))?;
        Ok(Self { child, pid })
    }

    /// Its process id.
    pub fn pid(&self) -> u32 {
        self.pid
    }

    /// Waits for its exit; may be dropped and called again.
    pub async fn wait(&mut self) -> io::Result<ExitStatus> {
        self.child.wait().await
    }

    /// Waits until etcd reports a status that satisfies `is`.
    pub async fn until(
        &mut self,
        client: &EtcdClient,
        is: impl Fn(&Status) -> bool,
    ) -> Result<Status, Stuck> {
        let clock = Clock::start();
        while clock.elapsed() < REPLAY_TIMEOUT {
            if let Ok(status) = client.status().await
                && is(&status)
            {
                return Ok(status);
            }
            tokio::select! {
                status = self.wait() => return Err(Stuck::Ended(status?)),
                () = tokio::time::sleep(POLL_INTERVAL) => {}
            }
        }
        Err(Stuck::Late)
    }

    /// Stops it: SIGTERM, and SIGKILL if it does not exit in time.
    pub async fn stop(self) -> io::Result<ExitStatus> {
        self.stop_within(STOP_TIMEOUT).await
    }

    /// The same with another time.
    pub async fn stop_within(mut self, timeout: Duration) -> io::Result<ExitStatus> {
        // The exit status was not read yet, so no other process can have this pid.
        if let Some(pid) = self.child.id().and_then(|pid| Pid::from_raw(pid.cast_signed())) {
            rustix::process::kill_process(pid, Signal::TERM)?;
        }
        match tokio::time::timeout(timeout, self.child.wait()).await {
            Ok(status) => status,
            Err(_) => self.kill().await,
        }
    }

    /// Kills it immediately.
    pub async fn kill(mut self) -> io::Result<ExitStatus> {
        self.child.start_kill()?;
        self.child.wait().await
    }
}
