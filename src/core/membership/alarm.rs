//! etcd's alarms: which step resolves one, and when to disarm it. etcd disarms none, not even one of a removed member.

use crate::federation::change::Change::Remove;
use crate::federation::observed::{Alarm, AlarmKind, DataCheck};
use crate::federation::view::{Desired, MemberView, View};
use crate::id::MemberId;
use crate::intent::{Operation, OperationKind};
use crate::membership::safety;
use crate::membership::step::StepKind;
use crate::reason::{Code, Reason};

/// Whether a step may be taken while the alarm is active. With CORRUPT etcd refuses every write until the member with
/// different data is removed; its removal is no risk for the others. With NOSPACE a dead voter may be removed.
pub fn permits(view: &View, alarm: Alarm, kind: &StepKind) -> bool {
    let wrong = |id: MemberId| match alarm.member {
        MemberId(0) => contradicted(view).is_some_and(|m| m.id == id),
        named => named == id,
    };
    let StepKind::Change(Remove { member, .. }) = kind else { return false };
    match alarm.kind {
        AlarmKind::Corrupt => wrong(*member),
        AlarmKind::NoSpace => view.member(*member).is_some_and(|m| m.liveness.dead()),
    }
}

/// The reason that names an alarm.
pub fn reason(view: &View, alarm: Alarm) -> Reason {
    Reason::new(Code::AlarmActive)
        .member(alarm.member)
        .maybe_site(view.site_of(alarm.member))
        .detail(alarm.kind.name())
}

/// The one voter whose data differ from those of most others, according to etcd.
pub fn corrupt(view: &View) -> Option<&MemberView> {
    match view.alarms.as_slice() {
        // etcd 3.5 detects a difference, but does not name the member.
        [Alarm { member: MemberId(0), kind: AlarmKind::Corrupt }] => contradicted(view),
        [Alarm { member, kind: AlarmKind::Corrupt }] => view.member(*member).filter(|m| !m.learner),
        _ => None,
    }
}

/// The one voter whose data differ from those of all others, which agree with each other.
fn contradicted(view: &View) -> Option<&MemberView> {
    let reported = |m: &MemberView| view.checks.iter().find(|c| c.member == m.id && c.as_voter);
    let others: Vec<_> =
        view.voters().filter(|m| view.leader != Some(m.id)).map(|m| (m, reported(m))).collect();
    let (equal, different): (Vec<_>, Vec<_>) = others
        .iter()
        .filter_map(|(m, reported)| Some((*m, (*reported)?)))
        .partition(|(_, reported)| reported.equal);
    if equal.len() + different.len() < others.len() {
        return None;
    }
    match (equal.as_slice(), different.as_slice()) {
        ([_, ..], [(one, _)]) => Some(one),
        ([], [(_, first), rest @ ..]) if !rest.is_empty() => {
            let same =
                |reported: &DataCheck| (reported.revision, reported.other) == (first.revision, first.other);
            let agree = first.other.is_some() && rest.iter().all(|(_, reported)| same(reported));
            view.leader.and_then(|leader| view.member(leader)).filter(|_| agree)
        }
        _ => None,
    }
}

/// Writes are blocked until that voter is replaced. No operator is needed, who would have to find it first: it is
/// removed as soon as all others are alive, which the rules require, and were compared.
pub fn replacement(view: &View, desired: &Desired) -> Option<(StepKind, Operation)> {
    let corrupt = corrupt(view).filter(|m| m.liveness.alive() && view.voters().count() > 2)?;
    let operation = |new| Operation { kind: OperationKind::ReplaceLive, source: Some(corrupt.id), new };
    // All others differ from a corrupt leader: they are compared under the next one.
    if view.leader == Some(corrupt.id) {
        let to = safety::transferee(view, desired, corrupt.site())
            .or_else(|| safety::transferee(view, desired, None))?
            .id;
        return Some((StepKind::MoveLeader { to }, operation(Some(to))));
    }
    Some((StepKind::Change(Remove { member: corrupt.id, learner: false }), operation(None)))
}

/// The alarm that can be disarmed because its member is removed. After CORRUPT writes may continue only if all voters
/// have the same data; that also ends an alarm that names no member.
pub fn outlived(view: &View) -> Option<Alarm> {
    let gone = |alarm: &&Alarm| match alarm.member {
        MemberId(0) => alarm.kind == AlarmKind::Corrupt,
        member => view.member(member).is_none(),
    };
    let proven = || view.voters().all(|m| m.liveness.alive()) && safety::i15_settled(view).is_ok();
    let over = |alarm: &&Alarm| alarm.kind == AlarmKind::NoSpace || proven();
    view.alarms.iter().filter(gone).find(over).copied().filter(|_| view.own_leads)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::plan;
    use crate::membership::scenario::Story;
    use crate::membership::step::Decision;

    /// The step or reason in a story, and the member whose alarm is disarmed.
    fn done(facts: &str, gone: Option<Alarm>) -> (String, Option<u64>) {
        let story = Story::read(&format!("wish east west north\n{facts}"));
        let mut view = story.view();
        view.alarms.extend(gone);
        let text = match plan::next(&view, &story.desired()) {
            Decision::Step(step) => format!("{} {}", step.kind, step.operation),
            Decision::Done => "Done".to_owned(),
            Decision::Wait(reason) | Decision::Refuse(reason) => reason.to_string(),
        };
        (text, outlived(&view).map(|alarm| alarm.member.0))
    }

    #[test]
    fn the_member_whose_data_differ_is_replaced_although_etcd_raised_an_alarm() {
        let reported = |facts: &str| done(facts, None).0;
        let two = "member 1 east leader\nmember 2 west\n";
        assert_eq!(reported(&format!("{two}member 3 north corrupt different")), "Remove 3 ReplaceLive/3");
        assert_eq!(
            reported("member 1 east leader corrupt\nmember 2 west different\nmember 3 north different"),
            "MoveLeader 2 ReplaceLive/1"
        );
        let unproven =
            reported("member 1 east leader\nmember 2 west uncompared\nmember 3 north corrupt different");
        assert!(unproven.starts_with("I15 DataUnproven: voter 2"), "{unproven}");
        let both =
            reported("member 1 east leader\nmember 2 west different\nmember 3 north corrupt different");
        assert!(both.starts_with("DivergentData") && both.contains("member 2"), "{both}");
        let another = reported("member 1 east leader\nmember 2 west alarm\nmember 3 north corrupt different");
        assert!(another.contains("member 3"), "{another}");
        let degraded =
            reported("member 1 east leader\nmember 2 west unknown\nmember 3 north corrupt different");
        assert!(degraded.starts_with("I2 NewQuorumNotAlive"), "{degraded}");
    }

    #[test]
    fn an_alarm_permits_only_the_removal_of_its_member_and_only_an_alive_one_of_three_is_replaced() {
        let story = |last: &str| Story::read(&format!("wish east west north\nmember 1 east leader\n{last}"));
        let view = story("member 2 west\nmember 3 north corrupt").view();
        let remove = |id| {
            permits(&view, view.alarms[0], &StepKind::Change(Remove { member: MemberId(id), learner: false }))
        };
        assert_eq!([remove(2), remove(3)], [false, true]);
        for other in [story("member 2 west corrupt"), story("member 2 west\nmember 3 north corrupt dead")] {
            assert_eq!(replacement(&other.view(), &other.desired()), None);
        }
    }

    #[test]
    fn where_etcd_names_no_member_it_is_the_one_that_all_others_contradict() {
        let no_member = Some(Alarm { member: MemberId(0), kind: AlarmKind::Corrupt });
        let reported = |facts: &str| done(facts, no_member);
        let two = "member 1 east leader\nmember 2 west\n";
        let (step, ended) = reported(&format!("{two}member 3 north different"));
        assert_eq!((step.as_str(), ended), ("Remove 3 ReplaceLive/3", None));
        let (step, _) = reported("member 1 east leader\nmember 2 west different\nmember 3 north different");
        assert_eq!(step, "MoveLeader 2 ReplaceLive/1");
        let (unclear, _) = reported(&format!("{two}member 3 north uncompared"));
        assert!(!unclear.starts_with("Remove") && !unclear.starts_with("MoveLeader"), "{unclear}");
        let five = "member 3 north different\nmember 4 south\nmember 5 centre uncompared";
        for unclear in [format!("{two}{five}"), "member 1 east leader\nmember 2 west different".to_owned()] {
            assert_eq!(contradicted(&Story::read(&unclear).view()), None, "{unclear}");
        }
        // Each of them has different data: only the operator can choose.
        let story = Story::read(
            "wish east west north\nmember 1 east leader\nmember 2 west different\nmember 3 north different",
        );
        let mut view = story.view();
        view.alarms.extend(no_member);
        assert_eq!(corrupt(&view).map(|m| m.id.0), Some(1));
        view.checks[2].other = Some(8);
        assert_eq!(corrupt(&view), None);
    }

    #[test]
    fn an_alarm_is_taken_back_when_its_member_is_gone_and_the_rest_is_equal() {
        let three = "member 1 east leader\nmember 2 west\nmember 3 north";
        let alarm = |member, kind| Some(Alarm { member: MemberId(member), kind });
        let (text, ended) = done(three, alarm(9, AlarmKind::Corrupt));
        assert_eq!((text.as_str(), ended), ("Done", Some(9)));
        let uncompared = format!("{three} uncompared");
        assert_eq!(done(&uncompared, alarm(9, AlarmKind::Corrupt)).1, None);
        assert_eq!(done(&uncompared, alarm(9, AlarmKind::NoSpace)).1, Some(9));
        assert_eq!(done(three, alarm(3, AlarmKind::NoSpace)).1, None, "it is full still");
        assert_eq!(done(three, alarm(0, AlarmKind::Corrupt)).1, Some(0), "nobody differs any more");
        assert_eq!(done(&uncompared, alarm(0, AlarmKind::Corrupt)).1, None);
        let (text, _) =
            done("member 1 east leader\nmember 2 west\noffer north", alarm(9, AlarmKind::NoSpace));
        assert!(text.starts_with("I13 AlarmActive: etcd refuses writes: member 9"), "{text}");
    }
}
