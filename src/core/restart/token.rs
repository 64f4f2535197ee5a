//! Whether a running voter may be restarted now: one at a time in the whole federation, under the margin rule
//! (docs/internals/rules.md), the leader last and after it has handed leadership over (rule I10).
//!
//! The executor grants a token; its holder restarts its member. Tokens are not persisted: a new executor waits for as
//! long as a forgotten token could be valid, unless its predecessor has handed over on purpose (`handover.rs`).

use serde::{Deserialize, Serialize};

use super::handover::Handovers;
use super::space;
use crate::federation::change::Change::{Remove, UpdateUrl};
use crate::federation::member::{EtcdOptions, Process};
use crate::federation::observed::{Handover, MemberList};
use crate::federation::view::{MemberView, View};
use crate::id::{MemberId, SiteName, Term};
use crate::membership::quorum::arithmetic;
use crate::membership::safety::{TRANSFEREE_LAG, i8_only_the_executor, i11_quorum_lost_hands_off, is_ready};
use crate::membership::step::{Decision, StepKind};
use crate::reason::{Code, Reason};

/// How long a token is valid.
pub const TOKEN_MS: u64 = 30_000;

/// How long after its request the holder may still begin. The rest of the token's validity is for a terminating pod,
/// which looks alive while its clients move, and for clocks that run at different speeds.
pub const BEGIN_MS: u64 = 15_000;

/// An agent's request to the executor.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TokenRequest {
    /// The voter that it wants to restart.
    pub member: MemberId,
    /// The restart is not needed yet: the host may evict the member in its turn ([`super::spare`]).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub spare: bool,
    /// It waits for a maintenance window, which has to be open by the executor's clock too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub windowed: bool,
}

/// The executor's permission.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TokenGrant {
    /// The term in which it leads.
    pub term: Term,
    /// How long the holder may still begin, counted from its request, ms.
    pub begin_ms: u64,
}

/// A granted token.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Token {
    member: MemberId,
    site: Option<SiteName>,
    /// Local clock. With `spare` it moves on as long as the host may evict the member.
    granted_at: u64,
    spare: bool,
    /// Whether the host could evict the member in the last view.
    admitted: bool,
    /// The options that the member ran with then.
    before: Option<EtcdOptions>,
    /// Its last defragmentation then.
    defragmented_s: Option<u64>,
}

/// What an executor remembers of its tokens.
#[derive(Debug, Default)]
pub struct Tokens {
    out: Option<Token>,
    /// When the last token was returned, local clock.
    freed_at: Option<u64>,
    /// The term in which the local member leads, and since when, local clock.
    leads: Option<(Term, u64)>,
    /// Since when a step waits until no host may evict a member, local clock.
    held_at: Option<u64>,
    handovers: Handovers,
    /// The predecessor of the present local leadership has reported that no token is out.
    inherited: bool,
}

/// The state of its etcd, as its own agent reports it now.
fn process<'a>(view: &'a View, m: &MemberView) -> Option<&'a Process> {
    let mut local = m
        .site()
        .and_then(|site| view.reachable(site))
        .into_iter()
        .flat_map(|observation| &observation.members);
    local.find(|local| local.member == Some(m.id)).map(|local| &local.process)
}

/// Whether its etcd does not answer yet. It may still look alive, by a sample from before its restart.
pub fn starts(view: &View, m: &MemberView) -> bool {
    process(view, m) == Some(&Process::Starting)
}

/// Whether it provably does not vote. An unknown voter may: a follower is unknown until it has reported the term of a
/// new leader.
fn is_down(view: &View, m: &MemberView) -> bool {
    let ended = matches!(process(view, m), Some(Process::Exited | Process::Stopped | Process::Fenced));
    m.liveness.dead() || (ended && !m.liveness.alive())
}

impl Tokens {
    /// Checks whether the token's member is back. To be called with each fresh view.
    pub fn note(&mut self, view: &View, now: u64) {
        if !view.own_leads || self.leads.is_none_or(|(term, _)| term != view.term) {
            (self.leads, self.inherited) = (view.own_leads.then_some((view.term, now)), false);
        }
        self.take_back(view, now);
        self.handovers.note(view, self.out.is_some(), now);
        if view.own_leads && !self.knows_every_token(now) && self.handovers.received(view) {
            // The predecessor's last token may have come back a moment ago.
            (self.inherited, self.freed_at) = (true, Some(now));
        }
    }

    /// Ends the token if its member is back.
    fn take_back(&mut self, view: &View, now: u64) {
        let Some(token) = &mut self.out else { return };
        let admitted = view.member(token.member).is_some_and(|m| m.admitted);
        let was_admitted = std::mem::replace(&mut token.admitted, admitted);
        if token.spare && (admitted || was_admitted) {
            // An eviction may have been accepted at the last moment, and a terminating pod looks alive for some
            // seconds. They count from the first view without the permission: an idle executor has few views.
            token.granted_at = now.saturating_sub(BEGIN_MS);
        }
        let over = now.saturating_sub(token.granted_at) >= TOKEN_MS;
        let back = match view.member(token.member) {
            // The member is back when it is healthy, and either it has restarted or the token has expired.
            // A member that its host may still evict is
            // not back, however long ago that was permitted.
            Some(m) if m.admitted => m.liveness.dead(),
            Some(m) if m.liveness.alive() => {
                let other = m.options.is_some() && m.options != token.before;
                let restarted = other || m.space.defragmented_s() > token.defragmented_s;
                (over || (restarted && !starts(view, m))) && (token.spare || sound(view, m).is_ok())
            }
            Some(m) => m.liveness.dead(),
            None => true,
        };
        if back {
            self.out = None;
            self.freed_at = Some(now);
        }
    }

    /// The restart that blocks everything else while its token is valid.
    pub fn running(&self, now: u64) -> Option<Reason> {
        let is_valid = |token: &&Token| !token.spare && now.saturating_sub(token.granted_at) < TOKEN_MS;
        let token = self.out.as_ref().filter(is_valid)?;
        Some(Reason::new(Code::RestartRunning).member(token.member).maybe_site(token.site.as_ref()))
    }

    /// For how long the local member has been leader, ms.
    pub fn led_ms(&self, now: u64) -> u64 {
        self.leads.map_or(0, |(_, since)| now.saturating_sub(since))
    }

    /// Whether no token of an earlier executor can be valid any more.
    fn knows_every_token(&self, now: u64) -> bool {
        self.inherited || self.led_ms(now) >= TOKEN_MS
    }

    /// Whether only the report of its predecessor lets this executor grant tokens already.
    pub fn relies_on_handover(&self, now: u64) -> bool {
        self.inherited && self.led_ms(now) < TOKEN_MS
    }

    /// The local executor is about to move leadership to a member.
    pub fn hand_over(&mut self, to: MemberId, now: u64) {
        if let Some((term, _)) = self.leads.filter(|_| self.knows_every_token(now)) {
            self.handovers.begin(Handover { term, to }, now);
        }
    }

    /// The last planned leader change after which no token was out, for the local observation.
    pub const fn handover(&self) -> Option<Handover> {
        self.handovers.completed()
    }

    /// Delays a step while a host may evict an alive member, or may just have done so. The site that has permitted the
    /// eviction sees that a step is due and forbids it again. If it cannot, only steps that do not rely on that member
    /// proceed, after as long as a token is valid.
    pub fn held(&mut self, decision: Decision, view: &View, now: u64) -> Decision {
        let spared = self.out.as_ref().filter(|token| token.spare).map(|token| token.member);
        let evictable = |m: &MemberView| m.liveness.alive() && (m.admitted || spared == Some(m.id));
        let (Some(m), Some(step)) = (view.members.iter().find(|m| evictable(m)), decision.step()) else {
            self.held_at = None;
            return decision;
        };
        let relies = match step.kind {
            StepKind::Change(Remove { member, learner: false } | UpdateUrl { member, .. }) => {
                view.member(member).is_some_and(|target| target.liveness.alive() && !evictable(target))
            }
            StepKind::MoveLeader { to } => view.member(to).is_some_and(evictable),
            _ => false,
        };
        if now.saturating_sub(*self.held_at.get_or_insert(now)) >= TOKEN_MS && !relies {
            return decision;
        }
        Decision::Wait(Reason::new(Code::RestartRunning).member(m.id).maybe_site(m.site()))
    }

    /// [`Self::grant_with`] the usual margin.
    #[cfg(test)]
    pub fn grant(
        &mut self,
        view: &View,
        request: TokenRequest,
        busy: bool,
        now: u64,
    ) -> Result<TokenGrant, Reason> {
        self.grant_with(view, request, busy, 1, now)
    }

    /// Grants the token for a voter, or returns what blocks it. `busy`: a membership step runs or is planned.
    ///
    /// `margin` is the number of alive voters that it needs beyond the quorum: none for a restart that
    /// [may pause writes](crate::restart::may_pause_writes).
    pub(crate) fn grant_with(
        &mut self,
        view: &View,
        request: TokenRequest,
        busy: bool,
        margin: usize,
        now: u64,
    ) -> Result<TokenGrant, Reason> {
        i11_quorum_lost_hands_off(view)?;
        i8_only_the_executor(view)?;
        // It has reported that it grants none in this term any more.
        if let Some(Handover { to, .. }) = self.handover().filter(|handover| handover.term == view.term) {
            return Err(Reason::new(Code::NotExecutor).member(to).maybe_site(view.site_of(to)));
        }
        let known = view.member(request.member);
        let m = known.ok_or_else(|| Reason::new(Code::IdRemoved).member(request.member))?;
        let voters = view.voters().count();
        if let Some(token) = self.out.as_ref().filter(|token| token.member != m.id) {
            let reason = Reason::new(Code::RestartRunning).member(token.member);
            return Err(reason.maybe_site(token.site.as_ref()));
        }
        // An executor without a token sees the one that another executor has granted.
        let holds = |other: &&MemberView| other.admitted && other.id != m.id && !other.liveness.dead();
        if let Some(other) = view.members.iter().find(holds) {
            return Err(Reason::new(Code::RestartRunning).member(other.id).maybe_site(other.site()));
        }
        nothing_in_flight(view, busy)?;
        // A restart interrupts no member that is down already; and with a single voter a pause is expected.
        if !is_down(view, m) && voters > 1 {
            self.margin(view, m, margin, now)?;
        }
        self.out = Some(Token {
            member: m.id,
            site: m.site().cloned(),
            granted_at: now,
            spare: request.spare,
            admitted: false,
            before: m.options.clone(),
            defragmented_s: m.space.defragmented_s(),
        });
        Ok(TokenGrant { term: view.term, begin_ms: BEGIN_MS })
    }

    fn margin(&self, view: &View, m: &MemberView, margin: usize, now: u64) -> Result<(), Reason> {
        // The previous executor may have granted a token just before it lost leadership.
        if !self.knows_every_token(now) {
            return Err(Reason::new(Code::TokenUnsure).numbers(self.led_ms(now), TOKEN_MS));
        }
        let about = |code: Code| Reason::new(code).member(m.id).maybe_site(m.site());
        // The alive voters are a quorum without it (rule I11).
        if !m.liveness.alive() {
            return Ok(());
        }
        // A restarted voter has to reach all others again before the next restart, as after a change (rule I13).
        let rested = self.freed_at.map_or(view.settle_ms, |at| now.saturating_sub(at));
        if rested < view.settle_ms {
            return Err(Reason::new(Code::TooSoon).numbers(rested, view.settle_ms));
        }
        let counts = arithmetic(view);
        if counts.alive < counts.quorum + margin {
            let missing = view.voters().find(|other| !other.liveness.alive()).map_or_else(
                || "there are too few voters".to_owned(),
                |other| {
                    let site = other.site().map_or("(not known)", SiteName::as_str);
                    format!("voter {} at site {site} is missing", other.id)
                },
            );
            return Err(about(Code::NoSlack)
                .numbers(counts.alive as u64, counts.quorum as u64 + 1)
                .detail(missing));
        }
        // Each restart without a margin is followed by an election.
        if view.leader_changes >= 2 && margin > 0 {
            return Err(Reason::new(Code::LeaderUnstable).numbers(u64::from(view.leader_changes), 1));
        }
        if view.leader == Some(m.id) {
            return Err(about(Code::LeaderInTheWay));
        }
        Ok(())
    }
}

/// The proof of health of a member: what it lacks to carry its part of the load and of the quorum.
pub fn sound(view: &View, m: &MemberView) -> Result<(), Reason> {
    let lacks = if !m.liveness.alive() {
        "it is not alive"
    } else if !is_ready(view, m) {
        "it is not ready"
    } else if m.list != view.list.as_ref().map(MemberList::digest) {
        "its member list is not the leader's"
    } else if m.lag.is_none_or(|lag| lag > TRANSFEREE_LAG) {
        "it has not caught up"
    } else {
        return Ok(());
    };
    Err(Reason::new(Code::HealthUnproven).member(m.id).maybe_site(m.site()).detail(lacks))
}

/// Whether every voter is healthy, and has the data of the leader.
pub fn stable(view: &View) -> Result<(), Reason> {
    view.voters().try_for_each(|m| sound(view, m))?;
    view.divergent()
        .next()
        .map_or(Ok(()), |m| Err(Reason::new(Code::DivergentData).member(m.id).maybe_site(m.site())))
}

/// Whether no membership change is under way. `busy`: a step runs or is planned.
pub fn nothing_in_flight(view: &View, busy: bool) -> Result<(), Reason> {
    if let Some((site, held)) = &view.open {
        return Err(Reason::new(Code::IntentUnresolved).site(site).numbers(held.intent.seq.0, 0));
    }
    if let Some(learner) = view.learners().next() {
        return Err(Reason::new(Code::LearnerPresent).member(learner.id).maybe_site(learner.site()));
    }
    if busy { Err(Code::StepsFirst.into()) } else { Ok(()) }
}

/// The options for the next restart of a voter on the way to the effective ones; its own ones if there is nothing to do
/// now. The version stays: [`super::upgrade`] decides on that.
///
/// Timers change in an order in which the heartbeats of any leader always suffice for its followers: a larger election
/// timeout on all voters first, then the heartbeat; a smaller one only after the heartbeat (docs/concepts/distance.md).
#[expect(clippy::needless_pass_by_value, reason = "whoever asks makes the iterator for this one question")]
pub fn next_options<'a>(
    own: &EtcdOptions,
    effective: &EtcdOptions,
    others: impl Iterator<Item = Option<&'a EtcdOptions>> + Clone,
) -> EtcdOptions {
    let all = |good: fn(&EtcdOptions, &EtcdOptions) -> bool| {
        others.clone().all(|other| other.is_some_and(|other| good(other, effective)))
    };
    let patient = all(|other, effective| other.election_ms >= effective.election_ms);
    let brisk = all(|other, effective| other.heartbeat_ms <= effective.heartbeat_ms);
    EtcdOptions {
        version: own.version.clone(),
        heartbeat_ms: if patient {
            effective.heartbeat_ms
        } else {
            effective.heartbeat_ms.min(own.heartbeat_ms)
        },
        election_ms: if brisk { effective.election_ms } else { effective.election_ms.max(own.election_ms) },
        quota_bytes: effective.quota_bytes,
        peer_ports: effective.peer_ports.clone(),
        trusts: effective.trusts.clone(),
        flags: effective.flags.clone(),
    }
}

/// The next options of a voter, which keeps its quota while the effective one does not fit.
pub fn options_for(view: &View, member: MemberId, own: &EtcdOptions, effective: &EtcdOptions) -> EtcdOptions {
    let others = view.voters().filter(|m| m.id != member).map(|m| m.options.as_ref());
    let next = next_options(own, effective, others);
    if space::quota(view, next.quota_bytes).is_ok() {
        next
    } else {
        EtcdOptions { quota_bytes: own.quota_bytes, ..next }
    }
}

/// The options with which a listed voter is to be restarted now; none if no restart is due, or its own options are not
/// known.
pub fn due(view: &View, effective: &EtcdOptions, member: MemberId) -> Option<EtcdOptions> {
    let own = view.member(member).filter(|m| !m.learner)?.options.as_ref()?;
    let next = options_for(view, member, own, &effective.beside(own));
    (next != *own).then_some(next)
}

/// Whether a member does not run with the effective options yet, even if its restart is blocked.
pub fn is_outdated(m: &MemberView, effective: &EtcdOptions) -> bool {
    m.restart || m.options.as_ref().is_some_and(|own| effective.beside(own) != *own)
}

/// The first such voter.
pub fn outdated<'a>(view: &'a View, effective: &EtcdOptions) -> Option<&'a MemberView> {
    view.voters().find(|m| is_outdated(m, effective))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::scenario::Story;

    fn options(heartbeat_ms: u32, election_ms: u32) -> EtcdOptions {
        EtcdOptions { heartbeat_ms, election_ms, quota_bytes: 1, ..EtcdOptions::default() }
    }

    /// The options of all voters after each restart, in turn.
    fn walk(from: &EtcdOptions, to: &EtcdOptions, voters: usize) -> Vec<Vec<(u32, u32)>> {
        let mut all = vec![from.clone(); voters];
        let mut seen = Vec::new();
        'restarts: loop {
            for i in 0..voters {
                let others = all.iter().enumerate().filter(|(j, _)| *j != i).map(|(_, o)| Some(o));
                let next = next_options(&all[i], to, others);
                if next != all[i] {
                    all[i] = next;
                    seen.push(all.iter().map(|o| (o.heartbeat_ms, o.election_ms)).collect());
                    continue 'restarts;
                }
            }
            return seen;
        }
    }

    #[test]
    fn a_larger_election_timeout_everywhere_comes_before_the_heartbeat() {
        let (near, far) = (options(100, 1_000), options(500, 8_000));
        let (n, m, f) = ((100, 1_000), (100, 8_000), (500, 8_000));
        let up = walk(&near, &far, 3);
        assert_eq!(up, [vec![m, n, n], vec![m, m, n], vec![m, m, f], vec![f, m, f], vec![f, f, f]]);
        let down = walk(&far, &near, 3);
        assert_eq!(down, [vec![m, f, f], vec![m, m, f], vec![m, m, n], vec![n, m, n], vec![n, n, n]]);
        for states in [up, down] {
            for state in states {
                let slowest = state.iter().map(|(h, _)| *h).max().unwrap();
                let least = state.iter().map(|(_, e)| *e).min().unwrap();
                assert!(least >= 5 * slowest || slowest == 100, "{state:?}");
                assert!(state.iter().all(|(h, e)| e >= &(5 * h)), "{state:?}");
            }
        }
        assert_eq!(walk(&near, &far, 1), [vec![f]], "nobody else is to be waited for");
    }

    #[test]
    fn an_unknown_voter_holds_up_only_the_second_half() {
        let (near, far) = (options(100, 1_000), options(500, 8_000));
        assert_eq!(next_options(&near, &far, [None].into_iter()), options(100, 8_000));
        assert_eq!(next_options(&far, &near, [None].into_iter()), options(100, 8_000));
        let newer = EtcdOptions { version: "3.7".into(), ..near.clone() };
        assert_eq!(next_options(&near, &newer, [None].into_iter()), near, "an upgrade is no restart");
    }

    const THREE: &str = "wish east west north\nmember 1 east leader\nmember 2 west\nmember 3 north\n";

    fn ask(story: &str, tokens: &mut Tokens, member: u64, now: u64) -> Result<(), Code> {
        let view = Story::read(story).view();
        tokens.note(&view, now);
        let request = TokenRequest { member: MemberId(member), spare: false, windowed: false };
        tokens.grant(&view, request, false, now).map(drop).map_err(|reason| reason.code)
    }

    /// An executor that has led for long enough.
    fn settled() -> Tokens {
        let mut tokens = Tokens::default();
        tokens.note(&Story::read(THREE).view(), 0);
        tokens
    }

    #[test]
    fn one_token_and_only_with_room() {
        let now = TOKEN_MS;
        let mut tokens = settled();
        assert_eq!(ask(THREE, &mut tokens, 2, now), Ok(()));
        assert_eq!(ask(THREE, &mut tokens, 3, now + 1), Err(Code::RestartRunning));
        assert_eq!(ask(THREE, &mut tokens, 2, now + 2), Ok(()), "the answer may have been lost");
        assert!(tokens.running(now + 3).is_some());
        let cases = [
            ("member 2 west unknown", Code::NoSlack),
            ("member 2 west\nmember 4 south learner", Code::LearnerPresent),
            ("member 2 west\nelections 2", Code::LeaderUnstable),
        ];
        for (change, code) in cases {
            let story = THREE.replace("member 2 west", change);
            assert_eq!(ask(&story, &mut settled(), 3, now), Err(code), "{change}");
        }
        assert_eq!(ask(THREE, &mut settled(), 1, now), Err(Code::LeaderInTheWay));
        assert_eq!(ask(THREE, &mut settled(), 9, now), Err(Code::IdRemoved));
        let view = Story::read(THREE).view();
        let busy = settled().grant(
            &view,
            TokenRequest { member: MemberId(2), spare: false, windowed: false },
            true,
            now,
        );
        assert_eq!(busy.unwrap_err().code, Code::StepsFirst);
        let two = "wish east west north\nmember 1 east leader\nmember 2 west\n";
        assert_eq!(ask(two, &mut settled(), 2, now), Err(Code::NoSlack), "of two voters none may stop");
        let one = "wish east\nsingle\nmember 1 east leader\n";
        assert_eq!(ask(one, &mut Tokens::default(), 1, 0), Ok(()), "an announced pause");
        let down = THREE.replace("member 2 west", "member 2 west unknown");
        assert_eq!(ask(&down, &mut settled(), 2, now), Ok(()), "the others are a quorum");
    }

    #[test]
    fn an_unknown_voter_may_still_vote() {
        let one = THREE.replace("member 2 west", "member 2 west unknown");
        assert_eq!(ask(&one, &mut Tokens::default(), 2, 1_000), Err(Code::TokenUnsure));
        let both = one.replace("member 3 north", "member 3 north unknown");
        assert_eq!(ask(&both, &mut settled(), 2, TOKEN_MS), Err(Code::QuorumLost));

        let mut view = Story::read(&one).view();
        let reported = view.sites.iter_mut().filter_map(|site| site.observation.as_mut());
        let mut local = reported.flat_map(|observation| &mut std::sync::Arc::make_mut(observation).members);
        local.find(|local| local.member == Some(MemberId(2))).unwrap().process = Process::Exited;
        let request = TokenRequest { member: MemberId(2), spare: false, windowed: false };
        let granted = Tokens::default().grant(&view, request, false, 0);
        assert!(granted.is_ok(), "what is down is not interrupted: {granted:?}");
    }

    #[test]
    fn a_new_executor_waits_as_long_as_a_token_is_valid() {
        let mut tokens = Tokens::default();
        assert_eq!(ask(THREE, &mut tokens, 2, 1_000), Err(Code::TokenUnsure));
        assert_eq!(ask(THREE, &mut tokens, 2, 1_000 + TOKEN_MS - 1), Err(Code::TokenUnsure));
        assert_eq!(ask(THREE, &mut tokens, 2, 1_000 + TOKEN_MS), Ok(()));
    }

    #[test]
    fn a_token_ends_with_the_restart_or_with_its_time() {
        let now = TOKEN_MS;
        let mut tokens = settled();
        assert_eq!(ask(THREE, &mut tokens, 2, now), Ok(()));
        // Down and not back: no other voter, however long it takes.
        let down = THREE.replace("member 2 west", "member 2 west unknown");
        tokens.note(&Story::read(&down).view(), now + 2 * TOKEN_MS);
        assert_eq!(ask(&down, &mut tokens, 3, now + 2 * TOKEN_MS), Err(Code::RestartRunning));
        assert!(tokens.running(now + 2 * TOKEN_MS).is_none(), "but nothing else is held up that long");
        // Back with other options; the next one waits until all members have reached it again.
        let mut view = Story::read(THREE).view();
        let back = now + 2 * TOKEN_MS + 1;
        view.members[1].options.as_mut().unwrap().quota_bytes += 1;
        tokens.note(&view, back);
        assert_eq!(ask(THREE, &mut tokens, 3, back + view.settle_ms - 1), Err(Code::TooSoon));
        let next = back + view.settle_ms;
        assert_eq!(ask(THREE, &mut tokens, 3, next), Ok(()));
        // Never used.
        assert_eq!(ask(THREE, &mut tokens, 2, next + TOKEN_MS - 1), Err(Code::RestartRunning));
        assert_eq!(ask(THREE, &mut tokens, 2, next + TOKEN_MS), Err(Code::TooSoon));
        let next = next + TOKEN_MS + view.settle_ms;
        assert_eq!(ask(THREE, &mut tokens, 2, next), Ok(()));
        // Its data are lost: it will never come back.
        let lost = THREE.replace("member 2 west", "member 2 west dead");
        tokens.note(&Story::read(&lost).view(), next + 1);
        assert!(tokens.running(next + 2).is_none());
    }

    #[test]
    fn a_restarted_member_keeps_the_token_until_it_is_healthy() {
        let kept = |spare, change: fn(&mut View)| {
            let (mut tokens, mut view) = (settled(), Story::read(THREE).view());
            tokens
                .grant(&view, TokenRequest { member: MemberId(2), spare, windowed: false }, false, TOKEN_MS)
                .unwrap();
            change(&mut view);
            tokens.note(&view, 3 * TOKEN_MS);
            tokens.out.is_some()
        };
        assert!(kept(false, |view| view.members[1].ready = false));
        assert!(kept(false, |view| view.members[1].list = None));
        assert!(kept(false, |view| view.members[1].lag = Some(TRANSFEREE_LAG + 1)));
        assert!(!kept(false, |view| view.members[1].lag = Some(TRANSFEREE_LAG)));
        // A turn that stayed out would hold up the removal that ends a CORRUPT alarm.
        assert!(!kept(true, |view| view.members[1].list = None));
    }

    #[test]
    fn a_defragmentation_ends_the_token_and_a_new_supervisor_does_not() {
        let kept = |defragmented_s| {
            let (mut tokens, mut view) = (settled(), Story::read(THREE).view());
            let volume = |defragmented_s| {
                Some(crate::federation::member::VolumeUse { size: 1, free: 1, defragmented_s, sync_ms: None })
            };
            view.members[1].space.volume = volume(Some(5));
            let request = TokenRequest { member: MemberId(2), spare: false, windowed: false };
            tokens.grant(&view, request, false, TOKEN_MS).unwrap();
            view.members[1].space.volume = volume(defragmented_s);
            tokens.note(&view, TOKEN_MS + 1);
            tokens.out.is_some()
        };
        assert_eq!([Some(5), None, Some(6)].map(kept), [true, true, false]);
    }

    #[test]
    fn who_may_be_taken_away_is_out_until_it_may_not_any_more() {
        let now = TOKEN_MS;
        let mut away = Story::read(THREE).view();
        away.members[1].admitted = true;
        let grant = |member| {
            settled().grant(
                &away,
                TokenRequest { member: MemberId(member), spare: false, windowed: false },
                false,
                now,
            )
        };
        let reason = grant(3).unwrap_err();
        assert_eq!((reason.code, reason.member), (Code::RestartRunning, Some(MemberId(2))));
        assert!(grant(2).is_ok(), "it asks once more");
        // However long ago that was: it is back once its host may no longer evict it, and only then the others wait.
        let mut tokens = settled();
        assert_eq!(ask(THREE, &mut tokens, 2, now), Ok(()));
        assert!(tokens.running(now + TOKEN_MS).is_none() && tokens.running(now + TOKEN_MS - 1).is_some());
        tokens.note(&away, now + 2 * TOKEN_MS);
        assert_eq!(ask(THREE, &mut tokens, 3, now + 3 * TOKEN_MS), Err(Code::TooSoon));
        let view = Story::read(&THREE.replace("member 2 west", "member 2 west unknown")).view();
        let reason = settled()
            .grant(&view, TokenRequest { member: MemberId(3), spare: false, windowed: false }, false, now)
            .unwrap_err();
        assert_eq!((reason.have, reason.need), (2, 3), "{reason}");
    }

    #[test]
    fn a_voter_that_may_be_evicted_blocks_steps_only_until_its_host_is_bound() {
        let now = TOKEN_MS;
        let (mut tokens, view) = (settled(), Story::read(THREE).view());
        let request = TokenRequest { member: MemberId(2), spare: true, windowed: false };
        assert!(tokens.grant(&view, request, false, now).is_ok());
        assert!(tokens.running(now).is_none(), "nothing else has to wait for it");
        let mut away = view.clone();
        away.members[1].admitted = true;
        let step = || Decision::Step(Box::new(crate::membership::plan::snapshot(&view)));
        let waits = |decision: &Decision| decision.reason().map(|reason| reason.member);
        let later = now + 10 * TOKEN_MS;
        tokens.note(&away, later);
        assert_eq!(waits(&tokens.held(step(), &away, later)), Some(Some(MemberId(2))));
        assert!(tokens.held(step(), &away, later + TOKEN_MS).step().is_some(), "its agent does not answer");
        let later = later + TOKEN_MS;
        let remove = |member| StepKind::Change(Remove { member: MemberId(member), learner: false });
        let lead = |member| StepKind::MoveLeader { to: MemberId(member) };
        for (kind, proceeds) in [(remove(2), true), (remove(3), false), (lead(2), false), (lead(3), true)] {
            let mut other = crate::membership::plan::snapshot(&view);
            other.kind = kind.clone();
            let decision = tokens.held(Decision::Step(Box::new(other)), &away, later);
            assert_eq!(decision.step().is_some(), proceeds, "{kind:?}");
        }
        tokens.held(Decision::Wait(Code::TooSoon.into()), &away, later);
        // No longer evictable, in the first view for a long time: its pod may just be terminating.
        assert_eq!(ask(THREE, &mut tokens, 3, later), Err(Code::RestartRunning));
        assert_eq!(waits(&tokens.held(step(), &view, later)), Some(Some(MemberId(2))));
        let back = later + TOKEN_MS - BEGIN_MS;
        assert_eq!(ask(THREE, &mut tokens, 3, back - 1), Err(Code::RestartRunning));
        assert_eq!(ask(THREE, &mut tokens, 3, back), Err(Code::TooSoon));
        assert!(tokens.held(step(), &view, back).step().is_some());
        assert_eq!(ask(THREE, &mut tokens, 3, later + TOKEN_MS), Ok(()));
    }

    #[test]
    fn what_is_due_depends_on_the_others() {
        let mut view = Story::read(THREE).view();
        let old = view.members[0].options.clone().unwrap();
        let slow = EtcdOptions { heartbeat_ms: 500, election_ms: 8_000, ..old.clone() };
        let patient = EtcdOptions { election_ms: 8_000, ..old };
        assert_eq!(due(&view, &slow, MemberId(2)), Some(patient.clone()));
        (view.members[0].options, view.members[2].options) = (Some(patient.clone()), Some(patient));
        assert_eq!(due(&view, &slow, MemberId(2)), Some(slow), "all others are patient");
    }
}
