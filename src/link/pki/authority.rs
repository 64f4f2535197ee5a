//! The root certificates of a site.

use std::path::Path;
use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose, PublicKeyData as _,
};
use rustls_pki_types::CertificateDer;

use super::{Error, Pair};
use crate::durable::{PRIVATE, PUBLIC, write_file};
use crate::identity;
use crate::tls::pem;

/// How long a root is valid. Long, because replacing it involves every site; leaves are short-lived instead.
const VALIDITY: Duration = Duration::from_hours(10 * 365 * 24);
/// Certificates are backdated by this much, because clocks of other machines may be behind.
pub(super) const BACKDATE: Duration = Duration::from_hours(1);

/// The three roots of a site. They are separate because each is trusted by other parties: agents trust agents, etcd
/// peers trust etcd peers, and users trust the client ports of their own site.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Root {
    /// Signs for the agent and the member API of this site.
    Agent,
    /// Signs for the peer ports of this site's members.
    Peer,
    /// Signs for client ports and users at this site.
    Client,
}

impl Root {
    pub(super) const ALL: [Self; 3] = [Self::Agent, Self::Peer, Self::Client];

    pub(super) fn file_name(self) -> &'static str {
        match self {
            Self::Agent => "agent-ca",
            Self::Peer => "peer-ca",
            Self::Client => "client-ca",
        }
    }

    fn common_name(self, site: &str) -> String {
        let word = match self {
            Self::Agent => "agent",
            Self::Peer => "peer",
            Self::Client => "client",
        };
        format!("quorate {word} root of {site}")
    }
}

/// A root with its key, ready to sign.
pub(super) struct Authority {
    pub(super) issuer: Issuer<'static, KeyPair>,
    pub(super) certificate: CertificateDer<'static>,
}

impl Authority {
    pub(super) fn load(pair: &Pair) -> Result<Self, Error> {
        let text = pem::read(&pair.cert)?;
        pem::certificates(&pair.cert, &text)?;
        if !pair.key.exists() {
            return Err(Error::RootWithoutKey { path: pair.cert.clone() });
        }
        Self::with(&pair.cert, &text, load_key(pair)?)
    }

    /// From PEM texts; `path` is for errors.
    pub(super) fn of(path: &Path, cert: &[u8], key: &str) -> Result<Self, Error> {
        let key = KeyPair::from_pem(key).map_err(|source| Error::Make { path: path.to_owned(), source })?;
        Self::with(path, cert, key)
    }

    fn with(path: &Path, cert: &[u8], key: KeyPair) -> Result<Self, Error> {
        let certificate = pem::certificates(path, cert)?.swap_remove(0);
        if identity::parse(&certificate)?.public_key().raw != key.subject_public_key_info() {
            return Err(Error::RootWithOtherKey { path: path.to_owned() });
        }
        let issuer = Issuer::from_ca_cert_der(&certificate, key)
            .map_err(|source| Error::Make { path: path.to_owned(), source })?;
        Ok(Self { issuer, certificate })
    }
}

pub(super) fn load_key(pair: &Pair) -> Result<KeyPair, Error> {
    let text = pem::read(&pair.key)?;
    KeyPair::from_pem(&String::from_utf8_lossy(&text))
        .map_err(|source| Error::Make { path: pair.key.clone(), source })
}

/// Creates a root unless it exists. The key is written first: after a crash between the two files the same key gets its
/// certificate.
pub(super) fn create_if_missing(pair: &Pair, root: Root, site: &str, now: SystemTime) -> Result<(), Error> {
    if pair.cert.exists() {
        Authority::load(pair)?;
        return Ok(());
    }
    let make = |source| Error::Make { path: pair.cert.clone(), source };
    let key = if pair.key.exists() {
        load_key(pair)?
    } else {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(make)?;
        write_file(&pair.key, key.serialize_pem().as_bytes(), PRIVATE)?;
        key
    };
    write_file(
        &pair.cert,
        certificate(&key, &root.common_name(site), now).map_err(make)?.as_bytes(),
        PUBLIC,
    )?;
    Ok(())
}

/// Another root and its key, PEM.
pub(super) fn fresh(root: Root, site: &str, now: SystemTime) -> Result<(String, String), Error> {
    self_signed(&root.common_name(site), now)
}

/// A new CA and its key, PEM.
pub(super) fn self_signed(name: &str, now: SystemTime) -> Result<(String, String), Error> {
    let made = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
        .and_then(|key| Ok((certificate(&key, name, now)?, key.serialize_pem())));
    made.map_err(|source| Error::Make { path: name.into(), source })
}

fn certificate(key: &KeyPair, name: &str, now: SystemTime) -> Result<String, rcgen::Error> {
    let mut params = CertificateParams::default();
    params.not_before = (now - BACKDATE).into();
    params.not_after = (now + VALIDITY).into();
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(params.self_signed(key)?.pem())
}
