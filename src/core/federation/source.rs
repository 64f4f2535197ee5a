//! The parts of a spec that name earlier data, and the keys for them.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::spec::{RestoreMode, STORES, Spec, SpecError};
use crate::id::ObjectName;

/// The backup with which a new federation starts. It is only read, and only before the first start.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(!deny_unknown_fields)]
pub struct BootstrapSource {
    /// The URL of a bucket or a folder with backups of quorate or of etcd-backup-restore, or that of a snapshot file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 512))]
    pub store: Option<String>,
    /// The name of the Secret with the credentials for this store. Absent: those of `spec.backup`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub credentials: Option<String>,
    /// Instead of a store: another federation in this namespace, whose backups at the sites are read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 63))]
    pub federation: Option<String>,
    /// The backup to use if there are several: a name in the column OF of `quorate snapshot list`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 512))]
    pub of: Option<String>,
    /// The state at this time, with its zone: `2026-12-29T08:00:00Z`, `2026-12-29 08:00 Europe/Berlin`. Absent: the
    /// newest state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 128))]
    pub at: Option<String>,
    /// Instead of a time: the state at this revision.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1), extend("format" = "int64"))]
    pub revision: Option<u64>,
    /// The name of the Secret with the private keys for an encrypted backup. Absent: that of `spec.backup.encryption`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub identity_secret: Option<String>,
    /// Raises the revisions by a billion, so that clients that have outlived the earlier etcd list all keys again.
    /// Absent: revisions, history and HashKV are those of the backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub raise_revisions: Option<bool>,
}

/// Encryption of all backup files, in the format of age.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(!deny_unknown_fields)]
pub struct EncryptionSpec {
    /// The public keys (`age1…`) for new files. Each of their private keys opens them. Absent: new files are not
    /// encrypted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 8), inner(pattern(r"^age1[a-z0-9]{58}$")), extend("x-kubernetes-list-type" = "atomic"))]
    pub recipients: Option<Vec<String>>,
    /// The name of the Secret with the private keys, present and former ones. A cluster without it keeps copies, and
    /// checks them by their checksums.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub identity_secret: Option<String>,
}

impl Spec {
    /// The backup with which the federation starts.
    pub fn bootstrap_source(&self) -> Option<&BootstrapSource> {
        self.bootstrap.as_ref()?.from.as_deref()
    }

    /// The keys for its backups.
    pub fn encryption(&self) -> Option<&EncryptionSpec> {
        self.backup.as_ref()?.encryption.as_deref()
    }
}

/// Adds the mistakes in these parts.
pub(super) fn check(spec: &Spec, errors: &mut Vec<SpecError>) {
    let mut refuse = |wrong: bool, path: &str, message: &str| {
        errors.extend(wrong.then(|| SpecError { path: format!("spec.{path}"), message: message.to_owned() }));
    };
    let misnamed = |name: &Option<String>| {
        name.iter().flat_map(|name| name.split('.')).any(|part| ObjectName::new(part).is_err())
    };
    if let Some(from) = spec.bootstrap_source() {
        refuse(
            from.store.is_some() == from.federation.is_some(),
            "bootstrap.from",
            "name either a store or a federation",
        );
        refuse(
            from.at.is_some() && from.revision.is_some(),
            "bootstrap.from",
            "name either a time or a revision",
        );
        refuse(spec.adopt.is_some(), "bootstrap.from", "an adopted etcd has its own data");
        let unknown = from.store.iter().any(|store| !STORES.iter().any(|form| store.starts_with(form)));
        refuse(unknown, "bootstrap.from.store", "must begin with s3://, gs://, az:// or file:///");
        let foreign = from.federation.iter().any(|name| ObjectName::new(name).is_err());
        refuse(
            foreign,
            "bootstrap.from.federation",
            "must be a name in this namespace, without the namespace",
        );
        refuse(misnamed(&from.credentials), "bootstrap.from.credentials", "is no name of a Secret");
        refuse(misnamed(&from.identity_secret), "bootstrap.from.identitySecret", "is no name of a Secret");
    }
    if let Some(EncryptionSpec { recipients, identity_secret }) = spec.encryption() {
        refuse(misnamed(identity_secret), "backup.encryption.identitySecret", "is no name of a Secret");
        let none = recipients.as_ref().map_or_else(|| identity_secret.is_none(), Vec::is_empty);
        refuse(none, "backup.encryption.recipients", "must have at least one public key");
    }
    if let Some(restore) = spec.restore.as_ref().filter(|restore| restore.revision.is_some()) {
        refuse(restore.mode != RestoreMode::Snapshot, "restore.revision", "needs the mode Snapshot");
        refuse(
            spec.adopt.is_some(),
            "restore.revision",
            "external members cannot be stopped; finish the adoption, and remove spec.adopt",
        );
    }
}
