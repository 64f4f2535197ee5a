//! The etcd flags that a spec may set. Excluded are those that quorate sets itself, and those that disable a safeguard.

use smol_str::{SmolStr, format_smolstr};

use crate::federation::spec::{CompactionMode, EtcdSettings};

/// The type of a value. An etcd that cannot parse one does not start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Value {
    Number,
    /// In Go's notation: `1m30s`.
    Duration,
    Switch,
    Text,
}

use Value::{Duration, Number, Switch, Text};

/// The flags that `spec.etcd.flags` may contain, named as from etcd 3.6 on; `true`: experimental in 3.5.
const FLAGS: [(&str, Value, bool); 30] = [
    ("auth-token", Text, false),
    ("auth-token-ttl", Number, false),
    ("backend-batch-interval", Duration, false),
    ("backend-batch-limit", Number, false),
    ("backend-bbolt-freelist-type", Text, false),
    ("bcrypt-cost", Number, false),
    ("bootstrap-defrag-threshold-megabytes", Number, true),
    ("compaction-batch-limit", Number, true),
    ("compaction-sleep-interval", Duration, true),
    ("cors", Text, false),
    ("distributed-tracing-address", Text, true),
    ("distributed-tracing-instance-id", Text, true),
    ("distributed-tracing-sampling-rate", Number, true),
    ("distributed-tracing-service-name", Text, true),
    ("enable-distributed-tracing", Switch, true),
    ("enable-pprof", Switch, false),
    ("grpc-keepalive-interval", Duration, false),
    ("grpc-keepalive-min-time", Duration, false),
    ("grpc-keepalive-timeout", Duration, false),
    ("host-whitelist", Text, false),
    ("max-concurrent-streams", Number, false),
    ("max-snapshots", Number, false),
    ("max-wals", Number, false),
    ("memory-mlock", Switch, true),
    ("raft-read-timeout", Duration, false),
    ("raft-write-timeout", Duration, false),
    ("socket-reuse-address", Switch, false),
    ("socket-reuse-port", Switch, false),
    ("warning-apply-duration", Duration, true),
    ("watch-progress-notify-interval", Duration, true),
];

/// The names of the flags that may be set.
pub fn names() -> impl Iterator<Item = &'static str> {
    FLAGS.iter().map(|(name, ..)| *name)
}

/// The dedicated field of `spec.etcd` for a flag, if there is one.
pub fn field(flag: &str) -> Option<&'static str> {
    Some(match flag {
        "quota-backend-bytes" => "quotaBytes",
        "heartbeat-interval" => "heartbeatMs",
        "election-timeout" => "electionMs",
        "auto-compaction-mode" => "autoCompactionMode",
        "auto-compaction-retention" => "autoCompactionRetention",
        "max-request-bytes" => "maxRequestBytes",
        "max-txn-ops" => "maxTxnOps",
        "snapshot-count" => "snapshotCount",
        _ => return None,
    })
}

/// The length in seconds of a duration in Go's notation; none if the text is not a duration.
fn seconds(text: &str) -> Option<f64> {
    let mut rest = text;
    let mut total = 0.0;
    while !rest.is_empty() {
        let digits = rest.find(|c: char| !c.is_ascii_digit() && c != '.')?;
        let (number, after) = rest.split_at(digits);
        let letters = after.find(|c: char| c.is_ascii_digit()).unwrap_or(after.len());
        let (unit, after) = after.split_at(letters);
        let unit = match unit {
            "h" => 3_600.0,
            "m" => 60.0,
            "s" => 1.0,
            "ms" => 1e-3,
            "us" | "µs" => 1e-6,
            "ns" => 1e-9,
            _ => return None,
        };
        total += number.parse::<f64>().ok()? * unit;
        rest = after;
    }
    (!text.is_empty()).then_some(total)
}

/// Checks the settings. Each error has the path below `spec.etcd` and the expected value.
pub fn errors(settings: &EtcdSettings) -> Vec<(String, String)> {
    let EtcdSettings { auto_compaction_mode: mode, auto_compaction_retention: retention, .. } = settings;
    let mut errors = Vec::new();
    let mut wrong = |path: &str, why: String| errors.push((path.to_owned(), why));
    let count = |text: &str| text.parse::<u64>().is_ok();
    match (mode, retention.as_deref()) {
        (Some(_), None) => wrong("autoCompactionRetention", "must state how much history is kept".to_owned()),
        (None, Some(_)) => wrong("autoCompactionMode", "must be periodic or revision".to_owned()),
        (Some(CompactionMode::Periodic), Some(text)) if !count(text) && seconds(text).is_none() => {
            wrong(
                "autoCompactionRetention",
                format!("{text:?} is no time such as 30m, and no number of hours"),
            );
        }
        (Some(CompactionMode::Revision), Some(text)) if !count(text) => {
            wrong("autoCompactionRetention", format!("{text:?} is no number of revisions"));
        }
        _ => {}
    }
    let bounds = [
        // Backups hold a whole revision in memory.
        ("maxRequestBytes", settings.max_request_bytes.map(u64::from), 1, 100 << 20),
        ("maxTxnOps", settings.max_txn_ops.map(u64::from), 1, 100_000),
        // With fewer, each follower that was disconnected for a moment is sent the whole database.
        ("snapshotCount", settings.snapshot_count.map(u64::from), 1_000, 10_000_000),
    ];
    for (path, value, least, most) in bounds {
        if let Some(value) = value.filter(|value| !(least..=most).contains(value)) {
            wrong(path, format!("{value} is not between {least} and {most}"));
        }
    }
    for (name, value) in settings.flags.iter().flatten() {
        let path = format!("flags.{name}");
        if let Some(field) = field(name) {
            wrong(&path, format!("is set by spec.etcd.{field}"));
            continue;
        }
        let Some((_, wants, _)) = FLAGS.iter().find(|(known, ..)| known == name) else {
            wrong(&path, "quorate sets it, or not every version of etcd has it; docs/reference/crd has those that may be set".to_owned());
            continue;
        };
        let (good, what) = match wants {
            Number => (count(value), "a number"),
            Duration => (seconds(value).is_some(), "a time such as 500ms"),
            Switch => (matches!(value.as_str(), "true" | "false"), "true or false"),
            Text => (!value.is_empty() && !value.contains(char::is_control), "a text"),
        };
        if !good {
            wrong(&path, format!("{value:?} is not {what}"));
        }
    }
    errors
}

/// All settings as sorted flags: `name=value`, with the names of etcd 3.6.
pub fn of(settings: &EtcdSettings) -> Vec<SmolStr> {
    let number = |value: Option<u32>| value.map(|value| value.to_string());
    let own = [
        ("auto-compaction-mode", settings.auto_compaction_mode.map(|mode| mode.word().to_owned())),
        ("auto-compaction-retention", settings.auto_compaction_retention.clone()),
        ("max-request-bytes", number(settings.max_request_bytes)),
        ("max-txn-ops", number(settings.max_txn_ops)),
        ("snapshot-count", number(settings.snapshot_count)),
    ];
    let own = own.into_iter().filter_map(|(name, value)| Some(format_smolstr!("{name}={}", value?)));
    let further = settings.flags.iter().flatten().map(|(name, value)| format_smolstr!("{name}={value}"));
    let mut all: Vec<SmolStr> = own.chain(further).collect();
    all.sort();
    all
}

/// The command-line argument for a flag of [`of`]. `old`: for etcd 3.5.
pub fn argument(flag: &str, old: bool) -> String {
    let name = flag.split('=').next().unwrap_or_default();
    let experimental = old && FLAGS.iter().any(|(known, _, experimental)| *known == name && *experimental);
    format!("--{}{flag}", if experimental { "experimental-" } else { "" })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wrong(text: &str) -> Vec<String> {
        let settings = serde_json::from_str(text).unwrap();
        errors(&settings).into_iter().map(|(path, why)| format!("{path}: {why}")).collect()
    }

    #[test]
    fn settings_become_flags_in_one_order() {
        let settings = serde_json::from_str(
            r#"{"autoCompactionMode": "periodic", "autoCompactionRetention": "1h30m", "maxTxnOps": 512,
                "flags": {"warning-apply-duration": "250ms", "cors": "*"}}"#,
        );
        let settings: EtcdSettings = settings.unwrap();
        assert_eq!(errors(&settings), []);
        let flags = of(&settings);
        let expected = [
            "auto-compaction-mode=periodic",
            "auto-compaction-retention=1h30m",
            "cors=*",
            "max-txn-ops=512",
            "warning-apply-duration=250ms",
        ];
        assert_eq!(flags, expected);
        assert_eq!(argument(&flags[4], true), "--experimental-warning-apply-duration=250ms");
        assert_eq!(argument(&flags[4], false), "--warning-apply-duration=250ms");
        assert_eq!(argument(&flags[3], true), "--max-txn-ops=512");
        assert_eq!(of(&EtcdSettings::default()), [""; 0]);
    }

    #[test]
    fn what_etcd_could_not_read_is_refused_before_it_is_started() {
        for (text, why) in [
            (r#"{"autoCompactionMode": "periodic"}"#, "autoCompactionRetention: must state"),
            (r#"{"autoCompactionRetention": "1h"}"#, "autoCompactionMode: must be"),
            (r#"{"autoCompactionMode": "periodic", "autoCompactionRetention": "1 hour"}"#, "is no time"),
            (
                r#"{"autoCompactionMode": "revision", "autoCompactionRetention": "1h"}"#,
                "is no number of revisions",
            ),
            (r#"{"maxRequestBytes": 0}"#, "is not between"),
            (r#"{"snapshotCount": 10}"#, "is not between"),
            (r#"{"flags": {"max-snapshots": "many"}}"#, r#"flags.max-snapshots: "many" is not a number"#),
            (r#"{"flags": {"raft-read-timeout": "5"}}"#, "is not a time"),
            (r#"{"flags": {"enable-pprof": "yes"}}"#, "is not true or false"),
            (r#"{"flags": {"max-txn-ops": "9"}}"#, "is set by spec.etcd.maxTxnOps"),
            (r#"{"flags": {"force-new-cluster": "true"}}"#, "quorate sets it"),
        ] {
            let found = wrong(text);
            assert!(found.len() == 1 && found[0].contains(why), "{text}: {found:?}");
        }
        assert_eq!(wrong(r#"{"autoCompactionMode": "periodic", "autoCompactionRetention": "8"}"#), [""; 0]);
    }

    #[test]
    fn durations_are_those_of_go() {
        assert_eq!(
            [seconds("1m30s"), seconds("1.5h"), seconds("250ms")],
            [Some(90.0), Some(5_400.0), Some(0.25)]
        );
        assert_eq!([seconds(""), seconds("5"), seconds("5d"), seconds("s"), seconds("1h5")], [None; 5]);
    }
}
