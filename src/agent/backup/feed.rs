//! Supplies the standby with the newest changes, once a second (`quorate_core::backup::tail`).

use std::time::Duration;

use futures::StreamExt as _;
use quorate_backup::incoming::{key, sealed};
use quorate_backup::work;
use quorate_core::backup::tail::{BEAT_MS, Feed};
use quorate_core::backup::{Assignment, Auth, Leader, Wanted, Work};
use quorate_core::id::{FileId, Revision, SiteName, Slot};
use quorate_link::clock::Clock;
use quorate_snapshot::manifest::{Entry, Kind, Writer};

use super::{Backups, sender};
use crate::adapters::Runtime;
use crate::fault::{Fault, Interrupted};
use crate::local_backups::fault;
use crate::local_backups::tail::{Head, PIECE_MAX};

/// The time limit for reading a piece from etcd.
const PIECE_TIMEOUT: Duration = Duration::from_secs(30);

impl<R: Runtime> Backups<R> {
    /// Never returns.
    pub(super) async fn feed(&self, assignment: &Assignment, slot: &Slot, standby: &SiteName) {
        loop {
            let (begun, leader) = (Clock::start(), self.local_backups.0.job.borrow().leader);
            let failure = match leader.filter(|leader| !leader.sealing) {
                Some(leader) => Box::pin(self.beat(assignment, (slot, leader), standby)).await.err(),
                None => None,
            };
            self.edit_feed(|feed| feed.failure = failure.map(|fault| fault.to_string()));
            tokio::time::sleep(Duration::from_millis(BEAT_MS).saturating_sub(begun.elapsed())).await;
        }
    }

    fn edit_feed<T>(&self, change: impl FnOnce(&mut Feed) -> T) -> T {
        self.local_backups.edit_unpublished(|local| change(&mut local.standby().feed))
    }

    async fn beat(
        &self,
        assignment: &Assignment,
        (slot, leader): (&Slot, Leader),
        standby: &SiteName,
    ) -> Result<(), Fault> {
        let (clock, epoch) = (self.local_backups.0.clock, assignment.epoch);
        let own = self.local_backups.edit_unpublished(|local| local.continued_by(leader.run, epoch));
        let own = own.ok_or_else(|| Fault::new("the backups of this leader have not begun"))?;
        let (client, begun_ms) = (self.client(slot).await?, clock.now_ms());
        let revision = Revision(client.barrier().await.map_err(|error| Fault::from_error(&error))?);
        let auth =
            if self.edit_feed(|feed| feed.reads_users(begun_ms)) { client.auth().await.ok() } else { None };
        let auth = auth.map(|(enabled, revision)| Auth { enabled, revision });
        let (beat, after) = self.edit_feed(|feed| {
            (feed.beat((epoch, revision), auth, begun_ms), feed.piece_after(leader.run, revision, own))
        });
        let made = match after {
            Some(after) => {
                let piece =
                    tokio::time::timeout(PIECE_TIMEOUT, self.piece(assignment, (slot, leader), after)).await;
                piece.unwrap_or_else(|_| Err(Fault::new("etcd does not send its changes")))
            }
            None => Ok(None),
        };
        // Without its piece the beat still counts once a backup file brings its revision.
        let failure = made.as_ref().err().cloned();
        let (entry, bytes) = made.ok().flatten().unzip();
        let (to, head, sent_ms) = (self.peers.channel_to(standby)?, Head { beat, entry }, clock.now_ms());
        let receipt = self.peers.send_beat(&to, sender(assignment), &head, &bytes.unwrap_or_default()).await;
        let answer = receipt.as_ref().ok().copied();
        self.edit_feed(|feed| feed.answered(leader.run, &beat, answer, (sent_ms, clock.now_ms())));
        receipt?;
        failure.map_or(Ok(()), Err)
    }

    /// The changes after a revision with their entry; none if there are none, or if another run of etcd has sent them.
    async fn piece(
        &self,
        assignment: &Assignment,
        (slot, leader): (&Slot, Leader),
        after: Revision,
    ) -> Result<Option<(Entry, Vec<u8>)>, Fault> {
        let request = |why: &str| {
            self.local_backups.want(Wanted::until(assignment.epoch, leader.revision, Work::Changes));
            Fault::new(format!("{why}, so the standby waits for the next backup"))
        };
        let interrupted = |interrupted| match interrupted {
            Interrupted::Gone(why) => request(&why),
            Interrupted::Fault(fault) => fault,
        };
        let mut bytes = Vec::new();
        {
            let _watching = self.local_backups.0.watching.lock().await;
            let parts = self.runtime.supervisors().segment(slot, assignment.epoch, Some(after), false).await;
            let mut parts = parts.map_err(interrupted)?;
            while let Some(part) = parts.next().await.transpose().map_err(interrupted)? {
                bytes.extend(part);
                if bytes.len() > PIECE_MAX {
                    return Err(request("the changes are too large for the tail"));
                }
            }
        }
        if bytes.is_empty() || self.applied(slot, &leader).await?.is_none() {
            return Ok(None);
        }
        let recipients = assignment.spec.recipients().to_vec();
        let (found, sha256, bytes) =
            work(move || sealed(bytes, &recipients)).await.map_err(|error| fault(&error))?;
        // The standby names the set when it adds the piece to one.
        let id = FileId(crate::ids::uuid()).to_string();
        let segment = Some(found.describe(id.clone(), key(&id), id, &sha256, None));
        let mut entry =
            Entry { segment, ..self.local_backups.repository()?.blank(Kind::Delta, assignment.epoch) };
        entry.etcd.cluster_id = found.header.cluster_id;
        entry.writer = Writer { member: leader.run.member.0, raft_term: leader.run.term.0, ..entry.writer };
        Ok(Some((entry, bytes)))
    }
}
