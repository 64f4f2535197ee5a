//! The backup work of an agent: [`BackupState`] of the product decides, and the files are those of [`super::files`].

use std::sync::Arc;

use quorate_core::backup::history::Evidence;
use quorate_core::backup::{
    Auth, BackupJob, BackupState, Copies, Depth, File, FileState, Listed, MissingKey, Now, Outcome, Plan,
    Reading, Role, Round, Sets, StagedData, Survey, Work,
};
use quorate_core::federation::member::Mark;
use quorate_core::id::{FileId, Index, Revision, SiteName, Term, Uid};
use quorate_core::reason::Code;

use crate::etcd::At;
use crate::files::{Folder, State, Stored};
use crate::world::World;

/// An agent reports a backup that hangs after this time.
pub(crate) const OVERDUE_MS: u64 = 120_000;

/// What an agent knows of its backups.
#[derive(Debug)]
pub(crate) struct LocalBackups {
    pub(crate) local: BackupState,
    /// What it has published last.
    pub(crate) copies: Copies,
    pub(crate) job: BackupJob,
    /// The beat that is on its way to the standby.
    pub(crate) flight: Option<Box<crate::standby::Flight>>,
    /// The version of the folder that it has read.
    version: Option<u64>,
    /// When the next listing is due.
    pub(crate) audit_at: u64,
}

impl LocalBackups {
    pub(crate) fn new(site: SiteName) -> Self {
        let local = BackupState::new(site);
        Self {
            copies: local.copies(),
            local,
            job: BackupJob::default(),
            flight: None,
            version: None,
            audit_at: 0,
        }
    }

    pub(crate) fn assign(&mut self, job: BackupJob) {
        if job.assignment != self.job.assignment {
            self.local.assign(job.assignment.uid);
            (self.local.survey, self.version, self.flight) = (None, None, None);
        }
        self.job = job;
    }

    fn sets(&self) -> Sets {
        self.local.sets().map_or_default(|sets| Sets::clone(sets))
    }

    /// Reads the manifest if that has changed, lists the files if that is due, and reads those of a depth.
    pub(crate) fn audit(&mut self, uid: Uid, folder: &Folder, depth: Depth, now_ms: u64) {
        let changed = self.version.replace(folder.version) != Some(folder.version);
        if !changed && depth == Depth::Modified && now_ms < self.audit_at {
            return;
        }
        let mut sets = self.sets();
        if changed {
            let before = std::mem::replace(&mut sets, folder.manifest());
            sets.inherit(&before);
        }
        folder.list(&mut sets);
        for file in sets.to_read(depth) {
            sets.read(&file, folder.get(file.id).is_some_and(|stored| stored.state == FileState::Whole));
        }
        self.local.load(uid, Ok(Arc::new(sets)));
        self.local.listed(now_ms);
        self.audit_at = now_ms + self.job.assignment.schedule().audit_ms();
    }
}

/// Keeps the newest two sets, once the newest one is verified.
fn prune(folder: &mut Folder, sets: &Sets) {
    let obsolete = sets.obsolete();
    let fulls = folder.files.iter().rev().filter(|stored| stored.from.is_none());
    let kept: Vec<FileId> =
        fulls.map(|stored| stored.listed.set).take(2).chain(sets.newest().map(|set| set.head.set)).collect();
    folder.retain(|listed| kept.contains(&listed.set) && !obsolete.contains(&listed.file.id));
}

impl World {
    /// One turn of all backup work of an agent.
    pub(crate) fn back_up(&mut self, s: usize, local_backups: &mut LocalBackups, now_ms: u64) {
        self.label(s, local_backups);
        let has_key = !self.setup.keyless.contains(&s);
        local_backups.local.staged = local_backups.job.stage.as_ref().map(|stage| {
            let wanted = stage.spec.restore.as_ref().and_then(|restore| restore.revision);
            let all = self.sites[s].backups.iter().filter_map(|(uid, folder)| folder.earlier(*uid, ""));
            let found = all
                .min_by_key(|found| found.saved_at)
                .filter(|found| has_key && wanted <= Some(found.revision.0.cast_unsigned()));
            let data = found.map(|found| StagedData {
                uid: Some(found.uid),
                reach: found.reach(),
                text: found.place,
                needs: Some(self.setup.needs),
                users: None,
            });
            Box::new(stage.answered(data.ok_or_else(|| "no such state".into())))
        });
        if let Some(spec) = local_backups.job.assignment.survey {
            let own =
                self.sites[s].backups.iter().filter_map(|(uid, folder)| folder.earlier(*uid, "the folder"));
            let bucket = self.bucket.iter().filter(|_| local_backups.job.assignment.spec.store.is_some());
            let found =
                own.chain(bucket.filter_map(|(uid, folder)| folder.earlier(*uid, "the bucket"))).collect();
            local_backups.local.survey = Some(Survey { spec, found, unreadable: None, complete: true });
        }
        if let Some(uid) =
            local_backups.local.uid().filter(|_| local_backups.job.assignment.role != Role::Deleted)
        {
            let request = local_backups.job.wanted.request;
            let depth =
                if local_backups.local.has_audited(request) { Depth::Modified } else { Depth::Newest };
            local_backups.audit(uid, self.sites[s].backups.entry(uid).or_default(), depth, now_ms);
            local_backups.local.audited(request);
            self.save(s, uid, local_backups, now_ms);
            self.verify(s, uid, local_backups, now_ms);
            if matches!(local_backups.job.assignment.role, Role::Save(_) | Role::Share) {
                self.supply(s, uid, local_backups, now_ms);
            }
            self.do_duties(s, uid, local_backups, now_ms);
        } else {
            local_backups.local.listed(now_ms);
        }
        let key =
            (!has_key).then(|| Box::new(MissingKey { text: "a key".into(), newest: true, expected: true }));
        local_backups.copies = Copies { missing_key: key, ..local_backups.local.copies() };
    }

    /// Labels the backups of a deleted federation, and takes the label from those of one that runs.
    fn label(&mut self, s: usize, local_backups: &mut LocalBackups) {
        let assignment = &local_backups.job.assignment;
        let deleted = assignment.role == Role::Deleted;
        let bucket = self.bucket.iter_mut().filter(|_| assignment.spec.store.is_some());
        for (uid, folder) in self.sites[s].backups.iter_mut().chain(bucket) {
            if deleted && !local_backups.local.labelled {
                folder.deleted = folder.earlier(*uid, "").map(|earlier| earlier.reach());
            } else if !deleted && assignment.bound && assignment.uid == Some(*uid) {
                folder.deleted = None;
            }
        }
        local_backups.local.labelled = deleted;
    }

    fn verify(&mut self, s: usize, uid: Uid, local_backups: &mut LocalBackups, now_ms: u64) {
        let Some(set) = local_backups.local.unverified() else { return };
        let folder = self.sites[s].backups.entry(uid).or_default();
        local_backups.audit(uid, folder, Depth::Newest, now_ms);
        if local_backups.local.unverified() == Some(set) {
            folder.verified.insert(set);
            folder.version += 1;
            local_backups.audit(uid, folder, Depth::Modified, now_ms);
            prune(folder, &local_backups.sets());
            local_backups.audit(uid, folder, Depth::Modified, now_ms);
        }
    }

    /// The data of a member at a revision.
    pub(crate) fn state(&self, (c, at): (usize, At), revision: Revision) -> Option<State> {
        let digest = self.clusters[c].digest_at(at, revision.0)? ^ self.clusters[c].id.0;
        Some(State { revision, digest, users: self.clusters[c].nodes[at].users() })
    }

    fn reading(&self, round: &Round, folder: &Folder, (c, at): (usize, At)) -> Option<Reading> {
        let (cluster, node) = (&self.clusters[c], &self.clusters[c].nodes[at]);
        if self.setup.unsaved || (!round.leader.sealing && cluster.linearizable_list(at).is_none()) {
            return None;
        }
        let last = round.set().filter(|_| round.proves).and_then(|set| folder.get(set.last().id));
        let last = last.filter(|stored| stored.state == FileState::Whole);
        let same =
            |stored: &Stored| Some(self.state((c, at), stored.to.revision)?.digest == stored.to.digest);
        let revision = Revision(node.revision());
        Some(Reading {
            applied: Index(node.applied() as u64),
            auth: (!round.leader.sealing).then_some(Auth { enabled: true, revision: node.users() }),
            evidence: Evidence {
                cluster: cluster.id,
                revision,
                hash: None,
                last_changes: last.and_then(same),
            },
        })
    }

    fn save(&mut self, s: usize, uid: Uid, local_backups: &mut LocalBackups, now_ms: u64) {
        let (hangs, saves) =
            (self.sites[s].setup.backups_hang, matches!(local_backups.job.assignment.role, Role::Save(_)));
        let overdue = hangs.filter(|since| saves && since + OVERDUE_MS <= self.now);
        local_backups.local.set_problem("overdue", overdue.map(|_| Code::BackupFailed.into()));
        if hangs.is_some() {
            return;
        }
        let unix_s = u64::try_from(self.wall(s) / 1_000).unwrap_or_default();
        let Some(round) = local_backups.local.round(&local_backups.job, Now { ms: now_ms, unix_s }) else {
            return;
        };
        let Role::Save(slot) = &local_backups.job.assignment.role else { return };
        let member = self
            .running(s, slot)
            .filter(|(c, at)| self.clusters[*c].nodes[*at].id == round.leader.run.member);
        let read = member.zip(self.sites[s].backups.get(&uid));
        let Some((member, reading)) =
            read.and_then(|(member, folder)| Some((member, self.reading(&round, folder, member)?)))
        else {
            return local_backups.local.finish(
                &round,
                None,
                Outcome::Failed("etcd does not answer".to_owned()),
                now_ms,
            );
        };
        let plan = local_backups.local.plan(&round, &reading, now_ms);
        let file = match plan {
            Plan::Save(Some(work)) => self.file(s, local_backups, &round, (member, reading), work),
            Plan::Save(None) | Plan::Label(_) | Plan::Wait => None,
        };
        let folder = self.sites[s].backups.entry(uid).or_default();
        if let Plan::Label(diverged) = plan {
            (folder.diverged, folder.version) = (diverged, folder.version + 1);
        }
        if let Some(stored) = file {
            folder.put(stored);
        }
        local_backups.audit(uid, folder, Depth::Modified, now_ms);
        if let Plan::Save(work) = plan {
            let (file, applied) = (file.map(|stored| stored.listed.file.id), reading.applied);
            local_backups.local.finish(
                &round,
                work,
                Outcome::Saved { file, reading, applied, own_entries: 0 },
                now_ms,
            );
        }
    }

    fn file(
        &mut self,
        s: usize,
        local_backups: &LocalBackups,
        round: &Round,
        read: ((usize, At), Reading),
        work: Work,
    ) -> Option<Stored> {
        let (member, Reading { applied, evidence, .. }) = read;
        self.truth.count_step(if work == Work::Full { "Snapshot" } else { "IncrementalBackup" });
        self.truth.files += 1;
        let (id, to) = (FileId(self.truth.files.into()), self.state(member, evidence.revision)?);
        let before = round.set().filter(|_| work == Work::Changes).map(|set| (set.head.set, set.last().last));
        let first = before.map_or(Revision(0), |(_, last)| Revision(last.0 + 1));
        let made_s = u64::try_from(self.wall(s) / 1_000).unwrap_or_default();
        let node = &self.clusters[member.0].nodes[member.1];
        let listed = Listed {
            file: File {
                id,
                seq: 0,
                size: 1,
                first,
                last: to.revision,
                made_s,
                modified_s: 0,
                state: FileState::Unread,
            },
            set: before.map_or(id, |(set, _)| set),
            epoch: local_backups.job.assignment.epoch,
            cluster: Some(evidence.cluster),
            auth: Auth { enabled: true, revision: to.users },
            keys: None,
            hash: None,
            served: (!round.leader.sealing)
                .then_some((node.id, Mark { term: Term(node.term()), index: applied })),
        };
        let from = before.map(|(_, last)| self.state(member, last).map_or(0, |state| state.digest));
        Some(Stored { listed, from, to, state: FileState::Whole, modified_s: 1 })
    }

    /// Copies what other sites and the bucket lack. A receiver checks each file.
    fn supply(&mut self, s: usize, uid: Uid, local_backups: &mut LocalBackups, now_ms: u64) {
        let Some(sets) = local_backups.local.sets().cloned() else { return };
        let Some(set) = sets.newest() else { return };
        let offered: Vec<FileId> = sets.offered().iter().map(|file| file.id).collect();
        let mut copies = Vec::new();
        for to in local_backups.job.assignment.others.iter().filter_map(|site| self.site(site)) {
            let reached =
                self.links.both(s, to) && !self.sites[s].setup.agent_cut && !self.sites[to].setup.agent_cut;
            let theirs = self.agent(to).filter(|agent| reached && agent.paused_until <= self.now);
            let theirs = theirs.map(|agent| &agent.local_backups).filter(|theirs| {
                let BackupJob { assignment, .. } = &theirs.job;
                assignment.uid == Some(uid)
                    && assignment.epoch >= set.head.epoch
                    && assignment.role != Role::Deleted
            });
            let lacking = theirs.and_then(|theirs| theirs.local.sets()).map(|sets| sets.lacks(&offered));
            if let Some(lacking) = lacking.as_ref().filter(|_| !offered.is_empty()) {
                let in_vain = lacking.is_empty() && local_backups.job.lacking.contains(&self.names[to]);
                local_backups.local.offered(&self.names[to], in_vain, now_ms);
            }
            copies.extend(lacking.into_iter().flatten().map(|id| (Some(to), id)));
        }
        if local_backups.job.assignment.spec.store.is_some() && self.reaches_bucket(s) {
            let lacks = |id: &&FileId| self.bucket.get(&uid).is_none_or(|folder| folder.get(**id).is_none());
            copies.extend(
                offered
                    .iter()
                    .rev()
                    .take_while(lacks)
                    .collect::<Vec<_>>()
                    .into_iter()
                    .rev()
                    .map(|id| (None, *id)),
            );
        }
        for (to, id) in copies {
            let own = self.sites[s].backups.entry(uid).or_default();
            let Some(stored) = own.get(id).copied().filter(|stored| stored.state == FileState::Whole) else {
                return local_backups.audit(uid, own, Depth::Newest, now_ms);
            };
            to.map_or(&mut self.bucket, |to| &mut self.sites[to].backups).entry(uid).or_default().put(stored);
        }
    }
}
