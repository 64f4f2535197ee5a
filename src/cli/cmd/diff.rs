//! `quorate diff`: what a file would change at each site.

use std::process::ExitCode;

use serde_json::json;

use super::Outcome;
use super::apply::previews;
use super::target::Target;
use super::validate::read;
use crate::output::{Plain, json, print};

/// Show the difference between a file and the effective spec
///
/// Nothing is changed. With several clusters each one is compared; the result should be the same everywhere.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  $ quorate diff -f main.yaml
  $ quorate diff -f main.yaml --context east --context west --context north

Exit codes: 0 nothing differs, 1 something does; see `quorate help` for the others.")]
pub(super) struct Args {
    /// YAML with FederatedEtcd objects; - for stdin
    #[arg(short, long, value_name = "FILE")]
    file: String,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    output: Plain,
    #[command(flatten)]
    target: Target,
}

pub(super) async fn run(args: Args) -> Outcome {
    let Args { file, output, target } = args;
    let text = read(&file)?;
    let mut found = Vec::new();
    for client in target.clients()? {
        for preview in previews(&client, &file, &text).await? {
            found.push((client.to_string(), preview));
        }
    }
    let plain: Vec<_> = found
        .iter()
        .map(|(place, preview)| json!({"place": place, "federation": preview.key, "diff": preview.diff}))
        .collect();
    print(&match output {
        Plain::Json => json::json(&plain)?,
        Plain::Yaml => json::yaml(&plain)?,
        Plain::Table => found
            .iter()
            .filter(|(_, preview)| !preview.diff.is_empty())
            .fold(String::new(), |text, (place, preview)| {
                text + &format!("{}, {place}\n{}", preview.key, preview.diff)
            }),
    });
    Ok(ExitCode::from(u8::from(found.iter().any(|(_, preview)| !preview.diff.is_empty()))))
}
