//! One federation at this site: one task that owns the record and the observations of all sites.
//!
//! Long calls run beside the task and return as an [`Event`], so that peers are answered and members polled during a
//! step. The task itself waits for the runtime, for the local etcd to confirm a leader, and for the durable record,
//! which makes the answers serial (docs/design/agreement.md).

mod adopt;
mod alarm;
mod answer;
mod ballot;
mod compact;
mod compare;
#[cfg(feature = "crash-points")]
pub(crate) mod crash;
mod deletion;
mod drain;
mod effects;
mod execute;
mod hearsay;
mod local;
mod message;
mod observe;
mod parts;
mod publish;
mod recover;
mod relocate;
mod restore;
mod save;
mod specs;
mod vouch;
mod watermark;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use quorate_core::backup::Schedule;
use quorate_core::ballot::BallotMove;
use quorate_core::federation::distance;
use quorate_core::federation::layout::Layout;
use quorate_core::federation::member::EtcdOptions;
use quorate_core::federation::seating;
use quorate_core::federation::spec::{BackupSpec, Spec};
use quorate_core::federation::track::{Frame, Tracker};
use quorate_core::federation::view::{Pending, View, Wish};
use quorate_core::id::{Digest, MemberId, PeerUrl, Revision, SiteName, Slot};
use quorate_core::intent::record::{Record, vouched};
use quorate_core::membership::placement::{self, Patience};
use quorate_core::membership::step::Decision;
use quorate_core::membership::{address, plan};
use quorate_core::node;
use quorate_core::reason::{Code, Reason};
use quorate_core::timing::{self, Steady, Timing};
use quorate_link::drain::Drain;
use quorate_link::repeats::{Failing, Repeats};
use tokio::sync::mpsc;

use crate::backup::vault::Vault;
use crate::births::Births;
use crate::metrics::Metrics;
use crate::ports::{
    Clock as _, Fault, Loaded, Ports, Records as _, Rng as _, Runtime as _, Sender, Version, World,
};
pub(crate) use message::{Event, Names};
pub use message::{Handle, Message, Question, Reply, Snapshot};

/// Between two reconciles while a change is desired or something is wrong.
const BUSY: Duration = Duration::from_millis(250);
/// The same while the federation is idle; events are handled immediately anyway.
const CALM: Duration = Duration::from_millis(CALM_MS);
const CALM_MS: u64 = 2_000;
/// An idle federation without news is fully reconciled only this often: nothing but the age of its data changes.
const DOZE_MS: u64 = 30_000;

/// The record write, as logs name it.
const RECORD: &str = "record";

/// The spec of the local CR.
#[derive(Debug, Clone)]
pub(crate) struct OwnSpec {
    pub(crate) spec: Arc<Spec>,
    pub(crate) digest: Digest,
    pub(crate) layout: Layout,
}

/// The task's state.
pub struct Federation<W: World> {
    names: Names,
    settings: Settings,
    ports: Ports<W>,
    metrics: Arc<Metrics>,
    inbox: mpsc::Receiver<Message>,
    snapshot: tokio::sync::watch::Sender<Arc<Snapshot>>,
    work: FuturesUnordered<BoxFuture<'static, Event>>,
    tracker: Tracker,
    /// The number of the newest observation of each site.
    arrivals: Answers<u64>,
    /// Observations of sites that do not participate here yet. At most one per trusted site.
    strangers: Answers<answer::Stranger>,
    record: Record,
    record_version: u64,
    /// Why there is no readable record although there should be one.
    missing: Option<String>,
    /// Host problems that block this agent, by operation.
    hindered: BTreeMap<&'static str, Reason>,
    /// The operations that currently fail, for the log.
    failing: BTreeMap<&'static str, Failing>,
    /// Refusals to and from peers, so that the log does not repeat them.
    repeats: Repeats,
    /// A deleted record is not restored before this time, local clock.
    restore_at: u64,
    recovery: recover::Recovery,
    own: Option<OwnSpec>,
    /// The local CR was deleted. Otherwise it is unknown why there is none.
    deleted: bool,
    /// The local CR pauses the federation.
    paused: bool,
    specs: specs::Specs,
    look: observe::Look,
    said: publish::Said,
    ballot: ballot::Asking,
    adopting: adopt::Adopting,
    local: local::Doing,
    vouching: vouch::Vouching,
    drains: drain::Drains,
    run: execute::Runs,
    /// How long other timers have fitted the round-trip times better.
    steady: Steady,
    /// How long another voter would have been the better leader.
    patience: Patience,
    last: Last,
}

/// What the site provides to each federation.
#[derive(Debug, Clone)]
pub struct Settings {
    /// How long other timers must have fitted the round-trip times better before they are activated, and another voter
    /// must have been nearer to a majority before it leads, ms.
    pub placement_after_ms: u64,
    /// The etcd clusters that are bootstrapping at this site.
    pub births: Births,
    /// The local backup store; none if this site keeps no backups.
    pub vault: Option<Vault>,
}

/// The result of the last reconcile.
struct Last {
    view: Option<View>,
    decision: Decision,
    /// Timers that have fitted better for long enough.
    retimed: Option<Timing>,
    /// The voter that would have been the better leader for long enough.
    leader: Option<MemberId>,
    may_seed: bool,
    attention: bool,
    heard_of: Version,
    /// Local clock at its start.
    looked_at: u64,
    /// How many sites were reachable then.
    heard: usize,
    /// An operation has failed since and is retried.
    refused: bool,
}

impl<W: World> Federation<W> {
    /// Loads the record and creates the state of the task; [`Federation::run`] runs it.
    pub async fn open(
        names: Names,
        settings: Settings,
        ports: Ports<W>,
        metrics: Arc<Metrics>,
    ) -> (Self, Handle) {
        let (sender, inbox) = mpsc::channel(256);
        let (snapshot, watch) = tokio::sync::watch::channel(Arc::new(Snapshot::new(&names)));
        let handle = Handle::new(sender, watch);
        let now = ports.clock.now_ms();
        let empty = Record::new(names.federation.clone());
        let (record, record_version, missing) = match ports.records.load().await {
            Loaded::Found(record, version) if record.federation == names.federation => {
                (*record, version, None)
            }
            Loaded::Found(record, _) => (
                empty,
                0,
                Some(format!("the record belongs to {}; put it back where it was", record.federation)),
            ),
            Loaded::Fresh => (empty, 0, None),
            Loaded::Missing => (empty, 0, Some("there are member volumes, but no record.json".to_owned())),
            Loaded::Unreadable(why) => (empty, 0, Some(why)),
        };
        if let Some(why) = &missing {
            tracing::error!(federation = %names.federation, why, "no readable record: asking the other sites");
            ports.runtime.resume().await;
        }
        let federation = Self {
            tracker: Tracker::new(names.site.clone(), names.federation.clone(), now),
            arrivals: Answers::new(),
            strangers: Answers::new(),
            names,
            ports,
            metrics,
            inbox,
            snapshot,
            work: FuturesUnordered::new(),
            record,
            record_version,
            missing,
            hindered: BTreeMap::new(),
            failing: BTreeMap::new(),
            repeats: Repeats::default(),
            restore_at: 0,
            recovery: recover::Recovery::default(),
            own: None,
            deleted: false,
            paused: false,
            specs: specs::Specs::default(),
            look: observe::Look::default(),
            said: publish::Said::default(),
            ballot: ballot::Asking::default(),
            adopting: adopt::Adopting::default(),
            local: local::Doing::default(),
            vouching: vouch::Vouching::default(),
            drains: drain::Drains::default(),
            run: execute::Runs::default(),
            steady: Steady::default(),
            patience: Patience::default(),
            settings,
            last: Last {
                view: None,
                decision: Decision::Wait(Code::WaitingForClusters.into()),
                retimed: None,
                leader: None,
                may_seed: false,
                attention: true,
                heard_of: Version::default(),
                looked_at: now,
                heard: 0,
                refused: false,
            },
        };
        (federation, handle)
    }

    /// Runs until `drain` is signalled. Members keep running.
    pub async fn run(mut self: Box<Self>, drain: Drain) {
        let ports = self.ports.clone();
        let mut look = true;
        loop {
            if look {
                // Boxed, as the calls below: there may be a thousand of these tasks, and most of the time they wait.
                Box::pin(self.turn()).await;
            }
            let wait = self.pause();
            let seen = self.last.heard_of;
            tokio::select! {
                () = drain.signalled() => break,
                message = self.inbox.recv() => match message {
                    Some(message) => look = Box::pin(self.take(message)).await,
                    None => break,
                },
                Some(event) = self.work.next(), if !self.work.is_empty() => look = Box::pin(self.done(event)).await,
                () = ports.runtime.changed(seen) => look = Box::pin(self.heed_supervisors()).await,
                () = tokio::time::sleep(wait) => look = !self.dozes(),
            }
        }
        Box::pin(self.end_turn()).await;
    }

    fn pause(&self) -> Duration {
        let busy = self.last.attention || self.run.active() || self.local.active();
        let pause = if busy || self.vouching.waits() { BUSY } else { CALM };
        // The poll of the local members must not wait for the next interval: other sites judge them by its age.
        self.look.pause(self.now()).map_or(pause, |until| pause.min(until))
    }

    /// Whether nothing has changed since the last reconcile. Then only the polls that are due run: a thousand idle
    /// federations would otherwise keep a processor busy.
    fn dozes(&mut self) -> bool {
        let now = self.now();
        let calm = now.saturating_sub(self.last.looked_at) < DOZE_MS
            && self.last.view.is_some()
            && !self.last.refused
            && self.last.heard_of.reports == self.ports.runtime.version().reports
            && self.last.heard == self.tracker.fresh(now)
            && self.hindered.is_empty()
            && self.missing.is_none()
            && self.saved()
            && self.drains.rest()
            && !self.specs.wanting()
            && !self.vouching.waits()
            && !self.busy();
        if calm {
            self.observe();
        }
        calm
    }

    fn now(&self) -> u64 {
        self.ports.clock.now_ms()
    }

    /// Starts work that waits for something outside; its event is passed to [`Federation::done`].
    fn spawn(&self, work: impl Future<Output = Event> + Send + 'static) {
        self.work.push(Box::pin(work));
    }

    fn sender(&self) -> Sender {
        Sender { uid: self.record.uid, epoch: self.record.epoch }
    }

    /// Reconciles: reads the state of everything and starts what is necessary.
    async fn turn(&mut self) {
        let began = self.now();
        self.last.heard_of = self.ports.runtime.version();
        (self.last.looked_at, self.last.heard) = (began, self.tracker.fresh(began));
        self.last.refused = false;
        self.sort_out_strangers();
        self.ports.runtime.share(self.sharing());
        self.place().await;
        self.relocate().await;
        self.vouch();
        self.heed_loss().await;
        // Each round changes the record at most once; the limit only stops an endless loop after a bug.
        for _ in 0..16 {
            self.observe();
            self.note_own();
            if self.missing.is_some() {
                self.recover().await;
                break;
            }
            self.prepare_adoption();
            let changed = self.born().await
                || self.catch_up().await
                || self.stand().await
                || self.heed_deletion().await
                || self.tend().await;
            if !changed {
                break;
            }
        }
        self.ports.runtime.reach(self.other_members());
        self.fetch_specs();
        self.decide().await;
        if !self.last.attention {
            self.settings.births.leave(&self.names.federation);
        }
        self.restart().await;
        self.say();
        self.ports.runtime.listen(!self.busy());
        self.metrics
            .loop_seconds
            .observe(Duration::from_millis(self.now().saturating_sub(began)).as_secs_f64());
    }

    /// Adopts what other sites recorded while this one was away: removals, activations and former participants. True if
    /// the record changed.
    async fn catch_up(&mut self) -> bool {
        if self.record.seeded.is_none() {
            return false;
        }
        let heard = self.tracker.heard(self.now());
        let others =
            || heard.iter().filter(|(site, _)| *site != self.names.site).map(|(_, h)| &h.observation.record);
        let list = self.last.view.as_ref().filter(|v| v.leader.is_some()).and_then(|v| v.list.as_ref());
        let removed =
            list.and_then(|list| others().find_map(|told| self.record.catch_up_removed(told, list)));
        let removed = removed.map(|next| self.undenied(next)).filter(|next| *next != self.record);
        let own = self.own.as_ref().map(|own| own.digest);
        // The spec may come from any source: the published digest identifies it.
        let activated = || {
            others().find_map(|told| {
                let digest = told.effective.filter(|_| vouched(told, own, others().map(AsRef::as_ref)))?;
                self.record.catch_up(told, digest, &self.spec_of(digest)?)
            })
        };
        let former = || others().find_map(|told| self.record.catch_up_former(told));
        match removed.or_else(activated).or_else(former) {
            Some(next) => self.persist(next).await,
            None => false,
        }
    }

    /// Handles a message; returns whether it needs a reconcile. A thousand idle federations get a message every two
    /// seconds that nothing has changed.
    async fn take(&mut self, message: Message) -> bool {
        let calm = matches!(message, Message::Fresh { .. }) && !self.last.attention;
        match message {
            Message::Spec(own) => {
                self.paused = own.as_ref().is_some_and(|manifest| manifest.paused);
                let own = own.and_then(|manifest| {
                    let layout = manifest.spec.layout().ok()?;
                    Some(OwnSpec { spec: Arc::new(manifest.spec.clone()), digest: manifest.digest, layout })
                });
                self.own = own;
                self.deleted = false;
            }
            Message::Deleted => {
                self.own = None;
                self.paused = false;
                self.deleted = true;
            }
            Message::Reconcile => self.reconcile().await,
            Message::Save(how, answer) => self.save(how, answer),
            Message::View { site, observation, age_ms, arrival } => {
                self.hear(&site, observation, age_ms, arrival);
            }
            Message::Fresh { site, arrival, age_ms } => {
                self.fresh_view(&site, arrival, age_ms);
            }
            Message::Retired { site, told } => self.retire(&site, &told).await,
            Message::Ask { site, question, answer } => {
                if self.now().saturating_sub(self.last.looked_at) > CALM_MS {
                    // An idle federation must not answer from an older view than an active one.
                    self.turn().await;
                }
                let reply = self.answer(&site, *question).await;
                // The peer may have given up; what was promised is durable anyway.
                let _ = answer.send(reply);
            }
        }
        !calm
    }

    /// Handles the result of started work; returns whether it needs a reconcile.
    async fn done(&mut self, event: Event) -> bool {
        match event {
            Event::Sampled(sampled) => return self.sampled(sampled).await || !self.dozes(),
            Event::Probed { member, rtt_us } => return self.probed(member, rtt_us) || !self.dozes(),
            Event::Reached { member, peer_url, rtt_us } => self.reached(member, peer_url, rtt_us),
            Event::Compacted(revision, done) => {
                if done {
                    self.event(
                        "Compacted",
                        format!("up to revision {revision}: no other client does, and the database fills up"),
                    );
                }
            }
            Event::Disarmed(alarm, done) => self.disarmed(alarm, done),
            Event::Compared { member, as_voter, check } => self.compared(member, as_voter, check),
            Event::Voted(replies) => self.voted(replies),
            Event::Local(done) => self.local_done(done).await,
            Event::Vouched => self.look.soon(),
            Event::Drained(drained) => self.drained(*drained).await,
            Event::Effect(answer) => self.answered(*answer).await,
            Event::Certified(done) => self.certified(done),
            Event::Stepped(moved) => self.stepped_aside(moved),
            Event::Records(records) => self.recovered_from(records),
            Event::Named(taken) => self.named(taken),
            Event::Spec(digest, spec) => self.fetched(digest, spec),
            Event::Newest(revision, how, answer) => self.wanted_until(revision, how, answer),
        }
        true
    }

    /// Tracks whether other timers would fit the round-trip times better for long enough, and whether another voter
    /// would be the better leader. Only the leader's agent can act on it.
    fn note_distance(&mut self) {
        let leads = self.last.view.as_ref().is_some_and(|view| view.own_leads);
        let effective = self.record.effective.as_ref().filter(|e| leads && timing::is_auto(&e.spec));
        let measured = effective.and_then(|e| self.measured(&e.spec.sites().cloned().collect::<Vec<_>>()));
        let current = self.record.timing().unwrap_or_default();
        let (now, after) = (self.now(), self.settings.placement_after_ms);
        self.last.retimed = self.steady.note(now, after, current, measured);
        let better = self.last.view.as_ref().and_then(placement::better);
        self.last.leader = self.patience.note(now, after, better);
    }

    /// The effective spec with the timers that are due, if the local CR is that very spec.
    fn retimed(&self) -> Option<Pending> {
        let effective = self.record.effective.as_ref()?;
        let timing = self.last.retimed?;
        let same = self.own.as_ref().is_some_and(|own| own.digest == effective.digest);
        let sites = effective.spec.sites().cloned().collect();
        let Layout { slots, allow_single_voter, .. } = effective.spec.layout().ok()?;
        let slots = self.seated(&slots);
        same.then(|| Pending {
            digest: effective.digest,
            sites,
            slots,
            allow_single_voter,
            lost_sites: Vec::new(),
            timing: Some(timing),
            adopts: effective.spec.adopts().cloned(),
            other_cluster: false,
        })
    }

    /// Merges all observations and, if the local member is leader, starts the next step.
    async fn decide(&mut self) {
        self.note_distance();
        let rests = self.at_rest();
        let Some(wish) = self.wish().filter(|_| !rests) else {
            self.last.view = None;
            self.last.attention = !rests;
            return;
        };
        let view = self.view(&wish);
        self.drains.tokens.note(&view, self.now());
        let decision = self.explained(plan::next(&view, &wish), &view);
        self.last.decision = self.drains.tokens.held(decision, &view, self.now());
        self.last.attention = self.wants(&view, &wish);
        self.execute(&view).await;
        self.last.view = Some(view);
    }

    fn view(&mut self, wish: &Wish) -> View {
        let expected = self.sites();
        let frame = Frame {
            now: self.ports.clock.now_ms(),
            cluster: self.record.seeded.map(|s| s.cluster),
            removed: &self.record.removed,
            wish: Some(wish),
            expected: &expected,
            settle_ms: self.look.settle_ms(),
        };
        self.tracker.view(frame)
    }

    /// The desired state for the planner; none before the bootstrap.
    fn wish(&self) -> Option<Wish> {
        let effective = self.record.effective.as_ref()?;
        let layout = effective.spec.layout().ok()?;
        let own = self.own.as_ref();
        let lost_members: Vec<_> = own.map(|own| own.spec.lost_members().collect()).unwrap_or_default();
        let pending = self.pending(&lost_members);
        Some(Wish {
            generation: effective.generation,
            slots: self.seated(&layout.slots),
            allow_single_voter: layout.allow_single_voter,
            exception: own.and_then(|own| own.spec.exception.clone()),
            lost_members,
            adopts: effective.spec.adopts().cloned(),
            max_backup_age_s: self.max_backup_age_s(&effective.spec),
            backup_every_s: self.settings.vault.is_some().then(|| Schedule::of(&effective.spec).changes_s()),
            pending,
            retimed: self.retimed(),
            url_changes: self.last.view.as_ref().map(address::url_changes).unwrap_or_default(),
            leader: self.last.leader,
            deadline_ms: self.deadline_ms(),
            options: self.options()?,
            restarting: self.drains.tokens.running(self.now()),
        })
    }

    /// Rule I17. Not applied where no backups are made: while an external member may lead, no agent backs it up.
    fn max_backup_age_s(&self, spec: &Spec) -> Option<u64> {
        let told = spec.backup.as_ref().and_then(|backup| backup.max_age_seconds);
        let saves = self.settings.vault.is_some() && spec.adopt.is_none();
        saves.then(|| u64::from(told.unwrap_or(BackupSpec::MAX_AGE_S)))
    }

    /// The newest revision that any site has reported. Only writes that are not reported yet can have a newer one.
    fn newest_revision(&self) -> Revision {
        let sites = self.last.view.iter().flat_map(|view| &view.sites);
        let members = sites.filter_map(|site| site.observation.as_ref()).flat_map(|seen| &seen.members);
        members.filter_map(|member| Some(member.status.as_ref()?.revision)).max().unwrap_or_default()
    }

    /// The settings of every etcd; none before the bootstrap.
    fn options(&self) -> Option<EtcdOptions> {
        let effective = self.record.effective.as_ref()?;
        Some(node::options(&effective.spec, effective.timing))
    }

    /// Rule I14: 5 s + 2 x election + 4 x RTT.
    fn deadline_ms(&self) -> u64 {
        let election = self.spec().map_or(1_000, |(spec, _)| timing::timers(&spec, self.record.timing()).1);
        timing::deadline_ms(election, self.look.rtt_ms())
    }

    /// The timers for the round-trip times between these sites and those with a listed member; none while a pair is not
    /// measured.
    pub(super) fn measured(&self, sites: &[SiteName]) -> Option<Timing> {
        let view = self.last.view.as_ref();
        let hosts = view.iter().flat_map(|view| view.members.iter()).filter_map(|m| m.site());
        let mut all: Vec<SiteName> = sites.iter().chain(hosts).cloned().collect();
        all.sort();
        all.dedup();
        let observation = |site: &SiteName| self.tracker.observation(site).map(Arc::as_ref);
        let worst = distance::worst(&all, observation);
        worst.unknown.is_none().then(|| timing::measured(self.record.timing(), &worst))
    }

    /// The spec that the local members follow: the effective one or, before the bootstrap, that of the ballot.
    fn spec(&self) -> Option<(Arc<Spec>, Layout)> {
        let spec = self.agreed()?;
        let layout = spec.layout().ok()?;
        Some((Arc::clone(spec), Layout { slots: self.seated(&layout.slots), ..layout }))
    }

    /// The desired slots, with the ordinals that they get beside the existing members.
    pub(super) fn seated(&self, wanted: &[Slot]) -> Vec<Slot> {
        let listed = self.last.view.iter().flat_map(|view| &view.members).filter_map(|m| m.slot.clone());
        let lives = self.record.incarnations.iter().filter(|i| !i.archived).map(|i| i.slot.clone());
        seating::seated(wanted, &listed.chain(lives).collect::<Vec<_>>())
    }

    /// The same spec without its layout.
    fn agreed(&self) -> Option<&Arc<Spec>> {
        let effective = self.record.effective.as_ref().map(|e| &e.spec);
        effective.or_else(|| self.record.vote.as_ref().map(|ballot| &ballot.spec))
    }

    /// Whether the federation is active: every agent polls each second then.
    fn wants(&self, view: &View, wish: &Wish) -> bool {
        let as_wished = view.voters().count() == wish.slots.len()
            && view
                .voters()
                .all(|m| m.life.alive() && m.slot.as_ref().is_some_and(|slot| wish.slots.contains(slot)))
            && view.learners().next().is_none();
        !as_wished
            || wish.pending.is_some()
            || view.open.is_some()
            || self.run.active()
            || self.look.cut_off()
            || !self.decided(view)
    }

    fn decided(&self, view: &View) -> bool {
        !view.own_leads || matches!(self.last.decision, Decision::Done)
    }

    /// Makes a changed record durable. Nothing is answered or done before that.
    async fn persist(&mut self, next: Record) -> bool {
        if next == self.record {
            return true;
        }
        match self.ports.records.store(&next, self.record_version).await {
            Ok(version) => {
                self.record = next;
                self.record_version = version;
                self.succeeded(RECORD);
                true
            }
            Err(fault) => {
                self.metrics.refused("RecordNotWritten");
                self.refused(RECORD, &fault);
                false
            }
        }
    }

    /// An operation that may have failed before has succeeded.
    fn succeeded(&mut self, what: &'static str) {
        self.hindered.remove(what);
        if self.failing.remove(what).is_some() {
            tracing::info!(federation = %self.names.federation, what, "operation succeeded after failures");
        }
    }

    /// An operation has failed. Retries that fail for the same reason are not logged again.
    fn refused(&mut self, what: &'static str, fault: &Fault) {
        self.last.refused = true;
        let federation = &self.names.federation;
        let Some(trouble) = fault.trouble.clone().map(|trouble| trouble.site(&self.names.site)) else {
            if self.failing.entry(what).or_default().is_new(&fault.to_string()) {
                tracing::warn!(%federation, what, %fault, "operation failed; will retry");
            }
            return;
        };
        if self.failing.entry(what).or_default().is_new(&trouble.to_string()) {
            let (reason, remedy) = (trouble.code.name(), trouble.code.remedy());
            tracing::error!(%federation, what, reason, remedy, "{trouble}");
        }
        self.hindered.insert(what, trouble);
    }

    fn fresh(&self) -> u128 {
        self.ports.rng.uuid()
    }

    /// The local slots: the desired ones, and those with an incarnation that is not archived.
    fn own_slots(&self) -> Vec<Slot> {
        let layout = self.spec().map(|(_, layout)| layout.slots).unwrap_or_default();
        let lives = self.record.incarnations.iter().filter(|i| !i.archived).map(|i| i.slot.clone());
        let mut slots: Vec<Slot> =
            layout.into_iter().chain(lives).filter(|s| s.site == self.names.site).collect();
        slots.sort();
        slots.dedup();
        slots
    }

    /// The peer URLs of the local slots that have one.
    fn urls(&self) -> Vec<(Slot, PeerUrl)> {
        let url = |slot: Slot| self.ports.runtime.peer_url(&slot).map(|url| (slot, url));
        self.own_slots().into_iter().filter_map(url).collect()
    }

    fn event(&self, kind: &'static str, text: String) {
        tracing::info!(federation = %self.names.federation, site = %self.names.site, event = kind, "{text}");
        self.metrics.event(kind);
        self.said.events.push(kind, text, quorate_link::clock::Clock::unix_seconds());
    }

    fn no_record(&self) -> Reason {
        Reason::new(Code::NoRecord).site(&self.names.site)
    }
}

/// The last ballot move as a reason, for the status before the bootstrap.
pub(crate) fn waiting(next: &BallotMove) -> Option<Reason> {
    match next {
        BallotMove::Wait(reason) => Some(reason.clone()),
        BallotMove::AskVotes(_, missing) => {
            Some(Reason::new(Code::WaitingForClusters).maybe_site(missing.first()))
        }
        BallotMove::Mint { .. }
        | BallotMove::Seed(_)
        | BallotMove::Adopt(_)
        | BallotMove::Fence
        | BallotMove::Learn(_)
        | BallotMove::Join(_)
        | BallotMove::Done => None,
    }
}

/// Answers by the site that gave them.
pub(crate) type Answers<T> = BTreeMap<SiteName, T>;
