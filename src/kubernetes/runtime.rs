//! The runtime whose members are pods: one StatefulSet, one Service and one Secret for each local slot.

mod backup_port;
mod client_secret;
mod local;
mod provided;
mod restore;
mod stores;
mod users;

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use k8s_openapi::api::core::v1::Secret;
use parking_lot::Mutex;
use quorate_agent::adapters::{Runtime, Variables};
use quorate_agent::adoption::external_peers;
use quorate_agent::etcd::Listen;
use quorate_agent::fault::Fault;
use quorate_agent::handle::Handle;
use quorate_agent::host::Site;
use quorate_agent::store;
use quorate_agent::supervisors::Supervisors;
use quorate_agent::supervisors::files::ValidityCache;
use quorate_api::config::Kubernetes;
use quorate_core::controller::{Input, RemoteMembers, Serving, Supervised};
use quorate_core::federation::member::Grant;
use quorate_core::federation::observed::{MemberEndpoint, Placed, Version};
use quorate_core::id::{FederationKey, PeerUrl, Revision, SiteName, Slot, Uid};
use quorate_core::reason::{Code, Reason};
use quorate_link::options::{self, Certificates, Options};
use quorate_link::pki::ExternalPeers;
use quorate_link::tls::provided::server_roots;

use crate::members::MemberObjects;
use crate::members::version_check::CheckResult;
use crate::objects::port;
use crate::reconcile::desired::image;
use crate::reconcile::inputs::{Facts, Member};
use crate::reconcile::{Context, Reconciler};
use crate::watch::objects::Objects;
use crate::{declared, names, secret_files};

/// How long an agent that stops may take to close a budget.
const REVOKE_TIMEOUT: Duration = Duration::from_secs(3);

/// The state that all slots of one federation share.
pub(crate) struct RuntimeState {
    site: Site,
    federation: FederationKey,
    reconciler: Reconciler,
    /// The files of the members, in memory; the Secrets are the durable copy.
    folder: PathBuf,
    supervisors: Supervisors,
    validity: ValidityCache,
    external: ExternalPeers,
    /// The sites whose peer roots are in the files, as last written.
    trusts: Mutex<Vec<SiteName>>,
    certificate: Mutex<provided::Certificate>,
    users: Mutex<users::Published>,
    /// The version that was checked last, and the result. The images only change with the agent's configuration.
    checked: Mutex<Option<Box<(String, CheckResult)>>>,
    /// The restore for a seed that has not got its grant yet.
    restoring: Mutex<Option<restore::Restoring>>,
}

/// Runs the local members of one federation as pods.
pub(crate) struct KubernetesRuntime {
    shared: Arc<RuntimeState>,
}

impl KubernetesRuntime {
    /// Creates a runtime that supervises no slot yet, and starts the task for its objects.
    pub(crate) fn start(site: &Site, context: Arc<Context>, federation: &FederationKey) -> Self {
        let folder = store::folder(&site.config.state_dir, federation);
        let (reconciler, task) = Reconciler::new(context, federation);
        let shared = Arc::new(RuntimeState {
            site: site.clone(),
            federation: federation.clone(),
            reconciler,
            external: external_peers(&site.pki, &folder),
            folder,
            supervisors: Supervisors::new(federation.clone(), site.tls.clone(), Arc::clone(&site.config)),
            validity: ValidityCache::default(),
            trusts: Mutex::default(),
            certificate: Mutex::default(),
            users: Mutex::default(),
            checked: Mutex::default(),
            restoring: Mutex::default(),
        });
        let (task, this) = (task.run(shared.clone(), site.mesh.client_roots()), Arc::clone(&shared));
        let stopped = async move {
            this.site.shutdown.signalled().await;
            // Nothing would close it if another member failed.
            if this.reconciler.requested.borrow().evictable.is_some() {
                let _ = tokio::time::timeout(REVOKE_TIMEOUT, Box::pin(this.reconciler.permit_eviction(None)))
                    .await;
            }
        };
        site.shutdown.spawn(futures::future::select(stopped.boxed(), task.boxed()).map(drop));
        Self { shared }
    }

    /// Waits until the objects that an earlier agent has left are known.
    pub(crate) async fn ready(&self) {
        // It fails only if the agent stops.
        let _ = self.shared.reconciler.ready().await;
    }

    /// Tells the reconcile whether anything is left of the federation, and the controller what it has to restore.
    pub(crate) async fn connect(self: Arc<Self>, controller: Handle) {
        let reconciler = &self.shared.reconciler;
        let (mut published, mut progress, mut passed_ms) =
            (controller.watch(), reconciler.progress.clone(), 0);
        loop {
            let gone = published.borrow_and_update().gone;
            reconciler.request(|now| now.gone = gone);
            let restore_ms = progress.borrow_and_update().facts.restore_ms;
            if std::mem::replace(&mut passed_ms, restore_ms) != restore_ms {
                controller.send(Input::Reconcile).await;
            }
            tokio::select! {
                next = published.changed() => if next.is_err() { return },
                next = progress.changed() => if next.is_err() { return },
            }
        }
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

    /// Connects to the supervisor of a slot, and follows its reports.
    fn enter(&self, wanted: &Supervised) -> Result<(), Fault> {
        let shared = &self.shared;
        let channel = shared.supervisors.connect(wanted, &shared.member_api(&wanted.slot)?)?;
        let shutdown = shared.site.shutdown.child();
        let files = Certificates::in_folder(&shared.volume(&wanted.slot));
        shared.supervisors.enter(wanted, &files, channel, shutdown.clone());
        // The problem of a pod can be reported only now.
        shared
            .facts(|facts| facts.problems.clone())
            .into_iter()
            .for_each(|(slot, why)| shared.supervisors.blocked(&slot, Fault::new(why)));
        let (shared, wanted) = (Arc::clone(shared), wanted.clone());
        shutdown.spawn_until(async move {
            shared.supervisors.follow(&wanted, || shared.member_api(&wanted.slot)).await;
        });
        Ok(())
    }

    /// Resumes the supervision of a member from its Secret; its pod runs, or its StatefulSet starts it.
    async fn resumed(&self, secret: &Secret) -> Result<(), Fault> {
        let shared = &self.shared;
        let name = secret.metadata.labels.as_ref().and_then(|labels| labels.get(names::MEMBER));
        let folder =
            shared.folder.join("members").join(name.ok_or_else(|| Fault::new("a Secret without a slot"))?);
        secret_files::write(&folder, secret)?;
        let member = Options::load(&folder.join(options::FILE)).map_err(|error| Fault::from_error(&error))?;
        let wanted = Supervised { uid: member.uid, slot: member.slot };
        if shared.supervisors.has(&wanted.slot) {
            return Ok(());
        }
        // No record tells of an adoption. The external members would reject certificates of this site.
        shared.reconciler.ready().await?;
        let manifest = shared.objects().manifest.clone().filter(|_| member.external_peers);
        if let Some(adopt) = manifest.as_ref().and_then(|manifest| manifest.spec.adopt.as_ref()) {
            shared.external.trust(Some(&adopt.peer_ca)).map_err(|error| Fault::from_error(&error))?;
        }
        shared.reconciler.resume(&wanted).await?;
        self.enter(&wanted)
    }
}

impl RuntimeState {
    fn api(&self) -> &MemberObjects {
        &self.reconciler.context.api
    }

    fn objects(&self) -> Arc<Objects> {
        self.reconciler.context.cache.objects.of(&self.federation)
    }

    /// The settings of the site, overridden by the spec.
    fn section(&self) -> Kubernetes {
        declared::section(
            &self.site.config,
            &self.reconciler.context.site,
            self.objects().manifest.as_deref(),
        )
    }

    fn facts<T>(&self, read: impl FnOnce(&Facts) -> T) -> T {
        read(&self.reconciler.progress.borrow().facts)
    }

    fn slot_name(&self, slot: &Slot) -> String {
        slot.name(&self.federation.name).to_string()
    }

    fn volume(&self, slot: &Slot) -> PathBuf {
        self.folder.join("members").join(self.slot_name(slot))
    }

    fn address(&self, slot: &Slot) -> Result<IpAddr, Fault> {
        let found = self.facts(|facts| facts.address(slot));
        found.ok_or_else(|| Fault::new(format!("{slot} has no Service yet")))
    }

    fn member_api(&self, slot: &Slot) -> Result<String, Fault> {
        Ok(SocketAddr::new(self.address(slot)?, port::MEMBER.member).to_string())
    }

    fn peer_url(&self, slot: &Slot) -> PeerUrl {
        let host = names::host(&self.federation, &self.slot_name(slot));
        PeerUrl(format!("https://{host}:{}", port::MEMBER.peer).into())
    }
}

impl Runtime for KubernetesRuntime {
    fn supervisors(&self) -> &Supervisors {
        &self.shared.supervisors
    }

    async fn place(&self, slots: &[Slot]) -> Result<(), Fault> {
        self.shared.reconciler.place(slots).await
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

    fn follow(&self, _: &Slot, _: &PeerUrl) -> impl Future<Output = Result<(), Fault>> {
        std::future::ready(Ok(()))
    }

    async fn supervise(&self, wanted: &Supervised) -> Result<(), Fault> {
        if self.shared.supervisors.has(&wanted.slot) {
            return Ok(());
        }
        self.shared.reconciler.supervise(wanted).await?;
        self.enter(wanted)
    }

    async fn resume(&self) -> Result<(), Fault> {
        let secrets = self.shared.api().members(&self.shared.federation).await;
        let mut result = Ok(());
        for secret in secrets.map_err(|error| Fault::from_error(&error))? {
            result = self.resumed(&secret).await.and(result);
        }
        result
    }

    async fn grant(&self, grant: &Grant) -> Result<(), Fault> {
        let wanted = Supervised { uid: grant.uid, slot: grant.slot.clone() };
        let shared = &self.shared;
        Box::pin(shared.reconciler.prepare_grant(&wanted, &grant.settings.version)).await?;
        shared.permit_seed(grant)?;
        if grant.restore.is_some() {
            return Box::pin(shared.grant_restored(grant)).await;
        }
        shared.end_restore(&grant.slot);
        shared.supervisors.grant(grant).await
    }

    async fn inspect(&self, version: &str) -> Result<Version, Reason> {
        let shared @ RuntimeState { federation, checked, .. } = self.shared.as_ref();
        if let Some((_, found)) = checked.lock().as_deref().filter(|(known, _)| known == version) {
            return found.clone();
        }
        let section = Box::new(shared.section());
        let missing = |fault| Reason::new(Code::EtcdMissing).detail(format!("{version} ({fault})"));
        let image = image::found(&section, version).map_err(missing)?;
        let found = shared.api().check(federation, &section, (version, &image)).await?;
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

    fn supplies_data(&self) -> impl Future<Output = Option<Revision>> {
        let declared = self.shared.objects().declared.clone();
        std::future::ready(declared.and_then(|declared| {
            let initial: serde_json::Value = serde_json::from_str(declared.initial.as_ref()?).ok()?;
            initial["revision"].as_i64().map(Revision)
        }))
    }

    async fn replace_supervisor(&self, slot: &Slot) -> Result<bool, Fault> {
        self.shared.reconciler.replace_supervisor(slot).await
    }

    async fn suspend(&self, slot: &Slot) -> Result<(), Fault> {
        self.shared.supervisors.leave(slot);
        self.shared.reconciler.stop(slot, Member::Suspended).await
    }

    async fn retire(&self, slot: &Slot) -> Result<(), Fault> {
        self.shared.end_restore(slot);
        self.shared.supervisors.leave(slot);
        self.shared.reconciler.stop(slot, Member::Retired).await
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
        self.shared.facts(|facts| facts.leaving.clone())
    }

    fn outdated(&self) -> Vec<Slot> {
        self.shared.facts(|facts| facts.outdated.clone())
    }

    fn stranded(&self) -> Vec<Slot> {
        self.shared.facts(|facts| facts.stranded.iter().map(|(slot, _)| slot.clone()).collect())
    }

    async fn abandon_volume(&self, slot: &Slot) -> Result<(), Fault> {
        Box::pin(self.shared.reconciler.abandon_volume(slot)).await
    }

    fn autoscaled(&self) -> bool {
        self.shared.reconciler.context.site.autoscaling
    }

    async fn permit_eviction(&self, slot: Option<&Slot>) -> Result<(), Fault> {
        self.shared.reconciler.permit_eviction(slot).await
    }

    fn endpoints(&self) -> Vec<MemberEndpoint> {
        self.shared.facts(|facts| facts.published.clone())
    }

    fn nodes(&self) -> Vec<Placed> {
        self.shared.facts(|facts| facts.nodes.clone())
    }

    fn reach(&self, others: RemoteMembers) {
        self.shared.reconciler.reach(others);
    }

    fn share(&self, uid: Option<Uid>, sites: Vec<SiteName>) {
        self.shared.reconciler.share(uid, sites);
    }

    fn renew(&self) {
        self.shared.reconciler.request(|now| now.renewals += 1);
    }

    fn applications_current(&self) -> bool {
        let current = Some(*self.shared.site.mesh.client_roots().borrow());
        self.shared.reconciler.progress.borrow().client_roots == current
            && self.shared.users.lock().written == current
    }

    fn certificates_good(&self, slot: &Slot) -> bool {
        let shared = &self.shared;
        shared.supervisors.has(slot) && shared.validity.good(slot, &shared.volume(slot))
    }
}
