//! The persistent data of a site's agent, in its own namespace: the site's roots, and the roots that it trusts.

pub(crate) mod lease;
pub(crate) mod locations;
pub(crate) mod mesh_service;
pub(crate) mod root_store;
pub(crate) mod standby;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::Client;
use kube::api::{Api, ListParams, ObjectMeta, Patch, PatchParams, PostParams};
use quorate_agent::fault::Fault;
use quorate_agent::store::{SiteIdentity, StateFolder};
use quorate_api::config::{Kubernetes, Peer, SiteConfig};
use quorate_link::causes::chain;
use quorate_link::pki::{Announced, SitePki, SiteRoots};
use quorate_link::repeats::Failing;
use serde_json::json;

use crate::{names, secret_files};
use root_store::SiteSecret;

/// Interval of checks for roots of other sites.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The file with the permanent identity of the site.
const SITE: &str = "site.json";

fn fault(error: &kube::Error) -> Fault {
    Fault::from_error(error)
}

/// The names of the agent's own objects; all begin with the name of its Service.
pub(crate) fn secret_name(section: &Kubernetes) -> String {
    format!("{}-site", section.service)
}

fn bundle_name(section: &Kubernetes) -> String {
    format!("{}-bundle", section.service)
}

fn client_roots_name(section: &Kubernetes) -> String {
    format!("{}-client-roots", section.service)
}

/// Loads the persistent data of this site into the state folder: its own roots, and those that it trusts. Without the
/// latter no other agent would be reachable for the first seconds.
pub(crate) async fn load(client: &Client, section: &Kubernetes, config: &SiteConfig) -> Result<(), Fault> {
    load_roots(client, section, config).await?;
    let pki = SitePki::open(&config.state_dir, config.site.as_str(), &config.trust_domain);
    let maps: Api<ConfigMap> = Api::namespaced(client.clone(), section.namespace.as_str());
    // Problems are reported by `trust`, which repeats this.
    let announced = SiteSecret::new(client, section).announced().await?;
    update_trust(&maps, section, &pki.map_err(|error| Fault::from_error(&error))?, &announced, &config.peers)
        .await;
    Ok(())
}

/// Loads the roots of the site into the state folder. They are created at the first start, by the replica that writes
/// the Secret first.
pub(crate) async fn load_roots(
    client: &Client,
    section: &Kubernetes,
    config: &SiteConfig,
) -> Result<(), Fault> {
    let secrets: Api<Secret> = Api::namespaced(client.clone(), section.namespace.as_str());
    let name = secret_name(section);
    for _ in 0..2 {
        if let Some(secret) = secrets.get_opt(&name).await.map_err(|error| fault(&error))? {
            return take(&secret, config);
        }
        let secret = make(section, config)?;
        match secrets.create(&PostParams::default(), &secret).await {
            Ok(_) => {
                tracing::info!(secret = name, "roots of this site created");
                return Ok(());
            }
            // Another replica was first; the roots created here were never used.
            Err(kube::Error::Api(status)) if status.code == 409 => forget(&config.state_dir)?,
            Err(error) => return Err(fault(&error)),
        }
    }
    Err(Fault::new(format!("Secret {name} is created and deleted repeatedly")))
}

fn roots(state: &Path) -> PathBuf {
    state.join("pki")
}

fn forget(state: &Path) -> Result<(), Fault> {
    std::fs::remove_dir_all(roots(state))
        .map_err(|error| Fault::new(format!("cannot clear {}: {error}", state.display())))
}

fn make(section: &Kubernetes, config: &SiteConfig) -> Result<Secret, Fault> {
    let fixed = SiteIdentity {
        site: config.site.clone(),
        mesh: config.mesh.clone(),
        trust_domain: config.trust_domain.clone(),
    };
    drop(StateFolder::open(&config.state_dir, &fixed).map_err(|error| Fault::from_error(&error))?);
    if let Some(given) = &section.roots {
        SitePki::take_roots(&config.state_dir, given).map_err(|error| Fault::from_error(&error))?;
    }
    let made = SitePki::init(&config.state_dir, config.site.as_str(), &config.trust_domain);
    made.map_err(|error| Fault::from_error(&error))?;
    let mut data = secret_files::read(&config.state_dir)?;
    data.retain(|file, _| file == SITE);
    let own = secret_files::read(&roots(&config.state_dir))?;
    data.extend(own.into_iter().filter(|(file, _)| SitePki::is_root(file)));
    let labels = BTreeMap::from([(names::MANAGED_BY, names::QUORATE), (names::KIND, "site")]);
    let labels = labels.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
    Ok(Secret {
        metadata: ObjectMeta {
            name: Some(secret_name(section)),
            namespace: Some(section.namespace.to_string()),
            labels: Some(labels),
            ..ObjectMeta::default()
        },
        data: Some(data),
        type_: Some("Opaque".to_owned()),
        ..Secret::default()
    })
}

/// Loads the roots that another agent of this site has created, and initializes the trust in the site itself.
fn take(secret: &Secret, config: &SiteConfig) -> Result<(), Fault> {
    unpack(&config.state_dir, secret)?;
    let made = SitePki::init(&config.state_dir, config.site.as_str(), &config.trust_domain);
    made.map(drop).map_err(|error| Fault::from_error(&error))
}

fn unpack(state: &Path, secret: &Secret) -> Result<(), Fault> {
    let mut own = secret.clone();
    let mut site = secret.clone();
    own.data.get_or_insert_default().retain(|file, _| SitePki::is_root(file));
    site.data.get_or_insert_default().retain(|file, _| file == SITE);
    secret_files::write(state, &site)?;
    secret_files::write(&roots(state), &own)
}

/// Publishes the site's roots for connections with other sites, and trusts the roots of others as they are added: from
/// the chart's values (a folder) and from ConfigMaps (`kubectl quorate mesh connect`). Never ends.
pub(crate) async fn trust(client: Client, section: Kubernetes, pki: SitePki, config: &SiteConfig) {
    let secret = SiteSecret::new(&client, &section);
    let maps: Api<ConfigMap> = Api::namespaced(client, section.namespace.as_str());
    let (mut shown, mut announced, failing) = (None, None, Failing::default());
    let (mut reported, mut kept) = (Vec::new(), None);
    loop {
        let roots = pki.roots().ok();
        if shown.is_none() || shown != roots {
            shown = match show(&maps, &section, &pki, config).await {
                Ok(()) => {
                    if failing.is_over() {
                        tracing::info!("roots of this site published");
                    }
                    roots
                }
                Err(error) => {
                    if failing.is_new(&error.to_string()) {
                        tracing::warn!(%error, "cannot publish the roots of this site");
                    }
                    None
                }
            };
        }
        // Later announcements are in the state folder too.
        if announced.is_none() {
            announced = secret.announced().await.ok();
        }
        let problems = match &announced {
            Some(announced) => update_trust(&maps, &section, &pki, announced, &config.peers).await,
            None => vec![format!("Secret {} cannot be read", secret_name(&section))],
        };
        let learned = client_roots(&pki);
        if kept.as_ref() != Some(&learned) {
            match remember(&maps, &section, &learned).await {
                Ok(()) => kept = Some(learned),
                Err(error) => tracing::debug!(%error, "cannot store the client roots of other sites"),
            }
        }
        if reported != problems {
            for problem in &problems {
                tracing::error!(problem, "roots cannot be used");
            }
            reported = problems;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Trusts the roots that were added or replaced, and no longer those of a site that was removed; returns the problems.
async fn update_trust(
    maps: &Api<ConfigMap>,
    section: &Kubernetes,
    pki: &SitePki,
    announced: &BTreeMap<String, Announced>,
    peers: &[Peer],
) -> Vec<String> {
    let mut problems = Vec::new();
    let (all, complete) = given(maps, section).await;
    let mut newest: BTreeMap<&String, SiteRoots> = BTreeMap::new();
    for (site, text) in &all {
        match serde_json::from_str::<SiteRoots>(text) {
            // The chart's values and a ConfigMap may have roots of two installations.
            Ok(roots) if newest.get(site).is_some_and(|other| other.created() > roots.created()) => {}
            Ok(roots) => drop(newest.insert(site, roots)),
            Err(error) => problems.push(format!("roots of site {site}: {error}")),
        }
    }

    for (site, roots) in newest {
        // Without all of them an outdated entry would seem to be the newest one.
        let replaces = complete && site != pki.site();
        match add(pki, site, &roots, announced.get(site), replaces) {
            Ok(true) => tracing::info!(site, "roots of another site are now trusted"),
            Ok(false) => {}
            Err(error) => problems.push(format!("roots of site {site}: {}", chain(&error))),
        }
    }
    let known = |site: &String| {
        site == pki.site()
            || all.iter().any(|(given, _)| given == site)
            || peers.iter().any(|peer| peer.site.as_str() == site)
    };
    for site in pki.trust().sites().unwrap_or_default().into_iter().filter(|site| complete && !known(site)) {
        match pki.trust().forget(&site) {
            Ok(_) => tracing::info!(site, "roots of a removed site are no longer trusted"),
            Err(error) => problems.push(format!("roots of site {site}: {}", chain(&error))),
        }
    }
    // Client roots that an earlier agent received: applications would otherwise lack them until the next hello.
    for (site, client) in remembered(maps, section).await {
        if matches!(pki.trust().read(&site), Ok(Some(SiteRoots { client: None, .. })))
            && let Err(error) = pki.trust().add_client(&site, &client)
        {
            problems.push(format!("client root of site {site}: {}", chain(&error)));
        }
    }
    problems
}

/// Trusts a site. The roots that an operator has given may have been rotated since. With `replaces`, those of another
/// installation take the place of the trusted ones.
fn add(
    pki: &SitePki,
    site: &str,
    given: &SiteRoots,
    announced: Option<&Announced>,
    replaces: bool,
) -> Result<bool, quorate_link::pki::Error> {
    let trust = pki.trust();
    let Some(newer) = announced.filter(|newer| newer.succeeds(given)) else {
        return match trust.add(site, given) {
            Err(quorate_link::pki::Error::OtherRoot { which: "agent", .. }) if replaces => {
                trust.replace(site, given)
            }
            added => added,
        };
    };
    let first = trust.read(site)?.is_none() && trust.write(site, &newer.roots)?;
    match trust.follow(site, newer) {
        Ok(_) | Err(quorate_link::pki::Error::NotNewer { .. }) => Ok(first),
        Err(error) => Err(error),
    }
}

/// The client roots of the other sites, as far as they are known.
fn client_roots(pki: &SitePki) -> BTreeMap<String, String> {
    let sites = pki.trust().sites().unwrap_or_default().into_iter().filter(|site| site != pki.site());
    sites.filter_map(|site| pki.trust().read(&site).ok()??.client.map(|client| (site, client))).collect()
}

async fn remembered(maps: &Api<ConfigMap>, section: &Kubernetes) -> BTreeMap<String, String> {
    let ours = ListParams::default().labels(&format!("{}=client-roots", names::KIND));
    let name = client_roots_name(section);
    let list = maps.list(&ours).await.map_or_default(|list| list.items);
    let map = list.into_iter().find(|map| map.metadata.name.as_ref() == Some(&name));
    map.and_then(|map| map.data).unwrap_or_default()
}

async fn remember(
    maps: &Api<ConfigMap>,
    section: &Kubernetes,
    roots: &BTreeMap<String, String>,
) -> Result<(), Fault> {
    let name = client_roots_name(section);
    let map = json!({
        "apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {
            "name": name,
            "labels": {names::MANAGED_BY: names::QUORATE, names::KIND: "client-roots"},
        },
        "data": roots,
    });
    let parameters = PatchParams::apply(names::MANAGER).force();
    maps.patch(&name, &parameters, &Patch::Apply(map)).await.map(drop).map_err(|error| fault(&error))
}

async fn show(
    maps: &Api<ConfigMap>,
    section: &Kubernetes,
    pki: &SitePki,
    config: &SiteConfig,
) -> Result<(), Fault> {
    let roots = pki.roots().map_err(|error| Fault::from_error(&error))?;
    let text = serde_json::to_string_pretty(&roots).map_err(|error| Fault::from_error(&error))?;
    let mut map = json!({
        "apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {
            "name": bundle_name(section),
            "labels": {names::MANAGED_BY: names::QUORATE, names::KIND: "bundle"},
        },
        // It outlives the release, and `mesh install` must give the next one the same identity.
        "data": {format!("{}.json", pki.site()): text, "mesh": config.mesh, "trustDomain": config.trust_domain},
    });
    // For `kubectl quorate mesh connect`, which finds earlier roots in other clusters.
    if let Some(announced) = pki.ring().ok().flatten().and_then(|ring| ring.announced().ok()) {
        map["data"]["announced"] = json!(announced).to_string().into();
    }
    let parameters = PatchParams::apply(names::MANAGER).force();
    let applied = maps.patch(&bundle_name(section), &parameters, &Patch::Apply(map)).await;
    applied.map(drop).map_err(|error| fault(&error))
}

/// The roots of other sites that were added, by site; and whether the ConfigMaps could be read.
async fn given(maps: &Api<ConfigMap>, section: &Kubernetes) -> (Vec<(String, String)>, bool) {
    let mut found = Vec::new();
    let mut take = |file: &str, text: String| {
        if let Some(site) = file.strip_suffix(".json") {
            found.push((site.to_owned(), text));
        }
    };
    for entry in std::fs::read_dir(&section.trust).into_iter().flatten().flatten() {
        if let Ok(text) = std::fs::read_to_string(entry.path()) {
            take(&entry.file_name().to_string_lossy(), text);
        }
    }
    let peers = ListParams::default().labels(&format!("{}=peer-bundle", names::KIND));
    match maps.list(&peers).await {
        Ok(list) => {
            for (file, text) in list.items.into_iter().filter_map(|map| map.data).flatten() {
                take(&file, text);
            }
        }
        Err(error) => {
            tracing::debug!(error = chain(&error), "no ConfigMaps with roots");
            return (found, false);
        }
    }
    (found, true)
}

#[cfg(test)]
mod tests {
    use quorate_api::config::parse;

    use super::*;

    /// The configuration of an agent with a folder of its own, as every pod has one.
    fn config(folder: &Path) -> SiteConfig {
        parse(&format!(
            "site: east\ntrustDomain: t.test\nmesh: 6f0c8d1e-0000-4000-8000-000000000001\naddress: 10.0.0.1\n\
             stateDir: {}\nkubernetes: {{namespace: q, image: q, etcdImages: {{\"3.6\": e}}}}\n",
            folder.display()
        ))
        .unwrap()
    }

    #[test]
    fn roots_of_another_issuer_are_taken() {
        let (theirs, own) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let given = SitePki::init(theirs.path(), "east", "t.test").unwrap();
        // The format of cert-manager: the issuer follows its certificate.
        let agent = theirs.path().join("pki/agent-ca.crt");
        let chain =
            [std::fs::read(&agent).unwrap(), std::fs::read(theirs.path().join("pki/peer-ca.crt")).unwrap()];
        let roots = given.roots().unwrap();
        std::fs::write(&agent, chain.concat()).unwrap();
        let mut config = config(own.path());
        config.kubernetes.as_mut().unwrap().roots = Some(theirs.path().join("pki"));
        make(config.kubernetes.as_ref().unwrap(), &config).unwrap();
        assert_eq!(SitePki::open(own.path(), "east", "t.test").unwrap().roots().unwrap(), roots);
        std::fs::remove_file(theirs.path().join("pki/client-ca.key")).unwrap();
        let error = make(config.kubernetes.as_ref().unwrap(), &config).unwrap_err().to_string();
        assert!(error.contains("client-ca.crt"), "{error}");
    }

    #[test]
    fn the_next_agent_has_the_roots_and_trusts_itself() {
        let (first, next) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let (first, next) = (config(first.path()), config(next.path()));
        let secret = make(first.kubernetes.as_ref().unwrap(), &first).unwrap();
        // It had created roots itself before it noticed that the other agent was first.
        make(next.kubernetes.as_ref().unwrap(), &next).unwrap();
        take(&secret, &next).unwrap();
        let open = |config: &SiteConfig| SitePki::open(&config.state_dir, "east", "t.test").unwrap();
        assert_eq!(open(&next).roots().unwrap(), open(&first).roots().unwrap());
        assert_eq!(open(&next).trust().read("east").unwrap(), Some(open(&first).roots().unwrap()));
        // The Secret holds the keys of the roots and no leaf: those are made where they are used.
        let files: Vec<_> = secret.data.iter().flatten().map(|(file, _)| file.as_str()).collect();
        assert!(files.contains(&SITE) && !files.iter().any(|file| file.starts_with("agent.")), "{files:?}");
    }
}
