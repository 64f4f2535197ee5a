//! Many etcds at the same three sites (rule I29). Each is a world of its own; they share time and the queues of the sites.

use quorate_core::restart::rollout::queue::{Limits, Rollouts};

use super::*;

const OLD: &str = "3.6";
const NEW: &str = "3.6.17";

struct Fleet {
    etcds: Vec<Play>,
    limits: Limits,
}

/// The versions with which the members run.
fn versions(play: &Play) -> Vec<&str> {
    let volumes = play.0.sites.iter().flat_map(|site| &site.volumes);
    volumes
        .filter(|v| v.process == Process::Running)
        .filter_map(|v| Some(v.running.as_ref()?.version.as_str()))
        .collect()
}

fn is_done(play: &Play) -> bool {
    versions(play) == [NEW; 3]
}

fn is_untouched(play: &Play) -> bool {
    versions(play) == [OLD; 3] && play.restarts().is_empty()
}

impl Fleet {
    /// An etcd in each of these namespaces. With `spread` each site leads a third of them.
    fn of(namespaces: &[&str], limits: Limits, spread: bool) -> Self {
        let one = |(number, namespace): (usize, &&str)| {
            let mut play = Play::named((namespace, &format!("etcd{number}")), &THREE, 0);
            let mut spec = over(&THREE);
            spec["update"] = json!({"soakSeconds": 0});
            spec["clusters"].as_array_mut().unwrap().rotate_left(if spread { number % 3 } else { 0 });
            spec["leader"] = json!({"prefer": [spec["clusters"][0]["name"]]});
            play.apply(&THREE, &spec);
            play
        };
        let mut fleet = Self { etcds: namespaces.iter().enumerate().map(one).collect(), limits };
        for name in THREE {
            fleet.restart(name);
        }
        fleet.until(200, |all| all.iter().all(|play| play.settled(3) && play.leader() == preferred(play)));
        fleet
    }

    /// Single voters at east, of which the first is in this wave.
    fn of_single_voters(count: usize, first_wave: u16) -> Self {
        let one = |number| {
            let mut play = Play::named(("etcd", &format!("etcd{number}")), &["east"], 0);
            play.set("east").setup.wave = (number == 0).then_some(first_wave);
            play.apply(&["east"], &single());
            play
        };
        let mut fleet = Self { etcds: (0..count).map(one).collect(), limits: Limits::default() };
        fleet.restart("east");
        fleet.until(200, |all| all.iter().all(|play| play.settled(1)));
        fleet
    }

    /// Restarts the agent of a site, which forgets its queue.
    fn restart(&mut self, name: &str) {
        let rollouts = Rollouts::new(site(name), self.limits.clone(), self.etcds[0].0.now);
        for play in &mut self.etcds {
            play.set(name).setup.rollouts = Some(rollouts.clone());
            play.restart(name);
        }
    }

    fn change(&mut self, etcds: std::ops::Range<usize>, field: &str, value: &Value) {
        for play in &mut self.etcds[etcds] {
            let mut spec = json!(play.at("east").cr.as_ref().unwrap().spec);
            spec[field] = value.clone();
            play.apply(&THREE[..play.0.sites.len()], &spec);
        }
    }

    fn upgrade(&mut self) {
        self.change(0..self.etcds.len(), "version", &json!(NEW));
    }

    fn breaks(&mut self, etcds: std::ops::Range<usize>) {
        for site in self.etcds[etcds].iter_mut().flat_map(|play| &mut play.0.sites) {
            site.setup.broken_etcd = Some(NEW);
        }
    }

    /// Runs until a condition holds; false if it does not within so many seconds.
    fn run(&mut self, seconds: u64, mut holds: impl FnMut(&[Play]) -> bool) -> bool {
        (0..seconds * 2).any(|_| {
            for play in &mut self.etcds {
                play.run(500, |_| false);
            }
            holds(&self.etcds)
        })
    }

    #[track_caller]
    fn until(&mut self, limit_s: u64, holds: impl FnMut(&[Play]) -> bool) {
        assert!(self.run(limit_s, holds), "not in time: {:#?}", self.decisions());
    }

    fn decisions(&self) -> Vec<String> {
        self.etcds.iter().map(|play| play.status("east").decision).collect()
    }

    fn count(&self, name: &str, code: Code) -> usize {
        self.etcds.iter().filter(|play| play.reason(name) == Some(code)).count()
    }
}

fn preferred(play: &Play) -> Option<&str> {
    Some(play.at("east").cr.as_ref()?.spec.preferred_leaders().first()?.as_str())
}

#[test]
fn of_200_etcds_no_more_than_the_set_number_change_at_once() {
    let namespaces: Vec<_> = (0..200).map(|number| format!("tenant{}", number % 50)).collect();
    let namespaces: Vec<_> = namespaces.iter().map(String::as_str).collect();
    let mut fleet = Fleet::of(&namespaces, Limits { at_once: 20, ..Limits::default() }, true);
    fleet.upgrade();
    let mut most = 0;
    let mut counted = |all: &[Play]| {
        most = most.max(all.iter().filter(|play| !is_done(play) && versions(play) != [OLD; 3]).count());
        all.iter().all(is_done)
    };
    assert!(!fleet.run(100, &mut counted));
    fleet.restart("north");
    fleet.until(1_500, counted);
    assert_eq!(most, 20);
}

#[test]
fn two_etcds_go_back_and_the_others_stay_untouched() {
    let flag = json!({"flags": {"auth-token": "jwt,priv-key=/key"}});
    for (spread, field, value, back) in [
        (false, "version", json!(NEW), json!(OLD)),
        (true, "version", json!(NEW), json!(OLD)),
        (true, "etcd", flag, json!({})),
    ] {
        let mut fleet = Fleet::of(&["etcd"; 8], Limits::default(), spread);
        fleet.breaks(0..8);
        fleet
            .etcds
            .iter_mut()
            .flat_map(|play| &mut play.0.sites)
            .for_each(|site| site.setup.lacks_key_file = true);
        fleet.change(0..8, field, &value);
        for restarted in THREE {
            fleet.run(120, |_| false);
            let counts = [Code::OptionsRejected, Code::RolloutHalted].map(|code| fleet.count("west", code));
            assert_eq!(counts, [2, 6], "{field}: {:#?}", fleet.decisions());
            assert_eq!(fleet.etcds.iter().filter(|play| is_untouched(play)).count(), 6);
            fleet.restart(restarted);
        }
        fleet.run(60, |_| false);
        let halted = fleet.etcds.iter_mut().find(|play| is_untouched(play)).unwrap();
        assert!(!halted.at("east").agents[0].controller.is_active(), "waiting costs nothing");
        let old = halted.listed();
        halted.wipe("north");
        let name = halted.0.key.clone();
        fleet.until(120, |all| {
            all.iter().any(|play| {
                play.0.key == name && play.listed() != old && play.status("east").arithmetic.alive == 3
            })
        });
        fleet.change(0..8, field, &back);
        fleet.until(120, |all| all.iter().all(|play| play.settled(3) && play.reason("east").is_none()));
    }
}

#[test]
fn etcds_that_hang_with_a_change_hold_up_the_others_across_a_restart_of_the_agent() {
    for (voters, first_wave, tried) in [(1, 0, 1), (1, 1, 2), (3, 1, 2)] {
        let mut fleet = match voters {
            1 => Fleet::of_single_voters(4, first_wave),
            _ => Fleet::of(&["etcd"; 4], Limits::default(), false),
        };
        let sites = fleet.etcds.iter_mut().flat_map(|play| &mut play.0.sites);
        sites.for_each(|site| site.setup.hangs_with = Some(NEW));
        fleet.upgrade();
        let touched = |all: &[Play]| all.iter().filter(|play| !play.restarts().is_empty()).count();
        fleet.until(180, |all| touched(all) == tried);
        fleet.run(60, |_| false);
        for name in &THREE[..voters] {
            fleet.restart(name);
        }
        assert!(!fleet.run(800, |all| touched(all) > tried), "{voters}: {:#?}", fleet.decisions());
        let counts = [Code::OptionsRejected, Code::RolloutHalted].map(|code| fleet.count("east", code));
        assert_eq!(counts, [tried, 4 - tried], "{voters}: {:#?}", fleet.decisions());
        assert!(fleet.etcds.iter().all(|play| versions(play) == vec![OLD; voters]));
    }
}

#[test]
fn an_etcd_that_is_down_before_its_change_holds_up_higher_waves_and_halts_none() {
    let mut fleet = Fleet::of_single_voters(2, 0);
    fleet.upgrade();
    fleet.until(20, |all| all[0].status("east").update().is_some());
    fleet.etcds[0].end("east", Process::Unknown);
    assert!(!fleet.run(700, |all| !all[1].restarts().is_empty()), "{:#?}", fleet.decisions());
    assert!(fleet.decisions()[1].ends_with("etcd/etcd0 of wave 0 goes first"), "{:#?}", fleet.decisions());
    fleet.etcds[0].returns("east");
    fleet.until(180, |all| all.iter().all(|play| versions(play) == [NEW]));
}

#[test]
fn a_tenant_does_not_halt_the_change_of_another() {
    let mut fleet = Fleet::of(&["bad", "bad", "bad", "good", "good"], Limits::default(), false);
    fleet.breaks(0..3);
    for site in fleet.etcds[..3].iter_mut().flat_map(|play| &mut play.0.sites) {
        site.setup.wave = Some(0);
    }
    fleet.restart("east");
    fleet.change(0..3, "version", &json!(NEW));
    fleet.until(180, |all| all.iter().any(|play| play.reason("east") == Some(Code::RolloutHalted)));
    fleet.upgrade();
    fleet.until(180, |all| all[3..].iter().all(is_done));
}

#[test]
fn the_wave_of_a_trusted_namespace_goes_first_even_if_its_spec_comes_last() {
    let limits = Limits { trusted_namespaces: vec!["ops".to_owned()], ..Limits::default() };
    let mut fleet = Fleet::of(&["a", "b", "ops"], limits, false);
    fleet.etcds[2].set("east").setup.wave = Some(0);
    fleet.restart("east");
    fleet.run(60, |_| false);
    fleet.change(0..2, "version", &json!(NEW));
    fleet.run(20, |_| false);
    fleet.upgrade();
    fleet.until(30, |all| all[0].status("west").decision.ends_with("ops/etcd2 of wave 0 goes first"));
    fleet.until(180, |all| {
        assert!(all[..2].iter().all(is_untouched));
        is_done(&all[2])
    });
    fleet.until(180, |all| all.iter().all(is_done));
}

#[test]
fn an_etcd_that_is_hibernated_with_a_rejected_change_keeps_the_brake_on() {
    let mut fleet = Fleet::of(&["etcd"; 2], Limits { halt_after: 1, ..Limits::default() }, false);
    fleet.breaks(0..2);
    (fleet.etcds[0].0.options.backups, fleet.etcds[0].0.setup.hibernate) = (true, Some(false));
    for name in THREE {
        fleet.restart(name);
    }
    fleet.upgrade();
    fleet.until(180, |all| all[1].reason("east") == Some(Code::RolloutHalted));
    fleet.run(60, |_| false);
    fleet.change(0..1, "hibernate", &json!(true));
    fleet.until(180, |all| all[0].status("east").hibernated.is_some_and(|hibernated| hibernated.sealed));
    assert!(!fleet.run(120, |all| !is_untouched(&all[1])), "{:#?}", fleet.decisions());
    assert_eq!(fleet.etcds[1].reason("east"), Some(Code::RolloutHalted));
}

#[test]
fn a_spec_that_only_one_site_needs_becomes_effective_at_once() {
    let (mut play, mut spec) = (Play::of(&["east"]), single());
    play.apply(&["east"], &spec);
    play.settle(1, 60);
    for soak in 1..=5 {
        play.wait(7);
        let before = play.status("east").generation;
        spec["update"] = json!({"soakSeconds": soak});
        play.apply(&["east"], &spec);
        play.until(3, |play| play.status("east").generation > before);
    }
}
