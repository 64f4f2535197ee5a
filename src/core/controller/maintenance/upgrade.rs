//! Performs a change of etcd's version as [`crate::restart::upgrade`] decides it. The restarts themselves go through
//! [`super::restart`].

use smol_str::SmolStr;

use crate::backup::{Wanted, Work};
use crate::controller::{Command, Controller};
use crate::federation::layout;
use crate::federation::member::{EtcdOptions, MemberReport, Process};
use crate::federation::observed::{Installed, Version};
use crate::federation::spec::Spec;
use crate::federation::view::{Desired, Update, View};
use crate::id::{MemberId, Slot};
use crate::reason::{Code, Reason};
use crate::restart::upgrade::{self, Move};
use crate::{node, served};

/// Time between two runs of the new program: the operator may install it meanwhile, or replace it.
const INSPECT_MS: u64 = 5_000;
/// The same at a standby whose program has run.
const STANDBY_INSPECT_MS: u64 = 60_000;
/// Time between two calls that enable or cancel a downgrade: meanwhile the members report its effect.
const DOWNGRADE_MS: u64 = 5_000;

/// How long all sites keep checking a version that an operator has asked about.
const ASKED_MS: u64 = 20_000;
/// An etcd that has merely crashed is back well before this, with its own version.
const EXITED_MS: u64 = 10_000;
/// Time between two grants for a voter that is down: meanwhile its report shows the effect.
const GRANT_MS: u64 = 3_000;

/// What this agent has seen of the change.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "facts about one change, independent of each other")]
pub(crate) struct Updating {
    begun: bool,
    announced: bool,
    /// It has seen a downgrade enabled: the permission for that lasts until the change is over or rolled back.
    lowered: bool,
    /// Only the operator can let it go on: meanwhile the federation may be idle.
    pub(crate) blocked: bool,
    /// Since when a voter is not alive.
    troubled: Option<u64>,
    /// Since when all voters have been alive, and how many of them with the version of the spec.
    stable: Option<(u64, usize)>,
    pub(crate) installed: Option<Box<Installed>>,
    inspect_at: u64,
    /// When a standby has run its program last. That is no change under way.
    standby_inspected: Option<u64>,
    /// The version that an operator has asked about here, and until when that holds.
    asked: Option<(SmolStr, u64)>,
    downgrade_at: u64,
    /// The last restart of a local voter for another version, until that voter runs again.
    changing: Option<Box<Changing>>,
    /// No voter that is down gets another grant before this.
    grant_at: u64,
}

#[derive(Debug)]
struct Changing {
    slot: Slot,
    from: EtcdOptions,
    to: EtcdOptions,
}

impl Updating {
    /// Whether a change is under way, or the program for one is being checked.
    pub(crate) const fn active(&self) -> bool {
        (self.begun || self.inspect_at > 0) && !self.blocked
    }

    pub(crate) fn ask(&mut self, version: SmolStr, now: u64) {
        (self.asked, self.inspect_at) = (Some((version, now + ASKED_MS)), 0);
    }

    /// A local voter is being restarted with other options.
    pub(crate) fn restarts(&mut self, slot: Slot, from: EtcdOptions, to: EtcdOptions) {
        self.changing = (from.version != to.version).then(|| Box::new(Changing { slot, from, to }));
    }

    pub(crate) fn desired(&self, spec: &Spec, now: u64) -> Update {
        let stable_ms = self.stable.map_or(0, |(since, _)| now.saturating_sub(since));
        let update = Update::of(spec);
        Update {
            stable_ms,
            begun: self.begun,
            allow_downgrade: update.allow_downgrade || self.lowered,
            ..update
        }
    }

    /// Tracks the health of the voters. To be called with each fresh view, before anything is decided on it.
    pub(crate) fn note(&mut self, view: &View, desired: &mut Desired, now: u64) {
        let done = upgrade::done(view, desired);
        let alive = view.leader.is_some() && view.voters().all(|m| m.liveness.alive());
        self.lowered |= self.begun && view.voters().any(|m| m.downgrading);
        self.troubled = (!alive).then(|| self.troubled.unwrap_or(now));
        if !alive || self.stable.is_none_or(|(_, before)| before != done) {
            self.stable = alive.then_some((now, done));
            desired.update.stable_ms = 0;
        }
    }
}

impl Controller {
    /// Takes the next move that is this site's.
    pub(crate) fn advance_upgrade(&mut self, view: &View, desired: &Desired) {
        let (next, version) = (upgrade::next(view, desired), &desired.options.version);
        let strays =
            |report: &MemberReport| report.granted.as_ref().is_some_and(|granted| granted != version);
        let due = next.is_some() || self.facts.reports.iter().any(strays);
        let asked = self.asked(view);
        let restores = self.version_to_prove();
        match restores.as_ref().or_else(|| due.then_some(version)).or(asked.as_ref()) {
            None if self.is_standby() => self.inspect_at_standby(version),
            version => self.inspect(version),
        }
        self.take_back(view, desired);
        self.announce(view, desired);
        self.updating.blocked = matches!(&next, Some(Err(reason)) if upgrade::lasts(reason.code) || matches!(reason.code, Code::UpdatePaused | Code::OutsideWindow | Code::RolloutWaits));
        match next {
            Some(Ok(step)) => self.go_on(view, desired, step),
            // Without a leader the view has no members.
            None if view.leader.is_some() && std::mem::take(&mut self.updating.begun) => {
                (self.updating.announced, self.updating.lowered) = (false, false);
                if view.own_leads {
                    // A restore then needs no other version than the members run.
                    let full = Wanted::until(self.record.epoch, self.newest_revision(), Work::Full);
                    self.commands.push(Command::Want(full));
                }
                self.event("UpdateFinished", format!("all voters run etcd {version}"));
            }
            Some(Err(_)) | None => {}
        }
    }

    fn go_on(&mut self, view: &View, desired: &Desired, step: Move) {
        let version = &desired.options.version;
        if !std::mem::replace(&mut self.updating.begun, true) {
            let (done, of) = (upgrade::done(view, desired), view.voters().count());
            self.event("UpdateStarted", format!("to etcd {version}; {done} of {of} voters run it"));
        }
        let down = match step {
            Move::Restart(_) => return,
            Move::EnableDowngrade => Some(upgrade::minor(version)),
            Move::CancelDowngrade => None,
        };
        let due = view.own_leads && self.now >= self.updating.downgrade_at;
        if let Some(slot) = self.observer.leading().filter(|_| due).cloned() {
            self.updating.downgrade_at = self.now + DOWNGRADE_MS;
            self.commands.push(Command::Downgrade(slot, down));
        }
    }

    /// Announces the last restart of an upgrade when the others are done, which is before its soak time.
    fn announce(&mut self, view: &View, desired: &Desired) {
        if upgrade::is_last_chance(view, desired) && !std::mem::replace(&mut self.updating.announced, true) {
            let version = &desired.options.version;
            let text =
                format!("one voter is left; once it runs etcd {version}, only a downgrade can undo that");
            self.event("PointOfNoReturn", text);
        }
    }

    pub(crate) fn downgraded(&mut self, minor: Option<u16>, result: Result<(), String>) {
        self.observer.poll_soon();
        let (kind, text) = match (result, minor) {
            (Ok(()), Some(minor)) => ("DowngradeEnabled", format!("etcd lowers its data to 3.{minor}")),
            (Ok(()), None) => ("DowngradeCancelled", "etcd keeps its minor for now".to_owned()),
            (Err(why), _) => ("DowngradeWaits", why),
        };
        self.event(kind, text);
    }

    /// The version that an operator has asked about, here or at another site. It becomes part of a path.
    fn asked(&mut self, view: &View) -> Option<SmolStr> {
        self.updating.asked.take_if(|(_, until)| self.now >= *until);
        let others = view.sites.iter().filter(|site| site.name != view.me);
        let reported = others
            .filter_map(|site| view.reachable(&site.name)?.installed.as_ref())
            .filter(|installed| installed.asks);
        let own = self.updating.asked.iter().map(|(version, _)| version);
        own.chain(reported.map(|installed| &installed.version))
            .find(|version| layout::supported(version).is_ok())
            .cloned()
    }

    /// Keeps checking the program of this version; none forgets the result.
    fn inspect(&mut self, version: Option<&SmolStr>) {
        let Some(version) = version else {
            return (self.updating.installed, self.updating.inspect_at) = (None, 0);
        };
        if self.now >= self.updating.inspect_at {
            self.updating.inspect_at = self.now + INSPECT_MS;
            self.commands.push(Command::Inspect(version.clone()));
        }
    }

    fn inspect_at_standby(&mut self, version: &SmolStr) {
        let Updating { installed, inspect_at, standby_inspected, .. } = &mut self.updating;
        let has_run =
            installed.as_ref().is_some_and(|one| one.version == *version && one.found.is_ok() && !one.asks);
        let pause_ms = if has_run { STANDBY_INSPECT_MS } else { INSPECT_MS };
        *inspect_at = 0;
        if standby_inspected.is_none_or(|at| self.now.saturating_sub(at) >= pause_ms) {
            *standby_inspected = Some(self.now);
            self.commands.push(Command::Inspect(version.clone()));
        }
    }

    /// A supervisor that does not report its grant may not find the program, and could not be rolled back.
    pub(crate) fn inspected(&mut self, version: SmolStr, mut found: Result<Version, Reason>) {
        let outdated = |report: &MemberReport| report.options.is_some() && report.granted.is_none();
        if !self.facts.images && self.facts.reports.iter().any(outdated) {
            found = found.and_then(|_| Err(Code::SupervisorOutdated.into()));
        }
        let asks = self.updating.asked.as_ref().is_some_and(|(asked, _)| *asked == version);
        self.updating.installed = Some(Box::new(Installed { version, found, asks }));
    }

    /// Gives a local voter that is down a version that starts.
    fn take_back(&mut self, view: &View, desired: &Desired) {
        let mut running = self.facts.reports.iter().filter(|report| report.process == Process::Running);
        self.updating.changing.take_if(|changing| {
            let runs = running
                .find(|report| report.slot == changing.slot)
                .and_then(|report| report.granted.as_ref());
            runs.is_some_and(|runs| {
                *runs == changing.to.version || desired.options.version != changing.to.version
            })
        });
        if !self.local.free(self.now)
            || self.hibernation().is_some()
            || self.writing.is_some()
            || self.now < self.updating.grant_at
        {
            return;
        }
        if self.try_other_options(view, desired) {
            return self.updating.grant_at = self.now + GRANT_MS / 3;
        }
        let grant = |report: &MemberReport| {
            let incarnation = node::current(&self.record, &report.slot).filter(|i| i.state.may_have_run())?;
            let settings = self.remedy(view, desired, report, incarnation.member?)?;
            Some((
                report.granted.as_ref() != Some(&settings.version),
                self.resume_grant(incarnation, settings)?,
            ))
        };
        let Some((other, grant)) = self.facts.reports.iter().find_map(grant) else { return };
        self.updating.grant_at = self.now + GRANT_MS;
        if other {
            self.event("Starting", format!("{}: with etcd {}", grant.slot, grant.settings.version));
        }
        self.grant(grant);
    }

    /// Whether the new pod of a member has the next version, and only lacks the grant to run it. That is no fault.
    pub(crate) fn awaits_version(&self, report: &MemberReport) -> bool {
        let expected = |changing: &Changing| {
            changing.slot == report.slot && report.granted.as_ref() == Some(&changing.from.version)
        };
        self.facts.images
            && report.blocked.as_ref().is_some_and(|reason| reason.code == Code::EtcdOtherVersion)
            && self
                .updating
                .changing
                .as_deref()
                .is_some_and(|changing| expected(changing) && self.rejected().is_none())
    }

    /// The options for a local voter that does not start with its present ones.
    fn remedy(
        &self,
        view: &View,
        desired: &Desired,
        report: &MemberReport,
        member: MemberId,
    ) -> Option<EtcdOptions> {
        let long = self.updating.troubled.is_some_and(|since| self.now.saturating_sub(since) >= EXITED_MS);
        let changing = self.updating.changing.as_deref().filter(|changing| changing.slot == report.slot);
        // After a rejection it is on its way back.
        let wanted = |changing: &&Changing| {
            changing.to.version == desired.options.version || self.rejected().is_some()
        };
        let blocked = report.blocked.as_ref().filter(|_| self.facts.images).map(|reason| reason.code);
        if report.process != Process::Exited {
            // The supervisor itself does not start with the image of a version that is no longer wanted.
            let stranded = long && report.process == Process::Unknown && blocked.is_some();
            return changing
                .filter(|changing| stranded && !wanted(changing))
                .map(|changing| changing.from.clone());
        }
        let granted = report
            .granted
            .as_ref()
            .filter(|_| report.incarnation.as_ref().is_some_and(|i| i.state.may_have_run()))?;
        let other_image = blocked == Some(Code::EtcdOtherVersion);
        if let Some(changing) = changing.filter(|changing| other_image && wanted(changing)) {
            return Some(changing.to.clone());
        }
        let voter = view.member(member).filter(|m| !m.learner && (long || other_image));
        let version = voter.and_then(|m| upgrade::for_exited_member(view, desired, m, granted));
        // Without a better one, the image of the version that it has run comes back.
        let version = version.or_else(|| other_image.then(|| granted.clone()))?;
        Some(EtcdOptions {
            version,
            ..served::for_stopped_voter(view, desired, self.record.served.as_deref(), member)
        })
    }
}
