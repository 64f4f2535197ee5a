use std::sync::Arc;

use super::*;
use crate::federation::observed::Version;
use crate::federation::view::Liveness;
use crate::membership::scenario::Story;

const SPEC: Digest = Digest([1; 32]);
const AWAY: Liveness = Liveness::Unknown(Code::EtcdExits);

/// Three voters with the `old` options, seen from east, whose member 1 leads. The spec has one more flag.
struct Case {
    view: View,
    desired: Desired,
    old: EtcdOptions,
}

fn case() -> Case {
    let story = Story::read("wish east west north\nmember 1 east leader\nmember 2 west\nmember 3 north");
    let (view, mut desired) = (story.view(), story.desired());
    let old = common(view.members[0].options.as_ref().unwrap());
    desired.options = EtcdOptions { flags: vec!["new=1".into()], ..old.clone() };
    Case { view, desired, old }
}

fn exit(member: u64) -> Rejected {
    Rejected { member: MemberId(member), line: "bad flag".into() }
}

impl Case {
    fn update(&mut self, at: usize) {
        self.view.members[at].options = Some(self.desired.options.clone());
    }

    fn stop(&mut self, at: usize, liveness: Liveness) {
        (self.view.members[at].liveness, self.view.members[at].options) = (liveness, None);
    }

    /// Member 1 has exited with the options of the spec.
    fn reject(&mut self) {
        Arc::make_mut(self.view.sites[0].observation.as_mut().unwrap()).rejected = Some(Box::new(exit(1)));
    }

    fn served(&self, rejected: Option<u64>) -> Served {
        Served { options: self.old.clone(), rejected: rejected.map(|member| (SPEC, exit(member))) }
    }

    fn kept(&self, before: Option<&Served>, proven: bool) -> Option<Served> {
        kept(&self.view, (SPEC, &self.desired.options), before, |_| proven)
    }

    fn attempt(&self, served: Option<&Served>, with: &EtcdOptions) -> Option<Attempt> {
        let failing = Failing { member: MemberId(1), version: &with.version, options: Some(with) };
        attempt(&self.view, &self.desired, served, failing)
    }

    fn format(&mut self, at: usize, minor: u16) {
        self.view.members[at].storage = Some(Version { major: 3, minor, patch: 0 });
    }
}

#[test]
fn the_earlier_options_are_kept_until_the_local_voter_has_proven_the_new_ones() {
    let mut c = case();
    let served = c.served(None);
    assert_eq!(c.kept(None, true).as_ref(), Some(&served));
    c.stop(0, AWAY);
    assert_eq!(c.kept(Some(&served), true).as_ref(), Some(&served));
    assert_eq!(c.kept(None, true), None, "those of other sites do not count");
    c.view.members[0].liveness = Liveness::Alive;
    c.update(0);
    assert_eq!(c.kept(Some(&served), false).as_ref(), Some(&served));
    assert_eq!(c.kept(Some(&served), true), None);
    c.view.leader = None;
    assert_eq!(c.kept(Some(&served), true).as_ref(), Some(&served));
}

#[test]
fn a_site_without_a_voter_goes_by_the_others() {
    let mut c = case();
    c.stop(0, Liveness::DeadAttested);
    c.update(1);
    let served = c.served(None);
    assert_eq!(c.kept(None, false).as_ref(), Some(&served));
    c.update(2);
    assert_eq!(c.kept(Some(&served), false), None);
}

#[test]
fn a_rejection_ends_with_its_spec_or_its_member() {
    let mut c = case();
    let rejected = |c: &Case, before: &Served| c.kept(Some(before), true).unwrap().rejected.is_some();
    assert!(rejected(&c, &c.served(Some(1))));
    assert!(!rejected(&c, &Served { rejected: Some((Digest([2; 32]), exit(1))), ..c.served(None) }));
    assert!(!rejected(&c, &c.served(Some(9))));
    c.update(1);
    assert!(!rejected(&c, &c.served(Some(2))), "it works with them");
    c.view.leader = None;
    assert!(rejected(&c, &c.served(Some(9))), "the list may be outdated");
}

#[test]
fn a_site_rejects_options_only_for_its_own_member() {
    let mut c = case();
    assert_eq!(accepted(&c.view), Ok(()));
    c.reject();
    assert_eq!(accepted(&c.view).unwrap_err().detail.as_deref(), Some("bad flag"));
    Arc::make_mut(c.view.sites[0].observation.as_mut().unwrap()).rejected = Some(Box::new(exit(2)));
    assert_eq!(accepted(&c.view), Ok(()));
}

#[test]
fn a_new_member_gets_only_what_a_voter_runs_with() {
    let mut c = case();
    c.desired.options.quota_bytes = 1;
    c.stop(2, AWAY);
    let given = |c: &Case| for_new_member(&c.view, &c.desired, &c.view.members[2]);
    assert_eq!(given(&c).as_ref(), Some(&c.old));
    c.update(1);
    assert_eq!(given(&c), Some(EtcdOptions { quota_bytes: c.old.quota_bytes, ..c.desired.options.clone() }));
    c.reject();
    assert_eq!(given(&c).as_ref(), Some(&c.old));
    c.stop(0, AWAY);
    c.stop(1, AWAY);
    assert_eq!(given(&c), None);
}

#[test]
fn a_seed_gets_what_has_served_with_the_timers_of_the_spec() {
    let c = case();
    let wanted =
        EtcdOptions { version: "3.9".into(), quota_bytes: 1, election_ms: 7, ..c.desired.options.clone() };
    assert_eq!(for_lone_member(None, &wanted), wanted);
    assert_eq!(for_lone_member(Some(&c.served(None)), &wanted), EtcdOptions { election_ms: 7, ..c.old });
}

#[test]
fn a_failing_member_gets_the_earlier_and_the_new_options_in_turn() {
    let c = case();
    let (served, new) = (c.served(Some(1)), &c.desired.options);
    assert_eq!(c.attempt(Some(&served), new), Some(Attempt::Back(c.old.clone())));
    assert_eq!(c.attempt(Some(&served), &c.old), Some(Attempt::Forward(new.clone())));
    assert_eq!(c.attempt(None, &c.old), Some(Attempt::Forward(new.clone())));
    assert_eq!(c.attempt(None, new), None);
}

#[test]
fn a_failing_member_does_not_go_below_the_format_of_the_data() {
    let mut c = case();
    let new = EtcdOptions { version: "3.7".into(), ..c.desired.options.clone() };
    let served = c.served(None);
    c.format(0, 7);
    c.format(1, 6);
    assert_eq!(c.attempt(Some(&served), &new), Some(Attempt::Back(c.old.clone())));
    c.format(1, 7);
    let back = EtcdOptions { version: "3.7".into(), ..c.old.clone() };
    assert_eq!(c.attempt(Some(&served), &new), Some(Attempt::Back(back)));
}

#[test]
fn a_failing_member_gets_no_quota_or_version_that_has_not_passed_its_checks() {
    let forward = |change: fn(&mut Case), rejected| {
        let mut c = case();
        c.view.members[1].space.size = 1 << 20;
        change(&mut c);
        match c.attempt(Some(&c.served(rejected)), &c.old) {
            Some(Attempt::Forward(options)) => (options.version, options.quota_bytes != c.old.quota_bytes),
            other => panic!("{other:?}"),
        }
    };
    let old = case().old.version;
    assert_eq!(forward(|c| c.desired.options.quota_bytes = 1, None), (old.clone(), false));
    assert_eq!(forward(|c| c.desired.options.quota_bytes = 1 << 24, None), (old.clone(), true));
    assert_eq!(
        forward(|c| (c.desired.options.quota_bytes, c.view.leader) = (1 << 24, None), None),
        (old.clone(), false)
    );
    assert_eq!(forward(|c| c.desired.options.version = "3.6.99".into(), None), (old.clone(), false));
    assert_eq!(forward(|c| c.desired.options.version = "3.6.99".into(), Some(1)), ("3.6.99".into(), false));
    assert_eq!(forward(|c| c.desired.options.version = "3.9".into(), Some(1)), (old, false));
}

#[test]
fn a_voter_that_was_down_when_the_spec_changed_gets_no_refused_quota() {
    let mut c = case();
    (c.view.members[1].space.size, c.desired.options.quota_bytes) = (1 << 20, 1);
    c.stop(0, AWAY);
    let quota = |options: EtcdOptions| options.quota_bytes;
    assert_eq!(quota(for_stopped_voter(&c.view, &c.desired, None, MemberId(1))), c.old.quota_bytes);
    let served = Served { options: EtcdOptions { quota_bytes: 7, ..c.old.clone() }, rejected: None };
    assert_eq!(quota(for_stopped_voter(&c.view, &c.desired, Some(&served), MemberId(1))), 7);
    let Some(Attempt::Forward(forward)) = c.attempt(None, &c.old) else {
        panic!("the flag may be the repair")
    };
    assert_eq!(forward.quota_bytes, c.old.quota_bytes);
}

#[test]
fn ports_and_roots_belong_to_one_member() {
    let (old, site) = (case().old, "east".parse().unwrap());
    assert_eq!(common(&EtcdOptions { peer_ports: vec![1], trusts: vec![site], ..old.clone() }), old);
}

#[test]
fn a_start_with_a_change_may_be_slow_until_the_change_is_taken_back() {
    let old = case().old;
    let changes: [fn(&mut EtcdOptions); 3] =
        [|new| new.version = "3.7".into(), |new| new.flags.push("new=1".into()), |new| new.quota_bytes += 1];
    let mut all = old.clone();
    for change in changes {
        change(&mut all);
    }
    let limit = |tried: &EtcdOptions, declared| {
        let times = [WITHDRAWN_MS - 1, WITHDRAWN_MS, TRIAL_MS - 1, TRIAL_MS];
        times.into_iter().find(|silent_ms| hangs(&old, tried, declared, *silent_ms))
    };
    for change in changes {
        let mut tried = old.clone();
        change(&mut tried);
        let limits = [None, Some(&all), Some(&old)].map(|declared| limit(&tried, declared));
        assert_eq!(limits, [TRIAL_MS, TRIAL_MS, WITHDRAWN_MS].map(Some), "{tried:?}");
    }
    assert_eq!(limit(&EtcdOptions { peer_ports: vec![1], ..old.clone() }, Some(&all)), None);
}
