//! Communication with the supervisors of a federation's local slots, the same in every runtime: a connection and the
//! last report of each, and the calls of the member API. The runtime starts and ends them.

pub mod bundles;
pub mod files;
mod preflight;
mod roots;
pub mod routing;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use parking_lot::Mutex;
use quorate_api::config::SiteConfig;
use quorate_api::document::{self, DocumentError, format};
use quorate_api::member::member_client::MemberClient;
use quorate_api::member::{
    FenceRequest, GrantRequest, Question, ReleaseRequest, Reply, Report, RestartRequest, SegmentPart,
    SegmentRequest, StopRequest, VouchRequest, WatchRequest,
};
use quorate_core::controller::{Stale, Supervised};
use quorate_core::federation::member::{DirFacts, Grant, IncarnationState, Mark, MemberReport};
use quorate_core::federation::observed::Sample;
use quorate_core::id::{Epoch, FederationKey, IncarnationId, Revision, SiteName, Slot, Uid};
use quorate_core::reason::{Code, Reason};
use quorate_link::backoff::Backoff;
use quorate_link::clock::Clock;
use quorate_link::identity::Identity;
use quorate_link::options::Certificates;
use quorate_link::pki::Scope;
use quorate_link::shutdown::Shutdown;
use quorate_link::tls::TlsStore;
use quorate_link::transport::{Channel, dial};
use tokio::io::AsyncReadExt as _;
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use self::routing::Routing;
use crate::fault::{ByteStream, Fault, Interrupted};

/// Delay before the next connection: a supervisor that was just started does not listen yet.
const DIAL_RETRY: Duration = Duration::from_millis(50);
const DIAL_RETRY_MAX: Duration = Duration::from_secs(1);
/// Bytes per message.
const PART: u64 = 256 << 10;

/// Counts the news from local supervisors.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Version {
    /// Changes of [`Supervisors::reports`].
    pub reports: u64,
    /// New results of [`Supervisors::sample`].
    pub samples: u64,
    /// Changes of anything else that the controller reads from the runtime.
    pub facts: u64,
}

/// One supervised slot.
struct State {
    uid: Uid,
    report: MemberReport,
    /// The last sample of its etcd, the age in ms when it arrived, and a clock since then.
    sample: Option<(Arc<Sample>, u64, Clock)>,
    /// The sites whose rotation waits for a restart of its etcd; none stands for provided roots.
    stale: BTreeMap<Option<SiteName>, Stale>,
    /// The file that explains its CA bundles.
    index: PathBuf,
    channel: Channel,
    /// Ends the tasks of this slot.
    shutdown: Shutdown,
}

/// The connections to the supervisors of one federation's local members, and their last reports.
pub struct Supervisors {
    federation: FederationKey,
    tls: TlsStore,
    pub(crate) bundles: bundles::Bundles,
    slots: Mutex<BTreeMap<Slot, Box<State>>>,
    version: watch::Sender<Version>,
    pub(crate) routing: Arc<Routing>,
}

/// Omits a removed incarnation whose directory is in the archive.
fn settled(mut report: MemberReport) -> MemberReport {
    let over = report.incarnation.as_ref().is_some_and(|i| i.state == IncarnationState::Removed);
    if over && report.dir == Some(DirFacts::Empty) {
        report.incarnation = None;
    }
    report
}

fn refused(status: &tonic::Status) -> Fault {
    Fault::new(format!("the call of the supervisor has failed: {}", dial::failure(status)))
}

impl Supervisors {
    /// Creates it without slots. `tls` contains the agent's identity.
    pub fn new(federation: FederationKey, tls: TlsStore, site: Arc<SiteConfig>) -> Self {
        Self {
            federation,
            tls,
            bundles: bundles::Bundles::default(),
            slots: Mutex::default(),
            version: watch::Sender::default(),
            routing: Arc::new(Routing::new(site)),
        }
    }

    /// A connection to the supervisor of a slot at `host:port`; established by the first call, and again after a loss.
    pub fn connect(&self, wanted: &Supervised, address: &str) -> Result<Channel, Fault> {
        let slot = wanted.slot.name(&self.federation.name).to_string();
        let member = Identity::member(wanted.uid.to_string(), wanted.slot.site.to_string(), slot);
        let tls = self.tls.scoped(Scope::of(&self.federation, wanted.uid));
        dial::connect(address, &tls, member).map_err(|error| Fault::from_error(&error))
    }

    /// Adds a supervised slot; `shutdown` ends its tasks.
    pub fn enter(&self, wanted: &Supervised, files: &Certificates, channel: Channel, shutdown: Shutdown) {
        let Supervised { uid, slot } = wanted.clone();
        let (report, index) = (MemberReport::unknown(slot.clone()), bundles::index_path(files));
        self.slots.lock().insert(
            slot,
            Box::new(State { uid, report, sample: None, stale: BTreeMap::new(), index, channel, shutdown }),
        );
        self.touched();
    }

    /// Whether a slot is supervised.
    pub fn has(&self, slot: &Slot) -> bool {
        self.slots.lock().contains_key(slot)
    }

    /// The supervised slots.
    pub fn slots(&self) -> Vec<Slot> {
        self.slots.lock().keys().cloned().collect()
    }

    /// Whether their members refuse all applications (rule I23).
    pub fn is_closed(&self) -> bool {
        self.bundles.is_closed() == Some(true)
    }

    /// The uid of the federation for which a slot is supervised.
    pub fn uid(&self, slot: &Slot) -> Option<Uid> {
        self.slots.lock().get(slot).map(|state| state.uid)
    }

    /// Removes a slot and ends its tasks.
    pub fn leave(&self, slot: &Slot) {
        if let Some(state) = self.slots.lock().remove(slot) {
            state.shutdown.start();
            tracing::info!(%slot, uid = %state.uid, "the supervisor is no longer needed");
        }
        self.touched();
    }

    /// Removes all slots, and returns them.
    pub fn leave_all(&self) -> Vec<Slot> {
        let states = std::mem::take(&mut *self.slots.lock());
        for state in states.values() {
            state.shutdown.start();
        }
        states.into_keys().collect()
    }

    /// Whether supervisors send samples of their etcds. The agent does not need them while it polls the etcds itself.
    pub fn listen(&self, wanted: bool) {
        self.routing
            .subscription
            .send_if_modified(|now| std::mem::replace(&mut now.samples, wanted) != wanted);
    }

    /// Has the federation reconciled without a poll of its etcds. A change that concerns all federations of the site
    /// would otherwise open a connection to each of their etcds at the same moment.
    pub fn facts_changed(&self) {
        self.version.send_modify(|version| version.facts += 1);
    }

    /// Has the federation poll its etcds, and reconciled.
    pub fn touched(&self) {
        self.version.send_modify(|version| version.reports += 1);
    }

    /// Stores the report of a supervisor; none if it does not answer.
    pub fn report(&self, slot: &Slot, report: Option<MemberReport>) {
        {
            let mut slots = self.slots.lock();
            let Some(state) = slots.get_mut(slot) else { return };
            let next = report.unwrap_or_else(|| MemberReport::unknown(slot.clone()));
            if state.report == next {
                return;
            }
            if let Some(reason) =
                next.blocked.as_ref().filter(|new| state.report.blocked.as_ref() != Some(*new))
            {
                tracing::error!(
                    federation = %self.federation, %slot, reason = reason.code.name(), remedy = reason.code.remedy(),
                    "{reason}"
                );
            }
            state.report = next;
        }
        self.touched();
    }

    /// Stores the sample that a supervisor has sent of its etcd; none if the last one is still valid.
    fn sampled(&self, slot: &Slot, sample: Option<Sample>, age_ms: u64) {
        if let Some(state) = self.slots.lock().get_mut(slot) {
            let sample = sample.map(Arc::new).or_else(|| state.sample.take().map(|(sample, ..)| sample));
            state.sample = sample.map(|sample| (sample, age_ms, Clock::start()));
        }
        self.version.send_modify(|version| version.samples += 1);
    }

    /// Stores the reason why a supervisor cannot be started.
    pub fn blocked(&self, slot: &Slot, fault: Fault) {
        let text = fault.to_string();
        let reason = fault.problem.unwrap_or_else(|| Reason::new(Code::HostFault).detail(text));
        let reason = reason.site(&slot.site);
        self.report(
            slot,
            Some(MemberReport { blocked: Some(reason), ..MemberReport::unknown(slot.clone()) }),
        );
    }

    /// Receives the reports of a slot; ends only if no connection can be created for `address`.
    pub async fn follow(&self, wanted: &Supervised, address: impl Fn() -> Result<String, Fault>) {
        let mut wait = Backoff::new(DIAL_RETRY, DIAL_RETRY_MAX);
        loop {
            let Ok(channel) = address().and_then(|address| self.connect(wanted, &address)) else { return };
            // Calls use the same connection: one for each slot, to its current address.
            if let Some(state) = self.slots.lock().get_mut(&wanted.slot) {
                state.channel = channel.clone();
            }
            match self.stream(wanted, channel).await {
                Ok(()) => wait.reset(),
                Err(status) => {
                    tracing::debug!(slot = %wanted.slot, %status, "the supervisor does not answer");
                }
            }
            tokio::time::sleep(wait.pause()).await;
        }
    }

    async fn stream(&self, wanted: &Supervised, channel: Channel) -> Result<(), tonic::Status> {
        let mut subscription = self.routing.subscription.subscribe();
        let request = subscription.borrow_and_update().request();
        let mut reports = Self::watch(&channel, request).await?;
        let result = loop {
            tokio::select! {
                message = reports.message() => match message {
                    Ok(Some(report)) => {
                        if let Err(error) = self.take_report(&wanted.slot, &report) {
                            tracing::warn!(slot = %wanted.slot, %error, "cannot read a report");
                        }
                    }
                    Ok(None) => break Ok(()),
                    Err(status) => break Err(status),
                },
                // Never fails: `self` holds the sender.
                _ = subscription.changed() => {
                    let request = subscription.borrow_and_update().request();
                    match Self::watch(&channel, request).await {
                        Ok(next) => reports = next,
                        Err(status) => break Err(status),
                    }
                }
            }
        };
        self.report(&wanted.slot, None);
        result
    }

    async fn watch(channel: &Channel, request: WatchRequest) -> Result<Streaming<Report>, tonic::Status> {
        let mut client = MemberClient::new(channel.clone());
        // Boxed: the call ends soon, but the reports continue for months.
        Ok(Box::pin(async move { client.watch(request).await }).await?.into_inner())
    }

    fn take_report(
        &self,
        slot: &Slot,
        Report { format: kind, body, age_ms }: &Report,
    ) -> Result<(), DocumentError> {
        if kind == format::ROUTES {
            *self.routing.stored.lock() = document::decode(format::ROUTES, kind, body)?;
            return Ok(());
        }
        if kind == format::SAMPLE {
            let sample =
                (!body.is_empty()).then(|| document::decode(format::SAMPLE, kind, body)).transpose()?;
            self.sampled(slot, sample, *age_ms);
            return Ok(());
        }
        let report: MemberReport = document::decode(format::REPORT, kind, body)?;
        if report.slot == *slot {
            self.report(slot, Some(report));
        } else {
            // A supervisor may report only its own slot.
            tracing::warn!(%slot, other = %report.slot, "ignored a report for another slot");
        }
        Ok(())
    }

    fn client(&self, slot: &Slot) -> Result<MemberClient<Channel>, Fault> {
        let slots = self.slots.lock();
        let state = slots.get(slot).ok_or_else(|| Fault::new(format!("{slot} has no supervisor")))?;
        Ok(MemberClient::new(state.channel.clone()))
    }

    /// Sends a grant. A running etcd is restarted if the grant has other settings.
    pub async fn grant(&self, grant: &Grant) -> Result<(), Fault> {
        let body = serde_json::to_vec(grant).map_err(|error| Fault::from_error(&error))?;
        let request = GrantRequest { format: format::GRANT.to_owned(), body };
        self.client(&grant.slot)?.grant(request).await.map(drop).map_err(|status| refused(&status))
    }

    /// Answers a supervisor that asks how far the agents have seen an incarnation (rule I5).
    pub async fn vouch(&self, slot: &Slot, incarnation: IncarnationId, mark: Mark) -> Result<(), Fault> {
        let (term, index) = (mark.term.0, mark.index.0);
        let request = VouchRequest { incarnation: incarnation.to_string(), term, index };
        self.client(slot)?.vouch(request).await.map(drop).map_err(|status| refused(&status))
    }

    /// Restarts a running etcd with the options that it has; returns once it is started. With `still_ms` it is
    /// killed, unless it serves a read or has written within that time.
    pub async fn restart(
        &self,
        slot: &Slot,
        incarnation: IncarnationId,
        defragment: bool,
        still_ms: u64,
    ) -> Result<(), Fault> {
        let request = RestartRequest { incarnation: incarnation.to_string(), defragment, still_ms };
        self.client(slot)?.restart(request).await.map(drop).map_err(|status| refused(&status))
    }

    /// Stops an incarnation; with a reason its directory is archived.
    pub async fn stop(
        &self,
        slot: &Slot,
        incarnation: IncarnationId,
        archive: Option<&str>,
    ) -> Result<(), Fault> {
        let archive = archive.unwrap_or_default().to_owned();
        let request = StopRequest { incarnation: incarnation.to_string(), archive };
        self.client(slot)?.stop(request).await.map(drop).map_err(|status| refused(&status))
    }

    /// A backup file of a slot's local member: full, or incremental after a revision; empty without changes. With
    /// `alone` the member needs no leader for a full one.
    pub async fn segment(
        &self,
        slot: &Slot,
        epoch: Epoch,
        after: Option<Revision>,
        alone: bool,
    ) -> Result<ByteStream, Interrupted> {
        let (epoch, after) =
            (u32::try_from(epoch.0).unwrap_or(u32::MAX), after.map(|after| after.0.cast_unsigned()));
        self.bytes(slot, SegmentRequest { epoch, after, alone, fenced: false }).await
    }

    /// The same for everything that the log of a fenced member has.
    pub async fn last_segment(&self, slot: &Slot, epoch: Epoch) -> Result<ByteStream, Interrupted> {
        let epoch = u32::try_from(epoch.0).unwrap_or(u32::MAX);
        self.bytes(slot, SegmentRequest { epoch, after: None, alone: true, fenced: true }).await
    }

    /// Stops the etcd of an incarnation, which never starts again. Its directory stays where it is.
    pub async fn fence(&self, slot: &Slot, incarnation: IncarnationId) -> Result<(), Fault> {
        let request = FenceRequest { incarnation: incarnation.to_string(), reason: "superseded".to_owned() };
        self.client(slot)?.fence(request).await.map(drop).map_err(|status| refused(&status))
    }

    async fn bytes(&self, slot: &Slot, request: SegmentRequest) -> Result<ByteStream, Interrupted> {
        let interrupted = |status: &tonic::Status| match status.code() {
            tonic::Code::OutOfRange => Interrupted::Gone(status.message().to_owned()),
            _ => Interrupted::Fault(refused(status)),
        };

        let parts = self.client(slot)?.segment(request).await.map_err(|status| interrupted(&status))?;
        let data = move |part: Result<SegmentPart, tonic::Status>| {
            part.map(|part| part.data).map_err(|status| interrupted(&status))
        };
        Ok(parts.into_inner().map(data).boxed())
    }

    /// Closes connections from other sites, each without a pending request, so that these use their own members again.
    pub async fn release(&self, slot: &Slot) -> Result<(), Fault> {
        self.client(slot)?.release(ReleaseRequest {}).await.map(drop).map_err(|status| refused(&status))
    }

    /// Sends a backup file to the supervisor of a slot; returns its path there.
    pub async fn send_backup(&self, slot: &Slot, file: tokio::fs::File) -> Result<String, Fault> {
        let parts = stream::unfold(file, async |mut file| {
            let mut data = Vec::new();
            // A read error truncates the file, and a truncated backup file is never restored.
            let length = (&mut file).take(PART).read_to_end(&mut data).await.ok()?;
            (length > 0).then_some((SegmentPart { data }, file))
        });
        let reply = self.client(slot)?.bring(parts).await.map_err(|status| refused(&status))?;
        Ok(reply.into_inner().path)
    }

    /// Uses a port of a slot's supervisor to answer requests of etcd's clients: `answer` gets path and query, and
    /// returns an HTTP status and JSON. Ends when the supervisor is no longer reachable.
    pub async fn serve_backup_requests<A: Future<Output = (u16, Vec<u8>)>>(
        &self,
        slot: &Slot,
        port: u16,
        anonymous: bool,
        answer: impl Fn(String) -> A,
    ) -> Result<(), Fault> {
        let first = Reply { port: port.into(), anonymous, ..Reply::default() };
        let (replies, more) = mpsc::channel(1);
        let answers = stream::once(async { first }).chain(ReceiverStream::new(more));
        let questions = self.client(slot)?.lend(answers).await.map_err(|status| refused(&status))?;
        let answered =
            questions.into_inner().try_for_each_concurrent(None, async |Question { number, path }| {
                let (status, body) = answer(path).await;
                // Fails only if the connection has ended; then nothing has to be answered.
                let _ = replies.send(Reply { number, status: status.into(), body, ..Reply::default() }).await;
                Ok(())
            });
        answered.await.map_err(|status| refused(&status))
    }

    /// The last reports of the supervisors. If a supervisor does not answer, the process of its slot is unknown.
    pub fn reports(&self) -> Vec<MemberReport> {
        self.slots.lock().values().map(|state| state.report.clone()).map(settled).collect()
    }

    /// The last sample that the supervisor of a slot sent, and its age in milliseconds.
    pub fn sample(&self, slot: &Slot) -> Option<(Arc<Sample>, u64)> {
        let slots = self.slots.lock();
        let (sample, age_ms, known) = slots.get(slot)?.sample.as_ref()?;
        Some((Arc::clone(sample), known.now_ms().saturating_add(*age_ms)))
    }

    /// Counts the changes of reports and samples.
    pub fn version(&self) -> Version {
        *self.version.borrow()
    }

    /// Waits until [`Self::version`] differs from `seen`. Cancel-safe.
    pub async fn changed(&self, seen: Version) {
        let mut version = self.version.subscribe();
        // Never fails: `self` holds the sender.
        let _ = version.wait_for(|now| *now != seen).await;
    }
}
