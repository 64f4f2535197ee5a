//! A question to an agent that is part of a longer wait.

use std::time::Duration;

use quorate_link::clock::Clock;

use crate::failure::{Exit, Failure};
use crate::output::progress::Spinner;

/// Asks again while there is no answer, until `timeout` has passed on the clock of the wait. A busy API server leaves
/// single requests unanswered while the work goes on. The question must not change anything.
pub(crate) async fn answered<T>(
    clock: &Clock,
    timeout: Duration,
    spinner: &mut Spinner,
    ask: impl AsyncFn() -> Result<T, Failure>,
) -> Result<T, Failure> {
    loop {
        match ask().await {
            Err(silence) if silence.exit == Exit::Timeout && clock.elapsed() < timeout => {
                spinner.set_message(&format!("{}; asking again", silence.causes()));
            }
            answer => return answer,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// The outcome if the first two questions fail in this way, and the number of questions.
    async fn after_two(exit: Exit, timeout: Duration) -> (Result<(), Exit>, u32) {
        let asked = Cell::new(0);
        let ask = async || {
            asked.set(asked.get() + 1);
            if asked.get() > 2 { Ok(()) } else { Err(Failure::message(exit, "no answer")) }
        };
        let answer = answered(&Clock::start(), timeout, &mut Spinner::start("waiting"), ask).await;
        (answer.map_err(|failure| failure.exit), asked.get())
    }

    #[tokio::test]
    async fn only_silence_before_the_timeout_is_asked_again() {
        assert_eq!(after_two(Exit::Timeout, Duration::MAX).await, (Ok(()), 3));
        assert_eq!(after_two(Exit::Timeout, Duration::ZERO).await, (Err(Exit::Timeout), 1));
        assert_eq!(after_two(Exit::Unsafe, Duration::MAX).await, (Err(Exit::Unsafe), 1));
    }
}
