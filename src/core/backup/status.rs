//! What the reports of all sites prove about the backups of a federation.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::job::SITES;
use super::{Copies, MissingKey, Moving, Wanted, maker};
use crate::federation::status::{BackupStatus, UnreachableBackup};
use crate::federation::view::{SiteView, View};
use crate::id::{Revision, SiteName};
use crate::membership::hibernation;
use crate::reason::{Code, Reason};

/// Why a reachable site without a problem holds no backup yet.
pub const ON_ITS_WAY: &str = "it is on its way";

/// The last report of a site, unless it is about another federation of this name.
fn report<'a>(view: &View, site: &'a SiteView) -> Option<&'a Copies> {
    let uid = view.site(&view.me).and_then(|own| own.observation.as_ref()).and_then(|own| own.record.uid);
    let observation = site.observation.as_ref()?;
    observation
        .backup
        .as_ref()
        .filter(|copies| copies.uid.or(observation.record.uid).is_none_or(|theirs| Some(theirs) == uid))
}

/// The sites that keep backups, and what each has reported last.
pub fn reports(view: &View) -> impl Iterator<Item = (&SiteView, &Copies)> {
    view.sites.iter().filter_map(|site| Some((site, report(view, site)?)))
}

/// Those of them that are reachable. The disk of any other may be gone.
pub fn reachable(view: &View) -> impl Iterator<Item = (&SiteName, &Copies)> {
    reports(view).filter(|(site, _)| site.reachable()).map(|(site, copies)| (&site.name, copies))
}

/// Those of them that can restore the etcd of the present epoch.
fn counted(view: &View) -> impl Iterator<Item = (&SiteName, &Copies)> {
    let epoch = view.site(&view.me).and_then(|own| own.observation.as_ref()).map(|own| own.record.epoch);
    reachable(view)
        .filter(move |(_, copies)| copies.chain.is_some() && !copies.rejected && Some(copies.epoch) == epoch)
}

/// The immediate backups that all sites request, combined.
pub fn wanted(view: &View) -> Wanted {
    reports(view).fold(Wanted::default(), |all, (_, copies)| all.and(copies.wanted))
}

/// The number for a new request: higher than any that a site has requested or served.
pub fn next_request(view: &View, unix_s: u64) -> u64 {
    let known =
        reports(view).map(|(_, copies)| copies.wanted.request.max(copies.audited.unwrap_or_default()));
    // The clock keeps the numbers rising when agents restart.
    known.max().unwrap_or_default().saturating_add(1).max(unix_s)
}

/// The newest backup of all sites, as reported by the site that holds it.
pub fn newest(view: &View) -> Option<&Copies> {
    // Of two sets with the same revision, the later one has other users and roles.
    let order = |copies: &&Copies| (copies.last, copies.full, copies.covers.is_some(), copies.full_at_s);
    counted(view).map(|(_, copies)| copies).max_by_key(order)
}

/// Whether a reachable site has a whole set with everything up to a revision.
pub fn restores(view: &View, revision: Revision) -> bool {
    counted(view).any(|(site, _)| restores_at(view, site, revision))
}

/// The same for the files of one site.
pub fn restores_at(view: &View, site: &SiteName, revision: Revision) -> bool {
    let newest = newest(view).map(|copies| &copies.chain);
    let diverged = reachable(view).any(|(_, copies)| copies.diverged());
    !diverged
        && restorable(view).is_ok()
        && counted(view).any(|(at, copies)| {
            at == site && !copies.partial && Some(&copies.chain) == newest && copies.last >= revision
        })
}

/// The sites that have read their files after a request, and hold a set with everything that etcd had then. `revision`
/// is the one that the requesting site knew.
pub fn holders(view: &View, request: u64, revision: Revision) -> Vec<(&SiteName, &Copies)> {
    let whole = || counted(view).filter(|(_, copies)| !copies.partial && !copies.diverged());
    let served = whole().find_map(|(_, copies)| {
        let (served, needed) = copies.covers?;
        (served >= request).then_some((copies, needed))
    });
    // Nothing changes after a seal; an older agent serves no requests.
    let older = |site| {
        view.reachable(site)
            .and_then(|observation| observation.backup.as_ref())
            .is_some_and(|c| c.audited.is_none())
    };
    let unserved = || {
        let sealed = hibernation::stopped(view).iter().find_map(|site| site.seal).map(|seal| seal.revision);
        let maker = view.leader.and_then(|leader| view.site_of(leader)).is_some_and(older);
        Some((newest(view)?, sealed.filter(|_| view.leader.is_none()).or_else(|| maker.then_some(revision))?))
    };
    let Some((set, needed)) = served.or_else(unserved) else { return Vec::new() };
    let holds = |copies: &Copies| {
        copies.chain == set.chain
            && copies.last >= needed.max(revision)
            && copies.audited.is_none_or(|audited| audited >= request)
    };
    whole().filter(|(_, copies)| holds(copies)).collect()
}

/// The names of these sites, once they are enough.
pub fn fulfilled(view: &View, request: u64, revision: Revision) -> Option<Vec<String>> {
    let sites: BTreeSet<_> =
        holders(view, request, revision).iter().map(|(site, _)| site.to_string()).collect();
    (sites.len() >= view.sites.len().clamp(1, SITES) && restorable(view).is_ok())
        .then(|| sites.into_iter().collect())
}

impl BackupStatus {
    /// Whether enough of so many sites hold everything up to a revision.
    pub fn holds(&self, sites: usize, revision: Revision) -> bool {
        let far = self.revision.and_then(|saved| i64::try_from(saved).ok());
        far.is_some_and(|far| far >= revision.0) && self.sites.len() >= sites.min(SITES)
    }
}

/// The age of a site's last report in seconds, in whole minutes: the status is written whenever it changes.
fn minutes(site: &SiteView) -> u64 {
    site.age_ms.unwrap_or_default() / 60_000 * 60
}

/// The backup status for users: the revision up to which enough sites hold everything, and those sites. With too few
/// sites, what they have in common.
pub fn status(view: &View) -> BackupStatus {
    let unreachable = reports(view).filter(|(site, copies)| !site.reachable() && copies.chain.is_some());
    let unreachable = unreachable.map(|(site, copies)| UnreachableBackup {
        site: site.name.to_string(),
        revision: copies.last.0.try_into().unwrap_or_default(),
        report_age_seconds: minutes(site),
    });
    let mut status = BackupStatus {
        enabled: reports(view).next().is_some(),
        moving: moving(view).cloned().map(Box::new),
        unreachable: unreachable.collect(),
        store_revision: reachable(view).filter_map(|(_, copies)| copies.stored?.0.try_into().ok()).max(),
        ..BackupStatus::default()
    };
    let Some(newest) = newest(view) else { return status };
    let holds = |copies: &Copies| {
        copies.chain == newest.chain && (copies.last > copies.full || newest.last == newest.full)
    };
    // A site that cannot store anything would hide every later backup.
    let is_stuck =
        |site, copies: &Copies| copies.last < newest.last && view.reachable(site).is_some_and(maker::fails);
    let mut held: Vec<_> =
        counted(view).filter(|(site, copies)| holds(copies) && !is_stuck(*site, copies)).collect();
    held.sort_by_key(|(_, copies)| Reverse(copies.last));
    if let Some((_, common)) = held.get(view.sites.len().clamp(1, SITES) - 1).or_else(|| held.last()) {
        let sites = held.iter().filter(|(_, copies)| copies.last >= common.last);
        status.sites = sites.map(|(site, _)| site.to_string()).collect::<BTreeSet<_>>().into_iter().collect();
        (status.revision, status.saved_at) = (common.last.0.try_into().ok(), Some(common.at_s));
    }
    status
}

/// The copy from a previous store, as the site that makes the backups reports it.
pub fn moving(view: &View) -> Option<&Moving> {
    reachable(view).find_map(|(_, copies)| copies.moving.as_deref())
}

/// The maximum age, in seconds, of changes that no verified backup contains.
pub fn age_s(view: &View) -> Option<u64> {
    view.sites.iter().filter(|s| s.reachable()).filter_map(|s| s.observation.as_ref()?.backup_age_s).min()
}

/// Whether enough sites hold a backup of everything that was written more than two intervals ago, as text; or why not.
pub fn ready(view: &View, every_s: Option<u64>) -> Result<String, Reason> {
    if reports(view).next().is_none() {
        return Err(Code::NoBackup.into());
    }
    let problems = reachable(view).filter_map(|(_, copies)| copies.problem());
    if let Some(problem) = problems.min_by_key(|problem| problem.code != Code::BackupDiverged) {
        return Err(problem);
    }
    let holders: Vec<_> = counted(view).collect();
    if holders.len() < view.sites.len().min(SITES) {
        let missing = view.sites.iter().filter(|site| holders.iter().all(|(name, _)| **name != site.name));
        let missing = missing.min_by_key(|site| site.reachable());
        let why = match missing.filter(|site| !site.reachable()).map(|site| (site.age_ms, minutes(site) / 60))
        {
            None => ON_ITS_WAY.to_owned(),
            Some((None, _)) => "the site is unreachable".to_owned(),
            Some((_, 0)) => {
                "the site is unreachable, and its last report is less than a minute old".to_owned()
            }
            Some((_, age)) => format!("the site is unreachable, and its last report is {age} min old"),
        };
        return Err(Reason::new(Code::BackupNotCopied)
            .maybe_site(missing.map(|site| &site.name))
            .detail(why));
    }
    if let (Some(age), Some(every)) = (age_s(view), every_s)
        && age > 2 * every
    {
        return Err(Reason::new(Code::BackupTooOld).numbers(age, 2 * every));
    }
    let names = holders.iter().map(|(site, copies)| match 1 + u32::from(copies.standbys) {
        1 if view.sites.len() == 1 => format!("{site} alone, on one volume"),
        1 => site.to_string(),
        volumes => match copies.nodes {
            None => format!("{site} on {volumes} volumes"),
            Some(1) => format!("{site} on {volumes} volumes, all on one node"),
            Some(nodes) => format!("{site} on {volumes} volumes, but only {nodes} nodes"),
        },
    });
    restorable(view)?;
    Ok(format!("backups lie at {}{}", names.collect::<Vec<_>>().join(", "), keys(&holders)))
}

/// The key of the newest backup, if no site with a member has it.
pub fn missing_key(view: &View) -> Option<(&SiteName, &MissingKey)> {
    let lacks = |(site, copies): (_, &'_ Copies)| {
        copies.missing_key.as_ref().is_some_and(|key| key.newest).then_some(site)
    };
    let hosts =
        |site| view.members.is_empty() || view.members.iter().any(|member| member.site() == Some(site));
    let chain = &newest(view)?.chain;
    let holders = || counted(view).filter(|(_, copies)| copies.chain == *chain);
    let (site, copies) = holders().find(|holder| lacks(*holder).is_some())?;
    holders()
        .all(|holder| lacks(holder).is_some() || !hosts(holder.0))
        .then_some((site, copies.missing_key.as_deref()?))
}

/// Whether the newest backup could be restored, for everything that relies on one (rule I30). A key that the spec does
/// not name is kept elsewhere on purpose.
pub fn restorable(view: &View) -> Result<(), Reason> {
    let missing = missing_key(view).filter(|(_, key)| key.expected);
    missing.map_or(Ok(()), |(site, key)| {
        Err(Reason::new(Code::BackupKeyMissing).site(site).detail(key.text.clone()))
    })
}

/// Names the sites that lack a private key.
fn keys(holders: &[(&SiteName, &Copies)]) -> String {
    let note = |(site, copies): &(&SiteName, &Copies)| {
        let key = copies.missing_key.as_ref()?;
        let files = if key.newest { "them" } else { "older ones" };
        Some(format!("; {site} cannot read {files} without the private key of {}", key.text))
    };
    holders.iter().filter_map(note).collect()
}
