//! How a pending intent is resolved (docs/internals/agreement.md). Pure; before it asks, the executor has waited one
//! request timeout and read the linearizable list.

use std::sync::Arc;

use crate::federation::change::Change::{AddLearner, Promote, Remove, UpdateUrl};
use crate::federation::observed::{MemberList, RecordSummary};
use crate::federation::view::{Desired, Liveness, MemberView, View};
use crate::id::{MemberId, OpId, SiteName};
use crate::intent::{HeldIntent, Intent, IntentKind, IntentState};
use crate::membership::plan::judge_step;
use crate::membership::quorum::{arithmetic, quorum};
use crate::membership::safety;
use crate::membership::step::StepKind;
use crate::reason::{Code, Reason};

/// What may happen to one pending intent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Ending {
    /// Its effect is in the list.
    Applied,
    /// It never had its acknowledgements: other agents hold other steps under its number. No further proof is needed.
    Overtaken,
    /// It may be closed by a `Void`, if every executor then attests that it did not send.
    Voidable,
    /// The same operation again, under a new number.
    Again(IntentKind),
    /// A Void that cannot be proven: an executor may have sent what it closes. The closed step is resolved instead.
    Yields,
    /// Another closing step: a removed learner can never be promoted.
    Instead(IntentKind),
    /// The same operation again, after leadership has moved to this member: its target leads (rule I10).
    MoveFirst(MemberId),
    /// The same operation again, once there is a recent backup (rule I17).
    BackupFirst,
    /// Nothing may be done yet: the reason names the rule that blocks it.
    Wait(Reason),
}

/// The evidence for the decision.
#[derive(Debug, Clone, Copy)]
pub struct Evidence<'a> {
    /// The linearizable list, read after the wait.
    pub list: &'a MemberList,
    /// What each asked agent answered.
    pub records: &'a [(SiteName, Option<RecordSummary>)],
    /// A fresh view, without its pending intent.
    pub view: &'a View,
    /// The desired state.
    pub desired: &'a Desired,
}

/// Whether the list shows the effect of an intent.
pub fn effect_present(intent: &Intent, list: &MemberList) -> bool {
    match &intent.kind {
        IntentKind::Change(AddLearner { peer_url, .. }) => list.by_url(peer_url).is_some(),
        IntentKind::Change(Promote { member }) => list.get(*member).is_some_and(|m| !m.learner),
        IntentKind::Change(Remove { member, .. }) => list.get(*member).is_none(),
        IntentKind::Change(UpdateUrl { member, peer_url }) => {
            list.get(*member).is_some_and(|m| m.peer_url == *peer_url)
        }
        IntentKind::Void { .. } | IntentKind::ActivateSpec { .. } => false,
    }
}

/// Agents hold the activated spec as effective: it had its acknowledgements, even if no record has the intent.
fn is_effective(intent: &Intent, e: Evidence<'_>) -> bool {
    let IntentKind::ActivateSpec { generation, digest, .. } = &intent.kind else { return false };
    backed(e, |r| {
        let bound = r.uid == Some(intent.uid) && r.epoch == intent.epoch;
        bound && (r.generation, r.effective) == (*generation, Some(*digest))
    })
}

/// Decides how one pending intent is resolved.
pub fn ending(intent: &Intent, e: Evidence<'_>) -> Ending {
    if effect_present(intent, e.list) || is_effective(intent, e) {
        return Ending::Applied;
    }
    if overtaken(intent, e) {
        return Ending::Overtaken;
    }
    // A Void is only ever repeated: what it closes must not be forgotten with it.
    let void = matches!(intent.kind, IntentKind::Void { .. });
    if !void && intent.executors.iter().all(|site| not_sent(site, intent.op, e) || gone(site, e)) {
        return Ending::Voidable;
    }
    if is_unverified(intent, e) {
        return closed_by_others(intent, e);
    }
    match &intent.kind {
        IntentKind::Change(AddLearner { slot, .. }) => {
            // A late duplicate can only create a learner without a process: it is removed as an orphan. An add that is
            // not permitted now, or that etcd must refuse, is closed: it would block the step that removes the cause.
            let (alive, voters) = (arithmetic(e.view).alive, e.view.voters().count());
            let connected = voters == 1 || alive >= quorum(voters + 1);
            let again = e.desired.slots.contains(slot) && connected && judge(intent, e).is_ok();
            if again { Ending::Again(intent.kind.clone()) } else { Ending::Voidable }
        }
        IntentKind::Change(Promote { member }) => match e.list.get(*member) {
            None => Ending::Voidable, // a removed id can never be promoted
            Some(_) => promotion(intent, *member, e),
        },
        // It may have been promoted since: then this removes a voter.
        IntentKind::Change(Remove { member, learner: true }) => {
            let voter = e.list.get(*member).is_some_and(|m| !m.learner);
            let kind = IntentKind::Change(Remove { member: *member, learner: !voter });
            match judge_kind(&kind, intent, e) {
                Ok(()) => Ending::Again(kind),
                Err(reason) => Ending::Wait(reason),
            }
        }
        IntentKind::Void { .. } => {
            let attests = |site: &SiteName| not_sent(site, intent.op, e) || gone(site, e);
            let proven = intent.executors.iter().all(attests);
            if proven { Ending::Again(intent.kind.clone()) } else { Ending::Yields }
        }
        IntentKind::ActivateSpec { .. } => Ending::Again(intent.kind.clone()),
        IntentKind::Change(Remove { learner: false, .. }) => match judge(intent, e) {
            Ok(()) => Ending::Again(intent.kind.clone()),
            Err(reason) => cured(reason, e),
        },
        IntentKind::Change(UpdateUrl { .. }) => match judge(intent, e) {
            Ok(()) => Ending::Again(intent.kind.clone()),
            Err(_) => Ending::Voidable,
        },
    }
}

/// A step that only one site reports may be invented: a sent step had the acknowledgements of more agents, and they
/// remember it. Such a step is not repeated, unless it matches the desired state anyway.
fn is_unverified(intent: &Intent, e: Evidence<'_>) -> bool {
    let is_desired = match &intent.kind {
        // A learner may be removed at any time; a member that was one when the intent was made may be a voter by now.
        IntentKind::Change(Remove { member, .. }) => e.view.member(*member).is_none_or(|m| {
            let surplus = m.slot.as_ref().is_some_and(|slot| !e.desired.slots.contains(slot));
            m.learner || m.liveness.dead() || surplus
        }),
        IntentKind::ActivateSpec { digest, .. } => {
            let own = e.view.site(&e.view.me).and_then(|site| site.observation.as_ref()?.spec);
            let offered = e.desired.pending.iter().chain(&e.desired.retimed).map(|pending| pending.digest);
            offered.chain(own).any(|known| known == *digest)
        }
        IntentKind::Change(AddLearner { .. }) => false,
        // A learner may be promoted at any time, and only an offered URL is accepted (rule I16).
        IntentKind::Change(Promote { .. } | UpdateUrl { .. }) | IntentKind::Void { .. } => true,
    };
    !is_desired && !witnessed(intent, e)
}

/// Whether enough agents remember that they acknowledged exactly this step.
fn witnessed(intent: &Intent, e: Evidence<'_>) -> bool {
    backed(e, |r| r.intent.as_ref().is_some_and(|held| held.acknowledged(intent)))
}

/// An op never changes its step. Of several steps that are reported under one op the backed ones count, if any is.
pub fn credible(opens: &[Arc<Intent>], e: Evidence<'_>) -> Vec<Arc<Intent>> {
    let other =
        |open: &Intent| opens.iter().any(|o| o.op == open.op && !o.same_step(open) && witnessed(o, e));
    opens.iter().filter(|open| witnessed(open, e) || !other(open)).cloned().collect()
}

/// The sites whose readable record satisfies a condition.
pub fn sites_reporting(
    records: &[(SiteName, Option<RecordSummary>)],
    reports: impl Fn(&RecordSummary) -> bool,
) -> Vec<&SiteName> {
    let reported =
        records.iter().filter(|(_, record)| record.as_ref().is_some_and(|r| !r.missing && reports(r)));
    reported.map(|(site, _)| site).collect()
}

/// Whether more than one site reports it, or the local one: any other single report may be false.
pub fn confirmed(sites: &[&SiteName], me: &SiteName) -> bool {
    sites.len() > 1 || sites.contains(&me)
}

/// The same, or one site that hosts a quorum of the voters.
fn backed(e: Evidence<'_>, reports: impl Fn(&RecordSummary) -> bool) -> bool {
    let sites = sites_reporting(e.records, reports);
    confirmed(&sites, &e.view.me) || voters_at(e, &sites) >= quorum(e.view.voters().count())
}

fn voters_at(e: Evidence<'_>, sites: &[&SiteName]) -> usize {
    sites.iter().map(|site| e.view.voters_at(site)).sum()
}

/// A Void is sent to every agent that does not know of one yet. Its executors may attest. If they do not, the step is
/// overtaken as soon as enough agents hold the Void that never acknowledged what it closes.
fn closed_by_others(intent: &Intent, e: Evidence<'_>) -> Ending {
    let proven = matches!(intent.kind, IntentKind::Change(AddLearner { .. }));
    let open = proven || effective_nowhere(intent, e) || !known_to_all(intent, e);
    if open { Ending::Voidable } else { Ending::Wait(unresolved(intent)) }
}

/// An activation that no site has applied, as all report that could have. It is only announced to agents, and those
/// with a higher number ignore it. So it can be closed although its executor lost the record that would tell more.
fn effective_nowhere(intent: &Intent, e: Evidence<'_>) -> bool {
    let IntentKind::ActivateSpec { generation, .. } = &intent.kind else { return false };
    let before = |r: &RecordSummary| r.uid == Some(intent.uid) && r.generation < *generation;
    let reporting = sites_reporting(e.records, before);
    reached(intent, e).all(|site| reporting.contains(&site))
}

/// Every site that an activation is announced to.
fn reached<'a>(intent: &'a Intent, e: Evidence<'a>) -> impl Iterator<Item = &'a SiteName> {
    let joining = intent.spec.iter().flat_map(|spec| spec.clusters.iter().map(|cluster| &cluster.name));
    e.view.sites.iter().map(|site| &site.name).chain(joining)
}

/// Whether every agent that answered holds this step, or one that closes it: then another Void would reveal nothing.
pub fn known_to_all(intent: &Intent, e: Evidence<'_>) -> bool {
    let knows = |r: &RecordSummary| r.missing || r.intent.as_ref().is_some_and(|held| held.covers(intent.op));
    e.records.iter().filter_map(|(_, record)| record.as_ref()).all(knows)
}

/// Some refusals have a known remedy, as in a plan; for the others the intent waits.
fn cured(reason: Reason, e: Evidence<'_>) -> Ending {
    match safety::transferee(e.view, e.desired, reason.site.as_ref()) {
        Some(to) if reason.code == Code::LeaderInTheWay => Ending::MoveFirst(to.id),
        _ if reason.code == Code::BackupTooOld => Ending::BackupFirst,
        _ => Ending::Wait(reason),
    }
}

/// Repeats the promotion if I9 and I2 hold; removes the learner only if it is no longer alive; does neither while
/// another rule, or a proof that only needs time, blocks it.
fn promotion(intent: &Intent, member: MemberId, e: Evidence<'_>) -> Ending {
    match judge(intent, e) {
        Ok(()) => Ending::Again(intent.kind.clone()),
        Err(reason) if e.view.member(member).is_some_and(|m| m.liveness.alive()) => cured(reason, e),
        Err(_) => {
            let instead = IntentKind::Change(Remove { member, learner: true });
            match judge_kind(&instead, intent, e) {
                Ok(()) => Ending::Instead(instead),
                Err(reason) => Ending::Wait(reason),
            }
        }
    }
}

/// Whether a late copy of `open` changes nothing after `done`: it is the same step, or the promotion of a learner that
/// was removed.
pub fn pointless_after(open: &IntentKind, done: &IntentKind) -> bool {
    let removed = matches!((open, done),
        (IntentKind::Change(Promote { member }), IntentKind::Change(Remove { member: removed, .. })) if member == removed);
    open == done || removed
}

/// The same if its effect is already there, or the member that it concerns is not listed.
pub fn pointless(intent: &Intent, e: Evidence<'_>) -> bool {
    let gone = intent.kind.target().is_some_and(|member| e.list.get(member).is_none());
    gone || effect_present(intent, e.list) || is_effective(intent, e)
}

/// Whether one that would be repeated may end with the repetition of another one instead. A Void sends nothing, and
/// what it closes ends as well.
pub fn ends_with(open: &IntentKind, repeated: &IntentKind) -> bool {
    matches!(open, IntentKind::Void { .. }) || pointless_after(open, repeated)
}

/// The reason that names the site of the missing executor.
pub fn unresolved(intent: &Intent) -> Reason {
    let reason =
        Reason::new(Code::IntentUnresolved).maybe_site(intent.executors.first()).numbers(intent.seq.0, 0);
    match intent.kind.target() {
        Some(member) => reason.member(member),
        None => reason,
    }
}

fn judge(intent: &Intent, e: Evidence<'_>) -> Result<(), Reason> {
    judge_kind(&intent.kind, intent, e)
}

fn judge_kind(kind: &IntentKind, intent: &Intent, e: Evidence<'_>) -> Result<(), Reason> {
    match StepKind::again(kind) {
        Some(kind) => judge_step(e.view, e.desired, &kind, intent.operation),
        None => Ok(()),
    }
}

/// Another op is applied under an equal or higher number; or so many voters' agents hold other ops under such numbers,
/// without ever having acknowledged this one, that too few are left to acknowledge it.
fn overtaken(intent: &Intent, e: Evidence<'_>) -> bool {
    // What a Void closes ends with it: an agent that missed the Void need not prove that again.
    let voided = |held: &HeldIntent| {
        held.state == IntentState::Applied && matches!(held.intent.kind, IntentKind::Void { .. })
    };
    let other = |held: &HeldIntent| {
        held.intent.op != intent.op
            && held.intent.seq >= intent.seq
            && held.intent.epoch == intent.epoch
            && if held.open() {
                !held.before.iter().any(|b| b.op == intent.op)
            } else {
                !held.covers(intent.op) || voided(held)
            }
    };
    let held = |record: &RecordSummary| record.intent.as_ref().is_some_and(|held| other(held));
    let applied =
        |r: &RecordSummary| r.intent.as_ref().is_some_and(|held| held.state == IntentState::Applied);
    // The op needs a quorum of the list that it names. Under another list the two quorums have to overlap.
    let voters = e.view.voters().count();
    let same = intent.list == e.list.digest();
    let enough = if same { voters + 1 - quorum(voters) } else { quorum(voters) };
    voters_at(e, &sites_reporting(e.records, held)) >= enough || backed(e, |r| applied(r) && held(r))
}

/// Its agent answered and reports that it did not send.
fn not_sent(site: &SiteName, op: OpId, e: Evidence<'_>) -> bool {
    let record = e.records.iter().find(|(name, _)| name == site).and_then(|(_, record)| record.as_ref());
    record.is_some_and(|r| {
        !r.missing && r.intent.as_ref().is_some_and(|held| held.covers(op) && !held.sent_by_me)
    })
}

/// All members of an executor's site are dead or removed: it sent to its local member only, and what that one proposed
/// is in the list by now, or never will be.
fn gone(site: &SiteName, e: Evidence<'_>) -> bool {
    gone_if(site, e, |_| true)
}

/// The same, if a condition holds for each of them.
fn gone_if(site: &SiteName, e: Evidence<'_>, holds: impl Fn(&MemberView) -> bool) -> bool {
    e.view.members.iter().filter(|m| m.site() == Some(site)).all(|m| m.liveness.dead() && holds(m))
}

/// After the acknowledgements of a closing proposal: whether every executor of a closed op attested "not sent" and
/// stored the higher number, or is gone. `closing` is the proposal.
///
/// # Errors
/// `IntentUnresolved` with the executor's site.
pub fn closed_permanently(
    intent: &Intent,
    closing: &Intent,
    acks: &[(SiteName, bool)],
    e: Evidence<'_>,
) -> Result<(), Reason> {
    if overtaken(intent, e) { Ok(()) } else { attested(intent, closing, acks, e) }
}

/// Whether every executor of an intent attested "not sent" with its acknowledgement, or is gone. The executors of a
/// Void are those of the intents that it closes. An executor that only the operator declared lost is gone if `closing`
/// names it: then the agents that acknowledged `closing` have the same declaration in their CRs.
///
/// # Errors
/// `IntentUnresolved` with the executor's site.
pub fn attested(
    intent: &Intent,
    closing: &Intent,
    acks: &[(SiteName, bool)],
    e: Evidence<'_>,
) -> Result<(), Reason> {
    let agreed =
        |m: &MemberView| m.liveness != Liveness::DeadDeclared || closing.lost_members.contains(&m.id);
    let attests =
        |site: &SiteName| acks.iter().any(|(name, sent)| name == site && !sent) || gone_if(site, e, agreed);
    let acked = |name: &SiteName| acks.iter().any(|(site, _)| site == name);
    let proven = |step: &Intent| {
        matches!(step.kind, IntentKind::Change(AddLearner { .. }))
            || pointless(step, e)
            || (effective_nowhere(step, e) && reached(step, e).all(acked))
    };
    // An attestation is needed only for what may still take effect.
    let void = matches!(intent.kind, IntentKind::Void { .. });
    let steps: Vec<&Intent> =
        if void { intent.closed.iter().map(AsRef::as_ref).collect() } else { vec![intent] };
    let missed = |site: &&SiteName| {
        let mut own = steps.iter().filter(|step| step.executors.contains(site)).peekable();
        !attests(site) && (own.peek().is_none() || !own.all(|step| proven(step)))
    };
    match intent.executors.iter().find(missed) {
        None => Ok(()),
        Some(site) => Err(unresolved(intent).site(site)),
    }
}
