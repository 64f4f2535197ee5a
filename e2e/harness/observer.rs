//! Observes the etcds from outside of quorate: their processes, their answers, the calls that they count, and their logs.

mod answers;
mod calls;
mod logs;
mod processes;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Result, ensure};
use quorate_link::etcd::EtcdClient;
use quorate_link::shutdown::Shutdown;

use crate::mesh::Mesh;
use crate::process::{Kind, Process};
use crate::sites::FEDERATION;
use crate::watch::Watch;
pub use calls::{Calls, metrics};
pub use logs::{Added, EXTERNAL_TOKEN, Logs, Started, is_new};

/// Poll interval: every state between two membership changes lasts for seconds.
const EVERY: Duration = Duration::from_millis(250);

/// The smallest number of voters above a majority, by two measures. Each counts only what two polls in a row have seen:
/// a single one may have met a busy machine or an election.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Margins {
    /// Voters whose etcd ran, of those that an executor reported.
    pub running: i64,
    /// Voters that answered and followed the leader, of those that the leader listed.
    pub answering: i64,
}

#[derive(Debug, Default)]
struct Seen {
    processes: processes::Seen,
    answers: answers::Seen,
    calls: calls::Seen,
    external: Vec<EtcdClient>,
}

/// The observer of one case. Clones share what it has seen.
#[derive(Debug, Clone)]
pub struct Observer {
    mesh: Arc<Mesh>,
    watch: Watch,
    seen: Arc<Mutex<Seen>>,
    shutdown: Shutdown,
}

impl Observer {
    pub(crate) fn new(mesh: Arc<Mesh>, watch: Watch, shutdown: Shutdown) -> Self {
        Self { mesh, watch, seen: Arc::default(), shutdown }
    }

    /// Starts to poll. Benchmarks do without, since it takes processor time.
    pub(crate) fn start(&self) {
        let observer = self.clone();
        self.shutdown.spawn_until(async move {
            loop {
                observer.poll_processes();
                tokio::time::sleep(EVERY).await;
            }
        });
        self.shutdown.spawn_until(self.clone().poll_answers());
    }

    fn seen(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The running etcds, without those of other federations.
    fn etcds(&self) -> Vec<Process> {
        let mut all = self.mesh.run.processes();
        all.retain(|process| {
            let own = process.flag("name").is_some_and(|name| name.starts_with(&format!("{FEDERATION}-")));
            process.kind == Kind::Etcd && (own || self.mesh.site(&process.site).is_err())
        });
        all
    }

    /// Asks the members of an external etcd too.
    pub fn include(&self, external: Vec<EtcdClient>) {
        self.seen().external = external;
    }

    /// The margins since the last [`Self::forget`]; none until both were measured.
    pub fn margins(&self) -> Option<Margins> {
        let seen = self.seen();
        Some(Margins { running: seen.processes.least_margin?, answering: seen.answers.smallest? })
    }

    /// When the margin of answering voters was smallest, and what they answered.
    pub fn evidence(&self) -> String {
        self.seen().answers.evidence.clone()
    }

    /// Checks that the smallest margin so far is exactly this one.
    pub fn margin_was(&self, margin: i64) -> Result<()> {
        let found = self.margins();
        let expected = Some(Margins { running: margin, answering: margin });
        ensure!(found == expected, "not {margin}: {found:?} {}", self.evidence());
        Ok(())
    }

    /// Forgets the margins and the numbers of voters and learners so far.
    pub fn forget(&self) {
        self.seen().answers = answers::Seen::default();
        self.seen().processes.forget();
        self.poll_processes();
    }
}
