//! Hashes that etcd keeps in memory: of the data before each of its last ten compactions. For a HashKV at any other
//! revision etcd reads all its data, and applies no write meanwhile.

use std::time::Duration;

use etcd_client::{GetOptions, WatchOptions};

use super::EtcdClient;
use super::client::{HashKv, NO_KEY};
use super::error::{Error, Refused, from_client};

/// etcd reports immediately that a watch starts too early.
const WATCH_TIMEOUT: Duration = Duration::from_secs(5);

/// The revisions of the last two compactions that were observed.
#[derive(Debug, Default)]
pub struct Compactions {
    last: i64,
    before: Option<i64>,
}

impl Compactions {
    /// A hash from memory, with its revision; none if etcd has none, for example after a restart.
    ///
    /// Requests only revisions before the last compaction: etcd has their hash in memory or refuses, and reads no data.
    pub async fn hash(&mut self, client: &EtcdClient) -> Result<Option<(i64, HashKv)>, Error> {
        let Some(now) = client.compacted().await? else { return Ok(None) };
        if now != self.last {
            self.before = Some(self.last).filter(|before| *before > 0);
            self.last = now;
        }
        let Some(before) = self.before else { return Ok(None) };
        match client.hash_kv(before).await {
            Ok(hash) => Ok(Some((before, hash))),
            Err(Error::Refused { kind: Refused::Compacted, .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }
}

impl EtcdClient {
    /// The revision at which etcd was compacted last; none if it never was.
    async fn compacted(&self) -> Result<Option<i64>, Error> {
        let mut client = self.streams().await?;
        let first = GetOptions::new().with_revision(1).with_serializable();
        match self.call(client.get(NO_KEY, Some(first))).await {
            Err(Error::Refused { kind: Refused::Compacted, .. }) => {}
            // A watch from the first revision on would make etcd read everything.
            Ok(_) => return Ok(None),
            Err(error) => return Err(error),
        }
        let mut watch =
            self.call(client.watch(NO_KEY, Some(WatchOptions::new().with_start_revision(1)))).await?;
        let reported = async {
            while let Some(answer) = watch.message().await.map_err(|error| from_client(&error))? {
                if answer.compact_revision() > 0 {
                    return Ok(Some(answer.compact_revision()));
                }
            }
            Ok(None)
        };
        tokio::time::timeout(WATCH_TIMEOUT, reported)
            .await
            .unwrap_or_else(|_| Err(Error::deadline(WATCH_TIMEOUT)))
    }
}
