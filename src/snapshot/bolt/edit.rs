//! Changes a database that no process has open: appends new pages, and then writes meta pages that refer to them.
//!
//! Replaced pages are not added to a list of free pages: etcd opens its database in a mode that finds them. The changes
//! take effect with [`Edit::commit`]. To survive a loss of power, the caller must sync the file afterwards.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufWriter, Sink, Write};
use std::os::unix::fs::FileExt as _;

use super::leaves::Leaves;
use super::node::{OffsetWriter, Pages, Tree};
use super::{Db, Error, Meta};

/// Number of meta pages at the beginning.
const METAS: u64 = 2;

/// Rows of a small bucket.
pub type Rows = BTreeMap<Vec<u8>, Vec<u8>>;

/// A change of a file, or a new database as a stream.
#[derive(Debug)]
pub struct Edit<W> {
    meta: Meta,
    pages: Pages<W>,
    /// The values of the top level: the first page and a sequence, and for a small bucket its page.
    buckets: Rows,
}

/// The end of a bucket, to which rows are added.
#[derive(Debug, Default)]
pub struct Tail {
    tree: Tree,
    sequence: [u8; 8],
}

impl<'a> Edit<BufWriter<OffsetWriter<'a>>> {
    /// Creates an empty database in an empty file.
    pub fn create(file: &'a File, page_size: u32) -> Self {
        Self::stream(OffsetWriter::new(file, METAS * u64::from(page_size)), page_size)
    }

    /// Opens an existing database.
    pub fn open(file: &'a File) -> Result<Self, Error> {
        let db = Db::open(file, file.metadata()?.len())?;
        let meta = *db.meta();
        let buckets = db.buckets()?.into_iter().map(|bucket| (bucket.name, bucket.value)).collect();
        let end = OffsetWriter::new(file, meta.high_water * u64::from(meta.page_size));
        Ok(Self { meta, pages: Pages::new(end, meta.page_size as usize, meta.high_water), buckets })
    }

    /// Opens the end of a bucket, after its existing rows.
    pub fn tail(&mut self, name: &[u8]) -> Result<Tail, Error> {
        self.tail_before(name, None)
    }

    /// The same without the rows from the key `end` on.
    pub fn tail_before(&mut self, name: &[u8], end: Option<&[u8]>) -> Result<Tail, Error> {
        let Some(value) = self.buckets.get(name) else { return Ok(Tail::default()) };
        let sequence = value.get(8..).and_then(|rest| rest.first_chunk()).copied().unwrap_or_default();
        let path = Db::at(self.pages.out.get_ref().file, self.meta).right_edge(value, end)?;
        Ok(Tail { tree: Tree::reopen(&path, &mut self.pages)?, sequence })
    }

    /// Writes the meta pages, which makes the changes effective, and cuts the file off after the last page.
    pub fn commit(self) -> io::Result<()> {
        let (meta, out) = self.finish()?;
        let file = out.get_ref().file;
        file.write_all_at(&meta.pages(), 0)?;
        file.set_len(meta.high_water * u64::from(meta.page_size))
    }
}

impl Edit<Sink> {
    /// Counts the pages that [`Edit::stream`] would write. Only the result of [`Edit::finish`] matters.
    pub fn plan(page_size: u32) -> Self {
        Self::new(Pages::counted(io::sink(), page_size as usize, METAS))
    }

    /// Counts the leaves of a bucket.
    pub fn leaves(&mut self, tail: &mut Tail, leaves: &Leaves) -> io::Result<()> {
        leaves.each().try_for_each(|(key, size)| tail.tree.leaf(&mut self.pages, key, size))
    }
}

impl<W: Write> Edit<W> {
    /// Starts a new database without its meta pages: they state where it ends, which is not known yet.
    pub fn stream(out: W, page_size: u32) -> Self {
        Self::new(Pages::new(out, page_size as usize, METAS))
    }

    fn new(pages: Pages<W>) -> Self {
        let page_size = u32::try_from(pages.size).unwrap_or_default();
        let meta = Meta { page_size, root: 0, high_water: METAS, txid: 1 };
        Self { meta, pages, buckets: Rows::new() }
    }

    /// Adds a row, which must come after all others of the bucket.
    pub fn push(&mut self, tail: &mut Tail, key: &[u8], value: &[u8]) -> io::Result<()> {
        tail.tree.row(&mut self.pages, false, key, value)
    }

    /// Ends a leaf before the next row, even if that one still fits: see [`Leaves::begins`].
    pub fn cut(&mut self, tail: &mut Tail) -> io::Result<()> {
        tail.tree.cut(&mut self.pages, 0)
    }

    /// Completes a bucket, which replaces its previous content.
    pub fn close(&mut self, name: &[u8], tail: Tail) -> io::Result<()> {
        let root = tail.tree.finish(&mut self.pages)?;
        self.buckets.insert(name.to_vec(), [root.to_le_bytes(), tail.sequence].concat());
        Ok(())
    }

    /// Replaces the rows of a bucket.
    pub fn replace(&mut self, name: &[u8], rows: &Rows) -> io::Result<()> {
        let mut tail = Tail::default();
        for (key, value) in rows {
            self.push(&mut tail, key, value)?;
        }
        self.close(name, tail)
    }

    /// Writes the remaining pages. Returns the content of the meta pages.
    pub fn finish(mut self) -> io::Result<(Meta, W)> {
        let mut top = Tree::default();
        for (name, value) in &self.buckets {
            top.row(&mut self.pages, true, name, value)?;
        }
        let root = top.finish(&mut self.pages)?;
        self.pages.out.flush()?;
        let meta = Meta { root, high_water: self.pages.next, txid: self.meta.txid + 1, ..self.meta };
        Ok((meta, self.pages.out))
    }
}
