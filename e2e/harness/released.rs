//! Compares `-o json` with the outputs of commit 6e158b4 in `e2e/released`. Programs written for those outputs keep working
//! as long as every key stays and keeps its type. Long texts are shortened; `demo.json` has the fields of that commit with
//! empty values.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

/// Present only while something is wrong, as it was when the outputs were recorded.
const OPTIONAL: &str = ".host.peerPorts[].problem";
/// The one field whose schema accepts text as well as the released integers. Kubernetes permits no `type` beside that.
const WIDENED: &str = ".etcd.properties.quotaBytes";

/// The types at each path, such as `.members[].name`; none where there is only null.
type Shape = BTreeMap<String, BTreeSet<&'static str>>;

fn collect(value: &Value, path: String, shape: &mut Shape) {
    let kind = match value {
        Value::Object(fields) => {
            for (name, value) in fields {
                collect(value, format!("{path}.{name}"), shape);
            }
            Some("object")
        }
        Value::Array(items) => {
            for item in items {
                collect(item, format!("{path}[]"), shape);
            }
            Some("array")
        }
        Value::String(_) => Some("string"),
        Value::Number(_) => Some("number"),
        Value::Bool(_) => Some("boolean"),
        Value::Null => None,
    };
    shape.entry(path).or_default().extend(kind);
}

/// The paths of `recorded` that are missing in `now`, or have another type.
fn broken(recorded: &Value, now: &Value) -> Vec<String> {
    let (mut old, mut new) = (Shape::new(), Shape::new());
    collect(recorded, String::new(), &mut old);
    collect(now, String::new(), &mut new);
    // An inner list may be empty now, such as the findings about a healthy site.
    let in_empty_list =
        |path: &str| path.match_indices("[]").any(|(at, _)| at > 0 && !new.contains_key(&path[..at + 2]));
    let widened = |path: &str| {
        let field = path.strip_suffix(".type").or_else(|| path.strip_suffix(".format"));
        field.is_some_and(|field| {
            field.ends_with(WIDENED) && new.contains_key(&format!("{field}.x-kubernetes-int-or-string"))
        })
    };
    old.retain(|path, was| match new.get(path) {
        Some(is) => !was.is_empty() && !is.is_empty() && is.is_disjoint(was),
        None => path != OPTIONAL && !in_empty_list(path) && !widened(path),
    });
    old.into_keys().collect()
}

/// Fails if a key of the recorded output `name` is missing in `now`, or has another type.
pub fn compare(name: &str, now: &str) -> Result<()> {
    let path = quorate_plain_etcd::in_checkout(&format!("e2e/released/{name}.json"));
    let recorded = std::fs::read_to_string(&path).with_context(|| path.display().to_string())?;
    let value = serde_json::from_str(now).with_context(|| format!("{name} printed no JSON: {now}"))?;
    let broken = broken(&serde_json::from_str(&recorded)?, &value);
    ensure!(broken.is_empty(), "{name}: {broken:?} are missing or have another type: {now}");
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::broken;

    #[test]
    fn missing_keys_and_other_types_are_breaks_and_new_keys_are_not() {
        let recorded = json!([{"id": "a", "members": [{"lag": 0}]}]);
        for (now, expected) in [
            (json!([{"id": "b", "members": [{"lag": 1, "new": true}]}]), vec![]),
            (json!([{"id": "b", "members": []}]), vec![]),
            (json!([{"id": 10, "members": [{}]}]), vec!["[].id", "[].members[].lag"]),
            (json!([{"id": "b"}]), vec!["[].members"]),
            (json!([]), vec!["[]", "[].id", "[].members"]),
        ] {
            assert_eq!(broken(&recorded, &now), expected, "{now}");
        }
    }
}
