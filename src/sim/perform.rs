//! Performs the commands of a controller in the simulated world. Reads see the world as it is when they begin.

use quorate_core::controller::{Command, Input, Moment, Note};
use quorate_core::executor::{CallResult, Effect, Outcome};
use quorate_core::id::Term;
use quorate_core::reason::Code;

use crate::agent::Agent;
use crate::etcd::Request;
use crate::faults::{Io, When};
use crate::world::{Event, World};

impl World {
    #[expect(clippy::too_many_lines, reason = "one arm per command")]
    pub(crate) fn perform(&mut self, s: usize, agent: &mut Agent, command: Command) {
        // etcd serves linearizable reads one batch after the other, so each may wait for the one before. A follower
        // asks its leader; the sample of a leader has two such reads, for readiness and for the list.
        let round_trips = match command {
            Command::ProveRole(_) => 2,
            Command::Sample(..) | Command::FindLeader(..) => 4,
            _ => 0,
        };
        let result = match command {
            Command::Sample(slots, adopt) => {
                self.sites[s].polls += 1;
                Input::Sampled(Box::new(self.sample(s, slots, adopt.is_some(), agent.clock(self.now))))
            }
            Command::Probe(target, _) => {
                Input::Probed { member: target.member, rtt_us: self.probe(s, &target) }
            }
            Command::Connect(target, _) => Input::Connected(target.member, self.probe(s, &target).is_some()),
            Command::List(slot) => {
                let list = |(c, at): (usize, _)| Some(self.clusters[c].linearizable_list(at)?.1.clone());
                Input::Listed(self.running(s, &slot).and_then(list))
            }
            Command::TakeOver(leader, to, deadline_ms) => {
                let reached = self.probe(s, &leader).is_some();
                if let Some((c, at)) = self.find_node(leader.cluster, leader.member).filter(|_| reached) {
                    self.note(|| format!("sends MoveLeader({to}) to take over"), Some(s));
                    self.clusters[c].call(at, &Request::MoveLeader(to), deadline_ms, 0);
                }
                Input::SteppedAside(CallResult::Unknown)
            }
            Command::Reach(target, _) => {
                let rtt_us = self.probe(s, &target).filter(|_| self.listens(&target));
                Input::Reached { member: target.member, peer_url: target.peer_url, rtt_us }
            }
            Command::Compare(comparison) => {
                let hashes = self.hashes(s, &comparison);
                if std::mem::take(&mut self.setup.late_write)
                    && let Some((c, at)) = self.leading(s)
                {
                    self.clusters[c].call(at, &Request::Put, 5_000, 0);
                }
                Input::Compared(hashes)
            }
            // The model has no history, and only a scripted alarm of a listed member ends.
            Command::Compact(_, revision) => Input::Compacted(revision, false),
            Command::Disarm(_, alarm) if self.setup.full => Input::Disarmed(alarm, self.disarm()),
            Command::Disarm(_, alarm) => {
                let listed =
                    self.truth.conf.as_ref().is_some_and(|conf| conf.list.get(alarm.member).is_some());
                Input::Disarmed(alarm, self.setup.alarm.take_if(|_| listed).is_some())
            }
            Command::Inspect(version) => Input::Inspected(version.clone(), self.inspect(s, &version)),
            Command::Downgrade(slot, to) => Input::Downgraded(to, self.downgrade(s, &slot, to)),
            Command::SetAuthentication(..) => Input::AuthenticationSet(Ok(false)),
            Command::ProveRole(slot) => {
                let read = |(c, at)| {
                    let (term, list) = self.clusters.get::<usize>(c)?.linearizable_list(at)?;
                    Some(Box::new((self.status(c, at)?, list.clone(), Term(term))))
                };
                let role = self.running(s, &slot).and_then(read);
                Input::Role(role.filter(|_| !self.io(s, agent, Io::Etcd, When::Before)))
            }
            Command::FindLeader(slots, _) => {
                let leader = slots.iter().find_map(|slot| self.leader_of(s, slot));
                Input::Leader(leader.filter(|_| !self.io(s, agent, Io::Etcd, When::Before)))
            }
            Command::Call { slot, call, deadline_ms, not_after_ms } => {
                return self.begin_call(s, agent, slot, call, (deadline_ms, not_after_ms));
            }
            Command::StepAside(slot, to, deadline_ms) => {
                if let Some((c, at)) = self.running(s, &slot) {
                    self.note(|| format!("sends MoveLeader({to}) to step aside"), Some(s));
                    self.clusters[c].call(at, &Request::MoveLeader(to), deadline_ms, 0);
                }
                Input::SteppedAside(CallResult::Unknown)
            }
            Command::Member(action) => Input::Acted(self.act(s, agent, action)),
            Command::Vouch(slot, _, mark) => {
                self.vouched(s, &slot, mark);
                Input::Vouched
            }
            Command::PermitEviction(slot) => Input::EvictionPermitted(self.admit(s, agent, slot)),
            Command::Trust(roots) => {
                self.sites[s].trusts_external = roots.is_some();
                Input::Trusted(Ok(roots.is_some()))
            }
            // The external CA signs whatever reaches it.
            Command::Certify(_, signer, _) => {
                let reached = self.site(&signer).is_some_and(|to| self.links.both(s, to));
                Input::Certified(Ok((usize::from(!reached), None)))
            }
            Command::ReadRoots(slot) => Input::RootsRead(slot.clone(), self.held(s, &slot)),
            Command::Sponsorship(change) => Input::SponsorshipChanged(self.sponsor(s, &change)),
            Command::Sign(id, site, ..) | Command::Sponsor(id, site, ..) => {
                Input::Signed { id, site, chain: Ok(None) }
            }
            Command::Ask { round, site, question, .. } => {
                return self.request(s, agent, &site, round, question);
            }
            Command::Reply(id, reply) => return self.reply(s, agent, id, reply),
            Command::Publish(publication) => return agent.mailbox.publish(publication),
            Command::RequestBackup(revision) => return agent.local_backups.local.refresh(revision),
            Command::Want(wanted) => return agent.local_backups.local.want(wanted),
            Command::Backups(job) => return agent.local_backups.assign(*job),
            Command::AuditBackups => return agent.local_backups.audit_at = 0,
            Command::End => return (agent.dies, agent.ended) = (true, true),
            Command::Note(note) => return self.take_note(s, agent, note),
            Command::Renew | Command::Show | Command::Route => return,
        };
        match round_trips * self.setup.rtt_ms() {
            0 => agent.results.push(result),
            ms => self.schedule(ms, Event::Read(s, agent.boot, Box::new(result))),
        }
    }

    fn take_note(&mut self, s: usize, agent: &mut Agent, note: Note) {
        match note {
            Note::Event(kind, text) => {
                *self.truth.operations.entry(kind).or_default() += 1;
                self.note(|| format!("{kind}: {text}"), Some(s));
            }
            Note::Refusal(reason) => {
                self.count(Code::find(reason).and_then(Code::rule));
                self.note(|| format!("counts {reason}"), Some(s));
            }
            Note::Granted(granted) => self.judge_token(s, agent.boot, granted),
            Note::Rejected(kind, violation) => {
                self.violate("check", format!("the check refused the planned {kind}: {violation}"));
            }
            Note::Moment(.., Moment::Before(effect)) => match *effect {
                Effect::Propose(intent, _) => self.truth.note_proposal(&intent),
                Effect::SendResolution(resolution, _) => agent.announces = Some(resolution),
                Effect::Finish(Outcome::Applied(kind, _)) => self.truth.count_step(kind.name()),
                Effect::Finish(Outcome::Moved(_)) => self.truth.count_step("MoveLeader"),
                Effect::Finish(Outcome::Interrupted(reason)) => {
                    self.note(|| format!("interrupted: {reason}"), Some(s));
                }
                _ => {}
            },
            Note::Moment(.., Moment::ResolveLocal) => {
                agent.announces.take().iter().for_each(|resolution| self.truth.note_resolution(resolution));
            }
            Note::Failed(what, _) => self.note(|| format!("failed: {what}"), Some(s)),
            Note::Warning { message, cause, .. } => self.note(|| format!("{message}: {cause}"), Some(s)),
            Note::Moment(.., Moment::ProposeLocal) | Note::Intent(..) | Note::Succeeded(_) => {}
        }
    }
}
