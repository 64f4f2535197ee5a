//! The rules of docs/internals/rules.md for a membership call, checked when it is sent: one function each.

use std::sync::Arc;

use quorate_core::backup::FileState;
use quorate_core::executor::Call;
use quorate_core::federation::change::Change::{AddLearner, Promote, Remove, UpdateUrl};
use quorate_core::federation::observed::AlarmKind;
use quorate_core::intent::{Intent, IntentKind, OperationKind};
use quorate_core::membership::quorum::quorum;

use crate::etcd::{At, Cluster, Conf};
use crate::files::{Folder, Stored};
use crate::truth::{GRACE_MS, Op};
use crate::world::World;

/// etcd's 5 s between changes, without round-trip times.
const SETTLE_MS: u64 = 5_000;

/// A membership call that is being sent.
struct Sent<'a> {
    call: &'a Call,
    intent: Option<&'a Intent>,
    cluster: &'a Cluster,
    at: At,
    conf: &'a Conf,
}

impl Sent<'_> {
    fn target(&self) -> Option<At> {
        match self.call {
            Call::Promote(id) | Call::Remove(id) | Call::Update(id, _) | Call::MoveLeader(id) => {
                self.cluster.find(*id)
            }
            Call::AddLearner(_) => None,
        }
    }

    fn removes_voter(&self) -> Option<At> {
        let target = self.target()?;
        (matches!(self.call, Call::Remove(_)) && self.conf.is_voter(target)).then_some(target)
    }

    fn voters_after(&self) -> Vec<At> {
        let target = self.target();
        let mut voters: Vec<At> = self.conf.voters().collect();
        match self.call {
            Call::Promote(_) => voters.extend(target.filter(|t| !voters.contains(t))),
            Call::Remove(_) => voters.retain(|at| Some(*at) != target),
            Call::AddLearner(_) | Call::Update(..) | Call::MoveLeader(_) => {}
        }
        voters
    }

    fn excused(&self) -> bool {
        self.intent.is_some_and(|intent| intent.exception.is_some())
    }
}

type Check = fn(&World, &Sent<'_>) -> Option<String>;

impl World {
    /// Checks all invariants on a membership call when it is sent.
    pub fn judge_send(&mut self, s: usize, cluster: usize, at: At, call: &Call, intent: Option<&Intent>) {
        const ALL: [(&str, Check); 11] = [
            ("i2", i2_the_new_quorum_was_alive),
            ("i3", i3_no_healthy_removal_while_degraded),
            ("i6", i6_the_url_has_rested),
            ("i8", i8_acknowledged_and_led),
            ("i9", i9_the_learner_was_good),
            ("i10", i10_the_leader_was_out_of_the_way),
            ("i11", i11_there_was_a_quorum),
            ("i13", i13_the_cluster_was_stable),
            ("i14", i14_nothing_else_is_unknown),
            ("i15", i15_the_last_step_had_settled),
            ("i17", i17_there_was_a_backup),
        ];
        let conf = Arc::clone(self.clusters[cluster].nodes[at].conf());
        let mut broken = Vec::new();
        {
            let sent = Sent { call, intent, cluster: &self.clusters[cluster], at, conf: &conf };
            for (name, check) in ALL {
                if let Some(text) = check(self, &sent) {
                    broken.push((name, text));
                }
            }
            if let Some(text) = i16_updates_are_for_voters(self, &sent) {
                broken.push(("i16", text));
            }
        }
        for (name, text) in broken {
            let text = format!("{text}; {call:?} sent by site {}", self.names[s]);
            self.violate(name, text);
        }
        if let Some(intent) = intent {
            if let Some(op) = self.truth.ops.iter_mut().find(|op| op.id == intent.op) {
                // One executor may repeat what another one has voided.
                (op.sent, op.void) = (true, false);
            }
            if let (Call::AddLearner(_), IntentKind::Change(AddLearner { .. })) = (call, &intent.kind) {
                self.truth.freed.retain(|(_, at)| at + 60_000 > self.now);
            }
        }
    }

    /// Checks a planned restart or eviction: one at a time, and while another voter is missed only if a quorum stays.
    pub(crate) fn judge_interruption(&mut self, s: usize, v: usize) {
        let Some((conf, (c, at))) = self.truth.conf.clone().zip(self.sites[s].volumes[v].node) else {
            return;
        };
        // A member that has only just come back still counts as down, and may be restarted at any time.
        let steady = self.truth.steady_since.get(at).is_some_and(|since| since + GRACE_MS < self.now);
        if !conf.is_voter(at) || !steady {
            return;
        }
        let voters = conf.voters().count();
        let alive = conf.voters().filter(|voter| self.truth.alive(*voter, self.now)).count();
        // If the roots of a majority were replaced, no order of restarts keeps a quorum.
        let unread = self.sites.iter().filter(|site| self.clusters[c].nodes[at].trusts & site.trust.own == 0);
        let unread = unread
            .flat_map(|site| &site.volumes)
            .filter(|volume| volume.node.is_some_and(|(_, at)| conf.is_voter(at)));
        let is_unavoidable =
            self.running(s, &self.sites[s].volumes[v].slot).is_none() && unread.count() > voters / 2;
        let mut volumes = self.sites.iter().flat_map(|site| &site.volumes);
        if volumes.any(|other| other.interrupted && other.node.is_some_and(|(_, at)| conf.is_voter(at))) {
            self.violate("interruption", format!("site {} stops a second voter", self.names[s]));
        } else if alive < voters && alive <= voters / 2 + 1 && !self.may_pause_writes() && !is_unavoidable {
            self.violate(
                "interruption",
                format!("site {} stops a voter that the quorum needs", self.names[s]),
            );
        }
        self.sites[s].volumes[v].interrupted = true;
    }

    /// Whether etcd refuses writes anyway, or the operator has overridden a restart.
    fn may_pause_writes(&self) -> bool {
        let exceptions = self.sites.iter().filter_map(|site| site.cr.as_ref()?.spec.exception.as_ref());
        let scripted = self.setup.alarm.is_some_and(|alarm| alarm.kind == AlarmKind::NoSpace);
        let full = scripted || self.clusters.iter().any(|cluster| cluster.no_space);
        full || exceptions.into_iter().any(|exception| exception.operation.starts_with("Restart/"))
    }

    /// Checks the end of a supervisor: a listed voter is stopped only if the user has deleted the resource everywhere.
    pub(crate) fn judge_retirement(&mut self, s: usize, v: usize) {
        let Some((conf, (_, at))) = self.truth.conf.as_ref().zip(self.sites[s].volumes[v].node) else {
            return;
        };
        let Some(cluster) =
            self.clusters.last().filter(|cluster| conf.is_voter(at) && cluster.nodes[at].running)
        else {
            return;
        };
        if !conf.voters().all(|voter| self.sites[cluster.nodes[voter].site].was_deleted) {
            self.violate("deletion", format!("site {} stops a listed voter for good", self.names[s]));
        }
    }
}

fn i2_the_new_quorum_was_alive(w: &World, sent: &Sent<'_>) -> Option<String> {
    if matches!(sent.call, Call::MoveLeader(_)) {
        return None;
    }
    let voters = sent.voters_after();
    let alive = voters.iter().filter(|at| w.truth.alive(**at, w.now)).count();
    let learner = matches!(sent.call, Call::Remove(_)) && sent.removes_voter().is_none();
    (!learner && alive < quorum(voters.len()))
        .then(|| format!("{alive} of {} voters would be alive", voters.len()))
}

fn i3_no_healthy_removal_while_degraded(w: &World, sent: &Sent<'_>) -> Option<String> {
    let target = sent.removes_voter().filter(|_| !sent.excused())?;
    let node = &sent.cluster.nodes[target];
    let declared =
        w.sites.iter().filter_map(|s| s.cr.as_ref()).any(|cr| cr.spec.lost_members().any(|id| id == node.id));
    if w.truth.lost(node) || declared || w.attested_lost(node.id) {
        return None;
    }
    let silent = sent.voters_after().into_iter().find(|at| !w.truth.alive(*at, w.now))?;
    Some(format!("voter {} is not alive", sent.cluster.nodes[silent].id))
}

fn i6_the_url_has_rested(w: &World, sent: &Sent<'_>) -> Option<String> {
    let Call::AddLearner(url) = sent.call else { return None };
    let (_, at) = w.truth.freed.iter().rev().find(|(freed, _)| freed == url)?;
    (w.now < at + 1_100).then(|| format!("{url} was freed {} ms ago", w.now - at))
}

fn i8_acknowledged_and_led(w: &World, sent: &Sent<'_>) -> Option<String> {
    if w.truth.led_at.get(sent.at).is_none_or(|led| led + 1_000 < w.now) {
        return Some("the sender's member did not lead within the last second".to_owned());
    }
    let intent = sent.intent?;
    let holds = |site: usize| {
        let held = w.sites[site].store.record.as_ref().and_then(|r| r.intent.as_ref());
        held.is_some_and(|held| held.intent.op == intent.op || held.intent.seq > intent.seq)
            || w.truth.forgiven & (1 << site) != 0
    };
    let acked = sent.conf.voters().filter(|at| holds(sent.cluster.nodes[*at].site)).count();
    let need = quorum(sent.conf.voter_count());
    (acked < need).then(|| format!("{acked} of {need} needed voters' agents hold the intent"))
}

fn i9_the_learner_was_good(w: &World, sent: &Sent<'_>) -> Option<String> {
    let (Call::Promote(id), Some(target)) = (sent.call, sent.target()) else { return None };
    let node = &sent.cluster.nodes[target];
    let lag = sent.cluster.nodes[sent.at].commit().saturating_sub(node.applied());
    let good = w.truth.alive(target, w.now) && node.started && !node.corrupt && lag <= 1_000;
    (!good).then(|| format!("learner {id} was not fit"))
}

fn i10_the_leader_was_out_of_the_way(_: &World, sent: &Sent<'_>) -> Option<String> {
    let target = sent.removes_voter()?;
    (target == sent.at).then(|| "the leader removes itself".to_owned())
}

fn i11_there_was_a_quorum(w: &World, _: &Sent<'_>) -> Option<String> {
    let silent = w.now.saturating_sub(w.truth.quorum_at);
    (silent > GRACE_MS).then(|| format!("no quorum for {silent} ms"))
}

fn i13_the_cluster_was_stable(w: &World, sent: &Sent<'_>) -> Option<String> {
    if matches!(sent.call, Call::MoveLeader(_)) || sent.excused() {
        return None;
    }
    let since = w.now - w.truth.changed_at;
    if since < SETTLE_MS {
        return Some(format!("the last change is {since} ms old"));
    }
    // A learner may always be removed, and under NOSPACE a dead voter, which rule I3 checks.
    let dead = |at: At| {
        !w.truth.alive(at, w.now)
            || w.truth.lost(&sent.cluster.nodes[at])
            || w.still_counted_lost(sent.cluster.nodes[at].id)
    };
    let permitted = matches!(sent.call, Call::Remove(_)) && sent.removes_voter().is_none_or(dead);
    let alarm = sent.cluster.no_space && w.truth.alarm_since + GRACE_MS < w.now && !permitted;
    alarm.then(|| "an alarm is active".to_owned())
}

fn i14_nothing_else_is_unknown(w: &World, sent: &Sent<'_>) -> Option<String> {
    let intent = sent.intent?;
    // A removed id can never be promoted: the removal resolves the promotion.
    let ended = |op: &Op| match (&op.kind, sent.call) {
        (IntentKind::Change(Promote { member }), Call::Remove(removed)) => member == removed,
        _ => false,
    };
    let pending = |op: &&Op| {
        let closed =
            ended(op) || op.id == intent.op || intent.closes_ops.contains(&op.id) || op.seq > intent.seq;
        op.sent && !op.ended && !closed && !effective(op, sent.conf)
    };
    let other = w.truth.ops.iter().find(pending)?;
    Some(format!("{} under number {} is still unknown", other.kind, other.seq))
}

/// Whether the list shows the effect of an operation, or it can never happen any more.
fn effective(op: &Op, conf: &Conf) -> bool {
    match &op.kind {
        IntentKind::Change(AddLearner { .. }) | IntentKind::Void { .. } | IntentKind::ActivateSpec { .. } => {
            true
        }
        IntentKind::Change(Promote { member }) => conf.list.get(*member).is_none_or(|m| !m.learner),
        IntentKind::Change(Remove { member, .. }) => conf.list.get(*member).is_none(),
        IntentKind::Change(UpdateUrl { member, peer_url }) => {
            conf.list.get(*member).is_none_or(|m| m.peer_url == *peer_url)
        }
    }
}

fn i15_the_last_step_had_settled(w: &World, sent: &Sent<'_>) -> Option<String> {
    if matches!(sent.call, Call::MoveLeader(_)) {
        return None;
    }
    let late = sent.conf.voters().find(|at| {
        let steady = w.truth.steady_since.get(*at).is_some_and(|since| since + GRACE_MS < w.now);
        steady
            && w.truth.alive(*at, w.now)
            && sent.cluster.nodes[*at].conf().list.digest() != sent.conf.list.digest()
    })?;
    let rolls_back = sent.intent.is_some_and(|i| i.operation.kind == OperationKind::RollBack);
    (!rolls_back).then(|| format!("voter {} has not applied the last change", sent.cluster.nodes[late].id))
}

fn i16_updates_are_for_voters(_: &World, sent: &Sent<'_>) -> Option<String> {
    let (Call::Update(id, _), Some(target)) = (sent.call, sent.target()) else { return None };
    (!sent.conf.is_voter(target)).then(|| format!("{id} is no voter"))
}

fn i17_there_was_a_backup(w: &World, sent: &Sent<'_>) -> Option<String> {
    // No agent backs up an etcd that is being adopted.
    sent.removes_voter().filter(|_| w.options.backups && w.scenario.external == 0 && !sent.excused())?;
    // The files were listed before the run of the executor began.
    let counts = |folder: &Folder, file: &Stored| {
        file.state != FileState::Missing || folder.deleted_at.is_some_and(|at| at + 2 * GRACE_MS >= w.now)
    };
    let mut folders = w.sites.iter().flat_map(|site| site.backups.values());
    let none = folders.all(|folder| folder.restore(|file| counts(folder, file), |_| true).is_none());
    none.then(|| "no site has a backup".to_owned())
}
