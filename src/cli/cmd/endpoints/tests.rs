use std::path::Path;
use std::time::Duration;

use quorate_agent::store::{SiteIdentity, StateFolder};
use quorate_link::clock::Clock;
use quorate_link::pki::{Leaf, SitePki};

use super::credentials::Credentials;
use super::{Endpoints, render, variables};
use crate::failure::Exit;
use crate::output::Plain;

fn known(endpoints: &[&str]) -> Endpoints {
    let endpoints = endpoints.iter().map(|url| (*url).to_owned()).collect();
    Endpoints { federation: "etcd/main".to_owned(), endpoints }
}

#[test]
fn one_url_a_line_or_an_object() {
    let known = known(&["https://10.0.1.1:2379", "https://10.0.2.1:2379"]);
    assert_eq!(render(&known, Plain::Table).unwrap(), "https://10.0.1.1:2379\nhttps://10.0.2.1:2379\n");
    let object: serde_json::Value = serde_json::from_str(&render(&known, Plain::Json).unwrap()).unwrap();
    assert_eq!(object, serde_json::json!({"federation": "etcd/main", "endpoints": known.endpoints}));
}

#[test]
fn a_shell_takes_them_as_they_are() {
    let folder = tempfile::tempdir().unwrap();
    let trap = folder.path().join("trap");
    // A shell evaluates the URLs that a site reports.
    let hostile = format!("https://x'; touch {}; '$(exit 1)`exit 1`", trap.display());
    let known = known(&["https://10.0.1.1:2379", &hostile]);
    let credentials = state(folder.path(), "it's");
    let script = "eval \"$0\"; printf '%s\\n' \"$ETCDCTL_ENDPOINTS\" \"$ETCDCTL_CACERT\" \"$ETCDCTL_CERT\" \"$ETCDCTL_KEY\"";
    let reported = |credentials: Option<&Credentials>| {
        let run = std::process::Command::new("sh")
            .args(["-c", script, &variables(&known, credentials)])
            .env_clear()
            .output()
            .unwrap();
        assert!(run.status.success() && run.stderr.is_empty(), "{run:?}");
        String::from_utf8(run.stdout).unwrap()
    };
    let endpoints = known.endpoints.join(",");
    let made = folder.path().join("it's/operator").display().to_string();
    let files = format!("{made}/ca.crt\n{made}/tls.crt\n{made}/tls.key\n");
    assert_eq!(reported(Some(&credentials)), format!("{endpoints}\n{files}"));
    assert_eq!(reported(None), format!("{endpoints}\n\n\n\n"));
    assert!(!trap.exists());
}

/// A site, and the certificate of its operator.
fn state(folder: &Path, name: &str) -> Credentials {
    let state = folder.join(name);
    let (site, trust_domain) = ("east".parse().unwrap(), "quorate.test".to_owned());
    StateFolder::open(&state, &SiteIdentity { site, mesh: String::new(), trust_domain }).unwrap();
    SitePki::init(&state, "east", "quorate.test").unwrap();
    Credentials::of_root(&state).unwrap().0
}

#[test]
fn the_certificate_of_the_operator_is_made_once_and_can_be_named() {
    let folder = tempfile::tempdir().unwrap();
    let made = state(folder.path(), "state");
    let first = std::fs::read(&made.pair.cert).unwrap();
    assert_eq!(Credentials::of_root(&folder.path().join("state")).unwrap().0, made);
    assert_eq!(std::fs::read(&made.pair.cert).unwrap(), first);
    assert_eq!(Credentials::given(&folder.path().join("state/operator")).unwrap(), made);

    // The certificate was not used for half a year and has expired.
    let pki = SitePki::open(&folder.path().join("state"), "east", "quorate.test").unwrap();
    let past = Clock::wall() - Duration::from_hours(180 * 24);
    pki.issue_at(&Leaf::User { name: "root".to_owned() }, &made.pair, past).unwrap();
    let expired = Credentials::given(&folder.path().join("state/operator")).unwrap_err();
    assert!(expired.exit == Exit::Usage && expired.to_string().contains("tls.crt has expired"), "{expired}");
    Credentials::of_root(&folder.path().join("state")).unwrap();
    Credentials::given(&folder.path().join("state/operator")).unwrap();
}

#[test]
fn what_is_missing_is_named() {
    let folder = tempfile::tempdir().unwrap();
    let missing = Credentials::given(&folder.path().join("none")).unwrap_err();
    assert_eq!(missing.exit, Exit::Usage);
    assert!(
        missing.to_string().contains("none/ca.crt") && missing.to_string().contains("hint: --certs"),
        "{missing}"
    );
    let strange = Credentials::of_root(folder.path()).unwrap_err();
    assert_eq!(strange.exit, Exit::Usage);
    assert!(strange.to_string().contains("belongs to no site"), "{strange}");
}
