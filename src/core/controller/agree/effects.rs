//! Turns the effects of the executor's state machine into writes and commands, and their results into its answers.

use std::sync::Arc;

use super::rounds::{Enough, Purpose, Replies};
use crate::controller::durable::{After, Change};
use crate::controller::{Command, Controller, Moment, Question, Reply};
use crate::executor::{Answer, Call, Effect, Role};
use crate::federation::change::Change::AddLearner;
use crate::federation::observed::{MemberList, RecordSummary, Status};
use crate::id::{SiteName, Slot, Term};
use crate::intent::{Intent, IntentKind, Resolution};
use crate::membership::quorum::quorum;

/// An agent that has not answered by then is ignored.
const REPLY_TIMEOUT_MS: u64 = 4_000;

/// The write of the local record with which an effect begins.
#[derive(Debug)]
pub(crate) enum LocalWrite {
    /// An intent, the sites to ask afterwards, and the local `sent_by_me`.
    Ack(Arc<Intent>, Vec<SiteName>, bool),
    Sent,
    /// A result, and the sites to tell afterwards.
    Result(Arc<Resolution>, Recipients),
}

#[derive(Debug)]
pub(crate) enum Recipients {
    These(Vec<SiteName>),
    /// All participants, and these from before: an activation may remove sites that have to learn of it.
    AllAnd(Vec<SiteName>),
}

impl Controller {
    /// Starts one effect for the local leader in this slot.
    pub(super) fn start(&mut self, slot: Slot, effect: Effect) {
        self.reach_moment(Moment::Before(Box::new(effect.clone())));
        match effect {
            Effect::ProveRole => self.commands.push(Command::ProveRole(slot)),
            Effect::Collect(sites) => {
                let sites = if sites.is_empty() { self.others() } else { sites };
                self.ask(Purpose::Collect, sites, &Question::Record, REPLY_TIMEOUT_MS);
                // How a pending intent ends may depend on the record of any site.
                let pending = self.view().is_some_and(|view| view.open.is_some());
                self.hurry_after(self.majority(self.reachable(|_| pending)));
            }
            Effect::Observe => {
                self.run.await_sample(self.now);
                self.observer.poll_soon();
            }
            Effect::Propose(intent, sites) => self.propose(intent, sites),
            Effect::MarkSent(seq, sent) => match self.record.mark_sent(seq, sent) {
                Some(next) => self.write(Change::record(next).after(After::Effect(LocalWrite::Sent))),
                None => self.run.answer(Answer::Marked(false)),
            },
            Effect::Send { call, deadline_ms, not_after_ms } => {
                if let Call::MoveLeader(to) = call {
                    self.note_move(to);
                }
                self.commands.push(Command::Call { slot, call, deadline_ms, not_after_ms });
            }
            Effect::Wait(ms) => self.run.rest(self.now + ms),
            Effect::SendResolution(resolution, sites) => {
                let recipients = if sites.is_empty() {
                    Recipients::AllAnd(self.others())
                } else {
                    Recipients::These(sites)
                };
                let change = Change::record(self.record.resolve(&resolution));
                self.write(change.after(After::Effect(LocalWrite::Result(resolution, recipients))));
            }
            Effect::Finish(outcome) => self.finished(outcome),
        }
    }

    fn propose(&mut self, intent: Arc<Intent>, sites: Vec<SiteName>) {
        self.event("StepPlanned", format!("{} (number {}, {})", intent.kind, intent.seq, intent.operation));
        match self.record.propose(&intent, self.witness()) {
            Ok(next) => {
                let sent = next.intent.as_ref().is_some_and(|held| held.sent_by_me);
                self.write(Change::record(next).after(After::Effect(LocalWrite::Ack(intent, sites, sent))));
            }
            Err(reason) => self.run.answer(Answer::Acks(vec![(self.names.site.clone(), Err(reason))])),
        }
    }

    pub(crate) fn local_written(&mut self, own: LocalWrite, durable: bool) {
        match own {
            LocalWrite::Sent => self.run.answer(Answer::Marked(durable)),
            // No other agent is asked for what the local one has not acknowledged.
            LocalWrite::Ack(..) if !durable => {
                self.run.answer(Answer::Acks(vec![(self.names.site.clone(), Err(self.no_record()))]));
            }
            LocalWrite::Ack(intent, mut sites, sent) => {
                self.reach_moment(Moment::ProposeLocal);
                let mut awaited = self.reachable(|site| self.run.needs_attestation(site, &sites));
                awaited.extend(self.target_site(&intent.kind));
                sites.retain(|site| *site != self.names.site);
                awaited.retain(|site| sites.contains(site));
                let enough = self.majority(awaited);
                self.ask(Purpose::Propose(sent), sites, &Question::Propose(intent), REPLY_TIMEOUT_MS);
                self.hurry_after(enough);
            }
            // If it is not durable here, the intent stays pending and is judged again.
            LocalWrite::Result(resolution, recipients) => {
                self.reach_moment(Moment::ResolveLocal);
                let mut sites = match recipients {
                    Recipients::These(sites) => sites,
                    Recipients::AllAnd(before) => [before, self.others()].concat(),
                };
                sites.retain(|site| *site != self.names.site);
                sites.sort();
                sites.dedup();
                // One answer is enough: a lost message only costs another check.
                let weights = sites.iter().map(|site| (site.clone(), 1)).collect();
                let need = self.reachable(|site| sites.contains(site)).len().min(1);
                self.ask(Purpose::Resolution, sites, &Question::Resolve(resolution), REPLY_TIMEOUT_MS);
                self.hurry_after(Enough { weights, need, awaited: Vec::new() });
            }
        }
    }

    /// The local member leads only if its status and the linearizable list have the same term.
    pub(crate) fn proved(&mut self, read: Option<Box<(Status, MemberList, Term)>>) {
        let role = read.map(|read| {
            let (status, list, term) = *read;
            let leads = status.leader == Some(status.member) && term == status.term;
            Role { leads, term, list, at_ms: self.now }
        });
        self.run.answer(Answer::Role(role));
    }

    pub(super) fn collected(&mut self, replies: Replies) {
        let record = |(site, reply): (SiteName, _)| {
            let Ok(Reply::Record(mut record)) = reply else { return (site, None) };
            // A lower number than one seen before: that record was rolled back and does not count.
            let highest = self.tracker.highest(&site);
            record.missing |= highest.is_some_and(|highest| (record.epoch, record.seq()) < highest);
            (site, Some(*record))
        };
        // The local record is read now, not when the other sites were asked.
        let own = (self.names.site.clone(), Some(RecordSummary::clone(&self.summary())));
        let records = replies.into_iter().map(record).chain([own]).collect();
        self.run.answer(Answer::Records(records));
    }

    pub(super) fn acknowledged(&mut self, sent: bool, replies: Replies) {
        let ack = |(site, reply)| match reply {
            Ok(Reply::Ack(ack)) => Some((site, ack)),
            Ok(_) => None,
            Err(reason) => Some((site, Err(reason))),
        };
        let own = (self.names.site.clone(), Ok(sent));
        self.run.answer(Answer::Acks(replies.into_iter().filter_map(ack).chain([own]).collect()));
    }

    /// Other agents that host a majority of the voters together with the local one, and the answers of these sites.
    fn majority(&self, awaited: Vec<SiteName>) -> Enough {
        let voters_at = |site: &SiteName| self.view().map_or(0, |view| view.voters_at(site));
        let need = quorum(self.view().map_or(1, |view| view.voters().count()));
        Enough {
            weights: self.others().into_iter().map(|site| (site.clone(), voters_at(&site))).collect(),
            need: need.saturating_sub(voters_at(&self.names.site)),
            awaited,
        }
    }

    /// The other sites that have a recent observation and satisfy a condition.
    fn reachable(&self, holds: impl Fn(&SiteName) -> bool) -> Vec<SiteName> {
        let recent = |site: &SiteName| self.view().is_some_and(|view| view.reachable(site).is_some());
        self.others().into_iter().filter(|site| recent(site) && holds(site)).collect()
    }

    /// The site of the target if that is alive: its acknowledgement is required.
    fn target_site(&self, kind: &IntentKind) -> Option<SiteName> {
        if let IntentKind::Change(AddLearner { slot, .. }) = kind {
            return Some(slot.site.clone());
        }
        let member = self.view()?.member(kind.target()?)?;
        member.site().filter(|_| member.liveness.alive()).cloned()
    }
}
