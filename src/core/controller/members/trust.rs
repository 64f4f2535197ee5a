//! Follows the CA roots of the local members, and gets or signs sponsored certificates, as [`crate::trust`] decides.

use std::sync::Arc;

use crate::controller::{Command, Controller, Failure, Note, Sponsorship};
use crate::federation::member::{EtcdOptions, Incarnation, IncarnationState, MemberReport, Process};
use crate::id::{Digest, PeerUrl, SiteName, Slot};
use crate::isolation::Delivery;
use crate::rotation::MemberRoots;
use crate::trust::{self, Roots};

/// Interval of checks while files or certificates are on their way to a member.
const DELIVERY_RETRY_MS: u64 = 1_000;
/// Delay after a supervisor has not answered, as an older one never does; and before certificates are written again.
const UNANSWERED_MS: u64 = 20_000;
/// Certificates are renewed at two thirds of ninety days.
const RENEW_MS: u64 = 10 * 60 * 1000;

/// What this agent knows about the roots of its members.
#[derive(Debug, Default)]
pub(crate) struct Trusting {
    readings: Vec<Reading>,
    /// The certificates that the local members have, or are getting.
    sponsored: Option<Box<Sponsored>>,
    /// A change of those is in progress.
    changing: bool,
    /// The last one has failed.
    failed: bool,
    changed_at: u64,
}

/// The answer of one supervisor.
#[derive(Debug)]
struct Reading {
    slot: Slot,
    /// The start of its etcd that was asked about; none while that did not run.
    start: Option<(u64, Option<u32>)>,
    /// What the agent trusted then.
    roots: Arc<Roots>,
    bundles_written: u64,
    answer: Answer,
    asking: bool,
    asked_at: u64,
}

#[derive(Debug)]
enum Answer {
    Pending,
    Failed,
    Held(MemberRoots),
}

#[derive(Debug, PartialEq, Eq)]
struct Sponsored {
    sponsor: SiteName,
    root: Option<Digest>,
    slots: Vec<(Slot, PeerUrl)>,
}

fn start_of(report: &MemberReport) -> Option<(u64, Option<u32>)> {
    report.options.as_ref().map(|_| (report.starts, report.pid))
}

impl Controller {
    fn reading(&self, slot: &Slot) -> Option<&Reading> {
        let report = self.facts.reports.iter().find(|report| report.slot == *slot)?;
        self.trusting
            .readings
            .iter()
            .find(|reading| reading.slot == *slot && reading.start == start_of(report))
    }

    /// The roots of the member of a slot, as its supervisor has reported them since the last start.
    pub(super) fn held(&self, slot: &Slot) -> Option<&MemberRoots> {
        match &self.reading(slot)?.answer {
            Answer::Held(held) => Some(held),
            Answer::Pending | Answer::Failed => None,
        }
    }

    /// The other site that has signed the peer certificates in the files of a member.
    fn signer(&self, slot: &Slot) -> Option<&SiteName> {
        let (roots, own) = (&self.facts.roots, self.facts.roots.of(&self.names.site));
        roots.sites(&self.held(slot)?.issuers).find(|site| roots.of(site) != own)
    }

    /// The site whose root may have signed the peer certificates of the local members.
    pub(crate) fn sponsor(&self) -> Option<&SiteName> {
        let signed = self.facts.reports.iter().find_map(|report| self.signer(&report.slot));
        signed.or_else(|| self.trusting.sponsored.as_ref().map(|sponsored| &sponsored.sponsor))
    }

    /// Whether the files of a member are known to lag behind what this agent has written.
    fn undelivered(&self, slot: &Slot) -> bool {
        let sponsored = self.trusting.sponsored.as_deref();
        let sponsor =
            sponsored.filter(|all| all.slots.iter().any(|(own, _)| own == slot)).map(|all| &all.sponsor);
        self.held(slot).is_some_and(|held| {
            !self.facts.roots.delivered(held)
                || self.signer(slot) != sponsor
                || [held.bundles.constraints, held.bundles.users].contains(&Delivery::Undelivered)
        })
    }

    /// Whether this agent waits for files or certificates.
    pub(crate) fn awaits_roots(&self) -> bool {
        self.trusting.changing || self.facts.reports.iter().any(|report| self.undelivered(&report.slot))
    }

    /// Asks each supervisor for the roots of its member, after a start and after a change of the trusted ones.
    pub(crate) fn read_roots(&mut self) {
        let (now, reports) = (self.now, &self.facts.reports);
        self.trusting.readings.retain(|reading| reports.iter().any(|report| report.slot == reading.slot));
        let due = |report: &&MemberReport| {
            let last = self.trusting.readings.iter().find(|reading| reading.slot == report.slot);
            report.process != Process::Unknown
                && last.is_none_or(|last| {
                    let age_ms = now.saturating_sub(last.asked_at);
                    let again = match last.answer {
                        Answer::Held(_) => age_ms >= DELIVERY_RETRY_MS && self.undelivered(&report.slot),
                        Answer::Pending | Answer::Failed => age_ms >= UNANSWERED_MS,
                    };
                    let changed =
                        last.roots != self.facts.roots || last.bundles_written != self.facts.bundles_written;
                    !last.asking && (again || changed || last.start != start_of(report))
                })
        };
        let due: Vec<_> =
            reports.iter().filter(due).map(|report| (report.slot.clone(), start_of(report))).collect();
        for (slot, start) in due {
            let readings = &mut self.trusting.readings;
            let last = readings.iter().position(|reading| reading.slot == slot).map(|at| readings.remove(at));
            let answer = last.filter(|last| last.start == start).map_or(Answer::Pending, |last| last.answer);
            let (roots, bundles_written) = (Arc::clone(&self.facts.roots), self.facts.bundles_written);
            readings.reserve_exact(1);
            readings.push(Reading {
                slot: slot.clone(),
                start,
                roots,
                bundles_written,
                answer,
                asking: true,
                asked_at: now,
            });
            self.commands.push(Command::ReadRoots(slot));
        }
    }

    pub(crate) fn roots_read(&mut self, slot: &Slot, held: Option<MemberRoots>) {
        if let Some(reading) = self.trusting.readings.iter_mut().find(|reading| reading.slot == *slot) {
            reading.asking = false;
            match (held, &reading.answer) {
                (Some(held), _) => reading.answer = Answer::Held(held),
                (None, Answer::Pending) => reading.answer = Answer::Failed,
                (None, Answer::Held(_) | Answer::Failed) => {}
            }
        }
    }

    /// The options of a running etcd, with the sites whose roots it has read. Only its grant tells that of a supervisor
    /// that does not answer.
    pub(crate) fn with_loaded_roots(&self, slot: &Slot, options: &EtcdOptions) -> EtcdOptions {
        let trusts = match self.reading(slot).map(|reading| &reading.answer) {
            Some(Answer::Held(MemberRoots { loaded: Some(loaded), .. })) => {
                self.facts.roots.sites(loaded).cloned().collect()
            }
            Some(Answer::Failed) => options.trusts.clone(),
            Some(Answer::Held(_) | Answer::Pending) | None => Vec::new(),
        };
        EtcdOptions { trusts, ..options.clone() }
    }

    /// Set if the etcd of a slot has to read its CA roots again: for the mesh, for a rotation or for provided roots. The
    /// value is whether that waits for no maintenance window.
    pub(crate) fn rereads_roots(&self, slot: &Slot, options: Option<&EtcdOptions>) -> Option<bool> {
        if options.is_some_and(|options| self.lacks_roots(slot, options)) {
            return Some(true);
        }
        let report = self.facts.reports.iter().find(|report| report.slot == *slot)?;
        let all =
            self.facts.stale.iter().filter(|stale| stale.slot == *slot && stale.starts == report.starts);
        all.map(|stale| stale.urgent).max().filter(|urgent| *urgent || self.last.closed.is_none())
    }

    /// Whether the etcd of a slot is to be restarted for roots that it has not read: those of a site of the spec, of a
    /// site that has replaced another one, of a user, or those with name constraints.
    pub(crate) fn lacks_roots(&self, slot: &Slot, options: &EtcdOptions) -> bool {
        let Some((view, effective)) = self.view().zip(self.record.effective.as_ref()) else { return false };
        let (roots, alone) = (&self.facts.roots, view.voters().count() == 1);
        // A single voter pauses writes only for a site whose agent is too old for a sponsor.
        let needed = |site: &SiteName| {
            effective.spec.has_site(site)
                && (!alone || view.reachable(site).is_some_and(|observation| !observation.sponsoring))
        };
        match self.reading(slot).map(|reading| &reading.answer) {
            Some(Answer::Held(held)) => {
                let permitted = self.last.closed.is_none() && (!alone || self.opening.is_some());
                // Two voters are on their way to one or three, and a restart would stop writes.
                let unconstrained =
                    held.bundles.constraints == Delivery::Unread && view.voters().count() != 2;
                roots.unread(held).any(needed)
                    || held.bundles.users == Delivery::Unread
                    || (permitted && (unconstrained || roots.trusts_replaced(held)))
            }
            Some(Answer::Failed) => {
                let available = self.facts.serving(slot).into_iter().flat_map(|serving| &serving.trusts);
                available.filter(|site| options.distrusts(site)).any(needed)
            }
            Some(Answer::Pending) | None => false,
        }
    }

    /// Whether a new member has the roots and certificates that it needs: its first start cannot be repeated.
    pub(super) fn may_join(&self, slot: &Slot) -> bool {
        let Some(view) = self.view() else { return false };
        let sponsored = self.adopts().is_none() && trust::distrusting(view, &self.names.site).is_some();
        match self.reading(slot).map(|reading| &reading.answer) {
            Some(Answer::Held(held)) => {
                let trusted =
                    self.signer(slot).is_some_and(|signer| trust::distrusting(view, signer).is_none());
                let Trusting { sponsored: signed, changing, failed, .. } = &self.trusting;
                let complete = signed.is_some() && !changing && !failed;
                self.facts.roots.delivered(held) && (!sponsored || (trusted && complete))
            }
            Some(Answer::Failed) => !sponsored,
            Some(Answer::Pending) | None => false,
        }
    }

    /// Gets certificates of a sponsor while a voter has not read the roots of this site, and own ones afterwards.
    pub(crate) fn follow_sponsor(&mut self) {
        let (me, now) = (&self.names.site, self.now);
        let Some((view, uid)) = self.view().zip(self.record.uid).filter(|_| !self.trusting.changing) else {
            return;
        };
        let listed =
            |i: &&Incarnation| (IncarnationState::Added..=IncarnationState::Voter).contains(&i.state);
        let address = |i: &Incarnation| Some((i.slot.clone(), view.member(i.member?)?.peer_url.clone()));
        let current = self.sponsor();
        let sponsored = if trust::distrusting(view, me).is_some() {
            let slots: Vec<_> = self.record.incarnations.iter().filter(listed).filter_map(address).collect();
            let Some(desired) = self.desired().filter(|_| !slots.is_empty()) else { return };
            let sponsors = trust::sponsors(view, &desired, me);
            let Some(sponsor) = sponsors.min_by_key(|site| (Some(*site) != current, *site)) else { return };
            Some(Box::new(Sponsored { sponsor: sponsor.clone(), root: self.facts.roots.of(sponsor), slots }))
        } else if current.is_some() && trust::trusted_by_all(view, me) {
            None
        } else {
            return;
        };
        let pause_ms = if self.trusting.failed {
            DELIVERY_RETRY_MS
        } else if self.awaits_roots() {
            UNANSWERED_MS
        } else {
            RENEW_MS
        };
        if sponsored == self.trusting.sponsored && now < self.trusting.changed_at + pause_ms {
            return;
        }
        let sponsorship = match &sponsored {
            Some(new) => Sponsorship { uid, sponsor: Some(new.sponsor.clone()), slots: new.slots.clone() },
            None => Sponsorship { uid, sponsor: None, slots: self.urls() },
        };
        match (&sponsorship.sponsor, self.trusting.sponsored.as_ref().map(|old| &old.sponsor)) {
            (Some(new), old) if old != Some(new) => {
                let text = format!(
                    "site {new} signs the peer certificates until all voters have read the CA roots of {me}"
                );
                self.event("Sponsored", text);
            }
            (None, Some(_)) => {
                self.event("SponsorshipEnded", "all voters have read the CA roots of this site".to_owned());
            }
            _ => {}
        }
        (self.trusting.sponsored, self.trusting.changing) = (sponsored, true);
        self.commands.push(Command::Sponsorship(Box::new(sponsorship)));
    }

    pub(crate) fn sponsorship_changed(&mut self, result: Result<(), Failure>) {
        self.trusting.changing = false;
        (self.trusting.failed, self.trusting.changed_at) = (result.is_err(), self.now);
        if let Err(failure) = result {
            let message = "cannot change the peer certificates yet; will retry";
            self.note(Note::Warning { peer: None, message, cause: failure.text });
        }
    }
}
