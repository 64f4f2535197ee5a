//! `quorate snapshot restore`: creates a data directory from a backup.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use quorate_snapshot::inspect;
use quorate_snapshot::restore::{BUMP, NewCluster, RestoreRequest, Restored, restore};
use serde_json::json;

use super::initial_cluster::{self, Members, NOWHERE};
use super::source::Source;
use crate::cmd::Outcome;
use crate::failure::{Exit, Failure};
use crate::output::progress::Bar;
use crate::output::table::bytes;
use crate::output::{Plain, json, print};

/// etcd's default quota.
const QUOTA: u64 = 2 << 30;

/// Restore a backup into a new data directory, for an etcd of the same minor version or the next one
///
/// By default the new cluster has only this member, and others join it. Its revisions increase by a billion, so that
/// clients with a watch on the old cluster list everything again.
///
/// The id of the new cluster depends on its data: members from before the restore cannot join it, and hosts form one
/// cluster only if they restored the same data.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  $ quorate snapshot restore main.db --data-dir /var/lib/etcd
  $ quorate snapshot restore s3://backups/main --data-dir /var/lib/etcd --at 2026-12-01T08:00:00Z
  $ quorate snapshot restore main.db --data-dir /var/lib/etcd --wal-dir /fast/etcd-wal
  $ quorate snapshot restore s3://backups/main --revision 4711 --data-dir a.etcd --name a --initial-cluster a=https://a:2380")]
pub(super) struct Args {
    #[command(flatten)]
    source: Source,
    /// Data directory to create; it must not contain a member
    #[arg(long, value_name = "FOLDER")]
    data_dir: PathBuf,
    /// Directory for the write-ahead log, if etcd is started with --wal-dir; it must be empty
    #[arg(long, value_name = "FOLDER")]
    wal_dir: Option<PathBuf>,
    /// Name of this member [default: the one in the backup]
    #[arg(long)]
    name: Option<String>,
    /// All members of the new cluster with their peer URLs. For more than one, restore each with the same value
    /// [default: this member, with the URL that it has in the backup]
    #[arg(long, value_name = "NAME=URL,...", value_delimiter = ',')]
    initial_cluster: Option<Vec<String>>,
    /// Separates the new cluster from an earlier one that was restored from the same backup: use a new token for each
    #[arg(long, value_name = "TOKEN", default_value = "etcd-cluster")]
    initial_cluster_token: String,
    /// Increase of the revisions; use 0 only if no client has seen later revisions than that of the backup
    #[arg(long, value_name = "REVISIONS", default_value_t = BUMP)]
    bump_revision: u64,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    output: Plain,
}

pub(super) async fn run(args: Args) -> Outcome {
    let wrong = |text: String| Failure::message(Exit::Usage, format!("--initial-cluster: {text}"));
    let members = args.initial_cluster.as_deref().map(initial_cluster::members).transpose().map_err(wrong)?;
    let name = match &members {
        Some(members) => Some(own_name(members, args.name.as_deref()).map_err(wrong)?),
        None => args.name.clone(),
    };
    let (folder, wal) = (args.data_dir.clone(), args.wal_dir.clone());
    let (bump, token) = (args.bump_revision, args.initial_cluster_token.clone());
    let done = args.source.with(Bar::start("restoring"), move |chain, until| {
        let new_cluster = |known: &[inspect::Member]| {
            let (members, name) = match (&members, &name) {
                (Some(members), Some(name)) => (members.clone(), name.clone()),
                _ => alone(known, name.as_deref()),
            };
            NewCluster { members, name, token: token.clone() }
        };
        restore(
            chain,
            &RestoreRequest { folder: &folder, wal: wal.as_deref(), new_cluster: &new_cluster, until, bump },
        )
    });
    let done = done.await?;
    let Restored { built, cluster, member, .. } = &done;
    let revision = built.revision + bump;
    let value = json!({
        "dataDir": args.data_dir, "walDir": args.wal_dir, "restoredRevision": built.revision, "revision": revision,
        "provenAt": built.proven, "memberID": format!("{:x}", member.id), "clusterID": format!("{:x}", cluster.id),
        "name": member.name, "peerURLs": member.peer_urls, "initialClusterToken": done.token,
        "source": done.source, "size": done.size, "quotaBytes": quota(done.size), "users": done.users,
    });
    print(&match args.output {
        Plain::Json => json::json(&value)?,
        Plain::Yaml => json::yaml(&value)?,
        Plain::Table => text(&args.data_dir, args.wal_dir.as_deref(), revision, &done),
    });
    Ok(ExitCode::SUCCESS)
}

/// The name of this member in --initial-cluster.
fn own_name(members: &Members, name: Option<&str>) -> Result<String, String> {
    // etcd's default name.
    let wanted = name.unwrap_or("default");
    match (members.iter().find(|(known, _)| known == wanted), members.as_slice(), name) {
        (Some((name, _)), ..) | (None, [(name, _)], None) => Ok(name.clone()),
        (None, _, Some(name)) => Err(format!("it does not contain {name:?}, the --name of this member")),
        (None, _, None) => Err("it contains several members: select this one with --name".to_owned()),
    }
}

/// This member alone, with its name and URLs in the backup.
fn alone(known: &[inspect::Member], name: Option<&str>) -> (Members, String) {
    let found = initial_cluster::found(known, name, initial_cluster::here);
    let urls = found.as_ref().map_or_else(|| vec![NOWHERE.to_owned()], |member| member.peer_urls.clone());
    let known = found.map(|member| member.name).filter(|name| !name.is_empty());
    let name = name.map(str::to_owned).or(known).unwrap_or_else(|| "default".to_owned());
    (vec![(name.clone(), urls)], name)
}

/// The quota to configure for etcd: 1.5 times the database, rounded up to GiB, and at least etcd's default.
fn quota(size: u64) -> u64 {
    (size + size / 2).div_ceil(1 << 30).max(QUOTA >> 30) << 30
}

fn text(folder: &Path, wal: Option<&Path>, revision: u64, done: &Restored) -> String {
    let Restored { built, cluster, member, size, users, .. } = done;
    let mut text = format!(
        "{} contains everything up to revision {}; etcd starts there at revision {revision}\n",
        folder.display(),
        built.revision,
    );
    let mut line = |what: &str, value: String| {
        let _ = writeln!(text, "  {what:<9} {value}");
    };
    line("from", done.source.clone());
    if Path::new(&done.source).ends_with("snap/db") {
        // After a power loss, the last writes are only in the log.
        line(
            "",
            "its write-ahead log is not read: after a power loss the last 100 ms of writes are only there"
                .to_owned(),
        );
    }
    line(
        "member",
        format!("{} at {}, of cluster {:x}", member.name, member.peer_urls.join(", "), cluster.id),
    );
    if member.peer_urls.iter().any(|url| url.as_str() == NOWHERE) {
        let update = format!("etcdctl member update {:x} --peer-urls=https://HOST:2380", member.id);
        line("", format!("other members cannot reach that URL; after the start: {update}"));
    }
    if cluster.members.len() > 1 {
        line(
            "others",
            format!("restore --revision {} on each host; all must print the same cluster id", built.revision),
        );
    }
    let log = match wal {
        Some(wal) => format!("{}: start etcd with this --wal-dir", wal.display()),
        None => "in the data directory; if etcd is started with --wal-dir, restore with --wal-dir".to_owned(),
    };
    line("log", log);
    if let Some(guess) = super::source::guessed(built) {
        line("leases", guess);
    }
    let quota = quota(*size);
    let needs = if quota > QUOTA {
        format!("; start etcd with --quota-backend-bytes={quota}")
    } else {
        String::new()
    };
    line("size", bytes(*size) + &needs);
    if !users.is_empty() {
        line("users", format!("authentication is on, as in the backup; users: {}", users.join(", ")));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quota_leaves_room_and_is_no_less_than_that_of_etcd() {
        assert_eq!([0, 1 << 30, 2 << 30, 6 << 30].map(quota), [2 << 30, 2 << 30, 3 << 30, 9 << 30]);
    }

    #[test]
    fn this_member_is_one_of_those_that_are_named() {
        let members =
            |names: &[&str]| names.iter().map(|name| ((*name).to_owned(), Vec::new())).collect::<Members>();
        assert_eq!(own_name(&members(&["a", "b"]), Some("b")).unwrap(), "b");
        assert_eq!(own_name(&members(&["a"]), None).unwrap(), "a");
        assert_eq!(own_name(&members(&["a", "default"]), None).unwrap(), "default");
        assert!(own_name(&members(&["a", "b"]), None).unwrap_err().contains("--name"));
        assert!(own_name(&members(&["a", "b"]), Some("c")).unwrap_err().contains("\"c\""));
    }
}
