//! The bootstrap of a federation (docs/internals/agreement.md): performs the moves of [`crate::ballot`].

use std::sync::Arc;

use super::bootstrap_limit;
use super::desired::LocalSpec;
use super::rounds::{Purpose, Replies};
use crate::backup::{earlier, staging};
use crate::ballot::{self, Ballot, BallotMove, Situation, Voter};
use crate::controller::durable::Change;
use crate::controller::{Controller, Note, Question, Reply};
use crate::federation::change::Change::Promote;
use crate::federation::layout::Layout;
use crate::federation::member::{Incarnation, IncarnationState};
use crate::federation::observed::AgedObservation;
use crate::federation::spec::{RestoreMode, RestoreSpec, Spec};
use crate::federation::view::MemberView;
use crate::id::{IncarnationId, MemberId, SiteName, Slot, Uid};
use crate::intent::record::Record;
use crate::intent::{IntentKind, LastChange};
use crate::reason::{Code, Reason, Rule};
use crate::{node, recovery};

/// The time limit for one round of requests.
const ROUND_MS: u64 = 3_000;
/// Time between two rounds: votes also arrive by gossip.
const BALLOT_RETRY_MS: u64 = 500;
/// The time limit for a non-participant to answer whether it has a federation of this name.
const NAMING_MS: u64 = 1_000;
/// How long such an answer is valid.
const NAMED_MS: u64 = 3_000;

/// The pending requests of the coordinator.
#[derive(Debug, Default)]
pub(crate) struct Coordinator {
    again_at: u64,
    /// Local clock since which only a round-trip time is missing.
    measuring_since: Option<u64>,
    /// The non-participants that have a record of this name, and the local clock at their answers.
    named: Option<(Vec<SiteName>, u64)>,
    /// All votes are there: the seed may start.
    pub(crate) may_seed: bool,
    /// What the bootstrap waits for.
    pub(crate) waits: Option<Reason>,
}

/// The last ballot move as a reason, for the status before the bootstrap.
fn waiting(next: &BallotMove) -> Option<Reason> {
    match next {
        BallotMove::Wait(reason) => Some(reason.clone()),
        BallotMove::AskVotes(_, missing) => {
            Some(Reason::new(Code::WaitingForClusters).maybe_site(missing.first()))
        }
        BallotMove::Mint { .. }
        | BallotMove::Seed(_)
        | BallotMove::Adopt(_)
        | BallotMove::Fence
        | BallotMove::SaveAndFence
        | BallotMove::Learn(_)
        | BallotMove::Join(_)
        | BallotMove::Done => None,
    }
}

impl LocalSpec {
    fn situation<'a>(
        &'a self,
        me: &'a SiteName,
        record: &'a Record,
        reachable: &'a [(SiteName, AgedObservation)],
    ) -> Situation<'a> {
        Situation {
            me,
            spec: &self.spec,
            digest: self.digest,
            layout: &self.layout,
            record,
            observations: reachable,
            measuring: false,
        }
    }
}

impl Controller {
    /// One move of the bootstrap.
    pub(crate) fn bootstrap(&mut self) {
        // After a disaster a site may have no data left; the operator decides in spec.restore what happens then.
        if let Some(why) = self.unknown_past().filter(|_| !self.given_up()) {
            self.event("NoRecord", why.clone());
            (self.missing, self.ending.unverified) = (Some(why), self.record.uid.is_none());
            self.start_over();
        } else if let Some(own) = self.local_spec.clone() {
            self.advance_bootstrap(&own);
        } else {
            (self.ballot.waits, self.ballot.may_seed) = (None, false);
        }
    }

    /// What other sites or the local volumes know about this site and its record does not; then that counts as missing.
    fn unknown_past(&self) -> Option<String> {
        if self.record.uid.is_none() && self.record.incarnations.is_empty() && self.listed_here() {
            // A member was added for this site, which requires an acknowledgement of its agent.
            return Some("other sites list a member at this one, but there is no record of it".to_owned());
        }
        if let Some(member) = self.unknown_voter() {
            return Some(format!("etcd lists the voter {member} at this site, but there is no record of it"));
        }
        if let Some(site) = self.rolled_back() {
            return Some(format!(
                "site {site} has seen higher numbers from here than the record contains: it is an old copy"
            ));
        }
        let slot = self.unknown_incarnation()?;
        Some(format!("{slot} has a member that the record does not contain: the record is an old copy"))
    }

    /// A local voter of whose slot the record knows nothing: the site was installed again, and has learned of the
    /// federation from a site without a member list.
    fn unknown_voter(&self) -> Option<MemberId> {
        let view = self.view().filter(|view| view.leader.is_some() && !self.at_rest())?;
        let local = |m: &&MemberView| m.site() == Some(&self.names.site) && !m.external();
        let voter = view.voters().filter(local).find(|m| !self.record.removed.contains(&m.id))?;
        self.record
            .incarnations
            .iter()
            .all(|i| i.state == IncarnationState::Planned && !i.seed)
            .then_some(voter.id)
    }

    /// Performs the next move of the ballot.
    fn advance_bootstrap(&mut self, own: &LocalSpec) {
        let (now, record) = (self.now, self.record.shared());
        let (me, observations) = (self.names.site.clone(), self.tracker.observations(now));
        let patient = |since| now.saturating_sub(since) < ballot::MEASURING_MS;
        let measuring = self.ballot.measuring_since.is_none_or(patient);
        let situation = Situation { measuring, ..own.situation(&me, &record, &observations) };
        let next = self.promotion_waits().map_or_else(|| ballot::next(situation), BallotMove::Wait);
        if matches!(&next, BallotMove::Wait(reason) if reason.code == Code::MeasuringDistance) {
            self.ballot.measuring_since.get_or_insert(now);
        }
        self.ballot.may_seed = matches!(next, BallotMove::Seed(_));
        let before = std::mem::replace(&mut self.ballot.waits, waiting(&next));
        let reported = |now: &Reason| {
            now.rule() == Some(Rule::I20) && before.as_ref().is_none_or(|was| was.code != now.code)
        };
        if let Some(reason) = self.ballot.waits.clone().filter(reported) {
            self.note(Note::Refusal(reason.code.name()));
            self.event(reason.code.name(), reason.to_string());
        }
        if next != BallotMove::SaveAndFence {
            self.backups.last_request = None;
        }
        match next {
            BallotMove::Mint { uid, epoch } => {
                let uid = uid.unwrap_or_else(|| Uid((self.fresh)()));
                let ballot = Arc::new(ballot::mint(situation, uid, epoch));
                // A federation that is restored has its name already.
                if (ballot.restore.is_some() || self.name_is_free(&own.spec)) && self.has_turn() {
                    self.mint(&ballot);
                }
            }
            BallotMove::AskVotes(ballot, sites) => {
                if !self.rounds.asks(Purpose::Votes) && now >= self.ballot.again_at {
                    self.ask(Purpose::Votes, sites, &Question::Vote(ballot), ROUND_MS);
                }
            }
            BallotMove::Seed(ballot) => self.seed(&ballot),
            BallotMove::Adopt(_) => self.finish_adoption(),
            BallotMove::Fence => self.fence(),
            BallotMove::SaveAndFence => match self.back_up_before_rollback() {
                Ok(()) => self.fence(),
                Err(reason) => self.ballot.waits = Some(reason),
            },
            BallotMove::Learn(seeded) => {
                let (next, cluster, member) = (ballot::learn(&record, seeded), seeded.cluster, seeded.member);
                let adopt = next.effective.as_ref().and_then(|effective| effective.spec.adopt.as_ref());
                let text = match adopt {
                    Some(adopt) => format!("cluster {cluster} was adopted by {}", adopt.cluster),
                    None => format!("cluster {cluster} was bootstrapped with member {member}"),
                };
                if next != *record {
                    self.write(Change::record(next).event("Seeded", text));
                }
            }
            BallotMove::Join(joining) => {
                // With the former sites: they may have all the voters, and their messages would be ignored otherwise.
                let joined = ballot::join(&record, joining, own.digest, &own.spec);
                let former = |next: Record, (_, reported): &(SiteName, AgedObservation)| {
                    next.catch_up_former(&reported.observation.record).unwrap_or(next)
                };
                let next = observations.iter().fold(joined, former);
                let text = format!("bound to federation {} of epoch {}", joining.uid, next.epoch);
                self.write(Change::record(next).event("Joined", text));
            }
            BallotMove::Wait(_) | BallotMove::Done => {}
        }
    }

    /// Whether the local CR requests a restore, and no site has seen this one vote for it: a lost record is obsolete.
    pub(super) fn given_up(&self) -> bool {
        let wanted = self.local_spec.as_ref().and_then(|own| recovery::wanted(&self.record, &own.spec));
        // Unknown data may be the most recent ones: their site has to report them, unless the spec names it as lost.
        let kept =
            |restore: &RestoreSpec| restore.mode == RestoreMode::Survivors && !self.facts.reports.is_empty();
        let wanted = wanted.filter(|restore| !kept(restore));
        let forgotten = self.record.uid.is_none() || self.missing.is_some();
        wanted.is_some_and(|restore| forgotten && self.tracker.seen_record().0 < restore.confirm.epoch)
    }

    /// Permanently stops a local member of the old epoch; its directory is archived later.
    pub(super) fn fence(&mut self) {
        let alive =
            |i: &&Incarnation| (IncarnationState::Added..IncarnationState::Removed).contains(&i.state);
        let Some(i) = self.record.incarnations.iter().find(alive) else { return self.archive_lost() };
        let next = node::with(&self.record, i.id, |i| i.state = IncarnationState::Removed);
        let barred = Incarnation { state: IncarnationState::Removed, ..i.clone() };
        let member = i.member.map_or_default(|member| format!("member {member}"));
        let text = format!("{}: {member} of epoch {} never runs again; its data are kept", i.slot, i.epoch);
        self.write(Change::record(next).mark(&barred).event("Fenced", text));
    }

    /// The seed that was started but never recorded as seeded, unless it is archived.
    pub(crate) fn interrupted_seed(&self) -> Option<(IncarnationId, Slot)> {
        let interrupted = |i: &&Incarnation| i.seed && i.state > IncarnationState::Planned && !i.archived;
        let seed = self.record.incarnations.iter().find(interrupted)?;
        self.record.seeded.is_none().then(|| (seed.id, seed.slot.clone()))
    }

    /// The slot of a started incarnation of this federation and epoch that the record does not contain.
    fn unknown_incarnation(&self) -> Option<Slot> {
        self.record.uid?;
        let unknown = |i: &Incarnation| {
            i.epoch == self.record.epoch && i.state.may_have_run() && self.record.incarnation(i.id).is_none()
        };
        self.facts
            .reports
            .iter()
            .find(|r| r.incarnation.as_ref().is_some_and(unknown))
            .map(|r| r.slot.clone())
    }

    /// The checks of this site before it votes.
    pub(super) fn vote(&self, ballot: &Arc<Ballot>) -> Result<Record, Reason> {
        let voter = Voter {
            site: &self.names.site,
            digest: self.local_spec.as_ref().map(|own| own.digest),
            record_missing: self.missing.is_some(),
            foreign_data: false,
            unarchived_seed: self.interrupted_seed().is_some(),
        };
        let next = ballot::vote(&self.record, ballot, voter)?;
        // The coordinator may be an older agent, or have an older report of this site.
        if let Some(own) = self.local_spec.as_ref().filter(|_| self.record.vote != next.vote) {
            let (me, observations) = (&self.names.site, self.tracker.observations(self.now));
            earlier::permits_empty(own.situation(me, &self.record, &observations), std::slice::from_ref(me))?;
        }
        Ok(next)
    }

    /// Whether no other agent of the mesh has a federation of this name, including those that the local spec does not
    /// name: a federation may be moving here, and its new sites may have the spec before the old ones. An agent that
    /// does not answer is ignored, unless it has published such a federation to this one.
    fn name_is_free(&mut self, spec: &Spec) -> bool {
        let now = self.now;
        match &self.ballot.named {
            Some((taken, at)) if now.saturating_sub(*at) < NAMED_MS => {
                let Some(site) = taken.first() else { return true };
                self.ballot.waits = Some(Reason::new(Code::NameTaken).site(site));
                return false;
            }
            _ if self.rounds.asks(Purpose::Name) => return false,
            _ => {}
        }
        let mesh = self.facts.mesh.iter().map(|(site, _)| site);
        let outside: Vec<SiteName> = mesh.filter(|site| !spec.has_site(site)).cloned().collect();
        if outside.is_empty() {
            return true;
        }
        self.ask(Purpose::Name, outside, &Question::NameTaken, NAMING_MS);
        false
    }

    pub(super) fn named(&mut self, replies: &Replies) {
        let answer = |site: &SiteName| {
            replies.iter().find_map(|(name, reply)| match reply {
                Ok(Reply::NameTaken(taken)) if name == site => Some(*taken),
                _ => None,
            })
        };
        let mesh = self.facts.mesh.iter().map(|(site, _)| site);
        let taken = mesh.filter(|site| answer(site).unwrap_or_else(|| self.arrivals.bound(site)));
        let mut taken: Vec<SiteName> = taken.cloned().collect();
        taken.sort();
        self.ballot.named = Some((taken, self.now));
    }

    /// Whether this bootstrap may start beside those in progress.
    fn has_turn(&mut self) -> bool {
        let turn = self.settings.bootstrap_limit.enter(&self.names.federation, self.now);
        if !turn {
            let at_once = u64::try_from(bootstrap_limit::AT_ONCE).unwrap_or_default();
            self.ballot.waits = Some(Reason::new(Code::BirthsUnderway).numbers(at_once, at_once));
        }
        turn
    }

    /// Whether record and member list show that this site has proposed the etcd, and that it never had all its voters.
    pub(super) fn began_unfinished_bootstrap(&self) -> bool {
        let Record { vote, seeded, effective, changed, removed, .. } = &*self.record;
        let own = |ballot: &&Ballot| ballot.sites.first() == Some(&self.names.site);
        let Some(ballot) = vote.as_deref().filter(own) else { return false };
        if seeded.is_none() {
            return true;
        }
        let same_spec = effective.as_ref().is_some_and(|effective| effective.digest == ballot.spec_digest);
        if !same_spec || !removed.is_empty() || ballot.spec.adopt.is_some() {
            return false;
        }
        let desired = self.layout().map_or_default(Layout::voters);
        if let Some(view) = self.view().filter(|view| view.list.is_some()) {
            return view.voters().count() < desired;
        }
        // Only the member list tells the last promotion from the others.
        let promoted = |last: &LastChange| matches!(last.kind, IntentKind::Change(Promote { .. }));
        desired > 1 && !changed.as_deref().is_some_and(promoted)
    }

    fn mint(&mut self, ballot: &Arc<Ballot>) {
        // No other site asks the coordinator for its vote.
        self.give_up_seed();
        match self.vote(ballot) {
            Ok(next) => {
                let Ballot { uid, epoch, seed, timing, .. } = ballot.as_ref();
                let timing = timing.map_or_default(|timing| format!(", {timing}"));
                let text = format!("uid {uid}, epoch {epoch}, seed {seed}{timing}");
                self.write(Change::record(next).event("BallotMinted", text));
            }
            Err(reason) => self.ballot.waits = Some(reason),
        }
    }

    pub(super) fn voted(&mut self, replies: Replies) {
        self.ballot.again_at = self.now + BALLOT_RETRY_MS;
        for (site, reply) in replies {
            let vote = match reply {
                Ok(Reply::Vote(vote)) => *vote,
                Ok(_) => continue,
                Err(reason) => Err(reason),
            };
            match vote {
                Ok(summary) => {
                    // The same as by gossip, but sooner.
                    let Some(old) = self.tracker.observation(&site) else { continue };
                    let mut observation = (**old).clone();
                    observation.record = Arc::new(summary);
                    self.tracker.receive(Arc::new(observation), 0, self.now);
                    self.ballot.again_at = self.now;
                }
                Err(reason) => self.refusal_of(&site, "site did not vote", &reason),
            }
        }
    }

    /// All votes are there: plans the seed's incarnation, once.
    fn seed(&mut self, ballot: &Ballot) {
        self.ballot.waits = self.origin(ballot).err();
        let planned = node::current(&self.record, &ballot.seed);
        if planned.is_some_and(|i| i.seed || i.state > IncarnationState::Planned) {
            return;
        }
        let mut next = Record::clone(&self.record);
        // A planned incarnation was never started.
        next.incarnations.retain(|i| i.slot != ballot.seed || i.state != IncarnationState::Planned);
        let seed = node::planned(&next, &ballot.seed, IncarnationId((self.fresh)()), true);
        next.incarnations.push(seed);
        let sites = crate::condition::names(ballot.sites.iter());
        let data = staging::result(self.facts.backups.as_ref(), ballot.spec_digest)
            .map(|data| format!(" with {}", data.text));
        let text = format!("all of {sites} voted; {} starts{}", ballot.seed, data.unwrap_or_default());
        self.write(Change::record(next).event("Seeding", text));
    }
}
