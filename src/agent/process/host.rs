//! Opens federations whose members are processes of this machine.

use std::sync::Arc;

use futures::future::BoxFuture;
use quorate_core::id::{FederationKey, Slot};
use quorate_link::shutdown::Shutdown;
use quorate_link::transport::way::Permits;

use super::{Addresses, ProcessRuntime, Setup};
use crate::etcd::Listen;
use crate::host::{Host, Opened, Site};
use crate::store::{self, FileRecords};

/// Opens federations with a [`ProcessRuntime`] and records in files.
pub struct ProcessHost {
    /// What all federations share.
    pub site: Site,
    /// The addresses of the members.
    pub addresses: Arc<Addresses>,
}

impl Host for ProcessHost {
    /// Federations that are added together get their ports in the order of their names, not in that of their tasks.
    fn reserve<'a>(&'a self, federation: &'a FederationKey) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let (addresses, key) = (Arc::clone(&self.addresses), federation.clone());
            let reserved = tokio::task::spawn_blocking(move || addresses.reserve(&key)).await;
            // Retried when a slot needs its address; a failure is reported then.
            if let Ok(Err(error)) = reserved {
                tracing::debug!(%federation, error = crate::chain(&error), "cannot reserve ports");
            }
        })
    }

    fn open<'a>(&'a self, federation: &'a FederationKey, shutdown: Shutdown) -> BoxFuture<'a, Opened> {
        Box::pin(async move {
            let (site, addresses) = (Site { shutdown, ..self.site.clone() }, &self.addresses);
            addresses.reload(federation);
            let setup = Setup {
                site: Arc::clone(&site.config),
                addresses: Arc::clone(addresses),
                pki: site.pki.clone(),
                tls: site.tls.clone(),
                executable: site.executable.clone(),
                metrics: Arc::clone(&site.metrics),
            };
            let runtime = ProcessRuntime::new(setup, federation.clone(), site.shutdown.clone());
            let records = FileRecords::new(store::folder(&site.config.state_dir, federation), federation);
            let (addresses, key) = (Arc::clone(addresses), federation.clone());
            let listens = move |slot: &Slot| {
                let address = addresses.get(&key, slot)?;
                let (client, metrics) = (address.ports.client, address.ports.metrics);
                Some(Listen { address: address.bind, client, metrics, host: None, roots: None })
            };
            let config = Arc::clone(&site.config);
            let permits: Permits = Arc::new(move |address| config.admits(address));
            site.open(federation, Arc::new(runtime), records, Arc::new(listens), Some(permits)).await
        })
    }
}
