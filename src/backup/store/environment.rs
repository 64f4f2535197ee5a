//! The configuration of buckets from environment variables.

use std::ffi::{OsStr, OsString};

use super::provider::REQUEST_TIMEOUT;
use super::workload_identity::{AWS, GOOGLE};

/// The prefixes of the variables of the providers' own tools. `object_store` also accepts names without a prefix, but
/// variables like `TIMEOUT` or `TOKEN` may belong to another program, whose secret would be sent to the bucket.
const MEANT: [&str; 3] = ["aws_", "google_", "azure_"];
const CHECKSUM: &str = "aws_checksum_algorithm";

/// Whether a variable is meant for a bucket.
pub fn is_meant(name: &OsStr) -> bool {
    let name = name.to_string_lossy().to_ascii_lowercase();
    MEANT.iter().any(|begin| name.starts_with(begin))
}

/// Parts of the names of options that read a file of this host, or that choose an identity of this host.
const OF_THIS_HOST: [&str; 6] =
    ["_file", "_path", "application_credentials", "azure_cli", "credential_type", "azure_fabric_"];

/// For each scheme the usual variable with a key, and all sets of options that are one.
const KEYS: [(&str, &str, &[&[&str]]); 3] = [
    ("s3:", "AWS_ACCESS_KEY_ID", &[&["aws_access_key_id"], &AWS]),
    ("gs:", "GOOGLE_SERVICE_ACCOUNT_KEY", &[&["google_service_account_key"], &GOOGLE]),
    (
        "az:",
        "AZURE_STORAGE_ACCOUNT_KEY",
        &[
            &["azure_storage_account_key"],
            &["azure_storage_access_key"],
            &["azure_storage_master_key"],
            &["azure_storage_sas_key"],
            &["azure_storage_sas_token"],
            &["azure_storage_token"],
            &["azure_client_id", "azure_client_secret", "azure_tenant_id"],
            &["azure_storage_client_id", "azure_storage_client_secret", "azure_storage_tenant_id"],
        ],
    ),
];

/// Checks that these variables open a store without a file or an identity of this host. Without a key `object_store`
/// would ask the cloud for the identity of the machine, and send it to the endpoint that the variables name.
pub fn self_contained(url: &str, variables: &[(OsString, OsString)]) -> Result<(), String> {
    let names: Vec<String> = options(variables.iter().cloned()).into_iter().map(|(name, _)| name).collect();
    let borrows = |name: &&String| {
        *name == "google_service_account" || OF_THIS_HOST.iter().any(|part| name.contains(part))
    };
    if let Some(name) = names.iter().find(borrows) {
        return Err(format!("{} would use a file or an identity of the agent", name.to_ascii_uppercase()));
    }
    let complete = |key: &&[&str]| key.iter().all(|part| names.iter().any(|name| name == part));
    match KEYS.iter().find(|(scheme, _, keys)| url.starts_with(scheme) && !keys.iter().any(complete)) {
        Some((_, usual, _)) => Err(format!("without {usual} the identity of the agent would be used")),
        None => Ok(()),
    }
}

/// The options for `object_store`.
pub(super) fn options(variables: impl Iterator<Item = (OsString, OsString)>) -> Vec<(String, String)> {
    let text = |(name, value): (OsString, OsString)| {
        Some((name.into_string().ok()?.to_ascii_lowercase(), value.into_string().ok()?))
    };
    let mut options: Vec<_> = variables.filter(|(name, _)| is_meant(name)).filter_map(text).collect();
    // A bucket with object lock requires a checksum. An empty variable disables it, for stores that support none.
    if !options.iter().any(|(name, _)| name == CHECKSUM) {
        options.push((CHECKSUM.to_owned(), "sha256".to_owned()));
    }
    options.retain(|(name, value)| name != CHECKSUM || !value.is_empty());
    options.push(("timeout".to_owned(), format!("{}s", REQUEST_TIMEOUT.as_secs())));
    options
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(variables: &[(&str, &str)]) -> Vec<(String, String)> {
        let mut options = options(variables.iter().map(|(name, value)| (name.into(), value.into())));
        options.retain(|(name, _)| name != "timeout");
        options
    }

    #[test]
    fn only_what_is_meant_for_a_bucket_is_taken() {
        let taken =
            of(&[("TOKEN", "secret"), ("TIMEOUT", "30"), ("AWS_REGION", "eu"), ("BASE_URL", "https://app")]);
        assert_eq!(taken, [("aws_region".into(), "eu".into()), (CHECKSUM.into(), "sha256".into())]);
    }

    #[test]
    fn a_checksum_can_be_left_out() {
        assert_eq!(of(&[("AWS_CHECKSUM_ALGORITHM", "")]), []);
    }

    #[test]
    fn every_provider_takes_the_options() {
        for url in ["s3://bucket/path", "gs://bucket/path", "az://container/path"] {
            let account = ("AZURE_STORAGE_ACCOUNT_NAME", "account");
            let options = options([account].into_iter().map(|(name, value)| (name.into(), value.into())));
            let opened = crate::store::provider::open(&url::Url::parse(url).unwrap(), options);
            assert!(opened.is_ok(), "{url}: {:?}", opened.err());
        }
    }
}
