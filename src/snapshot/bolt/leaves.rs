//! Plans the leaves of a bucket before it is written, starting at its last row.

use super::meta::HEADER;
use super::page::ELEMENT;

/// Leaves that are as full as possible, the last one first.
#[derive(Debug)]
pub struct Leaves {
    page_size: usize,
    full: Vec<Leaf>,
}

/// There are many leaves, so each takes only 8 bytes.
#[derive(Debug)]
struct Leaf {
    /// Its size in bytes, which may exceed a page.
    size: u32,
    rows: u16,
    /// Length of its first key in bytes.
    key: u16,
}

impl Leaves {
    /// An empty plan.
    pub const fn new(page_size: u32) -> Self {
        Self { page_size: page_size as usize, full: Vec::new() }
    }

    /// Discards the plan.
    pub fn clear(&mut self) {
        self.full.clear();
    }

    /// Adds a row before all others. A row that is too large for a page is reported when it is written.
    pub fn row(&mut self, key: &[u8], value: &[u8]) {
        let more = ELEMENT + key.len() + value.len();
        let size = |size: usize| u32::try_from(size).unwrap_or(u32::MAX);
        let key = u16::try_from(key.len()).unwrap_or(u16::MAX);
        match self.full.last_mut() {
            Some(leaf) if leaf.size as usize + more <= self.page_size => {
                *leaf = Leaf { size: leaf.size + size(more), rows: leaf.rows + 1, key };
            }
            _ => self.full.push(Leaf { size: size(HEADER + more), rows: 1, key }),
        }
    }

    /// The length of the first key and the total size of each leaf, in order.
    pub(super) fn each(&self) -> impl Iterator<Item = (usize, usize)> {
        self.full.iter().rev().map(|leaf| (leaf.key.into(), leaf.size as usize))
    }

    /// Whether each row, in order, is the first of a leaf.
    pub fn begins(&self) -> impl Iterator<Item = bool> {
        self.full.iter().rev().flat_map(|leaf| (0..leaf.rows).map(|row| row == 0))
    }
}
