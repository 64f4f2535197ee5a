//! What an agent reads from etcd: the state of its local members, and the peer ports of all.

use quorate_core::controller::{Comparison, DataHash, Hashes, Sampled, Target};
use quorate_core::federation::observed::{ListedMember, Status, Version};
use quorate_core::id::{Index, Revision, Slot, Term};

use crate::etcd::{At, Node, Stuck};
use crate::world::World;

fn answers(node: &Node) -> bool {
    node.running && node.stuck() != Some(Stuck::Frozen)
}

impl World {
    /// The running etcd of a local slot, or the external member that the slot stands for: its cluster and its index.
    pub(crate) fn running(&self, s: usize, slot: &Slot) -> Option<(usize, At)> {
        let own =
            self.sites[s].volumes.iter().find(|volume| volume.slot == *slot).and_then(|volume| volume.node);
        // It admits its agent only if it has read the roots of their site.
        let own = own.filter(|(c, at)| self.clusters[*c].nodes[*at].trusts & self.sites[s].trust.own != 0);
        let external = || self.external(s).find(|(other, _)| other == slot).map(|(_, at)| (0, at));
        own.or_else(external).filter(|(c, at)| answers(&self.clusters[*c].nodes[*at]))
    }

    /// The members that quorate has not created, with their slots at the site that declares them.
    fn external(&self, s: usize) -> impl Iterator<Item = (Slot, At)> {
        let nodes =
            self.clusters.iter().take(1).flat_map(|cluster| &cluster.nodes).take(self.scenario.external);
        nodes.enumerate().map(move |(at, node)| (Slot::external(&self.names[s], node.id), at))
    }

    pub(crate) fn sample(&self, s: usize, mut slots: Vec<Slot>, external: bool, true_at: u64) -> Sampled {
        if external {
            slots.extend(self.external(s).map(|(slot, _)| slot));
        }
        let mut sampled = Sampled { true_at, statuses: Vec::with_capacity(slots.len()), leading: None };
        for slot in slots {
            let Some((c, at)) = self.running(s, &slot) else { continue };
            let cluster = &self.clusters[c];
            if cluster.nodes[at].leader() == Some(at)
                && let Some((term, list)) = cluster.linearizable_list(at)
            {
                sampled.leading = Some((slot.clone(), list.clone(), Term(term)));
            }
            sampled.statuses.extend(self.status(c, at).map(|status| (slot, status)));
        }
        sampled
    }

    /// The leader that a local member follows, as it is listed.
    pub(crate) fn leader_of(&self, s: usize, slot: &Slot) -> Option<ListedMember> {
        let (c, at) = self.running(s, slot)?;
        let cluster = &self.clusters[c];
        let leader = &cluster.nodes[cluster.nodes[at].leader()?];
        cluster.linearizable_list(at)?.1.get(leader.id).cloned()
    }

    /// The member behind a peer port. A response needs both directions of the link.
    fn answering(&self, s: usize, target: &Target) -> Option<&Node> {
        let cluster = self.clusters.iter().find(|cluster| cluster.id == target.cluster)?;
        let node = &cluster.nodes[cluster.find(target.member)?];
        let open = self.links.both(s, node.site) && !self.setup.unreachable.contains(&target.peer_url);
        (answers(node) && open && self.accepts_probe(s, node, target)).then_some(node)
    }

    pub(crate) fn probe(&self, s: usize, target: &Target) -> Option<u32> {
        self.answering(s, target).map(|node| self.rtt_us(s, node.site))
    }

    /// Whether a member was started with the port of the URL to which it moves.
    pub(crate) fn listens(&self, target: &Target) -> bool {
        let volumes = self.sites.iter().flat_map(|site| &site.volumes);
        let mut options =
            volumes.filter(|v| v.also.as_ref() == Some(&target.peer_url)).filter_map(|v| v.running.as_ref());
        options.any(|options| target.peer_url.port().is_some_and(|port| options.peer_ports.contains(&port)))
    }

    pub(crate) fn hashes(&self, s: usize, comparison: &Comparison) -> Option<Hashes> {
        let (c, at) = self.running(s, &comparison.slot)?;
        let theirs = self.answering(s, &comparison.target).filter(|node| node.applied() > 0)?;
        let hash = |node: &Node| DataHash { hash: u32::from(node.corrupt), compacted: Revision(0) };
        Some(Hashes {
            revision: comparison.revision,
            ours: hash(&self.clusters[c].nodes[at]),
            theirs: hash(theirs),
        })
    }

    pub(crate) fn status(&self, cluster: usize, at: At) -> Option<Status> {
        let cluster = &self.clusters[cluster];
        let node = cluster.nodes.get(at).filter(|n| n.running)?;
        let minor = node.version.minor - u16::from(self.sites[node.site].older_etcd);
        Some(Status {
            cluster: cluster.id,
            member: node.id,
            leader: node.leader().and_then(|leader| cluster.nodes.get(leader)).map(|leader| leader.id),
            term: Term(node.term()),
            index: Index(node.commit() as u64),
            applied: Index(node.applied() as u64),
            revision: Revision(node.revision()),
            db_size: self.db_size(node.site, at),
            db_in_use: Some(self.setup.data),
            version: Version { minor, ..node.version },
            storage: Some(Version { major: 3, minor: cluster.format, patch: 0 }),
            learner: node.conf().has(at) && !node.conf().is_voter(at),
            alarm: cluster.no_space || self.setup.alarm.is_some(),
            alarms: self.setup.alarm.into_iter().collect(),
            faulty: node.leader().is_none(),
            list: cluster.local_list(at).map(quorate_core::federation::observed::MemberList::digest),
            ready: if node.conf().is_voter(at) {
                cluster.linearizable_list(at).is_some()
            } else {
                node.leader().is_some()
            },
            downgrading: cluster.downgrading,
        })
    }

    /// The local member that leads: its cluster and its index there.
    pub fn leading(&self, s: usize) -> Option<(usize, At)> {
        let nodes = self.sites[s].volumes.iter().filter_map(|v| v.node);
        nodes.into_iter().find(|(c, at)| {
            let node = &self.clusters[*c].nodes[*at];
            node.running && node.leader() == Some(*at)
        })
    }
}
