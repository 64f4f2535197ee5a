//! Compares a running etcd with the end of a backup: after a restore it may have the same id, and another history.

use std::sync::Arc;

use quorate_link::etcd::{self, EtcdClient};
use quorate_snapshot::catalogue::Listed;
use quorate_snapshot::segment::LastChange;

use crate::location::Location;
use crate::remote::{Meter, Silent};
use crate::work;

/// So many of the last changes of a set are compared.
pub const COMPARED: usize = 32;

/// Whether etcd has these keys in that state at a revision; none if it has compacted the revision.
pub async fn has(
    client: &EtcdClient,
    changes: Vec<LastChange>,
    at: i64,
) -> Result<Option<bool>, etcd::Error> {
    let mut equal = None;
    // A restore raises the revision by a row without a key, which no client can read.
    for change in changes.into_iter().filter(|change| !change.key.is_empty()) {
        let found = match client.get_at(&change.key, at).await {
            Err(error) if error.to_string().contains("has been compacted") => return Ok(None),
            found => found?,
        };
        let found = found.as_ref().map(|found| (found.mod_revision.cast_unsigned(), found.value.as_slice()));
        equal = Some(change.is(found));
        if equal == Some(false) {
            break;
        }
    }
    Ok(equal)
}

/// Whether etcd is behind a file, or has other data at its end. A file that cannot be read proves nothing.
pub async fn differs(client: &EtcdClient, location: &Location, file: &Listed) -> Result<bool, etcd::Error> {
    let last = file.last.cast_signed();
    if client.barrier().await? < last {
        return Ok(true);
    }
    let Ok(artefact) = location.artefact(file, &(Arc::new(Silent) as Arc<dyn Meter>)).await else {
        return Ok(false);
    };
    let changes = work(move || artefact.segment()?.last_changes(COMPARED).ok()).await;
    Ok(has(client, changes.unwrap_or_default(), last).await? == Some(false))
}
