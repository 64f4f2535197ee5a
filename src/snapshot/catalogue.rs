//! Selects the backup files for a restore.

use std::collections::BTreeSet;

use crate::inspect::Summary;
use crate::mvcc::HashKv;

/// A backup file as described by its name or its manifest entry.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Listed {
    /// Its key in the store.
    pub key: String,
    /// A full snapshot; otherwise an incremental backup.
    pub full: bool,
    /// Incremented by each restore. Revisions are comparable only within one epoch.
    pub epoch: u64,
    /// The first revision of an incremental backup.
    pub first: u64,
    /// The last revision. A full snapshot of another tool may contain more.
    pub last: u64,
    /// Time of creation in seconds since 1970.
    pub created: i64,
    /// Its size in bytes.
    pub size: u64,
    /// HashKV of the live etcd for the data up to here.
    pub hash: Option<HashKv>,
    /// The oldest revision in the history that a full snapshot contains, if that is known.
    pub oldest: Option<u64>,
    /// etcd's auth revision at its end; 0 if unknown.
    pub users: u64,
    /// The public keys for which it is encrypted.
    pub recipients: Vec<String>,
}

/// The point to restore to.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum RestorePoint {
    /// The most recent data.
    #[default]
    Latest,
    /// A revision.
    Revision(u64),
    /// The state at a time in seconds since 1970, as exactly as the times of the files allow.
    Time(i64),
}

impl RestorePoint {
    /// The revision at which to stop.
    pub const fn until(self) -> Option<u64> {
        match self {
            Self::Revision(revision) => Some(revision),
            Self::Latest | Self::Time(_) => None,
        }
    }
}

/// A full snapshot and the incremental backups that lead to the requested point.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan<'a> {
    /// The full snapshot.
    pub full: &'a Listed,
    /// The incremental backups, in order.
    pub deltas: Vec<&'a Listed>,
}

impl Plan<'_> {
    /// All its files.
    pub fn files(&self) -> impl Iterator<Item = &Listed> {
        std::iter::once(self.full).chain(self.deltas.iter().copied())
    }

    /// The last revision before the first gap.
    pub fn end(&self) -> u64 {
        let next =
            |end: u64, file: &&Listed| if file.first <= end.saturating_add(1) { file.last } else { end };
        self.deltas.iter().fold(self.full.last, next)
    }
}

/// All backup sets that lead to the requested point, the shortest first. A longer one helps if a snapshot is damaged.
pub fn plans(files: &[Listed], restore_point: RestorePoint) -> Vec<Plan<'_>> {
    let epoch = files.iter().map(|file| file.epoch).max();
    let mut files: Vec<_> = files
        .iter()
        .filter(|file| Some(file.epoch) == epoch)
        .filter(|file| !matches!(restore_point, RestorePoint::Time(time) if file.created > time))
        .collect();
    files.sort_by_key(|file| (file.last, file.created));
    let fulls = files.iter().rev().filter(|file| file.full);
    let fulls = fulls.filter(|file| restore_point.until().is_none_or(|until| file.last <= until));
    let deltas = |full: &Listed| {
        let after = files.iter().filter(|file| !file.full && file.last > full.last);
        // No file is needed after the one that reaches the requested revision.
        let mut reached = false;
        let needed = after.take_while(|file| {
            let needed = !reached;
            reached |= restore_point.until().is_some_and(|until| file.last >= until);
            needed
        });
        needed.copied().collect()
    };
    let mut plans: Vec<_> = fulls.map(|full| Plan { full, deltas: deltas(full) }).collect();
    // The revisions between the last changes of one set and the next full snapshot are only in that one's history.
    if let Some(until) = restore_point.until() {
        let later =
            files.iter().find(|file| file.oldest.is_some_and(|oldest| (oldest..file.last).contains(&until)));
        if let Some(full) = later {
            plans.retain(|plan| plan.end() >= until);
            plans.push(Plan { full, deltas: Vec::new() });
            // A set gets the keys for a while after a change of users, which only the next one has.
            plans.sort_by_key(|plan| plan.deltas.iter().any(|file| file.users > plan.full.users));
        }
    }
    plans
}

/// Groups files by etcd cluster, because revisions are comparable only within one: across clusters, the highest one
/// only shows which cluster had the most writes.
pub fn by_etcd(mut files: Vec<(Listed, Summary)>) -> Vec<Vec<Listed>> {
    files.sort_by_key(|(file, _)| (file.last, file.created));
    let mut etcds: Vec<(BTreeSet<u64>, Vec<Listed>)> = Vec::new();
    for (file, Summary { members, .. }) in files {
        // Members are replaced one at a time, so successive snapshots of a cluster share some.
        match etcds.iter_mut().find(|(known, _)| !known.is_disjoint(&members) || *known == members) {
            Some((known, of)) => {
                known.extend(members);
                of.push(file);
            }
            None => etcds.push((members, vec![file])),
        }
    }
    etcds.into_iter().map(|(_, files)| files).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(key: &str, first: u64, last: u64) -> Listed {
        let created = i64::try_from(last).unwrap();
        Listed {
            key: key.into(),
            full: first == 0,
            epoch: 0,
            first,
            last,
            created,
            size: 1,
            ..Listed::default()
        }
    }

    fn keys(files: &[Listed], restore_point: RestorePoint) -> Vec<String> {
        let key = |file: &&Listed| file.key.clone();
        let plans = plans(files, restore_point).into_iter();
        plans
            .map(|plan| [vec![key(&plan.full)], plan.deltas.iter().map(key).collect()].concat().join(" "))
            .collect()
    }

    #[test]
    fn the_shortest_way_comes_first() {
        let mut files =
            [file("a", 0, 10), file("b", 11, 20), file("c", 0, 25), file("d", 21, 30), file("e", 31, 40)];
        assert_eq!(keys(&files, RestorePoint::Latest), ["c d e", "a b d e"]);
        assert_eq!(keys(&files, RestorePoint::Revision(28)), ["c d", "a b d"]);
        assert_eq!(keys(&files, RestorePoint::Revision(20)), ["a b"]);
        assert_eq!(keys(&files, RestorePoint::Revision(9)), Vec::<String>::new());
        assert_eq!(keys(&files, RestorePoint::Time(26)), ["c", "a b"]);
        files[0].epoch = 1;
        assert_eq!(keys(&files, RestorePoint::Latest), ["a"], "after a restore the past is another one");
    }

    #[test]
    fn snapshots_of_two_etcds_stay_apart() {
        let of = |key: &str, last: u64, members: &[u64]| {
            (self::file(key, 0, last), Summary { revision: last, members: members.iter().copied().collect() })
        };
        let files = vec![of("c", 30, &[3, 4]), of("a", 10, &[1, 2]), of("x", 99, &[8]), of("b", 20, &[2, 3])];
        let keys = |files: &Vec<Listed>| files.iter().map(|file| file.key.clone()).collect::<String>();
        assert_eq!(by_etcd(files).iter().map(keys).collect::<Vec<_>>(), ["abc", "x"]);
    }
}
