//! The directories that a restore writes to. A failed restore leaves nothing in them.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, lchown};
use std::path::{Path, PathBuf};

use super::Refused;

/// The user id of root, who alone can change the owner of a file.
const ROOT: u32 = 0;

/// A data directory that is being created.
#[derive(Debug)]
pub(super) struct NewDataDir {
    folder: PathBuf,
    /// The directory of etcd's log, if it is not in the data directory.
    wal: Option<PathBuf>,
    /// Directories that did not exist before, the deepest one first.
    made: Vec<PathBuf>,
    /// User and group of the data directory, or of the closest directory above it that exists.
    owner: (u32, u32),
}

impl NewDataDir {
    /// Rejects directories that contain data, and creates those that are missing.
    pub(super) fn begin(folder: &Path, wal: Option<&Path>) -> Result<Self, Refused> {
        let whole = |path: &Path| std::path::absolute(path).map_err(Refused::folder(path));
        let folder = whole(folder)?;
        let inside = folder.join("member");
        let wal = wal.map(whole).transpose()?.filter(|wal| *wal != inside.join("wal"));
        if inside.symlink_metadata().is_ok() {
            return Err(Refused::Exists(inside));
        }
        let missing =
            |path: &Path| path.ancestors().take_while(|path| !path.exists()).map(Path::to_owned).collect();
        let mut made: Vec<PathBuf> = missing(&folder);
        if let Some(wal) = &wal {
            // A new file system contains this directory.
            let holds = |name: &io::Result<fs::DirEntry>| {
                name.as_ref().is_ok_and(|entry| entry.file_name() != "lost+found")
            };
            if fs::read_dir(wal).is_ok_and(|mut names| names.any(|name| holds(&name))) {
                return Err(Refused::Exists(wal.clone()));
            }
            made.extend(missing(wal));
        }
        let above = folder.ancestors().find(|path| path.exists()).unwrap_or(&folder);
        let owner =
            above.metadata().map(|known| (known.uid(), known.gid())).map_err(Refused::folder(above))?;
        let place = Self { folder, wal, made, owner };
        let part = place.part();
        if part.exists() {
            fs::remove_dir_all(&part).map_err(Refused::folder(&part))?;
        }
        let log = place.wal.clone().unwrap_or_else(|| part.join("wal"));
        for path in [part.join("snap"), log] {
            let made = DirBuilder::new().recursive(true).mode(0o700).create(&path);
            if let Err(error) = made {
                place.undo();
                return Err(Refused::folder(&path)(error));
            }
        }
        Ok(place)
    }

    /// Everything is created here, because etcd ignores this directory.
    pub(super) fn part(&self) -> PathBuf {
        self.folder.join("member.part")
    }

    fn log(&self) -> PathBuf {
        let folder = self.wal.clone().unwrap_or_else(|| self.part().join("wal"));
        folder.join(format!("{0:016x}-{0:016x}.wal", 0))
    }

    /// Writes the log and then moves everything into place.
    pub(super) fn finish(&self, log: &[u8]) -> Result<(), Refused> {
        let (part, member, path) = (self.part(), self.folder.join("member"), self.log());
        write(&path, log)?;
        let snap = part.join("snap");
        let mut own = vec![path.clone(), part.join("wal"), part.clone(), snap.clone()];
        own.extend(self.made.iter().cloned());
        for entry in fs::read_dir(&snap).map_err(Refused::folder(&snap))? {
            own.push(entry.map_err(Refused::folder(&snap))?.path());
        }
        own.iter().filter(|path| path.exists()).try_for_each(|path| self.give(path))?;
        let folders = [path.parent(), Some(&snap), Some(&part)];
        folders.into_iter().flatten().try_for_each(sync)?;
        // The log is written before: an etcd with data but without a log would start an empty one, and members that
        // join it would get no data.
        fs::rename(&part, &member).map_err(Refused::folder(&member))?;
        sync(&self.folder)
    }

    /// Changes the owner from root to that of the data directory, so that etcd can read the file.
    fn give(&self, path: &Path) -> Result<(), Refused> {
        let known = path.symlink_metadata().map_err(Refused::folder(path))?;
        let (user, group) = self.owner;
        if known.uid() != ROOT || user == ROOT {
            return Ok(());
        }
        lchown(path, Some(user), Some(group)).map_err(Refused::folder(path))
    }

    /// Removes everything that was created. The next restore can handle what is left after an error here.
    pub(super) fn undo(&self) {
        if self.wal.is_some() {
            let _ = fs::remove_file(self.log());
        }
        let _ = fs::remove_dir_all(self.part());
        for path in &self.made {
            let _ = fs::remove_dir(path);
        }
    }
}

/// Creates a file that only its owner can read and write.
pub(super) fn create(path: &Path) -> Result<File, Refused> {
    let mut options = OpenOptions::new();
    let options = options.read(true).write(true).create_new(true).mode(0o600);
    options.open(path).map_err(Refused::folder(path))
}

/// Writes a small file to disk.
pub(super) fn write(path: &Path, content: &[u8]) -> Result<(), Refused> {
    let mut file = create(path)?;
    file.write_all(content).and_then(|()| file.sync_all()).map_err(Refused::folder(path))
}

fn sync(folder: &Path) -> Result<(), Refused> {
    File::open(folder).and_then(|folder| folder.sync_all()).map_err(Refused::folder(folder))
}
