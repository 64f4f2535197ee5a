//! `EtcdUser`: a user of an etcd with rights on key prefixes, and a Secret with its credentials.

use std::time::Duration;

use kube::CustomResource;
use quorate_core::condition::Condition;
use quorate_core::id::{ObjectName, SiteName};
use quorate_core::users::layout::Layout;
use quorate_core::users::{Login, Prefix, Rights, UserName};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// How long the certificate of a user is valid unless it asks for another time.
pub const DEFAULT_VALIDITY: &str = "90d";

/// A user of an etcd, and a Secret with its credentials. Apply it in the cluster of the application.
#[derive(CustomResource, Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[kube(
    group = "quorate.dev",
    version = "v1alpha1",
    kind = "EtcdUser",
    plural = "etcdusers",
    namespaced,
    category = "quorate",
    status = "EtcdUserStatus",
    derive = "PartialEq",
    doc = "A user of an etcd with rights on key prefixes, and a Secret with its credentials. Deleting it ends the access.",
    printcolumn = r#"{"name": "Federation", "type": "string", "jsonPath": ".spec.federation"}"#,
    printcolumn = r#"{"name": "Ready", "type": "string", "jsonPath": ".status.conditions[?(@.type==\"Ready\")].status"}"#,
    printcolumn = r#"{"name": "Reason", "type": "string", "jsonPath": ".status.conditions[?(@.type==\"Ready\")].reason"}"#,
    printcolumn = r#"{"name": "Secret", "type": "string", "jsonPath": ".status.secrets[0]"}"#,
    printcolumn = r#"{"name": "Expires", "type": "string", "jsonPath": ".status.expires"}"#,
    printcolumn = r#"{"name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp"}"#
)]
pub struct EtcdUserSpec {
    /// The name of the `FederatedEtcd`, in the same namespace. It needs `spec.etcd.authentication: true`.
    #[schemars(
        length(min = 1, max = 63),
        extend("x-kubernetes-validations" = [{"rule": "self == oldSelf", "message": "create another EtcdUser"}])
    )]
    pub federation: String,
    /// The keys that the user may access. Absent only with the layout Kamaji, which gets all rights.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), extend("x-kubernetes-list-type" = "atomic"))]
    pub prefixes: Vec<Prefix>,
    /// Certificate, or Password for clients of etcd's JSON gateway such as Patroni. Absent: Certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub login: Option<Login>,
    /// The Secret with the credentials, in the same namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<UserSecret>,
    /// How long each certificate is valid, from 1h to 3650d. The Secret gets a new one after two thirds. Absent: 90d.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32))]
    pub validity: Option<String>,
}

/// The Secret of a user.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct UserSecret {
    /// Its name. Absent: `<name>-etcd`, for Cilium `cilium-etcd-secrets`. For ClusterAPI it is the name of the Cluster,
    /// by default that of this object.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub name: Option<String>,
    /// The consumer for which it is laid out. Absent: Standard.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub layout: Option<Layout>,
}

/// The state of a user.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct EtcdUserStatus {
    /// The generation of the object that this status belongs to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// The name of the user in etcd.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub username: Option<String>,
    /// The Secrets that were written for it.
    #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
    pub secrets: Vec<String>,
    /// When the certificate in the Secret expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires: Option<String>,
    /// `Ready` is True if the Secret gives exactly the rights of the spec.
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition<String>>,
}

/// A valid `EtcdUser`, with its defaults.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct User {
    /// Its name in etcd.
    pub name: UserName,
    /// Its rights.
    pub rights: Rights,
    /// The validity of each certificate.
    pub validity: Duration,
    /// The layout of its Secrets.
    pub layout: Layout,
    /// The name from which the layout derives those of its Secrets.
    pub secret: String,
}

/// Reads the validity of a certificate, such as `8760h` or `90d`.
pub fn validity(text: &str) -> Result<Duration, String> {
    let days = jiff::SpanRelativeTo::days_are_24_hours();
    let seconds = text.parse::<jiff::Span>().and_then(|span| span.to_duration(days)).ok();
    let read = seconds.and_then(|duration| duration.as_secs().try_into().ok()).map(Duration::from_secs);
    read.filter(|time| (Duration::from_hours(1)..=Duration::from_hours(3_650 * 24)).contains(time))
        .ok_or_else(|| format!("{text:?} is no time from 1h to 3650d, such as 720h or 365d"))
}

impl EtcdUser {
    /// Its name in etcd with a login.
    pub fn username(&self, site: &SiteName, login: Login) -> Result<UserName, String> {
        let name = ObjectName::new(self.metadata.name.as_deref().unwrap_or_default());
        let name = name.map_err(|error| format!("metadata.name: {error}"))?;
        Ok(UserName::new(
            name,
            site.clone(),
            login,
            self.metadata.uid.as_deref().unwrap_or_default().as_bytes(),
        ))
    }

    /// The user that it describes at a site, or the field that is wrong.
    pub fn user(&self, site: &SiteName) -> Result<User, String> {
        let EtcdUserSpec { federation: _, prefixes, login, secret, validity: time } = &self.spec;
        let name = self.username(site, login.unwrap_or_default())?;
        let UserSecret { name: secret, layout } = secret.clone().unwrap_or_default();
        let layout = layout.unwrap_or_default();
        if name.login == Login::Password && layout != Layout::Standard {
            return Err(format!("spec.login: the layout {layout:?} has no password; use Certificate"));
        }
        let rights = match layout {
            Layout::Kamaji if prefixes.is_empty() => Ok(Rights::Root),
            Layout::Kamaji => Err("Kamaji creates users itself and gets all rights; remove them".to_owned()),
            _ => Rights::on(prefixes),
        };
        let secret = secret.unwrap_or_else(|| match layout {
            Layout::Cilium => "cilium-etcd-secrets".to_owned(),
            Layout::ClusterAPI => name.name.to_string(),
            Layout::Standard | Layout::HyperShift | Layout::Kamaji => format!("{}-etcd", name.name),
        });
        if let Some(error) = secret.split('.').find_map(|part| ObjectName::new(part).err()) {
            return Err(format!("spec.secret.name: {error}"));
        }
        Ok(User {
            rights: rights.map_err(|why| format!("spec.prefixes: {why}"))?,
            validity: validity(time.as_deref().unwrap_or(DEFAULT_VALIDITY))
                .map_err(|why| format!("spec.validity: {why}"))?,
            name,
            layout,
            secret,
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn read(changes: &Value) -> Result<User, String> {
        let mut spec = json!({"federation": "main", "prefixes": [{"path": "/orders/"}]});
        spec.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
        EtcdUser::new("orders", serde_json::from_value(spec).unwrap()).user(&"east".parse().unwrap())
    }

    #[test]
    fn each_consumer_finds_its_secrets_without_a_name() {
        for (layout, secrets) in [
            ("Standard", &["orders-etcd"][..]),
            ("Cilium", &["cilium-etcd-secrets"]),
            ("ClusterAPI", &["orders-apiserver-etcd-client", "orders-etcd"]),
        ] {
            let user = read(&json!({"secret": {"layout": layout}})).unwrap();
            assert_eq!(user.layout.secrets(&user.secret), secrets);
        }
        assert_eq!(
            read(&json!({"secret": {"layout": "Kamaji"}, "prefixes": []})).unwrap().rights,
            Rights::Root
        );
        for year in ["8760h", "365d", "8760h0m0s", "365 days"] {
            assert_eq!(validity(year), Ok(Duration::from_hours(8_760)));
        }
    }

    #[test]
    fn a_mistake_is_named_by_its_field() {
        for (changes, field) in [
            (json!({"prefixes": []}), "spec.prefixes"),
            (json!({"prefixes": [{"path": ""}]}), "spec.prefixes"),
            (json!({"prefixes": [{"path": "a"}, {"path": "a", "access": "Read"}]}), "spec.prefixes"),
            (json!({"secret": {"layout": "Kamaji"}}), "spec.prefixes"),
            (json!({"secret": {"layout": "Cilium"}, "login": "Password"}), "spec.login"),
            (json!({"secret": {"name": "kube-system/x"}}), "spec.secret.name"),
            (json!({"validity": "59m"}), "spec.validity"),
            (json!({"validity": "-5h"}), "spec.validity"),
            (json!({"validity": "90"}), "spec.validity"),
        ] {
            assert!(read(&changes).unwrap_err().starts_with(field), "{changes}");
        }
    }
}
