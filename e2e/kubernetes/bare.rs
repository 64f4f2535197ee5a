//! A real API server without nodes or controllers (`bare.sh`), and an agent that runs beside it as a process.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use quorate_harness::net;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::process::Child;

use crate::cluster::{Cluster, Clusters, namespace, until};
use crate::mesh::{self, MAIN};

/// The site of the agent.
pub(crate) const SITE: &str = "east";
/// An address of the network of that API server.
const ADDRESS: &str = "10.97.1.2";
/// How long the agent or the API server may take for anything.
pub(crate) const SOON: Duration = Duration::from_mins(1);
/// What the agent makes for a member before its pod runs: the kind, and what follows the name of the member.
const MADE: [(&str, &str); 4] =
    [("statefulset", ""), ("service", ""), ("secret", "-quorate"), ("poddisruptionbudget", "")];

fn kubeconfig(user: &str) -> Result<PathBuf> {
    let folder = std::env::var_os("QUORATE_BARE").context("no API server is up: run make e2e-kubernetes")?;
    Ok(Path::new(&folder).join(format!("{user}.kubeconfig")))
}

/// Moves the calling thread into the network of that API server.
pub(crate) fn enter(all: &Clusters) -> Result<Cluster> {
    let server = all.with_kubeconfig(kubeconfig("bench")?).cluster("bench", 0, 0);
    net::enter(Path::new("/run/netns/quorate-bare")).map(|()| server)
}

/// Applies a federation of one voter; the kind, name and content of each object of its member.
pub(crate) async fn apply(server: &Cluster) -> Result<Vec<(&'static str, String, Value)>> {
    let spec = json!({"clusters": [{"name": SITE}], "members": 1, "allowSingleVoter": true});
    server.apply(&mesh::federation(MAIN, &[], &spec).to_string()).await?;
    let mut made = Vec::new();
    for (kind, suffix) in MADE {
        let name = format!("{MAIN}-{SITE}-0{suffix}");
        let object =
            until(&format!("{kind} {name}"), SOON, async || server.get(namespace(), kind, &name).await)
                .await?;
        made.push((kind, name, object));
    }
    Ok(made)
}

/// Installs the admission policy that the chart has by default, for the namespace of the case, and waits for its effect.
pub(crate) async fn protect(server: &Cluster) -> Result<()> {
    let file = tempfile::NamedTempFile::new()?;
    let mut values = mesh::values(server, &[]);
    values["cluster"] = json!({"name": SITE, "zone": "a"});
    values["protection"] = json!({"exempt": ["quorate-agent"]});
    std::fs::write(file.path(), values.to_string())?;
    let (chart, values) = (server.chart("quorate"), format!("--values={}", file.path().display()));
    let only = ["--show-only=templates/admissionpolicy.yaml", "--kube-version=1.33.0"];
    let template = ["template", "quorate", &chart, "--namespace", namespace(), &values];
    let text = server.helm(&[&template[..], &only].concat()).await?;
    for mut object in serde_saphyr::from_multiple::<Value>(&text)? {
        if object["kind"] == "ValidatingAdmissionPolicyBinding" {
            let here = json!({"matchLabels": {"kubernetes.io/metadata.name": namespace()}});
            object["spec"]["matchResources"] = json!({"namespaceSelector": here});
        }
        server.apply(&object.to_string()).await?;
    }
    let set = format!("statefulset/{MAIN}-{SITE}-0");
    until("the effect of the policy", SOON, async || {
        is_protected(server.kubectl(&["delete", &set, "-n", namespace(), "--dry-run=server"]).await).map(Some)
    })
    .await
}

/// Checks that a command was refused by that policy, which names the way out.
pub(crate) fn is_protected(outcome: Result<String>) -> Result<()> {
    let refused = outcome.err().context("it may be deleted by mistake")?;
    ensure!(format!("{refused:?}").contains("quorate.dev/unprotected=true"), "{refused:?}");
    Ok(())
}

/// An agent that serves the namespace of the case until it is dropped. It logs to the output of the case.
pub(crate) struct Agent {
    _process: Child,
    _folder: TempDir,
}

impl Agent {
    pub(crate) fn start(server: &Cluster) -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let config = json!({
            "site": SITE, "trustDomain": "quorate.test", "mesh": mesh::MESH,
            "kubernetes": {
                "namespace": namespace(), "watch": [namespace()], "service": "quorate", "image": "quorate:bare",
                "etcdImages": {"3.6": "etcd:3.6"}, "exposure": {"mode": "PodNetwork"},
                "resources": {"requests": {"cpu": "50m", "memory": "64Mi"}},
            },
        });
        let file = folder.path().join("quorate.yaml");
        std::fs::write(&file, config.to_string())?;
        let mut command = server.program();
        command.args(["agent", "--config"]).arg(&file).env("QUORATE_STATE_DIR", folder.path().join("state"));
        command.env("KUBECONFIG", kubeconfig("agent")?);
        command.envs([("POD_NAME", "quorate-0"), ("POD_NAMESPACE", namespace())]);
        command.envs([("POD_IP", ADDRESS), ("QUORATE_ADDRESS", ADDRESS)]);
        Ok(Self { _process: command.kill_on_drop(true).spawn()?, _folder: folder })
    }
}
