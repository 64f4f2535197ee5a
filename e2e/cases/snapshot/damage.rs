//! Damaged input causes no output, and a full disk or a folder of another user leaves no files behind.

use std::fs;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};

use anyhow::{Context as _, Result, ensure};
use quorate_harness::case::{Cases, Minor, Suite};

use crate::support::lab::{Host, Lab, case};

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Reports],
    &[
        case!(a_copy_with_a_bad_page).gate(&[Minor::V3_6]),
        case!(a_snapshot_with_a_changed_byte),
        case!(a_snapshot_that_was_cut_off),
        case!(a_packed_snapshot_that_was_cut_off),
        case!(a_copy_that_was_never_filled),
        case!(a_member_with_a_bad_page_is_saved),
        case!(the_database_of_an_etcd_that_runs),
        case!(the_disk_is_full).gate(&[Minor::V3_6]),
        case!(the_folder_belongs_to_another_user),
        case!(the_folder_cannot_be_written_to),
    ],
);

/// Every command that reads the file must fail, state a reason, and leave no files.
fn refused_by_all(lab: &Lab, file: &str, words: &[&str]) -> Result<()> {
    let (folder, out) = (lab.file("restored"), lab.file("out.db"));
    for args in [
        vec!["snapshot", "restore", file, "--data-dir", &folder],
        vec!["snapshot", "export", file, &out],
        vec!["snapshot", "compact", file, &out],
        vec!["snapshot", "verify", file],
        vec!["snapshot", "inspect", file],
    ] {
        lab.quorate(&args)?.refused(2, words).with_context(|| args.join(" "))?;
        for left in ["restored", "out.db", "out.db.part"] {
            ensure!(!lab.path(left).exists(), "{} left {left} behind", args[1]);
        }
    }
    Ok(())
}

/// Replaces every page that contains a value by zeros, in place: a running etcd has the file mapped.
fn damage(lab: &Lab, file: &str, value: &str) -> Result<()> {
    let path = lab.path(file);
    let bytes = fs::read(&path)?;
    let open = fs::File::options().write(true).open(path)?;
    let mut times = 0;
    for (page, held) in (0_u64..).step_by(4096).zip(bytes.chunks(4096)) {
        if held.windows(value.len()).any(|part| part == value.as_bytes()) {
            open.write_all_at(&[0; 4096], page)?;
            times += 1;
        }
    }
    ensure!(times > 0, "{value} is not there");
    Ok(())
}

fn a_copy_with_a_bad_page(lab: &Lab) -> Result<usize> {
    let source = lab.one("source")?;
    lab.fill(&source, "k", 300)?;
    // To create a snapshot, etcd writes everything to its database. Otherwise the copy would lack what is only in the
    // log.
    lab.saved(&source, "warm.db")?;
    lab.kill(&source)?;
    lab.shell("cp source/member/snap/db cold.db")?;
    let whole = Host::new("whole");
    lab.restore(&lab.file("cold.db"), &whole, &[])?;
    damage(lab, "cold.db", "value-k50")?;
    refused_by_all(lab, &lab.file("cold.db"), &["page", "older"])?;
    lab.start(&whole, &[])?;
    lab.serves(&whole)?;
    Ok(300 - usize::try_from(lab.count(&whole, "k")?)?)
}

fn a_snapshot_with_a_changed_byte(lab: &Lab) -> Result<usize> {
    let source = lab.one("source")?;
    lab.fill(&source, "k", 50)?;
    let file = lab.saved(&source, "s.db")?;
    let mut bytes = fs::read(&file)?;
    let at = bytes.windows(8).position(|part| part == b"value-k7").context("no value")?;
    bytes[at] ^= 1;
    fs::write(&file, bytes)?;
    refused_by_all(lab, &file, &["checksum", "older"]).map(|()| 0)
}

fn a_snapshot_that_was_cut_off(lab: &Lab) -> Result<usize> {
    let source = lab.one("source")?;
    lab.fill(&source, "k", 50)?;
    let file = lab.saved(&source, "s.db")?;
    // The file ends at a page boundary, like a copied database.
    fs::File::options().write(true).open(&file)?.set_len(3 * 4096)?;
    refused_by_all(lab, &file, &["cut off"]).map(|()| 0)
}

fn a_packed_snapshot_that_was_cut_off(lab: &Lab) -> Result<usize> {
    let source = lab.one("source")?;
    lab.fill(&source, "k", 50)?;
    lab.saved(&source, "s.db")?;
    lab.shell("gzip s.db; head -c $(($(stat -c %s s.db.gz) / 2)) s.db.gz > half.db.gz")?;
    refused_by_all(lab, &lab.file("half.db.gz"), &["cut off"]).map(|()| 0)
}

fn a_copy_that_was_never_filled(lab: &Lab) -> Result<usize> {
    lab.shell("truncate -s 1M sparse.db; : > empty.db")?;
    refused_by_all(lab, &lab.file("sparse.db"), &["zeros"])?;
    refused_by_all(lab, &lab.file("empty.db"), &["empty"]).map(|()| 0)
}

fn a_member_with_a_bad_page_is_saved(lab: &Lab) -> Result<usize> {
    let source = lab.one("source")?;
    lab.fill(&source, "k", 300)?;
    // etcd reads every key when it starts, so the page is damaged while it runs. A defragmented file contains all keys.
    lab.ctl(&source, &["defrag"])?.done()?;
    damage(lab, "source/member/snap/db", "value-k50")?;
    let file = lab.file("s.db");
    let printed = lab.quorate(&["snapshot", "save", &file, "--endpoint", &source.client()])?;
    printed.refused(2, &["damaged", "another member"])?;
    ensure!(!lab.path("s.db").exists() && !lab.path("s.db.part").exists(), "a damaged snapshot was left");
    Ok(0)
}

fn the_database_of_an_etcd_that_runs(lab: &Lab) -> Result<usize> {
    let source = lab.one("source")?;
    lab.fill(&source, "k", 5)?;
    let (file, folder) = (lab.file("source/member/snap/db"), lab.file("restored"));
    let printed = lab.quorate(&["snapshot", "restore", &file, "--data-dir", &folder])?;
    printed.refused(3, &["running etcd", "snapshot save"])?;
    ensure!(!lab.path("restored").exists(), "something was restored");
    lab.kill(&source)?;
    let after = Host::new("after");
    lab.restore(&file, &after, &[]).map(|_| 0)
}

fn the_disk_is_full(lab: &Lab) -> Result<usize> {
    let source = lab.one("source")?;
    for number in 0..8 {
        lab.ctl(&source, &["put", &format!("k{number}"), &"x".repeat(100_000)])?.done()?;
    }
    let file = lab.saved(&source, "s.db")?;
    let (folder, out) = (lab.file("small/etcd"), lab.file("small/out.db"));
    let args = ["snapshot", "restore", &file, "--data-dir", &folder];
    lab.quorate_beside("size=256k", "small", &args)?.refused(2, &["small/etcd", "free"])?;
    let args = ["snapshot", "export", &file, &out];
    lab.quorate_beside("size=256k", "small", &args)?.refused(2, &["small/out.db", "free"]).map(|()| 0)
}

/// Root runs the restore, and etcd runs as a user of its own.
fn the_folder_belongs_to_another_user(lab: &Lab) -> Result<usize> {
    const USER: u32 = 65_534;
    let source = lab.one("source")?;
    lab.fill(&source, "k", 5)?;
    let file = lab.saved(&source, "s.db")?;
    // One folder exists, the other one is created in a folder of that user.
    lab.shell("mkdir var home; chown 65534:65534 var home")?;
    for folder in ["var", "home/new/etcd"] {
        lab.quorate(&["snapshot", "restore", &file, "--data-dir", &lab.file(folder)])?.done()?;
        let mut left = vec![lab.path(folder)];
        while let Some(path) = left.pop() {
            let known = path.metadata()?;
            ensure!(
                (known.uid(), known.gid()) == (USER, USER),
                "{} belongs to {}",
                path.display(),
                known.uid()
            );
            if known.is_dir() {
                left.extend(fs::read_dir(&path)?.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?);
            }
        }
    }
    Ok(0)
}

fn the_folder_cannot_be_written_to(lab: &Lab) -> Result<usize> {
    let source = lab.one("source")?;
    let file = lab.saved(&source, "s.db")?;
    let folder = lab.file("fixed/etcd");
    let args = ["snapshot", "restore", &file, "--data-dir", &folder];
    lab.quorate_beside("ro", "fixed", &args)?.refused(2, &["fixed/etcd", "ead-only"])?;
    // Existing data are never touched.
    lab.kill(&source)?;
    let printed = lab.quorate(&["snapshot", "restore", &file, "--data-dir", &lab.file("source")])?;
    printed.refused(3, &["exists", "nothing was touched"]).map(|()| 0)
}
