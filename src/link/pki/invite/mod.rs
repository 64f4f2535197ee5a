//! First contact of two sites: one displays a token once, the other accepts it.
//!
//! The token contains the hash of the inviting agent's root, so the joiner can verify that agent. Both sides then prove
//! by an HMAC over the TLS exporter that they have the token's secret: a proof is valid for that TLS session only, so a
//! relay that terminates TLS cannot forward it. Then each side sends its root certificates; keys stay at their site.

mod join;
mod server;
mod token;
mod wire;

use std::io;
use std::time::Duration;

pub use join::accept;
pub use server::{Invitation, invite};
pub use token::Token;
pub use wire::SiteCard;

use super::{SitePki, TrustFolder};
use crate::identity;

/// The longest validity of a token.
pub const MAX_VALIDITY: Duration = Duration::from_mins(15);

/// Why an invitation failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Not a token.
    #[error("this is not a join token ({0}); copy the whole line that `quorate mesh invite` printed")]
    Token(&'static str),
    /// Another site has used the token.
    #[error("the token was used already; ask for a new one")]
    Used,
    /// The token has expired.
    #[error("the token expired {0} s ago; ask for a new one")]
    Expired(u64),
    /// The token was created by the local site.
    #[error(
        "the token was made by site {0}, which is this site; run `quorate mesh accept` at the other site"
    )]
    OwnToken(String),
    /// The other site has the name of the local one.
    #[error(
        "the other side claims to be site {0}, which is the name of this site; every site needs a name of its own"
    )]
    OwnName(String),
    /// The other site is not the one in the token.
    #[error("the token is from site {expected}, but {found} answered")]
    OtherSite {
        /// The site in the token.
        expected: String,
        /// The site that answered.
        found: String,
    },
    /// The sites belong to different meshes.
    #[error(
        "the other side belongs to mesh {found}, this site to {own}; both sides must be configured with one mesh id"
    )]
    OtherMesh {
        /// The local mesh.
        own: String,
        /// The mesh of the other site.
        found: String,
    },
    /// The sites have different trust domains.
    #[error(
        "the other side uses trust domain {found}, this site {own}; both sides must be configured with the same"
    )]
    OtherTrustDomain {
        /// The local trust domain.
        own: String,
        /// The trust domain of the other site.
        found: String,
    },
    /// Another root than the token names.
    #[error(
        "the agent that answered does not have the root that the token names; the token is of an older installation, \
         or the connection is being intercepted"
    )]
    OtherRoot,
    /// The other side does not hold the secret of this session.
    #[error(
        "the other side could not prove that it holds the secret of the token; the token is wrong, or the connection \
         is being intercepted"
    )]
    Proof,
    /// The other side refused.
    #[error("the other side refused: {0}")]
    RefusedByPeer(String),
    /// The invitation expired.
    #[error("the invitation expired before it was accepted")]
    NotAccepted,
    /// Too many bad attempts.
    #[error("{0} attempts with a wrong token; the invitation is withdrawn, make a new one")]
    TooManyAttempts(usize),
    /// The inviting site is unreachable.
    #[error("cannot reach {endpoint}: the invitation has expired or was used, or the address is wrong")]
    Unreachable {
        /// The endpoint in the token.
        endpoint: String,
        /// The error of the operating system.
        #[source]
        source: io::Error,
    },
    /// It took too long.
    #[error("the other side did not answer in time")]
    Timeout,
    /// The connection broke.
    #[error("the connection broke")]
    Io(#[from] io::Error),
    /// The message cannot be parsed.
    #[error("the other side sent something unreadable")]
    Message(#[source] serde_json::Error),
    /// The message is longer than any valid one.
    #[error("the other side sent a message of {0} bytes")]
    TooLong(usize),
    /// A name is invalid.
    #[error(transparent)]
    Name(#[from] identity::Error),
    /// The trust folder or the local certificates cannot be used.
    #[error(transparent)]
    Pki(#[from] super::Error),
    /// TLS could not be set up.
    #[error("cannot set up TLS")]
    Tls(#[from] rustls::Error),
    /// The system has no randomness.
    #[error("the system gives no random numbers")]
    Random,
}

/// The local site, as an invitation needs it.
#[derive(Debug, Clone)]
pub struct LocalSite {
    /// Its certificates.
    pub pki: SitePki,
    /// Its mesh.
    pub mesh: String,
    /// Where its agent listens (host:port), for the configuration of the other side.
    pub agent_endpoint: String,
    /// The lost site whose place the other side takes, under the same name or another one.
    pub replaces: Option<String>,
}

impl LocalSite {
    fn card(&self) -> Result<SiteCard, Error> {
        Ok(SiteCard {
            site: self.pki.site().to_owned(),
            mesh: self.mesh.clone(),
            trust_domain: self.pki.trust_domain().to_owned(),
            agent_endpoint: self.agent_endpoint.clone(),
            roots: self.pki.roots()?,
        })
    }

    fn trust(&self) -> TrustFolder {
        self.pki.trust()
    }

    /// Whether the other side may be trusted at all; nothing is written.
    fn check(&self, card: &SiteCard) -> Result<(), Error> {
        identity::check_site(&card.site)?;
        if card.site == self.pki.site() {
            return Err(Error::OwnName(card.site.clone()));
        }
        if card.mesh != self.mesh {
            return Err(Error::OtherMesh { own: self.mesh.clone(), found: card.mesh.clone() });
        }
        if card.trust_domain != self.pki.trust_domain() {
            return Err(Error::OtherTrustDomain {
                own: self.pki.trust_domain().to_owned(),
                found: card.trust_domain.clone(),
            });
        }
        if self.replaces.as_ref() == Some(&card.site) {
            return Ok(self.trust().check_roots(&card.site, &card.roots)?);
        }
        Ok(self.trust().check_new(&card.site, &card.roots)?)
    }

    /// Trusts the other side, and no longer the site that it replaces.
    fn introduce(&self, card: &SiteCard) -> Result<(), Error> {
        let trust = self.trust();
        match &self.replaces {
            Some(lost) if *lost == card.site => trust.replace(lost, &card.roots)?,
            Some(lost) => trust.add(&card.site, &card.roots).and_then(|_| trust.forget(lost))?,
            None => trust.add(&card.site, &card.roots)?,
        };
        Ok(())
    }
}

#[cfg(test)]
mod tests;
