//! Keeps one parsed copy of each set of roots and of each key: an agent has thousands of clients, and few different files.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use aws_lc_rs::digest;
use parking_lot::Mutex;

/// The SHA-256 of a file.
pub(super) type Digest = [u8; 32];

pub(super) fn hash(text: &[u8]) -> Digest {
    let mut digest = Digest::default();
    digest.copy_from_slice(digest::digest(&digest::SHA256, text).as_ref());
    digest
}

/// Values by the contents of the files from which they were parsed. Each is kept only as long as it is in use.
pub(super) struct Parsed<T>(Mutex<BTreeMap<Vec<Digest>, Weak<T>>>);

impl<T> Default for Parsed<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T> Parsed<T> {
    /// The value for these contents; `parse` is called if there is none.
    pub(super) fn get<E>(
        &self,
        texts: &[&[u8]],
        parse: impl FnOnce() -> Result<Arc<T>, E>,
    ) -> Result<Arc<T>, E> {
        let key: Vec<Digest> = texts.iter().map(|text| hash(text)).collect();
        if let Some(known) = self.0.lock().get(&key).and_then(Weak::upgrade) {
            return Ok(known);
        }
        let (value, mut all) = (parse()?, self.0.lock());
        all.retain(|_, value| value.strong_count() > 0);
        all.insert(key, Arc::downgrade(&value));
        Ok(value)
    }
}

#[test]
fn equal_contents_share_a_value_while_it_is_in_use() {
    let parsed = Parsed::default();
    let get = |texts: &[&[u8]], value: u8| parsed.get(texts, || Ok::<_, ()>(Arc::new(value))).unwrap();
    let first = get(&[b"cert", b"key"], 1);
    assert_eq!(
        [*get(&[b"cert", b"key"], 2), *get(&[b"cert", b"other"], 3), *get(&[b"certk", b"ey"], 4)],
        [1, 3, 4]
    );
    drop(first);
    assert_eq!(*get(&[b"cert", b"key"], 5), 5);
    assert_eq!(parsed.0.lock().len(), 1);
}
