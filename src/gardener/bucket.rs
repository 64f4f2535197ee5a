//! The store of an `Etcd`, and the Secret of its provider, as quorate names them. Pure.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Secret;
use quorate_kubernetes::secret_files;
use serde_json::Value;

use crate::refusal::Refusal;

/// A key in the Secret of a provider, the variable for it, and whether it is required.
type Key = (&'static str, &'static str, bool);

const S3: &[Key] = &[
    ("accessKeyID", "AWS_ACCESS_KEY_ID", true),
    ("secretAccessKey", "AWS_SECRET_ACCESS_KEY", true),
    ("region", "AWS_REGION", true),
    ("endpoint", "AWS_ENDPOINT", false),
];
const GCS: &[Key] = &[("serviceaccount.json", "GOOGLE_SERVICE_ACCOUNT_KEY", true)];
const ABS: &[Key] = &[
    ("storageAccount", "AZURE_STORAGE_ACCOUNT_NAME", true),
    ("storageKey", "AZURE_STORAGE_ACCOUNT_KEY", true),
];
/// Keys that would change where backups go or how they are protected.
const UNSUPPORTED: [&str; 5] =
    ["sseCustomerKey", "trustedCaCert", "insecureSkipVerify", "domain", "storageAPIEndpoint"];

/// The store that an `Etcd` names for its backups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Bucket {
    /// Where quorate writes: beside etcd-backup-restore, which would take other files below its prefix for its own.
    pub(crate) url: String,
    /// Where etcd-backup-restore writes.
    pub(crate) of_druid: String,
    /// The Secret of the provider.
    pub(crate) secret: String,
    keys: &'static [Key],
    endpoint: Option<String>,
}

fn refuse(description: String) -> Refusal {
    Refusal::new("ERR_STORE", description)
}

impl Bucket {
    /// From a store of etcd-druid; `field` is its place in the object.
    pub(crate) fn of(store: &Value, field: &str) -> Result<Self, Refusal> {
        let text = |path: &str| {
            let found = store.pointer(path).and_then(Value::as_str).filter(|text| !text.is_empty());
            found.ok_or_else(|| refuse(format!("{field}{} must be given", path.replace('/', "."))))
        };
        let provider = text("/provider")?;
        let (scheme, keys) = match provider.to_ascii_lowercase().as_str() {
            "aws" | "s3" => ("s3", S3),
            "gcp" | "gcs" => ("gs", GCS),
            "azure" | "abs" => ("az", ABS),
            _ => {
                return Err(refuse(format!("provider {provider} is not supported, only aws, gcp and azure")));
            }
        };
        let endpoint = text("/endpointOverride").ok().map(str::to_owned);
        if endpoint.is_some() && keys != S3 {
            return Err(refuse(format!("{field}.endpointOverride is supported for S3 only")));
        }
        let of_druid = format!("{scheme}://{}/{}", text("/container")?, text("/prefix")?.trim_matches('/'));
        let (entry, last) = of_druid.rsplit_once('/').unwrap_or_default();
        let url = format!("{entry}/quorate-{}", last.strip_prefix("etcd-").unwrap_or(last));
        Ok(Self { url, of_druid, secret: text("/secretRef/name")?.to_owned(), keys, endpoint })
    }

    /// The content of `spec.backup.credentials`.
    pub(crate) fn variables(&self, secret: &Secret) -> Result<BTreeMap<String, String>, Refusal> {
        let file = |key: &str| {
            let text = secret_files::text(secret, key)?.trim().to_owned();
            Some(text).filter(|text| !text.is_empty())
        };
        if let Some(key) = UNSUPPORTED.into_iter().find(|key| file(key).is_some_and(|text| text != "false")) {
            return Err(refuse(format!("{key} in Secret {} is not supported", self.secret)));
        }
        let mut variables = BTreeMap::new();
        for &(key, variable, required) in self.keys {
            match file(key) {
                None if required => return Err(refuse(format!("Secret {} has no {key}", self.secret))),
                found => variables.extend(found.map(|value| (variable.to_owned(), value))),
            }
        }
        variables.extend(self.endpoint.clone().map(|endpoint| ("AWS_ENDPOINT".to_owned(), endpoint)));
        if variables.get("AWS_ENDPOINT").is_some_and(|endpoint| endpoint.starts_with("http://")) {
            variables.insert("AWS_ALLOW_HTTP".to_owned(), "true".to_owned());
        }
        Ok(variables)
    }
}
