//! Verifies a backup in a temporary file, at a pace that leaves disk and processors to an etcd on the same host.

use std::fs::File;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_core::comparison::is_small;
use quorate_link::clock::Clock;
use quorate_snapshot::Error;
use quorate_snapshot::chain::{Built, Chain};

use crate::remote::Meter;

/// The longest pause after a part.
const PAUSE: Duration = Duration::from_secs(1);

/// A meter that flushes the temporary file after each part that is read from the backup. The kernel would otherwise
/// write gigabytes at once, while etcd waits for its log.
pub(crate) struct Scratch {
    progress: Box<dyn Meter>,
    file: Mutex<Option<File>>,
}

impl Scratch {
    pub(crate) const fn new(progress: Box<dyn Meter>) -> Self {
        Self { progress, file: Mutex::new(None) }
    }

    /// Builds the database and reads every page of it.
    pub(crate) fn verify(&self, chain: &Chain) -> Result<Built, Error> {
        let file = tempfile::tempfile()?;
        if !chain.size().is_some_and(is_small) {
            *self.file.lock() = Some(file.try_clone()?);
            // For this thread and those that it starts; the result does not depend on it.
            let _ = rustix::process::nice(10);
        }
        chain.build(&file, None)
    }
}

impl Meter for Scratch {
    fn total(&self, bytes: u64) {
        self.progress.total(bytes);
    }

    fn read(&self, bytes: u64) {
        self.progress.read(bytes);
        if let Some(file) = &*self.file.lock() {
            let clock = Clock::start();
            // The file need not be durable, and what a disk loses of it fails the verification.
            let _ = file.sync_data();
            #[expect(clippy::disallowed_methods, reason = "backups are read on threads that may block")]
            std::thread::sleep(clock.elapsed().min(PAUSE));
        }
    }

    fn without(&self, text: &str) -> bool {
        self.progress.without(text)
    }
}
