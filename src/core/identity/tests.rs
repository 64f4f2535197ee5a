use super::*;
use crate::federation::member::EtcdOptions;
use crate::id::{ClusterId, Epoch, FederationKey, IncarnationId, Index, MemberId, PeerUrl, Slot, Term, Uid};
use crate::intent::record::Record;

const ONE: IncarnationId = IncarnationId(1);

fn mark(index: u64) -> Mark {
    Mark { term: Term(2), index: Index(index) }
}

/// A voter whose etcd has ended and may start again on its directory.
struct Volume {
    incarnation: Incarnation,
    outside: Option<OutsideMark>,
    dir: DirFacts,
    grant: Grant,
    fenced: bool,
    /// Whether `incarnation.json` and `desired.json` exist.
    files: (bool, bool),
}

impl Volume {
    fn new() -> Self {
        let federation: FederationKey =
            serde_json::from_str(r#"{"namespace": "etcd", "name": "main"}"#).unwrap();
        let slot: Slot = serde_json::from_str(r#"{"site": "east", "ordinal": 0, "zone": "a"}"#).unwrap();
        let planned = crate::node::planned(&Record::new(federation.clone()), &slot, ONE, false);
        let (cluster, member) = (ClusterId(1), MemberId(3));
        let peer_url = PeerUrl("https://main-east-0.east:2380".into());
        let grant = Grant {
            federation,
            uid: Uid(7),
            epoch: Epoch(1),
            slot,
            incarnation: ONE,
            kind: GrantKind::Resume,
            cluster: Some(cluster),
            member: Some(member),
            name: "main-east-0".into(),
            peer_url,
            initial_cluster: Vec::new(),
            mark: mark(5),
            settings: EtcdOptions { quota_bytes: 1, ..EtcdOptions::default() },
            restore: None,
        };
        let state = IncarnationState::Voter;
        Self {
            incarnation: Incarnation {
                state,
                cluster: Some(cluster),
                member: Some(member),
                mark: mark(5),
                ..planned
            },
            outside: Some(OutsideMark { incarnation: ONE, state, mark: mark(5) }),
            dir: DirFacts::Present { cluster, member, term: Term(2), index: Index(6) },
            grant,
            fenced: false,
            files: (true, true),
        }
    }

    /// Before its first start.
    fn unstarted(&mut self, state: IncarnationState, outside: IncarnationState) {
        (self.incarnation.state, self.incarnation.mark, self.grant.mark) =
            (state, Mark::default(), Mark::default());
        self.outside = Some(OutsideMark { incarnation: ONE, state: outside, mark: Mark::default() });
        (self.dir, self.grant.kind) = (DirFacts::Empty, GrantKind::Join);
    }

    fn verdict(change: impl FnOnce(&mut Self)) -> Start {
        let mut volume = Self::new();
        change(&mut volume);
        let Self { incarnation, outside, dir, grant, fenced, files } = &volume;
        let (incarnation, grant) = (files.0.then_some(incarnation), files.1.then_some(grant));
        decide(Evidence {
            incarnation,
            outside: outside.as_ref(),
            dir,
            grant,
            seen: Mark::default(),
            fenced: *fenced,
        })
    }

    fn start(change: impl FnOnce(&mut Self)) -> Result<Start, Code> {
        match Self::verdict(change) {
            Start::Await(reason) | Start::Refuse(reason) => Err(reason.code),
            start => Ok(start),
        }
    }
}

#[test]
fn an_empty_directory_is_started_only_if_nothing_shows_an_earlier_start() {
    use IncarnationState::{Added, Removed, Started, Voter};
    let start = |state, outside, change: fn(&mut Volume)| {
        Volume::start(|v| {
            v.unstarted(state, outside);
            change(v);
        })
    };
    assert_eq!(start(Added, Started, |_| {}), Err(Code::DataLost));
    assert_eq!(start(Added, Started, |v| v.files.0 = false), Ok(Start::Join));
    assert_eq!(start(Added, Voter, |v| v.files.0 = false), Err(Code::DataLost));
    assert_eq!(start(Removed, Added, |v| v.incarnation.id = IncarnationId(2)), Ok(Start::Join));
    // A seed that has served no client begins again. No other member does.
    let torn = |v: &mut Volume| v.dir = DirFacts::Unreadable(String::new());
    assert_eq!(start(Started, Started, torn), Err(Code::DataLost));
    assert_eq!(
        start(Started, Started, |v| (v.incarnation.seed, v.incarnation.cluster) = (true, None)),
        Ok(Start::New)
    );
    let seed = |v: &mut Volume| {
        (v.incarnation.seed, v.incarnation.cluster, v.dir) =
            (true, None, DirFacts::Unreadable(String::new()));
    };
    assert_eq!(start(Started, Started, seed), Ok(Start::ClearAndStart));
    assert_eq!(start(Started, Started, |v| v.incarnation.seed = true), Err(Code::DataLost));
    // A log needs a start that was permitted.
    let log = |v: &mut Volume| v.dir = Volume::new().dir;
    assert_eq!(
        [start(Added, Added, log), start(Started, Started, log)],
        [Err(Code::DataLost), Ok(Start::Resume)]
    );
}

#[test]
fn without_a_grant_only_a_member_that_has_run_is_lost() {
    let lost = Volume::verdict(|v| v.files.1 = false);
    assert!(matches!(lost, Start::Refuse(reason) if reason.member == Some(MemberId(3))));
    let planned = Volume::verdict(|v| (v.files.1, v.incarnation.state) = (false, IncarnationState::Planned));
    assert_eq!(planned, Start::Await(Code::AwaitingGrant.into()));
    assert_eq!(Volume::verdict(|v| v.files = (false, false)), Start::Await(Code::DataLost.into()));
}

#[test]
fn a_directory_is_started_only_if_nothing_at_all_contradicts_it() {
    assert_eq!(Volume::start(|_| {}), Ok(Start::Resume));
    assert_eq!(Volume::start(|v| v.fenced = true), Err(Code::DataLost));
    assert_eq!(Volume::start(|v| v.outside = None), Err(Code::HighWaterMissing));
    let of_another = |v: &mut Volume| v.outside.as_mut().unwrap().incarnation = IncarnationId(2);
    assert_eq!(Volume::start(of_another), Err(Code::HighWaterMissing));
    let removing = |v: &mut Volume| v.outside.as_mut().unwrap().state = IncarnationState::Removing;
    assert_eq!(Volume::start(removing), Err(Code::DataLost));
    assert_eq!(Volume::start(|v| v.outside.as_mut().unwrap().mark = mark(7)), Err(Code::DataLost));
    let external = |v: &mut Volume| {
        let (cluster, member, term, index) = (ClusterId(1), MemberId(4), Term(2), Index(6));
        v.dir = DirFacts::Present { cluster, member, term, index };
    };
    assert_eq!(Volume::start(external), Err(Code::DataLost));
    // The previous incarnation has not ended.
    let earlier = |v: &mut Volume| {
        (v.incarnation.id, v.dir, v.grant.kind) = (IncarnationId(2), DirFacts::Empty, GrantKind::Join);
        (v.outside, v.grant.mark) = (None, Mark::default());
    };
    assert_eq!(Volume::start(earlier), Err(Code::AwaitingGrant));
}

#[test]
fn the_highest_mark_of_an_incarnation_counts_and_none_of_another_one() {
    let raise: [fn(&mut Volume); 3] = [
        |v| v.incarnation.mark = mark(9),
        |v| v.outside.as_mut().unwrap().mark = mark(9),
        |v| v.grant.mark = mark(9),
    ];
    for raise in raise {
        let mut v = Volume::new();
        raise(&mut v);
        let (incarnation, outside, grant) = (Some(&v.incarnation), v.outside.as_ref(), Some(&v.grant));
        let evidence = Evidence { incarnation, outside, dir: &v.dir, grant, seen: mark(1), fenced: false };
        assert_eq!((evidence.known(ONE), evidence.known(IncarnationId(2))), (mark(9), mark(1)));
    }
}
