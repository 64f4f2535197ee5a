//! Keeps the addresses that DNS has named in a ConfigMap, for a replica that becomes active while DNS fails.

use k8s_openapi::api::core::v1::ConfigMap;
use kube::Client;
use kube::api::{Api, ListParams, Patch, PatchParams};
use quorate_agent::dns::MIN_TTL;
use quorate_agent::fault::Fault;
use quorate_agent::peers::directory::LOCATIONS;
use quorate_api::config::{Kubernetes, SiteConfig};
use quorate_link::durable;
use serde_json::json;

use crate::names;

fn config_map(client: &Client, section: &Kubernetes) -> (Api<ConfigMap>, String) {
    (Api::namespaced(client.clone(), section.namespace.as_str()), format!("{}-locations", section.service))
}

/// Copies the ConfigMap to the state folder.
pub(crate) async fn load(client: &Client, section: &Kubernetes, config: &SiteConfig) -> Result<(), Fault> {
    if config.discovery.is_none() {
        return Ok(());
    }
    let (maps, name) = config_map(client, section);
    let found = maps.list(&ListParams::default().fields(&format!("metadata.name={name}"))).await;
    let found = found.map_err(|error| Fault::from_error(&error))?.items.pop();
    let Some(text) = found.and_then(|map| map.data?.remove(LOCATIONS)) else { return Ok(()) };
    let written = durable::write_file(&config.state_dir.join(LOCATIONS), text.as_bytes(), durable::PRIVATE);
    written.map(drop).map_err(|error| Fault::from_error(&error))
}

/// Copies each change of the file to the ConfigMap, until dropped.
pub(crate) async fn store(client: &Client, section: &Kubernetes, config: &SiteConfig) {
    let ((maps, name), mut stored) = (config_map(client, section), None);
    while config.discovery.is_some() {
        tokio::time::sleep(MIN_TTL).await;
        let text = std::fs::read_to_string(config.state_dir.join(LOCATIONS)).ok();
        if text.is_none() || text == stored {
            continue;
        }
        let map = json!({
            "apiVersion": "v1", "kind": "ConfigMap", "data": {LOCATIONS: text},
            "metadata": {"name": name, "labels": {names::MANAGED_BY: names::QUORATE, names::KIND: "locations"}},
        });
        match maps.patch(&name, &PatchParams::apply(names::MANAGER).force(), &Patch::Apply(map)).await {
            Ok(_) => stored = text,
            Err(error) => tracing::debug!(%error, "cannot store the addresses of the peers"),
        }
    }
}
