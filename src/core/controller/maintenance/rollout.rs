//! Tells the queue of the site how far the change of this etcd is, and holds it back as [`crate::restart::rollout`] decides.

use crate::controller::Controller;
use crate::federation::observed::Verdict;
use crate::federation::view::{Desired, View};
use crate::id::{Generation, MemberId};
use crate::reason::{Code, Reason};
use crate::restart::rollout::queue::{DEFAULT_WAVE, Report, Ticket};
use crate::restart::rollout::{self, Change, Stage};
use crate::restart::{Cause, Restart, space, upgrade};

/// The part of this etcd in the rollouts of its site.
#[derive(Debug)]
pub(crate) struct Rolling {
    ticket: Ticket,
    change: Option<Change>,
    /// The generation whose change this agent has admitted.
    admitted: Option<Generation>,
    /// Why the change does not begin, by the word of the executor.
    pub(crate) held: Option<Reason>,
}

impl Rolling {
    pub(crate) const fn new(ticket: Ticket) -> Self {
        Self { ticket, change: None, admitted: None, held: None }
    }

    /// Whether it waits for other etcds: meanwhile the federation may be idle.
    pub(crate) fn waits(&self) -> bool {
        self.held.as_ref().is_some_and(|reason| rollout::is_hold(reason.code))
    }

    /// Whether the queue has something new to say.
    pub(crate) fn has_news(&self, now: u64) -> bool {
        self.held.as_ref().is_some_and(|held| self.ticket.has_news(held, now))
    }
}

impl Controller {
    /// Follows the change that is due. `seen` is none while the federation is at rest, and holds nothing back.
    pub(crate) fn follow_rollout(&mut self, seen: Option<(&View, &Desired)>) {
        let (now, is_rejected, rolling) = (self.now, self.rejected().is_some(), &mut self.rolling);
        rolling.admitted.take_if(|admitted| {
            seen.is_none_or(|(view, desired)| {
                *admitted != desired.generation || rollout::gives_place_back(view, desired)
            })
        });
        let due = seen.and_then(|(view, desired)| rollout::due(view, desired, rolling.admitted.is_some()));
        // The options of a voter that is being restarted are not known.
        let is_unsure =
            seen.is_some_and(|(view, _)| !view.has_quorum() || view.voters().any(|m| !m.liveness.alive()));
        let before = rolling.change.take();
        let hibernates = self.record.effective.as_ref().is_some_and(|effective| effective.spec.hibernates());
        let rejected = || {
            let (served, (_, desired)) = self.record.served.as_ref().zip(seen)?;
            rollout::still_rejected(before.as_ref()?, &served.options, &desired.options)
        };
        let without_quorum = || {
            let served = self.record.served.as_ref().filter(|_| !hibernates)?;
            let (_, desired) = seen.filter(|(view, _)| !view.has_quorum())?;
            let own: Vec<_> =
                self.facts.reports.iter().filter_map(|report| report.options.as_ref()).collect();
            rollout::without_quorum((&served.options, &desired.options), &own, before.as_ref(), is_rejected)
        };
        rolling.change = if hibernates && before.as_ref().is_some_and(|one| one.stage == Stage::Rejected) {
            rejected()
        } else {
            due.or_else(|| before.clone().filter(|one| is_unsure && one.stage.has_begun()))
                .or_else(without_quorum)
        };
        rolling.admitted.take_if(|_| rolling.change.is_none());
        let wave = self.local_spec.as_ref().map_or(DEFAULT_WAVE, |own| own.wave);
        let executor = seen.and_then(|(view, _)| view.site_of(view.leader?)).cloned();
        rolling.ticket.report(Report { wave, executor, change: rolling.change.clone() }, now);
        self.rolling.held = seen.and_then(|(view, desired)| self.hold(view, desired));
    }

    fn hold(&mut self, view: &View, desired: &Desired) -> Option<Reason> {
        // A full database needs a repair.
        match self.rolling.change.as_ref().filter(|_| !space::is_full(view))?.stage {
            Stage::Ready => {
                let held = self.rolling.ticket.take_place(self.now, self.facts.unix_s).err();
                self.rolling.admitted = held.is_none().then_some(desired.generation);
                if let Some(change) = self.rolling.change.as_mut().filter(|_| held.is_none()) {
                    change.stage = Stage::Trying;
                }
                held
            }
            // Another site may see the way free a moment sooner.
            Stage::Waiting if view.own_leads => upgrade::next(view, desired)?.err(),
            Stage::Waiting => match rollout::verdict(view.site(view.site_of(view.leader?)?)?, desired)? {
                Verdict::Held(reason) => Some(reason.clone()),
                Verdict::Admitted(_) => None,
            },
            Stage::Trying | Stage::Starting | Stage::Running | Stage::Rejected => None,
        }
    }

    /// Refuses the token for a change without a place: the site that asks may not have heard of the hold, or run an older
    /// agent, which knows no reason of this rule. Where the quorum refuses it too, that says more.
    pub(crate) fn has_place_for(&self, view: &View, member: MemberId) -> Result<(), Reason> {
        let waits = self.rolling.change.as_ref().is_some_and(|change| !change.stage.has_begun());
        let is_exempt = |restart: &Restart| {
            restart.member == member
                && matches!(restart.cause, Cause::Site | Cause::Defragmentation)
                && restart.blocked_by.is_none()
        };
        let is_spared = |m| self.desired().is_some_and(|desired| rollout::can_be_spared(view, &desired, m));
        if waits
            && !space::is_full(view)
            && !self.restarts.queue.iter().any(is_exempt)
            && view.member(member).is_some_and(is_spared)
        {
            return Err(Reason::new(Code::RestartPending).member(member).maybe_site(view.site_of(member)));
        }
        Ok(())
    }

    /// What this site has decided, for its observation.
    pub(crate) fn rollout_verdict(&self) -> Option<Box<Verdict>> {
        let held = self.rolling.held.clone().filter(|_| self.view().is_some_and(|view| view.own_leads));
        self.rolling.admitted.map(Verdict::Admitted).or_else(|| held.map(Verdict::Held)).map(Box::new)
    }
}
