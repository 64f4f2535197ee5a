//! The steps that the agents will take, computed by the planner on a model in which every site is reachable and every
//! preparation is done. Pure.

use std::sync::Arc;

use quorate_api::manifest::Manifest;
use quorate_core::condition::{PlanLine, plan_lines};
use quorate_core::federation::observed::{DataCheck, Link, SiteObservation, SlotOffer};
use quorate_core::federation::view::{
    Desired, Liveness, Maintenance, MemberView, SiteView, Space, Update, View,
};
use quorate_core::id::{Generation, IncarnationId, Index, MemberId, PeerUrl, Revision, SiteName, Slot, Term};
use quorate_core::membership::{plan, safety};
use quorate_core::node;

use super::checks;
use super::facts::ExaminedEtcd;

/// Longer than any time that a rule requires.
const LONG_MS: u64 = 60_000;

/// The steps from an external etcd to the members of a manifest, if `site` declares its endpoints.
pub fn plan(seen: &ExaminedEtcd, wanted: &Manifest, site: &SiteName) -> Vec<PlanLine> {
    let view = view(seen, wanted, site);
    let slots = quorate_core::adopt::desired(wanted.spec.adopt_mode(), &wanted.layout.slots, Some(&view));
    let (steps, _) = plan::plan(&view, &Desired { slots, ..desired(wanted) });
    let mut lines = plan_lines(&steps);
    for line in &mut lines {
        // The URLs of this model are not real: other sites choose their own.
        if let Some((step, _)) = line.step.split_once(" https://") {
            line.step = step.to_owned();
        }
        line.waits.clear();
    }
    lines
}

fn desired(wanted: &Manifest) -> Desired {
    Desired {
        generation: Generation(1),
        leader_cause: None,
        slots: wanted.layout.slots.clone(),
        allow_single_voter: wanted.layout.allow_single_voter,
        lost_members: Vec::new(),
        exception: None,
        adopts: wanted.spec.adopts().cloned(),
        adopt_mode: wanted.spec.adopt_mode(),
        tiebreakers: wanted.spec.tiebreakers(),
        standby: None,
        promoted: None,
        max_backup_age_s: None,
        backup_every_s: None,
        pending: None,
        retimed: None,
        url_changes: Vec::new(),
        leader: None,
        restarting: None,
        update: Update::default(),
        maintenance: Maintenance::default(),
        deadline_ms: 7_000,
        options: node::options(&wanted.spec, None),
    }
}

fn view(seen: &ExaminedEtcd, wanted: &Manifest, site: &SiteName) -> View {
    let list = checks::list(seen);
    let leader = seen.members.iter().filter_map(|m| m.status.as_ref()).map(|s| MemberId(s.leader)).next();
    let members: Vec<MemberView> = list
        .iter()
        .map(|m| MemberView {
            moves_to: None,
            restart: false,
            admitted: false,
            tiebreaker: false,
            space: Space::default(),
            id: m.id,
            peer_url: m.peer_url.clone(),
            slot: Some(Slot::external(site, m.id)),
            learner: m.learner,
            named: true,
            liveness: Liveness::Alive,
            lag: Some(0),
            list: Some(list.digest()),
            reports_learner: Some(m.learner),
            ready: true,
            downgrading: false,
            storage: None,
            version: None,
            certificates_good: true,
            incarnation: None,
            linked_ms: LONG_MS,
            options: None,
        })
        .collect();
    let mut names: Vec<SiteName> = wanted.spec.sites().cloned().collect();
    names.sort();
    let links: Vec<Link> = members
        .iter()
        .map(|m| Link {
            member: m.id,
            refuses_new: false,
            unreliable: None,
            misses: 0,
            good_ms: safety::PROVEN_MS,
            rtt_us: 1,
            least_us: 1,
            stale: false,
        })
        .collect();
    let sites = names.into_iter().map(|name| {
        let offers = wanted.layout.slots.iter().filter(|slot| slot.site == name);
        let offer = |slot: &Slot| SlotOffer {
            slot: slot.clone(),
            peer_url: PeerUrl(format!("https://{}", slot.name(&wanted.key.name)).into()),
            incarnation: IncarnationId(1),
        };
        let observation = SiteObservation {
            spec: Some(wanted.digest),
            offers: offers.map(offer).collect(),
            links: links.clone(),
            ..SiteObservation::empty(name.clone())
        };
        SiteView { name, age_ms: Some(0), observation: Some(Arc::new(observation)) }
    });
    let checks = members.iter().map(|m| DataCheck {
        member: m.id,
        revision: Revision(1),
        equal: true,
        as_voter: !m.learner,
        was_equal: false,
        other: None,
    });
    View {
        me: site.clone(),
        sites: sites.collect(),
        own_leads: true,
        leader,
        witness: None,
        history: quorate_core::federation::leaders::LeaderHistory::default(),
        slow: Vec::new(),
        term: Term(1),
        commit: Index(1),
        alarms: Vec::new(),
        checks: checks.collect(),
        members,
        list: Some(list),
        learner: None,
        open: None,
        since_change_ms: LONG_MS,
        settle_ms: 5_000,
        leader_changes: 0,
        freed: Vec::new(),
        removed: Arc::default(),
        backing_off: Vec::new(),
    }
}
