//! The supervisors: the guard decides whether etcd may start.

use quorate_core::federation::member::{
    DirFacts, EtcdOptions, Grant, GrantKind, Incarnation, IncarnationState, Mark, Process,
};
use quorate_core::federation::spec::DEFAULT_VERSION;
use quorate_core::id::{ClusterId, Index, MemberId, Term};
use quorate_core::identity::{self, Evidence, Start};
use quorate_core::reason::Code;

use crate::etcd::{At, Cluster};
use crate::rng::Rng;
use crate::versions::program;
use crate::world::{Event, World};

/// A supervisor restarts an etcd that has ended after this time.
const RESTART_MS: u64 = 1_000;
/// After so many exits in a row a supervisor checks the database.
const SUSPECT_EXITS: u8 = 2;

/// How long a supervisor waits for its agent's word on a directory (rule I5).
const VOUCH_MS: u64 = 2_000;

impl World {
    /// The etcd member behind a volume.
    pub fn node(&self, s: usize, v: usize) -> Option<&super::etcd::Node> {
        let (cluster, at) = self.sites[s].volumes[v].node?;
        self.clusters.get(cluster)?.nodes.get(at)
    }

    /// The state of a data directory.
    pub fn dir(&self, s: usize, v: usize) -> DirFacts {
        let Some((cluster, at)) = self.sites[s].volumes[v].node else { return DirFacts::Empty };
        let cluster = &self.clusters[cluster];
        let node = &cluster.nodes[at];
        match &self.sites[s].volumes[v].damaged {
            Some((log, exits)) if *exits < SUSPECT_EXITS => return log.clone(),
            Some(_) => return DirFacts::Unreadable("the database is damaged".to_owned()),
            None => {}
        }
        if !node.disk {
            return DirFacts::Empty;
        }
        let index = Index(node.durable() as u64);
        DirFacts::Present { cluster: cluster.id, member: node.id, term: Term(node.term()), index }
    }

    /// One turn of the supervisor: it checks its volume and its process, and does what the guard permits.
    pub fn supervise(&mut self, s: usize, v: usize) {
        let running = self.node(s, v).is_some_and(|n| n.running);
        let volume = &mut self.sites[s].volumes[v];
        if !volume.supervised || matches!(volume.process, Process::Stopped | Process::Fenced) {
            return;
        }
        if volume.held_until > self.now {
            let rest = volume.held_until - self.now;
            self.schedule(rest, Event::Supervise(s, v));
            return;
        }
        if running {
            volume.process = Process::Running;
            return;
        }
        if matches!(volume.process, Process::Quarantined(_)) {
            return;
        }
        let is_started = volume.running.as_ref() == volume.grant.as_ref().map(|grant| &grant.settings);
        if volume.process == Process::Starting && is_started && self.hangs_at_start(s, v) {
            return;
        }
        if self.lacks_image(s, v) {
            return self.schedule(RESTART_MS, Event::Supervise(s, v));
        }
        let dir = self.dir(s, v);
        let Some(seen) = self.seen_by_agent(s, v, &dir) else { return };
        let volume = &self.sites[s].volumes[v];
        let evidence = Evidence {
            incarnation: volume.incarnation.as_ref(),
            outside: volume.outside.as_ref(),
            dir: &dir,
            grant: volume.grant.as_ref(),
            seen,
            fenced: false,
        };
        let known = volume.incarnation.as_ref().map(|there| evidence.known(there.id));
        match identity::decide(evidence) {
            Start::New => self.start_seed(s, v),
            Start::Join => self.start_join(s, v),
            Start::Resume => self.start_etcd(s, v),
            Start::ClearAndStart => {}
            Start::Await(reason) => {
                self.count(reason.rule());
                self.sites[s].volumes[v].process = Process::AwaitingGrant;
            }
            Start::Refuse(reason) => {
                self.count(reason.rule());
                self.note(|| format!("guard refuses: {reason}"), Some(s));
                let volume = &mut self.sites[s].volumes[v];
                volume.process = Process::Quarantined(reason);
                // A supervisor stores the incarnation together with its grant.
                let granted = volume.grant.as_ref().map(|grant| Self::beside(grant, false));
                volume.incarnation = volume.incarnation.take().or(granted);
                volume.incarnation.iter_mut().zip(known).for_each(|(there, known)| there.mark = known);
            }
        }
    }

    /// The highest mark at which the agents saw this directory; none while the supervisor still waits for that.
    fn seen_by_agent(&mut self, s: usize, v: usize, dir: &DirFacts) -> Option<Mark> {
        let volume = &mut self.sites[s].volumes[v];
        let unanswered = volume.seen.is_none() && matches!(dir, DirFacts::Present { .. });
        match volume.asks {
            None if unanswered => {
                volume.asks = Some(self.now + VOUCH_MS);
                self.schedule(VOUCH_MS, Event::Supervise(s, v));
                None
            }
            Some(until) if unanswered && self.now < until => None,
            _ => {
                volume.asks = None;
                Some(volume.seen.take().unwrap_or_default())
            }
        }
    }

    fn beside(grant: &Grant, seed: bool) -> Incarnation {
        Incarnation {
            slot: grant.slot.clone(),
            id: grant.incarnation,
            state: IncarnationState::Started,
            epoch: grant.epoch,
            cluster: grant.cluster,
            member: grant.member,
            mark: Mark::default(),
            seed,
            granted: true,
            archived: false,
        }
    }

    fn start_seed(&mut self, s: usize, v: usize) {
        let Some(grant) = self.sites[s].volumes[v].grant.clone() else { return };
        self.replace_cluster(s, &grant);
        let rng = Rng::new(self.seed, 1_000 + self.clusters.len() as u64);
        let mut cluster =
            Cluster::seed(&grant.token(), grant.peer_url.clone(), grant.name.clone(), s, self.now, rng);
        cluster.format = program(&grant.settings.version).minor;
        let (id, member) = (cluster.id, cluster.nodes[0].id);
        self.truth.note_seed(&grant, s);
        self.clusters.push(cluster);
        let number = self.clusters.len() - 1;
        self.copy_links(number);
        let volume = &mut self.sites[s].volumes[v];
        volume.incarnation = Some(Self::beside(&grant, grant.kind == GrantKind::Seed));
        volume.node = Some((number, 0));
        self.start_etcd(s, v);
        // The supervisor reads the ids from its etcd as soon as that responds.
        if let Some(incarnation) = &mut self.sites[s].volumes[v].incarnation {
            incarnation.cluster = Some(id);
            incarnation.member = Some(member);
        }
    }

    fn start_join(&mut self, s: usize, v: usize) {
        let Some(grant) = self.sites[s].volumes[v].grant.clone() else { return };
        let Some((cluster, at)) = grant.cluster.zip(grant.member).and_then(|(c, m)| self.find_node(c, m))
        else {
            return;
        };
        // An agent that has ended with the first grant cannot know that it was used. Such a learner has never voted, and
        // was never offered for a promotion.
        let incarnations = self.sites[s].store.record.iter().flat_map(|record| &record.incarnations);
        let unrecorded = incarnations.into_iter().any(|i| i.id == grant.incarnation && !i.granted);
        if unrecorded && self.truth.conf.as_ref().is_some_and(|conf| !conf.is_voter(at)) {
            self.clusters[cluster].nodes[at].behind = false;
        }
        let volume = &mut self.sites[s].volumes[v];
        volume.incarnation = Some(Self::beside(&grant, false));
        volume.node = Some((cluster, at));
        self.start_etcd(s, v);
    }

    pub(crate) fn find_node(&self, cluster: ClusterId, member: MemberId) -> Option<(usize, At)> {
        self.clusters
            .iter()
            .enumerate()
            .filter(|(_, c)| c.id == cluster)
            .find_map(|(number, c)| Some((number, c.find(member)?)))
    }

    fn start_etcd(&mut self, s: usize, v: usize) {
        let Some((cluster, at)) = self.sites[s].volumes[v].node else { return };
        let version = self.sites[s].volumes[v]
            .grant
            .as_ref()
            .map_or_else(|| DEFAULT_VERSION.into(), |grant| grant.settings.version.clone());
        // With a downgrade enabled, etcd's check of a joiner's version fails whichever program that runs.
        let barred = self.clusters[cluster].downgrading && !self.clusters[cluster].nodes[at].started;
        let options = self.sites[s].volumes[v].grant.as_ref().map_or_default(|grant| grant.settings.clone());
        let unfit = barred || !self.clusters[cluster].suits(&version);
        let fatal = self.fatal_line(s, &options).or_else(|| unfit.then_some("incompatible version"));
        let volume = &mut self.sites[s].volumes[v];
        volume.blocked =
            volume.image.as_ref().filter(|image| **image != version).map(|_| Code::EtcdOtherVersion);
        let damaged = volume.damaged.as_mut().map(|(_, exits)| *exits += 1).map(|()| "invalid database");
        if let Some(line) = fatal.or(damaged).or_else(|| volume.blocked.map(Code::name)) {
            volume.starts += u64::from(volume.blocked.is_none());
            (volume.process, volume.running, volume.last_words) = (Process::Exited, None, Some(line));
            return self.etcd_ended(s, v);
        }
        self.judge_options(s, &options);
        if self.hangs_at_start(s, v) {
            let volume = &mut self.sites[s].volumes[v];
            (volume.process, volume.running) = (Process::Starting, Some(options));
            return volume.starts += 1;
        }
        self.note(|| format!("etcd of volume {v} starts"), Some(s));
        // There is nothing with which the data of a seed could be compared.
        let fresh = at > 0 && self.fresh_storage_fault(s);
        let cluster = &mut self.clusters[cluster];
        cluster.advance(self.now);
        let node = &mut cluster.nodes[at];
        (node.site, node.version) = (s, program(&version));
        let site = &self.sites[s];
        (node.root, node.trusts) =
            (site.volumes[v].issuer.unwrap_or(site.trust.own), site.trust.files(self.now));
        if fresh && !node.started {
            node.corrupt = true;
        }
        cluster.start(at);
        let volume = &mut self.sites[s].volumes[v];
        (volume.process, volume.interrupted, volume.last_words) = (Process::Running, false, None);
        volume.running = volume.grant.as_ref().map(|grant| grant.settings.clone());
        volume.starts += 1;
    }

    /// The process has ended: the supervisor checks again after a back-off.
    pub fn etcd_ended(&mut self, s: usize, v: usize) {
        let volume = &mut self.sites[s].volumes[v];
        if volume.process == Process::Running {
            volume.process = Process::Exited;
        }
        self.schedule(RESTART_MS, Event::Supervise(s, v));
    }

    /// Notices processes that ended by themselves (removed, or panicked).
    pub fn notice_ends(&mut self, s: usize) {
        for v in 0..self.sites[s].volumes.len() {
            let running = self.node(s, v).is_some_and(|n| n.running);
            if self.sites[s].volumes[v].process == Process::Running && !running {
                self.etcd_ended(s, v);
            }
        }
    }

    /// Stops etcd and moves its directory to the archive.
    pub fn archive(&mut self, s: usize, v: usize) {
        if let Some((cluster, at)) = self.sites[s].volumes[v].node {
            let attested = self.attested_lost(self.clusters[cluster].nodes[at].id);
            let permitted = attested || self.truth.rolls_back || self.is_forked() && cluster == 0;
            self.truth.note_archive(&self.clusters[cluster], at, permitted);
            self.clusters[cluster].stop(at);
        }
        let volume = &mut self.sites[s].volumes[v];
        volume.incarnation = None;
        (volume.grant, volume.running, volume.image, volume.blocked) = (None, None, None, None);
        (volume.node, volume.asks, volume.leaving, volume.interrupted) = (None, None, false, false);
        (volume.archived, volume.fragmented, volume.damaged) = (volume.archived + 1, false, None);
        volume.process = Process::AwaitingGrant;
    }

    /// A grant arrives at the supervisor; a running etcd is restarted if it has other settings.
    pub fn granted(&mut self, s: usize, v: usize, grant: Grant) {
        let volume = &mut self.sites[s].volumes[v];
        if matches!(volume.process, Process::Quarantined(_)) && grant.kind == GrantKind::Resume {
            volume.process = Process::Unknown;
        }
        let other = volume.process == Process::Running && volume.running.as_ref() != Some(&grant.settings);
        let EtcdOptions { version, heartbeat_ms, election_ms, peer_ports, .. } =
            volume.grant.insert(grant).settings.clone();
        if other {
            let leads = self.leading(s).is_some_and(|node| self.sites[s].volumes[v].node == Some(node));
            let who = if leads { " as leader" } else { "" };
            self.note(|| format!("restarts with {heartbeat_ms} {election_ms} {peer_ports:?}{who}"), Some(s));
            if self.sites[s].volumes[v].node.is_some_and(|(c, _)| !self.clusters[c].suits(&version)) {
                self.violate(
                    "version",
                    format!("site {} stops a member for {version}, which cannot start", self.names[s]),
                );
            }
            self.interrupt(s, v, RESTART_MS);
        } else {
            self.supervise(s, v);
        }
    }

    /// A planned interruption of a member, for so long.
    pub(crate) fn interrupt(&mut self, s: usize, v: usize, ms: u64) {
        self.judge_interruption(s, v);
        self.stop_etcd(s, v);
        let volume = &mut self.sites[s].volumes[v];
        (volume.process, volume.held_until) = (Process::Starting, self.now + ms);
        self.schedule(ms, Event::Supervise(s, v));
    }

    pub(crate) fn stop_etcd(&mut self, s: usize, v: usize) {
        if let Some((cluster, at)) = self.sites[s].volumes[v].node {
            self.clusters[cluster].stop(at);
        }
    }

    pub(crate) fn copy_links(&mut self, number: usize) {
        let count = self.sites.len();
        for from in 0..count {
            for to in 0..count {
                let up = !self.links.is_cut(from, to);
                if !up {
                    self.clusters[number].set_link(from, to, false);
                }
            }
        }
    }

    /// Cuts or restores one direction between two sites, for agents and members.
    pub fn set_link(&mut self, from: usize, to: usize, up: bool) {
        self.links.set(from, to, up);
        for cluster in &mut self.clusters {
            cluster.set_link(from, to, up);
        }
    }
}

impl World {
    /// The site whose member leads.
    pub fn leading_site(&self) -> Option<usize> {
        let cluster = self.clusters.last()?;
        Some(cluster.nodes[cluster.true_leader()?].site)
    }
}
