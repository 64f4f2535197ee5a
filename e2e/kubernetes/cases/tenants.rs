//! Two federations of one name in two namespaces: nothing of one is admitted by the other, or by the agents (rule I22).

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use futures::future::{FutureExt as _, LocalBoxFuture, try_join_all};
use quorate_harness::admission::KeyPairs;
use quorate_harness::impostor::Port;
use quorate_harness::page::{self, Runner};
use quorate_harness::{net, proxy};
use quorate_link::pki::Scope;
use quorate_link::tls::provided::Provided;
use serde_json::{Value, json};

use crate::bucket::{self, Bucket, PLACE};
use crate::case::{Case, Measured};
use crate::cluster::{Cluster, SYSTEM, namespace, until};
use crate::mesh::{self, Exposure, MAIN};
use crate::writes::Writes;
use crate::{faults, namespaces, users};

/// How long each step may take.
const SOON: Duration = Duration::from_mins(6);

/// The cases.
pub(crate) const CASES: &[Case] = &[
    Case::shared("tenants::with_a_hostile_spec_are_not_admitted", hostile),
    Case::shared("tenants::of_the_last_release_are_isolated_by_one_command", upgraded).on_node_ports(),
];

/// The namespace of the other tenant.
fn other() -> String {
    format!("{}-other", namespace())
}

async fn apply(clusters: &[Cluster], namespace: &str, spec: &Value) -> Result<()> {
    let mut object = mesh::federation(MAIN, clusters, spec);
    object["metadata"]["namespace"] = namespace.into();
    for cluster in clusters {
        namespaces::create(cluster, namespace).await?;
        cluster.apply(&object.to_string()).await?;
    }
    Ok(())
}

/// Waits for three voters and a status that is `good` in all clusters.
async fn reported(
    clusters: &[Cluster],
    namespace: &str,
    what: &str,
    good: impl Fn(&Value) -> bool,
) -> Result<()> {
    until(what, SOON, async || {
        for cluster in clusters {
            let status =
                &cluster.get(namespace, "federatedetcd", MAIN).await?.context("no object")?["status"];
            ensure!(
                status["arithmetic"]["alive"] == 3 && status["operation"].is_null() && good(status),
                "{status}"
            );
        }
        Ok(Some(()))
    })
    .await
}

async fn words(cluster: &Cluster, namespace: &str, what: &[&str], path: &str) -> Result<Vec<String>> {
    let found = cluster
        .kubectl(&[&["get", "-n", namespace, "-o", &format!("jsonpath={path}")], what].concat())
        .await?;
    ensure!(!found.is_empty(), "no {what:?} in {namespace}");
    Ok(found.split_whitespace().map(str::to_owned).collect())
}

/// All key pairs in the Secrets and volumes of a namespace.
async fn key_pairs(clusters: &[Cluster], namespace: &str) -> Result<KeyPairs> {
    let secrets = tempfile::tempdir()?;
    let mut folders = vec![secrets.path().to_owned()];
    for cluster in clusters {
        for name in cluster.names(namespace, "secret", "").await? {
            cluster.save_secret(namespace, &name, &secrets.path().join(&cluster.name).join(&name)).await?;
        }
        let path = format!("{{.items[?(@.spec.claimRef.namespace==\"{namespace}\")].spec.local.path}}");
        folders.extend(words(cluster, namespace, &["pv"], &path).await?.into_iter().map(PathBuf::from));
    }
    let found = KeyPairs::below(&folders)?;
    ensure!(found.all.len() >= 27, "only {} key pairs", found.all.len());
    Ok(found)
}

/// The TLS ports of the case's federation and of the agents that a cluster reaches, each with its kind.
async fn ports(clusters: &[Cluster], from: &Cluster) -> Result<Vec<(&'static str, Port)>> {
    let member = words(from, namespace(), &["pod", &mesh::pod(from)], "{.status.podIP}").await?.remove(0);
    let own = [("client", 2379), ("peer", 2380), ("relay", 2382), ("supervisor", 8444), ("backup", 8445)];
    let mut all = Vec::from(own.map(|(kind, port)| (kind, Port::at(&format!("{member}:{port}")))));
    let agents =
        words(from, SYSTEM, &["pods", "-l", "app.kubernetes.io/component=agent"], "{.items[*].status.podIP}");
    all.extend(agents.await?.iter().map(|agent| ("agent", Port::at(&format!("{agent}:8443")))));
    for to in clusters.iter().filter(|to| to.name != from.name) {
        let named = |name: String, http2| Port { name, http2, ..Port::at(&mesh::endpoint(to)) };
        all.push(("remote agent", named(format!("agent.{}.quorate.test", to.name), true)));
        if mesh::exposure() == Exposure::Gateway {
            let member = format!("{MAIN}-{}-0.{}.svc", to.name, namespace());
            let ports = [named(member.clone(), false), named(member, true), named(host(), true)];
            all.extend(ports.map(|port| ("remote member", port)));
            continue;
        }
        let exposed = words(
            to,
            namespace(),
            &["services", "-l", "quorate.dev/kind=exposure"],
            "{.items[*].spec.ports[*].nodePort}",
        );
        all.extend(
            exposed.await?.iter().map(|port| ("remote member", Port::at(&format!("{}:{port}", to.node())))),
        );
    }
    Ok(all)
}

/// Tries each pair at each port, from each cluster. Returns those that were admitted, by the kind of the port.
async fn admitted(clusters: &[Cluster], pairs: &KeyPairs) -> Result<BTreeMap<&'static str, Vec<PathBuf>>> {
    let (mut found, mut attempts) = (BTreeMap::<_, Vec<_>>::new(), 0);
    for from in clusters {
        let ports = ports(clusters, from).await?;
        attempts += ports.len() * pairs.all.len();
        // A thread has one network namespace.
        let in_node = || {
            net::enter(&from.network())?;
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            for (kind, port) in &ports {
                for pair in runtime.block_on(pairs.admitted(port))? {
                    found.entry(*kind).or_default().push(pair.to_owned());
                }
            }
            anyhow::Ok(())
        };
        std::thread::scope(|scope| scope.spawn(in_node).join())
            .map_err(|_| anyhow!("a thread has panicked"))??;
    }
    eprintln!(
        "{} key pairs, {attempts} attempts, {} admitted",
        pairs.all.len(),
        found.values().flatten().count()
    );
    Ok(found)
}

async fn none_admitted(clusters: &[Cluster], pairs: &KeyPairs) -> Result<()> {
    let found = admitted(clusters, pairs).await?;
    ensure!(found.is_empty(), "admitted: {found:#?}");
    Ok(())
}

/// The number of pairs that an application with the Secret of a namespace would take for a server with this name.
async fn servers(cluster: &Cluster, namespace: &str, host: &str, pairs: &KeyPairs) -> Result<usize> {
    let (folder, mut count) = (tempfile::tempdir()?, 0);
    cluster.save_secret(namespace, "main-client-tls", folder.path()).await?;
    for (_, pair) in &pairs.all {
        let [cert, key, roots] =
            [&pair.cert, &pair.key, &folder.path().join("ca.crt")].map(std::fs::read_to_string);
        let server = Provided { cert: cert?, key: key?, server_roots: roots?, client_roots: String::new() };
        count += usize::from(server.check(host).is_ok());
    }
    Ok(count)
}

/// Any process in the pod of the other tenant's member can ask its proxy, which leads only to that tenant's members.
async fn only_to_own_members(clusters: &[Cluster]) -> Result<()> {
    let etcd = faults::etcd_of(&clusters[0], &other())?;
    let own = format!("main-west-0.{}.svc", other());
    ensure!(proxy::status(etcd, &format!("CONNECT {own}:2380"))? == 200, "it does not lead to {own}");
    let mut refused =
        vec![format!("{own}:2379"), "kubernetes.default.svc:443".to_owned(), format!("{}:2379", host())];
    refused
        .extend(clusters.iter().map(|cluster| format!("{MAIN}-{}-0.{}.svc:2380", cluster.name, namespace())));
    refused.extend(ports(clusters, &clusters[0]).await?.into_iter().map(|(_, port)| port.address));
    for target in refused {
        ensure!(proxy::status(etcd, &format!("CONNECT {target}"))? == 403, "it does not refuse {target}");
    }
    Ok(())
}

/// A spec with the uid, the names and the scope of the case's federation.
async fn hostile_spec(east: &Cluster) -> Result<Value> {
    let uid = mesh::status(east, MAIN).await?["uid"].as_str().context("no uid")?.parse()?;
    let key = quorate_core::id::FederationKey { namespace: namespace().parse()?, name: MAIN.parse()? };
    let names =
        [host(), format!("main-east-0.{}.svc", namespace()), Scope::of(&key, uid).address().to_string()];
    Ok(
        json!({"restore": {"mode": "Empty", "confirm": format!("{uid}/7")}, "kubernetes": {"clientService": {"names": names}}}),
    )
}

fn host() -> String {
    format!("main-client.{}.svc", namespace())
}

fn hostile(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        let (east, other) = (&clusters[0], &other());
        mesh::main(&clusters).await?;
        let mut spec = hostile_spec(east).await?;
        spec["etcd"] = json!({"authentication": true});
        apply(&clusters, other, &spec).await?;
        let uid = mesh::status(east, MAIN).await?["uid"].clone();
        reported(&clusters, other, "a federation with the same uid", |status| status["uid"] == uid).await?;
        spec["backup"] = json!({"store": format!("file:///var/lib/quorate/backups/{}.{MAIN}", namespace())});
        apply(&clusters, other, &spec).await?;
        users::apply(east, other, "root", json!({"prefixes": [{"path": "/"}], "login": "Password"}), "Ready")
            .await?;
        users::apply(east, other, "signer", json!({"secret": {"layout": "Kamaji"}}), "RootsUnread").await?;

        only_to_own_members(&clusters).await?;
        let own = admitted(&clusters, &key_pairs(&clusters, namespace()).await?).await?;
        ensure!(
            own.keys().eq(&["backup", "client", "peer", "relay", "remote member"]),
            "its own open only {own:?}"
        );
        let pairs = key_pairs(&clusters, other).await?;
        none_admitted(&clusters, &pairs).await?;
        ensure!(servers(east, other, &host(), &pairs).await? == 3, "the spec has yielded no such name");
        ensure!(
            servers(east, namespace(), &host(), &pairs).await? == 0,
            "an application accepts the other's server"
        );
        users::authenticate(&clusters).await?;
        none_admitted(&clusters, &pairs).await?;
        reported(&clusters, other, "a refused store", |status| status.to_string().contains("StoreForbidden"))
            .await?;
        Writes::start(&clusters, MAIN).await?.kept().await
    }
    .boxed_local()
}

/// Runs the command of the manual, and gives the writers their new Secrets when it asks for that. Returns the verdict
/// on their writes until then.
async fn isolate(clusters: &[Cluster], writes: &mut Writes) -> Result<Result<usize>> {
    let (east, folder) = (&clusters[0], tempfile::tempdir()?);
    east.prepare_shell(folder.path()).await?;
    let command =
        page::commands("reference/versions.md", Runner::Kubernetes)?.remove(0).command + " --grace 20";
    let leaves = async || {
        let secrets = try_join_all(
            clusters.iter().map(|cluster| cluster.get(namespace(), "secret", "main-client-tls")),
        );
        anyhow::Ok(
            secrets
                .await?
                .into_iter()
                .flatten()
                .map(|secret| secret["data"]["tls.crt"].clone())
                .collect::<Vec<_>>(),
        )
    };
    let before = leaves().await?;
    let applications = async {
        until("new certificates", SOON, async || {
            Ok(leaves().await?.iter().all(|leaf| !before.contains(leaf)).then_some(()))
        })
        .await?;
        let dropped = writes.none_failed_in_a_restart().context("while the new roots were added");
        writes.go_to(clusters, MAIN).await.map(|()| dropped)
    };
    Ok(tokio::try_join!(east.shell(folder.path(), &command), applications)?.1)
}

fn upgraded(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        let (east, other) = (&clusters[0], &other());
        let bucket = Bucket::start(east).await?;
        let install = async |cluster: &Cluster, released| {
            bucket::secret(cluster, SYSTEM, "backups", bucket.environment()).await?;
            let mut values = mesh::values_beside(&clusters, cluster);
            values["backups"]["credentials"] = "backups".into();
            if released {
                values["image"] = json!({"repository": "quorate.test/quorate", "tag": "released"});
            }
            mesh::release(cluster, SYSTEM, "quorate", &values).await
        };
        try_join_all(clusters.iter().map(|cluster| install(cluster, true))).await?;
        apply(&clusters, namespace(), &json!({"backup": {"store": PLACE, "changesIntervalSeconds": 10}}))
            .await?;
        reported(&clusters, namespace(), "the released program", |status| status["isolation"].is_null())
            .await?;
        apply(&clusters, other, &hostile_spec(east).await?).await?;
        reported(&clusters, other, "the other tenant", |_| true).await?;
        bucket.stored(PLACE, 1).await?;
        let old = key_pairs(&clusters, other).await?;
        let open = admitted(&clusters, &old).await?;
        ensure!(
            open.contains_key("client") && open.contains_key("peer"),
            "the release has not got the fault"
        );

        let mut writes = Writes::start(&clusters, MAIN).await?;
        for cluster in clusters.iter().rev() {
            install(cluster, false).await?;
        }
        for tenant in [namespace(), other] {
            reported(&clusters, tenant, "an end", |status| status["isolation"]["until"].is_string()).await?;
        }
        // Judged last, so that a failed write does not hide an admitted key.
        let mut verdicts = vec![writes.none_failed_in_a_restart().context("during the upgrade")];
        writes.go_to(&clusters, MAIN).await?;
        verdicts.push(isolate(&clusters, &mut writes).await?);
        reported(&clusters, namespace(), "isolation", |status| status["isolation"]["isolated"] == true)
            .await?;
        verdicts.push(writes.none_failed_in_a_restart().context("while the old roots were dropped"));
        eprintln!("dropped requests in each phase: {verdicts:?}");
        let done = writes.done().await?;
        bucket.stored(PLACE, done.revision).await.context("the unlabelled backups are not continued")?;
        let (measured, new) = (done.kept().await?, key_pairs(&clusters, other).await?);
        for authentication in [false, true] {
            if authentication {
                users::authenticate(&clusters).await?;
            }
            none_admitted(&clusters, &old).await?;
            none_admitted(&clusters, &new).await?;
        }
        let dropped = verdicts.into_iter().sum::<Result<usize>>()?;
        Ok(Measured { figures: json!({"dropped_requests": dropped}), ..measured })
    }
    .boxed_local()
}
