//! The desired state, the merged view of all sites, and the planner's decision from both.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::backup::Schedule;
use crate::controller::{Controller, Declared, Due};
use crate::federation::layout::Layout;
use crate::federation::member::{EtcdOptions, Incarnation, IncarnationState};
use crate::federation::spec::{AdoptMode, BackupSpec, RestoreMode, Spec};
use crate::federation::track::Frame;
use crate::federation::view::{Desired, Maintenance, Pending, View};
use crate::federation::{distance, seating};
use crate::id::{Digest, MemberId, PeerUrl, Revision, SiteName, Slot};
use crate::membership::agreement::held_by_quorum;
use crate::membership::placement::{Hysteresis, Placement};
use crate::membership::step::Decision;
use crate::membership::{address, plan};
use crate::reason::{Code, Reason};
use crate::restart::{self, window};
use crate::timing::{self, Steady, Timing};
use crate::{adopt, node, recovery, returned};

/// The spec of the local CR.
#[derive(Debug, Clone)]
pub(crate) struct LocalSpec {
    pub(crate) spec: Arc<Spec>,
    pub(crate) digest: Digest,
    pub(crate) paused: bool,
    pub(crate) wave: u16,
    pub(crate) layout: Arc<Layout>,
    pub(super) lost_members: Vec<MemberId>,
}

/// None if the spec has no valid layout.
fn own(declared: Declared) -> Option<LocalSpec> {
    let Declared { spec, digest, paused, wave } = declared;
    let (layout, lost_members) = (Arc::new(spec.layout().ok()?), spec.lost_members().collect());
    Some(LocalSpec { spec, digest, paused, wave, layout, lost_members })
}

/// The slots that other sites offer.
fn offered(view: &View) -> impl Iterator<Item = &Slot> {
    let others = view.sites.iter().filter(|site| site.name != view.me);
    others
        .filter_map(|site| site.observation.as_ref())
        .flat_map(|observation| &observation.offers)
        .map(|offer| &offer.slot)
}

/// What follows from the record, the local CR, and the listed and the offered slots. Nearly every step needs it.
#[derive(Debug)]
pub(crate) struct Derived {
    layout: Option<Layout>,
    local_slots: Vec<Slot>,
    pub(super) sites: Vec<SiteName>,
}

/// The result of the last reconcile.
pub(crate) struct LastReconcile {
    pub(crate) view: Option<Arc<View>>,
    pub(crate) decision: Decision,
    /// Why no planned work may begin, if a maintenance window is closed.
    pub(crate) closed: Option<Reason>,
    /// How long other timers have fitted the round-trip times better, and those that have for long enough.
    steady: Steady,
    retimed: Option<Timing>,
    /// How long other voters would have been the better leader, and what follows from that.
    pub(crate) hysteresis: Hysteresis,
    pub(crate) placement: Placement,
    pub(crate) active: bool,
    /// Local clock at its start.
    pub(crate) reconciled_at: u64,
    /// How many sites were reachable then.
    pub(crate) reachable: usize,
    /// An operation has failed since and is retried.
    pub(crate) refused: bool,
}

impl LastReconcile {
    pub(crate) fn new(now: u64) -> Self {
        Self {
            view: None,
            decision: Decision::Wait(Code::WaitingForClusters.into()),
            closed: None,
            steady: Steady::default(),
            retimed: None,
            hysteresis: Hysteresis::default(),
            placement: Placement::Stays,
            active: true,
            reconciled_at: now,
            reachable: 0,
            refused: false,
        }
    }
}

/// Whether the members are the desired voters, and all alive.
fn is_complete(view: &View, desired: &Desired) -> bool {
    view.voters().count() == desired.slots.len()
        && view
            .voters()
            .all(|m| m.liveness.alive() && m.slot.as_ref().is_some_and(|slot| desired.slots.contains(slot)))
        && view.learners().next().is_none()
}

impl Controller {
    /// Merges all observations and, if the local member is leader, starts the next step.
    pub(crate) fn plan_next_change(&mut self) {
        self.note_distance();
        let (rests, mut complete) = (self.at_rest(), false);
        if let Some(mut desired) = self.desired().filter(|_| !rests) {
            // The planner reads from the local observation whether this site has begun a hibernation.
            if self.hibernating.is_some() {
                self.update_local_observation();
            }
            let view = Arc::new(self.merge(&desired));
            // The pending spec was chosen by the view before. Nothing else may cause a reconcile for half a minute.
            if self.view().is_some_and(|before| held_by_quorum(before) != held_by_quorum(&view)) {
                self.due = Due::Reconcile;
            }
            if let Some(layout) = self.layout().filter(|_| desired.adopts.is_some()) {
                desired.slots = adopt::desired(desired.adopt_mode, &layout.slots, Some(&view));
            }
            self.last.placement = self.place_leader(&view, &desired);
            (desired.leader, desired.leader_cause) = self.due_move();
            let (members, voters) = (view.members.len(), view.voters().count());
            self.settings.bootstrap_limit.advance(&self.names.federation, members, voters, self.now);
            self.restarts.tokens.note(&view, self.now);
            self.updating.note(&view, &mut desired, self.now);
            desired.maintenance.held = None;
            self.follow_rollout(Some((&view, &desired)));
            desired.maintenance.held.clone_from(&self.rolling.held);
            let decision = self.explained(plan::next(&view, &desired), &view);
            let decision = self.after_audit(decision, &view, &desired);
            self.last.decision = self.restarts.tokens.held(decision, &view, self.now);
            self.last.closed = window::open(&view, &desired).err();
            self.set_view(Some(Arc::clone(&view)));
            self.restarts.queue = restart::queue(&view, &desired);
            self.advance_upgrade(&view, &desired);
            self.reclaim_space(&view);
            self.last.active = self.record.hibernated.is_none() && self.wants(&view, &desired);
            complete = is_complete(&view, &desired);
            self.execute(&view, &desired);
            self.take_over(&view, self.last.placement);
        } else {
            self.set_view(None);
            self.follow_rollout(None);
            self.last.active = !rests;
        }
        if self.last.active && self.began_unfinished_bootstrap() {
            self.settings.bootstrap_limit.resume(&self.names.federation, self.now);
        } else if complete || !self.last.active {
            self.settings.bootstrap_limit.leave(&self.names.federation);
        }
    }

    fn set_view(&mut self, view: Option<Arc<View>>) {
        let same = |(old, new): (&View, &View)| {
            let slots = old.members.iter().map(|m| &m.slot).eq(new.members.iter().map(|m| &m.slot));
            slots && offered(old).eq(offered(new)) && old.list.is_some() == new.list.is_some()
        };
        if !self.view().zip(view.as_deref()).is_some_and(same) {
            self.record.derived.take();
        }
        self.last.view = view;
    }

    /// The local CR has changed, is missing, or was deleted.
    pub(crate) fn declare(&mut self, declared: Option<Declared>, deleted: bool) {
        (self.local_spec, self.deleted) = (declared.and_then(own), deleted);
        self.record.derived.take();
    }

    pub(super) fn derived(&self) -> &Derived {
        self.record.derived.get_or_init(|| {
            let seated = |layout: &Layout| Layout { slots: self.seated(&layout.slots), ..layout.clone() };
            let layout = self.record.layout().map(seated);
            let incarnations = self.record.incarnations.iter().filter(|i| !i.archived).map(|i| &i.slot);
            let surviving = self.surviving();
            let all = layout.iter().flat_map(|layout| &layout.slots).chain(incarnations).chain(&surviving);
            let own: BTreeSet<&Slot> = all.filter(|slot| slot.site == self.names.site).collect();
            Derived {
                local_slots: own.into_iter().cloned().collect(),
                layout,
                sites: self.participants().sites(),
            }
        })
    }

    /// The local slots whose fenced members may have the most recent data, while a recovery from survivors is requested.
    pub(crate) fn surviving(&self) -> Vec<Slot> {
        let restore = self.local_spec.as_ref().and_then(|own| recovery::wanted(&self.record, &own.spec));
        let incarnations = self
            .record
            .incarnations
            .iter()
            .filter(|_| restore.is_some_and(|restore| restore.mode == RestoreMode::Survivors));
        incarnations
            .filter(|i| recovery::may_have_left_data(&self.record, i))
            .map(|i| i.slot.clone())
            .collect()
    }

    /// The view of the last reconcile; none before the bootstrap and after the end.
    pub fn view(&self) -> Option<&View> {
        self.last.view.as_deref()
    }

    /// The decision of the last reconcile.
    pub const fn decision(&self) -> &Decision {
        &self.last.decision
    }

    pub(super) fn merge(&mut self, desired: &Desired) -> View {
        let expected = self.sites();
        let frame = Frame {
            now: self.now,
            unix_s: self.facts.unix_s,
            cluster: self.record.seeded.map(|s| s.cluster),
            removed: &self.record.removed,
            desired: Some(desired),
            expected: &expected,
            settle_ms: self.observer.links.settle_ms(),
        };
        self.tracker.view(frame)
    }

    /// The desired state for the planner; none before the bootstrap.
    pub fn desired(&self) -> Option<Desired> {
        let (effective, layout) = (self.record.effective.as_ref()?, self.layout()?);
        let own = self.local_spec.as_ref();
        let lost_members = own.map_or_default(|own| own.lost_members.clone());
        let (leader, leader_cause) = self.due_move();
        Some(Desired {
            generation: effective.generation,
            slots: adopt::desired(effective.spec.adopt_mode(), &layout.slots, self.view()),
            allow_single_voter: layout.allow_single_voter,
            exception: own.and_then(|own| own.spec.exception.clone()),
            pending: self.pending(&lost_members),
            lost_members,
            adopts: effective.spec.adopts().cloned(),
            adopt_mode: effective.spec.adopt_mode(),
            tiebreakers: effective.spec.tiebreakers(),
            standby: effective.spec.standby().cloned(),
            promoted: effective.spec.promoted().map(|one| one.name.clone()),
            max_backup_age_s: self.max_backup_age_s(&effective.spec),
            backup_every_s: self
                .settings
                .backups
                .as_ref()
                .map(|_| Schedule::of(effective.spec.backup.as_ref()).changes_s()),
            retimed: self.retimed(),
            url_changes: self.view().map_or_default(address::url_changes),
            leader,
            leader_cause,
            deadline_ms: self.deadline_ms(),
            options: self.options()?,
            restarting: self.restarts.tokens.running(self.now),
            update: self.updating.desired(&effective.spec, self.now),
            maintenance: Maintenance {
                held: self.rolling.held.clone(),
                ..Maintenance::of(&effective.spec, self.facts.unix_s, self.opening.clone())
            },
        })
    }

    /// Tracks whether other timers would fit the round-trip times better for long enough. Only the leader's agent can
    /// act on it.
    fn note_distance(&mut self) {
        let leads = self.view().is_some_and(|view| view.own_leads);
        let effective = self.record.effective.as_ref().filter(|e| leads && timing::is_auto(&e.spec));
        let measured = effective.and_then(|e| self.measured(&e.spec.timed_sites()));
        let current = self.record.timing().unwrap_or_default();
        let (now, after) = (self.now, self.settings.placement_after_ms);
        self.last.retimed = self.last.steady.note(now, after, current, measured);
    }

    /// The effective spec with the timers that are due, if the local CR is that very spec.
    fn retimed(&self) -> Option<Pending> {
        let (timing, effective) = (self.last.retimed?, self.record.effective.as_ref()?);
        let layout = self.layout()?;
        self.local_spec.as_ref().filter(|own| own.digest == effective.digest)?;
        Some(Pending {
            digest: effective.digest,
            sites: effective.spec.sites().cloned().collect(),
            tiebreakers: effective.spec.tiebreakers(),
            unpromoted: effective.spec.unpromoted(),
            slots: layout.slots.clone(),
            allow_single_voter: layout.allow_single_voter,
            lost_sites: Vec::new(),
            timing: Some(timing),
            adopts: effective.spec.adopts().cloned(),
            other_cluster: false,
        })
    }

    /// Rule I17. Not applied where no backups are made: while an external member may lead, no agent backs it up. Only
    /// `ReplaceStopped` moves leadership away from all of them first.
    fn max_backup_age_s(&self, spec: &Spec) -> Option<u64> {
        let reported = spec.backup.as_ref().and_then(|backup| backup.max_age_seconds);
        let saves =
            self.makes_backups() && (spec.adopt.is_none() || spec.adopt_mode() == AdoptMode::ReplaceStopped);
        saves.then(|| u64::from(reported.unwrap_or(BackupSpec::MAX_AGE_S)))
    }

    /// The newest revision that any site has reported. Only writes that are not reported yet can have a newer one.
    pub fn newest_revision(&self) -> Revision {
        let sites = self.last.view.iter().flat_map(|view| &view.sites);
        let members = sites.filter_map(|site| site.observation.as_ref()).flat_map(|seen| &seen.members);
        members.filter_map(|member| Some(member.status.as_ref()?.revision)).max().unwrap_or_default()
    }

    /// The settings of every etcd; none before the bootstrap.
    pub(crate) fn options(&self) -> Option<EtcdOptions> {
        let effective = self.record.effective.as_ref()?;
        Some(node::options(&effective.spec, effective.timing))
    }

    /// The room for local backups, bytes. They are compressed, and the newest ones stay until the next are complete
    /// (docs/internals/backup.md).
    pub fn backup_room(&self) -> Option<u64> {
        Some(self.options()?.quota_bytes.saturating_mul(2))
    }

    /// Rule I14: 5 s + 2 x election + 4 x RTT.
    pub(crate) fn deadline_ms(&self) -> u64 {
        let election =
            self.record.agreed().map_or(1_000, |spec| timing::timers(spec, self.record.timing()).1);
        timing::deadline_ms(election, self.observer.links.rtt_ms())
    }

    /// The timers for the round-trip times between these sites and those with a listed member; none while a pair is not
    /// measured.
    pub(super) fn measured(&self, sites: &[SiteName]) -> Option<Timing> {
        let hosts = self.last.view.iter().flat_map(|view| &view.members).filter_map(|m| m.site());
        let mut all: Vec<SiteName> = sites.iter().chain(hosts).cloned().collect();
        all.sort();
        all.dedup();
        let observation = |site: &SiteName| self.tracker.observation(site).map(Arc::as_ref);
        let worst = distance::worst(&all, observation);
        worst.unknown.is_none().then(|| timing::measured(self.record.timing(), &worst))
    }

    /// The layout that the local members follow.
    pub(crate) fn layout(&self) -> Option<&Layout> {
        self.derived().layout.as_ref()
    }

    /// The desired slots, with the ordinals that they get beside the existing members.
    pub(crate) fn seated(&self, wanted: &[Slot]) -> Vec<Slot> {
        let listed = self.last.view.iter().flat_map(|view| &view.members).filter_map(|m| m.slot.clone());
        let (mut there, mut planned): (Vec<Slot>, Vec<Slot>) = (listed.collect(), Vec::new());
        // Without a member list a lost member keeps its slot, where its data may return.
        let unlisted = self.view().is_none_or(|view| view.list.is_none());
        let awaited = |i: &Incarnation| {
            unlisted && i.state == IncarnationState::Lost && !returned::rests_on_loss(&self.record, i)
        };
        for i in self.record.incarnations.iter().filter(|i| !i.archived || awaited(i)) {
            let slots = if i.state == IncarnationState::Planned { &mut planned } else { &mut there };
            slots.push(i.slot.clone());
        }
        // The seed of a recovery from survivors starts on the volume that has the data.
        there.splice(
            ..0,
            self.record
                .vote
                .iter()
                .filter(|vote| vote.restore.is_some() && self.record.seeded.is_none())
                .map(|vote| vote.seed.clone()),
        );
        planned.extend(self.view().into_iter().flat_map(offered).cloned());
        seating::seated(wanted, &there, &planned)
    }

    /// The local slots: the desired ones, and those with an incarnation that is not archived.
    pub fn local_slots(&self) -> Vec<Slot> {
        self.derived().local_slots.clone()
    }

    /// The peer URLs of the local slots that have one.
    pub(crate) fn urls(&self) -> Vec<(Slot, PeerUrl)> {
        let url = |slot: &Slot| Some((slot.clone(), self.facts.serving(slot)?.peer_url.clone()));
        self.derived().local_slots.iter().filter_map(url).collect()
    }

    /// Whether the federation is active: every agent polls each second then.
    fn wants(&self, view: &View, desired: &Desired) -> bool {
        // Only the frequent probes renew the reports that a step waits for.
        let stale = self.last.decision.reason().is_some_and(|reason| reason.code == Code::MatrixStale);
        let blocked =
            (self.updating.blocked || self.rolling.waits()) && self.last.decision.step().is_none() && !stale;
        let decided = !view.own_leads || blocked || matches!(self.last.decision, Decision::Done);
        !is_complete(view, desired)
            || desired.pending.is_some()
            || view.open.is_some()
            || self.run.active()
            || self.updating.active()
            || self.space.active()
            || self.hibernating.is_some()
            || self.observer.links.cut_off()
            || matches!(self.last.placement, Placement::Waits(one, _) if one.cause.is_fault())
            || !decided
    }
}
