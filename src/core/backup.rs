//! Automatic backups (docs/design/backup.md): when one is due, and whether enough sites hold it. Holding backups gives
//! a site no influence on membership (rule I17).

use std::cmp::Reverse;
use std::collections::BTreeSet;

pub use crate::federation::copies::{Copies, Wanted, Work};
use crate::federation::spec::{BackupSpec, Spec};
use crate::federation::status::BackupStatus;
pub use crate::federation::status::Moving;
use crate::federation::view::View;
use crate::id::{Revision, SiteName, Uid};
use crate::reason::{Code, Reason};

/// Milliseconds until the first incremental backup after a full snapshot, so that a new federation is protected soon.
const FIRST_MS: u64 = 15_000;
/// The site that makes the backups, and two others.
const SITES: usize = 3;

/// Whether the standby replicas of the local site keep copies too: only where two other sites cannot.
pub const fn needs_keepers(other_sites: usize) -> bool {
    other_sites + 1 < SITES
}

/// How often backups are made.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Schedule {
    /// Seconds from one full snapshot to the next.
    full_s: u64,
    /// Milliseconds between incremental backups.
    changes_ms: u64,
}

impl Schedule {
    /// The schedule of a spec, with defaults.
    pub fn of(spec: &Spec) -> Self {
        let backup = spec.backup.as_ref();
        let full = backup.and_then(|backup| backup.full_interval_seconds).unwrap_or(BackupSpec::FULL_S);
        let changes =
            backup.and_then(|backup| backup.changes_interval_seconds).unwrap_or(BackupSpec::CHANGES_S);
        Self { full_s: u64::from(full).max(1), changes_ms: u64::from(changes) * 1_000 }
    }

    /// Seconds between incremental backups.
    pub const fn changes_s(self) -> u64 {
        self.changes_ms / 1_000
    }
}

/// The backups that exist already.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Past {
    /// When the newest full snapshot was made, in seconds since 1970; none if there is none to continue from.
    pub full_s: Option<u64>,
    /// There are incremental backups after it.
    pub changes: bool,
    /// There are changes that are not backed up.
    pub moved: bool,
    /// For how many milliseconds at most.
    pub since_ms: u64,
    /// An immediate backup is requested.
    pub wanted: Option<Work>,
}

/// The backup that is due now. A wrong clock causes an additional or late full snapshot, but never loses a change.
pub fn due(uid: Uid, Schedule { full_s, changes_ms }: Schedule, now_s: u64, past: Past) -> Option<Work> {
    // Spreads the full snapshots of a site's federations over time.
    let offset = u64::try_from(uid.0 % u128::from(full_s)).unwrap_or_default();
    let turn = |at: u64| at.saturating_add(offset) / full_s;
    if past.wanted == Some(Work::Full) || past.full_s.is_none_or(|at| turn(now_s) > turn(at)) {
        return Some(Work::Full);
    }
    let pause = match past {
        Past { wanted: Some(_), .. } => 0,
        Past { changes: true, .. } => changes_ms,
        Past { .. } => FIRST_MS.min(changes_ms),
    };
    (past.moved && past.since_ms >= pause).then_some(Work::Changes)
}

/// The sites that keep backups, and what each holds.
pub fn told(view: &View) -> impl Iterator<Item = (&SiteName, &Copies)> {
    view.sites.iter().filter_map(|site| Some((&site.name, site.observation.as_ref()?.backup.as_ref()?)))
}

/// The immediate backups that all sites request, combined.
pub fn wanted(view: &View) -> Wanted {
    told(view).fold(Wanted::default(), |all, (_, copies)| all.and(copies.wanted))
}

/// The newest backup of all sites, as reported by the site that holds it.
pub fn newest(view: &View) -> Option<&Copies> {
    let held = told(view).map(|(_, copies)| copies).filter(|copies| copies.chain.is_some());
    held.max_by_key(|copies| (copies.epoch, copies.last, copies.full))
}

impl BackupStatus {
    /// Whether enough of so many sites hold everything up to a revision.
    pub fn holds(&self, sites: usize, revision: Revision) -> bool {
        let far = self.revision.and_then(|saved| i64::try_from(saved).ok());
        far.is_some_and(|far| far >= revision.0) && self.sites.len() >= sites.min(SITES)
    }
}

/// The backup status for users: the revision up to which enough sites hold everything, and those sites. With too few
/// sites, what they have in common.
pub fn status(view: &View) -> BackupStatus {
    let moving = moving(view).cloned().map(Box::new);
    BackupStatus { moving, ..common(&told(view).collect::<Vec<_>>(), view.sites.len().min(SITES)) }
}

/// The copy from a previous store, as the site that makes the backups reports it.
pub fn moving(view: &View) -> Option<&Moving> {
    view.sites.iter().find_map(|site| view.heard(&site.name)?.backup.as_ref()?.moving.as_deref())
}

fn common(told: &[(&SiteName, &Copies)], enough: usize) -> BackupStatus {
    let newest = told.iter().map(|(_, copies)| *copies).max_by_key(|copies| (copies.epoch, copies.last));
    let Some(newest) = newest else { return BackupStatus::default() };
    let holds = |copies: &Copies| {
        let whole = copies.last > copies.full || newest.last == newest.full;
        copies.chain.is_some() && copies.chain == newest.chain && whole
    };
    let mut held: Vec<_> = told.iter().filter(|(_, copies)| holds(copies)).collect();
    held.sort_by_key(|(_, copies)| Reverse(copies.last));
    let Some((_, common)) = held.get(enough.saturating_sub(1)).or_else(|| held.last()) else {
        return BackupStatus { enabled: true, ..BackupStatus::default() };
    };
    let sites = held.iter().filter(|(_, copies)| copies.last >= common.last);
    BackupStatus {
        enabled: true,
        revision: common.last.0.try_into().ok(),
        saved_at: Some(common.at_s),
        sites: sites.map(|(site, _)| site.to_string()).collect::<BTreeSet<_>>().into_iter().collect(),
        moving: None,
    }
}

/// The maximum age, in seconds, of changes that no verified backup contains.
pub fn age_s(view: &View) -> Option<u64> {
    view.sites.iter().filter(|s| s.heard()).filter_map(|s| s.observation.as_ref()?.backup_age_s).min()
}

/// Whether enough sites hold a backup of everything that was written more than two intervals ago, as text; or why not.
pub fn ready(view: &View, every_s: Option<u64>) -> Result<String, Reason> {
    if told(view).next().is_none() {
        return Err(Code::NoBackup.into());
    }
    if let Some(trouble) = told(view).find_map(|(_, copies)| copies.trouble.clone()) {
        return Err(trouble);
    }
    let holds = |site: &&SiteName| told(view).any(|(name, copies)| name == *site && copies.chain.is_some());
    let sites: Vec<&SiteName> = view.sites.iter().map(|site| &site.name).collect();
    let holders: Vec<&SiteName> = sites.iter().copied().filter(holds).collect();
    if holders.len() < sites.len().min(SITES) {
        let missing = sites.into_iter().find(|site| !holders.contains(site));
        return Err(Reason::new(Code::BackupNotCopied).maybe_site(missing).place("it is on its way"));
    }
    if let (Some(age), Some(every)) = (age_s(view), every_s)
        && age > 2 * every
    {
        return Err(Reason::new(Code::BackupTooOld).numbers(age, 2 * every));
    }
    let volumes = |site: &SiteName| {
        let held = told(view).find(|(name, _)| *name == site);
        1 + u32::from(held.map_or(0, |(_, copies)| copies.keepers))
    };
    let names = holders.iter().map(|site| match volumes(site) {
        1 if sites.len() == 1 => format!("{site} alone, on one volume"),
        1 => site.to_string(),
        volumes => format!("{site} on {volumes} volumes"),
    });
    Ok(format!("backups lie at {}", names.collect::<Vec<_>>().join(", ")))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::id::Epoch;
    use crate::membership::scenario::Story;

    const DAY: u64 = 86_400;
    const FULL_S: u64 = 12 * 3_600;
    const CHANGES_MS: u64 = 60_000;
    const USUAL: Schedule = Schedule { full_s: FULL_S, changes_ms: CHANGES_MS };

    #[test]
    fn a_backup_that_is_two_intervals_old_is_none() {
        let story = Story::read(
            "wish east west north\nmember 1 east leader\nmember 2 west\nmember 3 north\nbackup 900 180",
        );
        let mut view = story.view();
        for site in &mut view.sites {
            let (epoch, chain, last) = (Epoch(1), Some("a".into()), Revision(9));
            let (at_s, keepers, wanted) = (1, 0, Wanted::default());
            let copies = Copies {
                epoch,
                chain,
                full: last,
                last,
                at_s,
                full_at_s: at_s,
                verified: true,
                keepers,
                wanted,
                trouble: None,
                moving: None,
            };
            Arc::make_mut(site.observation.as_mut().unwrap()).backup = Some(copies);
        }
        assert_eq!(
            ready(&view, Some(90)).map_err(|reason| reason.code),
            Ok("backups lie at east, north, west".to_owned())
        );
        let old = ready(&view, Some(60)).unwrap_err();
        assert_eq!((old.code, old.have, old.need), (Code::BackupTooOld, 180, 120));
    }

    #[test]
    fn a_new_federation_is_saved_at_once_and_its_changes_soon() {
        let past = Past { full_s: None, changes: false, since_ms: 0, moved: true, wanted: None };
        assert_eq!(due(Uid(0), USUAL, DAY, past), Some(Work::Full));
        let full = Past { full_s: Some(DAY), ..past };
        assert_eq!(due(Uid(0), USUAL, DAY, full), None);
        assert_eq!(due(Uid(0), USUAL, DAY, Past { since_ms: FIRST_MS, ..full }), Some(Work::Changes));
        let later = Past { changes: true, since_ms: FIRST_MS, ..full };
        assert_eq!(due(Uid(0), USUAL, DAY, later), None);
        assert_eq!(
            due(Uid(0), USUAL, DAY, Past { wanted: Some(Work::Changes), ..later }),
            Some(Work::Changes)
        );
        assert_eq!(due(Uid(0), USUAL, DAY, Past { since_ms: CHANGES_MS, ..later }), Some(Work::Changes));
        let idle = Past { since_ms: u64::MAX, moved: false, ..later };
        assert_eq!(due(Uid(0), USUAL, DAY, idle), None, "nothing is asked of an etcd that rests");
        let old = Wanted::until(Epoch(1), Revision(99), Work::Full);
        assert_eq!(
            old.left(Epoch(2), Revision(1), Revision(1)),
            None,
            "an etcd that began anew owes nothing"
        );
        let wanted = old.and(Wanted { epoch: Epoch(2), any: Revision(9), full: Revision(7) });
        let left = |full, last| wanted.left(Epoch(2), Revision(full), Revision(last));
        assert_eq!([left(5, 9), left(7, 8), left(7, 9)], [Some(Work::Full), Some(Work::Changes), None]);
        assert_eq!(due(Uid(0), USUAL, DAY, Past { wanted: left(5, 9), ..idle }), Some(Work::Full));
    }

    #[test]
    fn what_is_said_to_be_saved_is_at_each_of_the_sites() {
        let names = ["east", "north", "west"].map(|name| SiteName::new(name).unwrap());
        let said = |held: [(&str, i64, i64); 3]| {
            let copies = held.map(|(chain, full, last)| Copies {
                epoch: Epoch(1),
                chain: (!chain.is_empty()).then(|| chain.into()),
                full: Revision(full),
                last: Revision(last),
                at_s: 0,
                full_at_s: 0,
                verified: true,
                keepers: 0,
                wanted: Wanted::default(),
                trouble: None,
                moving: None,
            });
            let status = common(&names.iter().zip(&copies).collect::<Vec<_>>(), 3);
            (status.revision, status.sites.join(" "))
        };
        assert_eq!(said([("", 0, 0), ("", 0, 0), ("", 0, 0)]), (None, String::new()));
        assert_eq!(said([("a", 5, 5), ("a", 5, 5), ("", 0, 0)]), (Some(5), "east north".to_owned()));
        // Incremental backups count only where their full snapshot is, and only up to the revision that all sites have.
        assert_eq!(said([("a", 5, 9), ("a", 5, 5), ("a", 5, 5)]), (Some(9), "east".to_owned()));
        assert_eq!(said([("a", 5, 9), ("a", 5, 9), ("a", 5, 20)]), (Some(9), "east north west".to_owned()));
        assert_eq!(said([("b", 20, 20), ("a", 5, 20), ("b", 20, 20)]), (Some(20), "east west".to_owned()));
    }

    #[test]
    fn full_snapshots_come_twice_a_day_each_federation_at_its_own_time() {
        let past = Past { full_s: Some(DAY), changes: true, since_ms: 0, moved: false, wanted: None };
        let first =
            |uid| (DAY..2 * DAY).find(|now| due(Uid(uid), USUAL, *now, past).is_some()).unwrap() - DAY;
        assert_eq!(first(0), FULL_S);
        assert_eq!(first(600), FULL_S - 600);
        assert_eq!(
            due(Uid(0), USUAL, 5, past),
            None,
            "a clock that went back takes nothing and loses nothing"
        );
        let often = Schedule { full_s: 3_600, changes_ms: 10_000 };
        assert_eq!(due(Uid(0), often, DAY + 3_600, past), Some(Work::Full));
        let moved = Past { moved: true, since_ms: 10_000, ..past };
        assert_eq!([USUAL, often].map(|plan| due(Uid(0), plan, DAY, moved)), [None, Some(Work::Changes)]);
    }
}
