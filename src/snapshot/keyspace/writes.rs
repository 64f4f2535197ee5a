//! Who writes: the puts and deletes in backup files, by prefix and by key, for a period and the one before it.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::io;
use std::ops::RangeInclusive;

use serde::Serialize;

use super::scan;
use super::sort::Sorter;
use crate::Error;
use crate::artefact::Artefact;
use crate::catalogue::Listed;
use crate::restore::BUMP;
use crate::usage::prefix;

/// The bytes of names that are summed up in memory. A key that is written all the time then reaches the disk rarely.
const CACHE: usize = if cfg!(test) { 1 << 10 } else { 256 << 10 };

/// Changes that one file provides, or that none does.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Span<'a> {
    /// The file; none for a gap.
    pub file: Option<&'a Listed>,
    /// Their epoch.
    pub epoch: u64,
    /// Their revisions.
    pub revisions: RangeInclusive<u64>,
    /// They were all made by this time, in seconds since 1970.
    pub ended: i64,
}

/// Divides the revisions of an epoch after `covered` among its files. A full snapshot is read only where no incremental
/// backup has the changes. The history in the first one is left out, because nothing tells how old it is.
fn of_epoch<'a>(files: &[&'a Listed], mut covered: u64, spans: &mut Vec<Span<'a>>) {
    for (at, file) in files.iter().enumerate() {
        let later = files.iter().skip(at).filter(|later| !later.full && later.last > covered);
        let (first, last) = if file.full {
            let before_next = later.map(|later| later.first.saturating_sub(1)).min();
            let oldest = file.oldest.filter(|_| at > 0).unwrap_or(file.last);
            (oldest.saturating_add(1), before_next.map_or(file.last, |last| last.min(file.last)))
        } else {
            (file.first, file.last)
        };
        let span =
            |source, revisions| Span { file: source, epoch: file.epoch, revisions, ended: file.created };
        let next = covered.saturating_add(1);
        let parts =
            [span(None, next..=last.min(first.saturating_sub(1))), span(Some(*file), first.max(next)..=last)];
        spans.extend(parts.into_iter().filter(|part| !part.revisions.is_empty()));
        covered = covered.max(last);
    }
}

/// Where each change since a time is read, and which are missing. No revision is in two spans.
pub fn spans(files: &[Listed], since: i64) -> Vec<Span<'_>> {
    let (mut spans, mut before) = (Vec::new(), 1_u64);
    for epoch in files.iter().map(|file| file.epoch).collect::<BTreeSet<_>>() {
        let mut own: Vec<_> = files.iter().filter(|file| file.epoch == epoch).collect();
        own.sort_by_key(|file| (file.last, file.full));
        let covered = match own.first().map_or(0, |first| first.last) {
            // A restore raises the revisions, and nothing has happened in those that it skips.
            first if before > 1 && first > before.saturating_add(BUMP / 2) => {
                first.min(before.saturating_add(BUMP))
            }
            first if first > before => before,
            // It has started empty.
            _ => 1,
        };
        of_epoch(&own, covered, &mut spans);
        before = own.last().map_or(before, |last| last.last);
    }
    // The time of a file is rounded down.
    spans.retain(|span| span.ended.saturating_add(1) >= since);
    spans
}

/// The writes of one period.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Counts {
    /// Keys that were written.
    pub puts: u64,
    /// Keys that were deleted, also by the end of a lease.
    pub deletes: u64,
    /// The bytes of these keys and of their values.
    pub bytes: u64,
}

/// The writes of a period, and those of the one before it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Periods {
    /// The later period.
    #[serde(flatten)]
    pub now: Counts,
    /// The earlier one.
    pub before: Counts,
}

impl Periods {
    const fn numbers(self) -> [u64; 6] {
        let Self { now, before } = self;
        [now.puts, now.deletes, now.bytes, before.puts, before.deletes, before.bytes]
    }

    fn add(&mut self, more: [u64; 6]) {
        let Self { now, before } = self;
        let own = [
            &mut now.puts,
            &mut now.deletes,
            &mut now.bytes,
            &mut before.puts,
            &mut before.deletes,
            &mut before.bytes,
        ];
        own.into_iter().zip(more).for_each(|(own, more)| *own += more);
    }
}

/// The writes to a key, or below a prefix.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Busy {
    /// The key or the prefix, with escapes for bytes that are not printable.
    pub name: String,
    /// Its writes.
    #[serde(flatten)]
    pub writes: Periods,
}

/// Exact sums for more names than fit into memory.
struct Sums {
    cache: BTreeMap<Vec<u8>, Periods>,
    size: usize,
    sorter: Sorter,
}

impl Sums {
    fn new() -> io::Result<Self> {
        Ok(Self { cache: BTreeMap::new(), size: 0, sorter: Sorter::one_of(2)? })
    }

    fn add(&mut self, name: &[u8], write: Periods) -> io::Result<()> {
        if let Some(known) = self.cache.get_mut(name) {
            known.add(write.numbers());
            return Ok(());
        }
        self.cache.insert(name.to_vec(), write);
        self.size += name.len() + 2 * size_of::<Periods>();
        if self.size >= CACHE { self.spill() } else { Ok(()) }
    }

    fn spill(&mut self) -> io::Result<()> {
        self.size = 0;
        std::mem::take(&mut self.cache).into_iter().try_for_each(|(name, sum)| {
            self.sorter.add(&name, [0; 2], sum.numbers().map(u64::to_le_bytes).as_flattened())
        })
    }

    /// So many names, in the order of their writes in the later period, and then in the earlier one.
    fn busiest(mut self, most: usize) -> io::Result<Vec<Busy>> {
        self.spill()?;
        let (mut sorted, mut sum, mut best) = (self.sorter.finish()?, Periods::default(), BinaryHeap::new());
        while let Some(entry) = sorted.pop()? {
            let content = sorted.content(&entry)?;
            let mut numbers = content.as_chunks().0.iter().copied().map(u64::from_le_bytes);
            sum.add(std::array::from_fn(|_| numbers.next().unwrap_or(0)));
            if sorted.peek().is_none_or(|next| next.key != entry.key) {
                let sum = std::mem::take(&mut sum);
                best.push((Reverse([sum.now, sum.before].map(|one| one.puts + one.deletes)), entry.key, sum));
                if best.len() > most {
                    best.pop();
                }
            }
        }
        let named =
            |(_, name, writes): (_, Vec<u8>, _)| Busy { name: name.escape_ascii().to_string(), writes };
        Ok(best.into_sorted_vec().into_iter().map(named).collect())
    }
}

/// The result of a [`Counter`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Writes {
    /// Those to all keys.
    pub total: Periods,
    /// The busiest prefixes.
    pub prefixes: Vec<Busy>,
    /// The busiest keys.
    pub keys: Vec<Busy>,
}

/// Counts the writes in files.
pub struct Counter {
    /// When the earlier period begins, and when the later one does, in ms since 1970.
    begins_ms: [i64; 2],
    depth: usize,
    total: Periods,
    prefixes: Sums,
    keys: Sums,
}

impl Counter {
    /// For two periods that begin at these seconds since 1970, the earlier one first, and prefixes of so many folders.
    pub fn new(begins: [i64; 2], depth: usize) -> Result<Self, Error> {
        let begins_ms = begins.map(|seconds| seconds.saturating_mul(1_000));
        Ok(Self { begins_ms, depth, total: Periods::default(), prefixes: Sums::new()?, keys: Sums::new()? })
    }

    /// Counts the changes of a file with these revisions. One without a recorded time counts at the time of the file.
    pub fn read(
        &mut self,
        file: &Artefact,
        listed: &Listed,
        revisions: &RangeInclusive<u64>,
    ) -> Result<(), Error> {
        let times = file.sidecar()?.map_or_default(|sidecar| sidecar.times);
        scan::of_file(file, listed.full, &mut |row| {
            let change = row.change().map_err(Error::Damaged)?;
            // A restore raises the revision by a row without a key.
            if !revisions.contains(&row.revision.main) || change.key.is_empty() {
                return Ok(());
            }
            let at_ms =
                times.first_seen(row.revision.main).unwrap_or_else(|| listed.created.saturating_mul(1_000));
            Ok(self.count(at_ms, change.key, (!row.tombstone).then_some(change.value.len()))?)
        })
    }

    /// `value` is the length of the value; none for a deletion.
    fn count(&mut self, at_ms: i64, key: &[u8], value: Option<usize>) -> io::Result<()> {
        let (puts, bytes) = (u64::from(value.is_some()), (key.len() + value.unwrap_or(0)) as u64);
        let (write, none) = (Counts { puts, deletes: 1 - puts, bytes }, Counts::default());
        let write = match self.begins_ms.map(|begin| at_ms >= begin) {
            [_, true] => Periods { now: write, before: none },
            [true, false] => Periods { now: none, before: write },
            [false, false] => return Ok(()),
        };
        self.total.add(write.numbers());
        self.prefixes.add(prefix(key, self.depth), write)?;
        self.keys.add(key, write)
    }

    /// The result, with at most so many prefixes and as many keys.
    pub fn finish(self, most: usize) -> Result<Writes, Error> {
        Ok(Writes {
            total: self.total,
            prefixes: self.prefixes.busiest(most)?,
            keys: self.keys.busiest(most)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each file as `epoch first last`; a full snapshot has `-oldest` as its first. One revision is made each second.
    fn divided(files: &[[i64; 3]], since: i64) -> Vec<String> {
        let file = |[epoch, first, last]: &[i64; 3]| Listed {
            full: *first < 0,
            epoch: epoch.unsigned_abs(),
            first: first.max(&0).unsigned_abs(),
            oldest: (*first < 0).then_some(first.unsigned_abs()),
            last: last.unsigned_abs(),
            created: *last,
            ..Listed::default()
        };
        let kind = |span: &Span<'_>| span.file.map_or("gap", |file| if file.full { "full" } else { "delta" });
        let files: Vec<_> = files.iter().map(file).collect();
        spans(&files, since).iter().map(|span| format!("{} {:?}", kind(span), span.revisions)).collect()
    }

    #[test]
    fn each_revision_is_read_once_or_named_as_missing() {
        let files =
            [[1, -1, 10], [1, 11, 20], [1, -5, 25], [1, 18, 30], [1, -35, 40], [1, 41, 50], [1, 55, 60]];
        let all = [
            "gap 2..=10",
            "delta 11..=20",
            "delta 21..=30",
            "gap 31..=35",
            "full 36..=40",
            "delta 41..=50",
            "gap 51..=54",
            "delta 55..=60",
        ];
        assert_eq!(divided(&files, 0), all);
        assert_eq!(divided(&files, 41), all[3..]);
        assert_eq!(divided(&files, 42), all[5..]);
        assert_eq!(
            divided(&[[1, -1, 1], [1, 2, 9], [1, -1, 20], [1, 15, 30]], 0),
            ["delta 2..=9", "full 10..=14", "delta 15..=30"]
        );
    }

    #[test]
    fn a_restore_counts_nothing_twice() {
        let files = [[1, -1, 1], [1, 2, 20], [2, -1, 1_015], [2, 1_016, 1_020], [3, -1, 1], [3, 2, 5]];
        assert_eq!(divided(&files, 0), ["delta 2..=20", "gap 21..=1015", "delta 1016..=1020", "delta 2..=5"]);
    }

    #[test]
    fn the_revisions_that_a_restore_skips_are_no_gap() {
        let after = |first| divided(&[[1, -1, 1], [1, 2, 20], [2, -1, first]], 0);
        assert_eq!(after(1_000_000_015), ["delta 2..=20"]);
        assert_eq!(after(1_000_000_020), ["delta 2..=20"]);
        assert_eq!(after(1_000_000_023), ["delta 2..=20", "gap 1000000021..=1000000023"]);
    }

    #[test]
    fn sums_are_exact_beyond_the_memory() {
        let mut counter = Counter::new([10, 20], 1).unwrap();
        for number in 0..3_000 {
            counter.count(20_000, format!("cold/{number}").as_bytes(), Some(1)).unwrap();
            counter.count(number * 10, b"hot/\xff", (number % 4 > 0).then_some(5)).unwrap();
        }
        counter.count(19_999, b"cold/7", None).unwrap();
        let Writes { total, prefixes, keys } = counter.finish(3).unwrap();
        let hot = Counts { puts: 750, deletes: 250, bytes: 8_750 };
        assert_eq!(keys[0].writes, Periods { now: hot, before: hot });
        let names = |all: &[Busy]| all.iter().map(|one| one.name.clone()).collect::<Vec<_>>();
        assert_eq!(names(&keys), ["hot/\\xff", "cold/7", "cold/0"]);
        assert_eq!(names(&prefixes), ["cold/", "hot/"]);
        assert_eq!((prefixes[0].writes.now.puts, total.now.puts, total.before.deletes), (3_000, 3_750, 251));
    }
}
