//! Client certificate of the supervisor for the user `root` of its own etcd. Backups and recovery need it as soon as
//! etcd has users. The CA that signs it never leaves the volume, so no other etcd accepts it.

use std::path::PathBuf;
use std::{fs, io};

use quorate_link::causes::chain;
use quorate_link::durable;
use quorate_link::options::Options;
use quorate_link::pki::{self, ETCD_ROOT, Leaf, Pair, Root, SitePki};

fn folder(options: &Options) -> PathBuf {
    options.volume.join("root")
}

/// The client certificate that the supervisor uses for its etcd.
pub(crate) fn pair(options: &Options) -> Pair {
    let made = || -> Result<Pair, pki::Error> {
        let pki = SitePki::open(&folder(options), options.slot.site.as_str(), &options.trust_domain)?;
        let pair = Pair::at(pki.folder(), ETCD_ROOT);
        pki.ensure(&Leaf::User { name: ETCD_ROOT.to_owned() }, &pair)?;
        Ok(pair)
    };
    made().unwrap_or_else(|error| {
        tracing::warn!(error = chain(&error), "accessing etcd without its user root");
        options.certificates.client()
    })
}

/// The CA bundle that etcd's client port trusts from its next start on: the roots that the agent provides, and the
/// supervisor's own CA. If that CA cannot be created, etcd starts without it; then there are no backups once etcd has
/// users.
pub(crate) fn trusted_roots(options: &Options) -> PathBuf {
    let (folder, given) = (folder(options), &options.certificates.client_roots);
    let open = || SitePki::init(&folder, options.slot.site.as_str(), &options.trust_domain);
    let made = || -> io::Result<PathBuf> {
        let pki = open().or_else(|error| {
            tracing::warn!(error = chain(&error), "recreating {}", folder.display());
            fs::remove_dir_all(&folder).ok();
            open()
        });
        let pki = pki.map_err(io::Error::other)?;
        let all = fs::read_to_string(given)? + &fs::read_to_string(pki.root_path(Root::Client))?;
        let path = folder.join("believed.crt");
        durable::write_file(&path, all.as_bytes(), durable::PUBLIC).map_err(io::Error::other)?;
        Ok(path)
    };
    made().unwrap_or_else(|error| {
        tracing::warn!(error = chain(&error), "etcd will not trust the client certificate of its supervisor");
        given.clone()
    })
}
