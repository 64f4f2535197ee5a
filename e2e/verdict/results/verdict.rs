//! What is proven for the present code, and what is not. Pure.

use std::collections::BTreeMap;
use std::fmt;

use serde_json::{Value, json};

use super::case;
use super::record::{Records, State};

/// How many of the slowest cases are shown.
const SLOWEST: usize = 10;
/// More cases of one subject that are only due are counted instead of named.
const NAMED: usize = 1;

/// The state of each case.
pub(crate) struct Verdict<'a> {
    pub(crate) cases: Vec<(&'a str, State)>,
    pub(crate) records: &'a Records,
    /// Whether the tier for load is due.
    pub(crate) load: bool,
    /// Whether each case is named.
    pub(crate) verbose: bool,
}

impl Verdict<'_> {
    fn cases(&self, load: bool, state: State) -> Vec<&str> {
        let matches = |(case, found): &&(&str, State)| *found == state && case::is_load(case) == load;
        self.cases.iter().filter(matches).map(|(case, _)| *case).collect()
    }

    /// Every case that is due has passed with the present code, and no other one has failed with it.
    pub(crate) fn is_green(&self) -> bool {
        self.cases.iter().all(|(case, state)| match state {
            State::Passed => true,
            State::Failed | State::Unreliable => false,
            State::NotShown => case::is_load(case),
            State::Missing | State::Old => case::is_load(case) && !self.load,
        })
    }

    fn counts(&self, load: bool) -> Value {
        State::ALL.iter().map(|state| (state.name(), self.cases(load, *state).len())).collect()
    }

    fn write_cases(&self, f: &mut fmt::Formatter<'_>, cases: &[&str], state: State) -> fmt::Result {
        let mut subjects: BTreeMap<String, Vec<&str>> = BTreeMap::new();
        for case in cases {
            let prefix = if case::group(case) == case::KUBERNETES { "kubernetes::" } else { "" };
            subjects.entry(format!("{prefix}{}::", case::subject(case))).or_default().push(case);
        }
        for (subject, cases) in subjects {
            if cases.len() > NAMED && matches!(state, State::Missing | State::Old) && !self.verbose {
                writeln!(f, "  {subject} {} cases", cases.len())?;
                continue;
            }
            for case in cases {
                let passed = self.records.0.get(case).and_then(|record| record.passed);
                let passed = passed.map(|at| format!(", last pass {}", at.strftime("%F")));
                writeln!(f, "  {case}{}", passed.unwrap_or_default())?;
            }
        }
        Ok(())
    }
}

const fn meaning(state: State, load: bool) -> &'static str {
    match (state, load) {
        (State::Failed, _) => "repair the product or the case; make test-all ARGS=NAME runs it again",
        (State::Unreliable, _) => "they have failed and passed with the same code; repair the cause",
        (State::Missing, false) => "they have never run; make test-all runs them",
        (State::Missing, true) => "they have never run; make test-load runs them",
        (State::Old, false) => "their results are for other code; make test-all runs them",
        (State::Old, true) => "their results are for other code; make test-load runs them",
        (State::NotShown, _) => "the machine lacked processors or programs for them",
        (State::Passed, _) => "with the present code",
    }
}

impl fmt::Display for Verdict<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut times: Vec<_> = self
            .cases
            .iter()
            .filter(|(case, _)| self.load || !case::is_load(case))
            .filter_map(|(case, _)| Some((self.records.0.get(*case)?.seconds, *case)))
            .collect();
        times.sort_unstable_by(|a, b| b.cmp(a));
        if !times.is_empty() {
            writeln!(f, "slowest cases")?;
        }
        for (seconds, case) in times.iter().take(SLOWEST) {
            writeln!(f, "  {seconds:>5} s  {case}")?;
        }
        for (load, tier) in [(true, " in the tier for load"), (false, "")] {
            for state in State::ALL.into_iter().rev() {
                let cases = self.cases(load, state);
                if cases.is_empty() {
                    continue;
                }
                let name = state.name().replace('_', " ");
                writeln!(f, "{} {name}{tier}: {}", cases.len(), meaning(state, load))?;
                if state != State::Passed || self.verbose {
                    self.write_cases(f, &cases, state)?;
                }
            }
        }
        let mut line = self.counts(false);
        line["verdict"] = json!(if self.is_green() { "green" } else { "red" });
        line["load"] = self.counts(true);
        write!(f, "{line}")
    }
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::*;

    #[test]
    fn green_needs_every_case_that_is_due_and_no_failure_of_any() {
        let records = Records::default();
        let green = |case, load| -> Vec<State> {
            let verdict =
                |state| Verdict { cases: vec![(case, state)], records: &records, load, verbose: false };
            State::ALL.into_iter().filter(|state| verdict(*state).is_green()).collect()
        };
        assert_eq!(green("dist", false), [State::Passed]);
        assert_eq!(green("a::load", true), [State::NotShown, State::Passed]);
        assert_eq!(green("a::load", false), [State::Missing, State::Old, State::NotShown, State::Passed]);
    }

    #[test]
    fn failures_and_the_ten_slowest_are_named() {
        let names: Vec<String> = (0..12).map(|number| format!("a::case_{number}::etcd_3_6")).collect();
        let mut records = Records::default();
        for (name, seconds) in names.iter().zip(0..) {
            records.add(name, State::Passed, String::new(), seconds, Timestamp::UNIX_EPOCH);
        }
        let mut cases: Vec<_> = names.iter().map(|name| (name.as_str(), State::Old)).collect();
        cases[0].1 = State::Failed;
        let text = Verdict { cases, records: &records, load: false, verbose: false }.to_string();
        assert!(text.starts_with("slowest cases\n     11 s  a::case_11::etcd_3_6\n"), "{text}");
        assert!(text.contains("case_2::") && !text.contains("case_1::"), "{text}");
        assert!(
            text.contains("\n  a:: 11 cases\n") && text.contains("\n  a::case_0::etcd_3_6, last pass 1970"),
            "{text}"
        );
        let line: Value = serde_json::from_str(text.lines().next_back().unwrap()).unwrap();
        assert_eq!((&line["verdict"], &line["old"], &line["failed"]), (&json!("red"), &json!(11), &json!(1)));
    }
}
