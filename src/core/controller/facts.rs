//! What the agent knows without waiting. The controller reads it at the start of a reconcile and after each write.

use std::sync::Arc;

use super::Controller;
use crate::backup::{Copies, StandbyFacts};
use crate::federation::distance::Distance;
use crate::federation::member::{IncarnationState, MemberReport};
use crate::federation::observed::{MemberEndpoint, Placed};
use crate::federation::spec::WindowSpec;
use crate::federation::view::Opening;
use crate::id::{PeerUrl, SiteName, Slot, Uid};
use crate::isolation::Issuers;
use crate::reason::Reason;
use crate::restart::window;
use crate::trust::Roots;

/// The source of the facts. No method waits or changes anything.
pub trait Env {
    /// The local monotonic clock, ms.
    fn now_ms(&self) -> u64;
    /// The current value of [`Facts::backups`]: the one fact whose change no input announces.
    fn backups(&self) -> Option<Copies>;
    /// When the first of these windows opens for a federation, of those that last beyond a time in seconds since 1970.
    fn opening(&self, windows: &[WindowSpec], uid: Uid, until_s: u64) -> Option<Opening>;
    /// All facts.
    fn facts(&self, needs: &Needs) -> Facts;
}

/// The local slots whose addresses the controller needs, each with the URL that its voter is listed with.
pub type Needs = [(Slot, Option<PeerUrl>)];

/// The state of the host, the supervisors and the mesh at one moment.
#[derive(Debug, Clone, Default)]
#[expect(clippy::struct_excessive_bools, reason = "facts about the host, independent of each other")]
pub struct Facts {
    /// The wall clock, for what all sites do at the same time.
    pub unix_s: u64,
    /// The last reports of the supervisors. If a supervisor does not answer, the process of its slot is unknown.
    pub reports: Vec<MemberReport>,
    /// The needed slots that have an address.
    pub addresses: Vec<Address>,
    /// The local slots whose host wants to evict their member for a while.
    pub leaving: Vec<Slot>,
    /// The local slots whose host replaces the supervisor as soon as it may evict the member.
    pub outdated: Vec<Slot>,
    /// The local slots whose volumes are on nodes that were deleted a while ago.
    pub stranded: Vec<Slot>,
    /// The local members whose etcd has to read its CA roots again.
    pub stale: Vec<Stale>,
    /// The CA roots that this site trusts.
    pub roots: Arc<Roots>,
    /// Counts the changes of the CA bundles that this agent has written for the local members.
    pub bundles_written: u64,
    /// The certificates without a scope that the sites of the mesh have issued.
    pub issuers: Arc<Issuers>,
    /// The CAs of the local users, PEM; none while they are not read.
    pub user_roots: Option<String>,
    /// Agents of the mesh that answer with CA roots that this site does not trust.
    pub untrusted: Vec<Reason>,
    /// The sites of the mesh as which two agents run.
    pub duplicates: Vec<Reason>,
    /// The host only starts an eviction that is permitted already.
    pub autoscaled: bool,
    /// etcd's program comes with the image of the supervisor: a grant for another version replaces both, and has to be
    /// sent again to the new supervisor.
    pub images: bool,
    /// A local member is being restored (rule I13).
    pub maintenance: bool,
    /// The addresses at which other sites reach the local members, where the peer URLs are not enough.
    pub endpoints: Vec<MemberEndpoint>,
    /// The nodes of the local members, if the site has several.
    pub nodes: Vec<Placed>,
    /// All other agents of the mesh, with the round-trip time if it is known.
    pub mesh: Vec<(SiteName, Option<Distance>)>,
    /// Another client has deleted the record.
    pub record_gone: bool,
    /// The stored record is not the one that this task has read or written last: it has appeared, is gone, or was replaced.
    pub record_changed: bool,
    /// The local backups; none if this site keeps none.
    pub backups: Option<Copies>,
    /// For how long there have been changes that no verified backup contains; none if another site makes the backups.
    pub backup_age_s: Option<u64>,
    /// How many ms ago the local backup files were listed; none before that.
    pub backups_listed_ms: Option<u64>,
    /// The backups are labelled as those of a deleted federation.
    pub backups_labelled: bool,
    /// The tail, the store and the host, in a federation with a standby.
    pub standby: Option<Box<StandbyFacts>>,
}

/// A start of etcd that has read other CA roots than a rotation demands.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stale {
    /// Its slot.
    pub slot: Slot,
    /// The number of that start, as its supervisor reports it.
    pub starts: u64,
    /// It waits for no maintenance window.
    pub urgent: bool,
}

/// The address of a local slot.
#[derive(Debug, Clone)]
pub struct Address {
    /// The slot.
    pub slot: Slot,
    /// Where its member is served.
    pub serving: Serving,
    /// The served URLs have to change, given the listed one.
    pub strays: bool,
    /// Its certificates stay valid for more than a day, or a quarter of their lifetime (rule I9).
    pub certificates_good: bool,
}

/// The addresses of a slot's member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Serving {
    /// The peer URL that it is listed with.
    pub peer_url: PeerUrl,
    /// Further peer URLs.
    pub also: Vec<PeerUrl>,
    /// The one of them that the configuration asks for.
    pub moves_to: Option<PeerUrl>,
    /// The ports on which its etcd listens for peers; none = only the port of the slot.
    pub ports: Vec<u16>,
    /// The sites whose peer roots are available to its etcd, in order.
    pub trusts: Vec<SiteName>,
}

impl Facts {
    pub(super) fn address(&self, slot: &Slot) -> Option<&Address> {
        self.addresses.iter().find(|address| address.slot == *slot)
    }

    pub(super) fn serving(&self, slot: &Slot) -> Option<&Serving> {
        self.address(slot).map(|address| &address.serving)
    }

    pub(super) fn round_trip(&self, site: &SiteName) -> Option<Distance> {
        self.mesh.iter().find(|(name, _)| name == site)?.1
    }
}

impl Controller {
    /// The opening of the first window in which the next restart fits.
    pub(super) fn next_opening(&self, env: &impl Env) -> Option<Opening> {
        let windows = self.record.effective.as_ref()?.spec.windows();
        let view = self.view().filter(|_| !windows.is_empty())?;
        env.opening(windows, self.record.uid?, self.facts.unix_s + window::needed_s(view))
    }

    /// The local slots, and those of all other incarnations that are still published.
    pub(super) fn needs(&self) -> Vec<(Slot, Option<PeerUrl>)> {
        let mut slots = self.local_slots();
        for i in self.record.incarnations.iter().filter(|i| i.state != IncarnationState::Removed) {
            if !slots.contains(&i.slot) {
                slots.push(i.slot.clone());
            }
        }
        let listed = |slot: Slot| {
            let url = self.listed_url(&slot).cloned();
            (slot, url)
        };
        slots.into_iter().map(listed).collect()
    }
}
