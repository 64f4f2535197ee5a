//! Automatic backups (docs/design/backup.md). The agent beside the raft leader backs etcd up and copies the files to
//! the agents of other sites. Each has its own [`vault`], which `quorate snapshot` reads like any other backup.
//!
//! A bucket that the spec names gets the same files, and is a complete backup of its own.
//!
//! Making backups gives no authority over anything (rule I17). Two agents may do it at once during a leader change: a
//! revision has one content, so their files only overlap.

mod child;
mod copy;
mod file;
pub mod keeper;
mod moving;
pub(crate) mod pack;
mod save;
mod store;
pub mod vault;

use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt as _, future};
use quorate_core::backup::{Schedule, needs_keepers};
use quorate_core::federation::observed::{LocalMember, Status};
use quorate_core::federation::spec::BackupSpec;
use quorate_core::id::{Epoch, SiteName, Slot, Uid};
use quorate_link::clock::Clock;
use tokio::sync::watch;

use crate::etcd::EtcdPorts;
use crate::federation::{Handle, Names, Snapshot};
use crate::peers::FederationPeers;
use crate::ports::{Fault, Runtime, Sender};
use copy::Holder;
pub(crate) use store::open;
use vault::Vault;

/// How often a site that makes no backups checks its copies.
const LOOK: Duration = Duration::from_mins(1);
/// How long backups continue while no leader is known. A busy leader may miss a few status requests, and a full snapshot
/// of minutes must not start again each time.
const LEADERLESS: Duration = Duration::from_secs(10);

/// The parts that automatic backups need.
pub struct Backups<R> {
    /// The site and the federation.
    pub names: Names,
    /// Provides backup files.
    pub runtime: Arc<R>,
    /// Provides hashes.
    pub etcd: Arc<EtcdPorts>,
    /// Receive copies.
    pub peers: FederationPeers,
    /// The local backup store.
    pub vault: Vault,
    /// The clock.
    pub clock: Clock,
    /// Provides the state of the federation, with its leader.
    pub federation: Handle,
}

/// What has to be backed up, and from which member.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Duty {
    uid: Uid,
    epoch: Epoch,
    slot: Slot,
    /// It is the last member of a hibernation, and has no quorum.
    sealing: bool,
    /// The other sites of the federation.
    others: Vec<SiteName>,
    /// The URL of a bucket or a folder.
    store: Option<String>,
    /// The name of its credentials; none = those of the agent.
    credentials: Option<String>,
    /// The store before that one, with the name of its credentials.
    previous: Option<(String, Option<String>)>,
    schedule: Schedule,
}

impl Duty {
    const fn sender(&self) -> Sender {
        Sender { uid: Some(self.uid), epoch: self.epoch }
    }
}

/// The local member as it was seen last, if it is leader, or was the last one before a hibernation.
fn leading<'a>(snapshot: &'a Snapshot, me: &SiteName) -> Option<(&'a Slot, &'a Status)> {
    let view = snapshot.view.as_ref()?;
    let own = view.sites.iter().find(|site| site.name == *me)?.observation.as_ref()?;
    let leads = |member: &&LocalMember| view.own_leads && member.member == view.leader;
    let member =
        own.members.iter().find(|member| leads(member) || snapshot.sealing.as_ref() == Some(&member.slot))?;
    Some((&member.slot, member.status.as_ref()?))
}

fn duty(snapshot: &Snapshot, me: &SiteName) -> Option<Duty> {
    let slot = snapshot.sealing.as_ref().or_else(|| Some(leading(snapshot, me)?.0))?.clone();
    let spec = snapshot.effective.as_ref()?;
    let others = spec.sites().filter(|site| *site != me).cloned().collect();
    let BackupSpec { store, credentials, previous_store, previous_credentials, .. } =
        spec.backup.clone().unwrap_or_default();
    let (uid, epoch) = (snapshot.status.uid?, snapshot.status.epoch);
    Some(Duty {
        uid,
        epoch,
        slot,
        sealing: snapshot.sealing.is_some(),
        others,
        store,
        credentials,
        previous: previous_store.map(|url| (url, previous_credentials)),
        schedule: Schedule::of(spec),
    })
}

impl<R: Runtime> Backups<R> {
    /// Runs until the federation's task ends.
    pub async fn run(self) {
        // A verification may take minutes, and does not depend on which site makes the backups.
        tokio::select! {
            () = self.follow_duty() => {}
            () = self.vault.tend() => {}
        }
    }

    async fn follow_duty(&self) {
        let mut snapshots = self.federation.watch();
        loop {
            let (uid, duty) = {
                let snapshot = snapshots.borrow_and_update();
                (snapshot.status.uid, duty(&snapshot, &self.names.site))
            };
            if let Some(uid) = uid {
                self.vault.open(uid).await;
            }
            let changed = other(&mut snapshots, &self.names.site, duty.as_ref(), uid);
            self.vault.moving(None);
            let work = async {
                let Some(duty) = &duty else {
                    self.vault.resign();
                    // What could not be read is retried: other sites send their copies.
                    tokio::time::sleep(LOOK).await;
                    return;
                };
                let sites = duty.others.iter().map(Holder::Site);
                let store = duty.store.iter().map(|url| Holder::Store(url, None));
                let copies = sites.chain(store).map(|holder| self.copy(duty, holder));
                // Boxed: only the agent beside a leader needs this.
                let all = future::join4(
                    self.save(duty),
                    future::join_all(copies),
                    self.copy_here(duty),
                    self.move_on(duty),
                );
                Box::pin(all).await;
            };
            tokio::select! {
                open = changed => if !open { return },
                () = work => {}
            }
        }
    }
}

impl<R: Runtime> Backups<R> {
    /// Copies to the standby replicas of this site, where there are not enough other sites.
    async fn copy_here(&self, duty: &Duty) {
        let mut keepers = self.peers.keepers();
        while needs_keepers(duty.others.len()) {
            let here = keepers.borrow_and_update().clone();
            let copies = here.iter().map(|(pod, channel)| self.copy(duty, Holder::Keeper(pod, channel)));
            // They never return; without any there is nothing to do.
            let copies = future::join_all(copies).then(|_| future::pending());
            tokio::select! {
                () = copies => {}
                changed = keepers.changed() => if changed.is_err() { return },
            }
            self.vault.left(here.keys());
        }
    }
}

/// Waits until the duty changes; false if the task has ended.
async fn other(
    snapshots: &mut watch::Receiver<Arc<Snapshot>>,
    me: &SiteName,
    now: Option<&Duty>,
    uid: Option<Uid>,
) -> bool {
    let differs = |snapshot: &Arc<Snapshot>| snapshot.status.uid != uid || duty(snapshot, me).as_ref() != now;
    let leaderless = |snapshot: &Arc<Snapshot>| {
        now.is_some_and(|duty| (Some(duty.uid), duty.epoch) == (snapshot.status.uid, snapshot.status.epoch))
            && snapshot.sealing.is_none()
            && snapshot.view.as_ref().is_some_and(|view| view.leader.is_none())
    };
    while snapshots.wait_for(differs).await.is_ok() {
        let known = tokio::time::timeout(LEADERLESS, snapshots.wait_for(|snapshot| !leaderless(snapshot)));
        if !matches!(known.await, Ok(Ok(snapshot)) if !differs(&snapshot)) {
            return true;
        }
    }
    false
}

fn fault(error: &quorate_link::backup::Error) -> Fault {
    Fault::from_error(error)
}
