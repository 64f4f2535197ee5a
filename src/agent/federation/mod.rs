//! One federation at this site: one task that drives its [`Controller`], which makes all decisions.
//!
//! Commands run beside the task, so that peers are answered and members polled during a step. The task itself waits
//! only for durable writes, which makes the answers serial (docs/internals/agreement.md).

#[cfg(feature = "crash-points")]
pub(crate) mod crash;
mod facts;
mod notes;
mod perform;
mod reads;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use quorate_core::backup::{Copies, Wanted, Work};
use quorate_core::controller::agree::bootstrap_limit::BootstrapLimit;
use quorate_core::controller::{
    Command, Controller, Ids, Input, Names, Note, Published, Reply, RequestId, Turn, Write, Written,
};
use quorate_core::report::SaveReport;
use quorate_core::restart::rollout::queue::Rollouts;
use quorate_link::clock::Clock;
use quorate_link::shutdown::Shutdown;
use tokio::sync::{mpsc, oneshot, watch};

use crate::adapters::{Records, Runtime};
use crate::adoption::AdoptionFiles;
use crate::etcd::EtcdPorts;
use crate::handle::{Handle, Message};
use crate::local_backups::{EVICTED, LocalBackups};
use crate::metrics::Metrics;
use crate::peers::FederationPeers;
use crate::supervisors::Version;
use facts::Adapters;

/// Messages that wait for the task, and requests that wait in the controller. Beyond that the senders wait.
const INBOX: usize = 256;
const REQUESTS: usize = 32;
/// How long a stopping agent tries to revoke the permission to evict a member.
const REVOKE_TIMEOUT: Duration = Duration::from_secs(3);

/// What the site provides to each federation.
pub struct Settings {
    /// See [`quorate_core::controller::Settings`].
    pub placement_after_ms: u64,
    /// The etcd clusters that are bootstrapping at this site.
    pub bootstrap_limit: BootstrapLimit,
    /// The changes of version and settings at this site.
    pub rollouts: Rollouts,
    /// The local backup store; none if this site keeps no backups.
    pub local_backups: Option<LocalBackups>,
    /// The source of fresh ids.
    pub ids: Ids,
}

/// The adapters of one federation.
pub struct Ports<T, R> {
    /// Its etcds.
    pub etcd: Arc<EtcdPorts>,
    /// The host of its members.
    pub runtime: Arc<T>,
    /// The CA of an external etcd.
    pub adoption: AdoptionFiles,
    /// The peer certificates that another site signs.
    pub sponsored: crate::sponsorship::Sponsored,
    /// The other agents.
    pub peers: FederationPeers,
    /// Its record.
    pub records: R,
    /// The monotonic clock of the agent.
    pub clock: Clock,
}

/// The task's state.
pub struct Federation<T, R> {
    controller: Controller,
    names: Names,
    ports: Arc<Ports<T, R>>,
    local_backups: Option<LocalBackups>,
    notes: notes::Notes,
    inbox: mpsc::Receiver<Message>,
    published: watch::Sender<Arc<Published>>,
    /// The commands in progress.
    work: FuturesUnordered<BoxFuture<'static, Option<Input>>>,
    /// The peers that wait for a reply.
    replies: BTreeMap<RequestId, oneshot::Sender<Reply>>,
    requests: u64,
    /// The news of the supervisors that the controller has.
    seen: Version,
    /// The controller has ended the task.
    ended: bool,
}

impl<T: Runtime, R: Records> Federation<T, R> {
    /// Loads the record and creates the state of the task; [`Federation::run`] runs it.
    pub async fn open(
        names: Names,
        settings: Settings,
        ports: Ports<T, R>,
        metrics: Arc<Metrics>,
    ) -> (Self, Handle) {
        let Settings { placement_after_ms, bootstrap_limit, rollouts, local_backups, ids } = settings;
        let (sender, inbox) = mpsc::channel(INBOX);
        let (published, watch) = watch::channel(Arc::new(Published::new(&names)));
        let handle = Handle::new(sender, watch, local_backups.clone());
        let backups = local_backups.as_ref().map(LocalBackups::path);
        let settings =
            quorate_core::controller::Settings { placement_after_ms, bootstrap_limit, rollouts, backups };
        let (now, loaded) = (ports.clock.now_ms(), ports.records.load().await);
        let controller = Controller::new(names.clone(), settings, ids, loaded, now);
        if let Some(why) = controller.missing() {
            tracing::error!(federation = %names.federation, why, "no readable record: asking the other sites");
            // Before anything is published about the local data. The controller repeats it, and reports a failure.
            let _ = ports.runtime.resume().await;
        }
        let federation = Self {
            controller,
            notes: notes::Notes::new(metrics),
            names,
            seen: ports.runtime.supervisors().version(),
            ports: Arc::new(ports),
            local_backups,
            inbox,
            published,
            work: FuturesUnordered::new(),
            replies: BTreeMap::new(),
            requests: 0,
            ended: false,
        };
        (federation, handle)
    }

    /// Runs until `shutdown` is signalled, or the controller ends the task. Members keep running.
    pub async fn run(mut self: Box<Self>, shutdown: Shutdown) {
        let runtime = Arc::clone(&self.ports.runtime);
        let mut backups = self.local_backups.as_ref().map(LocalBackups::subscribe);
        loop {
            let began = self.ports.clock.now_ms();
            while let Some(Turn { write, then }) = self
                .controller
                .turn(&Adapters { ports: &self.ports, local_backups: self.local_backups.as_ref() })
            {
                if let Some(write) = write {
                    // Boxed: there may be a thousand of these tasks, and most of the time they wait.
                    let written = Box::pin(Self::write(&self.ports.records, write)).await;
                    if !self.controller.written(self.ports.clock.now_ms(), written) {
                        continue;
                    }
                }
                for command in then {
                    if matches!(command, Command::Route) {
                        self.notes.reconciled(self.ports.clock.now_ms().saturating_sub(began));
                    }
                    self.perform(command);
                }
            }
            if self.ended {
                break;
            }
            let pause = Duration::from_millis(self.controller.pause_ms(self.ports.clock.now_ms()));
            let input = tokio::select! {
                () = shutdown.signalled() => break,
                message = self.inbox.recv(), if self.controller.requests() < REQUESTS => match message {
                    Some(message) => self.receive(message),
                    None => break,
                },
                Some(input) = self.work.next(), if !self.work.is_empty() => input,
                () = runtime.supervisors().changed(self.seen) => self.news(),
                Some(()) = Self::changed(backups.as_mut()) => Some(self.backups_changed()),
                () = tokio::time::sleep(pause) => Some(Input::Tick),
            };
            if let Some(input) = input {
                self.controller.take(self.ports.clock.now_ms(), input);
            }
        }
        self.work.clear();
        if self.controller.offers_eviction() {
            // If this fails, the next agent revokes it.
            let _ = Box::pin(tokio::time::timeout(REVOKE_TIMEOUT, runtime.permit_eviction(None))).await;
        }
    }

    pub(crate) async fn changed(backups: Option<&mut watch::Receiver<Copies>>) -> Option<()> {
        backups?.changed().await.ok()
    }

    fn backups_changed(&mut self) -> Input {
        for text in self.local_backups.iter().flat_map(LocalBackups::evictions) {
            self.notes.take(&self.names, Note::Event(EVICTED, text));
        }
        Input::Facts
    }

    pub(crate) async fn write(records: &R, write: Write) -> Written {
        match write {
            Write::Store { marks, record, version } => {
                for (slot, mark) in &marks {
                    if let Err(fault) = records.mark(slot, mark).await {
                        return Written::NoMark(fault.into());
                    }
                }
                let Some(record) = record else { return Written::Stored(version) };
                records
                    .store(&record, version)
                    .await
                    .map_or_else(|f| Written::NoRecord(f.into()), Written::Stored)
            }
            Write::Restore { record: None, .. } => Written::Restored(Ok(records.load().await)),
            Write::Restore { record: Some(record), forgets } => {
                Written::Restored(records.restore(&record, forgets).await.map_err(Into::into))
            }
        }
    }

    fn receive(&mut self, message: Message) -> Option<Input> {
        Some(match message {
            Message::Input(input) => *input,
            Message::Ask { site, question, answer } => {
                self.requests += 1;
                let id = RequestId(self.requests);
                self.replies.insert(id, answer);
                Input::Request { id, site, question: *question }
            }
            Message::Save(how, answer) => {
                self.save(how, answer);
                return None;
            }
        })
    }

    /// Requests a backup of everything that etcd holds at this moment, even if the caller no longer waits for it.
    fn save(&self, how: Work, answer: oneshot::Sender<SaveReport>) {
        // A caller whose sender is dropped learns that this site keeps no backups.
        let Some(local_backups) = self.local_backups.clone() else { return };
        let (slots, newest) = (self.controller.local_slots(), self.controller.newest_revision());
        let (etcd, wanted) = (Arc::clone(&self.ports.etcd), self.controller.request_backup(newest, how));
        // The controller may not have seen the previous request yet.
        let request = wanted.request.max(local_backups.copies().wanted.request.saturating_add(1));
        self.work.push(Box::pin(async move {
            let revision = reads::revision(&etcd, &slots).await.unwrap_or_default().max(newest);
            local_backups.want(Wanted { request, ..Wanted::until(wanted.epoch, revision, how) });
            let _ = answer.send(SaveReport { revision, request });
            None
        }));
    }
}
