//! The objects of one federation, from the events of watches and the answers to writes, in any order. Pure.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_api::manifest::Manifest;
use quorate_core::reason::Reason;

use super::seen::{Applied, Role, Seen};
use crate::declared::Declared;
use crate::objects::Id;

/// Changes by other clients within this time are combined.
const GATHER_MS: u64 = 1_000;
/// The longest delay for an object that is changed again and again.
const LONGEST_MS: u64 = 5 * 60 * 1_000;
/// After this time without a change an object starts with the shortest delay again.
const FORGET_MS: u64 = 10 * 60 * 1_000;

/// An object that another client has changed or deleted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Disturbance {
    pub(crate) id: Id,
    /// What the agent had applied; none for an object that the controller writes.
    pub(crate) digest: Option<u64>,
    /// It is not restored before this time, which grows while two clients fight over it.
    pub(crate) due_ms: u64,
    times: u32,
}

/// What the API server has of one federation.
#[derive(Debug, Clone, Default)]
pub(crate) struct Objects {
    pub(crate) declared: Option<Arc<Declared>>,
    /// The last valid spec. It stays effective while the object is rejected or missing.
    pub(crate) manifest: Option<Arc<Manifest>>,
    /// The Secrets of other programs that this spec names, and a count of their changes.
    pub(super) references: Vec<String>,
    pub(crate) reference_changes: u64,
    pub(crate) all: BTreeMap<Id, Seen>,
    pub(crate) disturbances: Vec<Disturbance>,
    /// Why they are not as desired, for the status.
    pub(crate) failure: Option<Box<Reason>>,
}

impl Objects {
    pub(crate) fn role(&self, id: &Id) -> Option<&Role> {
        self.all.get(id).map(|seen| seen.role.as_ref())
    }

    /// Those that are not being deleted.
    pub(crate) fn roles(&self) -> impl Iterator<Item = (&Id, &Role)> {
        self.all.iter().filter(|(_, seen)| !seen.deleting).map(|(id, seen)| (id, seen.role.as_ref()))
    }

    pub(crate) fn disturb(&mut self, id: &Id, digest: Option<u64>, now_ms: u64) {
        self.disturbances.retain(|old| now_ms < old.due_ms + FORGET_MS);
        let times = self.disturbances.extract_if(.., |old| old.id == *id).next().map_or(0, |old| old.times);
        // The second change waits no longer than the first: an operator may be testing whether the object is restored.
        let due_ms = now_ms + (GATHER_MS << times.saturating_sub(1).min(16)).min(LONGEST_MS);
        self.disturbances.push(Disturbance { id: id.clone(), digest, due_ms, times: times + 1 });
    }

    fn lost(&mut self, id: &Id, old: &Seen, now_ms: u64) {
        match old.applied {
            _ if *old.role == Role::Kept => self.disturb(id, None, now_ms),
            Applied::As(digest) => self.disturb(id, Some(digest), now_ms),
            Applied::Never | Applied::Unsure => {}
        }
    }

    /// Takes a state of an object, unless a newer one is known. Returns whether that may change a decision.
    pub(super) fn put(&mut self, id: &Id, mut new: Seen, now_ms: u64) -> bool {
        let Some(old) = self.all.get_mut(id) else {
            self.all.insert(id.clone(), new);
            return true;
        };
        let confirmed = new.unconfirmed_ms.is_none();
        // A new list counts in any case: the etcd of the API server may have been restored.
        if new.version < old.version && (old.listed || !confirmed) {
            return false;
        }
        if !confirmed {
            new.listed = old.listed;
            new.unconfirmed_ms = old.unconfirmed_ms.and(new.unconfirmed_ms);
        }
        let changed = if *new.role == Role::Kept {
            // The time tells that it was not a write of the controller.
            new.owned.fields != old.owned.fields && new.owned.written <= old.owned.written
        } else {
            (new.owned, new.generation) != (old.owned, old.generation)
        };
        let changed = changed || new.uid != old.uid;
        new.applied = if changed { Applied::Unsure } else { old.applied };
        let matters =
            changed || (new.deleting, new.dependent, &new.role) != (old.deleting, old.dependent, &old.role);
        let old = std::mem::replace(old, new);
        if changed {
            self.lost(id, &old, now_ms);
        }
        matters
    }

    /// Takes a deletion at a version, unless the object was created again since. Returns whether it was known.
    pub(super) fn remove(&mut self, id: &Id, version: u64, now_ms: u64) -> bool {
        let old = self.all.extract_if(id.clone()..=id.clone(), |_, old| old.version <= version).next();
        old.inspect(|(_, old)| self.lost(id, old, now_ms)).is_some()
    }

    /// Announces a write or a deletion by the agent: it may take effect without an answer.
    pub(crate) fn doubt(&mut self, id: &Id) {
        self.all.entry(id.clone()).and_modify(|seen| seen.applied = Applied::Unsure);
    }

    /// Takes the answer to a write, with the digest of the body if that was applied.
    pub(crate) fn written(&mut self, id: &Id, answer: &Seen, digest: Option<u64>, now_ms: u64) {
        self.put(id, Seen { unconfirmed_ms: Some(now_ms), ..answer.clone() }, now_ms);
        let same = |seen: &&mut Seen| {
            (&seen.uid, seen.owned, seen.generation) == (&answer.uid, answer.owned, answer.generation)
        };
        match (self.all.get_mut(id).filter(same), digest) {
            (Some(seen), Some(digest)) => seen.applied = Applied::As(digest),
            // Another client was faster than the answer.
            (None, Some(_)) => self.disturb(id, digest, now_ms),
            (_, None) => {}
        }
    }

    /// Takes the answer to the deletion of the object with this uid. The watch reports its end.
    pub(crate) fn deleted(&mut self, id: &Id, uid: &str) {
        match self.all.get_mut(id).filter(|seen| *seen.uid == *uid) {
            Some(seen) if seen.unconfirmed_ms.is_some() => drop(self.all.remove(id)),
            Some(seen) => seen.deleting = true,
            None => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::objects::Kind;

    #[test]
    fn an_object_that_is_changed_again_and_again_waits_longer_and_no_other_one_does() {
        let (mut objects, mut now_ms) = (Objects::default(), 0);
        let mut wait = |name, after_ms| {
            let start_ms = now_ms + after_ms;
            objects.disturb(&Kind::Secret.named(name), Some(1), start_ms);
            now_ms = objects.disturbances.last().unwrap().due_ms;
            (now_ms - start_ms) / 1_000
        };
        assert_eq!(
            [(); 12].map(|()| wait("fought-over", 0)),
            [1, 1, 2, 4, 8, 16, 32, 64, 128, 256, 300, 300]
        );
        assert_eq!(wait("another", 0), 1);
        assert_eq!(wait("fought-over", FORGET_MS), 1, "it was left alone");
    }
}
