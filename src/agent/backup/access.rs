//! Which stores the spec of a tenant may name (rule I22, docs/design/isolation.md).

use std::path::Path;

use quorate_backup::store::{canonical, self_contained};
use quorate_core::id::{SiteName, Uid};
use quorate_core::reason::{Code, Reason};

use crate::adapters::Variables;
use crate::fault::Fault;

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
