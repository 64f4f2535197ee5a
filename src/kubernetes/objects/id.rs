//! The kinds of the objects of a federation.

use std::fmt;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Secret, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::ApiResource;
use quorate_api::config::Kubernetes;

use super::route;

/// A kind that the agent applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    StatefulSet,
    PodDisruptionBudget,
    Secret,
    EndpointSlice,
    Service,
    NetworkPolicy,
    TlsRoute,
}

/// An object in the namespace of a federation.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Id {
    pub(crate) kind: Kind,
    pub(crate) name: Box<str>,
}

impl Kind {
    /// Those that every site has.
    pub(crate) const BASIC: [Self; 5] =
        [Self::StatefulSet, Self::PodDisruptionBudget, Self::Secret, Self::EndpointSlice, Self::Service];

    pub(crate) fn named(self, name: &str) -> Id {
        Id { kind: self, name: name.into() }
    }

    /// None if the site does not use this kind, and may have no permission for it.
    pub(crate) fn resource(self, section: &Kubernetes) -> Option<ApiResource> {
        Some(match self {
            Self::StatefulSet => ApiResource::erase::<StatefulSet>(&()),
            Self::PodDisruptionBudget => ApiResource::erase::<PodDisruptionBudget>(&()),
            Self::Secret => ApiResource::erase::<Secret>(&()),
            Self::EndpointSlice => ApiResource::erase::<EndpointSlice>(&()),
            Self::Service => ApiResource::erase::<Service>(&()),
            Self::NetworkPolicy if section.network_policy => ApiResource::erase::<NetworkPolicy>(&()),
            Self::NetworkPolicy => return None,
            Self::TlsRoute => route::resource(&section.exposure)?.0,
        })
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind {
            Kind::TlsRoute => write!(f, "{} {}", route::KIND, self.name),
            kind => write!(f, "{kind:?} {}", self.name),
        }
    }
}
