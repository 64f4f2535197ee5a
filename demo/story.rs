//! The output of the demo: text while it runs, and optionally one JSON object at the end.

use std::io::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use quorate_cli::cmd::demo::Output;
use quorate_link::clock::Clock;
use serde::Serialize;

/// Prints the output.
#[derive(Debug, Clone)]
pub(crate) struct Story {
    output: Output,
    clock: Clock,
    /// The time on the clock that is printed as zero, in milliseconds.
    zero: Arc<AtomicU64>,
}

impl Story {
    /// Starts the output.
    pub(crate) fn new(output: Output, clock: Clock) -> Self {
        Self { output, clock, zero: Arc::default() }
    }

    /// Prints times relative to now from here on; returns the time on the clock.
    pub(crate) fn begin_to_count(&self) -> Duration {
        let now = self.clock.elapsed();
        self.zero.store(u64::try_from(now.as_millis()).unwrap_or(0), Ordering::Relaxed);
        now
    }

    /// A headline.
    pub(crate) fn chapter(&self, text: &str) {
        self.line(&format!("\n== {text}"));
    }

    /// Converts a time on the clock to the seconds that are printed.
    pub(crate) fn seconds(&self, time: Duration) -> f64 {
        time.saturating_sub(Duration::from_millis(self.zero.load(Ordering::Relaxed))).as_secs_f64()
    }

    /// An event, with the current time.
    pub(crate) fn announce(&self, text: &str) {
        let time = self.seconds(self.clock.elapsed());
        self.line(&format!("{time:7.2} s  {text}"));
    }

    /// Details of the previous event.
    pub(crate) fn more(&self, text: &str) {
        for line in text.lines() {
            self.line(&format!("           {line}"));
        }
    }

    /// A plain line. It ignores a closed output, because the demo still has to remove its processes and files.
    pub(crate) fn line(&self, text: &str) {
        let _ = match self.output {
            Output::Text => writeln!(std::io::stdout(), "{text}"),
            Output::Json => writeln!(std::io::stderr(), "{text}"),
        };
    }

    /// The result as the last line of stdout.
    pub(crate) fn result(&self, result: &impl Serialize) {
        if self.output == Output::Json
            && let Ok(text) = serde_json::to_string(result)
        {
            let _ = writeln!(std::io::stdout(), "{text}");
        }
    }
}
