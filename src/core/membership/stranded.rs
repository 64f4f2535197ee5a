//! When a site gives up a volume that no node can use any more. Its member then finds an empty directory, is lost, and
//! is replaced like any other.
//!
//! A deleted volume cannot come back, so the rules for the removal of the member have to hold before.

use crate::federation::change::Change;
use crate::federation::view::{Desired, MemberView, View};
use crate::id::Slot;
use crate::intent::{Operation, OperationKind};
use crate::membership::safety::{self, Proposed};
use crate::membership::step::StepKind;
use crate::reason::{Code, Reason};

/// Whether the volume of a slot may be deleted: all other voters are alive (rule I3), the cluster is stable (I13), and
/// there is a recent backup (I17). No override applies, since an operator can delete the volume.
pub fn may_abandon(view: &View, desired: &Desired, slot: &Slot) -> Result<(), Reason> {
    safety::i11_quorum_lost_hands_off(view)?;
    let own = view.members.iter().find(|m| m.slot.as_ref() == Some(slot));
    let odd = |m: &&MemberView| m.liveness.alive() == (m.slot.as_ref() == Some(slot));
    if let Some(m) = view.voters().find(odd) {
        let (alive, all) = (view.voters().filter(|m| m.liveness.alive()).count(), view.voters().count());
        let reason = Reason::new(Code::RemovalWhileDegraded).member(m.id).maybe_site(m.site());
        return Err(reason.numbers(alive as u64, all as u64));
    }
    if let Some(m) = view.divergent().next() {
        return Err(Reason::new(Code::DivergentData).member(m.id).maybe_site(m.site()));
    }
    let Some(m) = own else { return Ok(()) };
    let kind = &StepKind::Change(Change::Remove { member: m.id, learner: m.learner });
    let operation = Operation { kind: OperationKind::ReplaceDead, source: Some(m.id), new: None };
    let removal = Proposed { view, desired, kind, operation };
    safety::i13_freeze(removal)?;
    safety::i17_backup_first(removal)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::federation::view::Liveness;
    use crate::membership::scenario::Story;

    #[test]
    fn a_volume_is_given_up_only_while_its_member_could_be_removed() {
        const AWAY: Liveness = Liveness::Unknown(Code::MemberUnresponsive);
        let verdict = |edit: fn(&mut View, &mut Desired)| {
            let five = "member 1 east leader\nmember 2 west\nmember 3 north\nmember 4 east\nmember 5 west";
            let story = Story::read(&format!("wish east west north east west\n{five}"));
            let (mut view, mut desired) = (story.view(), story.desired());
            (view.members[2].liveness, desired.max_backup_age_s) = (AWAY, None);
            let slot = view.members[2].slot.clone().unwrap();
            edit(&mut view, &mut desired);
            may_abandon(&view, &desired, &slot)
                .err()
                .map(|reason| (reason.code, reason.member.map(|id| id.0)))
        };
        assert_eq!(verdict(|_, _| {}), None);
        assert_eq!(
            verdict(|view, _| view.members[1].liveness = AWAY),
            Some((Code::RemovalWhileDegraded, Some(2)))
        );
        assert_eq!(
            verdict(|view, _| view.members[2].liveness = Liveness::Alive),
            Some((Code::RemovalWhileDegraded, Some(3)))
        );
        assert_eq!(verdict(|view, _| view.leader = None), Some((Code::QuorumLost, Some(3))));
        assert_eq!(verdict(|view, _| view.leader_changes = 2), Some((Code::LeaderUnstable, None)));
        let no_backup = |view: &mut View, desired: &mut Desired| {
            desired.max_backup_age_s = Some(0);
            view.sites.iter_mut().for_each(|site| site.observation = None);
        };
        assert!(verdict(no_backup).is_some());
        let removed = |view: &mut View, desired: &mut Desired| {
            view.members.remove(2);
            desired.max_backup_age_s = Some(0);
        };
        assert_eq!(verdict(removed), None, "the volume has no member");
    }
}
