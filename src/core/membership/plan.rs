//! The planner: from the view to the next step towards the desired state. Total: it returns a step, a wait or a
//! refusal, each with a typed reason.

mod model;

use super::agreement;
use crate::federation::change::Change::{AddLearner, Promote, Remove, UpdateUrl};
use crate::federation::member::Process;
use crate::federation::observed::SlotOffer;
use crate::federation::spec::AdoptMode;
use crate::federation::view::{Desired, Liveness, MemberView, Pending, View};
use crate::id::{MemberId, SiteName, Slot};
use crate::intent::{IntentKind, Operation, OperationKind};
use crate::membership::quorum::{after, arithmetic, quorum};
use crate::membership::safety::{self, EVEN_STATE_MS, Proposed};
use crate::membership::step::{Decision, Step, StepKind};
use crate::membership::{alarm, hibernation, links, placement};
use crate::reason::{Code, Reason, Rule};
use crate::restart::{self, Cause, Restart, space, upgrade};
use crate::{recovery, served, trust};
pub use model::{Planned, Remark, plan};

/// A learner without progress for five minutes blocks all other joins and is removed.
pub const STUCK_LEARNER_MS: u64 = 300_000;

/// A database of so many bytes is worth a move of the leader, to send it within a site.
const LARGE: u64 = 1_073_741_824;

/// The next step, or why there is none.
pub fn next(view: &View, desired: &Desired) -> Decision {
    if hibernation::stops(view, &view.me) {
        return Decision::Wait(Reason::new(Code::Hibernating).site(&view.me));
    }
    if let Err(reason) =
        safety::i11_quorum_lost_hands_off(view).and_then(|()| safety::i8_only_the_executor(view))
    {
        return Decision::Wait(reason);
    }
    if let Some(conflict) = recovery::conflict(view) {
        return Decision::Refuse(conflict);
    }
    if let Some(reason) = &desired.restarting {
        return Decision::Wait(reason.clone());
    }
    if let Some(site) = view.sites.iter().find(|site| view.reachable(&site.name).is_some_and(|o| o.paused)) {
        return Decision::Wait(Reason::new(Code::Paused).site(&site.name));
    }
    // Whatever else is due may wait for a voter that this leader does not reach.
    if let Some((kind, operation)) = place_leader(view, desired.leader)
        && desired.leader_cause.is_some_and(placement::Cause::is_fault)
        && let step @ Decision::Step(_) = judge(view, desired, kind, operation)
    {
        return step;
    }
    if !only_forward(view, desired)
        && let Some(decision) = activation(view, desired)
    {
        return decision;
    }
    if let Some((kind, operation)) = divergent(view).or_else(|| alarm::replacement(view, desired)) {
        return judge(view, desired, kind, operation);
    }
    // Data are compared only for a step that needs it, with which I15 is judged again: a large member blocks its writes
    // while it reads all data.
    if let Err(reason) = safety::i15_settled(view)
        && reason.code != Code::DataUnproven
    {
        return Decision::Wait(reason);
    }
    match goal(view, desired) {
        Goal::Step(kind, operation) => judge(view, desired, kind, operation),
        Goal::Wait(reason) => Decision::Wait(reason),
        Goal::Reached if desired.maintenance.hibernates => {
            let backup = || Reason::new(Code::HibernationBackup).site(&view.me);
            Decision::Wait(hibernation::gate(view, desired).err().unwrap_or_else(backup))
        }
        Goal::Reached => match view.voters().find(|m| !m.liveness.alive()) {
            Some(m) => Decision::Wait(missing(view, m)),
            None => match agreement::dropped_promotion(desired) {
                Some(site) => Decision::Refuse(Reason::new(Code::PromotionDropped).site(site)),
                None => planned_work(view, desired),
            },
        },
    }
}

/// The members are the desired ones: what is left are restarts. A defragmentation that has to wait is no concern.
fn planned_work(view: &View, desired: &Desired) -> Decision {
    let waits = |code, id| Decision::Wait(Reason::new(code).member(id).maybe_site(view.site_of(id)));
    match (restart::next(view, desired), upgrade::next(view, desired)) {
        (Some(Restart { member, cause: Cause::Defragmentation, .. }), _) => {
            waits(Code::DefragmentationPending, member)
        }
        (Some(Restart { member, .. }), Some(Ok(_))) => waits(Code::RestartPending, member),
        (_, Some(Ok(_))) => Decision::Wait(Reason::new(Code::StorageVersionPending).site(&view.me)),
        (_, Some(Err(reason))) => instead(view, desired, reason),
        (next, None) => {
            let full = space::alarms(view).next().filter(|_| next.is_none());
            let refusal =
                served::accepted(view).and_then(|()| space::quota(view, desired.options.quota_bytes)).err();
            let halted = desired.maintenance.held.clone().filter(|held| held.code == Code::RolloutHalted);
            refusal
                .or_else(|| Some(alarm::reason(view, *full?)))
                .or(halted)
                .map_or(Decision::Done, Decision::Refuse)
        }
    }
}

enum Goal {
    Step(StepKind, Operation),
    Wait(Reason),
    Reached,
}

/// Why a member is not alive.
pub(crate) fn missing(view: &View, m: &MemberView) -> Reason {
    if let Some(blocker) = m.slot.as_ref().and_then(|slot| view.blocker(slot)) {
        return blocker.clone().member(m.id);
    }
    if let Some(reason) = links::explains(view, m) {
        return reason;
    }
    // It carries the traffic to the other members.
    if view.report(m).is_some_and(|local| local.process == Process::Unknown && local.status.is_some()) {
        let how = "its etcd answers, and its supervisor does not; kill that process or delete its pod, which keeps the data";
        return Reason::new(Code::HostFault).member(m.id).maybe_site(m.site()).detail(how);
    }
    let unrecorded =
        m.site().and_then(|site| view.reachable(site)).is_some_and(|observation| observation.record.missing);
    let code = match m.liveness {
        Liveness::Unknown(_) if unrecorded => Code::NoRecord,
        Liveness::Unknown(code @ (Code::Starting | Code::MemberUnresponsive | Code::MemberStalled)) => code,
        Liveness::Unknown(Code::LearnerLagging) => Code::MemberStalled,
        Liveness::Unknown(_) => Code::LostMemberUnconfirmed,
        Liveness::Alive | Liveness::DeadAttested | Liveness::DeadDeclared => Code::SlotNotReady,
    };
    Reason::new(code).member(m.id).maybe_site(m.site())
}

/// Judges a step: every rule, then the arithmetic. A wait that ends by itself is distinguished from a refusal.
fn judge(view: &View, desired: &Desired, kind: StepKind, operation: Operation) -> Decision {
    let proposed = Proposed { view, desired, kind: &kind, operation };
    match proposed.permitted() {
        Ok(()) => {
            let overridden = proposed.needs_exception();
            let (before, after) = (arithmetic(view), arithmetic_after(view, &kind));
            Decision::Step(Box::new(Step { kind, operation, before, after, overridden }))
        }
        Err(reason) => instead(view, desired, reason),
    }
}

/// Some refusals have a known remedy: move the leader, take a backup.
fn instead(view: &View, desired: &Desired, reason: Reason) -> Decision {
    let cure = match reason.code {
        Code::LeaderInTheWay => {
            let elsewhere = safety::transferee(view, desired, reason.site.as_ref());
            let Some(to) = elsewhere.or_else(|| safety::transferee(view, desired, None)) else {
                let none = Reason { code: Code::NoTransferee, ..reason };
                return Decision::Wait(none.numbers(0, safety::TRANSFEREE_LAG));
            };
            Some(StepKind::MoveLeader { to: to.id })
        }
        Code::BackupTooOld => Some(StepKind::Snapshot),
        // Its site may know why.
        Code::LearnerNotAlive => {
            let learner = reason.member.and_then(|id| view.member(id));
            let cause = learner.and_then(|m| Some(view.blocker(m.slot.as_ref()?)?.clone().member(m.id)));
            return Decision::Wait(cause.unwrap_or(reason));
        }
        // Restarts end these freezes: for another version, another quota, or a defragmentation.
        Code::MixedVersions | Code::AlarmActive => match hand_over_to_restart(view, desired) {
            Some(Goal::Step(kind, operation)) => return judge(view, desired, kind, operation),
            _ => match upgrade::next(view, desired).and_then(Result::err) {
                Some(cause) if cause.code == Code::BackupTooOld => Some(StepKind::Snapshot),
                // The minors stay mixed until the operator ends what has stopped the upgrade.
                Some(cause)
                    if reason.code == Code::MixedVersions
                        && upgrade::lasts(cause.code)
                        && view.voters().all(|m| m.liveness.alive()) =>
                {
                    return Decision::Refuse(cause);
                }
                _ => None,
            },
        },
        _ => None,
    };
    match cure {
        Some(kind) => {
            let operation = Operation { kind: OperationKind::Backup, source: None, new: None };
            let operation = match kind {
                StepKind::MoveLeader { to } => {
                    Operation { kind: OperationKind::ReplaceLive, source: view.leader, new: Some(to) }
                }
                _ => operation,
            };
            let (before, after) = (arithmetic(view), arithmetic(view));
            Decision::Step(Box::new(Step { kind, operation, before, after, overridden: false }))
        }
        None if passes(reason.code) => Decision::Wait(reason),
        None => Decision::Refuse(reason),
    }
}

/// The step that takes a backup, because another one needs a recent one (rule I17).
pub fn snapshot(view: &View) -> Step {
    let operation = Operation { kind: OperationKind::Backup, source: None, new: None };
    let now = arithmetic(view);
    Step { kind: StepKind::Snapshot, operation, before: now, after: now, overridden: false }
}

/// Whether waiting alone can end it.
const fn passes(code: Code) -> bool {
    !upgrade::lasts(code)
        && !matches!(
            code,
            Code::NewQuorumNotAlive
                | Code::RemovalWhileDegraded
                | Code::LostMemberUnconfirmed
                | Code::SingleVoterNotAllowed
                | Code::DomainBound
                | Code::AlarmActive
                | Code::MixedVersions
                | Code::IdRemoved
                | Code::UpdateOfLearner
                | Code::UpdateUnproven
                | Code::UpdateWhileDegraded
                | Code::LearnerTooOld
                | Code::CertificateExpiring
                | Code::TooFar
                | Code::AdoptOtherCluster
                | Code::AdoptUnfinished
        )
}

fn arithmetic_after(view: &View, kind: &StepKind) -> crate::membership::quorum::Arithmetic {
    match kind {
        StepKind::Change(Promote { member }) => after(view, Some(*member), None),
        StepKind::Change(Remove { member, learner: false }) => after(view, None, Some(*member)),
        StepKind::Change(Remove { .. } | AddLearner { .. } | UpdateUrl { .. })
        | StepKind::MoveLeader { .. }
        | StepKind::ActivateSpec { .. }
        | StepKind::Snapshot => arithmetic(view),
    }
}

/// A changed spec becomes effective when the sites of a quorum of the voters and more than half of the new spec's sites
/// hold it (docs/internals/agreement.md). It comes first, since all other steps must follow the effective spec.
fn activation(view: &View, desired: &Desired) -> Option<Decision> {
    if let Some(pending) = &desired.pending {
        return agreement::dropped_promotion(desired).is_none().then(|| activate(view, desired, pending));
    }
    // Other timers alone must not block anything: without agreement they wait.
    let retimed = activate(view, desired, desired.retimed.as_ref()?);
    matches!(retimed, Decision::Step(_)).then_some(retimed)
}

fn activate(view: &View, desired: &Desired, pending: &Pending) -> Decision {
    if pending.other_cluster {
        return Decision::Refuse(Reason::new(Code::AdoptOtherCluster).maybe_site(pending.adopts.as_ref()));
    }
    // Without its site no agent could report on an external member: it would stay listed as unknown permanently.
    if let (None, Some(m)) = (&pending.adopts, view.members.iter().find(|m| m.external())) {
        return Decision::Refuse(Reason::new(Code::AdoptUnfinished).member(m.id).maybe_site(m.site()));
    }
    if let Some(m) = last_to_serve(view, &pending.tiebreakers) {
        return Decision::Refuse(Reason::new(Code::OnlyTiebreakers).member(m.id).maybe_site(m.site()));
    }
    let holds = |site: &SiteName| view.reachable(site).is_some_and(|o| o.spec == Some(pending.digest));
    let voters = view.voters().count();
    let held = view.voters().filter(|m| m.site().is_some_and(holds)).count();
    let sites: Vec<&SiteName> = pending.sites.iter().filter(|s| !pending.lost_sites.contains(s)).collect();
    let agreed = sites.iter().filter(|site| holds(site)).count();
    if held < quorum(voters) || agreed * 2 <= sites.len() {
        let lagging = sites.iter().find(|site| !holds(site)).copied();
        let lagging = lagging.or_else(|| view.voters().filter_map(|m| m.site()).find(|s| !holds(s)));
        let numbers = (held.min(agreed) as u64, quorum(voters).max(sites.len() / 2 + 1) as u64);
        let reason = Reason::new(Code::ActivationPending).maybe_site(lagging).numbers(numbers.0, numbers.1);
        return Decision::Wait(reason);
    }
    let (generation, digest, timing) = (desired.generation.next(), pending.digest, pending.timing);
    let kind = StepKind::ActivateSpec { generation, digest, timing };
    let operation = Operation { kind: OperationKind::Activate, source: None, new: None };
    judge(view, desired, kind, operation)
}

/// A voter that serves applications, if all of those would become tiebreakers. A former tiebreaker does not count: it
/// admits applications only after its restart, which may have to wait (rule I23).
fn last_to_serve<'a>(view: &'a View, tiebreakers: &[SiteName]) -> Option<&'a MemberView> {
    let serving = || view.voters().filter(|m| m.liveness.alive() && !m.tiebreaker);
    let closes = |m: &MemberView| !m.external() && m.site().is_some_and(|site| tiebreakers.contains(site));
    serving().next().filter(|_| serving().all(closes))
}

/// A promoted voter whose data differ is removed immediately: it was empty or had data of another etcd (rule I9). If it
/// was equal before, it is unknown whether it or the leader is right; and if others differ too, it is the leader that
/// differs.
fn divergent(view: &View) -> Option<(StepKind, Operation)> {
    let promoted = safety::last_promoted(view)?;
    let differs = view.checks.iter().any(|c| c.member == promoted && c.as_voter && !c.equal && !c.was_equal);
    let alone = view.checks.iter().all(|c| c.equal || c.member == promoted);
    let member = view.member(promoted).filter(|m| !m.learner && differs && alone)?;
    Some(remove(member, OperationKind::RollBack))
}

fn remove(member: &MemberView, kind: OperationKind) -> (StepKind, Operation) {
    let step = StepKind::Change(Remove { member: member.id, learner: member.learner });
    (step, Operation { kind, source: Some(member.id), new: None })
}

fn goal(view: &View, desired: &Desired) -> Goal {
    if let Some(learner) = view.learners().next() {
        let goal = with_learner(view, desired, learner);
        // A promotion that has to wait must not block the removal of a dead voter: it may be waiting for just that.
        return match (&goal, dead_voter(view, desired)) {
            (Goal::Step(kind @ StepKind::Change(Promote { .. }), operation), Some((remove, why)))
                if (Proposed { view, desired, kind, operation: *operation }).permitted().is_err() =>
            {
                Goal::Step(remove, why)
            }
            _ => goal,
        };
    }
    if let Some((kind, operation)) = dead_voter(view, desired) {
        return Goal::Step(kind, operation);
    }
    if let Some((kind, operation)) = roll_back(view, desired) {
        return Goal::Step(kind, operation);
    }
    let n = view.voters().count();
    let open = || desired.slots.iter().filter(|slot| !view.voters().any(|m| m.slot.as_ref() == Some(*slot)));
    let extra = next_to_leave(view, desired);
    // Add before remove, but never more than one voter above the desired number; or all of them, if everything moves.
    if open().next().is_some() && (n <= desired.slots.len() || safety::everything_moves(view, desired)) {
        return fill(view, desired, n, extra);
    }
    if let Some(extra) = extra {
        let kind = if open().next().is_some() || replaces(view) {
            OperationKind::ReplaceLive
        } else {
            OperationKind::ScaleDown
        };
        let (kind, operation) = remove(extra, kind);
        return Goal::Step(kind, operation);
    }
    if let Some((member, peer_url, _)) = desired.url_changes.first() {
        let operation = Operation { kind: OperationKind::ChangeUrl, source: Some(*member), new: None };
        return Goal::Step(
            StepKind::Change(UpdateUrl { member: *member, peer_url: peer_url.clone() }),
            operation,
        );
    }
    if let Some(goal) = hand_over_to_restart(view, desired) {
        return goal;
    }
    place_leader(view, desired.leader).map_or(Goal::Reached, |(kind, operation)| Goal::Step(kind, operation))
}

/// Rule I27: the move to a better voter.
fn place_leader(view: &View, to: Option<MemberId>) -> Option<(StepKind, Operation)> {
    let to = to.filter(|to| view.leader != Some(*to))?;
    let operation = Operation { kind: OperationKind::PlaceLeader, source: view.leader, new: Some(to) };
    Some((StepKind::MoveLeader { to }, operation))
}

/// The voter that should lead while a site gets a learner, so that a large database does not cross the WAN.
fn beside_learner(view: &View, desired: &Desired, site: &SiteName) -> Option<MemberId> {
    let leader = view.member(view.leader?).filter(|m| m.site() != Some(site) && m.space.size >= LARGE)?;
    let suits = |m: &&MemberView| {
        let is_worse = placement::difference(view, &[], m, leader)
            .is_some_and(|(cause, better)| cause.is_fault() && !better);
        m.site() == Some(site) && placement::is_eligible(view, desired, m) && !is_worse
    };
    view.voters().find(suits).map(|m| m.id)
}

/// Rule I10: the leader is restarted last, after it has handed leadership over.
fn hand_over_to_restart(view: &View, desired: &Desired) -> Option<Goal> {
    let next = restart::next(view, desired).and_then(|next| view.member(next.member));
    let due = next.is_some_and(|m| view.leader == Some(m.id) && restart::has_margin(view, desired, m));
    // Under NOSPACE a voter that is to leave stays until the leader has gained space.
    let leaving =
        || view.voters().find(|m| space::is_full(view) && view.leader != Some(m.id) && safety::may_lead(m));
    let to = due.then(|| safety::transferee(view, desired, None).or_else(leaving)).flatten()?.id;
    let operation = Operation { kind: OperationKind::Restart, source: view.leader, new: Some(to) };
    Some(Goal::Step(StepKind::MoveLeader { to }, operation))
}

/// Whether the last step was one of a replacement.
fn replaces(view: &View) -> bool {
    last_operation(view).is_some_and(|o| o.kind == OperationKind::ReplaceLive)
}

fn last_operation(view: &View) -> Option<Operation> {
    safety::last_change(view).map(|change| change.operation)
}

fn wanted(desired: &Desired, member: &MemberView) -> bool {
    member.slot.as_ref().is_some_and(|slot| desired.slots.contains(slot))
}

/// No member fills it, not even a learner.
fn open_slot(view: &View, slot: &Slot) -> bool {
    !view.members.iter().any(|m| m.slot.as_ref() == Some(slot))
}

fn extras<'a>(view: &'a View, desired: &'a Desired) -> impl Iterator<Item = &'a MemberView> {
    safety::leaving(view, desired)
}

/// A move has passed its first removal and the new voters are all there: it only continues forward, so a spec that
/// waits for its activation waits a little longer. With a voter missing, the operator may need another spec.
fn only_forward(view: &View, desired: &Desired) -> bool {
    let removed = safety::last_change(view).is_some_and(|change| {
        matches!(change.kind, IntentKind::Change(Remove { .. }))
            && change.operation.kind == OperationKind::ReplaceLive
    });
    let complete = desired.slots.iter().all(|slot| view.voters().any(|m| m.slot.as_ref() == Some(slot)));
    removed && complete && extras(view, desired).next().is_some() && view.voters().all(|m| m.liveness.alive())
}

/// External members that have to be stopped first go by their URLs, as a StatefulSet stops its pods.
fn next_to_leave<'a>(view: &'a View, desired: &'a Desired) -> Option<&'a MemberView> {
    let stopped =
        extras(view, desired).filter(|m| m.external() && desired.adopt_mode == AdoptMode::ReplaceStopped);
    let first = stopped.max_by_key(|m| &m.peer_url);
    first.or_else(|| extras(view, desired).max_by_key(|m| departure_order(view, m)))
}

/// The order of removal: dead before unknown before alive, from the site with most voters, the leader last.
fn departure_order(view: &View, m: &MemberView) -> (u8, usize, bool, std::cmp::Reverse<MemberId>) {
    let rank = match m.liveness {
        Liveness::DeadAttested | Liveness::DeadDeclared => 2,
        Liveness::Unknown(_) => 1,
        Liveness::Alive => 0,
    };
    let load = m.site().map_or(0, |site| view.voters_at(site));
    (rank, load, view.leader != Some(m.id), std::cmp::Reverse(m.id))
}

/// One learner at a time: promote it, wait for it, or remove it.
fn with_learner(view: &View, desired: &Desired, learner: &MemberView) -> Goal {
    let duplicate = view.voters().any(|m| m.slot == learner.slot);
    let different = view.checks.iter().any(|c| c.member == learner.id && !c.equal);
    let stuck =
        view.learner.is_some_and(|track| track.member == learner.id && track.stalled_ms >= STUCK_LEARNER_MS);
    // Its agent is reachable and runs another incarnation in that slot: this id will never be started.
    let orphan = learner.site().and_then(|site| view.reachable(site)).is_some_and(|o| {
        o.offers
            .iter()
            .any(|offer| Some(&offer.slot) == learner.slot.as_ref() && offer.peer_url == learner.peer_url)
            && !o.members.iter().any(|m| m.member == Some(learner.id))
            && view.since_change_ms > ORPHAN_MS
    });
    // It can never vote there, and while it is listed no other member can join.
    let far = |site: &SiteName| safety::too_far(view, site).is_some();
    let better = |slot: &Slot| open_slot(view, slot) && !far(&slot.site) && offer(view, slot).is_some();
    let displaced = learner.site().is_some_and(far) && desired.slots.iter().any(better);
    // It could not be promoted, and the restarts that gain space wait for it.
    let full = space::is_full(view) && desired.exception.as_ref().is_none_or(|e| e.rule != Rule::I13);
    let useless = duplicate || different || stuck || orphan || displaced || full;
    if !wanted(desired, learner) || useless || learner.liveness.dead() {
        let (kind, operation) = remove(learner, OperationKind::DropLearner);
        return Goal::Step(kind, operation);
    }
    let n = view.voters().count();
    let source = extras(view, desired).max_by_key(|m| (m.site() == learner.site(), departure_order(view, m)));
    let operation = match source {
        Some(source) if n >= desired.slots.len() => {
            Operation { kind: OperationKind::ReplaceLive, source: Some(source.id), new: Some(learner.id) }
        }
        _ => Operation { kind: OperationKind::ScaleUp, source: None, new: Some(learner.id) },
    };
    Goal::Step(StepKind::Change(Promote { member: learner.id }), operation)
}

/// An agent binds a new id to its incarnation within a second or two after it is listed; this is much more.
const ORPHAN_MS: u64 = 60_000;

/// A dead voter is removed if there are more voters than desired, if its replacement is ready or joining, or if two are
/// dead. Without a place for a new one it stays listed: the margin is the same.
fn dead_voter(view: &View, desired: &Desired) -> Option<(StepKind, Operation)> {
    let dead = || view.voters().filter(|m| m.liveness.dead());
    let first = dead().max_by_key(|m| (!wanted(desired, m), replacement_ready(view, desired, m), m.id))?;
    let coming = view.learners().any(|l| l.liveness.alive());
    let surplus = view.voters().count() > desired.slots.len();
    let go = surplus || coming || replacement_ready(view, desired, first) || dead().count() >= 2;
    go.then(|| remove(first, OperationKind::ReplaceDead))
}

fn replacement_ready(view: &View, desired: &Desired, dead: &MemberView) -> bool {
    let free = |slot: &Slot| !view.voters().any(|m| m.id != dead.id && m.slot.as_ref() == Some(slot));
    desired.slots.iter().filter(|slot| free(slot)).any(|slot| offer(view, slot).is_some())
}

/// An even state is left backwards if the new voter became unreachable (rule I12), unless the next one can join.
fn roll_back(view: &View, desired: &Desired) -> Option<(StepKind, Operation)> {
    let forward = || {
        view.voters().count() >= desired.slots.len()
            || desired.slots.iter().any(|slot| open_slot(view, slot) && offer(view, slot).is_some())
    };
    let operation = last_operation(view).filter(|o| match o.kind {
        OperationKind::ReplaceLive => true,
        OperationKind::ScaleUp => !forward(),
        _ => false,
    })?;
    let new =
        view.member(operation.new?).filter(|m| !m.learner && matches!(m.liveness, Liveness::Unknown(_)))?;
    let even = view.voters().count().is_multiple_of(2);
    let others_alive = view.voters().all(|m| m.id == new.id || m.liveness.alive());
    (even && others_alive && view.since_change_ms >= EVEN_STATE_MS)
        .then(|| remove(new, OperationKind::RollBack))
}

fn offer<'a>(view: &'a View, slot: &Slot) -> Option<&'a SlotOffer> {
    view.reachable(&slot.site)?.offers.iter().find(|offer| offer.slot == *slot)
}

/// The voter that has to be restarted before a site gets a member. Where that would pause writes, a sponsor replaces it.
fn unread_roots<'a>(view: &'a View, desired: &Desired, site: &SiteName) -> Option<&'a MemberView> {
    let sponsored = arithmetic(view).margin() <= 0 && trust::sponsors(view, desired, site).next().is_some();
    trust::distrusting(view, site).filter(|_| !sponsored)
}

/// Adds a learner for an open slot; at the site of the voter that will be removed, if there is one.
fn fill(view: &View, desired: &Desired, n: usize, extra: Option<&MemberView>) -> Goal {
    let open = desired.slots.iter().filter(|slot| !view.voters().any(|m| m.slot.as_ref() == Some(*slot)));
    let resting = |slot: &Slot| view.backing_off.iter().find(|(s, _)| s == slot);
    let near = |slot: &Slot| extra.and_then(|m| m.site()) == Some(&slot.site);
    let best = open.min_by_key(|slot| {
        let ready = offer(view, slot).is_some() && resting(slot).is_none();
        let far = safety::too_far(view, &slot.site).is_some();
        let strange = unread_roots(view, desired, &slot.site).is_some();
        (!ready, far, strange, !near(slot), view.voters_at(&slot.site), (*slot).clone())
    });
    let Some(slot) = best else { return Goal::Reached };
    let Some(offer) = offer(view, slot) else {
        let not_ready = || Reason::new(Code::SlotNotReady).site(&slot.site);
        let held_up = || view.reachable(&slot.site).and_then(|o| o.held_up.clone());
        return Goal::Wait(view.blocker(slot).cloned().or_else(held_up).unwrap_or_else(not_ready));
    };
    if resting(slot).is_some() {
        let pause = || Reason::new(Code::JoinBackoff).site(&slot.site);
        return Goal::Wait(view.blocker(slot).cloned().unwrap_or_else(pause));
    }
    // Peer ports would refuse its learner, which would be removed after five minutes.
    if let Some(m) = unread_roots(view, desired, &slot.site) {
        let next = restart::next(view, desired).and_then(|next| view.member(next.member));
        let reason = match next.filter(|next| n > 1 && !restart::has_margin(view, desired, next)) {
            Some(next) => {
                let pause = Reason::new(Code::RestartPausesWrites).member(next.id).maybe_site(next.site());
                pause.numbers(pause_s(desired), 0).detail(slot.site.as_str())
            }
            None => Reason::new(Code::PeerRootsUnread).member(m.id).maybe_site(m.site()),
        };
        return hand_over_to_restart(view, desired).unwrap_or(Goal::Wait(reason));
    }
    // Unless q(n + 1) voters are connected etcd refuses every add (docs/internals/etcd.md): trying would use up numbers.
    if n > 1 && arithmetic(view).alive < quorum(n + 1) {
        return view
            .voters()
            .find(|m| !m.liveness.alive())
            .map_or(Goal::Reached, |m| Goal::Wait(missing(view, m)));
    }
    let operation = match extra {
        Some(extra) if n >= desired.slots.len() => {
            Operation { kind: OperationKind::ReplaceLive, source: Some(extra.id), new: None }
        }
        _ => Operation { kind: OperationKind::ScaleUp, source: None, new: None },
    };
    let (peer_url, incarnation) = (offer.peer_url.clone(), offer.incarnation);
    let kind = StepKind::Change(AddLearner { slot: slot.clone(), peer_url, incarnation });
    let first = place_leader(view, beside_learner(view, desired, &slot.site))
        .filter(|_| judge_step(view, desired, &kind, operation).is_ok());
    let (kind, operation) = first.unwrap_or((kind, operation));
    Goal::Step(kind, operation)
}

/// How long writes pause when one of two voters is restarted, s: its start, and an election.
fn pause_s(desired: &Desired) -> u64 {
    5 + 2 * u64::from(desired.options.election_ms).div_ceil(1_000)
}

/// The verdict of the rules on a step that was not planned just now: a pending intent that is to be repeated.
pub fn judge_step(
    view: &View,
    desired: &Desired,
    kind: &StepKind,
    operation: Operation,
) -> Result<(), Reason> {
    Proposed { view, desired, kind, operation }.permitted()
}

#[cfg(test)]
mod tests;
