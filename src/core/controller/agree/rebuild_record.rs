//! Rebuilds a lost or unreadable record from those of the other sites; nothing is assumed (docs/internals/agreement.md).

use std::collections::BTreeMap;

use super::rounds::{Purpose, Replies};
use crate::controller::durable::{After, Change, Stored};
use crate::controller::members::local::OnSuccess;
use crate::controller::{Action, Controller, Question, Reply};
use crate::federation::layout::default_zone;
use crate::federation::member::{Incarnation, IncarnationState, Process};
use crate::federation::observed::{ListedMember, MemberList};
use crate::id::{IncarnationId, SiteName, Slot, Uid};
use crate::intent::record::Record;
use crate::membership::quorum::quorum;
use crate::node;

/// Time between two rounds of requests.
const FETCH_RETRY_MS: u64 = 2_000;
const REPLY_TIMEOUT_MS: u64 = 4_000;

/// The state of the recovery.
#[derive(Debug, Default)]
pub(crate) struct Recovery {
    /// The supervisors of all local volumes are followed: only then is a member without a report lost.
    pub(crate) resumed: bool,
    again_at: u64,
    /// Local clock at which there were enough records for the first time.
    enough_at: Option<u64>,
    records: BTreeMap<SiteName, Record>,
}

impl Controller {
    /// Requests the records, and rebuilds the local one once enough have been there for one request timeout.
    pub(crate) fn rebuild_record(&mut self) {
        if self.missing.is_none() {
            return;
        }
        if !self.recovery.resumed {
            if self.local.free(self.now) {
                self.act(OnSuccess::Resumed, Action::Resume);
            }
            return;
        }
        if self.given_up() {
            self.event("RecordGivenUp", "the record is lost, and spec.restore replaces it".to_owned());
            self.record = Stored::empty(&self.names.federation, self.record.version());
            (self.missing, self.ending.unverified) = (None, false);
            return;
        }
        let now = self.now;
        if !self.rounds.asks(Purpose::Recovery) && now >= self.recovery.again_at {
            self.ask(Purpose::Recovery, self.others(), &Question::WholeRecord, REPLY_TIMEOUT_MS);
        }
        let Some((n, listed_here)) = self.known_voters() else { return };
        let records = self.of_one_federation();
        // The record of a voter that the operator has declared lost never comes, and counts as if it had. Not so
        // the local one: that is the record in question.
        let lost =
            |m: &ListedMember| self.local_spec.as_ref().is_some_and(|own| own.lost_members.contains(&m.id));
        let outcome = self.voters(|m| {
            (lost(m) && !self.hosts(&self.names.site, m)) || records.keys().any(|site| self.hosts(site, m))
        });
        if outcome <= n - quorum(n).min(n) && n > 1 {
            self.recovery.enough_at = None;
            return;
        }
        let since = *self.recovery.enough_at.get_or_insert(now);
        if now.saturating_sub(since) < self.deadline_ms() {
            return;
        }
        let reported: Vec<Record> = records.values().cloned().collect();
        let (federation, seen) = (self.names.federation.clone(), self.tracker.seen_record());
        let Some(mut next) = Record::recover(federation, &self.names.site, &reported, seen) else { return };
        let Some(incarnations) = self.local_incarnations(&next, &listed_here) else { return };
        next.incarnations = incarnations;
        let text = format!("from {} sites", records.len());
        self.write(Change::record(next).event("RecordRecovered", text).after(After::Recovery));
    }

    pub(crate) fn recovered(&mut self) {
        (self.missing, self.ending.unverified) = (None, false);
        self.recovery = Recovery::default();
    }

    /// The received records of the federation whose agents host the most voters: a site may have returned with a record
    /// of another federation of this name.
    fn of_one_federation(&self) -> BTreeMap<SiteName, Record> {
        let records = &self.recovery.records;
        let weight = |uid: Uid| {
            let of = records.iter().filter(|(_, record)| record.uid == Some(uid));
            of.fold((0, 0), |(voters, sites), (site, _)| {
                (voters + self.voters(|m| self.hosts(site, m)), sites + 1)
            })
        };
        let uid = records.values().filter_map(|record| record.uid).max_by_key(|uid| weight(*uid));
        let ours = records.iter().filter(|(_, record)| record.uid == uid);
        ours.map(|(site, record)| (site.clone(), record.clone())).collect()
    }

    pub(super) fn recovered_from(&mut self, replies: Replies) {
        let record = |(site, reply)| match reply {
            Ok(Reply::WholeRecord(Some(record))) => Some((site, *record)),
            _ => None,
        };
        self.recovery.again_at = self.now + FETCH_RETRY_MS;
        // Only the newest answers count: a record may have changed since the last round.
        self.recovery.records = replies.into_iter().filter_map(record).collect();
    }

    /// The newest reported member list.
    fn newest_list(&self) -> Option<&MemberList> {
        let claims = self.tracker.known().filter_map(|site| self.tracker.observation(site)?.leader.as_ref());
        claims.max_by_key(|claim| claim.term).map(|claim| &claim.list)
    }

    /// The number of voters in that list, and its members at the local site.
    fn known_voters(&self) -> Option<(usize, Vec<ListedMember>)> {
        let (list, name) = (self.newest_list()?, &self.names.federation.name);
        let here = |m: &&ListedMember| m.peer_url.slot(name).is_some_and(|(site, _)| site == self.names.site);
        Some((list.voters().count(), list.iter().filter(here).cloned().collect()))
    }

    /// Whether that list has a member at the local site.
    pub(super) fn listed_here(&self) -> bool {
        self.known_voters().is_some_and(|(_, listed)| !listed.is_empty())
    }

    /// The number of its voters that meet a condition.
    fn voters(&self, counts: impl Fn(&ListedMember) -> bool) -> usize {
        self.newest_list().map_or(0, |list| list.voters().filter(|m| counts(m)).count())
    }

    fn hosts(&self, site: &SiteName, member: &ListedMember) -> bool {
        // Only the local CR shows which site reports external members.
        let reports = self.local_spec.as_ref().and_then(|own| own.spec.adopts()) == Some(site);
        member.peer_url.slot(&self.names.federation.name).map_or(reports, |(host, _)| host == *site)
    }

    /// The local incarnations: from the file next to the directory, unless the guard refuses that; else the slot is
    /// lost. None while a supervisor has not reported yet: a loss must be certain before it is attested.
    fn local_incarnations(&mut self, record: &Record, listed: &[ListedMember]) -> Option<Vec<Incarnation>> {
        let reports = &self.facts.reports;
        let layout = record.effective.as_ref().and_then(|e| e.spec.layout().ok());
        let mut incarnations = Vec::new();
        for member in listed {
            let Some((site, ordinal)) = member.peer_url.slot(&self.names.federation.name) else { continue };
            let report = reports.iter().find(|r| r.slot.site == site && r.slot.ordinal == ordinal);
            let beside = report.and_then(|r| r.incarnation.clone()).filter(|i| i.member == Some(member.id));
            // It runs, or will without help. A lost incarnation keeps its id, by which it is archived.
            let survives = match report.map(|r| &r.process) {
                Some(Process::Unknown) => return None,
                Some(Process::Running | Process::Starting | Process::Exited | Process::Stopped) => true,
                Some(Process::AwaitingGrant | Process::Fenced | Process::Quarantined(_)) | None => false,
            };
            let desired =
                || layout.iter().flat_map(|l| &l.slots).find(|s| s.site == site && s.ordinal == ordinal);
            let known = report.map(|r| &r.slot).or_else(desired).cloned();
            // Nothing is left that knows the zone of a slot that is no longer desired; its loss is attested anyway.
            let slot = known.unwrap_or_else(|| Slot { site, ordinal, zone: default_zone() });
            incarnations.push(match beside {
                Some(i) if survives => Incarnation { granted: true, ..i },
                beside => {
                    let id = beside.map_or_else(|| IncarnationId((self.fresh)()), |i| i.id);
                    Incarnation {
                        state: IncarnationState::Lost,
                        cluster: record.seeded.map(|s| s.cluster),
                        member: Some(member.id),
                        ..node::planned(record, &slot, id, false)
                    }
                }
            });
        }
        // A member that was removed meanwhile is not listed, but its directory is still to be archived.
        let ran = |i: &&Incarnation| i.epoch == record.epoch && i.state.may_have_run();
        for i in reports.iter().filter_map(|report| report.incarnation.as_ref()).filter(ran) {
            if !incarnations.iter().any(|known| known.id == i.id) {
                incarnations.insert(0, Incarnation { granted: true, ..i.clone() });
            }
        }
        Some(incarnations)
    }
}
