//! Limits how many etcd clusters bootstrap at a time, so that a hundred applied at once start one after the other
//! instead of all slowly.
//!
//! Only the site that proposes a ballot applies the limit: sites that waited for each other's turn would deadlock.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use crate::id::FederationKey;

/// Bootstraps at a time. Each one starts etcds at several sites, and their first elections need idle disks.
pub const AT_ONCE: usize = 4;
/// After this time without progress, in ms, a bootstrap no longer counts: it waits for something that others may not
/// need. One that is merely slow keeps its place, and one that goes on counts again, or an overloaded site would start
/// ever more of them.
pub const ROOM_MS: u64 = 120_000;

/// The bootstraps that this site has started.
#[derive(Debug, Clone, Default)]
pub struct BootstrapLimit(Arc<Mutex<BTreeMap<FederationKey, Progress>>>);

/// How far a bootstrap has got.
#[derive(Debug)]
struct Progress {
    /// The most additions and promotions that a member list has shown.
    steps: usize,
    /// The local clock when that number last grew, or at the start.
    at_ms: u64,
}

impl BootstrapLimit {
    /// Whether the etcd of this federation may bootstrap now; once permitted, it may until [`BootstrapLimit::leave`].
    pub fn enter(&self, federation: &FederationKey, now_ms: u64) -> bool {
        let mut underway = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let counts = |progress: &Progress| now_ms.saturating_sub(progress.at_ms) < ROOM_MS;
        if underway.get(federation).is_some_and(counts) {
            return true;
        }
        let free = underway.values().filter(|progress| counts(progress)).count() < AT_ONCE;
        if free {
            underway.insert(federation.clone(), Progress { steps: 0, at_ms: now_ms });
        }
        free
    }

    /// Counts a bootstrap that has begun already, whatever the limit says: an earlier agent has permitted it.
    pub fn resume(&self, federation: &FederationKey, now_ms: u64) {
        let mut underway = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        underway.entry(federation.clone()).or_insert(Progress { steps: 0, at_ms: now_ms });
    }

    /// The etcd has so many members, and so many of them vote. A learner that is dropped and added again is no progress.
    pub fn advance(&self, federation: &FederationKey, members: usize, voters: usize, now_ms: u64) {
        let mut underway = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let steps = members + voters;
        if let Some(progress) = underway.get_mut(federation).filter(|progress| progress.steps < steps) {
            *progress = Progress { steps, at_ms: now_ms };
        }
    }

    /// The etcd has all its members, or will not get them: frees its place.
    pub fn leave(&self, federation: &FederationKey) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).remove(federation);
    }
}

#[cfg(test)]
mod tests {
    use crate::id::ObjectName;

    use super::*;

    fn key(n: usize) -> FederationKey {
        FederationKey {
            namespace: ObjectName::new("etcd").unwrap(),
            name: ObjectName::new(&format!("f{n}")).unwrap(),
        }
    }

    #[test]
    fn only_progress_keeps_a_place() {
        let bootstrap_limit = BootstrapLimit::default();
        assert!((0..AT_ONCE).all(|n| bootstrap_limit.enter(&key(n), 0)));
        let all = |members, voters, now_ms| {
            (0..AT_ONCE).for_each(|n| bootstrap_limit.advance(&key(n), members, voters, now_ms));
        };
        all(2, 1, 1_000);
        assert!(!bootstrap_limit.enter(&key(9), ROOM_MS), "a learner was added");
        all(2, 2, ROOM_MS);
        assert!(!bootstrap_limit.enter(&key(9), ROOM_MS + 1_000), "it was promoted");
        all(3, 2, ROOM_MS + 1_000);
        all(2, 2, ROOM_MS + 2_000);
        all(3, 2, ROOM_MS + 3_000);
        bootstrap_limit.advance(&key(8), 3, 2, ROOM_MS + 3_000);
        assert!(!bootstrap_limit.enter(&key(9), 2 * ROOM_MS));
        // The second learner came back, which is no progress; and a federation without a turn has got no place.
        assert!((10..10 + AT_ONCE).all(|n| bootstrap_limit.enter(&key(n), 2 * ROOM_MS + 1_000)));
    }

    #[test]
    fn four_at_a_time_and_none_holds_up_the_others_permanently() {
        let bootstrap_limit = BootstrapLimit::default();
        assert!((0..AT_ONCE).all(|n| bootstrap_limit.enter(&key(n), 1_000)));
        assert!(!bootstrap_limit.enter(&key(9), 2_000));
        assert!(bootstrap_limit.enter(&key(0), 2_000), "it has its turn already");
        bootstrap_limit.leave(&key(1));
        assert!(bootstrap_limit.enter(&key(9), 3_000));
        assert!(!bootstrap_limit.enter(&key(8), 3_000));
        // All but the newest have used up their time.
        assert!(bootstrap_limit.enter(&key(8), 1_000 + ROOM_MS));
        assert!(bootstrap_limit.clone().enter(&key(7), 1_000 + ROOM_MS));
    }
}
