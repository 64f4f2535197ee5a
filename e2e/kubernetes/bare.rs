//! A real API server without nodes or controllers (`bare.sh`), and an agent that runs beside it as a process.

use std::path::Path;

use anyhow::{Context as _, Result};
use quorate_harness::net;
use serde_json::json;
use tempfile::TempDir;
use tokio::process::Child;

use crate::cluster::{Cluster, Clusters, namespace};

/// The site of the agent.
pub(crate) const SITE: &str = "east";
/// An address of the network of that API server.
const ADDRESS: &str = "10.97.1.2";

/// Moves the calling thread into the network of that API server.
pub(crate) fn enter(all: &Clusters) -> Result<Cluster> {
    let folder = std::env::var_os("QUORATE_BARE").context("no API server is up: run make e2e-kubernetes")?;
    net::enter(Path::new("/run/netns/quorate-bare"))?;
    Ok(all.with_kubeconfig(Path::new(&folder).join("bench.kubeconfig")).cluster("bench", 0, 0))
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
            "site": SITE, "trustDomain": "quorate.test", "mesh": crate::mesh::MESH,
            "kubernetes": {
                "namespace": namespace(), "watch": [namespace()], "service": "quorate", "image": "quorate:bare",
                "etcdImages": {"3.6": "etcd:3.6"}, "exposure": {"mode": "PodNetwork"},
            },
        });
        let file = folder.path().join("quorate.yaml");
        std::fs::write(&file, config.to_string())?;
        let mut command = server.program();
        command.args(["agent", "--config"]).arg(&file).env("QUORATE_STATE_DIR", folder.path().join("state"));
        command.envs([("POD_NAME", "quorate-0"), ("POD_NAMESPACE", namespace())]);
        command.envs([("POD_IP", ADDRESS), ("QUORATE_ADDRESS", ADDRESS)]);
        Ok(Self { _process: command.kill_on_drop(true).spawn()?, _folder: folder })
    }
}
