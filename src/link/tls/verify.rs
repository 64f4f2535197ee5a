//! Verifies the certificates of clients and servers.
//!
//! The site is taken from the URI name of the certificate, and the chain is checked against the root of *that* site
//! alone. The certificate must have the right usage, and its identity must be expected here.

use std::sync::Arc;

use quorate_core::reason::Code;
use rustls::client::danger::{ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, ClientConfig, DistinguishedName, OtherError, ServerConfig};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};

use super::crypto;
use super::store::{Error as StoreError, TlsStore};
use crate::clock::Clock;
use crate::identity::{self, Identity};
use crate::pki::Scope;

/// Why a certificate is refused; the text appears in the log of the side that refuses.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The certificate has no valid identity.
    #[error(transparent)]
    Identity(#[from] identity::Error),
    /// There is no root of that site.
    #[error("site {0} is not trusted here; run `quorate mesh invite` or add its roots to the trust folder")]
    UnknownSite(String),
    /// Not signed by the site's root, expired, or invalid for another reason.
    #[error(
        "the certificate of the {found} is not valid with the root that is trusted here for site {site}: {why}; if the \
         site was reinstalled, accept its new roots with `--replace {site}`: for `quorate mesh install` on Kubernetes, \
         and for `quorate mesh accept` on machines"
    )]
    NotGood {
        /// The identity in the certificate.
        found: String,
        /// The site whose root was used.
        site: String,
        /// The TLS error.
        why: String,
        /// Another root has signed it.
        other_root: bool,
    },
    /// Another identity was expected.
    #[error("expected the {expected}, found the {found}")]
    Other {
        /// The identity that is expected here.
        expected: String,
        /// The identity in the certificate.
        found: String,
    },
    /// A federation in another namespace may have the same uid and the same names of members.
    #[error("the {0} belongs to another federation (rule I22); check where its Service leads")]
    OtherScope(String),
    /// The certificate was issued for another usage.
    #[error("the certificate of the {found} is not made for a TLS {side}")]
    Usage {
        /// The identity in the certificate.
        found: String,
        /// client or server.
        side: &'static str,
    },
}

impl Refusal {
    fn not_good(found: &Identity, error: &rustls::Error) -> Self {
        let other_root = matches!(
            error,
            rustls::Error::InvalidCertificate(
                CertificateError::UnknownIssuer | CertificateError::BadSignature
            )
        );
        Self::NotGood {
            found: found.to_string(),
            site: found.site().to_owned(),
            why: error.to_string(),
            other_root,
        }
    }
}

impl From<Refusal> for rustls::Error {
    fn from(refusal: Refusal) -> Self {
        Self::InvalidCertificate(CertificateError::Other(OtherError(Arc::new(refusal))))
    }
}

/// The text of a TLS error: a [`Refusal`] is wrapped in several layers.
pub(crate) fn reason(error: &std::io::Error) -> String {
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(rustls::Error::InvalidCertificate(CertificateError::Other(OtherError(refusal)))) => {
            refusal.to_string()
        }
        Some(error) => error.to_string(),
        None => error.to_string(),
    }
}

/// The reason for a TLS error that only other trusted roots can end.
pub(crate) fn distrust(error: &std::io::Error) -> Option<Code> {
    let rustls::Error::InvalidCertificate(CertificateError::Other(OtherError(refusal))) =
        error.get_ref()?.downcast_ref()?
    else {
        return None;
    };
    match refusal.downcast_ref()? {
        Refusal::UnknownSite(_) => Some(Code::SiteUntrusted),
        Refusal::NotGood { other_root: true, .. } => Some(Code::RootsDiffer),
        _ => None,
    }
}

/// Which clients a server accepts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Admit {
    /// The agent of any site that is trusted: the mesh.
    AnyAgent,
    /// One identity: the member API accepts the agent of its own site.
    Only(Identity),
}

impl Admit {
    fn check(&self, found: &Identity) -> Result<(), Refusal> {
        let expected = match self {
            Self::AnyAgent if matches!(found, Identity::Agent { .. }) => return Ok(()),
            Self::AnyAgent => "agent of a site".to_owned(),
            Self::Only(expected) if expected == found => return Ok(()),
            Self::Only(expected) => expected.to_string(),
        };
        Err(Refusal::Other { expected, found: found.to_string() })
    }
}

impl TlsStore {
    /// A server with the local leaf that accepts only `admit`. It uses reloaded files without being created again.
    pub fn server(&self, admit: Admit) -> Result<Arc<ServerConfig>, StoreError> {
        let verifier = ClientVerifier { store: self.clone(), admit };
        let mut config = crypto::server(Arc::new(verifier))?.with_cert_resolver(Arc::new(self.clone()));
        config.alpn_protocols = vec![b"h2".to_vec()];
        crypto::without_resumption(&mut config);
        Ok(Arc::new(config))
    }

    /// Whether a client with this `chain` would be accepted now. A connection outlives the check of its certificate.
    pub(crate) fn still_admits(
        &self,
        admit: &Admit,
        chain: &[CertificateDer<'_>],
    ) -> Result<(), rustls::Error> {
        let (leaf, rest) = chain.split_first().ok_or(rustls::Error::NoCertificatesPresented)?;
        let verifier = ClientVerifier { store: self.clone(), admit: admit.clone() };
        let now = UnixTime::since_unix_epoch(std::time::Duration::from_secs(Clock::unix_seconds()));
        verifier.verify_client_cert(leaf, rest, now).map(drop)
    }

    /// A client with the local leaf that trusts only `expected`. It uses reloaded files without being created again.
    pub fn client(&self, expected: Identity) -> Result<Arc<ClientConfig>, StoreError> {
        let verifier = ServerVerifier { store: self.clone(), expected };
        let mut config =
            crypto::client(Arc::new(verifier))?.with_client_cert_resolver(Arc::new(self.clone()));
        config.alpn_protocols = vec![b"h2".to_vec()];
        config.resumption = Resumption::disabled();
        // Only a gateway between two sites needs a name (`dial::connect_agent`).
        config.enable_sni = false;
        Ok(Arc::new(config))
    }
}

#[derive(Debug)]
struct ClientVerifier {
    store: TlsStore,
    admit: Admit,
}

#[derive(Debug)]
struct ServerVerifier {
    store: TlsStore,
    expected: Identity,
}

impl ClientCertVerifier for ClientVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        // None: which root is used depends on the site in the certificate.
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        let found =
            Identity::from_certificate(end_entity, self.store.trust_domain()).map_err(Refusal::from)?;
        self.admit.check(&found)?;
        let site = self.store.site(found.site()).ok_or_else(|| Refusal::UnknownSite(found.site().into()))?;
        let verified = site
            .clients
            .verify_client_cert(end_entity, intermediates, now)
            .map_err(|error| Refusal::not_good(&found, &error))?;
        require_usage(end_entity, &found, Side::Client)?;
        Ok(verified)
    }

    crypto::signature_checks!();
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let found =
            Identity::from_certificate(end_entity, self.store.trust_domain()).map_err(Refusal::from)?;
        Admit::Only(self.expected.clone()).check(&found)?;
        let site = self.store.site(found.site()).ok_or_else(|| Refusal::UnknownSite(found.site().into()))?;
        verify_server_cert_signed_by_trust_anchor(
            &ParsedCertificate::try_from(end_entity)?,
            &site.roots,
            intermediates,
            now,
            crypto::provider().signature_verification_algorithms.all,
        )
        .map_err(|error| Refusal::not_good(&found, &error))?;
        require_usage(end_entity, &found, Side::Server)?;
        let scope = Scope::within(&identity::parse(end_entity).map_err(Refusal::from)?);
        if scope.zip(self.store.scope).is_some_and(|(found, expected)| found != expected) {
            return Err(Refusal::OtherScope(found.to_string()).into());
        }
        Ok(ServerCertVerified::assertion())
    }

    crypto::signature_checks!();
}

#[derive(Clone, Copy)]
pub(crate) enum Side {
    Client,
    Server,
}

/// webpki accepts a certificate without any usage for every purpose; quorate does not.
pub(crate) fn require_usage(der: &[u8], found: &Identity, side: Side) -> Result<(), Refusal> {
    let certificate = identity::parse(der)?;
    let usage = certificate.extended_key_usage().ok().flatten();
    let (allowed, side) = match side {
        Side::Client => (usage.is_some_and(|usage| usage.value.client_auth), "client"),
        Side::Server => (usage.is_some_and(|usage| usage.value.server_auth), "server"),
    };
    if allowed { Ok(()) } else { Err(Refusal::Usage { found: found.to_string(), side }) }
}
