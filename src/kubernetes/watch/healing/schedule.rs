//! Schedules the reconcile after a changed object: one for changes that come together, and with growing delays for an
//! object that is changed again and again. Pure.

use std::collections::BTreeMap;

use quorate_core::id::FederationKey;

/// Changes within this time are combined.
const GATHER_MS: u64 = 1_000;
/// The longest delay for an object that is changed again and again.
const LONGEST_MS: u64 = 5 * 60 * 1_000;
/// After this time without a change an object starts with the shortest delay again.
const FORGET_MS: u64 = 10 * 60 * 1_000;

/// Kind, namespace and name.
pub(super) type Object = (&'static str, Box<str>, Box<str>);

/// A scheduled reconcile.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Due {
    at: u64,
    /// The changed objects, for the log.
    pub(super) why: Vec<String>,
}

/// When each federation with a changed object is reconciled. Times are those of one monotonic clock, in ms.
#[derive(Debug, Default)]
pub(super) struct Schedule {
    due: BTreeMap<FederationKey, Due>,
    /// How often each object was changed recently, and the time of the last change.
    often: BTreeMap<Object, (u32, u64)>,
}

impl Schedule {
    /// Schedules a reconcile, because an object was changed or deleted.
    pub(super) fn ask(&mut self, now: u64, federation: FederationKey, object: Object, why: String) {
        self.often.retain(|_, (_, last)| now.saturating_sub(*last) < FORGET_MS);
        let (times, last) = self.often.entry(object).or_insert((0, now));
        // The second change waits no longer than the first: an operator may be testing whether the object is restored.
        let wait = GATHER_MS.saturating_mul(1 << times.saturating_sub(1).min(16)).min(LONGEST_MS);
        (*times, *last) = (times.saturating_add(1), now);
        let due = self.due.entry(federation).or_insert_with(|| Due { at: u64::MAX, why: Vec::new() });
        due.at = due.at.min(now + wait);
        if !due.why.contains(&why) {
            due.why.push(why);
        }
    }

    /// Takes the reconciles that are due.
    pub(super) fn take(&mut self, now: u64) -> Vec<(FederationKey, Due)> {
        self.due.extract_if(.., |_, due| due.at <= now).collect()
    }

    /// When the next reconcile is due.
    pub(super) fn next(&self) -> Option<u64> {
        self.due.values().map(|due| due.at).min()
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::id::ObjectName;

    use super::*;

    fn key(name: &str) -> FederationKey {
        FederationKey { namespace: ObjectName::new("etcd").unwrap(), name: ObjectName::new(name).unwrap() }
    }

    fn ask(schedule: &mut Schedule, now: u64, federation: &str, object: &str) {
        let id = ("Secret", "etcd".into(), object.into());
        schedule.ask(now, key(federation), id, format!("Secret {object}"));
    }

    #[test]
    fn changes_that_come_together_are_one_reconcile() {
        let mut schedule = Schedule::default();
        assert_eq!((schedule.next(), schedule.take(0)), (None, Vec::new()));
        ask(&mut schedule, 0, "main", "a");
        ask(&mut schedule, 900, "main", "b");
        ask(&mut schedule, 900, "main", "b");
        ask(&mut schedule, 950, "other", "c");
        assert_eq!(schedule.take(999), []);
        assert_eq!(schedule.next(), Some(1_000));
        let due = schedule.take(1_000);
        assert_eq!(due.len(), 1);
        assert_eq!(
            (&due[0].0, &due[0].1.why),
            (&key("main"), &vec!["Secret a".to_owned(), "Secret b".to_owned()])
        );
        assert_eq!(schedule.next(), Some(1_950));
    }

    #[test]
    fn an_object_that_is_changed_again_and_again_waits_longer_and_no_other_one_does() {
        let mut schedule = Schedule::default();
        let mut now = 0;
        let mut waits = Vec::new();
        for _ in 0..12 {
            ask(&mut schedule, now, "main", "fought over");
            let at = schedule.next().unwrap();
            waits.push((at - now) / 1_000);
            now = at;
            assert_eq!(schedule.take(now).len(), 1);
        }
        assert_eq!(waits, [1, 1, 2, 4, 8, 16, 32, 64, 128, 256, 300, 300]);
        ask(&mut schedule, now, "main", "fought over");
        ask(&mut schedule, now, "main", "another one");
        assert_eq!(schedule.next(), Some(now + GATHER_MS), "both come back with it");
        now += FORGET_MS;
        schedule.take(now);
        ask(&mut schedule, now, "main", "fought over");
        assert_eq!(schedule.next(), Some(now + GATHER_MS), "it was left alone");
        assert_eq!(schedule.often.len(), 1);
    }
}
