//! Waits in several clusters at once, with one spinner.

use std::cell::RefCell;
use std::time::Duration;

use quorate_link::clock::Clock;

use crate::failure::{Exit, Failure};
use crate::output::progress::Spinner;

const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The result of one check.
pub(super) enum Polled<T> {
    Done(T),
    /// What is still missing.
    Pending(String),
}

pub(super) struct Progress {
    spinner: RefCell<Spinner>,
    timeout: Duration,
}

impl Progress {
    pub(super) fn start(timeout: Duration) -> Self {
        Self { spinner: RefCell::new(Spinner::start("reading the clusters")), timeout }
    }

    pub(super) fn show(&self, text: &str) {
        self.spinner.borrow_mut().set_message(text);
    }

    /// Prints a line that stays.
    pub(super) fn done(&self, text: &str) {
        self.spinner.borrow_mut().keep(text);
    }

    /// Repeats a check in one cluster, also while that does not answer. `hint` is for the timeout.
    pub(super) async fn until<T>(
        &self,
        site: &str,
        hint: &str,
        check: impl AsyncFn() -> Result<Polled<T>, Failure>,
    ) -> Result<T, Failure> {
        let (clock, mut shown) = (Clock::start(), String::new());
        loop {
            let late = clock.elapsed() >= self.timeout;
            let missing = match check().await {
                Ok(Polled::Done(value)) => return Ok(value),
                Ok(Polled::Pending(missing)) => format!("{site}: {missing}"),
                Err(failure) if failure.exit == Exit::Unreachable && !late => {
                    format!("{site}: no answer yet")
                }
                Err(failure) => return Err(failure),
            };
            if late {
                return Err(Failure::message(
                    Exit::Timeout,
                    format!("timed out after {} s: {missing}", self.timeout.as_secs()),
                )
                .hint(hint));
            }
            if missing != shown {
                self.show(&missing);
                shown = missing;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
