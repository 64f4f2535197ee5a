//! The measured agent: the real program, started like in its StatefulSet.

use std::fs::{self, File};
use std::path::Path;
use std::process::Stdio;

use anyhow::{Context as _, Result, bail};
use tokio::process::{Child, Command};

use crate::Options;
use crate::cluster::SYSTEM;
use crate::fleet::SITES;
use crate::site::{self, MESH, TRUST_DOMAIN};

/// The kernel's unit for processor time: `USER_HZ`, which is 100 on every known platform.
const TICKS: f64 = 100.0;

/// The process of the agent, which ends when this is dropped.
pub(crate) struct Agent {
    child: Child,
    pid: u32,
}

/// The configuration that the chart renders for three clusters with one flat network, or for a seed.
fn config(seed: bool) -> String {
    let peer = |site: usize| format!("{{site: {}, endpoint: \"{}\"}}", SITES[site], site::agent(site));
    let (peers, more) = if seed {
        (String::new(), "  gardener: {namespaceLabel: \"\"}\n  verticalAutoscaling: true\n")
    } else {
        (format!("{}, {}", peer(1), peer(2)), "")
    };
    format!(
        "site: {}\ntrustDomain: {TRUST_DOMAIN}\nmesh: {MESH}\nlogLevel: info\npeers: [{peers}]\npeerCIDRs: [10.0.0.0/8]\n\
         kubernetes:\n  namespace: {SYSTEM}\n  service: quorate\n  image: quorate:bench\n  \
         etcdImages: {{\"3.6\": \"etcd:3.6\"}}\n  exposure: {{mode: PodNetwork}}\n  nodes: true\n  \
         resources: {{requests: {{cpu: 100m, memory: 256Mi}}}}\n{more}",
        SITES[0],
    )
}

impl Agent {
    /// Starts the agent, which logs to `agent.log` in the folder.
    pub(crate) fn start(options: &Options) -> Result<Self> {
        let Options { folder, quorate, kubeconfig, .. } = options;
        let file = folder.join("quorate.yaml");
        fs::write(&file, config(options.shoots.is_some()))?;
        let log = File::create(folder.join("agent.log"))?;
        let address = site::agent(0).ip().to_string();
        let child = Command::new(quorate)
            .args(["agent", "--config"])
            .arg(&file)
            .env("KUBECONFIG", kubeconfig)
            .env("POD_NAME", "quorate-0")
            .env("POD_NAMESPACE", SYSTEM)
            .env("POD_IP", &address)
            .env("QUORATE_ADDRESS", &address)
            .env("QUORATE_STATE_DIR", site::state(folder, 0))
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .kill_on_drop(true)
            .spawn()
            .with_context(|| quorate.display().to_string())?;
        let pid = child.id().context("the agent has ended already")?;
        Ok(Self { child, pid })
    }

    /// Fails if it has ended.
    pub(crate) fn check(&mut self) -> Result<()> {
        match self.child.try_wait()? {
            Some(status) => bail!("the agent has ended: {status}"),
            None => Ok(()),
        }
    }

    /// The processor time that it has used, in seconds.
    pub(crate) fn cpu_seconds(&self) -> Result<f64> {
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.pid))?;
        // The name of the program before it may contain spaces.
        let (_, fields) = stat.rsplit_once(')').context("an unknown form of /proc/PID/stat")?;
        let ticks = |place: usize| fields.split_whitespace().nth(place).and_then(|text| text.parse().ok());
        let (user, system): (Option<f64>, Option<f64>) = (ticks(11), ticks(12));
        Ok(user.zip(system).map(|(user, system)| user + system).context("no times of processors")? / TICKS)
    }

    /// Its resident memory in MiB.
    pub(crate) fn rss_mib(&self) -> Result<f64> {
        let status = fs::read_to_string(format!("/proc/{}/status", self.pid))?;
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).context("no VmRSS")?;
        let kib: f64 = line.trim().trim_end_matches(" kB").parse()?;
        Ok(kib / 1024.0)
    }

    /// Number of warnings and errors in its log.
    pub(crate) fn complaints(folder: &Path) -> Result<usize> {
        let log = fs::read_to_string(folder.join("agent.log"))?;
        Ok(log.lines().filter(|line| line.contains("\"WARN\"") || line.contains("\"ERROR\"")).count())
    }
}
