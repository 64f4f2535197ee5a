//! `/snapshot/full`, `/snapshot/delta` and `/snapshot/latest` as in etcd-backup-restore, so that its clients, such as
//! gardenlet, work unchanged. A call returns once enough sites hold the backup.

use std::time::Duration;

use k8s_openapi::jiff::Timestamp;
use quorate_core::backup::{self, Copies, Work};
use quorate_core::condition::ConditionType;
use quorate_core::id::Revision;
use serde::Serialize;
use serde_json::json;

use crate::federation::{Handle, Snapshot};

/// How long a call waits for a snapshot: an etcd of 8 GiB may need minutes. Most clients give up earlier.
const PATIENCE: Duration = Duration::from_mins(15);

/// One snapshot. Some fields have no meaning here, but clients require them.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct File<'a> {
    kind: &'static str,
    start_revision: Revision,
    last_revision: Revision,
    /// Known only of the newest one.
    #[serde(skip_serializing_if = "Option::is_none")]
    created_on: Option<String>,
    snap_dir: &'static str,
    snap_name: &'a str,
    is_chunk: bool,
    is_final: bool,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Latest<'a> {
    full_snapshot: File<'a>,
    delta_snapshots: Vec<File<'a>>,
}

/// The newest backup: a full snapshot, and all changes after it as one delta.
fn latest(copies: &Copies, is_final: bool) -> Latest<'_> {
    let saved = i64::try_from(copies.at_s).ok().and_then(|at| Timestamp::from_second(at).ok());
    let file = |kind, start_revision, last_revision| File {
        kind,
        start_revision,
        last_revision,
        created_on: saved.filter(|_| last_revision == copies.last).map(|at| at.to_string()),
        snap_dir: "",
        snap_name: copies.chain.as_deref().unwrap_or_default(),
        is_chunk: false,
        is_final,
    };
    let changes = (copies.last > copies.full).then(|| file("Incr", Revision(copies.full.0 + 1), copies.last));
    Latest {
        full_snapshot: file("Full", Revision(0), copies.full),
        delta_snapshots: changes.into_iter().collect(),
    }
}

/// Whether enough sites hold a backup of the requested kind up to a revision.
fn saved(snapshot: &Snapshot, how: Work, revision: Revision) -> bool {
    let full =
        || snapshot.view.as_deref().and_then(backup::newest).is_some_and(|copies| copies.full >= revision);
    snapshot.status.backed_up(revision) && (how == Work::Changes || full())
}

/// Answers a path with its query: an HTTP status and JSON.
pub(crate) async fn answer(federation: Handle, asked: String) -> (u16, Vec<u8>) {
    let (path, query) = asked.split_once('?').unwrap_or((&asked, ""));
    let how = match path {
        "/snapshot/full" => Some(Work::Full),
        "/snapshot/delta" => Some(Work::Changes),
        "/snapshot/latest" => None,
        _ => return problem(404, "ask for /snapshot/full, /snapshot/delta or /snapshot/latest"),
    };
    let mut snapshots = federation.watch();
    if let Some(how) = how {
        let Some(revision) = federation.save(how).await else {
            return problem(503, "no backups are kept here");
        };
        let done = snapshots.wait_for(|snapshot| saved(snapshot, how, revision));
        if !matches!(tokio::time::timeout(PATIENCE, done).await, Ok(Ok(_))) {
            return problem(504, &trouble(&federation.snapshot()));
        }
    }
    let snapshot = federation.snapshot();
    let Some(copies) = snapshot.view.as_deref().and_then(backup::newest) else {
        return problem(404, &trouble(&snapshot));
    };
    let is_final = query.split('&').any(|part| part == "final=true");
    let Latest { full_snapshot, mut delta_snapshots } = latest(copies, is_final);
    json(
        200,
        &match how {
            None => json!({"fullSnapshot": full_snapshot, "deltaSnapshots": delta_snapshots}),
            Some(Work::Changes) if !delta_snapshots.is_empty() => json!(delta_snapshots.remove(0)),
            Some(_) => json!(full_snapshot),
        },
    )
}

/// What blocks backups, as the status describes it.
fn trouble(snapshot: &Snapshot) -> String {
    let told =
        snapshot.status.conditions.iter().find(|condition| condition.kind == ConditionType::BackupReady);
    told.map_or_else(|| "backup state unknown".to_owned(), |condition| condition.message.clone())
}

fn problem(status: u16, error: &str) -> (u16, Vec<u8>) {
    json(status, &json!({ "error": error }))
}

fn json(status: u16, body: &serde_json::Value) -> (u16, Vec<u8>) {
    (status, body.to_string().into_bytes())
}
