//! Moments at which a test kills the agent: only with the feature `crash-points`, which no release has.
//!
//! Each line of the file `<stateDir>/crash-point` names one; the first that is reached counts. It consists of the step,
//! the number of the effect in its run, and the next effect, as in `Promote 7 Send`: all effects before it are done, it
//! has not begun. Two moments lie within an effect: the local record is written, and no other agent knows
//! (`ProposeLocal`, `ResolveLocal`).

use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use quorate_core::controller::Moment;
use quorate_core::executor::Effect;
use rustix::process::{Signal, getpid, kill_process};

#[cfg(not(debug_assertions))]
compile_error!("crash-points is for tests: leave the feature out of a release build");

static FILE: OnceLock<PathBuf> = OnceLock::new();

/// Watches for the file in this state folder from now on.
pub(crate) fn arm(state_dir: &Path) {
    FILE.get_or_init(|| state_dir.join("crash-point"));
}

/// The name of a moment in the file.
fn name(moment: &Moment) -> &'static str {
    let effect = match moment {
        Moment::Before(effect) => effect.as_ref(),
        Moment::ProposeLocal => return "ProposeLocal",
        Moment::ResolveLocal => return "ResolveLocal",
    };
    match effect {
        Effect::ProveRole => "ProveRole",
        Effect::Collect(_) => "Collect",
        Effect::Observe => "Observe",
        Effect::Propose(..) => "Propose",
        Effect::MarkSent(..) => "MarkSent",
        Effect::Send { .. } => "Send",
        Effect::Wait(_) => "Wait",
        Effect::SendResolution(..) => "SendResolution",
        Effect::Finish(_) => "Finish",
    }
}

/// Kills the agent if the file names this moment.
pub(super) fn reached(step: &str, number: u32, moment: &Moment) {
    let Some(file) = FILE.get() else { return };
    let Ok(wanted) = std::fs::read_to_string(file) else { return };
    let now = format!("{step} {number} {}", name(moment));
    if !wanted.lines().any(|line| line.trim() == now) {
        return;
    }
    // Only once: the next agent continues.
    if std::fs::remove_file(file).is_ok() && kill_process(getpid(), Signal::KILL).is_ok() {
        loop {
            std::thread::park();
        }
    }
}
