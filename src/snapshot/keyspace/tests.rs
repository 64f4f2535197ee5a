//! Compares what is read from a database with a model of its history.

use std::collections::BTreeMap;
use std::fs::File;
use std::iter::from_fn;
use std::sync::Arc;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::undo::Plan;
use super::*;
use crate::artefact::Artefact;
use crate::bolt::{Edit, Tail};
use crate::chain::Chain;
use crate::mvcc::name;

type State = BTreeMap<Vec<u8>, Version>;

const LAST: u64 = 1_500;

fn chain(file: File) -> Chain {
    Chain { full: Artefact::open("test", Arc::new(file)).unwrap(), deltas: Vec::new(), hash: None }
}

fn history() -> (Chain, Vec<Version>) {
    let (file, mut rng, mut all) = (tempfile::tempfile().unwrap(), StdRng::seed_from_u64(1), Vec::new());
    let (mut edit, mut tail) = (Edit::create(&file, 4_096), Tail::default());
    for mod_revision in 2..=LAST {
        let key = format!("/{}/{}", rng.random_range(0..2), rng.random_range(0..150)).into_bytes();
        let value = vec![rng.random_range(0..2); rng.random_range(0..3) * 2_500];
        let (deleted, lease) = (rng.random_bool(0.3), rng.random_bool(0.1).into());
        let create_revision = mod_revision;
        let (revision, row) =
            Change { key: &key, value: &value, create_revision, mod_revision, version: 1, lease, deleted }
                .row(0);
        edit.push(&mut tail, &revision, &row).unwrap();
        all.push(Version { key, value, create_revision, mod_revision, lease, deleted });
    }
    edit.close(name::KEY, tail).unwrap();
    edit.commit().unwrap();
    (chain(file), all)
}

fn model(history: &[Version], until: u64) -> State {
    let selected =
        history.iter().filter(|version| version.mod_revision <= until && version.key.starts_with(b"/1/"));
    let mut state: State = selected.map(|version| (version.key.clone(), version.clone())).collect();
    state.retain(|_, version| !version.deleted);
    state
}

fn read(chain: &Chain, until: Option<u64>) -> Keyspace {
    let mut rows = Collector::new(Selection::Prefix(b"/1/".to_vec())).unwrap();
    scan::of_set(chain, until, &mut |row| rows.add(row)).unwrap();
    rows.finish().unwrap()
}

#[test]
fn every_revision_in_a_snapshot_can_be_read_and_restored() {
    let (whole, history) = history();
    for until in (1..LAST).step_by(97).chain([2, 3, LAST]) {
        let file = tempfile::tempfile().unwrap();
        assert_eq!(whole.build(&file, Some(until)).unwrap().revision, until);
        for mut keys in [read(&whole, Some(until)), read(&chain(file), None)] {
            assert!(from_fn(|| keys.next_key().unwrap()).eq(model(&history, until).into_values()), "{until}");
        }
    }
}

#[test]
fn an_undo_writes_in_the_order_of_creation_and_leaves_leases_alone() {
    let (chain, history) = history();
    let (then, now) = (model(&history, 700), model(&history, LAST));
    for delete_new in [false, true] {
        let (mut before, mut after, mut plan) =
            (read(&chain, Some(700)), read(&chain, None), Plan::new(delete_new).unwrap());
        while let Some(difference) = before.next_difference(&mut after).unwrap() {
            plan.add(&difference).unwrap();
        }
        let writes: Vec<_> = plan.finish().unwrap().map(Result::unwrap).collect();
        assert!(
            writes
                .iter()
                .map(|write| then.get(&write.key).map_or(LAST, |key| key.create_revision))
                .is_sorted()
        );
        for key in then.keys().chain(now.keys()) {
            let both = [then.get(key), now.get(key)];
            let [old, new] = both.map(|version| version.map(|version| &version.value));
            let due = old != new
                && both.iter().flatten().all(|key| key.lease == 0)
                && (delete_new || old.is_some());
            let written = writes
                .iter()
                .find(|write| write.key == *key)
                .map(|write| (write.expected, write.value.as_ref()));
            assert_eq!(written, due.then(|| (both[1].map_or(0, |key| key.mod_revision), old)));
        }
    }
}

#[test]
fn a_namespace_has_only_its_own_objects() {
    let inside =
        |key: &str| [&b"/a"[..], b"/a/"].map(|prefix| namespace_of(key.as_bytes(), prefix) == Some("shop"));
    for key in ["/a/namespaces/shop", "/a/pods/shop/x", "/a/services/specs/shop/x", "/a/x.io/things/shop/x"] {
        assert_eq!(inside(key), [true; 2], "{key}");
    }
    for key in [
        "/a/minions/shop",
        "/a/pods/x/shop",
        "/a/pods/shops/x",
        "/a/x.io/shop/x",
        "/ab/pods/shop/x",
        "/a/b/pods/shop/x",
    ] {
        assert_eq!(inside(key), [false; 2], "{key}");
    }
}
