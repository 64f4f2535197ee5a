//! Which etcds of a site may begin their changes: places, waves and the brake.
//!
//! A site counts every change that is under way in its etcds, but admits only those that it executes. A change that has a
//! place waits for no other, so sites cannot deadlock. Nothing is stored: a new agent learns it all from its views.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use serde::Serialize;
use smol_str::SmolStr;

use super::{Change, Stage};
use crate::id::{FederationKey, ObjectName, SiteName};
use crate::reason::{Code, Reason};
use crate::served::TRIAL_MS;

/// The wave of an etcd without the annotation.
pub const DEFAULT_WAVE: u16 = 1;
/// A change holds its place for at most so long, so that one which never ends does not hold up other tenants.
pub const PLACE_MS: u64 = 1_800_000;
/// A voter has to be alive with a change for so long before more etcds try it.
const PROOF_MS: u64 = 10_000;
/// Within this time a new agent has seen all its etcds, and one commit has reached all that it changes or takes back.
const GATHER_MS: u64 = 30_000;
/// Sites that execute take turns of this length by the wall clock, so that they do not fill the same place.
const TURN_S: u64 = 5;
/// The end of a turn, in which the other sites learn what was admitted.
const TURN_END_S: u64 = 2;

/// `rollouts` in the configuration of a site.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Limits {
    /// How many etcds change at a time.
    pub at_once: u16,
    /// After so many rejections of a change no further etcd begins it.
    pub halt_after: u16,
    /// The namespaces whose waves and rejections count for all; `*` stands for every one.
    pub trusted_namespaces: Vec<String>,
}

impl Default for Limits {
    fn default() -> Self {
        Self { at_once: 4, halt_after: 2, trusted_namespaces: Vec::new() }
    }
}

/// What a controller tells about its etcd.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    /// Lower ones go first.
    pub wave: u16,
    /// The site beside its leader.
    pub executor: Option<SiteName>,
    /// What is due.
    pub change: Option<Change>,
}

/// An etcd, with times of the local clock.
#[derive(Debug)]
struct Entry {
    key: FederationKey,
    report: Report,
    due_at: u64,
    stage_at: u64,
    begun_at: Option<u64>,
    /// When the brake has last held it.
    halted_at: Option<u64>,
}

impl Entry {
    fn stage(&self) -> Option<Stage> {
        self.report.change.as_ref().map(|change| change.stage)
    }

    fn items(&self) -> impl Iterator<Item = &SmolStr> {
        self.report.change.iter().flat_map(|change| &change.items)
    }

    fn set(&mut self, report: Report, now: u64) {
        let before = self.stage();
        self.report = report;
        self.due_at = if before.is_some() { self.due_at } else { now };
        self.stage_at = if before == self.stage() { self.stage_at } else { now };
        let is_underway = self.stage().is_some_and(|stage| stage.has_begun() && stage != Stage::Rejected);
        self.begun_at = is_underway.then(|| self.begun_at.unwrap_or(now));
    }
}

/// Whose waves and rejections count: those of one namespace, or with none those of the trusted ones.
type Scope<'a> = Option<&'a ObjectName>;

/// The etcds of one scope in which one item is due.
#[derive(Debug, Default)]
struct Tally<'a> {
    /// With their waves.
    failed: Vec<(u16, &'a FederationKey)>,
    trying: usize,
    /// The lowest wave, with the etcd that is likely to finish it.
    lowest: Option<(u16, std::cmp::Reverse<&'a FederationKey>)>,
}

impl<'a> Tally<'a> {
    fn add(&mut self, entry: &'a Entry, now: u64) {
        match (entry.stage(), now.saturating_sub(entry.stage_at)) {
            (Some(Stage::Rejected), _) | (Some(Stage::Starting), TRIAL_MS..) => {
                self.failed.push((entry.report.wave, &entry.key));
            }
            (Some(Stage::Trying | Stage::Starting), ..PLACE_MS) | (Some(Stage::Running), ..PROOF_MS) => {
                self.trying += 1;
            }
            _ => {}
        }
        let own = (entry.report.wave, std::cmp::Reverse(&entry.key));
        self.lowest = Some(self.lowest.map_or(own, |lowest| lowest.min(own)));
    }
}

type Tallies<'a> = BTreeMap<(Scope<'a>, &'a SmolStr), Tally<'a>>;
type Answers = BTreeMap<u64, Result<(), Reason>>;

#[derive(Debug)]
struct Queue {
    site: SiteName,
    limits: Limits,
    entries: BTreeMap<u64, Entry>,
    tickets: u64,
    started_at: u64,
    /// The answers for the ready etcds, and the second in which they hold: hundreds of etcds ask all the time.
    answers: Option<(u64, Answers)>,
}

impl Queue {
    fn scope<'a>(&self, entry: &'a Entry) -> Scope<'a> {
        let namespace = &entry.key.namespace;
        let trusts = |name: &String| name == "*" || name == namespace.as_str();
        (!self.limits.trusted_namespaces.iter().any(trusts)).then_some(namespace)
    }

    /// The scopes that count for an etcd.
    fn scopes<'a>(&self, entry: &'a Entry) -> impl Iterator<Item = Scope<'a>> + use<'a> {
        std::iter::once(None).chain(self.scope(entry).map(Some))
    }

    /// It names no other etcd and no position, which would tell of other tenants, and change every status at each step.
    fn waits(&self) -> Reason {
        let detail = format!("it changes at most {} etcds at a time", self.limits.at_once);
        Reason::new(Code::RolloutWaits).site(&self.site).detail(detail)
    }

    /// The brake and the waves, for one item of a change.
    fn permits(&self, entry: &Entry, item: &SmolStr, tallies: &Tallies<'_>) -> Result<(), Reason> {
        let all = || self.scopes(entry).filter_map(|scope| tallies.get(&(scope, item)));
        let failed: BTreeSet<_> = all().flat_map(|one| &one.failed).collect();
        let limit = usize::from(self.limits.halt_after);
        // A lower wave that has rejected the change never finishes it.
        if failed.len() >= limit || failed.first().is_some_and(|(wave, _)| *wave < entry.report.wave) {
            let names =
                failed.iter().take(limit).map(|(_, key)| key.to_string()).collect::<Vec<_>>().join(", ");
            let reason = Reason::new(Code::RolloutHalted).site(&self.site);
            return Err(reason
                .numbers(failed.len() as u64, limit as u64)
                .detail(format!("{item} in {names}")));
        }
        let lowest = all().filter_map(|one| one.lowest).min();
        if let Some((wave, last)) = lowest.filter(|(wave, _)| *wave < entry.report.wave) {
            return Err(self.waits().detail(format!("{} of wave {wave} goes first", last.0)));
        }
        // Otherwise more etcds could reject it than the limit says.
        let trying: usize = all().map(|one| one.trying).sum();
        if failed.len() + trying >= limit { Err(self.waits()) } else { Ok(()) }
    }

    /// The ready etcds in the order in which they get places: the namespace with the fewest changes first.
    fn ready(&self) -> Vec<(u64, &Entry)> {
        let mut changes = BTreeMap::<&ObjectName, usize>::new();
        for entry in self.entries.values().filter(|entry| entry.begun_at.is_some()) {
            *changes.entry(&entry.key.namespace).or_default() += 1;
        }
        let mut ready: Vec<_> =
            self.entries.iter().filter(|(_, one)| one.stage() == Some(Stage::Ready)).collect();
        ready.sort_by_key(|(_, entry)| (entry.report.wave, entry.due_at, &entry.key));
        let mut ranked = Vec::new();
        for (ticket, entry) in ready {
            let before = changes.entry(&entry.key.namespace).or_default();
            ranked.push((*before, entry.due_at, *ticket, entry));
            *before += 1;
        }
        ranked.sort_by_key(|(before, due_at, _, entry)| (*before, *due_at, &entry.key));
        ranked.into_iter().map(|(_, _, ticket, entry)| (ticket, entry)).collect()
    }

    fn decide(&self, now: u64) -> Answers {
        let (mut tallies, mut first_wave) = (Tallies::new(), BTreeMap::<Scope<'_>, u16>::new());
        for entry in self.entries.values() {
            let (scope, wave) = (self.scope(entry), entry.report.wave);
            first_wave.entry(scope).and_modify(|first| *first = wave.min(*first)).or_insert(wave);
            entry.items().for_each(|item| tallies.entry((scope, item)).or_default().add(entry, now));
        }
        let holds = |entry: &&Entry| entry.begun_at.is_some_and(|at| now.saturating_sub(at) < PLACE_MS);
        let mut free =
            usize::from(self.limits.at_once).saturating_sub(self.entries.values().filter(holds).count());
        let is_new = self.entries.len() > 1 && now.saturating_sub(self.started_at) < GATHER_MS;
        let mut answers = Answers::new();
        for (ticket, entry) in self.ready() {
            let follows = self
                .scopes(entry)
                .any(|scope| first_wave.get(&scope).is_some_and(|first| *first < entry.report.wave));
            let is_recent = |at: u64| now.saturating_sub(at) < GATHER_MS;
            let gathers =
                is_new || (follows && is_recent(entry.due_at)) || entry.halted_at.is_some_and(is_recent);
            let refusals = entry.items().filter_map(|item| self.permits(entry, item, &tallies).err());
            let refusal = refusals.min_by_key(|reason| reason.code != Code::RolloutHalted);
            let pause =
                || format!("it allows {} s for the same commit to reach its other etcds", GATHER_MS / 1_000);
            let refusal = refusal
                .or_else(|| (free == 0).then(|| self.waits()))
                .or_else(|| gathers.then(|| self.waits().detail(pause())));
            if refusal.is_none() {
                free -= 1;
                entry
                    .items()
                    .for_each(|item| tallies.entry((self.scope(entry), item)).or_default().trying += 1);
            }
            answers.insert(ticket, refusal.map_or(Ok(()), Err));
        }
        answers
    }

    fn answer(&mut self, ticket: u64, now: u64) -> Option<Result<(), Reason>> {
        let second = now / 1_000;
        let known = self.answers.take().filter(|(at, _)| *at >= second);
        let known = known.unwrap_or_else(|| (second, self.decide(now)));
        let answer = self.answers.insert(known).1.get(&ticket).cloned()?;
        if answer.as_ref().is_err_and(|reason| reason.code == Code::RolloutHalted) {
            self.entries.get_mut(&ticket)?.halted_at = Some(now);
        }
        Some(answer)
    }

    /// Clocks that disagree make sites admit at the same time, and never make one wait for another.
    fn has_turn(&self, unix_s: u64) -> bool {
        let sites: BTreeSet<_> =
            self.entries.values().filter_map(|entry| entry.report.executor.as_ref()).collect();
        let mut turns = (0..).zip(&sites).filter(|(turn, _)| unix_s / TURN_S % sites.len() as u64 == *turn);
        sites.len() < 2
            || (unix_s % TURN_S < TURN_S - TURN_END_S && turns.any(|(_, site)| **site == self.site))
    }
}

/// The queue of a site, which its controllers share.
#[derive(Debug, Clone)]
pub struct Rollouts(Arc<Mutex<Queue>>);

impl Rollouts {
    /// The queue of an agent that starts now.
    pub fn new(site: SiteName, limits: Limits, now: u64) -> Self {
        let entries = BTreeMap::new();
        Self(Arc::new(Mutex::new(Queue {
            site,
            limits,
            entries,
            tickets: 0,
            started_at: now,
            answers: None,
        })))
    }

    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds an etcd, for as long as the ticket lives.
    pub fn enter(&self, key: FederationKey, now: u64) -> Ticket {
        let mut queue = self.lock();
        queue.tickets += 1;
        let (number, report) = (queue.tickets, Report { wave: u16::MAX, executor: None, change: None });
        queue.entries.insert(
            number,
            Entry { key, report, due_at: now, stage_at: now, begun_at: None, halted_at: None },
        );
        queue.answers = None;
        drop(queue);
        Ticket { rollouts: self.clone(), number }
    }
}

/// The entry of one etcd.
#[derive(Debug)]
pub struct Ticket {
    rollouts: Rollouts,
    number: u64,
}

impl Ticket {
    /// Takes the present state of the etcd.
    pub fn report(&self, report: Report, now: u64) {
        let mut queue = self.rollouts.lock();
        if let Some(entry) = queue.entries.get_mut(&self.number).filter(|entry| entry.report != report) {
            entry.set(report, now);
            queue.answers = None;
        }
    }

    /// Takes a place for the change that was reported as ready.
    pub fn take_place(&self, now: u64, unix_s: u64) -> Result<(), Reason> {
        let mut queue = self.rollouts.lock();
        queue.answer(self.number, now).unwrap_or_else(|| Err(queue.waits()))?;
        if !queue.has_turn(unix_s) {
            return Err(queue.waits());
        }
        if let Some(entry) = queue.entries.get_mut(&self.number) {
            let change = entry.report.change.clone().map(|change| Change { stage: Stage::Trying, ..change });
            entry.set(Report { change, ..entry.report.clone() }, now);
        }
        queue.answers = None;
        drop(queue);
        Ok(())
    }

    /// Whether a ready change would get another answer than this one.
    pub fn has_news(&self, held: &Reason, now: u64) -> bool {
        self.rollouts.lock().answer(self.number, now).is_some_and(|answer| answer.as_ref() != Err(held))
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let mut queue = self.rollouts.lock();
        queue.entries.remove(&self.number);
        queue.answers = None;
    }
}

#[cfg(test)]
mod tests;
