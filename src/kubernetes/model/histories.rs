//! Seeded histories of accidents: `make histories`.

use std::ops::Range;
use std::sync::{Arc, LazyLock};

use quorate_api::config::SiteConfig;
use serde_json::{Value, json};

use super::accidents::Accident;
use super::specs;
use super::store::{Actor, Change};
use super::world::{Checked, World};

/// So many run with the unit tests.
const USUAL: u64 = 100;

/// The entries of [`specs::all`], each with an agent that may read nodes.
static SITES: LazyLock<[(&str, Arc<SiteConfig>, Value); 10]> = LazyLock::new(|| {
    specs::all().map(|(name, mut settings, spec)| {
        settings["nodes"] = json!(true);
        (name, specs::config(&settings).into(), spec)
    })
});

async fn live(world: &mut World, story: &mut Vec<(usize, String)>) -> Checked {
    world.store(|store| store.mutates = fastrand::u8(..4) == 0);
    world.apply(&json!({}));
    for _ in 0..fastrand::u8(2..12) {
        world.pass(fastrand::choice([0, 20, 200, 1_500, 4_000, 15_000, 70_000]).unwrap()).await?;
        let accident = Accident::random(world);
        story.push((world.version(), format!("{} ms: {accident:?}", world.now_ms())));
        world.suffer(accident).await?;
    }
    world.end_faults_of_the_api();
    world.check_status_during_faults().await?;
    story.push((world.version(), format!("{} ms: all faults end", world.now_ms())));
    world.heal().await?;
    world.settle().await?;
    world.check_objects()?;
    world.check_status()?;
    world.check_idle(30_000).await?;
    world.check_nothing_is_left_to_write(fastrand::u8(..4) == 0).await
}

/// The accidents and the writes between them.
fn trace(mut story: Vec<(usize, String)>, journal: &[Change]) -> String {
    for (version, Change { actor, key: (resource, name), before, deleted, .. }) in journal.iter().enumerate()
    {
        let verb = if *deleted {
            "removes"
        } else if before.is_some() {
            "changes"
        } else {
            "creates"
        };
        let indent = if *actor == Actor::Agent { "  " } else { "      " };
        story.push((version, format!("{indent}{actor:?} {verb} {resource}/{name}")));
    }
    story.sort_by_key(|(version, _)| *version);
    story.into_iter().map(|(_, line)| line).collect::<Vec<_>>().join("\n")
}

/// Runs one history; returns its outcome, and its trace if it has failed or that is asked for.
fn history(seed: u64, traced: bool) -> (Checked, String) {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    runtime.block_on(async {
        fastrand::seed(seed);
        let (name, config, spec) = fastrand::choice(&*SITES).unwrap().clone();
        let (mut world, mut story) = (World::new(config, spec), vec![(0, name.to_owned())]);
        let outcome = Box::pin(live(&mut world, &mut story)).await;
        let trace = (traced || outcome.is_err())
            .then(|| world.server.with(|state| trace(story, &state.store.journal)));
        (outcome, trace.unwrap_or_default())
    })
}

/// The seeds that fail, each with its problem and its trace.
fn failures(seeds: &Range<u64>) -> Vec<(u64, String, String)> {
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let failure = |seed| match history(seed, false) {
        (Err(problem), trace) => Some((seed, problem, trace)),
        (Ok(()), _) => None,
    };
    let share =
        |first| seeds.clone().skip(first).step_by(threads).filter_map(failure).take(20).collect::<Vec<_>>();
    std::thread::scope(|scope| {
        let all: Vec<_> = (0..threads).map(|first| scope.spawn(move || share(first))).collect();
        all.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    })
}

#[test]
fn every_history_ends_as_desired() {
    let number = |name, usual| std::env::var(name).map_or(usual, |text: String| text.parse().expect(name));
    let (first, count) = (number("QUORATE_SEED", 0), number("QUORATE_HISTORIES", USUAL));
    let failures = failures(&(first..first + count));
    if let Some((seed, _, trace)) = failures.iter().min_by_key(|(_, _, trace)| trace.len()) {
        println!("seed {seed}: {trace}\n");
    }
    for (seed, problem, _) in &failures {
        println!("make histories N=1 SEED={seed}: {problem}");
    }
    println!("{}", json!({"histories": count, "violations": failures.len()}));
    assert_eq!(failures, []);
}

#[test]
fn seeds_that_have_failed_do_not_again() {
    for seed in [520, 1_561, 3_384, 3_508, 4_350, 4_710, 5_878, 6_326, 9_085, 9_685] {
        assert_eq!(history(seed, false).0, Ok(()), "{seed}");
    }
}

#[test]
fn a_seed_gives_the_same_history_again() {
    for seed in 0..3 {
        assert_eq!(history(seed, true), history(seed, true));
    }
}
