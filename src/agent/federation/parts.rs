//! The participants of this federation, and the removal of a site (docs/design/agreement.md).

use quorate_core::federation::view::View;
use quorate_core::id::SiteName;
use quorate_core::intent::retirement::{Parts, Retired};

use super::answer::Stranger;
use super::{Answers, Federation};
use crate::ports::{Parting, World};

impl<W: World> Federation<W> {
    fn parts(&self) -> Parts<'_> {
        let list = self.last.view.as_ref().filter(|view| view.list.is_some());
        let site_of = |view: &View| view.members.iter().filter_map(|m| m.site().cloned()).collect();
        Parts {
            me: &self.names.site,
            record: &self.record,
            own: self.own.as_ref().map(|own| own.spec.as_ref()),
            hosts: list.map(site_of),
            led: list.is_some_and(|view| view.leader.is_some()),
        }
    }

    /// All participants, as far as this site knows.
    pub(super) fn sites(&self) -> Vec<SiteName> {
        self.parts().sites()
    }

    pub(super) fn others(&self) -> Vec<SiteName> {
        self.sites().into_iter().filter(|site| *site != self.names.site).collect()
    }

    /// The sites that receive the local observation: all participants. A site that has not joined yet also sends
    /// to non-participants that contact it: a federation may move here from sites that the local spec does not name.
    pub(super) fn audience(&self) -> Vec<SiteName> {
        let mut sites = self.others();
        if self.record.uid.is_none() && self.own.is_some() {
            sites.extend(self.strangers.keys().cloned());
            sites.sort();
            sites.dedup();
        }
        sites
    }

    /// Accepts only sites of the effective, the pending or the local spec, and hosts of a listed member or of a pending
    /// intent; without a leader also former participants.
    pub(super) fn may_speak(&self, site: &SiteName) -> bool {
        self.parts().speakers().contains(site)
    }

    /// Uses the stored observations of sites that participate now, and stores those of sites that no longer do: an
    /// observation is sent only once.
    pub(super) fn sort_out_strangers(&mut self) {
        let (now, sites) = (self.now(), self.parts().speakers());
        let me = &self.names.site;
        let gone: Vec<SiteName> =
            self.tracker.known().filter(|site| *site != me && !sites.contains(site)).cloned().collect();
        for site in gone {
            let Some((observation, true_at)) = self.tracker.forget(&site) else { continue };
            let arrival = self.arrivals.remove(&site).unwrap_or(0);
            self.strangers.insert(site, Stranger { observation, true_at, arrival });
        }
        if self.strangers.is_empty() {
            return;
        }
        let (admitted, rest) =
            std::mem::take(&mut self.strangers).into_iter().partition(|(site, _)| sites.contains(site));
        self.strangers = rest;
        for (site, Stranger { observation, true_at, arrival }) in Answers::from(admitted) {
            self.hear(&site, observation, now.saturating_sub(true_at), arrival);
        }
    }

    /// Records whether the effective spec contains this site; true if the record changed.
    pub(super) async fn stand(&mut self) -> bool {
        let Some(next) = self.record.standing(&self.names.site) else { return false };
        let retired = next.retired;
        let persisted = self.persist(next).await;
        if persisted {
            match retired {
                Some(generation) => self.event(
                    "Retired",
                    format!("generation {generation} does not name this site; it serves until its member is removed"),
                ),
                None => self.event("PartAgain", "the effective spec names this site again".to_owned()),
            }
        }
        persisted
    }

    /// A participant reports that this site was removed. Accepted only from sites that participated when this one was
    /// last up to date, or that its own CR names.
    pub(super) async fn retire(&mut self, site: &SiteName, told: &Retired) {
        let effective = self.record.effective.as_ref().is_some_and(|e| e.spec.has_site(site));
        let believed = effective || self.record.former.contains(site) || self.may_speak(site);
        if !believed || self.missing.is_some() {
            self.metrics.refused("NotAMember");
            if self.repeats.is_new(format!("removal notice from {site}")) {
                tracing::warn!(
                    federation = %self.names.federation,
                    peer = %site,
                    "ignored removal notice from a site outside the federation"
                );
            }
            return;
        }
        if !self.believes(site, "removal of this site").await {
            return;
        }
        let before = self.record.retired;
        let Some(next) = self.record.retire(told) else { return };
        if self.persist(next).await && before != self.record.retired {
            let text = format!("site {site} reports: generation {} does not name this one", told.generation);
            self.event("Retired", text);
        }
    }

    /// The notices for former participants.
    pub(super) fn partings(&self) -> Vec<Parting> {
        let told = |site: &SiteName| {
            let retired = self.record.retirement_of(site)?;
            Some(Parting { site: site.clone(), retired })
        };
        if self.missing.is_some() {
            return Vec::new();
        }
        self.record.former.iter().filter_map(told).collect()
    }
}
