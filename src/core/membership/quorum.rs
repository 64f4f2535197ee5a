//! Quorum arithmetic by member, zone and site (docs/internals/rules.md).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::federation::view::{MemberView, View};
use crate::id::{MemberId, SiteName, ZoneName};

/// q(n): the smallest majority of n voters.
pub const fn quorum(voters: usize) -> usize {
    voters / 2 + 1
}

/// The fault tolerance of the voters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Arithmetic {
    /// n.
    pub voters: usize,
    /// Alive voters.
    pub alive: usize,
    /// q(n).
    pub quorum: usize,
}

impl Arithmetic {
    /// For n voters of which some are alive.
    pub const fn new(voters: usize, alive: usize) -> Self {
        Self { voters, alive, quorum: quorum(voters) }
    }

    /// alive − q(n); negative means quorum lost.
    #[expect(clippy::cast_possible_wrap, reason = "at most a few dozen voters")]
    pub const fn margin(&self) -> i64 {
        self.alive as i64 - self.quorum as i64
    }
}

impl std::fmt::Display for Arithmetic {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{} alive, quorum {}, margin {}", self.alive, self.voters, self.quorum, self.margin())
    }
}

/// The arithmetic of the current voters.
pub fn arithmetic(view: &View) -> Arithmetic {
    let (mut voters, mut alive) = (0, 0);
    for member in view.voters() {
        voters += 1;
        alive += usize::from(member.liveness.alive());
    }
    Arithmetic::new(voters, alive)
}

/// The arithmetic after a member became a voter, or after a voter was removed.
pub fn after(view: &View, joins: Option<MemberId>, leaves: Option<MemberId>) -> Arithmetic {
    let (mut voters, mut alive) = (0, 0);
    for member in &view.members {
        let counts = (!member.learner || Some(member.id) == joins) && Some(member.id) != leaves;
        voters += usize::from(counts);
        alive += usize::from(counts && member.liveness.alive());
    }
    Arithmetic::new(voters, alive)
}

/// A failure domain: a site, or a zone within one.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Domain {
    /// The site.
    pub site: SiteName,
    /// The zone; none = the whole site.
    pub zone: Option<ZoneName>,
}

impl std::fmt::Display for Domain {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.zone {
            Some(zone) => write!(f, "{}/{zone}", self.site),
            None => write!(f, "{}", self.site),
        }
    }
}

/// A node whose loss would stop writes because several voters run on it: site, name, and the number of alive voters.
pub fn crowded(view: &View) -> Option<(&SiteName, &str, usize)> {
    let now = arithmetic(view);
    let placed = view.sites.iter().flat_map(|site| {
        let nodes = site.observation.iter().flat_map(|observation| &observation.nodes);
        nodes.map(|placed| (&site.name, placed))
    });
    let mut nodes: BTreeMap<(&SiteName, &str), usize> = BTreeMap::new();
    for (site, placed) in placed {
        let alive = |m: &MemberView| m.slot.as_ref() == Some(&placed.slot) && m.liveness.alive();
        *nodes.entry((site, &placed.node)).or_default() += view.voters().filter(|m| alive(m)).count();
    }
    // A node with one voter is no greater risk than the voter itself.
    let mut crowded = nodes.into_iter().filter(|(_, alive)| *alive > 1 && now.alive - alive < now.quorum);
    crowded.next().map(|((site, node), alive)| (site, node, alive))
}

/// c(V) = max_d w_d − (n − q(n)) over sites or zones, for voters given by their member views (rule I4).
#[expect(clippy::cast_possible_wrap, reason = "at most a few dozen voters")]
pub fn concentration<'a>(
    voters: &(impl Iterator<Item = &'a MemberView> + Clone),
    zones: bool,
) -> (i64, Option<SiteName>) {
    let n = voters.clone().count();
    let mut worst: (usize, Option<&SiteName>) = (0, None);
    for member in voters.clone() {
        let Some(slot) = &member.slot else { continue };
        let same = |other: &&MemberView| {
            other.slot.as_ref().is_some_and(|s| s.site == slot.site && (!zones || s.zone == slot.zone))
        };
        let weight = voters.clone().filter(same).count();
        if weight > worst.0 {
            worst = (weight, Some(&slot.site));
        }
    }
    let spare = n - quorum(n).min(n);
    (worst.0 as i64 - spare as i64, worst.1.cloned())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::federation::observed::Placed;

    #[test]
    fn the_heaviest_domain_is_a_site_or_a_zone_of_one() {
        let view = crate::membership::scenario::Story::read(
            "wish a\nmember 1 a/x leader\nmember 2 a/y-1\nmember 3 b/x\nmember 4 b/x-1\nmember 5 c/x",
        )
        .view();
        let site = |name| Some(SiteName::new(name).unwrap());
        assert_eq!(concentration(&view.voters(), false), (0, site("a")), "the first of two");
        assert_eq!(concentration(&view.voters(), true), (0, site("b")));
    }

    #[test]
    fn a_node_is_reported_if_its_voters_are_several_and_needed() {
        let on = |nodes: &[&str], last: &str| {
            let members: Vec<_> = (1..=nodes.len()).map(|n| format!("member {n} a/x-{n}")).collect();
            let mut view = crate::membership::scenario::Story::read(&(members.join("\n") + last)).view();
            let slots = view.members.iter().filter_map(|m| m.slot.clone());
            let placed =
                slots.zip(nodes).map(|(slot, node)| Placed { slot, node: (*node).to_owned() }).collect();
            Arc::make_mut(view.sites[0].observation.as_mut().unwrap()).nodes = placed;
            crowded(&view).map(|(_, node, alive)| (node.to_owned(), alive))
        };
        assert_eq!(on(&["n1", "n2", "n2"], ""), Some(("n2".to_owned(), 2)));
        assert_eq!(on(&["n1", "n2", "n3"], " unknown"), None);
        assert_eq!(on(&["n1", "n2", "n2", "n3", "n4"], ""), None);
    }

    #[test]
    fn majorities() {
        let expected = [(1, 1), (2, 2), (3, 2), (4, 3), (5, 3), (6, 4), (7, 4), (9, 5)];
        for (n, q) in expected {
            assert_eq!(quorum(n), q, "q({n})");
        }
        assert_eq!(Arithmetic::new(3, 1).margin(), -1);
        assert_eq!(Arithmetic::new(3, 3).to_string(), "3/3 alive, quorum 2, margin 1");
    }
}
