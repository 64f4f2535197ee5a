//! Which of several running agents with the certificate of one site is accepted (docs/internals/networking.md). Pure.

use std::net::IpAddr;

use crate::federation::view::REACHABLE_MS;
use crate::id::SiteName;
use crate::reason::{Code, Reason};

/// A refused agent tries again within this time, ms.
const REMEMBERED_MS: u64 = 15_000;

/// How long an agent waits at its start for peers that neither accept nor refuse it, ms. A connection fails sooner.
const GREETING_MS: u64 = 6_000;
/// An agent that has not run for this long has stalled, ms.
const STALL_MS: u64 = 2_000;

/// What has come of the call with which an agent greets a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Greeting {
    /// Nothing yet.
    Pending,
    /// The peer accepts this agent.
    Accepted,
    /// The peer accepts another agent of this site.
    Refused,
    /// The peer was not reached.
    Failed,
}

/// Whether an agent may start its members. It has been running for `ran_ms` of the `elapsed_ms` since its greetings.
/// A stall lets its calls time out, so their failures then say nothing about the peers.
pub fn may_start(greetings: &[Greeting], ran_ms: u64, elapsed_ms: u64) -> bool {
    let has_stalled = elapsed_ms.saturating_sub(ran_ms) >= STALL_MS;
    let is_over = ran_ms >= GREETING_MS || !has_stalled && !greetings.contains(&Greeting::Pending);
    greetings.contains(&Greeting::Accepted) || is_over && !greetings.contains(&Greeting::Refused)
}

/// One running agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Boot {
    /// The random value that it has drawn at its start.
    pub id: Vec<u8>,
    /// Where its connection comes from.
    pub from: IpAddr,
}

/// The agents of one other site.
#[derive(Debug, Default)]
pub struct Boots {
    /// The one whose stream is open, and the local clock at its last message.
    accepted: Option<(Boot, u64)>,
    /// The one that was refused, and the local clock at the first and the last time.
    refused: Option<(Boot, u64, u64)>,
    /// The last one that was refused for long.
    copy: Option<Vec<u8>>,
    /// The one that has answered at the address of the site last.
    answers: Option<Vec<u8>>,
}

impl Boots {
    /// Whether a message is accepted. Another agent takes over once the stream of the accepted one has ended or is
    /// silent, or if it is the one at the address of the site. One that has run beside the accepted one for long is a
    /// copy, and must not take over while the original restarts.
    pub fn admits(&mut self, boot: &Boot, now: u64) -> bool {
        let runs = self
            .accepted
            .as_ref()
            .is_some_and(|(accepted, at)| accepted.id != boot.id && now.saturating_sub(*at) < REACHABLE_MS);
        if !runs && self.copy.as_ref() != Some(&boot.id) || self.answers.as_ref() == Some(&boot.id) {
            self.refused.take_if(|(refused, ..)| refused.id == boot.id);
            return true;
        }
        let first =
            self.refused.as_ref().filter(|(known, ..)| known.id == boot.id).map_or(now, |(_, at, _)| *at);
        if now.saturating_sub(first) >= REMEMBERED_MS {
            self.copy = Some(boot.id.clone());
        }
        self.refused = Some((boot.clone(), first, now));
        false
    }

    /// A message on the stream of an agent was accepted.
    pub fn received(&mut self, boot: &Boot, now: u64) {
        self.accepted = Some((boot.clone(), now));
    }

    /// The stream of an agent has ended.
    pub fn ended(&mut self, id: &[u8]) {
        self.accepted.take_if(|(accepted, _)| accepted.id == id);
    }

    /// An agent has answered at the address of the site.
    pub fn answered(&mut self, id: Vec<u8>) {
        self.answers = Some(id);
    }

    /// The fault, once the accepted agent has sent a message after the start of another one.
    pub fn duplicate(&self, site: &SiteName, now: u64) -> Option<Reason> {
        let ((accepted, latest), (refused, first, last)) =
            self.accepted.as_ref().zip(self.refused.as_ref())?;
        let text = || {
            format!(
                "the one from {} is accepted, and the one from {} is refused",
                accepted.from, refused.from
            )
        };
        (latest > first && now.saturating_sub(*last) < REMEMBERED_MS)
            .then(|| Reason::new(Code::DuplicateAgent).site(site).detail(text()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn boot(number: u8) -> Boot {
        Boot { id: vec![number], from: [10, 0, 0, number].into() }
    }

    fn accepting(number: u8) -> Boots {
        let mut boots = Boots::default();
        boots.received(&boot(number), 0);
        boots
    }

    #[test]
    fn a_second_agent_is_refused_and_named_while_the_first_one_sends() {
        let (mut boots, site) = (accepting(1), SiteName::new("west").unwrap());
        assert!(boots.admits(&boot(1), 500) && !boots.admits(&boot(2), 1_000));
        boots.received(&boot(1), 1_000);
        assert_eq!(boots.duplicate(&site, 1_000), None, "the first one may have lost its power");
        boots.received(&boot(1), 2_000);
        assert!(!boots.admits(&boot(2), 3_000) && boots.admits(&boot(1), 3_000));
        let text = boots.duplicate(&site, 3_000).unwrap().to_string();
        assert!(text.ends_with("10.0.0.1 is accepted, and the one from 10.0.0.2 is refused"), "{text}");
        assert_eq!(boots.duplicate(&site, 3_000 + REMEMBERED_MS), None);
    }

    #[test]
    fn a_copy_takes_over_only_at_the_address_of_the_site() {
        let mut boots = accepting(1);
        assert!(!boots.admits(&boot(2), 1));
        boots.received(&boot(1), REMEMBERED_MS);
        assert!(!boots.admits(&boot(2), 1 + REMEMBERED_MS));
        boots.ended(&[1]);
        assert!(!boots.admits(&boot(2), 2 * REMEMBERED_MS) && boots.admits(&boot(3), 2 * REMEMBERED_MS));
        boots.answered(vec![2]);
        assert!(boots.admits(&boot(2), 2 * REMEMBERED_MS));
    }

    #[test]
    fn an_agent_starts_once_it_is_accepted_or_no_peer_is_reached() {
        use Greeting::{Accepted, Failed, Pending, Refused};
        assert!(may_start(&[], 0, 0) && may_start(&[Failed, Failed], 20, 20));
        assert!(may_start(&[Pending, Refused, Accepted], 20, 60_000));
        assert!(!may_start(&[Failed, Refused], 20, 20) && !may_start(&[Failed, Refused], 60_000, 60_000));
        assert!(may_start(&[Failed, Pending], GREETING_MS, GREETING_MS));
    }

    #[test]
    fn a_slow_start_is_not_taken_for_silent_peers() {
        use Greeting::{Failed, Pending};
        assert!(!may_start(&[Failed, Pending], 3_000, 3_000), "the peer may be slow");
        assert!(!may_start(&[Pending], 20, 60_000) && !may_start(&[Failed], 20, 20 + STALL_MS));
        assert!(may_start(&[Failed], GREETING_MS, 60_000));
    }

    #[test]
    fn a_successor_is_accepted() {
        assert!(accepting(1).admits(&boot(2), REACHABLE_MS));
        let mut boots = accepting(1);
        boots.ended(&[2]);
        assert!(!boots.admits(&boot(2), 1));
        boots.ended(&[1]);
        assert!(boots.admits(&boot(2), 1));
        // The original was restarted while its copy ran.
        let mut boots = accepting(2);
        boots.answered(vec![3]);
        assert!(boots.admits(&boot(3), 1));
    }
}
