//! A standby: its tail, the labels of promotions in the bucket, and what has to hold for them (rules I24 to I26).

pub(crate) mod history;

use quorate_core::backup::tail::{Beat, Piece, Stamp};
use quorate_core::backup::{Auth, Duties, File, FileState, Listed, Role, Run};
use quorate_core::condition::ConditionType;
use quorate_core::controller::publish::events::Events;
use quorate_core::federation::member::{IncarnationState, Process};
use quorate_core::federation::standby::Promotion;
use quorate_core::id::{FileId, IncarnationId, Revision, Slot, Uid};
use quorate_core::reason::{Code, Rule};

use crate::agent::Agent;
use crate::backups::LocalBackups;
use crate::files::Stored;
use crate::world::World;

/// Percentage of the beats that arrive a turn later.
const DELAYED: u64 = 15;

/// The true state around a standby.
#[derive(Debug, Default)]
pub(crate) struct Standby {
    /// The durable pieces, with their sites.
    pieces: Vec<(usize, Piece, Stored)>,
    /// The revisions that the newest etcd had committed, with the time at which that was seen.
    committed: Vec<(u64, i64)>,
    /// The label in the bucket.
    label: Option<Promotion>,
    /// The sites that have saved the last data of the old etcd.
    saved: Vec<usize>,
    /// The operator has confirmed a promotion that loses nothing from before this time.
    pub(crate) promised_until: Option<u64>,
    /// The sites that cannot reach the bucket.
    pub(crate) without_bucket: Vec<usize>,
}

/// A beat on its way: the run of etcd, the beat, its piece, and the clock of its sender.
pub(crate) type Flight = (Run, Beat, Option<(Piece, Stored)>, u64);

impl World {
    pub(crate) fn reaches_bucket(&self, s: usize) -> bool {
        !self.standby.without_bucket.contains(&s)
    }

    /// One turn of the work that a standby adds.
    pub(crate) fn do_duties(&mut self, s: usize, uid: Uid, own: &mut LocalBackups, now_ms: u64) {
        let assignment = &own.job.assignment;
        let Some(Duties { standby, announces, saves }) = assignment.duties.as_deref().cloned() else {
            return;
        };
        let (gather, has_bucket) =
            (assignment.gather, assignment.spec.store.is_some() && self.reaches_bucket(s));
        if has_bucket {
            let labels = announces.into_iter().chain(self.standby.label.take());
            self.standby.label = labels.max_by_key(|one| one.epoch);
            let known = own.local.standby();
            (known.has_listed, known.announced) = (true, self.standby.label.clone());
        }
        if let Some((slot, _)) = saves {
            self.save_late_writes(s, &slot);
            own.local.standby().late_writes = Some(Ok(()));
        }
        match standby.and_then(|site| self.site(&site)) {
            Some(to) if to == s => {
                let pieces = self.standby.pieces.iter().filter(|(at, ..)| *at == s);
                own.local.standby().tail.get_or_insert_default().pieces =
                    pieces.map(|(_, piece, _)| *piece).collect();
            }
            Some(to) => self.feed((s, to), own, now_ms),
            None => {}
        }
        if let Some(epoch) = gather.filter(|epoch| own.local.gathered < *epoch) {
            self.merge_tail(s, uid, own, now_ms);
            own.local.gathered = epoch;
        }
    }

    fn feed(&mut self, (s, to): (usize, usize), own: &mut LocalBackups, now_ms: u64) {
        let Some(flight) = own.flight.take().map(|flight| *flight).or_else(|| self.beat(s, own, now_ms))
        else {
            return;
        };
        if self.sites[s].rng.chance(DELAYED) {
            return own.flight = Some(Box::new(flight));
        }
        let (run, beat, piece, sent_ms) = flight;
        let (is_linked, now, name) = (self.connected(s, to), self.now, &self.names[to]);
        let agent = self.sites[to].agents.first_mut().filter(|agent| is_linked && agent.paused_until <= now);
        let accepts = |agent: &&mut Box<Agent>| {
            let assignment = &agent.local_backups.job.assignment;
            assignment.standby() == Some(name) && assignment.epoch == beat.epoch
        };
        let receipt = agent.filter(accepts).and_then(|agent| {
            let stamp = Stamp { boot: agent.boot.into(), ms: agent.clock(now).cast_signed() };
            let sets = agent.local_backups.local.sets()?.clone();
            let tail = agent.local_backups.local.standby().tail.as_mut()?;
            tail.pieces.extend(piece.map(|(piece, _)| piece));
            self.standby.pieces.extend(piece.map(|(piece, stored)| (to, piece, stored)));
            let obsolete = tail.obsolete(&sets);
            tail.pieces.retain(|piece| !obsolete.contains(piece));
            self.standby.pieces.retain(|(at, piece, _)| *at != to || !obsolete.contains(piece));
            tail.take(&sets, &beat, stamp)
        });
        own.local.standby().feed.answered(run, &beat, receipt, (sent_ms, now_ms));
    }

    fn beat(&mut self, s: usize, own: &mut LocalBackups, now_ms: u64) -> Option<Flight> {
        let (Role::Save(slot), Some(leader)) = (&own.job.assignment.role, own.job.leader) else {
            return None;
        };
        let (epoch, member) = (own.job.assignment.epoch, self.running(s, slot)?);
        self.clusters[member.0].linearizable_list(member.1)?;
        let node = &self.clusters[member.0].nodes[member.1];
        let (revision, last) = (Revision(node.revision()), own.local.continued_by(leader.run, epoch)?);
        let head = own.local.sets()?.current(epoch)?.head;
        let feed = &own.local.standby().feed;
        let auth = feed.reads_users(now_ms).then_some(Auth { enabled: true, revision: node.users() });
        let piece = feed.piece_after(leader.run, revision, last).and_then(|after| {
            let (from, to) = (Some(self.state(member, after)?.digest), self.state(member, revision)?);
            self.truth.files += 1;
            let (id, first) = (FileId(self.truth.files.into()), Revision(after.0 + 1));
            let listed =
                Listed { file: File { id, first, last: revision, ..head.file }, served: None, ..head };
            let stored = Stored { listed, from, to, state: FileState::Whole, modified_s: 1 };
            Some((Piece { epoch, first, last: revision, keys: None }, stored))
        });
        Some((leader.run, feed.beat((epoch, revision), auth, now_ms), piece, now_ms))
    }

    fn merge_tail(&mut self, s: usize, uid: Uid, own: &mut LocalBackups, now_ms: u64) {
        let Some(set) = own.local.sets().and_then(|sets| sets.best()).cloned() else { return };
        let folder = self.sites[s].backups.entry(uid).or_default();
        for piece in own.local.standby().tail.iter().flat_map(|tail| tail.continuing(&set)) {
            for (.., stored) in
                self.standby.pieces.iter().filter(|(at, other, _)| (*at, *other) == (s, piece))
            {
                let file = File { modified_s: 0, state: FileState::Unread, ..stored.listed.file };
                folder.put(Stored { listed: Listed { file, set: set.head.set, ..stored.listed }, ..*stored });
            }
        }
        own.audit(uid, folder, quorate_core::backup::Depth::Newest, now_ms);
    }

    /// A supervisor stops an incarnation permanently.
    pub(crate) fn fence(&mut self, s: usize, slot: &Slot, id: IncarnationId) {
        let v = self.volume(s, slot);
        if self.sites[s].volumes[v].incarnation.as_ref().is_some_and(|there| there.id == id) {
            self.count(Some(Rule::I26));
            self.stop_etcd(s, v);
            let volume = &mut self.sites[s].volumes[v];
            (volume.process, volume.running, volume.asks) = (Process::Fenced, None, None);
            volume.incarnation.iter_mut().for_each(|there| there.state = IncarnationState::Lost);
        }
    }

    /// The member whose data are saved must be stopped, and have every acknowledged write that its site has.
    fn save_late_writes(&mut self, s: usize, slot: &Slot) {
        let v = self.volume(s, slot);
        let has = |(c, at): (usize, usize)| self.clusters[c].acknowledged_at(at);
        let volumes = &self.sites[s].volumes;
        let runs = (0..volumes.len()).any(|v| self.node(s, v).is_some_and(|node| node.running));
        if runs || volumes[v].node.map(has) < volumes.iter().filter_map(|volume| volume.node).map(has).max() {
            self.violate("i26", format!("the late writes of {} are saved from {slot}", self.names[s]));
        }
        self.standby.saved.push(s);
    }

    /// No directory of the old etcd is archived before its site has saved the late writes.
    pub(crate) fn judge_archive(&mut self, s: usize, v: usize) {
        let is_old = self.sites[s].volumes[v].node.is_some_and(|(c, _)| c + 1 < self.clusters.len());
        if is_old && self.is_forked() && !self.standby.saved.contains(&s) {
            self.violate(
                "i26",
                format!("{} archives a directory before its late writes are saved", self.names[s]),
            );
        }
    }

    /// Whether a standby has started a second etcd.
    pub(crate) fn is_forked(&self) -> bool {
        self.standby.promised_until.is_some() && self.clusters.len() > 1
    }

    /// Whether an agent belongs to the etcd that a promotion has replaced. The other checks know only the newest one.
    pub(crate) fn is_left_behind(&self, agent: &Agent) -> bool {
        let seeded = agent.controller.record().seeded.map(|seeded| seeded.cluster);
        self.is_forked() && seeded != self.clusters.last().map(|cluster| cluster.id)
    }

    /// The highest revision that was committed before a time.
    fn committed_before(&self, at: u64) -> i64 {
        self.standby.committed.iter().rfind(|(seen, _)| *seen < at).map_or(0, |(_, revision)| *revision)
    }

    /// The last revision that the files of a site restore, without any code of the product.
    fn restorable(&self, s: usize) -> Option<i64> {
        let folder = self.sites[s].backups.values().next()?;
        let mut last = folder.restore(|stored| stored.state == FileState::Whole, |_| true)?.revision;
        let epoch = folder.files.iter().map(|stored| stored.listed.epoch).max()?;
        let pieces = || self.standby.pieces.iter().filter(|(at, piece, _)| *at == s && piece.epoch == epoch);
        while let Some((_, next, _)) =
            pieces().find(|(_, one, _)| one.first.0 <= last.0 + 1 && one.last > last)
        {
            last = next.last;
        }
        Some(last.0)
    }

    /// The window of every status covers the loss, and two etcds that accept writes are reported at the newer one.
    pub(crate) fn judge_standby(&mut self, s: usize, agent: &Agent) {
        if agent.local_backups.job.assignment.duties.is_none() || self.is_left_behind(agent) {
            return;
        }
        let revision = self.clusters.last().and_then(|cluster| cluster.committed(None));
        self.standby.committed.extend(revision.map(|(revision, _)| (self.now, revision)));
        let status = agent.controller.published(Events::default(), &[]).status;
        let ready = status.conditions.iter().find(|found| found.kind == ConditionType::StandbyReady);
        self.count(ready.and_then(|found| Code::find(&found.reason)?.rule()));
        let shown = status.standby.as_ref().and_then(|standby| {
            let age_ms = self.wall(s).cast_unsigned().checked_sub(standby.synced_at_ms?)?;
            Some((self.names.iter().position(|name| name.as_str() == standby.site)?, age_ms))
        });
        if let Some((standby, age_ms)) = shown {
            let (owed, held) =
                (self.committed_before(self.now.saturating_sub(age_ms)), self.restorable(standby));
            if Some(owed) > held {
                let text = format!(
                    "{} shows {age_ms} ms; revision {owed} is older, and the standby has {held:?}",
                    self.names[s]
                );
                self.violate("i24", text);
            }
        }
        let writable = self.clusters.iter().filter(|cluster| cluster.true_leader().is_some()).count();
        let is_promoted = self.sites[s].volumes.iter().any(|volume| volume.node.is_some());
        if self.is_forked() && writable > 1 && is_promoted && !status.holds(ConditionType::EpochConflict) {
            self.violate("i25", format!("two etcds accept writes, and {} does not say so", self.names[s]));
        }
    }

    /// The seed of a promotion starts, beside the old etcd. Its backups have to keep the promise of the command.
    pub(crate) fn fork(&mut self, s: usize, promised_until: u64) {
        let folder = self.sites[s].backups.values().next();
        let old = self.clusters.last();
        let real = |state: crate::files::State| {
            old.and_then(|old| Some(old.committed(Some(state.revision.0))?.1 ^ old.id.0))
                == Some(state.digest)
        };
        let restored =
            folder.and_then(|folder| folder.restore(|stored| stored.state == FileState::Whole, real));
        let owed = self.committed_before(promised_until);
        if !restored.is_some_and(|state| real(state) && state.revision.0 >= owed) {
            self.violate("i24", format!("revision {owed} was promised, and the promotion has {restored:?}"));
        }
        let old = std::mem::take(&mut self.clusters);
        self.forget_etcd();
        self.clusters = old;
        self.standby.committed.clear();
    }
}
