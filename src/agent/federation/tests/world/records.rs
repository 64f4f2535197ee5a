//! The record and the marks of a site, which a test may delete.

use super::*;

#[derive(Debug, Default)]
pub(in crate::federation::tests) struct FakeRecords {
    pub(in crate::federation::tests) stored: Mutex<(Option<Record>, u64)>,
    pub(in crate::federation::tests) fail: AtomicBool,
    pub(in crate::federation::tests) missing: AtomicBool,
    /// The result of writing a deleted record; none = it was not deleted.
    deleted: Mutex<Option<Result<(), Fault>>>,
    /// Whether another replica may have written.
    pub(in crate::federation::tests) contested: AtomicBool,
    pub(in crate::federation::tests) marks: Mutex<BTreeMap<Slot, OutsideMark>>,
}

impl FakeRecords {
    /// Deletes record and marks; later writes have this result.
    pub(in crate::federation::tests) fn delete(&self, writes: Result<(), Fault>) {
        self.stored.lock().unwrap().0 = None;
        self.marks.lock().unwrap().clear();
        *self.deleted.lock().unwrap() = Some(writes);
    }
}

impl Records for FakeRecords {
    async fn load(&self) -> Loaded {
        *self.deleted.lock().unwrap() = None;
        if self.missing.load(Ordering::Relaxed) {
            return Loaded::Missing;
        }
        let mut stored = self.stored.lock().unwrap();
        if let (Some(record), version) = &*stored {
            return Loaded::Found(Box::new(record.clone()), *version);
        }
        stored.1 = 0;
        Loaded::Fresh
    }

    async fn store(&self, record: &Record, version: u64) -> Result<u64, Fault> {
        if self.gone() {
            return Err(Fault::new("deleted"));
        }
        let mut stored = self.stored.lock().unwrap();
        if self.fail.load(Ordering::Relaxed) || stored.1 != version {
            return Err(Fault::new("not written"));
        }
        *stored = (Some(record.clone()), version + 1);
        Ok(version + 1)
    }

    fn gone(&self) -> bool {
        self.deleted.lock().unwrap().is_some()
    }

    async fn restore(&self, record: &Record, forgets: bool) -> Result<Loaded, Fault> {
        self.deleted.lock().unwrap().clone().unwrap()?;
        if forgets {
            return Ok(self.load().await);
        }
        *self.deleted.lock().unwrap() = None;
        let mut stored = self.stored.lock().unwrap();
        if self.contested.load(Ordering::Relaxed) {
            *stored = (None, 0);
            return Ok(Loaded::Missing);
        }
        stored.0 = Some(record.clone());
        Ok(Loaded::Found(Box::new(record.clone()), stored.1))
    }

    async fn mark(&self, slot: &Slot, mark: &OutsideMark) -> Result<(), Fault> {
        self.marks.lock().unwrap().insert(slot.clone(), mark.clone());
        Ok(())
    }

    async fn marked(&self, slot: &Slot) -> Option<OutsideMark> {
        self.marks.lock().unwrap().get(slot).cloned()
    }
}
