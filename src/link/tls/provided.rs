//! Certificates for etcd's client port that another tool provides, such as cert-manager or gardenlet.
//!
//! They replace the member's own certificate in its files. Agents and supervisors keep their own client certificates.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use quorate_core::id::Digest;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier as _;
use rustls_pki_types::{ServerName, UnixTime};

use super::{crypto, pem};
use crate::clock::Clock;
use crate::durable::{self, PRIVATE, PUBLIC};
use crate::options::Certificates;
use crate::pki::digests;

/// Beside the other certificates of a member, while its certificate is a provided one: the roots that verify it.
const SERVER_ROOTS: &str = "server-roots.crt";
/// There too: the provided part of the roots of clients.
const CLIENT_ROOTS: &str = "provided-clients.crt";
/// There too, permanently: the digests of earlier provided roots of clients, the newest first.
const FORMER_ROOTS: &str = "former-clients.json";
/// An etcd is restarted after each change, so it has never read older ones.
const FORMER_MOST: usize = 256;

/// The texts, as PEM.
#[derive(Clone, PartialEq, Eq)]
pub struct Provided {
    /// The certificate of the server, with its intermediates.
    pub cert: String,
    /// Its key.
    pub key: String,
    /// The roots that verify it.
    pub server_roots: String,
    /// The roots of the clients that are admitted in addition; may be empty.
    pub client_roots: String,
}

/// The file with the roots that verify the client port of a member, if its certificate is a provided one.
pub fn server_roots(files: &Certificates) -> Option<PathBuf> {
    Some(files.client_cert.with_file_name(SERVER_ROOTS)).filter(|path| path.exists())
}

/// The roots of clients that were provided for a member earlier.
pub fn former_roots(files: &Certificates) -> Vec<Digest> {
    let text = fs::read(files.client_cert.with_file_name(FORMER_ROOTS)).unwrap_or_default();
    serde_json::from_slice(&text).unwrap_or_default()
}

/// Prepares the files of a member for `next` as the provided roots of clients: takes the present ones out of its bundle,
/// and remembers them.
pub fn supersede(files: &Certificates, next: &str) -> Result<(), durable::Error> {
    let beside = |name| files.client_cert.with_file_name(name);
    let present = fs::read_to_string(beside(CLIENT_ROOTS)).unwrap_or_default();
    if present.is_empty() || present == next {
        return Ok(());
    }
    let mut former = [digests(&present), former_roots(files)].concat();
    former.truncate(FORMER_MOST);
    durable::write_file(&beside(FORMER_ROOTS), serde_json::json!(former).to_string().as_bytes(), PUBLIC)?;
    let bundle = fs::read_to_string(&files.client_roots).unwrap_or_default();
    let own = bundle.trim_end().strip_suffix(present.trim());
    own.map_or(Ok(()), |own| durable::write_file(&files.client_roots, own.as_bytes(), PUBLIC).map(drop))
}

/// Two bundles as one.
pub fn joined(first: &str, second: &str) -> String {
    let second = second.trim();
    if first.contains(second) { first.to_owned() } else { format!("{}\n{second}\n", first.trim_end()) }
}

impl Provided {
    /// Checks that etcd can start with them, and that a client that connects to `host` would accept them now.
    pub fn check(&self, host: &str) -> Result<(), String> {
        let text = |error: pem::Error| error.to_string();
        let cert = (Path::new("tls.crt"), self.cert.as_bytes());
        let chain = pem::certified_key(cert, (Path::new("tls.key"), self.key.as_bytes())).map_err(text)?.cert;
        if !self.client_roots.is_empty() {
            pem::roots(Path::new("clientCA"), self.client_roots.as_bytes()).map_err(text)?;
        }
        let roots = pem::roots(Path::new("serverCA"), self.server_roots.as_bytes()).map_err(text)?;
        let verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), crypto::provider());
        let verifier = verifier.build().map_err(|error| error.to_string())?;
        let name = ServerName::try_from(host).map_err(|error| error.to_string())?;
        let now = UnixTime::since_unix_epoch(Clock::wall().duration_since(UNIX_EPOCH).unwrap_or_default());
        let (leaf, intermediates) = chain.split_first().ok_or("tls.crt is empty")?;
        let checked = verifier.verify_server_cert(leaf, intermediates, &name, &[], now);
        checked.map(drop).map_err(|error| format!("tls.crt is not valid for {host} under serverCA: {error}"))
    }

    /// The provided certificates in the files of a member, which `file` reads by name.
    pub fn among(file: impl Fn(&Path) -> Option<String>) -> Option<Self> {
        let names = Certificates::in_folder(Path::new(""));
        Some(Self {
            cert: file(&names.client_cert)?,
            key: file(&names.client_key)?,
            server_roots: file(Path::new(SERVER_ROOTS))?,
            client_roots: file(Path::new(CLIENT_ROOTS)).unwrap_or_default(),
        })
    }

    /// Writes them to the files of a member. `own_roots` verify its earlier certificate, which etcd shows until these
    /// files have reached it.
    pub fn write(&self, files: &Certificates, own_roots: &str) -> Result<(), durable::Error> {
        let beside = |name| files.client_cert.with_file_name(name);
        durable::write_file(&files.client_key, self.key.as_bytes(), PRIVATE)?;
        durable::write_file(&files.client_cert, self.cert.as_bytes(), PUBLIC)?;
        durable::write_file(&beside(CLIENT_ROOTS), self.client_roots.as_bytes(), PUBLIC)?;
        durable::write_file(&beside(SERVER_ROOTS), joined(&self.server_roots, own_roots).as_bytes(), PUBLIC)
            .map(drop)
    }

    /// Removes the files that mark the certificate of a member as a provided one.
    pub fn remove(files: &Certificates) -> std::io::Result<()> {
        let Some(roots) = server_roots(files) else { return Ok(()) };
        fs::remove_file(&roots)?;
        fs::remove_file(roots.with_file_name(CLIENT_ROOTS))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pki::{Leaf, Pair, Root, SitePki};

    const HOST: &str = "main-client.etcd.svc";

    fn made() -> Provided {
        let folder = tempfile::tempdir().unwrap();
        let pki = SitePki::init(folder.path(), "other", "t.test").unwrap();
        let pair = Pair::at(folder.path(), "server");
        pki.ensure(&Leaf::EtcdServer { hosts: vec![HOST.to_owned()], addresses: Vec::new() }, &pair).unwrap();
        let [cert, key, server_roots] =
            [pair.cert, pair.key, pki.root_path(Root::Client)].map(|path| fs::read_to_string(path).unwrap());
        Provided { cert, key, client_roots: server_roots.clone(), server_roots }
    }

    #[test]
    fn what_would_lock_out_the_agent_or_stop_etcd_is_refused_with_its_cause() {
        let (good, other) = (made(), made());
        assert_eq!(good.check(HOST), Ok(()));
        assert!(good.check("events-client.etcd.svc").unwrap_err().contains("events-client.etcd.svc"));
        for (bad, cause) in [
            (Provided { key: other.key, ..good.clone() }, "tls.key"),
            (Provided { server_roots: other.server_roots, ..good.clone() }, "under serverCA"),
            (Provided { client_roots: good.cert.clone(), ..good.clone() }, "is not a CA"),
            (Provided { cert: "junk".to_owned(), ..good }, "tls.crt"),
        ] {
            let error = bad.check(HOST).unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
    }

    #[test]
    fn they_are_found_again_in_the_files_of_a_member() {
        let (given, own, folder) = (made(), made().server_roots, tempfile::tempdir().unwrap());
        let files = Certificates::in_folder(folder.path());
        let read = || Provided::among(|name| fs::read_to_string(folder.path().join(name)).ok());
        given.write(&files, &own).unwrap();
        let found = read().unwrap();
        assert!(
            found.key == given.key && found.check(HOST).is_ok() && found.server_roots.contains(own.trim())
        );
        found.write(&files, &own).unwrap();
        assert!(read() == Some(found), "the bundle has grown");
        fs::write(&files.client_roots, joined(&own, &given.client_roots)).unwrap();
        supersede(&files, &given.client_roots).unwrap();
        assert_eq!(former_roots(&files), []);
        supersede(&files, "").unwrap();
        assert_eq!(digests(&fs::read_to_string(&files.client_roots).unwrap()), digests(&own));
        Provided::remove(&files).unwrap();
        assert_eq!(former_roots(&files), digests(&given.client_roots));
        assert!(read().is_none() && server_roots(&files).is_none());
    }
}
