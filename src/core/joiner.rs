//! When a joining member is restarted once before it has served any client.
//!
//! etcd opens its client port when one proposal of its own, with its name and its client URLs ("publish"), comes back
//! to it through raft. A joiner that receives a database snapshot can miss it: the leader takes the proposal, commits
//! it, and then makes the snapshot, which already contains it; so the entry itself is never sent. etcd waits 5 s + 2 x
//! election for it and only then proposes it again. A restarted joiner has its data and needs no snapshot, and the
//! proposal of the new process comes back immediately.
//!
//! Why that is harmless: it happens at most once per incarnation, to the process that was permitted to start on an
//! empty directory as a new learner ([`crate::identity::Start::Join`]). Members are added in no other way, a learner
//! counts in no quorum, and one that has never answered at its client port was never alive, so rule I9 has never let it
//! become a voter. The second start is on its own directory and checked by rule I5, like the start after any crash.

/// How long a joiner that has its snapshot may take to open its client port, ms. If the proposal was not lost, it takes
/// less than half a second, even on a busy machine.
pub const OPENS_MS: u64 = 1_000;

/// The observed state of a joiner whose client port was not open yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct JoinerState {
    /// The client port is open.
    pub open: bool,
    /// Database snapshots that were received completely.
    pub received: u64,
    /// Database snapshots that are being received.
    pub receiving: u64,
    /// The last applied index; zero before the snapshot is applied.
    pub applied: u64,
}

/// What to do with the joiner.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// Check again later.
    Wait,
    /// The client port is open: no more checks are needed.
    Open,
    /// Start it again on its directory.
    Restart,
}

/// Follows the one process of an incarnation that started on an empty directory. Create it for that start only.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Joiner {
    complete_since: Option<u64>,
}

impl Joiner {
    /// Evaluates the state at `now_ms`, milliseconds of a monotonic clock.
    pub fn evaluate(&mut self, state: JoinerState, now_ms: u64) -> Verdict {
        if state.open {
            return Verdict::Open;
        }
        // Without a snapshot every entry is sent, including the joiner's own proposal.
        if state.received == 0 || state.receiving > 0 || state.applied == 0 {
            self.complete_since = None;
            return Verdict::Wait;
        }
        let since = *self.complete_since.get_or_insert(now_ms);
        if now_ms.saturating_sub(since) >= OPENS_MS { Verdict::Restart } else { Verdict::Wait }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const COMPLETE: JoinerState = JoinerState { open: false, received: 1, receiving: 0, applied: 2_000 };

    #[test]
    fn with_its_snapshot_and_without_an_open_port_it_is_started_again() {
        let mut joiner = Joiner::default();
        assert_eq!(joiner.evaluate(COMPLETE, 5_000), Verdict::Wait);
        assert_eq!(joiner.evaluate(JoinerState { applied: 2_100, ..COMPLETE }, 5_999), Verdict::Wait);
        assert_eq!(joiner.evaluate(COMPLETE, 6_000), Verdict::Restart);
    }

    #[test]
    fn an_open_port_ends_it() {
        assert_eq!(Joiner::default().evaluate(JoinerState { open: true, ..COMPLETE }, 0), Verdict::Open);
        let mut joiner = Joiner::default();
        joiner.evaluate(COMPLETE, 0);
        assert_eq!(joiner.evaluate(JoinerState { open: true, ..COMPLETE }, 9_000), Verdict::Open);
    }

    /// A large database takes long; a restart would start the transfer again.
    #[test]
    fn a_snapshot_that_is_missing_coming_in_or_not_applied_is_waited_for() {
        for incomplete in [
            JoinerState { received: 0, ..COMPLETE },
            JoinerState { receiving: 1, ..COMPLETE },
            JoinerState { applied: 0, ..COMPLETE },
            JoinerState::default(),
        ] {
            let mut joiner = Joiner::default();
            for now in [0, 10_000, 1_000_000] {
                assert_eq!(joiner.evaluate(incomplete, now), Verdict::Wait, "{incomplete:?}");
            }
            // A second one, because the first was too old: counted from its end.
            assert_eq!(joiner.evaluate(COMPLETE, 1_000_000), Verdict::Wait);
            assert_eq!(joiner.evaluate(incomplete, 1_000_500), Verdict::Wait);
            assert_eq!(joiner.evaluate(COMPLETE, 1_001_000), Verdict::Wait);
            assert_eq!(joiner.evaluate(COMPLETE, 1_002_000), Verdict::Restart);
        }
    }
}
