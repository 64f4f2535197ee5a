//! `quorate mesh join`.

mod settings;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use quorate_agent::store::{SiteIdentity, StateFolder};
use quorate_api::config::{CLUSTER_DOMAIN, Peer, SiteConfig};
use quorate_core::id::SiteName;
use quorate_link::clock::Clock;
use quorate_link::pki::{self, SitePki};
use serde_json::json;

use super::init::{CONFIG, is_unused};
use super::install::unlinked;
use super::sites_file::{Entry, SitesFile};
use crate::client::Client;
use crate::cmd::Outcome;
use crate::cmd::target::load;
use crate::failure::{Exit, Failure};
use crate::output::progress::Spinner;
use crate::output::{Plain, json, print};
use crate::pod::output_of;

const ORIGIN: &str = "kubectl quorate mesh add --machine FILE --via CONTEXT";
const POLL: Duration = Duration::from_millis(500);

/// Join this machine to a mesh of Kubernetes clusters
///
/// It trusts the sites of the file, lists them as peers in the configuration, starts the service quorate-agent, and waits until the
/// agent reaches all clusters. Run it again with the new file whenever a site is added or removed, or gets another address.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  $ quorate mesh join mesh.json
  $ quorate mesh join mesh.json --replace west    # west was lost, and is installed again")]
pub(super) struct Args {
    /// The file that `mesh add`, `mesh install` or `mesh remove` has written
    file: PathBuf,
    /// Configuration file of this site
    #[arg(long, value_name = "FILE", env = "QUORATE_CONFIG", hide_env_values = true, default_value = CONFIG)]
    config: PathBuf,
    /// A site that was lost and has been created again under its name: trust only its new roots
    #[arg(long, value_name = "SITE")]
    replace: Vec<SiteName>,
    /// Time limit of the wait; with 0 the agent is neither started nor awaited
    #[arg(long, value_name = "SECONDS", default_value_t = 120)]
    timeout: u64,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    output: Plain,
}

fn usage(error: impl Into<anyhow::Error>) -> Failure {
    Failure::new(Exit::Usage, error)
}

pub(super) async fn run(args: Args) -> Outcome {
    let (before, file) = (load(&args.config, &[])?, SitesFile::read(&args.file, ORIGIN)?);
    let pki = SitePki::open(&before.state_dir, before.site.as_str(), &before.trust_domain).map_err(usage)?;
    let mesh = check(&args, &before, &pki, &file)?;
    let others: Vec<&Entry> = file.sites.iter().filter(|one| one.name != before.site).collect();
    let changed = changed_roots(&args, &pki, &others)?;

    let identity = |site: &SiteConfig| SiteIdentity {
        site: site.site.clone(),
        mesh: site.mesh.clone(),
        trust_domain: site.trust_domain.clone(),
    };
    let mut after = SiteConfig { mesh, peers: peers(&before, &file, &others), ..before.clone() };
    // The lock keeps an agent from starting with half of the change.
    let unused =
        is_unused(&before.state_dir, &pki).then(|| StateFolder::open(&before.state_dir, &identity(&before)));
    let folder = unused.transpose().map_err(|error| {
        Failure::new(Exit::Unsafe, error)
            .hint("stop the agent for the first join: systemctl stop quorate-agent")
    })?;
    if folder.is_none() && after.mesh != before.mesh {
        let message = format!(
            "{} is in mesh {}, and {} is of mesh {}",
            before.site,
            before.mesh,
            args.file.display(),
            after.mesh
        );
        return Err(
            Failure::message(Exit::Unsafe, message).hint("two meshes cannot be merged; nothing was changed")
        );
    }
    if folder.is_some() && before.peer_domain == format!("{}.{}", before.site, before.trust_domain) {
        CLUSTER_DOMAIN.clone_into(&mut after.peer_domain);
    }
    settings::write(&args.config, &before, &after)?;
    if let Some(folder) = folder {
        folder.identify(&identity(&after)).map_err(usage)?;
    }
    let trust = pki.trust();
    for entry in changed {
        trust.replace(entry.name.as_str(), &entry.roots).map_err(usage)?;
    }
    if let Some(removed) = &file.removed {
        trust.forget(removed.as_str()).map_err(usage)?;
    }

    let is_linked = args.timeout > 0 && start(&after, &args.config).await;
    if is_linked {
        wait(&after, &others, Duration::from_secs(args.timeout)).await?;
    }
    print(&report(&args, &after, &others, is_linked)?);
    Ok(ExitCode::SUCCESS)
}

/// The id of the mesh, if the file is meant for this machine.
fn check(args: &Args, site: &SiteConfig, pki: &SitePki, file: &SitesFile) -> Result<String, Failure> {
    let (own, name) = (super::init::entry(site, pki)?, &site.site);
    let listed =
        file.sites.iter().find(|one| one.name == *name).filter(|_| file.removed.as_ref() != Some(name));
    let usage = |problem: String| Failure::message(Exit::Usage, format!("{} {problem}", args.file.display()));
    if file.trust_domain != site.trust_domain {
        let (other, own) = (&file.trust_domain, &site.trust_domain);
        return Err(usage(format!("has the trust domain {other}, and {name} has {own}")).hint(format!(
            "use the file of this mesh; a new machine is initialized with --trust-domain {other}"
        )));
    }
    if let Some(unknown) = args.replace.iter().find(|name| file.sites.iter().all(|one| one.name != **name)) {
        return Err(
            usage(format!("does not have the site {unknown}")).hint("--replace names a site of the file")
        );
    }
    let (problem, flag) = match (listed, &file.mesh) {
        (None, _) => (format!("does not have the site {name}"), ""),
        (Some(listed), _) if !own.continues(&listed.roots) => {
            (format!("has the roots of another installation of {name}"), " --replace")
        }
        (_, Some(mesh)) if file.sites.len() > 1 => {
            return Ok(mesh.clone());
        }
        _ => ("is not the file of the clusters".to_owned(), ""),
    };
    Err(usage(problem).hint(format!(
"give the file of `quorate mesh init --export FILE` to `{ORIGIN}{flag}`, and join with the file which that writes"
    )))
}

/// The sites whose roots have to be written. Refuses other roots for a trusted site, unless it is to be replaced.
fn changed_roots<'a>(args: &Args, pki: &SitePki, others: &[&'a Entry]) -> Result<Vec<&'a Entry>, Failure> {
    let mut changed = Vec::new();
    for entry in others {
        match pki.trust().is_new(entry.name.as_str(), &entry.roots) {
            Ok(is_new) => changed.extend(is_new.then_some(*entry)),
            Err(error @ pki::Error::OtherRoot { .. }) => {
                let known = pki.trust().read(entry.name.as_str()).map_err(usage)?;
                if !args.replace.contains(&entry.name) && !known.is_some_and(|known| entry.continues(&known))
                {
                    return Err(Failure::new(Exit::Unsafe, error).hint("nothing was changed"));
                }
                changed.push(*entry);
            }
            Err(error) => return Err(usage(error)),
        }
    }
    Ok(changed)
}

/// The sites of the file, and the peers that this machine has besides them.
fn peers(site: &SiteConfig, file: &SitesFile, others: &[&Entry]) -> Vec<Peer> {
    let peer = |entry: &&Entry| {
        let (endpoint, alternatives) = entry.endpoints.split_first()?;
        Some(Peer {
            site: entry.name.clone(),
            endpoint: endpoint.clone(),
            alternatives: alternatives.to_vec(),
            machine: entry.machine,
        })
    };
    let stays = |peer: &&Peer| {
        file.removed.as_ref() != Some(&peer.site) && others.iter().all(|one| one.name != peer.site)
    };
    others.iter().filter_map(peer).chain(site.peers.iter().filter(stays).cloned()).collect()
}

/// Starts the service, unless the agent runs. False if the operator has to start it.
async fn start(site: &SiteConfig, config: &Path) -> bool {
    if Client::new(site.socket()).site().await.is_ok() {
        return true;
    }
    let mut command = tokio::process::Command::new("systemctl");
    command.args(["enable", "--now", "quorate-agent"]);
    // The service reads no other file.
    config == Path::new(CONFIG) && output_of(command, &[]).await.is_ok_and(|output| output.status.success())
}

/// Waits for the links with the clusters. Other machines may join later.
async fn wait(site: &SiteConfig, others: &[&Entry], timeout: Duration) -> Result<(), Failure> {
    let (clock, client, mut spinner) =
        (Clock::start(), Client::new(site.socket()), Spinner::start("connecting"));
    loop {
        let mut clusters = others.iter().filter(|one| !one.machine);
        let missing = match client.site().await {
            Ok(report) => clusters.find_map(|one| {
                let is_old = |peer: &quorate_core::report::PeerReport| {
                    peer.name == one.name.as_str()
                        && !one.endpoints.iter().all(|endpoint| peer.endpoint.contains(endpoint))
                };
                let old = report
                    .peers
                    .iter()
                    .any(is_old)
                    .then(|| format!("the address of {} is not loaded yet", one.name));
                old.or_else(|| unlinked(&report, one.name.as_str()))
            }),
            Err(failure) => Some(failure.causes()),
        };
        let Some(missing) = missing else { return Ok(()) };
        if clock.elapsed() > timeout {
            return Err(Failure::message(Exit::Timeout, format!("{} has joined, but: {missing}", site.site)).hint(format!(
                "let the clusters reach {} at the ports {} and {}, and this machine reach theirs; `quorate doctor` checks again",
                site.reached_at(),
                site.ports.agent,
                site.ports.peer
            )));
        }
        spinner.set_message(&missing);
        tokio::time::sleep(POLL).await;
    }
}

fn report(args: &Args, site: &SiteConfig, others: &[&Entry], is_linked: bool) -> Result<String, Failure> {
    let plain = json!({"site": site.site, "mesh": site.mesh, "peers": site.peers, "linked": is_linked});
    let line = |peer: &Peer| {
        let note = if others.iter().any(|one| one.name == peer.site) {
            ""
        } else {
            ", which the file does not have"
        };
        format!("{} trusts {}, at {}{note}\n", site.site, peer.site, peer.endpoint)
    };
    let next = if is_linked {
        "the agent reaches all clusters\nnext: quorate apply -f FILE, with the same file as in the clusters\n"
            .to_owned()
    } else {
        format!("next, start the agent: quorate agent --config {}\n", args.config.display())
    };
    match args.output {
        Plain::Json => json::json(&plain),
        Plain::Yaml => json::yaml(&plain),
        Plain::Table => Ok(site.peers.iter().map(line).chain([next]).collect()),
    }
}
