//! TLS to an external etcd, with all options of etcd's own tools. Not used for an etcd that quorate runs.

use std::path::PathBuf;
use std::sync::Arc;

use rustls::client::danger::{ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::server::ParsedCertificate;
use rustls::sign::SingleCertAndKey;
use rustls::{CertificateError, ClientConfig, RootCertStore};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};

use super::store::Error;
use super::{crypto, pem};
use crate::identity::Validity;
use crate::pki::Pair;

/// The TLS options for an external etcd.
#[derive(Debug, Clone, Default)]
pub struct ExternalTls {
    /// Roots, the certificate of the server itself, or both. Without a file the roots of this host are used.
    pub roots: Option<PathBuf>,
    /// The client certificate, if the server requires one.
    pub leaf: Option<Pair>,
    /// Accepts any certificate of the server.
    pub unverified: bool,
}

impl ExternalTls {
    /// The files to read, in the order in which [`Self::config`] wants them.
    pub(super) fn files(&self) -> Vec<&PathBuf> {
        let leaf = self.leaf.iter().flat_map(|leaf| [&leaf.cert, &leaf.key]);
        self.roots.iter().chain(leaf).collect()
    }

    pub(super) fn config(&self, texts: &[Vec<u8>], constrained: bool) -> Result<ClientConfig, Error> {
        let mut texts = texts.iter().map(Vec::as_slice);
        let (mut roots, named) = match &self.roots {
            Some(path) => pem::anchors(path, texts.next().unwrap_or_default())?,
            None => (host_roots(), Vec::new()),
        };
        for root in roots.roots.iter_mut().filter(|_| !constrained) {
            root.name_constraints = None;
        }
        let verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), crypto::provider());
        let verifier = ServerVerifier { named, below: verifier.build().ok(), unverified: self.unverified };
        let config = crypto::external_client(Arc::new(verifier))?;
        let Some(leaf) = &self.leaf else { return Ok(config.with_no_client_auth()) };
        let (cert, key) = (texts.next().unwrap_or_default(), texts.next().unwrap_or_default());
        let certified = pem::external_key((&leaf.cert, cert), (&leaf.key, key))?;
        Ok(config.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(certified))))
    }
}

/// The roots that the programs of this host trust. Unreadable ones are skipped.
fn host_roots() -> RootCertStore {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    roots
}

/// Verifies the server as etcd's tools do.
#[derive(Debug)]
struct ServerVerifier {
    /// Certificates that are trusted directly: often one self-signed certificate serves as root, server and client.
    named: Vec<CertificateDer<'static>>,
    /// None if there is no root.
    below: Option<Arc<WebPkiServerVerifier>>,
    unverified: bool,
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if self.unverified {
            return Ok(ServerCertVerified::assertion());
        }
        if self.named.iter().any(|named| named == end_entity) {
            verify_server_name(&ParsedCertificate::try_from(end_entity)?, name)?;
            let valid = Validity::of(end_entity).map_err(|_| CertificateError::BadEncoding)?;
            let now = std::time::UNIX_EPOCH + std::time::Duration::from_secs(now.as_secs());
            let when = match now {
                now if now > valid.not_after => Err(CertificateError::Expired),
                now if now < valid.not_before => Err(CertificateError::NotValidYet),
                _ => Ok(ServerCertVerified::assertion()),
            };
            return Ok(when?);
        }
        let below = self.below.as_ref().ok_or(CertificateError::UnknownIssuer)?;
        below.verify_server_cert(end_entity, intermediates, name, ocsp, now)
    }

    crypto::signature_checks!();
}
