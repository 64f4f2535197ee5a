//! The record in memory, and the one way to change it: a write, and what depends on its success.

use std::ops::Deref;
use std::sync::{Arc, OnceLock};

use super::agree::desired::Derived;
use super::{Command, Controller, Failure, Loaded, Note, Reply, RequestId, Sender, Turn, Write, Written};
use crate::federation::layout::Layout;
use crate::federation::member::{Incarnation, OutsideMark};
use crate::federation::observed::RecordSummary;
use crate::federation::spec::Spec;
use crate::id::{FederationKey, IncarnationId, SiteName, Slot};
use crate::intent::record::Record;
use crate::reason::{Code, Reason};

/// The writes, as logs name them.
pub(super) const RECORD: &str = "record";
const MARK: &str = "high-water mark";

/// The record as it is stored, with what follows from it.
#[derive(Debug)]
pub(super) struct Stored {
    record: Arc<Record>,
    version: u64,
    summary: Arc<RecordSummary>,
    layout: Option<Layout>,
    /// Kept here, so that it ends with this record.
    pub(super) derived: OnceLock<Derived>,
}

impl Deref for Stored {
    type Target = Record;

    fn deref(&self) -> &Record {
        &self.record
    }
}

impl Stored {
    pub(super) fn new(record: Arc<Record>, version: u64) -> Self {
        let mut stored = Self {
            summary: Arc::new(record.summary()),
            record,
            version,
            layout: None,
            derived: OnceLock::new(),
        };
        stored.layout = stored.agreed().and_then(|spec| spec.layout().ok());
        stored
    }

    pub(super) fn empty(federation: &FederationKey, version: u64) -> Self {
        Self::new(Arc::new(Record::new(federation.clone())), version)
    }

    /// The loaded record, or an empty one and why there should be another.
    pub(super) fn of(federation: &FederationKey, loaded: Loaded) -> (Self, Option<String>) {
        let missing = match loaded {
            Loaded::Found(record, version) if record.federation == *federation => {
                return (Self::new(record.into(), version), None);
            }
            Loaded::Found(record, _) => {
                Some(format!("the record belongs to {}; put it back where it was", record.federation))
            }
            Loaded::Fresh => None,
            Loaded::Missing => Some("there are member volumes, but no record.json".to_owned()),
            Loaded::Unreadable(why) => Some(why),
        };
        (Self::empty(federation, 0), missing)
    }

    pub(super) const fn version(&self) -> u64 {
        self.version
    }

    pub(super) fn shared(&self) -> Arc<Record> {
        Arc::clone(&self.record)
    }

    /// The spec that the local members follow: the effective one or, before the bootstrap, that of the ballot.
    pub(super) fn agreed(&self) -> Option<&Arc<Spec>> {
        let effective = self.effective.as_ref().map(|e| &e.spec);
        effective.or_else(|| self.vote.as_ref().map(|ballot| &ballot.spec))
    }

    /// The layout of that spec.
    pub(super) const fn layout(&self) -> Option<&Layout> {
        self.layout.as_ref()
    }

    pub(super) fn incarnation(&self, id: IncarnationId) -> Option<&Incarnation> {
        self.incarnations.iter().find(|i| i.id == id)
    }
}

/// What is to be durable, and what depends on that.
#[derive(Debug, Default)]
pub(super) struct Change {
    marks: Vec<(Slot, OutsideMark)>,
    record: Option<Record>,
    then: Vec<Command>,
    after: After,
}

/// The part of the controller that has to learn the result of a write.
#[derive(Debug, Default)]
pub(super) enum After {
    #[default]
    Nothing,
    /// A peer gets this reply if the write fails.
    Refusal(RequestId, SiteName, Reply),
    /// The local members are polled at once.
    Poll,
    /// A grant is sent with the write.
    Grant,
    /// The high-water marks of these incarnations.
    HighWater(Vec<IncarnationId>),
    /// A lost record is rebuilt.
    Recovery,
    /// An effect of the executor.
    Effect(super::agree::effects::LocalWrite),
    /// A deleted record; whether it may stay deleted.
    Restore(bool),
}

impl Change {
    pub(super) fn record(next: Record) -> Self {
        Self { record: Some(next), ..Self::default() }
    }

    /// Writes the state and mark of an incarnation outside its volume first.
    pub(super) fn mark(mut self, i: &Incarnation) -> Self {
        self.marks.push((i.slot.clone(), OutsideMark { incarnation: i.id, state: i.state, mark: i.mark }));
        self
    }

    pub(super) fn then(mut self, command: Command) -> Self {
        self.then.push(command);
        self
    }

    pub(super) fn event(self, kind: &'static str, text: String) -> Self {
        self.then(Command::Note(Note::Event(kind, text)))
    }

    pub(super) fn after(self, after: After) -> Self {
        Self { after, ..self }
    }
}

/// The write in progress.
#[derive(Debug)]
pub(super) struct Writing {
    /// None once the driver has it.
    turn: Option<Turn>,
    record: Option<Arc<Record>>,
    marks: bool,
    after: After,
}

impl Writing {
    pub(super) const fn turn(&mut self) -> Option<Turn> {
        self.turn.take()
    }
}

impl Controller {
    /// Ends the current step with a write. If nothing would change, it has succeeded already.
    pub(super) fn write(&mut self, change: Change) {
        let Change { marks, record, then, after } = change;
        let record = record.filter(|next| *next != *self.record).map(Arc::new);
        if record.is_none() && marks.is_empty() {
            self.commands.extend(then);
            return self.continue_after(after, true);
        }
        let (any, version) = (!marks.is_empty(), self.record.version);
        let write = Write::Store { marks, record: record.clone(), version };
        self.hand_over(Writing { turn: Some(Turn { write: Some(write), then }), record, marks: any, after });
    }

    /// Ends the current step with the restore of a deleted record.
    pub(super) fn write_again(&mut self, forgets: bool) {
        // A record that is being rebuilt is not in memory.
        let record = self.missing.is_none().then(|| self.record.shared());
        let turn = Some(Turn { write: Some(Write::Restore { record, forgets }), then: Vec::new() });
        self.hand_over(Writing { turn, record: None, marks: false, after: After::Restore(forgets) });
    }

    fn hand_over(&mut self, writing: Writing) {
        debug_assert!(self.writing.is_none(), "a step writes at most once");
        self.writing = Some(Box::new(writing));
    }

    /// Takes the result of the last turn's write; returns whether its commands are to be performed.
    #[must_use]
    pub fn written(&mut self, now: u64, written: Written) -> bool {
        self.rounds.extend(now.saturating_sub(self.now));
        self.now = now;
        let Some(writing) = self.writing.take() else { return false };
        let Writing { record, marks, after, .. } = *writing;
        if marks && !matches!(written, Written::NoMark(_)) {
            self.succeeded(MARK);
        }
        let durable = matches!(written, Written::Stored(_));
        match written {
            Written::Stored(version) => {
                if let Some(record) = record {
                    self.record = Stored::new(record, version);
                    self.succeeded(RECORD);
                    self.start_over();
                }
            }
            // Local actions do not pause for a mark that only advances.
            Written::NoMark(failure) if matches!(after, After::HighWater(_)) => self.refused(MARK, failure),
            Written::NoMark(failure) => self.fail(MARK, failure),
            Written::NoRecord(failure) => self.not_written(failure),
            Written::Restored(loaded) => self.restored(loaded, matches!(after, After::Restore(true))),
        }
        self.continue_after(after, durable);
        durable
    }

    fn not_written(&mut self, failure: Failure) {
        self.note(Note::Refusal("RecordNotWritten"));
        self.refused(RECORD, failure);
    }

    fn continue_after(&mut self, after: After, durable: bool) {
        match after {
            After::Refusal(id, site, reply) if !durable => self.refuse(id, &site, reply),
            After::Poll if durable => self.observer.poll_soon(),
            After::Grant if !durable => self.local.cancel(),
            // Retried with the next samples.
            After::HighWater(ids) if !durable => self.observer.marks.retain(|id, _| !ids.contains(id)),
            After::Recovery if durable => self.recovered(),
            After::Effect(own) => self.local_written(own, durable),
            _ => {}
        }
    }

    /// The record: the stored one, or an empty or outdated one while that is [missing](Controller::missing).
    pub fn record(&self) -> &Record {
        &self.record
    }

    /// Why there is no readable record although there should be one.
    pub fn missing(&self) -> Option<&str> {
        self.missing.as_deref()
    }

    /// The summary that other agents get.
    pub(super) fn summary(&self) -> Arc<RecordSummary> {
        let mut summary = Arc::clone(&self.record.summary);
        if self.missing.is_some() {
            Arc::make_mut(&mut summary).missing = true;
        }
        summary
    }

    /// The federation for which this agent sends.
    pub fn sender(&self) -> Sender {
        Sender { uid: self.record.uid, epoch: self.record.epoch }
    }

    pub(super) fn no_record(&self) -> Reason {
        Reason::new(Code::NoRecord).site(&self.names.site)
    }
}
