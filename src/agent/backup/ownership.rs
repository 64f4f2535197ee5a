//! Opens the stores of a spec. In one that federations share, each gets only its own backups (rule I22): `spec.restore`
//! can name any uid, so the label with namespace and name decides.

use quorate_backup::store::Store;
use quorate_core::backup::Assignment;
use quorate_core::id::Uid;

use super::{Backups, access, open};
use crate::adapters::{Runtime, Variables};
use crate::fault::Fault;
use crate::local_backups::listing::{Label, Listing, labels};

/// A store of a spec.
pub(super) struct Folders {
    pub(super) credentials: Option<Variables>,
    /// The folders of the sites, which a store without conditional writes has, and last the store itself.
    pub(super) all: Vec<(Store, Owner)>,
}

/// Whose backups a folder has under the uid of this federation.
pub(super) enum Owner {
    /// Its own, or none.
    This,
    /// Its own, from an older agent that wrote no label.
    Unlabelled,
    /// The backups belong to another federation, or to an unknown one.
    Other(Fault),
}

impl Folders {
    /// Fails if the federation may not use the folder with this URL.
    pub(super) fn permit(&self, url: &str) -> Result<(), Fault> {
        match self.all.iter().find(|(store, _)| store.url() == url.trim_end_matches('/')) {
            Some((_, Owner::Other(refusal))) => Err(refusal.clone()),
            _ => Ok(()),
        }
    }
}

impl<R: Runtime> Backups<R> {
    /// Opens a store with the credentials of a name. Writes nothing.
    pub(super) async fn folders(
        &self,
        assignment: &Assignment,
        url: &str,
        credentials: Option<&str>,
    ) -> Result<Folders, Fault> {
        let credentials = self.runtime.credentials(url, credentials).await?;
        let store = open(url, credentials.as_ref())?;
        let names = store.folders("").await.map_err(|error| Fault::from_error(&error))?;
        let (sites, mut all) = (assignment.others.iter().chain([&self.names.site]), Vec::new());
        for site in sites.filter(|site| names.iter().any(|name| name == site.as_str())) {
            all.push((open(&format!("{}/{site}", store.url()), credentials.as_ref())?, Owner::This));
        }
        all.push((store, Owner::This));
        if let Some(uid) = assignment.uid.filter(|_| access::is_shared(url, credentials.as_ref())) {
            self.find_owners(uid, &mut all).await?;
        }
        Ok(Folders { credentials, all })
    }

    async fn find_owners(&self, uid: Uid, all: &mut [(Store, Owner)]) -> Result<(), Fault> {
        let name = Label::name(&self.names.federation);
        let refuse =
            |store: &Store, why: String| Owner::Other(access::forbidden(&self.names.site, store.url(), &why));
        let mut proven = !self.runtime.needs_proof_of_ownership();
        for (store, owner) in all.iter_mut() {
            let labels = labels(store, uid).await?;
            if labels.contains(&name) {
                continue;
            }
            if labels.iter().any(|label| matches!(label, Label::Name(_))) {
                let why = "belong to another federation; name another store, or a bucket with spec.backup.credentials";
                *owner = refuse(store, format!("the backups of {uid} {why}"));
            } else {
                let files = Listing::of(store, uid, Some(Vec::new())).await?.files;
                if !files.is_empty() {
                    if !proven {
                        // The ids of files are random, and known only to the federation that has made them.
                        let local = self.local_backups.sets()?;
                        proven = files.keys().any(|id| local.file(*id).is_some());
                    }
                    *owner = Owner::Unlabelled;
                }
            }
        }
        for (store, owner) in
            all.iter_mut().filter(|(_, owner)| !proven && matches!(owner, Owner::Unlabelled))
        {
            let key = name.key(uid);
            *owner = refuse(
                store,
                format!(
                    "the backups of {uid} name no owner; if they are this federation's, create the file {key} there"
                ),
            );
        }
        Ok(())
    }

    /// The folders of the present and the previous store that the federation may read.
    pub(super) async fn stores(&self, assignment: &Assignment) -> Result<Vec<Store>, Fault> {
        let (spec, mut all) = (&assignment.spec, Vec::new());
        if let Some(url) = &spec.store {
            let folders = self.folders(assignment, url, spec.credentials.as_deref()).await?;
            folders.permit(url)?;
            all.extend(folders.all);
        }
        if let Some(url) = &spec.previous_store {
            all.extend(self.folders(assignment, url, spec.previous_credentials.as_deref()).await?.all);
        }
        Ok(all
            .into_iter()
            .filter(|(_, owner)| !matches!(owner, Owner::Other(_)))
            .map(|(store, _)| store)
            .collect())
    }
}
