//! Pauses between attempts.

use std::time::Duration;

use backon::{BackoffBuilder as _, ExponentialBackoff, ExponentialBuilder};

/// Each pause is twice as long as the one before, up to a limit. Up to half of it is left out at random, so that a
/// thousand federations that failed together do not retry together.
#[derive(Debug)]
pub struct Backoff {
    plan: ExponentialBuilder,
    pauses: ExponentialBackoff,
}

impl Backoff {
    /// With the upper limits of the first pause and of all.
    pub fn new(first: Duration, longest: Duration) -> Self {
        // The jitter of backon adds up to the whole pause.
        let plan = ExponentialBuilder::new().with_min_delay(first / 2).with_max_delay(longest / 2);
        let plan = plan.with_jitter().without_max_times();
        Self { plan, pauses: plan.build() }
    }

    /// The next pause.
    pub fn pause(&mut self) -> Duration {
        // There is always another one.
        self.pauses.next().unwrap_or_default()
    }

    /// Starts again with the first pause.
    pub fn reset(&mut self) {
        self.pauses = self.plan.build();
    }
}

#[test]
fn pauses_double_up_to_the_limit_and_start_again() {
    let mut backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(1));
    for _ in 0..2 {
        for most in [200, 400, 800, 1_000, 1_000, 1_000] {
            let pause = backoff.pause().as_millis();
            assert!((most / 2 - 1..=most).contains(&pause), "{pause} of {most}");
        }
        backoff.reset();
    }
}
