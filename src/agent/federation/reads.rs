//! The commands that take several requests to etcd.

use std::time::Duration;

use quorate_core::comparison::HashSource;
use quorate_core::controller::{Comparison, Hashes, Sampled};
use quorate_core::federation::observed::{ListedMember, MemberList, Status};
use quorate_core::federation::spec::AdoptSpec;
use quorate_core::id::{Revision, Slot, Term};
use quorate_link::etcd::sampler::LIST_TIMEOUT;

use crate::etcd::EtcdPorts;

/// The statuses of local and external members, and the linearizable list if one of them is leader.
pub(super) async fn sample(
    etcd: &EtcdPorts,
    slots: Vec<Slot>,
    adopt: Option<&AdoptSpec>,
    true_at: u64,
) -> Sampled {
    let own = slots.into_iter().map(|slot| async { etcd.status(&slot).await.map(|status| (slot, status)) });
    let external = async {
        match adopt {
            Some(adopt) => etcd.external(&adopt.cluster, &adopt.endpoints).await,
            None => Vec::new(),
        }
    };
    let (own, external) = futures::future::join(futures::future::join_all(own), external).await;
    let statuses: Vec<(Slot, Status)> = own.into_iter().flatten().chain(external).collect();
    let mut leading = None;
    // The commit index was read with the status, before any other member was asked.
    if let Some((slot, _)) = statuses.iter().find(|(_, status)| status.leader == Some(status.member)) {
        let read = tokio::time::timeout(LIST_TIMEOUT, etcd.list(slot)).await.ok().flatten();
        leading = read.map(|(list, term)| (slot.clone(), list, term));
    }
    Sampled { true_at, statuses, leading }
}

/// The status of a local member, then its linearizable list.
pub(super) async fn role(etcd: &EtcdPorts, slot: &Slot) -> Option<Box<(Status, MemberList, Term)>> {
    let status = etcd.brief(slot).await?;
    let (list, term) = etcd.list(slot).await?;
    Some(Box::new((status, list, term)))
}

/// The leader that the first of these members with one follows, as it is listed.
pub(super) async fn leader(etcd: &EtcdPorts, slots: &[Slot]) -> Option<ListedMember> {
    for slot in slots {
        if let Some(leader) = etcd.brief(slot).await.and_then(|status| status.leader)
            && let Some((list, _)) = etcd.list(slot).await
            && let Some(listed) = list.get(leader)
        {
            return Some(listed.clone());
        }
    }
    None
}

/// The revision of a member that has given a linearizable answer: it has everything that was acknowledged before.
pub(crate) async fn revision(etcd: &EtcdPorts, slots: &[Slot]) -> Option<Revision> {
    for slot in slots {
        if etcd.list(slot).await.is_some()
            && let Some(status) = etcd.brief(slot).await
        {
            return Some(status.revision);
        }
    }
    None
}

/// Both hashes of a comparison.
pub(super) async fn hashes(etcd: &EtcdPorts, comparison: &Comparison) -> Option<Hashes> {
    let Comparison { hash_source, slot, instead, target, revision, limit_ms } = comparison;
    let (revision, limit) = (*revision, Duration::from_millis(*limit_ms));
    match hash_source {
        HashSource::Remembered => {
            let (revision, ours) = etcd.remembered(slot).await?;
            Some(Hashes { revision, ours, theirs: etcd.peer_hash(target, revision, limit).await? })
        }
        HashSource::Small => {
            let (ours, theirs) = (etcd.hash(slot, revision, limit), etcd.peer_hash(target, revision, limit));
            let (ours, theirs) = Box::pin(futures::future::join(ours, theirs)).await;
            Some(Hashes { revision, ours: ours?, theirs: theirs? })
        }
        HashSource::Large => {
            let theirs = etcd.peer_hash(target, revision, limit).await?;
            let ours = match instead {
                Some(follower) => etcd.peer_hash(follower, revision, limit).await?,
                None => etcd.hash(slot, revision, limit).await?,
            };
            Some(Hashes { revision, ours, theirs })
        }
    }
}
