//! What a command on this host needs to read the backups of a federation and to reach its etcd. It includes secrets, and
//! is served only on the agent's socket, whose user can read them anyway.

use std::time::Duration;

use quorate_core::backup::Assignment;
use quorate_core::id::{Slot, Uid};
use serde::{Deserialize, Serialize};

use super::Backups;
use super::ownership::Owner;
use crate::adapters::{Runtime, Variables};
use crate::etcd::ClientPort;
use crate::fault::Fault;

/// The local backups are of use without a store that does not answer.
const STORE_TIMEOUT: Duration = Duration::from_secs(5);

/// A folder or a store.
#[derive(Clone, Serialize, Deserialize)]
pub struct Place {
    /// Its URL or path.
    pub url: String,
    /// Its credentials; none stands for those of the environment.
    pub credentials: Option<Variables>,
}

/// The access to one federation.
#[derive(Serialize, Deserialize)]
pub struct Access {
    /// The local backups, and then the stores.
    pub places: Vec<Place>,
    /// The private keys.
    pub identities: String,
    /// A local voter.
    pub etcd: Option<ClientPort>,
    /// Why a store or the keys are missing.
    pub warnings: Vec<String>,
}

impl<R: Runtime> Backups<R> {
    pub(super) fn local_place(&self) -> Place {
        Place { url: self.local_backups.path(), credentials: None }
    }

    /// The folders of the store in which the federation may read the backups of a uid.
    pub(super) async fn stored_places(&self, uid: Option<Uid>) -> Result<Vec<Place>, Fault> {
        let assignment = Assignment { uid, ..self.local_backups.0.job.borrow().assignment.clone() };
        let Some(url) = &assignment.spec.store else { return Ok(Vec::new()) };
        let listed = tokio::time::timeout(
            STORE_TIMEOUT,
            self.folders(&assignment, url, assignment.spec.credentials.as_deref()),
        );
        let folders = listed.await.map_err(|_| Fault::new(format!("{url} does not answer")))??;
        let own = folders.all.iter().filter(|(_, owner)| !matches!(owner, Owner::Other(_)));
        Ok(own
            .map(|(store, _)| Place { url: store.url().to_owned(), credentials: folders.credentials.clone() })
            .collect())
    }

    pub(crate) async fn access(&self, voter: Option<Slot>) -> Access {
        let Assignment { spec, uid, .. } = self.local_backups.0.job.borrow().assignment.clone();
        let (stored, identities) =
            (self.stored_places(uid).await, self.identities(spec.identity_secret()).await);
        Access {
            warnings: stored
                .as_ref()
                .err()
                .into_iter()
                .chain(identities.as_ref().err())
                .map(Fault::to_string)
                .collect(),
            places: [vec![self.local_place()], stored.unwrap_or_default()].concat(),
            identities: identities.unwrap_or_default().expose(),
            etcd: voter.and_then(|slot| self.etcd.client_port(&slot)),
        }
    }
}
