//! Single stories whose details a random history does not check.

use serde_json::{Value, json};

use super::accidents::Accident;
use super::cluster::{is_ready, node_of};
use super::outcome::unreached;
use super::specs::{self, NAME};
use super::store::{Actor, Key, Webhook, key};
use super::world::{World, federated_etcd};
use crate::names;

fn pod() -> Key {
    key("pods", "main-east-0-0")
}

/// Three sites behind gateways, with further settings.
async fn settled(mut settings: Value) -> World {
    let [_, (_, gateway, spec), ..] = specs::all();
    super::fields::merge(&mut settings, &gateway, false);
    World::settled(&settings, spec).await
}

impl World {
    fn uid(&self, key: &Key) -> Value {
        self.get(key).unwrap()["metadata"]["uid"].clone()
    }

    fn unreached(&self) -> Option<String> {
        unreached(&self.get(&federated_etcd()).unwrap()).map(str::to_owned)
    }

    /// The seconds at which connections of other sites are closed in the next ten minutes, in which only the members of
    /// these sites are not ready.
    async fn releases_with(&mut self, unready: &'static [&'static str]) -> Vec<u64> {
        let start_ms = self.now_ms();
        self.federation.send_modify(|now| now.unready = unready);
        self.pass(600_000).await.unwrap();
        let all = self.server.with(|state| state.releases_ms.clone());
        all.iter().filter_map(|at_ms| Some(at_ms.checked_sub(start_ms)? / 1_000)).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn applications_return_to_their_member_although_their_proxy_learns_of_it_late() {
    let mut world = settled(json!({})).await;
    assert_eq!(world.releases_with(&["west"]).await, [0; 0]);
    assert_eq!(world.releases_with(&[]).await, [5, 15, 45, 135]);
}

#[tokio::test(start_paused = true)]
async fn applications_that_need_the_fallback_lose_their_connections_only_once() {
    let mut world = settled(json!({})).await;
    assert_eq!(world.releases_with(&["west", "north"]).await, [0; 0]);
    assert_eq!(world.releases_with(&["north"]).await, [5]);
}

#[tokio::test(start_paused = true)]
async fn an_idle_federation_only_renews_its_status() {
    for (name, settings, spec) in specs::all() {
        let mut world = World::settled(&settings, spec).await;
        let heartbeat =
            |world: &World| world.get(&federated_etcd()).unwrap()["status"]["lastHeartbeatTime"].clone();
        let before = heartbeat(&world);
        assert_eq!(world.check_idle(40 * 60_000).await, Ok(()), "{name}");
        assert_ne!(heartbeat(&world), before, "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_deletion_by_mistake_is_taken_back_as_the_status_advises() {
    for policy in ["Background", "Foreground", "Orphan"] {
        let mut world = settled(json!({})).await;
        let kept = [pod(), key("services", "main-client"), key("secrets", "main-client-tls")];
        let before = kept.each_ref().map(|key| world.uid(key));
        world.suffer(Accident::Delete { policy, everywhere: false }).await.unwrap();
        world.settle().await.unwrap();
        let status = world.get(&federated_etcd()).unwrap()["status"].to_string();
        assert!(
            status.contains("kubectl annotate federatedetcd main -n etcd quorate.dev/orphan=true"),
            "{status}"
        );
        world.annotate(names::ORPHAN, "true");
        world.settle().await.unwrap();
        assert!(world.get(&federated_etcd()).is_none());
        world.apply(&json!({}));
        world.settle().await.unwrap();
        assert_eq!((kept.each_ref().map(|key| world.uid(key)), world.unreached()), (before, None));
    }
}

#[tokio::test(start_paused = true)]
async fn a_namespace_that_ends_is_not_reported_as_a_harmless_deletion() {
    let mut world = settled(json!({})).await;
    world.suffer(Accident::EndNamespace).await.unwrap();
    world.pass(30_000).await.unwrap();
    assert_eq!((world.get(&pod()), world.unreached().as_deref()), (None, Some("NamespaceTerminating")));
    world.annotate(names::ORPHAN, "true");
    world.pass(10_000).await.unwrap();
    world.store(|store| store.terminating = false);
    let version = world.version();
    world.pass(60_000).await.unwrap();
    assert_eq!(world.version(), version, "the next namespace is filled without a FederatedEtcd");
    world.apply(&json!({}));
    world.settle().await.unwrap();
    world.check_objects().unwrap();
}

#[tokio::test(start_paused = true)]
async fn objects_of_other_programs_are_overwritten_only_on_request() {
    let [_, (_, settings, spec), ..] = specs::all();
    let mut world = World::new(specs::config(&settings).into(), spec);
    let theirs = [key("services", "main-client"), key("secrets", "main-client-tls")];
    for key in &theirs {
        world.store(|store| store.create(Actor::Person, key, &json!({"metadata": {}})));
    }
    let before = theirs.each_ref().map(|key| world.get(key));
    world.apply(&json!({}));
    for (given, (resource, name)) in theirs.iter().enumerate().rev() {
        world.pass(30_000).await.unwrap();
        assert_eq!(theirs.each_ref().map(|key| world.get(key))[..=given], before[..=given]);
        assert_eq!(world.unreached().as_deref(), Some("ObjectNotApplied"));
        let status = world.get(&federated_etcd()).unwrap()["status"].to_string();
        let way_out = "kubectl annotate service main-client -n etcd quorate.dev/federation=main";
        assert!(given > 0 || status.contains(way_out), "{status}");
        let patch = json!({"metadata": {"annotations": {names::FEDERATION: NAME}}});
        world.store(|store| store.merge(Actor::Person, &key(resource, name), &patch));
    }
    world.settle().await.unwrap();
    world.check_objects().unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_release_waits_until_the_objects_of_0_3_have_no_owner() {
    let mut world = settled(json!({})).await;
    let (set, before) = (key("statefulsets", "main-east-0"), world.uid(&pod()));
    let owner =
        json!({"apiVersion": "", "kind": "FederatedEtcd", "name": NAME, "uid": world.uid(&federated_etcd())});
    world.suffer(Accident::Webhook(Some(("statefulsets", Webhook::Refuses)))).await.unwrap();
    world.store(|store| store.merge(Actor::Person, &set, &json!({"metadata": {"ownerReferences": [owner]}})));
    world.pass(100).await.unwrap();
    world.suffer(Accident::Release).await.unwrap();
    world.pass(30_000).await.unwrap();
    assert_eq!(world.unreached().as_deref(), Some("OrphanFailed"));
    world.heal().await.unwrap();
    world.settle().await.unwrap();
    assert_eq!((world.get(&federated_etcd()), world.uid(&pod())), (None, before));
}

#[tokio::test(start_paused = true)]
async fn a_refused_object_is_in_the_status_and_holds_up_no_other_one() {
    let mut world = settled(json!({})).await;
    let (service, secret) = (key("services", "main-client"), key("secrets", "main-client-tls"));
    world.suffer(Accident::Webhook(Some(("services", Webhook::Hangs)))).await.unwrap();
    for object in [service.clone(), secret.clone()] {
        world.suffer(Accident::Remove { object, policy: "Background", held: false }).await.unwrap();
    }
    world.pass(3_000).await.unwrap();
    assert_eq!((world.get(&service).is_some(), world.get(&secret).is_some()), (false, true));
    world.pass(30_000).await.unwrap();
    assert_eq!(world.unreached().as_deref(), Some("ObjectNotApplied"));
}

#[tokio::test(start_paused = true)]
async fn an_agent_that_starts_with_a_rejected_spec_changes_nothing() {
    for (name, settings, spec) in specs::all() {
        let mut world = World::settled(&settings, spec).await;
        let is_kept = |(resource, _): &Key| {
            specs::KINDS.contains(&resource.as_str()) && resource != "poddisruptionbudgets"
        };
        let version = world.version();
        world.suffer(Accident::Reject).await.unwrap();
        world.suffer(Accident::Restart(0)).await.unwrap();
        world.settle().await.unwrap();
        let written = world
            .store(|store| store.journal[version..].iter().map(|change| change.key.clone()).find(is_kept));
        assert_eq!(written, None, "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn clients_leave_a_pod_that_terminates() {
    let mut world = settled(json!({})).await;
    world.store(|store| {
        store.merge(Actor::Person, &pod(), &json!({"metadata": {"finalizers": ["slow.test/stop"]}}))
    });
    world.store(|store| store.delete(Actor::Person, &pod(), "Background")).unwrap();
    world.pass(200).await.unwrap();
    assert_eq!(world.get(&pod()).unwrap()["metadata"]["labels"][names::COMPONENT], names::LEAVING);
}

#[tokio::test(start_paused = true)]
async fn a_volume_is_given_up_after_its_node_unless_that_is_turned_off() {
    for (delay, replaced) in [("2m", true), ("0s", false)] {
        let mut world = settled(json!({"nodes": true, "replaceStrandedAfter": delay})).await;
        let claim = key("persistentvolumeclaims", "data-main-east-0-0");
        let (before, node) = (world.uid(&claim), node_of(&world.get(&pod()).unwrap()).unwrap().to_owned());
        world.suffer(Accident::LoseNode { node: node.clone(), returns: false }).await.unwrap();
        world.pass(110_000).await.unwrap();
        let problems = world.agent.as_ref().unwrap().progress().facts.problems;
        assert!(
            problems[0]
                .1
                .contains(&format!("node {node} with its volume was deleted: 0 nodes are available")),
            "{problems:?}"
        );
        assert_eq!(world.uid(&claim), before);
        world.pass(60_000).await.unwrap();
        assert_eq!(
            (world.uid(&claim) != before, is_ready(&world.get(&pod()).unwrap())),
            (replaced, replaced)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_without_room_for_a_recommendation_goes_back_to_its_resources() {
    let mut world = settled(json!({"verticalAutoscaling": true})).await;
    let amounts = json!({"cpu": "64"});
    let container =
        json!({"containerName": "etcd", "target": amounts, "lowerBound": amounts, "upperBound": amounts});
    let autoscaler = json!({
        "metadata": {},
        "spec": {"targetRef": {"apiVersion": quorate_api::crd::API_VERSION, "kind": "FederatedEtcd", "name": NAME}},
        "status": {"recommendation": {"containerRecommendations": [container]}},
    });
    world.store(|store| store.create(Actor::Person, &key("verticalpodautoscalers", NAME), &autoscaler));
    world.pass(5_000).await.unwrap();
    world.suffer(Accident::Remove { object: pod(), policy: "Background", held: false }).await.unwrap();
    world.pass(60_000).await.unwrap();
    assert!(!is_ready(&world.get(&pod()).unwrap()));
    for restart in [false, true] {
        if restart {
            world.suffer(Accident::Restart(0)).await.unwrap();
        }
        world.pass(6 * 60_000).await.unwrap();
        let pod = world.get(&pod()).unwrap();
        assert_eq!(
            (is_ready(&pod), &pod["spec"]["containers"][0]["resources"]["requests"]["cpu"]),
            (true, &json!("100m"))
        );
    }
}
