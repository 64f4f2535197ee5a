//! How each fault changes the world.

use quorate_core::backup::FileState;
use quorate_core::federation::member::Process;
use quorate_core::membership::quorum::quorum;

use crate::etcd::{Node, Request};
use crate::faults::Fault;
use crate::site::{Cr, Volume};
use crate::world::{Event, World};

impl World {
    pub(crate) fn filled(&self, s: usize) -> Option<usize> {
        self.sites[s].volumes.iter().position(|v| v.node.is_some())
    }

    /// Applies a fault. Not every fault fits every moment; only those that had an effect count.
    pub fn strike(&mut self, fault: Fault) {
        self.advance_etcd();
        let struck = self.apply_fault(fault);
        self.note(|| format!("FAULT {fault:?}{}", if struck { "" } else { " (nothing to do)" }), None);
        // A fault that does not fit is replaced by one that always does.
        let instead = Fault::BadNetwork(10, 4_000);
        let struck = struck || {
            self.note(|| format!("FAULT {instead:?}"), None);
            self.apply_fault(instead)
        };
        self.faults += u64::from(struck);
    }

    #[expect(clippy::too_many_lines, reason = "one arm per kind of fault")]
    pub(crate) fn apply_fault(&mut self, fault: Fault) -> bool {
        match fault {
            Fault::Cut(a, b, both, ms) => {
                let b = if a == b { (a + 1) % self.sites.len() } else { b };
                if a == b {
                    return false;
                }
                self.set_link(a, b, false);
                if both {
                    self.set_link(b, a, false);
                }
                self.schedule(ms, Event::Mend(a, b));
                true
            }
            Fault::CutOff(a, ms) => {
                for b in (0..self.sites.len()).filter(|b| *b != a) {
                    self.set_link(a, b, false);
                    self.set_link(b, a, false);
                    self.schedule(ms, Event::Mend(a, b));
                }
                self.sites.len() > 1
            }
            Fault::BadNetwork(percent, ms) => {
                self.links.loss = percent;
                self.links.double = percent;
                self.links.late = percent;
                self.schedule(ms, Event::GoodNetwork);
                true
            }
            Fault::CrashAgent(s) => {
                let running = !self.sites[s].agents.is_empty();
                self.sites[s].agents.clear();
                self.schedule(2_000, Event::StartAgent(s));
                running
            }
            Fault::PauseAgent(s, ms) => {
                let until = self.now + ms;
                self.sites[s].agents.iter_mut().for_each(|agent| agent.paused_until = until);
                true
            }
            Fault::SecondAgent(s, ms) => {
                if self.sites[s].agents.len() != 1 {
                    return false;
                }
                self.start_agent(s);
                self.schedule(ms, Event::EndSecondAgent(s));
                true
            }
            Fault::Arm(s, armed) => {
                self.sites[s].armed.push(armed);
                true
            }
            Fault::Kill(s, ms) => self.filled(s).is_some_and(|v| self.kill(s, v, ms)),
            Fault::KillLeader(ms) => {
                let leading = (0..self.sites.len()).find_map(|s| Some((s, self.leading(s)?)));
                let Some((s, node)) = leading else { return false };
                let Some(v) = self.sites[s].volumes.iter().position(|v| v.node == Some(node)) else {
                    return false;
                };
                self.kill(s, v, ms)
            }
            Fault::NoFsync(..)
            | Fault::Slow(..)
            | Fault::Wipe(_)
            | Fault::LoseVolume(_)
            | Fault::OldCopy(..) => self.storage_fault(fault),
            Fault::LoseRecord(s) => self.lose_record(s, false),
            Fault::RollBackRecord(s) => self.lose_record(s, true),
            Fault::Drift(s, ms) => {
                let Some(cr) = self.sites[s].cr.as_ref() else { return false };
                let mut spec = cr.spec.as_ref().clone();
                spec.etcd.get_or_insert_default().quota_bytes = Some(1 << 32);
                // Another spec, or none at all.
                self.sites[s].cr = Cr::new(spec, &self.key).filter(|_| !ms.is_multiple_of(3));
                self.schedule(ms, Event::SameSpec(s));
                true
            }
            Fault::Edit(s) => self.edit_again(s),
            Fault::ClockJump(s, ms) => {
                self.sites[s].skew += ms;
                true
            }
            Fault::DeleteBackups(at, one) => self.spoil_backups(at, one, FileState::Missing),
            Fault::Rot(s, draw) => self.spoil_backups(1 << s, Some(draw), FileState::Damaged),
            Fault::Users => {
                let leader = self.leading_site().and_then(|s| self.leading(s));
                leader.map(|(c, at)| self.clusters[c].call(at, &Request::Users, 5_000, 0)).is_some()
            }
            Fault::SaveNow(s) => self.save_now(s),
            Fault::LateVolume(s, ms) => self.mount_late(s, ms),
            Fault::NoSpace(ms) => {
                if !self.setup.full {
                    self.truth.alarm_since = self.now;
                }
                self.clusters.iter_mut().for_each(|cluster| cluster.no_space = true);
                self.schedule(ms, Event::Space);
                !self.clusters.is_empty()
            }
            Fault::Maintenance(s, ms) => {
                self.sites[s].maintenance = true;
                self.schedule(ms, Event::Ease(s));
                true
            }
            Fault::Update(version, back_ms, wipe_ms) => {
                self.setup.images = self.seed.is_multiple_of(2);
                let wanted = self.want_version(super::versions::WANTED[version]);
                let later = [
                    back_ms.map(|ms| (ms, Event::Version(super::versions::WANTED[0]))),
                    wipe_ms.map(|ms| (ms, Event::Wipe(version % self.sites.len()))),
                ];
                later
                    .into_iter()
                    .flatten()
                    .filter(|_| wanted)
                    .for_each(|(ms, event)| self.schedule(ms, event));
                wanted
            }
            Fault::Hibernate(ms) => {
                let wanted = self.want_hibernation(true);
                if wanted {
                    self.schedule(ms, Event::Hibernate(false));
                }
                wanted
            }
            Fault::Rotate(urgent) => self.rotate(urgent),
            Fault::Fragment(asks) => self.fragment(asks),
            Fault::OlderEtcd(s, ms) => {
                self.sites[s].older_etcd = true;
                self.schedule(ms, Event::Ease(s));
                true
            }
            Fault::CertificatesEnd(s, ms) => {
                self.sites[s].certificates_end = true;
                self.schedule(ms, Event::Ease(s));
                true
            }
            Fault::Lie(s, draw, ms) => {
                self.sites[s].lie = Some(draw);
                self.schedule(ms, Event::Ease(s));
                true
            }
            Fault::Drain(s) => {
                let Some(v) = self.filled(s) else { return false };
                self.sites[s].volumes[v].leaving = true;
                true
            }
            Fault::Delete(at, ms) => {
                for s in (0..self.sites.len()).filter(|s| at >> s & 1 == 1) {
                    let after = self.clients.below(1_000);
                    self.schedule(after, Event::Delete(s));
                    self.schedule(after + ms, Event::SameSpec(s));
                }
                true
            }
            Fault::Forge(s, draw) => self.forge(s, draw),
            Fault::Gone(s) => self.lose_site(s),
            Fault::HalfBroken(fault, ms) => self.break_half(fault, ms),
            Fault::Lasting(fault) => self.strike_lasting(fault),
            Fault::Readdress(s) => {
                let Some(volume) = self.sites[s].volumes.iter_mut().find(|v| v.node.is_some()) else {
                    return false;
                };
                volume.url = quorate_core::id::PeerUrl(volume.url.0.replace(":2380", ":2381").into());
                true
            }
        }
    }

    pub(crate) fn storage_fault(&mut self, fault: Fault) -> bool {
        let (Fault::NoFsync(s, _)
        | Fault::Slow(s, _)
        | Fault::Wipe(s)
        | Fault::LoseVolume(s)
        | Fault::OldCopy(s, _)) = fault
        else {
            return false;
        };
        let Some(v) = self.filled(s).filter(|_| !self.sites[s].gone) else { return false };
        let Some((c, at)) = self.sites[s].volumes[v].node else { return false };
        match fault {
            Fault::NoFsync(_, ms) => {
                if self.without_record(s) || !self.may_destroy(s, Some(v)) {
                    return false;
                }
                self.clusters[c].nodes[at].slow_disk = true;
                self.schedule(ms, Event::KillNow(s, v));
                return true;
            }
            Fault::Slow(_, ms) => {
                self.clusters[c].nodes[at].intake = 1;
                self.schedule(ms, Event::Ease(s));
                return true;
            }
            _ => {}
        }
        if !self.may_destroy(s, Some(v)) {
            return false;
        }
        match fault {
            Fault::Wipe(_) => self.clusters[c].wipe(at),
            Fault::LoseVolume(_) => self.lose_volume(s, v),
            Fault::OldCopy(_, entries) => {
                // A copy that is newer than every mark looks like the real directory: I5 does not cover that.
                let node = &self.clusters[c].nodes[at];
                let behind = node.durable().saturating_sub(entries) as u64;
                let marked =
                    self.sites[s].volumes[v].outside.as_ref().is_some_and(|o| o.mark.index.0 > behind);
                if !marked {
                    return false;
                }
                self.clusters[c].old_copy(at, entries);
            }
            _ => {}
        }
        self.etcd_ended(s, v);
        true
    }

    /// Another supervisor starts on an empty volume.
    pub(crate) fn lose_volume(&mut self, s: usize, v: usize) {
        let volume = &mut self.sites[s].volumes[v];
        (volume.incarnation, volume.grant, volume.process) = (None, None, Process::AwaitingGrant);
        (volume.image, volume.blocked, volume.damaged, volume.left) = (None, None, None, None);
        if let Some((c, at)) = volume.node.take() {
            self.clusters[c].wipe(at);
        }
    }

    /// The same, but the volume returns. Meanwhile it counts as lost, for the limits of other faults too.
    fn mount_late(&mut self, s: usize, ms: u64) -> bool {
        let filled = self.filled(s).filter(|v| !self.sites[s].gone && self.may_destroy(s, Some(*v)));
        let Some(v) = filled else { return false };
        let disk = Box::new(self.sites[s].volumes[v].clone());
        let Some((c, at)) = disk.node else { return false };
        self.clusters[c].crash(at);
        let node = Box::new(self.clusters[c].nodes[at].clone());
        self.lose_volume(s, v);
        self.etcd_ended(s, v);
        self.schedule(ms, Event::Mount(s, v, disk, node));
        true
    }

    /// A volume returns, unless another member has started in its place.
    pub(crate) fn mount(&mut self, s: usize, v: usize, disk: Volume, node: Node) {
        let volume = &mut self.sites[s].volumes[v];
        let Some((c, at)) = disk.node.filter(|_| volume.incarnation.is_none() && volume.grant.is_none())
        else {
            return;
        };
        (volume.incarnation, volume.grant, volume.node) = (disk.incarnation, disk.grant, disk.node);
        self.clusters[c].nodes[at] = node;
        self.recheck_volume(s, v);
    }

    /// The supervisor notices that its volume has changed.
    pub(crate) fn recheck_volume(&mut self, s: usize, v: usize) {
        self.note(|| format!("volume {v} is back"), Some(s));
        let volume = &mut self.sites[s].volumes[v];
        if volume.process != Process::Stopped {
            volume.process = Process::Unknown;
        }
        self.schedule(1_000, Event::Supervise(s, v));
    }

    pub(crate) fn kill(&mut self, s: usize, v: usize, ms: u64) -> bool {
        let Some((c, at)) = self.sites[s].volumes[v].node else { return false };
        let running = self.clusters[c].nodes[at].running;
        if self.without_record(s) && !self.may_destroy(s, Some(v)) {
            return false; // a member that does not run while its record is rebuilt counts as lost
        }
        self.clusters[c].crash(at);
        self.sites[s].volumes[v].held_until = self.now + ms;
        self.etcd_ended(s, v);
        running
    }

    /// The power of a member's machine fails while the member does not fsync.
    pub fn kill_now(&mut self, s: usize, v: usize) {
        if let Some((c, at)) = self.sites[s].volumes[v].node {
            self.clusters[c].crash(at);
            self.clusters[c].nodes[at].slow_disk = false;
            self.etcd_ended(s, v);
        }
    }

    /// Only what the others can restore: records of more than n − q(n) voters' agents must be left.
    pub(crate) fn lose_record(&mut self, s: usize, back: bool) -> bool {
        let whole = |o: usize| {
            let site = &self.sites[o];
            let record = site.store.record.as_ref().filter(|r| r.seeded.is_some());
            let newest = record.is_some_and(|r| (r.epoch, r.seq()) >= self.truth.highest_at(o));
            newest && site.agents.iter().all(|a| !a.missing())
        };
        let fine = |o: usize| self.sites[o].gone || !self.sites[o].store.written || whole(o);
        // Without a record a site trusts only those that its CR names, so the operator would have to name some.
        let mut specs = self.scenario.current.iter().chain(&self.scenario.wanted);
        let alone = specs.any(|cr| cr.spec.sites().all(|site| *site == self.names[s]));
        if !(0..self.sites.len()).all(fine) || !whole(s) || alone {
            return false;
        }
        let Some(cluster) = self.clusters.last() else { return false };
        if self
            .filled(s)
            .and_then(|v| self.sites[s].volumes[v].node)
            .is_some_and(|(c, at)| self.clusters[c].nodes[at].slow_disk)
        {
            return false; // its member is about to be killed, and then counts as lost
        }
        let Some(leader) = cluster.true_leader() else { return false };
        let conf = cluster.nodes[leader].conf();
        let n = conf.voter_count();
        let others = conf
            .voters()
            .map(|at| cluster.nodes[at].site)
            .filter(|site| *site != s && !self.sites[*site].gone);
        if others.count() <= n - quorum(n) || !self.may_destroy(s, None) {
            return false;
        }
        let store = &mut self.sites[s].store;
        let copy = store.copy.clone();
        if back
            && (copy.is_none() || copy.as_ref().map(|r| r.seq()) == store.record.as_ref().map(|r| r.seq()))
        {
            return false;
        }
        store.record = if back { copy } else { None };
        store.version += 1;
        self.truth.forgive(s);
        // The store is read when an agent starts.
        self.sites[s].agents.clear();
        self.schedule(2_000, Event::StartAgent(s));
        true
    }

    /// A site is lost; after a while the operator removes it from the spec and declares its members lost.
    pub(crate) fn lose_site(&mut self, s: usize) -> bool {
        let filled: Vec<usize> =
            (0..self.sites[s].volumes.len()).filter(|v| self.sites[s].volumes[*v].node.is_some()).collect();
        if self.scenario.external > 0 {
            return false; // the simulated operator would drop the adoption from the spec
        }
        let spare = (0..self.sites.len()).any(|o| o != s && self.filled(o).is_none() && !self.sites[o].gone);
        let enough = self.sites.iter().filter(|o| !o.gone).count() > 3;
        let one = enough && matches!(filled.as_slice(), [_] if self.may_destroy(s, None));
        if !one
            || !spare
            || self.sites.iter().any(|site| site.gone)
            || self.sites.iter().any(|o| o.store.record.is_none())
        {
            return false;
        }
        self.sites[s].gone = true;
        self.sites[s].agents.clear();
        for v in filled {
            if let Some((c, at)) = self.sites[s].volumes[v].node {
                self.clusters[c].wipe(at);
            }
            self.sites[s].volumes[v].supervised = false;
        }
        self.truth.forgive(s);
        self.schedule(12_000, Event::DeclareLost(s));
        true
    }
}
