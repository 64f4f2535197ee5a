//! The changes that a standby has beyond its newest backup, and its loss window (rule I24).
//!
//! Once a second the site that makes the backups reads etcd's revision, and sends a [`Beat`] with the changes that the
//! standby lacks. The standby answers with a [`Receipt`] when they are durable.
//!
//! The standby has to know its window when the sender is gone, and cannot know how long a message was on its way. So each
//! receipt has a reading of its clock, and the next beat returns that, plus the time that the sender has waited before its
//! read. The read cannot have begun earlier than that sum says.

use serde::{Deserialize, Serialize};

use super::{Auth, Run, Set, Sets};
use crate::id::{Digest, Epoch, Revision};

/// The time between two beats, ms.
pub const BEAT_MS: u64 = 1_000;
/// The time between two reads of the users and roles, each of which is an entry in etcd's log, ms.
const USERS_MS: u64 = 10_000;
/// More revisions are left to the backup files, if these have some of them.
const MOST: i64 = 10_000;

/// A reading of the standby's monotonic clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stamp {
    /// Identifies the start of that clock.
    pub boot: u64,
    /// Its value, ms.
    pub ms: i64,
}

/// What etcd had at a linearizable read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Beat {
    /// Its epoch.
    pub epoch: Epoch,
    /// Its revision.
    pub revision: Revision,
    /// Its users and roles, if they were read too.
    pub auth: Option<Auth>,
    /// The read has begun at this time or later; none before the first receipt.
    pub read: Option<Stamp>,
}

/// The answer of the standby.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    /// The last revision of its backup files.
    pub saved: Revision,
    /// The last revision of its tail.
    pub reach: Revision,
    /// Its loss window.
    pub window: Window,
    /// Its clock.
    pub stamp: Stamp,
}

/// For how many ms changes may be missing at the standby; none if that is unknown.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Window {
    /// Changes of keys.
    pub keys_ms: Option<u64>,
    /// Changes of users and roles.
    pub users_ms: Option<u64>,
}

/// An incremental backup in the tail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Piece {
    /// Its epoch.
    pub epoch: Epoch,
    /// Its first revision.
    pub first: Revision,
    /// Its last revision.
    pub last: Revision,
    /// The [`super::fingerprint`] of the keys for which it is encrypted.
    pub keys: Option<Digest>,
}

/// The revision that etcd had at some time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Read {
    /// Its epoch.
    pub epoch: Epoch,
    /// The revision.
    pub revision: Revision,
    /// The time, ms.
    pub at_ms: i64,
}

/// The state of the standby.
#[derive(Debug, Clone, Default)]
pub struct Tail {
    /// The pieces that are durable.
    pub pieces: Vec<Piece>,
    /// The last read whose revision was here.
    pub synced: Option<Read>,
    /// The first one after it: a backup file may bring its revision.
    awaited: Option<Read>,
    /// The last users and roles that the newest set had, and when they were read.
    users: Option<(Auth, i64)>,
}

fn saved(set: &Set) -> Revision {
    set.usable().last().map_or(Revision(0), |file| file.last)
}

fn age(at_ms: i64, now_ms: i64) -> u64 {
    now_ms.saturating_sub(at_ms).try_into().unwrap_or(0)
}

impl Tail {
    /// The pieces that continue a set, in their order.
    pub fn continuing(&self, set: &Set) -> Vec<Piece> {
        let (mut end, mut found) = (saved(set), Vec::new());
        let fitting =
            || self.pieces.iter().filter(|one| (one.epoch, one.keys) == (set.head.epoch, set.head.keys));
        while let Some(next) =
            fitting().filter(|one| one.first.0 <= end.0 + 1 && one.last > end).max_by_key(|one| one.last)
        {
            end = next.last;
            found.push(*next);
        }
        found
    }

    /// The newest state that a promotion would start with.
    pub fn reach(&self, sets: &Sets) -> Option<(Epoch, Revision)> {
        let set = sets.best()?;
        Some((set.head.epoch, self.continuing(set).last().map_or_else(|| saved(set), |piece| piece.last)))
    }

    /// The pieces that backup files or later pieces have replaced.
    pub fn obsolete(&self, sets: &Sets) -> Vec<Piece> {
        let Some(set) = sets.best() else { return Vec::new() };
        let (needed, reach) = (self.continuing(set), self.reach(sets));
        let is_covered = |piece: &&Piece| !needed.contains(piece) && Some((piece.epoch, piece.last)) <= reach;
        self.pieces.iter().filter(is_covered).copied().collect()
    }

    /// Takes a beat, after its piece was added. None while there is no backup of its epoch.
    pub fn take(&mut self, sets: &Sets, beat: &Beat, now: Stamp) -> Option<Receipt> {
        let set = sets.best().filter(|set| set.head.epoch == beat.epoch)?;
        let (_, reach) = self.reach(sets)?;
        let at_ms = beat.read.filter(|read| read.boot == now.boot).map(|read| read.ms.min(now.ms));
        let read = at_ms.map(|at_ms| Read { epoch: beat.epoch, revision: beat.revision, at_ms });
        let same_epoch = |read: &Read| read.epoch == beat.epoch;
        for read in [self.awaited.take().filter(same_epoch), read].into_iter().flatten() {
            if read.revision > reach {
                self.awaited.get_or_insert(read);
            } else if self.synced.filter(same_epoch).is_none_or(|known| known.at_ms <= read.at_ms) {
                self.synced = Some(read);
            }
        }
        self.users = beat.auth.filter(|auth| *auth == set.head.auth).zip(at_ms).or(self.users);
        Some(Receipt { saved: saved(set), reach, window: self.window(sets, now.ms), stamp: now })
    }

    /// The window. It is unknown once files are lost that it rested on.
    pub fn window(&self, sets: &Sets, now_ms: i64) -> Window {
        let reach = self.reach(sets);
        let is_here =
            |read: &Read| reach.is_some_and(|(epoch, last)| epoch == read.epoch && last >= read.revision);
        let read = [self.awaited, self.synced].into_iter().flatten().find(is_here);
        let users = self
            .users
            .filter(|(auth, _)| sets.best().is_some_and(|set| set.head.auth.revision >= auth.revision));
        Window {
            keys_ms: read.map(|read| age(read.at_ms, now_ms)),
            users_ms: users.map(|(_, at_ms)| age(at_ms, now_ms)),
        }
    }
}

/// The state of the site that supplies the standby.
#[derive(Debug, Clone, Default)]
pub struct Feed {
    /// The receipt for the last beat, and the local clock at its arrival.
    receipt: Option<(Receipt, u64)>,
    /// The last window of the standby, and the local clock before the beat that it has answered.
    known: Option<(Window, u64)>,
    /// The run of etcd whose changes the tail has.
    run: Option<Run>,
    users_due_ms: u64,
    /// Why the last beat has failed, or had no piece.
    pub failure: Option<String>,
}

impl Feed {
    /// Whether the next read has to include the users and roles.
    pub const fn reads_users(&self, now_ms: u64) -> bool {
        self.receipt.is_some() && now_ms >= self.users_due_ms
    }

    /// The beat for a read that has begun at this time, after the last receipt.
    pub fn beat(&self, (epoch, revision): (Epoch, Revision), auth: Option<Auth>, begun_ms: u64) -> Beat {
        let returned = |(receipt, at_ms): (Receipt, u64)| {
            let waited = begun_ms.checked_sub(at_ms)?;
            Some(Stamp { ms: receipt.stamp.ms.checked_add_unsigned(waited)?, ..receipt.stamp })
        };
        Beat { epoch, revision, auth, read: self.receipt.and_then(returned) }
    }

    /// The revision after which the beat needs a piece, if it does. `own` is the last revision of the local backups. A
    /// new run of etcd replaces the whole tail: only the backup files are known to be of its history (rule I19).
    pub fn piece_after(&self, run: Run, revision: Revision, own: Revision) -> Option<Revision> {
        let (receipt, _) = self.receipt?;
        let after = if self.run == Some(run) { receipt.reach } else { receipt.saved };
        (after < revision && (revision.0 - after.0 <= MOST || after >= own)).then_some(after)
    }

    /// Takes the answer to a beat that was sent at this time; none if it has failed.
    pub fn answered(
        &mut self,
        run: Run,
        beat: &Beat,
        receipt: Option<Receipt>,
        (sent_ms, now_ms): (u64, u64),
    ) {
        self.receipt = receipt.map(|receipt| (receipt, now_ms));
        let Some(receipt) = receipt else { return };
        self.known = Some((receipt.window, sent_ms));
        if beat.read.is_some() && receipt.reach >= beat.revision {
            self.run = Some(run);
        }
        if beat.auth.is_some() {
            self.users_due_ms = now_ms + USERS_MS;
        }
    }

    /// The window of the standby, which grows without receipts.
    pub fn window(&self, now_ms: u64) -> Window {
        let Some((Window { keys_ms, users_ms }, at_ms)) = self.known else { return Window::default() };
        let grown = |ms: u64| ms.saturating_add(now_ms.saturating_sub(at_ms));
        Window { keys_ms: keys_ms.map(grown), users_ms: users_ms.map(grown) }
    }
}

#[cfg(test)]
mod tests;
