//! What exists at one site: the user's spec, the durable record, the volumes of its members, and its agents.

use std::sync::Arc;

use quorate_core::controller::{Failure, Loaded, Serving};
use quorate_core::federation::layout::Layout;
use quorate_core::federation::member::{
    DirFacts, EtcdOptions, Grant, Incarnation, Left, Mark, MemberReport, OutsideMark, Process, VolumeUse,
};
use quorate_core::federation::spec::Spec;
use quorate_core::id::{Digest, FederationKey, PeerUrl, SiteName, Slot};
use quorate_core::intent::record::Record;
use quorate_core::reason::Code;
use smol_str::SmolStr;

use crate::agent::Agent;
use crate::etcd::At;
use crate::faults::Armed;
use crate::files::Folders;
use crate::rng::Rng;
use crate::roots::{RootSet, Trust};
use crate::setup::SiteSetup;

/// The `FederatedEtcd` of a site, with what follows from it.
#[derive(Debug)]
pub struct Cr {
    /// The spec.
    pub spec: Arc<Spec>,
    /// Its digest.
    pub digest: Digest,
    /// Its layout.
    pub layout: Layout,
}

impl Cr {
    /// None if the spec is not valid.
    pub fn new(spec: Spec, key: &FederationKey) -> Option<Arc<Self>> {
        let (digest, layout) = (spec.digest(key), spec.layout().ok()?);
        Some(Arc::new(Self { spec: Arc::new(spec), digest, layout }))
    }
}

/// The durable record store: every write carries the version that it replaces.
#[derive(Debug, Clone, Default)]
pub struct Store {
    /// Increases with every write.
    pub version: u64,
    /// The record; none if it was never written, or lost.
    pub record: Option<Arc<Record>>,
    /// An earlier copy, for the fault that restores it.
    pub copy: Option<Arc<Record>>,
    /// A record was written before: if there is none now, it is lost.
    pub written: bool,
}

/// The volume of one slot, with its supervisor.
#[derive(Debug, Clone)]
#[expect(clippy::struct_excessive_bools, reason = "each is one independent state")]
pub struct Volume {
    /// The slot.
    pub slot: Slot,
    /// Its peer URL, from the site's configuration.
    pub url: PeerUrl,
    /// The URL under which its member is served and listed.
    pub listed: PeerUrl,
    /// The URL to which it moves, which is served too.
    pub also: Option<PeerUrl>,
    /// Its address is allocated.
    pub placed: bool,
    /// Its host wants to evict the member.
    pub leaving: bool,
    /// Its etcd was stopped on purpose, and is not back yet.
    pub interrupted: bool,
    /// The supervisor asks its agent about the directory, until this time.
    pub asks: Option<u64>,
    /// The answer.
    pub seen: Option<Mark>,
    /// A supervisor runs.
    pub supervised: bool,
    /// `incarnation.json`.
    pub incarnation: Option<Incarnation>,
    /// `desired.json`.
    pub grant: Option<Grant>,
    /// The etcd that wrote the data directory: cluster and member.
    pub node: Option<(usize, At)>,
    /// The state that the supervisor reports.
    pub process: Process,
    /// The mark that is stored outside the volume.
    pub outside: Option<OutsideMark>,
    /// How many directories were archived.
    pub archived: usize,
    /// Starts of etcd.
    pub starts: u64,
    /// The options of the running etcd.
    pub running: Option<EtcdOptions>,
    /// The version of the supervisor's image, once that was replaced.
    pub image: Option<SmolStr>,
    /// Its database has many free pages.
    pub fragmented: bool,
    /// When it was last defragmented, s.
    pub defragmented_s: Option<u64>,
    /// How long a sync takes, ms.
    pub sync_ms: u32,
    /// Why its etcd does not start.
    pub blocked: Option<Code>,
    /// The machine is off until this time.
    pub held_until: u64,
    /// The agent gets this older report until this time.
    pub stale: Option<(u64, Box<MemberReport>)>,
    /// The root of the sponsor that has signed its peer certificates.
    pub issuer: Option<RootSet>,
    /// What its etcd has logged when it exited last.
    pub last_words: Option<&'static str>,
    /// Its database is damaged: what its log shows, and how often etcd has exited on it.
    pub damaged: Option<(DirFacts, u8)>,
    /// The data of a fenced member in its archive.
    pub left: Option<Left>,
}

impl Volume {
    /// An empty volume.
    pub fn new(slot: Slot, url: PeerUrl) -> Self {
        Self {
            slot,
            listed: url.clone(),
            url,
            also: None,
            placed: false,
            leaving: false,
            interrupted: false,
            asks: None,
            seen: None,
            supervised: false,
            incarnation: None,
            grant: None,
            node: None,
            process: Process::AwaitingGrant,
            outside: None,
            archived: 0,
            starts: 0,
            running: None,
            image: None,
            fragmented: false,
            defragmented_s: None,
            sync_ms: 10,
            blocked: None,
            held_until: 0,
            stale: None,
            issuer: None,
            last_words: None,
            damaged: None,
            left: None,
        }
    }

    /// Where its member is served.
    pub fn serving(&self, trust: &Trust) -> Serving {
        let both = self.also.iter().flat_map(|also| [&self.listed, also]);
        Serving {
            peer_url: self.listed.clone(),
            also: self.also.iter().cloned().collect(),
            moves_to: self.also.clone(),
            ports: both.filter_map(PeerUrl::port).collect(),
            trusts: trust.roots.peers.iter().map(|(site, _)| site.clone()).collect(),
        }
    }

    /// Whether [`Volume::follow`] would change something.
    pub fn strays(&self, listed: &PeerUrl) -> bool {
        self.also.as_ref().map_or(self.url != self.listed, |also| also == listed)
    }

    /// Serves the configured URL beside the old one, and only that once it is listed.
    pub fn follow(&mut self, listed: &PeerUrl) {
        if let Some(new) = self.also.take_if(|also| also == listed) {
            self.listed = new;
        }
        self.also = (self.url != self.listed).then(|| self.url.clone());
    }

    /// What the supervisor reports.
    pub fn report(&self, dir: DirFacts) -> MemberReport {
        MemberReport {
            slot: self.slot.clone(),
            incarnation: self.incarnation.clone(),
            dir: Some(dir),
            process: self.process.clone(),
            pid: None,
            starts: self.starts,
            options: self.running.clone().filter(|_| self.process != Process::Exited),
            granted: self.grant.as_ref().map(|grant| grant.settings.version.clone()),
            volume: Some(VolumeUse {
                size: 64 << 30,
                free: 32 << 30,
                defragmented_s: self.defragmented_s,
                sync_ms: Some(self.sync_ms),
            }),
            last_words: self.last_words.map(str::to_owned),
            archived: Vec::new(),
            left: self.left.clone(),
            blocked: self.blocked.map(Into::into),
            asks: self.asks.is_some(),
            health: Some(Box::default()),
        }
    }
}

/// One site.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is one independent trouble of a site")]
pub struct Site {
    /// Its name.
    pub name: SiteName,
    /// The user's resource.
    pub cr: Option<Arc<Cr>>,
    /// The user has deleted it.
    pub deleted: bool,
    /// That was so at some time.
    pub was_deleted: bool,
    /// The slot whose member the host may evict.
    pub admitted: Option<Slot>,
    /// The record store.
    pub store: Store,
    /// Volumes by ordinal.
    pub volumes: Vec<Volume>,
    /// Usually one; two after a lease has failed.
    pub agents: Vec<Box<Agent>>,
    /// Faults that wait for the next IO step.
    pub armed: Vec<Armed>,
    /// Wall clock error, ms.
    pub skew: i64,
    /// Its backups.
    pub backups: Folders,
    /// A defragmentation runs.
    pub maintenance: bool,
    /// Its etcd binaries are one minor older.
    pub older_etcd: bool,
    /// Its certificates end soon.
    pub certificates_end: bool,
    /// The draw that decides which false record it publishes; none if it publishes the true one.
    pub lie: Option<u64>,
    /// The site is permanently lost: agents are not started again.
    pub gone: bool,
    /// What a scripted test has changed.
    pub setup: SiteSetup,
    /// How often its members were polled.
    pub polls: u64,
    /// Its members trust the peer CA of an external etcd.
    pub trusts_external: bool,
    /// Its CA roots, and those that it trusts.
    pub trust: Trust,
    /// Draws of this site's agents.
    pub rng: Rng,
}

impl Site {
    /// Reads the record.
    pub fn load(&mut self) -> Loaded {
        self.setup.record_gone = None;
        match &self.store.record {
            Some(record) => Loaded::Found(Box::new(Record::clone(record)), 0),
            None if self.volumes.iter().any(|volume| volume.supervised || volume.node.is_some()) => {
                Loaded::Missing
            }
            None => Loaded::Fresh,
        }
    }

    /// Writes a record again that another client has deleted.
    pub fn restore(&mut self, record: Option<Arc<Record>>, forgets: bool) -> Result<Loaded, Failure> {
        let contested = self.setup.record_gone.clone().transpose()? == Some(true);
        let forgotten = forgets && self.volumes.iter().all(|volume| volume.node.is_none());
        self.store.record = record.filter(|_| !contested && !forgotten);
        Ok(self.load())
    }

    /// A number that changes with what the supervisors and the host report.
    pub fn news(&self) -> u64 {
        self.volumes.iter().fold(self.trust.trusted, |news: u64, volume| {
            let flags = [
                volume.process == Process::Running,
                volume.asks.is_some(),
                volume.leaving,
                volume.blocked.is_some() || volume.process == Process::Stopped,
                volume.url == volume.listed,
            ];
            let flags = flags.into_iter().fold(0, |all, flag| all << 1 | u64::from(flag));
            let refused =
                u64::from(matches!(volume.process, Process::Quarantined(_) | Process::AwaitingGrant));
            news.wrapping_mul(1_021)
                .wrapping_add(u64::from(volume.sync_ms) << 32 | volume.starts << 6 | refused << 5 | flags)
        })
    }
}
