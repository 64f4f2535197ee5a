//! Publishes the local observation to peers and the status to users.

use std::sync::Arc;

use super::events::Events;
use super::{leadership, status};
use crate::backup::Earlier;
use crate::condition::{Status, endpoints};
use crate::controller::{Command, Controller, Publication};
use crate::federation::member::{MemberReport, Process};
use crate::federation::observed::SiteObservation;
use crate::federation::spec::Spec;
use crate::federation::view::{Desired, View};
use crate::federation::witness;
use crate::id::{Digest, MemberId, SiteName};
use crate::membership::step::Decision;
use crate::reason::{Code, Reason};
use crate::recovery::phase::Known;
use crate::{isolation, recovery, remedy, warning};

/// The status is updated at least this often: it contains the state of other sites and its age.
const STATUS_ACTIVE_MS: u64 = 1_000;
const STATUS_IDLE_MS: u64 = 2_000;

/// How long an agent waits for its first member list before it reports that there is no quorum.
const FIRST_LIST_MS: u64 = 10_000;

/// What was published last.
#[derive(Debug, Default)]
pub(crate) struct LastPublished {
    observation: Option<Arc<SiteObservation>>,
    true_at: u64,
    sites: Vec<SiteName>,
    version: u64,
    status_at: Option<u64>,
    /// Local clock at the first view without a member list.
    unlisted_since: Option<u64>,
}

/// The state of a federation, for users.
#[derive(Debug, Clone)]
pub struct Published {
    /// The status.
    pub status: Status,
    /// The view that it was derived from, with ages and indices.
    pub view: Option<Arc<View>>,
    /// The desired state; none before the bootstrap.
    pub desired: Option<Desired>,
    /// The effective spec.
    pub effective: Option<Arc<Spec>>,
    /// The spec of the local CR, with its digest.
    pub own: Option<(Digest, Arc<Spec>)>,
    /// The backups of this name that a restore can use, as far as the sites have looked for them.
    pub earlier: Vec<Earlier>,
    /// Recent events, oldest first.
    pub events: Events,
    /// There is no readable record.
    pub missing: Option<String>,
    /// The federation has nothing left at this site: it was never bootstrapped, has left, or was deleted at every site.
    pub gone: bool,
}

impl Published {
    /// The snapshot before the first observation.
    pub fn new(names: &crate::controller::Names) -> Self {
        Self {
            status: status::blank(names),
            view: None,
            desired: None,
            effective: None,
            own: None,
            earlier: Vec::new(),
            events: Events::default(),
            missing: None,
            gone: false,
        }
    }
}

impl Controller {
    /// The local members were polled again without a change: only the age of the published observation is new.
    pub(crate) fn still_true(&mut self) {
        let (now, true_at) = (self.now, self.observer.true_at);
        self.tracker.renew(&self.names.site, now.saturating_sub(true_at), now);
        if let Some(observation) = self.published.observation.clone() {
            self.published.true_at = true_at;
            self.publish(observation);
        }
    }

    /// Publishes an observation with its age to the current recipients.
    fn publish(&mut self, observation: Arc<SiteObservation>) {
        let publication = Publication {
            federation: self.names.federation.clone(),
            from: self.sender(),
            observation,
            true_at: self.published.true_at,
            sites: self.published.sites.clone(),
            version: self.published.version,
            removal_notices: self.removal_notices(),
        };
        self.commands.push(Command::Publish(Box::new(publication)));
    }

    /// Publishes the local observation if it is new, and updates the status.
    pub(crate) fn publish_if_changed(&mut self) {
        self.update_local_observation();
        let Some(observation) = self.tracker.observation(&self.names.site).cloned() else { return };
        let sites = self.audience();
        let changed = self.published.observation.as_ref() != Some(&observation);
        if changed {
            self.published.version += 1;
        }
        if changed || self.published.true_at != self.observer.true_at || self.published.sites != sites {
            self.published.true_at = self.observer.true_at;
            self.published.observation = Some(Arc::clone(&observation));
            self.published.sites = sites;
            self.publish(observation);
        }
        let now = self.now;
        let period = if self.last.active { STATUS_ACTIVE_MS } else { STATUS_IDLE_MS };
        if self.first_list_is_near() {
            self.published.status_at = None;
        } else if changed || self.published.status_at.is_none_or(|at| now.saturating_sub(at) >= period) {
            self.published.status_at = Some(now);
            self.commands.push(Command::Show);
        }
    }

    /// Whether nothing is known of the etcd yet, as after a start of the agent: that is no loss of quorum.
    fn first_list_is_near(&mut self) -> bool {
        if self.view().is_none_or(|view| view.list.is_some())
            || self.hibernation().is_some()
            || self.missing.is_some()
            || self.record.superseded.is_some()
        {
            return false;
        }
        let down = |report: &MemberReport| {
            matches!(report.process, Process::Exited | Process::Quarantined(_) | Process::Fenced)
        };
        let since = *self.published.unlisted_since.get_or_insert(self.now);
        self.now.saturating_sub(since) < FIRST_LIST_MS && !self.facts.reports.iter().any(down)
    }

    /// Adds that a local member does not admit this agent, and what its restart waits for.
    fn with_access(&self, status: Status) -> Status {
        let Some(reason) = self.without_access() else { return status };
        let unlisted_ms = self.published.unlisted_since.map_or(0, |at| self.now.saturating_sub(at));
        status::without_access(status, &reason, self.without_agents(unlisted_ms).as_ref())
    }

    /// The current state for users. `clients` are the client URLs of all members, as a local member listed them last.
    pub fn published(&self, events: Events, clients: &[(MemberId, String)]) -> Published {
        let (desired, superseded) = (self.desired(), self.superseded());
        let status = if self.record.departed() {
            status::retired(&self.names, &self.record)
        } else if self.record.deleted {
            status::deleted(&self.names, &self.record)
        } else if let Some(reason) = &superseded {
            status::superseded(&self.names, &self.record, self.view(), reason)
        } else if self.hibernation().is_some() {
            status::hibernating(&self.names, &self.record, self.view().zip(desired.as_ref()))
        } else if let Some((view, desired)) = self.last.view.as_ref().zip(desired.as_ref()) {
            let executor = view.leader.and_then(|id| view.reachable(view.site_of(id)?));
            let failing = executor.and_then(|site| site.failing.as_deref()).cloned().map(Decision::Wait);
            status::bootstrapped_status(
                &self.names,
                &self.record,
                view,
                desired,
                failing.as_ref().unwrap_or(&self.last.decision),
                self.restarts.refused.as_ref(),
            )
        } else {
            let observations = self.tracker.observations(self.now);
            let own = self.blockers().map(|h| h.reason).next();
            // The fault of a seed that an earlier spec has started is no longer what the restore waits for.
            let outdated = self.ballot.waits.clone().filter(|reason| reason.code == Code::RestoreOutdated);
            let waits = outdated.or(own).or_else(|| self.ballot.waits.clone());
            status::not_bootstrapped(&self.names, &self.record, &self.sites(), &observations, waits.as_ref())
        };
        let status = self.with_access(status);
        let status = match &self.missing {
            Some(why) => status::without_record(status, &self.why_missing(), why),
            None => status,
        };
        let restores =
            self.local_spec.as_ref().is_some_and(|own| recovery::wanted(&self.record, &own.spec).is_some());
        let status = match self.ballot.waits.as_ref().filter(|_| restores) {
            Some(reason) => status::unrestored(status, reason),
            None => status,
        };
        let (spec, observations) =
            (self.local_spec.as_ref().map(|own| &*own.spec), self.tracker.observations(self.now));
        let known = Known { record: &self.record, spec, observations: &observations };
        let status =
            if self.at_rest() || superseded.is_some() && !restores { status } else { known.added_to(status) };
        let status = self.with_standby(status, &observations);
        let unknown =
            self.others().into_iter().find(|site| !self.facts.mesh.iter().any(|(peer, _)| peer == site));
        let status = match unknown {
            Some(site) => status::without_peer(status, &site),
            None => status,
        };
        let takes_part =
            |reason: &&Reason| reason.site.as_ref().is_some_and(|site| self.others().contains(site));
        let status = match self.facts.untrusted.iter().find(takes_part).filter(|_| !self.at_rest()) {
            Some(reason) => status::without_trust(status, reason),
            None => status,
        };
        let status = match self.namespace_ends().filter(|_| !self.at_rest()) {
            Some(reason) => status::without_namespace(status, reason),
            None => status,
        };
        let endpoints = match (&self.last.view, &desired) {
            (Some(view), Some(desired)) => endpoints(view, desired, clients),
            _ => Vec::new(),
        };
        let running =
            self.view().filter(|_| !self.at_rest() && self.hibernation().is_none() && superseded.is_none());
        let isolation = running.and_then(isolation::status).map(Box::new);
        let authentication = running.and_then(isolation::authentication);
        let seen = running.map(witness::seen);
        let duplicates = self.facts.duplicates.iter().filter(takes_part).cloned();
        let warnings = duplicates.chain(seen.iter().flat_map(|view| warning::of(view, self.facts.unix_s)));
        let prefer = self.record.effective.as_ref().map_or(&[][..], |one| one.spec.preferred_leaders());
        let leadership = seen.as_deref().zip(desired.as_ref()).and_then(|(view, desired)| {
            leadership::status(&self.names, view, desired, prefer, self.last.placement).map(Box::new)
        });
        Published {
            status: Status {
                warnings: warnings.map(Into::into).collect(),
                leadership,
                endpoints,
                isolation,
                authentication,
                remedies: remedy::of_status(&status),
                ..status
            },
            view: self.last.view.clone(),
            desired,
            effective: self.record.effective.as_ref().map(|effective| Arc::clone(&effective.spec)),
            own: self.local_spec.as_ref().map(|own| (own.digest, Arc::clone(&own.spec))),
            earlier: self.restorable(),
            events,
            missing: self.missing.clone(),
            gone: self.missing.is_none()
                && (self.record.uid.is_none() || self.at_rest())
                && self.backups_labelled(),
        }
    }
}
