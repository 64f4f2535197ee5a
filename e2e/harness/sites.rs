//! The sites of a case: their folders, settings and agents, and everything that a case does to them or waits for.

mod checks;
mod crash_points;
mod events;
mod faults;
mod members;
mod scope;
mod settings;
mod settled;
mod waits;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use quorate_link::clock::Clock;
use quorate_link::shutdown::Shutdown;

use crate::case::Minor;
use crate::mesh::{Mesh, NAMESPACE, Plan, Site, SiteAddress, manifest};
use crate::net::{self, Net};
use crate::observer::Observer;
use crate::programs::{binary, etcd};
use crate::watch::{Statuses, Watch};
pub use events::LoggedEvent;
pub use members::slot_of;
pub use scope::{beside_external, in_zones, on_loopback, on_sites, without_sites};
pub use waits::{are_settled, executes};

/// The federation of the cases.
pub const FEDERATION: &str = "main";
/// Three sites, the least that survive the loss of one.
pub const THREE: [&str; 3] = ["east", "north", "west"];
/// The same, and a spare one.
pub const FOUR: [&str; 4] = ["east", "north", "west", "south"];
/// Time limit for the start of an agent, and for the next write.
pub const UP: Duration = Duration::from_secs(30);
/// Time limit for one condition, on a machine with other load.
pub const WAIT_TIMEOUT: Duration = Duration::from_mins(3);
/// How long a case checks that nothing happens: a planner that is not blocked acts within a second or two, and the last
/// change delays it by five at most.
pub const QUIET: Duration = Duration::from_secs(12);
/// Time between writes: longer than in the demo, as cases share the machine, but gaps of 300 ms are still seen.
pub const PACE: Duration = Duration::from_millis(30);
/// The second octet of addresses on loopback, so that a demo can run at the same time.
const NETWORK: u8 = 77;
/// The same in every case, so that the state of one can be copied into another.
const MESH_ID: &str = "6f0c8d1e-0000-4000-8000-00000000e2e0";

/// The file in which a site's agent stores its record of a federation.
pub fn record_file(site: &Site, federation: &str) -> PathBuf {
    site.state().join("federations").join(format!("{NAMESPACE}.{federation}")).join("record.json")
}

/// The folder with the backups that a site holds.
pub fn backup_folder(site: &Site) -> PathBuf {
    site.state().join("backups").join(format!("{NAMESPACE}.{FEDERATION}"))
}

/// Sites with their agents. All their processes and files end with this value.
pub struct Sites {
    /// The sites and their processes.
    pub mesh: Arc<Mesh>,
    /// The statuses of all agents.
    pub watch: Watch,
    /// What the etcds themselves show.
    pub observer: Observer,
    /// The clock for all times.
    pub clock: Clock,
    /// The names of the sites.
    pub names: Vec<String>,
    /// The minor version of etcd.
    pub minor: Minor,
    net: Option<Arc<Net>>,
    expected: checks::Expected,
    /// The logs of the agents, by site.
    logs: Mutex<BTreeMap<String, events::ReadLog>>,
    /// What has to last until the checks at the end are over. It ends before the folder does.
    kept: Mutex<Vec<Arc<dyn Send + Sync>>>,
    shutdown: Shutdown,
    folder: tempfile::TempDir,
}

impl Sites {
    /// Creates sites with these names on loopback. Starts nothing.
    pub fn loopback(minor: Minor, names: &[&str]) -> Result<Self> {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        Self::at(SiteAddress::on_loopback(&names, NETWORK), None, minor)
    }

    /// Creates these sites of a network, each with these zones. Starts nothing.
    pub fn in_network(net: &Arc<Net>, minor: Minor, names: &[&str], zones: &[&str]) -> Result<Self> {
        let place = |name: &&str| -> Result<SiteAddress> {
            let name = (*name).to_owned();
            let zones = zones.iter().map(|zone| (*zone).to_owned()).collect();
            Ok(SiteAddress { address: net.address(&name)?, network: Some(net.path(&name)?), zones, name })
        };
        let places = names.iter().map(place).collect::<Result<_>>()?;
        Self::at(places, Some(Arc::clone(net)), minor)
    }

    fn at(places: Vec<SiteAddress>, net: Option<Arc<Net>>, minor: Minor) -> Result<Self> {
        let folder = tempfile::Builder::new().prefix("quorate-e2e-").tempdir()?;
        let names: Vec<String> = places.iter().map(|place| place.name.clone()).collect();
        let range = if net.is_some() { net::RANGE } else { "127.0.0.0/8" };
        let mesh = Arc::new(Mesh::lay_out(Plan {
            id: MESH_ID.to_owned(),
            sites: places,
            binary: binary()?,
            etcd: etcd(minor)?,
            folder: folder.path().to_owned(),
            keep: true,
            peer_cidrs: vec![range.to_owned(), "127.0.0.0/8".to_owned()],
        })?);
        let shutdown = Shutdown::new();
        mesh.run.collect_dead(&shutdown);
        let watch = Watch::start(&mesh, FEDERATION);
        let observer = Observer::new(Arc::clone(&mesh), watch.clone(), shutdown.clone());
        let (clock, expected) = (Clock::start(), checks::Expected::default());
        Ok(Self {
            mesh,
            watch,
            observer,
            clock,
            names,
            minor,
            net,
            expected,
            logs: Mutex::default(),
            kept: Mutex::default(),
            shutdown,
            folder,
        })
    }

    /// The network; an error for sites on loopback.
    pub fn net(&self) -> Result<&Arc<Net>> {
        self.net.as_ref().context("these sites have no network of their own")
    }

    /// A folder for any files of a case.
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Lets a value live as long as the sites, such as a mount that the checks after the case still need.
    pub fn keep<T: Send + Sync + 'static>(&self, value: T) -> Arc<T> {
        let value = Arc::new(value);
        self.kept.lock().unwrap_or_else(PoisonError::into_inner).push(Arc::<T>::clone(&value));
        value
    }

    /// The time since the sites were created.
    pub fn now(&self) -> Duration {
        self.clock.elapsed()
    }

    /// A site by name.
    pub fn site(&self, name: &str) -> Result<&Site> {
        self.mesh.site(name)
    }

    /// The first site that is not in this list.
    pub fn other_than(&self, sites: &[&str]) -> Result<String> {
        let other = self.names.iter().find(|site| !sites.contains(&site.as_str()));
        other.cloned().context("no other site")
    }

    /// A `FederatedEtcd` for this minor version with these clusters, each as in `east` or `east, members: 2`. `more`
    /// contains further lines of the spec.
    pub fn spec(&self, clusters: &[&str], more: &[&str]) -> String {
        let clusters: Vec<String> = clusters.iter().map(|cluster| format!("{{name: {cluster}}}")).collect();
        let mut text = manifest(FEDERATION, &[]);
        text = text.replace("clusters: []", &format!("clusters: [{}]", clusters.join(", ")));
        // Writing to a string cannot fail.
        let _ = writeln!(text, "  version: \"{}\"", self.minor);
        for line in more {
            let _ = writeln!(text, "  {line}");
        }
        text
    }

    /// A `FederatedEtcd` with one voter at each of these sites.
    pub fn one_voter_each(&self, sites: &[&str]) -> String {
        match sites.len() {
            1 => self.spec(sites, &["members: 1", "allowSingleVoter: true"]),
            3 => self.spec(sites, &[]),
            voters => self.spec(sites, &[&format!("members: {voters}")]),
        }
    }

    /// The sites that a spec names.
    pub fn in_spec(&self, spec: &str) -> Vec<String> {
        let named = |site: &&String| {
            spec.contains(&format!("{{name: {site}}}")) || spec.contains(&format!("{{name: {site},"))
        };
        self.names.iter().filter(named).cloned().collect()
    }

    /// Applies a manifest at all sites.
    pub fn apply(&self, manifest: &str) -> Result<()> {
        self.mesh.sites.iter().try_for_each(|site| site.apply(FEDERATION, manifest))
    }

    /// Applies a spec with one voter at each of these sites, everywhere.
    pub fn apply_voters(&self, sites: &[&str]) -> Result<()> {
        self.apply(&self.one_voter_each(sites))
    }

    /// Starts the agent of a site and waits until it is up.
    pub async fn start(&self, site: &str) -> Result<()> {
        self.start_with(site, |_| {}).await
    }

    /// The same with a changed command, such as one with more variables.
    pub async fn start_with(
        &self,
        site: &str,
        change: impl FnOnce(&mut std::process::Command),
    ) -> Result<()> {
        self.mesh.start_with(self.site(site)?, change)?;
        self.mesh.up(self.site(site)?, UP).await
    }

    /// Starts all agents and waits until they are up.
    pub async fn start_all(&self) -> Result<()> {
        for site in &self.mesh.sites {
            self.mesh.start(site)?;
        }
        for site in &self.mesh.sites {
            self.mesh.up(site, UP).await?;
        }
        Ok(())
    }

    /// Applies a spec, starts all agents, and waits until exactly these voters are [settled](Self::settled).
    pub async fn bootstrap(&self, spec: &str, voters: &[&str]) -> Result<Statuses> {
        self.apply(spec)?;
        self.start_all().await?;
        self.settled_at(&self.in_spec(spec), voters).await
    }

    /// Adds the last lines of all logs after an error: the middle of long output is cut out first.
    pub fn explain(&self, error: &anyhow::Error) -> anyhow::Error {
        let logs = self.mesh.sites.iter().map(|site| format!("-- {}\n{}", site.name, site.log_tail(10)));
        anyhow!("{error:#}\nlogs:\n{}", logs.collect::<Vec<_>>().join("\n"))
    }
}

impl Drop for Sites {
    fn drop(&mut self) {
        self.shutdown.start();
    }
}
