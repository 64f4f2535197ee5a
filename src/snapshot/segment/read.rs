//! Reads a backup file: first its end, then the parts that are needed.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};
use std::{io, mem};

use zstd::bulk::Decompressor;
use zstd::zstd_safe::DParameter;

use super::last::{LastChange, Tail};
use super::write::each;
use super::{
    ENTRY, Entry, FOOTER, FRAME_MAX, FRAMES_MAX, Footer, HEADER, Header, INDEX_MAGIC, Kind, SIDECAR_MAGIC,
    SKIPPED, Sidecar,
};
use crate::ahead::{Give, ahead};
use crate::bolt::{Db, Source};
use crate::hash::Sha256;
use crate::mvcc::Compaction;
use crate::seal::SEAL;
use crate::{Error, mvcc, seal};

/// A backup file with a valid header, index and footer.
#[derive(Debug)]
pub struct Segment<S> {
    source: S,
    header: Header,
    footer: Footer,
    pub(super) index: Vec<Entry>,
}

impl<S: Source> Segment<S> {
    /// Reads the header, the footer and the index.
    pub fn open(source: S) -> Result<Self, Error> {
        let size = source.size()?;
        let mut header = [0; HEADER];
        let mut footer = [0; FOOTER];
        let Some(end) = size.checked_sub(FOOTER as u64).filter(|end| *end >= HEADER as u64) else {
            return Err(Error::Damaged("it is too short for a backup file"));
        };
        source.read_at(&mut footer, end)?;
        source.read_at(&mut header, 0)?;
        let (header, footer) = (Header::parse(&header)?, Footer::parse(&footer)?);
        let frames = footer.frames as usize;
        if frames > FRAMES_MAX || footer.index.checked_add((SKIPPED + frames * ENTRY) as u64) != Some(end) {
            return Err(Error::Damaged("its index is not where it should be"));
        }
        let index = skipped(&source, INDEX_MAGIC, footer.index, frames * ENTRY, footer.index_crc)?;
        let index: Vec<_> = index.as_chunks().0.iter().map(Entry::parse).collect();
        // The frames must be contiguous, in the file and in the content.
        let (mut offset, mut begin) = (HEADER as u64, 0);
        for entry in &index {
            if (entry.offset, entry.begin) != (offset, begin) || entry.length as usize > FRAME_MAX {
                return Err(Error::Damaged("its frames do not follow one another"));
            }
            offset += u64::from(entry.compressed);
            begin += u64::from(entry.length);
        }
        let behind = if footer.sidecar == 0 { footer.index } else { footer.sidecar };
        if (offset, begin) != (behind, footer.length) {
            return Err(Error::Damaged("its frames do not fill it"));
        }
        Ok(Self { source, header, footer, index })
    }

    /// The beginning of the file.
    pub const fn header(&self) -> &Header {
        &self.header
    }

    /// The end of the file.
    pub const fn footer(&self) -> &Footer {
        &self.footer
    }

    /// What was backed up in addition to the content.
    pub fn sidecar(&self) -> Result<Option<Sidecar>, Error> {
        let Footer { sidecar, sidecar_length, sidecar_crc, .. } = self.footer;
        if sidecar == 0 {
            return Ok(None);
        }
        let length = sidecar_length as usize;
        if length > FRAME_MAX || sidecar.checked_add((SKIPPED + length) as u64) != Some(self.footer.index) {
            return Err(Error::Damaged("its sidecar is not where it should be"));
        }
        let bytes = skipped(&self.source, SIDECAR_MAGIC, sidecar, length, sidecar_crc)?;
        let damaged = |_| Error::Damaged("its sidecar cannot be read");
        let json = Decompressor::new()?.decompress(&bytes, FRAME_MAX).map_err(damaged)?;
        serde_json::from_slice(&json).map(Some).map_err(|_| Error::Damaged("its sidecar format is unknown"))
    }

    /// Passes on the content of all frames, one after the other. Returns an error at the end if the file was changed.
    /// The checksum of the file is enough for this, and covers fewer bytes than that of the content.
    pub(crate) fn frames(&self, give: Give<'_, Vec<u8>, Error>) -> Result<(), Error> {
        let (mut decompressor, mut frame) = (decompressor()?, Vec::new());
        ahead(
            |give| self.packed(give),
            |(entry, packed): &(Entry, Vec<u8>)| {
                unpack(entry, packed, &mut decompressor, &mut frame)?;
                frame = give(mem::take(&mut frame))?;
                Ok::<(), Error>(())
            },
        )
    }

    /// Reads a compressed frame.
    fn fetch(&self, entry: &Entry, packed: &mut Vec<u8>) -> Result<(), Error> {
        packed.resize(entry.compressed as usize, 0);
        self.source.read_at(packed, entry.offset)?;
        if crc32c::crc32c(packed) == entry.crc { Ok(()) } else { Err(Error::Checksum) }
    }

    /// Passes on all compressed frames.
    fn packed(&self, give: Give<'_, (Entry, Vec<u8>), Error>) -> Result<(), Error> {
        let (mut hash, mut end, mut packed) = (Sha256::default(), HEADER as u64, Vec::new());
        seal::update(&mut hash, &self.source, 0..end)?;
        for entry in &self.index {
            self.fetch(entry, &mut packed)?;
            hash.update(&packed);
            end += u64::from(entry.compressed);
            packed = give((*entry, packed))?.1;
        }
        seal::update(&mut hash, &self.source, end..self.source.size()?.saturating_sub(FOOTER as u64))?;
        if hash.sum() == self.footer.file { Ok(()) } else { Err(Error::Checksum) }
    }

    /// Passes the rows of an incremental backup to `row`, in order. Returns an error at the end if they were changed.
    pub fn rows(&self, mut row: impl FnMut(&[u8], &[u8]) -> Result<(), Error>) -> Result<(), Error> {
        ahead(|give| self.frames(give), |frame| each(frame, &mut row))
    }

    /// The last revision and the compaction state of a full snapshot. Reads only the few frames that contain them.
    pub fn revision(&self) -> Result<(u64, Compaction), Error> {
        let db = self.database()?;
        let buckets = db.buckets()?;
        let compaction = mvcc::compaction(&db, &buckets)?;
        Ok((mvcc::revision(&db, &buckets, compaction)?, compaction))
    }

    /// The database of a full snapshot, read in place.
    pub(crate) fn database(&self) -> Result<Db<impl Source>, Error> {
        let inside = DatabaseReader { segment: self, last: Mutex::default() };
        Ok(Db::open(inside, self.footer.length.saturating_sub(SEAL))?)
    }

    /// Whether a full snapshot has authentication enabled, and its auth revision.
    pub fn auth(&self) -> Result<(bool, u64), Error> {
        let db = self.database()?;
        Ok(mvcc::auth(&db, &db.buckets()?)?)
    }

    /// The keys of the last changes, at most so many. Reads only the end of the rows.
    pub fn last_changes(&self, most: usize) -> Result<Vec<LastChange>, Error> {
        let mut tail = Tail { most, rows: VecDeque::new() };
        if self.header.kind == Kind::Full {
            let db = self.database()?;
            let buckets = db.buckets()?;
            // Without a compaction that came later.
            let last = mvcc::revision(&db, &buckets, Compaction::default())?;
            mvcc::after(&db, &buckets, last.saturating_sub(most as u64), |key, value| tail.add(key, value))?;
        } else if let Some(entry) = self.index.last() {
            let (mut packed, mut frame) = (Vec::new(), Vec::new());
            self.fetch(entry, &mut packed)?;
            unpack(entry, &packed, &mut decompressor()?, &mut frame)?;
            each(&frame, |key, value| tail.add(key, value))?;
        }
        Ok(tail.finish())
    }

    /// Verifies the checksum of the whole file.
    pub fn check(&self) -> Result<(), Error> {
        let written = seal::sha256(&self.source, self.source.size()?.saturating_sub(FOOTER as u64))?;
        if written == self.footer.file { Ok(()) } else { Err(Error::Checksum) }
    }
}

/// Ignores zstd's checksum of the content: that of the compressed frame was verified before.
fn decompressor() -> io::Result<Decompressor<'static>> {
    let mut decompressor = Decompressor::new()?;
    decompressor.set_parameter(DParameter::ForceIgnoreChecksum(true))?;
    Ok(decompressor)
}

/// Decompresses a frame into a buffer that can be reused.
fn unpack(
    entry: &Entry,
    packed: &[u8],
    decompressor: &mut Decompressor<'_>,
    frame: &mut Vec<u8>,
) -> Result<(), Error> {
    frame.clear();
    frame.reserve_exact(entry.length as usize);
    let damaged = |_| Error::Damaged("a frame cannot be decompressed");
    let length = decompressor.decompress_to_buffer(packed, frame).map_err(damaged)?;
    if length == entry.length as usize { Ok(()) } else { Err(Error::Damaged("a frame is too short")) }
}

/// Reads the payload of a skippable frame.
fn skipped(source: &impl Source, magic: u32, offset: u64, length: usize, crc: u32) -> Result<Vec<u8>, Error> {
    let mut head = [0; SKIPPED];
    source.read_at(&mut head, offset)?;
    let mut payload = vec![0; length];
    source.read_at(&mut payload, offset + SKIPPED as u64)?;
    if head[..4] != magic.to_le_bytes() || crc32c::crc32c(&payload) != crc {
        return Err(Error::Checksum);
    }
    Ok(payload)
}

/// Random access to the database in a full snapshot. Caches the last frame, because most reads are close together.
struct DatabaseReader<'a, S> {
    segment: &'a Segment<S>,
    last: Mutex<(usize, Vec<u8>)>,
}

impl<S: Source> Source for DatabaseReader<'_, S> {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let (mut buffer, mut offset) = (buffer, offset);
        let index = &self.segment.index;
        while !buffer.is_empty() {
            // Numbers start at 1, so that 0 stands for an empty cache.
            let number = index.partition_point(|entry| entry.begin <= offset);
            let entry = number.checked_sub(1).and_then(|at| index.get(at));
            let entry = entry.ok_or(io::ErrorKind::UnexpectedEof)?;
            let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
            if last.0 != number {
                // The cache is empty until the frame is complete.
                last.0 = 0;
                let mut packed = Vec::new();
                self.segment.fetch(entry, &mut packed).map_err(io::Error::other)?;
                unpack(entry, &packed, &mut decompressor()?, &mut last.1).map_err(io::Error::other)?;
                last.0 = number;
            }
            let inside = usize::try_from(offset - entry.begin).ok().and_then(|at| last.1.get(at..));
            let rest = inside.filter(|rest| !rest.is_empty()).ok_or(io::ErrorKind::UnexpectedEof)?;
            let length = rest.len().min(buffer.len());
            let (now, later) = buffer.split_at_mut(length);
            now.copy_from_slice(rest.get(..length).unwrap_or_default());
            (buffer, offset) = (later, offset + length as u64);
        }
        Ok(())
    }

    fn size(&self) -> io::Result<u64> {
        Ok(self.segment.footer.length)
    }
}
