//! What the agent keeps of one of its objects: a thousand complete ones would need too much memory. Pure.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use k8s_openapi::api::apps::v1::StatefulSetSpec;
use k8s_openapi::api::core::v1::{Service, ServiceSpec};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ManagedFieldsEntry, ObjectMeta};
use kube::ResourceExt as _;
use kube::api::DynamicObject;
use quorate_api::config::{Kubernetes, Storage};
use quorate_api::crd;
use quorate_api::workload::Resources;
use quorate_core::federation::observed::MemberEndpoint;
use quorate_core::id::{ObjectName, Slot, ZoneName};
use serde::{Deserialize, Serialize};

use crate::names;
use crate::objects::{self, Kind, route, set};

/// The purpose of an object, with the fields that decisions depend on.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Role {
    /// The Service of a local member, with its last published addresses.
    Slot {
        slot: Slot,
        address: Option<IpAddr>,
        endpoint: Option<Box<MemberEndpoint>>,
    },
    Set(Box<Set>),
    /// The Secret of a member, with [`names::LAST_IMAGE`], [`names::LAST_VERSION`] and [`names::LAST_NAMES`].
    Member {
        image: Option<String>,
        version: Option<String>,
        names: Option<String>,
    },
    Budget {
        open: bool,
    },
    /// A Service for other sites, with only its ports and its status.
    Exposure(Box<Service>),
    /// Whether the gateway has accepted it, or else why not.
    Route(Result<(), String>),
    /// The Service of a remote member.
    Alias,
    /// A slice of a remote member, behind its own Service or as a fallback.
    Slice {
        member: String,
        fallback: bool,
        seq: u64,
        backends: Vec<SocketAddr>,
    },
    /// The client Service, the Secret of applications, or the NetworkPolicy.
    Shared,
    /// A high-water mark, or the Secret of a user. The controller writes these, and they outlive the federation.
    Kept,
}

/// The StatefulSet of a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Set {
    /// The image of etcd that was requested.
    pub(crate) image: Option<String>,
    pub(crate) storage: Option<Storage>,
    pub(crate) resources: Resources,
    pub(crate) history: History,
}

/// What became of the recommendations of an autoscaler; see [`names::RESOURCES`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct History {
    /// The resources before the last change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) previous: Option<Resources>,
    /// Those for which no pod had room, with the generation of the `FederatedEtcd` at that time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) refused: Option<(Resources, i64)>,
}

/// The fields that the agent owns, from its entry in `managedFields`.
///
/// The API server updates the entry's time only when its owner writes. A change by another client removes the changed
/// fields from the entry. Statuses, annotations of clouds and other fields that the agent does not set leave it alone.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Owned {
    /// Seconds since 1970.
    pub(super) written: i64,
    /// A hash of their names.
    pub(super) fields: u64,
}

impl Owned {
    fn of(metadata: &ObjectMeta) -> Self {
        let ours = |entry: &&ManagedFieldsEntry| {
            entry.manager.as_deref() == Some(names::MANAGER)
                && entry.subresource.is_none()
                && entry.operation.as_deref() == Some("Apply")
        };
        let Some(entry) = metadata.managed_fields.iter().flatten().find(ours) else { return Self::default() };
        let mut hasher = DefaultHasher::new();
        entry.fields_v1.as_ref().map(|fields| &fields.0).hash(&mut hasher);
        Self { written: entry.time.as_ref().map_or(0, |time| time.0.as_second()), fields: hasher.finish() }
    }
}

/// What this agent knows about its own writes of an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Applied {
    /// An earlier agent has written it.
    Never,
    /// A write has no answer yet, or another client has changed it.
    Unsure,
    /// It is what the body with this digest has made of it.
    As(u64),
}

/// One object.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Seen {
    pub(crate) uid: Box<str>,
    pub(crate) version: u64,
    pub(super) generation: Option<i64>,
    pub(super) owned: Owned,
    pub(crate) deleting: bool,
    /// It is a dependent of a `FederatedEtcd`, as all were up to quorate 0.3.
    pub(crate) dependent: bool,
    pub(crate) role: Arc<Role>,
    pub(crate) applied: Applied,
    /// Only the answer to a write at this time has shown it. The watch may have reported its deletion before.
    pub(crate) unconfirmed_ms: Option<u64>,
    /// The list that is being read contains it.
    pub(super) listed: bool,
}

/// The `resourceVersion`. Those of one resource can be compared.
pub(super) fn version(metadata: &ObjectMeta) -> u64 {
    metadata.resource_version.as_deref().and_then(|text| text.parse().ok()).unwrap_or_default()
}

impl Seen {
    /// None if the object is none that the agent writes for this federation, whatever its labels are.
    pub(crate) fn of(kind: Kind, object: &DynamicObject, of: &ObjectName, site: &Kubernetes) -> Option<Self> {
        Some(Self {
            role: role(kind, object, of, site)?.into(),
            uid: object.uid()?.into(),
            version: version(&object.metadata),
            generation: object.metadata.generation,
            owned: Owned::of(&object.metadata),
            deleting: object.metadata.deletion_timestamp.is_some(),
            dependent: object.owner_references().iter().any(|owner| owner.kind == crd::KIND),
            applied: Applied::Never,
            unconfirmed_ms: None,
            listed: true,
        })
    }
}

fn role(kind: Kind, object: &DynamicObject, federation: &ObjectName, site: &Kubernetes) -> Option<Role> {
    let label = |name| object.labels().get(name).map(String::as_str);
    let annotation = |name| object.annotations().get(name);
    let (name, member, spec) = (object.name_any(), label(names::MEMBER), &object.data["spec"]);
    let is_of_member = member == Some(name.as_str());
    Some(match (kind, label(names::KIND)) {
        (Kind::StatefulSet, _) if is_of_member => {
            let spec = StatefulSetSpec::deserialize(spec).ok()?;
            let history = annotation(names::RESOURCES).and_then(|text| serde_json::from_str(text).ok());
            Role::Set(Box::new(Set {
                image: set::image(&spec.template),
                storage: set::made_with(&spec),
                resources: set::resources_of(spec.template.spec.as_ref()),
                history: history.unwrap_or_default(),
            }))
        }
        (Kind::PodDisruptionBudget, _) if is_of_member => Role::Budget { open: spec["minAvailable"] != 1 },
        (Kind::Secret, Some("member")) if name == names::member(member?) => Role::Member {
            image: annotation(names::LAST_IMAGE).cloned(),
            version: annotation(names::LAST_VERSION).cloned(),
            names: annotation(names::LAST_NAMES).cloned(),
        },
        (Kind::Secret, Some("highwater" | "user")) => Role::Kept,
        (Kind::Secret, _) if name == names::client_secret(federation) => Role::Shared,
        (Kind::EndpointSlice, Some(kind @ (names::ALIAS | names::FALLBACK))) => Role::Slice {
            member: member?.to_owned(),
            fallback: kind == names::FALLBACK,
            seq: annotation(names::SEQ).and_then(|text| text.parse().ok()).unwrap_or_default(),
            backends: objects::backends(&EndpointSlice::deserialize(&object.data).ok()?),
        },
        (Kind::Service, Some(names::ALIAS)) if is_of_member => Role::Alias,
        (Kind::Service, Some(names::EXPOSURE)) => Role::Exposure(Box::new(Service {
            spec: Some(ServiceSpec {
                ports: Vec::deserialize(&spec["ports"]).ok(),
                ..ServiceSpec::default()
            }),
            status: Deserialize::deserialize(&object.data["status"]).ok(),
            ..Service::default()
        })),
        (Kind::Service, _) if is_of_member => {
            let (site, ordinal) = Slot::parse_name(federation, &name)?;
            Role::Slot {
                slot: Slot { site, ordinal, zone: ZoneName::new(annotation(names::ZONE)?).ok()? },
                address: spec["clusterIP"].as_str().and_then(|address| address.parse().ok()),
                endpoint: annotation(names::ENDPOINT).and_then(|text| serde_json::from_str(text).ok()),
            }
        }
        (Kind::Service, _) if name == names::clients(federation) => Role::Shared,
        (Kind::NetworkPolicy, _) if name == names::policy(federation) => Role::Shared,
        (Kind::TlsRoute, _) => {
            Role::Route(route::accepted(&object.data["status"], route::resource(&site.exposure)?.1))
        }
        _ => return None,
    })
}
