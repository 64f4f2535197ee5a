//! Observes the running etcd: whether it answers, whether its log has new entries, and what strains it.

use std::net::SocketAddr;
use std::time::Duration;

use quorate_core::federation::member::Mark;
use quorate_core::id::{Index, Term};
use quorate_core::joiner;
use quorate_link::clock::Clock;
use quorate_link::etcd::ClientPort;
use quorate_snapshot::wal::{self, WalFacts};
use tokio::sync::mpsc;

use crate::process::probe;
use crate::process::strain::{self, Strain, SyncMeter};
use crate::volume::Volume;

/// Interval between probes while etcd does not answer.
const STARTUP_PROBE_INTERVAL: Duration = Duration::from_millis(100);
/// Interval between probes while it answers.
const PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// Timeout of the TLS handshake with an open client port.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_millis(400);
/// Every fifth probe also reads the progress: every ten seconds.
const PROGRESS: u32 = 5;

/// An observation.
#[derive(Debug)]
pub(super) enum Observation {
    /// etcd answers, or does not.
    Answers(bool),
    /// The progress of a joiner whose client port was not open before.
    Joining(joiner::JoinerState),
    /// Its committed index has changed since the last reading.
    Moved,
    /// Its leader has changed since the last reading, and with it the term.
    Elected,
    /// The time of its syncs or a limit of its host has changed.
    Strain(Strain),
    /// The facts in its log.
    Log(WalFacts),
}

/// An observation, with the number of the start that it belongs to.
pub(super) type Numbered = (u64, Observation);

/// Probes one process until the task is aborted.
pub(super) async fn follow(address: SocketAddr, volume: Volume, start: u64, to: mpsc::Sender<Numbered>) {
    let (clock, mut syncs, mut reported) = (Clock::start(), SyncMeter::default(), Strain::default());
    let mut answered = false;
    let mut before = None;
    let mut round = 0_u32;
    loop {
        let answers = probe::get(address, "/livez").await.is_ok();
        if answers != answered {
            answered = answers;
            round = 0;
            if to.send((start, Observation::Answers(answers))).await.is_err() {
                return;
            }
        }
        // The second reading follows soon: it confirms a new term that the first one has found.
        if answers && (round == 1 || round.is_multiple_of(PROGRESS)) {
            let metrics = probe::get(address, "/metrics").await.unwrap_or_default();
            let strain = Strain {
                sync_ms: syncs.note(&metrics, clock.now_ms()),
                limit: strain::limit(&metrics, volume.root()),
            };
            if std::mem::replace(&mut reported, strain.clone()) != strain
                && to.send((start, Observation::Strain(strain))).await.is_err()
            {
                return;
            }
            let progress = probe::progress(&metrics);
            // A failed reading is no change of leader.
            if progress.is_some() && progress != before {
                let [then, now] = [before, progress].map(|read| read.map(|read| read.leader_changes));
                before = progress;
                if to
                    .send((start, if then == now { Observation::Moved } else { Observation::Elected }))
                    .await
                    .is_err()
                {
                    return;
                }
            }
        }
        round = round.wrapping_add(1);
        tokio::time::sleep(if answers { PROBE_INTERVAL } else { STARTUP_PROBE_INTERVAL }).await;
    }
}

/// Probes a joiner until its client port is open.
pub(super) async fn follow_joiner(
    port: ClientPort,
    metrics: SocketAddr,
    start: u64,
    to: mpsc::Sender<Numbered>,
) {
    loop {
        let open = port.open(HANDSHAKE_TIMEOUT).await;
        let observed = if open {
            Some(joiner::JoinerState { open, ..joiner::JoinerState::default() })
        } else {
            probe::get(metrics, "/metrics").await.ok().and_then(|text| probe::joining(&text))
        };
        if let Some(observed) = observed
            && (to.send((start, Observation::Joining(observed))).await.is_err() || open)
        {
            return;
        }
        tokio::time::sleep(STARTUP_PROBE_INTERVAL).await;
    }
}

/// Reads the log of the running etcd, whose last record may be incomplete.
pub(super) async fn read_log(volume: Volume, start: u64, to: mpsc::Sender<Numbered>) {
    let read = tokio::task::spawn_blocking(move || wal::read(&volume.wal())).await;
    match read {
        Ok(Ok(Some(facts))) => {
            // The channel is closed only when the supervisor stops.
            let _ = to.send((start, Observation::Log(facts))).await;
        }
        Ok(Ok(None)) => {}
        // For example a WAL segment that etcd deleted during the read. The next attempt follows soon.
        Ok(Err(error)) => tracing::debug!(%error, "cannot read the log of the running etcd"),
        Err(error) => tracing::debug!(%error, "the task that reads the log failed"),
    }
}

/// The high-water mark that a log proves: like Status it contains the committed index.
pub(super) fn mark(facts: &WalFacts) -> Mark {
    Mark { term: Term(facts.term), index: Index(facts.commit) }
}
