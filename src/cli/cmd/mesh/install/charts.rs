//! The Helm charts of this version, which are part of the program.

use std::io;
use std::path::Path;

/// The chart with the definitions, and the name of its release.
pub(super) const CRDS: &str = "quorate-crds";
/// The chart with the agents.
pub(super) const AGENTS: &str = "quorate";

/// The name and the text of each file, from `build.rs`.
const FILES: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/charts.rs"));

/// Writes both charts into a folder, in place of earlier versions.
pub(super) fn unpack(folder: &Path) -> io::Result<()> {
    for chart in [CRDS, AGENTS].map(|name| folder.join(name)) {
        if chart.join("Chart.yaml").exists() {
            std::fs::remove_dir_all(chart)?;
        }
    }
    for (name, text) in FILES {
        let path = folder.join(name);
        std::fs::create_dir_all(path.parent().unwrap_or(folder))?;
        std::fs::write(path, text)?;
    }
    Ok(())
}
