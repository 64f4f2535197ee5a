//! `/snapshot/full`, `/snapshot/delta` and `/snapshot/latest` as in etcd-backup-restore, so that its clients, such as
//! gardenlet, work unchanged. A call returns once enough sites hold the backup, and with `final=true` also the
//! store. `/metrics` has figures under the names of that program.

use std::time::Duration;

use futures::future::BoxFuture;
use jiff::Timestamp;
use quorate_backup::journal::Journal;
use quorate_core::backup::{self, Copies, Work};
use quorate_core::condition::{ConditionStatus, ConditionType, Status};
use quorate_core::controller::Published;
use quorate_core::id::Revision;
use quorate_core::report::SaveReport;
use quorate_snapshot::manifest::live;
use serde::Serialize;
use serde_json::json;

use crate::adapters::Variables;
use crate::fault::Fault;
use crate::handle::Handle;
use crate::local_backups::pack::final_key;

/// How long a call waits for a snapshot: an etcd of 8 GiB may need minutes. Most clients give up earlier.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_mins(15);
/// Interval of checks whether the store has a snapshot.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The URL of a store, and its own credentials if it has any.
pub type StoreAccess = (String, Option<Variables>);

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

/// Whether enough sites hold the requested backup.
fn saved(published: &Published, how: Work, SaveReport { revision, request }: SaveReport) -> bool {
    let Some(view) = published.view.as_deref() else { return false };
    let full = || backup::newest(view).is_some_and(|copies| copies.full >= revision);
    backup::fulfilled(view, request, revision).is_some() && (how == Work::Changes || full())
}

/// Waits until the store, if there is one, has the newest full snapshot, and marks it as final there.
async fn stored(federation: &Handle, store: Option<StoreAccess>) -> Result<(), Fault> {
    let Some((url, credentials)) = store else { return Ok(()) };
    loop {
        let published = federation.published();
        let chain =
            published.view.as_deref().and_then(backup::newest).and_then(|copies| copies.chain.clone());
        let uid = published.status.uid.map_or_default(|uid| uid.to_string());
        // A store without conditional writes has a folder for each site.
        let folders: Vec<_> =
            published.status.sites.iter().map(|site| format!("{url}/{}", site.name)).collect();
        for url in [&url].into_iter().chain(&folders) {
            let store = crate::backup::open(url, credentials.as_ref())?;
            let journal = Journal::read(&store, &uid).await.map_err(|error| Fault::from_error(&error))?;
            let mut files = live(&journal.entries).into_iter();
            if let Some((_, full)) = files.find(|(_, file)| Some(file.id.as_str()) == chain.as_deref()) {
                let (store, key) = (store.of_one_writer(), final_key(&uid, full.last_rev));
                let marked = store.create(&key, full.id.clone().into()).await;
                return marked.map(drop).map_err(|error| Fault::from_error(&error));
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The figures that the alerts for etcd-backup-restore use. They fire if a snapshot is old and required.
fn metrics(status: &Status, newest: Option<&Copies>) -> String {
    let ready = status.conditions.iter().find(|condition| condition.kind == ConditionType::BackupReady);
    let required = ready.map(|ready| u64::from(ready.status != ConditionStatus::True));
    let full = newest.filter(|copies| copies.full_at_s > 0);
    let figures = [
        ("latest_revision", full.and_then(|full| full.full.0.try_into().ok()), status.backup.revision),
        ("latest_timestamp", full.map(|full| full.full_at_s), status.backup.saved_at),
        ("required", full.map(|full| u64::from(full.last > full.full)).max(required), required),
    ];
    let family = |(name, full, changes): (&str, Option<u64>, Option<u64>)| {
        let line = |kind, value| format!("etcdbr_snapshot_{name}{{kind=\"{kind}\"}} {value}\n");
        let lines = [("Full", full), ("Incr", changes)].map(|(kind, value)| Some(line(kind, value?)));
        format!("# TYPE etcdbr_snapshot_{name} gauge\n{}", lines.into_iter().flatten().collect::<String>())
    };
    figures.map(family).concat()
}

/// Answers a path with its query: an HTTP status and a body. `store` finds the store of the federation.
pub async fn answer(
    federation: Handle,
    asked: String,
    store: BoxFuture<'_, Result<Option<StoreAccess>, Fault>>,
) -> (u16, Vec<u8>) {
    let (path, query) = asked.split_once('?').unwrap_or((&asked, ""));
    let is_final = query.split('&').any(|part| part == "final=true");
    let how = match path {
        "/snapshot/full" => Some(Work::Full),
        "/snapshot/delta" => Some(Work::Changes),
        "/snapshot/latest" => None,
        "/metrics" => {
            let published = federation.published();
            let newest = published.view.as_deref().and_then(backup::newest);
            return (200, metrics(&published.status, newest).into_bytes());
        }
        _ => return problem(404, "ask for /snapshot/full, /snapshot/delta or /snapshot/latest"),
    };
    let mut updates = federation.watch();
    if let Some(how) = how {
        let Some(wanted) = federation.save(how).await else {
            return problem(503, "no backups are kept here");
        };
        let done = updates.wait_for(|published| saved(published, how, wanted));
        if !matches!(tokio::time::timeout(SNAPSHOT_TIMEOUT, done).await, Ok(Ok(_))) {
            return problem(504, &backup_problem(&federation.published()));
        }
    }
    // The caller is about to delete the etcd.
    if is_final && how == Some(Work::Full) {
        let stored = Box::pin(async { stored(&federation, store.await?).await });
        match tokio::time::timeout(SNAPSHOT_TIMEOUT, stored).await {
            Ok(Ok(())) => {}
            Ok(Err(fault)) => return problem(502, &format!("the store cannot be used: {fault}")),
            Err(_) => {
                return problem(
                    504,
                    &format!("not in the store: {}", backup_problem(&federation.published())),
                );
            }
        }
    }
    let published = federation.published();
    let Some(copies) = published.view.as_deref().and_then(backup::newest) else {
        return problem(404, &backup_problem(&published));
    };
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
fn backup_problem(published: &Published) -> String {
    let reported =
        published.status.conditions.iter().find(|condition| condition.kind == ConditionType::BackupReady);
    reported.map_or_else(|| "backup state unknown".to_owned(), |condition| condition.message.clone())
}

fn problem(status: u16, error: &str) -> (u16, Vec<u8>) {
    json(status, &json!({ "error": error }))
}

fn json(status: u16, body: &serde_json::Value) -> (u16, Vec<u8>) {
    (status, body.to_string().into_bytes())
}
