//! When a federation is deleted, and when a missing file is only a missing file (docs/internals/agreement.md). Pure.
//!
//! A `FederatedEtcd` that is missing at one site is drift: nothing stops. Once every site reports that it was deleted,
//! the members are stopped; data and records stay, and a `FederatedEtcd` of the same name resumes them.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::federation::observed::AgedObservation;
use crate::federation::view::REACHABLE_MS;
use crate::id::SiteName;
use crate::intent::record::Record;

/// The state of the manifest folder, as far as it distinguishes a deletion from an accident.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FolderState {
    /// The folder that was read; none if it is missing or cannot be read.
    pub folder: Option<FolderId>,
    /// Entries of any kind in it.
    pub entries: usize,
    /// Federations that its files describe.
    pub described: usize,
    /// Some file is invalid, so it is unknown which federation it describes.
    pub unclear: bool,
}

/// Device and inode of a folder: they differ once another file system is mounted or unmounted there.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FolderId {
    /// The device.
    pub device: u64,
    /// The inode.
    pub inode: u64,
}

/// Why a missing manifest is not treated as deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Doubt {
    /// The folder is missing or cannot be read.
    NoFolder,
    /// The folder is not the one in which the file was seen last.
    OtherFolder,
    /// The folder is empty, like a mount point without its file system.
    Empty,
    /// Several federations disappeared and none is left.
    AllAtOnce,
    /// An invalid file may be the one that describes it.
    Unclear,
}

impl fmt::Display for Doubt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoFolder => "the folder is missing or cannot be read",
            Self::OtherFolder => "the folder is another one than before: mounted, unmounted or replaced",
            Self::Empty => "the folder is empty, as a mount point is without its file system",
            Self::AllAtOnce => "all files are gone at once",
            Self::Unclear => "another file has a mistake and may be the one",
        })
    }
}

/// Whether a federation whose file was last seen in `seen_in`, and is missing now, was deleted. `vanished` is the
/// number of federations that are missing like this one, itself included.
pub fn vanished(seen_in: FolderId, vanished: usize, now: FolderState) -> Result<(), Doubt> {
    let Some(folder) = now.folder else { return Err(Doubt::NoFolder) };
    if folder != seen_in {
        return Err(Doubt::OtherFolder);
    }
    if now.entries == 0 {
        return Err(Doubt::Empty);
    }
    if now.described == 0 && vanished > 1 {
        return Err(Doubt::AllAtOnce);
    }
    if now.unclear { Err(Doubt::Unclear) } else { Ok(()) }
}

/// The progress of a deletion.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Deletion {
    /// It is not deleted here.
    No,
    /// It is deleted here; this site still has it, or is unreachable.
    Waits(SiteName),
    /// It is deleted at every participating site.
    Everywhere,
}

/// Decides from the reports of the participating sites. `here`: the local `FederatedEtcd` was deleted.
pub fn judge(
    me: &SiteName,
    here: bool,
    record: &Record,
    parts: &[SiteName],
    observations: &[(SiteName, AgedObservation)],
) -> Deletion {
    if !here {
        return Deletion::No;
    }
    let others = || parts.iter().filter(|site| *site != me);
    let fresh = |site: &SiteName| {
        let (_, received) =
            observations.iter().find(|(name, received)| name == site && received.age_ms < REACHABLE_MS)?;
        Some(&received.observation)
    };
    let reported = |site: &SiteName| fresh(site).filter(|o| o.deleted);
    // A site that has concluded it had reports of all sites, including this one; some may be switched off since.
    let concluded = |site: &SiteName| {
        reported(site)
            .is_some_and(|o| o.record.deleted && o.record.uid == record.uid && o.record.epoch == record.epoch)
    };
    // That site still has it, or has it again: an earlier conclusion is void.
    if let Some(site) = others().find(|site| fresh(site).is_some_and(|o| !o.deleted)) {
        return Deletion::Waits(site.clone());
    }
    if others().any(concluded) {
        return Deletion::Everywhere;
    }
    match others().find(|site| reported(site).is_none()) {
        Some(site) => Deletion::Waits(site.clone()),
        None => Deletion::Everywhere,
    }
}

impl Record {
    /// Updates the record, if necessary. `here`: the local `FederatedEtcd` exists, which resumes stopped members,
    /// whatever the other sites have. One that is deleted everywhere stops them.
    pub fn deleted_by(&self, here: bool, deletion: &Deletion) -> Option<Self> {
        let deleted = if here {
            false
        } else {
            self.deleted || (*deletion == Deletion::Everywhere && self.uid.is_some())
        };
        (deleted != self.deleted).then(|| Self { deleted, ..self.clone() })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::federation::observed::SiteObservation;
    use crate::id::{Digest, Epoch, FederationKey, Uid};

    const FOLDER: FolderId = FolderId { device: 1, inode: 2 };

    #[test]
    fn a_file_that_is_gone_is_a_deletion_only_if_nothing_else_explains_it() {
        let state = FolderState { folder: Some(FOLDER), entries: 2, described: 1, unclear: false };
        assert_eq!(vanished(FOLDER, 1, state), Ok(()));
        assert_eq!(vanished(FOLDER, 2, state), Ok(()), "others are still there");
        assert_eq!(
            vanished(FOLDER, 1, FolderState { described: 0, ..state }),
            Ok(()),
            "the only one, not the only file"
        );
        assert_eq!(vanished(FOLDER, 2, FolderState { described: 0, ..state }), Err(Doubt::AllAtOnce));
        assert_eq!(vanished(FOLDER, 1, FolderState { entries: 0, described: 0, ..state }), Err(Doubt::Empty));
        assert_eq!(vanished(FOLDER, 1, FolderState { folder: None, ..state }), Err(Doubt::NoFolder));
        assert_eq!(vanished(FOLDER, 1, FolderState { unclear: true, ..state }), Err(Doubt::Unclear));
        for other in [FolderId { device: 9, ..FOLDER }, FolderId { inode: 9, ..FOLDER }] {
            assert_eq!(vanished(other, 1, state), Err(Doubt::OtherFolder));
        }
    }

    fn site(name: &str) -> SiteName {
        SiteName::new(name).unwrap()
    }

    fn record() -> Record {
        let key: FederationKey = serde_json::from_str(r#"{"namespace": "etcd", "name": "main"}"#).unwrap();
        Record { uid: Some(Uid(7)), epoch: Epoch(1), ..Record::new(key) }
    }

    /// The reports of sites: `here`, `deleted`, `silent` (deleted, but unreachable now) or `stopped`.
    fn observed(text: &[(&str, &str)]) -> Vec<(SiteName, AgedObservation)> {
        let one = |(name, word): &(&str, &str)| {
            let record = Record { deleted: *word == "stopped", ..record() };
            let observation = SiteObservation {
                spec: (*word == "here").then_some(Digest([1; 32])),
                deleted: *word != "here",
                record: Arc::new(record.summary()),
                ..SiteObservation::empty(site(name))
            };
            let age_ms = if *word == "silent" { 60_000 } else { 0 };
            (site(name), AgedObservation { observation: Arc::new(observation), age_ms })
        };
        text.iter().map(one).collect()
    }

    fn judged(here: bool, text: &[(&str, &str)]) -> Deletion {
        let parts: Vec<SiteName> = ["east", "north", "west"].map(site).to_vec();
        judge(&site("east"), here, &record(), &parts, &observed(text))
    }

    #[test]
    fn every_site_must_report_the_deletion() {
        let all = [("north", "deleted"), ("west", "deleted")];
        assert_eq!(judged(true, &all), Deletion::Everywhere);
        assert_eq!(judged(false, &all), Deletion::No);
        for word in ["here", "silent"] {
            let text = [("north", "deleted"), ("west", word)];
            assert_eq!(judged(true, &text), Deletion::Waits(site("west")));
        }
        assert_eq!(judged(true, &[("north", "deleted")]), Deletion::Waits(site("west")), "never heard");
        let text = [("north", "stopped"), ("west", "silent")];
        assert_eq!(judged(true, &text), Deletion::Everywhere, "north has heard west");
        let text = [("north", "stopped"), ("west", "here")];
        assert_eq!(judged(true, &text), Deletion::Waits(site("west")), "it was declared again there since");
        assert_eq!(judged(true, &[("north", "here"), ("west", "deleted")]), Deletion::Waits(site("north")));
    }

    #[test]
    fn it_is_remembered_until_it_is_declared_again() {
        let stopped = record().deleted_by(false, &Deletion::Everywhere).unwrap();
        assert!(stopped.deleted);
        assert_eq!(stopped.deleted_by(false, &Deletion::No), None, "an agent that starts has not looked yet");
        assert_eq!(stopped.deleted_by(false, &Deletion::Waits(site("west"))), None);
        assert!(!stopped.deleted_by(true, &Deletion::No).unwrap().deleted);
        assert_eq!(record().deleted_by(false, &Deletion::Waits(site("west"))), None);
    }
}
