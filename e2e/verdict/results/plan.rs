//! Which cases run next. Pure: it follows from the list, the results and the time, and from nothing else.

use anyhow::{Result, ensure};

use super::case::{self, KUBERNETES, MACHINES};
use super::record::Records;

/// The start and the end of three Kubernetes clusters with their agents, s.
const CLUSTERS_S: u64 = 150;

/// The cases of one command.
pub(crate) type Batch<'a> = Vec<&'a str>;

/// The cases of one tier, or those whose names contain one of `names`. A name selects cases of the tier for load only
/// if it matches no other one.
pub(crate) fn selected<'a>(list: &'a [String], names: &[String], load: bool) -> Result<Vec<&'a str>> {
    let all = || list.iter().map(String::as_str);
    let unknown = names.iter().find(|name| !all().any(|case| case.contains(*name)));
    ensure!(
        unknown.is_none(),
        "no case matches {}; for a unit test use make test ARGS=NAME",
        unknown.map_or("", |name| name)
    );
    let in_tier = |case: &str| case::is_load(case) == load;
    let selects = |name: &String, case: &str| {
        case.contains(name) && (in_tier(case) || !all().any(|other| other.contains(name) && in_tier(other)))
    };
    let wanted = |case: &&str| {
        if names.is_empty() { in_tier(case) } else { names.iter().any(|name| selects(name, case)) }
    };
    Ok(all().filter(wanted).collect())
}

/// How much longer a case makes its batch, s.
fn cost(case: &str, records: &Records) -> u64 {
    let is_alone =
        ["::alone", "::go_on_", "::an_api_server_is_away", "::load"].iter().any(|part| case.contains(part));
    let (guess, at_once) = match case::group(case) {
        MACHINES => (60, 3),
        KUBERNETES => (150, if is_alone { 1 } else { 2 }),
        _ => (600, 1),
    };
    records.0.get(case).map_or(guess, |record| record.seconds).div_ceil(at_once)
}

/// The cases whose last pass is oldest, as many as fit into `seconds`. One that does not fit is passed over.
pub(crate) fn batches<'a>(
    mut cases: Vec<&'a str>,
    records: &Records,
    seconds: Option<u64>,
) -> Vec<Batch<'a>> {
    // Stable, and those that have never passed come first.
    cases.sort_by_key(|case| records.0.get(*case).and_then(|record| record.passed));
    let (mut batches, mut left): (Vec<Batch<'a>>, _) = (Vec::new(), seconds.unwrap_or(u64::MAX));
    for case in cases {
        let group = case::group(case);
        let joins = |batch: &Batch<'_>| batch.iter().all(|other| case::group(other) == group);
        let batch = batches.iter().position(joins).filter(|_| [MACHINES, KUBERNETES].contains(&group));
        let start = if batch.is_none() && group == KUBERNETES { CLUSTERS_S } else { 0 };
        let Some(rest) = left.checked_sub(start + cost(case, records)) else { continue };
        left = rest;
        match batch {
            Some(batch) => batches[batch].push(case),
            None => batches.push(vec![case]),
        }
    }
    batches
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::super::record::State;
    use super::*;

    const A: &str = "a::a::etcd_3_6";
    const B: &str = "b::b::etcd_3_5";
    const POD: &str = "kubernetes::losses::pod::alone";
    const OUTAGE: &str = "kubernetes::losses::outage::load";

    /// Each case has passed in this order, and has taken so long.
    fn passed(runs: &[(&str, u64)]) -> Records {
        let mut records = Records::default();
        for ((case, seconds), second) in runs.iter().zip(1..) {
            records.add(
                case,
                State::Passed,
                String::new(),
                *seconds,
                Timestamp::from_second(second).unwrap(),
            );
        }
        records
    }

    #[test]
    fn the_oldest_pass_comes_first_and_a_group_runs_together() {
        let records = passed(&[(B, 1), ("dist", 1), (POD, 1), (A, 1)]);
        let all = vec![A, B, POD, "charts", "dist"];
        assert_eq!(batches(all, &records, None), [vec!["charts"], vec![B, A], vec!["dist"], vec![POD]]);
    }

    #[test]
    fn what_does_not_fit_keeps_no_other_case_from_running() {
        let records = passed(&[("dist", 3_000), (POD, 100), (B, 30), (A, 30)]);
        let within = |seconds| batches(vec![A, B, POD, "dist"], &records, Some(seconds));
        assert_eq!(within(CLUSTERS_S + 110), [[POD], [B]]);
        assert_eq!(within(100), [[B, A]]);
        assert_eq!(within(5), [] as [Vec<&str>; 0]);
    }

    #[test]
    fn a_failure_does_not_move_a_case_back() {
        let mut records = passed(&[(A, 30), (B, 30)]);
        records.add(A, State::Failed, String::new(), 1, Timestamp::MAX);
        assert_eq!(batches(vec![B, A], &records, Some(10)), [[A]]);
    }

    #[test]
    fn the_tier_for_load_runs_only_on_request() {
        let list = [A, POD, OUTAGE].map(String::from);
        let select = |names: &[&str], load| {
            selected(&list, &names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>(), load)
        };
        assert_eq!(select(&[], false).unwrap(), [A, POD]);
        assert_eq!(select(&[], true).unwrap(), [OUTAGE]);
        assert_eq!(select(&["losses"], false).unwrap(), [POD]);
        assert_eq!(select(&["outage", "a::a"], false).unwrap(), [A, OUTAGE]);
        assert!(select(&["losses", "none"], false).is_err());
    }
}
