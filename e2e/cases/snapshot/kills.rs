//! Kills the program before every single step, or fills its disk there. Afterwards a result is complete or does not
//! exist.
//!
//! strace counts the calls of the program that change files, and ends it at each one of them in turn.

use std::io::{BufRead as _, BufReader};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, Stdio};

use quorate_harness::case::{Case, Cases, Minor, Suite};
use quorate_snapshot::inspect::inspect;
use quorate_snapshot::wal;
use serde_json::Value;

use super::etcd_tools::sample;
use super::program::{done, json, passes, quorate, text};
use quorate_plain_etcd::Etcd;

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Snapshot, Suite::Backup],
    &[
        Case::new("a_restore_is_whole_or_not_there", |_| passes(restore))
            .on(&[Minor::V3_6])
            .gate(&[Minor::V3_6]),
        Case::new("a_compaction_is_whole_or_not_there", |_| passes(compact))
            .on(&[Minor::V3_6])
            .gate(&[Minor::V3_6]),
        Case::new("a_backup_stays_restorable", |_| passes(save)).on(&[Minor::V3_6]).gate(&[Minor::V3_6]),
        Case::new("reported_changes_are_kept", |_| passes(follow)).on(&[Minor::V3_6]).gate(&[Minor::V3_6]),
    ],
);

/// The calls that change files. Some have another name on other processors.
const CALLS: [&str; 8] = [
    "write",
    "pwrite64",
    "/^f(data)?sync$",
    "ftruncate",
    "/^mkdir(at)?$",
    "/^rename(at2?)?$",
    "/^link(at)?$",
    "/^unlink(at)?$",
];

/// Wraps a command so that a call of one of its threads fails.
fn with(fault: &str, command: &Command) -> Command {
    let (calls, _) = fault.split_once(':').unwrap();
    let mut traced = Command::new("strace");
    traced.args(["-f", "-qq", "-o", "/dev/null", "-e", &format!("trace={calls}"), "-e"]);
    traced.arg(format!("inject={fault}")).arg(command.get_program()).args(command.get_args());
    traced.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    traced
}

/// Calls `run` with every fault, until it reports that the program finished in spite of it.
fn each(mut run: impl FnMut(&str) -> bool) {
    let mut steps = 0;
    for calls in CALLS {
        let mut number = 1;
        while !run(&format!("{calls}:signal=KILL:when={number}")) {
            // Programs also write to wake their own threads, and a full disk does not affect that.
            if calls != "write" {
                run(&format!("{calls}:error=ENOSPC:when={number}"));
            }
            number += 1;
        }
        println!("{calls}: {} steps", number - 1);
        steps += number - 1;
    }
    assert!(steps > 5, "nothing was killed");
}

fn restore() {
    let folder = tempfile::tempdir().unwrap();
    let source = sample("3.6", folder.path());
    let data = folder.path().join("data");
    let whole = |data: &Path| {
        let member = data.join("member");
        let file = std::fs::File::open(member.join("snap/db")).unwrap();
        assert_eq!(inspect(file).unwrap().members.len(), 1);
        assert_eq!(wal::read(&member.join("wal")).unwrap().unwrap().index, 1);
        std::fs::remove_dir_all(data).unwrap();
    };
    let command = || quorate(&["restore", text(&source), "--data-dir", text(&data)]);
    each(|fault| {
        let over = with(fault, &command()).status().unwrap().success();
        assert!(!over || data.join("member").exists());
        if data.join("member").exists() {
            whole(&data);
        }
        over
    });
    // The remains of killed restores do not matter.
    done(&mut command());
    whole(&data);
}

fn compact() {
    let folder = tempfile::tempdir().unwrap();
    let source = sample("3.6", folder.path());
    for name in ["small.db", "small.qseg"] {
        let small = folder.path().join(name);
        let command = || quorate(&["compact", text(&source), text(&small), "--keep-from", "latest"]);
        let whole = || {
            done(&mut quorate(&["inspect", text(&small)]));
            std::fs::remove_file(&small).unwrap();
        };
        each(|fault| {
            let over = with(fault, &command()).status().unwrap().success();
            if over || small.exists() {
                whole();
            }
            over
        });
        done(&mut command());
        whole();
    }
}

/// The revision that a store can restore never decreases.
struct Kept<'a> {
    store: &'a Path,
    revision: u64,
}

impl Kept<'_> {
    fn check(&mut self, least: u64) {
        let verified = json(&mut quorate(&["verify", text(self.store)]));
        let revision = verified["revision"].as_u64().unwrap();
        assert!(revision >= self.revision.max(least) && verified["provenAt"] == revision, "{verified}");
        self.revision = revision;
    }
}

fn save() {
    let folder = tempfile::tempdir().unwrap();
    let etcd = Etcd::start("3.6", &folder.path().join("data"));
    let (store, endpoint) = (folder.path().join("store"), etcd.endpoint());
    std::fs::create_dir(&store).unwrap();
    let command = || quorate(&["save", text(&store), "--endpoint", &endpoint]);
    done(&mut command());
    let mut kept = Kept { store: &store, revision: 0 };
    each(|fault| {
        etcd.put("QUJD");
        let over = with(fault, &command()).status().unwrap().success();
        kept.check(if over { etcd.hash().revision } else { 0 });
        over
    });
}

fn follow() {
    let folder = tempfile::tempdir().unwrap();
    let etcd = Etcd::start("3.6", &folder.path().join("data"));
    let (store, endpoint) = (folder.path().join("store"), etcd.endpoint());
    std::fs::create_dir(&store).unwrap();
    let command = quorate(&["follow", text(&store), "--endpoint", &endpoint, "--every=0", "--hash-each=1"]);
    done(&mut quorate(&["save", text(&store), "--endpoint", &endpoint]));
    let mut kept = Kept { store: &store, revision: 0 };
    each(|fault| {
        let mut following = with(fault, &command).stdout(Stdio::piped()).process_group(0).spawn().unwrap();
        let lines = BufReader::new(following.stdout.take().unwrap()).lines();
        let (mut entries, mut written) = (0, 0);
        // A full snapshot and two incremental backups.
        for line in lines.take(3) {
            let entry: Value = serde_json::from_str(&line.unwrap()).unwrap();
            written = entry["segment"]["last_rev"].as_str().unwrap().parse().unwrap();
            entries += 1;
            etcd.put("QUJD");
        }
        // Kills strace and the program, if they still run.
        let _ = Command::new("kill").args(["-KILL", "--", &format!("-{}", following.id())]).output();
        following.wait().unwrap();
        kept.check(written);
        entries == 3
    });
}
