//! The loss of a majority in the middle of a change, and the recovery that the operator starts.

use quorate_core::controller::publish::events::Events;
use quorate_core::federation::member::{Grant, Left, Origin};
use quorate_core::federation::spec::{RestoreMode, RestoreSpec, Spec};
use quorate_core::id::{Index, Term};
use quorate_core::membership::quorum::quorum;
use quorate_core::recovery::loss::{Loss, usable};

use crate::rng::Rng;
use crate::site::Cr;
use crate::world::{Event, World};

impl World {
    /// Whether the voters are not the desired number: a change is under way.
    fn changes(&self) -> bool {
        let desired = self.scenario.current.as_ref().map(|cr| cr.layout.voters());
        self.truth.conf.as_ref().is_some_and(|conf| Some(conf.voter_count()) != desired)
    }

    /// The user moves all members of one site to another one. While there is a voter more, just too many disks are lost.
    pub(crate) fn disaster(&mut self, rng: &mut Rng) -> Result<(), &'static str> {
        // What the operator goes back to, if a remedy asks for that.
        self.scenario.first = self.scenario.current.clone();
        let moved = self.edit_spec(|spec| {
            let zone = quorate_core::id::ZoneName::new("moved").ok();
            if let Some(cluster) = spec.clusters.first_mut() {
                cluster.zones.get_or_insert_default().splice(..0, zone);
                cluster
                    .zones
                    .iter_mut()
                    .for_each(|zones| zones.truncate(cluster.members.unwrap_or(1) as usize));
            }
        });
        if !moved {
            return Ok(());
        }
        self.announce("Disaster");
        self.until("a voter more", Self::changes)?;
        self.run_until(self.now + rng.below(4_000));
        let Some(conf) = self.truth.conf.clone() else { return Ok(()) };
        let mut voters: Vec<_> = conf.voters().collect();
        while voters.len() >= quorum(conf.voter_count()) && voters.len() > 1 {
            let at = voters.remove(usize::try_from(rng.below(voters.len() as u64)).unwrap_or(0));
            self.lose_disk_of(at);
        }
        if rng.chance(50) {
            (0..self.sites.len()).for_each(|s| self.restart_agent(s, 1_000));
        }
        Ok(())
    }

    pub(crate) fn lose_disk_of(&mut self, at: usize) {
        self.truth.disaster = true;
        for s in 0..self.sites.len() {
            let last = self.clusters.len() - 1;
            if let Some(v) = self.sites[s].volumes.iter().position(|volume| volume.node == Some((last, at))) {
                self.lose_volume(s, v);
                self.etcd_ended(s, v);
            }
        }
    }

    /// `quorate recover` at a site, if no recovery is under way. Where it asks for a choice, that is `--from survivors`.
    pub(crate) fn recover(&mut self, s: usize) -> bool {
        let Some((agent, current)) = self.agent(s).zip(self.scenario.current.clone()) else { return false };
        let report = agent.controller.published(Events::default(), &[]);
        let sites: Vec<_> =
            report.view.iter().flat_map(|view| &view.sites).filter_map(|site| usable(site, &[])).collect();
        let chosen =
            |from| Loss::of(&report.status, &sites.iter().collect::<Vec<_>>(), &report.earlier, from).ok();
        let (default, survivors) = (chosen(None).map(|loss| loss.mode), chosen(Some(RestoreMode::Survivors)));
        let Some(loss) = survivors.filter(|_| self.truth.disaster && current.spec.restore.is_none()) else {
            return false;
        };
        if self.truth.rolls_back && default == Some(RestoreMode::Snapshot) {
            self.violate(
                "no acknowledged write is lost",
                "recover chooses a backup, and no disk is lost".to_owned(),
            );
        }
        self.truth.promised = loss.is_complete;
        let restore = Some(RestoreSpec::new(loss.mode, loss.confirm, &[]));
        Cr::new(Spec { restore, ..Spec::clone(&current.spec) }, &self.key)
            .map(|cr| self.apply_spec(cr))
            .is_some()
    }

    /// What a member leaves in the archive when it is fenced.
    pub(crate) fn left(&self, s: usize, v: usize) -> Option<Left> {
        let (volume, node) = (&self.sites[s].volumes[v], self.node(s, v).filter(|node| node.disk)?);
        let end = (Term(node.term()), Index(node.durable() as u64));
        let epoch = volume.incarnation.as_ref()?.epoch;
        Some(Left {
            slot: volume.slot.clone(),
            member: node.id,
            epoch,
            end,
            folder: node.id.to_string().into(),
        })
    }

    /// The seed of a recovery starts: no member of the old cluster may run, and a survivor that it starts from must have
    /// every acknowledged write that any voter still has. For the invariants the new cluster is the first.
    pub(crate) fn replace_cluster(&mut self, s: usize, grant: &Grant) {
        if grant.restore.is_none() {
            return;
        }
        if let Some(promised_until) = self.standby.promised_until.filter(|_| self.clusters.len() == 1) {
            return self.fork(s, promised_until);
        }
        let Some(old) = self.clusters.last() else { return };
        let voters =
            || self.truth.conf.iter().flat_map(|conf| conf.voters()).filter(|at| *at < old.nodes.len());
        let is_all = self.truth.promised || self.truth.rolls_back;
        let left = if is_all {
            old.acknowledged()
        } else {
            voters().map(|at| old.acknowledged_at(at)).max().unwrap_or(0)
        };
        let kept = match &grant.restore {
            Some(Origin::Left(folder)) => {
                let chosen =
                    old.nodes.iter().position(|node| node.site == s && node.id.to_string() == *folder);
                chosen.map_or(0, |at| old.acknowledged_at(at))
            }
            // The operator has confirmed the loss of everything after the chosen state.
            _ if self.truth.rolls_back => left,
            _ => 0,
        };
        if voters().any(|at| old.nodes[at].running) {
            self.violate("i7", "a voter of the old cluster runs beside the seed of a recovery".to_owned());
        }
        if kept < left {
            let text = format!("a recovery keeps {kept} writes, and a surviving voter has {left}");
            self.violate("no acknowledged write is lost", text);
        }
        self.sites.iter_mut().flat_map(|site| &mut site.volumes).for_each(|volume| volume.node = None);
        self.forget_etcd();
        self.schedule(0, Event::Space);
    }
}
