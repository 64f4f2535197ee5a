//! The true state, as far as the model of etcd does not record it itself.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_core::federation::member::{Grant, IncarnationState};
use quorate_core::id::{Epoch, MemberId, OpId, PeerUrl, Seq, Uid};
use quorate_core::intent::record::Record;
use quorate_core::intent::{Intent, IntentKind, IntentState, Resolution};

use crate::etcd::{At, Cluster, Conf, Node};

/// An agent may act on observations as old as the rules allow, plus the time of one run.
pub(crate) const GRACE_MS: u64 = 9_000;

/// One operation with its true state.
#[derive(Debug, Clone)]
pub(crate) struct Op {
    pub(crate) id: OpId,
    pub(crate) seq: Seq,
    pub(crate) kind: IntentKind,
    pub(crate) sent: bool,
    pub(crate) ended: bool,
    /// It was agreed that it did not happen and never will.
    pub(crate) void: bool,
}

/// The true state.
#[derive(Debug)]
pub struct Truth {
    /// Steps that were carried out, by kind.
    pub steps: BTreeMap<&'static str, u64>,
    /// The agents' events by reason, and refused forgeries.
    pub operations: BTreeMap<&'static str, u64>,
    /// How many backup files were made.
    pub files: u64,
    /// When the alarm began.
    pub alarm_since: u64,
    /// A majority of the voters has lost its data.
    pub disaster: bool,
    /// The operator has confirmed a rollback at every site. Only then a serving member may be stopped permanently.
    pub(crate) rolls_back: bool,
    /// `quorate recover` has promised that no acknowledged write is lost.
    pub(crate) promised: bool,
    pub(crate) ops: Vec<Op>,
    pub(crate) seeds: Vec<(Uid, Epoch, usize)>,
    pub(crate) forgiven: u32,
    /// When a record that called the data of a member lost was last written or replaced.
    pub(crate) attested_until: BTreeMap<MemberId, u64>,
    pub(crate) highest: Vec<(Epoch, Seq)>,
    pub(crate) alive_at: Vec<u64>,
    pub(crate) steady_since: Vec<u64>,
    /// The last time at which no leader had a quorum.
    pub(crate) leaderless_at: u64,
    pub(crate) led_at: Vec<u64>,
    pub(crate) quorum_at: u64,
    pub(crate) conf: Option<Arc<Conf>>,
    pub(crate) changed_at: u64,
    /// When the last fault ends that may keep messages from agents.
    pub(crate) disturbed_until: u64,
    pub(crate) freed: Vec<(PeerUrl, u64)>,
    pub(crate) tokens: Vec<super::tokens::Usable>,
    pub(crate) reported: [bool; 24],
}

impl Truth {
    /// The state before any event.
    pub fn new(sites: usize) -> Self {
        Self {
            steps: BTreeMap::new(),
            operations: BTreeMap::new(),
            files: 0,
            alarm_since: 0,
            disaster: false,
            rolls_back: false,
            promised: false,
            ops: Vec::new(),
            seeds: Vec::new(),
            forgiven: 0,
            attested_until: BTreeMap::new(),
            highest: vec![(Epoch(0), Seq(0)); sites],
            alive_at: Vec::new(),
            steady_since: Vec::new(),
            leaderless_at: 0,
            led_at: Vec::new(),
            quorum_at: super::scenario::BEGIN_MS,
            conf: None,
            changed_at: 0,
            disturbed_until: super::history::HEALED_AT,
            freed: Vec::new(),
            tokens: Vec::new(),
            reported: [false; 24],
        }
    }

    /// Counts a step that was carried out.
    pub fn count_step(&mut self, kind: &'static str) {
        *self.steps.entry(kind).or_default() += 1;
    }

    /// Records a seed that may start.
    pub fn note_seed(&mut self, grant: &Grant, site: usize) {
        self.seeds.push((grant.uid, grant.epoch, site));
    }

    /// Records the seed of a world that starts with a cluster.
    pub fn note_bootstrap(&mut self, uid: Uid, epoch: Epoch, site: usize) {
        self.seeds.push((uid, epoch, site));
    }

    /// A fault has removed or rolled back this site's record: its numbers may fall.
    pub const fn forgive(&mut self, s: usize) {
        self.forgiven |= 1 << s;
    }

    /// The highest number that was ever stored at a site.
    pub fn highest_at(&self, s: usize) -> (Epoch, Seq) {
        self.highest.get(s).copied().unwrap_or_default()
    }

    /// Checks `i18` on the durable store, before a record is written.
    pub fn note_persist(&mut self, s: usize, old: Option<&Record>, new: &Record, now: u64) {
        let number = (new.epoch, new.seq());
        let fell = old.is_some_and(|old| number < (old.epoch, old.seq()));
        if fell && self.forgiven & (1 << s) == 0 {
            self.reported[18] = true;
        }
        self.highest[s] = self.highest[s].max(number);
        let lost = old
            .into_iter()
            .chain([new])
            .flat_map(|record| &record.incarnations)
            .filter(|incarnation| incarnation.state == IncarnationState::Lost);
        self.attested_until.extend(lost.filter_map(|incarnation| Some((incarnation.member?, now))));
    }

    /// Records a proposal of an executor.
    pub fn note_proposal(&mut self, intent: &Intent) {
        if let Some(op) = self.ops.iter_mut().find(|op| op.id == intent.op) {
            op.seq = intent.seq;
        } else {
            let (id, seq, kind) = (intent.op, intent.seq, intent.kind.clone());
            self.ops.push(Op { id, seq, kind, sent: false, ended: false, void: false });
        }
    }

    /// etcd has refused for certain: the operation counts as never sent.
    pub fn note_refused(&mut self, op: Option<OpId>) {
        if let Some(op) = self.ops.iter_mut().find(|o| Some(o.id) == op) {
            op.sent = false;
        }
    }

    /// Records which operations were resolved.
    pub fn note_resolution(&mut self, resolution: &Resolution) {
        for op in &mut self.ops {
            let closed = resolution.closed.contains(&op.id);
            let done = op.id == resolution.op && resolution.state != IntentState::Open;
            op.ended |= closed || done;
            op.void |= closed || (done && resolution.state == IntentState::Void);
        }
    }

    /// Checks `i11` before a directory is archived: not that of a listed, intact voter of a running cluster.
    pub fn note_archive(&mut self, cluster: &Cluster, at: At, permitted: bool) {
        let node = &cluster.nodes[at];
        let listed = cluster.true_leader().is_some_and(|leader| cluster.nodes[leader].conf().is_voter(at));
        if listed
            && !permitted
            && node.disk
            && !node.behind
            && !node.conf().gone.contains(&node.id)
            && !node.amnesia
        {
            self.reported[11] = true;
        }
    }

    /// Whether the data of a member are lost, whatever is listed.
    pub const fn lost(&self, node: &Node) -> bool {
        !node.disk || node.behind
    }

    pub(crate) fn alive(&self, at: At, now: u64) -> bool {
        self.alive_at.get(at).is_some_and(|seen| seen + GRACE_MS >= now)
    }

    pub(crate) fn follow(&mut self, cluster: &Cluster, now: u64) -> Option<(Arc<Conf>, Arc<Conf>)> {
        self.alive_at.resize(cluster.nodes.len(), 0);
        self.steady_since.resize(cluster.nodes.len(), now);
        self.led_at.resize(cluster.nodes.len(), 0);
        for (since, _) in
            self.steady_since.iter_mut().zip(&cluster.nodes).filter(|(_, node)| !node.running || node.hangs())
        {
            *since = now;
        }
        let Some(leader) = cluster.true_leader() else {
            self.leaderless_at = now;
            return None;
        };
        self.quorum_at = now;
        self.led_at[leader] = now;
        let conf = cluster.nodes[leader].conf();
        for at in 0..cluster.nodes.len() {
            let reached = at == leader || (cluster.reaches(leader, at) && cluster.reaches(at, leader));
            if reached {
                self.alive_at[at] = now;
            } else {
                self.steady_since[at] = now;
            }
        }
        let old = self.conf.replace(Arc::clone(conf));
        match old {
            Some(old) if !Arc::ptr_eq(&old, conf) && old.list.digest() != conf.list.digest() => {
                for member in old.list.iter().filter(|m| conf.list.get(m.id).is_none()) {
                    self.freed.push((member.peer_url.clone(), now));
                }
                self.changed_at = now;
                Some((old, Arc::clone(conf)))
            }
            _ => None,
        }
    }
}
