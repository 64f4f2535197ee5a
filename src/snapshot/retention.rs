//! Selects expired backups (docs/internals/backup.md).
//!
//! A backup set is a full snapshot with its incremental backups. The most recent verified set and all later ones are
//! never deleted; if no set was ever verified, nothing is deleted. This rule depends on the order of the manifest, not
//! on a clock.

use std::collections::BTreeSet;

use crate::manifest::{Entry, Kind, Segment, live, verified};

const HOUR: i64 = 3_600;
const DAY: i64 = 24 * HOUR;
const WEEK: i64 = 7 * DAY;

/// Which of the other backup sets are kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Keep {
    /// This many of the most recent sets.
    Newest(usize),
    /// The most recent set of each of the last 24 hours, 7 days and 4 weeks. Sets older than a day lose their
    /// incremental backups. The value is the current time in seconds since 1970.
    Tiered(i64),
    /// Like `Tiered`, but only the most recent ones that fit into this number of bytes.
    Within(i64, u64),
}

/// A full snapshot with its incremental backups.
struct Chain<'a> {
    id: &'a str,
    epoch: u64,
    /// In seconds since 1970.
    created: i64,
    segments: Vec<&'a Segment>,
}

/// Returns the backup files to delete, in the order in which they were written. `created` returns the time of an entry
/// in seconds since 1970. With `changes_since`, exactly the sets with states after that time keep their incremental
/// backups, as far as the size permits.
pub fn retire(
    entries: &[Entry],
    keep: Keep,
    changes_since: Option<i64>,
    created: impl Fn(&Entry) -> i64,
) -> Vec<&Segment> {
    let mut chains = Vec::<Chain<'_>>::new();
    for (entry, segment) in live(entries) {
        if let Some(chain) = chains.iter_mut().find(|chain| chain.id == segment.chain) {
            chain.segments.push(segment);
        } else {
            let (epoch, created) = (entry.epoch, created(entry));
            chains.push(Chain { id: &segment.chain, epoch, created, segments: vec![segment] });
        }
    }
    let verified = |chain: &Chain<'_>| verified(entries, chain.id);
    let Some(safe) = chains.iter().rposition(verified) else { return Vec::new() };
    // Incremental backups continue during a full snapshot, so the newest set may not have caught up yet.
    let end = |chain: &Chain<'_>| (chain.epoch, chain.segments.iter().map(|segment| segment.last_rev).max());
    let most_recent = chains.iter().enumerate().max_by_key(|(_, chain)| end(chain));
    let safe = most_recent.map_or(safe, |(number, _)| number.min(safe));
    let (mut taken, mut gone) = (BTreeSet::new(), BTreeSet::new());
    for (number, chain) in chains.iter().enumerate().rev() {
        let (whole, full) = match keep {
            Keep::Newest(count) => {
                let kept = chains.len() - number <= count;
                (kept, kept)
            }
            Keep::Tiered(now) | Keep::Within(now, _) => {
                let age = now - chain.created;
                let span =
                    [(DAY, HOUR), (WEEK, DAY), (4 * WEEK, WEEK)].into_iter().find(|(end, _)| age < *end);
                // Backups after a restore do not supersede those before it.
                let first = span.is_some_and(|(_, span)| {
                    taken.insert((chain.epoch, span, chain.created.div_euclid(span)))
                });
                (first && age < DAY, first)
            }
        };
        let next = chains.get(number + 1);
        // A set without changes adds no state if the next one begins where it ends.
        let repeated = chain.segments.len() == 1
            && next.is_some_and(|next| {
                (next.epoch, next.segments.first().map(|full| full.last_rev)) == end(chain)
            });
        let whole =
            changes_since.map_or(whole, |since| !repeated && next.is_none_or(|next| next.created > since));
        // A rollback can be taken back for a day, however few changes are kept otherwise.
        let whole = whole
            || matches!(keep, Keep::Tiered(now) | Keep::Within(now, _)
            if changes_since.is_some() && next.is_some_and(|next| next.epoch > chain.epoch && now - next.created < DAY));
        if number < safe && !whole {
            let old = chain.segments.iter().filter(|segment| !full || segment.kind != Kind::Full);
            gone.extend(old.map(|segment| segment.id.as_str()));
        }
    }
    if let Keep::Within(_, most) = keep {
        // From the most recent set backwards: the first one that does not fit is deleted, and so are all older ones.
        let mut size = 0_u64;
        for (number, chain) in chains.iter().enumerate().rev() {
            let stays = chain.segments.iter().filter(|segment| !gone.contains(segment.id.as_str()));
            size = stays.fold(size, |size, segment| size.saturating_add(segment.size));
            if number < safe && size > most {
                gone.extend(chain.segments.iter().map(|segment| segment.id.as_str()));
            }
        }
    }
    let all = chains.iter().flat_map(|chain| chain.segments.iter().copied());
    all.filter(|segment| gone.contains(segment.id.as_str())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifest::{self, Etcd, FORMAT, Verify, Writer};

    fn entry(kind: Kind, at: i64) -> Entry {
        Entry {
            format: FORMAT.into(),
            federation: String::new(),
            epoch: 1,
            seq: 0,
            critical: true,
            prev: None,
            kind,
            writer: Writer::default(),
            at: at.to_string(),
            etcd: Etcd::default(),
            segment: None,
            gap: None,
            verify: None,
            retire: None,
            checkpoint: None,
        }
    }

    /// A full snapshot `f1` at a time, or an incremental backup `d1` of it.
    fn segment(id: &str, at: i64) -> Entry {
        let kind = if id.starts_with('f') { Kind::Full } else { Kind::Delta };
        let segment = Segment {
            id: id.into(),
            key: id.into(),
            kind,
            chain: format!("f{}", &id[1..2]),
            size: 1,
            sha256: String::new(),
            content_len: 1,
            content_sha256: String::new(),
            first_rev: 0,
            last_rev: 1,
            page_size: 0,
            rows: 0,
            compact_rev: -1,
            auth_rev: 0,
            auth_enabled: false,
            served: None,
            recipients: Vec::new(),
            hashkv: None,
        };
        Entry { segment: Some(segment), ..entry(kind, at) }
    }

    fn verified(id: &str, ok: bool) -> Entry {
        let verify = Verify { segment: id.into(), method: "hashkv".into(), ok, detail: String::new() };
        Entry { verify: Some(verify), ..entry(Kind::Verify, 0) }
    }

    fn gone(entries: &[Entry], keep: Keep) -> String {
        let gone = retire(entries, keep, None, |entry| entry.at.parse().unwrap());
        gone.iter().map(|segment| segment.id.as_str()).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn every_change_of_the_requested_time_stays() {
        let ages = [
            ("f1", 5 * DAY),
            ("d1", 5 * DAY),
            ("f2", 4 * DAY),
            ("d2", DAY),
            ("f3", 20),
            ("d3", 15),
            ("f4", 10),
            ("f5", 5),
        ];
        let now = 9 * WEEK + 30;
        let mut entries = ages.map(|(id, age)| segment(id, now - age)).to_vec();
        entries.push(verified("f5", true));
        let gone =
            retire(&entries, Keep::Tiered(now), Some(now - 2 * DAY), |entry| entry.at.parse().unwrap());
        assert_eq!(gone.iter().map(|segment| segment.id.as_str()).collect::<Vec<_>>(), ["d1", "f4"]);
    }

    #[test]
    fn a_set_stays_until_the_next_one_has_caught_up() {
        let until = |id, revision| {
            let mut entry = segment(id, 0);
            entry.segment.as_mut().unwrap().last_rev = revision;
            entry
        };
        let mut entries = vec![until("f1", 1), until("d1", 9), until("f2", 5), verified("f2", true)];
        assert_eq!(gone(&entries, Keep::Newest(1)), "");
        entries.push(until("d2", 9));
        assert_eq!(gone(&entries, Keep::Newest(1)), "f1 d1");
    }

    #[test]
    fn sets_from_a_previous_store_expire_before_the_present_ones() {
        let until = |id, revision| {
            let mut entry = segment(id, 0);
            entry.segment.as_mut().unwrap().last_rev = revision;
            entry
        };
        let present = [until("f2", 5), until("d2", 9), verified("f2", true)];
        let previous = [until("f1", 1), until("d1", 7), until("f2", 5), verified("f1", true)];
        let checkpoint = Some(manifest::Checkpoint::of(&present).and(manifest::Checkpoint::of(&previous)));
        let both = Entry { checkpoint, ..entry(Kind::Checkpoint, 0) }.unfold();
        assert_eq!((live(&both).len(), gone(&both, Keep::Newest(1)).as_str()), (4, "f1 d1"));
    }

    #[test]
    fn the_newest_verified_chain_and_what_came_after_it_stay() {
        let mut entries: Vec<_> =
            ["f1", "d1", "f2", "d2", "f3", "d3", "f4"].into_iter().map(|id| segment(id, 0)).collect();
        assert_eq!(gone(&entries, Keep::Newest(1)), "", "nothing was verified");
        entries.push(verified("f3", true));
        assert_eq!(gone(&entries, Keep::Newest(1)), "f1 d1 f2 d2");
        assert_eq!(gone(&entries, Keep::Newest(3)), "f1 d1");
        assert_eq!(
            gone(&entries, Keep::Tiered(i64::MAX)),
            "f1 d1 f2 d2",
            "a clock that jumped takes no more"
        );
        entries.push(verified("f3", false));
        assert_eq!(gone(&entries, Keep::Newest(1)), "", "it was damaged later");
        entries.extend([verified("f4", true), verified("f2", true)]);
        assert_eq!(gone(&entries, Keep::Newest(2)), "f1 d1 f2 d2");
        let segments = vec!["f1".into(), "d1".into()];
        entries.push(Entry { retire: Some(manifest::Retire { segments }), ..entry(Kind::Retire, 0) });
        assert_eq!(gone(&entries, Keep::Newest(1)), "f2 d2 f3 d3", "what is gone does not go again");
    }

    #[test]
    fn older_ones_are_pruned() {
        let now = 1_000 * WEEK + 20 * HOUR;
        let ages = [5 * WEEK, 2 * WEEK, 50 * HOUR, 49 * HOUR, 4 * HOUR, 2 * HOUR + 60, 2 * HOUR + 30, 0];
        let mut entries = Vec::new();
        for (number, age) in (1..).zip(ages) {
            entries.extend([
                segment(&format!("f{number}"), now - age),
                segment(&format!("d{number}"), now - age),
            ]);
        }
        entries.push(verified("f8", true));
        // 1 is too old, 3 has a more recent one of its day, 6 one of its hour; 2 and 4 lose their incremental backups.
        assert_eq!(gone(&entries, Keep::Tiered(now)), "f1 d1 d2 f3 d3 d4 f6 d6");
        // Of 2, 4, 5, 7 and 8 there are eight bytes left: the oldest go first, the most recent verified one never.
        assert_eq!(gone(&entries, Keep::Within(now, 8)), "f1 d1 d2 f3 d3 d4 f6 d6");
        assert_eq!(gone(&entries, Keep::Within(now, 5)), "f1 d1 f2 d2 f3 d3 f4 d4 f5 d5 f6 d6");
        assert_eq!(gone(&entries, Keep::Within(now, 0)), "f1 d1 f2 d2 f3 d3 f4 d4 f5 d5 f6 d6 f7 d7");
        for entry in
            entries.iter_mut().filter(|entry| entry.segment.as_ref().is_some_and(|s| s.chain == "f6"))
        {
            entry.epoch = 0;
        }
        assert_eq!(gone(&entries, Keep::Tiered(now)), "f1 d1 d2 f3 d3 d4", "6 is the newest of its epoch");
    }
}
