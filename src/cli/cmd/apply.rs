//! `quorate apply`: shows the plan for a changed file, writes it and waits until the members match it.

mod file;
mod preview;
#[cfg(test)]
mod tests;
mod wait;

use std::process::ExitCode;
use std::time::Duration;

use quorate_api::manifest::parse_each;

use self::file::ManifestFile;
pub(super) use self::file::{document, write as write_file};
pub(super) use self::preview::{Preview, Restore};
pub(super) use self::wait::stopped_promotion;
use super::Outcome;
use super::target::Target;
use super::validate::{mistakes, read};
use crate::client::Client;
use crate::failure::{Exit, Failure};
use crate::output::{Plain, json, print};

/// Apply a FederatedEtcd at this site: show the plan, ask for confirmation, write the file, wait until it is done
///
/// First it shows the difference to the effective spec and the plan. Then it writes the file into the agent's manifest folder,
/// atomically. Every site that the file names needs the same file: run the command there too. A changed file becomes effective
/// when the sites of a majority of the voters and more than half of the sites that it names hold it.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  $ quorate apply -f main.yaml --dry-run            # the difference and the plan; nothing is written
  $ quorate apply -f main.yaml --yes --wait=false   # at all sites but the last one
  $ quorate apply -f main.yaml --timeout 1200       # at the last one: waits until it is done
  $ quorate apply -f main.yaml --dry-run -o json | jq '.[].plan'
  $ quorate apply -f main.yaml --context east --context west --context north   # in all of these Kubernetes clusters

Exit codes: 3 if a rule refuses the change, 5 after a timeout; see `quorate help` for the others.")]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub(super) struct Args {
    /// YAML with FederatedEtcd objects; - for stdin
    #[arg(short, long, value_name = "FILE")]
    file: String,
    /// Show the plan only
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
    /// Write the file even if a rule refuses a step of its plan; that step is still not taken
    #[arg(long)]
    even_if_refused: bool,
    /// Create the namespace in each Kubernetes cluster that does not have it
    #[arg(long, requires = "contexts")]
    create_namespace: bool,
    #[command(flatten)]
    waiting: WaitArgs,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    output: Plain,
    #[command(flatten)]
    target: Target,
}

/// How long the command waits.
#[derive(Debug, Clone, Copy, clap::Args)]
pub(super) struct WaitArgs {
    /// Wait until the members match the file
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_value_t = true,
          default_missing_value = "true", action = clap::ArgAction::Set)]
    wait: bool,
    /// Time limit of the wait
    #[arg(long, value_name = "SECONDS", default_value_t = 900)]
    timeout: u64,
}

pub(super) async fn run(args: Args) -> Outcome {
    let Args { file, dry_run, yes, even_if_refused, create_namespace, waiting, output, target } = args;
    let clients = target.clients()?;
    // Any agent knows all sites.
    let Some(client) = clients.first() else { return Ok(ExitCode::SUCCESS) };
    let mut previews = for_all(&clients, previews(client, &file, &read(&file)?).await?);
    if let Some(name) = std::path::Path::new(&file).file_name().filter(|_| file != "-") {
        for preview in &mut previews {
            preview.command = format!("quorate apply -f {}", name.display());
        }
    }
    let changes = || previews.iter().filter(|preview| !preview.unchanged);
    if output == Plain::Table {
        print(&previews.iter().map(|preview| preview.text(dry_run)).collect::<Vec<_>>().join("\n"));
    }
    let refused = changes().any(|preview| preview.refusal().is_some());
    if refused && !dry_run && !even_if_refused {
        let message = "not applied: a rule refuses the change";
        let hint = "change the file as the plan says; --even-if-refused writes it anyway, and the refused step waits";
        return Err(Failure::message(Exit::Unsafe, message).hint(hint));
    }
    let creates = create_namespace && !dry_run && changes().next().is_some();
    if creates {
        confirm(yes, output)?;
        for preview in changes() {
            let pods = clients.iter().filter_map(Client::pod);
            futures::future::try_join_all(
                pods.map(|pod| pod.create_namespace(preview.key.namespace.as_str())),
            )
            .await?;
        }
    }
    let done = if dry_run {
        Done::default()
    } else {
        put(client, &previews, yes || creates, output, waiting).await?
    };
    match output {
        Plain::Table => print(&done.text()),
        Plain::Json | Plain::Yaml => {
            let plain: Vec<_> =
                previews.iter().map(|preview| preview.json(&done.written, done.lines.is_some())).collect();
            print(&if output == Plain::Json { json::json(&plain)? } else { json::yaml(&plain)? });
        }
    }
    Ok(if refused && dry_run { ExitCode::from(Exit::Unsafe as u8) } else { ExitCode::SUCCESS })
}

/// What was written, and the result of the wait.
#[derive(Debug, Default)]
pub(super) struct Done {
    /// Where something was written.
    pub(super) written: Vec<String>,
    /// A line for each federation that is up to date; none without a wait.
    pub(super) lines: Option<Vec<String>>,
}

impl Done {
    pub(super) fn text(&self) -> String {
        let written = self.written.iter().map(|place| format!("written: {place}\n"));
        written.chain(self.lines.iter().flatten().map(|line| format!("{line}\n"))).collect()
    }
}

/// Asks for confirmation, writes the changed documents, and waits for all.
pub(super) async fn put(
    client: &Client,
    previews: &[Preview],
    yes: bool,
    output: Plain,
    waiting: WaitArgs,
) -> Result<Done, Failure> {
    let mut done = Done::default();
    if previews.iter().any(|preview| !preview.unchanged) {
        confirm(yes, output)?;
    }
    for preview in previews.iter().filter(|preview| !preview.unchanged) {
        write(preview).await?;
        done.written.push(preview.place.to_string());
    }
    if waiting.wait {
        done.lines = Some(wait::all(client, previews, Duration::from_secs(waiting.timeout)).await?);
    }
    Ok(done)
}

/// The same for the objects of all clusters that were named, if any were.
pub(super) fn for_all(clients: &[Client], mut previews: Vec<Preview>) -> Vec<Preview> {
    let pods: Vec<_> = clients.iter().filter_map(Client::pod).cloned().collect();
    for preview in previews.iter_mut().filter(|_| !pods.is_empty()) {
        preview.place = ManifestFile::Clusters(pods.clone());
        // The other clusters may hold something else.
        preview.unchanged &= pods.len() == 1;
    }
    previews
}

/// Reads all federations of a file and plans each, as seen from the site of one agent.
pub(super) async fn previews(client: &Client, file: &str, text: &str) -> Result<Vec<Preview>, Failure> {
    let bad = |problems: &[quorate_api::Problem]| {
        let text = mistakes(file, problems);
        Failure::message(Exit::Usage, format!("{file} cannot be used:\n{}", text.trim_end()))
    };
    let documents = parse_each(text).map_err(|error| bad(&error.problems))?;
    let problems: Vec<_> = documents
        .iter()
        .filter_map(|document| document.as_ref().err())
        .flat_map(|e| e.problems.clone())
        .collect();
    if !problems.is_empty() {
        return Err(bad(&problems));
    }
    let mut previews = Vec::new();
    let site = client.site().await?;
    for manifest in documents.into_iter().flatten() {
        let key = manifest.key.clone();
        let report = client.view(key.namespace.as_str(), key.name.as_str()).await?;
        let place = ManifestFile::find(&site, report.as_ref(), &key)?;
        let text = document(text, &key).unwrap_or_else(|| text.to_owned());
        previews.push(Preview::new(&site, report.as_ref(), manifest, text, place));
    }
    if previews.is_empty() {
        return Err(Failure::message(Exit::Usage, format!("{file}: no FederatedEtcd in it")));
    }
    Ok(previews)
}

fn confirm(yes: bool, output: Plain) -> Result<(), Failure> {
    super::confirm::ask(
        "Write it?",
        yes,
        output,
        ("not applied", "check the plan with --dry-run, then use --yes"),
    )
}

/// Writes the file atomically, or changes the objects.
async fn write(preview: &Preview) -> Result<(), Failure> {
    let Preview { key, document, place, restore, .. } = preview;
    let pods = match place {
        ManifestFile::New(path) | ManifestFile::Known(path) => {
            return file::write(path, &place.content(key, document)?);
        }
        ManifestFile::Clusters(pods) => pods,
    };
    // No object changes unless all of them can.
    for dry_run in [true, false] {
        for pod in pods {
            match restore {
                Restore::Only(lines) => pod.set_restore(key, Some(lines), dry_run).await?,
                Restore::Promotion(to, lines) => {
                    pod.promote(key, to.as_ref(), lines.as_ref(), dry_run).await?;
                }
                _ if dry_run => {}
                Restore::Applied => pod.apply(document, key.namespace.as_str()).await?,
                Restore::Dropped => {
                    pod.apply(document, key.namespace.as_str()).await?;
                    pod.set_restore(key, None, false).await?;
                }
            }
        }
    }
    Ok(())
}
