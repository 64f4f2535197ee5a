//! A participant that lies, and whose member is not leader.

use std::sync::Arc;
use std::time::Duration;

use quorate_core::federation::change::Change::Remove;
use quorate_core::federation::observed::{LeaderClaim, MemberList, SiteObservation};
use quorate_core::id::{Digest, Epoch, Generation, Index, MemberId, OpId, Seq, Term, Uid};
use quorate_core::intent::retirement::Retired;
use quorate_core::intent::{Intent, IntentKind, IntentState, Operation, OperationKind, Resolution};
use quorate_core::reason::Code;

use super::THREE;
use super::world::{Sites, site};
use crate::federation::{Message, Question, Reply};

fn forged(uid: Uid, kind: IntentKind, by: &str) -> Arc<Intent> {
    let operation = Operation { kind: OperationKind::ReplaceLive, source: None, new: None };
    let plain = Intent::new((uid, Epoch(1)), (Seq(1_000), OpId(1)), kind, operation, vec![site(by)]);
    Arc::new(Intent { term: Term(1_000), ..plain })
}

#[tokio::test(start_paused = true)]
async fn one_site_that_lies_ends_no_member_of_another() {
    let sites = Sites::start(&THREE).await;
    sites.until("three voters", 30, |s| s.settled(3)).await;
    let status = sites.get("east").handle.snapshot().status.clone();
    let uid = status.uid.unwrap();
    let follows = |m: &&quorate_core::condition::MemberStatus| !m.leader;
    let mut followers = status.members.iter().filter(follows);
    let (liar, victim) = (followers.next().unwrap(), followers.next().unwrap());
    let (by, at) = (site(&liar.site), &sites.get(&victim.site).handle);
    let member: MemberId = victim.id.parse().unwrap();

    let intent = forged(uid, IntentKind::Change(Remove { member, learner: false }), &liar.site);
    let Some(Reply::Ack(Err(reason))) = at.ask(&by, Question::Propose(Arc::clone(&intent))).await else {
        panic!("it was acknowledged")
    };
    assert_eq!(reason.code, Code::NotExecutor);
    let resolution = Arc::new(Resolution {
        uid,
        epoch: Epoch(1),
        seq: intent.seq,
        op: intent.op,
        state: IntentState::Applied,
        closed: Vec::new(),
        intent,
    });
    assert!(matches!(at.ask(&by, Question::Resolve(resolution)).await, Some(Reply::Resolved(false))));
    let told = Retired { uid, epoch: Epoch(1), generation: Generation(99), removed: vec![member] };
    at.tell(Message::Retired { site: by.clone(), told: Box::new(told) }).await;
    // It claims to be leader and the only member.
    let view = sites.get(&liar.site).handle.snapshot().view.clone().unwrap();
    let mut observation = SiteObservation::clone(view.site(&by).unwrap().observation.as_ref().unwrap());
    let own = observation.members[0].member.unwrap();
    let list = MemberList::new(view.list.as_ref().unwrap().iter().filter(|m| m.id == own).cloned().collect());
    let (term, commit) = (Term(1_000), Index(1_000_000));
    observation.leader = Some(LeaderClaim { member: own, term, commit, list, checks: Vec::new() });
    let record = Arc::make_mut(&mut observation.record);
    (record.removed, record.generation, record.effective) =
        (vec![member], Generation(99), Some(Digest([9; 32])));
    let observation = Arc::new(observation);
    for arrival in 0..20 {
        let (site, observation) = (by.clone(), Arc::clone(&observation));
        at.tell(Message::View { site, observation, age_ms: 0, arrival: 1_000_000 + arrival }).await;
        tokio::time::sleep(Duration::from_secs(1)).await;
    }

    assert_eq!(sites.net.cluster().voters(), 3);
    assert_eq!(sites.get(&victim.site).runtime.running(), 1);
    assert_eq!(sites.get(&victim.site).runtime.kept(), Vec::<String>::new(), "nothing went to the archive");
}
