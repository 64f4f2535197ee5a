//! A restored cluster is a new one: no older member joins it, and hosts with different data do not form a cluster.

use anyhow::{Result, ensure};
use quorate_harness::case::{Cases, Minor, Suite};
use quorate_harness::page::{self, Runner};

use crate::support::lab::{Host, Lab, case, cluster};

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Reports],
    &[
        case!(an_old_member_comes_back).gate(&[Minor::V3_6]),
        case!(two_old_members_come_back),
        case!(a_member_of_an_earlier_restore_comes_back),
        case!(hosts_restore_other_revisions).gate(&[Minor::V3_6]),
        case!(hosts_restore_what_is_still_written),
        case!(hosts_restore_the_same),
        case!(hosts_restore_copies_packed_in_other_ways),
        case!(hosts_restore_a_backup_and_what_it_was_exported_to),
        case!(a_host_restores_with_etcdutl),
        case!(three_hosts_as_documented),
    ],
);

/// Waits until all hosts serve the same data. Returns how many of the writes in `words` are missing.
fn equal(lab: &Lab, hosts: &[Host], words: &[(&str, usize)]) -> Result<usize> {
    hosts.iter().try_for_each(|host| lab.serves(host))?;
    let first = &hosts[0];
    lab.until(first, || {
        let hashes: Vec<_> = hosts.iter().filter_map(|host| lab.hash(host).ok()).collect();
        hashes.len() == hosts.len() && hashes.iter().all(|hash| *hash == hashes[0])
    })?;
    let mut lost = 0;
    for host in hosts {
        for (word, count) in words {
            lost += count - usize::try_from(lab.count(host, word)?)?.min(*count);
        }
    }
    Ok(lost)
}

/// A member must not be part of the cluster of another one.
fn stays_outside(lab: &Lab, inside: &Host, outside: &Host) -> Result<()> {
    // These writes would reach every member of the cluster.
    lab.fill(inside, "inside", 20)?;
    ensure!(lab.count(inside, "inside")? == 20, "the new cluster lost writes");
    let read = lab.count(outside, "inside").unwrap_or_default();
    ensure!(read == 0, "{} has writes of the new cluster", outside.name);
    let put = lab.probe(outside, &["put", "outside", "x"])?;
    ensure!(put.code != 0, "{} takes writes", outside.name);
    Ok(())
}

fn an_old_member_comes_back(lab: &Lab) -> Result<usize> {
    old_members(lab, 2)
}

fn two_old_members_come_back(lab: &Lab) -> Result<usize> {
    old_members(lab, 1)
}

/// `new` of three hosts are restored with the original URLs. The others return with their old data.
fn old_members(lab: &Lab, new: usize) -> Result<usize> {
    let hosts = lab.three()?;
    let all = cluster(&hosts);
    lab.fill(&hosts[0], "before", 20)?;
    let file = lab.saved(&hosts[0], "s.db")?;
    lab.fill(&hosts[0], "after", 200)?;
    hosts.iter().try_for_each(|host| lab.kill(host))?;
    let (restored, old) = hosts.split_at(new);
    // A single restored host starts a cluster of its own.
    let wanted = if new == 1 { restored[0].listed() } else { all.clone() };
    for host in restored {
        std::fs::rename(lab.path(&host.name), lab.path(&format!("{}.old", host.name)))?;
        lab.restore(&file, host, &["--name", &host.name, "--initial-cluster", &wanted])?;
        lab.start(host, &[])?;
    }
    restored.iter().try_for_each(|host| lab.serves(host))?;
    for host in old {
        lab.start(host, &["--initial-cluster", &all])?;
    }
    // Two old members are a majority of the old cluster and continue it. It must have no writes of the new cluster.
    if new == 2 {
        stays_outside(lab, &restored[0], &old[0])?;
    } else {
        lab.fill(&restored[0], "inside", 20)?;
        old.iter().try_for_each(|host| lab.serves(host))?;
        ensure!(
            lab.count(&old[0], "inside")? == 0 && lab.count(&restored[0], "after")? == 0,
            "they are one cluster"
        );
    }
    equal(lab, restored, &[("before", 20), ("inside", 20)])
}

fn a_member_of_an_earlier_restore_comes_back(lab: &Lab) -> Result<usize> {
    let source = lab.one("source")?;
    lab.fill(&source, "before", 10)?;
    let file = lab.saved(&source, "s.db")?;
    let hosts = ["a", "b", "c"].map(Host::new);
    let all = cluster(&hosts);
    for round in ["first", "second"] {
        for host in &hosts[..if round == "first" { 3 } else { 2 }] {
            if round == "second" {
                std::fs::remove_dir_all(lab.path(&host.name))?;
            }
            lab.restore(
                &file,
                host,
                &["--name", &host.name, "--initial-cluster", &all, "--initial-cluster-token", round],
            )?;
            lab.start(host, &[])?;
        }
        lab.serves(&hosts[0])?;
        lab.fill(&hosts[0], round, 10)?;
        if round == "first" {
            hosts.iter().try_for_each(|host| lab.kill(host))?;
        }
    }
    lab.start(&hosts[2], &[])?;
    stays_outside(lab, &hosts[0], &hosts[2])?;
    equal(lab, &hosts[..2], &[("before", 10), ("second", 10)])
}

/// Hosts with different data must not form a cluster.
fn apart(lab: &Lab, hosts: &[Host]) -> Result<()> {
    for host in hosts {
        lab.start(host, &[])?;
    }
    // No host has a majority of its cluster, so none may accept writes. The loop leaves enough time for one that would.
    let mut served = false;
    for _ in 0..10 {
        for host in hosts {
            served |= lab.probe(host, &["put", "x", "y"])?.code == 0;
        }
    }
    ensure!(!served, "hosts with other data are one cluster");
    Ok(())
}

fn hosts_restore_other_revisions(lab: &Lab) -> Result<usize> {
    let source = lab.one("source")?;
    let hosts = ["a", "b", "c"].map(Host::new);
    let all = cluster(&hosts);
    let mut ids = Vec::new();
    let mut revision = String::new();
    for host in &hosts {
        lab.fill(&source, &host.name, 5)?;
        let file = lab.saved(&source, &format!("{}.db", host.name))?;
        let made = lab.restore(&file, host, &["--name", &host.name, "--initial-cluster", &all])?;
        ids.push(made["clusterID"].clone());
        revision = made["restoredRevision"].to_string();
    }
    ensure!(ids[0] != ids[1] && ids[1] != ids[2] && ids[0] != ids[2], "{ids:?}");
    ensure!(revision.parse::<u64>()? > 15, "{revision}");
    apart(lab, &hosts)?;
    Ok(0)
}

fn hosts_restore_what_is_still_written(lab: &Lab) -> Result<usize> {
    let source = lab.one("source")?;
    let hosts = ["a", "b", "c"].map(Host::new);
    let all = cluster(&hosts);
    let place = lab.file("backup");
    std::fs::create_dir(lab.path("backup"))?;
    let mut first = None;
    for host in &hosts {
        lab.fill(&source, &host.name, 5)?;
        lab.quorate(&["snapshot", "save", &place, "--endpoint", &source.client()])?.done()?;
        let made = lab.restore(&place, host, &["--name", &host.name, "--initial-cluster", &all])?;
        first = first.or_else(|| Some(made["restoredRevision"].to_string()));
    }
    apart(lab, &hosts)?;
    hosts.iter().try_for_each(|host| lab.kill(host))?;
    // With the revision that the first restore reported, all hosts restore the same data.
    let revision = first.unwrap_or_default();
    for host in &hosts {
        std::fs::remove_dir_all(lab.path(&host.name))?;
        lab.restore(
            &place,
            host,
            &["--name", &host.name, "--initial-cluster", &all, "--revision", &revision],
        )?;
        lab.start(host, &[])?;
    }
    equal(lab, &hosts, &[("a", 5)])
}

/// Each host restores another file. They must form one cluster with all previous writes.
fn one_cluster(lab: &Lab, files: [&String; 3]) -> Result<usize> {
    let hosts = ["a", "b", "c"].map(Host::new);
    let all = cluster(&hosts);
    for (host, file) in hosts.iter().zip(files) {
        lab.restore(file, host, &["--name", &host.name, "--initial-cluster", &all])?;
        lab.start(host, &[])?;
    }
    equal(lab, &hosts, &[("before", 20)])
}

fn hosts_restore_the_same(lab: &Lab) -> Result<usize> {
    let source = lab.one("source")?;
    lab.fill(&source, "before", 20)?;
    let file = lab.saved(&source, "s.db")?;
    one_cluster(lab, [&file; 3])
}

fn hosts_restore_copies_packed_in_other_ways(lab: &Lab) -> Result<usize> {
    let source = lab.one("source")?;
    lab.fill(&source, "before", 20)?;
    lab.saved(&source, "s.db")?;
    lab.shell("gzip -k s.db; mkdir x; cp s.db x/; tar czf x.tgz x")?;
    one_cluster(lab, ["s.db", "s.db.gz", "x.tgz"].map(|file| lab.file(file)).each_ref())
}

fn hosts_restore_a_backup_and_what_it_was_exported_to(lab: &Lab) -> Result<usize> {
    let source = lab.one("source")?;
    lab.fill(&source, "before", 20)?;
    let (place, file) = (lab.file("backup"), lab.file("whole.db"));
    std::fs::create_dir(lab.path("backup"))?;
    lab.quorate(&["snapshot", "save", &place, "--endpoint", &source.client()])?.done()?;
    lab.quorate(&["snapshot", "export", &place, &file])?.done()?;
    lab.shell("zstd -q whole.db -o whole.db.zst")?;
    let packed = lab.file("whole.db.zst");
    one_cluster(lab, [&place, &file, &packed])
}

fn a_host_restores_with_etcdutl(lab: &Lab) -> Result<usize> {
    let source = lab.one("source")?;
    lab.fill(&source, "before", 20)?;
    let file = lab.saved(&source, "s.db")?;
    let hosts = ["a", "b", "c"].map(Host::new);
    let all = cluster(&hosts);
    let mut token = String::new();
    for host in &hosts[..2] {
        let more = ["--name", &host.name, "--initial-cluster", &all, "--bump-revision", "0"];
        let made = lab.restore(&file, host, &more)?;
        made["initialClusterToken"].as_str().unwrap_or_default().clone_into(&mut token);
    }
    let last = &hosts[2];
    let (folder, peer) = (lab.file(&last.name), last.peer.clone());
    let args = [
        "snapshot",
        "restore",
        &file,
        "--data-dir",
        &folder,
        "--name",
        &last.name,
        "--initial-cluster",
        &all,
        "--initial-advertise-peer-urls",
        &peer,
        "--initial-cluster-token",
        &token,
    ];
    lab.run("etcdutl", &args)?.done()?;
    hosts.iter().try_for_each(|host| lab.start(host, &[]))?;
    equal(lab, &hosts, &[("before", 20)])
}

/// Runs the commands of docs/backup/any-etcd.md. Only addresses and folders are replaced.
fn three_hosts_as_documented(lab: &Lab) -> Result<usize> {
    let lines = page::commands("backup/any-etcd.md", Runner::ThreeHosts)?;
    let commands: Vec<String> = lines.into_iter().map(|line| line.command).collect();
    let source = lab.one("source")?;
    lab.fill(&source, "before", 20)?;
    lab.saved(&source, "main.db")?;
    let hosts = ["a", "b", "c"].map(Host::new);
    for host in &hosts {
        let mut text = commands.join("\n").replace("/var/lib/etcd", &lab.file(&host.name));
        text = text.replace("--name a ", &format!("--name {} ", host.name));
        for (number, other) in hosts.iter().enumerate() {
            text = text.replace(&format!("https://10.0.0.{}:2380", number + 1), &other.peer);
        }
        ensure!(!text.contains("10.0.0"), "{text}");
        lab.shell(&format!("quorate() {{ {} \"$@\"; }}\n{text}", lab.program().display()))?;
        lab.start(host, &[])?;
    }
    equal(lab, &hosts, &[("before", 20)])
}
