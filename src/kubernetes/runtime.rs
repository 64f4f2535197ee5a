//! The runtime whose members are pods: one StatefulSet, one Service and one Secret for each local slot.

mod adoption;
mod backup_port;
mod eviction;
mod provided;
mod restore;
mod stores;
mod users;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_agent::adapters::{Runtime, Variables};
use quorate_agent::adoption::external_peers;
use quorate_agent::etcd::Listen;
use quorate_agent::fault::Fault;
use quorate_agent::host::Site;
use quorate_agent::store;
use quorate_agent::supervisors::Supervisors;
use quorate_agent::supervisors::bundles::Sources;
use quorate_agent::supervisors::files::{Subject, ValidityCache};
use quorate_api::config::{ClientScope, Kubernetes, everywhere};
use quorate_core::controller::{RemoteMembers, Serving, Supervised};
use quorate_core::federation::member::Grant;
use quorate_core::federation::observed::{MemberEndpoint, Placed, Version};
use quorate_core::id::{FederationKey, PeerUrl, Revision, SiteName, Slot, Uid};
use quorate_core::reason::Reason;
use quorate_link::causes::chain;
use quorate_link::clock::Clock;
use quorate_link::durable;
use quorate_link::options::{self, Certificates, Options};
use quorate_link::pki::{ExternalPeers, Scope};
use quorate_link::repeats::Failing;
use quorate_link::tls::provided::server_roots;
use tokio::sync::watch;

use crate::members::version_check::CheckResult;
use crate::members::{MemberObjects, Workload};
use crate::names::{self, MARK_KEY};
use crate::network::client_access::ClientAccess;
use crate::network::peer_routing::PeerRouting;
use crate::network::topology::{Topology, update};
use crate::objects::{has_other_supervisor, paths, port};
use crate::secret_files;
use crate::watch::autoscaling::Sizing;
use crate::watch::cache::ClusterCache;

/// Interval of certificate checks; leaf certificates are renewed at two thirds of their ninety days.
const RENEW_INTERVAL: Duration = Duration::from_mins(30);
/// Delay before a refused request is tried again.
const RECONCILE_RETRY: Duration = Duration::from_secs(5);

/// The state that all slots of one federation share.
pub(crate) struct RuntimeState {
    site: Site,
    section: Arc<Kubernetes>,
    member_objects: MemberObjects,
    cache: ClusterCache,
    federation: FederationKey,
    /// The files of the members, in memory; the Secrets are the durable copy.
    folder: PathBuf,
    supervisors: Supervisors,
    /// The addresses of the slots' Services.
    addresses: Mutex<BTreeMap<Slot, IpAddr>>,
    /// The slots whose objects were applied since this agent started.
    applied: Mutex<BTreeSet<Slot>>,
    /// The slots whose Services were applied since the last renewal request.
    served: Mutex<BTreeSet<Slot>>,
    validity: ValidityCache,
    /// Counts the requests to check all certificates and objects immediately.
    renewals: watch::Sender<u64>,
    /// The sites whose peer roots are in the Secrets, as last written.
    trusts: Mutex<Vec<SiteName>>,
    /// The count of changes of roots with which the Secret of applications is up to date.
    written: watch::Sender<Option<u64>>,
    users: Mutex<users::Published>,
    external: ExternalPeers,
    topology: watch::Sender<Topology>,
    /// The version that was checked last, and the result. The images only change with the agent's configuration.
    checked: Mutex<Option<Box<(String, CheckResult)>>>,
    /// The restore for a seed that has not got its grant yet.
    restoring: Mutex<Option<restore::Restoring>>,
    /// Since when any local pod is outdated.
    outdated_since: Mutex<Option<Clock>>,
    /// The single voter that may be evicted at any time. Locked while budgets are written.
    unguarded: tokio::sync::Mutex<Option<Slot>>,
}

/// Runs the local members of one federation as pods.
pub(crate) struct KubernetesRuntime {
    shared: Arc<RuntimeState>,
}

impl KubernetesRuntime {
    /// Creates a runtime that supervises no slot yet.
    pub(crate) fn new(
        site: &Site,
        section: &Arc<Kubernetes>,
        member_objects: MemberObjects,
        cache: ClusterCache,
        federation: &FederationKey,
    ) -> Self {
        let folder = store::folder(&site.config.state_dir, federation);
        let external = external_peers(&site.pki, &folder);
        let shared = RuntimeState {
            site: site.clone(),
            section: Arc::clone(section),
            member_objects,
            cache,
            federation: federation.clone(),
            folder,
            supervisors: Supervisors::new(federation.clone(), site.tls.clone()),
            addresses: Mutex::default(),
            applied: Mutex::default(),
            served: Mutex::default(),
            validity: ValidityCache::default(),
            renewals: watch::Sender::new(0),
            trusts: Mutex::default(),
            written: watch::Sender::default(),
            users: Mutex::default(),
            external,
            topology: watch::Sender::default(),
            checked: Mutex::default(),
            restoring: Mutex::default(),
            outdated_since: Mutex::default(),
            unguarded: tokio::sync::Mutex::default(),
        };
        Self { shared: Arc::new(shared) }
    }

    /// The address and ports at which the agent reaches the etcd of a slot.
    pub(crate) fn listen(&self) -> impl Fn(&Slot) -> Option<Listen> + Send + Sync + 'static {
        let shared = Arc::clone(&self.shared);
        move |slot| {
            let address = shared.address(slot).ok()?;
            let (client, metrics) = (port::MEMBER.client, port::MEMBER.metrics);
            let files = Certificates::in_folder(&shared.volume(slot));
            let provided = server_roots(&files);
            let host = provided.as_ref().map(|_| names::clients_host(&shared.federation));
            // Constrained roots: any spec can get a certificate for this address.
            let roots = provided.or_else(|| Some(files.client_roots).filter(|roots| roots.exists()));
            Some(Listen { address, client, metrics, host, roots })
        }
    }

    /// Reads which Services exist. If that fails, they are applied again when needed, and keep their addresses.
    pub(crate) async fn load_services(&self) {
        let shared = &self.shared;
        let found = match shared.member_objects.slots(&shared.federation).await {
            Ok(found) => found,
            Err(error) => {
                tracing::warn!(federation = %shared.federation, error = chain(&error), "cannot list Services");
                return;
            }
        };
        let remote = found.iter().filter_map(|(_, _, endpoint)| endpoint.clone()).collect();
        update(&shared.topology, |now| now.published = remote);
        shared.addresses.lock().extend(found.into_iter().map(|(slot, address, _)| (slot, address)));
        shared.publish_slots();
        if let Err(error) = shared.resume_adoption().await {
            tracing::warn!(federation = %shared.federation, %error, "cannot read the certificates of an adoption");
        }
    }

    /// Keeps the addresses of local members current at other sites, and those of remote members here, until dropped.
    pub(crate) fn networking(&self) -> impl Future<Output = ()> + Send + 'static + use<> {
        let shared = Arc::clone(&self.shared);
        let peer_routing = PeerRouting {
            config: Arc::clone(&shared.site.config),
            section: Arc::clone(&shared.section),
            federation: shared.federation.clone(),
            member_objects: shared.member_objects.clone(),
            cache: shared.cache.clone(),
            renewals: shared.renewals.subscribe(),
            topology: shared.topology.clone(),
        };
        let releases = watch::Sender::new(0);
        let mut failbacks = releases.subscribe();
        let client_access = ClientAccess {
            site: shared.site.clone(),
            section: Arc::clone(&shared.section),
            federation: shared.federation.clone(),
            member_objects: shared.member_objects.clone(),
            cache: shared.cache.clone(),
            folder: shared.folder.clone(),
            renewals: shared.renewals.subscribe(),
            topology: shared.topology.subscribe(),
            releases,
            written: shared.written.clone(),
        };
        let (mut topology, mut seen) =
            (shared.topology.subscribe(), shared.cache.changes.of(&shared.federation));
        let mut sizing = shared.sizing();
        async move {
            let noticed = async {
                let mut before = Vec::new();
                while topology.wait_for(|now| now.published != before).await.is_ok() {
                    before.clone_from(&topology.borrow().published);
                    shared.supervisors.facts_changed();
                }
            };
            let drained = async {
                let mut before = (Vec::new(), Vec::new());
                while !matches!(
                    tokio::time::timeout(shared.recheck_after(), seen.changed()).await,
                    Ok(Err(_))
                ) {
                    shared.report_pod_problems();
                    if std::mem::replace(&mut sizing, shared.sizing()) != sizing {
                        shared.renewals.send_modify(|count| *count += 1);
                    }
                    let leaving = (shared.leaving(), shared.outdated());
                    if leaving != before {
                        before = leaving;
                        shared.supervisors.touched();
                    }
                }
            };
            let fail_back = async {
                while failbacks.changed().await.is_ok() {
                    for slot in shared.local_slots() {
                        if let Err(error) = shared.supervisors.release(&slot).await {
                            tracing::debug!(federation = %shared.federation, %slot, %error, "clients not moved back");
                        }
                    }
                }
            };
            let kept = futures::future::join(peer_routing.run(), Box::pin(client_access.run()));
            futures::future::join5(kept, noticed, drained, fail_back, shared.watch_provided()).await;
        }
    }

    /// Connects to the supervisor of a slot, and starts the tasks that follow its reports and keep its objects current.
    /// `asked` has the requests for a renewal since before these were written.
    fn enter(&self, wanted: &Supervised, asked: watch::Receiver<u64>) -> Result<(), Fault> {
        let shared = &self.shared;
        let channel = shared.supervisors.connect(wanted, &shared.member_api(&wanted.slot)?)?;
        let shutdown = shared.site.shutdown.child();
        let files = Certificates::in_folder(&shared.volume(&wanted.slot));
        shared.supervisors.enter(wanted, &files, channel, shutdown.clone());
        let (shared, wanted) = (Arc::clone(shared), wanted.clone());
        shutdown.spawn_until(async move {
            let address = || shared.member_api(&wanted.slot);
            let reports = shared.supervisors.follow(&wanted, address);
            futures::future::join(shared.reconcile_loop(&wanted, asked), reports).await;
        });
        Ok(())
    }
}

impl RuntimeState {
    /// The local slots that have a Service.
    fn local_slots(&self) -> Vec<Slot> {
        self.addresses.lock().keys().cloned().collect()
    }

    fn sizing(&self) -> Sizing {
        self.cache.autoscalers.sizing(&self.federation, &self.section)
    }

    /// Reports why pods do not run, since their supervisors cannot.
    fn report_pod_problems(&self) {
        for slot in self.local_slots() {
            if let Some(problem) = self.cache.problem(&self.federation, &slot) {
                self.supervisors.blocked(&slot, Fault::new(problem));
            }
        }
    }

    /// Applies a slot's Service and the NetworkPolicy, once after each start or renewal: they may have changed.
    async fn ensure_service(&self, slot: &Slot) -> Result<(), Fault> {
        if self.served.lock().contains(slot) {
            return Ok(());
        }
        if self.section.network_policy {
            // The policy has to exist before the first pod.
            self.member_objects.policy(&self.federation, &self.section, &self.site.config.peer_cidrs).await?;
        }
        let address = self.member_objects.service(&self.federation, slot).await?;
        self.addresses.lock().insert(slot.clone(), address);
        self.served.lock().insert(slot.clone());
        Ok(())
    }

    /// Deletes the Services of unsupervised slots of a deleted federation, which earlier versions left behind.
    fn delete_stray_services(&self) {
        let stray: Vec<Slot> =
            self.local_slots().into_iter().filter(|slot| !self.supervisors.has(slot)).collect();
        if stray.is_empty() {
            return;
        }
        self.addresses.lock().retain(|slot, _| !stray.contains(slot));
        self.served.lock().retain(|slot| !stray.contains(slot));
        self.publish_slots();
        let (member_objects, federation) = (self.member_objects.clone(), self.federation.clone());
        self.site.shutdown.spawn_until(async move {
            for slot in stray {
                if let Err(error) = member_objects.retire(&federation, &slot).await {
                    tracing::warn!(%federation, %slot, %error, "cannot delete the objects of a removed member");
                }
            }
        });
    }

    /// Publishes the local slots after a change.
    fn publish_slots(&self) {
        let slots = self.local_slots();
        update(&self.topology, |now| now.slots = slots);
    }

    fn slot_name(&self, slot: &Slot) -> String {
        slot.name(&self.federation.name).to_string()
    }

    fn volume(&self, slot: &Slot) -> PathBuf {
        self.folder.join("members").join(self.slot_name(slot))
    }

    fn address(&self, slot: &Slot) -> Result<IpAddr, Fault> {
        let found = self.addresses.lock().get(slot).copied();
        found.ok_or_else(|| Fault::new(format!("{slot} has no Service yet")))
    }

    fn member_api(&self, slot: &Slot) -> Result<String, Fault> {
        Ok(SocketAddr::new(self.address(slot)?, port::MEMBER.member).to_string())
    }

    fn peer_url(&self, slot: &Slot) -> PeerUrl {
        let host = names::host(&self.federation, &self.slot_name(slot));
        PeerUrl(format!("https://{host}:{}", port::MEMBER.peer).into())
    }

    /// The names in the certificates of a slot; `further` are additional names of the client Service.
    fn subject(&self, wanted: &Supervised, address: IpAddr, further: &[String]) -> Subject {
        let federation = &self.federation;
        let slot = self.slot_name(&wanted.slot);
        let host = names::host(federation, &slot);
        let clients = names::clients_host(federation);
        let full = [&host, &clients].map(|host| format!("{host}.{}", *names::DOMAIN));
        // The short names that pods of the same namespace and of other namespaces use.
        let short = names::clients(&federation.name);
        let short = [format!("{short}.{}", federation.namespace), short];
        let addresses = further.iter().filter_map(|name| name.parse().ok());
        let further = further.iter().filter(|name| name.parse::<IpAddr>().is_err()).cloned();
        Subject {
            uid: wanted.uid,
            slot,
            hosts: vec![host],
            client_hosts: [clients].into_iter().chain(full).chain(short).chain(further).collect(),
            client_addresses: [address].into_iter().chain(addresses).collect(),
            provided: self.topology.borrow().certificate.provided().cloned(),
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

    /// Creates the certificates and `member.json` in memory; `further` are additional names of the client Service.
    fn write(
        &self,
        wanted: &Supervised,
        further: &[String],
    ) -> Result<BTreeMap<String, k8s_openapi::ByteString>, Fault> {
        let address = self.address(&wanted.slot)?;
        let folder = self.volume(&wanted.slot);
        let certificates = Certificates::in_folder(&folder);
        let shared = match self.section.exposure.clients {
            ClientScope::Federation => self.topology.borrow().sites.clone(),
            ClientScope::Local => Some(Vec::new()),
        };
        let subject = self.subject(wanted, address, further);
        let sources = Sources { pki: &self.site.pki, external: &self.external, shared: shared.as_deref() };
        let sites = subject.ensure(&certificates, sources, &self.supervisors)?;
        *self.trusts.lock() = sites.iter().filter_map(|site| SiteName::new(site).ok()).collect();
        let member = self.member(wanted, address);
        let mut text = serde_json::to_vec_pretty(&member).map_err(|error| Fault::from_error(&error))?;
        text.push(b'\n');
        durable::write_file(&folder.join(options::FILE), &text, durable::PRIVATE)
            .map_err(|error| Fault::from_error(&error))?;
        secret_files::read(&folder)
    }

    /// Applies everything that the pod of a slot needs, then its StatefulSet.
    async fn reconcile_member(
        self: &Arc<Self>,
        wanted: &Supervised,
        version: Option<&str>,
    ) -> Result<(), Fault> {
        self.ensure_service(&wanted.slot).await?;
        self.load_files(&wanted.slot).await?;
        let described = self.member_objects.described(&self.federation).await?;
        // Boxed, so that the futures that await this one stay small.
        let section = Box::new(described.section(&wanted.slot.site, &self.section));
        let further = section.client_service.names.clone().unwrap_or_default();
        Box::pin(self.provide(&described, &section.client_service)).await?;
        let (shared, of) = (Arc::clone(self), wanted.clone());
        // Generates keys, so it runs on a blocking thread.
        let made = tokio::task::spawn_blocking(move || shared.write(&of, &further)).await;
        let files = made.map_err(|error| Fault::from_error(&error))??;
        let workload = Workload {
            federation: &self.federation,
            slot: &wanted.slot,
            described: &described,
            section: &section,
            sizing: self.sizing(),
        };
        Box::pin(self.guard(&described, &section)).await?;
        self.member_objects.member(&workload, files, version).await?;
        self.applied.lock().insert(wanted.slot.clone());
        Ok(())
    }

    /// After an agent restart the files of a member are read from its Secret, so that its keys stay the same.
    async fn load_files(&self, slot: &Slot) -> Result<(), Fault> {
        let folder = self.volume(slot);
        if folder.join(options::FILE).exists() {
            return Ok(());
        }
        match self.member_objects.secret(&self.federation, &names::member(&self.slot_name(slot))).await? {
            Some(secret) => secret_files::write(&folder, &secret),
            None => Ok(()),
        }
    }

    /// Keeps the objects of a slot up to date and renews its certificates in time; never ends by itself.
    async fn reconcile_loop(self: &Arc<Self>, wanted: &Supervised, mut asked: watch::Receiver<u64>) {
        let failing = Failing::default();
        // The first reconcile of the federation determines the sites whose applications may connect.
        let _ = tokio::time::timeout(
            RECONCILE_RETRY,
            self.topology.subscribe().wait_for(|now| now.sites.is_some()),
        )
        .await;
        loop {
            // Apply immediately after an agent start: its version may be new, and it has missed all changes meanwhile.
            if self.applied.lock().contains(&wanted.slot) {
                // `self` holds the sender, so this never fails. Without a request the slot is checked after `RENEW_INTERVAL`.
                if tokio::time::timeout(RENEW_INTERVAL, asked.changed()).await.is_ok() {
                    self.served.lock().remove(&wanted.slot);
                }
            }
            // Boxed: the task waits here for months, and would keep the memory for it all the time.
            let ordered = async || {
                let _permit = self.cache.permit().await;
                Box::pin(self.reconcile_member(wanted, None)).await
            };
            while let Err(error) = ordered().await {
                if failing.is_new(&error.to_string()) {
                    tracing::warn!(slot = %wanted.slot, %error, "cannot update the objects of a member");
                }
                tokio::time::sleep(RECONCILE_RETRY).await;
            }
            if failing.is_over() {
                tracing::info!(slot = %wanted.slot, "the objects of a member are up to date again");
            }
        }
    }
}

impl Runtime for KubernetesRuntime {
    fn supervisors(&self) -> &Supervisors {
        &self.shared.supervisors
    }

    async fn place(&self, slots: &[Slot]) -> Result<(), Fault> {
        for slot in slots {
            self.shared.ensure_service(slot).await?;
        }
        self.shared.publish_slots();
        Ok(())
    }

    fn serving(&self, slot: &Slot) -> Option<Serving> {
        let peer_url = self.shared.address(slot).ok().map(|_| self.shared.peer_url(slot))?;
        let trusts = self.shared.trusts.lock().clone();
        Some(Serving { peer_url, also: Vec::new(), moves_to: None, ports: Vec::new(), trusts })
    }

    /// The name of a slot's Service never changes.
    fn strays(&self, _: &Slot, _: &PeerUrl) -> bool {
        false
    }

    async fn follow(&self, _: &Slot, _: &PeerUrl) -> Result<(), Fault> {
        Ok(())
    }

    async fn supervise(&self, wanted: &Supervised) -> Result<(), Fault> {
        if self.shared.supervisors.has(&wanted.slot) {
            return Ok(());
        }
        let _permit = self.shared.cache.starts.permit().await?;
        self.place(std::slice::from_ref(&wanted.slot)).await?;
        let asked = self.shared.renewals.subscribe();
        self.shared.reconcile_member(wanted, None).await?;
        self.enter(wanted, asked)
    }

    async fn resume(&self) -> Result<(), Fault> {
        let secrets = self.shared.member_objects.members(&self.shared.federation).await;
        let mut result = Ok(());
        for secret in secrets.map_err(|error| Fault::from_error(&error))? {
            result = self.resumed(&secret).await.and(result);
        }
        result
    }

    async fn grant(&self, grant: &Grant) -> Result<(), Fault> {
        let wanted = Supervised { uid: grant.uid, slot: grant.slot.clone() };
        let shared = &self.shared;
        shared.reconcile_member(&wanted, Some(&grant.settings.version)).await?;
        Box::pin(shared.permit_seed(grant)).await?;
        if grant.restore.is_some() {
            return Box::pin(shared.grant_restored(grant)).await;
        }
        shared.end_restore(&grant.slot);
        shared.supervisors.grant(grant).await
    }

    async fn inspect(&self, version: &str) -> Result<Version, Reason> {
        let RuntimeState { member_objects, federation, site, section, checked, .. } = self.shared.as_ref();
        if let Some((_, found)) = checked.lock().as_deref().filter(|(known, _)| known == version) {
            return found.clone();
        }
        let found = member_objects.check(federation, &site.config.site, section, version).await?;
        *checked.lock() = Some(Box::new((version.to_owned(), found.clone())));
        found
    }

    /// A Secret has no folders.
    fn certificates(&self) -> &'static str {
        ""
    }

    fn images(&self) -> bool {
        true
    }

    async fn identities(&self, name: &str) -> Result<String, Fault> {
        self.shared.text_of(name).await
    }

    fn has_tenants(&self) -> bool {
        true
    }

    async fn supplies_data(&self) -> Option<Revision> {
        let described = self.shared.member_objects.described(&self.shared.federation).await;
        let initial: serde_json::Value = serde_json::from_str(&described.ok()?.initial?).ok()?;
        initial["revision"].as_i64().map(Revision)
    }

    /// Older supervisors move their clients to other members only when their pod ends. A single member has no other one.
    async fn replace_supervisor(&self, slot: &Slot) -> Result<bool, Fault> {
        let RuntimeState { member_objects, federation, section, topology, .. } = self.shared.as_ref();
        if topology.borrow().all.as_ref().is_some_and(|slots| slots.len() == 1) {
            return Ok(false);
        }
        match member_objects.pod(federation, &self.shared.slot_name(slot)).await? {
            Some(pod) if has_other_supervisor(&pod, section) => {
                member_objects.replace(federation, &pod).await.map(|()| true)
            }
            _ => Ok(false),
        }
    }

    async fn suspend(&self, slot: &Slot) -> Result<(), Fault> {
        self.shared.supervisors.leave(slot);
        self.shared.applied.lock().remove(slot);
        self.shared.member_objects.suspend(&self.shared.federation, slot).await
    }

    async fn retire(&self, slot: &Slot) -> Result<(), Fault> {
        self.shared.end_restore(slot);
        self.shared.supervisors.leave(slot);
        self.shared.applied.lock().remove(slot);
        self.shared.served.lock().remove(slot);
        self.shared.member_objects.retire(&self.shared.federation, slot).await?;
        self.shared.addresses.lock().remove(slot);
        self.shared.publish_slots();
        Ok(())
    }

    /// Only disconnects: the pods run independently of any agent.
    async fn stop_all(&self) {
        self.shared.supervisors.leave_all();
    }

    async fn credentials(&self, url: &str, name: Option<&str>) -> Result<Option<Variables>, Fault> {
        self.shared.credentials(url, name).await
    }

    fn needs_proof_of_ownership(&self) -> bool {
        !self.shared.awaits_isolation()
    }

    fn user_roots(&self) -> Option<String> {
        self.shared.users.lock().roots.clone()
    }

    fn leaving(&self) -> Vec<Slot> {
        self.shared.leaving()
    }

    fn outdated(&self) -> Vec<Slot> {
        self.shared.outdated()
    }

    fn autoscaled(&self) -> bool {
        self.shared.section.autoscaling
    }

    async fn permit_eviction(&self, slot: Option<&Slot>) -> Result<(), Fault> {
        self.shared.permit_eviction(slot).await
    }

    fn endpoints(&self) -> Vec<MemberEndpoint> {
        self.shared.topology.borrow().published.clone()
    }

    fn nodes(&self) -> Vec<Placed> {
        let RuntimeState { cache, federation, .. } = self.shared.as_ref();
        let on = |slot: Slot| {
            let pod = names::pod(&slot.name(&federation.name));
            let pod = cache.pods.get(federation.namespace.as_str(), &pod)?;
            Some(Placed { slot, node: pod.spec.as_ref()?.node_name.clone()? })
        };
        self.shared.local_slots().into_iter().filter_map(on).collect()
    }

    fn reach(&self, others: RemoteMembers) {
        if others.slots.as_ref().is_some_and(Vec::is_empty) {
            self.shared.delete_stray_services();
        }
        update(&self.shared.topology, |now| now.set_remote(others));
    }

    fn share(&self, uid: Option<Uid>, sites: Vec<SiteName>) {
        let scope = uid.map(|uid| Scope::of(&self.shared.federation, uid));
        let before = update(&self.shared.topology, |now| {
            (now.scope, now.sites) = (scope.or(now.scope), Some(sites.clone()));
        });
        let other_scope = before.scope.zip(scope).is_some_and(|(before, now)| before != now);
        // An empty list triggers no renewal: members that still run keep the sites that they admit.
        let other_sites = !sites.is_empty() && before.sites.is_some_and(|before| before != sites);
        if other_scope || other_sites {
            self.renew();
        }
    }

    fn renew(&self) {
        self.shared.renewals.send_modify(|count| *count += 1);
    }

    fn applications_current(&self) -> bool {
        let current = Some(*self.shared.site.mesh.client_roots().borrow());
        *self.shared.written.borrow() == current && self.shared.users.lock().written == current
    }

    fn certificates_good(&self, slot: &Slot) -> bool {
        let shared = &self.shared;
        shared.supervisors.has(slot) && shared.validity.good(slot, &shared.volume(slot))
    }
}

impl KubernetesRuntime {
    /// Resumes the supervision of a member from its Secret; its pod runs, or its StatefulSet starts it.
    async fn resumed(&self, secret: &k8s_openapi::api::core::v1::Secret) -> Result<(), Fault> {
        let shared = &self.shared;
        let name = secret.metadata.labels.as_ref().and_then(|labels| labels.get(names::MEMBER));
        let folder =
            shared.folder.join("members").join(name.ok_or_else(|| Fault::new("a Secret without a slot"))?);
        secret_files::write(&folder, secret)?;
        let path = folder.join(options::FILE);
        let member = Options::load(&path).map_err(|error| Fault::from_error(&error))?;
        let wanted = Supervised { uid: member.uid, slot: member.slot };
        if shared.supervisors.has(&wanted.slot) {
            return Ok(());
        }
        self.place(std::slice::from_ref(&wanted.slot)).await?;
        self.enter(&wanted, shared.renewals.subscribe())
    }
}
