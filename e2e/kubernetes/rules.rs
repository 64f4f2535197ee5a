//! The rules that hold in every case, checked by the logs that the etcds write to their volumes.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use quorate_harness::observer::Logs;

use crate::cluster::namespace;

/// No volume is created and deleted again in less time.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The logs of all members of all clusters. They are held open, so those of deleted volumes count too.
pub(crate) struct MemberLogs {
    clusters: PathBuf,
    by_inode: BTreeMap<u64, File>,
}

impl MemberLogs {
    /// `clusters` is the folder with the files of all clusters.
    pub(crate) fn below(clusters: PathBuf) -> Self {
        Self { clusters, by_inode: BTreeMap::new() }
    }

    fn open_new_ones(&mut self) {
        let entries =
            |folder: PathBuf| fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
        let volumes = entries(self.clusters.clone()).flat_map(|cluster| entries(cluster.join("volumes")));
        for log in volumes.filter_map(|volume| File::open(volume.join("etcd.log")).ok()) {
            if let Ok(metadata) = log.metadata() {
                self.by_inode.entry(metadata.ino()).or_insert(log);
            }
        }
    }

    /// Opens each new log. It never ends.
    pub(crate) async fn follow<T>(&mut self) -> T {
        loop {
            self.open_new_ones();
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Checks each federation in the namespaces of the case, which may have had so many etcd clusters.
    pub(crate) fn check(mut self, clusters: usize) -> Result<()> {
        self.open_new_ones();
        let mut federations: BTreeMap<String, Logs> = BTreeMap::new();
        for log in self.by_inode.values() {
            let path = PathBuf::from(format!("/proc/self/fd/{}", log.as_raw_fd()));
            if let Some(federation) = federation_of(&Logs(vec![path.clone()]))? {
                federations.entry(federation).or_default().0.push(path);
            }
        }
        for (federation, logs) in &federations {
            logs.check_rules(clusters, ".svc").with_context(|| federation.clone())?;
            let ids = logs.cluster_ids()?;
            eprintln!("{federation}: the logs of {} volumes have the cluster ids {ids:?}", logs.0.len());
            ensure!(
                ids.len() <= clusters,
                "{federation} has had more than {clusters} etcd clusters: {ids:?}"
            );
        }
        let written = crate::writes::read_back() > 0;
        ensure!(!written || !federations.is_empty(), "an etcd has run, but no log of it was found");
        Ok(())
    }
}

/// `namespace/name`, by the peer URL of the member; none if it belongs to another case.
fn federation_of(log: &Logs) -> Result<Option<String>> {
    let starts = log.starts()?;
    let mut urls = starts.iter().filter_map(|start| start.process.flag("initial-advertise-peer-urls"));
    Ok(urls.find_map(|url| {
        let mut labels = url.strip_prefix("https://")?.split('.');
        let (slot, place) = (labels.next()?, labels.next()?);
        // A slot is `<federation>-<site>-<ordinal>`, and the sites of the cases have no hyphen.
        let name = slot.rsplitn(3, '-').nth(2)?;
        place.starts_with(namespace()).then(|| format!("{place}/{name}"))
    }))
}
