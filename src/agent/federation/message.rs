//! Messages to and from a federation's task.

use std::sync::Arc;

use quorate_api::manifest::Manifest;
use quorate_core::backup::Work;
use quorate_core::controller::{Question, Reply, Snapshot};
use quorate_core::federation::observed::SiteObservation;
use quorate_core::id::{Revision, SiteName};
use quorate_core::intent::retirement::Retired;
use tokio::sync::{mpsc, oneshot, watch};

use crate::backup::vault::Vault;

/// A message to the task. Small: each of a thousand inboxes has room for some dozens.
#[derive(Debug)]
pub enum Message {
    /// The local CR changed, or is missing for an unknown reason.
    Spec(Option<Arc<Manifest>>),
    /// The local CR was deleted.
    Deleted,
    /// An operator requests a reconcile now, which also repairs what was changed outside quorate.
    Reconcile,
    /// An operator requests a backup now; answered with its last revision, or none if this site keeps no backups.
    Save(Work, oneshot::Sender<Option<Revision>>),
    /// A peer's observation.
    View {
        /// The peer.
        site: SiteName,
        /// The observation.
        observation: Arc<SiteObservation>,
        /// Its age, ms.
        age_ms: u64,
        /// Increases with each observation that arrives here, so that an older one that arrives later is dropped.
        arrival: u64,
    },
    /// The last observation of a peer is still valid.
    Fresh {
        /// The peer.
        site: SiteName,
        /// The number of that observation; ignored if another one is known.
        arrival: u64,
        /// Its age, ms.
        age_ms: u64,
    },
    /// A peer reports that this site was removed from the spec.
    Retired {
        /// The peer.
        site: SiteName,
        /// The notice.
        told: Box<Retired>,
    },
    /// A request of a peer.
    Ask {
        /// The peer.
        site: SiteName,
        /// The request.
        question: Box<Question>,
        /// Receives the reply.
        answer: oneshot::Sender<Reply>,
    },
}

/// Sends messages to a federation's task; cheap to clone.
#[derive(Debug, Clone)]
pub struct Handle {
    inbox: mpsc::Sender<Message>,
    snapshot: watch::Receiver<Arc<Snapshot>>,
    vault: Option<Vault>,
}

impl Handle {
    pub(super) fn new(
        inbox: mpsc::Sender<Message>,
        snapshot: watch::Receiver<Arc<Snapshot>>,
        vault: Option<Vault>,
    ) -> Self {
        Self { inbox, snapshot, vault }
    }

    /// The local backup store; none if this site keeps no backups.
    pub const fn vault(&self) -> Option<&Vault> {
        self.vault.as_ref()
    }

    /// Sends a message, and waits for room; false if the task has ended.
    pub async fn tell(&self, message: Message) -> bool {
        self.inbox.send(message).await.is_ok()
    }

    /// Sends a request of a peer; none if the task has ended.
    pub async fn ask(&self, site: &SiteName, question: Question) -> Option<Reply> {
        let (answer, reply) = oneshot::channel();
        let question = Box::new(question);
        self.inbox.send(Message::Ask { site: site.clone(), question, answer }).await.ok()?;
        reply.await.ok()
    }

    /// Requests a backup now, up to the returned revision; none if this site keeps no backups.
    pub async fn save(&self, how: Work) -> Option<Revision> {
        let (answer, revision) = oneshot::channel();
        self.inbox.send(Message::Save(how, answer)).await.ok()?;
        revision.await.ok().flatten()
    }

    /// The last snapshot.
    pub fn snapshot(&self) -> Arc<Snapshot> {
        Arc::clone(&self.snapshot.borrow())
    }

    /// A receiver for all following snapshots.
    pub fn watch(&self) -> watch::Receiver<Arc<Snapshot>> {
        self.snapshot.clone()
    }
}
