//! Stands for the controller of a federation, and for the other sites. It gives the reconcile the commands of the real one.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use quorate_api::manifest::Manifest;
use quorate_core::condition::{Condition, ConditionStatus, ConditionType};
use quorate_core::controller::{Names, Published, RemoteMembers, Supervised};
use quorate_core::federation::status::MemberStatus;
use quorate_core::id::{Slot, Uid};
use tokio::sync::watch;

use super::cluster::is_ready;
use super::server::Server;
use super::specs::{self, SITE};
use super::store::key;
use crate::names;
use crate::reconcile::Reconciler;
use crate::reconcile::inputs::Member;

/// What outlives an agent: its record, and the other sites. These have every spec that this one has.
#[derive(Clone, Default, PartialEq)]
pub(super) struct Federation {
    pub(super) effective: Option<Arc<Manifest>>,
    /// The local members that are not retired yet.
    pub(super) members: Vec<Slot>,
    /// The names of the slots that were retired, and not supervised since.
    pub(super) retired: BTreeSet<String>,
    /// The member that may be stopped.
    pub(super) token: Option<Slot>,
    pub(super) deleted_elsewhere: bool,
    pub(super) ended: bool,
    /// How many earlier etcds of this name have ended.
    pub(super) predecessors: u32,
    /// How often the remote members have got other addresses.
    pub(super) moves: u64,
    /// The other sites whose members serve no application.
    pub(super) unready: &'static [&'static str],
    /// Each lookup of a host name has another answer.
    pub(super) rotating: bool,
    /// The provided certificate that the members have.
    pub(super) certificate: Option<String>,
}

impl Federation {
    /// The slots that should have a member: the local ones, and those of other sites.
    pub(super) fn slots(&self) -> (Vec<Slot>, Vec<Slot>) {
        let all = self.effective.iter().filter(|_| !self.ended).flat_map(|manifest| &manifest.layout.slots);
        all.cloned().partition(|slot| slot.site.as_str() == SITE)
    }
}

pub(super) fn edit(federation: &watch::Sender<Federation>, edit: impl FnOnce(&mut Federation)) {
    federation.send_if_modified(|now| {
        let before = now.clone();
        edit(now);
        *now != before
    });
}

pub(super) fn slot_name(slot: &Slot) -> String {
    slot.name(&specs::federation().name).to_string()
}

/// What the controller was given of the local `FederatedEtcd`.
#[derive(Clone, Default)]
pub(super) struct Own {
    pub(super) spec: Option<Arc<Manifest>>,
    pub(super) deleted: bool,
}

pub(super) struct Controller {
    pub(super) server: Server,
    pub(super) federation: watch::Sender<Federation>,
    pub(super) reconciler: Reconciler,
}

fn uid() -> Uid {
    serde_json::from_value("6f0c8d1e-0000-4000-8000-000000000002".into()).unwrap()
}

impl Controller {
    /// Ends when the object of an ended federation is created again.
    pub(super) async fn run(&self, own: watch::Receiver<Own>, published: watch::Sender<Arc<Published>>) {
        tokio::select! {
            biased;
            () = self.agree(own, &published) => {}
            () = self.act() => {}
        }
    }

    async fn agree(&self, mut own: watch::Receiver<Own>, published: &watch::Sender<Arc<Published>>) {
        let mut federation = self.federation.subscribe();
        loop {
            let Own { spec, deleted } = own.borrow_and_update().clone();
            edit(&self.federation, |now| {
                now.ended |= deleted && now.deleted_elsewhere && now.effective.is_some();
                now.effective = spec.clone().or_else(|| now.effective.take());
            });
            let now = federation.borrow_and_update().clone();
            if now.ended && now.members.is_empty() && spec.is_some() {
                let Federation { retired, moves, rotating, predecessors, .. } = now;
                self.federation.send_replace(Federation {
                    retired,
                    moves,
                    rotating,
                    predecessors: predecessors + 1,
                    ..Default::default()
                });
                return;
            }
            self.route(&now);
            published.send_replace(self.state(&now, spec.as_deref()).into());
            tokio::select! {
                biased;
                _ = own.changed() => {}
                _ = federation.changed() => {}
            }
        }
    }

    fn route(&self, now: &Federation) {
        let (local, remote) = now.slots();
        let gateway = self.reconciler.context.site.exposure.gateway.is_some();
        let endpoint = |slot: &Slot| {
            let mut endpoint = specs::endpoint(slot, now.moves + 1, gateway);
            endpoint.clients.retain(|_| !now.unready.contains(&slot.site.as_str()));
            endpoint
        };
        let endpoints = remote.iter().map(endpoint).collect();
        let leaves: Vec<Slot> =
            now.members.iter().filter(|slot| !now.ended && !local.contains(slot)).cloned().collect();
        let slots = BTreeSet::from_iter([&local[..], &remote, &leaves].concat());
        let sites: BTreeSet<_> = slots.iter().map(|slot| slot.site.clone()).collect();
        let is_bound = now.effective.is_some();
        self.reconciler.share(is_bound.then(uid), Vec::from_iter(sites));
        let (slots, fallbacks) = (is_bound.then(|| Vec::from_iter(slots)), is_bound.then_some(remote));
        self.reconciler.reach(RemoteMembers { endpoints, slots, fallbacks, leaves, tiebreakers: Vec::new() });
        self.reconciler.request(|requested| requested.gone = now.ended || !is_bound);
    }

    /// It calls all members alive, so only the status writer can report that objects are missing.
    fn state(&self, now: &Federation, own: Option<&Manifest>) -> Published {
        let names =
            Names { site: self.reconciler.context.config.site.clone(), federation: specs::federation() };
        let mut state = Published::new(&names);
        state.gone = now.ended || now.effective.is_none();
        state.own = own.map(|own| (own.digest, Arc::new(own.spec.clone())));
        state.status.uid = now.effective.as_ref().map(|_| uid());
        state.status.digest = now.effective.as_ref().map(|effective| effective.digest);
        let ready = if state.gone { ConditionStatus::False } else { ConditionStatus::True };
        state.status.conditions =
            vec![Condition::new(ConditionType::Ready, ready, "Modelled", String::new())];
        let member =
            |slot| MemberStatus { name: slot_name(slot), site: SITE.to_owned(), ..MemberStatus::default() };
        state.status.members = now.slots().0.iter().map(member).collect();
        state
    }

    async fn act(&self) {
        let (mut supervised, mut permitted) = (Vec::new(), None);
        loop {
            let (wanted, members) =
                (self.federation.borrow().slots().0, self.federation.borrow().members.clone());
            for slot in members.iter().filter(|slot| !wanted.contains(slot)) {
                edit(&self.federation, |now| now.retired.extend([slot_name(slot)]));
                supervised.retain(|other| other != slot);
                if self.reconciler.stop(slot, Member::Retired).await.is_ok() {
                    edit(&self.federation, |now| now.members.retain(|other| other != slot));
                }
            }
            for slot in &wanted {
                if !supervised.contains(slot) && self.supervise(slot).await {
                    supervised.push(slot.clone());
                }
            }
            self.restart(&wanted, &mut permitted).await;
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }

    async fn supervise(&self, slot: &Slot) -> bool {
        edit(&self.federation, |now| now.members.extend((!now.members.contains(slot)).then(|| slot.clone())));
        let done = self.reconciler.place(std::slice::from_ref(slot)).await.is_ok()
            && self.reconciler.supervise(&Supervised { uid: uid(), slot: slot.clone() }).await.is_ok();
        if done {
            edit(&self.federation, |now| now.retired.retain(|name| *name != slot_name(slot)));
        }
        done
    }

    /// One member at a time gets the token, while all are ready. It keeps it until it is back.
    async fn restart(&self, wanted: &[Slot], permitted: &mut Option<Vec<Slot>>) {
        let facts = self.reconciler.progress.borrow().facts.clone();
        let is_up = |slot: &Slot| {
            let pod = self.server.with(|state| state.store.get(&key("pods", &names::pod(&slot_name(slot)))));
            pod.is_some_and(|pod| is_ready(&pod))
        };
        let asks = |slot: &Slot| facts.leaving.contains(slot) || facts.outdated.contains(slot);
        let held = self
            .federation
            .borrow()
            .token
            .clone()
            .filter(|slot| wanted.contains(slot) && (asks(slot) || !is_up(slot)));
        let token =
            held.or_else(|| wanted.iter().find(|slot| asks(slot) && wanted.iter().all(is_up)).cloned());
        let next = Some(Vec::from_iter(token.clone()));
        if *permitted != next || !facts.outdated.is_empty() {
            edit(&self.federation, |now| now.token.clone_from(&token));
            *permitted = self.reconciler.permit_eviction(token.as_ref()).await.ok().and(next);
        }
        for (slot, _) in &facts.stranded {
            let _ = self.reconciler.abandon_volume(slot).await;
        }
    }
}
