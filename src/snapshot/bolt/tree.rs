//! Reads the trees of a file: the buckets, and the rows of each in order.

use std::mem;
use std::ops::Range;

use super::page::{Page, exists, load, together};
use super::{Damage, Error, Meta, Source, u64_at};
use crate::ahead::{Give, ahead};

/// Maximum depth, which no file that fits on a disk reaches.
pub(super) const DEPTH: usize = 32;
/// Offset of the page of a small bucket in its value.
const INLINE: usize = 16;
/// Bytes of leaves to read before they are processed.
const AHEAD: usize = 1 << 20;
/// Pages within this distance are read at once: between them are mostly overflow pages of large values.
const NEAR: u64 = 16;

/// A database that is not changed while it is read.
#[derive(Debug)]
pub struct Db<S> {
    pub(super) source: S,
    meta: Meta,
}

/// A bucket of the top level.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bucket {
    /// Its name.
    pub name: Vec<u8>,
    /// Its value in the leaf above: the first page and a sequence, and for a small bucket the rows themselves.
    pub(super) value: Vec<u8>,
}

/// Leaves that are processed together.
#[derive(Debug, Default)]
struct Leaves {
    /// A reused buffer, which may be longer than its content.
    bytes: Vec<u8>,
    /// Length of the content.
    filled: usize,
    /// The page number of each leaf, and its range in `bytes`.
    places: Vec<(u64, Range<usize>)>,
}

/// Reads the pages of one tree.
struct Walk<'a, S> {
    db: &'a Db<S>,
    /// From the last row to the first one.
    back: bool,
    /// On the way forward, pages that only have rows before this key are skipped.
    from: &'a [u8],
    /// Pages that were read, one bit for each.
    seen: Vec<u64>,
}

/// Passes on the rows of one tree and checks their order.
struct InOrder {
    back: bool,
    /// The previous key.
    last: Option<Vec<u8>>,
}

impl<S: Source> Db<S> {
    /// Opens the database in the first `length` bytes of the source: the checksum after it in a snapshot is not part of
    /// bbolt's format.
    pub fn open(source: S, length: u64) -> Result<Self, Error> {
        let meta = Meta::find(&source, length)?;
        Ok(Self { source, meta })
    }

    /// Opens a database whose meta page is known.
    pub(super) const fn at(source: S, meta: Meta) -> Self {
        Self { source, meta }
    }

    /// Its current meta page.
    pub const fn meta(&self) -> &Meta {
        &self.meta
    }

    /// The buckets of the top level, in order of their names.
    pub fn buckets(&self) -> Result<Vec<Bucket>, Error> {
        let mut buckets = Vec::new();
        self.tree(self.meta.root, false, b"", &mut |bucket, name: &[u8], value: &[u8]| {
            if !bucket || value.len() < INLINE {
                return Err(Damage::Content("a bucket was expected").at(self.meta.root));
            }
            buckets.push(Bucket { name: name.to_vec(), value: value.to_vec() });
            Ok::<(), Error>(())
        })?;
        Ok(buckets)
    }

    /// Passes each row of a bucket to `row`, in order.
    pub fn rows<E: From<Error>>(
        &self,
        bucket: &Bucket,
        row: impl FnMut(&[u8], &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        self.walk(bucket, false, b"", row)
    }

    /// Passes each row of a bucket from a key on to `row`, in order. Pages before it are not read.
    pub fn rows_from<E: From<Error>>(
        &self,
        bucket: &Bucket,
        from: &[u8],
        mut row: impl FnMut(&[u8], &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        self.walk(bucket, false, from, |key, value| if key < from { Ok(()) } else { row(key, value) })
    }

    /// Passes each row of a bucket to `row`, the last one first.
    pub fn rows_back<E: From<Error>>(
        &self,
        bucket: &Bucket,
        row: impl FnMut(&[u8], &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        self.walk(bucket, true, b"", row)
    }

    fn walk<E: From<Error>>(
        &self,
        bucket: &Bucket,
        back: bool,
        from: &[u8],
        mut row: impl FnMut(&[u8], &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let root = u64_at(&bucket.value, 0).unwrap_or_default();
        let mut plain = |bucket: bool, key: &[u8], value: &[u8]| {
            if bucket {
                return Err(Damage::Content("a bucket inside a bucket").at(root).into());
            }
            row(key, value)
        };
        if root != 0 {
            return self.tree(root, back, from, &mut plain);
        }
        InOrder { back, last: None }.leaf(self.meta.root, &self.inline(&bucket.value)?, &mut plain)
    }

    /// Another thread reads the pages while the rows are processed. A single page does not need one.
    fn tree<E: From<Error>>(
        &self,
        root: u64,
        back: bool,
        from: &[u8],
        row: &mut impl FnMut(bool, &[u8], &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut rows = InOrder { back, last: None };
        let mut walk = Walk { db: self, back, from, seen: Vec::new() };
        let top = Page::read(&self.source, &self.meta, root)?;
        walk.enter(root, &top, None)?;
        if top.leaf {
            return rows.leaf(root, &top, row);
        }
        ahead(
            |give| {
                let mut leaves = Leaves::default();
                walk.below(root, &top, 0, &mut leaves, give)?;
                give(leaves).map(drop)
            },
            |leaves| {
                leaves.places.iter().try_for_each(|(id, place)| {
                    let bytes = leaves.bytes.get(place.clone()).unwrap_or_default();
                    rows.leaf(*id, &Page::parse(bytes).map_err(|damage| damage.at(*id))?, row)
                })
            },
        )
    }

    /// The page inside the value of a small bucket.
    fn inline(&self, value: &[u8]) -> Result<Page, Error> {
        let page = Page::parse(value.get(INLINE..).unwrap_or_default().to_vec());
        let leaf = page.and_then(|page| if page.leaf { Ok(page) } else { Err(Damage::Kind) });
        leaf.map_err(|damage| damage.at(self.meta.root))
    }

    /// The key of the last row of a bucket.
    pub fn last_key(&self, bucket: &Bucket) -> Result<Option<Vec<u8>>, Error> {
        let path = self.right_edge(&bucket.value, None)?;
        let leaf = path.last().and_then(|page| page.leaf(page.count.checked_sub(1)?));
        Ok(leaf.map(|leaf| leaf.key.to_vec()))
    }

    /// The last page of each level of a bucket, the root first, as if it had no rows from the key `end` on.
    pub(super) fn right_edge(&self, bucket: &[u8], end: Option<&[u8]>) -> Result<Vec<Page>, Error> {
        let mut id = u64_at(bucket, 0).unwrap_or_default();
        if id == 0 {
            return Ok(vec![self.inline(bucket)?.before(end)]);
        }
        let mut path = Vec::new();
        while path.len() < DEPTH {
            let page = Page::read(&self.source, &self.meta, id)?.before(end);
            let child = page.count.checked_sub(1).and_then(|last| page.branch(last)).map(|(_, child)| child);
            let leaf = page.leaf;
            path.push(page);
            if leaf {
                return Ok(path);
            }
            id = child.ok_or_else(|| Damage::Element.at(id))?;
        }
        Err(Damage::Depth.at(id))
    }
}

impl Damage {
    pub(super) fn at(self, page: u64) -> Error {
        Error::Damaged { page, damage: self }
    }
}

/// The numbers of `count` elements in the order of a walk.
fn order(back: bool, count: usize) -> impl Iterator<Item = usize> {
    (0..count).map(move |number| if back { count - 1 - number } else { number })
}

impl Leaves {
    /// Finds a page with its overflow pages. It starts at `begin`, and the bytes up to `end` were read; if that is not
    /// all of it, the page is read again as a whole.
    fn whole(
        &mut self,
        db: &Db<impl Source>,
        id: u64,
        begin: usize,
        end: usize,
    ) -> Result<Range<usize>, Error> {
        let pages = together(self.bytes.get(begin..end).unwrap_or_default(), &db.meta, id)?;
        let length = usize::try_from(pages * u64::from(db.meta.page_size)).unwrap_or(usize::MAX);
        if length <= end - begin {
            return Ok(begin..begin + length);
        }
        let begin = self.filled;
        self.filled = load(&db.source, &db.meta, id, pages, (&mut self.bytes, begin))?;
        Ok(begin..self.filled)
    }

    /// Passes the leaves on to be processed.
    fn full(&mut self, give: Give<'_, Self, Error>) -> Result<(), Error> {
        let used = give(mem::take(self))?;
        // A buffer that grew for a very large value is discarded.
        if used.bytes.capacity() <= 2 * AHEAD {
            *self = used;
            self.filled = 0;
            self.places.clear();
        }
        Ok(())
    }
}

impl<S: Source> Walk<'_, S> {
    /// Marks a page and its overflow pages as read, and checks its first key. `first` is that key in the branch above.
    fn enter(&mut self, id: u64, page: &Page<impl AsRef<[u8]>>, first: Option<&[u8]>) -> Result<(), Error> {
        for part in id..=id + page.overflow {
            // Below the high-water mark, and so within the file.
            let word = usize::try_from(part / 64).unwrap_or(usize::MAX);
            if self.seen.len() <= word {
                self.seen.resize(word + 1, 0);
            }
            let bits = self.seen.get_mut(word).ok_or_else(|| Damage::Beyond.at(id))?;
            if *bits & (1 << (part % 64)) != 0 {
                return Err(Damage::Twice.at(id));
            }
            *bits |= 1 << (part % 64);
        }
        let begins = if page.leaf { page.leaf(0).map(|leaf| leaf.key) } else { page.branch(0).map(|b| b.0) };
        match begins {
            // Only the root of an empty bucket may be empty.
            _ if page.count == 0 && !(page.leaf && first.is_none()) => Err(Damage::Empty.at(id)),
            None if page.count > 0 => Err(Damage::Element.at(id)),
            _ if first.is_some() && begins != first => Err(Damage::FirstKey.at(id)),
            _ => Ok(()),
        }
    }

    /// Passes on the leaves below a branch, many at a time.
    fn below(
        &mut self,
        id: u64,
        branch: &Page,
        depth: usize,
        leaves: &mut Leaves,
        give: Give<'_, Leaves, Error>,
    ) -> Result<(), Error> {
        if depth == DEPTH {
            return Err(Damage::Depth.at(id));
        }
        let (db, mut children) = (self.db, Vec::with_capacity(branch.count));
        for number in order(self.back, branch.count) {
            let (key, child) = branch.branch(number).ok_or_else(|| Damage::Element.at(id))?;
            if !self.back && branch.branch(number + 1).is_some_and(|(next, _)| next <= self.from) {
                continue;
            }
            if !exists(&db.meta, child) {
                return Err(Damage::Beyond.at(child));
            }
            children.push((key, child));
        }
        // Branches are read one by one, because they are not next to each other.
        let (mut next, mut near) = (0, NEAR);
        while let Some(rest) = children.get(next..).filter(|rest| !rest.is_empty()) {
            let (count, pages) = close(rest, near, AHEAD as u64 / u64::from(db.meta.page_size));
            let begin = leaves.filled;
            let end =
                load(&db.source, &db.meta, pages.start, pages.end - pages.start, (&mut leaves.bytes, begin))?;
            leaves.filled = end;
            for (key, child) in rest.iter().take(count) {
                next += 1;
                let before = usize::try_from(child - pages.start).unwrap_or(usize::MAX);
                let place = leaves.whole(db, *child, begin + before * db.meta.page_size as usize, end)?;
                let bytes = leaves.bytes.get(place.clone()).unwrap_or_default();
                let page = Page::parse(bytes).map_err(|damage| damage.at(*child))?;
                self.enter(*child, &page, Some(key))?;
                if page.leaf {
                    leaves.places.push((*child, place));
                } else {
                    near = 0;
                    let page = Page::parse(bytes.to_vec()).map_err(|damage| damage.at(*child))?;
                    self.below(*child, &page, depth + 1, leaves, give)?;
                    break;
                }
            }
            if leaves.filled >= AHEAD {
                leaves.full(give)?;
            }
        }
        Ok(())
    }
}

/// How many of these children, from the first one on, are close enough to be read at once, and the pages from the
/// lowest to the highest of them.
fn close(children: &[(&[u8], u64)], near: u64, most: u64) -> (usize, Range<u64>) {
    let mut ids = children.iter().map(|(_, id)| *id);
    let mut last = ids.next().unwrap_or_default();
    let (mut count, mut pages) = (1, last..last + 1);
    for id in ids {
        let with = pages.start.min(id)..pages.end.max(id + 1);
        if id.abs_diff(last) > near || with.end - with.start > most {
            break;
        }
        (last, count, pages) = (id, count + 1, with);
    }
    (count, pages)
}

impl InOrder {
    fn leaf<E: From<Error>>(
        &mut self,
        id: u64,
        page: &Page<impl AsRef<[u8]>>,
        row: &mut impl FnMut(bool, &[u8], &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        for number in order(self.back, page.count) {
            let leaf = page.leaf(number).ok_or_else(|| Damage::Element.at(id))?;
            if self
                .last
                .as_deref()
                .is_some_and(|last| if self.back { last <= leaf.key } else { last >= leaf.key })
            {
                return Err(Damage::Order.at(id).into());
            }
            let last = self.last.get_or_insert_default();
            last.clear();
            last.extend_from_slice(leaf.key);
            row(leaf.bucket, leaf.key, leaf.value)?;
        }
        Ok(())
    }
}
