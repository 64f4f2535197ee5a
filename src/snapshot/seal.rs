//! The seal of a snapshot: etcd appends the SHA-256 of everything before it.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;

use crate::bolt::Source;
use crate::hash::Sha256;

/// Length of a seal in bytes.
pub const SEAL: u64 = 32;
const LENGTH: usize = 32;
/// Bytes to read at once.
const CHUNK: usize = 1 << 20;

/// Hashes a stream, except for its last 32 bytes so far: they may be the seal.
#[derive(Clone, Default)]
pub struct Seal {
    hash: Sha256,
    held: Vec<u8>,
}

impl Seal {
    /// Adds the next bytes.
    pub fn update(&mut self, bytes: &[u8]) {
        let (now, last) = bytes.split_at(bytes.len().saturating_sub(LENGTH));
        // The held bytes move on by as much as arrived.
        let over = (self.held.len() + last.len()).saturating_sub(LENGTH);
        self.hash.update(self.held.get(..over).unwrap_or_default());
        self.held.drain(..over);
        self.hash.update(now);
        self.held.extend(last);
    }

    /// The seal for all bytes so far, if they contain none.
    pub fn missing(&self) -> [u8; LENGTH] {
        let mut hash = self.hash.clone();
        hash.update(&self.held);
        hash.sum()
    }

    /// The seal, if the last 32 bytes are the correct one.
    pub fn fits(self) -> Option<[u8; LENGTH]> {
        let hash = self.hash.sum();
        (hash.as_slice() == self.held).then_some(hash)
    }
}

/// A SHA-256 in hexadecimal.
pub fn text(hash: &[u8; LENGTH]) -> String {
    let (upper, lower) = hash.split_at(LENGTH / 2);
    let half = |bytes: &[u8]| bytes.iter().fold(0_u128, |all, byte| all << 8 | u128::from(*byte));
    format!("{:032x}{:032x}", half(upper), half(lower))
}

/// Appends the seal to a database, so that etcd's own tools accept it.
pub fn append(file: &File) -> io::Result<()> {
    let size = file.metadata()?.len();
    file.write_all_at(&sha256(&file, size)?, size)
}

/// The SHA-256 of the first bytes of a source.
pub fn sha256(source: &impl Source, end: u64) -> io::Result<[u8; LENGTH]> {
    let mut hash = Sha256::default();
    update(&mut hash, source, 0..end)?;
    Ok(hash.sum())
}

/// Hashes a part of a source.
pub(crate) fn update(hash: &mut Sha256, source: &impl Source, range: Range<u64>) -> io::Result<()> {
    let (mut offset, mut chunk) = (range.start, Vec::new());
    while offset < range.end {
        let length = usize::try_from(range.end - offset).unwrap_or(usize::MAX).min(CHUNK);
        chunk.resize(length, 0);
        source.read_at(&mut chunk, offset)?;
        hash.update(&chunk);
        offset += length as u64;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use sha2::{Digest as _, Sha256};

    use super::*;

    #[test]
    fn a_seal_is_found_however_the_bytes_come() {
        let mut bytes: Vec<u8> = (0..=255).cycle().take(1_000).collect();
        let hash: [u8; LENGTH] = Sha256::digest(&bytes).into();
        bytes.extend(hash);
        for size in [1, 5, 31, 32, 33, 64, 999, 1_032] {
            let mut seal = Seal::default();
            bytes.chunks(size).for_each(|piece| seal.update(piece));
            assert_eq!(seal.clone().fits(), Some(hash), "{size}");
            assert_eq!(seal.missing(), <[u8; LENGTH]>::from(Sha256::digest(&bytes)), "{size}");
            seal.update(&[0]);
            assert_eq!(seal.fits(), None, "{size}");
        }
        assert_eq!(Seal::default().fits(), None);
    }
}
