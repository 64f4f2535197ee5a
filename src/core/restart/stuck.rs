//! When a site restarts a member without the token (rule I28): it serves nothing, so no leader could grant one, or the
//! restart takes nothing away.

use crate::federation::observed::{AlarmKind, LocalMember, Status};
use crate::federation::view::View;
use crate::id::{Index, MemberId, SiteName, Slot};
use crate::membership::quorum::quorum;

/// The shortest wait, which is also the time between the turns of two members.
const LEAST_MS: u64 = 10_000;
/// The wait doubles at most so often.
const DOUBLINGS: u32 = 6;

/// Why a restart may help.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// It regards itself as the leader.
    Leads,
    /// A majority is stuck, although the links work.
    Majority,
    /// It has not read CA roots that its site has accepted. Without them it may never find a leader.
    Roots,
    /// It has not read the CA roots of its own site. It may serve reads, but not to its agent or to a new client.
    OwnRoots,
}

impl Cause {
    /// For the event.
    pub const fn text(self) -> &'static str {
        match self {
            Self::Leads => "it regards itself as the leader, and serves no reads",
            Self::Majority => "a majority serves no reads, although the links work",
            Self::Roots => "it has no leader, and reads the current CA roots",
            Self::OwnRoots => "it does not admit its agent, and reads the current CA roots",
        }
    }
}

/// What an agent has seen of one start of a local etcd.
#[derive(Debug, Clone, Copy, Default)]
pub struct Progress {
    /// Its commit index, its applied index and the size of its data at its last answer; none while it starts.
    last: Option<(Index, Index, u64)>,
    /// It led at its last answer.
    pub led: bool,
    /// The local clock at the first of the polls that have shown neither a read nor progress.
    since: Option<u64>,
}

impl Progress {
    /// Its supervisor has seen it answer and fall silent, perhaps before this agent has started.
    pub fn fell_silent(&mut self) {
        self.last.get_or_insert_default();
    }

    /// Takes the result of a poll. `excused`: it has served a read in another way, or does planned work.
    pub fn note(&mut self, status: Option<&Status>, excused: bool, now: u64) {
        let works = status.is_some_and(|status| {
            let position = Some((status.index, status.applied, status.db_size));
            self.led = status.leader == Some(status.member);
            // A learner is never ready, and no member is while data are known to differ.
            let refuses = status.learner || status.alarms().any(|alarm| alarm.kind == AlarmKind::Corrupt);
            std::mem::replace(&mut self.last, position) != position || status.ready || refuses
        });
        self.since = (!works && !excused && self.last.is_some()).then(|| self.since.unwrap_or(now));
    }

    /// For how long it has served nothing.
    pub fn idle_ms(&self, now: u64) -> Option<u64> {
        self.since.map(|since| now.saturating_sub(since))
    }
}

/// Whether a member is one of a majority of stuck voters whose sites reach each other's peer ports on new connections.
/// Only a member that answers its own agent can show that a link is broken.
pub fn is_majority(view: &View, member: MemberId, voters: usize) -> bool {
    let reports = view.sites.iter().filter_map(|site| view.reachable(&site.name));
    let stuck: Vec<_> = reports.flat_map(|site| site.members.iter().filter(|m| m.stuck)).collect();
    let reaches = |from: &LocalMember, to: &LocalMember| {
        let link = to.member.and_then(|id| view.reachable(&from.slot.site)?.link(id));
        to.status.is_none() || link.is_some_and(|link| link.misses == 0 && link.up() && !link.refuses_new)
    };
    let Some(own) = stuck.iter().find(|m| m.member == Some(member) && !view.has_quorum()) else {
        return false;
    };
    let linked = stuck.iter().filter(|m| m.member == own.member || reaches(own, m) && reaches(m, own));
    linked.count() >= quorum(voters)
}

/// Whether no agent has evidence that a member serves. `own` is its answer to its own agent: an agent that is cut off
/// from the others knows no leader, although its member may have one.
pub fn serves_nothing(view: &View, member: MemberId, own: Option<&Status>) -> bool {
    view.member(member).is_none_or(|m| !m.liveness.alive()) && own.is_none_or(|own| own.leader.is_none())
}

/// Whether the agents of a majority of these slots accept this site. Until then a member that reads the new roots of its
/// site would lose the connections that it has, and get no others.
pub fn is_accepted(view: &View, slots: &[Slot]) -> bool {
    awaited(view, slots, &[]).is_none()
}

/// The first silent site, if the agents of a majority of these slots are neither reachable nor known to be `answering`.
pub fn awaited<'a>(view: &View, slots: &'a [Slot], answering: &[&SiteName]) -> Option<&'a SiteName> {
    let answers =
        |site: &&SiteName| **site == view.me || view.reachable(site).is_some() || answering.contains(site);
    let (present, silent): (Vec<_>, Vec<_>) = slots.iter().map(|slot| &slot.site).partition(answers);
    silent.into_iter().min().filter(|_| present.len() < quorum(slots.len()))
}

/// How long a cause has to last: ten election timeouts, and as much again for each member whose turn is earlier.
pub fn wait_ms(election_ms: u32, earlier: usize, restarts: u32) -> u64 {
    ((10 * u64::from(election_ms)).max(LEAST_MS) * (earlier as u64 + 1)) << restarts.min(DOUBLINGS)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::federation::view::Liveness;
    use crate::membership::scenario::Story;
    use crate::reason::Code;

    #[test]
    fn members_take_turns_and_the_waits_double() {
        let waits = [(100, 0, 0), (2_500, 0, 0), (1_000, 2, 0), (1_000, 1, 2), (1_000, 0, 99)];
        let seconds =
            waits.map(|(election_ms, earlier, restarts)| wait_ms(election_ms, earlier, restarts) / 1_000);
        assert_eq!(seconds, [10, 25, 30, 80, 640]);
    }

    #[test]
    fn only_a_member_that_has_started_and_neither_reads_nor_advances_is_idle() {
        let idle = |second: Option<Status>, excused| {
            let mut progress = Progress::default();
            progress.note(None, false, 0);
            assert_eq!(progress.idle_ms(0), None, "it starts");
            progress.note(Some(&Status::default()), false, 1);
            progress.note(Some(&Status::default()), false, 2);
            progress.note(second.as_ref(), excused, 3);
            progress.idle_ms(10)
        };
        assert_eq!(
            [idle(None, false), idle(Some(Status::default()), false), idle(None, true)],
            [Some(8), Some(8), None]
        );
        let changes: [fn(&mut Status); 6] = [
            |s| s.ready = true,
            |s| s.learner = true,
            |s| s.index.0 += 1,
            |s| s.applied.0 += 1,
            |s| s.db_size += 1,
            |s| {
                s.alarms
                    .push(crate::federation::observed::Alarm { member: s.member, kind: AlarmKind::Corrupt });
            },
        ];
        for change in changes {
            let mut status = Status::default();
            change(&mut status);
            assert_eq!(idle(Some(status), false), None);
        }
    }

    #[test]
    fn a_new_agent_takes_the_word_of_the_supervisor() {
        let mut progress = Progress::default();
        progress.fell_silent();
        progress.note(None, false, 3);
        assert_eq!(progress.idle_ms(10), Some(7));
    }

    #[test]
    fn a_majority_counts_only_over_links_that_work() {
        let judged = |stuck: &str, cuts: &[(char, u64)]| {
            let mut view = View { leader: None, ..crate::membership::links::tests::view("abc", cuts) };
            for site in view.sites.iter_mut().filter(|site| stuck.contains(site.name.as_str())) {
                std::sync::Arc::make_mut(site.observation.as_mut().unwrap()).members[0].stuck = true;
            }
            assert!(!is_majority(&View { leader: Some(MemberId(3)), ..view.clone() }, MemberId(1), 3));
            is_majority(&view, MemberId(1), 3)
        };
        assert!(judged("ab", &[]) && judged("abc", &[('a', 2)]));
        assert!(!judged("a", &[]) && !judged("bc", &[]));
        assert!(!judged("ab", &[('a', 2)]) && !judged("ab", &[('b', 1)]));
        let mut view = View { leader: None, ..crate::membership::links::tests::view("abc", &[]) };
        for site in &mut view.sites {
            let report = std::sync::Arc::make_mut(site.observation.as_mut().unwrap());
            report.members[0].stuck = true;
            report.links.iter_mut().for_each(|link| link.misses = 1);
        }
        assert!(!is_majority(&view, MemberId(1), 3), "one missed probe is a doubt");
    }

    #[test]
    fn new_roots_are_read_once_a_majority_accepts_them() {
        let judged = |silent: &str, untrusted: &str| {
            let mut view = crate::membership::links::tests::view("abcde", &[]);
            for site in view.sites.iter_mut().filter(|site| silent.contains(site.name.as_str())) {
                site.age_ms = None;
            }
            let slots: Vec<_> = view.members.iter().filter_map(|member| member.slot.clone()).collect();
            let sites = slots.iter().map(|slot| &slot.site);
            let answering: Vec<_> = sites.filter(|site| untrusted.contains(site.as_str())).collect();
            (is_accepted(&view, &slots), awaited(&view, &slots, &answering).map(ToString::to_string))
        };
        assert_eq!([judged("", ""), judged("de", "")], [(true, None), (true, None)]);
        assert_eq!(judged("ade", ""), (true, None), "a site accepts itself");
        assert_eq!(judged("cde", ""), (false, Some("c".to_owned())));
        assert_eq!(judged("cde", "c"), (false, None), "it answers, and has yet to accept");
        assert_eq!(judged("bcde", "b"), (false, Some("c".to_owned())));
    }

    #[test]
    fn a_member_that_knows_a_leader_is_left_alone() {
        let mut view =
            Story::read("wish east west north\nmember 1 east leader\nmember 2 west\nmember 3 north").view();
        let led = view.reported().find_map(|m| m.status.clone()).unwrap();
        let (alone, member) = (Status { leader: None, ..led.clone() }, view.members[1].id);
        assert!(!serves_nothing(&view, member, None), "it is alive");
        view.members[1].liveness = Liveness::Unknown(Code::QuorumLost);
        assert_eq!(
            [Some(&led), Some(&alone), None].map(|own| serves_nothing(&view, member, own)),
            [false, true, true]
        );
    }
}
