//! Decides how a continuous backup stays within its share of a disk. Pure.

/// The bytes of an agent's disk that a backup has to leave free. A federation that is `sharing` the disk with so many
/// bytes leaves half as many in addition, so the largest one is refused while there is room for smaller ones.
pub fn reserve(disk: u64, sharing: Option<u64>) -> u64 {
    (disk / 20).min(1 << 30) + sharing.unwrap_or(0) / 2
}

/// The sizes that matter, in bytes.
#[derive(Debug, Clone, Copy)]
pub struct Room {
    /// The whole disk.
    pub disk: u64,
    /// Its free space.
    pub free: u64,
    /// What the backups may take.
    pub share: u64,
    /// What they take.
    pub used: u64,
    /// The newest full snapshot.
    pub full: u64,
}

impl Room {
    /// A kubelet evicts pods below a tenth.
    const fn reserve(&self) -> u64 {
        self.disk / 9
    }

    /// Whether a file fits, with a temporary one that does not count towards the share.
    pub fn admits(&self, file: u64, temporary: u64) -> Result<(), String> {
        let (Self { free, share, used, .. }, needed) = (self, self.reserve() + file + temporary);
        if used + file > *share {
            return Err(format!(
                "the backups need {} bytes, and their share is {share}; raise it",
                used + file
            ));
        }
        if *free < needed {
            return Err(format!(
                "the disk has {free} bytes left, and {needed} are needed, since a ninth of it has to stay free; free some space"
            ));
        }
        Ok(())
    }

    /// The size at which an incremental backup ends.
    pub const fn step(&self) -> u64 {
        self.share / 32
    }

    /// Whether a new set has to begin while it still fits: only then can the present one be deleted.
    pub const fn is_tight(&self) -> bool {
        self.used + self.full * 3 / 2 + 2 * self.step() > self.share
    }

    /// What may stay when old sets are deleted.
    pub fn retained(&self) -> u64 {
        self.share.min((self.used + self.free).saturating_sub(self.reserve())).saturating_sub(2 * self.full)
            / 2
    }
}

#[test]
fn the_next_full_snapshot_always_fits() {
    for full in [1, 100, 300] {
        let mut room = Room { disk: 9_000, free: 5_000, share: 1_000, used: 0, full };
        room.used = room.retained().max(full);
        assert!(!room.is_tight());
        while !room.is_tight() {
            room.used += room.step();
        }
        assert_eq!(room.admits(full * 3 / 2, 2_000), Ok(()));
        assert!(room.admits(full, 4_000).is_err() && room.admits(600, 0).is_err());
    }
}

#[test]
fn a_federation_that_fills_its_share_leaves_room_for_the_others() {
    let (disk, others) = (10_000, 4_000);
    let largest =
        (0..disk).take_while(|used| others + used + reserve(disk, Some(*used)) <= disk).last().unwrap();
    // One of the others has 500 bytes, and makes its next full snapshot.
    assert!(others + largest + 500 + reserve(disk, Some(1_000)) <= disk, "{largest}");
}
