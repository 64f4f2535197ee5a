//! The compression formats of etcd-backup-restore (docs/internals/backup.md).

use std::io::{self, BufRead, Read, Write};

use flate2::Compression;
use flate2::bufread::{MultiGzDecoder, ZlibDecoder};
use flate2::write::GzEncoder;
use weezl::decode::Decoder;
use weezl::{BitOrder, LzwStatus};

/// A compression format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Codec {
    /// No compression.
    None,
    /// gzip.
    Gzip,
    /// zlib.
    Zlib,
    /// LZW as in Go's standard library. It differs from Unix `compress`, although the files have the same suffix.
    Lzw,
}

impl Codec {
    /// Detects the format from the suffix of a file name.
    pub fn of_suffix(suffix: &str) -> Option<Self> {
        match suffix {
            "" => Some(Self::None),
            ".gz" => Some(Self::Gzip),
            ".zlib" => Some(Self::Zlib),
            ".Z" => Some(Self::Lzw),
            _ => None,
        }
    }

    pub(super) fn reader<'a>(self, reader: impl BufRead + 'a) -> Box<dyn Read + 'a> {
        match self {
            Self::None => Box::new(reader),
            Self::Gzip => Box::new(MultiGzDecoder::new(reader)),
            Self::Zlib => Box::new(ZlibDecoder::new(reader)),
            Self::Lzw => Box::new(Lzw { reader, decoder: Decoder::new(BitOrder::Lsb, 8) }),
        }
    }
}

/// Writes all of `from` in gzip, and returns the writer.
pub fn gzip<W: Write>(mut from: impl Read, to: W) -> io::Result<W> {
    let mut encoder = GzEncoder::new(to, Compression::fast());
    io::copy(&mut from, &mut encoder)?;
    encoder.finish()
}

struct Lzw<R> {
    reader: R,
    decoder: Decoder,
}

impl<R: BufRead> Read for Lzw<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if out.is_empty() {
            return Ok(0);
        }
        loop {
            let input = self.reader.fill_buf()?;
            let end = input.is_empty();
            let done = self.decoder.decode_bytes(input, out);
            self.reader.consume(done.consumed_in);
            let status = done.status.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
            if done.consumed_out > 0 || matches!(status, LzwStatus::Done) {
                return Ok(done.consumed_out);
            }
            if end {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
    }
}
