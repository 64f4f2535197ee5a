//! What a site publishes about a restore: its request, its stopped members, and the result of its preflight.

use smol_str::SmolStr;

use crate::backup::{Copies, Staged, staging};
use crate::controller::Controller;
use crate::federation::member::{EtcdOptions, Process};
use crate::federation::observed::{Requested, SiteObservation};
use crate::id::MemberId;
use crate::recovery::preflight::Offer;
use crate::{node, recovery, served};

impl Controller {
    /// The options with which a local seed would start, and those of the local spec.
    pub(crate) fn seed_options(&self) -> Option<(EtcdOptions, EtcdOptions)> {
        let wanted = node::options(&self.local_spec.as_ref()?.spec, None);
        Some((served::for_lone_member(self.record.served.as_deref(), &wanted), wanted))
    }

    /// The version whose program has to run before a member is stopped. A pod that runs proves its image,
    /// and so does one whose member has just been stopped.
    pub(crate) fn version_to_prove(&self) -> Option<SmolStr> {
        let spec = &self.local_spec.as_ref()?.spec;
        recovery::wanted(&self.record, spec).filter(|_| staging::needed(spec) && self.view().is_some())?;
        let version = self.seed_options()?.0.version;
        let mut running = self.facts.reports.iter().filter(|report| report.process == Process::Running);
        let runs = running.any(|report| report.options.as_ref().is_some_and(|own| own.version == version));
        let has_run = runs || recovery::fenced(&self.record) || !self.fenced_members().is_empty();
        (!(self.facts.images && has_run)).then_some(version)
    }

    /// The local backups for the observation `own`. Staged data count once they have passed the preflight.
    pub(crate) fn published_backups(&self, own: &SiteObservation) -> Option<Copies> {
        // Without a quorum old files are better than none.
        let is_needed =
            |copies: &Copies| copies.chain.is_some() && self.view().is_some_and(|view| !view.has_quorum());
        let mut copies =
            self.facts.backups.clone().filter(|copies| !self.backups_are_off() || is_needed(copies))?;
        let Some((Ok(data), spec)) = copies.staged.as_ref().map(|staged| (&staged.result, staged.spec))
        else {
            return Some(copies);
        };
        let Some(((starts, wanted), local)) = self.seed_options().zip(self.local_spec.as_ref()) else {
            return Some(copies);
        };
        let (unproven, is_open) =
            (self.version_to_prove(), recovery::wanted(&self.record, &local.spec).is_some());
        let mut offer = Offer::new(&starts, &wanted, own);
        offer.program.take_if(|_| unproven.is_none());
        // After the vote the seed takes that room itself.
        offer.free.take_if(|_| !is_open && self.record.vote.is_some());
        let is_tried = |version| own.installed.as_ref().is_some_and(|installed| installed.version == version);
        let awaits = !recovery::fenced(&self.record) && !unproven.is_none_or(is_tried);
        if data.users != staging::users(&local.spec, &copies) || awaits {
            copies.staged = None;
        } else if let Some(reason) = offer.refusal(data.needs.unwrap_or_default()) {
            let reason = reason.site(&self.names.site);
            copies.staged =
                Some(Box::new(Staged { spec, result: Err(reason.to_string().into()), unfit: Some(reason) }));
        }
        Some(copies)
    }

    pub(crate) fn requested(&self) -> Option<Box<Requested>> {
        let spec = &self.local_spec.as_ref()?.spec;
        let (restore, lost) = (recovery::wanted(&self.record, spec)?, spec.skipped());
        let sites = spec.sites().filter(|site| !lost.contains(site)).cloned().collect();
        Some(Box::new(Requested { epoch: restore.confirm.epoch, revision: restore.revision, sites }))
    }

    pub(crate) fn fenced_members(&self) -> Vec<MemberId> {
        let left = self.record.incarnations.iter().filter(|i| recovery::may_have_left_data(&self.record, i));
        left.filter_map(|i| i.member).filter(|_| !self.at_rest()).collect()
    }
}
