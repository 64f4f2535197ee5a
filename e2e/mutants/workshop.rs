//! Builds the mutants in a copy of the core and the simulator, with a target folder of its own.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::Failure;
use crate::weave::Woven;

/// The error of the compiler for a call of an ordinary function in a `const` one.
const NOT_CONST: &str = "E0015";
/// The simulator, relative to the core. Its scripts test the mutants too.
const SIM: &str = "../sim";

/// The function that woven functions call. It records each function that a test reaches once.
const CHOICE: &str = r#"
mod woven {
pub(crate) fn chosen(function: usize) -> u32 {
    use std::io::Write as _;
    use std::sync::atomic::{AtomicBool, Ordering};
    static MUTANT: std::sync::LazyLock<u32> =
        std::sync::LazyLock::new(|| std::env::var("QUORATE_MUTANT").map_or(0, |n| n.parse().unwrap()));
    static REACHED: std::sync::LazyLock<Option<(std::fs::File, Vec<AtomicBool>)>> = std::sync::LazyLock::new(|| {
        let file = std::fs::File::options().append(true).create(true).open(std::env::var_os("QUORATE_REACHED")?).unwrap();
        Some((file, (0..10_000).map(|_| AtomicBool::new(false)).collect()))
    });
    if let Some((file, reached)) = &*REACHED {
        if !reached[function].swap(true, Ordering::Relaxed) {
            // One write for number and newline: tests have several threads.
            (&*file).write_all(format!("{function}\n").as_bytes()).unwrap();
        }
    }
    *MUTANT
}
}
"#;

/// The workspace in which the mutants are built.
pub(crate) struct Workshop {
    core: PathBuf,
    folder: PathBuf,
}

impl Workshop {
    /// Creates a workspace with these two crates alone.
    pub(crate) fn open(core: &Path, folder: &Path) -> Result<Self, Failure> {
        let root = core.ancestors().nth(2).ok_or("no workspace around the crate")?;
        std::fs::create_dir_all(folder)?;
        std::fs::copy(root.join("Cargo.lock"), folder.join("Cargo.lock"))?;
        let manifest = std::fs::read_to_string(root.join("Cargo.toml"))?;
        let (before, rest) = manifest.split_once("\nmembers = [").ok_or("no members")?;
        let (_, after) = rest.split_once(']').ok_or("no end of the members")?;
        std::fs::write(
            folder.join("Cargo.toml"),
            format!("{before}\nmembers = [\"src/core\", \"src/sim\"]{after}"),
        )?;
        // Some tests read the pages to which reasons refer.
        let docs = folder.join("docs");
        if !docs.exists() {
            std::os::unix::fs::symlink(root.join("docs"), docs)?;
        }
        Ok(Self { core: core.to_owned(), folder: folder.to_owned() })
    }

    fn cargo(&self, command: &str, more: &[&str]) -> Result<(bool, Vec<Value>), Failure> {
        let output = Command::new("cargo")
            .args([command, "--quiet", "--lib", "--workspace", "--message-format", "json"])
            .args(more)
            // Mutants leave much code unused, and each runs for about a second only.
            .args(["--config", "profile.dev.package.quorate-core.opt-level=1"])
            .args(["--config", "profile.dev.package.quorate-sim.opt-level=1"])
            .env("RUSTFLAGS", "--cap-lints allow")
            .env("CARGO_TARGET_DIR", self.folder.join("target"))
            .current_dir(&self.folder)
            .stderr(Stdio::inherit())
            .output()?;
        let lines = String::from_utf8(output.stdout)?;
        let messages = lines.lines().map(serde_json::from_str).collect::<Result<_, _>>()?;
        Ok((output.status.success(), messages))
    }

    /// Writes the woven files, and returns the mutants that do not compile.
    pub(crate) fn check(&self, woven: &mut Woven) -> Result<BTreeSet<usize>, Failure> {
        self.fill(Path::new(""), woven)?;
        self.fill(Path::new(SIM), woven)?;
        let (good, messages) = self.cargo("check", &["--profile", "test"])?;
        // A woven function is not `const`, so its callers in other files cannot be either.
        let errors = messages.iter().map(|line| &line["message"]);
        let calls = errors.filter(|message| message["code"]["code"] == NOT_CONST);
        let mut files = calls
            .filter_map(|call| call["spans"][0]["file_name"].as_str())
            .map(|file| file.replace("src/core/", "").replace("src/sim", SIM));
        if let Some(file) = files.find(|file| !woven.files.contains_key(file)) {
            let text = std::fs::read_to_string(self.core.join(&file))?;
            woven.files.insert(file, text.replace("const fn", "fn"));
            return self.check(woven);
        }
        let mut broken = BTreeSet::new();
        for message in
            messages.iter().map(|line| &line["message"]).filter(|message| message["level"] == "error")
        {
            let spans =
                message["spans"].as_array().into_iter().flatten().filter(|span| span["is_primary"] == true);
            let mutants = spans.filter_map(|span| {
                let file = span["file_name"].as_str()?.trim_start_matches("src/core/");
                woven.at(file, usize::try_from(span["line_start"].as_u64()?).ok()?)
            });
            let mutants: Vec<usize> = mutants.collect();
            if mutants.is_empty() && message["spans"].as_array().is_some_and(|spans| !spans.is_empty()) {
                eprintln!("{}", message["rendered"].as_str().unwrap_or_default());
            }
            broken.extend(mutants);
        }
        if !good && broken.is_empty() {
            return Err("it does not compile, and no mutant is to blame".into());
        }
        Ok(broken)
    }

    /// Builds the programs with the tests, one for each crate.
    pub(crate) fn build(&self) -> Result<Vec<PathBuf>, Failure> {
        let (good, messages) = self.cargo("test", &["--no-run"])?;
        let programs = messages.iter().filter_map(|line| line["executable"].as_str());
        if good { Ok(programs.map(PathBuf::from).collect()) } else { Err("the tests do not build".into()) }
    }

    /// Copies a folder of the crate, with the woven files. Unchanged files are not written, which avoids another build.
    fn fill(&self, below: &Path, woven: &Woven) -> Result<(), Failure> {
        let to = self.folder.join("src/core");
        std::fs::create_dir_all(to.join(below))?;
        for entry in std::fs::read_dir(to.join(below))? {
            // A module that has become a folder must not exist as a file too.
            let entry = entry?;
            if entry.file_type()?.is_file() && !self.core.join(below).join(entry.file_name()).exists() {
                std::fs::remove_file(entry.path())?;
            }
        }
        for entry in std::fs::read_dir(self.core.join(below))? {
            let entry = entry?;
            let path = below.join(entry.file_name());
            if entry.file_type()?.is_dir() {
                self.fill(&path, woven)?;
                continue;
            }
            let woven = woven.files.get(path.to_string_lossy().as_ref());
            let mut text =
                woven.map_or_else(|| std::fs::read(entry.path()), |text| Ok(text.clone().into_bytes()))?;
            if path == Path::new("lib.rs") {
                text.extend(CHOICE.as_bytes());
            }
            if std::fs::read(to.join(&path)).ok().as_ref() != Some(&text) {
                std::fs::write(to.join(&path), text)?;
            }
        }
        Ok(())
    }
}
