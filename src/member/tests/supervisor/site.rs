//! A site with certificates, supervisors as processes, and the requests of an agent.

use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use quorate_api::document::format;
use quorate_api::member::member_client::MemberClient;
use quorate_api::member::{FenceRequest, GrantRequest, HelloRequest, Report, StopRequest, VouchRequest};
use quorate_core::federation::member::{
    EtcdOptions, Grant, GrantKind, IncarnationState, Mark, MemberPorts, MemberReport, OutsideMark, Process,
};
use quorate_core::id::{
    ClusterId, Epoch, FederationKey, IncarnationId, MemberId, ObjectName, PeerUrl, SiteName, Slot, Uid,
    ZoneName,
};
use quorate_link::durable;
use quorate_link::etcd::EtcdClient;
use quorate_link::identity::Identity;
use quorate_link::options::{Certificates, FORMAT, Options};
use quorate_link::pki::{Leaf, Pair, Root, SitePki};
use quorate_link::tls::{EtcdTls, Source, TlsStore, Trust};
use quorate_link::transport::{self, Channel};
use quorate_member::volume::{GRANT, OUTSIDE_MARK};
use rustix::process::{Pid, Signal};
use tempfile::TempDir;

pub(crate) const DOMAIN: &str = "quorate.test";
const HOST: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
/// Generous: the machine may be busy with other tests.
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) struct Site {
    pub(crate) state: TempDir,
    pub(crate) pki: SitePki,
}

impl Site {
    pub(crate) fn new(name: &str) -> Self {
        let state = tempfile::tempdir().unwrap();
        let pki = SitePki::init(state.path(), name, DOMAIN).unwrap();
        Self { state, pki }
    }

    /// The certificates of this site's agent, which trusts the agent root of `other`.
    pub(crate) fn agent_store(&self, other: &Self) -> TlsStore {
        TlsStore::load(Source {
            trust_domain: DOMAIN.into(),
            leaf: self.pki.agent_pair(),
            trust: Trust::Site { site: other.pki.site().to_owned(), path: other.pki.root_path(Root::Agent) },
        })
        .unwrap()
    }
}

pub(crate) fn uid() -> Uid {
    Uid(0x6f0c_8d1e << 96 | 1)
}

/// One slot: its volume, its supervisor process, and the requests of an agent to it.
pub(crate) struct Member {
    pub(crate) options: Options,
    minor: &'static str,
    config: PathBuf,
    /// The program that runs as supervisor.
    pub(crate) program: PathBuf,
    /// How long clients get to move before a planned stop.
    pub(crate) hand_over_s: u8,
    process: Option<Child>,
    agent: TlsStore,
    etcd_tls: EtcdTls,
}

impl Member {
    pub(crate) fn new(site: &Site, ordinal: u32) -> Self {
        Self::of(site, ordinal, "3.6")
    }

    /// With a minor of etcd.
    pub(crate) fn of(site: &Site, ordinal: u32, minor: &'static str) -> Self {
        let name = ObjectName::new("main").unwrap();
        let slot = Slot {
            site: SiteName::new(site.pki.site()).unwrap(),
            ordinal,
            zone: ZoneName::new("a").unwrap(),
        };
        let slot_name = slot.name(&name).to_string();
        let folder = site.state.path().join("federations/etcd.main");
        let volume = folder.join("members").join(&slot_name);
        let certificates = Certificates::in_folder(&volume.join("pki"));
        let ports = MemberPorts {
            member: quorate_plain_etcd::free_port(),
            http: quorate_plain_etcd::free_port(),
            client: quorate_plain_etcd::free_port(),
            peer: quorate_plain_etcd::free_port(),
            metrics: quorate_plain_etcd::free_port(),
        };
        let uid_text = uid().to_string();
        for (leaf, pair) in [
            (Leaf::MemberApi { uid: uid_text.clone(), slot: slot_name.clone() }, certificates.api()),
            (
                Leaf::PeerServer { uid: uid_text.clone(), hosts: vec!["localhost".into()] },
                certificates.peer(),
            ),
            (Leaf::PeerClient { uid: uid_text, slot: slot_name.clone() }, certificates.peer_client()),
            (
                Leaf::EtcdServer { hosts: vec!["localhost".into()], addresses: vec![HOST] },
                certificates.client(),
            ),
        ] {
            site.pki.ensure(&leaf, &pair).unwrap();
        }
        let own = [site.pki.site()];
        fs::write(&certificates.agent_roots, site.pki.roots().unwrap().agent).unwrap();
        fs::write(&certificates.peer_roots, site.pki.trust().peer_bundle(&own).unwrap()).unwrap();
        fs::write(
            &certificates.client_roots,
            site.pki.server_bundle().unwrap() + &site.pki.roots().unwrap().agent,
        )
        .unwrap();
        let agent_leaf = Pair::at(&volume.join("pki"), "agent-etcd");
        site.pki.ensure(&Leaf::AgentEtcdClient, &agent_leaf).unwrap();
        let etcd_tls = EtcdTls::load(site.pki.root_path(Root::Client), agent_leaf).unwrap();

        let options = Options {
            format: FORMAT.into(),
            federation: FederationKey { namespace: ObjectName::new("etcd").unwrap(), name },
            uid: uid(),
            slot,
            etcd_dir: quorate_plain_etcd::programs(minor),
            bind: HOST,
            ports,
            peer_url: PeerUrl(format!("https://localhost:{}", ports.peer).into()),
            client_urls: vec![format!("https://localhost:{}", ports.client)],
            certificates,
            external_peers: false,
            trust_domain: DOMAIN.into(),
            outside_mark: folder.join("highwater").join(format!("{slot_name}.json")),
            log_level: "info".into(),
            volume: volume.clone(),
        };
        let config = volume.join("member.json");
        fs::write(&config, serde_json::to_vec_pretty(&options).unwrap()).unwrap();
        let program = std::env::current_exe().unwrap();
        Self {
            options,
            minor,
            config,
            program,
            hand_over_s: 0,
            process: None,
            agent: site.agent_store(site),
            etcd_tls,
        }
    }

    /// Starts the supervisor.
    pub(crate) fn start(&mut self) {
        assert!(self.process.is_none());
        let process = Command::new(&self.program)
            .arg("member")
            .arg(&self.config)
            .arg(self.hand_over_s.to_string())
            .stdin(Stdio::null())
            .spawn()
            .unwrap();
        self.process = Some(process);
    }

    /// Sends a signal to the supervisor and waits for its exit.
    pub(crate) fn end(&mut self, signal: Signal) -> std::process::ExitStatus {
        let mut process = self.process.take().unwrap();
        let pid = Pid::from_raw(process.id().cast_signed()).unwrap();
        rustix::process::kill_process(pid, signal).unwrap();
        process.wait().unwrap()
    }

    /// The arguments of each etcd that was started, according to its log.
    pub(crate) fn starts(&self) -> Vec<String> {
        let log = fs::read_to_string(self.options.volume.join("etcd.log")).unwrap();
        let lines = log.lines().filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok());
        let args = lines.filter(|line| line["msg"] == "Running: ").map(|line| line["args"].clone());
        args.map(|args| {
            let args: Vec<String> = serde_json::from_value(args).unwrap();
            args.iter().flat_map(|arg| [arg, " "]).collect()
        })
        .collect()
    }

    pub(crate) fn data(&self) -> PathBuf {
        self.options.volume.join("data")
    }

    pub(crate) fn identity(&self) -> Identity {
        Identity::member(uid().to_string(), self.options.slot.site.to_string(), self.options.slot_name())
    }

    pub(crate) fn channel(&self, store: &TlsStore) -> Channel {
        let address = self.options.address(self.options.ports.member).to_string();
        transport::connect(&address, store, self.identity()).unwrap()
    }

    pub(crate) fn api(&self) -> MemberClient<Channel> {
        MemberClient::new(self.channel(&self.agent))
    }

    pub(crate) async fn hello(&self) -> Option<MemberReport> {
        self.api().hello(HelloRequest {}).await.ok().map(|report| read(&report.into_inner()))
    }

    pub(crate) async fn grant(&self, grant: &Grant) -> Result<MemberReport, tonic::Status> {
        let body = serde_json::to_vec(grant).unwrap();
        let request = GrantRequest { format: GRANT.into(), body };
        self.api().grant(request).await.map(|report| read(&report.into_inner()))
    }

    pub(crate) async fn vouch(&self, id: IncarnationId, mark: Mark) -> Result<MemberReport, tonic::Status> {
        let (term, index) = (mark.term.0, mark.index.0);
        let request = VouchRequest { incarnation: id.to_string(), term, index };
        self.api().vouch(request).await.map(|report| read(&report.into_inner()))
    }

    pub(crate) async fn stop(&self, id: IncarnationId, archive: &str) -> Result<MemberReport, tonic::Status> {
        let request = StopRequest { incarnation: id.to_string(), archive: archive.into() };
        self.api().stop(request).await.map(|report| read(&report.into_inner()))
    }

    pub(crate) async fn fence(&self, id: IncarnationId) -> Result<MemberReport, tonic::Status> {
        let request = FenceRequest { incarnation: id.to_string(), reason: "a test".into() };
        self.api().fence(request).await.map(|report| read(&report.into_inner()))
    }

    /// Waits for a report that satisfies `wanted`.
    pub(crate) async fn until(&self, what: &str, wanted: impl Fn(&MemberReport) -> bool) -> MemberReport {
        let mut last = None;
        for _ in 0..WAIT_TIMEOUT.as_millis() / 50 {
            last = self.hello().await;
            if let Some(report) = last.as_ref().filter(|report| wanted(report)) {
                return report.clone();
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        let log = fs::read_to_string(self.options.volume.join("etcd.log")).unwrap_or_default();
        let from = log.len().saturating_sub(4000);
        panic!("not {what} in time: {last:?}\n{}", log.get(from..).unwrap_or_default());
    }

    pub(crate) async fn until_running(&self) -> MemberReport {
        self.until("running", |report| {
            report.process == Process::Running
                && report.incarnation.as_ref().is_some_and(|i| i.cluster.is_some())
        })
        .await
    }

    pub(crate) async fn etcd(&self) -> EtcdClient {
        EtcdClient::connect(&self.options.client_urls[0], &self.etcd_tls).await.unwrap()
    }

    /// Writes the mark outside the volume, as the agent does.
    pub(crate) fn outside(&self, incarnation: IncarnationId, state: IncarnationState, mark: Mark) {
        let mark = OutsideMark { incarnation, state, mark };
        durable::write(&self.options.outside_mark, OUTSIDE_MARK, &mark).unwrap();
    }

    fn grant_of(&self, kind: GrantKind, id: IncarnationId) -> Grant {
        let name = format!("{}-{}", self.options.slot_name(), id.short());
        let url = self.options.peer_url.clone();
        Grant {
            federation: self.options.federation.clone(),
            uid: uid(),
            epoch: Epoch(1),
            slot: self.options.slot.clone(),
            incarnation: id,
            kind,
            cluster: None,
            member: None,
            name: name.as_str().into(),
            peer_url: url.clone(),
            initial_cluster: vec![(name.into(), url)],
            mark: Mark::default(),
            settings: EtcdOptions {
                version: self.minor.into(),
                quota_bytes: 64 << 20,
                ..EtcdOptions::default()
            },
            restore: None,
        }
    }

    pub(crate) fn seed(&self, id: IncarnationId) -> Grant {
        self.grant_of(GrantKind::Seed, id)
    }

    pub(crate) fn resume(&self, id: IncarnationId) -> Grant {
        self.grant_of(GrantKind::Resume, id)
    }

    pub(crate) fn join(
        &self,
        id: IncarnationId,
        cluster: ClusterId,
        member: MemberId,
        seed: &Grant,
    ) -> Grant {
        let mut grant = self.grant_of(GrantKind::Join, id);
        grant.initial_cluster.extend(seed.initial_cluster.iter().cloned());
        grant.cluster = Some(cluster);
        grant.member = Some(member);
        grant
    }

    /// Starts a seed with its mark outside the volume, as an agent does.
    pub(crate) async fn start_seed(&mut self, id: IncarnationId) -> MemberReport {
        self.outside(id, IncarnationState::Planned, Mark::default());
        self.start();
        self.until("awaiting a grant", |report| report.process == Process::AwaitingGrant).await;
        self.grant(&self.seed(id)).await.unwrap();
        self.until_running().await
    }

    /// The answer of the supervisor's own HTTP port.
    pub(crate) async fn http(&self, path: &str) -> String {
        use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
        let address = self.options.address(self.options.ports.http);
        let mut stream = tokio::net::TcpStream::connect(address).await.unwrap();
        stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        answer
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        if let Some(process) = &mut self.process {
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}

pub(crate) fn read(report: &Report) -> MemberReport {
    assert_eq!(report.format, format::REPORT);
    serde_json::from_slice(&report.body).unwrap()
}

pub(crate) fn kill(pid: u32) {
    rustix::process::kill_process(Pid::from_raw(pid.cast_signed()).unwrap(), Signal::KILL).unwrap();
}

/// Whether a process runs (a zombie does not).
pub(crate) fn runs(pid: u32) -> bool {
    fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| !stat.contains(") Z "))
}

pub(crate) fn arguments(pid: u32) -> String {
    fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap().replace('\0', " ")
}

pub(crate) async fn gone(pid: u32) {
    for _ in 0..200 {
        // Its ports stay open until its last thread has ended.
        let threads = fs::read_dir(format!("/proc/{pid}/task")).map_or(0, Iterator::count);
        if !runs(pid) && threads <= 1 {
            return;
        }
        tokio::time::sleep(Duration::from_millis(25)).await;
    }
    panic!("process {pid} still runs");
}

pub(crate) fn copy(from: &Path, to: &Path) {
    let status = Command::new("cp").arg("-a").arg(from).arg(to).status().unwrap();
    assert!(status.success());
}
