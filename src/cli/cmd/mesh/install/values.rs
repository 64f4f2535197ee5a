//! Decides the values of each release. Pure.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::id::{SiteName, ZoneName};
use quorate_kubernetes::names::NODE_ZONE;
use serde_json::{Value, json};

use super::overrides::{Overrides, merge};
use super::site::Site;
use super::{machines, platform};
use crate::cmd::mesh::TRUST_DOMAIN;
use crate::cmd::mesh::cluster::{items, text};
use crate::failure::{Exit, Failure};

const GATEWAY: &str = "Gateway";
/// What a new cluster does not take over from the values of an existing one: a section and its field.
const LOCAL: [(&str, &str); 9] = [
    ("", "cluster"),
    ("", "openshift"),
    ("", "assignedIds"),
    ("/mesh", "peers"),
    ("/mesh/exposure", "address"),
    ("/mesh/service", "loadBalancerIP"),
    ("/mesh/gateway", "parentRef"),
    ("/mesh/gateway", "routeVersion"),
    ("/mesh/gateway/service", "loadBalancerIP"),
];

/// What the command line asks for.
#[derive(Debug, Default)]
pub(super) struct Request {
    pub(super) overrides: Overrides,
    /// `chart` or `NAMESPACE/NAME`; none = whichever a cluster has.
    pub(super) gateway: Option<String>,
    /// The id for a new mesh.
    pub(super) new_id: String,
    /// The site that leaves the mesh.
    pub(super) removed: Option<String>,
    /// The sites that were lost and are installed again.
    pub(super) replaced: Vec<String>,
    /// The entry of `mesh.peers` for a machine that is added.
    pub(super) machine: Option<Value>,
}

fn refusal(exit: Exit, message: String, hint: &str) -> Failure {
    Failure::message(exit, message).hint(hint)
}

/// The name of a cluster: the one that it has, or is given, or the last part of its context.
pub(super) fn name_of(site: &Site) -> Result<String, Failure> {
    let context = &site.cluster.context;
    let existing = site.installed.as_ref().map(|_| site.name()).or_else(|| Some(site.roots()?.0));
    let derived =
        context.rsplit(['/', '_', ':', '@']).next().unwrap_or_default().to_lowercase().replace('.', "-");
    let name = site.given_name.as_deref().or(existing).unwrap_or(&derived);
    if let Some(existing) = existing.filter(|existing| *existing != name) {
        return Err(refusal(
            Exit::Usage,
            format!("context {context} is cluster {existing}, not {name}"),
            "the name of a cluster cannot be changed",
        ));
    }
    let name = SiteName::new(name).map_err(|error| {
        refusal(
            Exit::Usage,
            format!("context {context}: {error}"),
            "name the cluster: --context NAME=CONTEXT",
        )
    });
    Ok(name?.to_string())
}

/// The clusters that are peers of existing releases, and are not among `sites`.
pub(super) fn absent(sites: &[Site], removed: Option<&str>) -> BTreeSet<String> {
    let peers = sites
        .iter()
        .filter_map(|site| site.installed.as_ref())
        .flat_map(|values| items(&values["mesh"]["peers"]));
    let names = peers.filter(|peer| peer["machine"] != true).map(|peer| text(&peer["name"]));
    names
        .filter(|name| Some(*name) != removed && sites.iter().all(|site| site.name() != *name))
        .map(str::to_owned)
        .collect()
}

/// Gives each site its values, without the endpoints of the others.
pub(super) fn plan(sites: &mut [Site], request: &Request) -> Result<(), Failure> {
    let names = sites.iter().map(name_of).collect::<Result<Vec<_>, _>>()?;
    if let Some(twice) = names.iter().find(|name| names.iter().filter(|other| other == name).count() > 1) {
        return Err(refusal(
            Exit::Usage,
            format!("two contexts are both cluster {twice}"),
            "name each cluster once, a new one as --context NAME=CONTEXT",
        ));
    }
    if let Some(name) = machines::peers(sites, request).into_keys().find(|name| names.contains(name)) {
        return Err(refusal(
            Exit::Usage,
            format!("the mesh has a machine named {name}"),
            "name the cluster: --context NAME=CONTEXT",
        ));
    }
    let with_values = request.overrides.0.iter().filter_map(|(only, _)| Some(("--values", only.as_ref()?)));
    let mut by_flag = with_values.chain(request.replaced.iter().map(|site| ("--replace", site)));
    if let Some((flag, other)) = by_flag.find(|(_, site)| !names.contains(site)) {
        return Err(refusal(
            Exit::Usage,
            format!("{flag}: there is no cluster {other}"),
            &format!("there are {}", names.join(", ")),
        ));
    }
    let id = agreed(sites, request, "id", "mesh")?.unwrap_or_else(|| request.new_id.clone());
    let domain =
        agreed(sites, request, "trustDomain", "trustDomain")?.unwrap_or_else(|| TRUST_DOMAIN.to_owned());
    let mut inherited = sites
        .iter()
        .find_map(|site| site.installed.clone())
        .unwrap_or_else(|| json!({"mesh": {"exposure": {"mode": GATEWAY}}}));
    for (section, field) in LOCAL {
        inherited.pointer_mut(section).and_then(Value::as_object_mut).map(|section| section.remove(field));
    }
    for (site, name) in sites.iter_mut().zip(&names) {
        let mut values = site.installed.clone().unwrap_or_else(|| inherited.clone());
        merge(&mut values, &request.overrides.of(name));
        if values["cluster"].get("name").is_some_and(|other| other != name.as_str()) {
            return Err(refusal(
                Exit::Usage,
                format!("the values give {name} another cluster.name"),
                "name a new cluster as --context NAME=CONTEXT",
            ));
        }
        merge(&mut values, &json!({"cluster": {"name": name}, "mesh": {"id": id, "trustDomain": domain}}));
        if values["cluster"].get("zone").is_none()
            && request.overrides.of(name)["cluster"].get("zones").is_none()
        {
            values["cluster"]["zones"] = json!(zones(&site.nodes, &values["cluster"]["zones"]));
        }
        site.values = values;
    }
    set_peers(sites, request);
    for site in sites.iter_mut() {
        expose(site, request.gateway.as_deref())?;
        platform::adapt(site);
    }
    if let Some(choice) = &request.gateway
        && !sites.iter().any(|site| uses_gateway(&site.values, choice))
    {
        return Err(refusal(
            Exit::Usage,
            format!("--gateway {choice} would have no effect: no cluster chooses a gateway now"),
            "leave it out; a single cluster chooses with `mesh add`, and mesh.gateway.parentRef holds an earlier choice",
        ));
    }
    let moves = |site: &&Site| {
        site.installed.as_ref().is_none_or(|before| has_gateway(before) != has_gateway(&site.values))
    };
    match (sites.iter().find(moves), absent(sites, request.removed.as_deref()).first()) {
        (Some(site), Some(absent)) => Err(refusal(
            Exit::Usage,
            format!("cluster {absent} of this mesh would not learn the address of {}", site.name()),
            "name the contexts of all clusters",
        )),
        _ => Ok(()),
    }
}

/// The value of `mesh.<field>` that releases, earlier agents and the command line have in common.
fn agreed(
    sites: &[Site],
    request: &Request,
    field: &str,
    published: &str,
) -> Result<Option<String>, Failure> {
    let mut found: BTreeMap<&str, &str> = request
        .overrides
        .0
        .iter()
        .map(|(_, values)| (text(&values["mesh"][field]), "the given values"))
        .collect();
    for site in sites {
        let known =
            site.installed.iter().map(|values| &values["mesh"][field]).chain([&site.bundle[published]]);
        found.extend(known.map(|value| (text(value), site.cluster.context.as_str())));
    }
    found.remove("");
    if let Some(site) = sites.iter().find(|site| found.is_empty() && site.roots().is_some()) {
        let message = format!(
            "context {} has the roots of an earlier installation, whose mesh.{field} is not known",
            site.cluster.context
        );
        return Err(refusal(
            Exit::Usage,
            message,
            "give its values with --values; site.json in its Secret <release>-site has the id and the trust domain",
        ));
    }
    if found.len() > 1 {
        let each: Vec<_> = found.iter().map(|(value, origin)| format!("{value} in {origin}")).collect();
        return Err(refusal(
            Exit::Unsafe,
            format!("mesh.{field} is {}", each.join(", but ")),
            "it cannot be changed, and two meshes cannot be merged: name the clusters of one",
        ));
    }
    Ok(found.into_keys().next().map(str::to_owned))
}

/// The `known` zones, which members may use even while they have no node, and then those of the nodes.
fn zones<'a>(nodes: &'a Value, known: &'a Value) -> Vec<&'a str> {
    let labelled: BTreeSet<&str> =
        items(nodes).map(|node| text(&node["metadata"]["labels"][NODE_ZONE])).collect();
    let new = labelled
        .into_iter()
        .filter(|zone| ZoneName::new(zone).is_ok() && items(known).all(|known| known != zone));
    let all: Vec<&str> = items(known).map(text).chain(new).collect();
    if all.is_empty() { vec!["default"] } else { all }
}

pub(super) fn discovers(values: &Value) -> bool {
    !text(&values["mesh"]["discovery"]["srv"]).is_empty()
}

/// Whether a release has other clusters, or waits for them.
pub(super) fn has_others(values: &Value) -> bool {
    discovers(values) || items(&values["mesh"]["peers"]).any(|peer| peer["name"] != values["cluster"]["name"])
}

fn members_use_gateway(values: &Value) -> bool {
    values["mesh"]["exposure"]["mode"] == GATEWAY && has_others(values)
}

pub(super) fn has_gateway(values: &Value) -> bool {
    members_use_gateway(values) || values["mesh"]["gateway"]["enabled"] == true
}

/// Whether a release has the gateway that `--gateway` names.
fn uses_gateway(values: &Value, choice: &str) -> bool {
    let parent = &values["mesh"]["gateway"]["parentRef"];
    let used = parent["name"].as_str().map(|name| format!("{}/{name}", text(&parent["namespace"])));
    has_gateway(values) && used.as_deref().unwrap_or("chart") == choice
}

/// Chooses how other clusters enter a site.
fn expose(site: &mut Site, choice: Option<&str>) -> Result<(), Failure> {
    let before = site.installed.clone().unwrap_or_default();
    let parent = |values: &Value| {
        Some(values["mesh"]["gateway"]["parentRef"].clone()).filter(|parent| parent.get("name").is_some())
    };
    if members_use_gateway(&before) && site.values["mesh"]["exposure"]["mode"] != GATEWAY {
        // Its members are behind it until the others have their new addresses.
        site.values["mesh"]["gateway"]["enabled"] = true.into();
    }
    if !has_gateway(&site.values) {
        if has_others(&site.values)
            && (!has_others(&before) || has_gateway(&before))
            && site.values["mesh"]["service"]["type"].is_null()
        {
            site.values["mesh"]["service"]["type"] = "LoadBalancer".into();
        }
        return Ok(());
    }
    if !has_gateway(&before)
        && parent(&site.values).is_none()
        && let Some(listener) = listener(site, choice)?
    {
        merge(&mut site.values, &json!({"mesh": {"gateway": {"parentRef": listener}}}));
    }
    // The Gateway API drops old versions, so a release takes each new one as soon as it is served.
    if let Some(version) = site.route_versions.first().filter(|_| parent(&site.values).is_some()) {
        site.values["mesh"]["gateway"]["routeVersion"] = version.as_str().into();
    }
    if members_use_gateway(&before) && parent(&before) != parent(&site.values) {
        let message =
            format!("the members of {} would be cut off while its gateway is exchanged", site.name());
        return Err(refusal(
            Exit::Unsafe,
            message,
            "first change to another mesh.exposure.mode, such as NodePort, then back with the other gateway",
        ));
    }
    Ok(())
}

/// The listener of the Gateway API that a site uses: one that works, and passes TLS through for any name and namespace.
fn listener(site: &Site, choice: Option<&str>) -> Result<Option<Value>, Failure> {
    let suits = |gateway: &Value, listener: &Value| {
        let has_routes =
            |kinds: &Value| kinds.is_null() || items(kinds).any(|kind| kind["kind"] == "TLSRoute");
        let status = items(&gateway["status"]["listeners"]).find(|status| status["name"] == listener["name"]);
        let status = status.unwrap_or(&Value::Null);
        let is_refused = |one: &Value| {
            ["Accepted", "Programmed"].contains(&text(&one["type"])) && one["status"] == "False"
        };
        has_routes(&listener["allowedRoutes"]["kinds"])
            && has_routes(&status["supportedKinds"])
            && !items(&status["conditions"]).any(is_refused)
            && listener["tls"]["mode"] == "Passthrough"
            && listener["hostname"].is_null()
            && listener["allowedRoutes"]["namespaces"]["from"] == "All"
    };
    let reference = |gateway: &Value| {
        let (namespace, name) = (text(&gateway["metadata"]["namespace"]), text(&gateway["metadata"]["name"]));
        let listener = items(&gateway["spec"]["listeners"]).find(|listener| suits(gateway, listener))?;
        Some((
            format!("{namespace}/{name}"),
            json!({"namespace": namespace, "name": name, "sectionName": listener["name"]}),
        ))
    };
    let mut found: BTreeMap<String, Value> = items(&site.gateways).filter_map(reference).collect();
    match choice {
        Some("chart") => Ok(None),
        Some(name) => found.remove(name).map(Some).ok_or_else(|| {
            let message = format!(
                "{} has no Gateway {name} with a working listener that passes TLS through for all host names and namespaces",
                site.name()
            );
            refusal(Exit::Usage, message, "give it such a listener, or use --gateway chart")
        }),
        None if found.len() > 1 => {
            let message = format!(
                "{} has several gateways: {}",
                site.name(),
                found.into_keys().collect::<Vec<_>>().join(", ")
            );
            Err(refusal(Exit::Usage, message, "choose one with --gateway"))
        }
        None => Ok(found.into_values().next()),
    }
}

/// Lists all sites in the values of each, with the endpoints that are known by now.
pub(super) fn set_peers(sites: &mut [Site], request: &Request) {
    // Without a gateway an endpoint may be the operator's own way to that cluster, which stays.
    let replaces = |site: &Site| {
        !site.awaits_upgrade && (has_gateway(&site.values) || site.installed.as_ref().is_none_or(has_gateway))
    };
    let all: Vec<_> =
        sites.iter().map(|site| (site.name().to_owned(), site.endpoints.clone(), replaces(site))).collect();
    let machines = machines::peers(sites, request);
    for site in sites {
        let known = site.installed.iter().flat_map(|values| items(&values["mesh"]["peers"]));
        let mut peers: BTreeMap<&str, Value> =
            known.filter_map(|peer| Some((peer["name"].as_str()?, peer.clone()))).collect();
        for (name, endpoints, replaces) in &all {
            let peer = peers.entry(name).or_insert_with(|| json!({"name": name}));
            let discovered = discovers(&site.values);
            let Some(fields) = peer.as_object_mut() else { continue };
            if discovered || (!endpoints.is_empty() && (*replaces || !fields.contains_key("endpoint"))) {
                fields.retain(|field, _| field != "endpoint" && field != "alternatives");
                if let Some((first, others)) = endpoints.split_first().filter(|_| !discovered) {
                    fields.insert("endpoint".to_owned(), json!(first));
                    fields.extend((!others.is_empty()).then(|| ("alternatives".to_owned(), json!(others))));
                }
            }
        }
        peers.extend(machines.iter().map(|(name, peer)| (name.as_str(), peer.clone())));
        let given = request.overrides.of(site.name());
        for peer in items(&given["mesh"]["peers"]) {
            merge(peers.entry(text(&peer["name"])).or_default(), peer);
        }
        peers.retain(|name, _| Some(*name) != request.removed.as_deref());
        site.values["mesh"]["peers"] = peers.into_values().collect();
    }
}

/// Marks the sites that get another endpoint in the values of some cluster.
pub(super) fn note_moves(sites: &mut [Site], request: &Request) {
    set_peers(sites, request);
    let endpoint = |values: &Value, name: &str| {
        items(&values["mesh"]["peers"]).find(|peer| peer["name"] == name)?.get("endpoint").cloned()
    };
    let has_moved = |name: &str| {
        sites.iter().any(|site| {
            let known = site.installed.as_ref().and_then(|installed| endpoint(installed, name));
            known.is_some() && known != endpoint(&site.values, name)
        })
    };
    let all: Vec<bool> = sites.iter().map(|site| has_moved(site.name())).collect();
    for (site, has_moved) in sites.iter_mut().zip(all) {
        site.has_moved = has_moved;
    }
}

/// For a cluster that changes to a gateway: the values with which only agents use it. Its members follow when the links
/// have proven that it works, and then the agents need no other entrance.
pub(super) fn first_stage(site: &mut Site) -> Option<Value> {
    let before =
        site.installed.as_ref().filter(|before| has_others(before) && !members_use_gateway(before))?;
    let mut first = members_use_gateway(&site.values).then(|| site.values.clone())?;
    first["mesh"]["exposure"] = before["mesh"].get("exposure").cloned().unwrap_or_else(|| json!({}));
    first["mesh"]["gateway"]["enabled"] = true.into();
    site.values["mesh"].as_object_mut()?.remove("service");
    Some(first)
}
