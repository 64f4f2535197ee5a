//! A separate network for one test: a network namespace for each site, all on one bridge, and faults between them.
//!
//! The namespaces are held by child processes of the test and vanish with it. Every test uses the same addresses, so
//! tests can run at the same time. It needs root.

use std::future::Future;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context as _, Result, bail};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

/// The address of the test itself.
const HUB: &str = "10.77.0.254/16";
/// The range of all sites.
pub const RANGE: &str = "10.77.0.0/16";
/// The ports of etcd peers by ordinal, and of the second to fourth federation on a machine.
const PEER_PORTS: &str = "2380,2390,2400,2410,2420,2430,2440,2450,2480,2490,2500,2580";

/// The traffic to cut.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Traffic {
    /// All traffic.
    All,
    /// Only traffic between agents.
    Mesh,
    /// Only traffic between etcd members, and probes of their peer ports.
    Peer,
    /// Only traffic to this TCP port, and the answers.
    Port(u16),
    /// Only large packets, as on a path with a wrong MTU.
    Large,
    /// Only the first packet of new connections, as when a table of connections is full.
    New,
}

impl Traffic {
    /// The arguments for iptables, each with a space before it.
    fn filter(self) -> String {
        // In both directions: requests and answers.
        let of = |ports: &str| format!(" -p tcp -m multiport --ports {ports}");
        match self {
            Self::All => String::new(),
            Self::Mesh => of("8443"),
            Self::Peer => of(PEER_PORTS),
            Self::Port(port) => of(&port.to_string()),
            Self::Large => " -m length --length 1200:65535".to_owned(),
            Self::New => " -p tcp --syn".to_owned(),
        }
    }
}

/// A network namespace, held by a child process that ends with this one.
#[derive(Debug)]
struct Namespace {
    holder: Child,
}

impl Namespace {
    fn new() -> Result<Self> {
        let mut holder = Command::new("unshare")
            .args(["--net", "sh", "-c", "echo here; exec cat >/dev/null"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .context("cannot start `unshare` (util-linux)")?;
        let mut word = [0; 5];
        let text = holder.stdout.take().context("no output")?;
        if std::io::Read::read_exact(&mut { text }, &mut word).is_err() {
            let _ = holder.wait();
            bail!("cannot make a network namespace: these tests need root");
        }
        Ok(Self { holder })
    }

    fn path(&self) -> PathBuf {
        PathBuf::from(format!("/proc/{}/ns/net", self.holder.id()))
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        drop(self.holder.stdin.take());
        let _ = self.holder.wait();
    }
}

/// The network of a test.
#[derive(Debug)]
pub struct Net {
    hub: Namespace,
    sites: Vec<(String, Ipv4Addr, Namespace)>,
    /// Whether new connections have the second range of source ports.
    forgotten: AtomicBool,
}

impl Net {
    /// Creates a bridge, and a namespace for each of these sites. Site n has the address 10.77.n.1.
    pub fn new(sites: &[&str]) -> Result<Arc<Self>> {
        let hub = Namespace::new()?;
        run(&hub.path(), "ip link set lo up")?;
        run(&hub.path(), "ip link add hub0 type bridge")?;
        run(&hub.path(), &format!("ip addr add {HUB} dev hub0"))?;
        run(&hub.path(), "ip link set hub0 up")?;
        let mut net = Self { hub, sites: Vec::new(), forgotten: AtomicBool::new(false) };
        for (number, name) in (1..).zip(sites) {
            let (site, address) = (Namespace::new()?, Ipv4Addr::new(10, 77, number, 1));
            let pid = site.holder.id();
            let hub = net.hub.path();
            run(&hub, &format!("ip link add site{number} type veth peer name eth0 netns {pid}"))?;
            run(&hub, &format!("ip link set site{number} master hub0 up"))?;
            run(&site.path(), "ip link set lo up")?;
            run(&site.path(), &format!("ip addr add {address}/16 dev eth0"))?;
            run(&site.path(), "ip link set eth0 up")?;
            net.sites.push(((*name).to_owned(), address, site));
        }
        Ok(Arc::new(net))
    }

    fn site(&self, name: &str) -> Result<&(String, Ipv4Addr, Namespace)> {
        self.sites.iter().find(|(site, ..)| site == name).with_context(|| format!("no site {name}"))
    }

    /// The names of the sites.
    pub fn names(&self) -> impl Iterator<Item = String> {
        self.sites.iter().map(|(name, ..)| name.clone())
    }

    /// The address of a site.
    pub fn address(&self, site: &str) -> Result<Ipv4Addr> {
        Ok(self.site(site)?.1)
    }

    /// The namespace of a site, as a file.
    pub fn path(&self, site: &str) -> Result<PathBuf> {
        Ok(self.site(site)?.2.path())
    }

    /// Drops this traffic from `from` to `to`.
    pub fn cut_one_way(&self, from: &str, to: &str, traffic: Traffic) -> Result<()> {
        let rule = format!("iptables -w -A INPUT -s {}{} -j DROP", self.address(from)?, traffic.filter());
        run(&self.path(to)?, &rule)
    }

    /// The same in both directions.
    pub fn cut(&self, one: &str, other: &str, traffic: Traffic) -> Result<()> {
        self.cut_one_way(one, other, traffic)?;
        self.cut_one_way(other, one, traffic)
    }

    /// Cuts a site off from all others, in both directions.
    pub fn isolate(&self, site: &str, traffic: Traffic) -> Result<()> {
        let others = self.sites.iter().map(|(name, ..)| name).filter(|name| *name != site);
        others.into_iter().try_for_each(|other| self.cut(site, other, traffic))
    }

    /// Drops everything that the other sites send to `site`, which can still send.
    pub fn deafen(&self, site: &str) -> Result<()> {
        let others = self.sites.iter().map(|(name, ..)| name).filter(|name| *name != site);
        others.into_iter().try_for_each(|other| self.cut_one_way(other, site, Traffic::All))
    }

    /// Drops the packets of all connections that exist between the sites, like a firewall that has lost its table. New
    /// ones get other source ports, and work.
    pub fn forget(&self) -> Result<()> {
        let [mut old, mut new] = ["32768:60999", "61000:65000"];
        if self.forgotten.fetch_xor(true, Ordering::Relaxed) {
            (old, new) = (new, old);
        }
        for (_, _, site) in &self.sites {
            let path = site.path();
            run(&path, &format!("sysctl -q net.ipv4.ip_local_port_range={}", new.replace(':', "\t")))?;
            for (_, other, _) in self.sites.iter().filter(|(_, _, other)| other.path() != path) {
                run(
                    &path,
                    &format!("iptables -w -A INPUT -s {other} -p tcp -m multiport --ports {old} -j DROP"),
                )?;
            }
        }
        Ok(())
    }

    /// Removes all cuts.
    pub fn heal(&self) -> Result<()> {
        self.sites.iter().try_for_each(|(_, _, site)| run(&site.path(), "iptables -w -F INPUT"))
    }

    /// Gives the test an address outside the range, and each site a route to it.
    pub fn outside(&self, address: &str) -> Result<()> {
        run(&self.hub.path(), &format!("ip addr add {address} dev hub0"))?;
        let (host, bits) = address.split_once('/').context("no prefix")?;
        let network: Ipv4Addr = host.parse()?;
        let mask = u32::MAX << (32 - bits.parse::<u32>()?);
        let network = Ipv4Addr::from(network.to_bits() & mask);
        self.sites.iter().try_for_each(|(_, _, site)| {
            run(&site.path(), &format!("ip route add {network}/{bits} dev eth0"))
        })
    }

    /// Number of packets that were dropped at a site since the last [`Self::heal`].
    pub fn dropped(&self, site: &str) -> Result<u64> {
        let output = Command::new("nsenter")
            .arg(format!("--net={}", self.path(site)?.display()))
            .args(["iptables", "-w", "-nvx", "-L", "INPUT"])
            .output()?;
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        let drops = text.lines().filter(|line| line.contains("DROP"));
        Ok(drops.filter_map(|line| line.split_whitespace().next()?.parse::<u64>().ok()).sum())
    }
}

/// Runs a command in a namespace. Its error output becomes the error.
fn run(namespace: &Path, line: &str) -> Result<()> {
    let output = Command::new("nsenter")
        .arg(format!("--net={}", namespace.display()))
        .args(line.split(' '))
        .output()
        .context("cannot start `nsenter` (util-linux)")?;
    if !output.status.success() {
        bail!("{line}: {}", String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(())
}

/// Moves the calling thread into a namespace. Threads and processes that it starts later are in it, too.
pub fn enter(namespace: &Path) -> Result<()> {
    let file =
        std::fs::File::open(namespace).with_context(|| format!("cannot open {}", namespace.display()))?;
    move_into_link_name_space(std::os::fd::AsFd::as_fd(&file), Some(LinkNameSpaceType::Network))
        .with_context(|| format!("cannot enter {}", namespace.display()))
}

/// Runs a test on the bridge of its own network. It can connect to the sites of `net` and to nothing else.
pub fn within<T: Send, F: Future<Output = Result<T>>>(
    net: &Arc<Net>,
    test: impl FnOnce(Arc<Net>) -> F + Send,
) -> Result<T> {
    std::thread::scope(|scope| {
        let thread = scope.spawn(|| {
            enter(&net.hub.path())?;
            let runtime =
                tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
            let result = runtime.block_on(test(Arc::clone(net)));
            runtime.shutdown_timeout(std::time::Duration::from_secs(5));
            result
        });
        match thread.join() {
            Ok(result) => result,
            Err(panic) => std::panic::resume_unwind(panic),
        }
    })
}
