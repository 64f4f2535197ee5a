//! Guarantees of the supervisor when processes crash, and when the data directory is lost or replaced.

use std::fs;
use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

use quorate_api::document::format;
use quorate_api::member::member_client::MemberClient;
use quorate_api::member::{HelloRequest, LogsRequest, ReadDirRequest, Reply, RestartRequest, WatchRequest};
use quorate_core::federation::member::{DirFacts, IncarnationState, Mark, MemberReport, Process};
use quorate_core::federation::observed::{MemberList, Sample};
use quorate_core::id::{ClusterId, IncarnationId, Index, MemberId, Term};
use quorate_core::reason::Code;
use quorate_link::clock::Clock;
use quorate_link::pki::{Leaf, Pair};
use rustix::process::Signal;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;

use crate::site::{Member, Site, arguments, copy, gone, kill, read, runs};

type Case = fn() -> Pin<Box<dyn Future<Output = ()>>>;

pub(crate) const ALL: &[(&str, Case)] = &[
    ("a_seed_grant_starts_an_etcd_that_outlives_its_own_death", || Box::pin(seed())),
    ("etcd_dies_with_its_supervisor_and_the_next_one_resumes_alone", || Box::pin(supervisor())),
    ("a_wiped_etcd_directory_is_noticed_and_refused", || Box::pin(wiped())),
    ("a_joined_etcd_directory_is_refused_when_wiped_or_of_another_member", || Box::pin(joined())),
    ("clients_leave_an_etcd_before_its_restart_unless_it_is_the_only_voter", || Box::pin(hand_over())),
    ("the_mark_of_a_running_etcd_follows_a_new_term", || Box::pin(new_term())),
    ("an_etcd_3_6_that_joins_by_a_snapshot_serves_soon", || Box::pin(joiners("3.6"))),
    ("an_etcd_3_7_that_joins_by_a_snapshot_serves_soon", || Box::pin(joiners("3.7"))),
    ("an_etcd_joins_only_when_the_cluster_has_a_version", || Box::pin(crate::undecided::joiner_waits())),
    ("an_old_copy_of_the_etcd_directory_is_refused", || Box::pin(old_copy())),
    ("a_host_that_was_put_back_does_not_start_its_etcd_if_agents_saw_more", || Box::pin(put_back())),
    ("a_fenced_etcd_never_starts_again", || Box::pin(fenced())),
    ("the_etcd_member_api_admits_its_own_agent_only", || Box::pin(outsiders())),
    ("clients_of_an_etcd_ask_for_backups_at_a_borrowed_port", || Box::pin(borrowed())),
    ("etcd_reports_and_logs_are_sent", || Box::pin(reported())),
    ("etcd_starts_again_after_an_upgrade_replaced_the_program", || Box::pin(upgraded())),
    ("a_missing_etcd_is_reported_with_its_remedy", || Box::pin(no_binary())),
];

const ONE: IncarnationId = IncarnationId(0x1111_1111 << 96);
const TWO: IncarnationId = IncarnationId(0x2222_2222 << 96);

fn lost(report: &MemberReport) -> bool {
    matches!(&report.process, Process::Quarantined(reason) if reason.code == Code::DataLost)
}

/// Checks that nothing is started for a while.
async fn stays_down(member: &Member, starts: u64) {
    for _ in 0..15 {
        let report = member.hello().await.unwrap();
        assert!(lost(&report) && report.pid.is_none() && report.starts == starts, "{report:?}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

async fn seed() {
    let site = Site::new("east");
    let mut member = Member::new(&site, 0);
    member.outside(ONE, IncarnationState::Planned, Mark::default());
    member.start();
    let report = member.until("awaiting a grant", |report| report.process == Process::AwaitingGrant).await;
    assert_eq!((report.dir, report.pid, report.starts), (Some(DirFacts::Empty), None, 0));
    assert!(member.http("/livez").await.starts_with("HTTP/1.0 200"));
    let ready = member.http("/readyz").await;
    assert!(ready.starts_with("HTTP/1.0 503") && ready.contains("waiting for a grant"), "{ready}");

    // Until its ids are recorded, clients cannot reach the seed: its first process listens on a random port. That
    // process runs only briefly, so its arguments are read from its log.
    member.grant(&member.seed(ONE)).await.unwrap();
    let first = member.until_running().await;
    assert_eq!(first.starts, 2);
    let starts = member.starts();
    let [bootstrap, open] = starts.as_slice() else { panic!("{starts:?}") };
    let known = format!("--listen-client-urls=https://127.0.0.1:{} ", member.options.ports.client);
    assert!(bootstrap.contains("--initial-cluster-state=new "), "{bootstrap}");
    assert!(
        !bootstrap.contains(&known) && bootstrap.contains("--listen-client-urls=https://127.0.0.1:"),
        "{bootstrap}"
    );
    assert!(open.contains("--initial-cluster-state=existing ") && open.contains(&known), "{open}");
    let record = first.incarnation.clone().unwrap();
    assert_eq!((record.id, record.state, record.seed), (ONE, IncarnationState::Started, true));
    let pid = first.pid.unwrap();

    let etcd = member.etcd().await;
    etcd.put("key", "value").await.unwrap();
    let status = etcd.status().await.unwrap();
    assert_eq!(Some(ClusterId(status.header.cluster_id)), record.cluster);
    assert_eq!(Some(MemberId(status.header.member_id)), record.member);
    assert!(member.http("/readyz").await.starts_with("HTTP/1.0 200"));
    assert!(member.http("/metrics").await.contains("quorate_member_etcd_running 1"));

    // The cluster exists: its seed grant is void, and no other incarnation is accepted.
    let refused = member.grant(&member.seed(ONE)).await.unwrap_err();
    assert_eq!(refused.code(), tonic::Code::FailedPrecondition);
    assert!(refused.message().contains("void"), "{refused:?}");
    let refused = member.grant(&member.seed(TWO)).await.unwrap_err();
    assert!(refused.message().contains(&format!("incarnation {ONE} (Started) is here")), "{refused:?}");
    assert!(runs(pid));

    kill(pid);
    let second = member.until("running again", |r| r.process == Process::Running && r.starts == 3).await;
    assert_eq!(second.incarnation.unwrap().id, ONE);
    let pid = second.pid.unwrap();
    let arguments = arguments(pid);
    assert!(
        arguments.contains("--initial-cluster-state=existing ") && !arguments.contains("=new "),
        "{arguments}"
    );
    let etcd = member.etcd().await;
    assert_eq!(etcd.get("key", true).await.unwrap().unwrap().value, b"value");

    // The mark beside the directory follows the new term, but contains no index that a later reading has not confirmed.
    let (mut mark, mut status) = (Mark::default(), etcd.status().await.unwrap());
    for number in 0..120 {
        etcd.put("key", number.to_string()).await.unwrap();
        mark = member.hello().await.unwrap().incarnation.unwrap().mark;
        status = etcd.status().await.unwrap();
        if mark.term.0 == status.header.raft_term {
            break;
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    assert_eq!(mark.term, Term(status.header.raft_term));
    assert!(mark.index.0 > 0 && mark.index.0 < status.raft_index, "{mark:?} {status:?}");
}

async fn supervisor() {
    let site = Site::new("east");
    let mut member = Member::new(&site, 0);
    let first = member.start_seed(ONE).await;
    member.etcd().await.put("key", "value").await.unwrap();

    // SIGKILL: the supervisor cannot clean up, and etcd must not continue without its guard.
    member.end(Signal::KILL);
    gone(first.pid.unwrap()).await;
    member.start();
    let second = member.until_running().await;
    assert_eq!((second.starts, second.incarnation.unwrap().cluster), (1, first.incarnation.unwrap().cluster));
    assert_eq!(member.etcd().await.get("key", true).await.unwrap().unwrap().value, b"value");

    // SIGTERM: etcd is stopped gracefully.
    let status = member.end(Signal::TERM);
    assert!(status.success(), "{status}");
    assert!(!runs(second.pid.unwrap()));
    member.start();
    let third = member.until_running().await;
    assert!(arguments(third.pid.unwrap()).contains("--initial-cluster-state=existing "));

    // Without the mark from outside the volume it waits, and it starts as soon as the agent has written the mark.
    member.end(Signal::TERM);
    let mark = fs::read(&member.options.outside_mark).unwrap();
    fs::remove_file(&member.options.outside_mark).unwrap();
    member.start();
    let waits = |r: &MemberReport| matches!(&r.process, Process::Quarantined(reason) if reason.code == Code::HighWaterMissing);
    let report = member.until("waiting for the mark", waits).await;
    assert_eq!((report.starts, report.incarnation.unwrap().state), (0, IncarnationState::Started));
    fs::write(&member.options.outside_mark, mark).unwrap();
    member.until_running().await;
}

async fn upgraded() {
    let site = Site::new("east");
    let mut member = Member::new(&site, 0);
    let folder = tempfile::tempdir().unwrap();
    member.program = folder.path().join("quorate");
    fs::copy(std::env::current_exe().unwrap(), &member.program).unwrap();
    let first = member.start_seed(ONE).await;
    fs::remove_file(&member.program).unwrap();
    kill(first.pid.unwrap());
    member.until("started again", |report| report.pid.is_some() && report.pid != first.pid).await;
    member.until_running().await;
}

async fn wiped() {
    let site = Site::new("east");
    let mut member = Member::new(&site, 0);
    let first = member.start_seed(ONE).await;
    member.etcd().await.put("key", "value").await.unwrap();
    for entry in fs::read_dir(member.data()).unwrap() {
        fs::remove_dir_all(entry.unwrap().path()).unwrap();
    }
    let clock = Clock::start();
    let report = member.until("quarantined", lost).await;
    assert!(clock.now_ms() < 5000, "noticed only after {} ms", clock.now_ms());
    assert!(!runs(first.pid.unwrap()), "etcd would acknowledge writes that no disk holds");
    assert_eq!(report.incarnation.unwrap().state, IncarnationState::Lost);
    stays_down(&member, 2).await;
    let ready = member.http("/readyz").await;
    assert!(ready.contains("I5 DataLost") && ready.contains("remedy"), "{ready}");

    // The refusal also holds after a restart and for every grant.
    member.end(Signal::KILL);
    member.start();
    member.until("quarantined", lost).await;
    for grant in [member.seed(ONE), member.resume(ONE)] {
        assert_eq!(member.grant(&grant).await.unwrap_err().code(), tonic::Code::FailedPrecondition);
    }
    stays_down(&member, 0).await;

    // The slot gets a new incarnation after the old directory was archived.
    let report = member.stop(ONE, "lost").await.unwrap();
    assert_eq!(report.process, Process::AwaitingGrant);
    member.outside(TWO, IncarnationState::Planned, Mark::default());
    member.grant(&member.seed(TWO)).await.unwrap();
    let second = member.until_running().await;
    assert_eq!(second.incarnation.unwrap().id, TWO);
    assert_eq!(second.archived.len(), 1, "{:?}", second.archived);
    assert!(second.archived[0].starts_with("lost-"), "{:?}", second.archived);
    assert!(member.etcd().await.get("key", true).await.unwrap().is_none());
}

/// Restarts etcd, and returns whether it served a client while it was reported as about to restart.
async fn hands_over(member: &Member, id: IncarnationId) -> bool {
    let (before, etcd, mut api) = (member.until_running().await, member.etcd().await, member.api());
    let restarted =
        api.restart(RestartRequest { incarnation: id.to_string(), defragment: false, still_ms: 0 });
    let mut served = false;
    let observed = async {
        while !served {
            let ready = member.http("/readyz").await;
            served = ready.starts_with("HTTP/1.0 503")
                && ready.contains("about to be restarted")
                && etcd.status().await.is_ok();
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        std::future::pending::<()>().await;
    };
    tokio::select! {
        answer = restarted => drop(answer.unwrap()),
        () = observed => {}
    }
    member.until("running again", |r| r.process == Process::Running && r.starts > before.starts).await;
    assert!(!member.http("/readyz").await.contains("about to be restarted"));
    served
}

async fn hand_over() {
    let site = Site::new("east");
    let [mut seed, mut joiner] = [0, 1].map(|ordinal| Member::new(&site, ordinal));
    (seed.hand_over_s, joiner.hand_over_s) = (4, 4);
    let cluster = seed.start_seed(ONE).await.incarnation.unwrap().cluster.unwrap();
    let (id, _) = seed.etcd().await.member_add_learner(&joiner.options.peer_url.0).await.unwrap();
    joiner.outside(TWO, IncarnationState::Added, Mark::default());
    joiner.start();
    joiner.until("awaiting a grant", |report| report.process == Process::AwaitingGrant).await;
    joiner.grant(&joiner.join(TWO, cluster, MemberId(id), &seed.seed(ONE))).await.unwrap();
    let client = joiner.etcd().await.with_deadline(Duration::from_secs(30));
    let clock = Clock::start();
    while client.status().await.is_err() {
        assert!(clock.elapsed() < Duration::from_mins(1), "{:?}", joiner.hello().await);
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert!(hands_over(&joiner, TWO).await);
    assert!(!hands_over(&seed, ONE).await);
}

async fn joined() {
    let site = Site::new("east");
    let mut seed = Member::new(&site, 0);
    let mut joiner = Member::new(&site, 1);
    let first = seed.start_seed(ONE).await;
    let etcd = seed.etcd().await;
    etcd.put("key", "value").await.unwrap();
    let (id, _) = etcd.member_add_learner(&joiner.options.peer_url.0).await.unwrap();
    let cluster = first.incarnation.unwrap().cluster.unwrap();
    joiner.outside(TWO, IncarnationState::Added, Mark::default());
    joiner.start();
    joiner.until("awaiting a grant", |report| report.process == Process::AwaitingGrant).await;
    let grant = joiner.join(TWO, cluster, MemberId(id), &seed.seed(ONE));
    joiner.grant(&grant).await.unwrap();
    let report = joiner.until_running().await;
    assert_eq!(report.incarnation.unwrap().member, Some(MemberId(id)));
    let arguments = arguments(report.pid.unwrap());
    assert!(arguments.contains("--initial-cluster-state=existing "), "{arguments}");

    // Stopped and resumed without the member list: the log is sufficient.
    joiner.stop(TWO, "").await.unwrap();
    assert!(!runs(report.pid.unwrap()));
    let copied = site.state.path().join("joiner");
    copy(&joiner.data(), &copied);
    joiner.grant(&joiner.resume(TWO)).await.unwrap();
    let report = joiner.until_running().await;

    // Wiped: with state `existing` etcd would start on an empty directory without an error.
    fs::remove_dir_all(joiner.data()).unwrap();
    joiner.until("quarantined", lost).await;
    assert!(!runs(report.pid.unwrap()));
    let starts = joiner.hello().await.unwrap().starts;
    stays_down(&joiner, starts).await;
    assert!(joiner.grant(&grant).await.is_err());

    // The directory of another member of the same cluster.
    seed.stop(ONE, "").await.unwrap();
    fs::rename(seed.data(), site.state.path().join("seed")).unwrap();
    fs::rename(&copied, seed.data()).unwrap();
    let report = seed.grant(&seed.resume(ONE)).await.unwrap();
    assert!(lost(&report), "{report:?}");
    assert!(matches!(report.dir, Some(DirFacts::Present { member, .. }) if member == MemberId(id)));
    stays_down(&seed, 2).await;
}

/// Writes until the mark beside the directory has the term of the etcd, and returns that term.
async fn marked_term(member: &Member) -> Term {
    let (etcd, clock) = (member.etcd().await, Clock::start());
    loop {
        // etcd does not answer a write that it has forwarded while leadership moves.
        let written = etcd.put("key", "value").await;
        let term = Term(etcd.status().await.unwrap().header.raft_term);
        let mark = member.hello().await.unwrap().incarnation.unwrap().mark;
        if mark.term == term {
            return term;
        }
        assert!(clock.elapsed() < Duration::from_mins(1), "{mark:?} in term {term:?}, after {written:?}");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

async fn new_term() {
    let site = Site::new("east");
    let (mut seed, mut joiner) = (Member::new(&site, 0), Member::new(&site, 1));
    let cluster = seed.start_seed(ONE).await.incarnation.unwrap().cluster.unwrap();
    let etcd = seed.etcd().await;
    let (id, _) = etcd.member_add_learner(&joiner.options.peer_url.0).await.unwrap();
    joiner.outside(TWO, IncarnationState::Added, Mark::default());
    joiner.start();
    joiner.until("awaiting a grant", |report| report.process == Process::AwaitingGrant).await;
    joiner.grant(&joiner.join(TWO, cluster, MemberId(id), &seed.seed(ONE))).await.unwrap();
    joiner.until_running().await;
    let before = marked_term(&seed).await;
    let clock = Clock::start();
    while let Err(error) = etcd.member_promote(id).await {
        assert!(clock.elapsed() < Duration::from_mins(1), "the learner does not catch up: {error}");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    // A member ignores the transfer until it has applied its promotion, and etcd then gives no answer.
    while let Err(error) = etcd.move_leader(id).await {
        assert!(clock.elapsed() < Duration::from_mins(2), "leadership does not move: {error}");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    assert!(marked_term(&seed).await > before);
}

/// A joiner that receives a database snapshot can lose the proposal that publishes its name and URLs, and etcd repeats
/// it only after seven seconds. This happened to about a third of the joiners, so the test starts several. An affected
/// one is restarted once, on its own data.
async fn joiners(minor: &'static str) {
    let site = Site::new("east");
    let mut seed = Member::of(&site, 0, minor);
    let cluster = seed.start_seed(ONE).await.incarnation.unwrap().cluster.unwrap();
    let etcd = seed.etcd().await;
    // After more than a hundred entries etcd has removed the first ones from its raft log: joiners get a database
    // snapshot.
    for _ in 0..150 {
        etcd.put("key", "value").await.unwrap();
    }
    for number in 1..=4_u32 {
        let mut joiner = Member::of(&site, number, minor);
        let (id, _) = etcd.member_add_learner(&joiner.options.peer_url.0).await.unwrap();
        let incarnation = IncarnationId(u128::from(number) << 64);
        joiner.outside(incarnation, IncarnationState::Added, Mark::default());
        joiner.start();
        joiner.until("awaiting a grant", |report| report.process == Process::AwaitingGrant).await;
        let clock = Clock::start();
        joiner.grant(&joiner.join(incarnation, cluster, MemberId(id), &seed.seed(ONE))).await.unwrap();
        let client = joiner.etcd().await.with_deadline(Duration::from_millis(200));
        while client.status().await.is_err() {
            assert!(clock.elapsed() < Duration::from_secs(30), "{:?}", joiner.hello().await);
        }
        println!("joiner {number} serves {} ms after its grant", clock.now_ms());

        let log = fs::read_to_string(joiner.options.volume.join("etcd.log")).unwrap();
        assert!(log.contains("received and saved database snapshot"), "{log}");
        assert!(!log.contains("failed to publish"), "it waited for etcd's own repetition:\n{log}");
        let report = joiner.hello().await.unwrap();
        assert_eq!(report.incarnation.unwrap().member, Some(MemberId(id)));
        let again = arguments(report.pid.unwrap()).contains("--initial-cluster=main-east-0");
        assert!(report.starts == 1 || report.starts == 2 && !again, "{} starts", report.starts);
        let status = joiner.etcd().await.status().await.unwrap();
        assert!(status.is_learner && status.header.member_id == id, "{status:?}");
        assert_eq!(joiner.etcd().await.get("key", false).await.unwrap().unwrap().value, b"value");
        etcd.member_remove(id).await.unwrap();
        joiner.end(Signal::KILL);
    }
}

/// Writes, and returns the mark that agents report then: a higher index follows it.
async fn written(member: &Member) -> Mark {
    let etcd = member.etcd().await;
    for number in 0..20 {
        etcd.put("key", number.to_string()).await.unwrap();
    }
    let status = etcd.status().await.unwrap();
    etcd.put("key", "last").await.unwrap();
    Mark { term: Term(status.header.raft_term), index: Index(status.raft_index) }
}

async fn old_copy() {
    let site = Site::new("east");
    let mut member = Member::new(&site, 0);
    member.start_seed(ONE).await;
    member.stop(ONE, "").await.unwrap();
    let old = site.state.path().join("old");
    copy(&member.data(), &old);
    member.grant(&member.resume(ONE)).await.unwrap();
    member.until_running().await;
    let seen = written(&member).await;
    member.outside(ONE, IncarnationState::Voter, seen);

    // The current directory starts.
    member.stop(ONE, "").await.unwrap();
    member.grant(&member.resume(ONE)).await.unwrap();
    let report = member.until_running().await;
    let starts = report.starts;

    // The old copy is detected while etcd runs, and etcd does not start on it.
    fs::rename(member.data(), site.state.path().join("true")).unwrap();
    fs::rename(&old, member.data()).unwrap();
    let report = member.until("quarantined", lost).await;
    let Process::Quarantined(reason) = &report.process else { panic!("{report:?}") };
    assert!(reason.have < reason.need && reason.need == seen.index.0, "{reason:?}");
    stays_down(&member, starts).await;
}

/// Everything on the host is as old as the directory: record, grant and the mark outside the volume.
async fn put_back() {
    let site = Site::new("east");
    let mut member = Member::new(&site, 0);
    member.start_seed(ONE).await;
    member.end(Signal::TERM);
    let (volume, old) = (member.options.volume.clone(), site.state.path().join("old"));
    copy(&volume, &old);
    member.start();
    member.until("a question to the agents", |report| report.asks && report.pid.is_none()).await;
    // No agent answers, and etcd starts nevertheless.
    let pid = member.until_running().await.pid.unwrap();
    let seen = written(&member).await;
    // The mark that agents report permits the start of the current directory, without further delay.
    member.end(Signal::KILL);
    gone(pid).await;
    member.start();
    member.until("a question to the agents", |report| report.asks).await;
    let report = member.vouch(ONE, seen).await.unwrap();
    assert!(!report.asks && report.starts == 1, "{report:?}");
    member.until_running().await;
    member.end(Signal::KILL);

    // A supervisor waits two seconds for the agents. On a busy machine the answer can be later, which proves nothing.
    let since = Clock::start();
    let report = loop {
        fs::rename(&volume, site.state.path().join(format!("true-{}", since.now_ms()))).unwrap();
        copy(&old, &volume);
        let clock = Clock::start();
        member.start();
        member.until("a question to the agents", |report| report.asks || report.starts > 0).await;
        let report = member.vouch(ONE, seen).await.unwrap();
        if report.starts == 0
            || clock.elapsed() < Duration::from_secs(2)
            || since.elapsed() > Duration::from_mins(1)
        {
            break report;
        }
        member.end(Signal::TERM);
    };
    let Process::Quarantined(reason) = &report.process else { panic!("{report:?}") };
    assert!(reason.have < reason.need && reason.need == seen.index.0, "{reason:?}");
    stays_down(&member, 0).await;
}

async fn fenced() {
    let site = Site::new("east");
    let mut member = Member::new(&site, 0);
    let first = member.start_seed(ONE).await;
    // An incarnation that is not here is fenced in advance.
    member.fence(TWO).await.unwrap();
    assert!(runs(first.pid.unwrap()));
    let report = member.fence(ONE).await.unwrap();
    assert_eq!((report.process, report.pid), (Process::Fenced, None));
    assert!(!runs(first.pid.unwrap()));
    member.end(Signal::KILL);
    member.start();
    let report = member.until("fenced", |report| report.process == Process::Fenced).await;
    assert_eq!(report.starts, 0);
    assert!(member.grant(&member.resume(ONE)).await.unwrap_err().message().contains("fenced"));
    member.stop(ONE, "fenced").await.unwrap();
    assert!(member.grant(&member.seed(TWO)).await.unwrap_err().message().contains("fenced"));
    assert!(member.data().symlink_metadata().is_err());
}

async fn outsiders() {
    let east = Site::new("east");
    let west = Site::new("west");
    let mut member = Member::new(&east, 0);
    member.start();
    member.until("awaiting a grant", |report| report.process == Process::AwaitingGrant).await;

    // The agent of another site, with certificates that are valid in its mesh.
    let channel = member.channel(&west.agent_store(&east));
    let refused = MemberClient::new(channel).hello(HelloRequest {}).await.unwrap_err();
    assert_ne!(refused.code(), tonic::Code::Ok);
    // A client whose own root certifies it as the agent of this site.
    let fake = Site::new("east");
    let channel = member.channel(&fake.agent_store(&east));
    assert!(MemberClient::new(channel).hello(HelloRequest {}).await.is_err());
    // The local agent is still served.
    assert!(member.hello().await.is_some());

    // A second supervisor on the same volume exits with an error.
    let mut second = std::process::Command::new(std::env::current_exe().unwrap())
        .arg("member")
        .arg(member.options.volume.join("member.json"))
        .arg("0")
        .stderr(std::process::Stdio::piped())
        .spawn()
        .unwrap();
    let mut error = String::new();
    std::io::Read::read_to_string(second.stderr.as_mut().unwrap(), &mut error).unwrap();
    assert!(!second.wait().unwrap().success());
    assert!(error.contains("is locked by process"), "{error}");
}

/// Returns status and body that a client gets over HTTP, or `None`.
async fn asked(member: &Member, port: u16, path: &str, user: Option<&Pair>) -> Option<(String, String)> {
    let mut curl = tokio::process::Command::new("curl");
    curl.args(["--silent", "--write-out", " %{http_code}", "--max-time", "20", "--cacert"]);
    curl.arg(&member.options.certificates.client_roots).arg(format!("https://localhost:{port}{path}"));
    if let Some(Pair { cert, key }) = user {
        curl.arg("--cert").arg(cert).arg("--key").arg(key);
    }
    let output = curl.output().await.unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    let (body, status) = text.rsplit_once(' ')?;
    output.status.success().then(|| (status.to_owned(), body.to_owned()))
}

async fn borrowed() {
    let site = Site::new("east");
    let mut member = Member::new(&site, 0);
    member.start();
    member.until("awaiting a grant", |report| report.process == Process::AwaitingGrant).await;
    let user = Pair::at(site.state.path(), "user");
    site.pki.ensure(&Leaf::User { name: "ann".into() }, &user).unwrap();
    let port = quorate_plain_etcd::free_port();
    let path = "/snapshot/full?final=true";

    let (replies, sent) = mpsc::channel(1);
    replies.send(Reply { port: port.into(), ..Reply::default() }).await.unwrap();
    let mut questions = member.api().lend(ReceiverStream::new(sent)).await.unwrap().into_inner();
    let client = asked(&member, port, path, Some(&user));
    let agent = async {
        let question = questions.next().await.unwrap().unwrap();
        let reply =
            Reply { number: question.number, status: 504, body: b"not yet".to_vec(), ..Reply::default() };
        replies.send(reply).await.unwrap();
        question.path
    };
    let (answer, question) = tokio::join!(client, agent);
    assert_eq!((answer.unwrap(), question.as_str()), (("504".to_owned(), "not yet".to_owned()), path));
    // Like etcd itself, it refuses clients without a certificate and those with a certificate of another site.
    let other = Site::new("west");
    let outsider = Pair::at(other.state.path(), "user");
    other.pki.ensure(&Leaf::User { name: "ann".into() }, &outsider).unwrap();
    assert_eq!(asked(&member, port, path, None).await, None);
    assert_eq!(asked(&member, port, path, Some(&outsider)).await, None);

    // When the agent disconnects, the port is closed until the next agent opens it.
    drop((replies, questions));
    let gone = async {
        while TcpListener::bind(member.options.address(port)).await.is_err() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(20), gone).await.unwrap();
}

async fn reported() {
    let site = Site::new("east");
    let mut member = Member::new(&site, 0);
    member.outside(ONE, IncarnationState::Planned, Mark::default());
    member.start();
    member.until("awaiting a grant", |report| report.process == Process::AwaitingGrant).await;
    let mut api = member.api();
    let mut reports = api.watch(WatchRequest::default()).await.unwrap().into_inner();
    let first = read(&reports.next().await.unwrap().unwrap());
    assert_eq!(first.process, Process::AwaitingGrant);
    member.grant(&member.seed(ONE)).await.unwrap();
    let mut seen = Vec::new();
    while seen.last() != Some(&Process::Running) {
        let report = tokio::time::timeout(Duration::from_secs(20), reports.next()).await.unwrap();
        let process = read(&report.unwrap().unwrap()).process;
        if seen.last() != Some(&process) {
            seen.push(process);
        }
    }
    assert_eq!(seen, [Process::Starting, Process::Running]);

    let mut lines = Vec::new();
    for _ in 0..100 {
        lines = api.logs(LogsRequest { lines: 500 }).await.unwrap().into_inner().lines;
        if lines.iter().any(|line| line.contains("ready to serve client requests")) {
            break;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert!(lines.last().is_some_and(|line| line.contains('"')), "{lines:?}");
    assert!(lines.iter().any(|line| line.contains("ready to serve client requests")));
    assert_eq!(api.logs(LogsRequest { lines: 2 }).await.unwrap().into_inner().lines.len(), 2);
    let refused = api.read_dir(ReadDirRequest {}).await.unwrap_err();
    assert!(refused.message().contains("stop it first"), "{refused:?}");
    let refused = member.stop(TWO, "").await.unwrap_err();
    assert!(refused.message().contains(&format!("{ONE} is")), "{refused:?}");
    let refused = member.stop(ONE, "../out").await.unwrap_err();
    assert_eq!(refused.code(), tonic::Code::InvalidArgument);
    member.until("running", |report| report.process == Process::Running).await;

    // On request the stream also contains samples of etcd's status, and later only that they are unchanged.
    let mut reported =
        api.watch(WatchRequest { samples: true, routes: Vec::new() }).await.unwrap().into_inner();
    let mut next = async || loop {
        let message = tokio::time::timeout(Duration::from_secs(20), reported.next()).await.unwrap();
        let report = message.unwrap().unwrap();
        if report.format == format::SAMPLE {
            return report;
        }
    };
    let Sample { status: sampled, clients, leading } = serde_json::from_slice(&next().await.body).unwrap();
    let status = member.etcd().await.status().await.unwrap();
    assert_eq!((sampled.member.0, sampled.leader), (status.header.member_id, Some(sampled.member)));
    assert_eq!(clients, [(sampled.member, member.options.client_urls[0].clone())]);
    assert!(sampled.ready && sampled.list == leading.as_ref().map(MemberList::digest), "{sampled:?}");
    while !next().await.body.is_empty() {} // shortly after its start etcd still writes

    let status = member.etcd().await.status().await.unwrap();
    member.stop(ONE, "").await.unwrap();
    let report = read(&api.read_dir(ReadDirRequest {}).await.unwrap().into_inner());
    assert_eq!(report.process, Process::Stopped);
    let Some(DirFacts::Present { term, index, .. }) = report.dir else { panic!("{report:?}") };
    assert_eq!(term.0, status.header.raft_term);
    assert!(index.0 >= status.raft_index, "{index:?}");
}

async fn no_binary() {
    let site = Site::new("east");
    let mut member = Member::new(&site, 0);
    member.start();
    member.until("awaiting a grant", |report| report.process == Process::AwaitingGrant).await;
    let mut grant = member.seed(ONE);
    grant.settings.version = "3.6.0".into();
    let refused = member.grant(&grant).await.unwrap_err();
    assert!(refused.message().contains("3.6.0 is asked for"), "{refused:?}");
    let report = member.until("exited", |report| report.process == Process::Exited).await;
    let words = report.last_words.unwrap();
    assert!(words.contains("3.6.0 is asked for"), "{words}");
    let blocked = report.blocked.unwrap();
    assert_eq!(blocked.code, Code::EtcdOtherVersion);
    assert!(blocked.code.remedy().contains("install"), "{}", blocked.code.remedy());
    assert!(member.data().symlink_metadata().is_err(), "nothing was touched");
    assert!(report.incarnation.unwrap().state < IncarnationState::Started, "its one start is not spent");
    assert!(member.http("/readyz").await.contains("3.6.0 is asked for"));
    // With the right version it starts.
    member.outside(ONE, IncarnationState::Planned, Mark::default());
    member.grant(&member.seed(ONE)).await.unwrap();
    member.until_running().await;
}
