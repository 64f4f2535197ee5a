//! What people, their tools and Kubernetes do to a federation, in any order.

use serde_json::{Value, json};

use super::cluster::node_of;
use super::controller::edit;
use super::specs::{KINDS, NAME, PROVIDED};
use super::store::{Actor, Key, Store, Webhook, Write, is_deleting, is_namespaced, key, name};
use super::world::{Checked, World, federated_etcd};
use crate::names;

/// The finalizer of another program.
const HELD: &str = "other.test/held";

#[derive(Debug, Clone)]
pub(super) enum Accident {
    /// Edits the file with a merge patch, and applies it in all clusters.
    Apply(Value),
    /// Applies a spec that is invalid.
    Reject,
    /// Deletes the `FederatedEtcd` with a policy, here or in all clusters.
    Delete {
        policy: &'static str,
        everywhere: bool,
    },
    /// Deletes it without its members, as the status advises.
    Release,
    /// Deletes it, and removes its finalizers by hand.
    Force,
    Reconcile,
    /// Deletes one of its objects, perhaps one that another program holds.
    Remove {
        object: Key,
        policy: &'static str,
        held: bool,
    },
    /// Changes a field of one of its objects.
    Tamper(Key),
    /// Renews or deletes the provided certificate.
    Provide(Option<u8>),
    /// The agent is killed, and the next one starts after this time.
    Restart(u64),
    /// The objects are those of quorate 0.3, which the `FederatedEtcd` owns, and this version starts.
    Upgrade,
    /// The watches of a resource get no events.
    Lag(Option<&'static str>),
    /// They end, and their events are lost.
    Relist(&'static str),
    /// One in so many requests fails or is late.
    Failures(u32),
    Webhook(Option<(&'static str, Webhook)>),
    EndNamespace,
    /// Everything is lost, and Velero restores it with new uids, while the agent runs or not.
    Restore {
        agent_runs: bool,
    },
    Drain(String),
    /// The node is deleted with its local volumes, and comes back or not.
    LoseNode {
        node: String,
        returns: bool,
    },
    /// The members of other sites get other addresses.
    Move,
    /// The host name of this site has other addresses at each lookup.
    Rotate,
}

fn pick<T>(all: impl IntoIterator<Item = T>) -> Option<T> {
    fastrand::choice(Vec::from_iter(all))
}

fn edit_of_spec(spec: &Value) -> Value {
    let settings = match fastrand::u8(..6) {
        0 if spec["members"] != 1 => return json!({"members": pick([3, 5])}),
        1 => json!({"pods": {"labels": {"team": pick(["a", "b", "c"])}}}),
        2 => json!({"resources": {"limits": {"memory": pick(["5Gi", "6Gi", "9Gi"])}}}),
        3 => json!({"clientService": {"tls": fastrand::bool().then(|| json!({"secretName": PROVIDED}))}}),
        _ => return json!({}),
    };
    json!({"kubernetes": settings})
}

impl Accident {
    pub(super) fn random(world: &World) -> Self {
        let all = world.server.with(|state| state.store.all());
        let ours = |(resource, name): &&Key| {
            (KINDS.contains(&resource.as_str()) || resource == "pods") && name != PROVIDED
        };
        let object = pick(all.iter().map(|(key, _)| key).filter(ours).cloned());
        let node = pick(all.iter().filter_map(|(_, object)| node_of(object)).map(str::to_owned));
        let policy = pick(["Background", "Foreground", "Orphan"]).unwrap();
        let resource = pick(KINDS[..5].iter().copied().chain(["federatedetcds", "pods", "nodes"])).unwrap();
        let rarely = fastrand::u8(..4) == 0;
        match (fastrand::u8(..34), object, node) {
            (0, ..) => Self::Reject,
            (1 | 2, ..) => Self::Delete { policy, everywhere: fastrand::bool() },
            (3, ..) => Self::Release,
            (4, ..) => {
                if rarely {
                    Self::Force
                } else {
                    Self::Reconcile
                }
            }
            (5..=8, Some(object), _) => Self::Remove { object, policy, held: rarely },
            (9 | 10, Some(object), _) => Self::Tamper(object),
            (11, ..) => Self::Provide((!rarely).then(|| fastrand::u8(..))),
            (12..=14, ..) => Self::Restart(pick([0, 0, 3_000, 40_000]).unwrap()),
            (15, ..) => Self::Upgrade,
            (16 | 17, ..) => Self::Lag((!rarely).then_some(resource)),
            (18 | 19, ..) => Self::Relist(world.server.with(|state| state.lagging).unwrap_or(resource)),
            (20, ..) => Self::Failures(pick([0, 3, 10]).unwrap()),
            (21, ..) => Self::Webhook(
                (!rarely).then(|| (resource, pick([Webhook::Refuses, Webhook::Hangs]).unwrap())),
            ),
            (22, ..) => {
                if rarely {
                    Self::EndNamespace
                } else {
                    Self::Restore { agent_runs: fastrand::bool() }
                }
            }
            (23 | 24, _, Some(node)) => Self::Drain(node),
            (25, _, Some(node)) => Self::LoseNode { node, returns: fastrand::bool() },
            (26, ..) => Self::Move,
            (27, ..) => Self::Rotate,
            _ => Self::Apply(edit_of_spec(&world.spec)),
        }
    }
}

/// Deletes an object regardless of its finalizers.
fn destroy(store: &mut Store, key: &Key) {
    let _ = store.delete(Actor::Person, key, "Background");
    store.merge(Actor::Person, key, &json!({"metadata": {"finalizers": []}}));
}

fn tamper(store: &mut Store, key: &Key) {
    let patch = match key.0.as_str() {
        "statefulsets" => json!({"spec": {"replicas": 2}}),
        "secrets" => json!({"data": {"file": "b3RoZXI="}}),
        "endpointslices" => json!({"endpoints": []}),
        "pods" => json!({"metadata": {"labels": {names::COMPONENT: names::LEAVING}}}),
        _ => json!({"metadata": {"labels": {"app.kubernetes.io/name": "other"}}}),
    };
    store.merge(Actor::Person, key, &patch);
}

impl World {
    pub(super) async fn suffer(&mut self, accident: Accident) -> Checked {
        let delete =
            |key: Key, policy| move |store: &mut Store| drop(store.delete(Actor::Person, &key, policy));
        match accident {
            Accident::Apply(patch) => {
                edit(&self.federation, |now| now.deleted_elsewhere &= now.ended);
                self.apply(&patch);
            }
            Accident::Reject => {
                let members = self.spec["members"].clone();
                self.apply(&json!({"members": 0}));
                self.spec["members"] = members;
            }
            Accident::Delete { policy, everywhere } => {
                edit(&self.federation, |now| now.deleted_elsewhere |= everywhere);
                self.store(delete(federated_etcd(), policy));
            }
            Accident::Release => {
                self.annotate(names::ORPHAN, "true");
                self.store(delete(federated_etcd(), "Background"));
            }
            Accident::Force => self.store(|store| destroy(store, &federated_etcd())),
            Accident::Reconcile => self.annotate(names::RECONCILE, &self.version().to_string()),
            Accident::Remove { object, policy, held } => {
                if held && object.0 != "pods" {
                    self.store(|store| {
                        store.merge(Actor::Person, &object, &json!({"metadata": {"finalizers": [HELD]}}))
                    });
                }
                self.store(delete(object, policy));
            }
            Accident::Tamper(object) => self.store(|store| tamper(store, &object)),
            Accident::Provide(None) => self.store(delete(key("secrets", PROVIDED), "Background")),
            Accident::Provide(Some(number)) => {
                let secret =
                    json!({"metadata": {"annotations": {"certificate": format!("number {number}")}}});
                let _ = self.store(|store| {
                    store.write(Actor::Person, &key("secrets", PROVIDED), Write::Apply("issuer"), &secret)
                });
            }
            Accident::Restart(down_ms) => {
                self.kill_agent();
                self.pass(down_ms).await?;
                self.start_agent();
            }
            Accident::Upgrade => self.upgrade().await?,
            Accident::Lag(resource) => self.server.with(|state| state.lagging = resource),
            Accident::Relist(resource) => self.server.with(|state| state.expire(resource)),
            Accident::Failures(one_in) => self.server.with(|state| state.failing = one_in),
            Accident::Webhook(webhook) => self.store(|store| store.webhook = webhook),
            Accident::EndNamespace => self.store(|store| store.terminating = true),
            Accident::Restore { agent_runs } => self.restore(agent_runs).await?,
            Accident::Drain(node) => self.store(|store| {
                store.add_node(None);
                store.merge(Actor::Person, &key("nodes", &node), &json!({"spec": {"unschedulable": true}}));
            }),
            Accident::LoseNode { node, returns } => self.lose_node(node, returns).await?,
            Accident::Move => edit(&self.federation, |now| now.moves += 1),
            Accident::Rotate => edit(&self.federation, |now| now.rotating = true),
        }
        Ok(())
    }

    /// The protection begins when the new agent has had some seconds with a working API server.
    async fn upgrade(&mut self) -> Checked {
        let Some(object) = self.get(&federated_etcd()).filter(|object| !is_deleting(object)) else {
            return Ok(());
        };
        if self.federation.borrow().effective.is_none() || self.store(|store| store.terminating) {
            return Ok(());
        }
        self.kill_agent();
        self.end_faults();
        let owner = json!({
            "apiVersion": object["apiVersion"], "kind": object["kind"], "name": NAME, "uid": object["metadata"]["uid"],
        });
        self.store(|store| {
            for (key, _) in store
                .all()
                .iter()
                .filter(|(key, _)| KINDS[..6].contains(&key.0.as_str()) && key.1 != PROVIDED)
            {
                let mut whole = Value::clone(&store.get(key).unwrap());
                whole["metadata"]["ownerReferences"] = json!([owner]);
                store.merge(Actor::Person, key, &whole);
            }
        });
        self.start_agent();
        self.pass(3_000).await
    }

    async fn restore(&mut self, agent_runs: bool) -> Checked {
        if !agent_runs {
            self.kill_agent();
        }
        let mut backup = self.store(|store| store.all());
        backup.retain(|((resource, _), _)| is_namespaced(resource));
        self.store(|store| backup.iter().for_each(|(key, _)| destroy(store, key)));
        backup.retain(|((resource, _), object)| resource != "pods" && !is_deleting(object));
        fastrand::shuffle(&mut backup);
        for (key, object) in backup {
            let mut object = Value::clone(&object);
            let kept = ["name", "labels", "annotations", "finalizers"];
            object["metadata"].as_object_mut().unwrap().retain(|field, _| kept.contains(&field.as_str()));
            object.as_object_mut().unwrap().remove("status");
            self.store(|store| store.create(Actor::Person, &key, &object));
            self.pass(fastrand::u64(..100)).await?;
        }
        self.start_agent();
        Ok(())
    }

    async fn lose_node(&mut self, node: String, returns: bool) -> Checked {
        self.store(|store| {
            store.remove_node(&node);
            store.add_node(None);
        });
        if returns && !self.rules.lost.contains(&node) {
            self.pass(20_000).await?;
            self.store(|store| store.add_node(Some(&node)));
        } else {
            self.rules.lost.insert(node);
        }
        Ok(())
    }

    /// The agent can read everything and write its status again.
    pub(super) fn end_faults_of_the_api(&mut self) {
        self.server.with(|state| (state.failing, state.lagging) = (0, None));
        self.store(|store| store.webhook.take_if(|(resource, _)| *resource == "federatedetcds"));
    }

    fn end_faults(&mut self) {
        self.end_faults_of_the_api();
        self.store(|store| store.webhook = None);
    }

    /// Ends everything that keeps the federation from its objects. A namespace that ends is created again, with the file.
    pub(super) async fn heal(&mut self) -> Checked {
        self.end_faults();
        edit(&self.federation, |now| now.rotating = false);
        self.store(|store| {
            for (key, _) in store.all().iter().filter(|(_, object)| super::store::has_finalizer(object, HELD))
            {
                store.remove_finalizer(Actor::Person, key, HELD);
            }
            for node in store.list("nodes") {
                store.merge(
                    Actor::Person,
                    &key("nodes", name(&node)),
                    &json!({"spec": {"unschedulable": null}}),
                );
            }
        });
        if self.store(|store| store.terminating) {
            self.annotate(names::ORPHAN, "true");
            self.pass(60_000).await?;
            let left = self
                .store(|store| store.all())
                .into_iter()
                .find(|((resource, _), _)| is_namespaced(resource));
            left.map_or(Ok(()), |(key, _)| Err(format!("{key:?} keeps the namespace from ending")))?;
            self.store(|store| store.terminating = false);
            if self.federation.borrow().effective.is_some() && !self.federation.borrow().ended {
                edit(&self.federation, |now| now.deleted_elsewhere = false);
                self.apply(&json!({}));
            }
        }
        Ok(())
    }
}
