//! Writes a backup as one snapshot file, as it is or compacted. A file with the extension `.qseg` is compressed.

use std::fs::{File, OpenOptions};
use std::io::{BufWriter, Write as _};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::Path;

use quorate_snapshot::bolt::Meta;
use quorate_snapshot::chain::{Built, Chain};
use quorate_snapshot::compact::Compacted;
use quorate_snapshot::outline::Accounts;
use quorate_snapshot::restore::{Refused, advance};
use quorate_snapshot::segment::{FullWriter, Header, Kind};
use quorate_snapshot::{Error, inspect, seal};

/// Writes the data up to the revision `until`, or all, for etcd's own tools.
pub fn export(chain: &Chain, path: &Path, until: Option<u64>) -> Result<Built, Refused> {
    if is_compressed(path) {
        return Ok(seed(chain, path, until, &Seed::default())?.built);
    }
    write_atomically(path, |file| {
        // Appends the checksum that etcd's tools verify.
        let built = chain.whole(file, until).map_err(Refused::into(path))?.built;
        seal::append(file).map_err(Refused::folder(path))?;
        Ok(built)
    })
}

/// How the data for a new etcd differ from their backup.
#[derive(Debug, Clone, Default)]
pub struct Seed {
    /// They count as being at least at this revision.
    pub floor: u64,
    /// They get these users and roles.
    pub accounts: Option<Accounts>,
    /// If they would nearly fill this quota, they lose their history and their free pages.
    pub quota: Option<u64>,
}

/// The data for a new etcd.
#[derive(Debug, Clone)]
pub struct Seeded {
    /// How they were built.
    pub built: Built,
    /// The size of their database in bytes.
    pub size: u64,
    /// Its storage version.
    pub storage_version: Option<String>,
}

/// Writes the data for a new etcd as a `.qseg`.
pub fn seed(chain: &Chain, path: &Path, until: Option<u64>, seed: &Seed) -> Result<Seeded, Refused> {
    let folder = std::env::temp_dir();
    let temporary = || tempfile::tempfile().map_err(Refused::folder(&folder));
    let length = |file: &File| file.metadata().map(|found| found.len()).map_err(Refused::folder(&folder));
    write_atomically(path, |file| {
        let mut bare = temporary()?;
        let built = chain.whole(&bare, until).map_err(Refused::into(&folder))?.built;
        if seed.quota.is_some_and(|quota| length(&bare).is_ok_and(|size| size > quota / 5 * 4)) {
            let slim = temporary()?;
            let mut out = BufWriter::with_capacity(1 << 20, &slim);
            let compacted = Compacted::of(&bare, (built.revision, None), Some(built.revision));
            compacted.and_then(|compacted| compacted.write(&mut out)).map_err(Refused::into(&folder))?;
            out.flush().map_err(Refused::folder(&folder))?;
            drop(out);
            bare = slim;
        }
        if let Some(accounts) = &seed.accounts {
            accounts.write(&bare).map_err(Refused::into(&folder))?;
        }
        if seed.floor > built.revision {
            advance(&bare, seed.floor).map_err(Refused::into(&folder))?;
        }
        let mut head = [0; 4_096];
        bare.read_exact_at(&mut head, 0).map_err(Error::from)?;
        compressed(file, Meta::page_size_of(&head))?.database(&bare).map_err(Refused::into(path))?;
        Ok(Seeded { built, size: length(&bare)?, storage_version: inspect::stored(&bare)?.storage_version })
    })
}

/// Writes the same data defragmented, and without the history before the revision `at`. Returns their last revision.
pub fn compact(chain: &Chain, path: &Path, until: Option<u64>, at: Option<u64>) -> Result<u64, Refused> {
    write_atomically(path, |file| {
        let all = tempfile::tempfile().map_err(Error::from)?;
        let compacted = Compacted::new(chain, &all, until, at)?;
        if is_compressed(path) {
            let mut out = compressed(file, compacted.page_size())?;
            compacted.write(&mut out)?;
            out.sealed(None)?;
        } else {
            let mut out = BufWriter::with_capacity(1 << 20, file);
            compacted.write(&mut out)?;
            out.flush().and_then(|()| seal::append(file)).map_err(Error::from)?;
        }
        Ok(compacted.revision)
    })
}

/// Whether a file with this name is compressed.
fn is_compressed(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "qseg")
}

/// Writes a file that appears only when it is complete.
fn write_atomically<T>(path: &Path, write: impl FnOnce(&File) -> Result<T, Refused>) -> Result<T, Refused> {
    let failed = |source| Refused::Folder { path: path.to_owned(), source };
    let mut part = path.as_os_str().to_owned();
    part.push(".part");
    let mut options = OpenOptions::new();
    let options = options.read(true).write(true).create(true).truncate(true).mode(0o600);
    let file = options.open(&part).map_err(failed)?;
    let written = write(&file).and_then(|done| {
        file.sync_all().and_then(|()| std::fs::rename(&part, path)).map_err(failed)?;
        Ok(done)
    });
    if written.is_err() {
        // A partial snapshot is useless.
        let _ = std::fs::remove_file(&part);
    }
    written
}

/// A compressed snapshot that belongs to no federation.
fn compressed(file: &File, page_size: u32) -> Result<FullWriter<&File>, Error> {
    let header = Header { kind: Kind::Full, federation: [0; 16], epoch: 0, cluster_id: 0, page_size };
    Ok(FullWriter::new(file, &header)?)
}
