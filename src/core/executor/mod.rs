//! One step from decision to resolution, as a state machine without IO (docs/internals/agreement.md, rules I8 and I14).
//!
//! The agent and the simulator drive the same machine: they execute the [`Effect`] that it returns and pass back the
//! [`Answer`]. A crash is simply a dropped machine: everything that must survive is in the records.

mod interface;
#[cfg(test)]
pub(crate) mod tests;

use std::sync::Arc;

use crate::federation::change::Change::{AddLearner, Promote, Remove, UpdateUrl};
use crate::federation::observed::{MemberList, RecordSummary};
use crate::federation::view::{Liveness, MemberView, View};
use crate::id::{Generation, MemberId, OpId, Seq, SiteName, Term};
use crate::intent::resolve::{self, Ending, Evidence};
use crate::intent::{HeldIntent, Intent, IntentKind, IntentState, Operation, OperationKind, Resolution};
use crate::membership::quorum::quorum;
use crate::membership::safety::Proposed;
use crate::membership::step::{Decision, StepKind};
use crate::membership::{check, plan};
use crate::reason::{Code, Reason};
pub use interface::*;

#[derive(Debug)]
enum State {
    Idle,
    Proving,
    Collecting,
    Observing,
    /// Waiting one request timeout before inherited intents are judged.
    Settling,
    ReadingAfterRest,
    ObservingAfterSettle,
    Proposing,
    Marking,
    Fencing,
    Sending,
    /// With etcd's refusal, if there was one.
    Confirming(Option<Reason>),
    SettlingUnknown,
    ReadingUnknown,
    Unmarking(Reason),
    SendingResolution(Outcome),
    /// Leadership is moved without an intent.
    FencingMove(MemberId),
    Moving(MemberId),
    Finished,
}

/// The machine of one run.
#[derive(Debug)]
pub struct Executor {
    id: Identity,
    state: State,
    role: Option<Role>,
    records: Vec<(SiteName, Option<RecordSummary>)>,
    opens: Vec<Arc<Intent>>,
    /// Pending ops that never had their acknowledgements, or of which a late copy changes nothing.
    over: Vec<OpId>,
    /// Every number under which a pending op is held at any site, and every number that those ops close.
    open_seqs: Vec<Seq>,
    observed: Option<Box<Observed>>,
    /// Local clock of the observation on which the step is judged.
    observed_at: u64,
    intent: Option<Arc<Intent>>,
    /// Pending intents that the proposal closes.
    closing: Vec<Arc<Intent>>,
}

impl Executor {
    /// A machine at the start of a run.
    pub const fn new(id: Identity) -> Self {
        Self {
            id,
            state: State::Idle,
            role: None,
            records: Vec::new(),
            opens: Vec::new(),
            over: Vec::new(),
            open_seqs: Vec::new(),
            observed: None,
            observed_at: 0,
            intent: None,
            closing: Vec::new(),
        }
    }

    /// The intent of this run, once it has proposed one.
    pub fn intent(&self) -> Option<&Arc<Intent>> {
        self.intent.as_ref()
    }

    /// Whether the proposal cannot close the pending intents without this site, whatever the other `asked` ones attest.
    pub fn needs_attestation(&self, site: &SiteName, asked: &[SiteName]) -> bool {
        let others: Vec<_> =
            asked.iter().filter(|other| *other != site).map(|s| (s.clone(), false)).collect();
        self.closed_permanently(&others).is_err()
    }

    /// Takes the answer to the last effect and returns the next one. An answer of the wrong kind ends the run.
    pub fn step(&mut self, answer: Answer) -> Effect {
        let state = std::mem::replace(&mut self.state, State::Finished);
        if let Answer::Observed(observed) = &answer {
            self.observed_at = observed.at_ms;
        }
        match (state, answer) {
            (State::Idle, Answer::Start) => self.transition(State::Proving, Effect::ProveRole),
            (State::Proving, Answer::Role(role)) => self.proved(role),
            (State::Collecting, Answer::Records(records)) => self.collected(records),
            (State::Observing, Answer::Observed(observed)) => self.on_observed(observed),
            (State::Settling, Answer::Waited) => self.transition(State::ReadingAfterRest, Effect::ProveRole),
            (State::ReadingAfterRest, Answer::Role(role)) => self.read_after_settle(role),
            (State::ObservingAfterSettle, Answer::Observed(observed)) => self.close_open(observed),
            (State::Proposing, Answer::Acks(acks)) => self.acknowledged(acks),
            (State::Marking, Answer::Marked(true)) => self.transition(State::Fencing, Effect::ProveRole),
            (State::Marking, Answer::Marked(false)) => finish(Outcome::Interrupted(self.no_record())),
            (State::Fencing, Answer::Role(role)) => self.fenced(role),
            (State::Sending, Answer::Sent(result)) => self.sent(&result),
            (State::Confirming(refused), Answer::Role(role)) => self.confirmed(role, refused),
            (State::SettlingUnknown, Answer::Waited) => {
                self.transition(State::ReadingUnknown, Effect::ProveRole)
            }
            (State::ReadingUnknown, Answer::Role(role)) => self.read_unknown(role),
            (State::Unmarking(reason), Answer::Marked(_)) => self.void(reason),
            (State::SendingResolution(outcome), Answer::ResolutionSent) => finish(outcome),
            (State::FencingMove(to), Answer::Role(role)) => self.fenced_move(to, role),
            (State::Moving(to), Answer::Sent(result)) => finish(match result {
                CallResult::Done => Outcome::Moved(to),
                CallResult::Refused(why) => Outcome::Interrupted(self.refused(&why, Some(to))),
                CallResult::Unknown => Outcome::Interrupted(self.unknown()),
                CallResult::NotSent => Outcome::Interrupted(self.too_slow(FENCE_MS)),
            }),
            (_, _) => finish(Outcome::Interrupted(Code::FenceFailed.into())),
        }
    }

    fn transition(&mut self, state: State, effect: Effect) -> Effect {
        self.state = state;
        effect
    }

    /// Ends a run whose leadership was not confirmed by this read.
    fn not_leader(&self, role: Option<&Role>) -> Effect {
        finish(Outcome::Interrupted(self.changed(role.map_or(Term(0), |role| role.term))))
    }

    fn refused(&self, why: &str, member: Option<MemberId>) -> Reason {
        Reason { member, ..Reason::new(Code::EtcdRefused).site(&self.id.me).detail(why) }
    }

    fn unknown(&self) -> Reason {
        Reason::new(Code::OutcomeUnknown).site(&self.id.me).numbers(0, self.id.deadline_ms)
    }

    fn no_record(&self) -> Reason {
        Reason::new(Code::NoRecord).site(&self.id.me)
    }

    /// Step 1 is done; step 2: the records of all agents, including the local one.
    fn proved(&mut self, role: Option<Role>) -> Effect {
        self.role = role;
        if !self.role.as_ref().is_some_and(|role| role.leads) {
            return self.not_leader(self.role.as_ref());
        }
        self.transition(State::Collecting, Effect::Collect(Vec::new()))
    }

    fn collected(&mut self, records: Vec<(SiteName, Option<RecordSummary>)>) -> Effect {
        self.records = records;
        let bound = |r: &&RecordSummary| r.uid == Some(self.id.uid) && !r.missing;
        let mut opens: Vec<Arc<Intent>> = Vec::new();
        let mut seqs: Vec<Seq> = Vec::new();
        for (site, record) in self.records.iter().filter_map(|(s, r)| Some((s, r.as_ref().filter(bound)?))) {
            if record.epoch > self.id.epoch {
                let reason = Reason::new(Code::WrongEpoch).numbers(record.epoch.0, self.id.epoch.0);
                return finish(Outcome::Interrupted(reason.site(site)));
            }
            let Some(held) = record.intent.as_ref().filter(|held| held.open()) else {
                continue;
            };
            seqs.push(held.intent.seq);
            seqs.extend(&held.intent.closes);
            match opens.iter_mut().find(|open| open.same_step(&held.intent)) {
                Some(open) => *open = Intent::merged(open, &held.intent),
                None => opens.push(Arc::clone(&held.intent)),
            }
        }
        if let Some(known) = self.known_ending(&opens) {
            let reason = resolve::unresolved(&known.intent);
            self.state = State::SendingResolution(Outcome::Interrupted(reason));
            return Effect::SendResolution(known, Vec::new());
        }
        // What a pending intent was to close is pending itself: closing it may not have succeeded.
        let readable = self.records.iter().filter_map(|(_, r)| r.as_ref()).filter(bound);
        let before = readable.filter_map(|r| r.intent.as_ref()).flat_map(|held| held.unended());
        let closed = opens.iter().flat_map(|open| &open.closed);
        let bodies: Vec<Arc<Intent>> = before.chain(closed).cloned().collect();
        for body in bodies {
            match opens.iter_mut().find(|open| open.same_step(&body)) {
                Some(open) => *open = Intent::merged(open, &body),
                None => opens.push(body),
            }
        }
        seqs.sort_unstable();
        seqs.dedup();
        self.opens = opens;
        self.open_seqs = seqs;
        self.transition(State::Observing, Effect::Observe)
    }

    /// An op that is pending at one agent and resolved at another: the resolution was lost, so it is sent again.
    fn known_ending(&self, opens: &[Arc<Intent>]) -> Option<Arc<Resolution>> {
        let resolved = |held: &&Arc<HeldIntent>| {
            !held.open()
                && held.intent.epoch == self.id.epoch
                && opens.iter().any(|open| open.op == held.intent.op)
        };
        // A single other site may report anything: then the list and the executors decide, as if it had not.
        let backed = |held: &&Arc<HeldIntent>| {
            let same = |h: &HeldIntent| h.state == held.state && h.intent.same_step(&held.intent);
            let reports = |r: &RecordSummary| r.intent.as_ref().is_some_and(|held| same(held));
            resolve::confirmed(&resolve::sites_reporting(&self.records, reports), &self.id.me)
        };
        let reported = self.records.iter().filter_map(|(_, r)| r.as_ref()?.intent.as_ref());
        let held = reported.filter(resolved).find(backed)?;
        // Only if the op was not proposed again under a higher number since.
        let latest = opens.iter().all(|open| open.op != held.intent.op || open.seq <= held.intent.seq);
        // What it closed ended with it only if it was applied.
        let applied = held.state == IntentState::Applied;
        let closed = if applied { held.intent.closes_ops.clone() } else { Vec::new() };
        latest.then(|| Self::resolution(&held.intent, held.state, closed))
    }

    fn highest(&self) -> Seq {
        Seq(self.most_recent(|r| r.seq().0))
    }

    /// The newest effective generation among the records, which cover a quorum of voters' agents.
    fn newest_generation(&self) -> Generation {
        Generation(self.most_recent(|r| if r.missing { 0 } else { r.generation.0 }))
    }

    /// The highest number in the records of this federation. It is limited to a distance from the local record that no
    /// honest record reaches, so that a false report cannot use the numbers up.
    fn most_recent(&self, number: impl Fn(&RecordSummary) -> u64) -> u64 {
        let bound = |r: &&RecordSummary| r.uid == Some(self.id.uid) && r.epoch == self.id.epoch;
        let reported = |own: bool| {
            let records = self.records.iter().filter(move |(site, _)| !own || *site == self.id.me);
            records.filter_map(|(_, r)| r.as_ref()).filter(bound).map(&number).max().unwrap_or(0)
        };
        reported(false).min(reported(true).saturating_add(u64::from(u32::MAX)))
    }

    /// The number of voters whose agents answered with a readable record of this federation.
    fn covered(&self, view: &View) -> usize {
        let counts = |r: &RecordSummary| r.uid == Some(self.id.uid) && !r.missing && r.epoch == self.id.epoch;
        let answered = self.records.iter().filter(|(_, r)| r.as_ref().is_some_and(counts));
        answered.map(|(site, _)| view.voters_at(site)).sum()
    }

    fn on_observed(&mut self, mut observed: Box<Observed>) -> Effect {
        let same_list = self.role.as_ref().map(|r| r.list.digest())
            == observed.view.list.as_ref().map(MemberList::digest);
        if !same_list || !observed.view.own_leads {
            return finish(Outcome::Interrupted(self.changed(observed.view.term)));
        }
        if let Some(reason) = self.too_few_records(&observed.view) {
            return finish(Outcome::Interrupted(reason));
        }
        if !self.opens.is_empty() {
            return self.transition(State::Settling, Effect::Wait(self.id.deadline_ms));
        }
        observed.view.open = None;
        // If an activation was missed, the local effective spec is outdated, and only a newer one may follow.
        let newest = self.newest_generation();
        let outdated = observed.desired.generation < newest;
        observed.desired.generation = observed.desired.generation.max(newest);
        let decision = plan::next(&observed.view, &observed.desired);
        let Decision::Step(step) = decision else {
            return finish(Outcome::Decided(decision));
        };
        if outdated && !matches!(step.kind, StepKind::ActivateSpec { .. }) {
            return finish(Outcome::Interrupted(Reason::new(Code::SpecDrift).site(&self.id.me)));
        }
        if let Err(violation) =
            check::verify(&observed.raw, &self.id.me, &observed.desired, &step.kind, step.overridden)
        {
            return finish(Outcome::Rejected(Box::new(step.kind), violation));
        }
        match step.kind.intent() {
            Some(kind) => self.propose(observed, kind, step.operation, step.overridden),
            None => match step.kind {
                StepKind::MoveLeader { to } => self.transition(State::FencingMove(to), Effect::ProveRole),
                _ => finish(Outcome::Decided(Decision::Step(step))),
            },
        }
    }

    fn too_few_records(&self, view: &View) -> Option<Reason> {
        let (have, need) = (self.covered(view), quorum(view.voters().count()));
        if have >= need {
            return None;
        }
        let silent = |site: &SiteName| {
            !self.records.iter().any(|(name, r)| name == site && r.as_ref().is_some_and(|r| !r.missing))
        };
        let missing = view.voters().filter_map(|m| m.site()).find(|site| silent(site));
        Some(Reason::new(Code::NotAcknowledged).maybe_site(missing).numbers(have as u64, need as u64))
    }

    fn read_after_settle(&mut self, role: Option<Role>) -> Effect {
        let term = self.role.as_ref().map(|r| r.term);
        if !role.as_ref().is_some_and(|role| role.leads && Some(role.term) == term) {
            return self.not_leader(role.as_ref());
        }
        self.role = role;
        self.transition(State::ObservingAfterSettle, Effect::Observe)
    }

    /// Step 3: pending intents are resolved first.
    fn close_open(&mut self, mut observed: Box<Observed>) -> Effect {
        observed.view.open = None;
        let Some(role) = self.role.clone() else {
            return self.not_leader(None);
        };
        let evidence = Evidence {
            list: &role.list,
            records: &self.records,
            view: &observed.view,
            desired: &observed.desired,
        };
        self.opens = resolve::credible(&self.opens, evidence);
        let endings: Vec<(Arc<Intent>, Ending)> =
            self.opens.iter().map(|open| (Arc::clone(open), resolve::ending(open, evidence))).collect();
        // An applied intent is resolved immediately, but only if no other intent can be forgotten with it.
        let happened =
            endings.iter().filter(|(_, ending)| *ending == Ending::Applied).map(|(intent, _)| intent);
        let ended =
            |(_, ending): &&(Arc<Intent>, Ending)| matches!(ending, Ending::Applied | Ending::Overtaken);
        let void = |(intent, _): &&(Arc<Intent>, Ending)| matches!(intent.kind, IntentKind::Void { .. });
        if let Some(intent) = happened.clone().next().cloned()
            && endings.iter().all(|one| ended(&one) || void(&one))
        {
            let bare = |intent: &&Arc<Intent>| !self.opens.iter().any(|i| i.closes_ops.contains(&intent.op));
            if let Some(intent) =
                happened.clone().find(bare).filter(|_| endings.iter().all(|one| ended(&one)))
            {
                return self.send_resolution(intent, IntentState::Applied, Vec::new());
            }
            // It was applied despite a Void in progress: it is proposed under a new number, which closes the Void too.
            self.closing.clone_from(&self.opens);
            return self.propose_again(observed, &intent, intent.kind.clone(), intent.op);
        }
        let over = |(i, ending): &(Arc<Intent>, Ending)| {
            *ending == Ending::Overtaken || resolve::pointless(i, evidence)
        };
        let ops = self.opens.iter().map(|open| open.op);
        self.over = ops.filter(|op| endings.iter().all(|one| one.0.op != *op || over(one))).collect();
        let again: Vec<_> =
            endings.iter().filter(|(_, e)| matches!(e, Ending::Again(_) | Ending::Instead(_))).collect();
        if let Some((_, Ending::Wait(reason))) = endings.iter().find(|(_, e)| matches!(e, Ending::Wait(_))) {
            return finish(Outcome::Interrupted(reason.clone()));
        }
        if let Some((_, Ending::MoveFirst(to))) =
            endings.iter().find(|(_, e)| matches!(e, Ending::MoveFirst(_)))
        {
            let to = *to;
            return self.transition(State::FencingMove(to), Effect::ProveRole);
        }
        if endings.iter().any(|(_, ending)| *ending == Ending::BackupFirst) {
            return finish(Outcome::Decided(Decision::Step(Box::new(plan::snapshot(&observed.view)))));
        }
        // An add may always be closed instead, so it never blocks another intent.
        let add = |intent: &Intent| matches!(intent.kind, IntentKind::Change(AddLearner { .. }));
        let strict: Vec<_> = again.iter().filter(|(intent, _)| !add(intent)).collect();
        // Of several intents that a Void cannot close one is repeated, if the others end with it.
        let last = |kind: &IntentKind| strict.iter().all(|(i, _)| resolve::ends_with(&i.kind, kind));
        let first = strict.iter().find(|(intent, _)| last(&intent.kind)).copied();
        let crossed = first.is_none() && !strict.is_empty();
        if let Some((intent, _)) = strict.first().filter(|_| crossed)
            && strict.iter().all(|(intent, _)| resolve::known_to_all(intent, evidence))
        {
            return finish(Outcome::Interrupted(resolve::unresolved(intent)));
        }
        // If none can be repeated, their executors may still attest to a Void.
        let chosen = first.or_else(|| again.first().filter(|_| !crossed));
        let chosen = chosen.map(|(intent, ending)| (Arc::clone(intent), ending.clone()));
        self.closing = self.opens.clone();
        match chosen {
            Some((open, Ending::Again(kind))) => self.propose_again(observed, &open, kind, open.op),
            Some((open, Ending::Instead(kind))) => {
                let fresh = observed.fresh;
                self.propose_again(observed, &open, kind, fresh)
            }
            _ => {
                let Some(first) = self.opens.first().cloned() else {
                    return finish(Outcome::Interrupted(Code::IntentUnresolved.into()));
                };
                let fresh = observed.fresh;
                self.propose_again(observed, &first, IntentKind::Void { closes: first.op }, fresh)
            }
        }
    }

    fn propose_again(
        &mut self,
        observed: Box<Observed>,
        open: &Intent,
        kind: IntentKind,
        op: OpId,
    ) -> Effect {
        let operation = match kind {
            IntentKind::Change(Remove { member, learner: true }) if op != open.op => {
                Operation { kind: OperationKind::DropLearner, source: Some(member), new: None }
            }
            _ => open.operation,
        };
        let step = StepKind::again(&kind);
        // An exception that was added since is stored with the intent, and acknowledged only where the CR has it too.
        let needs = step.as_ref().is_some_and(|step| {
            let (view, desired) = (&observed.view, &observed.desired);
            Proposed { view, desired, kind: step, operation }.needs_exception()
        });
        let overridden = open.exception.is_some() || needs;
        let checked = step
            .as_ref()
            .map(|step| check::verify(&observed.raw, &self.id.me, &observed.desired, step, overridden));
        let happened = self.role.as_ref().is_some_and(|role| resolve::effect_present(open, &role.list));
        if let (Some(Err(_)), false) = (checked, happened) {
            return finish(Outcome::Interrupted(resolve::unresolved(open)));
        }
        let executors = self.executors(open, &kind, op);
        let rests_on = self.declared_executors(&observed.view, op);
        let mut intent = self.intent_for(&observed, kind, operation, op, overridden);
        intent.executors = executors;
        intent.lost_members.extend(rests_on);
        intent.lost_members.sort_unstable();
        intent.lost_members.dedup();
        if matches!(intent.kind, IntentKind::Void { .. }) {
            let bodies = self.opens.iter().filter(|open| !matches!(open.kind, IntentKind::Void { .. }));
            intent.closed = bodies.cloned().collect();
        }
        if op == open.op {
            intent.spec.clone_from(&open.spec);
        }
        self.send_proposal(observed, intent)
    }

    /// Members at unreachable executors of the ops that end with this one, which only the operator declared lost:
    /// agents acknowledge an intent that rests on that only if their own CR declares the same.
    fn declared_executors(&self, view: &View, op: OpId) -> Vec<MemberId> {
        let ended = self.opens.iter().filter(|open| open.op != op);
        let sites: Vec<&SiteName> = ended.flat_map(|open| &open.executors).collect();
        let silent = |site: &SiteName| {
            !self.records.iter().any(|(name, r)| name == site && r.as_ref().is_some_and(|r| !r.missing))
        };
        let at = |m: &&MemberView| m.site().is_some_and(|site| sites.contains(&site) && silent(site));
        let declared = view.members.iter().filter(at).filter(|m| m.liveness == Liveness::DeadDeclared);
        declared.map(|m| m.id).collect()
    }

    /// The sites that may have sent this op; for a Void, what it closes. An add needs no attestation.
    fn executors(&self, open: &Intent, kind: &IntentKind, op: OpId) -> Vec<SiteName> {
        let mut executors = Vec::new();
        if matches!(kind, IntentKind::Void { .. }) {
            let add = |intent: &&Arc<Intent>| matches!(intent.kind, IntentKind::Change(AddLearner { .. }));
            // A Void sends nothing, and what it closes is among the pending intents itself.
            let void = |intent: &&Arc<Intent>| matches!(intent.kind, IntentKind::Void { .. });
            let rest = self.opens.iter().filter(|i| !add(i) && !void(i));
            let closed = rest.filter(|i| !self.over.contains(&i.op));
            executors.extend(closed.flat_map(|intent| intent.executors.iter().cloned()));
        } else {
            executors.push(self.id.me.clone());
            executors.extend(open.executors.iter().filter(|_| op == open.op).cloned());
        }
        executors.sort();
        executors.dedup();
        executors
    }

    fn propose(
        &mut self,
        observed: Box<Observed>,
        kind: IntentKind,
        operation: Operation,
        overridden: bool,
    ) -> Effect {
        let fresh = observed.fresh;
        let intent = self.intent_for(&observed, kind, operation, fresh, overridden);
        self.send_proposal(observed, intent)
    }

    fn intent_for(
        &self,
        observed: &Observed,
        kind: IntentKind,
        operation: Operation,
        op: OpId,
        overridden: bool,
    ) -> Intent {
        let spec = match &kind {
            IntentKind::ActivateSpec { .. } => observed.spec.clone(),
            _ => None,
        };
        // Only a removal can rest on an operator's declaration.
        let lost_members = match &kind {
            IntentKind::Change(Remove { member, .. }) if observed.desired.lost_members.contains(member) => {
                vec![*member]
            }
            _ => Vec::new(),
        };
        let (run, number) = ((self.id.uid, self.id.epoch), (self.highest().next(), op));
        let plain = Intent::new(run, number, kind, operation, vec![self.id.me.clone()]);
        Intent {
            list: self.role.as_ref().map_or(plain.list, |r| r.list.digest()),
            term: self.role.as_ref().map_or(plain.term, |r| r.term),
            closes: self.open_seqs.clone(),
            closes_ops: self.closed_ops(op),
            exception: if overridden { observed.desired.exception.clone() } else { None },
            lost_members,
            spec,
            ..plain
        }
    }

    fn send_proposal(&mut self, observed: Box<Observed>, intent: Intent) -> Effect {
        let intent = Arc::new(intent);
        let mut sites: Vec<SiteName> = observed.view.sites.iter().map(|s| s.name.clone()).collect();
        let target = match &intent.kind {
            IntentKind::Change(AddLearner { slot, .. }) => Some(slot.site.clone()),
            kind => kind.target().and_then(|id| observed.view.site_of(id)).cloned(),
        };
        for site in target.into_iter().chain([self.id.me.clone()]) {
            if !sites.contains(&site) {
                sites.push(site);
            }
        }
        self.observed = Some(observed);
        self.intent = Some(Arc::clone(&intent));
        self.transition(State::Proposing, Effect::Propose(intent, sites))
    }

    /// Step 5: q(n) voters' agents, the local one, and the target's if the target is alive or new.
    fn acknowledged(&mut self, acks: Vec<(SiteName, Result<bool, Reason>)>) -> Effect {
        let (Some(observed), Some(intent)) = (&self.observed, self.intent.clone()) else {
            return self.not_leader(None);
        };
        let view = &observed.view;
        // A site whose record is lost or rolled back acknowledges without knowing what it agrees to.
        let readable = |site: &SiteName| {
            !self.records.iter().any(|(name, r)| name == site && r.as_ref().is_some_and(|r| r.missing))
        };
        let acks: Vec<_> = acks.into_iter().filter(|(site, _)| readable(site)).collect();
        let yes = |site: &SiteName| acks.iter().any(|(name, ack)| name == site && ack.is_ok());
        let have: usize = acks.iter().filter(|(_, a)| a.is_ok()).map(|(s, _)| view.voters_at(s)).sum();
        let need = quorum(view.voters().count());
        let target = match &intent.kind {
            IntentKind::Change(AddLearner { slot, .. }) => Some(&slot.site),
            kind => kind
                .target()
                .and_then(|id| view.member(id))
                .filter(|m| m.liveness.alive())
                .and_then(|m| m.site()),
        };
        let missing_target = target.filter(|site| !yes(site));
        let failed = if yes(&self.id.me) { missing_target.cloned() } else { Some(self.id.me.clone()) };
        if failed.is_some() || have < need {
            let refusal = acks.iter().find_map(|(_, ack)| ack.as_ref().err().cloned());
            let site =
                failed.or_else(|| view.voters().filter_map(|m| m.site()).find(|site| !yes(site)).cloned());
            let reason = Reason::new(Code::NotAcknowledged)
                .maybe_site(site.as_ref())
                .numbers(have as u64, need as u64);
            return self.give_up(refusal.unwrap_or(reason));
        }
        let acked: Vec<_> = acks.into_iter().filter_map(|(site, ack)| Some((site, ack.ok()?))).collect();
        if let Err(reason) = self.closed_permanently(&acked) {
            return finish(Outcome::Interrupted(reason));
        }
        let happened = self.role.as_ref().is_some_and(|role| resolve::effect_present(&intent, &role.list));
        match intent.kind {
            _ if happened => {
                let closed = self.closed_ops(intent.op);
                self.send_resolution(&intent, IntentState::Applied, closed)
            }
            IntentKind::Void { .. } => {
                let closed = self.closed_ops(intent.op);
                self.send_resolution(&intent, IntentState::Applied, closed)
            }
            // An activation is announced instead of called: marked and fenced like a call, so that "not sent" is true.
            IntentKind::ActivateSpec { .. } | IntentKind::Change(_) => {
                self.transition(State::Marking, Effect::MarkSent(intent.seq, true))
            }
        }
    }

    /// Other ops end with the proposed one, as void, if their executors have attested that they did not send.
    fn closed_permanently(&self, acked: &[(SiteName, bool)]) -> Result<(), Reason> {
        let (Some(observed), Some(role), Some(intent)) = (&self.observed, &self.role, &self.intent) else {
            return Ok(());
        };
        let evidence = Evidence {
            list: &role.list,
            records: &self.records,
            view: &observed.view,
            desired: &observed.desired,
        };
        if matches!(intent.kind, IntentKind::Void { .. }) {
            return resolve::attested(intent, intent, acked, evidence);
        }
        for open in self.closing.iter().filter(|open| open.op != intent.op) {
            // A Void yields to what it closes.
            let taken_up = open.closes_ops.contains(&intent.op);
            if !resolve::pointless_after(&open.kind, &intent.kind) && !taken_up {
                resolve::closed_permanently(open, intent, acked, evidence)?;
            }
        }
        Ok(())
    }

    /// The pending ops, and those that they close themselves, without the proposed one.
    fn closed_ops(&self, op: OpId) -> Vec<OpId> {
        let all = self.opens.iter().flat_map(|open| open.closes_ops.iter().copied().chain([open.op]));
        let mut ops: Vec<OpId> = all.filter(|closed| *closed != op).collect();
        ops.sort_unstable();
        ops.dedup();
        ops
    }

    /// Nothing was sent under this number. That makes a new op void; an older one may have been sent before.
    fn give_up(&mut self, reason: Reason) -> Effect {
        let fresh = self.intent.as_ref().is_some_and(|i| i.executors.len() == 1 && self.closing.is_empty());
        if fresh { self.void(reason) } else { finish(Outcome::Interrupted(reason)) }
    }

    fn void(&mut self, reason: Reason) -> Effect {
        let Some(intent) = self.intent.clone() else {
            return finish(Outcome::Interrupted(reason));
        };
        let outcome = Outcome::Voided(intent.kind.clone(), reason);
        let resolution = Self::resolution(&intent, IntentState::Void, Vec::new());
        self.transition(State::SendingResolution(outcome), Effect::SendResolution(resolution, Vec::new()))
    }

    fn send_resolution(&mut self, intent: &Arc<Intent>, state: IntentState, closed: Vec<OpId>) -> Effect {
        let outcome = Outcome::Applied(intent.kind.clone(), intent.operation);
        let resolution = Self::resolution(intent, state, closed);
        self.transition(State::SendingResolution(outcome), Effect::SendResolution(resolution, Vec::new()))
    }

    fn resolution(intent: &Arc<Intent>, state: IntentState, closed: Vec<OpId>) -> Arc<Resolution> {
        let Intent { uid, epoch, seq, op, .. } = **intent;
        Arc::new(Resolution { uid, epoch, seq, op, state, closed, intent: Arc::clone(intent) })
    }

    /// Step 7: whether leader, term and list are unchanged and the observation is recent. Returns the local clock until
    /// which a call may be sent.
    fn fence(&self, role: Option<Role>) -> Result<u64, Reason> {
        let (Some(before), Some(role)) = (&self.role, role) else { return Err(self.changed(Term(0))) };
        if !role.leads || role.term != before.term || role.list.digest() != before.list.digest() {
            return Err(self.changed(role.term));
        }
        if role.at_ms.saturating_sub(self.observed_at) > OBSERVATION_MAX_AGE_MS {
            return Err(self.too_slow(OBSERVATION_MAX_AGE_MS));
        }
        Ok(role.at_ms + FENCE_MS)
    }

    fn changed(&self, term: Term) -> Reason {
        let proven = self.role.as_ref().map_or(0, |role| role.term.0);
        Reason::new(Code::FenceFailed).site(&self.id.me).numbers(term.0, proven)
    }

    fn too_slow(&self, limit_ms: u64) -> Reason {
        Reason::new(Code::StepTooSlow).site(&self.id.me).numbers(0, limit_ms)
    }

    fn fenced(&mut self, role: Option<Role>) -> Effect {
        let Some(intent) = self.intent.clone() else {
            return self.not_leader(None);
        };
        let not_after_ms = match self.fence(role) {
            Ok(until) => until,
            Err(reason) => return self.unmark(reason),
        };
        let call = match &intent.kind {
            IntentKind::Change(AddLearner { peer_url, .. }) => Call::AddLearner(peer_url.clone()),
            IntentKind::Change(Promote { member }) => Call::Promote(*member),
            IntentKind::Change(Remove { member, .. }) => Call::Remove(*member),
            IntentKind::Change(UpdateUrl { member, peer_url }) => Call::Update(*member, peer_url.clone()),
            IntentKind::ActivateSpec { .. } => {
                let closed = self.closed_ops(intent.op);
                return self.send_resolution(&intent, IntentState::Applied, closed);
            }
            IntentKind::Void { .. } => return self.not_leader(None),
        };
        self.transition(State::Sending, Effect::Send { call, deadline_ms: self.id.deadline_ms, not_after_ms })
    }

    fn unmark(&mut self, reason: Reason) -> Effect {
        let Some(intent) = &self.intent else {
            return self.not_leader(None);
        };
        let seq = intent.seq;
        // An op that was proposed before may have been sent under its earlier number: its flag stays.
        if intent.executors.len() > 1 || !self.closing.is_empty() {
            return finish(Outcome::Interrupted(reason));
        }
        self.transition(State::Unmarking(reason), Effect::MarkSent(seq, false))
    }

    fn sent(&mut self, result: &CallResult) -> Effect {
        match result {
            CallResult::Done => self.transition(State::Confirming(None), Effect::ProveRole),
            CallResult::Refused(why) => {
                let refused = self.refused(why, self.intent.as_ref().and_then(|intent| intent.kind.target()));
                self.transition(State::Confirming(Some(refused)), Effect::ProveRole)
            }
            CallResult::NotSent => self.unmark(self.too_slow(FENCE_MS)),
            CallResult::Unknown => self.transition(State::SettlingUnknown, Effect::Wait(self.id.deadline_ms)),
        }
    }

    fn confirmed(&mut self, role: Option<Role>, refused: Option<Reason>) -> Effect {
        let Some(intent) = self.intent.clone() else {
            return self.not_leader(None);
        };
        let Some(role) = role else {
            return self.transition(State::SettlingUnknown, Effect::Wait(self.id.deadline_ms));
        };
        if resolve::effect_present(&intent, &role.list) {
            let closed = self.closed_ops(intent.op);
            return self.send_resolution(&intent, IntentState::Applied, closed);
        }
        if let Some(reason) = refused {
            return self.unmark(reason);
        }
        // etcd reported success, but the list does not show it: only a later read can tell.
        self.transition(State::SettlingUnknown, Effect::Wait(self.id.deadline_ms))
    }

    /// I14: after an unknown outcome only the list decides, and only the same step may follow.
    fn read_unknown(&mut self, role: Option<Role>) -> Effect {
        let Some(intent) = self.intent.clone() else {
            return self.not_leader(None);
        };
        let present = role.is_some_and(|role| resolve::effect_present(&intent, &role.list));
        if present {
            let closed = self.closed_ops(intent.op);
            return self.send_resolution(&intent, IntentState::Applied, closed);
        }
        finish(Outcome::Interrupted(self.unknown()))
    }

    fn fenced_move(&mut self, to: MemberId, role: Option<Role>) -> Effect {
        let not_after_ms = match self.fence(role) {
            Ok(until) => until,
            Err(reason) => return finish(Outcome::Interrupted(reason)),
        };
        let (call, deadline_ms) = (Call::MoveLeader(to), self.id.deadline_ms);
        self.transition(State::Moving(to), Effect::Send { call, deadline_ms, not_after_ms })
    }
}

const fn finish(outcome: Outcome) -> Effect {
    Effect::Finish(outcome)
}
