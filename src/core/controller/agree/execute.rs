//! Runs [`crate::executor`] (docs/internals/agreement.md), one run at a time.

use crate::controller::{Command, Controller, Moment, Note};
use crate::executor::{Answer, CallResult, Effect, Executor, Identity, Observed, Outcome};
use crate::federation::change::Change::{AddLearner, Promote, Remove, UpdateUrl};
use crate::federation::view::{Desired, Liveness, View};
use crate::id::{MemberId, OpId, SiteName, Slot};
use crate::intent::{Intent, IntentKind, Operation, OperationKind};
use crate::membership::quorum::{arithmetic, quorum};
use crate::membership::step::{Decision, StepKind};
use crate::membership::{plan, safety};
use crate::reason::{Code, Reason};

/// Delay after a membership step that was not taken; etcd itself requires some seconds between changes.
const STEP_RETRY_MS: u64 = 500;
/// The usual refusals of etcd end within so many attempts. Each one writes to the records of all sites.
const QUICK_RETRIES: u8 = 30;
/// A leader whose agent cannot execute hands leadership over at most once in this time.
const STEP_ASIDE_MS: u64 = 10 * 60 * 1000;
/// How long the slot of a dropped learner rests.
const BACK_OFF_MS: u64 = 30_000;

/// The run in progress, and the results of earlier ones.
#[derive(Debug, Default)]
pub(crate) struct Runs {
    current: Option<Box<Run>>,
    again_at: u64,
    /// Local clock since which too few agents answer.
    lonely_since: Option<u64>,
    stepped_aside: Option<u64>,
    successor: Option<MemberId>,
    last_refusal: Option<Reason>,
    /// Why the last run had no result.
    stuck: Option<Reason>,
    /// How many steps in a row were given up.
    voided: u8,
}

#[derive(Debug)]
struct Run {
    machine: Executor,
    slot: Slot,
    /// Quorum and fault tolerance at its start, for the event.
    before: String,
    waits: Waits,
    target: Option<Slot>,
    /// Effects so far.
    effects: u32,
    /// The step that it was last seen to be for: the decision may become a wait while the run goes on.
    planned: Option<&'static str>,
    /// It has sent a move of leadership.
    moving: bool,
}

/// What a run needs before its next effect.
#[derive(Debug)]
enum Waits {
    /// The result of a write, a command or a round.
    Result,
    /// A sample from this time or later.
    Sample(u64),
    /// This time.
    Until(u64),
    /// Nothing: that sample has arrived.
    Sampled,
    /// Nothing: this is the answer.
    Answered(Answer),
}

impl Runs {
    pub(crate) const fn active(&self) -> bool {
        self.current.is_some()
    }

    fn wait(&mut self, waits: Waits) {
        if let Some(run) = &mut self.current {
            run.waits = waits;
        }
    }

    pub(crate) fn answer(&mut self, answer: Answer) {
        self.wait(Waits::Answered(answer));
    }

    pub(super) fn await_sample(&mut self, now: u64) {
        self.wait(Waits::Sample(now));
    }

    pub(super) fn rest(&mut self, until: u64) {
        self.wait(Waits::Until(until));
    }

    /// Takes the time of a new sample; false if the run needs a newer one.
    pub(crate) fn take_sample(&mut self, true_at: u64) -> bool {
        let Some(Waits::Sample(after)) = self.current.as_ref().map(|run| &run.waits) else { return true };
        let recent = true_at >= *after;
        if recent {
            self.wait(Waits::Sampled);
        }
        recent
    }

    /// Time until the run continues; none if it waits for an input.
    pub(crate) fn wait_ms(&self, now: u64) -> Option<u64> {
        match self.current.as_ref()?.waits {
            Waits::Result | Waits::Sample(_) => None,
            Waits::Until(at) => Some(at.saturating_sub(now)),
            Waits::Sampled | Waits::Answered(_) => Some(0),
        }
    }

    pub(super) fn needs_attestation(&self, site: &SiteName, asked: &[SiteName]) -> bool {
        self.current.as_ref().is_some_and(|run| run.machine.needs_attestation(site, asked))
    }

    pub(crate) fn ready(&self, now: u64) -> bool {
        self.wait_ms(now) == Some(0)
    }
}

impl Controller {
    /// Whether the executor is in a run.
    pub const fn executing(&self) -> bool {
        self.run.active()
    }

    /// The intent of that run, once it has one.
    pub fn intent(&self) -> Option<&std::sync::Arc<Intent>> {
        self.run.current.as_ref()?.machine.intent()
    }

    /// Starts a run if this agent has something to execute.
    pub(super) fn execute(&mut self, view: &View, desired: &Desired) {
        let now = self.now;
        self.note_missing_peers(view, desired);
        self.step_aside(now);
        let wanted = matches!(self.last.decision, Decision::Step(_)) || view.open.is_some();
        if self.run.active() || now < self.run.again_at || !view.own_leads || !wanted {
            return;
        }
        let (Some(uid), Some(slot)) = (self.record.uid, self.observer.leading().cloned()) else { return };
        let id = Identity {
            me: self.names.site.clone(),
            uid,
            epoch: self.record.epoch,
            deadline_ms: self.deadline_ms(),
        };
        let before = arithmetic(view).to_string();
        let (machine, waits) = (Executor::new(id), Waits::Answered(Answer::Start));
        let run =
            Run { machine, slot, before, waits, target: None, effects: 0, planned: None, moving: false };
        self.run.current = Some(Box::new(run));
        self.drive_executor();
    }

    /// Explains why a pending intent cannot be resolved, instead of only that it is pending.
    pub(super) fn explained(&self, decision: Decision, view: &View) -> Decision {
        let open = decision.reason().is_some_and(|reason| reason.code == Code::IntentUnresolved);
        match &self.run.stuck {
            Some(reason) if open && view.own_leads => Decision::Wait(reason.clone()),
            _ => decision,
        }
    }

    /// Why the local executor keeps giving a step up (rule I21). A voter that is missing is the cause for which its agent
    /// refuses, or does not answer.
    pub(crate) fn failing_step(&self) -> Option<Reason> {
        let view = self.view().filter(|view| view.own_leads && self.run.voided >= 3)?;
        // Between two attempts the other sites may still show the last one as pending.
        let goes_on = self.run.active() || self.last.decision.step().is_some() || view.open.is_some();
        let refusal = self.run.last_refusal.as_ref().filter(|_| goes_on)?;
        let missing = view.voters().find(|m| matches!(m.liveness, Liveness::Unknown(_)));
        Some(missing.map_or_else(|| refusal.clone(), |m| plan::missing(view, m)))
    }

    /// Starts effects until one has to be awaited.
    pub(crate) fn drive_executor(&mut self) {
        while self.writing.is_none()
            && self.run.ready(self.now)
            && let Some(run) = &mut self.run.current
        {
            let answer = match std::mem::replace(&mut run.waits, Waits::Result) {
                Waits::Answered(answer) => Some(answer),
                Waits::Until(_) => Some(Answer::Waited),
                Waits::Sampled => self.fresh_observation(),
                Waits::Result | Waits::Sample(_) => None,
            };
            let Some((run, answer)) = self.run.current.as_mut().zip(answer) else {
                self.run.current = None;
                return;
            };
            let (effect, slot) = (run.machine.step(answer), run.slot.clone());
            self.start(slot, effect);
        }
    }

    /// Notes a moment with the name of the step that it belongs to.
    pub(super) fn reach_moment(&mut self, moment: Moment) {
        let held = self.record.intent.as_ref().filter(|held| held.open()).map(|held| held.intent.kind.name());
        let planned =
            self.last.decision.step().map(|step| step.kind.intent().map_or("MoveLeader", |i| i.name()));
        let Some(run) = &mut self.run.current else { return };
        let intent = run.machine.intent().map(|intent| intent.kind.name());
        if let Moment::Before(effect) = &moment {
            run.effects += 1;
            // Once it is sent, its effect may already change the decision before its answer arrives.
            run.moving |= matches!(**effect, Effect::Send { .. }) && intent.is_none();
        }
        run.planned = planned.or(run.planned);
        let planned = if run.moving { Some("MoveLeader") } else { run.planned };
        let (step, number) = (intent.or(held).or(planned).unwrap_or("none"), run.effects);
        self.note(Note::Moment(step, number, moment));
    }

    /// Everything that the executor judges a step by; none if there is no desired state any more.
    fn fresh_observation(&mut self) -> Option<Answer> {
        self.update_local_observation();
        let desired = self.desired()?;
        let view = self.merge(&desired);
        // The slot of a learner that may be dropped: afterwards no list contains it.
        let learner = view.learners().next().and_then(|m| m.slot.clone());
        if let Some(run) = &mut self.run.current {
            run.target = learner;
        }
        let observed = Observed {
            raw: self.tracker.observations(self.now),
            spec: desired
                .pending
                .as_ref()
                .or(desired.retimed.as_ref())
                .and_then(|pending| self.spec_of(pending.digest)),
            fresh: OpId((self.fresh)()),
            at_ms: self.now,
            view,
            desired,
        };
        Some(Answer::Observed(Box::new(observed)))
    }

    pub(super) fn finished(&mut self, outcome: Outcome) {
        let now = self.now;
        let Some(run) = self.run.current.take() else { return };
        self.observer.poll_soon();
        self.run.again_at = now + STEP_RETRY_MS;
        self.run.stuck = None;
        match outcome {
            Outcome::Applied(kind, operation) => {
                self.run.lonely_since = None;
                (self.run.last_refusal, self.run.voided) = (None, 0);
                self.note(Note::Intent(kind.name(), "applied"));
                if operation.kind == OperationKind::DropLearner
                    && let (IntentKind::Change(Remove { .. }), Some(slot)) = (&kind, run.target)
                {
                    self.tracker.back_off(slot, now + BACK_OFF_MS);
                }
                self.applied(&kind, operation, &run.before);
            }
            Outcome::Moved(to) => {
                (self.run.last_refusal, self.run.voided) = (None, 0);
                self.note(Note::Intent("MoveLeader", "applied"));
                self.event("LeaderMoved", format!("leadership moved to member {to} ({})", run.before));
            }
            Outcome::Decided(decision) => {
                if let Some(reason) = decision.reason() {
                    self.note(Note::Refusal(reason.code.name()));
                }
                if decision.step().is_some_and(|step| step.kind == StepKind::Snapshot) {
                    self.commands.push(Command::RequestBackup(self.newest_revision()));
                }
                self.last.decision = decision;
            }
            Outcome::Voided(kind, reason) => {
                self.note(Note::Intent(kind.name(), "void"));
                self.run.voided = self.run.voided.saturating_add(1);
                if self.run.voided > QUICK_RETRIES {
                    self.run.again_at = now + 10 * STEP_RETRY_MS;
                }
                self.refusal(&reason, || format!("{kind} was given up: {reason}"));
            }
            Outcome::Interrupted(reason) => {
                let kind = run.machine.intent().map_or("none", |intent| intent.kind.name());
                self.note(Note::Intent(kind, "open"));
                if reason.code == Code::NotAcknowledged {
                    self.run.lonely_since.get_or_insert(now);
                }
                self.run.voided = self.run.voided.saturating_add(run.moving.into());
                self.refusal(&reason, || format!("the step is interrupted: {reason}"));
                self.run.stuck = Some(reason);
            }
            Outcome::Rejected(kind, violation) => {
                self.run.again_at = now + 10 * STEP_RETRY_MS;
                let reason = Reason::new(Code::PlanRejected).site(&self.names.site);
                self.last.decision = Decision::Refuse(match StepKind::target(&kind) {
                    Some(member) => reason.member(member),
                    None => reason,
                });
                self.note(Note::Rejected(kind, violation));
            }
        }
    }

    fn applied(&mut self, kind: &IntentKind, operation: Operation, before: &str) {
        let word = match kind {
            IntentKind::Change(AddLearner { .. }) => "LearnerAdded",
            IntentKind::Change(Promote { .. }) => "LearnerPromoted",
            IntentKind::Change(Remove { learner: true, .. }) => "LearnerRemoved",
            IntentKind::Change(Remove { learner: false, .. }) => "VoterRemoved",
            IntentKind::Change(UpdateUrl { .. }) => "UrlUpdated",
            IntentKind::Void { .. } => "IntentVoided",
            IntentKind::ActivateSpec { .. } => "SpecActivated",
        };
        let desired = self.desired().map_or_default(|w| w.slots.len());
        self.event(word, format!("{kind} ({operation}); before: {before}; {desired} voters are desired"));
    }

    /// Reports a refusal once, not with each attempt.
    fn refusal(&mut self, reason: &Reason, text: impl Fn() -> String) {
        self.note(Note::Refusal(reason.code.name()));
        let known = self
            .run
            .last_refusal
            .as_ref()
            .is_some_and(|old| old.code == reason.code && old.site == reason.site);
        if !known {
            self.event("StepWaits", text());
        }
        self.run.last_refusal = Some(reason.clone());
    }

    /// Tracks whether this agent leads and wants a step but reaches too few agents, and who could lead instead.
    fn note_missing_peers(&mut self, view: &View, desired: &Desired) {
        if !view.own_leads {
            self.run.lonely_since = None;
            return;
        }
        if let Some(successor) = safety::transferee(view, desired, None) {
            self.run.successor = Some(successor.id);
        }
        let reachable =
            view.voters().filter(|m| m.site().is_some_and(|site| view.reachable(site).is_some())).count();
        let dead = |liveness: Liveness| matches!(liveness, Liveness::DeadAttested | Liveness::DeadDeclared);
        let is_desired = desired.pending.is_some()
            || view.open.is_some()
            || view.learners().next().is_some()
            || view.voters().count() != desired.slots.len()
            || view
                .voters()
                .any(|m| dead(m.liveness) || m.slot.as_ref().is_none_or(|s| !desired.slots.contains(s)));
        if is_desired && reachable < quorum(view.voters().count()) {
            self.run.lonely_since.get_or_insert(self.now);
        } else if self.run.last_refusal.as_ref().is_none_or(|reason| reason.code != Code::NotAcknowledged) {
            self.run.lonely_since = None;
        }
    }

    /// Hands leadership over if this agent leads but has reached too few others for three deadlines.
    fn step_aside(&mut self, now: u64) {
        let waited = self.run.lonely_since.map_or(0, |since| now.saturating_sub(since));
        let rested = self.run.stepped_aside.is_none_or(|at| now.saturating_sub(at) >= STEP_ASIDE_MS);
        if waited < 3 * self.deadline_ms() || !rested || self.run.active() {
            return;
        }
        let (Some(to), Some(slot)) = (self.run.successor, self.observer.leading().cloned()) else { return };
        self.run.stepped_aside = Some(now);
        self.note_move(to);
        self.event(
            "ExecutorUnavailable",
            format!("too few agents answer here; leadership is offered to member {to}"),
        );
        self.commands.push(Command::StepAside(slot, to, self.deadline_ms()));
    }

    /// Announces a planned leader change to the other sites before the call.
    pub(super) fn note_move(&mut self, to: MemberId) {
        let (better, cause) = self.due_move();
        self.tracker.expect_leader_change(to, cause.filter(|_| better == Some(to)), self.now);
        self.restarts.tokens.hand_over(to, self.now);
        self.publish_if_changed();
    }

    pub(crate) fn stepped_aside(&mut self, result: &CallResult) {
        self.run.lonely_since = None;
        if *result == CallResult::Done {
            self.event("LeaderMoved", "another agent executes from now on".to_owned());
        }
    }
}
