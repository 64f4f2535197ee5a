//! The target of the bad input: an agent with two federations. Input for one of them, or for the agent, must not affect
//! the other one; and rejected input must change nothing.

use std::future::Future;
use std::ops::Deref;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use quorate_core::condition::{ConditionStatus, ConditionType, Status};
use quorate_harness::case::{Minor, Outcome};
use quorate_harness::federation::TestFederation;
use quorate_harness::impostor::Impostor;
use quorate_harness::mesh::{NAMESPACE, Site};
use quorate_harness::process::Kind;
use quorate_harness::sites::{FEDERATION, PACE, Sites, on_sites, record_file};
use quorate_harness::socket;
use quorate_harness::verify::verify;
use quorate_harness::watch::condition;
use quorate_harness::writer::Writer;
use quorate_link::clock::Clock;
use quorate_link::etcd::EtcdClient;

/// The federation that continues in every case.
pub(crate) const OTHER: &str = "other";
const LIMIT: Duration = Duration::from_mins(1);

/// East runs an agent with the federations `main` and `other`, one voter each. West is a site of the mesh whose agent
/// does not run: only tests send messages in its name.
pub(crate) struct Neighbours {
    main: TestFederation,
    other: Writer,
    before: State,
    main_is_lost: AtomicBool,
}

/// What bad input must not change.
#[derive(Debug, PartialEq)]
struct State {
    records: Vec<serde_json::Value>,
    members: Vec<Vec<String>>,
    etcds: Vec<i32>,
}

/// Runs a case with these two federations.
pub(crate) fn with_neighbours<F>(
    minor: Minor,
    case: impl FnOnce(Arc<Neighbours>) -> F + Send,
) -> Result<Outcome>
where
    F: Future<Output = Result<()>>,
{
    on_sites(minor, &["east", "west"], |sites| async move {
        let neighbours = Arc::new(Neighbours::begin(sites).await?);
        case(Arc::clone(&neighbours)).await?;
        neighbours.end().await
    })
}

impl Deref for Neighbours {
    type Target = Sites;

    fn deref(&self) -> &Sites {
        &self.main
    }
}

impl Neighbours {
    async fn begin(sites: Arc<Sites>) -> Result<Self> {
        let east = sites.site("east")?;
        // The first federation gets the usual ports.
        east.apply(FEDERATION, &single(&sites, FEDERATION))?;
        sites.start("east").await?;
        let main = Writer::paced(vec![client(east, FEDERATION).await?], sites.clock, PACE);
        east.apply(OTHER, &single(&sites, OTHER))?;
        let other = Writer::paced(vec![client(east, OTHER).await?], sites.clock, PACE);
        sites.next_write(&main).await?;
        sites.next_write(&other).await?;
        let before = state(&sites).await?;
        Ok(Self {
            main: TestFederation::with_writer(sites, main),
            other,
            before,
            main_is_lost: AtomicBool::new(false),
        })
    }

    pub(crate) fn east(&self) -> Result<&Site> {
        self.site("east")
    }

    pub(crate) fn west(&self) -> Result<&Site> {
        self.site("west")
    }

    /// A client with the valid certificate of west that connects to east.
    pub(crate) fn impostor(&self) -> Result<Impostor> {
        Impostor::of(self.west()?, self.east()?, self.mesh.id())
    }

    /// The status of a federation at east.
    pub(crate) async fn status(&self, name: &str) -> Result<Status> {
        socket::status(&self.east()?.socket(), NAMESPACE, name).await
    }

    /// Waits until the status of a federation meets a condition.
    pub(crate) async fn until_status(
        &self,
        name: &str,
        what: &str,
        good: impl Fn(&Status) -> bool,
    ) -> Result<()> {
        let clock = Clock::start();
        loop {
            let status = self.status(name).await;
            if status.as_ref().is_ok_and(&good) {
                return Ok(());
            }
            if clock.elapsed() > LIMIT {
                bail!("{name} never reported {what}: {status:#?}");
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Waits until the decision or a condition of a federation contains all these words.
    pub(crate) async fn reports(&self, name: &str, words: &[&str]) -> Result<()> {
        let reports = |status: &Status| {
            let line = |text: String| words.iter().all(|word| text.contains(word));
            line(status.decision.clone())
                || status
                    .conditions
                    .iter()
                    .any(|c| line(format!("{:?}={:?} {} {}", c.kind, c.status, c.reason, c.message)))
        };
        self.until_status(name, &format!("the words {words:?}"), reports).await
    }

    /// Waits until the agent's log has a WARN or ERROR line with all these words, and returns how many have them.
    pub(crate) async fn logged(&self, words: &[&str]) -> Result<usize> {
        logged(self.east()?, words).await
    }

    /// Checks that both federations accept writes, and that nothing of them has changed.
    pub(crate) async fn unchanged(&self) -> Result<()> {
        self.accepts_writes(FEDERATION).await?;
        self.accepts_writes(OTHER).await?;
        let now = state(self).await?;
        ensure!(now == self.before, "something has changed:\n{:#?}\nbecame\n{now:#?}", self.before);
        Ok(())
    }

    /// Checks that a federation accepts writes.
    pub(crate) async fn accepts_writes(&self, name: &str) -> Result<()> {
        let writer = if name == OTHER { &self.other } else { &self.main.writer };
        self.next_write(writer).await.with_context(|| format!("{name} accepts no writes"))
    }

    /// The case destroys `main`: the checks at the end leave it out.
    pub(crate) fn lose_main(&self) {
        self.main_is_lost.store(true, Ordering::Relaxed);
    }

    async fn end(&self) -> Result<Outcome> {
        let ready = |status: &Status| condition(status, ConditionType::Ready) == Some(ConditionStatus::True);
        self.until_status(OTHER, "Ready", ready).await?;
        self.accepts_writes(OTHER).await?;
        let acknowledged = self.other.stop().await;
        let lost = verify(&[client(self.east()?, OTHER).await?], acknowledged).await?.lost;
        ensure!(lost == 0, "{OTHER} lost {lost} of {acknowledged} acknowledged keys");
        if self.main_is_lost.load(Ordering::Relaxed) {
            return Ok(Outcome { acknowledged, cluster_ids: 1, voters: 1, ..Outcome::default() });
        }
        self.until_status(FEDERATION, "Ready", ready).await?;
        self.accepts_writes(FEDERATION).await?;
        // Some cases stop its only voter.
        self.main.end(&["east"], -1..).await
    }

    /// The folder of a federation's only member.
    pub(crate) fn volume_of(&self, name: &str) -> Result<PathBuf> {
        Ok(self.east()?.member(name, &format!("{name}-east-0")))
    }
}

/// One voter at east.
pub(crate) fn single(sites: &Sites, name: &str) -> String {
    let spec = sites.spec(&["east"], &["members: 1", "allowSingleVoter: true"]);
    spec.replace("{name: main,", &format!("{{name: {name},"))
}

/// A client of the member of a federation, at the port that the federation has here.
pub(crate) async fn client(site: &Site, name: &str) -> Result<EtcdClient> {
    let clock = Clock::start();
    loop {
        let status = socket::status(&site.socket(), NAMESPACE, name).await;
        let port =
            status.as_ref().ok().and_then(|s| s.endpoints.first()?.rsplit(':').next()?.parse::<u16>().ok());
        if let Some(port) = port {
            let endpoint = format!("https://{}:{port}", site.address);
            return Ok(EtcdClient::connect(&endpoint, &site.user()?).await?);
        }
        if clock.elapsed() > LIMIT {
            bail!("{name} has no endpoint: {status:#?}; the agent's log:\n{}", site.log_tail(20));
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Waits until an agent's log has a line of level WARN or ERROR with all these words; returns how many have them.
pub(crate) async fn logged(site: &Site, words: &[&str]) -> Result<usize> {
    let clock = Clock::start();
    loop {
        let log = std::fs::read_to_string(site.log()).unwrap_or_default();
        let loud = |line: &&str| {
            line.contains("\"WARN\"") || line.contains("\"ERROR\"") || line.starts_with("error:")
        };
        let found =
            log.lines().filter(loud).filter(|line| words.iter().all(|word| line.contains(word))).count();
        if found > 0 {
            return Ok(found);
        }
        if clock.elapsed() > LIMIT {
            bail!("no warning with {words:?} in the log of {}:\n{log}", site.name);
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

async fn state(sites: &Sites) -> Result<State> {
    let east = sites.site("east")?;
    let (mut records, mut members) = (Vec::new(), Vec::new());
    for name in [FEDERATION, OTHER] {
        let file = record_file(east, name);
        let text = std::fs::read(&file).with_context(|| format!("cannot read {}", file.display()))?;
        let mut record: serde_json::Value = serde_json::from_slice(&text)?;
        without_marks(&mut record);
        records.push(record);
        let status = socket::status(&east.socket(), NAMESPACE, name).await?;
        members.push(status.members.into_iter().map(|member| member.id).collect());
    }
    let etcds = sites.mesh.run.of("east", Kind::Etcd).into_iter().map(|process| process.pid).collect();
    Ok(State { records, members, etcds })
}

/// The last seen state of a member advances by itself, and the checksum changes with it.
fn without_marks(value: &mut serde_json::Value) {
    match value {
        serde_json::Value::Object(object) => {
            for name in ["mark", "checksum", "state"] {
                object.remove(name);
            }
            object.values_mut().for_each(without_marks);
        }
        serde_json::Value::Array(list) => list.iter_mut().for_each(without_marks),
        _ => {}
    }
}
