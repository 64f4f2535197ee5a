//! Notifies sites that were removed from a spec, and receives such notices (docs/internals/networking.md, `Retired`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_api::peer::SyncMessage;
use quorate_api::peer::sync_message::Message as Body;
use quorate_core::controller::{Input, Sender};
use quorate_core::id::{Epoch, FederationKey, Generation, MemberId, SiteName, Uid};
use quorate_core::intent::retirement::Retired;
use tokio::sync::mpsc;
use tonic::Status;

use super::Mesh;
use super::envelope::{self, Refusal};

/// Interval for sending all notices again, in case one was not processed.
const RESEND_INTERVAL: Duration = Duration::from_mins(1);

/// Sends the notices to a peer on the answering side of its stream, until that ends.
pub(super) async fn send_notices(
    mesh: Arc<Mesh>,
    peer: SiteName,
    answers: mpsc::Sender<Result<SyncMessage, Status>>,
) {
    let mut reported: BTreeMap<FederationKey, Retired> = BTreeMap::new();
    let mut wake = mesh.wake.subscribe();
    let mut all = tokio::time::interval(RESEND_INTERVAL);
    loop {
        tokio::select! {
            () = answers.closed() => return,
            _ = all.tick() => reported.clear(),
            changed = wake.changed() => if changed.is_err() { return },
        }
        for (key, retired) in removal_notices(&mesh, &peer) {
            if reported.get(&key) == Some(&retired) {
                continue;
            }
            let from = Sender { uid: Some(retired.uid), epoch: retired.epoch };
            let message = Body::Retired(quorate_api::peer::Retired {
                envelope: Some(mesh.envelope(Some(&key), from)),
                generation: retired.generation.0,
                removed: retired.removed.iter().map(|id| id.0).collect(),
            });
            if answers.send(Ok(SyncMessage { message: Some(message) })).await.is_err() {
                return;
            }
            reported.insert(key, retired);
        }
    }
}

fn removal_notices(mesh: &Mesh, peer: &SiteName) -> Vec<(FederationKey, Retired)> {
    let published = mesh.published.lock();
    let of = |key: &FederationKey, published: &super::PublishedView| {
        let notice = published.removal_notices.iter().find(|notice| notice.site == *peer)?;
        Some((key.clone(), notice.retired.clone()))
    };
    published.iter().filter_map(|(key, published)| of(key, published)).collect()
}

/// Forwards the notice of a peer about the local site to the task of the federation.
pub(super) async fn receive_notice(
    mesh: &Mesh,
    peer: &SiteName,
    retired: quorate_api::peer::Retired,
) -> Result<(), Refusal> {
    let checked = envelope::check(mesh, peer, retired.envelope.as_ref())?;
    let refusal = |detail: &str| Refusal { reason: "BadDocument", detail: detail.to_owned() };
    let envelope = retired.envelope.unwrap_or_default();
    let key = checked.federation.ok_or_else(|| refusal("a retirement names no federation"))?;
    let uid: Uid =
        envelope.federation_uid.parse().map_err(|_| refusal("a retirement names no federation uid"))?;
    let notice = Retired {
        uid,
        epoch: Epoch(envelope.epoch),
        generation: Generation(retired.generation),
        removed: retired.removed.into_iter().map(MemberId).collect(),
    };
    // Without a task the federation has nothing here that could be removed.
    if let Some(handle) = mesh.handle(&key) {
        handle.send(Input::Retired { site: peer.clone(), notice: Box::new(notice) }).await;
    }
    Ok(())
}
