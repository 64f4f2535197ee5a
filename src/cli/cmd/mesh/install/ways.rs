//! Proves from a pod that raft and the fallback of applications reach the other clusters.

use std::net::SocketAddr;
use std::time::Duration;

use quorate_core::doctor::{Finding, Severity};
use quorate_link::transport::dial::agent_name;
use serde_json::Value;

use super::progress::Progress;
use super::site::Site;
use super::{check, jobs, platform};
use crate::cmd::mesh::cluster::{items, text};
use crate::failure::Failure;

const DNS_TIMEOUT: Duration = Duration::from_secs(3);

/// The first address of some endpoints, as this machine resolves them.
pub(super) async fn resolve(endpoints: &[String]) -> Option<SocketAddr> {
    tokio::time::timeout(DNS_TIMEOUT, tokio::net::lookup_host(endpoints.first()?)).await.ok()?.ok()?.next()
}

/// What a way is for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    /// The entrance of a cluster, dialled directly.
    Raft,
    /// Its pods, where members are not exposed otherwise.
    Pods,
    /// Its entrance behind a Service, with this address.
    Fallback(SocketAddr),
}

struct Way {
    to: String,
    purpose: Purpose,
    addresses: String,
}

impl Way {
    fn finding(&self, site: &Site, error: &str) -> Finding {
        let (to, addresses) = (&self.to, &self.addresses);
        let (severity, check, message, remedy) = match self.purpose {
            Purpose::Raft => (
                Severity::Error,
                "raft",
                format!("a pod on the nodes of members does not reach {to} at {addresses}: {error}"),
                "permit outgoing TCP from those nodes and pods to that address (firewalls, NetworkPolicies, mesh.peerCIDRs there)".to_owned(),
            ),
            Purpose::Pods => (
                Severity::Warning,
                "raft",
                format!("a pod does not reach the pods of {to} at {addresses}, so members would not either: {error}"),
                "connect the networks of the pods, or use gateways: --set mesh.exposure.mode=Gateway".to_owned(),
            ),
            Purpose::Fallback(address) => (
                Severity::Warning,
                "fallback",
                format!("applications cannot fall back to {to}: a Service does not lead to {address}: {error}"),
                platform::fallback_remedy(site),
            ),
        };
        Finding { severity, check: check.to_owned(), place: site.name().to_owned(), message, remedy }
    }
}

/// Tries the ways from a site to all peers of its agent. Of those among `sites` more is known.
pub(super) async fn prove(site: &Site, sites: &[Site], progress: &Progress) -> Result<Vec<Finding>, Failure> {
    let (name, mut ways) = (check::name(site), Vec::new());
    let service = |number: usize| format!("{name}-{number}");
    for peer in site.cluster.agent(site.agents()).site().await?.peers {
        let (to, endpoints) = (peer.name, peer.endpoint.split(", ").map(str::to_owned).collect::<Vec<_>>());
        let other = sites.iter().find(|other| other.name() == to);
        let exposure = &other.unwrap_or(site).values["mesh"]["exposure"];
        if peer.endpoint.is_empty() || (other.is_none() && sites.len() > 1) {
            continue;
        }
        ways.push(Way { to: to.clone(), purpose: Purpose::Raft, addresses: endpoints.join(",") });
        if let Some(other) =
            other.filter(|_| exposure["mode"].as_str().is_none_or(|mode| mode == "PodNetwork"))
        {
            let selector = format!(
                "--selector=app.kubernetes.io/instance={},app.kubernetes.io/component=agent",
                other.cluster.release
            );
            let pods = other.cluster.get(&["pods", &selector]).await?;
            let address = |pod: &Value| {
                Some(SocketAddr::new(text(&pod["status"]["podIP"]).parse().ok()?, 8443).to_string())
            };
            let addresses: Vec<_> = items(&pods["items"]).filter_map(address).collect();
            ways.push(Way { to: to.clone(), purpose: Purpose::Pods, addresses: addresses.join(",") });
        }
        if let Some(address) = resolve(&endpoints).await.filter(|_| exposure["clients"] != "Local") {
            let addresses =
                format!("{}.{}.svc:{}", service(ways.len()), site.cluster.namespace, jobs::FALLBACK_PORT);
            ways.push(Way { to, purpose: Purpose::Fallback(address), addresses });
        }
    }
    if ways.is_empty() {
        return Ok(Vec::new());
    }
    let domain = text(&site.values["mesh"]["trustDomain"]);
    let arguments: Vec<_> =
        ways.iter().map(|way| format!("{}={}", agent_name(&way.to, domain), way.addresses)).collect();
    let beside = |job: &Value| {
        let services = ways.iter().enumerate().filter_map(|(number, way)| match way.purpose {
            Purpose::Fallback(address) => Some(jobs::fallback(job, &service(number), address)),
            Purpose::Raft | Purpose::Pods => None,
        });
        let policy = (site.values["networkPolicy"]["enabled"] == true).then(|| jobs::policy(job));
        services.flatten().chain(policy).collect()
    };
    let (_, output) =
        check::run(site, jobs::ways(site, &name, &arguments, progress.seconds()), beside, progress).await?;
    let errors = serde_json::from_str::<Vec<Option<String>>>(output.lines().last().unwrap_or_default());
    let Some(errors) = errors.ok().filter(|errors| errors.len() == ways.len()) else {
        return Ok(vec![Finding {
            severity: Severity::Warning,
            check: "raft".to_owned(),
            place: site.name().to_owned(),
            message: format!(
                "the ways to other clusters are not checked: the pod has printed {:?}",
                output.lines().next().unwrap_or_default()
            ),
            remedy: "use the image of this version of quorate, and a user who may read the logs of pods"
                .to_owned(),
        }]);
    };
    let failed: Vec<_> = ways.iter().zip(errors).filter_map(|(way, error)| Some((way, error?))).collect();
    let is_cut_off = |to: &str| failed.iter().any(|(way, _)| way.to == to && way.purpose == Purpose::Raft);
    let causes = failed.iter().filter(|(way, _)| way.purpose == Purpose::Raft || !is_cut_off(&way.to));
    Ok(causes.map(|(way, error)| way.finding(site, error)).collect())
}
