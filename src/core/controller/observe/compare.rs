//! Compares the data of each member with those of the leader (rules I9 and I15).

use std::collections::{BTreeMap, BTreeSet};

use crate::comparison::{self, HashSource};
use crate::controller::{Command, Comparison, Controller, Hashes};
use crate::federation::observed::{AlarmKind, DataCheck, ListedMember, MemberList};
use crate::id::{MemberId, Term};
use crate::reason::Code;

/// Time between two attempts, if the first gave no result.
const PACE_MS: u64 = 1_000;
/// How old a comparison may get: a disk can corrupt the data of a healthy member, and nothing else would show it.
const COMPARE_INTERVAL_MS: u64 = 60 * 60 * 1_000;
/// How long a new leader waits for a comparison before it is backed up without one: a large etcd is rarely compared.
const UNCOMPARED_MS: u64 = 10_000;

/// A member, and whether it was a voter at that time.
type Compared = (MemberId, bool);

/// The comparisons under the current leadership.
#[derive(Debug, Default)]
pub(crate) struct Comparisons {
    pub(super) checks: BTreeMap<Compared, DataCheck>,
    /// Local clock at the last comparison.
    at: BTreeMap<Compared, u64>,
    /// How often each gave no result, and until when it is skipped for that.
    misses: BTreeMap<Compared, (u32, u64)>,
    /// Voters whose data were once equal to a leader's. Followers keep it too: as the next leader they would take a
    /// later difference for a failed promotion, and remove that voter.
    equal_once: BTreeSet<MemberId>,
    under: Option<(MemberId, Term)>,
    /// Local clock when they began.
    since: u64,
    /// Whether etcd has found a difference: a CORRUPT alarm is active.
    alarmed: bool,
    /// The member, the method and the start of the comparison in progress.
    underway: Option<(Compared, HashSource, u64)>,
    due: u64,
}

impl Comparisons {
    /// Whether all other voters were found equal since etcd found a difference.
    pub(crate) fn proven_since_alarm(&self, list: &MemberList) -> bool {
        let leads = |m: &ListedMember| self.under.is_some_and(|(leader, _)| leader == m.id);
        self.alarmed && list.iter().filter(|m| !m.learner && !leads(m)).all(|m| self.equal(m.id))
    }

    /// Whether the data of the leader may go into backups, where they replace those of the others. They may if another
    /// voter has the same, and may not if several voters differ and none agrees.
    pub(crate) fn trust_leader(&self, leadership: (MemberId, Term), now: u64) -> bool {
        let voters = || self.checks.values().filter(|check| check.as_voter);
        let waited = now.saturating_sub(self.since) >= UNCOMPARED_MS;
        self.under == Some(leadership)
            && (voters().any(|check| check.equal) || (waited && voters().count() < 2))
    }

    fn equal(&self, member: MemberId) -> bool {
        self.checks.get(&(member, true)).is_some_and(|check| check.equal)
    }
}

impl Controller {
    /// Compares each learner and each alive voter with the local leader when that is due: once per leadership, when a
    /// member comes back, and every hour.
    pub(super) fn compare(&mut self) {
        let (now, all) = (self.now, &mut self.observer.comparisons);
        let reported = self.last.view.iter().flat_map(|view| &view.checks);
        all.equal_once.extend(reported.filter(|c| c.as_voter && (c.equal || c.was_equal)).map(|c| c.member));
        if all.underway.is_some() || now < all.due {
            return;
        }
        let Some((slot, leader, term, list)) = &self.observer.claim else {
            all.checks.clear();
            return;
        };
        let leadership = Some((*leader, *term));
        // Only alive voters: a member that does not answer would delay the others.
        let view = self.last.view.as_deref();
        let mut alarms = view.into_iter().flat_map(|view| &view.alarms);
        let alarmed = alarms.any(|alarm| alarm.kind == AlarmKind::Corrupt);
        // Results from before etcd found a difference prove nothing any more.
        if all.under != leadership || (alarmed && !all.alarmed) {
            let equal_once = std::mem::take(&mut all.equal_once);
            *all = Comparisons { under: leadership, since: now, equal_once, ..Comparisons::default() };
        }
        all.alarmed = alarmed;
        let alive = |id: MemberId| view.and_then(|view| view.member(id)).is_some_and(|m| m.liveness.alive());
        // A member that was away may come back with other data. A difference stays until the next comparison.
        all.checks.retain(|(id, as_voter), check| {
            list.get(*id).is_some() && (!as_voter || !check.equal || alive(*id))
        });
        let all = &self.observer.comparisons;
        let Some((revision, size)) = self.observer.statuses.get(slot).map(|s| (s.revision, s.db_size)) else {
            return;
        };
        // An alarm that names no member is resolved by comparing all members with each other. That needs one revision:
        // writes have stopped, but the first result can be of a revision before the last write.
        let current = |check: &DataCheck| !alarmed || check.revision >= revision;
        let wanted = |m: &&ListedMember| {
            let key = (m.id, !m.learner);
            let open = m.id != *leader && !m.name.is_empty() && (m.learner || alive(m.id));
            let fresh = |at: &u64| now.saturating_sub(*at) < COMPARE_INTERVAL_MS;
            let known = all.checks.get(&key).is_some_and(current) && all.at.get(&key).is_some_and(fresh);
            open && !known && all.misses.get(&key).is_none_or(|(_, until)| now >= *until)
        };
        // Learners come first because they wait for it, while voters need it only before a step. But the removal of a
        // learner that never answers is such a step.
        let misses = |m: &ListedMember| all.misses.get(&(m.id, !m.learner)).map(|(misses, _)| *misses);
        let Some(member) = list.iter().filter(wanted).min_by_key(|m| (misses(m), !m.learner)) else { return };
        let Some(target) = self.target(member) else { return };
        // After a CORRUPT alarm etcd accepts no writes until this is known.
        let waits =
            alarmed || self.last.decision.reason().is_some_and(|reason| reason.code == Code::DataUnproven);
        // Rule I9: a new voter is compared once more, and removed immediately if its data differ.
        let promoted = all.at.contains_key(&(member.id, false)) && !all.at.contains_key(&(member.id, true));
        let hash_source = comparison::hash_source(size, member.learner || promoted, waits);
        // The leader has the highest load: a follower whose data are known to be equal may replace it here.
        let stands_in =
            |m: &&ListedMember| m.id != *leader && m.id != member.id && alive(m.id) && all.equal(m.id);
        let instead = list
            .iter()
            .find(stands_in)
            .filter(|_| hash_source == HashSource::Large)
            .and_then(|m| self.target(m));
        let (compared, slot, limit_ms) =
            ((member.id, !member.learner), slot.clone(), comparison::limit_ms(size));
        self.observer.comparisons.underway = Some((compared, hash_source, now));
        self.observer.comparisons.due = now + PACE_MS;
        self.commands.push(Command::Compare(Box::new(Comparison {
            hash_source,
            slot,
            instead,
            target,
            revision,
            limit_ms,
        })));
    }

    pub(crate) fn compared(&mut self, hashes: Option<Hashes>) {
        let (now, all) = (self.now, &mut self.observer.comparisons);
        let Some(((member, as_voter), hash_source, begun)) = all.underway.take() else { return };
        // Hashes with different compacted revisions are not comparable: retried.
        let comparable = hashes.filter(|hashes| hashes.ours.compacted == hashes.theirs.compacted);
        let Some(Hashes { revision, ours, theirs }) = comparable else {
            let (misses, until) = all.misses.entry((member, as_voter)).or_default();
            *misses += 1;
            let (rest, all_sites) = comparison::rest_ms(hash_source, now.saturating_sub(begun), *misses);
            *until = now + rest;
            if all_sites {
                all.due = all.due.max(now + rest);
            }
            return;
        };
        // The next comparison need not wait: each member is compared once.
        all.due = 0;
        all.at.insert((member, as_voter), now);
        let (equal, was_equal) = (ours.hash == theirs.hash, all.equal_once.contains(&member));
        if equal && as_voter {
            all.equal_once.insert(member);
        }
        let other = (!equal).then_some(theirs.hash);
        all.checks
            .insert((member, as_voter), DataCheck { member, revision, equal, as_voter, was_equal, other });
        if !equal {
            self.event("DivergentData", format!("data of member {member} differ at revision {revision}"));
        }
    }
}

#[test]
fn a_leader_is_backed_up_unless_its_data_are_in_doubt() {
    let leadership = (MemberId(1), Term(7));
    let trusted = |results: &[bool], now: u64| {
        let check = |(member, equal): (u64, &bool)| {
            let (member, revision) = (MemberId(member), crate::id::Revision(5));
            (
                (member, true),
                DataCheck { member, revision, equal: *equal, as_voter: true, was_equal: false, other: None },
            )
        };
        let checks = (2..).zip(results).map(check).collect();
        let all = Comparisons { checks, under: Some(leadership), since: 1_000, ..Comparisons::default() };
        assert!(!all.trust_leader((MemberId(1), Term(8)), now), "the results of an earlier leadership");
        all.trust_leader(leadership, now)
    };
    let (early, late) = (999 + UNCOMPARED_MS, 1_000 + UNCOMPARED_MS);
    assert!(trusted(&[true], early) && trusted(&[false, true], early));
    assert!(!trusted(&[], early) && !trusted(&[false], early));
    assert!(trusted(&[], late) && trusted(&[false], late));
    assert!(!trusted(&[false, false], late));
}
