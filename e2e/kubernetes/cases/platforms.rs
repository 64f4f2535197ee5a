//! Clusters with opinions of their own (docs/reference/platforms.md).

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures::future::{FutureExt as _, LocalBoxFuture, try_join_all};
use serde_json::{Value, json};

use crate::case::{Case, Measured};
use crate::cluster::{Cluster, SYSTEM, admission_policy, namespace, run, until};
use crate::mesh::{self, MAIN};
use crate::terminal::{INSTALL, Terminal};
use crate::writes::Writes;
use crate::{application, balancer, namespaces};

const SOON: Duration = Duration::from_mins(5);
const ADMISSION: &str = "admissionregistration.k8s.io/v1";

/// The cases.
pub(crate) const CASES: &[Case] = &[
    Case::shared("platforms::members_need_no_endpoints_and_follow_names_without_agents", names),
    Case::fresh("platforms::three_clusters_differ", differ),
];

fn names(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        let slices = json!({"apiGroups": ["discovery.k8s.io"], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["endpointslices"]});
        let rule = format!("request.namespace != '{}' || object.metadata.?labels['quorate.dev/kind'].orValue('') != 'alias'", namespace());
        for cluster in &clusters {
            cluster.apply(&admission_policy(&slices, &rule)).await?;
            balancer::publish(&clusters, cluster, &cluster.gateway()).await?;
        }
        mesh::change_values(&clusters, |values| {
            let own = clusters.iter().find(|cluster| values["cluster"]["name"] == *cluster.name);
            values["mesh"]["exposure"]["address"] = json!(own.map(balancer::name));
        })
        .await?;
        mesh::main(&clusters).await?;
        let writes = Writes::start(&clusters, MAIN).await?;
        let moved = async {
            for cluster in &clusters {
                let found = cluster.names(namespace(), "endpointslice", "quorate.dev/kind=alias").await?;
                ensure!(found.is_empty(), "{} has {found:?}", cluster.name);
                balancer::readdress(cluster, &balancer::spare(cluster)).await?;
                balancer::publish(&clusters, cluster, &balancer::spare(cluster)).await?;
            }
            // Each cluster writes through its own member, since the fallbacks have the old addresses.
            for cluster in &clusters[..2] {
                let pod = mesh::pod(cluster);
                cluster.kubectl(&["delete", "pod", &pod, "-n", namespace()]).await?;
                until("a write after the restart", SOON, async || application::put(cluster, MAIN, &pod).await.map(Some)).await?;
            }
            for cluster in &clusters {
                balancer::readdress(cluster, &cluster.gateway()).await?;
                balancer::publish(&clusters, cluster, &cluster.gateway()).await?;
            }
            Ok(())
        };
        mesh::without_agents(&clusters, moved.boxed_local()).await?;
        mesh::until_settled(&clusters, MAIN, 3, SOON).await?;
        let gaps_ms = writes.kept().await?.gaps_ms;
        let measured = Measured { figures: json!({"moved_gap_ms": gaps_ms.values().max()}), ..Measured::default() };
        for cluster in &clusters {
            cluster.kubectl(&["delete", "validatingadmissionpolicybinding,validatingadmissionpolicy", namespace()]).await?;
        }
        mesh::delete(&clusters, MAIN).await.map(|()| measured)
    }
    .boxed_local()
}

/// The objects that make a cluster behave like its platform in `platforms.yaml`.
fn objects(platform: &Value) -> String {
    let list = |field: &str| platform[field].as_array().cloned().unwrap_or_default();
    let definition = |group: Value| {
        let version = json!({"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {"type": "object"}}});
        json!({
            "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"name": format!("marks.{}", group.as_str().unwrap_or_default())},
            "spec": {"group": group, "scope": "Cluster", "names": {"plural": "marks", "kind": "Mark"}, "versions": [version]},
        })
    };
    let policy = |kind: &str, number: usize, rule: &Value, mut spec: Value, mut binding: Value| {
        let operations =
            if rule["resource"] == "pods" { json!(["CREATE"]) } else { json!(["CREATE", "UPDATE"]) };
        let requests = json!({"apiGroups": [rule["group"]], "apiVersions": ["v1"], "operations": operations, "resources": [rule["resource"]]});
        let ours =
            json!({"key": "kubernetes.io/metadata.name", "operator": "In", "values": [SYSTEM, namespace()]});
        spec["matchConstraints"] =
            json!({"resourceRules": [requests], "namespaceSelector": {"matchExpressions": [ours]}});
        spec["matchConditions"] = rule["condition"]
            .as_str()
            .map(|when| json!({"name": "when", "expression": when}))
            .into_iter()
            .collect();
        binding["policyName"] = format!("platform-{number}").into();
        [(format!("{kind}AdmissionPolicy"), spec), (format!("{kind}AdmissionPolicyBinding"), binding)]
            .map(|(kind, spec)| json!({"apiVersion": ADMISSION, "kind": kind, "metadata": {"name": format!("platform-{number}")}, "spec": spec}))
    };
    let mutations = list("mutations").into_iter().enumerate().flat_map(|(number, rule)| {
        let mutation = json!({"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": rule["expression"]}});
        policy("Mutating", number, &rule, json!({"reinvocationPolicy": "Never", "mutations": [mutation]}), json!({}))
    });
    let validations = list("validations").into_iter().enumerate().flat_map(|(number, rule)| {
        let spec = json!({"validations": [{"expression": rule["expression"], "message": rule["message"]}]});
        policy("Validating", number, &rule, spec, json!({"validationActions": ["Deny"]}))
    });
    list("groups")
        .into_iter()
        .map(definition)
        .chain(mutations)
        .chain(validations)
        .map(|object| object.to_string())
        .collect()
}

/// In east a pod reaches other clusters directly, and not through a Service, like one on a secondary interface of EKS.
async fn services_lead_out(clusters: &[Cluster], works: bool) -> Result<()> {
    for other in &clusters[1..] {
        let mut command = tokio::process::Command::new("nsenter");
        command.arg(format!("--net={}", clusters[0].network().display()));
        command.args([
            "iptables",
            "-w",
            "-t",
            "mangle",
            if works { "-D" } else { "-I" },
            "FORWARD",
            "-d",
            &format!("{}/24", other.gateway()),
        ]);
        command.args(["-m", "conntrack", "--ctorigdst", "10.96.0.0/16", "-j", "DROP"]);
        run(command, "").await?;
    }
    Ok(())
}

fn differ(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        let (east, west, north) = (&clusters[0], &clusters[1], &clusters[2]);
        for (cluster, variant) in [(west, "nftables"), (north, "ipv6")] {
            cluster.recreate_with(variant).await?;
            // The next case gets an ordinary one.
            std::fs::write(cluster.folder()?.join(&cluster.name).join("spoiled"), "")?;
            namespaces::create(cluster, namespace()).await?;
        }
        let platforms: Value = serde_saphyr::from_str(include_str!("platforms.yaml"))?;
        try_join_all(clusters.iter().map(async |cluster| cluster.apply(&objects(&platforms[&cluster.name])).await)).await?;
        let terminal = Terminal::open(east).await?;
        refusals(&terminal, north).boxed_local().await?;

        north.kubectl(&["create", "namespace", SYSTEM]).await?;
        let deny = json!({
            "apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "deny", "namespace": SYSTEM},
            "spec": {"podSelector": {}, "policyTypes": ["Ingress", "Egress"]},
        });
        north.apply(&deny.to_string()).await?;
        services_lead_out(&clusters, false).await?;
        // Nothing listens at this proxy, and the API servers are exempt from it.
        let output = terminal.run(&format!("HTTPS_PROXY=http://127.0.0.1:9 NO_PROXY=10.99.0.0/16 {INSTALL} -o json")).await?;
        let output: Value = serde_json::from_str(&output)?;
        let expected = ["east fallback", "east fallback", "north fallback", "north fallback", "north platform", "north platform"];
        ensure!(findings(&output) == expected, "{output}");
        mesh::main(&clusters).await?;
        let doctor = "kubectl quorate doctor --context east --platform -o json";
        let found = terminal.run(&format!("{doctor} || [[ $? == 1 ]]")).await?;
        ensure!(findings(&serde_json::from_str(&found)?) == expected[..2], "{found}");
        services_lead_out(&clusters, true).await?;
        terminal.run(doctor).await?;

        adapted(&clusters).await?;
        until("the fallbacks of west", SOON, async || Ok((fallbacks(west).await? == 2).then_some(()))).await?;
        ensure!(fallbacks(east).await? == 0, "OVN would mix up the fallbacks with the local member");
        east.kubectl(&["cordon", "east-1"]).await?;
        east.kubectl(&["delete", "pod", &mesh::pod(east), "-n", namespace()]).await?;
        until("the fallbacks of east", SOON, async || Ok((fallbacks(east).await? == 2).then_some(()))).await?;
        until("a write without a local member", SOON, async || application::put(east, MAIN, "key").await.map(Some)).await?;
        east.kubectl(&["uncordon", "east-1"]).await?;
        mesh::until_settled(&clusters, MAIN, 3, SOON).await?;
        Writes::start(&clusters, MAIN).await?.kept().await
    }
    .boxed_local()
}

async fn fallbacks(cluster: &Cluster) -> Result<usize> {
    Ok(cluster.names(namespace(), "endpointslice", "quorate.dev/kind=fallback").await?.len())
}

fn findings(output: &Value) -> Vec<String> {
    let line =
        |one: &Value| [&one["place"], &one["check"]].map(|word| word.as_str().unwrap_or_default()).join(" ");
    let mut all: Vec<_> = output["findings"].as_array().into_iter().flatten().map(line).collect();
    all.sort();
    all
}

/// What would fail later is named before anything is installed.
async fn refusals(terminal: &Terminal<'_>, north: &Cluster) -> Result<()> {
    let class = json!({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "gp2"}, "provisioner": "absent.test"});
    north.apply(&class.to_string()).await?;
    for (context, flags, words) in [
        ("east", "--set assignedIds=false", "any security context constraint"),
        ("west", "--set image.repository=quorate.test/pause --set 'image.tag=\"1\"'", "exit code"),
        ("north", "--set members.storage.class=gp2 --timeout 20", "the newest event, of "),
        ("north", "--set backups.storage.class=gp2 --timeout 20", "gp2 (backups.storage.class)"),
    ] {
        terminal.refuses(&format!("kubectl quorate mesh install --context {context} {flags}"), words).await?;
    }
    Ok(())
}

/// Each cluster has got what its platform needs.
async fn adapted(clusters: &[Cluster]) -> Result<()> {
    let (west, north) = (&clusters[1], &clusters[2]);
    let member = async |cluster: &Cluster| {
        cluster.get(namespace(), "pod", &mesh::pod(cluster)).await?.context("no pod")
    };
    let pod = member(west).await?;
    let (cpu, outdated) = (
        &pod["spec"]["containers"][0]["resources"]["requests"]["cpu"],
        &pod["metadata"]["annotations"]["quorate.dev/outdated"],
    );
    ensure!(cpu == "70m" && outdated.is_null(), "the agent fights with the admission of west: {pod}");
    for place in [SYSTEM, namespace()] {
        let selectors = west
            .kubectl(&[
                "get",
                "services",
                "-n",
                place,
                "-o",
                r#"jsonpath={range .items[*]}{.spec.selector}{"\n"}{end}"#,
            ])
            .await?;
        let mut seen = BTreeSet::new();
        ensure!(
            selectors.lines().all(|one| one.is_empty() || seen.insert(one)),
            "a selector is there twice: {selectors}"
        );
    }
    ensure!(
        member(north).await?["metadata"]["labels"]["sidecar.istio.io/inject"] == "false",
        "Istio would inject a member"
    );
    let service = north.get(SYSTEM, "service", "quorate-gateway").await?.context("no gateway")?;
    let scheme = &service["metadata"]["annotations"]["service.beta.kubernetes.io/aws-load-balancer-scheme"];
    ensure!(scheme == "internet-facing", "the load balancer of north would be internal");
    let gated = north.names("", "namespace", "elbv2.k8s.aws/pod-readiness-gate-inject=enabled").await?;
    ensure!(gated == [SYSTEM], "readiness gates are injected in {gated:?}");
    let path = "jsonpath={.spec.policyTypes}";
    let types =
        north.kubectl(&["get", "networkpolicy", "main-members", "-n", namespace(), "-o", path]).await?;
    ensure!(types.contains("Egress"), "the members of north could not dial");
    Ok(())
}
