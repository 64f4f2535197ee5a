//! A machine on the network of the clusters. It has its own `/etc`, `/var/lib` and `/usr/local/bin`, and no DNS.

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};
use quorate_harness::case::Minor;
use quorate_harness::programs::{binary, etcd};
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};

use crate::cluster::run;

/// No cluster has it.
pub(crate) const ADDRESS: &str = "10.99.0.99";

/// The first process of the machine. All others end with it, and it ends with the pipe from the case.
const INIT: &str = r#"for folder in etc var/lib usr/local/bin; do mount --bind "$0/$folder" "/$folder"; done
echo up; read -r _"#;

/// The part of systemd that the manual needs.
const SYSTEMCTL: &str = r#"#!/bin/sh
set -e
case "$*" in
  "enable --now quorate-agent")
    quorate agent --config /etc/quorate/quorate.yaml </dev/null >>/var/lib/agent.log 2>&1 &
    echo $! >/var/lib/agent.pid ;;
  "disable --now quorate-agent")
    pid=$(cat /var/lib/agent.pid); kill "$pid"
    while kill -0 "$pid" 2>/dev/null; do sleep 0.1; done ;;
  *) echo "systemctl: $*?" >&2; exit 1 ;;
esac
"#;

/// It is switched off when it is dropped.
pub(crate) struct Machine {
    /// `unshare`, and the pid of the first process; none while it is off.
    running: Option<(Child, String)>,
    disk: TempDir,
    /// The folder in which its commands run.
    home: PathBuf,
}

impl Machine {
    /// A new machine with quorate and etcd, which is switched on.
    pub(crate) async fn new(home: &Path) -> Result<Self> {
        let disk = tempfile::tempdir()?;
        for folder in ["etc", "var/lib", "usr/local/bin"] {
            fs::create_dir_all(disk.path().join(folder))?;
        }
        fs::write(disk.path().join("etc/hosts"), "127.0.0.1 localhost\n")?;
        let programs = disk.path().join("usr/local/bin");
        symlink(binary()?.canonicalize()?, programs.join("quorate"))?;
        symlink(etcd(Minor::V3_6)?.join("etcd"), programs.join("etcd"))?;
        fs::write(programs.join("systemctl"), SYSTEMCTL)?;
        fs::set_permissions(programs.join("systemctl"), fs::Permissions::from_mode(0o755))?;
        let mut machine = Self { running: None, disk, home: home.to_owned() };
        machine.switch_on().await.map(|()| machine)
    }

    /// Starts it without its agent.
    pub(crate) async fn switch_on(&mut self) -> Result<()> {
        let mut command = Command::new("unshare");
        command.args([
            "--net",
            "--mount",
            "--pid",
            "--fork",
            "--kill-child",
            "--mount-proc",
            "bash",
            "-ec",
            INIT,
        ]);
        let mut child = command
            .arg(self.disk.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let line = BufReader::new(child.stdout.take().context("no output")?).lines().next_line().await?;
        ensure!(line.as_deref() == Some("up"), "the machine does not start");
        let parent = child.id().context("the machine has ended")?;
        let init = fs::read_to_string(format!("/proc/{parent}/task/{parent}/children"))?.trim().to_owned();
        // The kernel takes a while to remove the link of an earlier start.
        let script = format!(
            "ip -n quorate-hub link delete vm 2>/dev/null || true
             ip -n quorate-hub link add vm type veth peer name eth0 netns {init}; ip -n quorate-hub link set vm master wan up"
        );
        let mut shell = Command::new("sh");
        shell.args(["-ec", &script]);
        run(shell, "").await?;
        self.running = Some((child, init));
        let address = format!(
            "ip link set lo up; ip link set eth0 address 02:00:00:00:00:99 up; ip address add {ADDRESS}/16 dev eth0"
        );
        self.run(&address).await.map(drop)
    }

    /// Cuts its power: no connection is closed.
    pub(crate) async fn switch_off(&mut self) -> Result<()> {
        self.run("ip link set eth0 down").await?;
        Ok(self.running.take().context("it is off")?.0.kill().await?)
    }

    /// Runs a line as root; its output.
    pub(crate) async fn run(&self, line: &str) -> Result<String> {
        let (_, init) = self.running.as_ref().context("the machine is off")?;
        let mut command = Command::new("nsenter");
        command.args(["--target", init, "--net", "--mount", "--pid", "bash", "-ec"]);
        command.arg(format!("cd '{}'\n{line}", self.home.display()));
        command.env_clear().env("PATH", "/usr/local/bin:/usr/bin:/bin:/usr/sbin:/sbin");
        let output = run(command, "").await.with_context(|| format!("vm$ {line}\n{}", self.log()))?;
        eprintln!("vm$ {line}\n{output}");
        Ok(output)
    }

    /// The end of the log of its agent.
    pub(crate) fn log(&self) -> String {
        let text = fs::read_to_string(self.disk.path().join("var/lib/agent.log")).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(20)..].join("\n")
    }
}
