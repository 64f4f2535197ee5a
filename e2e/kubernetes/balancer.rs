//! Load balancers as clouds have them: with a name, with another address one day, and slow to learn their targets.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result};
use quorate_link::clock::Clock;
use serde_json::{Value, json};

use crate::cluster::{Cluster, SYSTEM, namespace, until};
use crate::ports::GATEWAY_PORT;

fn service(name: &str, spec: &Value) -> String {
    json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name, "namespace": namespace()}, "spec": spec}).to_string()
}

fn slice(name: &str, addresses: &[String]) -> String {
    let labels =
        json!({"kubernetes.io/service-name": name, "endpointslice.kubernetes.io/managed-by": "quorate.test"});
    let endpoints: Value = addresses.iter().map(|address| json!({"addresses": [address]})).collect();
    json!({
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
        "metadata": {"name": name, "namespace": namespace(), "labels": labels},
        "ports": [{"port": GATEWAY_PORT}], "endpoints": endpoints,
    })
    .to_string()
}

/// The DNS name of the gateway of a cluster.
pub(crate) fn name(of: &Cluster) -> String {
    format!("lb-{}.{}.svc.cluster.local", of.name, namespace())
}

/// Gives that name an address in all clusters.
pub(crate) async fn publish(clusters: &[Cluster], of: &Cluster, address: &str) -> Result<()> {
    let name = format!("lb-{}", of.name);
    let objects = service(&name, &json!({"clusterIP": "None"})) + &slice(&name, &[address.to_owned()]);
    for cluster in clusters {
        cluster.apply(&objects).await?;
    }
    Ok(())
}

/// An address of the cluster that no load balancer has.
pub(crate) fn spare(cluster: &Cluster) -> String {
    format!("{}.250", cluster.gateway().rsplit_once('.').unwrap_or_default().0)
}

/// Moves the load balancer of the gateway to an address. Its connections end without a word.
pub(crate) async fn readdress(cluster: &Cluster, address: &str) -> Result<()> {
    let status = json!({"status": {"loadBalancer": {"ingress": [{"ip": address}]}}}).to_string();
    let patch = [
        "patch",
        "service/quorate-gateway",
        "-n",
        SYSTEM,
        "--subresource=status",
        "--type=merge",
        "-p",
        &status,
    ];
    cluster.kubectl(&patch).await.map(drop)
}

/// Creates another load balancer for the gateway, without targets. Returns its address.
pub(crate) async fn create_late(cluster: &Cluster) -> Result<String> {
    cluster
        .apply(&service("late", &json!({"type": "LoadBalancer", "ports": [{"port": GATEWAY_PORT}]})))
        .await?;
    until("an address", Duration::from_mins(2), async || {
        let service = cluster.get(namespace(), "service", "late").await?.context("no Service")?;
        Ok(service["status"]["loadBalancer"]["ingress"][0]["ip"].as_str().map(str::to_owned))
    })
    .await
}

/// Its targets are the pods of the gateway that are ready now, and later ones once they have been ready for `delay`. It
/// drops a pod as soon as that is deleted. Ends only with an error.
pub(crate) async fn learn(cluster: &Cluster, delay: Duration) -> Result<()> {
    let (mut ready_since, mut written) = (BTreeMap::<String, Option<Clock>>::new(), None);
    loop {
        let mut targets = Vec::new();
        for name in cluster.names(SYSTEM, "pod", "app.kubernetes.io/component=gateway").await? {
            let pod = cluster.get(SYSTEM, "pod", &name).await?.unwrap_or_default();
            if pod["status"]["containerStatuses"][0]["ready"] == true
                && pod["metadata"]["deletionTimestamp"].is_null()
            {
                let since =
                    ready_since.entry(name).or_insert_with(|| written.as_ref().map(|_| Clock::start()));
                if since.is_none_or(|since| since.elapsed() >= delay) {
                    targets.extend(pod["status"]["podIP"].as_str().map(str::to_owned));
                }
            }
        }
        if written.as_ref() != Some(&targets) {
            eprintln!("the load balancer of {} leads to {targets:?}", cluster.name);
            cluster.apply(&slice("late", &targets)).await?;
            written = Some(targets);
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}
