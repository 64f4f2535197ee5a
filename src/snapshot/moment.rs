//! Finds the state that a time or a revision means, in whichever epoch, or the nearest ones that exist.

use std::collections::BTreeSet;

use crate::catalogue::{Listed, RestorePoint, plans};
use crate::timeline::{Sample, Timeline};

/// So many files after a time are searched for it: a full snapshot may have been made beside the incremental backups.
const WITNESSES: usize = 3;

/// A state that can be restored.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Moment {
    /// The epoch; 0 in backups of other tools.
    pub epoch: u64,
    /// The revision.
    pub revision: u64,
    /// etcd had reached it by this time, in seconds since 1970.
    pub seen: i64,
}

/// The states on both sides of one that the backups lack.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Nearest {
    /// The last one before it.
    pub before: Option<Moment>,
    /// The first one after it.
    pub after: Option<Moment>,
}

/// The state at the end of a file. Its time of creation is rounded down.
pub const fn end_of(file: &Listed) -> Moment {
    Moment { epoch: file.epoch, revision: file.last, seen: file.created.saturating_add(1) }
}

/// The first whole second at which a sample counts.
pub const fn second(unix_ms: i64) -> i64 {
    unix_ms.saturating_add(999).div_euclid(1_000)
}

fn restores(files: &[Listed], epoch: u64, revision: u64) -> bool {
    let files: Vec<_> = files.iter().filter(|file| file.epoch == epoch).cloned().collect();
    plans(&files, RestorePoint::Revision(revision)).iter().any(|plan| plan.end() >= revision)
}

fn nearest(files: &[Listed], is_before: impl Fn(&Listed) -> bool) -> Nearest {
    let ends =
        |before| files.iter().filter(|file| is_before(file) == before).map(end_of).collect::<BTreeSet<_>>();
    let whole = |moment: &Moment| restores(files, moment.epoch, moment.revision);
    Nearest { before: ends(true).into_iter().rfind(whole), after: ends(false).into_iter().find(whole) }
}

/// The first file with a revision, in the latest epoch that can restore it.
pub fn of_revision(files: &[Listed], revision: u64) -> Result<&Listed, Nearest> {
    let epochs: BTreeSet<_> = files.iter().map(|file| file.epoch).collect();
    let epoch = epochs.into_iter().rfind(|epoch| restores(files, *epoch, revision));
    let later = files.iter().filter(|file| Some(file.epoch) == epoch && file.last >= revision);
    later.min_by_key(|file| end_of(file)).ok_or_else(|| nearest(files, |file| file.last < revision))
}

/// The files whose timelines [`of_time`] needs.
pub fn witnesses(files: &[Listed], time: i64) -> Vec<&Listed> {
    let mut later: Vec<_> = files.iter().filter(|file| file.epoch > 0 && file.created >= time).collect();
    later.sort_by_key(|file| (file.created, file.last));
    later.truncate(later.partition_point(|file| file.created == time) + WITNESSES);
    later
}

/// The state at a time. Without a timeline that is the end of the last file before it.
pub fn of_time(files: &[Listed], time: i64, timelines: &[(&Listed, Timeline)]) -> Result<Moment, Nearest> {
    let timed = |file: &Listed| timelines.iter().any(|(of, times)| of.key == file.key && !times.is_empty());
    let is_before = |file: &Listed| file.created <= time && !timed(file);
    let of_epoch = |epoch| files.iter().filter(move |file| file.epoch == epoch);
    let sampled = timelines.iter().filter_map(|(file, times)| {
        let Sample(ms, revision) = times.at(time.saturating_mul(1_000))?;
        let revision = revision.min(of_epoch(file.epoch).map(|file| file.last).max()?);
        Some(Moment { epoch: file.epoch, revision, seen: second(ms) })
    });
    let (sampled, ended) = (sampled.max(), files.iter().filter(|file| is_before(file)).map(end_of).max());
    let known = |found: &Moment| {
        let later = || of_epoch(found.epoch).filter(|file| file.last > found.revision);
        let continued = later().any(|file| !file.full && file.first <= found.revision + 1);
        // Otherwise there were changes at unknown times, whose incremental backups have expired or were never made.
        sampled.is_some() || continued || later().next().is_none() || time <= found.seen
    };
    let found =
        sampled.max(ended).filter(|found| known(found) && restores(files, found.epoch, found.revision));
    found.map(|found| Moment { seen: found.seen.min(time), ..found }).ok_or_else(|| nearest(files, is_before))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One revision a second. The changes from 11 to 49 have expired, and there was a restore after 80.
    fn files() -> Vec<Listed> {
        let file = |epoch, first, last: u64, oldest: Option<u64>| {
            let (key, created) = (last.to_string(), (last % 1_000).cast_signed());
            Listed { key, full: oldest.is_some(), epoch, first, last, created, oldest, ..Listed::default() }
        };
        let fulls = [file(1, 0, 10, Some(10)), file(1, 0, 50, Some(50)), file(1, 0, 70, Some(55))];
        [fulls, [file(1, 51, 60, None), file(1, 71, 80, None), file(2, 0, 1_100, Some(1_090))]].concat()
    }

    fn around(nearest: Nearest) -> [Option<u64>; 2] {
        [nearest.before, nearest.after].map(|moment| moment.map(|moment| moment.revision))
    }

    #[test]
    fn a_time_leads_to_its_revision_or_to_the_nearest_ones() {
        let files = files();
        let at = |time, recorded: u64| {
            let timeline = |file: &Listed| {
                let mut times = Timeline::default();
                (file.last + 1 - recorded..=file.last)
                    .for_each(|at| times.record(at % 1_000 * 1_000 + 1, at));
                times
            };
            let timelines: Vec<_> =
                witnesses(&files, time).into_iter().map(|file| (file, timeline(file))).collect();
            of_time(&files, time, &timelines).map(|found| found.revision).map_err(around)
        };
        assert_eq!(
            [11, 55, 60, 65, 85, 95, 500].map(|time| at(time, 11)),
            [10, 54, 59, 64, 80, 1_094, 1_100].map(Ok)
        );
        assert_eq!([30, 45].map(|time| at(time, 11)), [Err([Some(10), Some(50)]); 2]);
        assert_eq!([5, 55, 60].map(|time| at(time, 0)), [Err([None, Some(10)]), Ok(50), Ok(60)]);
    }

    #[test]
    fn a_revision_is_found_before_a_restore_too() {
        let files = files();
        let of = |revision| of_revision(&files, revision).map(|file| file.last).map_err(around);
        assert_eq!([55, 65, 1_095].map(of), [60, 70, 1_100].map(Ok));
        assert_eq!([30, 81].map(of), [Err([Some(10), Some(50)]), Err([Some(80), Some(1_100)])]);
    }
}
