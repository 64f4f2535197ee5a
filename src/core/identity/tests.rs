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
        }
    }

    fn start(change: impl FnOnce(&mut Self)) -> Result<Start, Code> {
        let mut volume = Self::new();
        change(&mut volume);
        let Self { incarnation, outside, dir, grant, fenced } = &volume;
        let (incarnation, outside, grant) = (Some(incarnation), outside.as_ref(), Some(grant));
        match decide(Evidence { incarnation, outside, dir, grant, seen: Mark::default(), fenced: *fenced }) {
            Start::Await(reason) | Start::Refuse(reason) => Err(reason.code),
            start => Ok(start),
        }
    }
}

#[test]
fn a_directory_is_started_only_if_nothing_at_all_speaks_against_it() {
    assert_eq!(Volume::start(|_| {}), Ok(Start::Resume));
    assert_eq!(Volume::start(|v| v.fenced = true), Err(Code::DataLost));
    assert_eq!(Volume::start(|v| v.outside = None), Err(Code::HighWaterMissing));
    let removing = |v: &mut Volume| v.outside.as_mut().unwrap().state = IncarnationState::Removing;
    assert_eq!(Volume::start(removing), Err(Code::DataLost));
    assert_eq!(Volume::start(|v| v.outside.as_mut().unwrap().mark = mark(7)), Err(Code::DataLost));
    let foreign = |v: &mut Volume| {
        let (cluster, member, term, index) = (ClusterId(1), MemberId(4), Term(2), Index(6));
        v.dir = DirFacts::Present { cluster, member, term, index };
    };
    assert_eq!(Volume::start(foreign), Err(Code::DataLost));
    // The previous incarnation has not ended.
    let earlier = |v: &mut Volume| {
        (v.incarnation.id, v.dir, v.grant.kind) = (IncarnationId(2), DirFacts::Empty, GrantKind::Join);
        (v.outside, v.grant.mark) = (None, Mark::default());
    };
    assert_eq!(Volume::start(earlier), Err(Code::AwaitingGrant));
}
