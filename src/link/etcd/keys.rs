//! Reads all keys with a prefix, and writes keys unless they have changed.

use etcd_client::{Compare, CompareOp, GetOptions, Txn, TxnOp};

use super::EtcdClient;
use super::error::Error;
use super::history::Event;

/// The most keys in one answer, and the most bytes unless it has a single key. etcd counts the whole rest of the range
/// for each request, so small pages are slow.
const PAGE_KEYS: i64 = 8_192;
const PAGE_BYTES: usize = 8 << 20;

/// The keys that are left to read.
pub struct Pages<'a> {
    client: &'a EtcdClient,
    from: Option<Vec<u8>>,
    end: Vec<u8>,
    revision: i64,
    limit: i64,
}

impl Pages<'_> {
    /// The next keys in their order; none after the last one.
    pub async fn next(&mut self) -> Result<Option<Vec<Event>>, Error> {
        let Some(from) = self.from.take() else { return Ok(None) };
        let answer = loop {
            let options = GetOptions::new()
                .with_range(self.end.clone())
                .with_revision(self.revision)
                .with_limit(self.limit);
            let mut keys = self.client.keys().max_decoding_message_size(if self.limit > 1 {
                PAGE_BYTES
            } else {
                usize::MAX
            });
            match self.client.call(keys.get(from.clone(), Some(options))).await {
                Err(error) if self.limit > 1 && error.to_string().contains("too large") => {
                    self.limit = (self.limit / 8).max(1);
                }
                answer => break answer?.0,
            }
        };
        if answer.kvs.iter().map(|kv| kv.key.len() + kv.value.len()).sum::<usize>() < PAGE_BYTES / 4 {
            self.limit = (self.limit * 2).min(PAGE_KEYS);
        }
        self.from = answer.kvs.last().filter(|_| answer.more).map(|last| [&last.key[..], &[0]].concat());
        Ok(Some(answer.kvs.into_iter().map(|kv| Event::of(kv, false)).collect()))
    }
}

impl EtcdClient {
    /// The keys with a prefix at a revision.
    pub fn range(&self, prefix: &[u8], revision: u64) -> Pages<'_> {
        let last = prefix.iter().rposition(|byte| *byte < 0xff);
        let end = last.map_or_else(|| vec![0], |at| [&prefix[..at], &[prefix[at] + 1]].concat());
        let from = Some(if prefix.is_empty() { vec![0] } else { prefix.to_vec() });
        Pages { client: self, from, end, revision: revision.cast_signed(), limit: 64 }
    }

    /// Writes a key, or deletes it, if its last change has this revision; 0 if it must not exist. Returns whether it had.
    pub async fn write_if(&self, key: &[u8], revision: u64, value: Option<&[u8]>) -> Result<bool, Error> {
        let write = value.map_or_else(|| TxnOp::delete(key, None), |value| TxnOp::put(key, value, None));
        let unchanged = Compare::mod_revision(key, CompareOp::Equal, revision.cast_signed());
        Ok(self.call(self.keys().txn(Txn::new().when([unchanged]).and_then([write]))).await?.succeeded())
    }
}
