//! Which voter should lead: the one that is nearest to a majority (docs/concepts/distance.md). A write waits for the
//! round trip to the voter whose acknowledgement completes the majority; which one that is depends on the leader.

use crate::federation::view::{MemberView, View};
use crate::id::MemberId;

/// Another leader must be better by this percentage: moving leadership interrupts every client for a moment.
pub const WORTH_PERCENT: u64 = 30;

/// And by so many microseconds. Within a site or a zone the duration of a write depends on the disk, not on distance.
pub const WORTH_US: u32 = 1_000;

/// How long a commit waits for other voters if this one leads, microseconds; none while a distance is unknown.
pub fn commit_us(view: &View, leader: &MemberView) -> Option<u32> {
    let here = leader.site()?;
    let others = view.voters().filter(|m| m.id != leader.id);
    let mut ways: Vec<u32> = others.map(|m| view.distance(here, m.site()?)).collect::<Option<_>>()?;
    ways.sort_unstable();
    // The leader is one of the majority itself.
    match view.voters().count() / 2 {
        0 => Some(0),
        needed => ways.get(needed - 1).copied(),
    }
}

/// The voter that should lead instead, if that is worth a hand-over. Only where it can be acted on, and only while no
/// voter is missing: the best leader of all voters may not be the best one of fewer.
pub fn better(view: &View) -> Option<MemberId> {
    let leader = view.leader.and_then(|id| view.member(id)).filter(|_| view.own_leads)?;
    if view.learners().next().is_some() || !view.voters().all(|m| m.liveness.alive()) {
        return None;
    }
    let now_us = commit_us(view, leader)?;
    let ways = view.voters().map(|m| Some((commit_us(view, m)?, m.id))).collect::<Option<Vec<_>>>()?;
    let (best_us, best) = ways.into_iter().min()?;
    let clear = now_us.saturating_sub(best_us) >= WORTH_US
        && u64::from(best_us) * 100 <= u64::from(now_us) * (100 - WORTH_PERCENT);
    clear.then_some(best)
}

/// Tracks whether the same voter has been the better leader for long enough.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Hysteresis {
    since: Option<(u64, MemberId)>,
}

impl Hysteresis {
    /// Records a judgement. Returns the voter that should lead once all judgements of the last `after_ms` named it.
    pub fn note(&mut self, now_ms: u64, after_ms: u64, better: Option<MemberId>) -> Option<MemberId> {
        self.since = better.map(|to| match self.since {
            Some((at, same)) if same == to => (at, same),
            _ => (now_ms, to),
        });
        self.since.filter(|(at, _)| now_ms.saturating_sub(*at) >= after_ms).map(|(_, to)| to)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_steady_judgement_counts() {
        let (one, two) = (MemberId(1), MemberId(2));
        let mut hysteresis = Hysteresis::default();
        assert_eq!(hysteresis.note(0, 600, Some(one)), None);
        assert_eq!(hysteresis.note(500, 600, Some(one)), None);
        assert_eq!(hysteresis.note(590, 600, Some(two)), None, "another one begins anew");
        assert_eq!(hysteresis.note(600, 600, Some(two)), None);
        assert_eq!(hysteresis.note(1_190, 600, Some(two)), Some(two));
        assert_eq!(hysteresis.note(1_200, 600, None), None);
        assert_eq!(hysteresis.note(1_300, 600, Some(two)), None);
    }
}
