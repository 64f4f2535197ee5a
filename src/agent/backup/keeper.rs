//! A standby replica keeps copies of the backups that the active agent makes: a federation in a single Kubernetes
//! cluster has no other site for them (docs/design/backup.md). They are there when the replica becomes active.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_api::config::SiteConfig;
use quorate_core::backup::{Assignment, BackupJob, Depth};
use quorate_core::id::{Epoch, FederationKey, FileId, Uid};
use quorate_link::shutdown::Shutdown;

use super::leftovers;
use super::vault::{self, LocalBackups};
use crate::peers::Offer;
use crate::ports::Fault;

/// The local backup stores of all federations with copies here. Only the active agent may call it: a standby replica
/// has no record to judge others by.
pub struct StandbyBackups {
    config: Arc<SiteConfig>,
    program: PathBuf,
    /// Each with the signal that ends its audits.
    federations: Mutex<BTreeMap<FederationKey, (LocalBackups, Shutdown)>>,
    shutdown: Shutdown,
}

impl StandbyBackups {
    /// Works until `shutdown` is signalled.
    pub fn new(config: Arc<SiteConfig>, program: PathBuf, shutdown: Shutdown) -> Self {
        Self { config, program, federations: Mutex::default(), shutdown }
    }

    /// The backup store of a federation, for the uid that the active agent sends for.
    pub(crate) fn local_backups(&self, federation: &FederationKey, uid: Uid, epoch: Epoch) -> LocalBackups {
        let new = || {
            let (local_backups, shutdown) =
                (LocalBackups::of(&self.config, federation, self.program.clone()), self.shutdown.child());
            let maintained = local_backups.clone();
            shutdown.spawn_until(async move { maintained.maintain().await });
            (local_backups, shutdown)
        };
        let local_backups = self.federations.lock().entry(federation.clone()).or_insert_with(new).0.clone();
        let assignment = Assignment { uid: Some(uid), bound: true, epoch, ..Assignment::default() };
        local_backups.assign(BackupJob { assignment, ..BackupJob::default() });
        local_backups
    }

    /// Answers an offer of the active agent with the files that are missing here now.
    pub(crate) async fn offered(
        &self,
        federation: &FederationKey,
        uid: Uid,
        epoch: Epoch,
        offer: &Offer,
    ) -> Result<Vec<FileId>, Fault> {
        let root = vault::root(&self.config);
        if offer.remove {
            return leftovers::remove(&root, federation, uid).await.map(|()| Vec::new());
        }
        if offer.deleted {
            self.federations.lock().remove(federation).iter().for_each(|(_, shutdown)| shutdown.start());
            return leftovers::label_all(&vault::folder(&root, federation)).await.map(|_| Vec::new());
        }
        let local_backups = self.local_backups(federation, uid, epoch);
        local_backups.limit(offer.most);
        local_backups.scan(Depth::Modified).await?;
        local_backups
            .evictions()
            .iter()
            .for_each(|text| tracing::info!(event = crate::federation::EVICTED, "{text}"));
        local_backups.lacks(&offer.files, None)
    }
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr, SocketAddr};
    use std::time::Duration;

    use quorate_api::config::parse;
    use quorate_core::id::{BootId, ObjectName, Revision};
    use quorate_link::backup::journal::folder;
    use quorate_link::clock::Clock;
    use quorate_link::identity::Identity;
    use quorate_link::pki::{Leaf, SitePki};
    use quorate_link::store::Store;
    use quorate_link::tls::{Source, TlsStore, Trust};
    use quorate_link::transport::dial;

    use super::super::vault::tests::{UID, copy, open};
    use super::*;
    use crate::metrics::Metrics;
    use crate::peers::{FederationPeers, Mesh, Setup};
    use crate::ports::Sender;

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
        crate::run_standby(&config, "/bin/false".as_ref(), &shutdown).await.unwrap();

        let key = FederationKey {
            namespace: ObjectName::new("etcd").unwrap(),
            name: ObjectName::new("main").unwrap(),
        };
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
        let root = vault::root(&config);
        std::fs::remove_file(vault::folder(&root, &key).join(folder(&entry.federation)).join(&segment.key))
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
}
