//! Polls the local members, and composes the local observation.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::compare::Comparisons;
use super::links::Links;
use crate::compaction::History;
use crate::controller::{Address, Command, Controller, Due, Sampled};
use crate::federation::member::{Health, Incarnation, IncarnationState, Left, Process};
use crate::federation::observed::{
    Blocker, LeaderClaim, ListedMember, LocalMember, MemberList, SiteObservation, Status,
};
use crate::federation::spec::RestoreMode;
use crate::federation::view::REACHABLE_MS;
use crate::federation::watermark::Watermark;
use crate::id::{IncarnationId, MemberId, PeerUrl, SiteName, Slot, Term};
use crate::{node, recovery};

/// Time between two polls of the local members. Together with the two seconds between pings this stays well below the 5 s
/// after which an agent counts as unreachable.
const SAMPLE_ACTIVE_MS: u64 = 500;
const SAMPLE_IDLE_MS: u64 = 1_500;
/// A supervisor that sends samples sends the next one well before this; else the etcd is polled.
const SAMPLE_OVERDUE_MS: u64 = 2_500;

/// The results of the last polls and probes.
#[derive(Debug, Default)]
pub(crate) struct Observer {
    pub(crate) statuses: BTreeMap<Slot, Status>,
    pub(crate) claim: Option<(Slot, MemberId, Term, MemberList)>,
    /// Local clock at which `statuses` and `claim` were true.
    pub(crate) true_at: u64,
    sampling: bool,
    /// The list of a follower is being read, or has failed a moment ago: it is not read again before this time.
    list_due: u64,
    due: u64,
    pub(crate) links: Links,
    pub(crate) comparisons: Comparisons,
    pub(crate) disarm_due: u64,
    pub(crate) history: History,
    pub(crate) marks: BTreeMap<IncarnationId, Watermark>,
}

impl Observer {
    /// Makes the next poll of the local members due immediately.
    pub(crate) fn poll_soon(&mut self) {
        self.due = 0;
    }

    pub(crate) const fn poll_due(&self, now: u64) -> bool {
        !self.sampling && now >= self.due
    }

    /// Time until the next poll of the local members; none while one is in progress.
    pub(crate) fn wait_ms(&self, now: u64) -> Option<u64> {
        // At least a moment: a poll that is due was just started or cannot start.
        (!self.sampling).then(|| self.due.saturating_sub(now).max(10))
    }

    /// The last status of a slot.
    pub(crate) fn status(&self, slot: &Slot) -> Option<&Status> {
        self.statuses.get(slot)
    }

    /// The slots of the local voters.
    pub(crate) fn voters(&self) -> impl Iterator<Item = &Slot> {
        let votes = |(slot, status): &(&Slot, &Status)| !slot.is_external() && !status.learner;
        self.statuses.iter().filter(votes).map(|(slot, _)| slot)
    }

    /// Whether the status of a local member contradicts its removal.
    pub(crate) fn denies_removal(&self, member: MemberId, now: u64) -> bool {
        let reaches = |leader| self.links.reaches(leader, now);
        self.statuses.values().any(|s| s.member == member && node::contradicts_removal(s, reaches))
    }

    /// The statuses of external members.
    pub(crate) fn external(&self) -> impl Iterator<Item = &Status> {
        self.statuses.iter().filter(|(slot, _)| slot.is_external()).map(|(_, status)| status)
    }

    /// The linearizable list of the external leader.
    pub(crate) fn external_list(&self) -> Option<&MemberList> {
        self.claim.as_ref().filter(|(slot, ..)| slot.is_external()).map(|(.., list)| list)
    }

    /// The slot of the local member that is leader.
    pub(crate) fn leading(&self) -> Option<&Slot> {
        self.claim.as_ref().map(|(slot, ..)| slot)
    }
}

/// A lost member of which nothing is left here.
fn lost(i: &Incarnation, listed: &PeerUrl) -> LocalMember {
    LocalMember {
        slot: i.slot.clone(),
        incarnation: i.id,
        state: i.state,
        member: i.member,
        peer_url: listed.clone(),
        process: Process::Unknown,
        options: None,
        moves_to: None,
        restart: false,
        admitted: false,
        volume: None,
        status: None,
        certificates_good: false,
        health: None,
        stuck: false,
    }
}

impl Controller {
    /// Starts the polls and probes that are due.
    pub(crate) fn observe(&mut self) {
        if self.observer.poll_due(self.now) {
            self.observer.sampling = true;
            self.observer.due = self.now + if self.is_active() { SAMPLE_ACTIVE_MS } else { SAMPLE_IDLE_MS };
            self.commands.push(Command::Sample(self.running(), self.declares().cloned().map(Box::new)));
        }
        self.witness_list();
        self.probe();
        self.probe_moves();
        self.compare();
        self.disarm();
        self.compact();
    }

    /// Reads the member list at a local follower, if that has another one and the agent of the leader reports none.
    fn witness_list(&mut self) {
        let Some(view) =
            self.view().filter(|view| view.witness.is_some() && self.now >= self.observer.list_due)
        else {
            return;
        };
        let known = view.list.as_ref().map(MemberList::digest);
        let differs = |status: &Status| status.reads_through().is_some() && status.list != known;
        let found =
            self.observer.statuses.iter().find(|(slot, status)| !slot.is_external() && differs(status));
        if let Some(slot) = found.map(|(slot, _)| slot.clone()) {
            self.observer.list_due = self.now + REACHABLE_MS;
            self.commands.push(Command::List(slot));
        }
    }

    pub(crate) fn witnessed(&mut self, list: Option<&MemberList>) {
        if let Some(list) = list.filter(|_| self.view().is_some_and(|view| view.witness.is_some())) {
            self.tracker.witness_list(list, self.now);
        }
    }

    /// The local slots whose supervisors' samples replace a poll now, once each has sent one. That is enough while the
    /// federation is idle, and costs a fraction of polling; an active federation polls the etcds.
    pub fn listens_to(&self) -> Option<Vec<Slot>> {
        (!self.observer.sampling && !self.is_active() && self.adopts().is_none()).then(|| self.running())
    }

    pub(crate) fn take_supervisor_sample(&mut self, sampled: Sampled) -> Due {
        if self.observer.sampling || sampled.true_at <= self.observer.true_at {
            return Due::Nothing;
        }
        self.observer.due = self.now + SAMPLE_OVERDUE_MS;
        self.sampled(sampled)
    }

    /// The local slots whose etcd may answer.
    fn running(&self) -> Vec<Slot> {
        let running =
            |process: &Process| matches!(process, Process::Running | Process::Starting | Process::Unknown);
        self.facts.reports.iter().filter(|r| running(&r.process)).map(|r| r.slot.clone()).collect()
    }

    pub(crate) fn sampled(&mut self, sampled: Sampled) -> Due {
        let Sampled { true_at, statuses, leading } = sampled;
        self.observer.sampling = false;
        self.observer.true_at = true_at;
        let statuses = statuses.into_iter().collect();
        let same = self.observer.statuses == statuses;
        self.observer.statuses = statuses;
        let before =
            self.observer.claim.as_ref().map(|(_, member, term, list)| (*member, *term, list.digest()));
        self.observer.claim = leading.and_then(|(slot, list, term)| {
            // A list of another term is that of another leadership.
            let status = self.observer.statuses.get(&slot).filter(|status| status.term == term)?;
            Some((slot, status.member, term, list))
        });
        let after =
            self.observer.claim.as_ref().map(|(_, member, term, list)| (*member, *term, list.digest()));
        // A new list is probed, and its followers have to apply it.
        if !self.run.take_sample(true_at) || before != after {
            self.observer.poll_soon();
        }
        if !same || before != after || self.is_active() {
            return Due::Reconcile;
        }
        self.still_true();
        Due::Polls
    }

    /// Updates the local observation in the tracker.
    pub(crate) fn update_local_observation(&mut self) {
        let observation = self.observation();
        let age = self.now.saturating_sub(self.observer.true_at);
        if self.tracker.observation(&self.names.site).is_none_or(|old| **old != observation) {
            self.tracker.receive(Arc::new(observation), age, self.now);
        } else {
            self.tracker.renew(&self.names.site, age, self.now);
        }
    }

    fn observation(&self) -> SiteObservation {
        let (blocked_by, (moved, moved_for)) = (self.blocked_by(), self.tracker.moved());
        let sites = self.view().into_iter().flat_map(|view| &view.sites);
        let silent = sites.filter(|site| !site.reachable() && site.name != self.names.site);
        let offers =
            |layout| node::offers(&self.record, layout, &self.names.site, &self.facts.reports, &self.urls());
        let mut own = SiteObservation {
            site: self.names.site.clone(),
            spec: self.local_spec.as_ref().map(|own| own.digest),
            deleted: self.deleted,
            paused: self.local_spec.as_ref().is_some_and(|own| own.paused),
            record: self.summary(),
            members: self.local_members(),
            offers: self
                .layout()
                .filter(|_| blocked_by.is_none() && self.record.superseded.is_none())
                .map_or_default(offers),
            links: self.links(),
            peers: self.peer_links(),
            reached: self.observer.links.reached(self.now),
            leader: self.claim(),
            active: self.last.active && self.record.seeded.is_some(),
            backup_age_s: self.facts.backup_age_s,
            maintenance: self.facts.maintenance || self.defragments(),
            has_data: self.missing.is_some() || !self.record.incarnations.is_empty(),
            seen: self.tracker.seen(),
            held_up: blocked_by,
            moved,
            moved_for,
            unreachable: silent.map(|site| site.name.clone()).collect(),
            failing: self.failing_step().map(Box::new),
            handover: self.restarts.tokens.handover(),
            blocked: self.blockers().collect(),
            endpoints: self.facts.endpoints.clone(),
            backup: None,
            restore: self.requested(),
            fenced: self.fenced_members(),
            left: self.left(),
            nodes: self.facts.nodes.clone(),
            installed: self.updating.installed.clone(),
            reclaims: self.space.published(),
            hibernation: self.hibernation(),
            rejected: self.rejected().cloned().map(Box::new),
            rollout: self.rollout_verdict(),
            sponsoring: !self.facts.roots.peers.is_empty(),
            sponsor: self.sponsor().cloned(),
            admission: self.admission(),
            standby: None,
        };
        own.backup = self.published_backups(&own);
        if self.has_standby() {
            own.standby = self.standby_report(&own);
        }
        own
    }

    /// The data of local members, if a recovery from survivors is requested.
    fn left(&self) -> Option<Vec<Left>> {
        let restore = recovery::wanted(&self.record, &self.local_spec.as_ref()?.spec)?;
        let survivors = restore.mode == RestoreMode::Survivors;
        let wanted = self.layout().map_or_default(|layout| layout.slots.as_slice());
        survivors.then(|| recovery::left(&self.record, wanted, &self.facts.reports)).flatten()
    }

    /// The host problems of the local members and of this agent.
    pub(crate) fn blockers(&self) -> impl Iterator<Item = Blocker> {
        let members =
            self.facts.reports.iter().filter(|report| !self.awaits_version(report)).filter_map(|report| {
                Some(Blocker {
                    reason: report.blocked.clone().or_else(|| self.crash_loop(report))?,
                    slot: Some(report.slot.clone()),
                })
            });
        members.chain(self.problems().map(|reason| Blocker { slot: None, reason: reason.clone() }))
    }

    fn local_members(&self) -> Vec<LocalMember> {
        let incarnations = self.record.incarnations.iter().filter(|i| {
            let earlier = i.state == IncarnationState::Lost && i.epoch < self.record.epoch;
            i.state != IncarnationState::Removed
                && !earlier
                && i.member.is_some_and(|id| !self.record.removed.contains(&id))
        });
        let member = |i: &Incarnation| {
            let report = self.facts.reports.iter().find(|r| r.slot == i.slot);
            let here = report.filter(|r| r.incarnation.as_ref().is_some_and(|there| there.id == i.id));
            let view = self.view().and_then(|view| view.member(i.member?));
            let Some(Address { serving, certificates_good, .. }) = self.facts.address(&i.slot) else {
                // A slot that is no longer desired gives up its address, but only this site can attest the loss.
                return view.filter(|_| i.state == IncarnationState::Lost).map(|m| lost(i, &m.peer_url));
            };
            // The list may show a change before it is recorded here.
            let listed = view.map(|m| &m.peer_url).filter(|url| serving.also.contains(url));
            // A learner is not promoted before its start is recorded: until then it could start again without its data.
            let shown = |s: &&Status| Some(s.member) == i.member && (i.granted || !s.learner);
            let options = here.and_then(|r| r.options.as_ref());
            let listens = options.map(|options| options.peer_ports == serving.ports);
            Some(LocalMember {
                slot: i.slot.clone(),
                incarnation: i.id,
                state: i.state,
                member: i.member,
                peer_url: listed.unwrap_or(&serving.peer_url).clone(),
                process: here.map_or(Process::Unknown, |r| r.process.clone()),
                options: options.map(|options| self.with_loaded_roots(&i.slot, options)),
                moves_to: serving.moves_to.clone().filter(|_| listens == Some(true)),
                restart: self.site_cause(&i.slot, options).is_some(),
                admitted: self.admits(&i.slot),
                volume: here.and_then(|r| r.volume),
                status: self.observer.statuses.get(&i.slot).filter(shown).cloned(),
                certificates_good: *certificates_good,
                health: here.and_then(|r| r.health.clone()).filter(|health| **health != Health::default()),
                stuck: self.is_stuck(i),
            })
        };
        incarnations.filter_map(member).chain(self.external_members()).collect()
    }

    fn claim(&self) -> Option<LeaderClaim> {
        let (slot, member, term, list) = self.observer.claim.as_ref()?;
        let commit = self.observer.statuses.get(slot)?.index;
        let checks = self
            .observer
            .comparisons
            .checks
            .values()
            .filter(|c| list.get(c.member).is_some_and(|m| m.learner != c.as_voter));
        Some(LeaderClaim {
            member: *member,
            term: *term,
            commit,
            list: list.clone(),
            checks: checks.cloned().collect(),
        })
    }

    /// The newest member list that is known here.
    pub(super) fn list(&self) -> Option<&MemberList> {
        let own = self.observer.claim.as_ref().map(|(.., list)| list);
        own.or_else(|| self.view()?.list.as_ref())
    }

    /// Its members.
    pub(crate) fn listed(&self) -> impl Iterator<Item = &ListedMember> {
        self.list().into_iter().flat_map(MemberList::iter)
    }

    /// A site that has seen a higher number of this site than the local record contains: the record was rolled back.
    pub(crate) fn rolled_back(&self) -> Option<SiteName> {
        let mine = (self.record.epoch, self.record.seq());
        let knows = |o: &SiteObservation| {
            let other = self.record.uid.zip(o.record.uid).is_some_and(|(ours, theirs)| ours != theirs);
            !other && o.seen.iter().any(|seen| seen.site == self.names.site && (seen.epoch, seen.seq) > mine)
        };
        let observations = self.tracker.observations(self.now);
        // Only reachable sites: they can be asked for what they know.
        observations
            .into_iter()
            .find(|(_, received)| received.age_ms < REACHABLE_MS && knows(&received.observation))
            .map(|(site, _)| site)
    }
}
