//! Spawns tasks and stops them: one shutdown signal for all tasks, and one tracker that waits for them.

use std::future::Future;
use std::time::Duration;

use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The shutdown signal, and the tasks that have to stop after it; cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Shutdown {
    token: CancellationToken,
    tasks: TaskTracker,
}

impl Shutdown {
    /// The signal is not sent yet.
    pub fn new() -> Self {
        Self::default()
    }

    /// Spawns a task that shutdown waits for. The task has to end after the shutdown signal.
    pub fn spawn<F>(&self, task: F) -> JoinHandle<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        self.tasks.spawn(task)
    }

    /// Spawns a task that the shutdown signal cancels at its current await point.
    pub fn spawn_until<F>(&self, task: F) -> JoinHandle<Option<F::Output>>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        let token = self.token.clone();
        // Boxed, because each layer around a future reserves room for it twice, and many tasks only wait.
        let task = Box::pin(task);
        self.tasks.spawn(async move { token.run_until_cancelled_owned(task).await })
    }

    /// A child that can be stopped alone, and stops with its parent. Shutdown of the parent waits for its tasks too.
    #[must_use]
    pub fn child(&self) -> Self {
        Self { token: self.token.child_token(), tasks: self.tasks.clone() }
    }

    /// Sends the shutdown signal.
    pub fn start(&self) {
        self.token.cancel();
    }

    /// Whether the shutdown signal was sent.
    pub fn started(&self) -> bool {
        self.token.is_cancelled()
    }

    /// Waits for the shutdown signal.
    pub async fn signalled(&self) {
        self.token.cancelled().await;
    }

    /// Sends the shutdown signal and waits for all tasks, at most for `timeout`; returns how many still run.
    pub async fn finish(&self, timeout: Duration) -> usize {
        self.token.cancel();
        self.tasks.close();
        // The returned number shows a timeout.
        let _ = tokio::time::timeout(timeout, self.tasks.wait()).await;
        self.tasks.len()
    }

    /// Sends the shutdown signal when the process receives SIGTERM or SIGINT.
    pub fn on_signals(&self) -> std::io::Result<()> {
        let mut terminate = signal(SignalKind::terminate())?;
        let mut interrupt = signal(SignalKind::interrupt())?;
        let shutdown = self.clone();
        self.spawn(async move {
            let name = tokio::select! {
                _ = terminate.recv() => "SIGTERM",
                _ = interrupt.recv() => "SIGINT",
                () = shutdown.signalled() => return,
            };
            tracing::info!(signal = name, "stopping");
            shutdown.start();
        });
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn waits_for_tasks_and_counts_the_rest() {
        let shutdown = Shutdown::new();
        let part = shutdown.child();
        let watcher = part.clone();
        let polite = shutdown.spawn(async move { watcher.signalled().await });
        let dropped = shutdown.spawn_until(std::future::pending::<()>());
        shutdown.spawn(std::future::pending::<()>());
        assert!(!part.started());
        assert_eq!(shutdown.finish(Duration::from_secs(5)).await, 1);
        assert!(part.started());
        polite.await.unwrap();
        assert_eq!(dropped.await.unwrap(), None);
    }

    #[tokio::test]
    async fn a_part_stops_alone() {
        let shutdown = Shutdown::new();
        let part = shutdown.child();
        part.start();
        part.signalled().await;
        assert!(!shutdown.started());
        assert_eq!(shutdown.finish(Duration::from_secs(1)).await, 0);
    }
}
