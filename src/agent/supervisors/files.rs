//! The files of a supervisor: its configuration `member.json`, and its certificates. The member crate defines the same
//! format; a test here compares both.

use std::collections::BTreeMap;
use std::fs;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use quorate_api::config::MemberPorts;
use quorate_core::id::{FederationKey, PeerUrl, SiteName, Slot, Uid};
use quorate_link::clock::Clock;
use quorate_link::durable;
use quorate_link::pki::{self, ForeignPeers, Leaf, Pair, Root, SitePki};
use serde::{Deserialize, Serialize};

use crate::ports::{Fault, Supervised};

/// Interval of certificate checks for a slot: a large site has too many files to read them each time.
const LOOK_MS: u64 = 60_000;
/// Rule I9: valid for more than a day, or for a quarter of their lifetime if that is less.
const DAY: Duration = Duration::from_hours(24);

pub(crate) const FORMAT: &str = "quorate.member/1";
pub(crate) const FILE: &str = "member.json";

/// The files of one member below `<volume>/pki`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Certificates {
    pub(crate) api_cert: PathBuf,
    pub(crate) api_key: PathBuf,
    pub(crate) agent_roots: PathBuf,
    pub(crate) client_cert: PathBuf,
    pub(crate) client_key: PathBuf,
    pub(crate) client_roots: PathBuf,
    pub(crate) peer_cert: PathBuf,
    pub(crate) peer_key: PathBuf,
    pub(crate) peer_client_cert: PathBuf,
    pub(crate) peer_client_key: PathBuf,
    pub(crate) peer_roots: PathBuf,
}

impl Certificates {
    pub(crate) fn in_folder(folder: &Path) -> Self {
        let file = |name: &str| folder.join(name);
        Self {
            api_cert: file("api.crt"),
            api_key: file("api.key"),
            agent_roots: file("agent-roots.crt"),
            client_cert: file("client.crt"),
            client_key: file("client.key"),
            client_roots: file("client-roots.crt"),
            peer_cert: file("peer.crt"),
            peer_key: file("peer.key"),
            peer_client_cert: file("peer-client.crt"),
            peer_client_key: file("peer-client.key"),
            peer_roots: file("peer-roots.crt"),
        }
    }
}

/// The names in the certificates of one member.
#[derive(Debug, Clone)]
pub(crate) struct Subject {
    pub(crate) uid: Uid,
    pub(crate) slot: String,
    /// The hosts of its peer URLs.
    pub(crate) hosts: Vec<String>,
    /// Further hosts of its client port.
    pub(crate) client_hosts: Vec<String>,
    /// The addresses of its client port.
    pub(crate) client_addresses: Vec<IpAddr>,
}

impl Certificates {
    /// Creates missing certificates, renews those that are due, and writes the bundles; returns the sites whose peer
    /// roots these contain. etcd reads leaf certificates at each handshake, but roots only once, at its start.
    /// Applications of the sites in `shared` are admitted; while these are unknown, the same ones as before.
    pub(crate) fn ensure(
        &self,
        pki: &SitePki,
        foreign: &ForeignPeers,
        subject: &Subject,
        shared: Option<&[SiteName]>,
    ) -> Result<Vec<String>, Fault> {
        let Subject { uid, slot, hosts, client_hosts, client_addresses } = subject.clone();
        let uid = uid.to_string();
        let names = hosts.iter().cloned().chain(client_hosts).chain(["localhost".to_owned()]).collect();
        let pair = |cert: &PathBuf, key: &PathBuf| Pair { cert: cert.clone(), key: key.clone() };
        let leaves = [
            (Leaf::MemberApi { uid: uid.clone(), slot: slot.clone() }, pair(&self.api_cert, &self.api_key)),
            (Leaf::PeerServer { uid: uid.clone(), hosts }, pair(&self.peer_cert, &self.peer_key)),
            (Leaf::PeerClient { uid, slot }, pair(&self.peer_client_cert, &self.peer_client_key)),
            (
                Leaf::EtcdServer { hosts: names, addresses: client_addresses },
                pair(&self.client_cert, &self.client_key),
            ),
        ];
        let fault = |error: pki::Error| Fault::from_error(&error);
        let adopted = foreign.active();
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
        let trust = pki.trust();
        let sites = trust.sites().map_err(fault)?;
        let clients = match shared {
            None if self.client_roots.exists() => None,
            shared => {
                let shared: Vec<&str> = shared.iter().copied().flatten().map(SiteName::as_str).collect();
                Some((&self.client_roots, pki.client_bundle(&sites, &shared).map_err(fault)?))
            }
        };
        let bundles = [
            (&self.agent_roots, trust.agent_bundle(&[pki.site()]).map_err(fault)?),
            (&self.peer_roots, foreign.peer_bundle(&sites).map_err(fault)?),
        ];
        for (path, text) in bundles.into_iter().chain(clients) {
            durable::write_file(path, text.as_bytes(), durable::PUBLIC)
                .map_err(|error| Fault::from_error(&error))?;
        }
        Ok(sites)
    }

    /// Whether etcd's certificates are valid for long enough (rule I9).
    fn last(&self) -> bool {
        [&self.client_cert, &self.peer_cert, &self.peer_client_cert].into_iter().all(|path| lasts(path))
    }
}

fn lasts(path: &Path) -> bool {
    let Ok(validity) = pki::validity(path) else { return false };
    let life = validity.not_after.duration_since(validity.not_before).unwrap_or_default();
    let left = validity.not_after.duration_since(Clock::wall()).unwrap_or_default();
    left > DAY.min(life / 4)
}

/// Whether the certificates of each slot are valid for long enough, as of the last minute.
pub(crate) struct Lasting {
    clock: Clock,
    seen: Mutex<BTreeMap<Slot, (u64, bool)>>,
}

impl Lasting {
    pub(crate) fn new() -> Self {
        Self { clock: Clock::start(), seen: Mutex::default() }
    }

    /// Checks the files of a slot in this folder, at most once a minute.
    pub(crate) fn good(&self, slot: &Slot, folder: &Path) -> bool {
        let now = self.clock.now_ms();
        let mut seen = self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        match seen.get(slot) {
            Some((at, good)) if now.saturating_sub(*at) < LOOK_MS => *good,
            _ => {
                let good = Certificates::in_folder(folder).last();
                seen.insert(slot.clone(), (now, good));
                good
            }
        }
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Member {
    pub(crate) format: String,
    pub(crate) federation: FederationKey,
    pub(crate) uid: Uid,
    pub(crate) slot: Slot,
    pub(crate) volume: PathBuf,
    pub(crate) etcd_dir: PathBuf,
    pub(crate) bind: IpAddr,
    pub(crate) ports: MemberPorts,
    pub(crate) peer_url: PeerUrl,
    pub(crate) client_urls: Vec<String>,
    pub(crate) certificates: Certificates,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) foreign_peers: bool,
    pub(crate) trust_domain: String,
    pub(crate) outside_mark: PathBuf,
    pub(crate) log_level: String,
}

/// The configuration of a supervisor, if it can be read.
pub(crate) fn read(path: &Path) -> Option<Member> {
    let member: Member = serde_json::from_slice(&fs::read(path).ok()?).ok()?;
    (member.format == FORMAT).then_some(member)
}

/// The slots that were supervised before, from their volumes.
pub(crate) fn found(members: &Path) -> Vec<Supervised> {
    let Ok(entries) = fs::read_dir(members) else { return Vec::new() };
    let read = |path: PathBuf| read(&path).map(|member| Supervised { uid: member.uid, slot: member.slot });
    entries.flatten().filter_map(|entry| read(entry.path().join(FILE))).collect()
}

#[cfg(test)]
mod tests {
    use quorate_core::federation::layout::default_zone;
    use quorate_core::id::ObjectName;

    use super::*;

    #[test]
    fn the_supervisor_reads_what_the_agent_writes() {
        let folder = tempfile::tempdir().unwrap();
        let name = |text| ObjectName::new(text).unwrap();
        let slot = Slot { site: SiteName::new("east").unwrap(), ordinal: 1, zone: default_zone() };
        let volume = folder.path().join("members/main-east-1");
        let member = Member {
            format: FORMAT.to_owned(),
            federation: FederationKey { namespace: name("etcd"), name: name("main") },
            uid: Uid(7),
            slot: slot.clone(),
            etcd_dir: PathBuf::from("/opt/etcd"),
            bind: "127.0.1.1".parse().unwrap(),
            ports: MemberPorts { member: 1, http: 2, client: 3, peer: 4, metrics: 5 },
            peer_url: PeerUrl("https://main-east-1.east.test:2390".into()),
            client_urls: vec!["https://127.0.1.1:2389".to_owned()],
            certificates: Certificates::in_folder(&volume.join("pki")),
            foreign_peers: true,
            trust_domain: "t.test".to_owned(),
            outside_mark: folder.path().join("highwater/main-east-1.json"),
            log_level: "info".to_owned(),
            volume: volume.clone(),
        };
        fs::create_dir_all(&volume).unwrap();
        let path = volume.join(FILE);
        fs::write(&path, serde_json::to_vec(&member).unwrap()).unwrap();
        let options = quorate_member::Options::load(&path).unwrap();
        assert_eq!((options.slot_name().as_str(), options.ports.peer), ("main-east-1", 4));
        assert_eq!(
            options.certificates,
            quorate_member::options::Certificates::in_folder(&volume.join("pki"))
        );
        assert_eq!(serde_json::to_value(&options).unwrap(), serde_json::to_value(&member).unwrap());
        let wanted = Supervised { uid: Uid(7), slot };
        assert_eq!(found(&folder.path().join("members")), [wanted]);
    }
}
