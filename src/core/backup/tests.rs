use std::sync::Arc;

use super::earlier::{Leftover, evicted, expired};
use super::history::{Evidence, Verdict, judge};
use super::*;
use crate::controller::DataHash;
use crate::federation::spec::BackupSpec;
use crate::federation::view::View;
use crate::id::{
    ClusterId, Epoch, FederationKey, FileId, Index, MemberId, ObjectName, Revision, SiteName, Term, Uid,
};
use crate::membership::scenario::Story;
use crate::reason::{Code, Reason};

const DAY: u64 = 86_400;
const FULL_S: u64 = 12 * 3_600;
const CLUSTER: ClusterId = ClusterId(7);
const THREE: &str = "wish east west north\nmember 1 east leader\nmember 2 west\nmember 3 north";

fn listed(id: u128, set: u128, first: i64, last: i64) -> Listed {
    let (id, first, last) = (FileId(id), Revision(first), Revision(last));
    Listed {
        file: File {
            id,
            seq: 0,
            size: 10,
            first,
            last,
            made_s: DAY,
            modified_s: 0,
            state: FileState::Unread,
        },
        set: FileId(set),
        epoch: Epoch(1),
        cluster: Some(CLUSTER),
        auth: Auth::default(),
        hash: None,
        served: None,
        keys: None,
    }
}

/// A full snapshot at revision 5, and changes up to 7 and 9.
fn three_files() -> Sets {
    let mut sets = Sets::default();
    for file in [listed(1, 1, 0, 5), listed(2, 1, 6, 7), listed(3, 1, 8, 9)] {
        sets.add(&file);
    }
    sets
}

#[test]
fn the_files_of_another_history_are_those_that_the_store_lacks() {
    let mut fork = Sets::default();
    for file in [listed(9, 9, 0, 2), listed(1, 1, 0, 5), listed(2, 1, 6, 7), listed(4, 1, 8, 8)] {
        fork.add(&file);
    }
    assert!(!fork.reaches(three_files().newest().unwrap()));
    assert_eq!(fork.forked_from(&three_files()), [FileId(4)]);
}

/// The site that makes the backups, with its clock and the state of its etcd.
struct Site {
    local: BackupState,
    sets: Sets,
    job: BackupJob,
    now: Now,
    auth: Auth,
    last_changes: Option<bool>,
}

impl Site {
    fn with(sets: Sets, revision: i64) -> Self {
        let mut local = BackupState::new(SiteName::new("east").unwrap());
        local.assign(Some(Uid(0)));
        let run = Run { member: MemberId(1), term: Term(2), starts: 1, pid: None };
        let leader =
            Leader { run, revision: Revision(revision), applied: Index(20), db_size: 1, sealing: false };
        let assignment = Assignment { uid: Some(Uid(0)), epoch: Epoch(1), ..Assignment::default() };
        let job = BackupJob { assignment, leader: Some(leader), ..BackupJob::default() };
        Self {
            local,
            sets,
            job,
            now: Now { ms: 1, unix_s: DAY },
            auth: Auth::default(),
            last_changes: Some(true),
        }
    }

    fn write(&mut self, keys: i64) {
        let leader = self.job.leader.as_mut().unwrap();
        (leader.revision.0, leader.applied.0) = (leader.revision.0 + keys, leader.applied.0 + 1);
    }

    /// The plan of the round that is due after so many seconds; it is carried out.
    fn after(&mut self, seconds: u64) -> Option<Plan> {
        self.now = Now { ms: self.now.ms + seconds * 1_000, unix_s: self.now.unix_s + seconds };
        self.local.load(Uid(0), Ok(Arc::new(self.sets.clone())));
        let round = self.local.round(&self.job, self.now)?;
        let Leader { revision, applied, .. } = round.leader;
        let evidence = Evidence { cluster: CLUSTER, revision, hash: None, last_changes: self.last_changes };
        let reading = Reading { applied, auth: Some(self.auth), evidence };
        let plan = self.local.plan(&round, &reading, self.now.ms);
        let id = u128::from(self.now.ms) + 100;
        let mut file = match (plan, round.set()) {
            (Plan::Save(Some(Work::Changes)), Some(set)) => {
                Some(listed(id, set.head.set.0, set.last().last.0 + 1, revision.0))
            }
            (Plan::Save(Some(_)), _) => Some(Listed { auth: self.auth, ..listed(id, id, 0, revision.0) }),
            _ => None,
        };
        if let Some(listed) = &mut file {
            listed.file.made_s = self.now.unix_s;
            self.sets.add(listed);
        }
        if let Plan::Label(diverged) = plan {
            self.sets.diverged = diverged;
        }
        self.local.load(Uid(0), Ok(Arc::new(self.sets.clone())));
        if let Plan::Save(work) = plan {
            let outcome =
                Outcome::Saved { file: file.map(|listed| listed.file.id), reading, applied, own_entries: 0 };
            self.local.finish(&round, work, outcome, self.now.ms);
        }
        Some(plan)
    }

    fn problem(&self) -> Option<Code> {
        self.local.copies().problem().map(|reason| reason.code)
    }
}

const FULL: Option<Plan> = Some(Plan::Save(Some(Work::Full)));
const CHANGES: Option<Plan> = Some(Plan::Save(Some(Work::Changes)));
const NOTHING: Option<Plan> = Some(Plan::Save(None));

#[test]
fn a_new_federation_is_saved_at_once_and_its_changes_soon() {
    let mut site = Site::with(Sets::default(), 1);
    assert_eq!(site.after(0), FULL);
    site.write(1);
    assert_eq!([site.after(1), site.after(14)], [None, CHANGES]);
    site.write(1);
    assert_eq!([site.after(15), site.after(45)], [None, CHANGES]);
    assert_eq!(site.after(3_600), None, "nothing is asked of an etcd that rests");
    site.write(1);
    site.job.wanted = Wanted::until(Epoch(1), Revision(4), Work::Changes);
    assert_eq!(site.after(1), CHANGES);
    site.job.wanted = Wanted::until(Epoch(1), Revision(4), Work::Full);
    assert_eq!([site.after(1), site.after(1)], [FULL, None]);
}

#[test]
fn a_request_of_an_older_epoch_is_void() {
    let old = Wanted::until(Epoch(1), Revision(99), Work::Full);
    assert_eq!(old.left(Epoch(2), Revision(1), Revision(1)), None);
    let wanted = old.and(Wanted { epoch: Epoch(2), any: Revision(9), full: Revision(7), request: 0 });
    let left = |full, last| wanted.left(Epoch(2), Revision(full), Revision(last));
    assert_eq!([left(5, 9), left(7, 8), left(7, 9)], [Some(Work::Full), Some(Work::Changes), None]);
}

#[test]
fn full_snapshots_come_twice_a_day_each_federation_at_its_own_time() {
    let usual = Schedule::of(None);
    let first = |uid| (DAY..2 * DAY).find(|now| usual.full_due(Uid(uid), DAY, *now)).unwrap() - DAY;
    assert_eq!([first(0), first(600)], [FULL_S, FULL_S - 600]);
    assert!(!usual.full_due(Uid(0), DAY, 5), "a clock that went back takes nothing and loses nothing");
    let spec = BackupSpec {
        full_interval_seconds: Some(3_600),
        changes_interval_seconds: Some(10),
        ..BackupSpec::default()
    };
    let often = Schedule::of(Some(&spec));
    assert!(often.full_due(Uid(0), DAY, DAY + 3_600) && often.pause_ms(2) == 10_000);
    assert!((0..1_000).all(|n| Schedule::read_all_due(Uid(n << 36), DAY, DAY + DAY / 2)));
}

#[test]
fn changed_users_need_a_full_snapshot_although_the_revision_stays() {
    let mut site = Site::with(three_files(), 9);
    assert_eq!(site.after(0), NOTHING);
    site.write(0);
    site.auth.enabled = true;
    assert_eq!([site.after(1), site.after(60), site.after(60)], [None, FULL, None]);
    // A request does not wait for the interval, nor for the next poll of etcd.
    (site.auth.revision, site.job.wanted.request) = (5, 1);
    assert_eq!(site.after(1), FULL);
    assert_eq!(site.local.copies().covers, Some((1, Revision(9))));
}

#[test]
fn keys_are_saved_during_the_full_snapshot_for_new_users_and_serve_no_request() {
    let mut site = Site::with(three_files(), 9);
    assert_eq!(site.after(0), NOTHING);
    (site.auth.revision, site.job.wanted.request) = (5, 1);
    let round = site.local.round(&site.job, site.now).unwrap();
    let evidence = Evidence { cluster: CLUSTER, revision: Revision(9), hash: None, last_changes: None };
    let reading = Reading { applied: Index(20), auth: Some(site.auth), evidence };
    assert_eq!(Some(site.local.plan(&round, &reading, site.now.ms)), FULL);
    for _ in 0..2 {
        site.write(1);
        assert_eq!([site.after(1), site.after(59)], [None, CHANGES]);
    }
    assert_eq!(site.local.copies().covers, None);
    site.local.finish(&round, Some(Work::Full), Outcome::Failed("no room".to_owned()), site.now.ms);
    assert_eq!((site.after(10), site.local.copies().covers), (FULL, Some((1, Revision(11)))));
}

#[test]
fn a_new_leader_that_lacks_the_last_files_saves_keys_during_its_full_snapshot() {
    for (last_changes, meanwhile) in [(Some(true), CHANGES), (None, None)] {
        let mut site = Site::with(three_files(), 12);
        site.job.elsewhere = Revision(11);
        site.local.load(Uid(0), Ok(Arc::new(three_files())));
        let round = site.local.round(&site.job, site.now).unwrap();
        let evidence = Evidence { cluster: CLUSTER, revision: Revision(12), hash: None, last_changes };
        let reading = Reading { applied: Index(20), auth: Some(site.auth), evidence };
        assert_eq!(Some(site.local.plan(&round, &reading, site.now.ms)), FULL);
        assert_eq!(site.after(60), meanwhile);
    }
}

#[test]
fn a_set_is_continued_only_by_an_etcd_that_holds_its_last_state() {
    let label = Some(Plan::Label(Some((Epoch(1), Revision(9)))));
    for (revision, last_changes, plan) in
        [(12, Some(true), CHANGES), (12, None, FULL), (12, Some(false), label), (8, None, label)]
    {
        let mut site = Site { last_changes, ..Site::with(three_files(), revision) };
        assert_eq!(site.after(0), plan, "{revision} {last_changes:?}");
    }
    // Writes that follow do not make up for it, and nothing is pruned.
    let mut site = Site { last_changes: Some(false), ..Site::with(three_files(), 8) };
    site.after(0);
    site.write(30);
    site.job.wanted.request = 1;
    assert_eq!([site.after(60), site.after(DAY)], [Some(Plan::Wait), None]);
    assert_eq!((site.problem(), site.local.unverified()), (Some(Code::BackupDiverged), None));
}

#[test]
fn another_cluster_or_hash_is_another_history() {
    let mut sets = Sets::default();
    let hash = |hash, compacted| DataHash { hash, compacted: Revision(compacted) };
    sets.add(&Listed { hash: Some((Revision(5), hash(1, 2))), ..listed(1, 1, 0, 5) });
    let verdict = |cluster, hash| {
        judge(
            sets.newest().unwrap(),
            &Evidence { cluster, revision: Revision(5), hash: Some(hash), last_changes: None },
        )
    };
    assert_eq!(
        [
            verdict(CLUSTER, hash(1, 2)),
            verdict(CLUSTER, hash(2, 3)),
            verdict(CLUSTER, hash(2, 2)),
            verdict(ClusterId(8), hash(1, 2))
        ],
        [Verdict::Holds, Verdict::Unknown, Verdict::Diverged, Verdict::Diverged]
    );
}

#[test]
fn only_the_files_before_a_bad_one_count_and_a_full_snapshot_follows() {
    for bad in [None, Some((9, 1)), Some((10, 2))] {
        let mut site = Site::with(three_files(), 9);
        site.sets.compare(|_| Some(Some((10, 1))));
        site.after(0);
        site.sets.compare(|id| if id == FileId(3) { bad.map(Some) } else { Some(None) });
        site.local.load(Uid(0), Ok(Arc::new(site.sets.clone())));
        let copies = site.local.copies();
        assert_eq!(
            (copies.last, copies.partial, site.problem()),
            (Revision(7), true, Some(Code::BackupDamaged))
        );
        assert_eq!((site.sets.lacks(&[FileId(2), FileId(3)]), site.local.age_s(1)), (vec![FileId(3)], None));
        assert_eq!((site.after(1), site.problem()), (FULL, None));
    }
}

#[test]
fn nothing_of_one_uid_is_reported_for_the_next() {
    let mut site = Site::with(three_files(), 9);
    site.after(0);
    site.local.assign(Some(Uid(1)));
    site.local.load(Uid(0), Ok(Arc::new(three_files())));
    assert_eq!(site.local.copies(), Copies { uid: Some(Uid(1)), audited: Some(0), ..Copies::default() });
}

/// A view in which east, north and west hold these sets, each with its first and last revision.
fn holding(facts: &str, held: [(&str, i64, i64); 3]) -> View {
    let mut view = Story::read(&format!("{THREE}\n{facts}")).view();
    for (site, (chain, full, last)) in view.sites.iter_mut().zip(held) {
        let observation = Arc::make_mut(site.observation.as_mut().unwrap());
        let (epoch, chain) = (observation.record.epoch, (!chain.is_empty()).then(|| chain.into()));
        observation.backup =
            Some(Copies { epoch, chain, full: Revision(full), last: Revision(last), ..Copies::default() });
    }
    view
}

fn copies(view: &mut View, site: usize) -> &mut Copies {
    Arc::make_mut(view.sites[site].observation.as_mut().unwrap()).backup.as_mut().unwrap()
}

#[test]
fn a_backup_that_is_two_intervals_old_is_none() {
    let view = holding("backup 900 180", [("a", 9, 9); 3]);
    assert_eq!(ready(&view, Some(90)), Ok("backups lie at east, north, west".to_owned()));
    let old = ready(&view, Some(60)).unwrap_err();
    assert_eq!((old.code, old.have, old.need), (Code::BackupTooOld, 180, 120));
}

#[test]
fn what_is_reported_as_saved_is_at_each_of_the_sites() {
    let reported = |held| {
        let status = status(&holding("", held));
        (status.revision, status.sites.join(" "))
    };
    assert_eq!(reported([("", 0, 0), ("", 0, 0), ("", 0, 0)]), (None, String::new()));
    assert_eq!(reported([("a", 5, 5), ("a", 5, 5), ("", 0, 0)]), (Some(5), "east north".to_owned()));
    // Incremental backups count only where their full snapshot is, and only up to the revision that all sites have.
    assert_eq!(reported([("a", 5, 9), ("a", 5, 5), ("a", 5, 5)]), (Some(9), "east".to_owned()));
    assert_eq!(reported([("a", 5, 9), ("a", 5, 9), ("a", 5, 20)]), (Some(9), "east north west".to_owned()));
    assert_eq!(reported([("b", 20, 20), ("a", 5, 20), ("b", 20, 20)]), (Some(20), "east west".to_owned()));
}

#[test]
fn an_unreachable_site_is_shown_with_the_age_of_its_report_and_not_counted() {
    let mut view = holding("", [("a", 5, 9); 3]);
    view.sites[2].age_ms = Some(550_000);
    let status = status(&view);
    let shown: Vec<_> = status
        .unreachable
        .iter()
        .map(|old| (old.site.as_str(), old.revision, old.report_age_seconds))
        .collect();
    assert_eq!((status.sites.join(" "), shown), ("east north".to_owned(), vec![("west", 9, 540)]));
    assert!(ready(&view, None).unwrap_err().to_string().contains("site west does not hold the newest backups: the site is unreachable, and its last report is 9 min old"));
}

#[test]
fn a_request_is_fulfilled_by_sites_that_have_read_their_files_since() {
    let mut view = holding("", [("a", 5, 9); 3]);
    (0..3).for_each(|site| copies(&mut view, site).audited = Some(4));
    assert_eq!(fulfilled(&view, 4, Revision(7)), None, "etcd was not read for it");
    copies(&mut view, 0).covers = Some((4, Revision(9)));
    assert_eq!(fulfilled(&view, 4, Revision(7)).map(|sites| sites.len()), Some(3));
    copies(&mut view, 1).audited = Some(3);
    assert_eq!((fulfilled(&view, 4, Revision(7)), next_request(&view, 2)), (None, 5));
}

#[test]
fn a_new_reason_travels_under_a_code_that_older_agents_know() {
    let reason = Reason::new(Code::BackupUnverified).detail("no room");
    let mut view = holding("", [("a", 5, 9); 3]);
    *copies(&mut view, 1) = copies(&mut view, 1).clone().with_problem(Some(reason.clone()));
    assert_eq!(copies(&mut view, 1).problem.as_ref().map(|sent| sent.code), Some(Code::BackupFailed));
    assert_eq!(ready(&view, None), Err(reason));
}

#[test]
fn the_oldest_backups_of_deleted_federations_make_room_and_no_others() {
    let name = ObjectName::new("etcd").unwrap();
    let old = |uid, deleted_at| Leftover {
        federation: FederationKey { namespace: name.clone(), name: name.clone() },
        backups: Earlier {
            uid: Uid(uid),
            epoch: Epoch(1),
            revision: Revision(1),
            saved_at: 0,
            size: 10,
            place: "".into(),
            deleted_at,
            unnamed: false,
        },
    };
    let all = [old(1, Some(30)), old(2, None), old(3, Some(10)), old(4, Some(20))];
    let uids = |chosen: Vec<&Leftover>| chosen.iter().map(|old| old.backups.uid.0).collect::<Vec<_>>();
    assert_eq!([11, 31].map(|bytes| uids(evicted(&all, bytes, None))), [vec![3, 4], vec![]]);
    assert_eq!(uids(evicted(&all, 1, Some(Uid(3)))), [4]);
    assert_eq!(uids(expired(&all, 80, 100).collect()), [3, 4]);
}

#[test]
fn no_full_snapshot_runs_after_the_request_for_a_seal_is_served() {
    let mut site = Site::with(Sets::default(), 1);
    assert_eq!(site.after(0), FULL);
    site.write(1);
    assert_eq!(site.after(60), CHANGES);
    site.job.leader.as_mut().unwrap().sealing = true;
    site.job.wanted = Wanted { request: 1, ..Wanted::until(Epoch(1), Revision(2), Work::Full) };
    let slow = site.local.round(&site.job, site.now).unwrap();
    let evidence = Evidence { cluster: CLUSTER, revision: Revision(2), hash: None, last_changes: None };
    let reading = Reading { applied: slow.leader.applied, auth: None, evidence };
    assert_eq!(Some(site.local.plan(&slow, &reading, site.now.ms)), FULL);
    assert_eq!(site.after(1), None, "another round would serve the request");
    site.local.finish(&slow, Some(Work::Full), Outcome::Void, site.now.ms);
    assert_eq!([site.after(1), site.after(2 * DAY)], [FULL, None], "the schedule starts none");
}
