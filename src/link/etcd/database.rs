//! The whole database of a member, as etcd sends it, or from its file if that is on this host.
//!
//! etcd answers a request for a snapshot with a read transaction. Until all of it is sent, no page of that state is
//! overwritten in the file, from which etcd reads too. So the first part of the answer, which locates the root of the
//! tree, and the rest of the file are the snapshot. That is several times faster, and etcd only has to wait.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use etcd_client::SnapshotStreaming;
use quorate_snapshot::bolt::{Meta, Source};
use quorate_snapshot::seal::Seal;
use quorate_snapshot::wal;

use super::EtcdClient;
use super::client::Header;
use super::error::{Error, from_client};

/// The longest pause in a stream that is not complete. etcd reads from its disk between two parts.
const STALL_TIMEOUT: Duration = Duration::from_mins(1);
/// Bytes that are read from the file at once.
const PART: u64 = 1 << 20;
/// More than a connection can buffer: its windows hold a few MiB. What arrives beyond that was read from the database
/// later, so the transaction was still open.
const ON_ITS_WAY: u64 = 16 << 20;
/// A smaller database arrives just as fast over the connection.
const SMALL: u64 = 4 * ON_ITS_WAY;

/// A database that is being received.
pub struct Database {
    stream: SnapshotStreaming,
    /// The part that has arrived, and how many bytes follow it.
    first: Option<(Vec<u8>, u64)>,
    file: Option<LocalFile>,
}

/// The database file of an etcd that keeps its transaction open.
struct LocalFile {
    file: Arc<File>,
    at: u64,
    end: u64,
}

impl Database {
    /// Whether the data end with their SHA-256, as etcd sends them. A file has none.
    pub const fn sealed(&self) -> bool {
        self.file.is_none()
    }

    /// The next bytes, and how many come after them as far as etcd knows; none at the end.
    pub async fn next(&mut self) -> Result<Option<(Vec<u8>, u64)>, Error> {
        if let Some(first) = self.first.take() {
            return Ok(Some(first));
        }
        let Some(LocalFile { file, at, end }) = &mut self.file else { return self.sent().await };
        let (file, begin, length) = (Arc::clone(file), *at, PART.min(*end - *at));
        if length == 0 {
            self.waited().await?;
            return Ok(None);
        }
        *at += length;
        let left = *end - *at;
        let part = tokio::task::spawn_blocking(move || {
            let mut part = vec![0; usize::try_from(length).unwrap_or_default()];
            file.read_exact_at(&mut part, begin).map(|()| part)
        });
        let part = part.await.map_err(std::io::Error::other).flatten();
        let part =
            part.map_err(|error| Error::Data { what: format!("cannot read etcd's database file: {error}") })?;
        Ok(Some((part, left)))
    }

    async fn sent(&mut self) -> Result<Option<(Vec<u8>, u64)>, Error> {
        match tokio::time::timeout(STALL_TIMEOUT, self.stream.message()).await {
            Ok(Ok(part)) => Ok(part.map(|part| (part.0.blob, part.0.remaining_bytes))),
            Ok(Err(error)) => Err(from_client(&error)),
            Err(_) => Err(Error::deadline(STALL_TIMEOUT)),
        }
    }

    /// Checks that the transaction was open until now.
    async fn waited(&mut self) -> Result<(), Error> {
        let mut come = 0;
        while come < ON_ITS_WAY {
            let (part, _) = self.sent().await?.ok_or_else(|| Error::Data {
                what: "etcd ended the snapshot while its file was read: try again".to_owned(),
            })?;
            come += part.len() as u64;
        }
        Ok(())
    }

    /// Continues with the file in etcd's data directory, if the database is large enough.
    async fn beside(&mut self, folder: &Path, who: Header) -> Result<(), Error> {
        let (mut head, mut left) = self.sent().await?.unwrap_or_default();
        let metas = 2 * u64::from(Meta::page_size_of(&head));
        while (head.len() as u64) < metas {
            let Some((part, rest)) = self.sent().await? else { break };
            head.extend(part);
            left = rest;
        }
        let end = head.len() as u64 + left;
        if end >= SMALL {
            let refused = |what| Error::Data { what: format!("{}: {what}", folder.display()) };
            if let Some(file) = own(folder, who, &head).map_err(refused)? {
                head.truncate(usize::try_from(metas).unwrap_or_default());
                left = end - metas;
                self.file = Some(LocalFile { file: Arc::new(file), at: metas, end });
            }
        }
        self.first = Some((head, left));
        Ok(())
    }
}

/// The database at one moment, for lookups. etcd preserves that state until [`Moment::over`].
pub struct Moment {
    database: Database,
    pages: Pages,
}

/// The pages of a [`Moment`]; cheap to clone.
#[derive(Clone)]
pub struct Pages {
    /// The first pages, which locate the roots of the trees; or all pages.
    sent: Arc<[u8]>,
    file: Option<Arc<File>>,
    length: u64,
}

impl Source for Pages {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let begin = usize::try_from(offset).ok();
        match (begin.and_then(|begin| self.sent.get(begin..begin.checked_add(buffer.len())?)), &self.file) {
            (Some(sent), _) => buffer.copy_from_slice(sent),
            (None, Some(file)) => file.read_exact_at(buffer, offset)?,
            (None, None) => return Err(io::ErrorKind::UnexpectedEof.into()),
        }
        Ok(())
    }

    fn size(&self) -> io::Result<u64> {
        Ok(self.length)
    }
}

impl Moment {
    /// The pages, which are valid until [`Moment::over`].
    pub fn pages(&self) -> Pages {
        self.pages.clone()
    }

    /// Releases the state. After an error the pages that were read may be inconsistent.
    pub async fn over(mut self) -> Result<(), Error> {
        if self.pages.file.is_some() { self.database.waited().await } else { Ok(()) }
    }
}

/// The database file in a data directory, if it belongs to the etcd that sent these first bytes. None if that can no
/// longer be determined: a follower that receives a snapshot from its leader replaces the file, and reads the old one
/// for a moment.
fn own(folder: &Path, who: Header, sent: &[u8]) -> Result<Option<File>, String> {
    let member = folder.join("member");
    // This has to come first: the second transaction from now on overwrites the meta page that was sent.
    let file = File::open(member.join("snap").join("db"));
    let there: Vec<Meta> = file.iter().flat_map(Meta::both).collect();
    let owner = wal::owner(&member.join("wal")).map_err(|error| error.to_string())?;
    if owner.is_none() {
        return Err(
            "no write-ahead log is there; if etcd has it elsewhere (--wal-dir), leave out --data-dir"
                .to_owned(),
        );
    }
    if owner != Some((who.cluster_id, who.member_id)) {
        return Err(format!("not the data directory of member {:x}, which answers", who.member_id));
    }
    let sent = Meta::current(sent);
    // A copy of the data has an older transaction.
    if there.iter().map(|meta| meta.txid).max() < sent.map(|meta| meta.txid) {
        return Err("an older copy of the data of the etcd that answers".to_owned());
    }
    let file = file.map_err(|error| error.to_string())?;
    Ok(sent.is_some_and(|sent| there.contains(&sent)).then_some(file))
}

impl EtcdClient {
    /// The database as this member has it now; none if it is large and its file is not on this host.
    pub async fn moment(&self) -> Result<Option<Moment>, Error> {
        let mut database = self.database().await?;
        let Some((mut sent, left)) = database.next().await? else { return Ok(None) };
        let length = sent.len() as u64 + left;
        let file = database.file.as_ref().map(|own| Arc::clone(&own.file));
        if file.is_none() {
            if length >= SMALL {
                return Ok(None);
            }
            while let Some((part, _)) = database.next().await? {
                sent.extend(part);
            }
            let mut seal = Seal::default();
            seal.update(&sent);
            seal.fits().ok_or_else(|| Error::Data { what: "the snapshot was cut off".to_owned() })?;
        }
        Ok(Some(Moment { database, pages: Pages { sent: sent.into(), file, length } }))
    }

    /// The database as this member has it. The member cannot reuse pages until all of it is sent: read fast.
    pub async fn database(&self) -> Result<Database, Error> {
        let mut client = self.streams().await?.maintenance_client();
        let stream = self.call(client.snapshot()).await?;
        let mut database = Database { stream, first: None, file: None };
        if let Some(folder) = self.data() {
            database.beside(folder, self.status().await?.header).await?;
        }
        Ok(database)
    }
}
