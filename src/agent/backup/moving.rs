//! Copies the backups of `spec.backup.previousStore` to the present store, which gets the new ones meanwhile.
//!
//! The files are copied without entries; then one checkpoint lists them all. Nothing else is remembered, so any site
//! continues after a crash or a change of the leader. The previous store is only read.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_backup::journal::{Journal, folder};
use quorate_backup::store::{self, Store};
use quorate_core::backup::{Assignment, Moving};
use quorate_core::id::{Epoch, Uid};
use quorate_link::backoff::Backoff;
use quorate_link::durable::sha256_hex;
use quorate_snapshot::manifest::{Checkpoint, Kind, live, retired};
use serde_json::json;

use super::Backups;
use super::bucket::{Bucket, open};
use crate::adapters::Runtime;
use crate::fault::Fault;
use crate::local_backups::fault;
use crate::local_backups::repository::{Repository, copy};

/// Delay between two attempts to copy the previous store; doubled each time.
const MOVE_RETRY: Duration = Duration::from_secs(1);
const MOVE_RETRY_MAX: Duration = Duration::from_mins(1);

fn failed(error: store::Error) -> Fault {
    fault(&error.into())
}

/// The keys below a prefix in the folder of a federation, relative to that folder.
async fn keys(store: &Store, federation: &str, prefix: &str) -> Result<BTreeSet<String>, Fault> {
    let root = format!("{}/", folder(federation));
    let objects = store.list(&format!("{root}{prefix}")).await.map_err(failed)?;
    Ok(objects.iter().filter_map(|object| object.key.strip_prefix(&root)).map(str::to_owned).collect())
}

impl<R: Runtime> Backups<R> {
    /// Returns when the present store has all backups of the previous one.
    pub(super) async fn move_on(&self, assignment: &Assignment, uid: Uid, from: &str) {
        let Some(to) = &assignment.spec.store else { return };
        let mut moving = Moving { from: from.to_owned(), to: to.clone(), ..Moving::default() };
        let mut wait = Backoff::new(MOVE_RETRY, MOVE_RETRY_MAX);
        while !moving.done {
            let moved = Box::pin(self.moved(assignment, uid, &mut moving)).await;
            (moving.done, moving.waits_for) = (moved.is_ok(), moved.err().map(|fault| fault.to_string()));
            self.local_backups.edit_state(|local| local.moving = Some(moving.clone()));
            tokio::time::sleep(wait.pause()).await;
        }
    }

    async fn moved(&self, assignment: &Assignment, uid: Uid, moving: &mut Moving) -> Result<(), Fault> {
        let federation = uid.to_string();
        let Bucket { repository, excludes, .. } = self.opened(assignment, uid, &moving.to).await?;
        let to = repository.store.clone();
        let journal = Journal::read(&to, &federation).await.map_err(|error| fault(&error))?;
        if !excludes {
            return Err(Fault::new(
                "the new store does not support conditional writes; keep the previous one",
            ));
        }
        // It outlives the manifest's entries, and the previous store.
        let receipt = format!("moved/{:.16}", sha256_hex(moving.from.as_bytes()));
        let receipts = keys(&to, &federation, &receipt).await?;
        let folders =
            self.folders(assignment, &moving.from, assignment.spec.previous_credentials.as_deref()).await?;
        folders.permit(&moving.from)?;
        let from = open(&moving.from, folders.credentials.as_ref())?;
        let previous = Journal::read(&from, &federation).await.map_err(|error| fault(&error))?;
        let Some(last) = previous.last() else {
            let text = "it has no backups of this etcd; if it has a folder for each site, name one of them";
            return if receipts.is_empty() { Err(Fault::new(text)) } else { Ok(()) };
        };
        let receipt = format!("{receipt}/{}.json", last.seq);
        let mut old = Checkpoint::of(&previous.entries);
        let retired = retired(&journal.entries);
        old.live.retain(|kept| !retired.contains(&kept.segment.id));
        moving.of = old.live.len().try_into().unwrap_or(u32::MAX);
        if receipts.contains(&receipt) {
            moving.copied = moving.of;
            return Ok(());
        }
        self.after_the_newest(&journal, &old)?;
        let there = keys(&to, &federation, "data").await?;
        let missing: Vec<_> =
            old.live.iter().rev().filter(|kept| !there.contains(&kept.segment.key)).collect();
        (moving.copied, moving.waits_for) = ((old.live.len() - missing.len()).try_into().unwrap_or(0), None);
        // One bad file does not hold up the others.
        let mut bad = None;
        for kept in missing {
            self.local_backups.edit_state(|local| local.moving = Some(moving.clone()));
            match copy(&from, &to, &federation, &kept.segment).await {
                Ok(()) => moving.copied += 1,
                Err(fault) => moving.waits_for = Some(bad.get_or_insert(fault).to_string()),
            }
        }
        self.list(&repository, assignment.epoch, old).await?;
        bad.map_or(Ok(()), Err)?;
        let text = json!({"store": moving.from, "last": last}).to_string();
        to.create(&format!("{}/{receipt}", folder(&federation)), text.into()).await.map(drop).map_err(failed)
    }

    /// Fails until the present store has the newest backup set. That comes from the local copies, and goes first.
    fn after_the_newest(&self, present: &Journal, old: &Checkpoint) -> Result<(), Fault> {
        let there: BTreeSet<_> = live(&present.entries).into_iter().map(|(_, segment)| &segment.id).collect();
        let newest = self.offered();
        let comes = |id: &String| !there.contains(id) && newest.iter().any(|file| file.id.to_string() == *id);
        if there.is_empty() || old.live.iter().any(|kept| comes(&kept.segment.id)) {
            return Err(Fault::new("the newest backups are written to the new store first"));
        }
        Ok(())
    }

    /// Adds copied files to the manifest. One that retention has deleted meanwhile stays out, and so does one without
    /// its full snapshot.
    async fn list(&self, repository: &Repository, epoch: Epoch, mut old: Checkpoint) -> Result<(), Fault> {
        let (store, federation) = (&repository.store, repository.uid.to_string());
        let mut journal = Journal::read(store, &federation).await.map_err(|error| fault(&error))?;
        let there = keys(store, &federation, "data").await?;
        let retired = retired(&journal.entries);
        old.live.retain(|kept| there.contains(&kept.segment.key) && !retired.contains(&kept.segment.id));
        let files: BTreeSet<_> = old.live.iter().map(|kept| kept.segment.id.clone()).collect();
        old.live.retain(|kept| files.contains(&kept.segment.chain));
        let present = Checkpoint::of(&journal.entries);
        let both = present.clone().and(old);
        if both.live.len() == present.live.len() {
            return Ok(());
        }
        let written = journal.restate(repository.blank(Kind::Checkpoint, epoch), both).await;
        let interrupted = || Fault::new("a backup was written meanwhile");
        written.map_err(|error| fault(&error))?.then_some(()).ok_or_else(interrupted)
    }
}
