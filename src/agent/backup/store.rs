//! Copies the backup files to a bucket or a folder that the spec names, as a complete backup: `quorate snapshot` can
//! restore it when no site is left.

use std::collections::BTreeSet;

use futures::FutureExt as _;
use futures::future::{self, OptionFuture};
use quorate_link::backup::incoming::Incoming;
use quorate_link::backup::journal::{Journal, folder};
use quorate_link::store::Store;
use quorate_snapshot::manifest::{Entry, Kind, Segment, live};
use quorate_snapshot::seal;
use tokio::sync::Notify;
use uuid::Uuid;

use super::{Backups, Duty, fault};
use crate::host;
use crate::ports::{Fault, Runtime, Variables};

/// Bytes that are read from a file at once.
const PART: u64 = 1 << 20;

/// A store and what it is known to contain.
pub(super) struct Stock {
    pub(super) store: Store,
    pub(super) journal: Journal,
    /// Its own credentials, if it has any.
    credentials: Option<Variables>,
    /// Whether it separates two writers. Otherwise nothing is ever deleted (docs/design/backup.md).
    pub(super) excludes: bool,
}

/// Opens a store with these credentials, or with those of the agent.
pub(crate) fn open(url: &str, credentials: Option<&Variables>) -> Result<Store, Fault> {
    let opened = match credentials {
        Some(variables) => Store::open_with(url, variables.iter().cloned()),
        None => Store::open(url),
    };
    opened.map_err(|error| fault(&error.into()))
}

/// Copies a backup file. It appears in the other store only if it is the one that its entry describes.
pub(super) async fn copy(from: &Store, to: &Store, federation: &str, segment: &Segment) -> Result<(), Fault> {
    let place = format!("{}/{}", folder(federation), segment.key);
    let mut incoming = Incoming::begin(to, federation, &segment.id).await.map_err(|error| fault(&error))?;
    let mut at = 0;
    while at < segment.size {
        let end = (at + PART).min(segment.size);
        let part = from.range(&place, at..end).await.map_err(|error| fault(&error.into()))?;
        incoming.write(&part).await.map_err(|error| fault(&error))?;
        at = end;
    }
    if seal::text(&incoming.sha256()) != segment.sha256 {
        return Err(Fault::new(format!("{place} is damaged in {}", from.url())));
    }
    incoming.finish().await.map(drop).map_err(|error| fault(&error))
}

impl Stock {
    async fn open(
        url: &str,
        credentials: Option<Variables>,
        site: &str,
        federation: &str,
    ) -> Result<Self, Fault> {
        let open = |url: &str| open(url, credentials.as_ref());
        let mut store = open(url)?;
        let probe = format!("{}/probe/{}", folder(federation), Uuid::from_u128(host::uuid()));
        let excludes = store.excludes(&probe).await.map_err(|error| fault(&error.into()))?;
        if !excludes {
            // During a leader change two sites may write; an overwritten entry would break the whole backup set.
            store = open(&format!("{}/{site}", store.url()))?.of_one_writer();
            tracing::warn!(
                url = store.url(),
                "this store does not support conditional writes: each site has its own folder, and nothing is ever deleted"
            );
        }
        let journal = Journal::read(&store, federation).await.map_err(|error| fault(&error))?;
        Ok(Self { store, journal, credentials, excludes })
    }

    fn holds(&self) -> BTreeSet<String> {
        live(&self.journal.entries).into_iter().map(|(_, segment)| segment.id.clone()).collect()
    }

    /// Copies the file of an entry, then adds the entry.
    async fn take(&mut self, from: &Store, entry: Entry) -> Result<(), Fault> {
        let segment = entry.segment.as_ref().ok_or_else(|| Fault::new("the entry names no file"))?;
        copy(from, &self.store, &entry.federation, segment).await?;
        self.journal.append(entry).await.map(drop).map_err(|error| fault(&error))
    }
}

impl<R: Runtime> Backups<R> {
    /// Copies what a store lacks of the newest backup set. After an error its content is unknown, and read again.
    pub(super) async fn stow(
        &self,
        duty: &Duty,
        url: &str,
        known: &mut Option<Box<Stock>>,
    ) -> Result<(), Fault> {
        let stock = match known.take() {
            Some(stock) => stock,
            None => self.opened(duty, url).await?,
        };
        *known = self.stowed(duty, stock).await?;
        Ok(())
    }

    /// The variables of the credentials with a name.
    pub(super) async fn credentials(&self, name: Option<&String>) -> Result<Option<Variables>, Fault> {
        OptionFuture::from(name.map(|name| self.runtime.credentials(name))).await.transpose()
    }

    pub(super) async fn opened(&self, duty: &Duty, url: &str) -> Result<Box<Stock>, Fault> {
        let credentials = self.credentials(duty.credentials.as_ref()).await?;
        let (site, federation) = (self.names.site.as_str(), duty.uid.to_string());
        Ok(Box::new(Stock::open(url, credentials, site, &federation).await?))
    }

    /// Returns what is known, unless everything is to be read again: it must not grow without limit.
    async fn stowed(&self, duty: &Duty, mut stock: Box<Stock>) -> Result<Option<Box<Stock>>, Fault> {
        let mut news = self.vault.news();
        let full = self.supply(duty, &mut stock).await?;
        let mut unverified = full && stock.excludes;
        let (url, credentials, uid) =
            (stock.store.url().to_owned(), stock.credentials.clone(), duty.uid.to_string());
        let options = ["--of", &uid];
        while std::mem::take(&mut unverified) {
            // What stays is the same as with `quorate snapshot prune`.
            let thinning = self.vault.thin(&url, &options, credentials.as_ref());
            // That downloads the whole backup set; new files do not wait for it.
            let done = Notify::new();
            let supplying = async {
                loop {
                    tokio::select! {
                        () = done.notified() => return Ok::<(), Fault>(()),
                        _ = news.changed() => unverified |= self.supply(duty, &mut stock).await?,
                    }
                }
            };
            let (thinned, supplied) = future::join(thinning.inspect(|_| done.notify_one()), supplying).await;
            if let Err(fault) = thinned {
                tracing::warn!(store = url, %fault, "backup not verified; nothing was deleted");
            }
            supplied?;
        }
        Ok((!full).then_some(stock))
    }

    /// Copies what is missing. Returns whether a full snapshot was among it.
    async fn supply(&self, duty: &Duty, stock: &mut Stock) -> Result<bool, Fault> {
        let Some(chain) = self.vault.chain(duty.epoch).await else { return Ok(false) };
        let (there, mut full) = (stock.holds(), false);
        for file in chain.files.into_iter().filter(|(id, _)| !there.contains(&id.to_string())) {
            let entry = self.vault.entry(file).await?;
            full |= entry.kind == Kind::Full;
            stock.take(&self.vault.store()?, entry).await?;
        }
        Ok(full)
    }
}
