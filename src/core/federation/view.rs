//! The merge of all observations. What is unknown or contradictory stays unknown.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use crate::federation::distance;
use crate::federation::layout::Layout;
use crate::federation::leaders::LeaderHistory;
use crate::federation::member::{EtcdOptions, VolumeUse};
use crate::federation::observed::{Alarm, DataCheck, LocalMember, MemberList, SiteObservation, Version};
use crate::federation::spec::{AdoptMode, Defragmentation, Override, Spec, UpdateSpec};
use crate::federation::witness::Witness;
use crate::id::{
    ClusterId, Digest, Generation, IncarnationId, Index, MemberId, PeerUrl, SiteName, Slot, Term,
};
use crate::intent::HeldIntent;
use crate::membership::placement::Cause;
use crate::reason::{Code, Reason};
use crate::timing::Timing;

/// Whether a member is alive, by proof (docs/internals/rules.md).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Liveness {
    /// All conditions for alive were observed.
    Alive,
    /// Neither alive nor dead is proven; the code names what is missing.
    Unknown(Code),
    /// Its own agent attests that its data are lost.
    DeadAttested,
    /// The operator listed its id in `lostMembers`.
    DeadDeclared,
}

impl Liveness {
    /// Whether it counts in the quorum margin.
    pub const fn alive(self) -> bool {
        matches!(self, Self::Alive)
    }

    /// Whether it may be removed under I3 (b).
    pub const fn dead(self) -> bool {
        matches!(self, Self::DeadAttested | Self::DeadDeclared)
    }
}

/// One listed member, joined with what is known of it.
#[expect(clippy::struct_excessive_bools, reason = "each is one fact that a rule asks for")]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberView {
    /// Its id.
    pub id: MemberId,
    /// Its peer URL.
    pub peer_url: PeerUrl,
    /// Its slot; none for an external member that no site declares.
    pub slot: Option<Slot>,
    /// Listed as a learner.
    pub learner: bool,
    /// It has published a name, so it was started once.
    pub named: bool,
    /// Whether it is alive.
    #[serde(rename = "life")]
    pub liveness: Liveness,
    /// Leader's commit index − its applied index.
    pub lag: Option<u64>,
    /// Digest of its local member list.
    pub list: Option<Digest>,
    /// Whether it reports that it is a learner.
    #[serde(rename = "says_learner")]
    pub reports_learner: Option<bool>,
    /// `/readyz` succeeds.
    pub ready: bool,
    /// A downgrade is enabled.
    pub downgrading: bool,
    /// Its version.
    pub version: Option<Version>,
    /// The format of its data.
    #[serde(default)]
    pub storage: Option<Version>,
    /// Its certificates are valid for long enough.
    pub certificates_good: bool,
    /// The incarnation behind it, if its agent reports one.
    pub incarnation: Option<IncarnationId>,
    /// How long leader and member have reached each other in both directions, ms.
    pub linked_ms: u64,
    /// The options of its etcd, if its agent reports them now.
    pub options: Option<EtcdOptions>,
    /// The peer URL that replaces the listed one; etcd already serves it.
    pub moves_to: Option<PeerUrl>,
    /// It needs a restart, to listen on the ports of its peer URLs or to trust a site that is to have a member; or its
    /// host wants to stop it for a while.
    pub restart: bool,
    /// Its host may stop it at any moment.
    pub admitted: bool,
    /// Its site is a tiebreaker (rule I23).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub tiebreaker: bool,
    /// Its database and its volume.
    #[serde(default)]
    pub space: Space,
}

/// The space of a member; the default while nothing is known.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Space {
    /// Size of its database in bytes; this counts for the quota.
    pub size: u64,
    /// The part of that which holds data.
    pub in_use: u64,
    /// Its volume.
    pub volume: Option<VolumeUse>,
}

impl Space {
    /// When it was last defragmented, in seconds since 1970.
    pub fn defragmented_s(self) -> Option<u64> {
        self.volume?.defragmented_s
    }
}

impl MemberView {
    /// Whether it is an external member, which quorate did not create and which has no agent.
    pub fn external(&self) -> bool {
        self.slot.as_ref().is_none_or(Slot::is_external)
    }

    /// How long a sync of its log takes, ms.
    pub fn sync_ms(&self) -> Option<u32> {
        self.space.volume?.sync_ms
    }

    /// The site that hosts it, or that reports it if it is external.
    pub fn site(&self) -> Option<&SiteName> {
        self.slot.as_ref().map(|slot| &slot.site)
    }
}

/// What was seen of the one learner over time, for rule I9 and to detect a learner that is stuck.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LearnerTrack {
    /// The learner.
    pub member: MemberId,
    /// Consecutive good samples: alive, linked in both directions, small lag.
    pub good_samples: u32,
    /// Milliseconds from the first to the last of them.
    pub good_ms: u64,
    /// Milliseconds without progress of its applied index while it lags or does not respond.
    pub stalled_ms: u64,
}

/// One site as the local agent sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiteView {
    /// The site.
    pub name: SiteName,
    /// Milliseconds since its last observation was true; none if none was ever received.
    pub age_ms: Option<u64>,
    /// Its last observation.
    pub observation: Option<Arc<SiteObservation>>,
}

impl SiteView {
    /// Whether it is reachable: its last observation was true less than 5 s ago.
    pub fn reachable(&self) -> bool {
        self.age_ms.is_some_and(|age| age < REACHABLE_MS)
    }
}

/// A site whose last observation is older counts as unreachable.
pub const REACHABLE_MS: u64 = 5_000;

/// A member with a larger lag does not count as alive. etcd keeps 5 000 catch-up entries and more.
pub const MAX_LAG: u64 = 1_000;

/// The desired state for the planner: the effective spec, plus the CR's fields that take effect without activation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Desired {
    /// The effective generation.
    pub generation: Generation,
    /// The desired slots, sorted.
    pub slots: Vec<Slot>,
    /// The sites whose voters serve no application (rule I23).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tiebreakers: Vec<SiteName>,
    /// The site that is the standby now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub standby: Option<SiteName>,
    /// The site with the role `Standby`, if it is promoted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub promoted: Option<SiteName>,
    /// Whether a single voter is allowed.
    pub allow_single_voter: bool,
    /// Ids that the operator declared lost, from the local CR.
    pub lost_members: Vec<MemberId>,
    /// The exception, from the local CR.
    pub exception: Option<Override>,
    /// The site that reports the external members of an adopted etcd cluster.
    pub adopts: Option<SiteName>,
    /// What happens to those members.
    #[serde(default)]
    pub adopt_mode: AdoptMode,
    /// Largest age of the newest verified backup, seconds; none = rule I17 is off.
    pub max_backup_age_s: Option<u64>,
    /// Seconds between two incremental backups; none = there are no automatic backups.
    #[serde(default)]
    pub backup_every_s: Option<u64>,
    /// A spec that waits for its activation.
    pub pending: Option<Pending>,
    /// The effective spec with other timers, once these have fitted the round-trip times better for long enough.
    pub retimed: Option<Pending>,
    /// Requested changes of peer URLs: (member, new URL, reachable from every voter).
    pub url_changes: Vec<(MemberId, PeerUrl, bool)>,
    /// The voter that would have been the better leader for long enough; see [`crate::membership::placement`].
    #[serde(default)]
    pub leader: Option<MemberId>,
    /// In what it is better.
    #[serde(default)]
    pub leader_cause: Option<Cause>,
    /// Operation deadline, ms (rule I14).
    pub deadline_ms: u64,
    /// The options with which every etcd should run.
    pub options: EtcdOptions,
    /// A planned restart that blocks everything else.
    pub restarting: Option<Reason>,
    /// How the version in `options` reaches the voters.
    #[serde(default)]
    pub update: Update,
    /// What planned work depends on besides the members.
    #[serde(default)]
    pub maintenance: Maintenance,
}

/// `spec.maintenance`, and the time. The wall clock only holds work back; it never makes any due.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Maintenance {
    /// Members are defragmented without a request.
    pub defragments: bool,
    /// The wall clock.
    pub unix_s: u64,
    /// When the window opens, or has opened, in which the next restart fits; none without windows.
    pub opening: Option<Opening>,
    /// All members are to be stopped.
    #[serde(default)]
    pub hibernates: bool,
    /// Why the executor lets no change of version or settings begin (rule I29).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held: Option<Reason>,
}

impl Maintenance {
    /// That of a spec at a time.
    pub fn of(spec: &Spec, unix_s: u64, opening: Option<Opening>) -> Self {
        let reported = spec.maintenance.as_ref().and_then(|maintenance| maintenance.defragmentation);
        // Windows that cannot be read here permit nothing.
        let never = || Opening { unix_s: u64::MAX, text: "an unknown time".into() };
        let opening = (!spec.windows().is_empty()).then(|| opening.unwrap_or_else(never));
        Self {
            defragments: reported != Some(Defragmentation::Off),
            unix_s,
            opening,
            hibernates: spec.hibernates(),
            held: None,
        }
    }
}

/// When a maintenance window opens for one federation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Opening {
    /// Seconds since 1970.
    pub unix_s: u64,
    /// The same for users.
    pub text: SmolStr,
}

/// `spec.update`, and what this agent has seen of a change of etcd's version.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Update {
    /// No further member is restarted.
    pub pause: bool,
    /// How long all voters have to be healthy after the first restart, and before the point of no return, ms.
    pub soak_ms: u64,
    /// etcd's data may be lowered to the previous minor.
    pub allow_downgrade: bool,
    /// How long all voters have been alive, each with its present version, ms.
    #[serde(rename = "calm_ms")]
    pub stable_ms: u64,
    /// It has begun: it is over only when every voter is back.
    pub begun: bool,
}

impl Update {
    /// That of a spec, before anything was seen.
    pub fn of(spec: &Spec) -> Self {
        let UpdateSpec { pause, soak_seconds, allow_downgrade } = spec.update.clone().unwrap_or_default();
        Self {
            pause: pause.unwrap_or(false),
            soak_ms: u64::from(soak_seconds.unwrap_or(UpdateSpec::SOAK_S)) * 1_000,
            allow_downgrade: allow_downgrade.unwrap_or(false),
            ..Self::default()
        }
    }
}

/// A spec that is not effective yet, from the CRs of a quorum or from the local one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pending {
    /// Its digest.
    pub digest: Digest,
    /// The sites that it names.
    pub sites: Vec<SiteName>,
    /// The slots that it asks for, sorted. Plans for the operator include them; execution follows the effective spec.
    pub slots: Vec<Slot>,
    /// Its tiebreakers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tiebreakers: Vec<SiteName>,
    /// Its standby, unless it names a primary.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unpromoted: Option<SiteName>,
    /// Whether it allows a single voter.
    pub allow_single_voter: bool,
    /// Its sites whose members are all declared lost: they are not counted.
    pub lost_sites: Vec<SiteName>,
    /// etcd's timers that become effective with it.
    pub timing: Option<Timing>,
    /// The site that it names to report external members.
    pub adopts: Option<SiteName>,
    /// Whether it adopts another etcd cluster than the one of this federation.
    pub other_cluster: bool,
}

impl Pending {
    /// For a spec with this layout, beside the listed members of an etcd cluster. It has no timers yet.
    pub(crate) fn new(
        (digest, spec, layout): (Digest, &Spec, Layout),
        (cluster, members): (Option<ClusterId>, &[MemberView]),
        lost_members: &[MemberId],
    ) -> Self {
        let is_lost = |site: &&SiteName| {
            let mut here = members.iter().filter(|m| m.site() == Some(*site)).peekable();
            here.peek().is_some() && here.all(|m| lost_members.contains(&m.id))
        };
        Self {
            digest,
            sites: spec.sites().cloned().collect(),
            slots: layout.slots,
            tiebreakers: spec.tiebreakers(),
            unpromoted: spec.unpromoted(),
            allow_single_voter: layout.allow_single_voter,
            lost_sites: spec.sites().filter(is_lost).cloned().collect(),
            timing: None,
            adopts: spec.adopts().cloned(),
            other_cluster: spec.adopt.as_ref().is_some_and(|adopt| Some(adopt.cluster_id) != cluster),
        }
    }
}

/// The input of the planner. It has ages instead of times, so that the planner needs no clock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct View {
    /// The local site.
    pub me: SiteName,
    /// All relevant sites of the mesh, sorted by name.
    pub sites: Vec<SiteView>,
    /// The member list: the local linearizable one if a local member leads, else the newest one received.
    pub list: Option<MemberList>,
    /// A local member leads, and a linearizable read succeeded in its term.
    pub own_leads: bool,
    /// The raft leader, if its agent reports a linearizable read.
    pub leader: Option<MemberId>,
    /// Otherwise the proof of another member that etcd has a quorum.
    #[serde(default)]
    pub witness: Option<Witness>,
    /// The last changes of the leader.
    #[serde(default)]
    pub history: LeaderHistory,
    /// The voters whose disks have been slow for half a minute.
    #[serde(default)]
    pub slow: Vec<MemberId>,
    /// The term.
    pub term: Term,
    /// The commit index.
    pub commit: Index,
    /// The members by ascending id.
    pub members: Vec<MemberView>,
    /// The learner over time.
    pub learner: Option<LearnerTrack>,
    /// Data comparisons by the leader's agent.
    pub checks: Vec<DataCheck>,
    /// The alarms of the cluster, including those about members that are no longer listed.
    #[serde(default)]
    pub alarms: Vec<Alarm>,
    /// A pending intent, with the site that holds it.
    pub open: Option<(SiteName, Arc<HeldIntent>)>,
    /// Milliseconds since the last membership change was seen.
    pub since_change_ms: u64,
    /// Milliseconds that must pass between two changes (5 s + 2 RTT, rule I13).
    pub settle_ms: u64,
    /// Unplanned leader changes in five minutes (rule I13).
    pub leader_changes: u32,
    /// Peer URLs that were freed by a removal, with milliseconds since.
    pub freed: Vec<(PeerUrl, u64)>,
    /// Ids that were removed (rule I6).
    pub removed: Arc<BTreeSet<MemberId>>,
    /// Slots whose last operation was tried and dropped recently, with the remaining wait, ms.
    pub backing_off: Vec<(Slot, u64)>,
}

impl View {
    /// The voters.
    pub fn voters(&self) -> impl Iterator<Item = &MemberView> + Clone {
        self.members.iter().filter(|member| !member.learner)
    }

    /// Whether a linearizable read at some member has succeeded.
    pub const fn has_quorum(&self) -> bool {
        self.leader.is_some() || self.witness.is_some()
    }

    /// The learners.
    pub fn learners(&self) -> impl Iterator<Item = &MemberView> {
        self.members.iter().filter(|member| member.learner)
    }

    /// Finds a member.
    pub fn member(&self, id: MemberId) -> Option<&MemberView> {
        self.members.iter().find(|member| member.id == id)
    }

    /// The members that the sites have reported last. Without quorum nothing else may be known of them.
    pub fn reported(&self) -> impl Iterator<Item = &LocalMember> {
        self.sites
            .iter()
            .filter_map(|site| site.observation.as_deref())
            .flat_map(|observation| &observation.members)
    }

    /// Finds a site.
    pub fn site(&self, name: &SiteName) -> Option<&SiteView> {
        self.sites.iter().find(|site| site.name == *name)
    }

    /// Site of a member.
    pub fn site_of(&self, id: MemberId) -> Option<&SiteName> {
        self.member(id).and_then(MemberView::site)
    }

    /// The observation of a site, if that is reachable.
    pub fn reachable(&self, name: &SiteName) -> Option<&SiteObservation> {
        self.site(name).filter(|site| site.reachable()).and_then(|site| site.observation.as_deref())
    }

    /// Whether a site is unreachable from here, and from every site that is reachable.
    pub fn is_away(&self, site: &SiteName) -> bool {
        let others = self.sites.iter().filter(|other| other.name != self.me);
        let mut reports = others.filter_map(|other| self.reachable(&other.name));
        self.reachable(site).is_none() && reports.all(|report| report.unreachable.contains(site))
    }

    /// What the site of a member reports about it now.
    pub fn report(&self, member: &MemberView) -> Option<&LocalMember> {
        self.reachable(member.site()?)?.members.iter().find(|local| local.member == Some(member.id))
    }

    /// The shortest round trip between two sites, microseconds, as far as it was measured.
    pub fn distance(&self, a: &SiteName, b: &SiteName) -> Option<u32> {
        distance::least_between(a, b, |name| self.site(name).and_then(|site| site.observation.as_deref()))
    }

    /// What on its host prevents the member of a slot from running, as its agent reports now.
    pub fn blocker(&self, slot: &Slot) -> Option<&Reason> {
        let blocked = &self.reachable(&slot.site)?.blocked;
        blocked.iter().find(|h| h.slot.as_ref().is_none_or(|s| s == slot)).map(|h| &h.reason)
    }

    /// The voters whose data differ from the leader's. Dead voters do not count (rule I9).
    pub fn divergent(&self) -> impl Iterator<Item = &MemberView> {
        let differs = |m: &&MemberView| self.checks.iter().any(|c| c.member == m.id && !c.equal);
        self.voters().filter(|m| !m.liveness.dead()).filter(differs)
    }

    /// Number of current voters hosted at a site.
    pub fn voters_at(&self, site: &SiteName) -> usize {
        self.voters().filter(|member| member.site() == Some(site)).count()
    }
}
