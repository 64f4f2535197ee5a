//! The backup to read: a file, a folder or a URL.

use std::fs::File;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use quorate_agent::adapters::Variables;
use quorate_agent::backup::reader::Place;
use quorate_backup::encryption::Identities;
use quorate_backup::location::{self, Location, Other};
use quorate_backup::remote::{Meter, Silent};
use quorate_backup::store::Store;
use quorate_backup::work;
use quorate_core::id::Uid;
use quorate_snapshot::catalogue::RestorePoint;
use quorate_snapshot::chain::{Built, Chain};
use quorate_snapshot::inspect::{Facts, inspect};
use quorate_snapshot::keyspace::{Collector, Keyspace, Selection, scan};
use quorate_snapshot::moment::Moment;
use quorate_snapshot::outline::Outline;
use quorate_snapshot::restore::Refused;

use super::encryption::PrivateKeys;
use super::etcd::failed;
use super::when::When;
use crate::failure::{Exit, Failure};
use crate::output::progress::Bar;
use crate::output::table::bytes;

/// The most files that are named as passed over.
const WARNINGS: usize = 3;

/// Selects a backup, and the revision or time up to which it is used.
#[derive(Debug, Clone, Default, clap::Args)]
pub(in crate::cmd) struct Source {
    /// Snapshot file, or the folder or URL of a backup
    #[arg(value_name = "SOURCE")]
    place: String,
    /// The backup to use, if there are several: a name in the column OF of `snapshot list`
    #[arg(long, value_name = "NAME")]
    pub(in crate::cmd) of: Option<String>,
    #[command(flatten)]
    pub(in crate::cmd) when: When,
    #[command(flatten)]
    keys: PrivateKeys,
    /// What an agent has provided.
    #[arg(skip)]
    provided: (Option<Variables>, Identities),
    /// No earlier state is taken for a time that the backups lack.
    #[arg(skip)]
    exact: bool,
}

/// The requested state in a folder or bucket.
pub(in crate::cmd) struct Found {
    pub(super) location: Location,
    pub(in crate::cmd) moment: Moment,
    /// The highest epoch and the highest revision of all files.
    pub(super) highest: (u64, u64),
    point: RestorePoint,
}

impl Source {
    /// What these flags select.
    pub(super) fn new(place: String, of: Option<String>, when: When) -> Self {
        Self { place, of, when, ..Self::default() }
    }

    /// The newest state of a federation at one of its places.
    pub(in crate::cmd) fn of(place: &Place, uid: Option<Uid>, identities: &Identities) -> Self {
        let (of, provided) =
            (uid.map(|uid| uid.to_string()), (place.credentials.clone(), identities.clone()));
        Self { place: place.url.clone(), of, provided, exact: true, ..Self::default() }
    }

    /// Exactly this state of the same backup.
    pub(in crate::cmd) fn at(&self, when: &When) -> Self {
        Self { when: when.clone(), exact: true, ..self.clone() }
    }

    pub(in crate::cmd) fn name(&self) -> &str {
        &self.place
    }

    pub(super) fn identities(&self) -> Result<Identities, Failure> {
        self.keys.with(&self.provided.1.expose())
    }

    /// The path, if the source is a single file on this host.
    pub(super) fn file(&self) -> Option<&Path> {
        Some(Path::new(self.place.strip_prefix("file://").unwrap_or(&self.place)))
            .filter(|path| path.is_file())
    }

    /// All files of a folder or bucket.
    pub(in crate::cmd) async fn location(&self) -> Result<Location, Failure> {
        let variables = self.provided.0.clone().unwrap_or_else(|| std::env::vars_os().collect());
        let store = Store::open_with(&self.place, variables).map_err(|error| failed(error.into()))?;
        let mut location = Location::of(store).await.map_err(failed)?;
        location.identities = self.identities()?;
        self.warn(&location)?;
        Ok(location)
    }

    fn inexact(&self, why: String) -> Result<(), Failure> {
        if self.exact {
            return Err(Failure::message(Exit::Usage, why));
        }
        eprintln!("warning: {why}");
        Ok(())
    }

    /// Finds the requested state; none in a single file.
    pub(in crate::cmd) async fn find(&self) -> Result<Option<Found>, Failure> {
        let (name, when) = (self.of.as_deref(), &self.when);
        if self.file().is_some() {
            when.at.iter().try_for_each(|_| {
                self.inexact(format!("{} is a single snapshot, which has revisions but no times", self.place))
            })?;
            return Ok(None);
        }
        let mut location = self.location().await?;
        let (_, files) = location.backup(name).map_err(failed)?;
        let highest =
            files.iter().fold((0, 0), |(epoch, last), file| (file.epoch.max(epoch), file.last.max(last)));
        if let Some(epoch) = when.epoch {
            if files.iter().all(|file| file.epoch != epoch) {
                let text = format!(
                    "{} holds no backup of epoch {epoch}; its latest one is {}",
                    self.place, highest.0
                );
                return Err(Failure::message(Exit::Usage, text));
            }
            location.only_epoch(epoch);
        }
        if when.point() != RestorePoint::Latest {
            let lost = location.forget_lost(name).await.map_err(failed)?;
            lost.iter().take(WARNINGS).for_each(|key| eprintln!("warning: {key} is missing"));
        }
        let (moment, point) = match location.moment(name, when.point()).await {
            Ok(moment) if when.at.is_some() && moment.epoch > 0 => {
                (moment, RestorePoint::Revision(moment.revision))
            }
            Ok(moment) => (moment, when.point()),
            Err(quorate_backup::Error::NoMoment { place, nearest }) => {
                let why = when.missing(&place, nearest);
                let Some(before) = nearest.before.filter(|_| when.at.is_some()) else {
                    return Err(Failure::message(Exit::Usage, why));
                };
                self.inexact(why)?;
                (before, when.point())
            }
            Err(error) => return Err(failed(error)),
        };
        if let RestorePoint::Time(time) = when.point() {
            let ends = location.backup(name).map_err(failed)?.1.iter().all(|file| file.created < time);
            let note = if ends { "; the backups end there, and lack any later write" } else { "" };
            eprintln!("for {}: {}{note}", when.show(time), when.describe(moment));
        }
        location.only_epoch(moment.epoch);
        Ok(Some(Found { location, moment, highest, point }))
    }

    /// Calls `on` with the backup and the revision at which to stop, on a thread that may block.
    pub(super) async fn with<T: Send + 'static>(
        &self,
        bar: Bar,
        on: impl Fn(&Chain, Option<u64>) -> Result<T, Refused> + Send + Sync + 'static,
    ) -> Result<T, Failure> {
        self.read(self.find().await?, Arc::new(bar), on).await
    }

    /// The same for what was found before.
    pub(super) async fn read<T: Send + 'static>(
        &self,
        found: Option<Found>,
        meter: Arc<dyn Meter>,
        on: impl Fn(&Chain, Option<u64>) -> Result<T, Refused> + Send + Sync + 'static,
    ) -> Result<T, Failure> {
        let point = found.as_ref().map_or_else(|| self.when.point(), |found| found.point);
        let size = Arc::new(AtomicU64::new(0));
        let known = Arc::clone(&size);
        let on = move |chain: &Chain| {
            known.store(chain.size().unwrap_or(0), Ordering::Relaxed);
            on(chain, point.until())
        };
        let done = if let Some(Found { location, .. }) = found {
            location.with(self.of.as_deref(), point, &meter, on).await.map_err(failed)?
        } else {
            let path = self.file().unwrap_or_else(|| Path::new(&self.place));
            let chain = location::file(path, &self.identities()?, &meter).map_err(failed)?;
            work(move || on(&chain)).await
        };
        done.map_err(|refused| self.refused(refused, size.load(Ordering::Relaxed)))
    }

    /// The selected keys of the state that was found, and its revision.
    pub(in crate::cmd) async fn keys(
        &self,
        found: Option<Found>,
        selection: Selection,
        meter: Arc<dyn Meter>,
    ) -> Result<(Keyspace, u64), Failure> {
        let folder = std::env::temp_dir();
        tempfile::tempfile().map_err(|error| self.refused(Refused::folder(&folder)(error), 0))?;
        let collect = move |chain: &Chain, until| {
            let mut rows = Collector::new(selection.clone())?;
            let revision = scan::of_set(chain, until, &mut |row| rows.add(row))?;
            Ok((rows.finish()?, revision))
        };
        self.read(found, meter, move |chain, until| collect(chain, until).map_err(Refused::into(&folder)))
            .await
    }

    /// The outline of the set that was found.
    pub(in crate::cmd) async fn outline(&self, found: Option<Found>) -> Result<Outline, Failure> {
        self.read(found, Arc::new(Silent), |chain, _| Ok(Outline::of(chain)?)).await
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
        self.with(bar, move |chain, until| {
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

/// What is a guess in a database that was built.
pub(super) fn guessed(built: &Built) -> Option<String> {
    let (leases, ttl) = built.guessed_leases?;
    Some(format!("the backups lack the time to live of {leases} of the leases, which get {ttl} s"))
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
