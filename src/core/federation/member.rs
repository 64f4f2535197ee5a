//! What agent and supervisor exchange about one member, and the files beside its data directory.

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use crate::federation::spec::DEFAULT_VERSION;
use crate::id::{
    ClusterId, Epoch, FederationKey, IncarnationId, Index, MemberId, PeerUrl, SiteName, Slot, Term, Uid,
};
use crate::reason::Reason;

/// The state of an incarnation of a data directory (docs/internals/rules.md). The order matters: `< Removing` is compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum IncarnationState {
    /// It has a uuid; nothing else exists.
    Planned,
    /// etcd lists it under a member id.
    Added,
    /// The first start was permitted; persisted before etcd is started.
    Started,
    /// It was seen as a voter.
    Voter,
    /// Its removal was acknowledged.
    Removing,
    /// It is removed; its directory is archived or will be.
    Removed,
    /// Its data are lost; it starts again only if they return before anything rests on that.
    Lost,
}

impl IncarnationState {
    /// It was permitted to run and has not ended: its directory may contain acknowledged writes.
    #[must_use]
    pub const fn may_have_run(self) -> bool {
        matches!(self, Self::Started | Self::Voter)
    }
}

/// One incarnation of a data directory. Stored beside the directory and in the site's durable record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Incarnation {
    /// The slot that it fills.
    pub slot: Slot,
    /// Its id.
    pub id: IncarnationId,
    /// Its state.
    pub state: IncarnationState,
    /// The epoch that it belongs to.
    pub epoch: Epoch,
    /// The etcd cluster, once known.
    pub cluster: Option<ClusterId>,
    /// The member id, once known.
    pub member: Option<MemberId>,
    /// The highest term and index at which it was seen.
    pub mark: Mark,
    /// It is the seed of its epoch (state `new` was permitted once).
    #[serde(default)]
    pub seed: bool,
    /// Its grant was delivered: if the directory is empty after that, its data are lost.
    #[serde(default)]
    pub granted: bool,
    /// It has ended, and its supervisor has confirmed that nothing of it is left beside the data directory.
    #[serde(default)]
    pub archived: bool,
}

/// High-water mark: the highest term and index at which an incarnation was seen (rule I5). An index counts only once a
/// later Status showed a higher one, since etcd reports an index before its own fsync of it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Mark {
    /// The highest term.
    pub term: Term,
    /// The highest index that counts.
    pub index: Index,
}

impl Mark {
    /// The maximum of two marks, term and index separately.
    #[must_use]
    pub fn max(self, other: Self) -> Self {
        Self { term: self.term.max(other.term), index: self.index.max(other.index) }
    }
}

/// A high-water mark that is stored outside the member's volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OutsideMark {
    /// The incarnation that it belongs to.
    pub incarnation: IncarnationId,
    /// The state that the incarnation had reached.
    pub state: IncarnationState,
    /// Its high-water mark.
    pub mark: Mark,
}

/// Recoverable data of a member that never runs again, in the archive of its slot (docs/internals/agreement.md).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Left {
    /// The slot.
    pub slot: Slot,
    /// The member.
    pub member: MemberId,
    /// The epoch of its etcd.
    pub epoch: Epoch,
    /// Term and index of the last entry of its log. Of two logs of one epoch, the one with the higher pair contains all
    /// acknowledged writes, if either does.
    pub end: (Term, Index),
    /// Its folder in the archive.
    #[serde(default)]
    pub folder: SmolStr,
}

impl Left {
    /// A sort key: how recent its data are.
    pub const fn reach(&self) -> (Epoch, Term, Index) {
        (self.epoch, self.end.0, self.end.1)
    }
}

/// The state of a data directory, read from its write-ahead log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DirFacts {
    /// No `member/wal` with a file in it.
    Empty,
    /// A readable log.
    Present {
        /// Cluster id of the log's metadata.
        cluster: ClusterId,
        /// Member id of the log's metadata.
        member: MemberId,
        /// The last term.
        term: Term,
        /// The last index.
        index: Index,
    },
    /// There is something that cannot be read.
    Unreadable(String),
}

/// The state of the etcd process, as its supervisor reports it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Process {
    /// The agent cannot reach the supervisor.
    Unknown,
    /// The directory is empty, and there is no grant.
    AwaitingGrant,
    /// etcd was started and does not answer yet.
    Starting,
    /// etcd runs.
    Running,
    /// etcd ended and is started again after a back-off.
    Exited,
    /// It was stopped on purpose.
    Stopped,
    /// It is permanently barred from running.
    Fenced,
    /// The guard refused the start (rule I5).
    Quarantined(Reason),
}

/// What a grant permits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum GrantKind {
    /// Create a new cluster; void once the seed is recorded.
    Seed,
    /// Join the cluster that already lists this member.
    Join,
    /// Start again on the existing directory.
    Resume,
}

/// Permission for one incarnation to run; single use, persisted in `desired.json` before etcd is started.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Grant {
    /// The federation.
    pub federation: FederationKey,
    /// Its uid.
    pub uid: Uid,
    /// The epoch.
    pub epoch: Epoch,
    /// The slot.
    pub slot: Slot,
    /// The incarnation that may run, and no other.
    pub incarnation: IncarnationId,
    /// What is permitted.
    pub kind: GrantKind,
    /// The cluster; none for a seed.
    pub cluster: Option<ClusterId>,
    /// The member id; none for a seed.
    pub member: Option<MemberId>,
    /// etcd's `--name`.
    pub name: SmolStr,
    /// The peer URL.
    pub peer_url: PeerUrl,
    /// etcd's `--initial-cluster`, names and URLs exactly as listed.
    pub initial_cluster: Vec<(SmolStr, PeerUrl)>,
    /// The highest term and index at which the agent has seen this incarnation.
    pub mark: Mark,
    /// etcd's settings.
    pub settings: EtcdOptions,
    /// The data with which a seed starts; none = it starts empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<Origin>,
}

/// The source of a seed's data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Origin {
    /// A backup, at a location that the supervisor can reach.
    Backup(String),
    /// The same with the revisions and the history that it has, which is safe only for a new federation.
    Exact(String),
    /// The data of an earlier member, in this folder of the archive.
    Left(SmolStr),
}

impl Grant {
    /// `--initial-cluster-token`: a new one for each epoch, so that old directories cannot join.
    pub fn token(&self) -> String {
        format!("{}/{}", self.uid, self.epoch)
    }
}

/// Settings of one etcd process that do not depend on the volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct EtcdOptions {
    /// The requested version, minor or exact.
    pub version: SmolStr,
    /// `--heartbeat-interval`, ms.
    pub heartbeat_ms: u32,
    /// `--election-timeout`, ms.
    pub election_ms: u32,
    /// `--quota-backend-bytes`.
    pub quota_bytes: u64,
    /// The ports on which etcd listens for peers; none = only the one of its slot. There are two while its peer URL
    /// changes: etcd then serves the old and the new one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub peer_ports: Vec<u16>,
    /// The sites whose peer roots it trusts, in order; none = not known. etcd reads them only when it starts, so a
    /// member at any other site could not connect to it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub trusts: Vec<SiteName>,
    /// Further flags, from [`crate::federation::flags::of`]. Left out if empty, as older supervisors reject the field.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub flags: Vec<SmolStr>,
}

impl Default for EtcdOptions {
    /// The defaults of etcd.
    fn default() -> Self {
        Self {
            version: DEFAULT_VERSION.into(),
            heartbeat_ms: 100,
            election_ms: 1_000,
            quota_bytes: 2 << 30,
            peer_ports: Vec::new(),
            trusts: Vec::new(),
            flags: Vec::new(),
        }
    }
}

impl EtcdOptions {
    /// These options, except for those that `own` has for its member alone: version, peer ports and trusted sites.
    #[must_use]
    pub fn beside(&self, own: &Self) -> Self {
        let (version, peer_ports) = (own.version.clone(), own.peer_ports.clone());
        Self { version, peer_ports, trusts: own.trusts.clone(), ..self.clone() }
    }

    /// Whether it is known not to trust members at this site.
    pub fn distrusts(&self, site: &SiteName) -> bool {
        !self.trusts.is_empty() && !self.trusts.contains(site)
    }
}

/// The volume of a member, as its supervisor sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeUse {
    /// Its size in bytes.
    pub size: u64,
    /// Free bytes, within an eighth.
    pub free: u64,
    /// When this supervisor last started etcd with a defragmentation, in seconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub defragmented_s: Option<u64>,
    /// How long a recent sync of etcd's log takes, ms: at least 10, and within a third. None without enough syncs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sync_ms: Option<u32>,
}

/// What has gone wrong with the etcd of an incarnation, and what is about to.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Health {
    /// How often it has ended without a plan.
    pub exits: u32,
    /// When it did the last few times, in seconds since 1970; for display.
    pub exited_s: Vec<u64>,
    /// Why it did last.
    pub cause: SmolStr,
    /// A limit of its host that it has nearly reached.
    pub limit: Option<SmolStr>,
    /// It has answered its supervisor since its start, and does not any more.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub silent: bool,
}

impl Health {
    /// So many times are kept.
    pub const TIMES: usize = 3;

    /// Counts an exit.
    pub fn exited(&mut self, unix_s: u64, cause: &str) {
        (self.exits, self.cause) = (self.exits.saturating_add(1), cause.into());
        self.exited_s.push(unix_s);
        self.exited_s.drain(..self.exited_s.len().saturating_sub(Self::TIMES));
    }
}

/// What a supervisor reports to its agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberReport {
    /// The slot that it serves.
    pub slot: Slot,
    /// `incarnation.json`, if there is one.
    pub incarnation: Option<Incarnation>,
    /// What is in the data directory; read while etcd does not run.
    pub dir: Option<DirFacts>,
    /// The process.
    pub process: Process,
    /// Process id of etcd while it runs.
    pub pid: Option<u32>,
    /// How often etcd was started by this supervisor.
    pub starts: u64,
    /// The options of the running etcd; none if it does not run.
    #[serde(default)]
    pub options: Option<EtcdOptions>,
    /// The version of etcd that it has started last, or has tried to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub granted: Option<SmolStr>,
    /// Its volume; none from a supervisor that cannot defragment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volume: Option<VolumeUse>,
    /// The last line that etcd wrote before it ended.
    pub last_words: Option<String>,
    /// Directories in the archive.
    pub archived: Vec<String>,
    /// The one of them with the most recent data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub left: Option<Left>,
    /// What on its host prevents it from running.
    #[serde(rename = "hindered", default)]
    pub blocked: Option<Reason>,
    /// It is about to restart etcd on its directory, and waits briefly for the marks that agents have seen (rule I5).
    #[serde(default)]
    pub asks: bool,
    /// None from a supervisor that would restart a stuck etcd without checking that it is stuck.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub health: Option<Box<Health>>,
}

impl MemberReport {
    /// The report for a slot about which nothing is known yet.
    pub const fn unknown(slot: Slot) -> Self {
        Self {
            slot,
            incarnation: None,
            dir: None,
            process: Process::Unknown,
            pid: None,
            starts: 0,
            options: None,
            granted: None,
            volume: None,
            last_words: None,
            archived: Vec::new(),
            left: None,
            blocked: None,
            asks: false,
            health: None,
        }
    }
}

/// The ports of one member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MemberPorts {
    /// Member API of its supervisor.
    pub member: u16,
    /// `/livez`, `/readyz`, `/metrics` of its supervisor.
    pub http: u16,
    /// etcd's clients.
    pub client: u16,
    /// etcd's peers.
    pub peer: u16,
    /// etcd's metrics and health.
    pub metrics: u16,
}

impl MemberPorts {
    /// The ports with their names.
    pub fn named(&self) -> [(&'static str, u16); 5] {
        let Self { member, http, client, peer, metrics } = *self;
        [("member", member), ("http", http), ("client", client), ("peer", peer), ("metrics", metrics)]
    }
}
