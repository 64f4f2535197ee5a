//! Reads the Secrets that a spec names, and has members restarted for changed roots of `clientService.tls`.

use std::path::Path;
use std::sync::Arc;

use quorate_agent::adoption::credentials;
use quorate_agent::fault::Fault;
use quorate_api::workload::{ProvidedTls, SecretKey};
use quorate_core::id::{Digest, Slot};
use quorate_core::reason::Code;
use quorate_core::rotation::MemberRoots;
use quorate_link::options::Certificates;
use quorate_link::pki;
use quorate_link::tls::provided::{Provided, former_roots};

use super::RuntimeState;
use crate::reconcile::calls::{Adoption, Reply};
use crate::{names, secret_files};

/// The usual file with roots.
const ROOTS: &str = "ca.crt";

/// The certificate of the client ports.
#[derive(Clone, Default)]
pub(super) enum Certificate {
    #[default]
    Unknown,
    /// None if it is quorate's own.
    Known(Option<Arc<Provided>>),
}

/// Whether a member admits the clients that it should: those of the `given` roots, and none of those that are `gone`.
/// Other roots cause no restart here: quorate's own rotation waits for windows.
fn judge(given: &[Digest], gone: &[Digest], held: &MemberRoots) -> Result<(), Code> {
    let right = |roots: &[Digest]| {
        given.iter().all(|root| roots.contains(root)) && !gone.iter().any(|root| roots.contains(root))
    };
    match &held.loaded {
        _ if !right(&held.files) => Err(Code::RootsUndelivered),
        Some(loaded) if !right(loaded) => Err(Code::RootsUnread),
        _ => Ok(()),
    }
}

impl RuntimeState {
    /// Reads the Secrets; the inner error is one of their content.
    async fn read_provided(&self, tls: &ProvidedTls) -> Result<Result<Provided, String>, Fault> {
        let own = SecretKey { secret_name: tls.secret_name.clone(), key: None };
        let roots = [Some(tls.server_ca.as_ref().unwrap_or(&own)), tls.client_ca.as_ref()];
        let roots =
            roots.into_iter().flatten().map(|at| (&at.secret_name, at.key.as_deref().unwrap_or(ROOTS)));
        let mut wanted = vec![(&tls.secret_name, "tls.crt"), (&tls.secret_name, "tls.key")];
        wanted.extend(roots);
        let (mut texts, mut last) = (Vec::new(), (None, None));
        for (name, key) in wanted {
            // Certificate and key are of one version of their Secret.
            if last.0 != Some(name) {
                last = (Some(name), self.api().secret(&self.federation, name).await?);
            }
            let Some(secret) = &last.1 else { return Ok(Err(format!("there is no Secret {name}"))) };
            let Some(text) = secret_files::text(secret, key) else {
                return Ok(Err(format!("Secret {name} has no {key}")));
            };
            texts.push(text);
        }
        texts.resize(4, String::new());
        let [cert, key, server_roots, client_roots] = texts.try_into().unwrap_or_default();
        let provided = Provided { cert, key, server_roots, client_roots };
        let checked = provided.check(&names::clients_host(&self.federation));
        Ok(checked.map(|()| provided).map_err(|why| format!("Secret {}: {why}", tls.secret_name)))
    }

    /// The provided certificate that members have now.
    async fn current_certificate(&self) -> Result<Option<Arc<Provided>>, Fault> {
        let known = self.certificate.lock().clone();
        if let Certificate::Known(known) = known {
            return Ok(known);
        }
        let secrets =
            self.api().members(&self.federation).await.map_err(|error| Fault::from_error(&error))?;
        let among = |secret| Provided::among(|name: &Path| secret_files::text(secret, name.to_str()?));
        Ok(secrets.iter().find_map(among).map(Arc::new))
    }

    /// The certificate for the members, and the problem of the Secrets if they have one. Then members keep what they
    /// have: a deleted Secret must neither lock out applications nor block a restart.
    pub(super) async fn certificate(&self, tls: Option<&ProvidedTls>, keep: bool) -> Result<Reply, Fault> {
        let (next, problem) = match tls {
            _ if keep => (self.current_certificate().await?, None),
            None => (None, None),
            Some(tls) => match self.read_provided(tls).await? {
                Ok(provided) => (Some(provided.into()), None),
                Err(problem) => (self.current_certificate().await?, Some(problem)),
            },
        };
        *self.certificate.lock() = Certificate::Known(next.clone());
        Ok(Reply::Certificate(next, problem))
    }

    /// Copies the operator's Secret to the folder with the credentials of an adoption, or removes that folder.
    pub(super) async fn follow_credentials(&self, adoption: Adoption) -> Result<(), Fault> {
        let place = credentials(&self.site.config.state_dir, &self.federation);
        if adoption == Adoption::Copy || (adoption == Adoption::CopyWhileActive && self.external.active()) {
            let secret =
                self.api().secret(&self.federation, &names::adopt(self.federation.name.as_str())).await?;
            return secret.map_or(Ok(()), |secret| secret_files::write(&place, &secret));
        }
        if adoption != Adoption::Keep && place.exists() {
            std::fs::remove_dir_all(place).map_err(|error| Fault::from_error(&error))?;
        }
        Ok(())
    }

    /// Why a member does not admit exactly the given clients yet. Marks those that need a restart.
    pub(super) async fn pending(&self, provided: Option<&Provided>, slots: Vec<Slot>) -> Option<String> {
        if let Some(slot) = slots.iter().find(|slot| !self.supervisors.has(slot)) {
            return Some(format!("member {} is stopped, or was not asked yet", self.slot_name(slot)));
        }
        let clients = provided.map(|provided| provided.client_roots.as_str());
        let given = pki::digests(clients.filter(|_| !self.supervisors.is_closed()).unwrap_or_default());
        let verdict = |slot: &Slot, held: &MemberRoots| {
            let folder = self.volume(slot);
            let written = Provided::among(|name| std::fs::read_to_string(folder.join(name)).ok());
            if written.as_ref().map(|written| written.client_roots.as_str()) != clients {
                return Err(Code::RootsUndelivered);
            }
            let files = Certificates::in_folder(&folder);
            let mut gone = former_roots(&files);
            // `held` verifies signatures, and this runs each minute for every member of a Gardener seed.
            if !gone.is_empty() {
                let stay = pki::held(&files).unwrap_or_default().files;
                gone.retain(|root| !stay.contains(root));
            }
            judge(&given, &gone, held)
        };
        self.supervisors.survey_provided(verdict).await.first().map(ToString::to_string)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_is_restarted_only_once_it_has_the_files_and_only_if_that_helps() {
        let roots = |names: &str| names.bytes().map(|name| Digest::of(&[name])).collect::<Vec<_>>();
        // Capitals are provided roots.
        for (given, gone, files, loaded, verdict) in [
            ("A", "", "qA", Some("qA"), Ok(())),
            ("AB", "", "qA", Some("qA"), Err(Code::RootsUndelivered)),
            ("AB", "", "qAB", Some("qA"), Err(Code::RootsUnread)),
            ("AB", "", "qAB", None, Ok(())),
            ("B", "A", "qAB", Some("qAB"), Err(Code::RootsUndelivered)),
            ("B", "A", "qB", Some("qAB"), Err(Code::RootsUnread)),
            ("", "B", "q", Some("qB"), Err(Code::RootsUnread)),
            ("A", "", "rA", Some("qA"), Ok(())),
        ] {
            let held =
                MemberRoots { files: roots(files), loaded: loaded.map(roots), ..MemberRoots::default() };
            assert_eq!(judge(&roots(given), &roots(gone), &held), verdict, "{given} {files} {loaded:?}");
        }
    }
}
