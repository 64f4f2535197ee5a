//! The store of an `Etcd`, and the Secret of its provider, as quorate names them. Pure.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Secret;
use quorate_kubernetes::secret_files;
use serde_json::Value;

use crate::refusal::Refusal;

/// A required key in the Secret of a provider, and the variable for it.
type Key = (&'static str, &'static str);

const REGION: Key = ("region", "AWS_REGION");
const ACCOUNT: &str = "serviceaccount.json";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Provider {
    Aws,
    Stackit,
    Gcp,
    Azure,
}

impl Provider {
    /// The keys for workload identity, or else for static credentials.
    fn keys(self, file: impl Fn(&str) -> Option<String>) -> &'static [Key] {
        let account = || serde_json::from_str::<Value>(&file(ACCOUNT)?).ok();
        match self {
            Self::Aws if file("roleARN").is_some() && file("accessKeyID").is_none() => {
                &[("roleARN", "AWS_ROLE_ARN"), ("token", "AWS_WEB_IDENTITY_TOKEN"), REGION]
            }
            Self::Aws | Self::Stackit => {
                &[("accessKeyID", "AWS_ACCESS_KEY_ID"), ("secretAccessKey", "AWS_SECRET_ACCESS_KEY"), REGION]
            }
            Self::Gcp if account().is_some_and(|account| account["type"] == "external_account") => {
                &[(ACCOUNT, "GOOGLE_EXTERNAL_ACCOUNT"), ("token", "GOOGLE_SUBJECT_TOKEN")]
            }
            Self::Gcp => &[(ACCOUNT, "GOOGLE_SERVICE_ACCOUNT_KEY")],
            Self::Azure => &[
                ("storageAccount", "AZURE_STORAGE_ACCOUNT_NAME"),
                ("storageKey", "AZURE_STORAGE_ACCOUNT_KEY"),
            ],
        }
    }
}

/// The regions of AWS that are not below `amazonaws.com`, by their prefix.
const PARTITIONS: [(&str, &str); 2] = [("cn-", "amazonaws.com.cn"), ("eusc-", "amazonaws.eu")];
/// Keys that would change where backups go or how they are protected.
const UNSUPPORTED: [&str; 4] =
    ["sseCustomerKey", "trustedCaCert", "insecureSkipVerify", "storageAPIEndpoint"];

/// The store that an `Etcd` names for its backups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Bucket {
    /// Where quorate writes: beside etcd-backup-restore, which would take other files below its prefix for its own.
    pub(crate) url: String,
    /// Where etcd-backup-restore writes.
    pub(crate) of_druid: String,
    /// The Secret of the provider.
    pub(crate) secret: String,
    provider: Provider,
    endpoint: Option<String>,
}

fn refuse(description: String) -> Refusal {
    Refusal::new("ERR_STORE", description)
}

/// The URL of a service of AWS in a region of [`PARTITIONS`].
fn in_partition(service: &str, region: &str) -> Option<String> {
    let (_, domain) = PARTITIONS.iter().find(|(prefix, _)| region.starts_with(prefix))?;
    Some(format!("https://{service}.{region}.{domain}"))
}

impl Bucket {
    /// From a store of etcd-druid; `field` is its place in the object.
    pub(crate) fn of(store: &Value, field: &str) -> Result<Self, Refusal> {
        let text = |path: &str| {
            let found = store.pointer(path).and_then(Value::as_str).filter(|text| !text.is_empty());
            found.ok_or_else(|| refuse(format!("{field}{} must be given", path.replace('/', "."))))
        };
        let provider = text("/provider")?;
        let (scheme, provider) = match provider.to_ascii_lowercase().as_str() {
            "aws" | "s3" => ("s3", Provider::Aws),
            "stackit" => ("s3", Provider::Stackit),
            "gcp" | "gcs" => ("gs", Provider::Gcp),
            "azure" | "abs" => ("az", Provider::Azure),
            _ => {
                return Err(refuse(format!(
                    "provider {provider} is not supported, only aws, gcp, azure and stackit"
                )));
            }
        };
        let endpoint = text("/endpointOverride").ok().map(str::to_owned);
        let of_druid = format!("{scheme}://{}/{}", text("/container")?, text("/prefix")?.trim_matches('/'));
        let (entry, last) = of_druid.rsplit_once('/').unwrap_or_default();
        let url = format!("{entry}/quorate-{}", last.strip_prefix("etcd-").unwrap_or(last));
        Ok(Self { url, of_druid, secret: text("/secretRef/name")?.to_owned(), provider, endpoint })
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
        for &(key, variable) in self.provider.keys(file) {
            let value = file(key).ok_or_else(|| refuse(format!("Secret {} has no {key}", self.secret)))?;
            variables.insert(variable.to_owned(), value);
        }
        if let Some((variable, url)) = self.endpoint(file) {
            if variable == "AWS_ENDPOINT" && url.starts_with("http://") {
                variables.insert("AWS_ALLOW_HTTP".to_owned(), "true".to_owned());
            }
            variables.insert(variable.to_owned(), url);
        } else if self.provider == Provider::Stackit {
            return Err(refuse(format!("Secret {} has no endpoint", self.secret)));
        }
        if variables.contains_key("AWS_ROLE_ARN") {
            let service = file("region").and_then(|region| in_partition("sts", &region));
            variables.extend(service.map(|url| ("AWS_ENDPOINT_URL_STS".to_owned(), url)));
        }
        Ok(variables)
    }

    /// The variable for the endpoint, and its value, unless it is the default of the provider.
    fn endpoint(&self, file: impl Fn(&str) -> Option<String>) -> Option<(&'static str, String)> {
        let given = self.endpoint.clone();
        Some(match self.provider {
            // Gardener names the JSON API, and the XML API is at the root of that host.
            Provider::Gcp => {
                ("GOOGLE_BASE_URL", given?.trim_end_matches('/').trim_end_matches("/storage/v1").to_owned())
            }
            Provider::Azure => {
                let of_domain = || Some(format!("https://{}.{}", file("storageAccount")?, file("domain")?));
                ("AZURE_STORAGE_ENDPOINT", given.or_else(of_domain)?)
            }
            Provider::Aws | Provider::Stackit => (
                "AWS_ENDPOINT",
                given.or_else(|| file("endpoint")).or_else(|| in_partition("s3", &file("region")?))?,
            ),
        })
    }
}
