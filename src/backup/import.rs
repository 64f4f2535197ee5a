//! Imports a backup of another tool. The original is only read.

use std::sync::Arc;

use jiff::Timestamp;
use quorate_snapshot::artefact::Artefact;
use quorate_snapshot::catalogue::Listed;
use quorate_snapshot::inspect::skim;
use quorate_snapshot::manifest::{self, Entry, Kind};
use quorate_snapshot::segment::{DeltaWriter, FullWriter, Header, Kind as Content, Written};

use crate::encryption::Identities;
use crate::full::{Identity, found};
use crate::journal::Journal;
use crate::location::Location;
use crate::remote::{Meter, Writer};
use crate::store::Store;
use crate::{Error, work};

/// Adds every file of a backup to a store, in order. The store must not contain a backup of this identity yet.
pub async fn import(
    location: &Location,
    name: Option<&str>,
    store: &Store,
    identity: &Identity,
    meter: &Arc<dyn Meter>,
) -> Result<Vec<Entry>, Error> {
    let mut files = location.backup(name)?.1.to_vec();
    files.sort_by_key(|file| (file.last, file.created));
    let mut journal = Journal::read(store, &identity.federation.to_string()).await?;
    if let Some(entry) = journal.entries.first() {
        let key = format!("{} (a backup of {})", entry.seq, entry.federation);
        return Err(Error::Taken { place: store.url().to_owned(), key });
    }
    meter.total(files.iter().map(|file| file.size).sum());
    let (mut chain, mut entries) = (String::new(), Vec::new());
    for file in files {
        let artefact = location.artefact(&file, meter).await?;
        let (id, key, target) = identity.segment();
        let out = Writer::new(store.upload(&target).await?);
        let header = identity.header(if file.full { Content::Full } else { Content::Delta }, 0, 0);
        let written =
            work(move || encode(&artefact, out, &header).map_err(|error| (artefact.name, error))).await;
        let (written, out) = written.map_err(|(name, source)| Error::File { name, source })?;
        out.into_inner().finish().await?;
        if file.full {
            chain.clone_from(&id);
        }
        let found = found(store, target, written.size, Identities::default()).await?;
        let segment = found.describe(id, key, chain.clone(), &written.sha256, None);
        entries.push(journal.append(entry(identity, &file, segment)).await?);
    }
    Ok(entries)
}

fn entry(identity: &Identity, file: &Listed, segment: manifest::Segment) -> Entry {
    let kind = if file.full { Kind::Full } else { Kind::Delta };
    let at = Timestamp::from_second(file.created).map_or_default(|at| at.to_string());
    Entry { segment: Some(segment), at, ..identity.entry(kind, None) }
}

fn encode(
    artefact: &Artefact,
    out: Writer,
    header: &Header,
) -> Result<(Written, Writer), quorate_snapshot::Error> {
    if header.kind == Content::Delta {
        let mut writer = DeltaWriter::new(out, header)?;
        artefact.rows(&mut |key, value| writer.row(key, value))?;
        return writer.finish(None, -1);
    }
    // The whole snapshot is read and checked before anything is written.
    let file = tempfile::tempfile()?;
    artefact.copy(&file)?;
    skim(&file)?;
    FullWriter::new(out, header)?.database(&file)
}
