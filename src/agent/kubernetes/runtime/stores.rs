//! The store of a federation, and its credentials in a Secret.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;

use futures::future::OptionFuture;

use super::Shared;
use crate::http::snapshots::Place;
use crate::ports::{Fault, Variables};

impl Shared {
    /// The content of a Secret, as environment variables.
    pub(super) async fn variables(&self, name: &str) -> Result<Variables, Fault> {
        let Self { cluster, federation, .. } = self;
        let secret = cluster.secret(federation, name).await?;
        let missing =
            || Fault::new(format!("there is no Secret {name} in the namespace {}", federation.namespace));
        let data = secret.ok_or_else(missing)?.data.unwrap_or_default();
        Ok(data.into_iter().map(|(name, value)| (name.into(), OsString::from_vec(value.0))).collect())
    }

    /// The store of the federation, if it has one.
    pub(super) async fn store(&self) -> Result<Option<Place>, Fault> {
        let backup = self.cluster.described(&self.federation).await?.backup.unwrap_or_default();
        let Some(url) = backup.store else { return Ok(None) };
        let credentials = OptionFuture::from(backup.credentials.as_deref().map(|name| self.variables(name)));
        Ok(Some((url, credentials.await.transpose()?)))
    }
}
