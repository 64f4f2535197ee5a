//! The first page of the help, and `quorate help` for all that it leaves out.

use std::process::ExitCode;

use clap::CommandFactory as _;

use super::{Cli, Outcome};
use crate::failure::{Exit, Failure};
use crate::output::print;

/// What `quorate --help` prints after the usage. With that it fits a terminal of 80 columns and 24 lines.
const DAILY_COMMANDS: &str = "\
See the state:
  status     Quorum, fault tolerance, and what blocks the next step
  members    The members with their role, state and site
  endpoints  The addresses for clients
Create or change an etcd:
  apply      Apply a FederatedEtcd file, and wait until it is done
  plan       The next steps, and what they wait for
Keep the data:
  snapshots  List the backups, or back up now
  undo       Put keys back as they were at an earlier time
  recover    Recover from a lost quorum, or roll everything back
Find a fault:
  doctor     Check links, certificates, clocks and disks
  explain    What a reason in the status means, and its remedy

Set up:    mesh install, adopt, user, validate, demo
Maintain:  upgrade, space, certs, promote, diff, simulate, support-bundle
Any etcd:  snapshot";

/// The help of the program, which is called by this name.
pub(super) fn first_page(name: &str) -> String {
    format!(
        "Run one etcd across several Kubernetes clusters, availability zones or machines\n\
         Usage: {name} <COMMAND>\n\n{DAILY_COMMANDS}\n\n\
         `{name} help` lists all commands; add a command for its examples."
    )
}

/// List all commands and the exit codes, or describe one command
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  $ quorate help
  $ quorate help mesh install   # the same as quorate mesh install --help")]
pub(super) struct Args {
    /// The command to describe
    command: Vec<String>,
}

pub(super) fn run(args: &Args, name: &'static str) -> Outcome {
    print(&page(&args.command, name)?);
    Ok(ExitCode::SUCCESS)
}

fn page(words: &[String], name: &'static str) -> Result<String, Failure> {
    let mut all = super::renamed(Cli::command().bin_name(name), name);
    all.build();
    let mut command = &mut all;
    for word in words {
        command = command.find_subcommand_mut(word).ok_or_else(|| {
            Failure::message(Exit::Usage, format!("there is no command {:?}", words.join(" ")))
                .hint(format!("`{name} help` lists the commands"))
        })?;
    }
    Ok(if words.is_empty() { command.render_help() } else { command.render_long_help() }.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The commands that only `quorate help` lists.
    const RARE: [&str; 6] = ["agent", "member", "crds", "completion", "version", "help"];

    #[test]
    fn the_first_page_fits_a_terminal() {
        let text = first_page("kubectl quorate");
        assert!(text.lines().count() <= 24 && text.lines().all(|line| line.len() <= 80), "{text}");
    }

    #[test]
    fn the_first_page_names_each_command_that_is_not_rare() {
        let mut named = Vec::from(RARE);
        for line in DAILY_COMMANDS.lines() {
            match (line.strip_prefix("  "), line.split_once(":  ")) {
                (Some(row), _) => named.extend(row.split(' ').next()),
                (None, Some((_, list))) => {
                    named.extend(list.split(", ").filter_map(|one| one.split_whitespace().next()));
                }
                (None, None) => {}
            }
        }
        let (all, full) = (Cli::command(), page(&[], "quorate").unwrap());
        let mut shown: Vec<_> =
            all.get_subcommands().filter(|sub| !sub.is_hide_set()).map(clap::Command::get_name).collect();
        named.sort_unstable();
        shown.sort_unstable();
        assert_eq!(named, shown);
        assert!(shown.iter().all(|name| full.contains(&format!("\n  {name} "))), "{full}");
        assert!(full.contains("3  refused as unsafe"), "{full}");
    }

    #[test]
    fn a_command_is_described_under_the_name_of_the_call() {
        let text = page(&["mesh".to_owned(), "install".to_owned()], "kubectl quorate").unwrap();
        assert!(text.contains("Usage: kubectl quorate mesh install"), "{text}");
        assert!(page(&["mesh".to_owned(), "frob".to_owned()], "quorate").is_err());
    }
}
