//! Notices local etcds that keep exiting or hang, keeps the options that last served, and goes back to them as
//! [`crate::served`] decides.

use smol_str::{SmolStr, format_smolstr};

use crate::controller::Controller;
use crate::controller::durable::Change;
use crate::federation::member::{EtcdOptions, IncarnationState, MemberReport, Process};
use crate::federation::observed::Rejected;
use crate::federation::view::{Desired, MemberView, View};
use crate::id::{IncarnationId, Slot};
use crate::intent::record::Record;
use crate::node;
use crate::reason::{Code, Reason};
use crate::served::{self, Attempt, Failing, Served};

/// An etcd that has answered for this long works.
const PROVEN_MS: u64 = 15_000;
/// So many further starts that fail after the first exit are a crash loop.
const RETRIES: u64 = 2;
/// So many learners in a row that exit show a fault of their slot.
const JOINERS: u8 = 2;

/// What this agent has seen of the etcd of one slot.
#[derive(Debug)]
pub(crate) struct Starts {
    slot: Slot,
    /// The options of its last start, as far as known.
    options: Option<Box<EtcdOptions>>,
    /// The start that answers, and since when.
    running: Option<(u64, u64)>,
    /// The start that does not answer yet, and since when.
    starting: Option<(u64, u64)>,
    /// The number of the first start that has failed with these options.
    first_exit: Option<u64>,
    /// What etcd has logged as the cause, while it keeps exiting.
    fatal: Option<SmolStr>,
    /// The last learner that has exited, and how many have in a row.
    joiners: Option<(IncarnationId, u8)>,
}

impl Starts {
    fn proven(&self, now: u64) -> bool {
        self.running.is_some_and(|(_, since)| now.saturating_sub(since) >= PROVEN_MS)
    }

    fn loops(&self, report: &MemberReport) -> bool {
        exited(report) && self.first_exit.is_some_and(|first| report.starts >= first + RETRIES)
    }

    /// `joiner`: the incarnation on the volume, if it has never been a voter.
    fn note(&mut self, report: &MemberReport, joiner: Option<IncarnationId>, now: u64) {
        if report.options.is_some() && report.options.as_ref() != self.options.as_deref() {
            self.options = report.options.clone().map(Box::new);
        }
        let since = |before: Option<(u64, u64)>, process| {
            let before = before.filter(|(start, _)| *start == report.starts);
            (report.process == process).then(|| before.unwrap_or((report.starts, now)))
        };
        self.running = since(self.running, Process::Running);
        self.starting = since(self.starting, Process::Starting);
        if self.proven(now) {
            (self.first_exit, self.fatal, self.joiners) = (None, None, None);
        }
        // A new supervisor counts from zero.
        self.first_exit.take_if(|first| report.starts < *first && report.process != Process::Unknown);
        if exited(report) {
            self.first_exit.get_or_insert(report.starts);
        }
        let ended = exited(report) || matches!(report.process, Process::Quarantined(_));
        if let Some(id) = joiner.filter(|id| {
            ended && report.last_words.is_some() && self.joiners.is_none_or(|(last, _)| last != *id)
        }) {
            self.joiners = Some((id, self.joiners.map_or(1, |(_, count)| count.saturating_add(1))));
        }
        if self.loops(report) || (ended && self.joiners.is_some_and(|(_, count)| count >= JOINERS)) {
            self.fatal = Some(report.last_words.as_deref().unwrap_or("it has logged nothing").into());
        }
    }
}

/// Whether etcd has ended by itself. A fault of the host has a reason of its own.
fn exited(report: &MemberReport) -> bool {
    report.process == Process::Exited && report.blocked.is_none()
}

impl Controller {
    fn starts_of(&self, slot: &Slot) -> Option<&Starts> {
        self.starts.iter().find(|starts| starts.slot == *slot)
    }

    /// Counts the starts and exits in the reports.
    pub(crate) fn count_starts(&mut self) {
        let reports = &self.facts.reports;
        self.starts.retain(|starts| reports.iter().any(|report| report.slot == starts.slot));
        for report in reports {
            if self.starts.iter().all(|starts| starts.slot != report.slot) {
                let slot = report.slot.clone();
                self.starts.reserve_exact(1);
                self.starts.push(Starts {
                    slot,
                    options: None,
                    running: None,
                    starting: None,
                    first_exit: None,
                    fatal: None,
                    joiners: None,
                });
            }
            let there = report.incarnation.as_ref().and_then(|there| self.record.incarnation(there.id));
            let joiner = there.filter(|i| i.state == IncarnationState::Started && !i.seed).map(|i| i.id);
            for starts in self.starts.iter_mut().filter(|starts| starts.slot == report.slot) {
                starts.note(report, joiner, self.now);
            }
        }
    }

    /// A supervisor is sent these options: exits are counted from zero.
    pub(super) fn expect_start(&mut self, slot: &Slot, options: &EtcdOptions) {
        for starts in self.starts.iter_mut().filter(|starts| starts.slot == *slot) {
            (starts.options, starts.first_exit, starts.starting) =
                (Some(Box::new(options.clone())), None, None);
        }
    }

    /// Why the member of a slot does not run, if its etcd keeps exiting.
    pub(crate) fn crash_loop(&self, report: &MemberReport) -> Option<Reason> {
        let fatal =
            self.starts_of(&report.slot)?.fatal.clone().filter(|_| report.process != Process::Running)?;
        let reason = Reason::new(Code::EtcdExits).site(&self.names.site).detail(fatal);
        let member = node::current(&self.record, &report.slot).and_then(|i| i.member);
        (report.process != Process::Stopped).then_some(Reason { member, ..reason })
    }

    /// What is to be kept in the record now.
    fn served(&self) -> Option<Served> {
        let before = self.record.served.as_deref();
        let (Some(view), Some(effective), Some(options)) =
            (self.view(), &self.record.effective, self.options())
        else {
            return before.cloned();
        };
        let proven = |m: &MemberView| {
            m.slot.as_ref().and_then(|slot| self.starts_of(slot)).is_some_and(|s| s.proven(self.now))
        };
        served::kept(view, (effective.digest, &options), before, proven)
    }

    /// Whether the record has the options to which a member would go back.
    pub(crate) fn served_is_stored(&self) -> bool {
        self.served().as_ref() == self.record.served.as_deref()
    }

    /// Stores the options that last served, and the number of voters while the spec does not tell it.
    pub(crate) fn store_served_options(&mut self) {
        // One failed write is enough for a reconcile.
        if self.last.refused {
            return;
        }
        let (served, voters) = (self.served().map(Box::new), self.unusual_voters());
        if (&served, voters) != (&self.record.served, self.record.voters) {
            self.write(Change::record(Record { served, voters, ..Record::clone(&self.record) }));
        }
    }

    /// The number of listed voters for a recovery, unless it is that of the desired slots. While a federation grows with a
    /// leader that is not worth a write.
    fn unusual_voters(&self) -> Option<usize> {
        let Some((view, layout)) = self.view().filter(|view| view.list.is_some()).zip(self.layout()) else {
            return self.record.voters;
        };
        // The leader may have been lost before it could report the promotion.
        let promoted = crate::recovery::perhaps_promoted(&self.record).filter(|_| view.leader.is_none());
        let voters = view.members.iter().filter(|m| !m.learner || Some(m.id) == promoted).count();
        let desired = layout.slots.len();
        (voters > desired || (voters < desired && view.leader.is_none())).then_some(voters)
    }

    /// The exit of a local member with the effective options.
    pub(crate) fn rejected(&self) -> Option<&Rejected> {
        let (spec, rejected) = self.record.served.as_ref()?.rejected.as_ref()?;
        (self.record.effective.as_ref()?.digest == *spec).then_some(rejected)
    }

    /// Why the options of a local member count as failed, if they do.
    fn failure(&self, starts: &Starts, report: &MemberReport) -> Option<SmolStr> {
        if starts.loops(report) {
            return starts.fatal.clone();
        }
        let silent_ms = self.now.saturating_sub(starts.starting?.1);
        let votes = node::current(&self.record, &report.slot)?.state == IncarnationState::Voter;
        let served = self.record.served.as_ref().filter(|_| votes && !self.defragments())?;
        // After exits, the options that were taken back may be the only ones that start on the data.
        let own = self.local_spec.as_ref().filter(|_| starts.fatal.is_none());
        let declared = own.map(|own| node::options(&own.spec, None));
        served::hangs(&served.options, report.options.as_ref()?, declared.as_ref(), silent_ms)
            .then(|| format_smolstr!("it has not answered within {} s of its start", silent_ms / 1_000))
    }

    /// Gives a local member that fails other options, with or without a leader. True if one is being handled.
    pub(crate) fn try_other_options(&mut self, view: &View, desired: &Desired) -> bool {
        let attempt = |report: &MemberReport| {
            let starts = self.starts_of(&report.slot)?;
            let line = self.failure(starts, report)?;
            let incarnation = node::current(&self.record, &report.slot).filter(|i| i.state.may_have_run())?;
            let (member, options) = (incarnation.member?, starts.options.as_deref());
            let failing = Failing { member, version: report.granted.as_ref()?, options };
            let attempt = served::attempt(view, desired, self.record.served.as_deref(), failing)?;
            Some((incarnation.clone(), Rejected { member, line }, options.cloned(), attempt))
        };
        let Some((incarnation, rejected, tried, attempt)) = self.facts.reports.iter().find_map(attempt)
        else {
            return false;
        };
        let (options, which) = match attempt {
            Attempt::Back(_)
                if self.rejected().is_none() && tried.as_ref().is_none_or(|tried| wanted(tried, desired)) =>
            {
                self.reject(rejected);
                return true;
            }
            Attempt::Back(options) => (options, "that last served"),
            Attempt::Forward(options) => (options, "of the spec"),
        };
        let Some(grant) = self.resume_grant(&incarnation, options.clone()) else { return false };
        self.event(
            "EtcdExits",
            format!("{}: {}; it is started with the options {which}", incarnation.slot, rejected.line),
        );
        if let Some(tried) = tried {
            self.updating.restarts(incarnation.slot, tried, options);
        }
        self.grant(grant);
        true
    }

    fn reject(&mut self, rejected: Rejected) {
        let Some((served, effective)) = self.record.served.as_deref().zip(self.record.effective.as_ref())
        else {
            return;
        };
        let served =
            Some(Box::new(Served { rejected: Some((effective.digest, rejected)), ..served.clone() }));
        self.write(Change::record(Record { served, ..Record::clone(&self.record) }));
    }
}

/// Whether a member has got these options from the spec that is effective now: another minor comes without the others.
fn wanted(tried: &EtcdOptions, desired: &Desired) -> bool {
    let wanted = &desired.options;
    tried.version == wanted.version
        || (tried.flags == wanted.flags && tried.quota_bytes == wanted.quota_bytes)
}
