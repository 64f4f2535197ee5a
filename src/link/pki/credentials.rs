//! Issues and renews the credentials of a user.

use std::path::Path;
use std::time::Duration;

use quorate_core::users::layout::{Credentials, KeyPair};
use quorate_core::users::{Login, UserName};
use rand::distr::{Alphanumeric, SampleString as _};

use super::authority::{self, Authority};
use super::{Error, Leaf, Scope, SitePki, leaf};
use crate::clock::{self, Clock};
use crate::identity::{self, Validity};
use crate::tls::pem;

/// 190 bits, in letters that need no quotes anywhere.
const PASSWORD_LENGTH: usize = 32;

/// When a certificate (PEM) expires, in RFC 3339.
pub fn expiry(cert: &str) -> Option<String> {
    let chain = pem::certificates(Path::new(""), cert.as_bytes()).ok()?;
    Some(clock::rfc3339(clock::seconds(Validity::of(chain.first()?).ok()?.not_after)))
}

impl SitePki {
    /// Whether a certificate (PEM) was issued for another federation than this one.
    pub fn is_of_other_scope(&self, cert: &str) -> bool {
        let chain = pem::certificates(Path::new(""), cert.as_bytes()).unwrap_or_default();
        chain
            .first()
            .and_then(|der| identity::parse(der).ok())
            .is_some_and(|found| Scope::within(&found) != self.scope)
    }

    /// The credentials of a user: the present ones, as far as they are its own and not due for renewal. A user that
    /// `signs` gets a CA of its own, never a key of the site.
    pub fn credentials(
        &self,
        user: &UserName,
        validity: Duration,
        signs: bool,
        present: Credentials,
    ) -> Result<Credentials, Error> {
        let (username, now) = (user.to_string(), Clock::wall());
        let present = Some(present).filter(|present| present.username == username).unwrap_or_default();
        let leaf = Leaf::Application { user: user.clone(), validity };
        let root = self.authority(leaf.root(), Some(&leaf))?;
        let current = leaf::is_current(&leaf, &present.client, &root, self, now);
        let client = if current { present.client } else { leaf::sign(&leaf, &root, self, now)? };
        let password = || Alphanumeric.sample_string(&mut rand::rng(), PASSWORD_LENGTH);
        let password = (user.login == Login::Password).then(|| present.password.unwrap_or_else(password));
        let usable = |ca: &KeyPair| {
            let (place, cert) = (Path::new("ca.crt"), ca.cert.as_bytes());
            pem::roots(place, cert).is_ok() && Authority::of(place, cert, &ca.key).is_ok()
        };
        let fresh = || authority::self_signed(&username, now).map(|(cert, key)| KeyPair { cert, key });
        let authority = signs.then(|| present.authority.filter(usable).map_or_else(fresh, Ok)).transpose()?;
        Ok(Credentials { username, password, client, authority })
    }
}
