//! Bad input against running agents: it is rejected with a reason, and everything else continues.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use quorate_harness::case::{Case, Cases, Minor, Outcome};
use quorate_harness::federation::TestFederation;
use quorate_harness::impostor::handshake;
use quorate_harness::mesh::{CLIENT_PORT, MESH_PORT, NAMESPACE, Site, TRUST_DOMAIN, manifest};
use quorate_harness::sites::{FEDERATION, Sites, on_sites};
use quorate_harness::socket;
use quorate_link::clock::Clock;
use quorate_link::pki::SitePki;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[],
    &[
        Case::new(
            "a_manifest_with_an_unknown_field_stops_only_itself",
            a_manifest_with_an_unknown_field_stops_only_itself,
        )
        .on(&[Minor::V3_6])
        .gate(&[Minor::V3_6]),
        Case::new(
            "unknown_certificates_garbage_and_old_tls_are_refused",
            unknown_certificates_garbage_and_old_tls_are_refused,
        )
        .on(&[Minor::V3_6])
        .gate(&[Minor::V3_6]),
    ],
);

const LIMIT: Duration = Duration::from_secs(20);

/// One site with one voter: the quickest federation there is.
async fn small(sites: Arc<Sites>) -> Result<TestFederation> {
    sites.site("east")?.apply(FEDERATION, &sites.one_voter_each(&["east"]))?;
    sites.start_all().await?;
    sites.settled(&["east"]).await?;
    let writer = sites.start_writer().await?;
    Ok(TestFederation::with_writer(sites, writer))
}

async fn log_contains(site: &Site, words: &[&str]) -> Result<()> {
    let clock = Clock::start();
    loop {
        let log = std::fs::read_to_string(site.log())?;
        if log.lines().any(|line| words.iter().all(|word| line.contains(word))) {
            return Ok(());
        }
        if clock.elapsed() > LIMIT {
            bail!("no line with {words:?} in the log of {}:\n{log}", site.name);
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

fn a_manifest_with_an_unknown_field_stops_only_itself(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &["east", "west"], |sites| async move {
        let federation = small(sites).await?;
        let etcds = federation.etcds();
        let east = federation.site("east")?;

        east.apply("other", &manifest("other", &["east".to_owned()]).replace("clusters:", "clutsers:"))?;
        log_contains(east, &["clutsers", "clusters"]).await?;
        // The same for the manifest of the running federation: the effective spec stays.
        let broken = manifest(FEDERATION, &["east".to_owned()]).replace("spec:\n", "spec:\n  membres: 1\n");
        east.apply(FEDERATION, &broken)?;
        log_contains(east, &["membres", "members"]).await?;

        federation.writes().await?;
        assert_eq!(federation.etcds(), etcds);
        let (code, _) = socket::get(&east.socket(), &format!("/v1/federations/{NAMESPACE}/other")).await?;
        assert_ne!(code, 500);
        east.apply(FEDERATION, &federation.one_voter_each(&["east"]))?;
        federation.end(&["east"], 0..).await
    })
}

fn unknown_certificates_garbage_and_old_tls_are_refused(minor: Minor) -> Result<Outcome> {
    on_sites(minor, &["east", "west"], |sites| async move {
        let federation = small(sites).await?;
        let east = federation.site("east")?;
        let west = federation.site("west")?;
        let mesh = format!("{}:{MESH_PORT}", east.address);
        let client = format!("{}:{CLIENT_PORT}", east.address);
        let (tls12, tls13) = (&rustls::version::TLS12, &rustls::version::TLS13);
        let agent_roots = |site: &Site| anyhow::Ok(site.pki()?.root_path(quorate_link::pki::Root::Agent));

        // The other site of the mesh is accepted: the refusals below are compared with this.
        let known = west.pki()?.agent_pair();
        handshake(&mesh, tls13, &agent_roots(east)?, &known).await.context("a site of the mesh")?;

        // The same names, from another mesh.
        let external = tempfile::tempdir()?;
        let outsider = SitePki::init(external.path(), "west", TRUST_DOMAIN)?;
        let refused = handshake(&mesh, tls13, &agent_roots(east)?, &outsider.agent_pair()).await;
        assert!(refused.is_err(), "an agent of another mesh was let in: {refused:?}");

        // TLS 1.2, with certificates that are good.
        let refused = handshake(&mesh, tls12, &agent_roots(east)?, &known).await;
        assert!(refused.is_err(), "the mesh port speaks TLS 1.2: {refused:?}");
        let user = east.user_pair();
        let client_roots = east.pki()?.root_path(quorate_link::pki::Root::Client);
        handshake(&client, tls13, &client_roots, &user).await.context("a user of etcd")?;
        let refused = handshake(&client, tls12, &client_roots, &user).await;
        assert!(refused.is_err(), "etcd speaks TLS 1.2: {refused:?}");

        // Bytes that are no TLS at all.
        let mut stream = TcpStream::connect(&mesh).await?;
        stream.write_all(&[0xff; 4096]).await?;
        let mut rest = Vec::new();
        let end = tokio::time::timeout(LIMIT, stream.read_to_end(&mut rest)).await;
        assert!(end.is_ok(), "the connection with garbage stays open");

        // After all that the agent still works.
        handshake(&mesh, tls13, &agent_roots(east)?, &known)
            .await
            .context("a site of the mesh, afterwards")?;
        federation.end(&["east"], 0..).await
    })
}
