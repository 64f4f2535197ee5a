//! Records each second which revision the local etcd has, for the next backup file. Every member does, with or without
//! an agent, because any of them may be the leader by then.

use std::sync::Arc;
use std::time::Duration;

use quorate_core::federation::member::{MemberReport, Process};
use quorate_link::clock::Clock;
use quorate_link::options::Options;
use quorate_snapshot::timeline::Timeline;
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;

use crate::sample;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// Never returns.
pub(crate) async fn record(
    options: Arc<Options>,
    report: watch::Receiver<MemberReport>,
    times: watch::Sender<Timeline>,
) {
    let (mut beat, mut client, mut recorded) = (tokio::time::interval(SAMPLE_INTERVAL), None, None);
    beat.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        beat.tick().await;
        // The revisions of another incarnation may belong to another history.
        let incarnation = report.borrow().incarnation.as_ref().map(|incarnation| incarnation.id);
        if std::mem::replace(&mut recorded, incarnation) != incarnation {
            times.send_replace(Timeline::default());
        }
        let connected = match client.take() {
            _ if report.borrow().process != Process::Running => continue,
            None => sample::client(&options).await,
            connected => connected,
        };
        if let Some(connected) = connected
            && let Ok(status) = connected.status().await
        {
            times.send_modify(|times| {
                times.record(Clock::unix_millis(), status.header.revision.cast_unsigned());
            });
            client = Some(connected);
        }
    }
}
