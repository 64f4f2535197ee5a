//! A standby behind a link of 150 ms (rules I24 to I26).

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use quorate_core::condition::{ConditionType, Status};
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use quorate_harness::federation::TestFederation;
use quorate_harness::net::Traffic;
use quorate_harness::sites::{FEDERATION, Sites, backup_folder, on_sites};
use quorate_harness::watch::Statuses;
use quorate_link::clock::Clock;
use quorate_link::etcd::EtcdClient;
use quorate_link::etcd::history::WatchMessage;
use serde_json::Value;
use tokio::task::JoinSet;

use crate::support::operator::{eventually, quorate};

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Operations, Suite::Backup],
    &[
        Case::new("takes_over_and_the_old_site_stops_at_the_first_contact", emergency).gate(&[Minor::V3_6]),
        Case::new("loses_nothing_older_than_it_has_printed", cuts).on(&[Minor::V3_6]),
        Case::new("needs_its_key_and_stops_the_old_site_through_the_store", store).on(&[Minor::V3_5]),
        Case::new("is_not_promoted_on_a_confirmation_that_no_longer_holds", lapse).on(&[Minor::V3_6]),
        Case::new("is_added_removed_and_hibernates", lifecycle).on(&[Minor::V3_6]),
        Case::new("moves_there_and_back_with_a_watch_while_agents_are_killed", switchover).on(&[Minor::V3_7]),
    ],
);

const SITES: [&str; 2] = ["east", "west"];
const CLUSTERS: [&str; 2] = ["east", "west, role: Standby"];
const SINGLE: [&str; 2] = ["members: 1", "allowSingleVoter: true"];

/// Writes about 200 keys a second, and remembers when each was acknowledged.
struct Load {
    acknowledged: Arc<Mutex<Vec<(String, u64)>>>,
    tasks: JoinSet<()>,
}

impl Load {
    fn start(client: &EtcdClient, name: &str) -> Self {
        let mut load = Self { acknowledged: Arc::default(), tasks: JoinSet::new() };
        for lane in 0..8 {
            let (client, all, name) = (client.clone(), Arc::clone(&load.acknowledged), name.to_owned());
            load.tasks.spawn(async move {
                let mut pace = tokio::time::interval(Duration::from_millis(40));
                for number in 0..u64::MAX {
                    pace.tick().await;
                    let key = format!("load/{name}/{lane}/{number}");
                    if client.put(&key, "value").await.is_ok() {
                        all.lock().unwrap_or_else(PoisonError::into_inner).push((key, Clock::unix_millis()));
                    }
                }
            });
        }
        load
    }

    fn so_far(&self) -> Vec<(String, u64)> {
        self.acknowledged.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    async fn beyond(&self, sites: &Sites, more: usize) -> Result<()> {
        let least = self.so_far().len() + more;
        sites.wait_for("further writes", || Ok((self.so_far().len() >= least).then_some(()))).await
    }

    /// Waits until the standby claims to have one of the writes. A window that is longer than the load claims nothing.
    async fn is_covered(&self, sites: &Sites, standby: &str) -> Result<()> {
        let first_ms = sites.wait_for("a write", || Ok(self.so_far().first().map(|(_, ms)| *ms))).await?;
        let synced_ms = |now: &Statuses| now.get(standby)?.standby.as_ref()?.synced_at_ms;
        sites.until("a window after the first write", |now| synced_ms(now) > Some(first_ms)).await.map(drop)
    }

    /// The acknowledged keys that an etcd lacks. None of them may be from before the printed time.
    async fn lost(&self, client: &EtcdClient, printed: &Value) -> Result<Vec<String>> {
        let synced_at: jiff::Timestamp =
            printed["syncedAt"].as_str().context("no time was printed")?.parse()?;
        let (mut there, mut from) = (BTreeSet::new(), "load/".to_owned());
        while let page = client.page(&from, "load0", 5_000).await?
            && let Some((last, _)) = page.last()
        {
            from = format!("{last}\0");
            there.extend(page.into_iter().map(|(key, _)| key));
        }
        let lost: Vec<_> = self.so_far().into_iter().filter(|(key, _)| !there.contains(key)).collect();
        let oldest = lost.iter().map(|(_, at_ms)| at_ms.cast_signed()).min().unwrap_or(i64::MAX);
        ensure!(
            oldest >= synced_at.as_millisecond(),
            "a write of {oldest} is lost, and {printed} was printed"
        );
        ensure!(self.so_far().len() > lost.len(), "no write has reached the standby");
        Ok(lost.into_iter().map(|(key, _)| key).collect())
    }
}

async fn json(sites: &Sites, site: &str, args: &[&str]) -> Result<Value> {
    let output = quorate(sites, site, &[args, &["-o", "json"]].concat()).await?;
    ensure!(output.status.success(), "{args:?} at {site}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(serde_json::from_slice(&output.stdout)?)
}

async fn promote(sites: &Sites, at: &str, more: &[&str]) -> Result<Value> {
    json(sites, at, &[&["promote", FEDERATION, "--yes", "--wait=false"], more].concat()).await
}

async fn is_refused(sites: &Sites, words: &str) -> Result<()> {
    let args = ["promote", FEDERATION, "--to=west", "--lost-site=east", "--dry-run"];
    let output = quorate(sites, "west", &args).await?;
    let text = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.code() == Some(3) && text.contains(words), "{}: {text}", output.status);
    Ok(())
}

fn reason(now: &Statuses, site: &str, kind: ConditionType) -> Option<String> {
    Some(now.get(site)?.conditions.iter().find(|found| found.kind == kind)?.reason.clone())
}

async fn reports(sites: &Sites, site: &str, kind: ConditionType, expected: &str) -> Result<()> {
    sites.until(expected, |now| reason(now, site, kind).as_deref() == Some(expected)).await.map(drop)
}

async fn is_ready(sites: &Sites, standby: &str) -> Result<()> {
    let is_well = |status: &Status| {
        status.standby.as_ref().is_some_and(|found| found.site == standby)
            && [ConditionType::Ready, ConditionType::StandbyReady].into_iter().all(|kind| status.holds(kind))
            && !status.holds(ConditionType::EpochConflict)
    };
    sites.until("StandbyReady", |now| now.len() == 2 && now.values().all(is_well)).await.map(drop)
}

async fn begin(sites: &Sites, more: &[&str], voters: usize) -> Result<()> {
    sites.stretch()?.set_rtt("east", "west", Duration::from_millis(150));
    sites.bootstrap(&sites.spec(&CLUSTERS, more), &vec!["east"; voters]).await.map(drop)
}

/// Promotes the standby beside a site that drops all packets. Returns what was printed, once the new etcd writes.
async fn take_over(sites: &Sites, (old, new): (&str, &str)) -> Result<(Value, Clock)> {
    sites.net()?.cut(old, new, Traffic::All)?;
    sites.expect_another_cluster();
    let args = ["--to", new, "--lost-site", old];
    let (clock, printed) =
        eventually(async || Ok((Clock::start(), promote(sites, new, &args).await?))).await?;
    eventually(async || Ok(sites.client(new).await?.put("first", "").await?)).await?;
    println!("{printed}\nfrom the command to the first write: {:?}", clock.elapsed());
    Ok((printed, clock))
}

/// Waits until the old site has stopped and saved its data. Returns the keys that it lists as late writes.
async fn late_writes(sites: &Sites, old: &str, identity: &[&str]) -> Result<String> {
    let clock = Clock::start();
    sites.wait_for("the end of the old etcd", || Ok(sites.etcds_at(old).is_empty().then_some(()))).await?;
    println!("from the contact to the end of the old etcd: {:?}", clock.elapsed());
    let saved = |now: &Statuses| {
        let standby = now.get(old)?.standby.clone()?;
        standby.late_writes.zip(standby.fork_revision)
    };
    let (folder, fork) =
        saved(&sites.until("the late writes", |now| saved(now).is_some()).await?).context("gone")?;
    let listed = json(
        sites,
        old,
        &[&["snapshot", "diff", &folder, "--revision", &fork.to_string()], identity].concat(),
    )
    .await;
    Ok(listed?.to_string())
}

fn lists_exactly(listed: &str, lost: &[String], load: &Load) -> Result<()> {
    let found: BTreeSet<&str> = listed.split('"').filter(|text| text.starts_with("load/")).collect();
    let lost: BTreeSet<&str> = lost.iter().map(String::as_str).collect();
    ensure!(
        !lost.is_empty() && lost.is_subset(&found),
        "{} are lost, and {} are listed",
        lost.len(),
        found.len()
    );
    let kept = load
        .so_far()
        .into_iter()
        .find(|(key, _)| found.contains(key.as_str()) && !lost.contains(key.as_str()));
    ensure!(kept.is_none(), "{kept:?} is listed, and was not lost");
    Ok(())
}

/// Prints the figures of docs/reference/measurements.md. `QUORATE_MIB` is the size of the data.
fn emergency(minor: Minor) -> Result<Outcome> {
    let mib = std::env::var("QUORATE_MIB").map_or(Ok(2), |text| text.parse())?;
    on_sites(minor, &SITES, |sites| async move {
        begin(&sites, &[], 3).await?;
        for number in 0..mib {
            let value: Vec<u8> = (0..65_536).flat_map(|_| rand::random::<u128>().to_le_bytes()).collect();
            eventually(async || {
                Ok(sites.client("east").await?.put(&format!("large/{number}"), value.clone()).await?)
            })
            .await?;
        }
        let load = Load::start(&sites.client("east").await?, "east");
        is_ready(&sites, "west").await?;
        let timers = sites.until_executor("the timers", |_| true).await?.timing.context("no timers")?;
        ensure!(timers.election_ms == 1_000, "the distance of the standby counts: {timers:?}");
        is_refused(&sites, "answers with a quorum (rule I25)").await?;
        load.beyond(&sites, 1_000).await?;

        let (printed, clock) = take_over(&sites, ("east", "west")).await?;
        reports(&sites, "west", ConditionType::EpochConflict, "OldSiteUnconfirmed").await?;
        let has_three = |now: &Statuses| now.get("west").is_some_and(|status| status.arithmetic.alive == 3);
        sites.until("three voters at the standby", has_three).await?;
        println!("from the command to three voters: {:?}", clock.elapsed());
        load.beyond(&sites, 100).await?;

        sites.net()?.heal()?;
        let listed = late_writes(&sites, "east", &[]).await?;
        lists_exactly(&listed, &load.lost(&sites.client("west").await?, &printed).await?, &load)?;
        reports(&sites, "west", ConditionType::EpochConflict, "OneCluster").await?;
        sites.kill_site("east").await?;
        sites.start("east").await?;
        reports(&sites, "east", ConditionType::Ready, "Superseded").await?;
        ensure!(sites.etcds_at("east").is_empty(), "the old etcd runs again");

        eventually(async || promote(&sites, "east", &["--to=west"]).await).await?;
        is_ready(&sites, "east").await?;
        sites.apply(&sites.spec(&CLUSTERS, &[]))?;
        let is_dropped = |status: &Status| status.decision.contains("PromotionDropped");
        let status = sites.until_executor("the refusal of the first file", is_dropped).await?;
        ensure!(status.members.iter().all(|member| member.site == "west"), "{:?}", status.members);
        Ok(Outcome::default())
    })
}

/// The sites take turns, and each cut is a promotion.
fn cuts(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &SITES, |sites| async move {
        begin(&sites, &SINGLE, 1).await?;
        let mut longest_ms = 0;
        for (round, (old, new)) in [("east", "west"), ("west", "east")].repeat(10).into_iter().enumerate() {
            is_ready(&sites, new).await?;
            let load = Load::start(&sites.client(old).await?, &round.to_string());
            load.is_covered(&sites, new).await?;
            // The cuts fall on different moments between two beats.
            load.beyond(&sites, 500 + 37 * round).await?;
            let cut_ms = Clock::unix_millis();
            let (printed, _) = take_over(&sites, (old, new)).await?;
            sites.net()?.heal()?;
            let listed = late_writes(&sites, old, &[]).await?;
            lists_exactly(&listed, &load.lost(&sites.client(new).await?, &printed).await?, &load)?;
            let synced_at: jiff::Timestamp = printed["syncedAt"].as_str().unwrap_or_default().parse()?;
            longest_ms = longest_ms.max(cut_ms.cast_signed() - synced_at.as_millisecond());
            eventually(async || promote(&sites, old, &["--to", new]).await).await?;
        }
        println!("the longest window at a cut: {longest_ms} ms");
        Ok(Outcome::default())
    })
}

fn store(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &SITES, |sites| async move {
        let (place, key) =
            (sites.folder().join("store"), sites.folder().join("main.key").display().to_string());
        std::fs::create_dir(&place)?;
        let generate = format!("age-keygen -o {key} && age-keygen -y {key}");
        let public = std::process::Command::new("bash").args(["-c", &generate]).output()?.stdout;
        let encryption =
            format!("{{recipients: [{}], identitySecret: keys}}", String::from_utf8(public)?.trim());
        let backup = format!(
            "backup: {{store: 'file://{}', changesIntervalSeconds: 10, encryption: {encryption}}}",
            place.display()
        );
        begin(&sites, &[SINGLE[0], SINGLE[1], &backup], 1).await?;
        let load = Load::start(&sites.client("east").await?, "east");
        reports(&sites, "west", ConditionType::StandbyReady, "BackupKeyMissing").await?;
        let credentials = sites.site("west")?.state().join("credentials");
        std::fs::create_dir_all(&credentials)?;
        std::fs::copy(&key, credentials.join("demo.keys.key"))?;
        is_ready(&sites, "west").await?;

        sites.net()?.cut("east", "west", Traffic::All)?;
        eventually(async || is_refused(&sites, "OldSiteWrites").await).await?;
        // Its etcd serves on, and its backups stop.
        sites.kill_agents(&["east"]).await?;
        let (printed, _) = take_over(&sites, ("east", "west")).await?;
        load.beyond(&sites, 100).await?;
        sites.start("east").await?;
        let listed = late_writes(&sites, "east", &["--identity", &key]).await?;
        load.lost(&sites.client("west").await?, &printed).await?;
        let (last, _) = load.so_far().pop().context("no write")?;
        ensure!(listed.contains(&format!("\"{last}\"")), "the last write is not listed");

        reports(&sites, "west", ConditionType::EpochConflict, "OldSiteUnconfirmed").await?;
        let file =
            std::fs::read_to_string(sites.site("west")?.manifests().join(format!("{FEDERATION}.yaml")))?;
        let declared = format!("{file}  override: {{rule: I25, operation: Destroyed/east, by: ann}}\n");
        sites.site("west")?.apply(FEDERATION, &declared)?;
        reports(&sites, "west", ConditionType::EpochConflict, "OneCluster").await?;
        Ok(Outcome::default())
    })
}

fn lapse(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &SITES, |sites| async move {
        begin(&sites, &SINGLE, 1).await?;
        let load = Load::start(&sites.client("east").await?, "east");
        is_ready(&sites, "west").await?;
        sites.kill_agents(&["east"]).await?;
        eventually(async || is_refused(&sites, "most of its members answer").await).await?;
        sites.start("east").await?;
        is_ready(&sites, "west").await?;

        // Lines arrive while the old etcd works, and are withdrawn.
        let status = sites.until_executor("a uid", |status| status.uid.is_some()).await?;
        let (uid, first) = (status.uid.context("no uid")?, sites.spec(&CLUSTERS, &SINGLE));
        let request = |epoch: u64, more: &str| {
            let restore = format!("{{mode: Snapshot, confirm: {uid}/{epoch}, lostSites: [east]{more}}}");
            let more = [SINGLE[0], SINGLE[1], "primary: west", &format!("restore: {restore}")];
            sites.site("west")?.apply(FEDERATION, &sites.spec(&CLUSTERS, &more))
        };
        request(2, "")?;
        reports(&sites, "east", ConditionType::StandbyReady, "PromotionLapsed").await?;
        promote(&sites, "west", &["--to=east"]).await?;
        is_ready(&sites, "west").await?;
        let file =
            std::fs::read_to_string(sites.site("west")?.manifests().join(format!("{FEDERATION}.yaml")))?;
        ensure!(file == first, "the file is now {file}");

        // The files on which the window rests are damaged after a cut.
        let tail = backup_folder(sites.site("west")?).join("tail").join(uid.to_string());
        let pieces = || {
            let files = std::fs::read_dir(&tail).into_iter().flatten().flatten().map(|file| file.path());
            files.filter(|path| path.extension().is_some_and(|end| end == "piece")).collect::<Vec<_>>()
        };
        sites.wait_for("a tail", || Ok((pieces().len() > 1).then_some(()))).await?;
        sites.net()?.cut("east", "west", Traffic::All)?;
        let args = ["--to=west", "--lost-site=east", "--dry-run"];
        let printed = eventually(async || promote(&sites, "west", &args).await).await?;
        ensure!(printed["syncedAt"].is_string(), "{printed}");
        let revision = |now: &Statuses| now.get("west")?.standby.as_ref()?.revision;
        let confirmed = revision(&sites.watch.statuses()).context("no revision")?;
        for piece in pieces() {
            std::fs::write(piece, "damaged")?;
        }
        let is_unknown = |now: &Statuses| {
            now.get("west")
                .and_then(|status| status.standby.as_ref())
                .is_some_and(|found| found.synced_at_ms.is_none())
        };
        sites.until("an unknown window", is_unknown).await?;
        request(3, &format!(", minRevision: {confirmed}"))?;
        reports(&sites, "west", ConditionType::StandbyReady, "PromotionLapsed").await?;
        ensure!(sites.etcds_at("west").is_empty(), "the standby has started with less than was confirmed");

        let (printed, _) = take_over(&sites, ("east", "west")).await?;
        ensure!(printed["syncedAt"].is_null() && printed["confirm"] == format!("{uid}/3"), "{printed}");
        sites.net()?.heal()?;
        late_writes(&sites, "east", &[]).await?;
        drop(load);
        eventually(async || promote(&sites, "east", &["--to=west"]).await).await?;
        is_ready(&sites, "east").await.map(|()| Outcome::default())
    })
}

/// Follows all changes, and continues at another member after an end, as etcd's clients do. Fails at a gap.
async fn watch(clients: Vec<EtcdClient>, seen: Arc<Mutex<i64>>) -> Result<()> {
    let last = || *seen.lock().unwrap_or_else(PoisonError::into_inner);
    for client in clients.iter().cycle() {
        let mut changes = client.changes(last() + 1).await;
        while let Ok(changes) = &mut changes
            && let Ok(message) = changes.next().await
        {
            let WatchMessage::Events { events, .. } = message else {
                ensure!(!matches!(message, WatchMessage::Compacted(_)), "the watch has to list again");
                break;
            };
            for event in events {
                ensure!(
                    (0..=1).contains(&(event.mod_revision - last())),
                    "{} follows {}",
                    event.mod_revision,
                    last()
                );
                *seen.lock().unwrap_or_else(PoisonError::into_inner) = event.mod_revision;
            }
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Ok(())
}

fn switchover(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &SITES, |sites| async move {
        sites.stretch()?.set_rtt("east", "west", Duration::from_millis(150));
        let spec = sites.spec(&CLUSTERS, &[]);
        let federation = TestFederation::with_spec(sites, &spec, &["east"; 3]).await?;
        let mut clients = Vec::new();
        for (site, ordinal) in SITES.into_iter().flat_map(|site| [(site, 0), (site, 1), (site, 2)]) {
            clients.push(federation.site(site)?.client_of(ordinal).await?);
        }
        federation.writer.go_to(clients.clone());
        let (seen, mut watching) = (Arc::new(Mutex::new(1)), JoinSet::new());
        watching.spawn(watch(clients, Arc::clone(&seen)));
        for (old, new) in [("east", "west"), ("west", "east")] {
            is_ready(&federation, new).await?;
            let clock = Clock::start();
            for site in SITES {
                promote(&federation, site, &["--to", new]).await?;
            }
            // On the way back both agents are killed whenever the members have changed.
            let is_done = |now: &Statuses| {
                now.values()
                    .any(|status| status.members.len() == 3 && status.members.iter().all(|m| m.site == new))
            };
            while new == "east" && !is_done(&federation.watch.statuses()) {
                let steps = federation.steps().len();
                federation
                    .until("the next step", |now| is_done(now) || federation.steps().len() > steps)
                    .await?;
                federation.kill_agents(&SITES).await?;
                federation.start_all().await?;
            }
            federation.settled(&[new; 3]).await?;
            println!("the move to {new}: {:?}", clock.elapsed());
            is_ready(&federation, old).await?;
        }
        let revision = federation.voters().await?.first().context("no voter")?.barrier().await?;
        let has_all = || {
            ensure!(watching.try_join_next().transpose()?.transpose()?.is_none(), "the watch has ended");
            Ok((*seen.lock().unwrap_or_else(PoisonError::into_inner) >= revision).then_some(()))
        };
        federation.wait_for("all changes in the watch", has_all).await?;
        federation.end(&["east"; 3], 0..).await
    })
}

/// The times of writes are printed, in turn with the role and with a site that only keeps backups.
fn lifecycle(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &SITES, |sites| async move {
        // A far site without the role would change the timers.
        const TIMERS: &str = "etcd: {heartbeatMs: 100, electionMs: 1000}";
        begin(&sites, &[TIMERS], 3).await?;
        let (client, mut times) = (sites.client("east").await?, [Vec::new(), Vec::new()]);
        let has_tail = || Ok::<_, anyhow::Error>(backup_folder(sites.site("west")?).join("tail").exists());
        for (west, at) in [("west, members: 0", 0), (CLUSTERS[1], 1)].repeat(4) {
            sites.apply(&sites.spec(&["east", west], &[TIMERS]))?;
            sites
                .wait_for("the tail to follow the role", || Ok((has_tail()? == (at == 1)).then_some(())))
                .await?;
            let mut pace = tokio::time::interval(Duration::from_millis(5));
            for _ in 0..1_000 {
                pace.tick().await;
                let clock = Clock::start();
                client.put("timed", "value").await?;
                times[at].push(clock.elapsed());
            }
        }
        let [without, with] = times.map(|mut all| {
            all.sort();
            (all[all.len() / 2], all.iter().sum::<Duration>() / 4_000)
        });
        println!("median and mean of a write: {without:?} without a tail, {with:?} with one");

        is_ready(&sites, "west").await?;
        let stopped = |now: &Statuses| now.get("east")?.hibernated.clone();
        sites.apply(&sites.spec(&CLUSTERS, &[TIMERS, "hibernate: true"]))?;
        sites.until("the seal", |now| stopped(now).is_some_and(|found| found.sealed)).await?;
        sites.kill_agents(&["west"]).await?;
        sites
            .until("no seal without the standby", |now| stopped(now).is_some_and(|found| !found.sealed))
            .await?;
        sites.start("west").await?;
        sites.apply(&sites.spec(&CLUSTERS, &[TIMERS]))?;
        is_ready(&sites, "west").await.map(|()| Outcome::default())
    })
}
