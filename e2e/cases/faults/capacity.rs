//! Scenarios with full databases, alarms, silent corruption and the loss of a quorum.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use quorate_harness::net::Traffic;
use quorate_harness::process::Kind;
use quorate_harness::sites::{FOUR, QUIET, THREE, UP, on_sites};
use quorate_link::etcd::Refused;
use quorate_link::pki::Root;
use serde_json::json;
use tokio::process::Command;

use quorate_harness::federation::TestFederation;

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Scenarios],
    &[
        Case::new("s53_no_space_freezes_the_membership", |minor| s53(minor, true)),
        Case::new("s53_no_space_repaired", |minor| s53(minor, false)),
        Case::new("s54_defragmentation_blocks", s54),
        Case::new("no_space_alarm_of_a_removed_member", left_behind),
        Case::new("s55_silent_inconsistency", s55),
        Case::new("s58_quorum_lost_and_a_minority_left", s58),
    ],
);

/// The exit code of a wait that has timed out.
const TIMEOUT: i32 = 5;

/// The sites after south has replaced west.
const SWAPPED: [&str; 3] = ["east", "north", "south"];

/// S53: the database is full. etcd would still change its membership; quorate does not until an operator frees space.
fn s53(minor: Minor, by_hand: bool) -> Result<Outcome> {
    on_sites(minor, &FOUR, |sites| async move {
        let quota = "etcd: {quotaBytes: 16777216}";
        let spec = |clusters: &[&str]| {
            sites.spec(clusters, &["members: 3", quota, "maintenance: {defragmentation: \"Off\"}"])
        };
        let (three, swapped) = (spec(&THREE), spec(&SWAPPED));
        let federation = TestFederation::with_spec(std::sync::Arc::clone(&sites), &three, &THREE).await?;
        let leader = federation.leader().await?;
        let client = federation.client(&leader).await?;
        let mut full = None;
        for number in 0..200 {
            if let Err(error) = client.put(&format!("big/{number}"), vec![b'x'; 1_000_000]).await {
                full = Some(error);
                break;
            }
        }
        let full = full.context("200 MB fit into 16")?;
        ensure!(full.refused() == Some(Refused::NoSpace), "{full}");
        let before = federation.observer.calls().await;
        federation.watch.from_now();
        federation.apply(&swapped)?;
        federation.reported(&["Frozen=True AlarmActive", "I13 AlarmActive", "has the alarm NOSPACE"]).await?;
        federation.observer.stays_untouched(&before, QUIET).await?;
        // An operator frees space: deletes keys, compacts, and defragments each member in turn.
        let deleted = federation.ctl(&leader, &["del", "--prefix", "big/"]).await?;
        ensure!(deleted.trim().parse::<u32>()? > 0, "nothing was deleted");
        if by_hand {
            let revision = client.status().await?.header.revision.to_string();
            federation.ctl(&leader, &["compact", "--physical", &revision]).await?;
            for site in THREE.iter().filter(|site| **site != leader).copied().chain([leader.as_str()]) {
                federation.ctl(site, &["defrag"]).await?;
            }
            federation.ctl(&leader, &["alarm", "disarm"]).await?;
        } else {
            reclaim(&federation, &leader, "300", 0).await?;
        }
        federation.settled(&SWAPPED).await?;
        federation.writes().await?;
        federation.end(&SWAPPED, 0..).await
    })
}

/// Runs `quorate space --reclaim`, and checks its exit code.
async fn reclaim(federation: &TestFederation, site: &str, timeout: &str, code: i32) -> Result<()> {
    let site = federation.site(site)?;
    let mut command = federation.mesh.command(site);
    command.args(["space", "main", "--reclaim", "--timeout", timeout, "--state-dir"]).arg(site.state());
    let output = Command::from(command).output().await?;
    ensure!(output.status.code() == Some(code), "{output:?}");
    Ok(())
}

/// S54: a defragmentation takes a voter away, so none begins while another one is down. `make day2` measures the gaps.
fn s54(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        let [leader, down, _] = federation.leader_and_followers().await?;
        federation.mesh.run.kill_site(&down)?;
        federation.gone(&down, &[Kind::Agent, Kind::Member, Kind::Etcd], UP).await?;
        let etcds = federation.etcds();
        reclaim(&federation, &leader, "15", TIMEOUT).await?;
        ensure!(federation.etcds() == etcds, "an etcd was restarted");
        federation.mesh.start(federation.site(&down)?)?;
        federation.mesh.up(federation.site(&down)?, UP).await?;
        federation.settled(&THREE).await?;
        reclaim(&federation, &leader, "300", 0).await?;
        federation.settled(&THREE).await?;
        federation.writes().await?;
        federation.end(&THREE, 0..).await
    })
}

/// Every member reports every alarm, and etcd keeps one after its member is removed. quorate names the member that has
/// it when it refuses a change. That member may be removed once it is dead, and then its alarm is disarmed.
fn left_behind(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &FOUR, |sites| async move {
        let (three, swapped) = (sites.spec(&THREE, &["members: 3"]), sites.spec(&SWAPPED, &["members: 3"]));
        let federation = TestFederation::with_spec(sites, &three, &THREE).await?;
        let [leader, site, _] = federation.leader_and_followers().await?;
        let id = federation.member(&site)?;
        federation.saved().await?;
        federation.watch.from_now();
        no_space(&federation, &leader, &id).await?;
        let refused = federation.client(&leader).await?.put("key", "value").await.err();
        ensure!(refused.and_then(|error| error.refused()) == Some(Refused::NoSpace), "writes are accepted");
        federation.apply(&swapped)?;
        federation.reported(&["I13 AlarmActive", &format!("member {id} at site {site}")]).await?;
        federation.apply(&three)?;
        federation.wipe(&site)?;
        federation.replaced(&site, &id, &THREE).await?;
        federation.writes().await?;
        federation.end(&THREE, 0..).await
    })
}

/// Raises NOSPACE for one member, as that member does when its database is full. etcdctl has no command for it.
async fn no_space(federation: &TestFederation, through: &str, member: &str) -> Result<()> {
    let (site, member) = (federation.site(through)?, u64::from_str_radix(member, 16)?);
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
    on_sites(minor, &FOUR, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        for _ in 0..30 {
            federation.writes().await?;
        }
        let [leader, site, other] = federation.leader_and_followers().await?;
        let id = federation.member(&site)?;
        let data = federation.volume(&site)?.join("data");
        // etcd commits to its database file ten times a second.
        tokio::time::sleep(Duration::from_secs(1)).await;
        federation.kill_site(&site).await?;
        ensure!(damage(&data.join("member/snap/db"))? > 0, "nothing to damage");
        federation.watch.from_now();
        federation.start(&site).await?;
        federation.etcd_at(&site).await?;
        // Until its first snapshot, etcd 3.5 learns its peers only from the log, which it replays after that check.
        if minor != Minor::V3_5 {
            federation
                .wait_for("etcd's own check at the start", || {
                    let reported = |words| federation.observer.etcd_logged(words);
                    Ok((reported("found different hash values") || reported("data inconsistency"))
                        .then_some(()))
                })
                .await?;
        }
        federation.writes().await?;
        ensure!(federation.member(&site)? == id, "it was replaced");
        // The same while no peer can be asked: the member serves, with different data.
        federation.kill_site(&site).await?;
        federation.net()?.isolate(&site, Traffic::Peer)?;
        federation.start(&site).await?;
        federation.serves(&site).await?;
        federation.net()?.heal()?;
        federation.until_executor("all to be alive", |status| status.arithmetic.alive == 3).await?;
        // The agent of a new leader compares the voters before it changes anything.
        let before = federation.observer.calls().await;
        federation.move_leader(&leader, &other).await?;
        federation.apply_voters(&[&leader, &other, "south"])?;
        federation.reported(&["DivergentData=True", &id, &site]).await?;
        federation.writes().await?;
        federation.observer.untouched_since(&before).await?;
        // The operator deletes the directory: now the member's data are lost, and it may be replaced.
        federation.wipe(&site)?;
        let desired = [leader.as_str(), other.as_str(), "south"];
        federation.settled(&desired).await?;
        ensure!(!federation.members().contains(&id), "{id} is still listed");
        federation.end(&desired, 0..).await
    })
}

/// S58 without a restore: two of three sites are lost. The last one does not continue alone, whichever of its processes
/// are restarted, and the two return to the same cluster.
fn s58(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        let [first, survivor, second] = federation.leader_and_followers().await?;
        let (members, before) = (federation.members(), federation.observer.calls().await);
        federation.kill_site(&first).await?;
        federation.kill_site(&second).await?;
        federation.watch.from_now();
        federation.reported(&[&format!("{survivor}: Quorate=False QuorumLost"), "quorum 2"]).await?;
        federation.kill(&survivor, Kind::Etcd).await?;
        federation.etcd_at(&survivor).await?;
        federation.kill(&survivor, Kind::Agent).await?;
        federation.start(&survivor).await?;
        federation.reported(&[&format!("{survivor}: "), "I11 QuorumLost"]).await?;
        let acknowledged = federation.writer.acknowledged();
        federation.observer.stays_untouched(&before, QUIET).await?;
        ensure!(federation.writer.acknowledged() == acknowledged, "one of three acknowledges writes");
        federation.start(&first).await?;
        federation.start(&second).await?;
        federation.settled(&THREE).await?;
        ensure!(federation.members() == members, "members were replaced");
        // Every case checks each command line for --force-new-cluster, and the cluster ids.
        federation.end_after_outage(&THREE, -1, -2..).await
    })
}
