//! Every small world: up to five voters at three sites, each alive, unknown or dead, each of them leading, with and
//! without a learner, and every desired layout of one, three or five voters. The first planned step must pass the
//! independent check, and every plan must end in the desired state or with a reason that names what is missing.
//!
//! An ordinary test run checks a sample; `make exhaustive` (`QUORATE_SUITE=full`) checks all of them, and prints
//! statistics.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use serde_json::json;

use crate::federation::change::Change::Remove;
use crate::membership::plan;
use crate::membership::quorum::quorum;
use crate::membership::scenario::Story;
use crate::membership::step::{Decision, StepKind};

const SITES: [&str; 3] = ["east", "north", "west"];
const LIVENESS: [&str; 3] = ["alive", "unknown", "dead"];
/// The longest way: a learner is removed, five voters move, each with an addition, a promotion and a removal, and
/// leadership moves twice.
const LONGEST: usize = 18;
/// A test checks one world in so many.
const SAMPLE: u64 = 1_009;

/// Voters at each site.
type Spread = [usize; 3];

/// All ways to spread so many voters.
fn spreads(voters: usize) -> impl Iterator<Item = Spread> {
    (0..=voters).flat_map(move |first| {
        (0..=voters - first).map(move |second| [first, second, voters - first - second])
    })
}

fn slots(spread: Spread) -> impl Iterator<Item = String> {
    SITES
        .into_iter()
        .zip(spread)
        .flat_map(|(site, voters)| (0..voters).map(move |ordinal| format!("{site}-{ordinal}")))
}

/// All layouts, and for each voter the one in which another member replaces it at the same site.
fn desired_states(spread: Spread) -> Vec<String> {
    let layouts = [1, 3, 5].into_iter().flat_map(spreads).map(|layout| slots(layout).collect::<Vec<_>>());
    let now: Vec<String> = slots(spread).collect();
    let replaced = (0..now.len()).filter(|_| now.len() % 2 == 1).map(|i| {
        let mut next = now.clone();
        next[i] = next[i].replace('-', "-1");
        next
    });
    let line = |desired: Vec<String>| {
        let single = if desired.len() == 1 { "\nsingle" } else { "" };
        format!("wish {}{single}", desired.join(" "))
    };
    layouts.chain(replaced).map(line).collect()
}

/// Every world as a story, with the number of its voters; worlds whose number `mine` rejects are only counted.
fn each_world(mine: impl Fn(u64) -> bool, mut visit: impl FnMut(usize, &str)) -> u64 {
    let offers: Vec<String> =
        SITES.iter().flat_map(|site| (0..15).map(move |i| format!("{site}-{i}"))).collect();
    let offers = format!("offer {}", offers.join(" "));
    let learners = (0..3).flat_map(|site| (0..3).map(move |liveness| Some((site, liveness)))).chain([None]);
    let learners: Vec<Option<(usize, usize)>> = learners.collect();
    let mut number = 0;
    for (voters, spread) in (1..=5).flat_map(|voters| spreads(voters).map(move |spread| (voters, spread))) {
        let (places, desired_states): (Vec<String>, _) = (slots(spread).collect(), desired_states(spread));
        for leader in 0..voters {
            for code in 0..3_usize.pow(u32::try_from(voters - 1).unwrap()) {
                for learner in &learners {
                    for desired in &desired_states {
                        number += 1;
                        if !mine(number) {
                            continue;
                        }
                        let mut text = format!("{desired}\n{offers}\n");
                        let mut rest = code;
                        for (i, place) in places.iter().enumerate() {
                            // The leader is alive; every other voter may be in any state.
                            let liveness = if i == leader { "leader" } else { LIVENESS[rest % 3] };
                            rest /= if i == leader { 1 } else { 3 };
                            writeln!(text, "member {} {place} {liveness}", i + 1).unwrap();
                        }
                        if let Some((site, liveness)) = learner {
                            let place = format!("{}-{}", SITES[*site], spread[*site]);
                            writeln!(text, "member 9 {place} learner {}", LIVENESS[*liveness]).unwrap();
                        }
                        visit(voters, &text);
                    }
                }
            }
        }
    }
    number
}

/// The results.
#[derive(Debug, Default)]
struct Seen {
    by_size: BTreeMap<usize, u64>,
    steps: u64,
    longest: usize,
    /// Steps that break a rule, or reasons that name nothing.
    violations: Vec<String>,
    /// Plans that do not reach the desired state although nothing blocks them.
    unreached: Vec<String>,
    /// Plans that do not end.
    loops: Vec<String>,
}

impl Seen {
    fn check_world(&mut self, voters: usize, text: &str) {
        *self.by_size.entry(voters).or_default() += 1;
        let story = Story::read(text);
        let (view, desired) = (story.view(), story.desired());
        let first = plan::next(&view, &desired);
        let wrong = match &first {
            Decision::Step(step) => {
                self.steps += 1;
                let target = step.kind.target().and_then(|id| view.member(id));
                let others = || {
                    view.voters().filter(|m| Some(m.id) != target.map(|m| m.id)).all(|m| m.liveness.alive())
                };
                let healthy = matches!(step.kind, StepKind::Change(Remove { learner: false, .. }))
                    && !target.is_some_and(|m| m.liveness.dead())
                    && !others();
                let margins = step.before.margin() >= 0 && step.after.margin() >= 0;
                story.check(&step.kind).is_err() || healthy || !margins
            }
            Decision::Wait(reason) | Decision::Refuse(reason) => {
                reason.member.is_none() && reason.site.is_none() && reason.need == 0
            }
            Decision::Done => !view.voters().all(|m| m.liveness.alive()),
        };
        if wrong {
            self.violations.push(format!("{first:?}\n{text}"));
        }
        let (steps, end) = plan::plan(&view, &desired);
        self.longest = self.longest.max(steps.len());
        let alive = view.voters().filter(|m| m.liveness.alive()).count();
        let certain = view.members.iter().all(|m| m.liveness.alive() || m.liveness.dead());
        if matches!(end, Decision::Step(_)) {
            self.loops.push(text.to_owned());
        } else if certain && alive >= quorum(voters) && (end != Decision::Done || steps.len() > LONGEST) {
            self.unreached.push(format!("{} steps, then {end:?}\n{text}", steps.len()));
        }
    }

    fn join(mut self, other: Self) -> Self {
        for (voters, worlds) in other.by_size {
            *self.by_size.entry(voters).or_default() += worlds;
        }
        self.steps += other.steps;
        self.longest = self.longest.max(other.longest);
        self.violations.extend(other.violations);
        self.unreached.extend(other.unreached);
        self.loops.extend(other.loops);
        self
    }
}

#[test]
fn every_small_world_keeps_the_rules_and_ends_up_to_date_or_in_a_reason() {
    let full = std::env::var("QUORATE_SUITE").is_ok_and(|suite| suite == "full");
    let threads: u64 = if full { 2 } else { 1 };
    let work = |mine: u64| {
        let mut seen = Seen::default();
        let chosen =
            |number: u64| if full { number % threads == mine } else { number.is_multiple_of(SAMPLE) };
        each_world(chosen, |voters, text| seen.check_world(voters, text));
        seen
    };
    let seen = std::thread::scope(|scope| {
        let work = &work;
        let all: Vec<_> = (0..threads).map(|mine| scope.spawn(move || work(mine))).collect();
        all.into_iter().map(|one| one.join().unwrap()).fold(Seen::default(), Seen::join)
    });
    let states: u64 = seen.by_size.values().sum();
    let (violations, unreached, loops) = (seen.violations.len(), seen.unreached.len(), seen.loops.len());
    println!(
        "{}",
        json!({
            "states": states, "by_size": seen.by_size, "steps": seen.steps, "longest": seen.longest,
            "violations": violations, "unreached": unreached, "loops": loops,
        })
    );
    let worst = [&seen.violations, &seen.unreached, &seen.loops].into_iter().flatten().next();
    assert_eq!(worst, None, "{violations} violations, {unreached} unreached, {loops} loops");
    assert!(seen.steps > 1_000, "{} steps in {states} worlds", seen.steps);
}

#[test]
fn without_a_quorum_nothing_is_ever_done() {
    each_world(
        |number| number.is_multiple_of(SAMPLE),
        |voters, text| {
            let story = Story::read(text);
            let view = story.view();
            if view.voters().filter(|m| m.liveness.alive()).count() < quorum(voters) {
                let decision = plan::next(&view, &story.desired());
                assert_eq!(
                    decision.reason().map(|r| r.code.name()),
                    Some("QuorumLost"),
                    "{decision:?}\n{text}"
                );
            }
        },
    );
}
