//! The commands in the code blocks of the manual, and the test that runs each of them.

use anyhow::{Context as _, Result, bail, ensure};
use quorate_plain_etcd::in_checkout;

const FOLDER: &str = "docs";
/// The first line of a YAML block whose lines the reader adds to that file.
const SPEC: &str = "# main.yaml";

/// A test that runs commands of the pages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Runner {
    /// `e2e/cases/cli/how_to.rs`.
    Machines,
    /// `e2e/cases/bootstrap/adoption.rs`.
    Adoption,
    /// The cases of `make day2`, through `e2e/cases/support/planned.rs`.
    Planned,
    /// `e2e/cases/snapshot/how_to.rs`.
    PlainEtcd,
    /// `e2e/cases/snapshot/several_hosts.rs`.
    ThreeHosts,
    /// `e2e/cases/remedies/lost_site.rs`.
    LostMachine,
    /// `e2e/cases/backup/past.rs` and `encryption.rs`.
    Backups,
    /// The case in `e2e/kubernetes/cases` that names the page.
    Kubernetes,
    /// `e2e/stack/test-dist.sh`.
    Packages,
}

/// A command of a page.
#[derive(Debug)]
pub struct Line {
    /// The name in its prompt: `all`, a site, or empty.
    pub place: String,
    /// Whether it must fail: its prompt ends with `!`.
    pub refused: bool,
    /// The command with all its lines.
    pub command: String,
    /// The heading above it.
    pub section: String,
}

impl Line {
    /// Whether it is no command, but YAML for the `FederatedEtcd` in `main.yaml`.
    pub fn is_spec(&self) -> bool {
        self.command.starts_with(SPEC)
    }
}

/// The commands of a page, which is named by its path below `docs`, that a test has to run. Fails if no test runs one of its commands.
pub fn commands(page: &str, runner: Runner) -> Result<Vec<Line>> {
    let mut own = Vec::new();
    for line in read(page)? {
        if runner_of(page, &line)? == runner {
            own.push(line);
        }
    }
    ensure!(!own.is_empty(), "{page} has no commands for {runner:?}");
    Ok(own)
}

/// Like [`commands`], with the names and paths of the test. Fails if the page has more commands, or lacks one of the texts.
pub fn adapted<const N: usize>(page: &str, runner: Runner, texts: &[(&str, &str)]) -> Result<[String; N]> {
    let mut lines: Vec<_> = commands(page, runner)?.into_iter().map(|line| line.command).collect();
    for (example, own) in texts {
        ensure!(lines.iter().any(|line| line.contains(example)), "no command of {page} has `{example}`");
        lines = lines.iter().map(|line| line.replace(example, own)).collect();
    }
    lines.try_into().ok().with_context(|| format!("{page} does not have {N} commands for {runner:?}"))
}

fn runner_of(page: &str, line: &Line) -> Result<Runner> {
    let in_cluster = ["kubectl ", "helm ", "curl "].iter().any(|program| line.command.contains(program));
    Ok(match (page, line.section.as_str()) {
        ("start/install.md" | "start/try-it.md", _) => Runner::Packages,
        _ if in_cluster || line.is_spec() => Runner::Kubernetes,
        (_, "On Kubernetes")
        | ("start/kubernetes.md" | "backup/cluster-etcd.md" | "operate/two-data-centres.md", _) => {
            Runner::Kubernetes
        }
        ("start/machines.md" | "operate/move.md" | "operate/scale.md" | "backup/automatic.md", _) => {
            Runner::Machines
        }
        (
            "operate/upgrade-etcd.md"
            | "operate/space.md"
            | "operate/maintenance-windows.md"
            | "operate/fleet.md"
            | "operate/hibernate.md"
            | "operate/rotate-certificates.md",
            "On machines",
        ) => Runner::Planned,
        ("backup/go-back.md" | "backup/encryption.md", _) => Runner::Backups,
        ("operate/replace-a-lost-site.md", "On machines") => Runner::LostMachine,
        ("operate/adopt.md", _) => Runner::Adoption,
        ("backup/any-etcd.md", "Three hosts at once") => Runner::ThreeHosts,
        (
            "backup/any-etcd.md",
            "Back up continuously"
            | "Verify a backup"
            | "Delete old backups"
            | "Restore"
            | "Restore without quorate",
        ) => Runner::PlainEtcd,
        (_, section) => bail!("{page}, {section}: no test runs `{}`", line.command),
    })
}

fn read(page: &str) -> Result<Vec<Line>> {
    let text = std::fs::read_to_string(in_checkout(FOLDER).join(page)).with_context(|| page.to_owned())?;
    parse(&text).with_context(|| page.to_owned())
}

/// All commands of the `console` and `sh` blocks, and the YAML for `main.yaml`.
/// Unknown kinds of blocks are refused, as they could hide commands.
fn parse(text: &str) -> Result<Vec<Line>> {
    let mut found: Vec<Line> = Vec::new();
    let (mut section, mut block) = ("", "");
    for line in text.lines() {
        if let Some(kind) = line.trim_start().strip_prefix("```") {
            let known = ["console", "sh", "yaml", "text", "mermaid"].contains(&kind);
            ensure!(known || !block.is_empty(), "{section}: a block of the unknown kind {kind:?}");
            block = kind;
        } else if block.is_empty() && line.starts_with('#') {
            section = line.trim_start_matches(['#', ' ']);
        } else if block == "yaml" && line.trim_start() == SPEC {
            block = SPEC;
            let (command, section) = (SPEC.to_owned(), section.to_owned());
            found.push(Line { place: String::new(), refused: false, command, section });
        } else if let Some(last) = found.last_mut().filter(|_| block == SPEC) {
            last.command.extend(["\n", line]);
        } else if ["console", "sh"].contains(&block) {
            let more = line.strip_prefix("> ").or_else(|| (line == ">").then_some(""));
            if let Some(last) = found.last_mut().filter(|last| more.is_some() || unfinished(&last.command)) {
                last.command.push('\n');
                last.command.push_str(more.unwrap_or(line));
            } else if let Some((place, command)) = prompted(block, line) {
                found.push(Line {
                    place: place.trim().to_owned(),
                    refused: line.starts_with(&format!("{place}! ")),
                    command: command.trim_start().to_owned(),
                    section: section.to_owned(),
                });
            }
        }
    }
    Ok(found)
}

/// The name in the prompt, and the command; none for a line of output.
fn prompted<'a>(block: &str, line: &'a str) -> Option<(&'a str, &'a str)> {
    if block == "sh" { Some(("", line)) } else { line.split_once("$ ").or_else(|| line.split_once("! ")) }
}

/// Whether the next line belongs to a command: after a backslash, in a loop, or in a here-document.
fn unfinished(command: &str) -> bool {
    let first = command.lines().next().unwrap_or_default();
    let end = first.split_once("<<").map(|(_, word)| word.trim_matches('\''));
    let end = end.or_else(|| first.ends_with("; do").then_some("done"));
    command.ends_with('\\') || end.is_some_and(|end| command.lines().next_back().map(str::trim) != Some(end))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The folders whose pages all have steps for Kubernetes, and the other ones with steps.
    const ON_KUBERNETES: [&str; 4] = ["operate", "trouble", "runbooks", "runbooks/alerts"];
    const OTHERS: [&str; 3] = ["start", "backup", "gardener"];

    /// The names of the files of a folder.
    fn files(folder: &std::path::Path) -> Vec<String> {
        let entries = std::fs::read_dir(folder).unwrap().map(Result::unwrap);
        entries
            .filter(|entry| entry.path().is_file())
            .map(|entry| entry.file_name().into_string().unwrap())
            .collect()
    }

    #[test]
    fn every_command_of_every_page_has_a_test() {
        let mut cases = String::new();
        for folder in
            ["e2e/kubernetes/cases", "e2e/kubernetes/cases/applications", "e2e/kubernetes/cases/past"]
                .map(in_checkout)
        {
            cases.extend(
                files(&folder).iter().map(|file| std::fs::read_to_string(folder.join(file)).unwrap()),
            );
        }
        for folder in ON_KUBERNETES.into_iter().chain(OTHERS) {
            for name in files(&in_checkout(FOLDER).join(folder)) {
                let page = format!("{folder}/{name}");
                let runners: Vec<_> =
                    read(&page).unwrap().iter().map(|line| runner_of(&page, line).unwrap()).collect();
                if runners.contains(&Runner::Kubernetes) {
                    assert!(cases.contains(&format!("\"{page}\"")), "no case on Kubernetes runs {page}");
                } else {
                    assert!(OTHERS.contains(&folder), "{page} has no steps for Kubernetes");
                }
            }
        }
    }

    #[test]
    fn a_command_without_a_test_is_refused() {
        let found = parse("## New\n```sh\nquorate status\n```\n").unwrap();
        assert!(runner_of("operate/space.md", &found[0]).is_err());
        assert!(runner_of("operate/uninstall.md", &found[0]).is_err());
        assert!(parse("```bash\nquorate status\n```\n").is_err());
    }

    #[test]
    fn only_yaml_for_the_spec_is_a_step() {
        let found = parse("```yaml\na: 1\n```\n```yaml\n# main.yaml\nspec:\n  b: 2\n```\ntext\n").unwrap();
        let [spec] = found.as_slice() else { panic!("{found:?}") };
        assert!(spec.is_spec() && spec.command == "# main.yaml\nspec:\n  b: 2", "{spec:?}");
    }

    #[test]
    fn a_command_has_all_its_lines_and_no_output() {
        let page = "text\n```console\nall$ cat > x <<'E'\n> a\n>\n> b\n> E\nnoise\neast! quorate no\n\
                    $ cat <<E\na\nE\n```\neast$ not this\n```sh\nfor a in b; do\n  c\ndone\nd \\\n  e\n```\n";
        let lines = parse(page).unwrap();
        let found: Vec<_> =
            lines.iter().map(|line| (line.place.as_str(), line.refused, line.command.as_str())).collect();
        let meant = [
            ("all", false, "cat > x <<'E'\na\n\nb\nE"),
            ("east", true, "quorate no"),
            ("", false, "cat <<E\na\nE"),
            ("", false, "for a in b; do\n  c\ndone"),
            ("", false, "d \\\n  e"),
        ];
        assert_eq!(found, meant);
    }
}
