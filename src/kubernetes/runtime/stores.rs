//! The store of a federation, and its credentials in a Secret.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;

use quorate_agent::adapters::Variables;
use quorate_agent::backup::access::{self, Policy};
use quorate_agent::fault::Fault;
use quorate_agent::http::snapshots::StoreAccess;
use quorate_api::text;
use quorate_link::clock::Clock;
use quorate_link::pki::digests;

use super::RuntimeState;

impl RuntimeState {
    /// Whether certificates that older agents of this site have issued still open every etcd. Federations claim their
    /// backups during that time: the upgrade activates another replica, whose volume may have none of them as proof.
    pub(super) fn awaits_isolation(&self) -> bool {
        let (unscoped, own) = (self.site.pki.unscoped(), self.site.pki.roots());
        Clock::unix_seconds() < unscoped.until_s
            && own.is_ok_and(|own| digests(&own.peer).iter().any(|root| unscoped.roots.contains(root)))
    }

    /// The content of a Secret, as environment variables.
    async fn variables(&self, name: &str) -> Result<Variables, Fault> {
        let federation = &self.federation;
        let secret = self.api().secret(federation, name).await?;
        let missing =
            || Fault::new(format!("there is no Secret {name} in the namespace {}", federation.namespace));
        let data = secret.ok_or_else(missing)?.data.unwrap_or_default();
        Ok(data.into_iter().map(|(name, value)| (name.into(), OsString::from_vec(value.0))).collect())
    }

    /// The credentials of a name, if the federation may use a store with them.
    pub(super) async fn credentials(
        &self,
        url: &str,
        name: Option<&str>,
    ) -> Result<Option<Variables>, Fault> {
        let variables = match name {
            Some(name) => Some(self.variables(name).await?),
            None => None,
        };
        let (config, shared) = (&self.site.config, self.reconciler.context.site.shared_stores.as_deref());
        let policy =
            Policy { namespace: self.federation.namespace.as_str(), state_dir: &config.state_dir, shared };
        policy.check(url, variables.as_ref()).map_err(|why| access::forbidden(&config.site, url, &why))?;
        Ok(variables)
    }

    /// The store of the federation, if it has one.
    pub(super) async fn store(&self) -> Result<Option<StoreAccess>, Fault> {
        let backup =
            self.objects().manifest.as_ref().and_then(|all| all.spec.backup.clone()).unwrap_or_default();
        let Some(url) = backup.store else { return Ok(None) };
        let credentials = self.credentials(&url, backup.credentials.as_deref()).await?;
        Ok(Some((url, credentials)))
    }

    /// All files of a Secret, one after the other.
    pub(super) async fn text_of(&self, name: &str) -> Result<String, Fault> {
        let files = self.variables(name).await?.into_iter().map(|(_, file)| text::decode(&file.into_vec()));
        let texts: Vec<_> = files
            .collect::<Result<_, _>>()
            .map_err(|problem| Fault::new(format!("Secret {name}: {problem}")))?;
        Ok(texts.join("\n"))
    }
}
