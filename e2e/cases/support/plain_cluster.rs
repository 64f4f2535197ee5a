//! Plain etcds without quorate: the behavior that quorate has to handle, seen through its own adapter.

use std::fmt::Debug;
use std::future::Future;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use quorate_harness::case::Minor;
use quorate_harness::mesh::TRUST_DOMAIN;
use quorate_harness::net::{Net, within};
use quorate_harness::process::{Kind, Run, log_file};
use quorate_harness::programs::etcd;
use quorate_link::clock::Clock;
use quorate_link::etcd::{Error, EtcdClient, Refused, Unknown};
use quorate_link::pki::{Leaf, Pair, Root, SitePki};
use quorate_link::tls::EtcdTls;
use quorate_plain_etcd::{Flags, Tls};
use tokio::process::Command;

const WAIT_TIMEOUT: Duration = Duration::from_mins(2);
const MOST: u8 = 6;
/// etcd requires every link to be up for this long before it accepts a membership change.
const HEALTH_INTERVAL: Duration = Duration::from_secs(5);

/// Up to six etcds, by number from one.
pub(crate) struct PlainCluster {
    run: Run,
    folder: tempfile::TempDir,
    programs: PathBuf,
    pki: SitePki,
}

/// Runs a case on plain etcds in a separate network.
pub(crate) fn on_plain_etcds<T: Send, F>(
    minor: Minor,
    case: impl FnOnce(Arc<PlainCluster>) -> F + Send,
) -> Result<T>
where
    F: Future<Output = Result<T>>,
{
    let net = Net::new(&[])?;
    within(&net, |_| async move {
        let plain = Arc::new(PlainCluster::new(minor)?);
        let result = case(Arc::clone(&plain)).await;
        result.with_context(|| format!("plain etcd {minor}; its logs:\n{}", plain.logs()))
    })
}

impl PlainCluster {
    fn new(minor: Minor) -> Result<Self> {
        let folder = tempfile::Builder::new().prefix("quorate-raw-").tempdir()?;
        let run = Run::begin(folder.path(), true)?;
        let pki = SitePki::init(folder.path(), "raw", TRUST_DOMAIN)?;
        let mut addresses: Vec<IpAddr> = vec![Ipv4Addr::LOCALHOST.into()];
        addresses.extend((1..=MOST).map(|number| IpAddr::from(address(number))));
        let leaf = Leaf::EtcdServer { hosts: vec!["raw".to_owned()], addresses };
        pki.ensure(&leaf, &Pair::at(folder.path(), "member"))?;
        pki.ensure(&Leaf::User { name: "user".to_owned() }, &Pair::at(folder.path(), "user"))?;
        Ok(Self { run, folder, programs: etcd(minor)?, pki })
    }

    /// The peer URL of a member.
    pub(crate) fn url(number: u8) -> String {
        format!("https://{}:2380", address(number))
    }

    fn data(&self, number: u8) -> PathBuf {
        self.folder.path().join(format!("m{number}"))
    }

    fn root(&self) -> String {
        self.pki.root_path(Root::Client).display().to_string()
    }

    /// Starts a member: `state` is new or existing, `listed` are those of its initial cluster.
    pub(crate) fn start(&self, number: u8, state: &str, token: &str, listed: &[u8]) -> Result<()> {
        self.start_with(number, state, token, listed, &[])
    }

    /// The same with more flags.
    pub(crate) fn start_with(
        &self,
        number: u8,
        state: &str,
        token: &str,
        listed: &[u8],
        more: &[&str],
    ) -> Result<()> {
        let name = format!("m{number}");
        let cluster: Vec<String> =
            listed.iter().map(|other| format!("m{other}={}", Self::url(*other))).collect();
        let Pair { cert, key } = Pair::at(self.folder.path(), "member");
        let tls = Some(Tls { cert, key, root: self.pki.root_path(Root::Client) });
        let client = format!("https://{}:2379", address(number));
        let alone = Flags::alone(&name, &self.data(number), &client, &Self::url(number));
        let flags = Flags { cluster, state: state.to_owned(), token: token.to_owned(), tls, ..alone };
        let log = log_file(&self.folder.path().join(format!("{name}.log")))?;
        let mut command = self.run.command(&self.programs.join("etcd"), &name);
        command.args(flags.args()).arg("--log-level=warn").args(more);
        command.stdout(log.try_clone()?).stderr(log);
        // `kill` and `ended` reap the process.
        drop(command.spawn().context("cannot start etcd")?);
        Ok(())
    }

    /// A new cluster of the members 1 to `voters`, connected for long enough to accept membership changes.
    pub(crate) async fn cluster(&self, voters: u8) -> Result<()> {
        let all: Vec<u8> = (1..=voters).collect();
        for number in &all {
            self.start(*number, "new", "raw", &all)?;
        }
        self.healthy(&all).await?;
        tokio::time::sleep(HEALTH_INTERVAL + Duration::from_secs(1)).await;
        Ok(())
    }

    /// A client of a member.
    pub(crate) async fn client(&self, number: u8) -> Result<EtcdClient> {
        let tls = EtcdTls::load(self.pki.root_path(Root::Client), Pair::at(self.folder.path(), "user"))?;
        Ok(EtcdClient::connect(&format!("https://{}:2379", address(number)), &tls).await?)
    }

    /// Waits until these members agree on a leader; returns its number.
    pub(crate) async fn healthy(&self, numbers: &[u8]) -> Result<u8> {
        let clock = Clock::start();
        loop {
            let (mut leaders, mut own) = (Vec::new(), None);
            for number in numbers {
                let client = self.client(*number).await?.with_deadline(Duration::from_secs(1));
                let Ok(status) = client.status().await else { continue };
                leaders.push(status.leader);
                if status.leader == status.header.member_id {
                    own = Some(*number);
                }
            }
            let agreed =
                leaders.len() == numbers.len() && leaders.iter().all(|id| Some(id) == leaders.first());
            if let Some(leader) = own.filter(|_| agreed) {
                return Ok(leader);
            }
            ensure!(clock.elapsed() < WAIT_TIMEOUT, "{numbers:?} are not healthy: {leaders:?}");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// The id of a member.
    pub(crate) async fn id(&self, number: u8) -> Result<u64> {
        Ok(self.client(number).await?.status().await?.header.member_id)
    }

    /// Kills a member (SIGKILL) and waits for its end.
    pub(crate) async fn kill(&self, number: u8) -> Result<()> {
        let name = format!("m{number}");
        for pid in self.run.kill(&name, Kind::Etcd) {
            if let Some(pid) = rustix::process::Pid::from_raw(pid) {
                rustix::process::waitpid(Some(pid), rustix::process::WaitOptions::empty())?;
            }
        }
        self.run.gone(&name, &[Kind::Etcd], WAIT_TIMEOUT).await
    }

    /// Waits until a member has logged these words and exited by itself.
    pub(crate) async fn ended(&self, number: u8, words: &str) -> Result<()> {
        // First, because a process that was started a moment ago cannot be found yet.
        self.reports(number, words).await?;
        let name = format!("m{number}");
        let clock = Clock::start();
        loop {
            for process in self.run.of(&name, Kind::Etcd) {
                if let Some(pid) = rustix::process::Pid::from_raw(process.pid) {
                    rustix::process::waitpid(Some(pid), rustix::process::WaitOptions::NOHANG)?;
                }
            }
            if self.run.of(&name, Kind::Etcd).is_empty() {
                return Ok(());
            }
            ensure!(clock.elapsed() < WAIT_TIMEOUT, "m{number} does not exit");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Removes the data directory of a member that does not run.
    pub(crate) fn wipe(&self, number: u8) -> Result<()> {
        Ok(std::fs::remove_dir_all(self.data(number))?)
    }

    /// What a member wrote into its log.
    pub(crate) fn log(&self, number: u8) -> String {
        std::fs::read_to_string(self.folder.path().join(format!("m{number}.log"))).unwrap_or_default()
    }

    /// Waits until the log of a running member contains these words. etcd logs an unreachable peer every half minute.
    pub(crate) async fn reports(&self, number: u8, words: &str) -> Result<()> {
        let clock = Clock::start();
        while !self.log(number).contains(words) {
            ensure!(clock.elapsed() < WAIT_TIMEOUT, "m{number} never logs {words:?}:\n{}", self.log(number));
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        Ok(())
    }

    /// Runs etcdctl, for calls that quorate's own client deliberately lacks.
    pub(crate) async fn ctl(&self, number: u8, arguments: &[&str]) -> Result<String> {
        let Pair { cert, key } = Pair::at(self.folder.path(), "user");
        let mut ctl = Command::new(self.programs.join("etcdctl"));
        ctl.arg(format!("--endpoints=https://{}:2379", address(number)));
        ctl.arg(format!("--cacert={}", self.root()));
        ctl.arg(format!("--cert={}", cert.display())).arg(format!("--key={}", key.display()));
        let output = ctl.args(arguments).stdin(Stdio::null()).output().await?;
        let text = String::from_utf8_lossy(&output.stderr).into_owned();
        ensure!(output.status.success(), "etcdctl {arguments:?}: {text}");
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Adds a member as a voter, which quorate never does.
    pub(crate) async fn add_voter(&self, at: u8, number: u8) -> Result<()> {
        let url = format!("--peer-urls={}", Self::url(number));
        self.ctl(at, &["member", "add", &format!("m{number}"), &url]).await.map(drop)
    }

    fn logs(&self) -> String {
        let tail = |number: u8| {
            let log = self.log(number);
            let lines: Vec<&str> = log.lines().collect();
            lines
                .iter()
                .skip(lines.len().saturating_sub(4))
                .fold(String::new(), |text, line| text + &format!("m{number}: {line}\n"))
        };
        (1..=MOST).map(tail).collect()
    }
}

fn address(number: u8) -> Ipv4Addr {
    Ipv4Addr::new(127, 0, 1, number)
}

/// Checks that etcd refused by this rule, and that quorate takes it for a definite refusal.
pub(crate) fn refused<T: Debug>(result: std::result::Result<T, Error>, expected: Refused) -> Result<()> {
    match result {
        Err(error) if error.refused() == Some(expected) => {
            ensure!(error.is_definite(), "{error} is not taken for definite");
            Ok(())
        }
        other => bail!("expected a refusal by {expected:?}, got {other:?}"),
    }
}

/// Checks that quorate reports the outcome as unknown.
pub(crate) fn unknown<T: Debug>(result: std::result::Result<T, Error>, causes: &[Unknown]) -> Result<()> {
    match result {
        Err(Error::Unknown { cause, .. }) if causes.contains(&cause) => Ok(()),
        other => bail!("expected an unknown outcome by one of {causes:?}, got {other:?}"),
    }
}
