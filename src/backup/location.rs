//! Finds the backups at a location: those of quorate, buckets of etcd-backup-restore, or single files.

mod moment;

use std::collections::BTreeMap;
use std::fs::File;
use std::path::Path;
use std::sync::Arc;

use jiff::Timestamp;
use quorate_snapshot::artefact::{Artefact, Name};
use quorate_snapshot::catalogue::{Listed, Plan, RestorePoint, plans};
use quorate_snapshot::chain::Chain;
use quorate_snapshot::manifest::{Entry, Segment, live};
use quorate_snapshot::restore::Refused;

use crate::encryption::Identities;
use crate::journal::Journal;
pub use crate::plain::Other;
use crate::remote::{self, Meter, Metered};
use crate::store::{self, Object, Store, Survey};
use crate::{Error, plain, work};

/// The incremental backups of a set keep so many bytes of buffers between their opening and their turn.
const BUFFERED: u64 = 8 << 20;

/// The backups at one location.
pub struct Location {
    store: Store,
    /// By the uid of a federation, or by the folder of another tool.
    pub backups: BTreeMap<String, Vec<Listed>>,
    /// What cannot be read; without a backup in a known layout also the files that are not snapshots.
    pub others: Vec<Other>,
    /// The keys for encrypted files.
    pub identities: Identities,
}

impl Location {
    /// Lists the backups in a bucket or a folder.
    pub async fn open(url: &str) -> Result<Self, Error> {
        Self::of(Store::open(url)?).await
    }

    /// Finds the backups in a store that is open.
    pub async fn of(store: Store) -> Result<Self, Error> {
        let mut backups = BTreeMap::<_, Vec<_>>::new();
        let mut ours = Vec::new();
        let Survey { objects, unreadable } = store.survey().await?;
        let mut others: Vec<_> =
            unreadable.into_iter().map(|(key, what)| Other { key, what, created: None }).collect();
        for object in &objects {
            if let Some((federation, _)) = object.key.strip_prefix("q1/").and_then(|key| key.split_once('/'))
            {
                ours.push(federation.to_owned());
            } else if let Some((folder, listed)) = external(object) {
                backups.entry(folder).or_default().push(listed);
            }
        }
        if ours.is_empty() && backups.is_empty() {
            let found = plain::examine(&store, &objects).await;
            others.extend(found.others);
            others.sort_by_key(|other| other.created.is_some());
            return Ok(Self { store, backups: found.backups, others, identities: Identities::default() });
        }
        ours.dedup();
        for federation in ours {
            let journal = Journal::read(&store, &federation).await?;
            backups.insert(federation, live(&journal.entries).into_iter().map(own).collect());
        }
        Ok(Self { store, backups, others, identities: Identities::default() })
    }

    /// The backup with this name; without a name, the only one. Returns its name as well.
    pub fn backup(&self, name: Option<&str>) -> Result<(&str, &[Listed]), Error> {
        let mut found = self.backups.iter().filter(|(key, _)| name.is_none_or(|name| name == *key));
        match (found.next(), found.next()) {
            (Some((name, files)), None) => Ok((name, files)),
            (None, _) => {
                let others =
                    self.others.iter().take(3).map(|Other { key, what, .. }| format!("; {key}: {what}"));
                let of = name.map(|name| format!(" of {name}"));
                Err(self.nothing(of.into_iter().chain(others).collect()))
            }
            (Some(_), Some(_)) => {
                let names: Vec<_> = self.backups.keys().map(String::as_str).collect();
                Err(self.nothing(format!(" of a single etcd; use --of with one of {}", names.join(", "))))
            }
        }
    }

    /// What may have been meant instead of the newest of these files: later files, and those that cannot be read.
    pub fn passed_over(&self, files: &[Listed]) -> impl Iterator<Item = &Other> + use<'_> {
        let newest = files.iter().map(|file| file.created).max();
        self.others.iter().filter(move |other| other.created.is_none() || other.created > newest)
    }

    fn nothing(&self, requested: String) -> Error {
        Error::Nothing { place: self.store.url().to_owned(), requested }
    }

    /// Opens one file.
    pub async fn artefact(&self, file: &Listed, meter: &Arc<dyn Meter>) -> Result<Artefact, Error> {
        if !self.identities.fit(&file.recipients) {
            return Err(Error::KeyMissing { name: file.key.clone(), recipients: file.recipients.clone() });
        }
        let inner = remote::open(&self.store, &file.key, file.size).await?;
        let bytes = Arc::new(Metered { inner, meter: Arc::clone(meter) });
        let key = file.key.clone();
        if let Some(name) = key.rsplit('/').next().and_then(Name::parse) {
            return Ok(Artefact::external(&name, bytes));
        }
        let identities = self.identities.clone();
        let opened = work(move || Artefact::open(key, identities.open(bytes)?)).await;
        opened.map_err(|source| Error::File { name: file.key.clone(), source })
    }

    async fn chain(
        &self,
        plan: &Plan<'_>,
        restore_point: RestorePoint,
        meter: &Arc<dyn Meter>,
    ) -> Result<Chain, Error> {
        meter.total(plan.full.size + plan.deltas.iter().map(|file| file.size).sum::<u64>());
        let (mut deltas, mut buffered) = (Vec::new(), 0);
        for file in &plan.deltas {
            let delta = self.artefact(file, meter).await?;
            buffered += file.size + if file.recipients.is_empty() { 0 } else { 128 << 10 };
            if buffered > BUFFERED {
                delta.release();
            }
            deltas.push(delta);
        }
        let full = self.artefact(plan.full, meter).await?;
        let mut hashes =
            std::iter::once(plan.full).chain(plan.deltas.iter().copied()).filter_map(|file| file.hash);
        let hash = hashes.rfind(|hash| restore_point.until().is_none_or(|until| hash.revision <= until));
        Ok(Chain { full, deltas, hash })
    }

    /// Runs `work_on` with the backup files for the requested state. If the full snapshot is damaged, an older one with
    /// more incremental backups is used. If the last incremental backup is damaged, it is left out when the latest
    /// state is requested: its writer may have been killed. Both need the consent of the meter.
    pub async fn with<T: Send + 'static>(
        &self,
        name: Option<&str>,
        restore_point: RestorePoint,
        meter: &Arc<dyn Meter>,
        work_on: impl Fn(&Chain) -> Result<T, Refused> + Send + Sync + 'static,
    ) -> Result<Result<T, Refused>, Error> {
        let (_, files) = self.backup(name)?;
        let plans = plans(files, restore_point);
        let work_on = Arc::new(work_on);
        for (number, plan) in plans.iter().enumerate() {
            let mut chain = self.chain(plan, restore_point, meter).await?;
            loop {
                let on = Arc::clone(&work_on);
                let (done, back) = work(move || (on(&chain), chain)).await;
                chain = back;
                let Err(Refused::Backup(error)) = &done else { return Ok(done) };
                let damaged = error.damaged().map(str::to_owned);
                if damaged.as_deref() == Some(chain.full.name.as_str())
                    && number + 1 < plans.len()
                    && meter.without(&format!("{error}; an older snapshot and its changes are taken instead"))
                {
                    break;
                }
                let last = chain.deltas.last().map(|last| last.name.clone());
                if damaged.is_none()
                    || damaged != last
                    || restore_point.until().is_some()
                    || !meter.without(&format!("{error}; it is the last one and left out"))
                {
                    return Ok(done);
                }
                chain.deltas.pop();
            }
        }
        Err(self.nothing(match restore_point {
            RestorePoint::Latest => String::new(),
            RestorePoint::Revision(revision) => format!(" that begins at or before revision {revision}"),
            RestorePoint::Time(_) => " that is old enough".into(),
        }))
    }
}

/// A single file as a backup.
pub fn file(path: &Path, identities: &Identities, meter: &Arc<dyn Meter>) -> Result<Chain, Error> {
    let name = path.display().to_string();
    let file = File::open(path).map_err(|source| Error::Io { name: name.clone(), source })?;
    if remote::in_use(&file) {
        return Err(store::Error::InUse { path: path.to_owned() }.into());
    }
    meter.total(file.metadata().map_or(0, |known| known.len()));
    let bytes = Arc::new(Metered { inner: Arc::new(file), meter: Arc::clone(meter) });
    let known = path.file_name().and_then(|name| Name::parse(name.to_str()?));
    let full = match known {
        Some(known) => Ok(Artefact::external(&known, bytes)),
        None => identities.open(bytes).and_then(|bytes| Artefact::open(name.clone(), bytes)),
    };
    let full = full.map_err(|source| Error::File { name, source })?;
    Ok(Chain { full, deltas: Vec::new(), hash: None })
}

fn own((entry, segment): (&Entry, &Segment)) -> Listed {
    let Segment { key, size, first_rev, last_rev, hashkv, .. } = segment;
    Listed {
        key: format!("{}/{key}", super::journal::folder(&entry.federation)),
        full: *first_rev == 0,
        epoch: entry.epoch,
        first: *first_rev,
        last: *last_rev,
        created: created(entry),
        size: *size,
        hash: hashkv.map(Into::into),
        oldest: (*first_rev == 0).then(|| segment.compact_rev.max(1).cast_unsigned()),
        users: segment.auth_rev,
        recipients: segment.recipients.clone(),
    }
}

/// When an entry was written, in seconds since 1970.
pub fn created(entry: &Entry) -> i64 {
    entry.at.parse::<Timestamp>().map_or(0, Timestamp::as_second)
}

/// A file of etcd-backup-restore: in `v2`, or in `v1` in a folder for each full snapshot.
fn external(object: &Object) -> Option<(String, Listed)> {
    let (folder, name) = object.key.rsplit_once('/').unwrap_or(("", &object.key));
    let name = Name::parse(name)?;
    let root = match folder.rsplit_once('/').unwrap_or(("", folder)) {
        (above, "v2") => above,
        (above, own) if own.starts_with("Backup-") => above.strip_suffix("v1").unwrap_or(above),
        _ => folder,
    };
    let listed = Listed {
        key: object.key.clone(),
        full: name.full,
        epoch: 0,
        first: name.first,
        last: name.last,
        created: name.created.try_into().unwrap_or(i64::MAX),
        size: object.size,
        ..Listed::default()
    };
    Some((root.trim_end_matches('/').to_owned(), listed))
}
