//! The backup to read: a file, a folder or a URL.

use std::fs::File;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use jiff::Timestamp;
use quorate_backup::location::{self, Location, Other};
use quorate_backup::remote::Meter;
use quorate_backup::work;
use quorate_snapshot::catalogue::RestorePoint;
use quorate_snapshot::chain::{Built, Chain};
use quorate_snapshot::inspect::{Facts, inspect};
use quorate_snapshot::restore::Refused;

use super::etcd::failed;
use crate::failure::{Exit, Failure};
use crate::output::progress::Bar;
use crate::output::table::bytes;

/// The most files that are named as passed over.
const WARNINGS: usize = 3;

/// Selects a backup, and the revision or time up to which it is used.
#[derive(Debug, clap::Args)]
pub(in super::super) struct Source {
    /// Snapshot file, or the folder or URL of a backup
    #[arg(value_name = "SOURCE")]
    place: String,
    /// The backup to use, if there are several: a name in the column OF of `snapshot list`
    #[arg(long, value_name = "NAME")]
    of: Option<String>,
    /// Use the data up to this revision [default: all]
    #[arg(long, value_name = "REVISION", conflicts_with = "at")]
    pub(super) revision: Option<u64>,
    /// Use the data up to this time, as exactly as the files allow: 2026-12-01T08:00:00Z
    #[arg(long, value_name = "TIME")]
    at: Option<Timestamp>,
}

impl Source {
    /// The newest backup at a place.
    pub(in super::super) const fn newest(place: String, of: Option<String>) -> Self {
        Self { place, of, revision: None, at: None }
    }

    pub(super) fn restore_point(&self) -> RestorePoint {
        match (self.revision, self.at) {
            (Some(revision), _) => RestorePoint::Revision(revision),
            (None, Some(at)) => RestorePoint::Time(at.as_second()),
            (None, None) => RestorePoint::Latest,
        }
    }

    pub(super) fn name(&self) -> &str {
        &self.place
    }

    /// Calls `on` with the backup on a thread that may block; the bar shows the progress.
    pub(super) async fn with<T: Send + 'static>(
        &self,
        bar: Bar,
        on: impl Fn(&Chain) -> Result<T, Refused> + Send + Sync + 'static,
    ) -> Result<T, Failure> {
        let meter: Arc<dyn Meter> = Arc::new(bar);
        let path = Path::new(&self.place);
        let size = Arc::new(AtomicU64::new(0));
        let known = Arc::clone(&size);
        let on = move |chain: &Chain| {
            known.store(chain.size().unwrap_or(0), Ordering::Relaxed);
            on(chain)
        };
        let done = if path.is_file() {
            let chain = location::file(path, &meter).map_err(failed)?;
            work(move || on(&chain)).await
        } else {
            let location = Location::open(&self.place).await.map_err(failed)?;
            self.warn(&location)?;
            location.with(self.of.as_deref(), self.restore_point(), &meter, on).await.map_err(failed)?
        };
        done.map_err(|refused| self.refused(refused, size.load(Ordering::Relaxed)))
    }

    /// Names files that are passed over: an older state must not be taken for the latest.
    fn warn(&self, location: &Location) -> Result<(), Failure> {
        let (_, files) = location.backup(self.of.as_deref()).map_err(failed)?;
        let mut others = location.passed_over(files);
        for Other { key, what, .. } in others.by_ref().take(WARNINGS) {
            eprintln!("warning: {key} may be newer, and is not used: {what}");
        }
        let more = others.count();
        if more > 0 {
            eprintln!("warning: {more} more; `quorate snapshot list {}` shows all", self.place);
        }
        Ok(())
    }

    /// The failure with a hint; `size` is that of the database, or 0 if it is unknown.
    fn refused(&self, refused: Refused, size: u64) -> Failure {
        match refused {
            Refused::Exists(_) => Failure::new(Exit::Unsafe, refused),
            Refused::Folder { ref path, ref source } => {
                let hint = match source.kind() {
                    ErrorKind::StorageFull | ErrorKind::QuotaExceeded => room(path, size),
                    ErrorKind::PermissionDenied => "run this as the user who owns the folder".to_owned(),
                    _ => return Failure::new(Exit::Usage, refused),
                };
                Failure::new(Exit::Usage, refused).hint(hint)
            }
            Refused::Backup(error) => self.damaged(error),
        }
    }

    /// The failure for an unusable backup, with alternatives if it is damaged.
    pub(in super::super) fn damaged(&self, error: quorate_snapshot::Error) -> Failure {
        let damaged = error.damage();
        let text = error.to_string();
        let error = anyhow::Error::new(error);
        // The error may start with the same path already.
        let named = text.starts_with(&self.place);
        let failure =
            Failure::new(Exit::Usage, if named { error } else { error.context(self.place.clone()) });
        if !damaged {
            return failure;
        }
        failure.hint(
            "use another copy or an older backup (`quorate snapshot list FOLDER`); while a member of that etcd still runs, \
             `quorate snapshot save` makes a new one",
        )
    }

    /// Builds the database in a temporary file.
    pub(in super::super) async fn database(&self, bar: Bar) -> Result<(File, Built), Failure> {
        let until = self.restore_point().until();
        self.with(bar, move |chain| {
            let folder = std::env::temp_dir();
            let file = tempfile::tempfile().map_err(Refused::folder(&folder))?;
            let built = chain.build(&file, until).map_err(Refused::into(&folder))?;
            Ok((file, built))
        })
        .await
    }

    /// Builds the database and reads all of it.
    pub(super) async fn inspected(&self, bar: Bar) -> Result<(Facts, Built), Failure> {
        let (file, built) = self.database(bar).await?;
        Ok((inspect(&file).map_err(|error| self.damaged(error))?, built))
    }
}

/// A hint with the space that a restore needs, and the free space.
pub(super) fn room(path: &Path, size: u64) -> String {
    let disk = path.ancestors().find_map(|path| rustix::fs::statvfs(path).ok());
    let free = disk.map_or(0, |disk| disk.f_bavail.saturating_mul(disk.f_frsize));
    let needs = if size > 0 { format!("the database takes {} there; ", bytes(size)) } else { String::new() };
    let other =
        if path == std::env::temp_dir() { "set TMPDIR to another folder" } else { "use another folder" };
    format!("{needs}{} are free: free some space, or {other}", bytes(free))
}
