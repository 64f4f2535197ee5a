//! Polls all sites continuously: the newest status of each, every cluster id that was ever seen, and events.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Result, bail};
use quorate_core::condition::{Condition, ConditionStatus, ConditionType, MemberStatus, Status};
use quorate_link::clock::Clock;
use quorate_link::shutdown::Shutdown;

use crate::mesh::{Mesh, NAMESPACE, Site};
use crate::socket::{self, Event};

const STATUS_EVERY: Duration = Duration::from_millis(100);
const EVENTS_EVERY: Duration = Duration::from_millis(150);
const ETCD_EVERY: Duration = Duration::from_secs(1);

/// The newest status by site; a site that does not answer has none.
pub type Statuses = BTreeMap<String, Status>;

#[derive(Debug, Default)]
struct Seen {
    statuses: Statuses,
    errors: BTreeMap<String, String>,
    cluster_ids: BTreeSet<String>,
    /// The number of the last printed event, by site.
    printed: BTreeMap<String, u64>,
    /// Every message that a status ever contained, with its site.
    messages: BTreeSet<String>,
}

impl Seen {
    fn note(&mut self, status: &Status) {
        let site = &status.observed_from;
        let conditions = status.conditions.iter();
        let conditions =
            conditions.map(|c| format!("{site}: {:?}={:?} {}: {}", c.kind, c.status, c.reason, c.message));
        self.messages.extend(conditions.chain([format!("{site}: {}", status.decision)]));
    }

    fn new_ones(&mut self, site: &str, events: Vec<Event>) -> Vec<Event> {
        let printed = self.printed.entry(site.to_owned()).or_default();
        let new: Vec<Event> = events.into_iter().filter(|event| event.number > *printed).collect();
        *printed = new.last().map_or(*printed, |last| last.number);
        new
    }
}

/// A watch over the sites.
#[derive(Debug, Clone)]
pub struct Watch {
    federation: String,
    seen: Arc<Mutex<Seen>>,
    changed: Arc<tokio::sync::Notify>,
    shutdown: Shutdown,
}

impl Watch {
    /// Starts to poll.
    pub fn start(mesh: &Mesh, federation: &str) -> Self {
        let watch = Self {
            federation: federation.to_owned(),
            seen: Arc::default(),
            changed: Arc::default(),
            shutdown: Shutdown::new(),
        };
        for site in &mesh.sites {
            watch.shutdown.spawn_until(watch.clone().poll(site.clone()));
            watch.shutdown.spawn_until(watch.clone().poll_etcd(site.clone()));
        }
        watch
    }

    /// Passes each event of an agent to `print` once, as a line.
    #[must_use]
    pub fn with_events(self, mesh: &Mesh, print: impl Fn(&str) + Clone + Send + 'static) -> Self {
        for site in &mesh.sites {
            self.shutdown.spawn_until(self.clone().print_events(site.clone(), print.clone()));
        }
        self
    }

    /// Stops polling.
    pub async fn stop(&self) {
        self.shutdown.finish(Duration::from_secs(2)).await;
    }

    fn seen(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The newest statuses.
    pub fn statuses(&self) -> Statuses {
        self.seen().statuses.clone()
    }

    /// Every cluster id that an agent or an etcd has ever reported.
    pub fn cluster_ids(&self) -> BTreeSet<String> {
        self.seen().cluster_ids.clone()
    }

    /// Every message that a condition or decision ever had: `site: Type=Status Reason: message`.
    pub fn messages(&self) -> Vec<String> {
        self.seen().messages.iter().cloned().collect()
    }

    /// Whether one of those messages contains all of these words.
    pub fn has_reported(&self, words: &[&str]) -> bool {
        self.seen().messages.iter().any(|line| words.iter().all(|word| line.contains(word)))
    }

    /// Clears the messages, so that later queries only cover the time from now on.
    pub fn from_now(&self) {
        self.seen().messages.clear();
    }

    /// Waits until `good` holds for the statuses. The error after the time limit contains `what` and the current state.
    pub async fn until(
        &self,
        what: &str,
        timeout: Duration,
        good: impl Fn(&Statuses) -> bool,
    ) -> Result<Statuses> {
        let clock = Clock::start();
        loop {
            let changed = self.changed.notified();
            let statuses = self.statuses();
            if good(&statuses) {
                return Ok(statuses);
            }
            let left = timeout.saturating_sub(clock.elapsed());
            if left.is_zero() {
                bail!("waited {} s for {what}; current state:\n{}", timeout.as_secs(), self.describe());
            }
            // The condition is checked again after a change and after a timeout.
            let _ = tokio::time::timeout(left.min(Duration::from_secs(1)), changed).await;
        }
    }

    /// The current state as text.
    pub fn describe(&self) -> String {
        let seen = self.seen();
        let mut lines: Vec<String> = seen.statuses.values().map(describe).collect();
        lines.extend(seen.errors.iter().map(|(site, error)| format!("{site}: {error}")));
        lines.join("\n")
    }

    async fn poll(self, site: Site) {
        loop {
            let status = socket::status(&site.socket(), NAMESPACE, &self.federation).await;
            self.note(&site.name, status);
            self.changed.notify_waiters();
            tokio::time::sleep(STATUS_EVERY).await;
        }
    }

    fn note(&self, site: &str, status: Result<Status>) {
        let mut seen = self.seen();
        match status {
            Ok(status) => {
                let id = status.cluster_id.as_deref().and_then(|id| u64::from_str_radix(id, 16).ok());
                seen.cluster_ids.extend(id.map(|id| format!("{id:x}")));
                seen.errors.remove(site);
                seen.note(&status);
                seen.statuses.insert(site.to_owned(), status);
            }
            Err(error) => {
                seen.statuses.remove(site);
                // The next response may be from a restarted agent, which counts its events from one.
                seen.printed.remove(site);
                seen.errors.insert(site.to_owned(), format!("{error:#}"));
            }
        }
    }

    async fn print_events(self, site: Site, print: impl Fn(&str)) {
        loop {
            let events =
                socket::events(&site.socket(), NAMESPACE, &self.federation).await.unwrap_or_default();
            let new = self.seen().new_ones(&site.name, events);
            for event in new.iter().filter(|event| !QUIET.contains(&event.kind.as_str())) {
                print(&format!("{:<6} {}: {}", site.name, event.kind, event.text));
            }
            tokio::time::sleep(EVENTS_EVERY).await;
        }
    }

    async fn poll_etcd(self, site: Site) {
        let mut known = None;
        loop {
            // After a failure the client is created again: the site may have other certificates by then.
            let client = if known.is_some() { known.take() } else { site.client().await.ok() };
            if let Some(client) = client
                && let Ok(status) = client.with_deadline(Duration::from_secs(1)).status().await
            {
                self.seen().cluster_ids.insert(format!("{:x}", status.header.cluster_id));
                known = Some(client);
            }
            tokio::time::sleep(ETCD_EVERY).await;
        }
    }
}

/// Events that are not printed, because another event follows when the step is done.
const QUIET: [&str; 2] = ["IntentAcknowledged", "StepPlanned"];

/// A status in a few lines: the decision, the conditions with problems, and the members.
pub fn describe(status: &Status) -> String {
    let now = &status.arithmetic;
    let head = format!(
        "{}: {}; voters {}, alive {}, quorum {}, margin {}",
        status.observed_from, status.decision, now.voters, now.alive, now.quorum, now.margin
    );
    let problems = status.conditions.iter().filter(|condition| is_problem(condition));
    let problems = problems.map(|c| format!("\n    {:?}={:?} {}: {}", c.kind, c.status, c.reason, c.message));
    head + &problems.collect::<String>() + &table(status)
}

fn is_problem(condition: &Condition) -> bool {
    use ConditionType as T;
    match condition.kind {
        T::Ready | T::Quorate | T::SpecAgreed | T::PeersReachable | T::AllMembersReady => {
            condition.status == ConditionStatus::False
        }
        T::Frozen | T::DataLost | T::DivergentData | T::EpochConflict | T::QuorumAtRisk => {
            condition.status == ConditionStatus::True
        }
        _ => false,
    }
}

/// The members, one a line.
pub fn table(status: &Status) -> String {
    let line = |m: &MemberStatus| {
        let leader = if m.leader { " leader" } else { "" };
        format!("\n    {:<16} {:>16}  {:<6} {:<7} {}{leader}", m.name, m.id, m.site, m.role, m.state)
    };
    status.members.iter().map(line).collect()
}

/// The state of a condition.
pub fn condition(status: &Status, kind: ConditionType) -> Option<ConditionStatus> {
    status.conditions.iter().find(|condition| condition.kind == kind).map(|condition| condition.status)
}

/// Whether all `sites` report the same members, exactly `voters` voters that are all alive, and the executor has
/// nothing left to do, because the last change has settled in all of them.
pub fn settled(statuses: &Statuses, sites: &[String], voters: usize) -> bool {
    let mut members = BTreeSet::new();
    let all = sites.iter().all(|site| {
        statuses.get(site).is_some_and(|status| {
            let mut ids: Vec<&str> = status.members.iter().map(|m| m.id.as_str()).collect();
            ids.sort_unstable();
            members.insert(ids.join(" "));
            status.members.len() == voters
                && status.arithmetic.voters == voters
                && status.arithmetic.alive == voters
                && status.members.iter().all(|m| m.role == "voter" && m.state == "alive")
                && condition(status, ConditionType::Ready) == Some(ConditionStatus::True)
        })
    });
    all && members.len() == 1 && statuses.values().any(done)
}

/// The same, with a number of voters for each of these sites.
pub fn settled_as(statuses: &Statuses, shape: &[(&str, usize)]) -> bool {
    let sites: Vec<String> = shape.iter().map(|(site, _)| (*site).to_owned()).collect();
    let voters = shape.iter().map(|(_, voters)| voters).sum();
    let shaped = |status: &Status| {
        let at = |site: &str| status.members.iter().filter(|m| m.site == site).count();
        shape.iter().all(|(site, voters)| at(site) == *voters)
    };
    settled(statuses, &sites, voters) && sites.iter().filter_map(|site| statuses.get(site)).all(shaped)
}

/// Whether this site is the executor and has nothing left to do. The member list shows the result of a step before the
/// step is recorded as done.
fn done(status: &Status) -> bool {
    let executes = status.executor.as_deref() == Some(status.observed_from.as_str());
    let rests = |c: &Condition| c.kind == ConditionType::Progressing && c.reason == "AsWished";
    executes && status.operation.is_none() && status.conditions.iter().any(rests)
}

/// The ids of the members that a site hosts.
pub fn member_ids(statuses: &Statuses, site: &str) -> BTreeSet<String> {
    let all = statuses.values().flat_map(|status| &status.members);
    all.filter(|m| m.site == site).map(|m| m.id.clone()).collect()
}
