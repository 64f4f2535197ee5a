//! Shows a panic of the backup task in the status, which would otherwise stay good without any new backup.

use std::panic::AssertUnwindSafe;

use futures::FutureExt as _;
use quorate_core::reason::{Code, Reason};

use crate::local_backups::LocalBackups;

/// Runs `work`. After a panic it starts again with the next assignment, which resets its state.
pub(super) async fn reported<F: Future<Output: Send>>(local: &LocalBackups, work: impl Fn() -> F) {
    const PLACE: &str = "";
    while AssertUnwindSafe(work()).catch_unwind().await.is_err() {
        let mut job = local.0.job.subscribe();
        let failed = Box::new(job.borrow().assignment.clone());
        let cause = "its agent has logged a panic, and makes no backups of this etcd; restart that agent";
        local.set_problem(PLACE, Some(Reason::new(Code::BackupFailed).site(&local.0.site).detail(cause)));
        // This does not fail: `local` has the sender.
        let _ = job.wait_for(|job| job.assignment != *failed).await;
        local.set_problem(PLACE, None);
    }
}

#[tokio::test]
async fn a_panic_is_a_problem_until_the_next_assignment() {
    let local = LocalBackups::new("east".parse().unwrap(), "unused".into(), "quorate".into());
    let work = || async { assert!(local.0.job.borrow().assignment.uid.is_some()) };
    let mut task = std::pin::pin!(reported(&local, work));
    assert_eq!(task.as_mut().now_or_never(), None);
    assert_eq!(local.copies().problem().map(|problem| problem.code), Some(Code::BackupFailed));
    let mut job = quorate_core::backup::BackupJob::default();
    job.assignment.uid = Some(quorate_core::id::Uid(1));
    local.assign(job);
    assert_eq!((task.now_or_never(), local.copies().problem()), (Some(()), None));
}
