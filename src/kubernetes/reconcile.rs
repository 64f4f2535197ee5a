//! One reconcile for the objects of a federation (docs/internals/kubernetes.md).
//!
//! [`desired`] says which objects should exist, and [`difference`] what is missing of them; both are pure. One [`Task`]
//! takes those steps. The commands of the controller change the inputs, and wait for the result.

mod act;
pub(crate) mod calls;
pub(crate) mod desired;
pub(crate) mod difference;
mod foreign;
pub(crate) mod inputs;
pub(crate) mod plan;
mod resize;
mod task;
mod volume;

use std::sync::Arc;

use kube::ResourceExt as _;
use quorate_agent::fault::Fault;
use quorate_api::config::{Kubernetes, SiteConfig};
use quorate_core::controller::{RemoteMembers, Supervised};
use quorate_core::id::{FederationKey, SiteName, Slot, Uid};
use quorate_link::pki::Scope;
use tokio::sync::watch;

use self::desired::image;
use self::inputs::{Member, Requested};
use self::plan::Subject;
use self::task::Pending;
pub(crate) use self::task::{Progress, Task};
use crate::members::MemberObjects;
use crate::names;
use crate::objects::{Kind, has_other_supervisor};
use crate::queue::Queue;
use crate::watch::cache::ClusterCache;
use crate::watch::objects::Role;

/// What all federations of a site share.
#[derive(Clone)]
pub(crate) struct Context {
    pub(crate) config: Arc<SiteConfig>,
    pub(crate) site: Arc<Kubernetes>,
    pub(crate) api: MemberObjects,
    pub(crate) cache: ClusterCache,
    pub(crate) queue: Queue,
}

/// Passes the commands of the controller to the task of one federation.
pub(crate) struct Reconciler {
    pub(crate) context: Arc<Context>,
    pub(crate) federation: FederationKey,
    pub(crate) requested: watch::Sender<Requested>,
    pub(crate) progress: watch::Receiver<Progress>,
}

/// Ends the request for a version of etcd, also if the grant is given up.
struct Granting<'a>(&'a Reconciler, &'a Supervised);

impl Drop for Granting<'_> {
    fn drop(&mut self) {
        self.0.request(|now| {
            for (_, member) in now.members.iter_mut().filter(|(slot, _)| *slot == self.1.slot) {
                if let Member::Runs { version, .. } = member {
                    *version = None;
                }
            }
        });
    }
}

impl Reconciler {
    /// Nothing happens before the task runs.
    pub(crate) fn new(context: Arc<Context>, federation: &FederationKey) -> (Self, Task) {
        let (requested, progress) = (watch::Sender::default(), watch::Sender::default());
        let this =
            Self { context, federation: federation.clone(), progress: progress.subscribe(), requested };
        let task = Task::new(&this, progress);
        (this, task)
    }

    /// Changes the inputs; returns their revision.
    pub(crate) fn request(&self, edit: impl FnOnce(&mut Requested)) -> u64 {
        let mut revision = 0;
        self.requested.send_if_modified(|now| {
            let before = now.clone();
            edit(now);
            now.revision += u64::from(*now != before);
            revision = now.revision;
            revision != before.revision
        });
        revision
    }

    /// Waits until a reconcile of this revision has nothing left that matters, or some of that has failed.
    async fn settled(&self, revision: u64, matters: impl Fn(&Pending) -> bool) -> Result<(), Fault> {
        let outcome = |now: &Progress| {
            let mut left = now.pending.iter().filter(|one| matters(one)).peekable();
            now.revision.filter(|done| *done >= revision)?;
            if left.peek().is_none() {
                Some(Ok(()))
            } else {
                left.find_map(|one| one.failure.clone()).map(Err)
            }
        };
        let mut progress = self.progress.clone();
        let now = progress.wait_for(|now| outcome(now).is_some()).await;
        now.ok().and_then(|now| outcome(&now)).unwrap_or_else(|| Err(Fault::new("the agent is stopping")))
    }

    /// Waits for the first reconcile, which needs the first list of each kind.
    pub(crate) async fn ready(&self) -> Result<(), Fault> {
        self.settled(0, |_| false).await
    }

    /// Gives each slot a Service.
    pub(crate) async fn place(&self, slots: &[Slot]) -> Result<(), Fault> {
        let revision = self.request(|now| {
            for slot in slots {
                if now.member(slot).is_none_or(|member| *member == Member::Retired) {
                    now.set_member(slot, Member::Placed);
                }
            }
        });
        self.placed(revision, slots).await
    }

    async fn placed(&self, revision: u64, slots: &[Slot]) -> Result<(), Fault> {
        let unplaced = || slots.iter().find(|slot| self.progress.borrow().facts.address(slot).is_none());
        let matters = |one: &Pending| matches!(&one.subject, Subject::Service(slot) if slots.contains(slot));
        self.settled(revision, |one| !one.routine && matters(one)).await?;
        unplaced().map_or(Ok(()), |slot| Err(Fault::new(format!("{slot} has no Service yet"))))
    }

    fn run(&self, Supervised { uid, slot }: &Supervised, version: Option<&str>) -> u64 {
        self.request(|now| {
            let checks =
                if let Some(Member::Runs { checks, .. }) = now.member(slot) { checks + 1 } else { 0 };
            now.set_member(slot, Member::Runs { uid: *uid, version: version.map(str::to_owned), checks });
        })
    }

    /// Has the objects of a member kept up to date, and waits only for its address.
    pub(crate) async fn resume(&self, member: &Supervised) -> Result<(), Fault> {
        self.placed(self.run(member, None), std::slice::from_ref(&member.slot)).await
    }

    /// Waits until a member has all objects. Those that an earlier agent has left are checked afterwards.
    pub(crate) async fn supervise(&self, member: &Supervised) -> Result<(), Fault> {
        self.settled(self.run(member, None), |one| !one.routine && one.holds_up(&member.slot)).await
    }

    /// Waits until the objects of a member are up to date, and its pod has this version of etcd.
    pub(crate) async fn prepare_grant(&self, member: &Supervised, version: &str) -> Result<(), Fault> {
        let (name, Context { site, api, cache, .. }) =
            (member.slot.name(&self.federation.name), &*self.context);
        let image = image::found(site, version)?;
        let before = match cache.objects.of(&self.federation).role(&Kind::StatefulSet.named(&name)) {
            Some(Role::Set(set)) => set.image.clone(),
            _ => None,
        };
        let _granting = Granting(self, member);
        self.settled(self.run(member, Some(version)), |one| one.holds_up(&member.slot)).await?;
        let Some(pod) = api.pod(&self.federation, &name).await? else { return Ok(()) };
        // Pods of earlier versions have no annotation.
        if pod.annotations().get(names::IMAGE).or(before.as_ref()).is_none_or(|runs| *runs == image) {
            return Ok(());
        }
        api.replace(&self.federation, &pod).await?;
        // The grant is for the next pod.
        Err(Fault::new(format!("pod {} is replaced by one with another version of etcd", pod.name_any())))
    }

    /// Replaces the pod of a slot if the next one has another supervisor; returns whether it has.
    ///
    /// Older supervisors move their clients to other members only when their pod ends. A single member has no other one.
    pub(crate) async fn replace_supervisor(&self, slot: &Slot) -> Result<bool, Fault> {
        let Context { site, api, .. } = &*self.context;
        let is_single = self.requested.borrow().others.slots.as_ref().is_some_and(|slots| slots.len() == 1);
        let own = Subject::Member(slot.clone());
        if is_single || self.settled(self.request(|_| {}), |one| one.subject == own).await.is_err() {
            return Ok(false);
        }
        match api.pod(&self.federation, &slot.name(&self.federation.name)).await? {
            Some(pod) if has_other_supervisor(&pod, site) => {
                api.replace(&self.federation, &pod).await.map(|()| true)
            }
            _ => Ok(false),
        }
    }

    /// Deletes the objects that a suspended or retired member does not need.
    pub(crate) async fn stop(&self, slot: &Slot, member: Member) -> Result<(), Fault> {
        let own = Subject::Member(slot.clone());
        self.settled(self.request(|now| now.set_member(slot, member)), |one| one.subject == own).await
    }

    /// Opens the budget of the member that has the token and of no other one, and replaces its pod if that is outdated.
    pub(crate) async fn permit_eviction(&self, slot: Option<&Slot>) -> Result<(), Fault> {
        let revision = self.request(|now| now.evictable = slot.cloned());
        self.settled(revision, |one| !one.routine && matches!(one.subject, Subject::Budget(_))).await?;
        let Some(slot) = slot.filter(|slot| self.progress.borrow().facts.outdated.contains(slot)) else {
            return Ok(());
        };
        match self.context.api.pod(&self.federation, &slot.name(&self.federation.name)).await? {
            Some(pod) => self.context.api.replace(&self.federation, &pod).await,
            None => Ok(()),
        }
    }

    /// Gives up a volume whose node was deleted. The next pod gets an empty one.
    pub(crate) async fn abandon_volume(&self, slot: &Slot) -> Result<(), Fault> {
        let stranded = self.progress.borrow().facts.stranded.clone();
        match stranded.iter().find(|(own, _)| own == slot) {
            Some((_, claim)) => {
                self.context.abandon(&self.federation, &slot.name(&self.federation.name), claim).await
            }
            None => Ok(()),
        }
    }

    /// Takes what the controller knows about the members of other sites.
    pub(crate) fn reach(&self, others: RemoteMembers) {
        self.request(|now| now.set_others(others));
    }

    /// Takes the sites whose applications use this etcd.
    pub(crate) fn share(&self, uid: Option<Uid>, sites: Vec<SiteName>) {
        let scope = uid.map(|uid| Scope::of(&self.federation, uid));
        self.request(|now| (now.scope, now.sites) = (scope.or(now.scope), sites));
    }
}
