//! Seeded rotations of CA roots, with members that get their files late and restart at any time.

use quorate_core::id::Digest;
use quorate_core::reason::Code;
use quorate_core::rotation::{MemberRoots, Rotation, Set};

use crate::rng::Rng;

fn set(number: u64) -> Set {
    [0, 1, 2].map(|kind| Digest::of(format!("{number} {kind}").as_bytes()))
}

/// One site rotates. Its members and those of other sites get their files late, and restart at any time.
struct Mesh {
    rotation: Rotation,
    members: [MemberRoots; 5],
    restarts: usize,
    made: u64,
}

impl Mesh {
    fn new() -> Self {
        let first = set(0).to_vec();
        let member = |own: bool| MemberRoots {
            files: first.clone(),
            loaded: Some(first.clone()),
            issuers: if own { first.clone() } else { Vec::new() },
            ..MemberRoots::default()
        };
        let members = [true, true, false, false, false].map(member);
        Self { rotation: Rotation::of(set(0)), members, restarts: 0, made: 0 }
    }

    /// A whole rotation; returns the restarts that it has asked for. `chance`: of other starts and stops, in percent.
    fn rotate(&mut self, rng: &mut Rng, compromised: bool, chance: u64) -> usize {
        let (before, mut generation) = (self.restarts, self.rotation.generation);
        self.made += 2;
        self.rotation.begin(compromised, [set(self.made - 1), set(self.made)]);
        for _ in 0..10_000 {
            let Some(phase) = self.rotation.phase else { return self.restarts - before };
            let (demand, signing) = (self.rotation.demand(), self.rotation.signing(false).unwrap());
            let member = &mut self.members[usize::try_from(rng.below(5)).unwrap()];
            if rng.chance(30) {
                member.files = self.rotation.sets.concat();
                member.issuers = member.issuers.iter().zip(signing).map(|(_, root)| root).collect();
            } else if demand.judge(member) == Err(Code::RootsUnread) {
                member.loaded = Some(member.files.clone());
                self.restarts += 1;
            } else if rng.chance(chance) {
                member.loaded = rng.chance(70).then(|| member.files.clone());
            }
            let application = self.rotation.signing(true).unwrap();
            for root in self.members.iter().flat_map(|m| &m.issuers).chain(&application) {
                let trusts = |m: &MemberRoots| m.loaded.as_ref().unwrap_or(&m.files).contains(root);
                assert!(self.members.iter().all(trusts), "{phase:?}: {:#?}", self.members);
            }
            if self.members.iter().all(|member| demand.judge(member).is_ok()) {
                assert!(std::mem::replace(&mut generation, self.rotation.generation) < generation);
                self.rotation.advance();
            }
        }
        panic!("it does not end: {:?}", self.rotation);
    }

    fn knows(&self, number: u64, of: fn(&MemberRoots) -> &[Digest]) -> bool {
        self.members.iter().any(|member| of(member).contains(&set(number)[1]))
    }
}

#[test]
fn no_member_ever_presents_a_certificate_that_another_one_does_not_trust() {
    for seed in 0..300 {
        let (mut rng, mut mesh) = (Rng::new(seed, 0), Mesh::new());
        for _ in 0..4 {
            let (old, compromised) = (mesh.rotation.sets[0], rng.chance(30));
            mesh.rotate(&mut rng, compromised, 10);
            assert!(mesh.members.iter().all(|m| !m.files.contains(&old[0]) && !m.issuers.contains(&old[0])));
        }
    }
}

#[test]
fn the_first_rotation_restarts_each_member_once_and_the_next_one_none() {
    let (mut rng, mut mesh) = (Rng::new(1, 0), Mesh::new());
    assert_eq!([false; 2].map(|compromised| mesh.rotate(&mut rng, compromised, 0)), [5, 0]);
    assert_eq!(mesh.rotation.sets, [set(2), set(3)]);
}

#[test]
fn after_a_theft_no_etcd_trusts_a_root_whose_key_existed_then() {
    let (mut rng, mut mesh) = (Rng::new(1, 0), Mesh::new());
    mesh.rotate(&mut rng, false, 0);
    let known = |mesh: &Mesh| [0, 1, 2, 3].map(|number| mesh.knows(number, |m| m.loaded.as_ref().unwrap()));
    assert_eq!(known(&mesh), [true, true, true, false]);
    assert_eq!(mesh.rotate(&mut rng, true, 0), 10);
    assert_eq!((known(&mesh), mesh.rotation.compromised), ([false, false, false, true], false));
}

#[test]
fn a_rotation_under_way_only_becomes_urgent_and_applications_are_first() {
    let mut rotation = Rotation::of(set(0));
    rotation.begin(false, [set(1), set(2)]);
    rotation.advance();
    assert_eq!([false, true].map(|application| rotation.signing(application)), [Some(set(0)), Some(set(1))]);
    let before = rotation.clone();
    rotation.begin(true, [set(3), set(4)]);
    assert_eq!(rotation, Rotation { generation: 3, compromised: true, again: true, ..before });
    assert!(rotation.demand().compromised);
    rotation.begin(false, [set(3), set(4)]);
    (0..3).for_each(|_| rotation.advance());
    assert_eq!((rotation.phase, rotation.again), (None, true));
    rotation.begin(true, [set(3), set(4)]);
    assert_eq!((rotation.sets, rotation.again), (vec![set(1), set(3), set(4)], false));
}

#[test]
fn a_member_that_does_not_trust_the_old_client_root_needs_no_new_one() {
    let mut rotation = Rotation::of(set(0));
    rotation.begin(false, [set(1), set(2)]);
    let files = [&set(0)[..2], &set(1)[..2]].concat();
    assert_eq!(rotation.demand().judge(&MemberRoots { files, ..MemberRoots::default() }), Ok(()));
}
