//! Finds the backups of a name in the local folder and in the stores of a spec (rule I20), and labels them when the
//! federation is deleted.

use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _, future, stream};
use quorate_backup::store::Store;
use quorate_core::backup::earlier::STORE_TIMEOUT_MS;
use quorate_core::backup::{Assignment, Earlier, Survey};
use quorate_core::id::{Digest, Uid};
use quorate_link::clock::Clock;

use super::{Backups, access};
use crate::adapters::Runtime;
use crate::fault::Fault;
use crate::local_backups::listing::{Label, labels};
use crate::local_backups::repository::earlier;
use crate::local_backups::{self, Offer, leftovers};

/// Time between two surveys: at first, and at most. Backups may be removed or mounted meanwhile.
const SURVEY_INTERVAL: Duration = Duration::from_secs(2);
const SURVEY_INTERVAL_MAX: Duration = Duration::from_secs(30);
/// After this time a store is named as one that does not answer, while it is still waited for.
const REPORT_AFTER: Duration = Duration::from_secs(5);
/// How long a deletion waits for the stores and the standby replicas. The local label counts for them too.
const LABEL_TIMEOUT: Duration = Duration::from_secs(15);
/// Folders of a store that are read at the same time: many federations may share one.
const PARALLEL: usize = 16;
/// An observation has to stay small. The newest backups are reported.
const REPORTED: usize = 24;

impl<R: Runtime> Backups<R> {
    /// The backups in a store that have this name. With `unnamed` also those that an older agent has written.
    async fn stored(&self, store: &Store, unnamed: impl Fn(Uid) -> bool) -> Result<Vec<Earlier>, Fault> {
        let (name, unnamed) = (&Label::name(&self.names.federation), &unnamed);
        let read = stream::iter(leftovers::uids(store).await?).map(|uid| async move {
            let labels = labels(store, uid).await?;
            let named = labels.iter().any(|label| matches!(label, Label::Name(_)));
            let wanted = labels.contains(name) || (!named && unnamed(uid));
            let found = if wanted { earlier(store, uid).await? } else { None };
            Ok::<_, Fault>(found.map(|found| Earlier { unnamed: !named, ..found }))
        });
        Ok(read.buffered(PARALLEL).try_collect::<Vec<_>>().await?.into_iter().flatten().collect())
    }

    async fn here(&self) -> Result<Vec<Earlier>, Fault> {
        let (store, mut found) = (local_backups::store(&self.local_backups.0.folder)?, Vec::new());
        for uid in leftovers::uids(&store).await? {
            found.extend(earlier(&store, uid).await?);
        }
        Ok(found)
    }

    async fn in_stores(&self, assignment: &Assignment) -> Result<Vec<Earlier>, Fault> {
        let mut found = Vec::new();
        for store in self.stores(assignment).await? {
            // `quorate snapshot save` uses the cluster id of an etcd without a federation as its uid.
            found.extend(self.stored(&store, |uid| uid.0 >> 64 != 0).await?);
        }
        Ok(found)
    }

    /// Keeps the survey for a spec up to date. Never returns.
    pub(crate) async fn survey(&self, assignment: &Assignment, spec: Digest) {
        let (begun, timeout) = (Clock::start(), Duration::from_millis(STORE_TIMEOUT_MS));
        // The etcd does not start empty, but with the data that its owner has named.
        let supplied =
            !assignment.bound && assignment.gather.is_none() && self.runtime.supplies_data().await.is_some();
        let mut stored = Vec::new();
        loop {
            let here = self.here().await;
            let report = |stored: &[Earlier], unreadable: Option<Fault>| {
                let mut found = [here.as_deref().unwrap_or_default(), stored].concat();
                found.sort_by_key(|earlier| {
                    std::cmp::Reverse((earlier.deleted_at.is_none(), !earlier.unnamed, earlier.saved_at))
                });
                found.truncate(if supplied { 0 } else { REPORTED });
                // A folder that cannot be read is a fault of this host, and is waited for.
                let given_up = |fault: &Fault| begun.elapsed() >= timeout && !access::is_forbidden(fault);
                let complete = here.is_ok() && unreadable.as_ref().is_none_or(given_up);
                let unreadable =
                    here.as_ref().err().or(unreadable.as_ref()).map(|fault| fault.to_string().into());
                self.local_backups
                    .edit_state(|local| local.survey = Some(Survey { spec, found, unreadable, complete }));
            };
            let silent = async {
                for pause in [REPORT_AFTER, timeout.saturating_sub(begun.elapsed() + REPORT_AFTER)] {
                    tokio::time::sleep(pause).await;
                    report(
                        &stored,
                        Some(Fault::new(format!(
                            "{} does not answer",
                            assignment.spec.store.as_deref().unwrap_or("the store")
                        ))),
                    );
                }
                future::pending().await
            };
            let read = tokio::select! {
                read = Box::pin(self.in_stores(assignment)) => read,
                never = silent => never,
            };
            let unreadable = read.map(|found| stored = found).err();
            let waits = unreadable.is_some() && begun.elapsed() < timeout;
            report(&stored, unreadable);
            tokio::time::sleep(if waits || assignment.spec.store.is_none() {
                SURVEY_INTERVAL
            } else {
                begun.elapsed().clamp(SURVEY_INTERVAL, SURVEY_INTERVAL_MAX)
            })
            .await;
        }
    }

    /// Labels all backups of the name as those of a deleted federation.
    pub(super) async fn label_deleted(&self, assignment: &Assignment) {
        let federation = &self.names.federation;
        let labelled = leftovers::label_all(&self.local_backups.0.folder).await;
        let here = labelled.inspect_err(
            |fault| tracing::warn!(%federation, %fault, "the backups are not labelled as deleted"),
        );
        let here = here.unwrap_or_default();
        let local = |uid| here.iter().find(|found| found.uid == uid);
        let stores = async {
            for store in self.stores(assignment).await? {
                for found in
                    self.stored(&store, |uid| Some(uid) == assignment.uid || local(uid).is_some()).await?
                {
                    leftovers::label(&store, &found, local(found.uid).map_or_default(Earlier::reach)).await?;
                }
            }
            Ok::<(), Fault>(())
        };
        let (standbys, offer) =
            (self.peers.standbys().borrow().clone(), Offer { deleted: true, ..self.offer(Vec::new()) });
        let standbys = future::join_all(
            standbys
                .values()
                .map(|standby| self.peers.lacks(&standby.channel, super::sender(assignment), &offer)),
        );
        let late = |_| Err(Fault::new("it does not answer"));
        if let Err(fault) = tokio::time::timeout(LABEL_TIMEOUT, future::join(stores, standbys))
            .await
            .map_or_else(late, |(stores, _)| stores)
        {
            tracing::warn!(%federation, %fault, "the backups in the store are not labelled as deleted");
        }
        self.local_backups.edit_unpublished(|local| local.labelled = true);
        self.local_backups.announce();
    }
}
