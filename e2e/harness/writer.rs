//! A writer that records which keys were acknowledged, and when.
//!
//! It repeats the put of a key with the same value until it is acknowledged, and only then writes the next key. A key
//! that is not acknowledged may exist or not; an acknowledged key must never be lost.
//!
//! A put has a deadline of one second. It is repeated at another endpoint as soon as it fails, and also if there is no
//! response after a fifth of that time: during a change of the leader, etcd silently drops the requests that a follower
//! forwards, and a client that only waits for the deadline would measure the deadline instead of the gap.
//!
//! The writer stays with the endpoint that acknowledged last. When it gets new endpoints, it uses the first one.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt as _};
use jiff::Timestamp;
use quorate_link::clock::Clock;
use quorate_link::etcd::EtcdClient;
use quorate_link::shutdown::Shutdown;
use tokio::time::MissedTickBehavior;

/// How long a put may take.
pub const DEADLINE: Duration = Duration::from_secs(1);
/// After this time without a response the put is sent to another endpoint too.
const HEDGE_AFTER: Duration = Duration::from_millis(200);
/// Time between two puts: short enough to measure short gaps, long enough to leave the CPU to etcd.
const PACE: Duration = Duration::from_millis(7);
/// The wait after each endpoint has failed once.
const PAUSE: Duration = Duration::from_millis(20);
/// Prefix of all keys.
pub const PREFIX: &str = "quorate-demo/";

/// The key with this number.
pub fn key(number: usize) -> String {
    format!("{PREFIX}{number:09}")
}

/// Its value.
pub fn value(number: usize) -> String {
    format!("value of key {number}")
}

/// A period without an acknowledgement.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Gap {
    /// When the last acknowledgement before it came.
    pub from: Duration,
    /// When the next one came.
    pub to: Duration,
}

impl Gap {
    /// How long it took.
    pub fn length(self) -> Duration {
        self.to.saturating_sub(self.from)
    }

    /// The same in whole milliseconds.
    pub fn ms(self) -> u64 {
        ms(self.length())
    }
}

/// Whole milliseconds.
pub fn ms(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[derive(Debug, Default)]
struct Log {
    /// When key i was acknowledged.
    acknowledged: Vec<Duration>,
    /// Attempts beyond the first one of a key.
    retries: usize,
    /// When attempts ended with an error, on the clock of the machine.
    failures: Vec<Timestamp>,
    last_error: Option<String>,
}

/// A running writer.
#[derive(Clone)]
pub struct Writer {
    clock: Clock,
    clients: Arc<Mutex<Arc<[EtcdClient]>>>,
    log: Arc<Mutex<Log>>,
    shutdown: Shutdown,
}

impl Writer {
    /// Starts to write at `clients`, with times on `clock`.
    pub fn start(clients: Vec<EtcdClient>, clock: Clock) -> Self {
        Self::paced(clients, clock, PACE)
    }

    /// The same with a minimum time between two puts.
    pub fn paced(clients: Vec<EtcdClient>, clock: Clock, pace: Duration) -> Self {
        let clients = Arc::new(Mutex::new(hasty(clients)));
        let writer = Self { clock, clients, log: Arc::default(), shutdown: Shutdown::new() };
        writer.shutdown.spawn(write(writer.clone(), pace));
        writer
    }

    /// Uses other endpoints from the next key on, and starts with the first one.
    pub fn go_to(&self, clients: Vec<EtcdClient>) {
        *self.clients.lock().unwrap_or_else(PoisonError::into_inner) = hasty(clients);
    }

    fn clients(&self) -> Arc<[EtcdClient]> {
        Arc::clone(&self.clients.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn log(&self) -> MutexGuard<'_, Log> {
        self.log.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn failed(&self, error: String) {
        let mut log = self.log();
        log.failures.push(Timestamp::now());
        log.last_error = Some(error);
    }

    /// Stops it after the current put, and returns how many keys were acknowledged: all keys with a lower number.
    pub async fn stop(&self) -> usize {
        self.shutdown.finish(2 * DEADLINE).await;
        self.acknowledged()
    }

    /// How many keys are acknowledged.
    pub fn acknowledged(&self) -> usize {
        self.log().acknowledged.len()
    }

    /// How many attempts there were beyond the first one of a key.
    pub fn retries(&self) -> usize {
        self.log().retries
    }

    /// How many attempts have ended with an error.
    pub fn failures(&self) -> usize {
        self.log().failures.len()
    }

    /// How many of them had ended when an agent logged an event.
    pub fn failures_before(&self, event: Timestamp) -> usize {
        self.log().failures.iter().filter(|at| **at < event).count()
    }

    /// Why the last failed attempt failed.
    pub fn last_error(&self) -> Option<String> {
        self.log().last_error.clone()
    }

    /// When the first key was acknowledged.
    pub fn first(&self) -> Option<Duration> {
        self.log().acknowledged.first().copied()
    }

    /// When the last key was acknowledged.
    pub fn last(&self) -> Option<Duration> {
        self.log().acknowledged.last().copied()
    }

    /// The longest gap that overlaps the time from `from` to `to`; a gap that has not ended yet counts until now.
    pub fn longest_gap(&self, from: Duration, to: Duration) -> Gap {
        longest(&self.log().acknowledged, self.clock.elapsed(), from, to)
    }

    /// The longest gap of those that begin between `from` and `to`.
    pub fn longest_gap_beginning(&self, from: Duration, to: Duration) -> Gap {
        let log = self.log();
        let gaps = gaps(&log.acknowledged, self.clock.elapsed());
        gaps.filter(|gap| gap.from >= from && gap.from <= to)
            .max_by_key(|gap| gap.length())
            .unwrap_or_default()
    }
}

impl std::fmt::Debug for Writer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Writer").field("log", &self.log).finish_non_exhaustive()
    }
}

fn gaps(acknowledged: &[Duration], now: Duration) -> impl Iterator<Item = Gap> {
    let ends = acknowledged.iter().skip(1).copied().chain([now]);
    acknowledged.iter().zip(ends).map(|(from, to)| Gap { from: *from, to })
}

fn longest(acknowledged: &[Duration], now: Duration, from: Duration, to: Duration) -> Gap {
    gaps(acknowledged, now)
        .filter(|gap| gap.to >= from && gap.from <= to)
        .max_by_key(|gap| gap.length())
        .unwrap_or_default()
}

fn hasty(clients: Vec<EtcdClient>) -> Arc<[EtcdClient]> {
    clients.into_iter().map(|client| client.with_deadline(DEADLINE)).collect()
}

async fn write(writer: Writer, pace: Duration) {
    let mut pace = tokio::time::interval(pace);
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut clients = writer.clients();
    let mut at = 0;
    for number in 0.. {
        let now = writer.clients();
        if !Arc::ptr_eq(&now, &clients) {
            (clients, at) = (now, 0);
        }
        let Some(acknowledged_by) = put(&clients, at, number, &writer).await else { return };
        at = acknowledged_by;
        writer.log().acknowledged.push(writer.clock.elapsed());
        pace.tick().await;
        if writer.shutdown.started() {
            return;
        }
    }
}

/// Writes one key, starting at the endpoint `first`. Returns the endpoint that acknowledged it; none if it is stopped.
async fn put(clients: &[EtcdClient], first: usize, number: usize, writer: &Writer) -> Option<usize> {
    let mut attempts = FuturesUnordered::new();
    let (mut started, mut failed) = (0, 0);
    let mut wait = Duration::ZERO;
    loop {
        tokio::select! {
            biased;
            Some((at, result)) = attempts.next() => match result {
                Ok(_) => return Some(at),
                Err(error) => {
                    writer.failed(format!("{error}"));
                    failed += 1;
                    // After all endpoints have failed, an immediate retry would only use CPU.
                    wait = if failed % clients.len() == 0 { PAUSE } else { Duration::ZERO };
                }
            },
            () = tokio::time::sleep(wait) => {
                if writer.shutdown.started() {
                    return None;
                }
                let at = (first + started) % clients.len();
                let client = clients.get(at)?;
                attempts.push(async move { (at, client.put(&key(number), value(number)).await) });
                writer.log().retries += usize::from(started > 0);
                started += 1;
                wait = HEDGE_AFTER;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_gap_of_a_window() {
        let at: Vec<Duration> = [0, 10, 20, 500, 510, 2_000].map(Duration::from_millis).to_vec();
        let gap = |from, to| {
            longest(&at, Duration::from_millis(2_100), Duration::from_millis(from), Duration::from_millis(to))
                .ms()
        };
        assert_eq!(gap(0, 15), 10);
        assert_eq!(gap(0, 25), 480);
        assert_eq!(gap(505, 508), 10);
        assert_eq!(gap(0, 3_000), 1_490);
        assert_eq!(gap(2_050, 3_000), 100); // still open
        assert_eq!(
            longest(&[], Duration::from_secs(1), Duration::ZERO, Duration::from_secs(1)),
            Gap::default()
        );
    }
}
