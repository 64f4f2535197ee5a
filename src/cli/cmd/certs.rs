//! `quorate certs`: the rotation of the CA roots of a site.

use std::fmt::Write as _;
use std::process::ExitCode;
use std::time::Duration;

use clap::Subcommand;
use quorate_core::reason::Code;
use quorate_core::rotation::{Phase, Progress};
use quorate_link::clock::Clock;

use super::Outcome;
use super::target::Target;
use crate::client::Client;
use crate::failure::{Exit, Failure};
use crate::output::progress::Spinner;
use crate::output::{Plain, json, print};

/// Poll interval.
const LOOK: Duration = Duration::from_millis(500);

/// Replace the certificate authorities of a site while etcd runs
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  $ quorate certs rotate
  $ quorate certs status")]
pub(super) struct Args {
    #[command(subcommand)]
    command: Sub,
}

#[derive(Debug, Subcommand)]
enum Sub {
    /// Show the phase of the rotation, and what it waits for
    #[command(after_help = "\
Examples:
  $ quorate certs status -o json")]
    Status(Common),
    /// Replace the three CA roots of this site; waits until an operator is needed, or the end
    #[command(after_help = "\
Examples:
  $ quorate certs rotate                 # until all members trust the new roots
  $ quorate certs rotate --continue      # once applications have read their new certificates
  $ quorate certs rotate --compromised   # after a key was stolen")]
    Rotate {
        /// A key was stolen: ignore maintenance windows, and restart all members once more to drop the old roots
        #[arg(long)]
        compromised: bool,
        /// Confirm that applications at all sites have read their new certificates
        #[arg(long = "continue", conflicts_with = "compromised")]
        confirm: bool,
        /// Time limit of the wait; the rotation goes on after it
        #[arg(long, value_name = "SECONDS", default_value_t = 1_800)]
        timeout: u64,
        #[command(flatten)]
        common: Common,
    },
}

#[derive(Debug, clap::Args)]
struct Common {
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    output: Plain,
    #[command(flatten)]
    target: Target,
}

pub(super) async fn run(args: Args) -> Outcome {
    let Args { command } = args;
    let (progress, output) = match command {
        Sub::Status(Common { output, target }) => (target.client()?.roots().await?, output),
        Sub::Rotate { compromised, confirm, timeout, common: Common { output, target } } => {
            let client = target.client()?;
            let (phase, timeout) = (client.roots().await?.phase, Duration::from_secs(timeout));
            if compromised && phase.is_some() {
                eprintln!("the keys of the rotation that is under way exist already: another one follows it");
            }
            if confirm && phase == Some(Phase::Applications) {
                rested(&client, timeout).await?;
            }
            client
                .rotate(if confirm {
                    "continue"
                } else if compromised {
                    "compromised"
                } else {
                    "rotate"
                })
                .await?;
            (rested(&client, timeout).await?, output)
        }
    };
    print(&match output {
        Plain::Json => json::json(&progress)?,
        Plain::Yaml => json::yaml(&progress)?,
        Plain::Table => text(&progress),
    });
    Ok(ExitCode::SUCCESS)
}

/// Waits until the rotation needs an operator, or has ended.
async fn rested(client: &Client, timeout: Duration) -> Result<Progress, Failure> {
    let (clock, mut spinner) = (Clock::start(), Spinner::start("rotating the CA roots"));
    loop {
        let progress = client.roots().await?;
        let needed = progress.waits_for.iter().any(|reason| reason.code == Code::ApplicationsUnconfirmed);
        let Some(phase) = progress.phase.filter(|_| !needed) else { return Ok(progress) };
        let waits = progress.waits_for.first().map(|reason| format!(": {reason}")).unwrap_or_default();
        if clock.elapsed() >= timeout {
            let message = format!("timed out after {} s in phase {phase:?}{waits}", timeout.as_secs());
            return Err(
                Failure::message(Exit::Timeout, message).hint("it goes on; see `quorate certs status`")
            );
        }
        spinner.say(&format!("phase {phase:?}{waits}"));
        tokio::time::sleep(LOOK).await;
    }
}

fn text(Progress { site, phase, compromised, waits_for, next_expiry }: &Progress) -> String {
    let days = next_expiry.saturating_sub(Clock::unix_seconds()) / 86_400;
    let Some(phase) = phase else {
        return format!("{site}: no rotation is under way; its CA roots expire in {days} days\n");
    };
    let cause = if *compromised { " after a theft" } else { "" };
    let mut text = format!("{site}: rotation{cause}, phase {phase:?} ({} of 4)\n", *phase as u8 + 1);
    for reason in waits_for {
        // Writing to a String does not fail.
        let _ = writeln!(text, "  {reason}\n    remedy: {}", reason.code.remedy());
    }
    text
}
