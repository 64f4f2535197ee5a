//! `quorate snapshots --deleted` and `--delete`: the backups at a site of federations that do not run there.

use std::process::ExitCode;

use quorate_core::backup::earlier::Leftover;
use quorate_core::id::Uid;
use serde::Serialize;

use super::time;
use crate::client::Client;
use crate::cmd::{Outcome, confirm};
use crate::failure::{Exit, Failure};
use crate::output::table::{bytes, table};
use crate::output::{Plain, json, print};

/// The backups of one uid at one site.
#[derive(Serialize)]
struct Found {
    site: String,
    #[serde(flatten)]
    leftover: Leftover,
}

async fn find(client: &Client, wanted: impl Fn(&Leftover) -> bool) -> Result<Vec<Found>, Failure> {
    let site = client.site().await?.site;
    let all = client.leftovers().await?.into_iter().filter(wanted);
    Ok(all.map(|leftover| Found { site: site.clone(), leftover }).collect())
}

fn text(all: &[Found]) -> String {
    let row = |Found { site, leftover: Leftover { federation, backups } }: &Found| {
        vec![
            site.clone(),
            federation.to_string(),
            backups.uid.to_string(),
            backups.revision.to_string(),
            time(backups.saved_at),
            bytes(backups.size),
            backups.deleted_at.map_or_else(|| "not known".to_owned(), time),
        ]
    };
    let headings = ["SITE", "FEDERATION", "UID", "REVISION", "SAVED", "SIZE", "DELETED"];
    table(0, &headings, all.iter().map(row).collect())
}

fn show(all: &[Found], output: Plain, plain: impl FnOnce() -> String) -> Outcome {
    print(&match output {
        Plain::Json => json::json(&all)?,
        Plain::Yaml => json::yaml(&all)?,
        Plain::Table => plain(),
    });
    Ok(ExitCode::SUCCESS)
}

/// Lists those of all names, or of one.
pub(super) async fn list(clients: &[Client], name: Option<&str>, output: Plain) -> Outcome {
    let named = |Leftover { federation, .. }: &Leftover| {
        name.is_none_or(|name| name == federation.to_string() || name == federation.name.as_str())
    };
    let mut all = Vec::new();
    for client in clients {
        all.extend(find(client, named).await?);
    }
    show(&all, output, || {
        if all.is_empty() { "no backups of deleted federations\n".to_owned() } else { text(&all) }
    })
}

/// Removes those of one uid.
pub(super) async fn remove(clients: &[Client], uid: Uid, yes: bool, output: Plain) -> Outcome {
    let (mut all, mut holders) = (Vec::new(), Vec::new());
    for client in clients {
        if let Some(status) = client.all().await?.iter().find(|status| status.uid == Some(uid))
            && client.leftovers().await?.iter().all(|old| old.backups.uid != uid)
        {
            let text = format!(
                "not removed: {uid} is the uid of {}/{}, which needs its backups",
                status.namespace, status.name
            );
            return Err(
                Failure::message(Exit::Unsafe, text).hint("delete the federation at all of its sites first")
            );
        }
        let found = find(client, |old| old.backups.uid == uid).await?;
        holders.extend(found.first().map(|_| client));
        all.extend(found);
    }
    if all.is_empty() {
        let failure = Failure::message(Exit::Usage, format!("there are no backups with the uid {uid} here"));
        return Err(failure.hint("`quorate snapshots --deleted` lists them"));
    }
    if output == Plain::Table {
        print(&text(&all));
    }
    let hint = "check the list with --deleted, then use --yes";
    confirm::ask("Remove them permanently?", yes, output, ("not removed", hint))?;
    for client in holders {
        client.remove_leftovers(uid).await?;
    }
    show(&all, output, || "removed; other sites and the bucket keep their own copies\n".to_owned())
}
