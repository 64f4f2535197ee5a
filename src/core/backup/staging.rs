//! Data for a seed that may not exist: those of another etcd, an earlier state, or encrypted ones. Each site builds and
//! verifies them before anything is stopped or voted on, so a wrong time or key changes nothing.

use std::sync::Arc;

use smol_str::SmolStr;

use super::{Copies, Earlier, Staged, StagedData};
use crate::ballot::{Ballot, REACHABLE_MS, Situation, Source};
use crate::federation::copies::Full;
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
    /// If the newest state is meant: how far the backups of this name are known to reach.
    pub newest: Option<(Epoch, Revision)>,
    /// If the data get the present users and roles: the newest full snapshot, which has them.
    pub users: Option<Full>,
    /// The quota of the seed.
    pub quota: u64,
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

/// The full snapshot with the users for a rollback, which takes back keys and not revocations.
pub(crate) fn users(spec: &Spec, own: &Copies) -> Option<Full> {
    spec.restore
        .as_ref()
        .filter(|restore| restore.revision.is_some() && restore.earlier_users != Some(true))?;
    Some((own.epoch, own.full, own.full_at_s, own.chain.clone()?))
}

impl Stage {
    /// The work for a spec, at a site with these copies.
    pub(crate) fn of(spec: &Arc<Spec>, digest: Digest, own: &Copies, quota: u64) -> Option<Self> {
        let found = own.survey.iter().flat_map(|survey| &survey.found);
        let newest = match (&spec.restore, spec.bootstrap_source()) {
            (Some(restore), _) if restore.takes_newest() => Some((own.epoch, own.last)),
            (None, Some(from)) if from.at.is_none() && from.revision.is_none() => {
                found.max_by_key(|found| found.saved_at).map(Earlier::reach)
            }
            _ => None,
        };
        needed(spec).then(|| Self { spec: Arc::clone(spec), digest, newest, users: users(spec, own), quota })
    }

    /// The report of this work.
    pub fn answered(&self, result: Result<StagedData, SmolStr>) -> Staged {
        let result = result.map(|data| StagedData { users: self.users.clone(), ..data });
        Staged { spec: self.digest, result, unfit: None }
    }
}

/// What a site has prepared for a spec.
pub(crate) fn result(copies: Option<&Copies>, digest: Digest) -> Result<&StagedData, Reason> {
    match copies.and_then(|copies| copies.staged.as_deref()).filter(|staged| staged.spec == digest) {
        Some(Staged { unfit: Some(reason), .. }) => Err(reason.clone()),
        Some(staged) => {
            staged.result.as_ref().map_err(|why| Reason::new(Code::SourceUnusable).detail(why.clone()))
        }
        None => Err(underway()),
    }
}

fn reported<'a>(s: Situation<'a>, slot: &Slot) -> Result<&'a StagedData, Reason> {
    let report =
        s.observations.iter().find(|(site, received)| *site == slot.site && received.age_ms < REACHABLE_MS);
    result(report.and_then(|(_, received)| received.observation.backup.as_ref()), s.digest)
}

/// Whether the site of the seed has lost the data since the vote, with its agent's volume, and another site has them.
pub(crate) fn needs_another_seed(s: Situation<'_>, ballot: &Ballot) -> bool {
    let older = |data: &StagedData| matches!(ballot.restore, Some(Source::Snapshot { revision, .. }) if data.reach.1 < revision);
    reported(s, &ballot.seed).map_or_else(|reason| reason.code != Code::BackupAuditing, older)
        && best(s, Default::default()).is_ok_and(|(_, data)| !older(data))
}

fn underway() -> Reason {
    Reason::new(Code::BackupAuditing).detail("it prepares the data for the first member")
}

/// The slot with the most recent data that reach at least so far, once every voting site has tried.
pub(crate) fn best(s: Situation<'_>, least: (Epoch, Revision)) -> Result<(&Slot, &StagedData), Reason> {
    let order = |data: &StagedData| (data.reach, data.users.clone());
    let (sites, mut best, mut failure) = (s.voting_sites(), None::<(_, &StagedData)>, None);
    for slot in
        std::iter::once(&s.layout.seed).chain(&s.layout.slots).filter(|slot| sites.contains(&slot.site))
    {
        match reported(s, slot) {
            Ok(data) if data.reach >= least && best.is_none_or(|(_, best)| order(data) > order(best)) => {
                best = Some((slot, data));
            }
            Err(reason) if reason.code == Code::BackupAuditing => return Err(reason.site(&slot.site)),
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
