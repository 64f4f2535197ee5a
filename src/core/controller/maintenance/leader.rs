//! Moves leadership to a better voter, as [`placement`] decides (rule I27).

use crate::controller::{Command, Controller, Note};
use crate::federation::view::{Desired, View};
use crate::federation::witness;
use crate::id::MemberId;
use crate::membership::placement::{self, Cause, Move, Placement};
use crate::reason::Code;

impl Controller {
    /// Where leadership should go. Every site judges that, for its status.
    pub(crate) fn place_leader(&mut self, view: &View, desired: &Desired) -> Placement {
        let prefer = self.record.effective.as_ref().map_or(&[][..], |one| one.spec.preferred_leaders());
        let better = placement::better(&witness::seen(view), desired, prefer);
        self.last
            .hysteresis
            .note(&better, self.now, self.settings.placement_after_ms, view.history.moves)
            .explained(view)
    }

    /// The voter to which the local leader has to hand over, and why.
    pub(crate) fn due_move(&self) -> (Option<MemberId>, Option<Cause>) {
        match (self.last.placement, &self.observer.claim) {
            (Placement::Due(Move { from, to, cause }), Some((_, leader, ..))) if from == *leader => {
                (Some(to), Some(cause))
            }
            _ => (None, None),
        }
    }

    /// Asks a leader whose agent is away to hand over to a local voter.
    pub(crate) fn take_over(&mut self, view: &View, placement: Placement) {
        let Placement::Due(Move { from, to, cause }) = placement else { return };
        let is_paused =
            view.sites.iter().any(|site| view.reachable(&site.name).is_some_and(|one| one.paused));
        let is_ours =
            view.site_of(to) == Some(&view.me) && view.site_of(from).is_some_and(|site| view.is_away(site));
        let leader = view.list.as_ref().and_then(|list| self.target(list.get(from)?));
        let Some(leader) = leader.filter(|_| is_ours && !is_paused && self.hibernation().is_none()) else {
            return;
        };
        // Without a claim of its agent the attempt may not be announced, and then would not count.
        (self.last.hysteresis, self.last.placement) = Default::default();
        self.tracker.expect_leader_change(to, Some(cause), self.now);
        self.publish_if_changed();
        self.note(Note::Refusal(Code::ExecutorUnavailable.name()));
        let text = format!(
            "the agent of {} is away; its member {from} is asked to hand over to member {to}",
            leader.site
        );
        self.event("ExecutorUnavailable", text);
        self.commands.push(Command::TakeOver(Box::new(leader), to, self.deadline_ms()));
    }
}
