//! What is backed up next, at the site of the leader. A round has three steps, with the driver's work between them:
//!
//! 1. [`BackupState::round`] finds that etcd has to be read.
//! 2. [`BackupState::plan`] decides from that [`Reading`] which file is needed.
//! 3. [`BackupState::finish`] takes the [`Outcome`].
//!
//! Further rounds may run while a full snapshot is made, which can take several intervals: they extend the previous set.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::history::{self, Evidence, Verdict};
use super::{Auth, BackupJob, BackupState, Leader, Set, Sets, Work, fingerprint};
use crate::federation::view::REACHABLE_MS;
use crate::id::{Epoch, FileId, Index, Revision, SiteName};

/// The pause after a failure, and between full snapshots that replace a set; doubled each time.
const BACKUP_RETRY_MS: u64 = 5_000;
const BACKUP_RETRY_MAX_MS: u64 = 300_000;
/// A set that fails its verification is replaced at most this often: the cause may be the site that verifies it.
const REPLACE_MS: u64 = 3_600_000;

/// The clocks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Now {
    /// The local monotonic clock, ms.
    pub ms: u64,
    /// The wall clock, in seconds since 1970.
    pub unix_s: u64,
}

/// A round that is due.
#[derive(Debug, Clone)]
pub struct Round {
    /// The member.
    pub leader: Leader,
    /// The reading has to compare etcd with the set.
    pub proves: bool,
    /// The epoch of its files.
    pub epoch: Epoch,
    sets: Arc<Sets>,
    /// A full snapshot is due whatever the reading shows.
    full: bool,
    rejected: bool,
    request: u64,
    elsewhere: Revision,
    begun_ms: u64,
}

impl Round {
    /// The set that is continued, or replaced.
    pub fn set(&self) -> Option<&Set> {
        self.sets.current(self.epoch)
    }
}

/// The state of etcd at the start of a round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reading {
    /// Its applied index, before anything else was read.
    pub applied: Index,
    /// Its users and roles; none from the last member of a hibernation, since that request needs a quorum.
    pub auth: Option<Auth>,
    /// Its revision, and the comparison if the round asks for one.
    pub evidence: Evidence,
}

/// What a round has to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Plan {
    /// Make this file; with none the set has everything. Then call [`BackupState::finish`].
    Save(Option<Work>),
    /// Store the new value of [`Sets::diverged`]. The round is over.
    Label(Option<(Epoch, Revision)>),
    /// Nothing for now. The round is over.
    Wait,
}

/// How a round has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The set with this last file has everything that the reading showed.
    Saved {
        /// The file; none if none was made.
        file: Option<FileId>,
        /// The reading.
        reading: Reading,
        /// The applied index afterwards.
        applied: Index,
        /// How many of the entries since the reading began were the round's own requests for the users and roles.
        own_entries: u64,
    },
    /// etcd no longer has the changes, or the users and roles have changed.
    Gone,
    /// The member was started or elected again meanwhile, so its files are dropped.
    Void,
    /// Any other error.
    Failed(String),
}

/// Pauses that double.
#[derive(Debug, Clone, Default)]
struct Pause {
    count: u32,
    until_ms: u64,
}

impl Pause {
    fn begin(&mut self, now_ms: u64) {
        self.until_ms = now_ms + (BACKUP_RETRY_MS << self.count.min(8)).min(BACKUP_RETRY_MAX_MS);
        self.count += 1;
    }
}

/// The failures of one kind of round.
#[derive(Debug, Clone, Default)]
struct Failures {
    pause: Pause,
    text: Option<String>,
}

/// The memory of the site that makes the backups.
#[derive(Debug, Clone, Default)]
pub(super) struct Saver {
    /// This run of etcd holds the state of this file.
    proven: Option<(super::Run, FileId)>,
    /// The set has everything that etcd has applied up to this index.
    saved: Option<Index>,
    /// This set cannot be continued.
    closed: Option<FileId>,
    /// This set lacks a change of users and roles. It gets the keys until its successor is made, but serves no request.
    outdated: Option<FileId>,
    /// The local clock when changes began to wait, and how long they had waited for another site or agent by then.
    waiting: Option<(u64, u64)>,
    /// The current set, and the last verified one: each has everything that was written before the local clock.
    complete: [Option<(FileId, u64)>; 2],
    /// The last request that is served, with the revision that it needs.
    pub(super) served: Option<(u64, Revision)>,
    /// The last request that was seen.
    requested: u64,
    making_full: bool,
    /// Full snapshots outside the schedule become ever less frequent: each reads everything.
    replacing: Pause,
    rejected_until_ms: u64,
    /// Since when these sites report another set, although they have all files of this one.
    unsupplied: BTreeMap<SiteName, u64>,
    full: Failures,
    changes: Failures,
    /// How many sets in a row could not be continued until their successor was due.
    pub(super) cut_short: u32,
}

impl Saver {
    /// Why the last round has failed.
    pub(super) fn failure(&self) -> Option<&String> {
        self.full.text.as_ref().or(self.changes.text.as_ref())
    }

    /// Whether a run of etcd was compared with the set, or has made it.
    pub(super) fn has_proven(&self, run: super::Run) -> bool {
        self.proven.is_some_and(|(proven, _)| proven == run)
    }

    /// Since when there may be changes that no whole and verified set contains.
    pub(super) fn verified_until(&self, good: impl Fn(FileId) -> bool) -> Option<u64> {
        self.complete.into_iter().flatten().find(|(set, _)| good(*set)).map(|(_, ms)| ms)
    }

    fn complete(&mut self, set: &Set, ms: u64) {
        self.complete[0] = Some((set.head.set, ms));
        self.waiting = Some((ms, 0));
    }

    /// Whether a full snapshot may begin.
    const fn may_replace(&self, requested: bool, now_ms: u64) -> bool {
        !self.making_full
            && now_ms >= self.full.pause.until_ms
            && (requested || now_ms >= self.replacing.until_ms)
    }

    fn serves(&self, request: u64) -> bool {
        request <= self.served.map_or(0, |(served, _)| served)
    }
}

impl BackupState {
    /// The round that is due now, if any. Call it about once a second.
    pub fn round(&mut self, job: &BackupJob, now: Now) -> Option<Round> {
        let (saver, epoch) = (&mut self.saver, job.assignment.epoch);
        let Some(leader) = job.leader else {
            // A new pod may have the same process id, on another volume.
            (saver.proven, saver.saved) = (None, None);
            return None;
        };
        // The member is stopped once the request is served. A full snapshot that is still running then adds an entry to the
        // log of a single voter, which the seal does not cover.
        if leader.sealing && saver.making_full {
            return None;
        }
        let (uid, sets) = (self.uid?, self.sets.as_ref()?);
        if saver.complete[0].is_some_and(|(id, _)| sets.get(id).is_some_and(|set| set.verified)) {
            saver.complete[1] = saver.complete[0];
        }
        // The operator may have repaired the cause of a failure.
        if std::mem::replace(&mut saver.requested, job.wanted.request) < job.wanted.request {
            (saver.full.pause.until_ms, saver.changes.pause.until_ms) = (0, 0);
        }
        let (set, schedule) = (sets.current(epoch), job.assignment.schedule());
        let proves = set.is_some_and(|set| saver.proven != Some((leader.run, set.last().id)));
        let outdated = set.is_some_and(|set| saver.outdated == Some(set.head.set));
        let requested = !saver.serves(job.wanted.request);
        let continued = set.filter(|set| {
            set.is_whole()
                && saver.closed != Some(set.head.set)
                // A set that has to be replaced gets the keys until its successor is made.
                && (saver.making_full || (!outdated && job.elsewhere <= set.last().last))
                && set.head.keys == fingerprint(job.assignment.spec.recipients())
        });
        let wanted = set.and_then(|set| job.wanted.left(epoch, set.head.file.last, set.last().last));
        let full = continued.is_none_or(|set| {
            wanted == Some(Work::Full)
                || schedule.full_due(uid, set.head.file.made_s, now.unix_s)
                || (job.rejected && now.ms >= saver.rejected_until_ms)
        });
        // Another site has made the full snapshot that has failed here.
        if !full && !saver.making_full {
            saver.full.text = None;
        }
        let full = full && (!leader.sealing || requested || continued.is_none());
        let full = full && saver.may_replace(requested || wanted.is_some(), now.ms);
        let due = match continued {
            _ if sets.diverged.is_some_and(|(of, _)| of == epoch) => proves,
            _ if full => true,
            None => false,
            Some(_) if proves || (requested && !outdated) => true,
            Some(set) if saver.saved >= Some(leader.applied) && leader.revision <= set.last().last => {
                saver.complete(set, now.ms);
                false
            }
            Some(set) => {
                let before = now.unix_s.saturating_sub(set.last().made_s).saturating_mul(1_000);
                let (since, before) = *saver.waiting.get_or_insert((now.ms, before));
                let waited_ms = now.ms.saturating_sub(since).saturating_add(before);
                let wanted = wanted.is_some() && leader.revision > set.last().last;
                !leader.sealing && (wanted || waited_ms >= schedule.pause_ms(set.files().len()))
            }
        };
        (due && now.ms >= saver.changes.pause.until_ms).then(|| Round {
            leader,
            proves,
            sets: Arc::clone(sets),
            epoch,
            full,
            rejected: job.rejected,
            request: job.wanted.request,
            elsewhere: job.elsewhere,
            begun_ms: now.ms,
        })
    }

    /// Decides what a round has to do.
    pub fn plan(&mut self, round: &Round, reading: &Reading, now_ms: u64) -> Plan {
        let (saver, revision) = (&mut self.saver, reading.evidence.revision);
        let diverged = round.sets.diverged.filter(|(epoch, _)| *epoch == round.epoch).map(|(_, at)| at);
        let mut lacks = (round.elsewhere > revision).then_some(round.elsewhere);
        if let Some(set) = round.set().filter(|_| round.proves) {
            let (last, verdict) = (set.last(), history::judge(set, &reading.evidence));
            (saver.proven, saver.saved) = (Some((round.leader.run, last.id)), None);
            match verdict {
                // It was one member that lacked the state, and another one leads now.
                Verdict::Holds if diverged.is_some_and(|at| at <= last.last) => return Plan::Label(None),
                Verdict::Holds => {}
                Verdict::Unknown => saver.closed = Some(set.head.set),
                Verdict::Diverged => lacks = Some(last.last),
            }
        }
        if diverged.is_some() {
            return Plan::Wait;
        }
        if let Some(at) = lacks {
            // If the label cannot be stored, the next round finds the same.
            saver.proven = None;
            saver.changes.pause.begin(now_ms);
            return Plan::Label(Some((round.epoch, at)));
        }
        if let Some(set) = round.set() {
            // Only a full snapshot contains users and roles. Without a quorum, any entry may have changed them.
            let same = reading
                .auth
                .map_or_else(|| saver.saved >= Some(reading.applied), |auth| auth == set.head.auth);
            if !same {
                (saver.outdated, saver.saved) = (Some(set.head.set), None);
            }
            let usable = saver.making_full || saver.outdated != Some(set.head.set);
            if !round.full && saver.closed != Some(set.head.set) && usable {
                return Plan::Save((revision > set.last().last).then_some(Work::Changes));
            }
        }
        if !round.full && !saver.may_replace(!saver.serves(round.request), now_ms) {
            return Plan::Wait;
        }
        saver.making_full = true;
        Plan::Save(Some(Work::Full))
    }

    /// Ends a round, after its files were added. `work` is none if no file was planned, or the reading has failed.
    pub fn finish(&mut self, round: &Round, work: Option<Work>, outcome: Outcome, now_ms: u64) {
        let (saver, full) = (&mut self.saver, work == Some(Work::Full));
        saver.making_full &= !full;
        let failures = if full { &mut saver.full } else { &mut saver.changes };
        match outcome {
            Outcome::Failed(text) => {
                failures.text = Some(text);
                failures.pause.begin(now_ms);
            }
            Outcome::Void => {}
            Outcome::Gone if full => failures.pause.begin(now_ms),
            Outcome::Gone => saver.closed = round.set().map(|set| set.head.set),
            Outcome::Saved { file, .. }
                if !full && round.set().is_some_and(|set| saver.outdated == Some(set.head.set)) =>
            {
                saver.proven = file.map(|file| (round.leader.run, file)).or(saver.proven);
                saver.waiting = Some((round.begun_ms, 0));
            }
            Outcome::Saved { file, reading, applied, own_entries } => {
                saver.changes = Failures::default();
                if full {
                    saver.full = Failures::default();
                    saver.replacing.begin(now_ms);
                    let closed = round.set().is_some_and(|set| saver.closed == Some(set.head.set));
                    saver.cut_short = if closed { saver.cut_short + 1 } else { 0 };
                    if round.rejected {
                        saver.rejected_until_ms = now_ms + REPLACE_MS;
                    }
                } else {
                    saver.replacing = Pause::default();
                }
                saver.proven = file.map(|file| (round.leader.run, file)).or(saver.proven);
                // etcd puts each request for its users and roles into its log. These alone must not cause the next round.
                let idle = applied.0 == reading.applied.0 + own_entries;
                saver.saved = Some(if idle { applied } else { reading.applied });
                if !saver.serves(round.request) {
                    saver.served = Some((round.request, reading.evidence.revision));
                }
                if let Some(set) = self.sets.as_ref().and_then(|sets| sets.current(round.epoch)) {
                    saver.complete(set, round.begun_ms);
                }
            }
        }
    }

    /// Takes the result of an offer. It was `in_vain` if the site has all files and still reports something else: it has
    /// a set that an earlier leader has sent only to it. A new set then takes the place of both.
    pub fn offered(&mut self, site: &SiteName, in_vain: bool, now_ms: u64) {
        let since = self.saver.unsupplied.remove(site).unwrap_or(now_ms);
        if in_vain && now_ms.saturating_sub(since) < 2 * REACHABLE_MS {
            self.saver.unsupplied.insert(site.clone(), since);
        } else if in_vain {
            self.saver.closed = self.sets.as_ref().and_then(|sets| sets.newest()).map(|set| set.head.set);
        }
    }

    /// Has a set replaced, because a store has files of it that etcd cannot be compared with.
    pub fn close(&mut self, set: FileId) {
        self.saver.closed = Some(set);
    }
}
