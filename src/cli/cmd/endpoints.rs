//! `quorate endpoints`.

pub(super) mod credentials;
mod listed;
#[cfg(test)]
mod tests;

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use quorate_core::condition::{MemberStatus, Status};
use quorate_core::id::PeerUrl;

use self::credentials::Credentials;
use self::listed::listed;
use super::Outcome;
use super::target::{self, Target, full_name};
use crate::failure::{Exit, Failure};
use crate::output::{Plain, json, print, quote};

/// Print the client endpoints of an etcd, for clients that take a list
///
/// A client that knows all endpoints keeps working when one member fails. Members that will be removed come last.
///
/// --shell prints them as environment variables for `etcdctl`, together with a certificate: on the machine of a site it
/// creates one for etcd's user `root`, elsewhere --certs names one.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  $ quorate endpoints etcd/main
  $ eval \"$(quorate endpoints --shell)\" && etcdctl member list     # on the machine of a site, as etcd's user root
  $ quorate endpoints etcd/main --context east -o json
  $ quorate endpoints etcd/main --context east --shell --certs ./main-client-tls")]
pub(super) struct Args {
    /// NAMESPACE/NAME, or NAME if it is the only one
    federation: Option<String>,
    /// Output format: one URL per line, or an object
    #[arg(short, long, value_enum, default_value_t)]
    output: Plain,
    /// Print lines for a shell: ETCDCTL_ENDPOINTS, ETCDCTL_CACERT, ETCDCTL_CERT, ETCDCTL_KEY
    #[arg(long, conflicts_with = "output")]
    shell: bool,
    /// Folder with the certificate: ca.crt, tls.crt and tls.key, as in the Secret NAME-client-tls on Kubernetes
    #[arg(long, value_name = "DIR", requires = "shell")]
    certs: Option<PathBuf>,
    #[command(flatten)]
    target: Target,
}

/// The output.
#[derive(Debug, PartialEq, Eq, serde::Serialize)]
struct Endpoints {
    /// `NAMESPACE/NAME`.
    federation: String,
    endpoints: Vec<String>,
}

pub(super) async fn run(args: Args) -> Outcome {
    let Args { federation, output, shell, certs, target } = args;
    let client = target.client()?;
    let here = client.pod().is_none();
    let config = target.config()?;
    let state_dir = target.state_dir(config.as_ref());
    let known = match target::federation(&client, federation.as_deref()).await {
        Ok(status) => {
            ensure_served(&status)?;
            Endpoints { federation: full_name(&status), endpoints: status.endpoints }
        }
        Err(failure) if here && matches!(failure.exit, Exit::Unreachable | Exit::Timeout) => {
            let Some(known) = listed(state_dir, federation.as_deref()).await else { return Err(failure) };
            eprintln!("note: the agent does not answer; these endpoints are from etcd's member list");
            known
        }
        Err(failure) => return Err(failure),
    };
    if known.endpoints.is_empty() {
        let message = format!("{} has no endpoints: no voter is known yet", known.federation);
        return Err(Failure::message(Exit::Unreachable, message)
            .hint("`quorate status` shows what it waits for; another site may know more"));
    }
    if !shell {
        print(&render(&known, output)?);
        return Ok(ExitCode::SUCCESS);
    }
    let credentials = match certs {
        Some(folder) => Some(Credentials::given(&folder)?),
        None if here => Some(Credentials::of_root(state_dir)?.0),
        None => None,
    };
    if credentials.is_none() {
        eprintln!(
            "note: no certificate; save ca.crt, tls.crt and tls.key of Secret {}-client-tls in a folder, and use it with --certs",
            known.federation
        );
    }
    print(&variables(&known, credentials.as_ref()));
    Ok(ExitCode::SUCCESS)
}

/// Refuses an etcd whose voters are all tiebreakers or, seen from a machine, pods.
pub(super) fn ensure_served(status: &Status) -> Result<(), Failure> {
    let mut voters = status.members.iter().filter(|member| member.role == "voter").peekable();
    let is_closed =
        |member: &MemberStatus| member.tiebreaker || PeerUrl(member.peer_url.as_str().into()).is_service();
    if !status.endpoints.is_empty() || voters.peek().is_none() || !voters.all(is_closed) {
        return Ok(());
    }
    let message =
        format!("no voter of {} serves applications at site {}", full_name(status), status.observed_from);
    Err(Failure::message(Exit::Unreachable, message)
        .hint("a tiebreaker admits no application (rule I23), and members in clusters serve only clusters; use a site with a voter of its own"))
}

fn render(known: &Endpoints, output: Plain) -> Result<String, Failure> {
    match output {
        Plain::Json => json::json(known),
        Plain::Yaml => json::yaml(known),
        Plain::Table => Ok(lines(known.endpoints.iter().map(ToString::to_string))),
    }
}

/// Environment variables for `etcdctl`. A shell evaluates them, and the URLs come from other sites: they are quoted.
fn variables(known: &Endpoints, credentials: Option<&Credentials>) -> String {
    let mut all = vec![("ENDPOINTS", OsString::from(known.endpoints.join(",")))];
    if let Some(Credentials { root, pair }) = credentials {
        all.extend([("CACERT", root.into()), ("CERT", (&pair.cert).into()), ("KEY", (&pair.key).into())]);
    }
    lines(all.iter().map(|(name, value)| format!("export ETCDCTL_{name}={}", quote(value))))
}

fn lines(lines: impl Iterator<Item = String>) -> String {
    lines.flat_map(|line| [line, "\n".to_owned()]).collect()
}
