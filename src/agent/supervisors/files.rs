//! The files of a supervisor: its certificates, and the options of those that ran before.

use std::collections::BTreeMap;
use std::fs;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_core::controller::Supervised;
use quorate_core::id::{Slot, Uid};
use quorate_link::clock::Clock;
use quorate_link::options::{Certificates, FILE, Options};
use quorate_link::pki::{self, Leaf, Root, Scope};
use quorate_link::tls::provided::{Provided, supersede};

use super::Supervisors;
use super::bundles::Sources;
use crate::fault::Fault;

/// Interval of certificate checks for a slot: a large site has too many files to read them each time.
const POLL_INTERVAL_MS: u64 = 60_000;
/// Rule I9: valid for more than a day, or for a quarter of their lifetime if that is less.
const DAY: Duration = Duration::from_hours(24);

/// The names in the certificates of one member.
#[derive(Clone)]
pub struct Subject {
    /// The uid of its federation.
    pub uid: Uid,
    /// The name of its slot.
    pub slot: String,
    /// The hosts of its peer URLs.
    pub hosts: Vec<String>,
    /// Further hosts of its client port.
    pub client_hosts: Vec<String>,
    /// The addresses of its client port.
    pub client_addresses: Vec<IpAddr>,
    /// The certificates of its client port, if another tool provides them.
    pub provided: Option<Arc<Provided>>,
}

impl Subject {
    /// Creates missing certificates, renews those that are due, and writes the bundles; returns the sites whose peer
    /// roots these contain. etcd reads leaf certificates at each handshake, but roots only once, at its start.
    pub fn ensure(
        &self,
        files: &Certificates,
        sources: Sources<'_>,
        supervisors: &Supervisors,
    ) -> Result<Vec<String>, Fault> {
        let Subject { uid, slot, hosts, client_hosts, client_addresses, provided } = self.clone();
        let scope = Scope::of(&supervisors.federation, uid);
        let (pki, uid) = (sources.pki.scoped(scope), uid.to_string());
        let names = hosts.iter().cloned().chain(client_hosts).chain(["localhost".to_owned()]).collect();
        let leaves = [
            (Leaf::MemberApi { uid: uid.clone(), slot: slot.clone() }, files.api()),
            (Leaf::PeerServer { uid: uid.clone(), hosts }, files.peer()),
            (Leaf::PeerClient { uid, slot }, files.peer_client()),
        ];
        let fault = |error: pki::Error| Fault::from_error(&error);
        let further = provided.as_ref().map_or("", |provided| &provided.client_roots);
        supersede(files, further).map_err(|error| Fault::from_error(&error))?;
        if let Some(provided) = &provided {
            let own = pki.roots().map_err(fault)?.client.unwrap_or_default();
            let own = scope.constrain(Root::Client, &own).map_err(fault)?;
            provided.write(files, &own).map_err(|error| Fault::from_error(&error))?;
        } else {
            let server = Leaf::EtcdServer { hosts: names, addresses: client_addresses };
            pki.ensure(&server, &files.client()).map_err(fault)?;
            Provided::remove(files).map_err(|error| Fault::from_error(&error))?;
        }
        let adopted = sources.external.active();
        for (leaf, pair) in leaves {
            if adopted && leaf.root() == Root::Peer {
                // Only the CA of the external etcd can issue and renew it.
                if !pair.cert.exists() {
                    let cert = pair.cert.display();
                    return Err(Fault::new(format!("{cert} is not certified by the external CA yet")));
                }
                continue;
            }
            pki.ensure(&leaf, &pair).map_err(fault)?;
        }
        let before = supervisors.bundles.written();
        let sites = supervisors.bundles.write(files, scope, sources, further).map_err(fault)?;
        if supervisors.bundles.written() != before {
            supervisors.facts_changed();
        }
        Ok(sites)
    }
}

/// Whether a certificate is valid for long enough (rule I9).
fn lasts(path: &Path) -> bool {
    let Ok(validity) = pki::validity(path) else { return false };
    let lifetime = validity.not_after.duration_since(validity.not_before).unwrap_or_default();
    let left = validity.not_after.duration_since(Clock::wall()).unwrap_or_default();
    validity.not_before <= Clock::wall() && left > DAY.min(lifetime / 4)
}

/// Whether the certificates of each slot are valid for long enough, as of the last minute.
pub struct ValidityCache {
    clock: Clock,
    seen: Mutex<BTreeMap<Slot, (u64, bool)>>,
}

impl Default for ValidityCache {
    fn default() -> Self {
        Self { clock: Clock::start(), seen: Mutex::default() }
    }
}

impl ValidityCache {
    /// Checks the files of a slot in this folder, at most once a minute.
    pub fn good(&self, slot: &Slot, folder: &Path) -> bool {
        let now = self.clock.now_ms();
        let mut seen = self.seen.lock();
        match seen.get(slot) {
            Some((at, good)) if now.saturating_sub(*at) < POLL_INTERVAL_MS => *good,
            _ => {
                let files = Certificates::in_folder(folder);
                let good = [files.client_cert, files.peer_cert, files.peer_client_cert]
                    .iter()
                    .all(|path| lasts(path));
                seen.insert(slot.clone(), (now, good));
                good
            }
        }
    }
}

/// The slots that were supervised before, from their volumes.
pub(crate) fn found(members: &Path) -> Vec<Supervised> {
    let Ok(entries) = fs::read_dir(members) else { return Vec::new() };
    let options = entries.flatten().filter_map(|entry| Options::load(&entry.path().join(FILE)).ok());
    options.map(|Options { uid, slot, .. }| Supervised { uid, slot }).collect()
}
