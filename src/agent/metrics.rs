//! Metrics of the agent, prefix `quorate_`. Labels are sites, kinds and reasons, never keys stored in etcd.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use parking_lot::Mutex;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::{Registry, Unit};
use quorate_core::condition::{Condition, ConditionStatus, ConditionType, Status};

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Kind {
    kind: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct KindResult {
    kind: String,
    result: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ReasonLabel {
    reason: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Named {
    federation: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Peer {
    peer: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Certificate {
    certificate: String,
}

/// All metrics of one agent.
#[derive(Debug)]
pub struct Metrics {
    registry: Mutex<Registry>,
    intents: Family<KindResult, Counter>,
    refusals: Family<ReasonLabel, Counter>,
    rejected: Family<Kind, Counter>,
    events: Family<Kind, Counter>,
    voters: Family<Named, Gauge>,
    alive: Family<Named, Gauge>,
    margin: Family<Named, Gauge>,
    backed_up: Family<Named, Gauge>,
    saved_revision: Family<Named, Gauge>,
    saved_at: Family<Named, Gauge>,
    leads: Family<Named, Gauge>,
    peer_age: Family<Peer, Gauge<f64, AtomicU64>>,
    peer_rtt: Family<Peer, Gauge<f64, AtomicU64>>,
    certificates: Family<Certificate, Gauge>,
    restarts: Counter,
    /// Duration of one reconcile of a federation, without waits.
    pub loop_seconds: Histogram,
}

impl Default for Metrics {
    fn default() -> Self {
        let mut registry = Registry::with_prefix("quorate");
        macro_rules! add {
            ($name:literal, $help:expr, $metric:expr) => {{
                let metric = $metric;
                registry.register($name, $help, metric.clone());
                metric
            }};
        }
        let intents = add!("intents", "Membership steps by kind and result", Family::default());
        let refusals = add!("refusals", "Waits and refusals by reason", Family::default());
        let rejected =
            add!("rejected_plans", "Steps rejected by the independent check: bugs", Family::default());
        let events = add!("events", "Events by kind", Family::default());
        let voters = add!("voters", "Voters of a federation", Family::default());
        let alive = add!("voters_alive", "Alive voters of a federation", Family::default());
        let margin =
            add!("margin", "Alive voters minus quorum; negative means quorum lost", Family::default());
        let help = "Whether enough sites hold recent backups (condition BackupReady)";
        let backed_up = add!("backup_ready", help, Family::default());
        let help = "Latest revision that is backed up at enough sites";
        let saved_revision = add!("backup_revision", help, Family::default());
        let saved_at = Family::default();
        let help = "Unix time of the latest backup that enough sites hold";
        registry.register_with_unit("backup_saved", help, Unit::Seconds, saved_at.clone());
        let leads = add!("leader", "Whether a member of this site is raft leader", Family::default());
        let restarts = add!("supervisor_restarts", "Restarts of supervisors", Counter::default());
        let seconds = || exponential_buckets(0.000_1, 4.0, 9);
        let loop_seconds = Histogram::new(seconds());
        registry.register_with_unit(
            "loop",
            "Duration of one reconcile of a federation",
            Unit::Seconds,
            loop_seconds.clone(),
        );
        let peer_age = Family::default();
        registry.register_with_unit(
            "peer_age",
            "Age of the last message from a peer",
            Unit::Seconds,
            peer_age.clone(),
        );
        let peer_rtt = Family::default();
        registry.register_with_unit(
            "peer_rtt",
            "Round-trip time to a peer's agent",
            Unit::Seconds,
            peer_rtt.clone(),
        );
        let certificates = Family::default();
        let help = "Time until a certificate expires";
        registry.register_with_unit("certificate_expiry", help, Unit::Seconds, certificates.clone());
        Self {
            registry: Mutex::new(registry),
            intents,
            refusals,
            rejected,
            events,
            voters,
            alive,
            margin,
            backed_up,
            saved_revision,
            saved_at,
            leads,
            peer_age,
            peer_rtt,
            certificates,
            restarts,
            loop_seconds,
        }
    }
}

impl Metrics {
    /// Shared by all parts of the agent.
    pub fn shared() -> Arc<Self> {
        Arc::default()
    }

    /// A membership step has ended.
    pub fn intent(&self, kind: &str, result: &'static str) {
        self.intents.get_or_create(&KindResult { kind: kind.to_owned(), result }).inc();
    }

    /// A step was refused or has to wait.
    pub fn refused(&self, reason: &str) {
        self.refusals.get_or_create(&ReasonLabel { reason: reason.to_owned() }).inc();
    }

    /// The independent check rejected a step.
    pub fn rejected(&self, kind: &str) {
        self.rejected.get_or_create(&Kind { kind: kind.to_owned() }).inc();
    }

    /// An event was recorded.
    pub fn event(&self, kind: &str) {
        self.events.get_or_create(&Kind { kind: kind.to_owned() }).inc();
    }

    /// A supervisor was restarted.
    pub fn restarted(&self) {
        self.restarts.inc();
    }

    /// Age of the last message from a peer and, if known, the round-trip time to it.
    pub fn peer(&self, site: &str, age_seconds: f64, rtt_seconds: Option<f64>) {
        let peer = Peer { peer: site.to_owned() };
        self.peer_age.get_or_create(&peer).set(age_seconds);
        if let Some(rtt_seconds) = rtt_seconds {
            self.peer_rtt.get_or_create(&peer).set(rtt_seconds);
        }
    }

    /// Seconds until a certificate expires.
    pub fn certificate(&self, name: &str, seconds: i64) {
        self.certificates.get_or_create(&Certificate { certificate: name.to_owned() }).set(seconds);
    }

    /// The state of a federation.
    pub fn federation(&self, status: &Status) {
        let named = Named { federation: format!("{}/{}", status.namespace, status.name) };
        let whole = |n: usize| i64::try_from(n).unwrap_or(i64::MAX);
        self.voters.get_or_create(&named).set(whole(status.arithmetic.voters));
        self.alive.get_or_create(&named).set(whole(status.arithmetic.alive));
        self.margin.get_or_create(&named).set(status.arithmetic.margin);
        let ready = |c: &Condition| c.kind == ConditionType::BackupReady && c.status == ConditionStatus::True;
        self.backed_up.get_or_create(&named).set(status.conditions.iter().any(ready).into());
        let count = |n: Option<u64>| i64::try_from(n.unwrap_or_default()).unwrap_or(i64::MAX);
        self.saved_revision.get_or_create(&named).set(count(status.backup.revision));
        self.saved_at.get_or_create(&named).set(count(status.backup.saved_at));
        let leads = status.executor.as_deref() == Some(status.observed_from.as_str());
        self.leads.get_or_create(&named).set(i64::from(leads));
    }

    /// All metrics in the Prometheus text format.
    pub fn render(&self) -> String {
        let mut text = String::new();
        let registry = self.registry.lock();
        match prometheus_client::encoding::text::encode(&mut text, &registry) {
            Ok(()) => text,
            // Writing to a String does not fail. If it did, the text would end in the middle of a line.
            Err(std::fmt::Error) => String::new(),
        }
    }
}
