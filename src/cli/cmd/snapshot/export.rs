//! `quorate snapshot export`: one snapshot file for etcd's own tools.

use std::fs::{File, OpenOptions};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use quorate_snapshot::bolt::Meta;
use quorate_snapshot::chain::Chain;
use quorate_snapshot::restore::Refused;
use quorate_snapshot::segment::{FullWriter, Header, Kind};
use quorate_snapshot::{Error, seal};

use super::source::Source;
use crate::cmd::Outcome;
use crate::failure::{Exit, Failure};
use crate::output::print;
use crate::output::progress::Bar;

/// Write a backup as one snapshot file for `etcdutl snapshot restore`, including the incremental backups
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  $ quorate snapshot export s3://backups/main main.db
  $ etcdutl snapshot restore main.db --data-dir /var/lib/etcd")]
pub(super) struct Args {
    #[command(flatten)]
    source: Source,
    /// File to create; with the extension .qseg it is compressed, and `zstd -dc` unpacks it
    #[arg(value_name = "FILE")]
    file: PathBuf,
}

pub(super) async fn run(args: Args) -> Outcome {
    new(&args.file)?;
    let until = args.source.restore_point().until();
    let path = args.file.clone();
    let export = move |chain: &Chain| {
        whole(&path, |file| {
            if !packed(&path) {
                // Appends the checksum that etcd's tools verify.
                let built = chain.whole(file, until).map_err(Refused::into(&path))?.built;
                seal::append(file).map_err(Refused::folder(&path))?;
                return Ok(built);
            }
            let folder = std::env::temp_dir();
            let bare = tempfile::tempfile().map_err(Refused::folder(&folder))?;
            let built = chain.whole(&bare, until).map_err(Refused::into(&folder))?.built;
            let mut head = [0; 4_096];
            bare.read_exact_at(&mut head, 0).map_err(Error::from)?;
            compressed(file, Meta::page_size_of(&head))?.database(&bare)?;
            Ok(built)
        })
    };
    let built = args.source.with(Bar::start("exporting"), export).await?;
    print(&format!("{}: everything up to revision {}\n", args.file.display(), built.revision));
    Ok(ExitCode::SUCCESS)
}

/// Whether a file with this name is compressed.
pub(super) fn packed(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "qseg")
}

/// Writes a file that appears only when it is complete.
pub(super) fn whole<T>(path: &Path, write: impl FnOnce(&File) -> Result<T, Refused>) -> Result<T, Refused> {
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
pub(super) fn compressed(file: &File, page_size: u32) -> Result<FullWriter<&File>, Error> {
    let header = Header { kind: Kind::Full, federation: [0; 16], epoch: 0, cluster_id: 0, page_size };
    Ok(FullWriter::new(file, &header)?)
}

/// Refuses to overwrite a file.
pub(super) fn new(path: &Path) -> Result<(), Failure> {
    if path.exists() {
        return Err(Failure::message(
            Exit::Unsafe,
            format!("{} exists: nothing was touched", path.display()),
        ));
    }
    Ok(())
}
