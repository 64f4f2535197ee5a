//! Reads the private keys of a federation, and finds out which ones its files need besides.

use std::time::Duration;

use quorate_backup::encryption::Identities;
use quorate_core::backup::MissingKey;

use super::Backups;
use crate::adapters::Runtime;
use crate::fault::Fault;

impl<R: Runtime> Backups<R> {
    /// The keys of a name.
    pub(super) async fn identities(&self, name: Option<&str>) -> Result<Identities, Fault> {
        let Some(name) = name else { return Ok(Identities::default()) };
        Identities::parse(&self.runtime.identities(name).await?)
            .map_err(|why| Fault::new(format!("{name}: {why}")))
    }

    /// Reads them once in each interval of the backups, and for each new file. Never returns.
    pub(super) async fn follow_keys(&self) {
        let (mut job, mut files) =
            (self.local_backups.0.job.subscribe(), self.local_backups.0.files.subscribe());
        loop {
            files.mark_unchanged();
            let encryption = job.borrow_and_update().assignment.spec.encryption.clone();
            let name = encryption.as_ref().and_then(|encryption| encryption.identity_secret.as_deref());
            let read = Box::pin(self.identities(name)).await;
            let cause = read.as_ref().err().map_or_default(|fault| format!(" ({fault})"));
            *self.local_backups.0.identities.lock() = read.unwrap_or_default();
            let missing = self.unreadable().map(|(recipients, newest)| {
                Box::new(MissingKey {
                    text: (recipients.join(" or ") + &cause).into(),
                    newest,
                    expected: name.is_some(),
                })
            });
            self.local_backups.edit_state(|local| local.missing_key = missing);
            let interval = Duration::from_millis(job.borrow().assignment.schedule().audit_ms());
            tokio::select! {
                _ = job.wait_for(|job| job.assignment.spec.encryption != encryption) => {}
                _ = files.changed() => {}
                () = tokio::time::sleep(interval), if name.is_some() => {}
            }
        }
    }

    /// The recipients of the latest set for which there is no key here, and whether that is the newest set.
    fn unreadable(&self) -> Option<(Vec<String>, bool)> {
        let (repository, identities) =
            (self.local_backups.repository().ok()?, self.local_backups.identities());
        let sets = repository.sets();
        let mut all = sets
            .newest_first()
            .into_iter()
            .enumerate()
            .map(|(age, set)| (repository.recipients(set), age == 0));
        all.find(|(recipients, _)| !identities.fit(recipients))
    }
}
