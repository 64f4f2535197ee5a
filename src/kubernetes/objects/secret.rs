//! The Secrets of members and clients.

use std::collections::BTreeMap;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use quorate_core::id::{FederationKey, Slot};

use crate::names;

/// The Secret that is mounted into the pod of a supervisor: `member.json` and its certificates with their keys.
pub(crate) fn member(of: &FederationKey, slot: &Slot, files: BTreeMap<String, ByteString>) -> Secret {
    let name = &of.name;
    let mut labels = names::slot_labels(name, slot);
    labels.insert(names::KIND.to_owned(), "member".to_owned());
    let metadata = super::metadata(of, names::member(&slot.name(name)), labels);
    Secret { metadata, data: Some(files), type_: Some("Opaque".to_owned()), ..Secret::default() }
}

/// The Secret that an application mounts to connect to this etcd.
pub(crate) fn client(of: &FederationKey, files: BTreeMap<String, ByteString>) -> Secret {
    let name = &of.name;
    let mut labels = names::labels(name);
    labels.insert(names::KIND.to_owned(), "client".to_owned());
    let metadata = super::metadata(of, names::client_secret(name), labels);
    Secret { metadata, data: Some(files), type_: Some("kubernetes.io/tls".to_owned()), ..Secret::default() }
}
