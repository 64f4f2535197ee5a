//! `kubectl quorate mesh connect`: copies root certificates and addresses between clusters. No key is copied.

pub(super) mod address;
pub(super) mod exchange;

use std::path::PathBuf;
use std::process::ExitCode;

use serde_json::json;

use self::exchange::{Connected, Introduction, Request, State, connect};
use crate::cmd::Outcome;
use crate::failure::{Exit, Failure};
use crate::output::{Plain, json as output, print};

/// Establish trust between Kubernetes clusters: copy the root certificates of each one to all others
///
/// It copies root certificates only: no key and no kubeconfig leaves a cluster. A cluster that already trusts other
/// roots for a site is not changed, but reported, unless that site is named with --replace.
///
/// If the chart values of a cluster contain no endpoint for another one, its agents use the load balancer of that
/// cluster's Service. Run this command again when the load balancer gets another address.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  $ quorate mesh connect --context east --context west --context north
  $ quorate mesh connect --context east --context west -n quorate-system --dry-run
  $ quorate mesh connect --context east --context west --context north --replace north")]
pub(super) struct Args {
    /// Contexts of the Kubernetes clusters, at least two
    #[arg(long = "context", value_name = "CONTEXT", required = true)]
    contexts: Vec<String>,
    /// Kubeconfig file [default: the one that kubectl uses]
    #[arg(long, value_name = "FILE", env = "KUBECONFIG", hide_env_values = true)]
    kubeconfig: Option<PathBuf>,
    /// The namespace of the agents
    #[arg(short, long, value_name = "NAMESPACE", default_value = "quorate-system")]
    namespace: String,
    /// Name of the agents' Service, which is the name of the Helm release
    #[arg(long, value_name = "NAME", default_value = "quorate")]
    service: String,
    /// A site that was lost: accept the roots of its new installation, or drop its roots if it has none among the contexts
    #[arg(long, value_name = "SITE")]
    replace: Vec<String>,
    /// Only show what would change
    #[arg(long)]
    dry_run: bool,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    output: Plain,
}

pub(super) async fn run(args: Args) -> Outcome {
    let Args { contexts, kubeconfig, namespace, service, replace, dry_run, output } = args;
    if contexts.len() < 2 {
        return Err(Failure::message(Exit::Usage, "this command needs at least two contexts"));
    }
    let request = Request { contexts, kubeconfig, namespace, service, replace, dry_run };
    let Connected { introductions, missing_address } = connect(request).await?;
    report(&introductions, dry_run, output)?;
    if let Some(failure) = missing_address {
        return Err(failure);
    }
    match introductions.iter().find(|introduction| introduction.state == State::Other) {
        None => Ok(ExitCode::SUCCESS),
        Some(Introduction { context, site, .. }) => Err(Failure::message(
            Exit::Unsafe,
            format!("{context} already trusts other roots for site {site}"),
        )
        .hint(format!("if {site} was installed again, run this again with --replace {site}"))),
    }
}

fn report(introductions: &[Introduction], dry_run: bool, form: Plain) -> Result<(), Failure> {
    let text = match form {
        Plain::Json => output::json(&json!({"dryRun": dry_run, "clusters": introductions}))?,
        Plain::Yaml => output::yaml(&json!({"dryRun": dry_run, "clusters": introductions}))?,
        Plain::Table => {
            let line = |introduction: &Introduction| {
                let word = match (introduction.state, dry_run) {
                    (State::Known, _) => "trusts already",
                    (State::New, false) => "trusts now",
                    (State::New, true) => "would trust",
                    (State::Other, _) => "trusts other roots for",
                    (State::Replaced, false) => "trusts only the new roots of",
                    (State::Replaced, true) => "would trust only the new roots of",
                    (State::Dropped, false) => "no longer trusts",
                    (State::Dropped, true) => "would no longer trust",
                };
                let place = introduction.address.as_ref().map_or_default(|at| format!(", at {at}"));
                format!("{} {word} {}{place}\n", introduction.context, introduction.site)
            };
            introductions.iter().map(line).collect()
        }
    };
    print(&text);
    Ok(())
}
