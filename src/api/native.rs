//! Parts of the pod spec in the syntax of Kubernetes. The types of Kubernetes ignore unknown fields; here such a field
//! is an error.

use std::collections::BTreeMap;

use schemars::{Schema, SchemaGenerator, json_schema};
use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;

/// A value with a type of Kubernetes.
#[derive(Debug, Clone, PartialEq)]
pub struct Native<T>(pub T);

/// None of the types that are used here contains a floating-point number.
impl<T: PartialEq> Eq for Native<T> {}

impl<T: Serialize> Serialize for Native<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.serialize(serializer)
    }
}

impl<'de, T: Serialize + DeserializeOwned> Deserialize<'de> for Native<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let given = Value::deserialize(deserializer)?;
        let native: T = serde_json::from_value(given.clone()).map_err(D::Error::custom)?;
        let known = serde_json::to_value(&native).map_err(D::Error::custom)?;
        match ignored(&given, &known) {
            Some(field) => Err(D::Error::custom(format!("Kubernetes knows no field {field} here"))),
            None => Ok(Self(native)),
        }
    }
}

/// The path of the first field that a type of Kubernetes ignored.
fn ignored(given: &Value, known: &Value) -> Option<String> {
    match (given, known) {
        (Value::Object(given), Value::Object(known)) => given.iter().find_map(|(name, value)| {
            let Some(known) = known.get(name) else { return (!value.is_null()).then(|| name.clone()) };
            ignored(value, known).map(|below| format!("{name}.{below}"))
        }),
        (Value::Array(given), Value::Array(known)) => {
            given.iter().zip(known).find_map(|(given, known)| ignored(given, known))
        }
        _ => None,
    }
}

/// An object without a schema for its fields: the schema of an affinity alone is longer than the rest of the
/// definition.
pub(crate) fn object(_: &mut SchemaGenerator) -> Schema {
    json_schema!({"type": "object", "nullable": true, "x-kubernetes-preserve-unknown-fields": true})
}

/// A list of such objects.
pub(crate) fn list(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "array", "nullable": true, "maxItems": 32,
        "items": {"type": "object", "x-kubernetes-preserve-unknown-fields": true},
    })
}

/// Quantities by name: text, or a whole number as in `cpu: 2`.
pub(crate) fn quantities_schema(_: &mut SchemaGenerator) -> Schema {
    json_schema!({"type": "object", "additionalProperties": {"x-kubernetes-int-or-string": true}})
}

/// Reads quantities by name.
pub(crate) fn quantities<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<BTreeMap<String, String>, D::Error> {
    let given: BTreeMap<String, Value> = BTreeMap::deserialize(deserializer)?;
    let text = |(name, value): (String, Value)| match value {
        Value::String(text) => Ok((name, text)),
        Value::Number(number) => Ok((name, number.to_string())),
        _ => Err(D::Error::custom(format!("{name} must be an amount, for example 500m or 2Gi"))),
    };
    given.into_iter().map(text).collect()
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::Affinity;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_field_that_kubernetes_would_ignore_is_a_mistake() {
        let term = |field: &str| {
            json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [
                {field: "kubernetes.io/hostname", "labelSelector": {"matchLabels": {"app": "etcd"}}},
            ]}})
        };
        let good: Native<Affinity> = serde_json::from_value(term("topologyKey")).unwrap();
        assert_eq!(serde_json::to_value(&good).unwrap(), term("topologyKey"));
        let error = serde_json::from_value::<Native<Affinity>>(term("topologykey")).unwrap_err().to_string();
        assert!(
            error.contains("podAntiAffinity.requiredDuringSchedulingIgnoredDuringExecution.topologykey"),
            "{error}"
        );
    }
}
