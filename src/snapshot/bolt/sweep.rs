//! Reads a tree in the order of its pages, level by level. The leaves of a database that has been in use for long are
//! spread over the file, and each jump in a compressed one costs megabytes.

use super::page::Page;
use super::tree::DEPTH;
use super::{Bucket, Damage, Db, Error, Source, u64_at};

impl<S: Source> Db<S> {
    /// Passes each row of a bucket to `row`, in any order. Needs 8 bytes for each leaf.
    pub fn rows_unordered<E: From<Error>>(
        &self,
        bucket: &Bucket,
        mut row: impl FnMut(&[u8], &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let root = u64_at(&bucket.value, 0).unwrap_or_default();
        if root == 0 {
            return self.rows(bucket, row);
        }
        let mut level = vec![root];
        for _ in 0..DEPTH {
            let (mut below, mut end) = (Vec::new(), 0);
            for id in level {
                if id < end || below.len() as u64 > self.meta().high_water {
                    return Err(Damage::Twice.at(id).into());
                }
                let page = Page::read(&self.source, self.meta(), id)?;
                end = id + page.overflow + 1;
                for number in 0..page.count {
                    if page.leaf {
                        let leaf = page.leaf(number).ok_or_else(|| Damage::Element.at(id))?;
                        row(leaf.key, leaf.value)?;
                    } else {
                        below.push(page.branch(number).ok_or_else(|| Damage::Element.at(id))?.1);
                    }
                }
            }
            below.sort_unstable();
            level = below;
        }
        level.first().map_or(Ok(()), |id| Err(Damage::Depth.at(*id).into()))
    }
}
