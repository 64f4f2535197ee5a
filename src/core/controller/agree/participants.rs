//! The participants of this federation, and the removal of a site (docs/internals/agreement.md).

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::controller::durable::Change;
use crate::controller::{Controller, Note, RemovalNotice};
use crate::federation::observed::SiteObservation;
use crate::federation::view::View;
use crate::id::SiteName;
use crate::intent::record::vouched;
use crate::intent::retirement::{Participants, Retired};

/// The observations that have arrived.
#[derive(Debug, Default)]
pub(crate) struct Arrivals {
    /// The number of the newest observation of each participant.
    newest: BTreeMap<SiteName, u64>,
    /// Observations of sites that do not participate here yet. At most one per trusted site.
    non_participants: BTreeMap<SiteName, NonParticipant>,
}

#[derive(Debug)]
struct NonParticipant {
    observation: Arc<SiteObservation>,
    true_at: u64,
    arrival: u64,
}

impl Arrivals {
    /// Whether a site that does not participate here has published a federation of this name.
    pub(super) fn bound(&self, site: &SiteName) -> bool {
        self.non_participants
            .get(site)
            .is_some_and(|non_participant| non_participant.observation.record.uid.is_some())
    }
}

impl Controller {
    pub(super) fn participants(&self) -> Participants<'_> {
        let list = self.view().filter(|view| view.list.is_some());
        let site_of = |view: &View| view.members.iter().filter_map(|m| m.site().cloned()).collect();
        Participants {
            me: &self.names.site,
            record: &self.record,
            own: self.local_spec.as_ref().map(|own| own.spec.as_ref()),
            hosts: list.map(site_of),
            led: list.is_some_and(|view| view.leader.is_some()),
        }
    }

    /// All participants, as far as this site knows.
    pub(crate) fn sites(&self) -> Vec<SiteName> {
        self.with_their_peers(self.derived().sites.clone())
    }

    /// Without a record only the local CR names sites, and it may omit some that still have a voter, even the leader.
    /// Those are needed to join, or to rebuild the record; the participants of the running etcd publish who they are.
    fn with_their_peers(&self, mut sites: Vec<SiteName>) -> Vec<SiteName> {
        if self.missing.is_some() || self.record.uid.is_none() {
            // A federation may move here from sites that the CR does not name at all. They could bind this site with the
            // activation of that CR; if that has not arrived, their word that it is effective does the same.
            if let Some(own) = self.local_spec.as_ref().filter(|_| self.missing.is_none()) {
                let reachable = self.tracker.known().filter_map(|site| self.tracker.observation(site));
                let all = reachable.chain(
                    self.arrivals
                        .non_participants
                        .values()
                        .map(|non_participant| &non_participant.observation),
                );
                sites.extend(
                    all.filter(|observation| observation.record.effective == Some(own.digest))
                        .map(|observation| observation.site.clone()),
                );
            }
            let others = sites.iter().filter(|site| **site != self.names.site);
            let reported = others.filter_map(|site| self.tracker.observation(site));
            let peers = reported
                .filter(|observation| observation.record.seeded.is_some())
                .flat_map(|observation| &observation.peers);
            sites.extend(peers.map(|peer| peer.site.clone()).collect::<Vec<_>>());
            sites.sort();
            sites.dedup();
        }
        sites
    }

    pub(crate) fn others(&self) -> Vec<SiteName> {
        self.sites().into_iter().filter(|site| *site != self.names.site).collect()
    }

    /// The sites that receive the local observation: all participants. A site that has not joined yet also sends
    /// to non-participants that contact it: a federation may move here from sites that the local spec does not name.
    pub(crate) fn audience(&self) -> Vec<SiteName> {
        let mut sites = self.others();
        // An activation that was given up has bound the site, but has not let it join.
        let outside =
            self.record.uid.is_none() || (self.record.effective.is_none() && self.record.vote.is_none());
        if outside && self.local_spec.is_some() {
            sites.extend(self.arrivals.non_participants.keys().cloned());
            sites.sort();
            sites.dedup();
        }
        sites
    }

    /// Accepts only sites of the effective, the pending or the local spec, and hosts of a listed member or of a pending
    /// intent; without a leader also former participants; without a record also those of [`Self::with_their_peers`].
    fn senders(&self) -> Vec<SiteName> {
        if self.record.former.is_empty() {
            self.sites()
        } else {
            self.with_their_peers(self.participants().senders())
        }
    }

    pub(super) fn accepts_messages_of(&self, site: &SiteName) -> bool {
        self.senders().contains(site)
    }

    /// Takes the observation of a peer.
    pub(crate) fn receive_observation(
        &mut self,
        site: &SiteName,
        observation: Arc<SiteObservation>,
        age_ms: u64,
        arrival: u64,
    ) {
        if !self.accepts_messages_of(site) {
            self.note(Note::Refusal("NotAMember"));
            let non_participant =
                NonParticipant { observation, true_at: self.now.saturating_sub(age_ms), arrival };
            self.arrivals.non_participants.insert(site.clone(), non_participant);
            return;
        }
        self.accept(site, observation, age_ms, arrival);
    }

    fn accept(&mut self, site: &SiteName, observation: Arc<SiteObservation>, age_ms: u64, arrival: u64) {
        // Stored observations and direct ones can overtake each other.
        if self.arrivals.newest.get(site).is_some_and(|known| *known >= arrival) {
            return;
        }
        self.arrivals.newest.insert(site.clone(), arrival);
        self.tracker.receive(observation, age_ms, self.now);
    }

    /// The last observation of a peer is still valid.
    pub(crate) fn fresh_view(&mut self, site: &SiteName, arrival: u64, age_ms: u64) {
        if self.arrivals.newest.get(site) == Some(&arrival) {
            self.tracker.renew(site, age_ms, self.now);
        }
        if let Some(non_participant) =
            self.arrivals.non_participants.get_mut(site).filter(|known| known.arrival == arrival)
        {
            non_participant.true_at = self.now.saturating_sub(age_ms);
        }
    }

    /// Uses the stored observations of sites that participate now, and stores those of sites that no longer do: an
    /// observation is sent only once.
    pub(crate) fn update_participants(&mut self) {
        let (now, sites) = (self.now, self.senders());
        let me = &self.names.site;
        let gone: Vec<SiteName> =
            self.tracker.known().filter(|site| *site != me && !sites.contains(site)).cloned().collect();
        for site in gone {
            let Some((observation, true_at)) = self.tracker.forget(&site) else { continue };
            let arrival = self.arrivals.newest.remove(&site).unwrap_or(0);
            self.arrivals.non_participants.insert(site, NonParticipant { observation, true_at, arrival });
        }
        if self.arrivals.non_participants.is_empty() {
            return;
        }
        let (admitted, rest): (BTreeMap<_, _>, _) = std::mem::take(&mut self.arrivals.non_participants)
            .into_iter()
            .partition(|(site, _)| sites.contains(site));
        self.arrivals.non_participants = rest;
        for (site, NonParticipant { observation, true_at, arrival }) in admitted {
            self.accept(&site, observation, now.saturating_sub(true_at), arrival);
        }
    }

    /// Adopts what other sites recorded while this one was away: removals, activations and former participants.
    pub(crate) fn catch_up_with_peers(&mut self) {
        if self.record.seeded.is_none() {
            return;
        }
        let observations = self.tracker.observations(self.now);
        let others = || {
            observations
                .iter()
                .filter(|(site, _)| *site != self.names.site)
                .map(|(_, h)| &h.observation.record)
        };
        let list = self.view().filter(|v| v.leader.is_some()).and_then(|v| v.list.as_ref());
        let removed =
            list.and_then(|list| others().find_map(|reported| self.record.catch_up_removed(reported, list)));
        let removed = removed.map(|next| self.undenied(next)).filter(|next| *next != *self.record);
        let own = self.local_spec.as_ref().map(|own| own.digest);
        // The spec may come from any source: the published digest identifies it.
        let activated = || {
            others().find_map(|reported| {
                let digest =
                    reported.effective.filter(|_| vouched(reported, own, others().map(AsRef::as_ref)))?;
                self.record.catch_up(reported, digest, &self.spec_of(digest)?)
            })
        };
        let former = || others().find_map(|reported| self.record.catch_up_former(reported));
        if let Some(next) = removed.or_else(activated).or_else(former) {
            self.write(Change::record(next));
        }
    }

    /// Records whether the effective spec contains this site.
    pub(crate) fn record_participation(&mut self) {
        let Some(next) = self.record.with_participation(&self.names.site) else { return };
        let (kind, text) = match next.retired {
            Some(generation) => (
                "Retired",
                format!(
                    "generation {generation} does not name this site; it serves until its member is removed"
                ),
            ),
            None => ("PartAgain", "the effective spec names this site again".to_owned()),
        };
        self.write(Change::record(next).event(kind, text));
    }

    /// The removal of this site is accepted only from sites that participated when this one was last up to date, or
    /// that its own CR names.
    pub(super) fn may_retire(&self, site: &SiteName) -> bool {
        let effective = self.record.effective.as_ref().is_some_and(|e| e.spec.has_site(site));
        self.missing.is_none()
            && (effective || self.record.former.contains(site) || self.accepts_messages_of(site))
    }

    /// Such a site reports that this one was removed.
    pub(super) fn retire(&mut self, site: &SiteName, notice: &Retired) {
        if !self.accepts_report(site, true, "report rejected: removal of this site") {
            return;
        }
        let Some(next) = self.record.retire(notice) else { return };
        let news = next.retired != self.record.retired;
        let text = format!("site {site} reports: generation {} does not name this one", notice.generation);
        let change = Change::record(next);
        self.write(if news { change.event("Retired", text) } else { change });
    }

    /// The notices for former participants.
    pub(crate) fn removal_notices(&self) -> Vec<RemovalNotice> {
        let reported = |site: &SiteName| {
            let retired = self.record.retirement_of(site)?;
            Some(RemovalNotice { site: site.clone(), retired })
        };
        if self.missing.is_some() {
            return Vec::new();
        }
        self.record.former.iter().filter_map(reported).collect()
    }
}
