//! The files of a standby's tail, in `tail/<uid>` of the local backups (docs/internals/standby.md).
//!
//! A piece is one file: its manifest entry in one line, and then an incremental backup. A promotion moves the pieces into
//! the newest backup set. `quorate_core::backup::tail` decides which ones count.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use futures::stream;
use quorate_backup::work;
use quorate_core::backup::FileState;
use quorate_core::backup::tail::{Beat, Piece, Read, Receipt, Stamp, Tail};
use quorate_core::id::Uid;
use quorate_link::clock::Clock;
use quorate_link::durable;
use quorate_snapshot::manifest::{Entry, Kind};
use serde::{Deserialize, Serialize};

use super::LocalBackups;
use super::repository::listed;
use crate::fault::Fault;

/// A piece is held in memory on its way. Larger changes travel as a backup file.
pub(crate) const PIECE_MAX: usize = 16 << 20;
/// The last read that the tail has reached, with a time of the wall clock. It is not synced: an earlier one is true too.
const SYNCED: &str = "synced.json";

/// The time between two audits of the files on which the loss window rests.
const AUDIT_INTERVAL: Duration = Duration::from_secs(2);

/// The files that were whole, each with its length and the time of its last change.
type Checked = BTreeSet<(PathBuf, u64, SystemTime)>;

/// The first part of a message to the standby.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Head {
    pub(crate) beat: Beat,
    /// The entry of the piece whose bytes follow.
    pub(crate) entry: Option<Entry>,
}

fn piece(entry: &Entry) -> Option<Piece> {
    let found = listed(entry, FileState::Whole).filter(|_| entry.kind == Kind::Delta)?;
    Some(Piece { epoch: found.epoch, first: found.file.first, last: found.file.last, keys: found.keys })
}

fn path(folder: &Path, Piece { epoch, first, last, .. }: &Piece) -> PathBuf {
    folder.join(format!("{epoch}-{first}-{last}.piece"))
}

fn is_whole(entry: &Entry, bytes: &[u8]) -> bool {
    let sha256 = durable::sha256_hex(bytes);
    entry.segment.as_ref().is_some_and(|segment| segment.sha256 == sha256)
}

/// None if the file is missing or damaged.
fn read(path: &Path) -> Option<(Entry, Vec<u8>)> {
    let mut line = fs::read(path).ok()?;
    let bytes = line.split_off(line.iter().position(|byte| *byte == b'\n')? + 1);
    let entry = serde_json::from_slice(&line).ok()?;
    is_whole(&entry, &bytes).then_some((entry, bytes))
}

/// The tail in a folder, whose damaged files are removed. `offset_ms` is the wall clock minus the monotonic one.
fn load(folder: &Path, offset_ms: i64) -> Tail {
    let mut tail = Tail::default();
    for file in fs::read_dir(folder).into_iter().flatten().flatten().filter(|file| file.file_name() != SYNCED)
    {
        match read(&file.path()).and_then(|(entry, _)| piece(&entry)) {
            Some(found) => tail.pieces.push(found),
            None => drop(fs::remove_file(file.path())),
        }
    }
    let synced =
        fs::read(folder.join(SYNCED)).ok().and_then(|text| serde_json::from_slice::<Read>(&text).ok());
    // A time in the future shows that the wall clock has been set back.
    let is_past = |read: &Read| read.at_ms <= Clock::unix_millis().cast_signed();
    tail.synced =
        synced.filter(is_past).map(|read| Read { at_ms: read.at_ms.saturating_sub(offset_ms), ..read });
    tail
}

/// Reads the pieces that are new or changed, and removes damaged ones.
fn check(paths: Vec<PathBuf>, before: &Checked) -> Checked {
    let whole = |path: PathBuf| {
        let found = fs::metadata(&path).ok()?;
        let file = (path, found.len(), found.modified().ok()?);
        if before.contains(&file) || read(&file.0).is_some() {
            return Some(file);
        }
        // If it stays, the next audit tries again, and a promotion does not use it.
        let _ = fs::remove_file(&file.0);
        None
    };
    paths.into_iter().filter_map(whole).collect()
}

impl LocalBackups {
    fn tail_folder(&self, uid: Uid) -> PathBuf {
        self.0.folder.join("tail").join(uid.to_string())
    }

    fn offset_ms(&self) -> i64 {
        Clock::unix_millis().cast_signed() - self.0.clock.now_ms().cast_signed()
    }

    fn edit_tail<T>(&self, change: impl FnOnce(&mut Tail) -> T) -> T {
        self.edit_unpublished(|local| change(local.standby().tail.get_or_insert_default()))
    }

    /// Reads the files, unless that is done.
    async fn load_tail(&self, uid: Uid) {
        let _turn = self.0.tail.lock().await;
        if self.edit_unpublished(|local| local.standby().tail.is_none()) {
            let (folder, offset_ms) = (self.tail_folder(uid), self.offset_ms());
            let tail = work(move || load(&folder, offset_ms)).await;
            self.edit_tail(|known| *known = tail);
        }
    }

    /// Keeps the loss window true when files are deleted or damaged. Never returns.
    pub(crate) async fn audit_tail(&self, uid: Uid) {
        let (folder, mut checked) = (self.tail_folder(uid), Checked::new());
        loop {
            self.load_tail(uid).await;
            tokio::time::sleep(AUDIT_INTERVAL).await;
            if let Ok(repository) = self.repository() {
                // `found` puts a failure into the status.
                let _ = self.found(&repository, Box::pin(repository.list(false)).await);
            }
            let turn = self.0.tail.lock().await;
            let paths = self.edit_tail(|tail| tail.pieces.iter().map(|piece| path(&folder, piece)).collect());
            checked = work(move || check(paths, &checked)).await;
            drop(turn);
            self.tidy_tail(uid).await;
        }
    }

    /// Forgets the pieces whose files are gone, and removes those that are replaced.
    async fn tidy_tail(&self, uid: Uid) {
        let (_turn, folder) = (self.0.tail.lock().await, self.tail_folder(uid));
        let Ok(sets) = self.sets() else { return };
        let (mut pieces, obsolete) = self.edit_tail(|tail| (tail.pieces.clone(), tail.obsolete(&sets)));
        let left = work(move || {
            // A file that cannot be removed is tried again.
            for piece in &obsolete {
                let _ = fs::remove_file(path(&folder, piece));
            }
            pieces.retain(|piece| path(&folder, piece).exists());
            pieces
        });
        let left = left.await;
        self.edit_tail(|tail| tail.pieces = left);
    }

    /// Removes the tail of a site that is no standby.
    pub(crate) async fn drop_tail(&self) {
        let (_turn, folder) = (self.0.tail.lock().await, self.0.folder.join("tail"));
        // As a rule it does not exist.
        work(move || drop(fs::remove_dir_all(folder))).await;
    }

    /// Takes a beat, and stores its piece durably.
    pub(crate) async fn take_beat(
        &self,
        uid: Uid,
        Head { beat, entry }: Head,
        bytes: Vec<u8>,
    ) -> Result<Receipt, Fault> {
        let epoch = self.0.job.borrow().assignment.epoch;
        if !self.is_standby() || beat.epoch != epoch {
            return Err(Fault::new(format!(
                "it is not the standby of epoch {}; `quorate status` there says why",
                beat.epoch
            )));
        }
        self.load_tail(uid).await;
        let folder = self.tail_folder(uid);
        if let Some(entry) = entry {
            self.admit((uid, epoch), &entry)?;
            let found = piece(&entry).filter(|found| found.epoch == epoch && is_whole(&entry, &bytes));
            let found = found.ok_or_else(|| Fault::new("its bytes are not those that its entry names"))?;
            self.room(bytes.len() as u64, self.size_limit()).await?;
            let line = serde_json::to_vec(&entry).map_err(|error| Fault::from_error(&error))?;
            let (_turn, folder) = (self.0.tail.lock().await, folder.clone());
            let written = work(move || {
                durable::write_file(
                    &path(&folder, &found),
                    &[&line, b"\n".as_slice(), &bytes].concat(),
                    0o600,
                )
            });
            written.await.map_err(|error| Fault::from_error(&error))?;
            self.edit_tail(|tail| {
                tail.pieces.retain(|known| path(Path::new(""), known) != path(Path::new(""), &found));
                tail.pieces.push(found);
            });
        }
        self.tidy_tail(uid).await;
        let (sets, offset_ms) = (self.sets()?, self.offset_ms());
        let now = Stamp { boot: self.0.boot, ms: self.0.clock.now_ms().cast_signed() };
        let (receipt, synced) = self.edit_tail(|tail| (tail.take(&sets, &beat, now), tail.synced));
        let synced = synced.map(|read| Read { at_ms: read.at_ms.saturating_add(offset_ms), ..read });
        if let Some(text) = synced.and_then(|read| serde_json::to_vec(&read).ok()) {
            // Without it the window is unknown after a restart, which the status then says.
            let _ =
                work(move || fs::create_dir_all(&folder).and_then(|()| fs::write(folder.join(SYNCED), text)))
                    .await;
        }
        receipt.ok_or_else(|| Fault::new("it has no backup of this etcd yet"))
    }

    /// Adds the pieces to the set that they continue, up to the first damaged one.
    pub(crate) async fn merge_tail(&self, uid: Uid) -> Result<(), Fault> {
        self.load_tail(uid).await;
        let (_turn, sets) = (self.0.tail.lock().await, self.sets()?);
        let Some(set) = sets.best() else { return Ok(()) };
        for piece in self.edit_tail(|tail| tail.continuing(set)) {
            let file = path(&self.tail_folder(uid), &piece);
            let Some((mut entry, bytes)) = work(move || read(&file)).await else {
                self.edit_tail(|tail| tail.pieces.retain(|known| *known != piece));
                return Err(Fault::new(format!("the changes from revision {} on are damaged", piece.first)));
            };
            entry.segment.iter_mut().for_each(|segment| segment.chain = set.head.set.to_string());
            self.store_copy((uid, piece.epoch), entry, stream::iter([Ok(bytes)])).await?;
        }
        Ok(())
    }
}
