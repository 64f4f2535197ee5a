//! The setup of a case: a field with an active writer, the steps that were taken, and the checks at the end.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use quorate_core::condition::{MemberStatus, Status};
use quorate_demo::mesh::wipe;
use quorate_demo::process::Kind;
use quorate_demo::watch::{Statuses, member_ids, settled};
use quorate_demo::writer::{Gap, Writer};
use quorate_e2e::field::{FEDERATION, Field, PACE, Told, UP};
use quorate_e2e::suite::{ALL, Case, Minor, Outcome};
use quorate_link::clock::Clock;
use quorate_link::etcd::EtcdClient;

use crate::lease::Holder;
use crate::pulse::Pulse;

/// The longest wait for one condition, on a machine with other load. The limit of a whole case is ten minutes.
pub(crate) const PATIENCE: Duration = Duration::from_mins(5);
/// The seconds of a day.
const DAY: f64 = 24.0 * 3600.0;
/// A longer planned gap is explained in the output.
const LONG_GAP: Duration = Duration::from_millis(300);
/// Poll interval for state that the statuses do not show.
const LOOK: Duration = Duration::from_millis(20);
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

/// A case on all minors.
pub(crate) const fn case(name: &'static str, run: fn(Minor) -> Result<Outcome>) -> Case {
    Case { name, minors: ALL, short: None, run }
}

/// See the module.
pub(crate) struct Course {
    pub(crate) field: Arc<Field>,
    pub(crate) writer: Writer,
    /// Only the cases of planned work have one.
    pub(crate) holder: Option<Holder>,
    pulse: Pulse,
    /// The longest gap during planned changes.
    planned: Option<Gap>,
    /// The timestamp of the last event before the current operation. An index into the history would not do: an event
    /// that one agent writes late is sorted in before those of others.
    mark: String,
}

impl Course {
    /// Starts all agents under a spec and waits until exactly these slots are settled voters, with a writer that starts
    /// before the first of them exists. Margin and steps count from there on.
    pub(crate) async fn begin(field: Arc<Field>, spec: &str, slots: &[&str]) -> Result<Self> {
        let course = Self::born(field, spec, slots).await?;
        // The list shows the last promotion before its event, which would count as a step of the case. An executor that
        // was interrupted logs none.
        let promoted =
            |course: &Self| course.steps().iter().filter(|step| *step == "LearnerPromoted").count();
        let logged = course
            .for_a("the last promotion", |course| Ok((promoted(course) + 1 >= slots.len()).then_some(())));
        let _ = tokio::time::timeout(Duration::from_secs(5), logged).await;
        course.field.watch.from_now();
        course.pulse.forget();
        let mut course = Self { planned: None, ..course };
        course.mark();
        Ok(course)
    }

    /// The same, with the bootstrap itself as the first operation.
    pub(crate) async fn born(field: Arc<Field>, spec: &str, slots: &[&str]) -> Result<Self> {
        field.apply(spec)?;
        field.start().await?;
        let writer = Writer::paced(field.clients().await?, field.clock, PACE);
        let mut course = Self::beside(field, writer, Vec::new());
        course.for_a("the first acknowledged write", |course| Ok(course.writer.first())).await?;
        let first = course.writer.first().context("no acknowledged write")?;
        course.settled(&course.field.in_spec(spec), slots).await?;
        course.planned_since(first);
        Ok(course)
    }

    /// Running agents, and a writer at an external etcd, of which `strangers` are clients.
    pub(crate) fn beside(field: Arc<Field>, writer: Writer, strangers: Vec<EtcdClient>) -> Self {
        let pulse = Pulse::start(&field, strangers);
        Self { field, writer, holder: None, pulse, planned: None, mark: String::new() }
    }

    /// The time on the clock of the writer.
    pub(crate) fn now(&self) -> Duration {
        self.field.clock.elapsed()
    }

    /// Checks the smallest margin up to now.
    pub(crate) fn margin_was(&self, least: i64) -> Result<()> {
        let margin = self.pulse.smallest();
        ensure!(margin == Some(least), "the smallest margin was {margin:?}, not {least}");
        Ok(())
    }

    /// Resets the margin: a voter was killed on purpose, and the polls may or may not have noticed it.
    pub(crate) fn forget_margin(&self) {
        self.pulse.forget();
    }

    /// Counts all gaps since then as planned.
    pub(crate) fn planned_since(&mut self, begun: Duration) {
        let gap = self.writer.longest_gap(begun, self.now());
        if self.planned.is_none_or(|longest| gap.length() > longest.length()) {
            self.planned = Some(gap);
        }
    }

    /// Prints the events around a long gap. There is no limit here: only figures of an otherwise idle machine can be
    /// judged.
    fn explain_gap(&self) {
        if let Some(gap) = self.planned.filter(|gap| gap.length() > LONG_GAP) {
            eprintln!("a planned gap of {} ms:\n{}", gap.ms(), self.around(gap));
        }
    }

    /// The events from two seconds before a gap until a second after it, each with its offset from the gap's start, ms.
    fn around(&self, gap: Gap) -> String {
        let begin = Clock::wall() - self.now().saturating_sub(gap.from);
        let begin = begin.duration_since(std::time::UNIX_EPOCH).unwrap_or_default().as_secs_f64() % DAY;
        let length = gap.length().as_secs_f64();
        let mut lines = Vec::new();
        for Told { timestamp, site, event, message } in self.field.history() {
            // 2006-01-02T15:04:05.999999Z
            let time = timestamp.split(['T', 'Z']).nth(1).unwrap_or_default().split(':');
            let at = time.fold(0.0, |sum, part| sum * 60.0 + part.parse::<f64>().unwrap_or(0.0)) - begin;
            if at > -2.0 && at < length + 1.0 {
                lines.push(format!("{:6.0} {site} {event}: {message}", at * 1_000.0));
            }
        }
        lines.join("\n")
    }

    /// Counts the steps from here on.
    pub(crate) fn mark(&mut self) {
        self.mark = self.field.history().pop().map_or_else(String::new, |last| last.timestamp);
    }

    /// All events since the mark.
    pub(crate) fn told(&self) -> Vec<Told> {
        self.field.history().into_iter().filter(|told| told.timestamp > self.mark).collect()
    }

    /// The steps since the mark, without transfers of leadership.
    pub(crate) fn steps(&self) -> Vec<String> {
        let told = self.told().into_iter().map(|told| told.event);
        told.filter(|event| STEPS.contains(&event.as_str()) && event != "LeaderMoved").collect()
    }

    /// Checks that exactly these steps were taken since the mark, in this order. The member list shows the last one a
    /// moment before its event is published.
    pub(crate) async fn took(&self, expected: &[&str]) -> Result<()> {
        let all_told = |course: &Self| Ok((course.steps().len() >= expected.len()).then_some(()));
        let told = self.for_a("the events of the steps", all_told).await;
        let steps = self.steps();
        if told.is_err() || steps != expected {
            let step = |told: &Told| STEPS.contains(&told.event.as_str());
            let all: Vec<Told> = self.field.history().into_iter().filter(step).collect();
            bail!("these steps were taken since {}: {steps:?}, not {expected:?}; all: {all:#?}", self.mark);
        }
        Ok(())
    }

    /// Checks that nothing was changed since the mark, not even the leader.
    pub(crate) fn untouched(&self) -> Result<()> {
        let told: Vec<Told> =
            self.told().into_iter().filter(|told| STEPS.contains(&told.event.as_str())).collect();
        ensure!(told.is_empty(), "something was changed: {told:?}");
        Ok(())
    }

    /// Applies a spec everywhere and waits until it is effective and exactly these slots are settled voters. Gaps of
    /// the writer count as planned.
    pub(crate) async fn change(&mut self, spec: &str, slots: &[&str]) -> Result<()> {
        let (begun, before) = (self.now(), self.generation());
        self.mark();
        self.field.apply(spec)?;
        let sites = self.field.in_spec(spec);
        self.effective(&sites, before).await?;
        self.settled(&sites, slots).await?;
        self.planned_since(begun);
        Ok(())
    }

    /// The newest effective generation that a site reports.
    pub(crate) fn generation(&self) -> u64 {
        self.field.watch.statuses().values().map(|status| status.generation.0).max().unwrap_or(0)
    }

    /// Waits until a newer generation than this one is effective in all of these sites.
    pub(crate) async fn effective(&self, sites: &[String], before: u64) -> Result<()> {
        let newer = |now: &Statuses| {
            sites.iter().all(|site| now.get(site).is_some_and(|status| status.generation.0 > before))
        };
        self.until("the new spec to be effective", newer).await.map(drop)
    }

    /// Waits until these sites report exactly these slots as live voters, and nothing is left to do.
    pub(crate) async fn settled(&self, sites: &[String], slots: &[&str]) -> Result<Statuses> {
        let good = |now: &Statuses| {
            settled(now, sites, slots.len()) && now.values().filter(executes).all(|s| names(s) == slots)
        };
        self.until(&format!("settled voters in {slots:?} and nowhere else"), good).await
    }

    /// Waits for a condition on the statuses.
    pub(crate) async fn until(&self, what: &str, good: impl Fn(&Statuses) -> bool) -> Result<Statuses> {
        self.field.watch.until(what, PATIENCE, good).await
    }

    /// Waits for a condition on the status of the executor.
    pub(crate) async fn executing(&self, what: &str, good: impl Fn(&Status) -> bool) -> Result<()> {
        self.until(what, |now| now.values().filter(executes).any(&good)).await.map(drop)
    }

    /// Waits until one line of a status contains all of these words.
    pub(crate) async fn said(&self, words: &[&str]) -> Result<String> {
        let what = format!("a status with {words:?}");
        let said = |course: &Self| {
            let said = course.field.watch.said();
            Ok(said.into_iter().find(|line| words.iter().all(|word| line.contains(word))))
        };
        let found = self.for_a(&what, said).await;
        found.with_context(|| format!("reported so far:\n{}", self.field.watch.said().join("\n")))
    }

    /// Waits for a condition that the statuses do not show.
    pub(crate) async fn for_a<T>(
        &self,
        what: &str,
        mut look: impl FnMut(&Self) -> Result<Option<T>>,
    ) -> Result<T> {
        let clock = Clock::start();
        loop {
            if let Some(found) = look(self)? {
                return Ok(found);
            }
            if clock.elapsed() > PATIENCE {
                let how = self.field.watch.describe();
                let error = self.writer.last_error().unwrap_or_default();
                bail!("waited {PATIENCE:?} for {what} (writer: {error}); current state:\n{how}");
            }
            tokio::time::sleep(LOOK).await;
        }
    }

    /// Waits for more acknowledged writes, through any available member.
    pub(crate) async fn writes(&self) -> Result<()> {
        let then = self.writer.acknowledged();
        let more = |course: &Self| Ok((course.writer.acknowledged() > then + 2).then_some(()));
        self.for_a("more acknowledged writes", more).await
    }

    /// The id of the member in a slot.
    pub(crate) fn id(&self, slot: &str) -> Result<String> {
        self.told_of(slot, |member| member.id.clone())
    }

    /// The zone of the member in a slot.
    pub(crate) fn zone(&self, slot: &str) -> Result<String> {
        self.told_of(slot, |member| member.zone.clone())
    }

    /// What the executor reports of a member; any other site's report while there is no executor, as in a hand-over.
    fn told_of<T>(&self, slot: &str, of: impl Fn(&MemberStatus) -> T) -> Result<T> {
        let statuses = self.field.watch.statuses();
        let members = statuses.values().filter(executes).chain(statuses.values()).flat_map(|s| &s.members);
        let mut named = members.filter(|member| short(&member.name) == slot);
        named.next().map(of).with_context(|| format!("{slot} has no member"))
    }

    /// The ids of the members of a site.
    pub(crate) fn ids(&self, site: &str) -> Vec<String> {
        member_ids(&self.field.watch.statuses(), site).into_iter().collect()
    }

    /// Starts the agent of a site and waits until it is up.
    pub(crate) async fn start(&self, site: &str) -> Result<()> {
        let site = self.field.site(site)?;
        self.field.mesh.start(site)?;
        self.field.mesh.up(site, UP).await
    }

    /// Kills the agents of these sites and waits for their end; their members keep running.
    pub(crate) async fn kill_agents<S: AsRef<str>>(&self, sites: &[S]) -> Result<()> {
        for site in sites {
            let killed = self.field.mesh.run.kill(site.as_ref(), Kind::Agent);
            ensure!(killed.len() == 1, "{} runs {} agents", site.as_ref(), killed.len());
        }
        for site in sites {
            self.field.gone(site.as_ref(), &[Kind::Agent], PATIENCE).await?;
        }
        Ok(())
    }

    /// Kills a whole site and waits until nothing of it is left.
    pub(crate) async fn kill_site(&self, site: &str) -> Result<()> {
        self.field.mesh.run.kill_site(site)?;
        let kinds = [Kind::Agent, Kind::Member, Kind::Etcd, Kind::Other];
        self.field.gone(site, &kinds, PATIENCE).await
    }

    /// Kills the etcd of a site and removes its data directory.
    pub(crate) fn wipe(&self, site: &str) -> Result<()> {
        wipe(&self.field.mesh, self.field.site(site)?)
    }

    /// The entries in the archive of a slot.
    pub(crate) fn archive(&self, site: &str, slot: &str) -> Result<Vec<String>> {
        let volume = self.field.site(site)?.member(FEDERATION, &format!("{FEDERATION}-{slot}"));
        let entries = std::fs::read_dir(volume.join("archive")).into_iter().flatten().flatten();
        Ok(entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect())
    }

    /// Ends a case with settled voters in exactly these slots: checks the member list of etcd itself, that no
    /// acknowledged write is lost, and that `least` was the smallest margin of the etcds.
    pub(crate) async fn end(self, sites: &[&str], slots: &[&str], least: i64) -> Result<Outcome> {
        self.end_between(sites, slots, least, least).await
    }

    /// The same for a state so short that two polls may have missed it: the smallest margin is between these.
    pub(crate) async fn end_between(
        mut self,
        sites: &[&str],
        slots: &[&str],
        least: i64,
        most: i64,
    ) -> Result<Outcome> {
        let sites: Vec<String> = sites.iter().map(|site| (*site).to_owned()).collect();
        let statuses = self.settled(&sites, slots).await?;
        let executing = statuses.values().find(executes).context("no site executes")?;
        let mut expected: Vec<String> = executing.members.iter().map(|member| member.id.clone()).collect();
        expected.sort();
        for voter in self.field.voters().await? {
            let list = voter.member_list(true).await?;
            let mut ids: Vec<String> = list.members.iter().map(|member| format!("{:x}", member.id)).collect();
            ids.sort();
            ensure!(ids == expected, "{} lists {ids:?}, not {expected:?}", voter.endpoint());
            ensure!(list.members.iter().all(|member| !member.is_learner), "a learner is left: {list:?}");
        }
        let mut outcome = self.field.outcome(&self.writer).await?;
        if let Some(holder) = self.holder.take() {
            let voters = self.field.voters().await?;
            outcome.lease_gap_ms = Some(holder.end(voters.first().context("no voter")?).await?);
        }
        self.explain_gap();
        outcome.planned_gap_ms = self.planned.map(Gap::ms);
        // A short case can be over before the second poll.
        self.for_a("a margin that was measured twice", |course| Ok(course.pulse.smallest())).await?;
        outcome.smallest_margin = self.pulse.smallest();
        let margin = outcome.smallest_margin.context("no margin was measured")?;
        ensure!(
            (least..=most).contains(&margin),
            "the smallest margin was {margin}, not from {least} to {most}"
        );
        Ok(outcome)
    }
}

/// Whether this status is of the executor.
#[expect(clippy::trivially_copy_pass_by_ref, reason = "as a filter passes it")]
pub(crate) fn executes(status: &&Status) -> bool {
    status.executor.as_deref() == Some(status.observed_from.as_str())
}

/// `east-0` of `main-east-0`.
pub(crate) fn short(name: &str) -> &str {
    name.strip_prefix(FEDERATION).and_then(|rest| rest.strip_prefix('-')).unwrap_or(name)
}

/// The slots of all members, sorted.
fn names(status: &Status) -> Vec<&str> {
    let mut names: Vec<&str> = status.members.iter().map(|member| short(&member.name)).collect();
    names.sort_unstable();
    names
}
