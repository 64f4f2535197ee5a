//! The invariant of rule I19: whenever `BackupReady`, a seal or `--now` names a revision, a restore of the files gives
//! exactly the acknowledged writes up to it.

use quorate_core::backup::{self, FileState, Wanted, Work};
use quorate_core::federation::view::{REACHABLE_MS, View};
use quorate_core::id::{Revision, Uid};
use quorate_core::membership::hibernation;

use crate::agent::Agent;
use crate::files::{Folder, State};
use crate::world::World;

/// A request for a backup now.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Asked {
    wanted: Wanted,
    /// What was acknowledged before it.
    state: State,
    at: u64,
}

impl World {
    /// What the etcd has committed, by now or up to a revision.
    fn committed(&self, revision: Option<Revision>) -> Option<State> {
        let cluster = self.clusters.last()?;
        let (revision, digest) = cluster.committed(revision.map(|revision| revision.0))?;
        let users = cluster.nodes.iter().map(super::etcd::Node::users).max()?;
        Some(State { revision: Revision(revision), digest: digest ^ cluster.id.0, users })
    }

    /// The operator runs `quorate snapshots --now` at a site.
    pub(crate) fn save_now(&mut self, s: usize) -> bool {
        let (state, at) = (self.committed(None), self.now);
        let agent = self.sites[s].agents.first_mut().filter(|agent| agent.controller.view().is_some());
        let Some((agent, state)) = agent.zip(state).filter(|_| self.options.backups) else { return false };
        let wanted = agent.controller.request_backup(agent.controller.newest_revision(), Work::Changes);
        agent.local_backups.local.want(wanted);
        agent.asked = Some(Asked { wanted, state, at });
        true
    }

    /// Why the files of a site do not give at least this state. `excused` says which faults cannot be known yet.
    fn falls_short(
        &self,
        site: &str,
        uid: Uid,
        least: State,
        excused: impl Fn(&Folder, FileState) -> bool,
    ) -> Option<String> {
        let folder = self.sites.iter().find(|other| other.name.as_str() == site)?.backups.get(&uid);
        let real = |state: State| {
            self.committed(Some(state.revision)).is_some_and(|real| real.digest == state.digest)
        };
        let restored = folder.and_then(|folder| {
            folder.restore(|file| file.state == FileState::Whole || excused(folder, file.state), real)
        });
        let Some(restored) = restored else { return Some(format!("nothing can be restored at site {site}")) };
        let real = real(restored);
        (!real || restored.revision < least.revision || restored.users < least.users)
            .then(|| format!("site {site} restores {restored:?}, real {real}, instead of {least:?}"))
    }

    /// Checks what an agent says about the backups.
    pub(crate) fn judge_claims(&mut self, agent: &mut Agent) {
        let Some((view, uid)) = agent.controller.view().zip(agent.controller.record().uid) else { return };
        let mut wrong = self.status_is_wrong(agent, view, uid);
        if let Some(Asked { wanted, state, at }) = agent.asked
            && let Some(sites) = backup::fulfilled(view, wanted.request, wanted.any)
        {
            let later = |folder: &Folder, state| spoiled_at(folder, state) >= Some(at);
            let short = sites.iter().find_map(|site| self.falls_short(site, uid, state, later));
            wrong = wrong.or_else(|| Some(format!("--now: {}", short?)));
            *self.truth.operations.entry("SavedNow").or_default() += 1;
            agent.asked = None;
        }
        if let Some(text) = wrong {
            self.violate("i19", text);
        }
    }

    fn status_is_wrong(&self, agent: &Agent, view: &View, uid: Uid) -> Option<String> {
        let spec = &agent.controller.record().effective.as_ref()?.spec;
        let schedule = backup::Schedule::of(spec.backup.as_ref());
        // A missing file is noticed within two intervals, a damaged one within a day.
        let unknown = |folder: &Folder, state| {
            let since = self.now.saturating_sub(2 * schedule.audit_ms() + REACHABLE_MS);
            state == FileState::Damaged || spoiled_at(folder, state) >= Some(since)
        };
        let status = backup::status(view);
        if agent.controller.record().hibernated.is_some() {
            let sealed =
                hibernation::sealed(&hibernation::stopped(view), agent.controller.desired()?.slots.len());
            sealed.filter(|seal| {
                backup::restores(view, *seal) && self.truth.quorum_at + REACHABLE_MS < self.now
            })?;
            // A site has woken, and its message is on the way.
            let asleep = self
                .sites
                .iter()
                .filter(|site| site.store.record.as_ref().is_some_and(|r| r.hibernated.is_some()));
            let all = self.committed(None).filter(|_| asleep.count() >= hibernation::stopped(view).len())?;
            let short: Option<Vec<_>> =
                self.names.iter().map(|site| self.falls_short(site.as_str(), uid, all, unknown)).collect();
            return Some(format!("sealed, but {}", short?.join(", ")));
        }
        backup::ready(view, Some(schedule.changes_s())).ok()?;
        let least = State { revision: Revision(status.revision?.try_into().ok()?), ..State::default() };
        let short = status.sites.iter().find_map(|site| self.falls_short(site, uid, least, unknown))?;
        Some(format!("BackupReady, but {short}"))
    }
}

fn spoiled_at(folder: &Folder, state: FileState) -> Option<u64> {
    if state == FileState::Missing { folder.deleted_at } else { folder.damaged_at }
}
