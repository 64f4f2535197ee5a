//! What the controller learns. A failed request yields a missing value, never an old one.

use std::sync::Arc;

use smol_str::SmolStr;

use super::{Question, Reply, RequestId, RoundId};
use crate::executor::CallResult;
use crate::federation::observed::{Alarm, ListedMember, MemberList, SiteObservation, Status, Version};
use crate::federation::spec::Spec;
use crate::id::{Digest, MemberId, PeerUrl, Revision, SiteName, Slot, Term};
use crate::intent::record::Record;
use crate::intent::retirement::Retired;
use crate::reason::Reason;

/// News from outside, or the result of a [`Command`](super::Command).
#[derive(Debug)]
pub enum Input {
    /// The [pause](super::Controller::pause_ms) is over.
    Tick,
    /// The local CR changed, or is missing for an unknown reason.
    Spec(Option<Declared>),
    /// The local CR was deleted.
    Deleted,
    /// An operator requests a reconcile now, which also repairs what was changed outside quorate.
    Reconcile,
    /// A peer's observation.
    View {
        /// The peer.
        site: SiteName,
        /// The observation.
        observation: Arc<SiteObservation>,
        /// Its age, ms.
        age_ms: u64,
        /// Increases with each observation that arrives here, so that an older one that arrives later is dropped.
        arrival: u64,
    },
    /// The last observation of a peer is still valid.
    Fresh {
        /// The peer.
        site: SiteName,
        /// The number of that observation; ignored if another one is known.
        arrival: u64,
        /// Its age, ms.
        age_ms: u64,
    },
    /// A peer reports that this site was removed from the spec.
    Retired {
        /// The peer.
        site: SiteName,
        /// The notice.
        notice: Box<Retired>,
    },
    /// A request of a peer; it gets exactly one reply.
    Request {
        /// Identifies the reply.
        id: RequestId,
        /// The peer.
        site: SiteName,
        /// The request.
        question: Question,
    },
    /// An operator asks whether etcd could change to this version.
    Check(SmolStr),
    /// An operator asks for a compaction, a defragmentation of all voters, and the end of a NOSPACE alarm.
    Reclaim,
    /// Facts have changed that say nothing about the local etcds: backups, addresses, CA roots or users.
    Facts,
    /// The reports of the supervisors have changed.
    Reported,
    /// All supervisors that the controller [listens to](super::Controller::listens_to) have sent a sample.
    SupervisorSample(Box<Sampled>),
    /// Of `Sample`.
    Sampled(Box<Sampled>),
    /// Of `Probe`.
    Probed {
        /// The member.
        member: MemberId,
        /// The round-trip time, if the expected member answered.
        rtt_us: Option<u32>,
    },
    /// Of `Connect`: whether it succeeded.
    Connected(MemberId, bool),
    /// Of `List`.
    Listed(Option<MemberList>),
    /// Of `Reach`.
    Reached {
        /// The member.
        member: MemberId,
        /// The URL.
        peer_url: PeerUrl,
        /// The round-trip time, if the expected member answered.
        rtt_us: Option<u32>,
    },
    /// Of `Compare`.
    Compared(Option<Hashes>),
    /// Of `Compact`: whether this call has compacted.
    Compacted(Revision, bool),
    /// Of `Disarm`: whether it succeeded.
    Disarmed(Alarm, bool),
    /// Of `Inspect`.
    Inspected(SmolStr, Result<Version, Reason>),
    /// Of `Downgrade`, with etcd's refusal.
    Downgraded(Option<u16>, Result<(), String>),
    /// Of `SetAuthentication`, with whether that was a change.
    AuthenticationSet(Result<bool, Failure>),
    /// Of `ProveRole`, with the term of the list.
    Role(Option<Box<(Status, MemberList, Term)>>),
    /// Of `FindLeader`.
    Leader(Option<ListedMember>),
    /// Of `Call`.
    Called(CallResult),
    /// Of `StepAside` and `TakeOver`.
    SteppedAside(CallResult),
    /// Of `Member`.
    Acted(Result<(), Failure>),
    /// Of `Vouch`.
    Vouched,
    /// Of `PermitEviction`.
    EvictionPermitted(Result<(), Failure>),
    /// Of `Trust`: whether that was a change.
    Trusted(Result<bool, Failure>),
    /// Of `Certify`: how many necessary certificates are missing, and the last error.
    Certified(Result<(usize, Option<Failure>), Failure>),
    /// Of `ReadRoots`; none if the supervisor has not answered.
    RootsRead(Slot, Option<crate::rotation::MemberRoots>),
    /// Of `Sponsorship`.
    SponsorshipChanged(Result<(), Failure>),
    /// Of `Sign` and `Sponsor`.
    Signed {
        /// The request.
        id: RequestId,
        /// The site that has sent it.
        site: SiteName,
        /// The certificate chain; none = the operator has not signed it yet.
        chain: Result<Option<String>, Failure>,
    },
    /// Of `Ask`.
    Replied {
        /// The round.
        round: RoundId,
        /// The site that was asked.
        site: SiteName,
        /// Its reply, or why there is none.
        reply: Result<Reply, Reason>,
    },
}

/// The content of the local CR.
#[derive(Debug, Clone)]
pub struct Declared {
    /// The spec.
    pub spec: Arc<Spec>,
    /// Its digest.
    pub digest: Digest,
    /// It pauses the federation.
    pub paused: bool,
    /// Its wave in the rollouts of this site.
    pub wave: u16,
}

/// The state of the local members.
#[derive(Debug)]
pub struct Sampled {
    /// Local clock before the first request.
    pub true_at: u64,
    /// The members that answered.
    pub statuses: Vec<(Slot, Status)>,
    /// The linearizable list with its term, if a local member is leader.
    pub leading: Option<(Slot, MemberList, Term)>,
}

/// A hash of all data at one revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DataHash {
    /// The hash.
    pub hash: u32,
    /// The compacted revision at that time; only hashes with the same one are comparable.
    pub compacted: Revision,
}

/// The hashes of two members.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Hashes {
    /// The revision of both.
    pub revision: Revision,
    /// That of the leader, or of the follower in its place.
    pub ours: DataHash,
    /// That of the compared member.
    pub theirs: DataHash,
}

/// The result of loading the record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Loaded {
    /// A record, with its version.
    Found(Box<Record>, u64),
    /// There is no record, and no member volume of this federation.
    Fresh,
    /// There is no record, although there are member volumes.
    Missing,
    /// The record cannot be read; the text contains the cause.
    Unreadable(String),
}

/// The result of a [`Write`](super::Write).
#[derive(Debug)]
pub enum Written {
    /// Everything is durable; the version of the record.
    Stored(u64),
    /// A mark was not written, and the record was not tried.
    NoMark(Failure),
    /// The record was not written, or that is unknown.
    NoRecord(Failure),
    /// Of `Restore`: `Missing` if another agent may have written a newer record.
    Restored(Result<Loaded, Failure>),
}

/// Why a command failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// The error with its causes.
    pub text: String,
    /// The host problem that caused it, if there is one.
    pub problem: Option<Reason>,
}

impl Failure {
    /// From a text.
    pub fn new(text: impl Into<String>) -> Self {
        Self { text: text.into(), problem: None }
    }
}
