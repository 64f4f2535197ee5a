//! Which site makes the backups while that of the leader does not (docs/internals/backup.md).

use crate::federation::observed::SiteObservation;
use crate::federation::view::{MemberView, View};
use crate::id::Slot;
use crate::reason::Code;

/// Another site takes over after one interval of the backups, and at the latest after so many seconds.
pub const STAND_IN_S: u64 = 60;

/// Whether a site has tried to make a backup and failed, or could not store one.
pub fn fails(site: &SiteObservation) -> bool {
    let mut own = site.blocked.iter().filter(|blocker| blocker.slot.is_none());
    let problem = site.backup.as_ref().and_then(super::Copies::problem);
    problem.is_some_and(|problem| problem.code == Code::BackupFailed)
        || own.any(|blocker| matches!(blocker.reason.code, Code::DiskFull | Code::StateNotWritable))
}

/// The local member that is backed up in place of the leader. Sites take over in the order of their names, each when
/// all before it fail. Those keep trying, so that a cause that is the same everywhere does not pass the work around.
/// `view` is the one that the witnesses have seen.
pub fn stand_in(view: &View) -> Option<&Slot> {
    let leader = view.member(view.leader?)?;
    // An external member is never backed up, and may lead for as long as an adoption waits for the clients.
    let first = if leader.external() { None } else { Some(leader.site()?) };
    let works = |site| !view.reachable(site).map_or_else(|| view.is_away(site), fails);
    if first.is_some_and(|first| *first == view.me || works(first)) {
        return None;
    }
    // The last comparison counts, however old it is.
    let claims = || view.sites.iter().filter_map(|site| site.observation.as_ref()?.leader.as_ref());
    let differs =
        |m: &MemberView| claims().flat_map(|claim| &claim.checks).any(|c| c.member == m.id && !c.equal);
    let able = view.voters().filter(|m| m.liveness.alive() && m.ready && !m.external() && !differs(m));
    let willing = |slot: &&Slot| {
        let tries = |site: &SiteObservation| site.backup.is_some() && (site.site == view.me || !fails(site));
        Some(&slot.site) != first && view.reachable(&slot.site).is_some_and(tries)
    };
    able.filter_map(|m| m.slot.as_ref()).filter(willing).min().filter(|slot| slot.site == view.me)
}

#[test]
fn one_site_stands_in_and_the_next_only_if_that_fails_too() {
    use std::sync::Arc;

    let makers = |failing: &str, differs: bool| {
        let mut view = crate::membership::links::tests::view("abc", &[]);
        for site in &mut view.sites {
            let problem = failing.contains(site.name.as_str()).then(|| Code::BackupFailed.into());
            let report = Arc::make_mut(site.observation.as_mut().unwrap());
            report.backup = Some(super::Copies::default().with_problem(problem));
            let checks = report.leader.iter_mut().flat_map(|claim| &mut claim.checks);
            checks.filter(|check| check.member.0 == 2).for_each(|check| check.equal = !differs);
        }
        let at = |site: &crate::federation::view::SiteView| {
            stand_in(&View { me: site.name.clone(), ..view.clone() }).map(|slot| slot.site.to_string())
        };
        view.sites.iter().filter_map(at).collect::<String>()
    };
    assert_eq!(["", "b", "a", "ab", "abc"].map(|failing| makers(failing, false)), ["", "", "b", "bc", "bc"]);
    assert_eq!(makers("a", true), "c");
}
