//! Polls one member from its own host or Kubernetes cluster: its status, and the member list if it is the leader.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_core::federation::observed::{MemberList, Sample, Status};
use quorate_core::id::{MemberId, Term};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::client::{self, EtcdClient};
use super::convert::{members, status as seen};
use super::error::Error;
use crate::clock::Clock;

/// The time limit for a status. etcd answers from memory, so a member that needs longer is unhealthy.
pub const STATUS_TIMEOUT: Duration = Duration::from_millis(1_500);
/// The time limit for the linearizable list. With older samples a live agent would seem unreachable.
pub const LIST_TIMEOUT: Duration = Duration::from_secs(2);
/// A member can become unready without any proposal, so readiness is checked again after this time.
const READY_INTERVAL: Duration = Duration::from_secs(10);

/// For so long a poll is repeated that may have met a change of the leader. Without a quorum one poll takes longer.
const LEADER_CHANGE: Duration = Duration::from_secs(1);
/// The pause between these polls.
const REPEAT_PAUSE: Duration = Duration::from_millis(100);

/// The longest pause of polls while a certificate is rejected.
const REJECTED_PAUSE: Duration = Duration::from_secs(15);

/// Polls that have failed for a certificate. Each costs both sides a TLS handshake, and hundreds of federations that wait
/// for their certificates would leave no processor time to get them.
#[derive(Clone, Copy)]
struct Rejected {
    since: Clock,
    /// When the last one has failed, by that clock.
    last: Duration,
}

impl Rejected {
    /// The pause is as long as the failure has lasted, so a short one is noticed to be over as soon as otherwise.
    fn is_paused(self, now: Duration) -> bool {
        now < self.last + self.last.min(REJECTED_PAUSE)
    }
}

/// A successful poll. While nothing is proposed, the list stays the same and is not requested again.
struct LastPoll {
    status: Status,
    clients: Vec<(MemberId, String)>,
    age: Clock,
}

/// Polls one member, and remembers the last answer to save requests.
pub struct Sampler {
    client: EtcdClient,
    health: SocketAddr,
    good: Mutex<Option<Arc<LastPoll>>>,
    rejected: Mutex<Option<Rejected>>,
}

impl Sampler {
    /// Polls the member behind `client`, whose health port is `health`. Does not connect yet.
    pub const fn new(client: EtcdClient, health: SocketAddr) -> Self {
        Self { client, health, good: Mutex::new(None), rejected: Mutex::new(None) }
    }

    /// The client that it uses.
    pub const fn client(&self) -> &EtcdClient {
        &self.client
    }

    /// The status of the member, with the client URLs of all members that it knows; none if it does not answer.
    pub async fn status(&self) -> Option<(Status, Vec<(MemberId, String)>)> {
        let has_served = self.good.lock().as_ref().is_some_and(|last| last.status.reads_through().is_some());
        // While the leadership moves, each member is without a leader for a moment. That is no loss of the quorum.
        repeated(|| self.poll(), |(status, _)| has_served && status.reads_through().is_none()).await
    }

    async fn poll(&self) -> Option<(Status, Vec<(MemberId, String)>)> {
        let before = *self.rejected.lock();
        if before.is_some_and(|rejected| rejected.is_paused(rejected.since.elapsed())) {
            return None;
        }
        let client = self.client.with_deadline(STATUS_TIMEOUT);
        let status = client.status().await;
        *self.rejected.lock() =
            matches!(status, Err(Error::Unreachable { untrusted: true, .. })).then(|| {
                let since = before.map_or_else(Clock::start, |rejected| rejected.since);
                Rejected { since, last: since.elapsed() }
            });
        let status = status.ok()?;
        if let Some(same) = self.unchanged(&status) {
            return Some((same.status.clone(), same.clients.clone()));
        }
        let ready = tokio::time::timeout(STATUS_TIMEOUT, ready(self.health));
        let (list, ready) = futures::join!(client.member_list(false), ready);
        // A learner refuses this; its list is not needed for any decision.
        let list = list.ok();
        let urls = list.iter().flat_map(|list| &list.members);
        let urls = urls.flat_map(|m| m.client_urls.iter().map(|url| (MemberId(m.id), url.clone())));
        let clients: Vec<(MemberId, String)> = urls.collect();
        let status = seen(&status, list.as_ref(), matches!(ready, Ok(Ok(()))));
        let good = status.ready && status.list.is_some();
        let good =
            good.then(|| LastPoll { status: status.clone(), clients: clients.clone(), age: Clock::start() });
        *self.good.lock() = good.map(Arc::new);
        Some((status, clients))
    }

    /// The last successful poll, if it is recent and nothing but the size of the database has changed since.
    fn unchanged(&self, status: &client::Status) -> Option<Arc<LastPoll>> {
        let good = self.good.lock().clone()?;
        let now = seen(status, None, true);
        let Status { list, db_size, db_in_use, .. } = good.status;
        let same = Status { list, db_size, db_in_use, ..now } == good.status;
        (same && good.age.elapsed() < READY_INTERVAL).then_some(good)
    }

    /// The linearizable member list, with the term of the answer; none without a quorum.
    pub async fn list(&self) -> Option<(MemberList, Term)> {
        list(&self.client).await
    }

    /// The status, and the list if this member leads. The commit index is read before the list and before any other
    /// member is polled (docs/internals/rules.md).
    pub async fn sample(&self) -> Option<Sample> {
        let (status, clients) = self.status().await?;
        let leading = if status.leader == Some(status.member) {
            let read = tokio::time::timeout(LIST_TIMEOUT, self.list()).await.ok().flatten();
            read.filter(|(_, term)| *term == status.term).map(|(list, _)| list)
        } else {
            None
        };
        Some(Sample { status, clients, leading })
    }
}

impl std::fmt::Debug for Sampler {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Sampler").field("endpoint", &self.client.endpoint()).finish_non_exhaustive()
    }
}

/// Polls again while the answer is in doubt, for as long as a change of the leader takes.
async fn repeated<T, F: Future<Output = Option<T>>>(
    poll: impl Fn() -> F,
    is_in_doubt: impl Fn(&T) -> bool,
) -> Option<T> {
    let clock = Clock::start();
    loop {
        let answer = poll().await?;
        if !is_in_doubt(&answer) || clock.elapsed() >= LEADER_CHANGE {
            return Some(answer);
        }
        tokio::time::sleep(REPEAT_PAUSE).await;
    }
}

/// The linearizable list, as any member returns it.
pub async fn list(client: &EtcdClient) -> Option<(MemberList, Term)> {
    let list = client.member_list(true).await.ok()?;
    Some((members(&list.members), Term(list.header.raft_term)))
}

/// `/readyz` of etcd's health port, which is plain HTTP inside this host or cluster.
async fn ready(address: SocketAddr) -> std::io::Result<()> {
    let mut stream = tokio::net::TcpStream::connect(address).await?;
    stream.write_all(format!("GET /readyz HTTP/1.0\r\nHost: {address}\r\n\r\n").as_bytes()).await?;
    let mut head = [0_u8; 12];
    stream.read_exact(&mut head).await?;
    if head.ends_with(b" 200") { Ok(()) } else { Err(std::io::ErrorKind::Other.into()) }
}

#[cfg(test)]
#[tokio::test(start_paused = true)]
async fn a_move_of_the_leader_is_waited_out_and_a_lost_quorum_is_not() {
    // Whether the member serves, and when that is known, if it does from a time on and each poll takes a while.
    let found = async |serves_from_ms, poll_ms| {
        let clock = Clock::start();
        let poll = || async {
            let serves = clock.now_ms() >= serves_from_ms;
            tokio::time::sleep(Duration::from_millis(poll_ms)).await;
            Some(serves)
        };
        (repeated(poll, |serves| !serves).await, clock.now_ms())
    };
    assert_eq!(found(0, 10).await, (Some(true), 10));
    assert_eq!(found(60, 600).await, (Some(true), 1_300));
    assert_eq!(found(u64::MAX, 1_500).await, (Some(false), 1_500));
    assert_eq!(found(u64::MAX, 0).await, (Some(false), 1_000));
}

#[test]
fn a_rejected_certificate_is_tried_ever_more_rarely_and_never_given_up() {
    let (mut rejected, mut attempts) = (Rejected { since: Clock::start(), last: Duration::ZERO }, Vec::new());
    for now in (1..=120).map(|poll| Duration::from_millis(500) * poll) {
        if !rejected.is_paused(now) {
            rejected.last = now;
            attempts.push(now.as_millis());
        }
    }
    assert_eq!(attempts, [500, 1_000, 2_000, 4_000, 8_000, 16_000, 31_000, 46_000]);
}
