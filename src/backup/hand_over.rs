//! Writes a backup as a full snapshot of etcd-backup-restore, from which etcd-druid can start.

use std::fs::File;
use std::io::Seek as _;

use quorate_link::clock::Clock;
use quorate_snapshot::artefact::{Name, gzip};
use quorate_snapshot::chain::Chain;
use quorate_snapshot::inspect::{Facts, inspect};
use quorate_snapshot::restore::Refused;
use quorate_snapshot::seal;

use crate::remote::Writer;
use crate::store::{Object, Store};
use crate::{Error, work};

/// Builds the snapshot up to the revision `until` in a temporary file.
pub fn build(chain: &Chain, until: Option<u64>) -> Result<(Facts, File), Refused> {
    let folder = std::env::temp_dir();
    let file = tempfile::tempfile().map_err(Refused::folder(&folder))?;
    chain.whole(&file, until).map_err(Refused::into(&folder))?;
    seal::append(&file).map_err(Refused::folder(&folder))?;
    Ok((inspect(&file)?, file))
}

/// Why etcd-backup-restore would not restore a new snapshot at this revision, and the remedy.
pub fn obstacle(objects: &[Object], revision: u64) -> Option<(String, &'static str)> {
    objects.iter().find_map(|Object { key, .. }| {
        if key.split('/').any(|folder| folder == "q1") {
            let hint = "etcd-backup-restore needs a folder of its own";
            return Some((format!("{key} is a backup of quorate"), hint));
        }
        let last = Name::parse(key.rsplit('/').next()?)?.last;
        let hint = "use a newer backup; or, if that file is of another etcd, move it away";
        let text = format!("{key} ends at revision {last}, and would be restored instead of {revision}");
        (last > revision).then_some((text, hint))
    })
}

/// Compresses and uploads the snapshot, and returns its key.
pub async fn upload(store: &Store, mut file: File, revision: u64, is_final: bool) -> Result<String, Error> {
    let key = format!("v2/{}", Name::of_full(revision, Clock::unix_seconds(), is_final));
    let out = Writer::new(store.upload(&key).await?);
    let written = work(move || file.rewind().and_then(|()| gzip(file, out))).await;
    let out = written.map_err(|source| Error::Io { name: key.clone(), source })?;
    out.into_inner().finish().await?;
    Ok(key)
}
