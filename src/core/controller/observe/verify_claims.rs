//! Checks reports of other sites against the local etcd. An attacker with the certificate of one site must not be able
//! to remove members of others or to change the desired state, only to delay changes.
//!
//! Without a leader in the local etcd, a lying site cannot be distinguished from one that knows more. Then no step is
//! acknowledged. But results of intents and the removal of this site are accepted: a site that was away or removed
//! would never learn of them otherwise. A site whose members are only stopped accepts no removal: it can ask them later.

use crate::controller::{Command, Controller};
use crate::federation::observed::ListedMember;
use crate::id::{SiteName, Slot};
use crate::intent::record::Record;
use crate::reason::{Code, Reason};

/// The local etcd has to ask its leader, which may be far away.
const ANSWER_MS: u64 = 2_000;

/// What the local voters say about their leader.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) enum Lead {
    /// They were not asked, or there are none.
    #[default]
    Unknown,
    Asked,
    Known(Option<ListedMember>),
}

impl Controller {
    /// Asks the local voters for their leader, unless they have answered; returns whether the request has to wait.
    pub(crate) fn finds_leader(&mut self) -> bool {
        let slots: Vec<Slot> = self.observer.voters().cloned().collect();
        let asks = self.requests.lead == Lead::Unknown && !slots.is_empty();
        if asks {
            self.requests.lead = Lead::Asked;
            self.commands.push(Command::FindLeader(slots, ANSWER_MS));
        }
        asks
    }

    /// Whether the local members are stopped with their data, for a hibernation or a deletion.
    fn is_stopped(&self) -> bool {
        self.hibernation().is_some() || self.record.deleted
    }

    /// Whether a site executes, as a local voter confirms by its leader. Accepted if there is no local voter,
    /// unless that is only stopped.
    ///
    /// # Errors
    /// `NotExecutor` if another site executes, `ExecutorUnavailable` if the local voters know no leader.
    pub(crate) fn executes(&self, site: &SiteName) -> Result<(), Reason> {
        let leader = match &self.requests.lead {
            Lead::Unknown if !self.is_stopped() => return Ok(()),
            Lead::Unknown | Lead::Asked | Lead::Known(None) => return Err(Code::ExecutorUnavailable.into()),
            Lead::Known(Some(leader)) => leader,
        };
        // The site that declares an external etcd reports its members.
        let adopts = || self.record.effective.as_ref().and_then(|effective| effective.spec.adopts().cloned());
        let host = leader.peer_url.slot(&self.names.federation.name).map(|(host, _)| host).or_else(adopts);
        if host.as_ref() == Some(site) {
            return Ok(());
        }
        Err(Reason::new(Code::NotExecutor).member(leader.id).maybe_site(host.as_ref()))
    }

    /// Whether a site's report is accepted: not if another site executes, which publishes the same or checks it again.
    /// `removes`: it is about the removal of a member or a site.
    pub(crate) fn accepts_report(&mut self, site: &SiteName, removes: bool, otherwise: &'static str) -> bool {
        let waits = removes && self.is_stopped();
        let contradicted =
            self.executes(site).err().filter(|reason| waits || reason.code == Code::NotExecutor);
        if let Some(reason) = &contradicted {
            self.refusal_of(site, otherwise, reason);
        }
        contradicted.is_none()
    }

    /// The record without removals that the local etcd contradicts, or cannot be asked about before a wake.
    pub(crate) fn undenied(&self, mut next: Record) -> Record {
        let removed = &self.record.removed;
        let denied = |id| self.hibernation().is_some() || self.observer.denies_removal(id, self.now);
        next.removed.retain(|id| removed.contains(id) || !denied(*id));
        next
    }
}
