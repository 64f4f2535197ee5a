//! The files of an adoption (ADR 4). They are in memory here, and come from Secrets.

use quorate_agent::adoption::credentials;
use quorate_agent::fault::Fault;
use quorate_link::options::{self, Options};

use super::RuntimeState;
use crate::members::Described;
use crate::{names, secret_files};

impl RuntimeState {
    /// Copies the operator's Secret to the folder with the credentials, or removes that after the adoption.
    pub(super) async fn follow_credentials(&self, described: &Described) -> Result<(), Fault> {
        let place = credentials(&self.site.config.state_dir, &self.federation);
        // The record may still adopt after `spec.adopt` was removed.
        if described.peer_ca.is_some() || (described.valid() && self.external.active()) {
            let name = names::adopt(self.federation.name.as_str());
            let secret = self.member_objects.secret(&self.federation, &name).await?;
            return secret.map_or(Ok(()), |secret| secret_files::write(&place, &secret));
        }
        if (described.valid() || described.owner.is_none()) && place.exists() {
            std::fs::remove_dir_all(place).map_err(|error| Fault::from_error(&error))?;
        }
        Ok(())
    }

    /// Continues an adoption before the federation is opened. Otherwise its members could get certificates of this
    /// site meanwhile, which the external ones reject.
    pub(super) async fn resume_adoption(&self) -> Result<(), Fault> {
        let slots = self.local_slots();
        if slots.is_empty() {
            return Ok(());
        }
        let Some(roots) = self.member_objects.described(&self.federation).await?.peer_ca else {
            return Ok(());
        };
        for slot in &slots {
            self.load_files(slot).await?;
            if Options::load(&self.volume(slot).join(options::FILE)).is_ok_and(|member| member.external_peers)
            {
                self.external.trust(Some(&roots)).map_err(|error| Fault::from_error(&error))?;
            }
        }
        Ok(())
    }
}
