//! Writes a large file to a disk that an etcd may use too. Data that are only flushed at the end reach the disk all at
//! once, and meanwhile every write of etcd waits.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_link::clock::Clock;

/// Bytes that are written at once: a tenth of a second for a slow disk.
const AT_ONCE: usize = 4 << 20;
/// After each part the writer pauses for as long as the part took, but not longer than this.
const PAUSE: Duration = Duration::from_secs(1);

/// Writes a file in parts, with a flush and a pause after each. The file gets its name when it is finished; dropped before, it is deleted.
pub(super) struct PacedWriter {
    staged: Staged,
    buffer: Vec<u8>,
}

struct Staged {
    file: File,
    path: PathBuf,
}

impl Drop for Staged {
    fn drop(&mut self) {
        // A finished file has another name already.
        let _ = fs::remove_file(&self.path);
    }
}

/// A name that the store treats as an unfinished upload, and does not list.
fn staged(place: &Path) -> PathBuf {
    let mut name = place.as_os_str().to_owned();
    name.push("#1");
    name.into()
}

impl PacedWriter {
    pub(super) async fn begin(place: PathBuf) -> io::Result<Self> {
        let made = blocking(move || {
            place.parent().map_or(Ok(()), fs::create_dir_all)?;
            let path = staged(&place);
            Ok(Staged { file: File::create(&path)?, path })
        });
        Ok(Self { staged: made.await?, buffer: Vec::new() })
    }

    pub(super) async fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.buffer.extend_from_slice(bytes);
        if self.buffer.len() < AT_ONCE {
            return Ok(());
        }
        let clock = Clock::start();
        self.flush().await?;
        tokio::time::sleep(clock.elapsed().min(PAUSE)).await;
        Ok(())
    }

    async fn flush(&mut self) -> io::Result<()> {
        let (mut file, part) = (self.staged.file.try_clone()?, std::mem::take(&mut self.buffer));
        self.buffer = blocking(move || {
            file.write_all(&part)?;
            file.sync_data()?;
            Ok(part)
        })
        .await?;
        self.buffer.clear();
        Ok(())
    }

    pub(super) async fn finish(mut self, place: PathBuf) -> io::Result<()> {
        self.flush().await?;
        let staged = self.staged;
        blocking(move || {
            staged.file.sync_all()?;
            fs::rename(&staged.path, &place)?;
            place.parent().map_or(Ok(()), |folder| File::open(folder)?.sync_all())
        })
        .await
    }
}

pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(io::Error::other).flatten()
}

#[cfg(test)]
mod tests {
    use crate::store::Store;

    #[tokio::test]
    async fn a_file_appears_when_it_is_whole_and_leaves_nothing_otherwise() {
        let folder = tempfile::tempdir().unwrap();
        let store = Store::open(folder.path().to_str().unwrap()).unwrap();
        let keys =
            async || store.list("").await.unwrap().into_iter().map(|o| (o.key, o.size)).collect::<Vec<_>>();
        let mut upload = store.upload_paced("below/whole").await.unwrap();
        for _ in 0..9 {
            upload.write(&vec![7; 1 << 20]).await.unwrap();
        }
        assert_eq!(keys().await, []);
        let half = store.upload_paced("below/half").await.unwrap();
        upload.finish().await.unwrap();
        drop(half);
        assert_eq!(keys().await, [("below/whole".to_owned(), 9 << 20)]);
        assert_eq!(store.read("below/whole").await.unwrap(), vec![7; 9 << 20]);
        assert_eq!(std::fs::read_dir(folder.path().join("below")).unwrap().count(), 1);
    }
}
