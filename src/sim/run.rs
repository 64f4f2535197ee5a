//! Plays many histories on several threads, and sums them up.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};

use quorate_core::reason::Rule;
use serde::Serialize;

use crate::history::{Report, play};

/// Seeds that failed once. They are always played first.
const REGRESSIONS: &str = include_str!("regressions.txt");

/// The seeds of that file.
pub fn kept_seeds() -> Vec<u64> {
    let text = REGRESSIONS.lines().map(|line| line.split('#').next().unwrap_or("").trim());
    text.filter_map(|line| line.parse().ok()).collect()
}

/// Totals over many histories.
#[derive(Debug, Default, Serialize)]
pub struct Summary {
    /// Histories.
    pub histories: u64,
    /// Events.
    pub events: u64,
    /// Faults that struck.
    pub faults: u64,
    /// Steps by kind.
    pub steps: BTreeMap<&'static str, u64>,
    /// Events of the agents by reason, and refused forgeries.
    pub operations: BTreeMap<&'static str, u64>,
    /// Histories that reached the desired state.
    pub converged: u64,
    /// Histories that completed a membership operation.
    pub completed: u64,
    /// Histories with three faults or more.
    pub troubled: u64,
    /// Histories that completed an operation and had three faults or more.
    pub completed_troubled: u64,
    /// Acknowledged writes; the loss of one is a violation.
    pub writes: u64,
    /// Histories by scenario.
    pub scenarios: BTreeMap<&'static str, u64>,
    /// Broken invariants.
    pub violations: u64,
    /// Refusals by rule.
    pub refusals: BTreeMap<String, u64>,
    /// The first failed seeds.
    pub failed: Vec<u64>,
}

impl Summary {
    /// Adds a history.
    pub fn add(&mut self, report: &Report) {
        self.histories += 1;
        self.events += report.events;
        self.faults += report.faults;
        for (kind, count) in &report.steps {
            *self.steps.entry(kind).or_default() += count;
        }
        for (kind, count) in &report.operations {
            *self.operations.entry(kind).or_default() += count;
        }
        self.converged += u64::from(report.converged);
        self.completed += u64::from(report.completed);
        self.troubled += u64::from(report.faults >= 3);
        self.completed_troubled += u64::from(report.completed && report.faults >= 3);
        self.writes += report.writes as u64;
        *self.scenarios.entry(report.scenario).or_default() += 1;
        self.violations += report.violations.len() as u64;
        for (rule, count) in Rule::ALL.iter().zip(report.refusals) {
            *self.refusals.entry(rule.to_string()).or_default() += count;
        }
        if !report.violations.is_empty() {
            self.failed.push(report.seed);
            self.failed.sort_unstable();
            self.failed.truncate(20);
        }
    }

    /// Rules that never refused anything: these histories would not reveal if they were missing. I22 and I29 are about several
    /// federations, and a history has one.
    pub fn silent_rules(&self) -> Vec<String> {
        Rule::ALL
            .iter()
            .filter(|rule| !matches!(rule, Rule::I22 | Rule::I29))
            .map(ToString::to_string)
            .filter(|rule| self.refusals.get(rule).is_none_or(|n| *n == 0))
            .collect()
    }
}

/// Plays the kept seeds, then `histories` seeds from `first` on.
pub fn run(first: u64, histories: u64, threads: usize) -> Summary {
    let mut seeds = kept_seeds();
    seeds.extend(first..first.saturating_add(histories));
    let next = AtomicUsize::new(0);
    let summary = Mutex::new(Summary::default());
    let work = || {
        while let Some(seed) = seeds.get(next.fetch_add(1, Ordering::Relaxed)) {
            let report = play(*seed, None, false);
            summary.lock().unwrap_or_else(PoisonError::into_inner).add(&report);
        }
    };
    std::thread::scope(|scope| (0..threads.max(1)).for_each(|_| drop(scope.spawn(work))));
    summary.into_inner().unwrap_or_else(PoisonError::into_inner)
}
