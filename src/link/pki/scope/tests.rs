use std::time::Duration;

use quorate_core::users::layout::Credentials;
use quorate_core::users::{Login, UserName};
use rcgen::{BasicConstraints, CertificateParams, GeneralSubtree, IsCa, KeyPair, NameConstraints};

use super::*;
use crate::clock::Clock;
use crate::pki::{Leaf, Pair, SitePki, UNSCOPED};
use crate::tls::provided::Provided;

fn scope(namespace: &str, uid: u128) -> Scope {
    Scope::of(
        &FederationKey { namespace: namespace.parse().unwrap(), name: "main".parse().unwrap() },
        Uid(uid),
    )
}

fn site() -> (tempfile::TempDir, SitePki, Pair) {
    let folder = tempfile::tempdir().unwrap();
    let (pki, pair) =
        (SitePki::init(folder.path(), "east", "t.test").unwrap(), Pair::at(folder.path(), "leaf"));
    (folder, pki, pair)
}

#[test]
fn an_application_accepts_no_server_of_another_scope_whatever_its_names() {
    let ((_folder, pki, pair), own) = (site(), scope("a", 1));
    let roots = pki.scoped(own).server_bundle().unwrap();
    assert_eq!(roots, pki.scoped(own).server_bundle().unwrap());
    let accepts = |roots: &str, issuer: &SitePki| {
        let hosts = ["10.0.0.1", "::1", "2001:db8::1", "fd00::1"].map(|address| address.parse().unwrap());
        let addresses = [&hosts[..], &[own.address()]].concat();
        issuer
            .ensure(&Leaf::EtcdServer { hosts: vec!["main-client.a.svc".to_owned()], addresses }, &pair)
            .unwrap();
        let (leaf, server_roots) = (pair.read(), roots.to_owned());
        Provided { cert: leaf.cert, key: leaf.key, server_roots, client_roots: String::new() }
            .check("main-client.a.svc")
            .is_ok()
    };
    assert!(accepts(&roots, &pki.scoped(own)));
    assert!(accepts(&roots, &pki), "a member of an older agent");
    assert!(
        accepts(&pki.server_bundle().unwrap(), &pki.scoped(own)),
        "an application with its earlier ca.crt"
    );
    assert!(!accepts(&roots, &pki.scoped(scope("b", 1))) && !accepts(&roots, &pki.scoped(scope("a", 2))));
}

#[test]
fn the_constraints_of_an_issuer_stay() {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let names = |name: &str| vec![GeneralSubtree::DnsName(name.to_owned())];
    params.name_constraints =
        Some(NameConstraints { permitted_subtrees: names("svc"), excluded_subtrees: names("x.svc") });
    let root = params.self_signed(&KeyPair::generate().unwrap()).unwrap().pem();
    let anchor =
        certificates(Path::new(""), scope("a", 1).constrain(Root::Peer, &root).unwrap().as_bytes()).unwrap();
    let anchor = identity::parse(&anchor[0]).unwrap();
    let found = anchor.name_constraints().unwrap().unwrap().value;
    assert_eq!(
        [&found.permitted_subtrees, &found.excluded_subtrees].map(|all| all.as_ref().unwrap().len()),
        [2, 1]
    );
}

#[test]
fn a_site_knows_of_unscoped_certificates_from_a_missing_file_or_from_finding_one() {
    let ((_folder, pki, pair), leaf) = (site(), Leaf::User { name: "app".to_owned() });
    let exposed =
        || pki.unscoped().until_s > Clock::unix_seconds() + 89 * 86_400 && pki.unscoped().roots.len() == 3;
    assert!(
        pki.scoped(scope("a", 1)).ensure(&leaf, &pair).unwrap()
            && pki.scoped(scope("a", 2)).ensure(&leaf, &pair).unwrap()
    );
    assert!(!exposed());
    // A rollback, and the next upgrade.
    assert!(pki.ensure(&leaf, &pair).unwrap() && pki.scoped(scope("a", 2)).ensure(&leaf, &pair).unwrap());
    assert!(exposed());
    std::fs::remove_file(pki.folder().join(UNSCOPED)).unwrap();
    assert!(exposed());
}

#[test]
fn a_renewal_keeps_password_and_ca_and_a_namesake_inherits_neither() {
    let ((_folder, pki, pair), day) = (site(), Duration::from_hours(24));
    let user =
        |unique| UserName::new("app".parse().unwrap(), "east".parse().unwrap(), Login::Password, unique);
    let first = pki.credentials(&user(b"1"), day, true, Credentials::default()).unwrap();
    assert!(pki.credentials(&user(b"1"), day, true, first.clone()).unwrap() == first);
    pki.issue_at(&Leaf::Application { user: user(b"1"), validity: day }, &pair, Clock::wall() - day * 3 / 4)
        .unwrap();
    for (validity, present) in
        [(day, Credentials { client: pair.read(), ..first.clone() }), (day * 2, first.clone())]
    {
        let next = pki.credentials(&user(b"1"), validity, true, present.clone()).unwrap();
        assert!(
            next.client != present.client
                && next.password == first.password
                && next.authority == first.authority
        );
    }
    let namesake = pki.credentials(&user(b"2"), day, true, first.clone()).unwrap();
    assert!(
        namesake.client != first.client
            && namesake.password != first.password
            && namesake.authority != first.authority
    );
}
