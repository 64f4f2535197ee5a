//! One change of many etcds (rule I29).

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use quorate_core::condition::Status;
use quorate_core::convergence::problems;
use quorate_core::reason::Code;
use quorate_harness::case::{Case, Cases, Minor, Outcome, Suite};
use quorate_harness::page::{self, Runner};
use quorate_harness::process::Kind;
use quorate_harness::sites::{FEDERATION, THREE};
use quorate_link::clock::Clock;

use crate::support::operator::{Operator, operate};
use crate::support::versions::{install, own_programs, program_that_exits};

pub(super) const CASES: Cases = Cases::of(
    module_path!(),
    &[Suite::Operations],
    &[Case::new("two_of_eight_etcds_go_back_and_six_stay_untouched", halted).on(&[Minor::V3_5])],
);

/// The first one by name gets the ports that the harness observes.
const NAMES: [&str; 8] = [FEDERATION, "more1", "more2", "more3", "more4", "more5", "more6", "more7"];
/// Eight etcds are bootstrapped four at a time.
const DEADLINE: Duration = Duration::from_mins(6);
/// A new agent admits nothing for 30 s, and then needs some seconds for a restart.
const WATCHED: Duration = Duration::from_secs(50);

fn apply(operator: &Operator, minor: Minor, version: &str) -> Result<()> {
    let spec = operator.spec(&THREE, &["update: {soakSeconds: 0}"]);
    let spec = spec.replace(&format!("version: \"{minor}\""), &format!("version: \"{version}\""));
    for (site, name) in operator.mesh.sites.iter().flat_map(|site| NAMES.map(|name| (site, name))) {
        site.apply(name, &spec.replace(&format!("name: {FEDERATION}"), &format!("name: {name}")))?;
    }
    Ok(())
}

fn named(all: &[Status], code: Code) -> BTreeSet<&str> {
    let has = |status: &&Status| status.reason.as_ref().is_some_and(|reason| reason.code == code);
    all.iter().filter(has).map(|status| status.name.as_str()).collect()
}

fn are_whole(all: &[Status]) -> bool {
    all.len() == NAMES.len() && all.iter().all(|status| status.arithmetic.alive == 3)
}

/// Waits for the statuses that a command prints at west.
async fn until(operator: &Operator, args: &[&str], good: impl Fn(&[Status]) -> bool) -> Result<Vec<Status>> {
    let clock = Clock::start();
    loop {
        let all: Vec<Status> = serde_json::from_value(operator.json("west", args).await?)?;
        if good(&all) {
            return Ok(all);
        }
        let found: Vec<_> = all.iter().map(|one| (&one.name, &one.decision, problems(one))).collect();
        ensure!(clock.elapsed() < DEADLINE, "{args:?}: {found:#?}");
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

/// The name and the pid of each etcd process of these federations.
fn processes(operator: &Operator, names: &BTreeSet<&str>) -> BTreeSet<(String, i32)> {
    let all = THREE.iter().flat_map(|site| operator.mesh.run.of(site, Kind::Etcd));
    let all = all.filter_map(|etcd| Some((etcd.flag("name")?.to_owned(), etcd.pid)));
    all.filter(|(member, _)| member.split('-').next().is_some_and(|name| names.contains(name))).collect()
}

fn halted(minor: Minor) -> Result<Outcome> {
    operate(minor, &THREE, async |operator| {
        own_programs(operator, minor)?;
        install(operator, &THREE, "3.6", &program_that_exits(operator)?)?;
        apply(operator, minor, &minor.to_string())?;
        operator.start_all().await?;
        until(operator, &["status"], |all| are_whole(all) && all.iter().all(|one| one.decision == "Done"))
            .await?;
        let [problems] = page::adapted("operate/fleet.md", Runner::Planned, &[])?;
        let problems: Vec<_> = problems.split_whitespace().skip(1).collect();
        until(operator, &problems, <[Status]>::is_empty).await?;
        let before = processes(operator, &NAMES.into());
        apply(operator, minor, "3.6")?;
        let is_halted = |all: &[Status]| {
            are_whole(all)
                && [Code::OptionsRejected, Code::RolloutHalted].map(|code| named(all, code).len()) == [2, 6]
        };
        let all = until(operator, &problems, is_halted).await?;
        println!("{}", String::from_utf8_lossy(&operator.run("west", &problems).await?.stdout));
        let halted = all
            .iter()
            .find(|one| named(&all, Code::RolloutHalted).contains(one.name.as_str()))
            .context("none")?;
        let is_named = |name: &&str| halted.decision.contains(&format!("demo/{name}"));
        ensure!(named(&all, Code::OptionsRejected).iter().all(is_named), "{}", halted.decision);
        operator.kill_agents(&THREE).await?;
        operator.start_all().await?;
        tokio::time::sleep(WATCHED).await;
        until(operator, &problems, is_halted).await?;
        let untouched = processes(operator, &named(&all, Code::RolloutHalted));
        ensure!(
            untouched.len() == 18 && untouched.is_subset(&before),
            "{untouched:?}, and before {before:?}"
        );
        apply(operator, minor, &minor.to_string())?;
        // The two keep a warning about their exits.
        let rejected = named(&all, Code::OptionsRejected);
        let is_over = |now: &[Status]| {
            now.iter().map(|one| one.name.as_str()).collect::<BTreeSet<_>>() == rejected
                && now.iter().all(|one| one.decision == "Done")
        };
        until(operator, &problems, is_over).await.map(drop)
    })
}
