//! Copies backups to other sites and to standby replicas.

use std::time::Duration;

use futures::{FutureExt as _, future};
use quorate_core::backup::{Assignment, BackupJob, Depth, File, needs_standbys};
use quorate_core::id::{Epoch, FileId, SiteName};
use quorate_core::reason::{Code, Reason};
use quorate_link::backoff::Backoff;
use quorate_link::clock::Clock;
use quorate_link::transport::Channel;

use super::overdue::{bytes, watched};
use super::{Backups, sender};
use crate::adapters::Runtime;
use crate::fault::Fault;
use crate::local_backups::Offer;
use crate::peers::Standby;

/// All files are offered again at this interval: an older agent does not report that it has lost some.
const OFFER_INTERVAL: Duration = Duration::from_mins(5);
/// Delay before the next copy after an error, and while a site lacks something; doubled each time.
const COPY_RETRY: Duration = Duration::from_secs(2);
const COPY_RETRY_MAX: Duration = Duration::from_mins(1);
/// A place that accepts nothing for so long is reported: an agent that is being updated is back by then.
const REPORT_AFTER: Duration = Duration::from_mins(2);
/// A site whose agent is reachable is reported after so many failures in a row.
const REFUSALS: u32 = 4;

/// The attempts to supply one place.
pub(super) struct Attempts<'a> {
    site: &'a SiteName,
    place: &'a str,
    good: Clock,
    wait: Backoff,
}

impl<'a> Attempts<'a> {
    pub(super) fn new(site: &'a SiteName, place: &'a str) -> Self {
        Self { site, place, good: Clock::start(), wait: Backoff::new(COPY_RETRY, COPY_RETRY_MAX) }
    }
}

impl<R: Runtime> Backups<R> {
    pub(super) fn succeeded(&self, attempts: &mut Attempts<'_>) {
        *attempts = Attempts::new(attempts.site, attempts.place);
        self.local_backups.set_problem(attempts.place, None);
    }

    /// Reports a failure that lasts, or `at_once`, and waits for the next attempt.
    pub(super) async fn failed(&self, attempts: &mut Attempts<'_>, fault: &Fault, at_once: bool) {
        let Attempts { site, place, good, wait } = attempts;
        tracing::debug!(federation = %self.names.federation, to = place, %fault, "backup not copied yet");
        if at_once || good.elapsed() > REPORT_AFTER {
            let problem = Reason::new(Code::BackupNotCopied).site(site).detail(format!("{place}: {fault}"));
            self.local_backups.set_problem(place, Some(problem));
        }
        tokio::time::sleep(wait.pause()).await;
    }

    /// Keeps another site supplied with the newest backup set. Never returns.
    pub(super) async fn copy(&self, assignment: &Assignment, site: &SiteName) {
        let (mut files, mut job) =
            (self.local_backups.0.files.subscribe(), self.local_backups.0.job.subscribe());
        let (mut attempts, mut pace) =
            (Attempts::new(site, site.as_str()), Backoff::new(COPY_RETRY, COPY_RETRY_MAX));
        let (lacks, mut refusals) = (|job: &BackupJob| job.lacking.contains(site), 0);
        loop {
            files.mark_unchanged();
            // Boxed: this waits most of the time, several times for each federation.
            match Box::pin(async {
                self.replicate(
                    assignment,
                    (site.as_str(), &self.peers.channel_to(site)?),
                    &self.offered(),
                    None,
                )
                .await
            })
            .await
            {
                Ok(copied) => {
                    self.succeeded(&mut attempts);
                    refusals = 0;
                    let (in_vain, now_ms) =
                        (!copied && lacks(&job.borrow()), self.local_backups.0.clock.now_ms());
                    self.local_backups.edit_unpublished(|local| local.offered(site, in_vain, now_ms));
                    if !in_vain {
                        pace.reset();
                    }
                    // Its report of what it has just got takes a moment.
                    let lacking = tokio::time::sleep(pace.pause()).then(|()| job.wait_for(lacks).map(drop));
                    tokio::select! {
                        _ = files.changed() => {}
                        _ = tokio::time::timeout(OFFER_INTERVAL, lacking) => {}
                    }
                }
                Err(fault) => {
                    refusals = if lacks(&job.borrow()) { refusals + 1 } else { 0 };
                    // The loss window of a standby grows during each pause.
                    if assignment.standby() == Some(site) && refusals < REFUSALS {
                        attempts.wait.reset();
                    }
                    self.failed(&mut attempts, &fault, refusals >= REFUSALS).await;
                }
            }
        }
    }

    /// Copies to the standby replicas of this site, where there are not enough other sites.
    pub(super) async fn copy_to_standbys(&self, assignment: &Assignment) {
        let mut standbys = self.peers.standbys();
        while needs_standbys(assignment.others.len()) {
            let here = standbys.borrow_and_update().clone();
            let copies = here.iter().map(|(pod, standby)| self.copy_to_standby(assignment, pod, standby));
            // They never return; without any there is nothing to do.
            let copies = future::join_all(copies).then(|_| future::pending());
            tokio::select! {
                () = copies => {}
                changed = standbys.changed() => if changed.is_err() { return },
            }
            self.local_backups.edit_state(|local| {
                local.standbys.clear();
                for pod in here.keys() {
                    local.set_problem(pod, None);
                }
            });
        }
    }

    /// A standby replica publishes nothing. It lists its files for each offer, and counts while it accepts them.
    async fn copy_to_standby(&self, assignment: &Assignment, pod: &str, Standby { channel, node }: &Standby) {
        let (mut files, mut attempts) =
            (self.local_backups.0.files.subscribe(), Attempts::new(&self.names.site, pod));
        loop {
            files.mark_unchanged();
            let offered = self.offered();
            let replicated = Box::pin(self.replicate(assignment, (pod, channel), &offered, None)).await;
            let holds = replicated.is_ok() && !offered.is_empty();
            self.local_backups.edit_state(|local| {
                if holds {
                    local.standbys.insert(pod.to_owned(), node.clone())
                } else {
                    local.standbys.remove(pod)
                }
            });
            match replicated {
                Ok(_) => {
                    self.succeeded(&mut attempts);
                    let audit = Duration::from_millis(assignment.schedule().remote_audit_ms());
                    let _ = tokio::time::timeout(audit, files.changed()).await;
                }
                Err(fault) => self.failed(&mut attempts, &fault, false).await,
            }
        }
    }

    /// The files that other places get.
    pub(super) fn offered(&self) -> Vec<File> {
        let assignment = self.local_backups.0.job.borrow().assignment.clone();
        let sets = self
            .local_backups
            .sets()
            .ok()
            .filter(|sets| !sets.newest().is_some_and(|set| assignment.withholds(set)));
        sets.map_or_default(|sets| sets.offered().to_vec())
    }

    pub(super) fn offer(&self, files: Vec<FileId>) -> Offer {
        Offer {
            files,
            most: self.local_backups.size_limit(),
            newest_only: self.local_backups.keeps_newest_only(),
            ..Offer::default()
        }
    }

    /// Sends those of some files that another agent lacks. Returns whether there were any.
    pub(super) async fn replicate(
        &self,
        assignment: &Assignment,
        (place, to): (&str, &Channel),
        files: &[File],
        restore: Option<Epoch>,
    ) -> Result<bool, Fault> {
        if files.is_empty() {
            return Ok(false);
        }
        let offer = Offer { restore, ..self.offer(files.iter().map(|file| file.id).collect()) };
        let lacking = self.peers.lacks(to, sender(assignment), &offer).await?;
        let files: Vec<File> = files.iter().filter(|file| lacking.contains(&file.id)).copied().collect();
        let repository = self.local_backups.repository()?;
        let sent = async {
            for entry in repository.entries(&files).await? {
                self.peers.send_file(to, sender(assignment), &entry, repository.store.clone()).await?;
            }
            Ok(!files.is_empty())
        };
        let hangs = |age_s| {
            Reason::new(Code::BackupNotCopied)
                .site(&self.names.site)
                .detail(format!("the copy to {place} has hung for {age_s} s"))
        };
        self.suspecting(watched(&self.local_backups, (place, bytes(&files)), hangs, Box::pin(sent)).await)
            .await
    }

    /// A copy may have failed because the local file is bad.
    pub(super) async fn suspecting<T>(&self, copied: Result<T, Fault>) -> Result<T, Fault> {
        if let Err(fault) = &copied {
            let bad = ["not those that its entry names", "is damaged in"]
                .iter()
                .any(|text| fault.to_string().contains(text));
            drop(self.local_backups.scan(if bad { Depth::Newest } else { Depth::Modified }).await);
        }
        copied
    }
}
