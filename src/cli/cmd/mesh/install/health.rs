//! Whether the upgrade of a mesh may go on to the next cluster. Pure.

use std::collections::BTreeMap;

use quorate_core::condition::Status;
use quorate_core::federation::view::REACHABLE_MS;
use quorate_core::report::{PeerReport, SiteReport};
use quorate_link::transport::dial::is_unanswered;

use super::site::Site;
use crate::cmd::mesh::cluster::{items, text};
use crate::cmd::status::inactive;
use crate::cmd::target::full_name;

/// What the agents that answer report, by their site.
#[derive(Default)]
pub(super) struct Health(pub(super) BTreeMap<String, (SiteReport, Vec<Status>)>);

/// Why an agent has no connection to a peer.
pub(super) fn outbound(peer: &PeerReport) -> Option<String> {
    let PeerReport { name, endpoint, .. } = peer;
    match &peer.problem {
        Some(problem) => Some(format!("no link to {name}: {problem}")),
        None => peer.rtt_us.is_none().then(|| format!("no answer from {name} at {endpoint} yet")),
    }
}

/// Why an agent gets no messages from a peer.
pub(super) fn inbound(peer: &PeerReport) -> Option<String> {
    peer.age_ms.is_none_or(|age| age >= REACHABLE_MS).then(|| format!("{} has not connected yet", peer.name))
}

/// Why an agent lacks a connection to or from a peer.
pub(in crate::cmd::mesh) fn unlinked(report: &SiteReport, name: &str) -> Option<String> {
    let Some(peer) = report.peers.iter().find(|peer| peer.name == name && peer.trusted) else {
        return Some(format!("the roots of {name} are not loaded yet"));
    };
    outbound(peer).or_else(|| inbound(peer))
}

/// The voters of a federation that are not alive.
const fn absent(status: &Status) -> usize {
    status.arithmetic.voters.saturating_sub(status.arithmetic.alive)
}

const fn has_quorum(status: &Status) -> bool {
    status.arithmetic.alive >= status.arithmetic.quorum
}

/// For each voter at a site, whether it is alive.
fn voters_at(status: &Status, site: &str) -> impl Iterator<Item = bool> {
    status
        .members
        .iter()
        .filter(move |one| one.role == "voter" && one.site == site)
        .map(|one| one.state == "alive")
}

impl Health {
    fn peer(&self, of: &Site, peer: &Site) -> Option<&PeerReport> {
        self.0.get(of.name())?.0.peers.iter().find(|one| one.name == peer.name() && one.trusted)
    }

    /// Why the agent of `from` does not reach `site`, and whether it dials the planned address.
    fn fault(&self, from: &Site, site: &Site) -> Option<(String, bool)> {
        let (link, back) = (self.peer(from, site)?, self.peer(site, from)?);
        let planned = items(&from.values["mesh"]["peers"]).find(|peer| peer["name"] == *site.name())?;
        let why = outbound(link).or_else(|| inbound(back))?;
        Some((why, link.endpoint.starts_with(text(&planned["endpoint"]))))
    }

    /// Why some agent does not reach a site. One that has yet to get its roots or its new address does not count.
    pub(super) fn unreachable(&self, site: &Site, sites: &[Site]) -> Option<String> {
        if !self.0.contains_key(site.name()) {
            return Some(format!("the agent of {} does not answer", site.name()));
        }
        sites.iter().find_map(|from| {
            let (why, _) = self.fault(from, site).filter(|(_, is_current)| *is_current)?;
            Some(format!("{} is not reached from {}: {why}", site.name(), from.name()))
        })
    }

    /// Whether a site misses the messages of an agent that has yet to get its new address.
    fn is_missed(&self, site: &str, sites: &[Site]) -> bool {
        let Some(site) = sites.iter().find(|one| one.name() == site) else { return false };
        let mut peers = self.0.get(site.name()).into_iter().flat_map(|(report, _)| &report.peers);
        (site.has_moved && peers.any(|peer| inbound(peer).is_some()))
            || sites.iter().any(|from| matches!(self.fault(from, site), Some((_, false))))
    }

    /// Whether some agent misses a voter of this site.
    pub(super) fn lacks_voters(&self, site: &str) -> bool {
        self.statuses()
            .filter(|status| has_quorum(status))
            .any(|status| voters_at(status, site).any(|alive| !alive))
    }

    fn statuses(&self) -> impl Iterator<Item = &Status> {
        self.0.values().flat_map(|(_, all)| all).filter(|status| !inactive(status))
    }

    /// Whether the agent of a site runs, and every other one that answers fails to connect to its planned address.
    /// A rejected certificate or call has passed the gateway.
    fn admits_no_site(&self, site: &str, sites: &[Site]) -> bool {
        let Some(site) = sites.iter().find(|one| one.name() == site) else { return false };
        let fails = |from: &Site| {
            matches!(self.fault(from, site), Some((_, true)))
                && self.peer(from, site).and_then(|link| link.problem.as_deref()).is_some_and(is_unanswered)
        };
        let mut others = sites
            .iter()
            .filter(|from| from.name() != site.name() && self.0.contains_key(from.name()))
            .peekable();
        others.peek().is_some() && others.all(fails)
    }

    /// The first federation that has its quorum only through the gateway of this site, because voters of other sites are
    /// missing. None has if that gateway admits no site: it may be why they are missed.
    pub(super) fn depending_on(&self, site: &str, sites: &[Site]) -> Option<String> {
        if self.admits_no_site(site, sites) {
            return None;
        }
        let seen =
            self.0.iter().filter(|(from, _)| !self.is_missed(from, sites)).flat_map(|(_, (_, all))| all);
        seen.filter(|status| !inactive(status) && has_quorum(status)).find_map(|status| {
            let lost = status.members.iter().find(|one| one.role == "voter" && one.state != "alive" && one.site != site)?;
            let here = voters_at(status, site).filter(|alive| *alive).count();
            (status.arithmetic.alive.saturating_sub(here) < status.arithmetic.quorum).then(|| {
                let (name, member, at) = (full_name(status), &lost.name, &lost.site);
                format!("its gateway is not replaced while {name} would lose its quorum without it: member {member} at {at} is not alive")
            })
        })
    }

    /// The first federation that lacks more voters than it did `before`, as a site that reaches all others sees it.
    pub(super) fn weakened(&self, before: &Self, sites: &[Site]) -> Option<String> {
        before.0.iter().filter(|(site, _)| !self.is_missed(site, sites)).find_map(|(site, (_, earlier))| {
            let Some((_, all)) = self.0.get(site) else {
                return Some(format!("the agent of {site} does not answer"));
            };
            earlier.iter().filter(|earlier| earlier.arithmetic.alive > 0).find_map(|earlier| {
                let now = all.iter().find(|now| full_name(now) == full_name(earlier) && !inactive(now))?;
                let (alive, voters) = (now.arithmetic.alive, now.arithmetic.voters);
                (alive == 0 || absent(now) > absent(earlier)).then(|| {
                    let (name, had) = (full_name(now), earlier.arithmetic.alive);
                    format!("{site} sees {alive} of {voters} voters of {name} alive, and saw {had} before")
                })
            })
        })
    }
}
