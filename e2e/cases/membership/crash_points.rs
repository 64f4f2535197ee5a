//! The executor's agent is killed before and after every effect of an addition, a promotion, a removal and a transfer
//! of leadership: it kills itself at the named moment (the agent's feature `crash-points`).
//!
//! The next run has only the durable state: the record of each agent, and the member list of etcd.

use anyhow::{Context as _, Result, ensure};
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use quorate_harness::sites::on_sites;

use quorate_harness::federation::TestFederation;

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Operations],
    &[
        Case::new("executor_killed::before_the_proposal_and_while_it_is_written", |minor| {
            killed(
                minor,
                &["1 ProveRole", "2 Collect", "3 Observe", "4 Propose", "4 ProposeLocal"],
                &["5 MarkSent"],
            )
        }),
        Case::new("executor_killed::around_the_fence_and_the_call", |minor| {
            killed(minor, &["6 ProveRole"], &["7 Send"])
        }),
        Case::new("executor_killed::after_the_call", |minor| {
            killed(minor, &["8 ProveRole"], &["9 SendResolution"])
        }),
        Case::new("executor_killed::while_the_result_is_published", |minor| {
            killed(minor, &["9 ResolveLocal"], &["10 Finish"])
        }),
        Case::new("executor_killed::while_it_resolves_what_it_left", |minor| {
            killed(
                minor,
                &["5 MarkSent", "4 Wait", "7 Propose", "10 Send"],
                &["8 ProveRole", "6 Observe", "7 SendResolution"],
            )
        }),
        Case::new("executor_killed::while_it_moves_leadership", moving),
    ],
);

const ALL: [&str; 5] = ["a", "b", "c", "d", "e"];
const SLOTS: [&str; 5] = ["a-0", "b-0", "c-0", "d-0", "e-0"];
const STEPS: [&str; 3] = ["AddLearner", "Promote", "Remove"];

/// Scales from three to five voters and back, so that each step occurs twice: the agent dies at all moments of `first`
/// in the first of the two, and at those of `second` in the second. After each death it is restarted, and continues.
fn killed(minor: Minor, first: &'static [&'static str], second: &'static [&'static str]) -> Result<Outcome> {
    on_sites(minor, &ALL, |sites| async move {
        let three = sites.spec(&ALL[..3], &["members: 3"]);
        let five = sites.spec(&ALL, &["members: 5"]);
        let federation = TestFederation::three(sites).await?;
        let etcds = federation.etcds();
        let kept: Vec<String> = SLOTS[..3].iter().map(|slot| federation.id(slot)).collect::<Result<_>>()?;
        // No leader is removed here: that is the last case.
        let mut deaths: Vec<String> = Vec::new();
        for moments in [first, second] {
            for step in &STEPS[..2] {
                deaths.extend(moments.iter().map(|moment| format!("{step} {moment}")));
            }
        }
        dies_at(&federation, &deaths, &five, &SLOTS).await?;
        ensure!(ALL[..3].contains(&federation.leader().await?.as_str()), "a new voter leads");
        let removals =
            |moments: &[&str]| moments.iter().map(|moment| format!("Remove {moment}")).collect::<Vec<_>>();
        dies_at(&federation, &[removals(first), removals(second)].concat(), &three, &SLOTS[..3]).await?;

        let ids: Vec<String> = SLOTS[..3].iter().map(|slot| federation.id(slot)).collect::<Result<_>>()?;
        ensure!(ids == kept, "a voter that stays was replaced: {kept:?} became {ids:?}");
        let now = federation.etcds();
        ensure!(
            etcds.iter().all(|etcd| now.contains(etcd)),
            "an etcd that stays was restarted: {etcds:?}, {now:?}"
        );
        federation.end(&SLOTS[..3], 1..=1).await
    })
}

/// Replaces the leader's site: the agent dies around the call that transfers leadership.
fn moving(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &ALL[..4], |sites| async move {
        let federation = TestFederation::three(sites).await?;
        let leader = federation.leader().await?;
        let stay: Vec<&str> = ALL[..4].iter().copied().filter(|site| *site != leader).collect();
        let slots: Vec<&str> = SLOTS[..4].iter().copied().filter(|slot| !slot.starts_with(&leader)).collect();
        let after = federation.spec(&stay, &[]);
        let deaths = ["4 ProveRole", "5 Send", "6 Finish"].map(|moment| format!("MoveLeader {moment}"));
        dies_at(&federation, &deaths, &after, &slots).await?;
        federation.end(&slots, 1..=1).await
    })
}

/// Applies a spec and lets the executor's agent die at each of these moments, one after the other.
async fn dies_at(federation: &TestFederation, moments: &[String], spec: &str, slots: &[&str]) -> Result<()> {
    let before = federation.generation();
    let mut moments = moments.iter().peekable();
    arm(federation, moments.peek().context("no moment")?)?;
    federation.apply(spec)?;
    while let Some(moment) = moments.next() {
        let site =
            federation.crashed_agent(moment).await.with_context(|| format!("{:?}", federation.steps()))?;
        // Set before it returns: the moment may be the first thing that it does.
        moments.peek().map(|next| arm(federation, next)).transpose()?;
        federation.start(&site).await?;
    }
    let names = federation.in_spec(spec);
    federation.effective(&names, before).await?;
    federation.settled_at(&names, slots).await.map(drop)
}

/// The first agent that reaches this moment dies there. Its successor resolves a pending intent by the same step or
/// by a Void, depending on the state of the other sites, so the moments of those count as well.
///
/// A run that began for something else, such as a pending intent, learns its step only when it observes. Its reads then
/// had another name, and it dies before its first write instead, which leaves the same durable state.
fn arm(federation: &TestFederation, moment: &str) -> Result<()> {
    let also = match moment.split_once(' ') {
        Some((_, late @ "7 Propose")) => format!("\nVoid {late}"),
        Some((step, "1 ProveRole" | "2 Collect" | "3 Observe")) => format!("\n{step} 4 Propose"),
        Some((step @ "MoveLeader", "4 ProveRole")) => format!("\n{step} 5 Send"),
        Some((step, "10 Send")) => format!("\n{step} 7 Send"),
        _ => String::new(),
    };
    federation.arm(&format!("{moment}{also}"))
}
