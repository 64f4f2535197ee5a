//! Object stores for backups: a bucket of S3, Google or Azure, or a folder.
//!
//! Credentials come from the environment, in the variables of each provider's own tools (`AWS_ACCESS_KEY_ID`,
//! `GOOGLE_SERVICE_ACCOUNT`, `AZURE_STORAGE_ACCOUNT_KEY` and so on), or from the identity of the machine.

mod connector;
mod environment;
mod paced;
mod provider;
mod survey;
mod workload_identity;

use std::ffi::OsString;
use std::fs::File;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::Bytes;
use futures::TryStreamExt as _;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt as _, PutMode, WriteMultipart};
use tokio::runtime::Handle;
use tokio_util::task::TaskTracker;
use url::Url;

pub use environment::{is_meant, self_contained};
use paced::PacedWriter;
pub use survey::Survey;

/// The size of the parts of a large object. Providers accept parts from 5 MiB on, and at most 10,000 of them, which is
/// enough for 48 GiB.
const PART: usize = 5 << 20;
/// How many parts are uploaded at the same time.
const PARALLEL: usize = 4;

/// Why an operation on a store failed. The text contains the URL of the store, but never credentials.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The URL does not name a store.
    #[error("{url:?} is not a backup location: use s3://bucket/path, gs://, az://, file:///path or a folder")]
    Url {
        /// As it was given.
        url: String,
    },
    /// The file is the database of a running etcd.
    #[error(
        "{} is the database of a running etcd; back it up with `quorate snapshot save --endpoint URL`",
        path.display()
    )]
    InUse {
        /// Which file.
        path: PathBuf,
    },
    /// A file or folder on this host cannot be read.
    #[error("cannot read {name}")]
    Unreadable {
        /// Which one.
        name: String,
        /// The error of the operating system.
        #[source]
        source: std::io::Error,
    },
    /// The store is unreachable or refuses the operation.
    #[error("{url}: cannot {action} {key:?}")]
    Failed {
        /// Which store.
        url: String,
        /// The operation.
        action: &'static str,
        /// The key of the object.
        key: String,
        /// The error of the store.
        #[source]
        source: Box<object_store::Error>,
    },
}

fn on_disk(error: std::io::Error) -> object_store::Error {
    object_store::Error::Generic { store: "disk", source: error.into() }
}

/// Whether a store rejects conditional writes with 501, as Backblaze B2 does. `object_store` has no error for that.
fn knows_no_conditions(error: &object_store::Error) -> bool {
    matches!(error, object_store::Error::NotImplemented { .. })
        || error.to_string().contains("501 Not Implemented")
}

/// The absolute path of a folder without links and `..`, even if only some of its parents exist.
fn folder(place: &str) -> Option<PathBuf> {
    let whole = std::path::absolute(place).ok()?;
    whole.ancestors().find_map(|above| Some(above.canonicalize().ok()?.join(whole.strip_prefix(above).ok()?)))
}

/// The place that a URL names, without links, `..` and escapes, and with a final slash; none if that is not certain.
pub fn canonical(url: &str) -> Option<String> {
    let url = Url::parse(url).ok()?;
    let (scheme, host, path) = (url.scheme(), url.authority(), Path::from_url_path(url.path()).ok()?);
    let place = match scheme {
        // Their links lead to other places from one moment to the next.
        "file" if ["proc", "dev"].iter().any(|top| path.prefix_matches(&Path::from(*top))) => return None,
        "file" => folder(&format!("/{path}"))?.to_str()?.to_owned(),
        "s3" | "gs" | "az" if !host.contains('%') && host.starts_with(char::is_alphanumeric) => {
            format!("{host}/{path}")
        }
        _ => return None,
    };
    Some(format!("{scheme}://{}/", place.strip_suffix('/').unwrap_or(&place)))
}

/// An object in a store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Object {
    /// Its key below the URL of the store.
    pub key: String,
    /// Its size in bytes.
    pub size: u64,
    /// When it was written, in seconds since 1970.
    pub modified: i64,
}

/// A store; cheap to clone.
#[derive(Debug, Clone)]
pub struct Store {
    url: String,
    prefix: Path,
    inner: Arc<dyn ObjectStore>,
    /// The same store, if it is a folder.
    disk: Option<Arc<LocalFileSystem>>,
    /// There is only one writer: see [`Store::of_one_writer`].
    one_writer: bool,
}

/// An object that is being uploaded. It becomes visible when it is finished; dropped before, it is aborted.
pub struct Upload {
    store: Store,
    key: String,
    /// None once it is finished.
    parts: Option<Parts>,
}

enum Parts {
    Several(WriteMultipart),
    File(PacedWriter, PathBuf),
}

impl Store {
    /// Opens the store at a URL or in a folder, with the credentials of the environment. Sends no request yet.
    pub fn open(place: &str) -> Result<Self, Error> {
        Self::open_with(place, std::env::vars_os())
    }

    /// Opens a store with the credentials in these variables instead of those of the environment.
    pub fn open_with(
        place: &str,
        variables: impl IntoIterator<Item = (OsString, OsString)>,
    ) -> Result<Self, Error> {
        let bad = || Error::Url { url: place.to_owned() };
        let url = if place.contains("://") {
            Url::parse(place).map_err(|_| bad())?
        } else {
            folder(place).and_then(|folder| Url::from_directory_path(folder).ok()).ok_or_else(bad)?
        };
        if url.scheme() == "file" {
            let prefix = Path::from_url_path(url.path()).map_err(|_| bad())?;
            // Acknowledged writes must survive a power failure.
            let disk = Arc::new(LocalFileSystem::new().with_fsync(true));
            let (inner, disk) = (Arc::clone(&disk) as Arc<dyn ObjectStore>, Some(disk));
            let url = place.trim_end_matches('/').to_owned();
            return Ok(Self { url, prefix, inner, disk, one_writer: false });
        }
        let options = environment::options(variables.into_iter());
        let (inner, prefix) = provider::open(&url, options).map_err(|source| Error::Failed {
            url: place.to_owned(),
            action: "open",
            key: String::new(),
            source: source.into(),
        })?;
        let url = place.trim_end_matches('/').to_owned();
        Ok(Self { url, prefix, inner: inner.into(), disk: None, one_writer: false })
    }

    /// The same store for a location with one writer. It needs no conditional writes: see [`Store::excludes`].
    #[must_use]
    pub fn of_one_writer(self) -> Self {
        Self { one_writer: true, ..self }
    }

    /// Its URL as it was given.
    pub fn url(&self) -> &str {
        &self.url
    }

    fn path(&self, key: &str) -> Path {
        // A listed key has to stay as it is: `from` escapes `%`, `[` and every letter beyond ASCII.
        let below = Path::parse(key).unwrap_or_else(|_| Path::from(key));
        self.prefix.parts().chain(below.parts()).collect()
    }

    fn failed(&self, action: &'static str, key: &str) -> impl FnOnce(object_store::Error) -> Error {
        let (url, key) = (self.url.clone(), key.to_owned());
        move |source| Error::Failed { url, action, key, source: source.into() }
    }

    /// All objects below a folder, by their keys.
    pub async fn list(&self, folder: &str) -> Result<Vec<Object>, Error> {
        let prefix = self.path(folder);
        let listed = self.inner.list(Some(&prefix)).try_collect::<Vec<_>>().await;
        let listed = match listed {
            // A folder that does not exist yet is empty.
            Err(object_store::Error::NotFound { .. }) => Vec::new(),
            listed => listed.map_err(self.failed("list", folder))?,
        };
        let object = |found: object_store::ObjectMeta| {
            let key: Path = found.location.prefix_match(&self.prefix)?.collect();
            Some(Object { key: key.into(), size: found.size, modified: found.last_modified.timestamp() })
        };
        let mut objects: Vec<_> = listed.into_iter().filter_map(object).collect();
        objects.sort_by(|one, other| one.key.cmp(&other.key));
        Ok(objects)
    }

    /// The names of the folders in a folder.
    pub async fn folders(&self, folder: &str) -> Result<Vec<String>, Error> {
        if let Some(path) = self.folder().map(|root| root.join(folder)) {
            // People keep other things in a folder too, such as `lost+found`, which `object_store` fails at.
            let read = move || {
                let entries = path.read_dir()?.collect::<Result<Vec<_>, _>>()?;
                Ok(entries
                    .iter()
                    .filter(|entry| entry.path().is_dir())
                    .filter_map(|entry| entry.file_name().into_string().ok())
                    .collect())
            };
            return match paced::blocking(read).await {
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Vec::new()),
                read => read.map_err(|source| Error::Unreadable { name: self.url.clone(), source }),
            };
        }
        let listed = self
            .inner
            .list_with_delimiter(Some(&self.path(folder)))
            .await
            .map_err(self.failed("list", folder))?;
        Ok(listed.common_prefixes.iter().filter_map(|prefix| prefix.filename().map(str::to_owned)).collect())
    }

    /// The path of the store, if it is a folder.
    pub fn folder(&self) -> Option<PathBuf> {
        self.disk.as_ref().map(|_| PathBuf::from("/").join(self.prefix.as_ref()))
    }

    /// All objects of the store. Unlike [`Store::list`] it continues past what cannot be read, and needs the folder to
    /// exist.
    pub async fn survey(&self) -> Result<Survey, Error> {
        let Some(root) = self.folder() else {
            let mut objects = self.list("").await?;
            // The URL may name a single file.
            if objects.is_empty()
                && self.prefix.filename().is_some()
                && let Ok(file) = self.inner.head(&self.prefix).await
            {
                objects.push(Object {
                    key: String::new(),
                    size: file.size,
                    modified: file.last_modified.timestamp(),
                });
            }
            return Ok(Survey { objects, unreadable: Vec::new() });
        };
        let survey = paced::blocking(move || survey::folder(&root)).await;
        survey.map_err(|source| Error::Unreadable { name: self.url.clone(), source })
    }

    /// Opens the object as a file, if the store is a folder.
    pub async fn file(&self, key: &str) -> Result<Option<(File, PathBuf)>, Error> {
        let Some(disk) = &self.disk else { return Ok(None) };
        let path = disk.path_to_filesystem(&self.path(key)).map_err(self.failed("read", key))?;
        match tokio::fs::File::open(&path).await {
            Ok(file) => Ok(Some((file.into_std().await, path))),
            Err(source) => Err(Error::Unreadable { name: format!("{}/{key}", self.url), source }),
        }
    }

    /// Reads a part of an object.
    pub async fn range(&self, key: &str, range: Range<u64>) -> Result<Bytes, Error> {
        self.inner.get_range(&self.path(key), range).await.map_err(self.failed("read", key))
    }

    /// Reads a small object.
    pub async fn read(&self, key: &str) -> Result<Bytes, Error> {
        let found = self.inner.get(&self.path(key)).await.map_err(self.failed("read", key))?;
        found.bytes().await.map_err(self.failed("read", key))
    }

    /// Creates a small object; false if it exists already.
    pub async fn create(&self, key: &str, content: Bytes) -> Result<bool, Error> {
        let path = self.path(key);
        if self.one_writer {
            return match self.inner.head(&path).await {
                Ok(_) => Ok(false),
                Err(object_store::Error::NotFound { .. }) => {
                    self.inner.put(&path, content.into()).await.map_err(self.failed("create", key))?;
                    Ok(true)
                }
                Err(error) => Err(self.failed("create", key)(error)),
            };
        }
        match self.inner.put_opts(&path, content.into(), PutMode::Create.into()).await {
            Ok(_) => Ok(true),
            Err(object_store::Error::AlreadyExists { .. } | object_store::Error::Precondition { .. }) => {
                Ok(false)
            }
            Err(error) => Err(self.failed("create", key)(error)),
        }
    }

    /// Whether this store keeps two writers apart by conditional writes: creating an object that exists must fail. Not
    /// every store supports that. The key must be new.
    pub async fn excludes(&self, key: &str) -> Result<bool, Error> {
        let probe = || self.create(key, Bytes::from_static(b"probe"));
        match probe().await {
            Err(Error::Failed { source, .. }) if knows_no_conditions(&source) => return Ok(false),
            // An existing object proves nothing: it may come from a first attempt whose response was lost.
            first => first?,
        };
        let again = probe().await?;
        // A store with a retention period keeps this object too.
        let _ = self.remove(key).await;
        Ok(!again)
    }

    /// Starts the upload of a large object.
    pub async fn upload(&self, key: &str) -> Result<Upload, Error> {
        let upload = self.inner.put_multipart(&self.path(key)).await.map_err(self.failed("create", key))?;
        let parts = Parts::Several(WriteMultipart::new_with_chunk_size(upload, PART));
        Ok(Upload { store: self.clone(), key: key.to_owned(), parts: Some(parts) })
    }

    /// Like [`Store::upload`], but a folder is written slowly, because an etcd may use the same disk.
    pub async fn upload_paced(&self, key: &str) -> Result<Upload, Error> {
        let Some(disk) = &self.disk else { return self.upload(key).await };
        let place = disk.path_to_filesystem(&self.path(key)).map_err(self.failed("create", key))?;
        let file =
            PacedWriter::begin(place.clone()).await.map_err(on_disk).map_err(self.failed("create", key))?;
        Ok(Upload { store: self.clone(), key: key.to_owned(), parts: Some(Parts::File(file, place)) })
    }

    /// Removes an object. A missing object is not an error.
    pub async fn remove(&self, key: &str) -> Result<(), Error> {
        match self.inner.delete(&self.path(key)).await {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(self.failed("remove", key)(error)),
        }
    }
}

impl Upload {
    /// Adds bytes, and waits while too many parts are being uploaded.
    pub async fn write(&mut self, bytes: &[u8]) -> Result<(), Error> {
        let failed = self.store.failed("write", &self.key);
        match &mut self.parts {
            Some(Parts::Several(parts)) => {
                parts.wait_for_capacity(PARALLEL).await.map_err(failed)?;
                parts.write(bytes);
                Ok(())
            }
            Some(Parts::File(file, _)) => file.write(bytes).await.map_err(on_disk).map_err(failed),
            None => Ok(()),
        }
    }

    /// Completes the object, which makes it visible.
    pub async fn finish(mut self) -> Result<(), Error> {
        let finished = match self.parts.take() {
            // If this fails, it removes the uploaded parts itself.
            Some(Parts::Several(parts)) => parts.finish().await.map(drop),
            Some(Parts::File(file, place)) => file.finish(place).await.map_err(on_disk),
            None => Ok(()),
        };
        finished.map_err(self.store.failed("finish", &self.key))
    }
}

/// Uploads that are being aborted.
static ABORTED: LazyLock<TaskTracker> = LazyLock::new(TaskTracker::new);
/// The longest time that a program waits for them before it exits.
const ABORT_TIMEOUT: Duration = Duration::from_secs(10);

/// Waits until failed uploads are aborted. For programs that exit right after a failure.
pub async fn settled() {
    ABORTED.close();
    let _ = tokio::time::timeout(ABORT_TIMEOUT, ABORTED.wait()).await;
}

/// Aborts an unfinished upload: its parts are in no listing, but the provider charges for them.
impl Drop for Upload {
    fn drop(&mut self) {
        let (Some(Parts::Several(parts)), Ok(runtime)) = (self.parts.take(), Handle::try_current()) else {
            return;
        };
        let place = format!("{}/{}", self.store.url, self.key);
        let aborted = async move {
            if let Err(error) = parts.abort().await {
                tracing::warn!(place, %error, "cannot remove the parts of an aborted upload; they stay in the store");
            }
        };
        ABORTED.spawn_on(aborted, &runtime);
    }
}
