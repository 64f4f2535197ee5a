//! Repairs local members for which the token cannot help, as [`stuck`] and [`stranded`] decide.

use crate::controller::members::local::OnSuccess;
use crate::controller::{Action, Controller, Note};
use crate::federation::member::{Incarnation, MemberReport, Process};
use crate::federation::view::View;
use crate::id::IncarnationId;
use crate::lasting::Lasting;
use crate::membership::stranded;
use crate::reason::{Code, Reason};
use crate::recovery;
use crate::restart::stuck::{self, Cause, Progress};

/// Delay before a volume that was given up is given up again, which the host takes a moment to report.
const ABANDON_RETRY_MS: u64 = 10_000;
/// For so long a restart doubles the wait for the next one.
const RESTARTS_MS: u64 = 60 * 60 * 1000;

/// The state of these repairs.
#[derive(Debug, Default)]
pub(crate) struct Repairing {
    /// The running etcds, each with the number of its start.
    running: Vec<((IncarnationId, u64), Progress)>,
    /// For how long a restart may have helped.
    causes: Lasting<(IncarnationId, Cause)>,
    /// The recent restarts, each with the local clock.
    restarts: Vec<(IncarnationId, u64)>,
    /// Why a volume is not given up yet.
    refused: Option<Code>,
    abandon_at: u64,
}

impl Repairing {
    fn progress(&self, id: IncarnationId) -> Option<&Progress> {
        self.running.iter().find(|((known, _), _)| *known == id).map(|(_, progress)| progress)
    }

    /// Whether some local etcd serves nothing at present.
    pub(crate) fn watches(&self, now: u64) -> bool {
        self.running.iter().any(|(_, progress)| progress.idle_ms(now).is_some())
    }
}

impl Controller {
    /// The report of a running etcd, and its election timeout.
    fn running_etcd(&self, i: &Incarnation) -> Option<(&MemberReport, u32)> {
        let report = self.facts.reports.iter().find(|report| report.slot == i.slot)?;
        let runs = report.process == Process::Running && report.incarnation.as_ref()?.id == i.id;
        Some((report, report.options.as_ref().filter(|_| runs)?.election_ms))
    }

    /// Whether a local member has served nothing for ten election timeouts.
    pub(crate) fn is_stuck(&self, i: &Incarnation) -> bool {
        let idle_ms = self.repairing.progress(i.id).and_then(|progress| progress.idle_ms(self.now));
        self.running_etcd(i)
            .is_some_and(|(_, election_ms)| idle_ms >= Some(stuck::wait_ms(election_ms, 0, 0)))
    }

    /// The progress of the running etcds after the last poll.
    fn progress(&self) -> Vec<((IncarnationId, u64), Progress)> {
        let planned = self.hibernation().is_some() || self.facts.maintenance || self.defragments();
        let noted = |i: &Incarnation| {
            let (report, _) = self.running_etcd(i)?;
            let start = (i.id, report.starts);
            let known = self.repairing.running.iter().find(|(known, _)| *known == start);
            let mut progress = known.map_or_default(|(_, progress)| *progress);
            if report.health.as_ref().is_some_and(|health| health.silent) {
                progress.fell_silent();
            }
            progress.note(
                self.observer.status(&i.slot),
                planned || self.observer.leading() == Some(&i.slot),
                self.now,
            );
            Some((start, progress))
        };
        let mut all: Vec<_> = self.record.incarnations.iter().filter_map(noted).collect();
        all.shrink_to_fit();
        all
    }

    /// Whether a running etcd does not answer this agent, and was started before the present roots of this site existed.
    fn refuses_agent(&self, i: &Incarnation) -> bool {
        let is_unread = |held| self.facts.roots.unread(held).any(|site| *site == self.names.site);
        self.running_etcd(i).is_some()
            && self.observer.status(&i.slot).is_none()
            && self.held(&i.slot).is_some_and(is_unread)
    }

    /// The reason, if a local member does not admit this agent.
    pub(crate) fn without_access(&self) -> Option<Reason> {
        let i = self.record.incarnations.iter().find(|i| self.refuses_agent(i))?;
        let reason = Reason::new(Code::RootsUnread).site(&self.names.site).detail(i.slot.to_string());
        Some(Reason { member: i.member, ..reason })
    }

    /// Why the restart of such a member may never come: too few agents answer. `silent_ms` is the age of a site that
    /// has never answered.
    pub(crate) fn without_agents(&self, silent_ms: u64) -> Option<Reason> {
        let untrusted: Vec<_> =
            self.facts.untrusted.iter().filter_map(|reason| reason.site.as_ref()).collect();
        let silent = stuck::awaited(self.view()?, &self.layout()?.slots, &untrusted)?;
        let age_ms = self.view()?.site(silent).and_then(|site| site.age_ms);
        Some(Reason::new(Code::PeerUnreachable).site(silent).numbers(age_ms.unwrap_or(silent_ms), 0))
    }

    /// Why a restart may help a member that serves nothing.
    fn stuck_for(&self, view: &View, i: &Incarnation) -> Option<Cause> {
        let (spec, (report, _), member) =
            (&self.record.effective.as_ref()?.spec, self.running_etcd(i)?, i.member?);
        let unread = self
            .held(&i.slot)
            .is_some_and(|held| self.facts.roots.unread(held).any(|site| spec.has_site(site)));
        if unread && stuck::serves_nothing(view, member, self.observer.status(&i.slot)) {
            if self.refuses_agent(i) {
                return stuck::is_accepted(view, &self.layout()?.slots).then_some(Cause::OwnRoots);
            }
            return Some(Cause::Roots);
        }
        let is_paused = self.local_spec.as_ref().is_some_and(|own| own.paused);
        let progress = self.repairing.progress(i.id).filter(|_| report.health.is_some() && !is_paused)?;
        if progress.led && progress.idle_ms(self.now).is_some() {
            return Some(Cause::Leads);
        }
        let voters = match &view.list {
            Some(list) => list.voters().count(),
            None => recovery::last_voters(&self.record, self.layout()?.voters()),
        };
        stuck::is_majority(view, member, voters).then_some(Cause::Majority)
    }

    /// Restarts a member that serves nothing, where that may help.
    pub(crate) fn restart_stuck_member(&mut self) {
        self.repairing.running = self.progress();
        let (now, view) = (self.now, self.view().filter(|_| self.hibernation().is_none()));
        let cause = |i: &Incarnation| Some((i.id, self.stuck_for(view?, i)?));
        let causes: Vec<_> = self.record.incarnations.iter().filter_map(cause).collect();
        self.repairing.causes.note(now, causes.iter().copied());
        self.repairing.restarts.retain(|(_, at)| now.saturating_sub(*at) < RESTARTS_MS);
        let due = causes.into_iter().filter(|_| self.local.free(now)).filter_map(|(id, cause)| {
            let i = self.record.incarnation(id)?;
            let election_ms = self.running_etcd(i)?.1;
            // There is one leader, so it needs no turn.
            let slots =
                self.layout().filter(|_| cause != Cause::Leads).into_iter().flat_map(|layout| &layout.slots);
            let restarts = self.repairing.restarts.iter().filter(|(of, _)| *of == id).count();
            let earlier = slots.filter(|slot| **slot < i.slot).count();
            let wait_ms = stuck::wait_ms(election_ms, earlier, restarts.try_into().unwrap_or(u32::MAX));
            (self.repairing.causes.ms(&(id, cause), now)? >= wait_ms)
                .then(|| (restarts, i.slot.clone(), id, cause, election_ms))
        });
        let Some((_, slot, id, cause, election_ms)) = due.min_by_key(|(restarts, ..)| *restarts) else {
            return;
        };
        self.repairing.restarts.push((id, now));
        self.repairing.causes = Lasting::default();
        self.note(Note::Refusal(Code::MemberStuck.name()));
        self.event("Restarting", format!("{slot}: {}", cause.text()));
        let still_ms = match cause {
            // Its connections to its peers may outlive the roots, and then it goes on serving reads.
            Cause::OwnRoots => 0,
            // A member without the roots of its peers campaigns, and so it keeps writing its log.
            Cause::Roots => 1,
            Cause::Leads | Cause::Majority => stuck::wait_ms(election_ms, 0, 0) / 2,
        };
        self.act(OnSuccess::Other("restart"), Action::RestartStuck(slot, id, still_ms));
    }

    /// Gives up the volume of a member whose node was deleted.
    pub(crate) fn abandon_stranded_volume(&mut self) {
        let Some(slot) = self.facts.stranded.first().cloned() else { return self.repairing.refused = None };
        let is_paused = self.local_spec.as_ref().is_none_or(|own| own.paused) || self.hibernation().is_some();
        let free = !is_paused && self.local.free(self.now) && self.now >= self.repairing.abandon_at;
        let Some((view, desired)) = self.view().zip(self.desired()).filter(|_| free) else { return };
        match stranded::may_abandon(view, &desired, &slot) {
            Ok(()) => {
                self.repairing.abandon_at = self.now + ABANDON_RETRY_MS;
                self.event(
                    "VolumeAbandoned",
                    format!("{slot}: the node with its volume was deleted; it gets a new one"),
                );
                self.act(OnSuccess::Other("abandon"), Action::AbandonVolume(slot));
            }
            Err(reason) => {
                if self.repairing.refused.replace(reason.code) != Some(reason.code) {
                    self.event(
                        "ReplacementWaits",
                        format!("{slot} keeps the volume of its deleted node: {reason}"),
                    );
                }
            }
        }
    }
}
