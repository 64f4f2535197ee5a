//! `results.txt`: the results by function, and why surviving mutants are harmless.

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;

use crate::Failure;
use crate::catalogue::Function;

const HEAD: &str = "\
# Written by `make mutants`: each function of the decision code with a hash of its text, the number of mutants that a
# test notices, and the surviving mutants. The text below a survivor explains why it changes nothing; it is kept.
";
const SURVIVOR: &str = "    ";
const REASON: &str = "        ";

/// The results of one function.
#[derive(Debug, Default, Clone)]
struct FunctionResults {
    digest: String,
    caught: usize,
    /// With their explanations; empty if there is none yet.
    survivors: BTreeMap<String, String>,
}

/// The results by file and function name.
#[derive(Debug, Default)]
pub(crate) struct Record(BTreeMap<(String, String), FunctionResults>);

/// Totals over all functions.
#[derive(Debug, Serialize)]
pub(crate) struct Figures {
    pub(crate) mutants: usize,
    pub(crate) survivors: usize,
    pub(crate) survivors_unexplained: usize,
}

impl Record {
    pub(crate) fn read(text: &str) -> Result<Self, Failure> {
        let (mut record, mut last, mut survivor) = (Self::default(), None, None);
        for (i, line) in
            text.lines().enumerate().filter(|(_, line)| !line.starts_with('#') && !line.is_empty())
        {
            let wrong = || format!("results.txt:{}: not understood", i + 1);
            let known = last.as_ref().and_then(|last| record.0.get_mut(last));
            if let Some(reason) = line.strip_prefix(REASON) {
                let survivor = survivor.as_ref().ok_or_else(wrong)?;
                let kept = known.and_then(|known| known.survivors.get_mut(survivor)).ok_or_else(wrong)?;
                if !kept.is_empty() {
                    kept.push(' ');
                }
                kept.push_str(reason);
            } else if let Some(name) = line.strip_prefix(SURVIVOR) {
                known.ok_or_else(wrong)?.survivors.insert(name.to_owned(), String::new());
                survivor = Some(name.to_owned());
            } else {
                let mut words = line.splitn(4, ' ');
                let mut word = || words.next().ok_or_else(wrong);
                let (digest, caught, file, name) = (word()?, word()?, word()?, word()?);
                let key = (file.to_owned(), name.to_owned());
                let known = FunctionResults {
                    digest: digest.to_owned(),
                    caught: caught.parse()?,
                    ..FunctionResults::default()
                };
                record.0.insert(key.clone(), known);
                last = Some(key);
            }
        }
        Ok(record)
    }

    /// Removes functions that no longer exist.
    pub(crate) fn forget(&mut self, functions: &[Function]) {
        self.0.retain(|(file, name), _| functions.iter().any(|f| f.file == *file && f.name == *name));
    }

    /// Whether this version of the function was tried and all its survivors are explained.
    pub(crate) fn knows(&self, function: &Function) -> bool {
        let settled = |known: &FunctionResults| known.survivors.values().all(|reason| !reason.is_empty());
        self.0.get(&key(function)).is_some_and(|known| known.digest == function.digest && settled(known))
    }

    /// Stores the results of one function. Mutants that survived before keep their explanations.
    pub(crate) fn learn(&mut self, function: &Function, caught: usize, survivors: &[String]) {
        let known = self.0.entry(key(function)).or_default();
        let reason = |what: &String| known.survivors.get(what).cloned().unwrap_or_default();
        let survivors = survivors.iter().map(|what| (what.clone(), reason(what))).collect();
        *known = FunctionResults { digest: function.digest.clone(), caught, survivors };
    }

    pub(crate) fn figures(&self) -> Figures {
        let survivors: Vec<&String> = self.0.values().flat_map(|known| known.survivors.values()).collect();
        Figures {
            mutants: survivors.len() + self.0.values().map(|known| known.caught).sum::<usize>(),
            survivors: survivors.len(),
            survivors_unexplained: survivors.iter().filter(|reason| reason.is_empty()).count(),
        }
    }
}

fn key(function: &Function) -> (String, String) {
    (function.file.clone(), function.name.clone())
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(HEAD)?;
        for ((file, name), known) in &self.0 {
            writeln!(f, "{} {} {file} {name}", known.digest, known.caught)?;
            for (what, reason) in &known.survivors {
                writeln!(f, "{SURVIVOR}{what}")?;
                if !reason.is_empty() {
                    writeln!(f, "{REASON}{reason}")?;
                }
            }
        }
        Ok(())
    }
}
