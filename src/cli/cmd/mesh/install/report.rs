//! The output of a finished command: the clusters, and what to do next.

use quorate_core::doctor::Finding;
use serde_json::{Value, json};

use super::args::Common;
use super::machines;
use super::site::Site;
use super::values::{Request, has_others};
use crate::cmd::mesh::cluster::{items, text};
use crate::failure::Failure;
use crate::output::{Plain, json};

pub(super) fn report(
    sites: &[Site],
    common: &Common,
    (request, exported): (&Request, bool),
    findings: &[Finding],
) -> Result<String, Failure> {
    let (removed, machines) =
        (request.removed.as_deref(), machines::peers(sites, request).into_keys().collect::<Vec<_>>());
    let replaced: String = request.replaced.iter().flat_map(|site| [" --replace ", site]).collect();
    let join = exported.then(|| {
        format!(
            "next, with a copy of that file at {}: quorate mesh join {}{replaced}\n",
            machines.join(" and at "),
            common.export.display()
        )
    });
    let lacks =
        |site: &&Site| has_others(&site.values) && (site.roots().is_none() || site.endpoints.is_empty());
    let incomplete: Vec<_> =
        sites.iter().filter(|_| common.output_dir.is_some()).filter(lacks).map(Site::name).collect();
    let clusters: Vec<Value> = sites.iter().map(Site::summary).collect();
    let plain = json!({
        "mesh": sites.first().map(|site| &site.values["mesh"]["id"]), "dryRun": common.dry_run, "clusters": clusters,
        "removed": removed, "outputDir": common.output_dir, "incomplete": incomplete, "findings": findings,
        "machines": machines,
        "export": exported.then_some(&common.export),
    });
    match common.output {
        Plain::Json => json::json(&plain),
        Plain::Yaml => json::yaml(&plain),
        Plain::Table => Ok(clusters
            .iter()
            .map(line)
            .chain(findings.iter().map(|Finding { severity, place, message, remedy, .. }| {
                format!(
                    "{}: {place}: {message}\n  remedy: {remedy}\n",
                    format!("{severity:?}").to_lowercase()
                )
            }))
            .chain(join.map(|join| format!("written for the machines: {}\n{join}", common.export.display())))
            .chain([next(sites, common, removed, &incomplete), "\n".to_owned()])
            .collect()),
    }
}

fn line(cluster: &Value) -> String {
    let zones: Vec<_> = items(&cluster["zones"]).map(text).collect();
    let gateway = match text(&cluster["gateway"]) {
        "" => format!(", exposure {}", text(&cluster["exposure"])),
        "chart" => ", gateway of the chart".to_owned(),
        name => format!(", Gateway {name}"),
    };
    let endpoint = cluster["endpoint"].as_str().map_or_default(|endpoint| format!(", at {endpoint}"));
    format!("{}: zones {}{gateway}{endpoint}\n", text(&cluster["name"]), zones.join(" "))
}

fn next(sites: &[Site], common: &Common, removed: Option<&str>, incomplete: &[&str]) -> String {
    let Common { namespace, release, .. } = common;
    match (common.output_dir.as_ref().map(|folder| folder.display()), removed) {
        _ if common.dry_run => "nothing was changed; images and load balancers were not tried".to_owned(),
        (Some(folder), _) if incomplete.is_empty() => format!("written to {folder}; commit it"),
        (Some(folder), _) => format!(
            "written to {folder}, without the roots or addresses of {}\nnext: commit it, and run this command again when the agents run",
            incomplete.join(", ")
        ),
        (None, Some(site)) if machines::peers(sites, &Request::default()).contains_key(site) => {
            format!(
                "{site} is removed from the mesh\nnext, at that machine: systemctl disable --now quorate-agent"
            )
        }
        (None, Some(site)) => format!(
            "{site} is removed from the mesh\nnext, in that cluster: delete its FederatedEtcds, then helm uninstall {release} -n {namespace}"
        ),
        (None, None) => {
            let contexts: Vec<_> = sites.iter().map(|site| site.cluster.context.as_str()).collect();
            let has_machine = sites
                .iter()
                .flat_map(|site| items(&site.values["mesh"]["peers"]))
                .any(|peer| peer["machine"] == true);
            let agents = sites.first().map(|site| format!(" --agents {namespace}/{}", site.agents()));
            let agents = agents.filter(|flag| flag != " --agents quorate-system/quorate").unwrap_or_default();
            format!(
                "the {} ready\nnext: kubectl quorate apply -f FILE --context {}{agents}",
                if has_machine { "clusters are" } else { "mesh is" },
                contexts.join(" --context ")
            )
        }
    }
}
