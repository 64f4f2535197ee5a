//! `quorate demo` runs the program `quorate-demo`, which agents and members do not need.

use std::io::ErrorKind;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use quorate_link::etcd::flags::Minor;

use super::Outcome;
use crate::failure::{Exit, Failure};

const PROGRAM: &str = "quorate-demo";
/// The variable in which the demo gets the path of quorate.
pub const QUORATE: &str = "QUORATE_BIN";

/// The options of the demo.
#[derive(Debug, Clone, clap::Args)]
pub struct Args {
    /// Run a tour and exit: scale up, lose two data directories, kill sites, move, restore, and verify all data.
    #[arg(long)]
    pub once: bool,
    /// Output format; with `json` the text goes to stderr, and the last line of stdout is a JSON object.
    #[arg(short, long, value_enum, default_value_t)]
    pub output: Output,
    /// New folder for all files, which is kept at the end (default: a temporary folder that is removed).
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
    /// Names of the four sites; the last one is the spare site.
    #[arg(long, value_delimiter = ',', value_name = "NAMES", default_value = "east,west,north,south")]
    pub sites: Vec<String>,
    /// Minor version of etcd: 3.5, 3.6 or 3.7. The bare etcd for comparison has the same version.
    #[arg(long, value_name = "MINOR", default_value_t = Minor::V3_6)]
    pub etcd: Minor,
    /// Use the addresses 127.N.x.1, for example because another demo uses 127.0.x.1.
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub network: u8,
}

/// How the result is printed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, clap::ValueEnum)]
pub enum Output {
    /// Text on stdout.
    #[default]
    Text,
    /// Text on stderr, and the last line of stdout is a JSON object.
    Json,
}

/// The demo that belongs to a quorate: `quorate-demo-linux-amd64` beside `quorate-linux-amd64`, `quorate-demo` beside
/// any other, or else the one in `PATH`.
fn program(quorate: &Path) -> PathBuf {
    let name = quorate.file_name().unwrap_or_default().to_string_lossy();
    let names =
        [format!("{PROGRAM}{}", name.strip_prefix("quorate").unwrap_or_default()), PROGRAM.to_owned()];
    let beside = names.iter().map(|name| quorate.with_file_name(name)).find(|path| path.is_file());
    beside.unwrap_or_else(|| PROGRAM.into())
}

/// Replaces this process, so that signals and the exit code are those of the demo.
pub(super) fn run() -> Outcome {
    let quorate = std::env::current_exe()?;
    let program = program(&quorate);
    let error = Command::new(&program).args(std::env::args_os().skip(2)).env(QUORATE, &quorate).exec();
    if error.kind() != ErrorKind::NotFound {
        return Err(anyhow::Error::new(error).context(format!("cannot run {}", program.display())).into());
    }
    let missing = format!("there is no {PROGRAM} beside {} or in PATH", quorate.display());
    Err(Failure::message(Exit::Usage, missing)
        .hint("it is in the Debian package; in a checkout run `make demo`"))
}

#[test]
fn the_demo_is_found_beside_quorate_under_the_same_kind_of_name() {
    let folder = tempfile::tempdir().unwrap();
    let at = |name: &str| folder.path().join(name);
    assert_eq!(program(&at("quorate")), Path::new(PROGRAM));
    for (quorate, demo) in [("etcd-tool", PROGRAM), ("quorate-linux-amd64", "quorate-demo-linux-amd64")] {
        std::fs::write(at(demo), "").unwrap();
        assert_eq!(program(&at(quorate)), at(demo));
    }
}
