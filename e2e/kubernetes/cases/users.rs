//! `EtcdUser`: its life cycle, bad objects, and the layouts of its Secret.

use std::fs;
use std::slice;

use anyhow::{Context as _, Result, ensure};
use futures::future::{FutureExt as _, LocalBoxFuture};
use quorate_core::users::{Prefix, Rights};
use quorate_link::clock::Clock;
use quorate_link::pki::Pair;
use rcgen::{CertificateParams, DnType, Issuer, KeyPair};
use serde_json::{Value, json};

use crate::case::{Case, Measured};
use crate::cluster::{Cluster, namespace, until};
use crate::mesh::{self, MAIN};
use crate::users::{self, SOON, client, client_with, denied, files};
use crate::writes::Writes;

/// The cases.
pub(crate) const CASES: &[Case] = &[
    Case::alone("users::have_access_as_long_as_their_objects_exist", liveness),
    Case::shared("users::get_the_layouts_of_their_consumers", layouts),
];

/// The spec of a user of `/a/`, with further fields.
fn spec(mut more: Value) -> Value {
    more["prefixes"] = json!([{"path": "/a/"}]);
    more
}

async fn delete(cluster: &Cluster, name: &str) -> Result<()> {
    cluster.kubectl(&["delete", "etcduser", name, "-n", namespace()]).await.map(drop)
}

fn liveness(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        let east = &clusters[0];
        let apply =
            async |name, more, reason| users::apply(east, namespace(), name, spec(more), reason).await;
        let secret = async |name| east.secret(namespace(), name).await;
        apply("early", json!({}), "NoFederation").await?;
        mesh::main(&clusters).await?;
        apply("early", json!({}), "AuthenticationOff").await?;
        ensure!(secret("early-etcd").await?.is_none(), "credentials that permit everything");
        let writes = Writes::start(&clusters, MAIN).await?;
        users::authenticate(&clusters).await?;
        apply("early", json!({}), "Ready").await?;

        let (west, clock) = (users::member(&clusters[1]).await?, Clock::start());
        apply("app", json!({}), "Ready").await?;
        let first = files(east, "app-etcd").await?;
        let app = client(&west, &first).await?;
        until("its first write", SOON, async || Ok(Some(app.put("/a/key", "v").await?))).await?;
        let new_user_ms = clock.now_ms();
        ensure!(denied(&app.get("/b/key", true).await), "it reads beyond its prefix");

        let before = (secret("app-etcd").await?, secret("main-client-tls").await?);
        apply("app", json!({"validity": "soon", "login": "Password"}), "InvalidSpec").await?;
        for taken in ["app-etcd", "main-client-tls"] {
            apply("other", json!({"secret": {"name": taken}}), "SecretConflict").await?;
        }
        ensure!(
            (secret("app-etcd").await?, secret("main-client-tls").await?) == before,
            "a Secret was changed"
        );
        app.put("/a/key", "v").await?;

        apply("app", json!({"validity": "2h", "secret": {"name": "moved"}}), "Ready").await?;
        // The garbage collector completes its deletion.
        let gone = async || Ok(secret("app-etcd").await?.is_none().then_some(()));
        until("the end of the earlier Secret", SOON, gone).await?;
        east.kubectl(&["annotate", "secret", "moved", "-n", namespace(), "quorate.dev/unprotected=true"])
            .await?;
        east.kubectl(&["delete", "secret", "moved", "-n", namespace()]).await?;
        let again = until("the deleted Secret", SOON, async || files(east, "moved").await.map(Some)).await?;
        client(&west, &again).await?.put("/a/key", "v").await?;

        delete(east, "app").await?;
        until("the end of its access", SOON, async || {
            Ok(denied(&app.get("/a/key", true).await).then_some(()))
        })
        .await?;
        apply("app", json!({}), "Ready").await?;
        ensure!(denied(&app.get("/a/key", true).await), "a namesake has revived its certificate");

        let (early, kept) = (files(east, "early-etcd").await?, secret("app-etcd").await?);
        let early_client = client(&west, &early).await?;
        early_client.put("/a/key", "v").await?;
        mesh::without_agents(slice::from_ref(east), delete(east, "early")).await?;
        let ended = async || Ok(denied(&early_client.get("/a/key", true).await).then_some(()));
        until("a deletion that no agent has seen", SOON, ended).await?;
        let measured = writes.kept().await?;
        ensure!(secret("app-etcd").await? == kept, "the next agent has changed a Secret");
        Ok(Measured { figures: json!({"new_user_ms": new_user_ms}), ..measured })
    }
    .boxed_local()
}

fn layouts(clusters: Vec<Cluster>) -> LocalBoxFuture<'static, Result<Measured>> {
    async move {
        users::authenticate(&clusters).await?;
        let (east, west) = (&clusters[0], users::member(&clusters[1]).await?);
        for (layout, (of_roots, roots), (of_pair, pair)) in [
            ("HyperShift", ("hypershift-etcd", "etcd-client-ca.crt"), ("hypershift-etcd", "etcd-client")),
            ("Cilium", ("cilium-etcd-secrets", "etcd-client-ca.crt"), ("cilium-etcd-secrets", "etcd-client")),
            ("ClusterAPI", ("clusterapi-etcd", "tls.crt"), ("clusterapi-apiserver-etcd-client", "tls")),
        ] {
            users::apply(
                east,
                namespace(),
                &layout.to_lowercase(),
                spec(json!({"secret": {"layout": layout}})),
                "Ready",
            )
            .await?;
            let (of_roots, of_pair) = (files(east, of_roots).await?, files(east, of_pair).await?);
            let consumer =
                client_with(&west, &of_roots.path().join(roots), Pair::at(of_pair.path(), pair)).await?;
            consumer.put("/a/key", "v").await.context(layout)?;
        }
        let labelled = east.names(namespace(), "secret", "cluster.x-k8s.io/cluster-name=clusterapi").await?;
        ensure!(labelled.len() == 2, "Cluster API would see only {labelled:?}");
        kamaji(east, &west).await.map(|()| Measured::default())
    }
    .boxed_local()
}

/// What Kamaji does with a DataStore: it creates a user for a tenant, and signs its certificate with the first CA.
async fn kamaji(east: &Cluster, west: &str) -> Result<()> {
    users::apply(east, namespace(), "kamaji", json!({"secret": {"layout": "Kamaji"}}), "Ready").await?;
    let secret = files(east, "kamaji-etcd").await?;
    let (ca, pair) = (Pair::at(secret.path(), "ca"), Pair::at(secret.path(), "tenant"));
    let issuer = Issuer::from_ca_cert_pem(
        &fs::read_to_string(&ca.cert)?,
        KeyPair::from_pem(&fs::read_to_string(&ca.key)?)?,
    )?;
    let (key, mut params) = (KeyPair::generate()?, CertificateParams::default());
    params.distinguished_name.push(DnType::CommonName, "tenant");
    fs::write(&pair.cert, params.signed_by(&key, &issuer)?.pem())?;
    fs::write(&pair.key, key.serialize_pem())?;
    let rights =
        Rights::on(&[Prefix { path: "/tenant/".to_owned(), access: None }]).map_err(anyhow::Error::msg)?;
    let admin = client(west, &secret).await?;
    until("the restarted member", SOON, async || Ok(Some(admin.apply_user("tenant", &rights, None).await?)))
        .await?;
    let tenant = client_with(west, &ca.cert, pair.clone()).await?;
    tenant.put("/tenant/key", "v").await?;
    ensure!(denied(&tenant.get("/a/key", true).await), "a tenant reads beyond its prefix");
    delete(east, "kamaji").await?;
    until("the end of the trust in its CA", SOON, async || {
        let answer =
            quorate_harness::impostor::handshake(west, &rustls::version::TLS13, &ca.cert, &pair).await;
        Ok(answer.is_err_and(|error| format!("{error:#}").contains("alert")).then_some(()))
    })
    .await
}
