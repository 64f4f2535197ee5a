//! Sites with several programs of etcd, and changes of the version.

use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, Result};
use quorate_core::condition::Status;
use quorate_harness::case::Minor;
use quorate_harness::federation::TestFederation;
use quorate_harness::programs::etcd;
use quorate_harness::sites::{Sites, THREE};
use quorate_harness::watch::Statuses;

use super::planned::{self, common_hash};

/// The folder with the programs of a site.
pub(crate) fn programs(sites: &Sites, site: &str) -> PathBuf {
    sites.folder().join(format!("programs-{site}"))
}

/// Installs a folder with etcd as this version, in place of an earlier one.
pub(crate) fn install(sites: &Sites, names: &[&str], version: &str, folder: &Path) -> Result<()> {
    for site in names {
        let place = programs(sites, site).join(format!("etcd-{version}"));
        let _ = std::fs::remove_file(&place);
        symlink(folder, place)?;
    }
    Ok(())
}

/// A folder with an etcd 3.6 that passes the check of its version, and exits when it is started.
pub(crate) fn program_that_exits(sites: &Sites) -> Result<PathBuf> {
    let folder = sites.folder().join("broken");
    std::fs::create_dir(&folder)?;
    std::fs::write(folder.join("etcd"), "#!/bin/sh\necho 'etcd Version: 3.6.16'\n[ \"$1\" = --version ]\n")?;
    std::fs::set_permissions(folder.join("etcd"), std::fs::Permissions::from_mode(0o755))?;
    Ok(folder)
}

/// A folder with an etcd that never answers if it is given `--max-wals=9`.
pub(crate) fn program_that_hangs(sites: &Sites, minor: Minor) -> Result<PathBuf> {
    let (folder, real) = (sites.folder().join("hanging"), etcd(minor)?);
    std::fs::create_dir(&folder)?;
    for tool in ["etcdctl", "etcdutl"] {
        symlink(real.join(tool), folder.join(tool))?;
    }
    let script = format!(
        "#!/bin/sh\ncase \"$*\" in *--max-wals=9*) exec sleep 600;; esac\nexec '{}' \"$@\"\n",
        real.join("etcd").display()
    );
    std::fs::write(folder.join("etcd"), script)?;
    std::fs::set_permissions(folder.join("etcd"), std::fs::Permissions::from_mode(0o755))?;
    Ok(folder)
}

/// Gives each site a folder of its own for etcd's programs, with this minor. Call it before the agents start.
pub(crate) fn own_programs(sites: &Sites, minor: Minor) -> Result<()> {
    for site in &sites.names {
        let (config, folder) = (sites.site(site)?.config(), programs(sites, site));
        std::fs::create_dir(&folder)?;
        let text = std::fs::read_to_string(&config)?;
        let others = text.lines().filter(|line| !line.starts_with("etcdDir:")).collect::<Vec<_>>().join("\n");
        std::fs::write(config, format!("{others}\netcdDir: {}\n", folder.display()))?;
        install(sites, &[site], &minor.to_string(), &etcd(minor)?)?;
    }
    Ok(())
}

/// Three voters under load, at such sites.
pub(crate) async fn begin(sites: Arc<Sites>, minor: Minor) -> Result<TestFederation> {
    own_programs(&sites, minor)?;
    let spec = sites.one_voter_each(&THREE);
    planned::with_lease(TestFederation::with_spec(sites, &spec, &THREE).await?).await
}

/// Applies the spec with another version.
pub(crate) fn want(federation: &TestFederation, version: &str, more: &[&str]) -> Result<()> {
    let spec = federation.spec(&THREE, more);
    let line = spec.lines().find(|line| line.starts_with("  version:")).context("no version")?;
    federation.apply(&spec.replace(line, &format!("  version: \"{version}\"")))
}

/// How many members are alive and report this version themselves.
pub(crate) fn running(status: &Status, version: &str) -> usize {
    status.members.iter().filter(|m| m.state == "alive" && m.version.starts_with(version)).count()
}

/// Waits until the change is over, and all members have the same data.
pub(crate) async fn reach(federation: &TestFederation, version: &str) -> Result<()> {
    let over = |status: &Status| {
        running(status, version) == 3 && status.update().is_none() && status.decision == "Done"
    };
    let all = |now: &Statuses| now.len() == 3 && now.values().all(over);
    federation.until(&format!("three voters with etcd {version}"), all).await?;
    federation.writes().await?;
    common_hash(federation, None).await.map(drop).with_context(|| format!("with {version}"))
}
