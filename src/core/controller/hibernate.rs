//! Stops the local members for a hibernation as [`crate::membership::hibernation`] decides it, and lets them start again.

use super::durable::Change;
use super::local::Done;
use super::{Action, Command, Controller, Supervised};
use crate::federation::hibernation::{Hibernated, Hibernation, Seal};
use crate::federation::member::{DirFacts, Incarnation, Mark, MemberReport, Process};
use crate::federation::view::{View, Wish};
use crate::id::{Revision, Slot, Term};
use crate::intent::record::Record;
use crate::membership::hibernation;
use crate::recovery;

/// The revision and the applied index of one sample are not read together: a seal has to be the same in a later one.
const STEADY_MS: u64 = 500;
/// How long the last backup and unreachable supervisors are waited for, and the bytes per ms that add to it.
const PATIENCE_MS: u64 = 120_000;
const SPEED: u64 = 5 << 10;

/// A hibernation that is desired and not complete at this site.
#[derive(Debug, Default)]
pub(super) struct Hibernating {
    /// The revision up to which the gate needs a backup.
    gate: Option<Revision>,
    /// The gate is passed: until when the stops may take.
    until: Option<u64>,
    /// The local member that was seen as leader last, with its term and the number of its start.
    led: Option<(Slot, Term, u64)>,
    /// What a backup of it would contain, and the time of the first sample that said so.
    seal: Option<(Seal, u64)>,
    /// Whether that backup is made.
    saved: bool,
    /// The slots whose supervisors have ended, each with the end of its log.
    ends: Vec<(Slot, Option<Mark>)>,
}

impl Controller {
    /// What this site publishes.
    pub(super) fn hibernation(&self) -> Option<Hibernation> {
        let stopping = self.hibernating.as_ref().and_then(|state| state.until).map(|_| Hibernation::Stopping);
        self.record.hibernated.clone().map(Hibernation::Stopped).or(stopping)
    }

    /// The slot that is backed up although it does not lead. It stays afterwards: a store may still lack that backup.
    pub(super) fn sealing(&self) -> Option<Slot> {
        if let Some(hibernated) = &self.record.hibernated {
            return hibernated.seal.and_then(|_| self.own_slots().pop());
        }
        let state = self.hibernating.as_ref().filter(|state| state.seal.is_some())?;
        state.led.as_ref().map(|(slot, ..)| slot.clone())
    }

    pub(super) fn hibernate(&mut self) {
        let effective = self.record.effective.as_ref().is_some_and(|effective| effective.spec.hibernates());
        // Without a leader no spec is activated: the local one is enough to wake, and its absence changes nothing.
        let told = self
            .own
            .as_ref()
            .map(|own| own.spec.hibernates() && recovery::wanted(&self.record, &own.spec).is_none());
        let hibernated = self.record.hibernated.is_some();
        let wanted = effective && told.unwrap_or(hibernated);
        let state = self.hibernating.take();
        let known = self
            .last
            .view
            .clone()
            .filter(|_| wanted && !hibernated)
            .and_then(|view| Some((view, self.wish()?)));
        match (wanted, hibernated, known) {
            _ if self.at_rest() => {}
            (false, true, _) => {
                let next = Record { hibernated: None, ..Record::clone(&self.record) };
                self.write(Change::record(next).event("Waking", "members start on their data".to_owned()));
            }
            (false, false, _) => self.restart_stopped(),
            (true, false, Some((view, wish))) => {
                let mut state = state.unwrap_or_default();
                self.follow_leader(&mut state, &view);
                match state.until {
                    None => self.pass_gate(&mut state, &view, &wish),
                    Some(until) => self.stop_members(&mut state, &view, &wish, self.now >= until),
                }
                self.hibernating = Some(state);
            }
            (true, ..) => {}
        }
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
            self.act(Done::Other("hibernation"), Action::Suspend(slot));
        }
    }

    fn follow_leader(&self, state: &mut Hibernating, view: &View) {
        let starts = |slot: &Slot| self.report(slot).map(|report| report.starts);
        if let Some((slot, _, term, _)) = &self.look.claim {
            state.led = starts(slot).map(|starts| (slot.clone(), *term, starts));
        }
        // After a restart it may not know all that it has committed.
        let over = |(slot, term, then): &mut (Slot, Term, u64)| {
            view.term > *term || starts(slot).is_some_and(|now| now != *then)
        };
        state.led.take_if(over);
    }

    fn pass_gate(&mut self, state: &mut Hibernating, view: &View, wish: &Wish) {
        let text = if hibernation::begun(view) {
            "the local members are stopped".to_owned()
        } else {
            let busy = self.run.active() || self.last.decision.step().is_some() || wish.restarting.is_some();
            if !view.own_leads || busy || hibernation::gate(view, wish).is_err() {
                return state.gate = None;
            }
            let revision = *state.gate.get_or_insert_with(|| self.newest_revision());
            if self.settings.backups.is_some() && !hibernation::held(view, wish, revision) {
                return self.commands.push(Command::Back(revision));
            }
            format!("a backup has revision {revision}; the followers are stopped first")
        };
        let size = self.look.statuses.values().map(|status| status.db_size).max().unwrap_or(0);
        state.until = Some(self.now + PATIENCE_MS + size / SPEED);
        self.event("Hibernating", text);
    }

    /// Has the last leader backed up once it can commit nothing more.
    fn back_up_last(&mut self, state: &mut Hibernating, view: &View, wish: &Wish) {
        let Some((slot, term, _)) = &state.led else { return };
        let Some(status) = self.look.status(slot) else { return };
        let (seal, at) = (hibernation::seal(status, *term, wish.slots.len()), self.look.true_at);
        state.seal = seal.map(|seal| state.seal.filter(|(before, _)| *before == seal).unwrap_or((seal, at)));
        let Some((seal, _)) = state.seal.filter(|(_, since)| at >= since + STEADY_MS) else { return };
        state.saved = hibernation::held(view, wish, seal.revision);
        if !state.saved {
            self.commands.push(Command::BackFully(self.record.epoch, seal.revision));
        }
    }

    /// One action: etcd is stopped, so that the end of its log is known, and then its supervisor. The record comes
    /// last: after a crash before it the members start, and are stopped again.
    fn stop_members(&mut self, state: &mut Hibernating, view: &View, wish: &Wish, late: bool) {
        let keeps = !state.saved && !late && self.settings.backups.is_some();
        if keeps {
            self.back_up_last(state, view, wish);
        }
        let Some(uid) = self.record.uid.filter(|_| self.local.free(self.now)) else { return };
        let left: Vec<_> =
            self.started().filter(|i| state.ends.iter().all(|(slot, _)| *slot != i.slot)).collect();
        let action = |i: &&Incarnation| {
            let slot = i.slot.clone();
            let other = |action| Some((Done::Other("hibernation"), action));
            let suspend = |end| Some((Done::Suspended(slot.clone(), end), Action::Suspend(slot.clone())));
            match self.report(&slot).map(|report| (&report.process, &report.dir)) {
                Some((Process::Stopped, Some(DirFacts::Present { term, index, .. }))) => {
                    // The log of a member that was just removed proves nothing about the voters.
                    suspend(wish.slots.contains(&slot).then_some(Mark { term: *term, index: *index }))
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
            return self.act(Done::Other("hibernation"), Action::Suspend(report.slot.clone()));
        }
        let ends = state.ends.iter().filter_map(|(_, end)| *end).collect();
        let seal = state.seal.filter(|_| state.saved).map(|(seal, _)| seal);
        let last =
            seal.map(|seal| format!("; the last backup has revision {}", seal.revision)).unwrap_or_default();
        let hibernated = Some(Box::new(Hibernated { since_s: self.facts.unix_s, ends, seal }));
        let next = Record { hibernated, ..Record::clone(&self.record) };
        self.write(Change::record(next).event("Hibernated", format!("the local members are stopped{last}")));
    }

    pub(super) fn suspended(&mut self, slot: Slot, end: Option<Mark>) {
        if let Some(state) = &mut self.hibernating {
            state.ends.push((slot, end));
        }
    }
}
