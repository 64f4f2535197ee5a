//! `quorate crds`.

use std::process::ExitCode;

use quorate_api::crd;
use serde_json::json;

use super::Outcome;
use crate::output::{json, print};

/// Print the CustomResourceDefinitions.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  $ quorate crds | kubectl apply --server-side -f -
  $ quorate crds -o json")]
pub(super) struct Args {
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    output: Form,
}

/// The output formats; there is no table.
#[derive(Debug, Clone, Copy, Default, clap::ValueEnum)]
enum Form {
    /// YAML, for `kubectl apply`
    #[default]
    Yaml,
    /// JSON
    Json,
}

pub(super) fn run(args: &Args) -> Outcome {
    let Args { output } = args;
    let definitions = [crd::definition(), crd::snapshot_definition(), crd::user_definition()];
    print(&match output {
        Form::Yaml => definitions.each_ref().map(crd::yaml).join("---\n"),
        Form::Json => json::json(&json!({"apiVersion": "v1", "kind": "List", "items": definitions}))?,
    });
    Ok(ExitCode::SUCCESS)
}
