//! Which high-water mark is written, and when, by a supervisor and by its agent
//! (docs/internals/agreement.md).

use crate::federation::member::Mark;
use crate::id::Term;

/// Shortest interval between two writes while the term stays the same.
const PERIOD_MS: u64 = 10 * 60 * 1000;

/// The mark of a running etcd. An index counts only after a higher one was read, since etcd may report an index before
/// its own fsync of it. The term is confirmed together with the index.
#[derive(Debug)]
pub struct Watermark {
    written: Mark,
    written_ms: u64,
    unproven: Option<Mark>,
    /// The highest term that was read. A log may show it before the index has risen.
    term: Term,
}

impl Watermark {
    /// Starts from the mark in the record.
    pub fn new(written: Mark, now_ms: u64) -> Self {
        Self { written, written_ms: now_ms, unproven: None, term: written.term }
    }

    /// Whether another reading could lead to a write.
    pub fn due(&self, now_ms: u64) -> bool {
        self.unproven.is_none()
            || self.term > self.written.term
            || now_ms.saturating_sub(self.written_ms) >= PERIOD_MS
    }

    /// Takes a mark that was read from the log or from a status. Returns the mark to write, if one is due.
    pub fn observe(&mut self, seen: Mark, now_ms: u64) -> Option<Mark> {
        self.term = self.term.max(seen.term);
        let proven = match self.unproven {
            None => {
                self.unproven = Some(seen);
                return None;
            }
            // No progress, or an older directory, which the guard detects.
            Some(before) if seen.index <= before.index => return None,
            Some(before) => before,
        };
        self.unproven = Some(seen);
        let mark = self.written.max(proven);
        let due = mark.term > self.written.term
            || (mark.index > self.written.index && now_ms.saturating_sub(self.written_ms) >= PERIOD_MS);
        due.then(|| {
            self.written = mark;
            self.written_ms = now_ms;
            mark
        })
    }
}

#[cfg(test)]
mod tests {
    use crate::id::Index;

    use super::*;

    fn at(term: u64, index: u64) -> Mark {
        Mark { term: Term(term), index: Index(index) }
    }

    #[test]
    fn only_an_index_below_a_later_one_is_written() {
        let mut mark = Watermark::new(at(0, 0), 0);
        assert!(mark.due(0));
        assert_eq!(mark.observe(at(2, 10), 0), None);
        assert_eq!(mark.observe(at(2, 10), 1000), None, "seen twice is not proven");
        assert!(mark.due(1000));
        assert_eq!(mark.observe(at(2, 11), 2000), Some(at(2, 10)), "a new term at once");
        assert!(!mark.due(3000));
        assert_eq!(mark.observe(at(2, 50), 3000), None, "an index alone waits");
        assert!(mark.due(2000 + PERIOD_MS));
        assert_eq!(mark.observe(at(2, 90), 2000 + PERIOD_MS), Some(at(2, 50)));
        assert_eq!(mark.observe(at(3, 91), 2001 + PERIOD_MS), None, "the new term is not proven yet");
        assert!(mark.due(2001 + PERIOD_MS));
        assert_eq!(mark.observe(at(3, 92), 2002 + PERIOD_MS), Some(at(3, 91)));
    }

    #[test]
    fn a_new_term_with_the_old_index_asks_for_further_readings() {
        let mut mark = Watermark::new(at(2, 10), 0);
        assert_eq!(mark.observe(at(2, 20), 0), None);
        assert!(!mark.due(0));
        assert_eq!(mark.observe(at(3, 20), 0), None);
        assert!(mark.due(0));
        assert_eq!(mark.observe(at(3, 21), 0), None);
        assert_eq!(mark.observe(at(3, 22), 0), Some(at(3, 21)));
        assert!(!mark.due(0));
    }

    #[test]
    fn the_mark_never_sinks() {
        let mut mark = Watermark::new(at(5, 500), 0);
        assert_eq!(mark.observe(at(2, 10), 0), None);
        assert_eq!(mark.observe(at(2, 11), PERIOD_MS), None);
        assert_eq!(mark.observe(at(6, 400), PERIOD_MS), None);
        assert_eq!(mark.observe(at(6, 401), PERIOD_MS), Some(at(6, 500)));
    }
}
