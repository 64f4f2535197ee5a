//! Removal of a site from the spec (docs/internals/agreement.md): which sites participate, which once did, and how those
//! are informed. A removed site serves until its member is removed; then nothing of it runs, and its volume stays.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::federation::member::{Incarnation, IncarnationState};
use crate::federation::observed::RecordSummary;
use crate::federation::spec::Spec;
use crate::id::{Epoch, Generation, MemberId, SiteName, Uid};
use crate::intent::HeldIntent;
use crate::intent::record::{Activated, Record};
use crate::node;
use crate::served::Served;

/// The notice that participating sites send to a removed one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Retired {
    /// The federation.
    pub uid: Uid,
    /// Its epoch.
    pub epoch: Epoch,
    /// The effective generation: it does not name the site.
    pub generation: Generation,
    /// Ids that were removed (rule I6): data of these members in the site's directories are obsolete.
    pub removed: Vec<MemberId>,
}

impl Record {
    /// Makes a spec effective. The sites that it does not name any more are remembered: they have to be informed.
    pub(super) fn activate(&mut self, activated: Activated) {
        let before = self.effective.iter().flat_map(|old| old.spec.sites().cloned());
        self.former.extend(before);
        self.former.retain(|site| !activated.spec.has_site(site));
        // A site that learns of a lower quota after an absence may start its member before it sees any voter.
        let options = |of: &Activated| node::options(&of.spec, of.timing);
        let old = self.effective.as_deref().map(options);
        if let Some(options) = old.filter(|old| options(&activated).quota_bytes < old.quota_bytes) {
            self.served.get_or_insert_with(|| Box::new(Served { options, rejected: None }));
        }
        self.effective = Some(Arc::new(activated));
    }

    /// The record with the status of the local site according to the effective spec, if that changed. A removal by a
    /// generation that is not known here holds until a later one is.
    pub fn with_participation(&self, me: &SiteName) -> Option<Self> {
        let effective = self.effective.as_ref()?;
        let retired = match self.retired {
            Some(generation) if generation > effective.generation => Some(generation),
            _ if effective.spec.has_site(me) || !self.participated(me) => None,
            _ => Some(effective.generation),
        };
        (retired != self.retired).then(|| Self { retired, ..self.clone() })
    }

    /// A site that is about to be added receives the effective spec before one that names it: a site that never
    /// participated cannot be removed.
    fn participated(&self, me: &SiteName) -> bool {
        self.retired.is_some() || self.former.contains(me) || !self.incarnations.is_empty()
    }

    /// The notice for a site that participated once and that the effective spec does not name.
    pub fn retirement_of(&self, site: &SiteName) -> Option<Retired> {
        let effective = self.effective.as_ref().filter(|_| self.former.contains(site))?;
        let removed = self.removed.iter().copied().collect();
        Some(Retired { uid: self.uid?, epoch: self.epoch, generation: effective.generation, removed })
    }

    /// Applies such a notice. One with a generation below the local effective one is old and no longer holds.
    pub fn retire(&self, notice: &Retired) -> Option<Self> {
        let same = self.uid == Some(notice.uid) && self.epoch == notice.epoch;
        let mine = self.effective.as_ref().map_or(Generation(0), |e| e.generation);
        let holds = notice.generation > mine || (notice.generation == mine && self.retired.is_some());
        if !same || !holds {
            return None;
        }
        let mut next = self.clone();
        next.retired = self.retired.max(Some(notice.generation));
        next.removed.extend(&notice.removed);
        (next != *self).then_some(next)
    }

    /// Adds sites that participated before this one did: a site that was added later must be able to inform them.
    pub fn catch_up_former(&self, summary: &RecordSummary) -> Option<Self> {
        let effective = self.effective.as_ref()?;
        // Only of the same spec: another one may name a site that this one does not.
        let current = self.same_epoch(summary) && summary.generation == effective.generation;
        let missed =
            |site: &&SiteName| current && !self.former.contains(*site) && !effective.spec.has_site(site);
        let missed: Vec<SiteName> = summary.former.iter().filter(missed).cloned().collect();
        (!missed.is_empty()).then(|| {
            let mut next = self.clone();
            next.former.extend(missed);
            next
        })
    }

    /// The site was removed, and nothing of it is left but archived data. A lost member counts until it is removed:
    /// only this site can attest the loss.
    pub fn departed(&self) -> bool {
        let listed =
            |i: &Incarnation| i.epoch == self.epoch && i.member.is_some_and(|id| !self.removed.contains(&id));
        let over = |i: &Incarnation| match i.state {
            IncarnationState::Planned => true,
            IncarnationState::Removed => i.archived,
            IncarnationState::Lost => i.archived && !listed(i),
            IncarnationState::Added
            | IncarnationState::Started
            | IncarnationState::Voter
            | IncarnationState::Removing => false,
        };
        self.retired.is_some() && self.incarnations.iter().all(over)
    }
}

/// What determines the participants of a federation: the record, the spec of the local CR, and the sites of the listed
/// members, if a list is known.
#[derive(Debug, Clone)]
pub struct Participants<'a> {
    /// The local site.
    pub me: &'a SiteName,
    /// The local record.
    pub record: &'a Record,
    /// The spec of the local CR: the pending one, if it is not the effective one.
    pub own: Option<&'a Spec>,
    /// The sites that host a listed member; none if no list is known yet.
    pub hosts: Option<Vec<SiteName>>,
    /// A leader is reachable: the list is current.
    pub led: bool,
}

impl Participants<'_> {
    /// The sites to query and inform, sorted: those of the effective and the pending spec, and those that host a listed
    /// member or an executor of a pending intent. Before a spec is effective: those that vote.
    pub fn sites(&self) -> Vec<SiteName> {
        let Self { me, record, own, hosts, .. } = self;
        let mut sites: Vec<SiteName> = Vec::new();
        // A removed site sends again once its own CR adds it back. It then also sends to sites that the CR does not
        // name, since the whole federation may be about to move.
        if record.departed() && !own.is_some_and(|spec| spec.has_site(me)) {
            return sites;
        }
        let held = record.intent.as_ref();
        let open = held.filter(|held| held.open());
        let effective = record.effective.as_ref().map(|e| &e.spec);
        if let Some(spec) = effective {
            sites.extend(spec.sites().cloned());
        } else {
            sites.extend(record.vote.iter().flat_map(|ballot| ballot.spec.sites().cloned()));
            sites.extend(record.seeds.iter().cloned());
        }
        sites.extend(own.iter().flat_map(|spec| spec.sites().cloned()));
        let pending = open.and_then(|held| held.intent.spec.as_ref());
        sites.extend(pending.iter().flat_map(|spec| spec.sites().cloned()));
        // A Void may name no executor, and a site that is being added may know only those of the steps that it closes.
        let executors = |held: &&Arc<HeldIntent>| {
            let steps = held.intent.closed.iter().chain([&held.intent]);
            steps.flat_map(|step| step.executors.clone()).collect::<Vec<_>>()
        };
        sites.extend(open.iter().flat_map(executors));
        if let Some(hosts) = hosts {
            sites.extend(hosts.iter().cloned());
        } else {
            // A former participant may host the very member that leads and publishes the list.
            sites.extend(record.former.iter().cloned());
            sites.extend(held.iter().flat_map(executors));
        }
        sites.sort();
        sites.dedup();
        sites
    }

    /// The sites whose messages are accepted and answered: the participants and, while no leader is reachable, the
    /// former ones. The list may be old then, and today's leader at a site that is about to be removed.
    pub fn senders(&self) -> Vec<SiteName> {
        let mut sites = self.sites();
        // A removed site accepts no messages.
        if !self.led && !sites.is_empty() {
            sites.extend(self.record.former.iter().cloned());
            sites.sort();
            sites.dedup();
        }
        sites
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::federation::layout::default_zone;
    use crate::federation::member::Mark;
    use crate::federation::observed::Seeded;
    use crate::id::{ClusterId, FederationKey, IncarnationId, Slot};

    fn site(name: &str) -> SiteName {
        SiteName::new(name).unwrap()
    }

    fn sites(names: &[&str]) -> Vec<SiteName> {
        names.iter().map(|name| site(name)).collect()
    }

    fn spec(names: &[&str]) -> Spec {
        let clusters: Vec<_> = names.iter().map(|name| serde_json::json!({"name": name})).collect();
        serde_json::from_value(serde_json::json!({"clusters": clusters})).unwrap()
    }

    fn key() -> FederationKey {
        serde_json::from_str(r#"{"namespace": "etcd", "name": "main"}"#).unwrap()
    }

    fn activated(generation: u64, names: &[&str]) -> Activated {
        let spec = spec(names);
        let digest = spec.digest(&key());
        Activated { generation: Generation(generation), digest, spec: Arc::new(spec), timing: None }
    }

    fn record(generation: u64, names: &[&str]) -> Record {
        let mut record = Record::new(key());
        record.uid = Some(Uid(7));
        record.epoch = Epoch(1);
        record.seeded = Some(Seeded { epoch: Epoch(1), cluster: ClusterId(0xc), member: MemberId(1) });
        record.activate(activated(generation, names));
        record
    }

    #[test]
    fn a_lower_quota_is_unproven_from_its_activation() {
        let mut record = record(1, &["east"]);
        let mut kept_after = |quota: u64| {
            let mut next = activated(2, &["east"]);
            Arc::make_mut(&mut next.spec).etcd.get_or_insert_default().quota_bytes = Some(quota << 30);
            record.activate(next);
            record.served.as_ref().map(|served| served.options.quota_bytes >> 30)
        };
        assert_eq!([4, 4, 3, 1].map(&mut kept_after), [None, None, Some(4), Some(4)]);
    }

    fn incarnation(state: IncarnationState, archived: bool) -> Incarnation {
        Incarnation {
            slot: Slot { site: site("west"), ordinal: 0, zone: default_zone() },
            id: IncarnationId(5),
            state,
            epoch: Epoch(1),
            cluster: Some(ClusterId(0xc)),
            member: Some(MemberId(2)),
            mark: Mark::default(),
            seed: false,
            granted: true,
            archived,
        }
    }

    #[test]
    fn the_activation_retires_and_a_later_one_brings_back() {
        let west = site("west");
        let mut there = record(1, &["east", "north", "west"]);
        assert_eq!(there.with_participation(&west), None);
        there.activate(activated(2, &["east", "north", "south"]));
        assert_eq!(there.former.iter().collect::<Vec<_>>(), [&west]);
        let mut there = there.with_participation(&west).unwrap();
        assert_eq!(there.retired, Some(Generation(2)));
        assert_eq!(there.with_participation(&west), None, "said once");
        assert_eq!(there.retirement_of(&west).unwrap().generation, Generation(2));
        assert_eq!(there.retirement_of(&site("south")), None);
        there.activate(activated(3, &["east", "north", "west"]));
        assert_eq!(there.with_participation(&west).unwrap().retired, None);
        assert_eq!(there.retirement_of(&west), None);
        assert!(there.retirement_of(&site("south")).is_some());
    }

    #[test]
    fn a_site_that_is_about_to_come_is_not_removed() {
        let south = record(1, &["east", "west"]);
        assert_eq!(south.with_participation(&site("south")), None, "it hears of a spec from before its time");
        let own = spec(&["middle", "south"]);
        let parts =
            Participants { me: &site("south"), record: &south, own: Some(&own), hosts: None, led: false }
                .sites();
        assert_eq!(
            parts,
            sites(&["east", "middle", "south", "west"]),
            "it speaks to those that have the members"
        );
    }

    #[test]
    fn a_site_that_was_away_is_notified_and_an_old_notice_does_not_hold() {
        let west = site("west");
        let away = record(1, &["east", "north", "west"]);
        let mut east = away.clone();
        east.activate(activated(2, &["east", "north", "south"]));
        east.removed.insert(MemberId(2));
        let notice = east.retirement_of(&west).unwrap();
        let retired = away.retire(&notice).unwrap();
        assert_eq!(retired.retired, Some(Generation(2)));
        assert!(retired.removed.contains(&MemberId(2)));
        assert_eq!(retired.with_participation(&west), None, "the own effective spec is older than the word");
        assert_eq!(retired.retire(&notice), None, "told twice");
        let more = Retired { removed: vec![MemberId(2), MemberId(3)], ..notice.clone() };
        assert!(retired.retire(&more).unwrap().removed.contains(&MemberId(3)));
        assert_eq!(away.retire(&Retired { uid: Uid(8), ..notice.clone() }), None);
        assert_eq!(away.retire(&Retired { epoch: Epoch(2), ..notice.clone() }), None);
        let mut back = retired.clone();
        back.activate(activated(3, &["east", "north", "west"]));
        let back = back.with_participation(&west).unwrap();
        assert_eq!(back.retired, None);
        assert_eq!(back.retire(&notice), None, "a lower generation no longer holds");
        let same = Retired { generation: Generation(3), ..more.clone() };
        assert_eq!(back.retire(&same), None, "that very generation names it");
        // The local effective spec removed it, too: then only an older notice contains nothing new.
        let mut out = record(3, &["east", "north"]);
        out.retired = Some(Generation(3));
        assert_eq!(out.retire(&more), None);
        assert!(out.retire(&same).unwrap().removed.contains(&MemberId(3)));
    }

    #[test]
    fn it_serves_until_nothing_of_it_is_left() {
        let mut there = record(1, &["east", "north", "west"]);
        there.incarnations.push(incarnation(IncarnationState::Voter, false));
        there.activate(activated(2, &["east", "north", "south"]));
        let mut there = there.with_participation(&site("west")).unwrap();
        assert!(!there.departed());
        there.incarnations[0].state = IncarnationState::Removed;
        assert!(!there.departed(), "not archived yet");
        there.incarnations[0].archived = true;
        assert!(there.departed());
        there.incarnations[0].state = IncarnationState::Lost;
        assert!(!there.departed(), "the others have to learn of the loss");
        there.removed.extend(there.incarnations[0].member);
        assert!(there.departed());
        there.removed.clear();
        there.epoch = there.epoch.next();
        assert!(there.departed(), "no later epoch lists it");
    }

    #[test]
    fn a_site_that_came_later_learns_who_was_there_before() {
        let mut east = record(1, &["east", "west"]);
        east.activate(activated(2, &["north", "south"]));
        let north = record(2, &["north", "south"]);
        let north = north.catch_up_former(&east.summary()).unwrap();
        assert_eq!(north.former.iter().cloned().collect::<Vec<_>>(), sites(&["east", "west"]));
        assert_eq!(north.catch_up_former(&east.summary()), None);
        assert_eq!(record(3, &["north", "west"]).catch_up_former(&east.summary()), None, "of another spec");
    }

    #[test]
    fn parts_are_those_of_the_specs_and_of_the_listed_members() {
        let me = site("east");
        let mut record = record(1, &["east", "north", "west"]);
        let own = spec(&["east", "north", "south"]);
        let parts = |record: &Record, own: Option<&Spec>, hosts: Option<&[SiteName]>| {
            Participants { me: &me, record, own, hosts: hosts.map(<[_]>::to_vec), led: true }.sites()
        };
        let listed = sites(&["east", "north", "west"]);
        assert_eq!(parts(&record, Some(&own), Some(&listed)), sites(&["east", "north", "south", "west"]));
        record.activate(activated(2, &["east", "north", "south"]));
        assert_eq!(
            parts(&record, Some(&own), Some(&listed)),
            sites(&["east", "north", "south", "west"]),
            "it hosts a listed member"
        );
        let listed = sites(&["east", "north", "south"]);
        assert_eq!(parts(&record, Some(&own), Some(&listed)), listed);
        assert_eq!(
            parts(&record, None, None),
            sites(&["east", "north", "south", "west"]),
            "no list is known"
        );
    }

    #[test]
    fn a_former_participant_is_accepted_while_no_leader_is_reachable() {
        let me = site("east");
        let mut record = record(1, &["east", "north", "west"]);
        record.activate(activated(2, &["east", "north", "south"]));
        let listed = sites(&["east", "north"]);
        let senders = |record: &Record, led| {
            Participants { me: &me, record, own: None, hosts: Some(listed.clone()), led }.senders()
        };
        assert_eq!(senders(&record, true), sites(&["east", "north", "south"]));
        assert_eq!(senders(&record, false), sites(&["east", "north", "south", "west"]));
        record.activate(activated(3, &["north", "south"]));
        let record = record.with_participation(&me).unwrap();
        assert_eq!(senders(&record, false), [], "it left");
    }

    #[test]
    fn a_removed_site_is_accepted_again_when_its_own_spec_names_it() {
        let me = site("west");
        let mut record = record(1, &["east", "north", "west"]);
        record.activate(activated(2, &["east", "north", "south"]));
        let record = record.with_participation(&me).unwrap();
        let parts = |own: Option<&Spec>| {
            Participants { me: &me, record: &record, own, hosts: None, led: false }.sites()
        };
        assert_eq!(parts(None), []);
        assert_eq!(parts(Some(&spec(&["east", "north", "south"]))), []);
        let all = sites(&["east", "north", "south", "west"]);
        assert_eq!(parts(Some(&spec(&["east", "north", "west"]))), all);
        assert_eq!(
            parts(Some(&spec(&["middle", "west"]))),
            sites(&["east", "middle", "north", "south", "west"])
        );
    }
}
