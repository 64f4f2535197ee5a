//! Stops the local members for a hibernation as [`crate::membership::hibernation`] decides it, and lets them start again.

use crate::backup::{Wanted, Work};
use crate::controller::durable::Change;
use crate::controller::members::local::OnSuccess;
use crate::controller::{Action, Command, Controller, Supervised};
use crate::federation::hibernation::{Hibernated, Hibernation, Seal};
use crate::federation::member::{DirFacts, Incarnation, Mark, MemberReport, Process};
use crate::federation::view::{Desired, View};
use crate::id::{IncarnationId, Slot, Term};
use crate::intent::record::Record;
use crate::membership::hibernation;
use crate::recovery;

/// The revision and the applied index of one sample are not read together: a seal has to be the same in a later one.
const STEADY_MS: u64 = 500;
/// How long the last backup and unreachable supervisors are waited for, and the bytes per ms that add to it.
const SEAL_TIMEOUT_MS: u64 = 120_000;
const SPEED: u64 = 5 << 10;

/// A hibernation that is desired and not complete at this site.
#[derive(Debug, Default)]
pub(crate) struct Hibernating {
    /// The backup that the gate needs.
    gate: Option<Wanted>,
    /// The gate is passed: until when the stops may take.
    until: Option<u64>,
    /// The local member that was seen as leader last, with its term and the number of its start.
    led: Option<(Slot, Term, u64)>,
    /// What a backup of it would contain, and the time of the first sample that said so.
    seal: Option<(Seal, u64)>,
    /// The request for that backup.
    last: Option<(Seal, Wanted)>,
    /// Whether it is made.
    saved: bool,
    /// The request for the last backup, and since when enough sites hold that.
    held: Option<(Wanted, u64)>,
    /// The slots whose supervisors have ended, each with the end of its log.
    ends: Vec<(Slot, Option<Mark>)>,
}

/// Stores these incarnations in the record, and their marks outside the volumes.
fn with_marks(mut next: Record, raised: &[Incarnation]) -> Change {
    for i in &mut next.incarnations {
        i.mark = raised.iter().find(|new| new.id == i.id).map_or(i.mark, |new| new.mark);
    }
    raised.iter().fold(Change::record(next), Change::mark)
}

impl Controller {
    /// What this site publishes.
    pub(crate) fn hibernation(&self) -> Option<Hibernation> {
        let stopping = self.hibernating.as_ref().and_then(|state| state.until).map(|_| Hibernation::Stopping);
        self.record.hibernated.clone().map(Hibernation::Stopped).or(stopping)
    }

    /// The slot that is backed up although it does not lead. It stays afterwards: a store may still lack that backup.
    pub(super) fn sealing(&self) -> Option<Slot> {
        if let Some(hibernated) = &self.record.hibernated {
            return hibernated.seal.and_then(|_| self.local_slots().pop());
        }
        let state = self.hibernating.as_ref().filter(|state| state.seal.is_some())?;
        state.led.as_ref().map(|(slot, ..)| slot.clone())
    }

    pub(crate) fn hibernate(&mut self) {
        if let Some(change) = self.later_ends() {
            return self.write(change);
        }
        let effective = self.record.effective.as_ref().is_some_and(|effective| effective.spec.hibernates());
        // Without a leader no spec is activated: the local one is enough to wake, and its absence changes nothing.
        let reported = self
            .local_spec
            .as_ref()
            .map(|own| own.spec.hibernates() && recovery::wanted(&self.record, &own.spec).is_none());
        let hibernated = self.record.hibernated.is_some();
        let wanted = effective && reported.unwrap_or(hibernated);
        let state = self.hibernating.take();
        let known = self
            .last
            .view
            .clone()
            .filter(|_| wanted && !hibernated)
            .and_then(|view| Some((view, self.desired()?)));
        match (wanted, hibernated, known) {
            _ if self.at_rest() || self.record.superseded.is_some() => {}
            (false, true, _) => {
                let next = Record { hibernated: None, ..Record::clone(&self.record) };
                self.write(Change::record(next).event("Waking", "members start on their data".to_owned()));
            }
            (false, false, _) => self.restart_stopped(),
            (true, false, Some((view, desired))) => {
                let mut state = state.unwrap_or_default();
                self.follow_leader(&mut state, &view);
                match state.until {
                    None => self.pass_gate(&mut state, &view, &desired),
                    Some(until) => self.stop_members(&mut state, &view, &desired, self.now >= until),
                }
                self.hibernating = Some(state);
            }
            (true, ..) => {}
        }
    }

    /// Raises the marks of the hibernated members once the ends of enough logs are known. The record does not say which
    /// end belongs to which local member, so after a restart of the agent the shortest one counts.
    fn later_ends(&self) -> Option<Change> {
        let ends = &self.record.hibernated.as_ref().filter(|_| !self.at_rest())?.ends;
        let lower = |a: Mark, b: Mark| Mark { term: a.term.min(b.term), index: a.index.min(b.index) };
        let shortest = ends.iter().copied().reduce(lower).filter(|_| ends.len() == self.started().count());
        let own = |i: &Incarnation| {
            self.log_ends
                .iter()
                .find(|(id, _)| *id == i.id)
                .copied()
                .or_else(|| shortest.map(|end| (i.id, end)))
        };
        let raised = self.raised(&self.started().filter_map(own).collect::<Vec<_>>(), ends);
        (!raised.is_empty()).then(|| with_marks(Record::clone(&self.record), &raised))
    }

    /// The incarnations whose marks rise by the ends of their logs. `local` are the ends of all local voters.
    fn raised(&self, ends: &[(IncarnationId, Mark)], local: &[Mark]) -> Vec<Incarnation> {
        let others = self.tracker.known().filter(|site| **site != self.names.site);
        let reported = others.filter_map(|site| self.tracker.observation(site));
        let same = reported.filter(|observation| {
            (observation.record.uid, observation.record.epoch) == (self.record.uid, self.record.epoch)
        });
        let stopped = same.filter_map(|observation| match observation.hibernation.as_ref()? {
            Hibernation::Stopping => None,
            Hibernation::Stopped(hibernated) => Some(&hibernated.ends),
        });
        let all: Vec<Mark> = stopped.flatten().chain(local).copied().collect();
        let voters = self.layout().map_or(usize::MAX, |layout| layout.slots.len());
        let raised = |(id, end): &(IncarnationId, Mark)| {
            let i = self.record.incarnation(*id)?;
            let mark = i.mark.max(hibernation::kept(*end, &all, voters)?);
            (mark != i.mark).then(|| Incarnation { mark, ..i.clone() })
        };
        ends.iter().filter_map(raised).collect()
    }

    fn report(&self, slot: &Slot) -> Option<&MemberReport> {
        self.facts.reports.iter().find(|report| report.slot == *slot)
    }

    fn started(&self) -> impl Iterator<Item = &Incarnation> {
        self.record.incarnations.iter().filter(|i| i.state.may_have_run())
    }

    /// The hibernation was taken back before the supervisor of a stopped member had ended: the next one starts etcd.
    fn restart_stopped(&mut self) {
        let stopped =
            |i: &&Incarnation| self.report(&i.slot).is_some_and(|report| report.process == Process::Stopped);
        let slot = self.started().find(stopped).map(|i| i.slot.clone());
        if let Some(slot) = slot.filter(|_| self.local.free(self.now)) {
            self.act(OnSuccess::Other("hibernation"), Action::Suspend(slot));
        }
    }

    fn follow_leader(&self, state: &mut Hibernating, view: &View) {
        let starts = |slot: &Slot| self.report(slot).map(|report| report.starts);
        if let Some((slot, _, term, _)) = &self.observer.claim {
            state.led = starts(slot).map(|starts| (slot.clone(), *term, starts));
        }
        // After a restart it may not know all that it has committed.
        let over = |(slot, term, then): &mut (Slot, Term, u64)| {
            view.term > *term || starts(slot).is_some_and(|now| now != *then)
        };
        state.led.take_if(over);
    }

    fn pass_gate(&mut self, state: &mut Hibernating, view: &View, desired: &Desired) {
        let text = if hibernation::begun(view) {
            "the local members are stopped".to_owned()
        } else {
            let busy =
                self.run.active() || self.last.decision.step().is_some() || desired.restarting.is_some();
            if !view.own_leads || busy || hibernation::gate(view, desired).is_err() {
                return state.gate = None;
            }
            let wanted =
                *state.gate.get_or_insert_with(|| self.request_backup(self.newest_revision(), Work::Changes));
            if self.makes_backups() && !hibernation::held(view, desired, wanted) {
                return self.commands.push(Command::Want(wanted));
            }
            let backup = self.makes_backups().then(|| format!("a backup has revision {}; ", wanted.any));
            format!("{}the followers are stopped first", backup.unwrap_or_default())
        };
        let size = self.observer.statuses.values().map(|status| status.db_size).max().unwrap_or(0);
        state.until = Some(self.now + SEAL_TIMEOUT_MS + size / SPEED);
        self.event("Hibernating", text);
    }

    /// Has the last leader backed up once it can commit nothing more.
    fn back_up_last(&mut self, state: &mut Hibernating, view: &View, desired: &Desired) {
        let Some((slot, term, _)) = &state.led else { return };
        let Some(status) = self.observer.status(slot) else { return };
        let (seal, at) = (hibernation::seal(status, *term, desired.slots.len()), self.observer.true_at);
        state.seal = seal.map(|seal| state.seal.filter(|(before, _)| *before == seal).unwrap_or((seal, at)));
        let Some((seal, _)) = state.seal.filter(|(_, since)| at >= since + STEADY_MS) else { return };
        state.last.take_if(|(before, _)| *before != seal);
        let (_, wanted) =
            *state.last.get_or_insert_with(|| (seal, self.request_backup(seal.revision, Work::Full)));
        let held = hibernation::held(view, desired, wanted);
        // The backup of a single voter adds an entry to its log, which only a later poll shows.
        state.held = held.then(|| state.held.filter(|(of, _)| *of == wanted).unwrap_or((wanted, self.now)));
        state.saved = state.held.is_some_and(|(_, since)| at >= since);
        if !held {
            self.commands.push(Command::Want(wanted));
        }
    }

    /// One action: etcd is stopped, so that the end of its log is known, and then its supervisor. The record comes
    /// last: after a crash before it the members start, and are stopped again.
    fn stop_members(&mut self, state: &mut Hibernating, view: &View, desired: &Desired, late: bool) {
        let keeps = !state.saved && !late && self.makes_backups();
        if keeps {
            self.back_up_last(state, view, desired);
        }
        let Some(uid) = self.record.uid.filter(|_| self.local.free(self.now)) else { return };
        let left: Vec<_> =
            self.started().filter(|i| state.ends.iter().all(|(slot, _)| *slot != i.slot)).collect();
        let action = |i: &&Incarnation| {
            let slot = i.slot.clone();
            let other = |action| Some((OnSuccess::Other("hibernation"), action));
            let suspend =
                |end| Some((OnSuccess::Suspended(slot.clone(), end), Action::Suspend(slot.clone())));
            match self.report(&slot).map(|report| (&report.process, &report.dir)) {
                Some((Process::Stopped, Some(DirFacts::Present { term, index, .. }))) => {
                    // The log of a member that was just removed proves nothing about the voters.
                    suspend(desired.slots.contains(&slot).then_some(Mark { term: *term, index: *index }))
                }
                Some((
                    Process::Stopped | Process::AwaitingGrant | Process::Quarantined(_) | Process::Fenced,
                    _,
                )) => suspend(None),
                None | Some((Process::Unknown, _)) if late => suspend(None),
                None => other(Action::Supervise(Supervised { uid, slot })),
                Some((Process::Unknown, _)) => None,
                Some(_) if keeps && state.led.as_ref().is_some_and(|(led, ..)| *led == slot) => None,
                Some(_) => other(Action::Stop(slot, i.id)),
            }
        };
        if let Some((done, action)) = left.iter().find_map(action) {
            return self.act(done, action);
        }
        if !left.is_empty() {
            return;
        }
        if let Some(report) = self.facts.reports.first() {
            return self.act(OnSuccess::Other("hibernation"), Action::Suspend(report.slot.clone()));
        }
        let ends: Vec<Mark> = state.ends.iter().filter_map(|(_, end)| *end).collect();
        let end = |i: &Incarnation| Some((i.id, state.ends.iter().find(|(slot, _)| *slot == i.slot)?.1?));
        self.log_ends = self.started().filter_map(end).collect();
        let raised = self.raised(&self.log_ends, &ends);
        let seal = state.seal.filter(|_| state.saved).map(|(seal, _)| seal);
        let last = seal.map_or_default(|seal| format!("; the last backup has revision {}", seal.revision));
        let hibernated = Some(Box::new(Hibernated { since_s: self.facts.unix_s, ends, seal }));
        let next = Record { hibernated, ..Record::clone(&self.record) };
        self.write(
            with_marks(next, &raised).event("Hibernated", format!("the local members are stopped{last}")),
        );
    }

    pub(crate) fn suspended(&mut self, slot: Slot, end: Option<Mark>) {
        if let Some(state) = &mut self.hibernating {
            state.ends.push((slot, end));
        }
    }
}
