//! Rule I5: a loss is taken back when the member's own directory returns, unless something rests on that loss. A disk
//! that is mounted late looks like a lost one.

use crate::federation::change::Change::Remove;
use crate::federation::member::{DirFacts, Incarnation, IncarnationState, Mark, MemberReport, Process};
use crate::intent::record::Record;
use crate::intent::{Intent, IntentKind};

/// Whether the member of an incarnation may go on although it was found lost. `known` is the highest mark of it that
/// the record does not contain.
pub fn may_resume(record: &Record, i: &Incarnation, report: &MemberReport, known: Mark) -> bool {
    i.granted && !rests_on_loss(record, i) && is_whole(i, report, known)
}

/// Whether a removal, a vote or the departure of the site is recorded or open.
pub fn rests_on_loss(record: &Record, i: &Incarnation) -> bool {
    let Some(id) = i.member else { return true };
    let removes =
        |step: &Intent| matches!(step.kind, IntentKind::Change(Remove { member, .. }) if member == id);
    let open = record.intent.as_ref().filter(|held| held.open());
    i.epoch != record.epoch
        || record.retired.is_some()
        || record.removed.contains(&id)
        || open.is_some_and(|held| held.intent.closed.iter().chain([&held.intent]).any(|step| removes(step)))
}

/// Whether its directory passes the guard, apart from the recorded loss.
fn is_whole(i: &Incarnation, report: &MemberReport, known: Mark) -> bool {
    let ran = |there: &&Incarnation| there.state.may_have_run() || there.state == IncarnationState::Lost;
    let Some(there) = report.incarnation.as_ref().filter(|there| there.id == i.id).filter(ran) else {
        return false;
    };
    match (&report.process, &report.dir) {
        (Process::Starting | Process::Running, _) => true,
        (Process::Fenced, _) | (_, None | Some(DirFacts::Empty | DirFacts::Unreadable(_))) => false,
        (_, Some(DirFacts::Present { cluster, member, term, index })) => {
            let end = Mark { term: *term, index: *index };
            (i.cluster, i.member) == (Some(*cluster), Some(*member))
                && end.max(known).max(i.mark).max(there.mark) == end
        }
    }
}

/// The record in which a lost incarnation has started, and has no successor.
#[must_use]
pub fn revived(record: &Record, i: &Incarnation) -> Record {
    let mut next =
        crate::node::with(record, i.id, |i| (i.state, i.archived) = (IncarnationState::Started, false));
    next.incarnations.retain(|other| other.slot != i.slot || other.state != IncarnationState::Planned);
    next
}
