//! The Secret that an application needs to connect to this etcd: a certificate, the roots and URLs of all members.
//!
//! The members of a federation admit the applications of its own sites only.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use k8s_openapi::api::core::v1::Secret;
use quorate_agent::fault::Fault;
use quorate_core::id::FederationKey;
use quorate_core::users::layout::Connection;
use quorate_link::durable;
use quorate_link::pki::{Leaf, Pair, SitePki};
use quorate_link::tls::EtcdTls;
use quorate_link::tls::provided::{Provided, joined};

use crate::members::MemberObjects;
use crate::{names, objects, secret_files};

/// The files of a Secret of type `kubernetes.io/tls`; `ca.crt` is a common convention.
const CERTIFICATE: &str = "tls.crt";
const KEY: &str = "tls.key";
const ROOTS: &str = "ca.crt";
/// The client URLs of all members, with commas between them, as `--etcd-servers` and `ETCDCTL_ENDPOINTS` take them.
const ENDPOINTS: &str = "endpoints";
/// The folder of these files.
const FOLDER: &str = "client";

/// The URLs of members in the Secret.
pub(crate) async fn listed(
    member_objects: &MemberObjects,
    federation: &FederationKey,
) -> Result<BTreeSet<String>, Fault> {
    let secret = member_objects.secret(federation, &names::client_secret(&federation.name)).await?;
    let text = secret.and_then(|secret| secret_files::text(&secret, ENDPOINTS)).unwrap_or_default();
    Ok(text.trim().split(',').filter(|url| !url.is_empty()).map(str::to_owned).collect())
}

/// Makes or renews the Secret. `pki` has the scope of the federation, and `state` is its folder in memory.
pub(crate) async fn reconcile(
    member_objects: &MemberObjects,
    federation: &FederationKey,
    pki: &SitePki,
    state: &Path,
    endpoints: &BTreeSet<String>,
    provided: Option<&Provided>,
) -> Result<(), Fault> {
    let name = names::client_secret(&federation.name);
    let here = state.join(FOLDER);
    let before = member_objects.secret(federation, &name).await?;
    if let Some(before) = before.as_ref().filter(|_| !here.join(KEY).exists()) {
        // Keep the key that an earlier agent created, so that applications do not need a new one.
        secret_files::write(&here, before)?;
    }
    let (pki, user, place) = (pki.clone(), name.clone(), here.clone());
    let list = endpoints.iter().map(String::as_str).collect::<Vec<_>>().join(",");
    let further = provided.map(|provided| provided.server_roots.clone()).unwrap_or_default();
    let made = tokio::task::spawn_blocking(move || -> Result<(), Fault> {
        pki.ensure(&Leaf::User { name: user }, &pair(&place)).map_err(|error| Fault::from_error(&error))?;
        let roots = pki.server_bundle().map_err(|error| Fault::from_error(&error))?;
        for (file, text) in [(ROOTS, joined(&roots, &further)), (ENDPOINTS, list)] {
            durable::write_file(&place.join(file), text.as_bytes(), durable::PUBLIC)
                .map_err(|error| Fault::from_error(&error))?;
        }
        Ok(())
    });
    made.await.map_err(|error| Fault::from_error(&error))??;
    let files = secret_files::read(&here)?;
    let known = |secret: &Secret| secret.data.as_ref() == Some(&files);
    if before.as_ref().is_some_and(known) {
        return Ok(());
    }
    let reference = member_objects.owner(federation).await?;
    let owner = objects::Owner { federation, reference: reference.as_ref() };
    member_objects.apply(federation, &objects::client_secret(&owner, files)).await.map(drop)
}

/// The certificate of this site's applications, and the roots that they trust.
pub(crate) fn identity(state: &Path) -> Result<EtcdTls, Fault> {
    let here = state.join(FOLDER);
    EtcdTls::load(here.join(ROOTS), pair(&here)).map_err(|error| Fault::from_error(&error))
}

/// The roots and endpoints in the Secret, with the file of the roots; none before it is written.
pub(crate) fn connection(state: &Path) -> Option<(Connection, PathBuf)> {
    let [roots, endpoints] = [ROOTS, ENDPOINTS].map(|name| state.join(FOLDER).join(name));
    let text = |path| std::fs::read_to_string(path).ok();
    Some((Connection { roots: text(&roots)?, endpoints: text(&endpoints)? }, roots))
}

fn pair(folder: &Path) -> Pair {
    Pair { cert: folder.join(CERTIFICATE), key: folder.join(KEY) }
}
