//! Asks the etcds whom they follow, without relying on any agent's report.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result};
use jiff::Timestamp;
use quorate_link::etcd::EtcdClient;
use quorate_link::etcd::client::MemberList;

use super::Observer;
use crate::process::Process;

/// Poll interval: longer than a planned change of leader takes.
const EVERY: Duration = Duration::from_millis(400);
/// An etcd that does not answer by then counts as down.
const DEADLINE: Duration = Duration::from_secs(2);

/// The answer of one etcd.
#[derive(Debug, Clone)]
struct Answer {
    id: u64,
    /// The term of the last entry that it has applied, which follows that of raft a round trip later.
    term: u64,
    leader: u64,
    list: Option<MemberList>,
}

#[derive(Debug, Default)]
pub(super) struct Seen {
    /// The margin of the last poll.
    last: Option<i64>,
    pub(super) smallest: Option<i64>,
    /// When the smallest margin was seen, and who followed whom.
    pub(super) evidence: String,
    list: Option<MemberList>,
}

impl Seen {
    fn note(&mut self, answers: &[Answer]) {
        // A partitioned member may believe for a while that it leads: the highest term is right.
        let leader = answers.iter().filter(|a| a.leader == a.id).max_by_key(|a| a.term).cloned();
        let (leader, list) = leader.map_or((None, None), |a| (Some(a.id), a.list));
        // Without a leader the list cannot have changed since.
        self.list = list.or_else(|| self.list.take());
        let Some(list) = &self.list else { return };
        let voters = list.members.iter().filter(|member| !member.is_learner);
        let up = |id: u64| {
            let answer = answers.iter().find(|answer| answer.id == id);
            answer.is_some_and(|answer| leader.is_none_or(|leader| answer.leader == leader))
        };
        let (mut total, mut alive) = (0, 0);
        for member in voters {
            total += 1;
            alive += i64::from(up(member.id));
        }
        let margin = alive - (total / 2 + 1);
        if let Some(last) = self.last.replace(margin) {
            let both = last.max(margin);
            if self.smallest.is_none_or(|least| both < least) {
                let reported = answers.iter().map(|a| format!("{:x} follows {:x}", a.id, a.leader));
                self.evidence =
                    format!("at {}, {}", Timestamp::now(), reported.collect::<Vec<_>>().join(", "));
                self.smallest = Some(both);
            }
        }
    }
}

impl Observer {
    pub(super) async fn poll_answers(self) {
        // By process: a new one may have other certificates.
        let mut known: BTreeMap<i32, EtcdClient> = BTreeMap::new();
        loop {
            let mut clients = self.seen().external.clone();
            for etcd in self.etcds() {
                // An etcd that is just exiting is skipped.
                if let Ok(client) = self.client(&etcd, &mut known).await {
                    clients.push(client);
                }
            }
            let answers = futures::future::join_all(clients.iter().map(ask)).await;
            self.seen().answers.note(&answers.into_iter().flatten().collect::<Vec<_>>());
            tokio::time::sleep(EVERY).await;
        }
    }

    async fn client(&self, etcd: &Process, known: &mut BTreeMap<i32, EtcdClient>) -> Result<EtcdClient> {
        if let Some(client) = known.get(&etcd.pid) {
            return Ok(client.clone());
        }
        let url = etcd.flag("advertise-client-urls").context("no client URL")?;
        let client = EtcdClient::connect(url, &self.mesh.site(&etcd.site)?.user()?).await?;
        known.insert(etcd.pid, client.clone());
        Ok(client)
    }
}

async fn ask(client: &EtcdClient) -> Option<Answer> {
    let client = client.with_deadline(DEADLINE);
    let status = client.status().await.ok()?;
    let (id, leader, term) = (status.header.member_id, status.leader, status.header.raft_term);
    let list = if leader == id { client.member_list(false).await.ok() } else { None };
    Some(Answer { id, term, leader, list })
}
