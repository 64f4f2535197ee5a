use std::sync::Arc;

use super::*;
use crate::backup::{MissingKey, Staged, StagedData};
use crate::ballot::{self, Voter};
use crate::federation::layout::Layout;
use crate::federation::member::{Left, Process};
use crate::federation::observed::{
    AgedObservation, LeaderClaim, ListedMember, LocalMember, MemberList, RecordSummary, Seeded,
    SiteObservation,
};
use crate::id::{
    ClusterId, Digest, Epoch, FederationKey, Generation, IncarnationId, Index, MemberId, PeerUrl, Revision,
    Term, Uid,
};
use crate::intent::record::Activated;

const SITES: [&str; 3] = ["east", "north", "west"];
const CONFIRM: &str = "00000000-0000-0000-0000-000000000007/2";

/// Three sites of which west alone has its member and its backups.
struct World {
    spec: Arc<Spec>,
    digest: Digest,
    layout: Layout,
    records: Vec<Record>,
    observations: Vec<SiteObservation>,
    /// The site whose observation is just too old.
    silent: &'static str,
}

fn spec(more: &serde_json::Value) -> Arc<Spec> {
    let mut spec = serde_json::json!({"clusters": SITES.map(|name| serde_json::json!({"name": name}))});
    spec.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    Arc::new(serde_json::from_value(spec).unwrap())
}

fn restore(mode: &str, confirm: &str) -> serde_json::Value {
    serde_json::json!({"restore": {"mode": mode, "confirm": confirm}})
}

fn key() -> FederationKey {
    serde_json::from_str(r#"{"namespace": "etcd", "name": "main"}"#).unwrap()
}

impl World {
    fn new(confirm: &str) -> Self {
        Self::with("Snapshot", confirm)
    }

    fn with(mode: &str, confirm: &str) -> Self {
        let spec = spec(&restore(mode, confirm));
        let layout = spec.layout().unwrap();
        let mut w = Self {
            digest: spec.digest(&key()),
            spec,
            layout,
            silent: "",
            records: SITES.map(|_| Record::new(key())).into(),
            observations: SITES.map(|name| SiteObservation::empty(SiteName::new(name).unwrap())).into(),
        };
        let slot = w.layout.slots[2].clone();
        let old = self::spec(&serde_json::json!({}));
        let west = &mut w.records[2];
        (west.uid, west.epoch) = (Some(Uid(7)), Epoch(1));
        west.seeded = Some(Seeded { epoch: Epoch(1), cluster: ClusterId(1), member: MemberId(1) });
        let (generation, digest, timing) = (Generation(3), Digest([1; 32]), None);
        west.effective = Some(Arc::new(Activated { generation, digest, spec: old, timing }));
        west.incarnations.push(Incarnation {
            state: IncarnationState::Voter,
            member: Some(MemberId(3)),
            ..crate::node::planned(west, &slot, IncarnationId(3), false)
        });
        w.observations[2].members.push(LocalMember {
            slot,
            incarnation: IncarnationId(3),
            state: IncarnationState::Voter,
            member: Some(MemberId(3)),
            peer_url: PeerUrl("https://main-west-0.west:2380".into()),
            process: Process::Running,
            options: None,
            moves_to: None,
            restart: false,
            admitted: false,
            volume: None,
            status: None,
            certificates_good: true,
            health: None,
            stuck: false,
        });
        let (epoch, chain, full, last) = (Epoch(1), Some("c".into()), Revision(10), Revision(20));
        w.observations[2].backup =
            Some(Copies { epoch, chain, full, last, verified: true, ..Copies::default() });
        w
    }

    fn observed(&self) -> Vec<(SiteName, AgedObservation)> {
        let one = |(record, seen): (&Record, &SiteObservation)| {
            let record = Arc::new(RecordSummary { ..record.summary() });
            let observation = Arc::new(SiteObservation { spec: Some(self.digest), record, ..seen.clone() });
            (
                seen.site.clone(),
                AgedObservation {
                    observation,
                    age_ms: if seen.site.as_str() == self.silent { REACHABLE_MS } else { 0 },
                },
            )
        };
        self.records.iter().zip(&self.observations).map(one).collect()
    }

    fn at<T>(&self, site: usize, ask: impl FnOnce(Situation<'_>) -> T) -> T {
        let (observations, me) = (self.observed(), SiteName::new(SITES[site]).unwrap());
        let Self { spec, digest, layout, records, .. } = self;
        ask(Situation {
            me: &me,
            spec,
            digest: *digest,
            layout,
            record: &records[site],
            observations: &observations,
            measuring: false,
        })
    }

    fn next(&self, site: usize) -> BallotMove {
        self.at(site, ballot::next)
    }

    fn refused(&self, site: usize) -> Code {
        match self.next(site) {
            BallotMove::Wait(reason) => reason.code,
            other => panic!("{other:?}"),
        }
    }

    fn vote(&self, site: usize, ballot: &Arc<Ballot>) -> Result<Record, Reason> {
        let me = SiteName::new(SITES[site]).unwrap();
        let digest = Some(self.digest);
        let voter =
            Voter { site: &me, digest, record_missing: false, foreign_data: false, unarchived_seed: false };
        ballot::vote(&self.records[site], ballot, voter)
    }

    /// Every site has prepared data that end at this revision.
    fn stage(&mut self, revision: i64) {
        let data = StagedData { reach: (Epoch(1), Revision(revision)), ..StagedData::default() };
        for site in &mut self.observations {
            site.backup.get_or_insert_default().staged =
                Some(Box::new(Staged { spec: self.digest, result: Ok(data.clone()), unfit: None }));
        }
    }

    fn archive(&mut self) {
        for incarnation in &mut self.records[2].incarnations {
            (incarnation.state, incarnation.archived) = (IncarnationState::Removed, true);
        }
        self.observations[2].members.clear();
    }
}

#[test]
fn one_seed_begins_with_the_backup_after_the_last_member_is_fenced() {
    let mut w = World::new(CONFIRM);
    // East, the coordinator, has no members left; its ballot is refused as long as west's member may run.
    let mint = BallotMove::Mint { uid: Some(Uid(7)), epoch: Epoch(2) };
    assert_eq!(w.next(0), mint);
    let ballot = Arc::new(w.at(0, |s| ballot::mint(s, Uid(7), Epoch(2))));
    let source = Source::Snapshot { chain: "c".into(), revision: Revision(20) };
    assert_eq!((ballot.restore.as_ref(), &ballot.seed), (Some(&source), &w.layout.slots[2]));
    assert_eq!(w.vote(2, &ballot).unwrap_err().code, Code::VoteRefused);
    assert_eq!(w.refused(1), Code::WaitingForClusters, "only the coordinator mints");
    w.records[0] = w.vote(0, &ballot).unwrap();
    assert_eq!(w.next(2), BallotMove::Fence);
    w.archive();
    for site in 0..3 {
        w.records[site] = w.vote(site, &ballot).unwrap();
    }
    assert_eq!(w.records[2].effective, None, "the old spec is over");
    assert_eq!(w.next(2), BallotMove::Seed(Arc::clone(&ballot)));
    assert!(matches!(w.next(0), BallotMove::Wait(_)));
    let seeded = Seeded { epoch: Epoch(2), cluster: ClusterId(9), member: MemberId(9) };
    w.records[2] = ballot::learn(&w.records[2], seeded);
    assert_eq!(w.next(0), BallotMove::Learn(seeded));
    assert_eq!(w.next(2), BallotMove::Done, "the line in the file does nothing any more");
}

#[test]
fn nothing_is_fenced_while_nothing_is_lost_or_nothing_could_be_restored() {
    let mut w = World::new(CONFIRM);
    let member = w.observations[2].members[0].clone();
    w.observations[1].members.push(member.clone());
    assert_eq!(w.refused(2), Code::MembersSurvive);
    assert!(matches!(w.next(0), BallotMove::Mint { .. }), "a site without data leaves that to the others");
    for (learner, next) in [
        (false, BallotMove::Wait(Reason::new(Code::MembersSurvive).numbers(2, 2))),
        (true, BallotMove::Fence),
    ] {
        let status = Some(crate::federation::observed::Status { learner, ..Default::default() });
        w.observations[1].members =
            vec![LocalMember { state: IncarnationState::Started, status, ..member.clone() }];
        assert_eq!(w.next(2), next);
    }
    assert!(!fenced(&Record { seeded: None, ..w.records[2].clone() }), "only a seed may be unrecorded");

    let claim = LeaderClaim {
        member: MemberId(3),
        term: Term(2),
        commit: Index(1),
        list: MemberList::new(Vec::new()),
        checks: Vec::new(),
    };
    w.observations[2].leader = Some(claim);
    assert_eq!(w.refused(2), Code::StillQuorate);
    (w.observations[1].leader, w.silent) = (w.observations[2].leader.take(), "north");
    let spec = std::mem::replace(
        &mut w.spec,
        spec(
            &serde_json::json!({"restore": {"mode": "Snapshot", "confirm": CONFIRM, "lostSites": ["north"]}}),
        ),
    );
    assert_eq!(w.next(2), BallotMove::Fence, "the last claim of a lost site is no quorum");
    (w.spec, w.observations[1].leader, w.silent) = (spec, None, "");

    let backup = w.observations[2].backup.take();
    assert_eq!(w.refused(2), Code::BackupMissing);
    w.observations[2].backup = backup;
    assert_eq!(w.next(2), BallotMove::Fence);

    (w.records[1].uid, w.records[1].epoch) = (Some(Uid(7)), Epoch(3));
    assert_eq!(w.refused(2), Code::WrongEpoch, "somebody has begun anew once more");

    assert_eq!(World::new("00000000-0000-0000-0000-000000000008/2").refused(2), Code::RestoreOther);
    assert_eq!(
        World::new("00000000-0000-0000-0000-000000000007/1").next(2),
        BallotMove::Done,
        "an old epoch"
    );
}

#[test]
fn the_newest_backup_of_a_reachable_site_is_restored() {
    let chosen = |revisions: [u64; 3], silent| {
        let mut w = World { silent, ..World::new(CONFIRM) };
        let west = w.observations[2].backup.clone().unwrap();
        for (site, last) in w.observations.iter_mut().zip(revisions) {
            site.backup = Some(Copies { last: Revision(last.cast_signed()), ..west.clone() });
        }
        w.at(0, snapshot).unwrap().0.site.to_string()
    };
    assert_eq!(
        [chosen([20, 30, 25], ""), chosen([30, 30, 25], ""), chosen([20, 30, 25], "north")],
        ["north", "east", "west"]
    );
}

#[test]
fn no_backup_is_restored_that_ends_before_the_confirmed_revision() {
    let refusal = |least| {
        let mut w = World::new(CONFIRM);
        Arc::make_mut(&mut w.spec).restore.as_mut().unwrap().min_revision = Some(least);
        w.at(0, snapshot).err().map(|reason| reason.code)
    };
    assert_eq!([20, 21].map(refusal), [None, Some(Code::PromotionLapsed)]);
}

#[test]
fn a_restore_has_begun_only_under_its_uid_and_in_its_epoch() {
    for (uid, epoch, joins) in [(7, 2, true), (7, 1, false), (8, 2, false)] {
        let mut w = World::new(CONFIRM);
        let effective = Activated { digest: w.digest, ..w.records[2].effective.as_deref().unwrap().clone() };
        let seeded = Some(Seeded { epoch: Epoch(epoch), cluster: ClusterId(9), member: MemberId(9) });
        w.records[0] = Record {
            uid: Some(Uid(uid)),
            seeded,
            effective: Some(Arc::new(effective)),
            ..Record::new(key())
        };
        assert_eq!(w.at(2, |s| begun(s, s.spec.restore.as_ref().unwrap())).is_some(), joins);
    }
}

#[test]
fn a_cluster_that_serves_conflicts_with_a_newer_epoch_of_its_own_federation() {
    let mut view =
        crate::membership::scenario::Story::read("wish east west\nmember 1 east leader\nother west 3 d")
            .view();
    assert_eq!(conflict(&view).map(|reason| reason.code), Some(Code::EpochConflict));
    let west = Arc::make_mut(view.sites[1].observation.as_mut().unwrap());
    Arc::make_mut(&mut west.record).uid = Some(Uid(8));
    assert_eq!(conflict(&view), None);
}

#[test]
fn of_what_members_have_left_the_most_recent_log_counts() {
    let mut w = World::with("Survivors", CONFIRM);
    w.observations[2].backup = None;
    assert_eq!(w.refused(0), Code::WaitingForClusters, "west may have more than everybody else");
    assert_eq!(w.next(2), BallotMove::Fence);
    w.archive();
    for site in &mut w.observations {
        site.left = Some(Vec::new());
    }
    assert_eq!(w.refused(0), Code::NothingSurvives);
    w.silent = "west";
    assert_eq!(w.at(0, survivor).unwrap_err().code, Code::WaitingForClusters);
    w.silent = "";
    let left = |slot: &Slot, epoch, term, index| Left {
        slot: slot.clone(),
        member: MemberId(3),
        epoch: Epoch(epoch),
        end: (Term(term), Index(index)),
        folder: "removed-3".into(),
    };
    let slots = w.layout.slots.clone();
    // A longer log of a lower term has entries that were never committed.
    w.observations[1].left = Some(vec![left(&slots[1], 1, 4, 900)]);
    w.observations[2].left = Some(vec![left(&slots[2], 1, 5, 800), left(&slots[2], 0, 9, 990)]);
    let ballot = w.at(0, |s| ballot::mint(s, Uid(7), Epoch(2)));
    assert_eq!(ballot.restore, Some(Source::Survivor(left(&slots[2], 1, 5, 800))));
    assert_eq!(ballot.seed, slots[2]);
    assert!(w.vote(2, &Arc::new(ballot)).is_ok());

    let renumbered = Slot { ordinal: 1, ..slots[2].clone() };
    w.observations[2].left = Some(vec![left(&renumbered, 1, 6, 1)]);
    assert_eq!(w.at(0, survivor).unwrap().0, renumbered);
    let elsewhere = Slot { zone: crate::id::ZoneName::new("other").unwrap(), ..slots[2].clone() };
    w.observations[2].left = Some(vec![left(&elsewhere, 1, 6, 1)]);
    assert_eq!(w.refused(0), Code::SurvivorLeftOut);
}

#[test]
fn data_that_are_given_up_need_no_backup() {
    let mut w = World::with("Empty", CONFIRM);
    w.observations[2].backup = None;
    assert_eq!(w.next(2), BallotMove::Fence);
    w.archive();
    let ballot = w.at(0, |s| ballot::mint(s, Uid(7), Epoch(2)));
    assert_eq!((&ballot.restore, &ballot.seed), (&Some(Source::Empty), &w.layout.seed));
    assert!(w.vote(2, &Arc::new(ballot)).is_ok());
}

#[test]
fn a_site_that_is_left_out_must_be_named_lost() {
    let mut w = World::new(CONFIRM);
    let four =
        spec(&serde_json::json!({"clusters": [{"name": "south"}, {"name": "west"}, {"name": "east"}]}));
    let old = w.records[2].effective.take().unwrap();
    w.records[2].effective = Some(Arc::new(Activated { spec: four, ..old.as_ref().clone() }));
    assert_eq!(w.refused(2), Code::WaitingForClusters, "south may serve the old cluster");
    w.archive();
    let ballot = Arc::new(w.at(0, |s| ballot::mint(s, Uid(7), Epoch(2))));
    let refused = w.vote(2, &ballot).unwrap_err();
    assert_eq!(refused.site.unwrap().as_str(), "south", "east knew nothing of it, west does");
    let excused = Ballot { skipped: vec![SiteName::new("south").unwrap()], ..ballot.as_ref().clone() };
    assert!(w.vote(2, &Arc::new(excused)).is_ok());
}

#[test]
fn what_was_to_be_restored_never_begins_empty() {
    let mut w = World::new(CONFIRM);
    w.archive();
    let ballot = Arc::new(w.at(0, |s| ballot::mint(s, Uid(7), Epoch(2))));
    w.records[2] = w.vote(2, &ballot).unwrap();
    let empty = Arc::new(Ballot { epoch: Epoch(3), restore: None, ..ballot.as_ref().clone() });
    for site in [0, 2] {
        assert_eq!(w.vote(site, &empty).unwrap_err().code, Code::RestoreUnfinished);
    }
}

#[test]
fn a_site_that_was_away_binds_to_the_restored_cluster_once_its_own_past_is_over() {
    let mut w = World::new(CONFIRM);
    let seeded = Seeded { epoch: Epoch(2), cluster: ClusterId(9), member: MemberId(9) };
    for site in 0..2 {
        let (generation, timing) = (Generation(1), None);
        let effective = Activated { generation, digest: w.digest, spec: Arc::clone(&w.spec), timing };
        let record = &mut w.records[site];
        (record.uid, record.epoch, record.seeded) = (Some(Uid(7)), Epoch(2), Some(seeded));
        record.effective = Some(Arc::new(effective));
    }
    assert_eq!(w.next(2), BallotMove::Fence);
    w.archive();
    let BallotMove::Join(joining) = w.next(2) else { panic!("it must join") };
    w.records[2] = ballot::join(&w.records[2], joining, w.digest, &w.spec);
    assert_eq!((w.records[2].epoch, w.next(2)), (Epoch(2), BallotMove::Done));
}

/// Its disk was lost after the restore, and the spec still requests that restore.
#[test]
fn a_site_that_remembers_nothing_needs_the_list_of_a_leader() {
    let mut w = World::new(CONFIRM);
    let seeded = Seeded { epoch: Epoch(2), cluster: ClusterId(9), member: MemberId(9) };
    let (generation, timing) = (Generation(1), None);
    let effective = Activated { generation, digest: w.digest, spec: Arc::clone(&w.spec), timing };
    let record = &mut w.records[0];
    (record.uid, record.epoch, record.seeded) = (Some(Uid(7)), Epoch(2), Some(seeded));
    record.effective = Some(Arc::new(effective));
    assert_eq!(w.refused(1), Code::WaitingForClusters);
    let claim = |url: &str| LeaderClaim {
        member: MemberId(9),
        term: Term(2),
        commit: Index(1),
        list: MemberList::new(vec![ListedMember {
            id: MemberId(9),
            name: "named".into(),
            peer_url: PeerUrl(url.into()),
            learner: false,
        }]),
        checks: Vec::new(),
    };
    w.observations[0].leader = Some(claim("https://main-north-0.north:2380"));
    assert_eq!(w.refused(1), Code::WaitingForClusters, "its member is in the list");
    w.observations[0].leader = Some(claim("https://main-east-0.east:2380"));
    assert!(matches!(w.next(1), BallotMove::Join(_)));
}

#[test]
fn slots_that_were_given_up_are_not_waited_for() {
    let mut w = World::with("Survivors", CONFIRM);
    w.archive();
    let record = &mut w.records[2];
    let slot = record.incarnations[0].slot.clone();
    let (member, epoch, end) = (MemberId(3), Epoch(1), (Term(2), Index(9)));
    let left = Left { slot: slot.clone(), member, epoch, end, folder: "removed-3".into() };
    let report = MemberReport { process: Process::Fenced, left: Some(left), ..MemberReport::unknown(slot) };
    // The site once had a second member, which was removed in this epoch or belongs to an earlier one.
    for (epoch, member, removed) in [(Epoch(1), MemberId(4), true), (Epoch(0), MemberId(5), false)] {
        let before = record.incarnations[0].clone();
        let slot = Slot { ordinal: 1, ..before.slot.clone() };
        record.incarnations.push(Incarnation { slot, epoch, member: Some(member), ..before });
        record.removed.extend(removed.then_some(member));
    }
    let (third, reports) = (Slot { ordinal: 2, ..report.slot.clone() }, [report.clone()]);
    record.incarnations.push(crate::node::planned(record, &third, IncarnationId(9), false));
    assert_eq!(left_of(record, &reports), Some(vec![MemberId(3)]));
    assert_eq!(super::left(record, &[third], &reports), None, "a slot that is wanted gets a supervisor");
    let silent = MemberReport { process: Process::Unknown, ..report.clone() };
    assert_eq!(left_of(record, &[silent]), None, "it may have more");
    assert_eq!(left_of(record, &[]), None);
    record.removed.insert(member);
    assert_eq!(left_of(record, &reports), Some(Vec::new()), "it lacks what was written after its removal");
    record.removed.clear();
    assert_eq!(left_of(record, &[report]), None, "a member that was lost with its site's other one");
}

#[test]
fn a_vote_does_not_hide_the_members_that_were_stopped_for_it() {
    let mut w = World::new(CONFIRM);
    w.archive();
    let old =
        Incarnation { epoch: Epoch(0), member: Some(MemberId(5)), ..w.records[2].incarnations[0].clone() };
    w.records[2].incarnations.push(old);
    let ballot = Arc::new(w.at(0, |s| ballot::mint(s, Uid(7), Epoch(2))));
    let voted = w.vote(2, &ballot).unwrap();
    let counted = |record: &Record| -> Vec<bool> {
        record.incarnations.iter().map(|i| may_have_left_data(record, i)).collect()
    };
    assert_eq!(counted(&voted), [true, false]);
    assert_eq!(left_of(&voted, &[]), None, "its supervisor is waited for");
    let empty = Arc::new(Ballot { restore: None, ..Ballot::clone(&ballot) });
    for vote in [None, Some(empty)] {
        assert_eq!(counted(&Record { vote, ..voted.clone() }), [false, false]);
    }
    // Neither a seed nor a member that was never added proves a later etcd.
    for (seed, member) in [(true, Some(MemberId(6))), (false, None)] {
        let mut again = Record { epoch: Epoch(3), ..voted.clone() };
        again.incarnations.push(Incarnation {
            epoch: Epoch(2),
            seed,
            member,
            ..voted.incarnations[0].clone()
        });
        assert_eq!(counted(&again), [true, false, seed]);
    }
    let seeded = Seeded { epoch: Epoch(2), cluster: ClusterId(2), member: MemberId(9) };
    assert_eq!(counted(&ballot::learn(&voted, seeded)), [false, false]);
}

fn left_of(record: &Record, reports: &[MemberReport]) -> Option<Vec<MemberId>> {
    Some(left(record, &[], reports)?.into_iter().map(|left| left.member).collect())
}

#[test]
fn a_restore_whose_spec_has_changed_begins_again_only_with_its_source() {
    let mut w = World::new(CONFIRM);
    w.archive();
    let ballot = Arc::new(w.at(0, |s| ballot::mint(s, Uid(7), Epoch(2))));
    for site in 0..3 {
        w.records[site] = w.vote(site, &ballot).unwrap();
    }
    w.digest = Digest([9; 32]);
    assert_eq!(w.next(0), BallotMove::Mint { uid: Some(Uid(7)), epoch: Epoch(3) });
    w.observations[2].backup = None;
    assert_eq!(w.refused(0), Code::RestoreOutdated);
}

#[test]
fn a_restore_waits_until_each_site_has_read_its_backups() {
    let waits = |gathered, recorded: bool| {
        let mut w = World::new(CONFIRM);
        let copies = w.observations[2].backup.as_mut().unwrap();
        (copies.audited, copies.gathered) = (Some(0), Epoch(gathered));
        if !recorded {
            w.records[2] = Record::new(key());
        }
        matches!(w.next(0), BallotMove::Wait(_))
    };
    assert_eq!([1, 2, 3].map(|gathered| waits(gathered, true)), [true, false, false]);
    assert!(waits(2, false), "without any record the backups of earlier epochs have to be known too");
}

#[test]
fn only_a_promotion_that_may_have_happened_in_a_replacement_is_a_voter_more() {
    use crate::federation::change::Change::Remove;
    let voters = |change, operation, state| {
        let mut w = World::new(CONFIRM);
        let intent = crate::intent::crossings::intent(1, 1, IntentKind::Change(change), "west", operation);
        w.records[2].intent = Some(Arc::new(HeldIntent::new(intent, state, true)));
        last_voters(&w.records[2], 3)
    };
    let (member, replaces) = (MemberId(4), OperationKind::ReplaceLive);
    assert_eq!(voters(Promote { member }, replaces, IntentState::Open), 4);
    assert_eq!(voters(Promote { member }, replaces, IntentState::Void), 3);
    assert_eq!(voters(Promote { member }, OperationKind::ScaleUp, IntentState::Open), 3);
    assert_eq!(voters(Remove { member, learner: false }, replaces, IntentState::Open), 3);
}

#[test]
fn a_copy_of_another_etcd_is_never_restored_and_a_rejected_one_last() {
    let chosen = |uid, rejected| {
        let mut w = World::new(CONFIRM);
        let west = w.observations[2].backup.clone().unwrap();
        w.observations[0].backup = Some(Copies { uid: Some(Uid(uid)), rejected, ..west });
        w.at(0, snapshot).unwrap().0.site.to_string()
    };
    assert_eq!([chosen(7, false), chosen(8, false), chosen(7, true)], ["east", "west", "west"]);
}

#[test]
fn a_rollback_starts_with_the_staged_revision_once_the_old_etcd_has_stopped() {
    let mut w = World::new(CONFIRM);
    w.spec = spec(&serde_json::json!({"restore": {"mode": "Snapshot", "confirm": CONFIRM, "revision": 15}}));
    w.stage(15);
    let source = Source::Snapshot { chain: staging::FILE.into(), revision: Revision(15) };
    assert_eq!(w.at(0, snapshot).unwrap().1, source, "although the newest backup reaches further");
    let list = MemberList::new(Vec::new());
    w.observations[2].leader =
        Some(LeaderClaim { member: MemberId(3), term: Term(2), commit: Index(1), list, checks: Vec::new() });
    assert_eq!(w.next(2), BallotMove::SaveAndFence);
    assert_eq!(w.refused(0), Code::WaitingForClusters, "east has no member left, and west's still leads");
}

#[test]
fn an_encrypted_backup_is_restored_only_from_staged_data_that_reach_as_far() {
    let mut w = World::new(CONFIRM);
    let mut more = restore("Snapshot", CONFIRM);
    more["backup"] = serde_json::json!({"encryption": {"recipients": ["age1example"]}});
    w.spec = spec(&more);
    w.stage(19);
    assert_eq!(w.at(0, snapshot).unwrap_err().code, Code::BackupAuditing);
    w.stage(20);
    let source = Source::Snapshot { chain: staging::FILE.into(), revision: Revision(20) };
    assert_eq!(w.at(0, snapshot).unwrap().1, source);
}

#[test]
fn a_missing_key_refuses_a_restore_only_if_the_newest_backup_needs_it() {
    let refusal = |newest| {
        let mut w = World::new(CONFIRM);
        let key = MissingKey { text: "age1example".into(), newest, expected: true };
        w.observations[2].backup.as_mut().unwrap().missing_key = Some(Box::new(key));
        w.at(0, snapshot).err().map(|reason| reason.code)
    };
    assert_eq!([refusal(true), refusal(false)], [Some(Code::BackupKeyMissing), None]);
}

#[test]
fn no_site_votes_for_the_restore_of_another_uid_than_the_confirmed_one() {
    let w = World::new(CONFIRM);
    let ballot = Arc::new(w.at(0, |s| ballot::mint(s, Uid(8), Epoch(2))));
    assert_eq!(w.vote(1, &ballot).unwrap_err().code, Code::RestoreOther);
}
