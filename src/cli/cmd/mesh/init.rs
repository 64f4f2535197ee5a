//! `quorate mesh init`.

use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use quorate_agent::store::{SiteIdentity, StateFolder};
use quorate_api::config::{self, SiteConfig};
use quorate_core::id::SiteName;
use quorate_link::durable::{PUBLIC, write_file};
use quorate_link::pki::SitePki;
use serde_json::json;

use super::sites_file::{Entry, SitesFile};
use crate::cmd::Outcome;
use crate::cmd::target::load;
use crate::failure::{Exit, Failure};
use crate::output::{Plain, json, print};

/// The configuration file that the service reads.
pub(super) const CONFIG: &str = "/etc/quorate/quorate.yaml";

/// Initialize a site: create its root certificates, agent certificate, state folder and configuration
///
/// Existing files are not replaced: for an existing site it only writes the file of --export. The keys of the roots never leave this site.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  $ quorate mesh init --site east --trust-domain example.com --address 10.0.1.1
  $ quorate mesh init --site west --trust-domain example.com --address 10.0.2.1 --mesh 6f0c8d1e-0000-4000-8000-000000000001
  $ quorate mesh init --site vm --address 192.0.2.7 --export vm.json    # for a mesh of Kubernetes clusters")]
pub(super) struct Args {
    /// Name of this site; it cannot be changed later
    #[arg(long)]
    site: SiteName,
    /// Trust domain; the same at all sites
    #[arg(long, value_name = "DOMAIN", default_value = super::TRUST_DOMAIN)]
    trust_domain: String,
    /// Address on which agent, members and etcd listen
    #[arg(long, value_name = "IP")]
    address: IpAddr,
    /// Address at which other sites reach this machine, if a router translates it to --address
    #[arg(long, value_name = "IP")]
    public_address: Option<IpAddr>,
    /// Write the address and the root certificates of this site to a file, for `mesh add --machine`
    #[arg(long, value_name = "FILE")]
    export: Option<PathBuf>,
    /// Mesh id that the first site printed; omit it at the first site, and before `mesh join`
    #[arg(long, value_name = "UUID")]
    mesh: Option<String>,
    /// State folder of the agent
    #[arg(
        long,
        value_name = "DIR",
        env = "QUORATE_STATE_DIR",
        hide_env_values = true,
        default_value = "/var/lib/quorate"
    )]
    state_dir: PathBuf,
    /// Folder for FederatedEtcd files
    #[arg(long, value_name = "DIR", default_value = "/etc/quorate/federations")]
    manifests: PathBuf,
    /// Configuration file to create
    #[arg(long, value_name = "FILE", default_value = CONFIG)]
    config: PathBuf,
    /// Folder with roots that your own authority has signed: agent-ca, peer-ca and client-ca, each with .crt and .key
    #[arg(long, value_name = "DIR")]
    roots: Option<PathBuf>,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    output: Plain,
}

pub(super) fn run(args: &Args) -> Outcome {
    let Args {
        site,
        trust_domain,
        address: _,
        public_address: _,
        export,
        mesh,
        state_dir,
        manifests,
        config,
        roots,
        output: _,
    } = args;
    export.as_deref().map_or(Ok(()), SitesFile::check_place)?;
    if export.is_some() && args.public_address.unwrap_or(args.address).is_unspecified() {
        return Err(Failure::message(Exit::Usage, "an unspecified address cannot be exported")
            .hint("give --address or --public-address the address at which other sites reach this machine"));
    }
    if config.exists() && export.is_some() {
        return finish(args, &existing(args)?, false);
    }
    if config.exists() {
        let message = format!("{} already exists; it is not replaced", config.display());
        return Err(
            Failure::message(Exit::Usage, message).hint("use another file with --config, or remove that one")
        );
    }
    let first = mesh.is_none();
    let mesh = match mesh {
        Some(mesh) => mesh.clone(),
        None => new_mesh(),
    };
    let text = configuration(args, &mesh);
    // Validates the configuration before anything is created.
    let settings = config::parse(&text).map_err(|error| Failure::new(Exit::Usage, error))?;
    if let Some(roots) = roots {
        if state_dir.join("pki").exists() {
            let message = format!("{} has roots already; they are not replaced", state_dir.display());
            return Err(
                Failure::message(Exit::Unsafe, message).hint("leave out --roots, or use another --state-dir")
            );
        }
        SitePki::check_roots(roots).map_err(|error| Failure::new(Exit::Usage, error))?;
    }

    let fixed = SiteIdentity { site: site.clone(), mesh: mesh.clone(), trust_domain: trust_domain.clone() };
    let folder = StateFolder::open(state_dir, &fixed).map_err(|error| Failure::new(Exit::Unsafe, error))?;
    if let Some(roots) = roots {
        SitePki::take_roots(state_dir, roots).map_err(|error| Failure::new(Exit::Usage, error))?;
    }
    SitePki::init(state_dir, site.as_str(), trust_domain)
        .map_err(|error| Failure::new(Exit::Usage, error))?;
    drop(folder);
    fs::create_dir_all(manifests)?;
    write_file(config, text.as_bytes(), PUBLIC).map_err(|error| Failure::new(Exit::Usage, error))?;

    finish(args, &settings, first)
}

/// The configuration of a site that is exported again, if the flags agree with it.
fn existing(args: &Args) -> Result<SiteConfig, Failure> {
    let found = load(&args.config, &[])?;
    let differences = [
        ("site", found.site != args.site),
        ("address", found.address != args.address),
        ("publicAddress", args.public_address.is_some_and(|given| Some(given) != found.public_address)),
        ("mesh", args.mesh.as_ref().is_some_and(|given| *given != found.mesh)),
        ("trustDomain", args.trust_domain != super::TRUST_DOMAIN && args.trust_domain != found.trust_domain),
    ];
    let Some((key, _)) = differences.into_iter().find(|(_, differs)| *differs) else { return Ok(found) };
    let message = format!("{} already exists, with another {key}; it is not replaced", args.config.display());
    Err(Failure::message(Exit::Usage, message)
        .hint("give the values of that file, or change an address in it first"))
}

/// Whether a site has neither peers nor federations, so that it can still become part of any mesh.
pub(super) fn is_unused(state_dir: &Path, pki: &SitePki) -> bool {
    let has_federations =
        fs::read_dir(state_dir.join("federations")).is_ok_and(|mut all| all.next().is_some());
    !has_federations && pki.trust().sites().is_ok_and(|sites| sites == [pki.site()])
}

/// What other sites have to know about this one.
pub(super) fn entry(site: &SiteConfig, pki: &SitePki) -> Result<Entry, Failure> {
    let usage = |error| Failure::new(Exit::Usage, error);
    Ok(Entry {
        name: site.site.clone(),
        endpoints: vec![SocketAddr::new(site.reached_at(), site.ports.agent).to_string()],
        machine: true,
        roots: pki.roots().map_err(usage)?,
        announced: pki
            .ring()
            .and_then(|ring| ring.map(|ring| ring.announced()).transpose())
            .map_err(usage)?,
    })
}

/// Writes the file of `--export`, and prints the result.
fn finish(args: &Args, settings: &SiteConfig, first: bool) -> Outcome {
    let (
        Args { config, export, output, .. },
        SiteConfig { site, trust_domain, mesh, address, state_dir, manifests, .. },
    ) = (args, settings);
    if let Some(path) = export {
        let pki = SitePki::open(state_dir, site.as_str(), trust_domain)
            .map_err(|error| Failure::new(Exit::Usage, error))?;
        let fixed = (args.mesh.is_some() || !is_unused(state_dir, &pki)).then(|| mesh.clone());
        SitesFile::new(fixed, trust_domain.clone(), vec![entry(settings, &pki)?]).write(path)?;
    }
    if *output != Plain::Table {
        let plain = json!({"site": site, "mesh": mesh, "trustDomain": trust_domain, "address": address,
            "stateDir": state_dir, "manifests": manifests, "config": config, "export": export});
        print(&if *output == Plain::Json { json::json(&plain)? } else { json::yaml(&plain)? });
        return Ok(ExitCode::SUCCESS);
    }
    let (state, config) = (state_dir.display(), config.display());
    let join = if first {
        format!(
            "  quorate mesh init --mesh {mesh} --trust-domain {trust_domain} --site NAME --address IP   # at each other site\n"
        )
    } else {
        String::new()
    };
    let (id, next) = match export.as_ref().map(|path| path.display()) {
        Some(path) => (
            String::new(),
            format!(
                "  kubectl quorate mesh add --machine {path} --via CONTEXT   # with a copy of that file, which has no secret\n"
            ),
        ),
        None => (
            format!(", mesh {mesh}"),
            format!(
                "{join}  quorate mesh invite --config {config}   # then accept at the other site\n  quorate agent --config {config}\n"
            ),
        ),
    };
    print(&format!(
        "site {site} is ready at {address}{id}\n  {state}/pki   the root certificates and keys of this site; keep them safe, and never copy the keys to another site\n  \
         {config}   check it, and set etcdDir\nnext:\n{next}"
    ));
    Ok(ExitCode::SUCCESS)
}

pub(super) fn new_mesh() -> String {
    uuid::Builder::from_random_bytes(rand::random()).into_uuid().to_string()
}

fn configuration(args: &Args, mesh: &str) -> String {
    let Args { site, trust_domain, address, public_address, state_dir, manifests, .. } = args;
    let public = public_address
        .map_or_else(|| "#publicAddress: 192.0.2.7".to_owned(), |ip| format!("publicAddress: {ip}"));
    let (state_dir, manifests) = (state_dir.display().to_string(), manifests.display().to_string());
    format!(
        "\
# The configuration of one site. Precedence: flags, environment QUORATE_*, this file, defaults.
# `quorate agent --config FILE --print-config` shows the result.

# These cannot be changed later; they are recorded in {state_dir}/site.json:
site: {site}
trustDomain: {trust_domain}
mesh: {mesh}

stateDir: {state_dir:?}
# FederatedEtcd files; read again when they change.
manifests: {manifests:?}

# Where agent, members and etcd listen.
address: {address}
# Where other sites reach this machine, if a router translates that address.
{public}
# etcd's peer URLs are https://<slot>.<peerDomain>:<peer port>. These names need no DNS records.
peerDomain: {site}.{trust_domain}

# Location of this site; federations can spread their members over the zones.
#region: eu-1
#zones: [a, b, c]

# The folder with the etcd binary.
#etcdDir: /opt/etcd

# The agents of the other sites; `quorate mesh invite` and `accept` print these lines.
peers: []
#  - {{site: west, endpoint: \"west.example.com:8443\"}}
# Or let DNS locate every site whose roots are trusted here.
#discovery: {{srv: {trust_domain}}}

# Networks of the other agents and members; default: any.
#peerCIDRs: [\"10.0.0.0/8\"]

# Each further member of this site uses ports that are higher by 10.
#ports: {{agent: 8443, member: 8444, http: 8080, client: 2379, peer: 2380, metrics: 2381}}

logLevel: info
"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn init_makes_a_site_once() {
        let folder = tempfile::tempdir().unwrap();
        let args = |site: &str, config: &str| Args {
            site: site.parse().unwrap(),
            trust_domain: "quorate.test".to_owned(),
            address: "127.0.1.1".parse().unwrap(),
            mesh: Some("6f0c8d1e-0000-4000-8000-000000000001".to_owned()),
            state_dir: folder.path().join("state"),
            manifests: folder.path().join("federations"),
            config: folder.path().join(config),
            roots: None,
            output: Plain::Table,
            export: None,
            public_address: None,
        };
        assert_eq!(run(&args("east", "quorate.yaml")).unwrap(), ExitCode::SUCCESS);
        let text = fs::read_to_string(folder.path().join("quorate.yaml")).unwrap();
        let config = config::parse(&text).unwrap();
        assert_eq!(config.peer_domain, "east.quorate.test");
        assert!(config.manifests.is_dir() && config.state_dir.join("pki/agent-ca.key").exists());
        // The lines in comments are valid too.
        let uncommented: String = text
            .lines()
            .filter(|line| *line != "peers: []")
            .map(|line| match line.strip_prefix('#') {
                Some("  - {site: west, endpoint: \"west.example.com:8443\"}") => {
                    "peers:\n  - {site: west, endpoint: \"west.example.com:8443\"}\n".to_owned()
                }
                Some(rest) if !rest.starts_with(' ') => format!("{rest}\n"),
                _ => format!("{line}\n"),
            })
            .collect();
        assert_eq!(config::parse(&uncommented).unwrap().peers.len(), 1, "{uncommented}");

        assert_eq!(run(&args("east", "quorate.yaml")).unwrap_err().exit, Exit::Usage);
        assert_eq!(run(&args("east", "second.yaml")).unwrap(), ExitCode::SUCCESS);
        let other = run(&args("west", "third.yaml")).unwrap_err();
        assert_eq!(other.exit, Exit::Unsafe);
        assert!(other.to_string().contains("contains site \"east\""), "{other}");
        assert!(!folder.path().join("third.yaml").exists());
    }

    #[test]
    fn mesh_ids_are_uuids_that_differ() {
        let ids = [new_mesh(), new_mesh()];
        assert_ne!(ids[0], ids[1]);
        assert!(ids.iter().all(|id| id.parse::<quorate_core::id::BootId>().is_ok()), "{ids:?}");
    }
}
