//! Copies backups to other sites and to a store, while the local member is leader.

use std::time::Duration;

use quorate_core::id::SiteName;
use quorate_core::reason::{Code, Reason};
use quorate_link::backoff::Backoff;
use quorate_link::transport::Channel;

use super::store::Stock;
use super::{Backups, Duty};
use crate::peers::Offer;
use crate::ports::{Fault, Runtime};

/// All files are offered again at this interval: a site may have lost its copies.
const OFFER: Duration = Duration::from_mins(5);
/// After an error; doubled each time.
const AGAIN: Duration = Duration::from_secs(2);
const AGAIN_MAX: Duration = Duration::from_mins(1);
/// A site that accepts nothing for so long is reported: an agent that is being updated is back by then.
const PATIENCE_MS: u64 = 120_000;

/// A receiver of copies.
pub(super) enum Holder<'a> {
    /// The agent of another site.
    Site(&'a SiteName),
    /// A standby replica of this site, by its pod.
    Keeper(&'a str, &'a Channel),
    /// The store that the spec names, and what it is known to contain.
    Store(&'a str, Option<Box<Stock>>),
}

impl<R: Runtime> Backups<R> {
    /// Keeps a receiver supplied with the newest backup set. Never returns.
    pub(super) async fn copy(&self, duty: &Duty, mut holder: Holder<'_>) {
        let (site, to) = match holder {
            Holder::Site(site) => (site, site.as_str()),
            Holder::Keeper(pod, _) => (&self.names.site, pod),
            Holder::Store(url, _) => (&self.names.site, url),
        };
        let (mut news, mut good, mut wait) =
            (self.vault.news(), self.clock.now_ms(), Backoff::new(AGAIN, AGAIN_MAX));
        loop {
            news.mark_unchanged();
            // Boxed: this waits most of the time, several times for each federation.
            let brought = Box::pin(async {
                match &mut holder {
                    Holder::Site(site) => self.bring(duty, self.peers.way(site)?).await,
                    Holder::Keeper(pod, way) => self.bring(duty, way).await.map(|()| self.vault.kept_by(pod)),
                    Holder::Store(url, known) => self.stow(duty, url, known).await,
                }
            });
            match brought.await {
                Ok(()) => {
                    good = self.clock.now_ms();
                    wait.reset();
                    self.vault.trouble(to, None);
                    // Both lead to the next offer.
                    let _ = tokio::time::timeout(OFFER, news.changed()).await;
                }
                Err(fault) => {
                    tracing::debug!(federation = %self.names.federation, to, %fault, "backup not copied yet");
                    if self.clock.now_ms().saturating_sub(good) > PATIENCE_MS {
                        let why = format!("{to}: {fault}");
                        let trouble = Reason::new(Code::BackupNotCopied).site(site).place(why);
                        self.vault.trouble(to, Some(trouble));
                    }
                    tokio::time::sleep(wait.pause()).await;
                }
            }
        }
    }

    async fn bring(&self, duty: &Duty, to: &Channel) -> Result<(), Fault> {
        let Some(chain) = self.vault.chain(duty.epoch).await else { return Ok(()) };
        let offer = Offer { files: chain.files.iter().map(|(id, _)| *id).collect(), most: self.vault.most() };
        let lacking = self.peers.lacks(to, duty.sender(), &offer).await?;
        for file in chain.files.into_iter().filter(|(id, _)| lacking.contains(id)) {
            let entry = self.vault.entry(file).await?;
            self.peers.keep(to, duty.sender(), &entry, self.vault.store()?).await?;
        }
        Ok(())
    }
}
