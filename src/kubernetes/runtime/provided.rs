//! Follows the Secrets of `clientService.tls`, has members restarted for changed roots, and reports how far that is.

use std::path::Path;
use std::time::Duration;

use quorate_agent::fault::Fault;
use quorate_api::crd::ClientTlsStatus;
use quorate_api::workload::{ClientService, ProvidedTls, SecretKey};
use quorate_core::id::{Digest, Slot};
use quorate_core::reason::Code;
use quorate_core::rotation::MemberRoots;
use quorate_link::options::Certificates;
use quorate_link::pki;
use quorate_link::tls::provided::{Provided, former_roots};
use tokio::sync::OwnedSemaphorePermit;

use super::{RECONCILE_RETRY, RuntimeState};
use crate::members::Described;
use crate::network::topology::{Certificate, update};
use crate::{names, secret_files};

/// Interval of checks for changed Secrets.
const POLL_INTERVAL: Duration = Duration::from_mins(1);
/// The usual file with roots.
const ROOTS: &str = "ca.crt";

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
                last = (Some(name), self.member_objects.secret(&self.federation, name).await?);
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

    /// The certificate that members have now.
    async fn current_certificate(&self) -> Result<Certificate, Fault> {
        let known = self.topology.borrow().certificate.clone();
        if known != Certificate::Unknown {
            return Ok(known);
        }
        let secrets =
            self.member_objects.members(&self.federation).await.map_err(|error| Fault::from_error(&error))?;
        let among = |secret| Provided::among(|name: &Path| secret_files::text(secret, name.to_str()?));
        Ok(secrets
            .iter()
            .find_map(among)
            .map_or(Certificate::Own, |found| Certificate::Provided(found.into())))
    }

    /// Determines the certificate for the members; returns the problem of the Secrets, if they have one. Then members
    /// keep what they have: a deleted Secret must neither lock out applications nor block a restart.
    pub(super) async fn provide(
        &self,
        described: &Described,
        service: &ClientService,
    ) -> Result<Option<String>, Fault> {
        let (next, problem) = match &service.tls {
            _ if !described.valid() => (self.current_certificate().await?, None),
            None => (Certificate::Own, None),
            Some(tls) => match self.read_provided(tls).await? {
                Ok(provided) => (Certificate::Provided(provided.into()), None),
                Err(problem) => (self.current_certificate().await?, Some(problem)),
            },
        };
        let before = update(&self.topology, |now| now.certificate = next.clone()).certificate;
        if before != next && before != Certificate::Unknown {
            self.renewals.send_modify(|count| *count += 1);
        }
        Ok(problem)
    }

    /// Follows the settings of the client Service; never ends.
    pub(super) async fn watch_provided(&self) {
        let mut asked = self.renewals.subscribe();
        loop {
            asked.mark_unchanged();
            let permit = self.cache.permit().await;
            let wait = Box::pin(self.check_provided(permit)).await.unwrap_or_else(|error| {
                tracing::debug!(federation = %self.federation, %error, "cannot check provided certificates");
                RECONCILE_RETRY
            });
            let due = async {
                tokio::time::sleep(wait).await;
                // A hibernation may last months, and causes no requests.
                while self.unsupervised().is_some() && !self.external.active() {
                    tokio::time::sleep(RECONCILE_RETRY).await;
                }
            };
            tokio::select! {
                () = due => {}
                // `self` holds the sender, so this never fails.
                _ = asked.changed() => {}
            }
        }
    }

    /// Returns the time until the next check.
    async fn check_provided(&self, permit: Option<OwnedSemaphorePermit>) -> Result<Duration, Fault> {
        let described = self.member_objects.described(&self.federation).await?;
        let service = described.section(&self.site.config.site, &self.section).client_service;
        let problem = self.provide(&described, &service).await?;
        self.follow_credentials(&described).await?;
        drop(permit);
        if !described.valid() {
            // An object that is created again requests a renewal.
            return Ok(if described.owner.is_some() { POLL_INTERVAL } else { Duration::MAX });
        }
        let anonymous = service.backup_port.is_some_and(|port| port.anonymous == Some(true));
        update(&self.topology, |now| now.anonymous = anonymous);
        if service.tls.is_none() && described.client_tls.is_none() {
            return Ok(if described.peer_ca.is_some() { RECONCILE_RETRY } else { Duration::MAX });
        }
        let (reason, message) = match (problem, self.pending().await) {
            (Some(problem), _) => (ClientTlsStatus::INVALID, problem),
            (None, Some(pending)) => (ClientTlsStatus::PENDING, pending),
            (None, None) => (ClientTlsStatus::READY, "members admit the given clients".to_owned()),
        };
        let ready = reason == ClientTlsStatus::READY;
        let status = ClientTlsStatus { observed: service.tls, reason: reason.to_owned(), message };
        // After `tls` was removed the status stays until no member admits those clients any more.
        let status = Some(status).filter(|status| status.observed.is_some() || !ready);
        if status.as_ref() != described.client_tls.as_deref() {
            if let Some(status) = status.as_ref().filter(|_| reason == ClientTlsStatus::INVALID) {
                let problem = &status.message;
                tracing::warn!(federation = %self.federation, problem, "provided certificates cannot be used");
            }
            self.member_objects.report_tls(&self.federation, status.as_ref()).await?;
        }
        Ok(if ready { POLL_INTERVAL } else { RECONCILE_RETRY })
    }

    fn unsupervised(&self) -> Option<Slot> {
        self.local_slots().into_iter().find(|slot| !self.supervisors.has(slot))
    }

    /// Why a member does not admit exactly the given clients yet. Marks those that need a restart.
    async fn pending(&self) -> Option<String> {
        if let Some(slot) = self.unsupervised() {
            return Some(format!("member {} is stopped, or was not asked yet", self.slot_name(&slot)));
        }
        let certificate = self.topology.borrow().certificate.clone();
        let clients = certificate.provided().map(|provided| provided.client_roots.as_str());
        let given = pki::digests(clients.unwrap_or_default());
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
