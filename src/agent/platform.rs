//! What [`run`](crate::run()) needs from the place where the agent runs: a machine, or a Kubernetes cluster.

use std::sync::Arc;

use futures::future::BoxFuture;
use quorate_api::config::Peer;
use quorate_core::id::FederationKey;
use tokio::sync::watch;

use crate::adapters::RootStore;
use crate::fault::Fault;
use crate::host::{Host, Site};
use crate::registry::Registry;
use crate::store::StateFolder;

/// The parts of the start of an agent that depend on its platform, in the order in which they are called.
pub trait Platform {
    /// The federations that have a record at this site.
    fn recorded<'a>(&'a self, state: &'a StateFolder) -> BoxFuture<'a, Result<Vec<FederationKey>, Fault>>;
    /// Where CA roots are stored beside the state folder; none if that folder is durable.
    fn root_store(&self) -> Option<Box<dyn RootStore>>;
    /// Creates the host that opens federations.
    fn host(&self, site: Site, recorded: &[FederationKey]) -> Arc<dyn Host>;
    /// The configured peers, with their later changes.
    fn peers(&self) -> watch::Receiver<Vec<Peer>>;
    /// Starts the tasks that pass specs to the registry, once all recorded federations are open.
    fn start(self: Box<Self>, site: Site, registry: Arc<Registry>);
}
