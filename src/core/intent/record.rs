//! The durable record of one agent for one federation, and how it answers proposals (docs/internals/agreement.md).
//!
//! Every function here returns the record that must be persisted *before* the answer is sent.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::federation::ballot::Ballot;
use crate::federation::change::Change::{AddLearner, Promote, Remove, UpdateUrl};
use crate::federation::hibernation::Hibernated;
use crate::federation::member::Incarnation;
use crate::federation::observed::{MemberList, RecordSummary, Seeded};
use crate::federation::spec::{Override, Spec};
use crate::federation::standby::{Promoted, Superseded};
use crate::id::{Digest, Epoch, FederationKey, Generation, MemberId, OpId, Seq, SiteName, Uid};
use crate::intent::{HeldIntent, Intent, IntentKind, IntentState, LastChange, Resolution};
use crate::reason::{Code, Reason};
use crate::served::Served;
use crate::timing::Timing;

/// No lost record was ever this far ahead of others. A higher report may be false, and numbers must not run out.
const FAR: u64 = u16::MAX as u64;

/// A spec that became effective, with its content: every step is based on it, whatever the CR contains now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Activated {
    /// Counter: previous + 1.
    pub generation: Generation,
    /// Digest of the spec.
    pub digest: Digest,
    /// The spec.
    pub spec: Arc<Spec>,
    /// etcd's timers from measured round-trip times, the same at every site; none = from a record without them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timing: Option<Timing>,
}

/// The durable state of one agent for one federation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Record {
    /// Namespace and name; the vote binds them to the uid.
    pub federation: FederationKey,
    /// The federation's uid, once bound.
    pub uid: Option<Uid>,
    /// The highest epoch seen.
    pub epoch: Epoch,
    /// The ballot that this site voted for in that epoch.
    pub vote: Option<Arc<Ballot>>,
    /// The cluster that was bootstrapped in that epoch, once known.
    pub seeded: Option<Seeded>,
    /// The last intent acknowledged.
    pub intent: Option<Arc<HeldIntent>>,
    /// The highest number that others had seen in this record before it was lost and rebuilt.
    #[serde(default)]
    pub forgotten: Seq,
    /// The effective spec.
    pub effective: Option<Arc<Activated>>,
    /// Member ids that were removed; they are never used again (rule I6).
    pub removed: BTreeSet<MemberId>,
    /// The incarnations of this site's data directories, newest last.
    pub incarnations: Vec<Incarnation>,
    /// The last membership change: which voter is the new one (rules I9 and I12), whatever intents without a change
    /// followed.
    #[serde(default)]
    pub changed: Option<Arc<LastChange>>,
    /// Seed sites of every ballot that this site ever voted for: they must vote in every later one.
    #[serde(default)]
    pub seeds: BTreeSet<SiteName>,
    /// This site was removed from the federation by the activation of this generation.
    #[serde(default)]
    pub retired: Option<Generation>,
    /// Sites of earlier effective specs that the current one does not name: they are informed when they are back.
    #[serde(default)]
    pub former: BTreeSet<SiteName>,
    /// The `FederatedEtcd` was deleted at every site: the members are stopped until it exists again.
    #[serde(default)]
    pub deleted: bool,
    /// The members are stopped for a hibernation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hibernated: Option<Box<Hibernated>>,
    /// The options that last served, while they are not the effective ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub served: Option<Box<Served>>,
    /// The number of voters in the last member list, while a recovery could not tell it from the spec.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub voters: Option<usize>,
    /// This site was a standby, and has started a new etcd without the other sites.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub promoted: Option<Box<Promoted>>,
    /// The standby has done that without this site, whose members never run again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub superseded: Option<Box<Superseded>>,
    /// The promotion of this site with this epoch never happens: the old etcd has worked since it was requested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lapsed: Option<Epoch>,
}

/// What an agent considers besides its record when it answers a proposal.
#[derive(Debug, Clone, Copy)]
pub struct Witness<'a> {
    /// The local site.
    pub site: &'a SiteName,
    /// No readable record, although members or votes exist here.
    pub record_missing: bool,
    /// The exception in the local CR.
    pub exception: Option<&'a Override>,
    /// The member ids that the local CR declares lost.
    pub lost_members: &'a [MemberId],
}

impl Record {
    /// The record of a new agent.
    pub fn new(federation: FederationKey) -> Self {
        Self {
            federation,
            uid: None,
            epoch: Epoch(0),
            vote: None,
            seeded: None,
            intent: None,
            forgotten: Seq(0),
            effective: None,
            removed: BTreeSet::new(),
            incarnations: Vec::new(),
            changed: None,
            seeds: BTreeSet::new(),
            retired: None,
            former: BTreeSet::new(),
            deleted: false,
            hibernated: None,
            served: None,
            voters: None,
            promoted: None,
            superseded: None,
            lapsed: None,
        }
    }

    /// The highest number held, or known to have been held.
    pub fn seq(&self) -> Seq {
        self.intent.as_ref().map_or(self.forgotten, |held| held.intent.seq.max(self.forgotten))
    }

    /// The measured timers that every site uses: those of the effective spec, before the bootstrap those of the ballot.
    pub fn timing(&self) -> Option<Timing> {
        match &self.effective {
            Some(effective) => effective.timing,
            None => self.vote.as_ref().and_then(|ballot| ballot.timing),
        }
    }

    /// The part of the record that others must know.
    pub fn summary(&self) -> RecordSummary {
        RecordSummary {
            uid: self.uid,
            epoch: self.epoch,
            intent: self.intent.clone(),
            forgotten: self.forgotten,
            vote: self.vote.as_ref().map(|ballot| ballot.digest()),
            seeded: self.seeded,
            generation: self.effective.as_ref().map_or(Generation(0), |e| e.generation),
            effective: self.effective.as_ref().map(|e| e.digest),
            timing: self.timing(),
            changed: self.changed.clone(),
            removed: self.removed.iter().copied().collect(),
            seeds: self.seeds.iter().cloned().collect(),
            missing: false,
            retired: self.retired.is_some(),
            former: self.former.iter().cloned().collect(),
            deleted: self.deleted,
        }
    }

    /// Answers a proposal: the record to persist before acknowledging, or the reason for the refusal (rule I18).
    pub fn propose(&self, intent: &Arc<Intent>, witness: Witness<'_>) -> Result<Self, Reason> {
        let reason = |code: Code| Reason::new(code).site(witness.site);
        if witness.record_missing {
            return Err(reason(Code::NoRecord));
        }
        if !self.bound_to(intent) {
            return Err(reason(Code::WrongEpoch).numbers(self.epoch.0, intent.epoch.0));
        }
        if intent.exception.is_some() && intent.exception.as_ref() != witness.exception {
            return Err(reason(Code::SpecDrift));
        }
        if intent.lost_members.iter().any(|id| !witness.lost_members.contains(id)) {
            return Err(reason(Code::SpecDrift));
        }
        if intent.activates() && intent.activated(&self.federation).is_none() {
            return Err(reason(Code::SpecDrift));
        }
        let mine = self.seq();
        if intent.seq < mine {
            return Err(reason(Code::Stale).numbers(mine.0, intent.seq.0));
        }
        if let Some(held) = &self.intent {
            if intent.seq == mine && (held.intent.op != intent.op || !held.open()) {
                return Err(reason(Code::IntentConflict).numbers(mine.0, intent.seq.0));
            }
            let knows = |op| intent.op == op || intent.closes_ops.contains(&op);
            let closes = intent.op == held.intent.op || intent.closes.contains(&held.intent.seq);
            if held.open() && !(closes && held.unended().all(|open| knows(open.op))) {
                return Err(reason(Code::IntentUnresolved).numbers(mine.0, intent.seq.0));
            }
            // Two sites that repeat one op at once do not know of each other: the one that is not listed may send.
            if let Some(site) = held.unended().find_map(|open| intent.forgets(open)) {
                return Err(Reason::new(Code::IntentConflict).site(site).numbers(mine.0, intent.seq.0));
            }
        }
        // What was sent under an earlier number of this op, or of an op that this one closes, may still arrive.
        let sent_by_me = self.intent.as_ref().is_some_and(|held| held.open() && held.sent_by_me);
        let open = self.intent.iter().filter(|held| held.open());
        let perhaps = open.flat_map(|held| &held.perhaps).copied().filter(|op| *op != intent.op).collect();
        let before = remembered(self.intent.iter().flat_map(|held| held.unended()), intent.op);
        let mut next = self.clone();
        next.uid = Some(intent.uid);
        next.epoch = intent.epoch;
        let (intent, state) = (Arc::clone(intent), IntentState::Open);
        next.intent = Some(Arc::new(HeldIntent { intent, state, sent_by_me, before, perhaps }));
        Ok(next)
    }

    /// A site that never voted and has no data may be bound by the activation that adds it.
    fn bound_to(&self, intent: &Intent) -> bool {
        match self.uid {
            Some(uid) => uid == intent.uid && self.epoch == intent.epoch,
            None => intent.activates() && self.incarnations.is_empty(),
        }
    }

    /// The record with `sent_by_me` set or cleared; `None` if it holds another number.
    pub fn mark_sent(&self, seq: Seq, sent: bool) -> Option<Self> {
        let held = self.intent.as_ref().filter(|held| held.intent.seq == seq && held.open())?;
        let mut next = self.clone();
        next.intent = Some(Arc::new(HeldIntent { sent_by_me: sent, ..held.as_ref().clone() }));
        Some(next)
    }

    /// Records how an intent ended. Idempotent; an old message does not override a newer one.
    #[must_use]
    pub fn resolve(&self, resolution: &Resolution) -> Self {
        let mut next = self.clone();
        // The epoch rises by a ballot only, never by a message about an intent (rule I18).
        if self.uid.is_some_and(|uid| uid != resolution.uid || self.epoch != resolution.epoch) {
            return next;
        }
        if self.uid.is_none() && !self.bound_to(&resolution.intent) {
            return next;
        }
        next.uid = Some(resolution.uid);
        next.epoch = resolution.epoch;
        let take = match &self.intent {
            None => true,
            Some(held) => {
                let mine = held.intent.seq;
                let same = held.intent.op == resolution.op;
                let covered = resolution.closed.contains(&held.intent.op);
                let overtaken = resolution.state == IntentState::Applied || !held.open();
                resolution.seq >= mine && (same || covered || overtaken)
            }
        };
        if take {
            let (intent, state) = (Arc::clone(&resolution.intent), resolution.state);
            next.intent = Some(Arc::new(HeldIntent::new(intent, state, false)));
        }
        if resolution.state == IntentState::Applied {
            next.take_effect(&resolution.intent, take);
        }
        next
    }

    /// Whether a peer's record is readable and of the same federation and epoch.
    pub(super) fn same_epoch(&self, summary: &RecordSummary) -> bool {
        self.uid.is_some() && summary.uid == self.uid && summary.epoch == self.epoch && !summary.missing
    }

    /// The newest effective spec of this federation, from this record and the reports of peers. A pending spec that is
    /// compared with an older one might not be recognised as pending.
    pub fn newest_effective<'a>(
        &self,
        reported: impl Iterator<Item = &'a RecordSummary>,
    ) -> Option<(Generation, Digest)> {
        let reported = reported
            .filter(|reported| self.same_epoch(reported))
            .filter_map(|r| Some((r.generation, r.effective?)));
        let own = self.effective.as_ref().map(|e| (e.generation, e.digest));
        reported.chain(own).max_by_key(|(generation, _)| *generation)
    }

    /// Applies an activation that was missed, as a peer of the same federation reports it: its effective spec is newer,
    /// and equal to the local one. Without this a site that was unreachable during an activation would use the old spec
    /// until the next one.
    pub fn catch_up(&self, summary: &RecordSummary, digest: Digest, spec: &Arc<Spec>) -> Option<Self> {
        let mine = self.effective.as_ref().map_or(Generation(0), |e| e.generation);
        if !self.same_epoch(summary)
            || self.seeded.is_none()
            || summary.generation <= mine
            || summary.effective != Some(digest)
        {
            return None;
        }
        let mut next = self.clone();
        let (generation, spec, timing) = (summary.generation, Arc::clone(spec), summary.timing);
        next.activate(Activated { generation, digest, spec, timing });
        Some(next)
    }

    /// Applies removals that were missed, as a peer of the same federation recorded them, if the newest linearizable
    /// list does not contain the ids either.
    pub fn catch_up_removed(&self, summary: &RecordSummary, list: &MemberList) -> Option<Self> {
        let missed = |id: &&MemberId| {
            self.same_epoch(summary) && list.get(**id).is_none() && !self.removed.contains(*id)
        };
        let missed: Vec<MemberId> = summary.removed.iter().filter(missed).copied().collect();
        (!missed.is_empty()).then(|| {
            let mut next = self.clone();
            next.removed.extend(missed);
            next
        })
    }

    /// `latest`: no newer intent is held. A removed id stays removed, however late the message is; an activation that
    /// arrives late may have been voided since, and `catch_up` repairs one that was only missed.
    fn take_effect(&mut self, intent: &Intent, latest: bool) {
        if latest && intent.kind.changes_membership() {
            self.changed =
                Some(Arc::new(LastChange { kind: intent.kind.clone(), operation: intent.operation }));
        }
        match &intent.kind {
            IntentKind::Change(Remove { member, .. }) => {
                self.removed.insert(*member);
            }
            IntentKind::ActivateSpec { generation, digest, timing } if latest => {
                let newer = self.effective.as_ref().is_none_or(|now| now.generation < *generation);
                if let (true, Some(spec)) = (newer, intent.activated(&self.federation)) {
                    let (generation, digest, timing) = (*generation, *digest, *timing);
                    self.activate(Activated { generation, digest, spec: Arc::clone(spec), timing });
                }
            }
            IntentKind::Change(AddLearner { .. } | Promote { .. } | UpdateUrl { .. })
            | IntentKind::ActivateSpec { .. }
            | IntentKind::Void { .. } => {}
        }
    }

    /// Rebuilds a lost record from the records of others: the caller has checked that records of more than n − q(n)
    /// voters' agents arrived and that one request timeout has passed. Incarnations are not recovered here: they come
    /// from the files beside running members, or the slot is lost. What this agent has sent is unknown: as an executor
    /// of the pending intent it never attests "not sent". `seen` is the highest number that others saw in the lost
    /// record: a step under it that none of them holds never had its acknowledgements, and without it the rebuilt
    /// record would look outdated permanently.
    pub fn recover(
        federation: FederationKey,
        site: &SiteName,
        others: &[Self],
        seen: (Epoch, Seq),
    ) -> Option<Self> {
        let best = others.iter().max_by_key(|r| (r.epoch, r.effective.as_ref().map(|e| e.generation)))?;
        let mut next = Self::new(federation);
        next.uid = best.uid;
        next.epoch = best.epoch;
        next.seeded = best.seeded;
        next.effective.clone_from(&best.effective);
        let same_epoch = || others.iter().filter(|r| r.epoch == best.epoch && r.uid == best.uid);
        next.changed.clone_from(&best.changed);
        next.seeds = same_epoch().flat_map(|r| r.seeds.iter().cloned()).collect();
        let named = |site: &SiteName| next.effective.as_ref().is_some_and(|e| e.spec.has_site(site));
        next.former = same_epoch().flat_map(|r| r.former.iter().cloned()).filter(|s| !named(s)).collect();
        next.removed = same_epoch().flat_map(|r| r.removed.iter().copied()).collect();
        let highest =
            same_epoch().filter_map(|r| r.intent.as_ref()).max_by_key(|held| (held.intent.seq, held.open()));
        next.intent = highest.map(|held| {
            let sent_by_me = held.open() && held.intent.executors.contains(site);
            // What it acknowledged before is unknown: it may have been any pending intent.
            let open =
                same_epoch().filter_map(|r| r.intent.as_ref()).filter(|other| held.open() && other.open());
            let steps = open.flat_map(|h| h.before.iter().chain(&h.intent.closed).chain([&h.intent]));
            // Except for an activation without its spec, which no agent acknowledges.
            let steps = steps.filter(|step| !step.activates() || step.activated(&next.federation).is_some());
            let before = remembered(steps, held.intent.op);
            let perhaps = before.iter().map(|step| step.op).chain([held.intent.op]).collect();
            Arc::new(HeldIntent { sent_by_me, before, perhaps, ..held.as_ref().clone() })
        });
        if seen.0 == next.epoch {
            next.forgotten = seen.1.min(Seq(next.seq().0.saturating_add(FAR)));
        }
        Some(next)
    }
}

/// The steps that are remembered besides the current op, each once. A Void is left out: it does nothing.
fn remembered<'a>(steps: impl Iterator<Item = &'a Arc<Intent>>, held: OpId) -> Vec<Arc<Intent>> {
    let mut all: Vec<Arc<Intent>> = Vec::new();
    for step in steps.filter(|step| step.op != held && !matches!(step.kind, IntentKind::Void { .. })) {
        if !all.iter().any(|known| known.same_step(step)) {
            all.push(Arc::clone(step));
        }
    }
    all
}

/// Whether an effective spec that a peer reports is confirmed by another site: by the local CR, or by another peer. If
/// there is only one peer, its report is enough.
pub fn vouched<'a>(
    summary: &RecordSummary,
    own: Option<Digest>,
    peers: impl Iterator<Item = &'a RecordSummary>,
) -> bool {
    let (mut all, mut same) = (0, 0);
    for peer in peers {
        all += 1;
        same += usize::from((peer.generation, peer.effective) == (summary.generation, summary.effective));
    }
    own == summary.effective || same > 1 || all == 1
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::intent::OperationKind;
    use crate::reason::Rule;

    /// No other agent has seen this record.
    const SEEN: (Epoch, Seq) = (Epoch(0), Seq(0));

    fn key() -> FederationKey {
        serde_json::from_str(r#"{"namespace": "etcd", "name": "main"}"#).unwrap()
    }

    fn record() -> Record {
        Record { uid: Some(Uid(7)), epoch: Epoch(1), ..Record::new(key()) }
    }

    fn intent(seq: u64, op: u128) -> Arc<Intent> {
        let kind = IntentKind::Change(Remove { member: MemberId(0xa), learner: false });
        crate::intent::crossings::intent(seq, op, kind, "east", OperationKind::ReplaceDead)
    }

    fn ask(record: &Record, intent: &Arc<Intent>) -> Result<Record, Code> {
        let site = SiteName::new("west").unwrap();
        let witness = Witness { site: &site, record_missing: false, exception: None, lost_members: &[] };
        record.propose(intent, witness).map_err(|reason| reason.code)
    }

    fn resolution(intent: &Arc<Intent>, state: IntentState, closed: Vec<OpId>) -> Resolution {
        let (uid, epoch, seq, op) = (intent.uid, intent.epoch, intent.seq, intent.op);
        Resolution { uid, epoch, seq, op, state, closed, intent: Arc::clone(intent) }
    }

    #[test]
    fn numbers_only_rise() {
        let five = ask(&record(), &intent(5, 1)).unwrap();
        assert_eq!(ask(&five, &intent(4, 2)), Err(Code::Stale));
        assert_eq!(ask(&five, &intent(5, 2)), Err(Code::IntentConflict));
        assert_eq!(ask(&five, &intent(6, 2)), Err(Code::IntentUnresolved));
        assert!(ask(&five, &intent(5, 1)).is_ok(), "a repeated message is acknowledged again");
        assert!(ask(&five, &intent(6, 1)).is_ok(), "the same operation again");
        let other = Arc::new(Intent { epoch: Epoch(2), ..intent(6, 1).as_ref().clone() });
        assert_eq!(ask(&five, &other), Err(Code::WrongEpoch));
        let site = SiteName::new("west").unwrap();
        let lost = Witness { site: &site, record_missing: true, exception: None, lost_members: &[] };
        assert_eq!(record().propose(&intent(5, 1), lost).unwrap_err().code, Code::NoRecord);
        assert_eq!(Code::Stale.rule(), Some(Rule::I18));
    }

    #[test]
    fn an_open_intent_is_closed_only_by_name_and_number() {
        let five = ask(&record(), &intent(5, 1)).unwrap();
        let closing = |closes: Vec<Seq>, ops: Vec<OpId>| {
            Arc::new(Intent { closes, closes_ops: ops, ..intent(6, 2).as_ref().clone() })
        };
        assert_eq!(ask(&five, &closing(vec![Seq(5)], vec![OpId(9)])), Err(Code::IntentUnresolved));
        assert_eq!(ask(&five, &closing(vec![Seq(4)], vec![OpId(1)])), Err(Code::IntentUnresolved));
        assert!(ask(&five, &closing(vec![Seq(5)], vec![OpId(1)])).is_ok());
    }

    #[test]
    fn what_was_sent_stays_sent_through_closing_proposals() {
        let sent = ask(&record(), &intent(5, 1)).unwrap().mark_sent(Seq(5), true).unwrap();
        let again = ask(&sent, &intent(6, 1)).unwrap();
        assert!(again.intent.unwrap().sent_by_me);
        let void = Arc::new(Intent {
            closes: vec![Seq(5)],
            closes_ops: vec![OpId(1)],
            kind: IntentKind::Void { closes: OpId(1) },
            ..intent(6, 2).as_ref().clone()
        });
        assert!(ask(&sent, &void).unwrap().intent.unwrap().sent_by_me, "the attestation must not be lost");
        assert!(sent.mark_sent(Seq(4), false).is_none());
    }

    #[test]
    fn a_resolution_takes_effect_once_and_never_hides_a_newer_open_intent() {
        let five = ask(&record(), &intent(5, 1)).unwrap();
        let applied = five.resolve(&resolution(&intent(5, 1), IntentState::Applied, vec![]));
        assert!(applied.removed.contains(&MemberId(0xa)));
        assert!(!applied.intent.as_ref().unwrap().open());
        assert_eq!(applied.resolve(&resolution(&intent(5, 1), IntentState::Applied, vec![])), applied);
        let seven = ask(&applied, &intent(7, 3)).unwrap();
        let late = seven.resolve(&resolution(&intent(5, 1), IntentState::Applied, vec![]));
        assert!(late.intent.unwrap().open(), "an old message does not close a newer intent");
        let other = seven.resolve(&resolution(&intent(8, 4), IntentState::Void, vec![]));
        assert!(other.intent.unwrap().open(), "another op that ended void says nothing about this one");
        let overtaken = seven.resolve(&resolution(&intent(8, 4), IntentState::Applied, vec![]));
        assert!(
            !overtaken.intent.unwrap().open(),
            "an applied op under a higher number had the acknowledgements"
        );
    }

    #[test]
    fn overrides_and_declared_deaths_need_the_own_cr() {
        let exception = Override { rule: Rule::I13, operation: "ReplaceDead/a".into(), by: "ann".into() };
        let resting =
            Arc::new(Intent { exception: Some(exception.clone()), ..intent(1, 1).as_ref().clone() });
        assert_eq!(ask(&record(), &resting), Err(Code::SpecDrift));
        let lost = Arc::new(Intent { lost_members: vec![MemberId(0xa)], ..intent(1, 1).as_ref().clone() });
        assert_eq!(ask(&record(), &lost), Err(Code::SpecDrift));
        let site = SiteName::new("west").unwrap();
        let witness = Witness {
            site: &site,
            record_missing: false,
            exception: Some(&exception),
            lost_members: &[MemberId(0xa)],
        };
        assert!(record().propose(&resting, witness).is_ok());
        assert!(record().propose(&lost, witness).is_ok());
    }

    fn spec(names: &[&str]) -> Arc<Spec> {
        let clusters: Vec<_> = names.iter().map(|name| serde_json::json!({"name": name})).collect();
        Arc::new(serde_json::from_value(serde_json::json!({"clusters": clusters})).unwrap())
    }

    #[expect(clippy::unnecessary_wraps, reason = "what a record holds is optional")]
    fn effective(generation: u64, digest: u8) -> Option<Arc<Activated>> {
        let (generation, digest) = (Generation(generation), Digest([digest; 32]));
        Some(Arc::new(Activated { generation, digest, spec: spec(&["east"]), timing: None }))
    }

    fn activation(seq: u64, generation: u64) -> Arc<Intent> {
        let (generation, spec) = (Generation(generation), spec(&["east"]));
        let kind = IntentKind::ActivateSpec { generation, digest: spec.digest(&key()), timing: None };
        Arc::new(Intent { kind, spec: Some(spec), ..intent(seq, seq.into()).as_ref().clone() })
    }

    /// What becomes effective with it.
    fn activated(generation: u64) -> Option<Arc<Activated>> {
        effective(generation, 0)
            .map(|one| Arc::new(Activated { digest: one.spec.digest(&key()), ..one.as_ref().clone() }))
    }

    #[test]
    fn a_spec_is_taken_only_if_its_digest_is_the_one_that_was_agreed_on() {
        let reported = activation(5, 2);
        let other = Arc::new(Intent { spec: Some(spec(&["west"])), ..reported.as_ref().clone() });
        let none = Arc::new(Intent { spec: None, ..reported.as_ref().clone() });
        let asked = [&reported, &other, &none].map(|intent| ask(&record(), intent).err());
        assert_eq!(asked, [None, Some(Code::SpecDrift), Some(Code::SpecDrift)]);
        let end = |intent| record().resolve(&resolution(intent, IntentState::Applied, vec![])).effective;
        assert_eq!([end(&reported), end(&other), end(&none)], [activated(2), None, None]);
    }

    #[test]
    fn an_agent_remembers_what_it_acknowledged_until_that_has_ended() {
        let (one, two) = (
            intent(5, 1),
            Arc::new(Intent {
                closes: vec![Seq(5)],
                closes_ops: vec![OpId(1)],
                ..intent(6, 2).as_ref().clone()
            }),
        );
        let closing = ask(&ask(&record(), &one).unwrap(), &two).unwrap();
        let held = |record: &Record| record.intent.clone().unwrap();
        let later = Arc::new(Intent { seq: Seq(9), ..one.as_ref().clone() });
        assert!([&one, &two, &later].iter().all(|intent| held(&closing).acknowledged(intent)));
        assert!(!held(&closing).acknowledged(&intent(5, 3)), "another op");
        let other = IntentKind::Change(Remove { member: MemberId(0xb), learner: false });
        assert!(
            !held(&closing).acknowledged(&Intent { kind: other, ..one.as_ref().clone() }),
            "another step"
        );
        let ended = closing.resolve(&resolution(&two, IntentState::Applied, vec![OpId(1)]));
        assert!(![&one, &two].iter().any(|intent| held(&ended).acknowledged(intent)));
    }

    #[test]
    fn a_site_without_a_federation_is_bound_by_an_activation_alone() {
        let free = Record::new(key());
        assert_eq!(ask(&free, &intent(5, 1)), Err(Code::WrongEpoch));
        assert_eq!(ask(&free, &activation(5, 2)).unwrap().uid, Some(Uid(7)));
        let mut used = free.clone();
        let slot = crate::id::Slot {
            site: SiteName::new("west").unwrap(),
            ordinal: 0,
            zone: crate::federation::layout::default_zone(),
        };
        used.incarnations.push(crate::node::planned(&free, &slot, crate::id::IncarnationId(1), false));
        assert_eq!(ask(&used, &activation(5, 2)), Err(Code::WrongEpoch));
        let applied = |intent: &Arc<Intent>| free.resolve(&resolution(intent, IntentState::Applied, vec![]));
        assert_eq!(applied(&intent(5, 1)), free);
        assert_eq!(applied(&activation(5, 2)).effective, activated(2));
    }

    #[test]
    fn only_the_newest_intent_reports_what_changed_last_and_what_is_effective() {
        let seven = ask(&record(), &intent(7, 3)).unwrap();
        let late = seven.resolve(&resolution(&intent(5, 1), IntentState::Applied, vec![]));
        assert!(late.removed.contains(&MemberId(0xa)) && late.changed.is_none());
        let applied = late.resolve(&resolution(&intent(7, 3), IntentState::Applied, vec![]));
        assert!(applied.changed.is_some());
        let void =
            Arc::new(Intent { kind: IntentKind::Void { closes: OpId(1) }, ..intent(8, 4).as_ref().clone() });
        let voided = record().resolve(&resolution(&void, IntentState::Applied, vec![]));
        assert_eq!(voided.changed, None, "nothing changed");
        let two = Record { effective: effective(2, 1), ..record() };
        let ended = |generation| {
            two.resolve(&resolution(&activation(9, generation), IntentState::Applied, vec![])).effective
        };
        assert_eq!([ended(2), ended(3)], [effective(2, 1), activated(3)]);
    }

    #[test]
    fn what_was_missed_is_taken_over_from_the_same_federation_only() {
        let seeded = Some(Seeded { epoch: Epoch(1), cluster: crate::id::ClusterId(1), member: MemberId(1) });
        let mine = Record { seeded, effective: effective(1, 1), removed: [MemberId(4)].into(), ..record() };
        let newer =
            Record { effective: effective(3, 3), removed: [4, 5, 6].map(MemberId).into(), ..mine.clone() };
        let summary = newer.summary();
        let outsiders = [
            RecordSummary { uid: Some(Uid(8)), ..summary.clone() },
            RecordSummary { epoch: Epoch(2), ..summary.clone() },
            RecordSummary { missing: true, ..summary.clone() },
        ];
        let unbound = RecordSummary { uid: None, ..summary.clone() };
        assert!(mine.same_epoch(&summary) && !outsiders.iter().any(|summary| mine.same_epoch(summary)));
        assert!(!Record { uid: None, ..mine.clone() }.same_epoch(&unbound));

        let newest = |reported: &[RecordSummary]| mine.newest_effective(reported.iter());
        assert_eq!(newest(std::slice::from_ref(&summary)), Some((Generation(3), Digest([3; 32]))));
        assert_eq!(newest(&outsiders), Some((Generation(1), Digest([1; 32]))));

        let (digest, spec) = (Digest([3; 32]), spec(&["east"]));
        assert_eq!(mine.catch_up(&summary, digest, &spec).unwrap().effective, effective(3, 3));
        assert_eq!(mine.catch_up(&outsiders[0], digest, &spec), None);
        assert_eq!(mine.catch_up(&summary, Digest([4; 32]), &spec), None, "it is not what lies here");
        assert_eq!(newer.catch_up(&summary, digest, &spec), None, "nothing was missed");
        assert_eq!(Record { seeded: None, ..mine.clone() }.catch_up(&summary, digest, &spec), None);

        let member = crate::federation::observed::ListedMember {
            id: MemberId(6),
            name: "there".into(),
            peer_url: crate::id::PeerUrl("https://there:2380".into()),
            learner: false,
        };
        let list = MemberList::new(vec![member]);
        let caught_up = mine.catch_up_removed(&summary, &list).unwrap();
        assert_eq!(caught_up.removed, [4, 5].map(MemberId).into(), "6 is listed");
        assert_eq!(caught_up.catch_up_removed(&summary, &list), None);
        assert_eq!(mine.catch_up_removed(&outsiders[0], &list), None);
    }

    #[test]
    fn one_peer_of_several_makes_no_spec_effective() {
        let [old, new] = [(1, 1), (2, 2)].map(|(generation, digest)| {
            Record { effective: effective(generation, digest), ..record() }.summary()
        });
        let reported =
            |own: u8, peers: &[&RecordSummary]| vouched(&new, Some(Digest([own; 32])), peers.iter().copied());
        assert!(!reported(1, &[&new, &old]));
        assert!(reported(1, &[&new, &old, &new]), "two say so");
        assert!(reported(2, &[&new, &old]), "it is what lies here");
        assert!(reported(1, &[&new]), "nobody else is there");
    }

    #[test]
    fn only_steps_are_remembered_and_each_once() {
        let closing = |seq: u64, op: u128, kind| {
            let (closes, closes_ops) = ((1..seq).map(Seq).collect(), (1..op).map(OpId).collect());
            Arc::new(Intent { kind, closes, closes_ops, ..intent(seq, op).as_ref().clone() })
        };
        let before = |record: &Record| record.intent.as_ref().unwrap().before.clone();
        let one = intent(1, 1);
        let void = ask(&ask(&record(), &one).unwrap(), &closing(2, 2, IntentKind::Void { closes: OpId(1) }));
        let again = ask(void.as_ref().unwrap(), &closing(3, 3, one.kind.clone())).unwrap();
        assert_eq!([before(void.as_ref().unwrap()), before(&again)], [vec![one.clone()], vec![one.clone()]]);
        let repeated = ask(&again, &closing(4, 3, one.kind.clone())).unwrap();
        assert_eq!(before(&repeated), std::slice::from_ref(&one), "not itself");

        // Of three records the highest number counts, and what any of them remembers may have been acknowledged here.
        let bodies = Arc::new(Intent {
            closed: vec![one.clone()],
            ..closing(5, 5, IntentKind::Void { closes: OpId(1) }).as_ref().clone()
        });
        let highest = ask(&record(), &bodies).unwrap();
        let west = SiteName::new("west").unwrap();
        let rebuilt = |others: &[Record]| Record::recover(key(), &west, others, SEEN).unwrap();
        let two = intent(4, 4);
        let others = [highest.clone(), again, ask(&record(), &two).unwrap()];
        assert_eq!(before(&rebuilt(&others)), [one, closing(3, 3, two.kind.clone()), two]);
        // No agent acknowledges an activation without its spec.
        let bare = Arc::new(Intent { spec: None, ..activation(4, 2).as_ref().clone() });
        let invented = closing(6, 6, IntentKind::Void { closes: OpId(4) });
        let invented = Arc::new(Intent { closed: vec![bare, activation(3, 2)], ..invented.as_ref().clone() });
        assert_eq!(before(&rebuilt(&[ask(&record(), &invented).unwrap()])), [activation(3, 2)]);
        let ended = highest.resolve(&resolution(&bodies, IntentState::Applied, vec![]));
        assert_eq!(before(&rebuilt(&[ended, others[1].clone()])), []);
    }

    #[test]
    fn a_lost_record_takes_nothing_from_another_federation() {
        let names =
            |names: &[&str]| names.iter().map(|name| SiteName::new(name).unwrap()).collect::<BTreeSet<_>>();
        let best = Record {
            effective: effective(2, 2),
            seeds: names(&["east"]),
            former: names(&["east", "south"]),
            ..record()
        };
        let other =
            Record { uid: Some(Uid(8)), seeds: names(&["north"]), effective: effective(1, 1), ..record() };
        let earlier = Record { epoch: Epoch(0), seeds: names(&["west"]), ..record() };
        let rebuilt =
            Record::recover(key(), &SiteName::new("west").unwrap(), &[other, best, earlier], SEEN).unwrap();
        assert_eq!(rebuilt.seeds, names(&["east"]));
        assert_eq!(rebuilt.former, names(&["south"]), "east has a part now");
    }

    #[test]
    fn a_rebuilt_record_is_no_older_than_what_others_have_seen_of_it() {
        let (west, others) = (SiteName::new("west").unwrap(), [ask(&record(), &intent(5, 1)).unwrap()]);
        let rebuilt = |epoch, seq| Record::recover(key(), &west, &others, (Epoch(epoch), Seq(seq))).unwrap();
        let numbers = [(1, 7), (1, 4), (0, 7), (1, u64::MAX)].map(|(epoch, seq)| rebuilt(epoch, seq).seq().0);
        assert_eq!(numbers, [7, 5, 5, 5 + FAR]);
        let seven = rebuilt(1, 7);
        assert_eq!(seven.summary().seq(), Seq(7));
        assert_eq!(ask(&seven, &intent(6, 1)), Err(Code::Stale));
        assert_eq!(ask(&seven, &intent(8, 1)).unwrap().seq(), Seq(8));
    }

    #[test]
    fn a_lost_record_is_rebuilt_from_the_highest_numbers() {
        let low = ask(&record(), &intent(5, 1)).unwrap();
        let applied = low.resolve(&resolution(&intent(5, 1), IntentState::Applied, vec![]));
        let high = ask(&applied, &intent(6, 2)).unwrap();
        let (east, west) = (SiteName::new("east").unwrap(), SiteName::new("west").unwrap());
        let others = [low, high];
        let rebuilt = Record::recover(key(), &west, &others, SEEN).unwrap();
        assert_eq!(rebuilt.seq(), Seq(6));
        assert!(rebuilt.intent.as_ref().unwrap().open());
        assert!(rebuilt.removed.contains(&MemberId(0xa)));
        assert!(!rebuilt.intent.unwrap().sent_by_me, "west never proposed it");
        let executor = Record::recover(key(), &east, &others, SEEN).unwrap();
        assert!(executor.intent.unwrap().sent_by_me, "what an executor forgot it may have sent");
        assert!(Record::recover(key(), &west, &[], SEEN).is_none());
    }
}
