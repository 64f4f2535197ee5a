//! Where other sites enter this one, according to a Service or a `Gateway`. Pure.

use k8s_openapi::api::core::v1::Node;
use serde_json::Value;

/// Hosts that share a port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entrance {
    /// IP addresses and host names; none until the Kubernetes cluster has assigned one.
    pub hosts: Vec<String>,
    /// The port.
    pub port: u16,
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

impl Entrance {
    /// That of a Service with one port. `nodes` is a list of the nodes.
    pub fn of_service(service: &Value, nodes: &Value) -> Option<Self> {
        let (hosts, field) = if service["spec"]["type"] == "NodePort" {
            let nodes: Vec<Node> = serde_json::from_value(nodes.clone()).unwrap_or_default();
            (
                super::exposure::few(&nodes.iter().collect::<Vec<_>>())
                    .iter()
                    .map(ToString::to_string)
                    .collect(),
                "nodePort",
            )
        } else {
            let host = |ingress: &Value| {
                ["ip", "hostname"].iter().find_map(|field| Some(ingress[field].as_str()?.to_owned()))
            };
            (items(&service["status"]["loadBalancer"]["ingress"]).filter_map(host).collect(), "port")
        };
        Some(Self { hosts, port: service["spec"]["ports"][0][field].as_u64()?.try_into().ok()? })
    }

    /// That of a listener of a `Gateway`; none unless it passes TLS through.
    pub fn of_listener(gateway: &Value, name: &str) -> Option<Self> {
        let listener = items(&gateway["spec"]["listeners"])
            .find(|listener| listener["name"] == name && listener["tls"]["mode"] == "Passthrough")?;
        let hosts = items(&gateway["status"]["addresses"])
            .filter_map(|address| Some(address["value"].as_str()?.to_owned()));
        Some(Self { hosts: hosts.collect(), port: listener["port"].as_u64()?.try_into().ok()? })
    }

    /// The same port at a configured host, if there is one.
    #[must_use]
    pub fn at(self, host: Option<&str>) -> Self {
        Self { hosts: host.map_or(self.hosts, |host| vec![host.to_owned()]), ..self }
    }

    /// Each host with the port, as the endpoints of a peer.
    pub fn endpoints(&self) -> Vec<String> {
        let port = self.port;
        let endpoint = |host: &String| {
            if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
        };
        self.hosts.iter().map(endpoint).collect()
    }
}

#[test]
fn each_kind_of_object_names_its_endpoint() {
    use serde_json::json;
    let nodes = json!([{"status": {"conditions": [{"type": "Ready", "status": "True"}], "addresses": [{"type": "InternalIP", "address": "10.0.0.1"}]}}]);
    let service = |kind, ingress| {
        let spec = json!({"type": kind, "ports": [{"port": 8443, "nodePort": 30001}]});
        Entrance::of_service(&json!({"spec": spec, "status": {"loadBalancer": {"ingress": ingress}}}), &nodes)
            .unwrap()
    };
    assert_eq!(service("LoadBalancer", json!([])).endpoints(), [""; 0]);
    assert_eq!(service("LoadBalancer", json!([{"ip": "fd00::1"}])).endpoints(), ["[fd00::1]:8443"]);
    assert_eq!(
        service("LoadBalancer", json!([{"hostname": "lb.test"}, {"ip": "192.0.2.2"}])).endpoints(),
        ["lb.test:8443", "192.0.2.2:8443"]
    );
    assert_eq!(service("NodePort", json!([])).endpoints(), ["10.0.0.1:30001"]);
    assert_eq!(service("ClusterIP", json!([])).at(Some("nat.test")).endpoints(), ["nat.test:8443"]);
    let listeners =
        ["Terminate", "Passthrough"].map(|mode| json!({"name": mode, "port": 443, "tls": {"mode": mode}}));
    let gateway =
        json!({"spec": {"listeners": listeners}, "status": {"addresses": [{"value": "192.0.2.1"}]}});
    assert_eq!(Entrance::of_listener(&gateway, "Terminate"), None);
    assert_eq!(Entrance::of_listener(&gateway, "Passthrough").unwrap().endpoints(), ["192.0.2.1:443"]);
}
