//! Answers peers, in the order of their requests: persist first, then reply (docs/internals/agreement.md, rule I18).

use std::collections::VecDeque;
use std::sync::Arc;

use crate::ballot::Ballot;
use crate::controller::durable::{After, Change};
use crate::controller::observe::verify_claims::Lead;
use crate::controller::{Command, Controller, Note, Question, Reply, RequestId};
use crate::federation::change::Change::Remove;
use crate::federation::observed::{ListedMember, RecordSummary};
use crate::id::SiteName;
use crate::intent::record::{Record, Witness};
use crate::intent::retirement::Retired;
use crate::intent::{Intent, IntentKind, Resolution};
use crate::reason::Reason;

#[derive(Debug)]
enum Request {
    Question(RequestId, Question),
    /// This site was removed from the spec.
    Notice(Box<Retired>),
}

/// The requests that are not answered yet.
#[derive(Debug, Default)]
pub(crate) struct Requests {
    queue: VecDeque<(SiteName, Request)>,
    /// What the local etcd has said about its leader since the first of them arrived.
    pub(crate) lead: Lead,
}

impl Requests {
    pub(crate) fn question(&mut self, id: RequestId, site: SiteName, question: Question) {
        self.queue.push_back((site, Request::Question(id, question)));
    }

    pub(crate) fn notice(&mut self, site: SiteName, notice: Box<Retired>) {
        self.queue.push_back((site, Request::Notice(notice)));
    }

    pub(crate) fn led_by(&mut self, leader: Option<ListedMember>) {
        self.lead = Lead::Known(leader);
    }

    /// Whether the next one can be handled now.
    pub(crate) fn ready(&self) -> bool {
        !self.queue.is_empty() && self.lead != Lead::Asked
    }
}

impl Controller {
    /// How many requests wait. The driver accepts no more while they are too many.
    pub fn requests(&self) -> usize {
        self.requests.queue.len()
    }

    /// Handles requests until one needs a write, or has to wait for the local etcd.
    pub(crate) fn answer_peers(&mut self) {
        while self.writing.is_none()
            && self.requests.ready()
            && let Some((site, request)) = self.requests.queue.pop_front()
        {
            let allowed = self.may_ask(&site, &request);
            let claims = matches!(
                request,
                Request::Notice(_) | Request::Question(_, Question::Propose(_) | Question::Resolve(_))
            );
            if allowed && claims && self.finds_leader() {
                return self.requests.queue.push_front((site, request));
            }
            match request {
                Request::Question(id, question) if allowed => self.answer_question(id, site, question),
                Request::Notice(notice) if allowed => self.retire(&site, &notice),
                Request::Question(id, _) => {
                    self.non_participant(site, "refused a request from a site outside the federation");
                    self.commands.push(Command::Reply(id, Reply::NotAMember));
                }
                Request::Notice(_) => {
                    self.non_participant(site, "ignored removal notice from a site outside the federation");
                }
            }
            self.requests.lead = Lead::Unknown;
        }
        // A thousand idle federations keep no room for requests.
        self.requests.queue.shrink_to_fit();
    }

    fn may_ask(&self, site: &SiteName, request: &Request) -> bool {
        // A site that the local CR does not name may still add this one: the activation names both.
        let adds = |intent: &Intent| intent.spec.as_ref().is_some_and(|spec| spec.has_site(&self.names.site));
        match request {
            Request::Notice(_) => self.may_retire(site),
            Request::Question(_, Question::NameTaken) => true,
            Request::Question(_, Question::Propose(intent)) if adds(intent) => true,
            Request::Question(_, Question::Resolve(resolution)) if adds(&resolution.intent) => true,
            Request::Question(..) => self.accepts_messages_of(site),
        }
    }

    fn non_participant(&mut self, site: SiteName, message: &'static str) {
        self.note(Note::Refusal("NotAMember"));
        self.note(Note::Warning { peer: Some(site), message, cause: String::new() });
    }

    fn answer_question(&mut self, id: RequestId, site: SiteName, question: Question) {
        let reply = match question {
            Question::Vote(ballot) => return self.answer_ballot(id, site, &ballot),
            Question::Propose(intent) => return self.acknowledge(id, site, &intent),
            Question::Resolve(resolution) => return self.ended(id, site, &resolution),
            Question::Certify(request) => return self.sign(id, site, request),
            Question::Record => Reply::Record(Box::new(RecordSummary::clone(&self.summary()))),
            Question::WholeRecord => {
                // Without what only this site uses, and an older agent could not read.
                let shared =
                    || Box::new(Record { served: None, voters: None, ..Record::clone(&self.record) });
                Reply::WholeRecord(self.missing.is_none().then(shared))
            }
            Question::NameTaken => Reply::NameTaken(self.record.uid.is_some() || self.missing.is_some()),
            Question::Spec(digest) => Reply::Spec(self.spec_of(digest)),
            Question::Token(request) => Reply::Token(self.token_for(&site, request)),
            Question::LocalBackups => {
                Reply::LocalBackups(self.backups_of().filter(|_| self.settings.backups.is_some()))
            }
        };
        self.commands.push(Command::Reply(id, reply));
    }

    fn acknowledge(&mut self, id: RequestId, site: SiteName, intent: &Arc<Intent>) {
        match self.executes(&site).and_then(|()| self.record.propose(intent, self.witness())) {
            Ok(next) => {
                let yes = Reply::Ack(Ok(next.intent.as_ref().is_some_and(|held| held.sent_by_me)));
                let text = format!("{} (number {})", intent.kind, intent.seq);
                let change = Change::record(next).event("IntentAcknowledged", text);
                let no = After::Refusal(id, site, Reply::Ack(Err(self.no_record())));
                self.write(change.then(Command::Reply(id, yes)).after(no));
            }
            Err(reason) => self.refuse(id, &site, Reply::Ack(Err(reason))),
        }
    }

    fn answer_ballot(&mut self, id: RequestId, site: SiteName, ballot: &Arc<Ballot>) {
        if ballot.epoch > self.record.epoch {
            self.give_up_seed();
        }
        let no = |reason: Reason| Reply::Vote(Box::new(Err(reason)));
        match self.vote(ballot) {
            Ok(next) => {
                let (new, yes) = (next != *self.record, Reply::Vote(Box::new(Ok(next.summary()))));
                let mut change = Change::record(next);
                if new {
                    change =
                        change.event("Voted", format!("for seed {} in epoch {}", ballot.seed, ballot.epoch));
                }
                let no = After::Refusal(id, site, no(self.no_record()));
                self.write(change.then(Command::Reply(id, yes)).after(no));
            }
            Err(reason) => self.refuse(id, &site, no(reason)),
        }
    }

    /// Records the result of an intent.
    fn ended(&mut self, id: RequestId, site: SiteName, resolution: &Resolution) {
        let removes = matches!(resolution.intent.kind, IntentKind::Change(Remove { .. }));
        if self.missing.is_some()
            || !self.accepts_report(&site, removes, "report rejected: result of an intent")
        {
            return self.refuse(id, &site, Reply::Resolved(Ok(false)));
        }
        self.observer.poll_soon();
        let change = Change::record(self.record.resolve(resolution));
        let no = After::Refusal(id, site, Reply::Resolved(Ok(false)));
        self.write(change.then(Command::Reply(id, Reply::Resolved(Ok(true)))).after(no));
    }

    /// Sends a negative reply.
    pub(crate) fn refuse(&mut self, id: RequestId, site: &SiteName, reply: Reply) {
        match &reply {
            Reply::Ack(Err(reason)) => self.refusal_of(site, "intent refused", reason),
            Reply::Vote(vote) if let Err(reason) = vote.as_ref() => {
                self.refusal_of(site, "vote refused", reason);
            }
            _ => {}
        }
        self.commands.push(Command::Reply(id, reply));
    }

    pub(super) fn witness(&self) -> Witness<'_> {
        let own = self.local_spec.as_ref();
        Witness {
            site: &self.names.site,
            record_missing: self.missing.is_some(),
            exception: own.and_then(|own| own.spec.exception.as_ref()),
            lost_members: own.map_or(&[], |own| &own.lost_members),
        }
    }
}
