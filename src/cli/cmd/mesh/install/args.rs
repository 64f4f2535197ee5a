//! The command lines of `mesh install`, `mesh add` and `mesh remove`.

use std::path::PathBuf;

use quorate_core::id::{ObjectName, SiteName};

use crate::output::Plain;

/// Install or upgrade quorate in Kubernetes clusters, and connect them
///
/// It finds platforms, zones and addresses, and tries rights, volumes, images and load balancers before it installs anything. Then it
/// installs the Helm releases quorate-crds and quorate, exchanges root certificates, and proves from a pod that each cluster reaches
/// all others. It needs kubectl and helm. It can be repeated: existing releases keep their values. They are upgraded one at a time,
/// and it stops at the first one after which a link or a voter is missing.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  $ quorate mesh install --context east --context west --context north --image registry.example.com/quorate
  $ quorate mesh install --context east=gke_shop_europe-west1_prod          # one cluster, named east
  $ quorate mesh install --context east --context west -f all.yaml -f west=west.yaml --set members.storage.size=20Gi
  $ quorate mesh install --context east --context west --set mesh.exposure.mode=Gateway   # change an existing mesh
  $ quorate mesh install --context east --context west --context north --replace north    # north was lost
  $ quorate mesh install --context east --context west --output-dir quorate  # for Git")]
pub(in crate::cmd::mesh) struct Install {
    /// Context of a cluster; repeat it for each. Without NAME a new cluster is named after the last part of its context
    #[arg(long = "context", value_name = "[NAME=]CONTEXT", required = true)]
    pub(super) contexts: Vec<String>,
    /// A cluster that was lost and has been created again under its name: the others accept its new roots
    #[arg(long, value_name = "SITE", conflicts_with = "output_dir")]
    pub(super) replace: Vec<String>,
    #[command(flatten)]
    pub(super) settings: Settings,
    #[command(flatten)]
    pub(super) common: Common,
}

/// Add a Kubernetes cluster or a machine to a mesh
///
/// The new cluster gets the values of the first --via, with --values and --set on top. The other clusters get it as a peer, which
/// restarts their agents but no member. For a machine, all clusters get --values and --set.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  $ quorate mesh add --context south --via east
  $ quorate mesh add --context south=prod-4 --via prod-1 --via prod-2 --via prod-3
  $ quorate mesh add --machine vm.json --via east    # then, at the machine: quorate mesh join mesh.json")]
pub(in crate::cmd::mesh) struct Add {
    /// Context of the new cluster
    #[arg(long, value_name = "[NAME=]CONTEXT", required_unless_present = "machine")]
    pub(super) context: Option<String>,
    /// The file that `mesh init --export` has written at the new machine
    #[arg(long, value_name = "FILE", conflicts_with = "context")]
    pub(super) machine: Option<PathBuf>,
    /// The machine was lost and has been set up again under its name: the clusters accept its new roots
    #[arg(long, conflicts_with = "context")]
    pub(super) replace: bool,
    #[command(flatten)]
    pub(super) mesh: Via,
    #[command(flatten)]
    pub(super) settings: Settings,
    #[command(flatten)]
    pub(super) common: Common,
}

/// Remove a Kubernetes cluster or a machine from a mesh: the others no longer trust it
///
/// It refuses while a federation of the other clusters still names that one or has a member there. The cluster itself is not
/// changed, and need not exist any more.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  $ quorate mesh remove north --via east")]
pub(in crate::cmd::mesh) struct Remove {
    /// Name of the cluster or machine in the mesh
    pub(super) site: SiteName,
    #[command(flatten)]
    pub(super) mesh: Via,
    #[command(flatten)]
    pub(super) common: Common,
}

#[derive(Debug, clap::Args)]
pub(super) struct Via {
    /// Context of a cluster that stays in the mesh; repeat it for each further one whose context differs from its name
    #[arg(long, value_name = "CONTEXT", required = true)]
    pub(super) via: Vec<String>,
}

#[derive(Debug, clap::Args)]
pub(super) struct Settings {
    /// The image of quorate, in a registry that every cluster can pull from. Without tag or digest it is that of this version
    #[arg(long, value_name = "REPOSITORY[:TAG][@DIGEST]")]
    pub(super) image: Option<String>,
    /// File with values of the chart; with NAME only for that cluster. Repeat it for several
    #[arg(short = 'f', long, value_name = "[NAME=]FILE")]
    pub(super) values: Vec<String>,
    /// One value of the chart, a list as [a, b]; it takes precedence over the files. Repeat it for several
    #[arg(long, value_name = "PATH=VALUE")]
    pub(super) set: Vec<String>,
    /// For clusters that get a gateway: the replicas of the chart, or a gateway of the Gateway API [default: the one that suits, else chart]
    #[arg(long, value_name = "chart|NAMESPACE/NAME")]
    pub(super) gateway: Option<String>,
}

#[derive(Debug, clap::Args)]
pub(super) struct Common {
    /// Namespace of the agents
    #[arg(short, long, value_name = "NAMESPACE", default_value = "quorate-system")]
    pub(super) namespace: ObjectName,
    /// Name of the Helm release
    #[arg(long, value_name = "NAME", default_value = "quorate")]
    pub(super) release: ObjectName,
    /// Change no cluster, and write charts and values to this folder. Repeat it when the agents run, to add their roots and addresses
    #[arg(long, value_name = "DIR")]
    pub(super) output_dir: Option<PathBuf>,
    /// The file that is written for `mesh join`, if the mesh has machines
    #[arg(long, value_name = "FILE", default_value = "mesh.json")]
    pub(super) export: PathBuf,
    /// Change nothing, and make only the checks that need no change
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Do not check rights, volumes, images and the ways between pods, nor links and etcds between the clusters of an upgrade
    #[arg(long)]
    pub(super) skip_checks: bool,
    /// Time limit of each wait
    #[arg(long, value_name = "SECONDS", default_value_t = 600)]
    pub(super) timeout: u64,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    pub(super) output: Plain,
}
