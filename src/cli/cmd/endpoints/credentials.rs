//! Certificate and trusted roots of an etcd client, in the same files as in the Secret of a Kubernetes cluster.

use std::path::{Path, PathBuf};

use quorate_agent::store::SiteIdentity;
use quorate_link::clock::Clock;
use quorate_link::durable;
use quorate_link::pki::{self, Leaf, Pair, SitePki};
use quorate_link::tls::EtcdTls;

use crate::failure::{Exit, Failure};

/// Folder with the certificate of this machine's operator, below the state folder. Only this command renews it, so it
/// may expire while it is not used.
const FOLDER: &str = "operator";
/// The user that exists in every etcd with authentication.
const USER: &str = "root";

/// The files of a client.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Credentials {
    /// Trusted roots for the members' certificates.
    pub(crate) root: PathBuf,
    /// The certificate of the user.
    pub(crate) pair: Pair,
}

impl Credentials {
    fn at(folder: &Path) -> Self {
        let pair = Pair { cert: folder.join("tls.crt"), key: folder.join("tls.key") };
        Self { root: folder.join("ca.crt"), pair }
    }

    /// Reads them from a folder and checks that they are valid now.
    pub(super) fn given(folder: &Path) -> Result<Self, Failure> {
        let unfit = |error: anyhow::Error| {
            let error = error.context(format!("the certificate in {} cannot be used", folder.display()));
            Failure::new(Exit::Usage, error).hint(
                "--certs needs a folder with ca.crt, tls.crt and tls.key, as in the Secret NAME-client-tls",
            )
        };
        // Absolute, because the shell may change its working directory.
        let folder = std::path::absolute(folder).map_err(|error| unfit(error.into()))?;
        let found = Self::at(&folder);
        EtcdTls::load(found.root.clone(), found.pair.clone()).map_err(|error| unfit(error.into()))?;
        if pki::validity(&found.pair.cert).map_err(|error| unfit(error.into()))?.not_after <= Clock::wall() {
            return Err(unfit(anyhow::anyhow!("{} has expired: fetch it again", found.pair.cert.display())));
        }
        Ok(found)
    }

    /// Those of the operator of this site, with their issuer; they are created if missing, and renewed if due.
    pub(crate) fn of_root(state_dir: &Path) -> Result<(Self, SitePki), Failure> {
        let unmade = |error: anyhow::Error| {
            let error = error.context("cannot create a certificate for etcd's user root");
            Failure::new(Exit::Usage, error)
                .hint("run this as the user of the agent on the machine of a site, or use an existing certificate with --certs")
        };
        let SiteIdentity { site, trust_domain, .. } = SiteIdentity::read(state_dir)
            .map_err(|error| unmade(error.into()))?
            .ok_or_else(|| unmade(anyhow::anyhow!("{} belongs to no site", state_dir.display())))?;
        let pki =
            SitePki::open(state_dir, site.as_str(), &trust_domain).map_err(|error| unmade(error.into()))?;
        let made = Self::at(&state_dir.join(FOLDER));
        pki.ensure(&Leaf::User { name: USER.to_owned() }, &made.pair)
            .map_err(|error| unmade(error.into()))?;
        let roots = pki.server_bundle().map_err(|error| unmade(error.into()))?;
        durable::write_file(&made.root, roots.as_bytes(), durable::PUBLIC)
            .map_err(|error| unmade(error.into()))?;
        Ok((made, pki))
    }
}
