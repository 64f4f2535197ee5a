//! The disruption budgets: a node drain evicts no member until the federation can tolerate it (docs/internals/rules.md).

use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use quorate_core::id::{FederationKey, Slot};

use crate::names;

/// The budget of one member. Each has its own, since the token that permits an eviction is for exactly one voter.
///
/// Kubernetes does not know the voters at other sites, so a budget permits nothing by default. While an eviction is
/// permitted it includes a member that is not ready: otherwise a drain would wait permanently for a broken one.
pub(crate) fn member(of: &FederationKey, slot: &Slot, admitted: bool) -> PodDisruptionBudget {
    let name = &of.name;
    PodDisruptionBudget {
        metadata: super::metadata(of, slot.name(name).to_string(), names::slot_labels(name, slot)),
        spec: Some(PodDisruptionBudgetSpec {
            min_available: Some(IntOrString::Int(i32::from(!admitted))),
            selector: Some(LabelSelector {
                match_labels: Some(names::selector(name, slot)),
                match_expressions: None,
            }),
            unhealthy_pod_eviction_policy: Some(
                if admitted { "AlwaysAllow" } else { "IfHealthyBudget" }.to_owned(),
            ),
            ..PodDisruptionBudgetSpec::default()
        }),
        ..PodDisruptionBudget::default()
    }
}
