use super::*;

/// A site whose agent has run for a while. Its etcds are named `namespace/name`.
struct Site {
    rollouts: Rollouts,
    tickets: BTreeMap<&'static str, Ticket>,
    now: u64,
}

fn site(name: &str) -> SiteName {
    SiteName::new(name).unwrap()
}

impl Site {
    fn new(at_once: u16, trusted: &[&str]) -> Self {
        let trusted_namespaces = trusted.iter().map(ToString::to_string).collect();
        let limits = Limits { at_once, trusted_namespaces, ..Limits::default() };
        Self { rollouts: Rollouts::new(site("east"), limits, 0), tickets: BTreeMap::new(), now: GATHER_MS }
    }

    fn report(&mut self, etcd: &'static str, report: Report) {
        let (namespace, name) = etcd.split_once('/').unwrap();
        let key = FederationKey {
            namespace: ObjectName::new(namespace).unwrap(),
            name: ObjectName::new(name).unwrap(),
        };
        self.tickets
            .entry(etcd)
            .or_insert_with(|| self.rollouts.enter(key, self.now))
            .report(report, self.now);
    }

    fn set(&mut self, etcds: &[&'static str], wave: u16, change: Option<(&str, Stage)>) {
        let change =
            change.map(|(items, stage)| Change { items: items.split(' ').map(Into::into).collect(), stage });
        for etcd in etcds {
            self.report(etcd, Report { wave, executor: Some(site("east")), change: change.clone() });
        }
    }

    fn ask(&self, etcd: &str) -> String {
        let answer = self.tickets[etcd].take_place(self.now, 0);
        answer.map_or_else(
            |reason| format!("{} {}", reason.code.name(), reason.detail.unwrap()),
            |()| "go".to_owned(),
        )
    }

    fn goes(&self, etcd: &str) -> bool {
        self.ask(etcd) == "go"
    }
}

#[test]
fn no_more_etcds_try_a_change_than_may_reject_it() {
    let mut east = Site::new(4, &[]);
    east.set(&["a/1", "a/2", "a/3", "a/4", "a/5"], 1, Some(("new", Stage::Ready)));
    assert_eq!(["a/3", "a/2", "a/1"].map(|etcd| east.goes(etcd)), [false, true, true]);
    east.set(&["a/1", "a/2"], 1, Some(("new", Stage::Running)));
    east.now += PROOF_MS - 1_000;
    assert!(!east.goes("a/3"));
    east.now += 1_000;
    assert!(east.goes("a/3") && east.goes("a/4"));
    east.set(&["a/3", "a/4"], 1, Some(("new", Stage::Running)));
    east.now += PROOF_MS;
    assert_eq!(east.ask("a/5"), "RolloutWaits it changes at most 4 etcds at a time");
    east.tickets.remove("a/1");
    assert!(east.goes("a/5"));
}

#[test]
fn the_brake_holds_the_same_change_of_the_same_tenant() {
    let mut east = Site::new(4, &[]);
    east.set(&["a/1"], 1, Some(("new", Stage::Rejected)));
    east.set(&["a/2"], 1, Some(("new", Stage::Starting)));
    east.set(&["a/3", "b/1"], 1, Some(("flag new", Stage::Ready)));
    east.set(&["a/4"], 1, Some(("other", Stage::Ready)));
    assert!(east.ask("a/3").starts_with("RolloutWaits"));
    east.now += TRIAL_MS;
    assert_eq!(east.ask("a/3"), "RolloutHalted new in a/1, a/2", "a program that hangs counts too");
    assert!(east.goes("b/1") && east.goes("a/4"));
    east.set(&["a/2"], 1, None);
    east.now += GATHER_MS - 1_000;
    assert_eq!(
        east.ask("a/3"),
        "RolloutWaits it allows 30 s for the same commit to reach its other etcds",
        "the commit that takes it back may reach this etcd last"
    );
    east.now += 1_000;
    assert!(east.goes("a/3"));
}

#[test]
fn one_rejection_in_a_lower_wave_halts_the_higher_ones() {
    let mut east = Site::new(4, &[]);
    east.set(&["a/first"], 0, Some(("new", Stage::Rejected)));
    east.set(&["a/same"], 0, Some(("new", Stage::Ready)));
    east.set(&["a/later"], 1, Some(("new", Stage::Ready)));
    assert_eq!(east.ask("a/later"), "RolloutHalted new in a/first");
    assert!(east.goes("a/same"));
}

#[test]
fn only_trusted_namespaces_count_for_others() {
    for (trusted, counts) in [(&["ops"][..], true), (&["*"], true), (&["b"], false), (&[], false)] {
        for (stage, held) in
            [(Stage::Rejected, "RolloutHalted"), (Stage::Waiting, "RolloutWaits ops/2 of wave 0")]
        {
            let mut east = Site::new(4, trusted);
            east.set(&["ops/1", "ops/2"], 0, Some(("new", stage)));
            east.set(&["b/1"], 1, Some(("new", Stage::Ready)));
            east.now += GATHER_MS;
            let answer = east.ask("b/1");
            assert!(answer.starts_with(if counts { held } else { "go" }), "{trusted:?} {stage:?}: {answer}");
        }
    }
}

#[test]
fn a_higher_wave_waits_a_moment_for_the_commit_to_reach_a_lower_one() {
    let mut east = Site::new(4, &[]);
    east.set(&["a/first"], 0, None);
    east.set(&["a/second", "b/alone"], 1, Some(("new", Stage::Ready)));
    east.now += GATHER_MS - 1_000;
    assert!(!east.goes("a/second") && east.goes("b/alone"));
    east.now += 1_000;
    assert!(east.goes("a/second"));
}

#[test]
fn a_tenant_whose_changes_never_end_delays_others_only_for_a_while() {
    let mut east = Site::new(1, &[]);
    east.set(&["a/1"], 1, Some(("new", Stage::Running)));
    east.set(&["a/2"], 0, Some(("other", Stage::Ready)));
    east.now += 1_000;
    east.set(&["b/1"], 9, Some(("new", Stage::Ready)));
    east.set(&["a/1"], 1, Some(("old", Stage::Trying)));
    east.now += PLACE_MS - 2_000;
    assert!(!east.goes("b/1"));
    east.now += 1_000;
    assert!(!east.goes("a/2") && east.goes("b/1"));
}

#[test]
fn a_new_agent_first_sees_all_its_etcds() {
    let mut east = Site { now: GATHER_MS - 1, ..Site::new(4, &[]) };
    east.set(&["a/1"], 1, Some(("new", Stage::Ready)));
    assert!(east.goes("a/1"), "it has no other");
    east.set(&["a/2"], 1, Some(("new", Stage::Ready)));
    let held = east.tickets["a/2"].take_place(east.now, 0).unwrap_err();
    assert_eq!([east.now, GATHER_MS].map(|now| east.tickets["a/2"].has_news(&held, now)), [false, true]);
}

#[test]
fn sites_that_execute_take_turns() {
    let turns = (0..12).filter(|unix_s| {
        let mut east = Site::new(4, &[]);
        east.set(&["a/1"], 1, Some(("new", Stage::Ready)));
        east.report("a/2", Report { wave: 1, executor: Some(site("central")), change: None });
        east.tickets["a/1"].take_place(east.now, *unix_s).is_ok()
    });
    assert_eq!(turns.collect::<Vec<_>>(), [5, 6, 7]);
}
