//! Stores rotated CA roots in the Secret of the site: its own, and those that other sites have announced.

use std::collections::BTreeMap;

use futures::future::BoxFuture;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::Client;
use kube::api::{Api, PostParams};
use quorate_agent::adapters::RootStore;
use quorate_agent::fault::Fault;
use quorate_api::config::Kubernetes;
use quorate_core::id::SiteName;
use quorate_link::durable;
use quorate_link::pki::{Announced, RING, SitePki, UNSCOPED};

use crate::site;

/// The key with the roots of another site is this and its name.
const ANNOUNCED: &str = "announced.";

/// The Secret with the CA roots of this site.
pub(crate) struct SiteSecret {
    secrets: Api<Secret>,
    name: String,
    has_issuer: bool,
}

impl SiteSecret {
    pub(crate) fn new(client: &Client, section: &Kubernetes) -> Self {
        let secrets = Api::namespaced(client.clone(), section.namespace.as_str());
        Self { secrets, name: site::secret_name(section), has_issuer: section.roots.is_some() }
    }

    /// Fails if the Secret is changed meanwhile.
    async fn update(
        &self,
        change: impl FnOnce(&mut BTreeMap<String, ByteString>) -> Result<(), Fault>,
    ) -> Result<(), Fault> {
        let mut secret = self.secrets.get(&self.name).await.map_err(|error| Fault::from_error(&error))?;
        change(secret.data.get_or_insert_default())?;
        let stored = self.secrets.replace(&self.name, &PostParams::default(), &secret).await;
        stored.map(drop).map_err(|error| Fault::from_error(&error))
    }

    /// What other sites have announced.
    pub(crate) async fn announced(&self) -> Result<BTreeMap<String, Announced>, Fault> {
        let secret = self.secrets.get(&self.name).await.map_err(|error| Fault::from_error(&error))?;
        let one = |(key, ByteString(text)): (String, ByteString)| {
            Some((key.strip_prefix(ANNOUNCED)?.to_owned(), serde_json::from_slice(&text).ok()?))
        };
        Ok(secret.data.into_iter().flatten().filter_map(one).collect())
    }
}

impl RootStore for SiteSecret {
    fn has_issuer(&self) -> bool {
        self.has_issuer
    }

    /// If the Secret has another state than the folder, the folder gets that one:
    /// the answer to an earlier write was lost, or another replica was active.
    fn store_local<'a>(
        &'a self,
        pki: &'a SitePki,
        files: Vec<(String, Vec<u8>)>,
    ) -> BoxFuture<'a, Result<(), Fault>> {
        Box::pin(async move {
            self.update(|data| {
                let path = pki.folder().join(RING);
                if let Some(ByteString(stored)) = data.get(RING) {
                    let changed = durable::write_file(&path, stored, durable::PRIVATE);
                    if changed.map_err(|error| Fault::from_error(&error))? {
                        return Err(Fault::new(format!("Secret {} had other roots; try again", self.name)));
                    }
                }
                data.extend(files.into_iter().map(|(name, content)| (name, ByteString(content))));
                Ok(())
            })
            .await
        })
    }

    fn store_unscoped<'a>(&'a self, pki: &'a SitePki) -> BoxFuture<'a, Result<(), Fault>> {
        Box::pin(async move {
            let text =
                std::fs::read(pki.folder().join(UNSCOPED)).map_err(|error| Fault::from_error(&error))?;
            self.update(|data| {
                data.insert(UNSCOPED.to_owned(), ByteString(text));
                Ok(())
            })
            .await
        })
    }

    fn store_announced<'a>(
        &'a self,
        site: &'a SiteName,
        announced: &'a Announced,
    ) -> BoxFuture<'a, Result<(), Fault>> {
        Box::pin(async move {
            let text = serde_json::to_vec(announced).map_err(|error| Fault::from_error(&error))?;
            self.update(|data| {
                data.insert(format!("{ANNOUNCED}{site}"), ByteString(text));
                Ok(())
            })
            .await
        })
    }
}
