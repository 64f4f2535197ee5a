//! How long the syncs of etcd take, and which limit of its host it is about to reach.

use std::path::{Path, PathBuf};

use quorate_link::host;
use smol_str::SmolStr;

use super::probe::sum;

/// Faster syncs are reported as this, ms. Each change of the report makes the agents of all sites reconcile.
const FAST_MS: u32 = 10;
/// A measurement needs so many syncs, and is valid for so many ms: an idle etcd makes none, and its disk stays as it is.
const SYNCS: u64 = 5;
const VALID_MS: u64 = 3_600_000;
/// A limit is reported once so many tenths of it are used.
const TENTHS: u64 = 9;

const HISTOGRAM: &str = "etcd_disk_wal_fsync_duration_seconds";

/// What is reported about a running etcd.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Strain {
    pub(crate) sync_ms: Option<u32>,
    pub(crate) limit: Option<SmolStr>,
}

/// The syncs since the start of etcd: their time in ms, and how many took at most 1, 2, 4, … ms, the last being all.
#[derive(Debug, Clone, Default)]
struct Syncs {
    total_ms: u64,
    buckets: Vec<u64>,
}

impl Syncs {
    fn of(metrics: &str) -> Self {
        let values = |suffix: &'static str| {
            let lines =
                metrics.lines().filter_map(move |line| line.strip_prefix(HISTOGRAM)?.strip_prefix(suffix));
            lines.filter_map(|rest| rest.rsplit_once(' ')?.1.parse::<f64>().ok())
        };
        let whole = |value: f64| format!("{value:.0}").parse().unwrap_or(0);
        let total_ms = values("_sum").next().map_or(0, |seconds| whole(seconds * 1e3));
        Self { total_ms, buckets: values("_bucket").map(whole).collect() }
    }

    /// The typical time since `before`. One long sync raises only the mean, and the median is known only by its bucket.
    fn typical_ms(&self, before: &Self) -> Option<u32> {
        let earlier = before.buckets.iter().chain(std::iter::repeat(&0));
        let new: Vec<u64> =
            self.buckets.iter().zip(earlier).map(|(now, then)| now.saturating_sub(*then)).collect();
        let count = new.last().copied().filter(|count| *count >= SYNCS)?;
        let median_ms = 1 << new.iter().position(|within| 2 * within >= count)?.min(20);
        u32::try_from((self.total_ms.saturating_sub(before.total_ms) / count).min(median_ms)).ok()
    }
}

/// Follows the metrics of one etcd process.
#[derive(Debug, Default)]
pub(crate) struct SyncMeter {
    before: Syncs,
    /// The reported time, and the local clock at the last measurement.
    last: Option<(u32, u64)>,
}

impl SyncMeter {
    /// Takes a reading, and returns the time to report.
    pub(crate) fn note(&mut self, metrics: &str, now_ms: u64) -> Option<u32> {
        let syncs = Syncs::of(metrics);
        self.last.take_if(|(_, at)| now_ms.saturating_sub(*at) > VALID_MS);
        if let Some(ms) = syncs.typical_ms(&self.before).map(|ms| ms.max(FAST_MS)) {
            let close = self.last.map(|(last, _)| last).filter(|last| last.abs_diff(ms) <= last / 3);
            (self.before, self.last) = (syncs, Some((close.unwrap_or(ms), now_ms)));
        }
        self.last.map(|(ms, _)| ms)
    }
}

fn number(path: impl AsRef<Path>) -> Option<u64> {
    std::fs::read_to_string(path).ok()?.trim().parse().ok()
}

/// The folder of the cgroup of this process, which etcd shares.
fn cgroup() -> Option<PathBuf> {
    let text = std::fs::read_to_string("/proc/self/cgroup").ok()?;
    Some(Path::new("/sys/fs/cgroup").join(text.lines().find_map(|line| line.strip_prefix("0::/"))?))
}

/// The memory that the kernel cannot take back, in MiB. The pages of the database do not belong to it.
fn anonymous_mib(cgroup: &Path) -> Option<u64> {
    let text = std::fs::read_to_string(cgroup.join("memory.stat")).ok()?;
    Some(sum(&text, "anon")? >> 20)
}

fn nearly_used(what: &str, used: Option<u64>, most: Option<u64>) -> Option<String> {
    let (used, most) = used.zip(most).filter(|(_, most)| *most > 0)?;
    (used.saturating_mul(10) >= most.saturating_mul(TENTHS))
        .then(|| format!("it may have {most} {what}, and has nearly all"))
}

/// The first limit that is nearly reached. The text has no figure that changes.
pub(crate) fn limit(metrics: &str, volume: &Path) -> Option<SmolStr> {
    let tracked = |name: &str| number(format!("/proc/sys/net/netfilter/nf_conntrack_{name}"));
    let of_cgroup = |folder: PathBuf| {
        let read = |name: &str| number(folder.join(name));
        nearly_used("MiB of memory", anonymous_mib(&folder), read("memory.max").map(|bytes| bytes >> 20))
            .or_else(|| nearly_used("threads", read("pids.current"), read("pids.max")))
    };
    let inodes = host::free_inodes(volume).filter(|free| *free < quorate_core::doctor::INODES_LOW);
    inodes
        .map(|_| "its disk has few or no free inodes".to_owned())
        .or_else(|| {
            nearly_used("open files", sum(metrics, "process_open_fds"), sum(metrics, "process_max_fds"))
        })
        .or_else(|| cgroup().and_then(of_cgroup))
        .or_else(|| nearly_used("tracked connections (nf_conntrack_max)", tracked("count"), tracked("max")))
        .map(SmolStr::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The histogram of etcd after syncs of so many ms.
    fn metrics(syncs: &[u32]) -> String {
        let bucket = |power: u32| {
            let within = syncs.iter().filter(|ms| **ms <= 1 << power).count();
            format!("{HISTOGRAM}_bucket{{le=\"{}\"}} {within}\n", f64::from(1 << power) / 1e3)
        };
        let (buckets, seconds) =
            ((0..14).map(bucket).collect::<Vec<_>>().concat(), f64::from(syncs.iter().sum::<u32>()) / 1e3);
        format!("{buckets}{HISTOGRAM}_bucket{{le=\"+Inf\"}} {}\n{HISTOGRAM}_sum {seconds}\n", syncs.len())
    }

    #[test]
    fn only_the_recent_syncs_count_and_no_single_one() {
        let (mut meter, mut all) = (SyncMeter::default(), Vec::new());
        let mut after = |seconds: u64, syncs: &[u32]| {
            all.extend(syncs);
            meter.note(&metrics(&all), seconds * 1_000)
        };
        assert_eq!(after(0, &[400; 4]), None);
        assert_eq!(after(10, &[2; 1_000]), Some(10));
        assert_eq!(after(20, &[2, 2, 2, 2, 5_000]), Some(10));
        assert_eq!(after(30, &[400; 5]), Some(400));
        assert_eq!(after(40, &[300; 5]), Some(400), "within a third");
        assert_eq!([after(3_640, &[]), after(3_641, &[])], [Some(400), None]);
    }

    #[test]
    fn a_limit_is_named_at_nine_tenths() {
        let folder = tempfile::tempdir().unwrap();
        let named = limit("process_open_fds 922\nprocess_max_fds 1024\n", folder.path());
        assert_eq!(named.as_deref(), Some("it may have 1024 open files, and has nearly all"));
        assert_eq!([nearly_used("x", Some(921), Some(1_024)), nearly_used("x", Some(9), None)], [None, None]);
        std::fs::write(folder.path().join("memory.stat"), "anon 3145728\nfile 99\nanon_thp 2097152\n")
            .unwrap();
        assert_eq!(anonymous_mib(folder.path()), Some(3));
    }
}
