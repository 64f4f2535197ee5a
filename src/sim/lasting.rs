//! Faults that do not end by themselves: only the operator ends them, and only if a status says how.

use quorate_core::federation::member::EtcdOptions;
use quorate_core::federation::spec::Spec;

use crate::faults::Fault;
use crate::site::{Cr, Store};
use crate::world::{Event, World};

/// The flag on which etcd exits, as one that names a missing key file.
const BAD_FLAG: (&str, &str) = ("auth-token", "jwt,priv-key=/missing");

/// A quota that is too small for [`LARGE`] data.
const SMALL_QUOTA: u64 = 16 << 20;
const LARGE: u64 = 40 << 20;

/// A fault that lasts until the operator ends it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lasting {
    /// The site is destroyed, and installed again under its name.
    Rebuild(usize),
    /// The spec gets a flag on which etcd exits, at one site or at all.
    BadFlag(Option<usize>),
    /// The spec gets a version that exits at this site.
    BadVersion(usize, usize),
    /// The spec gets a quota below the size of the database.
    SmallQuota,
    /// The database reaches its quota, and clients delete keys.
    Full,
    /// The disk of a follower stalls.
    Stall(usize),
    /// The database of a member is damaged; its log is whole.
    Damage(usize),
}

impl World {
    pub(crate) fn strike_lasting(&mut self, fault: Lasting) -> bool {
        // The simulated operator does not repair an external etcd.
        if self.scenario.not_bootstrapped {
            return false;
        }
        match fault {
            Lasting::Rebuild(s) => self.rebuild(s),
            Lasting::BadFlag(at) => {
                let sites = self.sites.iter_mut().enumerate();
                sites.for_each(|(s, site)| site.setup.lacks_key_file = at.is_none_or(|at| at == s));
                self.edit_spec(|spec| {
                    spec.etcd.get_or_insert_default().flags =
                        Some([(BAD_FLAG.0.into(), BAD_FLAG.1.into())].into());
                })
            }
            Lasting::BadVersion(s, version) => {
                let wanted = self.apply_fault(Fault::Update(version, None, None));
                self.sites[s].setup.broken_etcd = self.setup.version.filter(|_| wanted);
                wanted
            }
            Lasting::SmallQuota => {
                self.setup.data = LARGE;
                self.edit_spec(|spec| spec.etcd.get_or_insert_default().quota_bytes = Some(SMALL_QUOTA))
            }
            Lasting::Full => {
                self.fill_database();
                self.fragment(None)
            }
            Lasting::Stall(s) => {
                let node = self.destructible(s).and_then(|v| self.sites[s].volumes[v].node);
                let follower = node.filter(|(c, at)| self.clusters[*c].true_leader() != Some(*at));
                follower.map(|(c, at)| self.clusters[c].nodes[at].stalled = true).is_some()
            }
            Lasting::Damage(s) => {
                let Some(v) = self.destructible(s) else { return false };
                let dir = self.dir(s, v);
                self.sites[s].volumes[v].damaged = Some((dir, 0));
                self.apply_fault(Fault::Wipe(s))
            }
        }
    }

    fn destructible(&self, s: usize) -> Option<usize> {
        self.filled(s).filter(|v| !self.sites[s].gone && self.may_destroy(s, Some(*v)))
    }

    /// etcd raises NOSPACE, and keeps it until it is disarmed.
    pub(crate) fn fill_database(&mut self) {
        if !self.clusters.iter().any(|cluster| cluster.no_space) {
            self.truth.alarm_since = self.now;
        }
        self.setup.full = true;
        self.clusters.iter_mut().for_each(|cluster| cluster.no_space = true);
    }

    /// The user changes the spec that is wanted now; false if that is no valid change.
    pub(crate) fn edit_spec(&mut self, edit: impl FnOnce(&mut Spec)) -> bool {
        let Some(current) = self.scenario.current.clone() else { return false };
        let mut spec = Spec::clone(&current.spec);
        edit(&mut spec);
        let changed = Cr::new(spec, &self.key).filter(|cr| cr.spec != current.spec);
        changed.map(|cr| self.apply_spec(cr)).is_some()
    }

    /// The line with which an etcd of this site exits on these options, if it does.
    pub(crate) fn fatal_line(&self, s: usize, options: &EtcdOptions) -> Option<&'static str> {
        let setup = &self.sites[s].setup;
        if setup.lacks_key_file && options.flags.iter().any(|flag| flag.starts_with(BAD_FLAG.0)) {
            return Some("invalid auth options");
        }
        (setup.broken_etcd == Some(&options.version)).then_some("exec format error")
    }

    /// Whether the etcd of a volume never answers with the options of its grant.
    pub(crate) fn hangs_at_start(&self, s: usize, v: usize) -> bool {
        let site = &self.sites[s];
        site.setup.hangs_with.zip(site.volumes[v].grant.as_ref()).is_some_and(|(cause, grant)| {
            grant.settings.version == cause || grant.settings.flags.iter().any(|flag| flag == cause)
        })
    }

    /// Checks the options of an etcd that starts: a quota that its database exceeds was refused, and stops all writes.
    pub(crate) fn judge_options(&mut self, s: usize, options: &EtcdOptions) {
        if options.quota_bytes < self.setup.data {
            self.violate(
                "options",
                format!("an etcd of site {} starts with a quota that was refused", self.names[s]),
            );
        }
    }

    /// Everything at a site is lost, and the others can restore it: its members, and its record.
    fn rebuild(&mut self, s: usize) -> bool {
        let members = self.sites[s].volumes.iter().filter_map(|volume| volume.node).collect::<Vec<_>>();
        if members.is_empty() || self.sites.iter().any(|site| site.gone) || !self.lose_record(s, false) {
            return false;
        }
        for (c, at) in members {
            self.clusters[c].wipe(at);
        }
        let site = &mut self.sites[s];
        (site.store, site.admitted) =
            (Store { version: site.store.version, written: true, ..Store::default() }, None);
        self.unmount(s, false);
        self.sites[s].volumes.iter_mut().for_each(|volume| (volume.outside, volume.issuer) = (None, None));
        self.spoil_backups(1 << s, None, quorate_core::backup::FileState::Missing);
        self.new_roots(s);
        self.schedule(5_000, Event::StartAgent(s));
        true
    }
}
