//! `quorate snapshot save`: a full snapshot of a running etcd.

use std::path::Path;
use std::process::ExitCode;

use quorate_backup::full::{self, Alone, Identity, Saved};
use quorate_backup::journal::{Journal, folder};
use quorate_backup::store::Store;
use serde_json::json;

use super::encryption::PublicKeys;
use super::etcd::{Member, failed};
use super::export::new;
use crate::cmd::Outcome;
use crate::failure::{Exit, Failure};
use crate::output::progress::Bar;
use crate::output::table::bytes;
use crate::output::{Plain, json, print};

/// Save a full snapshot of a running etcd
///
/// A file has the format of `etcdctl snapshot save`. In a folder or at a URL, the snapshot is compressed, and
/// `snapshot follow` can continue it.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  $ quorate snapshot save main.db --endpoint http://127.0.0.1:2379
  $ quorate snapshot save main.db --endpoint https://etcd-0:2379 --cacert ca.crt --user root:secret
  $ quorate snapshot save s3://backups/main --endpoint https://etcd-0:2379 --cacert ca.crt --cert me.crt --key me.key")]
pub(super) struct Args {
    /// A new file, or the folder or URL of a backup
    #[arg(value_name = "PLACE")]
    place: String,
    #[command(flatten)]
    member: Member,
    #[command(flatten)]
    keys: PublicKeys,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    output: Plain,
}

pub(super) async fn run(args: Args) -> Outcome {
    let Args { place, member, keys, output } = args;
    let path = Path::new(&place);
    let folder = place.contains("://") || path.is_dir();
    if !folder && !keys.recipients.is_empty() {
        let hint = "name a folder that exists, or a URL";
        return Err(
            Failure::message(Exit::Usage, "a file in the format of etcdctl is not encrypted").hint(hint)
        );
    }
    if !folder {
        new(path)?;
    }
    let (client, alone) = full::willing(&member.connect().await?).await.map_err(failed)?;
    let bar = Bar::start("saving");
    let reported = |done: u64, left: u64| bar.at(done, left);
    let (value, text) = if folder {
        let identity = identity(&client, &keys).await?;
        let store = to_write(&place, &identity).await?;
        let mut journal = Journal::read(&store, &identity.federation.to_string()).await.map_err(failed)?;
        let entry =
            full::to_store(&client, &store, &mut journal, &identity, &reported).await.map_err(failed)?;
        let segment = entry.segment.as_ref().map_or_default(|s| (s.last_rev, s.size));
        (json!(entry), format!("revision {} saved in {}: {}\n", segment.0, place, bytes(segment.1)))
    } else {
        let Saved { size, revision } = full::to_file(&client, path, &reported).await.map_err(failed)?;
        let text = format!("{place}: {} up to revision {revision}, checksum correct\n", bytes(size));
        (json!({ "file": place, "size": size, "revision": revision }), text)
    };
    drop(bar);
    match alone {
        Some(Alone::NoLeader) => {
            eprintln!("this member has no leader: the most recent writes of the cluster may be missing");
        }
        Some(Alone::Learner) => {
            eprintln!("this member is a learner: writes that were not replicated to it yet are missing");
        }
        None => {}
    }
    print(&match output {
        Plain::Json => json::json(&value)?,
        Plain::Yaml => json::yaml(&value)?,
        Plain::Table => text,
    });
    Ok(ExitCode::SUCCESS)
}

/// Opens the store at a place for writing.
pub(super) async fn to_write(place: &str, identity: &Identity) -> Result<Store, Failure> {
    let store = Store::open(place).map_err(|error| failed(error.into()))?;
    let probe = format!("{}/probe/{}", folder(&identity.federation.to_string()), identity.boot);
    if store.excludes(&probe).await.map_err(|error| failed(error.into()))? {
        return Ok(store);
    }
    eprintln!("{place} does not support conditional writes: never let another one write there");
    Ok(store.of_one_writer())
}

/// Identifies an etcd that has no federation by its cluster id.
pub(super) async fn identity(
    client: &quorate_link::etcd::EtcdClient,
    keys: &PublicKeys,
) -> Result<Identity, Failure> {
    let status = client.status().await.map_err(|error| {
        failed(quorate_backup::Error::Etcd { endpoint: client.endpoint().to_owned(), error })
    })?;
    let host = rustix::system::uname();
    Ok(Identity {
        recipients: keys.recipients.clone(),
        ..Identity::of(status.header.cluster_id, host.nodename().to_string_lossy().into_owned())
    })
}
