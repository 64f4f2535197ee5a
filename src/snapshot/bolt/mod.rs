//! Reads and writes bbolt's file format, in which etcd stores its data (docs/internals/etcd.md).
//!
//! No file is trusted: each offset, length, count and page number is checked before it is used, no page is read twice,
//! and memory does not grow with the file. Files are read with `pread`: a mapped file would count as memory, and a
//! truncated one would end the process.

mod edit;
mod leaves;
mod meta;
mod node;
mod page;
mod sweep;
mod tree;

use std::fs::File;
use std::io;
use std::sync::Arc;

pub use edit::{Edit, Rows, Tail};
pub use leaves::Leaves;
pub use meta::Meta;
pub use node::OffsetWriter;
pub use tree::{Bucket, Db};

/// Why a file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The operating system returned an error.
    #[error("it cannot be read")]
    Io(#[from] io::Error),
    /// Neither of the two meta pages is valid.
    #[error("it is not an etcd database: {0}")]
    NoDatabase(&'static str),
    /// A page contains something impossible.
    #[error("page {page} is damaged: {damage}")]
    Damaged {
        /// The page number.
        page: u64,
        /// What is wrong with it.
        damage: Damage,
    },
}

/// What is wrong with a page.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Damage {
    /// Its number is beyond the end of the file, or it is cut off.
    #[error("it lies beyond the end")]
    Beyond,
    /// Its header has another page number.
    #[error("its header has another page number")]
    OtherId,
    /// It is neither a branch nor a leaf.
    #[error("it is neither a branch nor a leaf")]
    Kind,
    /// Two references lead to it.
    #[error("two places lead to it")]
    Twice,
    /// An element is outside of the page.
    #[error("an element lies outside of it")]
    Element,
    /// It has no elements.
    #[error("it is empty")]
    Empty,
    /// Its keys do not ascend.
    #[error("its keys do not ascend")]
    Order,
    /// Its first key differs from the one in the branch above.
    #[error("its first key differs from the one in the branch above it")]
    FirstKey,
    /// The tree is deeper than any tree of etcd.
    #[error("the tree is too deep")]
    Depth,
    /// A bucket or a row is not what etcd writes.
    #[error("it contains data that etcd does not write: {0}")]
    Content(&'static str),
}

/// A source of bytes. Several threads may read at the same time.
pub trait Source: Sync {
    /// Fills the buffer from an offset. Too few bytes are an error.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;
    /// Size in bytes.
    fn size(&self) -> io::Result<u64>;
    /// Frees the buffers, because nothing is read for a while.
    fn release(&self) {}
}

impl Source for File {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        std::os::unix::fs::FileExt::read_exact_at(self, buffer, offset)
    }

    fn size(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }
}

impl Source for [u8] {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let begin = usize::try_from(offset).ok();
        let bytes = begin.and_then(|begin| self.get(begin..begin.checked_add(buffer.len())?));
        buffer.copy_from_slice(bytes.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    fn size(&self) -> io::Result<u64> {
        Ok(self.len() as u64)
    }
}

impl Source for Vec<u8> {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.as_slice().read_at(buffer, offset)
    }

    fn size(&self) -> io::Result<u64> {
        self.as_slice().size()
    }
}

impl<S: Source + ?Sized> Source for &S {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        (**self).read_at(buffer, offset)
    }

    fn size(&self) -> io::Result<u64> {
        (**self).size()
    }
}

impl<S: Source + Send + ?Sized> Source for Arc<S> {
    fn release(&self) {
        (**self).release();
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        (**self).read_at(buffer, offset)
    }

    fn size(&self) -> io::Result<u64> {
        (**self).size()
    }
}

/// A little-endian number at an offset.
fn u16_at(bytes: &[u8], at: usize) -> Option<u16> {
    Some(u16::from_le_bytes(*bytes.get(at..)?.first_chunk()?))
}

fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    Some(u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?))
}

fn u64_at(bytes: &[u8], at: usize) -> Option<u64> {
    Some(u64::from_le_bytes(*bytes.get(at..)?.first_chunk()?))
}

#[cfg(test)]
mod tests;
