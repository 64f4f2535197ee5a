//! The two meta pages, which lead to the current tree.

use super::{Error, Source, u32_at, u64_at};

const MAGIC: u32 = 0xed0c_daed;
const VERSION: u32 = 2;
/// The page type.
const META: u16 = 4;
/// Replaces the page of the free list: a process that opens the file then searches for free pages.
const NO_FREELIST: u64 = u64::MAX;
/// Length of the fields before the checksum.
const SUMMED: usize = 56;
/// Length of a meta with its checksum, after the page header.
const LENGTH: usize = 64;
/// Length of a page header.
pub(super) const HEADER: usize = 16;
/// Possible page sizes. A file has that of the host that created it.
const PAGE_SIZES: [u32; 5] = [4096, 8192, 16_384, 32_768, 65_536];

/// The content of a valid meta page.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Meta {
    /// Page size in bytes.
    pub page_size: u32,
    /// The root page of the top level, which contains the buckets.
    pub root: u64,
    /// The first page number that was never used.
    pub high_water: u64,
    /// The transaction that wrote it. The meta page with the higher one is current.
    pub txid: u64,
}

impl Meta {
    /// The page size according to the first bytes of a file; 0 if they are not a meta page.
    pub fn page_size_of(head: &[u8]) -> u32 {
        head.get(HEADER..).and_then(Self::parse).map_or(0, |meta| meta.page_size)
    }

    fn parse(bytes: &[u8]) -> Option<Self> {
        let whole = u32_at(bytes, 0)? == MAGIC
            && u32_at(bytes, 4)? == VERSION
            && u64_at(bytes, SUMMED)? == fnv(bytes.get(..SUMMED)?);
        let page_size = u32_at(bytes, 8)?;
        (whole && PAGE_SIZES.contains(&page_size)).then_some(Self {
            page_size,
            root: u64_at(bytes, 16)?,
            high_water: u64_at(bytes, 40)?,
            txid: u64_at(bytes, 48)?,
        })
    }

    /// The more recent valid meta page. The pages after them are not checked.
    pub fn current(source: &(impl Source + ?Sized)) -> Option<Self> {
        Self::both(source).max_by_key(|meta| meta.txid)
    }

    /// The valid ones of both meta pages.
    pub fn both(source: &(impl Source + ?Sized)) -> impl Iterator<Item = Self> {
        let at = |page: u32| {
            let mut bytes = [0; LENGTH];
            let offset = u64::from(page) + HEADER as u64;
            // A source that is too short for the second page only has the first.
            source.read_at(&mut bytes, offset).ok().and_then(|()| Self::parse(&bytes))
        };
        let first = at(0);
        // Only the first page states where the second one is. If the first is torn, every page size is tried.
        let sizes = first.map_or_else(|| PAGE_SIZES.to_vec(), |first| vec![first.page_size]);
        let second = sizes.into_iter().find_map(|size| at(size).filter(|meta| meta.page_size == size));
        first.into_iter().chain(second)
    }

    /// The current meta page of a database of `length` bytes.
    pub(super) fn find(source: &impl Source, length: u64) -> Result<Self, Error> {
        let meta = Self::current(source).ok_or(Error::NoDatabase("it has no valid meta page"))?;
        let end = meta.high_water.checked_mul(meta.page_size.into());
        if end.is_none_or(|end| end > length) {
            return Err(Error::NoDatabase("it is shorter than its meta page states: it was cut off"));
        }
        Ok(meta)
    }
}

impl Meta {
    /// Returns both pages. The second one is one transaction older but leads to the same tree, as in a snapshot from
    /// etcd. If the first one is torn later, previous data must not reappear.
    pub(crate) fn pages(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(2 * self.page_size as usize);
        for page in 0..2_u64 {
            let begin = bytes.len() + HEADER;
            bytes.extend(page.to_le_bytes());
            bytes.extend(META.to_le_bytes());
            bytes.resize(begin, 0);
            bytes.extend([MAGIC, VERSION, self.page_size, 0].map(u32::to_le_bytes).as_flattened());
            let numbers = [self.root, 0, NO_FREELIST, self.high_water, self.txid.saturating_sub(page)];
            bytes.extend(numbers.map(u64::to_le_bytes).as_flattened());
            let sum = fnv(bytes.get(begin..).unwrap_or_default());
            bytes.extend(sum.to_le_bytes());
            bytes.resize(begin - HEADER + self.page_size as usize, 0);
        }
        bytes
    }
}

/// FNV-1a, 64 bits.
pub(super) fn fnv(bytes: &[u8]) -> u64 {
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, step)
}
