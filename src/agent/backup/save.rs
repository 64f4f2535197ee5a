//! Backs up the local member while it is leader: carries out the rounds that `quorate-core` decides.

use std::time::Duration;

use futures::{FutureExt as _, future};
use quorate_core::backup::{FileState, Now, Outcome, Plan, Reading, Round, Sets, Work};
use quorate_core::id::{FileId, Slot};
use quorate_core::reason::{Code, Reason};
use quorate_link::clock::Clock;
use tokio::sync::Notify;

use super::Backups;
use super::file::{FileRequest, NewFile};
use super::overdue::watched;
use crate::adapters::Runtime;
use crate::fault::{Fault, Interrupted};
use crate::local_backups::repository::listed;

/// How often it is checked whether a backup is due.
const DUE_INTERVAL: Duration = Duration::from_secs(1);
/// Delay before the second try to bring a full snapshot up to date.
const CATCH_UP_RETRY: Duration = Duration::from_secs(5);

impl<R: Runtime> Backups<R> {
    /// Makes every backup that is due. Never returns.
    pub(super) async fn save(&self, slot: &Slot) {
        let mut job = self.local_backups.0.job.subscribe();
        loop {
            let wanted = job.borrow_and_update().wanted;
            // Boxed: this waits most of the time, once for each federation.
            if let Some(round) = self.due()
                && let Some((reading, work)) = Box::pin(self.planned(slot, &round)).await
            {
                let hangs = |age_s| {
                    Reason::new(Code::BackupFailed)
                        .site(&self.names.site)
                        .detail(format!("it has hung for {age_s} s"))
                };
                let made = Box::pin(self.make(slot, &round, &reading, work));
                // It has a low priority, and may wait for a busy processor.
                let made =
                    watched(&self.local_backups, ("save", round.leader.db_size + (75 << 20)), hangs, made)
                        .await;
                // The size of an incremental backup is not known beforehand.
                if let Err(Interrupted::Fault(Fault { problem: Some(problem), .. })) = &made
                    && problem.code == Code::DiskFull
                {
                    Box::pin(self.local_backups.evict(1)).await;
                }
                self.finish(&round, work, made);
            }
            let _ = tokio::time::timeout(DUE_INTERVAL, job.wait_for(|job| job.wanted != wanted)).await;
        }
    }

    fn due(&self) -> Option<Box<Round>> {
        let now = Now { ms: self.local_backups.0.clock.now_ms(), unix_s: Clock::unix_seconds() };
        let job = self.local_backups.0.job.borrow().clone();
        self.local_backups.edit_unpublished(|local| local.round(&job, now)).map(Box::new)
    }

    fn finish(&self, round: &Round, work: Option<Work>, result: Result<Outcome, Interrupted>) {
        let (federation, now_ms) = (&self.names.federation, self.local_backups.0.clock.now_ms());
        let outcome = result.unwrap_or_else(|interrupted| match interrupted {
            Interrupted::Gone(why) => {
                tracing::info!(%federation, why, "a full backup follows");
                Outcome::Gone
            }
            Interrupted::Fault(fault) => {
                tracing::warn!(%federation, %fault, "the backup has failed, and is retried");
                Outcome::Failed(fault.to_string())
            }
        });
        self.local_backups.edit_state(|local| local.finish(round, work, outcome, now_ms));
    }

    /// Reads etcd, and returns the file that the round has to make; none if the round is over.
    async fn planned(&self, slot: &Slot, round: &Round) -> Option<(Reading, Option<Work>)> {
        let planned = async {
            let repository = self.local_backups.repository()?;
            let compared = round.set().filter(|_| round.proves).map(|set| (&*repository, set));
            let Some(reading) = self.reading(slot, &round.leader, compared).await? else { return Ok(None) };
            let now_ms = self.local_backups.0.clock.now_ms();
            match self.local_backups.edit_unpublished(|local| local.plan(round, &reading, now_ms)) {
                Plan::Save(work) => return Ok(Some((reading, work))),
                Plan::Label(diverged) => {
                    tracing::warn!(federation = %self.names.federation, ?diverged, "etcd was compared with its backups");
                    repository.diverged(diverged).await?;
                    self.local_backups.found(&repository, Ok(()))?;
                }
                Plan::Wait => {}
            }
            Ok::<_, Fault>(None)
        };
        planned.await.unwrap_or_else(|fault| {
            // The failure of a leader is not that of a backup.
            if self.local_backups.0.job.borrow().leader.is_some_and(|leader| leader.run == round.leader.run) {
                self.finish(round, None, Err(fault.into()));
            }
            None
        })
    }

    async fn make(
        &self,
        slot: &Slot,
        round: &Round,
        reading: &Reading,
        work: Option<Work>,
    ) -> Result<Outcome, Interrupted> {
        match work {
            Some(Work::Full) => {
                let made = Box::pin(self.full(slot, round, reading)).await?;
                self.commit(slot, round, reading, made).await
            }
            Some(Work::Changes) | None => self.changes(slot, round, reading, work).await,
        }
    }

    /// Adds an incremental backup to the set of a round, if that has planned one.
    async fn changes(
        &self,
        slot: &Slot,
        round: &Round,
        reading: &Reading,
        work: Option<Work>,
    ) -> Result<Outcome, Interrupted> {
        let mut made = None;
        if work.is_some() {
            self.local_backups.room_for(false, 0).await?;
            made = self.file(FileRequest { slot, round, reading, after: round.set() }).await?;
        }
        self.commit(slot, round, reading, made.into_iter().collect()).await
    }

    /// Lists the files of a round.
    async fn commit(
        &self,
        slot: &Slot,
        round: &Round,
        reading: &Reading,
        made: Vec<NewFile>,
    ) -> Result<Outcome, Interrupted> {
        // Another process on another volume may have made them. It is compared with the set first.
        let Some(applied) = self.applied(slot, &round.leader).await? else { return Ok(Outcome::Void) };
        let own_entries =
            u64::from(reading.auth.is_some()) + made.iter().map(|made| made.own_entries).sum::<u64>();
        let (repository, mut file) = (self.local_backups.repository()?, None::<FileId>);
        for NewFile { entry, arriving, .. } in made {
            // The store was compared meanwhile, and its files are here now. This one would continue them with other data.
            if repository.sets().diverged.is_some_and(|(epoch, _)| epoch == round.epoch) {
                return Ok(Outcome::Void);
            }
            file = Some(arriving.id);
            repository.commit(entry, arriving).await?;
        }
        self.local_backups.found(&repository, Ok(()))?;
        Ok(Outcome::Saved { file, reading: *reading, applied, own_entries })
    }

    /// The files of a new set. The previous one grows meanwhile: a full snapshot of gigabytes takes several intervals.
    async fn full(&self, slot: &Slot, round: &Round, reading: &Reading) -> Result<Vec<NewFile>, Interrupted> {
        self.local_backups.room_for(true, round.leader.db_size).await?;
        let (order, done) = (FileRequest { slot, round, reading, after: None }, Notify::new());
        let meanwhile = async {
            while tokio::time::timeout(DUE_INTERVAL, done.notified()).await.is_err() {
                if let Some(round) = self.due()
                    && let Some((reading, work)) = self.planned(slot, &round).await
                {
                    self.finish(&round, work, self.changes(slot, &round, &reading, work).await);
                }
            }
        };
        let (full, ()) =
            Box::pin(future::join(self.file(order).inspect(|_| done.notify_one()), meanwhile)).await;
        let full = full?.ok_or_else(|| Fault::new("the full snapshot is empty"))?;
        // The new set replaces the previous one, so it has to reach at least as far.
        let mut new = Sets::default();
        new.add(&listed(&full.entry, FileState::Whole).ok_or_else(|| Fault::new("the entry names no file"))?);
        let before = self.local_backups.sets()?.current(round.epoch).map(|set| set.last().last);
        let Some(set) = new.newest().filter(|set| before > Some(set.last().last)) else {
            return Ok(vec![full]);
        };
        let mut rest = self.file(FileRequest { after: Some(set), ..order }).await;
        // A second try is much cheaper than another full snapshot.
        if matches!(rest, Err(Interrupted::Fault(_))) {
            tokio::time::sleep(CATCH_UP_RETRY).await;
            rest = self.file(FileRequest { after: Some(set), ..order }).await;
        }
        Ok([Some(full), rest?].into_iter().flatten().collect())
    }
}
