//! Cases, and the program that runs them as single tests.
//!
//! `QUORATE_SUITE` selects them. Without it the cases of the gate run. With `all` every case runs on one minor of etcd,
//! and with the name of a [`Suite`] its cases run on all their minors. `QUORATE_MINORS` names other minors.

use std::process::ExitCode;

use anyhow::{Context as _, Result, ensure};
pub use quorate_link::etcd::Minor;
use quorate_verdict::report::OUTCOME;
use serde::Serialize;
use serde_json::Value;

/// All minors that are supported.
pub const ALL: &[Minor] = &[Minor::V3_5, Minor::V3_6, Minor::V3_7];

/// What a case has measured.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Outcome {
    /// Acknowledged writes.
    pub acknowledged: usize,
    /// Acknowledged writes that are missing at some voter.
    pub lost: usize,
    /// The number of cluster ids that were ever seen.
    pub cluster_ids: usize,
    /// The smallest margin that was observed.
    pub smallest_margin: Option<i64>,
    /// Voters at the end.
    pub voters: usize,
    /// The longest gap between acknowledged writes during planned changes.
    pub planned_gap_ms: Option<u64>,
    /// The longest gap between two renewals of a lease.
    pub lease_gap_ms: Option<u64>,
    /// From a changed setting until all voters run with it.
    pub rolling_restart_s: Option<u64>,
    /// From the command that ends a NOSPACE alarm to the next acknowledged write.
    pub nospace_s: Option<u64>,
    /// From the spec that ends a hibernation to the next acknowledged writes.
    pub wake_s: Option<u64>,
}

/// One case.
#[derive(Debug, Clone, Copy)]
pub struct Case {
    name: &'static str,
    minors: &'static [Minor],
    gate: &'static [Minor],
    figures: &'static [&'static str],
    run: fn(Minor) -> Result<Outcome>,
}

impl Case {
    /// A case for every minor of etcd. The path of its module precedes the name.
    pub const fn new(name: &'static str, run: fn(Minor) -> Result<Outcome>) -> Self {
        Self { name, minors: ALL, gate: &[], figures: &[], run }
    }

    /// It runs only on these minors.
    #[must_use]
    pub const fn on(self, minors: &'static [Minor]) -> Self {
        Self { minors, ..self }
    }

    /// It is part of `make test`, on these minors.
    #[must_use]
    pub const fn gate(self, gate: &'static [Minor]) -> Self {
        Self { gate, ..self }
    }

    /// It fails unless its [`Outcome`] has these figures.
    #[must_use]
    pub const fn measures(self, figures: &'static [&'static str]) -> Self {
        Self { figures, ..self }
    }

    /// The minors on which it runs if each case is to run once, or on the `wanted` ones where it can.
    fn once(&self, wanted: Option<&[Minor]>) -> Vec<Minor> {
        let usual = if self.gate.is_empty() { &[Minor::V3_6] } else { self.gate };
        let mut minors = self.among(wanted.unwrap_or(usual));
        minors.extend(self.minors.first().filter(|_| minors.is_empty()));
        minors
    }

    fn among(&self, wanted: &[Minor]) -> Vec<Minor> {
        self.minors.iter().copied().filter(|minor| wanted.contains(minor)).collect()
    }

    fn run(&self, minor: Minor, report: impl Fn(&Value)) -> Result<()> {
        let outcome = serde_json::to_value((self.run)(minor)?)?;
        report(&outcome);
        ensure!(outcome["lost"] == 0, "{} acknowledged writes are lost", outcome["lost"]);
        let missing: Vec<_> = self.figures.iter().filter(|figure| outcome[**figure].is_null()).collect();
        ensure!(missing.is_empty(), "these figures were not measured: {missing:?}");
        Ok(())
    }
}

/// A make target that runs a part of the cases on all their minors.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Suite {
    /// `make operations`: the life cycle of an etcd, with a writer.
    Operations,
    /// `make day2`: planned work, whose figures have limits.
    Day2,
    /// `make scenarios`: the numbered failures.
    Scenarios,
    /// `make reports`: problems that users of etcd have reported.
    Reports,
    /// `make bad-input`.
    BadInput,
    /// `make hostile`: an attacker with the certificate of one site.
    Hostile,
    /// `make test-snapshot`.
    Snapshot,
    /// `make test-backup`.
    Backup,
    /// `make compat`: beside the released program.
    Compat,
}

impl Suite {
    const NAMES: [(Self, &str); 9] = [
        (Self::Operations, "operations"),
        (Self::Day2, "day2"),
        (Self::Scenarios, "scenarios"),
        (Self::Reports, "reports"),
        (Self::BadInput, "bad-input"),
        (Self::Hostile, "hostile"),
        (Self::Snapshot, "snapshot"),
        (Self::Backup, "backup"),
        (Self::Compat, "compat"),
    ];

    fn named(name: &str) -> Result<Self> {
        let found = Self::NAMES.iter().find(|(_, known)| *known == name).map(|(suite, _)| *suite);
        let names = Self::NAMES.map(|(_, name)| name).join(", ");
        found.with_context(|| format!("QUORATE_SUITE is {name}; it can be gate, all, {names}"))
    }
}

/// The cases of one file.
#[derive(Debug, Clone, Copy)]
pub struct Cases {
    module: &'static str,
    suites: &'static [Suite],
    list: &'static [Case],
}

impl Cases {
    /// `module` is `module_path!()`.
    pub const fn of(module: &'static str, suites: &'static [Suite], list: &'static [Case]) -> Self {
        Self { module, suites, list }
    }

    /// Each case with its whole name.
    fn named(&self) -> impl Iterator<Item = (String, &'static Case)> {
        let path = self.module.split_once("::").map_or(self.module, |(_, path)| path);
        self.list.iter().map(move |case| (format!("{path}::{}", case.name), case))
    }
}

/// The name of each case, with its minors.
pub fn catalog<'a>(files: impl Iterator<Item = &'a Cases>) -> Vec<(String, &'static [Minor])> {
    files.flat_map(Cases::named).map(|(name, case)| (name, case.minors)).collect()
}

/// The main function of the test program.
pub fn main<'a>(files: impl Iterator<Item = &'a Cases>) -> Result<ExitCode> {
    let variable = |name| std::env::var(name).ok().filter(|text| !text.is_empty());
    let parse = |text: String| text.split(',').map(|minor| Ok(minor.trim().parse()?)).collect::<Result<_>>();
    let wanted: Option<Vec<Minor>> = variable("QUORATE_MINORS").map(parse).transpose()?;
    let selection = variable("QUORATE_SUITE");
    let mut trials = Vec::new();
    for file in files {
        for (name, case) in file.named() {
            let minors = match selection.as_deref() {
                None | Some("gate") => case.among(case.gate),
                Some("all") => case.once(wanted.as_deref()),
                Some(suite) if file.suites.contains(&Suite::named(suite)?) => {
                    case.among(wanted.as_deref().unwrap_or(ALL))
                }
                Some(_) => Vec::new(),
            };
            trials.extend(minors.into_iter().map(|minor| {
                let name = format!("{name}::etcd_{}", minor.to_string().replace('.', "_"));
                libtest_mimic::Trial::test(name, move || {
                    case.run(minor, |outcome| println!("{OUTCOME}{outcome}"))
                        .map_err(|error| causes(&error).into())
                })
            }));
        }
    }
    Ok(libtest_mimic::run(&libtest_mimic::Arguments::from_args(), trials).exit_code())
}

/// An error with its causes, without the backtrace.
pub fn causes(error: &anyhow::Error) -> String {
    let causes: Vec<String> = error.chain().map(ToString::to_string).collect();
    causes.join("\n  because: ")
}

#[cfg(test)]
mod tests {
    use super::Minor::{V3_5, V3_6, V3_7};
    use super::*;

    const CASE: Case = Case::new("case", |_| Ok(Outcome::default()));

    #[test]
    fn a_run_of_all_cases_leaves_none_out() {
        assert_eq!(CASE.once(None), [V3_6]);
        assert_eq!(CASE.gate(&[V3_7]).once(None), [V3_7]);
        assert_eq!(CASE.on(&[V3_5]).once(None), [V3_5]);
        assert_eq!(CASE.gate(&[V3_7]).once(Some(&[V3_5, V3_6])), [V3_5, V3_6]);
        assert_eq!(CASE.on(&[V3_6]).once(Some(&[V3_7])), [V3_6]);
    }

    #[test]
    fn a_lost_write_or_a_missing_figure_fails_its_case() {
        assert!(CASE.run(V3_6, |_| ()).is_ok());
        assert!(CASE.measures(&["wake_s"]).run(V3_6, |_| ()).is_err());
        assert!(
            Case::new("case", |_| Ok(Outcome { lost: 1, ..Outcome::default() })).run(V3_6, |_| ()).is_err()
        );
    }
}
