//! Buckets with the settings of other providers, and with stricter ones.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use http::Method;
use http::request::Parts;
use quorate_core::id::Digest;
use quorate_harness::case::{Case, Cases, Minor, Suite};
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use rustls::ServerConfig;
use rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};
use tokio_rustls::TlsAcceptor;

use super::program::{done, json, passes, text};
use super::proxy::{Answer, Proxy};
use super::stores::{Running, TestStore};
use quorate_plain_etcd::{Etcd, soon};

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Snapshot, Suite::Backup],
    &[
        Case::new("a_bucket_with_object_lock", |_| passes(object_lock))
            .on(&[Minor::V3_6])
            .gate(&[Minor::V3_6]),
        Case::new("a_bucket_with_versions", |_| passes(versions)).on(&[Minor::V3_6]).gate(&[Minor::V3_6]),
        Case::new("an_upload_that_fails_leaves_no_parts", |_| passes(aborted))
            .on(&[Minor::V3_6])
            .gate(&[Minor::V3_6]),
        Case::new("credentials_are_rotated", |_| passes(rotated)).on(&[Minor::V3_6]).gate(&[Minor::V3_6]),
        Case::new("a_private_certificate_authority", |_| passes(private_authority))
            .on(&[Minor::V3_6])
            .gate(&[Minor::V3_6]),
        Case::new("a_store_without_conditional_writes", |_| passes(no_conditions)).on(&[Minor::V3_6]),
        Case::new("a_slow_uplink", |_| passes(slow_uplink)).on(&[Minor::V3_6]),
    ],
);

fn error(status: u16, code: &str) -> Answer {
    Answer(status, format!("<Error><Code>{code}</Code></Error>"))
}

/// An etcd with enough data for an upload in several parts, and an empty bucket.
fn begin(folder: &Path) -> (Etcd, TestStore) {
    let etcd = Etcd::start("3.6", &folder.join("data"));
    for number in 0..24_u32 {
        // Random data, which cannot be compressed.
        let text = |part: u32| Digest::of(&[number.to_le_bytes(), part.to_le_bytes()].concat()).to_string();
        let random: String = (0..16_000).map(text).collect();
        etcd.put(&random[..1_000_000]);
    }
    (etcd, TestStore::start("gofakes3", &folder.join("store")))
}

fn save(place: &TestStore, etcd: &Etcd) -> Command {
    place.quorate(&["save", &place.url, "--endpoint", &etcd.endpoint()])
}

fn whole(place: &TestStore, etcd: &Etcd) {
    let verified = json(&mut place.quorate(&["verify", &place.url]));
    assert_eq!(verified["hashKV"], etcd.hash().hash, "{verified}");
}

/// A certificate for `localhost`, and the file with its private certificate authority.
fn authority(folder: &Path) -> (TlsAcceptor, String) {
    let mut authority = CertificateParams::default();
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = KeyPair::generate().unwrap();
    let root = authority.self_signed(&key).unwrap();
    let (own, issuer) = (KeyPair::generate().unwrap(), Issuer::new(authority, key));
    let leaf = CertificateParams::new(["localhost".to_owned()]).unwrap().signed_by(&own, &issuer).unwrap();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    let own = PrivateKeyDer::from(PrivatePkcs8KeyDer::from(own.serialize_der()));
    let config = config.with_no_client_auth().with_single_cert(vec![leaf.der().clone()], own).unwrap();
    let file = folder.join("authority.pem");
    std::fs::write(&file, root.pem()).unwrap();
    (TlsAcceptor::from(Arc::new(config)), text(&file).to_owned())
}

/// Some providers, such as Backblaze B2, answer 501 to `If-None-Match`.
fn no_conditions() {
    let folder = tempfile::tempdir().unwrap();
    let (etcd, mut place) = begin(folder.path());
    let rule = |request: &Parts| request.headers.get("if-none-match").map(|_| error(501, "NotImplemented"));
    let _front = Proxy::before(&mut place, rule, None);
    for _ in 0..2 {
        let text = done(&mut save(&place, &etcd)).stderr;
        let text = String::from_utf8(text).unwrap();
        assert!(text.contains("does not support conditional writes"), "{text}");
        etcd.put("QUJD");
    }
    done(&mut save(&place, &etcd));
    whole(&place, &etcd);
}

/// A bucket with object lock rejects uploads without a checksum.
fn object_lock() {
    fn rule(request: &Parts) -> Option<Answer> {
        let checked = |name: &&http::HeaderName| {
            name.as_str() == "content-md5" || name.as_str().starts_with("x-amz-checksum-")
        };
        let refused = request.method == Method::PUT && !request.headers.keys().any(|name| checked(&name));
        refused.then(|| error(400, "InvalidRequest"))
    }
    let folder = tempfile::tempdir().unwrap();
    let (etcd, mut place) = begin(folder.path());
    let _front = Proxy::before(&mut place, rule, None);
    done(&mut save(&place, &etcd));
    whole(&place, &etcd);
    // Without the checksum the upload must fail.
    assert!(!save(&place, &etcd).env("AWS_CHECKSUM_ALGORITHM", "").output().unwrap().status.success());
}

/// In a bucket with versions a deleted file stays behind a delete marker.
fn versions() {
    let folder = tempfile::tempdir().unwrap();
    let etcd = Etcd::start("3.6", &folder.path().join("data"));
    let place = TestStore::start("gofakes3", &folder.path().join("store"));
    let (_, at) = place.environment.iter().find(|(name, _)| *name == "AWS_ENDPOINT").unwrap();
    let bucket = |query: &str, args: &[&str]| {
        let url = format!("{at}/backups?{query}");
        let answer = done(Command::new("curl").args(["--silent", "--show-error", "--fail", &url]).args(args));
        String::from_utf8(answer.stdout).unwrap()
    };
    let enabled = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    bucket("versioning", &["-X", "PUT", "-H", "Content-Type: application/xml", "--data", enabled]);
    for _ in 0..2 {
        etcd.put("QUJD");
        done(&mut save(&place, &etcd));
    }
    let files = || json(&mut place.quorate(&["list", &place.url])).as_array().unwrap().clone();
    let oldest = files()[0]["file"].as_str().unwrap().to_owned();
    done(&mut place.quorate(&["prune", &place.url, "--keep", "1"]));
    assert_eq!(files().len(), 1);
    whole(&place, &etcd);
    assert!(!bucket("list-type=2", &[]).contains(&oldest), "{oldest} is still listed");
    assert!(bucket("versions", &[]).contains(&oldest), "the bucket has no old version of {oldest}");
    etcd.put("QUJD");
    done(&mut save(&place, &etcd));
    whole(&place, &etcd);
}

/// At 2 Mbit/s the second part arrives after 42 s, and `object_store` by default gives up a request after 30 s.
fn slow_uplink() {
    let folder = tempfile::tempdir().unwrap();
    let (etcd, mut place) = begin(folder.path());
    let proxy = Proxy::before(&mut place, |_| None, None);
    proxy.limit(250_000);
    done(&mut save(&place, &etcd));
    let mut parts = proxy.seen(|request| {
        request.uri.query()?.split('&').find_map(|part| part.strip_prefix("partNumber=")?.parse::<u32>().ok())
    });
    parts.sort_unstable();
    // How many there are depends on how far etcd has grown its file.
    assert!(
        parts.len() >= 4 && parts.iter().zip(1..).all(|(part, n)| *part == n),
        "each is sent once: {parts:?}"
    );
    whole(&place, &etcd);
}

/// Parts of an unfinished upload appear in no list, but cost money.
fn aborted() {
    fn rule(request: &Parts) -> Option<Answer> {
        let third = request.uri.query().is_some_and(|query| query.contains("partNumber=3"));
        third.then(|| error(403, "AccessDenied"))
    }
    let uploads = |request: &Parts| request.uri.query().is_some_and(|query| query.contains("uploadId="));
    let folder = tempfile::tempdir().unwrap();
    let (etcd, mut place) = begin(folder.path());
    let proxy = Proxy::before(&mut place, rule, None);
    assert!(!save(&place, &etcd).output().unwrap().status.success());
    let aborted = |request: &Parts| (request.method == Method::DELETE && uploads(request)).then_some(());
    assert!(soon(|| !proxy.seen(aborted).is_empty()), "the parts are still there");
}

/// With a web identity token the access keys change every hour.
fn rotated() {
    /// Answers like STS: returns access keys for a token, which have already expired.
    fn rule(request: &Parts) -> Option<Answer> {
        let token =
            request.uri.query()?.split('&').find_map(|part| part.strip_prefix("WebIdentityToken="))?;
        Some(Answer(
            200,
            format!(
                "<AssumeRoleWithWebIdentityResponse><AssumeRoleWithWebIdentityResult><Credentials><AccessKeyId>key-{token}</AccessKeyId>\
                 <SecretAccessKey>secret</SecretAccessKey><SessionToken>session</SessionToken>\
                 <Expiration>2020-01-01T00:00:00Z</Expiration></Credentials></AssumeRoleWithWebIdentityResult>\
                 </AssumeRoleWithWebIdentityResponse>"
            ),
        ))
    }
    let folder = tempfile::tempdir().unwrap();
    let (etcd, mut place) = begin(folder.path());
    let (acceptor, authority) = authority(folder.path());
    let proxy = Proxy::before(&mut place, rule, Some(acceptor));
    let (_, at) = place.environment.iter().find(|(name, _)| *name == "AWS_ENDPOINT").unwrap();
    let (at, token) = (at.clone(), folder.path().join("token"));
    place.environment.retain(|(name, _)| !name.contains("KEY"));
    place.environment.extend([
        ("SSL_CERT_FILE", authority),
        ("AWS_ENDPOINT_URL_STS", at),
        ("AWS_WEB_IDENTITY_TOKEN_FILE", text(&token).to_owned()),
        ("AWS_ROLE_ARN", "arn:aws:iam::1:role/quorate".to_owned()),
    ]);
    std::fs::write(&token, "one").unwrap();
    let follow = ["follow", &place.url, "--endpoint", &etcd.endpoint(), "--every", "1"];
    let _following = Running(place.quorate(&follow).spawn().unwrap());
    let signed = |key: &str| {
        let by = |request: &Parts| {
            request.headers.get("authorization")?.to_str().ok()?.contains(key).then_some(())
        };
        soon(|| !proxy.seen(by).is_empty())
    };
    assert!(signed("key-one"));
    std::fs::write(&token, "two").unwrap();
    etcd.put("QUJD");
    assert!(signed("key-two"), "the new token is not read");
}

/// Private certificate authorities are common inside companies.
fn private_authority() {
    let folder = tempfile::tempdir().unwrap();
    let (etcd, mut place) = begin(folder.path());
    let (acceptor, authority) = authority(folder.path());
    let _front = Proxy::before(&mut place, |_| None, Some(acceptor));

    let refused = save(&place, &etcd).output().unwrap();
    let text = String::from_utf8_lossy(&refused.stderr);
    assert!(!refused.status.success() && text.contains("SSL_CERT_FILE"), "{text}");
    place.environment.push(("SSL_CERT_FILE", authority));
    done(&mut save(&place, &etcd));
    whole(&place, &etcd);
}
