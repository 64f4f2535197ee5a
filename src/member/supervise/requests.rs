//! Handles the requests of the agent. Everything is on disk before it is acknowledged.

use std::sync::Arc;

use quorate_core::federation::member::{
    DirFacts, Grant, Incarnation, IncarnationState, Left, MemberReport, Process,
};
use quorate_core::id::{Digest, IncarnationId, Index, MemberId, Term};
use quorate_link::durable;
use quorate_link::options::{FILE, Options};
use quorate_snapshot::wal;
use tokio::sync::oneshot;

use super::{Phase, Supervisor};
use crate::grant::{self, Present};
use crate::volume::Fenced;
use crate::{archive, guard};

/// How long an etcd that never runs again may take to exit. In a rollback all members stop at once, and the leader would
/// try for seven seconds to hand over to one of them.
const LAST_STOP_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(1);

/// The answer to a request.
pub(crate) type Answer<T> = oneshot::Sender<Result<T, Refusal>>;

/// A request, with the channel for its answer.
#[derive(Debug)]
pub(crate) enum Request {
    /// Permission for one incarnation to run.
    Grant(Box<Grant>, Answer<MemberReport>),
    /// The high-water mark that agents report for an incarnation.
    Vouch(guard::Vouched, Answer<MemberReport>),
    /// Restart the running etcd.
    Restart { incarnation: IncarnationId, defragment: bool, answer: Answer<MemberReport> },
    /// Kill and start the running etcd, unless it serves a read or has written within this time.
    RestartStuck(IncarnationId, std::time::Duration, Answer<MemberReport>),
    /// Return the CA roots that the running etcd has read.
    Roots(Answer<Option<Vec<Digest>>>),
    /// Stop etcd; archive the directory if a name is given.
    Stop { incarnation: IncarnationId, archive: Option<String>, answer: Answer<MemberReport> },
    /// Fence an incarnation permanently.
    Fence { fenced: Fenced, answer: Answer<MemberReport> },
    /// Read the data directory.
    ReadDir(Answer<MemberReport>),
    /// Return the last lines of etcd's log.
    Logs(usize, Answer<Vec<String>>),
}

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Refusal {
    /// The cluster is bootstrapped: its seed is not discarded for another ballot.
    #[error("incarnation {0} is a recorded seed and cannot be discarded")]
    Seeded(IncarnationId),
    /// The grant is refused.
    #[error(transparent)]
    Grant(#[from] grant::Refusal),
    /// The request is for another incarnation than the one on this volume.
    #[error("incarnation {asked} is not here, {here} is; ask again for that one")]
    OtherIncarnation {
        /// The one in the request.
        asked: IncarnationId,
        /// The one in the record, or `none`.
        here: String,
    },
    /// The grant is stored, and the start is retried.
    #[error("the grant is stored, but etcd could not be started yet: {0}")]
    NotStarted(String),
    /// The directory is in use.
    #[error("etcd is running and writes its data directory; stop it first")]
    Running,
    /// Only a running etcd is restarted.
    #[error("etcd of incarnation {0} does not run here")]
    NotRunning(IncarnationId),
    /// The agent has taken a busy etcd for a stuck one.
    #[error("etcd is not restarted, because {0}")]
    NotStuck(&'static str),
    /// The directory cannot be moved.
    #[error(transparent)]
    Archive(#[from] archive::Error),
    /// The volume cannot be read.
    #[error(transparent)]
    Inspect(#[from] guard::Error),
    /// The volume cannot be read or written.
    #[error(transparent)]
    Document(#[from] durable::Error),
}

impl Supervisor {
    pub(super) async fn request(&mut self, request: Request) {
        // The caller may have disconnected; what was done remains in effect.
        match request {
            Request::Grant(grant, answer) => {
                let done = self.grant(*grant).await;
                let _ = answer.send(self.reported(done));
            }
            Request::Vouch(seen, answer) => {
                self.vouch(seen).await;
                let _ = answer.send(self.reported(Ok(())));
            }
            Request::Restart { incarnation, defragment, answer } => {
                let done = self.restart_running(incarnation, defragment).await;
                let _ = answer.send(self.reported(done));
            }
            Request::RestartStuck(incarnation, still, answer) => {
                let done = self.restart_stuck(incarnation, still).await;
                let _ = answer.send(self.reported(done));
            }
            Request::Roots(answer) => {
                let _ = answer.send(Ok(match &self.phase {
                    Phase::Running(running) => Some(running.roots.clone()),
                    Phase::Idle { .. } | Phase::Waiting { .. } => None,
                }));
            }
            Request::Stop { incarnation, archive, answer } => {
                let done = self.stop(incarnation, archive.as_deref()).await;
                let _ = answer.send(self.reported(done));
            }
            Request::Fence { fenced, answer } => {
                let done = self.fence(fenced).await;
                let _ = answer.send(self.reported(done));
            }
            Request::ReadDir(answer) => {
                let done = self.read_dir().await;
                let _ = answer.send(self.reported(done));
            }
            Request::Logs(count, answer) => {
                self.logs.poll();
                let _ = answer.send(Ok(self.logs.last(count)));
            }
        }
    }

    fn reported(&self, done: Result<(), Refusal>) -> Result<MemberReport, Refusal> {
        self.publish();
        done.map(|()| self.report.borrow().clone())
    }

    async fn grant(&mut self, grant: Grant) -> Result<(), Refusal> {
        let id = grant.incarnation;
        self.follow_address();
        let record = self.volume.incarnation()?;
        let old = self.volume.grant()?;
        let fenced = self.volume.fenced()?.iter().any(|fenced| fenced.incarnation == id);
        let same = record.as_ref().is_some_and(|record| record.id == id);
        // A new incarnation requires an empty directory; for a known one the directory need not be read.
        let dir = if same { DirFacts::Empty } else { self.examine().await? };
        let present = Present { incarnation: record.as_ref(), grant: old.as_ref(), dir: &dir, fenced };
        let accepted = grant::accept(&self.options, present, grant)?;
        if let Some(incarnation) = &accepted.incarnation {
            self.volume.write_incarnation(incarnation)?;
            self.incarnation = Some(incarnation.clone());
        }
        self.volume.write_grant(&accepted.grant)?;
        tracing::info!(incarnation = %id, kind = ?accepted.grant.kind, "grant accepted");
        match &self.phase {
            Phase::Running(running) if running.options == accepted.grant.settings => {}
            // The agent has planned this restart (docs/internals/rules.md). The grant is on disk, so every later start
            // uses it.
            Phase::Running(_) => {
                tracing::info!(incarnation = %id, "restarting etcd with changed settings");
                self.restart().await;
            }
            Phase::Idle { .. } | Phase::Waiting { .. } => {
                self.backoff.reset();
                self.start().await;
            }
        }
        // The agent records outside the volume that the incarnation has started, and the guard relies on that record.
        // So success is reported only after a start.
        let lost = |record: &Incarnation| record.state == IncarnationState::Lost;
        match &self.incarnation {
            Some(now) if lost(now) && record.as_ref().is_some_and(lost) => {
                Err(grant::Refusal::Over(id, now.state).into())
            }
            Some(record) if record.state < IncarnationState::Started => {
                Err(Refusal::NotStarted(self.last_words.clone().unwrap_or_default()))
            }
            _ => Ok(()),
        }
    }

    async fn restart(&mut self) {
        self.hand_over_for_restart().await;
        self.process = Process::Starting;
        self.publish();
        self.clients.leaving.send_replace(false);
        self.halt().await;
        self.start().await;
    }

    /// With `defragment` etcd does that before it serves. Only this one start does: if that fails, the next one is as before.
    async fn restart_running(&mut self, id: IncarnationId, defragment: bool) -> Result<(), Refusal> {
        if !self.is_here(id) || self.process != Process::Running {
            return Err(Refusal::NotRunning(id));
        }
        tracing::info!(incarnation = %id, defragment, "restarting etcd");
        self.room.defragments = defragment;
        self.restart().await;
        if defragment {
            self.room.defragmented();
        }
        Ok(())
    }

    /// Applies a changed peer URL: the agent may have written it since this supervisor started. All other changes, such
    /// as other ports or certificates, take effect with the next supervisor. A file that cannot be read changes
    /// nothing; then a grant for another URL is refused with both URLs in the answer.
    fn follow_address(&mut self) {
        let Ok(now) = Options::load(&self.volume.root().join(FILE)) else { return };
        if (&now.federation, now.uid, &now.slot)
            != (&self.options.federation, self.options.uid, &self.options.slot)
            || now.peer_url == self.options.peer_url
        {
            return;
        }
        tracing::info!(from = %self.options.peer_url, to = %now.peer_url, "the peer URL of the slot has changed");
        let mut options = Options::clone(&self.options);
        options.peer_url = now.peer_url;
        options.ports.peer = now.ports.peer;
        self.options = Arc::new(options);
    }

    async fn stop(&mut self, id: IncarnationId, archived: Option<&str>) -> Result<(), Refusal> {
        let here = self.volume.incarnation()?;
        // A directory without a record may be archived under the incarnation that the agent names.
        let meant = match &here {
            Some(here) => here.id == id,
            None => archived.is_some(),
        };
        if !meant {
            let here = here.map_or_else(|| "none".to_owned(), |here| here.id.to_string());
            return Err(Refusal::OtherIncarnation { asked: id, here });
        }
        if let Some(reason) = archived {
            archive::check_reason(reason)?;
            // Once its ids are recorded, clients may have written to it: such a seed is never discarded.
            if reason == "unseeded" && here.as_ref().is_some_and(|here| here.cluster.is_some()) {
                return Err(Refusal::Seeded(id));
            }
        }
        if archived.is_some() {
            self.halt_for_good().await;
        } else {
            self.halt().await;
        }
        self.blocked = None;
        self.process = Process::Stopped;
        let Some(reason) = archived else {
            self.dir = Some(self.examine().await?);
            return Ok(());
        };
        let in_dir = match self.examine().await? {
            DirFacts::Present { member, .. } => Some(member),
            DirFacts::Empty | DirFacts::Unreadable(_) => None,
        };
        let member = here.as_ref().and_then(|here| here.member).or(in_dir);
        // The state `Removed` is persisted before the move. After a crash between them the guard refuses the directory,
        // and the agent repeats the request.
        if let Some(mut record) = here {
            record.state = IncarnationState::Removed;
            self.volume.write_incarnation(&record)?;
            self.incarnation = Some(record);
        }
        // Only the data of removed members are useful for recovery, not old copies and interrupted seeds.
        if reason == "removed" {
            self.note_end().await?;
        }
        let name = archive::archive(&self.volume, reason, member, id)?;
        tracing::info!(incarnation = %id, name, "data directory archived");
        (self.left, self.exits) = (self.volume.left(), 0);
        self.process = Process::AwaitingGrant;
        self.dir = Some(DirFacts::Empty);
        Ok(())
    }

    async fn halt_for_good(&mut self) {
        if let Some(child) = self.take_child() {
            let status = child.stop_within(LAST_STOP_TIMEOUT).await;
            tracing::info!(?status, "etcd stopped");
        }
        self.halt().await;
    }

    /// Records the last log entry beside the data. Without a readable log nothing is recorded.
    async fn note_end(&self) -> Result<(), Refusal> {
        let log = self.volume.wal();
        let facts = tokio::task::spawn_blocking(move || wal::read(&log).ok().flatten()).await.ok().flatten();
        let epoch = self.incarnation.as_ref().map(|incarnation| incarnation.epoch);
        if let (Some(facts), Some(epoch)) = (facts, epoch)
            && let Some(end) = facts.end()
        {
            let (slot, member) = (self.options.slot.clone(), MemberId(facts.member_id));
            let end = (Term(end.term), Index(end.index));
            self.volume.write_left(&Left { slot, member, epoch, end, folder: String::new().into() })?;
        }
        Ok(())
    }

    async fn fence(&mut self, fenced: Fenced) -> Result<(), Refusal> {
        let id = fenced.incarnation;
        tracing::warn!(incarnation = %id, reason = fenced.reason, "incarnation fenced");
        self.volume.fence(fenced)?;
        if self.is_here(id) {
            if let Some(record) = &mut self.incarnation
                && record.state < IncarnationState::Removing
            {
                record.state = IncarnationState::Lost;
                self.volume.write_incarnation(record)?;
            }
            self.halt_for_good().await;
            self.process = Process::Fenced;
            self.dir = Some(self.examine().await?);
        }
        Ok(())
    }

    async fn read_dir(&mut self) -> Result<(), Refusal> {
        if matches!(self.phase, Phase::Running(_)) {
            return Err(Refusal::Running);
        }
        self.dir = Some(self.examine().await?);
        Ok(())
    }

    /// Reads the data directory without blocking the thread that answers requests.
    async fn examine(&self) -> Result<DirFacts, Refusal> {
        let volume = self.volume.clone();
        match tokio::task::spawn_blocking(move || guard::examine(&volume)).await {
            Ok(facts) => Ok(facts?),
            Err(error) => Ok(DirFacts::Unreadable(error.to_string())),
        }
    }
}
