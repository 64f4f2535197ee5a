//! The objects of a modelled API server: versions, managed fields, finalizers and admission.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_link::clock::{self, Clock};
use serde_json::{Value, json};

use super::fields;

/// The namespace of everything in the model.
pub(super) const NAMESPACE: &str = "etcd";
pub(super) const FOREGROUND: &str = "foregroundDeletion";
pub(super) const ORPHAN: &str = "orphan";

/// The plural of a kind, and a name.
pub(super) type Key = (String, String);

pub(super) fn key(resource: &str, name: &str) -> Key {
    (resource.to_owned(), name.to_owned())
}

/// Who sends a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Actor {
    Agent,
    Person,
    Collector,
    /// An eviction that a budget has permitted.
    Drain,
    /// Any other part of Kubernetes.
    Kubernetes,
}

/// One write.
#[derive(Debug, Clone)]
pub(super) struct Change {
    pub(super) actor: Actor,
    pub(super) key: Key,
    pub(super) before: Option<Arc<Value>>,
    /// For a deletion, the last state with the version of the deletion.
    pub(super) after: Arc<Value>,
    pub(super) deleted: bool,
}

/// An HTTP status, with the reason of Kubernetes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Refusal(pub(super) u16, pub(super) &'static str);

pub(super) const NOT_FOUND: Refusal = Refusal(404, "NotFound");
pub(super) const CONFLICT: Refusal = Refusal(409, "Conflict");
const INVALID: Refusal = Refusal(422, "Invalid");
pub(super) type Outcome = Result<Arc<Value>, Refusal>;

/// What a write does to an object.
#[derive(Debug, Clone, Copy)]
pub(super) enum Write<'a> {
    /// By this field manager.
    Create(&'a str),
    Apply(&'a str),
    Merge,
    JsonPatch,
}

/// What an admission webhook does to the writes of the agent for one resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Webhook {
    Refuses,
    /// It refuses after ten seconds.
    Hangs,
}

#[derive(Clone, Default)]
struct Stored {
    object: Arc<Value>,
    /// By field manager and operation: the fields that it owns, and the second of its last write.
    managers: BTreeMap<(String, &'static str), (Value, u64)>,
}

pub(super) struct Store {
    pub(super) clock: Clock,
    objects: BTreeMap<Key, Stored>,
    /// The change at index n has the version n + 1.
    pub(super) journal: Vec<Change>,
    pub(super) webhook: Option<(&'static str, Webhook)>,
    /// A webhook adds a label to everything, and pulls images through a mirror.
    pub(super) mutates: bool,
    /// The namespace is being deleted.
    pub(super) terminating: bool,
    /// Requests change nothing.
    pub(super) dry_run: bool,
}

pub(super) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

pub(super) fn is_namespaced(resource: &str) -> bool {
    !["nodes", "persistentvolumes"].contains(&resource)
}

pub(super) fn name(object: &Value) -> &str {
    object["metadata"]["name"].as_str().unwrap()
}

pub(super) fn is_deleting(object: &Value) -> bool {
    !object["metadata"]["deletionTimestamp"].is_null()
}

pub(super) fn has_finalizer(object: &Value, name: &str) -> bool {
    items(&object["metadata"]["finalizers"]).any(|finalizer| finalizer == name)
}

impl Store {
    pub(super) fn new() -> Self {
        Self {
            clock: Clock::start(),
            objects: BTreeMap::new(),
            journal: Vec::new(),
            webhook: None,
            mutates: false,
            terminating: false,
            dry_run: false,
        }
    }

    pub(super) fn get(&self, key: &Key) -> Option<Arc<Value>> {
        self.objects.get(key).map(|stored| Arc::clone(&stored.object))
    }

    pub(super) fn all(&self) -> Vec<(Key, Arc<Value>)> {
        self.objects.iter().map(|(key, stored)| (key.clone(), Arc::clone(&stored.object))).collect()
    }

    pub(super) fn list(&self, resource: &str) -> Vec<Arc<Value>> {
        let all = self.objects.range(key(resource, "")..).take_while(|((of, _), _)| of == resource);
        all.map(|(_, stored)| Arc::clone(&stored.object)).collect()
    }

    /// Creates an object, unless it exists or the namespace refuses it.
    pub(super) fn create(&mut self, actor: Actor, key: &Key, object: &Value) -> bool {
        self.write(actor, key, Write::Create("other"), object).is_ok()
    }

    /// A merge patch of an object that may be missing.
    pub(super) fn merge(&mut self, actor: Actor, key: &Key, patch: &Value) -> bool {
        self.write(actor, key, Write::Merge, patch).is_ok()
    }

    pub(super) fn write(&mut self, actor: Actor, key: &Key, how: Write<'_>, body: &Value) -> Outcome {
        let before = self.objects.get(key).cloned();
        match (&before, how) {
            (Some(_), Write::Create(_)) => return Err(Refusal(409, "AlreadyExists")),
            (None, Write::Merge | Write::JsonPatch) => return Err(NOT_FOUND),
            (None, _) if !body["metadata"]["uid"].is_null() || body.get("metadata").is_none() => {
                return Err(CONFLICT);
            }
            (None, _) if self.terminating && is_namespaced(&key.0) => {
                return Err(Refusal(403, "NamespaceTerminating"));
            }
            _ => {}
        }
        let Stored { object: old, mut managers } = before.clone().unwrap_or_default();
        for field in ["resourceVersion", "uid"] {
            let sent = &body["metadata"][field];
            if !sent.is_null() && *sent != old["metadata"][field] {
                return Err(CONFLICT);
            }
        }
        let mut object = Value::clone(&old);
        let writer = match how {
            Write::Create(manager) => Some((manager.to_owned(), "Update")),
            Write::Apply(manager) => Some((manager.to_owned(), "Apply")),
            Write::Merge | Write::JsonPatch => None,
        };
        let owned = writer.as_ref().and_then(|writer| managers.remove(writer));
        if let Some((former, _)) = &owned {
            let others = managers.values().map(|(fields, _)| fields);
            fields::release(&mut object, former, &others.chain([body]).collect::<Vec<_>>());
        }
        match how {
            Write::JsonPatch => fields::patch(&mut object, body).ok_or(INVALID)?,
            _ => fields::merge(&mut object, body, matches!(how, Write::Apply(_))),
        }
        self.admit(actor, key, &old, &mut object)?;
        let is_same = |(former, _): &(Value, u64)| former == body;
        if object == *old && (writer.is_none() || owned.as_ref().is_some_and(is_same)) {
            return Ok(old);
        }
        for (fields, _) in managers.values_mut() {
            fields::keep_unchanged(fields, &old, &object);
        }
        managers.extend(writer.map(|writer| (writer, (body.clone(), self.clock.elapsed().as_secs()))));
        Ok(self.commit(actor, key, before, object, managers))
    }

    /// Admission, validation and defaults.
    fn admit(
        &self,
        actor: Actor,
        (resource, name): &Key,
        old: &Value,
        new: &mut Value,
    ) -> Result<(), Refusal> {
        if actor == Actor::Agent && self.webhook.is_some_and(|(of, _)| of == resource) {
            return Err(Refusal(400, "BadRequest"));
        }
        if self.mutates && resource != "nodes" {
            new["metadata"]["labels"]["webhook.test/seen"] = json!("true");
            if let Some(Value::String(image)) = new.pointer_mut("/spec/template/spec/containers/0/image") {
                *image = format!("mirror.test/{}", image.trim_start_matches("mirror.test/"));
            }
        }
        let claims = "/spec/volumeClaimTemplates";
        let added = |finalizer: &Value| !items(&old["metadata"]["finalizers"]).any(|held| held == finalizer);
        if (!old.is_null() && old.pointer(claims) != new.pointer(claims))
            || (is_deleting(old) && items(&new["metadata"]["finalizers"]).any(added))
        {
            return Err(INVALID);
        }
        let number = self.journal.len() + 1;
        if old.is_null() {
            let metadata = &mut new["metadata"];
            (metadata["name"], metadata["uid"]) = (json!(name), json!(format!("uid-{number}")));
            if is_namespaced(resource) {
                metadata["namespace"] = json!(NAMESPACE);
            }
        }
        if resource == "services" {
            let address = format!("10.96.{}.{}", number / 250, number % 250 + 1);
            new["spec"]["clusterIP"] =
                old.pointer("/spec/clusterIP").cloned().unwrap_or_else(|| json!(address));
            if new["spec"]["type"] == "NodePort" {
                for (at, port) in new["spec"]["ports"].as_array_mut().into_iter().flatten().enumerate() {
                    let before = old["spec"]["ports"][at]["nodePort"].as_u64();
                    port["nodePort"] = before.map_or_else(|| json!(30_000 + 2 * number + at), Value::from);
                }
            }
        }
        Ok(())
    }

    fn commit(
        &mut self,
        actor: Actor,
        key: &Key,
        before: Option<Stored>,
        mut object: Value,
        managers: BTreeMap<(String, &'static str), (Value, u64)>,
    ) -> Arc<Value> {
        if self.dry_run {
            return Arc::new(object);
        }
        let before = before.map(|stored| stored.object);
        let is_new = before.as_ref().is_none_or(|old| {
            ["spec", "endpoints", "ports"].iter().any(|field| old[field] != object[field])
                || is_deleting(old) != is_deleting(&object)
        });
        let entry = |((manager, operation), (fields, second)): (&(String, &str), &(Value, u64))| {
            json!({
                "manager": manager, "operation": operation, "time": clock::rfc3339(*second),
                "fieldsV1": {format!("f:{}", fields::count(fields)): {}},
            })
        };
        let metadata = &mut object["metadata"];
        if is_new && !["services", "secrets"].contains(&key.0.as_str()) {
            metadata["generation"] = json!(metadata["generation"].as_i64().unwrap_or(0) + 1);
        }
        metadata["resourceVersion"] = json!((self.journal.len() + 1).to_string());
        metadata["managedFields"] = managers.iter().map(entry).collect();
        let deleted = is_deleting(&object) && items(&object["metadata"]["finalizers"]).next().is_none();
        let object = Arc::new(object);
        if deleted {
            self.objects.remove(key);
        } else {
            self.objects.insert(key.clone(), Stored { object: Arc::clone(&object), managers });
        }
        self.journal.push(Change { actor, key: key.clone(), before, after: Arc::clone(&object), deleted });
        object
    }

    /// `policy` is `Background`, `Foreground` or `Orphan`.
    pub(super) fn delete(&mut self, actor: Actor, key: &Key, policy: &str) -> Outcome {
        let before = self.objects.get(key).cloned().ok_or(NOT_FOUND)?;
        let mut object = Value::clone(&before.object);
        let own =
            items(&object["metadata"]["finalizers"]).filter(|name| *name != FOREGROUND && *name != ORPHAN);
        let mut finalizers: Vec<Value> = own.cloned().collect();
        match policy {
            "Foreground" => finalizers.push(json!(FOREGROUND)),
            "Orphan" => finalizers.push(json!(ORPHAN)),
            _ => {}
        }
        object["metadata"]["finalizers"] = finalizers.into();
        object["metadata"]["deletionTimestamp"] = json!(clock::rfc3339(0));
        if object == *before.object {
            return Ok(before.object);
        }
        let managers = before.managers.clone();
        Ok(self.commit(actor, key, Some(before), object, managers))
    }

    pub(super) fn remove_finalizer(&mut self, actor: Actor, key: &Key, name: &str) {
        let Some(object) = self.get(key) else { return };
        let rest: Vec<_> = items(&object["metadata"]["finalizers"]).filter(|held| *held != name).collect();
        self.merge(actor, key, &json!({"metadata": {"finalizers": rest}}));
    }
}
