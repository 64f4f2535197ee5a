//! Publishes which clients the local members admit ([`crate::isolation`]), and applies `spec.etcd.authentication`.

use crate::controller::{Command, Controller, Failure};
use crate::federation::member::Incarnation;
use crate::id::Epoch;
use crate::isolation::{self, Admission, Delivery, UserRoots};
use crate::reason::{Code, Reason};

/// Delay after a call has failed.
const RETRY_MS: u64 = 2_000;
/// An operator may change the setting with `etcdctl`. Each check adds an entry to etcd's log.
const RECHECK_MS: u64 = 5 * 60_000;
/// The operation, as logs name it.
const AUTHENTICATION: &str = "authentication";

/// The last call that has set etcd's authentication, while a local member leads.
#[derive(Debug)]
pub(crate) struct Authenticating {
    wanted: (Epoch, bool),
    confirmed: bool,
    /// None while the call is in progress.
    again_at: Option<u64>,
}

impl Controller {
    /// None if this agent issues no certificates, as in the simulator.
    pub(crate) fn admission(&self) -> Option<Box<Admission>> {
        self.facts.issuers.get(&self.names.site)?;
        let members = || self.record.incarnations.iter().filter(|i| i.state.may_have_run());
        let admitted =
            members().map(|i| self.held(&i.slot).map_or_default(|held| held.bundles.admitted.clone()));
        let common = admitted.reduce(|all, one| all.into_iter().filter(|root| one.contains(root)).collect());
        Some(Box::new(Admission {
            exposure: isolation::longest(members().filter_map(|i| self.exposure(i))),
            user_roots: self.facts.user_roots.clone(),
            admitted: common.unwrap_or_default(),
            authentication: self
                .authenticating
                .as_ref()
                .filter(|last| last.confirmed)
                .map(|last| last.wanted.1),
        }))
    }

    fn exposure(&self, incarnation: &Incarnation) -> Option<Reason> {
        let local = |code| Reason { member: incarnation.member, ..Reason::new(code).site(&self.names.site) };
        let Some(held) = self.held(&incarnation.slot) else {
            let name = incarnation.slot.name(&self.names.federation.name);
            return Some(
                local(Code::IsolationUnknown).detail(format!("member {name} has not reported its CA roots")),
            );
        };
        if held.bundles.constraints != Delivery::Read {
            return Some(local(Code::RootsUnconstrained));
        }
        let (facts, sites) = (&self.facts, self.facts.roots.peers.iter().map(|(site, _)| site));
        isolation::longest(
            sites.filter_map(|site| isolation::issued_by(site, &facts.issuers, held.trusted(), facts.unix_s)),
        )
    }

    /// The CAs of users, from the sites that have reported them.
    pub fn user_roots(&self) -> UserRoots {
        let same = self.tracker.known().filter_map(|site| self.tracker.observation(site));
        let same = same.filter(|observation| observation.record.uid == self.record.uid);
        same.filter_map(|o| Some((o.site.clone(), o.admission.as_ref()?.user_roots.clone()?))).collect()
    }

    /// Enables or disables etcd's authentication at the leader. An external etcd stays as it is.
    pub(crate) fn set_authentication(&mut self) {
        if self.authenticating.as_ref().is_some_and(|last| last.again_at.is_none()) {
            return;
        }
        let desired = self.record.effective.as_ref().and_then(|effective| effective.spec.authentication());
        let leading = self.observer.leading().filter(|_| self.adopts().is_none()).cloned();
        let Some((enabled, slot)) = desired.zip(leading) else {
            self.authenticating = None;
            return self.succeeded(AUTHENTICATION);
        };
        let wanted = (self.record.epoch, enabled);
        let last = self.authenticating.as_ref().filter(|last| last.wanted == wanted);
        if last.is_none_or(|last| last.again_at <= Some(self.now)) {
            let confirmed = last.is_some_and(|last| last.confirmed);
            self.authenticating = Some(Authenticating { wanted, confirmed, again_at: None });
            self.commands.push(Command::SetAuthentication(slot, enabled));
        }
    }

    pub(crate) fn authentication_set(&mut self, changed: Result<bool, Failure>) {
        let Some(last) = &mut self.authenticating else { return };
        last.confirmed = changed.is_ok();
        last.again_at = Some(self.now + if last.confirmed { RECHECK_MS } else { RETRY_MS });
        match (changed, last.wanted.1) {
            (Err(failure), _) => return self.refused(AUTHENTICATION, failure),
            (Ok(true), true) => {
                self.event("AuthenticationEnabled", "each client now needs a user".to_owned());
            }
            (Ok(true), false) => {
                self.event("AuthenticationDisabled", "each client now has all rights".to_owned());
            }
            (Ok(false), _) => {}
        }
        self.succeeded(AUTHENTICATION);
    }
}
