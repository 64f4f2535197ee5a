//! The bootstrap of a federation (docs/design/agreement.md): performs the moves of [`quorate_core::ballot`].

use std::sync::Arc;
use std::time::Duration;

use quorate_core::ballot::{self, Ballot, BallotMove, Situation, Voter};
use quorate_core::federation::member::{Incarnation, IncarnationState};
use quorate_core::federation::observed::RecordSummary;
use quorate_core::federation::spec::{RestoreMode, RestoreSpec, Spec};
use quorate_core::id::{Epoch, IncarnationId, SiteName, Slot, Uid};
use quorate_core::node;
use quorate_core::reason::{Code, Reason};
use quorate_core::recovery;

use super::{Answers, Event, Federation, OwnSpec, waiting};
use crate::births;
use crate::ports::{Peers as _, Runtime as _, World};

/// The time limit for one round of requests.
const ROUND: Duration = Duration::from_secs(3);
/// Between two rounds: votes also arrive by gossip.
const AGAIN_MS: u64 = 500;
/// The time limit for a non-participant to answer whether it has a federation of this name.
const NAMING: Duration = Duration::from_secs(1);
/// How long such an answer is valid.
const NAMED_MS: u64 = 3_000;

/// The pending requests of the coordinator.
#[derive(Debug, Default)]
pub(super) struct Asking {
    asked: bool,
    again_at: u64,
    /// Local clock since which only a round-trip time is missing.
    measuring_since: Option<u64>,
    /// The non-participants that have a record of this name, and the local clock at their answers.
    named: Option<(Vec<SiteName>, u64)>,
    naming: bool,
    /// What the bootstrap waits for.
    pub(super) waits: Option<Reason>,
}

impl<W: World> Federation<W> {
    /// One move of the bootstrap; true if the record changed.
    pub(super) async fn born(&mut self) -> bool {
        // After a disaster a site may have no data left; the operator decides in spec.restore what happens then.
        if !self.given_up() && self.unknown_past() {
            return true;
        }
        let Some(own) = self.own.clone() else {
            self.ballot.waits = None;
            self.last.may_seed = false;
            return false;
        };
        self.towards_birth(&own).await
    }

    /// Whether other sites know more about this site than its record does; then the record counts as missing.
    fn unknown_past(&mut self) -> bool {
        if self.record.uid.is_none() && self.record.incarnations.is_empty() && self.listed_here() {
            // A member was added for this site, which requires an acknowledgement of its agent.
            let why = "other sites list a member at this one, but there is no record of it";
            self.event("NoRecord", why.to_owned());
            self.missing = Some(why.to_owned());
            return true;
        }
        if let Some(site) = self.rolled_back() {
            let why = format!(
                "site {site} has seen higher numbers from here than the record contains: it is an old copy"
            );
            self.event("NoRecord", why.clone());
            self.missing = Some(why);
            return true;
        }
        if let Some(slot) = self.unknown_life() {
            let why =
                format!("{slot} has a member that the record does not contain: the record is an old copy");
            self.event("NoRecord", why.clone());
            self.missing = Some(why);
            return true;
        }
        false
    }

    /// Performs the next move of the ballot.
    async fn towards_birth(&mut self, own: &OwnSpec) -> bool {
        let now = self.now();
        let heard = self.tracker.heard(now);
        let patient = |since| now.saturating_sub(since) < ballot::MEASURING_MS;
        let situation = Situation {
            me: &self.names.site,
            spec: &own.spec,
            digest: own.digest,
            layout: &own.layout,
            record: &self.record,
            heard: &heard,
            measuring: self.ballot.measuring_since.is_none_or(patient),
        };
        let next = ballot::next(situation);
        if matches!(&next, BallotMove::Wait(reason) if reason.code == Code::MeasuringDistance) {
            self.ballot.measuring_since.get_or_insert(now);
        }
        self.last.may_seed = matches!(next, BallotMove::Seed(_));
        self.ballot.waits = waiting(&next);
        match next {
            BallotMove::Mint { uid, epoch } => {
                let uid = uid.unwrap_or_else(|| Uid(self.fresh()));
                let ballot = Arc::new(ballot::mint(situation, uid, epoch));
                // A federation that is restored has its name already.
                let free = ballot.restore.is_some() || self.name_is_free(&own.spec);
                free && self.has_turn() && self.mint(&ballot).await
            }
            BallotMove::AskVotes(ballot, sites) => {
                self.ask_votes(ballot, sites);
                false
            }
            BallotMove::Seed(ballot) => self.seed(&ballot).await,
            BallotMove::Adopt(_) => self.take_over().await,
            BallotMove::Fence => self.fence().await,
            BallotMove::Learn(seeded) => {
                let next = ballot::learn(&self.record, seeded);
                let changed = next != self.record;
                changed && self.persist(next).await && {
                    let (cluster, member) = (seeded.cluster, seeded.member);
                    let text = match self.adopts() {
                        Some(adopt) => format!("cluster {cluster} was adopted by {}", adopt.cluster),
                        None => format!("cluster {cluster} was bootstrapped with member {member}"),
                    };
                    self.event("Seeded", text);
                    true
                }
            }
            BallotMove::Join(joining) => {
                let next = ballot::join(&self.record, joining, own.digest, &own.spec);
                let joined = self.persist(next).await;
                if joined {
                    self.event(
                        "Joined",
                        format!("bound to federation {} of epoch {}", joining.uid, self.record.epoch),
                    );
                }
                joined
            }
            BallotMove::Wait(_) | BallotMove::Done => false,
        }
    }

    /// Whether the local CR requests a restore, and no site has seen this one vote for it: a lost record is obsolete.
    pub(super) fn given_up(&self) -> bool {
        let wanted = self.own.as_ref().and_then(|own| recovery::wanted(&self.record, &own.spec));
        // Unknown data may be the most recent ones: their site has to report them, unless the spec names it as lost.
        let kept = |restore: &RestoreSpec| {
            restore.mode == RestoreMode::Survivors && !self.ports.runtime.reports().is_empty()
        };
        let wanted = wanted.filter(|restore| !kept(restore));
        let forgotten = self.record.uid.is_none() || self.missing.is_some();
        wanted.is_some_and(|restore| forgotten && self.tracker.seen_record().0 < restore.confirm.epoch)
    }

    /// Permanently stops a local member of the old epoch; its directory is archived later. True if the record changed.
    async fn fence(&mut self) -> bool {
        let alive =
            |i: &&Incarnation| (IncarnationState::Added..IncarnationState::Removed).contains(&i.state);
        let Some(i) = self.record.incarnations.iter().find(alive).cloned() else { return false };
        let next = node::with(&self.record, i.id, |i| i.state = IncarnationState::Removed);
        let barred = Incarnation { state: IncarnationState::Removed, ..i.clone() };
        let fenced = self.mark_outside(&barred).await && self.persist(next).await;
        if fenced {
            let member = i.member.map(|member| format!("member {member}")).unwrap_or_default();
            let text =
                format!("{}: {member} of epoch {} never runs again; its data are kept", i.slot, i.epoch);
            self.event("Fenced", text);
        }
        fenced
    }

    /// The seed that was started but never recorded as seeded, unless it is archived.
    pub(super) fn interrupted_seed(&self) -> Option<(IncarnationId, Slot)> {
        let interrupted = |i: &&Incarnation| i.seed && i.state > IncarnationState::Planned && !i.archived;
        let seed = self.record.incarnations.iter().find(interrupted)?;
        self.record.seeded.is_none().then(|| (seed.id, seed.slot.clone()))
    }

    /// The slot of a started incarnation of this federation and epoch that the record does not contain.
    fn unknown_life(&self) -> Option<Slot> {
        self.record.uid?;
        let reports = self.ports.runtime.reports();
        let unknown = |i: &Incarnation| {
            i.epoch == self.record.epoch
                && i.state.may_have_run()
                && !self.record.incarnations.iter().any(|known| known.id == i.id)
        };
        reports.iter().find(|r| r.incarnation.as_ref().is_some_and(unknown)).map(|r| r.slot.clone())
    }

    /// The checks of this site before it votes.
    pub(super) fn vote(&self, ballot: &Arc<Ballot>) -> Result<quorate_core::intent::record::Record, Reason> {
        let voter = Voter {
            site: &self.names.site,
            digest: self.own.as_ref().map(|own| own.digest),
            record_missing: self.missing.is_some(),
            foreign_data: false,
            unarchived_seed: self.interrupted_seed().is_some(),
        };
        ballot::vote(&self.record, ballot, voter)
    }

    /// Whether no other agent of the mesh has a federation of this name, including those that the local spec does not
    /// name: a federation may be moving here, and its new sites may have the spec before the old ones. Agents that do
    /// not answer are ignored.
    fn name_is_free(&mut self, spec: &Spec) -> bool {
        let now = self.now();
        match &self.ballot.named {
            Some((taken, at)) if now.saturating_sub(*at) < NAMED_MS => {
                let Some(site) = taken.first() else { return true };
                self.ballot.waits = Some(Reason::new(Code::NameTaken).site(site));
                return false;
            }
            _ if self.ballot.naming => return false,
            _ => {}
        }
        let outside: Vec<SiteName> =
            self.ports.peers.mesh().into_iter().filter(|site| !spec.has_site(site)).collect();
        if outside.is_empty() {
            return true;
        }
        self.ballot.naming = true;
        let (peers, from) = (Arc::clone(&self.ports.peers), self.sender());
        self.spawn(async move {
            let ask = |site: SiteName| {
                let peers = &peers;
                async move {
                    let taken = tokio::time::timeout(NAMING, peers.name_taken(&site, from)).await;
                    (taken == Ok(Some(true))).then_some(site)
                }
            };
            let taken = futures::future::join_all(outside.into_iter().map(ask)).await;
            Event::Named(taken.into_iter().flatten().collect())
        });
        false
    }

    pub(super) fn named(&mut self, taken: Vec<SiteName>) {
        self.ballot.naming = false;
        self.ballot.named = Some((taken, self.now()));
    }

    /// Whether this bootstrap may start beside those in progress.
    fn has_turn(&mut self) -> bool {
        let turn = self.settings.births.enter(&self.names.federation, self.now());
        if !turn {
            let at_once = u64::try_from(births::AT_ONCE).unwrap_or_default();
            self.ballot.waits = Some(Reason::new(Code::BirthsUnderway).numbers(at_once, at_once));
        }
        turn
    }

    async fn mint(&mut self, ballot: &Arc<Ballot>) -> bool {
        match self.vote(ballot) {
            Ok(next) => {
                let minted = self.persist(next).await;
                if minted {
                    let Ballot { uid, epoch, seed, timing, .. } = ballot.as_ref();
                    let timing = timing.map(|timing| format!(", {timing}")).unwrap_or_default();
                    let text = format!("uid {uid}, epoch {epoch}, seed {seed}{timing}");
                    self.event("BallotMinted", text);
                }
                minted
            }
            Err(reason) => {
                self.ballot.waits = Some(reason);
                false
            }
        }
    }

    fn ask_votes(&mut self, ballot: Arc<Ballot>, sites: Vec<SiteName>) {
        let now = self.now();
        if self.ballot.asked || now < self.ballot.again_at {
            return;
        }
        self.ballot.asked = true;
        let (peers, from) = (Arc::clone(&self.ports.peers), self.sender());
        self.spawn(async move {
            let ask = |site: SiteName| {
                let (peers, ballot) = (&peers, &ballot);
                async move {
                    let vote = tokio::time::timeout(ROUND, peers.vote(&site, from, ballot)).await;
                    Some((site, vote.ok()?))
                }
            };
            let replies = futures::future::join_all(sites.into_iter().map(ask)).await;
            Event::Voted(replies.into_iter().flatten().collect())
        });
    }

    pub(super) fn voted(&mut self, replies: Answers<Result<RecordSummary, Reason>>) {
        let now = self.now();
        self.ballot.asked = false;
        self.ballot.again_at = now + AGAIN_MS;
        for (site, reply) in replies {
            match reply {
                Ok(summary) => {
                    // The same as by gossip, but sooner.
                    let Some(old) = self.tracker.observation(&site) else { continue };
                    let mut observation = (**old).clone();
                    observation.record = Arc::new(summary);
                    self.tracker.hear(Arc::new(observation), 0, now);
                    self.ballot.again_at = now;
                }
                Err(reason) => {
                    self.metrics.refused(reason.code.name());
                    if self.repeats.is_new(format!("no vote of {site}: {reason}")) {
                        tracing::warn!(federation = %self.names.federation, site = %site, %reason, "site did not vote");
                    }
                }
            }
        }
    }

    /// All votes are there: plans the seed's incarnation, once.
    async fn seed(&mut self, ballot: &Ballot) -> bool {
        let planned = node::current(&self.record, &ballot.seed);
        if planned.is_some_and(|i| i.seed || i.state > IncarnationState::Planned) {
            return false;
        }
        let id = IncarnationId(self.fresh());
        let mut next = self.record.clone();
        // A planned incarnation was never started.
        next.incarnations.retain(|i| i.slot != ballot.seed || i.state != IncarnationState::Planned);
        let seed = node::planned(&next, &ballot.seed, id, true);
        next.incarnations.push(seed);
        let persisted = self.persist(next).await;
        if persisted {
            self.event("Seeding", format!("all of {} voted; {} starts", sites(&ballot.sites), ballot.seed));
        }
        persisted
    }

    /// The epoch, for logs.
    pub(super) fn epoch(&self) -> Epoch {
        self.record.epoch
    }
}

fn sites(names: &[SiteName]) -> String {
    quorate_core::condition::names(names.iter())
}
