//! The format of quorate's backup files, `.qseg` (docs/internals/backup.md).
//!
//! A file consists of zstd frames between skippable frames, so `zstd -dc` returns the plain content. For a full
//! snapshot this is what `etcdutl snapshot restore` accepts. An index at the end lists the frames.

mod last;
mod read;
mod sidecar;
mod write;

pub use last::LastChange;
pub use read::Segment;
pub use sidecar::{Lease, Sidecar};
pub use write::{DeltaWriter, FullWriter, Written};

use crate::Error;

/// Skippable frames.
const HEADER_MAGIC: u32 = 0x184d_2a5a;
const INDEX_MAGIC: u32 = 0x184d_2a5b;
const FOOTER_MAGIC: u32 = 0x184d_2a5c;
const SIDECAR_MAGIC: u32 = 0x184d_2a5d;
const NAME: &[u8; 8] = b"QRTSEG\r\n";
const END: &[u8; 4] = b"QRTE";
const FORMAT: u16 = 1;
const ZSTD: u8 = 1;
const HEADER: usize = 64;
const FOOTER: usize = 160;
const ENTRY: usize = 48;
/// Size of the magic and the length of a skippable frame.
const SKIPPED: usize = 8;
/// Maximum size of a frame or a row.
const FRAME_MAX: usize = 64 << 20;
/// Maximum number of frames, more than any backup file needs.
const FRAMES_MAX: usize = 1 << 20;

/// The content of a backup file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A full snapshot: a database with its seal, as etcd sends it.
    Full,
    /// An incremental backup: rows of the keyspace.
    Delta,
}

/// The beginning of a backup file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Header {
    /// The kind of content.
    pub kind: Kind,
    /// The uid of the federation that is backed up.
    pub federation: [u8; 16],
    /// Incremented by each restore. Revisions are comparable only within one epoch.
    pub epoch: u32,
    /// etcd's cluster id.
    pub cluster_id: u64,
    /// Page size of the database; 0 for an incremental backup.
    pub page_size: u32,
}

impl Header {
    /// Size of a frame before compression: small if a restore may end inside the file, otherwise large.
    const fn frame_size(&self) -> u32 {
        match self.kind {
            Kind::Full => 4 << 20,
            Kind::Delta => 1 << 20,
        }
    }

    fn bytes(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(HEADER);
        out.extend(HEADER_MAGIC.to_le_bytes());
        out.extend(56_u32.to_le_bytes());
        out.extend(NAME);
        out.extend(FORMAT.to_le_bytes());
        out.extend([if self.kind == Kind::Full { 1 } else { 2 }, ZSTD, 0, 0, 0, 0]);
        out.extend(self.federation);
        out.extend(self.epoch.to_le_bytes());
        out.extend(self.frame_size().to_le_bytes());
        out.extend(self.cluster_id.to_le_bytes());
        out.extend(self.page_size.to_le_bytes());
        let sum = crc32c::crc32c(out.get(8..).unwrap_or_default());
        out.extend(sum.to_le_bytes());
        out
    }

    fn parse(bytes: &[u8; HEADER]) -> Result<Self, Error> {
        let mut at = Fields(bytes);
        let magic = (at.u32(), at.u32(), at.take::<8>());
        if magic != (HEADER_MAGIC, 56, *NAME) {
            return Err(Error::Damaged("its header is invalid"));
        }
        let (format, [kind, codec], flags) = (at.take(), at.take(), at.u32());
        if u16::from_le_bytes(format) != FORMAT || codec != ZSTD || flags != 0 {
            return Err(Error::Newer("its format is unknown, unless the file is damaged"));
        }
        let (federation, epoch, _, cluster_id, page_size) =
            (at.take(), at.u32(), at.u32(), at.u64(), at.u32());
        if at.u32() != crc32c::crc32c(&bytes[8..60]) {
            return Err(Error::Damaged("the checksum of its header does not match"));
        }
        let kind = match kind {
            1 => Kind::Full,
            2 => Kind::Delta,
            _ => return Err(Error::Newer("its kind of content is unknown")),
        };
        Ok(Self { kind, federation, epoch, cluster_id, page_size })
    }
}

/// An index entry, which describes one frame.
#[derive(Debug, Clone, Copy, Default)]
struct Entry {
    offset: u64,
    compressed: u32,
    length: u32,
    /// Offset of its content in the whole content.
    begin: u64,
    /// The first revision, the last one and the number of rows, only in an incremental backup.
    first: u64,
    last: u64,
    rows: u32,
    crc: u32,
}

impl Entry {
    fn write(&self, out: &mut Vec<u8>) {
        out.extend(self.offset.to_le_bytes());
        out.extend([self.compressed, self.length].map(u32::to_le_bytes).as_flattened());
        out.extend([self.begin, self.first, self.last].map(u64::to_le_bytes).as_flattened());
        out.extend([self.rows, self.crc].map(u32::to_le_bytes).as_flattened());
    }

    fn parse(bytes: &[u8; ENTRY]) -> Self {
        let mut at = Fields(bytes);
        Self {
            offset: at.u64(),
            compressed: at.u32(),
            length: at.u32(),
            begin: at.u64(),
            first: at.u64(),
            last: at.u64(),
            rows: at.u32(),
            crc: at.u32(),
        }
    }
}

/// The end of a backup file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Footer {
    index: u64,
    frames: u32,
    index_crc: u32,
    /// 0 if there is no sidecar.
    sidecar: u64,
    sidecar_length: u32,
    sidecar_crc: u32,
    /// Size of the content before compression in bytes.
    pub length: u64,
    /// The SHA-256 of the content. For a full snapshot it excludes the seal, and is equal to it.
    pub content: [u8; 32],
    /// The SHA-256 of the file up to here.
    pub file: [u8; 32],
    /// The first revision of an incremental backup.
    pub first: u64,
    /// The last revision of an incremental backup.
    pub last: u64,
    /// Number of rows in an incremental backup.
    pub rows: u64,
    /// The compact revision of etcd at the end; −1 if nothing was ever compacted.
    pub compact_revision: i64,
}

impl Footer {
    fn bytes(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(FOOTER);
        out.extend([FOOTER_MAGIC, 152].map(u32::to_le_bytes).as_flattened());
        out.extend(self.index.to_le_bytes());
        out.extend([self.frames, self.index_crc].map(u32::to_le_bytes).as_flattened());
        out.extend(self.sidecar.to_le_bytes());
        out.extend([self.sidecar_length, self.sidecar_crc].map(u32::to_le_bytes).as_flattened());
        out.extend(self.length.to_le_bytes());
        out.extend(self.content);
        out.extend(self.file);
        out.extend([self.first, self.last, self.rows].map(u64::to_le_bytes).as_flattened());
        out.extend(self.compact_revision.to_le_bytes());
        out.extend([u32::from(FORMAT), 0].map(u32::to_le_bytes).as_flattened());
        let sum = crc32c::crc32c(out.get(8..).unwrap_or_default());
        out.extend(sum.to_le_bytes());
        out.extend(END);
        out
    }

    fn parse(bytes: &[u8; FOOTER]) -> Result<Self, Error> {
        let mut at = Fields(bytes);
        if (at.u32(), at.u32(), &bytes[156..]) != (FOOTER_MAGIC, 152, END.as_slice()) {
            return Err(Error::Damaged("its footer is missing: it was cut off"));
        }
        if Fields(&bytes[152..]).u32() != crc32c::crc32c(&bytes[8..152]) {
            return Err(Error::Damaged("the checksum of its footer does not match"));
        }
        let footer = Self {
            index: at.u64(),
            frames: at.u32(),
            index_crc: at.u32(),
            sidecar: at.u64(),
            sidecar_length: at.u32(),
            sidecar_crc: at.u32(),
            length: at.u64(),
            content: at.take(),
            file: at.take(),
            first: at.u64(),
            last: at.u64(),
            rows: at.u64(),
            compact_revision: at.u64().cast_signed(),
        };
        if at.u32() != u32::from(FORMAT) {
            return Err(Error::Newer("its format is unknown, unless the file is damaged"));
        }
        Ok(footer)
    }
}

/// Reads little-endian fields one after the other. After the end it returns zeros.
struct Fields<'a>(&'a [u8]);

impl Fields<'_> {
    fn take<const N: usize>(&mut self) -> [u8; N] {
        let Some((found, rest)) = self.0.split_first_chunk() else {
            self.0 = &[];
            return [0; N];
        };
        self.0 = rest;
        *found
    }

    fn u32(&mut self) -> u32 {
        u32::from_le_bytes(self.take())
    }

    fn u64(&mut self) -> u64 {
        u64::from_le_bytes(self.take())
    }
}

#[cfg(test)]
mod tests;
