//! Asks the local leader what a backup needs to know, and compares it with a backup set (rule I19).

use std::time::Duration;

use quorate_backup::history::{COMPARED, has};
use quorate_core::backup::history::Evidence;
use quorate_core::backup::{Auth, Leader, Reading, Set};
use quorate_core::comparison::is_small;
use quorate_core::id::{ClusterId, Index, Revision, Slot};
use quorate_link::etcd::{self, EtcdClient};

use super::Backups;
use crate::adapters::Runtime;
use crate::fault::Fault;
use crate::local_backups::repository::Repository;

/// The time limit for a hash.
pub(super) const HASH_TIMEOUT: Duration = Duration::from_mins(1);

fn unanswered(error: &etcd::Error) -> Fault {
    Fault::from_error(error)
}

impl<R: Runtime> Backups<R> {
    pub(super) async fn client(&self, slot: &Slot) -> Result<EtcdClient, Fault> {
        self.etcd.client(slot).await.ok_or_else(|| Fault::new("there is no client for the local etcd"))
    }

    /// The applied index of a member, unless that has been elected or started again since it was seen as leader.
    pub(super) async fn applied(&self, slot: &Slot, leader: &Leader) -> Result<Option<Index>, Fault> {
        let status = self.client(slot).await?.status().await.map_err(|error| unanswered(&error))?;
        let same =
            (status.header.member_id, status.header.raft_term) == (leader.run.member.0, leader.run.term.0);
        Ok(same.then_some(Index(status.applied_index)))
    }

    /// Reads the state of the leader, and compares it with a set at a place. None if that leader is gone.
    pub(super) async fn reading(
        &self,
        slot: &Slot,
        leader: &Leader,
        compared: Option<(&Repository, &Set)>,
    ) -> Result<Option<Reading>, Fault> {
        let Some(applied) = self.applied(slot, leader).await? else { return Ok(None) };
        let auth = if leader.sealing {
            None
        } else {
            let (enabled, revision) =
                self.client(slot).await?.auth().await.map_err(|error| unanswered(&error))?;
            Some(Auth { enabled, revision })
        };
        Ok(Some(Reading { applied, auth, evidence: self.evidence(slot, leader, compared).await? }))
    }

    pub(super) async fn evidence(
        &self,
        slot: &Slot,
        leader: &Leader,
        compared: Option<(&Repository, &Set)>,
    ) -> Result<Evidence, Fault> {
        let client = self.client(slot).await?;
        // The last member of a hibernation has applied all that it has committed.
        if !leader.sealing {
            client.barrier().await.map_err(|error| unanswered(&error))?;
        }
        let header = client.status().await.map_err(|error| unanswered(&error))?.header;
        let (cluster, revision) = (ClusterId(header.cluster_id), Revision(header.revision));
        let mut evidence = Evidence { cluster, revision, hash: None, last_changes: None };
        let Some((repository, set)) = compared.filter(|(_, set)| set.last().last <= revision) else {
            return Ok(evidence);
        };
        // A file that cannot be read proves nothing; the audit finds it.
        if let Ok(Ok(changes)) = repository
            .open(set.last(), self.local_backups.identities(), |segment| segment.last_changes(COMPARED))
            .await
        {
            evidence.last_changes =
                has(&client, changes, set.last().last.0).await.map_err(|error| unanswered(&error))?;
        }
        if let Some((at, _)) = set.head.hash.filter(|_| is_small(leader.db_size)) {
            evidence.hash = self.etcd.hash(slot, at, HASH_TIMEOUT).await;
        }
        Ok(evidence)
    }
}
