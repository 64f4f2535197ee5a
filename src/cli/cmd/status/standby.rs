//! The line about the standby.

use quorate_core::federation::standby::StandbyStatus;

pub(super) fn line(status: &StandbyStatus) -> String {
    let StandbyStatus { site, loss_seconds, fork_revision, late_writes, .. } = status;
    match (fork_revision, late_writes, loss_seconds) {
        (Some(fork), Some(folder), _) => format!(
            "{site} was promoted, and has the writes up to revision {fork}; to list the later writes: quorate snapshot diff {folder} --revision {fork}"
        ),
        (Some(fork), None, _) => format!("{site} was promoted, and has the writes up to revision {fork}"),
        (None, _, Some(seconds)) => {
            format!("{site}; a promotion would lose the writes of at most {seconds} s")
        }
        (None, _, None) => format!("{site}; it is unknown what a promotion would lose"),
    }
}
