use std::sync::Arc;

use super::*;
use crate::membership::scenario::Story;

fn roots(names: &str) -> Vec<Digest> {
    names.bytes().map(|name| Digest::of(&[name])).collect()
}

#[test]
fn a_restart_is_due_only_once_the_files_have_what_it_is_for() {
    use Delivery::{Read, Undelivered, Unread};
    // Capitals are constrained roots; 1 is the CA of a user, 0 that of a deleted one.
    let index = BundleIndex {
        constrained: roots("AB").into_iter().zip(roots("ab")).collect(),
        users: roots("01").into_iter().zip([false, true]).collect(),
        ..BundleIndex::default()
    };
    let held = |files, loaded: Option<&str>| MemberRoots {
        files: roots(files),
        loaded: loaded.map(roots),
        ..MemberRoots::default()
    };
    for (files, loaded, expected) in [
        ("ab", Some("ab"), (Undelivered, Undelivered)),
        ("Ab1", Some("ab"), (Undelivered, Unread)),
        ("AB1", Some("aB1"), (Unread, Read)),
        ("AB01", Some("AB01"), (Read, Undelivered)),
        ("AB1", Some("AB01"), (Read, Unread)),
        ("AB1", None, (Read, Read)),
    ] {
        let found = index.resolve(&held(files, loaded)).bundles;
        assert_eq!((found.constraints, found.users), expected, "{files} {loaded:?}");
    }
    let found = index.resolve(&held("ABx1", Some("A0")));
    assert_eq!(
        (found.files, found.loaded, found.bundles.admitted),
        (roots("abx1"), Some(roots("a0")), roots("0"))
    );
    assert_eq!(BundleIndex::default().resolve(&held("ab", None)).bundles.constraints, Undelivered);
}

#[test]
fn old_certificates_count_until_they_expire_or_their_root_is_dropped() {
    let unscoped = Unscoped { roots: roots("a"), until_s: 100, until: "then".into() };
    let issuers = Issuers::from([("east".parse().unwrap(), Some(unscoped)), ("west".parse().unwrap(), None)]);
    for (site, trusted, now, expected) in [
        ("east", "ab", 99, Some(Code::UnscopedCertificates)),
        ("east", "ab", 100, None),
        ("east", "b", 99, None),
        ("west", "b", 100, Some(Code::UnscopedIssuer)),
        ("north", "b", 100, Some(Code::IsolationUnknown)),
    ] {
        assert_eq!(
            issued_by(&site.parse().unwrap(), &issuers, &roots(trusted), now).map(|why| why.code),
            expected
        );
    }
}

#[test]
fn the_status_names_an_end_only_if_every_site_knows_one() {
    let until = |seconds: u64| {
        Some(Reason::new(Code::UnscopedCertificates).numbers(seconds, 0).detail(seconds.to_string()))
    };
    let found = |exposures: &[Option<Reason>]| {
        let mut view =
            Story::read("wish east west north\nmember 1 east leader\nmember 2 west\nmember 3 north").view();
        for (site, exposure) in view.sites.iter_mut().zip(exposures.iter().cloned()) {
            Arc::make_mut(site.observation.as_mut().unwrap()).admission =
                Some(Box::new(Admission { exposure, ..Admission::default() }));
        }
        let IsolationStatus { isolated, until, reason, .. } = status(&view).unwrap();
        format!("{isolated} {} {}", reason.unwrap_or_default(), until.unwrap_or_default()).trim().to_owned()
    };
    assert_eq!(found(&[None, None, None]), "true");
    assert_eq!(found(&[until(9), None, until(7)]), "false UnscopedCertificates 9");
    assert_eq!(found(&[until(9), Some(Code::IsolationUnknown.into()), None]), "false IsolationUnknown");
    assert_eq!(found(&[until(9), Some(Code::RootsUnconstrained.into())]), "false UnscopedIssuer");
}
