//! Sites for a test, like those of the demo, with other addresses. Watches their statuses, and removes all at the end.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail};
use quorate_demo::mesh::{Mesh, NAMESPACE, Place, Plan, Site, manifest};
use quorate_demo::process::Kind;
use quorate_demo::verify::{Proof, verify};
use quorate_demo::watch::{Statuses, Watch, member_ids, settled};
use quorate_demo::writer::Writer;
use quorate_link::backup::journal::Journal;
use quorate_link::clock::Clock;
use quorate_link::drain::Drain;
use quorate_link::etcd::EtcdClient;
use quorate_link::store::Store;
use serde::Deserialize;
use tokio::process::Command;

use crate::net::{self, Net};
use crate::suite::{Minor, Outcome};
use crate::wan::Wan;

/// The federation of the tests.
pub const FEDERATION: &str = "main";
/// Time limit for the start of an agent.
pub const UP: Duration = Duration::from_secs(30);
/// Time limit for a change, until the desired state is reached.
pub const SETTLED: Duration = Duration::from_mins(3);
/// Time between writes: longer than in the demo, as cases share the machine, but gaps of 300 ms are still seen.
pub const PACE: Duration = Duration::from_millis(30);
/// The second octet of all addresses, so that a demo can run at the same time.
const NETWORK: u8 = 77;

/// The file in which a site's agent stores its record of a federation.
pub fn record_file(site: &Site, federation: &str) -> PathBuf {
    site.state().join("federations").join(format!("{NAMESPACE}.{federation}")).join("record.json")
}

/// The folder with the backups that a site holds.
pub fn backup_folder(site: &Site) -> PathBuf {
    site.state().join("backups").join(format!("{NAMESPACE}.{FEDERATION}"))
}

/// Sites with their agents.
pub struct Field {
    /// The sites and their processes.
    pub mesh: Arc<Mesh>,
    /// The statuses of all agents.
    pub watch: Watch,
    /// The clock for all times.
    pub clock: Clock,
    /// The names of the sites.
    pub sites: Vec<String>,
    /// The minor version of etcd.
    pub minor: Minor,
    /// The separate network, if there is one.
    pub net: Option<Arc<Net>>,
    drain: Drain,
    folder: tempfile::TempDir,
}

/// A transition in an agent's log.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Told {
    /// Time on the clock of the machine, in a form that sorts.
    pub timestamp: String,
    /// The site of the agent.
    pub site: String,
    /// The name of the event.
    pub event: String,
    /// Its description.
    pub message: String,
}

impl Told {
    /// Identifies a promotion or a removal by the id of the member, which occurs only once in an etcd cluster.
    fn once(&self) -> Option<String> {
        let once = ["LearnerPromoted", "LearnerRemoved", "VoterRemoved"].contains(&self.event.as_str());
        let (step, _) = self.message.split_once(" (")?;
        once.then(|| format!("{} {step}", self.event))
    }
}

/// The binary under test: `QUORATE_BIN`, or a new build.
pub async fn binary() -> Result<PathBuf> {
    if let Some(path) = std::env::var_os("QUORATE_BIN") {
        return Ok(PathBuf::from(path));
    }
    let mut build = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    build
        .args(["build", "--quiet", "-p", "quorate", "-p", "quorate-demo", "--bins"])
        .current_dir(env!("CARGO_MANIFEST_DIR"));
    if !build.status().await?.success() {
        bail!("building quorate failed");
    }
    // .../target/debug/deps/<this test>
    let own = std::env::current_exe()?;
    let folder = own.parent().and_then(std::path::Path::parent).context("no target folder")?;
    Ok(folder.join("quorate"))
}

/// The folder with this minor version of etcd. It is built if necessary, so that no test is ever skipped.
pub async fn etcd(minor: Minor) -> Result<PathBuf> {
    folder_of("etcd.sh", &minor.to_string()).await
}

/// The same for one of the further releases that are pinned in `e2e/stack`.
pub async fn built(version: &str) -> Result<PathBuf> {
    folder_of("build.sh", version).await
}

async fn folder_of(script: &str, version: &str) -> Result<PathBuf> {
    let path = format!("{}/stack/{script}", env!("CARGO_MANIFEST_DIR"));
    let output = Command::new("bash").arg(path).arg(version).stderr(Stdio::inherit()).output().await?;
    if !output.status.success() {
        bail!(
            "e2e/stack/{script} {version} gave no etcd; for a minor, QUORATE_ETCD_DIR may name a folder with it"
        );
    }
    Ok(PathBuf::from(String::from_utf8(output.stdout)?.trim()))
}

impl Field {
    /// Creates sites with these names on loopback, for etcd 3.6. Starts nothing.
    pub async fn new(names: &[&str]) -> Result<Self> {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        Self::at(Place::on_loopback(&names, NETWORK), None, Minor::V3_6).await
    }

    /// Creates the sites of a separate network. Starts nothing. Every site has these zones.
    pub async fn on(net: &Arc<Net>, minor: Minor, zones: &[&str]) -> Result<Self> {
        let names: Vec<String> = net.names().collect();
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        Self::among(net, minor, zones, &names).await
    }

    /// Creates only these sites of a network.
    pub async fn among(net: &Arc<Net>, minor: Minor, zones: &[&str], names: &[&str]) -> Result<Self> {
        let place = |name: &&str| -> Result<Place> {
            let name = (*name).to_owned();
            let zones = zones.iter().map(|zone| (*zone).to_owned()).collect();
            Ok(Place { address: net.address(&name)?, network: Some(net.path(&name)?), zones, name })
        };
        let places = names.iter().map(place).collect::<Result<_>>()?;
        Self::at(places, Some(Arc::clone(net)), minor).await
    }

    async fn at(places: Vec<Place>, net: Option<Arc<Net>>, minor: Minor) -> Result<Self> {
        let folder = tempfile::Builder::new().prefix("quorate-e2e-").tempdir()?;
        let sites: Vec<String> = places.iter().map(|place| place.name.clone()).collect();
        let range = if net.is_some() { net::RANGE } else { "127.0.0.0/8" };
        let mesh = Arc::new(Mesh::lay_out(Plan {
            sites: places,
            binary: binary().await?,
            etcd: etcd(minor).await?,
            folder: folder.path().to_owned(),
            keep: true,
            peer_cidrs: vec![range.to_owned(), "127.0.0.0/8".to_owned()],
        })?);
        let drain = Drain::new();
        mesh.run.collect_dead(&drain);
        let watch = Watch::start(&mesh, FEDERATION, None);
        Ok(Self { mesh, watch, clock: Clock::start(), sites, minor, net, drain, folder })
    }

    /// The separate network; an error if there is none.
    pub fn net(&self) -> Result<&Arc<Net>> {
        self.net.as_ref().context("this field has no network of its own")
    }

    /// A folder for any files of a test. It is removed at the end.
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Puts a proxy into each direction of each link. Call it before the agents are started.
    pub fn stretch(&self) -> Result<Wan> {
        let wan = Wan::start(self.net()?, &self.sites)?;
        for (own, site) in (1..).zip(&self.mesh.sites) {
            let seen = |number: u8, other: &Site| {
                if number == own { other.address } else { Wan::door(number) }
            };
            let others = (1..).zip(&self.mesh.sites).map(|(number, other)| (other, seen(number, other)));
            site.name_members(others.clone())?;
            let port = quorate_demo::mesh::MESH_PORT;
            let peers: Vec<(String, String)> = others
                .filter(|(other, _)| other.name != site.name)
                .map(|(other, address)| (other.name.clone(), format!("{address}:{port}")))
                .collect();
            self.mesh.configure(site, &peers)?;
        }
        Ok(wan)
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

    /// Applies a spec, starts all agents, and waits for this number of settled voters.
    pub async fn raise(&self, spec: &str, voters: usize) -> Result<()> {
        self.apply(spec)?;
        self.start().await?;
        let sites = self.in_spec(spec);
        self.until_settled(&sites, voters).await?;
        Ok(())
    }

    /// The sites in a spec.
    pub fn in_spec(&self, spec: &str) -> Vec<String> {
        let named = |site: &&String| {
            spec.contains(&format!("{{name: {site}}}")) || spec.contains(&format!("{{name: {site},"))
        };
        self.sites.iter().filter(named).cloned().collect()
    }

    /// Waits until these sites report this number of live voters and no further step.
    pub async fn until_settled(&self, sites: &[String], voters: usize) -> Result<Statuses> {
        self.until(&format!("{voters} settled voters in {sites:?}"), |now| settled(now, sites, voters)).await
    }

    /// Applies a spec everywhere and waits until the desired state is reached.
    pub async fn change(&self, spec: &str, voters: usize) -> Result<Statuses> {
        self.apply(spec)?;
        let sites = self.in_spec(spec);
        let generation = self.watch.statuses().values().map(|status| status.generation).max();
        let newer = |now: &Statuses| {
            sites.iter().all(|site| now.get(site).is_some_and(|status| Some(status.generation) > generation))
        };
        self.until("the new spec to be effective", newer).await?;
        self.until_settled(&sites, voters).await
    }

    /// Three sites with three settled voters.
    pub async fn of_three() -> Result<Self> {
        let field = Self::new(&["east", "west", "north"]).await?;
        field.apply(&manifest(FEDERATION, &field.sites))?;
        field.start().await?;
        field.settled("three settled voters").await?;
        Ok(field)
    }

    /// Applies a manifest at all sites.
    pub fn apply(&self, manifest: &str) -> Result<()> {
        self.mesh.sites.iter().try_for_each(|site| site.apply(FEDERATION, manifest))
    }

    /// Waits until no process of these kinds is left at a site, so that an agent can be started again.
    pub async fn gone(&self, site: &str, kinds: &[Kind], patience: Duration) -> Result<()> {
        self.mesh.gone(self.site(site)?, kinds, patience).await
    }

    /// Makes a site distrust another one, for processes that start later. [`Field::introduce`] restores the trust.
    pub fn estrange(&self, one: &str, other: &str) -> Result<()> {
        let known = self.roots(one, other)?;
        Ok(std::fs::rename(&known, aside(&known))?)
    }

    /// Reverts [`Field::estrange`].
    pub fn introduce(&self, one: &str, other: &str) -> Result<()> {
        let known = self.roots(one, other)?;
        Ok(std::fs::rename(aside(&known), &known)?)
    }

    /// The folder with another site's roots.
    fn roots(&self, one: &str, other: &str) -> Result<PathBuf> {
        let path = self.site(one)?.pki()?.trust().peer_path(other);
        Ok(path.parent().context("no folder")?.to_owned())
    }

    /// Configures another domain and port for the peers of a site, and adds the new name of its member to all hosts
    /// files. An agent that starts later uses them.
    pub fn readdress(&self, name: &str, domain: &str, port: u16) -> Result<()> {
        let site = self.site(name)?;
        for other in &self.mesh.sites {
            let mut hosts = std::fs::read_to_string(other.hosts())?;
            writeln!(hosts, "{} {FEDERATION}-{name}-0.{domain}", site.address)?;
            // The file is mounted, so it must be overwritten in place.
            std::fs::write(other.hosts(), hosts)?;
        }
        let config = std::fs::read_to_string(site.config())?;
        let old = config.lines().find(|line| line.starts_with("peerDomain:")).context("no peerDomain")?;
        let config = config.replace(old, &format!("peerDomain: {domain}\nports: {{peer: {port}}}"));
        std::fs::write(site.config(), config)?;
        Ok(())
    }

    /// A site by name.
    pub fn site(&self, name: &str) -> Result<&Site> {
        self.mesh.site(name)
    }

    /// Starts all agents and waits until they are up.
    pub async fn start(&self) -> Result<()> {
        for site in &self.mesh.sites {
            self.mesh.start(site)?;
        }
        for site in &self.mesh.sites {
            self.mesh.up(site, UP).await?;
        }
        Ok(())
    }

    /// Waits for a condition on the statuses.
    pub async fn until(&self, what: &str, good: impl Fn(&Statuses) -> bool) -> Result<Statuses> {
        let found = self.watch.until(what, SETTLED, good).await;
        // With a separate network, the logs are reported once, at the end of the case.
        found.map_err(|error| if self.net.is_some() { error } else { self.explain(&error) })
    }

    /// Waits until all sites report one live voter each, and no further step.
    pub async fn settled(&self, what: &str) -> Result<Statuses> {
        self.until(what, |now| settled(now, &self.sites, self.sites.len())).await
    }

    /// The same, with members at `site` that are not in `old`.
    pub async fn replaced(&self, site: &str, old: &BTreeSet<String>) -> Result<Statuses> {
        let what = format!("a new member at {site}, and settled voters");
        let new = |now: &Statuses| self.sites.iter().all(|_| member_ids(now, site).is_disjoint(old));
        self.until(&what, |now| new(now) && settled(now, &self.sites, self.sites.len())).await
    }

    /// A client of each site's first member.
    pub async fn clients(&self) -> Result<Vec<EtcdClient>> {
        let mut clients = Vec::new();
        for site in &self.mesh.sites {
            clients.push(site.client().await?);
        }
        Ok(clients)
    }

    /// The ids of all members in the current statuses.
    pub fn members(&self) -> BTreeSet<String> {
        let statuses = self.watch.statuses();
        statuses.values().flat_map(|status| &status.members).map(|member| member.id.clone()).collect()
    }

    /// The site of the leader, according to etcd itself.
    pub async fn leader(&self) -> Result<String> {
        let clock = Clock::start();
        loop {
            if let Some(site) = self.mesh.leader().await {
                return Ok(site.name.clone());
            }
            if clock.elapsed() > UP {
                bail!("no leader within {UP:?}:\n{}", self.watch.describe());
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// A site that is not in this list.
    pub fn other_than(&self, sites: &[&str]) -> Result<String> {
        let other = self.sites.iter().find(|site| !sites.contains(&site.as_str()));
        other.cloned().context("no other site")
    }

    /// A client of each voter in the current statuses.
    pub async fn voters(&self) -> Result<Vec<EtcdClient>> {
        let statuses = self.watch.statuses();
        let leading = statuses.values().find(|s| s.executor.as_deref() == Some(s.observed_from.as_str()));
        let status = leading.context("no site executes")?;
        let mut clients = Vec::new();
        for member in status.members.iter().filter(|m| m.role == "voter") {
            let ordinal = member.name.rsplit('-').next().and_then(|ordinal| ordinal.parse().ok());
            let ordinal = ordinal.with_context(|| format!("{} has no ordinal", member.name))?;
            clients.push(self.site(&member.site)?.client_of(ordinal).await?);
        }
        Ok(clients)
    }

    /// A writer for all sites, after its first acknowledged write.
    pub async fn writer(&self) -> Result<Writer> {
        let writer = Writer::paced(self.clients().await?, self.clock, PACE);
        self.writes(&writer).await?;
        Ok(writer)
    }

    /// Waits for one more acknowledged write.
    pub async fn writes(&self, writer: &Writer) -> Result<()> {
        let (now, before) = (Clock::start(), writer.acknowledged());
        while writer.acknowledged() <= before {
            if now.elapsed() > UP {
                bail!(
                    "no acknowledged write within {UP:?}: {:?}\n{}",
                    writer.last_error(),
                    self.watch.describe()
                );
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Ok(())
    }

    /// Stops the writer and verifies that the first member of each site has all acknowledged writes.
    pub async fn prove(&self, writer: &Writer) -> Result<Proof> {
        let acknowledged = writer.stop().await;
        let proof = verify(&self.clients().await?, acknowledged).await?;
        if proof.lost > 0 {
            bail!("{} of {acknowledged} acknowledged keys are lost", proof.lost);
        }
        Ok(proof)
    }

    /// Like [`Field::prove`], for the voters in the current statuses. Returns a summary of the case.
    pub async fn outcome(&self, writer: &Writer) -> Result<Outcome> {
        let acknowledged = writer.stop().await;
        let voters = self.voters().await?;
        let proof = verify(&voters, acknowledged).await?;
        let outcome = Outcome {
            acknowledged,
            lost: proof.lost,
            cluster_ids: self.watch.cluster_ids().len(),
            smallest_margin: self.watch.smallest_margin(),
            voters: voters.len(),
            ..Outcome::default()
        };
        if outcome.lost > 0 {
            bail!("{} of {acknowledged} acknowledged keys are lost", outcome.lost);
        }
        if outcome.cluster_ids != 1 {
            bail!("more or less than one cluster id was seen: {:?}", self.watch.cluster_ids());
        }
        Ok(outcome)
    }

    /// All transitions that the agents have logged, in order of time, including those of agents that have ended. If an
    /// agent did not learn how a step ended, the next executor logs the step again. Such repetitions are left out.
    pub fn history(&self) -> Vec<Told> {
        let mut all = Vec::new();
        for site in &self.mesh.sites {
            // The log may not exist yet, and its last line may be incomplete.
            let text = std::fs::read_to_string(site.log()).unwrap_or_default();
            all.extend(text.lines().filter_map(|line| serde_json::from_str::<Told>(line).ok()));
        }
        all.sort_by(|a, b| a.timestamp.cmp(&b.timestamp));
        let mut known = BTreeSet::new();
        all.retain(|told| told.once().is_none_or(|step| known.insert(step)));
        all
    }

    /// Waits until a status has contained all of these words in one sentence, since [`Watch::from_now`].
    pub async fn said(&self, words: &[&str]) -> Result<String> {
        let clock = Clock::start();
        loop {
            let said = self.watch.said();
            if let Some(line) = said.iter().find(|line| words.iter().all(|word| line.contains(word))) {
                return Ok(line.clone());
            }
            if clock.elapsed() > SETTLED {
                bail!("no status contained {words:?}; all texts:\n{}", said.join("\n"));
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// The manifest of the backups that a site holds.
    pub async fn backups(&self, site: &str) -> Result<Journal> {
        let uid = self.watch.statuses().values().find_map(|status| status.uid).context("no uid")?;
        let store = Store::open(&backup_folder(self.site(site)?).display().to_string())?;
        Ok(Journal::read(&store, &uid.to_string()).await?)
    }

    /// The process ids of all etcds, by site.
    pub fn etcds(&self) -> Vec<(String, i32)> {
        let all = self.mesh.run.processes().into_iter().filter(|process| process.kind == Kind::Etcd);
        all.map(|process| (process.site, process.pid)).collect()
    }

    /// Adds the last lines of all logs after an error: the middle of long output is cut out first.
    pub fn explain(&self, error: &anyhow::Error) -> anyhow::Error {
        anyhow!("{error:#}\nlogs:\n{}", self.logs())
    }

    /// The last lines of all logs.
    fn logs(&self) -> String {
        let logs = self.mesh.sites.iter().map(|site| format!("-- {}\n{}", site.name, site.log_tail(10)));
        logs.collect::<Vec<_>>().join("\n")
    }
}

impl Drop for Field {
    fn drop(&mut self) {
        self.drain.start();
    }
}

/// A path next to a folder, with a name that no site can have.
fn aside(folder: &Path) -> PathBuf {
    folder.with_extension("aside")
}
