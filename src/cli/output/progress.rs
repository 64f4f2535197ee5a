//! A spinner and a progress bar on stderr. Without a terminal, the spinner prints one plain line per change.

use std::io::IsTerminal as _;
use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};
use quorate_backup::remote::Meter;

/// A spinner on stderr; it is cleared when dropped.
#[derive(Debug)]
pub struct Spinner {
    /// None when stderr is no terminal.
    bar: Option<ProgressBar>,
    last: String,
}

impl Spinner {
    /// Starts with what the command waits for.
    pub fn start(text: &str) -> Self {
        let mut spinner = Self { bar: None, last: String::new() };
        if std::io::stderr().is_terminal() {
            let bar = ProgressBar::new_spinner();
            bar.set_style(
                ProgressStyle::with_template("{spinner} {wide_msg} ({elapsed})")
                    .unwrap_or_else(|_| ProgressStyle::default_spinner()),
            );
            bar.enable_steady_tick(Duration::from_millis(120));
            spinner.bar = Some(bar);
        }
        spinner.set_message(text);
        spinner
    }

    /// Shows what the command waits for now; the same text again has no effect. Without a terminal, neither has one
    /// that differs only in a number of milliseconds.
    pub fn set_message(&mut self, text: &str) {
        if self.last == text || (self.bar.is_none() && timeless(&self.last) == timeless(text)) {
            return;
        }
        text.clone_into(&mut self.last);
        match &self.bar {
            Some(bar) => bar.set_message(self.last.clone()),
            None => eprintln!("{text}"),
        }
    }

    /// Prints a line that stays on the screen, for a finished step.
    pub fn keep(&mut self, text: &str) {
        match &self.bar {
            Some(bar) => bar.println(text),
            None => eprintln!("{text}"),
        }
    }
}

/// The words of a text without the numbers of milliseconds.
fn timeless(text: &str) -> Vec<&str> {
    let words: Vec<&str> = text.split(' ').collect();
    let timed =
        |at: usize| words.get(at + 1).is_some_and(|unit| unit.trim_end_matches([',', ';', '.']) == "ms");
    words.iter().enumerate().filter(|(at, _)| !timed(*at)).map(|(_, word)| *word).collect()
}

#[test]
fn texts_that_differ_only_in_an_age_are_the_same() {
    let age =
        |ms: u32, alive: u32| format!("{alive} of 3 alive; the last change is {ms} ms old, 5000 are needed");
    assert_eq!(timeless(&age(0, 2)), timeless(&age(1_250, 2)));
    assert_ne!(timeless(&age(0, 2)), timeless(&age(0, 3)));
}

impl Drop for Spinner {
    fn drop(&mut self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
    }
}

/// A progress bar with bytes, speed and remaining time. It is hidden if stderr is not a terminal.
#[derive(Debug)]
pub struct Bar {
    bar: ProgressBar,
    /// Fail on a damaged file instead of continuing without it.
    strict: bool,
}

impl Bar {
    /// Starts with the name of the work.
    pub fn start(text: &'static str) -> Self {
        let bar = ProgressBar::no_length().with_message(text);
        let style = "{msg} {bar:30} {bytes}/{total_bytes} {bytes_per_sec} {eta}";
        bar.set_style(ProgressStyle::with_template(style).unwrap_or_else(|_| ProgressStyle::default_bar()));
        Self { bar, strict: false }
    }

    /// The same, for work that must fail if a file is damaged.
    pub fn strict(text: &'static str) -> Self {
        let mut bar = Self::start(text);
        bar.strict = true;
        bar
    }

    /// Sets the number of bytes that are done and left.
    pub fn at(&self, done: u64, left: u64) {
        self.bar.set_length(done + left);
        self.bar.set_position(done);
    }
}

impl Meter for Bar {
    fn total(&self, bytes: u64) {
        self.bar.set_length(bytes);
        self.bar.set_position(0);
    }

    fn read(&self, bytes: u64) {
        self.bar.inc(bytes);
    }

    fn without(&self, text: &str) -> bool {
        if !self.strict {
            self.bar.suspend(|| eprintln!("{text}"));
        }
        !self.strict
    }
}

impl Drop for Bar {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}
