//! The one task that owns the volume and the process.
//!
//! All changes are made here, one at a time: requests of the agent, the exit of etcd, and the periodic check that the
//! data directory still exists. The guard runs before every start.

mod exits;
mod hand_over;
mod requests;
mod returned;
mod service;
mod stuck;
mod volume_use;
mod watch;

use std::future::Future;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::federation::flags;
use quorate_core::federation::member::{
    DirFacts, EtcdOptions, Incarnation, Left, MemberReport, Process, VolumeUse,
};
use quorate_core::federation::watermark::Watermark;
use quorate_core::id::{ClusterId, IncarnationId, MemberId, PeerUrl};
use quorate_core::joiner::{self, Joiner};
use quorate_core::reason::{Code, Reason};
use quorate_link::backoff::Backoff;
use quorate_link::causes::chain;
use quorate_link::clock::Clock;
use quorate_link::etcd::program::{self, Program};
use quorate_link::etcd::{ClientPort, Minor};
use quorate_link::host;
use quorate_link::lock::Lock;
use quorate_link::options::Options;
use quorate_link::shutdown::Shutdown;
use quorate_link::tls::EtcdTls;
use quorate_snapshot::wal;
use smol_str::SmolStr;
use tokio::sync::{mpsc, watch as channel};
use tokio::time::MissedTickBehavior;
use tokio_util::task::AbortOnDropHandle;

use crate::guard::{self, StartMode, Verdict};
use crate::peers::proxy::Proxy;
use crate::process::child::Child;
use crate::process::logs::Logs;
use crate::process::strain::Strain;
use crate::process::{command, fatal, hosts};
use crate::restore;
use crate::volume::{Exits, Volume};
use hand_over::Clients;
pub use hand_over::HandOver;
pub(crate) use requests::{Answer, Refusal, Request};
pub use service::{Error, Service};
use watch::Observation;

/// How often the data directory is checked: without it etcd keeps running for a while and acknowledges writes that are
/// on no disk.
const TICK: Duration = Duration::from_secs(1);
/// An etcd that answers and has run for this long no longer counts as blocked.
const WELL_MS: u64 = 5_000;
/// How long a joiner waits until the names of the other members resolve.
const NAMELESS_MS: u64 = 60_000;
/// How long to wait for the answer of the agents (rule I5): etcd must also start without any agent.
const ASK_MS: u64 = 2_000;
/// Pause before a restart of etcd. The longest pause limits the load on a broken machine, and permits a quick start after a
/// repair.
const FIRST_PAUSE: Duration = Duration::from_millis(200);
const LONGEST_PAUSE: Duration = Duration::from_secs(10);
/// A process that ran for this long counts as a successful start.
const GOOD_MS: u64 = 30_000;
/// After so many exits in a row the database is checked.
const SUSPECT_EXITS: u32 = 2;

/// Capacity of the queues of requests and observations.
const QUEUE: usize = 64;

/// The state of the etcd process.
enum Phase {
    /// Not running. With `await_mark` it starts once the mark from outside the volume is there.
    Idle { await_mark: bool },
    /// Starts at this time.
    Waiting { until_ms: u64 },
    /// etcd runs.
    Running(Box<Running>),
}

struct Running {
    child: Child,
    since_ms: u64,
    /// The folder of the log, once it is there: device and inode.
    log: Option<(u64, u64)>,
    answers: bool,
    /// What it was started with.
    options: EtcdOptions,
    /// The CA roots that it has read, or older ones.
    roots: Vec<quorate_core::id::Digest>,
    /// A seed that clients cannot reach yet. Once its ids are recorded, it is restarted on its regular client port.
    private: bool,
    /// A joiner that has not opened its client port yet.
    joiner: Option<Joiner>,
    /// The tasks that probe the process; they are aborted with it.
    _watchers: Vec<AbortOnDropHandle<Option<()>>>,
    watermark: Watermark,
    strain: Strain,
}

enum Event {
    Drain,
    Request(Request),
    Exit(io::Result<std::process::ExitStatus>),
    Start,
    Tick,
    Seen(u64, Observation),
}

struct Supervisor {
    options: Arc<Options>,
    clients: Clients,
    proxy: Proxy,
    volume: Volume,
    lock: Lock,
    arrivals: returned::Arrivals,
    clock: Clock,
    shutdown: Shutdown,
    queue: mpsc::Receiver<Request>,
    /// Observations of the running process, with the number of its start.
    seen: (mpsc::Sender<watch::Numbered>, mpsc::Receiver<watch::Numbered>),
    logs: Logs,
    backoff: Backoff,
    phase: Phase,
    process: Process,
    incarnation: Option<Incarnation>,
    dir: Option<DirFacts>,
    /// The most recent data in the archive.
    left: Option<Left>,
    starts: u64,
    /// How often in a row etcd has exited soon after its start.
    exits: u32,
    /// All exits of the incarnation, and how many of them are on the volume.
    past: Exits,
    stored_exits: u32,
    /// The version of the last start, or of the last attempt.
    granted: Option<SmolStr>,
    room: volume_use::VolumeMeter,
    last_words: Option<String>,
    /// The fault of this host that prevents etcd from running.
    blocked: Option<Reason>,
    /// Since when a joiner cannot resolve the name of another member.
    nameless_since_ms: Option<u64>,
    /// Whether agents are being asked for their mark of the incarnation that is about to restart.
    asking: bool,
    /// Their answer, now or at an earlier start.
    vouched: Option<guard::Vouched>,
    report: channel::Sender<MemberReport>,
}

impl Supervisor {
    fn new(
        options: Arc<Options>,
        clients: Clients,
        proxy: Proxy,
        shutdown: Shutdown,
        queue: mpsc::Receiver<Request>,
        lock: Lock,
    ) -> (Self, channel::Receiver<MemberReport>) {
        let volume = Volume::new(options.volume.clone(), options.outside_mark.clone());
        let (report, reader) = channel::channel(MemberReport::unknown(options.slot.clone()));
        let supervisor = Self {
            logs: Logs::new(volume.etcd_log()),
            left: volume.left(),
            past: exits::inherited(&volume),
            stored_exits: 0,
            options,
            clients,
            proxy,
            volume,
            lock,
            arrivals: returned::Arrivals::default(),
            clock: Clock::start(),
            shutdown,
            queue,
            seen: mpsc::channel(QUEUE),
            backoff: Backoff::new(FIRST_PAUSE, LONGEST_PAUSE),
            phase: Phase::Waiting { until_ms: 0 },
            process: Process::Unknown,
            incarnation: None,
            dir: None,
            starts: 0,
            exits: 0,
            granted: None,
            room: volume_use::VolumeMeter::default(),
            last_words: None,
            blocked: None,
            nameless_since_ms: None,
            asking: false,
            vouched: None,
            report,
        };
        (supervisor, reader)
    }

    async fn run(mut self) {
        let mut tick = tokio::time::interval(TICK);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            match self.event(&mut tick).await {
                Event::Drain => break,
                Event::Request(request) => self.request(request).await,
                Event::Exit(status) => self.ended(&status),
                Event::Start => self.start_or_ask().await,
                Event::Tick => self.tick().await,
                Event::Seen(start, seen) if start == self.starts => self.see(seen).await,
                Event::Seen(..) => {}
            }
            self.open_seed().await;
            self.store_exits();
            self.publish();
        }
        self.hand_over().await;
        // Before the stop: a host that shuts down may not wait for its end.
        let child = self.take_child();
        self.store_exits();
        self.stop_child(child).await;
        self.process = Process::Stopped;
        self.publish();
    }

    async fn event(&mut self, tick: &mut tokio::time::Interval) -> Event {
        let now_ms = self.clock.now_ms();
        let phase = &mut self.phase;
        let process = async move {
            match phase {
                Phase::Running(running) => Event::Exit(running.child.wait().await),
                Phase::Waiting { until_ms } => {
                    tokio::time::sleep(Duration::from_millis(until_ms.saturating_sub(now_ms))).await;
                    Event::Start
                }
                Phase::Idle { .. } => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            () = self.shutdown.signalled() => Event::Drain,
            event = process => event,
            Some((start, seen)) = self.seen.1.recv() => Event::Seen(start, seen),
            _ = tick.tick() => Event::Tick,
            Some(request) = self.queue.recv() => Event::Request(request),
        }
    }

    /// Before etcd restarts on an existing directory, agents are asked once for their high-water mark: everything on
    /// this host may be an old copy, including the marks (rule I5). The start does not depend on an answer.
    async fn start_or_ask(&mut self) {
        match self.volume.incarnation() {
            Ok(Some(incarnation)) if incarnation.state.may_have_run() && !self.asking => {
                self.incarnation = Some(incarnation);
                self.asking = true;
                self.phase = Phase::Waiting { until_ms: self.clock.now_ms() + ASK_MS };
            }
            _ => self.start().await,
        }
    }

    /// Processes a mark that agents report for an incarnation. The mark never decreases.
    pub(super) async fn vouch(&mut self, seen: guard::Vouched) {
        let before = self.vouched.filter(|before| before.incarnation == seen.incarnation);
        let mark = before.map_or(seen.mark, |before| before.mark.max(seen.mark));
        self.vouched = Some(guard::Vouched { mark, ..seen });
        if self.asking && self.is_here(seen.incarnation) {
            self.start().await;
        }
    }

    /// Runs the guard and, if it permits the start, etcd.
    async fn start(&mut self) {
        self.asking = false;
        let (volume, vouched) = (self.volume.clone(), self.vouched);
        // Read before the guard runs: if the directory is replaced afterwards, the next tick detects it.
        let examined = log_folder(&self.volume);
        self.arrivals.checking(&self.volume);
        let cause = self.suspects_database();
        // The guard reads the whole log, which would block the thread that answers the agent.
        let check = move || match cause {
            Some(cause) => guard::check_after_exits(&volume, vouched, &cause),
            None => guard::check(&volume, vouched),
        };
        let checked = tokio::task::spawn_blocking(check).await;
        let (findings, verdict) = match checked {
            Ok(Ok(checked)) => checked,
            Ok(Err(error)) => return self.retry(problem(&error)),
            Err(error) => return self.retry(problem(&error)),
        };
        self.incarnation = findings.incarnation;
        self.dir = Some(findings.dir);
        let mut permit = match verdict {
            Verdict::Start(permit) => permit,
            Verdict::Await(reason) => {
                self.blocked = None;
                self.phase = Phase::Idle { await_mark: reason.code == Code::HighWaterMissing };
                self.process = if reason.code == Code::AwaitingGrant {
                    Process::AwaitingGrant
                } else {
                    Process::Quarantined(reason)
                };
                return;
            }
            Verdict::Refuse(reason) => {
                tracing::error!(%reason, dir = ?self.dir, "the start was refused");
                self.blocked = None;
                self.phase = Phase::Idle { await_mark: false };
                self.process = if findings.fenced { Process::Fenced } else { Process::Quarantined(reason) };
                return;
            }
        };
        if permit.how == StartMode::New && permit.grant.restore.is_some() {
            // With restored data etcd never starts on an empty directory (docs/internals/agreement.md). The start is
            // recorded first: without that record the guard would refuse the restored directory.
            if let Err(error) = permit.begin(&self.volume) {
                return self.retry(problem(&error));
            }
            if let Err(problem) = self.restore(&permit).await {
                return self.retry(problem);
            }
            permit.how = StartMode::Resume;
        }
        match self.spawn(&permit, examined).await {
            Ok(()) => {
                tracing::info!(how = ?permit.how, incarnation = %permit.incarnation.id, "etcd started");
                self.process = Process::Starting;
                self.dir = None;
            }
            Err(problem) => self.retry(problem),
        }
    }

    /// The cause of the last exit, if the database is to be checked: after some exits in a row, and ever more rarely, since
    /// that reads all of it. A refused one is checked whenever the guard runs again.
    fn suspects_database(&self) -> Option<String> {
        let due =
            self.exits >= SUSPECT_EXITS && (self.exits.is_power_of_two() || self.process != Process::Exited);
        self.last_words.clone().filter(|_| due)
    }

    /// Creates the initial data of a seed.
    async fn restore(&mut self, permit: &guard::Permit) -> Result<(), Reason> {
        let log = self.logs.open().map_err(|error| {
            host::refused(format_args!("cannot open {}", self.volume.etcd_log().display()), &error)
        })?;
        restore::restored(&self.options, &self.volume, permit, log).await
    }

    async fn spawn(&mut self, permit: &guard::Permit, examined: Option<(u64, u64)>) -> Result<(), Reason> {
        self.granted = Some(permit.grant.settings.version.clone());
        let Program { path: etcd, minor, .. } =
            program::find(&self.options.etcd_dir, &permit.grant.settings.version)
                .await
                .map_err(|error| error.problem())?;
        let roots = quorate_link::pki::trusted(&self.options.certificates);
        let args = command::arguments(&self.options, &self.volume, minor, permit);
        let mut args = args.map_err(|error| error.problem())?;
        args.extend(
            self.room.defragments.then(|| flags::argument(volume_use::DEFRAGMENT, minor == Minor::V3_5)),
        );
        command::ports_free(&self.options, permit)?;
        let hosts = self.hosts(permit).await?;
        self.proxy.peers.await_version(permit).await;
        let log = self.logs.open().map_err(|error| {
            host::refused(format_args!("cannot open {}", self.volume.etcd_log().display()), &error)
        })?;
        // This comes last, so that a missing program or file does not use up the only start of a joiner.
        permit.begin(&self.volume).map_err(|error| problem(&error))?;
        self.incarnation = Some(permit.incarnation.clone());
        self.proxy.peers.starting(permit);
        let mut variables = command::through(self.proxy.address, &self.options, permit).to_vec();
        variables.extend(hosts.map(|file| (hosts::VARIABLE, file.display().to_string())));
        let child = Child::spawn_with(&etcd, &args, &variables, log)
            .map_err(|error| host::refused(format_args!("cannot start {}", etcd.display()), &error))?;
        let now_ms = self.clock.now_ms();
        self.starts += 1;
        let joiner = (permit.how == StartMode::Join).then(Joiner::default);
        let mut watchers = vec![self.watch(watch::follow(
            command::metrics(&self.options),
            self.volume.clone(),
            self.starts,
            self.seen.0.clone(),
        ))];
        if let Some(port) = joiner.as_ref().and_then(|_| self.client_port()) {
            let (metrics, seen) = (command::metrics(&self.options), self.seen.0.clone());
            watchers.push(self.watch(watch::follow_joiner(port, metrics, self.starts, seen)));
        }
        self.phase = Phase::Running(Box::new(Running {
            child,
            since_ms: now_ms,
            log: examined.filter(|_| permit.how == StartMode::Resume),
            answers: false,
            options: permit.grant.settings.clone(),
            roots,
            private: permit.private(),
            joiner,
            _watchers: watchers,
            watermark: Watermark::new(permit.incarnation.mark, now_ms),
            strain: Strain::default(),
        }));
        Ok(())
    }

    /// The hosts file for a joiner that cannot resolve all members. It is delayed for a member whose address is unknown,
    /// and for a Service that is about to be created. The delay is limited: the name of a permanently lost member may be
    /// gone too, and must not block its replacement.
    async fn hosts(&mut self, permit: &guard::Permit) -> Result<Option<PathBuf>, Reason> {
        let (now_ms, grant, may_mount) = (self.clock.now_ms(), &permit.grant, hosts::may_mount());
        let members = grant.initial_cluster.iter().filter(|_| permit.how == StartMode::Join);
        let unresolved = hosts::unresolved(members.map(|(_, url)| url)).await;
        let is_covered = |url: &PeerUrl| {
            *url == grant.peer_url || self.proxy.peers.has_route(url) && (may_mount || !url.is_service())
        };
        if let Some(url) = unresolved.iter().find(|url| !is_covered(url)) {
            let problem = Reason::new(Code::PeerDNSUnresolved).detail(url.host());
            if now_ms.saturating_sub(*self.nameless_since_ms.get_or_insert(now_ms)) < NAMELESS_MS {
                return Err(problem);
            }
            tracing::warn!("starting etcd although the name of another member does not resolve: {problem}");
        } else {
            self.nameless_since_ms = None;
        }
        let file =
            (may_mount && !unresolved.is_empty()).then(|| hosts::write(self.volume.root(), &unresolved));
        file.transpose().map_err(|error| problem(&error))
    }

    fn watch(&self, work: impl Future<Output = ()> + Send + 'static) -> AbortOnDropHandle<Option<()>> {
        AbortOnDropHandle::new(self.shutdown.spawn_until(work))
    }

    /// A probe of etcd's client port. `None` if it cannot be created; then a joiner may only take longer to serve.
    fn client_port(&self) -> Option<ClientPort> {
        let (url, roots) = self.options.server()?;
        let tls = EtcdTls::load(roots, crate::root::pair(&self.options))
            .inspect_err(|error| tracing::warn!(error = chain(error), "cannot probe etcd's client port"));
        ClientPort::new(&url, self.options.address(self.options.ports.client), tls.ok()?)
            .inspect_err(|error| tracing::warn!(error = chain(error), "cannot probe etcd's client port"))
            .ok()
    }

    /// Schedules another attempt after a failure that may be temporary.
    fn retry(&mut self, problem: Reason) {
        let problem = problem.site(&self.options.slot.site);
        if self.blocked.as_ref() != Some(&problem) {
            let (reason, remedy) = (problem.code.name(), problem.code.remedy());
            tracing::error!(reason, remedy, "etcd was not started: {problem}");
        }
        let until_ms = self.clock.now_ms() + pause_ms(&mut self.backoff, 0);
        self.last_words = Some(problem.to_string());
        self.blocked = Some(problem);
        self.process = Process::Exited;
        self.phase = Phase::Waiting { until_ms };
    }

    /// Handles an unexpected exit of etcd. The exit code is not reliable; the guard checks the data before the next
    /// start.
    fn ended(&mut self, status: &io::Result<std::process::ExitStatus>) {
        let Phase::Running(running) = &self.phase else {
            return;
        };
        let now_ms = self.clock.now_ms();
        let lived_ms = now_ms.saturating_sub(running.since_ms);
        let wait = pause_ms(&mut self.backoff, lived_ms);
        self.exits = if lived_ms >= GOOD_MS { 1 } else { self.exits.saturating_add(1) };
        self.logs.poll();
        let lines = self.logs.of_this_process();
        let cause = fatal::cause(&lines, status);
        self.exited(&cause);
        self.last_words = Some(cause);
        let reported = lines.join("\n");
        let place = self.options.volume.display().to_string();
        // On a full disk the log may not contain the cause.
        let problem = host::full(&self.options.volume).or_else(|| host::last_words(&reported, &place));
        self.blocked = problem.map(|problem| problem.site(&self.options.slot.site));
        tracing::warn!(?status, last_words = self.last_words, wait_ms = wait, "etcd exited");
        self.process = Process::Exited;
        self.phase = Phase::Waiting { until_ms: now_ms + wait };
    }

    /// Stops etcd, if it runs.
    async fn halt(&mut self) {
        let child = self.take_child();
        self.stop_child(child).await;
    }

    async fn stop_child(&mut self, child: Option<Child>) {
        if let Some(child) = child {
            let status = child.stop().await;
            tracing::info!(?status, "etcd stopped");
        }
        self.logs.poll();
    }

    fn take_child(&mut self) -> Option<Child> {
        self.asking = false;
        match std::mem::replace(&mut self.phase, Phase::Idle { await_mark: false }) {
            Phase::Running(running) => Some(running.child),
            Phase::Idle { .. } | Phase::Waiting { .. } => None,
        }
    }

    async fn tick(&mut self) {
        self.room.measure(self.volume.root());
        self.logs.poll();
        match &mut self.phase {
            Phase::Running(running) => {
                // An etcd on a full disk starts and answers, but exits at the next write.
                let lived_ms = self.clock.now_ms().saturating_sub(running.since_ms);
                if running.answers && lived_ms >= WELL_MS {
                    self.blocked = None;
                }
                if running.answers && lived_ms >= GOOD_MS {
                    self.exits = 0;
                }
                let log = log_folder(&self.volume);
                match (running.log, log) {
                    (None, Some(_)) => running.log = log,
                    // An etcd that answers must have a log, so it disappeared before the first check.
                    (None, None) if running.answers => return self.vanished().await,
                    (Some(before), now) if now != Some(before) => return self.vanished().await,
                    _ => {}
                }
                // The bootstrap is not complete until the ids are recorded, so they are read as soon as possible.
                if running.answers && self.ids_unknown() {
                    self.read_log();
                }
            }
            Phase::Idle { await_mark } => {
                if *await_mark && self.mark_came() {
                    return self.start().await;
                }
                self.recheck_volume().await;
            }
            Phase::Waiting { .. } => {}
        }
    }

    /// Whether the mark from outside the volume is there now. An unreadable one does not count.
    fn mark_came(&self) -> bool {
        matches!(self.volume.outside(), Ok(Some(mark)) if self.is_here(mark.incarnation))
    }

    /// The log is missing or was replaced: writes that this etcd acknowledges from now on are on no disk.
    async fn vanished(&mut self) {
        tracing::error!(log = %self.volume.wal().display(), "the write-ahead log is gone or replaced; killing etcd");
        if let Some(child) = self.take_child() {
            // A graceful stop would only wait for the disk.
            let status = child.kill().await;
            tracing::info!(?status, "etcd killed");
        }
        self.start().await;
    }

    async fn see(&mut self, seen: Observation) {
        let Phase::Running(running) = &mut self.phase else {
            return;
        };
        match seen {
            Observation::Answers(answers) => {
                running.answers = answers;
                if answers {
                    running.log = running.log.or_else(|| log_folder(&self.volume));
                    // `Running` means for the agent that clients are served.
                    self.process = if running.private { Process::Starting } else { Process::Running };
                    if self.ids_unknown() {
                        self.read_log();
                    }
                }
            }
            Observation::Joining(observed) => {
                let now_ms = self.clock.now_ms();
                match running.joiner.as_mut().map(|joiner| joiner.evaluate(observed, now_ms)) {
                    None | Some(joiner::Verdict::Wait) => {}
                    Some(joiner::Verdict::Open) => running.joiner = None,
                    Some(joiner::Verdict::Restart) => self.start_joiner_again().await,
                }
            }
            // This reads the whole log, so it is done only if it could lead to a write.
            Observation::Moved if running.watermark.due(self.clock.now_ms()) => self.read_log(),
            Observation::Moved => {}
            Observation::Elected => self.read_log(),
            Observation::Strain(strain) => running.strain = strain,
            Observation::Log(facts) => self.record(&facts),
        }
    }

    /// The joiner has its data, but it will not receive its own raft proposal (see [`Joiner`]).
    async fn start_joiner_again(&mut self) {
        tracing::info!(
            "the joiner has its snapshot but does not open its client port; restarting it on its data"
        );
        self.halt().await;
        self.start().await;
    }

    /// Restarts a seed on its regular client port once its ids are recorded.
    async fn open_seed(&mut self) {
        let private = matches!(&self.phase, Phase::Running(running) if running.private);
        if private && !self.ids_unknown() {
            tracing::info!("the seed is recorded; restarting it on its regular client port");
            restore::clear(&self.volume);
            self.halt().await;
            self.start().await;
        }
    }

    fn ids_unknown(&self) -> bool {
        self.incarnation
            .as_ref()
            .is_some_and(|incarnation| incarnation.cluster.is_none() || incarnation.member.is_none())
    }

    fn read_log(&self) {
        let (volume, start, sender) = (self.volume.clone(), self.starts, self.seen.0.clone());
        self.shutdown.spawn_until(watch::read_log(volume, start, sender));
    }

    /// Updates the record from the log: the ids of a seed, and the high-water mark.
    fn record(&mut self, facts: &wal::WalFacts) {
        let Phase::Running(running) = &mut self.phase else {
            return;
        };
        let Some(incarnation) = &self.incarnation else {
            return;
        };
        let mut next = incarnation.clone();
        // From now on this incarnation is never started with `--initial-cluster-state new` again.
        next.cluster.get_or_insert(ClusterId(facts.cluster_id));
        next.member.get_or_insert(MemberId(facts.member_id));
        if let Some(mark) = running.watermark.observe(watch::mark(facts), self.clock.now_ms()) {
            next.mark = next.mark.max(mark);
        }
        if next == *incarnation {
            return;
        }
        match self.volume.write_incarnation(&next) {
            Ok(_) => self.incarnation = Some(next),
            Err(error) => {
                tracing::error!(error = chain(&error), "cannot write the record of this incarnation");
            }
        }
    }

    fn publish(&self) {
        let running = match &self.phase {
            Phase::Running(running) => Some(running),
            Phase::Idle { .. } | Phase::Waiting { .. } => None,
        };
        let next = MemberReport {
            slot: self.options.slot.clone(),
            incarnation: self.incarnation.clone(),
            dir: self.dir.clone(),
            process: self.process.clone(),
            pid: running.map(|running| running.child.pid()),
            starts: self.starts,
            options: running.map(|running| running.options.clone()),
            granted: self.granted.clone(),
            volume: self.room.reported.map(|room| VolumeUse {
                sync_ms: running.and_then(|running| running.strain.sync_ms),
                ..room
            }),
            last_words: self.last_words.clone(),
            archived: self.volume.archived().unwrap_or_default(),
            left: self.left.clone(),
            blocked: self.blocked.clone(),
            asks: self.asking,
            health: Some(Box::new(self.health())),
        };
        self.report.send_if_modified(|report| {
            let changed = *report != next;
            if changed {
                *report = next;
            }
            changed
        });
    }

    fn is_here(&self, id: IncarnationId) -> bool {
        self.incarnation.as_ref().is_some_and(|incarnation| incarnation.id == id)
    }
}

/// Device and inode of the folder of the log, if it contains a WAL segment.
fn log_folder(volume: &Volume) -> Option<(u64, u64)> {
    let folder = volume.wal();
    let meta = std::fs::metadata(&folder).ok()?;
    let segment = |name: std::ffi::OsString| name.to_string_lossy().ends_with(".wal");
    let there = std::fs::read_dir(&folder).ok()?.flatten().any(|entry| segment(entry.file_name()));
    there.then(|| (meta.dev(), meta.ino()))
}

/// The reason that the status shows for an error on this host.
fn problem(error: &(dyn std::error::Error + 'static)) -> Reason {
    host::problem(error).unwrap_or_else(|| Reason::new(Code::HostFault).detail(chain(error)))
}

/// The pause before the next start, after a process that ran for so long.
fn pause_ms(backoff: &mut Backoff, lived_ms: u64) -> u64 {
    if lived_ms >= GOOD_MS {
        backoff.reset();
    }
    u64::try_from(backoff.pause().as_millis()).unwrap_or(u64::MAX)
}

#[test]
fn only_a_long_run_shortens_the_pause_again() {
    let mut backoff = Backoff::new(FIRST_PAUSE, LONGEST_PAUSE);
    let pauses = [0, 0, 0, GOOD_MS - 1, GOOD_MS].map(|ms| pause_ms(&mut backoff, ms));
    assert_eq!(pauses.map(|ms| Duration::from_millis(ms) <= FIRST_PAUSE)[3..], [false, true]);
}
