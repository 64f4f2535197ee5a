//! Reports work that neither ends nor fails.

use std::pin::Pin;
use std::time::Duration;

use quorate_core::backup::File;
use quorate_core::reason::Reason;
use quorate_link::clock::Clock;

use crate::local_backups::LocalBackups;

/// Work is overdue after this time, and a second more for so many bytes.
const LIMIT: Duration = Duration::from_secs(45);
const BYTES_PER_SECOND: u64 = 1 << 20;
/// The age in the report is renewed at this interval.
const REPORT_INTERVAL: Duration = Duration::from_mins(1);

/// Does something when it is dropped, also together with an assignment.
pub(super) struct OnDrop<F: FnMut()>(pub(super) F);

impl<F: FnMut()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        (self.0)();
    }
}

pub(super) fn bytes(files: &[File]) -> u64 {
    files.iter().map(|file| file.size).sum()
}

/// Runs work on so many `bytes` to its end. While it is overdue, `problem` says that, given its age in seconds.
pub(super) async fn watched<T>(
    local: &LocalBackups,
    (place, bytes): (&str, u64),
    problem: impl Fn(u64) -> Reason,
    mut work: Pin<Box<impl Future<Output = T>>>,
) -> T {
    let began = Clock::start();
    if let Ok(done) =
        tokio::time::timeout(LIMIT + Duration::from_secs(bytes / BYTES_PER_SECOND), &mut work).await
    {
        return done;
    }
    let key = format!("{place} overdue");
    let _cleared = OnDrop(|| local.set_problem(&key, None));
    loop {
        local.set_problem(&key, Some(problem(began.elapsed().as_secs())));
        if let Ok(done) = tokio::time::timeout(REPORT_INTERVAL, &mut work).await {
            return done;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn work_is_a_problem_while_it_is_overdue_and_large_work_later() {
    let local = LocalBackups::new("east".parse().unwrap(), "unused".into(), "quorate".into());
    let age = || local.copies().problem().and_then(|problem| problem.detail);
    let problem = |age: u64| Reason::new(quorate_core::reason::Code::BackupNotCopied).detail(age.to_string());
    let work = async {
        let mut ages = Vec::new();
        for seconds in [54, 2, 60] {
            tokio::time::sleep(Duration::from_secs(seconds)).await;
            ages.push(age().unwrap_or_default());
        }
        ages
    };
    assert_eq!(watched(&local, ("store", 10 << 20), problem, Box::pin(work)).await, ["", "55", "115"]);
    assert_eq!(age(), None);
}
