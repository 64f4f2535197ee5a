//! Waits for conditions. After its time limit each wait fails with the current state.

use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use quorate_core::condition::Status;
use quorate_link::clock::Clock;

use super::{Sites, UP, WAIT_TIMEOUT, slot_of};
use crate::watch::{Statuses, member_ids, settled};
use crate::writer::Writer;

/// Poll interval for state that the statuses do not show.
const POLL: Duration = Duration::from_millis(20);

/// Whether this status is of the executor.
pub fn executes(status: &&Status) -> bool {
    status.executor.as_deref() == Some(status.observed_from.as_str())
}

/// The site and the slot of each voter. A voter is named by its slot, as in `east-1`, or by its site: the first `east`
/// of a list is `east-0`, and the second one `east-1`.
fn slots(voters: &[&str]) -> Vec<(String, String)> {
    let slot = |(at, voter): (usize, &&str)| {
        if let Some((site, _)) = voter.rsplit_once('-') {
            return (site.to_owned(), (*voter).to_owned());
        }
        let ordinal = voters.iter().take(at).filter(|earlier| *earlier == voter).count();
        ((*voter).to_owned(), format!("{voter}-{ordinal}"))
    };
    let mut slots: Vec<_> = voters.iter().enumerate().map(slot).collect();
    slots.sort();
    slots
}

/// Whether exactly these voters are alive, all their sites report the same, and the executor has nothing left to do.
pub fn are_settled(now: &Statuses, voters: &[&str]) -> bool {
    let (sites, slots): (Vec<String>, Vec<String>) = slots(voters).into_iter().unzip();
    let listed = |status: &Status| slots.iter().all(|slot| status.members.iter().any(|m| slot_of(m) == slot));
    let counted = |site: &String| member_ids(now, site).len() == sites.iter().filter(|s| *s == site).count();
    settled(now, &sites, voters.len())
        && now.values().filter(executes).all(listed)
        && sites.iter().all(counted)
}

impl Sites {
    /// Waits for a condition on the statuses.
    pub async fn until(&self, what: &str, good: impl Fn(&Statuses) -> bool) -> Result<Statuses> {
        self.watch.until(what, WAIT_TIMEOUT, good).await
    }

    /// Waits for a condition on the status of the executor, and returns that status.
    pub async fn until_executor(&self, what: &str, good: impl Fn(&Status) -> bool) -> Result<Status> {
        let now = self.until(what, |now| now.values().filter(executes).any(&good)).await?;
        now.values().filter(executes).find(|status| good(status)).cloned().context("no site executes")
    }

    /// Waits for a condition that the statuses do not show.
    pub async fn wait_for<T>(&self, what: &str, mut found: impl FnMut() -> Result<Option<T>>) -> Result<T> {
        let clock = Clock::start();
        loop {
            if let Some(found) = found()? {
                return Ok(found);
            }
            if clock.elapsed() > WAIT_TIMEOUT {
                bail!("waited {WAIT_TIMEOUT:?} for {what}; current state:\n{}", self.watch.describe());
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Waits until one line of a status has contained all of these words, since [`crate::watch::Watch::from_now`].
    pub async fn reported(&self, words: &[&str]) -> Result<()> {
        let found = || Ok(self.watch.has_reported(words).then_some(()));
        let waited = self.wait_for(&format!("a status with {words:?}"), found).await;
        waited.with_context(|| format!("reported so far:\n{}", self.watch.messages().join("\n")))
    }

    /// Waits until exactly these voters [are settled](are_settled).
    pub async fn settled(&self, voters: &[&str]) -> Result<Statuses> {
        self.settled_at(&[], voters).await
    }

    /// The same, as these further sites have to report it too.
    pub async fn settled_at(&self, sites: &[String], voters: &[&str]) -> Result<Statuses> {
        let mut all: Vec<String> = slots(voters).into_iter().map(|(site, _)| site).collect();
        all.extend_from_slice(sites);
        let good = |now: &Statuses| are_settled(now, voters) && settled(now, &all, voters.len());
        self.until(&format!("settled voters in {voters:?} and nowhere else"), good).await
    }

    /// Waits until a site has another member than `old`, and these voters are settled. Returns the new id.
    pub async fn replaced(&self, site: &str, old: &str, voters: &[&str]) -> Result<String> {
        let other = |now: &Statuses| {
            let ids = member_ids(now, site);
            ids.len() == 1 && !ids.contains(old)
        };
        self.until(&format!("another member at {site} than {old}"), other).await?;
        let new = member_ids(&self.settled(voters).await?, site).pop_first().context("no new member")?;
        ensure!(new != old, "the id {old} was used again");
        ensure!(!self.members().contains(old), "{old} is still listed");
        Ok(new)
    }

    /// The newest effective generation that a site reports.
    pub fn generation(&self) -> u64 {
        self.watch.statuses().values().map(|status| status.generation.0).max().unwrap_or(0)
    }

    /// Waits until a newer generation than this one is effective in all of these sites.
    pub async fn effective(&self, sites: &[String], before: u64) -> Result<()> {
        let newer = |now: &Statuses| {
            sites.iter().all(|site| now.get(site).is_some_and(|status| status.generation.0 > before))
        };
        self.until("the new spec to be effective", newer).await.map(drop)
    }

    /// Waits for one more acknowledged write.
    pub async fn next_write(&self, writer: &Writer) -> Result<()> {
        let (clock, before) = (Clock::start(), writer.acknowledged());
        while writer.acknowledged() <= before {
            if clock.elapsed() > UP {
                bail!(
                    "no acknowledged write within {UP:?}: {:?}\n{}",
                    writer.last_error(),
                    self.watch.describe()
                );
            }
            tokio::time::sleep(POLL).await;
        }
        Ok(())
    }

    /// Waits for a backup that contains everything written so far.
    pub async fn saved(&self) -> Result<()> {
        let revision = self.client(&self.leader().await?).await?.status().await?.header.revision;
        let saves =
            |status: &Status| status.backup.revision.is_some_and(|saved| saved.cast_signed() >= revision);
        self.until("a backup of what is written", |now| now.values().any(saves)).await.map(drop)
    }
}

#[test]
fn voters_are_named_by_site_or_by_slot() {
    let found: Vec<String> =
        slots(&["west", "east", "a-3", "east"]).into_iter().map(|(_, slot)| slot).collect();
    assert_eq!(found, ["a-3", "east-0", "east-1", "west-0"]);
}
