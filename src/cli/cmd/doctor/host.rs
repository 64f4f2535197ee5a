//! Checks on this machine that need no agent: disk, certificates, etcd programs, and whether peer ports are reachable.

mod port;

use std::io::{self, Write as _};
use std::net::Ipv4Addr;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use quorate_api::config::SiteConfig;
use quorate_api::routes::{Routes, permits};
use quorate_core::doctor::{Binary, Disk, File, Host, PeerPort, PortFault};
use quorate_core::id::{ObjectName, PeerUrl};
use quorate_core::report::FederationReport;
use quorate_link::causes::chain;
use quorate_link::clock::{Clock, seconds};
use quorate_link::etcd::peer_port;
use quorate_link::options::{self, Options};
use quorate_link::pki::{self, Pair};
use quorate_link::tls::EtcdTls;
use quorate_link::transport::way::{Permits, Way};

/// The agent's default folder for etcd programs.
const ETCD_DIR: &str = "/usr/local/bin";
/// Number of synced writes; their median is reported.
const WRITES: usize = 9;
const PROBE: Duration = Duration::from_secs(3);

pub(super) async fn collect(
    config: Option<&SiteConfig>,
    state_dir: &Path,
    federations: &[FederationReport],
) -> Host {
    let etcd_dir = config.and_then(|config| config.etcd_dir.clone()).or_else(|| known_etcd_dir(state_dir));
    let etcd_dir = etcd_dir.unwrap_or_else(|| ETCD_DIR.into());
    let (fsync_us, unwritable) = match fsync(state_dir) {
        Ok(times) => (times, None),
        Err(error) => (Vec::new(), Some(error.to_string())),
    };
    let in_pod = config.is_some_and(|config| config.kubernetes.is_some());
    let mut peer_ports = Vec::new();
    // Only pods of members resolve the names of members at other sites. The agent's own probes are in its view.
    for report in federations.iter().filter(|_| !in_pod) {
        peer_ports.extend(probe(config, state_dir, report).await);
    }
    Host {
        state_dir: state_dir.to_owned(),
        in_pod,
        disk: disk(state_dir),
        fsync_us,
        unwritable,
        etcds: etcds(&etcd_dir).await,
        etcd_dir: Some(etcd_dir),
        certificates: certificates(state_dir),
        peer_ports,
    }
}

/// The folder that the supervisors on this machine use, in case there is no configuration.
fn known_etcd_dir(state_dir: &Path) -> Option<PathBuf> {
    let members = find(&state_dir.join("federations"), &|path| path.ends_with("member.json"));
    let text = std::fs::read_to_string(members.first()?).ok()?;
    let member: serde_json::Value = serde_json::from_str(&text).ok()?;
    Some(PathBuf::from(member.get("etcdDir").or_else(|| member.get("etcd_dir"))?.as_str()?))
}

fn disk(folder: &Path) -> Option<Disk> {
    let stat = rustix::fs::statvfs(folder).ok()?;
    Some(Disk {
        total: stat.f_blocks * stat.f_frsize,
        free: stat.f_bavail * stat.f_frsize,
        free_inodes: quorate_link::host::free_inodes(folder),
    })
}

/// Times of small synced writes, sorted, microseconds.
fn fsync(folder: &Path) -> io::Result<Vec<u64>> {
    let path = folder.join(format!(".doctor.{}.tmp", std::process::id()));
    let mut file = std::fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path)?;
    // Removed immediately: the open file needs no name, and nothing is left behind.
    std::fs::remove_file(&path)?;
    let mut times = Vec::new();
    for _ in 0..WRITES {
        let clock = Clock::start();
        file.write_all(&[0; 2048])?;
        file.sync_data()?;
        times.push(u64::try_from(clock.elapsed().as_micros()).unwrap_or(u64::MAX));
    }
    times.sort_unstable();
    Ok(times)
}

/// Finds `<folder>/etcd` and `<folder>/etcd-<minor>/etcd`, the paths that supervisors use, and their versions.
async fn etcds(folder: &Path) -> Vec<Binary> {
    let mut paths = vec![folder.join("etcd")];
    if let Ok(entries) = std::fs::read_dir(folder) {
        let minors =
            entries.flatten().filter(|entry| entry.file_name().to_string_lossy().starts_with("etcd-"));
        paths.extend(minors.map(|entry| entry.path().join("etcd")));
    }
    paths.retain(|path| path.is_file());
    paths.sort();
    let mut found = Vec::new();
    for path in paths {
        let run =
            tokio::process::Command::new(&path).arg("--version").env_clear().kill_on_drop(true).output();
        let output = tokio::time::timeout(PROBE, run).await;
        let text = output
            .ok()
            .and_then(Result::ok)
            .map(|output| String::from_utf8_lossy(&output.stdout).into_owned());
        let version =
            text.as_deref().unwrap_or_default().lines().find_map(|line| line.strip_prefix("etcd Version:"));
        found.push(Binary { path, version: version.map(|version| version.trim().to_owned()) });
    }
    found
}

/// All certificates below the state folder. Keys are not opened.
fn certificates(state_dir: &Path) -> Vec<File> {
    let is_certificate = |path: &Path| path.extension().is_some_and(|end| end == "crt");
    let mut paths = find(&state_dir.join("pki"), &is_certificate);
    paths.extend(find(&state_dir.join("federations"), &is_certificate));
    paths.retain(|path| !path.components().any(|part| part.as_os_str() == "archive"));
    let file = |path: PathBuf| {
        let root = path.file_stem().is_some_and(|name| {
            let name = name.to_string_lossy();
            name.ends_with("-ca") || name.ends_with("-roots")
        }) || path.components().any(|part| part.as_os_str() == "trust");
        match pki::validity(&path) {
            Ok(validity) => {
                let (begins, ends) = (seconds(validity.not_before), seconds(validity.not_after));
                File { path, root, begins, ends, problem: None }
            }
            Err(error) => File { root, problem: Some(error.to_string()), path, ..File::default() },
        }
    };
    paths.into_iter().map(file).collect()
}

/// All files below `folder` that match `wanted`, except those in data directories.
pub(in crate::cmd) fn find(folder: &Path, wanted: &dyn Fn(&Path) -> bool) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let Ok(entries) = std::fs::read_dir(folder) else { return found };
    let mut entries: Vec<_> = entries.flatten().collect();
    entries.sort_by_key(std::fs::DirEntry::file_name);
    for entry in entries {
        let path = entry.path();
        match entry.file_type() {
            Ok(kind) if kind.is_dir() && entry.file_name() != "data" => found.extend(find(&path, wanted)),
            Ok(kind) if kind.is_file() && wanted(&path) => found.push(path),
            Ok(_) | Err(_) => {}
        }
    }
    found
}

/// Probes every peer port like the agent: on the same way, and with its certificate.
async fn probe(config: Option<&SiteConfig>, state_dir: &Path, report: &FederationReport) -> Vec<PeerPort> {
    let FederationReport { status, view, .. } = report;
    let folder = state_dir.join("federations").join(format!("{}.{}", status.namespace, status.name));
    let pair = Pair::at(&folder.join("pki"), "probe");
    let Some(view) = view.as_ref().filter(|_| pair.cert.exists()) else { return Vec::new() };
    let members = view.members.iter().filter_map(|m| Some((m.site()?.to_string(), m.peer_url.to_string())));
    let others = view.sites.iter().filter(|site| site.name != view.me);
    let published = others.flat_map(|site| site.observation.iter().flat_map(|seen| &seen.endpoints));
    let routes = ObjectName::new(&status.name).map_or_default(|name| Routes::new(&name, &[], published));
    let networks = config.map_or_default(|site| site.peer_cidrs.clone());
    let own = config.map_or_else(|| Ipv4Addr::UNSPECIFIED.into(), |site| site.address);
    let permitted: Permits = Arc::new(move |ip| permits(&networks, own, ip));
    let local = find(&folder, &|path| path.ends_with(options::FILE));
    let local: Vec<_> = local.iter().filter_map(|file| Options::load(file).ok()).collect();
    let probes = members.map(|(site, url)| {
        let peer_url = PeerUrl(url.as_str().into());
        let here = local.iter().find(|member| member.peer_url == peer_url);
        let addresses = here.map(|member| vec![member.address(member.ports.peer).to_string()]);
        let way = Way::to(
            &peer_url,
            addresses.or_else(|| routes.to(&peer_url)).unwrap_or_default(),
            Arc::clone(&permitted),
        );
        let roots = state_dir.join("pki/trust").join(&site).join("peer.crt");
        let pair = pair.clone();
        async move {
            let tls = EtcdTls::load(roots, pair).map_err(|error| chain(&error));
            let port = tls.and_then(|tls| peer_port::PeerPort::new(&url, tls).map_err(|error| chain(&error)));
            let result = match port {
                Ok(port) => port::examine(port, way, &url).await,
                Err(problem) => Err((problem, PortFault::Certificate)),
            };
            let rtt_us = result.as_ref().ok().map(|rtt| u64::try_from(rtt.as_micros()).unwrap_or(u64::MAX));
            let (problem, fault) = result.err().unzip();
            PeerPort { site, url, rtt_us, problem, fault }
        }
    });
    futures::future::join_all(probes).await
}

#[cfg(test)]
mod tests {
    use quorate_core::doctor::{Facts, Severity, examine};
    use serde_json::json;

    use super::*;
    use crate::cmd::status::tests::fixture;

    /// The pod has 64 MiB of memory as its state folder, and no etcd.
    #[tokio::test]
    async fn the_pod_of_an_agent_needs_neither_the_disk_nor_the_etcd_of_a_member() {
        let folder = tempfile::tempdir().unwrap();
        let machine = format!(
            "site: east\ntrustDomain: t.test\nmesh: 6f0c8d1e-0000-4000-8000-000000000001\naddress: 10.0.0.1\n\
             stateDir: {0}\netcdDir: {0}\n",
            folder.path().display()
        );
        let pod = format!("{machine}kubernetes: {{namespace: q, image: q, etcdImages: {{\"3.6\": e}}}}\n");
        let spec = json!({"clusters": [{"name": "east"}]});
        let report = FederationReport {
            status: fixture(|_| {}),
            view: None,
            desired: None,
            earlier: Vec::new(),
            effective: Some(Arc::new(serde_json::from_value(spec).unwrap())),
            own_digest: None,
            own: None,
            file: None,
        };
        let errors = async |config: &str| {
            let config = quorate_api::config::parse(config).unwrap();
            let mut host = collect(Some(&config), folder.path(), std::slice::from_ref(&report)).await;
            (host.disk, host.fsync_us) =
                (Some(Disk { total: 64 << 20, free: 60 << 20, free_inodes: None }), Vec::new());
            let agent = Ok(quorate_core::report::SiteReport::default());
            let facts = Facts { now: Clock::unix_seconds(), agent, host, federations: vec![report.clone()] };
            let errors = examine(&facts).into_iter().filter(|f| f.severity == Severity::Error);
            errors.map(|finding| finding.check).collect::<Vec<_>>()
        };
        assert_eq!(errors(&machine).await, ["disk", "etcd"]);
        assert_eq!(errors(&pod).await, [""; 0]);
    }

    #[tokio::test]
    async fn a_machine_is_examined_without_leaving_a_trace() {
        let folder = tempfile::tempdir().unwrap();
        let site = pki::SitePki::init(folder.path(), "east", "quorate.test").unwrap();
        let broken = site.folder().join("broken.crt");
        std::fs::write(&broken, "no certificate").unwrap();
        let host = collect(None, folder.path(), &[]).await;
        assert_eq!((host.fsync_us.len(), host.unwritable), (WRITES, None));
        assert!(host.disk.is_some_and(|disk| disk.total >= disk.free && disk.free > 0));
        let roots = host.certificates.iter().filter(|file| file.root).count();
        // The agent, peer and client root, each also in the list of trusted sites.
        assert_eq!(roots, 6, "{:?}", host.certificates);
        let bad: Vec<_> = host.certificates.iter().filter(|file| file.problem.is_some()).collect();
        assert_eq!(bad.len(), 1);
        assert_eq!(bad[0].path, broken);
        let left: Vec<_> =
            std::fs::read_dir(folder.path()).unwrap().map(|e| e.unwrap().file_name()).collect();
        assert_eq!(left, ["pki"]);
        let missing = collect(None, &folder.path().join("none"), &[]).await;
        assert!(missing.unwritable.is_some() && missing.disk.is_none());
    }
}
