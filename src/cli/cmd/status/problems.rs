//! `quorate status --problems`: only the etcds that need a person.

use quorate_core::condition::Status;
use quorate_core::convergence::problems;

use super::health;
use crate::cmd::target::full_name;
use crate::failure::Failure;
use crate::output::table::{count, table};
use crate::output::{Format, json};

/// The caller prints the `unreadable` files of the agent after a table. A list of statuses has no place for them.
pub(super) fn render(all: &[Status], unreadable: &[String], output: Format) -> Result<String, Failure> {
    for problem in unreadable.iter().filter(|_| matches!(output, Format::Json | Format::Yaml)) {
        eprintln!("warning: the agent cannot read {problem}");
    }
    let mut troubled: Vec<&Status> = all.iter().filter(|status| !problems(status).is_empty()).collect();
    troubled.sort_by_key(|status| (health(status), full_name(status)));
    let row = |status: &&Status| {
        let voters = format!("{}/{}", status.arithmetic.alive, status.arithmetic.voters);
        let decision = (output == Format::Wide).then(|| status.decision.clone());
        [full_name(status), voters, problems(status).join(", ")].into_iter().chain(decision).collect()
    };
    let headings =
        &["FEDERATION", "VOTERS", "PROBLEMS", "DECISION"][..3 + usize::from(output == Format::Wide)];
    match (output, troubled.first()) {
        (Format::Json, _) => json::json(&troubled),
        (Format::Yaml, _) => json::yaml(&troubled),
        (Format::Table | Format::Wide, None) if !unreadable.is_empty() => {
            Ok(format!("problems in {}, and in no status\n", count(unreadable.len(), "file")))
        }
        (Format::Table | Format::Wide, None) => {
            Ok(format!("no problems in {}\n", count(all.len(), "federation")))
        }
        (Format::Table | Format::Wide, Some(first)) => Ok(format!(
            "{}\n{} of {}; `quorate status {}` shows the causes and the remedies of the first.\n",
            table(0, headings, troubled.iter().map(row).collect()),
            troubled.len(),
            count(all.len(), "federation"),
            full_name(first)
        )),
    }
}

#[test]
fn only_troubled_etcds_are_listed() {
    use quorate_core::reason::{Code, Reason};
    let with = |name: &str, reason: Option<Code>| Status {
        name: name.to_owned(),
        namespace: "etcd".to_owned(),
        reason: reason.map(Reason::new),
        ..Status::default()
    };
    let mut all = vec![
        with("fine", None),
        with("waits", Some(Code::RolloutWaits)),
        with("rests", Some(Code::Hibernated)),
    ];
    assert_eq!(render(&all, &[], Format::Table).unwrap(), "no problems in 3 federations\n");
    assert_eq!(render(&all, &[], Format::Json).unwrap().trim(), "[]");
    assert_eq!(
        render(&all, &["a.yaml".to_owned()], Format::Table).unwrap(),
        "problems in 1 file, and in no status\n"
    );
    all.push(Status { alarms: vec!["NOSPACE".to_owned()], ..with("halted", Some(Code::RolloutHalted)) });
    let text = render(&all, &[], Format::Table).unwrap();
    assert!(text.contains("RolloutHalted, NOSPACE") && text.contains("1 of 4 federations"), "{text}");
}
