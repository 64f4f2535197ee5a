//! The backup sets of one federation at one place: what the manifest lists, and what audits have found of the files.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::controller::DataHash;
use crate::federation::member::Mark;
use crate::id::{ClusterId, Digest, Epoch, FileId, MemberId, Revision};

/// The state of etcd's users and roles. Enabling authentication does not raise the revision.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Auth {
    /// Whether clients have to authenticate.
    pub enabled: bool,
    /// Rises with each change of users and roles.
    pub revision: u64,
}

/// What is known of a listed file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileState {
    /// It exists with its size, and was not read yet.
    Unread,
    /// It was read and has its checksum.
    Whole,
    /// It was modified, and does not count until it is read.
    Modified,
    /// It has another size or checksum.
    Damaged,
    /// It does not exist.
    Missing,
}

/// A backup file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct File {
    /// Its id.
    pub id: FileId,
    /// The number of its manifest entry.
    pub seq: u64,
    /// Its size in bytes.
    pub size: u64,
    /// Its first revision; 0 for a full snapshot.
    pub first: Revision,
    /// Its last revision.
    pub last: Revision,
    /// When it was made, in seconds since 1970.
    pub made_s: u64,
    /// Its modification time in the last listing; 0 before that.
    pub modified_s: i64,
    /// Its state.
    pub state: FileState,
}

impl File {
    /// Whether it counts.
    pub const fn is_good(&self) -> bool {
        matches!(self.state, FileState::Unread | FileState::Whole)
    }
}

/// The manifest entry of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Listed {
    /// The file.
    pub file: File,
    /// The full snapshot of its set.
    pub set: FileId,
    /// The epoch.
    pub epoch: Epoch,
    /// The etcd cluster, unless a checkpoint has dropped it.
    pub cluster: Option<ClusterId>,
    /// The users and roles; only a full snapshot contains them.
    pub auth: Auth,
    /// The hash of the live etcd at a revision that the set contains.
    pub hash: Option<(Revision, DataHash)>,
    /// The member that was backed up, and how far its log was durable then.
    pub served: Option<(MemberId, Mark)>,
    /// The [`fingerprint`] of the keys for which it is encrypted.
    pub keys: Option<Digest>,
}

/// Identifies a list of public keys; none for an empty one.
pub fn fingerprint(recipients: &[String]) -> Option<Digest> {
    (!recipients.is_empty()).then(|| Digest::of(recipients.concat().as_bytes()))
}

/// A full snapshot with its incremental backups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Set {
    /// The entry of the full snapshot, with the newest hash and the last member of any file.
    pub head: Listed,
    /// A restore of it has succeeded here.
    pub verified: bool,
    /// The full snapshot, then the others in the order of their revisions. Never empty.
    files: Vec<File>,
}

impl Set {
    /// All listed files.
    pub fn files(&self) -> &[File] {
        &self.files
    }

    /// The last listed file.
    pub fn last(&self) -> &File {
        self.files.last().unwrap_or(&self.head.file)
    }

    /// The files that a restore can use: up to the first one that is bad, or that follows a gap.
    pub fn usable(&self) -> &[File] {
        let mut end = Revision(0);
        let follows = |file: &&File| {
            let before = std::mem::replace(&mut end, file.last);
            file.is_good() && file.first.0 <= before.0.saturating_add(1)
        };
        &self.files[..self.files.iter().take_while(follows).count()]
    }

    /// Whether a restore can use all of it.
    pub fn is_whole(&self) -> bool {
        self.usable().len() == self.files.len()
    }

    /// Why it is not whole.
    pub fn damage(&self) -> Option<String> {
        let file = self.files.get(self.usable().len())?;
        Some(match file.state {
            FileState::Missing => format!("{}.qseg is missing", file.id),
            FileState::Damaged => format!("{}.qseg is damaged", file.id),
            FileState::Modified => format!("{}.qseg was modified", file.id),
            FileState::Unread | FileState::Whole => {
                format!("the changes before revision {} are missing", file.first)
            }
        })
    }
}

/// Which files an audit reads. Each depth includes those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Depth {
    /// Those that were modified.
    Modified,
    /// Those of the newest set that were never read.
    Unread,
    /// The whole newest set.
    Newest,
    /// All files.
    All,
}

/// The sets of a place, in the order of their arrival.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Sets {
    sets: Vec<Set>,
    /// The etcd of this epoch was found without the state that the backups have at this revision (rule I19).
    pub diverged: Option<(Epoch, Revision)>,
}

impl Sets {
    /// Adds a file, or replaces what is known of it. One without its full snapshot is of no use, and is ignored.
    pub fn add(&mut self, listed: &Listed) {
        if listed.file.id == listed.set && self.get(listed.set).is_none() {
            return self.sets.push(Set { head: *listed, verified: false, files: vec![listed.file] });
        }
        let Some(set) = self.sets.iter_mut().rfind(|set| set.head.set == listed.set) else { return };
        if let Some(known) = set.files.iter_mut().rfind(|file| file.id == listed.file.id) {
            *known = listed.file;
            return;
        }
        let at = set.files.partition_point(|file| file.last <= listed.file.last).max(1);
        if at == set.files.len() {
            set.head.hash = listed.hash.or(set.head.hash);
            set.head.served = listed.served.or(set.head.served);
        }
        set.files.insert(at, listed.file);
    }

    /// Takes the results of verifications from the manifest.
    pub fn verified(&mut self, passed: impl Fn(FileId) -> bool) {
        for set in &mut self.sets {
            set.verified = passed(set.head.set);
        }
    }

    /// Keeps what audits have found before the manifest was read again.
    pub fn inherit(&mut self, before: &Self) {
        let known: BTreeMap<FileId, &File> = before.files().map(|file| (file.id, file)).collect();
        for file in self.files_mut() {
            if let Some(known) = known.get(&file.id) {
                (file.state, file.modified_s) = (known.state, known.modified_s);
            }
        }
    }

    /// Compares the files with a listing of those that exist, which may have their sizes and modification times.
    pub fn compare(&mut self, listing: impl Fn(FileId) -> Option<Option<(u64, i64)>>) {
        for file in self.files_mut() {
            let found = listing(file.id).map(|measures| measures.unwrap_or((file.size, file.modified_s)));
            file.state = match found {
                None => FileState::Missing,
                Some((size, _)) if size != file.size => FileState::Damaged,
                Some(_) if file.state == FileState::Missing => FileState::Modified,
                Some((_, at)) if file.modified_s != 0 && at != file.modified_s => FileState::Modified,
                Some(_) => file.state,
            };
            file.modified_s = found.map_or(0, |(_, at)| at);
        }
    }

    /// The files that an audit has to read.
    pub fn to_read(&self, depth: Depth) -> Vec<File> {
        let newest = [self.newest(), self.best()].map(|set| set.map(|set| set.head.set));
        let of = |set: &Set| {
            let newest = newest.contains(&Some(set.head.set));
            let wanted = move |file: &&File| match file.state {
                FileState::Missing => false,
                FileState::Modified => true,
                FileState::Unread if newest => depth >= Depth::Unread,
                _ => depth >= if newest { Depth::Newest } else { Depth::All },
            };
            set.files.iter().filter(wanted).copied().collect::<Vec<_>>()
        };
        self.sets.iter().flat_map(of).collect()
    }

    /// Takes the result of reading a file, unless that was replaced or modified meanwhile.
    pub fn read(&mut self, read: &File, whole: bool) {
        // A first listing may have added the time meanwhile.
        let same = |file: &&mut File| {
            file.id == read.id && file.state == read.state && [0, file.modified_s].contains(&read.modified_s)
        };
        if let Some(file) = self.files_mut().find(same) {
            file.state = if whole { FileState::Whole } else { FileState::Damaged };
        }
    }

    /// The set with an id.
    pub fn get(&self, id: FileId) -> Option<&Set> {
        self.sets.iter().rfind(|set| set.head.set == id)
    }

    /// The set with the most recent data that the manifest lists, whatever has happened to its files.
    pub fn newest(&self) -> Option<&Set> {
        self.sets.iter().max_by_key(|set| (set.head.epoch, set.last().last))
    }

    /// That one, if it is of this epoch.
    pub fn current(&self, epoch: Epoch) -> Option<&Set> {
        self.newest().filter(|set| set.head.epoch == epoch)
    }

    /// The files that cannot be combined with the newest set of another history: all that it lacks, unless they end before it.
    pub fn forked_from(&self, other: &Self) -> Vec<FileId> {
        let Some(theirs) = other.newest() else { return Vec::new() };
        let files = self
            .newest_first()
            .into_iter()
            .filter(|set| set.head.epoch == theirs.head.epoch)
            .flat_map(Set::files);
        files
            .filter(|file| file.last >= theirs.head.file.last && other.file(file.id).is_none())
            .map(|file| file.id)
            .collect()
    }

    /// The revision of [`Sets::diverged`], until a later epoch has backups.
    pub fn divergence(&self) -> Option<Revision> {
        let newest = self.newest().map(|set| set.head.epoch);
        self.diverged.filter(|(epoch, _)| Some(*epoch) >= newest).map(|(_, revision)| revision)
    }

    /// The set from which the most recent data can be restored.
    pub fn best(&self) -> Option<&Set> {
        let usable = self.sets.iter().filter_map(|set| Some((set, set.usable().last()?.last)));
        usable.max_by_key(|(set, last)| (set.head.epoch, *last)).map(|(set, _)| set)
    }

    /// All sets, in the order of [`Sets::newest`].
    pub fn newest_first(&self) -> Vec<&Set> {
        let mut sets: Vec<&Set> = self.sets.iter().rev().collect();
        sets.sort_by_key(|set| Reverse((set.head.epoch, set.last().last)));
        sets
    }

    /// Whether the data that can be restored here are as recent as those of a set, with users that are as recent.
    pub fn reaches(&self, other: &Set) -> bool {
        let reach = |set: &Set, last: &File| {
            (set.head.epoch, last.last, set.head.auth.revision, set.head.auth.enabled)
        };
        self.best().and_then(|set| Some(reach(set, set.usable().last()?))) >= Some(reach(other, other.last()))
    }

    /// The files that other places get: what can be restored of the newest set, unless etcd lacks its state.
    pub fn offered(&self) -> &[File] {
        self.newest().filter(|_| self.divergence().is_none()).map_or(&[], Set::usable)
    }

    /// The good files that may help another site in a restore, also those after a gap: of the best set and newer ones.
    pub fn worth_passing_on(&self) -> Vec<File> {
        let (sets, best) = (self.newest_first(), self.best().map(|set| set.head.set));
        let count = sets.iter().position(|set| Some(set.head.set) == best).map_or(sets.len(), |at| at + 1);
        sets.into_iter()
            .take(count)
            .rev()
            .flat_map(|set| &set.files)
            .filter(|file| file.is_good())
            .copied()
            .collect()
    }

    /// The set that is to be verified: the newest one, unless it is verified, incomplete, or must not be pruned.
    pub fn unverified(&self) -> Option<FileId> {
        let set = self.newest().filter(|set| set.is_whole() && self.divergence().is_none())?;
        (!set.verified).then_some(set.head.set)
    }

    /// The ids of all listed files.
    pub fn ids(&self) -> BTreeSet<FileId> {
        self.files().map(|file| file.id).collect()
    }

    /// The file with an id, if it is listed.
    pub fn file(&self, id: FileId) -> Option<&File> {
        self.sets.iter().rev().flat_map(|set| set.files.iter().rev()).find(|file| file.id == id)
    }

    /// The offered files that have to be copied here.
    pub fn lacks(&self, offered: &[FileId]) -> Vec<FileId> {
        let mut good: Vec<FileId> = self.files().filter(|file| file.is_good()).map(|file| file.id).collect();
        good.sort_unstable();
        offered.iter().copied().filter(|id| good.binary_search(id).is_err()).collect()
    }

    /// The listed files that no restore can use.
    pub fn unusable(&self) -> Vec<FileId> {
        self.sets.iter().flat_map(|set| &set.files[set.usable().len()..]).map(|file| file.id).collect()
    }

    /// The same, once nothing can be gained from them: a newer set is whole, and no file waits to be read.
    pub fn obsolete(&self) -> Vec<FileId> {
        let replaced = self.newest().is_some_and(|set| set.verified && set.is_whole());
        let unsure = self.files().any(|file| file.state == FileState::Modified);
        if replaced && !unsure && self.divergence().is_none() { self.unusable() } else { Vec::new() }
    }

    /// The bytes of all files that exist.
    pub fn size(&self) -> u64 {
        self.files().filter(|file| file.state != FileState::Missing).map(|file| file.size).sum()
    }

    fn files(&self) -> impl Iterator<Item = &File> {
        self.sets.iter().flat_map(|set| &set.files)
    }

    fn files_mut(&mut self) -> impl Iterator<Item = &mut File> {
        self.sets.iter_mut().flat_map(|set| &mut set.files)
    }
}
