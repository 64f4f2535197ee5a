//! Which of an agent's replicas is active: a claim that its holder renews, in a Lease of the local Kubernetes cluster.
//!
//! The Lease only keeps replicas from interfering with each other. What must never happen twice is protected by the
//! record's own precondition (docs/internals/agreement.md), so two replicas that both consider themselves active cost
//! time, never data. Therefore a holder that cannot reach its API server continues: nothing new can be promised without
//! that server, and running members need their agent.

/// A claim that was not renewed for so long may be taken: long enough for an API server to restart, short enough for
/// the failure of a node. Kubernetes' own controllers use the same value.
pub const LEASE_DURATION_MS: u64 = 15_000;
/// Time between two renewals.
pub const RENEW_MS: u64 = 2_000;

/// A claim as it was read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claim {
    /// Its holder; none after the claim was released.
    pub holder: Option<String>,
    /// Changes with each renewal.
    pub version: String,
}

/// What to do about the claim.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Move {
    /// Write the own name over exactly this version, or create the claim if there is none.
    Take,
    /// Another replica renews it.
    Wait,
}

/// What one replica remembers of the claim. Its age is measured by the local monotonic clock only: the times in the
/// object are wall clocks of other machines.
#[derive(Debug, Clone, Default)]
pub struct Watcher {
    seen: Option<(Claim, u64)>,
}

impl Watcher {
    /// Evaluates the claim that was read at `now`, ms of the local clock; none = there is no claim.
    pub fn judge(&mut self, claim: Option<Claim>, me: &str, now: u64) -> Move {
        let Some(claim) = claim else {
            self.seen = None;
            return Move::Take;
        };
        let free = match &claim.holder {
            None => true,
            Some(holder) => holder == me,
        };
        match &self.seen {
            Some((seen, since)) if *seen == claim => {
                if free || now.saturating_sub(*since) >= LEASE_DURATION_MS { Move::Take } else { Move::Wait }
            }
            Some(_) | None => {
                self.seen = Some((claim, now));
                if free { Move::Take } else { Move::Wait }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn judge(watcher: &mut Watcher, holder: Option<&str>, version: u32, now: u64) -> Move {
        let claim = Claim { holder: holder.map(str::to_owned), version: version.to_string() };
        watcher.judge(Some(claim), "a", now)
    }

    #[test]
    fn a_claim_is_taken_only_when_free_or_not_renewed_for_its_duration() {
        let mut watcher = Watcher::default();
        assert_eq!(watcher.judge(None, "a", 0), Move::Take, "nobody made it");
        let mut judge = |holder, version, now| judge(&mut watcher, holder, version, now);
        assert_eq!(judge(Some("b"), 1, 100), Move::Wait, "just seen, however old it says it is");
        assert_eq!(judge(Some("b"), 1, 100 + LEASE_DURATION_MS - 1), Move::Wait);
        assert_eq!(judge(Some("b"), 2, 100 + LEASE_DURATION_MS), Move::Wait, "renewed");
        assert_eq!(judge(Some("b"), 2, 100 + 2 * LEASE_DURATION_MS), Move::Take);
        assert_eq!(judge(None, 3, 200 + 2 * LEASE_DURATION_MS), Move::Take, "given back");
        assert_eq!(judge(Some("a"), 4, 300 + 2 * LEASE_DURATION_MS), Move::Take, "one's own");
    }
}
