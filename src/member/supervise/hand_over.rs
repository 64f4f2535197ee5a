//! Moves clients to other members before etcd stops on purpose: `/readyz` fails, and etcd keeps serving for a while.

use std::time::Duration;

use quorate_link::clock::Clock;
use tokio::sync::watch;

use super::{Phase, Supervisor, TICK, log_folder};
use crate::process::{command, probe};
use crate::remote::Release;

/// How clients of a member move to another one. These options are flags on the command line of the pod, so they always
/// match the version of the program.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct HandOver {
    /// The port for applications of other sites; none = they cannot connect.
    pub remote_clients: Option<u16>,
    /// How long etcd keeps running before a planned stop or restart, while `/readyz` already fails. Load balancers and
    /// Services need this time to direct clients to other members.
    pub after: Duration,
}

/// The supervisor's means to move clients.
pub(super) struct Clients {
    pub(super) after: Duration,
    /// While this is set, `/readyz` fails.
    pub(super) leaving: watch::Sender<bool>,
    /// Closes the connections of applications of other sites.
    pub(super) release: Release,
}

impl Supervisor {
    /// Moves clients away before a restart of etcd.
    /// A leader is restarted only as the only voter, whose clients have no other member.
    pub(super) async fn hand_over_for_restart(&mut self) {
        if self.clients.after.is_zero() {
            return;
        }
        let metrics = probe::get(command::metrics(&self.options), "/metrics").await;
        if metrics.is_ok_and(|text| !probe::leads(&text)) {
            self.hand_over().await;
        }
    }

    /// Keeps etcd running while its clients move. The caller stops it afterwards.
    pub(super) async fn hand_over(&mut self) {
        let after = self.clients.after;
        if !matches!(&self.phase, Phase::Running(running) if running.answers) || after.is_zero() {
            return;
        }
        tracing::info!(?after, "giving clients time to move to other members");
        self.clients.leaving.send_replace(true);
        // The other half of the time is for requests that are pending then.
        if self.serve_for(after / 2).await {
            self.clients.release.send_modify(|count| *count += 1);
            self.serve_for(after / 2).await;
        }
    }

    /// Whether etcd has served for that long. The wait ends early if it exits, or if its log disappears.
    async fn serve_for(&mut self, time: Duration) -> bool {
        let Phase::Running(running) = &mut self.phase else { return false };
        let clock = Clock::start();
        while let Some(rest) = time.checked_sub(clock.elapsed()) {
            let exited = tokio::time::timeout(rest.min(TICK), running.child.wait()).await.is_ok();
            if exited || running.log != log_folder(&self.volume) {
                return false;
            }
        }
        true
    }
}
