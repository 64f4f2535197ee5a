use super::*;
use crate::federation::change::Change::Promote;
use crate::federation::observed::{LeaderClaim, ListedMember, MemberList, PeerLink, RecordSummary};
use crate::id::{ClusterId, FederationKey, IncarnationId, Index, MemberId, Term};

fn site(name: &str) -> SiteName {
    SiteName::new(name).unwrap()
}

struct World {
    key: FederationKey,
    spec: Arc<Spec>,
    layout: Layout,
    records: Vec<(SiteName, Record)>,
    cut: Vec<SiteName>,
    /// The site whose agent reports the linearizable list, and the sites with a member in it.
    leads: Option<SiteName>,
    listed: Vec<SiteName>,
    measuring: bool,
    /// Pairs of sites with their distance in ms.
    links: Vec<(SiteName, SiteName, u32)>,
    /// Sites that have volumes and no record.
    lost: Vec<SiteName>,
}

impl World {
    fn new(spec: serde_json::Value) -> Self {
        let key: FederationKey = serde_json::from_str(r#"{"namespace": "etcd", "name": "main"}"#).unwrap();
        let spec: Spec = serde_json::from_value(spec).unwrap();
        let layout = spec.layout().unwrap();
        let records = spec.sites().map(|s| (s.clone(), Record::new(key.clone()))).collect();
        Self {
            key,
            spec: Arc::new(spec),
            layout,
            records,
            cut: Vec::new(),
            leads: None,
            listed: Vec::new(),
            measuring: false,
            links: Vec::new(),
            lost: Vec::new(),
        }
    }

    fn record(&self, name: &SiteName) -> &Record {
        &self.records.iter().find(|(n, _)| n == name).unwrap().1
    }

    fn put(&mut self, name: &SiteName, record: Record) {
        self.records.iter_mut().find(|(n, _)| n == name).unwrap().1 = record;
    }

    fn claim(&self) -> LeaderClaim {
        let member = |(i, site): (usize, &SiteName)| ListedMember {
            id: MemberId(i as u64 + 2),
            name: "named".into(),
            peer_url: PeerUrl(format!("https://main-{site}-0.{site}.quorate.test:2380").into()),
            learner: false,
        };
        let list = MemberList::new(self.listed.iter().enumerate().map(member).collect());
        LeaderClaim { member: MemberId(2), term: Term(2), commit: Index(1), list, checks: Vec::new() }
    }

    fn observed(&self) -> Vec<(SiteName, AgedObservation)> {
        let digest = self.spec.digest(&self.key);
        let seen = |(name, record): &(SiteName, Record)| {
            let leader = self.leads.as_ref().filter(|leader| *leader == name).map(|_| self.claim());
            let missing = self.lost.contains(name);
            let record = Arc::new(RecordSummary { missing, ..record.summary() });
            let empty = SiteObservation::empty(name.clone());
            let own = self.links.iter().filter(|(from, ..)| from == name);
            let peers = own
                .map(|(_, to, ms)| PeerLink { site: to.clone(), rtt_us: ms * 1_000, least_us: ms * 1_000 })
                .collect();
            let o = SiteObservation { spec: Some(digest), record, leader, peers, ..empty };
            let age_ms = if self.cut.contains(name) { 60_000 } else { 0 };
            (name.clone(), AgedObservation { observation: Arc::new(o), age_ms })
        };
        self.records.iter().map(seen).collect()
    }

    fn next(&self, me: &SiteName) -> BallotMove {
        let (observations, digest) = (self.observed(), self.spec.digest(&self.key));
        let (spec, layout, record) = (&self.spec, &self.layout, self.record(me));
        next(Situation {
            me,
            spec,
            digest,
            layout,
            record,
            observations: &observations,
            measuring: self.measuring,
        })
    }

    /// Asks a question about the situation of a site that received these observations.
    fn ask<T>(
        &self,
        me: &SiteName,
        observations: &[(SiteName, AgedObservation)],
        question: impl FnOnce(Situation<'_>) -> T,
    ) -> T {
        let digest = self.spec.digest(&self.key);
        let (spec, layout, record) = (&self.spec, &self.layout, self.record(me));
        question(Situation { me, spec, digest, layout, record, observations, measuring: self.measuring })
    }

    fn vote(&self, me: &SiteName, ballot: &Arc<Ballot>) -> Result<Record, Reason> {
        let digest = Some(self.spec.digest(&self.key));
        let voter =
            Voter { site: me, digest, record_missing: false, foreign_data: false, unarchived_seed: false };
        vote(self.record(me), ballot, voter)
    }

    fn ballot(&self, me: &SiteName, uid: Uid, epoch: Epoch) -> Arc<Ballot> {
        let (observations, digest) = (self.observed(), self.spec.digest(&self.key));
        let (spec, layout, record) = (&self.spec, &self.layout, self.record(me));
        let situation =
            Situation { me, spec, digest, layout, record, observations: &observations, measuring: false };
        Arc::new(mint(situation, uid, epoch))
    }
}

fn three() -> World {
    World::new(serde_json::json!({"clusters": [{"name": "east"}, {"name": "north"}, {"name": "west"}]}))
}

#[test]
fn three_sites_agree_on_one_seed() {
    let mut w = three();
    let (east, north, west) = (site("east"), site("north"), site("west"));
    assert_eq!(w.next(&east), BallotMove::Mint { uid: None, epoch: Epoch(1) });
    assert!(matches!(w.next(&west), BallotMove::Wait(r) if r.code == Code::WaitingForClusters));
    let ballot = w.ballot(&east, Uid(7), Epoch(1));
    w.put(&east, w.vote(&east, &ballot).unwrap());
    let BallotMove::AskVotes(asked, missing) = w.next(&east) else { panic!("votes are asked for") };
    assert_eq!((asked.digest(), missing), (ballot.digest(), vec![north.clone(), west.clone()]));
    w.put(&north, w.vote(&north, &ballot).unwrap());
    assert!(matches!(w.next(&east), BallotMove::AskVotes(_, missing) if missing == [west.clone()]));
    w.put(&west, w.vote(&west, &ballot).unwrap());
    assert!(matches!(w.next(&east), BallotMove::Seed(_)));
    assert!(matches!(w.next(&west), BallotMove::Wait(_)), "only the seed's site starts");
    let seeded = SEEDED;
    w.put(&east, learn(w.record(&east), seeded));
    assert_eq!(w.next(&west), BallotMove::Learn(seeded));
    let learnt = learn(w.record(&west), seeded);
    assert_eq!(learnt.effective.as_ref().unwrap().generation, Generation(1));
    w.put(&west, learnt);
    assert_eq!(w.next(&west), BallotMove::Done);
}

/// An external etcd is adopted by the site that declares it, with the same votes; no seed ever starts.
#[test]
fn an_external_etcd_needs_the_same_grant_and_no_seed() {
    let pem = "-----BEGIN CERTIFICATE-----";
    let mut w = World::new(serde_json::json!({
        "clusters": [{"name": "east"}, {"name": "north"}, {"name": "west"}],
        "adopt": {"cluster": "west", "clusterId": "c", "endpoints": ["https://old:2379"], "peerCA": pem},
    }));
    let (east, north, west) = (site("east"), site("north"), site("west"));
    let ballot = w.ballot(&east, Uid(7), Epoch(1));
    assert_eq!(ballot.seed.site, west);
    for voter in [&east, &west] {
        w.put(voter, w.vote(voter, &ballot).unwrap());
    }
    assert!(matches!(w.next(&west), BallotMove::Wait(r) if r.code == Code::WaitingForClusters));
    w.put(&north, w.vote(&north, &ballot).unwrap());
    assert_eq!(w.next(&west), BallotMove::Adopt(Arc::clone(&ballot)));
    assert!(!matches!(w.next(&east), BallotMove::Seed(_) | BallotMove::Adopt(_)));
    let seeded = Seeded { epoch: Epoch(1), cluster: ClusterId(0xc), member: MemberId(1) };
    w.put(&west, learn(w.record(&west), seeded));
    assert_eq!(w.next(&east), BallotMove::Learn(seeded));
    assert_eq!(w.next(&west), BallotMove::Done);
}

#[test]
fn a_silent_site_is_waited_for_by_name() {
    let mut w = three();
    w.cut = vec![site("west")];
    let BallotMove::Wait(reason) = w.next(&site("east")) else { panic!("must wait") };
    assert_eq!((reason.code, reason.site), (Code::WaitingForClusters, Some(site("west"))));
}

#[test]
fn the_local_site_is_judged_by_its_record_and_not_by_what_it_has_published() {
    let (mut w, east) = (three(), site("east"));
    let others = |w: &World| w.ask(&east, &w.observed()[1..], next);
    w.put(
        &east,
        Record { effective: learn(&bootstrapped(&w, 7), SEEDED).effective, ..Record::new(w.key.clone()) },
    );
    assert!(matches!(others(&w), BallotMove::Wait(reason) if reason.code == Code::VoteRefused));
    w = three();
    let voted = bootstrapped(&w, 7);
    w.records.iter_mut().for_each(|(_, record)| *record = voted.clone());
    assert!(matches!(others(&w), BallotMove::Seed(_)));
}

const SEEDED: Seeded = Seeded { epoch: Epoch(1), cluster: ClusterId(1), member: MemberId(2) };

/// The record of a site that has voted for a first ballot.
fn bootstrapped(w: &World, uid: u128) -> Record {
    w.vote(&site("west"), &w.ballot(&site("east"), Uid(uid), Epoch(1))).unwrap()
}

#[test]
fn a_bootstrap_is_learned_only_for_the_own_uid_and_epoch() {
    let (mut w, east) = (three(), site("east"));
    let (mine, outsider) = (bootstrapped(&w, 7), learn(&bootstrapped(&w, 8), SEEDED));
    assert_eq!(learn(&mine, Seeded { epoch: Epoch(2), ..SEEDED }), mine);
    w.put(&east, mine);
    w.put(&site("north"), outsider);
    assert_eq!(w.ask(&east, &w.observed(), learned), None);
}

#[test]
fn one_vote_per_epoch_ever_and_a_uid_binds() {
    let mut w = three();
    let (east, west) = (site("east"), site("west"));
    let first = w.ballot(&east, Uid(7), Epoch(1));
    w.put(&west, w.vote(&west, &first).unwrap());
    assert!(w.vote(&west, &first).is_ok(), "the same ballot again");
    let second = Arc::new(Ballot {
        seed: Slot { site: west.clone(), ..first.seed.clone() },
        ..first.as_ref().clone()
    });
    assert_eq!(w.vote(&west, &second).unwrap_err().code, Code::BallotConflict);
    let fresh_uid = w.ballot(&east, Uid(8), Epoch(2));
    assert_eq!(w.vote(&west, &fresh_uid).unwrap_err().code, Code::BallotConflict);
    let higher = w.ballot(&east, Uid(7), Epoch(2));
    let voted = w.vote(&west, &higher).unwrap();
    assert_eq!(voted.epoch, Epoch(2));
}

#[test]
fn data_of_an_earlier_incarnation_refuse_the_vote() {
    let mut w = three();
    let (east, west) = (site("east"), site("west"));
    let ballot = w.ballot(&east, Uid(7), Epoch(1));
    let slot = Slot { site: west.clone(), ordinal: 0, zone: crate::federation::layout::default_zone() };
    let mut record = w.record(&west).clone();
    record.incarnations.push(crate::node::planned(&record, &slot, IncarnationId(1), false));
    w.put(&west, record.clone());
    assert!(w.vote(&west, &ballot).is_ok(), "a planned incarnation holds nothing");
    record.incarnations[0].state = IncarnationState::Voter;
    w.put(&west, record);
    assert_eq!(w.vote(&west, &ballot).unwrap_err().code, Code::VoteRefused);
}

#[test]
fn a_higher_ballot_fences_an_interrupted_seeding() {
    let mut w = three();
    let east = site("east");
    let ballot = w.ballot(&east, Uid(7), Epoch(1));
    let mut record = w.vote(&east, &ballot).unwrap();
    let mut seed = crate::node::planned(&record, &ballot.seed, IncarnationId(1), true);
    seed.state = IncarnationState::Started;
    record.incarnations.push(seed);
    w.put(&east, record);
    let voted = w.vote(&east, &w.ballot(&east, Uid(7), Epoch(2))).unwrap();
    assert_eq!(voted.incarnations[0].state, IncarnationState::Removed);
}

#[test]
fn a_skipped_site_joins_later() {
    let spec = serde_json::json!({
        "clusters": [{"name": "east"}, {"name": "north"}, {"name": "west"}],
        "bootstrap": {"skipClusters": ["west"]},
    });
    let mut w = World::new(spec);
    let (east, north, west) = (site("east"), site("north"), site("west"));
    let ballot = w.ballot(&east, Uid(7), Epoch(1));
    assert_eq!(w.vote(&west, &ballot).unwrap_err().code, Code::VoteRefused);
    let seeded = SEEDED;
    for voter in [&east, &north] {
        w.put(voter, learn(&w.vote(voter, &ballot).unwrap(), seeded));
    }
    assert!(!matches!(w.next(&west), BallotMove::Join(_)), "nobody has told a list yet");
    (w.leads, w.listed) = (Some(east.clone()), vec![east.clone(), west.clone()]);
    assert!(!matches!(w.next(&west), BallotMove::Join(_)), "a member of ours is listed: our record was lost");
    w.listed = vec![east.clone()];
    let BallotMove::Join(joining) = w.next(&west) else { panic!("joins") };
    let joined = join(w.record(&west), joining, w.spec.digest(&w.key), &w.spec);
    assert_eq!((joined.uid, joined.seeded), (Some(Uid(7)), Some(seeded)));
    let other_spec = |s: Situation<'_>| joinable(Situation { digest: Digest([9; 32]), ..s });
    assert_eq!(w.ask(&west, &w.observed(), other_spec), None);
    // An old list proves nothing, and a site with any state is not new.
    let mut observations = w.observed();
    assert!(w.ask(&west, &observations, joinable).is_some());
    for (_, received) in &mut observations {
        received.age_ms = REACHABLE_MS;
    }
    assert_eq!(w.ask(&west, &observations, joinable), None);
    let fresh = w.record(&west).clone();
    let slot = Slot { site: west.clone(), ordinal: 0, zone: default_zone() };
    let planned = crate::node::planned(&fresh, &slot, IncarnationId(1), false);
    let bound = Record { uid: Some(Uid(7)), ..fresh.clone() };
    for record in [bound, Record { incarnations: vec![planned], ..fresh }] {
        w.put(&west, record);
        assert_eq!(w.ask(&west, &w.observed(), joinable), None);
    }
}

#[test]
fn no_etcd_is_begun_over_volumes_without_a_record() {
    let mut w = three();
    let (east, west) = (site("east"), site("west"));
    w.lost = vec![west.clone()];
    let BallotMove::Wait(reason) = w.next(&east) else { panic!("nothing is born") };
    assert_eq!((reason.code, reason.site), (Code::VolumesWithoutRecord, Some(west.clone())));
    // Another site holds a record: it is lost only here.
    let ballot = w.ballot(&east, Uid(7), Epoch(1));
    w.put(&site("north"), w.vote(&site("north"), &ballot).unwrap());
    let BallotMove::Wait(reason) = w.next(&east) else { panic!("nothing is born") };
    assert_eq!((reason.code, reason.site), (Code::NoRecord, Some(west)));
}

/// The seed of epoch 1 may be running: its site must vote in epoch 2, even if the spec no longer names it.
#[test]
fn the_seed_site_of_a_lower_ballot_must_vote_in_every_later_one() {
    let mut w = three();
    let (east, north, west) = (site("east"), site("north"), site("west"));
    let first = w.ballot(&east, Uid(7), Epoch(1));
    assert_eq!(first.seed.site, east);
    for voter in [&east, &north, &west] {
        let voted = w.vote(voter, &first).unwrap();
        w.put(voter, voted);
    }
    let spec = serde_json::json!({"clusters": [{"name": "north"}, {"name": "south"}, {"name": "west"}]});
    let mut later = World::new(spec);
    for voter in [&north, &west] {
        later.put(voter, w.record(voter).clone());
    }
    let BallotMove::Wait(reason) = later.next(&north) else { panic!("must wait for east") };
    assert_eq!((reason.code, reason.site), (Code::WaitingForClusters, Some(east.clone())));
    let ballot = later.ballot(&site("south"), Uid(7), Epoch(2)).as_ref().clone();
    let sites = ballot.sites.iter().filter(|s| **s != east).cloned().collect();
    let refused = later.vote(&north, &Arc::new(Ballot { sites, ..ballot })).unwrap_err();
    assert_eq!((refused.code, refused.site), (Code::VoteRefused, Some(east)));
}

/// All sites hold the spec with the new one, which is not effective yet.
#[test]
fn a_site_that_is_added_begins_no_ballot_even_if_it_is_the_first_by_name() {
    let mut w = three();
    let running = Record { effective: None, ..learn(&bootstrapped(&w, 7), SEEDED) };
    for name in ["north", "west"] {
        w.put(&site(name), running.clone());
    }
    let next = w.next(&site("east"));
    assert_eq!(next, BallotMove::Wait(Reason::new(Code::VoteRefused).site(&site("north"))));
}

/// Two sites that a running federation moves to: the activation binds both, and neither knows of the bootstrap.
#[test]
fn a_site_that_an_activation_added_never_bootstraps() {
    use crate::id::{OpId, Seq};
    use crate::intent::{HeldIntent, Intent, IntentKind, IntentState, Operation, OperationKind};
    let mut w = World::new(serde_json::json!({"clusters": [{"name": "north"}, {"name": "south"}]}));
    let (north, south) = (site("north"), site("south"));
    let ballot = w.ballot(&north, Uid(7), Epoch(2));
    let digest = w.spec.digest(&w.key);
    let kind = IntentKind::ActivateSpec { generation: Generation(2), digest, timing: None };
    let operation = Operation { kind: OperationKind::Activate, source: None, new: None };
    let intent = Arc::new(Intent {
        spec: Some(Arc::clone(&w.spec)),
        ..Intent::new((Uid(7), Epoch(1)), (Seq(9), OpId(1)), kind, operation, vec![site("east")])
    });
    for name in [&north, &south] {
        let mut record = w.record(name).clone();
        (record.uid, record.epoch) = (Some(Uid(7)), Epoch(1));
        let held = HeldIntent::new(Arc::clone(&intent), IntentState::Open, false);
        record.intent = Some(Arc::new(held));
        w.put(name, record);
        let BallotMove::Wait(reason) = w.next(name) else { panic!("nothing is born") };
        assert_eq!((reason.code, reason.site), (Code::WaitingForClusters, Some(site("east"))));
        assert_eq!(w.vote(name, &ballot).unwrap_err().code, Code::VoteRefused);
    }
}

#[test]
fn an_interrupted_seeding_is_archived_before_the_vote() {
    let w = three();
    let east = site("east");
    let ballot = w.ballot(&east, Uid(7), Epoch(2));
    let digest = Some(w.spec.digest(&w.key));
    let (record_missing, foreign_data) = (false, false);
    let voter = Voter { site: &east, digest, record_missing, foreign_data, unarchived_seed: true };
    assert_eq!(vote(w.record(&east), &ballot, voter).unwrap_err().code, Code::VoteRefused);
}

#[test]
fn the_distance_is_measured_before_and_written_down_with_the_ballot() {
    let three = serde_json::json!({"clusters": [{"name": "a"}, {"name": "b"}, {"name": "c"}]});
    let mut world = World { measuring: true, ..World::new(three) };
    let (a, b, c) = (site("a"), site("b"), site("c"));
    let wait = |far: &SiteName| BallotMove::Wait(Reason::new(Code::MeasuringDistance).site(far));
    assert_eq!(world.next(&a), wait(&b));
    world.links = vec![(a.clone(), b.clone(), 12), (c.clone(), a.clone(), 90)];
    assert_eq!(world.next(&a), wait(&c), "b and c have not measured each other");
    // The wait is limited; after it the known distances count.
    world.measuring = false;
    assert!(matches!(world.next(&a), BallotMove::Mint { .. }));
    assert_eq!(world.ballot(&a, Uid(7), Epoch(1)).timing, Some(Timing::from_rtt_us(90_000)));
    world.measuring = true;
    world.links.push((b, c, 110));
    assert!(matches!(world.next(&a), BallotMove::Mint { .. }));
    let ballot = world.ballot(&a, Uid(7), Epoch(1));
    assert_eq!(ballot.timing, Some(Timing { rtt_ms: 110, heartbeat_ms: 150, election_ms: 2_500 }));
    // Every site uses the timers of the ballot, before the bootstrap and after it.
    let voted = world.vote(&a, &ballot).unwrap();
    assert_eq!(voted.timing(), ballot.timing);
    let seeded = SEEDED;
    assert_eq!(learn(&voted, seeded).timing(), ballot.timing);
    assert_eq!(learn(&voted, seeded).summary().timing, ballot.timing);
}

#[test]
fn the_distance_to_a_standby_does_not_count_and_that_to_an_earlier_seed_does() {
    let mut w =
        World::new(serde_json::json!({"clusters": [{"name": "a"}, {"name": "far", "role": "Standby"}]}));
    let (a, old) = (site("a"), site("old"));
    w.links = vec![(a.clone(), site("far"), 150), (a.clone(), old.clone(), 40)];
    let rtt_ms = |w: &World| w.ballot(&a, Uid(7), Epoch(1)).timing.unwrap().rtt_ms;
    assert_eq!(rtt_ms(&w), 0);
    w.records[0].1.seeds.insert(old);
    assert_eq!(rtt_ms(&w), 40);
}

/// West was promoted with this epoch.
fn superseded(epoch: u64) -> crate::federation::standby::Superseded {
    use crate::federation::standby::{Promotion, Superseded};
    let promotion = Promotion {
        site: site("west"),
        epoch: Epoch(epoch),
        revision: crate::id::Revision(1),
        lost: Vec::new(),
    };
    Superseded { promotion, saved: true }
}

#[test]
fn a_superseded_site_joins_the_new_etcd_once_its_members_are_fenced() {
    let (mut w, east) = (three(), site("east"));
    let old = learn(&bootstrapped(&w, 7), SEEDED);
    let seeded = Seeded { epoch: Epoch(2), ..SEEDED };
    w.put(&site("west"), Record { epoch: Epoch(2), seeded: Some(seeded), ..old.clone() });
    let planned = crate::node::planned(&old, &w.layout.seed, IncarnationId(1), false);
    let incarnations = vec![Incarnation { state: IncarnationState::Voter, ..planned }];
    w.put(&east, Record { superseded: Some(superseded(2).into()), incarnations, ..old.clone() });
    assert_eq!(w.next(&east), BallotMove::Fence);
    w.put(&east, Record { superseded: Some(superseded(2).into()), ..old });
    assert!(matches!(w.next(&east), BallotMove::Join(joining) if joining.seeded == seeded));
}

#[test]
fn who_wrote_timers_waits_for_no_measurement() {
    let etcd = serde_json::json!({"heartbeatMs": 100, "electionMs": 1000});
    let spec = serde_json::json!({"clusters": [{"name": "a"}, {"name": "b"}, {"name": "c"}], "etcd": etcd});
    let world = World { measuring: true, ..World::new(spec) };
    assert!(matches!(world.next(&site("a")), BallotMove::Mint { .. }));
}

#[test]
fn a_vote_needs_a_record_the_same_spec_and_a_new_epoch() {
    let mut w = three();
    let (east, west) = (site("east"), site("west"));
    let ballot = w.ballot(&east, Uid(7), Epoch(1));
    let digest = Some(w.spec.digest(&w.key));
    let good =
        Voter { site: &west, digest, record_missing: false, foreign_data: false, unarchived_seed: false };
    let verdict =
        |w: &World, voter| vote(w.record(&west), &ballot, voter).map(drop).map_err(|reason| reason.code);
    assert_eq!(verdict(&w, good), Ok(()));
    assert_eq!(verdict(&w, Voter { record_missing: true, ..good }), Err(Code::NoRecord));
    assert_eq!(verdict(&w, Voter { digest: Some(Digest([9; 32])), ..good }), Err(Code::SpecMismatch));
    // It has joined in that epoch without a vote.
    w.put(&west, Record { uid: Some(Uid(7)), epoch: Epoch(1), ..Record::new(w.key.clone()) });
    assert_eq!(verdict(&w, good), Err(Code::WrongEpoch));
}

#[test]
fn who_holds_another_spec_or_another_uid_does_not_agree() {
    let mut w = three();
    let (east, west) = (site("east"), site("west"));
    let agreed = |w: &World, digest| {
        let (observations, me, record) = (w.observed(), &east, w.record(&east));
        let (spec, layout, measuring) = (&w.spec, &w.layout, false);
        let situation =
            Situation { me, spec, digest, layout, record, observations: &observations, measuring };
        agrees(situation, &west).map_err(|reason| reason.code)
    };
    let digest = w.spec.digest(&w.key);
    assert_eq!([agreed(&w, digest), agreed(&w, Digest([9; 32]))], [Ok(()), Err(Code::SpecMismatch)]);
    for (name, uid) in [(&east, 7), (&west, 8)] {
        w.put(name, Record { uid: Some(Uid(uid)), ..Record::new(w.key.clone()) });
    }
    assert_eq!(agreed(&w, digest), Err(Code::BallotConflict));
}

#[test]
fn a_ballot_counts_as_long_as_the_spec_is_the_same() {
    let mut w = three();
    let east = site("east");
    let ballot = w.ballot(&east, Uid(7), Epoch(1));
    let mine = w.vote(&east, &ballot).unwrap();
    w.put(&east, mine.clone());
    let same = |ballot: &Ballot| w.ask(&east, &w.observed(), |s| current(s, ballot, &s.voting_sites()));
    assert!(same(&ballot));
    let ballot = ballot.as_ref().clone();
    let others = [
        Ballot { spec_digest: Digest([9; 32]), ..ballot.clone() },
        Ballot { sites: vec![east.clone()], ..ballot.clone() },
        Ballot { skipped: vec![site("south")], ..ballot },
    ];
    assert!(!others.iter().any(same));
    // A ballot that does not match is replaced by another one, under the same uid.
    w.put(&east, Record { vote: Some(Arc::new(others[0].clone())), ..mine });
    assert_eq!(w.next(&east), BallotMove::Mint { uid: Some(Uid(7)), epoch: Epoch(2) });
}

#[test]
fn the_coordinator_takes_over_the_one_uid_that_a_site_is_bound_to() {
    let mut w = three();
    let (east, north, west) = (site("east"), site("north"), site("west"));
    let bound = |w: &World, uid| Record { uid: Some(Uid(uid)), ..Record::new(w.key.clone()) };
    w.put(&north, bound(&w, 7));
    assert_eq!(w.next(&east), BallotMove::Mint { uid: Some(Uid(7)), epoch: Epoch(1) });
    w.put(&west, bound(&w, 8));
    let BallotMove::Wait(reason) = w.next(&east) else { panic!("two uids") };
    assert_eq!((reason.code, reason.site), (Code::BallotConflict, Some(west.clone())));
    let mut observations = w.observed();
    for (_, received) in &mut observations {
        received.age_ms = REACHABLE_MS;
    }
    let silent = w.ask(&east, &observations, |s| agrees(s, &west)).unwrap_err();
    assert_eq!(silent.code, Code::WaitingForClusters);
}

#[test]
fn a_higher_epoch_keeps_only_what_outlives_a_cluster() {
    use crate::intent::crossings::intent;
    use crate::intent::{HeldIntent, IntentKind, LastChange, Operation, OperationKind};
    use IncarnationState::{Lost, Removed, Voter};
    const PROMOTE: IntentKind = IntentKind::Change(Promote { member: MemberId(3) });
    let w = three();
    let (east, north) = (site("east"), site("north"));
    let ballot = w.ballot(&east, Uid(7), Epoch(3));
    let seeded = Seeded { epoch: Epoch(2), cluster: ClusterId(1), member: MemberId(2) };
    let kept = Record {
        uid: Some(Uid(7)),
        epoch: Epoch(3),
        removed: [MemberId(9)].into(),
        seeds: [north.clone()].into(),
        former: [north].into(),
        ..Record::new(w.key.clone())
    };
    let slot = Slot { site: east, ordinal: 0, zone: default_zone() };
    let incarnation = |epoch, state| {
        let planned = crate::node::planned(&kept, &slot, IncarnationId(1), false);
        crate::federation::member::Incarnation { epoch: Epoch(epoch), state, ..planned }
    };
    let full = Record {
        epoch: Epoch(2),
        vote: Some(Arc::clone(&ballot)),
        seeded: Some(seeded),
        intent: Some(Arc::new(HeldIntent::new(
            intent(1, 1, PROMOTE, "east", OperationKind::ScaleUp),
            crate::intent::IntentState::Open,
            true,
        ))),
        changed: Some(Arc::new(LastChange {
            kind: PROMOTE,
            operation: Operation { kind: OperationKind::ScaleUp, source: None, new: None },
        })),
        effective: learn(
            &Record { vote: Some(Arc::clone(&ballot)), epoch: Epoch(2), ..kept.clone() },
            seeded,
        )
        .effective,
        retired: Some(Generation(1)),
        deleted: true,
        voters: Some(4),
        lapsed: Some(Epoch(2)),
        superseded: Some(superseded(2).into()),
        served: Some(Box::new(crate::served::Served {
            options: crate::federation::member::EtcdOptions::default(),
            rejected: None,
        })),
        hibernated: Some(Box::new(crate::federation::hibernation::Hibernated {
            since_s: 1,
            ends: Vec::new(),
            seal: None,
        })),
        incarnations: vec![incarnation(2, Voter), incarnation(2, Lost), incarnation(3, Voter)],
        ..kept.clone()
    };
    assert!(full.effective.is_some());
    let incarnations = vec![incarnation(2, Removed), incarnation(2, Lost), incarnation(3, Voter)];
    assert_eq!(risen(&full, Uid(7), Epoch(3)), Record { incarnations, served: full.served.clone(), ..kept });
    let unstarted = Record { seeded: None, ..full };
    assert_eq!(risen(&unstarted, Uid(7), Epoch(3)).served, None, "the spec may have been corrected");
}

#[test]
fn backups_do_not_count_while_a_site_has_their_etcd() {
    let (w, east) = (three(), site("east"));
    let mut observations = w.observed();
    let sites: Vec<SiteName> = w.spec.sites().cloned().collect();
    let permitted = |observations: &[(SiteName, AgedObservation)]| {
        w.ask(&east, observations, |s| beside_backups(s, &sites)).is_ok()
    };
    let reading = crate::backup::Copies { audited: Some(0), ..Default::default() };
    Arc::make_mut(&mut observations[1].1.observation).backup = Some(reading);
    assert!(!permitted(&observations));
    let seeded = Seeded { epoch: Epoch(1), cluster: ClusterId(1), member: MemberId(2) };
    Arc::make_mut(&mut Arc::make_mut(&mut observations[2].1.observation).record).seeded = Some(seeded);
    assert!(permitted(&observations));
}
