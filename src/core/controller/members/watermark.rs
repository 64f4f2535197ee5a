//! Writes the high-water marks that the statuses of the local members prove (docs/internals/agreement.md).

use crate::controller::Controller;
use crate::controller::durable::{After, Change};
use crate::federation::member::{Incarnation, Mark};
use crate::federation::watermark::Watermark;
use crate::intent::record::Record;

impl Controller {
    /// Writes the high-water marks of the local incarnations, outside their volumes and in the record.
    pub(crate) fn write_high_water_marks(&mut self) {
        let (now, observed) = (self.now, &mut self.observer);
        let seen = |i: &Incarnation| {
            let status = observed.statuses.get(&i.slot).filter(|s| Some(s.member) == i.member)?;
            Some(Mark { term: status.term, index: status.index })
        };
        observed.marks.retain(|id, _| self.record.incarnation(*id).and_then(seen).is_some());
        let mut due = Vec::new();
        for i in &self.record.incarnations {
            let Some(seen) = seen(i) else { continue };
            let watermark = observed.marks.entry(i.id).or_insert_with(|| Watermark::new(i.mark, now));
            due.extend(watermark.observe(seen, now).map(|mark| Incarnation { mark, ..i.clone() }));
        }
        if due.is_empty() {
            return;
        }
        let mut next = Record::clone(&self.record);
        for i in &mut next.incarnations {
            i.mark = due.iter().filter(|new| new.id == i.id).fold(i.mark, |mark, new| mark.max(new.mark));
        }
        let after = After::HighWater(due.iter().map(|i| i.id).collect());
        self.write(due.iter().fold(Change::record(next), Change::mark).after(after));
    }
}
