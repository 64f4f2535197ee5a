//! The backups at this site of federations that do not run here: lists, labels and removes them.

use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_backup::journal;
use quorate_backup::store::Store;
use quorate_core::backup::Earlier;
use quorate_core::backup::earlier::{Leftover, evicted, expired};
use quorate_core::id::{Epoch, FederationKey, ObjectName, Revision, Uid};
use quorate_link::clock::Clock;
use tokio::sync::Mutex;

use super::listing::{Label, labels};
use super::repository::earlier;
use crate::fault::Fault;
use crate::local_backups;

/// The longest time between two checks for expired backups.
const POLL_INTERVAL: Duration = Duration::from_mins(10);
/// Federations that lack room at the same time must not each remove the oldest ones that are left.
static EVICTING: Mutex<()> = Mutex::const_new(());

/// The uids that have a folder in a store.
pub(crate) async fn uids(store: &Store) -> Result<Vec<Uid>, Fault> {
    let folders = store.folders("q1").await.map_err(|error| Fault::from_error(&error))?;
    Ok(folders.iter().filter_map(|name| name.parse().ok()).collect())
}

/// The names that have a folder of backups.
fn names(root: &Path) -> Vec<FederationKey> {
    let key = |name: &str| {
        let (namespace, name) = name.split_once('.')?;
        Some(FederationKey { namespace: ObjectName::new(namespace).ok()?, name: ObjectName::new(name).ok()? })
    };
    let folders = root.read_dir().into_iter().flatten().flatten();
    let mut names: Vec<_> = folders.filter_map(|folder| key(folder.file_name().to_str()?)).collect();
    names.sort();
    names
}

/// The backups whose uid is `wanted`; with `deleted`, only those with the label of a deletion.
pub(crate) async fn list(
    root: &Path,
    deleted: bool,
    wanted: impl Fn(&FederationKey, Uid) -> bool,
) -> Result<Vec<Leftover>, Fault> {
    let mut all = Vec::new();
    for federation in names(root) {
        let store = local_backups::store(&local_backups::folder(root, &federation))?;
        for uid in uids(&store).await?.into_iter().filter(|uid| wanted(&federation, *uid)) {
            if !deleted || labels(&store, uid).await?.iter().any(|label| matches!(label, Label::Deleted(..)))
            {
                let found = earlier(&store, uid).await?;
                all.extend(found.map(|backups| Leftover { federation: federation.clone(), backups }));
            }
        }
    }
    Ok(all)
}

/// Labels backups as those of a deleted federation, unless they are. `reach`: those of other places get that far.
pub(crate) async fn label(store: &Store, found: &Earlier, reach: (Epoch, Revision)) -> Result<(), Fault> {
    if found.deleted_at.is_none() {
        let label = Label::Deleted(reach.max(found.reach()), Clock::unix_seconds());
        let created = store.clone().of_one_writer().create(&label.key(found.uid), "label\n".into()).await;
        created.map_err(|error| Fault::from_error(&error))?;
    }
    Ok(())
}

/// Labels all backups in the folder of a name. Returns them.
pub(crate) async fn label_all(folder: &Path) -> Result<Vec<Earlier>, Fault> {
    let (store, mut all) = (local_backups::store(folder)?, Vec::new());
    for uid in uids(&store).await? {
        if let Some(found) = earlier(&store, uid).await? {
            label(&store, &found, found.reach()).await?;
            all.push(found);
        }
    }
    Ok(all)
}

/// Removes the backups of one uid. The labels go last: what an interruption leaves is still that of a deleted federation.
pub(crate) async fn remove(root: &Path, federation: &FederationKey, uid: Uid) -> Result<(), Fault> {
    let name = local_backups::folder(root, federation);
    let folder = name.join(journal::folder(&uid.to_string()));
    for path in [folder.join("data"), folder.join("manifest"), folder] {
        match tokio::fs::remove_dir_all(&path).await {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                return Err(Fault::new(format!("cannot delete {}: {error}", path.display())));
            }
            _ => {}
        }
    }
    // These stay if they hold anything else.
    let _ = [name.join("q1"), name].iter().try_for_each(std::fs::remove_dir);
    Ok(())
}

fn described(Leftover { federation, backups }: &Leftover) -> String {
    let Earlier { uid, revision, size, .. } = backups;
    format!(
        "the backups of the deleted federation {federation} (uid {uid}, up to revision {revision}, {size} bytes)"
    )
}

/// Removes the oldest backups of deleted federations that free so many bytes together. Returns a message for each, and
/// whether that was enough.
pub(super) async fn evict(root: &Path, bytes: u64, live: Option<Uid>) -> (Vec<String>, bool) {
    let Ok(_turn) = EVICTING.try_lock() else { return (Vec::new(), false) };
    let all = list(root, true, |_, _| true).await.unwrap_or_default();
    let (chosen, mut removed) = (evicted(&all, bytes, live), Vec::new());
    for old in &chosen {
        match remove(root, &old.federation, old.backups.uid).await {
            Ok(()) => {
                removed.push(format!("{} were removed, because the disk needs the room", described(old)));
            }
            Err(fault) => tracing::warn!(%fault, "cannot remove {}", described(old)),
        }
    }
    let enough = !chosen.is_empty() && removed.len() == chosen.len();
    (removed, enough)
}

/// Removes the backups of federations that were deleted so long ago. Never returns.
pub(crate) async fn expire(root: PathBuf, keep: Duration) {
    loop {
        tokio::time::sleep((keep / 4).clamp(Duration::from_secs(1), POLL_INTERVAL)).await;
        let all = list(&root, true, |_, _| true).await;
        let all = all
            .inspect_err(|fault| tracing::warn!(%fault, "cannot look for expired backups"))
            .unwrap_or_default();
        for old in expired(&all, keep.as_secs(), Clock::unix_seconds()) {
            match remove(&root, &old.federation, old.backups.uid).await {
                Ok(()) => tracing::info!(event = "BackupsExpired", "{} have expired", described(old)),
                Err(fault) => tracing::warn!(%fault, "cannot remove {}", described(old)),
            }
        }
    }
}
