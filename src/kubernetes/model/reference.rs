//! The objects that the agent writes for ten specs. A changed digest means that an upgrade of quorate changes objects.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use k8s_openapi::ByteString;
use kube::api::{Api, DynamicObject, Patch, PatchParams};
use quorate_api::manifest;
use quorate_core::id::Digest;
use serde_json::Value;

use super::server::Server;
use super::specs::{self, NAME, SITE};
use super::store::{Actor, NAMESPACE, Write, key};
use crate::members::{MemberObjects, Workload};
use crate::objects::{self, Owner, route};
use crate::watch::autoscaling::Sizing;
use crate::watch::healing::Healing;
use crate::names;

const KINDS: [&str; 7] =
    ["statefulsets", "services", "secrets", "poddisruptionbudgets", "endpointslices", "networkpolicies", "tlsroutes"];

async fn written(settings: &Value, spec: &Value) -> Server {
    let (server, config, federation) = (Server::new(), specs::config(settings), &specs::federation());
    let (object, site) = (specs::object(spec), config.kubernetes.as_ref().unwrap());
    server.with(|state| state.store.write(Actor::Person, &key("federatedetcds", NAME), Write::Create("kubectl"), &object)).unwrap();
    let slots = manifest::parse(&object.to_string()).unwrap().remove(0).layout.slots;
    let (local, remote): (Vec<_>, Vec<_>) = slots.into_iter().partition(|slot| slot.site.as_str() == SITE);
    let all = MemberObjects::new(server.client(), Healing::new());
    let described = &all.described(federation).await.unwrap();
    let (section, owner) = (&described.section(&config.site, site), &Owner { federation, reference: described.owner.as_ref() });
    let files = || BTreeMap::from([("file".to_owned(), ByteString(b"text".to_vec()))]);
    if site.network_policy {
        all.policy(federation, site, &config.peer_cidrs).await.unwrap();
    }
    for slot in &local {
        all.service(federation, slot).await.unwrap();
        let workload = Workload { federation, slot, described, section, sizing: Sizing::Configured };
        all.member(&workload, files(), None).await.unwrap();
    }
    let unguarded = local.first().filter(|_| described.single);
    all.permit_eviction(federation, &local, unguarded).await.unwrap();
    all.clients(federation, &config.site, site).await.unwrap();
    all.apply(federation, &objects::client_secret(owner, files())).await.unwrap();
    let exposed = if remote.is_empty() { &[][..] } else { &local };
    for service in objects::exposing_services(owner, &site.exposure, exposed) {
        let service = all.apply(federation, &service).await.unwrap();
        if let Some((resource, parent)) = route::resource(&site.exposure) {
            let routes = Api::<DynamicObject>::namespaced_with(server.client(), NAMESPACE, &resource);
            let patch = Patch::Apply(route::to(&service, &resource, parent));
            routes.patch(service.metadata.name.as_ref().unwrap(), &PatchParams::apply(names::MANAGER), &patch).await.unwrap();
        }
    }
    for slot in &remote {
        let endpoint = &specs::endpoint(slot, 1, site.exposure.gateway.is_some());
        let (service, slices) = (objects::alias_service(owner, endpoint), objects::alias_slices(owner, endpoint));
        all.alias(federation, endpoint, &service, slices).await.unwrap();
        all.add_fallback(federation, endpoint).await.unwrap();
    }
    server
}

/// An object without what the API server assigns, its owners, and the published addresses.
fn comparable(mut object: Value) -> String {
    let remove = |object: &mut Value, path: &str, names: &[&str]| {
        if let Some(Value::Object(fields)) = object.pointer_mut(path) {
            fields.retain(|name, _| !names.contains(&name.as_str()));
        }
    };
    remove(&mut object, "/metadata", &["uid", "resourceVersion", "generation", "managedFields", "ownerReferences"]);
    remove(&mut object, "/metadata/annotations", &[names::ENDPOINT]);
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
        let all = written(&settings, &spec).await.with(|state| state.store.all());
        for ((resource, name), object) in all.iter().filter(|((of, _), _)| KINDS.contains(&of.as_str())) {
            let digest = Digest::of(comparable(Value::clone(object)).as_bytes());
            writeln!(text, "{} {resource}/{name}", digest.short()).unwrap();
        }
    }
    insta::assert_snapshot!(text);
}
