//! Patches and server-side apply. Lists are replaced as a whole, except that of the finalizers.

use serde_json::{Map, Value};

const FINALIZERS: &str = "finalizers";

/// A merge patch. With `applies` finalizers are added to the present ones.
pub(super) fn merge(object: &mut Value, patch: &Value, applies: bool) {
    let Value::Object(fields) = patch else { return object.clone_from(patch) };
    if !object.is_object() {
        *object = Value::Object(Map::new());
    }
    for (name, value) in fields {
        match (value, &mut object[name]) {
            (Value::Null, _) => drop(object.as_object_mut().and_then(|all| all.remove(name))),
            (Value::Array(more), Value::Array(held)) if applies && name == FINALIZERS => {
                let more: Vec<_> = more.iter().filter(|one| !held.contains(one)).cloned().collect();
                held.extend(more);
            }
            (_, field) => merge(field, value, applies),
        }
    }
}

/// The operations `test` and `remove` of a JSON patch, the latter for lists; none if one fails.
pub(super) fn patch(object: &mut Value, operations: &Value) -> Option<()> {
    for operation in operations.as_array()? {
        let path = operation["path"].as_str()?;
        let found = object.pointer(path)?;
        match operation["op"].as_str()? {
            "test" if *found == operation["value"] => {}
            "remove" => {
                let (list, index) = path.rsplit_once('/')?;
                object.pointer_mut(list)?.as_array_mut()?.remove(index.parse().ok()?);
            }
            _ => return None,
        }
    }
    Some(())
}

/// Removes the fields that a manager has applied before, unless one of the `owners` has them.
pub(super) fn release(object: &mut Value, former: &Value, owners: &[&Value]) {
    let (Value::Object(object), Value::Object(former)) = (object, former) else { return };
    for (name, value) in former {
        let owners: Vec<&Value> = owners.iter().filter_map(|owner| owner.get(name)).collect();
        let Some(field) = object.get_mut(name) else { continue };
        release(field, value, &owners);
        let is_kept = field.as_object().is_some_and(|rest| !rest.is_empty());
        if owners.is_empty() && !is_kept && !["uid", "resourceVersion"].contains(&name.as_str()) {
            object.remove(name);
        }
    }
}

/// Takes from a manager the fields that another one has changed.
pub(super) fn keep_unchanged(owned: &mut Value, before: &Value, after: &Value) {
    let Value::Object(fields) = owned else { return };
    fields.retain(|name, value| {
        keep_unchanged(value, &before[name], &after[name]);
        value.is_object() || before[name] == after[name]
    });
}

/// The number of fields.
pub(super) fn count(fields: &Value) -> usize {
    fields.as_object().map_or(1, |all| all.values().map(count).sum())
}
