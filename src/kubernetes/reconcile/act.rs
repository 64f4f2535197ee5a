//! Takes the steps of a plan. The answer to each write goes into the cache, which the watch may update much later.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{LimitRange, Pod, Secret};
use kube::api::{Api, DeleteParams, DynamicObject, ListParams, Patch, PatchParams};
use kube::core::Status;
use quorate_agent::fault::Fault;
use quorate_api::crd::{self, ClientTlsStatus};
use quorate_core::federation::observed::MemberEndpoint;
use quorate_core::id::FederationKey;
use serde_json::{Value, json};

use super::Context;
use super::calls::{Answer, Call, Local, Reply};
use super::plan::{Body, Object, Step};
use crate::client::{refusal, resource};
use crate::names;
use crate::objects::{Id, Kind};
use crate::watch::objects::{Applied, Role, Seen};

/// What has become of some steps.
#[derive(Default)]
pub(super) struct Outcome {
    pub(super) answers: Vec<Answer>,
    /// The step at which they have ended.
    pub(super) failed: Option<(Step, Fault)>,
}

/// Whether an object was deleted, or replaced by another one of the same name.
fn is_another(status: &Status) -> bool {
    let mut causes = status.details.iter().flat_map(|details| &details.causes);
    [404, 409].contains(&status.code) || causes.any(|cause| cause.field == "metadata.uid")
}

/// Success also if the object does not exist.
pub(super) fn unless_missing<T>(result: kube::Result<T>) -> Result<Option<T>, Fault> {
    match result {
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(None),
        result => result.map(Some).map_err(|error| refusal(&error)),
    }
}

impl Context {
    /// Takes steps in order, until one fails.
    pub(super) async fn act(
        self: Arc<Self>,
        of: FederationKey,
        local: Arc<dyn Local>,
        steps: Vec<Step>,
    ) -> Outcome {
        let mut outcome = Outcome::default();
        for step in steps {
            let done = match &step {
                Step::Apply(object) => {
                    self.apply(&of, &*local, object).await.map_err(|fault| fault.of(&object.id))
                }
                Step::Delete(id) => self.delete(&of, id).await.map_err(|fault| fault.of(id)),
                Step::Disown(id) => self.disown(&of, id).await.map_err(|fault| fault.of(id)),
                Step::Publish(id, endpoint) => {
                    self.publish(&of, id, endpoint.as_ref()).await.map_err(|fault| fault.of(id))
                }
                Step::Call(call) => Box::pin(self.call(&of, &local, call)).await.map(|reply| {
                    let at_ms = self.cache.objects.clock.now_ms();
                    outcome.answers.push(Answer { call: call.clone(), reply, at_ms });
                }),
                // They are resolved before.
                Step::After(_) | Step::Wait(_) | Step::Fail(_) => Ok(()),
            };
            if let Err(fault) = done {
                outcome.failed = Some((step, fault));
                break;
            }
        }
        outcome
    }

    pub(super) fn objects(&self, of: &FederationKey, kind: Kind) -> Result<Api<DynamicObject>, Fault> {
        let resource =
            kind.resource(&self.site).ok_or_else(|| Fault::new("this site has no such objects"))?;
        Ok(Api::namespaced_with(self.api.client.clone(), of.namespace.as_str(), &resource))
    }

    fn federations(&self, of: &FederationKey) -> Api<DynamicObject> {
        Api::namespaced_with(self.api.client.clone(), of.namespace.as_str(), &resource())
    }

    /// Announces a request that may take effect without an answer, and returns what was known before.
    fn doubt(&self, of: &FederationKey, id: &Id) -> Option<Seen> {
        let before = self.cache.objects.of(of).all.get(id).cloned();
        self.cache.objects.edit(of, |objects, _| {
            objects.doubt(id);
            false
        });
        before
    }

    fn written(
        &self,
        of: &FederationKey,
        id: &Id,
        answer: &DynamicObject,
        digest: Option<u64>,
    ) -> Result<Seen, Fault> {
        let seen = Seen::of(id.kind, answer, &of.name, &self.site);
        let seen = seen.ok_or_else(|| Fault::new("a webhook has changed its labels or annotations"))?;
        self.cache.objects.edit(of, |objects, now_ms| {
            objects.written(id, &seen, digest, now_ms);
            false
        });
        Ok(seen)
    }

    async fn apply(&self, of: &FederationKey, local: &dyn Local, object: &Object) -> Result<(), Fault> {
        let Object { id, body, digest, .. } = object;
        let (json, mounted) = match body {
            Body::Json(json) => {
                (serde_json::from_slice(json).map_err(|error| Fault::from_error(&error))?, None)
            }
            Body::Secret(empty, slot) => {
                let secret = Secret { data: Some(local.files(slot.as_ref())?), ..Secret::clone(empty) };
                (json!(secret), slot.as_ref().map(|slot| (slot.name(&of.name), Box::new(secret))))
            }
        };
        let (before, parameters) = (self.doubt(of, id), PatchParams::apply(names::MANAGER).force());
        if before.is_none() {
            self.require_free(of, id).await?;
        }
        let answer =
            self.objects(of, id.kind)?.patch(&id.name, &parameters, &Patch::Apply::<Value>(json)).await;
        let seen = self.written(of, id, &answer.map_err(|error| refusal(&error))?, Some(*digest))?;
        if seen.deleting {
            return Err(Fault::new("it is still being deleted"));
        }
        let changed = before.is_some_and(|old| old.version != seen.version || old.applied == Applied::Unsure);
        if let Some((slot, secret)) = mounted.filter(|_| changed) {
            self.api.refresh_secrets(of, &slot, &secret).await;
        }
        Ok(())
    }

    async fn delete(&self, of: &FederationKey, id: &Id) -> Result<(), Fault> {
        let Some(Seen { uid, .. }) = self.doubt(of, id) else { return Ok(()) };
        // In the foreground a StatefulSet stays until its pod is gone, so that no next one is made before.
        let policy = if id.kind == Kind::StatefulSet {
            DeleteParams::foreground()
        } else {
            DeleteParams::background()
        };
        unless_missing(self.objects(of, id.kind)?.delete(&id.name, &policy).await)?;
        tracing::info!(federation = %of, object = %id, "deleted");
        self.gone(of, id, &uid);
        Ok(())
    }

    fn gone(&self, of: &FederationKey, id: &Id, uid: &str) {
        self.cache.objects.edit(of, |objects, _| {
            objects.deleted(id, uid);
            false
        });
    }

    /// A merge patch of the metadata, since server-side apply would create an object that was deleted meanwhile.
    async fn patch(
        &self,
        of: &FederationKey,
        id: &Id,
        metadata: Value,
        shows: impl Fn(&Seen) -> bool,
    ) -> Result<(), Fault> {
        let Some(uid) = self.cache.objects.of(of).all.get(id).map(|seen| seen.uid.clone()) else {
            return Ok(());
        };
        let parameters =
            PatchParams { field_manager: Some(names::ENDPOINT_MANAGER.to_owned()), ..PatchParams::default() };
        let patch = Patch::Merge(json!({"metadata": metadata}));
        match unless_missing(self.objects(of, id.kind)?.patch(&id.name, &parameters, &patch).await)? {
            Some(answer) if !shows(&self.written(of, id, &answer, None)?) => {
                return Err(Fault::new("a webhook has undone the change of its metadata"));
            }
            Some(_) => {}
            None => self.gone(of, id, &uid),
        }
        Ok(())
    }

    async fn disown(&self, of: &FederationKey, id: &Id) -> Result<(), Fault> {
        self.patch(of, id, json!({"ownerReferences": null}), |seen| !seen.dependent).await
    }

    async fn publish(&self, of: &FederationKey, id: &Id, next: Option<&MemberEndpoint>) -> Result<(), Fault> {
        let text = next.map(serde_json::to_string).transpose().map_err(|error| Fault::from_error(&error))?;
        let shows =
            |seen: &Seen| matches!(&*seen.role, Role::Slot { endpoint, .. } if endpoint.as_deref() == next);
        self.patch(of, id, json!({"annotations": {names::ENDPOINT: text}}), shows).await?;
        if let Some(MemberEndpoint { slot, seq, addresses, .. }) = next {
            tracing::info!(federation = %of, %slot, seq, ?addresses, "published");
        }
        Ok(())
    }

    async fn call(&self, of: &FederationKey, local: &Arc<dyn Local>, call: &Call) -> Result<Reply, Fault> {
        let done = |()| Reply::Done;
        match call {
            Call::Local(work) => Arc::clone(local).work(work.clone()).await,
            Call::Hold { uid, remove: None } => self.hold(of, uid).await.map(done),
            Call::Hold { uid, remove: Some(position) } => self.let_go(of, uid, *position).await.map(done),
            Call::ReportTls { status, .. } => self.report_tls(of, status.as_deref()).await.map(done),
            Call::FindClientService => self.claim_client_service(of).await.map(Reply::Whether),
            Call::FindLimitRange { .. } => {
                match self.api.api::<LimitRange>(of).list(&ListParams::default().limit(1)).await {
                    Ok(ranges) => Ok(Reply::Whether(!ranges.items.is_empty())),
                    Err(kube::Error::Api(status)) if status.code == 403 => Ok(Reply::Whether(true)),
                    Err(error) => Err(refusal(&error)),
                }
            }
            Call::Route { pod, serves } => {
                let component = if *serves { names::SERVING } else { names::LEAVING };
                let patch = Patch::Merge(json!({"metadata": {"labels": {names::COMPONENT: component}}}));
                let (pods, name) = (self.api.api::<Pod>(of), names::pod(&pod.slot));
                unless_missing(pods.patch_metadata(&name, &PatchParams::default(), &patch).await)
                    .map(|_| Reply::Done)
            }
            Call::Resize { set, .. } => Box::pin(self.resize(of, set)).await.map(Reply::Whether),
            Call::Grow { pod, size } => Box::pin(self.grow(of, &pod.slot, size)).await.map(Reply::Whether),
            Call::FindNode(pod) => Box::pin(self.bound_node(of, &pod.slot)).await.map(Reply::Node),
        }
    }

    /// Server-side apply adds only the agent's own finalizer. The uid prevents it from creating a deleted object again.
    async fn hold(&self, of: &FederationKey, uid: &str) -> Result<(), Fault> {
        let metadata =
            json!({"name": of.name, "namespace": of.namespace, "uid": uid, "finalizers": [names::FINALIZER]});
        let patch =
            Patch::Apply(json!({"apiVersion": crd::API_VERSION, "kind": crd::KIND, "metadata": metadata}));
        match self
            .federations(of)
            .patch(of.name.as_str(), &PatchParams::apply(names::HOLDER).force(), &patch)
            .await
        {
            Err(kube::Error::Api(status)) if is_another(&status) => Ok(()),
            held => held.map(drop).map_err(|error| refusal(&error).of(&"the finalizer")),
        }
    }

    /// Not by server-side apply: the finalizer of an object that was restored from a backup has another manager.
    async fn let_go(&self, of: &FederationKey, uid: &str, position: usize) -> Result<(), Fault> {
        let place = format!("/metadata/finalizers/{position}");
        let operations = json!([
            {"op": "test", "path": "/metadata/uid", "value": uid},
            {"op": "test", "path": place, "value": names::FINALIZER},
            {"op": "remove", "path": place},
        ]);
        let patch = Patch::<Value>::Json(
            serde_json::from_value(operations).map_err(|error| Fault::from_error(&error))?,
        );
        let removed = self.federations(of).patch(of.name.as_str(), &PatchParams::default(), &patch).await;
        unless_missing(removed).map_err(|fault| fault.of(&"the finalizer"))?;
        tracing::info!(federation = %of, "the finalizer of the FederatedEtcd is removed");
        Ok(())
    }

    async fn report_tls(&self, of: &FederationKey, status: Option<&ClientTlsStatus>) -> Result<(), Fault> {
        if let Some(status) = status.filter(|status| status.reason == ClientTlsStatus::INVALID) {
            tracing::warn!(federation = %of, problem = status.message, "provided certificates cannot be used");
        }
        let status = status.map_or_else(|| json!({}), |status| json!({"clientTls": status}));
        let patch =
            Patch::Apply(json!({"apiVersion": crd::API_VERSION, "kind": crd::KIND, "status": status}));
        let parameters = PatchParams::apply(names::TLS_MANAGER).force();
        unless_missing(self.federations(of).patch_status(of.name.as_str(), &parameters, &patch).await)
            .map(drop)
    }
}
