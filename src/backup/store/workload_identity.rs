//! Exchanges a token in a variable for temporary credentials. `object_store` reads tokens only from files of the host,
//! and only for AWS.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::request::{Builder, Request};
use object_store::aws::{AwsCredential, AwsCredentialProvider};
use object_store::client::{HttpClient, HttpConnector as _};
use object_store::gcp::{GcpCredential, GcpCredentialProvider};
use object_store::{ClientConfigKey, ClientOptions, CredentialProvider, Error, Result};
use quorate_link::causes::chain;
use quorate_link::clock::Clock;
use serde::Deserialize;
use serde_json::json;
use tokio::sync::Mutex;

/// The options with the identity and with its token.
pub(super) const AWS: [&str; 2] = ["aws_role_arn", "aws_web_identity_token"];
pub(super) const GOOGLE: [&str; 2] = ["google_external_account", "google_subject_token"];
/// Both providers issue credentials for an hour. Those of Google may end earlier, with the token.
const RENEW_AFTER: Duration = Duration::from_mins(20);
const GOOGLE_SCOPE: &str = "https://www.googleapis.com/auth/cloud-platform";

pub(super) type Options = [(String, String)];

fn option(options: &Options, name: &str) -> Option<String> {
    options.iter().find(|(found, _)| found == name).map(|(_, value)| value.trim().to_owned())
}

fn failed(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Error {
    Error::Generic { store: "workload identity", source: error.into() }
}

/// Credentials with the exchange that renews them.
struct Renewed<T> {
    exchange: Box<dyn Fn() -> BoxFuture<'static, Result<T>> + Send + Sync>,
    last: Mutex<Option<(Arc<T>, Clock)>>,
}

impl<T> fmt::Debug for Renewed<T> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Renewed").finish_non_exhaustive()
    }
}

#[async_trait::async_trait]
impl<T: Send + Sync> CredentialProvider for Renewed<T> {
    type Credential = T;

    async fn get_credential(&self) -> Result<Arc<T>> {
        let mut last = self.last.lock().await;
        if let Some((credential, _)) = last.as_ref().filter(|(_, issued)| issued.elapsed() < RENEW_AFTER) {
            return Ok(Arc::clone(credential));
        }
        Ok(Arc::clone(&last.insert((Arc::new((self.exchange)().await?), Clock::start())).0))
    }
}

/// A client with the options of the provider, such as its proxy. It needs HTTPS unless they allow HTTP.
fn client(options: &Options, prefix: &str) -> Result<HttpClient> {
    let key = |name: &str| name.strip_prefix(prefix)?.parse::<ClientConfigKey>().ok();
    let known = options.iter().filter_map(|(name, value)| Some((key(name)?, value)));
    super::connector::Shared
        .connect(&known.fold(ClientOptions::new(), |all, (key, value)| all.with_config(key, value)))
}

/// The client of `object_store` panics for a URL without a scheme.
pub(super) fn check_url(what: &str, text: &str) -> Result<()> {
    if url::Url::parse(text).is_ok_and(|url| ["http", "https"].contains(&url.scheme()))
        && text.parse::<http::Uri>().is_ok()
    {
        return Ok(());
    }
    Err(Error::Generic {
        store: "endpoint",
        source: format!("{what} is {text:?}, and must be a URL such as https://host:port").into(),
    })
}

async fn send(client: &HttpClient, request: Builder, body: String) -> Result<Bytes> {
    let request = request.body(body.into()).map_err(failed)?;
    let url = request.uri().clone();
    check_url("the token service", &url.to_string())?;
    let answer =
        client.execute(request).await.map_err(|error| failed(format!("{url}: {}", chain(&error))))?;
    let (status, body) = (answer.status(), answer.into_body().bytes().await.map_err(failed)?);
    if status.is_success() {
        return Ok(body);
    }
    Err(failed(format!("{url} refuses the token with {status}: {:.500}", String::from_utf8_lossy(&body))))
}

async fn post_form(client: &HttpClient, url: &str, fields: &[(&str, &str)]) -> Result<Bytes> {
    let body = url::form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish();
    send(client, Request::post(url).header(CONTENT_TYPE, "application/x-www-form-urlencoded"), body).await
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct AssumedRole {
    assume_role_with_web_identity_result: Session,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Session {
    credentials: SessionKeys,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct SessionKeys {
    access_key_id: String,
    secret_access_key: String,
    session_token: String,
}

async fn assume_role(client: HttpClient, [url, role, token]: [String; 3]) -> Result<AwsCredential> {
    let fields = [
        ("Action", "AssumeRoleWithWebIdentity"),
        ("Version", "2011-06-15"),
        ("RoleSessionName", "quorate"),
        ("RoleArn", &role),
        ("WebIdentityToken", &token),
    ];
    let answer: AssumedRole =
        quick_xml::de::from_reader(&*post_form(&client, &url, &fields).await?).map_err(failed)?;
    let keys = answer.assume_role_with_web_identity_result.credentials;
    Ok(AwsCredential {
        key_id: keys.access_key_id,
        secret_key: keys.secret_access_key,
        token: Some(keys.session_token),
    })
}

/// The credentials of a role, if the options have a token for one.
pub(super) fn aws(options: &Options) -> Result<Option<AwsCredentialProvider>> {
    let [Some(role), Some(token)] = AWS.map(|name| option(options, name)) else { return Ok(None) };
    let region = option(options, "aws_region").unwrap_or_else(|| "us-east-1".to_owned());
    let url = option(options, "aws_endpoint_url_sts")
        .unwrap_or_else(|| format!("https://sts.{region}.amazonaws.com"));
    let (client, request) = (client(options, "aws_")?, [url, role, token]);
    let exchange = Box::new(move || assume_role(client.clone(), request.clone()).boxed());
    Ok(Some(Arc::new(Renewed { exchange, last: Mutex::default() })))
}

/// A credential configuration of Google. Its `credential_source` is ignored, since it names a file or a program.
#[derive(Clone, Deserialize)]
struct ExternalAccount {
    audience: String,
    subject_token_type: String,
    token_url: String,
    service_account_impersonation_url: Option<String>,
}

#[derive(Deserialize)]
struct AccessToken {
    #[serde(alias = "accessToken")]
    access_token: String,
}

async fn exchange_token(
    client: HttpClient,
    account: ExternalAccount,
    token: String,
) -> Result<GcpCredential> {
    let fields = [
        ("grant_type", "urn:ietf:params:oauth:grant-type:token-exchange"),
        ("requested_token_type", "urn:ietf:params:oauth:token-type:access_token"),
        ("scope", GOOGLE_SCOPE),
        ("audience", &account.audience),
        ("subject_token_type", &account.subject_token_type),
        ("subject_token", &token),
    ];
    let read = |body: Bytes| {
        serde_json::from_slice::<AccessToken>(&body).map(|read| read.access_token).map_err(failed)
    };
    let mut bearer = read(post_form(&client, &account.token_url, &fields).await?)?;
    if let Some(url) = account.service_account_impersonation_url.filter(|url| !url.is_empty()) {
        let request = Request::post(url)
            .header(CONTENT_TYPE, "application/json")
            .header(AUTHORIZATION, format!("Bearer {bearer}"));
        bearer = read(send(&client, request, json!({"scope": [GOOGLE_SCOPE]}).to_string()).await?)?;
    }
    Ok(GcpCredential { bearer })
}

/// The credentials of an external account, if the options have a token for one.
pub(super) fn google(options: &Options) -> Result<Option<GcpCredentialProvider>> {
    let [Some(account), Some(token)] = GOOGLE.map(|name| option(options, name)) else { return Ok(None) };
    let account: ExternalAccount = serde_json::from_str(&account)
        .map_err(|error| failed(format!("GOOGLE_EXTERNAL_ACCOUNT: {error}")))?;
    let client = client(options, "google_")?;
    let exchange = Box::new(move || exchange_token(client.clone(), account.clone(), token.clone()).boxed());
    Ok(Some(Arc::new(Renewed { exchange, last: Mutex::default() })))
}

#[cfg(test)]
mod tests {
    use http::{HeaderMap, StatusCode, Uri};

    use super::*;
    use crate::store::{Store, self_contained};

    const SESSION: &str = "<AssumeRoleWithWebIdentityResponse><AssumeRoleWithWebIdentityResult><Credentials>\
        <AccessKeyId>admitted</AccessKeyId><SecretAccessKey>b</SecretAccessKey><SessionToken>c</SessionToken>\
        </Credentials></AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>";

    /// The token services of both providers, and a bucket that admits only their credentials.
    fn answer(path: &str, authorization: &str, body: &str) -> (StatusCode, &'static str) {
        let text = match path {
            "/aws" if body.ends_with("RoleArn=arn%3Arole&WebIdentityToken=valid") => SESSION,
            "/google" if body.ends_with("subject_token=valid") => r#"{"access_token": "federated"}"#,
            "/account" if authorization == "Bearer federated" => r#"{"accessToken": "admitted"}"#,
            _ if authorization.contains("admitted") => "<ListBucketResult></ListBucketResult>",
            _ => return (StatusCode::FORBIDDEN, "it has expired"),
        };
        (StatusCode::OK, text)
    }

    #[tokio::test]
    async fn a_valid_token_opens_the_bucket_and_a_refusal_is_named() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = format!("http://{}", listener.local_addr().unwrap());
        let routes = axum::Router::new().fallback(async |uri: Uri, headers: HeaderMap, body: String| {
            answer(uri.path(), headers.get(AUTHORIZATION).map_or("", |value| value.to_str().unwrap()), &body)
        });
        let mut serving = tokio::task::JoinSet::new();
        serving.spawn(axum::serve(listener, routes).into_future());
        let account = json!({
            "audience": "pool", "subject_token_type": "jwt", "token_url": format!("{server}/google"),
            "service_account_impersonation_url": format!("{server}/account"),
        });
        for (url, token) in
            [("s3://b/p", "valid\n"), ("gs://b/p", "valid"), ("s3://b/p", "old"), ("gs://b/p", "old")]
        {
            let variables = [
                ("AWS_ENDPOINT", server.as_str()),
                ("AWS_ENDPOINT_URL_STS", &format!("{server}/aws")),
                ("AWS_ALLOW_HTTP", "true"),
                ("AWS_ROLE_ARN", "arn:role"),
                ("AWS_WEB_IDENTITY_TOKEN", token),
                ("GOOGLE_BASE_URL", &server),
                ("GOOGLE_ALLOW_HTTP", "true"),
                ("GOOGLE_EXTERNAL_ACCOUNT", &account.to_string()),
                ("GOOGLE_SUBJECT_TOKEN", token),
            ]
            .map(|(name, value)| (name.into(), value.into()));
            assert_eq!(self_contained(url, &variables), Ok(()));
            let listed = Store::open_with(url, variables).unwrap().list("").await;
            let expected = if token == "old" {
                "refuses the token with 403 Forbidden: it has expired"
            } else {
                "Ok([])"
            };
            assert!(format!("{listed:?}").contains(expected), "{url}: {listed:?}");
        }
    }
}
