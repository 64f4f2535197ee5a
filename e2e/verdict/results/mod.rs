//! Results that outlive their run: the commands that keep them, choose the next cases by them, and show them.

mod case;
mod checkout;
mod code;
mod events;
mod plan;
mod record;
mod verdict;

use std::io::{BufRead as _, Write as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use jiff::Timestamp;

use code::Code;
use record::{Records, State};
use verdict::Verdict;

/// The exit code with which a command reports that this machine lacks what it needs.
const NOT_SHOWN_EXIT: u8 = 77;

/// They run in the root of the checkout. The list of all cases comes on stdin, a name on each line.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Prints the state of the checkout, for `keep`
    Code,
    /// Keeps the result of each case in the events of nextest on stdin, as soon as it ends
    Keep {
        /// What `code` has printed before the cases were built
        code: PathBuf,
    },
    /// Keeps the result of a case that is one command
    KeepExit {
        /// What `code` has printed before the command began
        code: PathBuf,
        /// Its name
        case: String,
        /// Its exit code; 77 means that it was not shown
        exit: u8,
        /// How long it took
        seconds: u64,
    },
    /// Prints the cases to run next, on a line for each command that runs them
    Plan {
        #[command(flatten)]
        selection: Selection,
        /// How much time there is
        #[arg(long)]
        seconds: Option<u64>,
    },
    /// Prints how the cases of a run have ended, and fails unless all have passed. Forgets cases that no longer exist
    Ran {
        #[command(flatten)]
        selection: Selection,
    },
    /// Prints what is proven for the present code, and fails unless everything is
    Show {
        /// The tier for load is due too
        #[arg(long)]
        load: bool,
        /// Name every case
        #[arg(long)]
        verbose: bool,
    },
}

/// The cases of a run. By default they are those without a result for the present code.
#[derive(Debug, clap::Args)]
pub(crate) struct Selection {
    /// Cases whose names contain one of these, with or without a result
    names: Vec<String>,
    /// All cases, with or without a result
    #[arg(long)]
    oldest: bool,
    /// The tier for load instead of the other cases
    #[arg(long)]
    load: bool,
    /// When the run began; no case runs twice in it
    #[arg(long)]
    since: Timestamp,
}

impl Command {
    /// Returns whether the answer is good.
    pub(crate) fn run(self) -> Result<bool> {
        let mut out = std::io::stdout().lock();
        match self {
            Self::Code => writeln!(out, "{}", serde_json::to_string(&checkout::code()?)?)?,
            Self::Keep { code } => {
                let before = read_code(&code)?;
                for line in std::io::stdin().lock().split(b'\n') {
                    if let Some((case, state, seconds)) = events::ended(&String::from_utf8_lossy(&line?)) {
                        keep(&before, &case, state, seconds)?;
                    }
                }
            }
            Self::KeepExit { code, case, exit, seconds } => {
                let state = match exit {
                    0 => State::Passed,
                    NOT_SHOWN_EXIT => State::NotShown,
                    _ => State::Failed,
                };
                keep(&read_code(&code)?, &case, state, seconds)?;
            }
            Self::Plan { selection, seconds } => {
                let (list, records) = cases(selection.since)?;
                let waiting = selection.waiting(&list, &records)?;
                for batch in plan::batches(waiting, &checkout::records_ever()?, seconds) {
                    writeln!(out, "{}", batch.join(" "))?;
                }
            }
            Self::Ran { selection } => return ran(&selection),
            Self::Show { load, verbose } => return show(load, verbose),
        }
        Ok(true)
    }
}

impl Selection {
    /// A result from the future is that of a machine whose clock is ahead.
    fn has_run(&self, case: &str, records: &Records) -> bool {
        records.0.get(case).is_some_and(|record| (self.since..=Timestamp::now()).contains(&record.ended))
    }

    /// The selected cases that have yet to run.
    fn waiting<'a>(&self, list: &'a [String], records: &Records) -> Result<Vec<&'a str>> {
        let mut cases = plan::selected(list, &self.names, self.load)?;
        cases.retain(|case| !self.has_run(case, records));
        if self.names.is_empty() && !self.oldest {
            let code = checkout::code()?;
            // Another machine may show what the last one could not.
            let due = [State::Missing, State::Old, State::NotShown];
            cases.retain(|case| due.contains(&records.state(case, &code.key(case))));
        }
        Ok(cases)
    }
}

/// The cases on stdin, and their results.
fn cases(since: Timestamp) -> Result<(Vec<String>, Records)> {
    let list = std::io::stdin().lock().lines().collect::<Result<Vec<_>, _>>()?;
    anyhow::ensure!(!list.is_empty(), "the list of cases is empty");
    let records = checkout::records()?;
    Ok((records.with_failed_minors(list, since), records))
}

fn read_code(file: &Path) -> Result<Code> {
    let text = std::fs::read(file).with_context(|| file.display().to_string())?;
    serde_json::from_slice(&text).with_context(|| file.display().to_string())
}

/// A case reads scripts, charts and pages while it runs. If a file has changed, its result is for neither state.
fn keep(before: &Code, case: &str, state: State, seconds: u64) -> Result<()> {
    if let Some(path) = before.difference(&checkout::code()?, case) {
        eprintln!("the result of {case} is not kept, because {path} has changed since the run began");
        return Ok(());
    }
    checkout::update(|records| records.add(case, state, before.key(case), seconds, Timestamp::now()))
}

fn ran(selection: &Selection) -> Result<bool> {
    let (list, records) = cases(selection.since)?;
    checkout::update(|records| records.keep_only(&list))?;
    let ended: Vec<_> = records.0.iter().filter(|(case, _)| selection.has_run(case, &records)).collect();
    for (case, record) in ended.iter().filter(|(_, record)| record.state != State::Passed) {
        println!("{}: {case}", record.state.name().replace('_', " "));
    }
    let count = |states: &[State]| ended.iter().filter(|(_, record)| states.contains(&record.state)).count();
    // One that is unreliable has passed in this run.
    let (passed, failed) = (count(&[State::Passed, State::Unreliable]), count(&[State::Failed]));
    let (not_shown, waiting) = (count(&[State::NotShown]), selection.waiting(&list, &records)?);
    if let Some(first) = waiting.first().filter(|_| !selection.oldest || ended.is_empty()) {
        println!("no result in this run: {first}, and {} more", waiting.len() - 1);
    }
    let waiting = waiting.len();
    println!("total: {passed} passed, {failed} failed");
    let line =
        serde_json::json!({"passed": passed, "failed": failed, "not_shown": not_shown, "not_run": waiting});
    println!("{line}");
    Ok(failed == 0 && (waiting == 0 || selection.oldest && passed > 0))
}

fn show(load: bool, verbose: bool) -> Result<bool> {
    let ((list, records), code) = (cases(Timestamp::MAX)?, checkout::code()?);
    let cases = list.iter().map(|case| (case.as_str(), records.state(case, &code.key(case)))).collect();
    let verdict = Verdict { cases, records: &records, load, verbose };
    writeln!(std::io::stdout().lock(), "{verdict}")?;
    Ok(verdict.is_green())
}
