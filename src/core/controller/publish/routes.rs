//! What the runtime has to know to route clients and members between the sites.

use crate::controller::Controller;
use crate::federation::observed::MemberEndpoint;

use crate::federation::view::{Desired, MemberView, View};
use crate::id::{SiteName, Slot};
use crate::membership::safety;
use crate::trust;

/// The members of other sites. Unknown values keep the previous ones.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RemoteMembers {
    /// The addresses that the sites publish for their own members.
    pub endpoints: Vec<MemberEndpoint>,
    /// All slots of the federation that have a member or should have one.
    pub slots: Option<Vec<Slot>>,
    /// The slots of the remote members that applications here may use ([`trust::fallbacks`]).
    pub fallbacks: Option<Vec<Slot>>,
    /// The local slots that clients must leave: those of a tiebreaker, and those whose members are slow or about to be
    /// removed while others serve.
    pub leaves: Vec<Slot>,
    /// The sites that serve no application, including the local one (rule I23).
    pub tiebreakers: Vec<SiteName>,
}

impl RemoteMembers {
    /// Whether applications may be led to the member of a slot.
    pub fn serves(&self, slot: &Slot) -> bool {
        !self.tiebreakers.contains(&slot.site)
    }
}

impl Controller {
    /// The members of other sites.
    pub fn other_members(&self) -> RemoteMembers {
        if self.at_rest() {
            return RemoteMembers { slots: Some(Vec::new()), ..RemoteMembers::default() };
        }
        let led = self.last.view.as_ref().filter(|view| view.leader.is_some());
        let fallbacks = led.map(|view| trust::fallbacks(view, &self.names.site));
        let mut leaves =
            led.zip(self.desired()).map_or_default(|(view, desired)| self.about_to_leave(view, &desired));
        leaves.extend(led.into_iter().flat_map(|view| self.passed_by(view, &leaves)).collect::<Vec<_>>());
        let tiebreakers = self.tiebreakers();
        if tiebreakers.contains(&self.names.site) {
            leaves = self.local_slots();
        }
        RemoteMembers {
            endpoints: self.remote_endpoints(),
            slots: self.all_slots(),
            fallbacks,
            leaves,
            tiebreakers,
        }
    }

    /// The tiebreakers of the spec that the members follow, or of the local one before there is any.
    fn tiebreakers(&self) -> Vec<SiteName> {
        let own = || self.local_spec.as_ref().map(|own| own.spec.tiebreakers());
        self.record.agreed().map(|spec| spec.tiebreakers()).or_else(own).unwrap_or_default()
    }

    /// Whether the local members have to refuse all applications; none while no spec is known.
    pub fn refuses_applications(&self) -> Option<bool> {
        (self.record.agreed().is_some() || self.local_spec.is_some())
            .then(|| self.tiebreakers().contains(&self.names.site))
    }

    /// The local slots whose members are to be removed, once another voter serves and stays.
    fn about_to_leave(&self, view: &View, desired: &Desired) -> Vec<Slot> {
        let leaves =
            |member: &MemberView| safety::leaving(view, desired).any(|leaving| leaving.id == member.id);
        if !view.voters().any(|member| member.liveness.alive() && !member.tiebreaker && !leaves(member)) {
            return Vec::new();
        }
        let slots = safety::leaving(view, desired).filter_map(|member| member.slot.clone());
        slots.filter(|slot| slot.site == self.names.site).collect()
    }

    /// The local slots whose members are slow, while applications here can reach a voter that is not.
    fn passed_by(&self, view: &View, leaving: &[Slot]) -> Vec<Slot> {
        let serves = |slot: &Slot| {
            let is_open = |endpoint: &MemberEndpoint| endpoint.slot == *slot && !endpoint.clients.is_empty();
            slot.site == self.names.site && !leaving.contains(slot)
                || self.remote_endpoints().iter().any(is_open)
        };
        let slots = |slow: bool| {
            let voters = view
                .voters()
                .filter(move |m| m.liveness.alive() && !m.tiebreaker && view.slow.contains(&m.id) == slow);
            voters.filter_map(|m| m.slot.as_ref())
        };
        slots(true).filter(|slot| slot.site == self.names.site && slots(false).any(serves)).cloned().collect()
    }

    /// The sites whose applications use this etcd: those of its specs, until it is deleted at every site or leaves this one.
    pub fn sharing(&self) -> Vec<SiteName> {
        let known = self.local_spec.is_some() || self.record.effective.is_some();
        if known && !self.at_rest() { self.sites() } else { Vec::new() }
    }

    /// The addresses that other sites publish for their members. A site may publish only those of its own.
    fn remote_endpoints(&self) -> Vec<MemberEndpoint> {
        let reported =
            |site: &SiteName| self.tracker.observation(site).map_or_default(|o| o.endpoints.clone());
        let others = self.others().into_iter();
        others
            .flat_map(|site| reported(&site).into_iter().filter(move |endpoint| endpoint.slot.site == site))
            .collect()
    }

    /// The slots of all sites that have a member or should have one; none without the list of a leader.
    fn all_slots(&self) -> Option<Vec<Slot>> {
        let view = self.last.view.as_ref().filter(|view| view.leader.is_some() && view.open.is_none())?;
        let members = view.members.iter().filter_map(|member| member.slot.clone());
        let own = self.local_spec.as_ref().map(|own| self.seated(&own.layout.slots));
        let wanted = self.layout().map(|layout| layout.slots.clone());
        let mut all: Vec<Slot> = members.chain(own.into_iter().flatten()).chain(wanted?).collect();
        all.sort();
        all.dedup();
        Some(all)
    }
}
