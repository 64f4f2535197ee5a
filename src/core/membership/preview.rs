//! What a changed file would bring about: the planner on the current view with another desired state. Nothing is
//! changed, and no other agent is asked.

use std::sync::Arc;

use crate::federation::layout::Layout;
use crate::federation::observed::{ListedMember, MemberList, SiteObservation, SlotOffer, Version};
use crate::federation::spec::Spec;
use crate::federation::view::{
    Desired, Liveness, Maintenance, MemberView, Pending, SiteView, Space, Update, View,
};
use crate::id::{Digest, Generation, IncarnationId, Index, MemberId, PeerUrl, SiteName, Slot, Term};
use crate::membership::safety::PROVEN_MS;
use crate::node;
use crate::reason::Code;

/// A spec that is not applied yet, with what follows from it.
#[derive(Debug, Clone, Copy)]
pub struct Draft<'a> {
    /// The spec.
    pub spec: &'a Spec,
    /// Its digest.
    pub digest: Digest,
    /// Its layout.
    pub layout: &'a Layout,
}

/// View and desired state as they would be as soon as this site held the draft.
pub fn drafted(view: &View, desired: &Desired, draft: Draft<'_>) -> (View, Desired) {
    let Draft { spec, digest, layout } = draft;
    let (mut view, mut desired) = (view.clone(), desired.clone());
    let me = view.me.clone();
    if let Some(own) = view.sites.iter_mut().find(|site| site.name == me).and_then(|s| s.observation.as_mut())
    {
        Arc::make_mut(own).spec = Some(digest);
    }
    probed(&mut view);
    desired.lost_members = spec.lost_members().collect();
    desired.exception.clone_from(&spec.exception);
    (desired.options.version, desired.update) = (crate::node::options(spec, None).version, Update::of(spec));
    for member in &mut view.members {
        let listed = desired.lost_members.contains(&member.id);
        member.liveness = match member.liveness {
            Liveness::Unknown(_) if listed => Liveness::DeadDeclared,
            Liveness::DeadDeclared if !listed => Liveness::Unknown(Code::PeerUnreachable),
            liveness => liveness,
        };
    }
    let timing = desired.pending.as_ref().and_then(|pending| pending.timing);
    desired.pending = (effective(&view) != Some(digest)).then(|| {
        let seeded = view.site(&me).and_then(|site| site.observation.as_ref()?.record.seeded);
        let etcd = (seeded.map(|seeded| seeded.cluster), &view.members[..]);
        Pending { timing, ..Pending::new((digest, spec, layout.clone()), etcd, &desired.lost_members) }
    });
    (view, desired)
}

/// The desired state with another version, once every wait that ends by itself is over.
pub fn with_version(desired: &Desired, version: &str) -> Desired {
    let update =
        Update { stable_ms: u64::MAX, allow_downgrade: desired.update.allow_downgrade, ..Update::default() };
    let mut desired =
        Desired { update, max_backup_age_s: None, maintenance: Maintenance::default(), ..desired.clone() };
    desired.options.version = version.into();
    desired
}

/// Members of an idle cluster are probed rarely, so the rows of the connectivity matrix are old. A pending change makes
/// all agents probe every second: the rows are fresh before the first step.
fn probed(view: &mut View) {
    for observation in view.sites.iter_mut().filter_map(|site| site.observation.as_mut()) {
        for link in &mut Arc::make_mut(observation).links {
            link.stale &= link.misses > 0;
        }
    }
}

/// The newest effective spec that any site reports.
fn effective(view: &View) -> Option<Digest> {
    let records = view.sites.iter().filter_map(|site| site.observation.as_ref()).map(|o| &o.record);
    records.max_by_key(|record| record.generation)?.effective
}

/// A federation that does not exist yet, as it will be when its seed has started: the planner does the rest. An
/// external etcd takes the place of the seed; its number of members is only known at its site, so it has one here.
pub fn not_bootstrapped(draft: Draft<'_>) -> (View, Desired) {
    const SEED: MemberId = MemberId(1);
    const TERM: Term = Term(2);
    let Draft { spec, digest, layout } = draft;
    let first = spec.adopts().map_or_else(|| layout.seed.clone(), |site| Slot::external(site, SEED));
    let me = first.site.clone();
    let options = node::options(spec, None);
    let url = PeerUrl("".into());
    let list = MemberList::new(vec![ListedMember {
        id: SEED,
        name: "seed".into(),
        peer_url: url.clone(),
        learner: false,
    }]);
    let seed = MemberView {
        id: SEED,
        peer_url: url.clone(),
        slot: Some(first.clone()),
        learner: false,
        named: true,
        liveness: Liveness::Alive,
        lag: Some(0),
        list: Some(list.digest()),
        reports_learner: Some(false),
        ready: true,
        downgrading: false,
        storage: None,
        version: Some(Version::default()),
        certificates_good: true,
        incarnation: None,
        linked_ms: PROVEN_MS,
        options: Some(options),
        moves_to: None,
        restart: false,
        admitted: false,
        tiebreaker: false,
        space: Space::default(),
    };
    let offer =
        |slot: &Slot| SlotOffer { slot: slot.clone(), peer_url: url.clone(), incarnation: IncarnationId(0) };
    let site = |name: &SiteName| SiteView {
        name: name.clone(),
        age_ms: Some(0),
        observation: Some(Arc::new(SiteObservation {
            spec: Some(digest),
            // The bootstrap waits until every site is there.
            offers: layout
                .slots
                .iter()
                .filter(|slot| slot.site == *name && **slot != first)
                .map(offer)
                .collect(),
            ..SiteObservation::empty(name.clone())
        })),
    };
    let view = View {
        me,
        sites: spec.sites().map(site).collect(),
        list: Some(list),
        own_leads: true,
        leader: Some(SEED),
        witness: None,
        history: crate::federation::leaders::LeaderHistory::default(),
        slow: Vec::new(),
        term: TERM,
        commit: Index(1),
        members: vec![seed],
        learner: None,
        alarms: Vec::new(),
        checks: Vec::new(),
        open: None,
        since_change_ms: u64::MAX,
        settle_ms: 0,
        leader_changes: 0,
        freed: Vec::new(),
        removed: Arc::default(),
        backing_off: Vec::new(),
    };
    let desired = first_desired(draft, &view);
    (view, desired)
}

/// The desired state of the first generation.
fn first_desired(Draft { spec, layout, .. }: Draft<'_>, view: &View) -> Desired {
    Desired {
        generation: Generation(1),
        slots: crate::adopt::desired(spec.adopt_mode(), &layout.slots, Some(view)),
        allow_single_voter: layout.allow_single_voter,
        lost_members: Vec::new(),
        exception: None,
        adopts: spec.adopts().cloned(),
        adopt_mode: spec.adopt_mode(),
        tiebreakers: spec.tiebreakers(),
        standby: spec.standby().cloned(),
        promoted: None,
        max_backup_age_s: None,
        backup_every_s: None,
        pending: None,
        retimed: None,
        url_changes: Vec::new(),
        leader: None,
        leader_cause: None,
        deadline_ms: 0,
        options: node::options(spec, None),
        restarting: None,
        update: Update::default(),
        maintenance: Maintenance::default(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::federation::change::Change::{AddLearner, Remove};
    use crate::federation::spec::AdoptSpec;
    use crate::id::ClusterId;
    use crate::membership::plan::{self, Planned, Remark};
    use crate::membership::scenario::Story;
    use crate::membership::step::{Decision, StepKind};

    fn spec(sites: &[&str]) -> Spec {
        let clusters: Vec<_> = sites.iter().map(|site| serde_json::json!({"name": site})).collect();
        serde_json::from_value(serde_json::json!({"clusters": clusters})).unwrap()
    }

    fn preview(story: &str, spec: &Spec) -> (Vec<Planned>, Decision) {
        let story = Story::read(story);
        let layout = spec.layout().unwrap();
        let draft = Draft { spec, digest: Digest([7; 32]), layout: &layout };
        let (view, desired) = drafted(&story.view(), &story.desired(), draft);
        plan::plan(&view, &desired)
    }

    fn kinds(steps: &[Planned]) -> Vec<&'static str> {
        steps.iter().map(|planned| planned.step.kind.name()).collect()
    }

    const THREE: &str = "wish east west north\nmember 1 east leader\nmember 2 west\nmember 3 north";

    #[test]
    fn a_draft_has_the_timers_that_were_measured_for_the_pending_spec() {
        let story = Story::read(&format!("{THREE}\npending east west north"));
        let (mut desired, spec) = (story.desired(), spec(&["east", "north", "south"]));
        let timing = Some(crate::timing::Timing::from_rtt_us(90_000));
        desired.pending.as_mut().unwrap().timing = timing;
        let draft = Draft { spec: &spec, digest: Digest([7; 32]), layout: &spec.layout().unwrap() };
        assert_eq!(drafted(&story.view(), &desired, draft).1.pending.unwrap().timing, timing);
    }

    #[test]
    fn a_role_moves_only_while_another_voter_goes_on_serving() {
        let moved = |is_alive: bool| {
            let story = Story::read(THREE);
            let mut view = story.view();
            view.members[2].tiebreaker = true;
            if !is_alive {
                view.members[1].liveness = Liveness::Unknown(Code::PeerUnreachable);
            }
            let mut spec = spec(&["east", "west", "north"]);
            spec.clusters[0].role = Some(crate::federation::spec::Role::Tiebreaker);
            let draft = Draft { spec: &spec, digest: Digest([7; 32]), layout: &spec.layout().unwrap() };
            let (view, desired) = drafted(&view, &story.desired(), draft);
            plan::plan(&view, &desired)
        };
        assert_eq!(kinds(&moved(true).0), ["ActivateSpec"]);
        let (steps, end) = moved(false);
        assert_eq!(kinds(&steps), [""; 0]);
        assert!(matches!(&end, Decision::Refuse(reason) if reason.code == Code::OnlyTiebreakers), "{end:?}");
    }

    #[test]
    fn a_swap_is_foreseen_to_its_end_with_what_it_waits_for() {
        let (steps, end) = preview(THREE, &spec(&["east", "north", "south"]));
        assert_eq!(end, Decision::Done);
        assert_eq!(kinds(&steps), ["ActivateSpec", "AddLearner", "Promote", "RemoveVoter"]);
        let codes: Vec<Vec<Code>> =
            steps.iter().map(|p| p.waits.iter().map(|reason| reason.code).collect()).collect();
        assert_eq!(codes, [vec![Code::ActivationPending], vec![Code::SlotNotReady], vec![], vec![]]);
        assert!(steps[2].invented && !steps[3].invented);
        assert!(steps[1..3].iter().all(|p| p.place.as_ref().unwrap().site.as_str() == "south"));
        assert_eq!(steps[3].place.as_ref().unwrap().site.as_str(), "west");
        assert_eq!(steps[2].remarks, [Remark::EvenState(4)]);
        assert_eq!(steps[3].remarks, []);
        assert!(steps.iter().all(|planned| planned.step.after.margin() >= 1));
    }

    #[test]
    fn an_idle_time_without_probes_holds_nothing_up() {
        let story = Story::read(THREE);
        let (mut view, desired) = (story.view(), story.desired());
        for site in &mut view.sites {
            let observation = Arc::make_mut(site.observation.as_mut().unwrap());
            observation.links.iter_mut().for_each(|link| link.stale = true);
        }
        let spec = spec(&["east", "north", "south"]);
        let layout = spec.layout().unwrap();
        let draft = Draft { spec: &spec, digest: Digest([7; 32]), layout: &layout };
        let (view, desired) = drafted(&view, &desired, draft);
        assert_eq!(plan::plan(&view, &desired).1, Decision::Done);
    }

    #[test]
    fn a_draft_shows_what_it_would_do_when_effective() {
        let silent =
            "wish east west north\nmember 1 east leader\nmember 2 west unknown\nmember 3 north\nlost 2";
        let story = Story::read(silent);
        let mut view = story.view();
        assert_eq!(view.members[1].liveness, Liveness::DeadDeclared);
        let east = Arc::make_mut(view.sites[0].observation.as_mut().unwrap());
        (east.links[0].stale, east.links[1].stale, east.links[1].misses) = (true, true, 3);
        let mut spec = spec(&["east", "north", "west"]);
        let layout = spec.layout().unwrap();
        let draft = |spec: &Spec| {
            drafted(&view, &story.desired(), Draft { spec, digest: Digest([7; 32]), layout: &layout })
        };
        let (seen, desired) = draft(&spec);
        let held = |i: usize| seen.sites[i].observation.as_ref().unwrap().spec;
        assert_eq!([held(0), held(1)], [Some(Digest([7; 32])), Some(Digest([0; 32]))], "only here so far");
        assert!(matches!(seen.members[1].liveness, Liveness::Unknown(_)), "nobody declares it lost any more");
        let links = &seen.sites[0].observation.as_ref().unwrap().links;
        assert_eq!(
            [links[0].stale, links[1].stale],
            [false, true],
            "who does not answer will not do so then"
        );
        assert_eq!(desired.pending.unwrap().lost_sites, []);
        spec.clusters[2].lost_members = Some(vec![MemberId(2)]);
        let (seen, desired) = draft(&spec);
        assert_eq!(seen.members[1].liveness, Liveness::DeadDeclared);
        assert_eq!(desired.pending.unwrap().lost_sites, [SiteName::new("west").unwrap()]);
        for (id, other) in [(0xc, false), (0xd, true)] {
            let (cluster, cluster_id) = (SiteName::new("west").unwrap(), ClusterId(id));
            let adopt =
                AdoptSpec { cluster, cluster_id, endpoints: Vec::new(), peer_ca: String::new(), mode: None };
            let (_, desired) = draft(&Spec { adopt: Some(adopt), ..spec.clone() });
            assert_eq!(desired.pending.unwrap().other_cluster, other);
        }
    }

    #[test]
    fn a_file_that_is_effective_already_changes_nothing() {
        let story = Story::read(THREE);
        let (mut view, desired) = (story.view(), story.desired());
        let spec = spec(&["east", "north", "west"]);
        let layout = spec.layout().unwrap();
        for site in &mut view.sites {
            let observation = Arc::make_mut(site.observation.as_mut().unwrap());
            observation.spec = Some(Digest([7; 32]));
            let record = Arc::make_mut(&mut observation.record);
            (record.generation, record.effective) = (Generation(4), Some(Digest([7; 32])));
        }
        let draft = Draft { spec: &spec, digest: Digest([7; 32]), layout: &layout };
        let (view, desired) = drafted(&view, &desired, draft);
        assert_eq!(desired.pending, None);
        assert_eq!(plan::plan(&view, &desired), (Vec::new(), Decision::Done));
    }

    #[test]
    fn a_silent_site_is_not_trusted_to_do_its_part() {
        let silent =
            "wish east west north\nmember 1 east leader\nmember 2 west unknown\nmember 3 north\nsilent west";
        let (steps, end) = preview(silent, &spec(&["east", "north", "south"]));
        // Two of three hold it: it becomes effective, and then a live voter is missing.
        assert_eq!(kinds(&steps), ["ActivateSpec"]);
        assert!(end.reason().is_some(), "{end:?}");
    }

    #[test]
    fn a_declared_loss_acts_in_the_preview_as_it_will_act_from_the_file() {
        let silent =
            "wish east west north\nmember 1 east leader\nmember 2 west unknown\nmember 3 north\nsilent west";
        let mut spec = spec(&["east", "north", "south"]);
        spec.clusters[0].lost_members = Some(vec![MemberId(2)]);
        let (steps, end) = preview(silent, &spec);
        assert_eq!(end, Decision::Done);
        assert!(kinds(&steps).contains(&"RemoveVoter"), "{steps:?}");
    }

    #[test]
    fn going_down_to_one_voter_is_refused_with_the_flag_named() {
        let mut one = spec(&["east"]);
        one.members = Some(1);
        // The layout would not accept it without the flag; the planner has a rule of its own.
        let layout = { Spec { allow_single_voter: Some(true), ..one.clone() }.layout().unwrap() };
        let layout = Layout { allow_single_voter: false, ..layout };
        let story = Story::read(THREE);
        let draft = Draft { spec: &one, digest: Digest([7; 32]), layout: &layout };
        let (view, desired) = drafted(&story.view(), &story.desired(), draft);
        let (_, end) = plan::plan(&view, &desired);
        assert_eq!(end.reason().map(|reason| reason.code), Some(Code::SingleVoterNotAllowed), "{end:?}");
    }

    #[test]
    fn a_bootstrap_is_foreseen_learner_by_learner() {
        for sites in [vec!["a"], vec!["a", "b"], vec!["a", "b", "c"], vec!["a", "b", "c", "d", "e"]] {
            let spec = spec(&sites);
            let layout = spec.layout().unwrap();
            let draft = Draft { spec: &spec, digest: Digest([7; 32]), layout: &layout };
            let (view, desired) = not_bootstrapped(draft);
            let (steps, end) = plan::plan(&view, &desired);
            assert_eq!(end, Decision::Done, "{sites:?}: {steps:?}");
            let added =
                steps.iter().filter(|p| matches!(p.step.kind, StepKind::Change(AddLearner { .. }))).count();
            assert_eq!(added, layout.voters() - 1, "{sites:?}");
            assert!(steps.iter().all(|planned| planned.waits.is_empty()), "{steps:?}");
            for site in &view.sites {
                let offers = &site.observation.as_ref().unwrap().offers;
                assert!(
                    offers.iter().all(|o| o.slot.site == site.name && o.slot != layout.seed),
                    "{offers:?}"
                );
            }
        }
    }

    #[test]
    fn an_external_etcd_is_foreseen_to_leave() {
        let cluster_id = ClusterId(0xc);
        let cluster = SiteName::new("b").unwrap();
        let adopt =
            AdoptSpec { cluster, cluster_id, endpoints: Vec::new(), peer_ca: String::new(), mode: None };
        let layout = spec(&["a", "b", "c"]).layout().unwrap();
        let spec = Spec { adopt: Some(adopt), ..spec(&["a", "b", "c"]) };
        let draft = Draft { spec: &spec, digest: Digest([7; 32]), layout: &layout };
        let (view, desired) = not_bootstrapped(draft);
        let (steps, end) = plan::plan(&view, &desired);
        assert_eq!(end, Decision::Done, "{steps:?}");
        let added =
            steps.iter().filter(|p| matches!(p.step.kind, StepKind::Change(AddLearner { .. }))).count();
        assert_eq!(added, layout.voters());
        let last = steps.last().map(|planned| &planned.step.kind);
        assert_eq!(last, Some(&StepKind::Change(Remove { member: MemberId(1), learner: false })));
    }
}
