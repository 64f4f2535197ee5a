//! The simulator is only as good as its model of etcd. These tests carry out the same random sequences of operations in
//! the model and in real etcd processes, and compare the answers by message class, and each member of the member lists.
//!
//! `QUORATE_CONTRACT_SEQUENCES=40` runs more; a mismatch prints the whole sequence and its seed.
#![expect(clippy::unwrap_used, reason = "a test harness; a panic is its way to fail")]

mod pair;
mod real;
mod sequence;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result};
use quorate_harness::case::{Case, Cases, Minor, Outcome};
use quorate_harness::programs::etcd;
use quorate_harness::sites::without_sites;
use quorate_sim::etcd::Refusal;
use quorate_sim::rng::Rng;

use pair::Pair;
use sequence::Op;

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[],
    &[
        Case::new(
            "a_peer_url_with_a_path_ends_all_other_members",
            a_peer_url_with_a_path_ends_all_other_members,
        )
        .on(&[Minor::V3_6])
        .gate(&[Minor::V3_6]),
        Case::new("etcd_answers_as_the_model_does_first_half", etcd_answers_as_the_model_does_first_half)
            .on(&[Minor::V3_6])
            .gate(&[Minor::V3_6]),
        Case::new("etcd_answers_as_the_model_does_second_half", etcd_answers_as_the_model_does_second_half)
            .on(&[Minor::V3_6])
            .gate(&[Minor::V3_6]),
        Case::new(
            "etcd_answers_as_the_model_does_in_more_sequences",
            etcd_answers_as_the_model_does_in_more_sequences,
        )
        .on(&[Minor::V3_6])
        .gate(&[Minor::V3_6]),
    ],
);

/// Time limit of every call: etcd has none for membership changes.
const DEADLINE: Duration = Duration::from_millis(2_500);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Reply {
    Done,
    Refused(Refusal),
    /// No answer within the time limit.
    Hangs,
    Other(String),
}

/// Runs one sequence and returns its log.
async fn run(binary: PathBuf, seed: u64, length: usize) -> Result<String> {
    let mut pair = Pair::new(binary, seed).await?;
    let mut rng = Rng::new(seed, 1);
    let mut result = pair.carry_out(Op::Write).await;
    let mut done = 0;
    while done < length && result.is_ok() {
        let op = sequence::next(&mut rng, pair.situation());
        done += usize::from(op != Op::Stable);
        result = pair.carry_out(op).await;
        if result.is_ok() {
            result = pair.compare_lists().await;
        }
    }
    let ended = pair.real.ended().join("\n");
    pair.real.stop().await?;
    result
        .with_context(|| format!("the model differs from etcd; the sequence was:\n{}{ended}", pair.story))?;
    Ok(pair.story)
}

/// Sequences run concurrently: most of their time is spent waiting for etcd's five seconds.
async fn run_all(seeds: std::ops::Range<u64>) -> Result<()> {
    let binary = etcd(Minor::V3_6)?.join("etcd");
    let mut set = tokio::task::JoinSet::new();
    for seed in seeds {
        while set.len() >= 4 {
            report(set.join_next().await)?;
        }
        set.spawn(run(binary.clone(), seed, 13));
    }
    while !set.is_empty() {
        report(set.join_next().await)?;
    }
    Ok(())
}

fn report(done: Option<Result<Result<String>, tokio::task::JoinError>>) -> Result<()> {
    if let Some(done) = done {
        println!("{}", done??);
    }
    Ok(())
}

fn a_peer_url_with_a_path_ends_all_other_members(_: Minor) -> Result<Outcome> {
    without_sites(async || {
        let mut pair = Pair::new(etcd(Minor::V3_6)?.join("etcd"), 1).await?;
        let alive = pair.ruin().await;
        pair.real.stop().await?;
        assert_eq!(alive?, [(1, 1); 2], "{}", pair.story);
        Ok(())
    })
}

fn etcd_answers_as_the_model_does_first_half(_: Minor) -> Result<Outcome> {
    without_sites(async || run_all(1..5).await)
}

fn etcd_answers_as_the_model_does_second_half(_: Minor) -> Result<Outcome> {
    without_sites(async || run_all(5..9).await)
}

fn etcd_answers_as_the_model_does_in_more_sequences(_: Minor) -> Result<Outcome> {
    without_sites(async || {
        let more =
            std::env::var("QUORATE_CONTRACT_SEQUENCES").ok().and_then(|n| n.parse::<u64>().ok()).unwrap_or(9);
        run_all(9..more.max(9) + 1).await
    })
}
