//! Maintenance windows (docs/operate/maintenance-windows.md). Work becomes due by the state of the members; a window
//! only permits it.

use super::space;
use crate::federation::view::{Desired, View};
use crate::reason::{Code, Reason};

/// How long a restart takes without a defragmentation, with the proof of health, s.
const RESTART_S: u64 = 60;
/// Bytes per second that a defragmentation copies on a slow disk: 25 MiB.
const SPEED: u64 = 26_214_400;
/// Half of the shortest window is left to every federation; a restart always has to fit into that.
const LONGEST_S: u64 = 900;

/// How much of a window has to be left for the next restart, s.
pub fn needed_s(view: &View) -> u64 {
    let largest = view.voters().map(|m| m.space.size).max().unwrap_or(0);
    (RESTART_S + largest / SPEED).min(LONGEST_S)
}

/// Whether a member may be restarted for planned work now. A full database waits for no window; during a
/// hibernation everything waits for its end.
pub fn open(view: &View, desired: &Desired) -> Result<(), Reason> {
    if desired.maintenance.hibernates {
        return Err(Reason::new(Code::Hibernating).site(&view.me));
    }
    match &desired.maintenance.opening {
        Some(opening) if desired.maintenance.unix_s < opening.unix_s && !space::is_full(view) => {
            Err(Reason::new(Code::OutsideWindow).site(&view.me).detail(opening.text.clone()))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::federation::view::Opening;
    use crate::membership::scenario::Story;

    const THREE: &str = "wish east west north\nmember 1 east leader\nmember 2 west\nmember 3 north";

    #[test]
    fn only_a_full_database_does_not_wait_for_the_window() {
        let permitted = |facts: &str, unix_s| {
            let story = Story::read(&format!("{THREE} {facts}"));
            let mut desired = story.desired();
            desired.maintenance.unix_s = unix_s;
            desired.maintenance.opening = Some(Opening { unix_s: 100, text: "then".into() });
            open(&story.view(), &desired).is_ok()
        };
        assert_eq!([permitted("", 99), permitted("", 100), permitted("", 101)], [false, true, true]);
        assert_eq!([permitted("alarm", 99), permitted("corrupt", 99)], [true, false]);
    }

    #[test]
    fn the_largest_database_decides_how_much_has_to_be_left() {
        let needed = |size| {
            let mut view = Story::read(THREE).view();
            view.members[1].space.size = size;
            needed_s(&view)
        };
        assert_eq!([needed(0), needed(1_000 << 20), needed(100 << 30)], [60, 100, 900]);
    }
}
