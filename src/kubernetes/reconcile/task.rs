//! The one task that applies the difference between the desired objects of a federation and those that exist.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, OptionFuture};
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use quorate_agent::fault::Fault;
use quorate_core::id::{FederationKey, Slot};
use quorate_core::reason::{Code, Reason};
use quorate_link::clock::Clock;
use tokio::sync::{oneshot, watch};

use super::act::Outcome;
use super::calls::Local;
use super::desired::desired;
use super::difference::{Due, Obstacle, difference};
use super::inputs::{Facts, Inputs, Memory, Requested};
use super::plan::{Plan, Step, Subject};
use super::{Context, Reconciler};
use crate::queue::{Priority, Turn};

/// Delay after a failure; it doubles with each further one.
const RETRY_MS: u64 = 1_000;
/// A failure that lasts so long is shown in the status.
const REPORT_MS: u64 = 10_000;

/// A subject that is not as desired.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Pending {
    pub(crate) subject: Subject,
    /// Why its next step has failed, or that of a subject for which it waits.
    pub(crate) failure: Option<Fault>,
    /// It only checks objects that exist.
    pub(super) routine: bool,
    optional: bool,
}

impl Pending {
    /// Whether the member of a slot has to wait for it.
    pub(super) fn holds_up(&self, slot: &Slot) -> bool {
        matches!(&self.subject, Subject::Member(own) if own == slot)
            && !(self.optional && self.failure.is_some())
    }
}

/// The result of the last reconcile.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Progress {
    /// That of [`Requested`]; none before the first reconcile.
    pub(crate) revision: Option<u64>,
    pub(crate) facts: Facts,
    pub(crate) pending: Vec<Pending>,
    /// The count of changes of roots with which the Secret of applications is up to date.
    pub(crate) client_roots: Option<u64>,
}

/// A subject that does not get on.
struct Failure {
    subject: Subject,
    fault: Fault,
    /// The step that has failed; none if the plan has none.
    step: Option<Step>,
    attempts: u32,
    since_ms: u64,
    last_ms: u64,
}

impl Failure {
    fn retry_ms(&self) -> u64 {
        let longest_ms = match self.subject {
            // A remote member may admit this site only after a restart.
            Subject::Probe(_) => 300_000,
            // A budget that stays open permits an eviction without the token.
            Subject::Budget(_) => RETRY_MS,
            _ => 8_000,
        };
        self.last_ms + (RETRY_MS << self.attempts.min(16)).min(longest_ms)
    }
}

/// Reconciles the objects of one federation.
pub(crate) struct Task {
    context: Arc<Context>,
    federation: FederationKey,
    requested: watch::Receiver<Requested>,
    progress: watch::Sender<Progress>,
    memory: Memory,
    failures: Vec<Failure>,
    running: Vec<Subject>,
}

impl Task {
    pub(super) fn new(of: &Reconciler, progress: watch::Sender<Progress>) -> Self {
        Self {
            context: Arc::clone(&of.context),
            federation: of.federation.clone(),
            requested: of.requested.subscribe(),
            progress,
            memory: Memory::default(),
            failures: Vec::new(),
            running: Vec::new(),
        }
    }

    /// Runs until dropped. `client_roots` counts the changes of the roots that applications have to trust.
    pub(crate) async fn run(mut self, local: Arc<dyn Local>, mut client_roots: watch::Receiver<u64>) {
        let (mut changes, clock) =
            (self.context.cache.changes.of(&self.federation), self.context.cache.objects.clock);
        let mut work: FuturesUnordered<BoxFuture<'static, (Subject, Outcome, Turn)>> =
            FuturesUnordered::new();
        let (mut turn, mut place) = (None::<Turn>, None::<(Priority, oneshot::Receiver<Turn>)>);
        loop {
            changes.mark_unchanged();
            // Each step is planned after its turn has come, so that it never rests on what was true before the wait.
            let (mut due, next_ms) = self.reconcile(&*local, *client_roots.borrow_and_update());
            due.sort_by_key(|one| one.priority);
            let mut waits = None;
            for Due { subject, steps, priority, .. } in due {
                let asked = || place.take().filter(|(asked, _)| *asked <= priority);
                let next = turn.take().ok_or_else(asked).or_else(|asked| {
                    let queue = || (priority, self.context.queue.turn(&self.federation.namespace, priority));
                    let mut place = asked.unwrap_or_else(queue);
                    place.1.try_recv().map_err(|_| place)
                });
                match next {
                    Ok(turn) => {
                        self.running.push(subject.clone());
                        let done =
                            Arc::clone(&self.context).act(self.federation.clone(), Arc::clone(&local), steps);
                        work.push(done.map(|outcome| (subject, outcome, turn)).boxed());
                    }
                    Err(place) => {
                        waits = Some(place);
                        break;
                    }
                }
            }
            (turn, place) = (None, waits);
            let pause = Duration::from_millis(next_ms.saturating_sub(clock.now_ms()));
            tokio::select! {
                biased;
                // The turn stays with this federation, so that it is finished before another one begins.
                Some((subject, outcome, free)) = work.next() => {
                    self.finish(subject, outcome);
                    turn = Some(free);
                }
                Some(free) = OptionFuture::from(place.as_mut().map(|(_, turn)| turn)) => (turn, place) = (free.ok(), None),
                closed = self.requested.changed() => if closed.is_err() { return },
                closed = client_roots.changed() => if closed.is_err() { return },
                // Never fails: the cache holds the sender.
                _ = changes.changed() => {}
                () = tokio::time::sleep(pause) => {}
            }
        }
    }

    /// Plans, and publishes the result. Returns the subjects that can start now, and when to plan again.
    fn reconcile(&mut self, local: &dyn Local, client_roots: u64) -> (Vec<Due>, u64) {
        let Context { config, site, cache, .. } = &*Arc::clone(&self.context);
        let (requested, now_ms) = (self.requested.borrow_and_update().clone(), cache.objects.clock.now_ms());
        let Some(cluster) = cache.of(&self.federation, site) else { return (Vec::new(), u64::MAX) };
        let mut plan = desired(Inputs {
            federation: &self.federation,
            config,
            site,
            requested: &requested,
            cluster: &cluster,
            memory: &self.memory,
            client_roots,
            now_ms,
            unix_s: Clock::unix_seconds(),
        });
        let mut due = difference(&mut plan, &self.running);
        let Plan { facts, answers, timers, mut next_ms, .. } = plan;
        let Memory { facts: before, answers: all, .. } = std::mem::take(&mut self.memory);
        let needed = all.into_iter().enumerate().filter(|(at, _)| answers.contains(at));
        self.memory = Memory { facts, answers: needed.map(|(_, answer)| answer).collect(), timers };
        self.memory.answers.shrink_to_fit();
        // Otherwise the report below would copy all objects.
        drop(cluster);

        self.note_obstacles(&due, now_ms);
        self.publish(&due, requested.revision, client_roots);
        local.reconciled(&before, &self.memory.facts);
        next_ms = next_ms.min(self.report(now_ms));
        due.retain(|one| {
            let retry_ms = self.failure(one).map_or(0, Failure::retry_ms);
            let starts = !one.steps.is_empty() && !self.running.contains(&one.subject);
            next_ms = next_ms.min(if starts && retry_ms > now_ms { retry_ms } else { u64::MAX });
            starts && retry_ms <= now_ms
        });
        (due, next_ms)
    }

    /// The failure of the step that is next. Another step is tried at once.
    fn failure(&self, due: &Due) -> Option<&Failure> {
        let is_next = |one: &Failure| one.step.as_ref() == due.steps.first();
        self.failures.iter().find(|one| one.subject == due.subject && is_next(one))
    }

    fn fail(&mut self, subject: Subject, step: Option<Step>, fault: Fault, last_ms: u64) {
        let before = self.failures.extract_if(.., |one| one.subject == subject).next();
        if before.as_ref().is_none_or(|before| before.fault != fault) {
            tracing::warn!(federation = %self.federation, error = %fault, "an object is not as desired; will retry");
        }
        let (attempts, since_ms) =
            before.map_or((0, last_ms), |before| (before.attempts + 1, before.since_ms));
        self.failures.push(Failure { subject, fault, step, attempts, since_ms, last_ms });
    }

    /// Notes the faults in the plan itself, and forgets the failures of subjects that are as desired.
    fn note_obstacles(&mut self, due: &[Due], now_ms: u64) {
        let waits = |one: &Due| matches!(one.obstacle, Some(Obstacle::Subject(_))) && one.steps.is_empty();
        self.failures.retain(|failure| due.iter().any(|one| one.subject == failure.subject && !waits(one)));
        self.failures.shrink_to_fit();
        for one in due.iter().filter(|one| one.steps.is_empty()) {
            if let Some(Obstacle::Fault(fault)) = &one.obstacle
                && self.failure(one).is_none_or(|known| known.fault != *fault)
            {
                self.fail(one.subject.clone(), None, fault.clone(), now_ms);
            }
        }
    }

    fn finish(&mut self, subject: Subject, Outcome { answers, failed }: Outcome) {
        self.running.retain(|one| *one != subject);
        self.memory.answers.retain(|old| answers.iter().all(|new| new.call != old.call));
        self.memory.answers.extend(answers);
        if let Some((step, fault)) = failed {
            if fault.problem.as_ref().is_some_and(|reason| reason.code == Code::NamespaceTerminating) {
                self.memory.facts.namespace_ended = Some(fault.clone().into());
            }
            self.fail(subject, Some(step), fault, self.context.cache.objects.clock.now_ms());
        }
    }

    fn publish(&self, due: &[Due], revision: u64, client_roots: u64) {
        let cause = |one: &Due| match &one.obstacle {
            Some(Obstacle::Subject(other)) if one.steps.is_empty() => {
                due.iter().find(|first| first.subject == *other).and_then(|first| self.failure(first))
            }
            _ => self.failure(one),
        };
        let of_due = due.iter().map(|one| Pending {
            subject: one.subject.clone(),
            failure: cause(one).map(|failure| failure.fault.clone()),
            routine: one.priority == Priority::Routine && one.obstacle.is_none(),
            optional: one.optional,
        });
        let others = self.running.iter().filter(|subject| due.iter().all(|one| one.subject != **subject));
        let others = others.map(|subject| Pending {
            subject: subject.clone(),
            failure: None,
            routine: false,
            optional: false,
        });
        let pending: Vec<Pending> = of_due.chain(others).collect();
        self.progress.send_if_modified(|last| {
            let written = pending.iter().all(|one| one.subject != Subject::ClientSecret);
            let client_roots = written.then_some(client_roots).or(last.client_roots);
            let next = Progress {
                revision: Some(revision),
                facts: self.memory.facts.clone(),
                pending,
                client_roots,
            };
            std::mem::replace(last, next) != *last
        });
    }

    /// Passes the most specific failure to the status once it has lasted. Returns when that is, if it is not yet.
    fn report(&self, now_ms: u64) -> u64 {
        // Fallbacks are optional, and the last addresses stay valid.
        let shown =
            |one: &&Failure| !matches!(one.subject, Subject::Probe(_) | Subject::Failback | Subject::Dns);
        let oldest =
            self.failures.iter().filter(shown).min_by_key(|one| {
                (one.fault.problem.is_none(), one.subject != Subject::Owners, one.since_ms)
            });
        let report_ms = oldest.map_or(u64::MAX, |oldest| oldest.since_ms + REPORT_MS);
        self.context.cache.objects.edit(&self.federation, |objects, _| {
            let releases = objects.declared.as_ref().is_some_and(|one| one.deleting && one.orphan);
            let reason = oldest.filter(|_| report_ms <= now_ms && objects.declared.is_some()).map(
                |Failure { fault, subject, .. }| {
                    let code = if releases && *subject == Subject::Owners {
                        Code::OrphanFailed
                    } else {
                        Code::ObjectNotApplied
                    };
                    let reason =
                        fault.problem.clone().unwrap_or_else(|| Reason::new(code).detail(fault.to_string()));
                    Box::new(reason.site(&self.context.config.site))
                },
            );
            std::mem::replace(&mut objects.failure, reason) != objects.failure
        });
        if report_ms <= now_ms { u64::MAX } else { report_ms }
    }
}
