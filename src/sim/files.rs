//! Backup files: the folders of sites and of the bucket, what can be restored from them, and their faults.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::backup::{Earlier, FileState, Listed, Sets};
use quorate_core::id::{Epoch, FileId, Revision, Uid};

use crate::world::World;

/// The data of an etcd.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct State {
    /// Its revision.
    pub revision: Revision,
    /// The digest of all writes up to it.
    pub digest: u64,
    /// How often its users have changed.
    pub users: u64,
}

/// A manifest entry with its file.
#[derive(Debug, Clone, Copy)]
pub struct Stored {
    /// The entry.
    pub listed: Listed,
    /// The digest to which its changes were applied; none for a full snapshot.
    pub from: Option<u64>,
    /// The data that it ends with.
    pub to: State,
    /// `Whole`, `Missing`, or `Damaged` without another size or time.
    pub state: FileState,
    /// Rises when the file is written again.
    pub modified_s: i64,
}

/// The backups of one uid at one place.
#[derive(Debug, Clone, Default)]
pub struct Folder {
    /// The manifest.
    pub files: Vec<Stored>,
    /// The sets that have passed their verification.
    pub verified: BTreeSet<FileId>,
    /// The label of a divergence.
    pub diverged: Option<(Epoch, Revision)>,
    /// The label of a deletion.
    pub deleted: Option<(Epoch, Revision)>,
    /// Rises with each change by an agent.
    pub version: u64,
    /// When a file was deleted last.
    pub deleted_at: Option<u64>,
    /// When one was damaged last.
    pub damaged_at: Option<u64>,
}

/// The folders of a place.
pub type Folders = BTreeMap<Uid, Folder>;

impl Folder {
    /// What the manifest lists.
    pub fn manifest(&self) -> Sets {
        let mut sets = Sets::default();
        self.files.iter().for_each(|stored| sets.add(&stored.listed));
        sets.verified(|set| self.verified.contains(&set));
        sets.diverged = self.diverged;
        sets
    }

    /// A file with its entry.
    pub fn get(&self, id: FileId) -> Option<&Stored> {
        self.files.iter().rfind(|stored| stored.listed.file.id == id)
    }

    /// Compares what is known with a listing.
    pub fn list(&self, sets: &mut Sets) {
        let exists = |id| self.get(id).filter(|stored| stored.state != FileState::Missing);
        sets.compare(|id| exists(id).map(|stored| Some((stored.listed.file.size, stored.modified_s))));
    }

    /// Adds a file, or writes it again.
    pub fn put(&mut self, stored: Stored) {
        self.version += 1;
        match self.files.iter_mut().find(|known| known.listed.file.id == stored.listed.file.id) {
            Some(known) => (known.state, known.modified_s) = (FileState::Whole, known.modified_s + 1),
            None => self.files.push(stored),
        }
    }

    /// Removes the entries and files that fail a test.
    pub fn retain(&mut self, keeps: impl Fn(&Listed) -> bool) {
        let before = self.files.len();
        self.files.retain(|stored| keeps(&stored.listed));
        self.version += u64::from(self.files.len() != before);
    }

    /// The most recent data that a restore gives, without any code of the product. Changes that are applied to other
    /// data than they were made on give data that never existed.
    pub fn restore(&self, counts: impl Fn(&Stored) -> bool, real: impl Fn(State) -> bool) -> Option<State> {
        let from = |full: &Stored| {
            let mut state = full.to;
            let follows = |stored: &&Stored, after: Revision| {
                stored.listed.set == full.listed.set
                    && (stored.listed.file.first.0..=stored.to.revision.0).contains(&(after.0 + 1))
                    && counts(stored)
            };
            while let Some(next) = self.files.iter().find(|stored| follows(stored, state.revision)) {
                // The files of two leaders overlap, and fit together if both are of the real history.
                let overlaps = next.listed.file.first <= state.revision;
                let fits =
                    if overlaps { real(state) && real(next.to) } else { next.from == Some(state.digest) };
                let digest = if fits { next.to.digest } else { !next.to.digest };
                state = State { revision: next.to.revision, digest, ..state };
            }
            state
        };
        // In the model a restored etcd counts its revisions from the start.
        let fulls = self.files.iter().filter(|stored| stored.from.is_none() && counts(stored));
        let epoch = fulls.clone().map(|stored| stored.listed.epoch).max();
        let fulls = fulls.filter(|stored| Some(stored.listed.epoch) == epoch);
        fulls.map(from).max_by_key(|state| (state.revision, state.users))
    }

    /// What a survey finds.
    pub fn earlier(&self, uid: Uid, place: &str) -> Option<Earlier> {
        let there = self.files.iter().filter(|stored| stored.state != FileState::Missing);
        let newest =
            there.map(|stored| &stored.listed).max_by_key(|listed| (listed.epoch, listed.file.last))?;
        let (epoch, revision) = (newest.epoch, newest.file.last);
        let deleted_at = self.deleted.filter(|at| *at >= (epoch, revision)).map(|_| 1);
        Some(Earlier {
            uid,
            epoch,
            revision,
            saved_at: newest.file.made_s,
            size: 1,
            place: place.into(),
            deleted_at,
            unnamed: false,
        })
    }
}

impl World {
    /// Deletes or damages files at some sites, as bits: all of them, or the one that a draw selects.
    pub(crate) fn spoil_backups(&mut self, sites: u32, one: Option<u64>, state: FileState) -> bool {
        let (now, mut struck) = (self.now, false);
        let places = self.sites.iter_mut().enumerate().filter(|(s, _)| sites >> s & 1 == 1);
        for folder in places.flat_map(|(_, site)| site.backups.values_mut()) {
            let count = folder.files.len() as u64;
            let hit = |(_, n): &(&mut Stored, u64)| one.is_none_or(|draw| draw % count == *n);
            for (stored, _) in folder.files.iter_mut().zip(0..).filter(hit) {
                struck |= stored.state == FileState::Whole;
                stored.state = if stored.state == FileState::Missing { stored.state } else { state };
            }
            *if state == FileState::Missing { &mut folder.deleted_at } else { &mut folder.damaged_at } =
                Some(now);
        }
        struck
    }
}
