//! Limits how many etcd clusters bootstrap at a time, so that a hundred applied at once start one after the other
//! instead of all slowly.
//!
//! Only the site that proposes a ballot applies the limit: sites that waited for each other's turn would deadlock.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use crate::id::FederationKey;

/// Bootstraps at a time. Each one starts etcds at several sites, and their first elections need idle disks.
pub const AT_ONCE: usize = 4;
/// After this time, in ms, a bootstrap no longer counts: it waits for something that others may not need.
pub const ROOM_MS: u64 = 120_000;

/// The bootstraps that this site has started, with the local clock at their start.
#[derive(Debug, Clone, Default)]
pub struct Births(Arc<Mutex<BTreeMap<FederationKey, u64>>>);

impl Births {
    /// Whether the etcd of this federation may bootstrap now; once permitted, it may until [`Births::leave`].
    pub fn enter(&self, federation: &FederationKey, now_ms: u64) -> bool {
        let mut underway = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        underway.retain(|_, began| now_ms.saturating_sub(*began) < ROOM_MS);
        if underway.len() >= AT_ONCE && !underway.contains_key(federation) {
            return false;
        }
        underway.entry(federation.clone()).or_insert(now_ms);
        true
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

    #[test]
    fn four_at_a_time_and_none_holds_up_the_others_for_ever() {
        let key = |n: usize| FederationKey {
            namespace: ObjectName::new("etcd").unwrap(),
            name: ObjectName::new(&format!("f{n}")).unwrap(),
        };
        let births = Births::default();
        assert!((0..AT_ONCE).all(|n| births.enter(&key(n), 1_000)));
        assert!(!births.enter(&key(9), 2_000));
        assert!(births.enter(&key(0), 2_000), "it has its turn already");
        births.leave(&key(1));
        assert!(births.enter(&key(9), 3_000));
        assert!(!births.enter(&key(8), 3_000));
        // All but the newest have used up their time.
        assert!(births.enter(&key(8), 1_000 + ROOM_MS));
        assert!(births.clone().enter(&key(7), 1_000 + ROOM_MS));
    }
}
