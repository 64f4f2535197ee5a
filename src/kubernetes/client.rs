//! The client of the API server, and what all of its callers need.

use std::time::Duration;

use kube::Client;
use kube::api::{Api, ApiResource, GroupVersionKind};
use kube::client::ClientBuilder;
use quorate_agent::fault::Fault;
use quorate_api::config::Kubernetes;
use quorate_api::crd;
use quorate_core::id::ObjectName;
use quorate_core::reason::{Code, Reason};
use quorate_link::clock::{self, Clock};
use tower::limit::ConcurrencyLimitLayer;
use tower::timeout::TimeoutLayer;

/// Timeout for connecting and writing to the API server: one that is reachable accepts both within this time.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for an answer: the API server's own default limit for a request (`--request-timeout`).
const RESPONSE_TIMEOUT: Duration = Duration::from_mins(1);
/// Concurrent requests per client.
const AT_ONCE: usize = 32;
/// A client with its own connections. The number of concurrent requests is limited: a thousand federations that start
/// at the same time would keep a thousand connections.
pub(crate) async fn client() -> Result<Client, Fault> {
    let mut config = kube::Config::infer().await.map_err(|error| Fault::from_error(&error))?;
    (config.connect_timeout, config.write_timeout) = (Some(CONNECT_TIMEOUT), Some(CONNECT_TIMEOUT));
    let builder = ClientBuilder::try_from(config).map_err(|error| Fault::from_error(&error))?;
    // Limits the time until an answer begins. A watch answers immediately too, so it is not cut off.
    let answers = TimeoutLayer::new(RESPONSE_TIMEOUT);
    Ok(builder.with_layer(&answers).with_layer(&ConcurrencyLimitLayer::new(AT_ONCE)).build())
}

/// One API handle for each configured namespace, or one for the whole Kubernetes cluster.
pub(crate) fn apis<K>(client: &Client, section: &Kubernetes) -> Vec<(Option<String>, Api<K>)>
where
    K: kube::Resource<DynamicType = (), Scope = k8s_openapi::NamespaceResourceScope>,
{
    if section.watch.is_empty() {
        return vec![(None, Api::all(client.clone()))];
    }
    let one = |namespace: &ObjectName| {
        (Some(namespace.to_string()), Api::namespaced(client.clone(), namespace.as_str()))
    };
    section.watch.iter().map(one).collect()
}

/// The same for a kind that has no type of its own.
pub(crate) fn dynamic_apis<K>(client: &Client, section: &Kubernetes, resource: &ApiResource) -> Vec<Api<K>>
where
    K: kube::Resource<DynamicType = ApiResource, Scope = kube::core::DynamicResourceScope>,
{
    if section.watch.is_empty() {
        return vec![Api::all_with(client.clone(), resource)];
    }
    section
        .watch
        .iter()
        .map(|namespace| Api::namespaced_with(client.clone(), namespace.as_str(), resource))
        .collect()
}

/// The cause in a refusal to create an object, because its namespace is being deleted.
const TERMINATING: &str = "NamespaceTerminating";
/// Converts an API server error. A namespace that is being deleted has its own reason, since it accepts no objects.
pub(crate) fn refusal(error: &kube::Error) -> Fault {
    let kube::Error::Api(status) = error else { return Fault::from_error(error) };
    let mut fault = Fault::new(format!("{} ({} {})", status.message, status.code, status.reason));
    let mut causes = status.details.iter().flat_map(|details| &details.causes);
    let ends = causes.find(|cause| cause.reason == TERMINATING);
    fault.problem = ends.map(|cause| Reason::new(Code::NamespaceTerminating).detail(cause.message.as_str()));
    fault
}

/// The resource of `FederatedEtcd`, read without a schema, so that a malformed object does not hide the others.
pub fn resource() -> ApiResource {
    let (group, version) = crd::API_VERSION.split_once('/').unwrap_or((crd::GROUP, "v1alpha1"));
    let kind = GroupVersionKind::gvk(group, version, crd::KIND);
    ApiResource::from_gvk_with_plural(&kind, crd::PLURAL)
}

/// The current time in the format of conditions.
pub fn now() -> String {
    clock::rfc3339(Clock::unix_seconds())
}
