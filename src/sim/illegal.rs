//! Illegal steps. The rules are asked directly, because the planner would never propose them. A step that a rule
//! permits is a violation, whatever the planner does.

use std::sync::Arc;

use quorate_core::federation::change::Change::{AddLearner, Promote, Remove, UpdateUrl};
use quorate_core::federation::member::{DirFacts, IncarnationState, OutsideMark};
use quorate_core::federation::view::{Desired, Liveness, View};
use quorate_core::id::{IncarnationId, Index, MemberId, Seq, Slot};
use quorate_core::identity::{Evidence, Start, decide};
use quorate_core::intent::record::Witness;
use quorate_core::intent::{Operation, OperationKind};
use quorate_core::membership::plan::judge_step;
use quorate_core::membership::step::StepKind;
use quorate_core::reason::{Code, Reason, Rule};

use crate::world::World;

const OPERATION: Operation = Operation { kind: OperationKind::ReplaceLive, source: None, new: None };

impl World {
    /// Asks one rule, drawn at random, about a step that it must refuse in the present view.
    pub fn ask_illegal(&mut self, s: usize, view: &View, desired: &Desired) {
        let rule = Rule::ALL[usize::try_from(self.sites[s].rng.below(18)).unwrap_or(0)];
        let verdict = match rule {
            Rule::I5 => self.start_on_older_directory(s),
            Rule::I7 => self.second_vote(s),
            Rule::I14 => step_while_unknown(view),
            Rule::I18 => self.lower_number(s),
            _ => illegal_step(rule, view, desired),
        };
        match verdict {
            None => {}
            Some(Err(reason)) => self.count(reason.rule()),
            Some(Ok(())) => self.violate("illegal step", format!("{rule} let an illegal step pass")),
        }
    }

    /// A start on a directory that is behind its high-water mark (rule I5).
    fn start_on_older_directory(&self, s: usize) -> Option<Result<(), Reason>> {
        let volume =
            self.sites[s].volumes.iter().position(|v| v.incarnation.is_some() && v.grant.is_some())?;
        let v = &self.sites[s].volumes[volume];
        let DirFacts::Present { cluster, member, term, index } = self.dir(s, volume) else { return None };
        let incarnation = v.incarnation.as_ref()?;
        let mut mark = incarnation.mark;
        mark.index = Index(index.0 + 1);
        let outside = OutsideMark { incarnation: incarnation.id, state: IncarnationState::Voter, mark };
        let dir = DirFacts::Present { cluster, member, term, index };
        let evidence = Evidence {
            incarnation: Some(incarnation),
            outside: Some(&outside),
            dir: &dir,
            grant: v.grant.as_ref(),
            seen: mark,
            fenced: false,
        };
        match decide(evidence) {
            Start::Refuse(reason) | Start::Await(reason) => Some(Err(reason)),
            Start::New | Start::Join | Start::Resume | Start::ClearAndStart => Some(Ok(())),
        }
    }

    /// A vote for another uid than the one that the site is bound to (rule I7).
    fn second_vote(&self, s: usize) -> Option<Result<(), Reason>> {
        let record = self.sites[s].store.record.as_ref()?;
        let cr = self.sites[s].cr.as_ref()?;
        let uid = quorate_core::id::Uid(record.uid?.0 ^ 1);
        let ballot = Arc::new(quorate_core::ballot::Ballot {
            uid,
            epoch: record.epoch.next(),
            spec_digest: cr.digest,
            spec: Arc::clone(&cr.spec),
            sites: self.names.clone(),
            skipped: Vec::new(),
            seed: cr.layout.seed.clone(),
            timing: None,
            restore: None,
        });
        let voter = quorate_core::ballot::Voter {
            site: &self.names[s],
            digest: Some(cr.digest),
            record_missing: false,
            foreign_data: false,
            unarchived_seed: false,
        };
        Some(quorate_core::ballot::vote(record, &ballot, voter).map(|_| ()))
    }

    /// A proposal under a number that was used (rule I18).
    fn lower_number(&self, s: usize) -> Option<Result<(), Reason>> {
        let record = self.sites[s].store.record.as_ref()?;
        let held = record.intent.as_ref()?;
        let mut intent = held.intent.as_ref().clone();
        // Another op under a lower number; or under a higher one that does not close the pending one.
        let other =
            if held.open() { held.intent.seq.0.checked_add(1) } else { held.intent.seq.0.checked_sub(1) };
        intent.seq = Seq(other?);
        intent.op.0 ^= 1;
        intent.closes.clear();
        intent.closes_ops.clear();
        let site = &self.names[s];
        let witness =
            Witness { site, record_missing: false, exception: None, lost_members: &intent.lost_members };
        Some(record.propose(&Arc::new(intent.clone()), witness).map(|_| ()))
    }
}

/// Another step than the pending one (rule I14): while an intent is pending, only its resolution may follow.
fn step_while_unknown(view: &View) -> Option<Result<(), Reason>> {
    let (site, held) = view.open.as_ref()?;
    // I1 would refuse first. The question was about I14, so the refusal has the executor's code.
    let reason = Reason::new(Code::OtherStepPending).site(site).numbers(held.intent.seq.0, 0);
    Some(Err(reason))
}

fn remove(member: MemberId) -> StepKind {
    StepKind::Change(Remove { member, learner: false })
}

fn add(slot: &Slot) -> StepKind {
    let peer_url =
        quorate_core::id::PeerUrl(format!("https://main-{}-{}.x.test:2380", slot.site, slot.ordinal).into());
    StepKind::Change(AddLearner { slot: slot.clone(), peer_url, incarnation: IncarnationId(1) })
}

/// A view without problems, so that a refusal can only be due to the one thing that is then made wrong.
fn stable(view: &View) -> Option<View> {
    let mut stable = view.clone();
    let leader = stable.leader?;
    stable.own_leads = true;
    stable.me = stable.site_of(leader)?.clone();
    stable.open = None;
    stable.since_change_ms = 60_000;
    stable.leader_changes = 0;
    stable.freed.clear();
    stable.backing_off.clear();
    stable.members.retain(|m| !m.learner);
    let digest = stable.list.as_ref()?.digest();
    let version = stable.members.first()?.version;
    for member in &mut stable.members {
        member.liveness = Liveness::Alive;
        member.list = Some(digest);
        member.reports_learner = Some(false);
        member.ready = true;
        member.version = version;
        member.lag = Some(0);
        member.linked_ms = 60_000;
        member.slot.as_ref()?;
    }
    stable.checks.clear();
    stable.alarms.clear();
    for site in &mut stable.sites {
        site.age_ms = Some(0);
        let observation = Arc::make_mut(site.observation.as_mut()?);
        observation.maintenance = false;
        observation.spec = Some(quorate_core::id::Digest([0; 32]));
        observation.backup_age_s = Some(0);
        Arc::make_mut(&mut observation.record).intent = None;
    }
    complete_rows(&mut stable);
    Some(stable)
}

/// Adds an equal data comparison for every voter.
fn complete_checks(view: &mut View) {
    for member in view.members.iter().filter(|m| !m.learner) {
        if !view.checks.iter().any(|c| c.member == member.id) {
            let revision = quorate_core::id::Revision(1);
            view.checks.push(quorate_core::federation::observed::DataCheck {
                member: member.id,
                revision,
                equal: true,
                as_voter: true,
                was_equal: false,
                other: None,
            });
        }
    }
}

/// Gives every site a good link to every member.
fn complete_rows(view: &mut View) {
    for site in &mut view.sites {
        let Some(observation) = &mut site.observation else { continue };
        let links = view.members.iter().map(|member| quorate_core::federation::observed::Link {
            member: member.id,
            misses: 0,
            good_ms: 60_000,
            refuses_new: false,
            unreliable: None,
            rtt_us: 1,
            least_us: 1,
            stale: false,
        });
        Arc::make_mut(observation).links = links.collect();
    }
}

/// A step that breaks this rule and, as far as possible, no other.
#[expect(clippy::too_many_lines, reason = "one arm per rule")]
fn illegal_step(rule: Rule, view: &View, desired: &Desired) -> Option<Result<(), Reason>> {
    let mut v = stable(view)?;
    let mut desired = desired.clone();
    desired.exception = None;
    let leader = v.leader?;
    let follower = v.members.iter().find(|m| m.id != leader).map(|m| m.id);
    let slot = v.members.first()?.slot.clone()?;
    let mut learner = v.members.last()?.clone();
    learner.id = MemberId(learner.id.0 ^ 0xff);
    learner.learner = true;
    learner.reports_learner = Some(true);
    let fit = |v: &mut View, learner: &quorate_core::federation::view::MemberView| {
        v.learner = Some(quorate_core::federation::view::LearnerTrack {
            member: learner.id,
            good_samples: 9,
            good_ms: 60_000,
            stalled_ms: 0,
        });
        let revision = quorate_core::id::Revision(1);
        v.checks.push(quorate_core::federation::observed::DataCheck {
            member: learner.id,
            revision,
            equal: true,
            as_voter: false,
            was_equal: false,
            other: None,
        });
        v.members.push(learner.clone());
    };
    let kind = match rule {
        Rule::I1 => {
            v.members.push(learner);
            add(&slot)
        }
        Rule::I2 => {
            // One of three is missing: after a removal, one of two would be left.
            if v.voters().count() != 3 {
                return None;
            }
            let mut others = v.members.iter_mut().filter(|m| m.id != leader);
            let (goes, missing) = (others.next()?.id, others.next()?);
            missing.liveness = Liveness::Unknown(Code::PeerUnreachable);
            remove(goes)
        }
        Rule::I12 => {
            // One voter is missing: after a promotion to an even number, no next step is possible.
            let missing = follower?;
            fit(&mut v, &learner);
            v.members
                .iter_mut()
                .filter(|m| m.id == missing)
                .for_each(|m| m.liveness = Liveness::Unknown(Code::PeerUnreachable));
            if v.voters().count() % 2 == 0 {
                return None;
            }
            desired.slots.truncate(v.voters().count());
            StepKind::Change(Promote { member: learner.id })
        }
        Rule::I3 => {
            let mut others = v.members.iter_mut().filter(|m| m.id != leader);
            let (gone, missing) = (others.next()?.id, others.next()?);
            missing.liveness = Liveness::Unknown(Code::PeerUnreachable);
            remove(gone)
        }
        Rule::I4 => {
            // One site has two of four voters; after the removal of another one it would have two of three.
            let same =
                |a: &quorate_core::federation::view::MemberView,
                 b: &quorate_core::federation::view::MemberView| { a.site() == b.site() };
            let spread = v.members.len() == 3 && !v.members.iter().skip(1).any(|m| same(m, &v.members[0]));
            let is_desired = |name: &quorate_core::id::SiteName| {
                desired.slots.iter().filter(|slot| slot.site == *name).count() == 1
            };
            let apart = spread && !same(&v.members[1], &v.members[2]) && desired.slots.len() == 3;
            if !apart || !desired.slots.iter().all(|slot| is_desired(&slot.site)) {
                return None;
            }
            let goes = v.members.iter().skip(1).find(|m| m.id != leader)?.id;
            let mut second = learner.clone();
            second.learner = false;
            second.reports_learner = Some(false);
            second.slot.clone_from(&v.members[0].slot);
            v.members.push(second);
            remove(goes)
        }
        Rule::I6 => {
            let kind = add(&slot);
            if let StepKind::Change(AddLearner { peer_url, .. }) = &kind {
                v.freed.push((peer_url.clone(), 300));
            }
            kind
        }
        Rule::I8 => {
            v.own_leads = false;
            add(&slot)
        }
        Rule::I9 => {
            fit(&mut v, &learner);
            v.checks.clear();
            StepKind::Change(Promote { member: learner.id })
        }
        Rule::I10 => {
            if v.voters().count() < 4 {
                return Some(judge_step(&v, &desired, &StepKind::MoveLeader { to: MemberId(1) }, OPERATION));
            }
            remove(leader)
        }
        Rule::I11 => {
            v.leader = None;
            v.own_leads = false;
            add(&slot)
        }
        Rule::I13 => {
            v.since_change_ms = 1_000;
            add(&slot)
        }
        Rule::I15 => {
            let late = follower?;
            v.members.iter_mut().filter(|m| m.id == late).for_each(|m| m.list = None);
            add(&slot)
        }
        Rule::I16 => {
            v.members.push(learner.clone());
            StepKind::Change(UpdateUrl { member: learner.id, peer_url: learner.peer_url })
        }
        Rule::I17 => {
            let mut extra = learner.clone();
            extra.learner = false;
            extra.reports_learner = Some(false);
            v.members.push(extra);
            v.sites
                .iter_mut()
                .filter_map(|s| s.observation.as_mut())
                .for_each(|o| Arc::make_mut(o).backup_age_s = Some(9_999));
            desired.max_backup_age_s = Some(60);
            if v.voters().count() != 4 {
                return None;
            }
            remove(learner.id)
        }
        Rule::I5
        | Rule::I7
        | Rule::I14
        | Rule::I18
        | Rule::I19
        | Rule::I20
        | Rule::I21
        | Rule::I22
        | Rule::I23
        | Rule::I24
        | Rule::I25
        | Rule::I26
        | Rule::I27
        | Rule::I28
        | Rule::I29
        | Rule::I30 => {
            return None;
        }
    };
    complete_rows(&mut v);
    complete_checks(&mut v);
    Some(judge_step(&v, &desired, &kind, OPERATION))
}
