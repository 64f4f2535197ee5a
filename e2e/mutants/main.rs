//! `quorate-mutants MUTANTS.json FOLDER [--all]`: finds mutants of the decision code that no test notices.
//!
//! cargo-mutants lists the mutants. All of them are built into one program, and an environment variable selects one: a
//! build takes minutes and a trial a second, so all can be tried. The results are stored in `results.txt`.

mod catalogue;
mod conditions;
mod record;
mod trial;
mod weave;
mod workshop;

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::hash::{BuildHasher as _, RandomState};
use std::path::Path;
use std::process::ExitCode;

use catalogue::Function;
use record::Record;
use trial::Trials;
use workshop::Workshop;

/// Percentage of unchanged mutants that is tried again each time, so that a deleted test is noticed eventually.
const RETRIED_PERCENT: usize = 5;
/// Percentage of mutants that may survive, each with an explanation.
const SURVIVORS_PERCENT: usize = 3;
/// Both are relative to the root of the project, where the program runs.
const CORE: &str = "src/core";
const RECORD: &str = "e2e/mutants/results.txt";

type Failure = Box<dyn Error + Send + Sync>;

fn main() -> Result<ExitCode, Failure> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let (list, folder, all) = match arguments.as_slice() {
        [list, folder] => (list, folder, false),
        [list, folder, all] if all == "--all" => (list, folder, true),
        _ => return Err("usage: quorate-mutants MUTANTS.json FOLDER [--all]".into()),
    };
    let functions = catalogue::read(&std::fs::read_to_string(list)?, Path::new(CORE))?;
    let mut record = Record::read(&std::fs::read_to_string(RECORD).unwrap_or_default())?;
    record.forget(&functions);
    let due = due(&functions, &record, all);
    let number: usize = due.iter().map(|function| function.mutants.len()).sum();
    eprintln!("{number} mutants in {} functions, of {} functions", due.len(), functions.len());
    if !due.is_empty() {
        try_all(&due, Path::new(folder), &mut record)?;
    }
    std::fs::write(RECORD, record.to_string())?;
    let figures = record.figures();
    println!("{}", serde_json::to_string(&figures)?);
    let good =
        figures.survivors_unexplained == 0 && figures.survivors * 100 <= figures.mutants * SURVIVORS_PERCENT;
    Ok(if good { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Selects the functions to try: those that have changed, and a part of the rest.
fn due<'a>(functions: &'a [Function], record: &Record, all: bool) -> Vec<&'a Function> {
    let total: usize = functions.iter().map(|function| function.mutants.len()).sum();
    let (mut due, known): (Vec<&Function>, Vec<&Function>) =
        functions.iter().partition(|function| all || !record.knows(function));
    let mut again = 0;
    for function in shuffled(known) {
        if again * 100 >= total * RETRIED_PERCENT {
            break;
        }
        again += function.mutants.len();
        due.push(function);
    }
    due
}

/// In random order.
fn shuffled(mut functions: Vec<&Function>) -> Vec<&Function> {
    let random = RandomState::new();
    functions.sort_by_cached_key(|function| random.hash_one((&function.file, &function.name)));
    functions
}

/// Tries the mutants and stores the results after each function, so that an interrupted run can be continued.
fn try_all(due: &[&Function], folder: &Path, record: &mut Record) -> Result<(), Failure> {
    let shop = Workshop::open(&std::path::absolute(CORE)?, folder)?;
    let mut left_out = BTreeSet::new();
    let woven = loop {
        let mut woven = weave::weave(due, Path::new(CORE), &left_out)?;
        let broken = shop.check(&mut woven)?;
        if broken.is_empty() {
            break woven;
        }
        eprintln!("{} do not compile", broken.len());
        left_out.extend(broken);
    };
    // Functions without a mutant that compiles are recorded, too.
    for (_, function) in due.iter().enumerate().filter(|(i, _)| woven.number_of(*i) == 0) {
        record.learn(function, 0, &[]);
    }
    let trials = Trials::prepare(&shop.build()?)?;
    let mut outcomes: BTreeMap<usize, (usize, Vec<String>)> = BTreeMap::new();
    trials.run(&woven, |number, caught| {
        let (i, index) = woven.origin(number);
        let (all, survivors) = outcomes.entry(i).or_default();
        *all += 1;
        if !caught {
            let what = &due[i].mutants[index].what;
            eprintln!("no test notices in {} {}: {what}", due[i].file, due[i].name);
            survivors.push(what.clone());
        }
        if *all == woven.number_of(i) {
            record.learn(due[i], *all - survivors.len(), survivors);
            std::fs::write(RECORD, record.to_string())?;
        }
        Ok(())
    })
}
