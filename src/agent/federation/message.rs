//! Messages to and from a federation's task.

use std::sync::Arc;

use quorate_api::manifest::Manifest;
use quorate_core::adopt::CertificateRequest;
use quorate_core::backup::Work;
use quorate_core::ballot::Ballot;
use quorate_core::condition::Status;
use quorate_core::executor::Answer;
use quorate_core::federation::observed::{
    Alarm, DataCheck, MemberList, RecordSummary, SiteObservation, Status as Seen,
};
use quorate_core::federation::spec::Spec;
use quorate_core::federation::view::{View, Wish};
use quorate_core::id::{
    Digest, Epoch, FederationKey, MemberId, PeerUrl, Revision, SiteName, Slot, Term, Uid,
};
use quorate_core::intent::record::Record;
use quorate_core::intent::retirement::Retired;
use quorate_core::intent::{Intent, Resolution};
use quorate_core::membership::disruption::{DrainGrant, DrainRequest};
use quorate_core::reason::Reason;
use tokio::sync::{mpsc, oneshot, watch};

use super::Answers;
use super::drain::Drained;
use super::local::LocalDone;
use crate::backup::vault::Vault;
use crate::events::Events;
use crate::ports::Fault;

/// A request of a peer.
#[derive(Debug)]
pub enum Question {
    /// The summary of the record.
    Record,
    /// The whole record.
    WholeRecord,
    /// Whether there is a record of a federation of this name; for agents that do not participate in it.
    NameTaken,
    /// The spec with this digest.
    Spec(Digest),
    /// A vote.
    Vote(Arc<Ballot>),
    /// An acknowledgement of an intent.
    Propose(Arc<Intent>),
    /// Recording the result of an intent.
    Resolve(Arc<Resolution>),
    /// The restart token.
    Drain(DrainRequest),
    /// A certificate of the external CA.
    Certify(Box<CertificateRequest>),
    /// The store for copies of backups.
    Vault,
}

/// The answer to a [`Question`].
#[derive(Debug)]
pub enum Reply {
    /// The site does not participate in this federation, and gets no other information.
    NotAMember,
    /// The summary.
    Record(Box<RecordSummary>),
    /// The record; none if there is no readable one.
    WholeRecord(Option<Box<Record>>),
    /// Whether there is one.
    NameTaken(bool),
    /// The spec; none if this site does not have it.
    Spec(Option<Arc<Spec>>),
    /// The summary of the record with the vote, or the reason for refusing it.
    Vote(Box<Result<RecordSummary, Reason>>),
    /// `sent_by_me`, or the reason for refusing it.
    Ack(Result<bool, Reason>),
    /// Whether it was persisted.
    Resolved(bool),
    /// The token, or the reason for refusing it.
    Drain(Result<DrainGrant, Reason>),
    /// The certificate chain; none = not yet.
    Certified(Result<Option<String>, Reason>),
    /// The backup store, its federation, and the highest epoch that it accepts; none if this site keeps no backups.
    Vault(Option<(Vault, Uid, Epoch)>),
}

/// A message to the task. Small: each of a thousand inboxes has room for some dozens.
#[derive(Debug)]
pub enum Message {
    /// The local CR changed, or is missing for an unknown reason.
    Spec(Option<Arc<Manifest>>),
    /// The local CR was deleted.
    Deleted,
    /// An operator requests a reconcile now, which also repairs what was changed outside quorate.
    Reconcile,
    /// An operator requests a backup now; answered with its last revision, or none if this site keeps no backups.
    Save(Work, oneshot::Sender<Option<Revision>>),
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
        told: Box<Retired>,
    },
    /// A request of a peer.
    Ask {
        /// The peer.
        site: SiteName,
        /// The request.
        question: Box<Question>,
        /// Receives the reply.
        answer: oneshot::Sender<Reply>,
    },
}

/// The result of started work.
pub(crate) enum Event {
    Sampled(Box<Sampled>),
    Probed {
        member: MemberId,
        rtt_us: Option<u32>,
    },
    Reached {
        member: MemberId,
        peer_url: PeerUrl,
        rtt_us: Option<u32>,
    },
    Compared {
        member: MemberId,
        as_voter: bool,
        check: Option<DataCheck>,
    },
    /// An alarm of a member that no longer exists, and whether it was disarmed.
    Disarmed(Alarm, bool),
    /// Whether the history up to a revision was compacted.
    Compacted(Revision, bool),
    Voted(Answers<Result<RecordSummary, Reason>>),
    Local(LocalDone),
    /// A supervisor has the answer that it asked for.
    Vouched,
    /// The executor has answered a request for the restart token.
    Drained(Box<Drained>),
    /// How many certificates of the external CA are missing, and the last error.
    Certified(Result<(usize, Option<Fault>), Fault>),
    Effect(Box<Answer>),
    /// Whether leadership was moved because this agent cannot execute.
    Stepped(bool),
    Records(Answers<Option<Record>>),
    /// Non-participants in the mesh that have a record of this name.
    Named(Vec<SiteName>),
    /// A requested spec.
    Spec(Digest, Option<Arc<Spec>>),
    /// The revision up to which a backup is requested.
    Newest(Revision, Work, oneshot::Sender<Option<Revision>>),
}

/// The result of polling the local members.
pub(crate) struct Sampled {
    /// Local clock before the first request.
    pub(crate) true_at: u64,
    pub(crate) statuses: Vec<(Slot, Option<Seen>)>,
    /// The linearizable list, if a local member is leader.
    pub(crate) leading: Option<(Slot, MemberList, Term)>,
}

/// The identity of the task.
#[derive(Debug, Clone)]
pub struct Names {
    /// The local site.
    pub site: SiteName,
    /// The federation.
    pub federation: FederationKey,
}

/// The state of a federation, for users.
#[derive(Debug, Clone)]
pub struct Snapshot {
    /// The status.
    pub status: Status,
    /// The view that it was derived from, with ages and indices.
    pub view: Option<View>,
    /// The desired state; none before the bootstrap.
    pub wish: Option<Wish>,
    /// The effective spec.
    pub effective: Option<Arc<Spec>>,
    /// The spec of the local CR, with its digest.
    pub own: Option<(Digest, Arc<Spec>)>,
    /// Recent events, oldest first.
    pub events: Events,
    /// There is no readable record.
    pub missing: Option<String>,
    /// The federation has nothing left at this site: it was never bootstrapped, has left, or was deleted at every site.
    pub gone: bool,
}

impl Snapshot {
    /// The snapshot before the first observation.
    pub(super) fn new(names: &Names) -> Self {
        Self {
            status: crate::status::blank(names),
            view: None,
            wish: None,
            effective: None,
            own: None,
            events: Events::default(),
            missing: None,
            gone: false,
        }
    }
}

/// Sends messages to a federation's task; cheap to clone.
#[derive(Debug, Clone)]
pub struct Handle {
    inbox: mpsc::Sender<Message>,
    snapshot: watch::Receiver<Arc<Snapshot>>,
}

impl Handle {
    pub(super) fn new(inbox: mpsc::Sender<Message>, snapshot: watch::Receiver<Arc<Snapshot>>) -> Self {
        Self { inbox, snapshot }
    }

    /// Sends a message, and waits for room; false if the task has ended.
    pub async fn tell(&self, message: Message) -> bool {
        self.inbox.send(message).await.is_ok()
    }

    /// Sends a request of a peer; none if the task has ended.
    pub async fn ask(&self, site: &SiteName, question: Question) -> Option<Reply> {
        let (answer, reply) = oneshot::channel();
        let question = Box::new(question);
        self.inbox.send(Message::Ask { site: site.clone(), question, answer }).await.ok()?;
        reply.await.ok()
    }

    /// Requests a backup now, up to the returned revision; none if this site keeps no backups.
    pub async fn save(&self, how: Work) -> Option<Revision> {
        let (answer, revision) = oneshot::channel();
        self.inbox.send(Message::Save(how, answer)).await.ok()?;
        revision.await.ok().flatten()
    }

    /// The last snapshot.
    pub fn snapshot(&self) -> Arc<Snapshot> {
        Arc::clone(&self.snapshot.borrow())
    }

    /// A receiver for all following snapshots.
    pub fn watch(&self) -> watch::Receiver<Arc<Snapshot>> {
        self.snapshot.clone()
    }
}
