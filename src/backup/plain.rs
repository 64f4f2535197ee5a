//! Snapshots of etcd's own tools and of Kubernetes distributions: files with a date in their names, among other files.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use jiff::civil::{Date, Time};
use quorate_link::causes::chain;
use quorate_snapshot::artefact::{Artefact, Bytes, beside};
use quorate_snapshot::catalogue::{Listed, by_etcd};
use quorate_snapshot::inspect::{Summary, summary};

use crate::store::{self, Object, Store};
use crate::{remote, work};

/// The number of files that are read, the newest first: a packed one has to be unpacked for that.
const FILES: usize = 1_000;

/// A file or folder that is not used as a snapshot.
#[derive(Debug)]
pub struct Other {
    /// Its key.
    pub key: String,
    /// What it is instead, or why it cannot be read.
    pub what: String,
    /// When it was made, in seconds since 1970; none if it cannot be read.
    pub created: Option<i64>,
}

/// The files at a location without a backup in a known layout.
#[derive(Debug, Default)]
pub(crate) struct PlainFiles {
    /// By folder; if a folder has snapshots of several etcd clusters, by the newest file of each.
    pub(crate) backups: BTreeMap<String, Vec<Listed>>,
    /// All other files.
    pub(crate) others: Vec<Other>,
}

/// Reads the metadata of each file.
pub(crate) async fn examine(store: &Store, objects: &[Object]) -> PlainFiles {
    let mut found = PlainFiles::default();
    let mut folders = BTreeMap::<_, Vec<_>>::new();
    for (object, created) in newest(objects) {
        let what = match remote::open(store, &object.key, object.size).await {
            Ok(bytes) => seen(object, bytes).await.map_err(|what| (what, Some(created))),
            Err(store::Error::Unreadable { source, .. }) => Err((source.to_string(), None)),
            Err(error) => Err((chain(&error), None)),
        };
        match what {
            Ok(seen) => {
                let listed = Listed {
                    key: object.key.clone(),
                    full: true,
                    epoch: 0,
                    first: 0,
                    last: seen.revision,
                    created,
                    size: object.size,
                    ..Listed::default()
                };
                let folder = object.key.rsplit_once('/').map_or("", |(folder, _)| folder);
                folders.entry(folder.to_owned()).or_default().push((listed, seen));
            }
            Err((what, created)) => found.others.push(Other { key: object.key.clone(), what, created }),
        }
    }
    for (folder, files) in folders {
        let mut etcds = by_etcd(files);
        if let [_] = etcds.as_slice() {
            found.backups.extend(etcds.pop().map(|files| (folder, files)));
            continue;
        }
        let named = |files: Vec<Listed>| Some((files.last()?.key.clone(), files));
        found.backups.extend(etcds.into_iter().filter_map(named));
    }
    found
}

/// The files to read with the times when they were made, by their keys.
fn newest(objects: &[Object]) -> Vec<(&Object, i64)> {
    let files = objects.iter().filter(|object| !beside(&object.key));
    let mut files: Vec<_> =
        files.map(|object| (object, dated(&object.key).unwrap_or(object.modified))).collect();
    files.sort_by_key(|(_, created)| Reverse(*created));
    files.truncate(FILES);
    files.sort_by(|(one, _), (other, _)| one.key.cmp(&other.key));
    files
}

async fn seen(object: &Object, bytes: Bytes) -> Result<Summary, String> {
    // Tools that copy or save a file give it its final name at the end.
    if [".part", ".tmp", ".partial"].iter().any(|end| object.key.ends_with(end)) {
        return Err("it is unfinished".to_owned());
    }
    let name = object.key.clone();
    let glance = move || {
        let artefact = Artefact::open(name, Arc::clone(&bytes))?;
        if artefact.database().is_some() {
            return summary(&*bytes);
        }
        let file = tempfile::tempfile()?;
        artefact.copy(&file)?;
        summary(&file)
    };
    work(glance).await.map_err(|error| chain(&error))
}

/// When a file was made, in seconds since 1970, according to its name: a copy has another modification time.
fn dated(key: &str) -> Option<i64> {
    let name = key.rsplit('/').next().unwrap_or(key);
    // `etcd-snapshot-node-1766225100`, as k3s has it: seconds, between 2014 and 2065.
    let numbers = name.split(|c: char| !c.is_ascii_digit());
    let mut seconds = numbers.clone().filter(|part| part.len() == 10).filter_map(|part| part.parse().ok());
    if let Some(seconds) = seconds.rfind(|seconds| (1_400_000_000..3_000_000_000).contains(seconds)) {
        return Some(seconds);
    }
    // `snapshot_2026-12-20_101500.db`, `2026-12-20T10:15:00Z_etcd`, `db-20261220-1015`.
    let digits: String = numbers.collect();
    let number = |begin: usize, length: usize| digits.get(begin..begin + length)?.parse::<i16>().ok();
    let day = |at| {
        let part = |begin| i8::try_from(number(at + begin, 2)?).ok();
        let year = number(at, 4).filter(|year| (2014..2066).contains(year))?;
        Some((at, Date::new(year, part(4)?, part(6)?).ok()?))
    };
    let (at, day) = (0..digits.len()).find_map(day)?;
    let part = |begin| number(at + begin, 2).and_then(|part| i8::try_from(part).ok());
    let time = Time::new(part(8).unwrap_or(0), part(10).unwrap_or(0), part(12).unwrap_or(0), 0);
    let moment = day.to_datetime(time.unwrap_or_default()).to_zoned_datetime(jiff::tz::TimeZone::UTC);
    moment.ok().map(|moment| moment.timestamp().as_second())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_contain_the_time() {
        for (name, when) in [
            ("snapshot_2026-12-20_101500.db", Some(1_797_761_700)),
            ("backup/2026-12-20T10:15:00Z_etcd.zip", Some(1_797_761_700)),
            ("etcd-snapshot-node1-1766225100", Some(1_766_225_100)),
            ("on-demand-node-2024-1766225100.zip", Some(1_766_225_100)),
            ("db-20261220-1015.gz", Some(1_797_761_700)),
            ("etcd-2024-02-29.db", Some(1_709_164_800)),
            ("main.db", None),
            ("etcd-3.6.16-v2.db", None),
        ] {
            assert_eq!(dated(name), when, "{name}");
        }
    }
}
