//! Writes pages and the tree above them.
//!
//! Rows arrive in order, so the pages of a tree follow one another in the file. The disk gets one sequential stream,
//! and no page is written twice.

use std::fs::File;
use std::io::{self, BufWriter, Sink, Write};
use std::os::unix::fs::FileExt as _;

use super::meta::HEADER;
use super::page::{BRANCH, ELEMENT, LEAF, Page};

/// Bytes to write at once.
const CHUNK: usize = 1 << 20;

/// Consecutive pages.
#[derive(Debug)]
pub(super) struct Pages<W> {
    pub(super) out: W,
    pub(super) size: usize,
    /// The number of the next page.
    pub(super) next: u64,
    /// Pages are only counted, not written.
    counted: bool,
    /// The beginning of a page, before its keys and values.
    head: Vec<u8>,
    /// Zeros that fill a page.
    rest: Vec<u8>,
}

/// Writes to a file from an offset on.
#[derive(Debug)]
pub struct OffsetWriter<'a> {
    pub(super) file: &'a File,
    offset: u64,
}

impl<'a> OffsetWriter<'a> {
    pub(super) fn new(file: &'a File, offset: u64) -> BufWriter<Self> {
        BufWriter::with_capacity(CHUNK, Self { file, offset })
    }
}

impl Write for OffsetWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.file.write_at(bytes, self.offset)?;
        self.offset += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The elements of one page.
#[derive(Debug, Default)]
struct Node {
    elements: Vec<Element>,
    /// Keys and values; only keys if pages are just counted.
    data: Vec<u8>,
    /// Size of all keys and values in bytes.
    length: usize,
}

#[derive(Debug, Clone, Copy)]
struct Element {
    /// The child of a branch; in a leaf, whether the value is a bucket.
    word: u64,
    key: usize,
    value: usize,
}

/// A tree that grows at its right edge.
#[derive(Debug, Default)]
pub(super) struct Tree {
    /// The last page of each level, leaves first.
    levels: Vec<Node>,
}

impl<W: Write> Pages<W> {
    pub(super) fn new(out: W, size: usize, next: u64) -> Self {
        Self { out, size, next, counted: false, head: Vec::new(), rest: vec![0; size] }
    }

    /// Counts pages without writing them.
    pub(super) const fn counted(out: W, size: usize, next: u64) -> Self {
        Self { out, size, next, counted: true, head: Vec::new(), rest: Vec::new() }
    }

    fn put(&mut self, node: &Node, leaf: bool) -> io::Result<u64> {
        let id = self.next;
        let pages = node.size().div_ceil(self.size);
        let number =
            |n: usize| u32::try_from(n).map_err(|_| io::Error::other("a row is too large for a page"));
        let count = u16::try_from(node.elements.len()).map_err(io::Error::other)?;
        self.next += pages as u64;
        if self.counted {
            return Ok(id);
        }
        let out = &mut self.head;
        out.clear();
        out.extend(id.to_le_bytes());
        out.extend(if leaf { LEAF } else { BRANCH }.to_le_bytes());
        out.extend(count.to_le_bytes());
        out.extend(number(pages - 1)?.to_le_bytes());
        // Offsets are relative to the element that contains them.
        let mut place = node.elements.len() * ELEMENT;
        for Element { word, key, value } in &node.elements {
            if leaf {
                out.extend(u32::from(*word != 0).to_le_bytes());
            }
            out.extend(number(place)?.to_le_bytes());
            out.extend(number(*key)?.to_le_bytes());
            if leaf {
                out.extend(number(*value)?.to_le_bytes());
            } else {
                out.extend(word.to_le_bytes());
            }
            place = place - ELEMENT + key + value;
        }
        self.out.write_all(out)?;
        self.out.write_all(&node.data)?;
        self.out.write_all(self.rest.get(..pages * self.size - node.size()).unwrap_or_default())?;
        Ok(id)
    }
}

impl Node {
    fn size(&self) -> usize {
        HEADER + self.elements.len() * ELEMENT + self.length
    }

    fn push(&mut self, word: u64, key: &[u8], value: &[u8], counted: bool) {
        self.elements.push(Element { word, key: key.len(), value: value.len() });
        self.length += key.len() + value.len();
        self.data.extend(key);
        if !counted {
            self.data.extend(value);
        }
    }

    fn clear(&mut self) {
        self.elements.clear();
        self.data.clear();
        self.length = 0;
    }

    fn first_key(&self) -> Vec<u8> {
        let length = self.elements.first().map_or(0, |first| first.key);
        self.data.get(..length).unwrap_or_default().to_vec()
    }

    /// Removes the last child of a branch.
    fn without_last(&mut self) -> Option<(Element, Vec<u8>)> {
        let last = self.elements.pop()?;
        let key = self.data.split_off(self.data.len() - last.key);
        self.length -= last.key;
        Some((last, key))
    }
}

impl Tree {
    /// Opens a tree at its right edge, given the last page of each level, the root first. These pages are written
    /// again; all others stay.
    pub(super) fn reopen(path: &[Page], pages: &mut Pages<impl Write>) -> io::Result<Self> {
        let mut tree = Self { levels: path.iter().map(|_| Node::default()).collect() };
        for (level, page) in path.iter().rev().enumerate().rev() {
            if page.leaf {
                for leaf in (0..page.count).filter_map(|number| page.leaf(number)) {
                    tree.push(pages, level, leaf.bucket.into(), leaf.key, leaf.value)?;
                }
            } else {
                // The last child is the next page of the path.
                for (key, child) in (0..page.count - 1).filter_map(|number| page.branch(number)) {
                    tree.push(pages, level, child, key, &[])?;
                }
            }
        }
        Ok(tree)
    }

    /// Adds a row after all others.
    pub(super) fn row(
        &mut self,
        pages: &mut Pages<impl Write>,
        bucket: bool,
        key: &[u8],
        value: &[u8],
    ) -> io::Result<()> {
        self.push(pages, 0, bucket.into(), key, value)
    }

    fn push(
        &mut self,
        pages: &mut Pages<impl Write>,
        level: usize,
        word: u64,
        key: &[u8],
        value: &[u8],
    ) -> io::Result<()> {
        if self.levels.len() <= level {
            self.levels.resize_with(level + 1, Node::default);
        }
        let leaf = level == 0;
        // A branch is written without its last child, and must keep at least two children.
        let least = if leaf { 1 } else { 3 };
        let full = |node: &Node| {
            node.elements.len() >= least && node.size() + ELEMENT + key.len() + value.len() > pages.size
        };
        if self.levels.get(level).is_some_and(full) {
            self.cut(pages, level)?;
        }
        if let Some(node) = self.levels.get_mut(level) {
            node.push(word, key, value, pages.counted);
        }
        Ok(())
    }

    /// Counts a planned leaf, given the length of its first key and its total size.
    pub(super) fn leaf(&mut self, pages: &mut Pages<Sink>, key: usize, size: usize) -> io::Result<()> {
        self.cut(pages, 0)?;
        if self.levels.is_empty() {
            self.levels.push(Node::default());
        }
        if let Some(node) = self.levels.first_mut() {
            // A single element stands for all rows.
            node.elements.push(Element { word: 0, key, value: 0 });
            node.data.resize(key, 0);
            node.length = size - HEADER - ELEMENT;
        }
        Ok(())
    }

    /// Writes the last page of a level and starts the next one.
    pub(super) fn cut(&mut self, pages: &mut Pages<impl Write>, level: usize) -> io::Result<()> {
        let some = self.levels.get_mut(level).filter(|node| !node.elements.is_empty());
        let (leaf, Some(node)) = (level == 0, some) else { return Ok(()) };
        let kept = if leaf { None } else { node.without_last() };
        let (id, first) = (pages.put(node, leaf)?, node.first_key());
        node.clear();
        if let Some((last, key)) = kept {
            node.push(last.word, &key, &[], false);
        }
        self.push(pages, level + 1, id, &first, &[])
    }

    /// Writes the remaining pages. Returns the root.
    pub(super) fn finish(mut self, pages: &mut Pages<impl Write>) -> io::Result<u64> {
        let mut level = 0;
        loop {
            // A tree without rows is one empty leaf.
            let (empty, top) = (Node::default(), level + 1 >= self.levels.len());
            let node = self.levels.get(level).unwrap_or(&empty);
            if let ([only], true) = (node.elements.as_slice(), top && level > 0) {
                return Ok(only.word);
            }
            let (id, first) = (pages.put(node, level == 0)?, node.first_key());
            if top {
                return Ok(id);
            }
            self.push(pages, level + 1, id, &first, &[])?;
            level += 1;
        }
    }
}
