//! The processes of one run: finds them, kills them, and removes all of them at the end.
//!
//! Members outlive their agent on purpose, and an agent takes over members that it did not start. So they cannot be
//! found by their parent. Instead, each process of a run has a token in its environment, which its children inherit.

mod scan;

use std::collections::BTreeSet;
use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use quorate_link::clock::Clock;
use quorate_link::shutdown::Shutdown;
use rustix::process::{Pid, Signal, WaitOptions};

use scan::Scan;

/// The variable that carries `<run>.<site>`. Its prefix is not `QUORATE_`: those are settings of the agent.
const TOKEN: &str = "DEMO_OF_QUORATE";

/// Waits until the process that started it has exited for any reason, then kills all processes with the token and
/// removes the folder. `kill` gets single process ids that were found by the token; nothing is matched by name.
const SWEEP: &str = r#"
trap '' INT TERM HUP
cat >/dev/null
tries=0
while [ "$tries" -lt 100 ]; do
  found=$(grep -lsz "^$1=$2\." /proc/[0-9]*/environ | cut -d / -f 3)
  [ -n "$found" ] || break
  for pid in $found; do kill -9 "$pid" 2>/dev/null; done
  tries=$((tries + 1))
  sleep 0.05
done
[ -z "$3" ] || rm -rf -- "$3"
"#;

/// What a process of a run does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// `quorate agent`.
    Agent,
    /// `quorate member`, the supervisor of one etcd.
    Member,
    /// etcd.
    Etcd,
    /// A short-lived process, such as a shell that is about to exec one of the others.
    Other,
}

/// A process of a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Process {
    /// Its id.
    pub pid: i32,
    /// What it does.
    pub kind: Kind,
    /// The site it belongs to.
    pub site: String,
    /// Its command line.
    pub args: Vec<String>,
}

impl Process {
    /// Sends it a signal; has no effect if the process has exited.
    pub fn signal(&self, signal: Signal) {
        if let Some(pid) = Pid::from_raw(self.pid) {
            let _ = rustix::process::kill_process(pid, signal);
        }
    }

    /// The value of `--name=value` or `--name value` on its command line.
    pub fn flag(&self, name: &str) -> Option<&str> {
        let mut args = self.args.iter();
        while let Some(arg) = args.next() {
            match arg.trim_start_matches('-').strip_prefix(name) {
                Some("") => return args.next().map(String::as_str),
                Some(rest) if rest.starts_with('=') => return rest.get(1..),
                _ => {}
            }
        }
        None
    }
}

/// One run: a folder, and all processes that were started for it. When it is dropped, or its owner exits for any
/// reason, the processes are killed, and the folder is removed unless it is to be kept.
#[derive(Debug)]
pub struct Run {
    token: String,
    scan: Arc<Scan>,
    folder: PathBuf,
    sweeper: Child,
    alive: Option<ChildStdin>,
}

impl Run {
    /// Begins a run in `folder`, which must exist.
    pub fn begin(folder: &Path, keep: bool) -> Result<Self> {
        let token = random_id().simple().to_string();
        let mut sweeper = Command::new("sh")
            .args(["-c", SWEEP, "sh", TOKEN, &token])
            .arg(if keep { Path::new("") } else { folder })
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .process_group(0)
            .spawn()
            .context("cannot start a shell (`sh`), which is needed to clean up at the end")?;
        let alive = sweeper.stdin.take();
        // Orphans become children of this process, which reaps them: a zombie would look alive to its agent.
        rustix::process::set_child_subreaper(Some(rustix::process::getpid()))?;
        let scan = Arc::new(Scan::for_variable(format!("{TOKEN}={token}.")));
        Ok(Self { token, scan, folder: folder.to_owned(), sweeper, alive })
    }

    /// The folder of this run.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// A command that belongs to this run, without output, and in its own process group, which Ctrl-C does not reach.
    pub fn command(&self, program: &Path, site: &str) -> Command {
        let mut command = Command::new(program);
        command
            .env(TOKEN, format!("{}.{site}", self.token))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .process_group(0);
        for (name, _) in std::env::vars_os() {
            let text = name.to_string_lossy();
            // The caller's settings do not apply to the sites, whose configuration files also name the etcd folder.
            if text.starts_with("QUORATE_") {
                command.env_remove(&name);
            }
        }
        command
    }

    /// All processes of this run that are alive, by site.
    pub fn processes(&self) -> Vec<Process> {
        let mut found = self.scan.processes();
        found.sort_by(|a, b| (&a.site, a.kind, a.pid).cmp(&(&b.site, b.kind, b.pid)));
        found
    }

    /// Those of one site and kind.
    pub fn of(&self, site: &str, kind: Kind) -> Vec<Process> {
        self.processes().into_iter().filter(|p| p.site == site && p.kind == kind).collect()
    }

    /// Kills (SIGKILL) one kind of processes at a site; returns their ids.
    pub fn kill(&self, site: &str, kind: Kind) -> Vec<i32> {
        let found = self.of(site, kind);
        for process in &found {
            kill(process.pid);
        }
        found.into_iter().map(|process| process.pid).collect()
    }

    /// Kills a site: its agent, which would restart the rest, and its supervisors. Each etcd ends with its supervisor.
    pub fn kill_site(&self, site: &str) -> Result<()> {
        let agents = self.kill(site, Kind::Agent);
        let members = self.kill(site, Kind::Member);
        if agents.is_empty() || members.is_empty() {
            bail!("site {site} does not run: {} agents, {} members", agents.len(), members.len());
        }
        Ok(())
    }

    /// Waits until none of these processes is left.
    pub async fn gone(&self, site: &str, kinds: &[Kind], timeout: Duration) -> Result<()> {
        let clock = Clock::start();
        loop {
            let left: Vec<Process> =
                self.processes().into_iter().filter(|p| p.site == site && kinds.contains(&p.kind)).collect();
            if left.is_empty() {
                return Ok(());
            }
            if clock.elapsed() > timeout {
                bail!("after {timeout:?} there are still processes of {site}: {left:?}");
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Reaps dead processes of this run until `shutdown` starts: no other process waits for orphans.
    pub fn collect_dead(&self, shutdown: &Shutdown) {
        let scan = Arc::clone(&self.scan);
        shutdown.spawn_until(async move {
            let mut known = BTreeSet::new();
            loop {
                collect_once(&scan, &mut known);
                tokio::time::sleep(Duration::from_millis(500)).await;
            }
        });
    }
}

/// Reaps the dead processes among `known`, and adds new ones. Short-lived processes are left out: their parent waits
/// for their exit status.
fn collect_once(scan: &Scan, known: &mut BTreeSet<i32>) {
    known.extend(
        scan.processes().iter().filter(|process| process.kind != Kind::Other).map(|process| process.pid),
    );
    known.retain(|pid| {
        collect(*pid);
        Path::new("/proc").join(pid.to_string()).exists()
    });
}

impl Drop for Run {
    fn drop(&mut self) {
        // The sweeper notices the closed pipe, and does the same as if this process had been killed.
        drop(self.alive.take());
        // A failure can be neither handled nor reported here.
        let _ = self.sweeper.wait();
    }
}

/// Kills one process by its id; has no effect if it has exited.
pub fn kill(pid: i32) {
    if let Some(pid) = Pid::from_raw(pid) {
        let _ = rustix::process::kill_process(pid, Signal::KILL);
    }
}

fn collect(pid: i32) {
    if let Some(pid) = Pid::from_raw(pid) {
        let _ = rustix::process::waitpid(Some(pid), WaitOptions::NOHANG);
    }
}

/// A new random id.
pub fn random_id() -> uuid::Uuid {
    uuid::Builder::from_random_bytes(rand::random()).into_uuid()
}

/// Opens a log file for the output of a process.
pub fn log_file(path: &Path) -> io::Result<std::fs::File> {
    std::fs::File::options().create(true).append(true).open(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn nothing_survives_its_run() {
        let folder = tempfile::tempdir().unwrap();
        let inner = folder.path().join("run");
        std::fs::create_dir(&inner).unwrap();
        let run = Run::begin(&inner, false).unwrap();
        // A grandchild in a session of its own, as members are.
        let script = "setsid sleep 600 & exec sleep 600";
        let mut child = run.command(Path::new("sh"), "east").args(["-c", script]).spawn().unwrap();
        let clock = Clock::start();
        while run.processes().iter().filter(|p| p.args.first().is_some_and(|a| a == "sleep")).count() < 2 {
            assert!(clock.elapsed() < Duration::from_secs(20), "{:?}", run.processes());
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        let pids: Vec<i32> = run.processes().iter().map(|process| process.pid).collect();
        assert_eq!(pids.len(), 2);
        assert!(run.processes().iter().all(|p| p.site == "east" && p.kind == Kind::Other));
        drop(run);
        child.wait().unwrap();
        for pid in &pids {
            collect(*pid);
        }
        assert!(pids.iter().all(|pid| !Path::new(&format!("/proc/{pid}")).exists()));
        assert!(!inner.exists());
    }

    #[test]
    fn the_parent_of_a_program_learns_how_it_ends() {
        let folder = tempfile::tempdir().unwrap();
        let run = Run::begin(folder.path(), true).unwrap();
        let mut child = run.command(Path::new("sleep"), "east").arg("600").spawn().unwrap();
        let pid = i32::try_from(child.id()).unwrap();
        let clock = Clock::start();
        let until = |what: &str, done: &dyn Fn() -> bool| {
            while !done() {
                assert!(clock.elapsed() < Duration::from_secs(20), "{what}");
                std::thread::yield_now();
            }
        };
        until("it does not start", &|| run.processes().iter().any(|process| process.pid == pid));
        let mut known = BTreeSet::new();
        collect_once(&run.scan, &mut known);
        kill(pid);
        let state = || std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        until("it does not end", &|| state().contains(") Z "));
        collect_once(&run.scan, &mut known);
        assert!(!child.wait().unwrap().success());
    }

    #[test]
    fn flags_in_both_forms() {
        let args = ["etcd", "--name=a", "--election-timeout", "1000"].map(str::to_owned).to_vec();
        let process = Process { pid: 1, kind: Kind::Etcd, site: "east".to_owned(), args };
        assert_eq!(process.flag("name"), Some("a"));
        assert_eq!(process.flag("election-timeout"), Some("1000"));
        assert_eq!(process.flag("election"), None);
    }
}
