//! `kubectl quorate mesh install`, `add` and `remove`: the Helm releases of all clusters of a mesh, changed together.

mod args;
mod charts;
mod check;
mod checks;
mod folder;
mod health;
mod jobs;
mod machines;
mod overrides;
mod platform;
mod progress;
mod report;
mod rollout;
mod site;
#[cfg(test)]
mod tests;
mod trial;
mod values;
mod ways;

use std::process::ExitCode;
use std::time::Duration;

use futures::future::try_join_all;
use quorate_core::doctor::{Finding, Severity};
use tempfile::TempDir;

pub(super) use self::args::{Add, Install, Remove};
use self::args::{Common, Settings};
pub(super) use self::health::unlinked;
use self::overrides::Overrides;
use self::progress::Progress;
use self::site::Site;
use self::values::Request;
use crate::cmd::Outcome;
use crate::cmd::mesh::cluster::{Cluster, items};
use crate::cmd::mesh::sites_file::SitesFile;
use crate::cmd::status::inactive;
use crate::cmd::target::full_name;
use crate::failure::{Exit, Failure};
use crate::output::print;

const VERSION: &str = env!("CARGO_PKG_VERSION");

pub(super) async fn install(Install { contexts, replace, settings, common }: Install) -> Outcome {
    let (request, installer) = (Request { replaced: replace, ..request(settings)? }, Installer::new(common)?);
    let sites = try_join_all(contexts.iter().map(|context| installer.read(context))).await?;
    installer.change(sites, &request).await
}

pub(super) async fn add(Add { context, machine, replace, mesh, settings, common }: Add) -> Outcome {
    let (mut request, installer) = (request(settings)?, Installer::new(common)?);
    if let Some(file) = machine {
        let sites = installer.read_mesh(&mesh.via, "").await?;
        request.machine = Some(machines::introduce(&file, &sites, replace)?);
        return installer.change(sites, &request).await;
    }
    let new = installer.read(&context.unwrap_or_default()).await?;
    let name = values::name_of(&new)?;
    let mut sites = installer.read_mesh(&mesh.via, &name).await?;
    for (only, _) in &mut request.overrides.0 {
        only.get_or_insert_with(|| name.clone());
    }
    sites.push(new);
    installer.change(sites, &request).await
}

pub(super) async fn remove(Remove { site: name, mesh, common }: Remove) -> Outcome {
    let installer = Installer::new(common)?;
    let sites = installer.read_mesh(&mesh.via, name.as_str()).await?;
    // After an interrupted removal only its roots are left.
    let machines = machines::peers(&sites, &Request::default());
    let mut known =
        values::absent(&sites, None).contains(name.as_str()) || machines.contains_key(name.as_str());
    for site in &sites {
        known |= trusted(site).await?.iter().any(|peer| peer == name.as_str());
    }
    if !known {
        let names: Vec<_> = sites.iter().map(Site::name).chain(machines.keys().map(String::as_str)).collect();
        return Err(Failure::message(Exit::Usage, format!("{name} is no cluster of this mesh"))
            .hint(format!("it has {}", names.join(", "))));
    }
    installer.change(sites, &Request { removed: Some(name.to_string()), ..Request::default() }).await
}

fn request(Settings { image, values, set, gateway }: Settings) -> Result<Request, Failure> {
    Ok(Request {
        overrides: Overrides::new(&values, image.as_deref(), &set)?,
        gateway,
        new_id: super::init::new_mesh(),
        ..Request::default()
    })
}

/// The sites whose roots were copied to a cluster. With discovery its values need not list them.
async fn trusted(site: &Site) -> Result<Vec<String>, Failure> {
    let maps = site.cluster.get(&["configmaps", "--selector=quorate.dev/kind=peer-bundle"]).await?;
    let files = items(&maps["items"]).filter_map(|map| map["data"].as_object()).flatten();
    Ok(files.filter_map(|(file, _)| Some(file.strip_suffix(".json")?.to_owned())).collect())
}

/// Refuses while a federation of a site needs the `removed` one.
async fn ensure_unused(site: &Site, removed: &str) -> Result<(), Failure> {
    for status in site.cluster.agent(site.agents()).all().await?.iter().filter(|status| !inactive(status)) {
        let need = match status.members.iter().find(|member| member.site == removed) {
            Some(member) => format!("its member {} ({}) is there", member.name, member.id),
            None if status.sites.iter().any(|site| site.name == removed) => {
                "its spec names that cluster".to_owned()
            }
            None if status.conditions.is_empty() => "the agent has not examined it yet".to_owned(),
            None => continue,
        };
        let message = format!(
            "{removed} is not removed, because {} in {} may need it: {need}",
            full_name(status),
            site.name()
        );
        return Err(Failure::message(Exit::Unsafe, message).hint(format!(
            "first apply that FederatedEtcd without {removed}; `quorate plan` shows what that waits for"
        )));
    }
    Ok(())
}

/// Refuses two contexts that lead to one cluster, which would get two names.
fn ensure_distinct(sites: &[Site]) -> Result<(), Failure> {
    let node = |site: &Site| site.nodes[0]["metadata"]["uid"].as_str().map(str::to_owned);
    for (number, one) in sites.iter().enumerate() {
        if let Some(other) =
            sites.iter().take(number).find(|other| node(one).is_some() && node(one) == node(other))
        {
            return Err(Failure::message(
                Exit::Usage,
                format!(
                    "contexts {} and {} lead to the same cluster",
                    other.cluster.context, one.cluster.context
                ),
            ));
        }
    }
    Ok(())
}

fn swap_values(sites: &mut [Site], other: &mut [Option<serde_json::Value>]) {
    for (site, values) in sites.iter_mut().zip(other) {
        if let Some(values) = values {
            std::mem::swap(&mut site.values, values);
        }
    }
}

/// Tries the ways from each cluster to all others. Fails if raft would not work, and returns the warnings.
async fn prove(sites: &[Site], progress: &Progress) -> Result<Vec<Finding>, Failure> {
    let found = futures::future::join_all(sites.iter().map(|site| ways::prove(site, sites, progress))).await;
    let found = found.into_iter().collect::<Result<Vec<_>, _>>()?.concat();
    if let Some(Finding { place, message, remedy, .. }) =
        found.iter().find(|one| one.severity == Severity::Error)
    {
        let message = format!("the agents run, but members would not reach each other: in {place} {message}");
        return Err(
            Failure::message(Exit::Unreachable, message).hint(format!("{remedy}, and run the command again"))
        );
    }
    if found.iter().all(|one| one.check != "raft") {
        progress.done("pods of each cluster reach all others");
    }
    Ok(found)
}

/// Repeats the checks of an installation in one cluster, for `doctor`. `agents` is `NAMESPACE/RELEASE`.
pub(in crate::cmd) async fn diagnose(context: &str, agents: &str) -> Result<Vec<Finding>, Failure> {
    let (charts, progress) = (tempfile::tempdir()?, Progress::start(Duration::from_mins(3)));
    charts::unpack(charts.path())?;
    let (namespace, release) = agents.split_once('/').unwrap_or((agents, "quorate"));
    let (namespace, release, charts) = (namespace.to_owned(), release.to_owned(), charts.path().to_owned());
    let mut site =
        Site::read(&Cluster { namespace, release, charts, ..Cluster::default() }, &format!("={context}"))
            .await?;
    site.values = site.installed.clone().ok_or_else(|| {
        Failure::message(Exit::Usage, format!("context {context} has no Helm release {agents}"))
            .hint("--agents names another one; --platform needs the values that Helm stores")
    })?;
    site.render().await?;
    let failed = |check: &str, failure: Failure| Finding {
        severity: Severity::Error,
        check: check.to_owned(),
        place: site.name().to_owned(),
        message: failure.causes(),
        remedy: failure
            .remedy()
            .filter(|hint| *hint != check::SKIP)
            .unwrap_or("repair that, and run this command again")
            .to_owned(),
    };
    let mut findings = platform::findings(&site);
    let (pods, ways) =
        futures::future::join(trial::start(&site, true, &progress), ways::prove(&site, &[], &progress)).await;
    findings.extend(pods.err().map(|failure| failed("pods", failure)));
    findings.extend(ways.unwrap_or_else(|failure| vec![failed("raft", failure)]));
    Ok(findings)
}

struct Installer {
    common: Common,
    charts: TempDir,
    progress: Progress,
}

impl Installer {
    fn new(common: Common) -> Result<Self, Failure> {
        let charts = tempfile::tempdir()?;
        charts::unpack(charts.path())?;
        Ok(Self { progress: Progress::start(Duration::from_secs(common.timeout)), common, charts })
    }

    async fn read(&self, context: &str) -> Result<Site, Failure> {
        let Common { namespace, release, output_dir, .. } = &self.common;
        let place = Cluster {
            namespace: namespace.to_string(),
            release: release.to_string(),
            charts: self.charts.path().to_owned(),
            ..Cluster::default()
        };
        let mut site = Site::read(&place, context).await?;
        let numbers = |version: &str| {
            version.split(['.', '-']).map_while(|part| part.parse::<u64>().ok()).collect::<Vec<_>>()
        };
        if let Some(newer) = site.version.as_ref().filter(|version| numbers(version) > numbers(VERSION)) {
            return Err(Failure::message(
                Exit::Unsafe,
                format!("context {context} has quorate {newer}, and this is {VERSION}"),
            )
            .hint("use the newer program; `helm rollback` goes back on purpose"));
        }
        if let Some(folder) = output_dir {
            site.installed = folder::load(folder, &values::name_of(&site)?)?.or(site.installed);
        }
        Ok(site)
    }

    /// Reads all clusters of an existing mesh but one. Those that `via` does not name have a context of their name.
    async fn read_mesh(&self, via: &[String], except: &str) -> Result<Vec<Site>, Failure> {
        let mut sites = try_join_all(via.iter().map(|context| self.read(context))).await?;
        let mut others = values::absent(&sites, Some(except));
        for site in sites.iter().filter(|site| site.installed.as_ref().is_some_and(values::discovers)) {
            others.extend(
                trusted(site)
                    .await?
                    .into_iter()
                    .filter(|name| name != except && sites.iter().all(|site| site.name() != name)),
            );
        }
        for name in others {
            let hint = format!("name the context of cluster {name} with another --via");
            sites.push(self.read(&format!("{name}={name}")).await.map_err(|failure| failure.hint(hint))?);
        }
        for site in &sites {
            let Cluster { context, namespace, release, .. } = &site.cluster;
            let (problem, hint) = match &site.version {
                _ if site.installed.is_none() => (
                    format!("has no release {release} in namespace {namespace}"),
                    "--namespace and --release name another one; `mesh install` creates a mesh",
                ),
                _ if site.name() == except => {
                    (format!("is cluster {except} itself"), "--via names the other clusters")
                }
                Some(version) if version != VERSION => (
                    format!("has quorate {version}, and this is {VERSION}"),
                    "upgrade the mesh first: `mesh install` with the contexts of all its clusters",
                ),
                _ => continue,
            };
            return Err(Failure::message(Exit::Usage, format!("context {context} {problem}")).hint(hint));
        }
        Ok(sites)
    }

    async fn change(self, mut sites: Vec<Site>, request: &Request) -> Outcome {
        let (Self { common, progress, charts: _charts }, removed) = (self, request.removed.as_deref());
        ensure_distinct(&sites)?;
        values::plan(&mut sites, request)?;
        request.machine.iter().try_for_each(|machine| machines::ensure_admitted(&sites, machine))?;
        let exports = !machines::peers(&sites, request).is_empty() && !common.dry_run;
        if exports {
            SitesFile::check_place(&common.export)?;
        }
        progress.show("checking the clusters");
        let examine = async |site: &mut Site| {
            site.render().await?;
            site.endpoints = site.read_endpoints().await?;
            if let Some(removed) = removed {
                ensure_unused(site, removed).await?;
            }
            if common.skip_checks {
                Ok(Vec::new())
            } else {
                checks::problems(site, common.output_dir.is_none()).await
            }
        };
        let problems = try_join_all(sites.iter_mut().map(examine)).await?.concat();
        if !problems.is_empty() {
            return Err(Failure::message(
                Exit::Usage,
                format!("nothing was changed:\n  {}", problems.join("\n  ")),
            ));
        }
        let mut findings: Vec<_> =
            sites.iter().filter(|_| removed.is_none()).flat_map(platform::findings).collect();
        if let Some(folder) = &common.output_dir {
            values::set_peers(&mut sites, request);
            folder::check(folder, &sites, values::absent(&sites, removed).first())?;
            if !common.dry_run {
                folder::store(folder, &sites, removed)?;
            }
        } else if !common.dry_run {
            let (checks, proves) = (!common.skip_checks, !common.skip_checks && removed.is_none());
            trial::run(&mut sites, proves, &progress).await?;
            values::note_moves(&mut sites, request);
            for site in &mut sites {
                site.awaits_upgrade = site.version.is_some();
            }
            let mut other: Vec<_> = sites.iter_mut().map(values::first_stage).collect();
            if other.iter().any(Option::is_some) {
                swap_values(&mut sites, &mut other);
                rollout::run(&mut sites, request, checks, &progress).await?;
                if proves {
                    prove(&sites, &progress).await?;
                }
                progress.done("the gateways work, so the members follow");
                swap_values(&mut sites, &mut other);
            }
            rollout::run(&mut sites, request, checks, &progress).await?;
            if proves && sites.len() > 1 {
                findings.extend(prove(&sites, &progress).await?);
            }
        }
        let exported = exports && machines::export(&mut sites, request, &common.export).await?;
        if exports && !exported && common.output_dir.is_none() {
            return Err(Failure::message(
                Exit::Unreachable,
                "a cluster has no address at which machines could reach it",
            )
            .hint("give each one a gateway with --set mesh.exposure.mode=Gateway"));
        }
        drop(progress);
        print(&report::report(&sites, &common, (request, exported), &findings)?);
        Ok(ExitCode::SUCCESS)
    }
}
