//! `e2e/results.txt`: the last result of each case. Pure.

use std::collections::BTreeMap;
use std::fmt;

use anyhow::{Context as _, Result};
use jiff::Timestamp;

use super::case::without_minor;
use super::code::digest;

/// Where the results are kept, from the root of the checkout.
pub(crate) const FILE: &str = "e2e/results.txt";

const HEAD: &str = "\
# Written by the tests, and read by `make verdict`. Do not edit it.
# case, outcome, hash of what the case depends on, seconds, end of the last run, end of the last pass, checksum
";

/// What is known of a case.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum State {
    Failed,
    /// It has passed after a failure with the same code.
    Unreliable,
    /// It has never run.
    Missing,
    /// Its result is for other code.
    Old,
    /// The machine lacks what the case needs.
    NotShown,
    Passed,
}

impl State {
    pub(crate) const ALL: [Self; 6] =
        [Self::Failed, Self::Unreliable, Self::Missing, Self::Old, Self::NotShown, Self::Passed];

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Failed => "failed",
            Self::Unreliable => "unreliable",
            Self::Missing => "missing",
            Self::Old => "old",
            Self::NotShown => "not_shown",
            Self::Passed => "passed",
        }
    }

    /// Whether there is evidence against the code.
    pub(crate) const fn is_red(self) -> bool {
        matches!(self, Self::Failed | Self::Unreliable)
    }
}

/// The last run of a case.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Record {
    pub(crate) state: State,
    pub(crate) key: String,
    pub(crate) seconds: u64,
    pub(crate) ended: Timestamp,
    /// When it has passed last, with whatever code.
    pub(crate) passed: Option<Timestamp>,
}

impl Record {
    /// What is known after a further run with the code that has this key.
    fn followed_by(&self, outcome: State, key: &str) -> State {
        match (outcome, self.state.is_red() && self.key == key) {
            (State::Passed, true) => State::Unreliable,
            (State::NotShown, true) => self.state,
            _ => outcome,
        }
    }
}

/// The records by the names of their cases.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Records(pub(crate) BTreeMap<String, Record>);

impl Records {
    /// Reads the file. After a merge it may have several lines for one case.
    pub(crate) fn parse(text: &str) -> Result<Self> {
        let mut records = Self::default();
        let lines = text.trim_start_matches('\u{feff}').lines().zip(1..);
        for (line, number) in lines.filter(|(line, _)| !line.is_empty() && !line.starts_with('#')) {
            let (case, record) = parse_line(line).with_context(|| {
                format!("{FILE}:{number} was not written by the tests: restore the line, or delete it")
            })?;
            records.merge(case, record);
        }
        Ok(records)
    }

    /// Adds the lines that these patches of the file have added, so that a deleted line does not make its case older.
    pub(crate) fn recall(&mut self, patches: &str) {
        for (case, record) in patches.lines().filter_map(|line| parse_line(line.strip_prefix('+')?)) {
            self.merge(case, record);
        }
    }

    /// The later run counts, but it does not clear a failure with the same code.
    fn merge(&mut self, case: &str, record: Record) {
        let known = self.0.remove(case).unwrap_or_else(|| record.clone());
        let (earlier, mut later) = if known.ended < record.ended { (known, record) } else { (record, known) };
        later.state = earlier.followed_by(later.state, &later.key);
        later.passed = later.passed.max(earlier.passed);
        self.0.insert(case.to_owned(), later);
    }

    /// Adds a run, which has passed, has failed or was not shown. Only other code clears a failure.
    pub(crate) fn add(&mut self, case: &str, outcome: State, key: String, seconds: u64, ended: Timestamp) {
        let before = self.0.get(case);
        let state = before.map_or(outcome, |before| before.followed_by(outcome, &key));
        let passed =
            if outcome == State::Passed { Some(ended) } else { before.and_then(|before| before.passed) };
        // A failure may take a moment, or as long as its deadlines.
        let seconds = before
            .filter(|_| outcome != State::Passed && passed.is_some())
            .map_or(seconds, |before| before.seconds);
        self.0.insert(case.to_owned(), Record { state, key, seconds, ended, passed });
    }

    /// Forgets the cases that are not on the list, with whatever minor of etcd.
    pub(crate) fn keep_only(&mut self, list: &[String]) {
        self.0.retain(|case, _| is_listed(case, list));
    }

    /// The list has each case on one minor of etcd. A case that has failed on another one is due there until it passes,
    /// and is known for the rest of the run that began at `since`.
    pub(crate) fn with_failed_minors(&self, mut list: Vec<String>, since: Timestamp) -> Vec<String> {
        for (case, record) in &self.0 {
            if (record.state.is_red() || record.ended >= since)
                && !list.contains(case)
                && is_listed(case, &list)
            {
                list.push(case.clone());
            }
        }
        list
    }

    /// What is known of a case for the code with this key.
    pub(crate) fn state(&self, case: &str, key: &str) -> State {
        self.0
            .get(case)
            .map_or(State::Missing, |record| if record.key == key { record.state } else { State::Old })
    }
}

fn is_listed(case: &str, list: &[String]) -> bool {
    let name = without_minor(case);
    list.iter().any(|known| known == case || name.is_some_and(|name| without_minor(known) == Some(name)))
}

fn checksum(line: &str) -> String {
    digest(line.as_bytes()).split_off(12)
}

fn parse_line(line: &str) -> Option<(&str, Record)> {
    let (line, _) = line.rsplit_once(' ').filter(|(line, sum)| checksum(line) == *sum)?;
    let [case, state, key, seconds, ended, passed] = line.split(' ').collect::<Vec<_>>().try_into().ok()?;
    let record = Record {
        state: State::ALL.into_iter().find(|known| known.name() == state)?,
        key: key.to_owned(),
        seconds: seconds.parse().ok()?,
        ended: ended.parse().ok()?,
        passed: passed.parse().ok(),
    };
    Some((case, record))
}

impl fmt::Display for Records {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(HEAD)?;
        for (case, Record { state, key, seconds, ended, passed }) in &self.0 {
            let passed = passed.map_or_else(|| "never".to_owned(), |passed| format!("{passed:.0}"));
            let line = format!("{case} {} {key} {seconds} {ended:.0} {passed}", state.name());
            writeln!(f, "{line} {}", checksum(&line))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::State::{Failed, Missing, NotShown, Old, Passed, Unreliable};
    use super::*;

    fn after(runs: &[(State, &str)]) -> Records {
        let mut records = Records::default();
        for ((outcome, key), second) in runs.iter().zip(1..) {
            records.add("a", *outcome, (*key).to_owned(), 7, Timestamp::from_second(second).unwrap());
        }
        records
    }

    #[test]
    fn only_other_code_clears_a_failure() {
        for (runs, state) in [
            (&[][..], Missing),
            (&[(Passed, "now")], Passed),
            (&[(Passed, "before")], Old),
            (&[(Failed, "before")], Old),
            (&[(Passed, "now"), (Failed, "now")], Failed),
            (&[(Failed, "now"), (Passed, "now")], Unreliable),
            (&[(Failed, "now"), (Passed, "now"), (Passed, "now")], Unreliable),
            (&[(Failed, "now"), (NotShown, "now"), (Passed, "now")], Unreliable),
            (&[(NotShown, "now"), (Passed, "now")], Passed),
            (&[(Failed, "before"), (Passed, "now")], Passed),
        ] {
            assert_eq!(after(runs).state("a", "now"), state, "{runs:?}");
        }
    }

    #[test]
    fn a_failure_keeps_the_time_of_the_last_pass() {
        let records = after(&[(Passed, "before"), (Failed, "now")]);
        assert_eq!(records.0["a"].passed.map(Timestamp::as_second), Some(1));
    }

    #[test]
    fn a_merge_keeps_the_failure_of_the_other_branch() {
        let (failed, passed) = (after(&[(Failed, "k")]), after(&[(Passed, "l"), (Passed, "k")]));
        for text in [format!("{failed}{passed}"), format!("{passed}{failed}")] {
            assert_eq!(Records::parse(&text).unwrap().state("a", "k"), Unreliable);
        }
    }

    #[test]
    fn a_line_that_was_deleted_or_reverted_is_recalled() {
        let (first, second) = (after(&[(Passed, "k")]), after(&[(Passed, "k"), (Passed, "l")]));
        let patches = format!("+++ b/{FILE}\n{second}{first}").replace("\na ", "\n+a ");
        for mut records in [Records::default(), first] {
            records.recall(&patches);
            assert_eq!(records, second);
        }
    }

    #[test]
    fn a_failure_on_another_minor_is_due_until_it_passes_there() {
        let (mut records, list) = (Records::default(), vec!["a::etcd_3_6".to_owned()]);
        for case in ["a::etcd_3_5", "a::etcd_3_6", "gone::etcd_3_5"] {
            records.add(case, Failed, "k".into(), 1, Timestamp::UNIX_EPOCH);
        }
        assert_eq!(records.with_failed_minors(list.clone(), Timestamp::MAX), ["a::etcd_3_6", "a::etcd_3_5"]);
        records.add("a::etcd_3_5", Passed, "l".into(), 1, Timestamp::UNIX_EPOCH);
        assert_eq!(records.with_failed_minors(list.clone(), Timestamp::MAX), list);
        assert_eq!(records.with_failed_minors(list, Timestamp::UNIX_EPOCH).len(), 2);
    }

    #[test]
    fn the_file_is_read_back_unless_it_was_edited() {
        let (first, second) = (after(&[(Failed, "k")]), after(&[(Failed, "k"), (Passed, "l")]));
        assert_eq!(Records::parse(&first.to_string()).unwrap(), first);
        assert_eq!(Records::parse(&format!("\u{feff}{second}").replace('\n', "\r\n")).unwrap(), second);
        assert_eq!(Records::parse(&format!("{second}{first}")).unwrap(), second);
        let error = Records::parse(&first.to_string().replace("failed", "passed")).unwrap_err();
        assert!(error.to_string().starts_with("e2e/results.txt:3 "), "{error}");
    }
}
