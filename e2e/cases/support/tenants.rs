//! A second federation on the machines of the first one, and what its files open there.

use anyhow::{Result, ensure};
use quorate_core::condition::Status;
use quorate_harness::admission::KeyPairs;
use quorate_harness::impostor::Port;
use quorate_harness::mesh::{MESH_PORT, manifest, with_etcd};
use quorate_harness::sites::{Sites, THREE, WAIT_TIMEOUT};
use quorate_harness::watch::{Watch, settled};

pub(crate) const SECOND: &str = "second";

/// Applies it with further lines of the spec.
pub(crate) fn apply_second(sites: &Sites, more: &str) -> Result<Watch> {
    let text = with_etcd(manifest(SECOND, &sites.names), sites.minor) + more;
    sites.mesh.sites.iter().try_for_each(|site| site.apply(SECOND, &text))?;
    Ok(Watch::start(&sites.mesh, SECOND))
}

/// The same, and waits for its voters.
pub(crate) async fn start_second(sites: &Sites, more: &str) -> Result<()> {
    let watch = apply_second(sites, more)?;
    watch.until("the second federation", WAIT_TIMEOUT, |now| settled(now, &sites.names, 3)).await.map(drop)
}

/// The key pairs in the volumes of a federation.
pub(crate) fn key_pairs(sites: &Sites, name: &str) -> Result<KeyPairs> {
    let volumes: Vec<_> =
        sites.mesh.sites.iter().map(|site| site.member(name, &format!("{name}-{}-0", site.name))).collect();
    let found = KeyPairs::below(&volumes)?;
    ensure!(found.all.len() >= 12, "only {} key pairs", found.all.len());
    Ok(found)
}

/// How often they are admitted at the client ports, peer ports and supervisors of the first federation, and at the agents.
pub(crate) async fn admitted(sites: &Sites, pairs: &KeyPairs) -> Result<[usize; 4]> {
    let mut counts = [0; 4];
    for site in &sites.mesh.sites {
        for (count, port) in counts.iter_mut().zip([2379, 2380, 8444, MESH_PORT]) {
            *count += pairs.admitted(&Port::at(&format!("{}:{port}", site.address))).await?.len();
        }
    }
    Ok(counts)
}

/// Waits until all sites report this reason why other certificates are admitted, or that none are.
pub(crate) async fn isolation(sites: &Sites, reason: Option<&str>) -> Result<Status> {
    let reports = |status: &Status| {
        status
            .isolation
            .as_ref()
            .is_some_and(|found| found.reason.as_deref() == reason && found.isolated == reason.is_none())
    };
    let all = sites.until(reason.unwrap_or("isolation"), |now| {
        THREE.iter().all(|site| now.get(*site).is_some_and(reports))
    });
    Ok(all.await?["east"].clone())
}

/// Runs a command at a site, and checks its exit code; returns all that it has printed.
pub(crate) async fn quorate(sites: &Sites, site: &str, line: &str, code: i32) -> Result<String> {
    let site = sites.site(site)?;
    let mut command = sites.mesh.command(site);
    command.current_dir(sites.folder()).args(line.split(' ')).arg("--state-dir").arg(site.state());
    let output = tokio::process::Command::from(command).output().await?;
    let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    ensure!(output.status.code() == Some(code), "{line}: {}: {printed}", output.status);
    Ok(printed)
}
