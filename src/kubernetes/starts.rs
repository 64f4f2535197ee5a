//! Limits how many members of a site get their objects at the same time.
//!
//! That takes a dozen requests, one after the other. When hundreds of federations start or wake together, each would
//! reach the timeout of its action before its last request, and begin again.

use std::sync::Arc;
use std::time::Duration;

use quorate_agent::fault::Fault;
use tokio::sync::{Semaphore, SemaphorePermit};

/// Half the requests that the client sends at a time.
const AT_ONCE: usize = 16;
/// Leaves most of the timeout of an action to the member that gets a permit.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(8);

/// The permits of a site; cheap to clone.
#[derive(Clone)]
pub(crate) struct Starts(Arc<Semaphore>);

impl Default for Starts {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(AT_ONCE)))
    }
}

impl Starts {
    /// Waits for a permit. After a failure the controller asks again.
    pub(crate) async fn permit(&self) -> Result<SemaphorePermit<'_>, Fault> {
        let permit = tokio::time::timeout(QUEUE_TIMEOUT, self.0.acquire()).await.ok().and_then(Result::ok);
        permit.ok_or_else(|| Fault::new("many members start at this site, and this one waits for its turn"))
    }
}

#[cfg(test)]
mod tests {
    use futures::future::{join_all, try_join_all};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_member_gets_its_permit_early_or_not_at_all() {
        let starts = Starts::default();
        let start = async |_| {
            let _permit = starts.permit().await?;
            tokio::time::sleep(QUEUE_TIMEOUT * 3 / 4).await;
            Ok::<_, Fault>(())
        };
        let all = join_all((0..500).map(start)).await;
        assert_eq!(all.iter().flatten().count(), 2 * AT_ONCE);
        try_join_all((0..2 * AT_ONCE).map(start)).await.expect("no permit was lost");
    }
}
