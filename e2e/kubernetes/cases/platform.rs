//! Clusters with admission, quotas and autoscalers, as platform teams run them.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures::future::{FutureExt as _, LocalBoxFuture};
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use serde_json::{Value, json};
use tokio::process::Command;

use crate::bare::{self, Agent};
use crate::bucket::{self, Bucket};
use crate::case::{Case, Measured};
use crate::cluster::{Cluster, SYSTEM, namespace, until};
use crate::mesh::{self, MAIN, SECOND_TAG};
use crate::ports::TLS_BUCKET_PORT;
use crate::writes::Writes;

const SOON: Duration = Duration::from_mins(3);
/// After any restart the next member may be evicted within a minute or two, unless it is the leader.
const TURN: Duration = Duration::from_secs(150);
/// Places in the buckets of the tests.
const OWN: &str = "s3://backups/own";
const COMPANY: &str = "s3://backups/company";

/// The cases.
pub(crate) const CASES: &[Case] = &[
    Case::shared("platform::image_rewritten", rewritten),
    Case::bare("platform::quota", quota),
    Case::shared("platform::pod_refused", refused),
    Case::healthy("platform::autoscaler_taint", tainted),
    Case::shared("platform::autoscaler_begins", spared),
    Case::bare("platform::delete_all", deleted),
    Case::shared("platform::spread_over_nodes", spread),
    Case::shared("platform::per_federation_settings", own),
    Case::shared("platform::private_ca", private),
];

/// A federation of one voter in one cluster.
fn single(cluster: &Cluster, name: &str) -> String {
    let spec = json!({"members": 1, "allowSingleVoter": true});
    mesh::federation(name, std::slice::from_ref(cluster), &spec).to_string()
}

async fn bootstrapped(cluster: &Cluster, name: &str) -> Result<()> {
    mesh::until_settled(std::slice::from_ref(cluster), name, 1, SOON).await
}

async fn gone(cluster: &Cluster, name: &str) -> Result<()> {
    mesh::delete(std::slice::from_ref(cluster), name).await
}

/// An admission policy replaces every image of etcd by the one of a mirror.
fn rewritten(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        let east = &clusters[0];
        let image = "object.spec.template.spec.containers[0].image";
        let path = "/spec/template/spec/containers/0/image";
        let mirrored =
            format!("[JSONPatch{{op: 'replace', path: '{path}', value: {image} + '{SECOND_TAG}'}}]");
        let policy = json!({
            "apiVersion": "admissionregistration.k8s.io/v1", "kind": "MutatingAdmissionPolicy", "metadata": {"name": "mirror"},
            "spec": {
                "matchConstraints": {"resourceRules": [{
                    "apiGroups": ["apps"], "apiVersions": ["v1"], "operations": ["CREATE", "UPDATE"], "resources": ["statefulsets"],
                }], "objectSelector": {"matchLabels": {"quorate.dev/federation": "mirrored"}}},
                "matchConditions": [{"name": "once", "expression": format!("!{image}.endsWith('{SECOND_TAG}')")}],
                "failurePolicy": "Fail", "reinvocationPolicy": "Never",
                "mutations": [{"patchType": "JSONPatch", "jsonPatch": {"expression": mirrored}}],
            },
        });
        let binding = json!({
            "apiVersion": "admissionregistration.k8s.io/v1", "kind": "MutatingAdmissionPolicyBinding", "metadata": {"name": "mirror"},
            "spec": {"policyName": "mirror"},
        });
        east.apply(&policy.to_string()).await?;
        east.apply(&binding.to_string()).await?;
        // Policies take effect some seconds after they are created.
        tokio::time::sleep(Duration::from_secs(5)).await;
        east.apply(&single(east, "mirrored")).await?;
        let result = bootstrapped(east, "mirrored").await;
        let pod = east.get(namespace(), "pod", "mirrored-east-0-0").await?.context("no pod")?;
        let image = pod["spec"]["containers"][0]["image"].as_str().unwrap_or_default().to_owned();
        for kind in ["mutatingadmissionpolicybinding", "mutatingadmissionpolicy"] {
            east.kubectl(&["delete", kind, "mirror"]).await?;
        }
        result?;
        ensure!(image.ends_with(SECOND_TAG), "the policy did not rewrite {image}");
        let measured = Writes::start(&clusters[..1], "mirrored").await?.kept().await?;
        gone(east, "mirrored").await?;
        Ok(measured)
    }
    .boxed_local()
}

/// A quota of the namespace of the case.
async fn limit(cluster: &Cluster, hard: &Value) -> Result<()> {
    let quota = json!({
        "apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "small", "namespace": namespace()},
        "spec": {"hard": hard},
    });
    cluster.apply(&quota.to_string()).await
}

/// With a quota for memory every container has to state its request.
fn quota(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        let server = &clusters[0];
        let hard = json!({"requests.memory": "100Gi", "requests.cpu": "100"});
        limit(server, &hard).await?;
        // No controller runs here that would put the quota into effect.
        let status = json!({"status": {"hard": hard, "used": {"requests.memory": "0", "requests.cpu": "0"}}});
        let status = format!("--patch={status}");
        server
            .kubectl(&[
                "patch",
                "resourcequota/small",
                "-n",
                namespace(),
                "--subresource=status",
                "--type=merge",
                &status,
            ])
            .await?;
        let _agent = Agent::start(server)?;
        let (_, name, set) = bare::apply(server).await?.remove(0);
        let mut spec = set["spec"]["template"]["spec"].clone();
        let volume = json!({"name": "data", "persistentVolumeClaim": {"claimName": "data"}});
        spec["volumes"].as_array_mut().context("no volumes")?.push(volume);
        let create = async |spec: &Value| {
            let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec});
            server
                .kubectl_with(&["create", "-n", namespace(), "--dry-run=server", "-f", "-"], &pod.to_string())
                .await
        };
        let mut careless = spec.clone();
        careless["containers"][0]["resources"] = json!({});
        until("the effect of the quota", bare::SOON, async || match create(&careless).await {
            Err(error) if format!("{error:#}").contains("failed quota: small") => Ok(Some(())),
            other => other.map(|_| None),
        })
        .await?;
        create(&spec).await?;
        Ok(Measured::default())
    }
    .boxed_local()
}

/// Without a pod, the status contains the reason.
fn refused(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        let east = &clusters[0];
        limit(east, &json!({"pods": "0"})).await?;
        east.apply(&single(east, "refused")).await?;
        let reported = until("the reason in the status", SOON, async || {
            let status = mesh::status(east, "refused").await?.to_string();
            Ok(status.contains("exceeded quota: small").then_some(()))
        });
        reported.await?;
        east.kubectl(&["delete", "resourcequota", "small", "-n", namespace()]).await?;
        bootstrapped(east, "refused").await?;
        gone(east, "refused").await?;
        Ok(Measured::default())
    }
    .boxed_local()
}

/// Requests the eviction of the member of `main`, as drains and autoscalers do.
async fn evict(cluster: &Cluster) -> Result<()> {
    let pod = mesh::pod(cluster);
    let eviction = json!({
        "apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod, "namespace": namespace()},
    });
    let path = format!("/api/v1/namespaces/{}/pods/{pod}/eviction", namespace());
    cluster.kubectl_with(&["create", "--raw", &path, "-f", "-"], &eviction.to_string()).await.map(drop)
}

async fn budget(cluster: &Cluster) -> Result<Value> {
    let name = format!("{MAIN}-{}-0", cluster.name);
    cluster.get(namespace(), "poddisruptionbudget", &name).await?.context("a member without budget")
}

/// The clusters whose member may be evicted now.
async fn open(clusters: &[Cluster]) -> Result<Vec<&Cluster>> {
    let mut open = Vec::new();
    for cluster in clusters {
        if budget(cluster).await?["spec"]["minAvailable"] == 0 {
            open.push(cluster);
        }
    }
    Ok(open)
}

/// Autoscalers skip a node whose budgets permit no eviction: one member may always be evicted, and never two.
fn spared(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        mesh::change_values(&clusters, |values| values["members"]["autoscaling"] = true.into()).await?;
        mesh::main(&clusters).await?;
        evicted_in_its_turn(&clusters).await
    }
    .boxed_local()
}

/// Without an agent nothing would end the turn of this cluster's member if another one failed.
async fn revoked_by_its_last_agent(cluster: &Cluster) -> Result<()> {
    mesh::without_agents(std::slice::from_ref(cluster), async {
        ensure!(open(std::slice::from_ref(cluster)).await?.is_empty(), "the turn outlasts the agents");
        Ok(())
    })
    .await
}

/// Waits for the turn of a member. The leader has none, and turns change by the clock: it may be the leader's at first,
/// and then that of its successor.
async fn turn(clusters: &[Cluster]) -> Result<&Cluster> {
    let begun = async || until("a turn", TURN, async || Ok(open(clusters).await?.first().copied())).await;
    for _ in 0..2 {
        if let Ok(cluster) = begun().await {
            return Ok(cluster);
        }
        let status = mesh::status(&clusters[0], MAIN).await?;
        let members = status["members"].as_array().context("no members")?;
        let leader = members.iter().find(|member| member["leader"] == true).context("no leader")?;
        let leads = |cluster: &&Cluster| leader["site"] == cluster.name.as_str();
        let cluster = clusters.iter().find(leads).context("a leader in no cluster")?;
        cluster.kubectl(&["delete", "pod", &mesh::pod(cluster), "-n", namespace()]).await?;
    }
    begun().await
}

async fn evicted_in_its_turn(clusters: &[Cluster]) -> Result<Measured> {
    let writes = Writes::start(clusters, MAIN).await?;
    revoked_by_its_last_agent(turn(clusters).await?).await?;
    let cluster = turn(clusters).await?;
    // The API server refuses evictions by a budget that its controller has not seen yet.
    until("the status of the budget", SOON, async || {
        let budget = budget(cluster).await?;
        Ok((budget["status"]["observedGeneration"] == budget["metadata"]["generation"]).then_some(()))
    })
    .await?;
    evict(cluster).await?;
    let mut most = 0;
    until("a voter that is down", SOON, async || {
        most = most.max(open(clusters).await?.len());
        Ok((writes.fewest() < 3).then_some(()))
    })
    .await?;
    mesh::until_settled(clusters, MAIN, 3, SOON).await?;
    ensure!(most <= 1, "{most} members might have been evicted at the same time");
    ensure!(writes.fewest() >= 2, "only {} voters answered at some time", writes.fewest());
    writes.kept().await
}

/// Karpenter taints a node that it is about to remove, and never cordons it.
fn tainted(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        mesh::main(&clusters).await?;
        let writes = Writes::start(&clusters, MAIN).await?;
        let west = &clusters[1];
        let before = west.get(namespace(), "pod", &mesh::pod(west)).await?.context("no pod")?;
        let node = before["spec"]["nodeName"].as_str().context("no node")?;
        let disrupted = async {
            west.kubectl(&["taint", "node", node, "karpenter.sh/disrupted:NoSchedule"]).await?;
            let evicted = until("an eviction that is permitted", SOON, async || evict(west).await.map(Some));
            let evicted = evicted.await;
            west.kubectl(&["taint", "node", node, "karpenter.sh/disrupted:NoSchedule-"]).await?;
            evicted
        };
        mesh::replace_pod(west, disrupted).await?;
        mesh::until_settled(&clusters, MAIN, 3, SOON).await?;
        ensure!(writes.fewest() >= 2, "only {} voters answered at some time", writes.fewest());
        writes.kept().await
    }
    .boxed_local()
}

/// Three voters of a cluster without zones run on three nodes, so that the loss of one node does not cost the quorum.
fn spread(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        let here = &clusters[2..];
        here[0].apply(&mesh::federation("spread", here, &json!({"members": 3})).to_string()).await?;
        mesh::until_settled(here, "spread", 3, SOON).await?;
        let mut nodes = BTreeSet::new();
        for ordinal in 0..3 {
            let name = format!("spread-{}-{ordinal}-0", here[0].name);
            let pod = here[0].get(namespace(), "pod", &name).await?.context("no pod")?;
            nodes.insert(pod["spec"]["nodeName"].to_string());
        }
        ensure!(nodes.len() == 3, "the voters share nodes: {nodes:?}");
        gone(&here[0], "spread").await?;
        Ok(Measured::default())
    }
    .boxed_local()
}

/// A federation overrides the defaults of the chart: sizes, placement, the Service for clients, and the bucket.
fn own(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        let (home, here) = (&clusters[0], &clusters[2..]);
        let north = &here[0];
        let bucket = Bucket::start(home).await?;
        bucket::secret(north, namespace(), "own-bucket", bucket.environment()).await?;
        let all = "jsonpath={range .items[*]}{.metadata.name}{\"\\n\"}{end}";
        let nodes = north.kubectl(&["get", "nodes", "-o", all]).await?;
        let node = nodes.lines().last().context("no node")?;
        let file = |service: &Value| {
            let pods = json!({"nodeSelector": {"kubernetes.io/hostname": node}});
            let spec = json!({
                "members": 1, "allowSingleVoter": true,
                "backup": {"store": OWN, "credentials": "own-bucket"},
                "kubernetes": {
                    "storage": {"size": "2Gi"}, "resources": {"requests": {"cpu": "60m"}},
                    "pods": {"labels": {"team": "platform"}}, "clientService": service,
                },
                "clusters": [{"name": north.name, "kubernetes": {"pods": pods}}],
            });
            mesh::federation("own", here, &spec).to_string()
        };
        north.apply(&file(&json!({}))).await?;
        bootstrapped(north, "own").await?;
        let slot = format!("own-{}-0", north.name);
        let pod = north.get(namespace(), "pod", &format!("{slot}-0")).await?.context("no pod")?;
        ensure!(pod["spec"]["nodeName"] == node && pod["metadata"]["labels"]["team"] == "platform", "{pod}");
        let requests = &pod["spec"]["containers"][0]["resources"]["requests"];
        ensure!(requests["cpu"] == "60m" && requests["memory"].is_null(), "{requests}");
        let claim = north.get(namespace(), "pvc", &format!("data-{slot}-0")).await?.context("no claim")?;
        ensure!(claim["spec"]["resources"]["requests"]["storage"] == "2Gi", "{claim}");

        let name = "etcd.example.com";
        north.apply(&file(&json!({"type": "NodePort", "names": [name]}))).await?;
        until("the Service for clients as desired", SOON, async || {
            let service = north.get(namespace(), "service", "own-client").await?.context("no Service")?;
            Ok((service["spec"]["type"] == "NodePort").then_some(()))
        })
        .await?;
        until("a certificate with the further name", SOON, async || {
            let secret = north.secret(namespace(), &format!("{slot}-quorate")).await?.context("no Secret")?;
            // The certificate contains the name as plain text.
            let named = |pem: &[u8]| {
                let certificate = CertificateDer::from_pem_slice(pem);
                certificate.is_ok_and(|der| der.windows(name.len()).any(|part| part == name.as_bytes()))
            };
            Ok(secret.iter().any(|(_, content)| named(content)).then_some(()))
        })
        .await?;
        let done = Writes::start(here, "own").await?.done().await?;
        bucket.stored(OWN, done.revision).await?;
        let measured = done.kept().await?;
        gone(north, "own").await?;
        Ok(measured)
    }
    .boxed_local()
}

/// A bucket with a certificate of a private CA.
fn private(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        let (home, here) = (&clusters[0], &clusters[2..]);
        let north = &here[0];
        let bucket = Bucket::start(home).await?;
        let files = tempfile::tempdir()?;
        let address = home.node();
        let mut company = CertificateParams::default();
        company.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let (key, own) = (KeyPair::generate()?, KeyPair::generate()?);
        let authority = company.self_signed(&key)?.pem();
        let leaf = CertificateParams::new([address.clone()])?.signed_by(&own, &Issuer::new(company, key))?;
        std::fs::write(files.path().join("server.pem"), leaf.pem() + &own.serialize_pem())?;
        let mut port = Command::new("nsenter")
            .arg(format!("--net={}", home.network().display()))
            .args([
                "socat",
                &format!("OPENSSL-LISTEN:{TLS_BUCKET_PORT},cert=server.pem,verify=0,fork,reuseaddr"),
            ])
            .arg(format!("TCP:{}", bucket.address))
            .current_dir(files.path())
            .kill_on_drop(true)
            .spawn()?;
        let map = json!({
            "apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "company", "namespace": SYSTEM},
            "data": {"ca.pem": authority},
        });
        north.apply(&map.to_string()).await?;
        let mut environment = bucket.environment();
        environment.retain(|(name, _)| !["AWS_ENDPOINT", "AWS_ALLOW_HTTP"].contains(name));
        environment.push(("AWS_ENDPOINT", format!("https://{address}:{TLS_BUCKET_PORT}")));
        bucket::secret(north, SYSTEM, "company-bucket", environment).await?;
        let mut values = mesh::values_beside(&clusters, north);
        values["backups"] = json!({"credentials": "company-bucket", "authorities": "company"});
        mesh::release(north, SYSTEM, "quorate", &values).await?;
        let spec = json!({"members": 1, "allowSingleVoter": true, "backup": {"store": COMPANY}});
        north.apply(&mesh::federation("company", here, &spec).to_string()).await?;
        bootstrapped(north, "company").await?;
        let done = Writes::start(here, "company").await?.done().await?;
        bucket.stored(COMPANY, done.revision).await?;
        let measured = done.kept().await?;
        gone(north, "company").await?;
        port.kill().await?;
        Ok(measured)
    }
    .boxed_local()
}

/// Operators clean up a namespace with `kubectl delete all --all`. Pods are not protected: `losses::a_pod_is_deleted`
/// shows that they come back.
fn deleted(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        let server = &clusters[0];
        let _agent = Agent::start(server)?;
        let made = bare::apply(server).await?;
        bare::protect(server).await?;
        bare::is_protected(
            server.kubectl(&["delete", "all", "--all", "-n", namespace(), "--wait=false"]).await,
        )?;
        let object =
            server.get(namespace(), "federatedetcd", MAIN).await?.context("the FederatedEtcd is deleted")?;
        ensure!(object["metadata"]["deletionTimestamp"].is_null(), "the FederatedEtcd is being deleted");
        for (kind, name, before) in made {
            let after = server.get(namespace(), kind, &name).await?.unwrap_or_default();
            ensure!(after["metadata"]["uid"] == before["metadata"]["uid"], "the {kind} was deleted");
        }
        Ok(Measured::default())
    }
    .boxed_local()
}
