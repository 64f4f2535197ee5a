//! Voters move from one site to another.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use quorate_harness::sites::{FOUR, LoggedEvent, on_sites};

use quorate_harness::federation::TestFederation;

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Operations],
    &[
        Case::new("west_out_south_in", swap),
        Case::new("south_was_introduced_after_the_bootstrap", introduced_later),
        Case::new("move_everything::three_voters_there_and_back", there_and_back),
        Case::new("move_everything::aborted_before_the_first_removal", aborted),
    ],
);

/// How long an even number of voters may last (docs/internals/rules.md).
const EVEN: Duration = Duration::from_mins(1);
const REPLACED: [&str; 3] = ["LearnerAdded", "LearnerPromoted", "VoterRemoved"];

/// One site is replaced by another one; the removed one is the leader's.
fn swap(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &FOUR, |sites| async move {
        let after = ["east", "north", "south"];
        let swapped = sites.spec(&after, &[]);
        let federation = TestFederation::three(sites).await?;
        lead(&federation, "west-0").await?;
        let old = federation.id("west-0")?;
        let kept = [federation.id("east-0")?, federation.id("north-0")?];
        federation.change(&swapped, &["east-0", "north-0", "south-0"]).await?;
        federation.took(&[&["SpecActivated"], &REPLACED[..]].concat()).await?;
        // Add, move leadership away, remove.
        let order: Vec<String> = federation.events().into_iter().map(|logged| logged.event).collect();
        let place = |event: &str| {
            order.iter().position(|reported| reported == event).with_context(|| format!("no {event}"))
        };
        ensure!(
            place("LeaderMoved")? < place("VoterRemoved")?,
            "the leader was removed before it had handed over: {order:?}"
        );
        ensure!(
            [federation.id("east-0")?, federation.id("north-0")?] == kept,
            "a voter that stays was replaced"
        );
        // Its data are archived, and none of its processes runs.
        let archived = || {
            let archive = federation.archive("west")?;
            let gone = federation.etcds().iter().all(|(site, _)| site != "west");
            Ok((gone && archive.iter().any(|name| name.contains(&old))).then_some(()))
        };
        federation.wait_for("the old directory in the archive, and no etcd in west", archived).await?;
        federation.end(&["east-0", "north-0", "south-0"], 1..=1).await
    })
}

/// The new site joined the mesh after the bootstrap. etcd reads the roots of its peers at its start, so each voter is
/// restarted first, one at a time and never as leader; the rest is an ordinary swap.
fn introduced_later(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &FOUR, |sites| async move {
        let (before, after) = (["east", "north", "west"], ["east", "north", "south"]);
        for site in before {
            sites.distrust(site, "south")?;
        }
        let (begin, swapped) = (sites.spec(&before, &[]), sites.spec(&after, &[]));
        let federation = TestFederation::with_spec(sites, &begin, &["east-0", "north-0", "west-0"]).await?;
        let (first, kept) = (federation.etcds(), [federation.id("east-0")?, federation.id("north-0")?]);
        // As after `quorate mesh invite` and `accept`: agents read their peers at start-up.
        federation.kill_agents(&before).await?;
        for site in before {
            federation.trust_again(site, "south")?;
            federation.start(site).await?;
        }
        federation.change(&swapped, &["east-0", "north-0", "south-0"]).await?;
        federation.took(&[&["SpecActivated"], &REPLACED[..]].concat()).await?;
        let events = federation.events();
        let restarts: Vec<&LoggedEvent> =
            events.iter().filter(|logged| logged.event == "Restarting").collect();
        ensure!(
            restarts.len() == 3
                && restarts.iter().all(|logged| logged.message.contains("peer roots of south")),
            "these were restarted: {restarts:?}"
        );
        ensure!(
            first.iter().all(|etcd| !federation.etcds().contains(etcd)),
            "a voter was not restarted: {first:?}"
        );
        ensure!(
            [federation.id("east-0")?, federation.id("north-0")?] == kept,
            "a voter that stays was replaced"
        );
        federation.end(&["east-0", "north-0", "south-0"], 0..=1).await
    })
}

/// Transfers leadership to the member in a slot, as an operator would.
async fn lead(federation: &TestFederation, slot: &str) -> Result<()> {
    let leader = federation.leader().await?;
    let id = federation.id(slot)?;
    if federation.member(&leader)? != id {
        let target = u64::from_str_radix(&id, 16)?;
        federation.site(&leader)?.client().await?.move_leader(target).await?;
    }
    federation
        .until_executor("the move of leadership", |status| status.leader.as_deref() == Some(&id))
        .await
        .map(drop)
}

/// Moves everything from two sites to two others: all new voters are added before an old one is removed, and a new one
/// leads before old and new are equally many. As a partition would then stop writes, that state is kept short.
async fn relocate(federation: &TestFederation, spec: &str, slots: &[&str]) -> Result<()> {
    let voters = slots.len();
    let old = federation.members();
    federation.change(spec, slots).await?;
    ensure!(
        slots.iter().all(|slot| federation.id(slot).is_ok_and(|id| !old.contains(&id))),
        "a voter stayed behind"
    );
    federation.took(&moved(voters)).await?;

    let events = federation.events();
    let promoted = nth(&events, "LearnerPromoted", voters)?;
    let removed = nth(&events, "VoterRemoved", 1)?;
    let lasted = events[removed].timestamp.duration_since(events[promoted].timestamp).unsigned_abs();
    ensure!(lasted < EVEN, "the balanced state lasted {lasted:?}");
    let handed = events[..promoted].iter().rev().find(|logged| logged.event == "LeaderMoved");
    let handed = &handed.context("leadership was not moved before the balanced state")?.message;
    ensure!(!old.iter().any(|id| handed.contains(id)), "{handed}, which is to be removed");
    Ok(())
}

/// The steps of such a move.
fn moved(voters: usize) -> Vec<&'static str> {
    let add = ["LearnerAdded", "LearnerPromoted"].into_iter().cycle().take(2 * voters);
    ["SpecActivated"].into_iter().chain(add).chain(std::iter::repeat_n("VoterRemoved", voters)).collect()
}

/// The index of the n-th (from one) of these events.
fn nth(events: &[LoggedEvent], event: &str, n: usize) -> Result<usize> {
    let mut found = events.iter().enumerate().filter(|(_, logged)| logged.event == event).map(|(at, _)| at);
    found.nth(n - 1).with_context(|| format!("there are not {n} of {event}"))
}

const LETTERS: [&str; 4] = ["a", "b", "c", "d"];

fn there_and_back(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &LETTERS, |sites| async move {
        let here = sites.spec(&["a, members: 2", "b, members: 1"], &[]);
        let there = sites.spec(&["c, members: 2", "d, members: 1"], &[]);
        let federation = TestFederation::with_spec(sites, &here, &["a-0", "a-1", "b-0"]).await?;
        relocate(&federation, &there, &["c-0", "c-1", "d-0"]).await?;
        relocate(&federation, &here, &["a-0", "a-1", "b-0"]).await?;
        federation.end(&["a-0", "a-1", "b-0"], 1..=1).await
    })
}

/// The old spec is applied again in the balanced state, before any removal: only the new voters are removed.
fn aborted(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &LETTERS, |sites| async move {
        let slots = ["a-0", "a-1", "b-0"];
        let here = sites.spec(&["a, members: 2", "b, members: 1"], &[]);
        let there = sites.spec(&["c, members: 2", "d, members: 1"], &[]);
        let federation = TestFederation::with_spec(sites, &here, &slots).await?;
        let before = federation.members();
        let begun = federation.now();
        federation.mark();
        federation.apply(&there)?;
        federation.until_executor("six voters", |status| status.arithmetic.voters == 6).await?;
        let generation = federation.generation();
        federation.apply(&here)?;
        federation.effective(&federation.in_spec(&here), generation).await?;
        federation.settled_at(&federation.in_spec(&here), &slots).await?;
        federation.planned_since(begun);
        let mut steps = moved(slots.len());
        steps.insert(1 + 2 * slots.len(), "SpecActivated");
        federation.took(&steps).await?;
        ensure!(
            before.iter().all(|id| federation.members().contains(id)),
            "an old voter was removed: {before:?} became {:?}",
            federation.members()
        );
        federation.end(&slots, 1..=1).await
    })
}
