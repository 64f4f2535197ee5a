//! Data for a seed that may not exist: those of another etcd, an earlier state, or encrypted ones. Each site builds and
//! verifies them before anything is stopped or voted on, so a wrong time or key changes nothing.

use std::sync::Arc;

use super::{Copies, StagedData};
use crate::ballot::{REACHABLE_MS, Situation};
use crate::federation::spec::{RestoreMode, Spec};
use crate::id::{Digest, Epoch, Revision, Slot};
use crate::reason::{Code, Reason};

/// The file with these data, in the folder of the local backups.
pub const FILE: &str = "staged/seed.qseg";

/// What a site has to prepare. A change begins the work again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stage {
    /// The spec that names the data.
    pub spec: Arc<Spec>,
    /// Its digest.
    pub digest: Digest,
    /// For a restore of the newest backup: how far the local files reach.
    pub newest: Option<(Epoch, Revision)>,
}

/// Whether the seed of a spec starts with staged data.
pub fn needed(spec: &Spec) -> bool {
    match &spec.restore {
        Some(restore) => {
            restore.mode == RestoreMode::Snapshot
                && (restore.revision.is_some() || spec.encryption().is_some())
        }
        None => spec.bootstrap_source().is_some(),
    }
}

impl Stage {
    /// The work for a spec, at a site with these copies.
    pub(crate) fn of(spec: &Arc<Spec>, digest: Digest, own: &Copies) -> Option<Self> {
        let newest =
            spec.restore.as_ref().filter(|restore| restore.revision.is_none()).map(|_| (own.epoch, own.last));
        needed(spec).then(|| Self { spec: Arc::clone(spec), digest, newest })
    }
}

/// What a site has prepared for a spec.
pub(crate) fn result(copies: Option<&Copies>, digest: Digest) -> Result<&StagedData, Reason> {
    match copies.and_then(|copies| copies.staged.as_ref()).filter(|staged| staged.spec == digest) {
        Some(staged) => {
            staged.result.as_ref().map_err(|why| Reason::new(Code::SourceUnusable).detail(why.clone()))
        }
        None => Err(underway()),
    }
}

fn underway() -> Reason {
    Reason::new(Code::BackupAuditing).detail("it prepares the data for the first member")
}

/// The slot with the most recent data that reach at least so far, once every voting site has tried.
pub(crate) fn best(s: Situation<'_>, least: (Epoch, Revision)) -> Result<(&Slot, &StagedData), Reason> {
    let (sites, mut best, mut failure) = (s.voting_sites(), None::<(_, &StagedData)>, None);
    for slot in
        std::iter::once(&s.layout.seed).chain(&s.layout.slots).filter(|slot| sites.contains(&slot.site))
    {
        let report = s
            .observations
            .iter()
            .find(|(site, received)| *site == slot.site && received.age_ms < REACHABLE_MS);
        match result(report.and_then(|(_, received)| received.observation.backup.as_ref()), s.digest) {
            Ok(data) if data.reach >= least && best.is_none_or(|(_, best)| data.reach > best.reach) => {
                best = Some((slot, data));
            }
            Err(reason) if reason.code != Code::SourceUnusable => return Err(reason.site(&slot.site)),
            // Each site shows its own cause: the others may only lack the file or the key.
            Err(reason) if failure.is_none() || slot.site == *s.me => failure = Some(reason.site(&slot.site)),
            Ok(_) | Err(_) => {}
        }
    }
    best.ok_or_else(|| failure.unwrap_or_else(|| underway().site(s.me)))
}

/// The same for `spec.bootstrap.from`; none if the etcd does not start with that.
pub(crate) fn initial(s: Situation<'_>) -> Result<Option<(&Slot, &StagedData)>, Reason> {
    (s.spec.restore.is_none() && needed(s.spec)).then(|| best(s, Default::default())).transpose()
}
