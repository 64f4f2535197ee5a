//! The history of a federation with a standby: a planned promotion, or one beside an old site that may not be lost at all.

use std::sync::Arc;

use quorate_core::condition::{ConditionType, Status};
use quorate_core::controller::publish::events::Events;
use quorate_core::federation::spec::{RestoreMode, RestoreSpec, Spec};
use quorate_core::id::{Confirmed, FederationKey, SiteName};
use quorate_core::reason::Code;
use serde_json::json;

use crate::faults::Fault;
use crate::invariants::unsettled;
use crate::rng::Rng;
use crate::scenario::Scenario;
use crate::site::Cr;
use crate::world::{Options, World};

/// Percentage of the seeds that have such a history too.
const SOME: u64 = 3;
/// The old etcd stops within this time after the first contact, if its agents run.
const STOPS_MS: u64 = 10_000;

/// What was waited for in vain.
type Played = Result<(), &'static str>;

/// The world after the history of a seed, if it has one.
pub(crate) fn play(seed: u64, key: &FederationKey, trace: bool) -> Option<World> {
    let mut rng = Rng::new(seed, 20);
    rng.chance(SOME).then_some(())?;
    let names: &[&str] = if rng.chance(70) { &["east", "west"] } else { &["east", "north", "south", "west"] };
    let cluster = |name: &&str| {
        if *name == "west" { json!({"name": name, "role": "Standby"}) } else { json!({"name": name}) }
    };
    let backup = json!({"changesIntervalSeconds": 10, "store": rng.chance(60).then_some("s3://bucket")});
    let spec = json!({"clusters": names.iter().map(cluster).collect::<Vec<_>>(), "backup": backup});
    let first = Cr::new(serde_json::from_value(spec).ok()?, key);
    let scenario = Scenario {
        name: "standby",
        key: key.clone(),
        names: names.iter().filter_map(|name| SiteName::new(name).ok()).collect(),
        current: first.clone(),
        first,
        wanted: None,
        not_bootstrapped: false,
        loses: false,
        external: 0,
        tiebreaker: None,
    };
    let mut w = World::begin(seed, scenario, Options { backups: true, questions: 0, keep_views: 0 }, trace);
    if let (Err(what), true) = (w.with_standby(&mut rng), w.violations.is_empty()) {
        let why = unsettled(&w).unwrap_or_default();
        let conditions: Vec<_> =
            (0..w.sites.len()).filter_map(|s| w.status_at(s)?.conditions.pop()).collect();
        w.violate("the operator is stuck", format!("{what}: {why}; {}; {conditions:?}", w.reasons()));
    }
    Some(w)
}

impl World {
    fn status_at(&self, s: usize) -> Option<Status> {
        Some(self.agent(s)?.controller.published(Events::default(), &[]).status)
    }

    fn is_ready(&self) -> bool {
        let is_well = |status: Status| {
            status.holds(ConditionType::StandbyReady) && !status.holds(ConditionType::EpochConflict)
        };
        unsettled(self).is_none() && (0..self.sites.len()).all(|s| self.status_at(s).is_some_and(is_well))
    }

    /// Faults that pass, for some seconds. `cuts` includes those of links.
    fn transient_faults(&mut self, rng: &mut Rng, cuts: bool) {
        for _ in 0..rng.below(4) {
            let mut site = || usize::try_from(rng.below(self.sites.len() as u64)).unwrap_or(0);
            let (one, other) = (site(), site());
            let lasts = rng.range(500, 8_000);
            self.apply_fault(match rng.below(if cuts { 6 } else { 4 }) {
                0 | 1 => Fault::CrashAgent(one),
                2 => Fault::PauseAgent(one, lasts),
                3 => Fault::Users,
                4 => Fault::KillLeader(lasts),
                _ if one == other => Fault::Kill(one, lasts),
                _ => Fault::Cut(one, other, rng.chance(50), lasts),
            });
            self.run_until(self.now + rng.below(4_000));
        }
    }

    fn promoting(&self, to: usize, restore: Option<RestoreSpec>) -> Result<Arc<Cr>, &'static str> {
        let first = self.scenario.first.as_ref().ok_or("a spec")?;
        let spec = Spec { primary: Some(self.names[to].clone()), restore, ..Spec::clone(&first.spec) };
        Cr::new(spec, &self.key).ok_or("a valid spec")
    }

    fn with_standby(&mut self, rng: &mut Rng) -> Played {
        let west = self.sites.len() - 1;
        self.until("StandbyReady", Self::is_ready)?;
        self.transient_faults(rng, true);
        if rng.chance(25) {
            self.announce("Switchover");
            self.apply_spec(self.promoting(west, None)?);
            self.transient_faults(rng, false);
        } else {
            self.emergency(rng, west)?;
        }
        self.until("the exchange of the roles", Self::is_ready)?;
        if rng.chance(30) {
            self.put_file_back(west)?;
        }
        if rng.chance(30) {
            self.announce("Switchback");
            self.apply_spec(self.promoting(0, None)?);
            self.transient_faults(rng, false);
            self.until("the move back", Self::is_ready)?;
        }
        Ok(())
    }

    /// A GitOps tool applies the first file again, which moves no member.
    fn put_file_back(&mut self, west: usize) -> Played {
        let (first, current) =
            self.scenario.first.clone().zip(self.scenario.current.clone()).ok_or("a spec")?;
        self.announce("FilePutBack");
        self.apply_spec(first);
        self.run_until(self.now + 30_000);
        if self.truth.conf.iter().flat_map(|conf| conf.list.iter()).count() != 3
            || self.leading_site() != Some(west)
        {
            self.violate("i25", "a file without spec.primary takes the promotion back".to_owned());
        }
        self.apply_spec(current);
        self.until("the promoted spec again", Self::is_ready)
    }

    fn link_with(&mut self, west: usize, up: bool) {
        for other in 0..west {
            self.set_link(west, other, up);
            self.set_link(other, west, up);
        }
    }

    /// Writes the lines of `quorate promote --lost-site` at the standby.
    fn request_promotion(&mut self, west: usize) -> Result<Arc<Cr>, &'static str> {
        self.until("the agent of the standby", |w| {
            w.status_at(west).is_some_and(|status| status.uid.is_some())
        })?;
        let status = self.status_at(west).ok_or("a status")?;
        let window = status.standby.as_deref().cloned().unwrap_or_default();
        let age_ms = window
            .synced_at_ms
            .map_or(self.now, |at_ms| self.wall(west).cast_unsigned().saturating_sub(at_ms));
        self.standby.promised_until = Some(self.now.saturating_sub(age_ms));
        let lapsed = self.agent(west).and_then(|agent| agent.controller.record().lapsed).unwrap_or_default();
        let lines = RestoreSpec {
            mode: RestoreMode::Snapshot,
            confirm: Confirmed { uid: status.uid.ok_or("a uid")?, epoch: status.epoch.max(lapsed).next() },
            lost_sites: Some(self.names[..west].to_vec()),
            revision: None,
            revision_epoch: None,
            earlier_users: None,
            min_revision: window.synced_at_ms.and(window.revision),
        };
        let promoted = self.promoting(west, Some(lines))?;
        self.sites[west].cr = Some(Arc::clone(&promoted));
        Ok(promoted)
    }

    fn emergency(&mut self, rng: &mut Rng, west: usize) -> Played {
        self.announce("Promotion");
        // The links that faults have cut are back by then.
        self.run_until(self.now + 8_000);
        self.link_with(west, false);
        let old: Vec<usize> = (0..west).collect();
        if rng.chance(50) {
            self.standby.without_bucket.clone_from(&old);
        }
        self.run_until(self.now + rng.range(6_000, 25_000));
        let mut promoted = self.request_promotion(west)?;
        self.transient_faults(rng, false);
        self.run_until(self.now + 5_000);
        if !self.is_forked() {
            // The remedy of `OldSiteWrites`.
            self.standby.without_bucket.clone_from(&old);
        }
        let has_lapsed = |w: &Self| {
            let mut conditions = w.status_at(west).into_iter().flat_map(|status| status.conditions);
            conditions.any(|found| found.reason == Code::PromotionLapsed.name())
        };
        self.until("the promotion", |w| w.is_forked() || has_lapsed(w))?;
        if !self.is_forked() {
            self.run_until(self.now + 30_000);
            if self.is_forked() {
                self.violate("i25", "a promotion that has lapsed happens without a person".to_owned());
            }
            promoted = self.request_promotion(west)?;
            self.until("the second promotion", Self::is_forked)?;
        }
        if rng.chance(50) {
            self.until("three voters", |w| {
                w.truth.conf.as_ref().is_some_and(|conf| conf.voter_count() == 3)
            })?;
        }
        self.contact(rng, west)?;
        self.transient_faults(rng, false);
        self.link_with(west, true);
        // The operator may have removed the restore meanwhile.
        let is_seeded = self.status_at(west).is_some_and(|status| status.holds(ConditionType::Ready));
        let spec = if is_seeded && rng.chance(30) { self.promoting(west, None)? } else { promoted };
        self.sites[west].cr = Some(Arc::clone(&spec));
        self.apply_spec(spec);
        Ok(())
    }

    /// The link or the bucket returns, which has to end the old etcd.
    fn contact(&mut self, rng: &mut Rng, west: usize) -> Played {
        let runs = |w: &Self, s| w.agent(s).is_some_and(|agent| agent.paused_until <= w.now);
        let is_seeded = |w: &Self| w.status_at(west).is_some_and(|status| status.cluster_id.is_some());
        self.until("all agents", |w| (0..=west).all(|s| runs(w, s)) && is_seeded(w))?;
        let has_store = |cr: &Arc<Cr>| cr.spec.backup.as_ref().is_some_and(|backup| backup.store.is_some());
        if self.scenario.first.as_ref().is_some_and(has_store) && rng.chance(50) {
            self.standby.without_bucket.clear();
        } else {
            self.link_with(west, true);
        }
        self.run_until(self.now + STOPS_MS);
        if self.clusters[0].nodes.iter().any(|node| node.running) {
            self.violate(
                "i26",
                format!("the old etcd runs {STOPS_MS} ms after the contact; {}", self.reasons()),
            );
        }
        self.standby.without_bucket.clear();
        Ok(())
    }
}
