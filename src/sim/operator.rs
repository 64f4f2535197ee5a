//! The obedient operator (rule I21). Once the faults of a history have ended, it reads the statuses and does what their
//! remedies say, and nothing else. Of the true state it knows only what a remedy leaves to it: whether a named fault
//! exists, and whether a member or a site is permanently lost.

use quorate_core::controller::Input;
use quorate_core::controller::publish::events::Events;
use quorate_core::federation::spec::{Override, Spec};
use quorate_core::id::MemberId;
use quorate_core::reason::{Code, Reason, Rule};
use quorate_core::remedy::{self, Action, Edit, Fault, Remedy};
use serde_json::{Value, json};

use crate::faults;
use crate::site::Cr;
use crate::world::{Event, World};

/// Time between two readings of the statuses.
pub(crate) const POLL_INTERVAL_MS: u64 = 15_000;

/// An override is the last resort: the operator takes it after the same reason has lasted so long.
const RELUCTANCE_MS: u64 = 90_000;

/// What the operator remembers: for each site the reason of its status, and since when that is the same.
pub(crate) type Notes = Vec<Option<(Reason, u64)>>;

impl World {
    /// Reads all statuses, and follows the first remedy that applies to a reason that it has seen before.
    pub(crate) fn operate(&mut self) {
        self.schedule(POLL_INTERVAL_MS, Event::Operator);
        self.notes.resize(self.sites.len(), None);
        let mut acted = false;
        for s in 0..self.sites.len() {
            let status = self.agent(s).map(|agent| agent.controller.published(Events::default(), &[]).status);
            // Numbers such as ages change while the reason stays.
            let reason =
                status.as_ref().and_then(|status| status.reason.clone()).map(|reason| reason.numbers(0, 0));
            let since = self.notes[s]
                .take()
                .filter(|(before, _)| Some(before) == reason.as_ref())
                .map(|(_, since)| since);
            self.notes[s] = reason.clone().map(|reason| (reason, since.unwrap_or(self.now)));
            // A site that was removed on purpose stays so.
            let lasting = reason.filter(|reason| reason.code != Code::Retired).zip(since).filter(|_| !acted);
            let Some(((reason, since), status)) = lasting.zip(status) else { continue };
            // The field of this remedy does not say what its text does: the named site gets no role.
            let follows = |remedy: &&Remedy| match &reason.site {
                Some(site) if reason.code == Code::OnlyTiebreakers => self.drop_role(site),
                _ => self.follow(s, remedy, self.now - since),
            };
            if let Some(remedy) = status.remedies.iter().find(follows) {
                self.note(|| format!("OPERATOR reads {reason}, and follows {}", json!(remedy)), Some(s));
                *self.truth.operations.entry(reason.code.name()).or_default() += 1;
                self.count(Some(Rule::I21));
                acted = true;
            }
        }
        if acted {
            self.notes.clear();
        }
    }

    /// What the statuses say now.
    pub(crate) fn reasons(&self) -> String {
        let read = self.names.iter().enumerate().filter_map(|(s, site)| {
            let status = self.agent(s)?.controller.published(Events::default(), &[]).status;
            let backups = || quorate_core::backup::ready(self.agent(s)?.controller.view()?, None).err();
            Some(format!("{site}: {}", status.reason.or_else(backups)?))
        });
        read.collect::<Vec<_>>().join("; ")
    }

    /// Follows a remedy from the status of site `s`; false if it does not apply.
    fn follow(&mut self, s: usize, remedy: &Remedy, lasted_ms: u64) -> bool {
        let site =
            remedy.site.as_ref().and_then(|name| self.names.iter().position(|known| known.as_str() == name));
        match remedy.action {
            Action::Wait => false,
            Action::Repair => remedy.fault.is_some_and(|fault| match site {
                Some(site) => self.repair(site, fault),
                None => (0..self.sites.len()).any(|site| self.repair(site, fault)),
            }),
            Action::Command => {
                remedy.command.as_deref().is_some_and(|command| self.run_command(s, command, site))
            }
            Action::ChangeSpec => self.change_spec(remedy, site).is_some(),
            Action::Override => {
                let by = "the operator".to_owned();
                let exception = remedy.rule.zip(remedy.operation.clone()).map(|(rule, operation)| Override {
                    rule,
                    operation,
                    by,
                });
                lasted_ms >= RELUCTANCE_MS && self.edit_spec(|spec| spec.exception = exception)
            }
        }
    }

    /// Repairs a fault at a site, if it has that one.
    fn repair(&mut self, s: usize, fault: Fault) -> bool {
        match fault {
            // Another replica has written the record since this one has read it.
            Fault::Agent => {
                let outdated =
                    self.agent(s).is_some_and(|agent| agent.version != self.sites[s].store.version);
                outdated && self.apply_fault(faults::Fault::CrashAgent(s))
            }
            Fault::Member => {
                let site = &mut self.sites[s];
                let mut found =
                    std::mem::take(&mut site.setup.lacks_key_file) | site.setup.broken_etcd.take().is_some();
                for (c, at) in site.volumes.iter().filter_map(|volume| volume.node) {
                    found |= std::mem::take(&mut self.clusters[c].nodes[at].stalled);
                }
                found
            }
            Fault::Network | Fault::Program | Fault::Backup | Fault::Certificate | Fault::ExternalEtcd => {
                false
            }
        }
    }

    fn run_command(&mut self, s: usize, command: &str, site: Option<usize>) -> bool {
        if let Some(flags) = command.strip_prefix(remedy::CONNECT) {
            return self.connect(site.filter(|_| flags.contains("--replace")));
        }
        if command == remedy::RECOVER {
            return self.recover(s);
        }
        // The command needs a local voter.
        let serves = self.sites[s].volumes.iter().any(|volume| self.running(s, &volume.slot).is_some());
        let Some(boot) =
            self.agent(s).map(|agent| agent.boot).filter(|_| command == remedy::RECLAIM && serves)
        else {
            return false;
        };
        self.with_agent(s, boot, |world, agent| world.drive(s, agent, Input::Reclaim));
        true
    }

    /// Edits the spec as a document, by the path in the remedy.
    fn change_spec(&mut self, remedy: &Remedy, site: Option<usize>) -> Option<()> {
        let (field, current) = (remedy.field.as_deref()?, self.scenario.current.clone()?);
        let value = remedy.value.as_deref().and_then(|text| serde_json::from_str::<Value>(text).ok());
        let mut document = json!({"spec": current.spec});
        match remedy.edit? {
            Edit::Apply => {
                let differs =
                    |s: &usize| self.sites[*s].cr.as_ref().is_none_or(|cr| cr.digest != current.digest);
                self.schedule(0, Event::Apply(site.filter(differs)?));
                return Some(());
            }
            Edit::ReplaceSite => {
                let lost = site.filter(|s| self.sites[*s].gone && current.spec.has_site(&self.names[*s]))?;
                self.declare_lost(lost);
                return Some(());
            }
            Edit::Append if field == remedy::LOST_MEMBERS => {
                let id: MemberId = serde_json::from_value(value?).ok()?;
                let node = self.clusters.last().and_then(|cluster| cluster.nodes.get(cluster.find(id)?))?;
                let is_fenced = self.truth.rolls_back
                    && self.sites[node.site]
                        .volumes
                        .iter()
                        .any(|volume| volume.left.as_ref().is_some_and(|left| left.member == id));
                let lost = (self.sites[node.site].gone || is_fenced)
                    && current.spec.lost_members().all(|known| known != id);
                let first = |spec: &mut Spec| spec.clusters[0].lost_members.get_or_insert_default().push(id);
                return (lost && self.edit_spec(first)).then_some(());
            }
            Edit::Append => return None,
            Edit::Set => *place(&mut document, field) = value?,
            Edit::Remove => *place(&mut document, field) = Value::Null,
            // The version and the hibernation are kept beside the spec, for every later one.
            Edit::Correct if field == "spec.version" => {
                let first = super::versions::WANTED[0];
                return (self.setup.version? != first && self.want_version(first)).then_some(());
            }
            Edit::Correct => {
                let mut first = json!({"spec": self.scenario.first.as_ref()?.spec});
                *place(&mut document, field) = place(&mut first, field).take();
            }
        }
        let spec: Spec = serde_json::from_value(document["spec"].take()).ok()?;
        let cr = Cr::new(spec, &self.key).filter(|cr| cr.digest != current.digest)?;
        // A hibernation that the user wants is no trouble.
        (cr.spec.hibernate == current.spec.hibernate).then(|| self.apply_spec(cr))
    }
}

/// The value at a path of a document; what is missing on the way is created.
fn place<'a>(document: &'a mut Value, path: &str) -> &'a mut Value {
    path.split('.').fold(document, |value, key| &mut value[key])
}
