//! What one agent observed: its local members, its links, and the raft leader if that is a local member. A failed poll
//! is data too: it shows as a missing value, never as an old one.

use std::net::SocketAddr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use crate::federation::copies::Copies;
use crate::federation::hibernation::Hibernation;
use crate::federation::member::{EtcdOptions, Health, IncarnationState, Left, Mark, Process, VolumeUse};
use crate::federation::standby::StandbyReport;
use crate::id::{
    ClusterId, Digest, Epoch, Generation, IncarnationId, Index, MemberId, PeerUrl, Revision, Seq, SiteName,
    Slot, Term, Uid,
};
use crate::intent::{HeldIntent, LastChange};
use crate::isolation::Admission;
use crate::reason::{Code, Reason};
use crate::timing::Timing;

/// One entry of etcd's member list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedMember {
    /// The id.
    pub id: MemberId,
    /// Empty until the member has published it at its first start.
    pub name: SmolStr,
    /// The peer URL. quorate's members have exactly one; those of an external member are joined by commas.
    pub peer_url: PeerUrl,
    /// Whether it is a learner.
    pub learner: bool,
}

/// A member list with its digest, cheap to clone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<ListedMember>", into = "Vec<ListedMember>")]
pub struct MemberList {
    members: Arc<[ListedMember]>,
    digest: Digest,
}

impl MemberList {
    /// Sorts by id and computes the digest over id, peer URL and learner flag. The name is left out, since it appears
    /// only at the first start.
    pub fn new(mut members: Vec<ListedMember>) -> Self {
        use sha2::Digest as _;
        members.sort_by_key(|member| member.id);
        let mut hash = sha2::Sha256::new();
        for member in &members {
            hash.update(member.id.0.to_be_bytes());
            hash.update([u8::from(member.learner)]);
            hash.update((member.peer_url.0.len() as u64).to_be_bytes());
            hash.update(member.peer_url.0.as_bytes());
        }
        Self { members: members.into(), digest: Digest(hash.finalize().into()) }
    }

    /// The members by ascending id.
    pub fn iter(&self) -> impl Iterator<Item = &ListedMember> {
        self.members.iter()
    }

    /// The voters.
    pub fn voters(&self) -> impl Iterator<Item = &ListedMember> {
        self.iter().filter(|member| !member.learner)
    }

    /// The learners.
    pub fn learners(&self) -> impl Iterator<Item = &ListedMember> {
        self.iter().filter(|member| member.learner)
    }

    /// Finds a member by id.
    pub fn get(&self, id: MemberId) -> Option<&ListedMember> {
        self.iter().find(|member| member.id == id)
    }

    /// Finds a member by peer URL.
    pub fn by_url(&self, url: &PeerUrl) -> Option<&ListedMember> {
        self.iter().find(|member| member.peer_url == *url)
    }

    /// The digest that fences compare.
    pub const fn digest(&self) -> Digest {
        self.digest
    }
}

impl From<Vec<ListedMember>> for MemberList {
    fn from(members: Vec<ListedMember>) -> Self {
        Self::new(members)
    }
}

impl From<MemberList> for Vec<ListedMember> {
    fn from(list: MemberList) -> Self {
        list.members.to_vec()
    }
}

/// A version of etcd.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Version {
    /// Major.
    pub major: u16,
    /// Minor.
    pub minor: u16,
    /// Patch.
    pub patch: u16,
}

impl std::fmt::Display for Version {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}.{}.{}", self.major, self.minor, self.patch)
    }
}

/// The status that a running member reports (Maintenance.Status and its local member list).
#[expect(clippy::struct_excessive_bools, reason = "each is one fact that etcd reports")]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(Default))]
pub struct Status {
    /// Cluster id in the header of the response.
    pub cluster: ClusterId,
    /// Member id in the header of the response.
    pub member: MemberId,
    /// The leader that it follows.
    pub leader: Option<MemberId>,
    /// Its raft term.
    pub term: Term,
    /// Its raft index.
    pub index: Index,
    /// Its applied index.
    pub applied: Index,
    /// Its revision.
    pub revision: Revision,
    /// Size of its database in bytes.
    pub db_size: u64,
    /// The part of that which holds data; none from an older agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub db_in_use: Option<u64>,
    /// The version of its binary.
    pub version: Version,
    /// The format of its data, which follows the version of the whole cluster (from 3.6).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storage: Option<Version>,
    /// Whether it reports that it is a learner.
    pub learner: bool,
    /// A NOSPACE or CORRUPT alarm is active (rule I13), whichever member raised it.
    pub alarm: bool,
    /// The active alarms one by one. Empty if the agent reports only that there is one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub alarms: Vec<Alarm>,
    /// `Status.errors` names something that is not an alarm.
    pub faulty: bool,
    /// Digest of its local member list (a serializable read); rule I15 compares it with the leader's.
    pub list: Option<Digest>,
    /// `/readyz` succeeds.
    pub ready: bool,
    /// An administrator has enabled a downgrade (from 3.6).
    pub downgrading: bool,
}

impl Status {
    /// The leader through which it has served a linearizable read: `/readyz` of a voter includes one.
    pub fn reads_through(&self) -> Option<MemberId> {
        self.leader.filter(|_| self.ready && !self.learner)
    }

    /// All alarms of the cluster, as this member knows them. One without details counts as one that permits no step.
    pub fn alarms(&self) -> impl Iterator<Item = Alarm> {
        let unnamed = self.alarm && self.alarms.is_empty();
        let unnamed = unnamed.then_some(Alarm { member: self.member, kind: AlarmKind::NoSpace });
        self.alarms.iter().copied().chain(unnamed)
    }
}

/// An alarm: etcd refuses writes. Every member reports all alarms, and none is cleared automatically.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Alarm {
    /// The member that it concerns; 0 if etcd does not know which member has the wrong data.
    pub member: MemberId,
    /// Its kind.
    pub kind: AlarmKind,
}

/// The kind of an alarm.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum AlarmKind {
    /// Its database is full.
    NoSpace,
    /// Its data differ from those of most voters.
    Corrupt,
}

impl AlarmKind {
    /// Its name in etcd.
    pub const fn name(self) -> &'static str {
        match self {
            Self::NoSpace => "NOSPACE",
            Self::Corrupt => "CORRUPT",
        }
    }
}

/// One poll of a running member, as its supervisor reports it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sample {
    /// The status that it reports.
    pub status: Status,
    /// The client URLs of all members, as far as it knows them.
    pub clients: Vec<(MemberId, String)>,
    /// The linearizable member list of the same term, if it reports that it leads. It is read after the status.
    pub leading: Option<MemberList>,
}

/// A local member of the agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "each is one independent fact on the wire")]
pub struct LocalMember {
    /// Its slot.
    pub slot: Slot,
    /// The incarnation of its data directory.
    pub incarnation: IncarnationId,
    /// The state of that incarnation, from the agent's durable record.
    pub state: IncarnationState,
    /// Its member id, once added.
    pub member: Option<MemberId>,
    /// Its peer URL.
    pub peer_url: PeerUrl,
    /// The state of the process, as its supervisor reports it.
    pub process: Process,
    /// The options of its etcd; none if it does not run.
    #[serde(default)]
    pub options: Option<EtcdOptions>,
    /// The peer URL that replaces the listed one; etcd already serves it.
    #[serde(default)]
    pub moves_to: Option<PeerUrl>,
    /// It needs a restart: its etcd listens on other ports than its peer URLs need, or does not know the peer roots of
    /// a site that is to have a member. Or its host wants to stop it for a while, for example for a node drain.
    #[serde(default)]
    pub restart: bool,
    /// Its host may stop it at any moment: it holds the token for a planned restart.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub admitted: bool,
    /// Its volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volume: Option<VolumeUse>,
    /// The status that etcd reports; none if it does not respond.
    pub status: Option<Status>,
    /// Its certificates are valid for more than 24 h, or a quarter of their lifetime if that is less (rule I9).
    pub certificates_good: bool,
    /// Its exits, and the limits of its host; none if there is nothing to report.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub health: Option<Box<Health>>,
    /// It has served no linearizable read for ten election timeouts, and has made no progress (rule I28).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stuck: bool,
}

/// A slot that its agent is ready to fill: endpoints, certificates and volume exist.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotOffer {
    /// The slot.
    pub slot: Slot,
    /// The peer URL that the new member will have.
    pub peer_url: PeerUrl,
    /// The planned incarnation.
    pub incarnation: IncarnationId,
}

/// One row of the connectivity matrix: this agent's own probes of a member's peer port.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Link {
    /// The member that was probed; TLS, member id and cluster id were checked.
    pub member: MemberId,
    /// Consecutive failed probes; 3 = down.
    pub misses: u32,
    /// How long it has been good without interruption, milliseconds.
    pub good_ms: u64,
    /// Round-trip time of the good probes, microseconds; see [`crate::federation::distance::Distance`].
    pub rtt_us: u32,
    /// The shortest of them, microseconds.
    #[serde(default)]
    pub least_us: u32,
    /// The last probe was more than [`PROBE_MS`] old when this row was made. That is enough to count a member as alive
    /// while the cluster is idle, but not for a step (rule I13).
    #[serde(default)]
    pub stale: bool,
    /// The last attempt to open a new connection has failed, while an old one works.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub refuses_new: bool,
    /// Set while the link fails again and again, or is often late.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unreliable: Option<Unreliable>,
}

/// How many of the last [`Unreliable::OF`] probes of a link went wrong.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unreliable {
    /// Those without an answer.
    pub lost: u8,
    /// Those whose answer was late.
    pub late: u8,
}

impl Unreliable {
    /// The number of probes that count.
    pub const OF: u32 = u64::BITS;
    /// A link is unreliable if it has failed so often among them.
    pub const OUTAGES: u32 = 5;
}

/// This agent's own probe of the URL that a voter is about to get: TLS with the certificate of its slot, and the id of
/// the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reached {
    /// The voter.
    pub member: MemberId,
    /// The URL that it is about to get.
    pub peer_url: PeerUrl,
    /// How long it has been good without interruption, milliseconds; 0 = it is not.
    pub good_ms: u64,
}

/// The distance to the agent of another site, from pings on the link between the agents.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerLink {
    /// The other site.
    pub site: SiteName,
    /// Round-trip time over the last minute, microseconds; see [`crate::federation::distance::Distance`].
    pub rtt_us: u32,
    /// The shortest of them, microseconds.
    #[serde(default)]
    pub least_us: u32,
}

/// Probes run every second while a step is due. An older one dates from a time when the cluster was idle.
pub const PROBE_MS: u64 = 4_000;

/// What one agent has seen of another site. A record or data that show less were rolled back (rules I5, I18).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seen {
    /// The other site.
    pub site: SiteName,
    /// The highest epoch of its record.
    pub epoch: Epoch,
    /// The highest number of its record in that epoch.
    pub seq: Seq,
    /// The high-water marks of its incarnations; an index counts once a later Status showed a higher one.
    pub marks: Vec<(IncarnationId, Mark)>,
}

impl Link {
    /// Three consecutive misses mean down; a link that was never good is down too.
    pub const fn up(&self) -> bool {
        self.misses < 3 && (self.good_ms > 0 || self.rtt_us > 0)
    }
}

/// What only the agent beside the raft leader knows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaderClaim {
    /// The leading member, which is local to this agent.
    pub member: MemberId,
    /// The term in which the linearizable read succeeded.
    pub term: Term,
    /// The commit index, read before the followers were polled.
    pub commit: Index,
    /// The linearizable member list.
    pub list: MemberList,
    /// Data comparisons with other members at one revision (rule I9).
    pub checks: Vec<DataCheck>,
}

/// Result of comparing one member's data with the leader's at one revision and compact revision.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataCheck {
    /// The member that was compared.
    pub member: MemberId,
    /// The revision.
    pub revision: Revision,
    /// Whether HashKV was equal.
    pub equal: bool,
    /// The member was a voter at that time: after a promotion it is compared again (rule I9).
    pub as_voter: bool,
    /// An earlier comparison as a voter was equal: whatever happened to the data since, no empty member was promoted.
    #[serde(default)]
    pub was_equal: bool,
    /// Its hash, if it differs from the leader's. Several members with the same other hash contradict the leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub other: Option<u32>,
}

/// The part of an agent's durable record that other agents need (docs/internals/agreement.md).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordSummary {
    /// The federation that this site is bound to.
    pub uid: Option<Uid>,
    /// Its epoch.
    pub epoch: Epoch,
    /// The last intent that it acknowledged.
    pub intent: Option<Arc<HeldIntent>>,
    /// The highest number that is known to have been held here before the record was lost and rebuilt.
    #[serde(default)]
    pub forgotten: Seq,
    /// Digest of the ballot that it voted for in this epoch.
    pub vote: Option<Digest>,
    /// The cluster that was bootstrapped in this epoch.
    pub seeded: Option<Seeded>,
    /// The effective spec.
    pub generation: Generation,
    /// Digest of the effective spec.
    pub effective: Option<Digest>,
    /// etcd's timers, as activated with it.
    #[serde(default)]
    pub timing: Option<Timing>,
    /// The last membership change that took effect.
    #[serde(default)]
    pub changed: Option<Arc<LastChange>>,
    /// Ids that were removed.
    #[serde(default)]
    pub removed: Vec<MemberId>,
    /// Seed sites of every ballot that this site voted for.
    #[serde(default)]
    pub seeds: Vec<SiteName>,
    /// The record is missing or unreadable although members or votes exist here.
    pub missing: bool,
    /// This site was removed from the spec.
    pub retired: bool,
    /// Former participants that the effective spec does not name.
    #[serde(default)]
    pub former: Vec<SiteName>,
    /// Its agent has concluded that the federation was deleted everywhere, and has stopped its members.
    #[serde(default)]
    pub deleted: bool,
}

impl RecordSummary {
    /// The highest number that the record holds, or held before it was lost.
    pub fn seq(&self) -> Seq {
        self.intent.as_ref().map_or(self.forgotten, |held| held.intent.seq.max(self.forgotten))
    }
}

/// The bootstrap of a cluster in one epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seeded {
    /// The epoch.
    pub epoch: Epoch,
    /// The cluster id.
    pub cluster: ClusterId,
    /// The seed's member id.
    pub member: MemberId,
}

/// Everything that one agent publishes to the others about one federation.
#[expect(clippy::struct_excessive_bools, reason = "facts that a site tells, independent of each other")]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiteObservation {
    /// The site that publishes it.
    pub site: SiteName,
    /// Digest of the spec in its local CR; none if it has no CR.
    pub spec: Option<Digest>,
    /// Its CR was deleted. If it has no CR and this is not set, the reason for that is unknown.
    #[serde(default)]
    pub deleted: bool,
    /// Its durable record.
    pub record: Arc<RecordSummary>,
    /// Its local members.
    pub members: Vec<LocalMember>,
    /// Slots that it is ready to fill.
    pub offers: Vec<SlotOffer>,
    /// Its probes of all listed members.
    pub links: Vec<Link>,
    /// Its pings of the agents of other sites, as far as there are enough recent ones.
    #[serde(default)]
    pub peers: Vec<PeerLink>,
    /// Its probes of the peer URLs that voters are about to get.
    #[serde(default)]
    pub reached: Vec<Reached>,
    /// Only set if a local member leads.
    pub leader: Option<LeaderClaim>,
    /// A step is due or running, or a voter is missing: all agents then probe every second.
    #[serde(rename = "attention")]
    pub active: bool,
    /// Seconds since the newest verified backup that it knows of; none if no backups are configured.
    pub backup_age_s: Option<u64>,
    /// A restore or defragmentation runs here (rule I13).
    pub maintenance: bool,
    /// Data directories or incarnation records exist here: such a site does not vote for a new cluster.
    pub has_data: bool,
    /// What it has seen of the other sites.
    #[serde(default)]
    pub seen: Vec<Seen>,
    /// Why the site does not offer its slots yet, if there is a reason to report.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held_up: Option<Reason>,
    /// It moved leadership to this member, away from this term: the leader change that follows is planned (rule I13).
    #[serde(default)]
    pub moved: Option<(MemberId, Term)>,
    /// The name of the [`Cause`](crate::membership::placement::Cause), if that move was to a better voter (rule I27).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moved_for: Option<SmolStr>,
    /// The sites that are unreachable from here.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unreachable: Vec<SiteName>,
    /// Why the step that it executes fails again and again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failing: Option<Box<Reason>>,
    /// Its last planned leader change after which no restart token was out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub handover: Option<Handover>,
    /// What on this site's host prevents its members, or the agent itself, from working.
    #[serde(rename = "hindered", default)]
    pub blocked: Vec<Blocker>,
    /// Its CR is paused: no changes are wanted at present.
    #[serde(default)]
    pub paused: bool,
    /// Where other sites reach its members.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub endpoints: Vec<MemberEndpoint>,
    /// The backups of the federation that it holds; none if it keeps none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<Copies>,
    /// Data of former local members, once a recovery from survivors is requested and none of them runs any more.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub left: Option<Vec<Left>>,
    /// The restore that its spec requests, until it has voted for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<Box<Requested>>,
    /// The members of the last etcd that it has stopped permanently for a restore. Their data are kept.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub fenced: Vec<MemberId>,
    /// The nodes on which its members run, if the site has several.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<Placed>,
    /// Its check of etcd's program, while the version of the spec is not that of all voters, or on request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub installed: Option<Box<Installed>>,
    /// The voters that an operator has asked here to defragment, each with its last defragmentation before that.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reclaims: Vec<(MemberId, Option<u64>)>,
    /// Its members are stopped on purpose, or are about to be.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hibernation: Option<Hibernation>,
    /// A local member has exited with the effective options, and has gone back to earlier ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rejected: Option<Box<Rejected>>,
    /// What it has decided about the change that is due, as the site of the executor.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollout: Option<Box<Verdict>>,
    /// Its agent signs and accepts sponsored peer certificates; see [`crate::trust`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub sponsoring: bool,
    /// The site that signs the peer certificates of its members for now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sponsor: Option<SiteName>,
    /// The clients that its members admit; none from an older agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub admission: Option<Box<Admission>>,
    /// Its part in a federation with a standby.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub standby: Option<Box<StandbyReport>>,
}

/// A restore that the spec of a site requests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Requested {
    /// The epoch that it begins.
    pub epoch: Epoch,
    /// The revision of a rollback.
    pub revision: Option<u64>,
    /// The sites that need the same spec.
    pub sites: Vec<SiteName>,
}

/// Whether a change of version or settings may begin (rule I29).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verdict {
    /// It does not begin yet.
    Held(Reason),
    /// The change of this generation has its place.
    Admitted(Generation),
}

/// The exit of a member with the options of a spec.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rejected {
    /// The member.
    pub member: MemberId,
    /// What its etcd has logged as the cause.
    pub line: SmolStr,
}

/// An executor's report that it has moved leadership on purpose, that no restart token is out, and that it grants none
/// in its term any more.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Handover {
    /// The term in which it led. The report holds for the next term only.
    pub term: Term,
    /// The member that leads in that next term.
    pub to: MemberId,
}

/// What a site has found when it ran the program of a version with `--version`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Installed {
    /// The version as the spec would name it.
    pub version: SmolStr,
    /// The exact version, or why no member could be started with it.
    pub found: Result<Version, Reason>,
    /// An operator has asked this site whether that version would do: all others check it too.
    #[serde(default)]
    pub asks: bool,
}

/// On which node a member runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placed {
    /// Its slot.
    pub slot: Slot,
    /// The node, by its name in the cluster.
    pub node: String,
}

/// Where other sites reach the peer port of a member, if its peer URL alone does not lead there
/// (docs/internals/networking.md).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberEndpoint {
    /// The slot. Only the site that hosts it may publish its addresses.
    pub slot: Slot,
    /// Increases with each change of the addresses; older messages are ignored.
    pub seq: u64,
    /// All addresses on which it is reached, sorted.
    pub addresses: Vec<SocketAddr>,
    /// The host names from which they were resolved, each as `host:port`. They stay valid when no agent runs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hosts: Vec<String>,
    /// The addresses for client applications at other sites, sorted; none while it does not serve them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub clients: Vec<SocketAddr>,
    /// Whether these are addresses of a gateway, which tells its members apart by the name in the TLS handshake.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub gateway: bool,
}

/// A problem of a site's host that blocks a member or the agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "PortableBlocker", into = "PortableBlocker")]
pub struct Blocker {
    /// The slot whose member cannot run; none if the agent itself is blocked.
    pub slot: Option<Slot>,
    /// What is wrong, and where.
    pub reason: Reason,
}

/// A blocker as it is sent. An agent that does not know the code of a reason cannot read the observation at all, so the
/// newer codes travel beside one that every agent knows.
#[derive(Serialize, Deserialize)]
struct PortableBlocker {
    slot: Option<Slot>,
    reason: Reason,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    code: Option<SmolStr>,
}

impl From<Blocker> for PortableBlocker {
    fn from(Blocker { slot, reason }: Blocker) -> Self {
        match reason.code {
            Code::NamespaceTerminating | Code::RestoreRunning | Code::BackupNewer | Code::EtcdExits => Self {
                slot,
                code: Some(reason.code.name().into()),
                reason: Reason { code: Code::HostFault, ..reason },
            },
            _ => Self { slot, reason, code: None },
        }
    }
}

impl From<PortableBlocker> for Blocker {
    fn from(PortableBlocker { slot, reason, code }: PortableBlocker) -> Self {
        let code = code.and_then(|name| Code::find(&name)).unwrap_or(reason.code);
        Self { slot, reason: Reason { code, ..reason } }
    }
}

impl SiteObservation {
    /// The observation of a site that has seen nothing yet.
    pub fn empty(site: SiteName) -> Self {
        Self {
            site,
            spec: None,
            deleted: false,
            record: Arc::default(),
            members: Vec::new(),
            offers: Vec::new(),
            links: Vec::new(),
            peers: Vec::new(),
            reached: Vec::new(),
            leader: None,
            active: false,
            backup_age_s: None,
            maintenance: false,
            has_data: false,
            seen: Vec::new(),
            held_up: None,
            moved: None,
            moved_for: None,
            unreachable: Vec::new(),
            failing: None,
            handover: None,
            blocked: Vec::new(),
            paused: false,
            endpoints: Vec::new(),
            backup: None,
            left: None,
            restore: None,
            fenced: Vec::new(),
            nodes: Vec::new(),
            installed: None,
            reclaims: Vec::new(),
            hibernation: None,
            rejected: None,
            rollout: None,
            sponsoring: false,
            admission: None,
            standby: None,
            sponsor: None,
        }
    }

    /// The local members that have served a linearizable read. Nothing asks an external one for that.
    pub fn witnesses(&self) -> impl Iterator<Item = &Status> {
        let own = self.members.iter().filter(|m| !m.slot.is_external());
        own.filter_map(|m| m.status.as_ref()).filter(|status| status.reads_through().is_some())
    }

    /// Whether a local member proves that its etcd has a quorum.
    pub fn serves(&self) -> bool {
        self.leader.is_some() || self.witnesses().next().is_some()
    }

    /// The link row to a member.
    pub fn link(&self, member: MemberId) -> Option<&Link> {
        self.links.iter().find(|link| link.member == member)
    }
}

/// An observation with its age, as the receiver counts it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AgedObservation {
    /// The observation.
    pub observation: Arc<SiteObservation>,
    /// Milliseconds since it was true: local receive time on the monotonic clock plus the sample's age when sent.
    pub age_ms: u64,
}
