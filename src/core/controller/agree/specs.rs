//! Specs that other sites hold and this one does not. They are requested by digest, which also verifies them. An
//! executor needs them to activate what a quorum's CRs contain although its own differs, and a site that missed an
//! activation needs them to catch up, whatever its own CR contains.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::rounds::{Purpose, Replies};
use crate::controller::{Controller, Question, Reply};
use crate::federation::spec::Spec;
use crate::federation::view::{Pending, REACHABLE_MS};
use crate::id::{Digest, MemberId, SiteName};
use crate::membership::agreement;
use crate::{recovery, timing};

/// Delay after a site did not have the requested spec.
const FETCH_RETRY_MS: u64 = 2_000;
const REPLY_TIMEOUT_MS: u64 = 3_000;

/// The requested specs.
#[derive(Debug, Default)]
pub(crate) struct Specs {
    known: BTreeMap<[u8; 32], Arc<Spec>>,
    asking: bool,
    again_at: u64,
    /// Whether one is needed that is not here.
    wanting: bool,
}

impl Specs {
    /// Whether other sites have to be asked, now or again.
    pub(crate) const fn wanting(&self) -> bool {
        self.wanting
    }
}

impl Controller {
    /// The spec with this digest, if it is here: in the local CR, as the effective one, or requested.
    pub(super) fn spec_of(&self, digest: Digest) -> Option<Arc<Spec>> {
        let own = self.local_spec.as_ref().filter(|own| own.digest == digest).map(|own| &own.spec);
        let effective = self.record.effective.as_ref().filter(|e| e.digest == digest).map(|e| &e.spec);
        own.or(effective).or_else(|| self.specs.known.get(&digest.0)).cloned()
    }

    /// The newest effective digest in this record and those of the other sites.
    fn newest_digest(&self) -> Option<Digest> {
        let observations = self.tracker.observations(self.now);
        let reported = observations.iter().map(|(_, h)| h.observation.record.as_ref());
        self.record.newest_effective(reported).map(|(_, digest)| digest)
    }

    /// The spec that waits for its activation: the one in a quorum's CRs or, while there is none, that of the local CR.
    pub(super) fn pending(&self, lost_members: &[MemberId]) -> Option<Pending> {
        let newest = self.newest_digest()?;
        let view = self.view();
        let digest = match view.and_then(agreement::held_by_quorum) {
            Some(digest) => digest,
            None => self.local_spec.as_ref()?.digest,
        };
        let spec = self.spec_of(digest).filter(|_| digest != newest)?;
        // The spec of a rollback becomes effective with its ballot.
        if recovery::wanted(&self.record, &spec).is_some_and(|restore| restore.revision.is_some()) {
            return None;
        }
        let effective = self.record.effective.as_ref()?;
        let timing = timing::at_activation(effective.timing, self.measured(&spec.timed_sites()));
        let etcd =
            (self.record.seeded.map(|seeded| seeded.cluster), view.map_or(&[][..], |view| &view.members));
        let pending = Pending::new((digest, &spec, spec.layout().ok()?), etcd, lost_members);
        Some(Pending { slots: self.seated(&pending.slots), timing, ..pending })
    }

    /// Requests a spec that is needed and not here.
    pub(crate) fn fetch_specs(&mut self) {
        let now = self.now;
        if self.record.effective.is_none() || self.specs.asking || now < self.specs.again_at {
            return;
        }
        let newest = self.newest_digest();
        let held = self.view().and_then(agreement::held_by_quorum);
        let needed: Vec<Digest> = [newest, held].into_iter().flatten().collect();
        self.specs.known.retain(|digest, _| needed.iter().any(|needed| needed.0 == *digest));
        let missing = needed.into_iter().find(|digest| self.spec_of(*digest).is_none());
        self.specs.wanting = missing.is_some();
        let Some(digest) = missing else { return };
        let observations = self.tracker.observations(now);
        let has = |(site, h): &&(SiteName, crate::federation::observed::AgedObservation)| {
            let o = &h.observation;
            let holds = o.spec == Some(digest) || o.record.effective == Some(digest);
            *site != self.names.site && h.age_ms < REACHABLE_MS && holds
        };
        let Some((site, _)) = observations.iter().find(has) else { return };
        self.specs.asking = true;
        self.specs.again_at = now + FETCH_RETRY_MS;
        self.ask(Purpose::Spec(digest), vec![site.clone()], &Question::Spec(digest), REPLY_TIMEOUT_MS);
    }

    /// Handles the answer to a request for a spec.
    pub(super) fn fetched(&mut self, digest: Digest, mut replies: Replies) {
        self.specs.asking = false;
        let Some((_, Ok(Reply::Spec(spec)))) = replies.pop() else { return };
        let fits = |spec: &Arc<Spec>| spec.digest(&self.names.federation) == digest && spec.layout().is_ok();
        if let Some(spec) = spec.filter(fits) {
            self.specs.again_at = 0;
            self.specs.known.insert(digest.0, spec);
        }
    }
}
