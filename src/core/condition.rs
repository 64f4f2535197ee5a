//! Conditions and status of a federation, the same at every site. Pure.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::federation::change::Change::AddLearner;
use crate::federation::member::{IncarnationState, Process};
use crate::federation::observed::LocalMember;
use crate::federation::standby::StandbyStatus;
pub use crate::federation::status::{
    ArithmeticStatus, BackupStatus, HibernatedStatus, LeadershipStatus, MaintenanceStatus, MemberStatus,
    PlanLine, RestorePhase, RestoreStatus, SiteStatus, TimingStatus, Warning, WorkStatus,
};
use crate::federation::view::{Desired, Liveness, SiteView, View};
use crate::federation::witness;
use crate::id::{Digest, Epoch, Generation, MemberId, SiteName, Slot, Uid};
use crate::isolation::IsolationStatus;
use crate::membership::plan::{self, Planned};
use crate::membership::quorum::{Arithmetic, arithmetic, crowded};
use crate::membership::step::{Decision, Step, StepKind};
use crate::membership::{links, safety};
use crate::reason::{Code, Reason, Rule};
use crate::remedy::Remedy;
use crate::restart::{token, upgrade};
use crate::{backup, recovery, timing, trust};

/// Condition types.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the field's names; the reference describes each")]
pub enum ConditionType {
    Ready,
    Quorate,
    SpecAgreed,
    PeersReachable,
    TrustReady,
    AllMembersReady,
    AllMembersUpdated,
    BackupReady,
    Progressing,
    QuorumAtRisk,
    DataLost,
    Frozen,
    DivergentData,
    EpochConflict,
    SlowFailover,
    /// Only while `status.restore` is set.
    Restoring,
    /// Only in a federation with a standby.
    StandbyReady,
    /// This one and the next two are only in objects of Kubernetes ([`crate::convergence`], [`crate::warning`]).
    Reconciling,
    Stalled,
    Degraded,
}

impl ConditionType {
    /// Its status in a healthy federation.
    pub fn good(self) -> ConditionStatus {
        match self {
            Self::Ready
            | Self::Quorate
            | Self::SpecAgreed
            | Self::PeersReachable
            | Self::TrustReady
            | Self::AllMembersReady
            | Self::AllMembersUpdated
            | Self::StandbyReady
            | Self::BackupReady => ConditionStatus::True,
            Self::Progressing
            | Self::QuorumAtRisk
            | Self::DataLost
            | Self::Frozen
            | Self::DivergentData
            | Self::EpochConflict
            | Self::SlowFailover
            | Self::Restoring
            | Self::Reconciling
            | Self::Stalled
            | Self::Degraded => ConditionStatus::False,
        }
    }
}

/// True, false or not known.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "Kubernetes' own words")]
pub enum ConditionStatus {
    True,
    False,
    Unknown,
}

/// One condition, as `metav1.Condition`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Condition<Type = ConditionType> {
    /// Its type.
    #[serde(rename = "type")]
    #[schemars(with = "String")]
    pub kind: Type,
    /// True, False or Unknown.
    #[schemars(with = "String")]
    pub status: ConditionStatus,
    /// The reason code, never empty.
    pub reason: String,
    /// The explanation.
    pub message: String,
    /// The generation of the object that it belongs to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// When `status` last changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(extend("format" = "date-time"))]
    pub last_transition_time: Option<String>,
}

impl<Type> Condition<Type> {
    /// A condition without generation and time, which only objects in Kubernetes have.
    pub fn new(kind: Type, status: ConditionStatus, reason: &str, message: String) -> Self {
        Self {
            kind,
            status,
            reason: reason.to_owned(),
            message,
            observed_generation: None,
            last_transition_time: None,
        }
    }
}

/// The status of a federation: a CR's `.status`, and `/v1/federations/<ns>/<name>`. The comments of its fields are shown
/// to users.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(default)]
pub struct Status {
    /// Namespace of the federation.
    pub namespace: String,
    /// Name of the federation.
    pub name: String,
    /// The site that reports this status.
    pub observed_from: String,
    /// The federation's uid, created by the bootstrap ballot.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub uid: Option<Uid>,
    /// The epoch. It increases only with a restore or a forced recovery.
    #[schemars(with = "u64", extend("format" = "int64"))]
    pub epoch: Epoch,
    /// The number of the effective spec; not metadata.generation, which differs per cluster.
    #[schemars(with = "u64", extend("format" = "int64"))]
    pub generation: Generation,
    /// Digest of the effective spec.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub digest: Option<Digest>,
    /// etcd's cluster id, hexadecimal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,
    /// Conditions by type.
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
    /// Quorum and fault tolerance.
    #[schemars(with = "Option<ArithmeticStatus>")]
    pub arithmetic: ArithmeticStatus,
    /// etcd's timers, the same in every site.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timing: Option<TimingStatus>,
    /// The members of the etcd.
    #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
    pub members: Vec<MemberStatus>,
    /// The id of the raft leader.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leader: Option<String>,
    /// Why that member leads, and the last changes of the leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leadership: Option<Box<LeadershipStatus>>,
    /// What works badly, or is about to fail.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
    pub warnings: Vec<Warning>,
    /// The site whose agent currently changes the membership: the one beside the raft leader.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub executor: Option<String>,
    /// The pending intent, or the last one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub intent: Option<String>,
    /// The running operation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub operation: Option<String>,
    /// Planned work; absent if none is due and no window is closed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub maintenance: Option<MaintenanceStatus>,
    /// Set while the members here are stopped for a hibernation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hibernated: Option<HibernatedStatus>,
    /// The recovery or rollback that is requested or under way, or whose lines are still in the spec.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<Box<RestoreStatus>>,
    /// The standby, and what its promotion would lose. Absent without a standby.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub standby: Option<Box<StandbyStatus>>,
    /// etcd's active alarms: `NOSPACE`, `CORRUPT`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
    pub alarms: Vec<String>,
    /// The planned steps.
    #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
    pub plan: Vec<PlanLine>,
    /// The current decision, or why quorate waits.
    pub decision: String,
    /// The reason of a wait or refusal, for `quorate explain`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<Reason>,
    /// What ends that wait or refusal, for programs. The entries are alternatives: the first one that applies is meant.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
    pub remedies: Vec<Remedy>,
    /// The sites as seen from this cluster.
    #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
    pub sites: Vec<SiteStatus>,
    /// Backups.
    #[schemars(with = "Option<BackupStatus>")]
    pub backup: BackupStatus,
    /// Client endpoints of the voters; slow ones, and those that will be removed, come last.
    #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
    pub endpoints: Vec<String>,
    /// Whether the members admit only certificates of this federation. Absent while none runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub isolation: Option<Box<IsolationStatus>>,
    /// Whether etcd's authentication is enabled. Absent until the leader has confirmed `spec.etcd.authentication`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub authentication: Option<bool>,
}

impl Status {
    /// Whether a condition is true.
    pub fn holds(&self, kind: ConditionType) -> bool {
        self.conditions.iter().any(|found| found.kind == kind && found.status == ConditionStatus::True)
    }

    /// The most voters that a majority may need. Without a leader it is not known whether a learner was promoted.
    pub fn possible_quorum(&self) -> usize {
        crate::membership::quorum::quorum(self.members.len()).max(self.arithmetic.quorum)
    }

    /// The planned work that is under way, or waits.
    pub fn due(&self) -> &[WorkStatus] {
        self.maintenance.as_ref().map_or(&[], |maintenance| &maintenance.due)
    }

    /// The change of etcd's version among it.
    pub fn update(&self) -> Option<&WorkStatus> {
        self.due().iter().find(|work| work.version.is_some())
    }

    /// Whether enough sites hold a backup of everything up to a revision.
    pub fn backed_up(&self, revision: crate::id::Revision) -> bool {
        self.backup.holds(self.sites.len(), revision)
    }
}

fn condition(kind: ConditionType, good: bool, reason: &str, message: String) -> Condition {
    let status = if good { ConditionStatus::True } else { ConditionStatus::False };
    Condition::new(kind, status, reason, message)
}

fn from_reason(kind: ConditionType, status: bool, reason: &Reason) -> Condition {
    condition(kind, status, reason.code.name(), reason.to_string())
}

/// The endpoints for clients. Learners accept no writes and are left out. A member that is slow or will be removed comes last, so that
/// clients use others while it still serves. `reported` are the client URLs as a member lists them.
pub fn endpoints(view: &View, desired: &Desired, reported: &[(MemberId, String)]) -> Vec<String> {
    // The credentials that quorate issues do not work at external members.
    let has_own = view
        .voters()
        .any(|m| !m.external() && m.slot.as_ref().is_some_and(|slot| desired.slots.contains(slot)));
    let voter = |id: MemberId| {
        view.member(id).is_some_and(|m| !(m.learner || m.tiebreaker || has_own && m.external()))
    };
    let leaves = |id: MemberId| view.slow.contains(&id) || safety::leaving(view, desired).any(|m| m.id == id);
    let mut all: Vec<(bool, &String)> =
        reported.iter().filter(|(id, _)| voter(*id)).map(|(id, url)| (leaves(*id), url)).collect();
    all.sort();
    all.into_iter().map(|(_, url)| url.clone()).collect()
}

/// The arithmetic for users: a read proves that a majority is alive, whichever agents are missing.
fn proven(view: &View) -> Arithmetic {
    let now = arithmetic(view);
    if view.has_quorum() {
        Arithmetic { alive: now.alive.max(now.quorum).min(now.voters), ..now }
    } else {
        now
    }
}

/// Quorum and fault tolerance for the status.
pub fn arithmetic_status(view: &View) -> ArithmeticStatus {
    let now = proven(view);
    let safe = |zones: bool| {
        let risky = links::at_risk(view, zones);
        // A site whose voters are all missing is lost already.
        let mut names: Vec<String> = view
            .voters()
            .filter(|m| m.liveness.alive())
            .filter_map(|m| m.slot.as_ref())
            .map(|slot| if zones { format!("{}/{}", slot.site, slot.zone) } else { slot.site.to_string() })
            .filter(|name| now.margin() >= 0 && !risky.iter().any(|(d, _)| d.to_string() == *name))
            .collect();
        names.sort();
        names.dedup();
        names
    };
    ArithmeticStatus {
        voters: now.voters,
        alive: now.alive,
        quorum: now.quorum,
        margin: now.margin(),
        can_lose_members: links::spare_members(view),
        can_lose_zones: safe(true),
        can_lose_clusters: safe(false),
    }
}

/// All conditions of a bootstrapped federation. `data_lost` names a member whose directory was refused (rule I5).
pub fn conditions(
    view: &View,
    desired: &Desired,
    decision: &Decision,
    data_lost: Option<&Reason>,
) -> Vec<Condition> {
    use ConditionType as T;
    let (now, quorate) = (proven(view), view.has_quorum());
    let mut all = vec![
        if quorate {
            condition(T::Quorate, true, "Quorate", now.to_string())
        } else {
            condition(T::Quorate, false, Code::QuorumLost.name(), missing(view, now.to_string()))
        },
        members_ready(view, desired),
        spec_agreed(view, desired),
        peers_reachable(view),
        trust_ready(view, desired),
        match backup::ready(view, desired.backup_every_s) {
            Ok(message) => condition(T::BackupReady, true, "Replicated", message),
            Err(reason) => from_reason(T::BackupReady, false, &reason),
        },
        progressing(decision),
        at_risk_condition(view),
        frozen(decision),
        divergent(view),
        match recovery::conflict(view) {
            Some(reason) => from_reason(T::EpochConflict, true, &reason),
            None => condition(
                T::EpochConflict,
                false,
                "OneCluster",
                "no other etcd of this federation serves".to_owned(),
            ),
        },
        slow_failover(desired),
    ];
    all.push(match data_lost {
        Some(reason) => from_reason(T::DataLost, true, reason),
        None => condition(T::DataLost, false, "DataPresent", "no data directory was refused".to_owned()),
    });
    all.push(members_updated(view, desired));
    let ready =
        quorate && all.iter().any(|c| c.kind == T::AllMembersReady && c.status == ConditionStatus::True);
    let blocked = blocker(view).map(|reason| reason.code.name());
    let waits = decision.reason().map(|reason| reason.code.name());
    let why = if ready { Code::AsWished.name() } else { blocked.or(waits).unwrap_or("Progressing") };
    all.push(condition(T::Ready, ready, why, now.to_string()));
    all.sort_by_key(|c| c.kind);
    all
}

fn trust_ready(view: &View, desired: &Desired) -> Condition {
    let kind = ConditionType::TrustReady;
    match desired.slots.iter().find_map(|slot| trust::distrusting(view, &slot.site)) {
        Some(m) => {
            from_reason(kind, false, &Reason::new(Code::PeerRootsUnread).member(m.id).maybe_site(m.site()))
        }
        None => condition(kind, true, "TrustLoaded", "roots of all sites are loaded".to_owned()),
    }
}

/// The missing members, and what their sites report about them.
fn missing(view: &View, arithmetic: String) -> String {
    let listed = view.members.iter().filter(|m| !m.liveness.alive()).map(|m| {
        let (state, reason) = liveness_words(m.liveness);
        let site = m.site().map_or_default(|site| format!(" at {site}"));
        format!("member {}{site}: {state}{}", m.id, reason.map_or_default(|r| format!(" ({r})")))
    });
    // Without quorum the member list cannot be read: the members that the sites report are listed instead.
    let reported = view.sites.iter().filter_map(|s| s.observation.as_deref()).flat_map(|o| {
        let member = |m: &LocalMember| {
            let id = m.member?;
            let lost = if m.state == IncarnationState::Lost { "its data are lost, " } else { "" };
            Some(format!("member {id} at {}: {lost}{}", o.site, process_words(&m.process)))
        };
        o.members.iter().filter_map(member)
    });
    let silent =
        view.sites.iter().filter(|s| !s.reachable()).map(|s| format!("site {}: unreachable", s.name));
    let mut all: Vec<String> = if view.list.is_some() { listed.collect() } else { reported.collect() };
    all.extend(silent);
    if all.is_empty() { arithmetic } else { format!("{arithmetic}; {}", all.join("; ")) }
}

fn process_words(process: &Process) -> String {
    match process {
        Process::Quarantined(reason) => return reason.to_string(),
        Process::Unknown => "its supervisor does not answer",
        Process::AwaitingGrant => "it has no data directory",
        Process::Starting => "its etcd does not answer yet",
        Process::Running => "its etcd runs",
        Process::Exited => "its etcd has exited",
        Process::Stopped => "its etcd is stopped",
        Process::Fenced => "it is fenced",
    }
    .to_owned()
}

/// A fault of some site's host that blocks a member, as its agent reports it now.
fn blocker(view: &View) -> Option<&Reason> {
    let reachable =
        view.sites.iter().filter(|site| site.reachable()).filter_map(|site| site.observation.as_ref());
    reachable.flat_map(|o| &o.blocked).map(|blocker| &blocker.reason).next()
}

fn members_ready(view: &View, desired: &Desired) -> Condition {
    use ConditionType::AllMembersReady;
    if let Some(reason) = blocker(view) {
        return from_reason(AllMembersReady, false, reason);
    }
    if let Some(m) = view.members.iter().find(|m| !m.liveness.alive()) {
        let reason = match m.liveness {
            Liveness::DeadAttested | Liveness::DeadDeclared => {
                Reason::new(Code::MemberLost).member(m.id).maybe_site(m.site())
            }
            Liveness::Unknown(code) if code == Code::QuorumLost || view.leader == Some(m.id) => {
                let lost = safety::i11_quorum_lost_hands_off(view).err();
                lost.map_or_else(|| plan::missing(view, m), |lost| witness::unmanaged(view).unwrap_or(lost))
            }
            Liveness::Alive | Liveness::Unknown(_) => plan::missing(view, m),
        };
        return from_reason(AllMembersReady, false, &reason);
    }
    let up_to_date = view.voters().count() == desired.slots.len() && view.learners().next().is_none();
    let message = format!("{} of {} voters", view.voters().count(), desired.slots.len());
    condition(
        AllMembersReady,
        up_to_date,
        if up_to_date { Code::AsWished.name() } else { "MembersMissing" },
        message,
    )
}

fn members_updated(view: &View, desired: &Desired) -> Condition {
    use ConditionType::AllMembersUpdated;
    if let Some(m) =
        token::outdated(view, &desired.options).or_else(|| upgrade::behind(view, desired).first().copied())
    {
        let reason = Reason::new(Code::RestartPending).member(m.id).maybe_site(m.site());
        return from_reason(AllMembersUpdated, false, &reason);
    }
    let unknown = view.voters().find(|m| m.version.is_none());
    let message = unknown.map_or_else(
        || "members run with the effective settings".to_owned(),
        |m| {
            let site = m.site().map_or_default(|site| format!(" at site {site}"));
            format!("the version and settings of member {}{site} are not known", m.id)
        },
    );
    condition(AllMembersUpdated, unknown.is_none(), "Versions", message)
}

fn spec_agreed(view: &View, desired: &Desired) -> Condition {
    use ConditionType::SpecAgreed;
    if let Some(reason) = deletion_waits(view) {
        return from_reason(SpecAgreed, false, &reason);
    }
    if let Err(reason) = safety::i13_spec_drift(view, desired) {
        return from_reason(SpecAgreed, false, &reason);
    }
    match &desired.pending {
        Some(_) => {
            condition(SpecAgreed, false, Code::ActivationPending.name(), "a new spec is pending".to_owned())
        }
        None => condition(SpecAgreed, true, "Agreed", format!("generation {}", desired.generation)),
    }
}

/// The site that the deletion of the local `FederatedEtcd` waits for.
fn deletion_waits(view: &View) -> Option<Reason> {
    let deleted = |site: &SiteName| view.reachable(site).is_some_and(|o| o.deleted);
    if !deleted(&view.me) {
        return None;
    }
    let site = view.sites.iter().find(|site| !deleted(&site.name))?;
    Some(Reason::new(Code::DeletionWaits).site(&site.name))
}

fn peers_reachable(view: &View) -> Condition {
    use ConditionType::PeersReachable;
    let cut = |site: &SiteView| view.members.iter().find_map(|m| links::partition(view, &site.name, m));
    if let Some(reason) = view.sites.iter().find_map(cut) {
        return from_reason(PeersReachable, false, &reason);
    }
    match view.sites.iter().find(|site| !site.reachable()) {
        Some(site) => {
            let reason = Reason::new(Code::PeerUnreachable).site(&site.name);
            if let Some(age) = site.age_ms {
                from_reason(PeersReachable, false, &reason.numbers(age, 0))
            } else {
                let message = format!("no message from the agent of site {} yet", site.name);
                condition(PeersReachable, false, reason.code.name(), message)
            }
        }
        None => condition(PeersReachable, true, "AllHeard", "all agents are reachable".to_owned()),
    }
}

fn progressing(decision: &Decision) -> Condition {
    use ConditionType::Progressing;
    match decision {
        Decision::Step(step) => condition(Progressing, true, step.kind.name(), step.to_string()),
        Decision::Wait(reason) => from_reason(Progressing, true, reason),
        Decision::Refuse(reason) => from_reason(Progressing, false, reason),
        Decision::Done => condition(Progressing, false, Code::AsWished.name(), "nothing to do".to_owned()),
    }
}

fn at_risk_condition(view: &View) -> Condition {
    use ConditionType::QuorumAtRisk;
    let risky = links::at_risk(view, false);
    let now = arithmetic(view);
    let crowded = crowded(view).map(|(site, node, alive)| {
        Reason::new(Code::VotersOnOneNode).site(site).detail(node).numbers(alive as u64, now.voters as u64)
    });
    match risky.first() {
        // A single voter is at risk by design; the layout shows that already.
        Some((domain, left)) if now.voters > 1 => {
            let reason = Reason::new(Code::QuorumAtRisk).site(&domain.site);
            let reason = reason.numbers(*left as u64, now.quorum as u64);
            let sites: Vec<String> = risky.iter().map(|(d, _)| d.to_string()).collect();
            let mut condition = from_reason(QuorumAtRisk, true, &reason);
            condition.message = format!("{} (sites at risk: {})", condition.message, sites.join(", "));
            if let Some(reason) = &crowded {
                condition.message = format!("{}; {reason}", condition.message);
            }
            condition
        }
        _ => match &crowded {
            Some(reason) => from_reason(QuorumAtRisk, true, reason),
            None => condition(
                QuorumAtRisk,
                false,
                "Tolerant",
                "the loss of any single site does not stop writes".to_owned(),
            ),
        },
    }
}

fn frozen(decision: &Decision) -> Condition {
    let freezes = |reason: &&Reason| match reason.code {
        Code::Paused => true,
        Code::TooSoon => false,
        _ => reason.rule() == Some(Rule::I13),
    };
    match decision.reason().filter(freezes) {
        Some(reason) => from_reason(ConditionType::Frozen, true, reason),
        None => condition(ConditionType::Frozen, false, "Calm", "membership changes are allowed".to_owned()),
    }
}

fn divergent(view: &View) -> Condition {
    match view.divergent().next() {
        Some(m) => {
            let reason = Reason::new(Code::DivergentData).member(m.id).maybe_site(m.site());
            from_reason(ConditionType::DivergentData, true, &reason)
        }
        None => condition(ConditionType::DivergentData, false, "Equal", "no difference was found".to_owned()),
    }
}

fn slow_failover(desired: &Desired) -> Condition {
    use ConditionType::SlowFailover;
    let election_ms = desired.options.election_ms;
    if timing::slow_failover(election_ms) {
        let longest = 3 * u64::from(election_ms);
        let reason = Reason::new(Code::SlowFailover).numbers(longest, timing::LEASE_RENEWAL_MS.into());
        return from_reason(SlowFailover, true, &reason);
    }
    condition(SlowFailover, false, "InTime", format!("election timeout {election_ms} ms"))
}

/// The state of a member and the reason.
pub fn liveness_words(liveness: Liveness) -> (&'static str, Option<&'static str>) {
    match liveness {
        Liveness::Alive => ("alive", None),
        Liveness::Unknown(code) => ("unknown", Some(code.name())),
        Liveness::DeadAttested => ("dead", Some("Attested")),
        Liveness::DeadDeclared => ("dead", Some("Declared")),
    }
}

/// The lines of a plan.
pub fn plan_lines(plan: &[Planned]) -> Vec<PlanLine> {
    let line = |planned: &Planned| {
        let Planned { step, waits, place, invented, remarks } = planned;
        PlanLine {
            step: step_words(step, place.as_ref(), *invented),
            operation: match step.operation.source {
                None if *invented => format!("{:?}", step.operation.kind),
                _ => step.operation.to_string(),
            },
            before: step.before.to_string(),
            after: step.after.to_string(),
            waits: waits.iter().map(ToString::to_string).collect(),
            remarks: remarks.iter().map(ToString::to_string).collect(),
        }
    };
    plan.iter().map(line).collect()
}

/// A step with the slot of its member; a member that is not listed yet has no id.
fn step_words(step: &Step, place: Option<&Slot>, invented: bool) -> String {
    // The slot of an external member is derived from its id and adds nothing.
    match (&step.kind, place.filter(|slot| !slot.is_external())) {
        (StepKind::Change(AddLearner { .. }), _) | (_, None) => step.kind.to_string(),
        (kind, Some(slot)) if invented => format!("{} the new member of {slot}", kind.verb()),
        (kind, Some(slot)) => format!("{kind} of {slot}"),
    }
}

/// The names of sites, for messages.
pub fn names<'a>(sites: impl Iterator<Item = &'a SiteName>) -> String {
    sites.map(SiteName::as_str).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::federation::observed::Version;
    use crate::membership::scenario::Story;

    const STORY: &str = "wish east west north\nmember 1 east leader\nmember 2 west\nmember 3 north";

    fn view(changes: &[(&str, u64, u32)]) -> View {
        let mut view = Story::read(STORY).view();
        for (site, member, misses) in changes {
            let site = view.sites.iter_mut().find(|s| s.name.as_str() == *site).unwrap();
            let observation = Arc::make_mut(site.observation.as_mut().unwrap());
            let link = observation.links.iter_mut().find(|link| link.member.0 == *member).unwrap();
            (link.misses, link.good_ms) = (*misses, 0);
        }
        view
    }

    fn reported(view: &View) -> (String, String) {
        let condition = peers_reachable(view);
        (condition.reason, condition.message)
    }

    #[test]
    fn one_broken_link_is_distinguished_from_a_silent_site_and_a_dead_member() {
        assert_eq!(reported(&view(&[])).0, "AllHeard");
        // East does not reach west, and north reaches both.
        let (reason, message) = reported(&view(&[("east", 2, 3)]));
        assert_eq!(reason, "NonTransitivePartition");
        assert_eq!(
            message,
            "NonTransitivePartition: site east does not reach member 2 at site west, which another site reaches"
        );
        // A miss or two are none.
        assert_eq!(reported(&view(&[("east", 2, 2)])).0, "AllHeard");
        // No agent reaches it: it is down, not cut off. The others notice a moment later.
        assert_eq!(reported(&view(&[("east", 2, 3), ("north", 2, 3)])).0, "AllHeard");
        assert_eq!(reported(&view(&[("east", 2, 3), ("north", 2, 1)])).0, "AllHeard");
        // A site that is silent says nothing of its links now.
        let mut silent = view(&[("east", 2, 3)]);
        let mut reachable = |age_ms| {
            silent.sites.iter_mut().find(|s| s.name.as_str() == "north").unwrap().age_ms = age_ms;
            reported(&silent)
        };
        assert_eq!(reachable(Some(60_000)).0, "PeerUnreachable");
        assert!(reachable(Some(60_000)).1.ends_with("no message from the agent of site north for 60000 ms"));
        assert_eq!(reachable(None).1, "no message from the agent of site north yet");
    }

    #[test]
    fn whose_settings_are_not_known_is_named() {
        let story = Story::read(STORY);
        let mut view = story.view();
        let reported = |view: &View| {
            let condition = members_updated(view, &story.desired());
            (condition.status, condition.message)
        };
        view.members
            .iter_mut()
            .for_each(|member| member.version = Some(Version { major: 3, minor: 6, patch: 16 }));
        assert_eq!(
            reported(&view),
            (ConditionStatus::True, "members run with the effective settings".to_owned())
        );
        view.members[1].version = None;
        let message = "the version and settings of member 2 at site west are not known";
        assert_eq!(reported(&view), (ConditionStatus::False, message.to_owned()));
    }

    #[test]
    fn clients_go_to_voters_and_to_those_that_leave_last() {
        let reported: Vec<(MemberId, String)> =
            (1..=5).map(|n| (MemberId(n), format!("https://{n}"))).collect();
        let urls = |facts: &str| {
            let story = Story::read(facts);
            endpoints(&story.view(), &story.desired(), &reported).join(" ")
        };
        let members = "member 1 east leader\nmember 2 west\nmember 3 north\nmember 4 south learner";
        assert_eq!(urls(&format!("wish east west north\n{members}")), "https://1 https://2 https://3");
        assert_eq!(urls(&format!("wish west north south\n{members}")), "https://2 https://3 https://1");
        let all = "wish centre coast\nmember 1 east leader\nmember 2 west";
        assert_eq!(urls(all), "https://1 https://2");
    }
}
