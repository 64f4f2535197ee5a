//! The federation of a case: running sites with an active writer, the steps that were taken, and the checks at the end.

use std::ops::{Bound, Deref, RangeBounds};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use jiff::Timestamp;
use quorate_link::clock::Clock;
use quorate_verdict::limits;

use crate::case::Outcome;
use crate::lease::Holder;
use crate::sites::{LoggedEvent, PACE, Sites};
use crate::verify::verify;
use crate::writer::{Gap, Writer};

/// The smallest margin of answering voters when one of three is lost as leader: until the election is over, the two
/// others may not agree on a leader.
pub const ELECTION: i64 = -1;
/// A longer planned gap is explained in the output.
const LONG_GAP: Duration = Duration::from_millis(300);
/// The events that change members, leadership or the effective spec.
const STEPS: [&str; 7] = [
    "SpecActivated",
    "LearnerAdded",
    "LearnerPromoted",
    "LearnerRemoved",
    "VoterRemoved",
    "LeaderMoved",
    "UrlUpdated",
];

/// A federation with a writer. It has all methods of its [`Sites`].
pub struct TestFederation {
    sites: Arc<Sites>,
    /// It writes from the start of the federation to its end.
    pub writer: Writer,
    notes: Mutex<Notes>,
}

#[derive(Default)]
struct Notes {
    /// The longest gap during planned changes.
    planned: Option<Gap>,
    /// The time of the last event before the current operation. An index into the history would not do: an event that
    /// one agent writes late is sorted in before those of others.
    mark: Option<Timestamp>,
    lease: Option<Holder>,
    lease_gap_ms: Option<u64>,
}

impl Deref for TestFederation {
    type Target = Sites;

    fn deref(&self) -> &Sites {
        &self.sites
    }
}

impl TestFederation {
    /// One settled voter at each of the first three sites, [from a copy](Sites::start_settled).
    pub async fn three(sites: Arc<Sites>) -> Result<Self> {
        sites.start_settled().await?;
        let writer = sites.start_writer().await?;
        Ok(Self::with_writer(sites, writer).counted_from_now())
    }

    /// Exactly these settled voters under any spec, or on sites with changed settings. It takes a bootstrap, which
    /// does not count for margin, gaps and steps.
    pub async fn with_spec(sites: Arc<Sites>, spec: &str, voters: &[&str]) -> Result<Self> {
        let federation = Self::bootstrapped(sites, spec, voters).await?;
        // The list shows the last promotion before its event, which would count as a step of the case. An executor that
        // was interrupted logs none.
        let all = || Ok((federation.count("LearnerPromoted") + 1 >= voters.len()).then_some(()));
        let _ = tokio::time::timeout(Duration::from_secs(5), federation.wait_for("the last promotion", all))
            .await;
        Ok(federation.counted_from_now())
    }

    /// The same, with the bootstrap as the first operation. The writer starts before the first member exists.
    pub async fn bootstrapped(sites: Arc<Sites>, spec: &str, voters: &[&str]) -> Result<Self> {
        sites.apply(spec)?;
        sites.start_all().await?;
        let writer = Writer::paced(sites.clients().await?, sites.clock, PACE);
        let federation = Self::with_writer(sites, writer);
        let first =
            federation.wait_for("the first acknowledged write", || Ok(federation.writer.first())).await?;
        federation.settled_at(&federation.in_spec(spec), voters).await?;
        federation.planned_since(first);
        Ok(federation)
    }

    /// A federation that the case has started in a way of its own.
    pub fn with_writer(sites: Arc<Sites>, writer: Writer) -> Self {
        Self { sites, writer, notes: Mutex::default() }
    }

    fn counted_from_now(self) -> Self {
        self.watch.from_now();
        self.observer.forget();
        self.notes().planned = None;
        self.mark();
        self
    }

    fn notes(&self) -> MutexGuard<'_, Notes> {
        self.notes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits for three more acknowledged writes, through any available member.
    pub async fn writes(&self) -> Result<()> {
        for _ in 0..3 {
            self.next_write(&self.writer).await?;
        }
        Ok(())
    }

    /// Applies a spec everywhere, and waits until it is effective and exactly these voters are settled. Steps count
    /// from here, and gaps of the writer as planned.
    pub async fn change(&self, spec: &str, voters: &[&str]) -> Result<()> {
        let (begun, before, sites) = (self.now(), self.generation(), self.in_spec(spec));
        self.mark();
        self.apply(spec)?;
        self.effective(&sites, before).await?;
        self.settled_at(&sites, voters).await?;
        self.planned_since(begun);
        Ok(())
    }

    /// Counts all gaps since then as planned.
    pub fn planned_since(&self, begun: Duration) {
        let gap = self.writer.longest_gap(begun, self.now());
        let planned = &mut self.notes().planned;
        *planned = planned.iter().copied().chain([gap]).max_by_key(|gap| gap.length());
    }

    /// Holds the longest gap since then to a limit of `e2e/limits.yaml`. The error says what happened around the gap.
    pub fn check_gap(&self, figure: &str, begun: Duration) -> Result<Gap> {
        let gap = self.writer.longest_gap(begun, self.now());
        if let Err(missed) = limits::check(figure, gap.ms()) {
            bail!("{missed}\n{}", self.around(gap)?);
        }
        Ok(gap)
    }

    /// Counts events and steps from here on.
    pub fn mark(&self) {
        self.notes().mark = self.history().pop().map(|last| last.timestamp);
    }

    /// All events since the mark.
    pub fn events(&self) -> Vec<LoggedEvent> {
        let mark = self.notes().mark;
        self.history().into_iter().filter(|event| Some(event.timestamp) > mark).collect()
    }

    /// How often an event has occurred since the mark.
    pub fn count(&self, event: &str) -> usize {
        self.events().iter().filter(|logged| logged.event == event).count()
    }

    /// The steps since the mark, without transfers of leadership.
    pub fn steps(&self) -> Vec<String> {
        let events = self.events().into_iter().map(|logged| logged.event);
        events.filter(|event| STEPS.contains(&event.as_str()) && event != "LeaderMoved").collect()
    }

    /// Checks that exactly these steps were taken since the mark, in this order. The member list shows the last one a
    /// moment before its event is published.
    pub async fn took(&self, expected: &[&str]) -> Result<()> {
        let all = || Ok((self.steps().len() >= expected.len()).then_some(()));
        let logged = self.wait_for("the events of the steps", all).await;
        let steps = self.steps();
        if logged.is_err() || steps != expected {
            let step = |logged: &LoggedEvent| STEPS.contains(&logged.event.as_str());
            let all: Vec<LoggedEvent> = self.history().into_iter().filter(step).collect();
            bail!("these steps were taken: {steps:?}, not {expected:?}; all since the start: {all:#?}");
        }
        Ok(())
    }

    /// Checks that nothing was changed since the mark, not even the leader.
    pub fn untouched(&self) -> Result<()> {
        let mut changes = self.events();
        changes.retain(|logged| STEPS.contains(&logged.event.as_str()));
        ensure!(changes.is_empty(), "something was changed: {changes:?}");
        Ok(())
    }

    /// Starts a client that holds a new lease until the end, as the leader of a controller does.
    pub async fn hold_lease(&self) -> Result<()> {
        let holder = Holder::start(self.clients().await?).await?;
        self.notes().lease = Some(holder);
        Ok(())
    }

    /// Leaves the time up to the next renewal of that lease out of its gaps.
    pub fn forget_lease_gaps(&self) -> Result<()> {
        self.notes().lease.as_ref().map(Holder::forget).context("no lease is held")
    }

    /// Stops the writer and the holder of the lease, if there is one. Fails if the lease has expired.
    pub async fn stop_clients(&self) -> Result<usize> {
        let acknowledged = self.writer.stop().await;
        let holder = self.notes().lease.take();
        if let Some(holder) = holder {
            let gap = holder.end(self.voters().await?.first().context("no voter")?).await?;
            self.notes().lease_gap_ms = Some(gap);
        }
        Ok(acknowledged)
    }

    /// Ends a case with exactly these settled voters. Checks the member lists of the etcds, and that every voter has
    /// every acknowledged write. The smallest [margin](crate::observer::Margins) must have been in this range.
    pub async fn end(&self, voters: &[&str], margin: impl RangeBounds<i64>) -> Result<Outcome> {
        let least = match margin.start_bound() {
            Bound::Included(least) => *least,
            _ => bail!("a margin needs a lower bound"),
        };
        self.end_after_outage(voters, least, margin).await
    }

    /// The same for a case in which no majority followed a leader for a while: while an executor reported, the margin
    /// of running voters was never below `running`, and the smallest margin of answering ones is in `answering`.
    pub async fn end_after_outage(
        &self,
        voters: &[&str],
        running: i64,
        answering: impl RangeBounds<i64>,
    ) -> Result<Outcome> {
        self.settled(voters).await?;
        let clients = self.check_members().await?;
        let acknowledged = self.stop_clients().await?;
        let lost = verify(&clients, acknowledged).await?.lost;
        ensure!(lost == 0, "{lost} of {acknowledged} acknowledged keys are lost");
        let cluster_ids = self.watch.cluster_ids().len();
        ensure!(cluster_ids > 0 && !self.observer.starts()?.is_empty(), "no etcd was observed");
        // A short case can be over before the second poll.
        let margins =
            self.wait_for("margins that were measured twice", || Ok(self.observer.margins())).await?;
        ensure!(margins.running >= running, "the margin fell below {running}: {margins:?}");
        let bounds = (answering.start_bound(), answering.end_bound());
        ensure!(
            answering.contains(&margins.answering),
            "the smallest margin is not {bounds:?}: {margins:?} {}",
            self.observer.evidence()
        );
        let (planned, lease_gap_ms) = {
            let notes = self.notes();
            (notes.planned, notes.lease_gap_ms)
        };
        if let Some(gap) = planned.filter(|gap| gap.length() > LONG_GAP) {
            eprintln!("a planned gap of {} ms:\n{}", gap.ms(), self.around(gap)?);
        }
        Ok(Outcome {
            acknowledged,
            lost,
            cluster_ids,
            smallest_margin: Some(margins.answering),
            voters: clients.len(),
            planned_gap_ms: planned.map(Gap::ms),
            lease_gap_ms,
            ..Outcome::default()
        })
    }

    /// When a gap began, and the events from two seconds before it until a second after it, each with its offset, ms.
    fn around(&self, gap: Gap) -> Result<String> {
        let begin = Timestamp::try_from(Clock::wall() - self.now().saturating_sub(gap.from))?;
        let line = |LoggedEvent { timestamp, site, event, message }| {
            let at = timestamp.duration_since(begin).as_millis();
            (-2_000..i128::from(gap.ms()) + 1_000)
                .contains(&at)
                .then(|| format!("{at:6} {site} {event}: {message}"))
        };
        let events: Vec<String> = self.history().into_iter().filter_map(line).collect();
        Ok(format!("it began at {begin}\n{}", events.join("\n")))
    }
}
