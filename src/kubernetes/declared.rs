//! A `FederatedEtcd`, parsed once: no other part of the agent reads its JSON. Pure.

use std::sync::Arc;

use kube::ResourceExt as _;
use kube::api::DynamicObject;
use quorate_agent::manifests::misfit;
use quorate_api::config::{Kubernetes, SiteConfig};
use quorate_api::crd::{self, ClientTlsStatus};
use quorate_api::manifest::{self, Manifest};
use quorate_core::id::{FederationKey, ObjectName};
use serde::Deserialize as _;
use serde_json::{Value, json};

use crate::names;

/// One state of a `FederatedEtcd`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Declared {
    pub(crate) uid: String,
    pub(crate) generation: Option<i64>,
    /// The spec, or why it is rejected.
    pub(crate) manifest: Result<Arc<Manifest>, String>,
    pub(crate) deleting: bool,
    /// See [`names::ORPHAN`].
    pub(crate) orphan: bool,
    /// The position of the agent's finalizer.
    pub(crate) finalizer: Option<usize>,
    /// See [`names::RECONCILE`].
    pub(crate) reconcile: Option<String>,
    /// See [`names::INITIAL`]; none if `spec.restore` decides instead.
    pub(crate) initial: Option<String>,
    pub(crate) client_tls: Option<Box<ClientTlsStatus>>,
}

pub(crate) fn key(object: &DynamicObject) -> Option<FederationKey> {
    let namespace = ObjectName::new(&object.namespace()?).ok()?;
    Some(FederationKey { namespace, name: ObjectName::new(&object.name_any()).ok()? })
}

/// Parses the object like a file: with the same fields, the same checks and the same messages.
fn parse(object: &DynamicObject, config: &SiteConfig) -> Result<Arc<Manifest>, String> {
    let text = json!({
        "apiVersion": crd::API_VERSION,
        "kind": crd::KIND,
        "metadata": {
            "namespace": object.namespace(), "name": object.name_any(),
            "annotations": {
                manifest::PAUSE: object.annotations().get(manifest::PAUSE),
                manifest::WAVE: object.annotations().get(manifest::WAVE),
            },
        },
        "spec": object.data.get("spec").unwrap_or(&Value::Null),
    });
    let mut all = manifest::parse(&text.to_string()).map_err(|error| {
        let problems = error.problems.iter().map(|problem| format!("{}: {}", problem.path, problem.message));
        problems.collect::<Vec<_>>().join("; ")
    })?;
    let manifest = all.pop().ok_or("nothing in it")?;
    misfit(&(config.site.clone(), config.zones.clone()), &manifest).map_or_else(|| Ok(manifest.into()), Err)
}

impl Declared {
    /// Reads an object. Most events are writes of the status, and share the manifest with the state `before`.
    pub(crate) fn read(object: &DynamicObject, config: &SiteConfig, before: Option<&Self>) -> Self {
        let annotation = |name| object.annotations().get(name);
        let is_true = |name| annotation(name).is_some_and(|value| value == "true");
        let (uid, generation) = (object.uid().unwrap_or_default(), object.metadata.generation);
        let same = before.filter(|before| (&before.uid, before.generation) == (&uid, generation));
        let annotated =
            (is_true(manifest::PAUSE), manifest::wave(annotation(manifest::WAVE).map(String::as_str)));
        let known = same.and_then(Self::valid).filter(|known| (known.paused, Some(known.wave)) == annotated);
        Self {
            manifest: known.map_or_else(|| parse(object, config), |known| Ok(Arc::clone(known))),
            uid,
            generation,
            deleting: object.metadata.deletion_timestamp.is_some(),
            orphan: is_true(names::ORPHAN),
            finalizer: object.finalizers().iter().position(|held| held == names::FINALIZER),
            reconcile: annotation(names::RECONCILE).cloned(),
            initial: annotation(names::INITIAL).filter(|_| object.data["spec"]["restore"].is_null()).cloned(),
            client_tls: Box::deserialize(&object.data["status"]["clientTls"]).ok(),
        }
    }

    pub(crate) fn valid(&self) -> Option<&Arc<Manifest>> {
        self.manifest.as_ref().ok()
    }
}

/// The configuration for the local members of a federation: that of the site, overridden by the spec.
pub(crate) fn section(config: &SiteConfig, site: &Kubernetes, manifest: Option<&Manifest>) -> Kubernetes {
    manifest.map_or_else(|| site.clone(), |manifest| manifest.workloads.at(&config.site, site))
}
