//! The objects that the agent writes for ten specs. A changed digest means that an upgrade of quorate changes objects.

use std::fmt::Write as _;

use quorate_core::id::Digest;
use serde_json::Value;

use super::specs::{self, KINDS};
use super::world::World;
use crate::names;

/// An object without what the API server assigns, its owners, and the notes for the next agent.
fn comparable(mut object: Value) -> String {
    let remove = |object: &mut Value, path: &str, names: &[&str]| {
        if let Some(Value::Object(fields)) = object.pointer_mut(path) {
            fields.retain(|name, _| !names.contains(&name.as_str()));
        }
    };
    remove(
        &mut object,
        "/metadata",
        &["uid", "resourceVersion", "generation", "managedFields", "ownerReferences"],
    );
    remove(&mut object, "/metadata/annotations", &[names::ENDPOINT, names::LAST_NAMES]);
    remove(&mut object, "/spec", &["clusterIP"]);
    remove(&mut object, "", &["status"]);
    (0..2).for_each(|port| remove(&mut object, &format!("/spec/ports/{port}"), &["nodePort"]));
    object.sort_all_objects();
    // The names of routes contain the DNS domain of this machine's cluster.
    object.to_string().replace(names::DOMAIN.as_str(), "cluster.local")
}

#[tokio::test(start_paused = true)]
async fn the_objects_of_ten_specs_stay_the_same() {
    let mut text = String::new();
    for (name, settings, spec) in specs::all() {
        writeln!(text, "# {name}").unwrap();
        let all = World::settled(&settings, spec).await.store(|store| store.all());
        for ((resource, name), object) in all.iter().filter(|((of, _), _)| KINDS.contains(&of.as_str())) {
            let digest = Digest::of(comparable(Value::clone(object)).as_bytes());
            writeln!(text, "{} {resource}/{name}", digest.short()).unwrap();
        }
    }
    insta::assert_snapshot!(text);
}
