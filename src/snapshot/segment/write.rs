//! Writes a backup file sequentially. Written bytes never change, so they can be uploaded to a store immediately.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, BufReader, Seek as _, Write};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::{self, JoinHandle};
use std::{mem, panic};

use zstd::bulk::Compressor;
use zstd::zstd_safe::{CParameter, ParamSwitch, compress_bound};

use super::{ENTRY, Entry, FRAME_MAX, Footer, Header, INDEX_MAGIC, SIDECAR_MAGIC, Sidecar};
use crate::Error;
use crate::hash::Sha256;
use crate::mvcc::Revision;
use crate::seal::Seal;

/// A backup must not take processor time from etcd. With compressed literals this level is up to a fifth faster than
/// level 1, for files that are 2 to 4 % larger; without them the files would be a third larger.
const LEVEL: i32 = -2;
/// Number of frames in progress, of at most 8 MiB each. Two are compressed while the third waits; with a fourth, a full
/// snapshot needs more than 64 MiB.
const PACKERS: usize = 3;
/// Bytes to read at once.
const CHUNK: usize = 1 << 20;

/// A finished backup file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Written {
    /// Size of the file in bytes.
    pub size: u64,
    /// The SHA-256 of the whole file.
    pub sha256: [u8; 32],
    /// The beginning of the file.
    pub header: Header,
    /// The end of the file.
    pub footer: Footer,
}

/// Passes the seal from each frame to the next: it must see them in order, whichever thread has them.
struct Turn {
    before: Receiver<Seal>,
    after: Sender<Seal>,
}

/// Compresses a frame on another thread. It is then reused for another one.
struct Packer {
    compressor: Compressor<'static>,
    content: Vec<u8>,
    packed: Vec<u8>,
    entry: Entry,
}

/// The common part of both writers.
struct Frames<W> {
    header: Header,
    out: W,
    size: u64,
    hash: Sha256,
    frame_size: usize,
    /// Frames that other threads are compressing, in order.
    packing: VecDeque<JoinHandle<io::Result<Packer>>>,
    /// The seal after the last of these frames.
    seal: Receiver<Seal>,
    index: Vec<Entry>,
    /// Size of the content so far in bytes.
    length: u64,
}

impl Packer {
    fn new() -> io::Result<Self> {
        let mut compressor = Compressor::new(LEVEL)?;
        compressor.set_parameter(CParameter::ChecksumFlag(true))?;
        compressor.set_parameter(CParameter::LiteralCompressionMode(ParamSwitch::Enable))?;
        Ok(Self { compressor, content: Vec::new(), packed: Vec::new(), entry: Entry::default() })
    }

    fn pack(mut self, turn: Option<Turn>) -> io::Result<Self> {
        self.packed.clear();
        self.packed.reserve(compress_bound(self.content.len()));
        self.compressor.compress_to_buffer(&self.content, &mut self.packed)?;
        let (compressed, crc) = (length(&self.packed)?, crc32c::crc32c(&self.packed));
        self.entry = Entry { compressed, crc, ..self.entry };
        if let Some(Turn { before, after }) = turn {
            // If an earlier frame failed, joining its thread returns the cause.
            let mut seal = before.recv().map_err(io::Error::other)?;
            seal.update(&self.content);
            after.send(seal).map_err(io::Error::other)?;
        }
        Ok(self)
    }
}

/// A seal that is available immediately.
fn ready(seal: Seal) -> Receiver<Seal> {
    let (sender, receiver) = channel();
    // This cannot fail: the receiver exists.
    let _ = sender.send(seal);
    receiver
}

fn length(bytes: &[u8]) -> io::Result<u32> {
    u32::try_from(bytes.len()).map_err(io::Error::other)
}

impl<W: Write> Frames<W> {
    fn new(out: W, header: &Header) -> io::Result<Self> {
        let mut frames = Self {
            header: *header,
            out,
            size: 0,
            hash: Sha256::default(),
            frame_size: header.frame_size() as usize,
            packing: VecDeque::with_capacity(PACKERS),
            seal: ready(Seal::default()),
            index: Vec::new(),
            length: 0,
        };
        frames.put(&header.bytes())?;
        Ok(frames)
    }

    fn put(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.out.write_all(bytes)?;
        self.hash.update(bytes);
        self.size += bytes.len() as u64;
        Ok(())
    }

    /// Adds a frame and leaves an empty buffer for the next one. `entry` describes the rows in it.
    fn frame(&mut self, content: &mut Vec<u8>, entry: Entry) -> io::Result<()> {
        let mut packer = if self.packing.len() == PACKERS { self.packed()? } else { Packer::new()? };
        packer.entry = Entry { length: length(content)?, begin: self.length, ..entry };
        self.length += content.len() as u64;
        mem::swap(&mut packer.content, content);
        content.clear();
        let (after, seal) = channel();
        let turn = Turn { before: mem::replace(&mut self.seal, seal), after };
        self.packing.push_back(thread::Builder::new().spawn(|| packer.pack(Some(turn)))?);
        Ok(())
    }

    /// The seal of all frames so far.
    fn seal(&mut self) -> io::Result<Seal> {
        let seal = self.seal.recv().map_err(io::Error::other)?;
        self.seal = ready(seal.clone());
        Ok(seal)
    }

    /// Writes the oldest frame in progress.
    fn packed(&mut self) -> io::Result<Packer> {
        let Some(packing) = self.packing.pop_front() else { return Packer::new() };
        let packer = packing.join().unwrap_or_else(|reason| panic::resume_unwind(reason))?;
        self.index.push(Entry { offset: self.size, ..packer.entry });
        self.put(&packer.packed)?;
        Ok(packer)
    }

    /// Adds a skippable frame. Returns its offset, length and checksum.
    fn skipped(&mut self, magic: u32, payload: &[u8]) -> io::Result<(u64, u32, u32)> {
        let begin = self.size;
        let length = length(payload)?;
        self.put([magic, length].map(u32::to_le_bytes).as_flattened())?;
        self.put(payload)?;
        Ok((begin, length, crc32c::crc32c(payload)))
    }

    /// Completes the file. `content` returns the SHA-256 of the content, given its seal.
    fn finish(
        mut self,
        sidecar: Option<&Sidecar>,
        content: impl FnOnce(Seal) -> Option<[u8; 32]>,
        compact_revision: i64,
    ) -> Result<(Written, W), Error> {
        while !self.packing.is_empty() {
            self.packed()?;
        }
        let content = content(self.seal()?).ok_or(Error::Checksum)?;
        let (sidecar, sidecar_length, sidecar_crc) = match sidecar {
            Some(sidecar) => {
                let content = serde_json::to_vec(sidecar).map_err(io::Error::from)?;
                let packer = Packer { content, ..Packer::new()? };
                self.skipped(SIDECAR_MAGIC, &packer.pack(None)?.packed)?
            }
            None => (0, 0, 0),
        };
        let mut index = Vec::with_capacity(self.index.len() * ENTRY);
        self.index.iter().for_each(|entry| entry.write(&mut index));
        let (begin, _, index_crc) = self.skipped(INDEX_MAGIC, &index)?;
        let footer = Footer {
            index: begin,
            frames: u32::try_from(self.index.len()).map_err(io::Error::other)?,
            index_crc,
            sidecar,
            sidecar_length,
            sidecar_crc,
            length: self.length,
            content,
            file: self.hash.sum(),
            first: self.index.first().map_or(0, |entry| entry.first),
            last: self.index.last().map_or(0, |entry| entry.last),
            rows: self.index.iter().map(|entry| u64::from(entry.rows)).sum(),
            compact_revision,
        };
        self.put(&footer.bytes())?;
        self.out.flush()?;
        let (size, sha256) = (self.size, self.hash.sum());
        Ok((Written { size, sha256, header: self.header, footer }, self.out))
    }
}

/// Writes a full snapshot: a database followed by its seal, as etcd sends them.
pub struct FullWriter<W> {
    frames: Frames<W>,
    frame: Vec<u8>,
}

impl<W: Write> FullWriter<W> {
    /// Starts a file.
    pub fn new(out: W, header: &Header) -> io::Result<Self> {
        let frames = Frames::new(out, header)?;
        Ok(Self { frame: Vec::with_capacity(frames.frame_size), frames })
    }

    /// Writes a database that has no seal, and appends the seal.
    pub fn database(mut self, mut file: &File) -> Result<(Written, W), Error> {
        file.rewind()?;
        io::copy(&mut BufReader::with_capacity(CHUNK, file), &mut self)?;
        self.sealed(None)
    }

    /// Completes the file and appends the missing seal.
    pub fn sealed(mut self, sidecar: Option<&Sidecar>) -> Result<(Written, W), Error> {
        let mut seal = self.frames.seal()?;
        seal.update(&self.frame);
        self.write_all(&seal.missing())?;
        self.finish(sidecar, -1)
    }

    /// Completes the file. If the content does not end with its correct seal, it fails, and the file must be discarded.
    pub fn finish(mut self, sidecar: Option<&Sidecar>, compact_revision: i64) -> Result<(Written, W), Error> {
        self.frames.frame(&mut self.frame, Entry::default())?;
        self.frames.finish(sidecar, Seal::fits, compact_revision)
    }
}

impl<W: Write> Write for FullWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.frame.len() == self.frames.frame_size {
            self.frames.frame(&mut self.frame, Entry::default())?;
            self.frame.reserve_exact(self.frames.frame_size);
        }
        let room = (self.frames.frame_size - self.frame.len()).min(bytes.len());
        let now = bytes.get(..room).unwrap_or_default();
        self.frame.extend(now);
        Ok(now.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Writes an incremental backup.
pub struct DeltaWriter<W> {
    frames: Frames<W>,
    /// Rows that are not in a frame yet.
    rows: Vec<u8>,
    /// The last revision, and the offset of its first row in `rows`.
    revision: (u64, usize),
}

impl<W: Write> DeltaWriter<W> {
    /// Starts a file.
    pub fn new(out: W, header: &Header) -> io::Result<Self> {
        let frames = Frames::new(out, header)?;
        Ok(Self { frames, rows: Vec::new(), revision: (0, 0) })
    }

    /// Size of the rows so far in bytes, before compression.
    pub fn length(&self) -> u64 {
        self.frames.length + self.rows.len() as u64
    }

    /// Adds a row as etcd stores it, see [`Change::row`](crate::mvcc::Change::row).
    pub fn row(&mut self, key: &[u8], value: &[u8]) -> Result<(), Error> {
        let main = Revision::parse(key).map_err(Error::Damaged)?.main;
        let size = 5 + key.len() + value.len();
        if size > FRAME_MAX {
            return Err(Error::Damaged("a row of more than 64 MiB"));
        }
        if main != self.revision.0 {
            self.revision = (main, self.rows.len());
        }
        while !self.rows.is_empty() && self.rows.len() + size > self.frames.frame_size {
            // A frame ends between two revisions, unless a single one is larger than a frame.
            let end = if self.revision.1 > 0 { self.revision.1 } else { self.rows.len() };
            self.cut(end)?;
        }
        let (length, key_length) = (u32::try_from(value.len()), u8::try_from(key.len()));
        let (Ok(length), Ok(key_length)) = (length, key_length) else {
            return Err(Error::Damaged("a row with an invalid key"));
        };
        self.rows.extend(length.to_le_bytes());
        self.rows.push(key_length);
        self.rows.extend(key);
        self.rows.extend(value);
        Ok(())
    }

    /// Writes the first `end` bytes of `rows` as a frame.
    fn cut(&mut self, end: usize) -> Result<(), Error> {
        let content = self.rows.get(..end).unwrap_or_default();
        if content.is_empty() {
            return Ok(());
        }
        let mut entry = Entry::default();
        each(content, |key, _| {
            entry.last = Revision::parse(key).map_err(Error::Damaged)?.main;
            entry.first = if entry.rows == 0 { entry.last } else { entry.first };
            entry.rows += 1;
            Ok(())
        })?;
        let rest = self.rows.split_off(end);
        self.frames.frame(&mut mem::replace(&mut self.rows, rest), entry)?;
        self.revision.1 = self.revision.1.saturating_sub(end);
        Ok(())
    }

    /// Completes the file.
    pub fn finish(mut self, sidecar: Option<&Sidecar>, compact_revision: i64) -> Result<(Written, W), Error> {
        self.cut(self.rows.len())?;
        self.frames.finish(sidecar, |seal| Some(seal.missing()), compact_revision)
    }
}

/// Passes on the rows of a frame: each has the length of the value, the length of the key, the key and the value.
pub(super) fn each(
    mut frame: &[u8],
    mut row: impl FnMut(&[u8], &[u8]) -> Result<(), Error>,
) -> Result<(), Error> {
    let cut = || Error::Damaged("a row that ends after its frame");
    while !frame.is_empty() {
        let (value, rest) = frame.split_first_chunk().ok_or_else(cut)?;
        let (key, rest) = rest.split_first().ok_or_else(cut)?;
        let (key, rest) = rest.split_at_checked((*key).into()).ok_or_else(cut)?;
        let (value, rest) = rest.split_at_checked(u32::from_le_bytes(*value) as usize).ok_or_else(cut)?;
        row(key, value)?;
        frame = rest;
    }
    Ok(())
}
