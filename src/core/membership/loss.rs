//! What-if analysis for `quorate simulate`: arithmetic and planner on a view with sites, zones or members lost. Pure.

use serde::Serialize;

use crate::federation::view::{Desired, Liveness, REACHABLE_MS, View};
use crate::federation::witness;
use crate::id::{MemberId, SiteName, Slot, ZoneName};
use crate::membership::links;
use crate::membership::plan::{self, Planned};
use crate::membership::quorum::{Arithmetic, arithmetic};
use crate::membership::step::Decision;
use crate::reason::Code;

/// Something that is lost.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Loss {
    /// A site with its agent and all its members.
    Site(SiteName),
    /// A zone, of one site or of all that have one of this name; agents stay.
    Zone(Option<SiteName>, ZoneName),
    /// One member.
    Member(MemberId),
}

impl std::fmt::Display for Loss {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Site(site) => write!(f, "site {site}"),
            Self::Zone(Some(site), zone) => write!(f, "zone {site}/{zone}"),
            Self::Zone(None, zone) => write!(f, "zone {zone}"),
            Self::Member(id) => write!(f, "member {id}"),
        }
    }
}

/// No member belongs to the loss.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("no member is in {0}")]
pub struct Unknown(pub Loss);

/// The state after a loss.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outlook {
    /// Now.
    pub before: Arithmetic,
    /// After the loss.
    pub after: Arithmetic,
    /// Writes would continue.
    pub writable: bool,
    /// The members that would be lost, learners included.
    pub lost: Vec<MemberId>,
    /// The raft leader is among them: there is an election first.
    pub election: bool,
    /// What quorate would do until the operator declares the members lost.
    pub silent: (Vec<Planned>, Decision),
    /// What it would do if the operator listed the lost members in `lostMembers`; none while writes have stopped.
    pub declared: Option<(Vec<Planned>, Decision)>,
    /// What a second loss would do.
    pub second: Vec<Second>,
}

/// A further loss.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Second {
    /// Of what.
    pub what: String,
    /// The arithmetic after both.
    pub arithmetic: Arithmetic,
    /// Writes would continue.
    pub writable: bool,
}

/// Simulates all losses at the same time.
///
/// # Errors
/// The first loss that no member belongs to.
pub fn simulate(view: &View, desired: &Desired, losses: &[Loss]) -> Result<Outlook, Unknown> {
    let view = &*witness::seen(view);
    let mut model = View { witness: None, ..view.clone() };
    for loss in losses {
        lose(&mut model, loss).ok_or_else(|| Unknown(loss.clone()))?;
    }
    let before = arithmetic(view);
    let lost: Vec<MemberId> = view
        .members
        .iter()
        .filter(|m| m.liveness.alive() && model.member(m.id).is_some_and(|now| !now.liveness.alive()))
        .map(|m| m.id)
        .collect();
    let election = view.leader.is_some_and(|leader| lost.contains(&leader));
    elect(&mut model);
    let after = arithmetic(&model);
    let writable = links::is_writable(&model, |_| false);
    let silent = plan::plan(&model, desired);
    let declared = writable.then(|| {
        let mut model = model.clone();
        let gone = model.members.iter_mut().filter(|m| lost.contains(&m.id));
        gone.for_each(|m| m.liveness = Liveness::DeadDeclared);
        plan::plan(&model, desired)
    });
    Ok(Outlook { before, after, writable, lost, election, silent, declared, second: second(&model) })
}

fn hits(loss: &Loss, member: &crate::federation::view::MemberView) -> bool {
    match loss {
        Loss::Site(site) => member.site() == Some(site),
        Loss::Zone(site, zone) => member
            .slot
            .as_ref()
            .is_some_and(|slot| slot.zone == *zone && site.as_ref().is_none_or(|site| slot.site == *site)),
        Loss::Member(id) => member.id == *id,
    }
}

/// None if nothing is hit.
fn lose(model: &mut View, loss: &Loss) -> Option<()> {
    let code = match loss {
        Loss::Site(_) => Code::PeerUnreachable,
        Loss::Zone(..) | Loss::Member(_) => Code::Starting,
    };
    let mut hit = false;
    for member in model.members.iter_mut().filter(|member| hits(loss, member)) {
        hit = true;
        member.lag = None;
        member.linked_ms = 0;
        if member.liveness.alive() {
            member.liveness = Liveness::Unknown(code);
        }
    }
    if let Loss::Site(name) = loss
        && let Some(site) = model.sites.iter_mut().find(|site| site.name == *name)
    {
        hit = true;
        site.age_ms = Some(site.age_ms.unwrap_or(0).saturating_add(REACHABLE_MS));
    }
    hit.then_some(())
}

/// A lost leader is replaced by the alive voter with the smallest lag, if a majority is left to elect it.
fn elect(model: &mut View) {
    if !links::is_writable(model, |_| false) {
        (model.leader, model.own_leads) = (None, false);
        return;
    }
    let leads = model.leader.and_then(|id| model.member(id)).is_some_and(|m| m.liveness.alive());
    if !leads {
        let next = model.voters().filter(|m| m.liveness.alive()).min_by_key(|m| (m.lag, m.id)).map(|m| m.id);
        model.leader = next;
    }
}

fn second(model: &View) -> Vec<Second> {
    const ANY: &str = "any 1 member";
    let now = arithmetic(model);
    let mut domains: Vec<(String, usize)> = Vec::new();
    let mut count = |name: String| match domains.iter_mut().find(|(known, _)| *known == name) {
        Some((_, members)) => *members += 1,
        None => domains.push((name, 1)),
    };
    let alive = || model.voters().filter(|m| m.liveness.alive()).filter_map(|m| m.slot.as_ref());
    alive().for_each(|slot| count(format!("site {}", slot.site)));
    // Zones only where a site has more than one.
    let several = |site: &SiteName| {
        let mut zones = alive().filter(|slot| slot.site == *site).map(|slot| &slot.zone);
        let first = zones.next();
        zones.any(|zone| Some(zone) != first)
    };
    alive()
        .filter(|slot| several(&slot.site))
        .for_each(|slot| count(format!("zone {}/{}", slot.site, slot.zone)));
    let row = |(what, members): (String, usize)| {
        let arithmetic = Arithmetic::new(now.voters, now.alive.saturating_sub(members));
        let is_in = |slot: &Slot| {
            [format!("site {}", slot.site), format!("zone {}/{}", slot.site, slot.zone)].contains(&what)
        };
        let writable = links::is_writable(model, |m| m.slot.as_ref().is_some_and(is_in))
            && (what != ANY || links::spare_members(model) > 0);
        Second { what, arithmetic, writable }
    };
    let member = (now.alive > 0).then(|| (ANY.to_owned(), 1));
    member.into_iter().chain(domains).map(row).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::scenario::Story;

    fn outlook(story: &str, losses: &[Loss]) -> Outlook {
        let story = Story::read(story);
        simulate(&story.view(), &story.desired(), losses).unwrap()
    }

    #[test]
    fn a_second_loss_is_judged_by_the_members_of_its_site_and_by_the_links() {
        let rows = |view: &View| {
            second(view).into_iter().map(|row| (row.arithmetic.alive, row.writable)).collect::<Vec<_>>()
        };
        let crowded = Story::read("member 1 a-0 leader\nmember 2 a-1\nmember 3 b").view();
        assert_eq!(rows(&crowded), [(2, true), (1, false), (2, true)]);
        assert_eq!(
            rows(&links::tests::view("abc", &[('b', 3)])),
            [(2, false), (2, false), (2, true), (2, true)]
        );
    }

    #[test]
    fn a_witness_does_not_outlive_the_loss_of_a_majority() {
        let (view, desired) = (witness::tests::witnessed(), Story::read("wish a b c\nmember 1 a").desired());
        let outlook =
            simulate(&view, &desired, &[Loss::Member(MemberId(2)), Loss::Member(MemberId(3))]).unwrap();
        assert_eq!(outlook.silent.1.reason().map(|reason| reason.code), Some(Code::QuorumLost));
    }

    fn site(name: &str) -> Loss {
        Loss::Site(SiteName::new(name).unwrap())
    }

    const THREE: &str =
        "wish east west north\nmember 1 east leader\nmember 2 west\nmember 3 north\noffer south";

    #[test]
    fn one_site_of_three_may_be_lost_and_no_second_one() {
        let found = outlook(THREE, &[site("west")]);
        assert_eq!((found.before.margin(), found.after.margin()), (1, 0));
        assert!(found.writable && !found.election);
        assert_eq!(found.lost, [MemberId(2)]);
        assert_eq!(found.silent.0, []);
        assert_eq!(found.silent.1.reason().map(|r| r.code), Some(Code::LostMemberUnconfirmed));
        assert!(found.second.iter().all(|second| !second.writable), "{:?}", found.second);
        assert_eq!(found.second.len(), 3, "any member, and the two sites that are left");
    }

    #[test]
    fn the_leaders_site_costs_an_election() {
        let found = outlook(THREE, &[site("east")]);
        assert!(found.writable && found.election);
    }

    #[test]
    fn two_of_three_stop_writes_and_nothing_is_touched() {
        let found = outlook(THREE, &[site("west"), Loss::Member(MemberId(3))]);
        assert!(!found.writable);
        assert_eq!(found.silent.1.reason().map(|r| r.code), Some(Code::QuorumLost));
        assert_eq!(found.declared, None);
        assert!(found.second.iter().all(|second| !second.writable));
    }

    #[test]
    fn five_over_three_survive_a_site_and_not_a_member_more() {
        let five =
            "wish a a-1 b b-1 c\nmember 1 a leader\nmember 2 a-1\nmember 3 b\nmember 4 b-1\nmember 5 c";
        let found = outlook(five, &[site("a")]);
        assert!(found.writable && found.election);
        assert_eq!(found.after.margin(), 0);
        let found = outlook(five, &[site("c")]);
        assert_eq!(found.after.margin(), 1);
        let writable = |what: &str| found.second.iter().find(|s| s.what == what).unwrap().writable;
        assert!(writable("any 1 member") && !writable("site a"));
    }

    #[test]
    fn zones_are_lost_by_name_and_listed_where_there_are_several() {
        let zones = "wish e/x e/y-1 e/z-2\nmember 1 e/x leader\nmember 2 e/y-1\nmember 3 e/z-2";
        let zone = |name: &str| Loss::Zone(None, ZoneName::new(name).unwrap());
        let found = outlook(zones, &[zone("y")]);
        assert!(found.writable);
        assert!(found.second.iter().any(|second| second.what == "zone e/x" && !second.writable));
        let story = Story::read(zones);
        let unknown = simulate(&story.view(), &story.desired(), &[zone("q")]).unwrap_err();
        assert_eq!(unknown.to_string(), "no member is in zone q");
    }

    #[test]
    fn what_is_lost_is_silent_and_the_closest_voter_leads() {
        let story = "wish e/x e/y-1 w/x-2\nmember 1 e/x leader\nmember 2 e/y-1 lag=9\nmember 3 w/x-2 lag=5";
        let mut model = Story::read(story).view();
        let (east, west) = (SiteName::new("e").unwrap(), SiteName::new("w").unwrap());
        let zone = Loss::Zone(Some(west.clone()), ZoneName::new("x").unwrap());
        let hit: Vec<u64> = model.members.iter().filter(|m| hits(&zone, m)).map(|m| m.id.0).collect();
        assert_eq!(hit, [3]);
        lose(&mut model, &Loss::Member(MemberId(1))).unwrap();
        elect(&mut model);
        assert_eq!((model.leader, model.own_leads), (Some(MemberId(3)), true));
        elect(&mut model);
        assert_eq!(model.leader, Some(MemberId(3)), "it stays");
        lose(&mut model, &site("w")).unwrap();
        assert!(model.reachable(&west).is_none() && model.reachable(&east).is_some());
        elect(&mut model);
        assert_eq!((model.leader, model.own_leads), (None, false));
        lose(&mut model, &site("e")).unwrap();
        assert_eq!(second(&model), [], "there is nothing left to lose");
    }

    #[test]
    fn what_a_declaration_would_bring_is_reported_while_writes_go_on() {
        let spare = "wish east west north\nmember 1 east leader\nmember 2 west\nmember 3 north";
        let found = outlook(spare, &[Loss::Member(MemberId(2))]);
        let (_, end) = found.declared.unwrap();
        assert!(end.reason().is_some() || end == Decision::Done, "{end:?}");
    }
}
