//! The machines of a mesh. They have no release: the values of each cluster list them with their roots.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;

use quorate_api::config::Cidr;
use quorate_api::routes::leads_out;
use serde_json::{Value, json};

use super::site::Site;
use super::values::Request;
use crate::cmd::mesh::cluster::{items, text};
use crate::cmd::mesh::sites_file::{Entry, SitesFile};
use crate::failure::{Exit, Failure};

/// The entries of `mesh.peers` for the machines that the mesh has after a request, by name.
pub(super) fn peers(sites: &[Site], request: &Request) -> BTreeMap<String, Value> {
    let installed = sites
        .iter()
        .filter_map(|site| site.installed.as_ref())
        .flat_map(|values| items(&values["mesh"]["peers"]));
    let machines = installed.filter(|peer| peer["machine"] == true).chain(&request.machine);
    let mut all: BTreeMap<_, _> =
        machines.map(|peer| (text(&peer["name"]).to_owned(), peer.clone())).collect();
    all.retain(|name, _| Some(name) != request.removed.as_ref());
    all
}

/// Reads the file of a new machine, and returns its entry for `mesh.peers` if it fits the mesh.
pub(super) fn introduce(path: &Path, sites: &[Site], replace: bool) -> Result<Value, Failure> {
    const ORIGIN: &str = "quorate mesh init --export FILE";
    let file = SitesFile::read(path, ORIGIN)?;
    let refusal = |exit, problem: String, hint: &str| {
        Err(Failure::message(exit, format!("{}: {problem}", path.display())).hint(hint))
    };
    let ([entry], Some(values)) =
        (file.sites.as_slice(), sites.iter().find_map(|site| site.installed.as_ref()))
    else {
        return refusal(
            Exit::Usage,
            "it is not the file of one machine".to_owned(),
            &format!("`{ORIGIN}` writes that at the machine"),
        );
    };
    let (name, id, domain) =
        (entry.name.as_str(), text(&values["mesh"]["id"]), text(&values["mesh"]["trustDomain"]));
    let again = format!(
        "if the machine has no data yet, remove /etc/quorate/quorate.yaml and /var/lib/quorate there, and repeat `mesh init` with \
         --trust-domain {domain}"
    );
    if sites.iter().any(|site| site.name() == name) {
        return refusal(
            Exit::Usage,
            format!("the mesh has a cluster named {name}"),
            &format!("{again} and another --site"),
        );
    }
    if file.trust_domain != domain {
        return refusal(
            Exit::Usage,
            format!("{name} has the trust domain {}, and the mesh {domain}", file.trust_domain),
            &again,
        );
    }
    if let Some(other) = file.mesh.as_ref().filter(|other| *other != id) {
        return refusal(
            Exit::Unsafe,
            format!("{name} is in mesh {other}, and the clusters are in {id}"),
            &again,
        );
    }
    let known = peers(sites, &Request::default())
        .remove(name)
        .and_then(|peer| serde_json::from_value(peer["bundle"].clone()).ok());
    if !replace && known.is_some_and(|known| !entry.continues(&known)) {
        let problem = format!("the mesh trusts the roots of another installation of {name}");
        return refusal(Exit::Unsafe, problem, "if that one is permanently lost, add --replace");
    }
    if let Some(address) =
        address(entry.endpoints.first().map_or("", String::as_str)).filter(|address| !leads_out(address.ip()))
    {
        let hint = "set address or publicAddress in the configuration of the machine, and export it again";
        return refusal(Exit::Usage, format!("no cluster can reach {name} at {address}"), hint);
    }
    Ok(json!({"name": name, "endpoint": entry.endpoints.first(), "machine": true, "bundle": entry.roots}))
}

fn address(endpoint: &str) -> Option<SocketAddr> {
    endpoint.parse().ok()
}

/// Refuses values with which a cluster would not admit a machine.
pub(super) fn ensure_admitted(sites: &[Site], machine: &Value) -> Result<(), Failure> {
    let Some(ip) = address(text(&machine["endpoint"])).map(|address| address.ip()) else { return Ok(()) };
    for site in sites {
        let networks: Vec<&str> = items(&site.values["mesh"]["peerCIDRs"]).map(text).collect();
        if !networks.is_empty()
            && !networks.iter().any(|one| one.parse::<Cidr>().is_ok_and(|one| one.contains(ip)))
        {
            let message =
                format!("{} at {ip} is outside mesh.peerCIDRs of {}", text(&machine["name"]), site.name());
            let bits = if ip.is_ipv4() { 32 } else { 128 };
            return Err(Failure::message(Exit::Usage, message)
                .hint(format!("add --set 'mesh.peerCIDRs=[{}, {ip}/{bits}]'", networks.join(", "))));
        }
    }
    Ok(())
}

/// Writes the file for `mesh join`; false while the roots or the address of a cluster are unknown.
pub(super) async fn export(sites: &mut [Site], request: &Request, path: &Path) -> Result<bool, Failure> {
    let mut entries = Vec::new();
    for site in sites.iter_mut() {
        site.bundle = Site::read_bundle(&site.cluster).await?;
        let Some((name, roots)) = site.roots().filter(|_| !site.endpoints.is_empty()) else {
            return Ok(false);
        };
        let announced: Option<Value> = serde_json::from_str(text(&site.bundle["announced"])).ok();
        entries.push(json!({"name": name, "endpoints": site.endpoints, "machine": false, "roots": roots, "announced": announced}));
    }
    entries.extend(peers(sites, request).into_iter().map(|(name, peer)| {
        json!({"name": name, "endpoints": [peer["endpoint"]], "machine": true, "roots": peer["bundle"]})
    }));
    let entries: Vec<Entry> = serde_json::from_value(entries.into()).map_err(|error| {
        Failure::new(Exit::Usage, error)
            .hint("each machine in mesh.peers needs an endpoint and a bundle; `mesh add --machine` sets them")
    })?;
    let of_mesh = |field: &str| sites.first().map_or("", |site| text(&site.values["mesh"][field])).to_owned();
    let mut file = SitesFile::new(Some(of_mesh("id")), of_mesh("trustDomain"), entries);
    file.removed = request.removed.as_ref().and_then(|name| name.parse().ok());
    file.write(path).map(|()| true)
}
