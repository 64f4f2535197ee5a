//! The invariant of the restart token across executors: no executor grants one while a token of another executor, for
//! another member, can still be used.

use quorate_core::controller::Granted;
use quorate_core::id::{MemberId, Term};
use quorate_core::restart::token::BEGIN_MS;

use crate::world::World;

/// A token that its holder may not have used yet.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Usable {
    /// The site, the start of its agent, and the term.
    executor: (usize, u32, Term),
    member: MemberId,
    granted_at: u64,
}

impl World {
    /// Checks a token that the agent of site `s` has granted.
    pub(crate) fn judge_token(&mut self, s: usize, boot: u32, granted: Granted) {
        if granted.inherited {
            *self.truth.operations.entry("TokenAfterHandover").or_default() += 1;
        }
        let new = Usable { executor: (s, boot, granted.term), member: granted.member, granted_at: self.now };
        self.truth.tokens.retain(|token| new.granted_at < token.granted_at + BEGIN_MS);
        let conflicts = |old: &&Usable| {
            let other = old.executor != new.executor && old.member != new.member;
            // The restart of a member that is down interrupts nothing, and needs no wait.
            other && self.ran_since(old.member, old.granted_at) && self.ran_since(new.member, old.granted_at)
        };
        if let Some(old) = self.truth.tokens.iter().find(conflicts) {
            let text = format!("members {} and {} hold a token at the same time", old.member, new.member);
            self.violate("token", text);
        }
        self.truth.tokens.push(new);
    }

    /// Whether a voter has run without a break since well before a time, so that no agent takes it for ended.
    fn ran_since(&self, member: MemberId, since: u64) -> bool {
        let Some((cluster, conf)) = self.clusters.last().zip(self.truth.conf.as_ref()) else { return false };
        conf.voters().any(|at| {
            let runs = cluster.nodes.get(at).is_some_and(|node| node.id == member && node.running);
            runs && self
                .truth
                .steady_since
                .get(at)
                .is_some_and(|start| start + super::truth::GRACE_MS < since)
        })
    }
}
