//! Asks several sites the same question, and decides how long to wait for them.

use crate::controller::{Command, Controller, Due, Question, Reply, RoundId};
use crate::id::{Digest, SiteName};
use crate::reason::Reason;

/// Once enough agents have agreed, the others get this long.
const GRACE_MS: u64 = 300;

/// The replies of a round; a site that has not answered in time is left out.
pub(crate) type Replies = Vec<(SiteName, Result<Reply, Reason>)>;

/// What the replies are for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    Votes,
    Name,
    Recovery,
    Spec(Digest),
    Token,
    /// The executor's; for `Propose` with the local `sent_by_me`.
    Collect,
    Propose(bool),
    Resolution,
}

/// The agreement after which the remaining sites only get [`GRACE_MS`].
#[derive(Debug)]
pub(crate) struct Enough {
    pub(super) weights: Vec<(SiteName, usize)>,
    pub(super) need: usize,
    /// Sites whose answers the result depends on: they are awaited however many others have agreed.
    pub(super) awaited: Vec<SiteName>,
}

impl Enough {
    fn reached(&self, replies: &Replies) -> bool {
        let yes = |site: &SiteName| {
            let agrees =
                |reply| matches!(reply, &Reply::Record(_) | &Reply::Ack(Ok(_)) | &Reply::Resolved(Ok(true)));
            replies.iter().any(|(name, reply)| name == site && reply.as_ref().is_ok_and(agrees))
        };
        let have: usize = self.weights.iter().filter(|(site, _)| yes(site)).map(|(_, weight)| weight).sum();
        have >= self.need && self.awaited.iter().all(|site| replies.iter().any(|(name, _)| name == site))
    }
}

#[derive(Debug)]
struct Round {
    id: RoundId,
    purpose: Purpose,
    waiting: Vec<SiteName>,
    replies: Replies,
    enough: Option<Enough>,
    until: u64,
}

impl Round {
    fn wait_ms(&self, now: u64) -> u64 {
        if self.waiting.is_empty() { 0 } else { self.until.saturating_sub(now) }
    }
}

/// The rounds in progress.
#[derive(Debug, Default)]
pub(crate) struct Rounds {
    open: Vec<Round>,
    count: u64,
}

impl Rounds {
    pub(crate) fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    pub(super) fn asks(&self, purpose: Purpose) -> bool {
        self.open.iter().any(|round| round.purpose == purpose)
    }

    /// The driver neither sends questions nor reads replies during a write, so that time does not count.
    pub(crate) fn extend(&mut self, ms: u64) {
        self.open.iter_mut().for_each(|round| round.until += ms);
    }

    /// Time until the next one ends.
    pub(crate) fn wait_ms(&self, now: u64) -> Option<u64> {
        self.open.iter().map(|round| round.wait_ms(now)).min()
    }

    pub(crate) fn replied(
        &mut self,
        id: RoundId,
        site: SiteName,
        reply: Result<Reply, Reason>,
        now: u64,
    ) -> Due {
        let expects = |round: &&mut Round| round.id == id && round.waiting.contains(&site);
        let Some(round) = self.open.iter_mut().find(expects) else { return Due::Nothing };
        round.waiting.retain(|other| *other != site);
        round.replies.push((site, reply));
        if round.enough.take_if(|enough| enough.reached(&round.replies)).is_some() {
            round.until = now + GRACE_MS;
        }
        if round.waiting.is_empty() { Due::Reconcile } else { Due::Nothing }
    }
}

impl Controller {
    /// Asks all these sites at once. The round ends when all have answered, or after `limit_ms`.
    pub(crate) fn ask(&mut self, purpose: Purpose, sites: Vec<SiteName>, question: &Question, limit_ms: u64) {
        self.rounds.count += 1;
        let id = RoundId(self.rounds.count);
        let ask = |site| Command::Ask { round: id, site, question: question.clone(), limit_ms };
        self.commands.extend(sites.iter().cloned().map(ask));
        let until = self.now + limit_ms;
        self.rounds.open.push(Round {
            id,
            purpose,
            waiting: sites,
            replies: Vec::new(),
            enough: None,
            until,
        });
    }

    /// The newest round ends early once so many have agreed.
    pub(super) fn hurry_after(&mut self, enough: Enough) {
        if let Some(round) = self.rounds.open.last_mut() {
            // A single voter needs no other site, and a silent one must not cost more than one that refuses.
            if enough.reached(&round.replies) {
                round.until = round.until.min(self.now + GRACE_MS);
            } else {
                round.enough = Some(enough);
            }
        }
    }

    /// Hands the replies of the rounds that are over to the step that has asked.
    pub(crate) fn end_rounds(&mut self) {
        while let Some(at) = self.rounds.open.iter().position(|round| round.wait_ms(self.now) == 0) {
            let Round { purpose, replies, .. } = self.rounds.open.remove(at);
            match purpose {
                Purpose::Votes => self.voted(replies),
                Purpose::Name => self.named(&replies),
                Purpose::Recovery => self.recovered_from(replies),
                Purpose::Spec(digest) => self.fetched(digest, replies),
                Purpose::Token => self.restarts.answered(replies),
                Purpose::Collect => self.collected(replies),
                Purpose::Propose(sent) => self.acknowledged(sent, replies),
                Purpose::Resolution => self.run.answer(crate::executor::Answer::ResolutionSent),
            }
        }
        // A thousand idle federations keep no room for rounds.
        self.rounds.open.shrink_to_fit();
    }
}
