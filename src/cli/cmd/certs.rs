//! `quorate certs`: the rotation of the CA roots of a site.

use std::fmt::Write as _;
use std::process::ExitCode;
use std::time::Duration;

use clap::Subcommand;
use futures::future::{join_all, try_join_all};
use quorate_core::condition::Status;
use quorate_core::reason::{Code, Reason};
use quorate_core::rotation::{Phase, Progress};
use quorate_link::clock::Clock;

use super::target::Target;
use super::{Outcome, confirm};
use crate::client::Client;
use crate::failure::{Exit, Failure};
use crate::output::progress::Spinner;
use crate::output::{Plain, json, print};
use crate::polling::answered;

/// Poll interval.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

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
    /// Stop admitting the certificates that agents before 0.3 have issued to other etcds
    ///
    /// It replaces the CA roots, and restarts every member twice without waiting for a window. Applications have to
    /// read their new files in between. Name all clusters with --context, or run it on all machines at the same time.
    #[command(after_help = "\
Examples:
  $ quorate certs isolate --context east --context west --context north
  $ quorate certs isolate --grace 300    # without a question")]
    Isolate {
        /// Give applications this long to read their new files, instead of asking whether they have
        #[arg(long, value_name = "SECONDS")]
        grace: Option<u64>,
        /// Time limit of each wait; the command can be repeated after it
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
        Sub::Isolate { grace, timeout, common: Common { output, target } } => {
            let all = isolate(&target.clients()?, grace, Duration::from_secs(timeout), output).await?;
            return show(&all, all.iter().map(text).collect(), output);
        }
        Sub::Rotate { compromised, confirm, timeout, common: Common { output, target } } => {
            let client = target.client()?;
            let (phase, timeout) = (client.roots().await?.phase, Duration::from_secs(timeout));
            if compromised && phase.is_some() {
                eprintln!("the keys of the rotation that is under way exist already: another one follows it");
            }
            if confirm && phase == Some(Phase::Applications) {
                continue_rotation(&client, timeout).await?;
            } else if confirm {
                client.rotate("continue").await?;
            } else {
                client.rotate(if compromised { "compromised" } else { "rotate" }).await?;
            }
            (rested(&client, timeout).await?, output)
        }
    };
    show(&progress, text(&progress), output)
}

fn show(value: &impl serde::Serialize, text: String, output: Plain) -> Outcome {
    print(&match output {
        Plain::Json => json::json(value)?,
        Plain::Yaml => json::yaml(value)?,
        Plain::Table => text,
    });
    Ok(ExitCode::SUCCESS)
}

/// Takes these sites through a rotation that drops their old roots. Together they share the restarts.
async fn isolate(
    clients: &[Client],
    grace: Option<u64>,
    timeout: Duration,
    output: Plain,
) -> Result<Vec<Progress>, Failure> {
    let ask = |question, refusal| {
        confirm::ask(question, grace.is_some(), output, (refusal, "run it again, or with --grace SECONDS"))
    };
    for client in clients {
        if let Some(cause) = older_agent(&client.all().await?) {
            return Err(Failure::message(Exit::Unsafe, cause).hint("nothing was changed"));
        }
    }
    let before = try_join_all(clients.iter().map(Client::roots)).await?;
    ask(
        "Every member is restarted twice, and every application needs new files. Go on?",
        "nothing was changed",
    )?;
    // A rotation that an earlier run has begun is continued.
    let idle = clients.iter().zip(&before).filter(|(_, progress)| !progress.compromised);
    try_join_all(idle.map(|(client, _)| client.rotate("compromised"))).await?;
    loop {
        let mut all = Vec::new();
        for client in clients {
            all.push(rested(client, timeout).await?);
        }
        if all.iter().all(|progress| progress.phase.is_none()) {
            eprintln!(
                "the old roots are gone; `quorate status` shows whether other sites still need this command"
            );
            return Ok(all);
        }
        eprintln!(
            "applications have to read their files again now; on machines `quorate user issue` renews them"
        );
        ask("Have applications at all sites done so?", "the old certificates are still admitted")?;
        tokio::time::sleep(Duration::from_secs(grace.unwrap_or_default())).await;
        let waiting: Vec<_> =
            clients.iter().zip(&all).filter(|(_, progress)| progress.phase.is_some()).collect();
        // Together, so that one restart of a member drops the old roots of all sites.
        let answers = join_all(waiting.iter().map(|(client, _)| client.rotate("continue"))).await;
        for ((client, _), answer) in waiting.into_iter().zip(answers) {
            if answer.is_err() {
                continue_rotation(client, timeout).await?;
            }
        }
    }
}

/// Why new roots would sign certificates without a scope again. An older agent reports no isolation of its running members.
fn older_agent(all: &[Status]) -> Option<String> {
    let older = Code::UnscopedIssuer;
    let mut reported = all.iter().filter_map(|status| status.isolation.as_ref()).peekable();
    if reported.peek().is_some() {
        return reported.find(|found| found.reason.as_deref() == Some(older.name()))?.message.clone();
    }
    let runs = |status: &&Status| status.members.iter().any(|member| member.state == "alive");
    let site = all.iter().find(runs)?.observed_from.parse().ok()?;
    Some(format!("{}; {}", Reason::new(older).site(&site), older.remedy()))
}

/// Confirms that applications have their new files. The agent refuses that while a member restarts, which the rotation of
/// another site can cause at any moment.
async fn continue_rotation(client: &Client, timeout: Duration) -> Result<(), Failure> {
    let clock = Clock::start();
    let unconfirmed = |failure: Failure| match failure.exit {
        Exit::Timeout => failure.hint("the confirmation is not stored; run this command again later"),
        _ => failure,
    };
    while rested(client, timeout).await.map_err(unconfirmed)?.phase.is_some() {
        match client.rotate("continue").await {
            Err(refusal) if refusal.exit == Exit::Unsafe && clock.elapsed() < timeout => {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            answer => return answer,
        }
    }
    Ok(())
}

/// Waits until the rotation needs an operator, or has ended.
async fn rested(client: &Client, timeout: Duration) -> Result<Progress, Failure> {
    let (clock, mut spinner) = (Clock::start(), Spinner::start("rotating the CA roots"));
    loop {
        let progress = answered(&clock, timeout, &mut spinner, async || client.roots().await).await?;
        let needed = progress.waits_for.iter().any(|reason| reason.code == Code::ApplicationsUnconfirmed);
        let Some(phase) = progress.phase.filter(|_| !needed) else { return Ok(progress) };
        let waits = progress.waits_for.first().map_or_default(|reason| format!(": {reason}"));
        if clock.elapsed() >= timeout {
            let message = format!("timed out after {} s in phase {phase:?}{waits}", timeout.as_secs());
            return Err(
                Failure::message(Exit::Timeout, message).hint("it goes on; see `quorate certs status`")
            );
        }
        spinner.set_message(&format!("phase {phase:?}{waits}"));
        tokio::time::sleep(POLL_INTERVAL).await;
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
