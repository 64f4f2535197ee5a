//! Plain etcds as users start them, and the programs that they use. Each case has a folder and ports of its own.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Mutex;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use quorate_harness::case::Minor;
use quorate_harness::programs::{binary, etcd};
use quorate_link::clock::Clock;
use quorate_plain_etcd::{Flags, free_port};
use serde_json::Value;

/// Time limit for everything that an etcd does.
const WAIT_TIMEOUT: Duration = Duration::from_secs(40);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A case for every minor, named after its function. That returns the number of acknowledged writes that were lost.
macro_rules! case {
    ($name:ident) => {
        quorate_harness::case::Case::new(stringify!($name), |minor| {
            let lost = $name(&$crate::support::lab::Lab::new(minor)?)?;
            Ok(quorate_harness::case::Outcome { lost, ..Default::default() })
        })
    };
}
pub(crate) use case;

/// A folder with the etcds of one case, which end with it.
pub(crate) struct Lab {
    folder: tempfile::TempDir,
    programs: PathBuf,
    quorate: PathBuf,
    running: Mutex<Vec<(String, Child)>>,
}

/// The addresses of a member, whether it runs or not.
#[derive(Debug, Clone)]
pub(crate) struct Host {
    pub(crate) name: String,
    scheme: &'static str,
    /// The address for clients, without a scheme.
    pub(crate) address: String,
    pub(crate) peer: String,
}

impl Host {
    /// With ports that are free.
    pub(crate) fn new(name: &str) -> Self {
        let [client, peer] = [free_port(), free_port()];
        Self {
            name: name.to_owned(),
            scheme: "http",
            address: format!("127.0.0.1:{client}"),
            peer: format!("http://127.0.0.1:{peer}"),
        }
    }

    /// A host whose clients use TLS.
    pub(crate) fn with_tls(name: &str) -> Self {
        Self { scheme: "https", ..Self::new(name) }
    }

    /// Its client URL.
    pub(crate) fn client(&self) -> String {
        format!("{}://{}", self.scheme, self.address)
    }

    /// `NAME=URL`, as in `--initial-cluster`.
    pub(crate) fn listed(&self) -> String {
        format!("{}={}", self.name, self.peer)
    }
}

/// The exit code and the output of a program.
#[derive(Debug)]
pub(crate) struct Printed {
    pub(crate) code: i32,
    pub(crate) out: String,
    pub(crate) err: String,
}

impl Printed {
    /// The program must have succeeded.
    pub(crate) fn done(self) -> Result<Self> {
        ensure!(self.code == 0, "it ended with {}: {}{}", self.code, self.out, self.err);
        Ok(self)
    }

    /// The program must have failed with this code, and its error output must contain all of these words.
    pub(crate) fn refused(&self, code: i32, words: &[&str]) -> Result<()> {
        ensure!(
            self.code == code,
            "{code} was expected, it ended with {}: {}{}",
            self.code,
            self.out,
            self.err
        );
        for word in words {
            ensure!(self.err.contains(word), "its error output lacks {word:?}: {}", self.err);
        }
        Ok(())
    }

    pub(crate) fn json(&self) -> Result<Value> {
        serde_json::from_str(&self.out).with_context(|| format!("no JSON: {}", self.out))
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        for (_, child) in self.running.get_mut().unwrap_or_else(std::sync::PoisonError::into_inner) {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

impl Lab {
    pub(crate) fn new(minor: Minor) -> Result<Self> {
        let (quorate, programs) = (binary()?, etcd(minor)?);
        Ok(Self { folder: tempfile::tempdir()?, programs, quorate, running: Mutex::default() })
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// The `quorate` binary under test.
    pub(crate) fn program(&self) -> &Path {
        &self.quorate
    }

    /// The folder with etcd's programs.
    pub(crate) fn programs(&self) -> &Path {
        &self.programs
    }

    /// Like [`Self::path`], as text.
    pub(crate) fn file(&self, name: &str) -> String {
        self.path(name).display().to_string()
    }

    /// Starts a member with the data directory of its name. If a flag is given twice, the last one applies.
    pub(crate) fn start(&self, host: &Host, flags: &[&str]) -> Result<()> {
        let log = File::create(self.path(&format!("{}.log", host.name)))?;
        let child = Command::new(self.programs.join("etcd"))
            .args(Flags::alone(&host.name, &self.path(&host.name), &host.client(), &host.peer).args())
            .args(flags)
            .env_clear()
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()?;
        self.running
            .lock()
            .unwrap_or_else(std::sync::PoisonError::into_inner)
            .push((host.name.clone(), child));
        Ok(())
    }

    /// Kills a member, as a loss of power does.
    pub(crate) fn kill(&self, host: &Host) -> Result<()> {
        let mut running = self.running.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        let place = running.iter().position(|(name, _)| *name == host.name).context("it does not run")?;
        let (_, mut child) = running.remove(place);
        child.kill()?;
        child.wait()?;
        Ok(())
    }

    /// Starts a cluster of one member.
    pub(crate) fn one(&self, name: &str) -> Result<Host> {
        let host = Host::new(name);
        self.start(&host, &[])?;
        self.serves(&host)?;
        Ok(host)
    }

    /// Starts a cluster of three members.
    pub(crate) fn three(&self) -> Result<[Host; 3]> {
        let hosts = ["a", "b", "c"].map(Host::new);
        let all = cluster(&hosts);
        for host in &hosts {
            self.start(host, &["--initial-cluster", &all])?;
        }
        hosts.iter().try_for_each(|host| self.serves(host))?;
        Ok(hosts)
    }

    /// Waits until a member accepts writes.
    pub(crate) fn serves(&self, host: &Host) -> Result<()> {
        self.until(host, || {
            self.probe(host, &["put", "serves", "yes"]).is_ok_and(|printed| printed.code == 0)
        })
    }

    /// Waits for a condition. After the time limit the error contains the end of the member's log.
    pub(crate) fn until(&self, host: &Host, is: impl Fn() -> bool) -> Result<()> {
        let begin = Clock::start();
        while !is() {
            if begin.elapsed() > WAIT_TIMEOUT {
                let log = fs::read_to_string(self.path(&format!("{}.log", host.name))).unwrap_or_default();
                let last: Vec<&str> = log.lines().rev().take(5).collect();
                bail!("member {} did not reach this state: {}", host.name, last.join("\n"));
            }
            #[expect(clippy::disallowed_methods, reason = "a case has no runtime")]
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    /// Runs etcdctl at a member that serves.
    pub(crate) fn ctl(&self, host: &Host, args: &[&str]) -> Result<Printed> {
        self.run("etcdctl", &[&["--endpoints", &host.client(), "--command-timeout=60s"], args].concat())
    }

    /// The same at a member that may not answer.
    pub(crate) fn probe(&self, host: &Host, args: &[&str]) -> Result<Printed> {
        self.run("etcdctl", &[&["--endpoints", &host.client(), "--command-timeout=3s"], args].concat())
    }

    /// Runs a program of etcd.
    pub(crate) fn run(&self, program: &str, args: &[&str]) -> Result<Printed> {
        printed(clean(&self.programs.join(program)).args(args))
    }

    /// Runs `quorate` with these arguments.
    pub(crate) fn quorate(&self, args: &[&str]) -> Result<Printed> {
        self.quorate_with(&[], args)
    }

    /// The same with environment variables.
    pub(crate) fn quorate_with(&self, variables: &[(&str, &str)], args: &[&str]) -> Result<Printed> {
        printed(clean(&self.quorate).args(args).envs(variables.iter().copied()))
    }

    /// The same without root's right to read the files of other users.
    pub(crate) fn quorate_unprivileged(&self, args: &[&str]) -> Result<Printed> {
        let mut setpriv = clean(Path::new("setpriv"));
        printed(setpriv.args(["--bounding-set=-all", "--inh-caps=-all"]).arg(&self.quorate).args(args))
    }

    /// The same with a file system at `folder` that only this program sees. Fails if the program leaves files there.
    pub(crate) fn quorate_beside(&self, options: &str, folder: &str, args: &[&str]) -> Result<Printed> {
        const RUN: &str = r#"mount -t tmpfs -o "$1" none "$2"; folder=$2; program=$3; shift 3
            "$program" "$@"; code=$?; left=$(ls -A "$folder"); [ -z "$left" ] || echo "left: $left" >&2; exit $code"#;
        std::fs::create_dir_all(self.path(folder))?;
        let mut unshare = clean(Path::new("unshare"));
        unshare.args(["--mount", "bash", "-c", RUN, "bash", options, &self.file(folder)]);
        let printed = printed(unshare.arg(&self.quorate).args(args))?;
        ensure!(!printed.err.contains("left: "), "something was left: {}", printed.err);
        Ok(printed)
    }

    /// Runs a shell command in the folder of the case.
    pub(crate) fn shell(&self, line: &str) -> Result<()> {
        let mut bash = clean(Path::new("bash"));
        let done = printed(bash.args(["-euo", "pipefail", "-c", line]).current_dir(self.folder.path()))?;
        done.done().map(drop).with_context(|| line.to_owned())
    }

    /// Writes `count` keys with this prefix.
    pub(crate) fn fill(&self, host: &Host, word: &str, count: usize) -> Result<()> {
        for number in 0..count {
            self.ctl(host, &["put", &format!("{word}{number}"), &format!("value-{word}{number}")])?.done()?;
        }
        Ok(())
    }

    /// Saves a snapshot with etcdctl.
    pub(crate) fn saved(&self, host: &Host, name: &str) -> Result<String> {
        let file = self.file(name);
        self.ctl(host, &["snapshot", "save", &file])?.done()?;
        Ok(file)
    }

    /// Restores into the data directory of a member.
    pub(crate) fn restore(&self, source: &str, host: &Host, more: &[&str]) -> Result<Value> {
        let folder = self.file(&host.name);
        let mut args = vec!["snapshot", "restore", source, "--data-dir", &folder, "-o", "json"];
        args.extend(more);
        self.quorate(&args)?.done()?.json()
    }

    /// The number of keys with this prefix, according to this member.
    pub(crate) fn count(&self, host: &Host, word: &str) -> Result<u64> {
        let args = ["get", "--prefix", word, "--count-only", "-w", "fields", "--consistency=s"];
        let text = self.probe(host, &args)?.done()?.out;
        let count = text.lines().find_map(|line| line.strip_prefix("\"Count\" : "));
        Ok(count.context("no count")?.trim().parse()?)
    }

    /// The revision and the HashKV of a member.
    pub(crate) fn hash(&self, host: &Host) -> Result<(u64, u64)> {
        let answer = self.ctl(host, &["endpoint", "hashkv", "-w", "json"])?.done()?.json()?;
        let hash = &answer[0]["HashKV"];
        Ok((hash["header"]["revision"].as_u64().unwrap_or(0), hash["hash"].as_u64().context("no hash")?))
    }
}

/// All hosts, as in `--initial-cluster`.
pub(crate) fn cluster(hosts: &[Host]) -> String {
    hosts.iter().map(Host::listed).collect::<Vec<_>>().join(",")
}

/// A program without the variables of etcd in the environment of the test.
fn clean(program: &Path) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("ETCD")) {
        command.env_remove(name);
    }
    command
}

fn printed(command: &mut Command) -> Result<Printed> {
    let output = command.stdin(Stdio::null()).output().with_context(|| format!("{command:?}"))?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    Ok(Printed {
        code: output.status.code().unwrap_or(-1),
        out: text(&output.stdout),
        err: text(&output.stderr),
    })
}
