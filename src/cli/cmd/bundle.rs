//! `quorate support-bundle`: the data that are needed to diagnose a site, without secrets.

mod collect;
mod redact;
#[cfg(test)]
mod tests;
mod write;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use quorate_link::clock::Clock;

use self::collect::collect;
use super::Outcome;
use super::target::Target;
use crate::failure::{Exit, Failure};
use crate::output::print;
use crate::output::progress::Spinner;
use crate::output::table::{bytes, count};

/// Collect diagnostic data of this site in one file, without secrets
///
/// It contains status, views, events, configuration, manifests, the ends of logs, metrics, versions, and the findings
/// of `quorate doctor`. Private keys, join tokens and user data are left out; README.md in the bundle lists what was
/// left out, and why. Check it before you share it: it contains names of sites, hosts and addresses.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  $ quorate support-bundle
  $ quorate support-bundle --config /etc/quorate/quorate.yaml -o east.tar.zst
  $ quorate support-bundle --context east -o east.tar.zst              # of a Kubernetes cluster
  $ quorate support-bundle -o east/ --log /var/log/quorate/agent.log   # as a folder, with another log")]
pub(super) struct Args {
    /// A file that ends with .tar.zst, a new folder, or - for stdout [default: ./quorate-support-SITE-TIME.tar.zst]
    #[arg(short, long, value_name = "FILE|DIR")]
    output: Option<PathBuf>,
    /// Include the end of this log too; the last lines of the agent's log are always included
    #[arg(long, value_name = "FILE")]
    log: Vec<PathBuf>,
    #[command(flatten)]
    target: Target,
}

pub(super) async fn run(args: Args) -> Outcome {
    let Args { output, log, target } = args;
    let client = target.client()?;
    if let Some(pod) = client.pod() {
        let path =
            output.unwrap_or_else(|| format!("quorate-support-{}.tar.zst", Clock::unix_seconds()).into());
        let file = write::create(&path).map_err(|error| unwritten(&path, error))?;
        return pod.run(&["support-bundle", "--output", "-"], file.into()).await;
    }
    let config = target.config()?;
    let state_dir = target.state_dir(config.as_ref()).to_owned();
    let spinner = Spinner::start("collecting");
    let bundle = collect(&client, config.as_ref(), &state_dir, &log).await?;
    drop(spinner);
    let name = || PathBuf::from(format!("quorate-support-{}-{}.tar.zst", bundle.site, Clock::unix_seconds()));
    let output = output.unwrap_or_else(name);
    write::write(&bundle, &output).map_err(|error| unwritten(&output, error))?;
    let size: usize = bundle.files.values().map(Vec::len).sum();
    let print_line: fn(&str) = if output == Path::new("-") { |text: &str| eprint!("{text}") } else { print };
    print_line(&format!(
        "{}: {}, {} before compression\n",
        output.display(),
        count(bundle.files.len(), "file"),
        bytes(size as u64)
    ));
    eprintln!("Check it before you share it; README.md in it lists what was left out, and why.");
    Ok(ExitCode::SUCCESS)
}

fn unwritten(path: &Path, error: std::io::Error) -> Failure {
    let error = anyhow::Error::new(error).context(format!("cannot write {}", path.display()));
    Failure::new(Exit::Usage, error).hint("choose another path with -o")
}
