//! Runs a case in a network of its own, and holds it to the checks that apply to every case.

use std::fs;
use std::future::Future;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use anyhow::{Result, anyhow, ensure};
use quorate_plain_etcd::in_checkout;

use super::{Sites, THREE};
use crate::case::{Minor, Outcome};
use crate::external;
use crate::net::{self, Net};

/// Runs a case on sites with these names. Nothing is started yet.
pub fn on_sites<F>(minor: Minor, names: &[&str], case: impl FnOnce(Arc<Sites>) -> F + Send) -> Result<Outcome>
where
    F: Future<Output = Result<Outcome>>,
{
    in_zones(minor, names, &[], case)
}

/// The same, where every site has these zones.
pub fn in_zones<F>(
    minor: Minor,
    names: &[&str],
    zones: &[&str],
    case: impl FnOnce(Arc<Sites>) -> F + Send,
) -> Result<Outcome>
where
    F: Future<Output = Result<Outcome>>,
{
    checked(names, |net| Sites::in_network(net, minor, names, zones), case)
}

/// The same on [`THREE`] sites, with a further machine for an [external etcd](crate::external).
pub fn beside_external<F>(minor: Minor, case: impl FnOnce(Arc<Sites>) -> F + Send) -> Result<Outcome>
where
    F: Future<Output = Result<Outcome>>,
{
    checked(&[&THREE[..], &[external::NAME]].concat(), |net| Sites::in_network(net, minor, &THREE, &[]), case)
}

/// The same on sites that share one machine, as in the demo.
pub fn on_loopback<F>(
    minor: Minor,
    names: &[&str],
    case: impl FnOnce(Arc<Sites>) -> F + Send,
) -> Result<Outcome>
where
    F: Future<Output = Result<Outcome>>,
{
    checked(&[], |_| Sites::loopback(minor, names), case)
}

/// Runs a case that starts its processes by itself, on a loopback of its own.
pub fn without_sites(case: impl AsyncFnOnce() -> Result<()> + Send) -> Result<Outcome> {
    net::within(&Net::new(&[])?, |_| case()).map(|()| Outcome::default())
}

fn checked<F>(
    machines: &[&str],
    create: impl FnOnce(&Arc<Net>) -> Result<Sites> + Send,
    case: impl FnOnce(Arc<Sites>) -> F + Send,
) -> Result<Outcome>
where
    F: Future<Output = Result<Outcome>>,
{
    net::within(&Net::new(machines)?, |net| async move {
        let sites = Arc::new(create(&net)?);
        sites.observer.start();
        let whole = async {
            let outcome = case(Arc::clone(&sites)).await?;
            sites.check_what_is_left().await.map(|()| outcome)
        };
        Box::pin(whole).await.map_err(|error| match keep_logs(sites.folder()) {
            Ok(kept) => anyhow!("{}\nall logs are in {}", sites.explain(&error), kept.display()),
            Err(why) => anyhow!("{}\nthe logs could not be kept: {why:#}", sites.explain(&error)),
        })
    })
}

/// Copies the logs of all agents, supervisors and etcds, in the place of those of this case's last failure.
fn keep_logs(folder: &Path) -> Result<PathBuf> {
    let case = std::env::var("NEXTEST_TEST_NAME").unwrap_or_else(|_| "case".to_owned());
    let kept = in_checkout("target/failed").join(case.replace("::", "."));
    if kept.exists() {
        fs::remove_dir_all(&kept)?;
    }
    fs::create_dir_all(&kept)?;
    let mut find = Command::new("find");
    find.current_dir(folder).args([".", "-name", "*.log", "-exec", "cp", "--parents", "-t"]);
    ensure!(find.arg(&kept).args(["{}", "+"]).status()?.success(), "{} is incomplete", kept.display());
    Ok(kept)
}
