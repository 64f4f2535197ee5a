//! The garbage collector. `kubernetes::accidents::the_model_has_the_real_garbage_collector` runs the rows of
//! `collector.json` in a real cluster.

use serde_json::{Value, json};

use super::store::{Actor, FOREGROUND, ORPHAN, Store, has_finalizer, is_deleting, items};

fn owners(object: &Value) -> impl Iterator<Item = &Value> {
    items(&object["metadata"]["ownerReferences"])
}

impl Store {
    /// Runs until it has nothing to do.
    pub(super) fn collect(&mut self) {
        while self.collect_one() {}
    }

    fn collect_one(&mut self) -> bool {
        let (all, version) = (self.all(), self.journal.len());
        let find =
            |uid: &Value| all.iter().map(|(_, object)| object).find(|one| one["metadata"]["uid"] == *uid);
        let waits = |owner: &Value| is_deleting(owner) && has_finalizer(owner, FOREGROUND);
        for (key, object) in &all {
            let uid = &object["metadata"]["uid"];
            let dependents =
                || all.iter().filter(|(_, other)| owners(other).any(|owner| owner["uid"] == *uid));
            if is_deleting(object) && has_finalizer(object, ORPHAN) {
                for (key, dependent) in dependents() {
                    let rest: Vec<_> = owners(dependent).filter(|owner| owner["uid"] != *uid).collect();
                    self.merge(Actor::Collector, key, &json!({"metadata": {"ownerReferences": rest}}));
                }
                self.remove_finalizer(Actor::Collector, key, ORPHAN);
            } else if waits(object) {
                let blocks = |owner: &Value| owner["uid"] == *uid && owner["blockOwnerDeletion"] == true;
                if !dependents().any(|(_, dependent)| owners(dependent).any(blocks)) {
                    self.remove_finalizer(Actor::Collector, key, FOREGROUND);
                }
            } else if !is_deleting(object) && owners(object).next().is_some() {
                let found: Vec<_> = owners(object).filter_map(|owner| find(&owner["uid"])).collect();
                if found.iter().all(|owner| waits(owner)) {
                    let waited_for = !found.is_empty() && dependents().next().is_some();
                    let _ = self.delete(
                        Actor::Collector,
                        key,
                        if waited_for { "Foreground" } else { "Background" },
                    );
                }
            }
            if self.journal.len() != version {
                return true;
            }
        }
        false
    }
}

/// A chain of three objects, of which each owns the next one. The first one is deleted.
#[tokio::test]
async fn it_leaves_what_the_real_one_leaves() {
    use super::store::{Write, key};
    for row in items(&serde_json::from_str(include_str!("collector.json")).unwrap()) {
        let (mut store, mut owner) = (Store::new(), None);
        for name in ["owner", "set", "pod"] {
            let finalizers = Vec::from_iter((row["held"] == name).then_some("quorate.test/held"));
            let owners = Vec::from_iter(owner.filter(|_| row["unowned"] != name));
            let object = json!({"metadata": {"finalizers": finalizers, "ownerReferences": owners}});
            let made = store.write(Actor::Person, &key("configmaps", name), Write::Create("test"), &object);
            owner = Some(json!({"uid": made.unwrap()["metadata"]["uid"], "blockOwnerDeletion": true}));
        }
        store.delete(Actor::Person, &key("configmaps", "owner"), row["policy"].as_str().unwrap()).unwrap();
        store.collect();
        let state = |((_, name), object): (_, std::sync::Arc<Value>)| {
            (name, json!(if is_deleting(&object) { "deleting" } else { "there" }))
        };
        assert_eq!(Value::Object(store.all().into_iter().map(state).collect()), row["left"], "{row}");
    }
}
