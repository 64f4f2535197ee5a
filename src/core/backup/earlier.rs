//! Rule I20: absence proves nothing. A disk that is not mounted looks like a new machine, so the backups of a name are
//! evidence of an earlier etcd. Also decides how long the backups of deleted federations stay.

use serde::{Deserialize, Serialize};

use super::{Earlier, Survey, staging};
use crate::ballot::Situation;
use crate::federation::spec::RestoreSpec;
use crate::id::{FederationKey, SiteName, Uid};
use crate::reason::{Code, Reason};

/// How long a store that cannot be read delays a bootstrap, ms. With the ballot that stays below a minute.
pub const STORE_TIMEOUT_MS: u64 = 45_000;

/// What each site has found for the local spec.
fn surveys(s: Situation<'_>) -> impl Iterator<Item = (&SiteName, &Survey)> {
    let all = s.observations.iter().filter_map(|(site, received)| {
        Some((site, received.observation.backup.as_ref()?.survey.as_deref()?))
    });
    all.filter(move |(_, survey)| survey.spec == s.digest)
}

fn found(s: Situation<'_>) -> impl Iterator<Item = (&SiteName, &Earlier)> {
    surveys(s).flat_map(|(site, survey)| survey.found.iter().map(move |earlier| (site, earlier)))
}

/// Waits until these sites have searched for backups. One that keeps none, or has an older agent, does not search.
pub(crate) fn surveyed(s: Situation<'_>, sites: &[SiteName]) -> Result<(), Reason> {
    let surveying = |site: &&SiteName| {
        s.observation(site).and_then(|o| o.backup.as_ref()).is_some_and(|c| c.audited.is_some())
    };
    for site in sites.iter().filter(surveying) {
        let reason = match surveys(s).find(|(name, _)| *name == site).map(|(_, survey)| survey) {
            Some(Survey { complete: true, .. }) => continue,
            Some(Survey { unreadable: Some(why), .. }) => {
                Reason::new(Code::StoreUnreadable).detail(why.clone())
            }
            Some(_) | None => Reason::new(Code::BackupAuditing).detail("it looks for backups of this name"),
        };
        return Err(reason.site(site));
    }
    Ok(())
}

/// Whether what these sites have found permits a new etcd, an empty one or that of `spec.bootstrap.from`.
pub(crate) fn permits_empty(s: Situation<'_>, sites: &[SiteName]) -> Result<(), Reason> {
    if s.spec.adopt.is_some() || s.spec.restore.is_some() {
        return Ok(());
    }
    // A place that was away when the etcd was deleted has no label, and no later data either.
    let deleted = |earlier: &Earlier| {
        found(s).any(|(_, other)| {
            other.uid == earlier.uid && other.deleted_at.is_some() && other.reach() >= earlier.reach()
        })
    };
    let source = staging::initial(s)?.map(|(_, data)| data);
    let chosen = s.spec.bootstrap_source().is_some_and(|from| from.at.is_some() || from.revision.is_some());
    let is_source = |earlier: &Earlier| source.is_some_and(|data| data.uid == Some(earlier.uid));
    // Those lines may have been in the file for years: they excuse the source and its predecessors, and nothing later.
    let continued = |earlier: &Earlier| {
        if is_source(earlier) {
            chosen || source.is_some_and(|data| data.reach >= earlier.reach())
        } else {
            found(s).any(|(_, other)| is_source(other) && other.saved_at > earlier.saved_at)
        }
    };
    let blocks = |(site, earlier): &(&SiteName, &Earlier)| {
        sites.contains(site)
            && !deleted(earlier)
            && !continued(earlier)
            && !s.spec.abandoned().contains(&earlier.uid)
    };
    let Some((site, earlier)) = found(s)
        .filter(blocks)
        .max_by_key(|(_, earlier)| (!earlier.unnamed, earlier.saved_at, earlier.reach()))
    else {
        return surveyed(s, sites);
    };
    let Earlier { uid, revision, place, .. } = earlier;
    let how = if earlier.unnamed {
        format!(
            "Their name is not stored, so they may belong to another federation. If they are this one's, run `quorate recover --uid {uid}`"
        )
    } else {
        "They have this name. To continue that etcd, mount its disks, run `quorate recover`, or name these backups in spec.bootstrap.from".to_owned()
    };
    let text = format!(
        "uid {uid}, up to revision {revision}, in {place}. {how}; to start empty, add {uid} to spec.bootstrap.abandon"
    );
    Err(Reason::new(Code::BackupsExist).site(site).detail(text))
}

/// Whether the epoch of a restore is a new one. The lines of an earlier restore may still be in the file.
pub(crate) fn epoch_is_new(s: Situation<'_>, restore: &RestoreSpec) -> Result<(), Reason> {
    let used = found(s)
        .find(|(_, earlier)| earlier.uid == restore.confirm.uid && earlier.epoch >= restore.confirm.epoch);
    used.map_or(Ok(()), |(site, earlier)| {
        Err(Reason::new(Code::RestoreUsed)
            .site(site)
            .numbers(earlier.epoch.0, restore.confirm.epoch.0)
            .detail(earlier.place.clone()))
    })
}

/// The backups at a site of a federation that does not run there.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leftover {
    /// Its name.
    pub federation: FederationKey,
    /// Its backups.
    #[serde(flatten)]
    pub backups: Earlier,
}

/// Those of federations that were deleted at least so long ago.
pub fn expired(all: &[Leftover], keep_s: u64, now_s: u64) -> impl Iterator<Item = &Leftover> {
    all.iter().filter(move |old| old.backups.deleted_at.is_some_and(|at| now_s.saturating_sub(at) >= keep_s))
}

/// The oldest ones of deleted federations that together free so many bytes for a living one; none if all are too few.
pub fn evicted(all: &[Leftover], bytes: u64, live: Option<Uid>) -> Vec<&Leftover> {
    let deleted = |old: &&Leftover| old.backups.deleted_at.is_some() && Some(old.backups.uid) != live;
    let mut oldest: Vec<&Leftover> = all.iter().filter(deleted).collect();
    oldest.sort_by_key(|old| old.backups.deleted_at);
    let mut freed = 0;
    oldest.retain(|old| {
        let needed = freed < bytes;
        freed += old.backups.size;
        needed
    });
    if freed >= bytes { oldest } else { Vec::new() }
}
