//! Finds the tests that reach a function, and whether one of them fails with a mutant.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use crate::Failure;
use crate::weave::Woven;

/// A mutant that never ends is noticed as well: after this, plus ten times what the tests need.
const TRIAL_TIMEOUT: Duration = Duration::from_secs(10);
/// The limit for memory: a mutant that allocates without end is noticed as well.
const MEMORY: &str = "--as=4294967296";

/// It takes as long as all other tests together, for each survivor. Smaller fleets reach the same code.
const LEFT_OUT: &str = "::of_200_etcds_";

struct Test {
    program: PathBuf,
    name: String,
    took: Duration,
    reached: BTreeSet<usize>,
}

/// All tests, with the functions that each one reaches.
pub(crate) struct Trials {
    /// Sorted by duration, the fastest first.
    tests: Vec<Test>,
}

impl Trials {
    /// Runs each test alone, to record which functions it reaches.
    pub(crate) fn prepare(programs: &[PathBuf]) -> Result<Self, Failure> {
        let mut names = Vec::new();
        for program in programs {
            let list = Command::new(program).args(["--list", "--format", "terse"]).output()?;
            let list = String::from_utf8(list.stdout)?;
            names.extend(
                list.lines().filter_map(|line| Some((program, line.strip_suffix(": test")?.to_owned()))),
            );
        }
        names.retain(|(_, name)| !name.contains(LEFT_OUT));
        let tests = Mutex::new(Vec::new());
        side_by_side(names.len(), |i| {
            let (program, name) = &names[i];
            let file = program.with_extension(format!("reached-{i}"));
            let start = now();
            let output = Command::new(program)
                .args(["--exact", name])
                .env("QUORATE_REACHED", &file)
                .env_remove("QUORATE_SUITE")
                .output()?;
            let took = start.elapsed();
            if !output.status.success() {
                return Err(format!("{name} fails without a mutant").into());
            }
            let reached = std::fs::read_to_string(&file).unwrap_or_default();
            let _ = std::fs::remove_file(&file);
            let reached = reached.lines().map(str::parse).collect::<Result<_, _>>()?;
            lock(&tests).push(Test { program: (*program).clone(), name: name.clone(), took, reached });
            Ok(())
        })?;
        let mut tests = tests.into_inner().unwrap_or_else(std::sync::PoisonError::into_inner);
        tests.sort_by_key(|test| test.took);
        let total: Duration = tests.iter().map(|test| test.took).sum();
        eprintln!("{} tests, {:.1} s one after the other", tests.len(), total.as_secs_f64());
        Ok(Self { tests })
    }

    /// Tries each mutant, and reports whether a test failed.
    pub(crate) fn run(
        &self,
        woven: &Woven,
        report: impl FnMut(usize, bool) -> Result<(), Failure> + Send,
    ) -> Result<(), Failure> {
        let (numbers, report) = (woven.numbers(), Mutex::new((0, report)));
        side_by_side(numbers.len(), |i| {
            let caught = self.caught(numbers[i], woven.origin(numbers[i]).0)?;
            let mut report = lock(&report);
            report.0 += 1;
            if report.0 % 50 == 0 {
                eprintln!("{} of {}", report.0, numbers.len());
            }
            (report.1)(numbers[i], caught)
        })
    }

    /// Runs the fastest tests first, in groups whose time limit grows fourfold.
    fn caught(&self, mutant: usize, function: usize) -> Result<bool, Failure> {
        let mut tests = self.tests.iter().filter(|test| test.reached.contains(&function)).peekable();
        let mut limit = Duration::from_millis(100);
        while tests.peek().is_some() {
            let (mut group, mut took) = (BTreeMap::<_, Vec<_>>::new(), Duration::ZERO);
            while let Some(test) = tests.next_if(|test| group.is_empty() || took + test.took <= limit) {
                took += test.took;
                group.entry(&test.program).or_default().push(test.name.as_str());
            }
            for (program, names) in group {
                if !Self::pass(program, &names, mutant, TRIAL_TIMEOUT + took * 10)?.status.success() {
                    return Ok(true);
                }
            }
            limit *= 4;
        }
        Ok(false)
    }

    fn pass(program: &Path, tests: &[&str], mutant: usize, timeout: Duration) -> Result<Output, Failure> {
        let command = ["prlimit", MEMORY, "timeout", &timeout.as_secs().to_string()].map(str::to_owned);
        Ok(Command::new(&command[0])
            .args(&command[1..])
            .arg(program)
            .args(["--test-threads", "1", "--exact"])
            .args(tests)
            .env("QUORATE_MUTANT", mutant.to_string())
            .env_remove("QUORATE_SUITE")
            .output()?)
    }
}

#[expect(clippy::disallowed_methods, reason = "how long a test takes decides when it is tried")]
fn now() -> std::time::Instant {
    std::time::Instant::now()
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}

/// Runs `work` for all numbers below `number`, on every processor; stops at the first error.
fn side_by_side(number: usize, work: impl Fn(usize) -> Result<(), Failure> + Sync) -> Result<(), Failure> {
    let (next, threads) = (AtomicUsize::new(0), std::thread::available_parallelism()?.get());
    std::thread::scope(|scope| {
        let one = || {
            while let Some(i) = Some(next.fetch_add(1, Ordering::Relaxed)).filter(|i| *i < number) {
                work(i).inspect_err(|_| next.store(number, Ordering::Relaxed))?;
            }
            Ok(())
        };
        let workers: Vec<_> = (0..threads).map(|_| scope.spawn(one)).collect();
        workers
            .into_iter()
            .try_for_each(|worker| worker.join().unwrap_or_else(|_| Err("a worker died".into())))
    })
}
