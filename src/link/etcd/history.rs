//! Reads what a backup needs in addition to the database: every change after a revision, and the leases.

use etcd_client::proto::PbKeyValue;
use etcd_client::{EventType, WatchOptions, WatchStream};
use futures::future;
use futures::stream::{self, StreamExt as _, TryStreamExt as _};

use super::EtcdClient;
use super::error::{Error, from_client};

/// The largest message of a watch: etcd accepts requests of 1.5 MiB by default, but an answer contains many of them.
const MESSAGE_MAX: usize = 256 << 20;

/// The largest message of a watch without fragments. Small events take several times as much once they are decoded.
const WHOLE_MAX: usize = 32 << 20;

/// Leases that are requested at the same time: a follower forwards each request to its leader.
const AT_ONCE: usize = 32;

/// One change of one key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// Which key.
    pub key: Vec<u8>,
    /// Its value; empty if it was deleted.
    pub value: Vec<u8>,
    /// When it was created.
    pub create_revision: i64,
    /// When this happened.
    pub mod_revision: i64,
    /// How often it was written since.
    pub version: i64,
    /// Its lease, 0 for none.
    pub lease: i64,
    /// It was deleted.
    pub deleted: bool,
}

impl Event {
    pub(super) fn of(kv: PbKeyValue, deleted: bool) -> Self {
        let PbKeyValue { key, value, create_revision, mod_revision, version, lease } = kv;
        Self { key, value, create_revision, mod_revision, version, lease, deleted }
    }
}

/// A message of a watch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WatchMessage {
    /// Changes in order.
    Events {
        /// At least one.
        events: Vec<Event>,
        /// Whether the last revision is complete: etcd sends a large one in several parts.
        last: bool,
    },
    /// The next changes are gone: etcd was compacted at this revision.
    Compacted(i64),
    /// The watch ended; a new one can continue.
    Ended(String),
}

/// Every change of every key.
pub struct Changes {
    stream: WatchStream,
}

impl Changes {
    /// Waits for the next changes. None is lost if the future is dropped.
    pub async fn next(&mut self) -> Result<WatchMessage, Error> {
        loop {
            let Some(answer) = self.stream.message().await.map_err(|error| from_client(&error))? else {
                return Ok(WatchMessage::Ended("the member closed it".into()));
            };
            if answer.compact_revision() > 0 {
                return Ok(WatchMessage::Compacted(answer.compact_revision()));
            }
            if answer.canceled() {
                return Ok(WatchMessage::Ended(answer.cancel_reason().to_owned()));
            }
            let last = !answer.0.fragment;
            let events = answer
                .0
                .events
                .into_iter()
                .filter_map(|event| Some(Event::of(event.kv?, event.r#type == EventType::Delete as i32)));
            let events: Vec<_> = events.collect();
            if !events.is_empty() {
                return Ok(WatchMessage::Events { events, last });
            }
        }
    }
}

impl EtcdClient {
    /// Every change from a revision on.
    pub async fn changes(&self, from: i64) -> Result<Changes, Error> {
        self.watch(WatchOptions::new().with_start_revision(from).with_fragment(), MESSAGE_MAX).await
    }

    /// The same in whole revisions; it fails at a large message. To cut fragments etcd takes time by the square of their
    /// events: minutes of a core for the deletion of 100,000 keys.
    pub async fn whole_changes(&self, from: i64) -> Result<Changes, Error> {
        self.watch(WatchOptions::new().with_start_revision(from), WHOLE_MAX).await
    }

    async fn watch(&self, options: WatchOptions, most: usize) -> Result<Changes, Error> {
        let mut client = self.streams().await?.watch_client().max_decoding_message_size(most);
        let options = options.with_all_keys();
        let stream = self.call(client.watch("", Some(options))).await?;
        Ok(Changes { stream })
    }

    /// The ids of all leases.
    pub async fn leases(&self) -> Result<Vec<i64>, Error> {
        let mut client = self.streams().await?.lease_client();
        let answer = self.call(client.leases()).await?;
        Ok(answer.leases().iter().map(etcd_client::LeaseStatus::id).collect())
    }

    /// The TTL in seconds with which each of these leases was granted; expired ones are left out.
    pub async fn granted(&self, leases: &[i64]) -> Result<Vec<(i64, i64)>, Error> {
        let client = self.streams().await?.lease_client();
        let one = |id: i64| {
            let mut client = client.clone();
            async move {
                let answer = self.call(client.time_to_live(id, None)).await?;
                Ok::<_, Error>((answer.ttl() > 0).then(|| (id, answer.granted_ttl())))
            }
        };
        let answers = stream::iter(leases.iter().copied().map(one)).buffered(AT_ONCE);
        answers.try_filter_map(|lease| future::ready(Ok(lease))).try_collect().await
    }
}
