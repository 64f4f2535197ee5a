//! A gateway of the Gateway API: two processes of Traefik on the first node of a cluster, behind a load balancer.

use std::time::Duration;

use anyhow::{Context as _, Result};
use serde_json::json;
use tokio::process::{Child, Command};

use crate::cluster::{Cluster, namespace, until};

/// The name of the `Gateway` and of its Service.
pub(crate) const NAME: &str = "edge";
const PORT: u16 = 9443;

/// The replicas, which run until they are dropped.
pub(crate) struct Traefik(Vec<Child>);

/// Both replicas need the port of the listener, so each has an address of the node for itself.
fn address(cluster: &Cluster, replica: usize) -> String {
    format!("10.99.{}.{}", 100 + cluster.index, replica + 1)
}

impl Traefik {
    pub(crate) async fn start(cluster: &Cluster) -> Result<Self> {
        const API: &str = "gateway.networking.k8s.io/v1";
        cluster.define("gateway-api").await?;
        let metadata = json!({"name": NAME, "namespace": namespace()});
        let listener = json!({
            "name": "etcd", "port": PORT, "protocol": "TLS", "tls": {"mode": "Passthrough"}, "allowedRoutes": {"namespaces": {"from": "All"}},
        });
        for object in [
            json!({"apiVersion": API, "kind": "GatewayClass", "metadata": {"name": NAME}, "spec": {"controllerName": "traefik.io/gateway-controller"}}),
            json!({"apiVersion": API, "kind": "Gateway", "metadata": metadata, "spec": {"gatewayClassName": NAME, "listeners": [listener]}}),
            json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": {"type": "LoadBalancer", "ports": [{"port": PORT}]}}),
        ] {
            cluster.apply(&object.to_string()).await?;
        }
        let (program, mut traefik) = (cluster.third_party("traefik").await?, Self(Vec::new()));
        for address in [0, 1].map(|replica| address(cluster, replica)) {
            let script = format!(
                "ip address replace {address}/32 dev lo && exec \"$0\" --global.checkNewVersion=false --entryPoints.etcd.address={address}:{PORT} \
                 --providers.kubernetesGateway.statusAddress.service.name={NAME} --providers.kubernetesGateway.statusAddress.service.namespace={}",
                namespace()
            );
            let mut command = Command::new("nsenter");
            command
                .arg(format!("--net={}", cluster.network().display()))
                .args(["sh", "-c", &script, &program]);
            traefik.0.push(command.env("KUBECONFIG", cluster.own_kubeconfig()?).kill_on_drop(true).spawn()?);
        }
        traefik.register(cluster).await?;
        until("the address of the gateway", Duration::from_mins(2), async || {
            let found = cluster
                .kubectl(&["get", "gateway", NAME, "-n", namespace(), "-o", "jsonpath={.status.addresses}"])
                .await?;
            Ok((!found.is_empty()).then_some(()))
        })
        .await?;
        Ok(traefik)
    }

    /// Kills a replica, and removes it from the Service as a failed probe would.
    pub(crate) async fn kill_one(&mut self, cluster: &Cluster) -> Result<()> {
        self.0.pop().context("no replica")?.kill().await?;
        self.register(cluster).await
    }

    async fn register(&self, cluster: &Cluster) -> Result<()> {
        let endpoints: Vec<_> = (0..self.0.len())
            .map(|replica| json!({"addresses": [address(cluster, replica)], "conditions": {"ready": true}}))
            .collect();
        let slice = json!({
            "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
            "metadata": {"name": NAME, "namespace": namespace(), "labels": {"kubernetes.io/service-name": NAME}},
            "ports": [{"port": PORT}], "endpoints": endpoints,
        });
        cluster.apply(&slice.to_string()).await
    }
}
