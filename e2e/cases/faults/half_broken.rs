//! Something neither works nor is dead: quorate uses what still works, and names what does not (rules I27 and I28).

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use quorate_core::condition::{ConditionType, Status};
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use quorate_harness::federation::{ELECTION, TestFederation};
use quorate_harness::net::Traffic;
use quorate_harness::process::{Kind, Process, log_file};
use quorate_harness::sites::{FOUR, Sites, THREE, on_sites};
use quorate_harness::slow_disk::SlowDisk;
use rustix::process::Signal;

use crate::support::operator::{OFTEN, copy, eventually, quorate};

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Operations],
    &[
        Case::new("the_agent_of_the_leader_is_frozen", frozen_agent).gate(&[Minor::V3_6]),
        Case::new("a_leader_whose_disk_hangs_is_restarted", stuck_leader).gate(&[Minor::V3_7]),
        Case::new("new_agents_restart_a_frozen_majority", frozen_majority).on(&[Minor::V3_6]),
        Case::new("an_agent_that_starts_beside_frozen_ones_knows_its_etcd", start_beside_frozen)
            .on(&[Minor::V3_6]),
        Case::new("a_frozen_supervisor_is_named", frozen_supervisor).on(&[Minor::V3_6]),
        Case::new("a_member_that_starts_slowly_is_not_restarted", slow_start).on(&[Minor::V3_6]),
        Case::new("the_leader_leaves_a_slow_disk_unless_all_are_slow", slow_disks),
        Case::new("a_link_loses_large_packets", large_packets).on(&[Minor::V3_6]),
        Case::new("a_site_gets_no_new_connections", no_new_connections).on(&[Minor::V3_6]),
        Case::new("a_recovered_voter_grows_beside_a_silent_site", silent_site).on(&[Minor::V3_6]),
        Case::new("the_leader_has_no_inode", no_inodes).on(&[Minor::V3_6]),
        Case::new("kills_are_counted_and_explained", kills).on(&[Minor::V3_5]).gate(&[Minor::V3_5]),
        Case::new("a_copy_of_a_machine_is_refused", copied).on(&[Minor::V3_6]).gate(&[Minor::V3_6]),
    ],
);

const SLOW: Duration = Duration::from_millis(400);

/// Everything that a command prints.
async fn printed(sites: &Sites, site: &str, args: &[&str]) -> Result<String> {
    let output = quorate(sites, site, args).await?;
    let text = String::from_utf8([output.stdout, output.stderr].concat())?;
    Ok(text.split_whitespace().collect::<Vec<_>>().join(" "))
}

async fn prints(sites: &Sites, site: &str, args: &[&str], words: &[&str]) -> Result<()> {
    eventually(async || {
        let text = printed(sites, site, args).await?;
        ensure!(words.iter().all(|word| text.contains(word)), "{words:?} are not in: {text}");
        Ok(())
    })
    .await
}

async fn until_at(sites: &Sites, site: &str, what: &str, good: impl Fn(&Status) -> bool) -> Result<()> {
    sites.until(what, |now| now.get(site).is_some_and(&good)).await.map(drop)
}

fn took_over(status: &Status, reason: &str) -> bool {
    status.leadership.iter().filter_map(|one| one.changes.last()).any(|change| change.reason == reason)
}

/// Waits until each of some sites writes, and prints how long that has taken.
async fn all_write(sites: &Sites, writers: &[&str], since: Duration) -> Result<()> {
    for site in writers {
        let client = sites.client(site).await?;
        eventually(async || Ok(client.with_deadline(Duration::from_secs(1)).put("everywhere", "").await?))
            .await?;
    }
    eprintln!("{writers:?} write within 1 s after {:?}", sites.now().saturating_sub(since));
    Ok(())
}

/// Waits until a site holds a backup of what is written now.
async fn is_saved_at(sites: &Sites, site: &str) -> Result<()> {
    let revision = sites.client(site).await?.barrier().await?.cast_unsigned();
    let holds = |status: &Status| {
        status.backup.revision >= Some(revision) && status.backup.sites.iter().any(|at| at == site)
    };
    until_at(sites, site, "a backup of what is written", holds).await
}

fn start_beside_frozen(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        sites.bootstrap(&sites.spec(&THREE, &[]), &THREE).await?;
        let others: Vec<_> =
            ["west", "north"].iter().flat_map(|site| sites.mesh.run.of(site, Kind::Agent)).collect();
        for agent in &others {
            agent.signal(Signal::STOP);
        }
        sites.kill_agents(&["east"]).await?;
        sites.start("east").await?;
        let first = printed(&sites, "east", &["status"]).await?;
        ensure!(first.contains("demo/main") && !first.contains("NOT BOOTSTRAPPED"), "{first}");
        for agent in &others {
            agent.signal(Signal::CONT);
        }
        sites.settled(&THREE).await?;
        Ok(Outcome::default())
    })
}

fn frozen_agent(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let spec = sites.spec(&THREE, &[OFTEN]);
        let federation = TestFederation::with_spec(sites, &spec, &THREE).await?;
        let [leader, other, _] = federation.leader_and_followers().await?;
        is_saved_at(&federation, &other).await?;
        let agent = federation.mesh.run.of(&leader, Kind::Agent).pop().context("no agent")?;
        federation.watch.from_now();
        agent.signal(Signal::STOP);
        let begun = federation.now();
        let headline = format!("the etcd has a quorum, and the agent of {leader} does not answer");
        prints(&federation, &other, &["status"], &[&headline]).await?;
        let refused = quorate(&federation, &other, &["recover", "main", "--dry-run"]).await?;
        ensure!(!refused.status.success(), "a recovery is offered: {refused:?}");
        is_saved_at(&federation, &other).await?;
        eprintln!("the next backup is there after {:?}", federation.now().saturating_sub(begun));
        until_at(&federation, &other, "a leader with an agent", |status| took_over(status, "Agent")).await?;
        ensure!(!federation.watch.has_reported(&["QuorumLost"]), "{:?}", federation.watch.messages());
        agent.signal(Signal::CONT);
        is_saved_at(&federation, &leader).await?;
        for site in THREE {
            federation.verify_backups(site, 1).await?;
        }
        federation.end(&THREE, 0..).await
    })
}

fn stuck_leader(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        let (leader, members, etcds) = (federation.leader().await?, federation.members(), federation.etcds());
        let etcd = federation.etcd_at(&leader).await?;
        let (hangs, begun) = (SlowDisk::of(&etcd, Duration::from_mins(10))?, federation.now());
        let others: Vec<_> = THREE.into_iter().filter(|site| *site != leader).collect();
        until_at(&federation, others[0], "another leader", |status| {
            status.executor.as_ref().is_some_and(|site| *site != leader)
        })
        .await?;
        all_write(&federation, &others, begun).await?;
        // Like a device that hangs, strace keeps a killed process from ending.
        federation.reported(&["HostFault", "was killed and does not end"]).await?;
        drop(hangs);
        let is_new = || Ok(federation.etcds_at(&leader).iter().any(|now| now.pid != etcd.pid).then_some(()));
        federation.wait_for("another etcd at the site of the leader", is_new).await?;
        prints(&federation, &leader, &["status"], &["RESTARTS", "it was stuck"]).await?;
        let kept = federation.etcds().iter().filter(|etcd| etcds.contains(etcd)).count();
        ensure!(kept == 2 && federation.members() == members, "more was restarted, or something replaced");
        federation.end_after_outage(&THREE, 0, ELECTION..).await
    })
}

fn frozen_majority(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        let [leader, one, other] = federation.leader_and_followers().await?;
        let mut frozen = Vec::new();
        for site in [&one, &other] {
            federation.kill(site, Kind::Agent).await?;
            frozen.push(federation.etcd_at(site).await?);
        }
        for etcd in &frozen {
            etcd.signal(Signal::STOP);
        }
        for site in [&one, &other] {
            federation.start(site).await?;
        }
        let runs = |etcd: &&Process| federation.etcds().iter().any(|(_, pid)| *pid == etcd.pid);
        let is_replaced = || Ok((frozen.iter().filter(runs).count() < 2).then_some(()));
        federation.wait_for("the restart of a frozen etcd", is_replaced).await?;
        all_write(&federation, &[&leader], federation.now()).await?;
        for etcd in frozen.iter().filter(runs) {
            etcd.signal(Signal::CONT);
        }
        // Nobody leads while the majority is frozen.
        federation.end_after_outage(&THREE, 0, -2..).await
    })
}

fn frozen_supervisor(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        let [leader, site, _] = federation.leader_and_followers().await?;
        federation.mesh.run.of(&site, Kind::Member).pop().context("no supervisor")?.signal(Signal::STOP);
        prints(
            &federation,
            &leader,
            &["status"],
            &["HostFault", "its supervisor does not; kill that process"],
        )
        .await?;
        federation.kill(&site, Kind::Member).await?;
        federation.end(&THREE, 0..).await
    })
}

/// A process that is suspended before it answers stands for one that reads a large database. It has led before.
fn slow_start(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &["east"], |sites| async move {
        sites.bootstrap(&sites.one_voter_each(&["east"]), &["east"]).await?;
        sites.kill("east", Kind::Etcd).await?;
        let etcd = sites.etcd_at("east").await?;
        etcd.signal(Signal::STOP);
        tokio::time::sleep(Duration::from_secs(35)).await;
        ensure!(sites.etcd_at("east").await?.pid == etcd.pid, "it was restarted");
        etcd.signal(Signal::CONT);
        sites.settled(&["east"]).await.map(|_| Outcome::default())
    })
}

fn slow_disks(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        let (leader, term) = (federation.leader().await?, federation.term().await?);
        let mut disks = Vec::new();
        for site in THREE {
            disks.push(SlowDisk::of(&federation.etcd_at(site).await?, SLOW / 2)?);
        }
        tokio::time::sleep(Duration::from_secs(70)).await;
        ensure!(federation.term().await? == term, "the leader has changed among equally slow disks");
        ensure!(federation.watch.statuses().values().flat_map(|status| &status.members).all(|m| !m.slow));
        disks.clear();
        // The measurements of before have to be replaced, or the time below would be too short.
        tokio::time::sleep(Duration::from_secs(22)).await;
        disks.push(SlowDisk::of(&federation.etcd_at(&leader).await?, SLOW)?);
        let begun = federation.now();
        let moved =
            federation.until_executor("a leader with a faster disk", |status| took_over(status, "Disk"));
        let seen =
            || federation.watch.statuses().values().map(|one| one.leadership.clone()).collect::<Vec<_>>();
        moved.await.with_context(|| format!("the leadership: {:?}", seen()))?;
        let others: Vec<_> = THREE.into_iter().filter(|site| *site != leader).collect();
        all_write(&federation, &others, begun).await?;
        federation.client(&leader).await?.with_deadline(Duration::from_secs(5)).put("slow", "").await?;
        eprintln!("the slow site writes after {:?}", federation.now().saturating_sub(begun));
        // With such syncs a follower of 3.5 needs more than a second for every write. Its clients use the order of the endpoints.
        if minor != Minor::V3_5 {
            all_write(&federation, &THREE, begun).await?;
        }
        prints(
            &federation,
            &leader,
            &["status"],
            &["MemberSlow", &format!("at site {leader} is slow"), "(slow disk)"],
        )
        .await?;
        let address = federation.site(&leader)?.address.to_string();
        let is_last = |status: &Status| status.endpoints.last().is_some_and(|last| last.contains(&address));
        federation.until("the slow member to be the last endpoint", |now| now.values().all(is_last)).await?;
        disks.clear();
        federation.end(&THREE, ELECTION..).await
    })
}

/// Heartbeats pass, and so would small probes.
fn large_packets(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        let [leader, follower, third] = federation.leader_and_followers().await?;
        federation.net()?.cut(&leader, &follower, Traffic::Large)?;
        until_at(&federation, &third, "a leader that reaches all", |status| took_over(status, "Reach"))
            .await?;
        federation.client(&follower).await?.put("large", vec![7; 100_000]).await?;
        prints(&federation, &leader, &["doctor"], &["large packets are lost"]).await?;
        federation.net()?.heal()?;
        federation.end(&THREE, 0..).await
    })
}

fn no_new_connections(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        federation.net()?.isolate("west", Traffic::New)?;
        prints(&federation, "east", &["doctor"], &["firewalls that drop packets"]).await?;
        prints(&federation, "east", &["status"], &["LinkUnreliable", "old connections work, and new ones"])
            .await?;
        let text = printed(&federation, "east", &["status"]).await?;
        ensure!(!text.contains("lostMembers"), "{text}");
        federation.net()?.heal()?;
        federation.until("no warning", |now| now.values().all(|status| status.warnings.is_empty())).await?;
        federation.end(&THREE, 0..).await
    })
}

fn silent_site(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &["east", "west"], |sites| async move {
        let first = sites.spec(&["east, members: 1", "west, members: 0"], &["allowSingleVoter: true"]);
        sites.bootstrap(&first, &["east"]).await?;
        sites.save_now("east").await?;
        sites.net()?.isolate("east", Traffic::All)?;
        sites.kill_site("east").await?;
        sites.expect_another_cluster();
        let second = sites.spec(&["east, members: 0", "west, members: 3"], &[]);
        sites.site("west")?.apply("main", &second)?;
        eventually(async || {
            let output =
                quorate(&sites, "west", &["recover", "--lost-site", "east", "--yes", "--wait=false"]).await?;
            ensure!(output.status.success(), "{output:?}");
            Ok(())
        })
        .await?;
        until_at(&sites, "west", "three voters", |status| status.arithmetic.alive == 3).await?;
        Ok(Outcome::default())
    })
}

/// A state folder with few inodes.
struct Disk(PathBuf);

impl Disk {
    fn under(sites: &Sites, site: &str) -> Result<Self> {
        let (disk, aside) = (Self(sites.site(site)?.state()), sites.folder().join("aside"));
        copy(&disk.0, &aside)?;
        let options = ["-t", "tmpfs", "-o", "size=1g,nr_inodes=1500,mode=700", "quorate-test"];
        ensure!(Command::new("mount").args(options).arg(&disk.0).status()?.success());
        ensure!(Command::new("cp").arg("-a").arg(aside.join(".")).arg(&disk.0).status()?.success());
        Ok(disk)
    }

    fn use_up(&self) {
        let free = |number: &u32| std::fs::File::create(self.0.join(format!("junk/{number}"))).is_ok();
        (0..10_000).take_while(free).for_each(drop);
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(&self.0).status();
    }
}

fn no_inodes(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let (disk, spec) = (sites.keep(Disk::under(&sites, "east")?), sites.spec(&THREE, &[OFTEN]));
        let federation = TestFederation::with_spec(sites, &spec, &THREE).await?;
        ensure!(federation.leader().await? == "east", "the seed does not lead");
        is_saved_at(&federation, "west").await?;
        std::fs::create_dir(disk.0.join("junk"))?;
        disk.use_up();
        prints(&federation, "west", &["status"], &["HostLimit", "inodes"]).await?;
        disk.use_up();
        is_saved_at(&federation, "west").await?;
        federation.kill_site("east").await?;
        federation.watch.from_now();
        federation.start("east").await?;
        prints(&federation, "east", &["doctor"], &["inodes are free"]).await?;
        federation.reported(&["west:", "DiskFull", "inode"]).await?;
        ensure!(!federation.watch.has_reported(&["PortInUse"]), "{:?}", federation.watch.messages());
        std::fs::remove_dir_all(disk.0.join("junk"))?;
        until_at(&federation, "east", "BackupReady", |status| status.holds(ConditionType::BackupReady))
            .await?;
        federation.end_after_outage(&THREE, 0, ELECTION..).await
    })
}

fn kills(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &THREE, |sites| async move {
        let federation = TestFederation::three(sites).await?;
        let [leader, site, _] = federation.leader_and_followers().await?;
        let restarts = |status: &Status| {
            let own = status.members.iter().find(|m| m.site == site && m.state == "alive")?;
            Some(own.restarts.as_ref().map_or(0, |restarts| restarts.count))
        };
        let status = federation.until_executor("the member", |status| restarts(status).is_some()).await?;
        let before = restarts(&status).context("no member")?;
        // The count outlives a supervisor, as that of a pod.
        for (count, kind) in (before + 1..).zip([Kind::Etcd, Kind::Member, Kind::Etcd]) {
            federation.kill(&site, kind).await?;
            let counted = |status: &Status| restarts(status) == Some(count);
            until_at(&federation, &leader, "the member to be back, and counted", counted).await?;
        }
        for command in ["status", "doctor"] {
            prints(&federation, &leader, &[command], &["EtcdRestarts", "signal 9", "memory"]).await?;
        }
        federation.end(&THREE, 0..).await
    })
}

/// The copy has the files of west and the address of south, and nobody dials it.
fn copied(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &FOUR, |sites| async move {
        let spec = sites.one_voter_each(&THREE);
        sites.apply(&spec)?;
        for site in THREE {
            sites.start(site).await?;
        }
        sites.settled(&THREE).await?;
        let (west, south, folder) = (sites.site("west")?, sites.site("south")?, sites.folder().join("copy"));
        let running = sites.mesh.run.processes();
        let send = |signal| running.iter().for_each(|process| process.signal(signal));
        send(Signal::STOP);
        let taken = copy(&west.folder, &folder);
        send(Signal::CONT);
        taken?;
        let (config, addresses) =
            (folder.join("copy.yaml"), [west.address, south.address].map(|one| one.to_string()));
        let text = std::fs::read_to_string(west.config())?
            .replace(&format!("address: {}", addresses[0]), &format!("address: {}", addresses[1]));
        std::fs::write(
            &config,
            text.replace(&west.folder.display().to_string(), &folder.display().to_string()),
        )?;
        sites.settled(&THREE).await?;
        let (etcds, log) = (sites.etcds(), log_file(&folder.join("copy.log"))?);
        let mut agent = sites.mesh.spawn_other("copy", west, south.network.as_deref(), sites.mesh.binary());
        agent.args(["agent", "--config"]).arg(&config).stdout(log.try_clone()?).stderr(log).spawn()?;
        sites.watch.from_now();
        prints(&sites, "east", &["status"], &["DuplicateAgent", &addresses[0], &addresses[1]]).await?;
        let is_logged =
            || Ok(std::fs::read_to_string(folder.join("copy.log"))?.contains("starts nothing").then_some(()));
        sites.wait_for("the copy to say that it is refused", is_logged).await?;
        tokio::time::sleep(quorate_harness::sites::QUIET).await;
        ensure!(
            sites.mesh.run.of("copy", Kind::Member).is_empty() && sites.etcds() == etcds,
            "something was started"
        );
        ensure!(!sites.watch.has_reported(&["AllMembersReady=False"]), "{:?}", sites.watch.messages());
        sites.mesh.run.kill("copy", Kind::Agent);
        sites.until("no warning", |now| now.values().all(|status| status.warnings.is_empty())).await?;
        Ok(Outcome::default())
    })
}
