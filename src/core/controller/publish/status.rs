//! The status of a federation, for users and other programs: the `.status` of the CR and the JSON API.

use crate::condition::{
    self, Condition, ConditionStatus, ConditionType, HibernatedStatus, MemberStatus, SiteStatus, Status,
    TimingStatus,
};
use crate::controller::Names;
use crate::federation::member::{IncarnationState, Process};
use crate::federation::observed::{AgedObservation, AlarmKind, LocalMember, SiteObservation};
use crate::federation::status::RestartsStatus;
use crate::federation::view::{Desired, MemberView, SiteView, View};
use crate::federation::witness;
use crate::id::{Generation, MemberId, SiteName};
use crate::intent::record::Record;
use crate::membership::quorum::{Arithmetic, arithmetic, quorum};
use crate::membership::step::Decision;
use crate::membership::{hibernation, plan};
use crate::reason::{Code, Reason};
use crate::{backup, progress, recovery, timing};

/// The status before the first observation.
pub(super) fn blank(names: &Names) -> Status {
    Status {
        namespace: names.federation.namespace.to_string(),
        name: names.federation.name.to_string(),
        observed_from: names.site.to_string(),
        decision: "pending first observation".to_owned(),
        ..Status::default()
    }
}

fn from_record(names: &Names, record: &Record) -> Status {
    let held = record.intent.as_ref();
    let effective = record.effective.as_ref().map(|e| &e.spec);
    let spec = effective.or_else(|| record.vote.as_ref().map(|ballot| &ballot.spec));
    let timing = spec.map(|spec| {
        let (heartbeat_ms, election_ms) = timing::timers(spec, record.timing());
        let rtt_ms = record.timing().filter(|_| timing::is_auto(spec)).map(|timing| timing.rtt_ms);
        TimingStatus { heartbeat_ms, election_ms, rtt_ms }
    });
    Status {
        timing,
        uid: record.uid,
        epoch: record.epoch,
        generation: record.effective.as_ref().map_or(Generation(0), |e| e.generation),
        digest: record.effective.as_ref().map(|e| e.digest),
        cluster_id: record.seeded.map(|s| s.cluster.to_string()),
        intent: held.map(|h| format!("{} ({:?}, number {})", h.intent.kind, h.state, h.intent.seq)),
        operation: held.filter(|h| h.open()).map(|h| h.intent.operation.to_string()),
        ..blank(names)
    }
}

/// A federation that is not bootstrapped yet.
pub(super) fn not_bootstrapped(
    names: &Names,
    record: &Record,
    expected: &[SiteName],
    observations: &[(SiteName, AgedObservation)],
    waits: Option<&Reason>,
) -> Status {
    let site = |name: &SiteName| {
        let found =
            observations.iter().find(|(n, h)| n == name && h.age_ms < crate::federation::view::REACHABLE_MS);
        SiteStatus {
            name: name.to_string(),
            reachable: found.is_some(),
            spec_digest: found.and_then(|(_, h)| h.observation.spec).map(|d| d.to_string()),
        }
    };
    let (reason, message) = match waits {
        Some(reason) => (reason.code.name(), reason.to_string()),
        None => ("Bootstrapping", "the first member is being started".to_owned()),
    };
    let condition = |kind, status| Condition::new(kind, status, reason, message.clone());
    Status {
        conditions: vec![
            condition(ConditionType::Ready, ConditionStatus::False),
            condition(ConditionType::Quorate, ConditionStatus::False),
            condition(ConditionType::Progressing, ConditionStatus::True),
        ],
        sites: expected.iter().map(site).collect(),
        decision: message.clone(),
        reason: waits.cloned(),
        ..from_record(names, record)
    }
}

/// A federation that this site was removed from; none of its members runs here any more.
pub(super) fn retired(names: &Names, record: &Record) -> Status {
    let effective = record.effective.as_ref();
    Status {
        // The generation that removed it; its spec may be unknown here.
        generation: record.retired.max(effective.map(|e| e.generation)).unwrap_or_default(),
        digest: effective.filter(|e| record.retired <= Some(e.generation)).map(|e| e.digest),
        ..at_rest(names, record, Code::Retired)
    }
}

/// A federation that was deleted at every site; its members are stopped.
pub(super) fn deleted(names: &Names, record: &Record) -> Status {
    at_rest(names, record, Code::Deleted)
}

/// A federation whose local members are stopped for a hibernation, or are about to be. It has not lost its quorum.
pub(super) fn hibernating(names: &Names, record: &Record, known: Option<(&View, &Desired)>) -> Status {
    let sealed = known.and_then(|(view, desired)| {
        hibernation::sealed(&hibernation::stopped(view), desired.slots.len())
            .filter(|seal| backup::restores(view, *seal))
            .filter(|seal| {
                desired.standby.as_ref().is_none_or(|site| backup::status::restores_at(view, site, *seal))
            })
    });
    let hibernated = record.hibernated.as_ref().map(|hibernated| HibernatedStatus {
        since: hibernated.since_s,
        sealed: sealed.is_some(),
        revision: sealed.and_then(|revision| revision.0.try_into().ok()),
        needs_key: known.and_then(|(view, _)| Some(backup::status::missing_key(view)?.1.text.to_string())),
    });
    let code = if hibernated.is_some() { Code::Hibernated } else { Code::Hibernating };
    Status {
        hibernated,
        backup: known.map_or_default(|(view, _)| backup::status(view)),
        sites: known.map_or_default(|(view, _)| sites(view)),
        ..at_rest(names, record, code)
    }
}

fn sites(view: &View) -> Vec<SiteStatus> {
    let site = |site: &SiteView| SiteStatus {
        name: site.name.to_string(),
        reachable: site.reachable(),
        spec_digest: site.observation.as_ref().and_then(|o| o.spec).map(|d| d.to_string()),
    };
    view.sites.iter().map(site).collect()
}

/// No member runs here, and none should.
fn at_rest(names: &Names, record: &Record, code: Code) -> Status {
    stopped(names, record, &Reason::new(code).site(&names.site))
}

/// A site whose members are stopped, because the standby was promoted without it.
pub(super) fn superseded(names: &Names, record: &Record, view: Option<&View>, reason: &Reason) -> Status {
    Status { sites: view.map_or_default(sites), ..stopped(names, record, reason) }
}

fn stopped(names: &Names, record: &Record, reason: &Reason) -> Status {
    let condition = |kind, status| Condition::new(kind, status, reason.code.name(), reason.to_string());
    Status {
        conditions: vec![
            condition(ConditionType::Ready, ConditionStatus::False),
            condition(ConditionType::Quorate, ConditionStatus::Unknown),
            condition(ConditionType::Progressing, ConditionStatus::False),
        ],
        decision: reason.to_string(),
        reason: Some(reason.clone()),
        ..from_record(names, record)
    }
}

/// A federation that is bootstrapped.
pub(super) fn bootstrapped_status(
    names: &Names,
    record: &Record,
    view: &View,
    desired: &Desired,
    decision: &Decision,
    refused: Option<&Reason>,
) -> Status {
    let (plan, _) = plan::plan(view, desired);
    let decision = seen_by_the_executor(view, desired, decision);
    // The planner needs a majority that its agents can vouch for. For users a read is proof enough.
    let is_lost = decision.reason().is_some_and(|reason| reason.code == Code::QuorumLost);
    let decision = &witness::unmanaged(view).filter(|_| is_lost).map_or(decision, Decision::Wait);
    let (executor, view) = (view.leader.and_then(|id| view.site_of(id)), &*witness::seen(view));
    let lost = data_lost(view);
    let recorded = from_record(names, record);
    // An intent that waits for an alarm may be pending only at other sites, and the remedy needs its operation.
    let alarmed = decision.reason().is_some_and(|reason| reason.code == Code::AlarmActive);
    let pending = view.open.as_ref().filter(|_| alarmed).map(|(_, held)| held.intent.operation.to_string());
    let status = Status {
        operation: pending.or_else(|| recorded.operation.clone()),
        conditions: condition::conditions(view, desired, decision, lost.as_ref()),
        arithmetic: condition::arithmetic_status(view),
        members: match view.list {
            Some(_) => view.members.iter().map(|m| member(names, view, m)).collect(),
            None => remembered(names, view),
        },
        leader: view.leader.map(|id| id.to_string()),
        executor: executor.map(ToString::to_string),
        plan: [condition::plan_lines(&plan), progress::plan(&names.federation, view, desired)].concat(),
        maintenance: progress::status(&names.federation, view, desired, refused),
        alarms: [AlarmKind::NoSpace, AlarmKind::Corrupt]
            .into_iter()
            .filter(|kind| view.alarms.iter().any(|alarm| alarm.kind == *kind))
            .map(|kind| kind.name().to_owned())
            .collect(),
        decision: match decision {
            Decision::Step(step) => step.to_string(),
            Decision::Wait(reason) | Decision::Refuse(reason) => reason.to_string(),
            Decision::Done => "Done".to_owned(),
        },
        reason: decision.reason().cloned(),
        backup: backup::status(view),
        sites: sites(view),
        ..recorded
    };
    if view.list.is_some() { status } else { without_list(status, record, view, desired) }
}

/// Without a member list the view has no voters to count: the record tells how many there are.
fn without_list(mut status: Status, record: &Record, view: &View, desired: &Desired) -> Status {
    let voters = recovery::last_voters(record, desired.slots.len());
    let counted = Arithmetic::new(voters, if view.has_quorum() { quorum(voters) } else { 0 });
    let (nothing, known) = (arithmetic(view).to_string(), counted.to_string());
    let now = &mut status.arithmetic;
    (now.voters, now.alive, now.quorum, now.margin) =
        (voters, counted.alive, counted.quorum, counted.margin());
    for condition in &mut status.conditions {
        condition.message = condition.message.replace(&nothing, &known);
    }
    let Some(before) = status.reason.clone().filter(|reason| reason.code == Code::QuorumLost) else {
        return status;
    };
    let down = view.reported().find(|m| m.status.is_none());
    let silent = view.sites.iter().find(|site| !site.reachable()).map(|site| &site.name);
    let reason = Reason { member: down.and_then(|m| m.member), ..before.clone() };
    let reason = reason.maybe_site(down.map(|m| &m.slot.site).or(silent)).numbers(0, counted.quorum as u64);
    for condition in &mut status.conditions {
        condition.message = condition.message.replace(&before.to_string(), &reason.to_string());
    }
    Status { decision: reason.to_string(), reason: Some(reason), ..status }
}

/// A site that does not execute reports the decision that the executor derives from the same facts, so that all sites
/// show the same.
fn seen_by_the_executor(view: &View, desired: &Desired, decision: &Decision) -> Decision {
    let not_here = decision.reason().is_some_and(|reason| reason.code == Code::NotExecutor);
    if !not_here || view.leader.is_none() {
        return decision.clone();
    }
    let mut view = view.clone();
    view.own_leads = true;
    plan::next(&view, desired)
}

/// Adds that this site has no readable record.
pub(super) fn without_record(status: Status, reason: &Reason, why: &str) -> Status {
    blocked_by(status, reason, format!("{reason}: {why}"))
}

/// Adds that the namespace is being deleted. Nothing can be created there; the operator decides what is deleted.
pub(super) fn without_namespace(status: Status, reason: &Reason) -> Status {
    blocked_by(status, reason, format!("{reason}; {}", reason.code.remedy()))
}

/// Adds that a requested restore is blocked.
pub(super) fn unrestored(status: Status, reason: &Reason) -> Status {
    blocked_by(status, reason, reason.to_string())
}

fn blocked_by(status: Status, reason: &Reason, message: String) -> Status {
    let status = failing(status, ConditionType::Ready, reason, message);
    Status { decision: reason.to_string(), reason: Some(reason.clone()), ..status }
}

/// Adds that a local member does not admit its agent. No read has failed for lack of a quorum then, so none is said to be lost.
/// `waits` is what keeps the member from being restarted.
pub(super) fn without_access(mut status: Status, unread: &Reason, waits: Option<&Reason>) -> Status {
    let reason = waits.unwrap_or(unread);
    for condition in status.conditions.iter_mut().filter(|one| one.reason == Code::QuorumLost.name()) {
        let (known, reason) = if condition.kind == ConditionType::Quorate {
            (ConditionStatus::Unknown, unread)
        } else {
            (condition.status, reason)
        };
        *condition = Condition::new(condition.kind, known, reason.code.name(), reason.to_string());
    }
    if status.reason.as_ref().is_some_and(|lost| lost.code == Code::QuorumLost) {
        (status.decision, status.reason) = (reason.to_string(), Some(reason.clone()));
    }
    status
}

/// Adds that the spec names a site that the configuration of this agent does not contain.
pub(super) fn without_peer(status: Status, site: &SiteName) -> Status {
    let reason = Reason::new(Code::NoPeer).site(site);
    failing(status, ConditionType::PeersReachable, &reason, reason.to_string())
}

/// Adds that the agent of a site answers with CA roots that are not trusted here. That explains every wait for the site.
pub(super) fn without_trust(status: Status, reason: &Reason) -> Status {
    let status = failing(status, ConditionType::PeersReachable, reason, reason.to_string());
    let explained =
        |waits: &Reason| waits.site.is_none() || waits.site == reason.site || waits.code == Code::RootsUnread;
    let waits = status.reason.as_ref().is_some_and(explained);
    if waits || status.members.is_empty() {
        Status { decision: reason.to_string(), reason: Some(reason.clone()), ..status }
    } else {
        status
    }
}

/// Replaces a condition with one that is false.
fn failing(mut status: Status, kind: ConditionType, reason: &Reason, message: String) -> Status {
    status.conditions.retain(|c| c.kind != kind);
    status.conditions.push(Condition::new(kind, ConditionStatus::False, reason.code.name(), message));
    status.conditions.sort_by_key(|c| c.kind);
    status
}

/// A member whose agent attests that its data are lost: a listed one, or any if the member list is unavailable.
fn data_lost(view: &View) -> Option<Reason> {
    let lost = |o: &SiteObservation| {
        let found = o.members.iter().find(|m| m.state == IncarnationState::Lost)?;
        let member = found.member.filter(|id| view.list.is_none() || view.member(*id).is_some())?;
        Some(Reason::new(Code::DataLost).member(member).site(&o.site))
    };
    view.sites.iter().filter_map(|s| s.observation.as_deref()).find_map(lost)
}

/// The members that the sites report while the member list is unavailable. The operator decides on a recovery by the
/// state of their directories (`QuorumLost`).
fn remembered(names: &Names, view: &View) -> Vec<MemberStatus> {
    let member = |m: &LocalMember| {
        let (state, reason) = match (&m.state, &m.process) {
            (IncarnationState::Lost, _) => ("dead", Some(Code::DataLost.name().to_owned())),
            (_, Process::Quarantined(reason)) => ("unknown", Some(reason.to_string())),
            _ if view.has_quorum()
                && view.reachable(&m.slot.site).is_some()
                && m.status.as_ref().is_some_and(|s| s.ready) =>
            {
                ("alive", None)
            }
            (_, _) => {
                let cut = view
                    .reachable(&view.me)
                    .and_then(|own| own.link(m.member?))
                    .is_some_and(|link| link.misses >= 3);
                let code = match view.blocker(&m.slot) {
                    Some(blocker) => blocker.code,
                    None if view.reachable(&m.slot.site).is_none() => Code::PeerUnreachable,
                    None if m.status.is_none() => Code::MemberUnresponsive,
                    None if cut || view.has_quorum() => Code::LearnerUnreachable,
                    None => Code::QuorumLost,
                };
                ("unknown", Some(code.name().to_owned()))
            }
        };
        let voter = matches!(m.state, IncarnationState::Voter | IncarnationState::Lost);
        Some(MemberStatus {
            name: m.slot.name(&names.federation.name).to_string(),
            id: m.member?.to_string(),
            site: m.slot.site.to_string(),
            zone: m.slot.zone.to_string(),
            role: if voter { "voter" } else { "learner" }.to_owned(),
            state: state.to_owned(),
            reason,
            peer_url: m.peer_url.to_string(),
            db_size: m.status.as_ref().map_or(0, |s| s.db_size),
            version: m.status.as_ref().map_or_default(|s| s.version.to_string()),
            restarts: restarts(m),
            ..MemberStatus::default()
        })
    };
    view.reported().filter_map(member).collect()
}

fn restarts(m: &LocalMember) -> Option<Box<RestartsStatus>> {
    let health = m.health.as_ref()?;
    let (last_at, last_cause) = (*health.exited_s.last()?, health.cause.to_string());
    Some(Box::new(RestartsStatus { count: health.exits, last_at, last_cause }))
}

/// The name of a member for users.
pub(super) fn name(names: &Names, m: &MemberView) -> String {
    match &m.slot {
        Some(slot) if !slot.is_external() => slot.name(&names.federation.name).to_string(),
        // With the port: a machine may run several members.
        _ => m.peer_url.0.trim_start_matches("https://").to_owned(),
    }
}

fn member(names: &Names, view: &View, m: &MemberView) -> MemberStatus {
    let (state, reason) = condition::liveness_words(m.liveness);
    MemberStatus {
        name: name(names, m),
        id: m.id.to_string(),
        site: m.site().map_or_default(ToString::to_string),
        zone: m.slot.as_ref().map_or_default(|s| s.zone.to_string()),
        role: if m.learner { "learner" } else { "voter" }.to_owned(),
        state: state.to_owned(),
        reason: reason.map(str::to_owned),
        peer_url: m.peer_url.to_string(),
        db_size: db_size(view, m.id),
        // The exact number changes with every write, and the status is written whenever it changes.
        db_in_use: m
            .space
            .in_use
            .checked_next_multiple_of(m.space.size / 100)
            .unwrap_or(u64::MAX)
            .min(m.space.size),
        quota: m.options.as_ref().map_or(0, |options| options.quota_bytes),
        volume_free: m.space.volume.map(|volume| volume.free),
        version: m.version.map_or_default(|v| v.to_string()),
        leader: view.leader == Some(m.id),
        slow: view.slow.contains(&m.id),
        tiebreaker: m.tiebreaker,
        restarts: view.reported().find(|local| local.member == Some(m.id)).and_then(restarts),
    }
}

fn db_size(view: &View, id: MemberId) -> u64 {
    view.reported().filter(|m| m.member == Some(id)).find_map(|m| m.status.as_ref()).map_or(0, |s| s.db_size)
}
