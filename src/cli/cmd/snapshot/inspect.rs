//! `quorate snapshot inspect`.

use std::fmt::Write as _;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;

use quorate_backup::location;
use quorate_backup::remote::Meter;
use quorate_snapshot::catalogue::RestorePoint;
use quorate_snapshot::inspect::{Facts, inspect};
use serde_json::json;

use super::etcd::failed;
use super::source::Source;
use crate::cmd::Outcome;
use crate::output::progress::Bar;
use crate::output::table::{bytes, count, table};
use crate::output::{Plain, json, print};

/// Check that a snapshot or a copy of member/snap/db is complete; show its members, revision and HashKV
///
/// It reads every page. The HashKV is the one that the running etcd had at this revision.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  $ etcdctl snapshot save main.db && quorate snapshot inspect main.db
  $ quorate snapshot inspect s3://backups/main -o json")]
pub(super) struct Args {
    #[command(flatten)]
    source: Source,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    output: Plain,
}

pub(super) async fn run(args: Args) -> Outcome {
    let Args { source, output } = args;
    let path = Path::new(source.name());
    let bare = if path.is_file() && source.when.point() == RestorePoint::Latest {
        let meter: Arc<dyn Meter> = Arc::new(Bar::start("reading"));
        location::file(path, &source.identities()?, &meter).map_err(failed)?.full.database().cloned()
    } else {
        None
    };
    let facts = if let Some(file) = bare {
        // A plain snapshot is read in place.
        inspect(&*file).map_err(|error| source.damaged(error))?
    } else {
        // The checksum was verified when the file was copied.
        let (facts, built) = source.inspected(Bar::start("reading")).await?;
        Facts { sealed: built.sealed, ..facts }
    };
    let Facts { size, sealed, page_size, revision, hash, rows, leases, members, .. } = &facts;
    let value = json!({
        "size": size,
        "sealed": sealed,
        "pageSize": page_size,
        "revision": revision,
        "compactRevision": hash.compact_revision,
        "hashKV": hash.hash,
        "rows": rows,
        "leases": leases,
        "authentication": facts.authentication,
        "clusterVersion": facts.cluster_version,
        "storageVersion": facts.storage_version,
        "members": members,
    });
    print(&match output {
        Plain::Json => json::json(&value)?,
        Plain::Yaml => json::yaml(&value)?,
        Plain::Table => describe(&facts),
    });
    Ok(ExitCode::SUCCESS)
}

fn describe(facts: &Facts) -> String {
    let seal = if facts.sealed { "checksum correct" } else { "no checksum: a copy of a database" };
    let mut text = format!("complete, {}; {seal}\n", bytes(facts.size));
    let hash = facts.hash;
    let compacted = match hash.compact_revision {
        ..0 => "never compacted".to_owned(),
        revision => format!("compacted at {revision}"),
    };
    let _ = writeln!(text, "revision {}, {compacted}; HashKV {}", facts.revision, hash.hash);
    let number = |n: u64, word: &str| count(usize::try_from(n).unwrap_or(usize::MAX), word);
    if facts.authentication {
        text.push_str(
            "authentication is on: a restored etcd asks for the users and passwords of this backup\n",
        );
    }
    let cluster = facts.cluster_version.as_deref().unwrap_or("before 3.5");
    let _ =
        writeln!(text, "{}, {}; etcd {cluster}\n", number(facts.rows, "row"), number(facts.leases, "lease"));
    let member = |m: &quorate_snapshot::inspect::Member| {
        let role = if m.learner { "learner" } else { "voter" };
        vec![m.name.clone(), format!("{:x}", m.id), role.to_owned(), m.peer_urls.join(",")]
    };
    text + &table(0, &["MEMBER", "ID", "ROLE", "PEER URL"], facts.members.iter().map(member).collect())
}
