//! What must be true once a history has ended. These checks share no code with the reconcile.

use std::collections::BTreeSet;

use k8s_openapi::ByteString;
use serde_json::{Value, json};

use super::agent::OWN_CERTIFICATE;
use super::cluster::{is_ready, slot_of};
use super::controller::slot_name;
use super::specs::{self, KINDS, PROVIDED};
use super::store::{Actor, Change, Key, has_finalizer, is_deleting, items, key};
use super::world::{Checked, World, federated_etcd};
use crate::names;

fn require(holds: bool, problem: impl FnOnce() -> String) -> Checked {
    holds.then_some(()).ok_or_else(problem)
}

/// The reason of `Reconciling` or `Stalled`; none if the status has the spec as reached.
pub(super) fn unreached(object: &Value) -> Option<&str> {
    let is_open =
        |one: &&Value| (one["type"] == "Reconciling" || one["type"] == "Stalled") && one["status"] == "True";
    items(&object["status"]["conditions"]).find(is_open)?["reason"].as_str()
}

fn is_valid(object: &Value) -> bool {
    object["spec"]["members"] != 0
}

impl World {
    /// The objects without which members or applications fail.
    fn needed(&self) -> Vec<Key> {
        let (local, remote) = self.federation.borrow().slots();
        let mut all = Vec::new();
        for slot in local.iter().map(slot_name) {
            all.extend(
                ["statefulsets", "services", "poddisruptionbudgets"].map(|resource| key(resource, &slot)),
            );
            all.extend([key("secrets", &format!("{slot}-quorate")), key("pods", &format!("{slot}-0"))]);
        }
        all.extend(remote.iter().map(|slot| key("services", &slot_name(slot))));
        all.extend(
            [key("services", "main-client"), key("secrets", "main-client-tls")]
                .into_iter()
                .filter(|_| !local.is_empty()),
        );
        all
    }

    fn missing(&self) -> Option<Key> {
        let serves =
            |key: &Key, object: &Value| !is_deleting(object) && (key.0 != "pods" || is_ready(object));
        self.needed().into_iter().find(|key| self.get(key).is_none_or(|object| !serves(key, &object)))
    }

    /// Waits for a minute. If an object is missing all that time, the status must not have the spec as reached.
    pub(super) async fn check_status_during_faults(&mut self) -> Checked {
        let Some(missing) = self.missing() else { return Ok(()) };
        for _ in 0..12 {
            self.pass(5_000).await?;
            if self.missing().as_ref() != Some(&missing) {
                return Ok(());
            }
        }
        let object = self.get(&federated_etcd());
        require(object.is_none_or(|object| unreached(&object).is_some()), || {
            format!("the status hides that {missing:?} is missing")
        })
    }

    pub(super) fn check_objects(&self) -> Checked {
        require(self.missing().is_none(), || format!("{:?} is missing", self.missing()))?;
        let federation = self.federation.borrow().clone();
        let (local, remote) = federation.slots();
        let slots: BTreeSet<String> = local.iter().chain(&remote).map(slot_name).collect();
        let declared = self.get(&federated_etcd()).filter(|object| is_valid(object) && !is_deleting(object));
        let mut routed = BTreeSet::new();
        for (key, object) in self.server.with(|state| state.store.all()) {
            if !KINDS.contains(&key.0.as_str()) || key.1 == PROVIDED {
                continue;
            }
            // What belongs to no member stays as long as there is a FederatedEtcd.
            let is_shared = !slots.is_empty() || self.get(&federated_etcd()).is_some();
            let is_used = slot_of(&object).map_or(is_shared, |slot| slots.contains(slot));
            require(is_used && !is_deleting(&object), || format!("{key:?} is left"))?;
            let owners =
                items(&object["metadata"]["ownerReferences"]).filter(|owner| owner["kind"] != "Service");
            require(owners.count() == 0, || format!("{key:?} has an owner"))?;
            let problem =
                declared.as_ref().and_then(|declared| self.differs(&declared["spec"], &key, &object));
            require(problem.is_none(), || format!("{key:?} has {problem:?}"))?;
            let addresses = items(&object["endpoints"]).flat_map(|one| items(&one["addresses"]));
            routed.extend(addresses.map(|address| address.as_str().unwrap().to_owned()));
        }
        let gateway = self.config.kubernetes.as_ref().unwrap().exposure.gateway.is_some();
        let address =
            |slot| specs::endpoint(slot, federation.moves + 1, gateway).addresses[0].ip().to_string();
        require(routed == remote.iter().map(address).collect(), || format!("the slices lead to {routed:?}"))?;
        let published = self.agent.as_ref().unwrap().progress().facts.published;
        let exposed = if remote.is_empty() { &[][..] } else { &local };
        require(published.iter().map(|one| &one.slot).eq(exposed), || format!("published are {published:?}"))
    }

    /// What an object has that the spec does not ask for.
    fn differs(&self, spec: &Value, (resource, _): &Key, object: &Value) -> Option<&'static str> {
        let (settings, template) = (&spec["kubernetes"], &object["spec"]["template"]);
        let memory = |resources: &Value| resources["limits"]["memory"].clone();
        let certificate = match self.get(&key("secrets", PROVIDED)) {
            _ if settings["clientService"]["tls"].is_null() => Some(json!(OWN_CERTIFICATE)),
            secret => secret.map(|secret| secret["metadata"]["annotations"]["certificate"].clone()),
        };
        let file = certificate.map(|text| json!(ByteString(text.as_str().unwrap().into())));
        Some(match resource.as_str() {
            _ if object["metadata"]["labels"]["app.kubernetes.io/name"] != "etcd" => "another label",
            "statefulsets" if object["spec"]["replicas"] != 1 => "other replicas",
            "statefulsets"
                if template["metadata"]["labels"]["team"] != settings["pods"]["labels"]["team"] =>
            {
                "old labels"
            }
            "statefulsets"
                if memory(&template["spec"]["containers"][0]["resources"])
                    != memory(&settings["resources"]) =>
            {
                "old resources"
            }
            "secrets" if file.is_some_and(|file| object["data"]["file"] != file) => "an old certificate",
            "poddisruptionbudgets" if object["spec"]["minAvailable"] != 1 && spec["members"] != 1 => {
                "no protection"
            }
            _ => return None,
        })
    }

    pub(super) fn check_status(&self) -> Checked {
        let Some(object) = self.get(&federated_etcd()) else { return Ok(()) };
        let (metadata, federation) = (&object["metadata"], self.federation.borrow());
        let expected = if is_deleting(&object) {
            let is_held = federation.effective.is_some() && !federation.deleted_elsewhere;
            require(is_held && metadata["annotations"][names::ORPHAN].is_null(), || {
                "the deletion does not end".into()
            })?;
            Some("DeletionPending")
        } else if is_valid(&object) {
            require(has_finalizer(&object, names::FINALIZER), || "it has no finalizer".into())?;
            let effective = federation.effective.as_ref().and_then(|manifest| manifest.spec.members);
            require(json!(effective) == object["spec"]["members"], || {
                "the controller has an old spec".into()
            })?;
            None
        } else {
            Some("SpecRejected")
        };
        let is_current = object["status"]["observedGeneration"] == metadata["generation"];
        require(is_current && unreached(&object) == expected, || {
            format!("the status is not {expected:?}: {object}")
        })
    }

    /// Only the status is written again.
    pub(super) async fn check_idle(&mut self, ms: u64) -> Checked {
        let before = self.server.with(|state| state.requests.len());
        self.pass(ms).await?;
        let mut sent = self.server.with(|state| state.requests[before..].to_vec());
        sent.retain(|request| request != "PATCH federatedetcds/main/status");
        require(sent.is_empty(), || format!("an idle federation sends {sent:?}"))
    }

    /// Has every object applied again, by this agent or by the next one.
    pub(super) async fn check_nothing_is_left_to_write(&mut self, restart: bool) -> Checked {
        let version = self.version();
        // The next agent knows no earlier spec, and starts the time of a pending deletion anew.
        if restart
            && self.get(&federated_etcd()).is_some_and(|object| is_valid(&object) && !is_deleting(&object))
        {
            self.kill_agent();
            self.start_agent();
        } else {
            self.agent.as_ref().unwrap().context.cache.objects.distrust(&specs::federation());
        }
        self.pass(5_000).await?;
        let content = |object: &Value| {
            let mut object = object.clone();
            for field in ["resourceVersion", "managedFields"] {
                object["metadata"][field].take();
            }
            // It only makes kubelet read Secrets.
            object["metadata"]["annotations"][names::REFRESH].take();
            object["status"]["lastHeartbeatTime"].take();
            object
        };
        let differs = |change: &&Change| {
            change.actor == Actor::Agent
                && change.before.as_deref().map(content) != Some(content(&change.after))
        };
        let written = self.server.with(|state| state.store.journal[version..].iter().find(differs).cloned());
        written.map_or(Ok(()), |Change { key, before, after, .. }| {
            Err(format!("a further reconcile writes {key:?}:\n{}\n{after}", before.unwrap_or_default()))
        })
    }
}
