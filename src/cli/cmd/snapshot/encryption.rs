//! The flags for the keys of encrypted backups.

use std::path::PathBuf;

use quorate_backup::encryption::{Identities, VARIABLE};

use crate::failure::{Exit, Failure};

/// The keys with which files are read.
#[derive(Debug, Clone, Default, clap::Args)]
pub(in crate::cmd) struct PrivateKeys {
    /// File with private keys of age, for an encrypted backup; repeat it for several. QUORATE_AGE_IDENTITIES may have the keys instead
    #[arg(long, value_name = "FILE")]
    pub(in crate::cmd) identity: Vec<PathBuf>,
}

impl PrivateKeys {
    /// These keys, and those in a text.
    pub(in crate::cmd) fn with(&self, more: &str) -> Result<Identities, Failure> {
        let parse = |name: &str, text: &str| {
            Identities::parse(text).map_err(|why| Failure::message(Exit::Usage, format!("{name}: {why}")))
        };
        let mut all = vec![std::env::var(VARIABLE).unwrap_or_default(), more.to_owned()];
        for path in &self.identity {
            all.push(parse(&path.display().to_string(), &crate::text::read(path)?)?.expose());
        }
        parse(VARIABLE, &all.join("\n"))
    }
}

/// The keys for which files are written.
#[derive(Debug, clap::Args)]
pub(super) struct PublicKeys {
    /// Encrypt the files for this public key of age (age1…); repeat it for several
    #[arg(long = "recipient", value_name = "KEY", value_parser = quorate_api::crd::recipient)]
    pub(super) recipients: Vec<String>,
}
