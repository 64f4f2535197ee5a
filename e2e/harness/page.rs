//! The commands in the code blocks of `docs/how-to`, and the test that runs each of them.

use anyhow::{Context as _, Result, bail, ensure};
use quorate_plain_etcd::in_checkout;

const FOLDER: &str = "docs/how-to";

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
    /// `e2e/kubernetes/cases/how_to.rs`, `install.rs`, `lost_site.rs`, `past.rs` and `tenants.rs`.
    Kubernetes,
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
    section: String,
}

/// The commands of a page that a test has to run, in order. Fails if the page has a command that no test runs.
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
    let in_cluster = line.command.starts_with("kubectl ") || line.command.starts_with("curl ");
    Ok(match (page, line.section.as_str()) {
        _ if page == "kubernetes.md" || (page == "back-up.md" && in_cluster) => Runner::Kubernetes,
        ("vm-bare-metal.md" | "move.md" | "shrink.md", _)
        | ("back-up.md", "Automatic backups" | "Back up now") => Runner::Machines,
        (
            "upgrade-etcd.md"
            | "space.md"
            | "maintenance-windows.md"
            | "hibernate.md"
            | "rotate-certificates.md",
            _,
        ) => Runner::Planned,
        ("go-back.md" | "encrypt-backups.md", _) if !in_cluster => Runner::Backups,
        ("replace-a-lost-site.md", "On Kubernetes")
        | (
            "go-back.md"
            | "encrypt-backups.md"
            | "back-up-the-cluster.md"
            | "isolate.md"
            | "quick-start.md"
            | "mesh.md"
            | "gitops.md",
            _,
        ) => Runner::Kubernetes,
        ("replace-a-lost-site.md", "On machines") => Runner::LostMachine,
        ("adopt.md", _) => Runner::Adoption,
        ("back-up-any-etcd.md", "Three hosts at once") => Runner::ThreeHosts,
        (
            "back-up-any-etcd.md",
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

/// All commands of the `console` and `sh` blocks. Unknown kinds of blocks are refused, as they could hide commands.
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
    command.ends_with('\\') || end.is_some_and(|end| command.lines().next_back() != Some(end))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_of_every_page_has_a_test() {
        for entry in std::fs::read_dir(in_checkout(FOLDER)).unwrap() {
            let page = entry.unwrap().file_name().into_string().unwrap();
            for line in read(&page).unwrap() {
                runner_of(&page, &line).unwrap();
            }
        }
    }

    #[test]
    fn a_command_without_a_test_is_refused() {
        let found = parse("## New\n```sh\nquorate status\n```\n").unwrap();
        assert!(runner_of("back-up.md", &found[0]).is_err());
        assert!(runner_of("take-a-site-out.md", &found[0]).is_err());
        assert!(parse("```bash\nquorate status\n```\n").is_err());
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
