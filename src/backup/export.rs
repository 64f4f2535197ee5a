//! Writes a backup as one snapshot file, as it is or compacted. A file with the extension `.qseg` is compressed.

use std::fs::{File, OpenOptions};
use std::io::{BufWriter, Write as _};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::Path;

use quorate_snapshot::bolt::Meta;
use quorate_snapshot::chain::{Built, Chain};
use quorate_snapshot::compact::Compacted;
use quorate_snapshot::restore::{Refused, advance};
use quorate_snapshot::segment::{FullWriter, Header, Kind};
use quorate_snapshot::{Error, seal};

/// Writes the data up to the revision `until`, or all, for etcd's own tools.
pub fn export(chain: &Chain, path: &Path, until: Option<u64>) -> Result<Built, Refused> {
    advanced(chain, path, until, 0)
}

/// The same for a `.qseg` that counts as being at least at the revision `floor`.
pub fn advanced(chain: &Chain, path: &Path, until: Option<u64>, floor: u64) -> Result<Built, Refused> {
    write_atomically(path, |file| {
        if !is_compressed(path) {
            // Appends the checksum that etcd's tools verify.
            let built = chain.whole(file, until).map_err(Refused::into(path))?.built;
            seal::append(file).map_err(Refused::folder(path))?;
            return Ok(built);
        }
        let folder = std::env::temp_dir();
        let bare = tempfile::tempfile().map_err(Refused::folder(&folder))?;
        let built = chain.whole(&bare, until).map_err(Refused::into(&folder))?.built;
        if floor > built.revision {
            advance(&bare, floor).map_err(Refused::into(&folder))?;
        }
        let mut head = [0; 4_096];
        bare.read_exact_at(&mut head, 0).map_err(Error::from)?;
        compressed(file, Meta::page_size_of(&head))?.database(&bare).map_err(Refused::into(path))?;
        Ok(built)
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
