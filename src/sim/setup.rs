//! What a scripted test can change about the world. Seeded histories change some of it.

use quorate_core::controller::Failure;
use quorate_core::federation::observed::Alarm;
use quorate_core::id::PeerUrl;

/// Of the whole world.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is one independent setting")]
pub struct Setup {
    /// Agents reconcile as often as real ones, and hosts evict nothing by themselves.
    pub scripted: bool,
    /// The setting `placementAfter`.
    pub placement_after_ms: u64,
    /// The round-trip time between any two sites.
    pub rtt_us: u32,
    /// Peer URLs that no agent reaches.
    pub unreachable: Vec<PeerUrl>,
    /// An alarm that all members report.
    pub alarm: Option<Alarm>,
    /// A write is applied after the next comparison of data.
    pub late_write: bool,
    /// The version of etcd that the user has changed to; histories set this too.
    pub version: Option<&'static str>,
    /// etcd's program comes with the image of the supervisor, as on Kubernetes; histories set this too.
    pub images: bool,
    /// Whether the user wants a hibernation, once that was ever so; histories set this too.
    pub hibernate: Option<bool>,
    /// Backups fail.
    pub unsaved: bool,
    /// The bytes that each database holds.
    pub data: u64,
    /// The NOSPACE alarm stays until it is disarmed; histories set this too.
    pub full: bool,
    /// What the data of a rollback need; histories set this too.
    pub needs: quorate_core::backup::Needs,
    /// The sites that lack the private key of the backups; histories set this too.
    pub keyless: Vec<usize>,
}

impl Setup {
    pub(crate) fn rtt_ms(&self) -> u64 {
        u64::from(self.rtt_us / 1_000)
    }
}

impl Default for Setup {
    fn default() -> Self {
        let (placement_after_ms, rtt_us) = (600_000, 500);
        Self {
            scripted: false,
            placement_after_ms,
            rtt_us,
            unreachable: Vec::new(),
            alarm: None,
            late_write: false,
            version: None,
            images: false,
            hibernate: None,
            unsaved: false,
            data: 1 << 20,
            full: false,
            needs: quorate_core::backup::Needs::default(),
            keyless: Vec::new(),
        }
    }
}

/// Of one site.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "each is one independent trouble of a site")]
pub struct SiteSetup {
    /// Its agent neither sends nor receives; its members do.
    pub agent_cut: bool,
    /// Since when the disk for its backups hangs.
    pub backups_hang: Option<u64>,
    /// What a copy of its machine reports, while that runs.
    pub copy: Option<std::sync::Arc<quorate_core::federation::observed::SiteObservation>>,
    /// Which agent of each other site it accepts, while one has a copy.
    pub boots: std::collections::BTreeMap<usize, quorate_core::boots::Boots>,
    /// It has only the etcd that its members run.
    pub lacks_etcd: bool,
    /// The version that exits at its start here.
    pub broken_etcd: Option<&'static str>,
    /// The version or the flag with which etcd never answers here.
    pub hangs_with: Option<&'static str>,
    /// The queue of rollouts, if it is shared with the etcds of other worlds.
    pub rollouts: Option<quorate_core::restart::rollout::queue::Rollouts>,
    /// The annotation `quorate.dev/wave`.
    pub wave: Option<u16>,
    /// The version whose image cannot be pulled here.
    pub broken_image: Option<&'static str>,
    /// Its record cannot be written.
    pub unwritable: bool,
    /// Its record was deleted under the running agent: whether another replica may have written a newer one, or why it
    /// cannot be written again.
    pub record_gone: Option<Result<bool, Failure>>,
    /// Its agent knows nothing of sponsors, like one of an earlier version.
    pub old_agent: bool,
    /// A file that a flag of etcd names is missing here.
    pub lacks_key_file: bool,

    /// The starts of its etcds that a rotation of CA roots has found outdated.
    pub stale: Vec<quorate_core::controller::Stale>,
    /// Its host only starts an eviction that is permitted already.
    pub autoscaled: bool,
    /// Its host refuses to change what it may evict.
    pub budgets_refused: bool,
    /// By how much the clock for maintenance windows and turns is ahead, s.
    pub ahead_s: i64,
    /// A report shows a grant so many ms after the answer to it.
    pub lag_ms: u64,
}
