//! For how long each of some findings has held without a break.

/// The findings of the last judgement, each with the local clock at the first one in a row.
#[derive(Debug, Clone)]
pub struct Lasting<K>(Vec<(K, u64)>);

impl<K> Default for Lasting<K> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<K: PartialEq> Lasting<K> {
    /// Takes all findings of a judgement.
    pub fn note(&mut self, now: u64, found: impl IntoIterator<Item = K>) {
        let since = |key: K| {
            let since = now.saturating_sub(self.ms(&key, now).unwrap_or(0));
            (key, since)
        };
        self.0 = found.into_iter().map(since).collect();
    }

    /// For how long one has held; none if it does not.
    pub fn ms(&self, key: &K, now: u64) -> Option<u64> {
        self.0.iter().find(|(known, _)| known == key).map(|(_, since)| now.saturating_sub(*since))
    }

    /// Those that have held for so long.
    pub fn held(&self, ms: u64, now: u64) -> impl Iterator<Item = &K> {
        self.0.iter().filter(move |(_, since)| now.saturating_sub(*since) >= ms).map(|(key, _)| key)
    }
}

#[test]
fn a_break_begins_the_count_again() {
    let mut lasting = Lasting::default();
    for (now, found) in [(0, "ab"), (500, "a"), (600, "ab")] {
        lasting.note(now, found.chars());
    }
    assert_eq!(['a', 'b', 'c'].map(|key| lasting.ms(&key, 700)), [Some(700), Some(100), None]);
    assert_eq!(lasting.held(700, 700).collect::<String>(), "a");
}
