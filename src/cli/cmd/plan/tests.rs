use super::*;
use crate::cmd::status::tests::{edge, fixture, moving, not_bootstrapped, stopped};

#[test]
fn plans_in_every_mood() {
    insta::assert_snapshot!("done", text(&fixture(|_| {})));
    insta::assert_snapshot!("moving", text(&moving()));
    insta::assert_snapshot!("edge", text(&edge()));
    insta::assert_snapshot!("stopped", text(&stopped()));
    insta::assert_snapshot!("unborn", text(&not_bootstrapped()));
}

#[test]
fn an_override_names_rule_and_operation() {
    let mut status = moving();
    status.reason = Some(quorate_core::reason::Reason::new(Code::LeaderUnstable));
    assert_eq!(
        paste(&status).unwrap().lines,
        "spec:\n  override:\n    rule: I13\n    operation: ReplaceLive/91bc3c398fb3c146\n    by: YOUR NAME\n"
    );
    for code in [Code::TooSoon, Code::LearnerLagging, Code::SpecDrift] {
        status.reason = Some(quorate_core::reason::Reason::new(code));
        assert!(paste(&status).is_none(), "{code:?}");
    }
}

#[test]
fn a_lost_majority_can_come_back_from_a_member_that_is_left_or_a_backup() {
    let mut status = stopped();
    status.backup.revision = Some(4_711);
    let uid = status.uid.unwrap();
    let asks = |mode: &str| format!("spec:\n  restore:\n    mode: {mode}\n    confirm: {uid}/2\n");
    assert_eq!(paste(&status).unwrap().lines, asks("Survivors"));
    status.members.retain(|member| member.state != "alive");
    let Paste { when, lines } = paste(&status).unwrap();
    assert!(when.contains("after revision 4711"), "{when}");
    assert_eq!(lines, asks("Snapshot"));
    status.backup.revision = None;
    assert!(paste(&status).is_none(), "there is nothing to begin with");
}
