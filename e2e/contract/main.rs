//! The simulator is only as good as its model of etcd. These tests carry out the same random sequences of operations in
//! the model and in real etcd processes, and compare the answers by message class, and each member of the member lists.
//!
//! `QUORATE_CONTRACT_SEQUENCES=40` runs more; a mismatch prints the whole sequence and its seed.
#![expect(
    clippy::indexing_slicing,
    clippy::unwrap_used,
    reason = "a test harness; a panic is its way to fail"
)]

mod pair;
#[path = "../port.rs"]
mod port;
mod real;
mod sequence;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result};
use quorate_core::sim::etcd::Refusal;
use quorate_core::sim::rng::Rng;

use pair::Pair;
use sequence::Op;

/// Time limit of every call: etcd has none for membership changes.
const DEADLINE: Duration = Duration::from_millis(2_500);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Outcome {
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
        done += usize::from(op != Op::Calm);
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
    let binary = real::binary().await?;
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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_peer_url_with_a_path_ends_all_other_members() -> Result<()> {
    let mut pair = Pair::new(real::binary().await?, 1).await?;
    let alive = pair.ruin().await;
    pair.real.stop().await?;
    assert_eq!(alive?, [(1, 1); 2], "{}", pair.story);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn etcd_answers_as_the_model_does_first_half() -> Result<()> {
    run_all(1..5).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn etcd_answers_as_the_model_does_second_half() -> Result<()> {
    run_all(5..9).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn etcd_answers_as_the_model_does_in_more_sequences() -> Result<()> {
    let more =
        std::env::var("QUORATE_CONTRACT_SEQUENCES").ok().and_then(|n| n.parse::<u64>().ok()).unwrap_or(8);
    run_all(9..(more + 1).max(9)).await
}
