//! Which stores the spec of a tenant may name (rule I22, docs/internals/isolation.md).

use std::path::Path;

use quorate_backup::store::{canonical, self_contained};
use quorate_core::federation::source::BootstrapSource;
use quorate_core::id::{FederationKey, SiteName, Uid};
use quorate_core::reason::{Code, Reason};

use crate::adapters::Variables;
use crate::fault::Fault;
use crate::local_backups::listing::Label;

/// Whether a store is reached with the credentials or the file system of the agent, which all federations share.
pub fn is_shared(url: &str, credentials: Option<&Variables>) -> bool {
    credentials.is_none() || !["s3://", "gs://", "az://"].iter().any(|scheme| url.starts_with(scheme))
}

/// The refusal of a store.
pub fn forbidden(site: &SiteName, url: &str, why: &str) -> Fault {
    Fault::host(Reason::new(Code::StoreForbidden).site(site).detail(format!("{url}: {why}")))
}

/// Whether a fault is such a refusal, which does not pass by itself.
pub(super) fn is_forbidden(fault: &Fault) -> bool {
    fault.problem.as_ref().is_some_and(|reason| reason.code == Code::StoreForbidden)
}

/// Which backup of a place a new federation starts with; none if the place has none of quorate. In a `restricted` one it
/// gets only those of its own namespace, and learns nothing of others.
pub(super) fn source(
    mut all: Vec<(Uid, Vec<Label>)>,
    new: &FederationKey,
    from: &BootstrapSource,
    restricted: bool,
) -> Result<Option<String>, String> {
    let of = from.of.as_deref();
    if restricted {
        let own = |label: &Label| matches!(label, Label::Name(name) if name.split('.').next() == Some(new.namespace.as_str()));
        all.retain(|(uid, labels)| labels.iter().any(own) && of.is_none_or(|of| of == uid.to_string()));
        if all.is_empty() {
            return Err(format!(
                "it has no such backup of the namespace {}; by rule I22 any other is read only from a bucket, with spec.bootstrap.from.credentials",
                new.namespace
            ));
        }
    }
    let name = Label::name(new);
    // In a store, a deleted federation may be the successor of a lost one.
    let rank = |labels: &[Label]| {
        (
            labels.contains(&name),
            from.federation.is_some() && !labels.iter().any(|label| matches!(label, Label::Deleted(..))),
        )
    };
    let best = all.iter().map(|(_, labels)| rank(labels)).max();
    let mut uids: Vec<_> =
        all.iter().filter(|(_, labels)| Some(rank(labels)) == best).map(|(uid, _)| uid.to_string()).collect();
    match of {
        Some(of) => Ok(Some(of.to_owned())),
        None if uids.len() > 1 => {
            uids.truncate(8);
            Err(format!(
                "it has backups of several etcds, such as {}; name one in spec.bootstrap.from.of",
                uids.join(", ")
            ))
        }
        None => Ok(uids.pop()),
    }
}

/// What the operator of a site permits to one namespace.
pub struct Policy<'a> {
    /// The namespace of the federation.
    pub namespace: &'a str,
    /// It has the keys of the site, and the backups of all federations.
    pub state_dir: &'a Path,
    /// The shared stores that may be used; none = any.
    pub shared: Option<&'a [String]>,
}

impl Policy<'_> {
    /// Why a store may not be used with these credentials, and the way out.
    pub fn check(&self, url: &str, credentials: Option<&Variables>) -> Result<(), String> {
        if let Some(own) = credentials.filter(|_| !is_shared(url, credentials)) {
            return self_contained(url, own)
                .map_err(|why| format!("{why}; put the key itself into the Secret"));
        }
        let place = canonical(url).ok_or("it is no plain path in a bucket or a folder; name another one")?;
        let below = |root: &str| canonical(root).is_some_and(|root| place.starts_with(&root));
        if below(&format!("file://{}", self.state_dir.display())) {
            return Err(
                "it is in the agent's own folder; mount a volume elsewhere with extraVolumes".to_owned()
            );
        }
        if place
            .split('/')
            .zip(place.split('/').skip(1))
            .any(|(one, next)| one == "q1" && next.parse::<Uid>().is_ok())
        {
            return Err("it is within the backups of an etcd; name a path without q1/<uid>".to_owned());
        }
        let listed =
            |roots: &[String]| roots.iter().any(|root| below(&root.replace("{namespace}", self.namespace)));
        if !self.shared.is_none_or(listed) {
            return Err(
                "it is not in backups.sharedStores of the chart; name a bucket with spec.backup.credentials"
                    .to_owned(),
            );
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn variables(names: &str) -> Variables {
        names.split(' ').map(|name| (name.into(), "x".into())).collect()
    }

    #[test]
    fn a_shared_store_gives_a_tenant_only_the_backups_of_its_namespace() {
        let named = |name: &str| vec![Label::Name(name.to_owned())];
        let all = vec![
            (Uid(1), named("a.main")),
            (Uid(2), named("a.other")),
            (Uid(3), named("ab.main")),
            (Uid(4), Vec::new()),
        ];
        let choose = |namespace: &str, name: &str, of: Option<u128>, restricted| {
            let new = FederationKey { namespace: namespace.parse().unwrap(), name: name.parse().unwrap() };
            source(
                all.clone(),
                &new,
                &BootstrapSource { of: of.map(|uid| Uid(uid).to_string()), ..BootstrapSource::default() },
                restricted,
            )
        };
        assert_eq!(choose("a", "main", None, true), Ok(Some(Uid(1).to_string())));
        assert_eq!(
            [2, 3, 4, 5].map(|uid| choose("a", "main", Some(uid), true).is_ok()),
            [true, false, false, false]
        );
        assert!(choose("c", "main", None, true).is_err() && choose("c", "main", Some(4), false).is_ok());
        let several = choose("a", "copy", None, true).unwrap_err();
        assert_eq!([1, 2, 3].map(|uid| several.contains(&Uid(uid).to_string())), [true, true, false]);
    }

    #[test]
    fn own_credentials_borrow_nothing_from_the_agent() {
        let policy = Policy { namespace: "a", state_dir: Path::new("/state"), shared: Some(&[]) };
        for (url, names, permitted) in [
            ("s3://b", "AWS_ACCESS_KEY_ID AWS_SECRET_ACCESS_KEY AWS_ENDPOINT SSL_CERT_FILE", true),
            ("s3://b", "AWS_ENDPOINT", false),
            ("s3://b", "AWS_ROLE_ARN aws_web_identity_token_file AWS_ENDPOINT_URL_STS", false),
            ("s3://b", "GOOGLE_SERVICE_ACCOUNT_KEY", false),
            ("gs://b", "GOOGLE_SERVICE_ACCOUNT_KEY", true),
            ("gs://b", "GOOGLE_SERVICE_ACCOUNT", false),
            ("az://b", "AZURE_STORAGE_ACCOUNT_NAME AZURE_STORAGE_ACCOUNT_KEY", true),
            ("az://b", "AZURE_CLIENT_SECRET", false),
            ("az://b", "AZURE_STORAGE_SAS_KEY AZURE_FEDERATED_TOKEN_FILE", false),
            ("az://b", "AZURE_STORAGE_ACCOUNT_KEY AZURE_CREDENTIAL_TYPE", false),
            ("file:///mnt", "AWS_ACCESS_KEY_ID", false),
            ("/mnt", "AWS_ACCESS_KEY_ID", false),
        ] {
            assert_eq!(policy.check(url, Some(&variables(names))).is_ok(), permitted, "{url} {names}");
        }
    }

    #[test]
    fn no_spelling_leads_into_the_state_folder_or_out_of_a_listed_store() {
        let top = tempfile::tempdir().unwrap();
        let (state_dir, file) = (&top.path().join("state"), format!("file://{}", top.path().display()));
        std::fs::create_dir(state_dir).unwrap();
        std::os::unix::fs::symlink(state_dir, top.path().join("link")).unwrap();
        let any = Policy { namespace: "a", state_dir, shared: None };
        assert_eq!(any.check(&format!("{file}/state-of-nfs"), None), Ok(()));
        for path in [
            "state",
            "state/backups/b.main",
            "link/x",
            "x/../state",
            "x/%2e%2e/st%61te",
            "x%2F..%2Fstate",
            "/state",
        ] {
            assert!(any.check(&format!("{file}/{path}"), None).is_err(), "{path}");
        }
        for url in ["file:///proc/self/fd/9".to_owned(), format!("s3://b/q1/{}/label", Uid(7))] {
            assert!(any.check(&url, None).is_err(), "{url}");
        }
        let listed = ["s3://b/{namespace}".to_owned()];
        let policy = Policy { shared: Some(&listed), ..any };
        assert!(["s3://b/a", "s3://b/a/main/"].iter().all(|url| policy.check(url, None).is_ok()));
        for url in ["s3://b", "s3://b/ab", "s3://b/a/../c", "s3://c/a", "gs://b/a", "s3://b@c/a"] {
            assert!(policy.check(url, None).is_err(), "{url}");
        }
    }
}
