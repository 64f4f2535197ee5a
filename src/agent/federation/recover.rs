//! Rebuilds a lost or unreadable record from those of the other sites; nothing is assumed (docs/design/agreement.md).

use std::sync::Arc;
use std::time::Duration;

use quorate_core::federation::member::{Incarnation, IncarnationState, Process};
use quorate_core::id::{IncarnationId, SiteName, Uid};
use quorate_core::intent::record::Record;
use quorate_core::membership::quorum::quorum;
use quorate_core::node;

use super::{Answers, Event, Federation};
use crate::ports::{Peers as _, Runtime as _, Sender, World};

/// Between two rounds of requests.
const AGAIN_MS: u64 = 2_000;
const PATIENCE: Duration = Duration::from_secs(4);

/// The state of the recovery.
#[derive(Debug, Default)]
pub(super) struct Recovery {
    asking: bool,
    again_at: u64,
    /// Local clock at which there were enough records for the first time.
    enough_at: Option<u64>,
    records: Answers<Record>,
}

impl<W: World> Federation<W> {
    /// Requests the records, and rebuilds the local one once enough have been there for one request timeout.
    pub(super) async fn recover(&mut self) {
        if self.given_up() {
            self.event("RecordGivenUp", "the record is lost, and spec.restore replaces it".to_owned());
            self.record = Record::new(self.names.federation.clone());
            self.missing = None;
            return;
        }
        let now = self.now();
        if !self.recovery.asking && now >= self.recovery.again_at {
            self.ask_records();
        }
        let Some((n, listed_here)) = self.known_voters() else { return };
        let records = self.of_one_federation();
        let came: usize = records.keys().map(|site| self.voters_of(site)).sum();
        if came <= n - quorum(n).min(n) && n > 1 {
            self.recovery.enough_at = None;
            return;
        }
        let since = *self.recovery.enough_at.get_or_insert(now);
        if now.saturating_sub(since) < self.deadline_ms() {
            return;
        }
        let told: Vec<Record> = records.values().cloned().collect();
        let (federation, seen) = (self.names.federation.clone(), self.tracker.seen_record());
        let Some(mut next) = Record::recover(federation, &self.names.site, &told, seen) else { return };
        let Some(lives) = self.lives(&next, &listed_here) else { return };
        next.incarnations = lives;
        if self.persist(next).await {
            self.missing = None;
            self.event("RecordRecovered", format!("from {} sites", records.len()));
            self.recovery = Recovery::default();
        }
    }

    /// The received records of the federation whose agents host the most voters: a site may have returned with a record
    /// of another federation of this name.
    fn of_one_federation(&self) -> Answers<Record> {
        let records = &self.recovery.records;
        let weight = |uid: Uid| {
            let of = records.iter().filter(|(_, record)| record.uid == Some(uid));
            of.fold((0, 0), |(voters, sites), (site, _)| (voters + self.voters_of(site), sites + 1))
        };
        let uid = records.values().filter_map(|record| record.uid).max_by_key(|uid| weight(*uid));
        let ours = records.iter().filter(|(_, record)| record.uid == uid);
        ours.map(|(site, record)| (site.clone(), record.clone())).collect()
    }

    fn ask_records(&mut self) {
        self.recovery.asking = true;
        let sites = self.others();
        let peers = Arc::clone(&self.ports.peers);
        self.spawn(async move {
            let ask = |site: SiteName| {
                let peers = &peers;
                async move {
                    let asked = peers.whole_record(&site, Sender::default());
                    let record = tokio::time::timeout(PATIENCE, asked).await.ok().flatten();
                    (site, record)
                }
            };
            Event::Records(futures::future::join_all(sites.into_iter().map(ask)).await.into_iter().collect())
        });
    }

    pub(super) fn recovered_from(&mut self, records: Answers<Option<Record>>) {
        self.recovery.asking = false;
        self.recovery.again_at = self.now() + AGAIN_MS;
        // Only the newest answers count: a record may have changed since the last round.
        for (site, record) in records {
            match record {
                Some(record) => self.recovery.records.insert(site, record),
                None => self.recovery.records.remove(&site),
            };
        }
    }

    /// The number of voters in the newest reported member list, and its members at the local site.
    fn known_voters(&self) -> Option<(usize, Vec<quorate_core::federation::observed::ListedMember>)> {
        let heard = self.tracker.heard(self.now());
        let claim = heard.iter().filter_map(|(_, h)| h.observation.leader.as_ref()).max_by_key(|c| c.term)?;
        let name = &self.names.federation.name;
        let here =
            |url: &quorate_core::id::PeerUrl| url.slot(name).is_some_and(|(site, _)| site == self.names.site);
        let listed = claim.list.iter().filter(|m| here(&m.peer_url)).cloned().collect();
        Some((claim.list.voters().count(), listed))
    }

    /// Whether the newest reported member list has a member at the local site.
    pub(super) fn listed_here(&self) -> bool {
        self.known_voters().is_some_and(|(_, listed)| !listed.is_empty())
    }

    fn voters_of(&self, site: &SiteName) -> usize {
        let heard = self.tracker.heard(self.now());
        let claim = heard.iter().filter_map(|(_, h)| h.observation.leader.as_ref()).max_by_key(|c| c.term);
        let name = &self.names.federation.name;
        claim.map_or(0, |claim| {
            // Only the local CR shows which site speaks for external members.
            let speaks = self.own.as_ref().and_then(|own| own.spec.adopts()) == Some(site);
            let hosted = |url: &quorate_core::id::PeerUrl| url.slot(name).map_or(speaks, |(s, _)| s == *site);
            claim.list.voters().filter(|m| hosted(&m.peer_url)).count()
        })
    }

    /// The local incarnations: from the file next to the directory, unless the guard refuses that; else the slot is
    /// lost. None while a supervisor has not reported yet: a loss must be certain before it is attested.
    fn lives(
        &self,
        record: &Record,
        listed: &[quorate_core::federation::observed::ListedMember],
    ) -> Option<Vec<Incarnation>> {
        let reports = self.ports.runtime.reports();
        let layout = record.effective.as_ref().and_then(|e| e.spec.layout().ok());
        let mut lives = Vec::new();
        for member in listed {
            let Some((site, ordinal)) = member.peer_url.slot(&self.names.federation.name) else { continue };
            let report = reports.iter().find(|r| r.slot.site == site && r.slot.ordinal == ordinal);
            let beside = report.and_then(|r| r.incarnation.clone()).filter(|i| i.member == Some(member.id));
            // It runs, or will without help. A lost incarnation keeps its id, by which it is archived.
            let lives_on = match report.map(|r| &r.process) {
                Some(Process::Unknown) => return None,
                Some(Process::Running | Process::Starting | Process::Exited | Process::Stopped) => true,
                Some(Process::AwaitingGrant | Process::Fenced | Process::Quarantined(_)) | None => false,
            };
            let slot = report.map(|r| r.slot.clone()).or_else(|| {
                let slots = layout.iter().flat_map(|l| l.slots.iter());
                slots.clone().find(|s| s.site == site && s.ordinal == ordinal).cloned()
            });
            match (beside, slot) {
                (Some(i), _) if lives_on => lives.push(Incarnation { granted: true, ..i }),
                (beside, Some(slot)) => {
                    let id = beside.map_or_else(|| IncarnationId(self.fresh()), |i| i.id);
                    let lost = Incarnation {
                        state: IncarnationState::Lost,
                        cluster: record.seeded.map(|s| s.cluster),
                        member: Some(member.id),
                        ..node::planned(record, &slot, id, false)
                    };
                    lives.push(lost);
                }
                (_, None) => {}
            }
        }
        Some(lives)
    }
}
