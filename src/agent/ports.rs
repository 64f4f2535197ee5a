//! The interfaces between the loops and the outside, in types of `quorate-core`. Each has a real adapter and a fake.
//!
//! No protobuf, path or certificate appears here. A failed request yields a missing value, never an old one.

use std::ffi::OsString;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::BoxStream;
use quorate_core::adopt::{CertificateKind, CertificateRequest};
pub use quorate_core::controller::{
    DataHash, Loaded, Others, Parting, Publication, Sender, Serving, Supervised, Target,
};
use quorate_core::controller::{Failure, Question, Reply};
use quorate_core::executor::{Call, CallResult};
use quorate_core::federation::distance::Distance;
use quorate_core::federation::member::{Grant, Mark, MemberReport, OutsideMark};
use quorate_core::federation::observed::{Alarm, MemberEndpoint, MemberList, Placed, Sample, Status};
use quorate_core::id::{Epoch, IncarnationId, MemberId, PeerUrl, Revision, SiteName, Slot, Term, Uid};
use quorate_core::intent::record::Record;
use quorate_core::reason::Reason;

/// The etcds of one federation: local members through their client port, all members through their peer port.
pub trait Etcd: Send + Sync + 'static {
    /// Status, local member list and readiness of a local member.
    fn status(&self, slot: &Slot) -> impl Future<Output = Option<Status>> + Send;
    /// The supervisor has sent a sample of a local member: for a while no request is needed, and no open connection.
    fn told(&self, slot: &Slot, sample: &Sample);
    /// The linearizable member list, with the raft term of the response.
    fn list(&self, slot: &Slot) -> impl Future<Output = Option<(MemberList, Term)>> + Send;
    /// One membership call to a local member, with a deadline in milliseconds.
    fn call(&self, slot: &Slot, call: &Call, deadline_ms: u64) -> impl Future<Output = CallResult> + Send;
    /// The hash of a local member's data at a revision. etcd reads all its data for it, and applies no write meanwhile.
    fn hash(
        &self,
        slot: &Slot,
        revision: Revision,
        limit: Duration,
    ) -> impl Future<Output = Option<DataHash>> + Send;
    /// A hash that a local member has in memory, with its revision. For the same revision the other members of the
    /// cluster return theirs from memory too, or refuse.
    fn remembered(&self, slot: &Slot) -> impl Future<Output = Option<(Revision, DataHash)>> + Send;
    /// Disarms an alarm at a local member; returns whether that succeeded.
    fn disarm(&self, slot: &Slot, alarm: Alarm) -> impl Future<Output = bool> + Send;
    /// Compacts the history before a revision; also false if that was done already.
    fn compact(&self, slot: &Slot, revision: Revision) -> impl Future<Output = bool> + Send;
    /// Probes a member's peer port; returns the round-trip time in microseconds if the expected member answers.
    fn probe(&self, target: &Target) -> impl Future<Output = Option<u32>> + Send;
    /// The hash of any member's data at a revision, from its peer port.
    fn peer_hash(
        &self,
        target: &Target,
        revision: Revision,
        limit: Duration,
    ) -> impl Future<Output = Option<DataHash>> + Send;
    /// The statuses of the external members at these client URLs; from then on the other calls accept their slots.
    fn foreign(
        &self,
        site: &SiteName,
        endpoints: &[String],
    ) -> impl Future<Output = Vec<(Slot, Status)>> + Send;
    /// The client URLs of all members, as a local member listed them last.
    fn endpoints(&self) -> Vec<(MemberId, String)>;
}

/// Counts the news from local supervisors.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Version {
    /// Changes of [`Runtime::reports`].
    pub reports: u64,
    /// New results of [`Runtime::sample`].
    pub samples: u64,
}

/// A certificate that the peer CA of an external etcd has to sign.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Wanted {
    /// The request.
    pub request: CertificateRequest,
    /// No usable certificate exists meanwhile.
    pub missing: bool,
}

/// The peer CA of an external etcd at this site (ADR 4).
pub trait Adoption: Send + Sync + 'static {
    /// Sets the roots (PEM) that are trusted for peers in addition, or none; returns whether that is a change.
    fn trust(&self, roots: Option<&str>) -> Result<bool, Fault>;
    /// The certificates that the local slots and the agent need. Keys are generated here and never leave this site.
    fn requests(
        &self,
        uid: Uid,
        slots: &[(Slot, PeerUrl)],
    ) -> impl Future<Output = Result<Vec<Wanted>, Fault>> + Send;
    /// Signs a site's request if the CA key is here; else returns the certificate that the operator has signed, if any.
    fn certify(
        &self,
        site: &SiteName,
        uid: Uid,
        request: &CertificateRequest,
    ) -> impl Future<Output = Result<Option<String>, Fault>> + Send;
    /// Installs the certificate chain for a local request.
    fn install(
        &self,
        uid: Uid,
        kind: &CertificateKind,
        chain: &str,
    ) -> impl Future<Output = Result<(), Fault>> + Send;
}

/// Runs the supervisors of the local slots.
pub trait Runtime: Send + Sync + 'static {
    /// Allocates an address for each of these slots that has none. It is durable when this returns, and never changes
    /// while a member uses it.
    fn place(&self, slots: &[Slot]) -> impl Future<Output = Result<(), Fault>> + Send;
    /// Creates certificates and starts a supervisor, or adopts the running one. Idempotent.
    fn supervise(&self, wanted: &Supervised) -> impl Future<Output = Result<(), Fault>> + Send;
    /// The addresses of a slot's member; none until they are allocated.
    fn serving(&self, slot: &Slot) -> Option<Serving>;
    /// Whether the served peer URLs of a voter that is listed with this one have to change.
    fn strays(&self, slot: &Slot, listed: &PeerUrl) -> bool;
    /// Applies what [`Runtime::strays`] detects to addresses and certificates, not to listeners of a running etcd.
    fn follow(&self, slot: &Slot, listed: &PeerUrl) -> impl Future<Output = Result<(), Fault>> + Send;
    /// Supervises all earlier members again, without the record: the guard checks each data directory first.
    /// Fails if a member that may be intact has no supervisor yet.
    fn resume(&self) -> impl Future<Output = Result<(), Fault>> + Send;
    /// Sends a grant. A running etcd is restarted if the grant has other settings.
    fn grant(&self, grant: &Grant) -> impl Future<Output = Result<(), Fault>> + Send;
    /// Answers a supervisor that asks how far the agents have seen an incarnation (rule I5).
    fn vouch(
        &self,
        slot: &Slot,
        incarnation: IncarnationId,
        mark: Mark,
    ) -> impl Future<Output = Result<(), Fault>> + Send;
    /// Stops an incarnation; with a reason its directory is archived.
    fn stop(
        &self,
        slot: &Slot,
        incarnation: IncarnationId,
        archive: Option<&str>,
    ) -> impl Future<Output = Result<(), Fault>> + Send;
    /// Stops the supervisor of a slot.
    fn retire(&self, slot: &Slot) -> impl Future<Output = Result<(), Fault>> + Send;
    /// Stops all supervisors and their etcds, unless they are pods; deletes nothing.
    fn stop_all(&self) -> impl Future<Output = ()> + Send;
    /// A backup file of a slot's local member: full, or incremental after a revision; empty without changes.
    fn segment(
        &self,
        slot: &Slot,
        epoch: Epoch,
        after: Option<Revision>,
    ) -> impl Future<Output = Result<Parts, Interrupted>> + Send {
        let _ = (epoch, after);
        std::future::ready(Err(Fault::new(format!("{slot} does not support backups")).into()))
    }
    /// The environment variables with the credentials of this name, for the backup store of the federation.
    fn credentials(&self, name: &str) -> impl Future<Output = Result<Variables, Fault>> + Send {
        std::future::ready(Err(Fault::new(format!("there are no credentials {name}"))))
    }
    /// The last reports of the supervisors. If a supervisor does not answer, the process of its slot is unknown.
    fn reports(&self) -> Vec<MemberReport>;
    /// Whether supervisors send samples of their etcds. The agent does not need them while it polls the etcds itself.
    fn listen(&self, wanted: bool);
    /// The last sample that the supervisor of a slot sent, and its age in milliseconds.
    fn sample(&self, slot: &Slot) -> Option<(Arc<Sample>, u64)>;
    /// Counts the changes of reports and samples.
    fn version(&self) -> Version;
    /// Waits until [`Runtime::version`] differs from `seen`. Cancel-safe.
    fn changed(&self, seen: Version) -> impl Future<Output = ()> + Send;
    /// The local slots whose host wants to evict their member for a while: their node is being drained.
    fn leaving(&self) -> Vec<Slot>;
    /// Whether the host only starts an eviction that is permitted already: a cluster with an autoscaler.
    fn autoscaled(&self) -> bool {
        false
    }
    /// Permits the host to evict the member of this slot and of no other; none = of no slot.
    fn admit(&self, slot: Option<&Slot>) -> impl Future<Output = Result<(), Fault>> + Send;
    /// The addresses at which other sites reach the local members, where the peer URLs are not enough.
    fn endpoints(&self) -> Vec<MemberEndpoint>;
    /// The nodes of the local members, if the site has several.
    fn nodes(&self) -> Vec<Placed> {
        Vec::new()
    }
    /// Passes on what is known about the members of other sites. Does not block.
    fn reach(&self, others: Others);
    /// Sets the sites whose applications use this etcd; empty if it does not exist or is being deleted. Does not block.
    fn share(&self, sites: Vec<SiteName>);
    /// Renews certificates and bundles that have changed, without waiting for the next periodic check.
    fn renew(&self);
    /// Whether the certificates of a slot stay valid for more than a day, or a quarter of their lifetime (rule I9).
    fn certificates_good(&self, slot: &Slot) -> bool;
}

/// Environment variables. They contain secrets and are never logged.
pub type Variables = Vec<(OsString, OsString)>;

/// The agents of the other sites, for one federation.
pub trait Peers: Send + Sync + 'static {
    /// Asks the agent of a site; the reply is of the kind of the question.
    fn ask(
        &self,
        site: &SiteName,
        from: Sender,
        question: &Question,
    ) -> impl Future<Output = Result<Reply, Reason>> + Send;
    /// All other agents of the mesh, including those that do not participate in this federation.
    fn mesh(&self) -> Vec<SiteName>;
    /// Publishes the local observation to the agents of some sites. Does not block.
    fn publish(&self, publication: Publication);
    /// The round-trip time to the agent of a site over the last minute; none without enough recent samples.
    fn round_trip(&self, site: &SiteName) -> Option<Distance>;
}

/// The bytes of a file, as a stream.
pub type Parts = BoxStream<'static, Result<Vec<u8>, Interrupted>>;

/// Why a backup file was not received.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Interrupted {
    /// These changes are no longer available: a full backup is needed.
    #[error("{0}")]
    Gone(String),
    /// Any other error.
    #[error(transparent)]
    Fault(#[from] Fault),
}

/// The durable record of one federation, and the high-water marks outside the member volumes.
pub trait Records: Send + Sync + 'static {
    /// Reads the record with its version.
    fn load(&self) -> impl Future<Output = Loaded> + Send;
    /// Replaces the record if it still has the version; returns the new version once the record is durable.
    fn store(&self, record: &Record, version: u64) -> impl Future<Output = Result<u64, Fault>> + Send;
    /// Whether the record that this agent knows was deleted by another client.
    fn gone(&self) -> bool {
        false
    }
    /// Writes a deleted record again: `Found`. `Missing` if another agent may have written a newer one. With `forgets`
    /// nothing is written if there is no volume either: `Fresh`.
    fn restore(&self, record: &Record, forgets: bool) -> impl Future<Output = Result<Loaded, Fault>> + Send {
        let _ = (record, forgets);
        async { Ok(self.load().await) }
    }
    /// Writes the high-water mark of a slot.
    fn mark(&self, slot: &Slot, mark: &OutsideMark) -> impl Future<Output = Result<(), Fault>> + Send;
    /// Reads the high-water mark of a slot.
    fn marked(&self, slot: &Slot) -> impl Future<Output = Option<OutsideMark>> + Send;
}

/// The local monotonic clock.
pub trait Clock: Send + Sync + 'static {
    /// Milliseconds since an arbitrary start.
    fn now_ms(&self) -> u64;
    /// The wall clock, for what all sites do at the same time.
    fn unix_s(&self) -> u64 {
        quorate_link::clock::Clock::unix_seconds()
    }
}

/// Why an adapter failed; the loop retries.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct Fault {
    text: String,
    /// The host problem that caused it, if there is one; without the site.
    pub trouble: Option<Reason>,
}

impl Fault {
    /// From a text.
    pub fn new(text: impl Into<String>) -> Self {
        Self { text: text.into(), trouble: None }
    }

    /// From an error, with its causes.
    pub fn from_error(error: &(dyn std::error::Error + 'static)) -> Self {
        Self { text: crate::chain(error), trouble: quorate_link::host::trouble(error) }
    }

    /// From a host problem.
    pub fn host(trouble: Reason) -> Self {
        Self { text: trouble.to_string(), trouble: Some(trouble) }
    }
}

impl From<Fault> for Failure {
    fn from(fault: Fault) -> Self {
        Self { text: fault.text, trouble: fault.trouble }
    }
}

/// One set of adapters.
pub trait World: Send + Sync + 'static {
    /// See [`Etcd`].
    type Etcd: Etcd;
    /// See [`Runtime`].
    type Runtime: Runtime;
    /// See [`Adoption`].
    type Adoption: Adoption;
    /// See [`Peers`].
    type Peers: Peers;
    /// See [`Records`].
    type Records: Records;
    /// See [`Clock`].
    type Clock: Clock;
}

/// The adapters of one federation.
#[derive(Debug)]
pub struct Ports<W: World> {
    /// Its etcds.
    pub etcd: Arc<W::Etcd>,
    /// Its supervisors.
    pub runtime: Arc<W::Runtime>,
    /// The CA of an external etcd.
    pub adoption: Arc<W::Adoption>,
    /// The other agents.
    pub peers: Arc<W::Peers>,
    /// Its record.
    pub records: Arc<W::Records>,
    /// Time.
    pub clock: Arc<W::Clock>,
}

impl<W: World> Clone for Ports<W> {
    fn clone(&self) -> Self {
        Self {
            etcd: Arc::clone(&self.etcd),
            runtime: Arc::clone(&self.runtime),
            adoption: Arc::clone(&self.adoption),
            peers: Arc::clone(&self.peers),
            records: Arc::clone(&self.records),
            clock: Arc::clone(&self.clock),
        }
    }
}
