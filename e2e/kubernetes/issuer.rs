//! The roots of a site below a company's authority, made with the examples in `certs/`.

use std::path::{Path, PathBuf};

use anyhow::Result;

use crate::cluster::Cluster;

/// Signs the three roots of a site with the authority in `folder`, which is created once. Returns their folder.
pub(crate) async fn roots(cluster: &Cluster, folder: &Path, site: &str) -> Result<PathBuf> {
    let script = format!(
        "[ -e company.crt ] || openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=company -keyout company.key -out company.crt
        '{0}/request.sh' {site} {site}-roots
        '{0}/sign.sh' company.crt company.key {site}-roots",
        cluster.file("certs/openssl").display()
    );
    cluster.shell(folder, &script).await?;
    Ok(folder.join(format!("{site}-roots")))
}

/// Creates the Secrets with the roots of a release. As with cert-manager, the issuer follows each certificate.
pub(crate) async fn sign(cluster: &Cluster, namespace: &str, release: &str) -> Result<()> {
    let folder = tempfile::tempdir()?;
    cluster.prepare_shell(folder.path()).await?;
    roots(cluster, folder.path(), "own").await?;
    let script = format!(
        "for root in agent peer client; do
          cat company.crt >>own-roots/$root-ca.crt
          kubectl create secret tls {release}-$root-ca -n {namespace} --cert own-roots/$root-ca.crt --key own-roots/$root-ca.key
        done"
    );
    cluster.shell(folder.path(), &script).await.map(drop)
}

/// Applies the definitions of cert-manager and the example of an issuer. Its controller does not run: [`sign`] stands in.
pub(crate) async fn define(cluster: &Cluster) -> Result<()> {
    cluster.define("cert-manager").await?;
    cluster.apply(&std::fs::read_to_string(cluster.file("certs/cert-manager/issuer.yaml"))?).await
}
