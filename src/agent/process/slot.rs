//! One slot: its certificates and `member.json`, and its supervisor process.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorate_api::config::SiteConfig;
use quorate_core::controller::Supervised;
use quorate_core::id::Slot;
use quorate_link::options::{self, Certificates, Options};
use quorate_link::{durable, host};
use tokio::sync::watch;

use super::{Address, RuntimeState, child};
use crate::fault::Fault;
use crate::supervisors::bundles::Sources;
use crate::supervisors::files::Subject;

/// Delays before a supervisor is started again: short at first, since it may have been killed by mistake.
const RESTART: [Duration; 5] = [
    Duration::from_millis(200),
    Duration::from_millis(500),
    Duration::from_secs(1),
    Duration::from_secs(3),
    RESTART_MAX,
];
/// A supervisor that ran for this long did not fail at its start.
const SETTLED_MS: u64 = 30_000;
const RESTART_MAX: Duration = Duration::from_secs(10);
/// Interval of certificate checks; leaf certificates are renewed at two thirds of their ninety days.
const RENEW_INTERVAL: Duration = Duration::from_mins(30);

/// Creates the certificates and `member.json`.
pub(super) async fn prepared(shared: &Arc<RuntimeState>, wanted: &Supervised) -> Result<(), Fault> {
    let (shared, wanted) = (Arc::clone(shared), wanted.clone());
    // Reads and writes files, so it runs on a blocking thread.
    let made = tokio::task::spawn_blocking(move || prepare(&shared, &wanted)).await;
    made.map_err(|error| Fault::from_error(&error))?
}

/// The folder with etcd's programs.
pub(super) fn etcd_dir(site: &SiteConfig) -> PathBuf {
    site.etcd_dir.clone().unwrap_or_else(on_path)
}

fn prepare(shared: &RuntimeState, wanted: &Supervised) -> Result<(), Fault> {
    let volume = shared.volume(&wanted.slot);
    durable::create_folder(&volume).map_err(|error| Fault::from_error(&error))?;
    let address = shared.address(&wanted.slot)?;
    let files = Certificates::in_folder(&volume.join("pki"));
    let subject = Subject {
        uid: wanted.uid,
        slot: wanted.slot.name(&shared.federation.name).to_string(),
        hosts: address.hosts(),
        client_hosts: Vec::new(),
        client_addresses: vec![address.bind],
        provided: None,
    };
    let sites = shared.shared();
    let sources = Sources { pki: &shared.pki, external: &shared.external, shared: sites.as_deref() };
    shared.trusting(&subject.ensure(&files, sources, &shared.supervisors)?);
    let Address { ordinal: _, bind, ports, peer_url, also: _ } = address;
    let site = &shared.site;
    let slot_name = wanted.slot.name(&shared.federation.name);
    let member = Options {
        format: options::FORMAT.to_owned(),
        federation: shared.federation.clone(),
        uid: wanted.uid,
        slot: wanted.slot.clone(),
        outside_mark: crate::store::mark_path(&shared.folder, &slot_name),
        etcd_dir: etcd_dir(site),
        bind,
        ports,
        peer_url,
        client_urls: vec![format!("https://{}", SocketAddr::new(bind, ports.client))],
        certificates: files,
        external_peers: shared.external.active(),
        trust_domain: site.trust_domain.clone(),
        log_level: site.log_level.clone(),
        volume: volume.clone(),
    };
    let mut text = serde_json::to_vec_pretty(&member).map_err(|error| Fault::from_error(&error))?;
    text.push(b'\n');
    let path = volume.join(options::FILE);
    durable::write_file(&path, &text, durable::PRIVATE).map_err(|error| Fault::from_error(&error))?;
    let process = shared.processes.lock().get(&wanted.slot).copied();
    if let Some(process) = process.filter(|process| process.is_running()) {
        child::remember(&volume, process);
    }
    Ok(())
}

/// The first folder on PATH with an etcd.
fn on_path() -> PathBuf {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let found = std::env::split_paths(&path).find(|folder| folder.join("etcd").is_file());
    found.unwrap_or_else(|| PathBuf::from("/usr/local/bin"))
}

/// The address of a slot's member API.
pub(super) fn member_api(shared: &RuntimeState, slot: &Slot) -> Result<String, Fault> {
    let Address { bind, ports, .. } = shared.address(slot)?;
    Ok(SocketAddr::new(bind, ports.member).to_string())
}

/// Checks that the ports for the supervisor of a slot are free.
fn free(shared: &RuntimeState, wanted: &Supervised) -> Result<(), Fault> {
    let Address { bind, ports, .. } = shared.address(&wanted.slot)?;
    for port in [ports.member, ports.http] {
        host::listens(SocketAddr::new(bind, port)).map_err(Fault::host)?;
    }
    Ok(())
}

/// Keeps the supervisor of a slot running and its reports coming, until dropped. `asked` has the requests for a
/// renewal since before its files were written.
pub(super) async fn keep(shared: Arc<RuntimeState>, wanted: Supervised, mut asked: watch::Receiver<u64>) {
    let volume = shared.volume(&wanted.slot);
    let mut failures = 0_usize;
    loop {
        let began = shared.clock.now_ms();
        let running = match child::adopt(&volume) {
            Some(running) => {
                tracing::info!(slot = %wanted.slot, "supervisor adopted");
                Ok(running)
            }
            // The files on the volume may have been deleted together with the supervisor.
            None => match prepared(&shared, &wanted).await.and_then(|()| free(&shared, &wanted)) {
                Ok(()) => child::start(&shared.executable, &volume).map_err(|error| {
                    let what = format!("cannot start a supervisor in {}", volume.display());
                    Fault::host(host::refused(what, &error))
                }),
                // The ports may be in use by a supervisor of this volume that this agent did not start.
                Err(fault) => child::working(&volume).ok_or(fault),
            },
        };
        match running {
            Ok(mut running) => {
                shared.started(&wanted.slot, running.identity());
                tokio::select! {
                    () = running.ended() => {}
                    () = follow(&shared, &wanted, &mut asked) => {}
                }
                shared.supervisors.report(&wanted.slot, None);
                tracing::warn!(slot = %wanted.slot, "the supervisor ended; restarting it");
            }
            Err(fault) => shared.supervisors.blocked(&wanted.slot, fault),
        }
        shared.metrics.restarted();
        if shared.clock.now_ms().saturating_sub(began) > SETTLED_MS {
            failures = 0;
        }
        let wait = RESTART.get(failures.min(RESTART.len() - 1)).copied().unwrap_or(RESTART_MAX);
        failures += 1;
        tokio::time::sleep(wait).await;
    }
}

/// Follows the reports and renews certificates; never ends by itself.
async fn follow(shared: &Arc<RuntimeState>, wanted: &Supervised, asked: &mut watch::Receiver<u64>) {
    let renewals = async {
        loop {
            // Never fails: `shared` holds the sender. Without a request the check runs after `RENEW_INTERVAL`.
            let _ = tokio::time::timeout(RENEW_INTERVAL, asked.changed()).await;
            if let Err(error) = prepared(shared, wanted).await {
                tracing::warn!(%error, "certificates of a member cannot be renewed");
            }
        }
    };
    let reports = shared.supervisors.follow(wanted, || member_api(shared, &wanted.slot));
    futures::future::join(renewals, reports).await;
}
