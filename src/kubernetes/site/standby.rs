//! The standby replicas: agents that wait for the Lease keep copies of the site's backups (docs/internals/backup.md).

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kube::api::{Api, ListParams};
use kube::{Client, ResourceExt as _};
use quorate_agent::fault::Fault;
use quorate_agent::host::Site;
use quorate_agent::peers::Standby;
use quorate_api::config::{Kubernetes, SiteConfig};
use quorate_link::causes::chain;
use quorate_link::identity::Identity;
use quorate_link::repeats::Failing;
use quorate_link::shutdown::Shutdown;
use quorate_link::transport::dial;

use crate::site;

/// Interval between two lists of the pods, and between two attempts to start.
const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// Interval of checks for rotated roots: copies fail while this replica has other ones than the active agent.
const ROOTS_INTERVAL: Duration = Duration::from_secs(30);

/// Keeps copies until `shutdown` is signalled. Never ends by itself: a failure must not end the wait for the Lease.
pub(crate) async fn run(
    client: &Client,
    section: &Kubernetes,
    config: &Arc<SiteConfig>,
    executable: &Path,
    shutdown: &Shutdown,
) {
    let begin = async || {
        site::load(client, section, config).await?;
        quorate_agent::run_standby(config, executable, shutdown)
            .await
            .map_err(|error| Fault::from_error(&error))
    };
    let failing = Failing::default();
    while let Err(fault) = begin().await {
        if failing.is_new(&fault.to_string()) {
            tracing::warn!(%fault, "this standby replica cannot keep copies of backups yet");
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    loop {
        tokio::time::sleep(ROOTS_INTERVAL).await;
        if let Err(fault) = site::load_roots(client, section, config).await {
            tracing::debug!(%fault, "cannot check whether the roots of this site were rotated");
        }
    }
}

/// Keeps the mesh's list of standby replicas current; never ends.
pub(crate) async fn follow(client: Client, section: Kubernetes, site: Site) {
    let pods: Api<Pod> = Api::namespaced(client, section.namespace.as_str());
    let agents = ListParams::default().labels("app.kubernetes.io/component=agent").match_any();
    let mut known = BTreeMap::new();
    loop {
        match pods.list(&agents).await {
            Ok(list) => {
                let (set, here) = (section.service.as_str(), site.config.address);
                let node = |pod: &Pod| pod.spec.as_ref()?.node_name.clone();
                let own = list.iter().find(|pod| address(pod) == Some(here)).and_then(node);
                let placed = |pod| {
                    let (name, address) = other(pod, set, here)?;
                    Some((name, (address, node(pod).filter(|node| Some(node) != own.as_ref()))))
                };
                let found: BTreeMap<_, _> = list.iter().filter_map(placed).collect();
                if found != known {
                    site.mesh.set_standbys(Arc::new(
                        found.iter().filter_map(|found| channel_to(&site, found)).collect(),
                    ));
                    known = found;
                }
            }
            Err(error) => tracing::debug!(error = chain(&error), "cannot list the standby replicas"),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn address(pod: &Pod) -> Option<IpAddr> {
    pod.status.as_ref()?.pod_ip.as_ref()?.parse().ok()
}

/// The name and the address of an agent of the same `StatefulSet` that is not this one.
fn other(pod: &Pod, set: &str, here: IpAddr) -> Option<(String, IpAddr)> {
    let name = pod.name_any();
    let ordinal = name.strip_prefix(set)?.strip_prefix('-')?;
    let address = address(pod)?;
    let leaves = pod.metadata.deletion_timestamp.is_some();
    (ordinal.parse::<u32>().is_ok() && address != here && !leaves).then_some((name, address))
}

/// Each replica listens on the same port, and has a certificate of the same site.
fn channel_to(
    site: &Site,
    (pod, (address, node)): (&String, &(IpAddr, Option<String>)),
) -> Option<(String, Standby)> {
    let address = SocketAddr::new(*address, site.config.ports.agent).to_string();
    let identity = Identity::agent(site.config.site.to_string());
    let channel = dial::connect(&address, &site.tls, identity);
    channel
        .inspect_err(|error| tracing::warn!(pod, error = chain(error), "cannot connect"))
        .ok()
        .map(|channel| (pod.clone(), Standby { channel, node: node.clone() }))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_other_agents_of_the_own_set_keep_copies() {
        let pod = |name: &str, address: &str, leaves: Option<&str>| -> Pod {
            serde_json::from_value(json!({
                "metadata": {"name": name, "deletionTimestamp": leaves},
                "status": {"podIP": address},
            }))
            .unwrap()
        };
        let here = "10.0.0.1".parse().unwrap();
        let other =
            |name, address, leaves| other(&pod(name, address, leaves), "q", here).map(|(name, _)| name);
        assert_eq!(other("q-1", "10.0.0.2", None), Some("q-1".to_owned()));
        assert_eq!(other("q-0", "10.0.0.1", None), None, "this one");
        assert_eq!(other("q-east-1", "10.0.0.2", None), None, "a release of another name");
        assert_eq!(other("q-1", "10.0.0.2", Some("2026-01-01T00:00:00Z")), None, "it leaves");
    }
}
