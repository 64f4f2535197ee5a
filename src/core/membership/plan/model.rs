//! The whole plan, for display: the planner on a model in which every step succeeds.

use std::sync::Arc;

use super::next;
use crate::federation::change::Change::{AddLearner, Promote, Remove, UpdateUrl};
use crate::federation::member::EtcdOptions;
use crate::federation::observed::{DataCheck, Link, ListedMember, MemberList, SiteObservation, SlotOffer};
use crate::federation::view::{Desired, LearnerTrack, Liveness, MemberView, SiteView, Space, Update, View};
use crate::id::{IncarnationId, MemberId, PeerUrl, Revision, SiteName, Slot};
use crate::intent::LastChange;
use crate::membership::links::at_risk;
use crate::membership::quorum::Domain;
use crate::membership::safety;
use crate::membership::step::{Decision, Step, StepKind};
use crate::reason::{Code, Reason};

/// One line of a plan.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Planned {
    /// The step.
    pub step: Step,
    /// What the step waits for now; empty = it can be taken as soon as the previous one is settled.
    pub waits: Vec<Reason>,
    /// The slot of the member that it concerns.
    pub place: Option<Slot>,
    /// That member is not listed yet: its id in the step is a placeholder.
    pub invented: bool,
    /// What users should know of the state after it.
    pub remarks: Vec<Remark>,
}

/// What users should know of the state between two steps.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Remark {
    /// The number of voters is even (rule I12).
    EvenState(usize),
    /// The loss of any of these sites would stop writes.
    AtRisk(Vec<Domain>),
}

impl std::fmt::Display for Remark {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::EvenState(voters) => {
                write!(
                    f,
                    "I12: {voters} voters survive no more losses than {}; left as soon as possible",
                    voters - 1
                )
            }
            Self::AtRisk(sites) => {
                let names: Vec<String> = sites.iter().map(ToString::to_string).collect();
                let any = if names.len() == 1 { "" } else { "any of " };
                write!(f, "QuorumAtRisk: the loss of {any}{} would stop writes", names.join(", "))
            }
        }
    }
}

fn remarks(model: &View, step: &Step) -> Vec<Remark> {
    let moves_voters = matches!(step.kind, StepKind::Change(Promote { .. } | Remove { learner: false, .. }));
    if !moves_voters {
        return Vec::new();
    }
    let n = model.voters().count();
    let risky: Vec<Domain> = at_risk(model, false).into_iter().map(|(domain, _)| domain).collect();
    let even = n.is_multiple_of(2).then_some(Remark::EvenState(n));
    even.into_iter().chain((!risky.is_empty()).then_some(Remark::AtRisk(risky))).collect()
}

/// An upper bound for plans: the longest sensible one (5 voters from two sites to two others) has about 40 steps.
const MAX_STEPS: usize = 64;

/// `next`, iterated on a model in which every step succeeds, every wait ends, and every site that is reachable, or was
/// never asked before, does its part: for display.
pub fn plan(view: &View, desired: &Desired) -> (Vec<Planned>, Decision) {
    let mut model = view.clone();
    let mut desired = desired.clone();
    let mut steps = Vec::new();
    let mut waits: Vec<Reason> = next(view, &desired).reason().cloned().into_iter().collect();
    // Any site may ask what will happen, not only the executor.
    model.own_leads = model.leader.is_some();
    // Restarts have their own lines (`crate::progress`).
    for m in &mut model.members {
        (m.space.volume, m.restart) = (None, false);
    }
    desired.update = Update::default();
    for options in model.members.iter_mut().filter_map(|m| m.options.as_mut()) {
        // A refused quota stays the end of the plan.
        *options = EtcdOptions {
            version: desired.options.version.clone(),
            quota_bytes: options.quota_bytes,
            ..desired.options.beside(options)
        };
    }
    loop {
        settle(&mut model, &mut desired);
        match next(&model, &desired) {
            Decision::Step(step) if steps.len() < MAX_STEPS => {
                let target = step.kind.target();
                let place = match &step.kind {
                    StepKind::Change(AddLearner { slot, .. }) => Some(slot.clone()),
                    _ => target.and_then(|id| model.member(id)).and_then(|m| m.slot.clone()),
                };
                apply(&mut model, &mut desired, &step);
                steps.push(Planned {
                    waits: std::mem::take(&mut waits),
                    place,
                    invented: target.is_some_and(|id| view.member(id).is_none()),
                    remarks: remarks(&model, &step),
                    step: *step,
                });
            }
            Decision::Wait(reason) if assume(&mut model, &desired, &reason) => {
                if !waits.contains(&reason) {
                    waits.push(reason);
                }
            }
            end => return (steps, end),
        }
    }
}

/// Lets another site do what the plan waits for: hold the new spec, offer its slot. A site that has become unreachable
/// does nothing. True if the model changed.
fn assume(model: &mut View, desired: &Desired, reason: &Reason) -> bool {
    match reason.code {
        Code::ActivationPending | Code::SpecDrift => {
            let own = model.site(&model.me).and_then(|site| site.observation.as_ref()?.spec);
            let Some(digest) = desired.pending.as_ref().map(|pending| pending.digest).or(own) else {
                return false;
            };
            let mut sites: Vec<SiteName> = model.voters().filter_map(|m| m.site().cloned()).collect();
            sites.extend(desired.slots.iter().map(|slot| slot.site.clone()));
            sites.extend(desired.pending.iter().flat_map(|pending| pending.sites.iter().cloned()));
            let mut moved = false;
            for site in sites {
                if let Some(o) = willing(model, &site).filter(|o| o.spec != Some(digest)) {
                    o.spec = Some(digest);
                    moved = true;
                }
            }
            moved
        }
        Code::SlotNotReady | Code::EvenStateUnprepared => {
            let taken = |slot: &&Slot| model.members.iter().any(|m| m.slot.as_ref() == Some(*slot));
            let open = desired.slots.iter().filter(|slot| Some(&slot.site) == reason.site.as_ref());
            let open: Vec<Slot> = open.filter(|slot| !taken(slot)).cloned().collect();
            let mut moved = false;
            for slot in open {
                let offered = |o: &&mut SiteObservation| o.offers.iter().any(|offer| offer.slot == slot);
                if let Some(o) = willing(model, &slot.site).filter(|o| !offered(o)) {
                    let (peer_url, incarnation) = (PeerUrl("".into()), IncarnationId(0));
                    o.offers.push(SlotOffer { slot, peer_url, incarnation });
                    moved = true;
                }
            }
            moved
        }
        Code::PeerRootsUnread | Code::RestartPausesWrites => {
            let Some(m) = model.members.iter_mut().find(|m| Some(m.id) == reason.member) else {
                return false;
            };
            m.options.take().is_some()
        }
        _ => false,
    }
}

/// The observation of a site that will do its part; none for one that has become unreachable.
fn willing<'a>(model: &'a mut View, name: &SiteName) -> Option<&'a mut SiteObservation> {
    let known = model.sites.iter().position(|site| site.name == *name);
    let at = known.unwrap_or_else(|| {
        model.sites.push(SiteView { name: name.clone(), age_ms: None, observation: None });
        model.sites.len() - 1
    });
    let site = model.sites.get_mut(at)?;
    if site.age_ms.is_some() && !site.reachable() {
        return None;
    }
    site.age_ms = Some(site.age_ms.unwrap_or(0));
    let observation = site.observation.get_or_insert_with(|| Arc::new(SiteObservation::empty(name.clone())));
    Some(Arc::make_mut(observation))
}

/// Lets everything happen that only needs time. Which members are alive stays as it is.
fn settle(model: &mut View, desired: &mut Desired) {
    model.since_change_ms = model.settle_ms; // enough for I13, too little for a roll-back
    desired.restarting = None;
    model.freed.clear();
    model.backing_off.clear();
    model.open = None;
    let list = model.members.iter().map(|m| ListedMember {
        id: m.id,
        name: if m.named { "named".into() } else { "".into() },
        peer_url: m.peer_url.clone(),
        learner: m.learner,
    });
    let list = MemberList::new(list.collect());
    let digest = list.digest();
    model.list = Some(list);
    for member in model.members.iter_mut().filter(|m| m.liveness.alive()) {
        member.list = Some(digest);
        member.reports_learner = Some(member.learner);
        member.ready = true;
    }
    let voters: Vec<(MemberId, bool)> = model.members.iter().map(|m| (m.id, m.learner)).collect();
    for (member, learner) in voters {
        if !model.checks.iter().any(|c| c.member == member && c.as_voter != learner) {
            model.checks.push(DataCheck {
                member,
                revision: Revision(1),
                equal: true,
                as_voter: !learner,
                was_equal: false,
                other: None,
            });
        }
        let linked = model.members.iter().filter(|m| m.liveness.alive()).map(|m| m.id).collect::<Vec<_>>();
        complete_rows(model, &linked);
    }
    model.learner = model.members.iter().find(|m| m.learner && m.liveness.alive()).map(|m| LearnerTrack {
        member: m.id,
        good_samples: safety::GOOD_SAMPLES,
        good_ms: safety::PROVEN_MS,
        stalled_ms: 0,
    });
}

fn complete_rows(model: &mut View, members: &[MemberId]) {
    for site in &mut model.sites {
        let Some(observation) = &mut site.observation else {
            continue;
        };
        for member in members {
            if observation.link(*member).is_none() {
                let (good_ms, us) = (safety::PROVEN_MS, 1);
                let link = Link {
                    member: *member,
                    misses: 0,
                    good_ms,
                    rtt_us: us,
                    least_us: us,
                    stale: false,
                    refuses_new: false,
                    unreliable: None,
                };
                Arc::make_mut(observation).links.push(link);
            }
        }
    }
}

/// The model after a step that succeeded.
fn apply(model: &mut View, desired: &mut Desired, step: &Step) {
    match &step.kind {
        StepKind::Change(AddLearner { slot, peer_url, incarnation }) => {
            let id = MemberId(model.members.iter().map(|m| m.id.0).max().unwrap_or(0).wrapping_add(1));
            model.members.push(MemberView {
                id,
                peer_url: peer_url.clone(),
                slot: Some(slot.clone()),
                learner: true,
                named: true,
                liveness: Liveness::Alive,
                lag: Some(0),
                list: None,
                reports_learner: Some(true),
                ready: true,
                downgrading: false,
                storage: None,
                version: model.members.first().and_then(|m| m.version),
                certificates_good: true,
                incarnation: Some(*incarnation),
                linked_ms: safety::PROVEN_MS,
                options: Some(desired.options.clone()),
                moves_to: None,
                restart: false,
                admitted: false,
                tiebreaker: desired.tiebreakers.contains(&slot.site),
                space: Space::default(),
            });
        }
        StepKind::Change(Promote { member }) => {
            if let Some(m) = model.members.iter_mut().find(|m| m.id == *member) {
                m.learner = false;
            }
        }
        StepKind::Change(Remove { member, .. }) => {
            model.members.retain(|m| m.id != *member);
            model.checks.retain(|c| c.member != *member);
        }
        StepKind::Change(UpdateUrl { member, .. }) => {
            desired.url_changes.retain(|(id, _, _)| id != member);
        }
        StepKind::MoveLeader { to } => {
            model.leader = Some(*to);
            // The agent of the next leader measures again which voter should lead.
            desired.leader = None;
        }
        StepKind::ActivateSpec { generation, .. } => {
            desired.generation = *generation;
            if let Some(pending) = desired.pending.take() {
                desired.slots = pending.slots;
                for member in model.members.iter_mut().filter(|member| !member.external()) {
                    member.tiebreaker = member.site().is_some_and(|site| pending.tiebreakers.contains(site));
                }
                desired.tiebreakers = pending.tiebreakers;
                desired.allow_single_voter = pending.allow_single_voter;
            }
            desired.retimed = None;
        }
        StepKind::Snapshot => {
            for site in &mut model.sites {
                if let Some(o) = &mut site.observation {
                    Arc::make_mut(o).backup_age_s = Some(0);
                }
            }
        }
    }
    remember(model, step);
}

/// The local record would hold the step as its last change: replacements are recognised by it.
fn remember(model: &mut View, step: &Step) {
    let Some(kind) = step.kind.intent().filter(|_| step.kind.changes_membership()) else {
        return;
    };
    let me = model.me.clone();
    let own = model.sites.iter_mut().find(|s| s.name == me).and_then(|s| s.observation.as_mut());
    if let Some(observation) = own {
        let change = LastChange { kind, operation: step.operation };
        Arc::make_mut(&mut Arc::make_mut(observation).record).changed = Some(Arc::new(change));
    }
}
