//! Remembers which roots of this site have signed certificates without a scope, and when the last one expires.

use std::path::Path;

use quorate_core::id::Digest;
use quorate_core::isolation::Unscoped;

use super::authority::Authority;
use super::{Error, Pair, Scope, SitePki, digests, leaf};
use crate::clock::{self, Clock};
use crate::tls::pem;
use crate::{durable, identity};

/// The name of the file.
pub const UNSCOPED: &str = "unscoped.json";
const FORMAT: &str = "quorate.unscoped/1";

/// Notes that the roots in a folder are new.
pub(super) fn none(folder: &Path) -> Result<(), Error> {
    durable::write(&folder.join(UNSCOPED), FORMAT, &Unscoped::default())?;
    Ok(())
}

impl SitePki {
    /// The certificates without a scope. Without the file an older agent may have issued one a moment ago.
    pub fn unscoped(&self) -> Unscoped {
        let stored = durable::read(&self.folder.join(UNSCOPED), FORMAT).ok().flatten();
        stored.unwrap_or_else(|| self.unscoped_until_now(Vec::new()))
    }

    fn unscoped_until_now(&self, mut roots: Vec<Digest>) -> Unscoped {
        if let Ok(own) = self.roots() {
            roots.extend([own.agent, own.peer].iter().chain(&own.client).flat_map(|text| digests(text)));
        }
        roots.sort();
        roots.dedup();
        let until_s = clock::seconds(Clock::wall() + leaf::VALIDITY).next_multiple_of(3_600);
        let unscoped = Unscoped { roots, until_s, until: clock::rfc3339(until_s).into() };
        if let Err(error) = durable::write(&self.folder.join(UNSCOPED), FORMAT, &unscoped) {
            tracing::debug!(%error, "cannot store until when certificates without a scope are valid");
        }
        unscoped
    }

    /// Checks a certificate that is about to be replaced: after a rollback an older agent has issued further ones.
    pub(super) fn note_unscoped(&self, pair: &Pair, authority: &Authority) {
        let expiry = || {
            let chain = pem::certificates(&pair.cert, &pem::read(&pair.cert).ok()?).ok()?;
            let (found, root) =
                (identity::parse(chain.first()?).ok()?, identity::parse(&authority.certificate).ok()?);
            found
                .verify_signature(Some(root.public_key()))
                .ok()
                .filter(|()| Scope::within(&found).is_none())?;
            u64::try_from(found.validity().not_after.timestamp()).ok()
        };
        let Some(expiry_s) = expiry() else { return };
        let known = self.unscoped();
        if expiry_s > known.until_s || !known.roots.contains(&Digest::of(&authority.certificate)) {
            self.unscoped_until_now(known.roots);
        }
    }
}
