//! Certificates for the peers of an external etcd during its adoption (ADR 4). The CA of that etcd signs for both
//! sides: quorate's members use certificates of that CA, and trust it in addition to the roots of the sites.
//!
//! Keys are generated where they are used and stay there; a request contains only the public key.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use rcgen::{CertificateSigningRequestParams, KeyPair, PublicKeyData as _};
use rustls::RootCertStore;
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls_pki_types::{CertificateDer, UnixTime};
use x509_parser::extensions::GeneralName;

use super::authority::{Authority, load_key};
use super::leaf::{self, Leaf};
use super::{Error, Pair, SitePki};
use crate::clock::{self, Clock};
use crate::durable::{PRIVATE, PUBLIC, write_file};
use crate::identity;
use crate::tls::{crypto, pem};

/// The trust in the peers of one external etcd, as files of one federation; cheap to clone.
#[derive(Debug, Clone)]
pub struct ExternalPeers {
    pki: SitePki,
    folder: PathBuf,
}

impl ExternalPeers {
    /// Uses a folder; it need not exist yet.
    pub fn new(pki: SitePki, folder: PathBuf) -> Self {
        Self { pki, folder }
    }

    fn root_path(&self) -> PathBuf {
        self.folder.join("peer-ca.crt")
    }

    /// Whether an external CA is trusted now. Stored as a file, so that it applies before any other state is known.
    pub fn active(&self) -> bool {
        self.root_path().exists()
    }

    /// Trusts these roots, or none any more; returns whether that was a change.
    pub fn trust(&self, roots: Option<&str>) -> Result<bool, Error> {
        let path = self.root_path();
        if let Some(text) = roots {
            pem::roots(&path, text.as_bytes())?;
            return Ok(write_file(&path, text.as_bytes(), PUBLIC)?);
        }
        match fs::remove_file(&path) {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(source) => Err(Error::Read(pem::Error::Io { path, source })),
        }
    }

    /// The external roots while they are trusted, else nothing.
    pub fn bundle(&self) -> Result<String, Error> {
        let text = if self.active() { pem::read(&self.root_path())? } else { Vec::new() };
        Ok(String::from_utf8_lossy(&text).into_owned())
    }

    /// A file with all roots for the peer ports of one site: its own root and the external ones.
    pub fn site_roots(&self, site: &str) -> Result<PathBuf, Error> {
        let bundle = self.pki.trust().peer_bundle(&[site])? + &self.bundle()?;
        let path = self.folder.join(format!("roots-{site}.crt"));
        write_file(&path, bundle.as_bytes(), PUBLIC)?;
        Ok(path)
    }

    /// The certificate with which the agent probes peer ports.
    pub fn probe_pair(&self) -> Pair {
        Pair::at(&self.folder, "probe")
    }

    /// The request for the CA; none if the pair is valid and not due. A key without a certificate is kept for it.
    pub fn request(&self, leaf: &Leaf, pair: &Pair) -> Result<Option<String>, Error> {
        let now = Clock::wall();
        if self.usable(leaf, pair) && !super::needs_renewal(&pair.cert)? {
            return Ok(None);
        }
        let next = next_key(pair);
        let make = |source| Error::Make { path: pair.cert.clone(), source };
        let key = if next.exists() {
            load_key(&Pair { cert: pair.cert.clone(), key: next })?
        } else {
            let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(make)?;
            write_file(&next, key.serialize_pem().as_bytes(), PRIVATE)?;
            key
        };
        let params = leaf::params(leaf, &self.pki, now)?;
        // Signatures differ each time, so an existing request is kept: an operator may be signing it by hand.
        let kept = pair.cert.with_extension("csr");
        if let Ok(text) = fs::read_to_string(&kept)
            && let Ok(old) = CertificateSigningRequestParams::from_pem(&text)
            && old.public_key.der_bytes() == key.der_bytes()
            && old.params.subject_alt_names == params.subject_alt_names
        {
            return Ok(Some(text));
        }
        let request = params.serialize_request(&key).and_then(|request| request.pem()).map_err(make)?;
        write_file(&kept, request.as_bytes(), PUBLIC)?;
        Ok(Some(request))
    }

    /// Whether the pair can be used now, even if it is due for renewal.
    pub fn usable(&self, leaf: &Leaf, pair: &Pair) -> bool {
        let good = || -> Result<(), Error> {
            let chain = pem::read(&pair.cert)?;
            fits(leaf, (&pair.cert, &chain), &load_key(pair)?, &self.roots()?, Clock::wall())
        };
        good().is_ok()
    }

    /// Installs the certificate (chain) for the last request. One that does not match is refused and changes nothing.
    pub fn install(&self, leaf: &Leaf, pair: &Pair, chain: &str) -> Result<(), Error> {
        let next = next_key(pair);
        let key = load_key(&Pair { cert: pair.cert.clone(), key: next.clone() })?;
        fits(leaf, (&pair.cert, chain.as_bytes()), &key, &self.roots()?, Clock::wall())?;
        let _alone = super::REPLACING.write();
        write_file(&pair.key, key.serialize_pem().as_bytes(), PRIVATE)?;
        write_file(&pair.cert, chain.as_bytes(), PUBLIC)?;
        // If it stayed, another certificate would be requested for it.
        fs::remove_file(&next).map_err(|source| Error::Read(pem::Error::Io { path: next, source }))
    }

    fn roots(&self) -> Result<RootCertStore, Error> {
        let path = self.root_path();
        Ok(pem::roots(&path, &pem::read(&path)?)?)
    }

    /// Signs a request with the key of the external CA, for a leaf of `site`. The names come from the leaf, only the
    /// public key from the request.
    pub fn certify(&self, ca: &Pair, site: &str, leaf: &Leaf, request: &str) -> Result<String, Error> {
        let now = Clock::wall();
        let authority = Authority::load(ca)?;
        let mut chain = signed(&authority, &self.pki.of_site(site), leaf, request, &ca.cert)?;
        let own = identity::parse(&authority.certificate)?;
        if own.subject() != own.issuer() {
            // An intermediate CA: a peer that has only its root needs the chain.
            chain.push_str(&String::from_utf8_lossy(&pem::read(&ca.cert)?));
        }
        let der = pem::certificates(&ca.cert, chain.as_bytes())?;
        vouched(leaf, &ca.cert, &der, &self.roots()?, now)?;
        Ok(chain)
    }
}

/// The certificate for a request. `theirs` gives the names of the site that asks, `ca` is for errors.
pub(super) fn signed(
    authority: &Authority,
    theirs: &SitePki,
    leaf: &Leaf,
    request: &str,
    ca: &Path,
) -> Result<String, Error> {
    let make = |source| Error::Make { path: ca.to_owned(), source };
    let request = CertificateSigningRequestParams::from_pem(request).map_err(make)?;
    let mut params = leaf::params(leaf, theirs, Clock::wall())?;
    params.use_authority_key_identifier_extension = true;
    Ok(params.signed_by(&request.public_key, &authority.issuer).map_err(make)?.pem())
}

fn next_key(pair: &Pair) -> PathBuf {
    pair.key.with_extension("key.next")
}

/// Whether a chain fits a leaf: the right key, a trusted root, the validity period, and the right host names.
fn fits(
    leaf: &Leaf,
    (path, text): (&Path, &[u8]),
    key: &KeyPair,
    roots: &RootCertStore,
    now: SystemTime,
) -> Result<(), Error> {
    let unfit = |why: &str| Error::Unfit { path: path.to_owned(), why: why.to_owned() };
    let chain = pem::certificates(path, text)?;
    let first = chain.first().ok_or(identity::Error::Certificate)?;
    let found = identity::parse(first)?;
    if found.public_key().raw != key.subject_public_key_info() {
        return Err(unfit("it belongs to another key than the one that was generated for it"));
    }
    vouched(leaf, path, &chain, roots, now)?;
    let names = found.subject_alternative_name().ok().flatten();
    let names = names.iter().flat_map(|names| &names.value.general_names);
    let dns: Vec<&str> = names
        .filter_map(|name| if let GeneralName::DNSName(name) = name { Some(*name) } else { None })
        .collect();
    let missing = match leaf {
        Leaf::PeerServer { hosts, .. } => hosts.iter().find(|host| !dns.contains(&host.as_str())),
        _ => None,
    };
    if let Some(host) = missing {
        return Err(unfit(&format!("it does not name {host}; let the CA keep the names of the request")));
    }
    match leaf {
        // etcd would compare the name with the source address, which breaks behind any address translation.
        Leaf::PeerClient { .. } | Leaf::Probe { .. } if !dns.is_empty() => {
            Err(unfit("a client certificate must have no DNS name; let the CA keep the names of the request"))
        }
        _ => Ok(()),
    }
}

/// Whether one of the roots has signed a chain, for the side that the leaf is for.
fn vouched(
    leaf: &Leaf,
    path: &Path,
    chain: &[CertificateDer<'static>],
    roots: &RootCertStore,
    now: SystemTime,
) -> Result<(), Error> {
    let unfit = |error: &dyn std::fmt::Display| Error::Unfit {
        path: path.to_owned(),
        why: format!(
            "it is not valid with the roots of the CA that was asked, in an adoption spec.adopt.peerCA ({error})"
        ),
    };
    let (first, rest) = chain.split_first().ok_or(identity::Error::Certificate)?;
    let now = UnixTime::since_unix_epoch(std::time::Duration::from_secs(clock::seconds(now)));
    if matches!(leaf, Leaf::PeerServer { .. }) {
        let parsed = ParsedCertificate::try_from(first).map_err(|error| unfit(&error))?;
        let algorithms = crypto::provider().signature_verification_algorithms.all;
        return verify_server_cert_signed_by_trust_anchor(&parsed, roots, rest, now, algorithms)
            .map_err(|error| unfit(&error));
    }
    let trusted = std::sync::Arc::new(roots.clone());
    let verifier = WebPkiClientVerifier::builder_with_provider(trusted, crypto::provider())
        .build()
        .map_err(|error| unfit(&error))?;
    verifier.verify_client_cert(first, rest, now).map(drop).map_err(|error| unfit(&error))
}
