//! Defragments local members as [`crate::restart::space`] decides it, and carries out an operator's request for
//! space: compaction, a defragmentation of every voter, the end of the alarm. The restarts go through [`super::restart`].

use crate::controller::members::local::OnSuccess;
use crate::controller::{Action, Command, Controller};
use crate::federation::member::{Incarnation, Process};
use crate::federation::view::{MemberView, Space, View};
use crate::id::{MemberId, Revision, Slot};
use crate::reason::{Code, Reason};
use crate::restart::{Cause, space, token};

/// The other members compact at the same time as the local one. They get as long again, and this much more.
const COMPACTING_MS: u64 = 1_000;
/// Delay before a database counts as still full: its last sample may be from before the restart.
const STALE_MS: u64 = 3_000;
/// How long a request waits for a voter, not counting the time that its etcd takes to start: it often follows the
/// restart for a larger quota, and a full database is slow to open.
const RETURN_MS: u64 = 10_000;
/// Time between two attempts to end the alarm.
const DISARM_MS: u64 = 2_000;
/// A request is given up after this time without progress, so that it restarts no member long afterwards.
const RECLAIM_TIMEOUT_MS: u64 = 15 * 60_000;
/// Free pages that are not worth a second restart.
const LITTLE: u64 = 1 << 20;

/// What this agent does about space.
#[derive(Debug, Default)]
pub(crate) struct Reclaiming {
    /// The local member that is being defragmented, with its space before.
    running: Option<Box<(Slot, MemberId, Space)>>,
    /// The stage of the operator's request, and since when it has made no progress.
    request: Option<Box<(Stage, u64)>>,
    /// The voters when the request began, each with its last defragmentation.
    before: Vec<(MemberId, Option<u64>)>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Stage {
    /// It waits for a sample with the newest revision, and until then for a voter that is not alive.
    Asked(u64),
    Compacting(Revision),
    /// Until then the others compact.
    Resting(u64),
    /// The voters that are left, each with its last defragmentation.
    Restarting(Vec<(MemberId, Option<u64>)>),
    /// The alarm is disarmed, at this time at the earliest.
    Ending(u64),
}

impl Reclaiming {
    pub(crate) const fn active(&self) -> bool {
        self.request.is_some()
    }

    pub(crate) fn published(&self) -> Vec<(MemberId, Option<u64>)> {
        match self.request.as_deref() {
            Some((Stage::Restarting(left), _)) => left.clone(),
            _ => Vec::new(),
        }
    }

    /// Takes the end of a compaction; false if it was not that of the request.
    pub(super) fn compacted(&mut self, revision: Revision, now: u64) -> bool {
        let request = self.request.as_deref_mut().filter(|(stage, _)| *stage == Stage::Compacting(revision));
        request.map(|(stage, since)| *stage = Stage::Resting(now + (now - *since) + COMPACTING_MS)).is_some()
    }
}

impl Controller {
    pub(crate) fn reclaim_requested(&mut self) {
        self.observer.poll_soon();
        self.space.request.get_or_insert_with(|| Box::new((Stage::Asked(self.now + RETURN_MS), self.now)));
    }

    /// Whether a local member is being defragmented (rule I13).
    pub(crate) fn defragments(&self) -> bool {
        let slot = self.space.running.as_deref().map(|(slot, ..)| slot);
        self.facts
            .reports
            .iter()
            .any(|report| Some(&report.slot) == slot && report.process == Process::Starting)
    }

    pub(super) fn defragment_now(&mut self, incarnation: Incarnation, member: MemberId) {
        let Some(before) = self.view().and_then(|view| view.member(member)).map(|m| m.space) else { return };
        let (Incarnation { slot, id, .. }, Space { size, in_use, .. }) = (incarnation, before);
        self.event("Defragmenting", format!("{slot}: {in_use} of {size} bytes are in use"));
        self.space.running = Some(Box::new((slot.clone(), member, before)));
        self.act(OnSuccess::Other("defragmentation"), Action::Restart { slot, id, defragment: true });
    }

    /// Takes the next step that is this site's.
    pub(crate) fn reclaim_space(&mut self, view: &View) {
        if let Some((slot, member, before)) = self.space.running.as_deref()
            && let Some(m) = view.member(*member)
            && m.liveness.alive()
            && m.space.defragmented_s() != before.defragmented_s()
        {
            let text = format!("{slot}: from {} to {} bytes", before.size, m.space.size);
            self.space.running = None;
            self.event("Defragmented", text);
        }
        let Some((stage, since)) = self.space.request.take().map(|request| *request) else { return };
        let next = self.restarts.queue.iter().find(|restart| restart.cause == Cause::Defragmentation);
        let blocked = next.and_then(|next| next.blocked_by.clone()).or_else(|| self.restarts.refused.clone());
        let next = match blocked {
            Some(reason)
                if reason.code == Code::NoRoomToDefragment && matches!(stage, Stage::Restarting(_)) =>
            {
                Err(reason)
            }
            blocked if self.now - since >= RECLAIM_TIMEOUT_MS => Err(blocked
                .or_else(|| possible(view).err())
                .unwrap_or_else(|| Reason::new(Code::HealthUnproven).site(&view.me).detail("no progress"))),
            _ => self.advance_request(view, stage.clone(), since),
        };
        match next {
            Ok(Some(next)) => {
                let same = next == stage
                    || matches!(
                        (&next, &stage),
                        (Stage::Asked(_), Stage::Asked(_)) | (Stage::Ending(_), Stage::Ending(_))
                    );
                self.space.request = Some(Box::new((next, if same { since } else { self.now })));
            }
            Ok(None) => {
                let largest = view.voters().map(|m| m.space.size).max().unwrap_or(0);
                self.event("SpaceReclaimed", format!("the largest database has {largest} bytes"));
            }
            Err(reason) => self.event("SpaceNotReclaimed", format!("{reason}; {}", reason.code.remedy())),
        }
    }

    /// The next stage; none when the request is fulfilled.
    fn advance_request(&mut self, view: &View, stage: Stage, since: u64) -> Result<Option<Stage>, Reason> {
        let local = self.observer.voters().next().cloned();
        let mark = |m: &MemberView| (m.id, m.space.defragmented_s());
        Ok(Some(match stage {
            Stage::Asked(until) if self.observer.true_at >= since => {
                let starting = view.voters().any(|m| token::starts(view, m));
                let until = if starting { self.now + RETURN_MS } else { until };
                match possible(view) {
                    Err(reason) if reason.code == Code::HealthUnproven && self.now < until => {
                        return Ok(Some(Stage::Asked(until)));
                    }
                    // etcd refuses writes, so the voters that are alive are enough.
                    Err(reason) if reason.code == Code::HealthUnproven && space::is_full(view) => {}
                    verdict => verdict?,
                }
                let none = || Reason::new(Code::SlotNotReady).site(&view.me);
                let revision = self.newest_revision();
                self.commands.push(Command::Compact(local.ok_or_else(none)?, revision));
                self.event("ReclaimingSpace", format!("compacting up to revision {revision}"));
                self.space.before = view.voters().map(mark).collect();
                Stage::Compacting(revision)
            }
            Stage::Resting(until) if self.now >= until => {
                // The compaction makes an automatic defragmentation due, which may have been faster.
                let before = &self.space.before;
                let needs = |m: &&MemberView| {
                    let missing = !m.liveness.alive() && space::is_full(view) && !token::starts(view, m);
                    !missing && (before.contains(&mark(m)) || m.space.size > m.space.in_use + LITTLE)
                };
                Stage::Restarting(view.voters().filter(needs).map(mark).collect())
            }
            Stage::Restarting(mut left) if view.leader.is_some() => {
                let done = |id, before| {
                    view.member(id).is_none_or(|m| {
                        m.liveness.dead() || (m.liveness.alive() && m.space.defragmented_s() != before)
                    })
                };
                left.retain(|(id, before)| !done(*id, *before));
                if left.is_empty() { Stage::Ending(0) } else { Stage::Restarting(left) }
            }
            Stage::Ending(at) if view.leader.is_some() && !view.voters().any(|m| token::starts(view, m)) => {
                if !space::is_full(view) {
                    return Ok(None);
                }
                // A voter that was left out and has come back would raise the alarm again.
                let is_late = |m: &&MemberView| {
                    m.liveness.alive()
                        && self.space.before.contains(&mark(m))
                        && m.space.size > m.space.in_use + LITTLE
                };
                let late: Vec<_> = view.voters().filter(is_late).map(mark).collect();
                if !late.is_empty() {
                    return Ok(Some(Stage::Restarting(late)));
                }
                match (space::relieved(view), local) {
                    (Err(reason), _) if self.now - since >= STALE_MS => return Err(reason),
                    (Ok(()), Some(slot)) if self.now >= at => {
                        self.commands
                            .extend(space::alarms(view).map(|alarm| Command::Disarm(slot.clone(), *alarm)));
                        Stage::Ending(self.now + DISARM_MS)
                    }
                    _ => stage,
                }
            }
            stage => stage,
        }))
    }
}

/// Whether every voter could be restarted for it. The history is not compacted in vain.
fn possible(view: &View) -> Result<(), Reason> {
    crate::membership::safety::i11_quorum_lost_hands_off(view)?;
    view.voters().try_for_each(|m| {
        let about = |code| Reason::new(code).member(m.id).maybe_site(m.site());
        match m.space.volume {
            _ if m.external() => Err(about(Code::AdoptUnfinished)),
            _ if !m.liveness.alive() => token::sound(view, m),
            None => Err(about(Code::SupervisorOutdated)),
            Some(_) => Ok(()),
        }
    })
}
