//! Checks that the rows of incremental backups follow each other. The files may overlap.

use crate::Error;
use crate::mvcc::Revision;

/// The position in a sequence of files.
pub(crate) struct Sequence {
    until: Option<u64>,
    /// The last revision so far.
    pub(crate) last: u64,
    /// Ordinal of its last row; `None` until the current file has contributed a row.
    open: Option<u64>,
}

impl Sequence {
    /// Starts with a full snapshot at the revision `last`, whose history is `compacted`.
    pub(crate) fn new(last: u64, compacted: i64, until: Option<u64>) -> Result<Self, Error> {
        let first = compacted.max(1).cast_unsigned();
        match until {
            Some(requested) if requested < first => Err(Error::Before { requested, first }),
            _ => Ok(Self { until, last: last.min(until.unwrap_or(last)), open: None }),
        }
    }

    /// Begins the next file; false if none is needed.
    pub(crate) fn next_file(&mut self) -> bool {
        self.open = None;
        self.until.is_none_or(|until| self.last < until)
    }

    /// Whether a row is the next one, and not one that is known or comes after the end.
    pub(crate) fn admits(&mut self, Revision { main, sub }: Revision) -> Result<bool, Error> {
        if self.until.is_some_and(|until| main > until) {
            return Ok(false);
        }
        let next = self.open.map_or(0, |open| open + 1);
        if self.open.is_some() && main == self.last && sub >= next {
            if sub != next {
                return Err(Error::Damaged("a change inside a revision is missing"));
            }
        } else if main <= self.last {
            return Ok(false);
        } else if main != self.last + 1 || sub != 0 {
            return Err(Error::Gap { after: self.last, found: main });
        }
        (self.last, self.open) = (main, Some(sub));
        Ok(true)
    }

    /// The last revision, if it is the requested one.
    pub(crate) const fn finish(&self) -> Result<u64, Error> {
        match self.until {
            Some(requested) if requested > self.last => Err(Error::Beyond { requested, last: self.last }),
            _ => Ok(self.last),
        }
    }
}
