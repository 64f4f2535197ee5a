//! Planned restarts and evictions of local members. This agent requests the one token from the executor, and grants it
//! as executor (docs/internals/rules.md). The decisions are made in [`crate::restart`] and
//! [`crate::restart::token`].

use crate::controller::agree::rounds::{Purpose as Round, Replies};
use crate::controller::members::local::OnSuccess;
use crate::controller::{Action, Command, Controller, Failure, Granted, Note, Question, Reply};
use crate::federation::member::{EtcdOptions, Incarnation, MemberReport, Process};
use crate::id::{MemberId, SiteName, Slot};
use crate::membership::step::Decision;
use crate::reason::{Code, Reason};
use crate::restart::spare::{self, EvictionTurn};
use crate::restart::token::{self, TokenGrant, TokenRequest, Tokens};
use crate::restart::{self, Cause, Restart, SiteCause, upgrade};

/// Delay after a refused request for the token: what blocks a restart takes seconds to pass.
const TOKEN_RETRY_MS: u64 = 2_000;
/// Delay after the token was refused for an autoscaler's turn, for which no host waits.
const SPARE_RETRY_MS: u64 = 60_000;
/// Delay after a permission that the host did not use, as on a node that stays cordoned: long enough for the token to expire,
/// so that membership steps and other members get their turn.
const UNUSED_RETRY_MS: u64 = 2 * token::TOKEN_MS;
/// Delay after the permission to evict could not be revoked.
const REVOKE_RETRY_MS: u64 = 1_000;
/// How long the executor may take to answer.
const REPLY_TIMEOUT_MS: u64 = 6_000;
/// The change of what the host may evict, as logs name it.
const ADMIT: &str = "admit";

/// The state of planned restarts and evictions.
#[derive(Debug, Default)]
pub(crate) struct Restarts {
    /// The tokens that this agent grants as executor.
    pub(crate) tokens: Tokens,
    /// The restarts that are due, as of the last view.
    pub(crate) queue: Vec<Restart>,
    asked: Option<Box<PendingToken>>,
    again_at: u64,
    /// A host that has not used its permission waits until then.
    unused_until: u64,
    /// No turn of a local member is requested before this.
    spare_at: u64,
    /// The number of the last turn in which a local member was evicted: one eviction per turn.
    used: Option<u64>,
    /// Why the local member is not restarted yet.
    pub(crate) refused: Option<Reason>,
    evictable: Evictable,
    /// The change of what the host may evict that is in progress.
    changing: Option<Changing>,
    revoke_at: u64,
    /// Local clock since which any local pod is outdated.
    outdated_since: Option<u64>,
}

/// What the host may evict, as far as known.
#[derive(Debug, Default, PartialEq, Eq)]
enum Evictable {
    /// A permission of an earlier agent may still be valid.
    #[default]
    Unsure,
    /// Nothing.
    Nothing,
    /// The member of this slot until then, local clock.
    Admitted(Slot, u64),
    /// The member of this slot in this turn, while the federation can spare it. Its host has not asked for it yet.
    Offered(Slot, EvictionTurn),
}

#[derive(Debug, PartialEq, Eq)]
enum Changing {
    Permits,
    Revokes,
    /// The revocation has to be repeated: a permission may be valid afterwards.
    RevokesInVain,
}

impl Restarts {
    /// Whether nothing is requested, and nothing permitted that would have to be revoked within seconds.
    pub(crate) fn is_idle(&self, reconciled_at: u64) -> bool {
        self.asked.is_none()
            // The pod of the leader enters the queue between two reconciles.
            && self.outdated_since.is_none_or(|since| restart::joins_queue(true, reconciled_at.saturating_sub(since)))
            && self.changing.is_none()
            && self.refused.is_none()
            && self.unused_until == 0
            && matches!(self.evictable, Evictable::Nothing | Evictable::Offered(..))
    }

    /// The permission may have been changed outside quorate: it is revoked once more.
    pub(crate) fn distrust(&mut self) {
        if matches!(self.evictable, Evictable::Nothing | Evictable::Offered(..)) {
            self.evictable = Evictable::Unsure;
        }
        if self.changing == Some(Changing::Revokes) {
            self.changing = Some(Changing::RevokesInVain);
        }
    }

    /// Takes the executor's answer.
    pub(crate) fn answered(&mut self, mut replies: Replies) {
        let Some(asked) = &mut self.asked else { return };
        asked.answer = Some(match replies.pop() {
            Some((_, Ok(Reply::Token(answer)))) => answer,
            Some((_, Err(reason))) => Err(reason),
            _ => Err(Code::ExecutorUnavailable.into()),
        });
    }

    /// Whether the host may evict the member of a slot because it has asked for it.
    fn permits_eviction(&self, slot: &Slot) -> bool {
        matches!(&self.evictable, Evictable::Admitted(admitted, _) if admitted == slot)
    }
}

/// A running local member that is to be interrupted.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Due {
    incarnation: Incarnation,
    member: MemberId,
    purpose: Purpose,
    /// It is only permitted in a maintenance window.
    windowed: bool,
}

/// The purpose of the interruption.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Purpose {
    /// It runs with other options than it should.
    Options {
        /// The options that it has.
        from: Box<EtcdOptions>,
        /// The options that it gets.
        to: Box<EtcdOptions>,
    },
    /// Its database has many free pages.
    Defragment,
    /// It has to read its CA roots again.
    Roots,
    /// Its host wants to evict it for a while.
    Leave,
    /// It is its turn to be evicted, should its host want to.
    Spare(EvictionTurn),
}

/// A request for the token.
#[derive(Debug)]
struct PendingToken {
    due: Due,
    at: u64,
    answer: Option<Result<TokenGrant, Reason>>,
}

impl Controller {
    /// Whether the host may evict the member of a slot.
    pub(crate) fn admits(&self, slot: &Slot) -> bool {
        match &self.restarts.evictable {
            Evictable::Nothing => false,
            // With turns it is likely that an earlier agent has left a permission.
            Evictable::Unsure => self.facts.autoscaled,
            Evictable::Admitted(admitted, _) | Evictable::Offered(admitted, _) => admitted == slot,
        }
    }

    /// Whether it is the turn of a local member to be evicted. An agent that stops has to revoke that: nothing would end
    /// the turn if another member failed.
    pub const fn offers_eviction(&self) -> bool {
        matches!(self.restarts.evictable, Evictable::Offered(..))
    }

    /// Restarts a local member with the options that it should have, or lets its host evict it, once permitted.
    pub(crate) fn restart_or_evict(&mut self) {
        let since = self.restarts.outdated_since.unwrap_or(self.now);
        self.restarts.outdated_since = (!self.facts.outdated.is_empty()).then_some(since);
        if self.now >= self.restarts.unused_until {
            self.restarts.unused_until = 0;
        }
        if self.restarts.changing.is_none() {
            self.revoke_eviction();
        }
        if self.restarts.changing.is_some() {
            return;
        }
        if self.restarts.asked.is_none() && !self.local.active() && self.now >= self.restarts.again_at {
            self.ask_for_token();
        }
        if let Some(asked) = self.restarts.asked.take_if(|asked| asked.answer.is_some())
            && let PendingToken { due, at, answer: Some(answer) } = *asked
        {
            self.token_answered(due, at, answer);
        }
    }

    fn ask_for_token(&mut self) {
        let Some((due, view)) = self.due().zip(self.last.view.clone()) else {
            self.restarts.refused = None;
            return;
        };
        let (spare, windowed) = (matches!(due.purpose, Purpose::Spare(_)), due.windowed);
        let request = TokenRequest { member: due.member, spare, windowed };
        let answer = match view.leader.and_then(|id| view.site_of(id)) {
            _ if view.own_leads => Some(self.grant_token(request)),
            Some(executor) => {
                self.ask(Round::Token, vec![executor.clone()], &Question::Token(request), REPLY_TIMEOUT_MS);
                None
            }
            None => return self.refuse_restart(Code::ExecutorUnavailable.into()),
        };
        self.restarts.asked = Some(Box::new(PendingToken { due, at: self.now, answer }));
    }

    /// The local member that is to be interrupted next.
    fn due(&self) -> Option<Due> {
        restart::head(&self.restarts.queue).and_then(|next| self.local_restart(next)).or_else(|| self.spare())
    }

    /// What an entry of the queue means here, if its member is a local one. The leader waits until it is no longer leader,
    /// unless it is the only voter.
    fn local_restart(&self, next: &Restart) -> Option<Due> {
        let (view, member) = (self.view()?, next.member);
        let own =
            self.record.incarnations.iter().find(|i| i.member == Some(member) && i.state.may_have_run());
        let i = own.filter(|_| view.leader != Some(member) || view.voters().count() == 1)?;
        let here = |r: &&MemberReport| {
            r.slot == i.slot
                && r.process == Process::Running
                && r.incarnation.as_ref().is_some_and(|there| there.id == i.id)
        };
        let from = self.facts.reports.iter().find(here)?.options.as_ref()?;
        let to = self.options_after(next, &i.slot, from)?;
        let (purpose, urgent) = match (next.cause, self.site_cause(&i.slot, Some(from))) {
            (Cause::Site, Some(SiteCause::Eviction { urgent })) => {
                ((!self.restarts.permits_eviction(&i.slot)).then_some(Purpose::Leave)?, urgent)
            }
            (Cause::Defragmentation, _) => (Purpose::Defragment, next.urgent),
            // Any restart reads the roots.
            _ if to != *from => {
                let options = Purpose::Options { from: Box::new(from.clone()), to: Box::new(to) };
                (self.served_is_stored().then_some(options)?, next.urgent)
            }
            (Cause::Site, Some(SiteCause::Roots { urgent })) => (Purpose::Roots, urgent),
            (Cause::Site | Cause::Version | Cause::Options, _) => return None,
        };
        Some(Due { incarnation: i.clone(), member, purpose, windowed: self.opening.is_some() && !urgent })
    }

    /// The options of a local voter after a restart. Another minor goes alone, so that a failure has one cause; any other
    /// restart brings the options that are due.
    fn options_after(&self, next: &Restart, slot: &Slot, from: &EtcdOptions) -> Option<EtcdOptions> {
        let (view, effective, serving) = (self.view()?, self.options()?, self.facts.serving(slot)?);
        let patch = upgrade::minor(&effective.version) == upgrade::minor(&from.version);
        let due =
            |r: &Restart| r.member == next.member && r.cause == Cause::Options && r.blocked_by.is_none();
        let brings = if next.cause == Cause::Version { patch } else { self.restarts.queue.iter().any(due) };
        let mut to = from.clone();
        if brings {
            to = token::options_for(view, next.member, from, &effective.beside(from));
        }
        if next.cause == Cause::Version {
            to.version = effective.version;
        }
        to.peer_ports.clone_from(&serving.ports);
        if self.lacks_roots(slot, from) {
            to.trusts.clone_from(&serving.trusts);
        }
        Some(to)
    }

    /// Why this site wants a restart of the member of a slot. `options` are those of its running etcd.
    pub(crate) fn site_cause(&self, slot: &Slot, options: Option<&EtcdOptions>) -> Option<SiteCause> {
        let roots = || self.rereads_roots(slot, options).map(|urgent| SiteCause::Roots { urgent });
        let ports =
            options.zip(self.facts.serving(slot)).filter(|(own, serving)| own.peer_ports != serving.ports);
        self.eviction(slot).or_else(roots).or_else(|| ports.map(|_| SiteCause::PeerPorts))
    }

    /// Set if the host waits for the permission to stop the member of a slot.
    fn eviction(&self, slot: &Slot) -> Option<SiteCause> {
        let leader = self.view().and_then(|view| view.member(view.leader?)?.slot.as_ref());
        let outdated_ms = self.restarts.outdated_since.map_or(0, |since| self.now.saturating_sub(since));
        let outdated = self.facts.outdated.contains(slot)
            && self.last.closed.is_none()
            && restart::joins_queue(leader == Some(slot), outdated_ms);
        let urgent = self.facts.leaving.contains(slot);
        (self.now >= self.restarts.unused_until && (urgent || outdated))
            .then_some(SiteCause::Eviction { urgent })
    }

    /// Whether planned work may interrupt a member now, by the local clock.
    pub(super) fn window(&self) -> Result<(), Reason> {
        self.last.closed.clone().map_or(Ok(()), Err)
    }

    /// Whose turn it is to be evicted without a request, if an autoscaler needs that and the federation is idle.
    fn turn_of(&self) -> Option<EvictionTurn> {
        let view = self.last.view.as_ref().filter(|_| self.facts.autoscaled && !self.is_active())?;
        spare::turn(view, &self.options()?, self.facts.unix_s)
    }

    /// The local member whose turn it is, unless it is leader.
    fn spare(&self) -> Option<Due> {
        let idle = self.restarts.evictable == Evictable::Nothing && self.now >= self.restarts.spare_at;
        let turn = self.turn_of().filter(|turn| idle && self.restarts.used != Some(turn.number))?;
        let leads = self.last.view.as_ref().is_some_and(|view| view.leader == Some(turn.member));
        let own = self.record.incarnations.iter().find(|i| i.member == Some(turn.member) && !leads);
        // The host would use the turn for work that waits for a window.
        let own = own.filter(|own| !self.facts.outdated.contains(&own.slot))?;
        Some(Due {
            incarnation: own.clone(),
            member: turn.member,
            purpose: Purpose::Spare(turn),
            windowed: false,
        })
    }

    /// Handles the executor's answer to a request for the token.
    fn token_answered(&mut self, due: Due, asked_at: u64, answer: Result<TokenGrant, Reason>) {
        match answer {
            Ok(TokenGrant { begin_ms, .. }) => {
                let late = self.now.saturating_sub(asked_at) >= begin_ms;
                // The situation may have changed since the request.
                if late || self.local.active() || self.due().as_ref() != Some(&due) {
                    return;
                }
                match due.purpose {
                    Purpose::Options { from, to } => self.restart_now(&due.incarnation, &from, &to),
                    Purpose::Defragment => {
                        self.restarts.refused = None;
                        self.defragment_now(due.incarnation, due.member);
                    }
                    Purpose::Roots => {
                        let Incarnation { slot, id, .. } = due.incarnation;
                        self.restarts.refused = None;
                        self.event("Restarting", format!("{slot}: it reads the current CA roots"));
                        self.act(
                            OnSuccess::Other("restart"),
                            Action::Restart { slot, id, defragment: false },
                        );
                    }
                    Purpose::Leave => {
                        let slot = due.incarnation.slot;
                        self.permit_eviction(Evictable::Admitted(slot.clone(), asked_at + begin_ms), slot);
                    }
                    Purpose::Spare(turn) => {
                        let slot = due.incarnation.slot;
                        self.permit_eviction(Evictable::Offered(slot.clone(), turn), slot);
                    }
                }
            }
            Err(_) if matches!(due.purpose, Purpose::Spare(_)) => {
                self.restarts.spare_at = self.now + SPARE_RETRY_MS;
            }
            Err(reason) => self.refuse_restart(reason),
        }
    }

    fn refuse_restart(&mut self, reason: Reason) {
        // These two say how long they last.
        let timed = matches!(reason.code, Code::TooSoon | Code::TokenUnsure);
        let rest = if timed { reason.need.saturating_sub(reason.have) } else { TOKEN_RETRY_MS };
        self.restarts.again_at = self.now + rest.min(TOKEN_RETRY_MS);
        self.note(Note::Refusal(reason.code.name()));
        let known = self.restarts.refused.as_ref().is_some_and(|old| old.code == reason.code);
        if !known {
            self.event("RestartWaits", reason.to_string());
        }
        self.restarts.refused = Some(reason);
    }

    /// Permits the host to evict the member: in its turn, or as long as the token allows a restart to begin.
    fn permit_eviction(&mut self, evictable: Evictable, slot: Slot) {
        // Set before the command, so that other requests are refused meanwhile.
        self.restarts.evictable = evictable;
        self.restarts.changing = Some(Changing::Permits);
        self.commands.push(Command::PermitEviction(Some(slot)));
    }

    pub(crate) fn admitted(&mut self, result: Result<(), Failure>) {
        let Some(changing) = self.restarts.changing.take() else { return };
        if let Err(failure) = result {
            if changing == Changing::Permits {
                self.restarts.evictable = Evictable::Unsure;
                self.restarts.spare_at = self.now + SPARE_RETRY_MS;
            }
            self.restarts.revoke_at = self.now + REVOKE_RETRY_MS;
            return self.refused(ADMIT, failure);
        }
        self.succeeded(ADMIT);
        match changing {
            Changing::Permits => {
                self.restarts.refused = None;
                if let Evictable::Admitted(slot, _) = &self.restarts.evictable {
                    self.event("MayLeave", format!("{slot}: its host may evict the member for a while"));
                }
            }
            Changing::Revokes => self.restarts.evictable = Evictable::Nothing,
            Changing::RevokesInVain => self.restarts.evictable = Evictable::Unsure,
        }
    }

    /// Revokes the permission once the member was evicted or its time is over; retried until it succeeds.
    fn revoke_eviction(&mut self) {
        let (now, reports) = (self.now, &self.facts.reports);
        let runs = |slot: &Slot| reports.iter().any(|r| r.slot == *slot && r.process == Process::Running);
        let stays = match &self.restarts.evictable {
            Evictable::Nothing => true,
            Evictable::Unsure => false,
            Evictable::Admitted(slot, until) if now >= *until && runs(slot) => {
                self.restarts.unused_until = now + UNUSED_RETRY_MS;
                false
            }
            Evictable::Admitted(slot, _) => runs(slot),
            Evictable::Offered(slot, turn) if !runs(slot) => {
                self.restarts.used = Some(turn.number);
                false
            }
            Evictable::Offered(_, turn) => {
                let leads = self.last.view.as_ref().is_some_and(|view| view.leader == Some(turn.member));
                !leads && self.turn_of() == Some(*turn)
            }
        };
        if !stays && now >= self.restarts.revoke_at {
            // The runtime knows only the slots that have an address: for others it is repeated.
            let unplaced =
                !self.at_rest() && self.local_slots().iter().any(|slot| self.facts.address(slot).is_none());
            let unsure = unplaced && self.restarts.evictable == Evictable::Unsure;
            self.restarts.revoke_at = if unsure { now + REVOKE_RETRY_MS } else { now };
            self.restarts.changing = Some(if unsure { Changing::RevokesInVain } else { Changing::Revokes });
            self.commands.push(Command::PermitEviction(None));
        }
    }

    fn restart_now(&mut self, incarnation: &Incarnation, from: &EtcdOptions, to: &EtcdOptions) {
        let Some(grant) = self.resume_grant(incarnation, to.clone()) else { return };
        self.restarts.refused = None;
        let gap = if self.last.view.as_ref().is_some_and(|view| view.voters().count() == 1) {
            "; writes pause until it is back"
        } else {
            ""
        };
        self.event("Restarting", format!("{}: {}{gap}", incarnation.slot, change(from, to)));
        self.updating.restarts(incarnation.slot.clone(), from.clone(), to.clone());
        self.grant(grant);
    }

    /// Answers a site that wants to restart its member.
    pub(crate) fn token_for(&mut self, site: &SiteName, request: TokenRequest) -> Result<TokenGrant, Reason> {
        let view = self.last.view.as_ref();
        if view.and_then(|view| view.site_of(request.member)) != Some(site) {
            return Err(Reason::new(Code::IdRemoved).member(request.member).site(site));
        }
        self.grant_token(request)
    }

    fn grant_token(&mut self, request: TokenRequest) -> Result<TokenGrant, Reason> {
        let now = self.now;
        let busy = self.run.active()
            || self.hibernation().is_some()
            || matches!(self.last.decision, Decision::Step(_));
        let Some(view) = self.last.view.as_ref() else { return Err(Code::QuorumLost.into()) };
        let open = if request.windowed { self.window() } else { Ok(()) };
        let open =
            open.and_then(|()| if request.spare { Ok(()) } else { self.has_place_for(view, request.member) });
        let pauses = |(desired, m)| !request.spare && restart::may_pause_writes(view, &desired, m);
        let pauses = self.desired().zip(view.member(request.member)).is_some_and(pauses);
        let margin = usize::from(!pauses);
        let granted = open.and_then(|()| self.restarts.tokens.grant_with(view, request, busy, margin, now));
        let site = view.site_of(request.member).map_or_default(ToString::to_string);
        if let Ok(TokenGrant { term, .. }) = granted {
            let inherited = self.restarts.tokens.relies_on_handover(now);
            self.note(Note::Granted(Granted { member: request.member, term, inherited }));
        }
        match &granted {
            _ if request.spare => {}
            Ok(_) => self.event("RestartPermitted", format!("member {} at {site}", request.member)),
            Err(reason) => self.note(Note::Refusal(reason.code.name())),
        }
        granted
    }
}

/// The changed options, for the event.
fn change(from: &EtcdOptions, to: &EtcdOptions) -> String {
    let EtcdOptions { version, heartbeat_ms, election_ms, quota_bytes, peer_ports, trusts, flags } = to;
    let parts = [
        ("heartbeat", u64::from(from.heartbeat_ms), u64::from(*heartbeat_ms), "ms"),
        ("election timeout", u64::from(from.election_ms), u64::from(*election_ms), "ms"),
        ("quota", from.quota_bytes, *quota_bytes, "bytes"),
    ];
    let changed = parts.iter().filter(|(_, old, new, _)| old != new);
    let mut words: Vec<String> =
        changed.map(|(name, old, new, unit)| format!("{name} from {old} to {new} {unit}")).collect();
    if from.version != *version {
        words.insert(0, format!("etcd from {} to {version}", from.version));
    }
    if from.peer_ports != *peer_ports {
        let numbers: Vec<String> = peer_ports.iter().map(ToString::to_string).collect();
        words.push(match numbers.as_slice() {
            [] => "peers only on the port of its peer URL".to_owned(),
            numbers => format!("peers on the ports {}", numbers.join(" and ")),
        });
    }
    let new: Vec<&str> =
        trusts.iter().filter(|site| !from.trusts.contains(site)).map(SiteName::as_str).collect();
    if !new.is_empty() {
        words.push(format!("it reads the peer roots of {}", new.join(" and ")));
    }
    let added = flags.iter().filter(|flag| !from.flags.contains(flag)).map(|flag| format!("--{flag}"));
    words.extend(added);
    let gone = from.flags.iter().filter(|flag| !flags.contains(flag)).map(|flag| format!("no --{flag}"));
    words.extend(gone);
    words.join(", ")
}
