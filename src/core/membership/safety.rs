//! One function per rule of docs/internals/rules.md that concerns a planned step. Each returns `Ok`, or a reason with the
//! rule, the member and the site that block it.
//!
//! Rules that guard something else live where that is decided: I5 in [`crate::identity`], I7 in [`crate::ballot`],
//! I8's acknowledgements and fence and I14's repetition in [`crate::executor`] and [`crate::intent::resolve`],
//! I18 in [`crate::intent::record`].

use crate::backup;
use crate::federation::change::Change::{AddLearner, Promote, Remove, UpdateUrl};
use crate::federation::observed::{AlarmKind, DataCheck};
use crate::federation::spec::AdoptMode;
use crate::federation::view::{Desired, Liveness, MemberView, View};
use crate::federation::witness;
use crate::id::{MemberId, PeerUrl, SiteName};
use crate::intent::{IntentKind, LastChange, Operation, OperationKind};
use crate::membership::quorum::{after, arithmetic, concentration, quorum};
use crate::membership::step::StepKind;
use crate::membership::{agreement, alarm, links};
use crate::reason::{Code, Reason, Rule};
use crate::timing::MAX_VOTER_RTT_MS;

/// Rule I6: etcd salts member ids with whole seconds, so a URL must stay unused for more than one second between
/// removal and addition, or the new member gets the removed id (docs/internals/etcd.md).
pub const URL_REST_MS: u64 = 1_100;

/// Rule I9: this many good samples in a row, over at least [`PROVEN_MS`].
pub const GOOD_SAMPLES: u32 = 3;

/// Rule I9: a single good probe may be chance; three over three seconds are not.
pub const PROVEN_MS: u64 = 3_000;

/// Rule I10: leadership moves only to a voter with at most this lag, so that the transfer needs one heartbeat.
pub const TRANSFEREE_LAG: u64 = 100;

/// Rule I12: how long a new voter may be missing before it is removed again to leave the even state.
pub const EVEN_STATE_MS: u64 = 60_000;

type Verdict = Result<(), Reason>;

/// A step that is judged.
#[derive(Debug, Clone, Copy)]
pub struct Proposed<'a> {
    /// The observed state.
    pub view: &'a View,
    /// The desired state.
    pub desired: &'a Desired,
    /// The step.
    pub kind: &'a StepKind,
    /// Its operation.
    pub operation: Operation,
}

fn about(code: Code, member: &MemberView) -> Reason {
    Reason::new(code).member(member.id).maybe_site(member.site())
}

impl Proposed<'_> {
    /// All rules, in the order that is most useful to users.
    pub fn permitted(self) -> Verdict {
        i11_quorum_lost_hands_off(self.view)?;
        i8_only_the_executor(self.view)?;
        i1_single_flight(self)?;
        if !self.kind.changes_membership() {
            return i10_transferee(self);
        }
        self.overridable(Rule::I13, i13_freeze(self))?;
        settled(self)?;
        i6_no_id_reuse(self)?;
        i16_updates_are_for_voters(self)?;
        i9_promotable(self)?;
        within_reach(self)?;
        i2_new_quorum_first(self)?;
        self.overridable(Rule::I3, i3_no_healthy_removal_while_degraded(self))?;
        i4_domain_bound(self)?;
        i12_bounded_even_state(self)?;
        i10_leader_out_of_the_way(self)?;
        self.overridable(Rule::I17, i17_backup_first(self))?;
        // Last: its reason tells the owner of the member that all rules permit the removal.
        stopped_first(self)
    }

    /// The operator may override I3, I13, I17 and I25 for one operation.
    fn overridable(self, rule: Rule, verdict: Verdict) -> Verdict {
        if self.excuses(rule, &verdict) { Ok(()) } else { verdict }
    }

    fn excuses(self, rule: Rule, verdict: &Verdict) -> bool {
        verdict
            .as_ref()
            .is_err_and(|reason| self.exempt(rule) || (reason.code == Code::MixedVersions && self.refills()))
    }

    /// Whether this step fills the gap of a dead voter whose removal the exception has permitted despite rule I13. With
    /// two minors the voters that are left could neither be restarted nor get a third one.
    fn refills(self) -> bool {
        let exception = self.desired.exception.as_ref().filter(|e| e.rule == Rule::I13);
        let removed = exception.and_then(|e| e.operation.strip_prefix("ReplaceDead/")?.parse().ok());
        let last = |id| last_change(self.view).is_some_and(|change| change.kind.target() == Some(id));
        // An exception that was left in the spec must not excuse a later scale-up.
        let gap = self.view.voters().count().is_multiple_of(2) || self.view.learners().next().is_some();
        matches!(self.operation.kind, OperationKind::ScaleUp | OperationKind::DropLearner)
            && removed.is_some_and(|id| self.view.member(id).is_none() && (gap || last(id)))
    }

    /// Whether the exception in the CR names this rule and this operation.
    pub fn exempt(self, rule: Rule) -> bool {
        self.desired
            .exception
            .as_ref()
            .is_some_and(|e| e.rule == rule && e.operation == self.operation.to_string())
    }

    /// Whether the step is permitted only thanks to the exception.
    pub fn needs_exception(self) -> bool {
        let broken = |rule: Rule, verdict: Verdict| self.excuses(rule, &verdict);
        self.kind.changes_membership()
            && (broken(Rule::I13, i13_freeze(self))
                || broken(Rule::I3, i3_no_healthy_removal_while_degraded(self))
                || broken(Rule::I17, i17_backup_first(self)))
    }
}

/// I1: at most one pending intent, at most one learner.
pub fn i1_single_flight(p: Proposed<'_>) -> Verdict {
    if let Some((site, held)) = &p.view.open {
        return Err(Reason::new(Code::IntentUnresolved).site(site).numbers(held.intent.seq.0, 0));
    }
    if let (StepKind::Change(AddLearner { .. }), Some(learner)) = (p.kind, p.view.learners().next()) {
        return Err(about(Code::LearnerPresent, learner));
    }
    Ok(())
}

/// I2: the new quorum must be alive before the change; for an added learner the voters stay as they are.
pub fn i2_new_quorum_first(p: Proposed<'_>) -> Verdict {
    let then = match p.kind {
        StepKind::Change(Promote { member }) => after(p.view, Some(*member), None),
        StepKind::Change(Remove { member, learner: false }) => after(p.view, None, Some(*member)),
        StepKind::Change(Remove { learner: true, .. }) => return Ok(()), // margin-neutral and always allowed
        StepKind::Change(AddLearner { .. } | UpdateUrl { .. })
        | StepKind::MoveLeader { .. }
        | StepKind::ActivateSpec { .. }
        | StepKind::Snapshot => arithmetic(p.view),
    };
    if then.margin() < 0 {
        let missing = p.view.voters().find(|m| !m.liveness.alive());
        let reason = Reason::new(Code::NewQuorumNotAlive).numbers(then.alive as u64, then.quorum as u64);
        return Err(match missing {
            Some(member) => reason.member(member.id).maybe_site(member.site()),
            None => reason,
        });
    }
    Ok(())
}

/// I3: a voter is removed only (a) with all others alive and fault tolerance left, (b) when it is proven dead, or (c)
/// as I12's roll-back.
pub fn i3_no_healthy_removal_while_degraded(p: Proposed<'_>) -> Verdict {
    let StepKind::Change(Remove { member, learner: false }) = p.kind else {
        return Ok(());
    };
    let Some(m) = p.view.member(*member) else {
        return Ok(());
    };
    if m.liveness.dead() {
        return Ok(());
    }
    let then = after(p.view, None, Some(m.id));
    let missing = p.view.voters().find(|other| other.id != m.id && !other.liveness.alive());
    if let Some(other) = missing {
        return Err(about(Code::RemovalWhileDegraded, other).numbers(then.alive as u64, then.voters as u64));
    }
    if p.operation.kind.takes_back() {
        return Ok(());
    }
    // Scaling down from three to one begins with the first removal, so the flag is required there.
    let to_one = then.voters == 1 || p.desired.slots.len() == 1;
    if then.voters == 0 || (to_one && !single_voter_wanted(p.desired)) {
        return Err(about(Code::SingleVoterNotAllowed, m).numbers(then.voters as u64 + 1, 1));
    }
    // With all others alive there is fault tolerance left: of three or more voters one may always be missing.
    if !m.liveness.alive() && then.voters < 3 {
        return Err(about(Code::LostMemberUnconfirmed, m));
    }
    Ok(())
}

fn single_voter_wanted(desired: &Desired) -> bool {
    desired.allow_single_voter && desired.slots.len() == 1
}

/// I4: the loss of one site or zone must not stop writes, if the declared layout can guarantee that.
pub fn i4_domain_bound(p: Proposed<'_>) -> Verdict {
    // A new voter never breaks it: it adds at most one to the heaviest domain, and either the even state may do that,
    // or there is one more to spare.
    let StepKind::Change(Remove { member, learner: false }) = p.kind else {
        return Ok(());
    };
    // A dead voter counts in no quorum: removing it changes numbers, not the effect of a loss.
    if p.view.member(*member).is_some_and(|m| m.liveness.dead()) {
        return Ok(());
    }
    for zones in [false, true] {
        let Some(goal) = desired_concentration(p.desired, zones) else {
            continue;
        };
        let then = p.view.voters().filter(|m| m.id != *member);
        let even = i64::from(then.clone().count() % 2 == 0);
        let (now, _) = concentration(&p.view.voters(), zones);
        let (next, worst) = concentration(&then, zones);
        // What the even state adds is temporary: the next removal takes it back, if any voter's removal would.
        let lent = (now - 1).max(0).max(goal);
        let better = |m: &&MemberView| {
            let without = p.view.voters().filter(|other| other.id != m.id).collect::<Vec<_>>();
            concentration(&without.iter().copied(), zones).0 < next
        };
        let keeps = even == 0 && next > lent && p.view.voters().any(|m| better(&m));
        if keeps || next > now.max(0).max(goal) + even {
            let holds = u64::try_from(next).unwrap_or(0);
            return Err(Reason::new(Code::DomainBound).maybe_site(worst.as_ref()).numbers(holds, 0));
        }
    }
    Ok(())
}

/// c of the declared layout; none if fewer than three domains are declared, where no bound is possible.
fn desired_concentration(desired: &Desired, zones: bool) -> Option<i64> {
    let same = |a: &crate::id::Slot, b: &crate::id::Slot| a.site == b.site && (!zones || a.zone == b.zone);
    let first =
        |i: usize, slot: &crate::id::Slot| !desired.slots.iter().take(i).any(|other| same(other, slot));
    let domains = desired.slots.iter().enumerate().filter(|(i, slot)| first(*i, slot)).count();
    if domains < 3 {
        return None;
    }
    let heaviest =
        desired.slots.iter().map(|slot| desired.slots.iter().filter(|o| same(o, slot)).count()).max()?;
    let spare = desired.slots.len() - quorum(desired.slots.len());
    i64::try_from(heaviest).ok().zip(i64::try_from(spare).ok()).map(|(heaviest, spare)| heaviest - spare)
}

/// I6: a freed URL stays unused for a while, and a removed id is never used again.
pub fn i6_no_id_reuse(p: Proposed<'_>) -> Verdict {
    let rest = |url: &PeerUrl| p.view.freed.iter().find(|(freed, age)| freed == url && *age < URL_REST_MS);
    match p.kind {
        StepKind::Change(AddLearner { slot, peer_url, .. }) => match rest(peer_url) {
            Some((_, age)) => Err(Reason::new(Code::UrlTooFresh).site(&slot.site).numbers(*age, URL_REST_MS)),
            None => Ok(()),
        },
        StepKind::Change(Promote { member } | UpdateUrl { member, .. })
            if p.view.removed.contains(member) =>
        {
            Err(Reason::new(Code::IdRemoved).member(*member).maybe_site(p.view.site_of(*member)))
        }
        StepKind::Change(Promote { .. } | UpdateUrl { .. } | Remove { .. })
        | StepKind::MoveLeader { .. }
        | StepKind::ActivateSpec { .. }
        | StepKind::Snapshot => Ok(()),
    }
}

/// I8, first half: only the agent whose own member leads sends anything. Acknowledgements and fence follow later.
pub fn i8_only_the_executor(view: &View) -> Verdict {
    if view.own_leads {
        return Ok(());
    }
    let Some(leader) = view.leader else {
        return Err(Code::ExecutorUnavailable.into());
    };
    let site = view.site_of(leader);
    let reachable = site.is_some_and(|site| view.reachable(site).is_some());
    let code = if reachable { Code::NotExecutor } else { Code::ExecutorUnavailable };
    Err(Reason::new(code).member(leader).maybe_site(site))
}

/// I9: whether a learner may be promoted. etcd accepts the promotion of learners that are down or have no data.
pub fn i9_promotable(p: Proposed<'_>) -> Verdict {
    let StepKind::Change(Promote { member }) = p.kind else {
        return Ok(());
    };
    let Some(l) = p.view.member(*member).filter(|m| m.learner) else {
        return Err(Reason::new(Code::LearnerNotAlive).member(*member));
    };
    match l.liveness {
        Liveness::Alive => {}
        Liveness::Unknown(Code::LearnerUnreachable) => return Err(about(Code::LearnerUnreachable, l)),
        Liveness::Unknown(Code::LearnerLagging | Code::MemberStalled) => {
            return Err(
                about(Code::LearnerLagging, l).numbers(l.lag.unwrap_or(0), crate::federation::view::MAX_LAG)
            );
        }
        Liveness::Unknown(_) | Liveness::DeadAttested | Liveness::DeadDeclared => {
            return Err(about(Code::LearnerNotAlive, l));
        }
    }
    let track = p.view.learner.filter(|track| track.member == l.id);
    if !track.is_some_and(|t| t.good_samples >= GOOD_SAMPLES && t.good_ms >= PROVEN_MS) {
        let max = crate::federation::view::MAX_LAG;
        return Err(about(Code::LearnerLagging, l).numbers(l.lag.unwrap_or(0), max));
    }
    if l.linked_ms < PROVEN_MS {
        return Err(about(Code::LearnerUnreachable, l));
    }
    if !p.view.checks.iter().any(|c| c.member == l.id && c.equal) {
        return Err(about(Code::LearnerDataUnproven, l));
    }
    let oldest = p.view.voters().filter_map(|m| m.version).map(|v| (v.major, v.minor)).min();
    if l.version.map(|v| (v.major, v.minor)) < oldest {
        return Err(about(Code::LearnerTooOld, l));
    }
    if !l.certificates_good {
        return Err(about(Code::CertificateExpiring, l));
    }
    Ok(())
}

/// No voter where a round trip to another one takes so long that elections do not end. Not an invariant: unmeasured
/// distances are permitted.
pub fn within_reach(p: Proposed<'_>) -> Verdict {
    let StepKind::Change(Promote { member }) = p.kind else {
        return Ok(());
    };
    match p.view.site_of(*member).and_then(|site| too_far(p.view, site)) {
        Some(reason) => Err(reason.member(*member)),
        None => Ok(()),
    }
}

/// Why a site may not have voters, if it is too far from one. The shortest round trip of a minute decides: longer ones
/// may be caused by busy machines.
pub fn too_far(view: &View, site: &SiteName) -> Option<Reason> {
    let far = view.voters().filter_map(|m| view.distance(site, m.site()?)).max()? / 1_000;
    let reason = Reason::new(Code::TooFar).site(site).numbers(far.into(), MAX_VOTER_RTT_MS.into());
    (far > MAX_VOTER_RTT_MS).then_some(reason)
}

/// I10: leadership moves away from a member before its removal, and from a site that is about to have two voters.
pub fn i10_leader_out_of_the_way(p: Proposed<'_>) -> Verdict {
    let Some(leader) = p.view.leader.and_then(|id| p.view.member(id)) else {
        return Ok(());
    };
    match p.kind {
        StepKind::Change(Remove { member, learner: false })
            if *member == leader.id && p.view.voters().count() > 1 =>
        {
            Err(about(Code::LeaderInTheWay, leader))
        }
        StepKind::Change(Promote { member })
            if doubles_leaders_domain(p, *member, leader) || balances_a_move(p, *member, leader) =>
        {
            Err(about(Code::LeaderInTheWay, leader))
        }
        StepKind::Change(Promote { .. } | Remove { .. } | AddLearner { .. } | UpdateUrl { .. })
        | StepKind::MoveLeader { .. }
        | StepKind::ActivateSpec { .. }
        | StepKind::Snapshot => Ok(()),
    }
}

fn doubles_leaders_domain(p: Proposed<'_>, joins: MemberId, leader: &MemberView) -> bool {
    let even_after = p.view.voters().count() % 2 == 1;
    let site = p.view.site_of(joins);
    let same_site = site.is_some() && site == leader.site();
    even_after
        && same_site
        && p.operation.kind == OperationKind::ReplaceLive
        && transferee(p.view, p.desired, site).is_some()
}

fn wanted(desired: &Desired, m: &MemberView) -> bool {
    m.slot.as_ref().is_some_and(|slot| desired.slots.contains(slot))
}

/// The voters without a desired slot.
pub fn leaving<'a>(view: &'a View, desired: &'a Desired) -> impl Iterator<Item = &'a MemberView> {
    view.voters().filter(|m| !wanted(desired, m))
}

/// As many voters are removed as are desired: everything moves, and the majority must cross a balanced state. Then all
/// new voters are added before the first old one is removed. That balanced state has more fault tolerance than one that
/// is reached by turns, and until the first removal the move can be cancelled. A missing old voter is removed first,
/// though.
pub fn everything_moves(view: &View, desired: &Desired) -> bool {
    let alive = leaving(view, desired).all(|m| m.liveness.alive());
    alive && leaving(view, desired).count() == desired.slots.len()
}

/// The promotion that balances old and new voters: only removals follow, so leadership moves to a new voter first.
fn balances_a_move(p: Proposed<'_>, joins: MemberId, leader: &MemberView) -> bool {
    let filled = |slot: &crate::id::Slot| {
        let there = |m: &MemberView| m.slot.as_ref() == Some(slot) && (!m.learner || m.id == joins);
        p.view.members.iter().any(there)
    };
    everything_moves(p.view, p.desired)
        && p.desired.slots.iter().all(filled)
        && !wanted(p.desired, leader)
        && p.view.voters().any(|m| wanted(p.desired, m))
}

/// Whether a member can take leadership. Right after a change of its URL its site still reports the old one, and
/// [`super::check`] does not count that report.
pub(crate) fn may_lead(m: &MemberView) -> bool {
    let follows = m.moves_to.as_ref() != Some(&m.peer_url);
    !m.learner && m.liveness.alive() && follows && m.lag.is_some_and(|lag| lag <= TRANSFEREE_LAG)
}

/// The best next leader: alive, with little lag, in a desired slot if possible (and if everything moves in no other),
/// not slow, no tiebreaker and alone at its site if possible, not at `avoid`. It reaches as many voters as the leader.
pub fn transferee<'a>(view: &'a View, desired: &Desired, avoid: Option<&SiteName>) -> Option<&'a MemberView> {
    let target = everything_moves(view, desired) && view.voters().any(|m| wanted(desired, m));
    let doubled =
        |m: &MemberView| desired.slots.iter().filter(|slot| m.site() == Some(&slot.site)).count() > 1;
    let reached = |m: &MemberView| links::reach(view, m, links::DOWN);
    let least = view.leader.and_then(|id| view.member(id)).map_or(0, reached).min(arithmetic(view).alive);
    view.voters()
        .filter(|m| Some(m.id) != view.leader && may_lead(m) && reached(m) >= least)
        .filter(|m| (avoid.is_none() || m.site() != avoid) && (!target || wanted(desired, m)))
        .min_by_key(|m| {
            (!wanted(desired, m), view.slow.contains(&m.id), m.tiebreaker, doubled(m), m.lag, m.id)
        })
}

/// I10 for the move itself: only to an alive voter with little lag.
pub fn i10_transferee(p: Proposed<'_>) -> Verdict {
    let StepKind::MoveLeader { to } = p.kind else {
        return Ok(());
    };
    if p.view.member(*to).is_some_and(may_lead) {
        Ok(())
    } else {
        Err(Reason::new(Code::NoTransferee)
            .member(*to)
            .maybe_site(p.view.site_of(*to))
            .numbers(0, TRANSFEREE_LAG))
    }
}

/// I11: without a linearizable read nothing is changed. A leader is known only through a read that was made just now.
pub fn i11_quorum_lost_hands_off(view: &View) -> Verdict {
    let now = arithmetic(view);
    if view.leader.is_some() && now.margin() >= 0 {
        return Ok(());
    }
    if let Some(reason) = witness::unmanaged(view).filter(|_| view.witness.is_some()) {
        return Err(reason);
    }
    // Without a leader no voter counts as alive, not even one that runs.
    let missing = view
        .voters()
        .filter(|m| !m.liveness.alive())
        .min_by_key(|m| m.liveness == Liveness::Unknown(Code::QuorumLost));
    let reason = Reason::new(Code::QuorumLost).numbers(now.alive as u64, now.quorum as u64);
    Err(match missing {
        Some(member) => reason.member(member.id).maybe_site(member.site()),
        None => reason,
    })
}

/// I12: the number of voters becomes even only if the next step, which makes it odd again, is possible.
pub fn i12_bounded_even_state(p: Proposed<'_>) -> Verdict {
    let n = p.view.voters().count();
    match p.kind {
        StepKind::Change(Promote { member }) if n % 2 == 1 => way_out_after_promotion(p, *member),
        // A removal from an odd number needs no more than I3 requires: a dead voter is followed by its replacement, a
        // scale-down by the next removal, for which all other voters are alive.
        StepKind::Change(Promote { .. } | Remove { .. } | AddLearner { .. } | UpdateUrl { .. })
        | StepKind::MoveLeader { .. }
        | StepKind::ActivateSpec { .. }
        | StepKind::Snapshot => Ok(()),
    }
}

fn way_out_after_promotion(p: Proposed<'_>, joins: MemberId) -> Verdict {
    let n = p.view.voters().count();
    if n >= p.desired.slots.len() {
        // The next step is the removal of the source: all others must be alive.
        let source = p.operation.source;
        let missing = p.view.voters().find(|m| Some(m.id) != source && !m.liveness.alive());
        if let Some(m) = missing {
            return Err(about(Code::EvenStateUnprepared, m));
        }
        if !everything_moves(p.view, p.desired) {
            return Ok(());
        }
        // If everything moves, the remaining slots are filled before that removal.
    }
    // The next step fills another slot: its agent is reachable and offers it.
    let taken = |slot: &crate::id::Slot| {
        p.view.members.iter().any(|m| m.slot.as_ref() == Some(slot) && (!m.learner || m.id == joins))
    };
    let open = p.desired.slots.iter().filter(|slot| !taken(slot));
    let ready = |slot: &&crate::id::Slot| {
        too_far(p.view, &slot.site).is_none()
            && p.view.reachable(&slot.site).is_some_and(|o| o.offers.iter().any(|offer| offer.slot == **slot))
    };
    let mut open = open.peekable();
    let Some(first) = open.peek().copied() else {
        return Ok(());
    };
    if open.any(|slot| ready(&slot)) {
        return Ok(());
    }
    if let Some(reason) = too_far(p.view, &first.site) {
        return Err(reason);
    }
    Err(Reason::new(Code::EvenStateUnprepared).site(&first.site))
}

/// I13: membership changes only on a stable cluster.
pub fn i13_freeze(p: Proposed<'_>) -> Verdict {
    let Proposed { view, desired, .. } = p;
    // The removal of a learner changes no quorum, and restarts wait for it.
    if matches!(p.kind, StepKind::Change(Remove { learner: true, .. })) {
        return rested(view);
    }
    if let Some(raised) = view.alarms.iter().find(|raised| !alarm::permits(view, **raised, p.kind)) {
        return Err(alarm::reason(view, *raised));
    }
    if view.leader_changes >= 2 {
        return Err(Reason::new(Code::LeaderUnstable).numbers(u64::from(view.leader_changes), 1));
    }
    if let Some(site) =
        view.sites.iter().find(|s| s.reachable() && s.observation.as_ref().is_some_and(|o| o.maintenance))
    {
        return Err(Reason::new(Code::MaintenanceRunning).site(&site.name));
    }
    i13_spec_drift(view, desired)?;
    fresh_matrix(view)?;
    rested(view)?;
    // Last, so that an exception for this alone hides no other condition.
    mixed_versions(view).map_or(Ok(()), |m| Err(about(Code::MixedVersions, m)))
}

fn rested(view: &View) -> Verdict {
    if view.since_change_ms < view.settle_ms {
        return Err(Reason::new(Code::TooSoon).numbers(view.since_change_ms, view.settle_ms));
    }
    Ok(())
}

/// An alive member that runs another minor than the others, or on which a downgrade is enabled.
pub fn mixed_versions(view: &View) -> Option<&MemberView> {
    let mut alive = view.members.iter().filter(|m| m.liveness.alive());
    let minor = |m: &MemberView| m.version.map(|v| (v.major, v.minor));
    let first = alive.clone().next().and_then(minor);
    alive.find(|m| minor(m) != first || m.downgrading)
}

/// The reachable agents of the effective spec's sites must hold the same spec.
pub fn i13_spec_drift(view: &View, desired: &Desired) -> Verdict {
    match agreement::differing(view, desired) {
        Some((site, difference)) => Err(Reason::new(difference).site(&site.name)),
        None => Ok(()),
    }
}

/// The connectivity report from every alive voter must be recent and complete: it has an entry for every listed voter.
fn fresh_matrix(view: &View) -> Verdict {
    for voter in view.voters().filter(|m| m.liveness.alive()) {
        let Some(site) = voter.site() else { continue };
        let row = view.site(site);
        let age = row.and_then(|s| s.age_ms).unwrap_or(u64::MAX);
        let complete = row.and_then(|s| s.observation.as_ref()).is_some_and(|o| {
            view.voters().all(|other| other.id == voter.id || o.link(other.id).is_some_and(|l| !l.stale))
        });
        if age >= crate::federation::view::REACHABLE_MS || !complete {
            return Err(about(Code::MatrixStale, voter).numbers(age, crate::federation::view::REACHABLE_MS));
        }
    }
    Ok(())
}

/// While there is a CORRUPT alarm etcd reports no member as ready.
pub fn is_ready(view: &View, m: &MemberView) -> bool {
    m.ready || view.alarms.iter().any(|raised| raised.kind == AlarmKind::Corrupt)
}

/// I15: the last step is complete: every alive voter returns the leader's list itself, a promoted one reports that it
/// is a voter and ready, and its data were compared once more (I9).
pub fn i15_settled(view: &View) -> Verdict {
    settled_without(view, None)
}

/// The same, whatever data a voter has that this step removes.
fn settled_without(view: &View, goes: Option<MemberId>) -> Verdict {
    let Some(list) = &view.list else {
        return Err(Code::QuorumLost.into());
    };
    for voter in view.voters().filter(|m| m.liveness.alive()) {
        if voter.list != Some(list.digest()) {
            return Err(about(Code::NotSettled, voter));
        }
        if voter.reports_learner == Some(true) || !is_ready(view, voter) {
            let link = super::links::explains(view, voter);
            return Err(link.unwrap_or_else(|| about(Code::PromotionNotSettled, voter)));
        }
    }
    if let Some(m) = view.divergent().find(|m| Some(m.id) != goes) {
        return Err(about(Code::DivergentData, m));
    }
    // Once per voter and leadership, also for those that were not promoted just now: the rule requires all alive
    // voters, and an intent without a change may have followed the promotion.
    let compared = |m: &MemberView| view.checks.iter().any(|c: &DataCheck| c.member == m.id && c.as_voter);
    let mut others =
        view.voters().filter(|m| m.liveness.alive() && view.leader != Some(m.id) && Some(m.id) != goes);
    match others.find(|m| !compared(m)) {
        Some(uncompared) => Err(about(Code::DataUnproven, uncompared)),
        None => Ok(()),
    }
}

/// I15 for a step. A new voter with different data violates it, or an old one that etcd names as corrupt, and the
/// removal of that voter is the remedy (rules I9 and I12).
fn settled(p: Proposed<'_>) -> Verdict {
    let goes = match p.kind {
        StepKind::Change(Remove { member, learner: false }) => Some(*member),
        _ => None,
    };
    let named = alarm::corrupt(p.view).map(|m| m.id);
    settled_without(p.view, goes.filter(|_| p.operation.kind.takes_back() || named == goes))
}

/// The last membership change, from the local record.
pub fn last_change(view: &View) -> Option<&LastChange> {
    view.site(&view.me)?.observation.as_ref()?.record.changed.as_deref()
}

/// The member of the last change, if that was a promotion.
pub fn last_promoted(view: &View) -> Option<MemberId> {
    match &last_change(view)?.kind {
        IntentKind::Change(Promote { member }) => Some(*member),
        IntentKind::Change(AddLearner { .. } | Remove { .. } | UpdateUrl { .. })
        | IntentKind::Void { .. }
        | IntentKind::ActivateSpec { .. } => None,
    }
}

/// I16: a peer URL changes only for a voter, with all other voters alive and the new URL verified from each of them.
/// The margin that the rule also requires follows from that.
pub fn i16_updates_are_for_voters(p: Proposed<'_>) -> Verdict {
    let StepKind::Change(UpdateUrl { member, peer_url }) = p.kind else {
        return Ok(());
    };
    let Some(m) = p.view.member(*member) else {
        return Err(Reason::new(Code::UpdateUnproven).member(*member));
    };
    if m.learner {
        return Err(about(Code::UpdateOfLearner, m));
    }
    if let Some(other) = p.view.voters().find(|other| other.id != m.id && !other.liveness.alive()) {
        return Err(about(Code::UpdateWhileDegraded, other));
    }
    let proven = p.desired.url_changes.iter().any(|(id, url, good)| *id == m.id && url == peer_url && *good);
    if proven { Ok(()) } else { Err(about(Code::UpdateUnproven, m)) }
}

/// An external member that may add itself again is removed only once it is declared lost.
pub fn stopped_first(p: Proposed<'_>) -> Verdict {
    let StepKind::Change(Remove { member, .. }) = p.kind else {
        return Ok(());
    };
    let kept =
        |m: &&MemberView| p.desired.adopt_mode != AdoptMode::Replace && m.external() && !m.liveness.dead();
    p.view.member(*member).filter(kept).map_or(Ok(()), |m| Err(about(Code::AdoptMemberRuns, m)))
}

/// I17: a recent verified backup before a voter is removed; off where no backups are made.
pub fn i17_backup_first(p: Proposed<'_>) -> Verdict {
    let (Some(limit), StepKind::Change(Remove { learner: false, .. })) = (p.desired.max_backup_age_s, p.kind)
    else {
        return Ok(());
    };
    let leader = p.view.leader.and_then(|id| p.view.member(id));
    match (backup::age_s(p.view), leader.filter(|leader| leader.external())) {
        (Some(age), _) if age <= limit => backup::restorable(p.view),
        // Only the agent of the leader takes backups.
        (_, Some(leader)) if p.view.voters().any(|m| wanted(p.desired, m) && may_lead(m)) => {
            Err(about(Code::LeaderInTheWay, leader))
        }
        (age, _) => Err(Reason::new(Code::BackupTooOld).numbers(age.unwrap_or(u64::MAX), limit)),
    }
}

#[cfg(test)]
mod tests;
