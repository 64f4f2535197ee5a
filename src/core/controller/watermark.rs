//! When the high-water mark of a local member is written (docs/design/agreement.md): on a new term, else at most every
//! ten minutes. Only an index below a later one is written, since etcd shows an index before its own fsync of it.

use super::Controller;
use super::durable::{After, Change};
use crate::federation::member::{Incarnation, Mark};
use crate::intent::record::Record;

const PERIOD_MS: u64 = 10 * 60 * 1000;

/// The mark of one incarnation.
#[derive(Debug)]
pub(super) struct Watermark {
    written: Mark,
    written_ms: u64,
    unproven: Mark,
}

impl Watermark {
    fn new(written: Mark, now_ms: u64) -> Self {
        Self { written, written_ms: now_ms, unproven: Mark::default() }
    }

    /// Takes the mark of a status; returns the mark that has to be written now.
    fn observe(&mut self, seen: Mark, now_ms: u64) -> Option<Mark> {
        if seen.index <= self.unproven.index {
            return None;
        }
        let proven = std::mem::replace(&mut self.unproven, seen);
        let mark = self.written.max(proven);
        let old = now_ms.saturating_sub(self.written_ms) >= PERIOD_MS;
        let due = mark.term > self.written.term || (mark.index > self.written.index && old);
        due.then(|| {
            self.written = mark;
            self.written_ms = now_ms;
            mark
        })
    }
}

impl Controller {
    /// Writes the high-water marks of the local incarnations, outside their volumes and in the record.
    pub(super) fn high_water(&mut self) {
        let (now, look) = (self.now, &mut self.look);
        let seen = |i: &Incarnation| {
            let status = look.statuses.get(&i.slot).filter(|s| Some(s.member) == i.member)?;
            Some(Mark { term: status.term, index: status.index })
        };
        look.marks.retain(|id, _| self.record.incarnation(*id).and_then(seen).is_some());
        let mut due = Vec::new();
        for i in &self.record.incarnations {
            let Some(seen) = seen(i) else { continue };
            let watermark = look.marks.entry(i.id).or_insert_with(|| Watermark::new(i.mark, now));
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

#[cfg(test)]
mod tests {
    use crate::id::{Index, Term};

    use super::*;

    fn at(term: u64, index: u64) -> Mark {
        Mark { term: Term(term), index: Index(index) }
    }

    #[test]
    fn only_a_proven_index_is_written_and_seldom() {
        let mut mark = Watermark::new(Mark::default(), 0);
        assert_eq!(mark.observe(at(2, 10), 0), None);
        assert_eq!(mark.observe(at(2, 10), 500), None, "the same index proves nothing");
        assert_eq!(mark.observe(at(2, 11), 1_000), Some(at(2, 10)), "a new term at once");
        assert_eq!(mark.observe(at(2, 90), 2_000), None, "an index alone waits");
        assert_eq!(mark.observe(at(2, 91), 1_000 + PERIOD_MS), Some(at(2, 90)));
        assert_eq!(mark.observe(at(3, 80), 2 * PERIOD_MS), None, "a lower index is no proof");
    }
}
