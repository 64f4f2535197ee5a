//! What the controller wants done. A command that names an [`Input`](super::Input) is followed by exactly one.

use std::sync::Arc;

use smol_str::SmolStr;

use super::{Failure, Question, Reply, RequestId, RoundId, Sender};
use crate::adopt::CertificateRequest;
use crate::backup::{BackupJob, Wanted};
use crate::comparison::HashSource;
use crate::executor::{Call, Effect};
use crate::federation::member::{Grant, Mark, OutsideMark};
use crate::federation::observed::{Alarm, SiteObservation};
use crate::federation::spec::AdoptSpec;
use crate::id::{
    ClusterId, FederationKey, IncarnationId, MemberId, PeerUrl, Revision, SiteName, Slot, Term, Uid,
};
use crate::intent::record::Record;
use crate::intent::retirement::Retired;
use crate::membership::check::Violation;
use crate::membership::step::StepKind;

/// Nothing in `then` happens before `write` is durable, and nothing at all if it fails (rule I18).
#[derive(Debug)]
pub struct Turn {
    /// The write.
    pub write: Option<Write>,
    /// The commands, in order.
    pub then: Vec<Command>,
}

/// A change of the durable state; its result is a [`Written`](super::Written).
#[derive(Debug)]
pub enum Write {
    /// Writes the marks, then the record; ends at the first failure.
    Store {
        /// High-water marks outside the volumes.
        marks: Vec<(Slot, OutsideMark)>,
        /// The next record, if it changes.
        record: Option<Arc<Record>>,
        /// The version of the record that it replaces.
        version: u64,
    },
    /// Writes a record again that another client has deleted.
    Restore {
        /// The record in memory; without one the store is only read again.
        record: Option<Arc<Record>>,
        /// Nothing is written if there is no volume either.
        forgets: bool,
    },
}

/// Work that the driver performs for the controller.
#[derive(Debug)]
pub enum Command {
    /// Polls these local members, and the external ones that this site declares: `Sampled`.
    Sample(Vec<Slot>, Option<Box<AdoptSpec>>),
    /// Probes the peer port of a member, for at most so many ms: `Probed`.
    Probe(Box<Target>, u64),
    /// Opens a new connection to it, for at most so many ms: `Connected`.
    Connect(Box<Target>, u64),
    /// Reads the linearizable member list at a local follower: `Listed`.
    List(Slot),
    /// Probes the peer port at the URL to which the member moves: `Reached`.
    Reach(Box<Target>, u64),
    /// Gets the hashes of two members' data: `Compared`.
    Compare(Box<Comparison>),
    /// Compacts the history before a revision, and waits until its rows are deleted: `Compacted`.
    Compact(Slot, Revision),
    /// Disarms an alarm: `Disarmed`.
    Disarm(Slot, Alarm),
    /// Runs the program of this version with `--version`: `Inspected`.
    Inspect(SmolStr),
    /// Enables a downgrade to this minor, or cancels it: `Downgraded`.
    Downgrade(Slot, Option<u16>),
    /// Enables or disables etcd's authentication: `AuthenticationSet`.
    SetAuthentication(Slot, bool),
    /// Reads the status of a local member, then the linearizable list: `Role`.
    ProveRole(Slot),
    /// Asks local voters in turn for their leader's entry in the linearizable list, for at most so many ms: `Leader`.
    FindLeader(Vec<Slot>, u64),
    /// The executor's call to its local member: `Called`.
    Call {
        /// The member.
        slot: Slot,
        /// The call.
        call: Call,
        /// Its deadline, ms.
        deadline_ms: u64,
        /// Local clock after which it must not be sent, ms.
        not_after_ms: u64,
    },
    /// Moves leadership away from a local member, with a deadline in ms: `SteppedAside`.
    StepAside(Slot, MemberId, u64),
    /// Asks the leader at another site to hand over to a local member, with a deadline in ms: `SteppedAside`.
    TakeOver(Box<Target>, MemberId, u64),
    /// Changes a local member; one action at a time: `Acted`.
    Member(Action),
    /// Tells a supervisor how far the agents have seen an incarnation (rule I5): `Vouched`.
    Vouch(Slot, IncarnationId, Mark),
    /// Permits the host to evict the member of this slot and of no other: `EvictionPermitted`.
    PermitEviction(Option<Slot>),
    /// Renews certificates, bundles and objects now.
    Renew,
    /// Sets the roots (PEM) that are trusted for peers in addition: `Trusted`.
    Trust(Option<String>),
    /// Gets the certificates of the external CA for local slots, from the site that declares it: `Certified`.
    Certify(Uid, SiteName, Vec<(Slot, PeerUrl)>),
    /// Signs the request of a site with the external CA: `Signed`.
    Sign(RequestId, SiteName, Uid, Box<CertificateRequest>),
    /// Signs the request of a site with the local peer root: `Signed`.
    Sponsor(RequestId, SiteName, Uid, Box<CertificateRequest>),
    /// Changes the issuer of the local peer certificates: `SponsorshipChanged`.
    Sponsorship(Box<Sponsorship>),
    /// Asks the supervisor of a slot for the CA roots of its member: `RootsRead`.
    ReadRoots(Slot),
    /// Asks the agent of another site. `Replied` may be late, repeated or missing.
    Ask {
        /// Identifies the reply.
        round: RoundId,
        /// The site.
        site: SiteName,
        /// The question.
        question: Question,
        /// A later reply is ignored, ms.
        limit_ms: u64,
    },
    /// Replies to a request.
    Reply(RequestId, Reply),
    /// Publishes the local observation.
    Publish(Box<Publication>),
    /// Requests a backup up to a revision, because a removal waits for it (rule I17).
    RequestBackup(Revision),
    /// Requests a backup from whichever site makes them.
    Want(Wanted),
    /// Replaces the job of the local backups.
    Backups(Box<BackupJob>),
    /// Lists the local backup files now.
    AuditBackups,
    /// Ends the task. If the federation is still declared, the driver starts another one, which reads the record again.
    End,
    /// A new [`snapshot`](super::Controller::snapshot) is due.
    Show,
    /// A reconcile is over: the [routes](super::Controller::other_members) of clients and members may have changed.
    Route,
    /// For logs, events and metrics.
    Note(Note),
}

/// A change of a local member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Allocates a durable address for each of these slots.
    Place(Vec<Slot>),
    /// Serves a voter that is listed with this URL at the configured one too, or no longer at an old one.
    Follow(Slot, PeerUrl),
    /// Creates certificates and starts a supervisor, or adopts the running one.
    Supervise(Supervised),
    /// Supervises all earlier members again, without the record.
    Resume,
    /// Sends a grant.
    Grant(Box<Grant>),
    /// Restart a running etcd with the options that it has.
    Restart {
        /// Its slot.
        slot: Slot,
        /// Its incarnation.
        id: IncarnationId,
        /// It defragments its database before it serves.
        defragment: bool,
    },
    /// Kills an etcd and starts it again, unless it serves a read or has changed its files within so many ms (rule I28).
    /// With 0 it is stopped gracefully, whatever it does.
    RestartStuck(Slot, IncarnationId, u64),
    /// Stops an incarnation and archives its directory, with the reason.
    Archive(Slot, IncarnationId, &'static str),
    /// Stops the etcd of an incarnation, and reads its directory.
    Stop(Slot, IncarnationId),
    /// The same, and it never starts again.
    Fence(Slot, IncarnationId),
    /// Stops the supervisor of a slot, which keeps its address.
    Suspend(Slot),
    /// Stops the supervisor of a slot.
    Retire(Slot),
    /// Deletes the volume of a slot, which no node can use any more.
    AbandonVolume(Slot),
}

/// The issuer of the peer certificates of local members, and of the agent's probes; see [`crate::trust`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sponsorship {
    /// The federation.
    pub uid: Uid,
    /// The site that signs them; none = this one again.
    pub sponsor: Option<SiteName>,
    /// The members.
    pub slots: Vec<(Slot, PeerUrl)>,
}

/// The parameters of a supervisor.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Supervised {
    /// The federation.
    pub uid: Uid,
    /// The slot.
    pub slot: Slot,
}

/// A member whose peer port is probed from here.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    /// The federation; the probe certificate carries its name.
    pub uid: Uid,
    /// The site that hosts it; the port's certificate must be signed by a CA of that site.
    pub site: SiteName,
    /// Or by that of this site, which the host names as its sponsor.
    pub sponsor: Option<SiteName>,
    /// The member.
    pub member: MemberId,
    /// Its address.
    pub peer_url: PeerUrl,
    /// The cluster that must answer.
    pub cluster: ClusterId,
}

/// The comparison of a member's data with those of the local leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Comparison {
    /// The method.
    pub hash_source: HashSource,
    /// The leader.
    pub slot: Slot,
    /// A follower with equal data, which is asked in place of the leader.
    pub instead: Option<Target>,
    /// The member.
    pub target: Target,
    /// The revision, unless the leader remembers a hash.
    pub revision: Revision,
    /// The time limit of each hash, ms.
    pub limit_ms: u64,
}

/// The local observation, for other agents.
#[derive(Debug, Clone)]
pub struct Publication {
    /// The federation.
    pub federation: FederationKey,
    /// The uid and epoch that it belongs to.
    pub from: Sender,
    /// The observation.
    pub observation: Arc<SiteObservation>,
    /// Local clock at which it was true, ms.
    pub true_at: u64,
    /// The sites that receive it.
    pub sites: Vec<SiteName>,
    /// Increases with each new observation, so that the receiver can order them.
    pub version: u64,
    /// Former participants, which are notified of their removal.
    pub removal_notices: Vec<RemovalNotice>,
}

/// A site that was removed from the spec, and the notice for it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RemovalNotice {
    /// The site.
    pub site: SiteName,
    /// The notice.
    pub retired: Retired,
}

/// Something that operators or tests want to know.
#[derive(Debug)]
pub enum Note {
    /// An event: its reason and message.
    Event(&'static str, String),
    /// A refusal or wait, by its reason.
    Refusal(&'static str),
    /// This executor has granted the restart token.
    Granted(Granted),
    /// How an intent of this kind ended.
    Intent(&'static str, &'static str),
    /// The independent check refused a planned step: a bug.
    Rejected(Box<StepKind>, Violation),
    /// An operation has failed and is retried.
    Failed(&'static str, Failure),
    /// It has succeeded after that.
    Succeeded(&'static str),
    /// A problem that may repeat often.
    Warning {
        /// The site that it concerns.
        peer: Option<SiteName>,
        /// What happened.
        message: &'static str,
        /// Why; may be empty.
        cause: String,
    },
    /// The executor has reached a moment: the name of its step, and the number of the effect in its run.
    Moment(&'static str, u32, Moment),
}

/// A moment in a run of the executor.
#[derive(Debug)]
pub enum Moment {
    /// All effects before this one are done, and it has not begun.
    Before(Box<Effect>),
    /// The intent is in the local record, and no other agent knows.
    ProposeLocal,
    /// The result of an intent is in the local record, and not yet sent to other sites.
    ResolveLocal,
}

/// A restart token, as its executor has granted it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Granted {
    /// The member that may be interrupted.
    pub member: MemberId,
    /// The term in which the executor leads.
    pub term: Term,
    /// Without the handover of its predecessor the executor would still have to wait.
    pub inherited: bool,
}
