//! Performs the rotation of this site's CA roots, and follows those of other sites. [`quorate_core::rotation`] decides.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{self, BoxFuture};
use futures::{FutureExt as _, StreamExt as _, stream};
use parking_lot::Mutex;
use quorate_core::id::{FederationKey, SiteName};
use quorate_core::reason::{Code, Reason};
use quorate_core::rotation::{Demand, Phase, Progress, Rotation};
use quorate_link::clock::{self, Clock};
use quorate_link::pki::{self, Ring, Root, SitePki};
use quorate_link::repeats::Failing;
use quorate_link::tls::TlsStore;
use tokio::sync::Notify;

use crate::adapters::{RootStore, Runtime};
use crate::etcd::EtcdPorts;
use crate::fault::Fault;
use crate::handle::Handle;
use crate::peers::Mesh;
use crate::peers::roots::{Message, NAMED, RootsFollower};

/// Interval of the questions to all sites during a rotation.
const ROTATING_INTERVAL: Duration = Duration::from_secs(2);
/// Interval of announcements outside a rotation: a site may have been introduced with earlier roots.
const ANNOUNCE_INTERVAL: Duration = Duration::from_mins(1);
/// Interval of renewals of the certificates for probes, which are valid for 90 days.
const PROBE_RENEW_INTERVAL: Duration = Duration::from_hours(24);
/// For so long after the agent's start a federation without a status may still find members.
const STARTING_MS: u64 = 60_000;
/// Interval of checks of the trust folder and of the clock.
const TRUST_INTERVAL: Duration = Duration::from_secs(2);

/// A clock that has changed by so much was corrected, s.
const JUMP_S: u128 = 60;

/// Federations that are asked at the same time.
const AT_ONCE: usize = 32;

/// The local members of one federation.
pub trait Members: Send + Sync {
    /// Renews their certificates and bundles.
    fn renew(&self);
    /// Renews the certificate with which peer ports are probed.
    fn renew_probe(&self);
    /// Why the demand of a site does not hold for them.
    fn survey<'a>(&'a self, from: &'a SiteName, demand: &'a Demand) -> BoxFuture<'a, Vec<Reason>>;
}

/// The local members of one federation, reached through its runtime.
pub(crate) struct Local<T> {
    pub(crate) site: SiteName,
    pub(crate) runtime: Arc<T>,
    pub(crate) etcd: Arc<EtcdPorts>,
    pub(crate) handle: Handle,
    pub(crate) clock: Clock,
}

impl<T: Runtime> Members for Local<T> {
    fn renew(&self) {
        self.runtime.renew();
        self.runtime.supervisors().facts_changed();
        self.renew_probe();
    }

    fn renew_probe(&self) {
        self.etcd.renew();
    }

    fn survey<'a>(&'a self, from: &'a SiteName, demand: &'a Demand) -> BoxFuture<'a, Vec<Reason>> {
        let (status, supervisors) = (&self.handle.published().status, self.runtime.supervisors());
        let listed =
            status.members.iter().filter(|m| m.site == self.site.as_str() && m.state != "dead").count();
        let starting = status.conditions.is_empty() && self.clock.now_ms() < STARTING_MS;
        if starting || supervisors.reports().len() < listed {
            let place = format!("a member of {}/{} has no supervisor", status.namespace, status.name);
            return future::ready(vec![Reason::new(Code::RootsUnknown).site(&self.site).detail(place)])
                .boxed();
        }
        let late = (!self.runtime.applications_current()).then(|| {
            let place =
                format!("Secret {}/{}-client-tls, or that of an EtcdUser,", status.namespace, status.name);
            Reason::new(Code::RootsUndelivered).site(&self.site).detail(place)
        });
        supervisors.survey(from, demand).map(|waits| waits.into_iter().chain(late).collect()).boxed()
    }
}

/// Rotates the CA roots of this site, and trusts those that other sites announce.
pub struct Rotator {
    pub(crate) site: SiteName,
    pub(crate) pki: SitePki,
    tls: TlsStore,
    mesh: Arc<Mesh>,
    /// On Kubernetes, where the state folder ends with the pod.
    root_store: Option<Box<dyn RootStore>>,
    members: Mutex<BTreeMap<FederationKey, Arc<dyn Members>>>,
    /// Held while roots are changed.
    writing: tokio::sync::Mutex<()>,
    /// What a generation was last seen to wait for.
    pub(crate) waits: Mutex<(u64, Vec<Reason>)>,
    wake: Notify,
}

#[expect(clippy::needless_pass_by_value, reason = "for map_err")]
pub(crate) fn fault(error: pki::Error) -> Fault {
    Fault::from_error(&error)
}

impl RootsFollower for Rotator {
    fn follow<'a>(
        &'a self,
        from: &'a SiteName,
        message: &'a Message,
    ) -> BoxFuture<'a, Result<Vec<Reason>, Fault>> {
        self.take_announcement(from, message).boxed()
    }
}

impl Rotator {
    pub(crate) fn new(
        site: SiteName,
        (pki, tls): (SitePki, TlsStore),
        mesh: Arc<Mesh>,
        root_store: Option<Box<dyn RootStore>>,
    ) -> Arc<Self> {
        let (members, writing, waits, wake) = Default::default();
        Arc::new(Self { site, pki, tls, mesh, root_store, members, writing, waits, wake })
    }

    /// Adds the members of a federation.
    pub(crate) fn enter(&self, key: &FederationKey, members: Arc<dyn Members>) {
        self.members.lock().insert(key.clone(), members);
    }

    /// Removes the members of a federation.
    pub(crate) fn leave(&self, key: &FederationKey) {
        self.members.lock().remove(key);
    }

    fn all(&self) -> Vec<Arc<dyn Members>> {
        self.members.lock().values().cloned().collect()
    }

    /// Why the demand did not hold at the last check; none before the first one of this state.
    pub(crate) fn waits(&self, rotation: &Rotation) -> Option<Vec<Reason>> {
        let (generation, waits) = self.waits.lock().clone();
        (generation == rotation.generation).then_some(waits)
    }

    /// The state of the rotation.
    pub fn progress(&self) -> Result<Progress, Fault> {
        let rotation = self.pki.ring_or_first().map_err(fault)?.rotation;
        let mut waits_for = self.waits(&rotation).filter(|_| rotation.phase.is_some());
        if let Some(none) =
            waits_for.as_mut().filter(|all| all.is_empty() && rotation.phase == Some(Phase::Applications))
        {
            none.push(Reason::new(Code::ApplicationsUnconfirmed).site(&self.site));
        }
        let ends =
            [Root::Agent, Root::Peer, Root::Client].map(|root| pki::validity(&self.pki.root_path(root)));
        Ok(Progress {
            site: self.site.to_string(),
            phase: rotation.phase,
            compromised: rotation.compromised,
            waits_for: waits_for.unwrap_or_default(),
            next_expiry: ends
                .iter()
                .flatten()
                .map(|valid| clock::seconds(valid.not_after))
                .min()
                .unwrap_or(0),
        })
    }

    /// Begins a rotation, at an operator's request.
    pub async fn begin(&self, compromised: bool) -> Result<(), Fault> {
        if self.root_store.as_deref().is_some_and(RootStore::has_issuer) {
            return Err(Fault::new(format!(
                "the roots of site {} come from an issuer: quorate does not replace them",
                self.site
            )));
        }
        self.change(|ring| ring.begin(self.site.as_str(), compromised).map_err(fault)).await
    }

    /// An operator confirms that applications use their new certificates.
    pub async fn confirm(&self) -> Result<(), Fault> {
        self.change(|ring| match (ring.rotation.phase, self.waits(&ring.rotation).as_deref()) {
            (Some(Phase::Applications), Some([])) => ring.advance(self.site.as_str()).map_err(fault),
            // A site that was introduced meanwhile with the old roots would be locked out.
            (Some(Phase::Applications), Some([reason, ..])) => Err(Fault::new(reason.to_string())),
            _ => Err(Fault::new(format!("no rotation of site {} waits for its applications", self.site))),
        })
        .await
    }

    /// Stores a change before anything uses it.
    async fn change(&self, change: impl FnOnce(&mut Ring) -> Result<(), Fault>) -> Result<(), Fault> {
        let _alone = self.writing.lock().await;
        let mut ring = self.pki.ring_or_first().map_err(fault)?;
        change(&mut ring)?;
        if let Some(root_store) = &self.root_store {
            root_store.store_local(&self.pki, ring.files().map_err(fault)?).await?;
        }
        self.wake.notify_one();
        self.pki.store(&ring).map_err(fault)?;
        let phase =
            ring.rotation.phase.map_or_else(|| "finished".to_owned(), |phase| format!("phase {phase:?}"));
        tracing::info!(site = %self.site, event = "RootsRotating", "rotation of the CA roots: {phase}");
        Ok(())
    }

    /// Has everything at this site use the roots that are stored.
    fn spread(&self) {
        self.tls.reload();
        self.mesh.reread_roots();
        self.mesh.roots_changed();
        self.all().iter().for_each(|members| members.renew());
    }

    async fn survey(&self, from: &SiteName, demand: &Demand) -> Vec<Reason> {
        if *demand == Demand::default() {
            return Vec::new();
        }
        let all = self.all();
        let surveys: Vec<_> = all.iter().map(|members| members.survey(from, demand)).collect();
        let mut waits = stream::iter(surveys).buffered(AT_ONCE).concat().await;
        waits.truncate(NAMED);
        waits
    }

    async fn take_announcement(&self, from: &SiteName, message: &Message) -> Result<Vec<Reason>, Fault> {
        let (Message { announced, demand }, trust) = (message, self.pki.trust());
        let alone = self.writing.lock().await;
        if trust.is_news(from.as_str(), announced).map_err(fault)? {
            if let Some(root_store) = &self.root_store {
                root_store.store_announced(from, announced).await?;
            }
            trust.follow(from.as_str(), announced).map_err(fault)?;
            tracing::info!(peer = %from, generation = announced.generation, "another site has changed its CA roots");
            self.spread();
        }
        drop(alone);
        Ok(self.survey(from, demand).await)
    }

    /// Takes the rotation from phase to phase; never ends. To be called once all federations with a record are entered.
    pub(crate) async fn run(self: Arc<Self>) {
        self.mesh.answer_rotations(Arc::<Self>::downgrade(&self));
        let rotations = async {
            let (mut spread, failing) = (None, Failing::default());
            loop {
                let pause = self.step(&mut spread).await.unwrap_or_else(|fault| {
                    if failing.is_new(&fault.to_string()) {
                        tracing::error!(%fault, "the rotation of the CA roots cannot go on");
                    }
                    ROTATING_INTERVAL
                });
                let _ = tokio::time::timeout(pause, self.wake.notified()).await;
            }
        };
        let probes = async {
            loop {
                tokio::time::sleep(PROBE_RENEW_INTERVAL).await;
                self.all().iter().for_each(|members| members.renew_probe());
            }
        };
        future::join3(rotations, probes, self.follow_host()).await;
    }

    /// Follows what changes outside this agent: the trusted roots, and the wall clock. Certificates that were issued with a
    /// wrong one are not valid yet, or have expired. Never ends.
    async fn follow_host(&self) {
        let clock = Clock::start();
        let origin = || i128::from(Clock::unix_seconds()) - i128::from(clock.elapsed().as_secs());
        let (mut before, mut stored) = (origin(), None);
        loop {
            tokio::time::sleep(TRUST_INTERVAL).await;
            let _alone = self.writing.lock().await;
            let unscoped = Some(self.mesh.read_unscoped());
            if let Some(root_store) = self.root_store.as_ref().filter(|_| stored != unscoped) {
                match root_store.store_unscoped(&self.pki).await {
                    Ok(()) => stored = unscoped,
                    Err(fault) => {
                        tracing::debug!(%fault, "cannot store until when certificates without a scope are valid");
                    }
                }
            }
            let jumped = std::mem::replace(&mut before, origin()).abs_diff(before) >= JUMP_S;
            if jumped && let Err(error) = self.pki.renew() {
                tracing::error!(error = crate::chain(&error), "the agent's certificate cannot be renewed");
            }
            if self.mesh.reread_roots() || jumped {
                tracing::info!(
                    jumped,
                    "the trusted CA roots or the clock have changed; renewing certificates and bundles"
                );
                self.spread();
            }
        }
    }

    /// Returns the time until the next step. `spread`: the generation that this site uses.
    async fn step(&self, spread: &mut Option<u64>) -> Result<Duration, Fault> {
        let alone = self.writing.lock().await;
        let Some(ring) = self.pki.ring().map_err(fault)? else { return Ok(ANNOUNCE_INTERVAL) };
        let (generation, phase) = (ring.rotation.generation, ring.rotation.phase);
        if *spread != Some(generation) {
            self.pki.store(&ring).and_then(|()| self.pki.renew()).map_err(fault)?;
            self.spread();
            *spread = Some(generation);
        }
        drop(alone);
        let message = Message { announced: ring.announced().map_err(fault)?, demand: ring.rotation.demand() };
        let (own, others) =
            future::join(self.survey(&self.site, &message.demand), self.mesh.announce(&message)).await;
        let done = own.is_empty() && others.is_empty();
        *self.waits.lock() = (generation, [own, others].concat());
        if done && phase.is_some_and(|phase| phase != Phase::Applications) {
            let advance = |ring: &mut Ring| {
                // An operator may have made the demand stricter meanwhile.
                let same = ring.rotation.generation == generation;
                if same { ring.advance(self.site.as_str()).map_err(fault) } else { Ok(()) }
            };
            self.change(advance).await?;
        }
        Ok(if phase.is_some() { ROTATING_INTERVAL } else { ANNOUNCE_INTERVAL })
    }
}
