//! Opens the bucket of a provider, with the retries and credentials for which `object_store` has no options.

use std::str::FromStr;
use std::time::Duration;

use object_store::aws::AmazonS3Builder;
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreScheme, Result, RetryConfig};
use url::Url;

use super::connector::Shared;
use super::workload_identity::{self, Options};

/// For a whole request: enough for four parallel parts of 5 MiB at 1 Mbit/s.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_mins(3);

fn configured<B, K: FromStr>(builder: B, options: &Options, with: fn(B, K, String) -> B) -> B {
    let known = options.iter().filter_map(|(name, value)| Some((name.parse().ok()?, value.clone())));
    known.fold(builder, |builder, (name, value)| with(builder, name, value))
}

/// The bucket of a URL, and the path in it.
pub(super) fn open(url: &Url, options: Vec<(String, String)>) -> Result<(Box<dyn ObjectStore>, Path)> {
    let (scheme, path) = ObjectStoreScheme::parse(url)?;
    let endpoints: &[&str] = match scheme {
        ObjectStoreScheme::AmazonS3 => &["aws_endpoint", "aws_endpoint_url", "aws_endpoint_url_s3"],
        ObjectStoreScheme::GoogleCloudStorage => &["google_base_url"],
        ObjectStoreScheme::MicrosoftAzure => &["azure_storage_endpoint", "azure_endpoint"],
        _ => &[],
    };
    for (name, value) in options.iter().filter(|(name, _)| endpoints.contains(&name.as_str())) {
        workload_identity::check_url(&name.to_ascii_uppercase(), value)?;
    }
    // It counts from the start of the first attempt, so a request that stalls is sent three times.
    let retry = RetryConfig { retry_timeout: REQUEST_TIMEOUT * 5 / 2, ..RetryConfig::default() };
    let store: Box<dyn ObjectStore> = match scheme {
        ObjectStoreScheme::AmazonS3 => {
            let mut builder =
                AmazonS3Builder::new().with_url(url.as_str()).with_retry(retry).with_http_connector(Shared);
            if let Some(credentials) = workload_identity::aws(&options)? {
                builder = builder.with_credentials(credentials);
            }
            Box::new(configured(builder, &options, AmazonS3Builder::with_config).build()?)
        }
        ObjectStoreScheme::GoogleCloudStorage => {
            let mut builder = GoogleCloudStorageBuilder::new()
                .with_url(url.as_str())
                .with_retry(retry)
                .with_http_connector(Shared);
            if let Some(credentials) = workload_identity::google(&options)? {
                builder = builder.with_credentials(credentials);
            }
            Box::new(configured(builder, &options, GoogleCloudStorageBuilder::with_config).build()?)
        }
        ObjectStoreScheme::MicrosoftAzure => {
            let builder = MicrosoftAzureBuilder::new()
                .with_url(url.as_str())
                .with_retry(retry)
                .with_http_connector(Shared);
            Box::new(configured(builder, &options, MicrosoftAzureBuilder::with_config).build()?)
        }
        _ => return object_store::parse_url_opts(url, options),
    };
    Ok((store, path))
}

#[test]
fn an_endpoint_that_is_no_url_is_refused_by_name() {
    for (url, name) in
        [("s3://b", "AWS_ENDPOINT"), ("gs://b", "GOOGLE_BASE_URL"), ("az://b", "AZURE_STORAGE_ENDPOINT")]
    {
        for value in ["127.0.0.1:9", "localhost:9", "https://s3.test\n", ""] {
            let opened = open(&url.parse().unwrap(), vec![(name.to_ascii_lowercase(), value.to_owned())]);
            assert!(opened.unwrap_err().to_string().contains(name), "{name}={value}");
        }
    }
}
