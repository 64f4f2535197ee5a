//! D. Capacity, alarms, corruption; E. the loss of a quorum.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use quorate_demo::process::Kind;
use quorate_e2e::field::UP;
use quorate_e2e::net::Traffic;
use quorate_e2e::suite::{ALL, Case, Minor, Outcome, on_sites};
use quorate_link::etcd::Refused;
use quorate_link::pki::Root;
use serde_json::json;
use tokio::process::Command;

use crate::stage::{FOUR, QUIET, Stage, THREE};

pub(crate) const CASES: &[Case] = &[
    Case {
        name: "s53_no_space_freezes_the_membership",
        minors: ALL,
        short: None,
        run: |minor| s53(minor, true),
    },
    Case { name: "s53_no_space_repaired", minors: ALL, short: None, run: |minor| s53(minor, false) },
    Case { name: "s54_defragmentation_blocks", minors: ALL, short: None, run: s54 },
    Case { name: "no_space_alarm_of_a_removed_member", minors: ALL, short: None, run: left_behind },
    Case { name: "s55_silent_inconsistency", minors: ALL, short: None, run: s55 },
    Case { name: "s58_quorum_lost_and_a_minority_left", minors: ALL, short: None, run: s58 },
];

/// The exit code of a wait that has timed out.
const TIMEOUT: i32 = 5;

/// The sites after south has replaced west.
const SWAPPED: [&str; 3] = ["east", "north", "south"];

/// S53: the database is full. etcd would still change its membership; quorate does not until an operator frees space.
fn s53(minor: Minor, by_hand: bool) -> Result<Outcome> {
    on_sites(minor, &FOUR, &[], |field| async move {
        let quota = "etcd: {quotaBytes: 16777216}";
        let spec = |clusters: &[&str]| {
            field.spec(clusters, &["members: 3", quota, "maintenance: {defragmentation: \"Off\"}"])
        };
        let (three, swapped) = (spec(&THREE), spec(&SWAPPED));
        let stage = Stage::with(std::sync::Arc::clone(&field), &three, 3).await?;
        let leader = stage.field.leader().await?;
        let client = stage.client(&leader).await?;
        let mut full = None;
        for number in 0..200 {
            if let Err(error) = client.put(&format!("big/{number}"), vec![b'x'; 1_000_000]).await {
                full = Some(error);
                break;
            }
        }
        let full = full.context("200 MB fit into 16")?;
        ensure!(full.refused() == Some(Refused::NoSpace), "{full}");
        let before = stage.witness.calls().await;
        stage.field.watch.from_now();
        stage.field.apply(&swapped)?;
        stage.said(&["Frozen=True AlarmActive", "I13 AlarmActive", "has an alarm"]).await?;
        stage.witness.stays_untouched(&before, QUIET).await?;
        // An operator frees space: deletes keys, compacts, and defragments each member in turn.
        let deleted = stage.ctl(&leader, &["del", "--prefix", "big/"]).await?;
        ensure!(deleted.trim().parse::<u32>()? > 0, "nothing was deleted");
        if by_hand {
            let revision = client.status().await?.header.revision.to_string();
            stage.ctl(&leader, &["compact", "--physical", &revision]).await?;
            for site in THREE.iter().filter(|site| **site != leader).copied().chain([leader.as_str()]) {
                stage.ctl(site, &["defrag"]).await?;
            }
            stage.ctl(&leader, &["alarm", "disarm"]).await?;
        } else {
            reclaim(&stage, &leader, "300", 0).await?;
        }
        stage.settled(&SWAPPED).await?;
        stage.writes().await?;
        stage.end(&SWAPPED, 0).await
    })
}

/// Runs `quorate space --reclaim`, and checks its exit code.
async fn reclaim(stage: &Stage, site: &str, timeout: &str, code: i32) -> Result<()> {
    let site = stage.field.site(site)?;
    let mut command = stage.field.mesh.command(site);
    command.args(["space", "main", "--reclaim", "--timeout", timeout, "--state-dir"]).arg(site.state());
    let output = Command::from(command).output().await?;
    ensure!(output.status.code() == Some(code), "{output:?}");
    Ok(())
}

/// S54: a defragmentation takes a voter away, so none begins while another one is down. `make day2` measures the gaps.
fn s54(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, &[], |field| async move {
        let stage = Stage::raise(field, &THREE).await?;
        let [leader, down, _] = stage.cast().await?;
        stage.field.mesh.run.kill_site(&down)?;
        stage.field.gone(&down, &[Kind::Agent, Kind::Member, Kind::Etcd], UP).await?;
        let etcds = stage.field.etcds();
        reclaim(&stage, &leader, "15", TIMEOUT).await?;
        ensure!(stage.field.etcds() == etcds, "an etcd was restarted");
        stage.field.mesh.start(stage.field.site(&down)?)?;
        stage.field.mesh.up(stage.field.site(&down)?, UP).await?;
        stage.settled(&THREE).await?;
        reclaim(&stage, &leader, "300", 0).await?;
        stage.settled(&THREE).await?;
        stage.writes().await?;
        stage.end(&THREE, 0).await
    })
}

/// Every member reports every alarm, and etcd keeps one after its member is removed. quorate names the member that has
/// it, and disarms it once that member is replaced.
fn left_behind(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, &[], |field| async move {
        let stage = Stage::raise(field, &THREE).await?;
        let [leader, site, _] = stage.cast().await?;
        let id = stage.member(&site)?;
        stage.saved().await?;
        stage.field.watch.from_now();
        no_space(&stage, &leader, &id).await?;
        let refused = stage.client(&leader).await?.put("key", "value").await.err();
        ensure!(refused.and_then(|error| error.refused()) == Some(Refused::NoSpace), "writes are accepted");
        stage.wipe(&site)?;
        stage.said(&["I13 AlarmActive", &format!("member {id} at site {site}")]).await?;
        let exception = format!("override: {{rule: I13, operation: ReplaceDead/{id}, by: test}}");
        stage.field.apply(&stage.field.spec(&THREE, &["members: 3", &exception]))?;
        stage.replaced(&site, &id, &THREE).await?;
        stage.writes().await?;
        stage.end(&THREE, 0).await
    })
}

/// Raises NOSPACE for one member, as that member does when its database is full. etcdctl has no command for it.
async fn no_space(stage: &Stage, through: &str, member: &str) -> Result<()> {
    let (site, member) = (stage.field.site(through)?, u64::from_str_radix(member, 16)?);
    let (pair, root) = (site.user_pair(), site.pki()?.root_path(Root::Client));
    let alarm = json!({"action": "ACTIVATE", "memberID": member.to_string(), "alarm": "NOSPACE"});
    let mut curl = Command::new("curl");
    curl.args([
        "--silent",
        "--show-error",
        "--fail-with-body",
        "--noproxy",
        "*",
        "--data",
        &alarm.to_string(),
    ]);
    curl.arg("--cacert").arg(root).arg("--cert").arg(pair.cert).arg("--key").arg(pair.key);
    let output = curl.arg(format!("https://{}:2379/v3/maintenance/alarm", site.address)).output().await?;
    ensure!(output.status.success(), "cannot raise the alarm: {output:?}");
    Ok(())
}

/// Changes values in the database of a stopped member, as a bad disk would. etcd's file has no checksum over them.
pub(crate) fn damage(database: &Path) -> Result<usize> {
    let (old, new) = (b"value of key 7", b"value of kEy 7");
    let mut bytes = std::fs::read(database)?;
    let places: Vec<usize> =
        bytes.windows(old.len()).enumerate().filter(|(_, window)| window == old).map(|(at, _)| at).collect();
    for at in &places {
        if let Some(place) = bytes.get_mut(*at..*at + new.len()) {
            place.copy_from_slice(new);
        }
    }
    std::fs::write(database, bytes)?;
    Ok(places.len())
}

/// S55: a member whose data differ silently. etcd's check at start-up blocks it while it can ask the others; if it
/// cannot, the agents detect the member, report it, and change nothing before it is replaced.
fn s55(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &FOUR, &[], |field| async move {
        let stage = Stage::raise(field, &THREE).await?;
        for _ in 0..30 {
            stage.writes().await?;
        }
        let [leader, site, other] = stage.cast().await?;
        let id = stage.member(&site)?;
        let data = stage.volume(&site)?.join("data");
        // etcd commits to its database file ten times a second.
        tokio::time::sleep(Duration::from_secs(1)).await;
        stage.kill(&site).await?;
        ensure!(damage(&data.join("member/snap/db"))? > 0, "nothing to damage");
        stage.field.watch.from_now();
        stage.start(&site).await?;
        stage.etcd(&site).await?;
        // Until its first snapshot, etcd 3.5 learns its peers only from the log, which it replays after that check.
        if minor != Minor::V3_5 {
            stage
                .for_a("etcd's own check at the start", || {
                    let said = |words| stage.witness.etcd_said(words);
                    Ok((said("found different hash values") || said("data inconsistency")).then_some(()))
                })
                .await?;
        }
        stage.writes().await?;
        ensure!(stage.member(&site)? == id, "it was replaced");
        // The same while no peer can be asked: the member serves, with different data.
        stage.kill(&site).await?;
        stage.field.net()?.isolate(&site, Traffic::Peer)?;
        stage.start(&site).await?;
        stage.serves(&site).await?;
        stage.field.net()?.heal()?;
        stage.executing("all to be alive", |status| status.arithmetic.alive == 3).await?;
        // The agent of a new leader compares the voters before it changes anything.
        let before = stage.witness.calls().await;
        stage.lead(&leader, &other).await?;
        stage.wish(&[&leader, &other, "south"])?;
        stage.said(&["DivergentData=True", &id, &site]).await?;
        stage.writes().await?;
        stage.witness.untouched_since(&before).await?;
        // The operator deletes the directory: now the member's data are lost, and it may be replaced.
        stage.wipe(&site)?;
        let wished = [leader.as_str(), other.as_str(), "south"];
        stage.settled(&wished).await?;
        ensure!(!stage.field.members().contains(&id), "{id} is still listed");
        stage.end(&wished, 0).await
    })
}

/// S58 without a restore: two of three sites are lost. The last one does not continue alone, whichever of its processes
/// are restarted, and the two return to the same cluster.
fn s58(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, &[], |field| async move {
        let stage = Stage::raise(field, &THREE).await?;
        let [first, survivor, second] = stage.cast().await?;
        let (members, before) = (stage.field.members(), stage.witness.calls().await);
        stage.kill(&first).await?;
        stage.kill(&second).await?;
        stage.field.watch.from_now();
        stage.said(&[&format!("{survivor}: Quorate=False QuorumLost"), "quorum 2"]).await?;
        stage.kill_all(&survivor, Kind::Etcd).await?;
        stage.etcd(&survivor).await?;
        stage.kill_all(&survivor, Kind::Agent).await?;
        stage.start(&survivor).await?;
        stage.said(&[&format!("{survivor}: "), "I11 QuorumLost"]).await?;
        let acknowledged = stage.writer.acknowledged();
        stage.witness.stays_untouched(&before, QUIET).await?;
        ensure!(stage.writer.acknowledged() == acknowledged, "one of three acknowledges writes");
        stage.start(&first).await?;
        stage.start(&second).await?;
        stage.settled(&THREE).await?;
        ensure!(stage.field.members() == members, "members were replaced");
        // `end` checks every command line for --force-new-cluster, and the cluster ids.
        stage.end(&THREE, -1).await
    })
}
