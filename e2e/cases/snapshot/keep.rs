//! `quorate snapshot keep` goes on after lost files and after a restore.

use anyhow::{Context as _, Result, ensure};
use quorate_harness::case::{Cases, Minor, Suite};

use crate::support::lab::{Lab, case};

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Backup],
    &[case!(lost_files_and_another_history).gate(&[Minor::V3_6])],
);

fn lost_files_and_another_history(lab: &Lab) -> Result<usize> {
    // The disk of this machine may be too full for backups.
    let (kept, host) = (tempfile::tempdir_in("/dev/shm")?, lab.one("source")?);
    let (folder, endpoint) = (kept.path().display().to_string(), host.client());
    let (quorate, tools) = (lab.program().canonicalize()?.display().to_string(), lab.programs().display());
    // Makes a full snapshot, and an incremental backup for each value.
    let keep = |values: &str| {
        lab.shell(&format!(
            r#"soon() {{ for _ in $(seq 400); do eval "$1" && return; sleep 0.1; done; false; }}
            rm -f stored; {quorate} snapshot keep {folder} --endpoint {endpoint} --every 1 > stored &
            trap 'kill $!; wait' EXIT
            soon 'test -s stored'
            for value in {values}; do
              {tools}/etcdctl --endpoints {endpoint} put a $value
              soon 'test "$({quorate} snapshot get {folder} a 2>/dev/null)" = $value'
            done"#
        ))
    };
    let get = |flag: &str| lab.quorate(&["snapshot", "get", &folder, "a", flag]);
    keep("2 3 4")?;
    lab.shell(&format!("all=({folder}/q1/*/manifest/*); rm ${{all[-2]}}"))?;
    get("--revision=4")?.refused(2, &["is missing", "single file"])?;
    keep("5 6 7")?;
    keep("")?;
    let listed = lab.quorate(&["snapshot", "list", &folder, "-o=json"])?.json()?;
    let files = listed.as_array().context("no list")?;
    let last = files.iter().filter_map(|file| file["lastRevision"].as_u64()).max().context("no files")?;
    let fifth = files.iter().find(|file| file["firstRevision"] == last - 2);
    std::fs::remove_file(
        kept.path().join(fifth.and_then(|file| file["file"].as_str()).context("no such file")?),
    )?;
    let later = get(&format!("--revision={}", last - 1))?.done()?;
    ensure!(later.out == "6" && later.err.contains("is missing"), "{later:?}");
    ensure!(get("--at=2099-01-01")?.done()?.err.contains("the backups end there"), "no word about the end");
    get("--epoch=2")?.refused(2, &["no backup of epoch 2"])?;

    // The same cluster id, and more revisions than the backups have.
    lab.kill(&host)?;
    std::fs::remove_dir_all(lab.path("source"))?;
    lab.start(&host, &[])?;
    lab.serves(&host)?;
    lab.fill(&host, "other", last.try_into()?)?;
    keep("new")?;
    ensure!([get("--epoch=1")?.out, get("--epoch=2")?.out] == ["7", "new"], "two histories are in one epoch");
    Ok(0)
}
