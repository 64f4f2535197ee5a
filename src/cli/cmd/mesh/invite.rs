//! `quorate mesh invite` and `quorate mesh accept`.

use std::io::Read as _;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use quorate_api::config::SiteConfig;
use quorate_core::federation::view::REACHABLE_MS;
use quorate_core::id::SiteName;
use quorate_link::pki::SitePki;
use quorate_link::pki::invite::{self, Error, Invitation, LocalSite, MAX_VALIDITY, SiteCard, Token};
use serde_json::json;
use tokio::net::TcpListener;

use crate::client::Client;
use crate::cmd::Outcome;
use crate::cmd::target::load;
use crate::failure::{Exit, Failure};
use crate::output::print;
use crate::output::progress::Spinner;

/// Print a join token for one other site, and wait until it is accepted
///
/// The token goes to stdout, everything else to stderr. Until the token is used or expires, anyone who has it can join
/// the mesh: protect it like a password.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  $ quorate mesh invite --config quorate.yaml
  $ quorate mesh invite --config quorate.yaml --listen 0.0.0.0:8445 --advertise east.example.com:8445
  $ quorate mesh invite --config quorate.yaml --replace north    # north was lost, and is set up again")]
pub(super) struct Invite {
    /// Configuration file of this site
    #[arg(long, value_name = "FILE", env = "QUORATE_CONFIG", hide_env_values = true)]
    config: PathBuf,
    /// Address on which to wait for the other site [default: port 8445 on the address of this site]
    #[arg(long, value_name = "ADDRESS:PORT")]
    listen: Option<String>,
    /// Address to which the other site connects [default: the one of --listen]
    #[arg(long, value_name = "HOST:PORT")]
    advertise: Option<String>,
    /// Address at which the other site reaches this site's agent [default: the agent port on the address of this site]
    #[arg(long, value_name = "HOST:PORT")]
    agent_endpoint: Option<String>,
    /// The other site takes the place of this lost one, under the same name or another: stop trusting its old roots
    #[arg(long, value_name = "SITE")]
    replace: Option<SiteName>,
    /// Minutes until the token expires, at most 15
    #[arg(long, value_name = "MINUTES", default_value_t = 15, value_parser = clap::value_parser!(u64).range(1..=15))]
    minutes: u64,
    /// Output format; json prints one line with the token, and another one when it is accepted
    #[arg(short, long, value_enum, default_value_t)]
    output: Lines,
}

/// Accept the join token of another site; afterwards both sites trust each other
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  $ quorate mesh accept --config quorate.yaml quorate1.eyJt...
  $ quorate mesh accept --config quorate.yaml - < token       # keeps the token out of the process list")]
pub(super) struct Accept {
    /// Configuration file of this site
    #[arg(long, value_name = "FILE", env = "QUORATE_CONFIG", hide_env_values = true)]
    config: PathBuf,
    /// Address at which the other site reaches this site's agent [default: the agent port on the address of this site]
    #[arg(long, value_name = "HOST:PORT")]
    agent_endpoint: Option<String>,
    /// The other site takes the place of this lost one, under the same name or another: stop trusting its old roots
    #[arg(long, value_name = "SITE")]
    replace: Option<SiteName>,
    /// The token, or - to read it from stdin
    token: String,
    /// Output format; json prints one line when both sites trust each other
    #[arg(short, long, value_enum, default_value_t)]
    output: Lines,
}

/// The output formats; both print each line as soon as it is known.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::ValueEnum)]
enum Lines {
    /// Text
    #[default]
    Text,
    /// One JSON object per line
    Json,
}

/// Default port of an invitation. Agents and members do not use it.
const PORT: u16 = 8445;

pub(super) async fn invite(args: Invite) -> Outcome {
    let Invite { config, listen, advertise, agent_endpoint, replace, minutes, output } = args;
    let site = load(&config, &[])?;
    let here = local(&site, agent_endpoint, replace).await?;
    let listen = listen.unwrap_or_else(|| std::net::SocketAddr::new(site.address, PORT).to_string());
    let listener = TcpListener::bind(&listen).await.map_err(|error| {
        let error = anyhow::Error::new(error).context(format!("cannot listen on {listen}"));
        Failure::new(Exit::Usage, error)
            .hint("use another address with --listen; --advertise is the address for the other site")
    })?;
    let endpoint = match advertise {
        Some(endpoint) => endpoint,
        None => listener.local_addr()?.to_string(),
    };
    let validity = Duration::from_secs(minutes * 60).min(MAX_VALIDITY);
    let invitation = Invitation::new(here, &endpoint, validity).map_err(|error| failure(error, &config))?;
    eprintln!("At the other site, within {minutes} minutes: quorate mesh accept --config FILE <token>");
    let token = invitation.token().to_string();
    print(&match output {
        Lines::Text => format!("{token}\n"),
        Lines::Json => format!("{}\n", json!({"token": token, "endpoint": endpoint, "minutes": minutes})),
    });
    let spinner = Spinner::start(&format!("waiting on {endpoint} for the other site"));
    let card = invite::invite(listener, invitation).await;
    drop(spinner);
    joined(&site, &card.map_err(|error| failure(error, &config))?, output);
    Ok(ExitCode::SUCCESS)
}

pub(super) async fn accept(args: Accept) -> Outcome {
    let Accept { config, agent_endpoint, replace, token, output } = args;
    let site = load(&config, &[])?;
    let token = match token.as_str() {
        "-" => {
            let mut text = String::new();
            std::io::stdin().take(64 * 1024).read_to_string(&mut text)?;
            text
        }
        _ => token,
    };
    let token: Token = token.parse().map_err(|error| failure(error, &config))?;
    let here = local(&site, agent_endpoint, replace).await?;
    let spinner = Spinner::start("connecting to the other site");
    let card = invite::accept(&token, &here).await;
    drop(spinner);
    let card = card.map_err(|error| failure(error, &config))?;
    joined(&site, &card, output);
    Ok(ExitCode::SUCCESS)
}

async fn local(
    site: &SiteConfig,
    agent_endpoint: Option<String>,
    replace: Option<SiteName>,
) -> Result<LocalSite, Failure> {
    let pki = SitePki::open(&site.state_dir, site.site.as_str(), &site.trust_domain).map_err(|error| {
        Failure::new(Exit::Usage, error).hint("`quorate mesh init` creates the roots of this site")
    })?;
    if let Some(lost) = &replace {
        is_lost(site, &pki, lost).await?;
    }
    let replaces = replace.map(|lost| lost.to_string());
    let own = || std::net::SocketAddr::new(site.address, site.ports.agent).to_string();
    Ok(LocalSite {
        pki,
        mesh: site.mesh.clone(),
        agent_endpoint: agent_endpoint.unwrap_or_else(own),
        replaces,
    })
}

/// Refuses to drop the roots of this site, of an unknown one, and of one whose agent still answers with them.
async fn is_lost(site: &SiteConfig, pki: &SitePki, lost: &SiteName) -> Result<(), Failure> {
    let mut others = pki.trust().sites().map_err(|error| Failure::new(Exit::Usage, error))?;
    others.retain(|other| other != site.site.as_str());
    if others.iter().all(|other| other != lost.as_str()) {
        let known = if others.is_empty() { "none".to_owned() } else { others.join(", ") };
        return Err(Failure::message(
            Exit::Usage,
            format!("--replace: {lost} is not among the other sites that {} trusts: {known}", site.site),
        )
        .hint("give --replace at the sites that stay, with the name of the lost site"));
    }
    let answered = async || {
        let peers = Client::new(site.socket()).site().await.map_or_default(|report| report.peers);
        peers
            .iter()
            .any(|peer| peer.name == lost.as_str() && peer.age_ms.is_some_and(|age| age < REACHABLE_MS))
    };
    // A site that was lost a moment ago has a recent message too, but sends no further one.
    let answers = answered().await && {
        tokio::time::sleep(Duration::from_millis(REACHABLE_MS)).await;
        answered().await
    };
    if answers {
        return Err(Failure::message(
            Exit::Unsafe,
            format!("--replace: the agent of {lost} still answers with the roots that are trusted here"),
        )
        .hint("nothing was changed; only a site that is lost is replaced"));
    }
    Ok(())
}

fn joined(site: &SiteConfig, card: &SiteCard, output: Lines) {
    if output == Lines::Json {
        let configured =
            site.peers.iter().find(|peer| peer.site.as_str() == card.site).map(|peer| &peer.endpoint);
        let plain = json!({"site": site.site, "peer": card.site, "endpoint": card.agent_endpoint, "configured": configured});
        print(&format!("{plain}\n"));
        return;
    }
    let known = site.peers.iter().find(|peer| peer.site.as_str() == card.site);
    let next = match known {
        Some(peer) if peer.endpoint == card.agent_endpoint => {
            "`peers` in the configuration already contains it".to_owned()
        }
        Some(peer) => {
            format!(
                "`peers` in the configuration contains {}, but the site reports {}",
                peer.endpoint, card.agent_endpoint
            )
        }
        None => format!(
            "add to `peers` in the configuration:\n  - {{site: {}, endpoint: {:?}}}",
            card.site, card.agent_endpoint
        ),
    };
    eprintln!("{} and {} trust each other now; {next}", site.site, card.site);
}

fn failure(error: Error, config: &std::path::Path) -> Failure {
    let exit = match &error {
        Error::Unreachable { .. } | Error::Io(_) => Exit::Unreachable,
        Error::NotAccepted | Error::Timeout => Exit::Timeout,
        Error::OtherRoot
        | Error::Proof
        | Error::TooManyAttempts(_)
        | Error::OtherSite { .. }
        | Error::Pki(_) => Exit::Unsafe,
        Error::Token(_)
        | Error::Used
        | Error::Expired(_)
        | Error::OwnToken(_)
        | Error::OwnName(_)
        | Error::OtherMesh { .. }
        | Error::OtherTrustDomain { .. }
        | Error::Name(_)
        | Error::RefusedByPeer(_) => Exit::Usage,
        Error::Message(_) | Error::TooLong(_) | Error::Tls(_) | Error::Random => Exit::Bug,
    };
    let hint = match &error {
        Error::Unreachable { .. } => Some(
            "`quorate mesh invite` must still run at the other site, and its port must be open".to_owned(),
        ),
        Error::OtherMesh { .. } | Error::OtherTrustDomain { .. } => Some(format!(
            "before the first start, set mesh and trustDomain in {} to those of the other site",
            config.display()
        )),
        _ => None,
    };
    let failure = Failure::new(exit, error);
    match hint {
        Some(hint) => failure.hint(hint),
        None => failure,
    }
}
