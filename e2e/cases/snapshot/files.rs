//! Snapshots as platforms name and pack them, in folders with other files.

use anyhow::{Context as _, Result, ensure};
use quorate_harness::case::{Cases, Minor, Suite};

use crate::support::lab::{Host, Lab, case};

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Reports],
    &[
        case!(dated_files_of_openshift).gate(&[Minor::V3_6]),
        case!(snapshots_of_k3s),
        case!(packed_snapshots_of_k3s),
        case!(packed_snapshots_of_rke),
        case!(a_snapshot_of_talos),
        case!(a_data_directory_that_was_copied),
        case!(a_data_directory_in_an_archive),
        case!(a_log_on_another_disk).gate(&[Minor::V3_6]),
        case!(snapshots_of_two_etcds),
        case!(what_is_no_snapshot),
        case!(a_folder_with_all_kinds_of_things).gate(&[Minor::V3_6]),
        case!(names_with_any_characters),
        case!(more_than_a_thousand_snapshots),
        case!(the_newest_file_cannot_be_used).gate(&[Minor::V3_6]),
        case!(paths_that_lead_to_no_snapshot).gate(&[Minor::V3_6]),
    ],
);

/// An etcd with 20 keys, and then 20 more. Saves a snapshot after each step.
fn two(lab: &Lab, first: &str, second: &str) -> Result<Host> {
    let source = lab.one("source")?;
    lab.fill(&source, "k", 20)?;
    lab.saved(&source, first)?;
    lab.fill(&source, "later", 20)?;
    lab.saved(&source, second)?;
    Ok(source)
}

/// Restores a snapshot and starts an etcd with it. Returns how many keys that begin with `word` are missing.
fn restored(lab: &Lab, source: &str, word: &str, more: &[&str]) -> Result<usize> {
    let host = Host::new(&format!("r{}", std::fs::read_dir(lab.path(""))?.count()));
    lab.restore(source, &host, more).with_context(|| source.to_owned())?;
    lab.start(&host, &[])?;
    lab.serves(&host)?;
    Ok(20 - usize::try_from(lab.count(&host, word)?)?)
}

fn dated_files_of_openshift(lab: &Lab) -> Result<usize> {
    std::fs::create_dir(lab.path("backup"))?;
    two(lab, "backup/snapshot_2026-12-20_101500.db", "backup/snapshot_2026-12-21_101500.db")?;
    lab.shell(
        "echo x > v; tar czf backup/static_kuberesources_2026-12-20_101500.tar.gz v
         head -c 9000 backup/snapshot_2026-12-20_101500.db > backup/snapshot_2026-12-22_101500.db.part
         : > backup/snapshot_2026-12-23_101500.db",
    )?;
    let place = lab.file("backup");
    let printed = lab.quorate(&["snapshot", "list", &place, "-o", "json"])?.done()?;
    let listed = printed.json()?;
    ensure!(listed.as_array().is_some_and(|all| all.len() == 2), "{listed}");
    ensure!(listed[0]["created"] == "2026-12-20T10:15:00Z" && listed[0]["lastRevision"].is_u64(), "{listed}");
    for other in ["static_kuberesources", "part is no snapshot: it is unfinished", "it is empty"] {
        ensure!(printed.err.contains(other), "{other} is not reported: {}", printed.err);
    }
    lab.quorate(&["snapshot", "verify", &place])?.done()?;
    lab.quorate(&["snapshot", "inspect", &place])?.done()?;
    let archive = lab.file("backup/static_kuberesources_2026-12-20_101500.tar.gz");
    lab.quorate(&["snapshot", "verify", &archive])?.refused(2, &["no snapshot in it, but v"])?;
    let mut lost = restored(lab, &place, "later", &[])?;
    // The state at an earlier time.
    lost += restored(lab, &place, "k", &["--at", "2026-12-20T12:00:00Z"])?;
    Ok(lost)
}

fn snapshots_of_k3s(lab: &Lab) -> Result<usize> {
    std::fs::create_dir(lab.path("snapshots"))?;
    two(lab, "snapshots/on-demand-node1-1766225100", "snapshots/etcd-snapshot-node1-1766311500")?;
    lab.shell("mkdir snapshots/.metadata; echo '{}' > snapshots/.metadata/on-demand-node1-1766225100")?;
    restored(lab, &lab.file("snapshots"), "later", &[])
}

fn packed_snapshots_of_k3s(lab: &Lab) -> Result<usize> {
    std::fs::create_dir(lab.path("snapshots"))?;
    two(lab, "on-demand-node1-1766225100", "etcd-snapshot-node1-1766311500")?;
    lab.shell(
        "for f in on-demand-node1-1766225100 etcd-snapshot-node1-1766311500; do
           python3 -c 'import sys, zipfile
with zipfile.ZipFile(sys.argv[2], \"w\", zipfile.ZIP_DEFLATED) as out: out.write(sys.argv[1])' $f snapshots/$f.zip
         done",
    )?;
    let one = restored(lab, &lab.file("snapshots/on-demand-node1-1766225100.zip"), "k", &[])?;
    Ok(one + restored(lab, &lab.file("snapshots"), "later", &[])?)
}

fn packed_snapshots_of_rke(lab: &Lab) -> Result<usize> {
    std::fs::create_dir_all(lab.path("backup"))?;
    two(lab, "backup/first", "backup/2020-10-15T14:53:26Z_etcd")?;
    lab.shell(
        "mkdir rke; echo '{}' > backup/cluster.rkestate
         python3 -c 'import zipfile
with zipfile.ZipFile(\"rke/2020-10-15T14:53:26Z_etcd.zip\", \"w\") as out:
    out.write(\"backup/2020-10-15T14:53:26Z_etcd\"); out.write(\"backup/cluster.rkestate\")'",
    )?;
    let one = restored(lab, &lab.file("rke/2020-10-15T14:53:26Z_etcd.zip"), "later", &[])?;
    Ok(one + restored(lab, &lab.file("rke"), "later", &[])?)
}

fn a_snapshot_of_talos(lab: &Lab) -> Result<usize> {
    two(lab, "x", "db.snapshot")?;
    restored(lab, &lab.file("db.snapshot"), "later", &[])
}

fn a_data_directory_that_was_copied(lab: &Lab) -> Result<usize> {
    let source = two(lab, "x", "y")?;
    // etcd writes to its database ten times a second, and once more when it shuts down cleanly.
    lab.until(&source, || lab.hash(&source).is_ok())?;
    lab.shell("sleep 1")?;
    lab.kill(&source)?;
    lab.shell("mkdir copies; cp -r source copies/etcd")?;
    let mut lost = 0;
    for place in ["copies", "copies/etcd", "copies/etcd/member/snap", "copies/etcd/member/snap/db"] {
        lost += restored(lab, &lab.file(place), "later", &[])?;
    }
    Ok(lost)
}

fn a_data_directory_in_an_archive(lab: &Lab) -> Result<usize> {
    let source = two(lab, "x", "y")?;
    lab.shell("sleep 1")?;
    lab.kill(&source)?;
    lab.shell("tar czf etcd.tgz source; tar cf - source | zstd -q > etcd.tar.zst")?;
    Ok(restored(lab, &lab.file("etcd.tgz"), "later", &[])?
        + restored(lab, &lab.file("etcd.tar.zst"), "later", &[])?)
}

/// etcd runs with `--wal-dir`. Without the restored log there it would start an empty one, and joining members would
/// get no data.
fn a_log_on_another_disk(lab: &Lab) -> Result<usize> {
    let host = Host::new("a");
    let wal = lab.file("wal");
    lab.start(&host, &["--wal-dir", &wal])?;
    lab.serves(&host)?;
    lab.fill(&host, "k", 20)?;
    let file = lab.saved(&host, "s.db")?;
    lab.kill(&host)?;
    std::fs::remove_dir_all(lab.path("a"))?;
    let folder = lab.file("a");
    let printed = lab.quorate(&["snapshot", "restore", &file, "--data-dir", &folder, "--wal-dir", &wal])?;
    printed.refused(3, &["wal", "exists"])?;
    ensure!(!lab.path("a").exists(), "a refused restore left a folder");
    // A separate file system stays, and is empty.
    lab.shell("rm -r wal; mkdir -p wal/lost+found")?;
    lab.restore(&file, &host, &["--wal-dir", &wal])?;
    lab.start(&host, &["--wal-dir", &wal])?;
    lab.serves(&host)?;
    lab.fill(&host, "new", 5)?;
    let next = Host::new("b");
    let add = || lab.ctl(&host, &["member", "add", "b", "--learner", "--peer-urls", &next.peer]);
    lab.until(&host, || add().is_ok_and(|printed| printed.code == 0))?;
    let all = crate::support::lab::cluster(&[host.clone(), next.clone()]);
    lab.start(&next, &["--initial-cluster", &all, "--initial-cluster-state", "existing"])?;
    let promoted = || {
        let list = lab.ctl(&host, &["member", "list"])?.done()?.out;
        let id = list.lines().find(|line| line.contains(&next.peer)).and_then(|line| line.split(',').next());
        Ok::<_, anyhow::Error>(lab.ctl(&host, &["member", "promote", id.context("not listed")?])?.code == 0)
    };
    lab.until(&next, || promoted().is_ok_and(|done| done))?;
    lab.until(&next, || lab.count(&next, "new").is_ok_and(|count| count == 5))?;
    Ok(20 - usize::try_from(lab.count(&next, "k")?)?)
}

fn snapshots_of_two_etcds(lab: &Lab) -> Result<usize> {
    std::fs::create_dir(lab.path("all"))?;
    two(lab, "all/busy-1.db", "all/busy-2.db")?;
    let other = lab.one("other")?;
    lab.fill(&other, "o", 20)?;
    lab.saved(&other, "all/quiet.db")?;
    let (place, folder) = (lab.file("all"), lab.file("r"));
    let printed = lab.quorate(&["snapshot", "restore", &place, "--data-dir", &folder])?;
    printed.refused(2, &["--of", "busy-2.db", "quiet.db"])?;
    Ok(restored(lab, &place, "o", &["--of", "quiet.db"])?
        + restored(lab, &place, "later", &["--of", "busy-2.db"])?)
}

fn what_is_no_snapshot(lab: &Lab) -> Result<usize> {
    lab.shell(
        "printf 'apiVersion: v1\\nkind: List\\n' > all.yaml; printf '\\3757zXZ\\0 and so on and so on' > s.db.xz
         printf 'SQLite format 3\\0 and so on and so on' > state.db; printf 'Salted__1234567890123456' > s.db.enc",
    )?;
    for (file, words) in [
        ("all.yaml", "it is a text file"),
        ("s.db.xz", "xz -dk"),
        ("state.db", "SQLite"),
        ("s.db.enc", "openssl enc -d"),
    ] {
        let printed = lab.quorate(&["snapshot", "verify", &lab.file(file)])?;
        printed.refused(2, &[words])?;
        ensure!(!printed.err.contains("damaged"), "it is not damaged: {}", printed.err);
        let name = lab.file(file);
        ensure!(printed.err.matches(&name).count() == 1, "the path is there twice: {}", printed.err);
    }
    let place = lab.file("");
    lab.quorate(&["snapshot", "verify", &place])?
        .refused(2, &["holds no backup", "it is a text file"])
        .map(|()| 0)
}

/// Nothing else in a folder keeps its snapshots from being restored.
fn a_folder_with_all_kinds_of_things(lab: &Lab) -> Result<usize> {
    std::fs::create_dir(lab.path("disk"))?;
    two(lab, "disk/1.db", "disk/2.db")?;
    lab.shell(
        r"cd disk; mkdir -m 700 lost+found private; chown 65534 lost+found private
          ln -s . here; ln -s gone latest; mkfifo pipe; touch $'Icon\r' $'St\xe4dte.txt'",
    )?;
    let place = lab.file("disk");
    let printed = lab.quorate_unprivileged(&["snapshot", "list", &place, "-o", "json"])?.done()?;
    ensure!(printed.json()?.as_array().is_some_and(|all| all.len() == 2), "{}", printed.out);
    for other in
        ["private cannot be read: Permission denied", r"Icon\r cannot be read", "dte.txt cannot be read"]
    {
        ensure!(printed.err.contains(other), "{other} is not reported: {}", printed.err);
    }
    ensure!(printed.err.lines().count() == 3, "more is reported: {}", printed.err);
    restored(lab, &place, "later", &[])
}

/// The newest snapshot is used, whatever characters its name has.
fn names_with_any_characters(lab: &Lab) -> Result<usize> {
    two(lab, "old", "new")?;
    let mut lost = 0;
    for (number, name) in
        ["etcd [1].db", "100%25 full.db", "Zürich.db", "备份.db", "a#b?~{c}.db"].iter().enumerate()
    {
        let folder = format!("Sicherung {number} [ü]");
        lab.shell(&format!("mkdir '{folder}'; cp old '{folder}'; cp new '{folder}/{name}'"))?;
        lost += restored(lab, &lab.file(&folder), "later", &[])?;
    }
    Ok(lost)
}

/// Hourly snapshots of seven weeks: the last one is restored.
fn more_than_a_thousand_snapshots(lab: &Lab) -> Result<usize> {
    std::fs::create_dir(lab.path("hourly"))?;
    two(lab, "old", "hourly/etcd-snapshot-1770000000")?;
    for hour in 1..=1_200 {
        let name = format!("hourly/etcd-snapshot-{}", 1_770_000_000 - hour * 3_600);
        std::fs::hard_link(lab.path("old"), lab.path(&name))?;
    }
    restored(lab, &lab.file("hourly"), "later", &[])
}

/// An older snapshot is not taken for the latest without a warning.
fn the_newest_file_cannot_be_used(lab: &Lab) -> Result<usize> {
    std::fs::create_dir(lab.path("backup"))?;
    two(lab, "backup/etcd-2026-12-20.db", "new")?;
    lab.shell("echo text > backup/notes-2026-12-01.txt")?;
    let place = lab.file("backup");
    let printed = lab.quorate(&["snapshot", "verify", &place])?.done()?;
    ensure!(!printed.err.contains("warning"), "nothing is newer: {}", printed.err);
    for (number, (make, cause)) in [
        ("install -m 600 -o 65534 new $f", "Permission denied"),
        ("head -c 9000 new > $f", "cut off"),
        (": > $f", "it is empty"),
        (r"printf '\3757zXZ\0 and so on and so on' > $f", "xz -dk"),
    ]
    .into_iter()
    .enumerate()
    {
        lab.shell(&format!("f=backup/etcd-2026-12-21.db; rm -f $f; {make}"))?;
        let folder = lab.file(&format!("restored-{number}"));
        let printed =
            lab.quorate_unprivileged(&["snapshot", "restore", &place, "--data-dir", &folder])?.done()?;
        let warned =
            printed.err.contains("warning: etcd-2026-12-21.db may be newer") && printed.err.contains(cause);
        ensure!(warned, "no warning after `{make}`: {}", printed.err);
    }
    restored(lab, &place, "k", &[])
}

/// The error has the true cause, and the path once.
fn paths_that_lead_to_no_snapshot(lab: &Lab) -> Result<usize> {
    lab.shell("touch file; ln -s gone link; mkfifo pipe; mkdir -m 700 private; touch private/s.db; chown 65534 private")?;
    for (command, path, cause) in [
        ("verify", "typo.db", "No such file"),
        ("list", "typo", "No such file"),
        ("verify", "link", "No such file"),
        ("verify", "file/s.db", "Not a directory"),
        ("verify", "pipe", "write the snapshot to a file first"),
        ("list", "file", "needs a folder"),
        ("verify", "private", "the user who owns it"),
        ("verify", "private/s.db", "Permission denied"),
    ] {
        let path = lab.file(path);
        let printed = lab.quorate_unprivileged(&["snapshot", command, &path])?;
        printed.refused(2, &[cause])?;
        ensure!(printed.err.matches(&path).count() == 1, "the path is not there once: {}", printed.err);
    }
    Ok(0)
}
