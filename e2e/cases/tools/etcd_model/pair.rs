//! Carries out the same operations in the model and in real processes.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use quorate_core::id::{MemberId, PeerUrl};
use quorate_harness::sites::WAIT_TIMEOUT;
use quorate_link::clock::Clock;
use quorate_sim::etcd::{Answer, At, Cluster, Refusal, Request};
use quorate_sim::rng::Rng;
use serde_json::json;

use super::real::Etcd;
use super::sequence::{Op, Selector, Situation};
use super::{DEADLINE, Reply};

/// Comfortably more than etcd's `HealthInterval`.
const STABLE_MS: u64 = 6_500;
/// Comfortably more than an election.
const ELECTION_MS: u64 = 3_000;
/// An id that no member has.
const NO_MEMBER: MemberId = MemberId(0x1234);
/// Writes of one [`Op::Write`].
const WRITES: usize = 60;
/// Number of seconds after which a refusal is no longer caused by a reconnect or by a starting learner.
const RECONNECTS: usize = 12;

/// The model and the real cluster. `numbers` maps members of one to the other.
pub(crate) struct Pair {
    model: Cluster,
    pub(crate) real: Etcd,
    /// The number of each real member in the model; `None` if its addition was refused.
    numbers: Vec<Option<At>>,
    stable: bool,
    pub(crate) story: String,
}

impl Pair {
    pub(crate) async fn new(binary: PathBuf, seed: u64) -> Result<Self> {
        let real = Etcd::three(binary)?;
        // The time without faults counts from here.
        real.serves().await?;
        let members = real
            .members
            .iter()
            .map(|m| (PeerUrl(m.url.as_str().into()), m.name.as_str().into(), 0))
            .collect();
        let mut model = Cluster::bootstrap("contract", members, 0, Rng::new(seed, 2));
        (0..3).for_each(|at| model.start(at));
        let numbers = vec![Some(0), Some(1), Some(2)];
        let mut pair = Self { model, real, numbers, stable: false, story: format!("seed {seed}\n") };
        pair.pass(STABLE_MS).await;
        pair.align().await?;
        Ok(pair)
    }

    async fn pass(&mut self, ms: u64) {
        tokio::time::sleep(Duration::from_millis(ms)).await;
        self.advance(ms);
    }

    fn advance(&mut self, ms: u64) {
        for _ in 0..ms / 50 {
            let now = self.model.now() + 50;
            self.model.advance(now);
        }
    }

    fn number(&self, real: usize) -> Option<At> {
        self.numbers.get(real).copied().flatten()
    }

    fn real_of(&self, at: At) -> Option<usize> {
        self.numbers.iter().position(|number| *number == Some(at))
    }

    /// The result of a real election is not predictable, so the model's leadership follows it.
    async fn align(&mut self) -> Result<()> {
        if self.model.true_leader().is_none() {
            return Ok(());
        }
        for _ in 0..20 {
            if let Some(real) = self.real.leader().await {
                let at = self.number(real).context("an unknown member leads")?;
                for _ in 0..200 {
                    let Some(leader) = self.model.true_leader() else { bail!("the model lost its leader") };
                    if leader == at {
                        return Ok(());
                    }
                    let id = self.model.nodes[at].id;
                    self.model.call(leader, &Request::MoveLeader(id), 1_000, 0);
                    let now = self.model.now() + 10;
                    self.model.advance(now);
                }
                bail!("the model's leadership does not follow to member {real}");
            }
            self.pass(250).await;
        }
        bail!("the model has a leader, the real cluster has none")
    }

    fn conf_members(&self) -> Vec<(At, bool)> {
        let view = self.model.true_leader().or_else(|| self.model.nodes.iter().position(|n| n.running));
        view.map_or_default(|at| self.model.nodes[at].conf().members.clone())
    }

    pub(crate) fn situation(&self) -> Situation {
        let members = self.conf_members();
        let node = |at: &At| &self.model.nodes[*at];
        Situation {
            learner: members.iter().any(|(_, learner)| *learner),
            unstarted: members.iter().any(|(at, _)| !node(at).started),
            down: members.iter().filter(|(at, _)| node(at).started && !node(at).running).count(),
            voters: members.iter().filter(|(_, learner)| !learner).count(),
            quorum: self.model.true_leader().is_some(),
            stable: self.stable,
        }
    }

    /// Selects a member. The order by URL selects the same one on both sides.
    fn selector(&self, selector: Selector) -> Option<At> {
        let leader = self.model.true_leader();
        let mut members = self.conf_members();
        members.sort_by_key(|(at, _)| self.model.nodes[*at].url.clone());
        let fits = |(at, learner): &&(At, bool)| {
            let node = &self.model.nodes[*at];
            match selector {
                Selector::Unknown => false,
                Selector::Leader => Some(*at) == leader,
                Selector::Follower => Some(*at) != leader && !learner && node.running,
                Selector::Learner => *learner,
                Selector::Down => node.started && !node.running,
            }
        };
        members.iter().find(fits).map(|(at, _)| *at)
    }

    fn asked(&self) -> At {
        self.model.true_leader().or_else(|| self.selector(Selector::Follower)).unwrap_or(0)
    }

    async fn real_ids(&self) -> BTreeMap<String, (u64, bool)> {
        for at in 0..self.real.members.len() {
            if self.real.members[at].runs()
                && let Ok(Some(list)) = self.real.list(at).await
            {
                return list;
            }
        }
        BTreeMap::new()
    }

    /// Makes the same call on both sides and compares the answers.
    async fn both(
        &mut self,
        asked: At,
        request: Request,
        path: &str,
        body: serde_json::Value,
    ) -> Result<Reply> {
        let real = self.real_of(asked).context("the asked member is unknown")?;
        let deadline = u64::try_from(DEADLINE.as_millis()).unwrap();
        let ticket = self.model.call(asked, &request, deadline, 0);
        let place = real;
        let mut real = self.real.call(place, path, body.clone()).await?;
        let mut waited = 0;
        while self.model.peek(ticket).is_none() && waited < deadline {
            self.advance(100);
            waited += 100;
        }
        let model = match self.model.peek(ticket) {
            Some(Answer::Done) => Reply::Done,
            Some(Answer::Refused(refusal)) => Reply::Refused(refusal),
            None => Reply::Hangs,
        };
        // etcd counts its five seconds from the last reconnect of a stream, and a learner needs time to catch up. A
        // busy machine can extend both, which no model can predict. Such a refusal is definite, so the call is
        // repeated. One that persists is a difference.
        for _ in 0..RECONNECTS {
            let late = matches!(real, Reply::Refused(Refusal::Unhealthy | Refusal::NotInSync));
            if model != Reply::Done || !late {
                break;
            }
            self.pass(1_000).await;
            real = self.real.call(place, path, body.clone()).await?;
        }
        // Sixty equal answers to writes are logged once, so that a difference is easy to find.
        let line = format!("    model {model:?}, etcd {real:?}\n");
        if !self.story.ends_with(&line) {
            self.story.push_str(&line);
        }
        // A call without a quorum ends by the time limit of the server or by that of the test, whichever is shorter.
        let same = model == real
            || (model == Reply::Hangs
                && matches!(&real, Reply::Other(text) if text.contains("timed out") || text.contains("no leader")));
        if !same {
            bail!("the model answers {model:?}, etcd {real:?}");
        }
        Ok(model)
    }

    async fn member_call(
        &mut self,
        selector: Selector,
        path: &str,
        request: impl Fn(MemberId) -> Request,
    ) -> Result<bool> {
        let target = self.selector(selector);
        if target.is_none() && selector != Selector::Unknown {
            return Ok(false);
        }
        let id = target.map_or(NO_MEMBER, |at| self.model.nodes[at].id);
        let url = target.map(|at| {
            self.model.nodes[at]
                .conf()
                .list
                .get(id)
                .map_or_else(|| self.model.nodes[at].url.0.to_string(), |m| m.peer_url.0.to_string())
        });
        let listed = self.real_ids().await;
        let real_id = match &url {
            Some(url) => match listed.get(url) {
                Some((id, _)) => *id,
                None => return Ok(false), // without a quorum no member returns ids
            },
            None => NO_MEMBER.0,
        };
        let asked = self.asked();
        let sites = if path.ends_with("transfer-leadership") { "targetID" } else { "ID" };
        let mut body = json!({ sites: real_id.to_string() });
        let request = request(id);
        if let Request::Update(_, url) = &request {
            body["peerURLs"] = json!([url.0.as_str()]);
        }
        self.both(asked, request, path, body).await?;
        Ok(true)
    }

    /// Gives the leader a URL with a path. Returns how many members still run in the model and in reality, before and
    /// after the others are restarted.
    pub(crate) async fn ruin(&mut self) -> Result<[(usize, usize); 2]> {
        let asked = self.asked();
        let id = self.model.nodes[asked].id;
        let real = self.real_of(asked).context("the leader is unknown")?;
        let url = format!("{}/", self.real.members[real].url);
        let listed = self.real_ids().await.get(&self.real.members[real].url).context("not listed")?.0;
        let body = json!({"ID": listed.to_string(), "peerURLs": [url]});
        let request = Request::Update(id, PeerUrl(url.as_str().into()));
        self.both(asked, request, "/v3/cluster/member/update", body).await?;
        self.pass(3_000).await;
        let first = self.alive().await;
        for at in (0..3).filter(|at| *at != asked) {
            self.model.start(at);
            let real = self.real_of(at).context("a member is unknown")?;
            self.real.kill(real).await?;
            self.real.start(real, "existing", &[0, 1, 2])?;
        }
        self.pass(3_000).await;
        Ok([first, self.alive().await])
    }

    /// Waits for the processes that have ended in the model: on a busy machine they take long to get that far.
    async fn alive(&mut self) -> (usize, usize) {
        let (model, clock) = (self.model.nodes.iter().filter(|node| node.running).count(), Clock::start());
        loop {
            let real = self.real.members.len() - self.real.ended().len();
            if real <= model || clock.elapsed() > WAIT_TIMEOUT {
                return (model, real);
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    async fn add(&mut self, learner: bool, duplicate: bool) -> Result<()> {
        let real = self.real.reserve();
        self.numbers.push(None);
        let url = if duplicate {
            self.real.members[self.real_of(self.asked()).unwrap()].url.clone()
        } else {
            self.real.members[real].url.clone()
        };
        let name = self.real.members[real].name.as_str().into();
        let before = self.model.nodes.len();
        let request = Request::Add { url: PeerUrl(url.as_str().into()), learner, name, site: 0 };
        let body = json!({"peerURLs": [url], "isLearner": learner});
        let outcome = self.both(self.asked(), request, "/v3/cluster/member/add", body).await?;
        if outcome == Reply::Done {
            self.numbers[real] = Some(before);
        }
        Ok(())
    }

    async fn start_new(&mut self) -> Result<()> {
        let unstarted =
            self.conf_members().into_iter().map(|(at, _)| at).find(|at| !self.model.nodes[*at].started);
        let Some(at) = unstarted else { return Ok(()) };
        let real = self.real_of(at).context("no such real member")?;
        let listed: Vec<usize> = self.conf_members().iter().filter_map(|(at, _)| self.real_of(*at)).collect();
        self.real.start(real, "existing", &listed)?;
        self.model.start(at);
        self.pass(2_500).await;
        Ok(())
    }

    pub(crate) async fn carry_out(&mut self, op: Op) -> Result<()> {
        let _ = writeln!(self.story, "  {op}");
        match op {
            Op::Stable => {
                self.pass(STABLE_MS).await;
                self.stable = true;
            }
            Op::Write => {
                let body = json!({"key": "a2V5", "value": "dmFsdWU="});
                for _ in 0..WRITES {
                    if self.both(self.asked(), Request::Put, "/v3/kv/put", body.clone()).await? != Reply::Done
                    {
                        break;
                    }
                }
            }
            Op::AddLearner => self.add(true, false).await?,
            Op::AddVoter => self.add(false, false).await?,
            Op::AddDuplicate => self.add(true, true).await?,
            Op::StartNew => {
                self.start_new().await?;
                self.stable = false;
            }
            Op::Promote(selector) => {
                self.member_call(selector, "/v3/cluster/member/promote", Request::Promote).await?;
            }
            Op::Remove(selector) => {
                self.member_call(selector, "/v3/cluster/member/remove", Request::Remove).await?;
                self.pass(ELECTION_MS).await;
                self.bury_removed().await?;
            }
            Op::MoveLeader(selector) => {
                self.member_call(selector, "/v3/maintenance/transfer-leadership", Request::MoveLeader)
                    .await?;
            }
            Op::MoveByFollower => {
                if let Some(at) = self.selector(Selector::Follower) {
                    let body = json!({"targetID": NO_MEMBER.0.to_string()});
                    let request = Request::MoveLeader(NO_MEMBER);
                    self.both(at, request, "/v3/maintenance/transfer-leadership", body).await?;
                }
            }
            Op::UpdateOwn(selector) => {
                let url = self.selector(selector).map_or_else(
                    || PeerUrl("http://127.0.0.1:9".into()),
                    |at| self.model.nodes[at].url.clone(),
                );
                self.member_call(selector, "/v3/cluster/member/update", move |id| {
                    Request::Update(id, url.clone())
                })
                .await?;
            }
            Op::UpdateDuplicate(selector) => {
                let url = self.model.nodes[self.asked()].url.clone();
                self.member_call(selector, "/v3/cluster/member/update", move |id| {
                    Request::Update(id, url.clone())
                })
                .await?;
            }
            Op::Kill(selector) => {
                if let Some(at) = self.selector(selector).filter(|at| self.model.nodes[*at].running) {
                    self.real.kill(self.real_of(at).unwrap()).await?;
                    self.model.crash(at);
                    self.pass(ELECTION_MS).await;
                    self.stable = false;
                }
            }
            Op::Restart => {
                if let Some(at) = self.selector(Selector::Down) {
                    let listed: Vec<usize> =
                        self.conf_members().iter().filter_map(|(at, _)| self.real_of(*at)).collect();
                    self.real.start(self.real_of(at).unwrap(), "existing", &listed)?;
                    self.model.start(at);
                    self.pass(2_500).await;
                    self.stable = false;
                }
            }
        }
        self.align().await
    }

    /// A removed member stops by itself. One that was down does not learn of its removal, and is not restarted here.
    async fn bury_removed(&mut self) -> Result<()> {
        let listed: Vec<At> = self.conf_members().into_iter().map(|(at, _)| at).collect();
        for real in 0..self.numbers.len() {
            if let Some(at) = self.number(real)
                && !listed.contains(&at)
                && self.model.true_leader().is_some()
            {
                self.real.kill(real).await?;
                self.model.crash(at);
                self.numbers[real] = None;
            }
        }
        Ok(())
    }

    pub(crate) async fn compare_lists(&mut self) -> Result<()> {
        let Some(leader) = self.model.true_leader() else { return Ok(()) };
        let list = self.model.linearizable_list(leader).context("the model's leader has no list")?.1;
        let model: BTreeMap<String, bool> =
            list.iter().map(|m| (m.peer_url.0.to_string(), m.learner)).collect();
        let real = self.real.list(self.real_of(leader).unwrap()).await?.context("etcd answers no list")?;
        let real: BTreeMap<String, bool> =
            real.into_iter().map(|(url, (_, learner))| (url, learner)).collect();
        if model != real {
            bail!("the model's members are {model:?}, etcd's {real:?}");
        }
        if let Some(loss) = self.model.losses().first() {
            bail!("the model lost an acknowledged write: {loss:?}");
        }
        Ok(())
    }
}
