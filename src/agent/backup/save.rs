//! Backs up the local member, while it is leader.

use std::time::Duration;

use futures::{FutureExt as _, future};
use quorate_core::backup::{self, Past, Work, due};
use quorate_core::reason::{Code, Reason};
use quorate_link::backoff::Backoff;
use quorate_link::clock::Clock;
use quorate_snapshot::manifest::{Break, Entry, Kind};
use tokio::sync::Notify;

use super::vault::Chain;
use super::{Backups, Duty, leading};
use crate::ports::{Interrupted, Runtime};

/// How often it is checked whether a backup is due.
const BEAT: Duration = Duration::from_secs(1);
/// After an error; doubled each time.
const AGAIN: Duration = Duration::from_secs(5);
const AGAIN_MAX: Duration = Duration::from_mins(5);

impl<R: Runtime> Backups<R> {
    /// Makes every backup that is due. Never returns.
    pub(super) async fn save(&self, duty: &Duty) {
        // Since when the next changes wait, and since when there are changes without a backup, if that is known.
        let (mut pace, mut safe, mut wait) = (Clock::start(), None, Backoff::new(AGAIN, AGAIN_MAX));
        // How long they had waited before: the interval continues through a change of leader, agent or spec.
        let mut before_ms = None;
        // Full snapshots because of missing changes become ever less frequent: each reads everything.
        let mut rest = Backoff::new(AGAIN, AGAIN_MAX);
        // The changes after the last file are not available, or something else may have changed too.
        let mut broken = false;
        loop {
            self.vault.open(duty.uid).await;
            let chain = self.vault.chain(duty.epoch).await;
            let snapshot = self.federation.snapshot();
            let Some((_, status)) = leading(&snapshot, &self.names.site) else {
                tokio::time::sleep(BEAT).await;
                continue;
            };
            let (revision, size) = (status.revision, status.db_size);
            let moved = chain.as_ref().is_none_or(|chain| revision > chain.last);
            let last_s = chain.as_ref().map_or(u64::MAX, |chain| chain.last_s);
            let before =
                *before_ms.get_or_insert_with(|| Clock::unix_seconds().saturating_sub(last_s) * 1_000);
            if !moved {
                (pace, before_ms) = (Clock::start(), Some(0));
                safe = Some(pace);
            }
            if let (Some(chain), Some(since)) = (&chain, safe) {
                self.vault.cover(&chain.id, since).await;
            }
            let wanted = snapshot.view.as_deref().map(backup::wanted).unwrap_or_default();
            let (full, last) = chain.as_ref().map(|chain| (chain.full, chain.last)).unwrap_or_default();
            let past = Past {
                full_s: chain.as_ref().filter(|_| !broken).map(|chain| chain.made_s),
                changes: chain.as_ref().is_some_and(|chain| chain.files.len() > 1),
                moved,
                since_ms: pace.now_ms().saturating_add(before),
                wanted: wanted.left(duty.epoch, full, last),
            };
            let Some(work) = due(duty.uid, duty.schedule, Clock::unix_seconds(), past) else {
                tokio::time::sleep(BEAT).await;
                continue;
            };
            let interval = Duration::from_secs(duty.schedule.changes_s());
            let next = (work == Work::Full && !broken)
                .then(|| interval.saturating_sub(Duration::from_millis(past.since_ms)));
            let begun = Clock::start();
            let saved = match chain.as_ref().filter(|_| work == Work::Changes) {
                Some(chain) => self.incremental(duty, chain).await,
                // Boxed: this waits most of the time, once for each federation.
                None => Box::pin(self.full(duty, size, next)).await,
            };
            match saved {
                Ok(()) => {
                    (broken, pace, safe, before_ms) = (false, begun, Some(begun), Some(0));
                    wait.reset();
                    if work == Work::Changes {
                        rest.reset();
                    }
                    self.vault.trouble(self.names.site.as_str(), None);
                }
                Err(Interrupted::Gone(why)) => {
                    tracing::info!(federation = %self.names.federation, why, "a full backup follows");
                    broken = true;
                    let after_rev = chain.map_or(0, |chain| chain.last.0.cast_unsigned());
                    let gap = Some(Break { after_rev, reason: "Gap".to_owned() });
                    // For operators: the gap also shows in the files themselves.
                    drop(self.vault.keep(Entry { gap, ..self.entry(duty, Kind::Break) }).await);
                    tokio::time::sleep(rest.pause()).await;
                }
                Err(Interrupted::Fault(fault)) => {
                    let trouble = Reason::new(Code::BackupFailed).site(&self.names.site);
                    self.vault.trouble(self.names.site.as_str(), Some(trouble.place(fault.to_string())));
                    Box::pin(self.meanwhile(duty, next, tokio::time::sleep(wait.pause()))).await;
                }
            }
        }
    }

    /// Adds an incremental backup to a backup set.
    async fn incremental(&self, duty: &Duty, chain: &Chain) -> Result<(), Interrupted> {
        self.vault.room_for(false, 0).await?;
        // Boxed: the callers wait most of the time, once for each federation.
        if let Some((entry, file)) = Box::pin(self.file(duty, Some(chain))).await? {
            file.keep();
            self.vault.keep(entry).await?;
        }
        Ok(())
    }

    /// Begins a new backup set. The previous one grows meanwhile, see [`Self::meanwhile`].
    async fn full(&self, duty: &Duty, size: u64, next: Option<Duration>) -> Result<(), Interrupted> {
        self.vault.room_for(true, size).await?;
        let Some((full, file)) = self.meanwhile(duty, next, Box::pin(self.file(duty, None))).await? else {
            return Ok(());
        };
        let previous = self.vault.chain(duty.epoch).await.filter(|_| next.is_some());
        let new = full.segment.as_ref().map(|segment| Chain::of(&full, segment));
        // The new set replaces the previous one, so it has to reach at least as far.
        let mut rest = None;
        if let Some(new) = new.filter(|new| previous.is_some_and(|previous| previous.last > new.last)) {
            let mut made = self.file(duty, Some(&new)).await;
            // A second try is much cheaper than another full snapshot.
            if matches!(made, Err(Interrupted::Fault(_))) {
                tokio::time::sleep(AGAIN).await;
                made = self.file(duty, Some(&new)).await;
            }
            rest = made?;
        }
        for (entry, file) in [Some((full, file)), rest].into_iter().flatten() {
            file.keep();
            self.vault.keep(entry).await?;
        }
        Ok(())
    }

    /// Continues incremental backups until `work` is done: a full snapshot of gigabytes takes several intervals. The
    /// first one is due after `next`; none if the backup set cannot be continued.
    async fn meanwhile<T>(
        &self,
        duty: &Duty,
        mut next: Option<Duration>,
        work: impl Future<Output = T>,
    ) -> T {
        let done = Notify::new();
        let incremental = async {
            while let Some(pause) = next
                && tokio::time::timeout(pause.max(BEAT), done.notified()).await.is_err()
                && let Some(chain) = self.vault.chain(duty.epoch).await
            {
                let begun = Clock::start();
                match self.incremental(duty, &chain).await {
                    Ok(()) => self.vault.cover(&chain.id, begun).await,
                    Err(Interrupted::Gone(_)) => return,
                    Err(Interrupted::Fault(fault)) => {
                        tracing::warn!(federation = %self.names.federation, %fault, "incremental backup failed");
                    }
                }
                next = Some(Duration::from_secs(duty.schedule.changes_s()).saturating_sub(begun.elapsed()));
            }
        };
        future::join(work.inspect(|_| done.notify_one()), incremental).await.0
    }
}
