//! What the controller assigns to the backups of its site.

use super::staging::Stage;
use super::{Schedule, Set, Wanted};
use crate::federation::spec::BackupSpec;
use crate::federation::standby::Promotion;
use crate::id::{Digest, Epoch, Index, MemberId, Revision, SiteName, Slot, Term, Uid};

/// How many sites have to hold a backup: the one that makes it, and two others. All sites get copies.
pub const SITES: usize = 3;

/// Whether the standby replicas of the local site keep copies too: only where two other sites cannot.
pub const fn needs_standbys(other_sites: usize) -> bool {
    other_sites + 1 < SITES
}

/// The part of the local site.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Role {
    /// It keeps and audits copies.
    #[default]
    Hold,
    /// It also backs up the member of this slot, and supplies all other places.
    Save(Slot),
    /// It also supplies sites that lack files, because the federation hibernates and no new backup can replace them.
    Share,
    /// The federation was deleted on purpose: its backups are labelled, and nothing else is done with them.
    Deleted,
}

/// The work of the local site. A change ends the work in progress.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Assignment {
    /// The federation whose backups are meant; before the site is bound, the one that is to be restored.
    pub uid: Option<Uid>,
    /// The site is bound to that uid.
    pub bound: bool,
    /// The highest epoch of which files are accepted.
    pub epoch: Epoch,
    /// The part of the site.
    pub role: Role,
    /// The other sites of the federation.
    pub others: Vec<SiteName>,
    /// Stores and intervals.
    pub spec: BackupSpec,
    /// All backups of this name are to be found, for the spec with this digest (rule I20).
    pub survey: Option<Digest>,
    /// The best backup is to be put together from all copies, for the restore that starts this epoch.
    pub gather: Option<Epoch>,
    /// The sites that take no part in that restore.
    pub lost: Vec<SiteName>,
    /// What a standby adds to the work.
    pub duties: Option<Box<Duties>>,
}

/// The work in a federation with a standby (rules I24 to I26).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Duties {
    /// The site that gets the tail. The others look for its promotion in the store.
    pub standby: Option<SiteName>,
    /// The promotion of the local site, which the store has to show.
    pub announces: Option<Promotion>,
    /// The stopped member whose last data are to be saved, and the revision at which the promoted site has left them.
    pub saves: Option<(Slot, Revision)>,
}

impl Assignment {
    /// The site that gets the tail.
    pub fn standby(&self) -> Option<&SiteName> {
        self.duties.as_ref()?.standby.as_ref()
    }

    /// Whether a set is not copied, because it is readable and an encrypted one is about to replace it.
    pub fn withholds(&self, set: &Set) -> bool {
        matches!(self.role, Role::Save(_)) && set.head.keys.is_none() && !self.spec.recipients().is_empty()
    }

    /// The intervals.
    pub fn schedule(&self) -> Schedule {
        Schedule::of(Some(&self.spec))
    }
}

/// One run of an etcd process as leader. Within it the data only move forward.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Run {
    /// The member.
    pub member: MemberId,
    /// Its raft term.
    pub term: Term,
    /// How often its supervisor has started it.
    pub starts: u64,
    /// Its process id.
    pub pid: Option<u32>,
}

/// The member that is backed up, as it was polled last.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Leader {
    /// Its run.
    pub run: Run,
    /// Its revision.
    pub revision: Revision,
    /// Its applied index, which also rises with changes of users and roles.
    pub applied: Index,
    /// The size of its database in bytes.
    pub db_size: u64,
    /// It is the last member of a hibernation, and may have no quorum.
    pub sealing: bool,
}

/// An assignment with the current state of the federation.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BackupJob {
    /// The work.
    pub assignment: Assignment,
    /// The member that is backed up; none while it does not answer as leader.
    pub leader: Option<Leader>,
    /// What all sites request.
    pub wanted: Wanted,
    /// The highest revision of this epoch that another site holds.
    pub elsewhere: Revision,
    /// A site could not verify the local newest set, or has long been unable to complete it.
    pub rejected: bool,
    /// The reachable sites that report less than this one holds, or another set.
    pub lacking: Vec<SiteName>,
    /// The data to prepare for a seed.
    pub stage: Option<Box<Stage>>,
}
