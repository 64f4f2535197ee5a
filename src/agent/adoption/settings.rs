//! The settings on the command lines of the old members that also apply to new members. Pure.

use quorate_core::federation::flags;
use quorate_core::federation::spec::{CompactionMode, EtcdSettings};

/// Prefixes of flags that are specific to one member, or that quorate sets itself. They are ignored.
const OWN: &[&str] = &[
    "name",
    "data-dir",
    "wal-dir",
    "initial-",
    "advertise-",
    "listen-",
    "cert-file",
    "key-file",
    "client-",
    "trusted-ca-file",
    "auto-tls",
    "self-signed-cert-validity",
    "peer-",
    "tls-",
    "cipher-suites",
    "log",
    "enable-log-rotation",
    "metrics",
    "pre-vote",
    "strict-reconfig-check",
    "enable-grpc-gateway",
    "initial-corrupt-check",
    "corrupt-check-time",
    "compact-hash-check",
    "feature-gates",
];

/// The settings on a command line, and the flags that `spec.etcd` cannot express.
pub fn of(command_line: &[String]) -> (EtcdSettings, Vec<String>) {
    let mut settings = EtcdSettings::default();
    let mut lost = Vec::new();
    let mut arguments = command_line.iter().skip(1).peekable();
    while let Some(argument) = arguments.next() {
        // Flags of Go programs start with one or two hyphens; the value follows after `=` or in the next argument.
        let text = argument.trim_start_matches('-');
        let (name, value) = match text.split_once('=') {
            Some((name, value)) => (name, value.to_owned()),
            None => (
                text,
                arguments
                    .next_if(|next| !next.starts_with('-'))
                    .cloned()
                    .unwrap_or_else(|| "true".to_owned()),
            ),
        };
        let name = name.strip_prefix("experimental-").unwrap_or(name);
        if OWN.iter().any(|own| name.starts_with(own)) {
            continue;
        }
        if !set(&mut settings, name, &value) {
            lost.push(format!("--{name}={value}"));
        }
    }
    if settings.auto_compaction_retention.is_none() {
        settings.auto_compaction_mode = None;
    }
    (settings, lost)
}

/// Adds a setting; false if `spec.etcd` cannot express it.
fn set(settings: &mut EtcdSettings, name: &str, value: &str) -> bool {
    let before = settings.clone();
    match name {
        "quota-backend-bytes" => settings.quota_bytes = value.parse().ok(),
        "heartbeat-interval" => settings.heartbeat_ms = value.parse().ok(),
        "election-timeout" => settings.election_ms = value.parse().ok(),
        "auto-compaction-mode" => {
            settings.auto_compaction_mode = Some(match value {
                "revision" => CompactionMode::Revision,
                _ => CompactionMode::Periodic,
            });
        }
        "auto-compaction-retention" => {
            settings.auto_compaction_retention = Some(value.to_owned());
            // etcd's default.
            settings.auto_compaction_mode.get_or_insert(CompactionMode::Periodic);
        }
        "max-request-bytes" => settings.max_request_bytes = value.parse().ok(),
        "max-txn-ops" => settings.max_txn_ops = value.parse().ok(),
        "snapshot-count" => settings.snapshot_count = value.parse().ok(),
        name if flags::names().any(|known| known == name) => {
            settings.flags.get_or_insert_default().insert(name.to_owned(), value.to_owned());
        }
        _ => return false,
    }
    // The retention may follow later on the command line.
    let unfinished = name == "auto-compaction-mode";
    if *settings == before || (!unfinished && !flags::errors(settings).is_empty()) {
        *settings = before;
        return false;
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_set_is_kept_and_what_cannot_be_is_named() {
        let line = "etcd --name m1 --data-dir=/d -listen-client-urls https://a:1 --auto-compaction-mode=revision \
                    --auto-compaction-retention 1000 --max-request-bytes=5242880 --enable-pprof --experimental-warning-apply-duration=1s \
                    --unsafe-no-fsync --snapshot-count=5 --discovery-srv x";
        let line: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        let (settings, lost) = of(&line);
        let kept = flags::of(&settings);
        let expected = [
            "auto-compaction-mode=revision",
            "auto-compaction-retention=1000",
            "enable-pprof=true",
            "max-request-bytes=5242880",
            "warning-apply-duration=1s",
        ];
        assert_eq!(kept, expected);
        assert_eq!(lost, ["--unsafe-no-fsync=true", "--snapshot-count=5", "--discovery-srv=x"]);
    }
}
