//! `quorate snapshot keys` and `get`: the keys and values in a backup.

use std::ffi::OsString;
use std::io::{IsTerminal as _, Write as _};
use std::process::ExitCode;
use std::sync::Arc;

use quorate_snapshot::keyspace::{Keyspace, Selection};
use serde_json::json;

use super::source::Source;
use crate::cmd::Outcome;
use crate::failure::{Exit, Failure};
use crate::output::Plain;
use crate::output::keys::{KeyList, fields, printable};
use crate::output::progress::Bar;

/// List the keys in a backup, without restoring it
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  $ quorate snapshot keys s3://backups/main --prefix /registry/configmaps/shop/ --at 8:00
  $ quorate snapshot keys main.db --values -o json")]
pub(super) struct Args {
    #[command(flatten)]
    source: Source,
    /// Only the keys that begin with this
    #[arg(long, default_value = "", hide_default_value = true)]
    prefix: OsString,
    /// Print the values too
    #[arg(long)]
    values: bool,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    output: Plain,
}

/// Print the value of a key in a backup; into a file or a pipe exactly its bytes
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  $ quorate snapshot get s3://backups/main /service/db/config --at 'yesterday 17:30' > config.json")]
pub(super) struct Get {
    #[command(flatten)]
    source: Source,
    /// The key
    key: OsString,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    output: Plain,
}

/// The selected keys of exactly the requested state.
pub(super) async fn read(source: &Source, selection: Selection) -> Result<(Keyspace, u64), Failure> {
    source.keys(source.at(&source.when).find().await?, selection, Arc::new(Bar::strict("reading"))).await
}

pub(super) async fn run(Args { source, prefix, values, output }: Args) -> Outcome {
    let (mut keys, revision) = read(&source, Selection::Prefix(prefix.into_encoded_bytes())).await?;
    let mut list = KeyList::new(output);
    while let Some(version) = keys.next_key().map_err(|error| source.damaged(error))? {
        let value = if values { format!("\n  {}", printable(&version.value)) } else { String::new() };
        list.add(&version.key, &(printable(&version.key) + &value), fields(&version, values));
    }
    list.finish(&json!({"revision": revision}))?;
    Ok(ExitCode::SUCCESS)
}

pub(super) async fn get(Get { source, key, output }: Get) -> Outcome {
    let key = key.into_encoded_bytes();
    let (mut keys, revision) = read(&source, Selection::Key(key.clone())).await?;
    let version = keys.next_key().map_err(|error| source.damaged(error))?.ok_or_else(|| {
        Failure::message(Exit::Usage, format!("there is no key {} at revision {revision}", printable(&key)))
            .hint("`quorate snapshot history` shows when it existed")
    })?;
    let (mut out, mut list) = (std::io::stdout(), KeyList::new(output));
    if output == Plain::Table && !out.is_terminal() {
        out.write_all(&version.value)?;
    } else {
        let lines: Vec<_> = version.value.split(|byte| *byte == b'\n').map(printable).collect();
        list.add(&key, &lines.join("\n"), fields(&version, true));
    }
    list.finish(&json!({"revision": revision}))?;
    Ok(ExitCode::SUCCESS)
}
