//! Disarms alarms that have outlived their members.

use std::sync::Arc;

use quorate_core::federation::observed::{Alarm, AlarmKind};
use quorate_core::membership::alarm;

use super::{Event, Federation};
use crate::ports::{Etcd as _, World};

/// Between two attempts: meanwhile the members report that the alarm is gone.
const PACE_MS: u64 = 5_000;

impl<W: World> Federation<W> {
    /// Disarms such an alarm at the local member, if that is leader.
    pub(super) fn disarm(&mut self, now: u64) {
        if now < self.look.disarm_due {
            return;
        }
        let Some(over) = self.last.view.as_ref().and_then(alarm::outlived) else { return };
        let Some((slot, _, _, list)) = self.look.claim.clone() else { return };
        // The view may be older than the alarm.
        if over.kind == AlarmKind::Corrupt && !self.look.comparisons.proven_since_alarm(&list) {
            return;
        }
        self.look.disarm_due = now + PACE_MS;
        let etcd = Arc::clone(&self.ports.etcd);
        self.spawn(async move { Event::Disarmed(over, etcd.disarm(&slot, over).await) });
    }

    pub(super) fn disarmed(&mut self, alarm: Alarm, done: bool) {
        if done {
            self.look.soon();
            let (member, kind) = (alarm.member, alarm.kind);
            let whose = match member.0 {
                0 => "that named no member".to_owned(),
                _ => format!("of member {member}, which is no longer listed"),
            };
            self.event("AlarmDisarmed", format!("{kind:?} {whose}"));
        }
    }
}
