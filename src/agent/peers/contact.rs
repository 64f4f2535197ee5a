//! Diagnostic data of the other agents: versions, round trips, clocks, certificates, and which peers they can reach.
//! For users only (`quorate doctor`, the status); no decision depends on it.

use std::collections::{BTreeMap, VecDeque};
use std::time::SystemTime;

use parking_lot::Mutex;
use quorate_api::peer::Contact;
use quorate_core::id::SiteName;
use quorate_core::reason::{Code, Reason};
use quorate_core::report::{InboundLink, PeerReport};
use quorate_link::clock;

/// Messages to compare clocks: a peer's clock seems late by the time that a message took, so the fastest one counts.
const CLOCKS: usize = 5;
/// Limit for the peers in one message; more than a mesh has.
const INBOUND_MAX: usize = 256;

#[derive(Debug, Default)]
struct PeerState {
    version: Option<String>,
    /// The last differences of the wall clocks, ms.
    clocks: VecDeque<i64>,
    certificate_ends: Option<u64>,
    problem: Option<String>,
    /// Set while it answers with CA roots that are not trusted here.
    untrusted: Option<Code>,
    inbound: Vec<InboundLink>,
}

/// What `quorate doctor` shows of each other agent.
#[derive(Debug, Default)]
pub(super) struct Contacts {
    peers: Mutex<BTreeMap<SiteName, PeerState>>,
}

impl Contacts {
    fn with<T>(&self, peer: &SiteName, change: impl FnOnce(&mut PeerState) -> T) -> T {
        change(self.peers.lock().entry(peer.clone()).or_default())
    }

    /// The outgoing connection to a peer is established.
    pub(super) fn connected(&self, peer: &SiteName, version: &str) {
        self.with(peer, |known| {
            known.version = Some(version.chars().take(64).collect());
            (known.problem, known.untrusted) = (None, None);
        });
    }

    /// The outgoing connection to a peer was lost.
    pub(super) fn lost(&self, peer: &SiteName, why: &str) {
        self.with(peer, |known| known.problem = Some(why.to_owned()));
    }

    /// The last connection to a peer has failed because of its CA roots, or for another cause.
    pub(super) fn distrusted(&self, peer: &SiteName, code: Option<Code>) {
        self.with(peer, |known| known.untrusted = code);
    }

    /// The peers that answer with CA roots that are not trusted here.
    pub(super) fn untrusted(&self) -> Vec<Reason> {
        self.peers
            .lock()
            .iter()
            .filter_map(|(site, known)| Some(Reason::new(known.untrusted?).site(site)))
            .collect()
    }

    /// The peer has connected with a certificate that expires then.
    pub(super) fn presented(&self, peer: &SiteName, not_after: SystemTime) {
        self.with(peer, |known| known.certificate_ends = Some(clock::seconds(not_after)));
    }

    /// Stores a ping: the wall clocks of both sides when it arrived, and the peers that the sender can reach.
    pub(super) fn pinged(&self, peer: &SiteName, (theirs, ours): (u64, u64), contacts: Vec<Contact>) {
        let inbound = contacts.into_iter().take(INBOUND_MAX).filter_map(|contact| {
            let Contact { site, age_ms, rtt_us } = contact;
            let site = SiteName::new(&site).ok()?.to_string();
            Some(InboundLink { site, age_ms, rtt_us })
        });
        let inbound = inbound.collect();
        self.with(peer, |known| {
            known.inbound = inbound;
            // Absent in a message of an older version.
            if theirs > 0 {
                let difference = i64::try_from(theirs).unwrap_or(i64::MAX).saturating_sub_unsigned(ours);
                if known.clocks.len() == CLOCKS {
                    known.clocks.pop_front();
                }
                known.clocks.push_back(difference);
            }
        });
    }

    /// All diagnostic data about one peer.
    pub(super) fn report(&self, peer: &SiteName) -> PeerReport {
        self.with(peer, |known| PeerReport {
            name: peer.to_string(),
            version: known.version.clone(),
            // The fastest message makes the clock of the peer look latest.
            clock_skew_ms: known.clocks.iter().max().copied(),
            certificate_ends: known.certificate_ends,
            problem: known.problem.clone(),
            inbound: known.inbound.clone(),
            ..PeerReport::default()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_message_does_not_make_a_clock_wrong() {
        let contacts = Contacts::default();
        let west = SiteName::new("west").unwrap();
        let skew = || contacts.report(&west).clock_skew_ms;
        contacts.pinged(&west, (0, 1_000), Vec::new());
        assert_eq!(skew(), None, "an older agent tells no clock");
        for delay in [9_000, 20, 12_000] {
            contacts.pinged(&west, (1_000_000, 1_000_000 + delay), Vec::new());
        }
        assert_eq!(skew(), Some(-20));
        for _ in 0..CLOCKS {
            contacts.pinged(&west, (1_060_000, 1_000_000), Vec::new());
        }
        assert_eq!(skew(), Some(60_000), "a clock that jumped is believed after a few messages");
    }

    #[test]
    fn what_a_peer_reports_is_kept_within_bounds() {
        let contacts = Contacts::default();
        let west = SiteName::new("west").unwrap();
        let contact = |site: String| Contact { site, age_ms: Some(3), rtt_us: None };
        let many = (0..INBOUND_MAX + 9).map(|n| contact(format!("s{n}")));
        contacts.pinged(&west, (1, 1), many.chain([contact("no name!".to_owned())]).collect());
        assert_eq!(contacts.report(&west).inbound.len(), INBOUND_MAX);
        contacts.pinged(&west, (1, 1), vec![contact("no name!".to_owned()), contact("east".to_owned())]);
        assert_eq!(contacts.report(&west).inbound.len(), 1);
    }

    #[test]
    fn problem_ends_with_a_connection() {
        let contacts = Contacts::default();
        let west = SiteName::new("west").unwrap();
        contacts.lost(&west, "connection refused");
        assert_eq!(contacts.report(&west).problem.as_deref(), Some("connection refused"));
        contacts.connected(&west, "0.1.0");
        let report = contacts.report(&west);
        assert_eq!((report.problem, report.version.as_deref()), (None, Some("0.1.0")));
    }
}
