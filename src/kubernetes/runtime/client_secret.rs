//! The Secret that an application needs to connect to this etcd: a certificate, the roots and URLs of all members.
//!
//! The members of a federation admit the applications of its own sites only.

use std::path::{Path, PathBuf};

use quorate_agent::fault::Fault;
use quorate_core::users::layout::Connection;
use quorate_link::durable;
use quorate_link::pki::{Leaf, Pair, SitePki};
use quorate_link::tls::EtcdTls;
use quorate_link::tls::provided::{Provided, joined};

use crate::reconcile::calls::Endpoints;

/// The files of a Secret of type `kubernetes.io/tls`; `ca.crt` is a common convention.
const CERTIFICATE: &str = "tls.crt";
pub(super) const KEY: &str = "tls.key";
const ROOTS: &str = "ca.crt";
/// The client URLs of all members, with commas between them, as `--etcd-servers` and `ETCDCTL_ENDPOINTS` take them.
const ENDPOINTS: &str = "endpoints";

/// The folder of these files, in that of a federation.
pub(super) fn folder(state: &Path) -> PathBuf {
    state.join("client")
}

/// Makes or renews the files of a user in their folder. `pki` has the scope of the federation.
pub(super) fn write(
    pki: &SitePki,
    user: String,
    folder: &Path,
    endpoints: &Endpoints,
    provided: Option<&Provided>,
) -> Result<(), Fault> {
    pki.ensure(&Leaf::User { name: user }, &pair(folder)).map_err(|error| Fault::from_error(&error))?;
    let roots = pki.server_bundle().map_err(|error| Fault::from_error(&error))?;
    let roots = joined(&roots, provided.map_or("", |provided| &provided.server_roots));
    let list = endpoints.after(&std::fs::read_to_string(folder.join(ENDPOINTS)).unwrap_or_default());
    for (file, text) in [(ROOTS, roots), (ENDPOINTS, list)] {
        durable::write_file(&folder.join(file), text.as_bytes(), durable::PUBLIC)
            .map_err(|error| Fault::from_error(&error))?;
    }
    Ok(())
}

/// The certificate of this site's applications, and the roots that they trust.
pub(super) fn identity(state: &Path) -> Result<EtcdTls, Fault> {
    let here = folder(state);
    EtcdTls::load(here.join(ROOTS), pair(&here)).map_err(|error| Fault::from_error(&error))
}

/// The roots and endpoints in the Secret, with the file of the roots; none before it is written.
pub(super) fn connection(state: &Path) -> Option<(Connection, PathBuf)> {
    let [roots, endpoints] = [ROOTS, ENDPOINTS].map(|name| folder(state).join(name));
    let text = |path| std::fs::read_to_string(path).ok();
    Some((Connection { roots: text(&roots)?, endpoints: text(&endpoints)? }, roots))
}

fn pair(folder: &Path) -> Pair {
    Pair { cert: folder.join(CERTIFICATE), key: folder.join(KEY) }
}
