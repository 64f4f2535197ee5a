//! Compares the data of each member with those of the leader (rules I9 and I15).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use quorate_core::comparison::{self, Way};
use quorate_core::federation::observed::{AlarmKind, DataCheck, ListedMember, MemberList};
use quorate_core::id::{MemberId, Revision, Term};
use quorate_core::reason::Code;

use super::{Event, Federation};
use crate::ports::{Etcd as _, World};

/// Between two attempts, if the first gave no result.
const PACE_MS: u64 = 1_000;
/// How old a comparison may get: a disk can corrupt the data of a healthy member, and nothing else would show it.
const AGAIN_MS: u64 = 60 * 60 * 1_000;

/// A member, and whether it was a voter at that time.
type Compared = (MemberId, bool);

/// The comparisons under the current leadership.
#[derive(Debug, Default)]
pub(super) struct Comparisons {
    pub(super) checks: BTreeMap<Compared, DataCheck>,
    /// Local clock at the last comparison.
    at: BTreeMap<Compared, u64>,
    /// How often each gave no result, and until when it is skipped for that.
    misses: BTreeMap<Compared, (u32, u64)>,
    /// Voters whose data were once equal to the leader's.
    equal_once: BTreeSet<MemberId>,
    under: Option<(MemberId, Term)>,
    /// Whether etcd has found a difference: a CORRUPT alarm is active.
    alarmed: bool,
    /// The method and the start of the comparison in progress.
    underway: Option<(Way, u64)>,
    due: u64,
}

impl Comparisons {
    /// Whether all other voters were found equal since etcd found a difference.
    pub(super) fn proven_since_alarm(&self, list: &MemberList) -> bool {
        let leads = |m: &ListedMember| self.under.is_some_and(|(leader, _)| leader == m.id);
        self.alarmed && list.iter().filter(|m| !m.learner && !leads(m)).all(|m| self.equal(m.id))
    }

    fn equal(&self, member: MemberId) -> bool {
        self.checks.get(&(member, true)).is_some_and(|check| check.equal)
    }
}

impl<W: World> Federation<W> {
    /// Compares each learner and each alive voter with the local leader when that is due: once per leadership, when a
    /// member comes back, and every hour.
    pub(super) fn compare(&mut self, now: u64) {
        let all = &mut self.look.comparisons;
        if all.underway.is_some() || now < all.due {
            return;
        }
        let Some((slot, leader, term, list)) = &self.look.claim else {
            all.checks.clear();
            return;
        };
        let leadership = Some((*leader, *term));
        // Only alive voters: a member that does not answer would delay the others.
        let view = self.last.view.as_ref();
        let mut alarms = view.into_iter().flat_map(|view| &view.alarms);
        let alarmed = alarms.any(|alarm| alarm.kind == AlarmKind::Corrupt);
        // Results from before etcd found a difference prove nothing any more.
        if all.under != leadership || (alarmed && !all.alarmed) {
            let equal_once = std::mem::take(&mut all.equal_once);
            *all = Comparisons { under: leadership, equal_once, ..Comparisons::default() };
        }
        all.alarmed = alarmed;
        let alive = |id: MemberId| view.and_then(|view| view.member(id)).is_some_and(|m| m.life.alive());
        // A member that was away may come back with other data. A difference stays until the next comparison.
        all.checks.retain(|(id, as_voter), check| {
            list.get(*id).is_some() && (!as_voter || !check.equal || alive(*id))
        });
        let all = &self.look.comparisons;
        let Some((revision, size)) = self.look.statuses.get(slot).map(|s| (s.revision, s.db_size)) else {
            return;
        };
        // An alarm that names no member is resolved by comparing all members with each other. That needs one revision:
        // writes have stopped, but the first result can be of a revision before the last write.
        let current = |check: &DataCheck| !alarmed || check.revision >= revision;
        let wanted = |m: &&ListedMember| {
            let key = (m.id, !m.learner);
            let open = m.id != *leader && !m.name.is_empty() && (m.learner || alive(m.id));
            let fresh = |at: &u64| now.saturating_sub(*at) < AGAIN_MS;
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
        let way = comparison::way(size, member.learner || promoted, waits);
        // The leader has the highest load: a follower whose data are known to be equal may replace it here.
        let stands_in =
            |m: &&ListedMember| m.id != *leader && m.id != member.id && alive(m.id) && all.equal(m.id);
        let instead = list.iter().find(stands_in).filter(|_| way == Way::Large).and_then(|m| self.target(m));
        let (id, as_voter, slot) = (member.id, !member.learner, slot.clone());
        let limit = Duration::from_millis(comparison::limit_ms(size));
        let etcd = Arc::clone(&self.ports.etcd);
        self.look.comparisons.underway = Some((way, now));
        self.look.comparisons.due = now + PACE_MS;
        self.spawn(async move {
            let hashes = async {
                Some(match way {
                    Way::Remembered => {
                        let (revision, ours) = etcd.remembered(&slot).await?;
                        (revision, ours, etcd.peer_hash(&target, revision, limit).await?)
                    }
                    Way::Small => {
                        let ours = etcd.hash(&slot, revision, limit);
                        let theirs = etcd.peer_hash(&target, revision, limit);
                        let (ours, theirs) = futures::future::join(ours, theirs).await;
                        (revision, ours?, theirs?)
                    }
                    Way::Large => {
                        let theirs = etcd.peer_hash(&target, revision, limit).await?;
                        let ours = match &instead {
                            Some(follower) => etcd.peer_hash(follower, revision, limit).await?,
                            None => etcd.hash(&slot, revision, limit).await?,
                        };
                        (revision, ours, theirs)
                    }
                })
            };
            // Hashes with different compacted revisions are not comparable: retried.
            let comparable = hashes.await.filter(|(_, ours, theirs)| ours.compacted == theirs.compacted);
            let check = comparable.map(|(revision, ours, theirs)| DataCheck {
                member: id,
                revision: Revision(revision.0),
                equal: ours.hash == theirs.hash,
                as_voter,
                was_equal: false,
                other: (ours.hash != theirs.hash).then_some(theirs.hash),
            });
            Event::Compared { member: id, as_voter, check }
        });
    }

    pub(super) fn compared(&mut self, member: MemberId, as_voter: bool, check: Option<DataCheck>) {
        let now = self.now();
        let all = &mut self.look.comparisons;
        let (way, begun) = all.underway.take().unwrap_or((Way::Small, now));
        let Some(mut check) = check else {
            let (misses, until) = all.misses.entry((member, as_voter)).or_default();
            *misses += 1;
            let (rest, everybody) = comparison::rest_ms(way, now.saturating_sub(begun), *misses);
            *until = now + rest;
            if everybody {
                all.due = all.due.max(now + rest);
            }
            return;
        };
        // The next comparison need not wait: each member is compared once.
        all.due = 0;
        all.at.insert((member, as_voter), now);
        check.was_equal = all.equal_once.contains(&member);
        if check.equal && as_voter {
            all.equal_once.insert(member);
        }
        let differs = (!check.equal).then_some(check.revision);
        all.checks.insert((member, as_voter), check);
        if let Some(revision) = differs {
            self.event("DivergentData", format!("data of member {member} differ at revision {revision}"));
        }
    }
}
