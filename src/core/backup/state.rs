//! What a site knows of its own backups of one federation, and what it publishes of that.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use smol_str::SmolStr;

use super::saver::Saver;
use super::tail::{Feed, Tail, Window};
use super::{Copies, MissingKey, Moving, Run, Set, Sets, Staged, Survey, Wanted, Work, history};
use crate::federation::standby::Promotion;
use crate::id::{Epoch, FileId, Revision, SiteName, Uid};
use crate::reason::{Code, Reason};

/// The local backups of one uid. Nothing in it outlives a change of the uid (rule I19).
#[derive(Debug, Clone)]
pub struct BackupState {
    site: SiteName,
    pub(super) uid: Option<Uid>,
    /// None until they are read, and while they cannot be.
    pub(super) sets: Option<Arc<Sets>>,
    pub(super) saver: Saver,
    /// Why they cannot be read.
    unreadable: Option<String>,
    /// The set whose last verification has failed, and why.
    rejected: Option<(FileId, String)>,
    wanted: Wanted,
    /// The local clock when the files were listed last.
    listed_ms: Option<u64>,
    /// The last request after which the newest set was read.
    audited: u64,
    /// What blocks the copies, by the site, pod or URL that it affects.
    problems: BTreeMap<String, Reason>,
    /// The pods of the standby replicas that hold the newest set too, each with its node unless that is the local one.
    pub standbys: BTreeMap<String, Option<String>>,
    /// The copy from a previous store.
    pub moving: Option<Moving>,
    /// The last restore for which all copies were put together.
    pub gathered: Epoch,
    /// The backups of this name that were found.
    pub survey: Option<Survey>,
    /// The backups are labelled as those of a deleted federation, as far as that was possible.
    pub labelled: bool,
    /// The data that are prepared for a seed.
    pub staged: Option<Box<Staged>>,
    /// A private key that is missing here.
    pub missing_key: Option<Box<MissingKey>>,
    /// The revision up to which the store has backups.
    pub stored: Option<Revision>,
    /// Why nothing is deleted in the store.
    pub unpruned: Option<SmolStr>,
    /// What only a federation with a standby has.
    standby: Option<Box<StandbyState>>,
}

/// The part of the state that rules I24 to I26 need.
#[derive(Debug, Clone, Default)]
pub struct StandbyState {
    /// At the standby; none until it is read.
    pub tail: Option<Tail>,
    /// At the site that makes the backups.
    pub feed: Feed,
    /// The labels of the store were listed.
    pub has_listed: bool,
    /// The promotion that the last listing has shown.
    pub announced: Option<Promotion>,
    /// Whether the last data of a stopped member were saved, or why not.
    pub late_writes: Option<Result<(), SmolStr>>,
}

/// What the controller needs of that.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StandbyFacts {
    /// The standby that they are about. The job follows a change of the spec a moment later.
    pub site: Option<SiteName>,
    /// The loss window, if this site is the standby or supplies it.
    pub window: Window,
    /// Why the supply fails.
    pub failure: Option<String>,
    /// The newest state that a promotion here would start with.
    pub reach: Option<(Epoch, Revision)>,
    /// When the newest set that was restored here for a test was made, in seconds since 1970.
    pub drilled_s: Option<u64>,
    /// The labels of the store were listed.
    pub has_listed: bool,
    /// The promotion that the last listing has shown.
    pub announced: Option<Promotion>,
    /// Whether the last data of a stopped member were saved, or why not.
    pub late_writes: Option<Result<(), SmolStr>>,
    /// The wall clock, in milliseconds since 1970.
    pub unix_ms: u64,
    /// Free bytes for new members, if the host knows that beforehand.
    pub room: Option<u64>,
    /// The certificates of the local applications are not written yet.
    pub lacks_credentials: bool,
}

/// So many full snapshots in a row outside the schedule are reported.
const CUT_SHORT: u32 = 3;

impl BackupState {
    /// Those of a site, before it knows a uid.
    pub fn new(site: SiteName) -> Self {
        Self {
            site,
            uid: None,
            sets: None,
            saver: Saver::default(),
            unreadable: None,
            rejected: None,
            wanted: Wanted::default(),
            listed_ms: None,
            audited: 0,
            problems: BTreeMap::new(),
            standbys: BTreeMap::new(),
            moving: None,
            gathered: Epoch(0),
            survey: None,
            labelled: false,
            staged: None,
            missing_key: None,
            stored: None,
            unpruned: None,
            standby: None,
        }
    }

    /// The federation that they belong to.
    pub const fn uid(&self) -> Option<Uid> {
        self.uid
    }

    /// Begins an assignment. Whatever the last one has found out about etcd and about other places is void.
    pub fn assign(&mut self, uid: Option<Uid>) {
        if self.uid != uid {
            // The survey is about the name, and staged data are about a spec.
            *self = Self {
                uid,
                survey: self.survey.take(),
                staged: self.staged.take(),
                ..Self::new(self.site.clone())
            };
        }
        (self.saver, self.moving, self.labelled) = (Saver::default(), None, false);
        (self.stored, self.unpruned) = (None, None);
        self.problems.clear();
        self.standbys.clear();
        if let Some(standby) = &mut self.standby {
            (standby.feed, standby.late_writes) = (Feed::default(), None);
        }
    }

    /// The part for a federation with a standby.
    pub fn standby(&mut self) -> &mut StandbyState {
        self.standby.get_or_insert_default()
    }

    /// The facts of that part; those of the host are left out.
    pub fn standby_facts(&self, standby: Option<&SiteName>, now_ms: u64) -> StandbyFacts {
        let is_standby = standby == Some(&self.site);
        let Some(StandbyState { tail, feed, has_listed, announced, late_writes }) = self.standby.as_deref()
        else {
            return StandbyFacts::default();
        };
        let held = tail.as_ref().zip(self.sets.as_deref()).filter(|_| is_standby);
        let sets = self.sets.iter().flat_map(|sets| sets.newest_first());
        StandbyFacts {
            window: held
                .map_or_else(|| feed.window(now_ms), |(tail, sets)| tail.window(sets, now_ms.cast_signed())),
            site: standby.cloned(),
            failure: feed.failure.clone(),
            reach: held.and_then(|(tail, sets)| tail.reach(sets)),
            drilled_s: sets.filter(|set| set.verified).map(|set| set.head.file.made_s).max(),
            has_listed: *has_listed,
            announced: announced.clone(),
            late_writes: late_writes.clone(),
            ..StandbyFacts::default()
        }
    }

    /// The last revision of the local backups of an epoch, if a run of etcd is known to continue them (rule I19).
    pub fn continued_by(&self, run: Run, epoch: Epoch) -> Option<Revision> {
        let set = self.sets.as_ref()?.current(epoch).filter(|_| self.divergence().is_none())?;
        self.saver.has_proven(run).then(|| set.last().last)
    }

    /// The sets, once they are read.
    pub const fn sets(&self) -> Option<&Arc<Sets>> {
        self.sets.as_ref()
    }

    /// Takes the current content of the folder of a uid, or why that cannot be read.
    pub fn load(&mut self, uid: Uid, sets: Result<Arc<Sets>, String>) {
        if self.uid == Some(uid) {
            (self.sets, self.unreadable) = (sets.clone().ok(), sets.err());
        }
    }

    /// The files were listed, or that was tried, at this time or later.
    pub const fn listed(&mut self, at_ms: u64) {
        self.listed_ms = Some(at_ms);
    }

    /// How long ago that was.
    pub fn listed_ago_ms(&self, now_ms: u64) -> Option<u64> {
        self.listed_ms.map(|at| now_ms.saturating_sub(at))
    }

    /// Whether the newest set was read after this request.
    pub const fn has_audited(&self, request: u64) -> bool {
        request <= self.audited
    }

    /// It was read after this request.
    pub fn audited(&mut self, request: u64) {
        self.audited = self.audited.max(request);
    }

    /// See [`Sets::unverified`].
    pub fn unverified(&self) -> Option<FileId> {
        self.sets.as_ref()?.unverified()
    }

    /// Takes the error of a verification.
    pub fn reject(&mut self, set: FileId, why: String) {
        self.rejected = Some((set, why));
    }

    /// Requests a backup now.
    pub fn want(&mut self, more: Wanted) {
        self.wanted = self.wanted.and(more);
    }

    /// Requests a backup up to a revision, because a removal waits for a recent one (rule I17). Not while the full
    /// snapshot is being verified: then the removal waits for that, and more backups would not speed it up.
    pub fn refresh(&mut self, revision: Revision) {
        if let Some(set) = self.sets.as_ref().and_then(|sets| sets.newest()).filter(|set| set.verified) {
            self.want(Wanted::until(set.head.epoch, revision, Work::Changes));
        }
    }

    /// Sets what blocks the copy to a place, or that nothing does. Returns whether that is news.
    pub fn set_problem(&mut self, place: &str, set_problem: Option<Reason>) -> bool {
        match set_problem {
            Some(set_problem) => {
                self.problems.insert(place.to_owned(), set_problem.clone()) != Some(set_problem)
            }
            None => self.problems.remove(place).is_some(),
        }
    }

    /// For how many seconds at most there have been changes that no whole and verified set contains, in whole minutes
    /// (rule I17); none if another site makes the backups.
    pub fn age_s(&self, now_ms: u64) -> Option<u64> {
        let sets = self.sets.as_ref().filter(|_| self.divergence().is_none())?;
        let since =
            self.saver.verified_until(|id| sets.get(id).is_some_and(|set| set.verified && set.is_whole()))?;
        Some(now_ms.saturating_sub(since) / 60_000 * 60)
    }

    fn divergence(&self) -> Option<Revision> {
        self.sets.as_ref()?.divergence()
    }

    /// The most serious problem.
    fn problem(&self, rejected: Option<&String>) -> Option<Reason> {
        let about = |code, text: &String| Reason::new(code).site(&self.site).detail(text);
        let forked = self.problems.values().find(|set_problem| set_problem.code == Code::BackupDiverged);
        let damage = || self.sets.as_ref()?.newest()?.damage();
        (self.divergence().map(|at| history::diverged(&self.site, "the backups", at)))
            .or_else(|| forked.cloned())
            .or_else(|| {
                self.unreadable
                    .as_ref()
                    .or_else(|| self.saver.failure())
                    .map(|text| about(Code::BackupFailed, text))
            })
            .or_else(|| damage().map(|text| about(Code::BackupDamaged, &text)))
            .or_else(|| rejected.map(|text| about(Code::BackupUnverified, text)))
            .or_else(|| self.problems.values().next().cloned())
    }

    /// What the site publishes: only what its files can restore.
    pub fn copies(&self) -> Copies {
        let best = self.sets.as_ref().and_then(|sets| sets.best());
        let newest = self.sets.as_ref().and_then(|sets| sets.newest());
        let failed =
            |(id, _): &&(FileId, String)| best.is_some_and(|set| set.head.set == *id && !set.verified);
        let rejected = self.rejected.as_ref().filter(failed).map(|(_, why)| why);
        let nodes = self.standbys.values().flatten().collect::<BTreeSet<_>>().len();
        let copies = Copies {
            uid: self.uid,
            standbys: self.standbys.len().try_into().unwrap_or(u8::MAX),
            wanted: self.wanted,
            moving: self.moving.clone().map(Box::new),
            partial: newest.is_some_and(|set| !set.is_whole()),
            rejected: rejected.is_some(),
            audited: Some(self.audited),
            covers: self.saver.served,
            served: newest.and_then(|set| set.head.served),
            gathered: self.gathered,
            stored: self.stored,
            costly: self.unpruned.clone().or_else(|| {
                let text = "incremental backups cannot continue, so full snapshots are made again and again";
                (self.saver.cut_short >= CUT_SHORT).then(|| SmolStr::new_static(text))
            }),
            staged: self.staged.clone(),
            missing_key: self.missing_key.clone(),
            nodes: (nodes < self.standbys.len()).then(|| u8::try_from(nodes + 1).unwrap_or(u8::MAX)),
            survey: self.survey.clone().map(Box::new),
            ..best.map_or_default(summary)
        };
        copies.with_problem(self.problem(rejected))
    }
}

fn summary(set: &Set) -> Copies {
    let full = &set.head.file;
    let last = set.usable().last().unwrap_or(full);
    Copies {
        epoch: set.head.epoch,
        chain: Some(full.id.to_string().into()),
        full: full.last,
        last: last.last,
        at_s: last.made_s,
        full_at_s: full.made_s,
        verified: set.verified,
        ..Copies::default()
    }
}
