//! A client that holds a lease, as the leader of a controller does.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use quorate_link::clock::Clock;
use quorate_link::etcd::EtcdClient;
use quorate_link::shutdown::Shutdown;

use crate::writer::ms;

/// That of the leader election of Kubernetes' controllers, s.
const TTL: i64 = 15;
const PACE: Duration = Duration::from_millis(30);
/// etcd's own client repeats a keep-alive after this time. A follower that gets one in the milliseconds of a leader
/// change sleeps for an election timeout, although the others answer.
const DEADLINE: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
struct Seen {
    last: Option<Duration>,
    longest: Duration,
}

/// Renews a lease until it is dropped, through the next member whenever one fails.
#[derive(Debug)]
pub(crate) struct Holder {
    lease: i64,
    seen: Arc<Mutex<Seen>>,
    shutdown: Shutdown,
}

impl Holder {
    pub(crate) async fn start(members: Vec<EtcdClient>) -> Result<Self> {
        let mut first = members.first().context("no member")?.streams().await?;
        let lease = first.lease_grant(TTL, None).await?.id();
        let holder = Self { lease, seen: Arc::default(), shutdown: Shutdown::new() };
        let (seen, clock) = (Arc::clone(&holder.seen), Clock::start());
        holder.shutdown.spawn_until(async move {
            for member in members.iter().cycle() {
                while tokio::time::timeout(DEADLINE, renew(member, lease)).await.is_ok_and(|r| r.is_ok()) {
                    lock(&seen).note(clock.elapsed());
                    tokio::time::sleep(PACE).await;
                }
                tokio::time::sleep(PACE / 3).await;
            }
        });
        Ok(holder)
    }

    /// Leaves out the time up to the next renewal.
    pub(crate) fn forget(&self) {
        *lock(&self.seen) = Seen::default();
    }

    /// The longest time between two renewals, ms. Fails if the lease has expired.
    pub(crate) async fn end(self, member: &EtcdClient) -> Result<u64> {
        renew(member, self.lease).await.context("the lease has expired")?;
        let seen = lock(&self.seen);
        ensure!(seen.last.is_some(), "the lease was never renewed");
        Ok(ms(seen.longest))
    }
}

impl Drop for Holder {
    fn drop(&mut self) {
        self.shutdown.start();
    }
}

impl Seen {
    fn note(&mut self, now: Duration) {
        let gap = self.last.replace(now).map(|last| now.saturating_sub(last));
        self.longest = self.longest.max(gap.unwrap_or_default());
    }
}

fn lock(seen: &Mutex<Seen>) -> MutexGuard<'_, Seen> {
    seen.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Opening the stream sends one keep-alive and waits for its answer.
async fn renew(member: &EtcdClient, lease: i64) -> Result<()> {
    member.streams().await?.lease_keep_alive(lease).await?;
    Ok(())
}
