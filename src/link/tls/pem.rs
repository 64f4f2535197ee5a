//! Certificates and keys as files.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use rustls::RootCertStore;
use rustls::sign::CertifiedKey;
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};

use super::crypto;

/// Why a file with certificates or a key cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The file cannot be read.
    #[error("cannot read {}", path.display())]
    Io {
        /// Which file.
        path: PathBuf,
        /// The error of the operating system.
        #[source]
        source: io::Error,
    },
    /// The content is not what it should be.
    #[error("{} holds no usable {what}: {reason}", path.display())]
    Content {
        /// Which file.
        path: PathBuf,
        /// The expected content.
        what: &'static str,
        /// What is wrong with it.
        reason: String,
    },
}

fn content(path: &Path, what: &'static str, reason: &dyn std::fmt::Display) -> Error {
    Error::Content { path: path.to_owned(), what, reason: reason.to_string() }
}

/// Reads a file as a whole.
pub fn read(path: &Path) -> Result<Vec<u8>, Error> {
    fs::read(path).map_err(|source| Error::Io { path: path.to_owned(), source })
}

/// The certificates in `text`, at least one; `path` is for messages.
pub fn certificates(path: &Path, text: &[u8]) -> Result<Vec<CertificateDer<'static>>, Error> {
    let found: Vec<_> = CertificateDer::pem_slice_iter(text)
        .collect::<Result<_, _>>()
        .map_err(|error| content(path, "certificate", &error))?;
    for certificate in &found {
        crate::identity::parse(certificate).map_err(|error| content(path, "certificate", &error))?;
    }
    if found.is_empty() { Err(content(path, "certificate", &"there is none")) } else { Ok(found) }
}

/// The roots in `text`, at least one, each a CA.
pub fn roots(path: &Path, text: &[u8]) -> Result<RootCertStore, Error> {
    let mut store = RootCertStore::empty();
    for certificate in certificates(path, text)? {
        let parsed = crate::identity::parse(&certificate).map_err(|error| content(path, "root", &error))?;
        if !parsed.is_ca() {
            return Err(content(path, "root", &format!("{} is not a CA", parsed.subject())));
        }
        store.add(certificate).map_err(|error| content(path, "root", &error))?;
    }
    Ok(store)
}

/// All certificates in `text`, at least one, for an external etcd: roots, and certificates that are trusted directly.
pub(super) fn anchors(
    path: &Path,
    text: &[u8],
) -> Result<(RootCertStore, Vec<CertificateDer<'static>>), Error> {
    let (mut store, all) = (RootCertStore::empty(), certificates(path, text)?);
    for certificate in &all {
        // A leaf is trusted itself, but signs for no other certificate.
        if crate::identity::parse(certificate).is_ok_and(|parsed| parsed.is_ca()) {
            store.add(certificate.clone()).map_err(|error| content(path, "root", &error))?;
        }
    }
    Ok((store, all))
}

/// A certificate chain with its key, for an external server. Only a key of another certificate is refused: `openssl
/// x509 -req` creates certificates of version 1, which etcd accepts and rustls cannot parse.
pub(super) fn external_key(cert: (&Path, &[u8]), key: (&Path, &[u8])) -> Result<CertifiedKey, Error> {
    let chain = certificates(cert.0, cert.1)?;
    let bad = |error: &dyn std::fmt::Display| content(key.0, "key for its certificate", error);
    let private = PrivateKeyDer::from_pem_slice(key.1).map_err(|error| {
        let locked = key.1.windows(9).any(|word| word == b"ENCRYPTED");
        let error = if locked {
            "it has a password: openssl pkey -in KEY -out NEW removes it".into()
        } else {
            error.to_string()
        };
        content(key.0, "key", &error)
    })?;
    let private = crypto::provider().key_provider.load_private_key(private).map_err(|error| bad(&error))?;
    let certified = CertifiedKey::new(chain, private);
    match certified.keys_match() {
        Err(error @ rustls::Error::InconsistentKeys(rustls::InconsistentKeys::KeyMismatch)) => {
            Err(bad(&error))
        }
        _ => Ok(certified),
    }
}

/// A certificate chain with its key; they must belong together.
pub fn certified_key(cert: (&Path, &[u8]), key: (&Path, &[u8])) -> Result<CertifiedKey, Error> {
    let chain = certificates(cert.0, cert.1)?;
    let private = PrivateKeyDer::from_pem_slice(key.1).map_err(|error| content(key.0, "key", &error))?;
    CertifiedKey::from_der(chain, private, &crypto::provider())
        .map_err(|error| content(key.0, "key for its certificate", &error))
}
