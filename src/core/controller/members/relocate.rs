//! Changes the peer URL of a local voter (rule I16, docs/internals/rules.md): the new one is served beside the listed one,
//! every other voter's agent reaches it, the executor sends the update, and the old one is removed. The decisions are
//! made in [`crate::membership::address`] and by the runtime; planned restarts change the listeners.

use super::local::OnSuccess;
use crate::controller::{Action, Controller};
use crate::federation::member::IncarnationState;
use crate::id::{PeerUrl, Slot};

impl Controller {
    /// Serves local voters at the configured URL, and no longer at the old one.
    pub(crate) fn change_peer_urls(&mut self) {
        let mut strays = self.facts.addresses.iter().filter(|address| address.strays);
        let due =
            strays.find_map(|address| Some((address.slot.clone(), self.listed_url(&address.slot)?.clone())));
        if let Some((slot, listed)) = due.filter(|_| self.local.free(self.now)) {
            self.act(OnSuccess::Followed(slot.clone(), listed.clone()), Action::Follow(slot, listed));
        }
    }

    pub(super) fn followed(&mut self, slot: &Slot, listed: &PeerUrl) {
        let Some(serving) = self.facts.serving(slot) else { return };
        let text = match &serving.moves_to {
            Some(url) => format!("{slot}: {url} is to replace {listed}"),
            None => format!("{slot}: {listed} is the only one now"),
        };
        self.event("PeerUrlChanges", text);
    }

    /// The URL with which the voter of a local slot is listed.
    pub(crate) fn listed_url(&self, slot: &Slot) -> Option<&PeerUrl> {
        let view = self.view().filter(|view| view.leader.is_some())?;
        let mut own = self.record.incarnations.iter();
        let voter = own.find(|i| i.slot == *slot && i.state == IncarnationState::Voter)?;
        view.member(voter.member?).filter(|m| !m.learner).map(|m| &m.peer_url)
    }
}
