//! Metrics of the agent, prefix `quorate_`. Labels are sites, kinds and reasons, never keys stored in etcd.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::{Registry, Unit};
use quorate_core::condition::{Condition, ConditionStatus, ConditionType, MemberStatus, Status};
use quorate_core::convergence;
use quorate_core::id::FederationKey;
use quorate_core::reason::Code;
use quorate_link::clock::Clock;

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
struct Alarm {
    federation: String,
    alarm: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Warning {
    federation: String,
    reason: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Peer {
    peer: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Certificate {
    certificate: String,
}

/// The name of a gauge of each federation, its unit, its meaning, and its value.
type Derived = (&'static str, Option<Unit>, &'static str, fn(&Status) -> i64);

const GAUGES: [Derived; 15] = [
    ("voters", None, "Voters of a federation", |s| whole(s.arithmetic.voters)),
    ("voters_alive", None, "Alive voters of a federation", |s| whole(s.arithmetic.alive)),
    ("margin", None, "Alive voters minus quorum; negative means quorum lost", |s| s.arithmetic.margin),
    ("backup_ready", None, "Whether enough sites hold recent backups (condition BackupReady)", |s| {
        let ready = |c: &Condition| c.kind == ConditionType::BackupReady && c.status == ConditionStatus::True;
        s.conditions.iter().any(ready).into()
    }),
    ("backup_disabled", None, "Whether the spec has turned backups off", |s| {
        s.conditions.iter().any(|c| c.reason == quorate_core::reason::Code::NoBackup.name()).into()
    }),
    ("backup_revision", None, "Latest revision that is backed up at enough sites", |s| {
        s.backup.revision.map_or(0, whole)
    }),
    ("backup_saved", Some(Unit::Seconds), "Unix time of the latest backup that enough sites hold", |s| {
        s.backup.saved_at.map_or(0, whole)
    }),
    ("leader", None, "Whether a member of this site is raft leader", |s| {
        (s.executor.as_ref() == Some(&s.observed_from)).into()
    }),
    ("db_size", Some(Unit::Bytes), "Size of the largest database file of a federation", |s| {
        largest(s, |m| m.db_size)
    }),
    ("db_in_use", Some(Unit::Bytes), "The same without free pages", |s| largest(s, |m| m.db_in_use)),
    ("quota", Some(Unit::Bytes), "Lowest quota of a member; 0 if none is known", |s| {
        s.members.iter().map(|m| m.quota).filter(|quota| *quota > 0).min().map_or(0, whole)
    }),
    ("etcd_minors", None, "Different minor versions of etcd that the members run", |s| {
        let minors = s.members.iter().filter_map(|m| Some(m.version.rsplit_once('.')?.0));
        whole(minors.collect::<BTreeSet<_>>().len())
    }),
    (
        "restarts_due",
        None,
        "Planned restarts that are left, without those that wait for a window or for other etcds",
        |s| {
            let deferred = [Code::OutsideWindow, Code::RolloutWaits];
            let due = s.due().iter().filter(|work| !deferred.into_iter().any(|code| work.is_waiting(code)));
            whole(due.map(|work| work.of.saturating_sub(work.done)).sum::<usize>())
        },
    ),
    ("member_restarts", None, "Exits of the present members that were not planned", |s| {
        s.members.iter().filter_map(|m| m.restarts.as_ref()).map(|restarts| i64::from(restarts.count)).sum()
    }),
    ("hibernated", None, "Whether the members of this site are stopped for a hibernation", |s| {
        s.hibernated.is_some().into()
    }),
];

const ALARMS: [&str; 2] = ["NOSPACE", "CORRUPT"];

fn whole(number: impl TryInto<i64>) -> i64 {
    number.try_into().unwrap_or(i64::MAX)
}

fn largest(status: &Status, of: fn(&MemberStatus) -> u64) -> i64 {
    status.members.iter().map(of).max().map_or(0, whole)
}

/// All metrics of one agent.
#[derive(Debug)]
pub struct Metrics {
    registry: Mutex<Registry>,
    intents: Family<KindResult, Counter>,
    refusals: Family<ReasonLabel, Counter>,
    rejected: Family<Kind, Counter>,
    events: Family<Kind, Counter>,
    /// One for each of [`GAUGES`].
    gauges: Vec<Family<Named, Gauge>>,
    alarms: Family<Alarm, Gauge>,
    degraded: Family<Warning, Gauge>,
    unresolved: Family<Warning, Gauge>,
    leader_changes: Family<Named, Counter>,
    /// Only a federation with a standby has these two.
    standby_ready: Family<Named, Gauge>,
    standby_loss: Family<Named, Gauge<f64, AtomicU64>>,
    /// The series of `unresolved`.
    reasons: Mutex<HashMap<Named, Vec<Code>>>,
    /// The leader that was seen last.
    leaders: Mutex<HashMap<Named, String>>,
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
        let gauges = GAUGES.map(|(name, unit, help, _)| {
            let gauge = Family::default();
            match unit {
                Some(unit) => registry.register_with_unit(name, help, unit, gauge.clone()),
                None => registry.register(name, help, gauge.clone()),
            }
            gauge
        });
        let alarms =
            add!("alarm", "Whether an alarm of etcd, NOSPACE or CORRUPT, is active", Family::default());
        let degraded =
            add!("degraded", "1 for the reason of each present warning of a federation", Family::default());
        let unresolved = add!(
            "unresolved",
            "1 for each reason of a federation that needs a person if it lasts",
            Family::default()
        );
        let leader_changes =
            add!("leader_changes", "Changes of the raft leader, as seen here", Family::default());
        let standby_ready = add!(
            "standby_ready",
            "Whether a promotion would work (condition StandbyReady)",
            Family::default()
        );
        let standby_loss = Family::default();
        let help = "Age of the oldest write that a promotion of the standby could lose";
        registry.register_with_unit("standby_loss", help, Unit::Seconds, standby_loss.clone());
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
            gauges: gauges.into(),
            alarms,
            degraded,
            unresolved,
            leader_changes,
            standby_ready,
            standby_loss,
            reasons: Mutex::default(),
            leaders: Mutex::default(),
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
        for (gauge, (.., value)) in self.gauges.iter().zip(GAUGES) {
            gauge.get_or_create(&named).set(value(status));
        }
        for alarm in ALARMS {
            let active = status.alarms.iter().any(|active| active == alarm);
            self.alarms
                .get_or_create(&Alarm { federation: named.federation.clone(), alarm })
                .set(active.into());
        }
        self.note_unresolved(&named, convergence::unresolved(status).collect());
        self.note_standby(&named, status);
        self.warn(&named, |reason| status.warnings.iter().any(|warning| warning.reason == reason));
        let changed = status.leader.as_ref().is_some_and(|now| {
            self.leaders.lock().insert(named.clone(), now.clone()).is_some_and(|before| before != *now)
        });
        self.leader_changes.get_or_create(&named).inc_by(changed.into());
    }

    /// A federation has left this site.
    pub fn forget(&self, federation: &FederationKey) {
        let named = Named { federation: federation.to_string() };
        for gauge in &self.gauges {
            gauge.remove(&named);
        }
        for alarm in ALARMS {
            self.alarms.remove(&Alarm { federation: named.federation.clone(), alarm });
        }
        self.warn(&named, |_| false);
        self.note_unresolved(&named, Vec::new());
        self.leader_changes.remove(&named);
        self.note_standby(&named, &Status::default());
        self.leaders.lock().remove(&named);
    }

    fn note_standby(&self, named: &Named, status: &Status) {
        match status.conditions.iter().find(|found| found.kind == ConditionType::StandbyReady) {
            Some(found) => {
                _ = self
                    .standby_ready
                    .get_or_create(named)
                    .set((found.status == ConditionStatus::True).into());
            }
            None => _ = self.standby_ready.remove(named),
        }
        match status.standby.as_ref().and_then(|standby| standby.synced_at_ms) {
            Some(at_ms) => {
                let loss = Duration::from_millis(Clock::unix_millis().saturating_sub(at_ms));
                self.standby_loss.get_or_create(named).set(loss.as_secs_f64());
            }
            None => _ = self.standby_loss.remove(named),
        }
    }

    fn note_unresolved(&self, named: &Named, now: Vec<Code>) {
        let labels = |code: &Code| Warning { federation: named.federation.clone(), reason: code.name() };
        let mut known = self.reasons.lock();
        for code in known.remove(named).iter().flatten().filter(|code| !now.contains(code)) {
            self.unresolved.remove(&labels(code));
        }
        for code in &now {
            self.unresolved.get_or_create(&labels(code)).set(1);
        }
        known.extend((!now.is_empty()).then(|| (named.clone(), now)));
    }

    /// Only present warnings have a series: a thousand federations would have eight thousand.
    fn warn(&self, named: &Named, is_present: impl Fn(&str) -> bool) {
        for reason in quorate_core::warning::REASONS.map(Code::name) {
            let labels = Warning { federation: named.federation.clone(), reason };
            if is_present(reason) {
                self.degraded.get_or_create(&labels).set(1);
            } else {
                self.degraded.remove(&labels);
            }
        }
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

#[cfg(test)]
mod tests {
    use quorate_core::condition::{MaintenanceStatus, WorkStatus};
    use quorate_core::reason::Reason;

    use super::*;

    fn value(metrics: &Metrics, start: &str) -> String {
        let text = metrics.render();
        let line = text.lines().find(|line| line.starts_with(start)).unwrap();
        line.rsplit_once(' ').unwrap().1.to_owned()
    }

    #[test]
    fn an_election_that_the_same_member_wins_is_no_change_of_the_leader() {
        let metrics = Metrics::default();
        for leader in [None, Some("a"), None, Some("a"), None, Some("b"), Some("b"), Some("a")] {
            metrics.federation(&Status { leader: leader.map(str::to_owned), ..Status::default() });
        }
        assert_eq!(value(&metrics, "quorate_leader_changes_total"), "2");
    }

    #[test]
    fn unknown_members_and_work_outside_its_window_do_not_count() {
        let member = |version: &str, quota| MemberStatus {
            version: version.to_owned(),
            quota,
            ..MemberStatus::default()
        };
        let work = |done, waits: Code| WorkStatus {
            done,
            of: 3,
            waits_for: Some(Reason::new(waits).to_string()),
            ..WorkStatus::default()
        };
        let due = vec![work(0, Code::OutsideWindow), work(1, Code::UpdatePaused)];
        let metrics = Metrics::default();
        metrics.federation(&Status {
            members: vec![member("3.6.16", 9), member("3.6.17", 7), member("3.7.4", 8), member("", 0)],
            maintenance: Some(MaintenanceStatus { due, next: None }),
            alarms: vec!["NOSPACE".to_owned()],
            ..Status::default()
        });
        let names = [
            "etcd_minors",
            "quota_bytes",
            "restarts_due",
            r#"alarm{federation="/",alarm="NOSPACE""#,
            r#"alarm{federation="/",alarm="CORRUPT""#,
        ];
        assert_eq!(names.map(|name| value(&metrics, &format!("quorate_{name}"))), ["2", "7", "2", "1", "0"]);
    }
}

#[test]
fn every_condition_that_needs_a_person_has_an_alert() {
    use ConditionType as T;
    let rule = |kind| match kind {
        T::Quorate => Some("quorate_margin < 0"),
        T::Ready | T::AllMembersReady | T::QuorumAtRisk | T::DataLost => {
            Some("quorate_voters_alive < quorate_voters")
        }
        T::PeersReachable => Some("quorate_peer_age_seconds >"),
        T::AllMembersUpdated | T::TrustReady => Some("quorate_restarts_due > 0"),
        T::BackupReady => Some("quorate_backup_ready == 0"),
        T::StandbyReady => Some("quorate_standby_ready == 0"),
        T::Degraded => Some("quorate_degraded == 1"),
        T::EpochConflict => Some(r#"quorate_unresolved{reason="EpochConflict"}"#),
        T::DivergentData => Some(r#"quorate_unresolved{reason="DivergentData"}"#),
        T::Stalled | T::SpecAgreed | T::Frozen | T::Restoring => Some("quorate_unresolved{reason!~"),
        // These describe work, or a property of the layout.
        T::Progressing | T::Reconciling | T::SlowFailover => None,
    };
    let (rules, metrics) = (include_str!("../../charts/quorate/files/alerts.yaml"), Metrics::default());
    let kinds = "Ready Quorate SpecAgreed PeersReachable TrustReady AllMembersReady AllMembersUpdated BackupReady QuorumAtRisk \
        DataLost Frozen DivergentData EpochConflict Restoring StandbyReady Stalled Degraded";
    let kinds = kinds.split(' ').map(|name| serde_json::from_value::<T>(name.into()).unwrap());
    assert_eq!(kinds.filter(|kind| !rules.contains(rule(*kind).unwrap())).collect::<Vec<_>>(), []);
    let conflict = Condition::new(T::EpochConflict, ConditionStatus::True, "", String::new());
    let named = Named { federation: "etcd/main".to_owned() };
    for (conditions, is_there) in [(vec![conflict], true), (Vec::new(), false)] {
        let status = Status { conditions, ..Status::default() };
        metrics.note_unresolved(&named, convergence::unresolved(&status).collect());
        assert_eq!(
            metrics
                .render()
                .contains(r#"quorate_unresolved{federation="etcd/main",reason="EpochConflict"} 1"#),
            is_there
        );
    }
}
