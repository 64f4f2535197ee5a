//! TLS for the ports of an etcd: ordinary host names, one file of roots, one leaf.

use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};

use parking_lot::Mutex;
use rustls::client::{Resumption, WebPkiServerVerifier};
use rustls::server::WebPkiClientVerifier;
use rustls::sign::SingleCertAndKey;
use rustls::{ClientConfig, ServerConfig};

use super::parsed::{Digest, Parsed, hash};
use super::store::Error;
use super::{ExternalTls, crypto, pem};
use crate::options::Certificates;
use crate::pki::Pair;

/// Roots and a client leaf that are read again for each new connection, as etcd itself does; cheap to clone.
#[derive(Debug, Clone)]
pub struct EtcdTls {
    shared: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    files: Files,
    last: Mutex<Loaded>,
}

#[derive(Debug)]
enum Files {
    /// For an etcd that quorate runs: roots, and the client leaf.
    Own(PathBuf, Pair),
    External(ExternalTls),
    Peer(ExternalTls),
}

#[derive(Debug)]
struct Loaded {
    /// The hashes of the files: an agent has thousands of these values, many of them for the same files.
    read: Vec<Digest>,
    configs: Configs,
}

/// One configuration for each protocol: etcd's gRPC port requires the protocol name (ALPN) in the handshake.
#[derive(Debug, Clone)]
pub(crate) struct Configs {
    pub(crate) grpc: Arc<ClientConfig>,
    pub(crate) http: Arc<ClientConfig>,
}

impl EtcdTls {
    /// Loads the roots for the server's certificate, and the client leaf.
    pub fn load(roots: PathBuf, leaf: Pair) -> Result<Self, Error> {
        Self::of(Files::Own(roots, leaf))
    }

    /// Loads the files for an external etcd.
    pub fn external(files: ExternalTls) -> Result<Self, Error> {
        Self::of(Files::External(files))
    }

    /// Loads the files with which an etcd dials its peers. Their roots are constrained by a mailbox, which rustls cannot
    /// check. So only the name of the server shows its federation, as in the probes of an agent.
    pub fn of_peer(files: &Certificates) -> Result<Self, Error> {
        let (roots, leaf) = (Some(files.peer_roots.clone()), Some(files.peer_client()));
        Self::of(Files::Peer(ExternalTls { roots, leaf, unverified: false }))
    }

    fn of(files: Files) -> Result<Self, Error> {
        let texts = files.read()?;
        let last = Loaded { read: hashes(&texts), configs: files.build(&texts)? };
        Ok(Self { shared: Arc::new(Inner { files, last: Mutex::new(last) }) })
    }

    /// The configurations for a new connection. If files cannot be used, the previous ones stay in use.
    pub(crate) fn configs(&self) -> Configs {
        let Inner { files, last } = &*self.shared;
        let mut last = last.lock();
        let fresh = files.read().and_then(|texts| {
            let read = hashes(&texts);
            if read == last.read {
                return Ok(None);
            }
            Ok(Some(Loaded { read, configs: files.build(&texts)? }))
        });
        match fresh {
            Ok(None) => {}
            Ok(Some(fresh)) => *last = fresh,
            Err(error) => {
                tracing::warn!(%error, "a certificate file for etcd cannot be used; the previous one stays in use");
            }
        }
        last.configs.clone()
    }
}

fn hashes(texts: &[Vec<u8>]) -> Vec<Digest> {
    texts.iter().map(|text| hash(text)).collect()
}

impl Files {
    fn read(&self) -> Result<Vec<Vec<u8>>, Error> {
        let paths = match self {
            Self::Own(roots, leaf) => vec![roots, &leaf.cert, &leaf.key],
            Self::External(files) | Self::Peer(files) => files.files(),
        };
        paths.into_iter().map(|path| Ok(pem::read(path)?)).collect()
    }

    fn build(&self, texts: &[Vec<u8>]) -> Result<Configs, Error> {
        let text = |number: usize| texts.get(number).map_or_default(Vec::as_slice);
        let mut config = match self {
            Self::Own(roots, leaf) => own(roots, leaf, [0, 1, 2].map(text))?,
            Self::External(files) => files.config(texts, true)?,
            Self::Peer(files) => files.config(texts, false)?,
        };
        config.resumption = Resumption::disabled();
        let mut grpc = config.clone();
        grpc.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Configs { grpc: Arc::new(grpc), http: Arc::new(config) })
    }
}

fn own(roots: &Path, leaf: &Pair, [ca, cert, key]: [&[u8]; 3]) -> Result<ClientConfig, Error> {
    static VERIFIERS: LazyLock<Parsed<WebPkiServerVerifier>> = LazyLock::new(Parsed::default);
    static LEAVES: LazyLock<Parsed<SingleCertAndKey>> = LazyLock::new(Parsed::default);
    let verifier = VERIFIERS.get(&[ca], || {
        WebPkiServerVerifier::builder_with_provider(Arc::new(pem::roots(roots, ca)?), crypto::provider())
            .build()
            .map_err(|source| Error::Roots { path: roots.to_owned(), source })
    })?;
    let certified = LEAVES.get(&[cert, key], || {
        pem::certified_key((&leaf.cert, cert), (&leaf.key, key)).map(|key| Arc::new(key.into()))
    })?;
    Ok(crypto::client(verifier)?.with_client_cert_resolver(certified))
}

/// A server with the leaf of an etcd's client port that accepts the same clients as that port, over HTTP/1.1;
/// if `anonymous`, also clients that show no certificate.
pub(crate) fn server(roots: &Path, leaf: &Pair, anonymous: bool) -> Result<Arc<ServerConfig>, Error> {
    let [ca, cert, key] = [pem::read(roots)?, pem::read(&leaf.cert)?, pem::read(&leaf.key)?];
    let trusted = Arc::new(pem::roots(roots, &ca)?);
    let verifier = WebPkiClientVerifier::builder_with_provider(trusted, crypto::provider());
    let verifier = if anonymous { verifier.allow_unauthenticated() } else { verifier };
    let verifier = verifier.build().map_err(|source| Error::Roots { path: roots.to_owned(), source })?;
    let certified = pem::certified_key((&leaf.cert, &cert), (&leaf.key, &key))?;
    let mut config =
        crypto::server(verifier)?.with_cert_resolver(Arc::new(SingleCertAndKey::from(certified)));
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    crypto::without_resumption(&mut config);
    Ok(Arc::new(config))
}
