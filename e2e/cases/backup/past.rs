//! Earlier states of a running federation: their times, an undo, and a rollback.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use quorate_harness::page::{self, Runner};
use quorate_harness::sites::{FEDERATION, THREE};
use quorate_link::clock::Clock;
use quorate_link::etcd::history::WatchMessage;
use serde_json::{Value, json};

use crate::support::operator::{OFTEN, ONE, Operator, operate};

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Operations, Suite::Backup],
    &[
        Case::new("every_second_has_its_state", seconds).on(&[Minor::V3_6]),
        Case::new("keys_are_read_and_undone", undo).gate(&[Minor::V3_6]),
        Case::new("back_and_forward_with_three_voters", |minor| rollback(minor, &THREE)),
        Case::new("back_and_forward_with_one_voter", |minor| rollback(minor, &ONE))
            .on(&[Minor::V3_6])
            .gate(&[Minor::V3_6]),
    ],
);

/// One field of each listed key.
fn column(listed: &Value, field: &str) -> Vec<Value> {
    listed["keys"].as_array().into_iter().flatten().map(|key| key[field].clone()).collect()
}

/// A time that has all earlier writes, and none of the later ones.
async fn quiet_moment() -> String {
    tokio::time::sleep(Duration::from_secs(3)).await;
    format!("--at=@{}", Clock::unix_seconds())
}

/// The leader changes, a new user begins another set, and all agents are away for a while.
fn seconds(minor: Minor) -> Result<Outcome> {
    operate(minor, &THREE, async |operator| {
        operator.raise(&[OFTEN]).await?;
        operator.save().await?;
        let (client, mut writes) =
            (operator.client("east").await?.with_deadline(Duration::from_secs(1)), Vec::new());
        let load = async {
            loop {
                let (key, sent) = (format!("w/{}", writes.len()), Clock::unix_millis());
                writes.push((key.clone(), sent, None));
                let acknowledged = client.put(&key, "v").await.ok().map(|_| Clock::unix_millis());
                writes.last_mut().into_iter().for_each(|write| write.2 = acknowledged);
                tokio::time::sleep(Duration::from_millis(30)).await;
            }
        };
        let (begin, pause) = (Clock::unix_seconds() + 1, || tokio::time::sleep(Duration::from_secs(13)));
        let events = async {
            pause().await;
            let [leader, follower, _] = operator.leader_and_followers().await?;
            operator.move_leader(&leader, &follower).await?;
            pause().await;
            operator.ctl("east", &["role", "add", "new"]).await?;
            pause().await;
            operator.kill_agents(&THREE).await?;
            pause().await;
            operator.start_all().await?;
            operator.all_serve().await
        };
        tokio::select! {
            done = events => done?,
            never = load => never,
        };
        let end = Clock::unix_seconds();
        operator.save().await?;
        for (second, site) in (begin..=end).zip(THREE.iter().cycle()) {
            let (folder, at) =
                (operator.backup_folder(site)?.display().to_string(), format!("--at=@{second}"));
            let listed = column(&operator.json(site, &["snapshot", "keys", &folder, &at]).await?, "key");
            let keys: BTreeSet<_> = listed.iter().filter_map(Value::as_str).collect();
            for (key, sent, acknowledged) in &writes {
                let right = if keys.contains(key.as_str()) {
                    *sent <= second * 1_000
                } else {
                    acknowledged.is_none_or(|at| at + 2_000 > second * 1_000)
                };
                ensure!(
                    right,
                    "{site} at {second}, from {begin} on: {key}, sent {sent}, acknowledged {acknowledged:?}"
                );
            }
        }
        eprintln!("{} seconds, {} writes", end + 1 - begin, writes.len());
        ensure!(writes.iter().filter(|write| write.2.is_some()).count() > 200, "too few writes");
        Ok(())
    })
}

async fn inspected(operator: &Operator, at: &str, revision: i64) -> Result<()> {
    let folder = operator.backup_folder("east")?.display().to_string();
    let to = quiet_moment().await.replace("--at", "--to");
    operator.fill("c", 1).await?;
    operator.save().await?;
    let texts = [
        ("s3://backups/main", folder.as_str()),
        ("/registry/namespaces/shop", "a/0"),
        ("/registry/configmaps/shop/", "b/"),
        ("/registry/", "a/"),
        ("/service/db/config --revision 4711 > config.json", &format!("a/1 --revision {revision}")),
        ("--at 8:00", at),
        ("--to 8:15", &to),
    ];
    let lines = page::adapted("backup/go-back.md", Runner::Backups, &texts)?;
    let [diff, history, keys, get] = lines.each_ref().map(|line| line.split(' ').skip(1).collect::<Vec<_>>());
    let diff = operator.json("east", &diff).await?;
    ensure!(column(&diff, "change") == ["deleted", "changed", "deleted", "created"], "{diff}");
    let keys = operator.json("east", &keys).await?;
    ensure!(column(&keys, "key") == ["b/0", "b/1"], "{keys}");
    let value = operator.run("east", &get).await?;
    ensure!(value.stdout == b"a", "{value:?}");
    let history = operator.json("east", &history).await?;
    ensure!(
        column(&history, "deleted") == [false, true] && history["keys"][1]["seen"].is_string(),
        "{history}"
    );
    Ok(())
}

fn undo(minor: Minor) -> Result<Outcome> {
    operate(minor, &ONE, async |operator| {
        operator.raise(&[]).await?;
        let (client, granted) =
            (operator.client("east").await?, operator.ctl("east", &["lease", "grant", "600"]).await?);
        operator
            .ctl("east", &["put", "a/lock", "v", "--lease", granted.split(' ').nth(1).context("no lease")?])
            .await?;
        operator.fill("a", 3).await?;
        operator.fill("b", 2).await?;
        // More than one answer of etcd may have.
        for n in 0..10 {
            client.put(&format!("a/large{n}"), vec![n; 1 << 20]).await?;
        }
        let (at, revision) = (quiet_moment().await, client.barrier().await?);
        for line in ["del a/0", "put a/1 other", "del a/lock", "put a/new v", "del b/0"] {
            operator.ctl("east", &line.split(' ').collect::<Vec<_>>()).await?;
        }
        let (undo, before) = (["undo", FEDERATION, "--prefix=a/", &at], client.barrier().await?);
        let counts = async |flags: &[&str]| {
            anyhow::Ok(operator.json("east", &[&undo, flags].concat()).await?["counts"].take())
        };
        let planned = counts(&["--dry-run"]).await?;
        ensure!(planned == json!({"create": 1, "revert": 1, "keepNew": 1, "skipLease": 1}), "{planned}");
        operator.refused(&undo, "--yes").await?;
        operator
            .refused(&["undo", "--prefix=a/", "--at=2h ago", "--yes"], "the nearest later one is revision")
            .await?;
        operator.refused(&["undo", "--prefix=a/", "--at=2099-01-01", "--yes"], "in the future").await?;
        ensure!(
            !client.write_if(b"a/1", 2, None).await? && !client.write_if(b"a/1", 0, Some(b"x")).await?,
            "a changed key is written"
        );
        ensure!(client.barrier().await? == before, "something was written");
        inspected(operator, &at, revision).await?;

        ensure!(counts(&["--yes"]).await? == planned, "other writes than planned");
        ensure!(
            counts(&["--yes", "--delete-new"]).await? == json!({"delete": 1, "skipLease": 1}),
            "repeated writes"
        );
        let keys = client.page("a/0", "a/9", 9).await?;
        ensure!(keys.len() == 3 && keys.iter().all(|(_, value)| value == b"a"), "{keys:?}");
        ensure!(
            client.page("a/lock", "c", 9).await? == [("b/1".to_owned(), b"b".to_vec())],
            "other keys have changed"
        );

        // etcd accepts this value only without a comparison.
        client.put(&"c".repeat(103), vec![0; 1_572_700]).await?;
        let revision = format!("--revision={}", client.barrier().await?);
        operator.ctl("east", &["del", "--prefix", "c"]).await?;
        let done = operator.json("east", &["undo", "--prefix=c", &revision, "--yes"]).await?;
        ensure!(done["counts"] == json!({"create": 1, "skipTooLarge": 1}), "{done}");
        Ok(())
    })
}

fn rollback(minor: Minor, sites: &[&str]) -> Result<Outcome> {
    operate(minor, sites, async |operator| {
        operator.raise(&[]).await?;
        operator.fill("early", 5).await?;
        let at = quiet_moment().await;
        operator.fill("late", 7).await?;
        operator
            .refused(&["recover", "--revision=999999", "--yes"], "the nearest earlier one is revision")
            .await?;
        let shown = operator.run("east", &["recover", &at, "--lost-site=north", "--dry-run"]).await?;
        ensure!(
            sites.len() == 1 || String::from_utf8_lossy(&shown.stdout).contains(" --lost-site north\n"),
            "{shown:?}"
        );
        for (flag, late) in [(at.as_str(), 0), ("--epoch=1", 7)] {
            let seen = operator.client("east").await?.barrier().await?;
            let shown = operator.recover(&[flag]).await?;
            ensure!(late > 0 || shown["rollback"]["discarded"] == json!({"created": 7}), "{shown}");
            operator.has(&[("early", 5), ("late", late), ("between", 0)]).await?;
            let client = operator.client("east").await?;
            ensure!(client.barrier().await? > seen, "the revisions have gone back from {seen}");
            let watched = client.changes(seen + 1).await?.next().await?;
            ensure!(matches!(watched, WatchMessage::Compacted(_)), "an old watch goes on with {watched:?}");
            operator.fill("between", 20).await?;
            // The last rows of this snapshot include the one that has raised the revision.
            operator.save_now("east").await?;
        }
        operator.save().await
    })
}
