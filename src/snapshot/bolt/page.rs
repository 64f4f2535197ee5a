//! One page of a tree: its header and its elements.

use super::meta::HEADER;
use super::{Damage, Error, Meta, Source, u16_at, u32_at, u64_at};

pub(super) const BRANCH: u16 = 1;
pub(super) const LEAF: u16 = 2;
/// Size of an element of a branch or a leaf.
pub(super) const ELEMENT: usize = 16;

/// A page with its overflow pages.
#[derive(Debug)]
pub(super) struct Page<B = Vec<u8>> {
    pub(super) leaf: bool,
    /// Number of elements.
    pub(super) count: usize,
    /// Number of overflow pages.
    pub(super) overflow: u64,
    bytes: B,
}

/// An element of a leaf.
#[derive(Debug, Clone, Copy)]
pub(super) struct Leaf<'a> {
    pub(super) bucket: bool,
    pub(super) key: &'a [u8],
    pub(super) value: &'a [u8],
}

/// Whether a tree may refer to this page: the first two are the meta pages.
pub(super) const fn exists(meta: &Meta, id: u64) -> bool {
    id >= 2 && id < meta.high_water
}

/// Reads existing pages into the buffer from a position on. Returns the position after them. The buffer never shrinks:
/// filling it with zeros again takes longer than some reads.
pub(super) fn load(
    source: &impl Source,
    meta: &Meta,
    id: u64,
    count: u64,
    (bytes, begin): (&mut Vec<u8>, usize),
) -> Result<usize, Error> {
    let size = u64::from(meta.page_size);
    let length = usize::try_from(count * size).map_err(|_| Damage::Beyond.at(id))?;
    let end = begin + length;
    if bytes.len() < end {
        bytes.resize(end, 0);
    }
    source.read_at(bytes.get_mut(begin..end).unwrap_or_default(), id * size)?;
    Ok(end)
}

/// The number of pages that belong together, according to the header of the first one.
pub(super) fn together(bytes: &[u8], meta: &Meta, id: u64) -> Result<u64, Error> {
    if u64_at(bytes, 0) != Some(id) {
        return Err(Damage::OtherId.at(id));
    }
    let overflow = Page::parse(bytes).map_err(|damage| damage.at(id))?.overflow;
    // Not more than the file has.
    if overflow < meta.high_water - id { Ok(overflow + 1) } else { Err(Damage::Beyond.at(id)) }
}

impl Page {
    /// Without the elements from a key on. A branch that has no others becomes an empty leaf.
    pub(super) fn before(self, end: Option<&[u8]>) -> Self {
        let key =
            |at| if self.leaf { self.leaf(at).map(|leaf| leaf.key) } else { self.branch(at).map(|b| b.0) };
        match end.and_then(|_| (0..self.count).find(|at| key(*at) >= end)) {
            Some(count) => Self { count, leaf: self.leaf || count == 0, ..self },
            None => self,
        }
    }

    /// Reads a page of a tree.
    pub(super) fn read(source: &impl Source, meta: &Meta, id: u64) -> Result<Self, Error> {
        if !exists(meta, id) {
            return Err(Damage::Beyond.at(id));
        }
        let mut bytes = Vec::new();
        let end = load(source, meta, id, 1, (&mut bytes, 0))?;
        let more = together(&bytes, meta, id)? - 1;
        if more > 0 {
            load(source, meta, id + 1, more, (&mut bytes, end))?;
        }
        Self::parse(bytes).map_err(|damage| damage.at(id))
    }
}

impl<B: AsRef<[u8]>> Page<B> {
    /// Parses a page in memory. The page of a small bucket is part of the leaf that contains the bucket.
    pub(super) fn parse(bytes: B) -> Result<Self, Damage> {
        let head = bytes.as_ref();
        let head = || Some((u16_at(head, 8)?, u16_at(head, 10)?, u32_at(head, 12)?));
        let (flags, count, overflow) = head().ok_or(Damage::Element)?;
        if flags != BRANCH && flags != LEAF {
            return Err(Damage::Kind);
        }
        Ok(Self { leaf: flags == LEAF, count: count.into(), overflow: overflow.into(), bytes })
    }

    /// Key and child of a branch.
    pub(super) fn branch(&self, number: usize) -> Option<(&[u8], u64)> {
        let at = HEADER + number * ELEMENT;
        let bytes = self.bytes.as_ref();
        let key = self.slice(at, u32_at(bytes, at)?, u32_at(bytes, at + 4)?)?;
        Some((key, u64_at(bytes, at + 8)?))
    }

    /// An element of a leaf.
    pub(super) fn leaf(&self, number: usize) -> Option<Leaf<'_>> {
        let at = HEADER + number * ELEMENT;
        let word = |offset| u32_at(self.bytes.as_ref(), at + offset);
        let (flags, place, key, value) = (word(0)?, word(4)?, word(8)?, word(12)?);
        let both = self.slice(at, place, key.checked_add(value)?)?;
        let (key, value) = both.split_at_checked(key as usize)?;
        Some(Leaf { bucket: flags == 1, key, value })
    }

    /// Offsets are relative to the element that contains them.
    fn slice(&self, element: usize, place: u32, length: u32) -> Option<&[u8]> {
        let begin = element.checked_add(place as usize)?;
        self.bytes.as_ref().get(begin..begin.checked_add(length as usize)?)
    }
}
