//! Performs the actions of [`crate::node`] for the local members: record first, then the supervisor.

use std::collections::BTreeMap;

use crate::ballot;
use crate::controller::durable::{After, Change};
use crate::controller::{Action, Command, Controller, Failure, Supervised};
use crate::federation::member::{
    EtcdOptions, Grant, GrantKind, Incarnation, IncarnationState, Mark, MemberReport, Process,
};
use crate::federation::observed::Seeded;
use crate::id::{Digest, IncarnationId, PeerUrl, Slot};
use crate::intent::record::Record;
use crate::node::{self, Local, LocalAction};
use crate::reason::Code;
use crate::{returned, served};

/// How much later than the answer to a grant the report with its effect may arrive; the two are sent independently.
const REPORT_MS: u64 = 10_000;
/// Delay after a failure.
const ACTION_RETRY_MS: u64 = 1_000;
/// After so many attempts a loss stands: an older supervisor never takes one back.
const RESUMES: u8 = 10;

/// The one action in progress.
#[derive(Debug, Default)]
pub(crate) struct LocalWork {
    what: Option<OnSuccess>,
    result: Option<Result<(), Failure>>,
    again_at: u64,
    /// Local clock at which supervisors accepted their last grant.
    granted: BTreeMap<Slot, u64>,
    /// How often in a row a supervisor has not resumed on a directory that has returned.
    resumes: BTreeMap<IncarnationId, u8>,
}

impl LocalWork {
    pub(crate) const fn active(&self) -> bool {
        self.what.is_some()
    }

    /// Whether an action may begin.
    pub(crate) const fn free(&self, now: u64) -> bool {
        !self.active() && now >= self.again_at
    }

    pub(crate) fn acted(&mut self, result: Result<(), Failure>) {
        self.result = Some(result);
    }

    /// The action was not sent.
    pub(crate) fn cancel(&mut self) {
        self.what = None;
    }
}

/// What the success of an action means.
#[derive(Debug)]
pub(crate) enum OnSuccess {
    Granted(IncarnationId),
    /// An interrupted seed was stopped, and its directory archived.
    Unseeded(IncarnationId),
    /// The addresses of a voter follow the URL that it is listed with.
    Followed(Slot, PeerUrl),
    /// A supervisor has ended for a hibernation; the end of its member's log.
    Suspended(Slot, Option<Mark>),
    /// All supervisors are followed.
    Resumed,
    /// Nothing that is recorded; the name of the action in logs.
    Other(&'static str),
}

fn waits_for_mark(report: &MemberReport) -> bool {
    matches!(&report.process, Process::Quarantined(reason) if reason.code == Code::HighWaterMissing)
}

impl Controller {
    /// Performs one local action.
    pub(crate) fn reconcile_local_members(&mut self) {
        let Some(uid) = self.record.uid.filter(|_| self.local.free(self.now)) else { return };
        if self.hibernation().is_some() && !self.at_rest() {
            return;
        }
        if let Some(id) = self.unrecorded_grant() {
            return self.record_grant(id);
        }
        let Some(action) = self.with_local_state(node::next).flatten() else { return };
        match action {
            LocalAction::Plan(slot) => {
                let mut next = Record::clone(&self.record);
                next.incarnations.push(node::planned(
                    &self.record,
                    &slot,
                    IncarnationId((self.fresh)()),
                    false,
                ));
                self.write(Change::record(next));
            }
            LocalAction::Bind(id, member, cluster) => {
                self.write(Change::record(node::with(&self.record, id, |i| {
                    i.state = IncarnationState::Added;
                    i.member = Some(member);
                    i.cluster = Some(cluster);
                })));
            }
            LocalAction::Mark(id, IncarnationState::Removed) if self.denies_removal(id) => {}
            LocalAction::Mark(id, IncarnationState::Started)
                if self.record.incarnation(id).is_some_and(|i| !i.seed && !self.may_join(&i.slot)) => {}
            LocalAction::Mark(id, state) => self.mark(id, state),
            LocalAction::Revive(id) => self.revive(id),
            LocalAction::Seeded(id, seeded) => self.seeded(id, seeded),
            // It needs certificates of the external CA first.
            LocalAction::Supervise(_) if self.uncertified() => {}
            LocalAction::Supervise(slot) => {
                self.act(OnSuccess::Other("supervise"), Action::Supervise(Supervised { uid, slot }));
            }
            LocalAction::Grant(mut grant) => {
                grant.settings = self.first_options(&grant);
                self.grant(*grant);
            }
            LocalAction::Archive(id, reason) => self.archive(id, reason),
            LocalAction::Fence(slot, id) => self.act(OnSuccess::Other("fence"), Action::Fence(slot, id)),
            LocalAction::Archived(id) => {
                let slot = self.record.incarnation(id).map(|i| &i.slot);
                let report = self.facts.reports.iter().find(|report| Some(&report.slot) == slot);
                // A supervisor that has not answered yet has not checked the directory either.
                if report.is_some_and(|report| report.process != Process::Unknown) {
                    self.write(Change::record(node::with(&self.record, id, |i| i.archived = true)));
                }
            }
            LocalAction::Retire(slot) => self.act(OnSuccess::Other("retire"), Action::Retire(slot)),
        }
    }

    /// The options for a member that is not running: those that last served, since the ones of the spec may be refused.
    fn first_options(&self, grant: &Grant) -> EtcdOptions {
        let listed = self.view().and_then(|view| Some((view, view.member(grant.member?)?)));
        let beside = listed
            .zip(self.desired())
            .and_then(|((view, m), desired)| served::for_new_member(view, &desired, m));
        beside.unwrap_or_else(|| served::for_lone_member(self.record.served.as_deref(), &grant.settings))
    }

    fn archive(&mut self, id: IncarnationId, reason: &'static str) {
        let mut on_volumes = self.facts.reports.iter().filter_map(|report| report.incarnation.as_ref());
        let known = self.record.incarnation(id).or_else(|| on_volumes.find(|there| there.id == id));
        let Some(slot) = known.map(|i| i.slot.clone()) else { return };
        self.event("Archiving", format!("incarnation {id} of {slot}: {reason}"));
        self.act(OnSuccess::Other("archive"), Action::Archive(slot, id, reason));
    }

    /// Gives up the wait for the directory of a lost member, because a restore replaces its cluster.
    pub(crate) fn archive_lost(&mut self) {
        let read = self.facts.reports.iter().filter(|report| report.dir.is_some());
        let there = read.filter_map(|report| self.record.incarnation(report.incarnation.as_ref()?.id));
        let returned = self.returned();
        let lost = there
            .filter(|i| i.state == IncarnationState::Lost)
            .map(|i| i.id)
            .find(|id| !returned.contains(id));
        if let Some(id) = lost.filter(|_| self.local.free(self.now)) {
            self.archive(id, "lost");
        }
    }

    /// The incarnations that were found lost, here or by their supervisor, and have their own directory.
    fn returned(&self) -> Vec<IncarnationId> {
        let resumes = |report: &MemberReport| {
            let i = self.record.incarnation(report.incarnation.as_ref()?.id)?;
            let lost = i.state == IncarnationState::Lost || matches!(report.process, Process::Quarantined(_));
            let tried = self.local.resumes.get(&i.id).is_some_and(|tries| *tries >= RESUMES);
            (lost
                && !tried
                && self.record.superseded.is_none()
                && returned::may_resume(&self.record, i, report, self.known_mark(i)))
            .then_some(i.id)
        };
        self.facts.reports.iter().filter_map(resumes).collect()
    }

    fn revive(&mut self, id: IncarnationId) {
        let Some(i) = self.record.incarnation(id) else { return };
        let text = format!("{}: the data of its member are back, and it resumes", i.slot);
        let change = Change::record(returned::revived(&self.record, i));
        let started = Incarnation { state: IncarnationState::Started, ..i.clone() };
        self.write(change.mark(&started).event("SlotReturned", text).after(After::Poll));
    }

    /// Whether the local etcd contradicts the removal of a member.
    fn denies_removal(&self, id: IncarnationId) -> bool {
        let member = self.record.incarnation(id).and_then(|i| i.member);
        member.is_some_and(|member| self.observer.denies_removal(member, self.now))
    }

    /// Allocates addresses for new slots before anything is published about them. An ended federation gets none.
    pub(crate) fn allocate_addresses(&mut self) {
        // An address that cannot be allocated must not hold up the recovery of a record.
        let resumes = self.missing.is_some() && !self.recovery.resumed;
        if self.at_rest() || resumes || !self.local.free(self.now) {
            return;
        }
        let mut slots = self.local_slots();
        slots.retain(|slot| self.facts.address(slot).is_none());
        if !slots.is_empty() {
            self.act(OnSuccess::Other("address"), Action::Place(slots));
        }
    }

    /// A grant for a local member to resume with other settings.
    pub(crate) fn resume_grant(&self, i: &Incarnation, settings: EtcdOptions) -> Option<Grant> {
        let url = &self.facts.serving(&i.slot)?.peer_url;
        let grant = self.with_local_state(|local| node::grant(local, i, url, GrantKind::Resume))??;
        Some(Grant { settings, ..grant })
    }

    /// Decides something from all that is known about the local members; none without a spec.
    fn with_local_state<T>(&self, decide: impl FnOnce(Local<'_>) -> T) -> Option<T> {
        let (spec, layout) = (self.record.agreed()?, self.layout()?);
        let mut reports = self.facts.reports.clone();
        for report in &mut reports {
            // A missing mark is no refusal: etcd starts once it is there. An older report proves no lost directory.
            if waits_for_mark(report) || self.precedes_grant(report) {
                report.process = Process::Unknown;
            }
        }
        let urls = self.urls();
        let view = self.view().filter(|view| view.leader.is_some());
        let list = view.and_then(|view| Some((view.list.as_ref()?, view.term)));
        Some(decide(Local {
            me: &self.names.site,
            federation: &self.names.federation,
            record: &self.record,
            layout,
            spec,
            list,
            settled: self.settled(),
            may_seed: self.ballot.may_seed,
            keeps_directories: self.keeps_directories(),
            surviving: &self.surviving(),
            reports: &reports,
            returned: &self.returned(),
            urls: &urls,
        }))
    }

    /// Whether a report may be older than the grant that its supervisor has accepted.
    fn precedes_grant(&self, report: &MemberReport) -> bool {
        let granted = self.local.granted.get(&report.slot);
        let just_now = granted.is_some_and(|at| self.now.saturating_sub(*at) < REPORT_MS);
        just_now && report.process == Process::AwaitingGrant
    }

    /// Writes a lost mark again for a supervisor that waits for it; the record contains the same.
    pub(crate) fn renew_lost_marks(&mut self) {
        let waiting = self.facts.reports.iter().filter(|report| waits_for_mark(report));
        let known = waiting.filter_map(|report| self.record.incarnation(report.incarnation.as_ref()?.id));
        if self.local.free(self.now) {
            let kept = known.filter(|i| i.state < IncarnationState::Removing);
            self.write(kept.fold(Change::default(), Change::mark));
        }
    }

    /// The digest of the member list that all alive voters report themselves.
    fn settled(&self) -> Option<Digest> {
        let view = self.view()?;
        let digest = view.list.as_ref()?.digest();
        let mut alive = view.voters().filter(|m| m.liveness.alive()).peekable();
        alive.peek()?;
        alive.all(|m| m.list == Some(digest)).then_some(digest)
    }

    fn mark(&mut self, id: IncarnationId, state: IncarnationState) {
        let Some(old) = self.record.incarnation(id) else { return };
        // A directory that returns has to have everything that is known now.
        let mark =
            if state == IncarnationState::Lost { old.mark.max(self.known_mark(old)) } else { old.mark };
        let mut change = Change::record(node::with(&self.record, id, |i| (i.state, i.mark) = (state, mark)));
        // `Started` is written outside the volume only after the grant: the guard takes it as proof that etcd has run.
        if state != IncarnationState::Started {
            change = change.mark(&Incarnation { state, mark, ..old.clone() });
        }
        let slot = &old.slot;
        let member = old.member.map_or_else(|| "not yet known".to_owned(), |m| m.to_string());
        let change = match state {
            IncarnationState::Lost => change
                .event("SlotLost", format!("{slot}: the data of member {member} are lost; it is replaced")),
            IncarnationState::Removed => {
                change.event("MemberRemoved", format!("{slot}: member {member} is no longer listed"))
            }
            IncarnationState::Voter => change.event("MemberVotes", format!("{slot}: member {member}")),
            IncarnationState::Planned
            | IncarnationState::Added
            | IncarnationState::Started
            | IncarnationState::Removing => change,
        };
        self.write(change.after(After::Poll));
    }

    fn seeded(&mut self, id: IncarnationId, seeded: Seeded) {
        let Seeded { cluster, member, .. } = seeded;
        let bootstrapped = node::with(&self.record, id, |i| {
            i.cluster = Some(cluster);
            i.member = Some(member);
            i.granted = true;
        });
        let next = ballot::learn(&bootstrapped, seeded);
        let text = format!("cluster {cluster} is bootstrapped in epoch {} with member {member}", next.epoch);
        self.write(Change::record(next).event("Seeded", text).after(After::Poll));
    }

    pub(crate) fn grant(&mut self, mut grant: Grant) {
        // With any settings, it listens where it is served, and reads the peer roots that are available.
        if let Some(serving) = self.facts.serving(&grant.slot).cloned() {
            (grant.settings.peer_ports, grant.settings.trusts) = (serving.ports, serving.trusts);
        }
        if let Some(ballot) = self.record.vote.as_ref().filter(|_| grant.kind == GrantKind::Seed) {
            match self.origin(ballot) {
                Ok(origin) => grant.restore = origin,
                // The ballot reports why.
                Err(_) => return self.local.again_at = self.now + ACTION_RETRY_MS,
            }
        }
        let Some(i) = self.record.incarnation(grant.incarnation).cloned() else { return };
        // What other sites and the backups have seen of it counts as well (rule I5).
        grant.mark = grant.mark.max(self.known_mark(&i));
        if self.returned().contains(&i.id) {
            *self.local.resumes.entry(i.id).or_default() += 1;
        }
        // A directory without any mark outside is not started again: before a first start the mark is below `Started`,
        // afterwards it is not.
        let first = grant.kind != GrantKind::Resume;
        let before = if first { IncarnationState::Added } else { i.state };
        self.expect_start(&grant.slot, &grant.settings);
        self.local.what = Some(OnSuccess::Granted(i.id));
        let change = Change::default().mark(&Incarnation { state: before, ..i });
        self.write(change.then(Command::Member(Action::Grant(Box::new(grant)))).after(After::Grant));
    }

    /// A higher ballot asks for a vote: an interrupted seed is stopped and archived before this site votes
    /// (docs/internals/agreement.md). The coordinator asks again.
    pub(crate) fn give_up_seed(&mut self) {
        if let Some((id, slot)) = self.interrupted_seed().filter(|_| !self.local.active()) {
            self.event(
                "Archiving",
                format!("incarnation {id} of {slot}: interrupted seed of a lower ballot"),
            );
            self.act(OnSuccess::Unseeded(id), Action::Archive(slot, id, "unseeded"));
        }
    }

    pub(crate) fn act(&mut self, what: OnSuccess, action: Action) {
        self.local.what = Some(what);
        self.commands.push(Command::Member(action));
    }

    /// Records the result of the last action.
    pub(crate) fn finish_local_action(&mut self) {
        let Some(result) = self.local.result.take() else { return };
        let Some(done) = self.local.what.take() else { return };
        self.observer.poll_soon();
        let what = match done {
            OnSuccess::Granted(_) => "grant",
            OnSuccess::Unseeded(_) => "archive of an interrupted seed",
            OnSuccess::Followed(..) => "peer URL",
            OnSuccess::Suspended(..) => "hibernation",
            OnSuccess::Resumed => "resume",
            OnSuccess::Other(what) => what,
        };
        if let Err(failure) = result {
            return self.fail(what, failure);
        }
        self.succeeded(what);
        match done {
            OnSuccess::Granted(id) => {
                self.local.resumes.remove(&id);
                self.local.granted.extend(self.record.incarnation(id).map(|i| (i.slot.clone(), self.now)));
                self.record_grant(id);
            }
            OnSuccess::Unseeded(id) => {
                self.write(Change::record(node::with(&self.record, id, |i| i.archived = true)));
            }
            OnSuccess::Followed(slot, listed) => self.followed(&slot, &listed),
            OnSuccess::Suspended(slot, end) => self.suspended(slot, end),
            OnSuccess::Resumed => self.recovery.resumed = true,
            OnSuccess::Other(_) => {}
        }
    }

    fn record_grant(&mut self, id: IncarnationId) {
        let Some(i) = self.record.incarnation(id) else { return };
        let text = format!("incarnation {id} of {} may run", i.slot);
        let change = Change::record(node::with(&self.record, id, |i| i.granted = true));
        self.write(change.mark(i).event("Granted", text));
    }

    /// A member that has started although the answer to its grant was lost, or not recorded. Until it is, an empty
    /// volume would get the grant again (rule I5).
    fn unrecorded_grant(&self) -> Option<IncarnationId> {
        let started = self.facts.reports.iter().filter_map(|report| report.incarnation.as_ref());
        let known = started
            .filter(|there| there.state >= IncarnationState::Started)
            .filter_map(|there| self.record.incarnation(there.id));
        let mut open =
            known.filter(|i| matches!(i.state, IncarnationState::Started | IncarnationState::Voter));
        open.find(|i| !i.granted).map(|i| i.id)
    }

    pub(crate) fn fail(&mut self, what: &'static str, failure: Failure) {
        self.local.again_at = self.now + ACTION_RETRY_MS;
        self.refused(what, failure);
    }
}
