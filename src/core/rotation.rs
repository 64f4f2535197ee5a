//! The rotation of the three CA roots of a site (docs/operate/rotate-certificates.md): its phases, and what each one
//! demands of all members of the mesh. Roots are named by their SHA-256. Pure.

use serde::{Deserialize, Serialize};

use crate::id::Digest;
use crate::isolation::BundleState;
use crate::reason::{Code, Reason};

/// An agent root, a peer root and a client root.
pub type Set = [Digest; 3];

/// The phases, in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// All agents and members come to trust the next roots.
    Add,
    /// Applications get certificates of the next client root; an operator confirms that they use them.
    Applications,
    /// All other certificates are issued by the next roots.
    Reissue,
    /// The old roots are removed.
    Drop,
}

/// The durable state of a site.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Rotation {
    /// Rises with each change, so that other sites never go back to earlier roots.
    pub generation: u64,
    /// None between two rotations.
    pub phase: Option<Phase>,
    /// A key was stolen: no restart waits for a window, and no member keeps the old roots.
    pub compromised: bool,
    /// The theft was reported when the keys of this rotation existed already: another one has to follow.
    pub again: bool,
    /// The roots that are to be trusted, the oldest first. One set is ahead of its rotation: members read it with any
    /// restart, so that this rotation needs none.
    pub sets: Vec<Set>,
    /// All earlier roots.
    pub retired: Vec<Digest>,
}

/// What has to hold for every member before the next phase.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Demand {
    /// A member that trusts the first root trusts the second one too.
    pub together: Vec<(Digest, Digest)>,
    /// These have signed none of its certificates.
    pub unused: Vec<Digest>,
    /// These are not in its files.
    pub retired: Vec<Digest>,
    /// Nor has its etcd read them; see [`Rotation::compromised`].
    pub compromised: bool,
}

/// The roots of one member, as its supervisor finds them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberRoots {
    /// In its files.
    pub files: Vec<Digest>,
    /// Read by its etcd at the start; none while it does not run.
    pub loaded: Option<Vec<Digest>>,
    /// Those that have signed its certificates.
    pub issuers: Vec<Digest>,
    /// What the agent concludes from these digests.
    #[serde(skip)]
    pub bundles: BundleState,
}

impl MemberRoots {
    /// The roots that its etcd trusts, or will trust when it starts.
    pub fn trusted(&self) -> &[Digest] {
        self.loaded.as_ref().unwrap_or(&self.files)
    }
}

/// What an agent reports about the rotation of its site.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Progress {
    /// The site.
    pub site: String,
    /// None between two rotations.
    pub phase: Option<Phase>,
    /// See [`Rotation::compromised`].
    pub compromised: bool,
    /// What the next phase waits for.
    pub waits_for: Vec<Reason>,
    /// When the first of the roots that sign expires, in seconds since 1970.
    pub next_expiry: u64,
}

impl Rotation {
    /// A site that has never rotated.
    pub fn of(first: Set) -> Self {
        Self {
            generation: 0,
            phase: None,
            compromised: false,
            again: false,
            sets: vec![first],
            retired: Vec::new(),
        }
    }

    /// Begins a rotation, with as many of the fresh roots as it needs. One that is under way can only become urgent.
    pub fn begin(&mut self, compromised: bool, fresh: [Set; 2]) {
        self.again = self.phase.is_some() && (self.again || compromised);
        if self.phase.is_none() {
            if compromised {
                // Their keys were beside the stolen one.
                self.discard_spare();
            }
            self.sets.extend(fresh);
            self.sets.truncate(3);
            self.phase = Some(Phase::Add);
        }
        self.compromised |= compromised;
        self.generation += 1;
    }

    /// Gives up the roots that were made in advance, because they would expire too soon. Not during a rotation.
    pub fn discard_spare(&mut self) {
        if self.phase.is_none() {
            self.retired.extend(self.sets.drain(1..).flatten());
        }
    }

    /// Ends the phase. Its demand must hold at every site.
    pub fn advance(&mut self) {
        self.phase = match self.phase {
            Some(Phase::Add) => Some(Phase::Applications),
            Some(Phase::Applications) => Some(Phase::Reissue),
            Some(Phase::Reissue) => {
                self.retired.extend(self.sets.remove(0));
                Some(Phase::Drop)
            }
            Some(Phase::Drop) | None => None,
        };
        self.compromised &= self.phase.is_some();
        self.generation += 1;
    }

    /// The roots that sign: for applications, or for agents and members.
    pub fn signing(&self, application: bool) -> Option<Set> {
        let next =
            self.phase == Some(Phase::Reissue) || (application && self.phase == Some(Phase::Applications));
        self.sets.get(usize::from(next)).copied()
    }

    /// The demand of the phase.
    pub fn demand(&self) -> Demand {
        let nothing = Demand { compromised: self.compromised, ..Demand::default() };
        match (self.phase, self.sets.as_slice()) {
            (Some(Phase::Drop), _) => Demand { retired: self.retired.clone(), ..nothing },
            (Some(phase), [old, new, ..]) => Demand {
                together: old.iter().copied().zip(*new).collect(),
                unused: if phase == Phase::Reissue { old.to_vec() } else { Vec::new() },
                ..nothing
            },
            _ => nothing,
        }
    }
}

impl Demand {
    /// Whether it holds for a member. [`Code::RootsUnread`] asks for a restart, and only one that helps.
    pub fn judge(&self, held: &MemberRoots) -> Result<(), Code> {
        let apart = |roots: &[Digest]| {
            self.together.iter().any(|(old, new)| roots.contains(old) && !roots.contains(new))
        };
        let any = |roots: &[Digest], of: &[Digest]| roots.iter().any(|root| of.contains(root));
        if apart(&held.files) || any(&held.files, &self.retired) || any(&held.issuers, &self.unused) {
            return Err(Code::RootsUndelivered);
        }
        match &held.loaded {
            Some(loaded) if apart(loaded) || (self.compromised && any(loaded, &self.retired)) => {
                Err(Code::RootsUnread)
            }
            _ => Ok(()),
        }
    }
}
