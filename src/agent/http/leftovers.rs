//! The routes for the backups at this site of federations that do not run here.

use std::sync::Arc;

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use quorate_core::backup::earlier::Leftover;
use quorate_core::controller::Sender;
use quorate_core::id::{FederationKey, Uid};

use super::api::problem;
use crate::fault::Fault;
use crate::local_backups::{self, Offer, leftovers};
use crate::peers::FederationPeers;
use crate::registry::Registry;

/// Whether a federation here has this uid, or is about to be restored from its backups.
fn in_use(registry: &Registry, federation: &FederationKey, uid: Uid) -> bool {
    registry.published(federation).is_some_and(|published| {
        let restored = published
            .own
            .as_ref()
            .and_then(|(_, spec)| spec.restore.as_ref())
            .map(|restore| restore.confirm.uid);
        let is_alive = published.status.uid == Some(uid) && !(published.gone && published.own.is_none());
        is_alive || (restored == Some(uid) && published.status.uid.is_none())
    })
}

async fn unused(registry: &Registry) -> Result<Vec<Leftover>, Box<Response>> {
    // Until then every federation would look like one that does not run here.
    if let Some(awaited) = registry.awaited().first() {
        return Err(Box::new(problem(
            StatusCode::CONFLICT,
            format!("the agent is starting; try again once {awaited}"),
        )));
    }
    let all = leftovers::list(&local_backups::root(registry.config()), false, |name, uid| {
        !in_use(registry, name, uid)
    })
    .await;
    all.map_err(|fault| Box::new(problem(StatusCode::CONFLICT, fault.to_string())))
}

pub(super) async fn list(State(registry): State<Arc<Registry>>) -> Response {
    unused(&registry).await.map_or_else(|response| *response, |all| axum::Json(all).into_response())
}

/// Removes the backups of one uid; the answer is what was removed.
pub(super) async fn delete(State(registry): State<Arc<Registry>>, Path(uid): Path<String>) -> Response {
    let mut all = match unused(&registry).await {
        Ok(all) => all,
        Err(response) => return *response,
    };
    all.retain(|old| old.backups.uid.to_string() == uid);
    if all.is_empty() {
        return problem(StatusCode::CONFLICT, format!("this site has no unused backups with the uid {uid}"));
    }
    for old in &all {
        if let Err(fault) = remove(&registry, old).await {
            return problem(StatusCode::CONFLICT, fault.to_string());
        }
        tracing::warn!(federation = %old.federation, uid, event = "BackupsRemoved", "backups removed on request");
    }
    axum::Json(all).into_response()
}

/// The standby replicas come first: their copies are not listed once those of the active agent are gone.
async fn remove(registry: &Registry, Leftover { federation, backups }: &Leftover) -> Result<(), Fault> {
    let peers = FederationPeers::new(Arc::clone(registry.mesh()), federation.clone());
    let (standbys, offer) = (peers.standbys().borrow().clone(), Offer { remove: true, ..Offer::default() });
    for (pod, standby) in standbys.iter() {
        let removed = peers
            .lacks(&standby.channel, Sender { uid: Some(backups.uid), epoch: backups.epoch }, &offer)
            .await;
        removed.map_err(|fault| {
            Fault::new(format!("the standby replica {pod} still has its copies: {fault}"))
        })?;
    }
    leftovers::remove(&local_backups::root(registry.config()), federation, backups.uid).await
}
