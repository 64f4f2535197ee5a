//! The key of a case: a hash of every file that it may depend on. Pure.
//!
//! A file counts for every case unless a table here has an exception for it, so a new file is never overlooked.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::case::{self, KUBERNETES, MACHINES};

/// They decide which cases run, or check no behaviour.
const COUNT_FOR_NO_CASE: &[&str] = &[
    ".ci/",
    "Makefile",
    "e2e/results.txt",
    "e2e/stack/lint.sh",
    "e2e/stack/test-all.sh",
    "e2e/stack/words.txt",
];

/// The case that depends on every other file.
const UNIT_TESTS: &str = "unit-tests";

const IN_CLUSTERS: &[&str] = &[KUBERNETES, "gardener", "dist", "charts", "measure"];

/// The beginning of a path, and the only groups of cases for which such a file counts.
const COUNT_ONLY_FOR: &[(&str, &[&str])] = &[
    ("charts/", IN_CLUSTERS),
    ("src/gardener/", IN_CLUSTERS),
    ("src/kubernetes/", &[KUBERNETES, "gardener", "dist", "charts", "measure", "histories"]),
    ("src/kubernetes/model/", &[KUBERNETES, "histories"]),
    ("src/sim/", &[MACHINES, "simulator", "mutants", "measure"]),
    ("e2e/cases/", &[MACHINES, "measure"]),
    ("e2e/charts/", &["charts"]),
    ("e2e/kubernetes/", IN_CLUSTERS),
    ("e2e/kubernetes/cases/", &[KUBERNETES, "dist"]),
    ("e2e/limits.yaml#applications", &[KUBERNETES, "dist"]),
    ("e2e/limits.yaml#bench-", &["measure"]),
    ("e2e/limits.yaml#day2", &["measure"]),
    ("e2e/limits.yaml#demo", &["measure"]),
    ("e2e/limits.yaml#kubernetes", &[KUBERNETES, "dist"]),
    ("e2e/limits.yaml#operations", &["measure"]),
    ("e2e/mutants/", &["mutants"]),
    ("e2e/stack/bench-", &["measure"]),
    ("e2e/stack/gardener", &["gardener"]),
    ("e2e/stack/kubernetes", IN_CLUSTERS),
    ("e2e/stack/test-dist.sh", &["dist"]),
    ("e2e/tools/", &["measure"]),
    ("e2e/verdict/results/", &[]),
];

/// The measurements that run no case of `e2e/cases`, by the beginning of their names.
const MEASURE_WITHOUT_CASES: &[&str] = &["measure::bench-", "measure::demo::"];

/// Below `src` and `e2e`, the simulator and the mutants depend on these alone.
const DECISIONS: &[&str] = &["src/core/", "src/sim/", "e2e/mutants/", "e2e/stack/"];

/// The folders with a file or folder for each subject. `make lint` checks that no subject imports another one.
const SUBJECTS: &[(&str, &str)] = &[(MACHINES, "e2e/cases/"), (KUBERNETES, "e2e/kubernetes/cases/")];
/// What those folders have for all subjects.
const NO_SUBJECT: &[&str] = &["Cargo", "main", "mod", "support"];
/// The subject with the cases that check the list of all cases.
const SEES_ALL_SUBJECTS: &str = "tools";

/// It names all pages, to tell which test runs which.
const LIST_OF_PAGES: &str = "e2e/harness/page.rs";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct File {
    digest: String,
    /// The names of the pages with which a string of a test ends.
    pages: BTreeSet<String>,
}

/// The state of a checkout: its files by their paths.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Code(BTreeMap<String, File>);

/// The first sixteen hexadecimal digits of the SHA-256.
pub(crate) fn digest(content: &[u8]) -> String {
    Sha256::digest(content).iter().take(8).fold(String::new(), |mut text, byte| {
        // Writing to a string cannot fail.
        let _ = write!(text, "{byte:02x}");
        text
    })
}

impl Code {
    /// Adds a file, or replaces it.
    pub(crate) fn add(&mut self, path: &str, content: &[u8]) {
        let mut pages = BTreeSet::new();
        if path.starts_with("e2e/") && path != LIST_OF_PAGES {
            let text = String::from_utf8_lossy(content);
            let names =
                text.match_indices(".md\"").filter_map(|(at, _)| text[..at].rsplit(['"', '/']).next());
            pages.extend(names.map(|name| format!("{name}.md")));
        }
        self.0.insert(path.to_owned(), File { digest: digest(content), pages });
    }

    /// The files that a case depends on. A page of the manual is among them only if one of the others names it.
    fn inputs(&self, case: &str) -> impl Iterator<Item = (&String, &File)> {
        let files: Vec<_> = self.0.iter().filter(|(path, _)| counts(path, case)).collect();
        let named: BTreeSet<&str> =
            files.iter().flat_map(|(_, file)| &file.pages).map(String::as_str).collect();
        let reads_all_pages = [UNIT_TESTS, "charts"].contains(&case::group(case));
        files.into_iter().filter(move |(path, _)| {
            reads_all_pages || page_name(path).is_none_or(|name| named.contains(name))
        })
    }

    /// The key under which a result of this case holds.
    pub(crate) fn key(&self, case: &str) -> String {
        let lines: Vec<String> =
            self.inputs(case).map(|(path, file)| format!("{path} {}", file.digest)).collect();
        digest(lines.join("\n").as_bytes())
    }

    /// A file of a case that is not the same in the other state.
    pub(crate) fn difference(&self, other: &Self, case: &str) -> Option<String> {
        let mut all = self.inputs(case).chain(other.inputs(case)).map(|(path, _)| path);
        all.find(|path| self.0.get(*path) != other.0.get(*path)).cloned()
    }
}

/// The name of a page of the manual; none for any other file.
fn page_name(path: &str) -> Option<&str> {
    let (folder, name) = path.rsplit_once('/').unwrap_or(("docs", path));
    (folder.starts_with("docs") && name.rsplit('.').next() == Some("md")).then_some(name)
}

fn counts(path: &str, case: &str) -> bool {
    let below = |prefixes: &[&str]| prefixes.iter().any(|prefix| path.starts_with(prefix));
    let group = case::group(case);
    if below(COUNT_FOR_NO_CASE) {
        return false;
    }
    if group == UNIT_TESTS {
        return !path.starts_with("e2e/mutants/results.txt");
    }
    let of_other_groups =
        COUNT_ONLY_FOR.iter().any(|(prefix, groups)| path.starts_with(prefix) && !groups.contains(&group));
    let beyond_decisions =
        ["simulator", "mutants"].contains(&group) && below(&["src/", "e2e/"]) && !below(DECISIONS);
    let not_run = below(&["e2e/cases/"]) && MEASURE_WITHOUT_CASES.iter().any(|name| case.starts_with(name));
    !of_other_groups && !beyond_decisions && !not_run && !of_another_subject(path, case)
}

fn of_another_subject(path: &str, case: &str) -> bool {
    let (group, own) = (case::group(case), case::subject(case));
    let below =
        SUBJECTS.iter().filter(|(of, _)| *of == group).find_map(|(_, folder)| path.strip_prefix(folder));
    let subject = below.and_then(|rest| rest.split(['/', '.']).next());
    own != SEES_ALL_SUBJECTS
        && subject.is_some_and(|subject| subject != own && !NO_SUBJECT.contains(&subject))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SWAP: &str = "membership::swap::a::etcd_3_6";
    const BUCKET: &str = "backup::bucket::a::etcd_3_7";
    const LOSS: &str = "kubernetes::losses::a::shared";
    const INSTALL: &str = "kubernetes::install::a::fresh";
    const GARDENER: &str = "gardener::current";
    const STALL: &str = "measure::bench-stall::load";
    const ALL: [&str; 9] = [SWAP, BUCKET, LOSS, INSTALL, GARDENER, STALL, "simulator", "charts", UNIT_TESTS];

    /// The cases that get another key when this file changes, or is added.
    fn due_after(path: &str) -> Vec<&'static str> {
        let mut before = Code::default();
        before.add(
            "e2e/kubernetes/cases/install.rs",
            br#"// docs/operate/network.md: page::commands("operate/move.md")"#,
        );
        before.add(LIST_OF_PAGES, br#""operate/network.md" | "operate/move.md""#);
        let mut after = before.clone();
        after.add(path, b"changed");
        let due: Vec<_> = ALL.into_iter().filter(|case| before.key(case) != after.key(case)).collect();
        assert!(ALL.iter().all(|case| before.difference(&after, case).is_some() == due.contains(case)));
        due
    }

    #[test]
    fn shared_code_and_unknown_files_count_for_every_case() {
        for path in
            ["src/core/ballot.rs", "Cargo.lock", "e2e/stack/lib.sh", "new/file", "docs/backup/drill.yaml"]
        {
            assert_eq!(due_after(path), ALL, "{path}");
        }
        assert_eq!(due_after("src/agent/run.rs").len(), ALL.len() - 1, "all but the simulator");
    }

    #[test]
    fn kubernetes_and_charts_do_not_count_on_machines() {
        assert_eq!(
            due_after("src/kubernetes/members.rs"),
            [LOSS, INSTALL, GARDENER, STALL, "charts", UNIT_TESTS]
        );
        let chart = due_after("charts/quorate/templates/rbac.yaml");
        assert_eq!(chart, [LOSS, INSTALL, GARDENER, STALL, "charts", UNIT_TESTS]);
    }

    #[test]
    fn a_subject_counts_for_its_own_cases() {
        assert_eq!(due_after("e2e/cases/membership/replace.rs"), [SWAP, UNIT_TESTS]);
        assert_eq!(due_after("e2e/cases/support/lab.rs"), [SWAP, BUCKET, UNIT_TESTS]);
        assert!(counts("e2e/cases/support/lab.rs", "measure::day2::load"));
        assert!(counts("e2e/cases/membership/replace.rs", "measure::operations::load"));
        assert_eq!(due_after("e2e/kubernetes/cases/losses.rs"), [LOSS, UNIT_TESTS]);
        assert_eq!(due_after("e2e/kubernetes/cases/losses/more.rs"), [LOSS, UNIT_TESTS]);
        assert_eq!(due_after("e2e/kubernetes/cases/mod.rs"), [LOSS, INSTALL, UNIT_TESTS]);
    }

    #[test]
    fn a_page_counts_for_the_cases_that_run_it() {
        assert_eq!(due_after("docs/operate/move.md"), [INSTALL, "charts", UNIT_TESTS]);
        assert_eq!(due_after("docs/operate/network.md"), ["charts", UNIT_TESTS]);
        assert_eq!(due_after("CHANGELOG.md"), ["charts", UNIT_TESTS]);
    }

    #[test]
    fn a_page_that_the_test_of_the_packages_runs_counts_for_no_other_case() {
        let mut before = Code::default();
        before.add("e2e/stack/test-dist.sh", br#"sed -n 1p "README.md""#);
        let mut after = before.clone();
        after.add("README.md", b"another figure");
        let all = ALL.into_iter().chain(["dist"]);
        let due: Vec<_> = all.filter(|case| before.key(case) != after.key(case)).collect();
        assert_eq!(due, ["charts", UNIT_TESTS, "dist"]);
    }

    #[test]
    fn a_limit_counts_for_what_it_limits_and_a_result_for_nothing() {
        assert_eq!(due_after("e2e/limits.yaml#bench-stall"), [STALL, UNIT_TESTS]);
        assert_eq!(due_after("e2e/results.txt"), [""; 0]);
    }
}
