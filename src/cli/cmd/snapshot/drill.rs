//! `quorate snapshot drill`: a complete restore, with a real etcd on the restored data.

use std::fs::File;
use std::path::PathBuf;
use std::process::ExitCode;

use quorate_member::drill::Drill;
use quorate_snapshot::inspect::inspect;
use quorate_snapshot::restore::{NewCluster, Refused, RestoreRequest, restore};
use serde_json::json;

use super::initial_cluster::NOWHERE;
use super::source::Source;
use crate::cmd::Outcome;
use crate::failure::{Exit, Failure};
use crate::output::progress::Bar;
use crate::output::{Plain, json, print};

/// Test a restore: start a real etcd on the restored data, compare the data, and write a key
///
/// Only this program can reach the etcd, and everything is deleted afterwards. `verify` cannot prove that etcd starts:
/// run a drill every week.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  $ quorate snapshot drill s3://backups/main
  $ TMPDIR=/scratch quorate snapshot drill s3://backups/main --etcd /usr/local/bin/etcd -o json")]
pub(super) struct Args {
    #[command(flatten)]
    source: Source,
    /// The etcd program to start, of the same minor version as the etcd of the backup, or the next one
    #[arg(long, value_name = "PROGRAM", default_value = "etcd")]
    etcd: PathBuf,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    output: Plain,
}

pub(super) async fn run(args: Args) -> Outcome {
    let damaged =
        |error: anyhow::Error| Failure::new(Exit::Usage, error.context(args.source.name().to_owned()));
    // Only this user can read it; it is removed at the end.
    let scratch = tempfile::tempdir()?;
    let data = scratch.path().join("data");
    let folder = data.clone();
    let built = args.source.with(Bar::start("restoring"), move |chain, until| {
        // No other client uses this etcd, so the revisions need no bump, and the hash stays the same.
        let members = vec![("default".to_owned(), vec![NOWHERE.to_owned()])];
        let new_cluster = NewCluster { members, name: "default".to_owned(), token: "drill".to_owned() };
        let order = RestoreRequest {
            folder: &folder,
            wal: None,
            new_cluster: &|_| new_cluster.clone(),
            until,
            bump: 0,
        };
        let built = restore(chain, &order)?.built;
        let database = folder.join("member/snap/db");
        let facts = File::open(&database).map_err(Refused::folder(&database))?;
        Ok((built, inspect(&facts)?))
    });
    let (built, facts) = built.await?;
    let drill = Drill {
        etcd: &args.etcd,
        data: &data,
        scratch: scratch.path(),
        revision: facts.hash.revision.cast_signed(),
    };
    let answer = drill.run().await.map_err(|error| damaged(error.into()))?;
    let (hash, expected) = ((answer.hash.hash, answer.hash.compact_revision), facts.hash);
    if hash != (expected.hash, expected.compact_revision) {
        let text = format!("etcd started, but its data differ: HashKV {hash:?} instead of {expected:?}");
        return Err(damaged(anyhow::anyhow!(text)));
    }
    let value = json!({
        "started": true, "etcd": answer.version, "revision": built.revision, "hashKV": hash.0, "compactRevision": hash.1,
        "provenAt": built.proven, "startMs": answer.took.as_millis(),
    });
    print(&match args.output {
        Plain::Json => json::json(&value)?,
        Plain::Yaml => json::yaml(&value)?,
        Plain::Table => format!(
            "etcd {} started in {} ms, has everything up to revision {}, and accepted a write\n",
            answer.version,
            answer.took.as_millis(),
            built.revision,
        ),
    });
    Ok(ExitCode::SUCCESS)
}
