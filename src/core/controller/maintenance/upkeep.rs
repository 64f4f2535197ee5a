//! What the leader's agent does for etcd itself: it disarms alarms that have outlived their members, and compacts the
//! history if no client does, before the database is full. It also announces the copy of backups to another store.

use crate::backup::Copies;
use crate::controller::{Command, Controller};
use crate::federation::observed::{Alarm, AlarmKind};
use crate::id::Revision;
use crate::membership::alarm;

/// Time between two attempts: meanwhile the members report that the alarm is gone.
const PACE_MS: u64 = 5_000;

impl Controller {
    /// Disarms such an alarm at the local member, if that is leader.
    pub(crate) fn disarm(&mut self) {
        if self.now < self.observer.disarm_due {
            return;
        }
        let Some(over) = self.view().and_then(alarm::outlived) else { return };
        let Some((slot, _, _, list)) = self.observer.claim.clone() else { return };
        // The view may be older than the alarm.
        if over.kind == AlarmKind::Corrupt && !self.observer.comparisons.proven_since_alarm(&list) {
            return;
        }
        self.observer.disarm_due = self.now + PACE_MS;
        self.commands.push(Command::Disarm(slot, over));
    }

    pub(crate) fn disarmed(&mut self, alarm: Alarm, done: bool) {
        if done {
            self.observer.poll_soon();
            let (member, kind) = (alarm.member, alarm.kind);
            let whose = match member.0 {
                _ if self.listed().any(|m| m.id == member) => format!("of member {member}, on request"),
                0 => "that named no member".to_owned(),
                _ => format!("of member {member}, which is no longer listed"),
            };
            self.event("AlarmDisarmed", format!("{} {whose}", kind.name()));
        }
    }

    /// Tracks the revisions of the local member, so that the next leader knows their age, and compacts if it is leader.
    pub(crate) fn compact(&mut self) {
        let mut own = self.observer.statuses.iter().filter(|(slot, _)| !slot.is_external());
        let Some((slot, status)) = own.next() else { return };
        self.observer.history.note(self.now, status.revision);
        let Some(spec) = self.record.agreed().filter(|_| self.observer.leading() == Some(slot)) else {
            return;
        };
        // The operator has configured the compaction.
        if spec.etcd.as_ref().is_some_and(|etcd| etcd.auto_compaction_mode.is_some()) {
            return;
        }
        let Some(options) = self.options() else { return };
        if let Some(revision) = self.observer.history.due(self.now, status.db_size, options.quota_bytes) {
            self.commands.push(Command::Compact(slot.clone(), revision));
        }
    }

    pub(crate) fn compacted(&mut self, revision: Revision, done: bool) {
        if !self.space.compacted(revision, self.now) && done {
            let text = format!("up to revision {revision}: no other client does, and the database fills up");
            self.event("Compacted", text);
        }
    }

    /// Emits the events for the start and the end of a copy from a previous store. `next` replaces the known backups.
    pub(crate) fn announce_move(&mut self, next: Option<&Copies>) {
        let Some(now) = next.and_then(|copies| copies.moving.as_ref()) else { return };
        let before = self.facts.backups.as_ref().and_then(|copies| copies.moving.as_ref());
        if before.is_none_or(|before| before.done != now.done) {
            self.event(if now.done { "BackupsMoved" } else { "BackupsMoving" }, now.to_string());
        }
    }
}
