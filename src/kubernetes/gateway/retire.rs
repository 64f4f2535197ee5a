//! Removes a gateway that its Helm release has left behind, once no member needs it.
//!
//! `helm uninstall` keeps the gateway, because raft between the clusters needs it. Its load balancer and its pods must
//! not cost money for longer.

use std::time::Duration;

use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::DeleteParams;
use kube::{Api, Client};
use quorate_link::causes::chain;
use quorate_link::repeats::Failing;

/// Interval of checks. A release is gone if two in a row do not find it, so one that is installed again at once keeps
/// its address.
const INTERVAL: Duration = Duration::from_secs(15);

/// Runs until the gateway with this name, in the namespace of the client, is deleted.
///
/// Its budget stands for the release: Helm does not keep that.
pub(super) async fn when_unused(client: Client, name: &str, is_used: impl Fn() -> bool) {
    let (budgets, failing) =
        (Api::<PodDisruptionBudget>::default_namespaced(client.clone()), Failing::default());
    let mut was_gone = false;
    loop {
        tokio::time::sleep(INTERVAL).await;
        let check = async {
            let is_gone = !is_used() && budgets.get_metadata_opt(name).await?.is_none() && !is_used();
            let is_due = std::mem::replace(&mut was_gone, is_gone) && is_gone;
            if is_due {
                tracing::warn!(
                    name,
                    "its release is gone and no member needs it; the gateway deletes itself"
                );
                let parameters = DeleteParams::background();
                match Api::<Service>::default_namespaced(client.clone()).delete(name, &parameters).await {
                    Err(kube::Error::Api(status)) if status.code == 404 => {}
                    deleted => drop(deleted?),
                }
                Api::<Deployment>::default_namespaced(client.clone()).delete(name, &parameters).await?;
            }
            Ok::<_, kube::Error>(is_due)
        };
        match check.await {
            Ok(true) => return,
            Err(error) if failing.is_new(&chain(&error)) => {
                tracing::warn!(error = chain(&error), "the gateway will not delete itself after its release");
            }
            Ok(false) | Err(_) => {}
        }
    }
}
