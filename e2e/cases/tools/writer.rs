//! Tests of the test tools: the writer notices a failover of bare etcd, and `verify` finds a wrong key.

use std::time::Duration;

use anyhow::Result;
use quorate_harness::bare::{Bare, Timers};
use quorate_harness::case::{Case, Cases, Minor, Outcome};
use quorate_harness::process::Run;
use quorate_harness::programs::etcd;
use quorate_harness::sites::without_sites;
use quorate_harness::verify::verify;
use quorate_harness::writer::{Writer, key, value};
use quorate_link::clock::Clock;

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[],
    &[Case::new(
        "a_failover_of_bare_etcd_is_seen_and_a_wrong_key_is_found",
        a_failover_of_bare_etcd_is_seen_and_a_wrong_key_is_found,
    )
    .on(&[Minor::V3_6])
    .gate(&[Minor::V3_6])],
);

const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

async fn one_more(writer: &Writer, clock: &Clock) {
    let (begun, before) = (clock.elapsed(), writer.acknowledged());
    while writer.acknowledged() <= before {
        assert!(clock.elapsed() < begun + WAIT_TIMEOUT, "{:?}", writer.last_error());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

fn a_failover_of_bare_etcd_is_seen_and_a_wrong_key_is_found(_: Minor) -> Result<Outcome> {
    without_sites(async || {
        let folder = tempfile::tempdir()?;
        let run = Run::begin(folder.path(), true)?;
        let timers = Timers { heartbeat: "100".to_owned(), election: "1000".to_owned() };
        let bare = Bare::start(&run, etcd(Minor::V3_6)?, 78, timers)?;
        let leader = bare.healthy(WAIT_TIMEOUT).await?;
        let clock = Clock::start();
        let clients = bare.clients().await?;
        let writer = Writer::start(clients.clone(), clock);
        one_more(&writer, &clock).await;

        bare.kill(&run, leader);
        let at = clock.elapsed();
        bare.gone(&run, leader, WAIT_TIMEOUT).await?;
        while writer.last().is_none_or(|last| last < at + Duration::from_millis(300)) {
            one_more(&writer, &clock).await;
        }
        let gap = writer.longest_gap(at, clock.elapsed());
        assert!(gap.from <= at + Duration::from_millis(300), "the gap begins when the leader dies");
        assert!(gap.length() > Duration::from_millis(700), "an election takes about a second: {gap:?}");
        assert!(gap.length() < Duration::from_secs(8), "{gap:?}");
        bare.spawn(&run, leader)?;
        bare.healthy(WAIT_TIMEOUT).await?;

        while writer.acknowledged() <= 10 {
            one_more(&writer, &clock).await;
        }
        let acknowledged = writer.stop().await;
        assert!(acknowledged > 10);
        let proof = verify(&clients, acknowledged).await?;
        assert_eq!(proof.lost, 0);
        // The put that was under way when the writer stopped may have arrived or not.
        clients[0].put(&key(acknowledged), value(acknowledged)).await?;
        // A key that was never written counts as lost, and so does one with another value.
        assert_eq!(verify(&clients, acknowledged + 3).await?.lost, 2);
        clients[0].put(&key(5), "something else").await?;
        assert_eq!(verify(&clients, acknowledged).await?.lost, 1);
        Ok(())
    })
}
