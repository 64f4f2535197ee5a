use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use quorate_api::config::{SiteConfig, parse};
use quorate_backup::journal::folder;
use quorate_backup::store::Store;
use quorate_core::controller::Sender;
use quorate_core::id::{BootId, Epoch, FederationKey, FileId, ObjectName, Revision};
use quorate_link::clock::Clock;
use quorate_link::identity::Identity;
use quorate_link::pki::{Leaf, SitePki};
use quorate_link::shutdown::Shutdown;
use quorate_link::tls::{Source, TlsStore, Trust};
use quorate_link::transport::dial;

use crate::local_backups::tests::{UID, copy, open};
use crate::local_backups::{self, LocalBackups, Offer, leftovers};
use crate::metrics::Metrics;
use crate::peers::{FederationPeers, Mesh, Setup};

/// A replica of a site, with its own state folder and address.
fn replica(state: &std::path::Path, site: &str) -> Arc<SiteConfig> {
    let [a, b, c, _] = rand::random::<[u8; 4]>();
    let (address, state) = (IpAddr::from(Ipv4Addr::new(127, a.max(1), b, c.max(1))), state.display());
    let mesh = "6f0c8d1e-0000-4000-8000-000000000001";
    Arc::new(
        parse(&format!(
            "site: {site}\ntrustDomain: t.test\nmesh: {mesh}\naddress: {address}\nstateDir: {state}\n"
        ))
        .unwrap(),
    )
}

#[tokio::test]
async fn a_standby_keeps_what_the_active_agent_of_its_site_sends_and_accepts_no_other() {
    let state = tempfile::tempdir().unwrap();
    let [east, west] = ["east", "west"].map(|site| {
        let folder = state.path().join(site);
        let pki = SitePki::init(&folder, site, "t.test").unwrap();
        pki.ensure(&Leaf::Agent, &pki.agent_pair()).unwrap();
        (folder, pki)
    });
    east.1.trust().write("west", &west.1.roots().unwrap()).unwrap();
    west.1.trust().write("east", &east.1.roots().unwrap()).unwrap();
    let (config, shutdown) = (replica(&east.0, "east"), Shutdown::new());
    super::run_standby(&config, "/bin/false".as_ref(), &shutdown).await.unwrap();

    let key =
        FederationKey { namespace: ObjectName::new("etcd").unwrap(), name: ObjectName::new("main").unwrap() };
    let call = |pki: &SitePki| {
        let (trust_domain, leaf, trust) = ("t.test".into(), pki.agent_pair(), Trust::Folder(pki.trust()));
        let tls = TlsStore::load(Source { trust_domain, leaf, trust }).unwrap();
        let address = SocketAddr::new(config.address, config.ports.agent).to_string();
        let channel = dial::connect(&address, &tls, Identity::agent("east")).unwrap();
        let setup = Setup {
            site: pki.site().parse().unwrap(),
            mesh: config.mesh.clone(),
            peers: Vec::new(),
            from: Vec::new(),
            boot: BootId(1),
            tls,
            pki: pki.clone(),
            memory: state.path().join("peers.json"),
            clock: Clock::start(),
        };
        (FederationPeers::new(Mesh::new(setup, Metrics::shared()).unwrap(), key.clone()), channel)
    };
    let (entry, bytes) = copy().await;
    let saved = Store::open(&state.path().join("saved").to_string_lossy()).unwrap();
    let segment = entry.segment.as_ref().unwrap();
    let place = state.path().join("saved").join(folder(&entry.federation)).join(&segment.key);
    std::fs::create_dir_all(place.parent().unwrap()).unwrap();
    std::fs::write(place, bytes).unwrap();

    let offer = Offer { files: vec![FileId(1)], most: 1 << 20, ..Offer::default() };
    let from = Sender { uid: Some(UID), epoch: Epoch(1) };
    let (outsider, channel) = call(&west.1);
    let refused = outsider.lacks(&channel, from, &offer).await.unwrap_err().to_string();
    assert!(refused.contains("CertificateUnknown"), "{refused}");
    let (active, channel) = call(&east.1);
    assert_eq!(active.lacks(&channel, from, &offer).await.unwrap(), offer.files);
    active.send_file(&channel, from, &entry, saved.clone()).await.unwrap();
    assert_eq!(active.lacks(&channel, from, &offer).await.unwrap(), []);
    // A file that is deleted there is asked for again.
    let root = local_backups::root(&config);
    std::fs::remove_file(
        local_backups::folder(&root, &key).join(folder(&entry.federation)).join(&segment.key),
    )
    .unwrap();
    assert_eq!(active.lacks(&channel, from, &offer).await.unwrap(), offer.files);
    active.send_file(&channel, from, &entry, saved).await.unwrap();
    active.lacks(&channel, from, &Offer { deleted: true, ..Offer::default() }).await.unwrap();
    assert!(leftovers::list(&root, true, |_, _| true).await.unwrap()[0].backups.deleted_at.is_some());
    assert_eq!(shutdown.finish(Duration::from_secs(5)).await, 0);

    // It becomes the active agent.
    let local_backups = LocalBackups::of(&config, &key, "/bin/false".into());
    open(&local_backups, UID).await;
    assert_eq!(local_backups.copies().last, Revision(5));
}
