//! All decisions of one agent for one federation, as a state machine without IO. The agent and the simulator drive this
//! same code (docs/internals/architecture.md):
//!
//! 1. [`Controller::take`] remembers an [`Input`].
//! 2. [`Controller::turn`] runs [`STEPS`] until one needs a durable write, and returns what is to be done.
//! 3. The driver makes that write, reports it with [`Controller::written`], and only then performs the commands.
//!
//! The steps are in five groups: [`observe`], [`agree`], [`members`], [`maintenance`] and [`publish`].
//!
//! A promise enters the record in memory only after its write, so that it cannot be published too early.

pub mod agree;
mod command;
mod durable;
mod ending;
mod facts;
mod input;
mod maintenance;
mod members;
mod observe;
pub mod publish;
mod question;

use std::collections::BTreeMap;

use crate::federation::member::Mark;
use crate::federation::track::Tracker;
use crate::federation::view::Opening;
use crate::id::{FederationKey, IncarnationId, SiteName};
use crate::reason::Reason;
use crate::restart::rollout::queue::Rollouts;
use agree::bootstrap_limit::BootstrapLimit;
pub use command::{
    Action, Command, Comparison, Granted, Moment, Note, Publication, RemovalNotice, Sponsorship, Supervised,
    Target, Turn, Write,
};
pub use facts::{Address, Env, Facts, Needs, Serving, Stale};
pub use input::{DataHash, Declared, Failure, Hashes, Input, Loaded, Sampled, Written};
pub use publish::observation::Published;
pub use publish::routes::RemoteMembers;
pub use question::{Question, Reply, RequestId, RoundId, Sender};

/// Time between two reconciles while a change is desired or something is wrong.
const ACTIVE_MS: u64 = 250;
/// Time between two reconciles while the federation is idle; inputs are handled immediately anyway.
const IDLE_MS: u64 = 2_000;
/// An idle federation without news is fully reconciled only this often: nothing but the age of its data changes.
const RESYNC_MS: u64 = 30_000;
/// How often one reconcile starts over. The limit only stops an endless loop after a bug.
const RESTARTS: u8 = 16;

/// One reconcile. Each step writes at most once; after a change of the record the list starts over, after a failed
/// write it continues.
const STEPS: [Step; 37] = [
    // Take the results of what was started earlier.
    Step::Always(Controller::begin),
    Step::Always(Controller::end_task),
    Step::Always(Controller::end_rounds),
    Step::Always(Controller::write_high_water_marks),
    Step::Always(Controller::finish_local_action),
    Step::Always(Controller::drive_executor),
    // Prepare what the local members need, and restore what was deleted.
    Step::Always(Controller::update_participants),
    Step::Always(Controller::allocate_addresses),
    Step::Always(Controller::change_peer_urls),
    Step::Recorded(Controller::follow_promotion),
    Step::Always(Controller::vouch_for_directories),
    Step::Always(Controller::restore_deleted_record),
    Step::Always(Controller::restore_deleted_marks),
    // Observe the members.
    Step::Always(Controller::count_starts),
    Step::Always(Controller::read_roots),
    Step::Always(Controller::observe),
    Step::Always(Controller::update_local_observation),
    // Agree with the other sites whether this etcd exists, and who belongs to it.
    Step::Always(Controller::rebuild_record),
    Step::Recorded(Controller::prepare_adoption),
    Step::Recorded(Controller::bootstrap),
    Step::Recorded(Controller::catch_up_with_peers),
    Step::Recorded(Controller::record_participation),
    Step::Recorded(Controller::handle_deletion),
    // Start and stop the local members.
    Step::Recorded(Controller::renew_lost_marks),
    Step::Recorded(Controller::hibernate),
    Step::Recorded(Controller::reconcile_local_members),
    // Plan the next membership change, and the queue of restarts with its upgrades and defragmentations.
    Step::Always(Controller::fetch_specs),
    Step::Always(Controller::plan_next_change),
    // Maintain the running etcd.
    Step::Recorded(Controller::store_served_options),
    Step::Recorded(Controller::follow_sponsor),
    Step::Recorded(Controller::set_authentication),
    Step::Always(Controller::assign_backups),
    Step::Always(Controller::restart_or_evict),
    Step::Recorded(Controller::restart_stuck_member),
    Step::Recorded(Controller::abandon_stranded_volume),
    // Answer and publish.
    Step::Always(Controller::answer_peers),
    Step::Always(Controller::publish_and_route),
];

#[derive(Clone, Copy)]
enum Step {
    Always(fn(&mut Controller)),
    /// Skipped while there is no readable record.
    Recorded(fn(&mut Controller)),
}

/// The position in a reconcile.
#[derive(Debug, Clone, Copy, Default)]
struct Progress {
    next: usize,
    restarts: u8,
}

/// What the inputs since the last reconcile call for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Due {
    #[default]
    Nothing,
    /// Time has passed: an idle federation only polls, any other one is reconciled.
    Polls,
    Reconcile,
}

/// The identity of a controller.
#[derive(Debug, Clone)]
pub struct Names {
    /// The local site.
    pub site: SiteName,
    /// The federation.
    pub federation: FederationKey,
}

/// What the site provides to each federation.
#[derive(Debug, Clone)]
pub struct Settings {
    /// How long other timers must have fitted the round-trip times better before they are activated, and another voter
    /// must have been nearer to a majority before it leads, ms.
    pub placement_after_ms: u64,
    /// The etcd clusters that are bootstrapping at this site.
    pub bootstrap_limit: BootstrapLimit,
    /// The changes of version and settings at this site.
    pub rollouts: Rollouts,
    /// The folder of the local backups; none if this site keeps none.
    pub backups: Option<String>,
}

/// The source of fresh uids, incarnation ids and operation ids.
pub type Ids = Box<dyn FnMut() -> u128 + Send + Sync>;

/// The state of one agent for one federation.
pub struct Controller {
    names: Names,
    settings: Settings,
    fresh: Ids,
    /// The local clock at the last call, ms.
    now: u64,
    facts: Facts,
    /// Read with the facts.
    opening: Option<Opening>,
    due: Due,
    progress: Option<Progress>,
    /// Commands that depend on no write.
    commands: Vec<Command>,
    writing: Option<Box<durable::Writing>>,
    record: durable::Stored,
    /// Why there is no readable record although there should be one.
    missing: Option<String>,
    /// The operations that currently fail, each with the host problem behind it, if there is one.
    failing: BTreeMap<&'static str, Option<Reason>>,
    tracker: Tracker,
    arrivals: agree::participants::Arrivals,
    local_spec: Option<agree::desired::LocalSpec>,
    /// The local CR was deleted. Otherwise it is unknown why there is none.
    deleted: bool,
    rounds: agree::rounds::Rounds,
    requests: agree::answer::Requests,
    restoring: agree::restore_deleted::Restoring,
    recovery: agree::rebuild_record::Recovery,
    specs: agree::specs::Specs,
    observer: observe::poll::Observer,
    published: publish::observation::LastPublished,
    ballot: agree::bootstrap::Coordinator,
    adopting: agree::adopt::Adopting,
    local: members::local::LocalWork,
    starts: Vec<members::crashes::Starts>,
    trusting: members::trust::Trusting,
    repairing: members::repair::Repairing,
    authenticating: Option<members::client_auth::Authenticating>,
    vouching: members::vouch::Vouching,
    restarts: maintenance::restart::Restarts,
    rolling: maintenance::rollout::Rolling,
    updating: maintenance::upgrade::Updating,
    space: maintenance::space::Reclaiming,
    hibernating: Option<Box<maintenance::hibernate::Hibernating>>,
    /// Where the logs of the local voters have ended at the last hibernation.
    log_ends: Vec<(IncarnationId, Mark)>,
    backups: maintenance::backups::Assigned,
    ending: ending::Ending,
    run: agree::execute::Runs,
    last: agree::desired::LastReconcile,
}

impl std::fmt::Debug for Controller {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Controller").field("names", &self.names).finish_non_exhaustive()
    }
}

impl Controller {
    /// The controller of an agent that has just loaded its record. If that is [missing](Controller::missing), the driver
    /// resumes all supervisors before the first turn, so that no data are reported as gone.
    pub fn new(names: Names, settings: Settings, fresh: Ids, loaded: Loaded, now: u64) -> Self {
        let (record, missing) = durable::Stored::of(&names.federation, loaded);
        Self {
            tracker: Tracker::new(names.site.clone(), names.federation.clone(), now),
            rolling: maintenance::rollout::Rolling::new(
                settings.rollouts.enter(names.federation.clone(), now),
            ),
            names,
            settings,
            fresh,
            now,
            facts: Facts::default(),
            opening: None,
            due: Due::Reconcile,
            progress: None,
            commands: Vec::new(),
            writing: None,
            record,
            missing,
            failing: BTreeMap::new(),
            arrivals: agree::participants::Arrivals::default(),
            local_spec: None,
            deleted: false,
            rounds: agree::rounds::Rounds::default(),
            requests: agree::answer::Requests::default(),
            restoring: agree::restore_deleted::Restoring::default(),
            recovery: agree::rebuild_record::Recovery::default(),
            specs: agree::specs::Specs::default(),
            observer: observe::poll::Observer::default(),
            published: publish::observation::LastPublished::default(),
            ballot: agree::bootstrap::Coordinator::default(),
            adopting: agree::adopt::Adopting::default(),
            local: members::local::LocalWork::default(),
            starts: Vec::new(),
            trusting: members::trust::Trusting::default(),
            repairing: members::repair::Repairing::default(),
            authenticating: None,
            vouching: members::vouch::Vouching::default(),
            restarts: maintenance::restart::Restarts::default(),
            updating: maintenance::upgrade::Updating::default(),
            space: maintenance::space::Reclaiming::default(),
            hibernating: None,
            log_ends: Vec::new(),
            backups: maintenance::backups::Assigned::default(),
            ending: ending::Ending::default(),
            run: agree::execute::Runs::default(),
            last: agree::desired::LastReconcile::new(now),
        }
    }

    /// Remembers an input. Nothing is written for it before the next [`Controller::turn`].
    pub fn take(&mut self, now: u64, input: Input) {
        self.now = now;
        let due = self.remember(input);
        self.due = self.due.max(due);
    }

    fn remember(&mut self, input: Input) -> Due {
        match input {
            Input::Tick => return Due::Polls,
            Input::Fresh { site, arrival, age_ms } => {
                self.fresh_view(&site, arrival, age_ms);
                // A thousand idle federations get this every two seconds.
                return if self.last.active { Due::Reconcile } else { Due::Nothing };
            }
            Input::Sampled(sampled) => return self.sampled(*sampled),
            Input::SupervisorSample(sampled) => return self.take_supervisor_sample(*sampled),
            Input::Probed { member, rtt_us } => return self.probed(member, rtt_us),
            Input::Connected(member, connected) => {
                return self.observer.links.connected(member, connected, self.now);
            }
            Input::Listed(list) => self.witnessed(list.as_ref()),
            Input::Replied { round, site, reply } => {
                return self.rounds.replied(round, site, reply, self.now);
            }
            Input::Spec(declared) => self.declare(declared, false),
            Input::Deleted => self.declare(None, true),
            Input::Reconcile => self.reconcile(),
            Input::Facts => {}
            Input::View { site, observation, age_ms, arrival } => {
                self.receive_observation(&site, observation, age_ms, arrival);
            }
            Input::Retired { site, notice } => self.requests.notice(site, notice),
            Input::Request { id, site, question } => self.requests.question(id, site, question),
            Input::Reported | Input::Vouched => self.observer.poll_soon(),
            Input::Reached { member, peer_url, rtt_us } => self.reached(member, peer_url, rtt_us),
            Input::Compared(hashes) => self.compared(hashes),
            Input::Compacted(revision, done) => self.compacted(revision, done),
            Input::Disarmed(alarm, done) => self.disarmed(alarm, done),
            Input::Check(version) => self.updating.ask(version, self.now),
            Input::Reclaim => self.reclaim_requested(),
            Input::Inspected(version, found) => self.inspected(version, found),
            Input::Downgraded(minor, result) => self.downgraded(minor, result),
            Input::AuthenticationSet(result) => self.authentication_set(result),
            Input::Role(read) => self.proved(read),
            Input::Called(result) => self.run.answer(crate::executor::Answer::Sent(result)),
            Input::SteppedAside(result) => self.stepped_aside(&result),
            Input::Leader(leader) => self.requests.led_by(leader),
            Input::Acted(result) => self.local.acted(result),
            Input::EvictionPermitted(result) => self.admitted(result),
            Input::Trusted(result) => self.trusted(result),
            Input::Certified(result) => self.certified(result),
            Input::RootsRead(slot, held) => self.roots_read(&slot, held),
            Input::SponsorshipChanged(result) => self.sponsorship_changed(result),
            Input::Signed { id, site, chain } => self.signed(id, site, chain),
        }
        Due::Reconcile
    }

    /// What is to be done next; none when there is nothing until the next input. A write must be reported with
    /// [`Controller::written`] before any other call.
    pub fn turn(&mut self, env: &impl Env) -> Option<Turn> {
        self.now = env.now_ms();
        if self.writing.is_none() && !self.ending.ended {
            self.advance(env);
        }
        if !self.commands.is_empty() {
            return Some(Turn { write: None, then: std::mem::take(&mut self.commands) });
        }
        self.writing.as_mut()?.turn()
    }

    /// Runs steps until one writes, or the reconcile is over.
    fn advance(&mut self, env: &impl Env) {
        if self.progress.is_none() {
            match std::mem::take(&mut self.due) {
                Due::Nothing => return,
                // The result of a poll is followed by a reconcile unless the federation is idle.
                Due::Polls if (self.observer.poll_due(self.now) && self.is_active()) || self.is_idle(env) => {
                    return self.observe();
                }
                Due::Polls | Due::Reconcile => self.progress = Some(Progress::default()),
            }
        }
        let facts = env.facts(&self.needs());
        self.announce_move(facts.backups.as_ref());
        self.facts = facts;
        self.opening = self.next_opening(env);
        while self.writing.is_none()
            && let Some(progress) = &mut self.progress
        {
            let step = STEPS.get(progress.next).copied();
            progress.next += 1;
            match step {
                Some(Step::Recorded(_)) if self.missing.is_some() => {}
                Some(Step::Always(run) | Step::Recorded(run)) => run(self),
                None => self.progress = None,
            }
        }
    }

    /// The record has changed: what the earlier steps decided is outdated.
    fn start_over(&mut self) {
        match &mut self.progress {
            Some(progress) if progress.restarts < RESTARTS => {
                *progress = Progress { next: 0, restarts: progress.restarts + 1 };
            }
            _ => {}
        }
    }

    fn begin(&mut self) {
        (self.last.reconciled_at, self.last.reachable) = (self.now, self.tracker.fresh(self.now));
        self.last.refused = false;
    }

    fn publish_and_route(&mut self) {
        self.publish_if_changed();
        self.commands.push(Command::Route);
        if self.run.ready(self.now) || self.requests.ready() || self.rounds.wait_ms(self.now) == Some(0) {
            self.due = Due::Reconcile;
        }
    }

    /// How long until the next [`Input::Tick`], unless another input comes first.
    pub fn pause_ms(&self, now: u64) -> u64 {
        let busy = self.last.active || self.run.active() || self.local.active() || self.vouching.waits();
        // The poll of the local members must not wait for the next interval: other sites judge them by its age.
        let timers = [self.observer.wait_ms(now), self.run.wait_ms(now), self.rounds.wait_ms(now)];
        timers.into_iter().flatten().fold(if busy { ACTIVE_MS } else { IDLE_MS }, u64::min)
    }

    /// Whether nothing has changed since the last reconcile. Then only the polls that are due run: a thousand idle
    /// federations would otherwise keep a processor busy.
    fn is_idle(&self, env: &impl Env) -> bool {
        self.now.saturating_sub(self.last.reconciled_at) < RESYNC_MS
            && self.last.view.is_some()
            && !self.last.refused
            && self.last.reachable == self.tracker.fresh(self.now)
            && self.problems().next().is_none()
            && self.missing.is_none()
            && self.rounds.is_empty()
            && self.restarts.is_idle(self.last.reconciled_at)
            && !self.rolling.has_news(self.now)
            && !self.specs.wanting()
            && !self.awaits_roots()
            && !self.has_standby()
            && !self.vouching.waits()
            && !self.repairing.watches(self.now)
            && !self.is_active()
            && env.backups() == self.facts.backups
    }

    /// Whether the federation is active here or at another site: then this agent polls every second.
    pub fn is_active(&self) -> bool {
        self.last.active || self.run.active() || self.local.active() || self.tracker.others_active()
    }

    fn note(&mut self, note: Note) {
        self.commands.push(Command::Note(note));
    }

    fn event(&mut self, kind: &'static str, text: String) {
        self.note(Note::Event(kind, text));
    }

    /// Counts a refusal by or of a peer, and logs it.
    fn refusal_of(&mut self, peer: &SiteName, message: &'static str, reason: &Reason) {
        self.note(Note::Refusal(reason.code.name()));
        self.note(Note::Warning { peer: Some(peer.clone()), message, cause: reason.to_string() });
    }

    /// An operation that may have failed before has succeeded.
    fn succeeded(&mut self, what: &'static str) {
        if self.failing.remove(what).is_some() {
            self.note(Note::Succeeded(what));
        }
    }

    /// An operation has failed, and is retried.
    fn refused(&mut self, what: &'static str, failure: Failure) {
        self.last.refused = true;
        let problem = failure.problem.map(|problem| problem.site(&self.names.site));
        let known = self.failing.entry(what).or_default();
        if problem.is_some() {
            known.clone_from(&problem);
        }
        self.note(Note::Failed(what, Failure { problem, ..failure }));
    }

    /// The host problems that block this agent.
    fn problems(&self) -> impl Iterator<Item = &Reason> {
        self.failing.values().flatten()
    }
}
