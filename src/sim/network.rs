//! Messages between agents: they are delayed, lost, duplicated and reordered; links are cut in one or both directions.

use std::sync::Arc;

use quorate_core::controller::{Input, Publication, Question, Reply, RequestId, RoundId};
use quorate_core::federation::observed::{RecordSummary, SiteObservation};
use quorate_core::id::SiteName;
use quorate_core::intent::retirement::Retired;
use quorate_core::reason::{Code, Reason};

use crate::agent::Agent;
use crate::faults::{Io, When};
use crate::rng::Rng;
use crate::world::{Event, World};

/// Real agents send observations no more often; without that the news of one would be the next news of the other.
const SPACING_MS: u64 = 100;

/// One message.
#[derive(Debug, Clone)]
pub enum Message {
    /// An observation, its number, and the world time at which it was true.
    Gossip(Arc<SiteObservation>, u64, u64),
    /// The receiver's site was removed from the spec.
    Retired(Box<Retired>),
    /// A request, with the start of the agent that sent it.
    Request(u32, RoundId, Question),
    /// The response to it.
    Reply(u32, RoundId, Reply),
}

/// What an agent has sent and received.
#[derive(Debug, Default)]
pub(crate) struct Mailbox {
    unsent: Option<Box<Publication>>,
    /// The last observation that was sent, with its number.
    sent: Option<(Arc<SiteObservation>, u64)>,
    /// The number of the last observation of each site.
    received: [u64; 8],
    /// Who waits for a reply: the site, the start of its agent, and the round.
    askers: Vec<(RequestId, usize, u32, RoundId)>,
    /// The last reply to a request that no agent has sent.
    pub(crate) stray: Option<Reply>,
}

impl Mailbox {
    pub(crate) fn publish(&mut self, publication: Box<Publication>) {
        self.unsent = Some(publication);
    }

    /// The last observation that was sent.
    pub(crate) fn last(&self) -> Option<Arc<SiteObservation>> {
        self.sent.as_ref().map(|(sent, _)| Arc::clone(sent))
    }

    /// Peers number what arrives, and a real agent repeats its observation from time to time. So it replaces that of a
    /// second agent of the site that has ended.
    pub(crate) fn repeat(&mut self) {
        self.sent = None;
    }
}

/// The links between sites, for agents and members alike.
#[derive(Debug, Clone)]
pub struct Links {
    cut: [u32; 16],
    /// Percent of the messages between agents that are lost.
    pub loss: u64,
    /// Percent that arrive twice.
    pub double: u64,
    /// Percent that are late by seconds.
    pub late: u64,
    /// Numbers the observations of all agents.
    observations: u64,
    rng: Rng,
}

impl Links {
    /// All links good.
    pub const fn new(rng: Rng) -> Self {
        Self { cut: [0; 16], loss: 0, double: 0, late: 0, observations: 0, rng }
    }

    /// Cuts or restores one direction.
    pub fn set(&mut self, from: usize, to: usize, up: bool) {
        if up {
            self.cut[from] &= !(1 << to);
        } else {
            self.cut[from] |= 1 << to;
        }
    }

    /// Whether this direction is cut.
    pub const fn is_cut(&self, from: usize, to: usize) -> bool {
        from != to && self.cut[from] & (1 << to) != 0
    }

    /// Whether both directions are good.
    pub const fn both(&self, a: usize, b: usize) -> bool {
        !self.is_cut(a, b) && !self.is_cut(b, a)
    }

    fn delay(&mut self) -> u64 {
        if self.rng.chance(self.late) { self.rng.range(500, 6_000) } else { self.rng.range(1, 40) }
    }
}

impl World {
    /// Sends a message, which may be lost, duplicated or late.
    pub fn send(&mut self, from: usize, to: usize, message: Message) {
        let alone = self.sites[from].setup.agent_cut || self.sites[to].setup.agent_cut;
        if alone
            || !self.connected(from, to)
            || self.links.is_cut(from, to)
            || self.links.rng.chance(self.links.loss)
        {
            return;
        }
        if self.links.rng.chance(self.links.double) {
            let delay = self.links.delay();
            self.schedule(delay, Event::Deliver { from, to, message: Box::new(message.clone()) });
        }
        let delay = self.links.delay() + u64::from(self.rtt_us(from, to) / 2_000);
        self.schedule(delay, Event::Deliver { from, to, message: Box::new(message) });
    }

    /// Sends a message of an agent; that may fail before or after it is on its way.
    fn post(&mut self, s: usize, agent: &mut Agent, to: usize, message: Message) {
        if !self.io(s, agent, Io::Peer, When::Before) {
            self.send(s, to, message);
            self.io(s, agent, Io::Peer, When::After);
        }
    }

    pub(crate) fn request(
        &mut self,
        s: usize,
        agent: &mut Agent,
        to: &SiteName,
        round: RoundId,
        question: Question,
    ) {
        let Some(other) = self.site(to) else { return };
        // A site cannot tell a federation that moves to it from a new one if it never receives messages from the old sites. The
        // operator has to see to that (docs/reference/changes.md), so this question gets through.
        if matches!(question, Question::NameTaken) && agent.mailbox.received[other] == 0 {
            let reply = Ok(Reply::NameTaken(self.sites[other].store.written));
            return agent.results.push(Input::Replied { round, site: to.clone(), reply });
        }
        self.post(s, agent, other, Message::Request(agent.boot, round, question));
    }

    pub(crate) fn reply(&mut self, s: usize, agent: &mut Agent, id: RequestId, reply: Reply) {
        let Some(at) = agent.mailbox.askers.iter().position(|(asked, ..)| *asked == id) else {
            agent.mailbox.stray = Some(reply);
            return;
        };
        let (_, to, boot, round) = agent.mailbox.askers.remove(at);
        let reply = match reply {
            Reply::Record(record) => {
                Reply::Record(Box::new(RecordSummary::clone(&self.published_summary(s, &record.into()))))
            }
            other => other,
        };
        self.post(s, agent, to, Message::Reply(boot, round, reply));
    }

    /// Sends the newest publication of an agent, and the notices for sites that were removed from the spec.
    pub(crate) fn gossip(&mut self, s: usize, agent: &mut Agent) {
        let Some(publication) = agent.mailbox.unsent.take() else { return };
        let Publication { mut observation, true_at, sites, removal_notices, .. } = *publication;
        let reported = self.published_summary(s, &observation.record);
        if !Arc::ptr_eq(&reported, &observation.record) {
            Arc::make_mut(&mut observation).record = reported;
        }
        let known = agent.mailbox.sent.as_ref().filter(|(sent, _)| Arc::ptr_eq(sent, &observation));
        self.links.observations += 1;
        let number = known.map_or(self.links.observations, |(_, number)| *number);
        for site in &sites {
            let Some(to) = self.site(site) else { continue };
            self.send(
                s,
                to,
                Message::Gossip(Arc::clone(&observation), number, true_at.saturating_sub(agent.offset)),
            );
        }
        agent.mailbox.sent = Some((observation, number));
        for notice in removal_notices {
            // A real agent sends it once on each connection, which repeats what is lost.
            let news = |to: &usize| {
                self.sites[*to].store.record.as_ref().is_some_and(|r| r.retire(&notice.retired).is_some())
            };
            if let Some(to) = self.site(&notice.site).filter(news) {
                self.send(s, to, Message::Retired(Box::new(notice.retired)));
            }
        }
    }

    /// Delivers a message to a site: an observation to all its agents, any other message to one of them. The
    /// connections of a paused process break.
    pub fn deliver(&mut self, from: usize, to: usize, message: Message) {
        let (site, now) = (self.names[from].clone(), self.now);
        if let Message::Gossip(observation, arrival, at) = message {
            let (mut news, observation) = (false, self.accepted(from, to, observation));
            for agent in self.sites[to].agents.iter_mut().filter(|agent| agent.paused_until <= now) {
                let (site, observation, age_ms) = (site.clone(), Arc::clone(&observation), now - at);
                let known = std::mem::replace(&mut agent.mailbox.received[from], arrival) == arrival;
                news |= !known;
                let input = if known {
                    Input::Fresh { site, arrival, age_ms }
                } else {
                    Input::View { site, observation, age_ms, arrival }
                };
                agent.controller.take(agent.clock(now), input);
            }
            if let Some(boot) = self.agent(to).map(|agent| agent.boot).filter(|_| news && self.setup.scripted)
            {
                self.with_agent(to, boot, |world, agent| world.wake(to, agent, SPACING_MS));
            }
            return;
        }
        // While two agents run, the Service may route to either.
        let here = &mut self.sites[to];
        let any = here.rng.pick(&here.agents).map(|agent| agent.boot);
        let Some(boot) = (if let Message::Reply(boot, ..) = message { Some(boot) } else { any }) else {
            return;
        };
        self.with_agent(to, boot, |world, agent| {
            let input = match message {
                _ if agent.paused_until > now => return,
                Message::Gossip(..) => return,
                Message::Retired(notice) => Input::Retired { site, notice },
                Message::Request(boot, round, question) => {
                    let id = RequestId(world.events);
                    agent.mailbox.askers.push((id, from, boot, round));
                    Input::Request { id, site, question }
                }
                Message::Reply(_, round, Reply::NotAMember) => {
                    Input::Replied { round, reply: Err(Reason::new(Code::PeerUnreachable).site(&site)), site }
                }
                Message::Reply(_, round, reply) => Input::Replied { round, site, reply: Ok(reply) },
            };
            world.drive(to, agent, input);
        });
    }
}
