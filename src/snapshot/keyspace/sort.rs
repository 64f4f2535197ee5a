//! Sorts more records than fit into memory, in temporary files without a name.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, BufWriter, Read as _, Seek as _, Write as _};
use std::os::unix::fs::FileExt as _;

/// The bytes of keys that are sorted at once.
const RUN: usize = if cfg!(test) { 4 << 10 } else { 8 << 20 };

/// The key and the position of a record, and where its content is.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Entry {
    pub(super) key: Vec<u8>,
    pub(super) position: [u64; 2],
    offset: u64,
    length: u64,
}

/// Collects records. Each content is written once, and only the keys are sorted.
pub(super) struct Sorter {
    contents: BufWriter<File>,
    written: u64,
    run: Vec<Entry>,
    run_size: usize,
    run_limit: usize,
    runs: Vec<BufReader<File>>,
}

/// Returns the records in the order of their keys and positions.
pub(super) struct Sorted {
    contents: File,
    runs: Vec<BufReader<File>>,
    /// The next entry of each run.
    heads: BinaryHeap<Reverse<(Entry, usize)>>,
}

impl Sorter {
    pub(super) fn new() -> io::Result<Self> {
        Self::one_of(1)
    }

    /// One of so many that share the memory.
    pub(super) fn one_of(sorters: usize) -> io::Result<Self> {
        let contents = BufWriter::with_capacity(256 << 10, tempfile::tempfile()?);
        Ok(Self {
            contents,
            written: 0,
            run: Vec::new(),
            run_size: 0,
            run_limit: RUN / sorters,
            runs: Vec::new(),
        })
    }

    pub(super) fn add(&mut self, key: &[u8], position: [u64; 2], content: &[u8]) -> io::Result<()> {
        self.contents.write_all(content)?;
        self.run.push(Entry {
            key: key.to_vec(),
            position,
            offset: self.written,
            length: content.len() as u64,
        });
        self.written += content.len() as u64;
        self.run_size += key.len() + 2 * size_of::<Entry>();
        if self.run_size >= self.run_limit { self.spill() } else { Ok(()) }
    }

    fn spill(&mut self) -> io::Result<()> {
        let mut out = BufWriter::new(tempfile::tempfile()?);
        self.run.sort_unstable();
        for Entry { key, position: [main, sub], offset, length } in self.run.drain(..) {
            out.write_all(
                [key.len() as u64, main, sub, offset, length].map(u64::to_le_bytes).as_flattened(),
            )?;
            out.write_all(&key)?;
        }
        out.rewind()?;
        self.runs.push(BufReader::new(out.into_inner()?));
        self.run_size = 0;
        Ok(())
    }

    pub(super) fn finish(mut self) -> io::Result<Sorted> {
        self.spill()?;
        let mut sorted =
            Sorted { contents: self.contents.into_inner()?, runs: self.runs, heads: BinaryHeap::new() };
        (0..sorted.runs.len()).try_for_each(|run| sorted.advance(run))?;
        Ok(sorted)
    }
}

impl Sorted {
    fn advance(&mut self, number: usize) -> io::Result<()> {
        let run = &mut self.runs[number];
        if !run.fill_buf()?.is_empty() {
            let (mut numbers, mut key) = ([[0; 8]; 5], Vec::new());
            run.read_exact(numbers.as_flattened_mut())?;
            let [key_length, main, sub, offset, length] = numbers.map(u64::from_le_bytes);
            run.take(key_length).read_to_end(&mut key)?;
            self.heads.push(Reverse((Entry { key, position: [main, sub], offset, length }, number)));
        }
        Ok(())
    }

    pub(super) fn peek(&self) -> Option<&Entry> {
        self.heads.peek().map(|Reverse((entry, _))| entry)
    }

    pub(super) fn pop(&mut self) -> io::Result<Option<Entry>> {
        let Some(Reverse((entry, run))) = self.heads.pop() else { return Ok(None) };
        self.advance(run).map(|()| Some(entry))
    }

    pub(super) fn content(&self, entry: &Entry) -> io::Result<Vec<u8>> {
        let mut content = vec![0; usize::try_from(entry.length).map_err(io::Error::other)?];
        self.contents.read_exact_at(&mut content, entry.offset).map(|()| content)
    }
}
