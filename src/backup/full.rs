//! Streams a full snapshot of a live etcd to a file or a store, without a copy in between.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use jiff::Timestamp;
use quorate_core::comparison::is_small;
use quorate_link::clock::Clock;
use quorate_link::etcd::EtcdClient;
use quorate_link::etcd::client::Status;
use quorate_snapshot::artefact::Bytes;
use quorate_snapshot::bolt::Meta;
use quorate_snapshot::inspect::skim;
use quorate_snapshot::manifest::{self, Entry, FORMAT, Hash, Kind, Writer};
use quorate_snapshot::seal::{self, Seal};
use quorate_snapshot::segment::{Footer, FullWriter, Header, Kind as Content, Segment, Written};
use quorate_snapshot::timeline::Timeline;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use uuid::Uuid;

use crate::changes::Leases;
use crate::encryption::Identities;
use crate::incoming::{Blocking, Incoming, key};
use crate::journal::{Journal, folder};
use crate::store::Store;
use crate::{Error, remote, work};

/// Parts that are buffered between the connection and the writer, each of 32 KiB.
const SENT: usize = 64;
/// The same for parts from etcd's database file, each of 1 MiB.
const READ: usize = 2;

/// Identifies the federation of a backup, and its writer.
#[derive(Debug, Clone)]
pub struct Identity {
    /// The federation; for an etcd without one, a uid made from its cluster id.
    pub federation: Uuid,
    /// Rises with each restore.
    pub epoch: u32,
    /// The site or host that writes.
    pub site: String,
    /// Identifies one run of the program.
    pub boot: Uuid,
    /// The public keys for which it encrypts files in a store.
    pub recipients: Vec<String>,
}

impl Identity {
    /// For an etcd that belongs to no federation.
    pub fn of(cluster_id: u64, site: String) -> Self {
        let federation = Uuid::from_u128(cluster_id.into());
        Self { federation, epoch: 1, site, boot: random(), recipients: Vec::new() }
    }

    /// The id of a new backup file, its key in the folder of the federation, and its key in the store.
    pub(crate) fn segment(&self) -> (String, String, String) {
        let id = random().to_string();
        let key = key(&id);
        let place = format!("{}/{key}", folder(&self.federation.to_string()));
        (id, key, place)
    }

    pub(crate) fn header(&self, kind: Content, cluster_id: u64, page_size: u32) -> Header {
        let federation = self.federation.into_bytes();
        Header { kind, federation, epoch: self.epoch, cluster_id, page_size }
    }

    /// An entry to fill in; `status` is that of the member that was backed up.
    pub fn entry(&self, kind: Kind, status: Option<&Status>) -> Entry {
        let of = |status: &Status| (status.header, status.version.clone(), status.storage_version.clone());
        let (header, version, storage_version) = status.map_or_default(of);
        Entry {
            format: FORMAT.into(),
            federation: self.federation.to_string(),
            epoch: self.epoch.into(),
            seq: 0,
            critical: true,
            prev: None,
            kind,
            writer: Writer {
                cluster: self.site.clone(),
                boot: self.boot.to_string(),
                member: header.member_id,
                raft_term: header.raft_term,
            },
            at: Timestamp::try_from(Clock::wall()).map_or_default(|now| now.to_string()),
            etcd: manifest::Etcd { cluster_id: header.cluster_id, version, storage_version },
            segment: None,
            gap: None,
            verify: None,
            retire: None,
            checkpoint: None,
        }
    }
}

pub(crate) fn random() -> Uuid {
    uuid::Builder::from_random_bytes(rand::random()).into_uuid()
}

/// Adds the endpoint of the etcd to an error.
pub(crate) fn asked<T>(
    client: &EtcdClient,
    answer: Result<T, quorate_link::etcd::Error>,
) -> Result<T, Error> {
    answer.map_err(|error| Error::Etcd { endpoint: client.endpoint().to_owned(), error })
}

/// Why it is unknown whether a member has every acknowledged write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Alone {
    /// It is a learner.
    Learner,
    /// It has no leader.
    NoLeader,
}

/// The client for a backup. A learner or a member without a leader may be the last one left, so it is backed up as
/// well, and the reason for doubt is returned.
pub async fn willing(client: &EtcdClient) -> Result<(EtcdClient, Option<Alone>), Error> {
    let alone = |status: &Status| match status {
        status if status.is_learner => Some(Alone::Learner),
        status if status.leader == 0 => Some(Alone::NoLeader),
        _ => None,
    };
    let mut found = client.status().await.ok().as_ref().and_then(alone);
    // A leader that has just lost its quorum takes a moment to notice.
    if found.is_none()
        && let Err(error) = client.barrier().await
    {
        found = client.status().await.ok().as_ref().and_then(alone);
        if found.is_none() {
            return asked(client, Err(error));
        }
    }
    Ok((if found.is_some() { client.as_it_is() } else { client.clone() }, found))
}

/// A database that is being received.
struct Download {
    parts: mpsc::Receiver<Vec<u8>>,
    /// Whether the last bytes are its SHA-256.
    sealed: bool,
}

/// Streams the database to `write`. `on_progress` receives the number of bytes that have arrived and that are left.
async fn receive<T: Send + 'static>(
    client: &EtcdClient,
    on_progress: &(dyn Fn(u64, u64) + Send + Sync),
    write: impl FnOnce(Download) -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    // After the barrier the database contains every write that was acknowledged before.
    if !client.takes_it_as_it_is() {
        asked(client, client.barrier().await)?;
    }
    let mut database = asked(client, client.database().await)?;
    let sealed = database.sealed();
    let (sender, parts) = mpsc::channel(if sealed { SENT } else { READ });
    let sending = async {
        let mut come = 0;
        while let Some((part, left)) = asked(client, database.next().await)? {
            come += part.len() as u64;
            on_progress(come, left);
            if sender.send(part).await.is_err() {
                break;
            }
        }
        drop(sender);
        Ok(())
    };
    let (sent, written) = tokio::join!(sending, work(move || write(Download { parts, sealed })));
    // A broken stream also lacks its SHA-256; the reason why it broke is more useful.
    sent.and(written)
}

/// A snapshot in a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Saved {
    /// Its size in bytes.
    pub size: u64,
    /// Its last revision.
    pub revision: u64,
}

/// Writes the same file as `etcdctl snapshot save`: the database and its SHA-256. The file gets its name only after all
/// of it was checked: etcd sends pages that its disk has damaged as they are, with a matching SHA-256.
pub async fn to_file(
    client: &EtcdClient,
    path: &Path,
    on_progress: &(dyn Fn(u64, u64) + Send + Sync),
) -> Result<Saved, Error> {
    let name = path.display().to_string();
    let mut part = path.as_os_str().to_owned();
    part.push(".part");
    let (path, part) = (path.to_owned(), std::path::PathBuf::from(part));
    let half = part.clone();
    let written = receive(client, on_progress, move |Download { mut parts, sealed }| {
        let failed = |source| Error::Io { name: name.clone(), source };
        let options =
            OpenOptions::new().read(true).write(true).create(true).truncate(true).mode(0o600).open(&part);
        let mut file = io::BufWriter::with_capacity(1 << 20, options.map_err(failed)?);
        let (mut seal, mut size) = (Seal::default(), 0);
        while let Some(bytes) = parts.blocking_recv() {
            seal.update(&bytes);
            size += bytes.len() as u64;
            file.write_all(&bytes).map_err(failed)?;
        }
        if sealed {
            let source = quorate_snapshot::Error::Checksum;
            seal.fits().ok_or(Error::File { name: name.clone(), source })?;
        } else {
            file.write_all(&seal.missing()).map_err(failed)?;
        }
        let file = file.into_inner().map_err(|error| failed(error.into_error()))?;
        file.sync_all().map_err(failed)?;
        let revision = skim(&file).map_err(|source| Error::Member { name: name.clone(), source })?;
        fs::rename(&part, &path).map_err(failed)?;
        Ok(Saved { size, revision })
    });
    let written = written.await;
    if written.is_err() {
        // An incomplete snapshot is useless.
        let _ = fs::remove_file(half);
    }
    written
}

/// Writes the whole database to a backup file. Leases and the auth revision are read first, so that changes during the
/// snapshot are noticed afterwards.
pub async fn segment<W: Write + Send + 'static>(
    client: &EtcdClient,
    identity: &Identity,
    (name, out): (String, W),
    times: Timeline,
    on_progress: &(dyn Fn(u64, u64) + Send + Sync),
) -> Result<(Written, W), Error> {
    let status = asked(client, client.status().await)?;
    // Without a leader etcd does not list its leases; the database contains them too.
    let sidecar =
        if client.takes_it_as_it_is() { None } else { Some(Leases::default().sidecar(client, times).await?) };
    let (who, cluster_id) = (identity.clone(), status.header.cluster_id);
    let written = receive(client, on_progress, move |Download { mut parts, sealed }| {
        let failed = |source: quorate_snapshot::Error| Error::File { name: name.clone(), source };
        let first = parts.blocking_recv().unwrap_or_default();
        let header = who.header(Content::Full, cluster_id, Meta::page_size_of(&first));
        let mut writer = FullWriter::new(out, &header).map_err(|error| failed(error.into()))?;
        let mut next = Some(first);
        while let Some(bytes) = next {
            writer.write_all(&bytes).map_err(|error| failed(error.into()))?;
            next = parts.blocking_recv();
        }
        let sidecar = sidecar.as_ref();
        if sealed { writer.finish(sidecar, -1) } else { writer.sealed(sidecar) }.map_err(failed)
    });
    written.await
}

/// Adds a full snapshot to a backup. Returns its manifest entry.
pub async fn to_store(
    client: &EtcdClient,
    store: &Store,
    journal: &mut Journal,
    identity: &Identity,
    on_progress: &(dyn Fn(u64, u64) + Send + Sync),
) -> Result<Entry, Error> {
    let status = asked(client, client.status().await)?;
    let (id, key, place) = identity.segment();
    let (upload, times) = (store.upload(&place).await?, Timeline::default());
    let (found, sha256) = if identity.recipients.is_empty() {
        // The writer has the checksum of the file already.
        let (written, out) =
            segment(client, identity, (place.clone(), remote::Writer::new(upload)), times, on_progress)
                .await?;
        out.into_inner().finish().await?;
        (found(store, place, written.size, Identities::default()).await?, written.sha256)
    } else {
        let out = Blocking(
            Incoming::new(store, upload, place.clone()).encrypted(&identity.recipients)?,
            Handle::current(),
        );
        let (_, Blocking(out, _)) =
            Box::pin(segment(client, identity, (place, out), times, on_progress)).await?;
        out.finish().await?
    };
    let hashkv = hash(client, found.revision, &status).await;
    let segment = found.describe(id.clone(), key, id, &sha256, hashkv);
    journal.append(Entry { segment: Some(segment), ..identity.entry(Kind::Full, Some(&status)) }).await
}

/// The metadata of a backup file in a store.
#[derive(Debug, Clone)]
pub struct FileInfo {
    /// Its first bytes.
    pub header: Header,
    /// Its last bytes.
    pub footer: Footer,
    /// The size of the file in bytes.
    pub size: u64,
    /// The last revision in it. etcd does not report it for a full snapshot, so it is read from the complete file.
    pub revision: u64,
    /// The compaction revision of etcd at that time; −1 if there was none, or if it is unknown.
    pub compacted: i64,
    /// Rises with each change of users and roles; 0 if unknown.
    pub auth: u64,
    /// Whether a full snapshot has authentication enabled.
    pub auth_enabled: bool,
    /// Whether etcd was asked for its leases, users and members.
    pub sidecar: bool,
    /// The public keys for which it is encrypted.
    pub recipients: Vec<String>,
}

/// Reads the metadata of a backup file in a store; only a few parts of the file are read.
pub async fn found(store: &Store, key: String, size: u64, identities: Identities) -> Result<FileInfo, Error> {
    let bytes = remote::open(store, &key, size).await?;
    let found = work(move || info(identities.open(bytes)?, size));
    found.await.map_err(|source| Error::File { name: key, source })
}

/// Writes a full snapshot of a database file that ends with its checksum.
pub fn of_database(
    identity: &Identity,
    file: &std::fs::File,
    out: impl Write,
) -> Result<(), quorate_snapshot::Error> {
    FullWriter::new(out, &identity.header(Content::Full, 0, 0))?.database(file).map(drop)
}

/// The same for a file of this size that is not encrypted, or is opened already.
pub(crate) fn info(bytes: Bytes, size: u64) -> Result<FileInfo, quorate_snapshot::Error> {
    let segment = Segment::<Bytes>::open(bytes)?;
    let (header, footer) = (*segment.header(), *segment.footer());
    let (revision, compacted) = if header.kind == Content::Full {
        let (revision, compaction) = segment.revision()?;
        (revision, compaction.revision())
    } else {
        (footer.last, footer.compact_revision)
    };
    let asked = segment.sidecar()?.map(|sidecar| sidecar.auth_revision);
    let (auth_enabled, stored) = if header.kind == Content::Full { segment.auth()? } else { (false, 0) };
    let auth = if stored > 0 { stored } else { asked.unwrap_or(0) };
    Ok(FileInfo {
        header,
        footer,
        size,
        revision,
        compacted,
        auth,
        auth_enabled,
        sidecar: asked.is_some(),
        recipients: Vec::new(),
    })
}

impl FileInfo {
    /// The description for the manifest; `chain` is the id of the full snapshot that it follows.
    ///
    /// For the revision of its last compaction, etcd permanently returns the hash from before it. The hash is stored
    /// only if the file still contains the rows of that time: otherwise an intact backup would appear damaged.
    pub fn describe(
        &self,
        id: String,
        key: String,
        chain: String,
        sha256: &[u8; 32],
        hash: Option<Hash>,
    ) -> manifest::Segment {
        let Self { header, footer, size, revision, compacted, auth, auth_enabled, sidecar: _, recipients } =
            self;
        manifest::Segment {
            id,
            key,
            kind: if header.kind == Content::Full { Kind::Full } else { Kind::Delta },
            chain,
            size: *size,
            sha256: seal::text(sha256),
            content_len: footer.length,
            content_sha256: seal::text(&footer.content),
            first_rev: footer.first,
            last_rev: *revision,
            page_size: header.page_size,
            rows: footer.rows,
            compact_rev: *compacted,
            auth_rev: *auth,
            hashkv: hash.filter(|hash| hash.compact_rev >= *compacted),
            auth_enabled: *auth_enabled,
            served: None,
            recipients: recipients.clone(),
        }
    }
}

/// The hash of the live etcd at a revision; none if it does not return one, since a backup is valid without. A large
/// etcd is not asked: it would apply no write meanwhile.
pub(crate) async fn hash(client: &EtcdClient, revision: u64, status: &Status) -> Option<Hash> {
    if !u64::try_from(status.db_size).is_ok_and(is_small) {
        return None;
    }
    let asked = i64::try_from(revision).ok()?;
    let answer = client.hash_kv(asked).await.ok()?;
    // Versions before 3.6 do not repeat the revision.
    let same = answer.hash_revision == 0 || answer.hash_revision == asked;
    same.then_some(Hash { rev: revision, hash: answer.hash, compact_rev: answer.compact_revision })
}
