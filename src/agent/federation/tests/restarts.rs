//! Planned restarts: one voter at a time, in the order that the timers require, the leader last and not while it leads.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_core::condition::{ConditionStatus, ConditionType};
use quorate_core::federation::member::Process;
use quorate_core::id::SiteName;
use quorate_core::membership::disruption::{BEGIN_MS, TOKEN_MS};
use quorate_core::membership::spare::TURN_S;

use super::specs::key;
use super::world::{PLACEMENT_AFTER_MS, Sites, site};
use crate::ports::Runtime as _;

const THREE: [&str; 3] = ["east", "north", "west"];
/// A new measurement has to last this long; five restarts and two leader changes follow.
const LIMIT_S: u64 = PLACEMENT_AFTER_MS / 1_000 + 300;

fn timers(sites: &Sites) -> Vec<(u32, u32)> {
    THREE.iter().flat_map(|name| sites.get(name).runtime.timers()).collect()
}

async fn near() -> Sites {
    let sites = Sites::start(&THREE).await;
    sites.net.cluster().moves = true;
    sites.until("three voters", 30, |s| s.settled(3)).await;
    assert_eq!(timers(&sites), [(100, 1_000); 3]);
    sites
}

/// The new timers of each restart, in order, without the site.
fn course(sites: &Sites) -> Vec<String> {
    let cluster = sites.net.cluster();
    let words = |restart: &String| restart.split_once(' ').map(|(_, timers)| timers.to_owned()).unwrap();
    cluster.restarts.iter().map(words).collect()
}

#[tokio::test(start_paused = true)]
async fn longer_timers_are_a_longer_election_first_and_shorter_ones_a_shorter_heartbeat_first() {
    let sites = near().await;
    sites.net.distance_us.store(250_500, Ordering::Relaxed);
    sites.until("longer timers", LIMIT_S, |s| timers(s) == [(300, 5_000); 3]).await;
    // Both followers, then the former leader: by now all others have the longer election timeout.
    let up = ["100 5000", "100 5000", "300 5000", "300 5000", "300 5000"];
    assert_eq!(course(&sites), up, "{:?}", sites.net.cluster().restarts);
    sites.until("calm", 60, |s| s.settled(3)).await;

    sites.net.cluster().restarts.clear();
    sites.net.distance_us.store(20_000, Ordering::Relaxed);
    sites.until("shorter timers", LIMIT_S, |s| timers(s) == [(100, 1_000); 3]).await;
    let down = ["100 5000", "100 5000", "100 1000", "100 1000", "100 1000"];
    assert_eq!(course(&sites), down, "{:?}", sites.net.cluster().restarts);
    assert_eq!(sites.net.cluster().fewest, Some(2), "never two at once");
    sites.until("calm", 60, |s| s.settled(3)).await;
    let status = sites.get("east").handle.snapshot().status.clone();
    let updated = status.conditions.iter().find(|c| c.kind == ConditionType::AllMembersUpdated).unwrap();
    assert_eq!(updated.status, ConditionStatus::True, "{updated:?}");
}

#[tokio::test(start_paused = true)]
async fn agents_that_come_back_go_on_from_what_members_run_with() {
    let mut sites = near().await;
    sites.net.distance_us.store(250_500, Ordering::Relaxed);
    let restarted = |n: usize| move |s: &Sites| s.net.cluster().restarts.len() == n;
    sites.until("the first restart", LIMIT_S, restarted(1)).await;
    // The supervisor continues with its grant.
    tokio::time::sleep(Duration::from_secs(3)).await;
    // A new executor knows of no token, and waits for as long as one could be valid.
    let began = sites.clock.now_ms();
    for name in THREE {
        sites.restart(name, &THREE).await;
    }
    sites.until("the second restart", 120, restarted(2)).await;
    assert!(sites.clock.now_ms() - began >= TOKEN_MS);
    sites.until("longer timers", LIMIT_S, |s| timers(s) == [(300, 5_000); 3]).await;
    assert_eq!(course(&sites).len(), 5);
    assert_eq!(sites.net.cluster().fewest, Some(2));
}

#[tokio::test(start_paused = true)]
async fn nobody_is_restarted_while_a_voter_is_missed() {
    let mut sites = near().await;
    sites.net.distance_us.store(250_500, Ordering::Relaxed);
    sites.until("the first restart", LIMIT_S, |s| s.net.cluster().restarts.len() == 1).await;
    tokio::time::sleep(Duration::from_secs(3)).await;
    // The one that is not leader and was not restarted yet.
    let first = sites.net.cluster().restarts[0].clone();
    let lost = if first.starts_with("west") { "north" } else { "west" };
    let off = sites.off(lost);
    tokio::time::sleep(Duration::from_mins(5)).await;
    assert_eq!(sites.net.cluster().restarts.len(), 1);
    let status = sites.get("east").handle.snapshot().status.clone();
    let updated = status.conditions.iter().find(|c| c.kind == ConditionType::AllMembersUpdated).unwrap();
    assert_eq!(updated.reason, "RestartPending");
    sites.on(lost, off).await;
    sites.apply(&[lost], &THREE).await;
    sites.until("longer timers", LIMIT_S, |s| timers(s) == [(300, 5_000); 3]).await;
    assert_eq!(sites.net.cluster().fewest, Some(2));
}

/// etcd reads peer roots once. A voter that started before a site was introduced reads them after a restart, the leader
/// last and not while it leads. Only then does the new site get its learner.
#[tokio::test(start_paused = true)]
async fn a_site_that_was_introduced_later_waits_for_a_restart_of_the_others() {
    let trust = |sites: &Sites, of: &[&str], whom: &[&str]| {
        for name in of {
            *sites.get(name).runtime.trusts.lock().unwrap() = whom.iter().map(|name| site(name)).collect();
        }
    };
    let mut sites = Sites::none();
    for name in THREE {
        sites.spare(name).await;
    }
    trust(&sites, &THREE, &THREE);
    sites.apply(&THREE, &THREE).await;
    sites.net.cluster().moves = true;
    sites.until("three voters", 60, |s| s.settled(3)).await;

    let (all, swapped) = (["east", "north", "south", "west"], ["east", "north", "south"]);
    sites.spare("south").await;
    trust(&sites, &["south"], &all);
    let calls = |s: &Sites| s.net.cluster().calls.len();
    let before = calls(&sites);
    sites.apply(&all, &swapped).await;
    let waits = |s: &Sites| s.get("east").handle.snapshot().status.decision.contains("PeerRootsUnread");
    sites.until("the reason", 60, waits).await;
    tokio::time::sleep(Duration::from_mins(2)).await;
    assert_eq!((calls(&sites), course(&sites)), (before, Vec::new()), "nothing helps but an introduction");
    let trusted = |s: &Sites| {
        let status = s.get("east").handle.snapshot().status.clone();
        status
            .conditions
            .iter()
            .any(|c| c.kind == ConditionType::TrustReady && c.status == ConditionStatus::True)
    };
    assert!(!trusted(&sites));

    trust(&sites, &THREE, &all);
    sites.until("its voter", 300, |s| s.settled(3) && s.get("south").runtime.running() == 1).await;
    assert!(trusted(&sites));
    let restarts = sites.net.cluster().restarts.clone();
    assert_eq!(course(&sites), ["100 1000"; 3], "once each, and nobody as leader: {restarts:?}");
    let calls = sites.net.cluster().calls.clone();
    assert!(calls.iter().any(|call| call.starts_with("MoveLeader")), "{calls:?}");
    assert_eq!(sites.net.cluster().fewest, Some(2), "never two at once");
}

#[tokio::test(start_paused = true)]
async fn a_single_voter_pauses_and_says_so() {
    let mut sites = Sites::none();
    sites.spare("east").await;
    sites.single("east", "").await;
    sites.until("one voter", 60, |s| s.settled(1)).await;
    sites.single("east", "etcd: {heartbeatMs: 200, electionMs: 3000}").await;
    sites.until("other timers", 60, |s| s.get("east").runtime.timers() == [(200, 3_000)]).await;
    assert_eq!(sites.net.cluster().restarts, ["east leads 200 3000"]);
    let snapshot = sites.get("east").handle.snapshot();
    let told =
        snapshot.events.list().iter().any(|e| e.kind == "Restarting" && e.text.contains("writes pause"));
    assert!(told, "{:?}", snapshot.events);
}

/// The sites whose host may evict their member now.
fn admitted(sites: &Sites) -> Vec<&'static str> {
    THREE.into_iter().filter(|name| sites.get(name).runtime.admitted.lock().unwrap().is_some()).collect()
}

fn leave(sites: &Sites, name: &str) {
    let runtime = &sites.get(name).runtime;
    let slots = runtime.reports().into_iter().map(|report| report.slot).collect();
    *runtime.leaving.lock().unwrap() = slots;
}

/// The site whose member is leader.
fn leads(sites: &Sites) -> Option<SiteName> {
    let cluster = sites.net.cluster();
    let leader = cluster.leader()?;
    let member = cluster.members.iter().find(|member| member.id == leader)?;
    member.peer_url.slot(&key().name).map(|(site, _)| site)
}

#[tokio::test(start_paused = true)]
async fn hosts_that_are_drained_at_once_take_their_voters_one_after_the_other() {
    let sites = near().await;
    for name in THREE {
        leave(&sites, name);
    }
    let mut gone = Vec::new();
    while gone.len() < THREE.len() {
        sites.until("the next one may go", 300, |s| !admitted(s).is_empty()).await;
        let now = admitted(&sites);
        assert_eq!(now.len(), 1, "{now:?}");
        assert_ne!(leads(&sites).unwrap().as_str(), now[0], "a leader hands over before it goes");
        let runtime = &sites.get(now[0]).runtime;
        runtime.leaving.lock().unwrap().clear();
        runtime.ends(Process::Unknown);
        sites.until("its host may take nothing any more", 10, |s| admitted(s).is_empty()).await;
        // Longer than a token is valid: the next one waits for this voter, not for the time.
        for _ in 0..60 {
            tokio::time::sleep(Duration::from_secs(1)).await;
            assert_eq!((admitted(&sites).len(), sites.net.cluster().voters()), (0, 3));
        }
        runtime.returns();
        gone.push(now[0]);
    }
    sites.until("calm", 120, |s| s.settled(3)).await;
}

#[tokio::test(start_paused = true)]
async fn a_host_that_does_not_use_its_turn_loses_it() {
    let sites = near().await;
    leave(&sites, "west");
    sites.until("west may go", 120, |s| admitted(s) == ["west"]).await;
    sites.get("west").runtime.leaving.lock().unwrap().clear();
    let took = sites.until("its turn is over", 60, |s| admitted(s).is_empty()).await;
    assert!(took < TOKEN_MS, "{took} ms: the token lives longer than what it permits");
    leave(&sites, "north");
    sites.until("north may go", 120, |s| admitted(s) == ["north"]).await;
}

#[tokio::test(start_paused = true)]
async fn what_an_agent_permitted_before_it_ended_is_taken_back_by_the_next_one() {
    let mut sites = near().await;
    leave(&sites, "west");
    sites.until("west may go", 120, |s| admitted(s) == ["west"]).await;
    // The drain was cancelled, and the agent that knew of the permission has ended.
    sites.get("west").runtime.leaving.lock().unwrap().clear();
    sites.restart("west", &THREE).await;
    sites.until("it is taken back", 5, |s| admitted(s).is_empty()).await;
}

fn autoscale(sites: &Sites) {
    for name in THREE {
        sites.get(name).runtime.autoscaled.store(true, Ordering::Relaxed);
    }
}

#[tokio::test(start_paused = true)]
async fn an_autoscaler_may_always_take_one_voter_and_never_two() {
    let sites = near().await;
    assert!(admitted(&sites).is_empty());
    autoscale(&sites);
    let mut seen = BTreeSet::new();
    // Three turns; that of the leader is skipped.
    for _ in 0..3 * TURN_S / 60 {
        tokio::time::sleep(Duration::from_mins(1)).await;
        let now = admitted(&sites);
        assert!(now.len() <= 1, "{now:?}");
        assert_ne!(leads(&sites).as_ref().map(SiteName::as_str), now.first().copied());
        seen.extend(now);
    }
    assert_eq!(seen.len(), 2, "{seen:?}");
    assert!(sites.settled(3), "nobody takes it for something to be done");
    // After an eviction no other member may go until it is back, nor the same one again in this turn.
    sites.until("the next turn", 2 * TURN_S, |s| !admitted(s).is_empty()).await;
    let gone = admitted(&sites)[0];
    sites.get(gone).runtime.ends(Process::Unknown);
    sites.until("its host may take nothing any more", 10, |s| admitted(s).is_empty()).await;
    for _ in 0..60 {
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert!(admitted(&sites).is_empty());
    }
    sites.get(gone).runtime.returns();
    sites.until("calm", 120, |s| s.settled(3)).await;
    tokio::time::sleep(Duration::from_mins(2)).await;
    assert!(admitted(&sites).is_empty(), "one eviction in each turn");
}

#[tokio::test(start_paused = true)]
async fn whoever_is_drained_goes_before_whoever_might_be_taken() {
    let sites = near().await;
    let (_, drained) = in_a_turn(&sites).await;
    leave(&sites, drained);
    let took = sites.until("it may go instead", 60, |s| admitted(s) == [drained]).await;
    assert!(took >= TOKEN_MS - BEGIN_MS, "{took} ms: the other one may have been on its way out");
}

/// Waits for a turn; returns its site, and that of the other follower.
async fn in_a_turn(sites: &Sites) -> (&'static str, &'static str) {
    autoscale(sites);
    sites.until("a turn", 2 * TURN_S, |s| !admitted(s).is_empty()).await;
    let (spare, leader) = (admitted(sites)[0], leads(sites).unwrap());
    (spare, THREE.into_iter().find(|name| *name != spare && *name != leader.as_str()).unwrap())
}

#[tokio::test(start_paused = true)]
async fn a_permission_that_a_new_agent_cannot_revoke_blocks_other_evictions() {
    let mut sites = near().await;
    let (spare, drained) = in_a_turn(&sites).await;
    sites.get(spare).runtime.budgets_refused.store(true, Ordering::Relaxed);
    sites.restart(spare, &THREE).await;
    leave(&sites, drained);
    for _ in 0..120 {
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(admitted(&sites), [spare]);
    }
    sites.get(spare).runtime.budgets_refused.store(false, Ordering::Relaxed);
    sites.until("the drain to proceed", 60, |s| admitted(s) == [drained]).await;
}

#[tokio::test(start_paused = true)]
async fn an_agent_that_stops_ends_the_turn_of_its_member() {
    let sites = near().await;
    let (spare, _) = in_a_turn(&sites).await;
    sites.get(spare).drain.start();
    sites.until("the permission to be revoked", 5, |s| admitted(s).is_empty()).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_stays_cordoned_does_not_block_other_drains() {
    let sites = near().await;
    leave(&sites, "west");
    sites.until("west may be evicted", 120, |s| admitted(s) == ["west"]).await;
    leave(&sites, "north");
    sites.until("north may be evicted", 120, |s| admitted(s) == ["north"]).await;
}

/// etcd 3.5 does not name the member with different data. If it is the leader, all others differ from it.
#[tokio::test(start_paused = true)]
async fn a_corrupt_leader_is_found_although_the_last_writes_come_between_the_comparisons() {
    let sites = near().await;
    let leader = leads(&sites).unwrap();
    let others = sites.net.cluster().members.iter().map(|m| m.peer_url.clone()).collect::<Vec<_>>();
    let others = others.into_iter().filter(|url| url.slot(&key().name).unwrap().0 != leader);
    sites.net.divergent.lock().unwrap().extend(others);
    sites.net.cluster().corrupt = true;
    sites.until("leadership moves away from it", 60, |s| leads(s).is_some_and(|now| now != leader)).await;
}
