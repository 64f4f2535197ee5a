//! Messages to and from a federation's task.

use std::sync::Arc;

use quorate_core::backup::Work;
use quorate_core::controller::{Input, Published, Question, Reply};
use quorate_core::id::SiteName;
use quorate_core::report::SaveReport;
use tokio::sync::{mpsc, oneshot, watch};

use crate::local_backups::LocalBackups;

/// A message to the task. Small: each of a thousand inboxes has room for some dozens.
#[derive(Debug)]
pub(crate) enum Message {
    /// News for the controller.
    Input(Box<Input>),
    /// An operator requests a backup now; not answered if this site keeps no backups.
    Save(Work, oneshot::Sender<SaveReport>),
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
    published: watch::Receiver<Arc<Published>>,
    local_backups: Option<LocalBackups>,
}

impl Handle {
    pub(crate) fn new(
        inbox: mpsc::Sender<Message>,
        published: watch::Receiver<Arc<Published>>,
        local_backups: Option<LocalBackups>,
    ) -> Self {
        Self { inbox, published, local_backups }
    }

    /// The local backup store; none if this site keeps no backups.
    pub const fn local_backups(&self) -> Option<&LocalBackups> {
        self.local_backups.as_ref()
    }

    /// Sends news, and waits for room; false if the task has ended.
    pub async fn send(&self, input: Input) -> bool {
        self.inbox.send(Message::Input(Box::new(input))).await.is_ok()
    }

    /// Sends a request of a peer; none if the task has ended.
    pub async fn ask(&self, site: &SiteName, question: Question) -> Option<Reply> {
        let (answer, reply) = oneshot::channel();
        let question = Box::new(question);
        self.inbox.send(Message::Ask { site: site.clone(), question, answer }).await.ok()?;
        reply.await.ok()
    }

    /// Requests a backup now; none if this site keeps no backups.
    pub async fn save(&self, how: Work) -> Option<SaveReport> {
        let (answer, report) = oneshot::channel();
        self.inbox.send(Message::Save(how, answer)).await.ok()?;
        report.await.ok()
    }

    /// Whether the task has ended.
    pub fn ended(&self) -> bool {
        self.inbox.is_closed()
    }

    /// The state that the task has published last.
    pub fn published(&self) -> Arc<Published> {
        Arc::clone(&self.published.borrow())
    }

    /// A receiver for each state that the task publishes from now on.
    pub fn watch(&self) -> watch::Receiver<Arc<Published>> {
        self.published.clone()
    }
}
