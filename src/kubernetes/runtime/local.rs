//! The work of a reconcile that needs keys or connections.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use quorate_agent::fault::Fault;
use quorate_agent::supervisors::bundles::Sources;
use quorate_agent::supervisors::files::Subject;
use quorate_api::config::everywhere;
use quorate_core::controller::Supervised;
use quorate_core::id::{SiteName, Slot};
use quorate_link::causes::chain;
use quorate_link::durable;
use quorate_link::etcd::EtcdClient;
use quorate_link::options::{self, Certificates, Options};

use super::{RuntimeState, client_secret};
use crate::names::{self, MARK_KEY};
use crate::objects::{paths, port};
use crate::reconcile::calls::{Files, Local, MemberFiles, Reply, Work};
use crate::reconcile::inputs::Facts;
use crate::secret_files;

/// Timeout for a request to a member.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

impl Local for RuntimeState {
    fn work(self: Arc<Self>, work: Work) -> BoxFuture<'static, Result<Reply, Fault>> {
        async move {
            match work {
                Work::ReadSecrets { tls, keep, adoption, .. } => {
                    self.follow_credentials(adoption).await?;
                    self.certificate(tls.as_deref(), keep).await
                }
                Work::IssueMember(files) => {
                    let (slot, folder) = (files.member.slot.clone(), self.volume(&files.member.slot));
                    self.load(&folder, options::FILE, &names::member(&self.slot_name(&slot))).await?;
                    self.issue(Some(slot), move |this| this.write(&files)).await
                }
                Work::IssueClient { scope, endpoints, provided, .. } => {
                    let (folder, secret) = (client_secret::folder(&self.folder), names::client_secret(&self.federation.name));
                    self.load(&folder, client_secret::KEY, &secret).await?;
                    let pki = self.site.pki.scoped(scope);
                    self.issue(None, move |_| client_secret::write(&pki, secret, &folder, &endpoints, provided.as_deref())).await
                }
                Work::Probe { slot, address, url } => self.probe(&slot, address, &url).await.map(|()| Reply::Done),
                Work::Resolve(host) => {
                    let found = self.reconciler.context.cache.dns.addresses(&host, 0).await?;
                    Ok(Reply::Addresses(found.iter().map(SocketAddr::ip).collect()))
                }
                Work::Survey { provided, files } => {
                    let slots = files.into_iter().map(|(slot, _)| slot).collect();
                    Ok(Reply::Pending(self.pending(provided.as_deref(), slots).await))
                }
                Work::Release { local, .. } => {
                    if let Ok(Err(error)) = tokio::time::timeout(RESPONSE_TIMEOUT, self.supervisors.release(&local)).await {
                        tracing::debug!(federation = %self.federation, slot = %local, %error, "clients not moved back");
                    }
                    Ok(Reply::Done)
                }
            }
        }
        .boxed()
    }

    fn files(&self, slot: Option<&Slot>) -> Result<Files, Fault> {
        secret_files::read(
            &slot.map_or_else(|| client_secret::folder(&self.folder), |slot| self.volume(slot)),
        )
    }

    fn reconciled(&self, before: &Facts, now: &Facts) {
        for (slot, problem) in &now.problems {
            self.supervisors.blocked(slot, Fault::new(problem));
        }
        if (&before.leaving, &before.outdated, &before.stranded)
            != (&now.leaving, &now.outdated, &now.stranded)
        {
            self.supervisors.touched();
        } else if (&before.published, &before.addresses) != (&now.published, &now.addresses) {
            self.supervisors.facts_changed();
        }
    }
}

impl RuntimeState {
    /// After an agent restart a folder without its `last` file is read from its Secret, so that the keys stay the same.
    async fn load(&self, folder: &Path, last: &str, secret: &str) -> Result<(), Fault> {
        if folder.join(last).exists() {
            return Ok(());
        }
        let secret = self.api().secret(&self.federation, secret).await?;
        secret.map_or(Ok(()), |secret| secret_files::write(folder, &secret))
    }

    /// Writes the files of a member or of applications on a blocking thread, since that generates keys.
    async fn issue(
        self: Arc<Self>,
        slot: Option<Slot>,
        write: impl FnOnce(&Self) -> Result<(), Fault> + Send + 'static,
    ) -> Result<Reply, Fault> {
        let issued = tokio::task::spawn_blocking(move || {
            write(&self)?;
            let mut hasher = DefaultHasher::new();
            self.files(slot.as_ref())?.iter().for_each(|(name, file)| (name, &file.0).hash(&mut hasher));
            Ok(Reply::Files(hasher.finish()))
        });
        issued.await.map_err(|error| Fault::from_error(&error))?
    }

    /// The names in the certificates of a member.
    fn subject(
        &self,
        MemberFiles { member, address, names: further, provided, .. }: &MemberFiles,
    ) -> Subject {
        let federation = &self.federation;
        let slot = self.slot_name(&member.slot);
        let host = names::host(federation, &slot);
        let clients = names::clients_host(federation);
        let full = [&host, &clients].map(|host| format!("{host}.{}", *names::DOMAIN));
        // The short names that pods of the same namespace and of other namespaces use.
        let short = names::clients(&federation.name);
        let short = [format!("{short}.{}", federation.namespace), short];
        let addresses = further.iter().filter_map(|name| name.parse().ok());
        let further = further.iter().filter(|name| name.parse::<IpAddr>().is_err()).cloned();
        Subject {
            uid: member.uid,
            slot,
            hosts: vec![host],
            client_hosts: [clients].into_iter().chain(full).chain(short).chain(further).collect(),
            client_addresses: [*address].into_iter().chain(addresses).collect(),
            provided: provided.clone(),
        }
    }

    /// The content of `member.json`, the configuration of the supervisor in the pod.
    fn member(&self, wanted: &Supervised, address: IpAddr) -> Options {
        let slot_name = self.slot_name(&wanted.slot);
        let host = names::host(&self.federation, &slot_name);
        Options {
            format: options::FORMAT.to_owned(),
            federation: self.federation.clone(),
            uid: wanted.uid,
            slot: wanted.slot.clone(),
            volume: PathBuf::from(paths::VOLUME),
            etcd_dir: PathBuf::from(paths::ETCD),
            bind: everywhere(address),
            ports: port::MEMBER,
            peer_url: self.peer_url(&wanted.slot),
            client_urls: vec![format!("https://{host}:{}", port::MEMBER.client)],
            certificates: Certificates::in_folder(Path::new(paths::CONFIG)),
            external_peers: self.external.active(),
            trust_domain: self.site.config.trust_domain.clone(),
            outside_mark: Path::new(paths::HIGHWATER).join(MARK_KEY),
            log_level: self.site.config.log_level.clone(),
        }
    }

    /// Creates or renews the certificates and `member.json` in memory.
    fn write(&self, files: &MemberFiles) -> Result<(), Fault> {
        let folder = self.volume(&files.member.slot);
        let sources =
            Sources { pki: &self.site.pki, external: &self.external, shared: files.shared.as_deref() };
        let sites =
            self.subject(files).ensure(&Certificates::in_folder(&folder), sources, &self.supervisors)?;
        *self.trusts.lock() = sites.iter().filter_map(|site| SiteName::new(site).ok()).collect();
        let member = self.member(&files.member, files.address);
        let mut text = serde_json::to_vec_pretty(&member).map_err(|error| Fault::from_error(&error))?;
        text.push(b'\n');
        let written = durable::write_file(&folder.join(options::FILE), &text, durable::PRIVATE);
        written.map(drop).map_err(|error| Fault::from_error(&error))
    }

    /// Tests a remote member with the request of an application. It may not know the root of this site yet, since etcd
    /// reads roots only at its start, or a firewall may block the connection: then it is no usable fallback.
    async fn probe(&self, slot: &Slot, address: SocketAddr, url: &str) -> Result<(), Fault> {
        let tls = client_secret::identity(&self.folder)?;
        let asked =
            async { EtcdClient::connect_at(url, Some(&address.to_string()), &tls).await?.status().await };
        match tokio::time::timeout(RESPONSE_TIMEOUT, Box::pin(asked)).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(error)) => Err(Fault::new(format!(
                "{slot} does not admit clients of this site at {address}: {}; it reads their root at its next start",
                chain(&error)
            ))),
            Err(_) => Err(Fault::new(format!(
                "{slot} does not answer clients of this site at {address}; is that port open between the clusters?"
            ))),
        }
    }
}
